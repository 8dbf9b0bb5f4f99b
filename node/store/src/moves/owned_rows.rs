//! The rows that belong to an association: those that name it, and those of its directories.

use filegrid_base::uring;
use filegrid_tree::{AssociationId, DirId, Extent, Id, ROOTS, Row, RowKind, RowRef, View, keys, root_name};
use foldhash::HashSet;

use crate::kv::continue_if;
use crate::limits::{MOVE_STEP_BYTES, MOVE_STEP_COUNT};
use crate::{Consumer, ResumableUpload, StoreError, UploadResource};

/// Part of a key, after its kind, by which a move finds the row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    /// A directory.
    Directory,
    /// An association.
    Association,
    /// A log, then an association.
    LogAndAssociation,
    /// The kind of a reference, then an association.
    Reference,
    /// The letters of a [`Consumer`], which decides whether the row moves.
    Consumer,
}

impl Owner {
    /// Returns `None` for the kinds that a move does not find by a key range.
    fn of(kind: RowKind) -> Option<Self> {
        match kind {
            RowKind::Entry | RowKind::MissingSha256 | RowKind::Parent | RowKind::Detached => {
                Some(Self::Directory)
            }
            RowKind::LastEvent
            | RowKind::StoresEvents
            | RowKind::EventSummary
            | RowKind::Changes
            | RowKind::EventBlock
            | RowKind::Activities
            | RowKind::LateChecksum
            | RowKind::UploadResource
            | RowKind::Usage => Some(Self::Association),
            RowKind::PublishedUpload => Some(Self::LogAndAssociation),
            RowKind::Reference => Some(Self::Reference),
            RowKind::Consumer => Some(Self::Consumer),
            // These rows move one by one: `Committer::upload_keys` lists them.
            RowKind::ResumableUpload => None,
            // These rows describe the node's own logs and blobs.
            RowKind::Position | RowKind::Blob | RowKind::LiveBytes | RowKind::ScrubPosition => None,
        }
    }

    fn of_key(key: &[u8]) -> Option<Self> {
        Self::of(RowKind::of(key)?)
    }
}

/// Kind of a row that can contain extents of blobs.
#[derive(Clone, Copy)]
pub(crate) enum ContentRow {
    Entry,
    ResumableUpload,
    UploadResource,
}

impl ContentRow {
    /// Returns `None` if the row with this key never contains extents.
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        match RowKind::of(key)? {
            RowKind::Entry => Some(Self::Entry),
            RowKind::ResumableUpload => Some(Self::ResumableUpload),
            RowKind::UploadResource => Some(Self::UploadResource),
            RowKind::MissingSha256
            | RowKind::Parent
            | RowKind::Detached
            | RowKind::LastEvent
            | RowKind::StoresEvents
            | RowKind::EventSummary
            | RowKind::Changes
            | RowKind::EventBlock
            | RowKind::Activities
            | RowKind::LateChecksum
            | RowKind::Usage
            | RowKind::PublishedUpload
            | RowKind::Reference
            | RowKind::Consumer
            | RowKind::Position
            | RowKind::Blob
            | RowKind::LiveBytes
            | RowKind::ScrubPosition => None,
        }
    }
}

/// First key, and the first one after the range.
pub type KeyRange = (Vec<u8>, Vec<u8>);
/// Keys with their values, in order.
pub(crate) type RowList = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the range of the keys with a prefix, which begins with a letter.
#[must_use]
pub fn with_prefix(prefix: Vec<u8>) -> KeyRange {
    let mut end = prefix.clone();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    end.last_mut().into_iter().for_each(|last| *last += 1);
    (prefix, end)
}

/// Returns the range with one key.
pub(crate) fn only(key: Vec<u8>) -> KeyRange {
    let end = [key.as_slice(), &[0]].concat();
    (key, end)
}

/// Returns the position of the association in the key of a row that moves with it.
fn association_offset(key: &[u8]) -> Option<usize> {
    match Owner::of_key(key)? {
        Owner::LogAndAssociation | Owner::Reference => Some(2),
        Owner::Consumer => Consumer::of(key)
            .filter(|consumer| consumer.moves())
            .map(Consumer::prefix_bytes),
        Owner::Association => Some(1),
        Owner::Directory => None,
    }
}

/// Returns the association that a key names, if its row moves with it.
pub(crate) fn association_of(key: &[u8]) -> Option<AssociationId> {
    Some(AssociationId::split_from(key.get(association_offset(key)?..)?)?.0)
}

/// Returns the directory that a key names, unless that is the one with all roots.
pub(super) fn directory_of(key: &[u8]) -> Option<DirId> {
    let directory = Id(*key.get(1..)?.first_chunk()?);
    (Owner::of_key(key) == Some(Owner::Directory) && directory != ROOTS).then_some(directory)
}

/// Returns the beginning of a key up to the end of its association or directory.
pub(crate) fn prefix_of(key: &[u8]) -> &[u8] {
    let offset = association_offset(key).or_else(|| directory_of(key).map(|_| 1));
    offset.and_then(|offset| key.get(..offset + 16)).unwrap_or(key)
}

/// Returns the range with the root directory and the bin.
#[must_use]
pub fn roots_of(association: AssociationId) -> KeyRange {
    with_prefix(keys::row(ROOTS, &root_name(association)))
}

