//! Object store over files. An object is written under a temporary name, and appears by a rename.
//!
//! Because of the rename, a file server never passes on half of a file. The local store of `object_store` would not do:
//! it refuses metadata and some names, and sets no modification times.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use filegrid_base::clock;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, CopyMode, CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult,
    MultipartId, MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, RenameOptions, RenameTargetMode, Result,
};
use uuid::Uuid;

use super::listing::{e_tag, join, list_directory, list_recursively, missing_root, object_meta, upload_path};
use super::{FileError, FileSystem, FileWrite, generic};
use crate::error::TargetError;
use crate::{MTIME_ATTRIBUTE, PartSize};

/// Objects that one call deletes at the same time.
const DELETES_MAX_COUNT: usize = 20;
/// Attempts to write to a directory that others delete at the same time, because it is empty.
const CREATE_MAX_COUNT: usize = 5;

/// Object store over files.
#[derive(Debug)]
pub(crate) struct FileStore<F> {
    files: Arc<F>,
    /// Directory of all objects below that of the target; empty if it is the same.
    prefix: String,
}

impl<F: FileSystem> FileStore<F> {
    pub(crate) fn new(files: F, prefix: &Path) -> Self {
        Self {
            files: Arc::new(files),
            prefix: prefix.to_string(),
        }
    }

    fn path(&self, location: &Path) -> String {
        if location.is_root() {
            return self.prefix.clone();
        }
        join(&self.prefix, location.as_ref())
    }

