//! Generates secrets and hashes them.
//!
//! Secrets are shown once and stored as hashes. Only passwords, which people choose, need a slow hash (argon2).

use argon2::Argon2;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use filegrid_tree::AssociationId;

use crate::clock;
use crate::imported_hash;
use crate::registry::{NewUser, RegistryCommand, Scopes, UserChange};

/// Keys of a new API user. Only the hash of the secret is stored.
#[derive(Debug, Clone)]
pub struct UserKeys {
    /// AssociationKey.
    pub association: AssociationId,
    /// AccessKey.
    pub access_key: String,
    /// SecretKey.
    pub secret_key: String,
}

fn fill(random: &mut [u8]) -> Result<(), String> {
    rand::fill(random).map_err(|_| "cannot generate random bytes: the system returned none".to_owned())
}

/// Returns URL-safe text of `bytes` random bytes.
///
/// # Errors
///
/// If the system returns no random bytes.
pub fn random_text(bytes: usize) -> Result<String, String> {
    let mut random = vec![0; bytes];
    fill(&mut random)?;
    Ok(URL_SAFE_NO_PAD.encode(random))
}

/// Returns a random node ID, never zero.
///
/// # Errors
///
/// If the system returns no random bytes.
pub fn random_node() -> Result<u64, String> {
    let mut random = [0; 8];
    fill(&mut random)?;
    Ok(u64::from_be_bytes(random).max(1))
}

/// Returns a new secrets key, which encrypts the secrets in the registry, as the text of its file.
///
/// That is 32 random bytes in hexadecimal, and a line feed.
///
/// # Errors
///
/// If the system returns no random bytes.
pub fn new_secrets_key() -> Result<String, String> {
    let mut random = [0; 32];
    fill(&mut random)?;
    let digits = random.iter().map(|byte| format!("{byte:02x}"));
    Ok(digits.chain(["\n".to_owned()]).collect())
}

/// Returns a new SecretKey.
///
/// # Errors
///
/// If the system returns no random bytes.
pub(crate) fn new_key() -> Result<String, String> {
    Ok(format!("sk_{}", random_text(30)?))
}

/// Prefix of the hash of a SecretKey.
const KEY_HASH: &str = "$sha256$";
/// Hash that no SecretKey matches.
pub const NO_KEY_HASH: &str = KEY_HASH;

/// Returns the hash of a SecretKey, or of another generated secret.
///
/// The key has too many random bits to be guessed, so a slow hash would protect nothing more and only delay logins.
#[must_use]
pub fn hash_key(secret_key: &str) -> String {
    let sum = digest(&SHA256, secret_key.as_bytes());
    format!("{KEY_HASH}{}", URL_SAFE_NO_PAD.encode(sum.as_ref()))
}

/// Returns true if the hash takes almost no time to verify.
///
/// True for SecretKeys, except for those created by older versions.
#[must_use]
pub fn is_fast(hash: &str) -> bool {
    hash.starts_with(KEY_HASH)
}

/// Start of the hashes that [`hash`] returns.
const PASSWORD_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$";

/// Returns true if another server has hashed the password, or an earlier version with other parameters.
#[must_use]
pub fn is_imported(hash: &str) -> bool {
    !is_fast(hash) && !hash.starts_with(PASSWORD_HASH)
}

/// Hashes a password with argon2id and a random salt.
///
/// The parameters are the defaults of the crate: 19 MiB, two passes.
///
/// # Errors
///
/// If hashing fails.
pub fn hash(secret: &str) -> Result<String, String> {
    Argon2::default()
        .hash_password(secret.as_bytes())
        .map(|hash| hash.to_string())
        .map_err(|error| error.to_string())
}

/// Returns true if a secret matches a hash. Takes as long for a wrong secret.
#[must_use]
pub fn verify(secret: &str, hash: &str) -> bool {
    if is_fast(hash) {
        return verify_slices_are_equal(hash_key(secret).as_bytes(), hash.as_bytes()).is_ok();
    }
    if is_imported(hash) {
        let is_right = imported_hash::verify(secret, hash);
        if !is_right {
            // A wrong password must not fail sooner than an unknown name, for which an own hash is computed.
            let _ = self::hash(secret);
        }
        return is_right;
    }
    Argon2::default().verify_password(secret.as_bytes(), hash).is_ok()
}

/// Returns a command that creates an API user, with its new keys.
///
/// `expires_at` is the Unix time in milliseconds at which it loses all rights.
///
/// # Errors
///
/// If the system returns no random bytes.
pub fn new_user(
    association: AssociationId,
    scopes: Scopes,
    root: &str,
    description: &str,
    expires_at: Option<i64>,
) -> Result<(RegistryCommand, UserKeys), String> {
    let access_key = format!("AK_{}", random_text(15)?);
    let secret_key = new_key()?;
    let user = NewUser {
        guards: None,
        access_key: access_key.clone(),
        secret_hash: hash_key(&secret_key),
        scopes,
        root: root.to_owned(),
        description: description.to_owned(),
        expires_at,
        created_at: Some(clock::now_ms()),
        created_by: None,
    };
    let keys = UserKeys {
        association,
        access_key,
        secret_key,
    };
    Ok((RegistryCommand::CreateUser { association, user }, keys))
}

/// Returns a command that replaces the SecretKey of an API user, with the new keys.
///
/// # Errors
///
/// If the system returns no random bytes.
pub fn rotate(association: AssociationId, access_key: &str) -> Result<(RegistryCommand, UserKeys), String> {
    let secret_key = new_key()?;
    let change = UserChange {
        secret_hash: Some(hash_key(&secret_key)),
        ..UserChange::default()
    };
    let keys = UserKeys {
        association,
        access_key: access_key.to_owned(),
        secret_key,
    };
    let command = RegistryCommand::UpdateUser {
        association,
        access_key: access_key.to_owned(),
        change,
    };
    Ok((command, keys))
}

/// Outcome of a login at a node.
///
/// # Layout
///
/// Little endian: address (16), key (8), age (4), 1 on success (1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoginReport {
    /// Address of the client, as an IPv6 address.
    pub address: [u8; 16],
    /// First bytes of a hash of the login, which all nodes compute in the same way.
    pub key: u64,
    /// Age in seconds.
    pub age_s: u32,
    /// True if the login succeeded, which clears the failures before it.
    pub is_success: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_other_servers_are_recognized() {
        let own = hash("secret").unwrap();
        assert!(!is_imported(&own) && !is_imported(&hash_key("sk_a")));
        assert!(verify("secret", &own) && !verify("other", &own));
        let imported = "$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/";
        assert!(is_imported(imported));
        assert!(verify("old password", imported) && !verify("other", imported));
    }
}
