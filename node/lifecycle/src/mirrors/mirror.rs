//! State of a running mirror that all modes share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_jobs::rows::{encode, remove_rows};
use filegrid_jobs::{Job, JobKey, RowBuffer, Turns};
use filegrid_store::Consumer;
use filegrid_targets::TargetSettings;
use filegrid_tree::{AssociationId, TreePath};
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use uuid::Uuid;

use super::bucket::BucketStatus;
use super::kind::{MirrorKind, StartedWith};
use super::missing_files::{Doubt, MissingFile, MissingFiles};
use super::pace::Pace;
use super::phase::Input;
use super::progress::Progress;
use super::round_gate::RoundGate;
use super::rows::{
    ObjectRow, damaged_object, missing_row, object_row, progress_row, read_missing, read_progress,
};
use super::settings::{MirrorMode, MirrorSettings, MirroredFiles, settings_of};
use super::status::Snapshot;
use super::task::ModeState;
use super::touched::TouchedPaths;
use crate::context::LifecycleContext;
use crate::history::DataHistory;
use crate::upload::Refusals;

/// Shortest interval between two writes to the log: more would wake the disk for each small file.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
/// Shortest interval between two updates of the status while the mirror is busy.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// Missing files that wait for their turns. Beyond, the mirror reads no further changes.
const QUEUED_MAX_COUNT: usize = 256;
/// The same limit for files that wait for their senders, or for earlier files.
pub(super) const DEFERRED_MAX_COUNT: usize = 2000;

/// Notes the result of concurrent work in the state of the mirror.
pub(super) type Finished = Box<dyn FnOnce(&mut Mirror, &mut ModeState) -> Result<(), Error>>;

/// State of a running mirror.
pub(super) struct Mirror {
    pub(super) context: Arc<LifecycleContext>,
    pub(super) key: JobKey,
    pub(super) files: Arc<MirroredFiles>,
    pub(super) settings: MirrorSettings,
    /// Limit of the requests of all mirrors.
    pub(super) requests: Arc<Turns>,
    pub(super) job: Arc<Job<MirrorKind>>,
    pub(super) started: StartedWith,
    pub(super) history: Arc<DataHistory>,
    pub(super) rows: RowBuffer,
    pub(super) progress: Progress,
    pub(super) missing: MissingFiles,
    pub(super) pace: Pace,
    pub(super) gate: RoundGate,
    pub(super) touched: TouchedPaths,
    pub(super) refusals: Refusals,
    pub(super) transfers: FuturesUnordered<LocalBoxFuture<'static, Finished>>,
    /// True if there may be events that the mirror has not read.
    pub(super) has_unread: bool,
    /// Sequence of the last event at the start.
    ///
    /// The files of earlier ones may have been copied before a crash.
    pub(super) last_event_at_start: u64,
    /// True if the mirror waits for the end of requests of others.
    pub(super) needs_turn: bool,
    pub(super) last_error: String,
    pub(super) failing_since: Option<i64>,
    /// True if a refused login had stopped the target at the last failure.
    pub(super) awaits_repair: bool,
    pub(super) next_write: Instant,
    /// Encoded progress that was written last.
    written: Vec<u8>,
    pub(super) next_status: Instant,
    pub(super) oldest: Option<i64>,
    /// Number of recoveries whose files are being compared, or were.
    recoveries: u64,
    /// Number of returned nodes after which the target was listed.
    late_contacts: u64,
}

