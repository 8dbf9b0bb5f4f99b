//! Commands and options of `filegridctl node`.

use clap::Subcommand;

use super::node_id;
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

#[derive(Debug, Subcommand)]
pub(super) enum Node {
    /// List the nodes with their addresses, number of associations, last contact and state.
    List,
    /// Stop new clients and associations of a node.
    ///
    /// /readyz reports the state to load balancers. The node still serves its associations.
    Drain {
        /// Node ID, 16 hexadecimal digits.
        id: String,
    },
    /// Return a drained node to service.
    Undrain {
        /// Node ID, 16 hexadecimal digits.
        id: String,
    },
}

impl Node {
    pub(super) fn run(&self, client: &AdminClient) -> Result<CommandOutput, String> {
        match self {
            Self::List => client.list_nodes(),
            Self::Drain { id } => client.drain(&node_id(id)?, true),
            Self::Undrain { id } => client.drain(&node_id(id)?, false),
        }
    }
}
