//! `/admin/status`: alarms, disks, versions, certificates, copies and traffic of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_base::error::Error;
use filegrid_base::metrics::{Alarm, NodeReport};
use filegrid_base::page::Page;
use filegrid_common::registry::{Node, Registry};
use filegrid_http::exchange::Exchange;
use filegrid_meta::node_api::{Activity, MemberState, Overview, ReplicaReport, Survey};
use serde::{Deserialize, Serialize};

use super::Admin;
use super::other_nodes::ClusterPage;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatusJson {
    node: String,
    name: String,
    is_reachable: bool,
    alarms: Vec<Alarm>,
    #[serde(flatten)]
    report: Option<NodeReport>,
    /// The node that collects the replies fills this field and the following ones.
    #[serde(skip_deserializing)]
    is_leaving: bool,
    #[serde(skip_deserializing)]
    zone: String,
    #[serde(skip_deserializing)]
    replicas: Vec<ReplicaJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReplicaJson {
    group: String,
    role: &'static str,
    /// Progress or obstacle of a learner, as a sentence; `None` if the members do not reply.
    progress: Option<String>,
    /// `None` without a report of the replica.
    is_serving: Option<bool>,
    remarks: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusPage {
    #[serde(flatten)]
    page: Page<StatusJson>,
    verdict: Verdict,
    members: Vec<MemberJson>,
    last_backup_at: Option<i64>,
}

/// Member of the metadata cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberJson {
    id: u64,
    address: String,
    is_reachable: bool,
}

/// Safety of the whole cluster.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    /// Copies on running nodes that the files of every association have; 0 if some are unavailable.
    copies: usize,
    /// Further machines that may fail while all files stay available.
    spare_machines: usize,
}

impl Verdict {
    fn new(registry: &Registry, survey: &Survey, nodes: &BTreeMap<String, StatusJson>) -> Self {
        let runs = |node: &u64| {
            nodes
                .get(&format!("{node:016x}"))
                .is_some_and(|status| status.is_reachable)
        };
        let homes: BTreeSet<_> = registry
            .associations()
            .filter_map(|state| Some(state.association().home?.node))
            .collect();
        let copies = homes.iter().map(|home| match registry.group(*home) {
            Some(group)
                if survey.overview.as_ref().is_ok_and(|overview| {
                    overview
                        .report_of(group.id, group.primary)
                        .is_some_and(|report| report.has_lost)
                }) =>
            {
                0
            }
            Some(group) => group
                .nodes()
                .filter(|node| !group.learners.contains(node) && runs(node))
                .count(),
            None => usize::from(runs(home)),
        });
        let copies = copies.min().unwrap_or(1);
        let is_up = |id: &&u64| {
            survey
                .members
                .iter()
                .any(|member| member.id == **id && member.activity != Activity::Silent)
        };
        let spare = |voters: &BTreeSet<u64>| {
            voters
                .iter()
                .filter(is_up)
                .count()
                .saturating_sub(voters.len() / 2 + 1)
        };
        let spare_members = survey.voters.iter().map(spare).min().unwrap_or(0);
        let needed = registry.replication().map_or(1, |settings| settings.min_in_sync);
        Self {
            copies,
            spare_machines: spare_members.min(copies.saturating_sub(needed.into())),
        }
    }
}

/// Adds the names of the associations whose copies an alarm means.
fn name_associations(alarm: &mut Alarm, registry: &Registry) {
    let rows = registry.associations().map(|state| state.association());
    let meant = rows.filter(|row| row.home.is_some_and(|home| alarm.names_group(home.node)));
    let names = meant
        .take(NAMED_ASSOCIATIONS_MAX_COUNT)
        .map(|row| row.name.clone())
        .collect();
    alarm.associations = names;
}

/// Associations that an alarm names. More would not fit on its line.
const NAMED_ASSOCIATIONS_MAX_COUNT: usize = 5;

