//! One run: the lives of a node, the time between its actions, and the way to rest.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_auth::resource_context;
use filegrid_base::clock;
use filegrid_base::trusted_clock::SimulatedClock;
use filegrid_base::uring::run_simulated;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, Resource, ResourceKind};
use filegrid_lifecycle::mirrors::MirrorRequest;
use filegrid_store::OpenFile;
use filegrid_store::disk::sim::Random;
use filegrid_targets::simulate_stores;
use filegrid_tree::{BinPolicy, Command};
use serde_json::{Value, json};
use tokio::time::{advance, sleep};
use uuid::Uuid;

use super::oracle::{DIRECTORY, HOST, MIRROR, Oracle, status_of};
use crate::simulation::buckets::{Buckets, LATENCY_MAX_MS, StoreFaults};
use crate::simulation::data::Data;
use crate::simulation::fixture::resource;
use crate::simulation::guarded_target::Conditions;
use crate::simulation::memory_target::MemoryTarget;
use crate::simulation::node::{ASSOCIATION, Node};
use crate::simulation::settings::{credentials, submit, target_settings, with_settings};
use crate::simulation::trace::{BEGIN_MS, Trace};

/// Number of actions of a run.
const ACTIONS_COUNT: u32 = 50;
/// Time without a request after which the node counts as idle.
const IDLE: Duration = Duration::from_millis(4 * LATENCY_MAX_MS);
/// More than the time for which a request may be late, in seconds.
pub(super) const LONG_DAY_S: u64 = 90_000;
/// Low-water mark of the disk.
const MARK_BYTES: u64 = 1 << 30;

/// Free space of the disk, in halves of the low-water mark.
#[derive(Debug, Clone, Copy)]
pub(super) enum Space {
    /// Reads bypass the cache.
    Full = 3,
    /// Reads are cached, and evicted again.
    Short = 5,
    Ample = 100,
}

/// State of a run.
pub(super) struct Scenario {
    pub(super) random: Random,
    pub(super) trace: Trace,
    pub(super) buckets: Buckets,
    pub(super) oracle: Oracle,
    pub(super) bin: BinPolicy,
    /// Open files with their contents.
    pub(super) readers: Vec<(OpenFile, Bytes)>,
    pub(super) has_outsider: bool,
    data: Data,
    settings: Value,
    actions_left: u32,
    /// Value of `actions_left` at which the mode changes back.
    leaves_at: Option<u32>,
}

/// Stores the directory in a bucket, and returns the settings of that mirror.
pub(crate) async fn attach(node: &Node, refresh_s: Option<u32>) -> Value {
    let raise = RegistryCommand::RaiseVersion { level: Level::OWN };
    node.lifecycle.context.registrar.submit(raise).await.unwrap();
    let mut target = resource(ResourceKind::Target, &target_settings(HOST, ""));
    target.id = Uuid::from_u128(1);
    let (secrets, credentials) = (
        node.lifecycle.context.registrar.secrets(),
        credentials().to_string(),
    );
    target.sealed = secrets
        .seal(&resource_context(target.id), credentials.as_bytes())
        .unwrap();
    let settings = json!({
        "path": DIRECTORY, "prefix": DIRECTORY, "target": target.id, "mode": "bucket", "refreshSeconds": refresh_s,
    });
    let mirror = Resource {
        id: MIRROR,
        ..resource(ResourceKind::Mirror, &settings)
    };
    for resource in [target, with_settings(&mirror, &settings)] {
        submit(node, None, Some(resource)).await.unwrap();
    }
    settings
}

