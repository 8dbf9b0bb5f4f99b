//! Queue of appended entries, which wait for their batches to be durable.
//!
//! They are applied to the tree in order, and then the clients get their replies.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::{clock, uring};
use filegrid_tree::{BlobId, Change, Overlay, RowKind};
use foldhash::HashMap;
use futures::channel::oneshot;

use super::apply::{Applied, AppliedState, Applier};
use super::commit::ChangePins;
use super::consumer_rows::ConsumerRow;
use super::events::EventRows;
use super::moved_rows::MovedRow;
use super::{ChangeId, Committer};
use crate::kv::KvBatch;
use crate::log::{Position, RecordLocation};
use crate::pins::PinSet;
use crate::resumable::ResumableChange;
use crate::usage::UsageChange;
use crate::{Consumer, StoreError};

/// Pause before the next check of a key-value store that is behind.
const ROWS_WAIT: Duration = Duration::from_millis(5);
/// Maximum number of pauses of one commit.
const ROWS_WAITS_MAX_COUNT: usize = 1000;
/// Operations after which a step ends with its batch: with long paths, their events need 40 MiB.
const STEP_MAX_OPS: usize = 10_000;

/// An entry of the queue that waits for its batch to be durable.
#[allow(clippy::large_enum_variant, reason = "nearly all entries are changes")]
pub(super) enum Queued {
    /// A change of the tree.
    Change {
        change: Change,
        /// Its effect on the usage of directories.
        usage: UsageChange,
        /// Rows that the rules have put into its transaction.
        rows: Vec<ConsumerRow>,
        /// Locations of its inline blobs.
        places: Vec<(BlobId, RecordLocation)>,
        pins: ChangePins,
        sequence: u64,
        /// Payload of the change's record.
        payload: Vec<u8>,
        reply: oneshot::Sender<Result<ChangeId, StoreError>>,
    },
    /// Copies that compaction has made.
    Copies {
        /// New locations, which the tree stores together with the position of their records.
        ///
        /// Otherwise a rebuild from a copy of the tree could skip the records, and refer to a recycled segment.
        moved: Vec<(BlobId, RecordLocation)>,
        done: oneshot::Sender<()>,
    },
    /// Rows of consumers of events.
    ConsumerRows {
        rows: Vec<ConsumerRow>,
        done: oneshot::Sender<()>,
    },
    /// A row of an association that arrives or is erased.
    MovedRow {
        moved: MovedRow,
        /// Location of its inline blob.
        places: Vec<(BlobId, RecordLocation)>,
        done: oneshot::Sender<()>,
    },
    /// Changes of resumable uploads.
    Resumable {
        changes: Vec<ResumableChange>,
        /// Rows of the idempotency key that a new upload uses up.
        rows: Vec<ConsumerRow>,
        /// Locations of their inline blobs.
        places: Vec<(BlobId, RecordLocation)>,
        /// Keeps their large blobs until the tree refers to them.
        pins: PinSet,
        done: oneshot::Sender<()>,
    },
}

/// The queue, with the overlays through which a transaction reads it.
#[derive(Default)]
pub(super) struct Queue {
    /// Entries whose batches are not applied yet, oldest first, each with the number of its batch.
    ///
    /// The field is private, so that a rule can see queued rows only through its transaction.
    waiting: RefCell<VecDeque<(u64, Queued)>>,
    /// Files and directories that the queued changes set or remove.
    pub(super) entries: RefCell<Overlay>,
    /// Last queued state of each row of a consumer.
    pub(super) consumer_rows: RefCell<BTreeMap<Vec<u8>, QueuedRow>>,
}

/// Row of a consumer that is not applied yet.
pub(super) struct QueuedRow {
    batch: u64,
    /// New value; `None` removes the row.
    pub(super) value: Option<Vec<u8>>,
}

impl Queue {
    /// Queues an entry that was appended to a batch.
    pub(super) fn push(&self, batch: u64, queued: Queued) {
        let rows: &[ConsumerRow] = match &queued {
            Queued::Change {
                change,
                sequence,
                rows,
                ..
            } => {
                self.entries.borrow_mut().push(*sequence, change);
                rows
            }
            Queued::ConsumerRows { rows, .. } | Queued::Resumable { rows, .. } => rows,
            // An association takes no changes while its rows move.
            Queued::Copies { .. } | Queued::MovedRow { .. } => &[],
        };
        for (key, value) in rows.iter().cloned() {
            self.consumer_rows
                .borrow_mut()
                .insert(key, QueuedRow { batch, value });
        }
        self.waiting.borrow_mut().push_back((batch, queued));
    }

