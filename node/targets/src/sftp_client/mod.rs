//! SFTP server as a storage target (draft-ietf-secsh-filexfer-02, with extensions of OpenSSH).
//!
//! The client is our own, because `russh-sftp` 2.1 damages handles that are not UTF-8.

mod algorithms;
mod connection;
mod download;
pub(super) mod keys;
mod login;
mod partner_files;
mod preamble;
mod read_ahead;
mod remote_files;
mod reply;
mod requests;

pub(super) use self::connection::{SeenHostKey, SftpConnection};
pub(super) use self::remote_files::RemoteFiles;
