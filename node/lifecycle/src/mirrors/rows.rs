//! Stored state of the mirrors, in rows of the local tree.
//!
//! # Layout
//!
//! Keys begin with `w`, `m`, the association (16 bytes), the ID of the mirror (16) and a letter. All changed rows of a
//! mirror are written together, so they always agree.
//!
//! | letter | then | value |
//! |---|---|---|
//! | `c` | path | that object is in a conflict: the [`ConflictKind`] (1), then 1 if it shows that `DATA` is a backup |
//! | `d` | path | a bucket may list this directory, which the mirror does not create again; no value |
//! | `f` | path | an object at the target, see [`ObjectRow`] |
//! | `h` | key | a held object of a bucket mirror may exist; no value, or the time until which it may appear, as JSON |
//! | `m` | path | a file whose object is missing or outdated: the [`MissingFile`] as JSON |
//! | `o` | path | an earlier version of a lost file, which becomes a conflict: an [`ObjectRow`] |
//! | `p` | | the [`Progress`] as JSON |
//! | `q` | | the [queue](crate::cache::CacheQueue) of a bucket mirror |
//! | `r` | path | requests of a bucket mirror that have no answer, or that a conflict may repeat, as JSON |
//! | `s` | version (16 hexadecimal digits), path | a version that was replaced before it was sent, as JSON |
//! | `u` | path | time until which an unanswered request of a bucket mirror may arrive, as JSON |
//!
//! Paths begin at the mirrored directory and have the byte 0 instead of `/`. So a directory comes directly before its
//! contents, as in a walk over the tree.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_jobs::rows::{decode, read};
use filegrid_jobs::{JobKey, RowBuffer};
use filegrid_store::Consumer;
use filegrid_tree::View;
use object_store::ObjectMeta;
use serde::Serialize;

use super::comparison::Page;
use super::missing_files::MissingFile;
use super::progress::Progress;
use super::settings::MirroredFiles;
use crate::object_info::{ObjectInfo, plain_etag};

const CONFLICT: u8 = b'c';
pub(super) const OBJECT: u8 = b'f';
const MISSING: u8 = b'm';
pub(super) const OUTDATED: u8 = b'o';
const PROGRESS: u8 = b'p';
pub(super) const DIRECTORY: u8 = b'd';
pub(super) const HELD: u8 = b'h';
pub(super) const REQUESTS: u8 = b'r';
pub(super) const SUPERSEDED: u8 = b's';
pub(super) const UNANSWERED: u8 = b'u';
/// Byte between the entity tag of an object and its modification time.
const TIME_FOLLOWS: u8 = 0xff;
/// Bytes of a key before its letter.
pub(super) const PREFIX_BYTES: usize = 2 + 16 + 16;

pub(super) fn row_key(key: JobKey, letter: u8, path: &str) -> Vec<u8> {
    key.row(Consumer::Mirror, &[&[letter][..], &path_key(path)].concat())
}

/// Returns the key of the row of an object.
pub(super) fn object_row(key: JobKey, path: &str) -> Vec<u8> {
    row_key(key, OBJECT, path)
}

/// Returns true for the key of the row of an object.
pub fn is_object_row(key: &[u8]) -> bool {
    Consumer::Mirror.owns(key) && key.get(PREFIX_BYTES) == Some(&OBJECT)
}

/// Returns the key of a file whose object is missing or outdated.
pub(super) fn missing_row(key: JobKey, path: &str) -> Vec<u8> {
    row_key(key, MISSING, path)
}

/// Returns the key of a conflict.
pub(super) fn conflict_row(key: JobKey, path: &str) -> Vec<u8> {
    row_key(key, CONFLICT, path)
}

