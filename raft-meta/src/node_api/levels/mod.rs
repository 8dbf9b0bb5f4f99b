//! Protocol levels of the processes of a cluster, and the check before its version is raised.
//!
//! Each node reports its level to each member once a second. A member replies with its own level, and with the
//! reports that it has. So no particular member has to be upgraded or reachable. Releases before 0.4.0 report
//! nothing: they are identified by the methods that they know and call.
//!
//! The reports are not stored: storing one would be a new command, and the leader may be the last old member.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::RegistryCommand;
use filegrid_common::rpc::{CallError, Destination, Identity, RpcError, Transport, write_json};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::{GROUPS, LEVELS, NODE_LIST, NodeService, NodeStatus, Overview};
use crate::limits::{
    LEVEL_PROBE_TIMEOUT, LEVEL_REPORT_INTERVAL, LEVEL_REPORT_KEPT, LEVEL_REPORT_VALID, PING_TIMEOUT_S,
    RAISE_POLL, RAISE_WAIT,
};
use crate::raft::Client;

const PING_TIMEOUT: Duration = Duration::from_secs(PING_TIMEOUT_S);

/// Reply to [`LEVELS`].
#[derive(Serialize, Deserialize)]
struct MemberReport {
    level: Level,
    /// Cluster version that the member has applied.
    version: Level,
    /// Level of each node, and the age of its report. Nodes that only report get none.
    nodes: BTreeMap<u64, (Level, Duration)>,
    /// Wall clock of the member in Unix milliseconds.
    time_ms: Option<i64>,
}

/// Last report of each node, with its time.
#[derive(Default)]
pub(super) struct NodeReports(Mutex<BTreeMap<u64, (Level, Instant)>>);

impl NodeService {
    /// Keeps a command above the cluster version out of the log, whatever its proposer has checked.
    pub(crate) fn check_level(&self, command: &RegistryCommand) -> Result<(), RpcError> {
        if matches!(command, RegistryCommand::RaiseVersion { .. }) {
            return Ok(());
        }
        // This member may not have applied the raise yet, so the caller should try again.
        check_version(command.min_level(), self.store().registry().cluster_version())
            .map_err(RpcError::NotNow)
    }

    /// Serves [`LEVELS`].
    pub(super) fn exchange_levels(&self, from: &Identity, body: &[u8]) -> Result<Bytes, RpcError> {
        let mut reports = self.levels.0.lock();
        reports.retain(|_, (_, time)| time.elapsed() < LEVEL_REPORT_KEPT);
        let mut nodes = BTreeMap::new();
        if body.is_empty() {
            nodes.extend(
                reports
                    .iter()
                    .map(|(id, (level, time))| (*id, (*level, time.elapsed()))),
            );
        } else {
            let report = from.node_id().zip(serde_json::from_slice::<Level>(body).ok());
            let (node, level) = report
                .ok_or_else(|| RpcError::BadRequest("malformed report of a node's level".to_owned()))?;
            reports.insert(node, (level, Instant::now()));
        }
        write_json(&MemberReport {
            level: Level::OWN,
            version: self.store().registry().cluster_version(),
            nodes,
            time_ms: Some(filegrid_common::clock::now_ms()),
        })
    }
}

/// Reports the level of this node to all members. Never returns.
///
/// After each round, `note_clocks` gets the milliseconds by which the clock of each member is ahead, if it has replied.
pub async fn report_level(client: &Client, note_clocks: impl Fn(&[Option<i64>])) {
    let level = write_json(&Level::OWN).unwrap_or_default();
    loop {
        let members = client.members();
        let reports = members.iter().map(|member| {
            let reply = client.call_member(member, LEVELS, level.clone());
            async {
                let report = read_json::<MemberReport>(LEVEL_REPORT_INTERVAL, reply).await?;
                Some(report.time_ms?.saturating_sub(filegrid_common::clock::now_ms()))
            }
        });
        let round = async { note_clocks(&join_all(reports).await) };
        // Older members refuse the report, and a stopped one gets the next.
        tokio::join!(biased; round, sleep(LEVEL_REPORT_INTERVAL));
    }
}

/// Requests the report of a member, or makes one for a release that has none.
///
/// `None` if it does not reply.
async fn probe(carrier: &dyn Transport, member: &Destination, patience: Duration) -> Option<MemberReport> {
    let report = async {
        match carrier.call(member, LEVELS, Bytes::new()).await {
            Ok(reply) => return serde_json::from_slice(&reply).ok(),
            Err(CallError::Refused(RpcError::BadRequest(_))) => {}
            Err(_) => return None,
        }
        let level = match carrier.call(member, GROUPS, Bytes::new()).await {
            Ok(_) | Err(CallError::Refused(RpcError::NotLeader(_) | RpcError::NotNow(_))) => Level::V0_3,
            Err(CallError::Refused(RpcError::BadRequest(_))) => Level::V0_2,
            Err(_) => return None,
        };
        Some(MemberReport {
            level,
            version: Level::BASE,
            nodes: BTreeMap::new(),
            time_ms: None,
        })
    };
    timeout(patience, report).await.ok()?
}

