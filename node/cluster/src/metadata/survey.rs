//! State of the whole cluster, for the console and the health checks.

use filegrid_common::registry::Node;
use filegrid_common::rpc::Security;
use filegrid_meta::node_api::{Overview, Survey};
use futures::FutureExt as _;

use super::backend::MetadataBackend;
use super::{MetadataClient, STOPPING};
use crate::limits::PROBE_TIMEOUT;
use crate::relay::connect_to_node;

impl MetadataClient {
    /// Returns the ID by which operators know this process.
    #[must_use]
    pub fn host(&self) -> u64 {
        self.registry.host()
    }

    /// Asks the members for the state of the cluster. Takes a few seconds if some of them do not reply.
    pub fn survey(&self) -> impl Future<Output = Survey> {
        let survey = self.call(|session| async move {
            let cache = &session.context().registry;
            let mut survey = match session.backend() {
                MetadataBackend::External(client) => Survey::read(client).await,
                _ => Survey::of(Ok(Overview::default())),
            };
            // Members of version 0.3 tell a node no moves, and no nodes before groups are enabled.
            if let Ok(overview) = &mut survey.overview {
                let (registry, id) = (cache.current(), cache.host());
                let own = Node {
                    id,
                    ..Node::default()
                };
                for node in registry.nodes().map(|node| (**node).clone()).chain([own]) {
                    overview.nodes.entry(node.id).or_insert(node);
                }
                if overview.moves.is_empty() {
                    let rows = registry.associations().map(|state| state.association());
                    overview.moves = rows
                        .filter_map(|row| Some((row.key, row.moving.clone()?)))
                        .collect();
                }
            }
            survey
        });
        survey.map(|survey| survey.unwrap_or_else(|_| Survey::of(Err(STOPPING.to_owned()))))
    }

    /// Returns true if another node accepts a connection with a preface on its relay port.
    pub fn reaches(&self, security: Security, node: u64, preface: Vec<u8>) -> impl Future<Output = bool> {
        let address = self.registry.current().node(node).map(|node| node.relay.clone());
        let reached = self.call(move |_| async move {
            let address = address.unwrap_or_default();
            let connect = connect_to_node(&security, node, &address, &preface);
            matches!(tokio::time::timeout(PROBE_TIMEOUT, connect).await, Ok(Ok(_)))
        });
        reached.map(Result::unwrap_or_default)
    }
}
