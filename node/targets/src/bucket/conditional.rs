//! Conditional changes of objects at S3, Azure and Google.
//!
//! The condition of each kind of change is a [`PutMode`]. Where a store may ignore it, a HEAD request comes first.

use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, MultipartId, ObjectMeta, ObjectStoreExt as _, PutMode, PutOptions,
    PutPayload, UpdateVersion,
};
use parking_lot::Mutex;
use tokio::time::sleep;
use uuid::Uuid;

use super::azure::BlockUpload;
use super::condition_probe::{Support, Supports};
use super::http_client::{RETRIES_MAX_COUNT, retry_backoff};
use super::listing::Page;
use super::s3::S3Requests;
use super::{BucketStore, OwnRequests, check_header_value, strip, strip_meta};
use crate::error::into_error;
use crate::open_target::{S3_COPY_MAX_BYTES, part_bytes};
use crate::{BucketAbilities, ErrorCause, ErrorEffect, ErrorScope, GuardedBucket, ListedPage, TargetError};

/// Smallest part of a copy. Its bytes do not pass through the node.
const COPIED_PART_MIN_BYTES: u64 = 512 << 20;
/// Parts that a store copies at a time.
const COPIED_PARTS_MAX_COUNT: usize = 4;
/// Limit of the names and values of an object's metadata at S3.
const S3_METADATA_MAX_BYTES: usize = 2 << 10;
/// The same limit at Azure and Google.
const METADATA_MAX_BYTES: usize = 8 << 10;

/// Bucket of an object store, as a bucket mirror uses it.
pub(crate) struct ConditionalStore {
    /// Client that repeats failed requests, for all that changes no object.
    pub(super) retrying: Arc<BucketStore>,
    /// Client that sends each request once.
    writer: Arc<BucketStore>,
    /// False if the settings forbid conditions.
    pub(super) sends_conditions: bool,
    pub(super) supports: Mutex<Supports>,
    /// Name of the objects of the last probe. Its lock lets one probe run at a time.
    pub(super) last_probe: tokio::sync::Mutex<Uuid>,
}

/// Request that changes the object of a key. Its attributes are in their stored form.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    Put(&'a PutPayload, &'a Attributes),
    Complete(&'a MultipartId, &'a [PartId]),
    Copy(&'a Path, &'a UpdateVersion, &'a Attributes),
    Delete,
}

impl ConditionalStore {
    pub(crate) fn new(retrying: Arc<BucketStore>, writer: Arc<BucketStore>, sends_conditions: bool) -> Self {
        let support = if sends_conditions {
            Support::Unproven
        } else {
            Support::Refused
        };
        Self {
            retrying,
            writer,
            sends_conditions,
            supports: Mutex::new(Supports {
                writes: support,
                copies: support,
                deletes: support,
            }),
            last_probe: tokio::sync::Mutex::new(Uuid::new_v4()),
        }
    }

    /// Changes the object of a key if it is still `replaced`, as well as the store permits.
    async fn change(
        &self,
        key: &Path,
        change: Change<'_>,
        replaced: Option<&ObjectMeta>,
    ) -> Result<UpdateVersion, TargetError> {
        let supports = *self.supports.lock();
        let support = match change {
            Change::Put(..) | Change::Complete(..) => supports.writes,
            Change::Copy(..) => supports.copies,
            Change::Delete => supports.deletes,
        };
        // The parts, or the held copy of a replaced object, may have taken hours since the caller's HEAD request.
        // At S3, a condition also holds for an object that was written again with equal bytes, as markers are.
        let mut must_look = match change {
            Change::Complete(..) => true,
            Change::Delete if matches!(*self.writer.requests, OwnRequests::S3(_)) => true,
            Change::Put(..) | Change::Copy(..) | Change::Delete => {
                replaced.is_some() && support != Support::Honoured
            }
        };

        let mut mode = match support {
            Support::Refused => PutMode::Overwrite,
            Support::Honoured | Support::Unproven => {
                replaced.map(version_of).map_or(PutMode::Create, PutMode::Update)
            }
        };
        loop {
            if let (Change::Copy(from, original, _), PutMode::Overwrite) = (change, &mode)
                && self
                    .look(from)
                    .await?
                    .is_none_or(|found| found.e_tag != original.e_tag)
            {
                return Err(TargetError::changed());
            }
            if must_look {
                match (self.look(key).await?, replaced, change) {
                    (Some(found), Some(seen), _)
                        if found.e_tag == seen.e_tag && found.last_modified <= seen.last_modified => {}
                    // Only the response to the change tells if the bucket exists.
                    (None, None, _) | (None, _, Change::Delete) => {}
                    _ => return Err(TargetError::changed()),
                }
            }
            match self.send(key, change, &mode).await {
                Err(error) if error.is_rejected_as_unsupported() && mode != PutMode::Overwrite => {
                    (mode, must_look) = (PutMode::Overwrite, true);
                }
                result => return result,
            }
        }
    }

