//! Deletes held objects and rows that nothing needs, and fetches the files that leave the bucket.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use filegrid_base::error::Error;
use filegrid_base::{clock, trusted_clock};
use filegrid_common::backoff::Backoff;
use filegrid_jobs::rows::{decode, encode};
use filegrid_store::{RemoteFile, RemoteFileScan};
use filegrid_tree::{Command, TreePath};
use object_store::ObjectStoreExt as _;

use super::requests::{Bucket, held_prefix};
use super::{BucketProgress, BucketState, UNANSWERED_MS};
use crate::cache::CacheQueue;
use crate::context::LifecycleContext;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::{Doubt, MissingFile};
use crate::mirrors::phase::Input;
use crate::mirrors::rows::{HELD, UNANSWERED, read_paths, row_key};
use crate::mirrors::settings::{MirroredFiles, bucket_directories};
use crate::upload::{TransferError, location_of};

/// Rows that are examined at a time, and deletes in flight.
const STEP_MAX_COUNT: usize = 32;
/// Shortest pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(3);
/// Further pause for each row that has stayed, which keeps the rounds at about a thousandth of a core.
const ROW_PAUSE: Duration = Duration::from_millis(20);
/// Number of such rows that a failed delete counts for.
const FAILURE_ROWS: u32 = 500;
/// Longest pause between searches for evicted files while none comes back.
const STALLED_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Further pause after such a search, as a multiple of its duration.
const SEARCH_REST_FACTOR: u32 = 9;
/// Files that one search requests.
const FETCHED_MAX_COUNT: usize = 2000;
/// Held objects that wait for the next round of a backup. Others wait for a later one.
const UNNEEDED_MAX_COUNT: usize = 10_000;

/// Rounds over the rows of a mirror.
pub(super) struct Upkeep {
    held: Round<String>,
    unanswered: Round<String>,
    queue: Round<CacheQueue>,
    /// Time of the next search for evicted files; `None` during one.
    next_search: Option<Instant>,
    /// Bytes that had to come back at the last check.
    awaited_bytes: u64,
    /// Number of the searches since these bytes have changed, and the time of the next useful one.
    stalled: (u32, Instant),
    /// True while no new work begins, so that the mode can end in spite of steady uploads.
    pub is_draining: bool,
    /// Number of the files that have left the directory, and whose objects were gone before their fetch.
    pub lost_count: u64,
    deletes_count: usize,
    /// Held objects to which only the last round of a backup may refer, and since when.
    unneeded: BTreeMap<String, Instant>,
}

/// Position in one kind of rows, or the time at which it is read again.
struct Round<P> {
    position: Option<P>,
    next: Instant,
    kept_count: u32,
}

impl<P> Round<P> {
    fn new(next: Instant) -> Self {
        Self {
            position: None,
            next,
            kept_count: 0,
        }
    }

    /// Notes the end of a step. Returns true if the round continues.
    fn advance(&mut self, position: Option<P>, now: Instant) -> bool {
        if position.is_none() {
            *self = Self::new(now + ROUND_PAUSE + ROW_PAUSE * self.kept_count);
        }
        self.position = position;
        self.position.is_some()
    }
}

impl Upkeep {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            held: Round::new(now),
            unanswered: Round::new(now),
            queue: Round::new(now),
            next_search: Some(now),
            awaited_bytes: 0,
            stalled: (0, now),
            is_draining: false,
            lost_count: 0,
            deletes_count: 0,
            unneeded: BTreeMap::new(),
        }
    }
}

/// Returns at least `count` files whose only content is in the bucket of a mirror.
///
/// Returns all if there are fewer.
///
/// # Errors
///
/// If the tree cannot be read.
pub async fn find_dependents(
    context: &LifecycleContext,
    files: &MirroredFiles,
    count: usize,
) -> Result<Vec<RemoteFile>, Error> {
    find_evicted(context, files, count, |_| true).await
}

