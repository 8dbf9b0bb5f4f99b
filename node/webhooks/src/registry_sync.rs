//! Follows the registry: loads new webhooks, applies new settings, and stops those that must not send.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Webhook};
use filegrid_tree::AssociationId;

use super::access::{next_expiry, stopped_reason};
use super::engine::Engine;
use super::queue::{ReceiverSettings, WebhookQueue};
use super::rows::WebhookKey;

/// Time for the changed webhooks of an association at each tick. Their patterns may be slow to compile.
const UPDATE_TIMEOUT: Duration = Duration::from_millis(5);

impl Engine {
    /// Starts and stops webhooks as the registry says.
    pub(super) fn sync(&mut self) {
        let version = self.registrar.registry().version();
        let now_ms = clock::now_ms();
        if self.registry_version == Some(version) && now_ms < self.next_expiry_ms {
            return;
        }
        self.registry_version = Some(version);
        let registry = self.registrar.current();
        self.next_expiry_ms = next_expiry(&registry, now_ms);
        let mut known = BTreeSet::new();
        let (mut association, mut end) = (AssociationId::NIL, clock::monotonic());
        for webhook in registry.webhooks() {
            if !registry.is_home_node(webhook.association, self.node) {
                continue;
            }
            let key = WebhookKey {
                association: webhook.association,
                id: webhook.id,
            };
            known.insert(key);
            if self.unusable.get(&key) == Some(webhook) {
                continue;
            }
            // The registry lists the webhooks of an association together.
            if association != key.association {
                (association, end) = (key.association, clock::monotonic() + UPDATE_TIMEOUT);
            }
            if clock::monotonic() >= end && !self.is_up_to_date(key, webhook) {
                self.postpone(key, &registry, webhook);
                continue;
            }
            match self.update(key, &registry, webhook) {
                Ok(()) => drop(self.unusable.remove(&key)),
                Err(error) => {
                    tracing::error!(association = %key.association, webhook = %key.id, %error, "cannot use a webhook");
                    self.unusable.insert(key, Arc::clone(webhook));
                    self.queues.remove(&key);
                }
            }
        }
        self.store_progress();
        let is_gone = |key: &&WebhookKey| !known.contains(*key);
        self.uncleaned.extend(self.queues.keys().filter(is_gone).copied());
        self.queues.retain(|key, _| known.contains(key));
        self.unusable.retain(|key, _| known.contains(key));
        self.progress.retain(|key| known.contains(key));
        self.receivers.remove_unused();
    }

    fn is_up_to_date(&self, key: WebhookKey, webhook: &Arc<Webhook>) -> bool {
        let queue = self.queues.get(&key);
        queue.is_some_and(|queue| queue.settings.webhook == *webhook)
    }

    /// Leaves the new settings of a webhook to the next tick. If it must stop, it stops at once.
    fn postpone(&mut self, key: WebhookKey, registry: &Registry, webhook: &Webhook) {
        self.registry_version = None;
        if let Some(queue) = self.queues.get_mut(&key)
            && let Some(reason) = stopped_reason(registry, webhook)
        {
            queue.stopped_reason = Some(reason);
        }
    }

    /// Applies the registry to a webhook, which is loaded if this node has become its home node.
    fn update(&mut self, key: WebhookKey, registry: &Registry, webhook: &Arc<Webhook>) -> Result<(), Error> {
        let state = registry.association_state(key.association);
        let home = state.and_then(|state| state.association().home);
        let generation = home.map_or(0, |home| home.generation);
        let known = self
            .queues
            .get(&key)
            .filter(|queue| queue.generation == generation);
        let old = known.map(|queue| Arc::clone(&queue.settings.webhook));
        let now_ms = clock::now_ms();
        if old.as_ref() != Some(webhook) {
            let settings = ReceiverSettings::new(webhook, &self.secrets)?;
            let receiver = self.receivers.link(key.association, &webhook.url);
            match self.queues.get_mut(&key).filter(|_| old.is_some()) {
                Some(queue) => {
                    queue.schedule.set_ordered(webhook.ordered);
                    queue.settings = settings;
                    queue.receiver = receiver;
                }
                None => {
                    let view = self.events.view();
                    let queue =
                        WebhookQueue::load(view.as_ref(), key, settings, generation, receiver, now_ms)?;
                    self.queues.insert(key, queue);
                }
            }
        }
        let Some(queue) = self.queues.get_mut(&key) else {
            return Ok(());
        };
        let was_stopped = queue.is_stopped();
        queue.stopped_reason = stopped_reason(registry, webhook);
        let has_new_url = old.as_ref().is_some_and(|old| old.url != webhook.url);
        if was_stopped && !queue.is_stopped() || has_new_url {
            queue.resume(now_ms);
        }
        if old.as_ref() != Some(webhook) || was_stopped {
            self.make_ready(key);
        }
        Ok(())
    }
}
