//! Lets a mirror follow some events only after the backup has a round with their cause.
//!
//! A restore combines the last rounds with the newer objects of the mirrors. That must not expose or double a file:
//!
//! - **After a change of the association's accounts, the next events wait.** The file may be in a folder that was
//!   closed for it.
//! - **A moved directory waits.** Its objects would return as new files, which lack the protection of a restricted
//!   directory and the memory of flows, and the old paths would look like a mass delete.
//!
//! A comparison reads the present tree, so it waits like the last event.
//!
//! One round clears all events that exist when the wait begins, so a stream of such changes cannot stop the mirror.

use std::sync::{Arc, Weak};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_common::registry::AssociationState;

use super::settings::MirroredFiles;
use crate::context::LifecycleContext;

/// Rounds that a mirror has waited for.
#[derive(Default)]
pub(super) struct RoundGate {
    /// State of the association at the last event. Each state causes at most one wait.
    accounts: Weak<AssociationState>,
    /// Last event that needs no further round.
    cleared_until: u64,
    /// Beginning of the wait, and the last event at that moment.
    wait: Option<(Instant, u64)>,
}

impl RoundGate {
    pub(super) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Ends a wait whose round is written, and returns true then.
    pub(super) fn end_wait(&mut self, context: &LifecycleContext, files: &MirroredFiles) -> bool {
        let rounds = context.rounds.get();
        let ended = self
            .wait
            .take_if(|(since, _)| rounds.is_none_or(|rounds| rounds.flush_for(files, *since)));
        if let Some((_, last_event)) = ended {
            self.cleared_until = last_event;
        }
        ended.is_some()
    }

    /// Returns true if the mirror may follow an event. Otherwise it must call [`RoundGate::end_wait`] soon.
    ///
    /// `last_event` is the last event that exists.
    pub(super) fn admits(
        &mut self,
        (context, files): (&LifecycleContext, &MirroredFiles),
        (sequence, last_event): (u64, u64),
        moves_directory: bool,
    ) -> bool {
        if self.wait.is_none() && sequence > self.cleared_until {
            let registry = context.registrar.current();
            let present = registry.shared_state(files.association).map(Arc::downgrade);
            let known = std::mem::replace(&mut self.accounts, present.unwrap_or_default());
            let rounds = context.rounds.get();
            let is_saved = known.ptr_eq(&self.accounts)
                || rounds.is_none_or(|rounds| rounds.has_accounts(files, &self.accounts));
            if moves_directory || !is_saved {
                self.wait = Some((clock::monotonic(), last_event));
                self.end_wait(context, files);
            }
        }
        self.wait.is_none()
    }
}
