//! Tests of failures with three members and two nodes as processes in network namespaces.
//!
//! The tests kill and suspend processes, disconnect hosts, fill and remove disks, and restore older data. In
//! the meantime, clients upload files and change accounts. In the end, all acknowledged changes must exist.
//!
//! Requires root and `ip` of iproute2.

mod away;
mod backups;
mod cluster;
mod disks;
mod failover;
mod faults;
mod init;
mod join;
mod leader;
mod load;
mod machines;
mod member;
mod net;
mod restored;
mod sick_disks;
pub(crate) mod site;
mod sites;
mod year;
