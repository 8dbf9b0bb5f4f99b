//! List of lost entries, which the cluster has and their home node has not.

use filegrid_tree::AssociationId;
use serde::Deserialize;

use crate::admin_client::{AdminClient, list_output};
use crate::output::CommandOutput;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LostInfo {
    association_key: AssociationId,
    node: String,
    path: String,
    is_dir: bool,
    size: u64,
}

impl AdminClient {
    /// Lists the entries that nodes have lost.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_lost(&self) -> Result<CommandOutput, String> {
        list_output(self.list("/admin/lost")?, line)
    }
}

fn line(entry: &LostInfo) -> String {
    let kind = if entry.is_dir {
        "directory with its contents"
    } else {
        "file"
    };
    format!(
        "{} node {}: {} ({kind}, {} bytes)\n",
        entry.association_key, entry.node, entry.path, entry.size
    )
}
