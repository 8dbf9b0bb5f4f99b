//! Error type of the node.
//!
//! Each protocol maps it to its own status codes, for example in `http::problem`.

use std::time::Duration;

use filegrid_common::registry::RegistryError;
use filegrid_tree::{TreeError, ViewError};

use crate::error_code::{ErrorCode, ErrorFacts};
use crate::limits::IDS_RETRY_S;

/// Error of a request.
///
/// Clients see the texts of most variants, so these name what a client can change, and no internals.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is malformed (HTTP 400).
    ///
    /// A text of the form `FIELD: REASON` gives the problem its `field`, see `http/error_wording.rs`.
    #[error("{0}")]
    BadRequest(String),
    /// There is no token, or the credentials are wrong (401).
    #[error("{0}")]
    Unauthorized(String),
    /// The token is invalid, expired or revoked (401). A client may get a new one by logging in again.
    #[error("{0}")]
    InvalidToken(&'static str),
    /// The scopes or the root of the API user do not allow the request (403).
    #[error("{0}")]
    Forbidden(String),
    /// The password is right, and the account needs the code of its second factor too (401).
    #[error("the account has a second factor: send its code too")]
    CodeRequired,
    /// The request needs a more recent login (403).
    #[error("this needs a login within the last five minutes, and not by an app password: log in again")]
    LoginRequired,
    /// The session belongs to another user than the page shows (409).
    #[error("somebody else has logged in with this browser: reload the page")]
    OtherAccount,
    /// The path, ID or route does not exist (404).
    #[error("{0}")]
    NotFound(String),
    /// The route does not have this method (405).
    #[error("this route answers {allow}")]
    MethodNotAllowed {
        /// Methods of the route, separated by commas, for the `Allow` field.
        allow: String,
    },
    /// The method does not apply to the entry at the path (405).
    #[error("{detail}")]
    WrongEntry {
        /// Reason, for the client.
        detail: &'static str,
        /// Methods that apply, separated by commas, for the `Allow` field.
        allow: &'static str,
    },
    /// The client was too slow (408).
    #[error("{0}")]
    Timeout(&'static str),
    /// The request conflicts with the current state of the tree (409).
    #[error("{0}")]
    Conflict(String),
    /// The events after the cursor of a request are no longer stored (410).
    #[error("the events after this cursor are no longer stored: list the tree again")]
    CursorExpired,
    /// The upload or another temporary resource has ended or expired (410).
    #[error("{0}")]
    Gone(String),
    /// The body has no length, and the route requires one (411).
    #[error("send a Content-Length or use chunked transfer encoding")]
    LengthRequired,
    /// `If-Match` or `If-Unmodified-Since` does not hold (412).
    #[error("the file has changed")]
    PreconditionFailed,
    /// Another condition of the request does not hold (412). The text says which one.
    #[error("{0}")]
    ConditionFailed(String),
    /// The client speaks another version of a protocol (412).
    #[error("{0}")]
    UnsupportedVersion(&'static str),
    /// The body or a part of it exceeds a limit (413).
    #[error("{0}")]
    TooLarge(String),
    /// The request target is too long (414).
    #[error("the request target is longer than {limit_bytes} bytes")]
    UriTooLong {
        /// Maximum length in bytes.
        limit_bytes: usize,
    },
    /// The route does not accept this media type (415).
    #[error("{0}")]
    UnsupportedMedia(String),
    /// The body has a content coding, such as gzip (415).
    #[error("bodies with Content-Encoding: {0} are not accepted: send them as they are")]
    UnsupportedEncoding(String),
    /// No range can be satisfied (416).
    #[error("the file has {len} bytes")]
    RangeNotSatisfiable {
        /// Length of the file, for `Content-Range: bytes */len`.
        len: u64,
    },
    /// A different request was committed with the same idempotency key (422).
    #[error("a different upload was stored with this Idempotency-Key: use a new key for each upload")]
    IdempotencyKeyReused,
    /// The resource is locked, or cannot be used for a moment (423).
    #[error("{0}")]
    Locked(String),
    /// Too many attempts (429).
    #[error("{detail}")]
    TooManyRequests {
        /// Reason, for the client.
        detail: String,
        /// Time after which the client may try again.
        retry_after: Duration,
    },
    /// The head of the request is too large (431).
    #[error("{0}")]
    HeadTooLarge(String),
    /// The bytes of the request do not match the checksum that it names (460, defined by tus 1.0.0).
    #[error("the received bytes do not match the checksum: send them again")]
    ChecksumMismatch,
    /// The home node did not respond, so the outcome is unknown (502).
    #[error("{0}")]
    Gateway(String),
    /// The node cannot serve the request now; trying again will help (503).
    #[error("{detail}")]
    Unavailable {
        /// Reason, for the client.
        detail: String,
        /// Time after which the client may try again.
        retry_after: Duration,
    },
    /// An archived file is in a cold storage class, from which it returns later (503).
    #[error("the file is archived and is being restored: try again later")]
    Restoring {
        /// Time after which the client may try again.
        retry_after: Duration,
    },
    /// The change would exceed a quota (507).
    #[error("{}", .0.detail)]
    QuotaExceeded(QuotaRefusal),
    /// The disk has reached its low-water mark (507).
    ///
    /// It comes from `http/upload_body.rs` if the announced length does not fit, from `store/blob.rs` if a growing file
    /// does not, from `store/committer/commit.rs` below the low-water mark, from `store/log/group_commit.rs` if a
    /// change needs a segment that cannot be made, and from `store/error.rs` if a disk operation finds no space.
    #[error("there is no space left for uploads")]
    StorageFull,
    /// Stored bytes do not match their checksum (500). The text is logged and hidden from clients.
    #[error("stored data is damaged: {0}")]
    Damaged(String),
    /// The disk has failed to read or write (500). The text is logged and hidden from clients.
    #[error("disk: {0}")]
    Disk(String),
    /// The node has a bug (500). The text is logged and hidden from clients.
    #[error("internal: {0}")]
    Internal(String),
    /// The log is fenced.
    ///
    /// The outcome is unknown: HTTP replies with `cut-off`, and other protocols disconnect.
    #[error("the log is fenced")]
    Fenced,
    /// The client has disconnected and gets no reply.
    #[error("the client disconnected")]
    Disconnected,
    /// Another error with a special code, see [`Error::with`].
    #[error("{}", .0.plain)]
    Coded(Box<CodedError>),
}

/// Error with a more specific code than that of its variant.
#[derive(Debug)]
pub struct CodedError {
    /// The error without the code. It decides the text, and the status in each protocol.
    pub plain: Error,
    /// The code and its values.
    pub facts: ErrorFacts,
}

/// Refusal of a change that would exceed a quota.
#[derive(Debug, Clone)]
pub struct QuotaRefusal {
    /// Reason, for the client.
    pub detail: String,
    /// Setting with the quota: `maxBytes` or `maxFiles`.
    pub field: &'static str,
    /// Value of that setting.
    pub limit: u64,
}

impl Error {
    /// Gives the error a special code, which must have the same status.
    ///
    /// A pattern such as `Error::Conflict(_)` matches the result only through [`Error::plain`].
    #[must_use]
    pub fn with(self, facts: impl Into<ErrorFacts>) -> Self {
        let (plain, facts) = (self.into_plain(), facts.into());
        debug_assert_eq!(
            plain.facts().map(|own| own.code.status()),
            Some(facts.code.status())
        );
        Self::Coded(Box::new(CodedError { plain, facts }))
    }

    /// Returns the error without a special code.
    #[must_use]
    pub fn plain(&self) -> &Self {
        match self {
            Self::Coded(coded) => &coded.plain,
            plain => plain,
        }
    }

    /// Removes a special code.
    #[must_use]
    pub fn into_plain(self) -> Self {
        match self {
            Self::Coded(coded) => coded.plain,
            plain => plain,
        }
    }

    /// Returns the code of the error with its values; `None` if the client gets no reply.
    #[must_use]
    pub fn facts(&self) -> Option<ErrorFacts> {
        let code = match self {
            Self::Coded(coded) => return Some(coded.facts.clone()),
            Self::UriTooLong { limit_bytes } => return Some(ErrorCode::UriTooLong.beyond(*limit_bytes)),
            Self::QuotaExceeded(refusal) => {
                let (limit, facts) = (Some(refusal.limit), ErrorCode::QuotaExceeded.at(refusal.field));
                return Some(ErrorFacts { limit, ..facts });
            }
            Self::Fenced | Self::Disconnected => return None,
            Self::BadRequest(_) => ErrorCode::BadRequest,
            Self::Unauthorized(_) => ErrorCode::Unauthorized,
            Self::InvalidToken(_) => ErrorCode::InvalidToken,
            Self::CodeRequired => ErrorCode::CodeRequired,
            Self::Forbidden(_) => ErrorCode::Forbidden,
            Self::LoginRequired => ErrorCode::LoginRequired,
            Self::NotFound(_) => ErrorCode::NotFound,
            Self::MethodNotAllowed { .. } | Self::WrongEntry { .. } => ErrorCode::MethodNotAllowed,
            Self::Timeout(_) => ErrorCode::Timeout,
            Self::Conflict(_) => ErrorCode::Conflict,
            Self::OtherAccount => ErrorCode::OtherAccount,
            Self::CursorExpired => ErrorCode::CursorExpired,
            Self::Gone(_) => ErrorCode::Gone,
            Self::LengthRequired => ErrorCode::LengthRequired,
            Self::PreconditionFailed | Self::ConditionFailed(_) | Self::UnsupportedVersion(_) => {
                ErrorCode::PreconditionFailed
            }
            Self::TooLarge(_) => ErrorCode::TooLarge,
            Self::UnsupportedMedia(_) | Self::UnsupportedEncoding(_) => ErrorCode::UnsupportedMedia,
            Self::RangeNotSatisfiable { .. } => ErrorCode::RangeNotSatisfiable,
            Self::IdempotencyKeyReused => ErrorCode::IdempotencyKeyReused,
            Self::Locked(_) => ErrorCode::Locked,
            Self::TooManyRequests { .. } => ErrorCode::TooManyRequests,
            Self::HeadTooLarge(_) => ErrorCode::HeadTooLarge,
            Self::ChecksumMismatch => ErrorCode::ChecksumMismatch,
            Self::Damaged(_) | Self::Disk(_) | Self::Internal(_) => ErrorCode::Internal,
            Self::Gateway(_) => ErrorCode::BadGateway,
            Self::Unavailable { .. } => ErrorCode::Unavailable,
            Self::Restoring { .. } => ErrorCode::Restoring,
            Self::StorageFull => ErrorCode::StorageFull,
        };
        Some(code.into())
    }

    /// Returns the error for a request that the move of its association prevents.
    #[must_use]
    pub fn moving() -> Self {
        Self::Unavailable {
            detail: "the files of this association are being moved: try again".to_owned(),
            retry_after: Duration::from_secs(2),
        }
    }

    /// Returns true if the same request may succeed later.
    #[must_use]
    pub fn retry_helps(&self) -> bool {
        matches!(
            self.plain(),
            Self::TooManyRequests { .. }
                | Self::Unavailable { .. }
                | Self::Restoring { .. }
                | Self::Timeout(_)
                | Self::Disconnected
        )
    }
}

impl From<TreeError> for Error {
    fn from(error: TreeError) -> Self {
        let text = error.to_string();
        match error {
            TreeError::NotFound(_) => Self::NotFound(text),
            TreeError::Exists(_)
            | TreeError::IsDirectory(_)
            | TreeError::NotDirectory(_)
            | TreeError::NotEmpty(_)
            | TreeError::IntoItself(_) => Self::Conflict(text),
            TreeError::Stale(_) => Self::PreconditionFailed,
            TreeError::TooLarge
            | TreeError::TooMuchWork
            | TreeError::TooManyCopies
            | TreeError::TooManyProperties(_) => Self::TooLarge(text),
            TreeError::Path(_) | TreeError::PathOfContents(_) => Self::BadRequest(text),
            TreeError::NoIds => Self::Unavailable {
                detail: text,
                retry_after: Duration::from_secs(IDS_RETRY_S),
            },
            TreeError::Damaged(_) | TreeError::WrongContent(_) => Self::Damaged(text),
            TreeError::View(_) => Self::Disk(text),
        }
    }
}

impl From<ViewError> for Error {
    fn from(error: ViewError) -> Self {
        Self::Disk(error.to_string())
    }
}

impl From<RegistryError> for Error {
    fn from(refusal: RegistryError) -> Self {
        let text = refusal.to_string();
        match refusal {
            RegistryError::Invalid { .. } => Self::BadRequest(text),
            RegistryError::NotFound(_) => Self::NotFound(text),
            RegistryError::Conflict(_) => Self::Conflict(text),
        }
    }
}