    /// Writes the first bytes of a new file, and creates its directories.
    async fn create<'w>(&self, write: impl Fn() -> FileWrite<'w>) -> Result<Option<i64>, FileError> {
        for _ in 0..CREATE_MAX_COUNT {
            match self.files.write(write()).await {
                Err(FileError::Missing) => self.create_parents(write().path).await?,
                result => return result,
            }
        }
        self.files.write(write()).await
    }

    /// Creates the directories above a path, but not that of the target: its disk may not be mounted.
    async fn create_parents(&self, path: &str) -> Result<(), FileError> {
        self.files.stat("").await.map_err(missing_root)?;
        for (end, _) in path.match_indices('/') {
            let directory = path.get(..end).unwrap_or_default();
            match self.files.create_directory(directory).await {
                Ok(()) | Err(FileError::Exists) => {}
                // Another task may just have deleted the parent. The caller tries again.
                Err(FileError::Missing) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Gives a complete file its name.
    async fn publish(&self, from: &str, to: &str, may_replace: bool) -> Result<(), FileError> {
        for _ in 0..CREATE_MAX_COUNT {
            match self.files.rename(from, to, may_replace).await {
                // The source exists, so a directory of the destination is missing.
                Err(FileError::Missing) if self.files.stat(from).await.is_ok() => {
                    self.create_parents(to).await?
                }
                result => return result,
            }
        }
        self.files.rename(from, to, may_replace).await
    }

    /// Deletes the directories above a path that are empty now.
    async fn remove_empty_parents(&self, path: &str) {
        let mut rest = path;
        while let Some((directory, _)) = rest.rsplit_once('/')
            && directory.len() > self.prefix.len()
            && self.files.remove_directory(directory).await.is_ok()
        {
            rest = directory;
        }
    }

    async fn put(
        &self,
        path: &str,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult, FileError> {
        let may_replace = match options.mode {
            PutMode::Overwrite => true,
            PutMode::Create => false,
            PutMode::Update(_) => return Err(TargetError::unsupported().into()),
        };
        let (size, upload) = (payload.content_length() as u64, upload_path(path, &new_id()));
        let write = || FileWrite {
            path: &upload,
            is_new: true,
            offset: 0,
            payload: payload.clone(),
            completed_at: Some(modified_at(&options.attributes)),
        };
        let published = match self.create(write).await {
            Ok(time) => self.publish(&upload, path, may_replace).await.map(|()| time),
            Err(error) => Err(error),
        };
        if published.is_err() {
            // A later listing deletes it if this fails.
            let _ = self.files.remove(&upload).await;
        }
        Ok(put_result(size, published?))
    }

    async fn get(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let path = self.path(location);
        let info = self.files.stat(&path).await;
        if info == Err(FileError::Missing) {
            let root = self.files.stat("").await;
            root.map_err(|error| generic(missing_root(error)))?;
        }
        let info = info.map_err(|error| error.of_object(&path))?;
        if info.is_directory {
            return Err(FileError::Missing.of_object(&path));
        }
        let meta = object_meta(location.clone(), &info);
        options.check_preconditions(&meta)?;
        let range = match &options.range {
            Some(range) => range
                .as_range(info.size)
                .map_err(|_| generic(TargetError::of_object("the object is shorter than expected")))?,
            None => 0..info.size,
        };
        let bytes = if options.head || range.is_empty() {
            stream::empty().boxed()
        } else {
            let bytes = self.files.read(&path, range.clone()).await;
            let bytes = bytes.map_err(|error| error.of_object(&path))?;
            bytes.map_err(generic).boxed()
        };
        Ok(GetResult {
            payload: GetResultPayload::Stream(bytes),
            meta,
            range,
            attributes: Attributes::new(),
            extensions: Default::default(),
        })
    }

    async fn complete(&self, path: &str, id: &str, parts: &[PartId]) -> Result<PutResult, FileError> {
        let upload = upload_path(path, id);
        let parsed = UploadId::parse(id)?;
        let lengths = parts
            .iter()
            .map(|part| part.content_id.parse::<u64>().unwrap_or(0));
        let size: u64 = lengths.sum();
        if self.files.stat(&upload).await?.size != size {
            return Err(TargetError::of_object("a part of the upload is missing").into());
        }
        let time = self.files.write(FileWrite {
            path: &upload,
            is_new: false,
            offset: size,
            payload: PutPayload::new(),
            completed_at: Some(parsed.modified_at),
        });
        let time = time.await?;
        self.publish(&upload, path, true).await?;
        Ok(put_result(size, time))
    }
}

/// Properties of an upload in parts that its ID contains.
struct UploadId {
    part_bytes: u64,
    modified_at: i64,
}

impl UploadId {
    /// Parses an ID of the form `PART_BYTES.SECONDS.RANDOM.MILLISECONDS`.
    ///
    /// Those of version 0.2.0 lack the last part.
    fn parse(id: &str) -> Result<Self, FileError> {
        let parse = || {
            let mut fields = id.split('.');
            let (part_bytes, seconds) = (fields.next()?.parse().ok()?, fields.next()?.parse::<i64>().ok()?);
            let milliseconds: i64 = fields.nth(1).map_or(Some(0), |field| field.parse().ok())?;
            Some(Self {
                part_bytes,
                modified_at: seconds.saturating_mul(1000).saturating_add(milliseconds),
            })
        };
        parse().ok_or(FileError::Missing)
    }
}

fn new_id() -> String {
    Uuid::new_v4().simple().to_string()
}

/// Returns the modification time of a new object in Unix milliseconds.
fn modified_at(attributes: &Attributes) -> i64 {
    let time = attributes.get(&Attribute::Metadata(MTIME_ATTRIBUTE.into()));
    let time = time.and_then(|time| time.parse::<i64>().ok());
    time.unwrap_or_else(clock::now_ms)
}

fn put_result(size: u64, modified_at: Option<i64>) -> PutResult {
    PutResult {
        e_tag: modified_at.map(|time| e_tag(size, time)),
        version: None,
        extensions: Default::default(),
    }
}

impl<F> fmt::Display for FileStore<F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "FileStore({})", self.prefix)
    }
}

