//! Moves activities from the buffer of the node to their histories: into its logs, or to another node.
//!
//! Each association has a queue and a task of its own, so that a node that is down delays only its own events.
//!
//! # Crash
//!
//! A row has the time up to which all activities are stored. A start after an unclean stop reports the period since
//! then as `history.gap`.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use filegrid_api::send_activities;
use filegrid_base::history::{Activity, UrgentActivity};
use filegrid_base::limits::ACTIVITIES_BATCH_MAX_BYTES;
use filegrid_base::{clock, uring};
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_jobs::rows;
use filegrid_store::Consumer;
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::future::select;
use serde::{Deserialize, Serialize};

use super::{Background, SHORT_PAUSE};
use crate::limits::{
    ACTIVITIES_MARK_IDLE_MS, ACTIVITIES_QUEUE_MAX_BYTES, ACTIVITIES_QUEUES_MAX_BYTES,
    ACTIVITIES_STOP_TIMEOUT, LOGIN_HISTORY_TIMEOUT,
};
use crate::node::Role;

/// Interval at which a stopping node checks if all is stored.
const STOP_POLL: Duration = Duration::from_millis(2);

/// Stored progress of the node.
#[derive(Serialize, Deserialize)]
struct Mark {
    /// Time in Unix milliseconds before which all activities are stored.
    until_ms: i64,
    /// Number of the start that has stopped cleanly afterwards.
    closed_by: Option<u32>,
}

/// Records that are stored or sent together.
struct Batch {
    records: Vec<u8>,
    /// Time in Unix milliseconds before which none of them has happened.
    since_ms: i64,
    /// Logins that wait for them.
    waiters: Vec<oneshot::Sender<()>>,
}

/// Activities of an association that wait. Its task runs while it exists, and works on the first batch.
#[derive(Default)]
struct Queue {
    batches: VecDeque<Batch>,
    bytes: usize,
    /// Beginning of the period in which activities were dropped.
    lost_since_ms: Option<i64>,
}

/// Stores the activities of the node. It runs on the first shard.
pub(crate) struct ActivityWriter {
    shard: Rc<Background>,
    pool: Rc<NodeConnectionPool>,
    queues: RefCell<HashMap<AssociationId, Queue>>,
    bytes: Cell<usize>,
    /// Time at which the buffer was last emptied.
    taken_ms: Cell<i64>,
    /// True if activities were stored since the last mark.
    has_stored: Cell<bool>,
    is_closed: Cell<bool>,
}

fn mark_key() -> Vec<u8> {
    Consumer::StoredActivities.key(&[AssociationId::NIL.as_bytes()])
}

impl ActivityWriter {
    /// Reports the gap of an unclean stop, and starts the tasks.
    pub(crate) fn start(shard: &Rc<Background>, pool: Rc<NodeConnectionPool>) -> Rc<Self> {
        let writer = Rc::new(Self {
            shard: Rc::clone(shard),
            pool,
            queues: RefCell::default(),
            bytes: Cell::new(0),
            taken_ms: Cell::new(clock::now_ms()),
            has_stored: Cell::new(true),
            is_closed: Cell::new(false),
        });
        writer.report_gap();
        let [collector, receiver, marker] = [(); 3].map(|()| Rc::clone(&writer));
        shard.spawn(async move |_| {
            loop {
                uring::sleep(clock::align(SHORT_PAUSE)).await;
                collector.collect(false);
            }
        });
        shard.spawn(async move |_| {
            receiver.receive_urgent().await;
            Ok(())
        });
        shard.spawn(async move |_| {
            marker.keep_mark().await;
            Ok(())
        });
        writer
    }

