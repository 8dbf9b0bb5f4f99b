//! Runs the rules whose time has come, and those that users request.
//!
//! Each association has one run at a time, so that a large one does not delay the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::kept::missing_kept_path;
use super::records::{RetentionRun, RuleKey, RuleState, StoredRun, encode, keys_of, read, stored_rules};
use super::run::{RuleRun, complete_interrupted, create_run, stopped_rule, write};
use super::schedule::Schedule;
use super::settings::{RetentionAction, RetentionSettings};
use crate::context::{StopSignal, StorageContext};
use crate::mirrors::is_checking_age;

/// Interval at which due rules and changes of the registry are noticed.
const TICK: Duration = Duration::from_secs(1);
/// Ticks between two searches for rows of deleted rules: an hour.
const TICKS_PER_CLEANING: u64 = 3600;
/// Time after the start in which no schedule is followed.
///
/// Until then the clock may be wrong, and the registry out of date.
const START_PAUSE: Duration = Duration::from_secs(60);
/// Associations with a run at a time.
///
/// Archives, which may take days, count apart from the other actions.
const ACTIVE_MAX_COUNT: usize = 4;
/// Rows of a deleted rule that are removed at a tick.
const REMOVED_ROWS_MAX_COUNT: usize = 1000;
/// Rules that are read before other tasks have their turn.
const RULES_PER_TURN: usize = 20;
/// Time after which a rule surely runs again. A later time comes from a clock that was ahead.
const PERIOD_MAX_MS: i64 = 48 * 3_600_000;

/// Runs the retention rules of this node. Also serves the requests of users.
pub struct RetentionEngine {
    pub(super) context: StorageContext,
    pub(super) requests: mpsc::UnboundedSender<RunRequest>,
    /// Other end of `requests`, until the engine runs.
    incoming: Mutex<Option<mpsc::UnboundedReceiver<RunRequest>>>,
}

/// Request of a user to run a rule now.
pub(super) struct RunRequest {
    pub(super) key: RuleKey,
    /// Access key of the user.
    pub(super) requested_by: String,
    pub(super) reply: oneshot::Sender<Result<RetentionRun, Error>>,
}

impl RetentionEngine {
    /// Creates the engine. It runs nothing before [`RetentionEngine::run`].
    #[must_use]
    pub fn new(context: &StorageContext) -> Arc<Self> {
        let (requests, incoming) = mpsc::unbounded_channel();
        Arc::new(Self {
            context: context.clone(),
            requests,
            incoming: Mutex::new(Some(incoming)),
        })
    }

    /// Runs rules until the node stops. A run in progress is then repeated after the next start.
    pub async fn run(self: Arc<Self>, mut stop: StopSignal) {
        let incoming = self.incoming.lock().take();
        let Some(mut incoming) = incoming else { return };
        let mut queue = RunQueue::new(&self.context);
        let (mut active, begin) = (FuturesUnordered::new(), Instant::now());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some(run) = queue.begin_next().await {
                active.push(run.finish());
            }
            tokio::select! {
                // A user who has seen the end of a run can start the next one.
                biased;
                () = stop.stopped() => return,
                Some(key) = active.next() => queue.end(key).await,
                _ = ticks.tick() => queue.tick(begin.elapsed() >= START_PAUSE).await,
                Some(request) = incoming.recv() => {
                    let begun = queue.begin(request.key, request.requested_by).await;
                    // The user may have disconnected.
                    let _ = request.reply.send(begun);
                }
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
    next_ms: i64,
}

/// Rules that wait for their time or for their turn.
struct RunQueue<'c> {
    context: &'c StorageContext,
    timers: BTreeMap<RuleKey, RuleTimer>,
    /// Rules by their next time.
    due: BTreeSet<(i64, RetentionAction, RuleKey)>,
    /// Runs that wait for their turn. Those of a schedule are not created yet.
    waiting: VecDeque<(RuleKey, Option<StoredRun>)>,
    /// Associations with a run, and true if that archives files.
    active: BTreeMap<AssociationId, bool>,
    /// Version of the registry that the timers follow.
    registry_version: Option<u64>,
    /// True once the rules of the last start are read.
    has_started: bool,
    /// Rules that may have rows and were deleted.
    uncleaned: BTreeSet<RuleKey>,
    tick: u64,
    last_error: String,
}

impl<'c> RunQueue<'c> {
    fn new(context: &'c StorageContext) -> Self {
        Self {
            context,
            timers: BTreeMap::new(),
            due: BTreeSet::new(),
            waiting: VecDeque::new(),
            active: BTreeMap::new(),
            registry_version: None,
            has_started: false,
            uncleaned: BTreeSet::new(),
            tick: 0,
            last_error: String::new(),
        }
    }

