//! Upload resources while a request works on them.

use filegrid_base::error::Error;
use filegrid_store::{
    ChangeId, ChangeSource, InlineBlob, OpenUpload, PinSet, Store, StoreError, UploadCommand, UploadInfo,
    UploadOp, UploadReply,
};
use filegrid_tree::{AssociationId, FileContent, Id, Protocol, Row, TreeError, TreePath, lookup};

use super::error_paths::hide_root;
use super::quota::{LimitedSource, UploadRoom, check_room};
use super::receive_file::{Source, StoredFile};
use super::upload_appender::{Received, UploadAppender};

/// Upload resource that a request works on.
///
/// The request holds the [`UploadLock`](filegrid_store::UploadLock) of the upload, unless it creates one.
pub struct ActiveUpload {
    store: Store,
    association: AssociationId,
    /// Client that causes the changes.
    source: ChangeSource,
    /// Facts about the upload. The request may set the length if it is unknown.
    pub info: UploadInfo,
    /// ID and stored length in bytes; `None` before the upload is stored.
    stored: Option<(Id, u64)>,
    /// State at the begin of the request.
    before: Option<OpenUpload>,
}

impl ActiveUpload {
    /// Creates an upload that is not stored yet.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the path is a directory, [`Error::PreconditionFailed`] if the upload must not replace a
    /// file and there is one. Both can change until the file is published.
    pub fn create(
        store: &Store,
        association: AssociationId,
        source: ChangeSource,
        info: UploadInfo,
    ) -> Result<Self, Error> {
        let path = TreePath::from_walk(&info.path);
        match lookup(store.view().as_ref(), association, &path)? {
            // The file gets another name.
            Some(_) if info.takes_free_name() => {}
            Some(Row::Dir(_)) => {
                let error = TreeError::IsDirectory(path.to_string());
                return Err(hide_root(error.into(), &TreePath::from_walk(&info.root)));
            }
            Some(Row::File(_)) if info.is_new => return Err(exists(&info)),
            _ => {}
        }
        Ok(Self {
            store: store.clone(),
            association,
            source,
            info,
            stored: None,
            before: None,
        })
    }

    /// Continues a stored upload.
    #[must_use]
    pub fn resume(store: &Store, source: ChangeSource, upload: OpenUpload) -> Self {
        let resource = &upload.resource;
        Self {
            store: store.clone(),
            association: resource.association,
            source,
            info: resource.info.clone(),
            stored: Some((resource.id, resource.row.size)),
            before: Some(upload),
        }
    }

    /// Returns the ID; `None` before the upload is stored.
    #[must_use]
    pub fn id(&self) -> Option<Id> {
        self.stored.map(|(id, _)| id)
    }

