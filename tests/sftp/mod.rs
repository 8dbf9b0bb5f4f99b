//! Black-box tests of SFTP and SCP against the built program.

mod checksums;
mod clients;
mod host_keys;
mod hostile;
mod imported_accounts;
mod limits;
mod login_turns;
mod logins;
mod open_files;
mod openssh;
mod partials;
mod rekeying;
mod replacements;
mod requests;
mod scp;
mod stdio;
mod windows;
