//! Rules of signing keys: published before first use, kept until their last token has expired.

use super::{ResolvedCommand, done, exists_already};
use crate::limits::{CLOCK_SKEW_MAX_S, KEY_AHEAD_S, KEYS_MAX_COUNT};
use crate::registry::{Registry, RegistryError, Row, RowChange, RowKey, SigningKey};

impl Registry {
    /// Returns the earliest time at which a key published now may sign, in Unix seconds.
    ///
    /// The first key may sign at once.
    #[must_use]
    pub fn next_key_signs_from(&self, now_s: u64) -> u64 {
        self.keys().last().map_or(now_s, |newest| {
            now_s.saturating_add(KEY_AHEAD_S).max(newest.signs_from + 1)
        })
    }

    pub(super) fn publish_key(&self, key: &SigningKey, now_s: u64) -> Result<ResolvedCommand, RegistryError> {
        if self.keys().iter().any(|known| known.kid == key.kid) {
            return Err(exists_already("signing key", &key.kid));
        }
        if self.keys().len() >= KEYS_MAX_COUNT {
            return Err(RegistryError::Conflict(format!(
                "the cluster has {KEYS_MAX_COUNT} signing keys, the maximum"
            )));
        }
        let earliest = self.next_key_signs_from(now_s);
        if key.signs_from < earliest {
            return Err(RegistryError::Conflict(format!(
                "a signing key published now must not sign before {earliest} (Unix seconds)"
            )));
        }
        Ok(done(vec![RowChange::Put(Row::Key(key.clone()))]))
    }

    pub(super) fn forget_keys(&self, now_s: u64, token_s: u64) -> ResolvedCommand {
        // A key stops signing when its successor starts. Its last tokens live on for their lifetime and the
        // clock skew.
        let pairs = self.keys().iter().zip(self.keys().iter().skip(1));
        let over = pairs.filter(|(_, next)| {
            let end = next
                .signs_from
                .saturating_add(token_s)
                .saturating_add(CLOCK_SKEW_MAX_S);
            end <= now_s
        });
        done(
            over.map(|(key, _)| RowChange::Remove(RowKey::Key(key.kid.clone())))
                .collect(),
        )
    }
}
