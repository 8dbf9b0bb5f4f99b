//! Backups: all that a restore needs goes to storage targets while it changes.
//!
//! Each target has one job for each association, and one for the node, whose key has the nil association.
//! `docs/reasons/backups.md` explains the design.
//!
//! | module | contents |
//! |---|---|
//! | `destinations` | the targets that receive backups |
//! | `newer_backup` | the comparison that keeps older data from displacing a backup |
//! | `series`, `round` | when rounds of rows are written; their names and bytes |
//! | `old_rounds`, `past_contents` | how long earlier rounds stay; since when contents have been unneeded |
//! | `tree_rows`, `access_rows`, `registry_rows`, `server_keys` | what the rounds contain |
//! | `contents`, `content_search`, `stored_contents` | contents of files at a protecting target |
//! | `cluster_backup` | hourly backups of an embedded member, only below the cluster version 0.6 |
//! | `backup_upload`, `sealed_file` | upload and encryption |
//! | `progress`, `saved_rounds`, `status` | what is saved; how other jobs wait for it; what the operator sees |

pub(crate) mod access_rows;
mod backup_upload;
pub(crate) mod cluster_backup;
mod content_search;
mod contents;
mod destinations;
mod newer_backup;
mod old_rounds;
mod past_contents;
mod progress;
pub(crate) mod registry_rows;
pub(crate) mod round;
mod saved_rounds;
pub(crate) mod sealed_file;
pub(crate) mod series;
mod server_keys;
pub(crate) mod status;
pub(crate) mod stored_contents;
mod tree_rows;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::backoff::Backoff;
use filegrid_common::registry::{NO_NODE, Registry, Resource};
use filegrid_jobs::{Job, JobHealth, JobKey, JobKind, Limit, Supervisor, Turn, Turns};
use filegrid_lifecycle::Lifecycle;
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_lifecycle::holders::has_lost_tree;
use filegrid_lifecycle::mirrors::Mirrors;
use filegrid_lifecycle::saved_rounds::ROUND_POLL;
use filegrid_targets::{OpenTarget, TargetError};
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, watch};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use self::destinations::{Destination, Destinations, trusted_target};
use self::progress::{Part, Progress};
use self::registry_rows::RegistryRows;
use self::saved_rounds::RoundJobs;
use self::tree_rows::TreeRows;
use crate::recovery::{self, Recovery};

pub use self::server_keys::ServerKeys;
pub use self::status::{BackupStatus, BackupTarget, FurtherTarget, Unprotected};

/// Interval at which a job checks something that it waits for.
const POLL: Duration = Duration::from_millis(250);
/// Interval at which an idle job notices new mirrors, a new secrets key, and periodic work.
const TICK: Duration = Duration::from_secs(5);
/// Pauses after failures.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Time that a stop waits for the last round.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time that other work waits for a round, because a silent bucket fails only after minutes.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);
/// Rounds that are written at a time, in all and to one target. Each may hold a part of 8 MiB.
const ROUNDS_LIMIT: Limit = Limit::Fixed {
    all: 48,
    association: 16,
};
/// Uploads of contents in flight, and their bytes in memory.
const UPLOADS_LIMIT: Limit = Limit::Shared {
    all: 256,
    bytes: 256 << 20,
};

/// Cause of a failure, which only a person reads.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Backups of this node, and the recovery of its lost files. All shards share them.
#[derive(Clone)]
pub struct Backups {
    supervisor: Arc<Supervisor<BackupKind>>,
    recovery: Arc<Supervisor<Recovery>>,
}

impl Backups {
    /// Prepares the jobs, and lets the mirrors wait for their rounds.
    #[must_use]
    pub fn new(lifecycle: &Arc<Lifecycle>, start_number: u32) -> Self {
        let context = &lifecycle.context;
        let supervisor = context.supervise(BackupKind {
            context: context.clone(),
            mirrors: lifecycle.mirrors.clone(),
            start_number,
            keys: OnceLock::new(),
            destinations: watch::Sender::default(),
            emptied: watch::Sender::default(),
            compared: Mutex::default(),
            rounds: Turns::new(ROUNDS_LIMIT),
            registry_rounds: Turns::new(ROUNDS_LIMIT),
            uploads: Turns::new(UPLOADS_LIMIT),
        });
        let _ = context
            .rounds
            .set(Box::new(RoundJobs(Arc::downgrade(&supervisor))));
        Self {
            supervisor,
            recovery: Recovery::supervisor(lifecycle),
        }
    }

