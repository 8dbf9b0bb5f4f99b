//! Saves the installation at storage targets, and brings back what a node has lost.
//!
//! The crate builds on the mirrors and archives of `lifecycle`, and must not know the protocols of clients.
//!
//! | module | contents |
//! |---|---|
//! | `backups` | saves rows, keys and contents at targets while they change |
//! | `restore` | creates `DATA` from that |
//! | `recovery` | finds lost files at mirrors and archives |
//! | `simulation` | a node with all jobs and with failing targets, in virtual time |

mod backups;
pub mod recovery;
pub mod restore;
#[cfg(test)]
mod simulation;

pub use self::backups::{
    BackupStatus, BackupTarget, Backups, Failure, FurtherTarget, ServerKeys, Unprotected,
};