async fn find_evicted(
    context: &LifecycleContext,
    files: &MirroredFiles,
    count: usize,
    is_wanted: impl Fn(&RemoteFile) -> bool,
) -> Result<Vec<RemoteFile>, Error> {
    // One view for all steps: a file that moves meanwhile cannot be overlooked.
    let (view, held, mut found) = (context.client.view(), held_prefix(files), Vec::new());
    let mut scan = RemoteFileScan::of_buckets(files.association, files.target.as_bytes());
    while found.len() < count
        && let Some(some) = scan.step(view.as_ref())?
    {
        found.extend(
            some.into_iter().filter(&is_wanted).filter(|file| {
                file.remote.key.starts_with(&held) || files.path_of(&file.remote.key).is_some()
            }),
        );
        tokio::task::yield_now().await;
    }
    Ok(found)
}

impl Bucket {
    /// Looks at the objects of the first files that no step covers, and counts those that are gone.
    async fn count_lost(&self, files: &[RemoteFile]) -> Result<u64, TransferError> {
        let has_left = |file: &&RemoteFile| {
            file.path
                .as_ref()
                .is_none_or(|path| !path.starts_with(&self.files.directory))
        };
        let mut count = 0;
        for file in files.iter().filter(has_left).take(STEP_MAX_COUNT) {
            let seen = self.look(&file.remote.key).await?;
            // The mirror may have moved the content meanwhile.
            if seen.is_none_or(|seen| self.remote_of(&seen) != file.remote)
                && !self.dependents(&file.remote)?.is_empty()
            {
                let (mirror, path) = (self.files.mirror, file.path.as_ref().map(TreePath::as_str));
                let key = &file.remote.key;
                tracing::warn!(%mirror, ?path, ?key, "the only content of a file has left the bucket");
                count += 1;
            }
        }
        Ok(count)
    }
}

impl BucketState {
    /// Does the next steps of the rounds. Returns true if more can follow at once.
    pub(super) fn keep_up(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Rc<Bucket>,
        now: Instant,
    ) -> Result<bool, Error> {
        if self.upkeep.is_draining {
            if mirror.transfers.is_empty() {
                self.fetch_back(mirror, bucket, now)?;
            }
            return Ok(false);
        }
        if self.upkeep.next_search.take_if(|time| *time <= now).is_some() {
            self.fetch_back(mirror, bucket, now)?;
        }
        let upkeep = &self.upkeep;
        let is_due = [upkeep.held.next, upkeep.unanswered.next, upkeep.queue.next].map(|time| time <= now);
        let mut has_more = is_due[0] && upkeep.deletes_count == 0 && self.check_held(mirror, bucket, now)?;
        if is_due[1] {
            let paths = mirror.next_paths(UNANSWERED, self.upkeep.unanswered.position.as_deref())?;
            for path in &paths {
                if mirror.is_unanswered(path)? || !mirror.has_room() {
                    self.upkeep.unanswered.kept_count += 1;
                } else {
                    mirror.end_unanswered(path)?;
                }
            }
            has_more |= self.upkeep.unanswered.advance(paths.last().cloned(), now);
        }
        Ok(has_more | (is_due[2] && self.check_queue(mirror, now)?))
    }

    fn check_queue(&mut self, mirror: &mut Mirror, now: Instant) -> Result<bool, Error> {
        let view = mirror.context.client.view();
        let mut queue = self
            .upkeep
            .queue
            .position
            .take()
            .unwrap_or_else(|| CacheQueue::new(mirror.key));
        for _ in 0..STEP_MAX_COUNT {
            let Some(queued) = queue.next(view.as_ref())? else {
                return Ok(self.upkeep.queue.advance(None, now));
            };
            let is_kept = mirror.cached_row(view.as_ref(), &queued)?.is_some();
            self.upkeep.queue.kept_count += u32::from(is_kept);
        }
        Ok(self.upkeep.queue.advance(Some(queue), now))
    }

