//! Store that refuses each change before a request is sent: on a passive node, and for an FTP server.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use crate::TargetError;
use crate::error::into_error;

/// Object store that passes on only reads and listings.
#[derive(Debug)]
pub(super) struct ReadOnlyStore {
    /// `None` if reads are refused too.
    pub(super) objects: Option<Arc<dyn ObjectStore>>,
    pub(super) refusal: TargetError,
}

/// Returns the error of a change that a passive node refuses.
pub(super) fn passive_error() -> TargetError {
    TargetError::of_target("this node was started with --passive, and changes nothing at targets")
}

impl ReadOnlyStore {
    fn refuse<T>(&self) -> Result<T> {
        Err(into_error("read-only", self.refusal.clone()))
    }

    fn objects(&self) -> Result<&dyn ObjectStore> {
        self.objects.as_deref().map_or_else(|| self.refuse(), Ok)
    }
}

impl fmt::Display for ReadOnlyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("read-only store")
    }
}

#[async_trait]
impl ObjectStore for ReadOnlyStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.objects()?.get_opts(location, options).await
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.objects() {
            Ok(objects) => objects.list(directory),
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        self.objects()?.list_with_delimiter(directory).await
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        self.refuse()
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.refuse()
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let refusal = self.refusal.clone();
        locations
            .map(move |_| Err(into_error("read-only", refusal.clone())))
            .boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        self.refuse()
    }
}

#[async_trait]
impl MultipartStore for ReadOnlyStore {
    async fn create_multipart(&self, _: &Path) -> Result<MultipartId> {
        self.refuse()
    }

    async fn put_part(&self, _: &Path, _: &MultipartId, _: usize, _: PutPayload) -> Result<PartId> {
        self.refuse()
    }

    async fn complete_multipart(&self, _: &Path, _: &MultipartId, _: Vec<PartId>) -> Result<PutResult> {
        self.refuse()
    }

    async fn abort_multipart(&self, _: &Path, _: &MultipartId) -> Result<()> {
        self.refuse()
    }
}
