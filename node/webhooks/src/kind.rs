//! Webhooks as a kind of job: the state that they share, their metrics and their expired deliveries.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{Health, WebhookHealth};
use filegrid_common::registry::{Registry, Webhook};
use filegrid_jobs::rows::{REMOVED_ROWS_MAX_COUNT, stored_keys};
use filegrid_jobs::{Job, JobKey, JobKind, Limit, Supervisor, Turns};
use filegrid_outbound::Connector;
use filegrid_store::{Consumer, EventLog};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use tokio::task::yield_now;

use super::WebhookOptions;
use super::access::stopped_reason;
use super::job::WebhookJob;
use super::queue::Snapshot;
use super::receivers::Receivers;
use super::requests::UserRequest;
use super::rows::{expired, read_created_at};
use crate::limits::WEBHOOK_DELIVERIES_MAX_AGE_MS;

/// Rows of all webhooks that are not written yet.
///
/// Beyond, each webhook waits for its write after each turn.
const UNWRITTEN_LIMIT: Limit = Limit::Shared {
    all: usize::MAX,
    bytes: 32 << 20,
};

/// State that all webhooks of this node share.
pub(super) struct Webhooks {
    pub registrar: Arc<RegistryWriter>,
    pub events: EventLog,
    pub external_url: Option<String>,
    pub receivers: Mutex<Receivers>,
    pub unwritten: Arc<Turns>,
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
    pub(super) fn new(options: &WebhookOptions, connector: Connector) -> Self {
        Self {
            registrar: Arc::clone(&options.registrar),
            events: options.events.clone(),
            external_url: options.external_url.clone(),
            receivers: Mutex::new(Receivers::new(connector)),
            unwritten: Turns::new(UNWRITTEN_LIMIT),
            tests: Mutex::default(),
            health: Arc::clone(&options.health),
        }
    }

    /// Raises the greatest lag, in events and in time, to that of a webhook.
    fn add_lag(&self, health: &mut WebhookHealth, key: JobKey, snapshot: &Snapshot) -> Result<(), Error> {
        let association = key.association;
        let lag = self.events.last(association)?.saturating_sub(snapshot.position);
        health.lag_events = health.lag_events.max(lag);
        let oldest = match snapshot.oldest {
            Some(number) => read_created_at(self.events.view().as_ref(), key, number)?,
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

    fn measure(supervisor: &Supervisor<Self>) {
        let (webhooks, mut health) = (&supervisor.kind, WebhookHealth::default());
        for job in supervisor.jobs() {
            let busy = job.status().as_ref().filter(|snapshot| snapshot.is_busy).cloned();
            if let Some(snapshot) = busy
                && let Err(error) = webhooks.add_lag(&mut health, job.key, &snapshot)
            {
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
            loop {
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
