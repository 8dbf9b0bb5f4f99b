//! OpenPGP keys and passwords of archives, as resources of the registry.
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
use crate::limits::{KEY_ARMOR_MAX_BYTES, KEY_IMPORTS_MAX_COUNT, KEY_NAME_MAX_BYTES, PASSWORD_MAX_BYTES};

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
    /// Fingerprint of the primary key; empty for a password, and before there is a key.
    pub fingerprint: String,
    /// Public key in ASCII armor.
    pub public_key: String,
    /// True if the node has secret parts.
    pub has_secret: bool,
    /// Time in Unix milliseconds from which the key cannot encrypt or cannot sign any more.
    pub expires_at: Option<i64>,
    /// Uses of the key: `encrypt`, `decrypt`, `sign` and `verify`, or `unzip` for a password.
    pub purposes: Vec<String>,
    /// Fingerprints of the subkeys with which the node can decrypt.
    pub decryption_subkeys: Vec<String>,
    /// True for a key with a Brainpool curve.
    ///
    /// Nodes of 0.5 cannot read such a key, so this field raises the cluster version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uses_brainpool: bool,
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
    /// Password of ZIP archives, in place of an OpenPGP key.
    pub password: Option<String>,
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
    /// Valid parts of the key in ASCII armor, without a passphrase; empty for a password.
    armored: String,
    /// Password of ZIP archives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password: Option<String>,
    /// Settings that follow from it.
    facts: KeySettings,
}

/// Use of a key by a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyUse {
    OpenPgp(Purpose),
    /// Opens archives with its password.
    Unzip,
}

impl KeyUse {
    /// Returns its name in `purposes`.
    fn verb(self) -> &'static str {
        match self {
            Self::OpenPgp(Purpose::Encrypt) => "encrypt",
            Self::OpenPgp(Purpose::Decrypt) => "decrypt",
            Self::OpenPgp(Purpose::Sign) => "sign",
            Self::OpenPgp(Purpose::Verify) => "verify",
            Self::Unzip => "unzip",
        }
    }
}

impl KeySettings {
    fn serves(&self, usage: KeyUse) -> bool {
        self.purposes.iter().any(|known| known == usage.verb())
    }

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
            if old.serves(KeyUse::Unzip) {
                &old.name
            } else {
                &old.fingerprint
            }
        )))
    }

    /// Refuses settings without a name or a key.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_fields(&self) -> Result<(), Error> {
        check_name(&self.name)?;
        if self.fingerprint.is_empty() && !self.serves(KeyUse::Unzip) {
            return Err(bad(
                "armored: expected a key to import, or the field generate or password",
            ));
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
        if let Some(password) = self.password {
            if self.armored.is_some() || self.passphrase.is_some() || self.generate.is_some() {
                return Err(bad(
                    "password: not allowed together with armored, passphrase or generate",
                ));
            }
            return StoredKey::of_password(password).map(Some);
        }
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
            purposes: purposes
                .map(|purpose| KeyUse::OpenPgp(purpose).verb().to_owned())
                .collect(),
            decryption_subkeys: key.decryption_fingerprints(),
            uses_brainpool: key.uses_brainpool(),
        };
        Ok(Self {
            armored,
            password: None,
            facts,
        })
    }

    pub(crate) fn of_password(password: String) -> Result<Self, Error> {
        if !(1..=PASSWORD_MAX_BYTES).contains(&password.len()) {
            return Err(bad(format!("password: expected 1 to {PASSWORD_MAX_BYTES} bytes")));
        }
        let facts = KeySettings {
            has_secret: true,
            purposes: vec![KeyUse::Unzip.verb().to_owned()],
            ..KeySettings::default()
        };
        Ok(Self {
            armored: String::new(),
            password: Some(password),
            facts,
        })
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

fn find(registry: &Registry, association: AssociationId, id: Uuid) -> Result<&Resource, String> {
    let found = registry
        .resource(association, id)
        .filter(|found| found.kind == ResourceKind::Key);
    Ok(found.ok_or_else(|| format!("the key {id} does not exist"))?)
}

/// Returns the settings of a key, or the reason why there are none.
pub(crate) fn key_settings(
    registry: &Registry,
    association: AssociationId,
    id: Uuid,
) -> Result<KeySettings, String> {
    let settings = serde_json::from_str(&find(registry, association, id)?.settings);
    settings.map_err(|error| format!("cannot read the key {id}: {error}"))
}

/// Returns the reason why a key does not suit a use.
pub(crate) fn check_key(
    registry: &Registry,
    association: AssociationId,
    id: Uuid,
    usage: KeyUse,
) -> Result<(), String> {
    let key = key_settings(registry, association, id)?;
    if key.serves(usage) {
        return Ok(());
    }
    let cause = match usage {
        KeyUse::Unzip => "it is an OpenPGP key; create a key with the field password",
        KeyUse::OpenPgp(_) if key.serves(KeyUse::Unzip) => "it is a password of archives",
        KeyUse::OpenPgp(Purpose::Decrypt | Purpose::Sign) if !key.has_secret => "it has no secret part",
        KeyUse::OpenPgp(Purpose::Encrypt | Purpose::Decrypt) => {
            "it has no subkey for that, or only one with ElGamal, which is not supported"
        }
        KeyUse::OpenPgp(Purpose::Sign | Purpose::Verify) => "it has no subkey for that",
    };
    Err(format!("the key {:?} cannot {}: {cause}", key.name, usage.verb()))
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
        self.load_as(ids, |stored| {
            PgpKey::import(&stored.armored, "").map_err(|error| error.to_string())
        })
    }

    /// Works like [`Self::load`] for passwords.
    pub(crate) fn load_passwords(&self, ids: &[Uuid]) -> Result<Vec<String>, StepError> {
        self.load_as(ids, |stored| {
            stored.password.ok_or_else(|| "it has no password".to_owned())
        })
    }

    fn load_as<T>(
        &self,
        ids: &[Uuid],
        read: fn(StoredKey) -> Result<T, String>,
    ) -> Result<Vec<T>, StepError> {
        let mut keys = Vec::new();
        for id in ids {
            let resource = find(&self.registry, self.association, *id).map_err(StepError::permanent)?;
            if resource.enabled {
                let unreadable = |cause| StepError::temporary(format!("cannot read the key {id}: {cause}"));
                keys.push(self.unseal(resource).and_then(read).map_err(unreadable)?);
            }
        }
        match ids.first() {
            Some(id) if keys.is_empty() => Err(StepError::permanent(format!(
                "cannot use the key {id}: it is disabled; enable it, or name another one in the step"
            ))),
            _ => Ok(keys),
        }
    }

    fn unseal(&self, resource: &Resource) -> Result<StoredKey, String> {
        let json = self
            .secrets
            .unseal(&resource_context(resource.id), &resource.sealed);
        // The text of this error could quote the secret.
        let stored = serde_json::from_slice::<StoredKey>(&json.map_err(|error| error.to_string())?);
        stored.map_err(|_| "it is stored in an unknown form".to_owned())
    }
}
