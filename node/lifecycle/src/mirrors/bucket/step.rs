//! Requests that make a file and its object equal, whichever has changed.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::metrics::{self, MirrorOutcome};
use filegrid_jobs::Turn;
use filegrid_jobs::rows::encode;
use filegrid_store::{ChangeSource, JobRecord, RemoteFile, StoreError};
use filegrid_targets::{ErrorCause, TargetError};
use filegrid_tree::{BinPolicy, Command, FileRow, RemoteContent, RemoveKind, TreePath};
use serde_json::json;

use super::decision::{Decision, Sides};
use super::journal::{Request, StepJournal};
use super::markers::is_marker;
use super::requests::Bucket;
use super::superseded::encode_report;
use crate::mirrors::missing_files::{Doubt, MissingFile};
use crate::mirrors::rows::{ObjectRow, REQUESTS, object_row, row_key};
use crate::mirrors::steps::unavailable;
use crate::object_info::{ObjectInfo, SeenObject, plain_etag};
use crate::upload::{FileToUpload, RequestRecord, TransferError, WriteGuard, has_sha256, upload};

/// Work on one path, which has its key for itself.
pub(super) struct Step {
    pub bucket: Rc<Bucket>,
    /// Path from the mirrored directory on.
    pub path: Arc<str>,
    pub full_path: TreePath,
    pub key: String,
    pub pending: MissingFile,
    /// The file; `None` if there is none.
    pub row: Option<FileRow>,
    /// Last agreement; see `Mirror::agreement`.
    pub agreed: Option<ObjectRow>,
    /// True if that object is an earlier version of a lost file. Only a new file replaces it.
    pub is_outdated: bool,
    /// Object of the path from which a cached file was moved.
    pub original: Option<RemoteContent>,
    /// True if a request of an earlier step may still arrive.
    pub was_unanswered: bool,
    /// Set if that holds for a request of this step.
    pub is_unanswered: Cell<bool>,
    pub journal: StepJournal,
    /// See [`Sides::repairs`].
    pub repairs: bool,
    /// Number of the present listing, and true unless it is the first one.
    pub listing: (u32, bool),
    pub parts_in_memory: usize,
    pub _turn: Turn,
}

/// Result of a step.
pub(super) enum Settled {
    /// The object with this entity tag has the content of the file. A HEAD request gives its time too.
    Equal(String, Option<i64>),
    /// There is neither a file nor an object.
    Absent,
    /// The object was deleted.
    Deleted,
    /// The file has followed an object of this size, or its delete.
    ///
    /// The row of the object is stored with that.
    Followed(Option<u64>),
    /// The file could not follow: its path has changed or cannot have it, or a refresh must come first.
    Skipped,
    /// Both sides stay until a user decides.
    Conflict(Box<ObjectInfo>),
    /// The outdated object still waits for that.
    Kept,
    /// The object must change, which the mirror has to record first.
    MustSend,
    /// The object is gone. A refresh decides if the file may follow.
    Vanished,
    /// The only content of the file is gone.
    Lost,
}

impl Step {
    /// Makes the requests.
    pub(super) async fn run(&self) -> Result<Settled, TransferError> {
        let remote = self.row.as_ref().and_then(FileRow::remote);
        let remote = remote.filter(|remote| remote.target == *self.bucket.target.id.as_bytes());
        let is_new = self.agreed.is_none()
            && self.pending.doubt == Doubt::Nothing
            && !self.pending.may_be_sent
            && self.journal.before.is_empty();
        let is_one_request = remote.is_none()
            && self.original.is_none()
            && self
                .row
                .as_ref()
                .is_some_and(|row| row.size <= self.bucket.target.part_bytes(row.size));
        let found = if is_new && is_one_request && self.bucket.guards_writes {
            None
        } else {
            self.bucket.look(&self.key).await?
        };
        let history = &self.bucket.history;
        let own = found
            .as_ref()
            .filter(|found| found.is_written_by(self.bucket.owner()));
        let own_version = own.and_then(|found| found.info.version);
        let sides = Sides {
            file: self.row.as_ref().map(|row| row.version),
            evicted: remote
                .as_ref()
                .filter(|remote| remote.key == self.key)
                .and_then(|remote| remote.etag.as_deref()),
            agreed: self
                .agreed
                .as_ref()
                .map(|agreed| (agreed.version, agreed.etag.as_str())),
            object: found.as_ref().map(|found| found.info.etag.as_str()),
            is_rewritten: found.as_ref().is_some_and(|found| self.is_rewritten(found)),
            is_own_work: match (&found, &self.row) {
                // No request of this `DATA` explains a version from a time that it lacks.
                (Some(_), _) => {
                    self.pending.may_be_sent && own_version.is_some_and(|version| !history.is_in_gap(version))
                }
                (None, Some(row)) => self.journal.before.may_have_deleted(row.version),
                (None, None) => false,
            },
            own_version,
            returned_at: history.returned_at,
            repairs: self.repairs,
        };
        // Content that is not at this key may be the last copy of its version.
        let bin = BinPolicy {
            keeps_deleted: sides.evicted.is_none(),
            keeps_replaced: sides.evicted.is_none(),
        };
        match (sides.decide(), found.as_ref()) {
            (Decision::Agree, None) => Ok(Settled::Absent),
            (Decision::Agree, Some(found)) => self.settle_with(found).await,
            (Decision::Compare, Some(found)) if self.has_same_content(found).await? => {
                self.settle_with(found).await
            }
            (Decision::Compare, Some(found)) if !sides.is_own_work => {
                Ok(Settled::Conflict(Box::new(found.info.clone())))
            }
            (Decision::Send, Some(_)) if self.is_outdated && self.row.is_none() => Ok(Settled::Kept),
            (Decision::Send | Decision::Compare, _) if self.pending.is_outside => Ok(Settled::MustSend),
            (Decision::Send | Decision::Compare, found) => self.send(found).await,
            (Decision::Remove, _) if !self.pending.may_remove => Ok(Settled::Vanished),
            (Decision::Follow, Some(found)) if self.finds_next_marker(found) => Ok(Settled::Skipped),
            (Decision::Follow | Decision::Remove, found) => self.follow(found, bin).await,
            (Decision::Lost, _) => Ok(Settled::Lost),
        }
    }