    /// Begins the next run whose association has none.
    async fn begin_next(&mut self) -> Option<RuleRun<'c>> {
        loop {
            let next = self
                .waiting
                .iter()
                .position(|(key, run)| self.may_begin(*key, run.is_some()))?;
            let (key, created) = self.waiting.remove(next)?;
            let is_archive = self.is_archive(key);
            let run = match created {
                Some(run) => Ok(run),
                None => self.create(key, None).await,
            };
            match run {
                Ok(run) => {
                    self.active.insert(key.association, is_archive);
                    return Some(RuleRun::new(self.context, key, run));
                }
                // The rule was stopped while it was waiting.
                Err(Error::Conflict(_)) => {}
                Err(error) => {
                    self.log(&error);
                    self.waiting.push_back((key, None));
                    return None;
                }
            }
        }
    }

    fn may_begin(&self, key: RuleKey, is_requested: bool) -> bool {
        let is_archive = self.is_archive(key);
        let others = self.active.values().filter(|other| **other == is_archive);
        others.count() < ACTIVE_MAX_COUNT
            && !self.active.contains_key(&key.association)
            && self.context.is_home(key.association)
            && (is_requested || is_archive || !is_checking_age(self.context, key.association))
    }

    fn is_archive(&self, key: RuleKey) -> bool {
        let timer = self.timers.get(&key);
        timer.is_some_and(|timer| timer.action == RetentionAction::Archive)
    }

    /// Creates a run that a user has requested.
    async fn begin(&mut self, key: RuleKey, requested_by: String) -> Result<RetentionRun, Error> {
        // The rule may be new.
        self.sync().await;
        let is_open = self.timers.get(&key).is_some_and(|timer| timer.state.is_running);
        if is_open || self.waiting.iter().any(|(waiting, _)| *waiting == key) {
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
    async fn create(&mut self, key: RuleKey, requested_by: Option<String>) -> Result<StoredRun, Error> {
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
            (key.run(created.number), Some(encode(&created)?)),
            (key.state(), Some(encode(&timer.state)?)),
        ];
        let written = write(self.context, key, rows).await;
        if written.is_err() {
            timer.state.is_running = false;
        }
        written.map(|()| created)
    }

    /// Notes the end of a run.
    async fn end(&mut self, key: RuleKey) {
        self.active.remove(&key.association);
        if let Some(timer) = self.timers.get_mut(&key) {
            timer.state.is_running = false;
            let stored = store_state(self.context, key, &timer.state).await;
            self.log_failure(stored);
        }
    }

    /// Finds due rules, if `follows_schedule` is true, and rows of deleted ones.
    async fn tick(&mut self, follows_schedule: bool) {
        self.sync().await;
        let now_ms = clock::now_ms();
        self.correct_times(now_ms);
        while follows_schedule
            && let Some((time, _, key)) = self.due.first().copied()
            && time <= now_ms
        {
            self.due.pop_first();
            let queued = self.queue(key, now_ms).await;
            self.log_failure(queued);
        }
        if self.tick.is_multiple_of(TICKS_PER_CLEANING) {
            match stored_rules(self.context.client.view().as_ref()) {
                Ok(mut stored) => self.uncleaned.append(&mut stored),
                Err(error) => self.log(&error),
            }
        }
        self.tick += 1;
        let cleaned = self.clean().await;
        self.log_failure(cleaned);
    }

    /// Sets new times for rules whose time was computed while the clock was ahead.
    fn correct_times(&mut self, now_ms: i64) {
        while let Some((time, _, key)) = self.due.last().copied()
            && time > now_ms + PERIOD_MAX_MS
        {
            self.due.pop_last();
            self.set_next(key, now_ms);
        }
    }

    /// Sets the next time of a rule after a time.
    fn set_next(&mut self, key: RuleKey, after_ms: i64) {
        if let Some(timer) = self.timers.get_mut(&key) {
            timer.state.done_until = after_ms;
            if let Some(next_ms) = timer.schedule.next_after(after_ms) {
                timer.next_ms = next_ms;
                self.due.insert((next_ms, timer.action, key));
            }
        }
    }

    /// Lets a rule run at its turn, and sets its next time.
    async fn queue(&mut self, key: RuleKey, now_ms: i64) -> Result<(), Error> {
        self.set_next(key, now_ms);
        let Some(timer) = self.timers.get(&key) else {
            return Ok(());
        };
        let is_stopped = stopped_rule(self.context, &timer.resource).is_some();
        let (registry, view) = (self.context.registrar.current(), self.context.client.view());
        if timer.resource.enabled
            && let Some(reason) = missing_kept_path(&registry, view.as_ref(), &timer.resource)
        {
            // Unless somebody acts, the disk fills up.
            tracing::warn!(association = %key.association, rule = %key.id, reason, "retention rule does not run");
        }
        drop(view);
        if !is_stopped && !timer.state.is_running && self.waiting.iter().all(|(waiting, _)| *waiting != key) {
            self.waiting.push_back((key, None));
        }
        store_state(self.context, key, &timer.state).await
    }

    /// Follows the registry: reads new rules, and forgets those that are deleted or belong to another node.
    async fn sync(&mut self) {
        let version = self.context.registrar.registry().version();
        if self.registry_version == Some(version) {
            return;
        }
        let (context, mut known) = (self.context, BTreeSet::new());
        let registry = context.registrar.current();
        let rules = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Retention);
        let (mut read_count, mut is_complete) = (0_usize, true);
        for resource in rules.filter(|rule| registry.is_home_node(rule.association, context.node)) {
            let key = RuleKey::of(resource);
            known.insert(key);
            if self
                .timers
                .get(&key)
                .is_some_and(|timer| timer.resource == *resource)
            {
                continue;
            }
            if let Err(error) = self.load(key, resource).await {
                self.log(&error);
                is_complete = false;
            }
            read_count += 1;
            if read_count.is_multiple_of(RULES_PER_TURN) {
                yield_now().await;
            }
        }
        let deleted = self.timers.keys().filter(|key| !known.contains(*key));
        self.uncleaned.extend(deleted);
        self.timers.retain(|key, _| known.contains(key));
        self.due.retain(|(_, _, key)| known.contains(key));
        self.waiting.retain(|(key, _)| known.contains(key));
        if is_complete {
            self.registry_version = Some(version);
            self.has_started = true;
        }
    }

