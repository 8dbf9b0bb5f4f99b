//! Recovery of lost files from mirrors and archives.
//!
//! | module | contents |
//! |---|---|
//! | `lost_logs` | first start after the loss of all logs: numbers, and directories with their IDs |
//! | `lost_files`, `listed_files` | lost files, which get their rows back if a target has their content |
//! | `source`, `found_object` | the mirrors and archives that are searched, and the file that an object is |
//! | `contents` | requests for that content, until no file refers to a mirror |
//! | `moved_files` | the old paths of files that were moved in the lost period |
//!
//! Anti-entropy finds lost entries: the metadata cluster has their rows, and their home node has not.

mod contents;
mod found_object;
mod listed_files;
mod lost_files;
mod lost_logs;
mod moved_files;
mod source;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::backoff::Backoff;
use filegrid_common::calendar::rfc3339;
use filegrid_common::registry::{Registry, RegistryCommand};
use filegrid_jobs::{Job, JobKey, JobKind, Limit, Signal, Supervisor, Turns};
use filegrid_jobs::{JobHealth, JobState};
use filegrid_lifecycle::Lifecycle;
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_lifecycle::history::DataHistory;
use filegrid_lifecycle::holders::search_key;
use filegrid_store::{StoreError, forgotten_uses_row, recovering_associations};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use self::lost_files::{Summary, TreeRecovery};
use self::lost_logs::lost_tree;
use self::source::{Source, search_requests, search_requests_of, sources_of};

pub(crate) use self::lost_logs::{LostTree, UNSEARCHED_FILE, lost_trees, row_of};
pub use self::lost_logs::{continue_lost_logs, include_unsearched, prepare_log};
pub(crate) use self::source::{RETURNED_TO_THE_PAST, unsearched_since};

/// Interval at which requests of users and new mirrors are noticed.
const TICK: Duration = Duration::from_secs(1);
/// Pauses after failures.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(3600));
/// Pauses before the sources are searched again for files that they did not have.
const SEARCH_BACKOFF: Backoff = Backoff::new(Duration::from_secs(600), Duration::from_secs(86_400));
/// Searches that run at a time.
const SEARCHES_LIMIT: Limit = Limit::Fixed {
    all: 4,
    association: 1,
};

/// Reason why lost files cannot be recovered now.
#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    /// Files would refer to a place that their target has left.
    #[error("a storage target is being changed")]
    ChangedTarget,
    /// The store of this node has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The metadata cluster or the registry has failed.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// State that the recoveries of all associations share.
///
/// The job of an association starts with its first loss.
pub(crate) struct Recovery {
    context: LifecycleContext,
    lifecycle: Arc<Lifecycle>,
    searches: Arc<Turns>,
    /// Associations with files whose content is only at a mirror.
    recovering: Mutex<BTreeSet<AssociationId>>,
}

/// Causes that no row shows.
#[derive(Default)]
pub(crate) struct Findings {
    /// True if anti-entropy has found lost entries since the last look.
    has_losses: bool,
    /// True until a search has found all of them. The job may be dropped before.
    is_unsearched: bool,
    /// True if the last look has found no file whose content is only at a mirror.
    is_fetched: bool,
}

/// Result of a search.
struct Searched {
    summary: Summary,
    /// True if some sources could not be read.
    is_incomplete: bool,
}

/// Schedule of the searches for the lost files of an association.
struct Search {
    /// Time of the next search; `None` until there is a cause.
    next: Option<Instant>,
    /// Earliest time of a search for the same files in the same sources.
    not_before: Instant,
    backoff: Backoff,
    retry_backoff: Backoff,
    /// IDs and revisions of the sources while files are missing. Another one may have them.
    sources: Option<Vec<(Uuid, u64)>>,
    /// Sources that awaited a search when the last one began.
    requested: BTreeSet<Uuid>,
}

/// Runs the recoveries until the stop.
pub(crate) async fn run(supervisor: &Arc<Supervisor<Recovery>>, stop: StopSignal) {
    let mut stopped = stop.clone();
    let watched = async {
        tokio::select! {
            biased;
            () = stopped.stopped() => {}
            never = watch(supervisor) => match never {},
        }
    };
    tokio::join!(supervisor.run(stop), watched);
}

