//! Recovers the lost files and directories of an association.
//!
//! Their rows come from the metadata cluster, or from the objects. A file gets its row back at once. Reads then stream
//! its content from the target, until the node has fetched it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use filegrid_base::clock;
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_lifecycle::history::DataHistory;
use filegrid_lifecycle::mirrors::{Mirrors, outdated_row};
use filegrid_lifecycle::object_info::ObjectInfo;
use filegrid_lifecycle::object_key::parse_archive_key;
use filegrid_meta::node_api::{RowsPage, TreeRowsRequest};
use filegrid_store::{ChangeSource, StoreError};
use filegrid_tree::{
    AssociationId, BinPolicy, Command, FileRow, Protocol, RecoveredDirectory, RecoveredFile, RemoteContent,
    Row, TreePath, View, lookup,
};
use futures::{StreamExt as _, stream};
use uuid::Uuid;

use super::RecoveryError;
use super::found_object::{ObjectAge, file_of, file_with, has_version_of, is_earlier, placed_ms};
use super::source::Source;
use crate::backups::stored_contents::ContentId;

/// Objects that are looked up at a time.
pub(super) const LOOKUPS_MAX_COUNT: usize = 64;
/// Files that are recovered by one command, which also has the old versions that they replace.
pub(super) const FILES_MAX_COUNT: usize = 250;
/// Rows that are compared before other tasks of the thread have their turn: less than a millisecond.
const STEP_ROWS: usize = 100;
/// Lost files that one listing of the sources looks for: some 30 MB.
const MISSING_MAX_COUNT: usize = 100_000;

/// Result of a recovery.
#[derive(Debug, Default)]
pub(super) struct Summary {
    /// Number of recovered files.
    pub(super) files: Cell<u64>,
    /// Their sizes in bytes.
    pub(super) bytes: Cell<u64>,
    /// Number of recovered directories.
    pub(super) directories: Cell<u64>,
    /// Number of lost files that no source has.
    pub(super) missing: u64,
    /// Path of one of them.
    pub(super) example: Option<String>,
}

/// Size and version of a lost file.
pub(super) type MissingKey = (u64, u64);

/// Lost files whose content is not under their own names.
#[derive(Debug, Default)]
pub(super) struct MissingContents {
    files: BTreeMap<MissingKey, (TreePath, FileRow)>,
    paths: BTreeSet<String>,
}

impl MissingContents {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns true if the objects of a path were compared with its lost file, and none was later.
    pub(super) fn has_path(&self, path: &TreePath) -> bool {
        self.paths.contains(&path.to_string())
    }

    fn add(&mut self, path: TreePath, row: FileRow) {
        self.paths.insert(path.to_string());
        self.files.insert((row.size, row.version), (path, row));
    }

    /// Returns the files of a size, with any version or with a certain one.
    pub(super) fn of_size(
        &self,
        size: u64,
        version: Option<u64>,
    ) -> impl Iterator<Item = &(TreePath, FileRow)> {
        let (first, last) = version.map_or((0, u64::MAX), |version| (version, version));
        self.files
            .range((size, first)..=(size, last))
            .map(|(_, file)| file)
    }

    pub(super) fn remove(&mut self, key: MissingKey) {
        self.files.remove(&key);
    }
}

/// Key of a row, and its new value.
type RowEdit = (Vec<u8>, Option<Vec<u8>>);

/// Recovery of one association.
pub(super) struct TreeRecovery<'a> {
    pub(super) context: &'a LifecycleContext,
    pub(super) mirrors: &'a Mirrors,
    pub(super) association: AssociationId,
    /// Mirrors first, then archives.
    pub(super) sources: &'a [Source],
    pub(super) history: DataHistory,
    pub(super) missing: RefCell<MissingContents>,
    /// Files that were found at a later path than their upload, by their versions.
    pub(super) moved: RefCell<BTreeMap<u64, Vec<RecoveredFile>>>,
    /// Unwritten rows that tell bucket mirrors of their outdated objects.
    pub(super) outdated: RefCell<Vec<RowEdit>>,
    pub(super) summary: Summary,
}

/// Lost entries on a page of the cluster's tree.
#[derive(Default)]
struct LostEntries {
    files: Vec<(TreePath, FileRow)>,
    directories: Vec<RecoveredDirectory>,
}

/// Relation of an object to the lost file of its path.
enum Relation {
    /// It has the content of the file.
    Same,
    /// It came to the path after the file.
    Later,
    /// It may have come later, but has neither a version nor a time that tells.
    Undated,
    /// It has an earlier version of the path.
    Earlier,
    /// Another program has changed it, or it cannot be read.
    Other,
}

