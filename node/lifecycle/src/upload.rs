//! Uploads files to a target.

use std::cell::Cell;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::digest;
use bytes::Bytes;
use filegrid_store::{EventLog, FileStream, RemoteStore as _, StoreError};
use filegrid_targets::{OpenTarget, TargetError, TargetReader};
use filegrid_tree::{AssociationId, FileRow, TreePath};
use futures::StreamExt as _;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectMeta, ObjectStoreExt as _, PutOptions, PutPayload,
};

use crate::context::LifecycleContext;
use crate::object_info::{ObjectOwner, attributes_of, key_mark, media_type_of};
use crate::part_upload::PartUpload;

/// Refused uploads in a row after which the whole target counts as failed.
const REFUSALS_MAX_COUNT: usize = 100;

/// Version of a file to upload.
#[derive(Clone, Copy)]
pub struct FileToUpload<'a> {
    /// Association of the file, and writer of the object.
    pub owner: ObjectOwner,
    /// Path of the file.
    ///
    /// With `None`, the upload continues while the content is anywhere on the node.
    pub path: Option<&'a TreePath>,
    /// Its row, which names the version.
    pub row: &'a FileRow,
    /// Parts of a large file that are in memory at a time, from 1.
    pub parts_in_memory: usize,
    /// Condition of a bucket mirror.
    pub guard: Option<&'a WriteGuard<'a>>,
}

/// Condition of the requests that change a key, and what has become of them.
pub struct WriteGuard<'a> {
    /// Object that the key must have; `None` if it must be free.
    pub replaced: Option<&'a ObjectMeta>,
    /// Set if a request may still reach the key.
    pub is_unanswered: &'a Cell<bool>,
    /// Set when a part of a large file has arrived.
    pub has_progress: &'a Cell<bool>,
    /// Stored before a request that changes the key.
    pub record: Option<RequestRecord<'a>>,
}

/// Row that tells the next start that a request may be on its way.
pub struct RequestRecord<'a> {
    /// Log of the association.
    pub events: (&'a EventLog, AssociationId),
    /// Key and value.
    pub row: (Vec<u8>, Vec<u8>),
    /// Activities that are stored once, with the row.
    pub activities: Vec<u8>,
    /// Set once both are stored.
    pub is_stored: &'a Cell<bool>,
}

impl WriteGuard<'_> {
    /// Sends a request that changes the key, and notes if it gets no answer.
    pub(crate) async fn send<T>(
        &self,
        request: impl Future<Output = Result<T, TargetError>>,
    ) -> Result<T, TransferError> {
        if let Some(record) = &self.record {
            let (events, association) = record.events;
            let (key, value) = record.row.clone();
            let rows = vec![(key, Some(value))];
            if record.activities.is_empty() || record.is_stored.get() {
                events.write(association, rows).await?;
            } else {
                events
                    .write_activities(association, record.activities.clone(), rows)
                    .await?;
            }
            record.is_stored.set(true);
        }
        let result = request.await;
        Ok(result.inspect_err(|error| self.is_unanswered.update(|was| was || !error.has_no_effect()))?)
    }
}

impl FileToUpload<'_> {
    /// Returns the metadata of its object, whose upload begins now.
    pub(crate) fn attributes(&self, key: &str) -> Attributes {
        let mut attributes = attributes_of(self.row, self.owner);
        if let Some(media_type) = media_type_of(key) {
            attributes.insert(Attribute::ContentType, media_type.into());
        }
        if let Some((name, value)) = self.guard.map(|_| key_mark(key)) {
            attributes.insert(name, value);
        }
        attributes
    }

    /// Reads the file from an offset on.
    pub(crate) async fn read(
        &self,
        context: &LifecycleContext,
        offset: u64,
    ) -> Result<FileStream, TransferError> {
        let (row, client) = (self.row, &context.client);
        // The repair of an archive reads another object than the tree names.
        if let Some(object) = row.remote().filter(|_| self.owner.mirror.is_none()) {
            let reader = TargetReader::new(Arc::clone(&context.targets), context.accesses.clone());
            return Ok(reader.read(self.owner.association, object, offset..row.size, row.size));
        }
        let stream = match self.path {
            Some(path) => {
                client
                    .read(self.owner.association, path, row.version, offset..row.size)
                    .await
            }
            None => {
                client
                    .read_held(self.owner.association, row, offset..row.size)
                    .await
            }
        };
        stream?.ok_or(TransferError::Changed)
    }

    /// Checks the CRC32 of all bytes that were read.
    pub(crate) fn check(&self, crc32: u32) -> Result<(), TransferError> {
        if self.row.has_crc32() && self.row.crc32 != crc32 {
            let path = self.path.map_or("the file", TreePath::as_str);
            return Err(StoreError::Damaged(format!("the stored content of {path} is damaged")).into());
        }
        Ok(())
    }
}

/// Object that an upload has created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadedObject {
    /// Entity tag, by which the target identifies the content.
    pub etag: Option<String>,
}

