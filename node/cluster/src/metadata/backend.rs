//! Connection to the metadata cluster: an embedded member or external members.

use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Method, RpcError};
use filegrid_meta::cluster_state::{LostPage, Reply, StoreCommand};
use filegrid_meta::node_api::{
    COMPARE, ChangeId, CompareRequest, Digest, LIST, LOST, ListRequest, NODE_LIST, NodeService, NodeStatus,
    ROWS, RowsPage, TREE_ROWS, TreePage, TreeRowsRequest, read_digests, read_node_list,
};
use filegrid_meta::raft::{Client, ProposeError};

/// Embedded member, or client of external members.
pub(super) enum MetadataBackend {
    Embedded(NodeService),
    External(Client),
    #[cfg(feature = "simulation")]
    Simulated(super::simulated::SimulatedMember),
}

impl MetadataBackend {
    /// Proposes a command and returns the reply.
    ///
    /// # Errors
    ///
    /// Returns the cause if there is no reply. The command may have been applied all the same.
    pub(super) async fn propose(&self, command: &StoreCommand) -> Result<Reply, String> {
        let bytes = command.encode().map_err(|error| error.to_string())?;
        let answered = match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(member) => Ok(member.propose(&bytes).await),
            Self::Embedded(nodes) => nodes.member().propose(&bytes).await,
            Self::External(client) => client.propose(&bytes).await,
        };
        let answered = answered.map_err(|error: ProposeError| error.to_string())?;
        Reply::decode(&answered.answer).map_err(|error| error.to_string())
    }

    /// Waits until the embedded member has applied changes. External members wait when they serve a page.
    pub(super) async fn wait_for(&self, events: &[ChangeId], patience: Duration) -> Result<(), String> {
        match self {
            Self::Embedded(nodes) => {
                let waited = nodes.wait_for(events, patience).await;
                waited.map_err(|refusal| refusal.to_string())
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
            Self::External(_) => Ok(()),
        }
    }

    /// Returns a page of the tree.
    pub(super) async fn list(&self, request: ListRequest) -> Result<TreePage, String> {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(member) => Ok(member.list(&request)),
            Self::Embedded(nodes) => nodes.list(request).await.map_err(|refusal| refusal.to_string()),
            Self::External(client) => match client.call(LIST, request.write()).await {
                Ok(answer) => TreePage::read(answer).ok_or_else(unreadable),
                Err(CallError::Refused(RpcError::NotNow(why))) => Err(why),
                Err(error) => Err(error.to_string()),
            },
        }
    }

    /// Returns the digests of row ranges.
    pub(super) async fn digests(&self, request: CompareRequest) -> Result<Vec<Digest>, String> {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(member) => member.digests(&request),
            Self::Embedded(nodes) => nodes
                .digests(request)
                .await
                .map_err(|refusal| refusal.to_string()),
            Self::External(client) => fetch(client, COMPARE, request.write(), read_digests).await,
        }
    }

    /// Returns the rows of a range.
    pub(super) async fn rows(&self, request: CompareRequest) -> Result<RowsPage, String> {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(member) => member.rows(&request),
            Self::Embedded(nodes) => nodes.rows(request).await.map_err(|refusal| refusal.to_string()),
            Self::External(client) => fetch(client, ROWS, request.write(), RowsPage::read).await,
        }
    }

    /// Returns a page of the lost entries.
    pub(super) async fn lost(&self, after: Vec<u8>) -> Result<LostPage, String> {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(member) => Ok(member.lost(&after)),
            Self::Embedded(nodes) => nodes.lost(after).await.map_err(|refusal| refusal.to_string()),
            Self::External(client) => fetch(client, LOST, after, LostPage::read).await,
        }
    }

    /// Returns rows of an association's tree, with their paths.
    pub(super) async fn tree_rows(&self, request: TreeRowsRequest) -> Result<RowsPage, String> {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(member) => Ok(member.tree_rows(&request)),
            Self::Embedded(nodes) => nodes
                .tree_rows(request)
                .await
                .map_err(|refusal| refusal.to_string()),
            Self::External(client) => fetch(client, TREE_ROWS, request.write(), RowsPage::read).await,
        }
    }

    /// Returns the storage nodes.
    pub(super) async fn nodes(&self) -> Result<Vec<NodeStatus>, String> {
        match self {
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(Vec::new()),
            Self::Embedded(nodes) => nodes.node_list().await.map_err(|refusal| refusal.to_string()),
            Self::External(client) => fetch(client, NODE_LIST, Bytes::new(), read_node_list).await,
        }
    }
}

/// Sends a request to an external member, and decodes the reply.
async fn fetch<T>(
    client: &Client,
    method: Method,
    body: impl Into<Bytes>,
    decode: fn(&[u8]) -> Option<T>,
) -> Result<T, String> {
    let reply = client.call(method, body.into()).await;
    decode(&reply.map_err(|error| error.to_string())?).ok_or_else(unreadable)
}

pub(super) fn unreadable() -> String {
    "the reply of a member is malformed, or needs a later version of this node".to_owned()
}
