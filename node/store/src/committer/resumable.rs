//! Keeps, publishes and ends resumable uploads.
//!
//! The committer validates in log order what an upload builds on. A blob is removed with its last reference, so
//! nothing may be published or kept that refers to an upload which is about to end.

use std::sync::Weak;

use filegrid_base::trusted_clock;
use filegrid_tree::{
    AssociationId, Command, FileContent, Id, Precondition, Protocol, Row, TreeError, TreePath, keys, lookup,
};
use futures::channel::oneshot;

use super::commit::ChangePins;
use super::consumer_rows::{ConsumerRow, encode_row};
use super::queue::Queued;
use super::synced_uploads::mark_of;
use super::{Committer, InlineBlob, Submission};
use crate::StoreError;
use crate::log::{NewRecord, RecordKind, WritePriority};
use crate::pins::PinSet;
use crate::resumable::{self, IndexEntry, ResumableChange, ResumableUpload, UploadOwner};

/// Check of the keys of uploads that are about to end.
type KeysCheck<'a> = dyn Fn(&[Vec<u8>]) -> Result<(), StoreError> + 'a;

/// A command for the resumable upload of an account to a path.
#[derive(Debug, Clone)]
pub struct ResumableCommand {
    /// ID of the account.
    pub account: u64,
    /// Path of the file.
    pub path: TreePath,
    /// Operation.
    pub op: ResumableOp,
}

/// Operation on a resumable upload.
#[derive(Debug, Clone)]
pub enum ResumableOp {
    /// Keep the upload, replacing an earlier one.
    Keep {
        /// All received content, including that of the upload which it continues.
        content: FileContent,
        /// Version of the file at the path when the upload began; `None` if there was none.
        base: Option<u64>,
        /// ID of the upload that it continues.
        from: Option<Id>,
        /// For an `fsync`, a token that lives as long as the file is open.
        synced_by: Option<Weak<()>>,
    },
    /// Store an unconfirmed upload in the bin, if it fits without displacing an entry.
    KeepInBin {
        /// All received content.
        content: FileContent,
        /// Version of the file at the path, if the content has blobs of that file.
        base: Option<u64>,
        /// ID of the resumable upload, if the content has blobs of that upload.
        from: Option<Id>,
    },
    /// Publish the upload with the rest of its content.
    Publish {
        /// Complete content.
        content: FileContent,
        /// Version of the file at the path when the upload began; `None` if there was none.
        base: Option<u64>,
        /// ID of the upload that it continues.
        from: Id,
        /// Modification time in Unix milliseconds; the time of the change if `None`.
        mtime: Option<i64>,
    },
    /// End the upload, if there is one.
    End {
        /// ID of the upload that the client has open, and may discard although it is synced.
        own: Option<Id>,
    },
}

/// Returns the command that publishes content, unless the file has changed since version `base`.
fn publish_command(path: &TreePath, content: FileContent, base: Option<u64>, mtime: Option<i64>) -> Command {
    Command::Publish {
        files: vec![filegrid_tree::NewFile {
            path: path.clone(),
            content,
            base: base.map_or(Precondition::Absent, Precondition::Version),
            mtime,
        }],
        make_parents: false,
    }
}

