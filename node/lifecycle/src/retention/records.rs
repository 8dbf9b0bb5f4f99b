//! Stored records of rules and their runs, in rows of the local tree.
//!
//! # Layout
//!
//! Keys begin with `w`, `r`, the association (16 bytes) and the ID of the rule (16). Numbers are big endian.
//!
//! | letter | then | value |
//! |---|---|---|
//! | `l` | number of the run (8), number of the list (4) | [`EntryList`] as JSON |
//! | `r` | number of the run (8) | [`StoredRun`] as JSON |
//! | `s` | | [`RuleState`] as JSON |

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::decode;
use filegrid_store::Consumer;
use filegrid_tree::View;
use serde::{Deserialize, Serialize};

use super::settings::RetentionSettings;
use super::walk::RetentionEntry;

const LIST: u8 = b'l';
const RUN: u8 = b'r';
const STATE: u8 = b's';

/// Returns the key of the state of a rule.
pub(super) fn state_row(rule: JobKey) -> Vec<u8> {
    rule.row(Consumer::Retention, &[STATE])
}

/// Returns the key of a run.
pub(super) fn run_row(rule: JobKey, run: u64) -> Vec<u8> {
    rule.row(Consumer::Retention, &[&[RUN][..], &run.to_be_bytes()].concat())
}

/// Returns the key of a list of a run.
pub(super) fn list_row(rule: JobKey, run: u64, list: u32) -> Vec<u8> {
    let rest = [&[LIST][..], &run.to_be_bytes(), &list.to_be_bytes()];
    rule.row(Consumer::Retention, &rest.concat())
}

/// Position of a rule in its schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RuleState {
    /// Time in Unix milliseconds up to which the rule has run as often as it had to.
    pub(super) done_until: i64,
    /// Time of the day and time zone to which this applies.
    pub(super) schedule: String,
    /// Number of the last run; 0 if there is none.
    pub(super) last_run: u64,
    /// True until that run has ended.
    pub(super) is_running: bool,
}

impl RuleState {
    /// Continues with the state of an earlier start.
    ///
    /// An interrupted run is repeated at once, and a missed one is made up for. `is_start` is false for a rule that the
    /// node has not followed while it was running: it has missed nothing.
    pub(super) fn resume(&mut self, was_interrupted: bool, is_start: bool, now_ms: i64) {
        self.is_running = false;
        if was_interrupted {
            self.done_until = 0;
        } else if !is_start {
            self.done_until = now_ms;
        }
    }

    /// Sets the time of the day and the time zone. No run was missed at new ones.
    pub(super) fn set_schedule(&mut self, schedule: String, now_ms: i64) {
        // A clock that was ahead may have left a time in the future.
        if self.schedule != schedule || self.done_until > now_ms {
            (self.schedule, self.done_until) = (schedule, now_ms);
        }
    }
}

/// A run of a rule. Times are Unix milliseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionRun {
    /// Number of the run.
    pub id: String,
    /// Time at which it was begun.
    pub started_at: i64,
    /// Time at which it has ended; `None` while it runs.
    pub ended_at: Option<i64>,
    /// API user that has requested the run; `None` for the schedule.
    pub requested_by: Option<String>,
    /// Number of files that were deleted, moved or archived.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Number of empty directories that were removed.
    pub directories: u64,
    /// Number of files on which the rule could not act.
    pub failed: u64,
    /// Reason why the run has ended early.
    pub error: Option<String>,
    /// False if the run had more entries than its list can have.
    pub is_list_complete: bool,
    /// Settings of the rule at that time.
    pub rule: RetentionSettings,
}

/// A run with the extent of its lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredRun {
    pub(super) run: RetentionRun,
    pub(super) number: u64,
    /// Number of its lists.
    pub(super) lists: u32,
    /// Length of their rows.
    pub(super) list_bytes: usize,
}

/// Some entries of a run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct EntryList {
    /// False if the rule may not have acted on all of them yet.
    pub(super) is_done: bool,
    entries: Vec<StoredEntry>,
}

/// An entry without the first bytes of its path, which are those of the path before.
#[derive(Debug, Serialize, Deserialize)]
struct StoredEntry(usize, String, u64, u64, i64, Option<String>);

impl EntryList {
    pub(super) fn new(entries: &[RetentionEntry], is_done: bool) -> Self {
        let (mut before, mut stored) = ("", Vec::with_capacity(entries.len()));
        for entry in entries {
            // Earlier versions have stored longer paths, which clients cannot use.
            let end = entry.path.floor_char_boundary(PATH_MAX_BYTES);
            let path = entry.path.get(..end).unwrap_or_default();
            let equal = before
                .bytes()
                .zip(path.bytes())
                .take_while(|(one, other)| one == other);
            let shared = path.floor_char_boundary(equal.count());
            let rest = path.get(shared..).unwrap_or_default().to_owned();
            let (version, error) = (entry.version, entry.error.clone());
            stored.push(StoredEntry(shared, rest, version, entry.size, entry.time, error));
            before = path;
        }
        Self {
            is_done,
            entries: stored,
        }
    }

