//! Ranges of keys in which a scan has searched long and found no row. Later scans skip them.
//!
//! Until a compaction, a removed row leaves a tombstone that each scan must pass. fjall does not report tombstones, so
//! the time of a search decides if its range is worth remembering. The time never affects which rows a scan finds.
//!
//! Without these ranges, each poll of an empty inbox would pass the tombstones of all files that have left it. Forcing
//! a compaction would rewrite other rows too.
//!
//! # Ensures
//!
//! No range hides a row. A set of ranges belongs to one state of the LSM tree, whose rows never change. The next state
//! gets a copy without the keys that were written, and nothing is stored on the disk.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_tree::{ViewError, Visit};
use fjall::Slice;
use parking_lot::RwLock;

use super::row_table::RowTable;

/// Time that a range must save, since skipping it takes a seek: some 200 tombstones.
///
/// Unit tests remember every range.
const COST_MIN: Duration = Duration::from_nanos(if cfg!(test) { 1 } else { 100_000 });
/// Number of ranges at which all are forgotten. They usually take under 1 MiB.
const RANGES_MAX_COUNT: usize = 4096;
/// Longest bound of a range. Keys of directory entries are shorter, but a client's cursor may not be.
const KEY_MAX_BYTES: usize = 512;

#[derive(Clone)]
struct EmptyRange {
    keys: Range<Slice>,
    /// Estimated time of a search through the range.
    cost: Duration,
}

/// Ranges without rows, by their ends. They neither overlap nor touch.
#[derive(Default)]
pub(super) struct EmptyRanges(RwLock<BTreeMap<Vec<u8>, EmptyRange>>);

impl EmptyRanges {
    /// Returns the ranges that are still empty once a table is added to the tree.
    pub(super) fn after(&self, table: &RowTable) -> Self {
        let known: Vec<_> = self.0.read().values().cloned().collect();
        let left = Self::default();
        for EmptyRange { keys, cost } in known {
            // The parts share the cost, so a range that fills with rows disappears.
            let written = table.keys_with_values(&keys.start, &keys.end);
            let cost = cost / u32::try_from(written.len() + 1).unwrap_or(u32::MAX);
            if cost < COST_MIN {
                continue;
            }
            let mut start = keys.start;
            for key in written {
                left.remember(&start, &key, cost);
                start = successor(&key);
            }
            left.remember(&start, &keys.end, cost);
        }
        left
    }

    /// Visits the rows of a range. `read` returns the rows of each part that may have some.
    pub(super) fn scan<R: DoubleEndedIterator<Item = Result<(Slice, Slice), ViewError>>>(
        &self,
        (from, to): (&[u8], &[u8]),
        is_back: bool,
        read: impl Fn(&[u8], &[u8]) -> R,
        visit: &mut Visit<'_>,
    ) -> Result<(), ViewError> {
        // `None` stands for the bound of the scan.
        let note_search = |last: Option<&[u8]>, found: Option<&[u8]>, cost: Duration| {
            if cost >= COST_MIN {
                let (lower, upper) = if is_back { (found, last) } else { (last, found) };
                self.remember(
                    lower.map(successor).as_deref().unwrap_or(from),
                    upper.unwrap_or(to),
                    cost,
                );
            }
        };
        let mut rest = Slice::new(from)..Slice::new(to);
        let (mut last, mut since) = (None::<Slice>, clock::monotonic());
        while let Some(part) = self.take_unknown(&mut rest, is_back) {
            let mut rows = read(&part.start, &part.end);
            while let Some(row) = if is_back { rows.next_back() } else { rows.next() } {
                let (key, value) = row?;
                note_search(last.as_deref(), Some(&key), clock::monotonic() - since);
                if visit(&key, &value).is_break() {
                    return Ok(());
                }
                (last, since) = (Some(key), clock::monotonic());
            }
        }
        note_search(last.as_deref(), None, clock::monotonic() - since);
        Ok(())
    }

