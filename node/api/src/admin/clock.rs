//! `/admin/clock/confirm`: the operator vouches for the clock of this node.

use filegrid_base::error::Error;
use filegrid_base::{clock, trusted_clock};
use filegrid_http::exchange::Exchange;
use serde_json::json;

use super::Admin;

impl Admin {
    pub(super) async fn confirm_clock(&self, exchange: &mut Exchange) -> Result<(), Error> {
        trusted_clock::confirm().map_err(|doubt| Error::Conflict(doubt.to_string()))?;
        let time = clock::now_ms();
        tracing::info!(wall_ms = time, "an operator has confirmed the clock");
        self.json_of(exchange, &json!({ "time": time })).await
    }
}
