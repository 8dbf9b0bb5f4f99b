//! Delivers the events of associations to URLs of customers.
//!
//! It must not know the protocol that has caused an event, or storage targets.
//!
//! The home node of an association delivers. Each event is delivered at least once, also after a crash: the position of
//! a webhook only passes events with a stored delivery.
//!
//! | module | contents |
//! |---|---|
//! | `engine`, `turns` | loop that owns all state; turns of the associations |
//! | `steps`, `requests` | steps of a webhook; requests of users |
//! | `registry_sync`, `maintenance`, `clock_watch` | new settings; old rows and metrics; steps of the clock |
//! | `schedule` | next step of a webhook: retries, pauses and limits, without I/O |
//! | `queue`, `progress`, `access` | state of a webhook in memory and stored; rights of its creator |
//! | `rows`, `row_buffer` | stored state |
//! | `receivers`, `sender`, `signature`, `message` | limits and connections; HTTP requests |
//! | `file_url` | URLs in events, from which receivers download the files |
//! | `delivery` | types that clients see |

mod access;
mod clock_watch;
mod delivery;
mod engine;
mod file_url;
mod limits;
mod maintenance;
mod message;
mod progress;
mod queue;
mod receivers;
mod registry_sync;
mod requests;
mod row_buffer;
mod rows;
mod schedule;
mod sender;
mod signature;
mod steps;
mod turns;

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::limits::DRAIN_RETRY_S;
use filegrid_base::page::Page;
use filegrid_files::events::EventCursor;
use filegrid_outbound::Connector;
use filegrid_store::EventLog;
use filegrid_tree::AssociationId;
use futures::channel::oneshot;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use uuid::Uuid;

use self::access::stopped_reason;
use self::engine::{Engine, Input};
use self::progress::{Progress, SharedProgress};
use self::requests::UserRequest;
use self::rows::{DeliveryReader, WebhookKey, read_progress};

pub use self::access::needs_new_creator;
pub use self::delivery::{Delivery, DeliveryAttempt, DeliveryState, TestResult, WebhookStatus};
pub use self::engine::WebhookOptions;

/// Threads that resolve host names: enough for several customers with dead name servers.
const RESOLVERS_MAX_COUNT: usize = 256;

/// Position from which events are delivered again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplayFrom {
    /// Position in the change feed.
    Cursor(EventCursor),
    /// Time in Unix milliseconds.
    Since(i64),
}

