//! Lets other jobs wait until the backups have a change.

use std::sync::{Arc, Weak};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_common::registry::AssociationState;
use filegrid_jobs::{Job, Supervisor};
use filegrid_lifecycle::mirrors::MirroredFiles;
use filegrid_lifecycle::saved_rounds::SavedRounds;
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::destinations::Destination;
use super::progress::Part;
use super::{BackupKind, ROUND_TIMEOUT};

/// Time for which objects stay that only the last round needs, while further rounds fail.
const OUTAGE_MAX_MS: i64 = 86_400_000;

/// Jobs of the backups, until the node has stopped.
pub(super) struct RoundJobs(pub(super) Weak<Supervisor<BackupKind>>);

impl SavedRounds for RoundJobs {
    fn flush(&self, association: AssociationId, moment: Instant) -> bool {
        let supervisor = self.0.upgrade();
        supervisor.is_none_or(|supervisor| {
            running_jobs(&supervisor, association, |_, _| true)
                .is_some_and(|jobs| supervisor.kind.flush(&jobs, &[Part::Rows], moment, OUTAGE_MAX_MS))
        })
    }

    fn flush_for(&self, mirror: &MirroredFiles, moment: Instant) -> bool {
        let is_flushed = |supervisor: Arc<Supervisor<BackupKind>>| {
            jobs_for(&supervisor, mirror)
                .is_some_and(|jobs| supervisor.kind.flush(&jobs, &[Part::Rows], moment, 0))
        };
        moment + ROUND_TIMEOUT <= clock::monotonic() || self.0.upgrade().is_none_or(is_flushed)
    }

    fn has_accounts(&self, mirror: &MirroredFiles, state: &Weak<AssociationState>) -> bool {
        let is_saved = |job: &Arc<Job<BackupKind>>| {
            job.status().saved_accounts.as_ref().map(Arc::as_ptr) == Some(state.as_ptr())
        };
        let supervisor = self.0.upgrade();
        supervisor.is_none_or(|supervisor| {
            jobs_for(&supervisor, mirror).is_some_and(|jobs| jobs.iter().all(is_saved))
        })
    }
}

/// Returns the [running jobs](running_jobs) for which a mirror waits.
///
/// Only its own target and the protecting ones count, so no tenant's slow bucket delays the mirrors of others.
fn jobs_for(
    supervisor: &Supervisor<BackupKind>,
    mirror: &MirroredFiles,
) -> Option<Vec<Arc<Job<BackupKind>>>> {
    let counts = |id, target: &Destination| target.protects || id == mirror.target;
    running_jobs(supervisor, mirror.association, counts)
}

/// Returns the jobs that write an association's rounds to some targets; `None` until all of them run.
///
/// After a start, a job that does not run yet would seem to have nothing to save.
fn running_jobs(
    supervisor: &Supervisor<BackupKind>,
    association: AssociationId,
    counts: impl Fn(Uuid, &Destination) -> bool,
) -> Option<Vec<Arc<Job<BackupKind>>>> {
    let targets = supervisor.kind.destinations.borrow().with_rounds(counts)?;
    let mut jobs = supervisor.jobs_of(association);
    jobs.retain(|job| targets.contains(&job.key.id) && job.status().parts.contains_key(&Part::Rows));
    (jobs.len() == targets.len()).then_some(jobs)
}
