//! Requests to the target for one file.

use std::sync::Arc;

use filegrid_tree::{FileRow, TreePath};
use object_store::{ObjectStoreExt as _, Result as StoreResult};

use super::context::StorageContext;
use super::metadata::ObjectInfo;
use super::shares::Share;
use super::upload::{FileToUpload, TransferError, has_content_of, location_of, upload};
use crate::targets::OpenTarget;

/// Requests that make an object equal to its file, or tell its state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Operation {
    /// Upload the file.
    Upload,
    /// Copy another object at the target that has the same content.
    Copy {
        /// Key of that object.
        from_key: String,
        /// True deletes it afterwards.
        is_move: bool,
    },
    /// Delete the object.
    Delete {
        /// True if the safety stop counts it.
        is_counted: bool,
    },
    /// Read the metadata of the object.
    Inspect,
    /// Compare the content of the object with the file.
    Compare,
}

/// Result of such requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The object has the content of the file.
    Stored {
        /// Entity tag; empty if it is unknown.
        etag: String,
        /// True if the object from which it was moved is deleted.
        is_moved: bool,
    },
    /// There is no object any more.
    Deleted,
    /// The object belongs to a file that the tree no longer has.
    Found(ObjectInfo),
    /// There is no object with the content of the file.
    Different,
}

/// Work on one file, which runs beside that on others.
pub(super) struct Transfer {
    pub operation: Operation,
    /// Path of the file from the mirrored directory on.
    pub path: Arc<str>,
    /// Path from which the file was moved, if its object is used.
    pub from: Option<Arc<str>>,
    /// Path in the association's tree.
    pub full_path: TreePath,
    /// The file; `None` if it was deleted.
    pub row: Option<FileRow>,
    /// Key of the object.
    pub key: String,
    /// Parts of a large file that are in memory at a time.
    pub parts_in_memory: usize,
    /// Share of the limits, which it returns at its end.
    #[allow(dead_code, reason = "its end returns the share")]
    pub share: Share,
}

impl Transfer {
    /// Makes the requests.
    pub(super) async fn run(
        &self,
        context: &StorageContext,
        association: [u8; 16],
        target: &OpenTarget,
    ) -> Result<Outcome, TransferError> {
        let location = location_of(&self.key)?;
        match (&self.operation, &self.row) {
            (Operation::Upload, Some(row)) => self.upload(context, association, target, row).await,
            (Operation::Copy { from_key, is_move }, Some(row)) => {
                match self.copy(target, from_key, *is_move).await {
                    Ok(is_moved) => Ok(Outcome::Stored {
                        etag: String::new(),
                        is_moved,
                    }),
                    // The next step uploads the file, within the limits for that.
                    Err(object_store::Error::NotFound { .. }) if self.from.is_some() => {
                        Ok(Outcome::Different)
                    }
                    Err(object_store::Error::NotFound { .. }) => {
                        self.upload(context, association, target, row).await
                    }
                    Err(error) => Err(error.into()),
                }
            }
            (Operation::Compare, Some(row)) => Ok(if has_content_of(target, row, &self.key).await? {
                Outcome::Stored {
                    etag: String::new(),
                    is_moved: false,
                }
            } else {
                Outcome::Different
            }),
            (Operation::Inspect, row) => {
                let found = ObjectInfo::read(target, &location).await?;
                Ok(match (found, row) {
                    (Some(found), Some(row)) if found.is_of(row) => Outcome::Stored {
                        etag: found.etag,
                        is_moved: false,
                    },
                    (Some(found), None) if found.version.is_some() => Outcome::Found(found),
                    _ => Outcome::Different,
                })
            }
            (Operation::Delete { .. }, _) => {
                ignore_missing(target.store.delete(&location).await)?;
                Ok(Outcome::Deleted)
            }
            (Operation::Upload | Operation::Copy { .. } | Operation::Compare, None) => {
                Err(TransferError::Changed)
            }
        }
    }

    async fn upload(
        &self,
        context: &StorageContext,
        association: [u8; 16],
        target: &OpenTarget,
        row: &FileRow,
    ) -> Result<Outcome, TransferError> {
        let file = FileToUpload {
            association,
            path: &self.full_path,
            row,
            parts_in_memory: self.parts_in_memory,
        };
        let uploaded = upload(context, target, &file, &self.key).await?;
        Ok(Outcome::Stored {
            etag: uploaded.etag.unwrap_or_default(),
            is_moved: false,
        })
    }

    /// Copies or moves an object. Returns true if the old one is gone.
    async fn copy(&self, target: &OpenTarget, from_key: &str, is_move: bool) -> StoreResult<bool> {
        let (from, to) = (parse(from_key)?, parse(&self.key)?);
        if is_move && target.can_rename() {
            target.store.rename(&from, &to).await?;
            return Ok(true);
        }
        target.store.copy(&from, &to).await?;
        // If this fails, the old object is deleted like that of a deleted file.
        Ok(is_move && ignore_missing(target.store.delete(&from).await).is_ok())
    }
}

fn parse(key: &str) -> StoreResult<object_store::path::Path> {
    Ok(object_store::path::Path::parse(key)?)
}

/// Takes a missing object for a deleted one.
fn ignore_missing(result: StoreResult<()>) -> StoreResult<()> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(()),
        other => other,
    }
}
