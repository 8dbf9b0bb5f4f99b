//! Decides when a flow searches for files, and turns events and findings into jobs.
//!
//! A local file becomes a job as soon as it is found, even if the flow is stopped. A run only admits the jobs.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use filegrid_base::error::Error;
use filegrid_common::calendar::DAY_MS;
use filegrid_jobs::{Fault, rows};
use filegrid_store::{Consumer, StoredEvent};
use filegrid_tree::{EventKind, TreePath, View};

use crate::flow::Flow;
use crate::health::Wait;
use crate::held::{self, HELD_STEP_COUNT};
use crate::job::{JobId, RUN_ROW};
use crate::last_listing::LastListing;
use crate::limits::{JOB_BACKOFF, JOBS_MAX_COUNT, RECOUNT_MIN_MS, pause_ms};
use crate::moved_source::MovedSource;
use crate::queue::JobQueue;
use crate::search::{Candidate, Findings, Search, Sight};
use crate::status::SkippedFiles;
use crate::superseded::SummaryTimes;

/// Events that are read without yielding the thread.
const EVENTS_STEP_COUNT: usize = 500;

/// Changes between listings that one upload does not explain, even if it spans two runs.
const CHANGES_MIN_COUNT: u32 = 3;

/// Run of the schedule, or one that a user has requested.
#[derive(Debug, Clone, Copy)]
struct Run {
    started_at: i64,
    /// True after a search that had room for all files.
    is_searched: bool,
    /// True if it has waited for files to settle. Those that still grow are left to the next run.
    has_waited: bool,
}

/// State of the search for a flow's files. Times are in Unix milliseconds.
pub(crate) struct Intake<'a> {
    flow: &'a Flow<'a>,
    /// Sequence of the last event whose file is known.
    cursor: u64,
    pub(crate) has_events: bool,
    /// Time of the next search.
    search_at: Option<i64>,
    /// Jobs that have changed since the running search began; `None` without such a search.
    changed: Option<HashSet<JobId>>,
    /// True if files wait for room in the queue.
    has_more: bool,
    /// Their number at the last search.
    pub(crate) backlog: u64,
    /// True if files have changed since then.
    needs_recount: bool,
    /// Beginning and end of the last search.
    searched: (i64, i64),
    /// True if the flow starts no job, and asks no partner.
    pub(crate) is_delayed: bool,
    /// Name of the last held version that is known.
    last_held: String,
    /// Paths of files that wait for their markers, with the beginning of that wait.
    unannounced: HashMap<String, i64>,
    pub(crate) summaries: SummaryTimes,
    run: Option<Run>,
    /// Time of the next run; 0 if a user has requested one.
    pub(crate) run_at: Option<i64>,
    /// Beginning of the last complete run.
    pub(crate) last_run_at: Option<i64>,
    /// Time from which the next run and search were planned.
    planned_at: i64,
    /// Remote files that may still grow, with the time of their first listing.
    settling: HashMap<JobId, i64>,
    /// Paths of those files, with the time of their first listing and the number of their changes.
    unsettled: HashMap<String, (i64, u32)>,
    /// Time of the next search that forgets absent local files.
    forget_at: i64,
    failures: u32,
    pub(crate) source: MovedSource<'a>,
    /// Jobs that a loss has put in doubt, and that are not uncertain yet.
    pub(crate) doubted: VecDeque<JobId>,
}

