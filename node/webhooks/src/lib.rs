//! Delivers the events of associations to URLs and mail addresses of customers.
//!
//! It must not know the protocol that has caused an event, or storage targets.
//!
//! The home node of an association delivers. Each event is delivered at least once, also after a crash: the position of
//! a webhook only passes events with a stored delivery.
//!
//! | module | contents |
//! |---|---|
//! | `kind` | state that all webhooks share; their metrics and expired deliveries |
//! | `job`, `clock_watch` | loop of one webhook; steps of the clock |
//! | `steps`, `requests` | steps of a webhook; requests of users |
//! | `schedule` | next step of a webhook: retries, pauses and limits, without I/O |
//! | `queue`, `progress`, `access` | state of a webhook in memory and stored; rights of its creator |
//! | `rows`, `origin` | stored state; rights that a stored delivery needs |
//! | `receivers`, `sender`, `message` | limits and connections; HTTP requests |
//! | `mail` | webhooks that send mails |
//! | `file_url` | URLs in events, from which receivers download the files |
//! | `delivery` | types that clients see |

mod access;
mod clock_watch;
mod delivery;
mod file_url;
mod job;
mod kind;
mod limits;
mod mail;
mod message;
mod origin;
mod progress;
mod queue;
mod receivers;
mod requests;
mod rows;
mod schedule;
mod sender;
mod steps;

use std::path::PathBuf;
use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::metrics::Health;
use filegrid_base::page::Page;
use filegrid_files::events::EventCursor;
use filegrid_jobs::{JobKey, JobThread, Supervisor};
use filegrid_outbound::{AllowedNetworks, Connector, HttpProxy};
use filegrid_store::EventLog;
use filegrid_tree::AssociationId;
use uuid::Uuid;

use self::access::stopped_reason;
use self::kind::Webhooks;
use self::mail::Mailer;
use self::progress::Progress;
use self::requests::UserRequest;
use self::rows::{DeliveryReader, read_progress};

pub use self::access::{needed_scopes, needs_new_creator};
pub use self::delivery::{Delivery, DeliveryAttempt, DeliveryState, TestResult, WebhookStatus};
pub use self::mail::{AccountMail, MailSettings};
pub use self::origin::EventRights;

/// Everything that the deliveries need.
pub struct WebhookOptions {
    /// Registry, which has the webhooks.
    pub registrar: Arc<RegistryWriter>,
    /// Events, and the rows with the state of the webhooks.
    pub events: EventLog,
    /// Receives the state for the metrics.
    pub health: Arc<Health>,
    /// ID of this node.
    pub node: u64,
    /// Private networks that webhooks may reach.
    pub allowed: AllowedNetworks,
    /// Proxy for all requests.
    pub proxy: Option<HttpProxy>,
    /// File with further certificate authorities.
    pub ca: Option<PathBuf>,
    /// URL at which clients reach the cluster, without a slash at its end.
    pub external_url: Option<String>,
    /// Mail server; without one, no webhook sends mails.
    pub mail: Option<MailSettings>,
}

/// Position from which events are delivered again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplayFrom {
    /// Position in the change feed.
    Cursor(EventCursor),
    /// Time in Unix milliseconds.
    Since(i64),
}

/// Delivers events. All shards share it.
pub struct WebhookService {
    /// Thread of the webhooks. Jobs that hash files would delay deliveries on it.
    pub thread: JobThread,
    supervisor: Arc<Supervisor<Webhooks>>,
}

