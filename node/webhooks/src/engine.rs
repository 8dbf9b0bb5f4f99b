//! Delivers events: a loop on a thread of its own that owns the state of all webhooks of this node.
//!
//! 1. The store reports new events of an association, and its webhooks take their turns ([`Engine::advance`]).
//! 2. A webhook reads events and stores a delivery for each. Then it sends them, as its schedule permits.
//! 3. Changed rows are written together at each tick. After a crash, a delivery without a stored success is sent again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{RegistryWriter, SecretBox};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::Health;
use filegrid_common::registry::Webhook;
use filegrid_files::events::RowSnapshot;
use filegrid_outbound::{AllowedNetworks, Connector, HttpProxy};
use filegrid_store::EventLog;
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::channel::oneshot;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{MissedTickBehavior, interval, timeout};
use uuid::Uuid;

use super::clock_watch::ClockWatch;
use super::progress::SharedProgress;
use super::queue::WebhookQueue;
use super::receivers::Receivers;
use super::requests::UserRequest;
use super::row_buffer::{RowBuffers, RowWrite, WRITE_MAX_BYTES};
use super::rows::{StoredDelivery, WebhookKey};
use super::sender::SendResult;
use super::turns::{Turn, Turns};

/// Interval at which changed rows are written, and changes of the registry are noticed.
const TICK: Duration = Duration::from_millis(100);
/// Ticks between two measurements for the metrics.
///
/// A position that has only skipped events is stored then, too.
const TICKS_PER_MEASUREMENT: u64 = 50;
/// Ticks between two searches for expired deliveries: an hour.
const TICKS_PER_CLEANING: u64 = 36_000;
/// Turns before requests in flight continue.
const TURNS_MAX_COUNT: usize = 16;
/// Time that a stop waits for requests in flight. Others are sent again after the start.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a stop waits for the log.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything that the deliveries need.
pub struct WebhookOptions {
    /// Registry, which has the webhooks.
    pub registrar: Arc<RegistryWriter>,
    /// Events, and the rows with the state of the webhooks.
    pub events: EventLog,
    /// Unseals signing secrets.
    pub secrets: Arc<SecretBox>,
    /// Receives the state for the metrics.
    pub health: Arc<Health>,
    /// ID of this node.
    pub node: u64,
    /// Number of its logs.
    pub logs: u8,
    /// Private networks that webhooks may reach.
    pub allowed: AllowedNetworks,
    /// Proxy for all requests.
    pub proxy: Option<HttpProxy>,
    /// File with further certificate authorities.
    pub ca: Option<PathBuf>,
    /// URL at which clients reach the cluster, without a slash at its end.
    pub external_url: Option<String>,
}

/// Message to the engine.
pub(super) enum Input {
    /// All logs are recovered, so the state can be read.
    Begin,
    /// A request has ended.
    Sent {
        key: WebhookKey,
        number: u64,
        stored: Box<StoredDelivery>,
        result: SendResult,
    },
    /// A write to a log has ended.
    Written { log: u8, result: Result<(), Error> },
    /// A test has reached the receiver.
    Reached(WebhookKey),
    /// The registry has disabled a webhook at the request of the engine.
    Disabled(WebhookKey),
    /// A user requests something for a webhook.
    Request(WebhookKey, UserRequest),
    /// Store everything and end.
    Stop { reply: oneshot::Sender<()> },
}

/// State of all webhooks of this node.
pub(super) struct Engine {
    pub(super) registrar: Arc<RegistryWriter>,
    pub(super) events: EventLog,
    pub(super) secrets: Arc<SecretBox>,
    pub(super) health: Arc<Health>,
    pub(super) node: u64,
    pub(super) external_url: Option<String>,
    pub(super) receivers: Receivers,
    /// For the tasks that send requests and write rows.
    pub(super) inputs: mpsc::UnboundedSender<Input>,
    pub(super) queues: BTreeMap<WebhookKey, WebhookQueue>,
    pub(super) rows: RowBuffers,
    pub(super) progress: SharedProgress,
    /// Position after the last event without a sequence.
    pub(super) notice_position: u64,
    turns: Turns,
    /// Webhooks that get a turn at a time.
    pub(super) timers: BTreeSet<(i64, WebhookKey)>,
    /// Webhooks whose progress must be stored with their deliveries.
    pub(super) changed: BTreeSet<WebhookKey>,
    /// Webhooks that have only skipped events, which may be skipped again after a crash.
    pub(super) moved: BTreeSet<WebhookKey>,
    /// Webhooks that cannot be used, for example because their secrets are sealed with another key.
    pub(super) unusable: BTreeMap<WebhookKey, Arc<Webhook>>,
    /// Webhooks that may have expired deliveries, or that were deleted and still have rows.
    pub(super) uncleaned: BTreeSet<WebhookKey>,
    pub(super) active_count: usize,
    /// Time of the last test of each association.
    pub(super) tests: HashMap<AssociationId, i64>,
    pub(super) is_cut_off: bool,
    /// Version of the registry that all webhooks follow; `None` if some do not yet.
    pub(super) registry_version: Option<u64>,
    /// Time at which the next API user with a webhook expires, in Unix milliseconds.
    pub(super) next_expiry_ms: i64,
    clock: ClockWatch,
    tick: u64,
    last_error: String,
}

