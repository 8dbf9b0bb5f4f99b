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

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::registry::Resource;
use filegrid_store::CONSUMER;
use filegrid_tree::{AssociationId, View, ViewError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::settings::RetentionSettings;
use super::walk::RetentionEntry;

const KIND: u8 = b'r';
const LIST: u8 = b'l';
const RUN: u8 = b'r';
const STATE: u8 = b's';

/// A rule with its association.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RuleKey {
    pub(super) association: AssociationId,
    pub(super) id: Uuid,
}

impl RuleKey {
    pub(super) fn of(resource: &Resource) -> Self {
        Self {
            association: resource.association,
            id: resource.id,
        }
    }

    fn row(self, letter: u8, numbers: &[u8]) -> Vec<u8> {
        let mut key = self.prefix();
        key.push(letter);
        key.extend_from_slice(numbers);
        key
    }

    /// Returns the beginning of the keys of all rows.
    fn prefix(self) -> Vec<u8> {
        let (association, id) = (self.association.as_bytes(), self.id.as_bytes());
        [&[CONSUMER, KIND][..], association, id].concat()
    }

    pub(super) fn state(self) -> Vec<u8> {
        self.row(STATE, &[])
    }

    pub(super) fn run(self, run: u64) -> Vec<u8> {
        self.row(RUN, &run.to_be_bytes())
    }

    pub(super) fn list(self, run: u64, list: u32) -> Vec<u8> {
        self.row(LIST, &[&run.to_be_bytes()[..], &list.to_be_bytes()].concat())
    }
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
            // Moves can create longer paths, which clients cannot use.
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

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| Error::Internal(error.to_string()))
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(bytes)
        .map_err(|error| Error::Damaged(format!("cannot read the record of a retention rule: {error}")))
}

/// Reads a row; `None` if it does not exist.
pub(super) fn read<T: DeserializeOwned>(view: &dyn View, key: &[u8]) -> Result<Option<T>, Error> {
    let mut found = None;
    view.get(key, &mut |value| found = Some(parse(value)))
        .map_err(unreadable)?;
    found.transpose()
}

/// Reads all runs of a rule, the oldest first.
pub(super) fn read_runs(view: &dyn View, rule: RuleKey) -> Result<Vec<StoredRun>, Error> {
    let mut runs = Vec::new();
    view.scan(&rule.run(0), &rule.run(u64::MAX), &mut |_, value| {
        runs.push(parse(value));
        ControlFlow::Continue(())
    })
    .map_err(unreadable)?;
    runs.into_iter().collect()
}

/// Returns at most `max` keys of the lists of the runs from `first` up to but excluding `end`.
pub(super) fn list_keys(
    view: &dyn View,
    rule: RuleKey,
    (first, end): (u64, u64),
    max: usize,
) -> Result<Vec<Vec<u8>>, Error> {
    keys_between(view, &rule.list(first, 0), &rule.list(end, 0), max)
}

/// Returns at most `max` keys of the rows of a rule.
pub(super) fn keys_of(view: &dyn View, rule: RuleKey, max: usize) -> Result<Vec<Vec<u8>>, Error> {
    keys_between(view, &rule.prefix(), &rule.row(u8::MAX, &[]), max)
}

fn keys_between(view: &dyn View, from: &[u8], to: &[u8], max: usize) -> Result<Vec<Vec<u8>>, Error> {
    let mut keys = Vec::new();
    view.scan(from, to, &mut |key, _| {
        if keys.len() >= max {
            return ControlFlow::Break(());
        }
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    })
    .map_err(unreadable)?;
    Ok(keys)
}

/// Returns all rules that have stored rows.
pub(super) fn stored_rules(view: &dyn View) -> Result<BTreeSet<RuleKey>, Error> {
    let mut rules = BTreeSet::new();
    let (mut from, to) = (vec![CONSUMER, KIND], [CONSUMER, KIND + 1]);
    loop {
        let mut found = None;
        view.scan(&from, &to, &mut |key, _| {
            found = rule_of(key);
            ControlFlow::Break(())
        })
        .map_err(unreadable)?;
        let Some(rule) = found else { return Ok(rules) };
        rules.insert(rule);
        // Skips the other rows of the rule.
        from = rule.row(u8::MAX, &[]);
    }
}

fn rule_of(key: &[u8]) -> Option<RuleKey> {
    let (association, rest) = AssociationId::split_from(key.get(2..)?)?;
    Some(RuleKey {
        association,
        id: Uuid::from_bytes(*rest.first_chunk()?),
    })
}

fn unreadable(error: ViewError) -> Error {
    Error::Disk(error.to_string())
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
    use proptest::prelude::*;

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
        let rule = |id| RuleKey {
            association: AssociationId::from_u128(1),
            id: Uuid::from_u128(id),
        };
        let (store, mut rows) = (MemoryStore::default(), KvBatch::default());
        for id in 0..3 {
            for run in 0..4 {
                rows.put(rule(id).list(run, 0), Vec::new());
                rows.put(rule(id).list(run, 1), Vec::new());
            }
            rows.put(rule(id).state(), Vec::new());
        }
        store.write(rows).unwrap();
        let view = store.snapshot();
        assert_eq!(stored_rules(view.as_ref()).unwrap(), (0..3).map(rule).collect());
        assert_eq!(keys_of(view.as_ref(), rule(1), 100).unwrap().len(), 9);
        assert_eq!(keys_of(view.as_ref(), rule(1), 5).unwrap().len(), 5);
        let lists = list_keys(view.as_ref(), rule(1), (1, 3), 100).unwrap();
        assert_eq!(lists.len(), 4);
        assert_eq!(lists.first(), Some(&rule(1).list(1, 0)));
    }

    proptest! {
        #[test]
        fn a_list_is_read_as_written(paths in prop::collection::vec("/[aéè]{0,4}", 0..20), error: bool) {
            let entries: Vec<_> = paths.into_iter().zip(0..).map(|(path, version)| RetentionEntry {
                error: error.then(|| "a".to_owned()),
                ..RetentionEntry::new(path, version, 5, -7)
            }).collect();
            let list: EntryList = parse(&encode(&EntryList::new(&entries, true)).unwrap()).unwrap();
            prop_assert!(list.is_done);
            prop_assert_eq!(list.into_entries(), entries);
        }
    }
}
