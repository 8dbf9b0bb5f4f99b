//! Decides on each change before its request: at a fenced target, a passive node, or an FTP server.

use std::fmt;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attributes, CopyOptions, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};
use uuid::Uuid;

use crate::error::into_error;
use crate::{
    BucketAbilities, ErrorCause, ErrorScope, GuardedBucket, ListedPage, OpenTarget, TargetError, Targets,
};

/// Rule for the changes at a target.
#[derive(Clone)]
pub(super) enum Admission {
    /// All changes pass.
    Free,
    /// All changes fail with this error.
    Refused(TargetError),
    /// The fence decides for the target with this ID.
    Fenced(Weak<Targets>, Uuid),
}

impl Admission {
    /// Waits until a change may begin.
    async fn admit(&self) -> Result<(), TargetError> {
        let admitted = match self {
            Self::Free => Ok(()),
            Self::Refused(refusal) => Err(refusal.clone()),
            Self::Fenced(targets, id) => match targets.upgrade() {
                Some(targets) => targets.admit_change(*id).await,
                None => Err(TargetError::temporary("this node is stopping")),
            },
        };
        // The failure of a look says nothing about the object of the change.
        admitted.map_err(|error| TargetError {
            cause: match error.cause {
                ErrorCause::Changed => ErrorCause::Temporary,
                ErrorCause::Cold => ErrorCause::Permanent,
                cause => cause,
            },
            scope: ErrorScope::Target,
            ..error.with_no_effect(true)
        })
    }
}

/// Returns the error of a change that a passive node refuses.
pub(super) fn passive_error() -> TargetError {
    TargetError::of_target("this node was started with --passive, and changes nothing at targets")
}

impl Targets {
    /// Checks that this node may change targets at all.
    ///
    /// # Errors
    ///
    /// On a passive node.
    pub fn check_not_passive(&self) -> Result<(), TargetError> {
        if self.is_read_only {
            Err(passive_error())
        } else {
            Ok(())
        }
    }
}

fn store_error(error: TargetError) -> object_store::Error {
    into_error("admission", error)
}

/// Object store that passes on reads and listings, and the changes that are admitted.
pub(super) struct AdmittingStore {
    /// An error if reads are refused too.
    pub(super) objects: Result<Arc<dyn ObjectStore>, TargetError>,
    pub(super) parts: Result<Arc<dyn MultipartStore>, TargetError>,
    pub(super) admission: Admission,
}

impl AdmittingStore {
    async fn admit(&self) -> Result<()> {
        self.admission.admit().await.map_err(store_error)
    }

    fn objects(&self) -> Result<&Arc<dyn ObjectStore>> {
        self.objects.as_ref().map_err(|error| store_error(error.clone()))
    }

    fn parts(&self) -> Result<&Arc<dyn MultipartStore>> {
        self.parts.as_ref().map_err(|error| store_error(error.clone()))
    }
}

fn failed_stream<T: Send + 'static, E: Send + 'static>(error: E) -> BoxStream<'static, Result<T, E>> {
    stream::iter([Err(error)]).boxed()
}

impl fmt::Display for AdmittingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("admitting store")
    }
}

impl fmt::Debug for AdmittingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for AdmittingStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.objects()?.get_opts(location, options).await
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects()
            .map_or_else(failed_stream, |objects| objects.list(directory))
    }

    fn list_with_offset(
        &self,
        directory: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects().map_or_else(failed_stream, |objects| {
            objects.list_with_offset(directory, offset)
        })
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        self.objects()?.list_with_delimiter(directory).await
    }

    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.admit().await?;
        self.objects()?.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        // Its completion would need no admission. Callers use `MultipartStore`.
        Err(store_error(TargetError::unsupported()))
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let admission = self.admission.clone();
        let admitted = locations.then(move |location| {
            let admission = admission.clone();
            async move { admission.admit().await.map_err(store_error).and(location) }
        });
        self.objects()
            .map_or_else(failed_stream, |objects| objects.delete_stream(admitted.boxed()))
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.admit().await?;
        self.objects()?.copy_opts(from, to, options).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        self.admit().await?;
        self.objects()?.rename_opts(from, to, options).await
    }
}

#[async_trait]
impl MultipartStore for AdmittingStore {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.admit().await?;
        self.parts()?.create_multipart(path).await
    }

    async fn create_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<MultipartId> {
        self.admit().await?;
        self.parts()?.create_multipart_opts(path, options).await
    }

    async fn put_part(
        &self,
        path: &Path,
        id: &MultipartId,
        index: usize,
        payload: PutPayload,
    ) -> Result<PartId> {
        self.admit().await?;
        self.parts()?.put_part(path, id, index, payload).await
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.admit().await?;
        self.parts()?.complete_multipart(path, id, parts).await
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        self.admit().await?;
        self.parts()?.abort_multipart(path, id).await
    }
}

impl OpenTarget {
    async fn admitted_bucket(&self) -> Result<&dyn GuardedBucket, TargetError> {
        self.admission.admit().await?;
        self.unfenced_bucket()
    }
}

#[async_trait]
impl GuardedBucket for OpenTarget {
    async fn put(
        &self,
        key: &Path,
        payload: PutPayload,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        self.admitted_bucket()
            .await?
            .put(key, payload, attributes, replaced)
            .await
    }

    async fn complete(
        &self,
        key: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        self.admitted_bucket()
            .await?
            .complete(key, id, parts, replaced)
            .await
    }

    async fn copy(
        &self,
        from: &ObjectMeta,
        to: &Path,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        self.admitted_bucket()
            .await?
            .copy(from, to, attributes, replaced)
            .await
    }

    async fn delete(&self, object: &ObjectMeta) -> Result<(), TargetError> {
        self.admitted_bucket().await?.delete(object).await
    }

    fn list(&self, directory: &Path) -> BoxStream<'static, Result<ListedPage, TargetError>> {
        self.unfenced_bucket()
            .map_or_else(failed_stream, |bucket| bucket.list(directory))
    }

    async fn probe(&self) -> Result<BucketAbilities, TargetError> {
        match self.admitted_bucket().await {
            Ok(bucket) => bucket.probe().await,
            // Credentials that cannot read or write the claim can change nothing.
            Err(error) if error.is_refusal() => Ok(BucketAbilities {
                refusal: Some(error.text),
                ..BucketAbilities::default()
            }),
            Err(error) => Err(error),
        }
    }
}
