//! JSON of resources: bodies of requests, and the objects in responses.

use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::kind::ResourceSettings;
use crate::internal;
use crate::request::body;
use crate::request::field_names::{field_names, normalize};
use crate::request::json::{convert, parse_exactly, shown_name};

/// Fields of a JSON object.
pub(crate) type Fields = Map<String, Value>;

/// Body of a request that creates or changes a resource.
///
/// A missing field stays as it is, and null resets one.
pub(crate) struct ResourceRequest {
    pub(super) enabled: Option<bool>,
    pub(crate) settings: Fields,
    pub(crate) credentials: Fields,
    /// True if the resource reaches other files afterwards, even with the same settings.
    pub(crate) is_redirect: bool,
}

/// Fields that all resources have.
///
/// Those that are read-only are ignored, so that a client can send a response back.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
struct CommonFields {
    #[serde(deserialize_with = "body::nullable")]
    enabled: Option<Option<bool>>,
    id: IgnoredAny,
    disabled_reason: IgnoredAny,
    root: IgnoredAny,
    created_at: IgnoredAny,
    created_by: IgnoredAny,
    managed_by: IgnoredAny,
    warnings: IgnoredAny,
    status: IgnoredAny,
}

/// Resource in a response, without its credentials.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResourceJson {
    /// Fields that the kind adds.
    #[serde(flatten)]
    pub(super) computed: Fields,
    pub(super) id: Uuid,
    #[serde(flatten)]
    pub(super) settings: Fields,
    pub(super) enabled: bool,
    /// Null unless the server has disabled the resource.
    pub(super) disabled_reason: Option<String>,
    pub(super) root: String,
    pub(super) created_at: i64,
    pub(super) created_by: String,
    /// Name of its configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) managed_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<Value>,
}

impl ResourceJson {
    /// Sets the fields that the kind adds, in place of settings of the same name, and the warnings.
    pub(super) fn set_computed(&mut self, computed: Fields) {
        self.settings.retain(|name, _| !computed.contains_key(name));
        self.computed = computed;
        for warning in crate::pattern_warnings::of_settings(&self.settings) {
            let list = self
                .computed
                .entry("warnings")
                .or_insert(Value::Array(Vec::new()));
            if let Value::Array(list) = list {
                list.push(warning.into());
            }
        }
    }
}

impl ResourceRequest {
    pub(super) fn parse<S: ResourceSettings>(mut object: Vec<u8>) -> Result<Self, Error> {
        normalize::<CommonFields>(&mut object);
        normalize::<S::Credentials>(&mut object);
        normalize::<S>(&mut object);
        Self::split(&object, field_names::<S::Credentials>())
    }

    /// Sorts the fields of a body into common fields, credentials and settings.
    fn split(object: &[u8], credential_names: &[&str]) -> Result<Self, Error> {
        let mut settings: Fields = parse_exactly("the body", object)?;
        let mut take = |names: &[&str]| -> Fields {
            let fields = names.iter().filter_map(|name| settings.remove_entry(*name));
            fields.collect()
        };
        let common: CommonFields = read_fields(take(field_names::<CommonFields>()))?;
        let credentials = take(credential_names);
        Ok(Self {
            enabled: common.enabled.map(|enabled| enabled.unwrap_or(true)),
            settings,
            credentials,
            is_redirect: false,
        })
    }

    /// Adds the credentials that the server chooses for a new resource that lacks them, and returns these.
    pub(super) fn add_generated<S: ResourceSettings>(&mut self) -> Result<Fields, Error> {
        let mut generated = S::generate_credentials()?;
        generated.retain(|name, _| self.credentials.get(name).is_none_or(Value::is_null));
        self.credentials.extend(generated.clone());
        Ok(generated)
    }
}

/// Returns the settings of a resource.
///
/// # Errors
///
/// [`Error::Internal`] if they have another type.
pub(crate) fn settings_of<S: ResourceSettings>(resource: &Resource) -> Result<S, Error> {
    parse_stored(resource, resource.settings.as_bytes())
}

pub(super) fn parse_stored<T: DeserializeOwned>(resource: &Resource, json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| {
        let (name, id) = (resource.kind.name(), resource.id);
        Error::Internal(format!("cannot read the settings of the {name} {id}: {error}"))
    })
}

/// Returns the settings after a request. `stored` is their JSON before it.
pub(super) fn change_settings<S: ResourceSettings>(stored: &str, request: Fields) -> Result<S, Error> {
    let nullable = S::NULLABLE_NUMBERS.iter();
    let values: Fields = nullable
        .filter_map(|(name, _)| Some(((*name).to_owned(), request.get(*name)?.clone())))
        .collect();
    let (mut fields, new) = merge_stored(stored, request)?;
    fields.extend(values);
    let settings: S = read_fields(fields)?;
    refuse_unknown(
        &new,
        &write_fields(&settings)?,
        S::UNSTORED_DEFAULTS,
        field_names::<S::Credentials>(),
    )?;
    Ok(settings)
}

/// Returns the stored fields after a request, and the names that only the request contains.
fn merge_stored(stored: &str, request: Fields) -> Result<(Fields, Vec<String>), Error> {
    let mut fields: Fields = serde_json::from_str(stored).map_err(internal)?;
    // A former field may be in the request, because the client sends a response back with another kind of target.
    let is_new = |name: &&String| !fields.contains_key(*name);
    let new = request.keys().filter(is_new).cloned().collect();
    merge(&mut fields, request);
    Ok((fields, new))
}

/// Refuses new names that are no settings. The error also lists the credentials.
fn refuse_unknown(
    new: &[String],
    stored: &Fields,
    unstored: &[&str],
    credentials: &[&str],
) -> Result<(), Error> {
    let mut known: Vec<_> = stored.keys().map(String::as_str).collect();
    known.extend(unstored);
    let Some(unknown) = new.iter().find(|name| !known.contains(&name.as_str())) else {
        return Ok(());
    };
    known.extend(credentials);
    Err(Error::BadRequest(format!(
        "the body: unknown field {}, expected one of {}",
        shown_name(unknown),
        known.join(", ")
    )))
}

/// Sets the fields of a request, and removes those that are null there.
pub(crate) fn merge(fields: &mut Fields, request: Fields) {
    for (name, value) in request {
        if value.is_null() {
            fields.remove(&name);
        } else {
            fields.insert(name, value);
        }
    }
}

/// Parses fields of a request.
pub(crate) fn read_fields<T: DeserializeOwned>(fields: Fields) -> Result<T, Error> {
    convert(Value::Object(fields))
}

pub(crate) fn write_fields(settings: &impl Serialize) -> Result<Fields, Error> {
    match serde_json::to_value(settings) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) => Err(Error::Internal("the settings are no JSON object".to_owned())),
        Err(error) => Err(Error::Internal(error.to_string())),
    }
}
