//! What the operator learns about the backups of a node: their times, faults and gaps.

use std::collections::BTreeMap;

use filegrid_base::clock;
use filegrid_base::metrics::BackupHealth;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_jobs::{Fault, JobHealth, JobKey, JobState, Subject, Supervisor};
use filegrid_lifecycle::mirrors::{MirroredFiles, running_bucket_mirrors};
use filegrid_targets::TargetSettings;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::BackupKind;
use super::destinations::Destinations;
use super::progress::Part;

/// Time after which changes that wait without an error are a fault. A restored node waits for a minute.
const LATE_MS: i64 = 90_000;
/// Time after the beginning of the past by which its first rounds are written.
const FIRST_ROUNDS_MS: i64 = 15_000;
/// Time after which a fault raises the alarm.
const STALE_MS: i64 = 300_000;
/// Lag from which on a mirror does not count as a backup.
const MIRROR_LAG_MAX_S: u64 = 900;

/// Backups of a node or group. Times are in Unix milliseconds.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Time at which the last backup was written, since the start of the node.
    pub last_backup_at: Option<i64>,
    /// True if there are backups, and they have all changes.
    pub is_current: bool,
    /// True if a restored installation has taken over a bucket, or a bucket is newer than the node.
    pub is_superseded: bool,
    /// Targets that receive backups.
    pub targets: Vec<BackupTarget>,
    /// Associations that a restore would not bring back whole.
    pub unprotected: Vec<Unprotected>,
    /// Targets that a restore needs besides a protecting one.
    #[serde(default)]
    pub further_targets: Vec<FurtherTarget>,
}

/// Target of an archive or a bucket mirror, which may have the only content of some files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FurtherTarget {
    /// Its name.
    pub name: String,
    /// Its ID.
    pub id: Uuid,
    /// Its owner; `None` for the operator.
    pub association: Option<AssociationId>,
}

impl FurtherTarget {
    pub(super) fn of(target: &Resource) -> Self {
        Self {
            name: settings_of(target).map(|one| one.name).unwrap_or_default(),
            id: target.id,
            association: Some(target.association).filter(|owner| !owner.is_nil()),
        }
    }
}

pub(crate) fn settings_of(target: &Resource) -> Option<TargetSettings> {
    serde_json::from_str(&target.settings).ok()
}

/// Target that receives backups.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupTarget {
    /// Its ID.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// True if it also receives the contents of files.
    pub protects: bool,
    /// Time at which it has received the last one.
    pub last_backup_at: Option<i64>,
    /// Reason why it lacks changes.
    pub error: Option<String>,
    /// Days for which it keeps earlier states.
    #[serde(default)]
    pub keep_days: u16,
    /// Oldest time that it keeps; `None` if it keeps no past.
    #[serde(default)]
    pub restorable_since: Option<i64>,
    /// Bytes of its objects that the present state does not need, as of the last inventories.
    #[serde(default)]
    pub past_bytes: u64,
}

/// Association that a restore would not bring back whole.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Unprotected {
    /// AssociationKey.
    pub association: AssociationId,
    /// Its name.
    pub name: String,
    /// What would be missing.
    pub reason: String,
}

/// Progress of all jobs at one moment.
#[derive(Default)]
struct Survey {
    targets: BTreeMap<Uuid, SurveyedTarget>,
    /// Jobs that have begun, each with the reason why it would not serve a restore.
    gaps: BTreeMap<JobKey, Option<String>>,
}

#[derive(Default)]
struct SurveyedTarget {
    shown: BackupTarget,
    failing_since: Option<i64>,
    has_work: bool,
}

impl SurveyedTarget {
    fn new(registry: &Registry, id: Uuid, name: &str, protects: bool) -> Self {
        let mut shown = BackupTarget {
            id,
            name: name.to_owned(),
            protects,
            ..BackupTarget::default()
        };
        let target = registry.resource(AssociationId::NIL, id);
        if let Some(settings) = target.and_then(|target| settings_of(target)) {
            shown.keep_days = settings.keep_days.unwrap_or(0);
            let first_ms = settings.kept_since.map(|since| since + FIRST_ROUNDS_MS);
            shown.restorable_since = settings.kept_from_ms(clock::now_ms()).max(first_ms);
        }
        Self {
            shown,
            ..Self::default()
        }
    }
}