impl Admin {
    pub(super) async fn read_status(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let own = StatusJson {
            node: self.node_id(),
            is_reachable: true,
            alarms: self.health.alarms(),
            report: Some(self.health.report()),
            ..StatusJson::default()
        };
        if exchange.is_relayed() {
            let page = ClusterPage {
                items: vec![own],
                ..ClusterPage::default()
            };
            return self.json_of(exchange, &page).await;
        }
        let mut all = BTreeMap::from([(self.node_id(), own)]);
        // On a node of version 0.3, the group of another node has alarms of its own.
        let registry = self.registrar.current();
        let moved = registry.groups().filter(|group| group.primary != group.id);
        let peers = [
            self.other_processes(),
            self.other_homes(moved.map(|group| group.id)),
        ]
        .concat();
        let (others, nodes, survey) = futures::join!(
            self.items_of_other_nodes(exchange, peers),
            self.cluster.nodes(),
            self.cluster.survey()
        );
        for status in others.items {
            add(&mut all, status);
        }
        let overview = survey.overview.as_ref().ok();
        let is_down = |id: u64| match overview.filter(|overview| overview.groups.contains_key(&id)) {
            Some(overview) => !overview.is_partial && !overview.running.contains(&id),
            None => nodes
                .iter()
                .flatten()
                .any(|status| status.node.id == id && status.is_down),
        };
        if let Some(own) = all.get_mut(&self.node_id()) {
            own.alarms
                .extend(alarms_of_members(&survey, nodes.as_ref().err()));
        }
        for node in registry.nodes() {
            let status = all
                .entry(format!("{:016x}", node.id))
                .or_insert_with_key(|id| StatusJson {
                    node: id.clone(),
                    alarms: vec![missing(is_down(node.id))],
                    ..StatusJson::default()
                });
            complete(status, node, &registry, overview);
        }
        for alarm in all.values_mut().flat_map(|status| &mut status.alarms) {
            name_associations(alarm, &registry);
        }
        let verdict = Verdict::new(&registry, &survey, &all);
        let members = survey.members.iter().map(|member| MemberJson {
            id: member.id,
            address: member.address.clone(),
            is_reachable: member.activity != Activity::Silent,
        });
        let members = members.collect();
        let last_backup_at = all
            .values()
            .filter_map(|status| status.report.as_ref()?.last_backup_at)
            .max();
        let page = Page::whole(all.into_values().collect());
        self.json_of(
            exchange,
            &StatusPage {
                page,
                verdict,
                members,
                last_backup_at,
            },
        )
        .await
    }
}

fn alarms_of_members(survey: &Survey, error: Option<&Error>) -> Vec<Alarm> {
    if let Some(error) = error {
        let text = format!("the metadata cluster does not reply: {error}");
        return vec![Alarm::critical("FilegridNoLeader", text)];
    }
    let silent = survey
        .members
        .iter()
        .filter(|member| member.activity == Activity::Silent);
    let alarm = |member: &MemberState| {
        let text = format!("member {} at {} does not reply", member.id, member.address);
        Alarm::warning("FilegridMemberDown", text)
    };
    let of_disks = survey.members.iter().filter_map(|member| {
        let text = format!(
            "the disk of member {} at {} {}",
            member.id,
            member.address,
            member.disk_fault.as_ref()?
        );
        Some(Alarm::critical("FilegridMemberDisk", text))
    });
    silent.map(alarm).chain(of_disks).collect()
}

/// Adds what the cluster knows of a node, and drops the alarms that its removal explains.
fn complete(status: &mut StatusJson, node: &Node, registry: &Registry, overview: Option<&Overview>) {
    status.name.clone_from(&node.name);
    status.is_leaving = node.is_leaving;
    let site = overview.and_then(|overview| overview.sites.get(&node.id));
    status.zone = site.map(|site| site.zone.clone()).unwrap_or_default();
    for group in registry.groups().filter(|group| group.has_replica(node.id)) {
        let is_learner = group.learners.contains(&node.id);
        let role = match (is_learner, group.primary == node.id) {
            (true, _) => "learner",
            (false, true) => "primary",
            (false, false) => "backup",
        };
        let progress = overview.filter(|_| is_learner);
        let report = overview.and_then(|overview| overview.report_of(group.id, node.id));
        status.replicas.push(ReplicaJson {
            is_serving: report.map(|report| report.is_serving),
            remarks: report.map(ReplicaReport::remarks).unwrap_or_default(),
            group: format!("{:016x}", group.id),
            role,
            progress: progress.map(|overview| overview.catch_up(group, node.id).to_string()),
        });
    }
    if node.is_leaving {
        // Until its replicas have moved, its disk and its jobs still matter.
        let is_in_use = status.is_reachable && !status.replicas.is_empty();
        status
            .alarms
            .retain(|alarm| is_in_use && alarm.name() != "FilegridNotReady");
    }
}

/// Adds the reply for a group. A node that serves several groups has replied for each of them.
fn add(all: &mut BTreeMap<String, StatusJson>, status: StatusJson) {
    let Some(known) = all.get_mut(&status.node) else {
        all.insert(status.node.clone(), status);
        return;
    };
    for alarm in status.alarms {
        if !known.alarms.iter().any(|other| other.is_same(&alarm)) {
            known.alarms.push(alarm);
        }
    }
}

fn missing(is_down: bool) -> Alarm {
    if is_down {
        return Alarm::critical("FilegridDown", "the node has no contact with the cluster");
    }
    Alarm::warning(
        "FilegridNoStatus",
        "the node has sent no status: it runs an older version, or cannot be reached",
    )
}
