//! State of a mirror in a backup: which objects it had written, and the rows with which it continues.

use std::collections::BTreeMap;

use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::encode;
use filegrid_store::kv::KvBatch;
use filegrid_tree::{RemoteContent, TreePath, View};

use super::bucket::{held_prefix, with_unanswered_write};
use super::progress::Progress;
use super::rows::{
    ConflictKind, DIRECTORY, HELD, OBJECT, OUTDATED, ObjectRow, REQUESTS, SUPERSEDED, UNANSWERED,
    conflict_row, damaged_object, object_row, progress_row, read_conflicts, read_object, read_paths,
    read_progress, row_key,
};
use super::settings::MirroredFiles;
use crate::object_key::object_key;

/// Objects that are read at a time.
const PAGE_COUNT: usize = 1000;

/// Mirror as a round has it.
pub struct SavedMirror {
    /// Its files by the settings with which the objects were written.
    pub files: MirroredFiles,
    key: JobKey,
    /// Counts the objects that are kept.
    progress: Progress,
    /// Versions that the bucket lacked, by their paths in the mirror.
    unsent: BTreeMap<String, u64>,
}

/// Object that a mirror had written or adopted, and that was in no conflict.
pub struct SavedObject {
    /// Path of its file in the association's tree.
    pub path: String,
    /// Its location, with its entity tag.
    pub remote: RemoteContent,
    row: ObjectRow,
}

impl SavedObject {
    /// Returns the version and the size of the file that it contains.
    pub fn content(&self) -> (u64, u64) {
        (self.row.version, self.row.size)
    }
}

impl SavedMirror {
    /// Reads the state of a mirror from the rows of a round.
    ///
    /// # Errors
    ///
    /// If its progress or its settings cannot be read.
    pub fn read(view: &dyn View, mirror: &Resource) -> Result<Self, Error> {
        let key = JobKey::of(mirror);
        let saved = read_progress(view, key)?.unwrap_or_default();
        let mut files = match &saved.settings {
            Some(settings) => MirroredFiles::with_settings(
                key.association,
                key.id,
                &TreePath::from_walk(&saved.root),
                settings,
            )?,
            None => MirroredFiles::new(mirror)?,
        };
        files.is_bucket |= saved.bucket.is_active;
        // Unfinished work is left out: it may concern lost files. The first comparison finds the rest.
        let progress = saved.without_work();
        Ok(Self {
            files,
            key,
            progress,
            unsent: BTreeMap::new(),
        })
    }

    /// Returns the beginning of the keys of its held objects.
    pub fn held_prefix(&self) -> String {
        held_prefix(&self.files)
    }

    /// Returns the location by which a file refers to one of its objects.
    pub fn reference(&self, object: RemoteContent) -> RemoteContent {
        RemoteContent {
            etag: object.etag.filter(|_| self.files.is_bucket),
            ..object
        }
    }

    /// Returns the object of a path in the association's tree.
    pub fn object(&self, view: &dyn View, path: &str) -> Result<Option<SavedObject>, Error> {
        let Some(below) = self.files.below(path) else {
            return Ok(None);
        };
        read_object(view, self.key, below)?.map_or(Ok(None), |row| self.describe(view, below, row))
    }

    fn describe(&self, view: &dyn View, below: &str, row: ObjectRow) -> Result<Option<SavedObject>, Error> {
        let is_conflict = view.get(&conflict_row(self.key, below), &mut |_| {})?;
        Ok(object_key(&self.files.prefix, below)
            .ok()
            .filter(|_| !is_conflict)
            .map(|key| SavedObject {
                path: self.files.full_path(below),
                remote: RemoteContent {
                    target: self.files.target.into_bytes(),
                    key,
                    etag: Some(row.etag.clone()),
                },
                row,
            }))
    }

    /// Returns the objects after a position, and moves that behind them; `None` at the end.
    pub fn next_objects(
        &self,
        view: &dyn View,
        after: &mut String,
    ) -> Result<Option<Vec<SavedObject>>, Error> {
        let decode = |value: &[u8]| ObjectRow::decode(value).ok_or_else(damaged_object);
        let rows = read_paths(view, (self.key, OBJECT), Some(after), PAGE_COUNT, decode)?;
        let Some((last, _)) = rows.last() else {
            return Ok(None);
        };
        after.clone_from(last);
        let objects = rows
            .into_iter()
            .map(|(below, row)| self.describe(view, &below, row));
        objects
            .filter_map(Result::transpose)
            .collect::<Result<_, _>>()
            .map(Some)
    }

    /// Lets the restored mirror know an object, which it may then replace or delete.
    pub fn keep(&mut self, object: &SavedObject, batch: &mut KvBatch) {
        self.progress.objects += 1;
        self.progress.bytes = self.progress.bytes.saturating_add(object.row.size);
        batch.put(
            object_row(self.key, self.files.below(&object.path).unwrap_or_default()),
            object.row.encode(),
        );
    }

    /// Returns true if this is a bucket mirror that had not sent a version of one of its files.
    ///
    /// A program may have taken that version since, so the restored mirror reports it as repeated when it sends it.
    ///
    /// # Errors
    ///
    /// If the rows cannot be read.
    pub fn note_if_unsent(&mut self, view: &dyn View, path: &str, version: u64) -> Result<bool, Error> {
        let is_own = self.files.is_bucket && self.files.key_of(path).is_some();
        let Some(below) = self.files.below(path).filter(|_| is_own) else {
            return Ok(false);
        };
        if read_object(view, self.key, below)?.is_some_and(|object| object.version == version) {
            return Ok(false);
        }
        self.unsent.insert(below.to_owned(), version);
        Ok(true)
    }

    /// Lets it know a held object that is newer than the round.
    pub fn keep_held(&self, key: &str, batch: &mut KvBatch) {
        batch.put(row_key(self.key, HELD, key), Vec::new());
    }

    /// Adds its other rows.
    ///
    /// It continues after an event, and takes no object of a lost file for its own work.
    pub fn finish(
        mut self,
        view: &dyn View,
        cursor: u64,
        is_lost: impl Fn(&str) -> bool,
        batch: &mut KvBatch,
    ) -> Result<(), Error> {
        for letter in [DIRECTORY, HELD, REQUESTS, SUPERSEDED, UNANSWERED, OUTDATED] {
            for (path, value) in read_paths(view, (self.key, letter), None, usize::MAX, |value| {
                Ok(value.to_vec())
            })? {
                if !matches!(letter, REQUESTS | UNANSWERED) || !is_lost(&self.files.full_path(&path)) {
                    batch.put(row_key(self.key, letter, &path), value);
                }
            }
        }
        for (path, version) in &self.unsent {
            let key = row_key(self.key, REQUESTS, path);
            let open = with_unanswered_write(view, &key, *version)?;
            batch.put(key, open);
        }
        for (path, kind) in read_conflicts(view, self.key, None, usize::MAX)? {
            if let Some(object) =
                read_object(view, self.key, &path)?.filter(|_| kind == ConflictKind::Outdated)
            {
                batch.put(row_key(self.key, OUTDATED, &path), object.encode());
            }
        }
        self.progress.cursor = cursor;
        self.progress.bucket.distrusts_times = true;
        batch.put(progress_row(self.key), encode(&self.progress)?);
        Ok(())
    }
}
