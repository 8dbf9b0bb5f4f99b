//! Mirrors as a kind of job: their settings, the limits that they share, and their metrics.

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::MirrorHealth;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_jobs::{Fault, JobHealth, JobState, Subject};
use filegrid_jobs::{Job, JobKey, JobKind, Limit, Supervisor, Turns};
use filegrid_store::Consumer;
use filegrid_tree::{Row, lookup};

use super::bucket::BucketStatus;
use super::mirror::Mirror;
use super::settings::{MirroredFiles, settings_of, stopped_reason};
use super::status::{MirrorRequest, MirrorStatus, PublishedState};
use super::task::MirrorTask;
use crate::context::LifecycleContext;
use crate::part_upload::abort_abandoned;
use crate::upload::TransferError;

/// Requests of all mirrors in flight, and the bytes of files in memory for them.
const REQUESTS_LIMIT: Limit = Limit::Shared {
    all: 512,
    bytes: 256 << 20,
};

/// Remedy for a failure that needs no request of a user.
const RETRIES: &str = "remove the cause; the mirror tries again by itself";

/// State that all mirrors of this node share.
pub(super) struct MirrorKind {
    pub context: Arc<LifecycleContext>,
    pub requests: Arc<Turns>,
}

/// Everything whose change requires a restart of a mirror.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StartedWith {
    pub resource: Arc<Resource>,
    /// Revision of the target.
    target: Option<u64>,
}

impl StartedWith {
    /// Fails if the mirror has other settings now.
    pub(super) fn check(&self, job: &Job<MirrorKind>) -> Result<(), TransferError> {
        let changed = || TransferError::interrupted("the settings of the mirror have changed");
        job.has_settings(self).then_some(()).ok_or_else(changed)
    }
}

impl MirrorKind {
    pub(super) fn new(context: &LifecycleContext) -> Self {
        Self {
            context: Arc::new(context.clone()),
            requests: Turns::new(REQUESTS_LIMIT),
        }
    }

    /// Returns all faults of a running mirror.
    fn faults(&self, key: JobKey, status: &MirrorStatus) -> Result<Vec<Fault>, Error> {
        let (context, bucket) = (&self.context, status.bucket.as_ref());
        let (registry, mut faults) = (context.registrar.current(), Vec::new());
        let Some(mirror) = registry.resource(key.association, key.id) else {
            return Ok(faults);
        };
        // Refreshes, evictions and downloads need the bucket even if nothing is unsent.
        if let Some(error) = status
            .last_error
            .as_ref()
            .filter(|_| !status.is_current || bucket.is_some())
        {
            let may_log_in = mirror
                .uses
                .iter()
                .all(|target| context.targets.may_log_in(key.association, *target));
            let remedy = if may_log_in {
                RETRIES
            } else {
                "correct or test the target; the mirror then continues by itself"
            };
            faults.push(Fault {
                since: status.failing_since,
                ..fault(JobState::Failing, None, error.clone(), remedy)
            });
        }
        if let Some(held) = &status.held_deletes {
            let cause = format!("its safety stop holds back {} deletes", held.count);
            faults.push(fault(
                JobState::Blocked,
                None,
                cause,
                "confirm the deletes, or restore the files",
            ));
        }
        if status.conflicts > 0 {
            let stage = (bucket.is_some() || status.held_deletes.is_some()).then_some("conflicts");
            let cause = format!("{} objects are in conflict with their files", status.conflicts);
            faults.push(fault(
                JobState::Blocked,
                stage,
                cause,
                "recover the objects, or overwrite them",
            ));
        }
        let Some(bucket) = bucket else { return Ok(faults) };
        faults.extend(bucket_faults(status, bucket));
        let directory = MirroredFiles::new(mirror)?.directory;
        if let Some(Row::File(_)) = lookup(context.client.view().as_ref(), key.association, &directory)? {
            let cause = "its path is a file, so it cannot show the objects".to_owned();
            faults.push(fault(
                JobState::Blocked,
                Some("path"),
                cause,
                "delete the file, or change the path",
            ));
        }
        if bucket.is_fetching_back {
            let bytes = context
                .client
                .usage_of(key.association, &directory)?
                .evicted_bytes;
            let (free_bytes, low_water_bytes) = context.health.writable_space();
            if bytes > free_bytes.saturating_sub(low_water_bytes.saturating_mul(2)) {
                let cause = format!("the disk has no room for the {bytes} bytes that are only in the bucket");
                let remedy = "ask the operator for more space, or return to the mode bucket";
                faults.push(fault(JobState::Blocked, Some("fetch"), cause, remedy));
            }
        }
        Ok(faults)
    }
}

/// Creates a fault. Its state and stage tell it from the mirror's other faults.
fn fault(state: JobState, stage: Option<&str>, cause: String, remedy: &'static str) -> Fault {
    Fault {
        stage: stage.map(str::to_owned),
        ..Fault::new(Subject::Job, state, cause, remedy)
    }
}

