//! Journal of the names that a replica has changed, so that a catch-up costs only what was missed.
//!
//! The primary puts marks between its batches of rows, and each replica notes the keys that it writes. Two replicas
//! with the same mark can differ only in the names that one of them has noted since. A name is the key of a row, or
//! 0xff and the path of a file. Without a mark nothing is noted. Everything here blocks.
//!
//! The idea is that of DRBD's bitmaps. Replaying the log would not do: a former primary may have changes that nobody
//! else has.
//!
//! The journal has a checksum of each log's position, by which it notices changes that it has missed. It then drops its
//! marks.
//!
//! The journal can lack the name of an orphaned blob after a crash. A backup keeps such a file until it becomes
//! primary, or has a full catch-up.
//!
//! # Layout
//!
//! Names and marks are [private rows](crate::private_rows) under their offset in the journal (8, big endian). A row of
//! names has the length (2) and the bytes of each. A mark has its ID (8) and its start (4).
//!
//! # Crash
//!
//! The names of a batch are in that batch, so no row is durable before its name. Paths can be lost with the last rows.
//! The rows of their blobs and the comparison of the logs find those files.

use std::collections::HashSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::{Buf as _, BufMut as _};
use filegrid_store::POSITION_KEYS;
use filegrid_store::kv::{KvBatch, KvStore};
use filegrid_tree::View;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::limits::{
    CHUNK_BYTES, JOURNAL_MIN_BYTES, JOURNAL_TREE_PART, KEPT_MARKS_COUNT, OFFERED_MARKS_COUNT,
    PRUNED_ROWS_MAX_COUNT,
};
use crate::private_rows::{Kind, PRIVATE, Row, remove_some, rest_of, visit, visit_back};
use crate::rules::Rule;
use crate::system::{fs, is_broken};

/// Point between two batches of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// Random, so that a machine that returns from a snapshot repeats none.
    pub id: u64,
    /// Number of a start that had begun to write the logs.
    pub start: u32,
}

/// Part of a journal from a mark on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Since {
    pub mark: Mark,
    /// Offset of the mark.
    offset: u64,
    /// Offset behind the last names of the part.
    end: u64,
}

/// Journal in one open tree.
///
/// Batches may be written concurrently, but not beside any other change of the journal.
pub(crate) struct Journal {
    /// Directory of the tree.
    path: PathBuf,
    has_marks: AtomicBool,
    /// Offset of the next names.
    end: AtomicU64,
    /// Keys from which on names and marks may still exist.
    unpruned: Mutex<[Vec<u8>; 2]>,
    /// Rows that an earlier catch-up may have left.
    leftovers: Mutex<[Range<Vec<u8>>; 2]>,
}

/// Appends a name to a list.
fn put_name(names: &mut Vec<u8>, name: &[u8]) {
    // No tree stores a longer key.
    names.put_u16_le(u16::try_from(name.len()).unwrap_or(u16::MAX));
    names.put_slice(name);
}

/// Encodes the names of some paths.
pub(crate) fn names_of<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Vec<u8> {
    let mut names = Vec::new();
    for path in paths {
        put_name(
            &mut names,
            &[&[PRIVATE], path.to_string_lossy().as_bytes()].concat(),
        );
    }
    names
}

/// Name in a journal.
pub(crate) enum Name<'a> {
    Row(&'a [u8]),
    File(&'a Path),
}

/// Decodes a list of names; `None` if it is malformed.
pub(crate) fn read_names(mut bytes: &[u8]) -> Option<Vec<Name<'_>>> {
    let mut names = Vec::new();
    while !bytes.is_empty() {
        let length = bytes.try_get_u16_le().ok()?;
        names.push(match bytes.split_off(..usize::from(length))? {
            [PRIVATE, path @ ..] => Name::File(Path::new(str::from_utf8(path).ok()?)),
            key => Name::Row(key),
        });
    }
    Some(names)
}

