//! Tests of upgrades from earlier versions.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

#[path = "../cluster/built_programs.rs"]
mod built_programs;
mod changelog;
mod clients;
mod cluster;
mod data;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../cluster/example_cluster.rs"]
mod example_cluster;
mod facts;
mod fixture;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../ftp/client.rs"]
mod ftp;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../rest/client.rs"]
mod programs;
mod promises;
mod protocols;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../events/receiver.rs"]
mod receiver;
mod release_programs;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../rest/support.rs"]
mod support;
mod tour;
#[path = "../rest/wire.rs"]
mod wire;

/// True if the tests use TLS for the REST API.
const SECURE: bool = false;
