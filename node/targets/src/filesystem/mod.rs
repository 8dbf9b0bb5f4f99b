//! Objects as files: at an SFTP server, or in a directory of the node.

mod directory;
mod listing;
mod objects;
mod partner_files;

use std::fmt::Debug;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use object_store::{Error, PutPayload};

use super::error::{TargetError, into_error};

pub(super) use self::directory::Directory;
pub(super) use self::listing::missing_root;
pub(super) use self::objects::FileStore;

/// Operations on files, whose paths begin at the directory of the target and have no slash there.
///
/// The empty path is that directory, which must exist.
#[async_trait]
pub(super) trait FileSystem: Debug + Send + Sync + 'static {
    /// Writes to a file, whose parent directory must exist.
    ///
    /// Returns its modification time in Unix milliseconds if it was set, as the filesystem has rounded it.
    async fn write(&self, write: FileWrite<'_>) -> Result<Option<i64>, FileError>;

    /// Reads a range, which must be inside the file.
    async fn read(
        &self,
        path: &str,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, TargetError>>, FileError>;

    /// Returns size, time and type of a file or directory.
    async fn stat(&self, path: &str) -> Result<FileInfo, FileError>;

    /// Lists the files and directories in a directory, in any order.
    async fn list(&self, path: &str) -> Result<Vec<(String, FileInfo)>, FileError>;

    /// Renames a file. An existing one is replaced only if `may_replace` is true.
    async fn rename(&self, from: &str, to: &str, may_replace: bool) -> Result<(), FileError>;

    /// Copies a file to a new one.
    async fn copy(&self, from: &str, to: &str) -> Result<(), FileError>;

    /// Deletes a file.
    async fn remove(&self, path: &str) -> Result<(), FileError>;

    /// Creates a directory, whose parent must exist.
    async fn create_directory(&self, path: &str) -> Result<(), FileError>;

    /// Deletes a directory if it is empty.
    async fn remove_directory(&self, path: &str) -> Result<(), FileError>;
}

/// Bytes for a file.
#[derive(Debug)]
pub(super) struct FileWrite<'a> {
    pub(super) path: &'a str,
    /// True if the file must not exist yet, false if it must exist.
    pub(super) is_new: bool,
    /// Position of the bytes in the file.
    pub(super) offset: u64,
    pub(super) payload: PutPayload,
    /// Modification time in Unix milliseconds, if the file is then complete: it is made durable.
    pub(super) completed_at: Option<i64>,
}

/// Properties of a file or directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FileInfo {
    pub(super) is_directory: bool,
    pub(super) size: u64,
    /// Modification time in Unix milliseconds. SFTP servers keep only seconds.
    pub(super) modified_at: i64,
}

impl FileInfo {
    /// Size of an entry that is neither a file nor a directory.
    pub(super) const SPECIAL_SIZE: u64 = u64::MAX;

    /// Returns true for a regular file.
    pub(super) fn is_file(&self) -> bool {
        !self.is_directory && self.size != Self::SPECIAL_SIZE
    }

    /// Returns the size of a regular file.
    pub(super) fn file_size(&self) -> Result<u64, TargetError> {
        let other = || TargetError::of_object("the name belongs to a directory or a special file");
        self.is_file().then_some(self.size).ok_or_else(other)
    }
}

/// Failure of an operation on files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileError {
    /// The file, the directory or a parent does not exist.
    Missing,
    /// The path exists already.
    Exists,
    /// Another failure.
    Failed(TargetError),
}

impl FileError {
    /// Converts the error of an object.
    fn of_object(self, path: &str) -> Error {
        let path = path.to_owned();
        match self {
            Self::Missing => Error::NotFound {
                path,
                source: "the file does not exist".into(),
            },
            Self::Exists => Error::AlreadyExists {
                path,
                source: "the file exists".into(),
            },
            Self::Failed(error) => generic(error),
        }
    }
}

impl From<TargetError> for FileError {
    fn from(error: TargetError) -> Self {
        Self::Failed(error)
    }
}

/// Wraps an error for callers of `object_store`.
fn generic(error: TargetError) -> Error {
    into_error("files", error)
}