impl Survey {
    fn take(supervisor: &Supervisor<BackupKind>, destinations: &Destinations, registry: &Registry) -> Self {
        let (mut survey, now_ms) = (Self::default(), clock::now_ms());
        for (&id, destination) in &destinations.targets {
            let target = SurveyedTarget::new(registry, id, &destination.name, destination.protects);
            survey.targets.insert(id, target);
        }
        for job in supervisor.jobs() {
            let Some(SurveyedTarget {
                shown: target,
                failing_since,
                has_work,
            }) = survey.targets.get_mut(&job.key.id)
            else {
                continue;
            };
            let (may_run, status) = (job.may_run(), job.status());
            *has_work |= status.parts.is_empty() || !may_run;
            target.past_bytes += status.past_bytes;
            for (part, progress) in &status.parts {
                *has_work |= !status.is_current(*part, registry);
                let is_late = progress
                    .waiting_since
                    .is_some_and(|since| now_ms - since > LATE_MS);
                let mut error = progress.error.clone();
                // The first copy of all contents may take days, and a backup of the member minutes.
                if is_late && matches!(part, Part::Registry | Part::Rows) {
                    error.get_or_insert_with(|| "changes have waited for more than a minute".to_owned());
                }
                if *part != Part::Contents {
                    target.last_backup_at = target.last_backup_at.max(progress.saved.map(|(_, at)| at));
                }
                let gap = survey.gaps.entry(job.key).or_default();
                if let Some(error) = error {
                    *gap = Some(format!("its backup fails: {error}"));
                    *failing_since = failing_since.iter().copied().chain(progress.waiting_since).min();
                    target.error.get_or_insert(error);
                } else if *part == Part::Contents && (is_late || progress.saved.is_none()) {
                    gap.get_or_insert_with(|| "its files are still being copied".to_owned());
                } else if progress.saved.is_none() {
                    gap.get_or_insert_with(unwritten);
                }
            }
        }
        // A new protection shows before its jobs have begun, or the operator would be told to set it up again.
        for target in registry.protecting_targets() {
            if !survey
                .targets
                .get(&target.id)
                .is_some_and(|known| known.shown.protects)
            {
                let name = settings_of(target)
                    .map(|settings| settings.name)
                    .unwrap_or_default();
                let waiting = SurveyedTarget::new(registry, target.id, &name, true);
                survey.targets.insert(target.id, waiting);
            }
        }
        survey
    }

    fn last_backup_at(&self) -> Option<i64> {
        self.targets
            .values()
            .filter_map(|target| target.shown.last_backup_at)
            .max()
    }

    /// Returns the targets that have to work.
    ///
    /// A mirror may serve a bucket that nobody can write, which is no fault while another target takes the backups.
    fn expected(&self) -> impl Iterator<Item = &SurveyedTarget> {
        let has_one = self.targets.values().any(|target| target.shown.error.is_none());
        self.targets.values().filter(move |SurveyedTarget { shown, .. }| {
            !has_one || shown.error.is_none() || shown.protects || shown.last_backup_at.is_some()
        })
    }

    /// Returns the reason why a target would not bring back an association.
    fn gap(&self, association: AssociationId, id: Uuid) -> Option<String> {
        let gap = self.gaps.get(&JobKey { association, id });
        gap.cloned().unwrap_or_else(|| Some(unwritten()))
    }
}

fn unwritten() -> String {
    "its backup is not written yet".to_owned()
}

pub(super) fn status_of(supervisor: &Supervisor<BackupKind>) -> BackupStatus {
    let (kind, context) = (&supervisor.kind, &supervisor.kind.context);
    let (registry, destinations) = (context.registrar.current(), kind.destinations.borrow().clone());
    let survey = Survey::take(supervisor, &destinations, &registry);
    let is_superseded = |association| context.registrar.registry().is_superseded(association);
    let reason_for = |association| {
        if is_superseded(association) {
            return Some(
                "a restored installation has taken over its bucket, or the bucket is newer".to_owned(),
            );
        }
        let gaps = destinations.targets.iter().map(|(id, destination)| {
            let gap = survey
                .gap(AssociationId::NIL, *id)
                .or_else(|| survey.gap(association, *id).filter(|_| destination.has_rounds))
                .or_else(|| mirror_gap(kind, &registry, association, destination.protects));
            (gap.is_some(), !destination.protects, gap)
        });
        gaps.min().map_or_else(
            || Some("no target receives backups".to_owned()),
            |(_, _, gap)| gap,
        )
    };
    let own = registry.associations().map(|state| state.association());
    let own = own.filter(|own| !own.retired && registry.is_home_node(own.key, context.node));
    let unprotected: Vec<_> = own
        .filter_map(|own| {
            Some(Unprotected {
                association: own.key,
                reason: reason_for(own.key)?,
                name: own.name.clone(),
            })
        })
        .collect();
    BackupStatus {
        last_backup_at: survey.last_backup_at(),
        is_current: survey.expected().all(|target| !target.has_work)
            && !survey.gaps.is_empty()
            && destinations.registry == Some(registry.position()),
        is_superseded: is_superseded(AssociationId::NIL)
            || unprotected.iter().any(|own| is_superseded(own.association)),
        targets: survey.targets.into_values().map(|target| target.shown).collect(),
        unprotected,
        further_targets: destinations.further,
    }
}

