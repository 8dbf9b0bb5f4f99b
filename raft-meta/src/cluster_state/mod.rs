//! State machine of a member: tree of all nodes, registry, and shipping progress of each log.
//!
//! The rows of all three share one keyspace of an LSM tree. They change in one batch with the mark, which is
//! the position of the last applied entry. The batch is not synced: the Raft log is its write-ahead log.
//!
//! # Layout
//!
//! | key | value |
//! |---|---|
//! | `t`, directory (16), name | a file or a directory, as in a node's own tree ([`filegrid_tree::keys`]) |
//! | `r`, key of a registry row | a [`Row`](filegrid_common::registry::Row), JSON |
//! | `n`, node (8), log (1) | a [`Producer`], JSON; numbers in keys are big endian |
//! | `j`, node (8), log (1), sequence (8) | reason of a rejected change, JSON |
//! | `l`, directory (16), name | a lost entry: a [`LostMark`], JSON |
//! | `m` | the mark |

mod apply;
mod command;
mod current_dir;
mod database;
pub(crate) mod keys;
mod lost_entries;
mod page;
mod producer;
mod registry_changes;
mod rejected;
mod snapshot;
mod snapshot_install;

#[cfg(test)]
mod tests;

pub use self::apply::{MetadataStore, RegistryDelta};
pub use self::command::{Batch, Registered, Reply, ShippedChange, StoreCommand};
pub use self::database::TreeView;
pub use self::lost_entries::{LostEntry, LostMark, LostPage, LostReport};
pub use self::producer::restored_row;
pub use self::producer::{CompareResult, Producer, ProducerInfo, Start, Verdict};
pub use self::rejected::{RejectedChange, RejectedPage};
