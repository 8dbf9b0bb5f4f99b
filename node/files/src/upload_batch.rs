//! Files of one request that are stored, and published together.

use std::collections::BTreeMap;

use bytes::Bytes;
use filegrid_base::error::Error;
use filegrid_store::limits::INLINE_MAX_BYTES;
use filegrid_store::{
    BlobWriter, ChangeId, ChangeSource, InlineBlob, KeyUse, PendingSha256, PinSet, StagedBlob,
};
use filegrid_tree::{BlobId, Command, Condition, FileContent, FileDigests, NewFile};

use crate::limits::{REQUESTS_RESERVED_BYTES, UPLOAD_INLINE_BLOBS_MAX_BYTES};
use crate::{CommitError, Memory, ReceivedFile, Source, UploadRoom, UserFiles};

/// Contents that a request has stored.
///
/// It keeps their blobs, and their room in the quotas, until it publishes them.
pub struct UploadBatch {
    files: UserFiles,
    room: UploadRoom,
    /// Length of all contents.
    length: u64,
    /// Small blobs that will be written to the log together with the change.
    inline_blobs: Vec<InlineBlob>,
    inline_bytes: usize,
    /// Memory of `inline_blobs`.
    memory: Memory,
    /// Small blobs that are being hashed, while the next ones arrive.
    unhashed: Vec<(BlobId, PendingSha256)>,
    sums: BTreeMap<BlobId, [u8; 32]>,
    /// Small blobs that are already in the log.
    staged: Vec<StagedBlob>,
    /// Pins that keep the large blobs.
    pins: Vec<PinSet>,
    /// States that the tree must still have when the files are published.
    pub conditions: Vec<Condition>,
    /// Digests that are kept with the file, if the batch has only one.
    pub digests: Option<FileDigests>,
    /// Idempotency key that is committed with the files.
    pub key: Option<Box<KeyUse>>,
}

impl UserFiles {
    /// Begins an upload of files that must fit into `room` together.
    #[must_use]
    pub fn begin_batch(&self, room: UploadRoom) -> UploadBatch {
        UploadBatch {
            files: self.clone(),
            room,
            length: 0,
            inline_blobs: Vec::new(),
            inline_bytes: 0,
            memory: self.memory(),
            unhashed: Vec::new(),
            sums: BTreeMap::new(),
            staged: Vec::new(),
            pins: Vec::new(),
            conditions: Vec::new(),
            digests: None,
            key: None,
        }
    }
}

impl UploadBatch {
    /// Receives a whole file, and returns its content.
    ///
    /// # Errors
    ///
    /// Those of the source and of [`UploadRoom::reserve`], or the disk fails.
    pub async fn receive(&mut self, source: &mut impl Source) -> Result<FileContent, Error> {
        let ReceivedFile { stored, broken } = self.files.receive(source, &mut self.room, self.length).await?;
        broken.map_or(Ok(()), Err)?;
        self.length += stored.length();
        self.inline_blobs.extend(stored.inline_blobs);
        self.pins.push(stored.pin);
        Ok(stored.content)
    }

    /// Reserves room for bytes that have arrived, before the caller adds them or writes them to a blob.
    ///
    /// # Errors
    ///
    /// Those of [`UploadRoom::reserve`].
    pub fn reserve(&mut self, bytes: u64) -> Result<(), Error> {
        self.length += bytes;
        self.room.reserve(self.length)
    }

    /// Returns the length up to which a content is small enough for the log.
    #[must_use]
    pub fn logged_max_bytes(&self) -> usize {
        self.files.store().logged_max_bytes(self.files.association())
    }

    /// Adds a content that is small enough for the log. It gets its SHA-256 when it is published.
    ///
    /// If the small contents need too much memory, they are written to the log now.
    ///
    /// # Errors
    ///
    /// If the log is full or fails.
    pub async fn add_small(&mut self, bytes: Vec<u8>) -> Result<FileContent, Error> {
        let length = bytes.len();
        let (has_memory, bytes) = if length > INLINE_MAX_BYTES {
            // The budget of requests would hold only a few pictures.
            let mut memory = self.files.buffer_memory();
            (memory.fit(length) == length, memory.share(bytes))
        } else {
            (
                self.memory.charge_leaving(length, REQUESTS_RESERVED_BYTES),
                bytes.into(),
            )
        };
        self.add_logged(bytes, has_memory).await
    }

    /// Works like [`UploadBatch::add_small`] for bytes that are charged as a buffer already.
    ///
    /// # Errors
    ///
    /// If the log is full or fails.
    pub async fn add_charged(&mut self, bytes: Bytes) -> Result<FileContent, Error> {
        self.add_logged(bytes, true).await
    }

    async fn add_logged(&mut self, bytes: Bytes, has_memory: bool) -> Result<FileContent, Error> {
        let store = self.files.store();
        let (content, blob) = store.small_content(bytes)?;
        let Some(blob) = blob else {
            return Ok(content);
        };
        self.inline_bytes += blob.bytes().len();
        self.unhashed
            .push((blob.id, store.begin_sha256(blob.bytes().clone())));
        self.inline_blobs.push(blob);
        if self.inline_bytes > UPLOAD_INLINE_BLOBS_MAX_BYTES || !has_memory {
            for blob in std::mem::take(&mut self.inline_blobs) {
                self.staged
                    .push(store.stage(self.files.association(), blob).await?);
            }
            self.wait_for_sums().await;
            self.inline_bytes = 0;
            self.memory.clear();
        }
        Ok(content)
    }

    async fn wait_for_sums(&mut self) {
        for (blob, pending) in self.unhashed.drain(..) {
            self.sums.extend(pending.await.map(|sha256| (blob, sha256)));
        }
    }

    /// Starts the blob of a large content, for [`UploadBatch::add_large`].
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn blob_writer(&self) -> Result<BlobWriter, Error> {
        self.files.blob_writer(None).await
    }

    /// Completes a large blob, and adds its content.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn add_large(&mut self, writer: BlobWriter) -> Result<FileContent, Error> {
        let (content, pin) = writer.finish_content().await?;
        self.pins.push(pin);
        Ok(content)
    }

    /// Publishes files with the contents of this batch. Their room is free when it returns.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::change`].
    pub async fn publish(
        mut self,
        mut files: Vec<NewFile>,
        make_parents: bool,
    ) -> Result<ChangeId, CommitError> {
        self.wait_for_sums().await;
        for NewFile { content, .. } in &mut files {
            if let ([extent], None) = (content.extents.as_slice(), content.sha256) {
                content.sha256 = self.sums.get(&extent.blob).copied();
            }
        }
        let command = Command::Publish { files, make_parents };
        let source = ChangeSource {
            conditions: self.conditions,
            digests: self.digests,
            key: self.key,
            ..self.files.source()
        };
        self.files
            .commit_from(source, command, self.inline_blobs, self.staged)
            .await
    }
}