    async fn look(&self, key: &Path) -> Result<Option<ObjectMeta>, TargetError> {
        match self.retrying.head(key).await {
            Ok(found) => Ok(Some(found)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(unsent(error)),
        }
    }

    /// Sends a change with exactly this condition. Repeats it only after attempts without an effect.
    pub(super) async fn send(
        &self,
        key: &Path,
        change: Change<'_>,
        mode: &PutMode,
    ) -> Result<UpdateVersion, TargetError> {
        // Afterwards a failure of the service for roles would look like one of the change.
        self.writer.requests.load_credentials().await.map_err(unsent)?;
        let (mut backoff, mut retries) = (retry_backoff(), 0..RETRIES_MAX_COUNT);
        loop {
            let error = match self.attempt(key, change, mode).await {
                Ok(version) => return Ok(version),
                Err(error) => outcome(error, change, mode),
            };
            if !error.has_no_effect()
                || !error.is_transient()
                || error.cause == ErrorCause::Changed
                || retries.next().is_none()
            {
                return Err(error);
            }
            sleep(backoff.next_delay()).await;
        }
    }

    async fn attempt(&self, key: &Path, change: Change<'_>, mode: &PutMode) -> Result<UpdateVersion, Error> {
        let path = self.writer.changed_path(key)?;
        let requests = &*self.writer.requests;
        let condition = requests.condition(mode);
        match change {
            Change::Put(payload, attributes) => {
                let options = PutOptions {
                    mode: condition.map_or(PutMode::Overwrite, |_| mode.clone()),
                    ..attributes.clone().into()
                };
                Ok(self
                    .writer
                    .objects
                    .put_opts(&path, payload.clone(), options)
                    .await?
                    .into())
            }
            Change::Complete(id, parts) => Ok(self
                .writer
                .complete_if(key, id, parts.to_vec(), mode)
                .await?
                .into()),
            Change::Copy(from, original, attributes) => {
                let fields = requests.fields_of(attributes);
                let fields = fields.iter().map(|(name, value)| (name.as_str(), *value));
                let on_original = condition.and(requests.source_condition(original));
                let fields: Vec<_> = fields.chain(condition).chain(on_original).collect();
                self.copy_once(&self.writer.read_path(from)?, &path, &fields)
                    .await
            }
            Change::Delete => {
                let deleted = match requests {
                    OwnRequests::S3(s3) => s3.delete(&path, condition.as_slice()).await,
                    OwnRequests::Azure(azure) => azure.delete(&path, condition.as_slice()).await,
                    OwnRequests::Google(google) => google.delete(&path, condition.as_slice()).await,
                };
                match deleted {
                    Ok(()) | Err(Error::NotFound { .. }) => Ok(UpdateVersion {
                        e_tag: None,
                        version: None,
                    }),
                    Err(error) => Err(error),
                }
            }
        }
    }

    async fn copy_once(
        &self,
        from: &Path,
        to: &Path,
        fields: &[(&str, &str)],
    ) -> Result<UpdateVersion, Error> {
        match &*self.writer.requests {
            OwnRequests::S3(s3) => s3.copy(from, to, fields).await,
            OwnRequests::Google(google) => google.copy(from, to, fields).await,
            OwnRequests::Azure(azure) => {
                let begun = azure.begin_copy(from, to, fields).await?;
                let finished = self
                    .retrying
                    .azure()
                    .unwrap_or(azure)
                    .finish_copy(to, begun)
                    .await;
                // The copy has replaced the blob and may go on, whatever a later request gets.
                let unfinished = |error: Error| TargetError::from(error).with_no_effect(false);
                finished
                    .map(Into::into)
                    .map_err(|error| into_error("Azure", unfinished(error)))
            }
        }
    }

    /// Copies the ranges of a large object to the parts of an upload.
    async fn copy_parts(
        &self,
        s3: &S3Requests,
        from: &ObjectMeta,
        (to, id): (&Path, &MultipartId),
    ) -> Result<Vec<PartId>, TargetError> {
        let (source, to) = (
            self.retrying.full_path(&from.location),
            self.retrying.full_path(to),
        );
        let (original, length) = (version_of(from), part_bytes(from.size).max(COPIED_PART_MIN_BYTES));
        let is_conditional = self.supports.lock().copies != Support::Refused;
        let condition = self
            .retrying
            .requests
            .source_condition(&original)
            .filter(|_| is_conditional);
        let mut copies = Vec::new();
        for index in 0..from.size.div_ceil(length) {
            let range = index * length..(index + 1).saturating_mul(length).min(from.size);
            copies.push(
                s3.copy_part((&source, range), (&to, id), index, condition.as_slice())
                    .boxed(),
            );
        }
        let mut running = stream::iter(copies).buffered(COPIED_PARTS_MAX_COUNT).boxed();
        let mut parts = Vec::new();
        while let Some(part) = running.next().await {
            parts.push(part.map_err(|error| match error {
                Error::NotFound { .. } | Error::Precondition { .. } => TargetError::changed(),
                error => unsent(error),
            })?);
        }
        // Without the condition, the parts could be of two versions.
        let found = self.look(&from.location).await?;
        found
            .filter(|found| found.e_tag == from.e_tag)
            .map(|_| parts)
            .ok_or_else(TargetError::changed)
    }

    /// Leaves out the metadata of other programs that the store would refuse, the longest first.
    fn acceptable(&self, attributes: &Attributes) -> Attributes {
        let mut room = match *self.writer.requests {
            OwnRequests::S3(_) => S3_METADATA_MAX_BYTES,
            OwnRequests::Azure(_) | OwnRequests::Google(_) => METADATA_MAX_BYTES,
        };
        let mut all: Vec<_> = attributes
            .iter()
            .filter(|(_, value)| check_header_value(value).is_ok())
            .collect();
        all.sort_by_key(|(name, value)| match name {
            Attribute::Metadata(name) if !name.starts_with("filegrid-") => name.len() + value.len(),
            _ => 0,
        });
        all.retain(|(name, value)| {
            let Attribute::Metadata(name) = name else {
                return true;
            };
            // MinIO counts the prefix too.
            let rest = room.checked_sub("x-amz-meta-".len() + name.len() + value.len());
            rest.inspect(|rest| room = *rest).is_some()
        });
        all.into_iter()
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect()
    }
}

#[async_trait]
impl GuardedBucket for ConditionalStore {
    async fn put(
        &self,
        key: &Path,
        payload: PutPayload,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        let attributes = self.writer.stored_attributes(&attributes).map_err(unsent)?;
        etag_of(
            self.change(key, Change::Put(&payload, &attributes), replaced)
                .await?,
        )
    }

