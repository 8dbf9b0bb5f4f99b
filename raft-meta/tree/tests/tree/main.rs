//! Tests the tree against a simple model, by random commands that are applied in random batches.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod agree;
mod bin;
mod copy;
mod deep;
mod encoding;
mod limits;
mod model;
mod numbered;
mod plan;
mod purge;
mod remote;
mod rows;
mod sequences;
mod twin;
mod webdav;
