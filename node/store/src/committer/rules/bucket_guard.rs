//! Lets bucket mirrors refuse the changes of their directories that a bucket cannot follow.

use filegrid_tree::{AssociationId, Command, TreePath};

use crate::{ChangeSource, Claimant, EventSignal, StoreError};

/// Knows the directories of bucket mirrors. Committers call it, so it must not wait.
///
/// It claims the versions that are replaced before they are sent.
pub trait BucketGuard: Claimant {
    /// Checks a command before it is resolved.
    ///
    /// # Errors
    ///
    /// [`StoreError::Bucket`], or if the tree cannot be read.
    fn check_command(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        command: &Command,
    ) -> Result<(), StoreError>;

    /// Checks the path of an upload before its bytes arrive.
    ///
    /// # Errors
    ///
    /// As for [`BucketGuard::check_command`].
    fn check_upload(&self, association: AssociationId, path: &TreePath) -> Result<(), StoreError>;

    /// Returns true if a path is in the directory of an enabled bucket mirror.
    fn is_in_bucket(&self, association: AssociationId, path: &TreePath) -> bool;
}

/// Reason why a bucket mirror refuses a change. Clients of any root may read the texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BucketRefusal {
    /// The credentials of the mirror cannot write.
    #[error("cannot change the directory: it shows a bucket that this server may only read")]
    ReadOnly,
    /// The mirror would take the move for the delete of all its files.
    #[error(
        "cannot move the directory: a mirror stores its files in a bucket; move the entries in it, or end that \
         mode of the mirror first"
    )]
    Moved,
}

/// Asks the guard about a command, if one is set.
pub(super) fn check(
    signal: &EventSignal,
    association: AssociationId,
    source: &ChangeSource,
    command: &Command,
) -> Result<(), StoreError> {
    let guard = signal.bucket_guard.get();
    guard.map_or(Ok(()), |guard| guard.check_command(association, source, command))
}
