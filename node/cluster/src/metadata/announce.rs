//! Announces the addresses of this node in the registry.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::registry::{Registry, RegistryCommand};

use super::MetadataClient;
use super::session::Session;
use crate::limits::{ANNOUNCE_CHECK_INTERVAL_MS, ANNOUNCE_RETRY_MS};

/// Addresses at which others reach this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Announcement {
    /// Host and port of its relay; empty if it has none.
    pub relay: String,
    /// URL of its REST API for clients; empty if clients must not be redirected to it.
    pub public_url: String,
}

impl Announcement {
    /// Returns true if the registry has these addresses for the node.
    fn is_known(&self, registry: &Registry, node: u64) -> bool {
        match registry.node(node) {
            Some(known) => known.relay == self.relay && known.public_url == self.public_url,
            None => *self == Self::default(),
        }
    }
}

impl MetadataClient {
    /// Announces addresses of this node, and keeps them in the registry.
    pub fn announce(&self, announcement: Announcement) {
        drop(self.call(|session| session.announce(announcement)));
    }
}

impl Session {
    /// Keeps the addresses of this node in the registry.
    ///
    /// Never returns, because a cluster that is restored later may lack them.
    async fn announce(self: Arc<Self>, announcement: Announcement) {
        let us = self.context();
        let _ = self.entered().await;
        let mut reported = String::new();
        loop {
            if announcement.is_known(&us.registry.current(), us.registry.host()) {
                tokio::time::sleep(clock::align(Duration::from_millis(ANNOUNCE_CHECK_INTERVAL_MS))).await;
                continue;
            }
            let Announcement { relay, public_url } = announcement.clone();
            let command = RegistryCommand::Announce {
                node: us.registry.host(),
                relay,
                public_url,
            };
            match self.register(command).await {
                Ok(_) => continue,
                // Errors that pass have already been reported with the loss of the cluster.
                Err(error) if !error.retry_helps() && error.to_string() != reported => {
                    reported = error.to_string();
                    tracing::error!(%error, "cannot announce this node to the metadata cluster");
                }
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(ANNOUNCE_RETRY_MS)).await;
        }
    }
}
