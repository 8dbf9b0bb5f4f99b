//! A running mirror: a task that owns the state of one mirror.
//!
//! 1. Events tell which files and directories have changed (`reading.rs`). The mirror notes them as missing, together
//!    with its position in the events.
//! 2. For each missing file it compares the tree as it is now with the object that it knows, and lets the target do the
//!    rest (`steps.rs`). So a step can be repeated at any time.
//! 3. All changed rows are written together, before and after the requests for a file. A crash repeats only the
//!    requests since the last write.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::Registry;
use filegrid_files::events::RowBuffer;
use filegrid_store::{StoreError, log_of};
use filegrid_targets::TargetSettings;
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::future::{BoxFuture, pending};
use futures::stream::BoxStream;
use object_store::ObjectMeta;
use tokio::task::{JoinError, JoinSet, yield_now};
use tokio::time::{MissedTickBehavior, interval, sleep_until, timeout};
use uuid::Uuid;

use super::history::DataHistory;
use super::missing_files::{Doubt, MissingFile, MissingFiles};
use super::pace::Pace;
use super::progress::Progress;
use super::rows::{MirrorKey, ObjectRow, damaged, read_missing, read_progress, rows_of};
use super::settings::{MirrorMode, MirrorSettings, MirroredFiles, settings_of};
use super::shares::Shares;
use super::status::{MirrorRequest, SharedState, Snapshot};
use super::transfer::{Outcome, Transfer};
use super::upload::{Refusals, TransferError};
use crate::context::{StopSignal, StorageContext};

/// Interval of periodic work, such as the check if all files have to be compared again.
const TICK: Duration = Duration::from_secs(5);
/// Shortest interval between two writes to the log: more would wake the disk for each small file.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Pause after a failed write, for example because the disk is full.
const WRITE_RETRY: Duration = Duration::from_secs(1);
/// Shortest interval between two updates of the status while the mirror is busy.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// Missing files that wait for their turns. Beyond, the mirror reads no further changes.
const QUEUED_MAX_COUNT: usize = 256;
/// Bytes of changed rows at which a mirror waits until they are written.
const UNWRITTEN_MAX_BYTES: usize = 1 << 20;
/// Rows that are removed at a time.
const REMOVED_ROWS_MAX_COUNT: usize = 1000;
/// Interval at which a mirror notices that the recovery has searched its target.
const SEARCH_POLL: Duration = Duration::from_millis(250);
/// Time that a stop waits for requests in flight. Others are repeated after the start.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a stop waits for the log.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Result of a transfer.
pub(super) type Finished = (Transfer, Result<Outcome, TransferError>);
/// Result of a listing.
pub(super) type Listed = Vec<object_store::Result<ObjectMeta>>;

/// State of a running mirror.
pub(super) struct Mirror {
    pub(super) context: Arc<StorageContext>,
    pub(super) key: MirrorKey,
    pub(super) files: Arc<MirroredFiles>,
    pub(super) settings: MirrorSettings,
    pub(super) shares: Arc<Shares>,
    pub(super) state: Arc<SharedState>,
    pub(super) history: DataHistory,
    pub(super) rows: RowBuffer,
    pub(super) progress: Progress,
    pub(super) missing: MissingFiles,
    pub(super) pace: Pace,
    pub(super) refusals: Refusals,
    /// A version of the registry, and true if another association mirrors to the same place in it.
    pub(super) neighbour: Option<(u64, bool)>,
    pub(super) transfers: JoinSet<Finished>,
    /// Objects of the target, while it is listed.
    pub(super) listing: Option<BoxStream<'static, Listed>>,
    /// True if there may be events that the mirror has not read.
    pub(super) has_unread: bool,
    /// Sequence of the last event at the start.
    ///
    /// The files of earlier ones may have been copied before a crash.
    pub(super) last_event_at_start: u64,
    /// True if the mirror waits for the end of requests of others.
    pub(super) needs_share: bool,
    pub(super) last_error: String,
    pub(super) failing_since: Option<i64>,
    write: Option<BoxFuture<'static, Result<(), StoreError>>>,
    next_write: Instant,
    /// Encoded progress that was written last.
    written: Vec<u8>,
    next_status: Instant,
    oldest: Option<i64>,
    /// Number of recoveries whose files are being compared, or were.
    recoveries: u64,
}

