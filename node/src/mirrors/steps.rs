//! Steps of a mirror: decides what each missing file needs, and notes the results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_tree::{FileRow, TreePath, View};

use super::mirror::Mirror;
use super::missing_files::{Doubt, MissingFile};
use super::next_step::{NextStep, PathState};
use super::object_key::object_key;
use super::pace::retry_pause;
use super::reading::plain_etag;
use super::rows::{ObjectRow, is_protected};
use super::settings::MirrorMode;
use super::transfer::{Operation, Outcome, Transfer};
use super::upload::TransferError;
use crate::clock;
use crate::error::Error;
use crate::metrics::{self, MirrorOutcome};
use crate::store::StoreError;
use crate::targets::{OpenTarget, TargetError};

/// Files with a problem that a mirror remembers. Others are found again by the next comparison.
const FAILED_MAX_COUNT: usize = 10_000;
/// Files that are looked at before others on the thread have their turns.
const STEPS_MAX_COUNT: usize = 64;
/// Parts of a large file that are sent at a time.
const PARTS_MAX_COUNT: u64 = 4;
/// Bytes of a large file in memory, unless a single part is longer.
const PARTS_MAX_BYTES: u64 = 64 << 20;
/// Pause of a file that waits until objects may be replaced again.
const PROTECTED_PAUSE: Duration = Duration::from_secs(60);

