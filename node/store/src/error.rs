//! Errors of the store.

use std::path::Path;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_tree::{TreeError, ViewError};

use super::committer::BucketRefusal;
use super::kv::KvError;
use super::log::LogError;
use super::usage::QuotaExceeded;
use crate::limits::{
    ANCHOR_CHANGES_MAX_COUNT, REMOTE_RETRY_S, SHIP_BACKLOG_RETRY_S, UPLOAD_RESOURCES_MAX_COUNT,
};

/// An error of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A disk operation failed. The text names the operation, the file and the cause.
    #[error("{0}")]
    Disk(String),
    /// Stored bytes are damaged. The text names the place.
    #[error("{0}")]
    Damaged(String),
    /// `DATA` cannot be used. The text gives the cause.
    #[error("{0}")]
    Refused(String),
    /// The next segment of the log is not ready yet, or the logs are returning space.
    ///
    /// Only used inside the store, which waits and retries.
    #[error("the next segment of the log is not ready; try again")]
    NotReady,
    /// The change would end the upload with this key, whose synced bytes must go to the bin first.
    ///
    /// Only used inside the store, which moves them and retries.
    #[error("synced bytes must go to the bin first; try again")]
    Unrescued(Vec<u8>),
    /// No disk space is left for a write of this priority.
    #[error("no space left")]
    Full,
    /// The metadata cluster lacks too many changes, or was unreachable for too long.
    #[error(
        "cannot take the change: the metadata cluster lacks too many changes, or is away for too long; try again later"
    )]
    Behind,
    /// Fewer replicas are in sync than the operator requires.
    #[error("cannot take the change: too few nodes could keep a copy of it; try again later")]
    TooFewCopies,
    /// The association is moving to or from this node, or has left it.
    #[error("the files of this association are being moved: try again")]
    Moving,
    /// The association has too many unfinished upload resources.
    #[error(
        "there are {} unfinished uploads already: finish or cancel some",
        UPLOAD_RESOURCES_MAX_COUNT
    )]
    TooManyUploads,
    /// Another request has used up the idempotency key, or may still do so.
    #[error(
        "another request has used this Idempotency-Key at the same time: repeat the request to get the result"
    )]
    KeyInUse,
    /// The user has this number of idempotency keys, and none is old enough to make room.
    #[error("cannot store the Idempotency-Key: this user has used {0} keys within a day; try again later")]
    TooManyKeys(u64),
    /// The change would exceed the quota of the association or the account.
    #[error(transparent)]
    Quota(#[from] QuotaExceeded),
    /// The signed link of an upload was used up or revoked, or its time is over.
    #[error("the link was used already, was revoked, or has expired")]
    LinkEnded,
    /// A share link has reached its maximum number of downloads or files.
    #[error("the link has reached its maximum number of {0}")]
    ShareUsedUp(&'static str),
    /// A share link would exceed this number of files and directories.
    #[error("the link takes at most {0} files and directories")]
    ShareEntries(u64),
    /// A change would move or end too many anchors of share links.
    #[error(
        "the request moves or deletes the entries of more than {} paths of share links: \
         name fewer entries, or delete links first",
        ANCHOR_CHANGES_MAX_COUNT
    )]
    TooManyAnchors,
    /// A move or restore would lift a restriction of an account.
    #[error(
        "cannot move or restore the directory: {account} would gain the right {right} in a restricted folder; \
         choose another destination, or change that account's folders first"
    )]
    Restricted {
        /// The account, as far as the client may know it.
        account: String,
        /// Name of a right that the account would gain.
        right: &'static str,
    },
    /// A bucket mirror refuses the change of its directory.
    #[error(transparent)]
    Bucket(#[from] BucketRefusal),
    /// A share link has no room for the bytes of an upload.
    ///
    /// The text must not tell how much others have sent.
    #[error("the link does not take so many bytes any more")]
    ShareFull,
    /// The content of a file cannot be read now. The text names the cause for clients.
    #[error("{0}")]
    Unavailable(String),
    /// The content of a file is in a cold storage class, from which it returns later.
    #[error("the file is archived and is being restored")]
    Restoring {
        /// Time after which a client may try again.
        retry_after: Duration,
    },
    /// The rows of a job are not those that it has read.
    #[error("the job was changed at the same time: try again")]
    JobChanged,
    /// An earlier write to the log failed, so no change is acknowledged.
    #[error("the log is fenced")]
    Fenced,
    /// The tree refused the command.
    #[error(transparent)]
    Tree(#[from] TreeError),
    /// An invariant of the program was violated.
    #[error("{0}")]
    Bug(String),
}

impl StoreError {
    /// Returns the error of a failed file operation; `what` is the verb for "cannot ...".
    #[must_use]
    pub fn disk(what: &str, path: &Path, error: &std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Self::Full,
            _ if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) => {
                Self::Unavailable("the server has too many open files: try again".to_owned())
            }
            _ => Self::Disk(format!("cannot {what} {}: {error}", path.display())),
        }
    }
}

