//! Steps of a mirror: decides what each missing file needs, and notes the results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, MirrorOutcome};
use filegrid_files::limits::EVENTS_STEP_TIMEOUT;
use filegrid_jobs::Turn;
use filegrid_store::StoreError;
use filegrid_targets::{OpenTarget, TargetError};
use filegrid_tree::{FileRow, TreePath, View};

use super::mirror::Mirror;
use super::missing_files::{Doubt, MissingFile};
use super::next_step::{NextStep, PathState};
use super::ownership::Expectation;
use super::pace::retry_pause;
use super::rows::{ConflictKind, ObjectRow, missing_row};
use super::settings::MirrorMode;
use super::transfer::{Operation, Outcome, Transfer};
use crate::object_info::{ObjectInfo, plain_etag};
use crate::object_key::object_key;
use crate::upload::TransferError;

/// Files with a problem that a mirror remembers. Others are found again by the next comparison.
const FAILED_MAX_COUNT: usize = 10_000;
/// Files that are looked at before others on the thread have their turns.
const STEPS_MAX_COUNT: usize = 64;
/// Parts of a large file that are sent at a time.
const PARTS_MAX_COUNT: u64 = 4;
/// Bytes of a large file in memory, unless a single part is longer.
const PARTS_MAX_BYTES: u64 = 64 << 20;
/// Longest pause of a file whose old object is still needed.
const NEEDED_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Next step for a file.
pub(super) enum Plan {
    /// The object is right, or there is none as it should be.
    Done,
    /// The file has to wait, for a reason that users see.
    Fail(String, Duration),
    /// Requests to the target are needed.
    Transfer(Operation, Option<Arc<str>>),
}

impl Mirror {
    /// Begins steps for the next missing files, as far as the limits allow.
    ///
    /// Returns true if more can follow at once.
    pub(super) fn begin_steps(&mut self, now: Instant) -> Result<bool, Error> {
        self.needs_turn = false;
        let end = clock::monotonic() + EVENTS_STEP_TIMEOUT;
        for _ in 0..STEPS_MAX_COUNT {
            if self.transfers.len() >= self.pace.active_max_count(now) || self.rows.is_full() {
                return Ok(false);
            }
            let Some((path, file)) = self.missing.next() else {
                return Ok(false);
            };
            // After a crash, the row tells that the target may have an object.
            if !self.rows.is_row_written(&missing_row(self.key, &path)) {
                self.missing.put_back(&path);
                return Ok(false);
            }
            let target = match self.context.targets.open(self.key.association, self.files.target) {
                Ok(target) => target,
                Err(error) => {
                    self.missing.put_back(&path);
                    self.note_failure(&error);
                    return Ok(false);
                }
            };
            if !self.begin_step(&path, &file, &target)? {
                self.missing.put_back(&path);
                self.needs_turn = true;
                return Ok(false);
            }
            if clock::monotonic() >= end {
                break;
            }
        }
        Ok(self.missing.queued_count() > 0)
    }

