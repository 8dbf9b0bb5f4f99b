//! Lifecycle of stored files: the jobs that expect, mirror, archive, evict, recall and delete them.
//!
//! All run on one thread, together with flows. The crate must not know the protocols of clients, nor how the
//! installation is saved and restored: `backups` builds on it.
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
//! | `saved_rounds` | how mirrors wait for the backups |
//! | `fence` | stops an installation whose buckets a restored one has taken over |
//! | `expectations` | reports files that do not arrive by their deadline |
//! | `context` | state that all jobs share |
//! | `upload`, `part_upload` | uploads of files to targets |
//! | `object_key`, `object_info` | names and metadata of objects |
//! | `holders`, `target_work`, `target_change` | files and work that need an object or a target; changes of targets |
//! | `history` | periods of which `DATA` knows nothing |
//!
//! The crate `lifecycle` depends on `flows`, because retention asks for the flows' files. A change of flows therefore
//! recompiles mirrors, but not the other way round.

mod archive_checks;

mod cache;
pub mod context;
pub mod expectations;
pub mod fence;
pub mod history;
pub mod holders;
mod key_warnings;
pub mod mirrors;
pub mod object_info;
pub mod object_key;
mod part_upload;
mod recalls;

pub mod retention;
pub mod saved_rounds;
pub mod target_change;
mod target_logins;
pub mod target_work;
pub mod upload;

use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::Health;
use filegrid_base::stop_signal::StopSignal;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_flows::Flows;

use filegrid_jobs::rows::keys_between;
use filegrid_jobs::{JobHealth, JobKey, Supervisor};
use filegrid_steps::StepRunner;
use filegrid_store::{CachedContent, Consumer, RemoteFile, Shared};
use filegrid_targets::{TargetReader, Targets};
use filegrid_tree::AssociationId;
use futures::future::LocalBoxFuture;
use tokio::sync::mpsc;

use crate::archive_checks::ArchiveChecks;

use crate::context::LifecycleContext;
use crate::expectations::Expectations;
use crate::key_warnings::KeyWarnings;
use crate::mirrors::Mirrors;
use crate::recalls::Recalls;

use crate::retention::RetentionEngine;
use crate::target_logins::LoginKeeper;
use crate::target_work::TargetWork;

/// Runs the jobs until the stop.
pub type RunJobs = Box<dyn FnOnce(StopSignal) -> LocalBoxFuture<'static, ()> + Send>;

/// Jobs on the files of all associations of this node. All shards share it.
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
    key_warnings: Arc<Supervisor<KeyWarnings>>,
    recalls: Arc<Supervisor<Recalls>>,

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
            ResourceKind::Key => self.key_warnings.health(key),
            _ => return Ok(None),
        };
        health.map(Some)
    }

    /// Returns the health of the recalls of an association.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn recall_health(&self, association: AssociationId) -> Result<JobHealth, Error> {
        self.recalls.health(JobKey::whole(association))
    }

    /// Requests the content of a file that is only at a target, with a lower priority than clients have.
    pub fn recall(&self, file: RemoteFile) {
        recalls::request(&self.recalls, file, true, None);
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

    /// Prepares the jobs, and lets the store read archived files. Also returns the function that runs them.
    pub fn new(
        shared: &Shared,
        registrar: &Arc<RegistryWriter>,
        targets: &Arc<Targets>,
        steps: &Arc<StepRunner>,
        cluster: &Arc<MetadataClient>,
        health: &Arc<Health>,
    ) -> (Arc<Self>, RunJobs) {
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
        let key_warnings = KeyWarnings::supervisor(&context);
        let archive_checks = ArchiveChecks::supervisor(&context);
        let recalls = Recalls::supervisor(&context);
        let (expectations, flows) = (
            Expectations::new(&context),
            Flows::new(context.for_flows(&mirrors), context.node),
        );
        let jobs = Self {
            context: context.clone(),
            mirrors: mirrors.clone(),
            retention: retention.clone(),
            expectations: expectations.clone(),
            flows: flows.clone(),
            key_warnings: Arc::clone(&key_warnings),
            recalls: Arc::clone(&recalls),
            _logins: Arc::clone(&logins),
        };
        let run = async move |stop: StopSignal| {
            let mut stopped = stop.clone();
            let sources = async {
                tokio::join!(
                    recalls::follow_accesses(&recalls, &mirrors, accesses),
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
                logins.run(stop),
                sources,
            );
        };
        (Arc::new(jobs), Box::new(move |stop| Box::pin(run(stop))))
    }
}