    fn report_gap(self: &Rc<Self>) {
        let (context, store) = (&self.shard.context, &self.shard.store);
        let mark: Option<Mark> = rows::read(store.view().as_ref(), &mark_key()).ok().flatten();
        let is_clean = match &mark {
            Some(mark) => mark
                .closed_by
                .is_some_and(|start| start + 1 == store.start_number()),
            // The data is new, or is that of a version without a history.
            None => context.closed.is_some() || store.start_number() <= 1,
        };
        if is_clean || !self.has_logs() {
            return;
        }
        let (registry, until_ms) = (context.registry.current(), mark.map_or(0, |mark| mark.until_ms));
        let own = registry.associations().map(|state| state.association());
        // A former home node may have taken activities during the move, and not have passed them on.
        let own = own.filter(|row| {
            registry.is_home_node(row.key, context.cluster.node()) || store.event_log().is_closed(row.key)
        });
        for (association, created_ms) in own
            .map(|row| (row.key, row.created_at))
            .chain([(AssociationId::NIL, None)])
        {
            let mut records = Vec::new();
            Activity::encode_gap(
                until_ms.max(created_ms.unwrap_or(0)),
                clock::now_ms(),
                "stop",
                &mut records,
            );
            self.push(association, records, until_ms, None);
        }
    }

    /// Returns false for the front of a cluster node.
    fn has_logs(&self) -> bool {
        !matches!(self.shard.context.role, Role::Front)
    }

    /// Returns the home node that gets the activities of an association; `None` for this node.
    fn remote_home(&self, association: AssociationId) -> Option<u64> {
        let registry = &self.shard.context.registry;
        if association.is_nil() {
            return (!self.has_logs()).then(|| registry.host());
        }
        registry.remote_home(association).ok().flatten()
    }

    /// Empties the buffer into the queues.
    fn collect(self: &Rc<Self>, is_last: bool) {
        let login = &self.shard.context.login;
        login.report_failures(is_last);
        let since_ms = self.taken_ms.replace(clock::now_ms());
        for (association, batch) in login.activities.take() {
            self.push(association, batch.records, since_ms, None);
            if let Some(queue) = self
                .queues
                .borrow_mut()
                .get_mut(&association)
                .filter(|_| batch.has_lost)
            {
                queue.lost_since_ms.get_or_insert(since_ms);
            }
        }
    }

    async fn receive_urgent(self: &Rc<Self>) {
        let Some(mut urgent) = self.shard.context.login.activities.take_receiver() else {
            return;
        };
        while let Some(UrgentActivity {
            association,
            record,
            waiter,
        }) = urgent.next().await
        {
            let (sent, is_sent) = oneshot::channel();
            self.push(association, record, clock::now_ms(), Some(sent));
            uring::spawn(async move {
                select(is_sent, pin!(uring::sleep(LOGIN_HISTORY_TIMEOUT))).await;
                drop(waiter);
            });
        }
    }

    /// Adds records to a queue, or notes their loss if it is full.
    fn push(
        self: &Rc<Self>,
        association: AssociationId,
        records: Vec<u8>,
        since_ms: i64,
        waiter: Option<oneshot::Sender<()>>,
    ) {
        let mut queues = self.queues.borrow_mut();
        let queue = queues.entry(association).or_insert_with(|| {
            let writer = Rc::clone(self);
            self.shard.spawn(async move |_| {
                writer.empty_queue(association).await;
                Ok(())
            });
            Queue::default()
        });
        // An association with nothing waiting is not the cause of full queues.
        let is_full = queue.bytes > 0 && self.bytes.get() >= ACTIVITIES_QUEUES_MAX_BYTES;
        if is_full || queue.bytes >= ACTIVITIES_QUEUE_MAX_BYTES {
            queue.lost_since_ms.get_or_insert(since_ms);
            return;
        }
        queue.bytes += records.len();
        self.bytes.set(self.bytes.get() + records.len());
        let is_running = queue.batches.len() == 1;
        let has_room = |last: &&mut Batch| {
            !is_running && last.records.len() + records.len() <= ACTIVITIES_BATCH_MAX_BYTES
        };
        match queue.batches.back_mut().filter(has_room) {
            Some(last) => {
                last.records.extend_from_slice(&records);
                last.waiters.retain(|waiter| !waiter.is_canceled());
                last.waiters.extend(waiter);
            }
            None => queue.batches.push_back(Batch {
                records,
                since_ms,
                waiters: waiter.into_iter().collect(),
            }),
        }
    }

