//! Log shipping: sends the changes of a log to the metadata cluster, in order, one batch at a time.
//!
//! The cursor moves only when the cluster acknowledges changes. The cluster applies a change once, even if it is
//! sent twice.
//!
//! Each batch carries the clock of its node, so the lag of a listing is known, and grows for a silent node. At the
//! limit of unshipped changes, deletes are refused too, because each adds to what the cluster lacks.

mod anti_entropy;
mod full_sync;
mod row_diff;
mod row_ranges;
#[cfg(test)]
mod test_rows;

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::{clock, trusted_clock, uring};
use filegrid_store::{BatchLimit, Committer, Store, StoreError, TailCursor, TailRead, forgotten_uses_row};
use filegrid_tree::Change;

use self::anti_entropy::Rounds;
use self::full_sync::FullSync;
use crate::limits::{
    SHIP_BACKOFF, SHIP_BUSY_COUNT, SHIP_BUSY_INTERVAL, SHIP_EMBEDDED_INTERVAL, SHIP_HEARTBEAT_MS,
    SHIP_INTERVAL_MS, SHIP_MAX_BYTES, SHIP_MAX_COUNT, SHIP_ROWS_MAX_COUNT, SHIP_UNREADABLE_BACKOFF,
};
use crate::metadata::{Batch, MetadataClient, ShipOutcome};

/// Limits of a batch.
const MOST: BatchLimit = BatchLimit {
    count: SHIP_MAX_COUNT,
    bytes: SHIP_MAX_BYTES,
};

/// Log shipper of one log.
pub struct LogShipper {
    committer: Rc<Committer>,
    log: u8,
    store: Store,
    cluster: Arc<MetadataClient>,
    cursor: TailCursor,
    /// Sequence of the log at the start of this process.
    ///
    /// If the cluster has applied more, the node has lost changes.
    opened: u64,
    /// Sequence up to which the cluster has applied the changes.
    shipped: u64,
    rounds: Rounds,
}

/// Reply of the cluster to a batch.
enum Sent {
    /// It has applied all changes up to this sequence.
    Applied(u64),
    /// It expects the change with this sequence next.
    Gap(u64),
}

/// Reason why a log shipper stops.
enum StopReason {
    /// The cluster has admitted a later start of this node.
    Fenced,
    /// `DATA` is an older copy: the cluster knows later starts. New IDs need this start number.
    Older(u32),
    /// The log cannot be read.
    Store(StoreError),
    /// The node is stopping.
    Stopped,
}

impl LogShipper {
    /// Creates a shipper for an open log.
    ///
    /// From now on the log keeps the changes that the cluster lacks. The rows are compared with those of the
    /// cluster every `compare_every`.
    #[must_use]
    pub fn new(
        committer: Rc<Committer>,
        log: u8,
        store: Store,
        cluster: Arc<MetadataClient>,
        compare_every: Option<Duration>,
    ) -> Self {
        // Another node may be the home node of all associations, so a new node takes no changes before it is
        // admitted.
        committer.set_awaits_admission(!cluster.is_known() && !cluster.is_embedded());
        committer.enable_shipping();
        cluster.adopt(log, committer.progress());
        Self {
            opened: committer.progress().applied(),
            committer,
            log,
            store,
            cluster,
            cursor: TailCursor::default(),
            shipped: 0,
            rounds: Rounds::new(compare_every),
        }
    }

    /// Starts a task that ships changes until the node stops or is fenced.
    pub fn spawn(self) {
        uring::spawn(self.run());
    }

    async fn run(mut self) {
        let ended = self.feed().await;
        match ended {
            StopReason::Stopped => {}
            StopReason::Fenced => self.committer.fence_as_replaced(),
            StopReason::Older(number) => {
                if let Err(error) = self.store.raise_start_number(number).await {
                    tracing::error!(log = self.log, %error, "cannot raise the start number for the next start");
                }
                self.committer.fence_as_restored();
            }
            StopReason::Store(error) => {
                tracing::error!(log = self.log, %error, "cannot ship changes to the metadata cluster");
            }
        }
    }

