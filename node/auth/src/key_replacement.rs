//! Replacement of the secrets key while the cluster runs.
//!
//! 1. The operator adds a key to the file of each node. Each node reads it, and announces its keys in the registry.
//! 2. The operator chooses the new key. From then on nodes seal with it, and seal the texts of the registry again.
//! 3. The operator removes the old key from the files, once the URLs that it has sealed have expired.
//!
//! URLs of share links may never expire. The registry therefore keeps the key that was derived for them.
//!
//! Keys travel only by files. A new key that is sent under the old one would reach a thief with the next backup.
//!
//! The registry names the current key, and only once all nodes have announced it. With the order of lines as the
//! choice, one early edit would seal secrets that other nodes cannot read.

use std::collections::BTreeMap;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_common::registry::{
    Registry, RegistryCommand, ReplacedKey, ResealedText, Resource, ResourceKind, SecretsKeyChoice,
};
use filegrid_common::threads;

use super::key_ring::IdKey;
use super::limits::{
    RESEAL_BATCH_MAX_BYTES, SEALED_URL_LIFETIME_MS, SECRETS_KEY_SWITCH_MS, SECRETS_KEY_WATCH_INTERVAL,
};
use super::secret_box::{SecretBox, context_of, key_id_of, secret_mark};
use super::{RegistryCache, RegistryWriter};

/// Kind of the IDs that URLs of share links have in encrypted form.
const SHARE_PURPOSE: &str = "share link";

/// Use of a secrets key in the cluster.
#[derive(Debug, Default)]
pub struct SecretsKeyUse {
    /// True if nodes seal with it.
    pub is_current: bool,
    /// Number of texts in the registry that it has sealed.
    pub sealed_count: usize,
    /// Time in Unix milliseconds at which the last URL expires that a replaced key has sealed.
    pub urls_until_ms: Option<i64>,
}

/// Returns the keys that seal anything or that a node has, by ID.
#[must_use]
pub fn secrets_key_uses(registry: &Registry, secrets: &SecretBox) -> BTreeMap<String, SecretsKeyUse> {
    let mut uses: BTreeMap<String, SecretsKeyUse> = BTreeMap::new();
    for id in registry.announced_secrets_keys().chain(&secrets.key_ids()) {
        uses.entry(id.clone()).or_default();
    }
    let current = current_key(registry, secrets);
    uses.entry(current.clone()).or_default().is_current = true;
    for id in registry.sealed_texts().filter_map(|(_, text)| key_id_of(text)) {
        uses.entry(id.to_owned()).or_default().sealed_count += 1;
    }
    for key in replaced_keys(registry).filter(|key| key.id != current) {
        if let Some(known) = uses.get_mut(&key.id) {
            known.urls_until_ms = Some(key.until_ms + SEALED_URL_LIFETIME_MS);
        }
    }
    uses
}

/// Returns true if a node has a key, as far as the registry knows.
///
/// A node that has announced nothing has only the key with which the cluster began.
#[must_use]
pub fn has_secrets_key(registry: &Registry, secrets: &SecretBox, node: u64, id: &str) -> bool {
    match registry.secrets_keys_of(node) {
        Some(ids) => ids.iter().any(|known| known == id),
        None => registry.secrets_key().is_none() && id == secrets.key_id(),
    }
}

/// Returns the command that makes a key the current one; `None` if it is. All nodes must have the key.
///
/// # Errors
///
/// [`Error::Conflict`] if this node lacks the current key.
pub fn choose_secrets_key(
    registry: &Registry,
    secrets: &SecretBox,
    id: &str,
    now_ms: i64,
) -> Result<Option<RegistryCommand>, Error> {
    let current = current_key(registry, secrets);
    if current == id {
        return Ok(None);
    }
    let url_key = secrets.id_key(&current, SHARE_PURPOSE).ok_or_else(|| {
        Error::Conflict(format!(
            "this node lacks the current secrets key {current}; add it to its file"
        ))
    })?;
    let shares = registry
        .resources()
        .filter(|row| row.kind == ResourceKind::Share && !row.association.is_nil());
    let oldest_share_ms = shares.map(|share| share.created_at).min().unwrap_or(i64::MAX);
    let is_needed = |key: &&ReplacedKey| key.until_ms >= oldest_share_ms.min(now_ms - SEALED_URL_LIFETIME_MS);
    let mut replaced: Vec<_> = replaced_keys(registry).filter(is_needed).cloned().collect();
    replaced.push(ReplacedKey {
        id: current,
        until_ms: now_ms + SECRETS_KEY_SWITCH_MS,
        sealed: secrets.seal_id_key(&url_key)?,
        associations: None,
    });
    Ok(Some(RegistryCommand::ChooseSecretsKey {
        expected: registry.secrets_key().map(|old| old.current.clone()),
        choice: SecretsKeyChoice {
            current: id.to_owned(),
            replaced,
        },
    }))
}

