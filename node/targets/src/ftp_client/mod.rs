//! FTP server as a target of flows (RFC 959, with TLS by RFC 4217 and listings by RFC 3659).

mod entries;
mod listing;
mod partner_files;
mod pool;
mod session;
mod tls;

pub(super) use self::partner_files::FtpFiles;
pub(super) use self::tls::parse_pin;