    async fn feed(&mut self) -> StopReason {
        let Some(granted) = self.cluster.wait_until_admitted(self.log).await else {
            return StopReason::Stopped;
        };
        if granted.number > self.store.start_number() {
            return StopReason::Older(granted.number);
        }
        self.rounds.answered(granted.compared);
        self.committer.set_awaits_admission(false);
        if let Err(ended) = self.resume(granted.applied).await {
            return ended;
        }
        if !granted.is_next {
            self.rounds.start_now();
        } else if granted.applied <= self.opened {
            self.agree().await;
        }
        // An empty batch reports the new start to the cluster at once.
        if !self.cluster.is_embedded()
            && let Err(ended) = self.ship(None).await
        {
            return ended;
        }
        let (mut reported, mut backoff) = (String::new(), SHIP_UNREADABLE_BACKOFF);
        loop {
            match self.run_step().await {
                Ok(()) => (reported, backoff) = (String::new(), SHIP_UNREADABLE_BACKOFF),
                Err(StopReason::Store(error)) if !matches!(error, StoreError::Fenced) => {
                    // The disk may recover. A stopped shipper would block uploads once too many changes are
                    // unshipped.
                    let error = error.to_string();
                    if error != reported {
                        tracing::error!(log = self.log, error, "cannot read changes to ship; trying again");
                        reported = error;
                    }
                    self.cursor = TailCursor::default();
                    uring::sleep(backoff.next_delay()).await;
                }
                Err(ended) => return ended,
            }
        }
    }

    /// Notes that the cluster has the same rows, which spares the next start a comparison.
    async fn agree(&self) {
        if let Some(epoch) = self.cluster.agree(self.log).await {
            self.store.note_synced_epoch(epoch);
        }
    }

    /// Ships the next batch, and compares some rows if that is due.
    async fn run_step(&mut self) -> Result<(), StopReason> {
        if self.wait_for_changes().await {
            self.ship(Some(u64::MAX)).await?;
        } else if !self.cluster.is_embedded() {
            self.ship(None).await?;
        }
        self.rounds.request(self.cluster.compares());
        if self.rounds.is_due() {
            self.compare_some().await?;
        }
        Ok(())
    }

    /// Continues after the last change that the cluster has applied, if this log has it.
    async fn resume(&mut self, applied: u64) -> Result<(), StopReason> {
        // Changes made since the start may reuse sequences that the cluster already knows.
        if applied > self.opened {
            self.end_links().await;
            return self.catch_up(applied, self.opened).await;
        }
        self.moved_to(applied, None);
        Ok(())
    }

    /// Ends the links whose uses and revocations this log may have lost with its changes.
    async fn end_links(&self) {
        let mut associations = self.cluster.associations();
        associations.retain(|association| self.committer.owns(*association));
        let rows = associations
            .iter()
            .map(|association| forgotten_uses_row(*association, clock::now_ms()));
        if let Err(error) = self.committer.write_consumer_rows(rows.collect()).await {
            tracing::error!(log = self.log, %error, "cannot end the links whose uses this node has lost");
        }
    }

    /// Sets the cluster to the sequence of this node, which has lost the changes after `own`.
    async fn catch_up(&mut self, applied: u64, own: u64) -> Result<(), StopReason> {
        tracing::error!(
            log = self.log,
            cluster = applied,
            node = own,
            "the cluster knows more changes than this node, which has lost them: list/tree may show lost files"
        );
        self.jump(applied, own).await?;
        self.rounds.start_now();
        // Shipping the later changes would hide a lost directory whose name is in use again, so anti-entropy sends
        // their rows. Listings trust the sequence of the cluster, which therefore rises only afterwards.
        let (view, sequence) = self.committer.snapshot_with_sequence();
        if sequence > own {
            self.compare_all(view.as_ref()).await?;
            self.jump(own, sequence).await?;
        }
        Ok(())
    }

