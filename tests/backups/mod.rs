//! Tests of the backups in a bucket, of `filegrid restore`, and of the fence against the old machine.

pub(crate) mod bucket;
mod closed_folders;
mod costs;
mod damage;
mod failing_rounds;
mod fence;
pub(crate) mod kit;
mod last_seconds;
mod newer_settings;
mod past;
mod protection;
pub(crate) mod requests;
mod saved;
mod undo;
