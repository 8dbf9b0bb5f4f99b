//! Asks if a machine may stop, and waits until it may.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use filegrid_common::config_loader::INSTALLED;
use filegrid_common::text_file;
use filegrid_common::threads::new_runtime;
use filegrid_meta::node_api::{StopAnswer, StopVerdict};
use filegrid_transfer::network::ClientNetwork;
use serde_json::json;
use tokio::time::{Instant, sleep};
use ureq::Agent;

use crate::admin_client::{AdminClient, read};
use crate::output::CommandOutput;

/// Pause between two checks.
const POLL_PAUSE: Duration = Duration::from_millis(500);
/// Time for a check on a metrics port. The process may wait three times for silent members.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// Exit status for a cost that no waiting removes. 2 is that of wrong arguments.
const STATUS_AT_A_COST: u8 = 3;
/// Configurations of the installed programs, each with its default for `metrics`.
const LOCAL_PROGRAMS: [(&str, &str); 3] = [
    ("filegrid.toml", "127.0.0.1:9100"),
    ("member/filegrid-meta.toml", "127.0.0.1:9101"),
    ("filegrid-meta.toml", "127.0.0.1:9101"),
];

impl AdminClient {
    /// Asks the configured node if the machine of a node may stop.
    pub(crate) fn may_stop(&self, node: u64, is_node_only: bool) -> Result<StopVerdict, String> {
        read(&self.get(&format!(
            "/admin/nodes/{node:016x}/may-stop?nodeOnly={is_node_only}"
        ))?)
    }
}

/// Returns the addresses of the metrics ports that the configurations on this machine specify.
pub(crate) fn local_addresses() -> Vec<String> {
    let address = |(file, default): (&str, &str)| {
        let text = text_file::read(&Path::new(INSTALLED).join(file)).ok()?;
        let settings: toml::Table = text.parse().ok()?;
        let address = settings
            .get("metrics")
            .map_or(Some(default), toml::Value::as_str)?;
        address.contains(':').then(|| address.to_owned())
    };
    LOCAL_PROGRAMS.into_iter().filter_map(address).collect()
}

/// Asks the first process that replies on its metrics port if its machine may stop.
pub(crate) fn ask_process(addresses: &[String], is_node_only: bool) -> Result<StopVerdict, String> {
    let config = Agent::config_builder().timeout_global(Some(CHECK_TIMEOUT));
    let agent = ClientNetwork::default().agent(config);
    let mut cause = format!("{INSTALLED} has no readable configuration with a metrics port");
    for address in addresses {
        let request = agent.get(format!("http://{address}/may-stop?nodeOnly={is_node_only}"));
        let response = request.header("Accept", "application/json").call();
        cause = match response.and_then(|mut response| response.body_mut().read_to_string()) {
            Ok(text) => match serde_json::from_str(&text).ok().and_then(|json| read(&json).ok()) {
                Some(verdict) => return Ok(verdict),
                None => format!("{address} is not the metrics port of version 0.4.0 or later"),
            },
            Err(error) => format!("{address} does not reply ({error})"),
        };
    }
    Err(format!(
        "cannot ask a process of this machine: {cause}; name a NODE or a --member"
    ))
}

/// Repeats a check until `is_final` accepts its verdict, at most for `patience`.
///
/// Returns the last verdict.
pub(crate) fn repeat(
    patience: Duration,
    check: impl Fn() -> Result<StopVerdict, String>,
    is_final: impl Fn(&StopVerdict) -> bool,
) -> Result<StopVerdict, String> {
    let (begun, runtime) = (Instant::now(), new_runtime()?);
    loop {
        let verdict = check()?;
        if is_final(&verdict) || begun.elapsed() >= patience {
            return Ok(verdict);
        }
        runtime.block_on(async { sleep(POLL_PAUSE).await });
    }
}

/// Waits until a drained node has no primary. `check` must ask for that node alone.
pub(crate) fn wait_for_primaries(
    patience: Duration,
    check: impl Fn() -> Result<StopVerdict, String>,
) -> Result<(), String> {
    let has_settled = |verdict: &StopVerdict| {
        let reasons = verdict.reasons.iter();
        let fixed = reasons
            .filter(|reason| reason.code == "last_copy" && reason.is_lasting)
            .count();
        verdict.primaries.is_some_and(|count| count <= fixed)
    };
    let verdict = repeat(patience, check, has_settled)?;
    if verdict.primaries == Some(0) {
        return Ok(());
    }
    let cause = reasons_of(&verdict).unwrap_or_else(|| "their backups may be drained too".to_owned());
    Err(format!(
        "the node is drained, but not all its primaries have moved: {cause}"
    ))
}

/// Returns the reasons of a verdict in one line; `None` if there are none.
pub(crate) fn reasons_of(verdict: &StopVerdict) -> Option<String> {
    let texts = verdict.reasons.iter().map(|reason| reason.text.clone());
    texts.reduce(|all, next| format!("{all}; {next}"))
}

pub(crate) fn show(verdict: &StopVerdict) -> CommandOutput {
    let nodes = verdict.nodes.iter().map(|id| format!("node {id}"));
    let processes = nodes.chain(verdict.members.iter().map(|id| format!("member {id}")));
    let processes = processes.reduce(|all, next| format!("{all} and {next}"));
    let processes = processes.unwrap_or_else(|| "the machine".to_owned());
    let (status, answer) = match verdict.answer() {
        StopAnswer::Yes => (0, "may stop"),
        StopAnswer::NotNow => (1, "should not stop now:"),
        StopAnswer::AtACost => (
            STATUS_AT_A_COST,
            "can stop only at a cost, and waiting does not help:",
        ),
    };
    let mut text = format!("{processes} {answer}\n");
    for reason in &verdict.reasons {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "- {}", reason.text);
    }
    CommandOutput {
        status,
        ..CommandOutput::new(text, json!(verdict))
    }
}
