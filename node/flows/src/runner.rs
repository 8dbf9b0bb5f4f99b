//! A running flow: starts its searches and attempts, and serves the requests of users.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::history::ActivityKind;
use filegrid_jobs::{Job, JobState, Signal, Supervisor, rows};
use filegrid_store::{Consumer, StoreError};
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::json;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::attempt::{Outcome, attempt};
use crate::context::DataAge;
use crate::decision::decide;
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::health::Wait;
use crate::intake::Intake;
use crate::job::{FlowJobState, JOB_ROW, JobId, RUN_ROW, rows_of};
use crate::last_listing::LastListing;
use crate::limits::{COMMITTING_MAX_COUNT, FLOW_BACKOFF, PAGE_COUNT, RUNNING_MAX_COUNT, pause_ms};
use crate::outage::ProbeTimes;
use crate::queue::{JobChange, JobQueue, TakenJob};
use crate::refusal::REFUSED_ENDING;
use crate::search::{Findings, Search};
use crate::settings::IfExists;
use crate::status::{FlowBoard, FlowPreview};
use crate::superseded::{self, Summary};
use crate::{FlowKind, FlowRequest, Reply, is_stopped_by_loss};

/// Time that running jobs get to end before a stop or new settings.
///
/// An interrupted write may be uncertain.
const DRAIN: Duration = Duration::from_secs(3);
/// Longest sleep. The wall clock may be set meanwhile.
const SLEEP_MAX_MS: i64 = 60_000;
/// Pause between two checks if a flow that waits for a recovery or a mirror may begin.
const HELD_PAUSE_MS: i64 = 500;
/// Interval at which a flow with waiting work checks if it is stuck.
const WATCH_INTERVAL_MS: i64 = 1000;

/// Result of some concurrent work.
enum Finished {
    Attempt(JobId, Result<Outcome, Error>),
    Search(Result<Findings, Interruption>),
    Decision(JobId, Result<JobChange, Error>, Reply<()>),
    Summary(Result<Summary, Error>),
    Probe(Result<(), Interruption>),
    Preview,
    Other,
}

/// State of a running flow.
pub(crate) struct Runner<'a> {
    supervisor: &'a Supervisor<FlowKind>,
    job: &'a Job<FlowKind>,
    flow: &'a Flow<'a>,
    intake: Intake<'a>,
    last_listing: LastListing,
    probes: ProbeTimes,
    tasks: FuturesUnordered<LocalBoxFuture<'a, Finished>>,
    /// Number of running attempts.
    running: usize,
    /// True if nothing new may start.
    is_stopped: bool,
    /// True if the last attempt has got through.
    ///
    /// Until then one runs at a time, so that a partner in trouble gets few requests.
    is_proven: bool,
    is_previewing: bool,
    /// True once it is known that the node has neither lost its data nor started from a backup.
    has_current_data: bool,
    /// Number of attempts in a row that must be repeated, and the end of the pause after them.
    failures: (u32, i64),
    /// Time at which the flow has got these settings, or has started.
    opened_at: i64,
    /// Time of the last check for jobs and searches that make no progress.
    watched_at: i64,
    /// End of the last attempt.
    progressed_at: i64,
}

impl<'a> Runner<'a> {
    /// Reads the stored jobs.
    pub(crate) async fn open(
        supervisor: &'a Supervisor<FlowKind>,
        job: &'a Job<FlowKind>,
        flow: &'a Flow<'a>,
        stopped_reason: Option<String>,
    ) -> Result<Self, Error> {
        let context = flow.context;
        let (view, (first, end), mut stored) =
            (context.client.view(), rows_of(flow.key, JOB_ROW), Vec::new());
        let scanned = view.scan(&first, &end, &mut |key, value| {
            stored.extend(JobId::in_key(key).map(|id| (id, rows::decode(value))));
            ControlFlow::Continue(())
        });
        scanned.map_err(StoreError::from)?;
        let mut queue = JobQueue::default();
        for (id, stored) in stored {
            queue.add(id, stored?, true, true);
        }
        // The cause of their pauses may be gone with the old settings, or with the old node.
        queue.hurry();
        let is_stopped = stopped_reason.is_some();
        let (mut board, last_listing) = (
            FlowBoard::new(queue, stopped_reason),
            LastListing::read(flow, view.as_ref())?,
        );
        (board.failing_since, board.last_error) = last_listing.error.clone().filter(|_| !is_stopped).unzip();
        // That was reported before.
        board.stuck_reason = board.last_error.clone().filter(|_| {
            board
                .failing_since
                .is_some_and(|since| flow.plan.is_overdue(since, clock::now_ms()))
        });
        let mut intake = Intake::open(flow, view.as_ref(), &last_listing)?;
        let doubted = board
            .queue
            .after(0)
            .filter(|(_, job, _)| flow.loss.must_report(job));
        intake.doubted.extend(doubted.map(|(id, _, _)| id));
        *job.status() = board;
        Ok(Self {
            supervisor,
            job,
            flow,
            intake,
            last_listing,
            probes: ProbeTimes::default(),
            tasks: FuturesUnordered::new(),
            running: 0,
            is_stopped,
            is_proven: false,
            is_previewing: false,
            has_current_data: false,
            failures: (0, 0),
            opened_at: clock::now_ms(),
            watched_at: 0,
            progressed_at: 0,
        })
    }

