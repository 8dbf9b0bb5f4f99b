//! Black-box tests of events, webhooks and the change feed against the built program.

mod clients;
mod crash;
mod deliveries;
mod feed;
mod history;
mod hook;
mod job_health;
mod links;
mod mail;
mod origins;
mod retries;
mod standard;
mod stream;
mod timeline;
mod traffic;
