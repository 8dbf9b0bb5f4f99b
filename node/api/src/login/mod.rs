//! Logins: tokens for programs, and sessions for browsers.

pub(crate) mod directory;
pub(crate) mod people;
pub(crate) mod session;
mod setup;
mod sign_on;
mod tokens;

pub use self::setup::setup_url;
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;

/// Refuses a password that has arrived without encryption.
pub(crate) fn require_tls(exchange: &Exchange) -> Result<(), Error> {
    if exchange.accepts_passwords() {
        return Ok(());
    }
    let detail = "passwords are accepted over TLS only: use https://";
    Err(Error::Forbidden(detail.to_owned()))
}
