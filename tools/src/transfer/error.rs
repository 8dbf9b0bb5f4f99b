//! Failures of a transfer.

use std::io;

/// Failure of a request or a file, with its cause for people.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(super) struct TransferError {
    pub(super) kind: ErrorKind,
    cause: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorKind {
    /// The server does not have the file, upload or cursor.
    Missing,
    /// The server has a directory instead of a file, or another offset.
    Conflict,
    /// The bytes are of another version, or have a wrong checksum.
    Mismatch,
    /// A node of version 0.3 has refused a request, perhaps for a field that it does not know.
    Outdated,
    /// Any other fault of one file.
    Refused,
    /// The login lacks a scope.
    NoScope,
    /// A disk or a quota is full.
    NoSpace,
    /// No request would succeed.
    Fatal,
}

impl TransferError {
    pub(super) fn new(kind: ErrorKind, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self { kind, cause }
    }

    /// Returns true if other files would fail too.
    pub(super) fn ends_transfer(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::NoScope | ErrorKind::NoSpace | ErrorKind::Fatal
        )
    }
}

/// Converts the error of a local file.
impl From<io::Error> for TransferError {
    fn from(error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::NoSpace,
            io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Fatal,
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
pub(super) enum Failure {
    /// The connection has failed.
    Unreachable(String),
    /// The server asks for a later attempt, after at least so many seconds.
    Busy(String, u64),
    /// The server has refused the token.
    Unauthorized(String),
    /// A further attempt would fail too.
    Final(TransferError),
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
                Err(error) => Self::Unreachable(error.to_string()),
            },
            other => Self::Unreachable(other.to_string()),
        }
    }
}
