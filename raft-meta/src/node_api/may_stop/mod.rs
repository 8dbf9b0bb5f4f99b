//! The answer to "may this machine stop now?", for commands, health checks and packages. Pure.

use std::collections::BTreeSet;

use filegrid_common::registry::{Group, MovePhase};
use serde::{Deserialize, Serialize};

use super::survey::NEW_LEADER;
use super::{Activity, Overview, Survey};

/// Processes that would stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Machine {
    /// ID of its node.
    pub node: Option<u64>,
    /// ID of its member.
    pub member: Option<u64>,
    /// True if all other nodes and members whose addresses have the same host stop too.
    pub is_whole: bool,
}

/// Fact that speaks against a stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopReason {
    /// `last_copy`, `missing_files`, `min_in_sync`, `catch_up`, `majority`, `move` or `unknown`.
    pub code: String,
    /// Sentence for the operator.
    pub text: String,
    /// True if it follows from the size or the settings of the cluster, so that waiting does not help.
    pub is_lasting: bool,
}

/// Result of the check. The APIs and `filegridctl` return it in this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopVerdict {
    /// True if there are no reasons.
    pub may_stop: bool,
    /// Everything that speaks against a stop.
    pub reasons: Vec<StopReason>,
    /// IDs of the nodes that were taken to stop.
    pub nodes: Vec<String>,
    /// IDs of the members that were taken to stop.
    pub members: Vec<u64>,
    /// Number of groups whose primary is on those nodes; `None` if that is unknown.
    pub primaries: Option<usize>,
}

/// Summary of a [`StopVerdict`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopAnswer {
    /// The stop costs clients nothing.
    Yes,
    /// A later stop costs less, or nobody knows.
    NotNow,
    /// The stop has a cost that no waiting removes.
    AtACost,
}

impl StopVerdict {
    /// Returns the verdict for a cluster whose state is unknown for a cause.
    #[must_use]
    pub fn unknown(cause: impl std::fmt::Display) -> Self {
        let text = format!("nobody knows what a stop would cost, because {cause}");
        Self {
            may_stop: false,
            reasons: vec![reason("unknown", text, false)],
            nodes: Vec::new(),
            members: Vec::new(),
            primaries: None,
        }
    }

    /// Returns the summary.
    #[must_use]
    pub fn answer(&self) -> StopAnswer {
        if self.may_stop {
            StopAnswer::Yes
        } else if self.reasons.iter().all(|reason| reason.is_lasting) {
            StopAnswer::AtACost
        } else {
            StopAnswer::NotNow
        }
    }

    /// Returns the body of a health check: `ok`, or a line for each reason.
    #[must_use]
    pub fn lines(&self) -> String {
        let texts = self.reasons.iter().map(|reason| reason.text.as_str());
        let lines = texts.chain(self.may_stop.then_some("ok"));
        lines.map(|line| line.to_owned() + "\n").collect()
    }
}

impl Survey {
    /// Decides if a machine may stop now.
    ///
    /// # Ensures
    ///
    /// After a stop that it allows, each group with a replica in sync on the machine has `min_in_sync` running replicas
    /// in sync elsewhere. If a voter stops, the members keep their majority.
    ///
    /// # Errors
    ///
    /// A message if the cluster has no such node or member.
    pub fn may_stop(&self, machine: Machine) -> Result<StopVerdict, String> {
        let overview = match &self.overview {
            Ok(overview) if overview.is_partial => return Ok(StopVerdict::unknown(NEW_LEADER)),
            Ok(overview) => overview,
            Err(cause) => return Ok(StopVerdict::unknown(cause)),
        };
        let (nodes, members) = self.processes_of(overview, machine)?;
        let stop = Stop {
            overview,
            nodes: &nodes,
        };
        let mut reasons: Vec<_> = nodes
            .iter()
            .filter_map(|node| stop.without_group(*node))
            .collect();
        reasons.extend(overview.groups.values().filter_map(|group| stop.of_group(group)));
        reasons.extend(stop.of_moves());
        reasons.extend(
            self.voters
                .iter()
                .find_map(|voters| self.of_majority(voters, &members)),
        );
        let groups = overview.groups.values();
        Ok(StopVerdict {
            may_stop: reasons.is_empty(),
            reasons,
            primaries: Some(groups.filter(|group| nodes.contains(&group.primary)).count()),
            nodes: nodes.iter().map(|node| format!("{node:016x}")).collect(),
            members: members.into_iter().collect(),
        })
    }