    async fn complete(
        &self,
        key: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        // Replacing an archived blob takes several requests, which no condition covers together.
        if self.writer.azure().is_some() && BlockUpload::parse(id).map_err(unsent)?.staged_at.is_some() {
            return Err(unsent(TargetError::cold()));
        }
        etag_of(self.change(key, Change::Complete(id, &parts), replaced).await?)
    }

    async fn copy(
        &self,
        from: &ObjectMeta,
        to: &Path,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        let attributes = self.acceptable(&attributes);
        if let OwnRequests::S3(s3) = &*self.retrying.requests
            && from.size > S3_COPY_MAX_BYTES
        {
            let id = self
                .retrying
                .create_multipart_opts(to, attributes.into())
                .await
                .map_err(unsent)?;
            let completed = match self.copy_parts(s3, from, (to, &id)).await {
                Ok(parts) => self.complete(to, &id, parts, replaced).await,
                Err(error) => Err(error),
            };
            if completed.is_err() {
                // If this fails too, the parts remain for a lifecycle rule of the bucket.
                let _ = self.retrying.abort_multipart(to, &id).await;
            }
            return completed;
        }
        let (original, attributes) = (
            version_of(from),
            self.writer.stored_attributes(&attributes).map_err(unsent)?,
        );
        etag_of(
            self.change(to, Change::Copy(&from.location, &original, &attributes), replaced)
                .await?,
        )
    }

