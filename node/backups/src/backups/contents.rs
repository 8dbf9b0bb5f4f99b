//! Copies the contents of an association's files to a protecting target, and deletes unneeded ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_common::backoff::Backoff;
use filegrid_lifecycle::mirrors::{MirroredFiles, running_bucket_mirrors};
use filegrid_lifecycle::object_info::ObjectOwner;
use filegrid_lifecycle::upload::{FileToUpload, TransferError, upload};
use filegrid_store::{RemoteFileScan, StoreError};
use filegrid_tree::RemoteContent;
use futures::future::{Fuse, FusedFuture as _, LocalBoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use object_store::ObjectStoreExt as _;
use tokio::time::{sleep, sleep_until};
use uuid::Uuid;

use super::content_search::{self, ContentSearch, LocalFile};
use super::old_rounds::horizon_ms;
use super::progress::Part;
use super::series::round_time_ms;
use super::stored_contents::{ContentId, Inventory, StoredContents};
use super::{Backup, Failure, RETRY_BACKOFF, TICK, past_contents};

/// Shortest interval at which changes are read.
const CHANGES_INTERVAL: Duration = Duration::from_millis(250);
/// Uploads in flight, and deletes.
const REQUESTS_MAX_COUNT: usize = 64;
/// Failed files that are retried. A later search finds the further ones again.
const FAILED_MAX_COUNT: usize = 1000;
/// Parts of a large file that are sent at a time.
const PARTS_COUNT: usize = 4;
/// Longest interval between two inventories.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(86_400);
/// An earlier one follows when the uploads exceed the needed contents, and these bytes.
const INVENTORY_MIN_BYTES: u64 = 1 << 30;
/// Time between an inventory and its deletes, in which a restore can read the earlier state.
const DELETE_DELAY: Duration = Duration::from_secs(600);
/// Time after which the files of a failing bucket mirror are copied.
///
/// The operator cannot repair a tenant's target.
const MIRROR_OUTAGE_MS: i64 = 900_000;

type Upload<'a> = LocalBoxFuture<'a, (LocalFile, Result<(), TransferError>)>;

/// Contents that are queued, being sent, or have failed, each with the time since which it waits.
#[derive(Default)]
struct WantedContents {
    by_id: BTreeMap<ContentId, i64>,
    by_age: BTreeSet<(i64, ContentId)>,
}

impl WantedContents {
    /// Returns false if the content is wanted already.
    fn insert(&mut self, id: ContentId, since_ms: i64) -> bool {
        self.by_age
            .insert((*self.by_id.entry(id).or_insert(since_ms), id))
    }

    fn remove(&mut self, id: ContentId) {
        if let Some(since_ms) = self.by_id.remove(&id) {
            self.by_age.remove(&(since_ms, id));
        }
    }

    fn oldest_ms(&self) -> Option<i64> {
        self.by_age.first().map(|(since_ms, _)| *since_ms)
    }
}

struct Copier<'a> {
    backup: &'a Backup<'a>,
    stored: StoredContents,
    search: ContentSearch,
    /// Time since which the search has had work, in Unix milliseconds.
    searching_since: i64,
    /// Bucket mirrors, whose files need no copy, with their revisions, and the time of the next look.
    mirrors: Vec<MirroredFiles>,
    revisions: Vec<(Uuid, u64)>,
    mirrors_at: Instant,
    wanted: WantedContents,
    queue: VecDeque<LocalFile>,
    /// Failed files that are due again. They take turns with the queue, so that neither holds up the other.
    retries: VecDeque<LocalFile>,
    is_turn_of_retries: bool,
    uploads: FuturesUnordered<Upload<'a>>,
    failed: Vec<LocalFile>,
    /// Last error of each file that has failed, until its upload succeeds.
    errors: BTreeMap<ContentId, String>,
    /// True if further files have failed, and are not among those.
    has_dropped: bool,
    retry_at: Instant,
    /// True if the whole target has failed, so that all files wait for `retry_at`.
    is_paused: bool,
    backoff: Backoff,
    inventory_at: Instant,
    /// Bytes of uploads after which the next inventory is due.
    room_bytes: u64,
}

