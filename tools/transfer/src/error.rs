//! Failures of a transfer.

use std::io;

use crate::network::describe;

/// Failure of a request or a file, with its cause for people.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct TransferError {
    pub(crate) kind: ErrorKind,
    cause: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The server does not have the file, upload or cursor.
    Missing,
    /// The server has a directory instead of a file, or another offset.
    Conflict,
    /// The bytes are of another version, or have a wrong checksum.
    Mismatch,
    /// A node of version 0.3 has refused a request, perhaps for a field that it does not know.
    Outdated,
    /// A WebDAV client has locked the file, or an upload is briefly unavailable.
    Locked,
    /// The local directory has a directory instead of a file, or the reverse.
    Occupied,
    /// A proxy keeps refusing this request. The server may have executed it all the same.
    Blocked,
    /// Any other fault of one file.
    Refused,
    /// The login lacks a scope.
    NoScope,
    /// The login has too many idempotency keys.
    NoKeys,
    /// A disk or a quota is full.
    NoSpace,
    /// `--delete` would delete more than its options allow.
    Unsafe,
    /// No request would succeed.
    Fatal,
}

impl TransferError {
    pub(crate) fn new(kind: ErrorKind, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self { kind, cause }
    }

    /// Returns true if other files would fail too.
    pub(crate) fn ends_transfer(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::NoScope
                | ErrorKind::NoKeys
                | ErrorKind::NoSpace
                | ErrorKind::Unsafe
                | ErrorKind::Fatal
        )
    }
}

/// Converts the error of a local file.
impl From<io::Error> for TransferError {
    fn from(error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::NoSpace,
            io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Fatal,
            io::ErrorKind::IsADirectory | io::ErrorKind::NotADirectory => ErrorKind::Occupied,
            _ => ErrorKind::Refused,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<TransferError> for String {
    fn from(error: TransferError) -> Self {
        error.cause
    }
}

/// Failure of one attempt of a request.
pub(crate) enum Failure {
    /// The connection has failed.
    Unreachable(String),
    /// The server asks for a later attempt, after at least so many seconds.
    Busy(String, u64),
    /// The login has no further session.
    Crowded(String),
    /// The reply is not from filegrid. Its status only tells how long further attempts are worthwhile.
    Foreign {
        cause: String,
        status: u16,
        pause_s: u64,
    },
    /// The server has refused the token.
    Unauthorized(String),
    /// A further attempt would fail too.
    Final(TransferError),
}

impl Failure {
    /// Returns true if a proxy has refused the request, and does not just miss its server.
    pub(crate) fn is_foreign_refusal(&self) -> bool {
        matches!(self, Self::Foreign { status, .. } if !matches!(status, 408 | 429 | 500..))
    }
}

impl From<TransferError> for Failure {
    fn from(error: TransferError) -> Self {
        Self::Final(error)
    }
}

impl From<ureq::Error> for Failure {
    fn from(error: ureq::Error) -> Self {
        match error {
            // The reader of a body passes on the error of its file in this way.
            ureq::Error::Io(error) => match error.downcast::<TransferError>() {
                Ok(error) => Self::Final(error),
                Err(error) => Self::Unreachable(describe(&error.into())),
            },
            other => Self::Unreachable(describe(&other)),
        }
    }
}