/// Delivers events on a thread of its own. All shards share it.
pub struct WebhookService {
    registry: Arc<RegistryCache>,
    events: EventLog,
    progress: SharedProgress,
    inputs: mpsc::UnboundedSender<Input>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl WebhookService {
    /// Starts the thread. It delivers nothing before [`WebhookService::begin`].
    ///
    /// # Errors
    ///
    /// A message for the operator if a file cannot be used or the thread cannot start.
    pub fn start(options: WebhookOptions) -> Result<Arc<Self>, String> {
        let (allowed, proxy) = (options.allowed.clone(), options.proxy.clone());
        let connector = Connector::new(allowed, proxy, options.ca.as_deref())
            .map_err(|error| format!("outbound_ca: {error}"))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(RESOLVERS_MAX_COUNT)
            .enable_all()
            .build()
            .map_err(|error| format!("cannot start a runtime: {error}"))?;
        let (inputs, receiver) = mpsc::unbounded_channel();
        let (registry, events) = (Arc::clone(options.registrar.registry()), options.events.clone());
        let (sender, progress) = (inputs.clone(), SharedProgress::default());
        let shared = progress.clone();
        let run = move || {
            runtime.block_on(async move {
                Engine::new(options, connector, shared, sender)
                    .run(receiver)
                    .await
            });
            // Look-ups of host names may still be running.
            runtime.shutdown_background();
        };
        let thread = std::thread::Builder::new().name("webhooks".to_owned()).spawn(run);
        let thread = thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        Ok(Arc::new(Self {
            registry,
            events,
            progress,
            inputs,
            thread: Mutex::new(Some(thread)),
        }))
    }

    /// Begins to deliver. All logs must be recovered, because they have the state of the webhooks.
    pub fn begin(&self) {
        // After a stop there is nothing to begin.
        let _ = self.inputs.send(Input::Begin);
    }

    /// Sends a test message and returns the response, or the reason why there was none.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`] after another test of the association in the same second.
    pub async fn test(&self, association: AssociationId, id: Uuid) -> Result<TestResult, Error> {
        let key = WebhookKey { association, id };
        self.request(key, |reply| UserRequest::Test { reply }).await
    }

    /// Returns at most `limit` deliveries, newest first. `cursor` is that of the page before.
    ///
    /// Must run on a shard, whose other work has its turns meanwhile.
    ///
    /// # Errors
    ///
    /// If the cursor is invalid or the tree cannot be read.
    pub async fn deliveries(
        &self,
        association: AssociationId,
        id: Uuid,
        state: Option<DeliveryState>,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Page<Delivery>, Error> {
        let end = match cursor {
            Some(cursor) => cursor.parse::<u64>().map_err(|_| {
                Error::BadRequest(format!(
                    "cursor: {cursor:?} is none; pass that of the page before"
                ))
            })?,
            None => u64::MAX,
        };
        let (view, key) = (self.events.view(), WebhookKey { association, id });
        let mut reader = DeliveryReader::new(view.as_ref(), key, state, end, limit)?;
        while reader.read(view.as_ref(), key)? {
            Slice::begin(Party::Association(association)).await;
        }
        Ok(Page {
            items: reader.items,
            cursor: reader.next.map(|next| next.to_string()),
        })
    }

    /// Sends a delivery again, also a finished one. Returns before it is sent.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or [`Error::Conflict`] if the webhook is stopped or the event is no longer stored.
    pub async fn retry(&self, association: AssociationId, id: Uuid, delivery: &str) -> Result<(), Error> {
        let key = WebhookKey { association, id };
        let number = delivery
            .parse::<u64>()
            .map_err(|_| Error::NotFound(format!("the delivery {delivery:?} does not exist")))?;
        self.request(key, |reply| UserRequest::Retry { number, reply })
            .await
    }

    /// Delivers all events after a position again.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the webhook is stopped or has not reached the position, or during another replay of the
    /// association.
    pub async fn replay(&self, association: AssociationId, id: Uuid, from: ReplayFrom) -> Result<(), Error> {
        let key = WebhookKey { association, id };
        self.request(key, |reply| UserRequest::Replay { from, reply })
            .await
    }

    /// Returns the progress of a webhook.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn status(&self, association: AssociationId, id: Uuid) -> Result<WebhookStatus, Error> {
        let (registry, key) = (self.registry.current(), WebhookKey { association, id });
        let webhook = registry
            .webhook(association, id)
            .ok_or_else(|| Error::NotFound(format!("the webhook {id} does not exist")))?;
        let progress = match self.progress.get(key) {
            Some(progress) => progress,
            None => {
                read_progress(self.events.view().as_ref(), key)?.unwrap_or_else(|| Progress::new(webhook))
            }
        };
        let position = progress.cursor.parse::<EventCursor>()?.sequence;
        Ok(WebhookStatus {
            stopped_reason: stopped_reason(&registry, webhook),
            lag: self.events.last(association)?.saturating_sub(position),
            pending: progress.unfinished,
            delayed_by: progress.delayed_by.map(|number| number.to_string()),
            failing_since: progress.failing_since,
            last_error: Some(progress.last_error).filter(|error| !error.is_empty()),
            is_replaying: position < progress.replay_end,
            cursor: progress.cursor,
        })
    }

    /// Returns true while the thread runs. It ends by itself only after a failure.
    #[must_use]
    pub fn is_running(&self) -> bool {
        let thread = self.thread.lock();
        thread.as_ref().is_none_or(|thread| !thread.is_finished())
    }

    /// Stores the state and ends the thread. The logs must still be open.
    pub async fn stop(&self) {
        let (reply, stopped) = oneshot::channel();
        if self.inputs.send(Input::Stop { reply }).is_ok() {
            let _ = stopped.await;
        }
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic of the thread is already reported.
            let _ = thread.join();
        }
    }

    async fn request<T>(
        &self,
        key: WebhookKey,
        request: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> UserRequest,
    ) -> Result<T, Error> {
        let stopping = || Error::Unavailable {
            detail: "this node is stopping".to_owned(),
            retry_after: Duration::from_secs(DRAIN_RETRY_S),
        };
        let (reply, response) = oneshot::channel();
        let input = Input::Request(key, request(reply));
        self.inputs.send(input).map_err(|_| stopping())?;
        response.await.map_err(|_| stopping())?
    }
}

impl Drop for WebhookService {
    fn drop(&mut self) {
        // The engine has a sender of its own, so the end of this one does not stop it.
        let (reply, _) = oneshot::channel();
        let _ = self.inputs.send(Input::Stop { reply });
    }
}