    /// Returns true if the delete of a marker has met that of the next batch.
    ///
    /// Only a refresh shows that marker after its files.
    fn finds_next_marker(&self, found: &SeenObject) -> bool {
        let is_listed = self.pending.is_outside || self.pending.listed_s > 0;
        self.row.is_none() && !is_listed && is_marker(&self.key, found.info.size)
    }

    /// Returns true if another program has written the agreed object again, which only its time shows.
    fn is_rewritten(&self, found: &SeenObject) -> bool {
        let is_later =
            |agreed: &ObjectRow| agreed.etag == found.info.etag && agreed.is_older_than(&found.meta);
        self.agreed.as_ref().is_some_and(is_later) && !found.is_written_by(self.bucket.owner())
    }

    /// Compares the bytes themselves. Other programs may keep the metadata of an object that they change.
    async fn has_same_content(&self, found: &SeenObject) -> Result<bool, TransferError> {
        let Some(row) = self.row.as_ref().filter(|row| row.size == found.info.size) else {
            return Ok(false);
        };
        match &row.sha256 {
            Some(sha256) => {
                let (location, etag) = (&found.meta.location, found.meta.e_tag.as_deref());
                let compared = has_sha256(&self.bucket.target, location, etag, sha256).await;
                // An object that has changed since its HEAD request must not delay the file for an hour.
                Ok(compared.map_err(|error| TargetError {
                    cause: if error.is_permanent() {
                        ErrorCause::Temporary
                    } else {
                        error.cause
                    },
                    ..error
                })?)
            }
            None if row.is_remote() => Ok(false),
            None => Err(TransferError::interrupted(
                "the checksum of the file is not computed yet",
            )),
        }
    }

    /// Replaces or deletes the object.
    async fn send(&self, found: Option<&SeenObject>) -> Result<Settled, TransferError> {
        let bucket = &self.bucket;
        let request = match (&self.row, &self.agreed) {
            (None, _) => Request::Delete,
            (Some(row), Some(agreed)) if agreed.version == row.version && !self.repairs => {
                Request::Repeat(row.version)
            }
            (Some(row), _) => Request::Write(row.version),
        };
        let guard = WriteGuard {
            replaced: found.map(|found| &found.meta),
            is_unanswered: &self.is_unanswered,
            has_progress: &bucket.has_progress,
            record: Some(self.record_of(request)?),
        };
        if let Some(found) = found {
            bucket.vacate(found).await?;
        }
        bucket.check_settings()?;
        let settled = match (&self.row, found) {
            (Some(row), _) => self.store(row, &guard).await?,
            (None, Some(found)) => {
                guard.send(bucket.target.guarded()?.delete(&found.meta)).await?;
                metrics::note_mirrored(MirrorOutcome::Deleted, 0);
                Settled::Deleted
            }
            (None, None) => Settled::Absent,
        };
        if let (Request::Repeat(version), None) = (request, found) {
            self.journal.answered.update(|open| open.after_repeat(version));
        }
        Ok(settled)
    }

