//! Partner that is an object store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, GetOptions, MultipartId, ObjectMeta, ObjectStore as _, ObjectStoreExt as _,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
};

use super::content::with_length;
use super::listing::{ListingBudget, with_listing_timeout};
use super::names::{NameLocks, check_path};
use super::{ByteStream, Partner, PartnerError, PartnerFile, PartnerListing, PartnerWrite};
use crate::TargetError;
use crate::bucket::BucketStore;
use crate::open_target::{S3_COPY_MAX_BYTES, part_bytes};

/// Metadata with [`PartnerWrite::job`].
const JOB_ATTRIBUTE: &str = "filegrid-job";
/// Parts of one object that are in memory.
const PARTS_IN_FLIGHT_COUNT: usize = 2;

/// Objects of a bucket as the files of a partner.
pub(crate) struct ObjectPartner {
    /// Client that repeats failed requests, for all that neither publishes nor deletes an object.
    retrying: Arc<BucketStore>,
    /// Client that sends each request once.
    writer: Arc<BucketStore>,
    /// False if the store has no conditional writes.
    sends_conditions: AtomicBool,
    locks: NameLocks,
}

fn location(path: &str) -> Result<Path, PartnerError> {
    check_path(path)?;
    // `Path::from` would percent-encode the name.
    Path::parse(path).map_err(|error| unchanged(error.into()))
}

/// Converts the error of a request that has changed no object.
fn unchanged(error: Error) -> PartnerError {
    match error {
        Error::NotFound { .. } => PartnerError::Missing,
        error => PartnerError::not_done(error.into()),
    }
}

/// Converts the error of a request that publishes or deletes an object.
fn outcome(error: Error) -> PartnerError {
    if let Error::AlreadyExists { .. } | Error::Precondition { .. } = error {
        return PartnerError::Exists;
    }
    match TargetError::from(error) {
        error if error.has_no_effect() => PartnerError::not_done(error),
        error => PartnerError::Failed(error).into_failed(),
    }
}

/// Listings have milliseconds where `HEAD` has seconds, and Azure quotes the tag only in the latter.
fn file_of(meta: &ObjectMeta) -> PartnerFile {
    PartnerFile {
        size: meta.size,
        modified_at: meta.last_modified.timestamp() * 1000,
        tag: meta.e_tag.as_ref().map(|tag| tag.trim_matches('"').to_owned()),
        job: None,
    }
}

/// Divides content into parts of one length, and a shorter last one.
fn into_parts(content: ByteStream, length: u64) -> BoxStream<'static, Result<PutPayload, PartnerError>> {
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    let start = (content.fuse(), Bytes::new());
    let parts = stream::try_unfold(start, move |(mut content, mut rest)| async move {
        let (mut chunks, mut missing) = (Vec::new(), length);
        while missing > 0 {
            if rest.is_empty() {
                let Some(next) = content.try_next().await? else {
                    break;
                };
                rest = next;
            }
            let chunk = rest.split_to(missing.min(rest.len()));
            missing -= chunk.len();
            chunks.push(chunk);
        }
        Ok((missing < length).then(|| (PutPayload::from_iter(chunks), (content, rest))))
    });
    parts.boxed()
}

impl ObjectPartner {
    pub(crate) fn new(retrying: Arc<BucketStore>, writer: Arc<BucketStore>, sends_conditions: bool) -> Self {
        Self {
            retrying,
            writer,
            sends_conditions: sends_conditions.into(),
            locks: NameLocks::default(),
        }
    }

    /// Sends the request that makes an object visible, after [`Self::check_writable`].
    ///
    /// Repeats it without its condition if the store implements none, as a bucket mirror does.
    async fn publish<F: Future<Output = Result<PutResult, Error>>>(
        &self,
        may_replace: bool,
        send: impl Fn(PutMode) -> F,
    ) -> Result<(), PartnerError> {
        if !may_replace && self.sends_conditions.load(Ordering::Relaxed) {
            match send(PutMode::Create).await.map_err(outcome) {
                Err(PartnerError::NotDone(error)) if error.is_rejected_as_unsupported() => {}
                sent => return sent.map(drop),
            }
        }
        send(PutMode::Overwrite).await.map_err(outcome)?;
        self.sends_conditions.fetch_and(may_replace, Ordering::Relaxed);
        Ok(())
    }

