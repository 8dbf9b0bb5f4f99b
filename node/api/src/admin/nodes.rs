//! `/admin/nodes`: storage nodes.

use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_common::registry::RegistryCommand;
use filegrid_http::exchange::Exchange;
use filegrid_meta::node_api::{Machine, NodeStatus};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

use super::Admin;
use crate::request::{body, query};

/// New values of a node. An absent field does not change; null resets it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
struct UpdateRequest {
    #[serde(deserialize_with = "nullable_flag")]
    drained: Option<Option<bool>>,
    #[serde(deserialize_with = "body::nullable")]
    name: Option<Option<String>>,
    // Read-only fields of responses, so that a client can send a response back.
    id: IgnoredAny,
    relay: IgnoredAny,
    public_url: IgnoredAny,
    associations: IgnoredAny,
    last_contact_at: IgnoredAny,
    is_down: IgnoredAny,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeJson<'a> {
    id: String,
    /// Empty unless the operator has given it one.
    name: &'a str,
    /// Host and port for other nodes; empty if they cannot reach it.
    relay: &'a str,
    /// URL for clients; empty if they are not redirected to it.
    public_url: &'a str,
    drained: bool,
    /// Number of associations whose home node it is.
    associations: u64,
    /// Time of its last message to the metadata cluster, in Unix milliseconds.
    last_contact_at: Option<i64>,
    /// True if it has no recent contact with the metadata cluster.
    is_down: bool,
}

impl<'a> NodeJson<'a> {
    fn new(status: &'a NodeStatus) -> Self {
        let NodeStatus {
            node,
            associations,
            heard_ms,
            is_down,
        } = status;
        Self {
            id: format!("{:016x}", node.id),
            name: &node.name,
            relay: &node.relay,
            public_url: &node.public_url,
            drained: node.drained,
            associations: *associations,
            last_contact_at: *heard_ms,
            is_down: *is_down,
        }
    }
}

impl Admin {
    pub(super) async fn list_nodes(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let nodes = self.cluster.nodes().await?;
        let page = Page::whole(nodes.iter().map(NodeJson::new).collect());
        self.json_of(exchange, &page).await
    }

    pub(super) async fn get_node(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let id = parse_node(exchange.parameter(0))?;
        let nodes = self.cluster.nodes().await?;
        let status = nodes.iter().find(|status| status.node.id == id);
        let status = status.ok_or_else(|| Error::NotFound(format!("the node {id:016x} does not exist")))?;
        self.json_of(exchange, &NodeJson::new(status)).await
    }

    pub(super) async fn check_stop(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let machine = Machine {
            node: Some(parse_node(exchange.parameter(0))?),
            member: None,
            is_whole: !query::flag(exchange.head(), "nodeOnly")?,
        };
        let verdict = self.cluster.survey().await.may_stop(machine);
        self.json_of(exchange, &verdict.map_err(Error::NotFound)?).await
    }

    pub(super) async fn update_node(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let node = parse_node(exchange.parameter(0))?;
        let request: UpdateRequest = body::read(exchange).await?;
        let old = self
            .registrar
            .current()
            .node(node)
            .map(|old| old.name.clone())
            .unwrap_or_default();
        if let Some(name) = request
            .name
            .map(Option::unwrap_or_default)
            .filter(|name| *name != old)
        {
            self.registrar
                .submit(RegistryCommand::NameNode { node, name })
                .await?;
        }
        if let Some(drained) = request.drained {
            let drained = drained.unwrap_or(false);
            self.registrar
                .submit(RegistryCommand::Drain { node, drained })
                .await?;
        }
        self.get_node(exchange).await
    }
}

/// Parses the ID of a node.
pub(super) fn parse_node(text: &str) -> Result<u64, Error> {
    let is_id = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = u64::from_str_radix(text, 16).ok().filter(|_| is_id);
    id.ok_or_else(|| {
        Error::BadRequest(format!(
            "{text:?} is not a node ID; expected 16 hexadecimal digits, for example 00c0ffee00c0ffee"
        ))
    })
}

/// Deserializes true or false, which null resets.
fn nullable_flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<bool>>, D::Error> {
    body::flag(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_have_sixteen_digits() {
        assert_eq!(parse_node("00C0ffee00c0ffee").unwrap(), 0x00c0_ffee_00c0_ffee);
        for wrong in ["", "c0ffee", "+0c0ffee00c0ffee", "00c0ffee00c0ffee0"] {
            assert!(parse_node(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn absent_fields_stay_and_null_resets() {
        let drained = |body: &str| serde_json::from_str::<UpdateRequest>(body).unwrap().drained;
        assert_eq!(drained("{}"), None);
        assert_eq!(drained(r#"{"drained":null}"#), Some(None));
        assert_eq!(drained(r#"{"drained":"true","id":"7"}"#), Some(Some(true)));
    }
}
