//! Entries that this node has lost, and that the metadata cluster still lists.
//!
//! Anti-entropy finds them. A command that deletes their path also removes them from the cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use filegrid_common::limits::LOST_MAX_COUNT;
use filegrid_tree::{Actor, AssociationId, Change, Command, DirId, Op, RemoveKind, TreeError, View, keys};

use crate::{ChangeSource, StoreError};

/// Paths whose lost entries one command removes: some 100 KiB. A repetition removes more.
const REMOVED_MAX_COUNT: usize = 1000;

/// Directory and name of an entry.
type EntryKey = (DirId, String);

/// Lost entries of each association by path.
#[derive(Debug, Default)]
pub(crate) struct LostEntries(HashMap<AssociationId, BTreeMap<String, BTreeSet<EntryKey>>>);

impl LostEntries {
    /// Adds an entry, unless its association has too many.
    pub(crate) fn add(&mut self, association: AssociationId, path: &str, entry: EntryKey) {
        let lost = self.0.entry(association).or_default();
        if lost.len() < LOST_MAX_COUNT {
            lost.entry(path.to_owned()).or_default().insert(entry);
        }
    }

    /// Forgets an association. The next comparison finds the entries that are still lost.
    pub(crate) fn forget(&mut self, association: AssociationId) {
        self.0.remove(&association);
    }

    /// Returns the paths of lost entries that a command deletes: its own paths, and those below them.
    fn deleted_paths(&self, association: AssociationId, command: &Command) -> Vec<String> {
        let paths = match command {
            Command::Delete { paths, .. } => paths.as_slice(),
            Command::Remove { path, .. } => std::slice::from_ref(path),
            _ => &[],
        };
        let mut deleted = Vec::new();
        let Some(lost) = self.0.get(&association) else {
            return deleted;
        };
        for path in paths {
            let path = path.to_string();
            let above = path.trim_end_matches('/');
            // `0` follows the slash.
            let below = lost.range(format!("{above}/")..format!("{above}0"));
            deleted.extend(below.map(|(path, _)| path.clone()));
            if lost.contains_key(&path) {
                deleted.push(path);
            }
        }
        deleted.truncate(REMOVED_MAX_COUNT);
        deleted
    }
}

/// Keeps retention rules from removing directories that only seem empty: lost files may come back.
pub(super) fn check_retention(
    lost: &LostEntries,
    association: AssociationId,
    source: &ChangeSource,
    command: &Command,
) -> Result<(), StoreError> {
    let actor = source.origin.as_ref().map(|origin| &origin.actor);
    if let (Some(Actor::Retention(_)), Command::Remove { path, what }) = (actor, command)
        && matches!(what, RemoveKind::EmptyDirectory)
        && !lost.deleted_paths(association, command).is_empty()
    {
        return Err(TreeError::NotEmpty(path.to_string()).into());
    }
    Ok(())
}

/// Adds operations to a resolved command that remove the lost entries it deletes from the cluster.
pub(super) fn remove_deleted(
    view: &dyn View,
    lost: &LostEntries,
    command: &Command,
    change: &mut Change,
) -> Result<(), TreeError> {
    for path in lost.deleted_paths(change.association, command) {
        let entries = lost.0.get(&change.association).and_then(|lost| lost.get(&path));
        for (directory, name) in entries.into_iter().flatten() {
            // A new entry may have the name. Its blobs must be released by the usual operations.
            if !view.get(&keys::row(*directory, name), &mut |_| {})? {
                change.ops.push(Op::Remove {
                    directory: *directory,
                    name: name.clone(),
                    released: Vec::new(),
                });
            }
        }
    }
    Ok(())
}

/// Forgets the lost entries that an appended command deletes.
pub(super) fn forget_deleted(lost: &mut LostEntries, association: AssociationId, command: &Command) {
    let deleted = lost.deleted_paths(association, command);
    if let Some(lost) = lost.0.get_mut(&association) {
        for path in deleted {
            lost.remove(&path);
        }
    }
}