    /// Returns the records of the first batch of a queue, or removes the empty queue.
    fn next_records(&self, association: AssociationId) -> Option<Vec<u8>> {
        let mut queues = self.queues.borrow_mut();
        let queue = queues.get_mut(&association)?;
        if queue.batches.len() <= 1
            && let Some(since_ms) = queue.lost_since_ms.take()
        {
            let (mut records, waiters) = (Vec::new(), Vec::new());
            Activity::encode_gap(since_ms, clock::now_ms(), "overflow", &mut records);
            queue.bytes += records.len();
            self.bytes.set(self.bytes.get() + records.len());
            queue.batches.push_back(Batch {
                records,
                since_ms,
                waiters,
            });
        }
        let records = queue.batches.front().map(|batch| batch.records.clone());
        if records.is_none() {
            queues.remove(&association);
        }
        records
    }

    async fn empty_queue(&self, association: AssociationId) {
        while let Some(records) = self.next_records(association) {
            let bytes = records.len();
            if !self.deliver(association, records).await {
                uring::sleep(SHORT_PAUSE).await;
            } else if let Some(queue) = self.queues.borrow_mut().get_mut(&association) {
                queue.batches.pop_front();
                queue.bytes -= bytes;
                self.bytes.set(self.bytes.get() - bytes);
            }
        }
    }

    /// Stores or sends records. Returns false if that must be repeated.
    async fn deliver(&self, association: AssociationId, records: Vec<u8>) -> bool {
        let registry = self.shard.context.registry.current();
        let state = registry.association_state(association);
        if !association.is_nil() && state.is_none_or(|state| state.association().retired) {
            return true;
        }
        drop(registry);
        if let Some(home) = self.remote_home(association) {
            return send_activities(&self.pool, home, association, &records).await;
        }
        if !self.has_logs() {
            // The association has no home node, and so no history.
            return true;
        }
        // The store reports a full disk and a fenced log.
        let written = self
            .shard
            .store
            .event_log()
            .write_activities(association, records, Vec::new())
            .await;
        self.has_stored.set(true);
        written.is_ok()
    }

    /// Returns the time of the oldest activity for whose loss the next start would report a gap.
    fn unstored_since_ms(&self) -> Option<i64> {
        let queues = self.queues.borrow();
        let event_log = self.shard.store.event_log();
        let own = queues.iter().filter(|(association, _)| {
            self.remote_home(**association).is_none() || event_log.is_closed(**association)
        });
        let times = own.flat_map(|(_, queue)| {
            queue
                .batches
                .front()
                .map(|batch| batch.since_ms)
                .into_iter()
                .chain(queue.lost_since_ms)
        });
        times.min()
    }

    async fn write_mark(&self, closed_by: Option<u32>) {
        let waiting_ms = [
            self.unstored_since_ms(),
            self.shard.context.login.unreported_since_ms(),
        ];
        let mark = Mark {
            until_ms: waiting_ms
                .into_iter()
                .flatten()
                .fold(self.taken_ms.get(), i64::min),
            closed_by,
        };
        // An older mark only makes a gap longer.
        let rows = vec![(mark_key(), rows::encode(&mark).ok())];
        let _ = self.shard.store.event_log().write(AssociationId::NIL, rows).await;
    }

    async fn keep_mark(&self) {
        let idle_ms = match self.shard.context.role {
            // The disk of an idle single server may sleep.
            Role::Alone => i64::MAX,
            Role::Front | Role::Primary(_) | Role::Copy => ACTIVITIES_MARK_IDLE_MS,
        };
        let mut marked_ms = clock::now_ms();
        while self.has_logs() && !self.is_closed.get() {
            if self.has_stored.take() || !(0..idle_ms).contains(&(clock::now_ms() - marked_ms)) {
                marked_ms = clock::now_ms();
                self.write_mark(None).await;
            }
            uring::sleep(clock::align(super::SECOND)).await;
        }
    }

    /// Stores the last activities of a node that has no more clients, and notes the clean stop.
    pub(crate) async fn close(self: &Rc<Self>) {
        self.is_closed.set(true);
        self.collect(true);
        let close = async {
            while self.unstored_since_ms().is_some() {
                uring::sleep(STOP_POLL).await;
            }
            if self.has_logs() {
                self.write_mark(Some(self.shard.store.start_number())).await;
            }
            while !self.queues.borrow().is_empty() {
                uring::sleep(STOP_POLL).await;
            }
        };
        select(pin!(close), pin!(uring::sleep(ACTIVITIES_STOP_TIMEOUT))).await;
    }
}
