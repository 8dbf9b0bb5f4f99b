//! `/admin/sessions`: sessions and long requests of clients on all nodes.

use std::net::IpAddr;

use filegrid_base::access_log::RequestId;
use filegrid_base::error::Error;
use filegrid_base::open_sessions::{self, OpenSession};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::Serialize;
use serde_json::Value;

use super::Admin;
use super::other_nodes::ClusterPage;
use crate::request::pages::PageRequest;
use crate::unavailable;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionJson<'a> {
    id: RequestId,
    /// ID of the node that has the files.
    node: &'a str,
    protocol: &'static str,
    association_key: Option<AssociationId>,
    user: &'a str,
    client_address: IpAddr,
    started_at: i64,
    /// Running operation; null if the session is idle.
    operation: Option<&'static str>,
    /// Null if the operation has no path.
    path: Option<String>,
    bytes: u64,
}

impl Admin {
    pub(super) async fn list_sessions(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request = PageRequest::parse(exchange.head())?;
        let after: Option<RequestId> = request.after()?;
        let others = self.items_of_other_nodes(exchange, self.other_processes()).await;
        let mut sessions = open_sessions::all();
        sessions.retain(|session| after.is_none_or(|after| session.client.id > after));
        sessions.sort_unstable_by_key(|session| session.client.id);
        let node = self.node_id();
        let own = request.page(sessions.iter().map(|session| to_json(session, &node)), id_of);
        let own = ClusterPage {
            items: own.items,
            cursor: own.cursor,
            unavailable_nodes: Vec::new(),
        };
        self.json_of(exchange, &merge(&request, others, own)).await
    }

    pub(super) async fn end_session(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let text = exchange.parameter(0).to_owned();
        let missing = || Error::NotFound(format!("there is no session {text}"));
        let id: RequestId = text.parse().map_err(|_| missing())?;
        let mut sessions = open_sessions::all();
        sessions.retain(|session| session.client.id == id);
        sessions.iter().for_each(|session| session.end());
        if !sessions.is_empty() {
            return self.no_content(exchange).await;
        }
        let mut silent_node = None;
        for (node, response) in self
            .ask_other_nodes(exchange, "DELETE", self.other_processes())
            .await
        {
            match response.map(|response| response.status) {
                Some(204) => return self.no_content(exchange).await,
                Some(404) => {}
                _ => silent_node = Some(node),
            }
        }
        Err(silent_node.map_or_else(missing, |node| {
            unavailable(format!(
                "node {node:016x} does not reply, and no other node has the session: try again"
            ))
        }))
    }
}

fn to_json(session: &OpenSession, node: &str) -> Value {
    let (client, activity) = (&session.client, session.activity());
    let json = SessionJson {
        id: client.id,
        node,
        protocol: client.protocol.name(),
        association_key: client.association,
        user: &client.user,
        client_address: client.address,
        started_at: session.started_ms,
        operation: activity.as_ref().map(|activity| activity.operation),
        path: activity
            .map(|activity| activity.path)
            .filter(|path| !path.is_empty()),
        bytes: session.bytes(),
    };
    // It has nothing that JSON cannot express.
    serde_json::to_value(json).unwrap_or_default()
}

/// Returns the ID of a session. All have the same length, so that they sort like numbers.
fn id_of(session: &Value) -> String {
    let id = session.get("id").and_then(Value::as_str);
    id.unwrap_or_default().to_owned()
}

/// Merges the pages of several nodes, each with its first sessions by ID, into one.
fn merge(request: &PageRequest, mut all: ClusterPage, own: ClusterPage) -> ClusterPage {
    all.items.extend(own.items);
    all.items.sort_by_cached_key(id_of);
    let has_more = all.cursor.or(own.cursor).is_some();
    let page = request.page(all.items.into_iter(), id_of);
    let last = page.items.last().filter(|_| has_more).map(id_of);
    ClusterPage {
        cursor: page.cursor.or(last),
        items: page.items,
        unavailable_nodes: all.unavailable_nodes,
    }
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;
    use serde_json::json;

    use super::*;

    /// Returns the IDs on all pages of a cluster, two on each.
    fn pages(nodes: &[&[&str]]) -> Vec<Vec<String>> {
        let (mut after, mut pages) = (String::new(), Vec::new());
        loop {
            let head = format!("GET /admin/sessions?limit=2&cursor={after} HTTP/1.1\r\nHost: a\r\n\r\n");
            let (head, _) = parse_head(head.as_bytes()).unwrap().unwrap();
            let request = PageRequest::parse(&head).unwrap();
            let mut all = ClusterPage::default();
            for node in nodes {
                let sessions = node.iter().filter(|id| **id > after.as_str());
                let page = request.page(sessions.map(|id| json!({ "id": id })), id_of);
                let page = ClusterPage {
                    items: page.items,
                    cursor: page.cursor,
                    unavailable_nodes: Vec::new(),
                };
                all = merge(&request, all, page);
            }
            pages.push(all.items.iter().map(id_of).collect());
            match all.cursor {
                Some(cursor) => after = cursor,
                None => return pages,
            }
        }
    }

    #[test]
    fn pages_have_the_sessions_of_all_nodes_in_order() {
        assert_eq!(pages(&[&[], &[]]), [Vec::<String>::new()]);
        assert_eq!(pages(&[&["1", "2"], &[]]), [["1", "2"]]);
        assert_eq!(
            pages(&[&["1", "4", "5"], &["2", "3"]]),
            [vec!["1", "2"], vec!["3", "4"], vec!["5"]]
        );
        assert_eq!(pages(&[&["1", "2", "3"], &[]]), [vec!["1", "2"], vec!["3"]]);
    }
}
