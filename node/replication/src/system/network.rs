//! Connections to the other nodes and to the members.

use std::io;

use filegrid_cluster::relay::{connect_to_node, open_socket};
use filegrid_common::rpc::{Dialer, Identity, Reader, Security, Writer};
use filegrid_meta::cluster_state::{Reply, StoreCommand};
use filegrid_meta::node_api::{GROUPS, NodeReport, Overview, READ_OVERVIEW};
use filegrid_meta::raft::Client;
use filegrid_net::GroupPreface;
pub(crate) use filegrid_net::Handoff as Incoming;
use filegrid_net::tls::{Handshake, NodeTls};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::LaneEnd;
use crate::ReplicaOptions;
use crate::limits::{CONNECT_TIMEOUT, MEMBER_TIMEOUT};

pub(crate) struct Network {
    members: Client,
    security: Security,
    /// The same certificates for the rings; `None` without TLS.
    lane_tls: Option<NodeTls>,
}

impl Network {
    pub(crate) fn new(options: &ReplicaOptions) -> Self {
        let identity = Identity::node(&format!("{:016x}", options.node));
        let dialer = Dialer::new(&options.cluster, identity, options.security.clone());
        Self {
            members: Client::new(dialer, options.members.clone()),
            security: options.security.clone(),
            lane_tls: NodeTls::of(&options.security),
        }
    }

    /// Connects to the replica of a group on a node.
    pub(crate) async fn connect(&self, node: u64, address: &str, group: u64) -> io::Result<(Reader, Writer)> {
        let preface = GroupPreface::Replication(group).write();
        connect_to_node(&self.security, node, address, &preface).await
    }

    /// Connects a lane to the session with an ID on a node.
    pub(crate) async fn connect_lane(&self, node: u64, address: &str, session: u64) -> io::Result<LaneEnd> {
        let stream = open_socket(&self.security, address, &GroupPreface::Lane(session).write()).await?;
        let handshake = self.lane_tls.as_ref().map(|tls| tls.begin_handshake(node));
        Ok(LaneEnd::new(stream, handshake.transpose()?).await?.1)
    }

    /// Does the handshake of a lane, and returns the ID in the certificate of the other node.
    pub(crate) async fn accept_lane(&self, connection: Incoming) -> io::Result<(u64, LaneEnd)> {
        let _permit = connection.permit;
        let handshake = self
            .lane_tls
            .as_ref()
            .map(|tls| Handshake::new(tls.server(), &[]));
        let (node, end) =
            LaneEnd::new(TcpStream::from_std(connection.fd.into())?, handshake.transpose()?).await?;
        Ok((
            node.ok_or_else(|| io::Error::other("the certificate does not belong to a node"))?,
            end,
        ))
    }

    /// Returns the relay address of a node if a process has its certificate there.
    ///
    /// This process must not listen yet.
    pub(super) async fn find_running(&self, node: u64) -> Option<String> {
        if matches!(self.security, Security::Plain) {
            return None;
        }
        let request = self.request_overview(READ_OVERVIEW.to_vec());
        let overview = timeout(2 * MEMBER_TIMEOUT, request).await.ok()?;
        let mut overview = overview.filter(|overview| !overview.groups.is_empty())?;
        let address = overview.nodes.remove(&node)?.relay;
        let connected = timeout(CONNECT_TIMEOUT, self.connect(node, &address, node)).await;
        matches!(connected, Ok(Ok(_))).then_some(address)
    }

    /// Does the handshake with another node, and returns the ID in its certificate.
    pub(crate) async fn accept(&self, connection: Incoming) -> io::Result<(u64, Reader, Writer)> {
        // Until then the connection counts against the limit of the relay port.
        let _permit = connection.permit;
        self.security
            .accept_node(TcpStream::from_std(connection.fd.into())?)
            .await
    }

    /// Learns the members that have joined after the configuration was written. Never returns.
    pub(crate) async fn learn_members(&self) {
        self.members.learn_members().await;
    }

    /// Requests the overview from the leader. Members of earlier versions refuse that.
    pub(crate) async fn overview(&self, report: &NodeReport) -> Option<Overview> {
        self.request_overview(serde_json::to_vec(report).ok()?).await
    }

    async fn request_overview(&self, request: Vec<u8>) -> Option<Overview> {
        let members = &self.members;
        let reply = members.call_leader_with_timeout(GROUPS, request.into(), MEMBER_TIMEOUT);
        serde_json::from_slice(&reply.await.ok()?).ok()
    }

    /// Proposes a command. Without a reply it may still take effect.
    pub(crate) async fn propose(&self, command: &StoreCommand) -> Option<Reply> {
        let bytes = command.encode().ok()?;
        let result = self.members.propose_with_timeout(&bytes, MEMBER_TIMEOUT).await;
        Reply::decode(&result.ok()?.answer).ok()
    }
}
