//! Unfinished jobs of a flow, and the one that runs next.
//!
//! The jobs of one path form a *lane*, in which one runs at a time. Pure: the time comes from outside.
//!
//! Flows retry for three days like webhooks, but with shorter pauses: after five seconds and five minutes, a payment
//! would wait half an hour for a server that has restarted.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use filegrid_jobs::OwedFiles;

use crate::job::{FlowJob, FlowJobState, JobId};
use crate::limits::JOBS_MAX_COUNT;

/// Knowledge about the local source of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    /// It was at its path.
    Present,
    /// It is not there, and unread events may name its new path.
    Vanished,
    /// It has no path that the flow takes.
    Gone,
}

#[derive(Debug)]
struct Entry {
    id: JobId,
    /// The job without its delivery.
    job: FlowJob,
    source: Source,
    has_row: bool,
    /// True while an attempt or a request of a person works on the job.
    is_busy: bool,
    /// True if its source was found again meanwhile.
    was_found: bool,
    /// False until the next run of the schedule.
    is_admitted: bool,
    /// True while it waits for another job of its lane.
    is_behind: bool,
    /// True if the partner has a result, or may have one.
    has_sent: bool,
    /// Hash of its path, and its turn there.
    lane: (u64, u64),
}

impl Entry {
    /// Returns the time from which it can run.
    fn due_at(&self) -> Option<i64> {
        let may_run =
            !self.is_busy && self.source != Source::Vanished && self.job.state == FlowJobState::Waiting;
        (may_run && self.is_admitted && !self.is_behind)
            .then(|| self.job.retry_at.unwrap_or(self.job.created_at))
    }
}

/// A job that was taken from the queue, and must be [returned](JobQueue::finish).
#[derive(Debug)]
pub(crate) struct TakenJob {
    pub(crate) id: JobId,
    pub(crate) job: FlowJob,
    pub(crate) is_source_gone: bool,
    /// Earlier jobs of its lane that have begun.
    pub(crate) overtakes: Vec<JobId>,
}

/// Result of the work on a job.
#[derive(Debug)]
pub(crate) enum JobChange {
    Ended,
    Stored(Box<FlowJob>),
    Vanished,
    Unchanged,
}

/// Unfinished jobs of a flow.
#[derive(Debug, Default)]
pub(crate) struct JobQueue {
    /// Jobs by their position in the order of arrival.
    entries: BTreeMap<u64, Entry>,
    orders: HashMap<JobId, u64>,
    /// Times and positions of the jobs that can run.
    due: BTreeSet<(i64, u64)>,
    vanished: Vec<JobId>,
    /// Lanes and positions of all jobs.
    lanes: BTreeSet<((u64, u64), u64)>,
    /// Lanes of the busy jobs.
    busy_lanes: Vec<u64>,
    hashes: RandomState,
    /// Number of admitted jobs that a crash would forget.
    without_row: usize,
}