impl Backup<'_> {
    pub(super) async fn copy_contents(&self) -> Infallible {
        let mut backoff = RETRY_BACKOFF;
        loop {
            self.note_waiting(Part::Contents);
            let Err(error) = Copier::new(self).run().await;
            self.note_failure(Part::Contents, &error);
            sleep(backoff.next_delay()).await;
        }
    }

    async fn upload_content(&self, file: &LocalFile) -> Result<(), TransferError> {
        let (association, row) = (self.job.key.association, &file.row);
        let target = self.open_contents()?;
        let bytes = row.size.min(target.part_bytes(row.size) * PARTS_COUNT as u64);
        let _turn = self
            .kind
            .uploads
            .take(association, usize::try_from(bytes).unwrap_or(usize::MAX))
            .await;
        let file = FileToUpload {
            owner: ObjectOwner {
                association,
                mirror: None,
            },
            path: None,
            row,
            parts_in_memory: PARTS_COUNT,
            guard: None,
        };
        upload(self.context, &target, &file, &ContentId::of(row).key())
            .await
            .map(drop)
    }

    /// Deletes a content, unless a recovery has pointed a file at it since the inventory.
    async fn delete_content(&self, id: ContentId) -> Result<(), Failure> {
        let (context, association) = (self.context, self.job.key.association);
        let object = RemoteContent {
            target: self.target.id.into_bytes(),
            key: id.key(),
            etag: None,
        };
        let (view, mut scan) = (
            context.client.view(),
            RemoteFileScan::of_object(association, &object),
        );
        let mut is_needed = context.cache.remote.is_open(association, &object);
        while let Some(files) = scan.step(view.as_ref())? {
            is_needed |= files.iter().any(|file| file.remote == object);
        }
        drop(view);
        if !is_needed {
            self.open_contents()?.store.delete(&object.key.into()).await?;
        }
        Ok(())
    }
}

impl<'a> Copier<'a> {
    fn new(backup: &'a Backup<'a>) -> Self {
        let now = clock::monotonic();
        Self {
            backup,
            stored: StoredContents::default(),
            search: ContentSearch::default(),
            searching_since: 0,
            mirrors: Vec::new(),
            revisions: Vec::new(),
            mirrors_at: now,
            wanted: WantedContents::default(),
            queue: VecDeque::new(),
            retries: VecDeque::new(),
            is_turn_of_retries: false,
            uploads: FuturesUnordered::new(),
            failed: Vec::new(),
            errors: BTreeMap::new(),
            has_dropped: false,
            retry_at: now,
            is_paused: false,
            backoff: RETRY_BACKOFF,
            inventory_at: now,
            room_bytes: 0,
        }
    }

