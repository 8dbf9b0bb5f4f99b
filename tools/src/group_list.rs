//! Output of `group list`: the copies and learners of each group, the nodes, and the moves.

use std::collections::BTreeMap;

use filegrid_common::calendar;
use filegrid_common::registry::{Group, Node, Replication};
use filegrid_meta::node_api::{CatchUp, Overview, ReplicaReport, SharedDomain};
use serde_json::{Value, json};

use crate::moves::describe_move;
use crate::output::{CommandOutput, joined, size};

pub(crate) fn name(id: u64) -> String {
    format!("{id:016x}")
}

pub(crate) fn settings_line(settings: Replication) -> String {
    let Replication {
        replicas,
        replace_after_s,
        min_in_sync,
    } = settings;
    format!("replicas {replicas}, replace_after_s {replace_after_s}, min_in_sync {min_in_sync}\n")
}

/// Shows all groups and nodes.
pub(crate) fn show_all(overview: &Overview) -> CommandOutput {
    let mut output = show_groups(overview, overview.groups.values());
    let has_replica = |node: &&Node| overview.groups.values().any(|group| group.has_replica(node.id));
    let nodes = overview.nodes.values();
    let nodes = nodes.filter(|node| !overview.groups.is_empty() && (!node.is_leaving || has_replica(node)));
    let nodes = append(&mut output.text, nodes.map(|node| describe_node(overview, node)));
    output.json = joined(output.json, &json!({ "nodes": nodes }));
    output
}

/// Shows the group with an ID.
pub(crate) fn show_one(overview: &Overview, id: u64) -> CommandOutput {
    show_groups(overview, overview.groups.get(&id).into_iter())
}

fn show_groups<'a>(overview: &Overview, groups: impl Iterator<Item = &'a Group>) -> CommandOutput {
    let not_enabled = || "groups are not enabled: each file has one copy\n".to_owned();
    let mut text = overview.replication.map_or_else(not_enabled, settings_line);
    let shared = overview.shared_domains();
    let groups = groups.map(|group| describe_group(overview, group, shared.get(&group.id)));
    let groups = append(&mut text, groups);
    let moves = overview
        .moves
        .iter()
        .map(|(key, moving)| describe_move(*key, moving));
    let moves = append(&mut text, moves);
    let json = json!({ "replication": overview.replication, "groups": groups, "moves": moves });
    CommandOutput::new(text, json)
}

/// Appends the texts of items, and returns their JSON.
fn append(text: &mut String, items: impl Iterator<Item = CommandOutput>) -> Vec<Value> {
    let split = |item: CommandOutput| {
        text.push_str(&item.text);
        item.json
    };
    items.map(split).collect()
}

fn describe_group(overview: &Overview, group: &Group, shared: Option<&SharedDomain>) -> CommandOutput {
    let described = |node: &u64| {
        name(*node)
            + if overview.running.contains(node) {
                ""
            } else {
                " (down)"
            }
    };
    let backups: Vec<_> = group
        .in_sync
        .keys()
        .copied()
        .filter(|node| *node != group.primary)
        .collect();
    let learners: Vec<_> = group.learners.iter().copied().collect();
    let (copies, wanted) = (overview.living_copies(group), group.wanted(overview.replication));
    let mut parts = vec![
        format!("group {}: {copies} of {wanted} copies", name(group.id)),
        format!("primary {}", described(&group.primary)),
    ];
    for (role, nodes) in [("backups", &backups), ("learners", &learners)] {
        if !nodes.is_empty() {
            let nodes: Vec<_> = nodes.iter().map(described).collect();
            parts.push(format!("{role} {}", nodes.join(", ")));
        }
    }
    parts.extend(remarks(overview, group, shared));
    let mut text = parts.join("; ") + "\n";
    let (mut changed, mut catch_ups) = (BTreeMap::new(), BTreeMap::new());
    for node in &learners {
        let catch_up = overview.catch_up(group, *node);
        text += &format!("  learner {}: {}\n", name(*node), describe_catch_up(&catch_up));
        changed.extend(last_change(overview, group.id, *node).map(|time| (name(*node), time)));
        catch_ups.insert(name(*node), catch_up_json(&catch_up));
    }
    let mut replicas = BTreeMap::new();
    for node in group.nodes() {
        let report = overview.report_of(group.id, node);
        text += &describe_replica(overview, group.id, node, report);
        replicas.extend(report.map(|report| (name(node), replica_json(report))));
    }
    let names = |nodes: &[u64]| nodes.iter().copied().map(name).collect::<Vec<_>>();
    let moving = group
        .moving
        .map(|moving| json!({ "from": name(moving.from), "to": name(moving.to) }));
    let json = json!({
        "id": name(group.id), "epoch": group.epoch, "primary": name(group.primary), "backups": names(&backups),
        "learners": names(&learners), "in_sync": group.in_sync.len(), "wanted": wanted,
        "confirmed": group.is_confirmed(), "learners_changed_at": changed, "copies": copies,
        "has_primary": overview.has_primary(group), "bytes": overview.group_bytes.get(&group.id),
        "moving": moving, "shares": shared, "catch_ups": catch_ups, "replicas": replicas,
    });
    CommandOutput::new(text, json)
}