impl Mirror {
    /// Loads the state of a mirror. A new one, or one with a new target, begins from nothing.
    pub(super) async fn open(
        context: Arc<StorageContext>,
        shares: Arc<Shares>,
        state: Arc<SharedState>,
    ) -> Result<Self, Error> {
        let (resource, home) = (Arc::clone(&state.started.resource), state.started.home);
        let key = MirrorKey::of(&resource);
        let (files, settings) = (MirroredFiles::new(&resource)?, settings_of(&resource)?);
        let association = key.association;
        // The log has noted this start then.
        context.wait_for_log(key.association).await?;
        let history = DataHistory::read(context.client.view().as_ref(), log_of(association, context.logs))?;
        let mut progress = read_progress(context.client.view().as_ref(), key)?.unwrap_or_default();
        let has_other_objects = |old: &MirrorSettings| {
            (old.target, old.prefix.trim_matches('/')) != (settings.target, settings.prefix.trim_matches('/'))
        };
        if progress.settings.as_ref().is_some_and(has_other_objects) {
            remove_rows(&context, key).await?;
            progress = Progress {
                relocated_start: context.jobs.started,
                ..Progress::default()
            };
        }
        let target = target_settings(&context.registrar.current(), key.association, settings.target);
        let has_same_address = match (&target, &progress.target) {
            (Some(target), Some(old)) => target.has_same_address(old),
            _ => true,
        };
        if !has_same_address {
            progress.relocated_start = context.jobs.started;
        }
        if progress.settings.is_none() {
            progress.cursor = context.events.enable(association).await?;
            progress.begin_listing(false);
        } else if progress.home != home || !has_same_address {
            // Another node may have changed the objects, or the target has others now.
            progress.checked_start = 0;
            progress.begin_listing(false);
        } else if progress.checked_start != context.jobs.started {
            let was_copy = progress
                .settings
                .as_ref()
                .is_some_and(|old| old.mode == MirrorMode::Copy);
            progress.begin_check(was_copy && settings.mode == MirrorMode::Copy);
        }
        // The settings may have changed, and a recovery may have added files meanwhile.
        progress.compare_again();
        progress.settings = Some(settings.clone());
        progress.root.clone_from(&resource.root);
        progress.home = home;
        progress.target = target.or(progress.target);
        let now = clock::monotonic();
        let events = context.events.clone();
        let mut mirror = Self {
            last_event_at_start: context.events.last(association)?,
            missing: load_missing(&context, key)?,
            rows: RowBuffer::new(Arc::new(move || events.view())),
            context,
            key,
            files: Arc::new(files),
            settings,
            shares,
            state,
            history: history.unwrap_or_default(),
            progress,
            pace: Pace::new(),
            refusals: Refusals::default(),
            neighbour: None,
            transfers: JoinSet::new(),
            listing: None,
            has_unread: true,
            needs_share: false,
            last_error: String::new(),
            failing_since: None,
            write: None,
            next_write: now,
            written: Vec::new(),
            next_status: now,
            oldest: None,
            recoveries: 0,
        };
        mirror.publish(now);
        Ok(mirror)
    }

