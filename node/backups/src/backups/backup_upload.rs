//! Upload of a backup whose length is not known before its end.

use bytes::{Bytes, BytesMut};
use filegrid_targets::{OpenTarget, PartSize, TargetError};
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, ObjectStoreExt as _, PutMultipartOptions};

/// Length of a part. The 10,000 parts of most stores then hold a backup of some hundred million files.
const PART_BYTES: usize = 8 << 20;

/// Upload of one object, in parts if it is long.
pub(super) struct BackupUpload<'a> {
    target: &'a OpenTarget,
    location: Path,
    /// Bytes of the next part.
    buffer: BytesMut,
    /// ID of the upload, once the first part is complete.
    id: Option<MultipartId>,
    parts: Vec<PartId>,
    /// True from a failed beginning of the parts until one succeeds, also in a later upload.
    is_refused: &'a mut bool,
}

impl<'a> BackupUpload<'a> {
    /// Begins an upload. If the last one was refused its parts, asks for them before anything is encoded.
    ///
    /// A bucket that nobody can write would otherwise cost a whole part for each attempt.
    pub(super) async fn begin(
        target: &'a OpenTarget,
        location: Path,
        is_refused: &'a mut bool,
    ) -> Result<Self, TargetError> {
        let mut upload = Self {
            target,
            location,
            buffer: BytesMut::new(),
            id: None,
            parts: Vec::new(),
            is_refused,
        };
        if *upload.is_refused {
            upload.begin_parts().await?;
        }
        Ok(upload)
    }

    async fn begin_parts(&mut self) -> Result<MultipartId, TargetError> {
        let mut options = PutMultipartOptions::default();
        options.extensions.insert(PartSize(PART_BYTES as u64));
        let created = self
            .target
            .parts
            .create_multipart_opts(&self.location, options)
            .await;
        *self.is_refused = created.is_err();
        Ok(self.id.insert(created?).clone())
    }

    /// Adds the next bytes, and uploads the parts that are complete.
    pub(super) async fn add(&mut self, bytes: Bytes) -> Result<(), TargetError> {
        self.buffer.extend_from_slice(&bytes);
        // The last part may be shorter, so a full one waits for further bytes.
        while self.buffer.len() > PART_BYTES {
            let part = self.buffer.split_to(PART_BYTES).freeze();
            self.put(part).await?;
        }
        Ok(())
    }

    async fn put(&mut self, part: Bytes) -> Result<(), TargetError> {
        let id = match self.id.clone() {
            Some(id) => id,
            None => self.begin_parts().await?,
        };
        let stored = self
            .target
            .parts
            .put_part(&self.location, &id, self.parts.len(), part.into());
        self.parts.push(stored.await?);
        Ok(())
    }

    /// Uploads the rest. The object appears when this succeeds.
    pub(super) async fn finish(mut self) -> Result<(), TargetError> {
        let rest = std::mem::take(&mut self.buffer).freeze();
        if self.id.is_none() {
            self.target.store.put(&self.location, rest.into()).await?;
            return Ok(());
        }
        let completed = self.complete(rest).await;
        if completed.is_err() {
            self.abort().await;
        }
        completed
    }

    async fn complete(&mut self, last_part: Bytes) -> Result<(), TargetError> {
        self.put(last_part).await?;
        let (id, parts) = (
            self.id.clone().unwrap_or_default(),
            std::mem::take(&mut self.parts),
        );
        let completed = self.target.parts.complete_multipart(&self.location, &id, parts);
        completed.await?;
        Ok(())
    }

    /// Removes the uploaded parts.
    pub(super) async fn abort(self) {
        if let Some(id) = &self.id
            && let Err(error) = self.target.parts.abort_multipart(&self.location, id).await
        {
            tracing::debug!(%error, "cannot remove the parts of an unfinished backup");
        }
    }
}
