//! Faults of targets and keys, which the flows and mirrors that use them show too.

use std::cmp::Reverse;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::calendar;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_jobs::{Fault, JobHealth, JobState, Subject};
use filegrid_steps::FlowStep;
use filegrid_tree::AssociationId;
use serde::Deserialize as _;
use uuid::Uuid;

use super::{JOB_KINDS, Job, description_of, settings_of};
use crate::Engines;
use crate::login::directory;

impl Engines {
    /// Returns the health of a resource whose home node this is; `None` if its kind has none.
    pub(crate) fn health(&self, resource: &Resource) -> Result<Option<JobHealth>, Error> {
        let registry = self.lifecycle.context.registrar.current();
        Ok(match resource.kind {
            ResourceKind::Provider if !resource.is_directory() => None,
            ResourceKind::Target | ResourceKind::Key | ResourceKind::Provider if !resource.enabled => {
                Some(JobHealth {
                    state: JobState::Disabled,
                    ..JobHealth::default()
                })
            }
            ResourceKind::Target => Some(self.target_health(&registry, resource)),
            ResourceKind::Key => Some(key_health(&registry, resource)),
            ResourceKind::Provider => Some(directory::health_of(&self.directories, resource)),
            ResourceKind::Flow | ResourceKind::Mirror => {
                let health = self.lifecycle.health(resource)?;
                health.map(|health| self.add_shared_faults(&registry, resource, health))
            }
            kind if JOB_KINDS.contains(&kind) => self.lifecycle.health(resource)?,
            _ => None,
        })
    }

    /// Returns the open refusal of a target.
    fn refusal(&self, association: AssociationId, target: Uuid) -> Option<Fault> {
        let refusal = self.targets.fault(association, target)?;
        let (state, remedy) = if refusal.is_stopped {
            (
                JobState::Stopped,
                "repair the target, and test it; its jobs then resume",
            )
        } else {
            (JobState::Failing, "test the target, or wait for its next login")
        };
        Some(Fault {
            id: Some(target),
            since: Some(refusal.since),
            ..Fault::new(Subject::Target, state, refusal.cause, remedy)
        })
    }

    /// Adds the faults of its target and keys to the health of a flow or mirror.
    fn add_shared_faults(&self, registry: &Registry, user: &Resource, mut health: JobHealth) -> JobHealth {
        if health.state == JobState::Disabled {
            return health;
        }
        let mut faults = std::mem::take(&mut health.faults);
        if user.enabled
            && !faults.iter().any(Fault::is_refusal)
            && let Some(mut refusal) = user
                .uses
                .iter()
                .find_map(|id| self.refusal(user.association, *id))
        {
            if user.kind == ResourceKind::Mirror {
                // A mirror keeps running, and the refusal is the reason why its attempts fail.
                faults.retain(|fault| fault.state != JobState::Failing);
                refusal.state = JobState::Failing;
            }
            faults.insert(0, refusal);
        }
        faults.extend(key_faults(registry, user));
        faults.sort_by_key(|fault| Reverse(fault.state));
        health.with_faults(faults)
    }

    /// Returns the health of a target, by its logins, its last test, and the jobs that use it.
    fn target_health(&self, registry: &Registry, target: &Resource) -> JobHealth {
        let failure = |stage: &str, cause: String, since: Option<i64>| Fault {
            id: Some(target.id),
            stage: Some(stage.to_owned()),
            since,
            ..Fault::new(
                Subject::Target,
                JobState::Failing,
                cause,
                "repair the target, and test it",
            )
        };
        let (mut last_success_at, mut failures) = (None, Vec::new());
        for user in users_of(registry, target) {
            let Ok(Some(health)) = self.lifecycle.health(user) else {
                continue;
            };
            last_success_at = last_success_at.max(health.last_success_at);
            for fault in &health.faults {
                let is_remote = fault.subject == Subject::Target || user.kind == ResourceKind::Mirror;
                if is_remote && fault.state == JobState::Failing {
                    // The cause may name files that the readers of the target do not see.
                    let kind = user.kind.name();
                    let stage = fault.stage.as_deref().unwrap_or(kind);
                    failures.push(failure(stage, format!("a {kind} cannot use it"), fault.since));
                }
            }
        }
        failures.sort_by_key(|fault| (fault.stage.clone(), fault.since));
        failures.dedup_by_key(|fault| fault.stage.clone());
        match self.targets.last_test(target) {
            Some((time_ms, None)) => last_success_at = last_success_at.max(Some(time_ms)),
            Some((time_ms, Some(cause))) if Some(time_ms) > last_success_at => {
                failures.insert(0, failure("test", cause, Some(time_ms)));
            }
            _ => {}
        }
        let lost_right = Job::Resource(target).lost_right(registry);
        let mut faults = lost_right.map(JobHealth::stopped).unwrap_or_default().faults;
        let refusal = self.refusal(target.association, target.id);
        // Everything fails at a stopped target, for that one reason.
        if refusal
            .as_ref()
            .is_some_and(|fault| fault.state == JobState::Stopped)
        {
            failures.clear();
        }
        faults.extend(refusal.into_iter().chain(failures));
        // Only the jobs that use a target can be stuck.
        JobHealth {
            last_success_at,
            stage: None,
            stuck_after_ms: Some(0),
            ..JobHealth::of(faults)
        }
    }
}

