//! Recovers the files that only a listing of a mirror or an archive can find.
//!
//! These are files that came to their paths after the last change that the node knows, and lost ones whose content is
//! under another name: it was archived, or the file was moved and the mirror had not followed.

use filegrid_lifecycle::history::CLOCK_OFFSET_MAX_MS;
use filegrid_lifecycle::mirrors::{KnownObject, known_object};
use filegrid_lifecycle::object_info::{ObjectInfo, plain_etag};
use filegrid_lifecycle::object_key::parse_archive_key;
use filegrid_store::{ARCHIVE_DIRECTORY, RemoteFileScan, StoreError};
use filegrid_tree::{FileRow, RecoveredFile, Row, TreePath, View, lookup};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectMeta;
use object_store::path::Path as ObjectPath;

use super::RecoveryError;
use super::found_object::{file_of, file_with, has_version_of, ms_of};
use super::lost_files::{FILES_MAX_COUNT, LOOKUPS_MAX_COUNT, MissingKey, TreeRecovery};
use super::source::Source;

/// Lost files of one size that are compared with an object without metadata.
const SAME_SIZE_MAX_COUNT: usize = 1000;

/// A listed object that may be a lost file.
struct Candidate {
    key: String,
    /// Path that the key names.
    path: TreePath,
    /// File that the node has there.
    row: Option<FileRow>,
    /// Version that the key of an archived object names.
    version: Option<u64>,
    /// True if the object may have come there after the last change that the node knows.
    may_be_later: bool,
    /// True if the mirror has found that the object is newer.
    is_conflict: bool,
}

/// Bytes and files that the quota of an association still allows.
struct QuotaRoom {
    bytes: u64,
    files: u64,
    /// Number of files that did not fit.
    refused: u64,
}

impl QuotaRoom {
    /// Returns true if a file fits, and counts it.
    fn take(&mut self, size: u64) -> bool {
        let left = self.bytes.checked_sub(size).zip(self.files.checked_sub(1));
        match left {
            Some(left) => (self.bytes, self.files) = left,
            None => self.refused += 1,
        }
        left.is_some()
    }
}

/// Result for a candidate: the file to recover, and the lost file whose content the object has.
type Identified = (Option<RecoveredFile>, Option<MissingKey>);