    async fn list_pages(
        &self,
        directory: &Path,
        enters: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        max_entries: usize,
    ) -> Result<PartnerListing, TargetError> {
        let (mut listing, mut budget) = (PartnerListing::default(), ListingBudget::new(max_entries));
        let prefix = match self.retrying.full_path(directory) {
            path if path.is_root() => String::new(),
            path => format!("{path}/"),
        };
        // One listing has all levels, which takes fewer requests than one for each directory.
        let is_wanted = |path: &&str| {
            path.match_indices('/')
                .all(|(end, _)| enters(path.split_at(end).0))
        };
        let mut pages = self.retrying.pages(Some(directory), None, true);
        while let Some(page) = pages.try_next().await? {
            budget.add_reply()?;
            for object in &page.objects {
                if let Some(path) = object.location.as_ref().strip_prefix(&prefix).filter(is_wanted) {
                    budget.add_entry(path)?;
                    listing.files.push((path.to_owned(), file_of(object)));
                }
            }
            for key in &page.invalid_keys {
                let Some(path) = key.strip_prefix(&prefix).filter(is_wanted) else {
                    continue;
                };
                budget.add_entry(key)?;
                // Consoles store a directory as an empty object with a slash at its end.
                if !key.ends_with('/') {
                    listing.invalid_names.push(path.to_owned());
                }
            }
        }
        Ok(listing)
    }

