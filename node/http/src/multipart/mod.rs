//! Parser of `multipart/form-data` bodies (RFC 7578) that works in place.
//!
//! The parser is a state machine over slices: it copies only the heads of parts and stores no payload. Each
//! call gets the bytes behind those that it has consumed. Bytes that it could not consume are passed again
//! with more behind them. Payload is reported as soon as it cannot be part of a delimiter, so at most one
//! delimiter's length is held back.
//!
//! Input that other parsers read differently is refused, because a file under a wrong name is worse than an error. That
//! covers CR, LF or NUL in the header of a part, repeated boundaries or file names, unbalanced quotes, and lines that
//! continue after a boundary. Folded lines in the header of a part are accepted, because mail libraries send them.

mod parser;
mod part_headers;

#[cfg(test)]
mod test_corpus;
#[cfg(test)]
mod tests;

pub use self::parser::{MultipartParser, ParserEvent};
pub use self::part_headers::{PartHead, boundary_of};

/// Reason why a body is refused. Clients see the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MultipartError {
    /// The boundary is missing, or RFC 2046 §5.1.1 does not allow it.
    #[error("the Content-Type names no valid boundary")]
    Boundary,
    /// The body ends before the final boundary.
    #[error("the body ends before the final boundary")]
    CutOff,
    /// Preamble and epilogue are longer than [`crate::limits::FORM_AROUND_MAX_BYTES`].
    #[error("there are too many bytes before the first or behind the final boundary")]
    Around,
    /// The head of a part is malformed.
    #[error("the head of a part is malformed")]
    Head,
    /// The head of a part is not UTF-8.
    #[error("the names of a part are not UTF-8: {0}")]
    NotUtf8(String),
    /// The head of a part is longer than [`crate::limits::PART_HEAD_MAX_BYTES`].
    #[error("the head of a part is too long")]
    HeadTooLong,
    /// A part is not `form-data` or has no name.
    #[error("a part has no name: Content-Disposition: form-data; name=… is needed")]
    Unnamed,
}