    /// Returns the nodes and the members of a machine.
    fn processes_of(
        &self,
        overview: &Overview,
        machine: Machine,
    ) -> Result<(BTreeSet<u64>, BTreeSet<u64>), String> {
        let mut hosts = BTreeSet::new();
        if let Some(id) = machine.node {
            let node = overview.nodes.get(&id);
            let node = node.ok_or_else(|| format!("the node {id:016x} does not exist"))?;
            hosts.extend(host_of(&node.relay));
        }
        if let Some(id) = machine.member {
            let member = self.members.iter().find(|member| member.id == id);
            let member = member.ok_or_else(|| format!("the member {id} does not exist"))?;
            hosts.extend(host_of(&member.address));
        }
        let is_here =
            |address: &str| machine.is_whole && host_of(address).is_some_and(|host| hosts.contains(&host));
        // A removed node may have left its address to another one.
        let is_gone = |id: u64| overview.is_leaving(id) && !overview.running.contains(&id);
        let nodes = overview
            .nodes
            .values()
            .filter(|node| is_here(&node.relay) && !is_gone(node.id));
        let members = self.members.iter().filter(|member| is_here(&member.address));
        Ok((
            nodes.map(|node| node.id).chain(machine.node).collect(),
            members.map(|member| member.id).chain(machine.member).collect(),
        ))
    }

    fn of_majority(&self, voters: &BTreeSet<u64>, stopping: &BTreeSet<u64>) -> Option<StopReason> {
        let named = list("member", voters.intersection(stopping).map(u64::to_string))?;
        let is_current = |id: &u64| {
            let mut members = self.members.iter();
            members.any(|member| member.id == *id && member.activity == Activity::Current)
        };
        let (current, missing): (Vec<u64>, Vec<u64>) =
            voters.difference(stopping).copied().partition(is_current);
        let needed = voters.len() / 2 + 1;
        if current.len() >= needed {
            return None;
        }
        let is_lasting = current.len() + missing.len() < needed;
        let text = match list("member", missing.iter().map(u64::to_string)) {
            Some(missing) if !is_lasting => {
                format!("the members would lose their majority without {named}, since they lack {missing}")
            }
            _ => format!(
                "the members have no majority without {named}: meanwhile no group fails over, accounts cannot \
                 change, and logins fail after metadata_cut_off_s; stop the node of this machine before its member, \
                 so that the other nodes go on serving"
            ),
        };
        Some(reason("majority", text, is_lasting))
    }
}

/// Stop of some nodes.
struct Stop<'a> {
    overview: &'a Overview,
    nodes: &'a BTreeSet<u64>,
}

