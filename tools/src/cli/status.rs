//! `filegridctl status`: the whole installation on one screen.

use std::fmt::Write as _;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin_client::{AdminClient, read};
use crate::output::{CommandOutput, size};
use crate::protection::BackupsInfo;

/// Problems that the text lists, so that it fits a screen. `--json` has all.
const SHOWN_MAX_COUNT: usize = 8;

#[derive(Deserialize)]
struct Nodes {
    items: Vec<Node>,
    verdict: Verdict,
    members: Vec<Member>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    node: String,
    is_reachable: bool,
    #[serde(default)]
    is_leaving: bool,
    host_name: Option<String>,
    version: Option<String>,
    free_bytes: Option<u64>,
    total_bytes: Option<u64>,
    alarms: Vec<Alarm>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Alarm {
    text: String,
    #[serde(default)]
    counts_jobs: bool,
    #[serde(default)]
    remedy: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    copies: u32,
    spare_machines: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    id: u64,
    is_reachable: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Jobs {
    items: Vec<Job>,
    unavailable_nodes: Vec<String>,
}

#[derive(Deserialize)]
struct Job {
    kind: String,
    description: String,
    health: Health,
}

#[derive(Deserialize)]
struct Health {
    cause: Option<String>,
    remedy: Option<String>,
}

impl Node {
    fn describe(&self) -> String {
        let Some((free, total)) = self.free_bytes.zip(self.total_bytes) else {
            return format!("{}: no reply", self.node);
        };
        let host = self.host_name.as_deref().unwrap_or_default();
        let version = self.version.as_deref().unwrap_or_default();
        format!(
            "{} on {host}, version {version}: {} of {} are free",
            self.node,
            size(free),
            size(total)
        )
    }

    fn problems(&self, jobs: &Jobs) -> Vec<String> {
        if self.alarms.is_empty() && !self.is_reachable && !self.is_leaving {
            return vec![format!("node {} does not reply; start it", self.node)];
        }
        let describe = |alarm: &Alarm| format!("node {}: {}; {}", self.node, alarm.text, alarm.remedy);
        let is_listed = |alarm: &Alarm| !jobs.items.is_empty() && alarm.counts_jobs;
        self.alarms
            .iter()
            .filter(|alarm| !is_listed(alarm))
            .map(describe)
            .collect()
    }
}

impl Nodes {
    fn describe_copies(&self) -> String {
        let copies = match self.verdict.copies {
            0 => return "some files have no copy on a running node".to_owned(),
            1 => "each file has one copy".to_owned(),
            count => format!("each file has {count} copies"),
        };
        match self.verdict.spare_machines {
            0 => format!("{copies}; no machine may fail"),
            1 => format!("{copies}; one machine may fail"),
            count => format!("{copies}; {count} machines may fail"),
        }
    }

    fn problems(&self, jobs: &Jobs) -> Vec<String> {
        let mut problems: Vec<_> = self.items.iter().flat_map(|node| node.problems(jobs)).collect();
        let silent = self.members.iter().filter(|member| !member.is_reachable);
        problems.extend(silent.map(|member| format!("member {} does not reply; start it", member.id)));
        problems.extend((self.verdict.copies == 0).then(|| self.describe_copies()));
        problems
    }
}

impl Jobs {
    fn describe(&self) -> String {
        match self.items.len() {
            0 if self.unavailable_nodes.is_empty() => "all work".to_owned(),
            0 => "unknown: some nodes do not reply".to_owned(),
            count => format!("{count} with a fault; see filegridctl jobs"),
        }
    }

    fn problems(&self) -> Vec<String> {
        let faults = self.items.iter().map(|job| {
            let cause = job.health.cause.as_deref().unwrap_or_default();
            let remedy = job.health.remedy.as_deref().unwrap_or_default();
            format!("{} {:?}: {cause}; {remedy}", job.kind, job.description)
        });
        let unknown = self.unavailable_nodes.iter();
        faults
            .chain(unknown.map(|node| format!("the jobs of node {node} are unknown")))
            .collect()
    }
}

/// Shows the state.
///
/// A missing backup is mentioned, but is no problem: the operator may take snapshots instead.
pub(super) fn show(client: &AdminClient) -> Result<CommandOutput, String> {
    let nodes_json = client.get("/admin/status")?;
    let backups_json = client.get("/admin/backups")?;
    let jobs_json = client.get("/admin/jobs")?;
    let nodes: Nodes = read(&nodes_json)?;
    let backups: BackupsInfo = read(&backups_json)?;
    let jobs: Jobs = read(&jobs_json)?;
    let mut problems = nodes.problems(&jobs);
    problems.extend(jobs.problems());
    if backups.is_broken() {
        problems.push(format!("backups: {}; see filegridctl backups", backups.verdict()));
    }
    let alarms = match nodes.items.iter().map(|node| node.alarms.len()).sum() {
        0_usize => "none".to_owned(),
        count => count.to_string(),
    };
    let rows = nodes.items.iter().map(|node| ("node", node.describe())).chain([
        ("copies", nodes.describe_copies()),
        ("backups", backups.verdict().to_owned()),
        ("jobs", jobs.describe()),
        ("alarms", alarms),
    ]);
    let mut text = match (problems.is_empty(), backups.is_protected) {
        (false, _) => "Somebody must act.\n\n",
        (true, false) => "Everything runs, but no backup protects the files.\n\n",
        (true, true) => "All is well.\n\n",
    }
    .to_owned();
    // Writing to a String cannot fail.
    for (name, value) in rows {
        let _ = writeln!(text, "{name:9}{value}");
    }
    for (index, problem) in problems.iter().enumerate().take(SHOWN_MAX_COUNT) {
        let _ = writeln!(text, "{}- {problem}", if index == 0 { "\n" } else { "" });
    }
    if let Some(count @ 1..) = problems.len().checked_sub(SHOWN_MAX_COUNT) {
        let _ = writeln!(text, "- and {count} more, which --json lists");
    }
    let field = |json: &Value, name: &str| json.get(name).cloned();
    let json = json!({
        "must_act": !problems.is_empty(), "problems": problems, "nodes": field(&nodes_json, "items"),
        "copies": field(&nodes_json, "verdict"), "members": field(&nodes_json, "members"), "backups": backups_json,
        "jobs": field(&jobs_json, "items"),
    });
    Ok(CommandOutput {
        status: u8::from(!problems.is_empty()),
        ..CommandOutput::new(text, json)
    })
}
