//! JSON whose objects keep the order of their fields.
//!
//! [`Value`] sorts the fields. But `/docs` shows routes and fields in the order of the document, and generated clients
//! take the order of their arguments from it.

use std::fmt;

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Part of a document.
#[derive(Clone)]
pub(super) enum Json {
    Object(Vec<(String, Json)>),
    Array(Vec<Json>),
    /// Null, boolean, number or string.
    Scalar(Value),
}

impl Json {
    /// Returns the fields of an object; none for any other value.
    pub(super) fn fields(&self) -> &[(String, Self)] {
        match self {
            Self::Object(fields) => fields,
            Self::Array(_) | Self::Scalar(_) => &[],
        }
    }

    /// Returns the fields of an object. Any other value becomes an empty object first.
    pub(super) fn fields_mut(&mut self) -> &mut Vec<(String, Self)> {
        match self {
            Self::Object(fields) => fields,
            other => {
                *other = Self::Object(Vec::new());
                other.fields_mut()
            }
        }
    }

    /// Returns the value at a path of field names.
    pub(super) fn get(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |object, wanted| {
            let found = object.fields().iter().find(|(name, _)| name == wanted);
            found.map(|(_, value)| value)
        })
    }

    /// Returns the value at a path of field names. A missing field is appended, with the value null.
    pub(super) fn entry(&mut self, path: &[&str]) -> &mut Self {
        path.iter().fold(self, |object, wanted| {
            let fields = object.fields_mut();
            let found = fields.iter().position(|(name, _)| name == wanted);
            let index = found.unwrap_or(fields.len());
            if found.is_none() {
                fields.push(((*wanted).to_owned(), Self::Scalar(Value::Null)));
            }
            &mut fields[index].1
        })
    }

    /// Removes a field, and returns its value.
    pub(super) fn remove(&mut self, wanted: &str) -> Option<Self> {
        let index = self.fields().iter().position(|(name, _)| name == wanted)?;
        Some(self.fields_mut().remove(index).1)
    }

    /// Applies a merge patch (RFC 7396).
    ///
    /// Objects are merged, null removes a field, and other values replace it.
    pub(super) fn merge(&mut self, patch: Self) {
        match patch {
            Self::Object(fields) => {
                for (name, value) in fields {
                    match value {
                        Self::Scalar(Value::Null) => drop(self.remove(&name)),
                        value => self.entry(&[&name]).merge(value),
                    }
                }
            }
            value => *self = value,
        }
    }
}

impl From<Value> for Json {
    fn from(value: Value) -> Self {
        match value {
            Value::Object(fields) => {
                let fields = fields.into_iter().map(|(name, value)| (name, value.into()));
                Self::Object(fields.collect())
            }
            Value::Array(items) => Self::Array(items.into_iter().map(Self::from).collect()),
            scalar => Self::Scalar(scalar),
        }
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Object(fields) => serializer.collect_map(fields.iter().map(|(name, value)| (name, value))),
            Self::Array(items) => items.serialize(serializer),
            Self::Scalar(value) => value.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Json, A::Error> {
        let items = std::iter::from_fn(|| array.next_element::<Json>().transpose());
        items.collect::<Result<_, _>>().map(Json::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Json, A::Error> {
        let fields = std::iter::from_fn(|| object.next_entry::<String, Json>().transpose());
        fields.collect::<Result<_, _>>().map(Json::Object)
    }
}
