//! Decisions of people about jobs. Each is stored in one commit with the event that names its person.

use filegrid_auth::CreatedObject;
use filegrid_base::history::{ActivityKind, split_actor_name};
use filegrid_common::registry::Right;
use filegrid_tree::Origin;
use serde::Serialize;
use serde_json::json;

use crate::failure::Interruption;
use crate::flow::Flow;
use crate::job::FlowJobState;
use crate::queue::{JobChange, TakenJob};
use crate::stored_job::{FileChanges, Next, StoredJob};

/// Decision of a person about a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum FlowDecision {
    /// Run it again, even if the partner may have its results.
    Retry,
    /// Count the results of an uncertain delivery as arrived.
    Confirm,
    /// End it, and leave its source alone.
    GiveUp,
}

/// Stores a decision.
pub(crate) async fn decide(
    flow: &Flow<'_>,
    taken: TakenJob,
    (decision, person): (FlowDecision, Origin),
) -> Result<JobChange, Interruption> {
    let Some(mut stored) = StoredJob::open(flow, taken.id, taken.job)? else {
        return Ok(JobChange::Ended);
    };
    let (event, job, mut unsettled) = (event(&stored, decision, &person), &mut stored.job, None);
    // The flow may have another `failedPath` by now, so its owner's rights on its paths say nothing about this one.
    let is_closed = job.moved_to.as_ref().is_some_and(|path| {
        let registry = flow.context.registrar.current();
        !CreatedObject::from(flow.resource).may_use(&registry, path, Right::Download)
    });
    let is_forgotten = job.is_forgotten;
    // Who retries any other job has not been told of the doubt.
    if job.state == FlowJobState::Uncertain {
        job.cleared_loss = flow.loss.at;
    }
    match decision {
        FlowDecision::GiveUp => return stored.give_up(event).await.map(|()| JobChange::Ended),
        FlowDecision::Retry | FlowDecision::Confirm if is_closed => {
            let reason = "cannot continue the job: its file is in a folder that is closed to the flow's owner; give \
                          the job up, or let another user take the flow over";
            return Err(Interruption::Permanent(reason.to_owned()));
        }
        FlowDecision::Retry => job.restart(),
        FlowDecision::Confirm => {
            if is_forgotten && flow.plan.settings.to.target.is_some() {
                job.delivery.get_or_insert_default();
            }
            let Some(delivery) = job
                .delivery
                .as_mut()
                .filter(|_| job.state == FlowJobState::Uncertain)
            else {
                let reason = "cannot confirm the job: it is no uncertain delivery; retry it, or give it up";
                return Err(Interruption::Permanent(reason.to_owned()));
            };
            unsettled = Some(delivery.clone());
            delivery.confirm(flow.plan.result_marker.is_some() && !is_forgotten);
            job.forget_failures();
        }
    }
    stored
        .commit(
            FileChanges {
                event,
                ..FileChanges::default()
            },
            Next::Open,
        )
        .await?;
    let job = Box::new(stored.job.clone());
    stored.job.delivery = unsettled;
    stored.remove_temporary_files().await;
    Ok(JobChange::Stored(job))
}

fn event(stored: &StoredJob<'_>, decision: FlowDecision, person: &Origin) -> Vec<u8> {
    if !stored.flow.has_new_events() {
        return Vec::new();
    }
    let (name, _) = split_actor_name(person.actor.kind(), person.actor.name());
    let (mut facts, path) = (stored.unfinished_facts(), stored.source_facts().path);
    facts["decision"] = json!(decision);
    facts["state"] = json!(stored.job.state);
    facts["by"] = name.into();
    facts["summary"] = json!(match decision {
        FlowDecision::Retry => format!("{name} has started the job for {path} again"),
        FlowDecision::Confirm => format!("{name} has confirmed that {path} has arrived"),
        FlowDecision::GiveUp => format!("{name} has given up the job for {path}"),
    });
    stored.event(ActivityKind::FlowDecided, facts, Some(person))
}
