//! The rows that belong to an association: those that name it, and those of its directories.

use filegrid_base::uring;
use filegrid_tree::{AssociationId, DirId, Extent, Id, ROOTS, Row, RowRef, View, keys, root_name};
use foldhash::HashSet;

use crate::consumer::CONSUMER;
use crate::kv::continue_if;
use crate::limits::{MOVE_STEP_BYTES, MOVE_STEP_COUNT};
use crate::{Consumer, ResumableUpload, StoreError, UploadResource};

/// First bytes of the keys that continue with an association.
const OF_ASSOCIATION: [u8; 9] = *b"efghijkuy";
/// First bytes of the keys that continue with a directory. `q` leads to the others, so it is last.
const OF_DIRECTORY: [u8; 4] = *b"txdq";

/// First key, and the first one after the range.
pub(crate) type KeyRange = (Vec<u8>, Vec<u8>);
/// Keys with their values, in order.
pub(crate) type RowList = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the range of the keys with a prefix, which begins with a letter.
pub(crate) fn with_prefix(prefix: Vec<u8>) -> KeyRange {
    let mut end = prefix.clone();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    end.last_mut().into_iter().for_each(|last| *last += 1);
    (prefix, end)
}

/// Returns the range with one key.
pub(super) fn only(key: Vec<u8>) -> KeyRange {
    let end = [key.as_slice(), &[0]].concat();
    (key, end)
}

/// Returns the position of the association in the key of a row that moves with it.
fn association_offset(key: &[u8]) -> Option<usize> {
    match *key.first()? {
        b'c' | b'r' => Some(2),
        CONSUMER => Consumer::of(key)
            .filter(|consumer| consumer.moves())
            .map(Consumer::prefix_bytes),
        first => OF_ASSOCIATION.contains(&first).then_some(1),
    }
}

/// Returns the association that a key names, if its row moves with it.
pub(crate) fn association_of(key: &[u8]) -> Option<AssociationId> {
    Some(AssociationId::split_from(key.get(association_offset(key)?..)?)?.0)
}

/// Returns the directory that a key names, unless that is the one with all roots.
pub(super) fn directory_of(key: &[u8]) -> Option<DirId> {
    let (first, rest) = key.split_first()?;
    let directory = Id(*rest.first_chunk()?);
    (OF_DIRECTORY.contains(first) && directory != ROOTS).then_some(directory)
}

/// Returns the beginning of a key up to the end of its association or directory.
pub(super) fn prefix_of(key: &[u8]) -> &[u8] {
    let offset = association_offset(key).or_else(|| directory_of(key).map(|_| 1));
    offset.and_then(|offset| key.get(..offset + 16)).unwrap_or(key)
}

/// Returns the range with the root directory and the bin.
fn roots_of(association: AssociationId) -> KeyRange {
    with_prefix(keys::row(ROOTS, &root_name(association)))
}

/// Returns the ranges of the rows that name an association in a log.
pub(super) fn association_ranges(association: AssociationId, log: u8) -> impl Iterator<Item = KeyRange> {
    let consumers = Consumer::ALL.iter().filter(|consumer| consumer.moves());
    let fronts = OF_ASSOCIATION.map(|first| vec![first]).into_iter();
    fronts
        .chain([vec![b'c', log], vec![b'r', 0], vec![b'r', 1]])
        .chain(consumers.map(|consumer| consumer.key(&[])))
        .map(move |front| with_prefix([front.as_slice(), association.as_bytes()].concat()))
        .chain([roots_of(association)])
}

/// Returns the ranges of the rows that name a directory.
pub(super) fn directory_ranges(directory: DirId) -> [KeyRange; 4] {
    OF_DIRECTORY.map(|first| with_prefix([[first].as_slice(), &directory.0].concat()))
}

/// Replaces the log that a key names. Nodes may have different numbers of logs.
pub(super) fn set_log(key: &mut [u8], log: u8) {
    if let [b'c', named, ..] = key {
        *named = log;
    }
}

/// Returns the extents to which a row refers.
pub(crate) fn extents_in(key: &[u8], value: &[u8]) -> Result<Vec<Extent>, StoreError> {
    let file = match key.first() {
        Some(b't') => match Row::decode(value)? {
            Row::File(file) => Some(file),
            Row::Dir(_) => return Ok(Vec::new()),
        },
        Some(b'p') => ResumableUpload::decode(value).map(|upload| upload.row),
        Some(b'u') => UploadResource::decode(key, value).map(|upload| upload.row),
        _ => return Ok(Vec::new()),
    };
    file.map(|file| file.extents).ok_or_else(invalid_upload)
}

pub(crate) fn invalid_upload() -> StoreError {
    StoreError::Damaged("cannot read a resumable upload: its row is invalid".to_owned())
}

/// Reads the first rows of a range, and moves its beginning behind them. An empty range is at its end.
pub(super) fn take_rows(view: &dyn View, (from, to): &mut KeyRange) -> Result<RowList, StoreError> {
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
pub(super) async fn directories_of(
    view: &dyn View,
    association: AssociationId,
) -> Result<Vec<DirId>, StoreError> {
    let arrived = Consumer::ArrivedDirectory.range_of(association);
    let mut starts = vec![roots_of(association), keys::all(b'q'), arrived];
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
                let directory = match key.first() {
                    Some(b't') => RowRef::new(&value)?.directory(),
                    Some(b'q') if value != association.as_bytes() => None,
                    _ => key.last_chunk().copied().map(Id),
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
