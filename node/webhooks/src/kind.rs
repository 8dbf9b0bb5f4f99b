//! Webhooks as a kind of job: the state that they share, their metrics and their expired deliveries.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use filegrid_auth::RegistryWriter;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{Health, WebhookHealth};
use filegrid_common::registry::{Registry, Webhook};
use filegrid_files::events::EventCursor;
use filegrid_jobs::rows::{REMOVED_ROWS_MAX_COUNT, stored_keys};
use filegrid_jobs::{Job, JobKey, JobKind, Supervisor};
use filegrid_jobs::{JobHealth, JobState};
use filegrid_outbound::Connector;
use filegrid_store::{Consumer, EventLog};
use filegrid_tree::{AssociationId, View};
use parking_lot::Mutex;
use tokio::task::yield_now;

use super::WebhookOptions;
use super::access::stopped_reason;
use super::job::WebhookJob;
use super::mail::Mailer;
use super::progress::Progress;
use super::queue::Snapshot;
use super::receivers::Receivers;
use super::requests::UserRequest;
use super::rows::{expired, read_created_at, read_open, read_progress};
use crate::limits::WEBHOOK_DELIVERIES_MAX_AGE_MS;

/// State that all webhooks of this node share.
pub(super) struct Webhooks {
    pub registrar: Arc<RegistryWriter>,
    pub events: EventLog,
    pub external_url: Option<String>,
    pub receivers: Mutex<Receivers>,
    pub mailer: Mailer,
    /// Bytes of the rows of all webhooks that are not written yet.
    pub unwritten_bytes: AtomicUsize,
    /// Time of the last test of each association.
    pub tests: Mutex<HashMap<AssociationId, i64>>,
    health: Arc<Health>,
}

/// A webhook as the registry has it. A stopped one has a job too, which sends its tests.
#[derive(Clone, PartialEq)]
pub(super) struct WebhookSettings {
    pub webhook: Arc<Webhook>,
    pub stopped_reason: Option<String>,
}

impl Webhooks {
    pub(super) fn new(options: &WebhookOptions, connector: Connector, mailer: Mailer) -> Self {
        Self {
            registrar: Arc::clone(&options.registrar),
            events: options.events.clone(),
            external_url: options.external_url.clone(),
            receivers: Mutex::new(Receivers::new(connector)),
            mailer,
            unwritten_bytes: AtomicUsize::new(0),
            tests: Mutex::default(),
            health: Arc::clone(&options.health),
        }
    }

    /// Raises the greatest lag, in events and in time, to that of a webhook.
    fn add_lag(&self, health: &mut WebhookHealth, job: &Job<Self>) -> Result<(), Error> {
        let (key, association, registry) = (job.key, job.key.association, self.registrar.current());
        let mut snapshot = job.status().clone();
        // A node that has started without contact to the cluster has not run the job yet.
        if snapshot.is_none()
            && !job.may_run()
            && let Some(wanted) = Self::settings(&registry, key)
        {
            snapshot = Some(read_snapshot(self.events.view().as_ref(), key, &wanted)?);
        }
        let Some(snapshot) = snapshot.filter(|snapshot| snapshot.is_busy) else {
            return Ok(());
        };
        let lag = self.events.last(association)?.saturating_sub(snapshot.position);
        health.lag_events = health.lag_events.max(lag);
        let oldest = match snapshot.oldest {
            Some(number) => read_created_at(self.events.view().as_ref(), key, number)?.or(snapshot.oldest_at),
            None if lag > 0 => {
                let unread = self.events.after(association, snapshot.position, 1)?.events;
                unread.first().map(|event| event.time_ms)
            }
            None => None,
        };
        let age_ms = oldest.map_or(0, |oldest_ms| clock::now_ms().saturating_sub(oldest_ms));
        health.lag_ms = health.lag_ms.max(u64::try_from(age_ms).unwrap_or(0));
        Ok(())
    }
}

/// Reads the state with which the job of a webhook will start.
fn read_snapshot(view: &dyn View, key: JobKey, wanted: &WebhookSettings) -> Result<Snapshot, Error> {
    let progress = read_progress(view, key)?.unwrap_or_else(|| Progress::new(&wanted.webhook));
    Ok(Snapshot {
        position: progress.cursor.parse::<EventCursor>()?.sequence,
        progress,
        oldest: read_open(view, key)?.first().copied(),
        oldest_at: None,
        is_busy: wanted.stopped_reason.is_none(),
        is_replaying: false,
    })
}

impl JobKind for Webhooks {
    const NAME: &'static str = "webhook";
    const ROWS: &'static [Consumer] = &[
        Consumer::Delivery,
        Consumer::OpenDelivery,
        Consumer::WebhookProgress,
    ];
    const READS_EVENTS: bool = true;
    const CLEANS_AT_START: bool = false;

    type Settings = WebhookSettings;
    type Request = UserRequest;
    type Status = Option<Snapshot>;

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        registry.webhooks().map(|webhook| JobKey {
            association: webhook.association,
            id: webhook.id,
        })
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<WebhookSettings> {
        let webhook = registry.webhook(key.association, key.id)?;
        Some(WebhookSettings {
            webhook: Arc::clone(webhook),
            stopped_reason: stopped_reason(registry, webhook),
        })
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        settings: WebhookSettings,
    ) -> Result<(), Error> {
        WebhookJob::load(supervisor, job, settings)?.run().await
    }

    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error> {
        let missing = || Error::NotFound(format!("the webhook {} does not exist", key.id));
        let wanted = Self::settings(&supervisor.kind.registrar.current(), key).ok_or_else(missing)?;
        if let Some(reason) = wanted.stopped_reason {
            return Ok(JobHealth::stopped(reason));
        }
        let Some(Snapshot {
            progress, oldest_at, ..
        }) = supervisor.job(key).and_then(|job| job.status().clone())
        else {
            return Ok(JobHealth::default());
        };
        let health = if !progress.last_error.is_empty() && progress.failing_since.is_some() {
            let remedy = "repair the receiver; the webhook tries again by itself";
            JobHealth::fault(JobState::Failing, progress.last_error, remedy).since(progress.failing_since)
        } else if !progress.refusal.is_empty() {
            JobHealth::fault(
                JobState::Blocked,
                progress.refusal,
                "remove that address from the webhook",
            )
        } else {
            JobHealth::default()
        };
        Ok(JobHealth {
            oldest_waiting_at: oldest_at.filter(|_| progress.unfinished > 0),
            ..health
        })
    }

    fn measure(supervisor: &Supervisor<Self>) {
        let (webhooks, mut health) = (&supervisor.kind, WebhookHealth::default());
        for job in supervisor.jobs() {
            if let Err(error) = webhooks.add_lag(&mut health, &job) {
                job.report(&error);
            }
        }
        webhooks.health.note_webhooks(health);
        webhooks.receivers.lock().remove_unused();
    }

    async fn clean(&self) -> Result<(), Error> {
        let before_ms = clock::now_ms() - WEBHOOK_DELIVERIES_MAX_AGE_MS;
        let keys = stored_keys(self.events.view().as_ref(), Consumer::Delivery)?;
        for key in keys {
            while !self.events.is_closed(key.association) {
                yield_now().await;
                let rows = expired(
                    self.events.view().as_ref(),
                    key,
                    before_ms,
                    REMOVED_ROWS_MAX_COUNT,
                )?;
                if rows.is_empty() {
                    break;
                }
                let removed = rows.into_iter().map(|row| (row, None)).collect();
                self.events.write(key.association, removed).await?;
            }
        }
        Ok(())
    }
}
