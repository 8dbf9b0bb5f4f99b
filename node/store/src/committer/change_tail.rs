//! The newest changes of a log, for shipping to the metadata cluster.
//!
//! Changes are handed over in order, once they are durable and applied. The log keeps them until the cluster
//! has acknowledged them.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_tree::{AssociationId, View};

use super::Committer;
use crate::limits::TAIL_MAX_BYTES;
use crate::log::{ChangeCursor, LoggedChange, Notify};
use crate::ship_progress::ShipProgress;
use crate::{StoreError, log_of, record_payload};

/// Shipping state of a committer.
#[derive(Default)]
pub(super) struct ShippingState {
    /// Last acknowledged sequence; `None` if the log is not shipped.
    shipped: Cell<Option<u64>>,
    tail: RefCell<Tail>,
    moved: Notify,
    progress: Arc<ShipProgress>,
    /// True while too many changes wait to be shipped.
    is_full: Cell<bool>,
    /// True until the cluster has admitted this node.
    is_closed: Cell<bool>,
}

/// The newest changes, in memory.
#[derive(Default)]
struct Tail {
    changes: VecDeque<LoggedChange>,
    bytes: usize,
}

/// Position of the log shipper between two calls.
#[derive(Default)]
pub struct TailCursor {
    /// Position in the log, used while the next changes are no longer in memory.
    cursor: Option<ChangeCursor>,
    read: VecDeque<LoggedChange>,
}

/// Result of reading the next changes.
#[derive(Debug, PartialEq, Eq)]
pub enum TailRead {
    /// Encoded changes, in order.
    Changes(Vec<Vec<u8>>),
    /// The log no longer has the next change.
    Missing,
}

/// Maximum size of a batch for shipping. One change is always allowed, whatever its length.
#[derive(Debug, Clone, Copy)]
pub struct BatchLimit {
    /// Number of changes.
    pub count: usize,
    /// Bytes of the changes.
    pub bytes: usize,
}

impl ShippingState {
    pub(super) fn new(shipped: Option<u64>, applied: u64) -> Self {
        let follow = Self::default();
        follow.shipped.set(shipped);
        follow.progress.set_applied(applied, clock::now_ms());
        follow.progress.set_shipped(shipped.unwrap_or(applied), None);
        follow
    }

    /// Returns the last acknowledged sequence, which the tree stores.
    pub(super) fn shipped(&self) -> Option<u64> {
        self.shipped.get()
    }

    /// Returns true if shipping no longer needs the changes up to a sequence.
    pub(super) fn has(&self, sequence: u64) -> bool {
        self.shipped.get().is_none_or(|shipped| shipped >= sequence)
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.get() || self.is_closed.get()
    }

    /// Adds an applied change. `payload` is that of its record.
    pub(super) fn push(&self, sequence: u64, payload: Vec<u8>, now_ms: i64) {
        self.progress.set_applied(sequence, now_ms);
        if self.shipped.get().is_some() {
            self.tail.borrow_mut().push(sequence, payload);
        } else {
            self.progress.set_shipped(sequence, None);
        }
    }

    /// Wakes the tasks that wait for the added changes.
    pub(super) fn notify(&self) {
        self.moved.notify();
    }
}

impl Tail {
    fn push(&mut self, sequence: u64, payload: Vec<u8>) {
        self.bytes += payload.len();
        self.changes.push_back((sequence, payload));
        while self.bytes > TAIL_MAX_BYTES
            && let Some((_, payload)) = self.changes.pop_front()
        {
            self.bytes -= payload.len();
        }
    }
}

/// Takes the changes after `after` from the front of a queue, if they are there.
///
/// Also drops all changes before them. Returns the bytes that were removed from the queue.
fn take(
    queue: &mut VecDeque<LoggedChange>,
    after: u64,
    limit: BatchLimit,
) -> Result<(Vec<Vec<u8>>, usize), StoreError> {
    let mut lost = 0;
    while let Some((_, payload)) = queue.pop_front_if(|(sequence, _)| *sequence <= after) {
        lost += payload.len();
    }
    let (mut taken, mut bytes) = (Vec::new(), 0);
    let mut next = after + 1;
    while let Some((_, payload)) = queue.pop_front_if(|(sequence, payload)| {
        let fits = taken.len() < limit.count && bytes + payload.len() <= limit.bytes;
        *sequence == next && (taken.is_empty() || fits)
    }) {
        let change = record_payload::change_of(&payload).ok_or_else(|| {
            StoreError::Damaged(format!(
                "cannot read change {next} of the log: its record is invalid"
            ))
        })?;
        lost += payload.len();
        bytes += payload.len();
        taken.push(change.to_vec());
        next += 1;
    }
    Ok((taken, lost))
}

impl Committer {
    /// Keeps all changes that are not acknowledged, from now on.
    pub fn enable_shipping(&self) {
        let shipped = self.shipping.shipped.get().unwrap_or(0);
        self.shipping.shipped.set(Some(shipped));
        self.shipping.progress.set_shipped(shipped, Some(clock::now_ms()));
    }

    /// Returns the shipping progress of the log.
    #[must_use]
    pub fn progress(&self) -> Arc<ShipProgress> {
        Arc::clone(&self.shipping.progress)
    }

