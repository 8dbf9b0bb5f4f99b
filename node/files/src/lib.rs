//! Files and events as users see them: paths below a root, rights, quotas, uploads and listings.
//!
//! Protocols parse and format, and this crate decides. It must not know a connection or a status code. It is their
//! only way to the store, and hands out none of it: begin with [`Gate`].
//!
//! | module | contents |
//! |---|---|
//! | `gate`, `links` | admission of a request or session; rights of signed links and share links |
//! | `user_files`, `dir_walk`, `bin`, `bin_undo`, `events` | reads and changes; listings; deleted files; events |
//! | `view_walk` | directories with the folders of an account in them |
//! | `senders`, `parents` | files whose sender may not be finished; missing directories of an upload |
//! | `quota`, `reservations` | room of an upload; bytes of uploads in progress |
//! | `receive_file`, `upload_batch`, `continued_content`, `file_writer` | content of an upload |
//! | `keyed_request` | uploads with an idempotency key |
//! | `upload_target` | interrupted uploads by FTP and SFTP |
//! | `unconfirmed_upload` | uploads by FTP that only the bin gets |
//! | `active_upload`, `found_upload`, `unfinished_uploads`, `upload_appender` | uploads by tus |
//! | `send_file`, `read_ahead`, `prepared`, `zip` | downloads; several files in one |
//! | `file_hash` | hashes of whole files |
//! | `locks`, `placeholders`, `equivalent_names` | state and names that mounted directories need |
//! | `current_dir`, `list_format`, `error_paths`, `kept_paths` | paths and their texts |
//! | `name_pattern`, `temporary_names` | patterns of names; names of unfinished files |

mod active_upload;
mod bin;
mod bin_undo;
mod continued_content;
mod current_dir;
mod dir_walk;
mod download;
mod equivalent_names;
mod error_paths;
pub mod events;
mod file_hash;
mod file_writer;
mod found_upload;
mod gate;
mod kept_paths;
mod keyed_request;
pub mod limits;
mod links;
pub mod list_format;
mod locks;
mod name_pattern;
mod other_users;
mod parents;
mod placeholders;
mod prepared;
mod quota;
mod read_ahead;
mod receive_file;
mod reservations;
mod send_file;
mod senders;
mod temporary_names;
mod unconfirmed_upload;
mod unfinished_uploads;
mod upload_appender;
mod upload_batch;
mod upload_start;
mod upload_target;
mod user_files;
mod view_walk;
pub mod zip;

pub use self::active_upload::{ActiveUpload, NewUpload, UploadChunk};
pub use self::bin::{BinItem, UserBin};
pub use self::bin_undo::{Accident, UndoPage, Undone};
pub use self::current_dir::CurrentDir;
pub use self::dir_walk::{DirWalk, Snapshot, TreeWalk};
pub use self::download::Download;
pub use self::error_paths::{PathMask, hide_root_in_text};
pub use self::file_hash::FileHash;
pub use self::file_writer::{ByteSource, ExtentMap, FileWriter};
pub use self::found_upload::{FoundUpload, UploadStatus};
pub use self::gate::{
    BufferMemory, Client, ClientUse, Failure, Gate, Grant, Memory, RunningUse, SharedGate, StoredUsage,
    UserFiles,
};
pub use self::kept_paths::KeptPath;
pub use self::keyed_request::{DiscardedContent, FactDigest, KeyedRequest};
pub use self::links::{
    CountedDownload, Delegation, ShareAccess, ShareFacts, ShareSettings, ShareStatus, ShareVisitor,
    forget_visits, link_scope, missing_entry, missing_share,
};
pub use self::locks::{AssociationLocks, Lock, LockedUse, forget_locks, lock_id};
pub use self::name_pattern::Pattern;
pub use self::prepared::{DownloadRequest, PreparedDownload};
pub(crate) use self::quota::LimitedSource;
pub use self::quota::{UploadRoom, UserSpace, check_file_length, with_limits};
pub use self::read_ahead::{Ahead, copy, first_bytes};
pub use self::receive_file::{ReceivedFile, Source, StoredFile, content_of_extents};
pub use self::send_file::Sink;
pub use self::senders::{PathHold, Senders, delivers_in_steps};
pub use self::unconfirmed_upload::{BinRefusal, SharedContent};
pub use self::unfinished_uploads::UnfinishedUpload;
pub use self::upload_batch::UploadBatch;
pub use self::upload_start::{UploadStart, UploadTurn};
pub use self::upload_target::{ContinuedUpload, NewContent, UploadTarget, log_unless_kept};
pub use self::user_files::CommitError;
pub use filegrid_common::registry::Right;
// Values that only the gate hands out.
pub use filegrid_store::kv::Moment;
pub use filegrid_store::limits::INLINE_MAX_BYTES;
pub use filegrid_store::{BlobWriter, ChangeId, FileReader, OpenFile, StoredResult, UploadLock, log_of};

#[cfg(test)]
mod tests;
