//! RPC methods of members for operators: registry, shipping status, rejected changes and backups.
//!
//! Members reply only to the certificate of an operator. Requests and replies are JSON unless stated otherwise.

mod backup;
mod service;
mod ship_status;
#[cfg(test)]
mod tests;

pub use self::backup::{BackupChunkRequest, StartedBackup};
pub use self::service::OperatorService;
pub use self::ship_status::Producers;

use filegrid_common::rpc::Method;

/// Changes the registry: a [`RegistryCommand`](filegrid_common::registry::RegistryCommand).
///
/// It may concern associations, API users, draining and comparisons. The reply is a
/// [`Reply`](crate::cluster_state::Reply).
pub const REGISTER: Method = Method(Method::APPLICATION.0 + 16);
/// Returns the shipping status of all logs: an empty request, replies with [`Producers`].
pub const PRODUCERS: Method = Method(Method::APPLICATION.0 + 18);
/// Lists rejected changes after the key of the previous page's last one.
///
/// The reply is a [`RejectedPage`](crate::cluster_state::RejectedPage).
pub const REJECTED: Method = Method(Method::APPLICATION.0 + 19);
/// Starts a backup of the rows on this member: an empty request, replies with a [`StartedBackup`].
pub const BACKUP_BEGIN: Method = Method(Method::APPLICATION.0 + 20);
/// Returns the next rows of a backup: a [`BackupChunkRequest`], replies with rows.
pub const BACKUP_ROWS: Method = Method(Method::APPLICATION.0 + 21);
/// Last method number that is reserved for operators.
const LAST: Method = Method(Method::APPLICATION.0 + 31);
