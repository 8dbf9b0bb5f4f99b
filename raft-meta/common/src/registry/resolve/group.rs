//! Rules of groups. `docs/reasons/replication.md` explains them.
//!
//! The move of a replica is one command, which the row of the group keeps until the primary has dropped the old
//! replica. An addition and a removal would leave one replica too many if `filegridctl` ended between them.

use std::collections::{BTreeMap, BTreeSet};

use super::{ResolvedCommand, done, replaced};
use crate::limits::REPLICAS_MAX_COUNT;
use crate::registry::group::VERSIONS_PER_RESTORE;
use crate::registry::{
    ANY_REPLICA, Group, GroupChange, Registry, RegistryError, ReplicaCommand, ReplicaMove, Replication, Row,
    RowChange,
};

impl Registry {
    pub(super) fn set_replication(&self, new: Replication) -> Result<ResolvedCommand, RegistryError> {
        if !(1..=REPLICAS_MAX_COUNT).contains(&new.replicas) {
            let reason = format!("must be 1 to {REPLICAS_MAX_COUNT}");
            return Err(RegistryError::invalid("replicas", reason));
        }
        if !(1..=new.replicas).contains(&new.min_in_sync) {
            let reason = format!("must be 1 to the number of replicas, which is {}", new.replicas);
            return Err(RegistryError::invalid("min_in_sync", reason));
        }
        let row = (self.replication() != Some(new)).then_some(RowChange::Put(Row::Replication(new)));
        Ok(done(row.into_iter().collect()))
    }

    pub(super) fn change_group(
        &self,
        id: u64,
        change: &GroupChange,
    ) -> Result<ResolvedCommand, RegistryError> {
        let Some(old) = self.group(id) else {
            let new = self.first_row(id, change);
            let new = new.ok_or_else(|| RegistryError::NotFound(format!("the group {id:016x}")))?;
            return Ok(done(vec![RowChange::Put(Row::Group(new))]));
        };
        let mut new = Group {
            version: old.version + 1,
            ..old.clone()
        };
        match change {
            GroupChange::Replica {
                node,
                command: ReplicaCommand::Report(stored),
                ..
            } => {
                return Ok(done(replaced(
                    old,
                    report(old, *node, stored.as_deref()),
                    Row::Group,
                )));
            }
            GroupChange::ForcePrimary(node) => force_primary(&mut new, *node)?,
            _ if !old.is_confirmed() => {
                return Err(conflict(
                    old,
                    "waits until its replicas have confirmed it after a restore",
                ));
            }
            GroupChange::Replica { version, .. } if *version != old.version => {
                return Err(conflict(old, "has changed meanwhile"));
            }
            GroupChange::Replica { node, command, .. } => self.obey(&mut new, *node, command)?,
            GroupChange::AddReplica(node) if old.has_replica(*node) => return Ok(done(Vec::new())),
            GroupChange::RemoveReplica(node) if !old.has_replica(*node) => return Ok(done(Vec::new())),
            GroupChange::AddReplica(node) => {
                self.add_learner(&mut new, *node)?;
                self.keep_count(&mut new)?;
            }
            GroupChange::RemoveReplica(node) | GroupChange::MoveReplica(ReplicaMove { from: node, .. })
                if *node == id =>
            {
                return Err(conflict(
                    old,
                    "keeps a replica on the node that has created it; remove the node",
                ));
            }
            GroupChange::RemoveReplica(node) => {
                drop_replica(&mut new, *node)?;
                self.keep_count(&mut new)?;
            }
            GroupChange::MoveReplica(moving) if old.moving == Some(*moving) => return Ok(done(Vec::new())),
            GroupChange::MoveReplica(moving) => self.move_replica(&mut new, *moving)?,
        }
        Ok(done(vec![RowChange::Put(Row::Group(new))]))
    }

    /// Returns the row that a command creates; `None` if it needs an existing one.
    fn first_row(&self, id: u64, change: &GroupChange) -> Option<Group> {
        let GroupChange::Replica {
            node,
            version,
            command,
        } = change
        else {
            return None;
        };
        match command {
            ReplicaCommand::BecomePrimary { replica, start }
                if *node == id && *version == 0 && self.replication().is_some() && self.is_taken_over(id) =>
            {
                Some(Group {
                    id,
                    version: 1,
                    epoch: 1,
                    primary: id,
                    start: *start,
                    in_sync: BTreeMap::from([(id, *replica)]),
                    learners: BTreeSet::new(),
                    replicas: None,
                    is_forced: false,
                    losses: 0,
                    reported: None,
                    moving: None,
                })
            }
            // The cluster was restored from a time before the group.
            ReplicaCommand::Report(Some(stored)) if stored.id == id && stored.has_replica(*node) => {
                Some(report(&(**stored).clone().unconfirmed(), *node, None))
            }
            _ => None,
        }
    }

