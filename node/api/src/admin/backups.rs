//! `/admin/backups`: what a restore from the storage targets would bring back.

use std::collections::BTreeSet;

use filegrid_backups::BackupStatus;
use filegrid_base::error::Error;
use filegrid_common::registry::{NO_NODE, Registry};
use filegrid_http::exchange::Exchange;
use filegrid_http::relay::NodeQuery;
use serde::Serialize;
use uuid::Uuid;

use super::Admin;
use super::other_nodes::read_reply;

/// Backups of all groups.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BackupsJson {
    #[serde(flatten)]
    status: BackupStatus,
    is_protected: bool,
    unavailable_nodes: Vec<String>,
}

impl BackupsJson {
    /// Merges the replies of the groups. `protecting` lists the enabled targets that protect.
    fn new(replies: Vec<(u64, Option<BackupStatus>)>, protecting: &[Uuid]) -> Self {
        // A group may not have noticed a new target yet.
        let works_everywhere = |id: &Uuid| {
            replies.iter().all(|(_, reply)| {
                let mut targets = reply.iter().flat_map(|status| &status.targets);
                targets.any(|target| {
                    target.id == *id
                        && target.protects
                        && target.last_backup_at.is_some()
                        && target.error.is_none()
                })
            })
        };
        let has_protection = !replies.is_empty() && protecting.iter().any(works_everywhere);
        let mut status = BackupStatus {
            is_current: protecting.iter().all(works_everywhere),
            ..BackupStatus::default()
        };
        let mut unavailable_nodes = Vec::new();
        for (node, reply) in replies {
            match reply {
                Some(group) => add(&mut status, group),
                None => unavailable_nodes.push(format!("{node:016x}")),
            }
        }
        status.is_current &= unavailable_nodes.is_empty() && status.last_backup_at.is_some();
        status
            .unprotected
            .sort_by_cached_key(|one| (one.name.clone(), one.association));
        status.unprotected.dedup_by_key(|one| one.association);
        status.further_targets.sort();
        status.further_targets.dedup();
        Self {
            is_protected: has_protection && status.unprotected.is_empty() && !status.is_superseded,
            status,
            unavailable_nodes,
        }
    }
}

/// Adds the status of a group. The newest time counts, because an idle group writes nothing.
fn add(all: &mut BackupStatus, group: BackupStatus) {
    all.last_backup_at = all.last_backup_at.max(group.last_backup_at);
    all.is_current &= group.is_current;
    all.is_superseded |= group.is_superseded;
    all.unprotected.extend(group.unprotected);
    all.further_targets.extend(group.further_targets);
    for target in group.targets {
        match all.targets.iter_mut().find(|known| known.id == target.id) {
            Some(known) => {
                known.last_backup_at = known.last_backup_at.max(target.last_backup_at);
                known.past_bytes += target.past_bytes;
                known.error = known.error.take().or(target.error);
            }
            None => all.targets.push(target),
        }
    }
}

/// Returns the groups that write backups. The group of a removed node may still have associations.
fn writing_groups(registry: &Registry) -> BTreeSet<u64> {
    let rows = registry.associations().map(|state| state.association());
    let homes = rows
        .filter(|row| !row.retired)
        .filter_map(|row| Some(row.home?.node));
    let nodes = registry.nodes().filter(|node| !node.is_leaving);
    nodes.map(|node| node.id).chain(homes).collect()
}

impl Admin {
    pub(super) async fn read_backups(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let own = self.engines.backups.status();
        if exchange.is_relayed() {
            return self.json_of(exchange, &own).await;
        }
        let registry = self.registrar.current();
        let query = NodeQuery::new(exchange, "GET", "/admin/backups");
        let responses = self
            .send_to_nodes(&query, writing_groups(&registry).into_iter())
            .await;
        let mut replies: Vec<_> = responses
            .into_iter()
            .map(|(node, response)| (node, read_reply(node, response)))
            .collect();
        if self.cluster.node() != NO_NODE {
            replies.push((self.cluster.node(), Some(own)));
        }
        let protecting: Vec<_> = registry.protecting_targets().map(|target| target.id).collect();
        self.json_of(exchange, &BackupsJson::new(replies, &protecting))
            .await
    }

    pub(super) async fn reclaim_buckets(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.engines.lifecycle.reclaim(exchange.author()).await?;
        self.no_content(exchange).await
    }
}

#[cfg(test)]
mod tests {
    use filegrid_backups::BackupTarget;

    use super::*;

    const TARGET: Uuid = Uuid::from_u128(1);

    fn group(at: i64, error: Option<&str>) -> BackupStatus {
        BackupStatus {
            last_backup_at: Some(at),
            is_current: error.is_none(),
            targets: vec![BackupTarget {
                id: TARGET,
                name: String::new(),
                protects: true,
                last_backup_at: Some(at),
                error: error.map(str::to_owned),
                ..BackupTarget::default()
            }],
            ..BackupStatus::default()
        }
    }

    #[test]
    fn protection_needs_the_word_of_every_group() {
        let with = |other| BackupsJson::new(vec![(1, Some(group(7, None))), (2, other)], &[TARGET]);
        let all = with(Some(group(5, None)));
        assert!(all.is_protected && all.status.is_current);
        assert_eq!(
            (all.status.last_backup_at, all.status.targets.len()),
            (Some(7), 1)
        );
        let (silent, failing) = (with(None), with(Some(group(5, Some("refused")))));
        assert_eq!(silent.unavailable_nodes, ["0000000000000002"]);
        assert_eq!(failing.status.targets[0].error.as_deref(), Some("refused"));
        for all in [silent, failing, with(Some(BackupStatus::default()))] {
            assert!(!all.is_protected && !all.status.is_current);
        }
    }
}
