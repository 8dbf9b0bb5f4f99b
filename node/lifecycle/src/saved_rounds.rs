//! Lets mirrors wait until the backups have a change. The crate `backups` answers.

use std::sync::Weak;
use std::time::{Duration, Instant};

use filegrid_common::registry::AssociationState;
use filegrid_tree::AssociationId;

use crate::mirrors::MirroredFiles;

/// Interval at which waiting work checks if a round is written.
pub const ROUND_POLL: Duration = Duration::from_millis(25);

/// Rounds that the backups have written.
pub trait SavedRounds: Send + Sync {
    /// Returns true unless rounds lack changes from before a moment. Hurries those.
    fn flush(&self, association: AssociationId, moment: Instant) -> bool;

    /// Works like [`SavedRounds::flush`] for a mirror, which must not stand still while rounds fail.
    fn flush_for(&self, mirror: &MirroredFiles, moment: Instant) -> bool;

    /// Returns true if the rounds for a mirror have this state of its association.
    fn has_accounts(&self, mirror: &MirroredFiles, state: &Weak<AssociationState>) -> bool;
}