impl<'a> Intake<'a> {
    pub(crate) fn open(flow: &'a Flow<'a>, view: &dyn View, last: &LastListing) -> Result<Self, Error> {
        let last_run_at = rows::read(view, &flow.key.row(Consumer::Flow, &[RUN_ROW]))?;
        let (schedule, planned_at) = (
            flow.plan.schedule.as_ref(),
            last_run_at.unwrap_or(flow.resource.created_at),
        );
        Ok(Self {
            flow,
            cursor: 0,
            has_events: false,
            search_at: (!flow.plan.is_fetching()
                || flow.memory.begins_at().is_some()
                || *last != LastListing::default())
            .then_some(0),
            changed: None,
            has_more: false,
            backlog: 0,
            needs_recount: false,
            searched: (0, 0),
            is_delayed: false,
            last_held: String::new(),
            unannounced: last
                .unannounced
                .iter()
                .map(|(since, path)| (path.clone(), *since))
                .collect(),
            summaries: SummaryTimes::default(),
            run: None,
            // Each file that arrives before the first listing after a loss needs a decision.
            run_at: match flow.first_listing_row(view)? {
                Some(_) => Some(0),
                None => schedule.and_then(|schedule| schedule.next_after(planned_at)),
            },
            last_run_at,
            planned_at,
            settling: HashMap::new(),
            unsettled: HashMap::new(),
            forget_at: 0,
            failures: 0,
            source: MovedSource::open(flow, view)?,
            doubted: VecDeque::new(),
        })
    }

    /// Returns true if the queue knows the present path of each local source.
    pub(crate) fn is_current(&self) -> bool {
        !self.has_events && self.search_at.is_none() && self.changed.is_none()
    }

    /// Returns true until the queue has the held versions, which may precede its stored jobs.
    pub(crate) fn lacks_held(&self) -> bool {
        self.flow.plan.settings.every_version && !self.flow.plan.is_fetching() && self.searched.1 == 0
    }

    /// Returns true if there are events that can be read now.
    pub(crate) fn can_read_events(&self) -> bool {
        self.has_events && self.search_at.is_none() && self.changed.is_none() && !self.flow.plan.is_fetching()
    }

    /// Searches as soon as possible, for a user.
    pub(crate) fn request_run(&mut self) {
        match &mut self.run {
            // A run that waits for a dead server, or for files to settle, is as good as a new one.
            Some(run) if self.search_at.is_some() => (self.search_at, run.has_waited) = (Some(0), false),
            _ => self.run_at = Some(0),
        }
    }

    /// Returns the time at which [`Self::begin_search`] has something to do.
    pub(crate) fn next_time(&self) -> Option<i64> {
        let run_at = self
            .run_at
            .filter(|_| !self.is_delayed && self.run.is_none_or(|run| run.is_searched));
        // Counting takes at most a twentieth of the time.
        let (begun, ended) = self.searched;
        let recount_at = self
            .needs_recount
            .then(|| ended + RECOUNT_MIN_MS.max(20 * (ended - begun)));
        let forget_at = (!self.flow.plan.is_fetching() && self.search_at.is_none()).then_some(self.forget_at);
        [self.search_at, run_at, forget_at, recount_at]
            .into_iter()
            .flatten()
            .min()
            .filter(|_| self.changed.is_none() && !(self.is_delayed && self.flow.plan.is_fetching()))
    }

