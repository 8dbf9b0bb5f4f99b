//! OpenPGP keys as resources of the registry.
//!
//! # Layout
//!
//! The settings are [`KeySettings`]. The sealed credentials are a [`StoredKey`] as JSON. That has the facts of the
//! settings once more, so that a request which replaces all settings cannot separate them from the key.

use std::sync::{Arc, LazyLock};

use filegrid_auth::{SecretBox, resource_context};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_common::threads;
use filegrid_jobs::{Limit, Turns};
use filegrid_openpgp::{KeyAlgorithm, KeyError, PgpKey, Purpose};
use filegrid_tree::AssociationId;
use futures::channel::oneshot;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::StepError;
use crate::limits::{KEY_ARMOR_MAX_BYTES, KEY_IMPORTS_MAX_COUNT, KEY_NAME_MAX_BYTES};

static IMPORTS: LazyLock<Arc<Turns>> = LazyLock::new(|| {
    Turns::new(Limit::Fixed {
        all: KEY_IMPORTS_MAX_COUNT,
        association: 1,
    })
});

/// Settings of a key. All but the name follow from the key itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KeySettings {
    /// Name for people.
    pub name: String,
    /// Fingerprint of the primary key; empty before there is a key.
    pub fingerprint: String,
    /// Public key in ASCII armor.
    pub public_key: String,
    /// True if the node has secret parts.
    pub has_secret: bool,
    /// Time in Unix milliseconds from which the key cannot encrypt or cannot sign any more.
    pub expires_at: Option<i64>,
    /// Uses of the key: `encrypt`, `decrypt`, `sign` and `verify`.
    pub purposes: Vec<String>,
    /// Fingerprints of the subkeys with which the node can decrypt.
    pub decryption_subkeys: Vec<String>,
}

/// Write-only fields of a request.
#[derive(Default, Serialize, Deserialize)]
pub struct KeyCredentials {
    /// Key to import.
    pub armored: Option<String>,
    /// Unlocks that key, and is not stored.
    pub passphrase: Option<String>,
    /// Algorithm of a key to create.
    pub generate: Option<KeyGeneration>,
}

/// Value of `generate`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyGeneration {
    /// Ed25519 and X25519.
    Curve25519,
    /// RSA with 4,096 bits.
    Rsa4096,
}

/// A key as it is sealed.
#[derive(Serialize, Deserialize)]
pub struct StoredKey {
    /// Valid parts of the key in ASCII armor, without a passphrase.
    armored: String,
    /// Settings that follow from it.
    facts: KeySettings,
}

impl KeySettings {
    /// Sets the fields that follow from the key, whatever a request had for them.
    pub fn describe(&mut self, key: Option<StoredKey>) {
        *self = Self {
            name: std::mem::take(&mut self.name),
            ..key.map(|key| key.facts).unwrap_or_default()
        };
    }

    /// Refuses a change that would lose a secret, or let flows trust another key unnoticed.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`].
    pub fn check_renewal(&self, old: &Self) -> Result<(), Error> {
        let reason = if self.fingerprint != old.fingerprint {
            "that is another key; create it under another name, and add it to the steps"
        } else if old.has_secret && !self.has_secret {
            "its secret part would be lost; import the secret key"
        } else if !old
            .decryption_subkeys
            .iter()
            .all(|subkey| self.decryption_subkeys.contains(subkey))
        {
            "a secret subkey would be lost; export all subkeys, or create it under another name"
        } else {
            return Ok(());
        };
        Err(Error::Conflict(format!(
            "cannot replace the key {}: {reason}",
            old.fingerprint
        )))
    }

    /// Refuses settings without a name or a key.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_fields(&self) -> Result<(), Error> {
        check_name(&self.name)?;
        if self.fingerprint.is_empty() {
            return Err(bad("armored: expected a key to import, or the field generate"));
        }
        Ok(())
    }
}

impl KeyCredentials {
    /// Imports or generates the key of a request on a thread of its own; `None` if it names no key.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub async fn prepare(
        self,
        association: AssociationId,
        name: Option<&str>,
    ) -> Result<Option<StoredKey>, Error> {
        let obtain: Box<dyn FnOnce() -> Result<PgpKey, KeyError> + Send> = match (self.armored, self.generate)
        {
            (Some(_), Some(_)) => return Err(bad("generate: not allowed together with armored")),
            (Some(armor), None) => {
                Box::new(move || PgpKey::import(&armor, &self.passphrase.unwrap_or_default()))
            }
            (None, _) if self.passphrase.is_some() => {
                return Err(bad("passphrase: only allowed with armored"));
            }
            (None, None) => return Ok(None),
            (None, Some(generation)) => {
                name.map_or(Ok(()), check_name)?;
                let (name, algorithm) = (name.unwrap_or_default().to_owned(), generation.algorithm());
                Box::new(move || PgpKey::generate(algorithm, &name))
            }
        };
        let turn = IMPORTS.take(association, 0).await;
        let (sender, result) = oneshot::channel();
        let work = move || {
            let _ = sender.send(obtain().and_then(|key| StoredKey::of(&key)));
            drop(turn);
        };
        let failed = |cause: String| Error::Internal(format!("cannot prepare the key: {cause}"));
        threads::spawn("openpgp-key", work).map_err(|error| failed(error.to_string()))?;
        match result.await.map_err(|error| failed(error.to_string()))? {
            Ok(key) => Ok(Some(key)),
            Err(KeyError::Internal(cause)) => Err(failed(cause)),
            Err(error @ KeyError::Passphrase) => Err(bad(format!("passphrase: {error}"))),
            Err(error) => Err(bad(format!("armored: {error}"))),
        }
    }
}

