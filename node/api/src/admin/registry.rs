//! `/admin/registry/confirm`: the operator accepts a registry that has gone back in time.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_http::exchange::Exchange;
use serde::{Deserialize, Serialize};

use super::Admin;
use super::other_nodes::read_reply;
use crate::internal;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConfirmedJson {
    /// Greatest number of associations that have waited on one node.
    associations: usize,
    unavailable_nodes: Vec<String>,
}

impl Admin {
    pub(super) async fn confirm_registry(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let registry = Arc::clone(self.registrar.registry());
        let associations = uring::call_blocking(move || registry.confirm_rollback())
            .await
            .map_err(internal)?;
        let mut confirmed = ConfirmedJson {
            associations,
            unavailable_nodes: Vec::new(),
        };
        for (node, response) in self
            .ask_other_nodes(exchange, "POST", self.other_processes())
            .await
        {
            match read_reply::<ConfirmedJson>(node, response) {
                Some(other) => confirmed.associations = confirmed.associations.max(other.associations),
                None => confirmed.unavailable_nodes.push(format!("{node:016x}")),
            }
        }
        self.json_of(exchange, &confirmed).await
    }
}
