//! Ed25519 keys that sign tokens, and their rotation. The registry has their private parts encrypted.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use filegrid_common::credentials::random_text;
use filegrid_common::registry::{Registry, RegistryCommand, SigningKey};

use super::secret_box::{SecretBox, is_sealed};

/// Returns a command that publishes a new key. It signs tokens once all nodes can know it.
pub(super) fn publish(
    registry: &Registry,
    secrets: &SecretBox,
    now_s: u64,
) -> Result<RegistryCommand, String> {
    publish_from(registry.next_key_signs_from(now_s), secrets, now_s)
}

/// Returns a command that publishes a new key, which signs tokens from a given time on.
pub(super) fn publish_from(
    signs_from: u64,
    secrets: &SecretBox,
    now_s: u64,
) -> Result<RegistryCommand, String> {
    let pair = Ed25519KeyPair::generate().map_err(|_| "cannot create a signing key".to_owned())?;
    let pkcs8 = pair
        .to_pkcs8v1()
        .map_err(|_| "cannot encode a signing key".to_owned())?;
    let kid = random_text(9)?;
    let sealed = secrets.seal(&context(&kid), pkcs8.as_ref());
    let key = SigningKey {
        pkcs8: sealed.map_err(|error| error.to_string())?,
        kid,
        public: URL_SAFE_NO_PAD.encode(pair.public_key().as_ref()),
        signs_from,
    };
    Ok(RegistryCommand::PublishKey { key, now_s })
}

/// Returns the commands that are due to rotate the keys.
///
/// They publish a new key if the newest has signed for `age_s` or this node cannot use it, and remove keys whose
/// last token has expired.
pub(super) fn due(
    registry: &Registry,
    secrets: &SecretBox,
    now_s: u64,
    age_s: u64,
    token_s: u64,
) -> Result<Vec<RegistryCommand>, String> {
    let mut commands = Vec::new();
    let newest = registry.keys().last();
    let is_old = newest.is_none_or(|key| key.signs_from.saturating_add(age_s) <= now_s);
    let usable = check_usable(registry, secrets, now_s);
    if let Err(error) = &usable {
        tracing::warn!(error, "replacing the signing key, which this node cannot use");
    }
    if is_old || usable.is_err() {
        commands.push(publish(registry, secrets, now_s)?);
    }
    let forget = RegistryCommand::ForgetKeys { now_s, token_s };
    if registry
        .resolve(&forget)
        .is_ok_and(|applied| !applied.rows.is_empty())
    {
        commands.push(forget);
    }
    Ok(commands)
}

/// Checks that all nodes with this secrets key can use the current signing key or a later one.
fn check_usable(registry: &Registry, secrets: &SecretBox, now_s: u64) -> Result<(), String> {
    let Some(current) = registry.signing_key(now_s) else {
        return Ok(());
    };
    let check = |key: &SigningKey| secrets.check_key(&context(&key.kid), &key.pkcs8);
    check(current).or_else(|error| {
        let keys = registry.keys().iter();
        let mut later = keys.filter(|key| key.signs_from > current.signs_from);
        if later.any(|key| check(key).is_ok()) {
            Ok(())
        } else {
            Err(error)
        }
    })
}

/// Checks that a node can sign tokens. Without any key it can, because it will publish one.
///
/// # Errors
///
/// A message for the operator, which names the file that the node needs.
pub fn check_signing(registry: &Registry, secrets: &SecretBox, now_s: u64) -> Result<(), String> {
    if registry.keys().is_empty() {
        return Ok(());
    }
    current(registry, secrets, now_s).map(drop)
}

/// Returns the `kid` and the key pair (PKCS#8) that sign tokens now.
///
/// If this node cannot unseal that key, returns the newest one that it can: tokens of every published key are valid.
pub(super) fn current<'r>(
    registry: &'r Registry,
    secrets: &SecretBox,
    now_s: u64,
) -> Result<(&'r str, Vec<u8>), String> {
    let current = registry.signing_key(now_s).ok_or("there is no signing key")?;
    let read = |key: &'r SigningKey| pair(key, secrets).map(|pair| (key.kid.as_str(), pair));
    read(current).or_else(|error| {
        let mut newest_first = registry.keys().iter().rev();
        newest_first.find_map(|key| read(key).ok()).ok_or(error)
    })
}

/// Returns a key pair in PKCS#8 format.
fn pair(key: &SigningKey, secrets: &SecretBox) -> Result<Vec<u8>, String> {
    if is_sealed(&key.pkcs8) {
        return secrets.decrypt(&context(&key.kid), &key.pkcs8);
    }
    STANDARD
        .decode(&key.pkcs8)
        .map_err(|_| format!("cannot decode signing key {}: it is not Base64", key.kid))
}

/// Returns the context in which the private part of a key is sealed.
pub(super) fn context(kid: &str) -> String {
    format!("signing-key/{kid}")
}
