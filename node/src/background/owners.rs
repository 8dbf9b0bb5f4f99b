//! Applies the rules of providers to their accounts, and reports jobs whose owner has lost a right.

use std::collections::{HashMap, HashSet};

use filegrid_api::{StoppedJob, apply_provider_rules, stopped_jobs};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_tree::AssociationId;
use serde_json::json;

use super::{Background, MINUTE, SECOND};

/// Returns the enabled associations whose home node this is.
fn own_associations(shard: &Background, registry: &Registry) -> Vec<AssociationId> {
    let rows = registry
        .associations()
        .map(|state| state.association())
        .filter(|row| row.enabled && !row.retired);
    rows.map(|row| row.key)
        .filter(|key| matches!(shard.context.registry.remote_home(*key), Ok(None)))
        .collect()
}

/// Applies the rules of each provider once after the start, and again after each of its changes.
pub(super) async fn apply_rules(shard: &Background) -> Result<(), Error> {
    let (context, mut applied, mut version) = (&shard.context, HashMap::new(), None);
    let step = async move || {
        let present = Some(context.registry.version());
        if version == present {
            return Ok(());
        }
        let (registry, mut is_done) = (context.registrar.current(), true);
        for association in own_associations(shard, &registry) {
            for provider in registry.resources_of(association, ResourceKind::Provider) {
                if applied.get(&provider.id) == Some(&provider.revision) {
                    continue;
                }
                match apply_provider_rules(&context.registrar, provider).await {
                    Ok(()) => drop(applied.insert(provider.id, provider.revision)),
                    Err(Error::Conflict(_)) => is_done = false,
                    Err(error) => return Err(error),
                }
            }
        }
        version = present.filter(|_| is_done);
        Ok(())
    };
    shard.repeat("rules of providers", SECOND, step).await
}

/// Counts the jobs whose owner has lost a right, and reports each once while the node runs.
pub(super) async fn report_stopped_jobs(shard: &Background) -> Result<(), Error> {
    let (context, mut reported, mut checked) = (&shard.context, HashSet::new(), None);
    let step = async move |pause: &mut _| {
        // An owner can also expire, which changes no registry.
        let state = Some((context.registry.version(), clock::now_s() / MINUTE.as_secs()));
        if checked == state {
            return Ok(());
        }
        let (registry, begun) = (context.registrar.current(), clock::monotonic());
        let (mut stopped, mut slice) = (HashSet::new(), Slice::first());
        for association in own_associations(shard, &registry) {
            slice.renew(Party::Association(AssociationId::NIL)).await;
            for job in stopped_jobs(&registry, association) {
                if !reported.contains(&job.id) {
                    report(shard, &registry, association, &job);
                }
                stopped.insert(job.id);
            }
        }
        context.health.note_stopped_jobs(stopped.len() as u64);
        (reported, checked) = (stopped, state);
        // A large registry that keeps changing takes at most a twentieth of the shard.
        *pause = (20 * (clock::monotonic() - begun)).clamp(SECOND, MINUTE);
        Ok(())
    };
    shard.repeat_paced("owners of jobs", SECOND, step).await
}

fn report(shard: &Background, registry: &Registry, association: AssociationId, job: &StoppedJob) {
    let StoppedJob {
        id,
        kind,
        description,
        root,
        reason,
    } = job;
    tracing::info!(%association, kind, %id, reason, "job stopped");
    let add = |kind, facts: serde_json::Value| {
        let facts = facts.to_string();
        let activity = Activity {
            path: root,
            ..Activity::new(kind, clock::now_ms(), EventClient::SYSTEM, &facts)
        };
        shard.context.login.activities.add(association, &activity);
    };
    // Earlier versions cannot read this event, and a rollback must find the history whole.
    if registry.cluster_version() >= Level::V0_4 {
        add(
            ActivityKind::JobStopped,
            json!({"kind": kind, "id": id, "description": description, "reason": reason}),
        );
    }
    if *kind == ResourceKind::Flow.name() {
        add(
            ActivityKind::FlowStopped,
            json!({"flow": id, "description": description, "reason": reason}),
        );
    }
}
