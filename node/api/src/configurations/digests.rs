//! Keyed digests, by which a configuration recognises the secrets that it has applied.
//!
//! Each configuration has a random key, which the registry stores sealed. So a backup does not help to guess a
//! password, and the digests outlast a replacement of the secrets key.
//!
//! Secrets are compared with those last applied, not with the stored ones. A comparison with Argon2 hashes would take
//! seconds, and would undo a password that its owner has changed.
//!
//! A digest is the first 16 bytes of an HMAC-SHA-256.

use std::collections::BTreeMap;

use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_auth::{SecretBox, configuration_context};
use filegrid_base::error::Error;
use filegrid_common::credentials::random_text;
use filegrid_common::registry::Configuration;
use filegrid_tree::AssociationId;
use serde_json::json;

use crate::resources::Fields;

const KEY_BYTES: usize = 32;
/// Stored part of a digest.
const DIGEST_BYTES: usize = 16;

/// Key of the digests of one configuration.
pub(super) struct DigestKey {
    key: Key,
    /// Form for the registry.
    pub(super) sealed: String,
}

impl DigestKey {
    /// Returns the key of a configuration, or a new one. With that, all secrets count as new.
    pub(super) fn open(
        secrets: &SecretBox,
        association: AssociationId,
        name: &str,
        old: Option<&Configuration>,
    ) -> Result<Self, Error> {
        let context = configuration_context(association, name);
        let stored =
            old.and_then(|old| Some((secrets.unseal(&context, &old.sealed).ok()?, old.sealed.clone())));
        let (bytes, sealed) = match stored {
            Some(stored) => stored,
            None => {
                let bytes = random_text(KEY_BYTES).map_err(Error::Internal)?.into_bytes();
                let sealed = secrets.seal(&context, &bytes)?;
                (bytes, sealed)
            }
        };
        let key = Key::new(HMAC_SHA256, &bytes);
        Ok(Self { key, sealed })
    }

    /// Returns the digest of each secret of the object at `pointer`. Other objects get other digests.
    pub(super) fn digests(&self, pointer: &str, secrets: &Fields) -> BTreeMap<String, String> {
        let digests = secrets.iter().map(|(field, value)| {
            let tag = sign(&self.key, json!([pointer, field, value]).to_string().as_bytes());
            let start = tag.as_ref().get(..DIGEST_BYTES).unwrap_or_default();
            (field.clone(), BASE64_URL_SAFE_NO_PAD.encode(start))
        });
        digests.collect()
    }
}
