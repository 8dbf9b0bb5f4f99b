//! The starts through which a replica has come to its state.
//!
//! Two replicas find by them where they have parted. Sequences alone do not tell that: a replica that returns from a
//! snapshot uses the same ones for other changes.

use std::path::{Path, PathBuf};

use filegrid_journal::codec::records;
use filegrid_tree::View;
use serde::{Deserialize, Serialize};

use crate::committer::applied_position;
use crate::limits::LINEAGE_SEQUENCES_MAX_COUNT;
use crate::log::{BATCH_HEADER_BYTES, BatchHeader, RecordKind};
use crate::{StoredFiles, record_payload};

/// Greatest number of starts in a lineage.
const STARTS_MAX_COUNT: usize = 64;
/// Batches that the search for the last change reads. Jobs and compaction write batches without one.
const SEARCHED_BATCHES_MAX_COUNT: usize = 20_000;

/// A start of a primary that has served clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedStart {
    /// Random number of the start.
    pub nonce: u64,
    /// Last sequence of each log before the first change of this start.
    pub sequences: Vec<u64>,
    /// True if the operator has chosen this primary, and accepted the loss of what it lacks.
    pub is_forced: bool,
}

/// The last starts of a group, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    starts: Vec<ServedStart>,
    /// True if a later start has begun to recover the logs, which applies unconfirmed changes to the rows.
    is_recovering: bool,
}

/// State of a replica, as far as a comparison needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaPosition {
    /// Its starts.
    pub lineage: Lineage,
    /// Last sequence of each log.
    pub sequences: Vec<u64>,
}

/// End of a log that no committer has open.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogTail {
    /// Last sequence in the log.
    pub end: u64,
    /// A sequence up to which all replicas in sync had the log.
    confirmed: u64,
}

impl Lineage {
    /// Returns true if no start is known, as on a node without groups, or after a primary of version 0.3.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// Returns true if the last start that has served clients has this nonce.
    #[must_use]
    pub fn ends_with(&self, nonce: u64) -> bool {
        self.starts.last().is_some_and(|start| start.nonce == nonce)
    }

    pub(crate) fn begin_recovery(&mut self) {
        self.is_recovering = !self.is_empty();
    }

    pub(crate) fn add(&mut self, start: ServedStart) {
        let max_count = STARTS_MAX_COUNT.min(LINEAGE_SEQUENCES_MAX_COUNT / start.sequences.len().max(1));
        self.starts.push(start);
        self.starts.drain(..self.starts.len().saturating_sub(max_count));
        self.is_recovering = false;
    }

    /// Returns the position up to which the changes of a replica are surely confirmed.
    ///
    /// `tree` shows its rows, which contain a change only after all replicas in sync have it.
    #[must_use]
    pub fn confirmed(self, tails: &[LogTail], tree: Option<&dyn View>) -> ReplicaPosition {
        let last = self.starts.last();
        let mut sequences = last.map(|start| start.sequences.clone()).unwrap_or_default();
        let tree = tree.filter(|_| !self.is_recovering);
        for ((sequence, tail), log) in sequences.iter_mut().zip(tails).zip(0..=u8::MAX) {
            let applied = tree.and_then(|tree| applied_position(tree, log).ok().flatten());
            let applied = applied.map_or(0, |position| position.sequence);
            *sequence = tail.confirmed.max(applied).max(*sequence);
        }
        ReplicaPosition {
            lineage: self,
            sequences,
        }
    }
}

impl ReplicaPosition {
    /// Returns true if this replica has changes that the other lacks, and nobody has given them up.
    #[must_use]
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.lineage.starts, &other.lineage.starts);
        let (Some(_), Some(their_first)) = (own.first(), theirs.first()) else {
            return false;
        };
        let place_of = |start: &ServedStart| theirs.iter().position(|their| their.nonce == start.nonce);
        let common =
            (own.iter().enumerate().rev()).find_map(|(index, start)| Some((index, place_of(start)?)));
        let later = theirs.iter().skip(common.map_or(0, |(_, place)| place + 1));
        if later.clone().any(|start| start.is_forced) {
            return false;
        }
        let exceeds = |ends: &[u64]| self.sequences.iter().zip(ends).any(|(own, end)| own > end);
        match common {
            Some((index, place)) => exceeds(self.end_of(index)) || exceeds(other.end_of(place)),
            // A replica that has only missed many starts ends before the first one that the other remembers.
            None => exceeds(&their_first.sequences),
        }
    }

    /// Returns the last sequences that this replica has from the start at an index.
    fn end_of(&self, index: usize) -> &[u64] {
        let next = self.lineage.starts.get(index + 1);
        next.map_or(&self.sequences, |next| &next.sequences)
    }
}

