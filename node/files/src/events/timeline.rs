//! Timeline of a file: the names that it has had, and those of its copies and results.
//!
//! A search of the history finds events by their paths. So the names come first, each with the period in which it
//! means this file. From a name, the search follows moves back to the earlier names, and forward to the later ones.
//!
//! The search uses paths because the summaries of the blocks already contain them, and old events have no ID of their
//! file.

use std::ops::RangeInclusive;

use filegrid_base::history::{Activity, ActivityKind, Record};
use filegrid_store::{PathHint, Probe};
use filegrid_tree::{EventKind, TreePath};

use crate::limits::TIMELINE_NAMES_MAX_COUNT;

/// Time by which an activity may follow its change. The periods of two names overlap by this much.
const ACTIVITY_LAG_MS: i64 = 1000;

/// Path of the tree in a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) path: TreePath,
    times_ms: RangeInclusive<i64>,
    direction: Direction,
}

/// Direction in which the search has arrived at a name, and continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Both,
    Earlier,
    Later,
}

/// Event by which a file has got another path, or has caused a file there.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) from: TreePath,
    pub(super) to: TreePath,
    time_ms: i64,
    is_move: bool,
}

impl Name {
    /// Returns the name that a reader has asked for. It stands for each file that has ever had this path.
    pub(super) fn asked(path: TreePath) -> Self {
        Self {
            path,
            times_ms: i64::MIN..=i64::MAX,
            direction: Direction::Both,
        }
    }

    pub(super) fn hint(&self) -> PathHint {
        PathHint {
            directory: self.path.parent().unwrap_or_default().to_string(),
            name: self.path.name().map(str::to_owned),
        }
    }

    /// Returns the probe for the events that lead to this name, or away from it.
    pub(super) fn probe(&self, since_ms: i64) -> Probe {
        let moves = [
            EventKind::FileMoved,
            EventKind::FileMovedOver,
            EventKind::DirectoryMoved,
        ]
        .map(|kind| kind as u8);
        let uses = [ActivityKind::FileCopied, ActivityKind::FlowSucceeded].map(|kind| kind as u8);
        let times_ms = since_ms.max(*self.times_ms.start())..=*self.times_ms.end();
        let mut probe = Probe::new(times_ms, moves.into_iter().chain(uses));
        probe.allow_paths(&self.hint());
        probe
    }

    /// Returns true if an event concerns the file under this name.
    pub(super) fn has(&self, record: &Record<'_>) -> bool {
        let has_contents = EventKind::from_number(record.kind).is_some_and(EventKind::has_contents);
        let concerns = |path: &&str| {
            let rest = self
                .path
                .as_str()
                .strip_prefix(*path)
                .filter(|_| !path.is_empty());
            rest.is_some_and(|rest| rest.is_empty() || (has_contents && rest.starts_with('/')))
        };
        self.times_ms.contains(&record.time_ms) && [record.path, record.from].iter().any(concerns)
    }

    /// Returns the step of an event that the probe admits, with the paths of this file.
    pub(super) fn step_in(&self, record: &Record<'_>) -> Option<Step> {
        let activity = Activity::of(record);
        let (from, to) = match activity {
            None => (TreePath::from_walk(record.from), TreePath::from_walk(record.path)),
            Some(copy) if copy.kind == ActivityKind::FileCopied => (
                TreePath::from_walk(copy.path),
                TreePath::from_walk(copy.other_path),
            ),
            Some(job) => (TreePath::from_walk(job.other_path), local_result(&job)?),
        };
        let below = self
            .path
            .strip_prefix(&from)
            .or_else(|| self.path.strip_prefix(&to))?;
        let (from, to) = (from.join(&below), to.join(&below));
        (from != to).then_some(Step {
            from,
            to,
            time_ms: record.time_ms,
            is_move: activity.is_none(),
        })
    }

    /// Limits the period by the steps of this name, and returns the names to which they lead.
    pub(super) fn follow(&mut self, mut steps: Vec<Step>) -> Vec<Self> {
        steps.sort_by_key(|step| std::cmp::Reverse(step.time_ms));
        let (mut arrivals, mut departures): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|step| step.to == self.path);
        let (mut start, mut end) = (*self.times_ms.start(), *self.times_ms.end());
        match self.direction {
            Direction::Both => {}
            Direction::Earlier => {
                // What was here before the last arrival or departure is another file.
                let left_ms = departures
                    .iter()
                    .find(|step| step.is_move && step.time_ms < end)
                    .map(|step| step.time_ms + 1);
                start = start.max(left_ms.unwrap_or(start));
                arrivals.retain(|step| step.time_ms >= start);
                arrivals.truncate(1);
                start = arrivals.first().map_or(start, Step::earliest_ms);
                departures.clear();
            }
            Direction::Later => {
                end = departures
                    .iter()
                    .rfind(|step| step.is_move)
                    .map_or(end, |step| step.time_ms);
                departures.retain(|step| step.time_ms <= end);
                arrivals.clear();
            }
        }
        self.times_ms = start..=end;
        let earlier = arrivals.into_iter().map(|step| Self {
            times_ms: i64::MIN..=step.time_ms,
            path: step.from,
            direction: Direction::Earlier,
        });
        let later = departures.into_iter().map(|step| Self {
            times_ms: step.earliest_ms()..=i64::MAX,
            path: step.to,
            direction: Direction::Later,
        });
        let half = TIMELINE_NAMES_MAX_COUNT / 2;
        earlier.take(half).chain(later.take(half)).collect()
    }
}

impl Step {
    /// Returns the earliest time at which the file can have appeared at its new path.
    fn earliest_ms(&self) -> i64 {
        if self.is_move {
            self.time_ms
        } else {
            self.time_ms - ACTIVITY_LAG_MS
        }
    }
}

/// Returns the first result of a job, if that is in the tree.
fn local_result(job: &Activity<'_>) -> Option<TreePath> {
    let facts: serde_json::Value = serde_json::from_str(job.facts).ok()?;
    let is_local = facts.get("target").is_none_or(serde_json::Value::is_null) && !job.other_path.is_empty();
    let path = facts.pointer("/results/0/path")?.as_str().filter(|_| is_local)?;
    Some(TreePath::from_walk(job.path).join(&TreePath::from_walk(path)))
}