impl TreeRecovery<'_> {
    /// Lists a source, and recovers the missing files that it has.
    ///
    /// With `takes_later`, also those that nobody knew.
    pub(super) async fn recover_listed(
        &self,
        source: &Source,
        takes_later: bool,
    ) -> Result<(), RecoveryError> {
        let takes_later =
            takes_later && !source.is_bucket() && (source.loss.is_some() || source.is_requested);
        if source.is_down() || (!takes_later && self.missing.borrow().is_empty()) {
            return Ok(());
        }
        let prefix = source
            .mirror
            .as_ref()
            .map_or(ARCHIVE_DIRECTORY, |mirror| &mirror.prefix);
        let prefix = ObjectPath::parse(prefix).ok().filter(|prefix| !prefix.is_root());
        let mut pages = source
            .target
            .store
            .list(prefix.as_ref())
            .try_chunks(FILES_MAX_COUNT);
        let mut room = self.room(source).await?;
        while let Some(page) = pages.next().await {
            let (objects, failure) = match page {
                Ok(objects) => (objects, None),
                Err(failed) => (failed.0, Some(failed.1)),
            };
            let view = self.context.client.view();
            let candidates = objects
                .iter()
                .map(|object| self.candidate(view.as_ref(), source, object, takes_later));
            let candidates: Vec<_> = candidates
                .filter_map(Result::transpose)
                .collect::<Result<_, _>>()?;
            drop(view);
            let lookups = stream::iter(candidates).map(|candidate| self.identify(source, candidate));
            let identified: Vec<_> = lookups.buffered(LOOKUPS_MAX_COUNT).collect().await;
            let mut files = Vec::new();
            for (file, missing) in identified {
                if let Some(missing) = missing {
                    self.missing.borrow_mut().remove(missing);
                }
                files.extend(file.filter(|file| room.take(file.size)));
            }
            self.commit(files, Vec::new()).await?;
            if let Some(failure) = failure {
                source.note_failure(&failure.into());
                break;
            }
            tokio::task::yield_now().await;
        }
        source.end_listing();
        if room.refused > 0 {
            let (association, files) = (self.association, room.refused);
            tracing::warn!(%association, mirror = %source.id, files, "some objects of a mirror exceed the quota");
        }
        Ok(())
    }

    /// Returns the room for the files of a source.
    ///
    /// Users can store objects at their targets, and then request them.
    async fn room(&self, source: &Source) -> Result<QuotaRoom, RecoveryError> {
        let (client, association) = (&self.context.client, self.association);
        let registry = self.context.registrar.current();
        let state = registry
            .association_state(self.association)
            .filter(|_| source.is_requested);
        let limits = state.map(|state| &state.association().limits);
        let max_of = |max: Option<u64>| max.unwrap_or(u64::MAX);
        let mut bytes = max_of(limits.and_then(|limits| limits.max_bytes));
        // These count only once their content is back.
        let (view, mut scan) = (client.view(), RemoteFileScan::of_mirrors(association));
        while limits.is_some()
            && let Some(files) = scan.step(view.as_ref())?
        {
            bytes = bytes.saturating_sub(files.iter().map(|file| file.row.size).sum());
            tokio::task::yield_now().await;
        }
        let usage = client.usage(association)?;
        let files = max_of(limits.and_then(|limits| limits.max_files));
        Ok(QuotaRoom {
            bytes: bytes.saturating_sub(usage.files.bytes + usage.bin.bytes + usage.upload_bytes),
            files: files.saturating_sub(usage.files.entries + usage.bin.entries),
            refused: 0,
        })
    }

    /// Decides by the listing alone if an object is worth a request.
    fn candidate(
        &self,
        view: &dyn View,
        source: &Source,
        object: &ObjectMeta,
        takes_later: bool,
    ) -> Result<Option<Candidate>, RecoveryError> {
        let key = object.location.as_ref();
        let named = match &source.mirror {
            Some(mirror) => mirror.path_of(key).map(|path| (None, Some(path))),
            None => parse_archive_key(key).map(|(version, path)| (Some(version), path)),
        };
        let Some((version, path)) = named else {
            return Ok(None);
        };
        // Others may have stored objects under names that no file can have.
        let path = path.and_then(|path| TreePath::parse(&path).ok());
        let path = path.filter(|path| source.may_name(path));
        let Some(path) = path.or(version.map(|version| source.lost_and_found(version))) else {
            return Ok(None);
        };
        let row = match lookup(view, self.association, &path).map_err(StoreError::from)? {
            Some(Row::File(row)) => Some(row),
            Some(Row::Dir(_)) | None => None,
        };
        let known = match &source.mirror {
            Some(mirror) => known_object(view, mirror, &path.to_string(), object)?,
            None => KnownObject::Unknown,
        };
        let location = source.location(
            key.to_owned(),
            plain_etag(object.e_tag.as_deref().unwrap_or_default()),
        );
        let is_recovered = row.as_ref().is_some_and(|row| row.remote() == Some(location));
        if known == KnownObject::Settled || is_recovered {
            return Ok(None);
        }
        let is_conflict = match known {
            KnownObject::Newer(newer) => row.as_ref().is_none_or(|row| row.version <= newer),
            KnownObject::Unknown | KnownObject::Settled => false,
        };
        let arrived_ms = object.last_modified.timestamp_millis();
        let may_be_later = match (version, source.loss) {
            (Some(version), _) => self.history.is_in_gap(version),
            (None, _) if !source.target.has_metadata() => true,
            (None, Some(loss)) => arrived_ms > loss.known_until_ms - CLOCK_OFFSET_MAX_MS,
            (None, None) => is_conflict || self.history.may_be_of_gap(arrived_ms),
        };
        // Without a loss, the comparison with a lost file takes no object without metadata for a later one.
        let is_of_gap = source.loss.is_none()
            && !source.target.has_metadata()
            && self.history.has_gap_between(arrived_ms, arrived_ms + 999);
        let is_superseded = match &row {
            // An older `DATA` may have been copied during a search, and then lacks later uploads too.
            Some(row) => self.age(source).is_after_loss(row) && arrived_ms + 1000 <= ms_of(row.version),
            None => version.is_none() && !is_conflict && !is_of_gap && self.missing.borrow().has_path(&path),
        };
        let may_be_later = may_be_later && takes_later && !is_superseded && source.may_publish(&path);
        let may_be_missing = self
            .missing
            .borrow()
            .of_size(object.size, version)
            .next()
            .is_some();
        Ok((may_be_later || may_be_missing).then(|| Candidate {
            key: key.to_owned(),
            path,
            row,
            version,
            may_be_later,
            is_conflict: is_conflict && source.is_requested,
        }))
    }

    /// Looks at an object, and returns the file that it is.
    async fn identify(&self, source: &Source, candidate: Candidate) -> Identified {
        let Some(mut object) = source.find_listed(&candidate.key).await else {
            return (None, None);
        };
        object.version = object.version.or(candidate.version);
        if object.version.is_some() && object.version == candidate.row.as_ref().map(|row| row.version) {
            return (None, None);
        }
        let location = source.location(candidate.key.clone(), &object.etag);
        let may_take = source.may_take(&object, &self.history);
        if may_take && let Some(replaces_below) = self.replaces_below(source, &candidate, &object) {
            let mut file = RecoveredFile {
                replaces_below,
                ..file_of(&object, candidate.path, location)
            };
            if self.is_blocked(&file.path) {
                let number = object
                    .version
                    .unwrap_or(crc32fast::hash(candidate.key.as_bytes()).into());
                (file.path, file.replaces_below) = (source.lost_and_found(number), 0);
            } else {
                self.note_later(&file, &object);
            }
            // A lost file with this version was moved here.
            return (Some(file), object.version.map(|version| (object.size, version)));
        }
        match self.find_missing(source, &candidate.key, &object).await {
            Some((path, row)) => {
                // A bucket mirror adopts each object under its name, so the old path would double a moved file.
                let is_moved = source.is_bucket()
                    && may_take
                    && candidate.row.is_none()
                    && self.age(source).is_later(&object, None)
                    && !self.is_blocked(&candidate.path);
                let file = file_with(if is_moved { candidate.path } else { path }, &row, Some(location));
                if is_moved {
                    self.note_later(&file, &object);
                }
                (Some(file), Some((row.size, row.version)))
            }
            None => (None, None),
        }
    }

    /// Returns true if a path is a directory, or below a file. The lost changes may have swapped the two.
    fn is_blocked(&self, path: &TreePath) -> bool {
        let view = self.context.client.view();
        let row = |path: &TreePath| lookup(view.as_ref(), self.association, path).ok()?;
        let mut paths = std::iter::successors(Some(path.clone()), TreePath::parent).enumerate();
        paths
            .find_map(|(height, path)| Some(matches!(row(&path)?, Row::Dir(_)) == (height == 0)))
            .unwrap_or(false)
    }

    /// Returns the version below which a later object replaces a file; `None` if it is not later.
    fn replaces_below(&self, source: &Source, candidate: &Candidate, object: &ObjectInfo) -> Option<u64> {
        let (age, row) = (self.age(source), candidate.row.as_ref());
        let above_row = row.map_or(0, |row| row.version + 1);
        if !candidate.may_be_later {
            return None;
        }
        if candidate.is_conflict {
            return Some(above_row);
        }
        match (object.version, row) {
            // The archive has no later version of a file that the node knows: that would not be in a gap.
            (Some(version), _) if candidate.version.is_some() => Some(version),
            (Some(version), _) => {
                // An older file may have been moved over the last one that the cluster knew.
                let is_of_cluster = row.is_some_and(|row| age.is_before_loss(row));
                let below = if is_of_cluster {
                    version.max(above_row)
                } else {
                    version
                };
                age.is_later(object, row).then_some(below)
            }
            (None, _) if source.target.has_metadata() => None,
            (None, None) => (source.is_requested || age.is_later_file(object, None)).then_some(0),
            // The file is from another source, which may have been behind.
            (None, Some(row)) => {
                // A search on request has no loss, but must not replace a later upload with an old time either.
                let is_known_upload = source.loss.is_none() && !self.history.is_in_gap(row.version);
                let placed_ms = if age.is_after_loss(row) || is_known_upload {
                    ms_of(row.version)
                } else {
                    0
                };
                let is_later = !object.has_mtime_of(row) && object.modified_ms > row.mtime.max(placed_ms);
                let is_lost = self
                    .history
                    .has_gap_between(object.modified_ms, object.modified_ms);
                (is_later && is_lost).then_some(above_row)
            }
        }
    }

    /// Returns the lost file whose content an object has.
    async fn find_missing(
        &self,
        source: &Source,
        key: &str,
        object: &ObjectInfo,
    ) -> Option<(TreePath, FileRow)> {
        let is_like = |row: &FileRow| match object.version {
            Some(_) => has_version_of(object, row),
            None => !source.target.has_metadata() && object.has_mtime_of(row),
        };
        let found = {
            let missing = self.missing.borrow();
            let mut same_size = missing
                .of_size(object.size, object.version)
                .take(SAME_SIZE_MAX_COUNT);
            same_size.find(|(_, row)| is_like(row)).cloned()?
        };
        let is_same = object.version.is_some() || source.has_content_of(key, &found.1).await?;
        is_same.then_some(found)
    }
}
