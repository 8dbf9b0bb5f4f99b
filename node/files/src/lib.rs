//! Files and events as users see them: paths below a root, rights, quotas, uploads and listings.
//!
//! Protocols parse and format, and this crate decides. It must not know a connection or a status code.

mod active_upload;
mod current_dir;
mod dir_walk;
mod error_paths;
pub mod events;
mod kept_paths;
pub mod limits;
pub mod list_format;
mod name_pattern;
mod quota;
mod read_ahead;
mod receive_file;
mod send_file;
mod upload_appender;
mod upload_target;
mod user_files;

pub use self::active_upload::{ActiveUpload, end_upload};
pub use self::current_dir::CurrentDir;
pub use self::dir_walk::DirWalk;
pub use self::error_paths::{hide_root, hide_root_in_text};
pub use self::kept_paths::KeptPath;
pub use self::name_pattern::Pattern;
pub use self::quota::{LimitedSource, UploadRoom, UserSpace, with_limits};
pub use self::read_ahead::{Ahead, copy};
pub use self::receive_file::{ReceivedFile, Source, StoredFile, content_of_extents, receive};
pub use self::send_file::{Sink, send};
pub use self::upload_target::{ContinuedUpload, NewContent, UploadTarget, log_unless_kept};
pub use self::user_files::UserFiles;

#[cfg(test)]
mod tests;