/// Next step for a file.
enum Plan {
    /// The object is right, or there is none as it should be.
    Done,
    /// The object is right, but the mirror did not know it.
    Adopt(ObjectRow),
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
        self.needs_share = false;
        for _ in 0..STEPS_MAX_COUNT {
            if self.transfers.len() >= self.pace.active_max_count(now) || self.is_behind() {
                return Ok(false);
            }
            let Some((path, file)) = self.missing.next() else {
                return Ok(false);
            };
            // After a crash, the row tells that the target may have an object.
            if !self.rows.is_row_written(&self.key.missing(&path)) {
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
                self.needs_share = true;
                return Ok(false);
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
        let (operation, from) = match self.plan(view.as_ref(), target, (path, file), row.as_ref(), &key)? {
            Plan::Transfer(operation, from) => (operation, from),
            Plan::Done => return self.finish_file(path).map(|()| true),
            Plan::Adopt(object) => {
                self.put_object(path, &object)?;
                return self.finish_file(path).map(|()| true);
            }
            Plan::Fail(reason, pause) => {
                self.fail_file(path, reason, Doubt::Nothing, pause)?;
                return Ok(true);
            }
        };
        let size = row.as_ref().map_or(0, |row| row.size);
        let part_bytes = target.part_bytes(size);
        let parts = (PARTS_MAX_BYTES / part_bytes.max(1)).clamp(1, PARTS_MAX_COUNT);
        let is_upload = operation == Operation::Upload;
        let bytes = if is_upload {
            size.min(parts.saturating_mul(part_bytes))
        } else {
            0
        };
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let Some(share) = self.shares.take(self.key.association, bytes) else {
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
        let transfer = Transfer {
            operation,
            path: Arc::clone(path),
            from,
            full_path: TreePath::from_walk(&full_path),
            row,
            key,
            parts_in_memory: usize::try_from(parts).unwrap_or(1),
            share,
        };
        let (context, target) = (Arc::clone(&self.context), Arc::clone(target));
        let association = *self.key.association.as_bytes();
        self.transfers.spawn(async move {
            let result = transfer.run(&context, association, &target).await;
            (transfer, result)
        });
        Ok(true)
    }

    /// Decides what makes the object of a path equal to its file.
    fn plan(
        &mut self,
        view: &dyn View,
        target: &OpenTarget,
        (path, file): (&Arc<str>, &MissingFile),
        row: Option<&FileRow>,
        key: &str,
    ) -> Result<Plan, Error> {
        let object = self.object(path)?;
        // Read from the same snapshot, so that it is set if a recovered file is there.
        let may_have_object = object.is_some() || file.doubt != Doubt::Nothing || file.from.is_some();
        if may_have_object && !self.progress.is_protected {
            self.progress.is_protected = is_protected(view, self.key.association, self.files.target)?;
        }
        let remote = row.and_then(FileRow::remote);
        let is_own = remote.is_some_and(|remote| remote.target == *target.id.as_bytes() && remote.key == key);
        let state = PathState {
            file: row.map(|row| row.version),
            is_own_content: is_own,
            object: object.as_ref().map(|object| object.version),
            doubt: file.doubt,
            is_protected: self.progress.is_protected,
            mode: self.settings.mode,
        };
        Ok(match (state.next_step(), row) {
            (NextStep::Nothing, _) => Plan::Done,
            (NextStep::Adopt, Some(row)) => Plan::Adopt(self.object_of(row, "")),
            (NextStep::Store, Some(row)) => self.plan_store(view, target, file, row)?,
            (NextStep::Compare, _) => Plan::Transfer(Operation::Compare, None),
            (NextStep::Inspect, _) => Plan::Transfer(Operation::Inspect, None),
            (NextStep::Wait, _) => {
                let reason =
                    "waits until the content of recovered files is back, which may need the old object";
                Plan::Fail(reason.to_owned(), PROTECTED_PAUSE)
            }
            (NextStep::Delete, _) => self.plan_delete(view, path, object.as_ref())?,
            (NextStep::Adopt | NextStep::Store, None) => Plan::Done,
        })
    }

    /// Decides if an object without a file is deleted now, and if the safety stop counts that.
    ///
    /// A directory that moves again before the mirror has followed leaves objects that no copy removes.
    fn plan_delete(&self, view: &dyn View, path: &str, object: Option<&ObjectRow>) -> Result<Plan, Error> {
        let delete = |is_counted| Plan::Transfer(Operation::Delete { is_counted }, None);
        // An object that only may exist is not one of the mirror's number.
        let Some(object) = object else {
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
        let attempts = self.missing.get(&moved).map_or(0, |file| file.attempts);
        let reason = "the file was moved, and its old object stays until the new one exists";
        Ok(Plan::Fail(reason.to_owned(), retry_pause(attempts, false)))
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
        if let Some(remote) = row.remote().filter(|_| can_copy)
            && remote.target == *target.id.as_bytes()
        {
            let from_key = remote.key;
            return Ok(Plan::Transfer(
                Operation::Copy {
                    from_key,
                    is_move: false,
                },
                None,
            ));
        }
        let Some(from) = &file.from else { return Ok(upload) };
        let has_content = self
            .object(from)?
            .is_some_and(|object| object.version == row.version);
        let Some(from_key) = object_key(&self.files.prefix, from).ok().filter(|_| has_content) else {
            return Ok(upload);
        };
        let is_free = self.mirrored_row(view, &self.files.full_path(from))?.is_none();
        let is_move = is_free && self.settings.mode == MirrorMode::Mirror && !self.progress.is_protected;
        if can_copy || (is_move && target.can_rename()) {
            let from = Arc::from(from.as_str());
            return Ok(Plan::Transfer(Operation::Copy { from_key, is_move }, Some(from)));
        }
        Ok(upload)
    }

    fn object_of(&self, row: &FileRow, etag: &str) -> ObjectRow {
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
        match (outcome, &transfer.row) {
            (Outcome::Stored { etag, is_moved }, Some(row)) => {
                let has_new_etag = !matches!(transfer.operation, Operation::Compare);
                if has_new_etag {
                    self.put_object(path, &self.object_of(row, &etag))?;
                }
                if let Some(from) = from.filter(|_| is_moved) {
                    self.remove_object(from)?;
                    // Its directory may have been moved back.
                    if self.missing.get(from).is_none() && self.present_version(from)?.is_some() {
                        let change = MissingFile {
                            since: clock::now_ms(),
                            ..MissingFile::default()
                        };
                        self.add_missing(from, change)?;
                    }
                }
                match transfer.operation {
                    Operation::Upload => metrics::note_mirrored(MirrorOutcome::Uploaded, row.size),
                    Operation::Copy { .. } => metrics::note_mirrored(MirrorOutcome::Copied, 0),
                    Operation::Delete { .. } | Operation::Inspect | Operation::Compare => {}
                }
                self.finish_requests(path, Some(row))
            }
            (Outcome::Deleted, _) => {
                metrics::note_mirrored(MirrorOutcome::Deleted, 0);
                self.remove_object(path)?;
                self.finish_requests(path, None)
            }
            (Outcome::Found(found), None) => {
                let object = ObjectRow {
                    version: found.version.unwrap_or_default(),
                    size: found.size,
                    listing: self.progress.listing,
                    etag: plain_etag(&found.etag).to_owned(),
                };
                self.put_object(path, &object)?;
                self.missing.repeat(path, Doubt::Nothing);
                Ok(())
            }
            (Outcome::Different, Some(_)) => {
                for path in std::iter::once(path).chain(from) {
                    self.remove_object(path)?;
                }
                self.missing.repeat(path, Doubt::Existence);
                Ok(())
            }
            // The object of a deleted file is not one of this mirror, so it stays.
            (Outcome::Different | Outcome::Stored { .. } | Outcome::Found(_), row) => {
                self.finish_requests(path, row.as_ref())
            }
        }
    }

    /// Removes a file after its requests, unless it has changed since `row`.
    ///
    /// If its directory was moved or deleted, the comparison of that has seen the object as it was before.
    fn finish_requests(&mut self, path: &Arc<str>, row: Option<&FileRow>) -> Result<(), Error> {
        if self.present_version(path)? == row.map(|row| row.version) {
            return self.finish_file(path);
        }
        // The pause lets the moved file use the object before that is deleted.
        let reason = TransferError::Changed.to_string();
        self.fail_file(path, reason, Doubt::Nothing, retry_pause(1, false))
    }

    /// Returns the version of a file in the tree, if the mirror copies it.
    fn present_version(&self, path: &str) -> Result<Option<u64>, Error> {
        let view = self.context.client.view();
        let row = self.mirrored_row(view.as_ref(), &self.files.full_path(path))?;
        Ok(row.map(|row| row.version))
    }

    /// Notes that the requests for a file have failed.
    fn fail_step(&mut self, transfer: &Transfer, error: &TransferError) -> Result<(), Error> {
        metrics::note_mirrored(MirrorOutcome::Failed, 0);
        let path = &transfer.path;
        if transfer.operation == (Operation::Delete { is_counted: true }) {
            self.progress.safety_stop.undo_delete();
        }
        let attempts = self.missing.get(path).map_or(0, |file| file.attempts) + 1;
        let mut pause = retry_pause(attempts, error.is_permanent());
        match error {
            TransferError::Target(error) if error.is_target_wide => {
                self.note_failure(error);
                // The pause of the whole mirror is enough.
                pause = retry_pause(1, false);
            }
            TransferError::Store(StoreError::Fenced) => return Err(Error::Fenced),
            TransferError::Store(StoreError::Restoring { retry_after }) => pause = *retry_after,
            TransferError::Changed => pause = retry_pause(1, false),
            TransferError::Target(_) | TransferError::Store(_) => {}
        }
        // A request without a response may have created the object.
        self.fail_file(path, error.to_string(), Doubt::Existence, pause)
    }

    /// Removes a file that needs no further step, unless it has changed meanwhile.
    fn finish_file(&mut self, path: &Arc<str>) -> Result<(), Error> {
        if self.missing.remove(path) {
            self.rows.remove(self.key.missing(path))?;
        }
        Ok(())
    }

    /// Notes why a file is missing, and when it is tried again.
    fn fail_file(
        &mut self,
        path: &Arc<str>,
        reason: String,
        doubt: Doubt,
        pause: Duration,
    ) -> Result<(), Error> {
        if self.missing.len() > FAILED_MAX_COUNT {
            self.progress.has_unlisted = true;
            self.missing.forget(path);
            return self.rows.remove(self.key.missing(path));
        }
        let retry_at = clock::monotonic() + pause;
        let Some(failed) = self.missing.fail(path, reason, doubt, retry_at) else {
            return Ok(());
        };
        let row = serde_json::to_vec(failed).map_err(|error| Error::Internal(error.to_string()))?;
        self.rows.put(self.key.missing(path), row);
        Ok(())
    }

    /// Notes that the target works.
    pub(super) fn note_success(&mut self) {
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
        self.pace.failed(clock::monotonic());
    }
}