    /// Sets the keys that the backups contain. Only the first call has an effect.
    pub fn set_keys(&self, keys: ServerKeys) {
        let _ = self.supervisor.kind.keys.set(keys);
    }

    /// Returns the times and gaps of the backups.
    #[must_use]
    pub fn status(&self) -> BackupStatus {
        status::status_of(&self.supervisor)
    }

    /// Returns the health of all backups of this node as one job.
    #[must_use]
    pub fn health(&self) -> JobHealth {
        status::health_of(&self.supervisor)
    }

    /// Returns the health of the recovery of an association, or else of its recalls.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn recovery_health(&self, association: AssociationId) -> Result<JobHealth, Error> {
        recovery::health(&self.recovery, association)
    }

    /// Runs the jobs until the stop. They must share their thread with those of the [`Lifecycle`].
    pub fn run(&self, stop: StopSignal) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(
                self.run_backups(stop.clone()),
                recovery::run(&self.recovery, stop)
            );
        })
    }

    async fn run_backups(&self, stop: StopSignal) {
        if self.supervisor.kind.context.node != NO_NODE {
            tokio::select! {
                biased;
                () = self.supervisor.run(stop) => {}
                never = self.start_jobs() => match never {},
            }
        }
    }

    /// Follows the registry, and starts the jobs of the targets that receive backups.
    async fn start_jobs(&self) -> Infallible {
        let (kind, context) = (&self.supervisor.kind, &self.supervisor.kind.context);
        let mut changes = context.registrar.registry().subscribe();
        // The registry is current then, and an embedded member is open.
        context.cluster.wait_until_admitted(0).await;
        loop {
            let (registry, mut found) = (context.registrar.current(), kind.destinations.borrow().clone());
            if found.registry != Some(registry.position()) {
                found = Destinations::find(context, &registry).await;
            }
            for (&id, destination) in &found.targets {
                let own = context
                    .cluster
                    .associations()
                    .into_iter()
                    .filter(|_| destination.has_rounds);
                for association in own.chain([AssociationId::NIL]) {
                    self.supervisor.job(JobKey { association, id });
                }
            }
            let has_jobs = !found.targets.is_empty();
            kind.destinations
                .send_if_modified(|known| std::mem::replace(known, found).targets != known.targets);
            sleep(POLL).await;
            // A job that was just ending has to start again without a further change.
            tokio::select! {
                biased;
                _ = changes.next() => {}
                () = sleep(TICK), if has_jobs => {}
            }
        }
    }
}

/// State that all backups of this node share.
pub(crate) struct BackupKind {
    context: LifecycleContext,
    mirrors: Mirrors,
    start_number: u32,
    keys: OnceLock<ServerKeys>,
    destinations: watch::Sender<Destinations>,
    /// How often each target has lost objects. Its jobs then begin again, and so write all that is missing.
    emptied: watch::Sender<BTreeMap<Uuid, u64>>,
    /// Targets that were compared with the data of this node.
    compared: Mutex<BTreeMap<Uuid, Arc<OnceCell<()>>>>,
    rounds: Arc<Turns>,
    /// The other rounds keep their turns while they wait for these.
    registry_rounds: Arc<Turns>,
    uploads: Arc<Turns>,
}

impl BackupKind {
    /// Waits for the turn of a round.
    ///
    /// Targets take the place of associations, so a silent one holds up no other.
    async fn take_turn(&self, part: Part, target: Uuid) -> Turn {
        let turns = if part == Part::Registry {
            &self.registry_rounds
        } else {
            &self.rounds
        };
        turns
            .take(AssociationId::from_bytes(target.into_bytes()), 0)
            .await
    }

    /// See [`Progress::flush`].
    fn flush(&self, jobs: &[Arc<Job<Self>>], parts: &[Part], moment: Instant, patience_ms: i64) -> bool {
        let registry = self.context.registrar.current();
        jobs.iter()
            .filter(|job| !job.status().flush(parts, moment, &registry, patience_ms))
            .count()
            == 0
    }

    /// Waits for a limited time until the rounds of some jobs have all present changes.
    async fn wait_for_rounds(&self, jobs: &[Arc<Job<Self>>], parts: &[Part], limit: Duration) {
        let moment = clock::monotonic();
        let flushed = async {
            while !self.flush(jobs, parts, moment, 0) {
                sleep(ROUND_POLL).await;
            }
        };
        let _ = timeout(limit, flushed).await;
    }
}

