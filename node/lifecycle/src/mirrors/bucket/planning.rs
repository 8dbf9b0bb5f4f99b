//! Begins the step for a path of a bucket mirror, and notes its result.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_targets::ErrorCause;
use filegrid_tree::{FileRow, RemoteContent, TreePath};

use super::BucketState;
use super::decision::CHOSEN_ETAG;
use super::journal::{OpenRequests, StepJournal};
use super::requests::Bucket;
use super::step::{Settled, Step};
use super::superseded::Superseded;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::{Doubt, MissingFile};
use crate::mirrors::pace::retry_pause;
use crate::mirrors::rows::{ConflictKind, DIRECTORY, ObjectRow, REQUESTS, object_row, row_key};
use crate::mirrors::settings::MirrorMode;
use crate::mirrors::steps::{DeletePlan, DueFile};
use crate::object_key::object_key;
use crate::upload::TransferError;

impl BucketState {
    /// Begins the step of a file.
    ///
    /// Returns false if it must wait for a turn, or for the next write of the rows.
    pub(super) fn begin_step(&mut self, mirror: &mut Mirror, due: DueFile<'_>) -> Result<bool, Error> {
        let DueFile {
            view,
            path,
            file: pending,
            row,
            key,
            ..
        } = due;
        let Some(bucket) = self.bucket_for_step(mirror, path) else {
            return Ok(false);
        };
        let (known, full_path) = (mirror.object(path)?, mirror.files.full_path(path));
        let conflict = mirror.conflict(path)?;
        if !mirror.files.shows_file(&full_path, false)
            || (row.is_none() && mirror.settings.mode == MirrorMode::Copy)
        {
            // Other patterns or another mode delete nothing.
            mirror.remove_object(path)?;
            return mirror.finish_file(path).map(|()| true);
        }
        let is_same = known.as_ref().map(|known| known.version) == row.as_ref().map(|row| row.version);
        if is_same && pending.doubt == Doubt::Nothing {
            return mirror.finish_agreed(path, row.as_ref()).map(|()| true);
        }
        if let Some(row) = row.as_ref().filter(|_| !pending.is_outside && !is_same)
            && self.hold_back(mirror, view, (path, pending), row)?
        {
            return Ok(true);
        }
        let mut is_counted = false;
        if row.is_none() && !pending.is_outside && conflict.is_none() {
            match mirror.plan_delete(view, (path, pending), known.as_ref())? {
                DeletePlan::Wait(reason, pause) if !mirror.missing.awaits_lost(path) => {
                    return mirror
                        .fail_file(path, reason, Doubt::Nothing, pause)
                        .map(|()| true);
                }
                DeletePlan::Now { is_counted: true } => {
                    // A stop that has begun stays until its confirmation.
                    is_counted = (mirror.lacks_bin() || mirror.progress.safety_stop.held().is_some())
                        && bucket.dependents(&bucket.remote(&key, None))?.is_empty();
                }
                DeletePlan::Wait(..) | DeletePlan::Now { is_counted: false } => {}
            }
        }
        let size = row
            .as_ref()
            .filter(|_| !pending.is_outside)
            .map_or(0, |row| row.size);
        let Some((turn, parts_in_memory)) = mirror.take_turn(&bucket.target, size) else {
            return Ok(false);
        };
        if is_counted && !mirror.may_delete(path) {
            // The comparison after the confirmation finds it again.
            return mirror.finish_file(path).map(|()| true);
        }
        let from = pending
            .from
            .as_deref()
            .filter(|from| row.is_some() && *from != &**path)
            .map(Arc::<str>::from);
        if !mirror.missing.begin(path, from.as_ref()) {
            return Ok(true);
        }
        if !pending.is_outside && bucket.target.keeps_directories() {
            mirror.note_directories(path)?;
        }
        if let Some(row) = &row {
            self.sending.insert(Arc::clone(path), row.version);
        }
        let open = mirror.open_requests(path)?;
        let step = Step {
            original: mirror.original(&bucket, from.as_deref().zip(row.as_ref()))?,
            bucket,
            path: Arc::clone(path),
            full_path: TreePath::from_walk(&full_path),
            key,
            pending: MissingFile {
                is_outside: pending.is_outside || mirror.progress.bucket.refusal.is_some(),
                may_be_sent: mirror.may_be_own_work(path)?,
                ..pending.clone()
            },
            agreed: known
                .clone()
                .and_then(|known| mirror.agreement(known, conflict, open)),
            row,
            is_outdated: conflict == Some(ConflictKind::Outdated),
            was_unanswered: mirror.is_unanswered(path)?,
            is_unanswered: Cell::new(false),
            journal: StepJournal::new(open),
            repairs: mirror.repairs_objects() || (pending.doubt == Doubt::Content && !pending.may_remove),
            listing: (
                mirror.progress.listing,
                mirror.progress.bucket.refreshed_at.is_some() || known.is_some(),
            ),
            parts_in_memory,
            _turn: turn,
        };
        Self::spawn_step(mirror, step, known, from, is_counted);
        Ok(true)
    }

