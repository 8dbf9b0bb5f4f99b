//! Stores, publishes and ends upload resources.
//!
//! Only the request that holds the [`UploadLock`](crate::UploadLock) of an upload changes it. But background
//! jobs end uploads too, and a change of an earlier request may still be queued after its client has disconnected. So
//! each command names the length that it continues.
//!
//! # Crash
//!
//! The change of the file and the ends of its upload and parts are in one batch of the log. After a crash there are all
//! or none, and the file has exactly one event.

use std::ops::ControlFlow;

use filegrid_base::{trusted_clock, uring};
use filegrid_tree::{AssociationId, Command, FileContent, Id, NewFile, Precondition, TreeError, TreePath};
use futures::channel::oneshot;

use super::commit::ChangePins;
use super::rules::{idempotency, shares};
use super::{ChangeId, ChangeSource, Committer, InlineBlob, Submission, check_link};
use crate::StoreError;
use crate::kv::KvBatch;
use crate::limits::{UPLOAD_PARTS_MAX_COUNT, UPLOAD_RESOURCES_MAX_COUNT};
use crate::log::WritePriority;
use crate::moves::owned_rows::with_prefix;
use crate::pins::PinSet;
use crate::resumable::{
    PublishedUpload, ResourceFacts, ResumableChange, UploadInfo, UploadResource, published_keys, resource_key,
};

/// Uploads that end in one step of the expiry: some 100 KiB of records.
const ENDED_MAX_COUNT: usize = 1000;
/// Rows that the expiry reads in one step: a millisecond.
const ROWS_STEP_COUNT: usize = 1000;
/// Time in which a client creates all parts of a file. A younger empty part is not abandoned.
const PARTS_CREATION_MS: i64 = 10_000;

/// A command for an upload resource.
#[derive(Debug, Clone)]
pub struct UploadCommand {
    /// ID of the upload and its stored length in bytes; `None` creates an upload.
    pub continued: Option<(Id, u64)>,
    /// Operation.
    pub op: UploadOp,
}

/// Operation on an upload resource.
#[derive(Debug, Clone)]
pub enum UploadOp {
    /// Store the content that was received so far.
    Store {
        /// Facts about the upload.
        info: UploadInfo,
        /// All received content.
        content: FileContent,
    },
    /// Publish the file, which ends the upload.
    Publish {
        /// Facts about the upload.
        info: UploadInfo,
        /// Complete content.
        content: FileContent,
        /// ID and length of each part whose extents the content has. They end too.
        parts: Vec<(Id, u64)>,
        /// The parts as the client has named them; empty without any.
        joined: String,
    },
    /// Store [content for a job](crate::StoreClient::hold), under the ID of the command.
    Hold(FileContent),
    /// End the upload, and forget a published one.
    End,
}

/// Result of a command for an upload resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UploadReply {
    /// ID of the upload.
    pub id: Id,
    /// Change that has published the file.
    pub change: Option<ChangeId>,
}

