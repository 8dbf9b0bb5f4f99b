//! Black-box tests of SFTP and SCP against the built program.

mod clients;
mod hostile;
mod imported_accounts;
mod limits;
mod logins;
mod open_files;
mod openssh;
mod partials;
mod rekeying;
mod requests;
mod scp;
mod stdio;
mod windows;
