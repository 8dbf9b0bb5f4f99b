//! `filegridctl secrets-key`.

use clap::Subcommand;
use filegrid_common::calendar;
use serde::Deserialize;
use serde_json::json;

use crate::admin_client::{AdminClient, list_output};
use crate::output::CommandOutput;

const KEYS: &str = "/admin/secrets-keys";

#[derive(Debug, Subcommand)]
pub(super) enum SecretsKey {
    /// List the keys that the nodes have, and show which are needed.
    List,
    /// Encrypt with another key from now on, and encrypt all stored secrets again. All nodes must have it.
    Use {
        /// ID in the list.
        #[arg(value_parser = key_id)]
        id: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyInfo {
    id: String,
    is_current: bool,
    secrets: u64,
    urls_expire_at: Option<i64>,
    is_needed: bool,
    missing_nodes: Vec<String>,
}

impl SecretsKey {
    pub(super) fn run(&self, client: &AdminClient) -> Result<CommandOutput, String> {
        match self {
            Self::List => list_output(client.list(KEYS)?, describe),
            Self::Use { id } => {
                client.post(&format!("{KEYS}/{id}/use"))?;
                let text = format!("the nodes encrypt with the key {id} from now on\n");
                Ok(CommandOutput::new(text, json!({ "id": id, "isCurrent": true })))
            }
        }
    }
}

fn describe(key: &KeyInfo) -> String {
    let state = match key.urls_expire_at {
        _ if key.is_current => "current".to_owned(),
        _ if key.secrets > 0 => "needed".to_owned(),
        Some(time_ms) if key.is_needed => format!("needed for URLs until {}", calendar::in_seconds(time_ms)),
        Some(_) => "not needed".to_owned(),
        None => "unused".to_owned(),
    };
    let nodes = match key.missing_nodes.as_slice() {
        [] => "on all nodes".to_owned(),
        missing => format!("missing on {}", missing.join(", ")),
    };
    format!("{}: {state}, {} secrets, {nodes}\n", key.id, key.secrets)
}

fn key_id(text: &str) -> Result<String, String> {
    let is_id = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    // The text may be the key itself, which must not reach the node's log.
    is_id
        .then(|| text.to_ascii_lowercase())
        .ok_or_else(|| "expected the 8 hexadecimal digits in the list".to_owned())
}
