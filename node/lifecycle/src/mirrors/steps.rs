//! Steps of a mirror in any mode: gives each missing file its turn, and notes its success or failure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, MirrorOutcome};
use filegrid_files::limits::EVENTS_STEP_TIMEOUT;
use filegrid_jobs::Turn;
use filegrid_store::StoreError;
use filegrid_targets::{OpenTarget, TargetError};
use filegrid_tree::{FileRow, View};

use super::mirror::Mirror;
use super::missing_files::{Doubt, MissingFile};

use super::pace::retry_pause;
use super::rows::{ObjectRow, missing_row};

use crate::object_info::plain_etag;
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

/// Begins the step of a file in one mode. Returns false if the file has to wait.
pub(super) type BeginStep<'a> = dyn FnMut(&mut Mirror, DueFile<'_>) -> Result<bool, Error> + 'a;

/// Missing file whose turn has come.
pub(super) struct DueFile<'a> {
    pub view: &'a dyn View,
    pub target: &'a Arc<OpenTarget>,
    pub path: &'a Arc<str>,
    pub file: &'a MissingFile,
    /// Its row in the tree; `None` if the target must have no object.
    pub row: Option<FileRow>,
    /// Key of its object.
    pub key: String,
}

/// Next step for an object without a file.
pub(super) enum DeletePlan {
    /// The object is deleted, and the safety stop may count that.
    Now { is_counted: bool },
    /// The object stays for a time, for a reason that users see.
    Wait(String, Duration),
}

impl Mirror {
    /// Begins steps for the next missing files, as far as the limits allow.
    ///
    /// Returns true if more can follow at once.
    pub(super) fn begin_steps(&mut self, now: Instant, begin: &mut BeginStep<'_>) -> Result<bool, Error> {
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
            if !self.begin_step(&path, &file, &target, begin)? {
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
        begin: &mut BeginStep<'_>,
    ) -> Result<bool, Error> {
        let view = self.context.client.view();
        let row = self.mirrored_row(view.as_ref(), &self.files.full_path(path))?;
        let key = object_key(&self.files.prefix, path).map_err(|error| error.to_string());
        let key = key.and_then(|key| target.check_key(&key).map(|()| key).map_err(|error| error.text));
        let key = match key {
            Ok(key) => key,
            // Without a file there is nothing to store, and an object of this key may be that of another file.
            Err(_) if row.is_none() => {
                self.remove_object(path)?;
                return self.finish_file(path).map(|()| true);
            }
            Err(reason) => {
                self.fail_file(path, reason, Doubt::Nothing, retry_pause(1, true))?;
                return Ok(true);
            }
        };
        // A file that is gone again does not need the object from which it was moved.
        if row.is_none()
            && let Some(from) = self.missing.take_source(path)
        {
            self.missing.release(&from, false);
        }
        begin(
            self,
            DueFile {
                view: view.as_ref(),
                target,
                path,
                file,
                row,
                key,
            },
        )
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

    /// Decides if an object without a file is deleted now, and if the safety stop counts that.
    ///
    /// A directory that moves again before the mirror has followed leaves objects that no copy removes.
    pub(super) fn plan_delete(
        &self,
        view: &dyn View,
        (path, file): (&str, &MissingFile),
        object: Option<&ObjectRow>,
    ) -> Result<DeletePlan, Error> {
        let delete = |is_counted| DeletePlan::Now { is_counted };
        let wait = |attempts| {
            let reason = "the file was moved, and its old object stays until the new one exists";
            DeletePlan::Wait(reason.to_owned(), retry_pause(attempts, false))
        };
        let registry = self.context.registrar.registry();
        if let Some(reason) = registry.removal_hold(self.key.association) {
            return Ok(DeletePlan::Wait(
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

    /// Asks the safety stop if an object may be deleted. The answer counts as a delete.
    pub(super) fn may_delete(&mut self, path: &str) -> bool {
        let objects = self.progress.objects;
        self.progress
            .safety_stop
            .may_delete(clock::now_ms(), objects, path)
    }

    pub(super) fn object_of(&self, row: &FileRow, etag: &str) -> ObjectRow {
        ObjectRow {
            version: row.version,
            size: row.size,
            listing: self.progress.listing,
            etag: plain_etag(etag).to_owned(),
            modified_s: None,
        }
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
            if self.is_bucket() {
                self.forget_requests(path)?;
            }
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

pub(super) fn unavailable(error: Error) -> TransferError {
    StoreError::Unavailable(error.to_string()).into()
}
