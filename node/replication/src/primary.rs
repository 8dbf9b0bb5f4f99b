//! One epoch of a primary: starts the group's node, keeps the configuration, and passes on the role.

mod disk;
mod end;
mod missing;
mod positions;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use filegrid_common::registry::{Group, ReplicaCommand};
use filegrid_common::tasks;
use filegrid_store::kv::KvStore;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use self::end::End;
use crate::disk_watch::DiskJudge;
use crate::hand_over::{Heirs, Seal, seal_all};
use crate::limits::{
    CLOSE_TIMEOUT, CONNECTED_HEIR_TIMEOUT, FAILED_START_PAUSE, HAND_OVER_TIMEOUT, MARK_INTERVAL,
    RETURN_DELAY, RETURN_DELAY_MAX, STOP_GRACE, TICK, TRANSFER_TIMEOUT,
};
use crate::peer::Peer;
use crate::replica::Replica;
use crate::replicator::Replicator;
use crate::reporter::cause_of;
use crate::rules::{Contact, Situation};
use crate::system::blocking;
use crate::term::{Progress, Term};
use crate::{Gap, since, switch, system};

/// Time for which the node that has created a group must be current before it gets the role back.
#[derive(Default)]
pub(crate) struct ReturnDelay(Cell<Option<(Duration, Instant)>>);

impl ReturnDelay {
    fn get(&self) -> Duration {
        let recent = self
            .0
            .get()
            .filter(|(_, moved)| since(*moved) < 2 * RETURN_DELAY_MAX);
        recent.map_or(RETURN_DELAY, |(delay, _)| delay)
    }

    fn note_move(&self) {
        self.0
            .set(Some((RETURN_DELAY_MAX.min(4 * self.get()), system::now())));
    }
}

/// Another replica, and the task that keeps it current.
type RunningPeer = (Rc<Peer>, JoinHandle<()>);

/// State of a primary.
pub(crate) struct Lead {
    pub replica: Rc<Replica>,
    pub replicator: Arc<Replicator>,
    /// True from the moment at which the node serves clients.
    pub is_serving: Cell<bool>,
    pub heirs: Heirs,
    start: u64,
    claim: Claim,
    /// ID of the replica at the start. It changes if the directory is lost.
    id: u64,
    /// True once the cluster has given the epoch to this start.
    is_claimed: Cell<bool>,
    is_deposed: Cell<bool>,
    begun: Instant,
    judge: RefCell<DiskJudge>,
    /// True while its disk does not work.
    pub has_disk_fault: Cell<bool>,
    has_given_way: Cell<bool>,
    /// Number of missing blobs that it has got from backups.
    pub restored_count: Cell<u64>,
    /// True while it wants the positions of its backups.
    pub is_comparing: Cell<bool>,
    /// Node of the backup that must take over, because it is ahead or has a working disk.
    chosen_successor: Cell<Option<u64>>,
    progress: Arc<Progress>,
    /// Lets the starting node serve; `None` if it never may.
    opener: RefCell<Option<watch::Sender<bool>>>,
    peers: RefCell<BTreeMap<u64, RunningPeer>>,
}

/// Way in which a replica has become primary.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// It is the only replica, and starts without the cluster.
    None,
    /// It was the primary before.
    Restart,
    /// It replaces the silent primary on this node.
    Failover(u64),
    /// Another primary has passed the role to it.
    Succession,
}

