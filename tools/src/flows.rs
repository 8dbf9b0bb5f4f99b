//! Commands for flows.

use std::fmt::Write as _;

use serde_json::Value;

use crate::admin_client::AdminClient;
use crate::history::text_at;
use crate::output::CommandOutput;

impl AdminClient {
    /// Lists the flows of all associations, with the numbers of their unfinished jobs.
    pub(crate) fn list_flows(&self) -> Result<CommandOutput, String> {
        let (all, mut text) = (self.list("/admin/flows")?, String::new());
        for flow in &all {
            let place = |side: &str| {
                let path = Value::from(text_at(flow, &format!("/{side}/path")));
                let target = flow.pointer(&format!("/{side}/target")).and_then(Value::as_str);
                target.map_or_else(|| path.to_string(), |target| format!("{path} at {target}"))
            };
            let counts = ["waiting", "running", "failed", "uncertain"]
                .into_iter()
                .filter_map(|state| {
                    let count = flow.pointer(&format!("/status/{state}"))?;
                    Some(format!("{count} {state}"))
                });
            let troubles = [("stoppedReason", "stopped"), ("lastError", "error")]
                .into_iter()
                .filter_map(|(field, title)| {
                    let cause = flow
                        .pointer(&format!("/status/{field}"))
                        .filter(|cause| cause.is_string())?;
                    Some(format!("{title}: {cause}"))
                });
            let state = counts.chain(troubles).collect::<Vec<_>>().join(", ");
            let state = if state.is_empty() {
                "its node does not reply"
            } else {
                &state
            };
            let (id, association) = (text_at(flow, "/id"), text_at(flow, "/associationKey"));
            let _ = writeln!(
                text,
                "{id}  {} to {}  {state}  association {association}",
                place("from"),
                place("to")
            );
        }
        Ok(CommandOutput::new(text, all.into()))
    }
}
