//! Periods of which `DATA` knows nothing, by which a node recognizes newer objects.
//!
//! A single node cannot tell if it starts from its last state or from a backup. But versions of files are times. An
//! object with a version between the last change that `DATA` has and the start was written by another copy of it.
//!
//! # Layout
//!
//! `wyh`, log (1): [`DataHistory`] as JSON.
//!
//! `wyi`, association (16): the time of its last move and its [`DataHistory`] until then, as a JSON array.

use std::ops::Range;

use filegrid_base::error::Error;
use filegrid_jobs::rows::read;
use filegrid_store::{Consumer, log_of};
use filegrid_tree::{AssociationId, View};
use serde::{Deserialize, Serialize};

/// Gaps that are remembered. A start without a change since the one before adds none.
const GAPS_MAX_COUNT: usize = 200;
/// Largest difference between the clocks of a target and this node. Stores refuse requests beyond it.
pub const CLOCK_OFFSET_MAX_MS: i64 = 900_000;

/// Versions that a log cannot have created. All are in Unix microseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DataHistory {
    /// Version from which on the log has seen all files, except for those of the gaps.
    known_since: u64,
    /// Periods between a last change and the next start, in order.
    gaps: Vec<Range<u64>>,
    /// Losses of the group for which the log has ended links and skipped events.
    #[serde(skip_serializing_if = "is_zero")]
    pub losses: u32,
    /// Time of the last restore that has returned to an earlier moment on purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returned_at: Option<u64>,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl DataHistory {
    /// Reads the history of a log; `None` before its first start with this version.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn read(view: &dyn View, log: u8) -> Result<Option<Self>, Error> {
        read(view, &Consumer::DataHistory.key(&[&[log]]))
    }

    /// Reads the history of an association: that of its earlier logs until its move, then of its log.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn of(view: &dyn View, association: AssociationId, logs: u8) -> Result<Self, Error> {
        let own = Self::read(view, log_of(association, logs))?.unwrap_or_default();
        let inherited = read(view, &Consumer::InheritedHistory.key(&[association.as_bytes()]))?;
        Ok(match inherited {
            Some((moved, earlier)) => own.after(earlier, moved),
            None => own,
        })
    }

    /// Replaces all that concerns the time before `moved` by another history.
    fn after(mut self, earlier: Self, moved: u64) -> Self {
        self.fill_until(moved);
        self.gaps.splice(..0, earlier.gaps);
        self.returned_at = self.returned_at.max(earlier.returned_at);
        if self.known_since <= moved {
            self.known_since = earlier.known_since;
        }
        self.limit_gaps();
        self
    }

    /// Returns the row by which an association takes this history along if it moves at a time.
    pub fn inherited_row(&self, association: AssociationId, now: u64) -> (Vec<u8>, Option<Vec<u8>>) {
        (
            Consumer::InheritedHistory.key(&[association.as_bytes()]),
            serde_json::to_vec(&(now, self)).ok(),
        )
    }

    /// Returns the row that stores the history of a log.
    #[must_use]
    pub fn row(&self, log: u8) -> (Vec<u8>, Option<Vec<u8>>) {
        // The type always serialises.
        (
            Consumer::DataHistory.key(&[&[log]]),
            serde_json::to_vec(self).ok(),
        )
    }

    /// Returns the history of a log that begins now.
    ///
    /// `known_until` is the time of the last change that the metadata cluster has of a lost log before it.
    #[must_use]
    pub fn begin(now: u64, known_until: Option<u64>) -> Self {
        Self {
            known_since: now,
            gaps: known_until.map(|from| from..now).into_iter().collect(),
            ..Self::default()
        }
    }

    /// Notes a start of the node. `latest` is the highest version that the log has created.
    pub fn note_start(&mut self, latest: u64, now: u64) {
        match self.gaps.last_mut() {
            Some(last) if latest < last.end => last.end = last.end.max(now),
            _ => self.gaps.push(self.known_since.max(latest + 1)..now),
        }
        self.limit_gaps();
    }

    /// Notes that a restore knows nothing of the time between its last round and now.
    pub fn note_loss(&mut self, known_until: u64, now: u64) {
        self.gaps.retain(|gap| gap.start < known_until);
        self.gaps.push(known_until..now);
        self.limit_gaps();
    }

    fn limit_gaps(&mut self) {
        while self.gaps.len() > GAPS_MAX_COUNT {
            self.known_since = self.known_since.max(self.gaps.remove(0).end);
        }
    }

    /// Drops the gaps up to a time, whose objects a recovery has taken.
    pub fn fill_until(&mut self, time: u64) {
        for gap in &mut self.gaps {
            gap.start = gap.start.max(time);
        }
        self.gaps.retain(|gap| !gap.is_empty());
    }

    /// Returns the periods in which only another copy of `DATA` can have created versions, in order.
    #[must_use]
    pub fn gaps(&self) -> &[Range<u64>] {
        &self.gaps
    }

    /// Returns true if only another copy of `DATA` can have created a version.
    #[must_use]
    pub fn is_in_gap(&self, version: u64) -> bool {
        self.gaps.iter().any(|gap| gap.contains(&version))
    }

    /// Returns true if a gap overlaps the times from `from_ms` to `to_ms`, in Unix milliseconds.
    #[must_use]
    pub fn has_gap_between(&self, from_ms: i64, to_ms: i64) -> bool {
        let in_us = |time_ms: i64| u64::try_from(time_ms).unwrap_or(0).saturating_mul(1000);
        let (from, to) = (in_us(from_ms), in_us(to_ms).saturating_add(999));
        self.gaps.iter().any(|gap| gap.start <= to && from < gap.end)
    }

    /// Returns true if an object that has arrived at this time, by the clock of its store, may be of a gap.
    #[must_use]
    pub fn may_be_of_gap(&self, arrived_ms: i64) -> bool {
        self.has_gap_between(
            arrived_ms.saturating_sub(CLOCK_OFFSET_MAX_MS),
            arrived_ms.saturating_add(CLOCK_OFFSET_MAX_MS),
        )
    }

    /// Returns the version from which on the log may lack files of the time before its last start.
    pub(crate) fn last_gap_start(&self) -> u64 {
        self.gaps.last().map_or(self.known_since, |gap| gap.start)
    }

    /// Returns true if the log has seen no file up to a time in Unix milliseconds.
    pub(crate) fn begins_after(&self, time_ms: i64) -> bool {
        u64::try_from(time_ms).unwrap_or(0) < self.known_since / 1000
    }

    /// Returns true if the log has seen the file with a version, and so also its end.
    pub fn knows(&self, version: u64) -> bool {
        version >= self.known_since && !self.is_in_gap(version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_association_that_moves_keeps_its_gaps_and_gets_only_later_ones() {
        let (mut source, mut destination) = (DataHistory::begin(10, None), DataHistory::begin(40, None));
        source.note_start(20, 30);
        destination.note_start(50, 60);
        destination.note_start(80, 90);
        let history = destination.after(source, 70);
        assert_eq!(
            [5, 15, 25, 55, 85].map(|version| history.knows(version)),
            [false, true, false, true, false]
        );
    }

    #[test]
    fn versions_between_the_last_change_and_a_start_are_unknown() {
        let mut history = DataHistory::begin(100, None);
        history.note_start(150, 200);
        // Nothing has changed since the last start.
        history.note_start(150, 300);
        history.note_start(350, 400);
        assert_eq!(history.gaps, [151..300, 351..400]);
        let known = [99, 100, 150, 151, 299, 300, 350, 351, 400].map(|version| history.knows(version));
        assert_eq!(known, [false, true, true, false, false, true, true, false, true]);
        assert!(!history.is_in_gap(99));
        history.fill_until(320);
        assert!(history.knows(200) && history.is_in_gap(360));
    }

    #[test]
    fn forgotten_gaps_do_not_become_known() {
        let mut history = DataHistory::default();
        for start in 1..=2 * GAPS_MAX_COUNT as u64 {
            history.note_start(start * 10 + 1, start * 10 + 10);
        }
        assert_eq!(history.gaps.len(), GAPS_MAX_COUNT);
        assert!(!history.knows(15) && !history.is_in_gap(15));
    }
}
