//! Runs REST tests over TLS, and tests of TLS itself.

#![allow(clippy::duplicate_mod, reason = "the same tests run with another `Server`")]

#[path = "../rest/auth.rs"]
mod auth;
#[path = "../rest/downloads.rs"]
mod downloads;
#[path = "../rest/files.rs"]
mod files;
#[path = "../rest/framing.rs"]
mod framing;
mod tls;

use std::ops::Deref;

/// Server whose REST client uses TLS.
struct Server(filegrid_harness::Server);

impl Server {
    fn start() -> Self {
        Self::start_with(&[])
    }

    fn start_with(settings: &[(&str, &str)]) -> Self {
        Self(filegrid_harness::Server::start_with_tls_client(settings))
    }
}

impl Deref for Server {
    type Target = filegrid_harness::Server;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