    /// Fails if an object exists. Some stores ignore the condition of a write.
    async fn check_absent(&self, location: &Path) -> Result<(), PartnerError> {
        match self.retrying.head(location).await.map_err(unchanged) {
            Ok(_) => Err(PartnerError::Exists),
            Err(PartnerError::Missing) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Works like [`Self::check_absent`], but accepts credentials that may only write.
    async fn check_writable(&self, location: &Path, may_replace: bool) -> Result<(), PartnerError> {
        if may_replace {
            return Ok(());
        }
        match self.check_absent(location).await {
            Err(PartnerError::NotDone(error)) if error.is_refusal() => Ok(()),
            checked => checked,
        }
    }

    async fn put(&self, location: &Path, write: PartnerWrite<'_>) -> Result<(), PartnerError> {
        let job = (Attribute::Metadata(JOB_ATTRIBUTE.into()), write.job.to_owned());
        let attributes = Attributes::from_iter([job]);
        let content = with_length(write.content, write.size);
        let part_bytes = part_bytes(write.size);
        if write.size > part_bytes {
            let parts = into_parts(content, part_bytes);
            return self
                .put_parts(location, attributes, parts, write.may_replace)
                .await;
        }
        let chunks: Vec<Bytes> = content.try_collect().await?;
        self.check_writable(location, write.may_replace).await?;
        let payload = PutPayload::from_iter(chunks);
        let put = |mode| {
            let options = PutOptions {
                mode,
                ..attributes.clone().into()
            };
            self.writer.put_opts(location, payload.clone(), options)
        };
        self.publish(write.may_replace, put).await
    }

    async fn put_parts(
        &self,
        location: &Path,
        attributes: Attributes,
        parts: BoxStream<'static, Result<PutPayload, PartnerError>>,
        may_replace: bool,
    ) -> Result<(), PartnerError> {
        let invisible = |error: Error| PartnerError::not_done(error.into());
        self.check_writable(location, may_replace).await?;
        let options = PutMultipartOptions {
            attributes,
            ..PutMultipartOptions::default()
        };
        let id = self.retrying.create_multipart_opts(location, options).await;
        let id = &id.map_err(invisible)?;
        let uploads = parts.enumerate().map(|(index, part)| async move {
            let uploaded = self.retrying.put_part(location, id, index, part?).await;
            uploaded.map_err(invisible)
        });
        let completed = match uploads.buffered(PARTS_IN_FLIGHT_COUNT).try_collect().await {
            Ok(parts) => self.complete(location, id, parts, may_replace).await,
            Err(error) => Err(error),
        };
        if completed.is_err() {
            // If this fails too, the parts remain for a lifecycle rule of the bucket.
            let _ = self.retrying.abort_multipart(location, id).await;
        }
        completed
    }

    async fn complete(
        &self,
        location: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        may_replace: bool,
    ) -> Result<(), PartnerError> {
        // The upload of the parts may have taken hours.
        self.check_writable(location, may_replace).await?;
        let parts = &parts;
        let complete =
            |mode| async move { self.writer.complete_if(location, id, parts.clone(), &mode).await };
        self.publish(may_replace, complete).await
    }

    async fn copy_and_delete(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError> {
        let (source, destination) = (location(from)?, location(to)?);
        let _lock = self.locks.lock(to).await;
        let file = self.stat(from).await?;
        if !may_replace {
            self.check_absent(&destination).await?;
        }
        if from == to {
            return Ok(());
        }
        if file.size <= S3_COPY_MAX_BYTES {
            self.writer.copy(&source, &destination).await.map_err(outcome)?;
        } else {
            let write = PartnerWrite {
                path: to,
                size: file.size,
                content: self.read(from).await?,
                job: file.job.as_deref().unwrap_or_default(),
                may_replace,
            };
            self.put(&destination, write).await?;
        }
        // A copy takes time. A version that has arrived meanwhile is not in it.
        match self.stat(from).await {
            Ok(now) if (now.size, &now.tag) == (file.size, &file.tag) => {
                self.remove(from).await.map_err(PartnerError::into_failed)
            }
            Ok(_) | Err(PartnerError::Missing) => Ok(()),
            Err(error) => Err(error.into_failed()),
        }
    }
}

#[async_trait]
impl Partner for ObjectPartner {
    fn is_object_store(&self) -> bool {
        true
    }

    async fn connect(&self) -> Result<(), PartnerError> {
        Ok(())
    }

    async fn resolve(&self, path: &str) -> Result<String, PartnerError> {
        Ok(format!("/{}", self.retrying.full_path(&location(path)?)))
    }

    async fn list(
        &self,
        directory: &str,
        enters: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        max_entries: usize,
    ) -> Result<PartnerListing, PartnerError> {
        let directory = location(directory)?;
        let listing = self.list_pages(&directory, enters, max_entries);
        with_listing_timeout(async { listing.await.map_err(PartnerError::not_done) }).await
    }

    async fn stat(&self, path: &str) -> Result<PartnerFile, PartnerError> {
        let location = location(path)?;
        let found = self
            .retrying
            .get_opts(&location, GetOptions::new().with_head(true));
        match found.await.map_err(unchanged) {
            Ok(found) => {
                let job = found.attributes.get(&Attribute::Metadata(JOB_ATTRIBUTE.into()));
                Ok(PartnerFile {
                    job: job.map(|job| job.to_string()),
                    ..file_of(&found.meta)
                })
            }
            // The response to `HEAD` is the same if the whole bucket is missing.
            Err(PartnerError::Missing) => {
                let appeared = || TargetError::of_request("the object has just been created");
                let cause = self.retrying.probe(&self.retrying.full_path(&location)).await;
                Err(cause.map_or_else(|| PartnerError::NotDone(appeared()), unchanged))
            }
            Err(error) => Err(error),
        }
    }

    async fn has_directory(&self, path: &str) -> Result<bool, PartnerError> {
        check_path(path).map(|()| true)
    }

    async fn read(&self, path: &str) -> Result<ByteStream, PartnerError> {
        let found = self.retrying.get(&location(path)?).await.map_err(unchanged)?;
        let size = found.meta.size;
        let content = found
            .into_stream()
            .map_err(|error| PartnerError::not_done(error.into()));
        Ok(with_length(content.boxed(), size))
    }

    async fn create_directories(&self, path: &str) -> Result<(), PartnerError> {
        check_path(path)
    }

    async fn write(&self, write: PartnerWrite<'_>) -> Result<(), PartnerError> {
        let location = location(write.path)?;
        let _lock = self.locks.lock(write.path).await;
        let path = write.path;
        match self.put(&location, write).await {
            Err(error) if error.is_refusal() => Err(error.naming(&format!("write /{path}"))),
            written => written,
        }
    }

    async fn rename(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError> {
        let moved = self.copy_and_delete(from, to, may_replace).await;
        moved.map_err(|error| error.naming(&format!("rename /{from} to /{to}")))
    }

    async fn remove(&self, path: &str) -> Result<(), PartnerError> {
        match self.writer.delete(&location(path)?).await {
            Ok(()) => Ok(()),
            Err(error) => Err(outcome(error).naming(&format!("delete /{path}"))),
        }
    }
}
