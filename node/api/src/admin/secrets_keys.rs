//! `/admin/secrets-keys`: the keys that encrypt secrets, and the choice of a new one.

use filegrid_auth::{choose_secrets_key, has_secrets_key, secrets_key_uses};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_http::exchange::Exchange;
use serde::Serialize;

use super::{Admin, operator_of};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KeyJson {
    id: String,
    is_current: bool,
    /// Number of secrets in the registry that it has encrypted.
    secrets: usize,
    /// Time in Unix milliseconds at which the last URL expires that a replaced key has encrypted.
    urls_expire_at: Option<i64>,
    /// False if removing it breaks nothing but older backups.
    is_needed: bool,
    /// Nodes whose file lacks it.
    missing_nodes: Vec<String>,
}

impl Admin {
    pub(super) async fn list_secrets_keys(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.json_of(exchange, &Page::whole(self.secrets_keys().await?))
            .await
    }

    /// Lets all nodes encrypt with a key. They encrypt old secrets again after the response.
    pub(super) async fn use_secrets_key(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (id, keys) = (exchange.parameter(0), self.secrets_keys().await?);
        let key = keys.iter().find(|key| key.id == id).ok_or_else(|| {
            Error::NotFound(format!(
                "no node has the secrets key {id}; add it to the file of each node"
            ))
        })?;
        if !key.missing_nodes.is_empty() {
            return Err(Error::Conflict(format!(
                "the secrets key {id} is missing on the nodes {}; add it to their files, and drain those that are gone",
                key.missing_nodes.join(", ")
            )));
        }
        let (registry, secrets) = (self.registrar.current(), self.registrar.secrets());
        if let Some(command) = choose_secrets_key(&registry, secrets, id, clock::now_ms())? {
            self.registrar.submit(command).await?;
            tracing::info!(key = id, operator = operator_of(exchange), "secrets key replaced");
        }
        self.no_content(exchange).await
    }

    async fn secrets_keys(&self) -> Result<Vec<KeyJson>, Error> {
        let mut nodes = self.cluster.nodes().await?;
        nodes.retain(|status| !(status.is_down && status.node.drained));
        let (registry, secrets) = (self.registrar.current(), self.registrar.secrets());
        let keys = secrets_key_uses(&registry, secrets)
            .into_iter()
            .map(|(id, uses)| {
                let missing = nodes.iter().map(|status| status.node.id);
                let missing = missing.filter(|node| !has_secrets_key(&registry, secrets, *node, &id));
                KeyJson {
                    missing_nodes: missing.map(|node| format!("{node:016x}")).collect(),
                    id,
                    is_current: uses.is_current,
                    secrets: uses.sealed_count,
                    urls_expire_at: uses.urls_until_ms,
                    is_needed: uses.is_current
                        || uses.sealed_count > 0
                        || uses.urls_until_ms > Some(clock::now_ms()),
                }
            });
        Ok(keys.collect())
    }
}
