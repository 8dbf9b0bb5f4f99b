//! State of a primary for one other replica: queued requests, awaited replies, and changed files.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Instant;

use bytes::Bytes;
use futures::channel::oneshot;
use tokio::sync::mpsc;

use crate::end_signal::{EndSignal, end_signal};
use crate::frame::{Feature, FileOp, Request};
use crate::limits::{
    BACKUP_SILENCE_MAX, CHANGED_FILES_MAX_COUNT, HEARTBEAT_INTERVAL, LEARNER_REQUEST_MAX,
    LEARNER_SILENCE_MAX, REQUEST_MAX,
};
use crate::pending::{Awaited, PendingRequests};
use crate::system::LaneEnd;
use crate::{since, system};

/// Range that stands for all bytes of a file.
pub(crate) const WHOLE: Range<u64> = 0..u64::MAX;

/// Paths that have changed, each with a range that contains its changed bytes.
pub(crate) type Changed = BTreeMap<PathBuf, Range<u64>>;

/// Receives a new connection for a shard.
pub(crate) type LaneRequest = oneshot::Sender<io::Result<LaneEnd>>;

/// A request in a queue.
pub(crate) struct Message {
    pub number: u64,
    pub request: Bytes,
    pub payload: Payload,
}

pub(crate) enum Payload {
    Ready(Bytes),
    /// Rows of a snapshot that are still being read. Later requests must not overtake them.
    Later(oneshot::Receiver<Bytes>),
}

/// Receiving ends of the queues of a link. The bytes of large files do not delay the log.
pub(crate) struct Queues {
    pub urgent: mpsc::UnboundedReceiver<Message>,
    pub bulk: mpsc::UnboundedReceiver<Message>,
    pub lanes: mpsc::UnboundedReceiver<LaneRequest>,
}

pub(crate) enum Phase {
    /// The replica gets only heartbeats.
    Idle,
    /// It gets rows as they change. Changes of files are noted for the next round of the catch-up.
    Copying(Changed),
    /// The last round runs. The store waits for its operations, which are held here with their urgency.
    Switching(Vec<(Message, bool)>),
    /// It executes every operation.
    Live,
}

/// The queues need no limit: the store waits for each file operation, and heartbeats wait for rows.
pub(crate) struct Link {
    /// Distinguishes it from earlier links to the same node.
    pub number: u64,
    pub phase: Phase,
    /// Time at which the last heartbeat was sent that has a reply.
    pub confirmed: Instant,
    /// Free space of the replica's disk.
    pub free_bytes: u64,
    /// True if the clock of its node differs from that of most members.
    pub has_wrong_clock: bool,
    /// True while the rows that the replica has are those of the primary, so that a mark may join them.
    pub takes_marks: bool,
    /// Error of one of its lanes, which breaks the whole link.
    pub lane_error: Option<String>,
    /// Stops its lanes when the link is dropped.
    pub released: (oneshot::Sender<()>, EndSignal),
    features: Vec<Feature>,
    lanes: mpsc::UnboundedSender<LaneRequest>,
    urgent: mpsc::UnboundedSender<Message>,
    bulk: mpsc::UnboundedSender<Message>,
    pending: PendingRequests,
    /// Time of the last reply.
    heard: Instant,
    /// Time of the last operation of the store that no lane has taken.
    carried: Instant,
}