/// See [`crate::Backups::recovery_health`].
pub(crate) fn health(
    supervisor: &Supervisor<Recovery>,
    association: AssociationId,
) -> Result<JobHealth, Error> {
    let recovery = supervisor.health(JobKey::whole(association))?;
    if recovery.has_fault() {
        Ok(recovery)
    } else {
        supervisor.kind.lifecycle.recall_health(association)
    }
}

/// Starts the jobs of the associations with losses. Never returns.
async fn watch(supervisor: &Supervisor<Recovery>) -> Infallible {
    let context = &supervisor.kind.context;
    loop {
        if let Err(error) = start_jobs(supervisor) {
            tracing::warn!(%error, "cannot read which lost files have to be recovered");
        }
        let found = timeout(TICK, context.cluster.wait_for_losses()).await;
        for association in found.unwrap_or_default() {
            if let Some(job) = supervisor.job(JobKey::whole(association)) {
                job.status().has_losses = true;
                job.wake();
            }
        }
    }
}

fn start_jobs(supervisor: &Supervisor<Recovery>) -> Result<(), Error> {
    let view = supervisor.kind.context.client.view();
    let recovering = recovering_associations(view.as_ref())?;
    let mut associations: BTreeSet<_> = recovering.into_iter().collect();
    supervisor.kind.recovering.lock().clone_from(&associations);
    associations.extend(lost_trees(view.as_ref())?.into_keys());
    associations.extend(search_requests(view.as_ref())?.into_keys());
    for association in associations {
        supervisor.job(JobKey::whole(association));
    }
    Ok(())
}

impl JobKind for Recovery {
    const NAME: &'static str = "recovery";

    type Settings = ();
    type Request = Infallible;
    type Status = Findings;

    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error> {
        // The index keeps its entries for a while after their files are back.
        let is_fetched = supervisor
            .jobs_of(key.association)
            .iter()
            .any(|job| job.status().is_fetched);
        if is_fetched || !supervisor.kind.recovering.lock().contains(&key.association) {
            return Ok(JobHealth::default());
        }
        let cause = "the contents of some lost files are still only at their mirrors or in the backup";
        Ok(JobHealth::fault(
            JobState::Failing,
            cause,
            "keep those targets reachable, and make room on the disk",
        ))
    }

    fn settings(_: &Registry, _: JobKey) -> Option<()> {
        Some(())
    }

    async fn run(supervisor: &Supervisor<Self>, job: &Arc<Job<Self>>, (): ()) -> Result<(), Error> {
        let (recovery, has_searched, wake) = (&supervisor.kind, Cell::new(false), Notify::new());
        let stopped = async {
            while !matches!(job.next_signal().await, Signal::Stop) {
                wake.notify_one();
            }
        };
        tokio::select! {
            biased;
            () = stopped => Ok(()),
            never = recovery.recover_files(job, &wake, &has_searched) => match never {},
            never = contents::fetch_contents(recovery, job, &has_searched) => match never {},
        }
    }
}

impl Recovery {
    pub(crate) fn supervisor(lifecycle: &Arc<Lifecycle>) -> Arc<Supervisor<Self>> {
        lifecycle.context.supervise(Self {
            context: lifecycle.context.clone(),
            lifecycle: Arc::clone(lifecycle),
            searches: Turns::new(SEARCHES_LIMIT),
            recovering: Mutex::default(),
        })
    }

    /// Searches lost files after the loss of a log, when anti-entropy has found some, and on request.
    async fn recover_files(&self, job: &Job<Self>, wake: &Notify, has_searched: &Cell<bool>) -> Infallible {
        let (association, mut search) = (job.key.association, Search::default());
        search.next = job.status().is_unsearched.then(Instant::now);
        loop {
            search.note_losses(job);
            if let Err(error) = self.find_causes(association, &mut search) {
                tracing::debug!(%error, "cannot read which lost files have to be searched");
            }
            if search.next.take_if(|next| *next <= Instant::now()).is_some() {
                let _turn = self.searches.take(association, 0).await;
                search.sources = Some(self.sources(association));
                let result = self.recover(association).await;
                // Losses that were found meanwhile do not wait for the pause after this search.
                search.note_losses(job);
                search.end(association, result);
                job.status().is_unsearched = search.next.is_some() || search.sources.is_some();
                has_searched.set(true);
            }
            let _ = timeout(TICK, wake.notified()).await;
        }
    }

