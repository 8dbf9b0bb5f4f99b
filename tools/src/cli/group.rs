//! Options of `filegridctl group` and `association move`, and the settings of `cluster set`.

use std::time::Duration;

use clap::{Args, Subcommand};
use filegrid_common::registry::{GroupChange, ReplicaMove};

use super::{Cli, node_number};
use crate::admin_client::AdminClient;
use crate::client::OperatorClient;
use crate::output::CommandOutput;

#[derive(Debug, Subcommand)]
pub(super) enum Group {
    /// List the groups with their primaries, backups and learners, and the associations that move.
    List,
    /// Give a group one more replica.
    Add {
        /// Group ID: that of the node that has created it.
        #[arg(value_parser = node_number)]
        group: u64,
        /// Node ID, 16 hexadecimal digits.
        #[arg(value_parser = node_number)]
        node: u64,
    },
    /// Give a group one replica less. Its files stay on the node for three days, unless space is short.
    Remove {
        /// Group ID: that of the node that has created it.
        #[arg(value_parser = node_number)]
        group: u64,
        /// Node ID, 16 hexadecimal digits.
        #[arg(value_parser = node_number)]
        node: u64,
    },
    /// Move a replica to another node. The old one is dropped when the new one is in sync.
    Move {
        /// Group ID: that of the node that has created it.
        #[arg(value_parser = node_number)]
        group: u64,
        /// Node that has the replica.
        #[arg(value_parser = node_number)]
        from: u64,
        /// Node that gets it. `group remove` for that node cancels the move.
        #[arg(value_parser = node_number)]
        to: u64,
    },
    /// Make a replica primary when all others are lost or switched off. Changes that it lacks are lost.
    #[command(allow_missing_positional = true)]
    ForcePrimary {
        /// Group ID: that of the node that has created it.
        #[arg(value_parser = node_number, required_unless_present = "all", conflicts_with = "all")]
        group: Option<u64>,
        /// Node ID, 16 hexadecimal digits.
        #[arg(value_parser = node_number)]
        node: u64,
        /// All groups of the node that no replica in sync can serve, unless another node has a newer copy.
        #[arg(long)]
        all: bool,
        /// Confirm that the other replicas will be overwritten by this one.
        #[arg(long, required = true)]
        accept_loss: bool,
        /// Also choose a learner that has no complete copy.
        #[arg(long)]
        accept_incomplete: bool,
    },
}

impl Group {
    pub(super) async fn run(&self, operator: &OperatorClient) -> Result<CommandOutput, String> {
        match *self {
            Self::List => operator.list_groups().await,
            Self::Add { group, node } => operator.change_group(group, GroupChange::AddReplica(node)).await,
            Self::Move { group, from, to } => {
                let change = GroupChange::MoveReplica(ReplicaMove { from, to });
                operator.change_group(group, change).await
            }
            Self::Remove { group, node } => {
                operator
                    .change_group(group, GroupChange::RemoveReplica(node))
                    .await
            }
            Self::ForcePrimary {
                group: Some(group),
                node,
                accept_incomplete,
                ..
            } => operator.force_primary(group, node, accept_incomplete).await,
            Self::ForcePrimary {
                group: None,
                node,
                accept_incomplete,
                ..
            } => operator.force_all_primaries(node, accept_incomplete).await,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ClusterSetting {
    /// Number of replicas of each group.
    Replicas {
        /// 1 to 3.
        count: u8,
    },
    /// Time after which a missing replica is replaced on another node.
    #[command(name = "replace_after_s")]
    ReplaceAfterS {
        /// Seconds.
        seconds: u64,
    },
    /// Number of replicas that must have a change before it is confirmed. With fewer, changes get 503.
    #[command(name = "min_in_sync")]
    MinInSync {
        /// 1 to the number of replicas.
        count: u8,
    },
}

impl ClusterSetting {
    pub(super) async fn run(&self, operator: &OperatorClient) -> Result<CommandOutput, String> {
        match *self {
            Self::Replicas { count } => operator.set_replication(|all| all.replicas = count).await,
            Self::ReplaceAfterS { seconds } => {
                operator
                    .set_replication(|all| all.replace_after_s = seconds)
                    .await
            }
            Self::MinInSync { count } => operator.set_replication(|all| all.min_in_sync = count).await,
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct MoveOptions {
    /// Key, handle or name of the association.
    association: String,
    /// New home node, 16 hexadecimal digits. The old one cancels a move.
    #[arg(value_parser = node_number)]
    node: u64,
    /// Break transfers that take more than 5 seconds longer, instead of waiting for a gap.
    #[arg(long)]
    interrupt: bool,
    /// Maximum time to wait for the end; 0 only begins the move.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    wait: u64,
}

impl MoveOptions {
    pub(super) fn run(&self, cli: &Cli, client: &AdminClient) -> Result<CommandOutput, String> {
        let (key, patience) = (
            client.association_key(Some(&self.association))?,
            Duration::from_secs(self.wait),
        );
        cli.with_client(async |operator| {
            operator
                .move_association(key, self.node, self.interrupt, patience)
                .await
        })
    }
}
