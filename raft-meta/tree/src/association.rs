//! The ID of an association.

use std::fmt;
use std::str::FromStr;

use uuid::Uuid;

/// ID of an association: the UUID that clients know as its `AssociationKey`.
///
/// IDs sort by their bytes. They are displayed, parsed and serialized as UUIDs.
///
/// # Layout
///
/// The 16 bytes of the UUID, in keys, rows and changes alike.
#[derive(
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[rkyv(derive(Debug))]
pub struct AssociationId([u8; 16]);

impl AssociationId {
    /// The lowest ID, which no association has. The operator's resources are stored under it.
    pub const NIL: Self = Self([0; 16]);
    /// The highest ID, as the end of a range.
    pub const MAX: Self = Self([u8::MAX; 16]);

    /// Returns a random ID for a new association. The tree itself never calls it.
    #[must_use]
    pub fn random() -> Self {
        Self(Uuid::new_v4().into_bytes())
    }

    /// Returns the ID with the bytes of a number, big endian.
    #[must_use]
    pub const fn from_u128(number: u128) -> Self {
        Self(number.to_be_bytes())
    }

    /// Returns the ID with these bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Returns the ID with these bytes; `None` unless they are exactly 16.
    #[must_use]
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Returns the ID at the start of `bytes`, and the bytes after it.
    #[must_use]
    pub fn split_from(bytes: &[u8]) -> Option<(Self, &[u8])> {
        bytes.split_first_chunk().map(|(id, rest)| (Self(*id), rest))
    }

    /// Returns the bytes as keys and rows contain them.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Returns true for [`Self::NIL`].
    #[must_use]
    pub fn is_nil(self) -> bool {
        self == Self::NIL
    }

    /// Writes the ID to `buffer` and returns the text: the same as `Display`, without a formatter.
    pub fn encode(self, buffer: &mut [u8; 36]) -> &str {
        self.uuid().hyphenated().encode_lower(buffer)
    }

    fn uuid(self) -> Uuid {
        Uuid::from_bytes(self.0)
    }
}

impl From<&ArchivedAssociationId> for AssociationId {
    fn from(archived: &ArchivedAssociationId) -> Self {
        Self(archived.0)
    }
}

impl fmt::Display for AssociationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.uuid(), f)
    }
}

impl fmt::Debug for AssociationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.uuid(), f)
    }
}

impl FromStr for AssociationId {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Uuid::parse_str(text).map(|uuid| Self(uuid.into_bytes()))
    }
}

impl serde::Serialize for AssociationId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.uuid().serialize(serializer)
    }
}

impl<'de> serde::Deserialize<'de> for AssociationId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Uuid::deserialize(deserializer).map(|uuid| Self(uuid.into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use rkyv::rancor::Error;

    use super::*;

    proptest! {
        #[test]
        fn text_and_json_are_those_of_a_uuid(number: u128) {
            let (id, uuid) = (AssociationId::from_u128(number), Uuid::from_u128(number));
            prop_assert_eq!(format!("{id} {id:?}"), format!("{uuid} {uuid:?}"));
            prop_assert_eq!(id.encode(&mut [0; 36]).to_owned(), uuid.to_string());
            for text in [uuid.to_string(), format!("{:X}", uuid.simple()), uuid.urn().to_string()] {
                prop_assert_eq!(text.parse(), Ok(id));
            }
            let map = BTreeMap::from([(id, id)]);
            let json = serde_json::to_string(&map).unwrap();
            prop_assert_eq!(&json, &format!(r#"{{"{uuid}":"{uuid}"}}"#));
            prop_assert_eq!(serde_json::from_str(&json).ok(), Some(map));
        }

        #[test]
        fn layout_and_order_are_those_of_the_bytes(bytes: [u8; 16], other: [u8; 16]) {
            let id = AssociationId::from_bytes(bytes);
            let archived = rkyv::to_bytes::<Error>(&(7_u8, id)).unwrap().to_vec();
            prop_assert_eq!(archived, rkyv::to_bytes::<Error>(&(7_u8, bytes)).unwrap().to_vec());
            prop_assert_eq!(id.cmp(&AssociationId::from_bytes(other)), bytes.cmp(&other));
            let both = [bytes, other].concat();
            prop_assert_eq!(AssociationId::split_from(&both), Some((id, &other[..])));
            prop_assert_eq!(AssociationId::split_from(&bytes[1..]), None);
            prop_assert_eq!(AssociationId::from_slice(&bytes), Some(id));
            prop_assert_eq!(AssociationId::from_slice(&both), None);
        }
    }
}
