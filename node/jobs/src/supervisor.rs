//! Starts, restarts and stops the jobs of a kind, and passes events and requests to them.
//!
//! Rows of deleted webhooks and resources are removed without the right to run, because a deleted association has no
//! home node.
//!
//! Supervisors wait for a change of the registry. In a cluster they also poll, because a lease ends without an event.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::backoff::Backoff;
use filegrid_store::EventLog;
use filegrid_tree::AssociationId;
use futures::channel::oneshot;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use uuid::Uuid;

use crate::health::{Fault, FaultKind, JobHealth, JobState, Subject};
use crate::job::needs_report;
use crate::reports::StoredHealth;
use crate::rows::{remove_rows, stored_keys};
use crate::{Job, JobKey, JobKind, Limit, Signal, TimeSlice, Turns};

/// Shortest interval at which idle jobs notice changes of the registry, or the end of a lease.
///
/// Active ones notice them before each poll.
const TICK: Duration = Duration::from_millis(100);
/// Interval between two measurements for the metrics.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between two searches for old rows.
const CLEAN_INTERVAL: Duration = Duration::from_secs(3600);
/// Longest backoff of a failed job. A longer run begins again with the shortest one.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(60);
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), RESTART_DELAY_MAX);
/// Time that a stop waits for the jobs.
///
/// It exceeds their timeouts for requests in flight and the last write.
const STOP_TIMEOUT: Duration = Duration::from_secs(7);

const SUPERSEDED_CAUSE: &str = "a server that was restored from a backup has superseded this one";
const SUPERSEDED_REMEDY: &str =
    "use the restored server, or ask the operator to stop it and to run `filegridctl reclaim` here";

/// Runs the jobs of a kind on this node. All threads share it.
pub struct Supervisor<K: JobKind> {
    /// State that the jobs share.
    pub kind: K,
    registry: Arc<RegistryCache>,
    events: EventLog,
    node: u64,
    table: Mutex<Table<K>>,
    /// Reports new entries of [`Table::created`].
    created: Notify,
    thread_turns: Arc<Turns>,
    times: Mutex<BTreeMap<JobKey, HealthTimes>>,
}

/// Last success of a job, and the beginning of each open fault, in Unix milliseconds.
type HealthTimes = (Option<i64>, BTreeMap<FaultKind, i64>);

struct Table<K: JobKind> {
    jobs: BTreeMap<JobKey, Arc<Job<K>>>,
    /// Jobs without a task.
    created: Vec<Arc<Job<K>>>,
    has_synced: bool,
    is_closed: bool,
}

impl<K: JobKind> Supervisor<K> {
    /// Creates the supervisor on the node with an ID. No job runs before [`Supervisor::run`].
    pub fn new(kind: K, registry: &Arc<RegistryCache>, events: &EventLog, node: u64) -> Arc<Self> {
        Arc::new(Self {
            kind,
            registry: Arc::clone(registry),
            events: events.clone(),
            node,
            table: Mutex::new(Table {
                jobs: BTreeMap::new(),
                created: Vec::new(),
                has_synced: false,
                is_closed: false,
            }),
            created: Notify::new(),
            times: Mutex::default(),
            thread_turns: Turns::new(Limit::Fixed {
                all: usize::MAX,
                association: 1,
            }),
        })
    }

    /// Returns a job, and starts it if necessary; `None` if the registry does not want it on this node.
    pub fn job(&self, key: JobKey) -> Option<Arc<Job<K>>> {
        let mut table = self.table.lock();
        if !table.is_closed && !table.jobs.contains_key(&key) {
            let job = Arc::new(Job::new(&self.registry, self.node, key, !table.has_synced)?);
            table.jobs.insert(key, Arc::clone(&job));
            table.created.push(job);
            self.created.notify_one();
        }
        table.jobs.get(&key).cloned()
    }

    /// Returns all jobs.
    pub fn jobs(&self) -> Vec<Arc<Job<K>>> {
        self.table.lock().jobs.values().cloned().collect()
    }

    /// Returns the jobs of an association.
    pub fn jobs_of(&self, association: AssociationId) -> Vec<Arc<Job<K>>> {
        let (key, table) = (|id| JobKey { association, id }, self.table.lock());
        let jobs = table.jobs.range(key(Uuid::nil())..=key(Uuid::max()));
        jobs.map(|(_, job)| Arc::clone(job)).collect()
    }

    /// Notes that a webhook or resource has finished some work.
    pub fn note_success(&self, key: JobKey) {
        self.times.lock().entry(key).or_default().0 = Some(clock::now_ms());
    }