impl Link {
    /// Creates a link. `greeted` is the time at which its greeting was sent.
    pub(crate) fn new(number: u64, greeted: Instant, features: Vec<Feature>) -> (Self, Queues) {
        let (lanes, lane_queue) = mpsc::unbounded_channel();
        let ((urgent, urgent_queue), (bulk, bulk_queue)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let link = Self {
            number,
            phase: Phase::Idle,
            confirmed: greeted,
            free_bytes: u64::MAX,
            has_wrong_clock: false,
            urgent,
            bulk,
            takes_marks: false,
            lane_error: None,
            released: end_signal(),
            features,
            lanes,
            pending: PendingRequests::new(),
            heard: system::now(),
            carried: greeted,
        };
        let queues = Queues {
            urgent: urgent_queue,
            bulk: bulk_queue,
            lanes: lane_queue,
        };
        (link, queues)
    }

    /// Returns true if the store waits for this replica.
    pub(crate) fn is_required(&self) -> bool {
        matches!(self.phase, Phase::Switching(_) | Phase::Live)
    }

    pub(crate) fn offers(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Returns true if the shards can send their operations by connections of their own.
    pub(crate) fn takes_lanes(&self) -> bool {
        matches!(self.phase, Phase::Live) && self.offers(Feature::Lanes)
    }

    /// Returns true if the lanes have carried all recent operations.
    ///
    /// No client waits for this connection then.
    pub(crate) fn is_bypassed(&self) -> bool {
        self.takes_lanes() && since(self.carried) > HEARTBEAT_INTERVAL
    }

    /// Exchanges with a lane what is known of the replica's disk.
    pub(crate) fn share_progress(&mut self, lane: &mut PendingRequests) {
        self.pending.progressed = self.pending.progressed.max(lane.progressed);
        (lane.progressed, lane.excused) = (self.pending.progressed, self.pending.excused);
    }

    /// Lets no wait so far count against the replica.
    pub(crate) fn excuse(&mut self) {
        self.pending.excused = system::now();
    }

    /// Requests a connection for a shard.
    pub(crate) fn request_lane(&self) -> oneshot::Receiver<io::Result<LaneEnd>> {
        let (request, reply) = oneshot::channel();
        // After the end of the connection the reply is cancelled.
        let _ = self.lanes.send(request);
        reply
    }

    /// Queues a request of the catch-up, a heartbeat or a read.
    pub(crate) fn call(&mut self, request: &Request, payload: Payload) -> Awaited {
        let (message, awaited) = self.prepare(request, payload);
        self.queue(message, request.is_bulk());
        awaited
    }

    /// Queues an operation of the store, or holds it during a switch.
    pub(crate) fn replicate(&mut self, request: &Request, payload: Bytes) -> Awaited {
        self.carried = system::now();
        let (message, awaited) = self.prepare(request, Payload::Ready(payload));
        self.queue_or_hold(message, request.is_bulk());
        awaited
    }

    /// Queues a request that gets no reply, such as rows of the store: the log has their changes.
    pub(crate) fn notify(&mut self, request: &Request, payload: Bytes) {
        let message = Message {
            number: 0,
            request: request.encode(),
            payload: Payload::Ready(payload),
        };
        self.queue_or_hold(message, false);
    }

    fn prepare(&mut self, request: &Request, payload: Payload) -> (Message, Awaited) {
        let (number, awaited) = self.pending.add(request);
        let message = Message {
            number,
            request: request.encode(),
            payload,
        };
        (message, awaited)
    }

    fn queue_or_hold(&mut self, message: Message, is_bulk: bool) {
        match &mut self.phase {
            Phase::Switching(held) => held.push((message, is_bulk)),
            Phase::Idle | Phase::Copying(_) | Phase::Live => self.queue(message, is_bulk),
        }
    }

    fn queue(&self, message: Message, is_bulk: bool) {
        // After the end of the connection the store waits until the replica is removed.
        let _ = if is_bulk { &self.bulk } else { &self.urgent }.send(message);
    }

    /// Enters a phase, and returns the paths that have changed in the one before.
    pub(crate) fn enter(&mut self, phase: Phase) -> Changed {
        match std::mem::replace(&mut self.phase, phase) {
            Phase::Copying(changed) => return changed,
            Phase::Switching(held) => {
                self.pending.progressed = system::now();
                held.into_iter()
                    .for_each(|(message, is_bulk)| self.queue(message, is_bulk));
            }
            Phase::Idle | Phase::Live => {}
        }
        Changed::new()
    }

    /// Notes an operation that the store has completed, if the replica has to copy its effect.
    pub(crate) fn note(&mut self, op: &FileOp) {
        let Phase::Copying(changed) = &mut self.phase else {
            return;
        };
        let mut add = |path: &PathBuf, new: Range<u64>| {
            let known = changed.entry(path.clone()).or_insert(0..0);
            if known.is_empty() {
                *known = new;
            } else if !new.is_empty() {
                *known = known.start.min(new.start)..known.end.max(new.end);
            }
        };
        match op {
            FileOp::Create(path) | FileOp::CreateDir(path) | FileOp::Remove(path) => add(path, WHOLE),
            FileOp::Rename(from, to) => [from, to].into_iter().for_each(|path| add(path, WHOLE)),
            FileOp::Write {
                path, offset, length, ..
            } => add(path, *offset..offset + *length as u64),
            FileOp::Allocate { path, .. } => add(path, 0..0),
            FileOp::Truncate { path, length } => add(path, *length..u64::MAX),
            FileOp::SyncDir(_) | FileOp::Sync(_) => {}
        }
    }

    /// Passes on the reply to a request.
    pub(crate) fn receive(&mut self, number: u64, payload: Bytes) {
        self.heard = system::now();
        self.pending.receive(number, payload);
    }

    /// Checks that the replica keeps up.
    pub(crate) fn check(&self) -> Result<(), &str> {
        let (silence_max, request_max) = if self.is_required() {
            (BACKUP_SILENCE_MAX, REQUEST_MAX)
        } else {
            (LEARNER_SILENCE_MAX, LEARNER_REQUEST_MAX)
        };
        if since(self.heard) > silence_max {
            return Err("it is silent");
        }
        // The learner keeps the blobs that it has, so the next attempt gets further.
        if matches!(&self.phase, Phase::Copying(changed) if changed.len() > CHANGED_FILES_MAX_COUNT) {
            return Err("too many files have changed during its catch-up");
        }
        if let Some(error) = &self.lane_error {
            return Err(error);
        }
        self.pending.check(request_max, matches!(self.phase, Phase::Live))
    }
}