/// Reason why a file was not copied.
#[derive(Debug)]
pub enum TransferError {
    /// The path has another version or no file now.
    Changed,
    /// The target has failed.
    Target(TargetError),
    /// This node cannot read the file.
    Store(StoreError),
}

impl TransferError {
    /// Returns true if a retry does not help until someone changes something.
    #[must_use]
    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::Changed => false,
            Self::Target(error) => error.is_permanent(),
            Self::Store(error) => matches!(error, StoreError::Damaged(_)),
        }
    }

    /// Creates an error that the next attempt for the same object may not have.
    pub(crate) fn interrupted(text: &str) -> Self {
        Self::Target(TargetError::of_request(text))
    }
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Changed => f.write_str("the file has changed before it was copied"),
            Self::Target(error) => error.fmt(f),
            Self::Store(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for TransferError {}

impl From<TargetError> for TransferError {
    fn from(error: TargetError) -> Self {
        Self::Target(error)
    }
}

impl From<object_store::Error> for TransferError {
    fn from(error: object_store::Error) -> Self {
        Self::Target(error.into())
    }
}

impl From<StoreError> for TransferError {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// Uploads in a row that a target has refused.
///
/// A refusal may concern a single key, so other files go on. Many in a row mean that the target takes none.
#[derive(Debug, Default)]
pub(crate) struct Refusals(usize);

impl Refusals {
    /// Notes that the target has taken an upload.
    pub(crate) fn note_accepted(&mut self) {
        self.0 = 0;
    }

    /// Notes a refusal. Returns true if it counts as a failure of the whole target.
    pub(crate) fn note_refused(&mut self) -> bool {
        self.0 = (self.0 + 1) % REFUSALS_MAX_COUNT;
        self.0 == 0
    }
}

/// Returns the name of an object for requests.
pub(crate) fn location_of(key: &str) -> Result<Path, TransferError> {
    Path::parse(key).map_err(|error| object_store::Error::from(error).into())
}

/// Copies one version of a file to a target.
///
/// The object appears when it is complete, and replaces one of the same key.
///
/// Large files are uploaded in parts. After a failure or a restart, the next call for the same version continues.
///
/// # Ensures
///
/// The object has the content that the CRC32 in the row describes.
///
/// # Errors
///
/// See [`TransferError`].
pub async fn upload(
    context: &LifecycleContext,
    target: &OpenTarget,
    file: &FileToUpload<'_>,
    key: &str,
) -> Result<UploadedObject, TransferError> {
    let location = location_of(key)?;
    let part_bytes = target.part_bytes(file.row.size);
    if file.row.size > part_bytes {
        return PartUpload::open(context, target, file, location, part_bytes)
            .await?
            .run()
            .await;
    }
    // Before the read, so that the file was at its path at the time that the object names.
    let attributes = file.attributes(key);
    let mut stream = file.read(context, 0).await?;
    let (mut chunks, mut crc32) = (Vec::new(), crc32fast::Hasher::new());
    while let Some(chunk) = stream.next().await {
        let chunk: Bytes = chunk?;
        crc32.update(&chunk);
        chunks.push(chunk);
    }
    file.check(crc32.finalize())?;
    let payload = PutPayload::from_iter(chunks);
    let etag = match file.guard {
        Some(guard) => {
            let put = target
                .guarded()?
                .put(&location, payload, attributes, guard.replaced);
            Some(guard.send(put).await?)
        }
        None => {
            target
                .store
                .put_opts(&location, payload, PutOptions::from(attributes))
                .await?
                .e_tag
        }
    };
    Ok(UploadedObject { etag })
}

/// Compares the content of an object with a file.
///
/// Returns false if they differ, or if there is no object.
///
/// # Errors
///
/// If the target does not respond, or refuses the request.
pub async fn has_content_of(target: &OpenTarget, row: &FileRow, key: &str) -> Result<bool, TransferError> {
    let found = match target.store.get(&location_of(key)?).await {
        Ok(found) => found,
        Err(object_store::Error::NotFound { .. }) => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    if found.meta.size != row.size {
        return Ok(false);
    }
    let (mut stream, mut crc32) = (found.into_stream(), crc32fast::Hasher::new());
    while let Some(chunk) = stream.next().await {
        crc32.update(&chunk?);
    }
    Ok(!row.has_crc32() || row.crc32 == crc32.finalize())
}

/// Reads an object, and returns true if it has this SHA-256.
///
/// With an entity tag, no other object is read.
///
/// # Errors
///
/// If the target does not respond, or refuses the request.
pub(crate) async fn has_sha256(
    target: &OpenTarget,
    location: &Path,
    etag: Option<&str>,
    sha256: &[u8; 32],
) -> Result<bool, TargetError> {
    let found = target
        .store
        .get_opts(location, GetOptions::new().with_if_match(etag))
        .await?;
    let (mut chunks, mut read) = (found.into_stream(), digest::Context::new(&digest::SHA256));
    while let Some(chunk) = chunks.next().await {
        read.update(&chunk?);
    }
    Ok(read.finish().as_ref() == sha256)
}
