//! A simulated node that accepts and ships changes, and whose process and disk fail.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use filegrid_journal::sim::Random;
use filegrid_tree::{AssociationId, IdGenerator, Op};
use tokio::task::{JoinHandle, JoinSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use super::disk::{Disk, Log, keep, noise};
use super::feeder::{Fenced, SimShipper};
use crate::cluster_state::{LostReport, Reply, Start, StoreCommand};
use crate::raft::Client;
use crate::raft::tests::net::SimTransport;

/// Number of logs of a node, each with one association.
pub(super) const LOGS: u8 = 2;
/// Time that a start waits for admission before it generates IDs in a separate range.
const PATIENCE: Duration = Duration::from_secs(2);

/// Reply of the cluster to a shipped batch.
pub(super) enum ShipReply {
    Applied(u64),
    Gap(u64),
}

/// Position of a log in the cluster when a start is admitted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Grant {
    /// Last sequence that the cluster has applied.
    pub(super) applied: u64,
    /// True if no other start was admitted since the last one that this disk knows.
    pub(super) is_next: bool,
}

/// Admission of a start.
#[derive(Debug)]
struct Admission {
    epoch: u64,
    /// One for each log.
    grants: Vec<Grant>,
    /// Start number for the IDs.
    number: u32,
}

/// Required location of an acknowledged file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpectedLocation {
    /// On the node, and finally in the cluster too.
    Everywhere,
    /// Only in the cluster: the node lost it after it was shipped.
    Cluster,
    /// Nowhere: everyone who had it has lost it.
    Nowhere,
}

/// A file that was acknowledged to a client and is never replaced, deleted or hidden.
///
/// Its size is its name.
#[derive(Debug)]
pub(super) struct AckedFile {
    pub(super) log: u8,
    pub(super) size: u64,
    pub(super) place: ExpectedLocation,
    sequence: u64,
    /// True if the cluster has acknowledged it.
    is_shipped: bool,
}

/// A simulated node.
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) client: Client<SimTransport>,
    pub(super) disk: RefCell<Disk>,
    pub(super) kept: RefCell<Vec<AckedFile>>,
    pub(super) random: RefCell<Random>,
    saved: RefCell<Option<Disk>>,
    /// Logs that this start has shipped completely.
    sure: RefCell<BTreeSet<u8>>,
    /// True once a disk was lost. Only then may a comparison find differences.
    is_suspect: Cell<bool>,
    process: RefCell<Option<JoinHandle<()>>>,
    size: Cell<u64>,
}

impl Node {
    pub(super) fn new(
        id: u64,
        seed: u64,
        associations: &[AssociationId],
        client: Client<SimTransport>,
    ) -> Rc<Self> {
        Rc::new(Self {
            id,
            client,
            disk: RefCell::new(Disk::new(associations)),
            kept: RefCell::default(),
            random: RefCell::new(Random::new(seed ^ (id << 32))),
            saved: RefCell::default(),
            sure: RefCell::default(),
            is_suspect: Cell::new(false),
            process: RefCell::default(),
            size: Cell::new(id << 32),
        })
    }

    fn dice(&self, below: u64) -> u64 {
        self.random.borrow_mut().below(below)
    }

    pub(super) fn start(self: &Rc<Self>) {
        let process = spawn_local(Rc::clone(self).live());
        *self.process.borrow_mut() = Some(process);
    }

