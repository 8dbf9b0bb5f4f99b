//! Fetches the content of one file.

use std::sync::Arc;

use filegrid_jobs::JobKey;
use filegrid_store::{ChangeSource, Fetch, JobRecord, RemoteFile, StoreError};
use filegrid_tree::{Command, FileContent, FileRow, Protocol, TreeError};
use uuid::Uuid;

use super::eviction::CachedArchives;
use super::quota::{Room, find_room};
use crate::cache::{CacheEntry, CacheQueue};
use crate::context::LifecycleContext;
use crate::mirrors::bucket_directories;
use crate::object_key::parse_archive_key;

/// State that the fetches of an association share.
pub(super) struct Fetcher<'a> {
    pub context: &'a LifecycleContext,
    pub archives: CachedArchives<'a>,
    /// Lets one file at a time compare itself with the quotas of accounts and commit.
    ///
    /// The committer checks one account, so concurrent files could together exceed the quota of another one.
    pub accounts: tokio::sync::Mutex<()>,
}

impl Fetcher<'_> {
    /// Fetches the content of a file. Does nothing if the file has changed meanwhile.
    pub(super) async fn recall(&self, file: &RemoteFile, fetch: &Arc<Fetch>) -> Result<(), StoreError> {
        let (client, RemoteFile { association, row, .. }) = (&self.context.client, file);
        if !file.is_unchanged(client.view().as_ref())? {
            return Ok(());
        }
        // The committer decides, but a file that cannot fit must not be transferred at each access.
        let Room::Enough(quota) = find_room(self.context, file)? else {
            return Ok(());
        };
        let bytes = client.read_remote(file).await;
        if let Err(StoreError::Unavailable(cause)) = &bytes {
            fetch.note_failure(cause);
        }
        let Some(bytes) = bytes? else { return Ok(()) };
        let staged = client.store_fetched(*association, bytes, fetch).await?;
        let has_account = quota.is_some_and(|quota| quota.account.is_some());
        let _alone = if has_account {
            Some(self.accounts.lock().await)
        } else {
            None
        };
        let Room::Enough(quota) = find_room(self.context, file)? else {
            return Ok(());
        };
        let (content, mut job) = (staged.content.clone(), JobRecord::default());
        let cached = self.entry_of(file, &content);
        if let Some((owner, entry)) = &cached {
            job.rows = CacheQueue::new(*owner)
                .rows_of_use(entry)
                .map_err(|error| StoreError::Bug(error.to_string()))?;
        }
        let source = ChangeSource {
            quota: quota.map(Arc::new),
            job: Some(Arc::new(job)),
            ..Protocol::Api.into()
        };
        match client
            .commit_with(*association, source, command_of(file, &content), staged)
            .await
        {
            Ok(_) => {
                fetch.note_recalled(FileRow {
                    extents: content.extents,
                    ..row.clone()
                });
                if cached.is_some_and(|(_, entry)| entry.archive.is_some()) {
                    self.archives.note_added(row.size);
                }
                Ok(())
            }
            Err(error) => self.judge(file, error),
        }
    }

    /// Computes the checksums of a file for which the disk has no room.
    pub(super) async fn measure(&self, file: &RemoteFile) -> Result<(), StoreError> {
        let client = &self.context.client;
        let Some(bytes) = client.read_remote(file).await? else {
            return Ok(());
        };
        let content = bytes.measure().await?;
        let committed = client.commit(file.association, Protocol::Api.into(), command_of(file, &content));
        committed.await.map(drop).or_else(|error| self.judge(file, error))
    }

    /// Returns the queue and the entry of a file; `None` if its content stays on the disk.
    fn entry_of(&self, file: &RemoteFile, content: &FileContent) -> Option<(JobKey, CacheEntry)> {
        let (association, version, registry) = (
            file.association,
            file.row.version,
            self.context.registrar.current(),
        );
        let in_bucket = bucket_directories(&registry, association).find_map(|(id, directory)| {
            let name = file
                .path
                .as_ref()?
                .strip_prefix(&directory)?
                .as_str()
                .trim_start_matches('/')
                .to_owned();
            Some((
                JobKey { association, id },
                CacheEntry {
                    version,
                    name,
                    archive: None,
                },
            ))
        });
        in_bucket.or_else(|| {
            parse_archive_key(&file.remote.key)?;
            let archive = Some((
                Uuid::from_bytes(file.remote.target),
                Uuid::from_bytes(content.extents.first()?.blob.0),
            ));
            Some((
                JobKey::whole(association),
                CacheEntry {
                    version,
                    name: file.remote.key.clone(),
                    archive,
                },
            ))
        })
    }

    /// Returns the error of a commit, unless no other attempt is needed.
    fn judge(&self, file: &RemoteFile, error: StoreError) -> Result<(), StoreError> {
        match error {
            StoreError::Tree(TreeError::Stale(_) | TreeError::NotFound(_)) => Ok(()),
            StoreError::Tree(TreeError::WrongContent(_)) => {
                self.context
                    .client
                    .report_damaged_object(file.association, &file.row);
                Ok(())
            }
            error => Err(error),
        }
    }
}

fn command_of(file: &RemoteFile, content: &FileContent) -> Command {
    Command::Recall {
        directory: file.directory,
        name: file.name.clone(),
        version: file.row.version,
        content: content.clone(),
    }
}
