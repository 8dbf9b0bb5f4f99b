//! Tests of upgrades from earlier versions.

mod buckets;
mod changelog;
mod clients;
mod cluster;
mod data;
mod deep_paths;
mod facts;
mod fixture;
mod flows;
mod idempotency;
mod promises;
mod protocols;
pub(crate) mod release_programs;
mod rights;
mod tour;