/// Serves the group under the start with a nonce, until the role or the process ends.
pub(crate) async fn lead(replica: &Rc<Replica>, start: u64, claim: Claim) {
    let is_claimed = claim != Claim::None;
    let (opener, is_open) = watch::channel(false);
    let (group, node) = (replica.configuration(), replica.shared.options.node);
    let is_in_sync = |other: &u64| {
        *other != node
            && group
                .as_ref()
                .is_some_and(|group| group.in_sync.contains_key(other))
    };
    let seal = replica.seal.lock().take();
    let lead = Rc::new(Lead {
        heirs: Heirs::of(seal, is_in_sync),
        replica: Rc::clone(replica),
        replicator: Replicator::new(&replica.directory(), &replica.shared.options),
        is_serving: Cell::new(false),
        start,
        claim,
        id: replica.id(),
        is_claimed: Cell::new(is_claimed),
        is_deposed: Cell::new(false),
        begun: system::now(),
        judge: RefCell::default(),
        has_disk_fault: Cell::new(false),
        has_given_way: Cell::new(false),
        restored_count: Cell::new(0),
        is_comparing: Cell::new(match claim {
            Claim::Restart => true,
            Claim::Failover(silent) => group
                .iter()
                .flat_map(Group::nodes)
                .any(|other| other != silent && is_in_sync(&other)),
            Claim::None | Claim::Succession => false,
        }),
        chosen_successor: Cell::new(None),
        progress: Arc::default(),
        opener: RefCell::new(Some(opener)),
        peers: RefCell::default(),
    });
    let term = Term {
        group: replica.group,
        directory: replica.directory(),
        start,
        is_claimed,
        is_succession: claim == Claim::Succession,
        has_others: lead
            .configuration()
            .is_some_and(|group| group.nodes().count() > 1 && !group.is_forced),
        is_forced: lead.configuration().is_some_and(|group| group.is_forced),
        replicator: Arc::clone(&lead.replicator),
        progress: Arc::clone(&lead.progress),
        is_open,
    };
    let has_failed = tokio::select! {
        biased;
        has_failed = lead.serve(term) => has_failed,
        never = lead.keep_configuration() => match never {},
        never = lead.keep_journal() => match never {},
        never = lead.watch_disk() => match never {},
        never = lead.keep_probing() => match never {},
        never = lead.keep_complete() => match never {},
    };
    lead.end();
    replica.condition.set_fault(false);
    let shared = &replica.shared;
    if shared.stop.is_stopped() {
        return;
    }
    // The same directory is about to be opened again.
    let closed = async {
        shared.cluster.reporter.forget_primary(replica.group).await;
        while lead.replicator.rows().is_some() {
            sleep(TICK).await;
        }
    };
    if timeout(CLOSE_TIMEOUT, closed).await.is_err() {
        shared
            .options
            .runner
            .fail("the tree of a former primary stays open".to_owned());
        return shared.stop.clone().stopped().await;
    }
    replica.pause_claims(if has_failed {
        FAILED_START_PAUSE
    } else {
        Duration::ZERO
    });
}

impl Lead {
    /// Returns the configuration, if it gives the epoch to this start.
    pub(crate) fn configuration(&self) -> Option<Group> {
        let node = self.replica.shared.options.node;
        let group = self.replica.configuration();
        group.filter(|group| group.primary == node && group.start == self.start)
    }

