//! `filegridctl bin`.

use clap::Subcommand;
use filegrid_common::typed_time;

use super::{AssociationArg, AssociationOrKey};
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

#[derive(Debug, Subcommand)]
pub(super) enum Bin {
    /// List what the users of an association have deleted, newest first.
    List(AssociationOrKey),
    /// Restore a file, or a directory with its contents.
    Restore {
        /// ID in the list.
        id: String,
        /// New path [default: the old one].
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
        #[command(flatten)]
        association: AssociationArg,
    },
    /// Restore what one account has deleted or replaced since a time. Without --yes, only show it.
    Undo {
        /// Name of the account, or AccessKey of the API user, as the list shows it.
        account: String,
        /// Beginning of the accident, such as "2027-01-31 14:30", "yesterday 18:00" or "2 hours ago".
        #[arg(long, value_name = "TIME", value_parser = typed_time::parse)]
        since: i64,
        /// Restore the files. Those that are at their paths now go to the bin.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        association: AssociationArg,
    },
    /// Remove a file or directory for good.
    Delete {
        /// ID in the list.
        #[arg(required_unless_present = "all")]
        id: Option<String>,
        /// Remove everything in the bin.
        #[arg(long, conflicts_with = "id")]
        all: bool,
        #[command(flatten)]
        association: AssociationArg,
    },
}

impl Bin {
    pub(super) fn run(&self, client: &AdminClient) -> Result<CommandOutput, String> {
        let key = |association: &AssociationArg| client.association_key(association.name());
        match self {
            Self::List(association) => client.list_bin(client.association_key(association.name())?),
            Self::Restore { id, to, association } => {
                client.restore_from_bin(key(association)?, id, to.as_deref())
            }
            Self::Undo {
                account,
                since,
                yes,
                association,
            } => client.undo_from_bin(key(association)?, account, *since, !yes),
            Self::Delete { id, all, association } => {
                let id = id.as_deref().filter(|_| !all);
                client.delete_from_bin(key(association)?, id)
            }
        }
    }
}