/// Starts a thread that reads the key file again and follows the operator's choice.
///
/// # Errors
///
/// If the thread cannot be started.
pub fn watch_secrets_keys(secrets: &Arc<SecretBox>, registry: &Arc<RegistryCache>) -> Result<(), String> {
    secrets.follow(&registry.current());
    let (cache, mut failures) = (Arc::downgrade(registry), 0_u32);
    let started = threads::spawn_periodic(
        "secrets-key",
        secrets,
        SECRETS_KEY_WATCH_INTERVAL,
        move |secrets| {
            let Some(registry) = cache.upgrade().map(|cache| cache.current()) else {
                return;
            };
            secrets.follow(&registry);
            let reloaded = secrets.reload(&registry);
            failures = if reloaded.is_ok() {
                0
            } else {
                failures.saturating_add(1)
            };
            // The first failure may come from a file that is being written.
            if let (Err(error), 2) = (reloaded, failures) {
                tracing::error!(error, "cannot reload the secrets keys");
            }
        },
    );
    started.map_err(|error| error.to_string())
}

/// Announces the keys in the file of this node to the cluster, once a replacement has begun.
///
/// # Errors
///
/// See [`RegistryWriter::submit`].
pub async fn announce_secrets_keys(registrar: &RegistryWriter) -> Result<(), Error> {
    let (registry, node, ids) = (
        registrar.current(),
        registrar.registry().host(),
        registrar.secrets().key_ids(),
    );
    let is_known = match registry.secrets_keys_of(node) {
        Some(known) => known == ids,
        // Processes of 0.2.0 do not know the command.
        None => ids.len() == 1 && registry.secrets_key().is_none(),
    };
    if !is_known {
        registrar
            .submit(RegistryCommand::AnnounceSecretsKeys { node, ids })
            .await?;
    }
    Ok(())
}

/// Seals a batch of texts again with the chosen key. Returns false if all have that key.
///
/// All nodes do that. The registry skips the texts that another one has replaced.
///
/// # Errors
///
/// See [`RegistryWriter::submit`].
pub async fn reseal_batch(registrar: &RegistryWriter) -> Result<bool, Error> {
    let (registry, secrets) = (registrar.current(), registrar.secrets());
    if registry
        .secrets_key()
        .is_none_or(|choice| choice.current != secrets.key_id())
    {
        return Ok(false);
    }
    let (mut texts, mut bytes) = (Vec::new(), 0);
    for (row, old) in registry.sealed_texts() {
        if let Some(new) = secrets.resealed(|| context_of(&row), old) {
            let new = format!("{new}.{:08x}", secret_mark(old));
            bytes += old.len() + new.len();
            let old = old.to_owned();
            texts.push(ResealedText { row, old, new });
        }
        if bytes >= RESEAL_BATCH_MAX_BYTES {
            break;
        }
    }
    if texts.is_empty() {
        return Ok(false);
    }
    registrar
        .submit(RegistryCommand::Reseal { texts })
        .await
        .map(|_| true)
}

/// Returns the secret part of the URL of a share link, which a new secrets key does not change.
///
/// # Errors
///
/// [`Error::Internal`] if the cipher fails.
pub fn share_token(registry: &Registry, secrets: &SecretBox, share: &Resource) -> Result<String, Error> {
    let replaced = replaced_keys(registry).find(|key| key.has_served(share));
    match replaced.and_then(|key| secrets.unseal_id_key(&key.sealed)) {
        Some(key) => key.encrypt(share.id),
        None => secrets.encrypt_id(SHARE_PURPOSE, share.id),
    }
}

/// Returns the share link with this secret part of a URL.
#[must_use]
pub fn share_of_token(registry: &Registry, secrets: &SecretBox, token: &str) -> Option<Arc<Resource>> {
    let found = secrets
        .decrypt_id(SHARE_PURPOSE, token)
        .find_map(|id| registry.share(id));
    let by_replaced_key = |key: &ReplacedKey| {
        let url_key: IdKey = secrets.unseal_id_key(&key.sealed)?;
        registry
            .share(url_key.decrypt(token)?)
            .filter(|share| key.has_served(share))
    };
    found
        .or_else(|| replaced_keys(registry).find_map(by_replaced_key))
        .cloned()
}

fn current_key(registry: &Registry, secrets: &SecretBox) -> String {
    registry
        .secrets_key()
        .map_or_else(|| secrets.key_id(), |choice| choice.current.clone())
}

fn replaced_keys(registry: &Registry) -> impl Iterator<Item = &ReplacedKey> {
    registry
        .secrets_key()
        .into_iter()
        .flat_map(|choice| &choice.replaced)
}
