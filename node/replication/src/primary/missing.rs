//! A primary finds the large blobs that it lacks, and restores them from its backups.
//!
//! A primary copies a missing blob from a backup, and verifies it before it gets its name. A backup ends its
//! connection, and gets the blob in a full catch-up. If the primary lacks the blob too, the backup counts as complete,
//! so a lost file blocks no change of roles.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use filegrid_base::metrics;
use filegrid_store::{extents_of, large_blob_path};
use filegrid_tree::BlobId;
use tokio::time::sleep;

use super::Lead;
use crate::catch_up::logs_in;
use crate::connection::LinkRef;
use crate::file_ops::{create_directories, ignore_missing, sync_parent};
use crate::frame::{Feature, Request, number_of};
use crate::inventory::{Found, Search, find_missing, is_missing, log_directories, still_missing};
use crate::limits::{CHUNK_BYTES, FAILED_START_PAUSE, MISSING_RETRY_PAUSE};
use crate::rescue::has_extent;
use crate::since;
use crate::system::{self, blocking, fs};

/// File in the directory of a replica that receives a blob. Readers must never see a part of one.
const RESTORED: &str = "restored.new";

impl Lead {
    /// Keeps the replica complete while it serves a group with other replicas.
    pub(super) async fn keep_complete(&self) -> Infallible {
        let replica = &self.replica;
        while !self.is_serving.get() || !self.replicator.has_others.load(Ordering::Acquire) {
            replica.shared.cluster.tick().await;
        }
        loop {
            let Err(error) = self.restore_missing().await;
            // The store reports a tree or a disk that has failed.
            tracing::debug!(%error, "cannot search a replica for missing files");
            sleep(FAILED_START_PAUSE).await;
        }
    }

    async fn restore_missing(&self) -> io::Result<Infallible> {
        let (replica, cluster) = (&self.replica, &self.replica.shared.cluster);
        let (group, run) = (format!("{:016x}", replica.group), async |search| {
            self.search(search).await
        });
        let mut missing = match replica.condition.lacks_nothing() {
            true => BTreeSet::new(),
            false => BTreeSet::from_iter(find_missing(&run).await?),
        };
        // Backups that were asked for all these blobs, with the time; and the last number in the log.
        let (mut asked, mut logged_count) = ((Vec::new(), system::now()), 0);
        loop {
            let mut unopened = self.replicator.take_unopened();
            unopened.retain(|blob| !missing.contains(blob));
            let mut wanted = still_missing(&run, &unopened).await?;
            let backups = self.replicator.live_links(Feature::Reports);
            if !missing.is_empty() && (backups != asked.0 || since(asked.1) >= MISSING_RETRY_PAUSE) {
                wanted.extend(still_missing(&run, &Vec::from_iter(std::mem::take(&mut missing))).await?);
                asked.1 = system::now();
            }
            asked.0 = backups;
            if !wanted.is_empty() {
                replica.condition.set_missing(missing.len() + wanted.len(), false);
                missing.extend(self.restore_all(wanted, &asked.0).await);
            }
            // A learner keeps the blobs that its primary lacks.
            let has_learner = self.decide(|now| now.has_running_learner()).unwrap_or(true);
            replica.condition.set_missing(missing.len(), !has_learner);
            if !has_learner && std::mem::replace(&mut logged_count, missing.len()) < missing.len() {
                let files = missing.len();
                tracing::error!(
                    group,
                    files,
                    "no replica in sync has some large files; restore them from a backup"
                );
            }
            cluster.tick().await;
        }
    }

    async fn search(&self, search: Search) -> io::Result<Found> {
        let replicator = Arc::clone(&self.replicator);
        blocking(move || {
            search(
                replicator.open_rows()?.snapshot().as_ref(),
                &log_directories(&replicator.root)?,
            )
        })
        .await
    }

    /// Restores blobs from the backups at some links, and returns those that remain missing.
    async fn restore_all(&self, mut blobs: Vec<BlobId>, backups: &[(u64, u64)]) -> Vec<BlobId> {
        let (count, group) = (blobs.len(), format!("{:016x}", self.replica.group));
        for key in backups.iter().copied() {
            let replicator = Arc::clone(&self.replicator);
            let (link, mut failure) = (LinkRef { replicator, key }, None);
            for blob in std::mem::take(&mut blobs) {
                match self.restore(&link, blob).await {
                    Ok(true) => {}
                    result => {
                        failure = failure.or(result.err());
                        blobs.push(blob);
                    }
                }
            }
            if let Some(error) = failure {
                tracing::info!(group, %error, "cannot restore a missing file from a backup");
            }
        }
        let files = (count - blobs.len()) as u64;
        if files > 0 {
            metrics::mine().blobs_repaired.add(files);
            self.restored_count.update(|count| count + files);
            tracing::warn!(
                group,
                files,
                "restored missing files from another replica; check this disk"
            );
        }
        blobs
    }

    /// Copies a blob from a backup. Returns false if that has no intact one.
    async fn restore(&self, link: &LinkRef, blob: BlobId) -> io::Result<bool> {
        for log in logs_in(&self.replicator.root).await? {
            let path = large_blob_path(&log, blob);
            let reply = link.call(&Request::Size(path.clone()), Bytes::new()).await?;
            if let Ok(size) = number_of(&reply) {
                let fresh = self.replicator.root.join(RESTORED);
                let is_restored = async {
                    Ok(self.fetch(link, (&path, size), &fresh).await? && self.install(blob, path).await?)
                };
                let is_restored: io::Result<bool> = is_restored.await;
                blocking(move || ignore_missing(fs::remove_file(fresh))).await?;
                return is_restored;
            }
        }
        Ok(false)
    }

    /// Copies a file of a backup to `fresh`. Returns false if the backup cannot read it.
    async fn fetch(&self, link: &LinkRef, (path, size): (&Path, u64), fresh: &Path) -> io::Result<bool> {
        let created = fresh.to_owned();
        blocking(move || fs::File::create(&created)?.set_size(0)).await?;
        for offset in (0..size).step_by(CHUNK_BYTES) {
            let length = usize::try_from(size - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
            let (path, fresh) = (path.to_owned(), fresh.to_owned());
            let bytes = link
                .call(&Request::Read { path, offset, length }, Bytes::new())
                .await?;
            if bytes.len() != length {
                return Ok(false);
            }
            blocking(move || fs::write(&fresh, offset, &bytes, false)).await?;
            self.replica.shared.catch_up_pace.spend(length).await;
        }
        Ok(true)
    }

    /// Moves the fetched file to the place of a blob, if it matches the checksums.
    async fn install(&self, blob: BlobId, path: PathBuf) -> io::Result<bool> {
        let replicator = Arc::clone(&self.replicator);
        blocking(move || {
            let (root, rows) = (&replicator.root, replicator.open_rows()?);
            let (fresh, path) = (root.join(RESTORED), root.join(path));
            let extents = extents_of(rows.snapshot().as_ref(), blob).unwrap_or_default();
            if !extents.iter().all(|extent| has_extent(&fresh, extent)) {
                return Ok(false);
            }
            fs::File::open_to_write(&fresh)?.sync()?;
            // The file may have been deleted meanwhile.
            if is_missing(rows.snapshot().as_ref(), &log_directories(root)?, blob) {
                path.parent().map_or(Ok(()), create_directories)?;
                fs::rename(&fresh, &path)?;
                sync_parent(&path)?;
            }
            Ok(true)
        })
        .await
    }
}
