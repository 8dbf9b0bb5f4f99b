//! Requests to the target for one file.
//!
//! Before a request replaces or deletes an object, three things must hold: the object that is there now is the mirror's
//! (`ownership.rs`), nothing needs it (`holders.rs`), and the mirror still has the settings of its plan.

use std::sync::Arc;

use filegrid_jobs::{Job, Turn};
use filegrid_targets::OpenTarget;
use filegrid_tree::{FileRow, TreePath};
use object_store::ObjectStoreExt as _;

use super::ownership::{Expectation, FoundObject, Verdict, Writer};
use crate::context::LifecycleContext;
use crate::history::DataHistory;
use crate::holders::{AtTarget, Holder, find_holder};
use crate::mirrors::kind::{MirrorKind, StartedWith};
use crate::mirrors::rows::{ConflictKind, ObjectRow};
use crate::mirrors::settings::{MirroredFiles, may_share_place};
use crate::mirrors::steps::unavailable;
use crate::object_info::{ObjectInfo, ObjectOwner};
use crate::upload::{FileToUpload, TransferError, has_content_of, location_of, upload};

/// Requests that make an object equal to its file, or tell its state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Operation {
    /// Upload the file.
    Upload,
    /// Copy another object at the target that has the same content.
    Copy {
        /// Key of that object.
        from_key: String,
        /// That object as the mirror knows it; `None` for one of an archive.
        source: Option<ObjectRow>,
        /// True deletes it afterwards.
        is_move: bool,
    },
    /// Delete the object.
    Delete {
        /// True if the safety stop counts it.
        is_counted: bool,
    },
    /// Only look at the object.
    Inspect,
}

/// Result of such requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The object was written.
    Stored {
        /// Entity tag; empty if it is unknown.
        etag: String,
        /// True if the object from which it was moved is deleted.
        is_moved: bool,
    },
    /// The object had the content of the file already.
    Equal(ObjectInfo),
    /// The object was deleted.
    Deleted,
    /// The mirror has an object with other content there.
    Different(ObjectInfo),
    /// The mirror has no object there.
    Absent,
    /// The object stays until a user decides.
    Conflict(ObjectInfo, ConflictKind),
    /// The object stays while something needs it.
    Needed(Holder),
    /// The target has not copied the object, so the file has to be uploaded.
    NotCopied,
}

/// Work on one file, which runs beside that on others.
pub(super) struct Transfer {
    pub context: Arc<LifecycleContext>,
    pub target: Arc<OpenTarget>,
    pub files: Arc<MirroredFiles>,
    pub started: StartedWith,
    /// Job of the mirror, which has its present settings.
    pub job: Arc<Job<MirrorKind>>,
    pub operation: Operation,
    /// Path of the file from the mirrored directory on.
    pub path: Arc<str>,
    /// Path from which the file was moved, if its object is used.
    pub from: Option<Arc<str>>,
    /// Path in the association's tree.
    pub full_path: TreePath,
    /// The file; `None` if it was deleted.
    pub row: Option<FileRow>,
    /// Key of the object.
    pub key: String,
    /// Knowledge about that key; `None` if there surely is no object.
    pub expected: Option<Expectation>,
    pub history: Arc<DataHistory>,
    /// Version up to which a recovery has taken all objects that are newer than `DATA`.
    pub searched_until: u64,
    /// Parts of a large file that are in memory at a time.
    pub parts_in_memory: usize,
    /// Part of the limits of all mirrors, which it returns at its end.
    pub _turn: Turn,
}

impl Transfer {
    /// Makes the requests.
    pub(super) async fn run(&self) -> Result<Outcome, TransferError> {
        // A recovered file may have its content in an object that the mirror has never adopted.
        let is_held = self.expected.is_none() && self.holder(&self.key, None, false).await?.is_some();
        let unknown = is_held.then(Expectation::default);
        let mut replaced = None;
        if let Some(expected) = self.expected.as_ref().or(unknown.as_ref())
            && let Some(outcome) = self.check(expected, &mut replaced).await?
        {
            return Ok(outcome);
        }
        self.started.check(&self.job)?;
        match (&self.operation, &self.row) {
            (Operation::Upload, Some(row)) => self.upload(row, replaced.as_ref()).await,
            (
                Operation::Copy {
                    from_key,
                    source,
                    is_move,
                },
                Some(row),
            ) => match self.copy(row, from_key, source.as_ref(), *is_move).await {
                Err(TransferError::Target(error)) => {
                    tracing::debug!(%error, mirror = %self.files.mirror, "a target has not copied an object");
                    Ok(Outcome::NotCopied)
                }
                copied => copied,
            },
            (Operation::Delete { .. }, _) => self.delete(&self.key).await.map(|()| Outcome::Deleted),
            (Operation::Inspect, _) => Ok(Outcome::Absent),
            (Operation::Upload | Operation::Copy { .. }, None) => Err(TransferError::Changed),
        }
    }