    /// Drops all entries with their replies.
    pub(super) fn clear(&self) {
        self.take_up_to(u64::MAX);
    }

    /// Returns true if copies of a compaction wait in the batches up to `last`.
    fn has_copies_up_to(&self, last: u64) -> bool {
        let waiting = self.waiting.borrow();
        let mut ready = waiting.iter().take_while(|(batch, _)| *batch <= last);
        ready.any(|(_, queued)| matches!(queued, Queued::Copies { .. }))
    }

    /// Removes the entries up to a batch, and returns them.
    fn take_up_to(&self, last: u64) -> Vec<Queued> {
        self.consumer_rows.borrow_mut().retain(|_, row| row.batch > last);
        let mut waiting = self.waiting.borrow_mut();
        let ready = std::iter::from_fn(|| waiting.pop_front_if(|(batch, _)| *batch <= last));
        ready.map(|(_, queued)| queued).collect()
    }
}

impl Committer {
    /// Applies durable changes and sends the replies. Returns when the log is fenced or closed.
    pub(super) async fn run(self: Rc<Self>) {
        loop {
            let applied = match self.log.durable().await {
                Ok(batch) => self.apply_up_to(batch).await,
                Err(error) => Err(error.into()),
            };
            if let Err(error) = applied {
                // Another task may have fenced the log, and has reported the cause.
                if !self.fenced.get() {
                    self.fence(&error);
                }
                return;
            }
        }
    }

    /// Applies all changes up to a batch, in steps whose rows fit into memory.
    async fn apply_up_to(&self, last: u64) -> Result<(), StoreError> {
        // Otherwise a power cut could lose files that were long durable before a relaxed log copied them.
        if self.queue.has_copies_up_to(last) && self.log.sync().await.is_err() {
            // The next wait for the log returns the cause.
            return Ok(());
        }
        loop {
            self.wait_for_rows().await;
            // The queue has lost its changes then, and the stored position must not pass them.
            if self.fenced.get() {
                return Err(StoreError::Fenced);
            }
            let batch = self.step_end(last);
            self.apply(batch)?;
            if batch == last {
                return Ok(());
            }
        }
    }

    /// Returns the last batch of the next step.
    fn step_end(&self, last: u64) -> u64 {
        let (mut ops, mut end) = (0, 0);
        let waiting = self.queue.waiting.borrow();
        for (batch, queued) in waiting.iter().take_while(|(batch, _)| *batch <= last) {
            if ops >= STEP_MAX_OPS && *batch > end {
                return end;
            }
            end = *batch;
            if let Queued::Change { change, .. } = queued {
                ops += change.ops.len();
            }
        }
        last
    }

    /// Delays a commit while the key-value store is behind.
    ///
    /// If it stays behind, [`KvStore::write`](crate::kv::KvStore::write) blocks the shard.
    async fn wait_for_rows(&self) {
        for _ in 0..ROWS_WAITS_MAX_COUNT {
            if !self.rows.is_behind() {
                return;
            }
            uring::sleep(ROWS_WAIT).await;
        }
    }

    /// Applies all changes up to a batch in one step that readers see as a whole, then replies.
    fn apply(&self, last: u64) -> Result<(), StoreError> {
        let ready = self.queue.take_up_to(last);
        let position = self.log.position_after(last);
        if !ready.is_empty() {
            self.write_changes(&ready, &position)?;
            self.noted.set(position);
            self.usage.borrow_mut().forget_applied(position.sequence);
        }
        if self.applied.replace(position).generation != position.generation {
            self.recheck_segments.set(true);
        }
        self.send_replies(ready);
        Ok(())
    }

