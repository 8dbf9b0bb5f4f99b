//! Rules for the replacement of the secrets key.

use std::collections::BTreeMap;

use super::{ResolvedCommand, check_text, done};
use crate::limits::REPLACED_SECRETS_KEYS_MAX_COUNT;
use crate::registry::limits::check_count;
use crate::registry::{Registry, RegistryError, ResealedText, Row, RowChange, SecretsKeyChoice};

impl Registry {
    pub(super) fn announce_secrets_keys(
        &self,
        node: u64,
        ids: &[String],
    ) -> Result<ResolvedCommand, RegistryError> {
        if !self.is_taken_over(node) {
            return Err(RegistryError::NotFound(format!("the node {node:016x}")));
        }
        check_count("secrets keys", ids.len(), REPLACED_SECRETS_KEYS_MAX_COUNT)?;
        ids.iter().try_for_each(|id| check_text("secrets keys", id))?;
        let is_new = self.secrets_keys_of(node) != Some(ids);
        let row = is_new.then(|| Row::NodeKeys {
            node,
            ids: ids.to_vec(),
        });
        Ok(done(row.map(RowChange::Put).into_iter().collect()))
    }

    pub(super) fn choose_secrets_key(
        &self,
        expected: Option<&str>,
        choice: &SecretsKeyChoice,
    ) -> Result<ResolvedCommand, RegistryError> {
        if self.secrets_key().map(|old| old.current.as_str()) != expected {
            let reason = "the secrets key was replaced at the same time; repeat the request";
            return Err(RegistryError::Conflict(reason.to_owned()));
        }
        check_count(
            "replaced keys",
            choice.replaced.len(),
            REPLACED_SECRETS_KEYS_MAX_COUNT,
        )?;
        Ok(done(vec![RowChange::Put(Row::SecretsKey(choice.clone()))]))
    }

    /// Replaces texts that are still there. No revision changes, so no request gets a conflict.
    pub(super) fn reseal(&self, texts: &[ResealedText]) -> ResolvedCommand {
        let mut changed = BTreeMap::new();
        for text in texts {
            let known = changed.get(&text.row).cloned();
            let Some(mut row) = known.or_else(|| self.object_row(&text.row)) else {
                continue;
            };
            if let Some(field) = row.sealed_texts().into_iter().find(|field| **field == text.old) {
                field.clone_from(&text.new);
                changed.insert(&text.row, row);
            }
        }
        done(changed.into_values().map(RowChange::Put).collect())
    }
}
