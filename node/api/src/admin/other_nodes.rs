//! Requests of the operator that need the other nodes too.
//!
//! Any node replies for the whole cluster, with null for the values of a node that is down. Relaying the whole request
//! would fail just when an operator needs the rest.
//!
//! Status, sessions and failures are requested from each process, not from each group. A drained node serves no group,
//! and a node that serves two groups would list its sessions twice.

use std::collections::{BTreeSet, HashMap};

use filegrid_base::error::Error;
use filegrid_cluster::relay::Peer;
use filegrid_http::exchange::Exchange;
use filegrid_http::relay::{NodeQuery, NodeResponse, relay_request, remote_home};
use filegrid_tree::AssociationId;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Admin;
use crate::internal;

/// Page of a list to which all nodes contribute. Each node sends its own items in this form too.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterPage<T = Value> {
    pub(crate) items: Vec<T>,
    pub(super) cursor: Option<String>,
    /// IDs of the nodes that did not reply: their items are missing. A status of 0.3 lacks the field.
    #[serde(default)]
    pub(crate) unavailable_nodes: Vec<String>,
}

impl<T> Default for ClusterPage<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            cursor: None,
            unavailable_nodes: Vec::new(),
        }
    }
}

/// Decodes the reply of another node; `None` if it has sent none, an error, or one that cannot be read.
///
/// A node of an earlier version may not know the route, so only the last case is logged.
pub(super) fn read_reply<T: DeserializeOwned>(node: u64, response: Option<NodeResponse>) -> Option<T> {
    let response = response.filter(|response| response.status == 200)?;
    let reply = serde_json::from_slice(&response.body).inspect_err(|error| {
        let (node, expected) = (format!("{node:016x}"), std::any::type_name::<T>());
        tracing::warn!(node, expected, %error, "cannot read the reply of another node");
    });
    reply.ok()
}

impl Admin {
    /// Returns the ID of this node.
    pub(super) fn node_id(&self) -> String {
        format!("{:016x}", self.registrar.registry().host())
    }

    /// Returns the processes of all other nodes.
    ///
    /// Sessions and failures belong to a process, whichever groups it serves.
    pub(super) fn other_processes(&self) -> Vec<Peer> {
        let (registry, own) = (self.registrar.current(), self.registrar.registry().host());
        let others = registry.nodes().filter(|node| node.id != own);
        others.map(|node| Peer::Process(node.id)).collect()
    }

    /// Sends a request to other nodes, unless it comes from one of them.
    ///
    /// Returns their IDs and responses. A node that does not reply in time has none, or is left out if it was removed.
    pub(super) async fn ask_other_nodes(
        &self,
        exchange: &mut Exchange,
        method: &str,
        peers: Vec<Peer>,
    ) -> Vec<(u64, Option<NodeResponse>)> {
        if exchange.is_relayed() {
            return Vec::new();
        }
        let target = exchange.head().target().to_owned();
        let mut responses = self
            .send_to_peers(&NodeQuery::new(exchange, method, &target), peers)
            .await;
        let registry = self.registrar.current();
        let is_removed = |id| registry.node(id).is_some_and(|node| node.is_leaving);
        responses.retain(|(id, response)| response.is_some() || !is_removed(*id));
        responses
    }

    /// Returns the nodes that serve the files of some home nodes, without this one.
    pub(super) fn other_homes(&self, homes: impl Iterator<Item = u64>) -> Vec<Peer> {
        homes
            .filter(|id| *id != self.cluster.node())
            .map(Peer::Home)
            .collect()
    }

    /// Sends a request to the nodes that serve the files of some home nodes, but not to this one.
    pub(crate) async fn send_to_nodes(
        &self,
        query: &NodeQuery,
        nodes: impl Iterator<Item = u64>,
    ) -> Vec<(u64, Option<NodeResponse>)> {
        self.send_to_peers(query, self.other_homes(nodes)).await
    }

    async fn send_to_peers(&self, query: &NodeQuery, peers: Vec<Peer>) -> Vec<(u64, Option<NodeResponse>)> {
        let send = async |peer: Peer| (peer.id(), query.send(&self.node_pool, peer).await);
        join_all(peers.into_iter().map(send)).await
    }

    /// Returns the associations whose home node this is, and the home nodes of the others.
    ///
    /// The parameter `association` selects one.
    pub(crate) fn associations_by_home(
        &self,
        exchange: &Exchange,
    ) -> Result<(Vec<AssociationId>, Vec<Peer>), Error> {
        let invalid = |_| Error::BadRequest("association: expected an AssociationKey".to_owned());
        let wanted = crate::request::query::last(exchange.head(), "association")?;
        let wanted: Option<AssociationId> = wanted.map(|key| key.parse().map_err(invalid)).transpose()?;
        let (registry, node) = (self.registrar.current(), self.cluster.node());
        let rows = registry.associations().map(|state| state.association());
        let rows = rows.filter(|row| !row.retired && wanted.is_none_or(|key| key == row.key));
        let (own, others): (Vec<_>, Vec<_>) = rows.partition(|row| registry.is_home_node(row.key, node));
        let homes: std::collections::BTreeSet<_> =
            others.iter().filter_map(|row| Some(row.home?.node)).collect();
        Ok((
            own.iter().map(|row| row.key).collect(),
            self.other_homes(homes.into_iter()),
        ))
    }

