//! `filegridctl association`.

use clap::Subcommand;
use filegrid_common::registry::{AssociationChange, Edit};
use filegrid_tree::AssociationId;

use super::group::MoveOptions;
use super::limits::{self, LimitArgs, number};
use super::{Cli, node_id};
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

#[derive(Debug, Subcommand)]
pub(super) enum Association {
    /// Create an association.
    Create {
        /// Name of the association.
        name: String,
        /// AssociationKey, which makes the command repeatable [default: random].
        /// An existing association of this name is kept.
        #[arg(long)]
        key: Option<AssociationId>,
        /// Home node, 16 hexadecimal digits [default: the running node with the fewest associations].
        #[arg(long, value_name = "NODE", value_parser = node_id)]
        home: Option<String>,
        /// Maximum time to wait for the home node.
        #[arg(long, value_name = "SECONDS", default_value_t = 10)]
        wait: u64,
    },
    /// List all associations.
    List,
    /// Show an association with its usage and limits.
    Show {
        /// Key, handle or name of the association.
        association: String,
    },
    /// Change the names, limits, bin or history of an association. The value "none" removes a limit.
    Update {
        /// Key, handle or name of the association.
        association: String,
        /// New name.
        #[arg(long)]
        name: Option<String>,
        /// Short name for logins such as anna@acme: 2 to 16 of a-z, 0-9 and -.
        /// It is never assigned to another association.
        #[arg(long)]
        handle: Option<String>,
        /// Let accounts log in by Username alone; only one association can have this. "false" revokes it.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        bare_names: Option<bool>,
        #[command(flatten)]
        limits: LimitArgs,
        /// Days for which deleted files can be restored, 0 for no bin, "none" for the default of 7.
        #[arg(long, value_name = "DAYS", value_parser = number::<u32>)]
        bin_days: Option<Edit<u32>>,
        /// Let users restore replaced files too. "false" ends that.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        keep_replaced: Option<bool>,
        /// Let accounts create share links. "false" forbids it, and ends those that they have.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
        sharing: Option<bool>,
        /// Days for which the history keeps events, "none" for the default of 90.
        #[arg(long, value_name = "DAYS", value_parser = number::<u32>)]
        history_days: Option<Edit<u32>>,
        /// Size beyond which it drops the oldest ones, "none" for the default of 10GiB.
        #[arg(long, value_name = "SIZE", value_parser = limits::size)]
        history_max_bytes: Option<Edit<u64>>,
        /// Characters that each new password of an account must have, "none" for no minimum.
        #[arg(long, value_name = "COUNT", value_parser = number::<u32>)]
        min_password_length: Option<Edit<u32>>,
    },
    /// Enable an association: its users and accounts can log in again.
    Enable {
        /// Key, handle or name of the association.
        association: String,
    },
    /// Disable an association: tokens and sessions of its users and accounts end within a second.
    Disable {
        /// Key, handle or name of the association.
        association: String,
    },
    /// Move an association with its files to another node, while clients use it. Needs the members.
    Move(MoveOptions),
    /// Delete a disabled association with its users, accounts and files.
    Delete {
        /// Key, handle or name of the association.
        association: String,
        /// Do not wait for a lost home node. If it returns later, it keeps files that nobody can reach.
        #[arg(long)]
        force: bool,
        /// Maximum time to wait for the home node.
        #[arg(long, value_name = "SECONDS", default_value_t = 10)]
        wait: u64,
    },
}

pub(super) fn run(cli: &Cli, client: &AdminClient, command: &Association) -> Result<CommandOutput, String> {
    let key = |association: &str| client.association_key(Some(association));
    let enabled = |enabled| AssociationChange {
        enabled: Some(enabled),
        ..AssociationChange::default()
    };
    match command {
        Association::Create {
            name,
            key,
            home,
            wait,
        } => client.create_association(name, *key, home.as_deref(), *wait),
        Association::Move(options) => options.run(cli, client),
        Association::List => client.list_associations(),
        Association::Show { association } => client.show_association(key(association)?),
        Association::Update {
            association,
            name,
            handle,
            bare_names,
            limits,
            bin_days,
            keep_replaced,
            sharing,
            history_days,
            min_password_length,
            history_max_bytes,
        } => {
            let change = AssociationChange {
                name: name.clone(),
                handle: handle.clone(),
                bare_names: *bare_names,
                limits: limits.change(),
                bin_days: bin_days.clone().unwrap_or_default(),
                keep_replaced: *keep_replaced,
                forbids_sharing: sharing.map(|allowed| !allowed),
                history_days: history_days.clone().unwrap_or_default(),
                min_password_length: min_password_length.clone().unwrap_or_default(),
                history_max_bytes: history_max_bytes.clone().unwrap_or_default(),
                ..AssociationChange::default()
            };
            client.update_association(key(association)?, change)
        }
        Association::Enable { association } => client.update_association(key(association)?, enabled(true)),
        Association::Disable { association } => client.update_association(key(association)?, enabled(false)),
        Association::Delete {
            association,
            force,
            wait,
        } => client.delete_association(key(association)?, *force, *wait),
    }
}
