//! First start of a node with a cluster, which may already have a registry.
//!
//! The first start of a node needs its cluster, or it would print a token that the cluster does not accept.

use std::time::Duration;

use filegrid_auth::BootstrapCredentials;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Registry, RegistryPosition};
use filegrid_common::threads::new_runtime;
use filegrid_meta::node_api::{REGISTRY, RegistryFollower, RegistryItem, RegistryUpdate, write_position};
use tokio::time::timeout;

use super::backend::{MetadataBackend, unreadable};
use super::registry_watch::take_over;
use super::{MetadataConfig, open_backend};
use crate::limits::{JOIN_TIMEOUT_S, SHIP_RETRY_MAX};

/// Creates the registry of a new cluster. A generic function would be compiled again by its caller.
type FirstRegistry<'f> = &'f dyn Fn() -> Result<(Registry, BootstrapCredentials), String>;

/// Returns the registry of the cluster, for a node that has none. Blocks.
///
/// If the registry is empty, sends the one that `first` creates, and also returns its credentials.
///
/// # Errors
///
/// Returns the cause if the cluster is unreachable for too long.
pub fn join(
    place: &MetadataConfig,
    node: u64,
    first: FirstRegistry<'_>,
) -> Result<(Registry, Option<BootstrapCredentials>), String> {
    new_runtime()?.block_on(async {
        let (serving, way) = open_backend(place, node).await?;
        let mut joining = Joining {
            way,
            node,
            first: Some(first),
            made: None,
        };
        let patience = Duration::from_secs(JOIN_TIMEOUT_S);
        let mut cause = String::new();
        let joined = timeout(patience, joining.until_joined(&mut cause)).await;
        let made = joining.made.take();
        drop(joining);
        if let Some(serving) = serving {
            serving.stop().await;
        }
        let registry = joined.map_err(|_| {
            format!(
                "the first start of this node needs the metadata cluster, which has not admitted it: {cause}"
            )
        })??;
        // If another node has created the registry first, only that one prints the credentials.
        let first = made.map(|(_, first)| first);
        let first = first.filter(|first| registry.association_state(first.keys.association).is_some());
        Ok((registry, first))
    })
}

struct Joining<'f> {
    way: MetadataBackend,
    node: u64,
    first: Option<FirstRegistry<'f>>,
    made: Option<(Registry, BootstrapCredentials)>,
}

impl Joining<'_> {
    /// Tries until the cluster has admitted this node. Stores the cause of the last failure in `cause`.
    async fn until_joined(&mut self, cause: &mut String) -> Result<Registry, String> {
        loop {
            let known = match self.known().await {
                Ok(known) if known.is_taken_over(self.node) => return Ok(known),
                Ok(known) => known,
                Err(error) => {
                    *cause = error;
                    tokio::time::sleep(SHIP_RETRY_MAX / 4).await;
                    continue;
                }
            };
            if known.associations().len() == 0
                && known.operator_token_hash().is_none()
                && let Some(first) = self.first.take()
            {
                // A new cluster has no release to roll back to. With an older or stopped member it stays below.
                if let Err(cause) = self.way.raise_version(Level::OWN).await {
                    tracing::info!(cause, "the new cluster begins with an earlier cluster version");
                }
                self.made = Some(first()?);
            }
            let made = self.made.iter().flat_map(|(own, _)| own.rows());
            if let Err(error) = take_over(&self.way, self.node, made, true).await {
                *cause = error;
            }
        }
    }

    /// Returns the registry of the cluster, at least as new as any member had it before the call.
    async fn known(&self) -> Result<Registry, String> {
        let client = match &self.way {
            MetadataBackend::Embedded(nodes) => {
                let read = nodes.member().read_barrier().await;
                read.map_err(|error| error.to_string())?;
                return Ok((*nodes.store().registry()).clone());
            }
            MetadataBackend::External(client) => client,
            #[cfg(feature = "simulation")]
            MetadataBackend::Simulated(member) => return Ok((*member.0.registry()).clone()),
        };
        let asked = client
            .watch(REGISTRY, write_position(RegistryPosition::default()))
            .await;
        let (mut items, member) = asked.map_err(|error| error.to_string())?;
        let mut following = RegistryFollower::default();
        let cause = loop {
            let item = match items.next().await {
                Some(Ok(item)) => RegistryItem::read(item),
                Some(Err(error)) => break error.to_string(),
                None => break "it has closed the registry stream".to_owned(),
            };
            let Some(item) = item else { break unreadable() };
            if following.apply(item) == Some(RegistryUpdate::UpToDate) {
                return Ok(following.registry().clone());
            }
        };
        client.avoid_member(&member);
        Err(cause)
    }
}
