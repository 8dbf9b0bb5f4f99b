//! Runs the rules whose time has come, and those that users request.
//!
//! All rules of an association are one job, which has one run at a time. So a large run does not delay the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_jobs::rows::{encode, read};
use filegrid_jobs::{Job, JobKey, JobKind, Limit, Signal, Supervisor, TimeSlice, Turns};
use filegrid_jobs::{JobHealth, JobState};
use filegrid_store::Consumer;
use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use super::kept::missing_kept_path;
use super::records::{RetentionRun, RuleState, StoredRun, run_row, state_row};
use super::run::{RuleRun, complete_interrupted, create_run, stopped_rule, write};
use super::schedule::Schedule;
use super::settings::{RetentionAction, RetentionSettings};
use crate::context::LifecycleContext;
use crate::mirrors::awaited_mirrors;

/// Pause after an error, and between two checks if a waiting rule may begin.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Longest sleep before the time of a rule. The wall clock may be set meanwhile.
const SLEEP_MAX_MS: i64 = 60_000;
/// Time after the start in which no schedule is followed.
///
/// Until then the clock may be wrong, and the registry out of date.
const START_PAUSE: Duration = Duration::from_secs(60);
/// Runs at a time. Archives, which may take days, count apart from the other actions.
const RUNS_LIMIT: Limit = Limit::Fixed {
    all: 4,
    association: 1,
};
/// Time after which a rule surely runs again. A later time comes from a clock that was ahead.
const PERIOD_MAX_MS: i64 = 48 * 3_600_000;

/// Runs the retention rules of this node. Also serves the requests of users.
#[derive(Clone)]
pub struct RetentionEngine {
    pub(super) context: LifecycleContext,
    pub(super) supervisor: Arc<Supervisor<RetentionKind>>,
}

/// State that the rules of all associations share.
pub(super) struct RetentionKind {
    context: LifecycleContext,
    archives: Arc<Turns>,
    removals: Arc<Turns>,
    /// End of the [`START_PAUSE`].
    schedules_begin: OnceLock<Instant>,
}

/// State of a job that must outlast a loss of contact to the cluster.
#[derive(Default)]
pub(super) struct Followed {
    /// True once the job has read its rules. Earlier times were those of another home node.
    has_read_rules: bool,
    /// Rules whose time has come, and that wait for their turn.
    due: BTreeSet<JobKey>,
}

/// Request of a user to run a rule now.
pub(super) struct RunRequest {
    pub(super) key: JobKey,
    /// Access key of the user.
    pub(super) requested_by: String,
    pub(super) reply: oneshot::Sender<Result<RetentionRun, Error>>,
}

impl RetentionEngine {
    /// Takes the turn that a run needs, so that a test can let the run wait.
    #[cfg(feature = "simulation")]
    pub fn take_turn(&self, association: filegrid_tree::AssociationId) -> Option<filegrid_jobs::Turn> {
        self.supervisor.kind.removals.try_take(association, 0)
    }

    pub(crate) fn new(context: &LifecycleContext) -> Self {
        Self {
            context: context.clone(),
            supervisor: context.supervise(RetentionKind {
                context: context.clone(),
                archives: Turns::new(RUNS_LIMIT),
                removals: Turns::new(RUNS_LIMIT),
                schedules_begin: OnceLock::new(),
            }),
        }
    }

    pub(crate) fn health(&self, key: JobKey) -> Result<JobHealth, Error> {
        self.supervisor.health(key)
    }

    /// Runs rules until the node stops. A run in progress is then repeated after the next start.
    pub(crate) async fn run(&self, stop: StopSignal) {
        let _ = self
            .supervisor
            .kind
            .schedules_begin
            .set(Instant::now() + START_PAUSE);
        self.supervisor.run(stop).await;
    }
}

impl JobKind for RetentionKind {
    const NAME: &'static str = "retention rule";
    const CHANGES_TARGETS: bool = true;
    const ROWS: &'static [Consumer] = &[Consumer::Retention];