fn bucket_faults(status: &MirrorStatus, bucket: &BucketStatus) -> Vec<Fault> {
    let mut faults = Vec::new();
    if bucket.lost_files > 0 {
        let cause = format!(
            "the only content of {} files has vanished from the bucket",
            bucket.lost_files
        );
        faults.push(fault(
            JobState::Blocked,
            Some("lost"),
            cause,
            "restore the objects, or delete the files",
        ));
    }
    if let Some(held) = &bucket.held_removals {
        let cause = format!(
            "its safety stop keeps {} files whose objects are gone",
            held.count
        );
        faults.push(fault(
            JobState::Blocked,
            Some("removals"),
            cause,
            "restore the objects, or confirm the removal of the files",
        ));
    }
    for (stage, error) in [
        ("refresh", &bucket.refresh_error),
        ("read", &bucket.read_error),
        ("write", &bucket.write_error),
    ] {
        let cause = error.as_ref().map(|error| format!("cannot {stage}: {error}"));
        faults.extend(cause.map(|cause| fault(JobState::Failing, Some(stage), cause, RETRIES)));
    }
    if unsent_age_ms(bucket, status.lag_seconds) > MirrorHealth::UNSENT_MAX_MS {
        let (bytes, minutes) = (bucket.unsent_bytes, status.lag_seconds / 60);
        let cause = format!("{bytes} bytes are unsent, the oldest for {minutes} minutes");
        faults.push(fault(
            JobState::Failing,
            Some("send"),
            cause,
            "read the reasons in the mirror's list of missing files",
        ));
    }
    faults
}

fn unsent_age_ms(bucket: &BucketStatus, lag_seconds: u64) -> u64 {
    if bucket.unsent_bytes > 0 {
        lag_seconds.saturating_mul(1000)
    } else {
        0
    }
}

impl JobKind for MirrorKind {
    const NAME: &'static str = "mirror";
    const CHANGES_TARGETS: bool = true;
    const ROWS: &'static [Consumer] = &[Consumer::Mirror];
    const READS_EVENTS: bool = true;

    type Settings = StartedWith;
    type Request = MirrorRequest;
    type Status = PublishedState;

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        let mirrors = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Mirror);
        mirrors.map(|mirror| JobKey::of(mirror))
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<StartedWith> {
        let resource = registry.resource(key.association, key.id)?;
        let may_run = resource.kind == ResourceKind::Mirror && stopped_reason(registry, resource).is_none();
        let settings = settings_of(resource).ok().filter(|_| may_run)?;
        let target = registry.usable_resource(key.association, settings.target);
        Some(StartedWith {
            resource: Arc::clone(resource),
            target: target.map(|target| target.revision),
        })
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        started: StartedWith,
    ) -> Result<(), Error> {
        let mirror = Mirror::open(&supervisor.kind, job, started).await?;
        MirrorTask::new(mirror).run(supervisor).await
    }

    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error> {
        let (status, now_ms) = (super::status_of(supervisor, key)?, clock::now_ms());
        let health = match &status.stopped_reason {
            Some(reason) => JobHealth::stopped(reason),
            None => JobHealth::of(supervisor.kind.faults(key, &status)?),
        };
        let lag_ms = i64::try_from(status.lag_seconds).unwrap_or(0) * 1000;
        Ok(JobHealth {
            last_success_at: (status.is_current && !health.has_fault()).then_some(now_ms),
            oldest_waiting_at: (lag_ms > 0).then_some(now_ms - lag_ms),
            ..health
        })
    }

    fn measure(supervisor: &Supervisor<Self>) {
        let mut health = MirrorHealth::default();
        let jobs = supervisor.jobs().into_iter();
        for status in jobs.filter_map(|job| super::status_of(supervisor, job.key).ok()) {
            health.lag_ms = health.lag_ms.max(status.lag_seconds.saturating_mul(1000));
            health.missing += status.missing as u64;
            health.held_deletes += status.held_deletes.map_or(0, |held| held.count);
            health.conflicts += status.conflicts;
            health.failing += u64::from(status.failing_since.is_some());
            if let Some(bucket) = status.bucket {
                health.unsent_age_ms = health
                    .unsent_age_ms
                    .max(unsent_age_ms(&bucket, status.lag_seconds));
                health.unsent_bytes += bucket.unsent_bytes;
                // Files that are fetched back stay on the disk.
                health.cached_bytes += if bucket.is_fetching_back {
                    0
                } else {
                    bucket.cached_bytes
                };
                health.lost_files += bucket.lost_files;
                health.held_deletes += bucket.held_removals.map_or(0, |held| held.count);
            }
        }
        supervisor.kind.context.health.note_mirrors(health);
    }

    async fn clean(&self) -> Result<(), Error> {
        abort_abandoned(&self.context).await
    }
}