    /// Reads a new or changed rule.
    async fn load(&mut self, key: RuleKey, resource: &Arc<Resource>) -> Result<(), Error> {
        let settings = serde_json::from_str::<RetentionSettings>(&resource.settings);
        let settings = settings.map_err(|error| {
            Error::Internal(format!("cannot read the retention rule {}: {error}", key.id))
        })?;
        let Some(schedule) = settings.schedule() else {
            self.remove_timer(key);
            return Ok(());
        };
        let now_ms = clock::now_ms();
        let mut state = match self.timers.get(&key) {
            Some(timer) => timer.state.clone(),
            None => self.read_state(key, now_ms).await?,
        };
        state.set_schedule(format!("{} {}", settings.at, settings.time_zone), now_ms);
        store_state(self.context, key, &state).await?;
        self.remove_timer(key);
        let after_ms = state.done_until;
        let timer = RuleTimer {
            resource: Arc::clone(resource),
            action: settings.action,
            schedule,
            state,
            next_ms: 0,
        };
        self.timers.insert(key, timer);
        self.set_next(key, after_ms);
        Ok(())
    }

    fn remove_timer(&mut self, key: RuleKey) {
        if let Some(timer) = self.timers.remove(&key) {
            self.due.remove(&(timer.next_ms, timer.action, key));
        }
    }

    /// Reads the state of a rule that this node has not followed until now.
    async fn read_state(&self, key: RuleKey, now_ms: i64) -> Result<RuleState, Error> {
        let stored = read::<RuleState>(self.context.client.view().as_ref(), &key.state())?;
        let mut state = stored.unwrap_or_default();
        let was_interrupted =
            state.is_running && complete_interrupted(self.context, key, state.last_run).await?;
        state.resume(was_interrupted, !self.has_started, now_ms);
        Ok(state)
    }

    /// Removes some rows of a deleted rule.
    async fn clean(&mut self) -> Result<(), Error> {
        if self.uncleaned.is_empty() {
            return Ok(());
        }
        let registry = self.context.registrar.current();
        let is_deleted = |key: &RuleKey| registry.resource(key.association, key.id).is_none();
        self.uncleaned.retain(is_deleted);
        let Some(key) = self.uncleaned.first().copied() else {
            return Ok(());
        };
        let keys = keys_of(self.context.client.view().as_ref(), key, REMOVED_ROWS_MAX_COUNT)?;
        if keys.len() < REMOVED_ROWS_MAX_COUNT {
            self.uncleaned.remove(&key);
        }
        let rows: Vec<_> = keys.into_iter().map(|key| (key, None)).collect();
        if rows.is_empty() {
            return Ok(());
        }
        write(self.context, key, rows).await
    }

    fn log_failure(&mut self, result: Result<(), Error>) {
        if let Err(error) = result {
            self.log(&error);
        }
    }

    /// Logs an error of this node once. A full disk and a fenced log are reported elsewhere.
    fn log(&mut self, error: &Error) {
        let is_known =
            error.retry_helps() || matches!(error, Error::StorageFull | Error::Fenced | Error::Conflict(_));
        let text = error.to_string();
        if !is_known && text != self.last_error {
            tracing::error!(error = text, "cannot run retention rules; retrying");
            self.last_error = text;
        }
    }
}

async fn store_state(context: &StorageContext, key: RuleKey, state: &RuleState) -> Result<(), Error> {
    write(context, key, vec![(key.state(), Some(encode(state)?))]).await
}