impl Stop<'_> {
    fn is_left(&self, node: u64) -> bool {
        !self.nodes.contains(&node) && self.overview.running.contains(&node)
    }

    fn without_group(&self, node: u64) -> Option<StopReason> {
        let text = format!(
            "node {node:016x} has the only copy of its files, which are unavailable while it is stopped"
        );
        let is_lasting = self.overview.replication.is_none();
        (!self.overview.groups.contains_key(&node)).then(|| reason("last_copy", text, is_lasting))
    }

    /// Returns the number of replicas that a group has or will get on other nodes.
    fn attainable(&self, group: &Group) -> usize {
        let is_staying = |id: &u64| !self.overview.is_leaving(*id);
        let (here, elsewhere): (Vec<u64>, Vec<u64>) =
            group.nodes().partition(|node| self.nodes.contains(node));
        let wanted = usize::from(group.wanted(self.overview.replication));
        let lacking = wanted.saturating_sub(here.into_iter().filter(is_staying).count());
        let others = self
            .overview
            .nodes
            .keys()
            .copied()
            .filter(|node| !self.nodes.contains(node));
        elsewhere
            .len()
            .max(lacking.min(others.filter(is_staying).count()))
    }

    fn of_group(&self, group: &Group) -> Option<StopReason> {
        if !group.in_sync.keys().any(|node| self.nodes.contains(node)) {
            return None;
        }
        let (id, overview) = (group.id, self.overview);
        let left = group.in_sync.keys().filter(|node| self.is_left(**node)).count();
        let needed = usize::from(overview.replication.unwrap_or_default().min_in_sync);
        let describe = |node: &u64| {
            let progress = overview.catch_up(group, *node);
            format!("; the replica on node {node:016x} is not in sync: {progress}")
        };
        let learners = group.learners.iter().filter(|node| !self.nodes.contains(node));
        let details: String = learners.map(describe).collect();
        let (code, text, is_lasting) = if !group.is_confirmed() {
            let text = "waits for its replicas after a restore, and cannot continue without one of them";
            ("last_copy", text.to_owned(), false)
        } else if left == 0 {
            let text = "would lose its last running replica in sync, so its files would be unavailable";
            ("last_copy", text.to_owned(), self.attainable(group) == 0)
        } else if let Some(text) = self.missing_files(group) {
            ("missing_files", text, false)
        } else if left < needed {
            let text =
                format!("would have fewer replicas than min_in_sync ({needed}), so it would refuse changes");
            ("min_in_sync", text, self.attainable(group) < needed)
        } else if self.nodes.contains(&group.primary) && group.learners.iter().any(|node| self.is_left(*node))
        {
            let text = "is being copied from this machine, and the catch-up would begin again";
            ("catch_up", text.to_owned(), false)
        } else {
            return None;
        };
        Some(reason(
            code,
            format!("group {id:016x} {text}{details}"),
            is_lasting,
        ))
    }

    /// Describes the loss if each remaining replica in sync may lack files that a stopping one has.
    fn missing_files(&self, group: &Group) -> Option<String> {
        let left = group.in_sync.keys().filter(|node| self.is_left(**node));
        let describe = |node: &u64| {
            let report = self
                .overview
                .report_of(group.id, *node)
                .filter(|report| !report.is_whole)?;
            Some(format!(
                "; the replica on node {node:016x} {}",
                report.remarks().join(", and ")
            ))
        };
        let details: String = left.map(describe).collect::<Option<_>>()?;
        Some(format!(
            "may have the last copies of some files on this machine{details}"
        ))
    }

    fn of_moves(&self) -> impl Iterator<Item = StopReason> {
        let is_served = |home: u64| {
            let primary = self.overview.groups.get(&home).map(|group| group.primary);
            self.nodes.contains(&primary.unwrap_or(home))
        };
        self.overview.moves.iter().filter_map(move |(key, moving)| {
            let text =
                format!("the move of association {key} is in its last phases, in which its clients wait");
            let is_affected = is_served(moving.from) || is_served(moving.to);
            (is_affected && moving.phase > MovePhase::Copying).then(|| reason("move", text, false))
        })
    }
}

fn reason(code: &str, text: String, is_lasting: bool) -> StopReason {
    StopReason {
        code: code.to_owned(),
        text,
        is_lasting,
    }
}

/// Returns the host of `HOST:PORT`; `None` for an empty address.
fn host_of(address: &str) -> Option<String> {
    address
        .rsplit_once(':')
        .map(|(host, _)| host.to_ascii_lowercase())
}

/// Returns a text such as `member 1 and member 2`; `None` without IDs.
fn list(kind: &str, ids: impl Iterator<Item = String>) -> Option<String> {
    ids.map(|id| format!("{kind} {id}"))
        .reduce(|all, next| format!("{all} and {next}"))
}

#[cfg(test)]
mod tests;