    /// Returns the health of a webhook or resource, or of the job for a whole association.
    ///
    /// # Errors
    ///
    /// Those of [`JobKind::health`].
    pub fn health(&self, key: JobKey) -> Result<JobHealth, Error> {
        let (mut health, registry) = (K::health(self, key)?, self.registry.current());
        let resource = registry
            .resource(key.association, key.id)
            .map(|row| (row.enabled, &row.disabled_reason));
        let webhook = registry
            .webhook(key.association, key.id)
            .map(|row| (row.enabled, &row.disabled_reason));
        let jobs = [key, JobKey::whole(key.association)].map(|key| self.table.lock().jobs.get(&key).cloned());
        if resource
            .or(webhook)
            .is_some_and(|(is_enabled, reason)| !is_enabled && reason.is_empty())
        {
            health = JobHealth {
                state: JobState::Disabled,
                last_success_at: health.last_success_at,
                owed: health.owed,
                ..JobHealth::default()
            };
        } else if self.is_superseded(key) {
            let fault = Fault::new(
                Subject::Job,
                JobState::Stopped,
                SUPERSEDED_CAUSE,
                SUPERSEDED_REMEDY,
            );
            // A mirror without known changes reports the present time as its last success.
            health.last_success_at = None;
            health = health.with_faults(vec![fault]);
        } else if !health.has_fault() && jobs.iter().flatten().any(|job| job.is_unsteady()) {
            // The error may name paths of the node.
            let (cause, remedy) = ("the node cannot run it", "ask the operator to read the log");
            health = health.with_faults(vec![Fault::new(Subject::Job, JobState::Failing, cause, remedy)]);
        }
        // A kind with a single fault may have set these fields directly.
        if let Some(first) = health.faults.first_mut() {
            first.stage = first.stage.take().or_else(|| health.stage.clone());
            first.since = first.since.or(health.failing_since);
        }
        let stored = StoredHealth::read(self.events.view().as_ref(), key)?;
        let mut times = self.times.lock();
        let (succeeded_at, beginnings) = times.entry(key).or_default();
        *succeeded_at = health
            .last_success_at
            .or(*succeeded_at)
            .or(stored.last_success_at);
        let (earlier, reported) = (std::mem::take(beginnings), stored.beginnings(&health.faults));
        for fault in &mut health.faults {
            let kind = fault.kind();
            let known = [
                fault.since,
                earlier.get(&kind).copied(),
                reported.get(&kind).copied(),
            ];
            let since = known.into_iter().flatten().min().unwrap_or_else(clock::now_ms);
            fault.since = Some(since);
            beginnings.insert(kind, since);
        }
        health.last_success_at = *succeeded_at;
        health.failing_since = health.faults.first().and_then(|fault| fault.since);
        Ok(health)
    }

    fn is_superseded(&self, key: JobKey) -> bool {
        K::CHANGES_TARGETS && self.registry.is_superseded(key.association)
    }

    /// Checks that no other installation has claimed the buckets of a job.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`], with the remedy.
    pub fn check_not_superseded(&self, key: JobKey) -> Result<(), Error> {
        if self.is_superseded(key) {
            let (name, id) = (K::NAME, key.id);
            return Err(Error::Conflict(format!(
                "cannot use the {name} {id}: {SUPERSEDED_CAUSE}; {SUPERSEDED_REMEDY}"
            )));
        }
        Ok(())
    }

    /// Waits for the first look at the claims after a start, on any thread.
    async fn wait_for_epochs(&self, key: JobKey) {
        let is_awaited = || K::CHANGES_TARGETS && self.registry.awaits_epochs(key.association);
        if is_awaited() {
            let mut changes = self.registry.subscribe();
            while is_awaited() && changes.next().await.is_some() {}
        }
    }

    /// Sends a request to a job, and waits for the reply.
    ///
    /// # Errors
    ///
    /// The reply; [`Error::Conflict`] if the job has failed; [`Error::Unavailable`] if the node cannot run it.
    pub async fn request<T>(
        &self,
        key: JobKey,
        request: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> K::Request,
    ) -> Result<T, Error> {
        self.wait_for_epochs(key).await;
        let (job, (reply, response)) = (self.job(key), oneshot::channel());
        if job
            .as_ref()
            .is_some_and(|job| job.may_run() && job.send(request(reply)))
            && let Ok(response) = response.await
        {
            return response;
        }
        self.check_not_superseded(key)?;
        if job.is_none_or(|job| job.has_failed()) && !self.table.lock().is_closed {
            let (name, id) = (K::NAME, key.id);
            return Err(Error::Conflict(format!(
                "this node cannot use the {name} {id}; its log has the reason"
            )));
        }
        self.registry.check_lease()?;
        let detail = if self.registry.is_cut_off() {
            "this node has lost contact to the metadata cluster"
        } else {
            "this node is stopping"
        };
        Err(Error::Unavailable {
            detail: detail.to_owned(),
            retry_after: Duration::from_secs(DRAIN_RETRY_S),
        })
    }

    /// Begins a slice of the thread's time for a job of an association.
    pub fn time_slice(&self, association: AssociationId) -> TimeSlice {
        TimeSlice::new(&self.thread_turns, association)
    }

