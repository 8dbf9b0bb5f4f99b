//! Jobs on the files of associations: mirrors, retention, recalls, recovery and expectations.
//!
//! Each is a kind of job, and all run on one thread, together with flows. It must not know the protocols of clients.
//!
//! | module | contents |
//! |---|---|
//! | `mirrors` | keeps copies of directories at targets |
//! | `retention` | deletes, moves or archives old files |
//! | `archive_checks` | finds missing objects of archived files, and repairs them from mirrors |
//! | `recalls` | brings back the content of files that is only at a target |
//! | `cache` | order and amount in which such content leaves the disk again |
//! | `key_warnings` | reports OpenPGP keys that expire soon |
//! | `target_logins` | stores the refused logins of targets, and logs in after a repair |
//! | `recovery` | finds lost files at targets |
//! | `backups`, `restore` | saves the installation at targets; creates `DATA` from that |
//! | `fence` | stops an installation whose buckets a restored one has taken over |
//! | `expectations` | reports files that do not arrive by their deadline |
//! | `context` | state that all jobs share |
//! | `upload`, `part_upload` | uploads of files to targets |
//! | `object_key`, `object_info` | names and metadata of objects |
//! | `holders`, `target_work`, `target_change` | files and work that need an object or a target; changes of targets |
//! | `history` | periods of which `DATA` knows nothing |
//! | `simulation` | a node with failing targets, in virtual time |
//!
//! The crate `lifecycle` depends on `flows`, because retention and recovery ask for the flows' files, and all share one
//! simulated node. A change of flows therefore recompiles mirrors, but not the other way round.

mod archive_checks;
pub mod backups;
mod cache;
mod context;
pub mod expectations;
mod fence;
mod history;
mod holders;
mod key_warnings;
pub mod mirrors;
mod object_info;
mod object_key;
mod part_upload;
mod recalls;
pub mod recovery;
pub mod restore;
pub mod retention;
#[cfg(test)]
mod simulation;
mod target_change;
mod target_logins;
mod target_work;
mod upload;

use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::Health;
use filegrid_base::stop_signal::StopSignal;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_flows::Flows;
use filegrid_jobs::JobThread;
use filegrid_jobs::rows::keys_between;
use filegrid_jobs::{JobHealth, JobKey, Supervisor};
use filegrid_steps::StepRunner;
use filegrid_store::{CachedContent, Consumer, Shared};
use filegrid_targets::{TargetReader, Targets};
use filegrid_tree::AssociationId;
use tokio::sync::mpsc;

use crate::archive_checks::ArchiveChecks;
use crate::backups::Backups;
use crate::context::LifecycleContext;
use crate::expectations::Expectations;
use crate::key_warnings::KeyWarnings;
use crate::mirrors::Mirrors;
use crate::recalls::Recalls;
use crate::recovery::Recovery;
use crate::retention::RetentionEngine;
use crate::target_logins::LoginKeeper;
use crate::target_work::TargetWork;

pub use self::target_change::{check_planned_target_change, check_target_change};

/// Runs everything that uses storage targets. All shards share it.
pub struct Lifecycle {
    /// State that all jobs share.
    pub context: LifecycleContext,
    /// Mirrors.
    pub mirrors: Mirrors,
    /// Retention rules.
    pub retention: RetentionEngine,
    /// Expectations.
    pub expectations: Expectations,
    /// Flows.
    pub flows: Flows,
    /// Backups.
    pub backups: Backups,
    /// Thread of the jobs. Clients read archived files through it until [`JobThread::close`].
    pub thread: JobThread,
    others: OtherJobs,
}

/// Supervisors of the jobs that users do not set up.
struct OtherJobs {
    key_warnings: Arc<Supervisor<KeyWarnings>>,
    recalls: Arc<Supervisor<Recalls>>,
    recovery: Arc<Supervisor<Recovery>>,
    /// Keeps the stored refusals readable while no job runs.
    _logins: Arc<Supervisor<LoginKeeper>>,
}

