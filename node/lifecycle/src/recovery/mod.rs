//! Recovery of lost files from mirrors and archives, and backups of a single node's cluster.
//!
//! | module | contents |
//! |---|---|
//! | `lost_logs` | first start after the loss of all logs: numbers, and directories with their IDs |
//! | `lost_files`, `listed_files` | lost files, which get their rows back if a target has their content |
//! | `source`, `found_object` | the mirrors and archives that are searched, and the file that an object is |
//! | `contents` | requests for that content, until no file refers to a mirror |
//! | `cluster_backup`, `backup_upload`, `sealed_file` | encrypted backups of accounts, tree and keys at targets |
//! | `restored_data` | a new `DATA` from such a backup |
//!
//! Anti-entropy finds lost entries: the metadata cluster has their rows, and their home node has not.

mod backup_upload;
mod cluster_backup;
mod contents;
mod found_object;
mod listed_files;
mod lost_files;
mod lost_logs;
mod restored_data;
mod sealed_file;
mod source;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_common::calendar::rfc3339;
use filegrid_common::registry::RegistryCommand;
use filegrid_store::{StoreError, log_of};
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use self::lost_files::{Summary, TreeRecovery};
use self::lost_logs::{LostTree, lost_trees, row_of};
use self::source::{Source, search_requests, sources_of};
use crate::context::{StopSignal, StorageContext};
use crate::mirrors::{DataHistory, Mirrors, search_key};

pub use self::lost_logs::{continue_lost_logs, include_unsearched, prepare_log};
pub use self::restored_data::{RestoreOptions, RestoredData, restore};

/// Interval at which requests of users and new mirrors are noticed.
const TICK: Duration = Duration::from_secs(1);
/// Pause after a failure. It doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(3600);
/// Pause before the sources are searched again for files that they did not have. It doubles each time.
const SEARCH_AGAIN_MIN: Duration = Duration::from_secs(600);
const SEARCH_AGAIN_MAX: Duration = Duration::from_secs(86_400);
/// Searches that run at a time.
const SEARCHES_MAX_COUNT: usize = 4;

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

/// Recovers lost files, and writes backups of the cluster.
pub struct Recovery {
    context: StorageContext,
    mirrors: Arc<Mirrors>,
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
    is_running: bool,
    /// Earliest time of a search for the same files in the same sources.
    not_before: Instant,
    pause: Duration,
    retry_pause: Duration,
    /// IDs and revisions of the sources while files are missing. Another one may have them.
    sources: Option<Vec<(Uuid, u64)>>,
    /// Sources that awaited a search when the last one began.
    requested: BTreeSet<Uuid>,
}