    /// Returns the bucket, unless a step for `path` must wait.
    fn bucket_for_step(&self, mirror: &Mirror, path: &str) -> Option<Rc<Bucket>> {
        // A step may store these rows by itself, and an older value must not follow.
        self.open
            .clone()
            .filter(|_| !self.upkeep.is_draining)
            .filter(|_| mirror.rows.is_row_written(&object_row(mirror.key, path)))
            .filter(|_| mirror.rows.is_row_written(&row_key(mirror.key, REQUESTS, path)))
    }

    /// Runs a step. `from` is the old path of a moved file; `is_counted` is for the safety stop.
    fn spawn_step(
        mirror: &mut Mirror,
        step: Step,
        known: Option<ObjectRow>,
        from: Option<Arc<str>>,
        is_counted: bool,
    ) {
        let run = async move {
            let result = step.run().await;
            (step, result)
        };
        mirror.spawn_in_bucket(run, move |state, mirror, (step, result)| {
            mirror.missing.end(&step.path, from.as_ref());
            state.sending.remove(&step.path);
            if is_counted && !matches!(result, Ok(Settled::Deleted)) {
                mirror.progress.safety_stop.undo_delete();
            }
            state.finish_step(mirror, &step, known.as_ref(), result)
        });
    }

    /// Notes the result of a step, before which the mirror has `known` an object.
    fn finish_step(
        &mut self,
        mirror: &mut Mirror,
        step: &Step,
        known: Option<&ObjectRow>,
        result: Result<Settled, TransferError>,
    ) -> Result<(), Error> {
        let (path, row) = (&step.path, step.row.as_ref());
        let is_unanswered = step.is_unanswered.get() && BucketRule::RecordUnanswered.applies();
        mirror.close_journal(path, &step.journal, is_unanswered)?;
        if is_unanswered {
            mirror.note_unanswered(path)?;
        }
        let is_refused = matches!(&result, Err(TransferError::Target(error)) if error.is_refusal());
        mirror
            .missing
            .note_refused(path, is_refused && !step.pending.is_outside);
        // These versions have reached the bucket, even if a client has replaced them meanwhile.
        let sent = row.filter(|_| matches!(result, Ok(Settled::Equal(..))));
        for version in known
            .map(|known| known.version)
            .into_iter()
            .chain(sent.map(|row| row.version))
        {
            mirror.rows.remove(Superseded::key(mirror.key, path, version))?;
        }
        let settled = match result {
            Ok(settled) => settled,
            Err(TransferError::Target(error))
                if error.cause == ErrorCause::Changed && step.pending.attempts == 0 =>
            {
                return mirror.fail_file(path, error.text, Doubt::Existence, Duration::ZERO);
            }
            Err(error) => {
                if is_refused {
                    self.next_probe.get_or_insert(
                        clock::monotonic() + retry_pause(step.pending.attempts.saturating_add(2), false),
                    );
                }
                return mirror.retry_later(path, &error, true);
            }
        };
        mirror.note_success();
        self.answered_at = self.answered_at.map(|_| clock::monotonic());
        mirror.refusals.note_accepted();
        mirror.missing.note_lost(path, matches!(settled, Settled::Lost));
        let pause = retry_pause(step.pending.attempts.saturating_add(1), false);
        match (settled, row) {
            (Settled::Equal(etag, modified_s), Some(row)) => {
                mirror.progress.bucket.has_written |= step.journal.is_stored.get();
                mirror
                    .missing
                    .note_arrived(path, step.pending.last_event, clock::now_ms());
                // Google lists the time of the last change of the metadata, which a HEAD request does not show.
                let object = ObjectRow {
                    modified_s: modified_s.map(|time| time.max(step.pending.listed_s)),
                    ..mirror.object_of(row, &etag)
                };
                mirror.put_object(path, &object)?;
            }
            (Settled::Absent | Settled::Deleted, _) | (Settled::Skipped | Settled::Equal(..), None) => {
                mirror.remove_object(path)?
            }
            // An eviction would find the other object again, and repeat this step without end.
            (Settled::Skipped, Some(_)) | (Settled::Kept, _) => return mirror.finish_requests(path, row),
            (Settled::Conflict(found), _) => {
                let agreed = step.agreed.as_ref().map(|agreed| agreed.version);
                if let Some(row) = row.filter(|row| Some(row.version) == agreed) {
                    mirror.note_delivered(path, row.version)?;
                }
                mirror.put_conflict((path, row), &found, ConflictKind::BothChanged)?
            }
            (Settled::Vanished, _) => {
                self.request_refresh(mirror, None)?;
                // A refresh misses only objects that it knows.
                if let Some(row) = row.filter(|_| known.is_none()) {
                    mirror.put_object(path, &mirror.object_of(row, ""))?;
                }
                return mirror.finish_requests(path, row);
            }
            (Settled::Followed(size), _) => {
                mirror.remove_conflict(path)?;
                mirror.count_followed(path, known.map(|known| known.size), size);
                // Its directory may have moved meanwhile.
                if mirror.present_version(path)? != mirror.object(path)?.map(|object| object.version) {
                    mirror.add_missing(path, MissingFile::doubted(clock::now_ms(), Doubt::Nothing))?;
                }
                return mirror.finish_file(path);
            }
            (Settled::MustSend, _) => {
                if let Some(refusal) = mirror.progress.bucket.refusal.clone() {
                    return mirror.fail_file(path, refusal, Doubt::Nothing, pause);
                }
                let pending = mirror.missing.get(path).cloned().unwrap_or_default();
                return mirror.add_missing(
                    path,
                    MissingFile {
                        is_outside: false,
                        ..pending
                    },
                );
            }
            (Settled::Lost, _) => {
                let reason = "the object with the only content of the file is gone: restore it in the bucket, \
                              or delete the file";
                return mirror.fail_file(path, reason.to_owned(), Doubt::Existence, pause);
            }
        }
        mirror.finish_agreed(path, row)
    }
}

