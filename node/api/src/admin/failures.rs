//! `/admin/failures`: recent failed logins and operations on all nodes.

use std::cmp::Reverse;

use filegrid_base::access_log::{RecentFailure, recent_failures};
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use serde::Serialize;
use serde_json::Value;

use super::Admin;
use super::other_nodes::ClusterPage;
use crate::limits::ADMIN_PAGE_MAX_COUNT;

#[derive(Serialize)]
struct FailureJson<'a> {
    node: &'a str,
    #[serde(flatten)]
    failure: &'a RecentFailure,
}

impl Admin {
    /// Lists the newest failures first. Older ones are in the access log, so there is only one page.
    pub(super) async fn list_failures(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let mut all: ClusterPage = self.items_of_other_nodes(exchange, self.other_processes()).await;
        let node = self.node_id();
        for failure in &recent_failures() {
            let json = FailureJson { node: &node, failure };
            // It has nothing that JSON cannot express.
            all.items.push(serde_json::to_value(json).unwrap_or_default());
        }
        all.items
            .sort_by_key(|failure| Reverse(failure.get("failedAt").and_then(Value::as_i64)));
        all.items.truncate(ADMIN_PAGE_MAX_COUNT);
        self.json_of(exchange, &all).await
    }
}