    /// Looks at the object. Returns `None` if the operation may replace or delete it, and sets `replaced`.
    async fn check(
        &self,
        expected: &Expectation,
        replaced: &mut Option<ObjectInfo>,
    ) -> Result<Option<Outcome>, TransferError> {
        let is_inspection = self.operation == Operation::Inspect;
        let is_unseen = self.row.is_none() && expected.known.is_none() && !expected.may_be_sent;
        let found = match ObjectInfo::read(&self.target, &location_of(&self.key)?).await {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(self.row.is_none().then_some(Outcome::Absent)),
            // An object without a file that the mirror may not read is a foreign one.
            Err(error) if error.is_refusal() && is_unseen => return Ok(Some(Outcome::Absent)),
            // Credentials for a copy may allow no reading. The listing has then shown that nobody else writes here.
            Err(error) if error.is_refusal() && !is_inspection && !expected.is_unchecked => {
                return Ok(self.holder(&self.key, None, false).await?.map(Outcome::Needed));
            }
            // The mirror forgets the object of a deleted file, which it cannot identify.
            Err(error)
                if error.is_refusal()
                    && self.row.is_none()
                    && !expected.is_unchecked
                    && !expected.is_doubted =>
            {
                return Ok(Some(Outcome::Absent));
            }
            Err(error) => return Err(error.into()),
        };
        Ok(match self.judge(&found, expected).await? {
            Verdict::Equal => Some(Outcome::Equal(found)),
            Verdict::Conflict(kind) => Some(Outcome::Conflict(found, kind)),
            // Only a user's request lets the mirror delete objects that it has forgotten.
            Verdict::Own if is_unseen => {
                let is_kept = !expected.is_doubted || self.holder(&self.key, None, true).await?.is_some();
                Some(if is_kept {
                    Outcome::Absent
                } else {
                    Outcome::Different(found)
                })
            }
            Verdict::Own if is_inspection => Some(Outcome::Different(found)),
            Verdict::Foreign if is_inspection || self.row.is_none() => Some(Outcome::Absent),
            Verdict::Own | Verdict::Foreign => {
                let found = replaced.insert(found);
                self.holder(&self.key, Some(found), false)
                    .await?
                    .map(Outcome::Needed)
            }
        })
    }

    async fn judge(&self, found: &ObjectInfo, expected: &Expectation) -> Result<Verdict, TransferError> {
        let is_equal = match &self.row {
            Some(row) => self.is_equal(found, row, expected).await?,
            None => false,
        };
        let mut history = DataHistory::clone(&self.history);
        history.fill_until(self.searched_until);
        let found = FoundObject {
            info: found,
            writer: self.writer_of(found),
            has_metadata: self.target.has_metadata(),
            file: self.row.as_ref(),
            is_equal,
            expected,
            history: &history,
            full_history: &self.history,
            started: self.context.work.started,
            searched_until: self.searched_until,
        };
        Ok(found.verdict())
    }

    /// Returns true if an object has the content of the file. Without metadata, only reading it can tell.
    async fn is_equal(
        &self,
        found: &ObjectInfo,
        row: &FileRow,
        expected: &Expectation,
    ) -> Result<bool, TransferError> {
        let remote = row.remote();
        if remote.is_some_and(|remote| remote.target == *self.target.id.as_bytes() && remote.key == self.key)
        {
            // The content of a recovered file is verified when it comes back.
            let is_adopted = expected.conflict.is_none()
                && expected.is_known(found)
                && expected
                    .known
                    .as_ref()
                    .is_some_and(|known| known.version == row.version);
            let is_unchanged = self.target.has_metadata() || found.has_exact_mtime_of(row) || is_adopted;
            return Ok(found.may_have_content_of(row)
                && (is_unchanged || has_content_of(&self.target, row, &self.key).await?));
        }
        if self.target.has_metadata() {
            return Ok(found.is_of(row));
        }
        let is_outdated = expected.is_known(found) && self.operation != Operation::Inspect;
        let is_likely = expected.known.is_some() || expected.may_be_sent || found.has_mtime_of(row);
        Ok(found.size == row.size
            && row.has_crc32()
            && is_likely
            && !is_outdated
            && has_content_of(&self.target, row, &self.key).await?)
    }

