//! Uploads that their client has not confirmed. They may be incomplete, so only the bin gets them.
//!
//! The entry of the bin is written by an ordinary row operation without an event. The entry shares its blobs with the
//! interrupted upload that the client can resume.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_store::{ResumableCommand, ResumableOp, StoreError};
use filegrid_tree::TreeError;

use crate::{ContinuedUpload, NewContent, UploadTarget};

/// Stored content with which an upload shares blobs. The blobs live only as long as that content.
#[derive(Debug, Clone, Copy)]
pub enum SharedContent {
    /// None: all blobs are new.
    Nothing,
    /// The upload begins with bytes of this version of the file at its path.
    File(u64),
    /// The upload begins with bytes of this interrupted upload.
    Continued(ContinuedUpload),
    /// [`UploadTarget::keep`] has stored all blobs.
    Kept,
}

/// Reason why the bin does not keep an upload.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum BinRefusal {
    /// The association has no bin.
    #[error("binDays is 0")]
    Off,
    /// The upload does not fit beside the other entries, or the disk is full.
    #[error("the quota or the disk has no room")]
    NoRoom,
    /// The content that the upload continues has changed.
    #[error("the file was changed meanwhile")]
    Changed,
    /// Any other reason, which the log has.
    #[error("it could not be stored")]
    Failed,
}

impl UploadTarget {
    /// Stores an upload in the bin, from which a person can restore it.
    ///
    /// Changes nothing at the path, causes no event, and displaces no entry of the bin.
    ///
    /// # Errors
    ///
    /// The reason why the bin does not have the upload.
    pub async fn keep_in_bin(&self, received: NewContent, shared: SharedContent) -> Result<(), BinRefusal> {
        let files = &self.files;
        files
            .require(Scope::FileCreate)
            .map_err(|error| self.failed(&error))?;
        let source = files.source();
        if !source.bin.keeps_deleted {
            return Err(BinRefusal::Off);
        }
        let NewContent {
            content,
            mut inline_blobs,
        } = received;
        let (base, from) = match shared {
            SharedContent::Nothing => (None, None),
            SharedContent::File(version) => (Some(version), None),
            SharedContent::Continued(upload) => (None, Some(upload.id)),
            SharedContent::Kept => {
                // A second record of a blob would replace the references of the first one.
                inline_blobs.clear();
                let kept = self.interrupted().map_err(|error| self.refusal(error))?;
                let kept = kept.filter(|upload| upload.row.extents == content.extents);
                (None, Some(kept.ok_or(BinRefusal::Changed)?.id))
            }
        };
        let command = ResumableCommand {
            account: self.account,
            path: self.path.clone(),
            op: ResumableOp::KeepInBin { content, base, from },
        };
        let store = files.store();
        match store
            .commit_resumable(files.association(), source, command, inline_blobs)
            .await
        {
            Ok(true) => Ok(()),
            Ok(false) => Err(BinRefusal::NoRoom),
            Err(error) => Err(self.refusal(error)),
        }
    }

    fn refusal(&self, error: StoreError) -> BinRefusal {
        match error {
            StoreError::Full => BinRefusal::NoRoom,
            StoreError::Tree(TreeError::Stale(_) | TreeError::NotFound(_)) => BinRefusal::Changed,
            other => self.failed(&Error::from(other)),
        }
    }

    fn failed(&self, error: &Error) -> BinRefusal {
        let (path, error) = (self.path.to_string(), error.to_string());
        tracing::info!(path, error, "cannot keep an unconfirmed upload in the bin");
        BinRefusal::Failed
    }
}
