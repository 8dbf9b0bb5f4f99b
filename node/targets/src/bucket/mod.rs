//! Bucket of an object store, with the prefix and the storage class of a target in each request.

pub(crate) mod azure;
pub(crate) mod condition_probe;
pub(crate) mod conditional;
pub(crate) mod google;
pub(crate) mod http_client;
mod listing;
pub(crate) mod open;
mod own_requests;
pub(crate) mod refusal;
mod role_service;
pub(crate) mod s3;
mod transcoding;
mod upload_checksum;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use hyper::header::HeaderValue;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, AttributeValue, Attributes, CopyMode, CopyOptions, Error, GetOptions, GetResult, ListResult,
    MultipartId, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};

use self::azure::{AzureRequests, BlockUpload, STAGING_TIER, staging_location};
use self::http_client::COMPLETION_CONDITION;
use self::listing::{ListQuery, Page, marks_directory, pages};
pub(crate) use self::own_requests::OwnRequests;
use crate::error::{TargetError, into_error, is_cold};
use crate::key_rules::KeyRules;

/// Name of the store in errors.
const STORE: &str = "bucket";
/// Requests of one call that run at the same time.
const DELETES_MAX_COUNT: usize = 20;

/// Bucket of an object store. Its callers do not see the prefix.
pub(crate) struct BucketStore {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) parts: Arc<dyn MultipartStore>,
    pub(crate) requests: Arc<OwnRequests>,
    pub(crate) prefix: Path,
    key_rules: KeyRules,
    pub(crate) storage_class: Option<String>,
    is_cold: bool,
}

impl BucketStore {
    /// Returns the name of an object with the prefix.
    pub(crate) fn full_path(&self, location: &Path) -> Path {
        self.prefix.parts().chain(location.parts()).collect()
    }

    /// Works like [`Self::full_path`] for an object that is read.
    fn read_path(&self, location: &Path) -> Result<Path> {
        let checked = self.key_rules.check_read(location.as_ref());
        checked.map_err(|error| into_error(STORE, error))?;
        Ok(self.full_path(location))
    }

    /// Works like [`Self::full_path`] for an object that is written or deleted.
    fn changed_path(&self, location: &Path) -> Result<Path> {
        let checked = self.key_rules.check_change(location.as_ref());
        checked.map_err(|error| into_error(STORE, error))?;
        Ok(self.full_path(location))
    }

    /// Returns the client for Azure, if the store is of that kind.
    pub(crate) fn azure(&self) -> Option<&AzureRequests> {
        match &*self.requests {
            OwnRequests::Azure(azure) => Some(azure),
            OwnRequests::S3(_) | OwnRequests::Google(_) => None,
        }
    }