    /// Returns a snapshot of the rows, and the sequence of the last change in it.
    #[must_use]
    pub fn snapshot_with_sequence(&self) -> (Box<dyn View + Send>, u64) {
        (self.rows.snapshot(), self.applied.get().sequence)
    }

    /// Returns true if this log takes the changes of an association.
    #[must_use]
    pub fn owns(&self, association: AssociationId) -> bool {
        log_of(association, self.logs) == self.number && self.check_open(association).is_ok()
    }

    /// Records that the cluster has all changes up to a sequence.
    ///
    /// `as_of_ms`, if given, is a time until which all applied changes are shipped.
    pub fn set_shipped(&self, sequence: u64, as_of_ms: Option<i64>) {
        self.shipping.shipped.set(Some(sequence));
        self.shipping.progress.set_shipped(sequence, as_of_ms);
        self.recheck_segments.set(true);
    }

    /// Refuses changes of clients while `full` is true: too many wait to be shipped.
    pub fn set_full(&self, full: bool) {
        self.shipping.is_full.set(full);
    }

    /// Returns true if changes are refused because the cluster has never admitted this node.
    #[must_use]
    pub fn awaits_admission(&self) -> bool {
        self.shipping.is_closed.get()
    }

    /// Refuses changes of clients while `closed` is true: the cluster has not admitted this node.
    pub fn set_awaits_admission(&self, closed: bool) {
        self.shipping.is_closed.set(closed);
    }

    /// Fences the log: the cluster knows later starts of this node than this one.
    pub fn fence_as_restored(&self) {
        self.fence(&StoreError::Refused(
            "this node's data is an older copy, so its new IDs may exist already; start the node again, and it \
             chooses others"
                .to_owned(),
        ));
    }

    /// Fences the log: the cluster has admitted another start of this node.
    pub fn fence_as_replaced(&self) {
        self.fence(&StoreError::Refused(
            "another process runs on a copy of this node's data, and the cluster has admitted that one: it is a backup \
             replica that has taken over, or a clone of this machine"
                .to_owned(),
        ));
    }

    /// Returns the number of bytes that the log keeps for shipping.
    #[must_use]
    pub fn unshipped_bytes(&self) -> u64 {
        let shipped = self.shipping.shipped.get();
        shipped.map_or(0, |shipped| self.log.bytes_after(shipped))
    }

    /// Returns the length of the changes that wait in memory to be shipped.
    #[must_use]
    pub fn tail_bytes(&self) -> usize {
        self.shipping.tail.borrow().bytes
    }

    /// Waits until a change after a sequence is applied.
    pub async fn wait_applied_behind(&self, sequence: u64) {
        let behind = || (self.shipping.progress.applied() > sequence).then_some(());
        self.shipping.moved.until(behind).await;
    }

    /// Waits until all changes up to a sequence are applied, or the log is fenced.
    pub(super) async fn wait_applied(&self, sequence: u64) {
        self.wait_until(|| self.shipping.progress.applied() >= sequence)
            .await;
    }

    /// Waits until the applied changes meet a condition, or the log is fenced.
    pub(super) async fn wait_until(&self, is_met: impl Fn() -> bool) {
        let is_over = || (is_met() || self.fenced.get()).then_some(());
        self.shipping.moved.until(is_over).await;
    }

    /// Returns the changes after a sequence, from memory or from the log. There must be some.
    ///
    /// # Errors
    ///
    /// If the log cannot be read.
    pub async fn changes_after(
        &self,
        cursor: &mut TailCursor,
        after: u64,
        limit: BatchLimit,
    ) -> Result<TailRead, StoreError> {
        let taken = {
            let mut tail = self.shipping.tail.borrow_mut();
            let (taken, lost) = take(&mut tail.changes, after, limit)?;
            tail.bytes -= lost;
            taken
        };
        if !taken.is_empty() {
            *cursor = TailCursor::default();
            return Ok(TailRead::Changes(taken));
        }
        self.read_ahead(cursor, after, limit).await?;
        let (taken, _) = take(&mut cursor.read, after, limit)?;
        if !taken.is_empty() {
            return Ok(TailRead::Changes(taken));
        }
        // The next change in the log has a higher sequence than the expected one.
        if !cursor.read.is_empty() {
            *cursor = TailCursor::default();
        }
        Ok(TailRead::Missing)
    }

    /// Reads batches of the log until the cursor has enough changes after a sequence.
    ///
    /// A batch may have a single change, and each result of [`Self::changes_after`] costs a round of Raft.
    async fn read_ahead(
        &self,
        cursor: &mut TailCursor,
        after: u64,
        limit: BatchLimit,
    ) -> Result<(), StoreError> {
        let last = (self.shipping.progress.applied()).min(after.saturating_add(limit.count as u64));
        cursor.read.retain(|(sequence, _)| *sequence > after);
        let mut bytes: usize = cursor.read.iter().map(|(_, payload)| payload.len()).sum();
        while (cursor.read.back()).is_none_or(|(sequence, _)| *sequence < last && bytes < limit.bytes) {
            let log_cursor = cursor.cursor.get_or_insert_with(|| self.log.cursor_after(after));
            let Some(changes) = self.log.changes(log_cursor).await? else {
                break;
            };
            for change in changes.into_iter().filter(|(sequence, _)| *sequence > after) {
                bytes += change.1.len();
                cursor.read.push_back(change);
            }
        }
        Ok(())
    }
}
