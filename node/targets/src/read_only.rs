//! Objects of a target as a passive node has them: each change is refused before a request is sent.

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
pub(super) struct ReadOnlyStore(pub(super) Arc<dyn ObjectStore>);

/// Returns the error of a change that a passive node refuses.
pub(super) fn passive_error() -> TargetError {
    TargetError::of_target("this node was started with --passive, and changes nothing at targets")
}

fn refuse<T>() -> Result<T> {
    Err(into_error("read-only", passive_error()))
}

impl fmt::Display for ReadOnlyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "read-only {}", self.0)
    }
}

#[async_trait]
impl ObjectStore for ReadOnlyStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.0.get_opts(location, options).await
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(directory)
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(directory).await
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        refuse()
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        refuse()
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        locations.map(|_| refuse()).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        refuse()
    }
}

#[async_trait]
impl MultipartStore for ReadOnlyStore {
    async fn create_multipart(&self, _: &Path) -> Result<MultipartId> {
        refuse()
    }

    async fn put_part(&self, _: &Path, _: &MultipartId, _: usize, _: PutPayload) -> Result<PartId> {
        refuse()
    }

    async fn complete_multipart(&self, _: &Path, _: &MultipartId, _: Vec<PartId>) -> Result<PutResult> {
        refuse()
    }

    async fn abort_multipart(&self, _: &Path, _: &MultipartId) -> Result<()> {
        refuse()
    }
}
