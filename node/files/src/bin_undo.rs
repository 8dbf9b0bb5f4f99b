//! Restores everything that one user has deleted or replaced since a time.
//!
//! Each path gets its oldest such entry, so no later state of the accident appears, and no flow delivers one. Shallow
//! paths come first, so a deleted directory returns before the files that had left it earlier.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use filegrid_base::error::Error;
use filegrid_tree::{DeletionKind, Row, Spare, TreePath};
use futures::{StreamExt as _, stream};

use crate::{BinItem, UserBin};

/// Paths of one page, which takes seconds.
const PAGE_COUNT: usize = 5000;
/// Restores in flight, which share their flushes.
const RESTORES_MAX_COUNT: usize = 64;
/// Time by which the version of a file can follow the deletion of the file that it has replaced.
const REPLACEMENT_MAX_MS: i64 = 1000;

/// Entries of an accident.
pub struct Accident<'a> {
    /// The user, as [`BinItem::deleted_by`] names it.
    pub deleted_by: &'a str,
    /// Its beginning in Unix milliseconds.
    pub since_ms: i64,
}

impl Accident<'_> {
    /// Returns true for a file that was written after the beginning.
    fn has_written(&self, item: &BinItem) -> bool {
        item.version >= Some(version_at(self.since_ms))
    }
}

fn version_at(time_ms: i64) -> u64 {
    time_ms.max(0).unsigned_abs().saturating_mul(1000)
}

/// Entries of an accident at one path.
struct PathEntries {
    oldest: BinItem,
    /// The first of the later ones that may have files from before the accident, and their number.
    later: Option<BinItem>,
    later_count: usize,
    /// Time of the last deletion in Unix milliseconds.
    last_ms: i64,
}

impl PathEntries {
    fn add_older(&mut self, item: BinItem, accident: &Accident<'_>) {
        let later = std::mem::replace(&mut self.oldest, item);
        if !accident.has_written(&later) {
            self.later = Some(later);
            self.later_count += 1;
        }
    }
}

/// What happens to an entry.
pub enum Undone {
    /// It returns to a free path.
    Restored,
    /// It returns, and the file at its path goes to the bin.
    Replaced,
    /// It stays in the bin.
    Failed(Error),
}

/// Entries of some paths, in the order of their restores.
pub struct UndoPage {
    /// Each entry with its result.
    pub entries: Vec<(BinItem, Undone)>,
    /// Path after which the next page begins; `None` at the end.
    pub last: Option<TreePath>,
}

impl UserBin<'_> {
    /// Undoes an accident for the next paths after `after`, or only tells what that would do.
    ///
    /// # Errors
    ///
    /// Those of [`UserBin::next`], and [`Error::Unavailable`], after which the same page can be repeated.
    pub async fn undo(
        &self,
        accident: &Accident<'_>,
        after: Option<TreePath>,
        is_preview: bool,
    ) -> Result<UndoPage, Error> {
        let mut oldest = self.find_oldest(accident, after).await?;
        let last = oldest.keys().nth(PAGE_COUNT - 1).map(|(_, path)| path.clone());
        let mut entries = Vec::new();
        while let Some(((depth, _), _)) = oldest.first_key_value() {
            let deeper = oldest.split_off(&(depth + 1, TreePath::root()));
            let level = stream::iter(std::mem::replace(&mut oldest, deeper).into_values());
            let mut results = level
                .map(async |found| (self.undo_entry(&found, accident, is_preview).await, found))
                .buffered(RESTORES_MAX_COUNT);
            while let Some((result, found)) = results.next().await {
                let item = found.oldest;
                match result {
                    Ok(undone) => entries.extend(undone.map(|undone| (item, undone))),
                    Err(error) if matches!(error.plain(), Error::Unavailable { .. } | Error::Fenced) => {
                        return Err(error);
                    }
                    Err(error) => entries.push((item, Undone::Failed(error))),
                }
                if let Some(later) = found.later {
                    let reason = format!(
                        "the bin has {} such entries with this path besides the oldest; restore them to other paths",
                        found.later_count
                    );
                    entries.push((later, Undone::Failed(Error::Conflict(reason))));
                }
            }
        }
        Ok(UndoPage { entries, last })
    }

    /// Returns the oldest entry of the accident for each path of a page, by depth and path.
    async fn find_oldest(
        &self,
        accident: &Accident<'_>,
        after: Option<TreePath>,
    ) -> Result<BTreeMap<(usize, TreePath), PathEntries>, Error> {
        let (after, mut oldest, mut position) =
            (after.map(|path| (path.depth(), path)), BTreeMap::new(), None);
        while let Some(items) = self.next(&mut position, usize::MAX).await? {
            // The newest come first, but a clock that was set back may mix them a little.
            if !items.is_empty() && items.iter().all(|item| item.deletion.time_ms < accident.since_ms) {
                break;
            }
            for item in items {
                let key = (item.path.depth(), item.path.clone());
                if item.deletion.time_ms >= accident.since_ms
                    && item.deleted_by() == accident.deleted_by
                    && item.deletion.kind != DeletionKind::Spare(Spare::Unconfirmed)
                    && Some(&key) > after.as_ref()
                {
                    match oldest.entry(key) {
                        Entry::Occupied(known) => PathEntries::add_older(known.into_mut(), item, accident),
                        Entry::Vacant(free) => {
                            free.insert(PathEntries {
                                last_ms: item.deletion.time_ms,
                                oldest: item,
                                later: None,
                                later_count: 0,
                            });
                        }
                    }
                }
                if oldest.len() > PAGE_COUNT {
                    oldest.pop_last();
                }
            }
        }
        Ok(oldest)
    }

    /// Returns `None` for a version from the accident itself whose path has an earlier file again.
    async fn undo_entry(
        &self,
        found: &PathEntries,
        accident: &Accident<'_>,
        is_preview: bool,
    ) -> Result<Option<Undone>, Error> {
        let item = &found.oldest;
        self.files.pace().await?;
        let undone = match self.files.visible_row(&self.old_path(&item.id)?)? {
            Some(Row::File(present)) if accident.has_written(item) => {
                if item.version > Some(present.version) {
                    return Ok(None);
                }
                // The entry may be the accident's own garbage, and the file a good edit after an earlier undo.
                if found.later.is_some() || present.version > version_at(found.last_ms + REPLACEMENT_MAX_MS) {
                    let reason =
                        "it was written after that time, and a later file has its path; compare the two";
                    return Err(Error::Conflict(reason.to_owned()));
                }
                Undone::Replaced
            }
            Some(Row::File(_)) => Undone::Replaced,
            Some(Row::Dir(_)) if item.deletion.kind != DeletionKind::Emptied => {
                let reason = "a directory has its path; move that away, and undo again";
                return Err(Error::Conflict(reason.to_owned()));
            }
            Some(Row::Dir(_)) | None => Undone::Restored,
        };
        if !is_preview {
            self.restore_over(item.id.clone(), None, true).await?;
        }
        Ok(Some(undone))
    }
}
