//! `confirm-clock`: tells a node that its clock is right.

use filegrid_common::calendar;
use serde_json::Value;

use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

impl AdminClient {
    /// Lets the node remove by age according to its present time.
    pub(crate) fn confirm_clock(&self) -> Result<CommandOutput, String> {
        let reply = self.post("/admin/clock/confirm")?;
        let time_ms = reply.get("time").and_then(Value::as_i64);
        let time = calendar::rfc3339(time_ms.ok_or("cannot read the reply of the node: it has no time")?);
        Ok(CommandOutput::new(
            format!("the node trusts its clock, which shows {time}\n"),
            reply,
        ))
    }
}
