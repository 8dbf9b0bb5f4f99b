//! Commands and options of `filegridctl node`.

use std::time::Duration;

use clap::Subcommand;

use super::may_stop::{Drain, MayStop};
use super::{Cli, node_id, node_number};
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;
use crate::pending_work::ProgressLines;

#[derive(Debug, Subcommand)]
pub(super) enum Node {
    /// List the nodes with their addresses, number of associations, last contact and state.
    ///
    /// A node is listed as down after 10 seconds without contact.
    List,
    /// Stop new clients and associations of a node.
    ///
    /// /readyz reports the state to load balancers. The node still serves its associations, unless
    /// their group has a backup. Warns if the machine should not stop now.
    Drain(Drain),
    /// Tell if a machine may stop now, and the reasons if not.
    ///
    /// Exits with 0 if it may stop, with 1 if it should not stop now or nobody knows, and with 3 if the stop has a cost
    /// that no waiting removes. Without NODE and --member, asks the process on this machine, and needs no credentials.
    MayStop(MayStop),
    /// Drain a node, and move its replicas to other nodes. Needs the operator's certificate.
    Remove {
        /// Node ID, 16 hexadecimal digits.
        #[arg(value_parser = node_number)]
        id: u64,
        /// The node is gone for good: do not wait.
        #[arg(long)]
        lost: bool,
        /// Maximum time to wait until it has no replicas.
        #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
        wait: u64,
    },
    /// Return a drained node to service.
    Undrain {
        /// Node ID, 16 hexadecimal digits.
        id: String,
    },
}

impl Node {
    pub(super) fn run(&self, cli: &Cli) -> Result<CommandOutput, String> {
        let client = || AdminClient::of_node_or_members(cli.config.as_deref());
        match self {
            Self::List => client()?.list_nodes(),
            Self::Drain(options) => options.run(cli),
            Self::MayStop(options) => options.run(cli),
            Self::Undrain { id } => client()?.drain(&node_id(id)?, false),
            Self::Remove { id, lost, wait } => {
                let patience = (!lost).then_some(Duration::from_secs(*wait));
                let progress = ProgressLines::new(!cli.json);
                cli.with_client(async |operator| operator.remove_node_showing(*id, patience, progress).await)
            }
        }
    }
}
