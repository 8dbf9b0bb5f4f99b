//! Options of `filegridctl node may-stop` and `node drain`, which ask the same question.

use std::time::Duration;

use clap::Args;
use filegrid_common::config_loader::variables;
use filegrid_common::safe_text::escape_lines;
use filegrid_meta::node_api::{Machine, StopAnswer, StopVerdict, Survey};
use serde_json::json;

use super::{Cli, node_id, node_number};
use crate::admin_client::AdminClient;
use crate::output::{CommandOutput, joined};
use crate::{may_stop, settings};

// Doc comments on these structs would replace the help texts of the commands.

#[derive(Debug, Args)]
pub(super) struct MayStop {
    /// Node ID, 16 hexadecimal digits. All nodes and members on its host are taken to stop too.
    #[arg(value_name = "NODE", value_parser = node_number)]
    node: Option<u64>,
    /// Member ID, for a machine without a node. Needs the operator's certificate.
    #[arg(long, value_name = "ID")]
    member: Option<u64>,
    /// Only the node stops; the other processes on its host keep running.
    #[arg(long, conflicts_with = "member")]
    node_only: bool,
    /// Ask the node or member with this metrics port about its own machine.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["node", "member"])]
    metrics: Option<String>,
    /// Maximum time to wait until the machine may stop.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u64,
}

#[derive(Debug, Args)]
pub(super) struct Drain {
    /// Node ID, 16 hexadecimal digits.
    id: String,
    /// Change nothing unless `node may-stop` says yes.
    #[arg(long)]
    if_safe: bool,
    /// Check a stop of the node alone, not of its whole machine.
    #[arg(long)]
    node_only: bool,
    /// Wait at most so long until the node has no primary.
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u64>,
}

impl MayStop {
    pub(super) fn run(&self, cli: &Cli) -> Result<CommandOutput, String> {
        let machine = Machine {
            node: self.node,
            member: self.member,
            is_whole: !self.node_only,
        };
        let check = || match (&self.metrics, self.node.or(self.member)) {
            (Some(address), _) => may_stop::ask_process(std::slice::from_ref(address), self.node_only),
            (None, None) => may_stop::ask_process(&may_stop::local_addresses(), self.node_only),
            (None, Some(_)) => ask_cluster(cli, machine),
        };
        let is_final = |verdict: &StopVerdict| verdict.answer() != StopAnswer::NotNow;
        let verdict = may_stop::repeat(Duration::from_secs(self.wait), check, is_final)?;
        Ok(may_stop::show(&verdict))
    }
}

impl Drain {
    pub(super) fn run(&self, cli: &Cli) -> Result<CommandOutput, String> {
        let (id, node) = (node_id(&self.id)?, Some(node_number(&self.id)?));
        let client = AdminClient::of_node_or_members(cli.config.as_deref())?;
        let machine = |is_whole| Machine {
            node,
            member: None,
            is_whole,
        };
        // A node of version 0.3 cannot answer, and must be drained all the same.
        let verdict = ask_cluster(cli, machine(!self.node_only)).unwrap_or_else(StopVerdict::unknown);
        if let Some(reasons) = may_stop::reasons_of(&verdict).filter(|_| self.if_safe) {
            return Err(format!(
                "cannot drain node {id} safely: {reasons}; nothing was changed"
            ));
        }
        let mut output = client.drain(&id, true)?;
        // With --json, programs parse standard error as one object.
        for reason in verdict.reasons.iter().filter(|_| !cli.json) {
            crate::output::tell(&format!(
                "filegridctl: warning about a stop: {}",
                escape_lines(&reason.text)
            ));
        }
        output.json = joined(
            output.json,
            &json!({ "mayStop": verdict.may_stop, "reasons": verdict.reasons }),
        );
        if let Some(wait_s) = self.wait {
            may_stop::wait_for_primaries(Duration::from_secs(wait_s), || ask_cluster(cli, machine(false)))?;
            output.text += &format!("node {id} has no primary\n");
        }
        Ok(output)
    }
}

/// Asks the configured node, or the members if no node can answer.
fn ask_cluster(cli: &Cli, machine: Machine) -> Result<StopVerdict, String> {
    let config = cli.config.as_deref();
    if let (Some(node), None) = (machine.node, machine.member) {
        let client = AdminClient::of_node_or_members(config)?;
        if client.members().is_none() {
            let verdict = client.may_stop(node, !machine.is_whole);
            if verdict.is_ok() || !settings::has_credentials(config, variables())? {
                return verdict;
            }
        }
    }
    cli.with_client(async |operator| Survey::read(&operator.client).await.may_stop(machine))
}