    async fn run(mut self) -> Result<Infallible, Failure> {
        let (backup, client, association) = (
            self.backup,
            &self.backup.context.client,
            self.backup.job.key.association,
        );
        let (watch, slice) = (
            backup.watch(Part::Contents, content_search::interest),
            backup.supervisor.time_slice(association),
        );
        client.take_changes(association, &watch).await?;
        let target = backup.open_contents()?;
        if target.settings.keep_days.is_some() {
            let epoch = backup.context.registrar.current().epoch();
            self.stored = StoredContents::with_past(past_contents::read(&target, epoch).await?);
        }
        self.note_inventory(backup.take_inventory().await?)?;
        let (mut inventory, mut changes_at) = (Fuse::terminated(), clock::monotonic());
        loop {
            slice.renew().await;
            let now = clock::monotonic();
            if changes_at <= now && watch.is_due() && self.search.has_room() {
                backup.note_waiting(Part::Contents);
                let changed = client.take_changes(association, &watch).await?.changed;
                self.resume_search().add_changes(changed);
                // A file must not be copied for want of a mirror that is older than it.
                self.mirrors_at = now;
                changes_at = now + CHANGES_INTERVAL;
            }
            self.follow_mirrors(now)?;
            let is_outgrown = self.room_bytes == 0 && !self.stored.has_unneeded() && self.search.is_over();
            if inventory.is_terminated() && (is_outgrown || self.inventory_at + INVENTORY_INTERVAL <= now) {
                self.stored.begin_inventory();
                inventory = backup.take_inventory().boxed_local().fuse();
            }
            let has_more = self.search_next()? | self.delete_next(now).await;
            self.begin_uploads(now);
            self.publish(now);
            let changed = async {
                watch.wait_until_due().await;
                sleep_until(changes_at.into()).await;
            };
            let wake = if self.failed.is_empty() {
                now + TICK
            } else {
                self.retry_at
            };
            tokio::select! {
                biased;
                Some((file, result)) = self.uploads.next() => self.note_upload(file, result),
                taken = &mut inventory => self.note_inventory(taken?)?,
                () = std::future::ready(()), if has_more => {}
                () = changed, if self.search.has_room() => {}
                () = sleep_until(wake.into()) => {}
            }
        }
    }

    fn resume_search(&mut self) -> &mut ContentSearch {
        if self.search.is_over() {
            self.searching_since = clock::now_ms();
        }
        &mut self.search
    }

    fn search_all(&mut self) -> Result<(), StoreError> {
        let (view, association) = (self.backup.context.client.view(), self.backup.job.key.association);
        self.resume_search().add_all(view.as_ref(), association)
    }

    fn note_inventory(&mut self, inventory: Inventory) -> Result<(), StoreError> {
        (self.inventory_at, self.room_bytes) = (
            clock::monotonic(),
            inventory.needed_bytes.max(INVENTORY_MIN_BYTES),
        );
        self.stored.finish_inventory(inventory);
        self.search_all()
    }

    /// Searches all files again if a mirror has stopped or changed, or keeps failing.
    fn follow_mirrors(&mut self, now: Instant) -> Result<(), StoreError> {
        if now < self.mirrors_at {
            return Ok(());
        }
        self.mirrors_at = now + CHANGES_INTERVAL;
        let (registry, association) = (
            self.backup.context.registrar.current(),
            self.backup.job.key.association,
        );
        let failing_since = |id| {
            self.backup
                .kind
                .mirrors
                .status(association, id)
                .ok()?
                .failing_since
        };
        let mirrors: Vec<_> = running_bucket_mirrors(&registry, association)
            .filter(|mirror| {
                failing_since(mirror.id).is_none_or(|since| clock::now_ms() - since < MIRROR_OUTAGE_MS)
            })
            .collect();
        let revisions: Vec<_> = mirrors
            .iter()
            .map(|mirror| (mirror.id, mirror.revision))
            .collect();
        if revisions != self.revisions {
            self.mirrors = mirrors
                .iter()
                .filter_map(|mirror| MirroredFiles::new(mirror).ok())
                .collect();
            self.revisions = revisions;
            self.search_all()?;
        }
        Ok(())
    }

    /// Queues the next files that lack their objects. Returns true if more can follow at once.
    fn search_next(&mut self) -> Result<bool, StoreError> {
        if self.errors.is_empty() && std::mem::take(&mut self.has_dropped) {
            self.search_all()?;
        }
        if self.search.is_over() || self.queue.len() >= REQUESTS_MAX_COUNT {
            return Ok(false);
        }
        for file in self
            .search
            .step(self.backup.context.client.view().as_ref(), &self.mirrors)?
        {
            let id = ContentId::of(&file.row);
            if !self.stored.keep(id) && self.wanted.insert(id, self.searching_since) {
                self.queue.push_back(file);
            }
        }
        Ok(true)
    }

