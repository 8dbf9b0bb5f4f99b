//! Activities that wait in memory for the task that stores them, so that no client waits for the disk.
//!
//! No client waits for an activity. A flush for each download would cost more than the download.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicUsize, Ordering};

use filegrid_tree::AssociationId;
use futures::channel::{mpsc, oneshot};
use parking_lot::Mutex;

use super::{Activity, split_records};
use crate::clock;
use crate::limits::{ACTIVITIES_BATCH_MAX_BYTES, ACTIVITIES_BUFFER_MAX_BYTES};

/// Number of separate buffers. Threads share one only if there are more of them.
const STRIPES_COUNT: usize = 64;
/// Batches of other nodes whose repetition is noticed.
const RECEIVED_MAX_COUNT: usize = 4096;

/// Activities of one association, the oldest first.
#[derive(Debug, Default)]
pub struct ActivityBatch {
    /// Their records.
    pub records: Vec<u8>,
    /// True if further ones were dropped for lack of memory.
    pub has_lost: bool,
}

/// Activity that another node must have before its client gets a reply.
#[derive(Debug)]
pub struct UrgentActivity {
    /// Owner of the history.
    pub association: AssociationId,
    /// Its record.
    pub record: Vec<u8>,
    /// Lets the client continue when it is dropped.
    pub waiter: oneshot::Sender<()>,
}

/// Activities of one association from one thread.
#[derive(Debug, Default)]
struct Pending {
    records: Vec<u8>,
    /// Time in Unix microseconds and end offset of each record, to merge those of several threads.
    ends: Vec<(u64, usize)>,
    has_lost: bool,
}

/// Buffer of one thread, in a cache line of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Stripe(Mutex<BTreeMap<AssociationId, Pending>>);

/// Activities of a node that are not stored yet. All threads share it.
#[derive(Debug)]
pub struct ActivityBuffer {
    stripes: Vec<Stripe>,
    /// Hashes of the latest batches of other nodes.
    received: Mutex<VecDeque<u64>>,
    urgent: mpsc::UnboundedSender<UrgentActivity>,
    receiver: Mutex<Option<mpsc::UnboundedReceiver<UrgentActivity>>>,
}

impl Default for ActivityBuffer {
    fn default() -> Self {
        // It needs no limit: each item has a client that waits.
        let (urgent, receiver) = mpsc::unbounded();
        Self {
            stripes: (0..STRIPES_COUNT).map(|_| Stripe::default()).collect(),
            received: Mutex::default(),
            urgent,
            receiver: Mutex::new(Some(receiver)),
        }
    }
}

impl ActivityBuffer {
    /// Adds an activity of this moment. Its time is ignored.
    pub fn add(&self, association: AssociationId, activity: &Activity<'_>) {
        self.append(association, |time_us, records| {
            let time_ms = i64::try_from(time_us / 1000).unwrap_or(i64::MAX);
            Activity { time_ms, ..*activity }.encode(records);
        });
    }

    /// Adds valid records that another node has sent, unless it repeats them because a reply was lost.
    pub fn add_records(&self, association: AssociationId, records: &[u8]) {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((association, records));
        let mut received = self.received.lock();
        if received.contains(&hash) {
            return;
        }
        received.push_front(hash);
        received.truncate(RECEIVED_MAX_COUNT);
        drop(received);
        for record in split_records(records) {
            self.append(association, |_, records| records.extend_from_slice(record));
        }
    }