impl Mirror {
    /// Returns true if no other program deletes objects.
    pub(super) fn repairs_objects(&self) -> bool {
        self.settings.refresh_seconds.is_none() || self.progress.is_fetching_back()
    }

    /// Returns the last agreement between a file and its object, from the row of that object.
    fn agreement(
        &self,
        known: ObjectRow,
        conflict: Option<ConflictKind>,
        open: OpenRequests,
    ) -> Option<ObjectRow> {
        if conflict.is_some_and(|kind| kind != ConflictKind::Outdated) {
            // The row describes the other object. The agreed one is gone, so no entity tag equals it.
            return Some(ObjectRow {
                version: open.delivered?,
                etag: String::new(),
                ..known
            });
        }
        // The time may come from another store.
        let modified_s = known.modified_s.filter(|_| !self.progress.bucket.distrusts_times);
        (!known.etag.is_empty()).then_some(ObjectRow { modified_s, ..known })
    }

    /// Notes the directories that an upload may create in the store, so that no refresh revives them.
    fn note_directories(&mut self, path: &str) -> Result<(), Error> {
        for (end, _) in path.match_indices('/') {
            let key = row_key(self.key, DIRECTORY, path.split_at(end).0);
            if self.rows.get(&key)?.is_none() {
                self.rows.put(key, Vec::new());
            }
        }
        Ok(())
    }

    /// Returns the object that a file had at the path from which it was moved.
    fn original(
        &self,
        bucket: &Bucket,
        moved: Option<(&str, &FileRow)>,
    ) -> Result<Option<RemoteContent>, Error> {
        let Some((from, row)) = moved else { return Ok(None) };
        let is_agreed = self.conflict(from)?.is_none();
        let object = self
            .object(from)?
            .filter(|object| is_agreed && object.version == row.version);
        Ok(object
            .zip(object_key(&self.files.prefix, from).ok())
            .map(|(object, key)| bucket.remote(&key, Some(&object.etag))))
    }

    fn finish_agreed(&mut self, path: &Arc<str>, row: Option<&FileRow>) -> Result<(), Error> {
        // A client may have recalled the file under its old path meanwhile.
        let present = self.mirrored_row(self.context.client.view().as_ref(), &self.files.full_path(path))?;
        if let Some(present) = present.filter(|present| !present.extents.is_empty()) {
            self.queue_for_eviction(path, present.version)?;
        }
        self.finish_requests(path, row)
    }

    /// Counts a change that has stored the row of an object by itself.
    pub(super) fn count_followed(&mut self, path: &str, old_size: Option<u64>, new_size: Option<u64>) {
        self.touched.note(path);
        let progress = &mut self.progress;
        progress.objects =
            (progress.objects + u64::from(new_size.is_some())).saturating_sub(old_size.is_some().into());
        progress.bytes = progress
            .bytes
            .saturating_add(new_size.unwrap_or(0))
            .saturating_sub(old_size.unwrap_or(0));
    }

    /// Ends a conflict as if only the object had changed.
    pub(in crate::mirrors) fn prefer_object(&mut self, path: &str, object: ObjectRow) -> Result<(), Error> {
        let version = self.present_version(path)?.unwrap_or(0);
        self.put_object(
            path,
            &ObjectRow {
                version,
                etag: CHOSEN_ETAG.to_owned(),
                ..object
            },
        )?;
        self.look_at(path, Doubt::Existence, false)
    }
}