/// Returns the row that tells a bucket mirror that an object is an earlier version of a lost file.
///
/// `path` is that in the association's tree.
pub fn outdated_row(files: &MirroredFiles, path: &str, object: &ObjectInfo) -> Option<(Vec<u8>, Vec<u8>)> {
    let key = JobKey {
        association: files.association,
        id: files.mirror,
    };
    let object = ObjectRow {
        version: 0,
        size: object.size,
        listing: 0,
        etag: object.etag.clone(),
        modified_s: None,
    };
    Some((row_key(key, OUTDATED, files.below(path)?), object.encode()))
}

/// Returns the key of the progress.
pub(super) fn progress_row(key: JobKey) -> Vec<u8> {
    row_key(key, PROGRESS, "")
}

/// Returns a path in the form in which a directory comes directly before its contents.
pub(super) fn path_key(path: &str) -> Vec<u8> {
    let byte = |byte| if byte == b'/' { 0 } else { byte };
    path.bytes().map(byte).collect()
}

/// Reverses [`path_key`].
pub(super) fn path_of(key: &[u8]) -> String {
    String::from_utf8_lossy(key).replace('\0', "/")
}

/// An object at the target, as far as the mirror knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ObjectRow {
    /// Version of the file that it contains; 0 if that is unknown.
    pub version: u64,
    /// Size in bytes.
    pub size: u64,
    /// Number of the last listing of the target that had the object, or during which it was stored.
    pub listing: u32,
    /// Entity tag by which the target identifies the content; empty until it is known.
    pub etag: String,
    /// Modification time in Unix seconds, once a bucket has shown it. Needs the cluster version 0.6.
    pub modified_s: Option<i64>,
}

impl ObjectRow {
    /// Returns true unless a listing shows that the object has changed.
    pub(super) fn is_listed_as(&self, listed: &ObjectMeta) -> bool {
        let etag = plain_etag(listed.e_tag.as_deref().unwrap_or_default());
        self.size == listed.size && (self.etag.is_empty() || etag.is_empty() || self.etag == etag)
    }

    /// Returns true if an object with the same entity tag has this later modification time.
    pub(super) fn is_older_than(&self, object: &ObjectMeta) -> bool {
        self.modified_s
            .is_some_and(|known_s| known_s < object.last_modified.timestamp())
    }

    /// Encodes the row: version (8, little endian), size (8), number of the listing (4), entity tag.
    ///
    /// The byte 255, which UTF-8 never has, and the modification time (8) may follow.
    pub(super) fn encode(&self) -> Vec<u8> {
        let (version, size, listing) = (self.version.to_le_bytes(), self.size.to_le_bytes(), self.listing);
        let mut row = [&version[..], &size, &listing.to_le_bytes(), self.etag.as_bytes()].concat();
        if let Some(modified_s) = self.modified_s {
            row.push(TIME_FOLLOWS);
            row.extend(modified_s.to_le_bytes());
        }
        row
    }

    /// Decodes such a row; `None` if it is invalid.
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let (version, rest) = value.split_first_chunk()?;
        let (size, rest) = rest.split_first_chunk()?;
        let (listing, rest) = rest.split_first_chunk()?;
        let (etag, modified_s) = match rest.split_last_chunk() {
            Some(([etag @ .., TIME_FOLLOWS], time)) => (etag, Some(i64::from_le_bytes(*time))),
            _ => (rest, None),
        };
        Some(Self {
            version: u64::from_le_bytes(*version),
            size: u64::from_le_bytes(*size),
            listing: u32::from_le_bytes(*listing),
            etag: std::str::from_utf8(etag).ok()?.to_owned(),
            modified_s,
        })
    }
}

/// Reason why a mirror leaves an object as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ConflictKind {
    /// The object is newer than the data of the node.
    Newer = 1,
    /// Another association or mirror has written the object.
    OtherOwner = 2,
    /// A client has changed the file of a bucket mirror, and another program its object.
    BothChanged = 3,
    /// The node has lost the file of a bucket mirror, and the object has an earlier version.
    Outdated = 4,
}