impl Mirror {
    /// Loads the state of a mirror. A new one, or one with a new target, begins from nothing.
    pub(super) async fn open(
        kind: &MirrorKind,
        job: &Arc<Job<MirrorKind>>,
        started: StartedWith,
    ) -> Result<Self, Error> {
        let (context, resource) = (Arc::clone(&kind.context), Arc::clone(&started.resource));
        let (key, home) = (job.key, job.generation);
        let (files, settings) = (MirroredFiles::new(&resource)?, settings_of(&resource)?);
        let association = key.association;
        // The log has noted this start then.
        context.client.wait_for_log(key.association).await?;
        let history = DataHistory::of(context.client.view().as_ref(), association, context.logs)?;
        let mut progress = read_progress(context.client.view().as_ref(), key)?.unwrap_or_default();
        // The files of a bucket mirror's old directory were not deleted, so their objects must stay.
        let has_other_directory = |old: &MirrorSettings| {
            MirroredFiles::with_settings(association, key.id, &TreePath::from_walk(&progress.root), old)
                .is_ok_and(|old| old.directory != files.directory)
        };
        let has_other_objects = |old: &MirrorSettings| {
            (old.target, old.prefix.trim_matches('/')) != (settings.target, settings.prefix.trim_matches('/'))
                || (progress.bucket.is_active && has_other_directory(old))
        };
        if progress.settings.as_ref().is_some_and(has_other_objects) {
            remove_rows(&context.events, Consumer::Mirror, key).await?;
            progress = Progress::default();
            progress.relocated_start = context.work.started;
        }
        let target = target_settings(&context.registrar.current(), key.association, settings.target);
        let has_same_address = match (&target, &progress.target) {
            (Some(target), Some(old)) => target.has_same_address(old),
            _ => true,
        };
        if !has_same_address {
            progress.relocated_start = context.work.started;
            progress.bucket.note_new_address();
        }
        if context.registrar.registry().was_superseded(association) {
            // The other installation may have changed objects, as it may before a start.
            progress.checked_start = 0;
        }
        if progress.settings.is_none() {
            progress.cursor = context.events.enable(association).await?;
            progress.apply(Input::List);
        } else if progress.home != home || !has_same_address {
            // Another node may have changed the objects, or the target has others now.
            progress.checked_start = 0;
            progress.apply(Input::List);
        } else if progress.checked_start != context.work.started {
            let was_copy = progress
                .settings
                .as_ref()
                .is_some_and(|old| old.mode == MirrorMode::Copy);
            progress.begin_check(was_copy && settings.mode == MirrorMode::Copy);
        }
        if files.is_bucket || progress.bucket.is_active {
            // A run that was dropped may still have a commit in the queue.
            context.events.wait_for_writes(association).await?;
            progress.bucket.begin(progress.objects);
            progress.apply(Input::List);
        }
        // The settings may have changed, and a recovery may have added files meanwhile.
        progress.compare_again();
        progress.settings = Some(settings.clone());
        progress.root.clone_from(&resource.root);
        progress.home = home;
        progress.target = target.or(progress.target);
        let now = clock::monotonic();
        let mut mirror = Self {
            last_event_at_start: context.events.last(association)?,
            missing: load_missing(&context, key, progress.bucket.records_requests)?,
            touched: TouchedPaths::default(),
            gate: RoundGate::default(),
            late_contacts: 0,
            rows: RowBuffer::new(&context.events, key.association),
            context,
            key,
            files: Arc::new(files),
            settings,
            requests: Arc::clone(&kind.requests),
            job: Arc::clone(job),
            started,
            history: Arc::new(history),
            progress,
            pace: Pace::new(),
            refusals: Refusals::default(),

            transfers: FuturesUnordered::new(),

            has_unread: true,
            needs_turn: false,
            last_error: String::new(),
            failing_since: None,
            awaits_repair: false,
            next_write: now,
            written: Vec::new(),
            next_status: now,
            oldest: None,
            recoveries: job.status().recoveries,
        };
        mirror.note_interrupted()?;

        Ok(mirror)
    }

    pub(super) fn may_log_in(&self) -> bool {
        self.context
            .targets
            .may_log_in(self.key.association, self.files.target)
    }

    /// Returns true if there is room for further missing files.
    pub(super) fn has_room(&self) -> bool {
        self.missing.queued_count() < QUEUED_MAX_COUNT
            && self.missing.deferred_count() < DEFERRED_MAX_COUNT
            && !self.rows.is_full()
    }

