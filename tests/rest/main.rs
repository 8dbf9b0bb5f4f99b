//! Black-box tests of the REST API over sockets against the built program.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

mod accounts;
mod acme;
mod admin;
mod archives;
mod auth;
mod bin;
mod browsers;
#[allow(dead_code, reason = "other test programs use the rest")]
mod client;
mod commands;
mod connections;
mod copies;
mod cors;
mod crash;
mod damage;
mod deleted_association;
mod downloads;
mod entries;
mod examples;
mod files;
mod forge;
mod framing;
mod init;
mod languages;
mod lifecycle;
mod limits;
mod links;
mod memory;
mod metrics;
mod openapi;
mod operators;
mod options;
mod paths;
mod proxies;
mod released;
mod routes;
mod scripts;
mod scrub;
mod sessions;
mod settings;
mod shares;
mod status;
#[allow(dead_code, reason = "other test programs use the rest")]
mod support;
mod tokens;
mod trees;
mod uploads;
mod wire;

/// True if the tests use TLS for the REST API.
const SECURE: bool = false;
