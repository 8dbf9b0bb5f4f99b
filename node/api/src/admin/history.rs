//! `GET /admin/history`: the events of all associations, and those of the cluster itself.
//!
//! Each node searches the histories that it has, and the one that got the request merges their pages.

use std::collections::BTreeSet;

use filegrid_base::error::Error;
use filegrid_files::events::{HistoryKey, HistoryPage, HistoryQuery};
use filegrid_http::exchange::{Exchange, Response, ResponseHead};
use filegrid_http::relay::NodeQuery;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::other_nodes::read_reply;
use super::{Admin, find_association, reply};
use crate::events::{HistoryRequest, HistorySource};
use crate::unavailable;

/// Page of one node.
#[derive(Serialize, Deserialize)]
struct NodePage {
    /// Positions and texts of the events.
    items: Vec<(String, String)>,
    cursor: Option<String>,
}

/// Histories of all nodes.
struct ClusterHistory<'a> {
    admin: &'a Admin,
    /// The only association that is wanted.
    association: Option<AssociationId>,
    /// True if a node that does not reply is an error.
    must_be_whole: bool,
    unavailable_nodes: Vec<String>,
}

impl ClusterHistory<'_> {
    async fn own_page(&self, query: &HistoryQuery, page: (HistoryKey, usize)) -> Result<HistoryPage, Error> {
        let (registry, node) = (self.admin.registrar.current(), self.admin.cluster.node());
        let keys = registry.associations().map(|state| state.association().key);
        let own = keys
            .filter(|key| registry.is_home_node(*key, node))
            .chain([AssociationId::NIL]);
        let own: Vec<_> = own
            .filter(|key| self.association.is_none_or(|wanted| wanted == *key))
            .collect();
        self.admin.gate.search_history(&own, query, page).await
    }

    /// Returns the home nodes that may have wanted events.
    fn nodes(&self) -> BTreeSet<u64> {
        let registry = self.admin.registrar.current();
        if let Some(association) = self.association.filter(|key| !key.is_nil()) {
            return registry
                .home_of(association)
                .map(|home| home.node)
                .into_iter()
                .collect();
        }
        let homes = registry
            .associations()
            .filter_map(|state| state.association().home);
        let others = registry
            .nodes()
            .filter(|node| !node.is_leaving || registry.group(node.id).is_some());
        homes
            .map(|home| home.node)
            .chain(others.map(|node| node.id))
            .collect()
    }
}

impl HistorySource for ClusterHistory<'_> {
    async fn page(
        &mut self,
        exchange: &mut Exchange,
        query: &HistoryQuery,
        (cursor, limit): (HistoryKey, usize),
    ) -> Result<HistoryPage, Error> {
        // The last value of a parameter counts.
        let parameters = exchange.head().query().unwrap_or_default().split('&');
        let parameters =
            parameters.filter(|parameter| !parameter.is_empty() && !parameter.starts_with("limit="));
        let parameters: String = parameters.flat_map(|parameter| [parameter, "&"]).collect();
        let target = format!("/admin/history?{parameters}cursor={cursor}&limit={limit}");
        let request = NodeQuery::new(exchange, "GET", &target);
        let others = self.admin.send_to_nodes(&request, self.nodes().into_iter());
        let (own, others) = futures::join!(self.own_page(query, (cursor, limit)), others);
        let mut page = own?;
        for (node, response) in others {
            let Some(theirs) = read_reply::<NodePage>(node, response) else {
                if self.must_be_whole {
                    return Err(unavailable(format!(
                        "cannot read the history: node {node:016x} does not reply"
                    )));
                }
                self.unavailable_nodes.push(format!("{node:016x}"));
                continue;
            };
            if let Some(cursor) = theirs.cursor.and_then(|cursor| cursor.parse().ok()) {
                page.end_at(cursor);
            }
            for (key, item) in theirs.items {
                page.add(key.parse().unwrap_or(cursor), item);
            }
        }
        Ok(page)
    }
}

impl Admin {
    pub(super) async fn read_history(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request = HistoryRequest::parse(exchange.head())?;
        if let Some(key) = request.association.filter(|key| !key.is_nil()) {
            find_association(&self.registrar.current(), key)?;
        }
        let mut history = ClusterHistory {
            admin: self,
            association: request.association,
            must_be_whole: request.is_export() || request.association.is_some_and(|key| !key.is_nil()),
            unavailable_nodes: Vec::new(),
        };
        let (head, wanted) = (ResponseHead::new(200), (request.cursor, request.limit));
        if exchange.is_relayed() {
            let page = history.own_page(&request.query, wanted).await?;
            let page = NodePage {
                items: page
                    .items()
                    .map(|(key, item)| (key.to_string(), item.clone()))
                    .collect(),
                cursor: page.cursor().map(|cursor| cursor.to_string()),
            };
            return self.json_of(exchange, &page).await;
        }
        if request.is_export() {
            return request
                .export(exchange, head.field("Cache-Control", "no-store"), &mut history)
                .await;
        }
        let page = request.open_page(&history.page(exchange, &request.query, wanted).await?);
        let body = format!(
            "{page},\"unavailableNodes\":{}}}",
            json!(history.unavailable_nodes)
        );
        let (head, body) = (
            head.field("Content-Type", "application/json"),
            body.into_bytes().into(),
        );
        reply(exchange, Response { head, body }).await
    }
}
