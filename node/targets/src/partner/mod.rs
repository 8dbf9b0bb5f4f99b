//! Files at a target as a partner sees them, for flows.
//!
//! Unlike the objects of mirrors, these files keep their names, get no modification time, and their directories are
//! never removed. No request that changes a file is repeated: only the caller knows if that could deliver it twice.

mod content;
mod file_server;
mod gated;
mod listing;
mod names;
mod objects;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use crate::admission::passive_error;
use crate::filesystem::FileError;
use crate::{ErrorCause, ErrorEffect, OpenTarget, TargetError};

pub(crate) use self::file_server::{Entries, FilePartner, FileServer};
pub(crate) use self::gated::GatedPartner;
pub(crate) use self::listing::{ListingBudget, PROOF_MAX_COUNT};
pub(crate) use self::objects::ObjectPartner;

/// Content of a file, in order.
pub type ByteStream = BoxStream<'static, Result<Bytes, PartnerError>>;

/// Operations on the files of a target.
///
/// Paths begin at the directory of the target and have no slash there. The empty path is that directory.
#[async_trait]
pub trait Partner: Send + Sync {
    /// Returns true if a write is atomic and can have metadata. Such a target cannot rename atomically.
    fn is_object_store(&self) -> bool;

    /// Makes sure that a connection is logged in, without a request about files.
    ///
    /// Directories and object stores have no login. There a write that cannot connect is [`PartnerError::NotDone`].
    async fn connect(&self) -> Result<(), PartnerError>;

    /// Checks that the partner serves requests, by one that changes nothing.
    async fn probe(&self) -> Result<(), PartnerError> {
        match self.stat("filegrid-probe").await {
            Ok(_) | Err(PartnerError::Missing) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns a path as the partner's own people see it, even if it does not exist.
    ///
    /// It is absolute at an FTP server, and at an SFTP server that shows the home directory.
    async fn resolve(&self, path: &str) -> Result<String, PartnerError> {
        Ok(format!("/{path}"))
    }

    /// Lists the files below a directory, at any depth and in any order.
    ///
    /// `enters` receives the path of each subdirectory below `directory`. If it returns false, that subdirectory gets
    /// no request, and its contents are left out and do not count.
    ///
    /// # Errors
    ///
    /// If any part of the listing fails, or if it has more than `max_entries` files and directories.
    async fn list(
        &self,
        directory: &str,
        enters: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        max_entries: usize,
    ) -> Result<PartnerListing, PartnerError>;

    /// Returns the properties of a file, equal to those in a listing while the file does not change.
    ///
    /// # Errors
    ///
    /// [`PartnerError::Missing`] only if the server has shown that the file does not exist. A server that forbids
    /// look-ups causes a [refusal](PartnerError::is_refusal).
    async fn stat(&self, path: &str) -> Result<PartnerFile, PartnerError>;

    /// Returns true if a directory exists. That is always so in an object store.
    async fn has_directory(&self, path: &str) -> Result<bool, PartnerError>;

    /// Opens a file once, and reads it until the server signals its end, whatever its reported size.
    ///
    /// The stream has no limit of its own: a server may send bytes without end.
    async fn read(&self, path: &str) -> Result<ByteStream, PartnerError>;

    /// Creates a directory and its parents, unless they exist.
    ///
    /// A server that forbids look-ups does not show why it refuses a directory. That counts as a success, and the next
    /// write shows if the directory exists.
    async fn create_directories(&self, path: &str) -> Result<(), PartnerError>;

    /// Writes a whole file, whose directory must exist, and makes it as durable as the server can.
    ///
    /// With `may_replace` it looks nothing up. Except in an object store, the content is polled only after the server
    /// has opened the file.
    ///
    /// # Errors
    ///
    /// [`PartnerError::Missing`] or a [refusal](PartnerError::is_refusal) if the directory does not exist.
    async fn write(&self, write: PartnerWrite<'_>) -> Result<(), PartnerError>;

    /// Renames a file. The new directory must exist. An object store copies, and then deletes.
    ///
    /// With `may_replace`, other servers need not allow look-ups.
    ///
    /// # Errors
    ///
    /// [`PartnerError::Missing`] only if `from` does not exist, or the server does not show that it does.
    /// Otherwise [`PartnerError::Exists`] if `to` exists and `may_replace` is false.
    async fn rename(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError>;

    /// Deletes a file.
    async fn remove(&self, path: &str) -> Result<(), PartnerError>;
}

/// Result of [`Partner::list`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartnerListing {
    /// Files with their paths below the listed directory.
    pub files: Vec<(String, PartnerFile)>,
    /// Entries that cannot be part of a path, such as a name with a slash. They are only for messages.
    pub invalid_names: Vec<String>,
}

/// Properties of a file at a target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartnerFile {
    /// Length in bytes.
    pub size: u64,
    /// Modification time in Unix milliseconds, as exact as the server reports it; 0 if it reports none.
    pub modified_at: i64,
    /// Entity tag of an object.
    pub tag: Option<String>,
    /// [`PartnerWrite::job`] of an object. Listings do not have it.
    pub job: Option<String>,
}

/// A file for [`Partner::write`].
pub struct PartnerWrite<'a> {
    /// Path of the file.
    pub path: &'a str,
    /// Length of the content in bytes.
    pub size: u64,
    /// Content. After an error in it, an object store has no new object.
    pub content: ByteStream,
    /// ID of the job, which an object store keeps as metadata.
    pub job: &'a str,
    /// False makes an existing file [`PartnerError::Exists`], where the server can check that.
    pub may_replace: bool,
}

/// Failure of an operation on the files of a target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PartnerError {
    /// The file or directory does not exist.
    #[error("the file or its directory does not exist")]
    Missing,
    /// The file exists already.
    #[error("the file exists")]
    Exists,
    /// The server has refused the credentials, or has another host key or certificate than the pinned one.
    #[error("{0}")]
    Login(String),
    /// The request was not sent, or the server has refused it. It has created, replaced or renamed no file.
    #[error(transparent)]
    NotDone(TargetError),
    /// Another failure. The request may have had its effect, or a part of it.
    #[error(transparent)]
    Failed(TargetError),
}