    /// Begins a search if one is due.
    pub(crate) fn begin_search(
        &mut self,
        queue: &JobQueue,
        now_ms: i64,
    ) -> Result<Option<Search<'a>>, Error> {
        // A clock that was ahead has planned too far.
        if std::mem::replace(&mut self.planned_at, now_ms) > now_ms {
            let next = self
                .flow
                .plan
                .schedule
                .as_ref()
                .and_then(|schedule| schedule.next_after(now_ms));
            self.run_at = self.run_at.into_iter().chain(next).min();
            self.search_at = self.search_at.map(|at| at.min(now_ms));
        }
        if self.has_more
            && self.changed.is_none()
            && (queue.room() >= JOBS_MAX_COUNT / 2 || (queue.room() > 0 && !queue.has_waiting()))
        {
            self.search_at.get_or_insert(0);
        }
        if self.next_time().is_none_or(|at| at > now_ms) {
            return Ok(None);
        }
        if !self.is_delayed && self.run_at.is_some_and(|at| at <= now_ms) {
            let schedule = self.flow.plan.schedule.as_ref();
            self.run_at = schedule.and_then(|schedule| schedule.next_after(now_ms));
            self.run = Some(Run {
                started_at: now_ms,
                is_searched: false,
                has_waited: false,
            });
        }
        let forgets = self.flow.plan.is_fetching() || self.forget_at <= now_ms;
        if forgets {
            self.forget_at = now_ms + DAY_MS;
        }
        self.cursor = self.flow.context.events.last(self.flow.key.association)?;
        (self.search_at, self.changed) = (None, Some(HashSet::new()));
        (self.needs_recount, self.searched.0) = (false, now_ms);
        Ok(Some(Search {
            flow: self.flow,
            known: queue.ids().collect(),
            max_count: queue.room(),
            // A disabled flow may be a draft, which must not keep the memory of an equal flow after an edit.
            stores: !self.is_delayed,
            forgets: forgets && !self.is_delayed,
        }))
    }

    /// Notes a change of a job whose source the running search may have seen.
    pub(crate) fn note_changed(&mut self, id: JobId) {
        if let Some(changed) = &mut self.changed {
            changed.insert(id);
        }
    }

    pub(crate) fn fail_search(&mut self, now_ms: i64) {
        self.failures += 1;
        let retry_at = now_ms + pause_ms(&JOB_BACKOFF, self.failures);
        (self.search_at, self.changed) = (Some(retry_at.min(self.run_at.unwrap_or(retry_at))), None);
    }

    /// Returns the beginning of the longest wait for a marker, and the path of that file.
    pub(crate) fn longest_unannounced(&self) -> Option<(i64, String)> {
        let longest = self.unannounced.iter().map(|(path, since)| (*since, path)).min();
        longest.map(|(since, path)| (since, path.clone()))
    }

    /// Returns true if files wait that have no jobs yet.
    pub(crate) fn has_unfinished(&self) -> bool {
        !self.unsettled.is_empty() || !self.unannounced.is_empty()
    }

    /// Returns the faults of those among them that have waited for too long.
    pub(crate) fn overdue(&self, now_ms: i64) -> Vec<Fault> {
        let plan = &self.flow.plan;
        // A remote marker may have come since the last listing.
        let seen_at = if plan.is_fetching() {
            self.searched.1
        } else {
            now_ms
        };
        let mut changing = self.unsettled.iter().filter_map(|(path, (since, changes))| {
            (*changes >= CHANGES_MIN_COUNT).then_some((*since, path.as_str()))
        });
        let mut unannounced = self
            .unannounced
            .iter()
            .map(|(path, since)| (*since, path.as_str()));
        let kinds: [(_, &mut dyn Iterator<Item = (i64, &str)>, _); 2] = [
            (Wait::Changing, &mut changing, now_ms),
            (Wait::Marker, &mut unannounced, seen_at),
        ];
        let faults = kinds.into_iter().filter_map(|(wait, files, at)| {
            let overdue: Vec<_> = files.filter(|(since, _)| plan.is_overdue(*since, at)).collect();
            Some(wait.fault(plan, *overdue.iter().min()?, overdue.len()))
        });
        faults.collect()
    }

    /// Adds the files that a search has found. Returns the numbers of the others.
    pub(crate) fn end_search(
        &mut self,
        found: Findings,
        queue: &mut JobQueue,
        now_ms: i64,
    ) -> Result<SkippedFiles, Error> {
        let (mut skipped, unsettled) = (found.skipped, std::mem::take(&mut self.unsettled));
        let (changed, settle_ms) = (
            self.changed.take().unwrap_or_default(),
            i64::from(self.flow.plan.settings.settle_seconds) * 1000,
        );
        let (earlier, is_local) = (std::mem::take(&mut self.settling), !self.flow.plan.is_fetching());
        let is_run = self.run.is_some_and(|run| !run.is_searched);
        (self.has_more, self.has_events, self.failures) = (false, true, 0);
        (self.last_held, self.searched.1, self.source.needs_check) = (found.last_held, now_ms, true);
        let waited = std::mem::replace(&mut self.unannounced, found.unannounced);
        for (path, since) in self.unannounced.iter_mut().filter(|_| !is_local) {
            *since = waited.get(path).copied().unwrap_or(*since);
        }
        let (mut unseen, mut stale, room) = (queue.ids().collect::<BTreeSet<_>>(), Vec::new(), queue.room());
        for candidate in found.candidates {
            unseen.remove(&candidate.id);
            // Only the end of its job takes a held version away.
            if changed.contains(&candidate.id)
                && (candidate.job.held_as().is_none() || !queue.contains(candidate.id))
            {
                stale.push(candidate.job.path);
                continue;
            }
            let since = earlier.get(&candidate.id).copied().unwrap_or(now_ms).min(now_ms);
            if candidate.must_settle {
                self.settling.insert(candidate.id, since);
            }
            if !candidate.must_settle || now_ms - since >= settle_ms {
                // A remote file is the partner's until a run fetches it.
                if is_local || is_run {
                    self.offer(candidate, queue);
                }
                continue;
            }
            let has_changed = !earlier.contains_key(&candidate.id);
            let known = unsettled.get(&candidate.job.path);
            let (since, changes) = known.map_or((now_ms, 0), |(since, changes)| {
                (*since, changes + u32::from(has_changed))
            });
            skipped.settling += u64::from(changes == 0);
            skipped.changing += u64::from(changes > 0);
            self.unsettled.insert(candidate.job.path, (since, changes));
        }
        self.has_more |= found.has_more;
        let added = room.saturating_sub(queue.room()) as u64;
        self.backlog = if self.has_more {
            found.count.saturating_sub(added)
        } else {
            0
        };
        if is_local {
            stale.iter().try_for_each(|path| self.revisit(path, queue))?;
            self.check_sources(self.flow.context.client.view().as_ref(), unseen, queue)?;
            self.summaries.request(now_ms);
        }
        if is_run {
            queue.admit(now_ms);
        }
        let youngest = self.settling.values().max().map(|since| since + settle_ms);
        if let Some(run) = &mut self.run {
            self.search_at = youngest.filter(|at| *at > now_ms && !run.has_waited);
            run.has_waited |= self.search_at.is_some();
            run.is_searched = !self.has_more && self.search_at.is_none();
        }
        Ok(skipped)
    }

    /// Ends a run whose jobs have all ended or have rows, and returns its time.
    ///
    /// Until that is stored, a restart repeats the run.
    pub(crate) fn end_run(&mut self, queue: &JobQueue) -> Option<i64> {
        let run = self.run.take_if(|run| run.is_searched && queue.is_all_stored())?;
        self.last_run_at = Some(run.started_at);
        self.last_run_at
    }

    fn offer(&mut self, Candidate { id, job, .. }: Candidate, queue: &mut JobQueue) {
        let plan = &self.flow.plan;
        let is_known = if plan.is_fetching() {
            queue.contains(id)
        } else {
            queue.locate(id, &job, plan.source_path(&job.path).as_str())
        };
        if !is_known {
            // No file may overtake those that wait for room.
            self.has_more |= queue.room() == 0;
            if !self.has_more {
                self.doubted.extend(self.flow.loss.doubts(&job).then_some(id));
                queue.add(id, job, false, plan.schedule.is_none());
            }
        }
    }

    /// Adds the versions that were replaced since the last look. They must precede their successors.
    fn offer_held(&mut self, view: &dyn View, queue: &mut JobQueue) -> Result<(), Error> {
        if !self.flow.plan.settings.every_version {
            return Ok(());
        }
        let versions = held::versions_after(view, self.flow.key, &self.last_held)?;
        let has_more = versions.len() == HELD_STEP_COUNT;
        for version in versions {
            self.last_held.clone_from(&version.name);
            self.offer(self.flow.held_candidate(version), queue);
        }
        if has_more {
            (self.has_more, self.search_at) = (true, Some(0));
        }
        Ok(())
    }

    /// Notes which of some local jobs have lost their sources.
    pub(crate) fn check_sources(
        &mut self,
        view: &dyn View,
        jobs: impl IntoIterator<Item = JobId>,
        queue: &mut JobQueue,
    ) -> Result<(), Error> {
        for id in jobs {
            if let Some((job, has_begun)) = queue.expected(id)
                && !self.flow.has_source(view, job, has_begun)?
            {
                queue.note_vanished(id);
                // The view may be ahead of the events, which name the next place of the source.
                self.has_events = true;
            }
        }
        Ok(())
    }

    /// Looks at a local path below `from` without an event.
    pub(crate) fn revisit(&mut self, below: &str, queue: &mut JobQueue) -> Result<(), Error> {
        let view = self.flow.context.client.view();
        self.offer_held(view.as_ref(), queue)?;
        self.visit(view.as_ref(), below, queue)
    }

    fn visit(&mut self, view: &dyn View, below: &str, queue: &mut JobQueue) -> Result<(), Error> {
        self.check_sources(view, queue.present_at(below), queue)?;
        self.unannounced.remove(below);
        match self.flow.look(view, below)? {
            Sight::Owed(candidate) => self.offer(*candidate, queue),
            Sight::Unannounced(since) if self.unannounced.len() < JOBS_MAX_COUNT => {
                self.unannounced.insert(below.to_owned(), since);
            }
            Sight::Unannounced(_) | Sight::Nothing => {}
        }
        Ok(())
    }

    /// Reads the next events, and follows the files that they name.
    pub(crate) fn read_events(&mut self, queue: &mut JobQueue, now_ms: i64) -> Result<(), Error> {
        let context = self.flow.context;
        let page = context
            .events
            .after(self.flow.key.association, self.cursor, EVENTS_STEP_COUNT)?;
        self.cursor = page.events.last().map_or(page.last, |event| event.sequence);
        self.has_events = self.cursor < page.last;
        if page.expired > 0 {
            self.search_at = Some(0);
        }
        let view = context.client.view();
        self.offer_held(view.as_ref(), queue)?;
        page.events
            .iter()
            .try_for_each(|event| self.follow(view.as_ref(), event, queue, now_ms))
    }

    fn follow(
        &mut self,
        view: &dyn View,
        event: &StoredEvent,
        queue: &mut JobQueue,
        now_ms: i64,
    ) -> Result<(), Error> {
        let (flow, plan) = (self.flow, &self.flow.plan);
        let (path, from) = (Some(event.path.as_str()), event.from.as_deref());
        let (is_directory, left, reached) = match event.kind {
            EventKind::DirectoryCreated => (true, None, None),
            EventKind::DirectoryCopied => (true, None, path),
            EventKind::DirectoryMoved => (true, from, path),
            EventKind::DirectoryDeleted => (true, path, None),
            EventKind::FileDeleted | EventKind::PlaceholderDeleted => (false, path, None),
            EventKind::FileCreated
            | EventKind::FileReplaced
            | EventKind::FileMoved
            | EventKind::FileMovedOver
            | EventKind::PlaceholderCreated
            | EventKind::PlaceholderMoved => (false, from, path),
        };
        if is_directory {
            self.source.note(view, event)?;
        }
        for (path, has_left) in [(reached, false), (left, true)] {
            let Some(path) = path.filter(|_| self.search_at.is_none()).map(TreePath::from_walk) else {
                continue;
            };
            if !plan.searches(&path) && !plan.from.starts_with(&path) {
                continue;
            }
            let below = path.strip_prefix(&plan.from).unwrap_or_default();
            if is_directory && has_left {
                // Senders remove many empty directories, and a search for each would be too slow.
                self.needs_recount |= queue.room() < JOBS_MAX_COUNT || self.has_unfinished();
            } else if is_directory {
                self.search_at = Some(0);
            } else if !below.is_root() {
                let below = below.as_str();
                if !has_left || self.unannounced.contains_key(below) || !queue.present_at(below).is_empty() {
                    self.visit(view, below, queue)?;
                }
                for below in plan.announced_by((view, flow.key.association), &path)? {
                    self.visit(view, &below, queue)?;
                }
                if matches!(
                    event.kind,
                    EventKind::FileDeleted | EventKind::FileReplaced | EventKind::FileMovedOver
                ) {
                    self.summaries.request(now_ms);
                }
            }
            self.needs_recount |= self.has_more;
        }
        Ok(())
    }
}
