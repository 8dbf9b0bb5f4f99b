//! Releases the local content of the files that were used longest ago.
//!
//! It needs two witnesses: the agreement after a checksummed transfer, and a fresh HEAD with the same entity tag.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_jobs::JobKey;
use filegrid_jobs::rows::encode;
use filegrid_store::StoreError;
use filegrid_tree::{Command, FileRow, OffloadedFile, Row, TreePath, View, lookup};

use super::BucketState;
use super::requests::Bucket;
use crate::cache::{CacheEntry, CacheQueue, CacheShare, QueuedFile};
use crate::context::LifecycleContext;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::Doubt;
use crate::object_key::object_key;
use crate::upload::TransferError;

/// Evictions in flight, and entries that are read at a time.
const ACTIVE_MAX_COUNT: usize = 64;
/// Pause at the end of the queue, whose remaining files are open or about to change.
const END_PAUSE: Duration = Duration::from_millis(200);
/// Pause after an eviction that has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// Evictions of a mirror.
pub(super) struct Eviction {
    pub share: CacheShare,
    /// Bytes that the directory has on the disk.
    pub local_bytes: u64,
    queue: CacheQueue,
    active_count: usize,
    paused_until: Instant,
    has_failed: bool,
}

impl Eviction {
    pub(super) fn new(context: &LifecycleContext, key: JobKey) -> Self {
        Self {
            share: CacheShare::new(context),
            local_bytes: 0,
            queue: CacheQueue::new(key),
            active_count: 0,
            paused_until: clock::monotonic(),
            has_failed: false,
        }
    }
}

impl BucketState {
    /// Begins evictions while space is missing. Returns true if more can follow at once.
    pub(super) fn evict_next(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Rc<Bucket>,
        now: Instant,
    ) -> Result<bool, Error> {
        for _ in 0..ACTIVE_MAX_COUNT {
            let eviction = &mut self.eviction;
            if now < eviction.paused_until
                || eviction.active_count >= mirror.pace.active_max_count(now).min(ACTIVE_MAX_COUNT)
                || !eviction.share.must_evict(&mirror.context, eviction.local_bytes)
            {
                return Ok(false);
            }
            let view = mirror.context.client.view();
            let Some(queued) = eviction.queue.next(view.as_ref())? else {
                eviction.paused_until = now
                    + if std::mem::take(&mut eviction.has_failed) {
                        FAILURE_PAUSE
                    } else {
                        END_PAUSE
                    };
                return Ok(false);
            };
            if let Some(row) = mirror.cached_row(view.as_ref(), &queued)? {
                self.begin_eviction(mirror, bucket, queued, row)?;
            }
        }
        Ok(true)
    }

    fn begin_eviction(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Rc<Bucket>,
        (key, entry): QueuedFile,
        row: FileRow,
    ) -> Result<(), Error> {
        let path = Arc::<str>::from(entry.name.as_str());
        let is_agreed = mirror.conflict(&path)?.is_none();
        let Some(object) = mirror
            .object(&path)?
            .filter(|object| is_agreed && object.version == row.version)
        else {
            // Its next agreement enters it again.
            return mirror.rows.remove(key);
        };
        if mirror.context.cache.take_use(row.version) {
            mirror.rows.remove(key)?;
            for (key, value) in self.eviction.queue.rows_of_use(&entry)? {
                mirror.rows.put(key, value.unwrap_or_default());
            }
            return Ok(());
        }
        let is_unanswered = mirror.is_unanswered(&path)?;
        if row.sha256.is_none() || mirror.context.cache.is_open(&row) || !mirror.missing.try_lock(&path) {
            return Ok(());
        }
        self.eviction.active_count += 1;
        self.eviction.share.note_begun(row.size);
        let (bucket, name) = (Rc::clone(bucket), Arc::clone(&path));
        let evict = async move { bucket.evict(&name, &row, &object.etag, is_unanswered).await };
        mirror.spawn_in_bucket(evict, move |state, mirror, result| {
            mirror.missing.end(&path, None);
            let eviction = &mut state.eviction;
            eviction.active_count -= 1;
            eviction.has_failed |= result.is_err();
            match result {
                Ok(true) => {
                    eviction.share.note_progress();
                    mirror.note_success();
                    // A file that was moved meanwhile keeps its content, and the key of its entry.
                    if mirror.rows.get(&key)? == Some(encode(&entry)?) {
                        mirror.cached_row(mirror.context.client.view().as_ref(), &(key, entry))?;
                    }
                    Ok(())
                }
                Ok(false) => mirror
                    .rows
                    .remove(key)
                    .and_then(|()| mirror.look_at(&path, Doubt::Existence, false)),
                Err(error) => mirror.note_background_failure(&error),
            }
        });
        Ok(())
    }
}

impl Mirror {
    /// Enters a file into the queue of a bucket mirror, unless it is there.
    pub(in crate::mirrors) fn queue_for_eviction(&mut self, path: &str, version: u64) -> Result<(), Error> {
        if self.files.is_bucket {
            let entry = CacheEntry {
                version,
                name: path.to_owned(),
                archive: None,
            };
            let (key, value) =
                CacheQueue::new(self.key).row_of(self.context.client.view().as_ref(), &entry)?;
            if self.rows.get(&key)?.as_ref() != Some(&value) {
                self.rows.put(key, value);
            }
        }
        Ok(())
    }

    /// Returns the file of an entry, or removes an entry that has outlived the content.
    pub(super) fn cached_row(
        &mut self,
        view: &dyn View,
        (key, entry): &QueuedFile,
    ) -> Result<Option<FileRow>, Error> {
        // The entry has left the queue, or has another path now.
        if !self.rows.is_row_written(key) {
            return Ok(None);
        }
        let row = self.mirrored_row(view, &self.files.full_path(&entry.name))?;
        let row =
            row.filter(|row| self.files.is_bucket && row.version == entry.version && !row.extents.is_empty());
        if row.is_none() {
            self.rows.remove(key.clone())?;
        }
        Ok(row)
    }
}

impl Bucket {
    /// Releases the content of a file. Returns false if its object has changed.
    async fn evict(
        &self,
        path: &str,
        row: &FileRow,
        etag: &str,
        is_unanswered: bool,
    ) -> Result<bool, TransferError> {
        let key = object_key(&self.files.prefix, path).map_err(|_| TransferError::Changed)?;
        self.target.check_key(&key)?;
        let Some(seen) = self.look(&key).await?.filter(|seen| {
            (seen.info.etag == etag || !BucketRule::SecondWitness.applies()) && seen.info.size == row.size
        }) else {
            return Ok(false);
        };
        let offload = async |remote| {
            let path = TreePath::from_walk(&self.files.full_path(path));
            let parent = lookup(
                self.context.client.view().as_ref(),
                self.files.association,
                &path.parent().unwrap_or_default(),
            );
            match (parent.map_err(StoreError::from)?, path.name()) {
                (Some(Row::Dir(directory)), Some(name)) if !self.context.cache.is_open(row) => {
                    let files = vec![OffloadedFile {
                        directory: directory.id,
                        name: name.to_owned(),
                        version: row.version,
                        remote,
                    }];
                    self.commit(self.source(), Command::Offload { files }).await
                }
                _ => Ok(()),
            }
        };
        if is_unanswered {
            self.with_held(&seen, offload).await?;
        } else {
            offload(self.remote_of(&seen)).await?;
        }
        Ok(true)
    }
}