    /// Begins the step of a file. Returns false if the limits of all mirrors do not permit it yet.
    fn begin_step(
        &mut self,
        path: &Arc<str>,
        file: &MissingFile,
        target: &Arc<OpenTarget>,
    ) -> Result<bool, Error> {
        let view = self.context.client.view();
        let full_path = self.files.full_path(path);
        let row = self.mirrored_row(view.as_ref(), &full_path)?;
        let key = match object_key(&self.files.prefix, path) {
            Ok(key) => key,
            // Without a file there is nothing to store, and there cannot be an object.
            Err(_) if row.is_none() => return self.finish_file(path).map(|()| true),
            Err(error) => {
                self.fail_file(path, error.to_string(), Doubt::Nothing, retry_pause(1, true))?;
                return Ok(true);
            }
        };
        // A file that is gone again does not need the object from which it was moved.
        if row.is_none()
            && let Some(from) = self.missing.take_source(path)
        {
            self.missing.release(&from, false);
        }
        if self.is_bucket() {
            return self.begin_bucket_step(view.as_ref(), (path, file), row, key);
        }
        let expected = self.expectation(path, file)?;
        let (operation, from) =
            match self.plan(view.as_ref(), target, (path, file), row.as_ref(), &expected)? {
                Plan::Transfer(operation, from) => (operation, from),
                Plan::Done => return self.finish_file(path).map(|()| true),
                Plan::Fail(reason, pause) => {
                    self.fail_file(path, reason, Doubt::Nothing, pause)?;
                    return Ok(true);
                }
            };
        let size = row
            .as_ref()
            .filter(|_| operation == Operation::Upload)
            .map_or(0, |row| row.size);
        let Some((turn, parts_in_memory)) = self.take_turn(target, size) else {
            return Ok(false);
        };
        // Asked last, because each answer counts.
        let is_counted = operation == Operation::Delete { is_counted: true };
        let (now_ms, objects) = (clock::now_ms(), self.progress.objects);
        if is_counted && !self.progress.safety_stop.may_delete(now_ms, objects, path) {
            // The comparison after the confirmation finds it again.
            return self.finish_file(path).map(|()| true);
        }
        if !self.missing.begin(path, from.as_ref()) {
            return Ok(true);
        }
        let may_have_object = expected.known.is_some()
            || file.doubt != Doubt::Nothing
            || self.progress.is_listing
            || self.progress.has_unknown_objects
            || self.has_neighbour();
        let transfer = Transfer {
            context: Arc::clone(&self.context),
            target: Arc::clone(target),
            files: Arc::clone(&self.files),
            job: Arc::clone(&self.job),
            started: self.started.clone(),
            operation,
            path: Arc::clone(path),
            from,
            full_path: TreePath::from_walk(&full_path),
            row,
            key,
            expected: may_have_object.then_some(expected),
            searched_until: self.progress.searched_until,
            parts_in_memory,
            _turn: turn,
        };
        let run = async move {
            let result = transfer.run().await;
            (transfer, result)
        };
        self.spawn(run, |mirror, (transfer, result)| {
            mirror.finish_step(transfer, result)
        });
        Ok(true)
    }

    /// Returns the turn of a step that uploads `size` bytes, and its number of parts in memory.
    pub(super) fn take_turn(&self, target: &OpenTarget, size: u64) -> Option<(Turn, usize)> {
        let part_bytes = target.part_bytes(size);
        let parts = (PARTS_MAX_BYTES / part_bytes.max(1)).clamp(1, PARTS_MAX_COUNT);
        let bytes = usize::try_from(size.min(parts.saturating_mul(part_bytes))).unwrap_or(usize::MAX);
        Some((
            self.requests.try_take(self.key.association, bytes)?,
            usize::try_from(parts).unwrap_or(1),
        ))
    }

    fn has_neighbour(&mut self) -> bool {
        let (registrar, mirror) = (&self.context.registrar, &self.started.resource);
        let version = registrar.registry().version();
        self.neighbour.take_if(|(read_at, _)| *read_at != version);
        let find = || {
            (
                version,
                super::settings::has_neighbour(&registrar.current(), mirror),
            )
        };
        self.neighbour.get_or_insert_with(find).1
    }

    fn expectation(&self, path: &str, file: &MissingFile) -> Result<Expectation, Error> {
        let started = self.context.work.started;
        let is_checked = self.progress.checked_start == started;
        Ok(Expectation {
            known: self.object(path)?,
            conflict: self.conflict(path)?,
            may_be_sent: file.may_be_sent,
            is_unchecked: !is_checked || file.doubt == Doubt::Version,
            is_doubted: file.doubt == Doubt::Content,
            is_inherited: self.started.resource.created_at.unsigned_abs() < started / 1000
                && self.progress.relocated_start != started,
        })
    }

    /// Decides what makes the object of a path equal to its file.
    fn plan(
        &mut self,
        view: &dyn View,
        target: &OpenTarget,
        (path, file): (&Arc<str>, &MissingFile),
        row: Option<&FileRow>,
        expected: &Expectation,
    ) -> Result<Plan, Error> {
        if row.is_none() && expected.conflict == Some(ConflictKind::OtherOwner) {
            self.progress.has_unknown_objects = true;
            return self.remove_object(path).map(|()| Plan::Done);
        }
        let state = PathState {
            file: row.map(|row| row.version),
            object: expected.known.as_ref().map(|object| object.version),
            doubt: file.doubt,
            is_held: expected.is_held(row.map(|row| row.version)),
            mode: self.settings.mode,
        };
        Ok(match (state.next_step(), row) {
            (NextStep::Nothing, _) | (NextStep::Store, None) => Plan::Done,
            (NextStep::Inspect, _) => Plan::Transfer(Operation::Inspect, None),
            (NextStep::Store, Some(row)) => self.plan_store(view, target, file, row)?,
            (NextStep::Delete, _) => self.plan_delete(view, (path, file), expected.known.as_ref())?,
        })
    }

