//! List of the storage nodes, for operators.

use filegrid_base::error::Error;
use filegrid_meta::node_api::NodeStatus;

use super::MetadataClient;

impl MetadataClient {
    /// Returns all nodes that the cluster has ever admitted, sorted by ID.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if no member can confirm that the list is current.
    pub fn nodes(&self) -> impl Future<Output = Result<Vec<NodeStatus>, Error>> {
        self.query(|session| async move {
            let mut nodes = session.backend().nodes().await?;
            // An embedded member gets no heartbeats.
            for status in &mut nodes {
                status.is_down &= status.node.id != session.context().node;
            }
            Ok(nodes)
        })
    }
}