impl WebhookService {
    /// Starts the thread. It delivers nothing before [`JobThread::begin`].
    ///
    /// # Errors
    ///
    /// A message for the operator if a file cannot be used or the thread cannot start.
    pub fn start(options: WebhookOptions) -> Result<Arc<Self>, String> {
        let (allowed, proxy) = (options.allowed.clone(), options.proxy.clone());
        let connector = Connector::new(allowed, proxy, options.ca.as_deref())
            .map_err(|error| format!("outbound_ca: {error}"))?;
        let mailer = Mailer::new(options.mail.clone(), &connector);
        let kind = Webhooks::new(&options, connector, mailer);
        let supervisor = Supervisor::new(kind, options.registrar.registry(), &options.events, options.node);
        let running = Arc::clone(&supervisor);
        let thread = JobThread::start("webhooks", async move |stop| running.run(stop).await)?;
        Ok(Arc::new(Self { thread, supervisor }))
    }

    /// Checks that the operator allows mails to the addresses in the URL of a webhook, if it has any.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the operator's setting.
    pub fn check_recipients(&self, url: &str) -> Result<(), Error> {
        let checked = self.supervisor.kind.mailer.check(url);
        checked.map_err(|reason| Error::BadRequest(format!("url: {reason}")))
    }

    /// Sends a test message and returns the response, or the reason why there was none.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`] after another test of the association in the same second.
    pub async fn test(&self, association: AssociationId, id: Uuid) -> Result<TestResult, Error> {
        let key = JobKey { association, id };
        self.supervisor
            .request(key, |reply| UserRequest::Test { reply })
            .await
    }

    /// Returns at most `limit` visible deliveries, newest first. `cursor` is that of the page before.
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
        (state, rights): (Option<DeliveryState>, EventRights),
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
        let (view, key) = (self.supervisor.kind.events.view(), JobKey { association, id });
        let mut reader = DeliveryReader::new(view.as_ref(), key, (state, rights), end, limit)?;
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
    /// [`Error::NotFound`], or [`Error::Conflict`] if the webhook is stopped or the event is gone or hidden.
    pub async fn retry(&self, association: AssociationId, id: Uuid, delivery: &str) -> Result<(), Error> {
        let key = JobKey { association, id };
        let number = delivery
            .parse::<u64>()
            .map_err(|_| Error::NotFound(format!("the delivery {delivery:?} does not exist")))?;
        self.supervisor
            .request(key, |reply| UserRequest::Retry { number, reply })
            .await
    }

    /// Delivers all events after a position again.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the webhook is stopped or has not reached the position, or during another replay of the
    /// association.
    pub async fn replay(&self, association: AssociationId, id: Uuid, from: ReplayFrom) -> Result<(), Error> {
        let key = JobKey { association, id };
        self.supervisor
            .request(key, |reply| UserRequest::Replay { from, reply })
            .await
    }

    /// Returns the health of a webhook.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn health(&self, association: AssociationId, id: Uuid) -> Result<filegrid_jobs::JobHealth, Error> {
        self.supervisor.health(JobKey { association, id })
    }

    /// Returns the progress of a webhook.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn status(&self, association: AssociationId, id: Uuid) -> Result<WebhookStatus, Error> {
        let Webhooks {
            registrar, events, ..
        } = &self.supervisor.kind;
        let (registry, key) = (registrar.current(), JobKey { association, id });
        let webhook = registry
            .webhook(association, id)
            .ok_or_else(|| Error::NotFound(format!("the webhook {id} does not exist")))?;
        let progress = match self.supervisor.job(key).and_then(|job| job.status().clone()) {
            Some(snapshot) => snapshot.progress,
            None => read_progress(events.view().as_ref(), key)?.unwrap_or_else(|| Progress::new(webhook)),
        };
        let position = progress.cursor.parse::<EventCursor>()?.sequence;
        Ok(WebhookStatus {
            stopped_reason: stopped_reason(&registry, webhook),
            lag: events.last(association)?.saturating_sub(position),
            pending: progress.unfinished,
            delayed_by: progress.delayed_by.map(|number| number.to_string()),
            failing_since: progress.failing_since,
            last_error: Some(progress.last_error).filter(|error| !error.is_empty()),
            is_replaying: position < progress.replay_end,
            cursor: progress.cursor,
            health: self.health(association, id)?,
        })
    }
}
