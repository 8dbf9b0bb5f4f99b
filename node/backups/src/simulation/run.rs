//! One run: the lives of a node, the time between its actions, and the final checks.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::trusted_clock::SimulatedClock;
use filegrid_base::uring::run_simulated;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_lifecycle::mirrors::MirrorRequest;
use filegrid_store::disk::sim::Random;
use filegrid_targets::{OpenTarget, simulate_stores};
use filegrid_tree::BinPolicy;
use tokio::time::{advance, sleep};
use uuid::Uuid;

use super::buckets::{Buckets, LATENCY_MAX_MS, StoreFaults};
use super::data::{Data, DataCopy};
use super::memory_target::MemoryTarget;
use super::node::{ASSOCIATION, Node};
use super::oracle::Oracle;
use super::trace::{BEGIN_MS, Trace};

/// Number of actions of a run.
const ACTIONS_COUNT: u32 = 40;
/// Time without a request after which the node counts as idle.
const IDLE: Duration = Duration::from_millis(3 * LATENCY_MAX_MS);
/// Steps in seconds by which time passes. The last one repeats.
const JUMPS_S: [u64; 10] = [1, 1, 3, 5, 10, 60, 60, 600, 3600, 7200];
/// Steps in which the node must catch up once the faults have ended: more than three days.
const FINAL_JUMPS_COUNT: usize = 50;

/// End of a life of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The operator stops the node.
    Stop,
    /// A kill or a power cut.
    Crash,
    /// Logs and local tree are lost. The metadata cluster survives.
    LostLogs,
    /// Everything is lost, and the operator restores the newest cluster backup.
    LostDisk,
    /// The operator replaces `DATA` by an older copy.
    OlderData,
}

/// State of a run.
pub(super) struct Run {
    pub(super) random: Random,
    pub(super) trace: Trace,
    pub(super) buckets: Buckets,
    pub(super) oracle: Oracle,
    pub(super) data: Data,
    pub(super) copy: Option<DataCopy>,
    pub(super) bin: BinPolicy,
    /// Wall clock of the present life.
    pub(super) clock: Option<Rc<SimulatedClock>>,
    /// True if the node trusts every time, which the rules must notice.
    pub(super) trusts_clock: bool,
    /// Last number of a content, a resource or a host.
    number: u32,
    actions_left: u32,
}