/// Returns all that is unusual about a group.
fn remarks(overview: &Overview, group: &Group, shared: Option<&SharedDomain>) -> Vec<String> {
    let mut remarks = Vec::new();
    if !overview.has_primary(group) {
        let verb = if overview.running.contains(&group.primary) {
            "serves"
        } else {
            "runs"
        };
        remarks.push(format!("no primary {verb}, so its files are unavailable"));
        if let Some((node, _)) = overview
            .newest_copy(group)
            .filter(|_| overview.able_replica(group).is_none())
        {
            remarks.push(format!(
                "node {} has the newest running copy, which `group force-primary` can serve",
                name(node)
            ));
        }
    }
    if let Some(moving) = group.moving {
        remarks.push(format!(
            "a replica moves from {} to {}",
            name(moving.from),
            name(moving.to)
        ));
    }
    if group.is_reduced(overview.replication) {
        remarks.push("warning: fewer copies than the setting, `group add` gives it another one".to_owned());
    }
    if let Some(domain) = shared {
        remarks.push(format!(
            "warning: copies share {domain}, `cluster rebalance` separates them"
        ));
    }
    if !group.is_confirmed() {
        remarks.push("waits for its replicas after a restore".to_owned());
    }
    remarks
}

pub(crate) fn describe_catch_up(catch_up: &CatchUp) -> String {
    match catch_up.total_bytes.filter(|_| catch_up.obstacle.is_none()) {
        Some(total_bytes) => format!(
            "{catch_up} ({} of {})",
            size(catch_up.done_bytes),
            size(total_bytes)
        ),
        None => catch_up.to_string(),
    }
}

fn replica_json(report: &ReplicaReport) -> Value {
    let changed_at = report
        .copy
        .and_then(|copy| copy.changed_ms)
        .map(calendar::in_seconds);
    json!({
        "serving": report.is_serving, "failure": report.failure, "complete": report.is_whole && !report.is_partial(),
        "has_copy": !report.is_partial(), "missing_files": report.missing_files, "sick_disk": report.has_sick_disk,
        "position": report.copy.map(|copy| copy.changes), "changed_at": changed_at,
    })
}

fn catch_up_json(catch_up: &CatchUp) -> Value {
    let obstacle = catch_up.obstacle.as_ref();
    let obstacle = obstacle.map(|obstacle| json!({ "code": obstacle.code(), "text": obstacle.to_string() }));
    json!({
        "done_bytes": catch_up.done_bytes, "total_bytes": catch_up.total_bytes,
        "remaining_s": catch_up.remaining_s, "obstacle": obstacle,
    })
}

fn describe_node(overview: &Overview, node: &Node) -> CommandOutput {
    let site = overview.sites.get(&node.id).cloned().unwrap_or_default();
    let [zone, host] = [site.zone, site.host].map(|text| Some(text).filter(|text| !text.is_empty()));
    let replicas = overview
        .groups
        .values()
        .filter(|group| group.has_replica(node.id))
        .count();
    let (room_bytes, is_running) = (
        overview.room_bytes.get(&node.id),
        overview.running.contains(&node.id),
    );
    let parts = [
        Some(format!("node {}: {replicas} replicas", name(node.id))),
        zone.as_ref().map(|zone| format!("zone {zone}")),
        room_bytes.map(|bytes| format!("room for {}", size(*bytes))),
        node.drained.then(|| {
            if node.is_leaving {
                "being removed"
            } else {
                "drained"
            }
            .to_owned()
        }),
        (!is_running).then(|| "down".to_owned()),
    ];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(", ") + "\n";
    let json = json!({
        "id": name(node.id), "zone": zone, "host": host, "running": is_running, "replicas": replicas,
        "room_bytes": room_bytes,
    });
    CommandOutput::new(text, json)
}

/// Returns the time of the last change that a running learner has.
fn last_change(overview: &Overview, group: u64, node: u64) -> Option<String> {
    let is_learner = overview.groups.get(&group)?.learners.contains(&node);
    let time_ms = (*overview.learners.get(&node)?.get(&group)?).filter(|_| is_learner)?;
    Some(calendar::in_seconds(time_ms))
}

/// Returns the lines for a replica that has just been forced.
///
/// Its reason for not serving has ended with that.
pub(crate) fn describe_forced(overview: &Overview, group: u64, node: u64) -> String {
    let report = overview.report_of(group, node).map(|report| ReplicaReport {
        failure: None,
        ..report.clone()
    });
    describe_replica(overview, group, node, report.as_ref())
}

/// Returns a line for each remark of a replica. A learner of version 0.4 reports only its age.
fn describe_replica(overview: &Overview, group: u64, node: u64, report: Option<&ReplicaReport>) -> String {
    let age = || {
        Vec::from_iter(last_change(overview, group, node).map(|time| format!("has no changes after {time}")))
    };
    let remarks = report.map_or_else(age, ReplicaReport::remarks);
    let line =
        |remark: &String| format!("  the replica of group {group:016x} on node {node:016x} {remark}\n");
    remarks.iter().map(line).collect()
}