impl ConflictKind {
    pub(super) fn encode(self, shows_backup: bool) -> Vec<u8> {
        vec![self as u8, shows_backup.into()]
    }

    /// Returns true if the conflict in a row shows that the node has started from a backup.
    pub(super) fn shows_backup(value: &[u8]) -> bool {
        value.get(1) == Some(&1)
    }

    pub(super) fn decode(value: &[u8]) -> Self {
        let mut kinds = [Self::OtherOwner, Self::BothChanged, Self::Outdated].into_iter();
        kinds
            .find(|kind| value.first() == Some(&(*kind as u8)))
            .unwrap_or(Self::Newer)
    }

    /// Returns the reason as a sentence.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::Newer => {
                "the object is newer than the data of the node, which may have started from a backup"
            }
            Self::BothChanged => "both the file and its object have changed",
            Self::Outdated => "the object is an earlier version of a file that the node has lost",
            Self::OtherOwner => "another association or mirror has written the object",
        }
    }
}

pub(super) fn damaged_object() -> Error {
    Error::Damaged("cannot read the state of a mirror: the row of an object is invalid".to_owned())
}

/// Reads the progress of a mirror; `None` if it has none yet.
pub(super) fn read_progress(view: &dyn View, key: JobKey) -> Result<Option<Progress>, Error> {
    read(view, &progress_row(key))
}

/// Reads an object that a mirror has stored.
pub(super) fn read_object(view: &dyn View, key: JobKey, path: &str) -> Result<Option<ObjectRow>, Error> {
    let mut object = None;
    view.get(&object_row(key, path), &mut |value| {
        object = ObjectRow::decode(value)
    })?;
    Ok(object)
}

/// Reads at most `max` files whose objects are missing or outdated, after a path.
pub(super) fn read_missing(
    view: &dyn View,
    key: JobKey,
    after: Option<&str>,
    max: usize,
) -> Result<Vec<(String, MissingFile)>, Error> {
    read_paths(view, (key, MISSING), after, max, decode)
}

/// Reads at most `max` conflicts after a path.
pub(super) fn read_conflicts(
    view: &dyn View,
    key: JobKey,
    after: Option<&str>,
    max: usize,
) -> Result<Vec<(String, ConflictKind)>, Error> {
    read_paths(view, (key, CONFLICT), after, max, |value| {
        Ok(ConflictKind::decode(value))
    })
}

pub(super) fn read_paths<T>(
    view: &dyn View,
    (key, letter): (JobKey, u8),
    after: Option<&str>,
    max: usize,
    decode: fn(&[u8]) -> Result<T, Error>,
) -> Result<Vec<(String, T)>, Error> {
    let mut from = row_key(key, letter, after.unwrap_or_default());
    if after.is_some() {
        from.push(0);
    }
    let mut rows = Vec::new();
    view.scan(&from, &row_key(key, letter + 1, ""), &mut |row, value| {
        if rows.len() >= max {
            return ControlFlow::Break(());
        }
        let path = path_of(row.get(PREFIX_BYTES + 1..).unwrap_or_default());
        rows.push(decode(value).map(|value| (path, value)));
        ControlFlow::Continue(())
    })?;
    rows.into_iter().collect()
}