impl From<LogError> for StoreError {
    fn from(error: LogError) -> Self {
        match error {
            LogError::Full => Self::Full,
            LogError::NotReady => Self::NotReady,
            LogError::Fenced => Self::Fenced,
            LogError::Damaged(place) => Self::Damaged(place.to_string()),
            other => Self::Disk(other.to_string()),
        }
    }
}

impl From<ViewError> for StoreError {
    fn from(error: ViewError) -> Self {
        Self::Disk(error.to_string())
    }
}

impl From<KvError> for StoreError {
    fn from(error: KvError) -> Self {
        Self::Disk(error.to_string())
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Full => Self::StorageFull,
            StoreError::Behind
            | StoreError::Moving
            | StoreError::TooFewCopies
            | StoreError::NotReady
            | StoreError::Unrescued(_)
            | StoreError::KeyInUse
            | StoreError::JobChanged => Self::Unavailable {
                detail: error.to_string(),
                retry_after: Duration::from_secs(SHIP_BACKLOG_RETRY_S),
            },
            StoreError::Unavailable(detail) => Self::Unavailable {
                detail,
                retry_after: Duration::from_secs(REMOTE_RETRY_S),
            },
            StoreError::Restoring { retry_after } => Self::Restoring { retry_after },
            StoreError::TooManyUploads => Self::Conflict(error.to_string())
                .with(ErrorCode::LimitReached.beyond(UPLOAD_RESOURCES_MAX_COUNT)),
            StoreError::TooManyKeys(max) => {
                Self::Conflict(error.to_string()).with(ErrorCode::TooManyIdempotencyKeys.beyond(max))
            }
            StoreError::Quota(exceeded) => Self::QuotaExceeded(exceeded.limit.refusal(exceeded.to_string())),
            StoreError::LinkEnded => Self::Gone(error.to_string()).with(ErrorCode::LinkEnded),
            StoreError::ShareUsedUp(_) => Self::Gone(error.to_string()).with(ErrorCode::LinkUsedUp),
            StoreError::ShareEntries(max) => {
                Self::Gone(error.to_string()).with(ErrorCode::LinkUsedUp.beyond(max))
            }
            StoreError::ShareFull | StoreError::TooManyAnchors => Self::TooLarge(error.to_string()),
            StoreError::Restricted { .. } => Self::Conflict(error.to_string()),
            StoreError::Bucket(BucketRefusal::ReadOnly) => {
                Self::Forbidden(error.to_string()).with(ErrorCode::ReadOnlyDirectory)
            }
            StoreError::Bucket(BucketRefusal::Moved) => {
                Self::Conflict(error.to_string()).with(ErrorCode::BucketNeeded)
            }
            StoreError::Fenced => Self::Fenced,
            StoreError::Damaged(place) => Self::Damaged(place),
            StoreError::Disk(text) => Self::Disk(text),
            StoreError::Tree(error) => error.into(),
            StoreError::Refused(text) | StoreError::Bug(text) => Self::Internal(text),
        }
    }
}