    fn append(&self, association: AssociationId, write: impl FnOnce(u64, &mut Vec<u8>)) {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static STRIPE: usize = NEXT.fetch_add(1, Ordering::Relaxed) % STRIPES_COUNT);
        let Some(stripe) = self.stripes.get(STRIPE.with(|stripe| *stripe)) else {
            return;
        };
        let mut stripe = stripe.0.lock();
        let pending = stripe.entry(association).or_default();
        if pending.records.len() >= ACTIVITIES_BUFFER_MAX_BYTES {
            pending.has_lost = true;
            return;
        }
        let time_us = clock::now_us();
        write(time_us, &mut pending.records);
        pending.ends.push((time_us, pending.records.len()));
    }

    /// Adds an activity for another node, and waits a moment until that node has it.
    ///
    /// That node reports a gap after its own crash, but would not notice a crash of this one.
    pub async fn add_urgent(&self, association: AssociationId, activity: &Activity<'_>) {
        let ((waiter, done), mut record) = (oneshot::channel(), Vec::new());
        activity.encode(&mut record);
        let urgent = UrgentActivity {
            association,
            record,
            waiter,
        };
        // Only a node that has stopped has no receiver, and nothing is ever sent to the waiter.
        let _ = self.urgent.unbounded_send(urgent);
        let _ = done.await;
    }

    /// Returns the receiver of urgent activities; `None` after the first call.
    pub fn take_receiver(&self) -> Option<mpsc::UnboundedReceiver<UrgentActivity>> {
        self.receiver.lock().take()
    }

    /// Removes all activities, and returns them in batches of a limited size.
    #[must_use]
    pub fn take(&self) -> Vec<(AssociationId, ActivityBatch)> {
        let mut all: BTreeMap<AssociationId, Vec<Pending>> = BTreeMap::new();
        for stripe in &self.stripes {
            let taken = std::mem::take(&mut *stripe.0.lock());
            for (association, pending) in taken {
                all.entry(association).or_default().push(pending);
            }
        }
        let batches = all
            .iter()
            .flat_map(|(association, parts)| merge(parts).into_iter().map(|batch| (*association, batch)));
        batches.collect()
    }
}

/// Joins the records of several threads in the order of their times.
fn merge(parts: &[Pending]) -> Vec<ActivityBatch> {
    let mut records = Vec::with_capacity(parts.iter().map(|part| part.ends.len()).sum());
    for part in parts {
        let mut start = 0;
        for (time_us, end) in &part.ends {
            records.push((*time_us, part.records.get(start..*end).unwrap_or_default()));
            start = *end;
        }
    }
    records.sort_by_key(|(time_us, _)| *time_us);
    let (mut batches, mut last) = (Vec::new(), ActivityBatch::default());
    for (_, record) in records {
        if last.records.len() >= ACTIVITIES_BATCH_MAX_BYTES {
            batches.push(std::mem::take(&mut last));
        }
        last.records.extend_from_slice(record);
    }
    last.has_lost = parts.iter().any(|part| part.has_lost);
    batches.push(last);
    batches
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ActivityKind, EventClient, Record};

    const KEY: AssociationId = AssociationId::from_u128(1);

    fn add(buffer: &ActivityBuffer, facts: &str) {
        buffer.add(
            KEY,
            &Activity::new(ActivityKind::LoginFailed, 0, EventClient::SYSTEM, facts),
        );
    }

    #[test]
    fn activities_of_all_threads_are_in_order() {
        let buffer = ActivityBuffer::default();
        for number in 0..10 {
            std::thread::scope(|scope| drop(scope.spawn(|| add(&buffer, &format!("{number}a")))));
            add(&buffer, &format!("{number}b"));
        }
        let [(KEY, batch)] = &buffer.take()[..] else {
            panic!()
        };
        let records = split_records(&batch.records).map(|record| Record::decode(record).unwrap());
        let numbers: Vec<_> = records
            .map(|record| Activity::of(&record).unwrap().facts.as_bytes()[0])
            .collect();
        assert!(numbers.len() == 20 && numbers.is_sorted(), "{numbers:?}");
        assert!(buffer.take().is_empty());
    }

    #[test]
    fn a_repeated_batch_is_added_once() {
        let (buffer, mut records) = (ActivityBuffer::default(), Vec::new());
        Activity::encode_gap(1, 2, "stop", &mut records);
        (0..2).for_each(|_| buffer.add_records(KEY, &records));
        assert_eq!(buffer.take()[0].1.records, records);
    }

    #[test]
    fn a_full_buffer_reports_its_loss() {
        let (buffer, facts) = (ActivityBuffer::default(), "x".repeat(100_000));
        (0..2 * ACTIVITIES_BUFFER_MAX_BYTES / facts.len()).for_each(|_| add(&buffer, &facts));
        let batches = buffer.take();
        let bytes: usize = batches.iter().map(|(_, batch)| batch.records.len()).sum();
        assert!(bytes < ACTIVITIES_BUFFER_MAX_BYTES + 2 * facts.len());
        assert!(batches.last().unwrap().1.has_lost);
    }
}