/// Returns the reason why the mirrors of an association lack contents that a restore expects from them.
fn mirror_gap(
    kind: &BackupKind,
    registry: &Registry,
    association: AssociationId,
    is_protected: bool,
) -> Option<String> {
    let sound_status = |mirror| {
        kind.mirrors.status(association, mirror).ok().filter(|status| {
            status.stopped_reason.is_none()
                && status.failing_since.is_none()
                && status.conflicts == 0
                && status.lag_seconds < MIRROR_LAG_MAX_S
        })
    };
    let behind = |mirror: Uuid| format!("its mirror {mirror} is stopped, fails or is behind");
    if is_protected {
        let mut mirrors = running_bucket_mirrors(registry, association).map(|mirror| mirror.id);
        return mirrors.find(|mirror| sound_status(*mirror).is_none()).map(behind);
    }
    let mut gap = "no mirror has all of its files".to_owned();
    let mirrors = registry.resources_of(association, ResourceKind::Mirror);
    for files in mirrors
        .filter_map(|mirror| MirroredFiles::new(mirror).ok())
        .filter(|files| files.directory.is_root())
    {
        match sound_status(files.mirror) {
            Some(status) if status.excluded == 0 => return None,
            Some(_) => {}
            None => gap = behind(files.mirror),
        }
    }
    Some(gap)
}

pub(super) fn health_of(supervisor: &Supervisor<BackupKind>) -> JobHealth {
    let (kind, context) = (&supervisor.kind, &supervisor.kind.context);
    let (registry, destinations) = (context.registrar.current(), kind.destinations.borrow().clone());
    let (survey, mut faults) = (Survey::take(supervisor, &destinations, &registry), Vec::new());
    if context.registrar.registry().is_superseded(AssociationId::NIL) {
        let cause =
            "a restored installation has taken over the bucket, or this one has started from older data";
        let remedy = "restore from the bucket, or stop any other installation and run filegridctl reclaim";
        faults.push(Fault::new(Subject::Job, JobState::Stopped, cause, remedy));
    }
    let operators = registry.resources_of(AssociationId::NIL, ResourceKind::Target);
    let protecting: Vec<_> = operators.filter(|target| target.protects()).collect();
    if !protecting.is_empty() && protecting.iter().all(|target| !target.enabled) {
        let cause = "the target that protects the installation is disabled";
        let remedy = "enable or delete it, or choose another bucket with filegridctl protect";
        faults.push(Fault::new(Subject::Job, JobState::Stopped, cause, remedy));
    } else if destinations.is_lacking {
        let cause = "no target may receive it: with several associations, only an enabled target of the operator does";
        let remedy = "protect the installation in the console, or with filegridctl protect";
        faults.push(Fault::new(Subject::Job, JobState::Stopped, cause, remedy));
    }
    for SurveyedTarget {
        shown: target,
        failing_since,
        ..
    } in survey.expected()
    {
        if let Some(error) = &target.error {
            let cause = format!("cannot write to the target {:?}: {error}", target.name);
            let remedy = "remove the cause, or protect the installation with another bucket";
            faults.push(Fault {
                id: Some(target.id),
                stage: Some("write".to_owned()),
                since: *failing_since,
                ..Fault::new(Subject::Target, JobState::Failing, cause, remedy)
            });
        }
    }
    JobHealth {
        last_success_at: survey.last_backup_at(),
        ..JobHealth::of(faults)
    }
}

pub(super) fn measure(supervisor: &Supervisor<BackupKind>) -> BackupHealth {
    let (status, faults) = (status_of(supervisor), health_of(supervisor).faults);
    BackupHealth {
        last_backup_ms: status.last_backup_at,
        is_stale: faults
            .iter()
            .any(|fault| fault.since.is_none_or(|since| clock::now_ms() - since > STALE_MS)),
        is_superseded: status.is_superseded,
        unprotected: status.unprotected.len() as u64,
    }
}