    fn decide<T>(&self, decide: impl FnOnce(&Situation<'_>) -> T) -> Option<T> {
        let (overview, group) = (self.replica.shared.cluster.overview()?, self.configuration()?);
        let peers = self.peers.borrow();
        Some(decide(&Situation {
            overview: &overview,
            group: &group,
            is_whole: self.replica.condition.report().is_whole,
            peers: peers
                .iter()
                .map(|(node, (peer, _))| (*node, peer.view(&self.replicator)))
                .collect(),
        }))
    }

    /// Makes all operations of the store fail, and closes the connections to the other replicas.
    fn end(&self) {
        self.replicator.end();
        self.set_serving(false);
        self.opener.take();
        self.peers.take().values().for_each(|(_, task)| task.abort());
    }

    /// Reports if clients are served.
    fn set_serving(&self, is_serving: bool) {
        let condition = &self.replica.condition;
        condition.set_current(is_serving);
        condition.update(|report| report.is_serving = is_serving);
    }

    /// Starts and stops the node. Returns true if another replica should get the next chance.
    async fn serve(&self, term: Term) -> bool {
        let (replica, shared) = (&self.replica, &self.replica.shared);
        let (group, name) = (replica.group, format!("{:016x}", replica.group));
        let end = match self.start_node(term).await {
            Ok(()) => self.wait_for_end().await,
            Err(_) if self.is_deposed.get() || self.progress.is_refused.load(Ordering::Acquire) => {
                End::Deposed
            }
            Err(_) if shared.stop.is_stopped() => End::Exit(Gap::new(shared.options.drain, ())),
            Err(_) if self.chosen_successor.get().is_some() => End::Deposed,
            Err(error) => End::Failure(error),
        };
        let drain = match &end {
            End::Deposed => {
                if self.is_serving.get() {
                    tracing::warn!(group = name, "another replica has become primary");
                }
                Duration::ZERO
            }
            // No other node can serve these files, so the process ends as one without groups does.
            End::Failure(error)
                if replica.is_own() && replica.configuration().is_none_or(|group| group.is_alone()) =>
            {
                shared.options.runner.fail(error.clone());
                shared.stop.clone().stopped().await;
                shared.options.drain
            }
            End::Failure(error) => {
                replica.report(&format!("cannot serve a group: {error}"));
                replica
                    .condition
                    .update(|report| report.failure = Some(cause_of(error)));
                Duration::ZERO
            }
            End::Transfer(gap) => {
                tracing::info!(group = name, "passing on the role of primary");
                replica.return_delay.note_move();
                gap.drain
            }
            End::Exit(gap) => gap.drain,
        };
        let give_up = async {
            sleep(drain + STOP_GRACE).await;
            if !self.peers.borrow().is_empty() {
                self.replicator.end();
            }
            std::future::pending().await
        };
        let is_planned = matches!(end, End::Transfer(_) | End::Exit(_)) && !self.peers.borrow().is_empty();
        let rows = self.replicator.rows().filter(|_| is_planned);
        let is_closed = tokio::select! {
            biased;
            is_closed = shared.runner().stop(group, drain) => is_closed,
            () = give_up => false,
        };
        if let Some(rows) = &rows
            && is_closed
        {
            let _ = timeout(TRANSFER_TIMEOUT, self.seal(Arc::clone(rows))).await;
        }
        // The tree closes with the last reference.
        let _ = blocking(move || Ok(rows.map(drop))).await;
        let (has_failed, lost_at) = (matches!(end, End::Failure(_)), self.progress.lost_at.get());
        if let Some(recovered) = lost_at.filter(|_| has_failed) {
            let is_newest = self.await_better_backup(recovered.clone()).await;
            if self.chosen_successor.get().is_none() {
                return !is_newest;
            }
        }
        let _ = timeout(TRANSFER_TIMEOUT, self.transfer(has_failed)).await;
        has_failed || self.has_given_way.get()
    }

    /// Lets the replicas that are current stay in sync with the next primary. The logs must be closed.
    async fn seal(&self, rows: Arc<dyn KvStore>) {
        let Some(group) = self.configuration().filter(|group| group.in_sync.len() > 1) else {
            return;
        };
        let is_running = |node: &u64| *node != group.primary || !self.replica.shared.stop.is_stopped();
        let seal = Seal {
            epoch: group.epoch,
            holders: group.in_sync.keys().copied().filter(is_running).collect(),
        };
        if seal_all(&self.replicator, rows, &seal).await {
            *self.replica.seal.lock() = Some(seal);
        }
    }

    async fn start_node(&self, term: Term) -> Result<(), String> {
        let (cluster, begun) = (&self.replica.shared.cluster, system::now());
        let is_awaited = |node| {
            let peers = self.peers.borrow();
            let is_up = (peers.get(&node))
                .is_some_and(|(peer, _)| peer.view(&self.replicator).contact == Contact::Up);
            since(begun)
                < if is_up {
                    CONNECTED_HEIR_TIMEOUT
                } else {
                    HAND_OVER_TIMEOUT
                }
        };
        while self.heirs.any(is_awaited) {
            cluster.tick().await;
        }
        self.heirs.give_up();
        if self.is_comparing.get() {
            let newer = self.find_newer_backup().await;
            self.chosen_successor.update(|chosen| chosen.or(newer));
            self.is_comparing.set(false);
        }
        if let Some(node) = self.chosen_successor.get() {
            let (group, node) = (format!("{:016x}", term.group), format!("{node:016x}"));
            tracing::info!(group, node, "a backup has newer changes, and takes over");
            return Err("a backup has newer changes".to_owned());
        }
        let directory = term.directory.clone();
        let recovered = blocking(move || switch::recover(&directory)).await;
        recovered.map_err(|error| format!("cannot complete a catch-up: {error}"))?;
        self.replica.shared.runner().start(term).await?;
        self.is_serving.set(true);
        self.set_serving(!self.is_deposed.get());
        let reporter = &self.replica.shared.cluster.reporter;
        reporter.note_primary(self.replica.group, &self.replicator);
        let (directory, newer) = (self.replica.directory(), self.replica.newer.clone());
        // A mark that stays only keeps the directory for longer.
        let _ = blocking(move || newer.clear(&directory).and(crate::room::clear_mark(&directory))).await;
        self.replica.shared.cluster.changed.notify_waiters();
        if let Some(group) = self.configuration() {
            tracing::info!(
                group = format!("{:016x}", group.id),
                epoch = group.epoch,
                "serving a group as its primary"
            );
        }
        Ok(())
    }

    /// Passes the role to another replica, if one is in sync. The node must have stopped.
    async fn transfer(&self, waits_for_contact: bool) {
        let (replica, cluster) = (&self.replica, &self.replica.shared.cluster);
        let has_lost = self.progress.lost_at.get().is_some();
        while let Some(group) = self.configuration().filter(|group| group.in_sync.len() > 1) {
            match self
                .chosen_successor
                .get()
                .or_else(|| self.decide(|now| now.successor()).flatten())
            {
                Some(to) => {
                    let command = ReplicaCommand::TransferPrimary { to, has_lost };
                    cluster.propose(replica.group, group.version, command).await;
                }
                None if !waits_for_contact => return,
                None => {}
            }
            cluster.tick().await;
        }
    }

    /// Adds marks to the journals while the store changes.
    async fn keep_journal(&self) -> Infallible {
        loop {
            sleep(MARK_INTERVAL).await;
            if self.is_serving.get() && self.replicator.needs_mark() {
                let is_complete = self.configuration().is_none_or(|group| group.learners.is_empty());
                let replicator = Arc::clone(&self.replicator);
                // The store reports a tree that has failed.
                if let Err(error) = blocking(move || replicator.add_mark(is_complete)).await {
                    tracing::debug!(%error, "cannot add a mark to the journal");
                }
            }
        }
    }

    /// Follows the configuration, and requests its changes.
    async fn keep_configuration(self: &Rc<Self>) -> Infallible {
        let (replica, shared) = (&self.replica, &self.replica.shared);
        loop {
            let before = replica.configuration();
            let is_current = replica.observe().await;
            if replica.configuration() != before {
                shared.cluster.changed.notify_waiters();
            }
            let mut command = self.step(is_current);
            // A start that will never serve must leave the other replicas in sync.
            if shared.stop.is_stopped() && !self.is_serving.get() {
                self.opener.take();
                command = None;
            }
            match command {
                // The ID must be durable before the cluster knows it.
                Some((0, _)) if !replica.store(None).await => shared.cluster.tick().await,
                Some((_, ReplicaCommand::RemoveInSync(nodes))) if !self.may_remove(&nodes).await => {
                    shared.cluster.tick().await;
                }
                Some((version, command)) => shared.cluster.propose(replica.group, version, command).await,
                None => shared.cluster.tick().await,
            }
        }
    }

    /// Acts on the configuration. Returns the next command, with the version that it is for.
    fn step(self: &Rc<Self>, is_current: bool) -> Option<(u64, ReplicaCommand)> {
        let is_recovered = self.progress.is_recovered.load(Ordering::Acquire);
        let group = self.configuration().filter(|_| self.replica.id() == self.id);
        self.is_claimed.set(self.is_claimed.get() || group.is_some());
        let is_lone = |group: &Group| group.in_sync.len() == 1 && group.may_lead(self.replica.group, self.id);
        let may_continue = group.is_some()
            || (!self.is_claimed.get() && self.replica.configuration().is_none_or(|group| is_lone(&group)));
        if !may_continue || self.is_deposed.get() {
            let options = &self.replica.shared.options;
            let is_twin =
                |group: Group| group.primary == options.node && ![0, self.start].contains(&group.start);
            // The two would take the role from each other for ever.
            if self.is_claimed.get() && self.replica.configuration().is_some_and(is_twin) {
                options
                    .runner
                    .fail("another process runs as this node, and has become primary".to_owned());
            }
            self.is_deposed.set(true);
            self.end();
            return None;
        }
        let has_others = self
            .replica
            .configuration()
            .is_some_and(|group| group.nodes().count() > 1);
        self.replicator.has_others.store(has_others, Ordering::Release);
        let settings = self
            .replica
            .shared
            .cluster
            .overview()
            .and_then(|overview| overview.replication);
        if let Some((settings, group)) = settings.zip(group.as_ref()) {
            self.replicator
                .require_copies(settings.min_in_sync, group.in_sync.keys().copied().collect());
        }
        if is_recovered
            && group.as_ref().is_none_or(|group| self.has_all_in_sync(group))
            && let Some(opener) = &*self.opener.borrow()
        {
            opener.send_replace(true);
        }
        let Some(group) = group else {
            return self.first_claim(is_current);
        };
        self.connect(&group);
        let next = |now: &Situation<'_>| {
            if is_recovered {
                now.next_command()
            } else {
                now.command_during_recovery()
            }
        };
        let command = self.decide(next)?.filter(|_| is_current)?;
        if let ReplicaCommand::AddInSync { node, .. } = &command {
            self.peers
                .borrow()
                .get(node)?
                .0
                .promoted_at
                .set(Some(group.version));
        }
        Some((group.version, command))
    }

