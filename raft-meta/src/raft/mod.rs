//! Runs a member of the cluster: Raft with this crate's log, RPC and state machine.
//!
//! Only this folder uses openraft.
//!
//! The types of openraft stay in this folder.

mod addresses;
mod applier;
mod client;
mod codec;
mod forwarding;
mod joint_consensus;
mod known_members;
mod leadership;
mod log_compaction;
mod log_store;
mod member;
mod membership;
mod network;
mod numbers;
mod options;
mod proposer;
mod required_level;
mod retry;
mod rpc_handler;
pub(crate) mod runtime;
mod service;
mod snapshot;
mod split_transport;
mod status;
#[cfg(test)]
pub(crate) mod tests;
mod type_config;

pub use self::client::Client;
pub use self::known_members::KnownMembers;
pub use self::member::Member;
pub use self::membership::{MembersChange, MembersError};
pub use self::numbers::MemberSurvey;
pub use self::options::{MemberOptions, Retention, StartError, Timing};
pub use self::proposer::{ProposalResult, ProposeError};
pub use self::service::MemberService;
pub use self::status::{JointVoters, MemberStatus, Status};
pub(crate) use self::type_config::applied_of;
pub use self::type_config::first_mark;