    /// Waits for changes to ship. Returns false if a sign of life or a comparison is due first.
    async fn wait_for_changes(&self) -> bool {
        let more = std::pin::pin!(self.committer.wait_applied_behind(self.shipped));
        // An embedded member needs no sign of life.
        let sign = (!self.cluster.is_embedded()).then_some(Duration::from_millis(SHIP_HEARTBEAT_MS));
        let pause = [sign, self.rounds.rest()].into_iter().flatten().min();
        let Some(pause) = pause else {
            more.await;
            return true;
        };
        let pause = std::pin::pin!(uring::sleep(pause));
        matches!(
            futures::future::select(more, pause).await,
            futures::future::Either::Left(_)
        )
    }

    /// Ships the next batch, with changes up to `up_to` or with none, until it is acknowledged.
    async fn ship(&mut self, up_to: Option<u64>) -> Result<(), StopReason> {
        let (now_ms, corrected_ms) = (clock::now_ms(), trusted_clock::corrected_ms());
        let last = self.committer.progress().applied();
        let changes = match up_to {
            Some(up_to) => self.next(up_to).await?,
            None => Vec::new(),
        };
        let Some(changes) = self.unless_missing(changes, up_to.is_some()).await? else {
            return Ok(());
        };
        let sent = self.shipped + changes.len() as u64;
        let is_behind = sent < last;
        let longest_pause = if self.cluster.is_embedded() {
            SHIP_EMBEDDED_INTERVAL
        } else if changes.len() >= SHIP_BUSY_COUNT {
            SHIP_BUSY_INTERVAL
        } else {
            Duration::ZERO
        };
        // Only a batch that reaches the end of the log shows its state at this time.
        let as_of_ms = (sent >= last).then_some(now_ms);
        let batch = Batch {
            log: self.log,
            first: self.shipped + 1,
            // The members keep the latest time, and a recovery searches the mirrors from it on.
            as_of_ms: as_of_ms.map(|wall_ms| corrected_ms.unwrap_or(wall_ms)),
            changes: Arc::new(changes),
        };
        let begun = clock::monotonic();
        match self.retry(|| self.cluster.ship(batch.clone())).await? {
            Sent::Applied(applied) if applied > sent => self.catch_up(applied, sent).await?,
            Sent::Applied(applied) => self.moved_to(applied, as_of_ms),
            // The cluster was restored, or an earlier reply was lost.
            Sent::Gap(next) => self.went_to(next),
        }
        if !is_behind {
            self.pause(begun, longest_pause).await;
        }
        Ok(())
    }

    /// Lets the changes of the next batch gather.
    ///
    /// The pause is shorter than `longest` if a listing needs the changes, or they fill a batch.
    async fn pause(&self, shipped_at: Instant, longest: Duration) {
        let (interval, progress) = (Duration::from_millis(SHIP_INTERVAL_MS), self.committer.progress());
        let rest = interval.saturating_sub(clock::monotonic() - shipped_at);
        if !rest.is_zero() {
            uring::sleep(rest).await;
        }
        while clock::monotonic() - shipped_at < longest
            && !progress.is_awaited()
            && self.committer.tail_bytes() < SHIP_MAX_BYTES
        {
            uring::sleep(interval).await;
        }
    }

    /// Repeats a request until the cluster applies or refuses it.
    async fn retry<T: Future<Output = ShipOutcome>>(&self, send: impl Fn() -> T) -> Result<Sent, StopReason> {
        let mut backoff = SHIP_BACKOFF;
        loop {
            match send().await {
                ShipOutcome::Applied(applied) => return Ok(Sent::Applied(applied)),
                ShipOutcome::Gap(next) => return Ok(Sent::Gap(next)),
                ShipOutcome::Fenced => return Err(StopReason::Fenced),
                ShipOutcome::Stopped => return Err(StopReason::Stopped),
                ShipOutcome::Unreachable => uring::sleep(backoff.next_delay()).await,
            }
        }
    }