    /// Returns true if each replica that counts as in sync executes the operations of this epoch.
    fn has_all_in_sync(&self, group: &Group) -> bool {
        let peers = self.peers.borrow();
        let is_current = |node, id| {
            peers
                .get(node)
                .is_some_and(|(peer, _)| peer.view(&self.replicator).contact == Contact::Current(id))
        };
        group
            .in_sync
            .iter()
            .all(|(node, id)| *node == group.primary || is_current(node, *id))
    }

    /// Returns the command that gives the epoch to a start that has begun without it, or creates the group.
    fn first_claim(&self, is_current: bool) -> Option<(u64, ReplicaCommand)> {
        let overview = self.replica.shared.cluster.overview()?;
        let is_new = overview.replication.is_some() && !overview.groups.contains_key(&self.replica.group);
        let version = match self.replica.configuration() {
            Some(group) => is_current.then_some(group.version)?,
            None => (is_new && self.is_serving.get()).then_some(0)?,
        };
        let (replica, start) = (self.id, self.start);
        Some((version, ReplicaCommand::BecomePrimary { replica, start }))
    }

    /// Starts a task for each other replica, and ends those of replicas that the group has dropped.
    fn connect(self: &Rc<Self>, group: &Group) {
        let mut peers = self.peers.borrow_mut();
        for (node, (_, task)) in peers.extract_if(.., |node, _| !group.has_replica(*node)) {
            task.abort();
            self.replicator.release(node);
        }
        for node in group.nodes().filter(|node| *node != group.primary) {
            peers.entry(node).or_insert_with(|| {
                let peer = Peer::new(node);
                (
                    Rc::clone(&peer),
                    tasks::spawn_local(peer.run(Rc::clone(self), group.epoch)),
                )
            });
        }
    }
}
