//! Runs the mirrors of this node: starts and stops them as the registry says.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::MirrorHealth;
use futures::StreamExt as _;
use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::{MissedTickBehavior, interval};

use super::Mirrors;
use super::mirror::{Mirror, remove_rows};
use super::part_upload::abort_abandoned;
use super::rows::{MirrorKey, stored_mirrors};
use super::shares::Shares;
use super::started_with::StartedWith;
use super::status::SharedState;
use crate::context::{StopSender, StopSignal, StorageContext};

/// Interval at which changes of the registry are noticed.
const TICK: Duration = Duration::from_millis(100);
/// Ticks between two checks for users that have expired, and two measurements for the metrics.
const TICKS_PER_CHECK: u64 = 50;
/// Ticks between two searches for the remains of deleted mirrors and abandoned uploads: an hour.
const TICKS_PER_CLEANING: u64 = 36_000;
/// Pause before a mirror that has failed starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(5);

/// A mirror whose task runs.
struct RunningMirror {
    /// Settings with which it was started.
    started: Arc<StartedWith>,
    task: AbortHandle,
    stop: StopSender,
}

/// Runs all mirrors of this node.
pub(super) struct Supervisor {
    mirrors: Arc<Mirrors>,
    context: Arc<StorageContext>,
    shares: Arc<Shares>,
    running: BTreeMap<MirrorKey, RunningMirror>,
    tasks: JoinSet<(MirrorKey, Result<(), Error>)>,
    /// Mirrors that have failed, with the times at which they start again.
    paused: BTreeMap<MirrorKey, Instant>,
    cleaning: JoinSet<()>,
    /// Version of the registry that all mirrors follow; `None` if some do not yet.
    registry_version: Option<u64>,
    tick: u64,
}

impl Supervisor {
    pub(super) fn new(mirrors: Arc<Mirrors>) -> Self {
        Self {
            context: Arc::clone(&mirrors.context),
            mirrors,
            shares: Shares::new(),
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            paused: BTreeMap::new(),
            cleaning: JoinSet::new(),
            registry_version: None,
            tick: 0,
        }
    }

    /// Runs the mirrors until the signal, and then lets them store their state.
    pub(super) async fn run(mut self, mut stop: StopSignal) {
        let mut changes = self.context.events.subscribe();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                _ = ticks.tick() => self.tick(),
                Some(ended) = self.tasks.join_next() => self.note_ended(ended),
                Some(association) = changes.next() => self.mirrors.wake(association),
            }
        }
        self.running.values().for_each(|running| running.stop.stop());
        while self.tasks.join_next().await.is_some() {}
    }

    fn tick(&mut self) {
        let version = self.context.registrar.registry().version();
        let is_check = self.tick.is_multiple_of(TICKS_PER_CHECK);
        if self.registry_version != Some(version) || is_check {
            self.registry_version = Some(version);
            self.sync();
        }
        if is_check {
            self.measure();
        }
        if self.tick.is_multiple_of(TICKS_PER_CLEANING) && self.cleaning.is_empty() {
            self.cleaning.spawn(clean(Arc::clone(&self.context)));
        }
        while self.cleaning.try_join_next().is_some() {}
        self.tick += 1;
    }

    /// Starts and stops mirrors as the registry says.
    ///
    /// A changed one ends first, and is started again afterwards.
    fn sync(&mut self) {
        let (registry, now) = (self.context.registrar.current(), clock::monotonic());
        self.paused.retain(|_, end| *end > now);
        let changed = self.running.values();
        for running in changed.filter(|running| !running.started.are_in(&registry, self.context.node)) {
            running.stop.stop();
        }
        for resource in registry.resources() {
            let (association, id) = (resource.association, resource.id);
            let key = MirrorKey { association, id };
            if !self.running.contains_key(&key)
                && !self.paused.contains_key(&key)
                && let Some(started) = StartedWith::of(&registry, self.context.node, resource)
            {
                self.start(key, started);
            }
        }
    }

    fn start(&mut self, key: MirrorKey, started: StartedWith) {
        let (stop, signal) = StopSignal::channel();
        let state = Arc::new(SharedState::new(started));
        self.mirrors.add(key, Arc::clone(&state));
        let (context, shares) = (Arc::clone(&self.context), Arc::clone(&self.shares));
        let started = Arc::clone(&state.started);
        let task = self.tasks.spawn(async move {
            let result = match Mirror::open(context, shares, state).await {
                Ok(mirror) => mirror.run(signal).await,
                Err(error) => Err(error),
            };
            (key, result)
        });
        self.running.insert(key, RunningMirror { started, task, stop });
    }

    fn note_ended(&mut self, ended: Result<(MirrorKey, Result<(), Error>), JoinError>) {
        let failed = match ended {
            Ok((_, Ok(()))) => None,
            // The log has reported its failure.
            Ok((key, Err(Error::Fenced))) => Some(key),
            Ok((key, Err(error))) => {
                let (association, mirror) = (key.association, key.id);
                tracing::error!(%association, %mirror, %error, "a mirror has failed; it starts again");
                Some(key)
            }
            Err(error) => {
                tracing::error!(%error, "a mirror has failed; it starts again");
                None
            }
        };
        let end = clock::monotonic() + RESTART_PAUSE;
        self.paused.extend(failed.map(|key| (key, end)));
        self.running.retain(|key, running| {
            let is_running = !running.task.is_finished();
            if !is_running {
                self.mirrors.remove(*key);
            }
            is_running
        });
        // A changed mirror starts again at once.
        self.registry_version = None;
    }

    /// Reports the state of all mirrors together.
    fn measure(&self) {
        let mut health = MirrorHealth::default();
        for key in self.running.keys() {
            let Ok(status) = self.mirrors.status(key.association, key.id) else {
                continue;
            };
            health.lag_ms = health.lag_ms.max(status.lag_seconds.saturating_mul(1000));
            health.missing += status.missing as u64;
            health.held_deletes += status.held_deletes.map_or(0, |held| held.count);
            health.conflicts += status.conflicts;
            health.failing += u64::from(status.failing_since.is_some());
        }
        self.context.health.note_mirrors(health);
    }
}

/// Removes the rows of deleted mirrors, and uploads that nobody continues.
async fn clean(context: Arc<StorageContext>) {
    let removed = async {
        let stored = stored_mirrors(context.client.view().as_ref())?;
        for key in stored {
            let registry = context.registrar.current();
            if registry.resource(key.association, key.id).is_none() {
                remove_rows(&context, key).await?;
            }
        }
        abort_abandoned(&context).await
    };
    if let Err(error) = removed.await {
        tracing::debug!(%error, "cannot remove the remains of deleted mirrors yet");
    }
}
