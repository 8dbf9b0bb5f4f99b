//! Black-box tests of clusters with separate members, of backups, and of upgrades.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(missing_docs, reason = "test names describe the behaviour")]

mod backups;
mod cluster;
mod netns;
mod upgrade;