    /// Makes the search due if it has a new cause.
    fn find_causes(&self, association: AssociationId, search: &mut Search) -> Result<(), Error> {
        let view = self.context.client.view();
        let requested: BTreeSet<_> = search_requests_of(view.as_ref(), association)?
            .into_keys()
            .collect();
        let is_open = lost_tree(view.as_ref(), association)?.is_some() || !requested.is_empty();
        let is_new = !requested.is_subset(&search.requested)
            || search
                .sources
                .as_ref()
                .is_some_and(|known| *known != self.sources(association));
        if is_new || (is_open && search.next.is_none()) {
            search.next = Some(Instant::now());
        }
        search.requested = requested;
        Ok(())
    }

    fn sources(&self, association: AssociationId) -> Vec<(Uuid, u64)> {
        let registry = self.context.registrar.current();
        let sources = sources_of(&registry, association);
        sources.map(|source| (source.id, source.revision)).collect()
    }

    /// Recovers the lost files of an association, and logs the result.
    async fn recover(&self, association: AssociationId) -> Result<Searched, RecoveryError> {
        let context = &self.context;
        let _search = context.work.begin_search(association);
        // The log has noted this start then.
        context.client.wait_for_log(association).await?;
        let view = context.client.view();
        let lost = lost_tree(view.as_ref(), association)?;
        let mut requests = search_requests_of(view.as_ref(), association)?;
        let mut history = DataHistory::of(view.as_ref(), association, context.logs)?;
        drop(view);
        let loss = lost.as_ref().map(LostTree::period);
        let searched_loss = loss.filter(|_| lost.is_none_or(|lost| !lost.is_past));
        let (mut sources, mut is_incomplete) = (Vec::new(), false);
        for resource in sources_of(&context.registrar.current(), association) {
            let Some(mut source) = Source::open(context, association, resource) else {
                is_incomplete = true;
                continue;
            };
            let request = requests.get(&source.id);
            source.loss = searched_loss.or(request.copied().flatten());
            source.is_requested = request == Some(&None);
            sources.push(source);
        }
        // The files of earlier losses were recovered at their time. Those that have left since must stay away.
        let losses = sources.iter().filter_map(|source| source.loss);
        if let Some(since_ms) = losses.map(|loss| loss.known_until_ms).min()
            && sources.iter().all(|source| !source.is_requested)
        {
            history.fill_until(since_ms.max(0).unsigned_abs() * 1000);
        }
        let recovery = TreeRecovery {
            context,
            mirrors: &self.lifecycle.mirrors,
            association,
            sources: &sources,
            history,
            missing: Default::default(),
            moved: Default::default(),
            outdated: Default::default(),
            summary: Summary::default(),
        };
        // Without a target, no content can be found.
        let summary = if sources.is_empty() {
            Summary::default()
        } else {
            recovery.run().await?
        };
        for source in sources
            .iter()
            .filter(|one| one.loss.is_some() || one.is_requested)
        {
            context.work.note_withheld(source.id, source.has_withheld.get());
        }
        // Until now, the row of the lost tree has held them.
        let mut rows = Vec::new();
        if let Some(loss) = loss {
            // The first start may have been a passive one, beside which the old installation went on.
            let until_ms = loss.lost_at_ms.max(found_object::ms_of(context.work.started));
            filegrid_flows::disable_after_loss(&context.registrar, association, until_ms).await?;
            rows.extend([
                row_of(association, None),
                forgotten_uses_row(association, until_ms),
            ]);
        }
        // A source that has failed, or that was created meanwhile, keeps its request, and a mirror waits for it.
        for resource in sources_of(&context.registrar.current(), association) {
            let mut searched = sources.iter().filter(|source| !source.has_failed());
            if !searched.any(|source| source.id == resource.id) {
                requests.remove(&resource.id);
                let value = searched_loss.and_then(|loss| serde_json::to_vec(&loss).ok());
                rows.extend(value.map(|value| (search_key(association, resource.id), Some(value))));
            }
        }
        rows.extend(requests.into_keys().map(|id| (search_key(association, id), None)));
        if !rows.is_empty() {
            context.events.write(association, rows).await?;
        }
        report(association, &summary, lost.as_ref());
        if summary.directories.get() > 0 {
            // A lost directory stood for its contents. The comparison lists those that are still lost.
            let compare = RegistryCommand::Compare { node: context.node };
            context.registrar.submit(compare).await?;
        }
        Ok(Searched {
            summary,
            is_incomplete: is_incomplete || sources.iter().any(Source::has_failed),
        })
    }
}