impl Engine {
    /// Creates the engine. Must be called inside its tokio runtime.
    pub(super) fn new(
        options: WebhookOptions,
        connector: Connector,
        progress: SharedProgress,
        inputs: mpsc::UnboundedSender<Input>,
    ) -> Self {
        let events = options.events.clone();
        let snapshot: RowSnapshot = Arc::new(move || events.view());
        Self {
            registrar: options.registrar,
            events: options.events,
            secrets: options.secrets,
            health: options.health,
            node: options.node,
            external_url: options.external_url,
            receivers: Receivers::new(connector),
            inputs,
            queues: BTreeMap::new(),
            rows: RowBuffers::new(&snapshot, options.logs),
            progress,
            notice_position: 0,
            turns: Turns::default(),
            timers: BTreeSet::new(),
            changed: BTreeSet::new(),
            moved: BTreeSet::new(),
            unusable: BTreeMap::new(),
            uncleaned: BTreeSet::new(),
            active_count: 0,
            tests: HashMap::new(),
            is_cut_off: false,
            registry_version: None,
            next_expiry_ms: i64::MAX,
            clock: ClockWatch::new(clock::now_ms(), clock::monotonic()),
            tick: 0,
            last_error: String::new(),
        }
    }

    /// Delivers events until the service stops.
    pub(super) async fn run(mut self, mut inputs: mpsc::UnboundedReceiver<Input>) {
        loop {
            match inputs.recv().await {
                Some(Input::Begin) => break,
                Some(Input::Stop { .. }) | None => return,
                Some(_) => {}
            }
        }
        // Events from before are found, because each webhook first reads what it has not read yet.
        let mut changes = self.events.subscribe();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                input = inputs.recv() => match input {
                    Some(Input::Stop { reply }) => {
                        self.stop(&mut inputs).await;
                        drop(self);
                        let _ = reply.send(());
                        return;
                    }
                    Some(input) => self.handle(input),
                    None => return,
                },
                Some(association) = changes.next() => {
                    self.note_events(association);
                    self.add_notices();
                }
                _ = ticks.tick() => self.tick(),
                () = std::future::ready(()), if !self.turns.is_empty() => {}
            }
            for _ in 0..TURNS_MAX_COUNT {
                let Some(turn) = self.turns.pop() else { break };
                self.take(turn);
            }
            if !self.turns.is_empty() {
                yield_now().await;
            }
        }
    }

    fn take(&mut self, turn: Turn) {
        match turn {
            Turn::Request(key, request) => self.serve(key, request),
            Turn::Webhook(key) => {
                if let Some(queue) = self.queues.get_mut(&key) {
                    queue.is_ready = false;
                    self.advance(key);
                }
                if let Some(queue) = self.queues.get(&key) {
                    self.progress.set(key, queue.current_progress());
                }
            }
        }
    }

    fn handle(&mut self, input: Input) {
        match input {
            Input::Begin | Input::Stop { .. } => {}
            Input::Sent {
                key,
                number,
                stored,
                result,
            } => {
                self.active_count -= 1;
                // A user may have changed the webhook meanwhile.
                self.sync();
                let finished = self.finish(key, number, *stored, result);
                self.log(finished);
                self.make_ready(key);
            }
            Input::Written { log, result } => {
                let is_written = result.is_ok();
                self.rows.finish(log, is_written);
                self.log(result);
                // Fewer rows, and those of a failed write, wait for the next tick.
                if is_written {
                    self.write(WRITE_MAX_BYTES);
                }
            }
            Input::Reached(key) => {
                if let Some(queue) = self.queues.get_mut(&key) {
                    queue.schedule.resume();
                    self.make_ready(key);
                }
            }
            Input::Disabled(key) => {
                // A user may have enabled it again already.
                self.sync();
                if let Some(queue) = self.queues.get_mut(&key) {
                    queue.is_disabling = false;
                    if !queue.is_stopped() {
                        queue.resume(clock::now_ms());
                    }
                    self.make_ready(key);
                }
            }
            Input::Request(key, request) => self.turns.push(Turn::Request(key, request)),
        }
    }

    /// Logs an error of this node once. Errors of receivers are in the deliveries.
    pub(super) fn log(&mut self, result: Result<(), Error>) {
        match result {
            Ok(()) => {}
            // Metrics and the log already report a full disk and a fenced log.
            Err(error) if error.retry_helps() || matches!(error, Error::StorageFull | Error::Fenced) => {}
            Err(error) => {
                let text = error.to_string();
                if text != self.last_error {
                    tracing::error!(error = text, "cannot deliver events to webhooks; retrying");
                    self.last_error = text;
                }
            }
        }
    }

    /// Gives the webhooks of an association a turn, because it has new events.
    fn note_events(&mut self, association: AssociationId) {
        let first = WebhookKey {
            association,
            id: Uuid::nil(),
        };
        let last = WebhookKey {
            association,
            id: Uuid::max(),
        };
        for (key, queue) in self.queues.range_mut(first..=last) {
            queue.schedule.set_unread(true);
            self.turns.add(*key, queue);
        }
    }

    /// Gives a webhook a turn.
    pub(super) fn make_ready(&mut self, key: WebhookKey) {
        if let Some(queue) = self.queues.get_mut(&key) {
            self.turns.add(key, queue);
        }
    }

    /// Lets all webhooks begin anew, because the times of their pauses and retries are wrong.
    fn resume_all(&mut self, now_ms: i64) {
        self.timers.clear();
        for (key, queue) in &mut self.queues {
            queue.resume(now_ms);
            self.turns.add(*key, queue);
            self.changed.insert(*key);
        }
    }

    fn tick(&mut self) {
        let now_ms = clock::now_ms();
        self.tick += 1;
        self.is_cut_off = self.registrar.registry().is_cut_off();
        if self.clock.has_stepped(now_ms, clock::monotonic()) {
            self.resume_all(now_ms);
        }
        self.sync();
        while let Some((time_ms, key)) = self.timers.first().copied()
            && time_ms <= now_ms
        {
            self.timers.pop_first();
            self.make_ready(key);
        }
        if self.tick.is_multiple_of(TICKS_PER_MEASUREMENT) {
            let measured = self.measure(now_ms);
            self.log(measured);
            self.changed.append(&mut self.moved);
        }
        if self.tick.is_multiple_of(TICKS_PER_CLEANING) {
            let begun = self.begin_cleaning();
            self.log(begun);
        }
        let cleaned = self.clean(now_ms);
        self.log(cleaned);
        self.store_progress();
        self.write(0);
    }

    /// Adds the progress of the changed webhooks to the rows.
    pub(super) fn store_progress(&mut self) {
        for key in std::mem::take(&mut self.changed) {
            let Some(queue) = self.queues.get(&key) else {
                continue;
            };
            match serde_json::to_vec(&queue.current_progress()) {
                Ok(progress) => self.rows.put(key, key.progress(), progress),
                Err(error) => self.log(Err(Error::Internal(error.to_string()))),
            }
        }
    }

    /// Writes changed rows of the logs with at least so many bytes of them. A log has one write at a time.
    fn write(&mut self, min_bytes: usize) {
        for write in self.rows.take(min_bytes) {
            let (events, inputs) = (self.events.clone(), self.inputs.clone());
            tokio::spawn(async move {
                let RowWrite {
                    log,
                    association,
                    rows,
                } = write;
                let result = events.write(association, rows).await.map_err(Error::from);
                let _ = inputs.send(Input::Written { log, result });
            });
        }
    }

    /// Waits for requests in flight, and stores the state.
    async fn stop(&mut self, inputs: &mut mpsc::UnboundedReceiver<Input>) {
        let _ = timeout(STOP_TIMEOUT, self.finish_requests(inputs)).await;
        self.changed.append(&mut self.moved);
        self.store_progress();
        self.write(0);
        // What is not written is sent again after the start.
        let _ = timeout(LAST_WRITE_TIMEOUT, self.finish_writes(inputs)).await;
    }

    async fn finish_requests(&mut self, inputs: &mut mpsc::UnboundedReceiver<Input>) {
        while self.active_count > 0
            && let Some(input) = inputs.recv().await
        {
            self.handle(input);
        }
    }

    async fn finish_writes(&mut self, inputs: &mut mpsc::UnboundedReceiver<Input>) {
        while !self.rows.is_written() {
            match inputs.recv().await {
                None | Some(Input::Written { result: Err(_), .. }) => return,
                Some(input) => self.handle(input),
            }
            self.write(0);
        }
    }
}
