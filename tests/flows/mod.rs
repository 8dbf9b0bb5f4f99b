//! Tests of flows, by the REST API of the program.

mod bucket;
pub(crate) mod flow;
mod lasting_faults;
mod local;
mod memory;
mod partners;
mod remote;
mod restore;
mod retention;
mod signatures;
mod steps;
mod versions;
