//! Comparison of the nodes' rows with the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filegrid_common::registry::{Outcome, RegistryCommand};
use filegrid_meta::cluster_state::ProducerInfo;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::OperatorClient;
use crate::output::CommandOutput;

/// Interval of queries for results, in milliseconds.
const POLL_INTERVAL_MS: u64 = 300;

impl OperatorClient {
    /// Makes nodes compare their rows with the cluster's, and waits for the results.
    ///
    /// Compares all nodes if `nodes` is empty.
    ///
    /// # Errors
    ///
    /// Message with the cause, if a node is unknown or no member replies.
    pub async fn fsck(&self, nodes: &[u64], patience: Duration) -> Result<CommandOutput, String> {
        let deadline = Instant::now() + patience;
        let known = self.producers().await?;
        let mut nodes: BTreeSet<u64> = nodes.iter().copied().collect();
        if nodes.is_empty() {
            nodes.extend(known.producers.iter().map(|of| of.node));
        }
        if nodes.is_empty() {
            return Err("cannot compare rows: the cluster has no node".to_owned());
        }
        let mut asked = BTreeMap::new();
        for node in nodes {
            let outcome = self.propose(&RegistryCommand::Compare { node }).await?;
            if let Outcome::Compare { number } = outcome.map_err(|refusal| refusal.to_string())? {
                asked.insert(node, number);
            }
        }
        loop {
            let told = self.producers().await?;
            let logs = told
                .producers
                .iter()
                .filter_map(|of| Some((of, *asked.get(&of.node)?)));
            let logs: Vec<_> = logs.collect();
            let is_over = logs.iter().all(|(of, number)| has_answered(of, *number));
            if is_over || Instant::now() >= deadline {
                return Ok(report(&logs));
            }
            tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
    }
}

fn has_answered(log: &ProducerInfo, number: u64) -> bool {
    log.known.compared.number >= number
}

fn report(logs: &[(&ProducerInfo, u64)]) -> CommandOutput {
    let (mut text, mut shown) = (String::new(), Vec::<Value>::new());
    let mut failed = false;
    for (of, number) in logs {
        let node = format!("{:016x}", of.node);
        let head = format!("node {node} log {}", of.log);
        if !has_answered(of, *number) {
            failed = true;
            text += &format!("{head}: no result yet; the comparison runs as soon as the node can\n");
            shown.push(json!({ "node": node, "log": of.log, "answered": false }));
            continue;
        }
        let compared = of.known.compared;
        failed |= compared.sent > 0 || compared.lost > 0;
        text += &format!(
            "{head}: {} rows compared, {} sent to the cluster, {} lost\n",
            compared.rows, compared.sent, compared.lost
        );
        shown.push(json!({
            "node": node, "log": of.log, "answered": true, "rows": compared.rows, "sent": compared.sent,
            "lost": compared.lost,
        }));
    }
    CommandOutput {
        text,
        json: json!({ "alike": !failed, "logs": shown }),
        status: u8::from(failed),
    }
}
