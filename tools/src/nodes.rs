//! List of the storage nodes, and draining them.

use std::fmt::Write as _;

use filegrid_common::clock::now_ms;
use filegrid_common::registry::RegistryCommand;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::admin_client::{AdminClient, read};
use crate::output::CommandOutput;

/// Node in a response, and in the JSON output.
#[derive(Serialize, Deserialize)]
struct NodeInfo {
    id: String,
    relay: String,
    #[serde(rename(deserialize = "publicUrl"))]
    public_url: String,
    drained: bool,
    associations: u64,
    /// Time of its last contact with the metadata cluster, in Unix milliseconds.
    #[serde(rename(deserialize = "lastContactAt"))]
    heard_ms: Option<i64>,
    /// Nodes of version 0.2.0 do not report it.
    #[serde(default, rename(deserialize = "isDown"))]
    down: bool,
}

impl AdminClient {
    /// Lists the storage nodes.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_nodes(&self) -> Result<CommandOutput, String> {
        Ok(show(&self.request_nodes()?, now_ms()))
    }

    fn request_nodes(&self) -> Result<Vec<NodeInfo>, String> {
        self.list("/admin/nodes")?.iter().map(read).collect()
    }

    /// Drains a node, or returns it to service if `drained` is false.
    ///
    /// # Errors
    ///
    /// Message with the cause, which tells if the change may have been made.
    pub fn drain(&self, node: &str, drained: bool) -> Result<CommandOutput, String> {
        match self.members() {
            Some(members) => members.change(&RegistryCommand::Drain {
                node: parse_node(node)?,
                drained,
            })?,
            None => drop(self.update(&format!("/admin/nodes/{node}"), &json!({ "drained": drained }))?),
        }
        let word = if drained { "drained" } else { "not drained" };
        let json = json!({ "id": node, "drained": drained });
        Ok(CommandOutput::new(format!("node {node} is {word}\n"), json))
    }

    /// Returns the requested node if it is known, else the usable node with the fewest associations.
    pub(crate) fn choose_home(&self, wanted: Option<&str>) -> Result<String, String> {
        let nodes = self.request_nodes()?;
        if let Some(wanted) = wanted {
            if nodes.iter().any(|node| node.id == wanted) {
                return Ok(wanted.to_owned());
            }
            let known: Vec<_> = nodes.into_iter().map(|node| node.id).collect();
            return Err(format!(
                "cannot find node {wanted}: the cluster knows {}",
                known.join(", ")
            ));
        }
        if nodes.is_empty() {
            return Err(
                "cannot choose a home node: the cluster has not admitted a node yet; try again".to_owned(),
            );
        }
        if nodes.iter().all(|node| node.drained) {
            return Err(
                "cannot choose a home node: all nodes are drained; resume one with node undrain".to_owned(),
            );
        }
        // The only node of a cluster is the right one at any time.
        let is_alone = nodes.len() == 1;
        let open = nodes
            .into_iter()
            .filter(|node| !node.drained && (is_alone || !node.down));
        let least = open.min_by(|one, other| {
            let number = one.associations.cmp(&other.associations);
            number.then_with(|| one.id.cmp(&other.id))
        });
        least.map(|node| node.id).ok_or_else(|| {
            "cannot choose a home node: all nodes are down or drained; start one, or name it with --home"
                .to_owned()
        })
    }
}

/// Parses a node ID as a number, as in the registry.
pub(crate) fn parse_node(id: &str) -> Result<u64, String> {
    u64::from_str_radix(id, 16).map_err(|error| format!("{id} is not a node ID: {error}"))
}

fn show(nodes: &[NodeInfo], now_ms: i64) -> CommandOutput {
    let or_none = |text: &str| {
        if text.is_empty() {
            "none".to_owned()
        } else {
            text.to_owned()
        }
    };
    let mut text = String::new();
    for node in nodes {
        let heard = node.heard_ms.map_or_else(
            || "last contact unknown".to_owned(),
            |heard| format!("last contact {} s ago", (now_ms - heard).max(0) / 1000),
        );
        let drained = if node.drained { ", drained" } else { "" };
        let down = if node.down { ", down" } else { "" };
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "node {}: relay {}, clients {}, {} associations, {heard}{down}{drained}",
            node.id,
            or_none(&node.relay),
            or_none(&node.public_url),
            node.associations,
        );
    }
    if nodes.is_empty() {
        text.push_str("no nodes\n");
    }
    CommandOutput::new(text, json!({ "nodes": nodes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_shown_with_their_last_contact() {
        let response = json!({
            "id": "00c0ffee00c0ffee", "relay": "", "publicUrl": "https://one.example.com", "drained": true,
            "associations": 3, "lastContactAt": 1000,
        });
        let output = show(&[read(&response).unwrap()], 6500);
        assert_eq!(
            output.text,
            "node 00c0ffee00c0ffee: relay none, clients https://one.example.com, 3 associations, last contact 5 s \
             ago, drained\n"
        );
        assert_eq!(
            output.json["nodes"][0],
            json!({
                "id": "00c0ffee00c0ffee", "relay": "", "public_url": "https://one.example.com", "drained": true,
                "associations": 3, "heard_ms": 1000, "down": false,
            })
        );
    }
}