    /// Copies files until the signal.
    pub(super) async fn run(mut self, mut stop: StopSignal) -> Result<(), Error> {
        let mut freed = self.shares.freed();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let (has_more, wake) = self.advance()?;
            let can_list = self.has_room();
            tokio::select! {
                biased;
                () = stop.stopped() => return self.close().await,
                _ = ticks.tick() => self.tick()?,
                written = next_of(self.write.as_mut()) => self.note_written(written)?,
                Some(finished) = self.transfers.join_next() => self.note_finished(finished)?,
                listed = next_listed(self.listing.as_mut()), if can_list => self.note_listed(listed)?,
                () = self.state.wake.notified() => self.note_wake()?,
                _ = freed.changed(), if self.needs_share => {}
                () = sleep_until(wake.into()) => {}
                // Others on this thread have their turns first.
                () = yield_now(), if has_more => {}
            }
        }
    }

    /// Does the next bounded part of the work.
    ///
    /// Returns true if it can continue at once, and otherwise the time at which it must.
    fn advance(&mut self) -> Result<(bool, Instant), Error> {
        let now = clock::monotonic();
        let mut wake = now + TICK;
        wake = wake.min(self.missing.make_due(now).unwrap_or(wake));
        let mut has_more = false;
        // Under old settings nothing is done: the supervisor is about to start the mirror again.
        let may_run =
            self.state.started.are_present(&self.context) && self.context.is_home(self.key.association);
        if self.follow_search()? {
            wake = wake.min(now + SEARCH_POLL);
        } else if may_run && self.pace.active_max_count(now) > 0 {
            if self.has_room() {
                has_more = self.read_changes()?;
            }
            has_more |= self.begin_steps(now)?;
        } else if let Some(end) = self.pace.paused_until().filter(|end| *end > now) {
            wake = wake.min(end);
        }
        self.begin_write(now, false)?;
        if self.write.is_none() && !self.rows.is_written() {
            wake = wake.min(self.next_write);
        }
        if self.transfers.is_empty() || now >= self.next_status {
            self.publish(now);
        }
        Ok((has_more, wake))
    }

    /// Returns true if there is room for further missing files.
    fn has_room(&self) -> bool {
        self.missing.queued_count() < QUEUED_MAX_COUNT && !self.is_behind()
    }

    /// Returns true if too many rows are not written yet.
    pub(super) fn is_behind(&self) -> bool {
        self.rows.changed_bytes() >= UNWRITTEN_MAX_BYTES
    }

    fn note_finished(&mut self, finished: Result<Finished, JoinError>) -> Result<(), Error> {
        let mut next = Some(finished);
        while let Some(finished) = next {
            let (transfer, result) = finished.map_err(|error| Error::Internal(error.to_string()))?;
            self.finish_step(transfer, result)?;
            next = self.transfers.try_join_next();
        }
        Ok(())
    }

    fn note_wake(&mut self) -> Result<(), Error> {
        self.has_unread = true;
        if self.state.take_request(MirrorRequest::ConfirmDeletes) {
            self.progress.safety_stop.confirm();
            self.progress.compare_again();
        }
        if self.state.take_request(MirrorRequest::Verify) {
            self.listing = None;
            self.progress.begin_listing(true);
        }
        if self.state.take_request(MirrorRequest::Overwrite) {
            self.progress.overwriting = Some(String::new());
        }
        if self.state.take_request(MirrorRequest::Recover) {
            self.request_search()?;
        }
        let recoveries = self.state.recoveries.load(Ordering::Acquire);
        if std::mem::replace(&mut self.recoveries, recoveries) != recoveries {
            self.progress.compare_again();
        }
        Ok(())
    }

    /// Does periodic work.
    fn tick(&mut self) -> Result<(), Error> {
        let now = clock::monotonic();
        self.has_unread = true;
        self.oldest = self.missing.oldest();
        if !self.progress.is_listing && self.progress.is_inspecting {
            self.progress.is_inspecting = self.missing.has_unexpected();
        }
        if self.progress.has_unlisted && self.missing.len() == 0 {
            self.progress.compare_again();
        }
        if self.progress.is_comparison_due(clock::now_ms()) {
            self.progress.begin_comparison();
        }
        let is_idle = self.missing.queued_count() == 0 && self.transfers.is_empty();
        if is_idle && self.progress.full.is_none() && self.progress.is_compared() {
            self.progress.safety_stop.caught_up();
            if self.missing.len() == 0 {
                self.progress.moves.clear();
            }
        }
        self.begin_write(now, true)
    }

    /// Stores an object that the target has now.
    pub(super) fn put_object(&mut self, path: &str, object: &ObjectRow) -> Result<(), Error> {
        self.remove_object(path)?;
        self.progress.objects += 1;
        self.progress.bytes += object.size;
        self.rows.put(self.key.object(path), object.encode());
        Ok(())
    }

    /// Removes an object that the target no longer has.
    pub(super) fn remove_object(&mut self, path: &str) -> Result<(), Error> {
        self.remove_conflict(path)?;
        if let Some(object) = self.object(path)? {
            self.progress.objects = self.progress.objects.saturating_sub(1);
            self.progress.bytes = self.progress.bytes.saturating_sub(object.size);
            self.rows.remove(self.key.object(path))?;
        }
        Ok(())
    }

    /// Returns the object of a path, if the mirror knows one.
    pub(super) fn object(&self, path: &str) -> Result<Option<ObjectRow>, Error> {
        let row = self.rows.get(&self.key.object(path))?;
        let invalid = || damaged(&"the row of an object is invalid");
        row.map(|row| ObjectRow::decode(&row).ok_or_else(invalid))
            .transpose()
    }

    /// Notes that the object of a path may differ from its file.
    pub(super) fn add_missing(&mut self, path: &str, change: MissingFile) -> Result<(), Error> {
        let row = encode(self.missing.add(path, change))?;
        self.rows.put(self.key.missing(path), row);
        Ok(())
    }

    /// Begins to write the changed rows. A position that has only skipped events waits for `is_tick`.
    fn begin_write(&mut self, now: Instant, is_tick: bool) -> Result<(), Error> {
        if self.write.is_some() || (now < self.next_write && !is_tick) || (self.rows.is_written() && !is_tick)
        {
            return Ok(());
        }
        self.progress.missing = self.missing.len();
        let progress = encode(&self.progress)?;
        if progress != self.written {
            self.rows.put(self.key.progress(), progress.clone());
            self.written = progress;
        }
        let rows = self.rows.take(usize::MAX);
        if !rows.is_empty() {
            let (events, association) = (self.context.events.clone(), self.key.association);
            let write = async move { events.write(association, rows).await };
            self.write = Some(Box::pin(write));
            self.next_write = now + WRITE_INTERVAL;
        }
        Ok(())
    }

    fn note_written(&mut self, result: Result<(), StoreError>) -> Result<(), Error> {
        self.write = None;
        self.rows.finish(result.is_ok());
        match result {
            Ok(()) => Ok(()),
            Err(StoreError::Fenced) => Err(Error::Fenced),
            // Metrics and the log already report the cause.
            Err(error) => {
                tracing::debug!(%error, mirror = %self.key.id, "cannot store the state of a mirror yet");
                self.next_write = clock::monotonic() + WRITE_RETRY;
                Ok(())
            }
        }
    }

    fn publish(&mut self, now: Instant) {
        self.next_status = now + STATUS_INTERVAL;
        self.progress.missing = self.missing.len();
        self.state.publish(Snapshot {
            progress: self.progress.clone(),
            oldest: self.oldest,
            last_error: self.last_error.clone(),
            failing_since: self.failing_since,
            recoveries: self.recoveries,
        });
    }

    /// Waits for requests in flight, and stores the state.
    async fn close(mut self) -> Result<(), Error> {
        let finished = async {
            while let Some(finished) = self.transfers.join_next().await {
                self.note_finished(finished)?;
            }
            Ok::<(), Error>(())
        };
        // Large uploads continue after the start.
        let finished = timeout(STOP_TIMEOUT, finished).await;
        finished.unwrap_or(Ok(()))?;
        let written = async {
            loop {
                self.begin_write(clock::monotonic(), true)?;
                if self.write.is_none() {
                    return Ok(());
                }
                let written = next_of(self.write.as_mut()).await;
                self.note_written(written)?;
            }
        };
        timeout(LAST_WRITE_TIMEOUT, written).await.unwrap_or(Ok(()))
    }
}