    /// Cuts the next part that may have rows from the rest of a scan.
    fn take_unknown(&self, rest: &mut Range<Slice>, is_back: bool) -> Option<Range<Slice>> {
        let ranges = self.0.read();
        while !rest.is_empty() {
            let overlaps = |keys: &&Range<Slice>| keys.start < rest.end && rest.start < keys.end;
            let border: &[u8] = if is_back { &rest.end } else { &rest.start };
            let above = ranges.range::<[u8], _>((Excluded(border), Unbounded)).next();
            let mut nearest = above.map(|(_, range)| &range.keys).filter(overlaps);
            if is_back && nearest.is_none() {
                let below = ranges.range::<[u8], _>((Unbounded, Included(border))).next_back();
                nearest = below.map(|(_, range)| &range.keys).filter(overlaps);
            }
            let mut part = rest.clone();
            match nearest.cloned() {
                Some(empty) if is_back => (rest.end, part.start) = (empty.start, empty.end),
                Some(empty) => (part.end, rest.start) = (empty.start, empty.end),
                None => rest.start = rest.end.clone(),
            }
            if !part.is_empty() {
                return Some(part);
            }
        }
        None
    }

    /// Adds a range without rows, and joins it with those that it overlaps or touches.
    fn remember(&self, from: &[u8], to: &[u8], mut cost: Duration) {
        if from >= to || from.len().max(to.len()) > KEY_MAX_BYTES {
            return;
        }
        let (mut start, mut end) = (Slice::new(from), Slice::new(to));
        let mut ranges = self.0.write();
        while let Some((_, other)) = ranges.range::<[u8], _>((Included(from), Unbounded)).next()
            && other.keys.start <= end
        {
            let other = other.clone();
            ranges.remove::<[u8]>(&other.keys.end);
            (start, end) = (start.min(other.keys.start), end.max(other.keys.end));
            cost = cost.saturating_add(other.cost);
        }
        if ranges.len() >= RANGES_MAX_COUNT {
            ranges.clear();
        }
        ranges.insert(
            end.to_vec(),
            EmptyRange {
                keys: start..end,
                cost,
            },
        );
    }
}

/// Returns the first possible key after a key.
fn successor(key: &[u8]) -> Slice {
    Slice::new(&[key, &[0]].concat())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use super::*;
    use crate::kv::KvBatch;
    use crate::kv::no_rows::EmptyView;

    /// Scans a tree without rows from `a` to `z`, and returns the parts that were read.
    fn parts_read(ranges: &EmptyRanges, is_back: bool) -> Vec<Vec<u8>> {
        let parts = RefCell::new(Vec::new());
        let read = |from: &[u8], to: &[u8]| {
            parts.borrow_mut().push([from, b"-", to].concat());
            let begun = clock::monotonic();
            while clock::monotonic() - begun < 10 * COST_MIN {}
            std::iter::empty()
        };
        ranges
            .scan((b"a", b"z"), is_back, read, &mut |_, _| ControlFlow::Continue(()))
            .unwrap();
        parts.into_inner()
    }

    #[test]
    fn a_second_scan_reads_only_the_keys_that_were_set_since() {
        let (table, mut batch) = (RowTable::over(Arc::new(EmptyView)), KvBatch::default());
        batch.put(b"m".to_vec(), Vec::new());
        batch.delete(b"n".to_vec());
        table.write(batch);
        for is_back in [false, true] {
            let ranges = EmptyRanges::default();
            assert_eq!(parts_read(&ranges, is_back), [b"a-z"]);
            assert_eq!(parts_read(&ranges.after(&table), is_back), [b"m-m\0"]);
            assert_eq!(parts_read(&ranges, is_back).len(), 0);
        }
    }

    #[test]
    fn the_ranges_take_limited_memory() {
        let ranges = EmptyRanges::default();
        ranges.remember(&[0; KEY_MAX_BYTES + 1], b"z", COST_MIN);
        assert!(ranges.0.read().is_empty());
        for key in (0..=RANGES_MAX_COUNT).map(usize::to_be_bytes) {
            ranges.remember(&key, &successor(&key), COST_MIN);
        }
        assert_eq!(ranges.0.read().len(), 1);
    }
}
