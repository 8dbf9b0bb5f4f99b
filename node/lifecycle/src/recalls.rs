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
use filegrid_common::registry::Registry;
use filegrid_jobs::JobHealth;
use filegrid_jobs::rows::REMOVED_ROWS_MAX_COUNT;
use filegrid_jobs::{Job, JobKey, JobKind, Limit, Signal, Supervisor, Turn, Turns};
use filegrid_store::{ChangeSource, RemoteFile, StoreError};
use filegrid_targets::FileAccess;
use filegrid_tree::{AssociationId, Command, Protocol, TreeError};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::queue::{RecallQueue, RecalledFile};
use self::quota::{Room, find_room};
use crate::context::LifecycleContext;
use crate::retention::{expired_reads, recent_read};

/// Transfers of small files at a time, which mostly wait for the target.
///
/// A dead one leaves room for the others.
const SMALL_LIMIT: Limit = Limit::Fixed {
    all: 32,
    association: 16,
};
/// Transfers of large files at a time, which use the whole connection, and memory for their chunks.
const LARGE_LIMIT: Limit = Limit::Fixed {
    all: 4,
    association: 2,
};
/// Pause before the next attempt, multiplied by the number of failures of the file.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Failures after which a file waits for its next access.
const FAILURES_MAX_COUNT: u32 = 10;
/// Files that wait for a later attempt, for example because a cold storage class needs hours.
const LATER_LIMIT: Limit = Limit::Fixed {
    all: 100_000,
    association: usize::MAX,
};

/// State that the recalls of all associations share.
///
/// The job of an association starts with its first file.
pub(crate) struct Recalls {
    context: LifecycleContext,
    small: Arc<Turns>,
    large: Arc<Turns>,
    later: Arc<Turns>,
}

/// Files that wait for a later attempt, by its time.
type LaterFiles = BTreeMap<(Instant, u64), (RecalledFile, Turn)>;

/// Lets one file of an association at a time compare itself with the quotas of accounts and commit.
///
/// The committer checks one account, so concurrent files could together exceed the quota of another one.
type AccountQuotas = tokio::sync::Mutex<()>;

/// Requests the content of a file. `is_background` is true unless a client has read it.
pub(crate) fn request(recalls: &Supervisor<Recalls>, file: RemoteFile, is_background: bool) {
    let job = recalls.job(JobKey::whole(file.association));
    if let Some(job) = job.filter(|job| job.may_run()) {
        job.send(RecalledFile {
            file,
            is_background,
            failures: 0,
        });
    }
}

/// Requests the archived files that clients read.
pub(crate) async fn follow_accesses(
    recalls: &Supervisor<Recalls>,
    mut accesses: mpsc::UnboundedReceiver<FileAccess>,
) {
    while let Some(access) = accesses.recv().await {
        if let Some(file) = recalls.kind.find(&access) {
            request(recalls, file, false);
        }
    }
}

impl JobKind for Recalls {
    const NAME: &'static str = "queue of recalls";

    type Settings = ();
    type Request = RecalledFile;
    type Status = ();

    /// A failed recall is no fault: the file stays readable at its target, and its next read recalls it.
    fn health(_: &Supervisor<Self>, _: JobKey) -> Result<JobHealth, Error> {
        Ok(JobHealth::default())
    }

    fn settings(_: &Registry, _: JobKey) -> Option<()> {
        Some(())
    }

    /// Fetches files until the job must stop. Unfinished ones come back after their next access.
    async fn run(supervisor: &Supervisor<Self>, job: &Arc<Job<Self>>, (): ()) -> Result<(), Error> {
        let (recalls, association) = (&supervisor.kind, job.key.association);
        let (mut queue, mut later) = (RecallQueue::default(), LaterFiles::new());
        let accounts = AccountQuotas::default();
        let mut active = FuturesUnordered::new();
        loop {
            let [small, large] = [false, true].map(|is_large| queue.next_size(is_large));
            let retry = later.first_key_value().map(|((time, _), _)| *time);
            let (turn, is_large) = tokio::select! {
                biased;
                turn = recalls.small.take(association, small.unwrap_or(0)), if small.is_some() => (turn, false),
                turn = recalls.large.take(association, large.unwrap_or(0)), if large.is_some() => (turn, true),
                signal = job.next_signal() => {
                    match signal {
                        Signal::Stop => return Ok(()),
                        Signal::Request(file) => queue.add(file),
                        Signal::NewSettings(()) | Signal::Notice(_) | Signal::Events => {}
                    }
                    continue;
                }
                Some((file, result)) = active.next() => {
                    queue.end(&file);
                    if let Err(error) = result {
                        recalls.note_failure(file, &error, &mut later);
                    }
                    continue;
                }
                () = sleep_until(retry.unwrap_or_else(Instant::now)), if retry.is_some() => {
                    later.pop_first().into_iter().for_each(|(_, (file, _))| queue.add(file));
                    continue;
                }
            };
            let Some(file) = queue.pop(is_large) else { continue };
            let active_bytes = recalls.small.used_bytes() + recalls.large.used_bytes();
            if recalls.context.health.has_spare_space(active_bytes as u64) {
                active.push(recalls.fetch(file, &accounts, turn));
            } else {
                // Uploads need the room more. The file is still readable at its target.
                queue.end(&file);
            }
        }
    }

    /// Removes marks of read files that have no effect any more.
    async fn clean(&self) -> Result<(), Error> {
        let expired = expired_reads(self.context.client.view().as_ref(), REMOVED_ROWS_MAX_COUNT)?;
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

impl Recalls {
    pub(crate) fn supervisor(context: &LifecycleContext) -> Arc<Supervisor<Self>> {
        context.supervise(Self {
            context: context.clone(),
            small: Turns::new(SMALL_LIMIT),
            large: Turns::new(LARGE_LIMIT),
            later: Turns::new(LATER_LIMIT),
        })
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
    async fn fetch(
        &self,
        file: RecalledFile,
        accounts: &AccountQuotas,
        _turn: Turn,
    ) -> (RecalledFile, Result<(), StoreError>) {
        let result = self.recall(&file, accounts).await;
        (file, result)
    }

    /// Fetches the content of a file. Does nothing if the file has changed meanwhile.
    async fn recall(&self, file: &RecalledFile, accounts: &AccountQuotas) -> Result<(), StoreError> {
        let RemoteFile { association, row, .. } = &file.file;
        let client = &self.context.client;
        if !file.file.is_unchanged(client.view().as_ref())? {
            return Ok(());
        }
        // The committer decides, but a file that cannot fit must not be transferred at each access.
        let Room::Enough(quota) = find_room(&self.context, &file.file)? else {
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
        let has_account = quota.is_some_and(|quota| quota.account.is_some());
        let _alone = if has_account {
            Some(accounts.lock().await)
        } else {
            None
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

    /// Decides what happens to a file that could not be fetched.
    fn note_failure(&self, mut file: RecalledFile, error: &StoreError, later: &mut LaterFiles) {
        let (association, key) = (file.file.association, &file.file.remote.key);
        let pause = match error {
            StoreError::Restoring { retry_after } => *retry_after,
            StoreError::Unavailable(_) | StoreError::Behind | StoreError::TooFewCopies => {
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
        if file.failures < FAILURES_MAX_COUNT
            && let Some(turn) = self.later.try_take(association, 0)
        {
            later.insert((Instant::now() + pause, file.file.row.version), (file, turn));
        }
    }
}
