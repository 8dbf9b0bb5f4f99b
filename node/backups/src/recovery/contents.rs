//! Fetches the content of recovered files from mirrors, until no file refers to their objects.
//!
//! Files in the bin count too: a mirror cannot follow their deletes while they need their objects.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_common::backoff::Backoff;
use filegrid_jobs::Job;
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_lifecycle::holders::has_lost_tree;
use filegrid_store::{RemoteFile, RemoteFileScan};
use filegrid_tree::AssociationId;
use tokio::time::{Instant, sleep};

use super::Recovery;

/// Interval at which new recoveries are noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Pauses before files are requested again that are still at a mirror.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(3600));
/// Files that are requested at a time.
const FILES_MAX_COUNT: usize = 1000;
/// Longest time that the next files wait for the ones before them. Their target may be slow.
const FILES_TIMEOUT: Duration = Duration::from_secs(60);

/// Progress of the requests for one association.
struct Fetch {
    scan: RemoteFileScan,
    /// Number of files that this round has found.
    found: usize,
    /// Number of files that the round before has found; `None` if it is reported that none is left.
    found_before: Option<usize>,
    /// File in the middle of those before, and the time until which the next ones wait for it.
    awaited: Option<(RemoteFile, Instant)>,
    next: Instant,
    backoff: Backoff,
}

/// Requests the content of an association's recovered files. Never returns.
///
/// `has_searched` is set at the end of each search.
pub(super) async fn fetch_contents(
    recovery: &Recovery,
    job: &Job<Recovery>,
    has_searched: &Cell<bool>,
) -> Infallible {
    let (association, mut active) = (job.key.association, None::<Fetch>);
    loop {
        job.status().is_fetched = active.as_ref().is_some_and(|fetch| fetch.found_before.is_none());
        if recovery.recovering.lock().contains(&association) {
            active.get_or_insert_with(|| Fetch::new(association));
        } else {
            active.take_if(|fetch| fetch.found_before.is_none());
        }
        // A search adds files, also after long pauses.
        if has_searched.take()
            && let Some(fetch) = &mut active
        {
            fetch.backoff.reset();
            fetch.next = fetch.next.min(Instant::now() + BACKOFF.delay_after(1));
        }
        let Some(fetch) = active.as_mut().filter(|fetch| fetch.next <= Instant::now()) else {
            sleep(CHECK_INTERVAL).await;
            continue;
        };
        if let Err(error) = fetch.request_some(recovery, association).await {
            tracing::warn!(%association, %error, "cannot fetch recovered files; trying again");
            fetch.end_round(association);
        }
    }
}

impl Fetch {
    fn new(association: AssociationId) -> Self {
        Self {
            scan: RemoteFileScan::of_mirrors(association),
            found: 0,
            found_before: Some(0),
            awaited: None,
            next: Instant::now(),
            backoff: BACKOFF,
        }
    }

    /// Requests the next files, or reports that none is left.
    async fn request_some(&mut self, recovery: &Recovery, association: AssociationId) -> Result<(), Error> {
        let context = &recovery.context;
        if let Some((file, until)) = &self.awaited
            && *until > Instant::now()
            && file.is_unchanged(context.client.view().as_ref())?
        {
            self.next = Instant::now() + CHECK_INTERVAL;
            return Ok(());
        }
        let (files, is_end) = self.find_files(context).await?;
        self.found += files.len();
        let until = Instant::now() + FILES_TIMEOUT;
        self.awaited = files.get(files.len() / 2).map(|file| (file.clone(), until));
        for file in files {
            recovery.lifecycle.recall(file);
        }
        if !is_end {
            return Ok(());
        }
        if self.found > 0 {
            if self.found_before.is_none_or(|before| self.found < before) {
                self.backoff.reset();
            }
            self.found_before = Some(self.found);
        } else if self.found_before.is_some() && is_complete(context, association).await? {
            self.found_before = None;
            tracing::info!(%association, "the content of all recovered files is on this node again");
        }
        self.end_round(association);
        Ok(())
    }

    /// Returns the next files, and true if no others follow.
    async fn find_files(&mut self, context: &LifecycleContext) -> Result<(Vec<RemoteFile>, bool), Error> {
        let mut files = Vec::new();
        while files.len() < FILES_MAX_COUNT {
            let Some(mut some) = self.scan.step(context.client.view().as_ref())? else {
                return Ok((files, true));
            };
            files.append(&mut some);
            tokio::task::yield_now().await;
        }
        Ok((files, false))
    }

    /// Gives the requested files time to arrive.
    fn end_round(&mut self, association: AssociationId) {
        self.next = Instant::now() + self.backoff.next_delay();
        self.scan = RemoteFileScan::of_mirrors(association);
        self.found = 0;
        self.awaited = None;
    }
}

/// Returns true if no file refers to a mirror, and no search is about to find some.
///
/// Reads one view: a file that moves meanwhile cannot be overlooked.
async fn is_complete(context: &LifecycleContext, association: AssociationId) -> Result<bool, Error> {
    let (view, mut scan) = (context.client.view(), RemoteFileScan::of_mirrors(association));
    if context.work.is_searching(association) || has_lost_tree(view.as_ref(), association)? {
        return Ok(false);
    }
    while let Some(files) = scan.step(view.as_ref())? {
        if !files.is_empty() {
            return Ok(false);
        }
        tokio::task::yield_now().await;
    }
    Ok(true)
}
