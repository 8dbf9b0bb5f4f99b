//! Unused ranges of one piece of memory. Pure.

use std::ops::Range;

/// Disjoint ranges in ascending order, of which no two touch.
pub(super) struct FreeRanges(Vec<Range<usize>>);

impl FreeRanges {
    pub(super) fn new(bytes: usize) -> Self {
        Self(Vec::from_iter(Some(0..bytes)))
    }

    /// Takes the first `bytes` that are free in one piece, so that the ranges in use gather in few pages.
    pub(super) fn take(&mut self, bytes: usize) -> Option<Range<usize>> {
        let index = self.0.iter().position(|free| free.len() >= bytes)?;
        let free = self.0.get_mut(index)?;
        let taken = free.start..free.start + bytes;
        free.start = taken.end;
        if free.start == free.end {
            self.0.remove(index);
        }
        Some(taken)
    }

    /// Returns a range that was taken, or a part of one.
    pub(super) fn give(&mut self, mut range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        let first = self.0.partition_point(|free| free.end < range.start);
        let end = self.0.partition_point(|free| free.start <= range.end);
        for neighbour in self.0.drain(first..end) {
            range = range.start.min(neighbour.start)..range.end.max(neighbour.end);
        }
        self.0.insert(first, range);
    }

    /// Returns the free ranges, shortened to whole pages.
    pub(super) fn whole_pages(&self, page_bytes: usize) -> impl Iterator<Item = Range<usize>> {
        let shorten = move |free: &Range<usize>| {
            free.start.next_multiple_of(page_bytes)..free.end / page_bytes * page_bytes
        };
        self.0.iter().map(shorten).filter(|pages| !pages.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const BYTES: usize = 64;

    proptest! {
        #[test]
        fn ranges_follow_a_map_of_used_bytes(steps in vec((0_u8..3, 1_usize..20), 0..200)) {
            let mut free = FreeRanges::new(BYTES);
            let mut is_used = [false; BYTES];
            let mut taken: Vec<Range<usize>> = Vec::new();
            for (action, number) in steps {
                if action == 0 || taken.is_empty() {
                    let first = is_used.windows(number).position(|bytes| !bytes.contains(&true));
                    let range = free.take(number);
                    prop_assert_eq!(range.clone(), first.map(|start| start..start + number));
                    range.iter().for_each(|range| is_used[range.clone()].fill(true));
                    taken.extend(range);
                } else {
                    let mut range = taken.swap_remove(number % taken.len());
                    if action == 1 {
                        let middle = range.start.midpoint(range.end);
                        taken.push(range.start..middle);
                        range.start = middle;
                    }
                    is_used[range.clone()].fill(false);
                    free.give(range);
                }
                let pages = free.whole_pages(8).flat_map(|pages| pages.step_by(8));
                let unused = (0..BYTES).step_by(8).filter(|start| !is_used[*start..][..8].contains(&true));
                prop_assert_eq!(Vec::from_iter(pages), Vec::from_iter(unused));
            }
        }
    }
}
