//! Errors of paths and commands. Clients see their texts.

use crate::{CHANGE_MAX_BYTES, COPY_MAX_ENTRIES, PATH_MAX_DEPTH, ViewError};

/// An invalid path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The path has the component `..`.
    #[error("a path may not contain `..`")]
    Parent,
    /// The path contains a NUL byte.
    #[error("a path may not contain a NUL byte")]
    Nul,
    /// The path of a root directory contains a backslash.
    #[error("a root may not contain a backslash")]
    Backslash,
    /// A component is longer than [`NAME_MAX_BYTES`](crate::NAME_MAX_BYTES).
    #[error("a name in the path is longer than 255 bytes")]
    NameTooLong,
    /// The path is longer than [`PATH_MAX_BYTES`](crate::PATH_MAX_BYTES).
    #[error("the path is longer than 4096 bytes")]
    TooLong,
    /// A new path has more than [`PATH_MAX_DEPTH`] names.
    #[error("the path is deeper than {PATH_MAX_DEPTH} levels")]
    TooDeep,
}

/// A command that the tree rejects.
///
/// Texts about a path begin with it: nodes remove the root directory of the account from it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// The path does not exist.
    #[error("{0} does not exist")]
    NotFound(String),
    /// The path exists and must not be replaced.
    #[error("{0} exists already")]
    Exists(String),
    /// The path is a directory instead of a file.
    #[error("{0} is a directory")]
    IsDirectory(String),
    /// The path is a file instead of a directory.
    #[error("{0} is not a directory")]
    NotDirectory(String),
    /// The directory is not empty.
    #[error("{0} is not empty")]
    NotEmpty(String),
    /// The new path of a directory is inside that directory.
    #[error("{0} cannot be moved or copied into itself")]
    IntoItself(String),
    /// The file no longer has the version that the command builds on.
    #[error("{0} has changed meanwhile")]
    Stale(String),
    /// The fetched content does not match the checksums of the file.
    #[error("{0} does not match its checksum")]
    WrongContent(String),
    /// The properties would be longer than [`PROPERTIES_MAX_BYTES`](crate::PROPERTIES_MAX_BYTES).
    #[error("{0} cannot have more properties: together they would be longer than 4096 bytes")]
    TooManyProperties(String),
    /// The resulting change is longer than [`CHANGE_MAX_BYTES`].
    #[error(
        "the request is too large: its change would exceed {CHANGE_MAX_BYTES} bytes; split it into several"
    )]
    TooLarge,
    /// The command needs more work than one step of a shard may take.
    #[error("the request needs too many lookups of files and directories; split it into several")]
    TooMuchWork,
    /// The originals have more than [`COPY_MAX_ENTRIES`] entries.
    #[error("a request may copy at most {COPY_MAX_ENTRIES} files and directories; split it into several")]
    TooManyCopies,
    /// A new path exceeds a limit.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The path of an entry in a moved, copied or restored directory would exceed a limit.
    #[error("an entry of the directory does not fit below the new path: {0}")]
    PathOfContents(PathError),
    /// All IDs of this start are used, and no further start number is available yet.
    #[error("no IDs are left; retry in a few seconds")]
    NoIds,
    /// A row, key or change has invalid bytes.
    #[error("the tree is damaged: {0}")]
    Damaged(String),
    /// The storage below the tree failed.
    #[error(transparent)]
    View(#[from] ViewError),
}
