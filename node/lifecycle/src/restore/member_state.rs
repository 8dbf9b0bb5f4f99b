//! Compares the newest backup of the embedded member with the rounds.
//!
//! Either kind of backup may have failed while the other one went on. Only stored positions decide: a restart makes a
//! backup later, but not better.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use filegrid_auth::SecretBox;
use filegrid_common::registry::Registry;
use filegrid_meta::cluster_state::MetadataStore;
use filegrid_store::log_of;
use filegrid_tree::{TreePath, walk};

use super::member_backup::{BackupError, name_of, unpack};
use super::rounds::SavedRegistry;
use super::{ROUNDS, RestoreOptions, RestoredAssociation};
use crate::backups::Failure;
use crate::backups::cluster_backup::{Manifest, list_backups};

/// Backup of the member whose accounts are at least as new as those of the rounds.
pub(super) struct MemberState {
    manifest: Manifest,
    /// Time of the backup in Unix milliseconds.
    pub taken_ms: i64,
    store: MetadataStore,
}

impl MemberState {
    /// Opens the newest intact backup in an empty directory. Returns `None` if the rounds have newer accounts.
    pub(super) async fn open(
        options: &RestoreOptions<'_>,
        secrets: &SecretBox,
        rounds: &SavedRegistry,
        directory: &Path,
    ) -> Result<Option<Self>, Failure> {
        for object in list_backups(options.target, rounds.header.node)
            .await?
            .iter()
            .rev()
        {
            let (manifest, taken_ms) = match unpack(options, secrets, object, directory).await {
                Ok(unpacked) => unpacked,
                Err(BackupError::Unusable(_)) => continue,
                Err(BackupError::Failed(cause)) => {
                    let name = name_of(object);
                    return Err(
                        format!("cannot read {name}, which --backup {ROUNDS} ignores: {cause}").into(),
                    );
                }
            };
            let store = MetadataStore::open(&directory.join("meta/rows"))?;
            // Revisions fall with a restore, and start numbers do not.
            let is_current = (manifest.start_number, store.registry().revision())
                >= (rounds.header.start_number, rounds.registry.revision());
            return Ok(is_current.then_some(Self {
                manifest,
                taken_ms,
                store,
            }));
        }
        Ok(None)
    }

    /// Gives the rounds the accounts of this backup. Returns false if they have them.
    pub(super) fn update(&self, rounds: &mut SavedRegistry) -> bool {
        let registry: Arc<Registry> = self.store.registry();
        rounds.header.start_number = self.manifest.start_number;
        let is_newer = registry.position() != rounds.registry.position();
        if is_newer {
            rounds.registry = Registry::clone(&registry);
        }
        is_newer
    }

    /// Returns what the rounds lack of an association, if that is worth more than bin and history.
    pub(super) fn find_gap(&self, rounds: &RestoredAssociation) -> Result<Option<String>, Failure> {
        let (Manifest { node, logs, .. }, key) = (&self.manifest, rounds.key);
        if rounds.lacks_rounds {
            return Ok(Some(format!("it lacks the association {key}")));
        }
        // Working rounds lack only the last seconds.
        let producer = self.store.producer(*node, log_of(key, *logs));
        if self.manifest.follows_rounds || producer.is_none_or(|producer| producer.applied <= rounds.sequence)
        {
            return Ok(None);
        }
        let mut gap = None;
        walk(
            &self.store.view(),
            key,
            &TreePath::root(),
            None,
            &mut |path, row| {
                if row
                    .version()
                    .is_none_or(|version| version <= rounds.newest_version)
                {
                    return ControlFlow::Continue(());
                }
                gap = Some(format!(
                    "it lacks files of the association {key} such as {path:?}, which a backup without bin and history has"
                ));
                ControlFlow::Break(())
            },
        )?;
        Ok(gap)
    }
}
