//! Black-box tests of the REST API over sockets against the built program.

mod accounts;
mod acme;
mod admin;
mod archives;
mod auth;
mod bin;
mod browsers;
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
mod scrub;
mod sessions;
mod settings;
mod shares;
mod status;
mod tokens;
mod trees;
mod uploads;

// The modules that `https` repeats take the server from their parent.
use filegrid_harness::Server;
