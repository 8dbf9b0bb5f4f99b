//! Begins the step for a path of a one-way mirror, and notes its result.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, MirrorOutcome};
use filegrid_targets::OpenTarget;
use filegrid_tree::{FileRow, TreePath, View};

use super::OneWayState;
use super::next_step::{NextStep, PathState};
use super::ownership::Expectation;
use super::transfer::{Operation, Outcome, Transfer};
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::{Doubt, MissingFile};
use crate::mirrors::pace::retry_pause;
use crate::mirrors::rows::{ConflictKind, ObjectRow};
use crate::mirrors::settings::{self, MirrorMode};
use crate::mirrors::steps::{DeletePlan, DueFile};
use crate::object_info::ObjectInfo;
use crate::object_key::object_key;
use crate::upload::TransferError;

/// Longest pause of a file whose old object is still needed.
const NEEDED_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Next step for a file.
enum Plan {
    /// The object is right, or there is none as it should be.
    Done,
    /// The file has to wait, for a reason that users see.
    Fail(String, Duration),
    /// Requests to the target are needed.
    Transfer(Operation, Option<Arc<str>>),
}

impl OneWayState {
    /// Begins the step of a file. Returns false if the limits of all mirrors do not permit it yet.
    pub(in crate::mirrors) fn begin_step(
        &mut self,
        mirror: &mut Mirror,
        due: DueFile<'_>,
    ) -> Result<bool, Error> {
        let DueFile {
            view,
            target,
            path,
            file,
            row,
            key,
        } = due;
        let expected = mirror.expectation(path, file)?;
        let (operation, from) = match mirror.plan(view, target, (path, file), row.as_ref(), &expected)? {
            Plan::Transfer(operation, from) => (operation, from),
            Plan::Done => return mirror.finish_file(path).map(|()| true),
            Plan::Fail(reason, pause) => {
                mirror.fail_file(path, reason, Doubt::Nothing, pause)?;
                return Ok(true);
            }
        };
        let size = row
            .as_ref()
            .filter(|_| operation == Operation::Upload)
            .map_or(0, |row| row.size);
        let Some((turn, parts_in_memory)) = mirror.take_turn(target, size) else {
            return Ok(false);
        };
        // Asked last, because each answer counts.
        let is_counted = operation == Operation::Delete { is_counted: true };
        if is_counted && !mirror.may_delete(path) {
            // The comparison after the confirmation finds it again.
            return mirror.finish_file(path).map(|()| true);
        }
        if !mirror.missing.begin(path, from.as_ref()) {
            return Ok(true);
        }
        let may_have_object = expected.known.is_some()
            || file.doubt != Doubt::Nothing
            || mirror.progress.phase().is_listing()
            || mirror.progress.has_unknown_objects
            || self.has_neighbour(mirror);
        let transfer = Transfer {
            context: Arc::clone(&mirror.context),
            target: Arc::clone(target),
            files: Arc::clone(&mirror.files),
            job: Arc::clone(&mirror.job),
            started: mirror.started.clone(),
            operation,
            path: Arc::clone(path),
            from,
            full_path: TreePath::from_walk(&mirror.files.full_path(path)),
            row,
            key,
            expected: may_have_object.then_some(expected),
            history: Arc::clone(&mirror.history),
            searched_until: mirror.progress.searched_until,
            parts_in_memory,
            _turn: turn,
        };
        let run = async move {
            let result = transfer.run().await;
            (transfer, result)
        };
        mirror.spawn(run, |mirror, _, (transfer, result)| {
            mirror.finish_step(transfer, result)
        });
        Ok(true)
    }

    fn has_neighbour(&mut self, mirror: &Mirror) -> bool {
        let (registrar, resource) = (&mirror.context.registrar, &mirror.started.resource);
        let version = registrar.registry().version();
        self.neighbour.take_if(|(read_at, _)| *read_at != version);
        let find = || (version, settings::has_neighbour(&registrar.current(), resource));
        self.neighbour.get_or_insert_with(find).1
    }
}

impl Mirror {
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
            (NextStep::Delete, _) => match self.plan_delete(view, (path, file), expected.known.as_ref())? {
                DeletePlan::Now { is_counted } => Plan::Transfer(Operation::Delete { is_counted }, None),
                DeletePlan::Wait(reason, pause) => Plan::Fail(reason, pause),
            },
        })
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

    /// Notes the result of the requests for a file.
    fn finish_step(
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
            modified_s: None,
        };
        self.missing.repeat(&transfer.path, Doubt::Nothing);
        self.put_object(&transfer.path, &object)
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
}