impl Committer {
    /// Commits a command for an upload resource. Returns when it is durable and applied.
    ///
    /// # Errors
    ///
    /// As for [`Committer::commit`]; [`TreeError::Stale`] if the upload does not have the given length.
    pub async fn commit_upload(
        &self,
        submission: Submission<UploadCommand>,
    ) -> Result<UploadReply, StoreError> {
        let Submission {
            association,
            source,
            command: UploadCommand { continued, op },
            inline_blobs,
            mut pins,
        } = submission;
        let id = match continued {
            Some((id, _)) => id,
            None => self.ids.borrow_mut().next_id()?,
        };
        let (key, length) = (resource_key(association, id), continued.map(|(_, length)| length));
        let mut reply = UploadReply { id, change: None };
        let stores_bytes = !matches!(op, UploadOp::End);
        if stores_bytes && self.disk.lacks_copies() {
            return Err(StoreError::TooFewCopies);
        }
        match op {
            UploadOp::Store { info, content } => {
                let now_ms = trusted_clock::stamp_ms();
                let upload = UploadResource::new((association, id), source.protocol, info, content, now_ms);
                let store = || self.store_upload(&upload, (&key, length), &source, &inline_blobs, &mut pins);
                let applied = self.when_fits(association, store).await?;
                applied.await.map_err(|_| StoreError::Fenced)?;
            }
            UploadOp::Publish {
                info,
                content,
                parts,
                joined,
            } => {
                let note = PublishedUpload {
                    time_ms: trusted_clock::stamp_ms(),
                    length: content.size,
                    metadata: info.metadata.clone(),
                    file: Some((info.path.clone(), 0)),
                    joined,
                    has_key: info.has_key,
                };
                let mut published = vec![ResumableChange::Published(key.clone(), note)];
                let part_keys = parts.iter().map(|(part, _)| resource_key(association, *part));
                published.extend(part_keys.map(ResumableChange::Ended));
                let command = publish(&info, content);
                let mut pins = ChangePins {
                    _large: pins,
                    published,
                    ..ChangePins::default()
                };
                let publish = || {
                    for (id, length) in continued.iter().chain(&parts) {
                        self.check_upload(association, &resource_key(association, *id), Some(*length))?;
                    }
                    self.submit(association, &source, &command, &inline_blobs, &mut pins)
                };
                let applied = self.when_fits(association, publish).await?;
                reply.change = Some(applied.await.map_err(|_| StoreError::Fenced)??);
            }
            UploadOp::Hold(content) => {
                // No expiry reaches this time.
                let held = UploadResource::new(
                    (association, id),
                    source.protocol,
                    UploadInfo::held(),
                    content,
                    i64::MAX,
                );
                let hold = || {
                    self.check_writable(WritePriority::Upload)?;
                    let changes = vec![ResumableChange::Stored(Box::new(held.clone()))];
                    self.append_resumable(
                        changes,
                        Vec::new(),
                        &inline_blobs,
                        &mut pins,
                        WritePriority::Upload,
                    )
                };
                let applied = self.when_ready(hold).await?;
                applied.await.map_err(|_| StoreError::Fenced)?;
                self.log.sync().await?;
            }
            UploadOp::End => {
                let end = || {
                    self.check_writable(WritePriority::Reclaim)?;
                    let changes = vec![ResumableChange::Ended(key.clone())];
                    self.append_resumable(changes, Vec::new(), &[], &mut pins, WritePriority::Reclaim)
                };
                let applied = self.when_ready(end).await?;
                applied.await.map_err(|_| StoreError::Fenced)?;
            }
        }
        if stores_bytes {
            self.wait_for_copies().await;
        }
        Ok(reply)
    }

    /// Appends the new state of an upload, whose row `key` had `length` bytes; `None` creates the upload.
    fn store_upload(
        &self,
        upload: &UploadResource,
        (key, length): (&[u8], Option<u64>),
        source: &ChangeSource,
        inline_blobs: &[InlineBlob],
        pins: &mut PinSet,
    ) -> Result<oneshot::Receiver<()>, StoreError> {
        let (association, size) = (upload.association, upload.row.size);
        let bytes = match length {
            // There must be room for the whole file before its first byte.
            None => upload.info.length.unwrap_or(size),
            Some(_) => size,
        };
        self.check_writable(WritePriority::Upload)?;
        let mut transaction = self.begin();
        idempotency::check_unused(&transaction, source.key.as_deref())?;
        self.check_upload(association, key, length)?;
        let mut changes = self.end_others(upload, length.is_none(), bytes)?;
        changes.push(ResumableChange::Stored(Box::new(upload.clone())));
        self.check_upload_quota(association, source, &changes)?;
        if let Some(used) = &source.key {
            idempotency::use_up(&mut transaction, used, None, Some((upload.id, size)))?;
        }
        let rows = transaction.into_rows();
        self.append_resumable(changes, rows, inline_blobs, pins, WritePriority::Upload)
    }

