//! Black-box tests of nodes with separate members.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

mod away;
mod built_programs;
mod certificates;
mod compare;
mod down_node;
mod example;
mod example_cluster;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../ftp/client.rs"]
mod ftp;
mod grow;
mod import_accounts;
mod import_files;
mod interruptions;
mod links;
mod member;
mod monitoring;
mod nodes;
mod operator;
mod operator_certificate;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../rest/client.rs"]
mod programs;
mod registry;
mod relay;
mod relay_ftp;
mod relay_sftp;
mod restore;
mod saved_files;
mod secrets_key;
mod secure;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../sftp/client.rs"]
mod sftp;
mod ship;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../rest/support.rs"]
mod support;
#[allow(dead_code, reason = "other test programs use the rest")]
#[path = "../tus/client.rs"]
mod tus;
mod uploads;
#[path = "../rest/wire.rs"]
mod wire;

/// True if the tests use TLS for the REST API.
const SECURE: bool = false;