impl TreeRecovery<'_> {
    /// Recovers the entries that only the metadata cluster has, and then later files.
    pub(super) async fn run(mut self) -> Result<Summary, RecoveryError> {
        // A shard replies once it has created the lost directories again.
        self.context.wait_until_shipped(self.association).await?;
        let mut after = None;
        loop {
            let started_us = clock::now_us();
            let view = self.context.client.view();
            // Until the cluster has the changes that the view shows, it lists deleted entries.
            self.context.wait_until_shipped(self.association).await?;
            let request = TreeRowsRequest {
                association: self.association,
                after,
                only_directories: false,
            };
            let page = self.context.cluster.tree_rows(request).await?;
            let lost = self.find_lost(view.as_ref(), &page, started_us).await?;
            drop(view);
            self.recover_entries(lost).await?;
            let last = page.rows.last().filter(|_| page.more);
            after = last.map(|(last, _)| last.clone());
            if after.is_none() || self.missing.get_mut().files.len() >= MISSING_MAX_COUNT {
                for source in self.sources {
                    self.recover_listed(source, after.is_none()).await?;
                }
                let missing = self.missing.take().files;
                self.summary.missing += missing.len() as u64;
                let example = missing.into_values().next().map(|(path, _)| path.to_string());
                self.summary.example = self.summary.example.take().or(example);
            }
            if after.is_none() {
                self.remove_old_paths().await?;
                return Ok(self.summary);
            }
        }
    }

    pub(super) fn age(&self, source: &Source) -> ObjectAge<'_> {
        ObjectAge {
            history: &self.history,
            loss: source.loss,
            is_of_backup: self.context.cluster.is_embedded(),
        }
    }

    /// Returns the entries of a page that are older than `started_us` and not in the view of that time.
    async fn find_lost(
        &self,
        view: &dyn View,
        page: &RowsPage,
        started_us: u64,
    ) -> Result<LostEntries, StoreError> {
        let mut lost = LostEntries::default();
        let started_ms = i64::try_from(started_us / 1000).unwrap_or(i64::MAX);
        for rows in page.rows.chunks(STEP_ROWS) {
            for (path, row) in rows {
                let path = TreePath::from_walk(path);
                if lookup(view, self.association, &path)?.is_some() {
                    continue;
                }
                match Row::decode(row)? {
                    Row::File(row) if row.version < started_us => lost.files.push((path, row)),
                    Row::Dir(row) if row.created_at < started_ms => {
                        lost.directories.push(RecoveredDirectory { path, row });
                    }
                    // A client has created it after the view.
                    Row::File(_) | Row::Dir(_) => {}
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(lost)
    }

    async fn recover_entries(&self, lost: LostEntries) -> Result<(), RecoveryError> {
        self.commit(Vec::new(), lost.directories).await?;
        let lookups = stream::iter(lost.files).map(|(path, row)| async move {
            let found = self.find_content(&path, &row).await;
            found.ok_or((path, row))
        });
        let found: Vec<_> = lookups.buffered(LOOKUPS_MAX_COUNT).collect().await;
        for rows in self.outdated.take().chunks(FILES_MAX_COUNT) {
            self.context.events.write(self.association, rows.to_vec()).await?;
        }
        let mut files = Vec::new();
        for found in found {
            match found {
                Ok(file) => files.push(file),
                Err((path, row)) => self.missing.borrow_mut().add(path, row),
            }
        }
        for some in files.chunks(FILES_MAX_COUNT) {
            self.commit(some.to_vec(), Vec::new()).await?;
        }
        Ok(())
    }

    /// Returns the last file of a path, if a source has it under that name or the row tells its place.
    async fn find_content(&self, path: &TreePath, row: &FileRow) -> Option<RecoveredFile> {
        // Its mirror compares the entity tag, and follows a later object.
        if row.is_evicted() {
            return Some(file_with(path.clone(), row, row.remote()));
        }
        let (mut same, mut later, mut undated) = (None, None, None);
        for source in self.sources {
            let key = source
                .mirror
                .as_ref()
                .and_then(|mirror| mirror.key_of(&path.to_string()));
            let Some(Ok(key)) = key.filter(|_| same.is_none() || source.loss.is_some()) else {
                continue;
            };
            let Some(object) = source.find(&key).await else {
                continue;
            };
            let is_latest = |(latest, _): &(ObjectInfo, _)| placed_ms(&object) > placed_ms(latest);
            let location = source.location(key.clone(), &object.etag);
            match self.relate(source, &key, &object, row).await {
                Relation::Same => same = same.or(Some(location)),
                Relation::Later if source.may_publish(path) && later.as_ref().is_none_or(is_latest) => {
                    later = Some((object, location));
                }
                Relation::Undated => undated = undated.or(Some((object, location))),
                Relation::Earlier if source.is_bucket() && source.loss.is_some() => {
                    let noted = source
                        .mirror
                        .as_ref()
                        .and_then(|mirror| outdated_row(mirror, path.as_str(), &object));
                    self.outdated
                        .borrow_mut()
                        .extend(noted.map(|(key, value)| (key, Some(value))));
                }
                Relation::Later | Relation::Earlier | Relation::Other => {}
            }
        }
        // A mirror with the known file outweighs a guess. The other one then lists its object as a conflict.
        if let Some((object, location)) = later.or(undated.filter(|_| same.is_none())) {
            let file = file_of(&object, path.clone(), location);
            self.note_later(&file, &object);
            return Some(file);
        }
        if same.is_none() && row.size > 0 && !row.is_remote() {
            same = self.find_protected(row).await;
        }
        let remote = row.remote();
        let own = remote.as_ref().and_then(|remote| {
            let mut sources = self.sources.iter();
            Some((
                sources.find(|source| *source.target.id.as_bytes() == remote.target)?,
                remote,
            ))
        });
        let location = match own {
            _ if row.size == 0 => None,
            // An archived file has lost nothing but its row.
            Some((_, remote)) if parse_archive_key(&remote.key).is_some() => Some(remote.clone()),
            _ if same.is_some() => same,
            // The row is from an earlier recovery, and its mirror may have changed the object since then.
            Some((source, remote)) => {
                let object = source.find(&remote.key).await?;
                let is_same = matches!(
                    self.relate(source, &remote.key, &object, row).await,
                    Relation::Same
                );
                Some(is_same.then(|| remote.clone())?)
            }
            None => return None,
        };
        Some(file_with(path.clone(), row, location))
    }

    /// Returns the copy that a protecting target has of the content of a file.
    async fn find_protected(&self, row: &FileRow) -> Option<RemoteContent> {
        let key = ContentId::of(row).key();
        for source in self
            .sources
            .iter()
            .filter(|source| source.mirror.is_none() && source.target.settings.protects)
        {
            if source
                .find(&key)
                .await
                .is_some_and(|object| object.may_have_content_of(row))
            {
                return Some(source.location(key, ""));
            }
        }
        None
    }

    async fn relate(&self, source: &Source, key: &str, object: &ObjectInfo, row: &FileRow) -> Relation {
        let age = self.age(source);
        let is_same = match object.version {
            Some(_) => has_version_of(object, row),
            None if age.has_surely(object, row) => true,
            // A client may have set the time after the upload, or a program has copied the object without metadata.
            None if object.size == row.size => match source.has_content_of(key, row).await {
                Some(has_content) => has_content,
                None => return Relation::Other,
            },
            None => false,
        };
        let is_later = if source.target.has_metadata() {
            age.is_later(object, Some(row))
        } else {
            age.is_later_file(object, Some(row))
        };
        let (from_ms, to_ms) = object.modification_period();
        let is_dated = source.target.has_metadata() || self.history.has_gap_between(from_ms, to_ms);
        match (is_same, is_later) {
            (true, _) => Relation::Same,
            (false, true) if !is_dated => Relation::Undated,
            (false, true) => Relation::Later,
            (false, false) if is_earlier(object, row) => Relation::Earlier,
            (false, false) => Relation::Other,
        }
    }

    /// Creates files and directories again. A file that one of them replaces goes to the bin.
    pub(super) async fn commit(
        &self,
        files: Vec<RecoveredFile>,
        directories: Vec<RecoveredDirectory>,
    ) -> Result<(), RecoveryError> {
        if files.is_empty() && directories.is_empty() {
            return Ok(());
        }
        let targets = files.iter().filter_map(|file| file.remote.as_ref());
        let targets: BTreeSet<_> = targets.map(|remote| Uuid::from_bytes(remote.target)).collect();
        let used = self
            .sources
            .iter()
            .filter(|source| targets.contains(&source.target.id));
        let guards = used.map(|source| self.context.refer_to(self.association, &source.target));
        let _guards: Vec<_> = guards
            .collect::<Option<_>>()
            .ok_or(RecoveryError::ChangedTarget)?;
        let (count, made) = (files.len() as u64, directories.len() as u64);
        let bytes: u64 = files.iter().map(|file| file.size).sum();
        let source = ChangeSource {
            bin: BinPolicy {
                keeps_deleted: true,
                keeps_replaced: true,
            },
            ..Protocol::Api.into()
        };
        let (association, recover) = (self.association, Command::Recover { files, directories });
        self.context.client.commit(association, source, recover).await?;
        self.mirrors.note_recovered(self.association);
        let summary = &self.summary;
        summary.files.update(|files| files + count);
        summary.bytes.update(|all| all + bytes);
        summary.directories.update(|directories| directories + made);
        Ok(())
    }
}
