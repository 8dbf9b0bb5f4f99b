//! The command for the OpenPGP keys of flows.

use std::fmt::Write as _;

use filegrid_common::calendar;
use serde_json::Value;

use crate::admin_client::AdminClient;
use crate::history::text_at;
use crate::output::CommandOutput;

impl AdminClient {
    /// Lists the OpenPGP keys of all associations, with their expiry.
    pub(crate) fn list_pgp_keys(&self) -> Result<CommandOutput, String> {
        let (all, mut text) = (self.list("/admin/keys")?, String::new());
        for key in &all {
            let is = |field| key.get(field).and_then(Value::as_bool) == Some(true);
            let part = if is("hasSecret") { "secret" } else { "public" };
            let state = match key.get("expiresAt").and_then(Value::as_i64) {
                _ if !is("enabled") => "disabled".to_owned(),
                Some(time_ms) => format!("expires {}", calendar::rfc3339(time_ms)),
                None => "does not expire".to_owned(),
            };
            let [id, fingerprint, association] =
                ["/id", "/fingerprint", "/associationKey"].map(|field| text_at(key, field));
            let name = Value::from(text_at(key, "/name"));
            let _ = writeln!(
                text,
                "{id}  {name}  {fingerprint}  {part}  {state}  association {association}"
            );
        }
        Ok(CommandOutput::new(text, all.into()))
    }
}