/// Returns the level of a member; `None` if it does not reply in time.
pub(crate) async fn member_level(
    carrier: &dyn Transport,
    member: &Destination,
    patience: Duration,
) -> Option<Level> {
    Some(probe(carrier, member, patience).await?.level)
}

/// The cluster version, and the level of each process. The operator's API returns it in this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterLevels {
    /// Cluster version.
    pub version: Level,
    /// Voters and learners. A single server has none.
    pub members: Vec<ProcessLevel>,
    /// Nodes, except removed ones that have stopped; `None` if the cluster cannot list them at the moment.
    pub nodes: Option<Vec<ProcessLevel>>,
}

/// A member or node with its level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessLevel {
    /// Number of a member, or the 16 hexadecimal digits of a node.
    pub id: String,
    /// `None` if the process is stopped or unreachable, or is an older node that no probe identifies.
    pub level: Option<Level>,
}

impl ClusterLevels {
    /// Returns the levels of a node with an embedded member.
    #[must_use]
    pub fn of_single_server(version: Level, node: u64) -> Self {
        let (id, level) = (format!("{node:016x}"), Some(Level::OWN));
        Self {
            version,
            members: Vec::new(),
            nodes: Some(vec![ProcessLevel { id, level }]),
        }
    }

    /// Asks the members for their levels and for those of the nodes.
    ///
    /// # Errors
    ///
    /// If no member replies.
    pub async fn read<C: Transport>(client: &Client<C>) -> Result<Self, String> {
        Self::read_reports_since(client, None, PING_TIMEOUT).await
    }

    /// Works like [`Self::read`] while a client waits for a change: a slow member counts as silent.
    ///
    /// # Errors
    ///
    /// If no member replies.
    pub async fn read_quickly<C: Transport>(client: &Client<C>) -> Result<Self, String> {
        Self::read_reports_since(client, None, LEVEL_PROBE_TIMEOUT).await
    }

    /// Works like [`Self::read`]. With a time, earlier reports of nodes do not count.
    async fn read_reports_since<C: Transport>(
        client: &Client<C>,
        since: Option<Instant>,
        patience: Duration,
    ) -> Result<Self, String> {
        let members = current_members(client, patience).await?;
        let age_max = since.map_or(LEVEL_REPORT_VALID, |since| {
            since.elapsed().min(LEVEL_REPORT_VALID)
        });
        let probes = members
            .iter()
            .map(|member| probe(client.transport(), member, patience));
        let (reports, overview, nodes) = tokio::join!(
            biased;
            join_all(probes),
            read_json::<Overview>(patience, client.call_leader(GROUPS, Bytes::new())),
            read_json::<Vec<NodeStatus>>(patience, client.call(NODE_LIST, Bytes::new())),
        );
        // Without such a member, a node of this version looks like one of 0.3.
        let takes_reports = reports.iter().flatten().any(|report| report.level >= Level::V0_4);
        let of_node = |status: &NodeStatus| {
            let id = status.node.id;
            let all = reports
                .iter()
                .flatten()
                .filter_map(|report| report.nodes.get(&id));
            let level = match all.min_by_key(|(_, age)| *age) {
                Some((level, age)) if *age < age_max => Some(*level),
                // It may have stopped a moment ago, and would still look like a running node of an earlier release.
                Some((_, age)) if *age < LEVEL_REPORT_VALID + LEVEL_REPORT_INTERVAL => None,
                last => infer_level(status, overview.as_ref(), last.is_some())
                    .filter(|level| takes_reports || *level < Level::V0_3),
            };
            let is_gone = status.node.is_leaving && level.is_none() && since.is_none_or(has_waited_for_nodes);
            let id = format!("{id:016x}");
            (!is_gone).then_some(ProcessLevel { id, level })
        };
        let of_member = |(member, report): (&Destination, &Option<MemberReport>)| ProcessLevel {
            id: member.member.to_string(),
            level: report.as_ref().map(|report| report.level),
        };
        let versions = reports.iter().flatten().map(|report| report.version);
        Ok(Self {
            version: versions.max().unwrap_or(Level::BASE),
            members: members.iter().zip(&reports).map(of_member).collect(),
            nodes: nodes.map(|nodes| nodes.iter().filter_map(of_node).collect()),
        })
    }

    /// Returns the members and the nodes, each with the word for its kind.
    pub fn processes(&self) -> impl Iterator<Item = (&'static str, &ProcessLevel)> {
        let members = self.members.iter().map(|member| ("member", member));
        members.chain(self.nodes.iter().flatten().map(|node| ("node", node)))
    }

