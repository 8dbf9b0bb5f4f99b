//! Copies changes of objects from the registry to the histories, each exactly once.
//!
//! A row that is written with their events names the last copied change. The registry forgets them afterwards.
//!
//! The lowest home node stores the changes of the cluster itself. A node that becomes the lowest repeats those of the
//! last ten seconds.

use std::collections::BTreeSet;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_base::limits::ACTIVITIES_BATCH_MAX_BYTES;
use filegrid_common::registry::{AuditEntry, Registry, RegistryCommand};
use filegrid_jobs::rows;
use filegrid_store::Consumer;
use filegrid_tree::AssociationId;

use super::object_facts::facts_of;
use super::{Background, SHORT_PAUSE};
use crate::limits::{AUDIT_FORGET_AFTER_MS, AUDIT_FORGET_COUNT};

/// Identity of a change. Revisions alone repeat after the restore of a cluster.
type ChangeMark = (u64, i64);

fn mark_of(entry: &AuditEntry) -> ChangeMark {
    (entry.revision, entry.author.time_ms)
}

/// Copies the changes of the associations whose home node this is.
pub(super) async fn copy_changes(shard: &Background) -> Result<(), Error> {
    let step = async || {
        let (registry, node) = (shard.context.registry.current(), shard.context.cluster.node());
        let waiting: BTreeSet<_> = registry.audit().map(|entry| entry.association).collect();
        let (mut until, mut is_due, mut result) = (Vec::new(), false, Ok(()));
        for association in waiting.into_iter().filter(|key| is_keeper(&registry, *key, node)) {
            let entries: Vec<_> = registry.audit_of(association).map(|entry| &**entry).collect();
            // An association that moves must not hold the others.
            if let Err(error) = copy(shard, association, &entries).await {
                result = Err(error);
                continue;
            }
            let is_old =
                |entry: &&AuditEntry| clock::now_ms().abs_diff(entry.author.time_ms) >= AUDIT_FORGET_AFTER_MS;
            is_due |= entries.len() >= AUDIT_FORGET_COUNT || entries.first().is_some_and(is_old);
            until.extend(entries.last().map(|last| (association, last.revision)));
        }
        if is_due {
            shard
                .context
                .registrar
                .submit(RegistryCommand::ForgetAudit { until })
                .await?;
        }
        result
    };
    shard.repeat("history of objects", SHORT_PAUSE, step).await
}

/// Returns true if a node has an association's history. The lowest home node has the cluster's.
fn is_keeper(registry: &Registry, association: AssociationId, node: u64) -> bool {
    if !association.is_nil() {
        return registry.is_home_node(association, node);
    }
    registry.keeper_of_operators() == Some(node)
}

async fn copy(shard: &Background, association: AssociationId, entries: &[&AuditEntry]) -> Result<(), Error> {
    let (log, key) = (
        shard.store.event_log(),
        Consumer::LastAudit.key(&[association.as_bytes()]),
    );
    let stored: Option<ChangeMark> = rows::read(log.view().as_ref(), &key)?;
    let copied = entries
        .iter()
        .position(|entry| Some(mark_of(entry)) == stored)
        .map_or(0, |index| index + 1);
    let (mut records, mut new) = (Vec::new(), entries.iter().skip(copied).peekable());
    while let Some(entry) = new.next() {
        encode(entry, &mut records);
        if new.peek().is_none() || records.len() >= ACTIVITIES_BATCH_MAX_BYTES / 8 {
            let mark = (key.clone(), Some(rows::encode(&mark_of(entry))?));
            log.write_activities(association, std::mem::take(&mut records), vec![mark])
                .await?;
        }
    }
    Ok(())
}

fn encode(entry: &AuditEntry, records: &mut Vec<u8>) {
    let author = &entry.author;
    let kind = match (&entry.old, &entry.new) {
        (None, _) => ActivityKind::ObjectCreated,
        (Some(_), Some(_)) => ActivityKind::ObjectChanged,
        (Some(_), None) => ActivityKind::ObjectDeleted,
    };
    let client = EventClient {
        protocol: &author.protocol,
        actor: &author.actor,
        name: &author.name,
        address: author.address,
        request_id: author.request_id,
    };
    let facts = facts_of(entry.old.as_ref(), entry.new.as_ref()).to_string();
    Activity::new(kind, author.time_ms, client, &facts).encode(records);
    if entry.is_last {
        Activity::encode_gap(author.time_ms, clock::now_ms(), "overflow", records);
    }
}