impl Scenario {
    pub(super) fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        let buckets = Buckets::new(random.next_u64(), trace.clone());
        let stores = buckets.clone();
        simulate_stores(Box::new(move |settings, prefix| {
            Arc::new(MemoryTarget::new(&stores, settings, prefix))
        }));
        Self {
            oracle: Oracle::new(buckets.clone()),
            bin: BinPolicy {
                keeps_deleted: !random.one_in(3),
                keeps_replaced: random.one_in(2),
            },
            readers: Vec::new(),
            has_outsider: !random.one_in(4),
            data: Data::new(seed, false),
            settings: Value::Null,
            actions_left: ACTIONS_COUNT,
            leaves_at: random.one_in(4).then_some(8),
            random,
            trace,
            buckets,
        }
    }

    /// Plays all lives of the node. Panics if a rule does not hold.
    pub(super) fn play(mut self) {
        let mut start_ms = Some(BEGIN_MS);
        while let Some(now_ms) = start_ms {
            SimulatedClock::select(None);
            start_ms = run_simulated(now_ms, async {
                SimulatedClock::select(Some(&SimulatedClock::new(true)));
                let is_over = self.live().await;
                self.readers.clear();
                SimulatedClock::select(None);
                (!is_over).then(|| clock::now_ms() + 1000)
            });
            self.data.crash(&mut self.random);
        }
    }

    /// Runs the node until its crash or stop. Returns true after the final checks.
    async fn live(&mut self) -> bool {
        self.trace.add("start");
        let node = Node::start(&mut self.data, self.random.next_u64() | 1).await;
        if self.settings.is_null() {
            self.set_up(&node).await;
        }
        self.change_space(&node);
        while self.actions_left > 0 {
            self.actions_left -= 1;
            self.pause(&node).await;
            if self.leaves_at == Some(self.actions_left) {
                self.leave_mode(&node).await;
            } else if self.random.one_in(30) {
                if self.random.one_in(4) {
                    node.stop().await;
                }
                return false;
            } else {
                self.act(&node).await;
            }
        }
        self.finish(&node).await;
        true
    }

    async fn set_up(&mut self, node: &Node) {
        let conditions = self.choose(&[
            Conditions::All,
            Conditions::All,
            Conditions::OfUploads,
            Conditions::Ignored,
        ]);
        let has_unique_tags = self.random.one_in(2);
        self.buckets.state().guarded.conditions = conditions;
        self.buckets.state().guarded.has_unique_tags = has_unique_tags;
        let refresh_s = self.choose(&[Some(2), Some(60), Some(60), None]);
        self.trace.add(format_args!(
            "conditions: {conditions:?}, unique tags: {has_unique_tags}, refresh: {refresh_s:?}, {:?}",
            self.bin
        ));
        for _ in 0..self.random.below(4) {
            self.write_outside();
        }
        self.upload(node).await;
        self.settings = attach(node, refresh_s).await;
        self.change_faults();
    }

    /// Changes to an ordinary mirror, which expects neither other writers nor late requests.
    async fn leave_mode(&mut self, node: &Node) {
        self.trace.add("change the mode to mirror");
        self.deliver_late(usize::MAX);
        (self.has_outsider, self.oracle.is_leaving) = (false, true);
        self.settings["mode"] = json!("mirror");
        let old = node.registry().resource(ASSOCIATION, MIRROR).cloned().unwrap();
        submit(node, Some(&old), Some(with_settings(&old, &self.settings)))
            .await
            .unwrap();
    }

    pub(super) fn set_space(&self, node: &Node, space: Space) {
        self.trace.add(format_args!("space: {space:?}"));
        let free_bytes = space as u64 * MARK_BYTES / 2;
        node.lifecycle
            .context
            .health
            .note_space((free_bytes, free_bytes), MARK_BYTES, None);
    }

    /// Lets a random time pass, mostly so little that the next action meets requests in flight.
    async fn pause(&mut self, node: &Node) {
        match self.random.below(20) {
            0..=3 => {}
            4..=13 => {
                advance(Duration::from_secs(self.choose(&[0, 0, 0, 1, 4]))).await;
                sleep(Duration::from_millis(self.random.below(6 * LATENCY_MAX_MS))).await;
            }
            14..=18 => self.skip(node, 1).await,
            _ => self.skip(node, 70).await,
        }
        self.oracle.check(node, &[]);
    }

    /// Moves the clock in one step, and lets the node finish its work. That spares the ticks of idle tasks.
    pub(super) async fn skip(&mut self, node: &Node, seconds: u64) {
        advance(Duration::from_secs(seconds)).await;
        for _ in 0..200 {
            let (before, was_busy) = (self.trace.lines().len(), self.buckets.is_busy());
            sleep(IDLE).await;
            self.oracle.check(node, &[]);
            let is_silent = self.trace.lines().len() == before;
            match (is_silent, was_busy, self.buckets.is_busy()) {
                (true, false, false) => return self.oracle.note_idle(),
                (true, true, true) => advance(Duration::from_millis(500)).await,
                _ => {}
            }
        }
        panic!("rest: the node sends requests without end");
    }

    /// Ends all faults, decides what the mirror asks, and waits until tree and bucket agree.
    async fn finish(&mut self, node: &Node) {
        self.trace.add("the faults end");
        self.buckets.state().faults = StoreFaults::default();
        self.skip(node, 11).await;
        while !self.readers.is_empty() {
            self.finish_reader().await;
        }
        self.deliver_late(usize::MAX);
        self.set_space(node, Space::Ample);
        let mut unrest = None;
        for seconds in [LONG_DAY_S, 70, 70].repeat(5) {
            self.skip(node, seconds).await;
            let status = status_of(node);
            if status.conflicts > 0 {
                self.decide(node);
            }
            if status.bucket.is_some_and(|bucket| bucket.held_removals.is_some()) {
                self.request(node, MirrorRequest::ConfirmDeletes);
            }
            for path in self.oracle.lost_paths() {
                if !path.starts_with('/') {
                    self.change(node, "empty the bin", Command::EmptyBin, &["bin:"])
                        .await;
                } else if seconds == LONG_DAY_S {
                    // The failed read lets the mirror look for another object with the content.
                    self.open(node, &path);
                    self.finish_reader().await;
                } else {
                    self.delete(node, &path).await;
                }
            }
            unrest = self.oracle.find_unrest(node);
            if unrest.is_none() {
                break;
            }
        }
        assert!(unrest.is_none(), "rest: {}", unrest.unwrap());
        for path in self.oracle.paths() {
            self.open(node, &path);
            self.finish_reader().await;
        }
    }

    pub(super) fn choose<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.index_below(all.len())].clone()
    }

    pub(super) fn index_below(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).unwrap()
    }
}