    /// Lets the home node of an association reply to a request. Returns false if that is this node.
    pub(crate) async fn relay_to_home_node(
        &self,
        exchange: &mut Exchange,
        association: AssociationId,
    ) -> Result<bool, Error> {
        match remote_home(self.registrar.registry(), exchange, association).await? {
            None => Ok(false),
            Some(node) => relay_request(&self.node_pool, node, exchange)
                .await
                .map(|()| true),
        }
    }

    /// Replies with an object or a page, with the fields that only the home nodes of `associations` know.
    ///
    /// The first of the `fields` is null on all other nodes. It stays so if the home node does not reply.
    pub(crate) async fn reply_with_home_fields(
        &self,
        exchange: &mut Exchange,
        body: &impl Serialize,
        associations: impl IntoIterator<Item = AssociationId>,
        fields: &[&str],
    ) -> Result<(), Error> {
        let registry = self.registrar.current();
        let states = associations
            .into_iter()
            .filter_map(|key| registry.association_state(key));
        let homes = states.filter_map(|state| Some(state.association().home?.node));
        let homes: BTreeSet<_> = homes.collect();
        let homes = self.other_homes(homes.into_iter());
        let responses = self.ask_other_nodes(exchange, "GET", homes).await;
        if responses.is_empty() {
            return self.json_of(exchange, body).await;
        }
        let mut body = serde_json::to_value(body).map_err(internal)?;
        for theirs in responses
            .into_iter()
            .filter_map(|(id, response)| read_reply(id, response))
        {
            copy_fields(theirs, &mut body, fields);
        }
        self.json_of(exchange, &body).await
    }

    /// Returns the items that the other nodes have for the request for a list, in no particular order.
    ///
    /// The page has a cursor if one of the nodes has more items.
    pub(crate) async fn items_of_other_nodes<T: DeserializeOwned>(
        &self,
        exchange: &mut Exchange,
        peers: Vec<Peer>,
    ) -> ClusterPage<T> {
        let mut all = ClusterPage::default();
        for (id, response) in self.ask_other_nodes(exchange, "GET", peers).await {
            match read_reply::<ClusterPage<T>>(id, response) {
                Some(page) => {
                    all.items.extend(page.items);
                    all.cursor = all.cursor.or(page.cursor);
                }
                None => all.unavailable_nodes.push(format!("{id:016x}")),
            }
        }
        all
    }
}

/// Returns the items of a page, or a single object as the only item.
fn items_of(body: &mut Value) -> &mut [Value] {
    if body.get("items").is_none() {
        return std::slice::from_mut(body);
    }
    let items = body.get_mut("items").and_then(Value::as_array_mut);
    items.map_or(&mut [], Vec::as_mut_slice)
}

/// Copies fields between the items with the same ID, where the source has a value for the first field.
fn copy_fields(mut source: Value, target: &mut Value, fields: &[&str]) {
    let id_of = |item: &Value| item.get("id").map(Value::to_string);
    let is_known = |item: &Value| {
        let first = fields.first().and_then(|field| item.get(field));
        first.is_some_and(|value| !value.is_null())
    };
    let known = items_of(&mut source).iter().filter(|item| is_known(item));
    let known: HashMap<_, _> = known.map(|item| (id_of(item), item)).collect();
    for item in items_of(target) {
        let Some(found) = known.get(&id_of(item)) else {
            continue;
        };
        for field in fields {
            if let (Some(from), Some(to)) = (found.get(field), item.get_mut(field)) {
                to.clone_from(from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_status_page_of_version_0_3_is_read() {
        let read = |body: &str| {
            let (status, body) = (200, body.as_bytes().to_vec());
            read_reply::<ClusterPage>(7, Some(NodeResponse { status, body }))
        };
        assert_eq!(read(r#"{"items":[1],"cursor":null}"#).unwrap().items, [json!(1)]);
        assert!(read(r#"{"items":1}"#).is_none());
    }

    #[test]
    fn only_the_home_node_fills_the_fields_of_an_item() {
        let mut page = json!({"items": [{"id": 1, "usage": 5}, {"id": 2, "usage": null, "name": "new"}]});
        let theirs =
            json!({"items": [{"id": 1, "usage": null}, {"id": 2, "usage": 7, "name": "old"}, {"id": 3}]});
        copy_fields(theirs, &mut page, &["usage"]);
        let expected = json!([{"id": 1, "usage": 5}, {"id": 2, "usage": 7, "name": "new"}]);
        assert_eq!(page["items"], expected);
        let mut one = json!({"id": "a", "status": null, "missing": []});
        // Nodes of version 0.1 return lists as arrays.
        copy_fields(json!([1]), &mut one, &["status", "missing"]);
        let theirs = json!({"id": "a", "status": {}, "missing": [1]});
        copy_fields(theirs.clone(), &mut one, &["status", "missing"]);
        assert_eq!(one, theirs);
    }
}