    /// Decides if an object without a file is deleted now, and if the safety stop counts that.
    ///
    /// A directory that moves again before the mirror has followed leaves objects that no copy removes.
    pub(super) fn plan_delete(
        &self,
        view: &dyn View,
        (path, file): (&str, &MissingFile),
        object: Option<&ObjectRow>,
    ) -> Result<Plan, Error> {
        let delete = |is_counted| Plan::Transfer(Operation::Delete { is_counted }, None);
        let wait = |attempts| {
            let reason = "the file was moved, and its old object stays until the new one exists";
            Plan::Fail(reason.to_owned(), retry_pause(attempts, false))
        };
        let registry = self.context.registrar.registry();
        if let Some(reason) = registry.removal_hold(self.key.association) {
            return Ok(Plan::Fail(
                reason.to_owned(),
                retry_pause(file.attempts + 1, false),
            ));
        }
        if self.missing.is_source(path) {
            return Ok(wait(file.attempts + 1));
        }
        // An object that only may exist is not one of the mirror's number.
        let Some(object) = object.filter(|_| !file.is_moved) else {
            return Ok(delete(false));
        };
        let Some(moved) = self.moved_path(view, path, object.version)? else {
            return Ok(delete(true));
        };
        if self
            .object(&moved)?
            .is_some_and(|copy| copy.version == object.version)
        {
            return Ok(delete(false));
        }
        Ok(wait(self.missing.get(&moved).map_or(0, |file| file.attempts)))
    }

    /// Decides from where the target gets the content of a file.
    fn plan_store(
        &self,
        view: &dyn View,
        target: &OpenTarget,
        file: &MissingFile,
        row: &FileRow,
    ) -> Result<Plan, Error> {
        let upload = Plan::Transfer(Operation::Upload, None);
        let can_copy = target.can_copy(row.size);
        if file.is_copy_failed {
            return Ok(upload);
        }
        if let Some(from) = &file.from
            && let Some(source) = self.object(from)?.filter(|object| object.version == row.version)
            && let Ok(from_key) = object_key(&self.files.prefix, from)
            && self.conflict(from)?.is_none()
        {
            let is_free = self.mirrored_row(view, &self.files.full_path(from))?.is_none();
            let is_move = is_free && self.settings.mode == MirrorMode::Mirror;
            if can_copy || (is_move && target.can_rename()) {
                let copy = Operation::Copy {
                    from_key,
                    source: Some(source),
                    is_move,
                };
                return Ok(Plan::Transfer(copy, Some(Arc::from(from.as_str()))));
            }
        }
        let remote = row
            .remote()
            .filter(|remote| can_copy && remote.target == *target.id.as_bytes());
        let copy = remote.map(|remote| Operation::Copy {
            from_key: remote.key,
            source: None,
            is_move: false,
        });
        Ok(copy.map_or(upload, |copy| Plan::Transfer(copy, None)))
    }

    pub(super) fn object_of(&self, row: &FileRow, etag: &str) -> ObjectRow {
        ObjectRow {
            version: row.version,
            size: row.size,
            listing: self.progress.listing,
            etag: plain_etag(etag).to_owned(),
        }
    }

