//! List of the storage nodes, for operators.

use filegrid_base::error::Error;
use filegrid_meta::node_api::NodeStatus;

use super::{MetadataClient, Request, unavailable};

impl MetadataClient {
    /// Returns all nodes that the cluster has ever admitted, sorted by ID.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can confirm that the list is current.
    pub async fn nodes(&self) -> Result<Vec<NodeStatus>, Error> {
        let asked = self.request(|reply| Request::Nodes { reply });
        let mut nodes = asked
            .await
            .ok_or_else(|| unavailable("this node is stopping"))??;
        // An embedded member gets no heartbeats.
        for status in &mut nodes {
            status.is_down &= status.node.id != self.node;
        }
        Ok(nodes)
    }
}
