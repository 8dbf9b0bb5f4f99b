//! Connections to the receivers, and limits of the requests to them.
//!
//! Each association has connections and limits of its own, so that its receivers delay no others, not even at a host
//! that several associations use.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use filegrid_jobs::{Limit, Turns};
use filegrid_outbound::Connector;
use filegrid_tree::AssociationId;
use hyper::Uri;
use tokio::sync::Semaphore;

use super::sender::{HttpSender, Message, SendResult};
use crate::limits::{
    WEBHOOK_ASSOCIATION_REQUESTS_MAX_COUNT, WEBHOOK_HOST_REQUESTS_MAX_COUNT, WEBHOOK_REQUESTS_MAX_COUNT,
};

/// Links to the receivers of all webhooks.
pub(super) struct Receivers {
    connector: Connector,
    requests: Arc<Turns>,
    associations: HashMap<AssociationId, Weak<HttpSender>>,
    hosts: HashMap<(AssociationId, String), Weak<Semaphore>>,
}

impl Receivers {
    /// Creates links that use this connector.
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            connector,
            requests: Turns::new(Limit::Fixed {
                all: WEBHOOK_REQUESTS_MAX_COUNT,
                association: WEBHOOK_ASSOCIATION_REQUESTS_MAX_COUNT,
            }),
            associations: HashMap::new(),
            hosts: HashMap::new(),
        }
    }

    /// Returns the link of an association to the host of a URL.
    pub(super) fn link(&mut self, association: AssociationId, url: &str) -> ReceiverLink {
        let url: Option<Uri> = url.parse().ok();
        let host = url.and_then(|url| url.authority().map(|host| host.as_str().to_ascii_lowercase()));
        let host = (association, host.unwrap_or_default());
        ReceiverLink {
            association,
            sender: shared(&mut self.associations, association, || {
                HttpSender::new(self.connector.for_customer())
            }),
            host: shared(&mut self.hosts, host, || {
                Semaphore::new(WEBHOOK_HOST_REQUESTS_MAX_COUNT)
            }),
            requests: Arc::clone(&self.requests),
        }
    }

    /// Forgets associations and hosts without a link.
    pub(super) fn remove_unused(&mut self) {
        self.associations.retain(|_, sender| sender.strong_count() > 0);
        self.hosts.retain(|_, requests| requests.strong_count() > 0);
    }
}

/// Returns the value of a key, which exists as long as it is in use.
fn shared<K: Eq + Hash, V>(values: &mut HashMap<K, Weak<V>>, key: K, create: impl FnOnce() -> V) -> Arc<V> {
    let known = values.entry(key).or_default();
    known.upgrade().unwrap_or_else(|| {
        let created = Arc::new(create());
        *known = Arc::downgrade(&created);
        created
    })
}

/// Link of an association to a host that receives messages. Cheap to clone.
#[derive(Clone)]
pub(super) struct ReceiverLink {
    association: AssociationId,
    sender: Arc<HttpSender>,
    host: Arc<Semaphore>,
    requests: Arc<Turns>,
}

impl ReceiverLink {
    /// Sends a message once, as soon as the limits permit it.
    pub(super) async fn send(&self, message: &Message) -> SendResult {
        // This fails only if the semaphore is closed, and none is.
        let _permit = self.host.acquire().await;
        let _turn = self.requests.take(self.association, 0).await;
        self.sender.send(message).await
    }

    /// Sends a test at once.
    ///
    /// Its own limit is [`WEBHOOK_TEST_INTERVAL_MS`](crate::limits::WEBHOOK_TEST_INTERVAL_MS).
    pub(super) async fn send_test(&self, message: &Message) -> SendResult {
        self.sender.send(message).await
    }
}

#[cfg(test)]
mod tests {
    use filegrid_outbound::AllowedNetworks;

    use super::*;

    #[tokio::test]
    async fn associations_share_only_the_total_limit() {
        let connector = Connector::new(AllowedNetworks::default(), None, None).unwrap();
        let mut receivers = Receivers::new(connector);
        let [one, two] = [1, 2].map(AssociationId::from_u128);
        let first = receivers.link(one, "https://example.com/a");
        let same = receivers.link(one, "https://EXAMPLE.com/b?c");
        let other_host = receivers.link(one, "https://example.com:8443/a");
        let other = receivers.link(two, "https://example.com/a");
        assert!(Arc::ptr_eq(&first.host, &same.host) && !Arc::ptr_eq(&first.host, &other_host.host));
        assert!(Arc::ptr_eq(&first.sender, &other_host.sender));
        assert!(!Arc::ptr_eq(&first.host, &other.host));
        assert!(!Arc::ptr_eq(&first.sender, &other.sender));
        assert!(Arc::ptr_eq(&first.requests, &other.requests));
        drop((first, same, other_host));
        receivers.remove_unused();
        assert_eq!((receivers.associations.len(), receivers.hosts.len()), (1, 1));
    }
}