    fn write_changes(&self, ready: &[Queued], position: &Position) -> Result<(), StoreError> {
        let view = self.rows.snapshot();
        let (mut live, mut uploads) = (self.live.borrow_mut(), self.resumable_uploads.borrow_mut());
        let known: HashMap<BlobId, RecordLocation> = ready
            .iter()
            .filter_map(|queued| match queued {
                Queued::Change { places, .. }
                | Queued::MovedRow { places, .. }
                | Queued::Resumable { places, .. } => Some(places),
                Queued::Copies { .. } | Queued::ConsumerRows { .. } => None,
            })
            .flatten()
            .copied()
            .collect();
        let places = |blob| known.get(&blob).copied();
        let mut stored = self.event_state.borrow_mut();
        let events = EventRows::new(self.node, &mut stored);
        let mut applier = Applier::new(
            self.number,
            view.as_ref(),
            &mut live,
            &mut uploads,
            &places,
            events,
        );
        for queued in ready {
            match queued {
                Queued::Change {
                    change,
                    usage,
                    rows,
                    sequence,
                    pins,
                    ..
                } => {
                    applier.change(change, *sequence)?;
                    applier.usage(usage);
                    self.residences.note_change(change)?;
                    // The file refers to the blobs by now, so they stay.
                    for upload in &pins.published {
                        applier.queued_resumable(upload)?;
                    }
                    rows.iter().for_each(|row| applier.consumer_row(row));
                }
                Queued::ConsumerRows { rows, .. } => rows.iter().for_each(|row| applier.consumer_row(row)),
                Queued::Copies { moved, .. } => {
                    moved
                        .iter()
                        .try_for_each(|(blob, to)| applier.moved(*blob, *to))?;
                }
                Queued::MovedRow { moved, .. } => applier.moved_row(moved)?,
                Queued::Resumable { changes, rows, .. } => {
                    rows.iter().for_each(|row| applier.consumer_row(row));
                    for change in changes {
                        applier.queued_resumable(change)?;
                    }
                }
            }
        }
        let applied = applier.finish(&self.applied_state(*position))?;
        // The store would keep the replaced rows for an open snapshot.
        drop(view);
        self.write_rows(applied)
    }

    /// Writes the rows that an applier has collected.
    fn write_rows(&self, applied: Applied) -> Result<(), StoreError> {
        self.note_background_work(&applied.rows);
        self.write_batch(applied.rows)?;
        for association in &applied.events {
            self.event_signal.notify(*association);
        }
        self.dead.borrow_mut().extend(applied.dead);
        if applied.released {
            self.recheck_segments.set(true);
        }
        Ok(())
    }

    /// Returns the state that the tree stores with an applied position.
    pub(super) fn applied_state(&self, position: Position) -> AppliedState {
        AppliedState {
            position,
            version: self.version.get(),
            shipped: self.shipping.shipped(),
            has_usage: true,
            has_references: true,
            has_path_bounds: true,
        }
    }

    /// Records the background work that a batch creates.
    ///
    /// Background jobs then read the tree only if there is work: even an empty index is slow to scan after many
    /// deletes.
    fn note_background_work(&self, batch: &KvBatch) {
        for (key, _) in batch.entries.iter().filter(|(_, value)| value.is_some()) {
            if RowKind::MissingSha256.owns(key) {
                self.unhashed.set(self.unhashed.get() + 1);
            } else if RowKind::Detached.owns(key) {
                self.detached.set(true);
            } else if Consumer::Placeholder.owns(key) {
                self.has_placeholders.set(true);
            }
        }
    }

    fn send_replies(&self, ready: Vec<Queued>) {
        let mut overlay = self.queue.entries.borrow_mut();
        let now_ms = clock::now_ms();
        for queued in ready {
            match queued {
                Queued::Change {
                    sequence,
                    reply,
                    change,
                    pins,
                    payload,
                    ..
                } => {
                    drop(pins);
                    overlay.remove(sequence, &change);
                    self.shipping.push(sequence, payload, now_ms);
                    // A client that has disconnected does not undo its change.
                    let _ = reply.send(Ok(self.change_id(sequence)));
                }
                // The receiver is gone if compaction has failed or the client has disconnected.
                Queued::Copies { done, .. }
                | Queued::MovedRow { done, .. }
                | Queued::ConsumerRows { done, .. } => drop(done.send(())),
                Queued::Resumable { pins, done, .. } => {
                    drop(pins);
                    let _ = done.send(());
                }
            }
        }
        self.shipping.notify();
    }
}