    /// Notes the result of the requests for a file.
    pub(super) fn finish_step(
        &mut self,
        transfer: Transfer,
        result: Result<Outcome, TransferError>,
    ) -> Result<(), Error> {
        let (path, from) = (&transfer.path, transfer.from.as_ref());
        self.missing.end(path, from);
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(error) => return self.fail_step(&transfer, &error),
        };
        self.note_success();
        let is_source_gone = matches!(outcome, Outcome::Stored { is_moved: true, .. });
        if let (Some(from), Operation::Copy { is_move: true, .. }) = (from, &transfer.operation) {
            self.note_source(from, is_source_gone)?;
        }
        let is_deleted = outcome == Outcome::Deleted;
        if transfer.operation == (Operation::Delete { is_counted: true }) && !is_deleted {
            self.progress.safety_stop.undo_delete();
        }
        let row = transfer.row.as_ref();
        match (outcome, row) {
            (Outcome::Stored { etag, .. }, Some(row)) => {
                self.refusals.note_accepted();
                if transfer.operation == Operation::Upload {
                    metrics::note_mirrored(MirrorOutcome::Uploaded, row.size);
                } else {
                    metrics::note_mirrored(MirrorOutcome::Copied, 0);
                }
                self.put_object(path, &self.object_of(row, &etag))?;
            }
            (Outcome::Equal(found), Some(row)) => self.put_object(path, &self.object_of(row, &found.etag))?,
            (Outcome::Stored { .. } | Outcome::Equal(_), None) => {}
            (Outcome::Deleted, _) => {
                metrics::note_mirrored(MirrorOutcome::Deleted, 0);
                self.remove_object(path)?;
            }
            (Outcome::Conflict(found, kind), _) => self.put_conflict((path, row), &found, kind)?,
            (Outcome::Absent, None) => self.remove_object(path)?,
            (Outcome::Absent, Some(_)) => {
                self.missing.repeat(path, Doubt::Nothing);
                return self.remove_object(path);
            }
            (Outcome::Different(found), _) => return self.note_different(&transfer, &found),
            (Outcome::NotCopied, _) => {
                self.missing.note_sent(path, true);
                self.missing.repeat(path, Doubt::Existence);
                return Ok(());
            }
            (Outcome::Needed(holder), _) => {
                let attempts = self.missing.get(path).map_or(0, |file| file.attempts) + 1;
                let pause = retry_pause(attempts, false).min(NEEDED_PAUSE_MAX);
                let reason = format!("the old object stays while {holder}");
                return self.fail_file(path, reason, Doubt::Nothing, pause);
            }
        }
        self.finish_requests(path, row)
    }

    /// Notes the state of the old object after the attempt to move it.
    fn note_source(&mut self, from: &str, is_gone: bool) -> Result<(), Error> {
        if is_gone {
            self.remove_object(from)?;
            // Its directory may have been moved back.
            if self.missing.get(from).is_some() || self.present_version(from)?.is_none() {
                return Ok(());
            }
        }
        let doubt = if is_gone { Doubt::Nothing } else { Doubt::Existence };
        let pending = self.missing.get(from).cloned();
        let pending = pending.unwrap_or_else(|| MissingFile::doubted(clock::now_ms(), doubt));
        self.add_missing(from, MissingFile { doubt, ..pending })
    }

    /// Notes an own object that differs from its file, which the next step replaces or deletes.
    fn note_different(&mut self, transfer: &Transfer, found: &ObjectInfo) -> Result<(), Error> {
        let expected = transfer
            .expected
            .as_ref()
            .filter(|expected| expected.is_known(found));
        let version = found.version.or_else(|| Some(expected?.known.as_ref()?.version));
        let file = transfer.row.as_ref().map(|row| row.version);
        let object = ObjectRow {
            version: version.filter(|version| Some(*version) != file).unwrap_or(0),
            size: found.size,
            listing: self.progress.listing,
            etag: found.etag.clone(),
        };
        self.missing.repeat(&transfer.path, Doubt::Nothing);
        self.put_object(&transfer.path, &object)
    }

    /// Removes a file after its requests, unless it has changed since `row`.
    ///
    /// If its directory was moved or deleted, the comparison of that has seen the object as it was before.
    pub(super) fn finish_requests(&mut self, path: &Arc<str>, row: Option<&FileRow>) -> Result<(), Error> {
        if self.present_version(path)? == row.map(|row| row.version) {
            return self.finish_file(path);
        }
        // The pause lets the moved file use the object before that is deleted.
        let reason = TransferError::Changed.to_string();
        self.fail_file(path, reason, Doubt::Nothing, retry_pause(1, false))
    }

    /// Returns the version of a file in the tree, if the mirror copies it.
    pub(super) fn present_version(&self, path: &str) -> Result<Option<u64>, Error> {
        let view = self.context.client.view();
        let row = self.mirrored_row(view.as_ref(), &self.files.full_path(path))?;
        Ok(row.map(|row| row.version))
    }

    /// Notes that the requests for a file have failed.
    fn fail_step(&mut self, transfer: &Transfer, error: &TransferError) -> Result<(), Error> {
        let path = &transfer.path;
        if transfer.operation == (Operation::Delete { is_counted: true }) {
            self.progress.safety_stop.undo_delete();
        }
        // A request without a response may have created the object.
        if transfer.row.is_some() && transfer.operation != Operation::Inspect {
            self.missing.note_sent(path, false);
        }
        self.retry_later(path, error, transfer.operation == Operation::Upload)
    }

    /// Pauses a file after a failure, or the whole mirror.
    pub(super) fn retry_later(
        &mut self,
        path: &Arc<str>,
        error: &TransferError,
        is_upload: bool,
    ) -> Result<(), Error> {
        metrics::note_mirrored(MirrorOutcome::Failed, 0);
        let attempts = self.missing.get(path).map_or(0, |file| file.attempts) + 1;
        let mut pause = retry_pause(attempts, error.is_permanent());
        match error {
            TransferError::Target(error) if error.is_target_wide() => {
                self.note_failure(error);
                // The pause of the whole mirror is enough.
                pause = retry_pause(1, false);
            }
            TransferError::Target(error) if error.is_refusal() && is_upload => {
                self.last_error.clone_from(&error.text);
                if self.refusals.note_refused() {
                    self.note_failure(error);
                }
            }
            TransferError::Store(StoreError::Fenced) => return Err(Error::Fenced),
            TransferError::Store(StoreError::Restoring { retry_after }) => pause = *retry_after,
            TransferError::Changed => pause = retry_pause(1, false),
            TransferError::Target(_) | TransferError::Store(_) => {}
        }
        self.fail_file(path, error.to_string(), Doubt::Existence, pause)
    }

    /// Removes a file that needs no further step, unless it has changed meanwhile.
    pub(super) fn finish_file(&mut self, path: &Arc<str>) -> Result<(), Error> {
        let from = self.missing.get(path).and_then(|file| file.from.clone());
        if self.missing.remove(path) {
            self.rows.remove(missing_row(self.key, path))?;
            if let Some(from) = from {
                let has_object = self.object(path)?.is_some() && self.conflict(path)?.is_none();
                self.missing.release(&from, has_object);
            }
        }
        Ok(())
    }

    /// Notes why a file is missing, and when it is tried again.
    pub(super) fn fail_file(
        &mut self,
        path: &Arc<str>,
        reason: String,
        doubt: Doubt,
        pause: Duration,
    ) -> Result<(), Error> {
        if self.missing.len() > FAILED_MAX_COUNT {
            self.progress.has_unlisted = true;
            self.progress.has_unknown_objects = true;
            self.missing.forget(path);
            return self.rows.remove(missing_row(self.key, path));
        }
        let retry_at = clock::monotonic() + pause;
        let Some(failed) = self.missing.fail(path, reason, doubt, retry_at) else {
            return Ok(());
        };
        let row = serde_json::to_vec(failed).map_err(|error| Error::Internal(error.to_string()))?;
        self.rows.put(missing_row(self.key, path), row);
        Ok(())
    }

    /// Notes that the target works.
    pub(super) fn note_success(&mut self) {
        self.context
            .targets
            .note_served(self.key.association, self.files.target);
        self.failing_since = None;
        self.last_error.clear();
        if self.pace.succeeded() {
            self.missing.retry_all();
        }
    }

    /// Notes that the whole target has failed.
    pub(super) fn note_failure(&mut self, error: &TargetError) {
        if self.failing_since.is_none() {
            let (association, mirror) = (self.key.association, self.key.id);
            tracing::info!(%association, %mirror, %error, "the target of a mirror fails; retrying");
            self.failing_since = Some(clock::now_ms());
        }
        self.last_error.clone_from(&error.text);
        self.awaits_repair = !self.may_log_in();
        self.pace.failed(clock::monotonic());
    }
}