impl Run {
    pub(super) fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        let buckets = Buckets::new(random.next_u64(), trace.clone());
        let stores = buckets.clone();
        simulate_stores(Box::new(move |settings, prefix| {
            Arc::new(MemoryTarget::new(&stores, settings, prefix))
        }));
        Self {
            oracle: Oracle::new(buckets.clone()),
            data: Data::new(seed, !random.one_in(5)),
            copy: None,
            bin: BinPolicy {
                keeps_deleted: !random.one_in(8),
                keeps_replaced: random.one_in(2),
            },
            random,
            trace,
            buckets,
            clock: None,
            trusts_clock: false,
            number: 0,
            actions_left: ACTIONS_COUNT,
        }
    }

    /// Plays all lives of the node. Panics if a rule does not hold.
    pub(super) fn play(mut self) {
        let (mut now_ms, mut ending) = (BEGIN_MS, None);
        loop {
            (now_ms, ending) = run_simulated(now_ms, async {
                self.start_clock();
                let ending = self.live(ending).await;
                SimulatedClock::select(None);
                (clock::now_ms(), ending)
            });
            if ending.is_none() {
                return;
            }
            now_ms += 100 + self.choose(&[0, 1000, 30_000, 7_200_000]);
        }
    }

    /// Starts the node after an ending, and returns the next one; `None` after the final checks.
    async fn live(&mut self, before: Option<Ending>) -> Option<Ending> {
        match before {
            None => {}
            Some(Ending::Stop | Ending::Crash) => self.data.crash(&mut self.random),
            Some(Ending::LostLogs) => self.data.lose_logs(&mut self.random),
            Some(Ending::LostDisk) => self.restore().await,
            Some(Ending::OlderData) => self.data.return_to(self.copy.as_ref().unwrap()),
        }
        self.trace.add(if self.data.is_embedded {
            "start"
        } else {
            "start in a cluster"
        });
        let node = Node::start(&mut self.data, self.random.next_u64() | 1).await;
        match before {
            None | Some(Ending::Stop | Ending::Crash) => {}
            Some(ending) => self
                .oracle
                .note_loss(&node, &self.data.member, ending == Ending::OlderData),
        }
        if before.is_none() {
            self.set_up(&node).await;
        }
        while self.actions_left > 0 {
            self.actions_left -= 1;
            self.pause(&node).await;
            if let Some(ending) = self.act(&node).await {
                self.trace.add(format_args!("end: {ending:?}"));
                if ending == Ending::Stop {
                    node.stop().await;
                }
                return Some(ending);
            }
        }
        self.finish(&node).await;
        None
    }

    /// Returns host, prefix and name of the newest cluster backup.
    pub(super) fn find_backup(&self) -> Option<(String, String, String)> {
        let state = self.buckets.state();
        let backups = state.objects.iter().filter(|(_, object)| !object.is_foreign);
        let backups = backups.filter_map(|(address, _)| address.split_once("/.filegrid/backups/"));
        let (place, name) = backups.max_by_key(|(_, name)| *name)?;
        let (host, prefix) = place.split_once('/').unwrap_or((place, ""));
        Some((
            host.to_owned(),
            prefix.to_owned(),
            name.rsplit('/').next()?.to_owned(),
        ))
    }

    /// Restores the newest cluster backup or the rounds beside it, while the stores work.
    async fn restore(&mut self) {
        let faults = std::mem::take(&mut self.buckets.state().faults);
        let (host, prefix, name) = self.find_backup().unwrap();
        let name = self.random.one_in(3).then_some(name.as_str());
        self.trace.add(format_args!("restore {name:?}"));
        let target: OpenTarget = super::settings::open_target(&host, &prefix);
        self.data.restore(target, name, &mut self.random).await;
        self.buckets.state().faults = faults;
    }

    /// Lets a random time pass, mostly so little that the next action meets requests in flight.
    async fn pause(&mut self, node: &Node) {
        match self.random.below(20) {
            0..=4 => sleep(Duration::from_millis(1)).await,
            5..=10 => sleep(Duration::from_millis(self.random.below(4 * LATENCY_MAX_MS))).await,
            11..=15 => self.wait_until_idle(node).await,
            16..=18 => self.jump(node, 0..4).await,
            _ => self.jump(node, 3..9).await,
        }
        self.oracle.check(node);
    }

    /// Moves the clock in some of the steps, and lets the node work after each.
    ///
    /// Idle tasks wake ten times a second, so it would take too long to let all that time run.
    pub(super) async fn jump(&mut self, node: &Node, steps: std::ops::Range<usize>) {
        for step in steps {
            advance(Duration::from_secs(JUMPS_S[step.min(JUMPS_S.len() - 1)])).await;
            self.wait_until_idle(node).await;
        }
    }

    async fn wait_until_idle(&mut self, node: &Node) {
        for _ in 0..500 {
            let before = self.trace.lines().len();
            sleep(IDLE).await;
            self.oracle.check(node);
            if self.trace.lines().len() == before {
                return;
            }
        }
        panic!("progress: the node sends requests without end");
    }

    /// Ends all faults, and checks that everything is recovered, mirrored and readable.
    async fn finish(&mut self, node: &Node) {
        self.trace.add("the faults end");
        self.buckets.state().faults = StoreFaults::default();
        for resource in node.registry().resources().filter(|resource| !resource.enabled) {
            self.toggle(node, resource).await;
        }
        self.catch_up(node).await;
        let mirrors: Vec<_> = self.oracle.places.mirrors.keys().copied().collect();
        if self.oracle.awaits_request() {
            mirrors
                .iter()
                .for_each(|mirror| self.request(node, *mirror, MirrorRequest::Recover));
            self.catch_up(node).await;
        }
        for mirror in &mirrors {
            if node
                .lifecycle
                .mirrors
                .status(ASSOCIATION, *mirror)
                .unwrap()
                .conflicts
                > 0
            {
                self.request(node, *mirror, MirrorRequest::Overwrite);
            }
            self.request(node, *mirror, MirrorRequest::Verify);
        }
        while self.restore_from_bin(node, true).await {}
        self.catch_up(node).await;
        let mut unread: Vec<_> = self.oracle.files.keys().cloned().collect();
        for step in 0..FINAL_JUMPS_COUNT {
            for path in std::mem::take(&mut unread) {
                if !self.download(node, &path).await && !self.oracle.is_outdated(&self.oracle.files[&path]) {
                    unread.push(path);
                }
            }
            if unread.is_empty() {
                return;
            }
            self.jump(node, step + 7..step + 8).await;
        }
        panic!("progress: {unread:?} cannot be read");
    }

    async fn catch_up(&mut self, node: &Node) {
        let mut undone = None;
        for step in 0..FINAL_JUMPS_COUNT {
            self.jump(node, step..step + 1).await;
            undone = self
                .oracle
                .find_unrecovered(&self.data.member)
                .or_else(|| self.find_lagging(node));
            if undone.is_none() {
                return;
            }
        }
        panic!("{}", undone.unwrap());
    }

    /// Describes a mirror that should be current and is not.
    fn find_lagging(&self, node: &Node) -> Option<String> {
        if self
            .oracle
            .files
            .values()
            .any(|file| self.oracle.is_outdated(file))
        {
            return None;
        }
        resources(node, ResourceKind::Mirror).iter().find_map(|mirror| {
            let status = node.lifecycle.mirrors.status(ASSOCIATION, mirror.id).unwrap();
            let is_held = status.conflicts > 0 && status.missing == 0 && status.stopped_reason.is_none();
            (!status.is_current && !is_held).then(|| {
                let missing = node.lifecycle.mirrors.missing(mirror, None, 10).unwrap().items;
                format!(
                    "progress: mirror {:x} is not current: {status:?} {missing:?}",
                    mirror.id.as_u128()
                )
            })
        })
    }

    pub(super) fn choose<T: Clone>(&mut self, all: &[T]) -> T {
        self.pick(all).unwrap()
    }

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        all.get(usize::try_from(self.random.below(all.len() as u64)).unwrap())
            .cloned()
    }

    pub(super) fn next_number(&mut self) -> u32 {
        self.number += 1;
        self.number
    }

    pub(super) fn next_id(&mut self) -> Uuid {
        Uuid::from_u128(0x100 + u128::from(self.next_number()))
    }
}

/// Returns the resources of a kind, those of the operator included.
pub(super) fn resources(node: &Node, kind: ResourceKind) -> Vec<Arc<Resource>> {
    let registry = node.registry();
    registry
        .resources()
        .filter(|resource| resource.kind == kind)
        .cloned()
        .collect()
}
