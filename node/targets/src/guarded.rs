//! Requests of a bucket mirror, which change an object only if it is still the one that was seen.

use async_trait::async_trait;
use futures::stream::BoxStream;
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{Attributes, MultipartId, ObjectMeta, PutPayload};

use crate::{TargetError, TargetKind, TargetSettings, UploadChecksum};

/// Entries of one response to a listing. Their names begin behind the prefix of the target.
#[derive(Debug, Default)]
pub struct ListedPage {
    /// Objects whose keys are paths.
    pub objects: Vec<ObjectMeta>,
    /// Keys that end in a slash, and directories of a hierarchical namespace.
    pub directories: Vec<Path>,
    /// Number of other keys.
    pub invalid_count: u64,
}

/// What a store and its credentials can do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketAbilities {
    /// Reason why objects cannot be written or deleted; `None` if they can.
    pub refusal: Option<String>,
    /// True if the store has refused uploads whose conditions did not hold.
    pub guards_writes: bool,
    /// True if it has refused such copies and deletes too.
    pub guards_all: bool,
}

/// Bucket with conditional requests.
///
/// `replaced` is the reply to a HEAD request for the key, or `None` if the key must be free. Writes return the entity
/// tag of the new object.
///
/// # Ensures
///
/// A change is never repeated after an attempt that may have had an effect. So no request is on its way after a
/// success, or after an error with [`TargetError::has_no_effect`]. A failed condition is such an error, with
/// the cause [`Changed`](crate::ErrorCause::Changed).
#[async_trait]
pub trait GuardedBucket: Send + Sync {
    /// Uploads an object.
    async fn put(
        &self,
        key: &Path,
        payload: PutPayload,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError>;

    /// Completes an upload in parts.
    async fn complete(
        &self,
        key: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError>;

    /// Copies an object of any size, unless it has changed since its HEAD request.
    ///
    /// The copy gets `attributes`.
    async fn copy(
        &self,
        from: &ObjectMeta,
        to: &Path,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError>;

    /// Deletes an object, unless it has changed since its HEAD request. A missing object is no error.
    async fn delete(&self, object: &ObjectMeta) -> Result<(), TargetError>;

    /// Lists everything below a directory. A page is requested only when the stream is polled for it.
    fn list(&self, directory: &Path) -> BoxStream<'static, Result<ListedPage, TargetError>>;

    /// Tries conditional requests on objects of its own below `.filegrid`.
    async fn probe(&self) -> Result<BucketAbilities, TargetError>;
}

impl TargetSettings {
    /// Returns true if new objects must be restored before they can be read.
    pub(crate) fn has_cold_class(&self) -> bool {
        let cold: &[&str] = match self.kind {
            TargetKind::S3(_) => &["GLACIER", "DEEP_ARCHIVE"],
            TargetKind::Azure(_) => &["Archive"],
            // The class `ARCHIVE` of Google is readable at once.
            TargetKind::Gcs(_) | TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_) => &[],
        };
        let class = self.storage_class.as_deref().unwrap_or_default();
        cold.iter().any(|cold| cold.eq_ignore_ascii_case(class))
    }

    /// Refuses a target that cannot protect the installation.
    pub(super) fn check_protection(&self, is_operators: bool) -> Result<(), String> {
        let reason = match &self.kind {
            _ if !is_operators => "only a target of the operator can protect the installation",
            TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_) => {
                "only a bucket can protect the installation; choose the kind s3, azure or gcs"
            }
            _ if self.has_cold_class() => {
                "a restore needs readable objects; choose a storageClass that is not cold"
            }
            _ if self.association.is_some() => {
                "a target that is reserved for one association cannot protect all"
            }
            TargetKind::S3(target) if target.checksum == Some(UploadChecksum::None) => {
                "a backup needs verified uploads; choose another checksum than \"none\""
            }
            TargetKind::S3(_) | TargetKind::Azure(_) | TargetKind::Gcs(_) => return Ok(()),
        };
        Err(format!("protects: {reason}"))
    }

    /// Refuses a target that cannot hold the only content of the files of a bucket mirror.
    ///
    /// # Errors
    ///
    /// A message for clients, without the name of a field in front.
    pub fn check_bucket_mode(&self) -> Result<(), String> {
        let need = match &self.kind {
            TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_) => {
                "a target of the kind s3, azure or gcs"
            }
            TargetKind::S3(target) if target.checksum == Some(UploadChecksum::None) => {
                "verified uploads; give the target another checksum than \"none\""
            }
            _ if self.has_cold_class() => "readable objects; give the target a storageClass that is not cold",
            TargetKind::S3(_) | TargetKind::Azure(_) | TargetKind::Gcs(_) => return Ok(()),
        };
        Err(format!("a bucket mirror needs {need}"))
    }
}
