//! Counts the faults of jobs for the alarms, and stores an event when one lasts or ends.
//!
//! # Crash
//!
//! An event is stored in one step with the row that says so. So a restart or failover repeats none.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use filegrid_api::JobOverview;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_base::metrics::JobCounts;
use filegrid_common::cluster_version::Level;
use filegrid_jobs::{JobKey, JobState, StoredHealth, rows};
use filegrid_store::Consumer;
use filegrid_tree::AssociationId;
use serde_json::json;

use super::owners::own_associations;
use super::{Background, MINUTE, SECOND};

/// Time by which the stored success of a job may lag. Each update is a write of the log.
const SUCCESS_LAG_MS: i64 = 10 * 60_000;
/// Time after the start during which a job may not have tried yet, so it does not count as recovered.
const FIRST_ATTEMPTS_MS: i64 = 5 * 60_000;

pub(super) async fn watch(shard: &Background) -> Result<(), Error> {
    let (context, engines, started_ms) = (&shard.context, shard.context.engines(), clock::now_ms());
    let step = async move |pause: &mut _| {
        let (registry, begun, mut counts) = (
            context.registrar.current(),
            clock::monotonic(),
            JobCounts::default(),
        );
        let mut result = Ok(());
        for association in own_associations(shard, &registry) {
            let jobs = match engines.jobs(association).await {
                Ok(jobs) => jobs,
                Err(error) => {
                    result = Err(error);
                    continue;
                }
            };
            for job in &jobs {
                counts.stopped += u64::from(job.health.state == JobState::Stopped);
                counts.stuck += u64::from(job.is_stuck);
            }
            // Earlier versions cannot read these events, and a rollback must find the history whole.
            if registry.cluster_version() >= Level::V0_4 {
                // An association that moves must not hold the others.
                result = result.and(store_changes(shard, association, &jobs, started_ms).await);
            }
        }
        context.health.note_jobs(counts);
        // Many jobs take at most a fiftieth of the shard.
        *pause = (50 * (clock::monotonic() - begun)).clamp(2 * SECOND, MINUTE);
        result
    };
    shard.repeat_paced("health of jobs", SECOND, step).await
}

async fn store_changes(
    shard: &Background,
    association: AssociationId,
    jobs: &[JobOverview],
    started_ms: i64,
) -> Result<(), Error> {
    let (log, (first, end), mut stored) = (
        shard.store.event_log(),
        Consumer::JobHealth.range_of(association),
        BTreeMap::new(),
    );
    log.view().scan(&first, &end, &mut |key, value| {
        stored.insert(
            key.to_vec(),
            rows::decode::<StoredHealth>(value).unwrap_or_default(),
        );
        ControlFlow::Continue(())
    })?;
    let (mut changed, mut records) = (Vec::new(), Vec::new());
    for job in jobs {
        let key = StoredHealth::row(JobKey {
            association,
            id: job.id,
        });
        let old = stored.remove(&key).unwrap_or_default();
        let reported = next_report(job, old.reported, started_ms);
        let has_succeeded =
            job.health.last_success_at > old.last_success_at.map(|time_ms| time_ms + SUCCESS_LAG_MS);
        if reported != old.reported || has_succeeded {
            let new = StoredHealth {
                last_success_at: job.health.last_success_at,
                reported,
            };
            changed.push((key, Some(rows::encode(&new)?)));
        }
        if reported != old.reported {
            encode_events(association, job, &mut records);
        }
    }
    // The other rows are those of deleted jobs.
    changed.extend(stored.into_keys().map(|key| (key, None)));
    if !changed.is_empty() {
        log.write_activities(association, records, changed).await?;
    }
    Ok(())
}

/// Returns the fault that counts as reported once the present state of a job has its event.
fn next_report(job: &JobOverview, old: Option<(JobState, i64)>, started_ms: i64) -> Option<(JobState, i64)> {
    let (health, was_stopped) = (&job.health, old.map(|(state, _)| state == JobState::Stopped));
    let fault = health.failing_since.map(|since| (health.state, since));
    let has_tried =
        health.last_success_at > Some(started_ms) || clock::now_ms() - started_ms > FIRST_ATTEMPTS_MS;
    match health.state {
        JobState::Stopped if was_stopped != Some(true) => fault,
        JobState::Failing | JobState::Blocked if job.is_stuck && was_stopped != Some(false) => fault,
        JobState::Working if has_tried || was_stopped == Some(true) => None,
        JobState::Disabled => None,
        _ => old,
    }
}

fn encode_events(association: AssociationId, job: &JobOverview, records: &mut Vec<u8>) {
    let JobOverview {
        kind,
        id,
        description,
        health,
        root,
        paths,
        ..
    } = job;
    let reason = health.cause.as_deref().unwrap_or_default();
    let (event, verb) = match health.state {
        JobState::Disabled => return,
        JobState::Working => (ActivityKind::JobRecovered, "works again".to_owned()),
        JobState::Stopped => (ActivityKind::JobStopped, format!("has stopped: {reason}")),
        JobState::Failing | JobState::Blocked => (ActivityKind::JobStuck, format!("is stuck: {reason}")),
    };
    tracing::info!(%association, kind, %id, state = ?health.state, reason, "job changed its state");
    let mut add = |event, facts: serde_json::Value| {
        let facts = facts.to_string();
        Activity {
            path: root,
            ..Activity::new(event, clock::now_ms(), EventClient::SYSTEM, &facts)
        }
        .encode(records);
    };
    let summary = format!("The {kind} \"{description}\" {verb}");
    add(
        event,
        json!({
            "kind": kind, "id": id, "description": description, "summary": summary,
            "reason": health.cause, "remedy": health.remedy, "failingSince": health.failing_since, "paths": paths,
        }),
    );
    // A flow that disables itself has this event already.
    if *kind == "flow" && job.has_lost_owner {
        add(
            ActivityKind::FlowStopped,
            json!({"flow": id, "description": description, "reason": reason, "paths": paths}),
        );
    }
}