    async fn next(&mut self, up_to: u64) -> Result<Vec<Vec<u8>>, StopReason> {
        let left = usize::try_from(up_to.saturating_sub(self.shipped)).unwrap_or(usize::MAX);
        let most = BatchLimit {
            count: MOST.count.min(left),
            ..MOST
        };
        let next = self.committer.changes_after(&mut self.cursor, self.shipped, most);
        match next.await {
            Ok(TailRead::Changes(changes)) => Ok(changes),
            // The caller sends the rows instead.
            Ok(TailRead::Missing) | Err(StoreError::Damaged(_)) => {
                self.cursor = TailCursor::default();
                Ok(Vec::new())
            }
            Err(error) => Err(StopReason::Store(error)),
        }
    }

    /// Returns the changes. If the log no longer has them, sends all rows instead and returns `None`.
    async fn unless_missing(
        &mut self,
        changes: Vec<Vec<u8>>,
        more: bool,
    ) -> Result<Option<Vec<Vec<u8>>>, StopReason> {
        if !more || !changes.is_empty() {
            return Ok(Some(changes));
        }
        let last = self.committer.progress().applied();
        tracing::warn!(
            log = self.log,
            cluster = self.shipped,
            node = last,
            "the log no longer has the changes that the cluster lacks: sending all rows"
        );
        self.copy_all().await.map(|()| None)
    }

    /// Sends all rows, and sets the cluster to the sequence that they show.
    async fn copy_all(&mut self) -> Result<(), StopReason> {
        let (view, sequence) = self.committer.snapshot_with_sequence();
        let mut rows = 0;
        for association in self.cluster.associations() {
            let mut copy = FullSync::new(association);
            while self.committer.owns(association)
                && let Some(change) = copy
                    .next(view.as_ref(), SHIP_ROWS_MAX_COUNT)
                    .map_err(|error| StopReason::Store(error.into()))?
            {
                rows += change.ops.len();
                if !self.send_rows(&change).await? {
                    return Ok(());
                }
            }
        }
        drop(view);
        self.jump(self.shipped, sequence).await?;
        tracing::info!(
            log = self.log,
            rows,
            "sent all rows of this log to the metadata cluster"
        );
        // The comparison finds entries that only the cluster has.
        self.rounds.start_now();
        Ok(())
    }

    /// Sends rows to be applied at the shipped sequence. Returns false if the cluster is at another one.
    async fn send_rows(&mut self, change: &Change) -> Result<bool, StopReason> {
        let change = change.encode();
        let sent = self.retry(|| self.cluster.copy(self.log, self.shipped, change.clone()));
        let sent = sent.await?;
        Ok(self.is_here(&sent))
    }

    /// Returns true if the cluster was at the expected sequence. Otherwise continues from its sequence.
    fn is_here(&mut self, reply: &Sent) -> bool {
        match reply {
            Sent::Applied(_) => true,
            Sent::Gap(next) => {
                self.went_to(*next);
                false
            }
        }
    }

    /// Sets the sequence that the cluster has applied from `from` to `to`.
    async fn jump(&mut self, mut from: u64, to: u64) -> Result<(), StopReason> {
        loop {
            match self.retry(|| self.cluster.jump(self.log, from, to)).await? {
                Sent::Applied(applied) => {
                    self.moved_to(applied, None);
                    return Ok(());
                }
                Sent::Gap(next) => from = next.saturating_sub(1),
            }
        }
    }

    /// Continues shipping from the sequence that the cluster expects.
    fn went_to(&mut self, next: u64) {
        self.cursor = TailCursor::default();
        self.moved_to(next.saturating_sub(1), None);
    }

    fn moved_to(&mut self, shipped: u64, as_of_ms: Option<i64>) {
        self.shipped = shipped;
        self.committer.set_shipped(shipped, as_of_ms);
    }
}
