//! SFTP server as a storage target (draft-ietf-secsh-filexfer-02, with extensions of OpenSSH).

mod connection;
pub(super) mod keys;
mod partner_files;
mod read_ahead;
mod remote_files;
mod reply;
mod requests;

pub(super) use self::connection::{SeenHostKey, SftpConnection};
pub(super) use self::remote_files::RemoteFiles;
