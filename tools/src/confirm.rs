//! `confirm-clock` and `confirm-registry`: let removals continue that wait for the operator's word.

use filegrid_common::calendar;
use serde_json::Value;

use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

impl AdminClient {
    /// Lets all nodes obey a registry that has gone back in time.
    pub(crate) fn confirm_registry(&self) -> Result<CommandOutput, String> {
        let reply = self.post("/admin/registry/confirm")?;
        let count = reply.get("associations").and_then(Value::as_u64).unwrap_or(0);
        let mut text = format!("flows and removals continue for {count} associations\n");
        let unavailable = reply.get("unavailableNodes").and_then(Value::as_array);
        for node in unavailable.into_iter().flatten().filter_map(Value::as_str) {
            text += &format!("warning: node {node} has not replied; repeat this command when it runs\n");
        }
        Ok(CommandOutput::new(text, reply))
    }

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
