//! Uploads large files in parts, and continues after a restart.
//!
//! # Layout
//!
//! `w`, `u`, association (16), target (16), key: the [`StoredUpload`] as JSON. It has the finished parts up to the
//! first missing one, so a restart repeats only some parts.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use crc32fast::Hasher;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_store::{Consumer, FileStream, StoreError};
use filegrid_targets::{OpenTarget, PartSize, TargetError};
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, PutMultipartOptions, PutPayload};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::context::LifecycleContext;
use crate::object_info::ObjectInfo;
use crate::upload::{FileToUpload, TransferError, UploadedObject, location_of};

/// Shortest interval between two writes of the row. It grows with the number of parts, as the row does.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Time without progress after which an upload is removed from the target. Its parts cost money there.
const ABANDONED_MS: i64 = 7 * 24 * 3_600_000;
/// Unfinished uploads that are read at a time.
const READ_MAX_COUNT: usize = 100;

/// Unfinished upload, as it is stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredUpload {
    /// ID that the target has assigned.
    id: String,
    /// Version of the file.
    version: u64,
    part_bytes: u64,
    /// Finished parts from the first one on.
    parts: Vec<StoredPart>,
    /// Time of the last progress in Unix milliseconds.
    saved_at: i64,
}

/// A finished part.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredPart {
    id: String,
    crc32: u32,
}

fn upload_row(association: AssociationId, target: Uuid, key: &str) -> Vec<u8> {
    Consumer::TargetUpload.key(&[association.as_bytes(), target.as_bytes(), key.as_bytes()])
}

/// Upload of a large file.
pub(crate) struct PartUpload<'a> {
    context: &'a LifecycleContext,
    target: &'a OpenTarget,
    file: &'a FileToUpload<'a>,
    location: Path,
    stored: StoredUpload,
    saved: Instant,
}

impl<'a> PartUpload<'a> {
    /// Continues the upload of this version, or begins one.
    pub(crate) async fn open(
        context: &'a LifecycleContext,
        target: &'a OpenTarget,
        file: &'a FileToUpload<'a>,
        location: Path,
        part_bytes: u64,
    ) -> Result<Self, TransferError> {
        let row = upload_row(file.owner.association, target.id, location.as_ref());
        let mut upload = Self {
            context,
            target,
            file,
            location,
            stored: StoredUpload {
                id: String::new(),
                version: file.row.version,
                part_bytes,
                parts: Vec::new(),
                saved_at: 0,
            },
            saved: clock::monotonic(),
        };
        let known = read_stored(context, &row)?;
        if let Some(known) = known {
            let is_same = known.version == file.row.version && known.part_bytes == part_bytes;
            upload.stored = known;
            if is_same {
                return Ok(upload);
            }
            upload.abort().await?;
            upload.stored.version = file.row.version;
            upload.stored.part_bytes = part_bytes;
        }
        upload.begin().await?;
        Ok(upload)
    }

    /// Begins an upload without parts at the target.
    async fn begin(&mut self) -> Result<(), TransferError> {
        let mut options = PutMultipartOptions::from(self.file.attributes(self.location.as_ref()));
        options.extensions.insert(PartSize(self.stored.part_bytes));
        let parts = &self.target.parts;
        self.stored.id = parts.create_multipart_opts(&self.location, options).await?;
        self.stored.parts.clear();
        self.save().await
    }

    /// Uploads the missing parts, and creates the object. Begins again once after a refusal.
    pub(crate) async fn run(mut self) -> Result<UploadedObject, TransferError> {
        let mut is_repeated = false;
        loop {
            let refusal = match self.attempt().await {
                Err(TransferError::Target(error)) if is_final(&error) => error,
                result => return result,
            };
            // The target may have completed the upload before a crash, or before its reply was lost.
            let found = match ObjectInfo::read(self.target, &self.location).await {
                Err(error) if is_final(&error) => None,
                found => found?,
            };
            self.abort().await?;
            // A bucket mirror compares such an object by itself.
            if let Some(found) = found.filter(|found| self.file.guard.is_none() && found.is_of(self.file.row))
            {
                let etag = Some(found.etag);
                return Ok(UploadedObject { etag });
            }
            if std::mem::replace(&mut is_repeated, true) {
                return Err(refusal.into());
            }
            self.begin().await?;
        }
    }

    async fn attempt(&mut self) -> Result<UploadedObject, TransferError> {
        let sent = match self.send_parts().await {
            Ok(()) => self.complete().await,
            Err(error) => Err(error),
        };
        match sent {
            Ok(object) => self.write(None).await.map(|()| object),
            // The parts are useless now.
            Err(error @ (TransferError::Changed | TransferError::Store(StoreError::Damaged(_)))) => {
                self.abort().await?;
                Err(error)
            }
            Err(error) => {
                self.save().await?;
                Err(error)
            }
        }
    }