    /// Names the processes that are known to be below a level; `None` if there are none.
    #[must_use]
    pub fn name_older(&self, needed: Level) -> Option<String> {
        list(self.processes().filter_map(|(kind, process)| {
            let level = process.level.filter(|level| *level < needed)?;
            Some(format!("{kind} {} still runs version {level}", process.id))
        }))
    }

    /// Names the processes whose level is unknown; `None` if there are none.
    #[must_use]
    pub fn name_unknown(&self) -> Option<String> {
        let unknown = self.processes().filter(|(_, process)| process.level.is_none());
        let names =
            unknown.map(|(kind, process)| format!("{kind} {} does not report its version", process.id));
        list(
            names.chain(
                self.nodes
                    .is_none()
                    .then(|| "the members cannot list the nodes".to_owned()),
            ),
        )
    }
}

fn list(texts: impl Iterator<Item = String>) -> Option<String> {
    Some(texts.collect::<Vec<_>>().join(", ")).filter(|all| !all.is_empty())
}

/// Returns true if each running node has had the time to report.
fn has_waited_for_nodes(since: Instant) -> bool {
    since.elapsed() >= RAISE_WAIT
}

/// Identifies a node that does not report its level.
///
/// Only those of 0.3 request overviews, if they have a relay.
fn infer_level(status: &NodeStatus, overview: Option<&Overview>, has_ever_reported: bool) -> Option<Level> {
    let overview = overview?;
    if overview.running.contains(&status.node.id) {
        return Some(Level::V0_3);
    }
    // For some seconds, a node of 0.3 that has stopped looks the same.
    let is_running = !status.is_down && !status.node.relay.is_empty();
    (is_running && overview.replication.is_none() && !has_ever_reported).then_some(Level::V0_2)
}

/// Returns the members as the best-informed one knows them.
///
/// A configuration may lack some, or have removed ones.
async fn current_members<C: Transport>(
    client: &Client<C>,
    patience: Duration,
) -> Result<Vec<Destination>, String> {
    let known = client.members();
    let statuses = join_all(
        known
            .iter()
            .map(|member| timeout(patience, client.status(member))),
    )
    .await;
    let statuses = statuses.into_iter().flatten().flatten();
    let best = statuses.max_by_key(|status| (status.leader.is_some(), status.term, status.entries));
    let mut members = best
        .ok_or("no member of the metadata cluster replies")?
        .destinations();
    // The configured address is the one that this process can reach.
    for member in &mut members {
        if let Some(configured) = known.iter().find(|other| other.member == member.member) {
            member.clone_from(configured);
        }
    }
    Ok(members)
}

async fn read_json<T: DeserializeOwned>(
    patience: Duration,
    call: impl Future<Output = Result<Bytes, CallError>>,
) -> Option<T> {
    serde_json::from_slice(&timeout(patience, call).await.ok()?.ok()?).ok()
}

/// Checks that the cluster version allows a command that needs a level.
///
/// # Errors
///
/// Tells the operator to raise the version.
pub fn check_version(needed: Level, version: Level) -> Result<(), String> {
    if needed <= version {
        return Ok(());
    }
    Err(format!(
        "cannot make this change: it needs the cluster version {needed}, which is still {version}; upgrade all \
         members and nodes, then run `filegridctl cluster raise-version`"
    ))
}

/// Checks that each process has a level, so that the cluster version may be raised to it.
///
/// Only reports from after the call count: a node may have been rolled back since its last one.
///
/// # Errors
///
/// Names the processes that are older, or else those whose level is unknown.
pub async fn check_raise<C: Transport>(client: &Client<C>, level: Level) -> Result<(), String> {
    let since = Instant::now();
    let refusal = |cause: &str| format!("cannot raise the cluster version to {level}: {cause}");
    loop {
        let is_last = has_waited_for_nodes(since);
        let levels = ClusterLevels::read_reports_since(client, Some(since), PING_TIMEOUT).await;
        if levels.is_err() && !is_last {
            // Members that are starting or busy get as much time as the nodes.
            sleep(RAISE_POLL).await;
            continue;
        }
        let levels = levels.map_err(|cause| refusal(&cause))?;
        let is_old = |member: &ProcessLevel| member.level.is_some_and(|own| own < level);
        match (levels.name_older(level), levels.name_unknown()) {
            _ if levels.version >= level => return Ok(()),
            (None, None) => return Ok(()),
            // A member that has just started lacks the reports of nodes, which then look older than they are.
            (Some(older), _) if is_last || levels.members.iter().any(is_old) => {
                return Err(refusal(&format!("{older}; upgrade all members and nodes first")));
            }
            (None, Some(unknown)) if is_last => {
                return Err(refusal(&format!(
                    "{unknown}; start or upgrade each process, or remove one that is gone for good"
                )));
            }
            _ => sleep(RAISE_POLL).await,
        }
    }
}

#[cfg(test)]
mod tests;