    /// Returns the number of stored bytes.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.stored.map_or(0, |(_, length)| length)
    }

    /// Receives the bytes of a request, `announced` of them if that is known.
    ///
    /// Returns them ready to be stored or published, with the error if the source has failed. With `saves_progress`, a
    /// long request stores its bytes in between.
    ///
    /// # Errors
    ///
    /// [`Error::QuotaExceeded`] if the whole file does not fit, before the first byte. Otherwise if the disk fails, or
    /// another request has changed the upload.
    pub async fn receive(
        &mut self,
        body: &mut impl Source,
        announced: Option<u64>,
        saves_progress: bool,
    ) -> Result<(StoredFile, Option<Error>), Error> {
        let mut room = self.check_room(announced)?;
        let mut body = LimitedSource::new(body, &mut room, self.offset());
        let (store, association, before) = (self.store.clone(), self.association, self.before.take());
        let mut appender = UploadAppender::new(&store, association, before.as_ref(), announced);
        let broken = loop {
            match appender.receive(&mut body).await? {
                Received::All => break None,
                Received::Broken(error) => break Some(error),
                Received::Part => {
                    if saves_progress && let Some(content) = appender.checkpoint().await? {
                        self.store_content(content, Vec::new()).await?;
                    }
                }
            }
        };
        let is_complete = self.info.length == Some(appender.length());
        Ok((appender.finish(is_complete).await?, broken))
    }

    /// Returns the room for the file, which the stored bytes are part of.
    fn check_room(&self, announced: Option<u64>) -> Result<UploadRoom, Error> {
        let (quota, path) = (self.source.quota.as_deref(), TreePath::from_walk(&self.info.path));
        let room = check_room(&self.store, self.association, quota, &path, None)?.plus(self.offset());
        let known = self.offset().saturating_add(announced.unwrap_or(0));
        room.check(self.info.length.unwrap_or(known))?;
        Ok(room)
    }

    /// Returns true if an upload with this content has all its bytes.
    #[must_use]
    pub fn is_complete(&self, new: &StoredFile) -> bool {
        self.info.length == Some(new.content.size)
    }

    /// Returns the stored content, if the upload has all its bytes but could not be published.
    #[must_use]
    pub fn unpublished(&self) -> Option<StoredFile> {
        let resource = &self.before.as_ref()?.resource;
        let content = StoredFile::pinned(resource.content(), PinSet::default());
        self.is_complete(&content).then_some(content)
    }

    /// Stores the received content.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit_upload`].
    pub async fn store(&mut self, new: StoredFile) -> Result<(), Error> {
        // The rest of `new` pins the blob file until a row refers to it.
        self.store_content(new.content, new.inline_blobs).await
    }

    /// Publishes the complete file, which ends the upload.
    ///
    /// If that fails, the bytes stay stored, and the next request can publish them. Only those of small files are lost.
    ///
    /// # Errors
    ///
    /// Those of [`Store::commit_upload`].
    pub async fn publish(&mut self, new: StoredFile) -> Result<ChangeId, Error> {
        // The rest of `new` pins the blob file until a row refers to it.
        let length = new.content.size;
        let spare = new.inline_blobs.is_empty().then(|| new.content.clone());
        let op = UploadOp::Publish {
            info: self.info.clone(),
            content: new.content,
        };
        match self.commit(op, new.inline_blobs).await {
            Ok(UploadReply {
                id,
                change: Some(change),
            }) => {
                self.stored = Some((id, length));
                Ok(change)
            }
            Ok(_) => Err(Error::Internal(
                "cannot publish an upload: the change has no ID".to_owned(),
            )),
            Err(error) => {
                let is_new =
                    |content: &FileContent| self.stored.is_some_and(|(_, stored)| stored < content.size);
                if let Some(content) = spare.filter(is_new)
                    && !matches!(error, Error::Fenced)
                    && let Err(second) = self.store_content(content, Vec::new()).await
                {
                    tracing::debug!(error = second.to_string(), "cannot keep a complete upload");
                }
                Err(error)
            }
        }
    }

    async fn store_content(
        &mut self,
        content: FileContent,
        inline_blobs: Vec<InlineBlob>,
    ) -> Result<(), Error> {
        let length = content.size;
        let info = self.info.clone();
        let reply = self
            .commit(UploadOp::Store { info, content }, inline_blobs)
            .await?;
        self.stored = Some((reply.id, length));
        Ok(())
    }

    async fn commit(&self, op: UploadOp, inline_blobs: Vec<InlineBlob>) -> Result<UploadReply, Error> {
        let command = UploadCommand {
            continued: self.stored,
            op,
        };
        let committed =
            self.store
                .commit_upload(self.association, self.source.clone(), command, inline_blobs);
        committed.await.map_err(|error| match error {
            StoreError::Tree(TreeError::Stale(_)) => {
                Error::Conflict("the upload has changed meanwhile: request its offset".to_owned())
            }
            StoreError::Tree(TreeError::Exists(_)) if self.info.is_new => exists(&self.info),
            other => hide_root(other.into(), &TreePath::from_walk(&self.info.root)),
        })
    }
}

/// Returns the error for an upload that finds a file at its path and must not replace it.
fn exists(info: &UploadInfo) -> Error {
    if info.link.is_none() {
        // The client has sent this as a condition.
        return Error::PreconditionFailed;
    }
    let error = TreeError::Exists(info.path.clone());
    hide_root(error.into(), &TreePath::from_walk(&info.root))
}

/// Ends an upload resource, and forgets a published one. Its file stays.
///
/// # Errors
///
/// Those of [`Store::commit_upload`].
pub async fn end_upload(store: &Store, association: AssociationId, id: Id) -> Result<(), Error> {
    let command = UploadCommand {
        continued: Some((id, 0)),
        op: UploadOp::End,
    };
    let committed = store.commit_upload(association, Protocol::Api.into(), command, Vec::new());
    committed.await?;
    Ok(())
}