    /// Runs work beside other work, and then passes its result to `finish`.
    pub(super) fn spawn<T: 'static>(
        &mut self,
        work: impl Future<Output = T> + 'static,
        finish: impl FnOnce(&mut Self, &mut ModeState, T) -> Result<(), Error> + 'static,
    ) {
        let finished = |result| -> Finished { Box::new(move |mirror, mode| finish(mirror, mode, result)) };
        self.transfers.push(Box::pin(work.map(finished)));
    }

    pub(super) fn note_events(&mut self) {
        self.has_unread = true;
        let recoveries = self.job.status().recoveries;
        if std::mem::replace(&mut self.recoveries, recoveries) != recoveries {
            self.progress.compare_again();
        }
    }

    /// Does periodic work.
    pub(super) fn tick(&mut self, mode: &mut ModeState) -> Result<(), Error> {
        let now = clock::monotonic();
        self.has_unread = true;
        self.oldest = self.missing.oldest().or(mode.backlog_since());
        // No target knows the primary, so a former primary may have sent one more request when it woke up.
        let late_contacts = self.context.registrar.registry().late_contacts();
        if std::mem::replace(&mut self.late_contacts, late_contacts) != late_contacts {
            mode.drop_listing();
            self.progress.begin_check(self.settings.mode == MirrorMode::Copy);
        }
        if self.progress.phase().is_inspecting() && !self.missing.has_unexpected() {
            self.progress.apply(Input::Inspected);
        }
        if self.progress.has_unlisted && self.missing.len() == 0 {
            self.progress.compare_again();
        }
        if self.progress.is_comparison_due(clock::now_ms()) {
            self.progress.apply(Input::Compare);
        }
        let is_idle = self.missing.queued_count() == 0 && self.transfers.is_empty();
        if is_idle && self.progress.full().is_none() && self.progress.is_compared() {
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
        self.rows.put(object_row(self.key, path), object.encode());
        Ok(())
    }

    /// Removes an object that the target no longer has.
    pub(super) fn remove_object(&mut self, path: &str) -> Result<(), Error> {
        self.touched.note(path);
        self.remove_conflict(path)?;
        if let Some(object) = self.object(path)? {
            self.progress.objects = self.progress.objects.saturating_sub(1);
            self.progress.bytes = self.progress.bytes.saturating_sub(object.size);
            self.rows.remove(object_row(self.key, path))?;
        }
        Ok(())
    }

    /// Returns the object of a path, if the mirror knows one.
    pub(super) fn object(&self, path: &str) -> Result<Option<ObjectRow>, Error> {
        let row = self.rows.get(&object_row(self.key, path))?;
        row.map(|row| ObjectRow::decode(&row).ok_or_else(damaged_object))
            .transpose()
    }

    /// Notes that the object of a path may differ from its file.
    pub(super) fn add_missing(&mut self, path: &str, change: MissingFile) -> Result<(), Error> {
        let row = encode(self.missing.add(path, change))?;
        self.rows.put(missing_row(self.key, path), row);
        Ok(())
    }

    /// Begins to write the changed rows. A position that has only skipped events waits for `is_tick`.
    pub(super) fn begin_write(&mut self, now: Instant, is_tick: bool) -> Result<(), Error> {
        if self.rows.is_writing()
            || (now < self.next_write && !is_tick)
            || (self.rows.is_written() && !is_tick)
        {
            return Ok(());
        }
        self.put_progress()?;
        if self.rows.begin_write(usize::MAX) {
            self.next_write = now + WRITE_INTERVAL;
        }
        Ok(())
    }

    pub(super) fn put_progress(&mut self) -> Result<(), Error> {
        self.progress.missing = self.missing.len();
        let progress = encode(&self.progress)?;
        if progress != self.written {
            self.rows.put(progress_row(self.key), progress.clone());
            self.written = progress;
        }
        Ok(())
    }

    pub(super) fn note_written(&self, result: Result<(), Error>) -> Result<(), Error> {
        match result {
            Ok(()) | Err(Error::Fenced) => result,
            // Metrics and the log already report the cause.
            Err(error) => {
                tracing::debug!(%error, mirror = %self.key.id, "cannot store the state of a mirror yet");
                Ok(())
            }
        }
    }

    pub(super) fn publish(&mut self, mode: &ModeState, now: Instant) {
        self.next_status = now + STATUS_INTERVAL;
        self.context
            .targets
            .note_bucket_mirror(self.key.id, self.is_bucket());
        self.progress.missing = self.missing.len();
        let snapshot = Snapshot {
            progress: self.progress.clone(),
            oldest: self.oldest,
            bucket: match mode {
                ModeState::OneWay(_) => BucketStatus::default(),
                ModeState::Bucket(state) => state.status.clone(),
            },
            last_error: self.last_error.clone(),
            failing_since: self.failing_since,
            recoveries: self.recoveries,
        };
        self.job.status().last = Some((self.started.clone(), snapshot));
    }
}

impl LifecycleContext {
    /// Tells the fence which mirrors have files that depend on their buckets, before these mirrors run.
    pub(crate) fn note_bucket_mirrors(&self) {
        let registry = self.registrar.current();
        for mirror in registry.resources() {
            // A mirror reports its unreadable rows itself.
            if mirror.kind == ResourceKind::Mirror
                && registry.is_home_node(mirror.association, self.node)
                && let Ok(Some(progress)) = read_progress(self.client.view().as_ref(), JobKey::of(mirror))
            {
                self.targets
                    .note_bucket_mirror(mirror.id, progress.bucket.is_active);
            }
        }
    }
}

/// Returns the settings of a target, if it exists.
fn target_settings(registry: &Registry, association: AssociationId, target: Uuid) -> Option<TargetSettings> {
    let resource = registry.usable_resource(association, target)?;
    serde_json::from_str(&resource.settings).ok()
}

/// Loads the missing files. Before a crash, their objects may have been written or not.
///
/// With `has_records`, a bucket mirror knows which of them it has sent.
fn load_missing(context: &LifecycleContext, key: JobKey, has_records: bool) -> Result<MissingFiles, Error> {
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
        file.may_be_sent |= file.doubt < Doubt::Version && !file.is_outside && !has_records;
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