impl Lifecycle {
    /// Returns the health of a resource; `None` if its kind is no job.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    pub fn health(&self, resource: &Resource) -> Result<Option<JobHealth>, Error> {
        let key = JobKey::of(resource);
        let health = match resource.kind {
            ResourceKind::Flow => self.flows.health(key),
            ResourceKind::Expectation => self.expectations.health(key),
            ResourceKind::Mirror => self.mirrors.health(key),
            ResourceKind::Retention => self.retention.health(key),
            ResourceKind::Key => self.others.key_warnings.health(key),
            _ => return Ok(None),
        };
        health.map(Some)
    }

    /// Returns the health of the recovery of an association, or else of its recalls.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn recovery_health(&self, association: AssociationId) -> Result<JobHealth, Error> {
        let key = JobKey::whole(association);
        let recovery = self.others.recovery.health(key)?;
        if recovery.has_fault() {
            Ok(recovery)
        } else {
            self.others.recalls.health(key)
        }
    }

    /// Stores what the mirrors of an association must know of this log on another node.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] while the node searches for its lost files. Otherwise if the log cannot be written.
    pub async fn prepare_move(&self, association: AssociationId) -> Result<(), Error> {
        let (context, (from, to)) = (&self.context, Consumer::Search.range_of(association));
        let view = context.client.view();
        if holders::has_lost_tree(view.as_ref(), association)?
            || !keys_between(view.as_ref(), &from, &to, 1)?.is_empty()
        {
            return Err(Error::Conflict(
                "the source is searching mirrors for lost files".to_owned(),
            ));
        }
        let history = history::DataHistory::of(view.as_ref(), association, context.logs)?;
        drop(view);
        let row = history.inherited_row(association, clock::now_us());
        Ok(context.events.write(association, vec![row]).await?)
    }

    /// Starts the thread, and lets the store read archived files. No job runs before [`JobThread::begin`].
    ///
    /// # Errors
    ///
    /// A message for the operator if the thread cannot start.
    pub fn start(
        shared: &Shared,
        registrar: &Arc<RegistryWriter>,
        targets: &Arc<Targets>,
        steps: &Arc<StepRunner>,
        cluster: &Arc<MetadataClient>,
        health: &Arc<Health>,
    ) -> Result<Arc<Self>, String> {
        let (jobs, run) = LifecycleJobs::new(shared, registrar, targets, steps, cluster, health);
        let thread = JobThread::start("lifecycle", run)?;
        targets.set_runtime(thread.runtime().clone());
        Ok(Arc::new(Self {
            context: jobs.context,
            mirrors: jobs.mirrors,
            retention: jobs.retention,
            expectations: jobs.expectations,
            flows: jobs.flows,
            backups: jobs.backups,
            others: jobs.others,
            thread,
        }))
    }
}

/// Jobs without their thread, which the simulation runs on its own.
struct LifecycleJobs {
    context: LifecycleContext,
    mirrors: Mirrors,
    retention: RetentionEngine,
    expectations: Expectations,
    flows: Flows,
    backups: Backups,
    others: OtherJobs,
}

impl LifecycleJobs {
    /// Prepares the jobs, and lets the store read archived files. Also returns the function that runs them.
    fn new(
        shared: &Shared,
        registrar: &Arc<RegistryWriter>,
        targets: &Arc<Targets>,
        steps: &Arc<StepRunner>,
        cluster: &Arc<MetadataClient>,
        health: &Arc<Health>,
    ) -> (Self, impl AsyncFnOnce(StopSignal) + Send + use<>) {
        let (access, accesses) = mpsc::unbounded_channel();
        shared.set_remote_store(TargetReader::new(Arc::clone(targets), access.clone()));
        let context = LifecycleContext {
            registrar: Arc::clone(registrar),
            events: shared.event_log(),
            client: shared.client(),
            cache: CachedContent::of(shared),
            accesses: access,
            senders: Arc::default(),
            targets: Arc::clone(targets),
            steps: Arc::clone(steps),
            work: TargetWork::new(),
            rounds: Arc::default(),
            cluster: Arc::clone(cluster),
            health: Arc::clone(health),
            data: shared.data.clone(),
            node: shared.state.node,
            logs: shared.state.logs,
        };
        fence::prepare(&context);
        cache::expect_shares(&context);
        let logins = LoginKeeper::supervisor(&context);
        let (mirrors, retention) = (Mirrors::new(&context), RetentionEngine::new(&context));
        let backups = Backups::new(&context, &mirrors, shared.state.starts);
        let key_warnings = KeyWarnings::supervisor(&context);
        let archive_checks = ArchiveChecks::supervisor(&context);
        let recalls = Recalls::supervisor(&context);
        let recovery = Recovery::supervisor(&context, &mirrors, &recalls);
        let (expectations, flows) = (
            Expectations::new(&context),
            Flows::new(context.for_flows(), context.node),
        );
        let jobs = Self {
            context: context.clone(),
            mirrors: mirrors.clone(),
            retention: retention.clone(),
            expectations: expectations.clone(),
            flows: flows.clone(),
            backups: backups.clone(),
            others: OtherJobs {
                key_warnings: Arc::clone(&key_warnings),
                recalls: Arc::clone(&recalls),
                recovery: Arc::clone(&recovery),
                _logins: Arc::clone(&logins),
            },
        };
        let run = async move |stop: StopSignal| {
            let mut stopped = stop.clone();
            let sources = async {
                tokio::join!(
                    recalls::follow_accesses(&recalls, &mirrors, accesses),
                    recovery::watch(&recovery),
                    fence::watch(&context)
                )
            };
            let sources = async {
                tokio::select! {
                    biased;
                    () = stopped.stopped() => {}
                    _ = sources => {}
                }
            };
            tokio::join!(
                mirrors.run(stop.clone()),
                key_warnings.run(stop.clone()),
                retention.run(stop.clone()),
                expectations.run(stop.clone()),
                flows.run(stop.clone()),
                recalls.run(stop.clone()),
                archive_checks.run(stop.clone()),
                backups.run(stop.clone()),
                logins.run(stop.clone()),
                recovery.run(stop),
                sources,
            );
        };
        (jobs, run)
    }
}
