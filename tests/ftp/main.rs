//! Black-box tests of FTP and FTPS over sockets against the built program.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

mod camera;
mod client;
mod clients;
mod commands;
mod devices;
mod faults;
mod hostile;
mod limits;
mod partials;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../rest/client.rs"]
mod programs;
mod sequences;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../rest/support.rs"]
mod support;
mod tls;
mod transfer_log;
mod transfers;
#[path = "../rest/wire.rs"]
mod wire;

/// True if the tests use TLS for the REST API.
const SECURE: bool = false;