impl PartnerError {
    /// Returns true if the server has answered and refused the request.
    ///
    /// A lost connection, a timeout and a temporary fault are no refusals.
    ///
    /// A refusal is [`Self::NotDone`], except for a rename whose outcome an SFTP server neither names nor shows.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::NotDone(error) | Self::Failed(error) if error.is_refusal())
    }

    /// Adds the request to the text, for example `delete /a`.
    pub(crate) fn naming(self, request: &str) -> Self {
        let named = |error: TargetError| {
            let verdict = if error.is_refusal() {
                "the server refuses to"
            } else {
                "cannot"
            };
            let text = format!("{verdict} {request}: {error}");
            TargetError { text, ..error }
        };
        match self {
            Self::NotDone(error) => Self::NotDone(named(error)),
            Self::Failed(error) => Self::Failed(named(error)),
            Self::Missing | Self::Exists | Self::Login(_) => self,
        }
    }

    /// Converts the failure of a request that has certainly changed no file.
    pub(crate) fn not_done(error: TargetError) -> Self {
        if error.cause == ErrorCause::Login {
            Self::Login(error.text)
        } else {
            Self::NotDone(error)
        }
    }

    /// Works like [`Self::not_done`] for an operation on files.
    pub(crate) fn without_effect(error: FileError) -> Self {
        match error {
            FileError::Missing => Self::Missing,
            FileError::Exists => Self::Exists,
            FileError::Failed(error) => Self::not_done(error),
        }
    }

    /// Converts the failure of a single request that changes a file.
    ///
    /// Only a request that the server has rejected is known to have no effect.
    pub(crate) fn of_change(error: FileError) -> Self {
        match error {
            FileError::Failed(error) if error.effect == ErrorEffect::Unknown => Self::Failed(error),
            error => Self::without_effect(error),
        }
    }

    /// Converts the failure of a later step, after an earlier one has changed a file.
    pub(crate) fn into_failed(self) -> Self {
        match self {
            // Callers may repeat a refused operation.
            Self::NotDone(error) | Self::Failed(error) => Self::Failed(TargetError {
                effect: match error.effect {
                    ErrorEffect::Unknown | ErrorEffect::Refused => ErrorEffect::Unknown,
                    ErrorEffect::NotExecuted | ErrorEffect::RefusedWithoutEffect => ErrorEffect::NotExecuted,
                },
                ..error
            }),
            Self::Missing | Self::Exists | Self::Login(_) => {
                Self::Failed(TargetError::of_request(self.to_string()))
            }
        }
    }
}

impl OpenTarget {
    /// Returns the files of the target.
    ///
    /// # Errors
    ///
    /// If the node is passive.
    pub fn partner(&self) -> Result<Arc<dyn Partner>, TargetError> {
        if self.is_read_only {
            return Err(passive_error());
        }
        self.partner.clone().ok_or_else(TargetError::unsupported)
    }
}
