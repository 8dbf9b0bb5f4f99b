//! Black-box tests of one node: its protocols, events, limits, storage targets and pages.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

mod dav;
mod events;
mod flows;
mod ftp;
mod https;
mod limits;
mod logins;
mod matrix;
mod outbound;
mod rest;
mod selftest;
mod senders;
mod sftp;
mod targets;
mod thresholds;
mod tus;
mod web;