    type Settings = Vec<Arc<Resource>>;
    type Request = RunRequest;
    type Status = Followed;

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        let rules = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Retention);
        rules.map(|rule| JobKey::whole(rule.association))
    }

    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error> {
        let context = &supervisor.kind.context;
        let registry = context.registrar.current();
        let rule = registry
            .resource(key.association, key.id)
            .ok_or_else(|| key.missing())?;
        let status = super::requests::status_of(context, rule)?;
        if let Some(reason) = status.stopped_reason {
            return Ok(JobHealth::stopped(reason));
        }
        let Some(run) = super::requests::last_ended_run(context, key)? else {
            return Ok(JobHealth::default());
        };
        let failed = (run.failed > 0).then(|| format!("its last run could not act on {} files", run.failed));
        Ok(match run.error.or(failed) {
            Some(cause) => JobHealth::fault(
                JobState::Failing,
                cause,
                "remove the cause, and run the rule again",
            )
            .since(run.ended_at),
            None => JobHealth {
                last_success_at: run.ended_at,
                ..JobHealth::default()
            },
        })
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<Self::Settings> {
        let rules = registry.resources_of(key.association, ResourceKind::Retention);
        Some(Vec::from_iter(rules.cloned())).filter(|rules| !rules.is_empty())
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        rules: Self::Settings,
    ) -> Result<(), Error> {
        let (kind, association) = (&supervisor.kind, job.key.association);
        let schedules_begin = kind.schedules_begin.get().copied().unwrap_or_else(Instant::now);
        let mut queue = RunQueue {
            context: &kind.context,
            job,
            unread: rules,
            is_catching_up: job.is_initial || job.status().has_read_rules,
            timers: BTreeMap::new(),
            waiting: VecDeque::new(),
        };
        let mut active = FuturesUnordered::new();
        loop {
            queue.read_rules().await;
            let wake = queue.follow_schedules(schedules_begin).await;
            let [removal, archive] =
                [false, true].map(|is_archive| queue.next(is_archive).filter(|_| active.is_empty()));
            let (turn, next) = tokio::select! {
                // A user who has seen the end of a run can start the next one.
                biased;
                Some(key) = active.next() => {
                    queue.end(key).await;
                    continue;
                }
                signal = job.next_signal() => {
                    match signal {
                        Signal::Stop => return Ok(()),
                        // A run reads its rule itself, and ends with the reason in its record.
                        Signal::NewSettings(rules) => queue.set_rules(rules),
                        // The user may have disconnected.
                        Signal::Request(run) => drop(run.reply.send(queue.request(run.key, run.requested_by).await)),
                        Signal::Notice(_) | Signal::Events => {}
                    }
                    continue;
                }
                turn = kind.removals.take(association, 0), if removal.is_some() => (turn, removal),
                turn = kind.archives.take(association, 0), if archive.is_some() => (turn, archive),
                () = sleep_until(wake) => continue,
            };
            if let Some(run) = queue.begin(next, supervisor.time_slice(association)).await {
                active.push(async move {
                    let _turn = turn;
                    run.finish().await
                });
            }
        }
    }
}

/// A rule with its next time.
struct RuleTimer {
    resource: Arc<Resource>,
    action: RetentionAction,
    schedule: Schedule,
    state: RuleState,
    /// Next time in Unix milliseconds.
    next_ms: Option<i64>,
}

impl RuleTimer {
    fn set_next(&mut self, after_ms: i64) {
        self.state.done_until = after_ms;
        self.next_ms = self.schedule.next_after(after_ms);
    }
}

/// Rules of an association that wait for their time or for their turn.
struct RunQueue<'c> {
    context: &'c LifecycleContext,
    job: &'c Job<RetentionKind>,
    /// Rules that may be new or changed.
    unread: Vec<Arc<Resource>>,
    /// True until the rules are read whose times may have passed while the node was down or cut off.
    is_catching_up: bool,
    timers: BTreeMap<JobKey, RuleTimer>,
    /// Runs that wait for their turn. Those of a schedule are not created yet.
    waiting: VecDeque<(JobKey, Option<StoredRun>)>,
}

impl<'c> RunQueue<'c> {
    /// Returns the position of the first waiting run of a class that may begin.
    fn next(&self, is_archive: bool) -> Option<usize> {
        let mut waiting = self.waiting.iter();
        waiting
            .position(|(key, run)| self.is_archive(*key) == is_archive && !self.is_held(*key, run.as_ref()))
    }