    /// Sends several parts at a time, while the next one is read.
    async fn send_parts(&mut self) -> Result<(), TransferError> {
        let part_bytes = self.stored.part_bytes;
        let first = self.stored.parts.len();
        let offset = part_bytes * first as u64;
        if offset >= self.file.row.size {
            return Ok(());
        }
        let reader = PartReader {
            stream: self.file.read(self.context, offset).await?,
            rest: Bytes::new(),
        };
        let (parts, location, id) = (
            Arc::clone(&self.target.parts),
            self.location.clone(),
            self.stored.id.clone(),
        );
        let (parts, location, id) = (&parts, &location, &id);
        let requests = stream::try_unfold((reader, first), |(mut reader, number)| async move {
            let part = reader.read(part_bytes).await?;
            let request = part.map(|(payload, crc32)| async move {
                let sent = parts.put_part(location, id, number, payload).await;
                let id = sent.map_err(upload_error)?.content_id;
                Ok((number, StoredPart { id, crc32 }))
            });
            Ok::<_, TransferError>(request.map(|request| (request, (reader, number + 1))))
        });
        let mut sent = pin!(requests.try_buffer_unordered(self.file.parts_in_memory.max(1)));
        let mut finished = BTreeMap::new();
        while let Some((number, part)) = sent.try_next().await? {
            finished.insert(number, part);
            self.file
                .guard
                .iter()
                .for_each(|guard| guard.has_progress.set(true));
            while let Some(part) = finished.remove(&self.stored.parts.len()) {
                self.stored.parts.push(part);
            }
            let parts_count = u64::try_from(self.stored.parts.len()).unwrap_or(u64::MAX);
            if clock::monotonic() - self.saved >= SAVE_INTERVAL + Duration::from_millis(parts_count) {
                self.save().await?;
            }
        }
        Ok(())
    }

    /// Checks the CRC32 of all parts together.
    fn check(&self) -> Result<(), TransferError> {
        let (mut all, mut left) = (Hasher::new(), self.file.row.size);
        for part in &self.stored.parts {
            let length = left.min(self.stored.part_bytes);
            all.combine(&Hasher::new_with_initial_len(part.crc32, length));
            left -= length;
        }
        self.file.check(all.finalize())
    }

    async fn complete(&self) -> Result<UploadedObject, TransferError> {
        self.check()?;
        let ids = self.stored.parts.iter().map(|part| PartId {
            content_id: part.id.clone(),
        });
        let (parts, id) = (&self.target.parts, &self.stored.id);
        if let Some(guard) = self.file.guard {
            let completed =
                self.target
                    .guarded()?
                    .complete(&self.location, id, ids.collect(), guard.replaced);
            return Ok(UploadedObject {
                etag: Some(guard.send(completed).await?),
            });
        }
        let completed = parts.complete_multipart(&self.location, id, ids.collect()).await;
        let etag = completed.map_err(upload_error)?.e_tag;
        Ok(UploadedObject { etag })
    }

    /// Removes the upload from the target, and its row.
    async fn abort(&mut self) -> Result<(), TransferError> {
        abort_at(self.target, &self.location, &self.stored.id).await?;
        self.write(None).await
    }

    /// Stores the progress.
    async fn save(&mut self) -> Result<(), TransferError> {
        self.stored.saved_at = trusted_clock::stamp_ms();
        self.saved = clock::monotonic();
        let row = serde_json::to_vec(&self.stored).map_err(|error| StoreError::Bug(error.to_string()))?;
        self.write(Some(row)).await
    }

    async fn write(&self, row: Option<Vec<u8>>) -> Result<(), TransferError> {
        let association = self.file.owner.association;
        let key = upload_row(association, self.target.id, self.location.as_ref());
        Ok(self.context.events.write(association, vec![(key, row)]).await?)
    }
}

/// Converts the error of a request that names an unfinished upload.
fn upload_error(error: object_store::Error) -> TargetError {
    match error {
        object_store::Error::NotFound { .. } => {
            TargetError::refusal("the target has removed the unfinished upload")
        }
        error => error.into(),
    }
}

/// Returns true if the target works, but would refuse the same request again.
fn is_final(error: &TargetError) -> bool {
    !error.is_target_wide() && !error.is_transient()
}

/// Removes an upload from a target. A refusal leaves the parts there, and blocks no new upload.
async fn abort_at(target: &OpenTarget, location: &Path, id: &MultipartId) -> Result<(), TargetError> {
    let aborted = target.parts.abort_multipart(location, id).await;
    match aborted.map_err(TargetError::from) {
        Err(error) if is_final(&error) => {
            tracing::info!(target = %target.id, %error, "cannot remove the parts of an unfinished upload");
            Ok(())
        }
        result => result,
    }
}

