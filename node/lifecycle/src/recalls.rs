//! Brings back the content of archived files that clients read, and of files that were lost.
//!
//! Clients read such a file directly from its target. Meanwhile its content is fetched to the local disk, so that the
//! next client finds it here, unless it does not fit the quotas or the disk.

mod queue;
mod quota;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest;
use filegrid_base::error::Error;
use filegrid_store::{ChangeSource, RemoteFile, StoreError};
use filegrid_targets::FileAccess;
use filegrid_tree::{AssociationId, Command, Protocol, TreeError};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::queue::{RecallQueue, RecalledFile};
use self::quota::{Room, find_room};
use super::RecallRequests;
use crate::context::{StopSignal, StorageContext};
use crate::retention::{expired_reads, recent_read};

/// Interval at which files are fetched that had to wait.
const TICK: Duration = Duration::from_secs(1);
/// Ticks between two searches for old marks of read files: an hour.
const TICKS_PER_CLEANING: u64 = 3600;
/// Marks that are removed at a time.
const REMOVED_MARKS_MAX_COUNT: usize = 1000;
/// Pause after a failure, for each failure so far.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Failures after which a file waits for its next access.
const FAILURES_MAX_COUNT: u32 = 10;
/// Files that wait for a later attempt, for example because a cold storage class needs hours.
const LATER_MAX_COUNT: usize = 100_000;

/// Brings back the content of files from their storage targets.
pub struct Recalls {
    context: StorageContext,
    /// Files to fetch, until the thread runs.
    requests: Mutex<Option<RecallRequests>>,
}

/// Files that wait for a later attempt, by its time.
type LaterFiles = BTreeMap<(Instant, u64), RecalledFile>;

impl Recalls {
    /// Prepares the work on these requests.
    #[must_use]
    pub fn new(context: &StorageContext, requests: RecallRequests) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            requests: Mutex::new(Some(requests)),
        })
    }

    /// Fetches files until the node stops. Unfinished ones come back after their next access.
    pub async fn run(self: Arc<Self>, mut stop: StopSignal) {
        let requests = self.requests.lock().take();
        let Some(mut requests) = requests else { return };
        let (mut queue, mut active) = (RecallQueue::new(), FuturesUnordered::new());
        let mut later = LaterFiles::new();
        let (mut ticks, mut tick) = (interval(TICK), 0_u64);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some(file) = queue.next() {
                if self.context.health.has_spare_space(queue.active_bytes()) {
                    active.push(self.fetch(file));
                } else {
                    // Uploads need the room more. The file is still readable at its target.
                    queue.end(&file);
                }
            }
            tokio::select! {
                biased;
                () = stop.stopped() => return,
                _ = ticks.tick() => {
                    while let Some(first) = later.first_entry().filter(|first| first.key().0 <= Instant::now()) {
                        queue.add(first.remove());
                    }
                    if tick.is_multiple_of(TICKS_PER_CLEANING)
                        && let Err(error) = self.clean().await
                    {
                        tracing::warn!(%error, "cannot remove old marks of archived files; retrying in an hour");
                    }
                    tick += 1;
                }
                Some((file, result)) = active.next() => {
                    queue.end(&file);
                    if let Err(error) = result {
                        note_failure(file, &error, &mut later);
                    }
                }
                Some(file) = requests.background.recv() => self.add(&mut queue, Some(file), true),
                Some(access) = requests.accesses.recv() => self.add(&mut queue, self.find(&access), false),
            }
        }
    }

    fn add(&self, queue: &mut RecallQueue, file: Option<RemoteFile>, is_background: bool) {
        if let Some(file) = file.filter(|file| self.context.is_home(file.association)) {
            queue.add(RecalledFile {
                file,
                is_background,
                failures: 0,
            });
        }
    }

    /// Returns the file that a client has read, if it still has this version, and its content at a target.
    fn find(&self, access: &FileAccess) -> Option<RemoteFile> {
        let file = RemoteFile::find(
            self.context.client.view().as_ref(),
            access.association,
            &access.path,
        );
        file.ok()?.filter(|file| file.row.version == access.version)
    }

    /// Brings a file back, and returns it with the result.
    async fn fetch(&self, file: RecalledFile) -> (RecalledFile, Result<(), StoreError>) {
        let result = self.recall(&file).await;
        (file, result)
    }

    /// Fetches the content of a file. Does nothing if the file has changed meanwhile.
    async fn recall(&self, file: &RecalledFile) -> Result<(), StoreError> {
        let RemoteFile { association, row, .. } = &file.file;
        let client = &self.context.client;
        if !file.file.is_unchanged(client.view().as_ref())? {
            return Ok(());
        }
        // The committer decides, but a file that cannot fit must not be transferred at each access.
        let Room::Enough(_) = find_room(&self.context, &file.file)? else {
            return Ok(());
        };
        let Some(bytes) = client.read_remote(&file.file).await? else {
            return Ok(());
        };
        let sha256 = Arc::new(Mutex::new(digest::Context::new(&digest::SHA256)));
        let hashed = Arc::clone(&sha256);
        let bytes = bytes.inspect_ok(move |chunk| {
            hashed.lock().update(chunk);
        });
        let mut staged = client.store_content(*association, row.size, bytes).await?;
        let sha256 = sha256.lock().clone().finish();
        staged.content.sha256 = sha256.as_ref().try_into().ok();
        let command = Command::Recall {
            directory: file.file.directory,
            name: file.file.name.clone(),
            version: row.version,
            content: staged.content.clone(),
        };
        let Room::Enough(quota) = find_room(&self.context, &file.file)? else {
            return Ok(());
        };
        let source = ChangeSource {
            quota: quota.map(Arc::new),
            ..Protocol::Api.into()
        };
        if !file.is_background {
            // It must not be archived again at once.
            let row = recent_read(*association, row.version);
            self.context.events.write(*association, vec![row]).await?;
        }
        match client.commit_with(*association, source, command, staged).await {
            Ok(_) | Err(StoreError::Tree(TreeError::Stale(_) | TreeError::NotFound(_))) => Ok(()),
            Err(StoreError::Tree(TreeError::WrongContent(_))) => {
                client.report_damaged_object(*association, row);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Removes marks of read files that have no effect any more.
    async fn clean(&self) -> Result<(), Error> {
        let expired = expired_reads(self.context.client.view().as_ref(), REMOVED_MARKS_MAX_COUNT)?;
        let mut by_association: BTreeMap<AssociationId, Vec<_>> = BTreeMap::new();
        for (association, key) in expired {
            by_association.entry(association).or_default().push((key, None));
        }
        for (association, rows) in by_association {
            self.context.events.write(association, rows).await?;
        }
        Ok(())
    }
}

/// Decides what happens to a file that could not be fetched.
fn note_failure(mut file: RecalledFile, error: &StoreError, later: &mut LaterFiles) {
    let (association, key) = (file.file.association, &file.file.remote.key);
    let pause = match error {
        StoreError::Restoring { retry_after } => *retry_after,
        StoreError::Unavailable(_) | StoreError::Behind => {
            file.failures += 1;
            RETRY_PAUSE * file.failures
        }
        // The next access tries again. The store has reported the damage.
        StoreError::Full | StoreError::Quota(_) | StoreError::Fenced | StoreError::Damaged(_) => return,
        error => {
            tracing::error!(%association, ?key, %error, "cannot bring back a file from its storage target");
            return;
        }
    };
    if file.failures < FAILURES_MAX_COUNT && later.len() < LATER_MAX_COUNT {
        later.insert((Instant::now() + pause, file.file.row.version), file);
    }
}