impl Default for Search {
    fn default() -> Self {
        Self {
            next: None,
            not_before: Instant::now(),
            backoff: SEARCH_BACKOFF,
            retry_backoff: RETRY_BACKOFF,
            sources: None,
            requested: BTreeSet::new(),
        }
    }
}

impl Search {
    fn note_losses(&mut self, job: &Job<Recovery>) {
        let mut findings = job.status();
        if std::mem::take(&mut findings.has_losses) {
            findings.is_unsearched = true;
            self.next.get_or_insert(self.not_before);
        }
    }

    /// Plans the next search after the end of one.
    fn end(&mut self, association: AssociationId, result: Result<Searched, RecoveryError>) {
        let searched = result.inspect_err(|error| {
            tracing::warn!(%association, %error, "cannot recover lost files; trying again");
        });
        let Some(Searched { summary, .. }) = searched.ok().filter(|searched| !searched.is_incomplete) else {
            self.next = Some(Instant::now() + self.retry_backoff.next_delay());
            return;
        };
        if summary.files.get() > 0 {
            self.backoff.reset();
        }
        self.not_before = Instant::now() + self.backoff.next_delay();
        self.retry_backoff.reset();
        self.requested.clear();
        let had_sources = self.sources.as_ref().is_some_and(|sources| !sources.is_empty());
        if summary.missing == 0 && had_sources {
            self.sources = None;
        }
    }
}

fn report(association: AssociationId, summary: &Summary, lost: Option<&LostTree>) {
    let (files, bytes) = (summary.files.get(), summary.bytes.get());
    if files > 0 {
        tracing::info!(
            %association,
            files,
            bytes,
            "recovered lost files: clients can read them, and their content returns from the mirrors"
        );
    }
    if let Some(lost) = lost {
        let known_until = rfc3339(lost.period().known_until_ms);
        tracing::warn!(
            %association,
            known_until,
            "this node had lost all files: those that were uploaded later are back only if a mirror had them"
        );
    }
    if summary.missing > 0 {
        tracing::error!(
            %association,
            files = summary.missing,
            example = ?summary.example.as_deref().unwrap_or_default(),
            "no mirror has some lost files: see GET /admin/lost"
        );
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::simulation::fixture::{ASSOCIATION, settle, with_node};

    #[test]
    fn a_search_that_waits_for_its_turn_outlasts_a_loss_of_contact() {
        with_node(async |node| {
            let context = &node.lifecycle.context;
            let supervisor = Recovery::supervisor(&node.lifecycle);
            let (stop, signal) = StopSignal::channel();
            let tested = async {
                let turn = supervisor.kind.searches.try_take(ASSOCIATION, 0).unwrap();
                let job = supervisor.job(JobKey::whole(ASSOCIATION)).unwrap();
                job.status().has_losses = true;
                settle().await;
                assert!(!job.status().has_losses, "the job must have noted the losses");
                node.set_cut_off(true).await;
                drop(turn);
                settle().await;
                assert!(!context.work.has_searched(ASSOCIATION));
                node.set_cut_off(false).await;
                assert!(context.work.has_searched(ASSOCIATION));
                stop.stop();
            };
            tokio::join!(supervisor.run(signal), tested);
        });
    }
}