    /// Deletes the next held objects if nothing needs them. Only the bin and readers should do so for long.
    fn check_held(&mut self, mirror: &mut Mirror, bucket: &Rc<Bucket>, now: Instant) -> Result<bool, Error> {
        let keys = mirror.next_paths(HELD, self.upkeep.held.position.as_deref())?;
        let may_delete = mirror
            .context
            .registrar
            .registry()
            .removal_hold(mirror.key.association)
            .is_none();
        for key in &keys {
            let object = bucket.remote(key, None);
            let row = mirror
                .rows
                .get(&row_key(mirror.key, HELD, key))?
                .filter(|row| !row.is_empty());
            let until_ms = row.map(|row| decode::<i64>(&row)).transpose()?;
            // The end of the mode does not wait a day for a copy that hardly ever arrives.
            let may_wait = !mirror.progress.is_fetching_back();
            let is_kept = (may_wait && until_ms > Some(trusted_clock::now().earliest_ms()))
                || bucket.unfinished.borrow().contains(key)
                || (bucket.is_needed(&object)? && BucketRule::KeepHeld.applies());
            let since = self.upkeep.unneeded.remove(key).unwrap_or_else(clock::monotonic);
            if may_delete && !is_kept {
                let rounds = mirror.context.rounds.get();
                if rounds.is_none_or(|rounds| rounds.flush(mirror.key.association, since)) {
                    self.delete_held(mirror, bucket, key.clone(), may_wait && until_ms.is_none());
                } else if self.upkeep.unneeded.len() < UNNEEDED_MAX_COUNT {
                    self.upkeep.unneeded.insert(key.clone(), since);
                }
                continue;
            }
            self.upkeep.held.kept_count += 1;
            for file in bucket.dependents(&object)? {
                let Some(path) = file.path.as_ref().map(ToString::to_string) else {
                    continue;
                };
                match mirror
                    .files
                    .below(&path)
                    .filter(|_| mirror.files.shows_file(&path, false))
                {
                    Some(path)
                        if mirror.missing.get(path).is_some()
                            || mirror.conflict(path)?.is_some()
                            || mirror.is_unanswered(path)?
                            || mirror.progress.bucket.removals.held().is_some()
                            || !mirror.has_room() => {}
                    Some(path) => mirror.look_at(path, Doubt::Existence, false)?,
                    None => bucket.request_content(file),
                }
            }
        }
        Ok(self.upkeep.held.advance(keys.last().cloned(), now))
    }