    /// Returns the record of a request, with a report if a program may have taken the same version before.
    fn record_of(&self, request: Request) -> Result<RequestRecord<'_>, TransferError> {
        let mirror = self.bucket.job.key;
        let open = self.journal.before;
        let must_report = !self.repairs && open.must_report(request);
        let mut activities = Vec::new();
        if must_report {
            let reason = "the outcome of an earlier attempt is unknown, so the file is sent again and may arrive twice";
            let bytes = self.row.as_ref().map(|row| row.size);
            let facts = json!({"code": "repeated", "bytes": bytes, "reason": reason});
            encode_report(mirror, self.full_path.as_str(), facts, &mut activities);
        }
        let sent = open.with(request, must_report);
        self.journal.unanswered.set(sent);
        self.journal.answered.set(if must_report { sent } else { open });
        Ok(RequestRecord {
            events: (&self.bucket.context.events, mirror.association),
            row: (
                row_key(mirror, REQUESTS, &self.path),
                encode(&sent).map_err(unavailable)?,
            ),
            activities,
            is_stored: &self.journal.is_stored,
        })
    }

    /// Writes the object, by a copy if the bucket has the content.
    async fn store(&self, row: &FileRow, guard: &WriteGuard<'_>) -> Result<Settled, TransferError> {
        let bucket = &self.bucket;
        let file = FileToUpload {
            owner: bucket.owner(),
            path: Some(&self.full_path),
            row,
            parts_in_memory: self.parts_in_memory,
            guard: Some(guard),
        };
        let evicted = self
            .evicted_file()?
            .map(|file| file.remote)
            .filter(|remote| remote.target == *bucket.target.id.as_bytes());
        if let Some(original) = evicted.as_ref().or(self.original.as_ref()) {
            let seen = bucket
                .look(&original.key)
                .await?
                .filter(|seen| bucket.remote_of(seen) == *original);
            match seen {
                Some(seen) => match bucket
                    .copy(&seen, &self.key, file.attributes(&self.key), guard)
                    .await
                {
                    Err(TransferError::Target(error))
                        if !error.is_transient() && !self.is_unanswered.get() => {}
                    copied => {
                        let etag = copied?;
                        metrics::note_mirrored(MirrorOutcome::Copied, 0);
                        return self.settle(etag, None).await;
                    }
                },
                None if evicted.is_none() => {}
                None if self.evicted_file()?.is_some_and(|file| file.remote == *original) => {
                    return Ok(Settled::Lost);
                }
                // The step of another path has moved the content.
                None => return Err(TargetError::changed().into()),
            }
        }
        let etag = upload(&bucket.context, &bucket.target, &file, &self.key)
            .await?
            .etag
            .unwrap_or_default();
        metrics::note_mirrored(MirrorOutcome::Uploaded, row.size);
        bucket.has_progress.set(true);
        self.settle(plain_etag(&etag).to_owned(), None).await
    }

    /// Returns the file as it is now, if it is still this version, and evicted.
    fn evicted_file(&self) -> Result<Option<RemoteFile>, StoreError> {
        let Some(row) = self.row.as_ref().filter(|row| row.is_evicted()) else {
            return Ok(None);
        };
        let file = RemoteFile::find(
            self.bucket.context.client.view().as_ref(),
            self.bucket.files.association,
            &self.full_path,
        )?;
        Ok(file.filter(|file| file.row.version == row.version))
    }

    async fn settle_with(&self, found: &SeenObject) -> Result<Settled, TransferError> {
        let modified_s = self
            .bucket
            .stores_times()
            .then(|| found.meta.last_modified.timestamp());
        self.settle(found.info.etag.clone(), modified_s).await
    }

    /// Points an evicted file at the object of its own path, which has its content.
    async fn settle(&self, etag: String, modified_s: Option<i64>) -> Result<Settled, TransferError> {
        let own = self.bucket.remote(&self.key, Some(&etag));
        let is_safe = !self.was_unanswered && !self.is_unanswered.get();
        if let Some(file) = self.evicted_file()?.filter(|file| is_safe && file.remote != own) {
            // The agreement counts in any case. The old object is held while the file needs it.
            if let Err(error) = self.bucket.relocate(&file.remote, [&file], &own).await {
                tracing::debug!(%error, mirror = %self.bucket.files.mirror, "cannot point a file at its object yet");
            }
        }
        Ok(Settled::Equal(etag, modified_s))
    }

    /// Replaces or removes the file.
    async fn follow(&self, found: Option<&SeenObject>, bin: BinPolicy) -> Result<Settled, TransferError> {
        let (bucket, version) = (&self.bucket, self.row.as_ref().map(|row| row.version));
        let followed = if let Some(found) = found {
            let Some(file) = bucket.file_of(&found.meta, version) else {
                return Ok(Settled::Skipped);
            };
            bucket.adopt((&[file], &[]), bin, self.listing).await
        } else {
            let mut job = JobRecord::default();
            job.rows.push((object_row(bucket.job.key, &self.path), None));
            let source = ChangeSource {
                bin,
                job: Some(Arc::new(job)),
                ..bucket.source()
            };
            let what = RemoveKind::FileVersion(version.unwrap_or(0));
            bucket
                .commit(
                    source,
                    Command::Remove {
                        path: self.full_path.clone(),
                        what,
                    },
                )
                .await
        };
        match followed {
            Err(TransferError::Store(StoreError::Tree(_) | StoreError::Quota(_))) => Ok(Settled::Skipped),
            followed => followed.map(|()| Settled::Followed(found.map(|found| found.info.size))),
        }
    }
}