    /// Kills the process.
    pub(super) async fn stop(&self) {
        let process = self.process.borrow_mut().take();
        if let Some(process) = process {
            process.abort();
            if let Err(ended) = process.await
                && let Ok(panic) = ended.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }

    /// Runs processes of the node. A new one starts when the previous one is fenced.
    async fn live(self: Rc<Self>) {
        loop {
            let mut tasks = JoinSet::new();
            let start = {
                let mut disk = self.disk.borrow_mut();
                disk.starts += 1;
                disk.lives += 1;
                self.start_of(disk.starts)
            };
            let write = |tasks: &mut JoinSet<()>, number, is_sure| {
                self.disk.borrow_mut().starts = number;
                for log in 0..LOGS {
                    let ids = if is_sure {
                        IdGenerator::new(self.id, number, log)
                    } else {
                        let chance = u32::try_from(self.dice(1 << 32)).unwrap();
                        IdGenerator::unconfirmed(self.id, number, log, chance)
                    };
                    tasks.spawn_local(Rc::clone(&self).write(log, ids));
                }
            };
            let was_known = self.disk.borrow().is_known;
            let opened = self.opened();
            let mut entering = Box::pin(self.enter(start));
            // A node that was admitted before starts without the cluster after a timeout.
            let patience = if was_known { PATIENCE } else { Duration::MAX };
            let entered = match timeout(patience, &mut entering).await {
                Ok(entered) => {
                    write(&mut tasks, entered.number, true);
                    entered
                }
                Err(_) => {
                    write(&mut tasks, start.number, false);
                    entering.await
                }
            };
            self.disk.borrow_mut().is_known = true;
            if entered.number > self.disk.borrow().starts {
                // Another start has used this number.
                drop(tasks);
                self.disk.borrow_mut().starts = entered.number;
                continue;
            }
            let Admission { epoch, grants, .. } = entered;
            for (log, (grant, opened)) in (0..LOGS).zip(grants.into_iter().zip(opened)) {
                let feeder = self.feeder(log, epoch, opened);
                tasks.spawn_local(async move {
                    let Fenced = feeder.run(grant).await;
                });
            }
            // Only a fenced shipper ends.
            if let Some(Err(ended)) = tasks.join_next().await
                && let Ok(panic) = ended.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
            drop(tasks);
            sleep(Duration::from_millis(self.dice(500))).await;
        }
    }

    /// Returns the present sequence of each log.
    pub(super) fn opened(&self) -> Vec<u64> {
        self.disk.borrow().logs.iter().map(Log::applied).collect()
    }

    /// Ships and compares without clients until the cluster lacks nothing.
    pub(super) async fn settle(self: &Rc<Self>) -> Result<(), Fenced> {
        let opened = self.opened();
        let start = self.start_of(self.disk.borrow().starts + 1);
        let Admission { epoch, grants, .. } = self.enter(start).await;
        for (log, (grant, opened)) in (0..LOGS).zip(grants.into_iter().zip(opened)) {
            self.feeder(log, epoch, opened).settle(grant).await?;
        }
        Ok(())
    }

    pub(super) fn feeder(self: &Rc<Self>, log: u8, epoch: u64, opened: u64) -> SimShipper {
        SimShipper {
            node: Rc::clone(self),
            log,
            epoch,
            opened,
            is_sure: true,
            shipped: 0,
            compare_at: Instant::now() + Duration::from_secs(2),
        }
    }

    /// Creates a start with this number.
    fn start_of(&self, number: u32) -> Start {
        let nonce = 1 + self.dice(u64::MAX - 1);
        Start { number, nonce }
    }

    /// Waits until the cluster admits the start.
    async fn enter(&self, start: Start) -> Admission {
        let entered = self.let_in(start).await;
        self.sure.borrow_mut().clear();
        entered
    }

    /// Records that the cluster's changes of a log are those of this start.
    ///
    /// Once that holds for all logs, the disk records the epoch.
    pub(super) fn confirm_log(&self, log: u8, epoch: u64) {
        let mut sure = self.sure.borrow_mut();
        sure.insert(log);
        if sure.len() == usize::from(LOGS) {
            self.disk.borrow_mut().epoch = epoch;
        }
    }

    /// Has the cluster admit a second process, which runs on a copy of this disk.
    pub(super) async fn let_copy_in(&self) {
        let start = self.start_of(self.disk.borrow().starts + 1);
        self.let_in(start).await;
    }

    async fn let_in(&self, start: Start) -> Admission {
        let enter = StoreCommand::Admit {
            node: self.id,
            logs: LOGS,
            start,
        };
        loop {
            match self.request(&enter).await {
                Some(Reply::Entered {
                    epoch,
                    applied,
                    number,
                    ..
                }) => {
                    let is_next = self.disk.borrow().epoch + 1 == epoch;
                    let grants = applied.into_iter().map(|applied| Grant { applied, is_next });
                    return Admission {
                        epoch,
                        grants: grants.collect(),
                        number,
                    };
                }
                Some(other) => panic!("{other:?}"),
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    }

    /// Proposes a command. Returns `None` if there is no reply.
    async fn request(&self, command: &StoreCommand) -> Option<Reply> {
        let answered = self.client.propose(&command.encode().unwrap()).await.ok()?;
        Some(Reply::decode(&answered.answer).unwrap())
    }

    pub(super) async fn send(&self, command: &StoreCommand) -> Option<Result<ShipReply, Fenced>> {
        Some(match self.request(command).await? {
            Reply::Applied(applied) => Ok(ShipReply::Applied(applied)),
            Reply::Gap(next) => Ok(ShipReply::Gap(next)),
            Reply::Fenced => Err(Fenced),
            other => panic!("{other:?}"),
        })
    }

    /// Runs a client that changes files for ever. Acknowledged changes are on the disk.
    async fn write(self: Rc<Self>, log: u8, mut ids: IdGenerator) {
        let life = self.disk.borrow().lives;
        loop {
            sleep(Duration::from_millis(self.dice(40))).await;
            let size = self.size.get() + 1;
            self.size.set(size);
            let kind = self.dice(10);
            let mut disk = self.disk.borrow_mut();
            let of = &mut disk.logs[usize::from(log)];
            if kind == 0 {
                of.purge();
            } else if kind < 5 {
                let command = noise(&mut self.random.borrow_mut(), life, size);
                of.change(&mut ids, &command);
            } else {
                let command = keep(&mut self.random.borrow_mut(), life, size);
                if of.change(&mut ids, &command) {
                    self.kept.borrow_mut().push(AckedFile {
                        log,
                        size,
                        place: ExpectedLocation::Everywhere,
                        sequence: of.applied(),
                        is_shipped: false,
                    });
                }
            }
        }
    }

    /// Records that the cluster has acknowledged a log up to a sequence.
    pub(super) fn shipped(&self, log: u8, sequence: u64) {
        for kept in &mut *self.kept.borrow_mut() {
            if kept.log == log && kept.place == ExpectedLocation::Everywhere && kept.sequence <= sequence {
                kept.is_shipped = true;
            }
        }
    }

    /// Removes shipped changes from the log, at random, as the node may keep them.
    pub(super) fn give_up(&self, log: u8, sequence: u64) {
        if self.dice(2) == 0 {
            self.disk.borrow_mut().logs[usize::from(log)].give_up(sequence);
        }
    }

    /// Fails the test if a comparison finds differences although no disk was lost.
    pub(super) fn found(&self, log: u8, put: &[Op], lost: &[LostReport]) {
        assert!(
            self.is_suspect.get(),
            "no disk was lost, but the cluster has other rows of log {log} than node {}: {put:?} {lost:?}",
            self.id
        );
    }

    pub(super) fn save(&self) {
        *self.saved.borrow_mut() = Some(self.disk.borrow().clone());
    }

    /// Replaces the disk by an older copy, or by an empty one if there is none or `is_all` is true.
    pub(super) async fn lose(self: &Rc<Self>, is_all: bool) {
        self.stop().await;
        let associations = {
            let disk = self.disk.borrow();
            disk.logs.iter().map(|log| log.association).collect::<Vec<_>>()
        };
        let lives = self.disk.borrow().lives;
        if is_all {
            // Older copies belong to another history than the changes from now on.
            self.saved.take();
        }
        let saved = self.saved.borrow().clone();
        let older = saved.unwrap_or_else(|| Disk::new(&associations));
        for kept in &mut *self.kept.borrow_mut() {
            let has = older.logs[usize::from(kept.log)].has(kept.size);
            kept.place = match kept.place {
                _ if has => ExpectedLocation::Everywhere,
                ExpectedLocation::Everywhere if kept.is_shipped => ExpectedLocation::Cluster,
                ExpectedLocation::Everywhere => ExpectedLocation::Nowhere,
                gone => gone,
            };
        }
        *self.disk.borrow_mut() = Disk { lives, ..older };
        self.is_suspect.set(true);
        self.start();
    }

    /// Records that the cluster was restored to an older state.
    pub(super) fn cluster_has_lost(&self) {
        self.is_suspect.set(true);
        for kept in &mut *self.kept.borrow_mut() {
            kept.is_shipped = false;
            if kept.place == ExpectedLocation::Cluster {
                kept.place = ExpectedLocation::Nowhere;
            }
        }
    }
}