    /// Lists a directory. The names in the result have the prefix.
    pub(crate) fn pages(
        &self,
        directory: Option<&Path>,
        after: Option<&Path>,
        is_recursive: bool,
    ) -> BoxStream<'static, Result<Page>> {
        let query = ListQuery {
            directory: self.full_path(&directory.cloned().unwrap_or_default()),
            after: after.map(|after| self.full_path(after)),
            is_recursive,
        };
        pages(Arc::clone(&self.requests), query)
    }

    fn list_after(
        &self,
        directory: Option<&Path>,
        after: Option<&Path>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let prefix = self.prefix.clone();
        let pages = self.pages(directory, after, true);
        let objects = pages.map_ok(|page| stream::iter(page.objects).map(Ok::<_, Error>));
        let objects = objects.try_flatten();
        objects.map_ok(move |meta| strip_meta(&prefix, meta)).boxed()
    }

    /// Returns the error of a request for the first byte of an object, if there is one.
    pub(crate) async fn probe(&self, path: &Path) -> Option<Error> {
        let first_byte = GetOptions::new().with_range(Some(0..1_u64));
        self.objects.get_opts(path, first_byte).await.err()
    }

    /// Finds the cause of a refused HEAD request.
    ///
    /// Its response has no error document, so wrong credentials look like a missing right for this key.
    async fn explain(&self, path: &Path, error: Error) -> Error {
        let is_wide = |error: &Error| TargetError::find(error).map(|error| error.is_target_wide());
        if is_wide(&error) != Some(false) {
            return error;
        }
        let cause = self.probe(path).await;
        cause
            .filter(|cause| is_wide(cause) == Some(true))
            .unwrap_or(error)
    }

    /// Completes an upload in parts under a condition. Google has none for that.
    pub(crate) async fn complete_if(
        &self,
        location: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        mode: &PutMode,
    ) -> Result<PutResult> {
        let path = self.changed_path(location)?;
        match (&*self.requests, self.requests.condition(mode)) {
            (OwnRequests::S3(_), None) | (OwnRequests::Google(_), _) => {
                self.parts.complete_multipart(&path, id, parts).await
            }
            (OwnRequests::S3(_), Some((name, value))) => {
                let value = HeaderValue::from_str(value).map_err(|error| into_error("S3", error))?;
                let completion = self.parts.complete_multipart(&path, id, parts);
                COMPLETION_CONDITION.scope((name, value), completion).await
            }
            (OwnRequests::Azure(azure), condition) => {
                let upload = BlockUpload::parse(id)?.with_condition(condition);
                let blocks_path = self.blocks_path(location, &upload);
                let committed = azure.commit_blocks(&blocks_path, &upload, &parts).await?;
                if upload.staged_at.is_none() {
                    return Ok(committed);
                }
                azure
                    .replace(&blocks_path, &path, self.storage_class.as_deref())
                    .await
            }
        }
    }

    /// Returns the name under which the blocks of an upload to Azure are stored.
    fn blocks_path(&self, location: &Path, upload: &BlockUpload) -> Path {
        self.full_path(upload.staged_at.as_ref().unwrap_or(location))
    }

    /// Adds the storage class, and names metadata as the store accepts it.
    fn stored_attributes(&self, attributes: &Attributes) -> Result<Attributes> {
        let mut stored = Attributes::with_capacity(attributes.len() + 1);
        for (name, value) in attributes {
            check_header_value(value)?;
            let name = match name {
                // Names at Azure are identifiers of C#.
                Attribute::Metadata(name) if self.azure().is_some() => {
                    Attribute::Metadata(name.replace('-', "_").into())
                }
                name => name.clone(),
            };
            stored.insert(name, value.clone());
        }
        if let Some(class) = &self.storage_class {
            stored.insert(Attribute::StorageClass, class.clone().into());
        }
        Ok(stored)
    }

    /// Works like [`Self::stored_attributes`] for a new object.
    ///
    /// The rounds of a backup get no cold class: they live for minutes, and a restore reads thousands of them.
    fn attributes_at(&self, location: &Path, attributes: &Attributes) -> Result<Attributes> {
        let mut stored = self.stored_attributes(attributes)?;
        if self.is_cold && location.as_ref().starts_with(".filegrid/state/") {
            stored.remove(&Attribute::StorageClass);
        }
        Ok(stored)
    }

    /// Reverses [`Self::stored_attributes`].
    fn shown_attributes(&self, attributes: Attributes) -> Attributes {
        if self.azure().is_none() {
            return attributes;
        }
        let shown = attributes.iter().map(|(name, value)| match name {
            Attribute::Metadata(name) => (Attribute::Metadata(name.replace('_', "-").into()), value.clone()),
            name => (name.clone(), value.clone()),
        });
        shown.collect()
    }
}

fn is_directory_blob(found: &GetResult) -> bool {
    let mut attributes = found.attributes.iter();
    found.meta.size == 0
        && attributes.any(|(name, value)| match name {
            Attribute::Metadata(name) => marks_directory(name, value),
            _ => false,
        })
}

/// Refuses a value that no header can have. The crate `object_store` would panic.
fn check_header_value(value: &AttributeValue) -> Result<()> {
    if value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(());
    }
    let error = TargetError::of_object("the metadata of the object is not ASCII");
    Err(into_error("target", error))
}

/// Removes the prefix of the target from the name of an object.
fn strip(prefix: &Path, path: &Path) -> Path {
    match path.prefix_match(prefix) {
        Some(rest) => rest.collect(),
        None => path.clone(),
    }
}

fn strip_meta(prefix: &Path, mut meta: ObjectMeta) -> ObjectMeta {
    meta.location = strip(prefix, &meta.location);
    meta
}

impl fmt::Debug for BucketStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "BucketStore({}/{})", self.objects, self.prefix)
    }
}

impl fmt::Display for BucketStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