    /// Runs the jobs until the signal, and then lets them store their state.
    ///
    /// Must run in a `LocalSet`, once all logs are recovered.
    pub async fn run(self: &Arc<Self>, mut stop: StopSignal) {
        // A job finds earlier events itself, because it first reads from its stored position.
        let (interests, changes) = K::READS_EVENTS.then(|| self.events.subscribe()).unzip();
        let mut changes = pin!(stream::iter(changes).flatten());
        let mut chores = pin!(async { tokio::join!(self.measure(), self.clean()) });
        let (mut tasks, mut synced, mut notice_position) = (JoinSet::new(), None, 0);
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut registry_changes = self.registry.subscribe();
        loop {
            let needs_tick =
                self.registry.is_replaceable() || synced != Some((self.registry.version(), false));
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                _ = ticks.tick(), if needs_tick => self.sync(&mut synced),
                Some(()) = registry_changes.next(), if !needs_tick => {}
                () = self.created.notified() => {
                    for job in std::mem::take(&mut self.table.lock().created) {
                        interests.iter().for_each(|interests| interests.add(job.key.association));
                        tasks.spawn_local(Arc::clone(self).supervise(job));
                    }
                }
                // The registry may want the job again, for example in a new generation.
                Some(_) = tasks.join_next() => synced = None,
                _ = &mut chores => {}
                Some(association) = changes.next() => {
                    let jobs = self.jobs_of(association);
                    jobs.iter().for_each(|job| job.wake());
                    if jobs.is_empty() {
                        // Each batch of its uploads would wake this thread for nothing.
                        interests.iter().for_each(|interests| interests.remove(association));
                    }
                    self.post_notices(&mut notice_position, &mut synced);
                }
            }
        }
        self.table.lock().is_closed = true;
        self.jobs().iter().for_each(|job| job.close());
        let _ = timeout(STOP_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
    }

    /// Follows the registry, unless its version and the loss of contact are those in `synced`.
    fn sync(&self, synced: &mut Option<(u64, bool)>) {
        let present = Some((self.registry.version(), self.registry.may_be_replaced()));
        if std::mem::replace(synced, present) != present {
            self.jobs().iter().for_each(|job| job.refresh());
            K::keys(&self.registry.current()).for_each(|key| drop(self.job(key)));
            self.table.lock().has_synced = true;
        }
    }

    fn post_notices(&self, position: &mut u64, synced: &mut Option<(u64, bool)>) {
        let notices;
        (notices, *position) = self.events.notices_after(*position);
        for notice in notices {
            // A user may just have created a job.
            self.sync(synced);
            for job in self.jobs_of(notice.association) {
                job.post(Signal::Notice(Arc::clone(&notice)));
            }
        }
    }

    /// Runs a job again and again, until it is over.
    async fn supervise(self: Arc<Self>, job: Arc<Job<K>>) {
        let (association, mut backoff) = (job.key.association, RESTART_BACKOFF);
        while job.wait_for_right().await {
            self.time_slice(association).yield_turn().await;
            let begun = Instant::now();
            let run = async |settings| {
                if self.events.is_closed(association) {
                    return Err(Error::moving());
                }
                K::run(&self, &job, settings).await
            };
            let result = job.run_guarded(run).await;
            if matches!(result, Some(Ok(()))) {
                continue;
            }
            // The next run must not read its rows before the last write of this one is applied.
            let _ = self.events.wait_for_writes(association).await;
            if let Some(Err(error)) = result {
                job.report(&error);
                if begun.elapsed() > RESTART_DELAY_MAX {
                    backoff.reset();
                }
                job.back_off(backoff.next_delay()).await;
            }
        }
        self.table.lock().jobs.remove(&job.key);
        job.close();
    }

    async fn measure(&self) {
        loop {
            K::measure(self);
            sleep(MEASURE_INTERVAL).await;
        }
    }

    async fn clean(&self) {
        if !K::CLEANS_AT_START {
            sleep(CLEAN_INTERVAL).await;
        }
        loop {
            let registry = self.registry.current();
            self.times.lock().retain(|JobKey { association, id }, _| {
                registry.resource(*association, *id).is_some()
                    || registry.webhook(*association, *id).is_some()
            });
            drop(registry);
            let results = [self.remove_deleted().await, self.kind.clean().await];
            for error in results.into_iter().filter_map(Result::err).filter(needs_report) {
                tracing::warn!(kind = K::NAME, %error, "cannot remove old rows; retrying in an hour");
            }
            sleep(CLEAN_INTERVAL).await;
        }
    }

    /// Removes the rows of deleted webhooks and resources, also those of deleted associations.
    async fn remove_deleted(&self) -> Result<(), Error> {
        for consumer in K::ROWS {
            let keys = stored_keys(self.events.view().as_ref(), *consumer)?;
            for key @ JobKey { association, id } in keys {
                let registry = self.registry.current();
                if registry.webhook(association, id).is_none()
                    && registry.resource(association, id).is_none()
                    && !self.events.is_closed(association)
                    && self.registry.removal_hold(association).is_none()
                {
                    remove_rows(&self.events, *consumer, key).await?;
                }
            }
        }
        Ok(())
    }
}
