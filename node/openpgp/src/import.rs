//! Reads keys in ASCII armor.

use pgp::composed::{PublicOrSecret, SignedSecretKey, SignedSecretSubKey};
use pgp::types::{KeyDetails as _, Password, S2kParams, SecretParams, StringToKey};

use crate::key::{KeyError, PgpKey};
use crate::limits::{ARGON2_MEMORY_MAX_EXPONENT, ARGON2_PASSES_MAX_COUNT, SUBKEYS_MAX_COUNT};
use crate::self_signatures::validate;

impl PgpKey {
    /// Reads one public or secret key, and unlocks it. Text around the armor, and indentation, are ignored.
    ///
    /// # Errors
    ///
    /// If the key is damaged, revoked or unsupported, or the passphrase does not unlock it.
    pub fn import(armor: &str, passphrase: &str) -> Result<Self, KeyError> {
        let start = armor.find("-----BEGIN PGP").ok_or(KeyError::Unreadable)?;
        let lines = armor.split_at(start).1.lines();
        let armor: String = lines.flat_map(|line| [line.trim(), "\n"]).collect();
        let mut keys = Vec::new();
        // The parser would ignore each block after the first.
        for (start, _) in armor.match_indices("-----BEGIN PGP") {
            let block = armor.split_at(start).1.as_bytes();
            let (found, _) = PublicOrSecret::from_armor_many(block).map_err(|_| KeyError::Unreadable)?;
            for key in found.take(2) {
                keys.push(key.map_err(|_| KeyError::Unreadable)?);
            }
            if keys.len() > 1 {
                return Err(KeyError::Several);
            }
        }
        match keys.pop().ok_or(KeyError::Unreadable)? {
            PublicOrSecret::Public(key) => {
                check_subkeys(key.public_subkeys.len())?;
                validate(key)
            }
            PublicOrSecret::Secret(key) => Self::unlock(key, &passphrase.into()),
        }
    }

    /// Validates a secret key, and removes the passphrase of its valid parts.
    pub(crate) fn unlock(secret: SignedSecretKey, passphrase: &Password) -> Result<Self, KeyError> {
        check_subkeys(secret.public_subkeys.len() + secret.secret_subkeys.len())?;
        let mut key = validate(secret.to_public_key())?;
        let mut primary = secret.primary_key;
        if is_locked(primary.secret_params())? {
            primary
                .remove_password(passphrase)
                .map_err(|_| KeyError::Passphrase)?;
        }
        let (mut public_subkeys, mut secret_subkeys) = (Vec::new(), Vec::new());
        for valid in &key.public.public_subkeys {
            let mut subkeys = secret.secret_subkeys.iter().map(|subkey| &subkey.key);
            let Some(mut subkey) = subkeys
                .find(|subkey| subkey.fingerprint() == valid.fingerprint())
                .cloned()
            else {
                public_subkeys.push(valid.clone());
                continue;
            };
            if is_locked(subkey.secret_params())? {
                subkey
                    .remove_password(passphrase)
                    .map_err(|_| KeyError::Passphrase)?;
            }
            secret_subkeys.push(SignedSecretSubKey::new(subkey, valid.signatures.clone()));
        }
        let details = key.public.details.clone();
        key.secret = Some(SignedSecretKey::new(
            primary,
            details,
            public_subkeys,
            secret_subkeys,
        ));
        Ok(key)
    }
}

fn check_subkeys(count: usize) -> Result<(), KeyError> {
    if count > SUBKEYS_MAX_COUNT {
        return Err(KeyError::Excessive(
            "too many subkeys; export it without the expired ones",
        ));
    }
    Ok(())
}

/// Returns true if a secret needs the passphrase. Refuses one that would take gigabytes to unlock.
fn is_locked(secret: &SecretParams) -> Result<bool, KeyError> {
    let SecretParams::Encrypted(encrypted) = secret else {
        return Ok(false);
    };
    let derivation = match encrypted.string_to_key_params() {
        S2kParams::Aead { s2k, .. } | S2kParams::Cfb { s2k, .. } | S2kParams::MalleableCfb { s2k, .. } => s2k,
        S2kParams::LegacyCfb { .. } => return Ok(true),
        S2kParams::Unprotected => return Err(KeyError::Unreadable),
    };
    match derivation {
        StringToKey::Argon2 { t, m_enc, .. }
            if *m_enc > ARGON2_MEMORY_MAX_EXPONENT || *t > ARGON2_PASSES_MAX_COUNT =>
        {
            Err(KeyError::Excessive(
                "too costly a protection by Argon2; export it without a passphrase",
            ))
        }
        // GnuPG marks the stubs of absent secrets in this way.
        StringToKey::Private { .. } => Ok(false),
        _ => Ok(true),
    }
}