    async fn delete(&self, object: &ObjectMeta) -> Result<(), TargetError> {
        let deleted = self.change(&object.location, Change::Delete, Some(object)).await;
        // For some stores a missing object fails the condition.
        if deleted
            .as_ref()
            .is_err_and(|error| error.cause == ErrorCause::Changed)
            && self.look(&object.location).await?.is_none()
        {
            return Ok(());
        }
        deleted.map(drop)
    }

    fn list(&self, directory: &Path) -> BoxStream<'static, Result<ListedPage, TargetError>> {
        let (prefix, top) = (self.retrying.prefix.clone(), self.retrying.full_path(directory));
        let pages = self.retrying.pages(Some(directory), None, true);
        pages.map(move |page| listed(page?, &prefix, &top)).boxed()
    }

    async fn probe(&self) -> Result<BucketAbilities, TargetError> {
        match self.try_conditions().await {
            Ok(honoured) => Ok(BucketAbilities {
                refusal: None,
                guards_writes: honoured.writes,
                // Google has no conditions for uploads in parts.
                guards_all: honoured.writes
                    && honoured.copies
                    && honoured.deletes
                    && !matches!(*self.writer.requests, OwnRequests::Google(_)),
            }),
            Err(error) if error.is_refusal() => Ok(BucketAbilities {
                refusal: Some(error.text),
                ..BucketAbilities::default()
            }),
            Err(error) => Err(error),
        }
    }
}

/// Converts a page of the directory `top`, and removes the prefix of the target.
fn listed(page: Page, prefix: &Path, top: &Path) -> Result<ListedPage, TargetError> {
    if page.is_cut_off {
        return Err(TargetError::of_target(
            "the store cuts off its listings; it must support ListObjectsV2",
        ));
    }
    let (mut directories, mut invalid_count) = (page.directory_blobs, 0);
    for key in &page.invalid_keys {
        let name = key.strip_suffix('/');
        match name.and_then(|name| Path::parse(name).ok().filter(|path| path.as_ref() == name)) {
            Some(path) => directories.push(path),
            None => invalid_count += 1,
        }
    }
    directories.retain(|path| path != top && path.prefix_matches(top));
    Ok(ListedPage {
        objects: page
            .objects
            .into_iter()
            .map(|meta| strip_meta(prefix, meta))
            .collect(),
        directories: directories.iter().map(|path| strip(prefix, path)).collect(),
        invalid_count,
    })
}

fn version_of(object: &ObjectMeta) -> UpdateVersion {
    UpdateVersion {
        e_tag: object.e_tag.clone(),
        version: object.version.clone(),
    }
}

fn etag_of(written: UpdateVersion) -> Result<String, TargetError> {
    written.e_tag.ok_or_else(TargetError::no_result)
}

/// Converts a failure that has come before the change, or that has rejected it.
fn unsent(error: impl Into<TargetError>) -> TargetError {
    error.into().with_no_effect(true)
}

/// Converts the error of a change.
fn outcome(error: Error, change: Change<'_>, mode: &PutMode) -> TargetError {
    match (error, change, mode) {
        (Error::NotFound { .. }, Change::Complete(..), _) => unsent(TargetError::refusal(
            "the target has removed the unfinished upload",
        )),
        (Error::NotFound { .. }, Change::Put(..), PutMode::Create | PutMode::Overwrite) => unsent(
            TargetError::of_target("the store does not find the bucket; check endpoint and bucket"),
        ),
        (
            Error::NotFound { .. }
            | Error::AlreadyExists { .. }
            | Error::Precondition { .. }
            | Error::NotModified { .. },
            ..,
        ) => TargetError::changed(),
        (error, ..) => match TargetError::from(error) {
            error if error.cause == ErrorCause::Changed && error.has_no_effect() => TargetError::changed(),
            error if error.is_rejected_as_unsupported() => TargetError {
                scope: ErrorScope::Request,
                effect: ErrorEffect::RefusedWithoutEffect,
                ..error
            },
            error => error,
        },
    }
}