/// Reads at most `max` objects of a file or of everything in a directory, after a path.
///
/// An empty directory is the mirrored one. `rows` has the objects that are not written yet.
pub(super) fn read_objects(
    view: &dyn View,
    rows: &RowBuffer,
    key: JobKey,
    directory: &str,
    after: Option<&str>,
    max: usize,
) -> Result<Page<ObjectRow>, Error> {
    let mut end = object_row(key, directory);
    // Names have bytes above that of the separator. No name has the byte 0xff.
    end.push(if directory.is_empty() { 0xff } else { 1 });
    let mut from = object_row(key, after.unwrap_or(directory));
    if after.is_some() {
        from.push(0);
    }
    let (mut page, mut is_damaged) = (Page::default(), false);
    view.scan(&from, &end, &mut |row, value| {
        let path = row.get(PREFIX_BYTES + 1..).unwrap_or_default();
        match ObjectRow::decode(value) {
            Some(object) => page.entries.push((path.to_vec(), object)),
            None => is_damaged = true,
        }
        if page.entries.len() < max {
            return ControlFlow::Continue(());
        }
        page.end = Some(path.to_vec());
        ControlFlow::Break(())
    })?;
    let unwritten = rows.unwritten(&from, &end);
    if !unwritten.is_empty() {
        let mut objects: BTreeMap<_, _> = std::mem::take(&mut page.entries).into_iter().collect();
        for (row, value) in unwritten {
            let path = row.get(PREFIX_BYTES + 1..).unwrap_or_default().to_vec();
            match value.map(ObjectRow::decode) {
                Some(Some(object)) => drop(objects.insert(path, object)),
                Some(None) => is_damaged = true,
                None => drop(objects.remove(&path)),
            }
        }
        page.entries = objects.into_iter().collect();
    }
    if is_damaged {
        return Err(damaged_object());
    }
    Ok(page)
}

/// Knowledge of a mirror about the object of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownObject {
    /// The mirror knows no object there, or another one.
    Unknown,
    /// The object is the mirror's own, or that of another owner.
    Settled,
    /// The object is newer than the data of the node, and than files up to this version.
    Newer(u64),
}

