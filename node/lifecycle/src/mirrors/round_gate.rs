//! Lets a mirror follow some events only after the backup has a round with their cause.
//!
//! A restore combines the last rounds with the newer objects of the mirrors. That must not expose or double a file:
//!
//! - **After a change of the association's accounts, the next events wait.** The file may be in a folder that was
//!   closed for it.
//! - **A moved directory waits.** Its objects would return as new files, which lack the protection of a restricted
//!   directory and the memory of flows, and the old paths would look like a mass delete.
//!
//! One round clears all events that exist when the wait begins, so a stream of such changes cannot stop the mirror.

use std::sync::{Arc, Weak};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_common::registry::AssociationState;
use filegrid_tree::AssociationId;

use super::settings::MirroredFiles;
use crate::context::LifecycleContext;

/// Rounds that a mirror has waited for.
pub(super) struct RoundGate {
    /// State of the association when the last wait began.
    accounts: Weak<AssociationState>,
    /// Last event that needs no further round.
    cleared_until: u64,
    /// Beginning of the wait, and the last event at that moment.
    wait: Option<(Instant, u64)>,
}

fn accounts_of(context: &LifecycleContext, association: AssociationId) -> Weak<AssociationState> {
    let registry = context.registrar.current();
    registry
        .shared_state(association)
        .map(Arc::downgrade)
        .unwrap_or_default()
}

impl RoundGate {
    pub(super) fn new(context: &LifecycleContext, association: AssociationId) -> Self {
        Self {
            accounts: accounts_of(context, association),
            cleared_until: 0,
            wait: None,
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Returns true if the mirror may follow an event. Otherwise it must ask again soon.
    ///
    /// `last_event` is the last event that exists.
    pub(super) fn admits(
        &mut self,
        (context, files): (&LifecycleContext, &MirroredFiles),
        (sequence, last_event): (u64, u64),
        moves_directory: bool,
    ) -> bool {
        if self.wait.is_none() && sequence > self.cleared_until {
            let known = std::mem::replace(&mut self.accounts, accounts_of(context, files.association));
            let is_saved = known.ptr_eq(&self.accounts) || context.rounds.has_accounts(files, &self.accounts);
            if moves_directory || !is_saved {
                self.wait = Some((clock::monotonic(), last_event));
            }
        }
        if let Some((since, until)) = self.wait
            && context.rounds.flush_for(files, since)
        {
            (self.wait, self.cleared_until) = (None, until);
        }
        self.wait.is_none()
    }
}