    fn begin_uploads(&mut self, now: Instant) {
        if self.retry_at <= now {
            self.retries.extend(self.failed.drain(..));
            self.is_paused = false;
        }
        while !self.is_paused
            && self.uploads.len() < REQUESTS_MAX_COUNT
            && let Some(file) = self.next_file()
        {
            let backup = self.backup;
            self.uploads.push(Box::pin(async move {
                let result = backup.upload_content(&file).await;
                (file, result)
            }));
        }
    }

    fn next_file(&mut self) -> Option<LocalFile> {
        self.is_turn_of_retries = !self.is_turn_of_retries;
        if self.is_turn_of_retries {
            self.retries.pop_front().or_else(|| self.queue.pop_front())
        } else {
            self.queue.pop_front().or_else(|| self.retries.pop_front())
        }
    }

    fn note_upload(&mut self, file: LocalFile, result: Result<(), TransferError>) {
        let id = ContentId::of(&file.row);
        match result {
            Ok(()) => {
                self.stored.add(id);
                self.room_bytes = self.room_bytes.saturating_sub(file.row.size);
            }
            // The file is gone for good, or its content has left for a target.
            Err(TransferError::Changed) => {}
            Err(error) => {
                if self.failed.is_empty() {
                    self.retry_at = clock::monotonic() + self.backoff.next_delay();
                }
                self.is_paused |= matches!(&error, TransferError::Target(error) if error.is_target_wide());
                if self.is_paused || self.errors.len() < FAILED_MAX_COUNT || self.errors.contains_key(&id) {
                    self.errors
                        .insert(id, format!("cannot copy {}: {error}", file.path));
                    return self.failed.push(file);
                }
                self.has_dropped = true;
            }
        }
        self.wanted.remove(id);
        self.errors.remove(&id);
        if self.errors.is_empty() {
            self.backoff.reset();
        }
    }

    /// Deletes some contents to which neither the tree nor a kept round refers. Returns true if it did.
    ///
    /// No upload begins meanwhile, so none can pass the delete of its key.
    async fn delete_next(&mut self, now: Instant) -> bool {
        let (backup, association) = (self.backup, self.backup.job.key.association);
        let registry = backup.context.registrar.registry();
        let is_due = self.stored.has_unneeded()
            && self.inventory_at + DELETE_DELAY <= now
            && self.search.is_over()
            && self.errors.is_empty()
            && registry.removal_hold(association).is_none()
            && !backup.context.work.is_searching(association)
            && backup
                .job
                .status()
                .has_saved(Part::Rows, self.inventory_at, &registry.current());
        if is_due && let Err(error) = self.delete_expired().await {
            // Some buckets refuse deletes. The next inventory finds the contents again.
            tracing::info!(
                %association,
                target = %backup.target.id,
                %error,
                "cannot delete an old content of the backup"
            );
            self.stored.end_deletes();
        }
        is_due
    }

    async fn delete_expired(&mut self) -> Result<(), Failure> {
        let backup = self.backup;
        let target = self.backup.open_contents()?;
        if let Some(horizon_ms) = horizon_ms(&target)
            && let Some(past) = self.stored.spare_past(round_time_ms(), horizon_ms)
        {
            past_contents::write(&target, backup.context.registrar.current().epoch(), past).await?;
            self.stored.note_recorded();
        }
        let ids = std::iter::from_fn(|| self.stored.take_unneeded()).take(REQUESTS_MAX_COUNT);
        let results = join_all(ids.map(|id| backup.delete_content(id))).await;
        results.into_iter().collect()
    }

    fn publish(&self, now: Instant) {
        self.backup.job.status().past_bytes = self.stored.past_bytes;
        let searching_since = (!self.search.is_over()).then_some(self.searching_since);
        let Some(since) = self.wanted.oldest_ms().into_iter().chain(searching_since).min() else {
            return self.backup.note_saved(Part::Contents, now);
        };
        self.backup.update(Part::Contents, |progress| {
            (progress.waiting_since, progress.error) = (Some(since), self.errors.values().next().cloned());
        });
    }
}