    pub(super) fn into_entries(self) -> Vec<RetentionEntry> {
        let mut path = String::new();
        let entry = |StoredEntry(shared, rest, version, size, time, error)| {
            path.truncate(path.floor_char_boundary(shared));
            path.push_str(&rest);
            RetentionEntry {
                error,
                ..RetentionEntry::new(path.clone(), version, size, time)
            }
        };
        self.entries.into_iter().map(entry).collect()
    }
}

/// Reads all runs of a rule, the oldest first.
pub(super) fn read_runs(view: &dyn View, rule: JobKey) -> Result<Vec<StoredRun>, Error> {
    let mut runs = Vec::new();
    view.scan(&run_row(rule, 0), &run_row(rule, u64::MAX), &mut |_, value| {
        runs.push(decode(value));
        ControlFlow::Continue(())
    })?;
    runs.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use filegrid_jobs::rows::{encode, keys_between, stored_keys};
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
    use filegrid_tree::AssociationId;
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::super::schedule::Schedule;
    use super::*;

    #[test]
    fn a_missed_run_is_made_up_for_once() {
        const HOUR_MS: i64 = 3_600_000;
        let schedule = Schedule::parse("03:00", "UTC").unwrap();
        // The last run was on the first day, and the node was down from then until the fourth one at 10:00.
        let (before_ms, now_ms) = (3 * HOUR_MS, (3 * 24 + 10) * HOUR_MS);
        let next_ms = |was_interrupted, is_start, name: &str| {
            let mut state = RuleState {
                done_until: before_ms,
                schedule: "03:00 UTC".to_owned(),
                last_run: 1,
                is_running: was_interrupted,
            };
            state.resume(was_interrupted, is_start, now_ms);
            state.set_schedule(name.to_owned(), now_ms);
            assert!(!state.is_running);
            schedule.next_after(state.done_until).unwrap()
        };
        let tomorrow_ms = schedule.next_after(now_ms).unwrap();
        assert_eq!(tomorrow_ms, (4 * 24 + 3) * HOUR_MS);
        assert!(next_ms(false, true, "03:00 UTC") <= now_ms);
        assert!(next_ms(true, false, "03:00 UTC") <= now_ms);
        assert_eq!(next_ms(false, false, "03:00 UTC"), tomorrow_ms);
        assert_eq!(next_ms(false, true, "05:00 UTC"), tomorrow_ms);
    }

    #[test]
    fn the_rows_of_each_rule_are_found() {
        let rule = |id| JobKey {
            association: AssociationId::from_u128(1),
            id: Uuid::from_u128(id),
        };
        let (store, mut rows) = (MemoryStore::default(), KvBatch::default());
        for id in 0..3 {
            for run in 0..4 {
                rows.put(list_row(rule(id), run, 0), Vec::new());
                rows.put(list_row(rule(id), run, 1), Vec::new());
            }
            rows.put(state_row(rule(id)), Vec::new());
        }
        store.write(rows).unwrap();
        let view = store.snapshot();
        assert_eq!(
            stored_keys(view.as_ref(), Consumer::Retention).unwrap(),
            (0..3).map(rule).collect()
        );
        let (from, to) = (
            rule(1).row(Consumer::Retention, &[]),
            rule(1).row(Consumer::Retention, &[0xff]),
        );
        assert_eq!(keys_between(view.as_ref(), &from, &to, 100).unwrap().len(), 9);
        assert_eq!(keys_between(view.as_ref(), &from, &to, 5).unwrap().len(), 5);
        let lists = keys_between(
            view.as_ref(),
            &list_row(rule(1), 1, 0),
            &list_row(rule(1), 3, 0),
            100,
        )
        .unwrap();
        assert_eq!(lists.len(), 4);
        assert_eq!(lists.first(), Some(&list_row(rule(1), 1, 0)));
    }

    proptest! {
        #[test]
        fn a_list_is_read_as_written(paths in prop::collection::vec("/[aéè]{0,4}", 0..20), error: bool) {
            let entries: Vec<_> = paths.into_iter().zip(0..).map(|(path, version)| RetentionEntry {
                error: error.then(|| "a".to_owned()),
                ..RetentionEntry::new(path, version, 5, -7)
            }).collect();
            let list: EntryList = decode(&encode(&EntryList::new(&entries, true)).unwrap()).unwrap();
            prop_assert!(list.is_done);
            prop_assert_eq!(list.into_entries(), entries);
        }
    }
}