    /// Applies the command of the replica on a node to a row that already has its next version.
    fn obey(&self, group: &mut Group, sender: u64, command: &ReplicaCommand) -> Result<(), RegistryError> {
        match command {
            ReplicaCommand::BecomePrimary { replica, start } if group.may_lead(sender, *replica) => {
                group.in_sync.insert(sender, *replica);
                (group.primary, group.start, group.epoch) = (sender, *start, group.version);
            }
            ReplicaCommand::BecomePrimary { .. } => {
                return Err(conflict(group, "cannot have a primary that is not in sync"));
            }
            _ if sender != group.primary => return Err(conflict(group, "has another primary")),
            ReplicaCommand::TransferPrimary { to, has_lost }
                if *to != sender && group.in_sync.contains_key(to) =>
            {
                (group.primary, group.start, group.epoch) = (*to, 0, group.version);
                if *has_lost {
                    demote(group, sender);
                }
            }
            ReplicaCommand::AddInSync { node, replica } if group.learners.contains(node) => {
                group.learners.remove(node);
                group.is_forced = false;
                group.in_sync.insert(*node, *replica);
            }
            ReplicaCommand::RemoveInSync(nodes) if !nodes.contains(&sender) => {
                nodes.iter().for_each(|node| demote(group, *node));
            }
            ReplicaCommand::AddLearner(node) if !group.has_replica(*node) => {
                self.add_learner(group, *node)?
            }
            ReplicaCommand::Drop(node) => drop_replica(group, *node)?,
            _ => return Err(conflict(group, "has other replicas than the command expects")),
        }
        Ok(())
    }

    fn add_learner(&self, group: &mut Group, node: u64) -> Result<(), RegistryError> {
        let known = self.node(node);
        let known = known.ok_or_else(|| RegistryError::NotFound(format!("the node {node:016x}")))?;
        if known.relay.is_empty() || known.is_leaving {
            return Err(RegistryError::Conflict(format!(
                "the node {node:016x} accepts no replicas: it has no relay, or is being removed"
            )));
        }
        group.learners.insert(node);
        Ok(())
    }

    fn move_replica(&self, group: &mut Group, moving: ReplicaMove) -> Result<(), RegistryError> {
        let ReplicaMove { from, to } = moving;
        let refusal = if group.moving.is_some() {
            "moves another replica; wait for that, or cancel it with `filegridctl group remove`".to_owned()
        } else if !group.has_replica(from) {
            format!("has no replica on the node {from:016x}")
        } else if group.has_replica(to) {
            format!("already has a replica on the node {to:016x}")
        } else if group.nodes().count() > usize::from(REPLICAS_MAX_COUNT) {
            "has too many replicas; remove one first".to_owned()
        } else {
            group.moving = Some(moving);
            return self.add_learner(group, to);
        };
        Err(conflict(group, &refusal))
    }

    /// Makes the present number of replicas the one that the primary keeps.
    fn keep_count(&self, group: &mut Group) -> Result<(), RegistryError> {
        // One more than the maximum lets the operator add a replica before another one goes.
        let count = u8::try_from(group.nodes().count() - usize::from(group.moving.is_some())).ok();
        let count = count.filter(|count| *count <= REPLICAS_MAX_COUNT + 1);
        let count = count.ok_or_else(|| conflict(group, "has too many replicas; remove one first"))?;
        group.replicas = (count != self.replication().unwrap_or_default().replicas).then_some(count);
        Ok(())
    }
}

fn demote(group: &mut Group, node: u64) {
    if group.in_sync.remove(&node).is_some() {
        group.learners.insert(node);
    }
}

fn drop_replica(group: &mut Group, node: u64) -> Result<(), RegistryError> {
    if node == group.primary {
        return Err(conflict(
            group,
            "has its primary on that node; drain the node first",
        ));
    }
    group.in_sync.remove(&node);
    group.learners.remove(&node);
    group
        .moving
        .take_if(|moving| [moving.from, moving.to].contains(&node));
    Ok(())
}

fn force_primary(group: &mut Group, node: u64) -> Result<(), RegistryError> {
    if !group.has_replica(node) {
        return Err(conflict(
            group,
            "has no replica on that node; if the node still keeps one, add it with `filegridctl group add` first",
        ));
    }
    // The node may have another disk than the one in sync, and an unconfirmed row may be old.
    group.losses = group.losses.saturating_add(1);
    if !group.is_confirmed() {
        confirm(group);
    }
    group.learners = group.nodes().filter(|other| *other != node).collect();
    group.in_sync = BTreeMap::from([(node, ANY_REPLICA)]);
    group.is_forced = true;
    (group.primary, group.start, group.epoch) = (node, 0, group.version);
    Ok(())
}

/// Returns the row after a report: the newest configuration so far.
///
/// It is confirmed once all its replicas have reported. One of them would have requested and stored any later one.
fn report(old: &Group, node: u64, stored: Option<&Group>) -> Group {
    let Some(mut reported) = old.reported.clone() else {
        return old.clone();
    };
    reported.insert(node);
    let was_member = |stored: &Group| old.has_replica(node) || stored.has_replica(node);
    let newer =
        stored.filter(|stored| stored.id == old.id && stored.version > old.version && was_member(stored));
    let mut new = newer.unwrap_or(old).clone();
    if new.nodes().all(|node| reported.contains(&node)) {
        confirm(&mut new);
    } else {
        new.reported = Some(reported);
    }
    new
}

fn confirm(group: &mut Group) {
    group.version = (group.version / VERSIONS_PER_RESTORE + 1) * VERSIONS_PER_RESTORE;
    group.reported = None;
}

fn conflict(group: &Group, text: &str) -> RegistryError {
    RegistryError::Conflict(format!("the group {:016x} {text}", group.id))
}
