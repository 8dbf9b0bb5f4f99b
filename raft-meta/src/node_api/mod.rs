//! RPC methods of members for nodes, except proposals.
//!
//! They return pages of the tree, the registry, digests of rows, lost entries, login outcomes and the list of
//! nodes.

mod change_id;
mod groups;
mod levels;
mod login_throttle;
mod may_stop;
mod node_list;
mod registry;
mod row_digest;
mod service;
#[cfg(test)]
mod simulation;
mod survey;
#[cfg(test)]
mod tests;
mod tree_pages;
mod tree_rows;

pub use self::change_id::{BadChangeId, CHANGE_NOT_APPLIED, ChangeId};
pub use self::groups::{
    CatchUp, Improvement, Layout, LearnerTimes, NodeReport, Obstacle, Overlap, Overview, READ_OVERVIEW,
    ReplicaReport, ServedGroup, SharedDomain, Site, StoredCopy, member_without_groups,
};
pub(crate) use self::levels::member_level;
pub use self::levels::{ClusterLevels, ProcessLevel, check_raise, check_version, report_level};
pub use self::login_throttle::LoginReports;
pub use self::may_stop::{Machine, StopAnswer, StopReason, StopVerdict};
pub use self::node_list::{NodeStatus, read_node_list};
use self::registry::read_position;
pub use self::registry::{RegistryFollower, RegistryItem, RegistryUpdate, write_position};
pub use self::row_digest::{
    CompareRequest, Digest, Digester, RowRange, RowsPage, next_name, read_digests, write_digests,
};
pub use self::service::NodeService;
pub use self::survey::{Activity, MemberState, Survey};
pub use self::tree_pages::{ListRequest, TreeEntry, TreePage};
pub use self::tree_rows::TreeRowsRequest;

use filegrid_common::rpc::Method;

/// Lists the tree: a [`ListRequest`], replies with a [`TreePage`].
pub const LIST: Method = Method(Method::APPLICATION.0);
/// Computes digests of row ranges: a [`CompareRequest`], replies with [`Digest`]s.
pub const COMPARE: Method = Method(Method::APPLICATION.0 + 2);
/// Returns the rows of one range: a [`CompareRequest`] with one range, replies with a [`RowsPage`].
pub const ROWS: Method = Method(Method::APPLICATION.0 + 3);
/// Lists the storage nodes: an empty request, the reply is for [`read_node_list`].
pub const NODE_LIST: Method = Method(Method::APPLICATION.0 + 48);
/// Lists lost entries after the key of the previous page's last one.
///
/// The reply is a [`LostPage`](crate::cluster_state::LostPage).
pub const LOST: Method = Method(Method::APPLICATION.0 + 4);
/// Returns the rows of an association's tree: a [`TreeRowsRequest`], replies with a [`RowsPage`].
pub const TREE_ROWS: Method = Method(Method::APPLICATION.0 + 5);
/// Watches the registry from a position ([`write_position`]): a stream of [`RegistryItem`]s.
pub const REGISTRY: Method = Method(Method::APPLICATION.0 + 1);
/// Exchanges login outcomes: [`LoginReports`], replies with those of other nodes.
///
/// Only the leader replies.
pub const LOGIN_REPORTS: Method = Method(Method::APPLICATION.0 + 32);
/// Returns the [`Overview`] of the groups as JSON. Only the leader replies.
///
/// The request is empty, [`READ_OVERVIEW`], or a [`NodeReport`] as JSON.
pub const GROUPS: Method = Method(Method::APPLICATION.0 + 49);
/// Returns the protocol levels that a member knows, as JSON.
///
/// A node that sends its own level reports it instead.
pub const LEVELS: Method = Method(Method::APPLICATION.0 + 50);
