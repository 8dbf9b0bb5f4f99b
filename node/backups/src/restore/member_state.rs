//! Completes the rounds from the newest backup of the embedded member.
//!
//! Either kind of backup may have failed while the other one went on. Only stored positions tell which one is ahead,
//! because a mere restart makes a backup later.

use std::path::Path;

use filegrid_auth::SecretBox;
use filegrid_common::registry::{Association, Registry};
use filegrid_meta::cluster_state::MetadataStore;
use filegrid_store::kv::KvStore;
use filegrid_store::saved_rows::{roots_of, state_ranges, take_rows};
use filegrid_store::{Consumer, log_of};
use filegrid_tree::{AssociationId, RowRef, View, keys};

use super::ROUNDS;
use super::member_backup::{BackupError, name_of, unpack};
use super::rounds::{RoundReader, SavedRegistry, apply_edits};
use crate::backups::cluster_backup::{Manifest, list_backups, taken_ms};
use crate::backups::round::{Edit, Header, Stream};
use crate::backups::{Failure, access_rows};
use crate::recovery::UNSEARCHED_FILE;

/// Content of a backup of the member.
pub(super) struct MemberState {
    pub name: String,
    /// Time of the backup in Unix milliseconds.
    pub taken_ms: i64,
    manifest: Manifest,
    store: MetadataStore,
}

impl MemberState {
    /// Opens the newest intact backup of a node in an empty directory.
    ///
    /// `rounds_ms` is the time of the node's registry in the rounds, if they have one.
    pub(super) async fn open(
        reader: &mut RoundReader<'_>,
        secrets: &SecretBox,
        (node, rounds_ms): (u64, Option<i64>),
        directory: &Path,
    ) -> Result<Option<Self>, Failure> {
        let backups = list_backups(reader.options.target, node).await?;
        for object in backups.iter().rev() {
            let name = name_of(object).to_owned();
            match unpack(reader.options, secrets, object, directory).await {
                Ok((manifest, taken_ms)) => {
                    let store = MetadataStore::open(&directory.join("meta/rows"))?;
                    return Ok(Some(Self {
                        name,
                        taken_ms,
                        manifest,
                        store,
                    }));
                }
                // One from before the rounds may just have a replaced secrets key. Names have whole seconds.
                Err(BackupError::Unusable(_))
                    if taken_ms(&object.location) < rounds_ms.map(|at_ms| at_ms - 1000) => {}
                Err(BackupError::Unusable(cause)) => reader.skipped.push(format!("{name}: {cause}")),
                Err(BackupError::Failed(cause)) => {
                    return Err(
                        format!("cannot read {name}, which --backup {ROUNDS} ignores: {cause}").into(),
                    );
                }
            }
        }
        Ok(None)
    }

    /// Returns the registry of this backup in place of that of the rounds.
    ///
    /// Returns `None` if none of its associations has a round.
    pub(super) async fn as_registry(
        &self,
        reader: &mut RoundReader<'_>,
    ) -> Result<Option<SavedRegistry>, Failure> {
        let (manifest, registry) = (&self.manifest, self.store.registry());
        for state in registry.associations() {
            let stream = Stream::Association(state.association().key);
            let Some(round) = reader.read_header(stream).await? else {
                continue;
            };
            let mut files = manifest.files.clone();
            // The rounds have that period for each association.
            files.remove(UNSEARCHED_FILE);
            return Ok(Some(SavedRegistry {
                header: Header {
                    taken_ms: self.taken_ms,
                    target: round.target,
                    node: manifest.node,
                    logs: manifest.logs,
                    start_number: manifest.start_number,
                    ..Header::default()
                },
                stream,
                registry: Registry::clone(&registry),
                files,
            }));
        }
        Ok(None)
    }

    /// Gives the rounds the registry of this backup if that is newer, and returns true then.
    pub(super) fn update_registry(&self, rounds: &mut SavedRegistry) -> bool {
        let (registry, start_number) = (self.store.registry(), self.manifest.start_number);
        // Revisions fall with a restore, and start numbers do not.
        let is_newer =
            (start_number, registry.revision()) > (rounds.header.start_number, rounds.registry.revision());
        rounds.header.start_number = rounds.header.start_number.max(start_number);
        let differs = is_newer && registry.position() != rounds.registry.position();
        if differs {
            rounds.registry = Registry::clone(&registry);
        }
        differs
    }

    /// Writes the files of an association over those of its last round, and returns their header.
    ///
    /// Returns `None` unless rounds were lost and this backup is ahead. Working rounds lack only the last seconds, and
    /// know the objects of the mirrors.
    pub(super) fn update_rows(
        &self,
        association: &Association,
        (round, is_damaged): (Option<&Header>, bool),
        rows: &dyn KvStore,
    ) -> Result<Option<Header>, Failure> {
        let (key, manifest, registry) = (association.key, &self.manifest, self.store.registry());
        let state = registry
            .association_state(key)
            .filter(|state| state.association().created_at == association.created_at);
        let producer = self.store.producer(manifest.node, log_of(key, manifest.logs));
        let Some((state, producer)) = state.zip(producer) else {
            return Ok(None);
        };
        let is_behind = |round: &Header| {
            (is_damaged || !manifest.follows_rounds)
                && round.node == manifest.node
                && round.start_number <= manifest.start_number
                && round.sequence < producer.applied
        };
        if !round.is_none_or(is_behind) {
            return Ok(None);
        }
        // The mirrors adopt their objects anew. Rows without a round are those of an earlier association.
        let outdated = state_ranges(key).filter(|(from, _)| round.is_none() || Consumer::Mirror.owns(from));
        let mut edits: Vec<_> = outdated.map(|(prefix, _)| Edit::Clear(prefix)).collect();
        if round.is_none() {
            edits.extend(access_rows::edits(None, state)?);
        }
        let tree = self.store.view();
        tree.get(&keys::last_event(key), &mut |event| {
            edits.push(Edit::Put(keys::last_event(key), event.to_vec()));
        })?;
        apply_edits(rows, edits, false)?;
        copy_entries(&tree, key, rows)?;
        // The node had not searched all targets after an earlier loss.
        let is_incomplete = manifest.files.contains_key(UNSEARCHED_FILE);
        Ok(Some(Header {
            sequence: producer.applied,
            taken_ms: if is_incomplete { 0 } else { producer.as_of_ms },
            ..round.cloned().unwrap_or_default()
        }))
    }
}

/// Makes the tree, the bin and the held versions of an association equal to those of a view.
fn copy_entries(tree: &dyn View, association: AssociationId, rows: &dyn KvStore) -> Result<(), Failure> {
    let (before, mut ranges) = (rows.snapshot(), vec![roots_of(association)]);
    while let Some(mut range) = ranges.pop() {
        let mut old = range.clone();
        while old.0 < old.1 {
            let mut edits = Vec::new();
            for (key, _) in take_rows(before.as_ref(), &mut old)? {
                if !tree.get(&key, &mut |_| {})? {
                    edits.push(Edit::Delete(key));
                }
            }
            apply_edits(rows, edits, false)?;
        }
        while range.0 < range.1 {
            let mut edits = Vec::new();
            for (key, row) in take_rows(tree, &mut range)? {
                ranges.extend(
                    RowRef::new(&row)?
                        .directory()
                        .map(|id| keys::rows_after(id, None)),
                );
                edits.push(Edit::Put(key, row));
            }
            apply_edits(rows, edits, false)?;
        }
    }
    Ok(())
}
