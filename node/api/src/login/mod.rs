//! Logins: tokens for programs, and sessions for browsers.

pub(crate) mod session;
mod tokens;