    /// Deletes a held object.
    ///
    /// With `may_appear`, the row of a missing one stays, because its copy may arrive late.
    fn delete_held(&mut self, mirror: &mut Mirror, bucket: &Rc<Bucket>, key: String, may_appear: bool) {
        let (bucket, row) = (Rc::clone(bucket), row_key(mirror.key, HELD, &key));
        let delete = async move {
            if may_appear && bucket.look(&key).await?.is_none() {
                return Ok(false);
            }
            // A power cut or the loss of the disk must not bring back a file that refers to the object.
            bucket.commit(bucket.source(), Command::All(Vec::new())).await?;
            bucket
                .context
                .wait_until_shipped(bucket.files.association)
                .await?;
            match bucket.target.store.delete(&location_of(&key)?).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(true),
                Err(error) => Err(TransferError::from(error)),
            }
        };
        self.upkeep.deletes_count += 1;
        mirror.spawn_in_bucket(delete, |state, mirror, result| {
            state.upkeep.deletes_count -= 1;
            match result {
                Ok(true) => mirror.rows.remove(row),
                Ok(false) => {
                    mirror
                        .rows
                        .put(row, encode(&(trusted_clock::stamp_ms() + UNANSWERED_MS))?);
                    Ok(())
                }
                Err(error) => {
                    state.upkeep.held.kept_count += FAILURE_ROWS;
                    mirror.note_background_failure(&error)
                }
            }
        });
    }

    /// Requests some evicted files that have left the directory, such as copies.
    ///
    /// After a change of the mode it requests all evicted files, and ends the mode once there is none.
    fn fetch_back(&mut self, mirror: &mut Mirror, bucket: &Rc<Bucket>, now: Instant) -> Result<(), Error> {
        let (client, association, is_ending) = (
            &mirror.context.client,
            mirror.key.association,
            mirror.progress.is_fetching_back(),
        );
        let (registry, usage) = (mirror.context.registrar.current(), client.usage(association)?);
        let directories = Vec::from_iter(bucket_directories(&registry, association).map(|(_, path)| path));
        let mut bytes = usage.files.evicted_bytes;
        if is_ending {
            bytes = bytes.saturating_add(usage.bin.evicted_bytes);
        } else {
            for directory in &directories {
                bytes = bytes.saturating_sub(client.usage_of(association, directory)?.evicted_bytes);
            }
        }
        let upkeep = &mut self.upkeep;
        if std::mem::replace(&mut upkeep.awaited_bytes, bytes) != bytes {
            upkeep.stalled = (0, now);
        }
        if bytes == 0 {
            upkeep.lost_count = 0;
        }
        if (bytes == 0 && !is_ending) || now < upkeep.stalled.1 {
            upkeep.next_search = Some(now + ROUND_PAUSE);
            return Ok(());
        }
        let is_wanted = move |file: &RemoteFile| {
            (is_ending && BucketRule::FetchBack.applies())
                || file
                    .path
                    .as_ref()
                    .is_some_and(|path| directories.iter().all(|top| path.strip_prefix(top).is_none()))
        };
        let is_stalled = upkeep.stalled.0 > 0;
        let [bucket, fetcher] = [bucket; 2].map(Rc::clone);
        let search = async move {
            let files = find_evicted(&bucket.context, &bucket.files, FETCHED_MAX_COUNT, is_wanted).await?;
            let lost = if is_stalled {
                bucket.count_lost(&files).await.ok()
            } else {
                None
            };
            Ok::<_, Error>((files, lost))
        };
        mirror.spawn_in_bucket(search, move |state, mirror, found| {
            let ((files, lost), upkeep, end) = (found?, &mut state.upkeep, clock::monotonic());
            upkeep.lost_count = lost.unwrap_or(upkeep.lost_count).min(files.len() as u64);
            upkeep.next_search =
                Some(end + ROUND_PAUSE + ((end - now) * SEARCH_REST_FACTOR).min(STALLED_PAUSE_MAX));
            if !(is_ending && files.is_empty()) {
                let count = upkeep.stalled.0.saturating_add(1);
                upkeep.stalled = (
                    count,
                    end + Backoff::new(ROUND_PAUSE, STALLED_PAUSE_MAX).delay_after(count),
                );
            }
            let may_end = is_ending
                && files.is_empty()
                && !mirror.has_open_outside_change()
                && !mirror.progress.phase().is_listing()
                && mirror.progress.conflicts == 0
                && mirror.next_paths(HELD, None)?.is_empty();
            // Only a search during which no step has run proves that no file needs the bucket.
            if std::mem::replace(&mut state.upkeep.is_draining, may_end) && may_end {
                mirror.progress.bucket = BucketProgress::default();
                mirror.progress.apply(Input::List);
            }
            files.into_iter().for_each(|file| fetcher.request_content(file));
            Ok(())
        });
        Ok(())
    }
}

impl Mirror {
    /// Returns true if an unanswered request may have changed the object of a path, or may still do so.
    pub(super) fn may_be_own_work(&self, path: &str) -> Result<bool, Error> {
        Ok(self.missing.get(path).is_some_and(|file| file.may_be_sent)
            || self.rows.get(&row_key(self.key, UNANSWERED, path))?.is_some())
    }

    /// Lets a last step look at a key. No refresh may have run since the arrival of a late request.
    fn end_unanswered(&mut self, path: &str) -> Result<(), Error> {
        self.look_at(path, Doubt::Existence, false)?;
        let pending = self.missing.get(path).cloned().unwrap_or_default();
        self.add_missing(
            path,
            MissingFile {
                may_be_sent: true,
                ..pending
            },
        )?;
        self.rows.remove(row_key(self.key, UNANSWERED, path))
    }

    fn next_paths(&self, letter: u8, after: Option<&str>) -> Result<Vec<String>, Error> {
        let rows = read_paths(
            self.context.client.view().as_ref(),
            (self.key, letter),
            after,
            STEP_MAX_COUNT,
            |_| Ok(()),
        )?;
        Ok(rows.into_iter().map(|(path, ())| path).collect())
    }

    /// Returns true if an object may have an outside change that no file has yet.
    ///
    /// An ordinary mirror would overwrite it, also after a step has failed.
    fn has_open_outside_change(&self) -> bool {
        let can_write = self.progress.bucket.refusal.is_none();
        let is_open = |file: &MissingFile| file.attempts == 0 || (can_write && !file.is_lost);
        self.missing.iter().any(|file| file.is_outside && is_open(file))
    }
}
