//! Removes the old paths of files that were moved in a lost period.
//!
//! No two files have the same version. So if the search finds a known version at a later path, the file has left its
//! known path. Otherwise it would return twice, or be listed as lost although it is back.

use filegrid_lifecycle::mirrors::MirroredFiles;
use filegrid_lifecycle::object_info::ObjectInfo;
use filegrid_meta::node_api::TreeRowsRequest;
use filegrid_store::StoreError;
use filegrid_tree::{Command, FileRow, Protocol, RecoveredFile, RemoveKind, Row, TreePath, lookup};

use super::RecoveryError;
use super::found_object::file_with;
use super::lost_files::TreeRecovery;
use super::source::Source;

/// Moves that one search follows: some 40 MB. Further files keep their old paths too.
const MOVED_MAX_COUNT: usize = 100_000;

impl TreeRecovery<'_> {
    /// Notes a file that came to its path in the lost period, if its object may prove a move.
    ///
    /// Each object of a copied bucket looks late, also one that another mirror or the mode `copy` has left behind.
    pub(super) fn note_later(&self, file: &RecoveredFile, object: &ObjectInfo) {
        let (mut moved, writer) = (
            self.moved.borrow_mut(),
            object.owner.and_then(|owner| owner.mirror),
        );
        if let Some(version) = file.version.filter(|version| !self.history.is_in_gap(*version))
            && self
                .witness_of(file)
                .is_some_and(|(_, mirror)| mirror.deletes && writer == Some(mirror.mirror))
            && moved.len() < MOVED_MAX_COUNT
        {
            moved.entry(version).or_default().push(file.clone());
        }
    }

    /// Returns the mirror in which a file was found under its own name.
    fn witness_of(&self, file: &RecoveredFile) -> Option<(&Source, &MirroredFiles)> {
        self.sources.iter().find_map(|source| {
            let (mirror, at) = source.mirror.as_ref().zip(file.remote.as_ref())?;
            let is_its_object =
                at.target == *mirror.target.as_bytes() && mirror.key_of(file.path.as_str())?.ok()? == at.key;
            is_its_object.then_some((source, mirror))
        })
    }

    /// Finds the old paths in the tree of the metadata cluster, which also has the lost files.
    pub(super) async fn remove_old_paths(&self) -> Result<(), RecoveryError> {
        let (moved, association, mut after) = (self.moved.take(), self.association, None);
        let mut has_more = !moved.is_empty();
        while has_more {
            let request = TreeRowsRequest {
                association,
                after,
                only_directories: false,
            };
            let page = self.context.cluster.tree_rows(request).await?;
            let mut removals = Vec::new();
            for (path, row) in &page.rows {
                // Of several later paths, nothing tells which is the last.
                if let Row::File(row) = Row::decode(row).map_err(StoreError::from)?
                    && let Some(later @ [first, ..]) = moved.get(&row.version).map(Vec::as_slice)
                    && later.iter().all(|file| file.path.as_str() != path)
                {
                    removals.push(self.remove_old_path(TreePath::from_walk(path), row, first));
                }
            }
            futures::future::try_join_all(removals).await?;
            after = page.rows.last().map(|(last, _)| last.clone());
            has_more = page.more && after.is_some();
        }
        Ok(())
    }

    /// Returns true if the mirror with the object of `later` has followed its file from a path.
    ///
    /// A user can store an object with any version at its own target, so only a mirror of both paths counts.
    async fn has_seen_move(&self, path: &TreePath, later: &RecoveredFile) -> bool {
        let witness = self
            .witness_of(later)
            .filter(|(_, mirror)| path.starts_with(&mirror.directory));
        let Some(((source, mirror), new)) = witness.zip(later.remote.as_ref()) else {
            return false;
        };
        let old = match mirror.key_of(path.as_str()) {
            Some(Ok(key)) => source.find(&key).await.filter(|old| old.version == later.version),
            Some(Err(_)) | None => None,
        };
        match old {
            // After a change of the mirror's `path`, it is the other object that is outdated.
            Some(old) => source
                .find(&new.key)
                .await
                .is_some_and(|new| new.modified_ms > old.modified_ms),
            None => !source.has_failed(),
        }
    }

    async fn remove_old_path(
        &self,
        path: TreePath,
        row: FileRow,
        later: &RecoveredFile,
    ) -> Result<(), RecoveryError> {
        let (client, association) = (&self.context.client, self.association);
        let present = lookup(client.view().as_ref(), association, &later.path).map_err(StoreError::from)?;
        let identity = |row: &FileRow| (row.version, row.size, row.crc32);
        if !matches!(present, Some(Row::File(present)) if identity(&present) == identity(&row))
            || !self.has_seen_move(&path, later).await
        {
            return Ok(());
        }
        // Only the removal of a present file also ends its entry in the cluster.
        let files = vec![file_with(path.clone(), &row, later.remote.clone())];
        let commands = vec![
            Command::Recover {
                files,
                directories: Vec::new(),
            },
            Command::Remove {
                path,
                what: RemoveKind::FileVersion(row.version),
            },
        ];
        for command in commands {
            match client.commit(association, Protocol::Api.into(), command).await {
                // Another file has taken the path.
                Ok(_) | Err(StoreError::Tree(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
