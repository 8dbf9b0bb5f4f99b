//! Requests for files that another node stores: relays them, or redirects the client.

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_files::events::EventCursor;
use filegrid_http::exchange::Exchange;
use filegrid_http::relay::{self, NodeQuery};
use filegrid_tree::TreePath;
use serde::Deserialize;
use serde_json::json;

use crate::Api;
use crate::response::empty;
use crate::response::secret_urls::is_secret_url;
use crate::upload::tus::is_tus;

/// Empty page of the change feed.
#[derive(Deserialize)]
struct EventPosition {
    cursor: String,
}

impl Api {
    /// Returns the home node of an API user's association, if it is another node.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if another node has relayed the request already.
    pub(super) async fn remote_home(
        &self,
        exchange: &Exchange,
        principal: &Principal,
    ) -> Result<Option<u64>, Error> {
        relay::remote_home(self.registrar.registry(), exchange, principal.association).await
    }

    /// Relays a request to another node, or redirects the client to it if the configuration says so.
    pub(super) async fn relay(&self, exchange: &mut Exchange, node: u64) -> Result<(), Error> {
        let registry = self.registrar.current();
        // A redirect to this node would never end.
        let serving =
            Some(registry.serving_node(node)).filter(|node| *node != self.registrar.registry().host());
        let url = serving
            .and_then(|node| registry.node(node))
            .map(|node| node.public_url.as_str());
        // Clients of tus do not follow redirects, and pages use signed links from other origins.
        let head = exchange.head();
        let redirects = self.settings.redirects && !is_tus(head) && !is_secret_url(head);
        match url.filter(|url| redirects && !url.is_empty()) {
            Some(url) => {
                let target = format!("{url}{}", exchange.head().target());
                let head = self.head(exchange, 307).field("Location", &target);
                exchange.reply(empty(head)).await
            }
            None => relay::relay_request(&self.node_pool, node, exchange).await,
        }
    }

    /// Returns true if the home node has an entry at a path; `None` if that node cannot tell.
    pub(super) async fn exists_at_home(
        &self,
        exchange: &mut Exchange,
        (principal, files): (&Principal, &UserFiles),
        path: &TreePath,
    ) -> Option<bool> {
        match self.remote_home(exchange, principal).await.ok()? {
            Some(node) => {
                let body = json!({ "path": files.shown_text(path.as_str()), "limit": 1 }).to_string();
                // A session needs the origin of the query's host. The origin of the client has been checked.
                let query = NodeQuery::new(exchange, "POST", "/api/list/entries")
                    .with_header("Origin", "https://relay")
                    .with_json(body.as_bytes());
                let status = query.send(&self.node_pool, node).await?.status;
                matches!(status, 200 | 404).then_some(status == 200)
            }
            None => files.visible_row(path).ok().map(|row| row.is_some()),
        }
    }

    /// Lets the home node store the events of an association from now on, if that is another node.
    ///
    /// Returns the sequence of the last event before that; `None` if the node does not reply.
    pub(super) async fn store_events_at_home(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
    ) -> Option<u64> {
        let node = self.remote_home(exchange, principal).await.ok()??;
        // Any request for events does so.
        let query = NodeQuery::new(exchange, "GET", "/events?cursor=now");
        let response = query.send(&self.node_pool, node).await?;
        let position: EventPosition = serde_json::from_slice(&response.body).ok()?;
        let cursor = position.cursor.parse::<EventCursor>();
        cursor.ok().map(|cursor| cursor.sequence)
    }
}
