//! Check that all nodes of a cluster have the same secrets key.
//!
//! Each sealed text names its key, so a sealed signing key is the check value. A registry whose signing keys are not
//! sealed gets one. That needs no new kind of row, so processes of all versions can follow the registry.

use filegrid_base::error::Error;
use filegrid_common::registry::Registry;

use super::secret_box::{SecretBox, is_sealed};
use super::{RegistryWriter, signing_keys};

/// The key that is the check value signs from the second multiple of this time on.
///
/// Until then, nodes that cannot unseal keys can run beside the others. Nodes that start together choose the same
/// time, so the registry accepts only one of their keys.
const SIGNING_DELAY_S: u64 = 86_400;

/// Publishes a sealed signing key if the registry has none and accepts the secrets key of this node.
///
/// # Errors
///
/// See [`RegistryWriter::submit`].
pub async fn publish_check_value(registrar: &RegistryWriter, now_s: u64) -> Result<(), Error> {
    let (registry, secrets) = (registrar.current(), registrar.secrets());
    let has_one = registry.keys().iter().any(|key| is_sealed(&key.pkcs8));
    if has_one || registry.keys().is_empty() || check_secrets_key(&registry, secrets).is_err() {
        return Ok(());
    }
    let later = (now_s / SIGNING_DELAY_S + 2) * SIGNING_DELAY_S;
    let signs_from = later.max(registry.next_key_signs_from(now_s));
    let command = signing_keys::publish_from(signs_from, secrets, now_s).map_err(Error::Internal)?;
    match registrar.submit(command).await {
        // A conflict means that another node was first.
        Ok(_) | Err(Error::Conflict(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Checks the secrets key of a node against the registry. Warns if other nodes have another one.
///
/// A node that can unseal any secret may run, because it may be the only one that can.
///
/// # Errors
///
/// A message that names the file to copy, if the registry has sealed secrets and the node can unseal none.
pub fn check_secrets_key(registry: &Registry, secrets: &SecretBox) -> Result<Option<String>, String> {
    let keys = registry.keys().iter().map(|key| key.pkcs8.as_str());
    let all = registry.sealed_texts().map(|(_, text)| text);
    let (own, foreign): (Vec<_>, Vec<_>) = all
        .filter(|text| is_sealed(text))
        .partition(|text| secrets.has_key_of(text));
    let refusal = |sealed| secrets.check_key("the secrets of the cluster", sealed).err();
    if own.is_empty() {
        return foreign.into_iter().find_map(refusal).map_or(Ok(None), Err);
    }
    Ok(keys.filter(|key| !secrets.has_key_of(key)).find_map(refusal))
}