impl Recovery {
    /// Prepares the recovery. It begins with [`Recovery::run`].
    #[must_use]
    pub fn new(context: &StorageContext, mirrors: &Arc<Mirrors>) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            mirrors: Arc::clone(mirrors),
        })
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Self>, mut stop: StopSignal) {
        let searched = RefCell::default();
        let tasks = async {
            tokio::join!(
                self.recover_files(&searched),
                contents::fetch_contents(&self.context, &searched),
                cluster_backup::write_backups(&self.context),
            )
        };
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            _ = tasks => {}
        }
    }

    /// Searches lost files after the loss of a log, when anti-entropy has found some, and on request.
    async fn recover_files(&self, searched: &RefCell<BTreeSet<AssociationId>>) -> Infallible {
        let mut searches: BTreeMap<AssociationId, Search> = BTreeMap::new();
        let (mut running, mut ticks) = (FuturesUnordered::new(), interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    if let Err(error) = self.find_causes(&mut searches) {
                        tracing::debug!(%error, "cannot read which lost files have to be searched");
                    }
                }
                Some((association, result)) = running.next() => {
                    searched.borrow_mut().insert(association);
                    searches.entry(association).or_default().end(association, result);
                }
                found = self.context.cluster.wait_for_losses() => {
                    for association in found {
                        let search = searches.entry(association).or_default();
                        search.next.get_or_insert(search.not_before);
                    }
                }
            }
            for (association, search) in &mut searches {
                let (association, is_due) = (
                    *association,
                    search.next.is_some_and(|next| next <= Instant::now()),
                );
                // Another node may have taken over, or changes may be refused for a while.
                if is_due
                    && !search.is_running
                    && running.len() < SEARCHES_MAX_COUNT
                    && self.context.is_home(association)
                {
                    (search.next, search.is_running) = (None, true);
                    search.sources = Some(self.sources(association));
                    running.push(async move { (association, self.recover(association).await) });
                }
            }
        }
    }

    /// Makes the searches due that have a new cause.
    fn find_causes(&self, searches: &mut BTreeMap<AssociationId, Search>) -> Result<(), RecoveryError> {
        let view = self.context.client.view();
        let mut requests = search_requests(view.as_ref())?;
        let lost = lost_trees(view.as_ref())?;
        for association in lost.keys().chain(requests.keys()) {
            searches.entry(*association).or_default();
        }
        for (association, search) in searches.iter_mut().filter(|(_, search)| !search.is_running) {
            let requested: BTreeSet<_> = requests
                .remove(association)
                .unwrap_or_default()
                .into_keys()
                .collect();
            let is_open = lost.contains_key(association) || !requested.is_empty();
            let is_new = !requested.is_subset(&search.requested)
                || search
                    .sources
                    .as_ref()
                    .is_some_and(|known| *known != self.sources(*association));
            if is_new || (is_open && search.next.is_none()) {
                search.next = Some(Instant::now());
            }
            search.requested = requested;
        }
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
        let _search = context.jobs.begin_search(association);
        // The log has noted this start then.
        context.wait_for_log(association).await?;
        let view = context.client.view();
        let lost = lost_trees(view.as_ref())?.remove(&association);
        let mut requests = search_requests(view.as_ref())?
            .remove(&association)
            .unwrap_or_default();
        let history = DataHistory::read(view.as_ref(), log_of(association, context.logs))?;
        drop(view);
        let loss = lost.as_ref().map(LostTree::period);
        let (mut sources, mut is_incomplete) = (Vec::new(), false);
        for resource in sources_of(&context.registrar.current(), association) {
            let Some(mut source) = Source::open(context, association, resource) else {
                is_incomplete = true;
                continue;
            };
            let request = requests.get(&source.id);
            source.loss = loss.or(request.copied().flatten());
            source.is_requested = request == Some(&None);
            sources.push(source);
        }
        let recovery = TreeRecovery {
            context,
            mirrors: &self.mirrors,
            association,
            sources: &sources,
            history: history.unwrap_or_default(),
            missing: Default::default(),
            summary: Summary::default(),
        };
        // Without a target, no content can be found.
        let summary = if sources.is_empty() {
            Summary::default()
        } else {
            recovery.run().await?
        };
        // A source that has failed, or that was created meanwhile, keeps its request, and a mirror waits for it.
        let mut rows = Vec::from_iter(lost.map(|_| row_of(association, None)));
        for resource in sources_of(&context.registrar.current(), association) {
            let mut searched = sources.iter().filter(|source| !source.has_failed());
            if !searched.any(|source| source.id == resource.id) {
                requests.remove(&resource.id);
                let value = loss.and_then(|loss| serde_json::to_vec(&loss).ok());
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
            is_running: false,
            not_before: Instant::now(),
            pause: SEARCH_AGAIN_MIN,
            retry_pause: RETRY_MIN,
            sources: None,
            requested: BTreeSet::new(),
        }
    }
}

impl Search {
    /// Plans the next search after the end of one.
    fn end(&mut self, association: AssociationId, result: Result<Searched, RecoveryError>) {
        self.is_running = false;
        let searched = result.inspect_err(|error| {
            tracing::warn!(%association, %error, "cannot recover lost files; trying again");
        });
        let Some(Searched { summary, .. }) = searched.ok().filter(|searched| !searched.is_incomplete) else {
            self.next = Some(Instant::now() + self.retry_pause);
            self.retry_pause = (self.retry_pause * 2).min(RETRY_MAX);
            return;
        };
        if summary.files.get() > 0 {
            self.pause = SEARCH_AGAIN_MIN;
        }
        self.not_before = Instant::now() + self.pause;
        self.pause = (self.pause * 2).min(SEARCH_AGAIN_MAX);
        self.retry_pause = RETRY_MIN;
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
