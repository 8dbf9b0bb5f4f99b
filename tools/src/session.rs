//! Commands for the sessions and recent failures of clients.

use std::fmt::Write as _;

use filegrid_common::clock::now_ms;
use filegrid_tree::AssociationId;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::admin_client::{AdminClient, Page, read};
use crate::output::CommandOutput;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SessionInfo {
    id: String,
    node: String,
    protocol: String,
    association_key: Option<AssociationId>,
    user: String,
    client_address: String,
    started_at: i64,
    operation: Option<String>,
    path: Option<String>,
    bytes: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct FailureInfo {
    node: String,
    failed_at: i64,
    request_id: String,
    protocol: String,
    operation: String,
    user: String,
    client_address: String,
    path: String,
    reason: String,
}

impl AdminClient {
    /// Lists the sessions and long requests on all nodes.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_sessions(&self) -> Result<CommandOutput, String> {
        let now_ms = now_ms();
        let page = self.list_all("/admin/sessions")?;
        output("sessions", &page, |session: &SessionInfo| {
            session_line(session, now_ms)
        })
    }

    /// Ends a session or request.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_sessions`], and if no node has the session.
    pub fn end_session(&self, id: &str) -> Result<CommandOutput, String> {
        self.delete(&format!("/admin/sessions/{id}"))?;
        let json = json!({ "id": id, "ended": true });
        Ok(CommandOutput::new(format!("session {id} ends\n"), json))
    }

    /// Lists recent failed logins and operations on all nodes, the newest first.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_sessions`].
    pub fn list_failures(&self) -> Result<CommandOutput, String> {
        let now_ms = now_ms();
        let page = self.list_all("/admin/failures")?;
        output("failures", &page, |failure: &FailureInfo| {
            failure_line(failure, now_ms)
        })
    }
}

/// Returns the output for a list of the whole cluster, which JSON shows under `name`.
fn output<T: DeserializeOwned>(
    name: &str,
    page: &Page,
    line: impl Fn(&T) -> String,
) -> Result<CommandOutput, String> {
    let mut text = String::new();
    for item in &page.items {
        text += &line(&read(item)?);
    }
    for node in &page.unavailable_nodes {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "node {node} does not reply: its {name} are missing");
    }
    let json = json!({ name: page.items, "unavailable_nodes": page.unavailable_nodes });
    Ok(CommandOutput::new(text, json))
}

fn session_line(session: &SessionInfo, now_ms: i64) -> String {
    let mut text = format!(
        "{} {} {}",
        session.id,
        session.protocol,
        or_unknown(&session.user)
    );
    // Writing to a String cannot fail.
    if let Some(association) = session.association_key {
        let _ = write!(text, " of association {association}");
    }
    let _ = write!(
        text,
        " from {}, node {}, {} s, {} bytes, {}",
        session.client_address,
        session.node,
        seconds(session.started_at, now_ms),
        session.bytes,
        session.operation.as_deref().unwrap_or("idle")
    );
    if let Some(path) = &session.path {
        let _ = write!(text, " {}", or_unknown(path));
    }
    text + "\n"
}

fn failure_line(failure: &FailureInfo, now_ms: i64) -> String {
    let mut text = format!(
        "{} s ago, {} {}",
        seconds(failure.failed_at, now_ms),
        failure.protocol,
        failure.operation
    );
    if !failure.path.is_empty() {
        // Writing to a String cannot fail.
        let _ = write!(text, " {}", failure.path);
    }
    text + &format!(
        " by {} from {}, node {}, request {}: {}\n",
        or_unknown(&failure.user),
        failure.client_address,
        failure.node,
        failure.request_id,
        or_unknown(&failure.reason)
    )
}

fn or_unknown(text: &str) -> &str {
    if text.is_empty() { "unknown" } else { text }
}

fn seconds(since_ms: i64, now_ms: i64) -> i64 {
    (now_ms - since_ms).max(0) / 1000
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn lines_show_transfers_and_escape_texts_of_clients() {
        let mut session = json!({
            "id": "00000000000000ab", "node": "00c0ffee00c0ffee", "protocol": "FTP", "associationKey": null,
            "user": "an\nna", "clientAddress": "192.0.2.7", "startedAt": 1000, "operation": null, "path": null,
            "bytes": 5,
        });
        let line = |session: &Value| session_line(&read(session).unwrap(), 6500);
        let start = "00000000000000ab FTP an\\nna from 192.0.2.7, node 00c0ffee00c0ffee, 5 s, 5 bytes, ";
        assert_eq!(line(&session), format!("{start}idle\n"));
        session["operation"] = "upload".into();
        session["path"] = "/in/a.pdf".into();
        assert_eq!(line(&session), format!("{start}upload /in/a.pdf\n"));
    }

    #[test]
    fn nodes_that_do_not_reply_are_named() {
        let failure = json!({
            "node": "00c0ffee00c0ffee", "failedAt": 1000, "requestId": "00000000000000ab", "protocol": "SFTP",
            "operation": "login", "associationKey": null, "user": "anna", "clientAddress": "192.0.2.7", "path": "",
            "status": null, "reason": "the name or the password is not valid",
        });
        let page = json!({"items": [failure], "cursor": null, "unavailableNodes": ["00000000000000ff"]});
        let line = |failure: &FailureInfo| failure_line(failure, 3000);
        let shown = output("failures", &read(&page).unwrap(), line).unwrap();
        assert_eq!(
            shown.text,
            "2 s ago, SFTP login by anna from 192.0.2.7, node 00c0ffee00c0ffee, request 00000000000000ab: the name or \
             the password is not valid\nnode 00000000000000ff does not reply: its failures are missing\n"
        );
        assert_eq!(shown.json["failures"][0]["user"], "anna");
    }
}