fn read_stored(context: &LifecycleContext, row: &[u8]) -> Result<Option<StoredUpload>, StoreError> {
    let mut known = None;
    // One that cannot be parsed counts as abandoned.
    let parse = &mut |value: &[u8]| known = serde_json::from_slice(value).ok();
    context.client.view().get(row, parse)?;
    Ok(known)
}

/// Reads a file in parts.
struct PartReader {
    stream: FileStream,
    /// Rest of a chunk that belongs to the next part.
    rest: Bytes,
}

impl PartReader {
    /// Returns the next part and its CRC32; `None` at the end of the file.
    async fn read(&mut self, part_bytes: u64) -> Result<Option<(PutPayload, u32)>, TransferError> {
        let mut left = usize::try_from(part_bytes).unwrap_or(usize::MAX);
        let (mut chunks, mut crc32) = (Vec::new(), Hasher::new());
        while left > 0 {
            let mut chunk = std::mem::take(&mut self.rest);
            if chunk.is_empty() {
                match self.stream.next().await.transpose()? {
                    Some(next) => chunk = next,
                    None => break,
                }
            }
            self.rest = chunk.split_off(left.min(chunk.len()));
            left -= chunk.len();
            crc32.update(&chunk);
            chunks.push(chunk);
        }
        Ok((!chunks.is_empty()).then(|| (PutPayload::from_iter(chunks), crc32.finalize())))
    }
}

/// Removes uploads from the targets that nobody continues.
///
/// # Errors
///
/// If the tree cannot be read, or the log not written.
pub(crate) async fn abort_abandoned(context: &LifecycleContext) -> Result<(), Error> {
    let mut after = Consumer::TargetUpload.key(&[]);
    loop {
        let (rows, last) = read_abandoned(context, &after)?;
        for (key, upload) in rows {
            let (association, target, location) = split_row(&key);
            if context.events.is_closed(association) {
                continue;
            }
            if let Some(upload) = upload
                && let Err(error) = abort(context, association, target, &location, &upload).await
            {
                tracing::debug!(%error, "cannot remove an abandoned upload yet");
                continue;
            }
            context.events.write(association, vec![(key, None)]).await?;
        }
        match last {
            Some(last) => after = last,
            None => return Ok(()),
        }
    }
}

/// Removes an upload from its target, unless that was deleted.
async fn abort(
    context: &LifecycleContext,
    association: AssociationId,
    target: Uuid,
    location: &str,
    upload: &StoredUpload,
) -> Result<(), TransferError> {
    let registry = context.registrar.current();
    if registry.usable_resource(association, target).is_none() {
        return Ok(());
    }
    let target = context.targets.open(association, target)?;
    let location = location_of(location)?;
    Ok(abort_at(&target, &location, &upload.id).await?)
}

/// Rows of unfinished uploads. One that cannot be parsed has no upload.
type UploadRows = Vec<(Vec<u8>, Option<StoredUpload>)>;

/// Reads some rows after a key. Returns the abandoned uploads, and the key after which others follow.
fn read_abandoned(context: &LifecycleContext, after: &[u8]) -> Result<(UploadRows, Option<Vec<u8>>), Error> {
    let before_ms = trusted_clock::now().minus_ms(ABANDONED_MS).earliest_ms();
    let (mut rows, mut last, mut count) = (Vec::new(), None, 0);
    let from = [after, &[0]].concat();
    let read = context
        .client
        .view()
        .scan(&from, &Consumer::TargetUpload.range().1, &mut |key, value| {
            let upload = serde_json::from_slice::<StoredUpload>(value).ok();
            if upload.as_ref().is_none_or(|upload| upload.saved_at < before_ms) {
                rows.push((key.to_vec(), upload));
            }
            count += 1;
            if count < READ_MAX_COUNT {
                return ControlFlow::Continue(());
            }
            last = Some(key.to_vec());
            ControlFlow::Break(())
        });
    read.map_err(StoreError::from)?;
    Ok((rows, last))
}

/// Returns the association, the target and the key of an object from the key of its row.
fn split_row(row: &[u8]) -> (AssociationId, Uuid, String) {
    let id = |at: usize| {
        row.get(at..)
            .and_then(|rest| rest.first_chunk())
            .copied()
            .unwrap_or_default()
    };
    let key = row.get(34..).unwrap_or_default();
    (
        AssociationId::from_bytes(id(2)),
        Uuid::from_bytes(id(18)),
        String::from_utf8_lossy(key).into_owned(),
    )
}