impl LogTail {
    /// Reads the last intact batch in the segments of a log. Blocks.
    #[must_use]
    pub fn read(files: &dyn StoredFiles, segments: impl Iterator<Item = PathBuf>) -> Self {
        let tail = batches_from_end(files, segments).next().map(|(header, batch)| {
            let sequences = records::<RecordKind>(&batch).filter_map(|record| Some(record.ok()?.1.sequence));
            Self {
                end: sequences.fold(header.base, u64::max),
                confirmed: header.mark,
            }
        });
        tail.unwrap_or_default()
    }

    /// Returns the time of the last change in the segments of a log, in Unix milliseconds. Blocks.
    ///
    /// `None` if the last batches contain no change.
    #[must_use]
    pub fn last_change_ms(files: &dyn StoredFiles, segments: impl Iterator<Item = PathBuf>) -> Option<i64> {
        let mut batches = batches_from_end(files, segments).take(SEARCHED_BATCHES_MAX_COUNT);
        batches.find_map(|(_, batch)| {
            let all = records::<RecordKind>(&batch).filter_map(|record| Some(record.ok()?.1));
            let last = all.filter(|record| record.kind == RecordKind::Change).last()?;
            Some(record_payload::decode(last.payload)?.change.time)
        })
    }
}

/// Returns the intact batches in the segments of a log, the newest first.
fn batches_from_end(
    files: &dyn StoredFiles,
    segments: impl Iterator<Item = PathBuf>,
) -> impl Iterator<Item = (BatchHeader, Vec<u8>)> {
    let with_generation = |path: PathBuf| Some((read_header(files, &path, 0)?.generation, path));
    let mut segments: Vec<_> = segments.filter_map(with_generation).collect();
    segments.sort_unstable();
    segments.into_iter().rev().flat_map(move |(generation, path)| {
        let (size, mut offset, mut headers) = (files.size(&path).unwrap_or(0), 0, Vec::new());
        while let Some(header) = read_header(files, &path, offset)
            && header.generation == generation
            && offset + u64::from(header.length) <= size
        {
            offset += u64::from(header.padded());
            headers.push(header);
        }
        headers.into_iter().rev().filter_map(move |header| {
            let mut batch = vec![0; header.length as usize];
            files.read_at(&path, &mut batch, header.offset.into()).ok()?;
            header.matches(&batch).then_some((header, batch))
        })
    })
}

fn read_header(files: &dyn StoredFiles, path: &Path, offset: u64) -> Option<BatchHeader> {
    let mut head = [0; BATCH_HEADER_BYTES];
    files.read_at(path, &mut head, offset).ok()?;
    BatchHeader::decode(&head).filter(|header| u64::from(header.offset) == offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the position of a replica with one log. A start is its nonce and its first sequence.
    fn position(starts: &[(u64, u64)], end: u64) -> ReplicaPosition {
        let mut lineage = Lineage::default();
        for &(nonce, sequence) in starts {
            lineage.add(ServedStart {
                nonce,
                sequences: vec![sequence],
                is_forced: nonce == FORCED,
            });
        }
        let sequences = vec![end];
        ReplicaPosition { lineage, sequences }
    }

    const FORCED: u64 = 999;

    fn compare(first: &ReplicaPosition, second: &ReplicaPosition) -> [bool; 2] {
        [first.is_ahead_of(second), second.is_ahead_of(first)]
    }

    #[test]
    fn a_replica_that_has_only_missed_changes_is_behind() {
        let current = position(&[(1, 0), (2, 10)], 20);
        for older in [position(&[(1, 0)], 10), position(&[(1, 0), (2, 10)], 19)] {
            assert_eq!(compare(&current, &older), [true, false]);
        }
        assert_eq!(compare(&current, &current), [false, false]);
    }

    #[test]
    fn further_changes_do_not_hide_what_a_snapshot_lacks() {
        let (restored, kept) = (position(&[(1, 0), (3, 5)], 100), position(&[(1, 0)], 6));
        assert_eq!(compare(&restored, &kept), [true, true]);
        let restarted = position(&[(1, 0), (2, 5)], 6);
        assert_eq!(compare(&restored, &restarted), [true, true]);
    }

    #[test]
    fn a_forced_primary_has_the_last_word() {
        let forced = position(&[(1, 0), (FORCED, 5), (3, 7)], 8);
        assert!(!position(&[(1, 0)], 6).is_ahead_of(&forced));
        assert!(position(&[(1, 0), (FORCED, 5)], 8).is_ahead_of(&forced));
    }

    #[test]
    fn replicas_that_remember_no_common_start_are_compared_too() {
        let starts: Vec<_> = (1..200).map(|nonce| (nonce, nonce * 10)).collect();
        let (current, ancient) = (position(&starts, 5000), position(&starts[..3], 40));
        assert_eq!(current.lineage.starts.len(), STARTS_MAX_COUNT);
        assert_eq!(compare(&current, &ancient), [true, false]);
    }

    #[test]
    fn the_tail_of_a_log_is_not_confirmed() {
        let tails = [LogTail { end: 9, confirmed: 7 }];
        assert_eq!(
            position(&[(1, 3)], 0).lineage.confirmed(&tails, None).sequences,
            [7]
        );
    }
}