impl Committer {
    /// Commits a command for a resumable upload. Returns when it is durable and applied.
    ///
    /// Returns false if there is no room to keep the upload, also if a quota leaves none.
    ///
    /// # Errors
    ///
    /// As for [`Committer::commit`]; [`TreeError::Stale`] if the file or the continued upload has changed.
    pub async fn commit_resumable(
        &self,
        submission: Submission<ResumableCommand>,
    ) -> Result<bool, StoreError> {
        let Submission {
            association,
            source,
            command: ResumableCommand { account, path, op },
            inline_blobs,
            mut pins,
        } = submission;
        match op {
            ResumableOp::Keep {
                content,
                base,
                from,
                synced_by,
            } => {
                let upload = self.new_upload(association, source.protocol, base, content)?;
                let keep = || {
                    self.check_writable(WritePriority::Upload)?;
                    let key = self.resolve_key(association, account, &path, Some(base), from)?;
                    let uploads = &self.resumable_uploads;
                    // The upload may build on the blobs of the file at its path.
                    let mut linked = upload.blobs();
                    let mut is_synced = synced_by.is_some();
                    if let Some(known) = uploads.borrow().get(&key) {
                        linked.retain(|blob| !known.blobs.contains(blob));
                        is_synced |= known.is_synced && from.is_some();
                    }
                    self.offloaded.check(&path.to_string(), &linked)?;
                    let owner = (association, account);
                    let evicted = uploads.borrow().find_evictions(&owner, &key, upload.row.size);
                    let Some(evicted) = evicted else { return Ok(None) };
                    let mut changes: Vec<_> = evicted.into_iter().map(ResumableChange::Ended).collect();
                    let mark = is_synced.then(|| mark_of(&source, &path));
                    changes.push(ResumableChange::Kept(
                        key,
                        upload.clone().with_mark(mark.as_ref()),
                    ));
                    self.check_upload_quota(association, &source, &changes)?;
                    self.check_rescued(changes.iter().map(ResumableChange::key), from)?;
                    let priority = WritePriority::Upload;
                    let applied =
                        self.append_resumable(changes, Vec::new(), &inline_blobs, &mut pins, priority)?;
                    let open_file = synced_by.clone().map(|file| (upload.id, file));
                    uploads.borrow_mut().open_files.extend(open_file);
                    Ok(Some(applied))
                };
                match self.when_fits(association, keep).await {
                    Ok(Some(applied)) => applied.await.map_err(|_| StoreError::Fenced)?,
                    Ok(None) | Err(StoreError::Quota(_)) => return Ok(false),
                    Err(error) => return Err(error),
                }
            }
            ResumableOp::KeepInBin { content, base, from } => {
                let is_current = || match from {
                    Some(_) => self
                        .resolve_key(association, account, &path, None, from)
                        .map(drop),
                    None => Ok(()),
                };
                let path = path.clone();
                let command = Command::KeepUnconfirmed { path, content, base };
                let submission = Submission {
                    association,
                    source,
                    command,
                    inline_blobs,
                    pins,
                };
                return Box::pin(self.keep_in_bin(submission, is_current)).await;
            }
            ResumableOp::Publish {
                content,
                base,
                from,
                mtime,
            } => {
                let command = publish_command(&path, content, base, mtime);
                let mut pins = ChangePins {
                    _large: pins,
                    ..ChangePins::default()
                };
                let publish = || {
                    let key = self.resolve_key(association, account, &path, None, Some(from))?;
                    pins.published = vec![ResumableChange::Ended(key)];
                    self.submit(association, &source, &command, &inline_blobs, &mut pins)
                };
                let reply = self.when_fits(association, publish).await?;
                drop(inline_blobs);
                reply.await.map_err(|_| StoreError::Fenced)??;
                self.wait_for_copies().await;
            }
            ResumableOp::End { own } => {
                self.check_writable(WritePriority::Reclaim)?;
                let key = self.resolve_key(association, account, &path, None, None)?;
                self.end_after(vec![key], &|keys| self.check_rescued(keys, own))
                    .await?;
            }
        }
        Ok(true)
    }

    /// Ends the uploads that no session has open, and that nobody will continue.
    ///
    /// These are the uploads of accounts for which `is_deleted` returns true, and those that were interrupted by
    /// `oldest_ms`. Synced replacements of files go to the bin at once, and leave their note.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced.
    pub async fn end_uploads(
        &self,
        is_deleted: &dyn Fn(&UploadOwner) -> bool,
        oldest_ms: i64,
    ) -> Result<(), StoreError> {
        let mut ownerless = Vec::new();
        let mut abandoned = Vec::new();
        for (key, owner, known) in self.resumable_uploads.borrow().closed() {
            if is_deleted(&owner) {
                ownerless.push(key.clone());
            } else if known.kept_at <= oldest_ms || (known.is_synced && known.base.is_some()) {
                abandoned.push((key.clone(), known.id));
            }
        }
        for (key, id) in abandoned {
            // A client may have begun another upload under that key meanwhile.
            let is_same = |known: &&IndexEntry| known.id == id && self.owns(known.association);
            let is_synced = self
                .resumable_uploads
                .borrow()
                .get(&key)
                .filter(is_same)
                .map(|known| known.is_synced);
            match is_synced {
                Some(true) => self.rescue(&key).await?,
                Some(false) => self.end(vec![key]).await?,
                None => {}
            }
        }
        // Their association may be gone too, and must not get a bin again.
        self.end_after(ownerless, &|_| Ok(())).await
    }

    /// Ends the uploads under some keys that still exist. Synced ones go to the bin.
    pub(super) async fn end(&self, keys: Vec<Vec<u8>>) -> Result<(), StoreError> {
        self.end_after(keys, &|keys| self.check_rescued(keys, None)).await
    }