impl JobKind for BackupKind {
    const NAME: &'static str = "backup";
    const CHANGES_TARGETS: bool = true;
    const RUNS_FOR_NODE: bool = true;

    /// The target.
    type Settings = Arc<Resource>;
    type Request = Infallible;
    type Status = Progress;

    fn settings(registry: &Registry, key: JobKey) -> Option<Arc<Resource>> {
        trusted_target(registry, key.id).cloned()
    }

    async fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        target: Arc<Resource>,
    ) -> Result<(), Error> {
        let (kind, id) = (&supervisor.kind, target.id);
        let mut destinations = kind.destinations.subscribe();
        let destination = destinations.borrow().targets.get(&id).cloned();
        let mut emptied = kind.emptied.subscribe();
        let emptied_count = emptied.borrow().get(&id).copied();
        *job.status() = Progress {
            protects: target.protects(),
            ..Progress::default()
        };
        let backup = Backup {
            supervisor,
            kind,
            context: &kind.context,
            job,
            target: &target,
        };
        let stopped = async {
            job.next_signal().await;
            if job.has_settings(&target) {
                kind.wait_for_rounds(
                    std::slice::from_ref(job),
                    &[Part::Registry, Part::Rows],
                    STOP_TIMEOUT,
                )
                .await;
            }
        };
        tokio::select! {
            biased;
            () = stopped => {}
            _ = destinations.wait_for(|all| all.targets.get(&id) != destination.as_ref()) => {}
            _ = emptied.wait_for(|all| all.get(&id).copied() != emptied_count) => {}
            never = Box::pin(backup.write(destination.as_ref())) => match never {},
        }
        Ok(())
    }

    fn health(supervisor: &Supervisor<Self>, _: JobKey) -> Result<JobHealth, Error> {
        Ok(status::health_of(supervisor))
    }

    fn measure(supervisor: &Supervisor<Self>) {
        supervisor
            .kind
            .context
            .health
            .note_backups(status::measure(supervisor));
    }
}

/// One run of a job.
struct Backup<'a> {
    supervisor: &'a Supervisor<BackupKind>,
    kind: &'a BackupKind,
    context: &'a LifecycleContext,
    job: &'a Job<BackupKind>,
    target: &'a Resource,
}

impl Backup<'_> {
    /// Opens the whole target.
    fn open_target(&self) -> Result<Arc<OpenTarget>, TargetError> {
        self.context.targets.open(self.target.association, self.target.id)
    }

    /// Opens the part of the target that belongs to the association of the job.
    fn open_contents(&self) -> Result<Arc<OpenTarget>, TargetError> {
        self.context
            .targets
            .open(self.job.key.association, self.target.id)
    }

    /// Waits until this target has the present registry.
    ///
    /// Otherwise a restore could have the files of a folder, and lack the closing of that folder.
    async fn wait_for_registry(&self) {
        let mut jobs = self.supervisor.jobs_of(AssociationId::NIL);
        jobs.retain(|job| job.key.id == self.target.id);
        self.kind
            .wait_for_rounds(&jobs, &[Part::Registry], ROUND_TIMEOUT)
            .await;
    }

    async fn write(&self, destination: Option<&Destination>) -> Infallible {
        let Some(&Destination {
            has_rounds,
            has_member_backups,
            protects,
            ..
        }) = destination
        else {
            pending().await
        };
        let (association, is_node) = (self.job.key.association, self.job.key.association.is_nil());
        // A round claims to know all files up to its time. A second restore would not search for the missing ones.
        while has_lost_tree(self.context.client.view().as_ref(), association).unwrap_or(true) {
            self.note_waiting(Part::Rows);
            sleep(POLL).await;
        }
        let mut backoff = RETRY_BACKOFF;
        while let Err(error) = self.look_for_newer_backup().await {
            self.note_failure(Part::Rows, &error);
            sleep(backoff.next_delay()).await;
        }
        tokio::select! {
            biased;
            never = async { self.write_rounds(TreeRows::new(self)).await }, if has_rounds => never,
            never = self.write_rounds(RegistryRows::new(self)), if has_rounds && is_node => never,
            never = self.write_member_backups(has_rounds), if has_member_backups && is_node => never,
            never = self.copy_contents(), if protects && !is_node => never,
            never = pending() => never,
        }
    }
}
