//! Right of a node to act as the primary of its group.

use std::path::PathBuf;

use futures::future::BoxFuture;

/// Primary of a group, which another replica may have replaced without its knowledge.
pub trait Primary: Send + Sync {
    /// Returns true if the backups have replied so recently that none can be primary yet.
    fn has_lease(&self) -> bool;

    /// Returns the number of replicas that have accepted this primary only after it had begun to serve.
    ///
    /// Until then one of them may have acted as primary outside the cluster.
    fn late_contacts(&self) -> u64;

    /// Returns true once all backups have confirmed this primary, after the call. Uses no clock.
    fn confirm(&self) -> BoxFuture<'static, bool>;

    /// Returns true if the machines of all backups have a file at an absolute path.
    fn backups_see(&self, path: PathBuf) -> BoxFuture<'static, bool>;
}
