//! Credentials of the clients.

use loadtest::cli::{FtpTls, Passive};
use loadtest::run_config::{Access, FtpAccess, SftpAccess};
use loadtest::tls::Trust;

/// Account name on servers that manage accounts themselves.
pub(super) const USER: &str = "bench";
/// Password of all accounts.
pub(super) const PASSWORD: &str = "bench-4711";

/// Returns FTP credentials. Without `tls`, the target's URL decides on TLS.
pub(super) fn ftp(user: &str, tls: Option<FtpTls>, trust: &Trust) -> Access {
    Access::Ftp(FtpAccess {
        user: user.to_owned(),
        password: PASSWORD.to_owned(),
        tls,
        passive: Passive::Epsv,
        trust: trust.clone(),
    })
}

/// Returns SFTP credentials with a password.
pub(super) fn sftp() -> Access {
    Access::Sftp(SftpAccess {
        user: USER.to_owned(),
        password: Some(PASSWORD.to_owned()),
        key: None,
        host_keys: None,
        cipher: None,
        depth: 1,
        fsync: false,
    })
}