    /// Checks that an upload has the length that a command continues, or that a new one may be created.
    fn check_upload(
        &self,
        association: AssociationId,
        key: &[u8],
        length: Option<u64>,
    ) -> Result<(), StoreError> {
        let uploads = self.resumable_uploads.borrow();
        match length {
            Some(length) if uploads.get(key).is_some_and(|known| known.bytes == length) => Ok(()),
            Some(_) => Err(TreeError::Stale("the upload".to_owned()).into()),
            None if uploads.count_resources(association) >= UPLOAD_RESOURCES_MAX_COUNT => {
                Err(StoreError::TooManyUploads)
            }
            None => self.check_backlog(),
        }
    }

    /// Returns the changes that end other unfinished uploads of the same link.
    ///
    /// Otherwise whoever has the link could fill the disk with them. A share link has room for `bytes` more. A signed
    /// link has one upload, or the parts of one file: a part ends older ones if it needs their room.
    fn end_others(
        &self,
        upload: &UploadResource,
        is_new: bool,
        bytes: u64,
    ) -> Result<Vec<ResumableChange>, StoreError> {
        let (association, key) = (upload.association, upload.key());
        let Some(link) = &upload.info.link else {
            return Ok(Vec::new());
        };
        let uploads = self.resumable_uploads.borrow();
        if let Some(limits) = &link.share {
            return shares::make_share_room(&self.begin(), &uploads, association, link, limits, &key, bytes);
        }
        let (mut parts, mut ended) = (Vec::new(), Vec::new());
        for (other, known) in uploads.of_link(association, &link.id) {
            match &known.resource {
                _ if *other == key => {}
                Some(facts) if facts.is_part && upload.info.is_part() => {
                    parts.push((other, known, facts.length.max(known.bytes)));
                }
                _ if is_new => ended.push(ResumableChange::Ended(other.clone())),
                _ => {}
            }
        }
        let claimed: u128 = parts.iter().map(|(.., length)| u128::from(*length)).sum();
        let (mut count, mut total) = (parts.len(), claimed + u128::from(bytes));
        let fits = |count: usize, total: u128| {
            count < UPLOAD_PARTS_MAX_COUNT && link.max_bytes.is_none_or(|max| total <= u128::from(max))
        };
        for (other, known, length) in parts {
            let may_be_former = known.bytes > 0 || known.kept_at < upload.row.mtime - PARTS_CREATION_MS;
            if may_be_former && *other < key && !fits(count, total) {
                count -= 1;
                total -= u128::from(length);
                ended.push(ResumableChange::Ended(other.clone()));
            }
        }
        if fits(count, total) {
            Ok(ended)
        } else {
            Err(StoreError::ShareFull)
        }
    }

    /// Ends upload resources that can never be completed.
    ///
    /// Their signed link has ended, or `is_deleted` returns true because their creator or share link is gone. Reads a
    /// limited number after `cursor`, and sets that to the last one, or clears it at the end.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced.
    pub async fn end_hopeless_uploads(
        &self,
        cursor: &mut Vec<u8>,
        is_deleted: &dyn Fn(&ResourceFacts) -> bool,
    ) -> Result<(), StoreError> {
        let has_link_ended = |facts: &ResourceFacts| match (&facts.link, facts.signed_until_ms) {
            (Some(link), Some(until_ms)) => {
                let checked = check_link(self.rows.snapshot().as_ref(), facts.association, link);
                until_ms <= trusted_clock::now().earliest_ms()
                    || matches!(checked, Err(StoreError::LinkEnded))
            }
            _ => false,
        };
        let mut keys = Vec::new();
        {
            let (uploads, after) = (self.resumable_uploads.borrow(), std::mem::take(cursor));
            for (count, (key, facts)) in (1..=ROWS_STEP_COUNT).zip(uploads.resources_after(&after)) {
                if is_deleted(facts) || has_link_ended(facts) {
                    keys.push(key.clone());
                }
                if count == ROWS_STEP_COUNT {
                    cursor.clone_from(key);
                }
            }
        }
        self.end(keys).await
    }