impl JobQueue {
    pub(crate) fn room(&self) -> usize {
        JOBS_MAX_COUNT.saturating_sub(self.entries.len())
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = JobId> {
        self.orders.keys().copied()
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) fn is_all_stored(&self) -> bool {
        self.without_row == 0
    }

    /// Returns the jobs after a position, with the states that users see.
    pub(crate) fn after(&self, order: u64) -> impl Iterator<Item = (JobId, &FlowJob, FlowJobState)> {
        self.entries.range(order.saturating_add(1)..).map(|(_, entry)| {
            let is_running = entry.is_busy && entry.job.state == FlowJobState::Waiting;
            (
                entry.id,
                &entry.job,
                if is_running {
                    FlowJobState::Running
                } else {
                    entry.job.state
                },
            )
        })
    }

    fn entry(&self, id: JobId) -> Option<&Entry> {
        self.entries.get(self.orders.get(&id)?)
    }

    pub(crate) fn job(&self, id: JobId) -> Option<&FlowJob> {
        self.entry(id).map(|entry| &entry.job)
    }

    /// Returns a job that has not begun: no attempt has stored anything of it.
    pub(crate) fn unbegun(&self, id: JobId) -> Option<&FlowJob> {
        self.entry(id)
            .filter(|entry| !entry.has_row)
            .map(|entry| &entry.job)
    }

    /// Lets a job that has not begun wait for the sender of its source.
    pub(crate) fn postpone(&mut self, id: JobId, until_ms: i64) {
        self.change(id, |entry| {
            (entry.job.retry_at, entry.job.has_waited) = (Some(until_ms), true)
        });
    }

    /// Returns the job that has waited longest, and the beginning of its wait.
    ///
    /// A job that has never failed waits from `delay_ms` after it was found, at the earliest from `earliest_ms`.
    pub(crate) fn oldest_waiting(&self, earliest_ms: i64, delay_ms: i64) -> Option<(i64, &FlowJob)> {
        let waiting = self.entries.values().filter_map(
            |Entry {
                 job,
                 is_busy,
                 is_admitted,
                 ..
             }| {
                // A first attempt may take hours if its file is large.
                let found_at =
                    (!is_busy && *is_admitted).then(|| (job.created_at + delay_ms).max(earliest_ms));
                let since = job.first_failed_at.or(found_at)?;
                (job.state == FlowJobState::Waiting).then_some((since, job))
            },
        );
        waiting.min_by_key(|(since, _)| *since)
    }

    /// Counts the jobs, except those whose sources were withdrawn or replaced.
    pub(crate) fn owed(&self) -> OwedFiles {
        let owed = self.entries.values().filter(|entry| {
            (entry.source != Source::Gone || entry.has_sent) && !entry.job.remote().is_fetched
        });
        OwedFiles {
            count: owed.clone().count() as u64,
            oldest_at: owed
                .map(|Entry { job, .. }| job.local().owed_since.unwrap_or(job.created_at))
                .min(),
        }
    }

    /// Returns the jobs that may succeed even if their sources are gone.
    pub(crate) fn undecided(&self) -> HashSet<JobId> {
        self.entries
            .values()
            .filter(|entry| entry.has_sent || (entry.is_busy && entry.source != Source::Gone))
            .map(|entry| entry.id)
            .collect()
    }

    fn lane(&self, hash: u64) -> impl DoubleEndedIterator<Item = &Entry> {
        let positions = self.lanes.range(((hash, 0), 0)..=((hash, u64::MAX), u64::MAX));
        positions.filter_map(|(_, order)| self.entries.get(order))
    }

    fn earlier<'q>(&'q self, entry: &'q Entry) -> impl Iterator<Item = &'q Entry> {
        self.lane(entry.lane.0).take_while(|other| other.id != entry.id)
    }

    /// Lets a job wait if its lane is not free, and returns true then. A failed job blocks no other.
    pub(crate) fn keep_in_lane(&mut self, id: JobId) -> bool {
        // A remote file must not wait for the retries of its predecessor: the partner may replace it meanwhile.
        let precedes = |other: &Entry| other.job.state == FlowJobState::Waiting && other.job.is_local();
        let is_behind = self.entry(id).is_some_and(|entry| {
            self.busy_lanes.contains(&entry.lane.0) || self.earlier(entry).any(precedes)
        });
        if is_behind {
            // A person may have started it ahead of the schedule.
            let older = self.entry(id).into_iter().flat_map(|entry| self.earlier(entry));
            let unadmitted = older
                .filter(|other| precedes(other))
                .take_while(|other| !other.is_admitted);
            for older in unadmitted.map(|other| other.id).collect::<Vec<_>>() {
                self.change(older, |other| other.is_admitted = true);
            }
            self.change(id, |entry| entry.is_behind = true);
        }
        is_behind
    }

    /// Wakes the next job of a lane in which another one has changed.
    fn advance_lane(&mut self, hash: u64) {
        let next = self
            .lane(hash)
            .find(|entry| entry.is_behind)
            .map(|entry| entry.id);
        if let Some(id) = next {
            self.change(id, |entry| entry.is_behind = false);
        }
    }

    /// Returns the last jobs for a path whose sources were there at the last look.
    pub(crate) fn present_at(&self, path: &str) -> Vec<JobId> {
        let lane = self.lane(self.hashes.hash_one(path)).rev();
        lane.take_while(|entry| entry.source == Source::Present && entry.job.held_as().is_none())
            .map(|entry| entry.id)
            .collect()
    }

    /// Returns an idle job whose source should be at its path, and true if it has begun.
    pub(crate) fn expected(&self, id: JobId) -> Option<(&FlowJob, bool)> {
        let Entry {
            job,
            source,
            is_busy,
            has_row,
            ..
        } = self.entry(id)?;
        let is_elsewhere = job.moved_to.is_some() || job.held_as().is_some();
        (*source == Source::Present && !is_busy && !is_elsewhere).then_some((job, *has_row))
    }

    /// Notes that the source of a job is not at its path.
    pub(crate) fn note_vanished(&mut self, id: JobId) {
        self.change(id, |entry| entry.source = Source::Vanished);
        self.vanished.push(id);
    }

    /// Lets the jobs run that have waited for the schedule. Their times in names are those of the run.
    pub(crate) fn admit(&mut self, now_ms: i64) {
        let waiting = self
            .entries
            .values()
            .filter(|entry| !entry.is_admitted && entry.source == Source::Present);
        for id in waiting.map(|entry| entry.id).collect::<Vec<_>>() {
            self.change(id, |entry| {
                (entry.is_admitted, entry.job.created_at) = (true, now_ms)
            });
        }
    }

    fn change(&mut self, id: JobId, change: impl FnOnce(&mut Entry)) {
        if let Some(mut entry) = self.remove(id) {
            change(&mut entry);
            self.put(entry);
        }
    }

    fn put(&mut self, entry: Entry) {
        self.due.extend(entry.due_at().map(|at| (at, entry.job.order)));
        self.without_row += usize::from(!entry.has_row && entry.is_admitted);
        self.lanes.insert((entry.lane, entry.job.order));
        self.busy_lanes.extend(entry.is_busy.then_some(entry.lane.0));
        self.orders.insert(entry.id, entry.job.order);
        self.entries.insert(entry.job.order, entry);
    }

    fn remove(&mut self, id: JobId) -> Option<Entry> {
        let entry = self.entries.remove(&self.orders.remove(&id)?)?;
        entry.due_at().map(|at| self.due.remove(&(at, entry.job.order)));
        self.without_row -= usize::from(!entry.has_row && entry.is_admitted);
        self.lanes.remove(&(entry.lane, entry.job.order));
        if entry.is_busy
            && let Some(at) = self.busy_lanes.iter().position(|lane| *lane == entry.lane.0)
        {
            self.busy_lanes.swap_remove(at);
        }
        Some(entry)
    }

    fn next_order(&self) -> u64 {
        self.entries.last_key_value().map_or(0, |(order, _)| *order) + 1
    }

    /// Adds a job. One without a row gets the last position.
    pub(crate) fn add(&mut self, id: JobId, mut job: FlowJob, has_row: bool, is_admitted: bool) {
        if !has_row || self.entries.contains_key(&job.order) {
            // Positions stay unique for cursors after the queue was empty.
            job.order = self.next_order().max(job.created_at.unsigned_abs() * 1000);
        }
        let has_sent = job.has_sent();
        job.delivery = None;
        if job.held_as().is_some() {
            self.pass_successors(&job);
        }
        self.put(Entry {
            lane: (self.hashes.hash_one(job.path.as_str()), job.order),
            is_admitted,
            is_behind: false,
            has_sent,
            id,
            job,
            source: Source::Present,
            has_row,
            is_busy: false,
            was_found: false,
        });
    }

    /// Lets a new job of a held version precede the stored jobs of the versions that have replaced it.
    fn pass_successors(&mut self, held: &FlowJob) {
        let is_successor = |other: &&Entry| {
            other.job.held_as() > held.held_as()
                || (other.job.held_as().is_none()
                    && other.job.moved_to.is_none()
                    && other.source == Source::Present)
        };
        let lane = self.lane(self.hashes.hash_one(held.path.as_str())).rev();
        for id in lane
            .take_while(is_successor)
            .map(|other| other.id)
            .collect::<Vec<_>>()
        {
            self.change(id, |other| other.lane.1 = held.order + 1);
        }
    }

    /// Notes where the local source of a job was found. Returns false if there is no such job.
    ///
    /// `whole` is the path of `found` from the root of the tree.
    pub(crate) fn locate(&mut self, id: JobId, found: &FlowJob, whole: &str) -> bool {
        // After an edit the flow searches the directory into which it has moved a failed source.
        if self
            .entry(id)
            .is_some_and(|entry| entry.job.moved_to.as_deref() == Some(whole))
        {
            return true;
        }
        // The bin may have a copy of a held version, which someone restores.
        if found.held_as().is_none() && self.entry(id).is_some_and(|entry| entry.job.held_as().is_some()) {
            return true;
        }
        let Some(mut entry) = self.remove(id) else {
            return false;
        };
        if entry.job.path != found.path {
            self.advance_lane(entry.lane.0);
            (entry.lane, entry.is_behind) = (
                (self.hashes.hash_one(found.path.as_str()), self.next_order()),
                false,
            );
        }
        entry.job.copy_place(found);
        (entry.source, entry.was_found) = (Source::Present, entry.is_busy);
        if !entry.is_busy && entry.job.state == FlowJobState::Failed && entry.job.moved_to.take().is_some() {
            entry.job.restart();
        }
        self.put(entry);
        true
    }

    pub(crate) fn contains(&self, id: JobId) -> bool {
        self.orders.contains_key(&id)
    }

    /// Notes that all events are read, so that vanished sources have no other path.
    ///
    /// A job that has not begun and cannot run, because the flow `is_delayed` or has a schedule, ends here.
    pub(crate) fn confirm_vanished(&mut self, is_delayed: bool) {
        for id in std::mem::take(&mut self.vanished) {
            let Some(mut entry) = self.remove(id) else {
                continue;
            };
            if entry.source == Source::Vanished {
                // Behind a job that waits for its partner, the versions of a device would fill the queue.
                let is_blocked = || {
                    self.lane(entry.lane.0).any(|other| {
                        other.source == Source::Gone
                            && other.has_row
                            && other.job.state == FlowJobState::Waiting
                    })
                };
                if !entry.has_row && !entry.is_busy && (is_delayed || !entry.is_admitted || is_blocked()) {
                    self.advance_lane(entry.lane.0);
                    continue;
                }
                (entry.source, entry.job.retry_at) = (Source::Gone, None);
            }
            self.put(entry);
        }
    }

    /// Ends the pauses of all waiting jobs.
    pub(crate) fn hurry(&mut self) {
        let paused: Vec<_> = self
            .entries
            .values()
            .filter(|entry| entry.job.retry_at.is_some())
            .map(|entry| entry.id)
            .collect();
        for id in paused {
            self.change(id, |entry| entry.job.retry_at = None);
        }
    }

    /// Returns the next job with the time of its attempt.
    pub(crate) fn next(&self, is_ordered: bool) -> Option<(JobId, i64)> {
        let entry = match is_ordered {
            true => {
                let first = self.entries.values().next()?;
                // Its file may have been renamed over that of a later job.
                let mut before = self.earlier(first).filter(|_| first.is_behind);
                before
                    .find(|other| other.job.state == FlowJobState::Waiting)
                    .unwrap_or(first)
            }
            false => self.entries.get(&self.due.first()?.1)?,
        };
        // A first attempt does not wait, even if the clock was set back.
        entry
            .due_at()
            .map(|_| (entry.id, entry.job.retry_at.unwrap_or(0)))
    }

    /// Takes a job for some work; `None` if it is busy or unknown.
    pub(crate) fn take(&mut self, id: JobId) -> Option<TakenJob> {
        let overtakes = self
            .earlier(self.entry(id)?)
            .filter(|other| other.has_row)
            .map(|other| other.id)
            .collect();
        let mut entry = self.remove(id)?;
        let taken = (!std::mem::replace(&mut entry.is_busy, true)).then(|| TakenJob {
            id,
            job: entry.job.clone(),
            is_source_gone: entry.source == Source::Gone,
            overtakes,
        });
        self.put(entry);
        taken
    }

    /// Ends the work on a job. Returns the path at which its source was found meanwhile.
    pub(crate) fn finish(&mut self, id: JobId, change: JobChange) -> Option<String> {
        let mut entry = self.remove(id)?;
        let found = std::mem::take(&mut entry.was_found).then(|| entry.job.path.clone());
        (entry.is_busy, entry.is_behind) = (false, false);
        self.advance_lane(entry.lane.0);
        match change {
            JobChange::Ended => return found,
            JobChange::Stored(mut job) => {
                (entry.has_row, entry.is_admitted, entry.has_sent) = (true, true, job.has_sent());
                job.copy_place(&entry.job);
                entry.job = FlowJob {
                    order: entry.job.order,
                    delivery: None,
                    ..*job
                };
            }
            JobChange::Vanished if found.is_some() && entry.job.held_as().is_some() => {}
            JobChange::Vanished => {
                entry.source = Source::Vanished;
                self.vanished.push(id);
            }
            JobChange::Unchanged => {}
        }
        self.put(entry);
        found
    }
}
