//! Transfer of whole trees by the REST API, for `filegridctl push`, `pull` and `import files`.
//!
//! A transfer runs in phases under one lock:
//!
//! 1. One scan compares a local directory with the list of the server, and several connections take their files from
//!    it. They send small files together, because a request costs more than a small file.
//! 2. The markers follow whose files have arrived.
//! 3. `--delete` removes the entries that only the receiver has, if all files have arrived.
//!
//! Each request can be repeated at any node, so a transfer continues after a failover. A path in a transfer begins at
//! its two directories, such as `/a/b.txt`. Those directories have the empty path.
//!
//! The crate depends on no code of the server. It uses POSIX, except in `platform`, and has only run on Linux.

mod checksum;
mod connections;
mod error;
mod excludes;
mod limits;
mod listing;
mod local;
mod login;
mod markers;
mod names;
pub mod network;
mod options;
mod platform;
mod progress;
mod pull;
mod push;
mod reply;
mod report;
mod server;
mod summary;
mod view;
mod workers;

pub use self::login::TransferLogin;
pub use self::options::TransferOptions;
pub use self::pull::{follow, pull};
pub use self::push::PushSource;
pub use self::summary::{TransferSummary, size};

/// The server's side of a transfer, and the way to it.
pub struct TransferSession {
    /// Path on the server, such as `/` or `/a/b`.
    pub path: String,
    /// Credentials.
    pub login: TransferLogin,
    /// Proxy and trusted certificates.
    pub network: network::ClientNetwork,
    /// Receiver of the lines that do not wait for the end of the transfer.
    pub output: Box<dyn TransferOutput>,
}

/// Receiver of lines while a transfer runs. All texts can contain control characters.
pub trait TransferOutput: Sync {
    /// Tells what has happened to an entry, such as `sent`, or `moved` from another path.
    fn change(&self, change: &str, from: Option<&str>, path: &str);
    /// Names an entry that a follower has left out.
    fn left_out(&self, path: &str, reason: &str);
    /// Tells of a fault after which the transfer continues.
    fn warn(&self, text: &str);
    /// Returns true once a change could not be told. A follower then ends without saving its cursor.
    fn has_failed(&self) -> bool;
}

/// Returns the rest of a path from a directory on; `None` if the path lies outside.
fn rest_below<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    let rest = path.strip_prefix(directory)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Returns the directory and the name of a path.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or_default()
}