    /// Ends upload resources for which `is_over` returns true. Returns true if more of them may remain.
    ///
    /// Its arguments are the association and the time of the last byte in Unix milliseconds.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced.
    pub async fn end_upload_resources(
        &self,
        is_over: &dyn Fn(AssociationId, i64) -> bool,
    ) -> Result<bool, StoreError> {
        let keys = {
            let uploads = self.resumable_uploads.borrow();
            uploads.find_expired_resources(
                &|association, at_ms| self.owns(association) && is_over(association, at_ms),
                ENDED_MAX_COUNT,
            )
        };
        let has_more = keys.len() >= ENDED_MAX_COUNT;
        self.end(keys).await?;
        Ok(has_more)
    }

    /// Removes notes about published uploads that age since before `oldest_ms`, in Unix milliseconds.
    ///
    /// Reads a limited number after `cursor`, and sets that to the last one, or clears it at the end.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub fn forget_published_uploads(&self, cursor: &mut Vec<u8>, oldest_ms: i64) -> Result<(), StoreError> {
        let is_over = |_: &[u8], value: &[u8]| {
            let note = PublishedUpload::decode(value);
            note.is_none_or(|note| note.ages_from_ms() < oldest_ms)
        };
        self.remove_rows(published_keys(self.number), cursor, &is_over)
    }

    /// Removes the notes about all published uploads of an association.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub async fn forget_uploads_of(&self, association: AssociationId) -> Result<(), StoreError> {
        let (mut prefix, mut cursor) = (published_keys(self.number).0, Vec::new());
        prefix.extend(association.as_bytes());
        loop {
            self.remove_rows(with_prefix(prefix.clone()), &mut cursor, &|_, _| true)?;
            if cursor.is_empty() {
                return Ok(());
            }
            uring::yield_now().await;
        }
    }

    /// Removes the rows of a range for which `is_over` returns true. Its arguments are key and value.
    ///
    /// Reads a limited number after `cursor`, and sets that to the last one, or clears it at the end.
    pub(super) fn remove_rows(
        &self,
        (mut from, end): (Vec<u8>, Vec<u8>),
        cursor: &mut Vec<u8>,
        is_over: &dyn Fn(&[u8], &[u8]) -> bool,
    ) -> Result<(), StoreError> {
        self.check_writable(WritePriority::Reclaim)?;
        if !cursor.is_empty() {
            from = std::mem::take(cursor);
            from.push(0);
        }
        let (mut batch, mut count) = (KvBatch::default(), 0);
        self.rows.snapshot().scan(&from, &end, &mut |key, value| {
            count += 1;
            if self.check_open_row(key).is_ok() && is_over(key, value) {
                batch.delete(key.to_vec());
            }
            if count < ROWS_STEP_COUNT {
                return ControlFlow::Continue(());
            }
            *cursor = key.to_vec();
            ControlFlow::Break(())
        })?;
        // The log does not have these removals. After a crash some rows may be back, until the next round.
        if !batch.entries.is_empty() {
            self.write_batch(batch)?;
        }
        Ok(())
    }
}

/// Returns the command that publishes the file of an upload.
fn publish(info: &UploadInfo, content: FileContent) -> Command {
    let path = TreePath::from_walk(&info.path);
    let file = NewFile {
        base: if info.takes_free_name() {
            // The root of an upload by a share link is the directory of the link.
            Precondition::numbered_below(&TreePath::from_walk(&info.root), &path)
        } else if info.is_new {
            Precondition::Absent
        } else {
            Precondition::Any
        },
        path,
        content,
        mtime: info.mtime,
    };
    Command::Publish {
        files: vec![file],
        make_parents: true,
    }
}