#[async_trait]
impl<F: FileSystem> ObjectStore for FileStore<F> {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let path = self.path(location);
        let result = self.put(&path, payload, options).await;
        result.map_err(|error| error.of_object(&path))
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        // `MultipartStore` does the same, and can continue an upload.
        Err(Error::NotImplemented {
            operation: "put_multipart_opts".to_owned(),
            implementer: self.to_string(),
        })
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.get(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let store = Self {
            files: Arc::clone(&self.files),
            prefix: self.prefix.clone(),
        };
        let store = Arc::new(store);
        let delete = move |location: Result<Path>| {
            let store = Arc::clone(&store);
            async move {
                let location = location?;
                let path = store.path(&location);
                match store.files.remove(&path).await {
                    Ok(()) => store.remove_empty_parents(&path).await,
                    Err(FileError::Missing) => {}
                    Err(error) => return Err(error.of_object(&path)),
                }
                Ok(location)
            }
        };
        locations.map(delete).buffered(DELETES_MAX_COUNT).boxed()
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let directory = self.path(&directory.cloned().unwrap_or_default());
        list_recursively(Arc::clone(&self.files), self.prefix.clone(), directory)
    }

    async fn list_with_delimiter(&self, directory: Option<&Path>) -> Result<ListResult> {
        let directory = self.path(&directory.cloned().unwrap_or_default());
        list_directory(self.files.as_ref(), &self.prefix, &directory).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let (from, to) = (self.path(from), self.path(to));
        let upload = upload_path(&to, &new_id());
        let copy = async {
            self.create_parents(&to).await?;
            self.files.copy(&from, &upload).await?;
            let may_replace = matches!(options.mode, CopyMode::Overwrite);
            self.publish(&upload, &to, may_replace).await
        };
        let copied = copy.await;
        if copied.is_err() {
            // A later listing deletes it if this fails.
            let _ = self.files.remove(&upload).await;
        }
        copied.map_err(|error| error.of_object(&from))
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        let (from, to) = (self.path(from), self.path(to));
        let may_replace = matches!(options.target_mode, RenameTargetMode::Overwrite);
        let renamed = self.publish(&from, &to, may_replace).await;
        renamed.map_err(|error| error.of_object(&from))?;
        self.remove_empty_parents(&from).await;
        Ok(())
    }
}

#[async_trait]
impl<F: FileSystem> MultipartStore for FileStore<F> {
    async fn create_multipart(&self, path: &Path) -> Result<MultipartId> {
        self.create_multipart_opts(path, PutMultipartOptions::default())
            .await
    }

    async fn create_multipart_opts(&self, path: &Path, options: PutMultipartOptions) -> Result<MultipartId> {
        let Some(PartSize(part_bytes)) = options.extensions.get::<PartSize>() else {
            return Err(generic(TargetError::of_object(
                "the upload does not name the size of its parts",
            )));
        };
        let time = modified_at(&options.attributes);
        let (seconds, milliseconds) = (time.div_euclid(1000), time.rem_euclid(1000));
        let (path, id) = (
            self.path(path),
            format!("{part_bytes}.{seconds}.{}.{milliseconds}", new_id()),
        );
        let upload = upload_path(&path, &id);
        let write = || FileWrite {
            path: &upload,
            is_new: true,
            offset: 0,
            payload: PutPayload::new(),
            completed_at: None,
        };
        let created = self.create(write).await;
        created.map(|_| id).map_err(|error| error.of_object(&path))
    }

    async fn put_part(
        &self,
        path: &Path,
        id: &MultipartId,
        index: usize,
        payload: PutPayload,
    ) -> Result<PartId> {
        let path = self.path(path);
        let write = async {
            let length = payload.content_length();
            let upload = upload_path(&path, id);
            let write = FileWrite {
                path: &upload,
                is_new: false,
                offset: index as u64 * UploadId::parse(id)?.part_bytes,
                payload,
                completed_at: None,
            };
            self.files.write(write).await?;
            Ok(length)
        };
        let length = write.await.map_err(|error: FileError| error.of_object(&path))?;
        Ok(PartId {
            content_id: length.to_string(),
        })
    }

    async fn complete_multipart(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        let path = self.path(path);
        let completed = self.complete(&path, id, &parts).await;
        completed.map_err(|error| error.of_object(&path))
    }

    async fn abort_multipart(&self, path: &Path, id: &MultipartId) -> Result<()> {
        let path = self.path(path);
        match self.files.remove(&upload_path(&path, id)).await {
            Ok(()) | Err(FileError::Missing) => Ok(()),
            Err(error) => Err(error.of_object(&path)),
        }
    }
}