/// Returns the stored knowledge of a mirror about the object of a path in the association's tree.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn known_object(
    view: &dyn View,
    files: &MirroredFiles,
    path: &str,
    listed: &ObjectMeta,
) -> Result<KnownObject, Error> {
    let key = JobKey {
        association: files.association,
        id: files.mirror,
    };
    let path = files.below(path).unwrap_or_default();
    let Some(object) = read_object(view, key, path)? else {
        return Ok(KnownObject::Unknown);
    };
    // The row may be from an older `DATA`, whose mirror has not listed its target yet.
    let mut known = if object.is_listed_as(listed) {
        KnownObject::Settled
    } else {
        KnownObject::Unknown
    };
    view.get(&conflict_row(key, path), &mut |value| {
        if ConflictKind::decode(value) == ConflictKind::Newer {
            known = KnownObject::Newer(object.version);
        }
    })?;
    Ok(known)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use filegrid_jobs::rows::{keys_between, stored_keys};
    use filegrid_store::EventLog;
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
    use filegrid_tree::AssociationId;
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn key(id: u128) -> JobKey {
        JobKey {
            association: AssociationId::from_u128(1),
            id: Uuid::from_u128(id),
        }
    }

    fn object(version: u64) -> ObjectRow {
        ObjectRow {
            version,
            size: 5,
            listing: 2,
            etag: "\"abc\"".to_owned(),
            modified_s: None,
        }
    }

    fn store(paths: &[&str]) -> MemoryStore {
        let (store, mut batch) = (MemoryStore::default(), KvBatch::default());
        for (path, version) in paths.iter().zip(0..) {
            batch.put(object_row(key(2), path), object(version).encode());
            let missing = serde_json::to_vec(&MissingFile::default()).unwrap();
            batch.put(missing_row(key(2), path), missing);
        }
        batch.put(object_row(key(3), "a"), object(9).encode());
        store.write(batch).unwrap();
        store
    }

    fn buffer(store: &MemoryStore) -> RowBuffer {
        RowBuffer::new(&EventLog::without_log(store.clone()), key(2).association)
    }

    const PATHS: [&str; 6] = ["a", "a/b", "a/b/c", "a-b", "a.txt", "b"];

    #[test]
    fn objects_are_read_in_pages_and_by_directory() {
        let store = store(&PATHS);
        let (view, rows) = (store.snapshot(), buffer(&store));
        let read = |directory: &str, after: Option<&str>, max: usize| {
            let page = read_objects(view.as_ref(), &rows, key(2), directory, after, max).unwrap();
            let paths: Vec<_> = page.entries.iter().map(|(path, _)| path_of(path)).collect();
            (paths, page.end.map(|end| path_of(&end)))
        };
        assert_eq!(read("", None, 10), (PATHS.map(str::to_owned).to_vec(), None));
        let (paths, end) = read("", Some("a/b"), 2);
        assert_eq!(
            (paths, end.as_deref()),
            (vec!["a/b/c".to_owned(), "a-b".to_owned()], Some("a-b"))
        );
        assert_eq!(read("a", None, 10).0, ["a", "a/b", "a/b/c"]);
        assert_eq!(read("a/b", Some("a/b"), 10).0, ["a/b/c"]);
        assert!(read("c", None, 10).0.is_empty());
    }

    #[test]
    fn objects_are_read_before_their_rows_are_written() {
        let store = store(&PATHS);
        let (view, mut rows) = (store.snapshot(), buffer(&store));
        rows.put(object_row(key(2), "a/d"), object(7).encode());
        rows.put(object_row(key(2), "b"), object(8).encode());
        rows.remove(object_row(key(2), "a/b")).unwrap();
        let page = read_objects(view.as_ref(), &rows, key(2), "", None, 10).unwrap();
        let objects = page.entries.iter();
        let objects: Vec<_> = objects
            .map(|(path, object)| (path_of(path), object.version))
            .collect();
        let expected = [
            ("a", 0),
            ("a/b/c", 2),
            ("a/d", 7),
            ("a-b", 3),
            ("a.txt", 4),
            ("b", 8),
        ];
        assert_eq!(
            objects,
            expected.map(|(path, version)| (path.to_owned(), version))
        );
    }

    #[test]
    fn missing_files_are_read_in_pages() {
        let store = store(&PATHS);
        let view = store.snapshot();
        let read = |after, max| {
            let files = read_missing(view.as_ref(), key(2), after, max).unwrap();
            files.into_iter().map(|(path, _)| path).collect::<Vec<_>>()
        };
        assert_eq!(read(None, 3), ["a", "a/b", "a/b/c"]);
        assert_eq!(read(Some("a/b/c"), 10), ["a-b", "a.txt", "b"]);
    }

    #[test]
    fn all_rows_of_a_mirror_are_found() {
        let view = store(&PATHS).snapshot();
        assert_eq!(
            stored_keys(view.as_ref(), Consumer::Mirror).unwrap(),
            BTreeSet::from([key(2), key(3)])
        );
        let (from, to) = (
            key(2).row(Consumer::Mirror, &[]),
            key(2).row(Consumer::Mirror, &[0xff]),
        );
        let all = keys_between(view.as_ref(), &from, &to, 100).unwrap();
        assert_eq!(all.len(), 12);
        assert_eq!(keys_between(view.as_ref(), &from, &to, 5).unwrap(), all[..5]);
        assert!(read_progress(view.as_ref(), key(2)).unwrap().is_none());
    }

    proptest! {
        #[test]
        fn objects_read_back(version: u64, size: u64, listing: u32, etag in "[ -~]{0,40}", modified_s: Option<i64>) {
            let object = ObjectRow { version, size, listing, etag, modified_s };
            prop_assert_eq!(ObjectRow::decode(&object.encode()), Some(object));
        }

        #[test]
        fn paths_are_sorted_like_a_walk(one in "[a/.é ]{0,8}", other in "[a/.é ]{0,8}") {
            let names = |path: &str| path.split('/').map(str::to_owned).collect::<Vec<_>>();
            prop_assert_eq!(path_key(&one).cmp(&path_key(&other)), names(&one).cmp(&names(&other)));
            prop_assert_eq!(path_of(&path_key(&one)), one);
        }
    }
}
