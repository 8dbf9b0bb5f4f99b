//! Log shipper of a simulated node, as `node/cluster/src/shipping` implements it.

use std::rc::Rc;
use std::time::Duration;

use filegrid_tree::{Change, Op, Row};
use tokio::time::{Instant, sleep};

use super::compare::directories;
use super::disk::putting;
use super::node::{Grant, Node, ShipReply};
use crate::cluster_state::{Batch, ShippedChange, StoreCommand};
use crate::node_api::RowRange;

/// Changes in a batch. Few, so that there are many batches.
const BATCH_MAX_COUNT: usize = 5;
/// Rows in one message that copies rows.
pub(super) const COPY_MAX_ROWS: usize = 4;

/// Ships one log.
pub(super) struct SimShipper {
    pub(super) node: Rc<Node>,
    pub(super) log: u8,
    pub(super) epoch: u64,
    /// Sequence of the log when this process opened it.
    pub(super) opened: u64,
    /// True if the cluster's changes up to `shipped` are known to be those of this log.
    pub(super) is_sure: bool,
    /// Last sequence that the cluster has applied.
    pub(super) shipped: u64,
    /// Time of the next comparison of rows.
    pub(super) compare_at: Instant,
}

/// The cluster has admitted another start of the node.
pub(super) struct Fenced;

impl SimShipper {
    /// Ships from the cluster's position until this start is fenced.
    pub(super) async fn run(mut self, grant: Grant) -> Fenced {
        match self.feed(grant).await {
            Ok(never) => never,
            Err(fenced) => fenced,
        }
    }

    /// Ships and repairs until the cluster lacks nothing.
    pub(super) async fn settle(&mut self, grant: Grant) -> Result<(), Fenced> {
        self.resume(grant).await?;
        for _ in 0..20 {
            if self.compare().await? {
                return Ok(());
            }
        }
        panic!(
            "rows of log {} of node {} still differ after 20 comparisons",
            self.log, self.node.id
        );
    }

    async fn resume(&mut self, grant: Grant) -> Result<(), Fenced> {
        if grant.applied > self.opened {
            return self.catch_up(grant.applied).await;
        }
        self.is_sure = grant.is_next;
        self.moved_to(grant.applied);
        if grant.is_next {
            self.node.confirm_log(self.log, self.epoch);
        } else {
            self.compare_at = Instant::now();
        }
        Ok(())
    }

    /// Sets the cluster back to this log, which has lost changes. Comparing rows finds the differences.
    async fn catch_up(&mut self, applied: u64) -> Result<(), Fenced> {
        self.is_sure = false;
        self.jump(applied, self.last()).await
    }

    async fn jump(&mut self, mut from: u64, to: u64) -> Result<(), Fenced> {
        loop {
            let jump = StoreCommand::SetSequence {
                node: self.node.id,
                log: self.log,
                epoch: self.epoch,
                from,
                to,
            };
            match self.send_until_reply(&jump).await? {
                ShipReply::Applied(applied) => {
                    self.moved_to(applied);
                    break;
                }
                ShipReply::Gap(next) => from = next - 1,
            }
        }
        self.compare_at = Instant::now();
        Ok(())
    }

    async fn feed(&mut self, grant: Grant) -> Result<Fenced, Fenced> {
        self.resume(grant).await?;
        loop {
            if self.last() > self.shipped {
                self.ship(u64::MAX).await?;
            } else {
                sleep(Duration::from_millis(5)).await;
            }
            if Instant::now() >= self.compare_at {
                self.compare().await?;
            }
        }
    }

    pub(super) fn last(&self) -> u64 {
        self.node.disk.borrow().logs[usize::from(self.log)].applied()
    }

    fn moved_to(&mut self, shipped: u64) {
        self.shipped = shipped;
        if self.is_sure {
            self.node.shipped(self.log, shipped);
        }
        self.node.give_up(self.log, shipped);
    }

    /// Ships the next batch, up to a sequence, and retries until it is acknowledged.
    pub(super) async fn ship(&mut self, up_to: u64) -> Result<(), Fenced> {
        let most = usize::try_from(up_to.saturating_sub(self.shipped)).unwrap_or(usize::MAX);
        let changes = {
            let disk = self.node.disk.borrow();
            disk.logs[usize::from(self.log)].after(self.shipped, most.min(BATCH_MAX_COUNT))
        };
        if changes.is_empty() {
            // The log no longer has these changes.
            return self.copy_all().await;
        }
        let sent = self.shipped + changes.len() as u64;
        let batch = self.batch(self.shipped + 1, changes);
        match self.send_until_reply(&StoreCommand::Ship(batch)).await? {
            ShipReply::Applied(applied) if applied > sent => self.catch_up(applied).await?,
            ShipReply::Applied(applied) => self.moved_to(applied),
            ShipReply::Gap(next) => self.moved_to(next - 1),
        }
        Ok(())
    }

    fn batch(&self, first: u64, changes: Vec<Vec<u8>>) -> Batch {
        let shipped = |change| ShippedChange {
            generation: 1,
            change,
        };
        Batch {
            node: self.node.id,
            log: self.log,
            epoch: self.epoch,
            first,
            as_of_ms: 0,
            changes: changes.into_iter().map(shipped).collect(),
        }
    }

    /// Sends a command until the cluster replies.
    pub(super) async fn send_until_reply(&self, command: &StoreCommand) -> Result<ShipReply, Fenced> {
        loop {
            match self.node.send(command).await {
                Some(Ok(said)) => return Ok(said),
                Some(Err(fenced)) => return Err(fenced),
                None => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Sends all rows as they are, then moves the cluster to the last sequence that they contain.
    async fn copy_all(&mut self) -> Result<(), Fenced> {
        let (rows, association, to) = {
            let disk = self.node.disk.borrow();
            let log = &disk.logs[usize::from(self.log)];
            (log.rows.clone(), log.association, log.applied())
        };
        let mut ops = Vec::new();
        for (_, span) in directories(&rows, association) {
            ops.extend(puts(&rows, &span));
        }
        for some in ops.chunks(COPY_MAX_ROWS) {
            if !self.copy(&putting(association, some.to_vec())).await? {
                return Ok(());
            }
        }
        self.is_sure = true;
        self.jump(self.shipped, to).await
    }

    /// Sends rows outside the sequence. Returns false if the cluster has left the shipped sequence.
    pub(super) async fn copy(&mut self, change: &Change) -> Result<bool, Fenced> {
        let batch = self.batch(self.shipped + 1, vec![change.encode()]);
        self.send_at_position(&StoreCommand::PutRows(batch)).await
    }

    /// Sends a command that holds for the shipped sequence. Returns false if the cluster has left it.
    pub(super) async fn send_at_position(&mut self, command: &StoreCommand) -> Result<bool, Fenced> {
        match self.send_until_reply(command).await? {
            ShipReply::Applied(_) => Ok(true),
            ShipReply::Gap(next) => {
                self.moved_to(next - 1);
                Ok(false)
            }
        }
    }
}

/// Returns operations that put all rows of a range.
fn puts(rows: &super::disk::Rows, span: &RowRange) -> Vec<Op> {
    let mut ops = Vec::new();
    let put = &mut |name: &str, row: &[u8]| {
        ops.push(Op::put(span.directory, name, Row::decode(row).unwrap()));
        std::ops::ControlFlow::Continue(())
    };
    span.each(rows, put).unwrap();
    ops
}
