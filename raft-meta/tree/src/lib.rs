//! File tree and its changes, as a pure state machine without I/O and clock.
//!
//! A [`Command`] is a requested operation, by path. The committer [`resolve`]s it against the present tree
//! into a [`Change`]: row operations with directory IDs and names, never paths or conditions. [`apply`] turns
//! a change into rows and decides nothing. So all copies that apply the same changes in the same order are
//! equal.
//!
//! The key of a row is `(directory ID, name)`. Renaming a directory therefore moves only one row.

mod apply;
mod association;
mod bin;
mod change;
mod command;
mod condition;
mod digests;
mod error;
mod event;
mod fields;
mod held;
mod id;
pub mod keys;
mod limits;
mod overlay;
mod path;
mod path_size;
mod properties;
mod purge;
mod remote;
mod resolve;
mod row;
mod row_kind;
mod view;
mod walk;

pub use self::apply::{Sink, apply};
pub use self::association::AssociationId;
pub use self::bin::{Bin, BinEntry, BinPolicy, Deletion, DeletionKind, Spare, bin_name, is_in_bin};
pub use self::change::{Change, Op, PurgedEntry};
pub use self::command::{
    AdoptedFile, Command, FileChecksum, FileContent, NewFile, OffloadedFile, Precondition,
    RecoveredDirectory, RecoveredFile, RemoveKind,
};
pub use self::condition::Condition;
pub use self::digests::FileDigests;
pub use self::error::{PathError, TreeError};
pub use self::event::{Actor, ChangeEvents, EventKind, Origin};
pub use self::fields::Fields;
pub use self::held::{Claim, HeldFate, HeldVersion, Leaving, LeavingFile, held_name};
pub use self::id::{BlobId, DirId, Id, IdGenerator, ROOTS, START_NUMBER_MAX};
pub use self::limits::{CHANGE_MAX_BYTES, COPY_MAX_ENTRIES, NAME_MAX_BYTES, PATH_MAX_BYTES, PATH_MAX_DEPTH};
pub use self::overlay::Overlay;
pub use self::path::TreePath;
pub use self::path_size::PathSize;
pub use self::properties::{PROPERTIES_MAX_BYTES, Properties, PropertyChange, PropertyIter};
pub use self::purge::PurgeCursor;
pub use self::remote::RemoteContent;
pub use self::resolve::{StagedCopy, Stamp, copy_step, is_vacant, numbered, resolve, resolve_with_claims};
pub use self::row::{DirRow, Extent, FileRow, Protocol, Row, RowRef};
pub use self::row_kind::{MemberRowKind, RowKind};
pub use self::view::{View, ViewError, Visit};
pub use self::walk::{list_dir, list_dir_back, lookup, root_name, walk};