    /// Works like [`Self::end`] once the keys pass `check`.
    async fn end_after(&self, keys: Vec<Vec<u8>>, check: &KeysCheck<'_>) -> Result<(), StoreError> {
        let known = |key: &&Vec<u8>| {
            self.resumable_uploads
                .borrow()
                .get(key)
                .is_some_and(|known| self.owns(known.association))
        };
        let end = || {
            let known: Vec<_> = keys.iter().filter(known).cloned().collect();
            check(&known)?;
            let changes: Vec<_> = known.into_iter().map(ResumableChange::Ended).collect();
            if changes.is_empty() {
                return Ok(None);
            }
            self.append_resumable(
                changes,
                Vec::new(),
                &[],
                &mut PinSet::default(),
                WritePriority::Reclaim,
            )
            .map(Some)
        };
        match self.when_ready(end).await? {
            Some(applied) => applied.await.map_err(|_| StoreError::Fenced),
            None => Ok(()),
        }
    }

    /// Returns the key of an upload after checking that the file and the upload are the expected ones.
    ///
    /// Reads the tree as it will be once all queued changes are applied.
    fn resolve_key(
        &self,
        association: AssociationId,
        account: u64,
        path: &TreePath,
        base: Option<Option<u64>>,
        from: Option<Id>,
    ) -> Result<Vec<u8>, StoreError> {
        let seen = self.begin();
        let stale = || StoreError::from(TreeError::Stale(path.to_string()));
        let name = path
            .name()
            .ok_or_else(|| TreeError::IsDirectory(path.to_string()))?;
        let above = path.parent().unwrap_or_default();
        let Some(Row::Dir(above)) = lookup(&seen, association, &above)? else {
            return Err(TreeError::NotFound(above.to_string()).into());
        };
        if let Some(base) = base {
            let mut row = Ok(None);
            let read = filegrid_tree::View::get(&seen, &keys::row(above.id, name), &mut |bytes| {
                row = Row::decode(bytes).map(Some);
            });
            read.map_err(TreeError::from)?;
            let version = match row? {
                Some(Row::Dir(_)) => return Err(TreeError::IsDirectory(path.to_string()).into()),
                Some(Row::File(row)) => Some(row.version),
                None => None,
            };
            if version != base {
                return Err(stale());
            }
        }
        let key = resumable::key(above.id, name, account);
        let known = self.resumable_uploads.borrow().get(&key).map(|known| known.id);
        if from.is_some() && from != known {
            return Err(stale());
        }
        Ok(key)
    }

    pub(super) fn new_upload(
        &self,
        association: AssociationId,
        protocol: Protocol,
        base: Option<u64>,
        content: FileContent,
    ) -> Result<ResumableUpload, StoreError> {
        Ok(ResumableUpload {
            id: self.ids.borrow_mut().next_id()?,
            association,
            base,
            row: resumable::content_row(protocol, content, trusted_clock::stamp_ms()),
        })
    }

    /// Appends changes of uploads to the current batch. The receiver resolves when they are applied.
    pub(super) fn append_resumable(
        &self,
        changes: Vec<ResumableChange>,
        rows: Vec<ConsumerRow>,
        inline_blobs: &[InlineBlob],
        pins: &mut PinSet,
        priority: WritePriority,
    ) -> Result<oneshot::Receiver<()>, StoreError> {
        for change in &changes {
            match change {
                ResumableChange::Kept(_, upload) => self.check_open(upload.association)?,
                other => self.check_open_row(&other.key())?,
            }
        }
        let payloads: Vec<_> = changes.iter().map(ResumableChange::encode).collect();
        let mut records: Vec<_> = inline_blobs.iter().map(InlineBlob::record).collect();
        records.extend(
            payloads
                .iter()
                .map(|change| NewRecord::new(RecordKind::Resumable, change)),
        );
        let row_payloads: Vec<_> = rows.iter().map(encode_row).collect();
        records.extend(
            row_payloads
                .iter()
                .map(|row| NewRecord::new(RecordKind::Consumer, row)),
        );
        let appended = self.log.append(&records, priority)?;
        for change in &changes {
            self.resumable_uploads.borrow_mut().note_queued(change);
        }
        let (done, applied) = oneshot::channel();
        let places = inline_blobs
            .iter()
            .map(|blob| blob.id)
            .zip(appended.places)
            .collect();
        let queued = Queued::Resumable {
            changes,
            rows,
            places,
            pins: std::mem::take(pins),
            done,
        };
        self.queue.push(appended.batch, queued);
        Ok(applied)
    }
}
