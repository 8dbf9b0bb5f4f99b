//! Moves bytes that `fsync` has confirmed to the bin, unless their client publishes or removes them.
//!
//! Such bytes are a resumable upload with a mark. Whatever else would end that upload fails with
//! [`StoreError::Unrescued`], upon which [`Committer::when_ready`] rescues the bytes and tries again. So the rule holds
//! after a kill or a failover too, and needs no work at the end of a session.
//!
//! # Layout
//!
//! The mark is the [`Deletion`] of the upload's row: its path and its actor. The kind is that of an unconfirmed upload,
//! or the usual one if the association has no bin. Earlier releases ignore the mark.
//!
//! # Crash
//!
//! The entry of the bin, the event and the end of the upload are in one batch.

use std::sync::Arc;

use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_base::trusted_clock;
use filegrid_tree::{Command, Deletion, DeletionKind, FileContent, Id, Origin, Spare, TreePath, resolve};
use serde_json::json;

use super::activities::put_activities;
use super::commit::ChangePins;
use super::{ChangeSource, Committer};
use crate::StoreError;
use crate::log::WritePriority;
use crate::moves::owned_rows::invalid_upload;
use crate::resumable::{self, ResumableChange, ResumableUpload};

/// Returns the mark of bytes that a client syncs to a path.
pub(super) fn mark_of(source: &ChangeSource, path: &TreePath) -> Deletion {
    Deletion {
        time_ms: trusted_clock::stamp_ms(),
        actor: source.origin.as_deref().unwrap_or(Origin::system()).actor.clone(),
        path: path.to_string(),
        kind: if source.bin.keeps_deleted {
            DeletionKind::Spare(Spare::Unconfirmed)
        } else {
            DeletionKind::Usual
        },
    }
}

/// Returns the record of the event that tells where the bytes are.
fn report(key: &[u8], upload: &ResumableUpload, mark: &Deletion) -> Vec<u8> {
    let reason = match mark.kind {
        DeletionKind::Spare(_) => "the synced bytes were never published; restore them from the bin",
        _ => "the synced bytes were never published, and are lost because binDays is 0",
    };
    let facts =
        json!({"operation": "upload", "code": "unpublished", "bytes": upload.row.size, "reason": reason});
    let facts = facts.to_string();
    let client = EventClient {
        protocol: upload.row.protocol.name(),
        actor: mark.actor.kind(),
        name: mark.actor.name(),
        ..EventClient::SYSTEM
    };
    let activity = Activity {
        account: resumable::account(key),
        path: &mark.path,
        ..Activity::new(
            ActivityKind::TransferFailed,
            trusted_clock::stamp_ms(),
            client,
            &facts,
        )
    };
    let mut record = Vec::new();
    activity.encode(&mut record);
    record
}

impl Committer {
    /// Refuses to end or replace synced uploads, except `own`, until they are rescued.
    pub(super) fn check_rescued(
        &self,
        keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
        own: Option<Id>,
    ) -> Result<(), StoreError> {
        let uploads = self.resumable_uploads.borrow();
        for key in keys {
            let known = uploads.get(key.as_ref());
            let is_of_other = known.is_some_and(|known| known.is_synced && Some(known.id) != own);
            if is_of_other || uploads.is_syncing(key.as_ref()) {
                return Err(StoreError::Unrescued(key.as_ref().to_vec()));
            }
        }
        Ok(())
    }

    /// Moves a synced upload to the bin, and reports that. Does nothing if it has ended meanwhile.
    ///
    /// It takes no more room than before, so neither a quota nor a full disk refuses it.
    pub(super) async fn rescue(&self, key: &[u8]) -> Result<(), StoreError> {
        let is_syncing = || self.resumable_uploads.borrow().is_syncing(key);
        self.wait_until(|| !is_syncing()).await;
        if self.fenced.get() {
            return Err(StoreError::Fenced);
        }
        let append = || {
            // The caller tries again, and so waits for a further `fsync` too.
            if is_syncing() || self.check_rescued([key], None).is_ok() {
                return Ok(None);
            }
            self.check_writable(WritePriority::Delete)?;
            let mut stored = None;
            let read = &mut |value: &[u8]| stored = ResumableUpload::decode(value);
            self.rows.snapshot().get(key, read)?;
            let upload = stored.ok_or_else(invalid_upload)?;
            self.append_rescue(key, &upload)?;
            Ok(Some((upload.association, self.sequence.get())))
        };
        if let Some((association, sequence)) = self.when_ready(append).await? {
            self.wait_applied(sequence).await;
            self.announce_activities(association);
        }
        Ok(())
    }

    fn append_rescue(&self, key: &[u8], upload: &ResumableUpload) -> Result<(), StoreError> {
        let association = upload.association;
        let mark = upload.mark().ok_or_else(invalid_upload)?;
        let origin = Origin {
            actor: mark.actor.clone(),
            ..Origin::system().clone()
        };
        let source = ChangeSource {
            origin: Some(Arc::new(origin)),
            ..upload.row.protocol.into()
        };
        // Without a bin, the expiry removes the entry within seconds.
        let command = Command::KeepUnconfirmed {
            path: TreePath::from_walk(&mark.path),
            content: FileContent {
                extents: upload.row.extents.clone(),
                size: upload.row.size,
                crc32: upload.row.crc32,
                sha256: None,
            },
            base: None,
        };
        let mut transaction = self.begin();
        let resolved = self.resolve_with(&transaction, &source, association, |view, stamp, ids| {
            resolve(view, association, stamp, ids, &command)
        })?;
        let record = report(key, upload, &mark);
        let end = put_activities(&mut transaction, &self.event_state.borrow(), association, &record)?;
        // A replacement leaves its note, without which a client could resume behind the old bytes.
        let rest = match upload.base {
            Some(_) => {
                let note = self.new_upload(
                    association,
                    upload.row.protocol,
                    upload.base,
                    FileContent::default(),
                )?;
                ResumableChange::Kept(key.to_vec(), note)
            }
            None => ResumableChange::Ended(key.to_vec()),
        };
        let mut pins = ChangePins {
            published: vec![rest],
            ..ChangePins::default()
        };
        let rows = transaction.into_rows();
        drop(self.append(resolved, rows, &[], &mut pins, WritePriority::Delete)?);
        self.note_activities(association, end);
        Ok(())
    }
}