    fn writer_of(&self, found: &ObjectInfo) -> Writer {
        let Some(owner) = found.owner else {
            return Writer::Predecessor;
        };
        let registry = self.context.registrar.current();
        match owner.mirror {
            _ if owner.association != self.files.association => Writer::Other,
            Some(mirror) if mirror == self.files.mirror => Writer::Mirror,
            Some(mirror) if may_share_place(&registry, &self.started.resource, mirror) => Writer::Other,
            Some(_) | None => Writer::Predecessor,
        }
    }

    async fn holder(
        &self,
        key: &str,
        found: Option<&ObjectInfo>,
        is_unseen: bool,
    ) -> Result<Option<Holder>, TransferError> {
        let object = AtTarget::Object {
            files: &self.files,
            key,
            unseen: is_unseen.then_some(&self.full_path),
            found,
        };
        let holder = find_holder(&self.context, self.files.association, object).await;
        holder.map_err(unavailable)
    }

    async fn upload(&self, row: &FileRow, replaced: Option<&ObjectInfo>) -> Result<Outcome, TransferError> {
        // Size and time are all that tells two contents apart at a target without metadata.
        let looks_unchanged = |old: &ObjectInfo| old.size == row.size && old.has_exact_mtime_of(row);
        let later = (!self.target.has_metadata() && replaced.is_some_and(looks_unchanged)).then(|| FileRow {
            mtime: row.mtime.saturating_add(1000),
            ..row.clone()
        });
        let row = later.as_ref().unwrap_or(row);
        let file = FileToUpload {
            owner: ObjectOwner {
                association: self.files.association,
                mirror: Some(self.files.mirror),
            },
            path: Some(&self.full_path),
            row,
            parts_in_memory: self.parts_in_memory,
            guard: None,
        };
        let uploaded = upload(&self.context, &self.target, &file, &self.key).await?;
        Ok(Outcome::Stored {
            etag: uploaded.etag.unwrap_or_default(),
            is_moved: false,
        })
    }

    /// Copies or moves an object. The old one stays until the new one was seen.
    async fn copy(
        &self,
        row: &FileRow,
        from_key: &str,
        source: Option<&ObjectRow>,
        is_move: bool,
    ) -> Result<Outcome, TransferError> {
        let (target, from, to) = (&self.target, location_of(from_key)?, location_of(&self.key)?);
        let has_content = |found: &ObjectInfo| {
            if target.has_metadata() {
                found.is_of(row)
            } else {
                found.size == row.size
            }
        };
        let known = Expectation {
            known: source.cloned(),
            ..Expectation::default()
        };
        let original = ObjectInfo::read(target, &from).await?;
        if !original.is_some_and(|found| has_content(&found) && (source.is_none() || known.is_known(&found)))
        {
            return Ok(Outcome::NotCopied);
        }
        let is_move = is_move && self.holder(from_key, None, false).await?.is_none();
        let is_renamed = is_move && target.can_rename();
        self.started.check(&self.job)?;
        if is_renamed {
            target.store.rename(&from, &to).await?;
        } else if target.can_copy(row.size) {
            target.store.copy(&from, &to).await?;
        } else {
            return Ok(Outcome::NotCopied);
        }
        let Some(copy) = ObjectInfo::read(target, &to).await?.filter(has_content) else {
            return Ok(Outcome::NotCopied);
        };
        // If this fails, the old object is deleted like that of a deleted file.
        let is_moved = is_renamed || (is_move && self.delete(from_key).await.is_ok());
        Ok(Outcome::Stored {
            etag: copy.etag,
            is_moved,
        })
    }

    async fn delete(&self, key: &str) -> Result<(), TransferError> {
        self.started.check(&self.job)?;
        match self.target.store.delete(&location_of(key)?).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