    /// Runs until the job must stop, has new settings, or must follow its directory.
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let mut repair = pin!(self.flow.follow_repair().fuse());
        self.probes.due_at = Some(0);
        loop {
            while let Some(signal) = self.job.take_signal() {
                match signal {
                    Signal::Stop | Signal::NewSettings(_) => return self.drain().await,
                    Signal::Events => self.intake.has_events = true,
                    Signal::Request(request) => self.serve(request),
                    Signal::Notice(_) => {}
                }
            }
            let now_ms = clock::now_ms();
            let wake_at = self.start_work(now_ms)?;
            if self.intake.source.needs_restart && self.tasks.is_empty() {
                return Ok(());
            }
            let pause = async {
                match (wake_at - now_ms).min(SLEEP_MAX_MS) {
                    ..=0 => yield_now().await,
                    pause_ms => sleep(Duration::from_millis(pause_ms.unsigned_abs())).await,
                }
            };
            tokio::select! {
                biased;
                Some(finished) = self.tasks.next() => {
                    self.finish(finished)?;
                    while let Some(Some(finished)) = self.tasks.next().now_or_never() {
                        self.finish(finished)?;
                    }
                    // Attempts that end without waiting must not keep the thread.
                    yield_now().await;
                }
                () = &mut repair => {}
                () = pause => {}
                () = self.job.signaled(), if wake_at > now_ms => {}
            }
        }
    }

    async fn drain(mut self) -> Result<(), Error> {
        let all = async {
            while self.running > 0
                && let Some(finished) = self.tasks.next().await
            {
                self.finish(finished)?;
            }
            Ok(())
        };
        timeout(DRAIN, all).await.unwrap_or(Ok(()))
    }

    /// Returns true while the flow may lack files and jobs that it had before, or have outdated settings.
    fn is_held(&mut self) -> Result<bool, Error> {
        let context = &self.flow.context;
        let key = self.flow.key;
        let registry = context.registrar.registry();
        if self.has_current_data && registry.removal_hold(key.association).is_none() {
            return Ok(false);
        }
        let age = (context.data_age)(key.association)?;
        // The recovery ends right after it has disabled the flow, perhaps before the new settings are here.
        let present = context.registrar.current();
        let flow = present.resource(key.association, key.id);
        if flow.is_some_and(|flow| is_stopped_by_loss(flow)) {
            return Ok(true);
        }
        self.has_current_data = age == DataAge::Current;
        let is_local = self.flow.plan.settings.to.target.is_none();
        let is_failing = |id: &_| (context.is_mirror_failing)(key.association, *id);
        let (is_held, reason, mirror) = match age {
            // A name that only seems free would let a mirror replace the last copy of its file.
            DataAge::Unchecked(mirrors) if is_local => (true, None, mirrors.into_iter().find(is_failing)),
            DataAge::Current | DataAge::Unchecked(_) => (false, None, None),
            DataAge::Older(reason) => (true, Some(reason), None),
        };
        self.job.status().stopped_reason = reason;
        self.job.status().awaited_mirror = mirror;
        Ok(is_held)
    }

    /// Starts what is due, and returns the time at which more is.
    fn start_work(&mut self, now_ms: i64) -> Result<i64, Error> {
        if !self.is_stopped && self.is_held()? {
            return Ok(now_ms + HELD_PAUSE_MS);
        }
        let (flow, job) = (self.flow, self.job);
        let board = &mut *job.status();
        if self.intake.can_read_events() {
            self.intake.read_events(&mut board.queue, now_ms)?;
        }
        let mut changes = self.intake.source.check()?;
        if self.intake.source.needs_restart {
            self.supervisor.kind.claims.forget_plan(flow.key);
        }
        let is_away = self.intake.source.needs_restart || flow.plan.from != flow.plan.home;
        let is_delayed = self.is_stopped || is_away;
        self.intake.is_delayed = is_delayed;
        if let Some(search) = self.intake.begin_search(&board.queue, now_ms)? {
            self.tasks
                .push(self.search(search).map(Finished::Search).boxed_local());
        }
        if self.intake.is_current() {
            board.queue.confirm_vanished(is_delayed);
        }
        if self.intake.summaries.begin(now_ms) {
            let summary = superseded::report(flow, move || job.status().queue.undecided());
            self.tasks.push(summary.map(Finished::Summary).boxed_local());
        }
        (board.is_source_moved, board.backlog) = (self.intake.source.is_moved, self.intake.backlog);
        if let Some(time) = self.intake.end_run(&board.queue) {
            changes.push((
                flow.key.row(Consumer::Flow, &[RUN_ROW]),
                Some(rows::encode(&time)?),
            ));
        }
        if !changes.is_empty() {
            self.tasks.push(
                flow.announce(Vec::new(), changes)
                    .map(|()| Finished::Other)
                    .boxed_local(),
            );
        }
        (board.last_run_at, board.next_run_at) = (
            self.intake.last_run_at,
            self.intake
                .run_at
                .filter(|_| !is_delayed)
                .map(|at| at.max(now_ms)),
        );
        let times = [
            (!is_delayed)
                .then(|| self.start_attempts(&mut board.queue, now_ms))
                .flatten(),
            (!is_delayed).then(|| self.watch(board, now_ms)).flatten(),
            if is_delayed {
                None
            } else {
                self.start_probe(&board.queue, now_ms)?
            },
            self.intake.summaries.next_time(),
            self.intake.next_time(),
            self.intake.can_read_events().then_some(now_ms),
        ];
        Ok(times.into_iter().flatten().min().unwrap_or(i64::MAX))
    }

    /// Probes the partner after an outage, unless other work runs or waits. Returns the next time for that.
    fn start_probe(&mut self, queue: &JobQueue, now_ms: i64) -> Result<Option<i64>, Error> {
        if !self.tasks.is_empty() || queue.has_waiting() {
            return Ok(None);
        }
        if self.probes.due_at.take_if(|at| *at <= now_ms).is_some() && self.flow.has_outage()? {
            self.tasks
                .push(self.flow.probe().map(Finished::Probe).boxed_local());
        }
        Ok(self.probes.due_at)
    }

    fn search(&self, search: Search<'a>) -> impl Future<Output = Result<Findings, Interruption>> + use<'a> {
        let slice = self.supervisor.time_slice(self.flow.key.association);
        async move { search.run(&async || slice.renew().await).await }
    }

    /// Reports a flow that has become stuck. Returns the time of the next check, unless nothing waits.
    fn watch(&mut self, board: &mut FlowBoard, now_ms: i64) -> Option<i64> {
        if now_ms < self.watched_at {
            // The clock was set back, so the pauses of the jobs end too late.
            board.queue.hurry();
        } else if now_ms < self.watched_at + WATCH_INTERVAL_MS {
            return Some(self.watched_at + WATCH_INTERVAL_MS);
        }
        self.watched_at = now_ms;
        let (flow, plan) = (self.flow, &self.flow.plan);
        let oldest = board.queue.oldest_waiting(self.opened_at, plan.local_settle_ms());
        board.oldest_waiting_at = oldest.map(|(since, _)| since.min(now_ms));
        board.overdue = self.intake.overdue(now_ms);
        if let Some((since, job)) = oldest.filter(|(_, job)| job.failure.is_none()) {
            // A long queue is no fault while it moves.
            let since = if flow.quiet_until(job, now_ms).is_some() {
                since
            } else {
                since.max(self.progressed_at)
            };
            board.overdue.extend(
                plan.is_overdue(since, now_ms)
                    .then(|| Wait::Turn.fault(plan, (since, &job.path), 1)),
            );
        }
        let is_waiting = oldest.is_some() || board.last_error.is_some() || self.intake.has_unfinished();
        let next_at = is_waiting.then_some(now_ms + WATCH_INTERVAL_MS);
        let failing = board
            .faults(plan)
            .into_iter()
            .filter(|fault| fault.state == JobState::Failing);
        let longest = failing
            .filter_map(|fault| Some((fault.since?, fault.cause)))
            .min();
        let stuck = longest.filter(|(since, _)| plan.is_overdue(*since, now_ms));
        if let Some((since, reason)) = stuck.as_ref().filter(|_| board.stuck_reason.is_none()) {
            let (association, id) = (flow.key.association, flow.key.id);
            tracing::warn!(%association, flow = %id, reason, "a flow is stuck");
            let event = flow.event(
                ActivityKind::FlowStuck,
                json!({ "reason": reason, "waitingSince": since }),
            );
            self.tasks.push(
                flow.announce(event, Vec::new())
                    .map(|()| Finished::Other)
                    .boxed_local(),
            );
        }
        board.stuck_reason = stuck.map(|(_, reason)| reason);
        next_at
    }

    /// Starts attempts. Returns the time of the next one, unless that waits for others.
    fn start_attempts(&mut self, queue: &mut JobQueue, now_ms: i64) -> Option<i64> {
        let (flow, settings) = (self.flow, &self.flow.plan.settings);
        // Of several jobs that choose the same free name, only one can commit.
        let only_commits =
            settings.steps.is_empty() && settings.target().is_none() && settings.if_exists == IfExists::Fail;
        let max_count = match (settings.ordered || !self.is_proven, only_commits) {
            (true, _) => 1,
            (false, true) => COMMITTING_MAX_COUNT,
            (false, false) => RUNNING_MAX_COUNT,
        };
        // These attempts only make their jobs uncertain, so they wait neither for the schedule nor for their turn.
        while self.running < COMMITTING_MAX_COUNT
            && let Some(id) = self.intake.doubted.pop_front()
        {
            if queue.job(id).is_some_and(|job| flow.loss.must_report(job))
                && let Some(taken) = queue.take(id)
            {
                self.start_attempt(taken);
            }
        }
        while self.running < max_count && !self.intake.lacks_held() {
            let (id, due_at) = queue.next(settings.ordered)?;
            if due_at.max(self.failures.1) > now_ms {
                return Some(due_at.max(self.failures.1));
            }
            if let Some(until_ms) = queue.unbegun(id).and_then(|job| flow.quiet_until(job, now_ms)) {
                queue.postpone(id, until_ms);
                continue;
            }
            if queue.keep_in_lane(id) {
                continue;
            }
            self.start_attempt(queue.take(id)?);
        }
        None
    }

    fn start_attempt(&mut self, taken: TakenJob) {
        self.running += 1;
        let (id, attempted) = (taken.id, attempt(self.flow, &self.supervisor.kind.locks, taken));
        let attempted = attempted.map(move |outcome| Finished::Attempt(id, outcome));
        self.tasks.push(attempted.boxed_local());
    }

    fn finish(&mut self, finished: Finished) -> Result<(), Error> {
        let (now_ms, is_search) = (clock::now_ms(), matches!(finished, Finished::Search(_)));
        match finished {
            Finished::Attempt(id, outcome) => {
                (self.running, self.progressed_at) = (self.running - 1, now_ms);
                let change = self.note_outcome(outcome?, now_ms);
                self.release(id, change)?;
                if self.flow.has_succeeded.swap(false, Ordering::Relaxed) {
                    self.supervisor.note_success(self.flow.key);
                }
            }
            Finished::Search(Ok(found)) => {
                let board = &mut *self.job.status();
                board.skipped = self.intake.end_search(found, &mut board.queue, now_ms)?;
                (board.last_error, board.failing_since) = (None, None);
                board.listed_at = self.flow.plan.is_fetching().then_some(now_ms).or(board.listed_at);
            }
            Finished::Search(Err(Interruption::Fatal(error))) => return Err(error),
            Finished::Search(Err(interruption)) => {
                if let Interruption::Login(reason) = &interruption {
                    self.disable(reason);
                }
                self.intake.fail_search(now_ms);
                let cause = Error::from(interruption);
                self.job.status().failing_since.get_or_insert(now_ms);
                self.job.status().last_error = Some(format!(
                    "cannot list {}/: {cause}",
                    self.flow.plan.shown_source("")
                ));
            }
            Finished::Decision(id, decided, reply) => {
                let (change, result) = match decided {
                    Ok(change) => (change, Ok(())),
                    Err(error) => (JobChange::Unchanged, Err(error)),
                };
                self.failures = (0, 0);
                self.release(id, change)?;
                drop(reply.send(result));
            }
            Finished::Summary(summary) => self.intake.summaries.end(summary.ok().as_ref(), now_ms),
            Finished::Probe(result) => {
                self.probes.end(result.is_err(), now_ms);
                match result {
                    Ok(()) => self.job.status().listed_at = Some(now_ms),
                    Err(Interruption::Login(reason)) => self.disable(&reason),
                    Err(_) => {}
                }
            }
            Finished::Preview => self.is_previewing = false,
            Finished::Other => {}
        }
        // The target itself remembers a refused login.
        if is_search && !self.is_stopped {
            let board = self.job.status();
            let next = LastListing {
                error: board.failing_since.zip(board.last_error.clone()),
                unannounced: self.intake.longest_unannounced(),
            };
            if let Some(row) = self.last_listing.update(self.flow, next)? {
                self.tasks.push(
                    self.flow
                        .announce(Vec::new(), vec![row])
                        .map(|()| Finished::Other)
                        .boxed_local(),
                );
            }
        }
        Ok(())
    }

    fn note_outcome(&mut self, outcome: Outcome, now_ms: i64) -> JobChange {
        let must_repeat = matches!(&outcome, Outcome::Open(job) if job.state == FlowJobState::Waiting);
        let count = if must_repeat {
            self.failures.0.saturating_add(1)
        } else {
            0
        };
        self.failures = (
            count,
            if must_repeat {
                now_ms + pause_ms(&FLOW_BACKOFF, count)
            } else {
                0
            },
        );
        self.is_proven = matches!(outcome, Outcome::Ended) || (self.is_proven && !must_repeat);
        match outcome {
            Outcome::Ended => JobChange::Ended,
            Outcome::Open(job) => JobChange::Stored(job),
            Outcome::Refused(job, reason) => {
                self.disable(&reason);
                JobChange::Stored(job)
            }
            Outcome::Vanished => {
                self.intake.has_events = true;
                JobChange::Vanished
            }
        }
    }

    /// Returns a job to the queue.
    fn release(&mut self, id: JobId, change: JobChange) -> Result<(), Error> {
        // The running search may have seen the source before the job has removed it or set it aside.
        if !matches!(change, JobChange::Vanished | JobChange::Unchanged) {
            self.intake.note_changed(id);
        }
        self.probes.due_at.get_or_insert(0);
        let queue = &mut self.job.status().queue;
        if let Some(path) = queue.finish(id, change) {
            self.intake.revisit(&path, queue)?;
        }
        if queue.contains(id) && !self.flow.plan.is_fetching() {
            self.intake
                .check_sources(self.flow.context.client.view().as_ref(), [id], queue)?;
        }
        Ok(())
    }

    /// Stops the flow until its target is repaired.
    fn disable(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.is_stopped, true) {
            let reason = format!("{reason}{REFUSED_ENDING}");
            self.job.status().stopped_reason = Some(reason.clone());
            self.tasks
                .push(self.flow.disable(reason).map(|()| Finished::Other).boxed_local());
        }
    }

    fn serve(&mut self, request: FlowRequest) {
        let (flow, refusal) = (self.flow, |text: String| Error::Conflict(text));
        match request {
            FlowRequest::Load(reply) => drop(reply.send(Ok(()))),
            FlowRequest::Run(reply) => {
                let board = &mut *self.job.status();
                board.queue.hurry();
                (self.failures.1, self.probes.due_at) = (0, Some(0));
                self.intake.request_run();
                let stopped = board
                    .stopped_reason
                    .as_ref()
                    .map(|reason| refusal(format!("cannot run the flow: {reason}")));
                self.tasks.push(Box::pin(async move {
                    drop(reply.send(match stopped {
                        Some(error) => Err(error),
                        None => flow.accept_destination().await,
                    }));
                    Finished::Other
                }));
            }
            FlowRequest::Preview(reply) if std::mem::replace(&mut self.is_previewing, true) => {
                drop(reply.send(Err(refusal(
                    "another preview of the flow is running; try again later".to_owned(),
                ))));
            }
            FlowRequest::Preview(reply) => {
                if flow.plan.is_fetching() {
                    flow.allow_login();
                }
                let search = self.search(Search::preview(flow, PAGE_COUNT));
                self.tasks.push(Box::pin(async move {
                    let destination = flow.show_destination().await;
                    let preview = search
                        .await
                        .map(|found| FlowPreview::new(&flow.plan, &found, destination));
                    drop(reply.send(preview.map_err(Error::from)));
                    Finished::Preview
                }));
            }
            FlowRequest::Decide(id, decision, reply) => {
                let queue = &mut self.job.status().queue;
                match queue.take(id) {
                    Some(taken) => self.tasks.push(Box::pin(async move {
                        Finished::Decision(
                            id,
                            decide(flow, taken, decision).await.map_err(Error::from),
                            reply,
                        )
                    })),
                    None if queue.contains(id) => drop(reply.send(Err(refusal(format!(
                        "the job {id} is running; wait for its end, or disable the flow first"
                    ))))),
                    None => drop(reply.send(Err(Error::NotFound(format!("the job {id} does not exist"))))),
                }
            }
        }
    }
}