    /// Returns true while a run must wait, because its rule may be from a backup.
    fn is_held(&self, key: JobKey, requested: Option<&StoredRun>) -> bool {
        requested.is_none()
            && !self.is_archive(key)
            && !awaited_mirrors(self.context, key.association).is_empty()
    }

    fn is_archive(&self, key: JobKey) -> bool {
        let timer = self.timers.get(&key);
        timer.is_some_and(|timer| timer.action == RetentionAction::Archive)
    }

    fn is_open(&self, key: JobKey) -> bool {
        self.timers.get(&key).is_some_and(|timer| timer.state.is_running)
            || self.waiting.iter().any(|(waiting, _)| *waiting == key)
    }

    /// Begins the waiting run at a position.
    async fn begin(&mut self, position: Option<usize>, slice: TimeSlice) -> Option<RuleRun<'c>> {
        let (key, created) = self.waiting.remove(position?)?;
        let run = match created {
            Some(run) => Ok(run),
            None => self.create(key, None).await,
        };
        if matches!(run, Ok(_) | Err(Error::Conflict(_))) {
            self.job.status().due.remove(&key);
        }
        match run {
            Ok(run) => return Some(RuleRun::new(self.context, key, run, slice)),
            // The rule was stopped while it was waiting.
            Err(Error::Conflict(_)) => {}
            Err(error) => {
                self.job.report(&error);
                self.waiting.push_back((key, None));
                sleep(RETRY_PAUSE).await;
            }
        }
        None
    }

    /// Creates a run that a user has requested.
    async fn request(&mut self, key: JobKey, requested_by: String) -> Result<RetentionRun, Error> {
        if self.is_open(key) {
            return Err(Error::Conflict(
                "the rule is running, or waits for its turn: see its runs".to_owned(),
            ));
        }
        let created = self.create(key, Some(requested_by)).await?;
        let run = created.run.clone();
        self.waiting.push_back((key, Some(created)));
        Ok(run)
    }

    /// Creates a run of a rule, if that may run now.
    async fn create(&mut self, key: JobKey, requested_by: Option<String>) -> Result<StoredRun, Error> {
        let timer = self
            .timers
            .get_mut(&key)
            .ok_or_else(|| Error::Conflict("a rule that keeps files has nothing to run".to_owned()))?;
        if let Some(reason) = stopped_rule(self.context, &timer.resource) {
            return Err(Error::Conflict(reason));
        }
        let created = create_run(self.context, &timer.resource, requested_by).await?;
        timer.state.last_run = created.number;
        timer.state.is_running = true;
        let rows = vec![
            (run_row(key, created.number), Some(encode(&created)?)),
            (state_row(key), Some(encode(&timer.state)?)),
        ];
        let written = write(self.context, key, rows).await;
        if written.is_err() {
            timer.state.is_running = false;
        }
        written.map(|()| created)
    }

    /// Notes the end of a run.
    async fn end(&mut self, key: JobKey) {
        if let Some(timer) = self.timers.get_mut(&key) {
            timer.state.is_running = false;
            if let Err(error) = store_state(self.context, key, &timer.state).await {
                self.job.report(&error);
            }
        }
    }

    /// Queues the rules whose time has come, from `begin` on. Returns the time of the next call.
    async fn follow_schedules(&mut self, begin: Instant) -> Instant {
        let (now_ms, is_following) = (clock::now_ms(), begin <= Instant::now());
        let mut due = Vec::new();
        for (key, timer) in &mut self.timers {
            match timer.next_ms {
                Some(time) if time > now_ms + PERIOD_MAX_MS => timer.set_next(now_ms),
                Some(time) if time <= now_ms && is_following => {
                    due.push((time, timer.action, *key));
                    timer.set_next(now_ms);
                }
                Some(_) | None => {}
            }
        }
        due.sort_unstable();
        for (_, _, key) in due {
            if let Err(error) = self.queue(key).await {
                self.job.report(&error);
            }
        }
        if !self.unread.is_empty()
            || self
                .waiting
                .iter()
                .any(|(key, run)| self.is_held(*key, run.as_ref()))
        {
            return Instant::now() + RETRY_PAUSE;
        }
        let next_ms = self.timers.values().filter_map(|timer| timer.next_ms).min();
        let pause_ms = next_ms.map_or(SLEEP_MAX_MS, |time| {
            (time - clock::now_ms()).clamp(0, SLEEP_MAX_MS)
        });
        begin.max(Instant::now() + Duration::from_millis(pause_ms.unsigned_abs()))
    }

    /// Lets a rule run at its turn, and stores its next time.
    async fn queue(&mut self, key: JobKey) -> Result<(), Error> {
        let Some(timer) = self.timers.get(&key) else {
            return Ok(());
        };
        let (registry, view) = (self.context.registrar.current(), self.context.client.view());
        if timer.resource.enabled
            && let Some(reason) = missing_kept_path(&registry, view.as_ref(), &timer.resource)
        {
            // Unless somebody acts, the disk fills up.
            tracing::warn!(association = %key.association, rule = %key.id, reason, "retention rule does not run");
        }
        drop(view);
        if stopped_rule(self.context, &timer.resource).is_none() && !self.is_open(key) {
            self.job.status().due.insert(key);
            self.waiting.push_back((key, None));
        }
        store_state(self.context, key, &timer.state).await
    }

    /// Forgets deleted rules, and notes the others for [`RunQueue::read_rules`].
    fn set_rules(&mut self, rules: Vec<Arc<Resource>>) {
        let exists = |key: &JobKey| rules.iter().any(|rule| rule.id == key.id);
        self.timers.retain(|key, _| exists(key));
        self.waiting.retain(|(key, _)| exists(key));
        self.unread = rules;
    }

    /// Reads new and changed rules. One that fails does not stop the others.
    async fn read_rules(&mut self) {
        for rule in std::mem::take(&mut self.unread) {
            let known = self.timers.get(&JobKey::of(&rule));
            if known.is_none_or(|timer| timer.resource != rule)
                && let Err(error) = self.load(&rule).await
            {
                self.job.report(&error);
                self.unread.push(rule);
            }
        }
        self.is_catching_up &= !self.unread.is_empty();
        self.job.status().has_read_rules = true;
    }

    async fn load(&mut self, resource: &Arc<Resource>) -> Result<(), Error> {
        let key = JobKey::of(resource);
        let settings = serde_json::from_str::<RetentionSettings>(&resource.settings);
        let settings = settings.map_err(|error| {
            Error::Internal(format!("cannot read the retention rule {}: {error}", key.id))
        })?;
        let Some(schedule) = settings.schedule() else {
            self.timers.remove(&key);
            return Ok(());
        };
        let now_ms = clock::now_ms();
        let mut state = match self.timers.get(&key) {
            Some(timer) => timer.state.clone(),
            None => self.read_state(key, now_ms).await?,
        };
        state.set_schedule(format!("{} {}", settings.at, settings.time_zone), now_ms);
        store_state(self.context, key, &state).await?;
        let timer = RuleTimer {
            resource: Arc::clone(resource),
            action: settings.action,
            next_ms: schedule.next_after(state.done_until),
            schedule,
            state,
        };
        if self.timers.insert(key, timer).is_none() {
            // The stored state shows if the rule is still due.
            self.job.status().due.remove(&key);
        }
        Ok(())
    }

    /// Reads the stored state of a rule that is new to the job.
    async fn read_state(&self, key: JobKey, now_ms: i64) -> Result<RuleState, Error> {
        let stored = read::<RuleState>(self.context.client.view().as_ref(), &state_row(key))?;
        let mut state = stored.unwrap_or_default();
        let was_interrupted =
            state.is_running && complete_interrupted(self.context, key, state.last_run).await?;
        let was_due = self.job.status().due.contains(&key);
        state.resume(was_interrupted || was_due, self.is_catching_up, now_ms);
        Ok(state)
    }
}

async fn store_state(context: &LifecycleContext, key: JobKey, state: &RuleState) -> Result<(), Error> {
    write(context, key, vec![(state_row(key), Some(encode(state)?))]).await
}