/// Returns the result of a future; never ends without one.
async fn next_of<T>(future: Option<&mut BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

/// Returns the next objects of a listing; `None` at its end. Never ends without a listing.
async fn next_listed(listing: Option<&mut BoxStream<'static, Listed>>) -> Option<Listed> {
    match listing {
        Some(listing) => listing.next().await,
        None => pending().await,
    }
}

fn encode(value: &impl serde::Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|error| Error::Internal(error.to_string()))
}

/// Returns the settings of a target, if it exists.
fn target_settings(registry: &Registry, association: AssociationId, target: Uuid) -> Option<TargetSettings> {
    let resource = registry.usable_resource(association, target)?;
    serde_json::from_str(&resource.settings).ok()
}

/// Loads the missing files. Before a crash, their objects may have been written or not.
fn load_missing(context: &StorageContext, key: MirrorKey) -> Result<MissingFiles, Error> {
    let mut files = read_missing(context.client.view().as_ref(), key, None, usize::MAX)?;
    // A moved file needs its old object, which otherwise could be deleted first.
    files.sort_by_key(|(_, file)| file.from.is_none());
    let mut missing = MissingFiles::default();
    let sources = files
        .iter()
        .filter_map(|(_, file)| Some((file.from.clone()?, file.since)));
    let sources: Vec<_> = sources.collect();
    for (path, mut file) in files {
        // A file that a listing has found gets no request before the mirror has looked at its object.
        file.may_be_sent |= file.doubt < Doubt::Version;
        file.doubt = file.doubt.max(Doubt::Existence);
        missing.add(&path, file);
    }
    for (path, since) in sources {
        if missing.get(&path).is_none() {
            missing.add(&path, MissingFile::doubted(since, Doubt::Existence));
        }
    }
    Ok(missing)
}

/// Removes all rows of a mirror.
pub(super) async fn remove_rows(context: &StorageContext, key: MirrorKey) -> Result<(), Error> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        // A scan over removed rows is slow until the tree is compacted, so it begins after them.
        let view = context.client.view();
        let rows = rows_of(view.as_ref(), key, after.as_deref(), REMOVED_ROWS_MAX_COUNT)?;
        drop(view);
        let Some(last) = rows.last() else {
            return Ok(());
        };
        after = Some(last.clone());
        let removed = rows.into_iter().map(|row| (row, None)).collect();
        context.events.write(key.association, removed).await?;
    }
}