/// Returns the ranges of the rows that name an association in a log.
pub(crate) fn association_ranges(association: AssociationId, log: u8) -> impl Iterator<Item = KeyRange> {
    let mut fronts: Vec<Vec<u8>> = Vec::new();
    for &kind in RowKind::ALL {
        match Owner::of(kind) {
            Some(Owner::Association) => fronts.push(vec![kind.byte()]),
            Some(Owner::LogAndAssociation) => fronts.push(vec![kind.byte(), log]),
            Some(Owner::Reference) => fronts.extend(crate::references::KINDS.map(|of| vec![kind.byte(), of])),
            Some(Owner::Consumer) => {
                let consumers = Consumer::ALL.iter().filter(|consumer| consumer.moves());
                fronts.extend(consumers.map(|consumer| consumer.key(&[])));
            }
            Some(Owner::Directory) | None => {}
        }
    }
    fronts
        .into_iter()
        .map(move |front| with_prefix([front.as_slice(), association.as_bytes()].concat()))
        .chain([roots_of(association)])
}

/// Returns the ranges of the rows that name a directory.
pub(super) fn directory_ranges(directory: DirId) -> impl Iterator<Item = KeyRange> {
    RowKind::ALL
        .iter()
        .filter(|kind| Owner::of(**kind) == Some(Owner::Directory))
        .map(move |kind| with_prefix([kind.prefix(), &directory.0].concat()))
}

/// Replaces the log that a key names. Nodes may have different numbers of logs.
pub(super) fn set_log(key: &mut [u8], log: u8) {
    if Owner::of_key(key) == Some(Owner::LogAndAssociation)
        && let Some(named) = key.get_mut(1)
    {
        *named = log;
    }
}

/// Returns the extents to which a row refers.
pub(crate) fn extents_in(key: &[u8], value: &[u8]) -> Result<Vec<Extent>, StoreError> {
    let file = match ContentRow::of(key) {
        Some(ContentRow::Entry) => match Row::decode(value)? {
            Row::File(file) => Some(file),
            Row::Dir(_) => return Ok(Vec::new()),
        },
        Some(ContentRow::ResumableUpload) => ResumableUpload::decode(value).map(|upload| upload.row),
        Some(ContentRow::UploadResource) => UploadResource::decode(key, value).map(|upload| upload.row),
        None => return Ok(Vec::new()),
    };
    file.map(|file| file.extents).ok_or_else(invalid_upload)
}

pub(crate) fn invalid_upload() -> StoreError {
    StoreError::Damaged("cannot read a resumable upload: its row is invalid".to_owned())
}

/// Reads the first rows of a range, and moves its beginning behind them. An empty range is at its end.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn take_rows(view: &dyn View, (from, to): &mut KeyRange) -> Result<RowList, StoreError> {
    let (mut rows, mut bytes, mut next) = (Vec::new(), 0, None);
    view.scan(from, to, &mut |key, value| {
        if rows.len() >= MOVE_STEP_COUNT || bytes >= MOVE_STEP_BYTES {
            next = Some(key.to_vec());
        } else {
            bytes += key.len() + value.len();
            rows.push((key.to_vec(), value.to_vec()));
        }
        continue_if(next.is_none())
    })?;
    *from = next.unwrap_or_else(|| to.clone());
    Ok(rows)
}

/// Returns all directories of an association, also detached ones, each after one that leads to it.
pub(crate) async fn directories_of(
    view: &dyn View,
    association: AssociationId,
) -> Result<Vec<DirId>, StoreError> {
    let arrived = Consumer::ArrivedDirectory.range_of(association);
    let mut starts = vec![roots_of(association), RowKind::Detached.range(), arrived];
    // The directories of an unfinished copy are of different times, and may contain each other.
    let (mut found, mut seen, mut listed, mut work) = (Vec::new(), HashSet::default(), 0, 0);
    while let Some(mut range) = starts.pop().or_else(|| {
        listed += 1;
        found
            .get(listed - 1)
            .map(|directory| keys::rows_after(*directory, None))
    }) {
        while range.0 < range.1 {
            let rows = take_rows(view, &mut range)?;
            work += 1 + rows.len();
            for (key, value) in rows {
                let directory = if RowKind::Entry.owns(&key) {
                    RowRef::new(&value)?.directory()
                } else if RowKind::Detached.owns(&key) && value != association.as_bytes() {
                    None
                } else {
                    key.last_chunk().copied().map(Id)
                };
                found.extend(directory.filter(|directory| seen.insert(*directory)));
            }
            if work >= MOVE_STEP_COUNT {
                work = 0;
                uring::yield_now().await;
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_move_in_a_fixed_order() {
        let ranges = association_ranges(AssociationId::NIL, 0);
        let mut letters: Vec<u8> = ranges.map(|(from, _)| from[0]).collect();
        letters.dedup();
        assert_eq!(letters, b"efghijkuycrwt");
        // `q` must be last: after a crash, erasing finds the directory's other rows through it.
        let letters: Vec<u8> = directory_ranges(Id([1; 16])).map(|(from, _)| from[0]).collect();
        assert_eq!(letters, b"txdq");
    }
}