#[async_trait]
impl ObjectStore for BucketStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        mut options: PutOptions,
    ) -> Result<PutResult> {
        options.attributes = self.attributes_at(location, &options.attributes)?;
        let path = self.changed_path(location)?;
        let Some(azure) = self.azure() else {
            return self.objects.put_opts(&path, payload, options).await;
        };
        match self
            .objects
            .put_opts(&path, payload.clone(), options.clone())
            .await
        {
            Err(error) if is_cold(&error) => {}
            result => return result,
        }
        let staged = self.full_path(&staging_location(&path));
        options
            .attributes
            .insert(Attribute::StorageClass, STAGING_TIER.into());
        self.objects.put_opts(&staged, payload, options).await?;
        azure.replace(&staged, &path, self.storage_class.as_deref()).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        mut options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        options.attributes = self.stored_attributes(&options.attributes)?;
        self.objects
            .put_multipart_opts(&self.changed_path(location)?, options)
            .await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let path = self.read_path(location)?;
        let is_head = options.head;
        let mut result = match self.objects.get_opts(&path, options).await {
            Err(error @ Error::Generic { .. }) if TargetError::find(&error).is_none() => {
                let text = "the response for this object is not that of an object store: check the endpoint";
                return Err(into_error(STORE, TargetError::of_request(text)));
            }
            Err(error) if is_head => return Err(self.explain(&path, error).await),
            result => result?,
        };
        if self.azure().is_some() && is_directory_blob(&result) {
            return Err(Error::NotFound {
                path: path.to_string(),
                source: "the blob is a directory".into(),
            });
        }
        result.meta = strip_meta(&self.prefix, result.meta);
        result.attributes = self.shown_attributes(result.attributes);
        Ok(result)
    }

    /// Deletes objects one by one: many stores and credentials do not permit requests for several objects.
    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let (objects, requests) = (Arc::clone(&self.objects), Arc::clone(&self.requests));
        let prefix = self.prefix.clone();
        let key_rules = self.key_rules;
        let delete = move |location: Result<Path>| {
            let (objects, requests, prefix) = (Arc::clone(&objects), Arc::clone(&requests), prefix.clone());
            async move {
                let location = location?;
                let checked = key_rules.check_change(location.as_ref());
                checked.map_err(|error| into_error(STORE, error))?;
                let path: Path = prefix.parts().chain(location.parts()).collect();
                let deleted = match &*requests {
                    OwnRequests::Azure(azure) => azure.delete(&path, &[]).await,
                    OwnRequests::S3(_) | OwnRequests::Google(_) => objects.delete(&path).await,
                };
                match deleted {
                    Ok(()) | Err(Error::NotFound { .. }) => Ok(location),
                    Err(error) => Err(error),
                }
            }
        };
        locations.map(delete).buffered(DELETES_MAX_COUNT).boxed()
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_after(directory, None)
    }

    fn list_with_offset(
        &self,
        directory: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_after(directory, Some(offset))
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        let (mut common_prefixes, mut objects) = (Vec::new(), Vec::new());
        let mut pages = self.pages(directory, None, false);
        while let Some(page) = pages.try_next().await? {
            common_prefixes.extend(page.directories.iter().map(|path| strip(&self.prefix, path)));
            objects.extend(
                page.objects
                    .into_iter()
                    .map(|meta| strip_meta(&self.prefix, meta)),
            );
        }
        // Azure may repeat a directory on the next page.
        common_prefixes.dedup();
        Ok(ListResult {
            common_prefixes,
            objects,
            extensions: Default::default(),
        })
    }

    /// Copies an object. Succeeds only after the store has reported that the copy is complete.
    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let from = self.read_path(from)?;
        let to = self.changed_path(to)?;
        match (self.azure(), options.mode) {
            (Some(azure), CopyMode::Overwrite) => azure.copy(&from, &to, &[]).await.map(drop),
            (Some(azure), CopyMode::Create) => {
                azure.copy(&from, &to, &[("if-none-match", "*")]).await.map(drop)
            }
            (None, _) => self.objects.copy_opts(&from, &to, options).await,
        }
    }
}

#[async_trait]
impl MultipartStore for BucketStore {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.create_multipart_opts(path, PutMultipartOptions::default())
            .await
    }

    async fn create_multipart_opts(
        &self,
        path: &Path,
        mut options: PutMultipartOptions,
    ) -> Result<MultipartId> {
        options.attributes = self.attributes_at(path, &options.attributes)?;
        let path = self.changed_path(path)?;
        if self.azure().is_none() {
            return self.parts.create_multipart_opts(&path, options).await;
        }
        let is_archived = self.probe(&path).await.is_some_and(|error| is_cold(&error));
        let staged_at = is_archived.then(|| staging_location(&path));
        BlockUpload::new(&options.attributes, staged_at).id()
    }

    async fn put_part(
        &self,
        path: &Path,
        id: &MultipartId,
        index: usize,
        payload: PutPayload,
    ) -> Result<PartId> {
        let own_path = self.changed_path(path)?;
        let path = match self.azure() {
            Some(_) => self.blocks_path(path, &BlockUpload::parse(id)?),
            None => own_path,
        };
        self.parts.put_part(&path, id, index, payload).await
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.complete_if(path, id, parts, &PutMode::Overwrite).await
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        let aborted = match &*self.requests {
            OwnRequests::Azure(azure) => match BlockUpload::parse(id)?.staged_at {
                Some(staged) => azure.delete(&self.full_path(&staged), &[]).await,
                // Azure has no request that removes blocks. They expire after a week.
                None => Ok(()),
            },
            OwnRequests::S3(s3) => s3.abort_upload(&self.full_path(path), id).await,
            OwnRequests::Google(_) => self.parts.abort_multipart(&self.full_path(path), id).await,
        };
        match aborted {
            Err(Error::NotFound { .. }) => Ok(()),
            result => result,
        }
    }
}