/// Returns the flows and mirrors that use a target or key.
fn users_of<'r>(registry: &'r Registry, used: &Resource) -> Vec<&'r Resource> {
    let mut users: Vec<&Resource> = Vec::new();
    for kind in [ResourceKind::Flow, ResourceKind::Mirror] {
        for user in registry.resources_of(used.association, kind) {
            if user.uses.contains(&used.id) {
                users.push(user);
            }
        }
    }
    users
}

/// Returns the fault of a key that has expired.
fn expiry_of(key: &Resource) -> Option<Fault> {
    let expires_at = settings_of(key).get("expiresAt")?.as_i64()?;
    (expires_at <= clock::now_ms()).then(|| {
        let (name, time) = (description_of(key), calendar::rfc3339(expires_at));
        let cause = format!("the key \"{name}\" expired at {time}");
        let remedy = "import the renewed key, or replace the key in its flows and delete it";
        Fault {
            id: Some(key.id),
            since: Some(expires_at),
            ..Fault::new(Subject::Key, JobState::Blocked, cause, remedy)
        }
    })
}

/// Returns the health of an enabled key. Its expiry raises an alarm only if it blocks a flow.
fn key_health(registry: &Registry, key: &Resource) -> JobHealth {
    let Some(expiry) = expiry_of(key) else {
        return JobHealth::default();
    };
    let flows = users_of(registry, key);
    let is_blocked = |flow: &Resource| {
        key_faults(registry, flow)
            .iter()
            .any(|fault| fault.id == Some(key.id))
    };
    // An expired key still decrypts, and may be kept for that.
    if !flows.is_empty() && !flows.iter().copied().any(is_blocked) {
        return JobHealth::default();
    }
    let is_needed = flows.into_iter().any(|flow| flow.enabled && is_blocked(flow));
    JobHealth {
        stuck_after_ms: (!is_needed).then_some(0),
        ..JobHealth::of(vec![expiry])
    }
}

/// Number of the enabled keys in a step's list that must not have expired.
#[derive(Clone, Copy)]
enum Valid {
    All,
    One,
    None,
}

fn key_lists(step: &FlowStep) -> Vec<(&[Uuid], Valid)> {
    match step {
        FlowStep::Decrypt(step) => vec![
            (step.keys.as_slice(), Valid::None),
            (step.signers.as_slice(), Valid::One),
        ],
        FlowStep::Encrypt(step) => vec![
            (step.keys.as_slice(), Valid::All),
            (step.signer.as_slice(), Valid::All),
        ],
        FlowStep::Sign(step) => vec![(std::slice::from_ref(&step.signer), Valid::All)],
        FlowStep::Verify(step) => vec![(step.signers.as_slice(), Valid::One)],
        FlowStep::Unzip(_) | FlowStep::Scan {} | FlowStep::Call(_) => Vec::new(),
    }
}

/// Returns a fault for each expired or disabled key at which the next file of a flow would fail.
fn key_faults(registry: &Registry, flow: &Resource) -> Vec<Fault> {
    let settings = settings_of(flow);
    let steps = settings
        .get("steps")
        .and_then(|steps| Vec::<FlowStep>::deserialize(steps).ok());
    let mut faults: Vec<Fault> = Vec::new();
    for step in steps.unwrap_or_default() {
        for (ids, valid) in key_lists(&step) {
            let keys = ids
                .iter()
                .filter_map(|id| registry.resource(flow.association, *id));
            let (enabled, disabled): (Vec<_>, Vec<_>) = keys.partition(|key| key.enabled);
            let mut found: Vec<_> = enabled.iter().filter_map(|key| expiry_of(key)).collect();
            match valid {
                Valid::All => {}
                Valid::One if found.len() == enabled.len() => {}
                Valid::One | Valid::None => found.clear(),
            }
            if let Some(key) = disabled.first().filter(|_| enabled.is_empty()) {
                let cause = format!("the key \"{}\" is disabled", description_of(key));
                let remedy = "enable the key, or choose another key in the step";
                found.push(Fault {
                    id: Some(key.id),
                    ..Fault::new(Subject::Key, JobState::Blocked, cause, remedy)
                });
            }
            found.retain(|fault| faults.iter().all(|known| known.id != fault.id));
            faults.extend(found.into_iter().map(|fault| Fault {
                stage: Some(step.kind().to_owned()),
                ..fault
            }));
        }
    }
    faults
}