impl KeyGeneration {
    fn algorithm(self) -> KeyAlgorithm {
        match self {
            Self::Curve25519 => KeyAlgorithm::Curve25519,
            Self::Rsa4096 => KeyAlgorithm::Rsa4096,
        }
    }
}

impl StoredKey {
    pub(crate) fn of(key: &PgpKey) -> Result<Self, KeyError> {
        let (armored, public_key) = (key.full_armor()?, key.public_armor()?);
        if armored.len() > KEY_ARMOR_MAX_BYTES {
            return Err(KeyError::Excessive(
                "too many bytes; export it with fewer subkeys and user IDs",
            ));
        }
        let purposes = [Purpose::Encrypt, Purpose::Decrypt, Purpose::Sign, Purpose::Verify];
        let purposes = purposes.into_iter().filter(|purpose| key.serves(*purpose));
        let facts = KeySettings {
            name: String::new(),
            fingerprint: key.fingerprint(),
            public_key,
            has_secret: key.serves(Purpose::Decrypt) || key.serves(Purpose::Sign),
            expires_at: key.expires_s().map(|time_s| time_s.cast_signed() * 1000),
            purposes: purposes.map(|purpose| verb_of(purpose).to_owned()).collect(),
            decryption_subkeys: key.decryption_fingerprints(),
        };
        Ok(Self { armored, facts })
    }
}

fn bad(text: impl Into<String>) -> Error {
    Error::BadRequest(text.into())
}

fn check_name(name: &str) -> Result<(), Error> {
    if !(1..=KEY_NAME_MAX_BYTES).contains(&name.len()) || name.contains(char::is_control) {
        return Err(bad(format!(
            "name: expected one line of 1 to {KEY_NAME_MAX_BYTES} bytes"
        )));
    }
    Ok(())
}

fn verb_of(purpose: Purpose) -> &'static str {
    match purpose {
        Purpose::Encrypt => "encrypt",
        Purpose::Decrypt => "decrypt",
        Purpose::Sign => "sign",
        Purpose::Verify => "verify",
    }
}

fn find(registry: &Registry, association: AssociationId, id: Uuid) -> Result<&Resource, String> {
    let found = registry
        .resource(association, id)
        .filter(|found| found.kind == ResourceKind::Key);
    Ok(found.ok_or_else(|| format!("the key {id} does not exist"))?)
}

/// Returns the reason why a key does not suit a purpose.
pub(crate) fn check_key(
    registry: &Registry,
    association: AssociationId,
    id: Uuid,
    purpose: Purpose,
) -> Result<(), String> {
    let settings = serde_json::from_str::<KeySettings>(&find(registry, association, id)?.settings);
    let key = settings.map_err(|error| format!("cannot read the key {id}: {error}"))?;
    let verb = verb_of(purpose);
    if key.purposes.iter().any(|known| known == verb) {
        return Ok(());
    }
    let lacks_secret = !key.has_secret && matches!(purpose, Purpose::Decrypt | Purpose::Sign);
    let cause = if lacks_secret {
        "it has no secret part"
    } else {
        "it has no subkey for that"
    };
    Err(format!("the key {:?} cannot {verb}: {cause}", key.name))
}

/// Keys of an association.
pub(crate) struct KeyRing {
    pub(crate) registry: Arc<Registry>,
    pub(crate) secrets: Arc<SecretBox>,
    pub(crate) association: AssociationId,
}

impl KeyRing {
    /// Returns the enabled keys of a list. Fails if the list has only disabled ones.
    pub(crate) fn load(&self, ids: &[Uuid]) -> Result<Vec<PgpKey>, StepError> {
        let mut keys = Vec::new();
        for id in ids {
            let resource = find(&self.registry, self.association, *id).map_err(StepError::permanent)?;
            if resource.enabled {
                let unreadable = |cause| StepError::temporary(format!("cannot read the key {id}: {cause}"));
                keys.push(self.unseal(resource).map_err(unreadable)?);
            }
        }
        match ids.first() {
            Some(id) if keys.is_empty() => Err(StepError::permanent(format!(
                "cannot use the key {id}: it is disabled; enable it, or name another one in the step"
            ))),
            _ => Ok(keys),
        }
    }

    fn unseal(&self, resource: &Resource) -> Result<PgpKey, String> {
        let json = self
            .secrets
            .unseal(&resource_context(resource.id), &resource.sealed);
        // The text of this error could quote the secret.
        let stored = serde_json::from_slice::<StoredKey>(&json.map_err(|error| error.to_string())?);
        let stored = stored.map_err(|_| "it is stored in an unknown form")?;
        PgpKey::import(&stored.armored, "").map_err(|error| error.to_string())
    }
}