fn offset_of(key: &[u8]) -> u64 {
    rest_of(key)
        .first_chunk()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn key_at(kind: Kind, offset: u64) -> Vec<u8> {
    kind.key(&offset.to_be_bytes())
}

fn read_mark(mut value: &[u8]) -> Option<Mark> {
    Some(Mark {
        id: value.try_get_u64_le().ok()?,
        start: value.try_get_u32_le().ok()?,
    })
}

fn witness_of(key: &[u8], value: &[u8]) -> Row {
    (
        Kind::Witness.key(key),
        crc32fast::hash(value).to_le_bytes().to_vec(),
    )
}

/// Returns the witnesses that the present positions of the logs need.
fn witnesses(view: &dyn View) -> io::Result<Vec<Row>> {
    let (mut rows, keys) = (
        Vec::new(),
        POSITION_KEYS.start.to_vec()..POSITION_KEYS.end.to_vec(),
    );
    visit(view, &keys, |key, value| {
        rows.push(witness_of(key, value));
        true
    })?;
    Ok(rows)
}

/// Returns the IDs of the last marks, the newest first.
pub(crate) fn last_marks(view: &dyn View) -> io::Result<Vec<u64>> {
    let mut ids = Vec::new();
    visit_back(view, Kind::Mark, |_, value| {
        ids.extend(read_mark(value).map(|mark| mark.id));
        ids.len() < OFFERED_MARKS_COUNT
    })?;
    Ok(ids)
}

impl Since {
    /// Reads some names from an offset on, or from the mark with 0.
    ///
    /// Also returns the offset of the next ones.
    pub(crate) fn read(&self, view: &dyn View, from: u64) -> io::Result<(Vec<u8>, Option<u64>)> {
        if Kind::Mark.get(view, &self.offset.to_be_bytes())?.is_none() {
            return Err(io::Error::other("the journal has grown too long"));
        }
        let (mut names, mut next) = (Vec::new(), None);
        let keys = key_at(Kind::Names, from.max(self.offset))..key_at(Kind::Names, self.end);
        visit(view, &keys, |key, value| {
            // The values of the rows are some times longer than their names.
            if names.len() >= CHUNK_BYTES / 4 {
                next = Some(offset_of(key));
                return false;
            }
            names.extend_from_slice(value);
            true
        })?;
        Ok((names, next))
    }
}

impl Journal {
    /// Opens the journal of the tree in a directory.
    pub(crate) fn open(view: &dyn View, path: PathBuf) -> io::Result<Self> {
        let (mut end, mut has_marks) = (1, false);
        visit_back(view, Kind::Names, |key, names| {
            end = offset_of(key) + names.len() as u64;
            false
        })?;
        visit_back(view, Kind::Mark, |key, _| {
            (end, has_marks) = (end.max(offset_of(key) + 1), true);
            false
        })?;
        Ok(Self {
            path,
            has_marks: has_marks.into(),
            end: end.into(),
            unpruned: Mutex::new([Kind::Names, Kind::Mark].map(|kind| kind.all().start)),
            leftovers: Mutex::new([Kind::Staged.all(), Kind::Copied.all()]),
        })
    }

    pub(crate) fn has_marks(&self) -> bool {
        self.has_marks.load(Ordering::Acquire)
    }

    /// Forgets the marks if the logs have advanced without the journal.
    ///
    /// That happens in a passive start, and in an earlier version.
    pub(crate) fn verify(&self, tree: &dyn KvStore) -> io::Result<()> {
        let view = tree.snapshot();
        for (key, sum) in witnesses(view.as_ref())? {
            if Kind::Witness.get(view.as_ref(), rest_of(&key))? != Some(sum) {
                return self.clear(tree);
            }
        }
        Ok(())
    }

    /// Forgets all marks, so that the next catch-up of this replica, or from it, is a full one.
    pub(crate) fn clear(&self, tree: &dyn KvStore) -> io::Result<()> {
        if self.has_marks.swap(false, Ordering::AcqRel) {
            remove_some(tree, &mut Kind::Mark.all(), usize::MAX)?;
        }
        Ok(())
    }

    /// Adds to a batch the rows that note its keys.
    pub(crate) fn note(&self, batch: &mut KvBatch) {
        if !self.has_marks() {
            return;
        }
        let (mut names, mut witnesses) = (Vec::new(), Vec::new());
        for (key, value) in batch
            .entries
            .iter()
            .filter(|(key, _)| key.first() != Some(&PRIVATE))
        {
            if POSITION_KEYS.contains(&key.as_slice()) {
                witnesses.push(witness_of(key, value.as_deref().unwrap_or_default()));
            } else if is_broken(Rule::NameEachRow) && value.is_none() {
                continue;
            }
            put_name(&mut names, key);
        }
        witnesses.into_iter().for_each(|(key, sum)| batch.put(key, sum));
        self.add_names(batch, names);
    }

    fn add_names(&self, batch: &mut KvBatch, names: Vec<u8>) {
        if !names.is_empty() {
            let offset = self.end.fetch_add(names.len() as u64, Ordering::AcqRel);
            batch.put(key_at(Kind::Names, offset), names);
        }
    }

    /// Appends the names of the files that have changed since the last mark, and the next mark.
    pub(crate) fn add_mark(&self, tree: &dyn KvStore, files: Vec<u8>, mark: Mark) -> io::Result<()> {
        let mut batch = KvBatch::default();
        if self.has_marks.swap(true, Ordering::AcqRel) {
            self.add_names(&mut batch, files);
        } else {
            let witnesses = witnesses(tree.snapshot().as_ref())?;
            witnesses.into_iter().for_each(|(key, sum)| batch.put(key, sum));
        }
        let offset = self.end.fetch_add(1, Ordering::AcqRel);
        let value = [&mark.id.to_le_bytes()[..], &mark.start.to_le_bytes()].concat();
        batch.put(key_at(Kind::Mark, offset), value);
        tree.write(batch).map_err(io::Error::other)
    }

    /// Returns the names so far since the newest of some marks; `None` if the journal has none of them.
    pub(crate) fn since(&self, view: &dyn View, ids: &[u64]) -> io::Result<Option<Since>> {
        let (ids, mut since): (HashSet<_>, _) = (ids.iter().collect(), None);
        if !ids.is_empty() {
            visit_back(view, Kind::Mark, |key, value| {
                let mark = read_mark(value).filter(|mark| ids.contains(&mark.id));
                let offset = offset_of(key);
                since = mark.map(|mark| Since {
                    mark,
                    offset,
                    end: offset,
                });
                since.is_none()
            })?;
        }
        Ok(since.map(|since| self.extend(since)))
    }

    /// Extends a part of the journal to the present.
    pub(crate) fn extend(&self, since: Since) -> Since {
        let end = self.end.load(Ordering::Acquire);
        Since { end, ..since }
    }

    /// Removes some of the oldest marks and names. Returns true if there may be more to remove.
    ///
    /// `is_complete` is true if no replica of the group is missing. This may run beside batches.
    pub(crate) fn prune(&self, tree: &dyn KvStore, is_complete: bool) -> io::Result<bool> {
        let (view, end) = (tree.snapshot(), self.end.load(Ordering::Acquire));
        let [names_from, marks_from] = &mut *self.unpruned.lock();
        let (mut newest, mut needed, mut count) = (end, 0, 0);
        visit_back(view.as_ref(), Kind::Mark, |key, _| {
            count += 1;
            newest = if count == 1 { offset_of(key) } else { newest };
            needed = if count == KEPT_MARKS_COUNT {
                offset_of(key)
            } else {
                0
            };
            is_complete && count < KEPT_MARKS_COUNT
        })?;
        let mut max_bytes = JOURNAL_MIN_BYTES;
        if end - offset_of(marks_from).min(end) > max_bytes {
            max_bytes = max_bytes.max(fs::occupied_bytes(&self.path) / JOURNAL_TREE_PART);
        }
        let from = needed.max(end.saturating_sub(max_bytes)).min(newest);
        let mut first = end;
        visit(
            view.as_ref(),
            &(key_at(Kind::Mark, from)..Kind::Mark.all().end),
            |key, _| {
                first = offset_of(key);
                false
            },
        )?;
        // No mark may outlast its names.
        let mut marks = marks_from.clone()..key_at(Kind::Mark, first);
        remove_some(tree, &mut marks, usize::MAX)?;
        *marks_from = marks.end;
        let mut names = names_from.clone()..key_at(Kind::Names, first);
        let has_removed = remove_some(tree, &mut names, PRUNED_ROWS_MAX_COUNT)?;
        *names_from = names.start;
        Ok(has_removed)
    }

    /// Removes some rows that a finished or abandoned catch-up has left. Returns false if there were none.
    pub(crate) fn remove_leftovers(&self, tree: &dyn KvStore) -> io::Result<bool> {
        let [staged, copied] = &mut *self.leftovers.lock();
        Ok(remove_some(tree, staged, PRUNED_ROWS_MAX_COUNT)?
            || remove_some(tree, copied, PRUNED_ROWS_MAX_COUNT)?)
    }
}
