//! Lets a mirror follow some events only after the backup has a round with their cause.
//!
//! A restore combines the last rounds with the newer objects of the mirrors. That must not expose or double a file:
//!
//! - **After a change of the association's accounts, the next events wait for the registry.** The file may be in a
//!   folder that was closed for it.
//! - **A moved directory waits for the rows.** Its objects would return as new files, which lack the protection of a
//!   restricted directory and the memory of flows, and the old paths would look like a mass delete.
//!
//! One round clears all events that exist when the wait begins, so a stream of such changes cannot stop the mirror.

use std::sync::{Arc, Weak};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_common::registry::AssociationState;
use filegrid_tree::AssociationId;

use super::settings::MirroredFiles;
use crate::backups::Part;
use crate::context::LifecycleContext;

/// Rounds that a mirror has waited for.
pub(super) struct RoundGate {
    /// State of the association when the last wait for the registry began.
    accounts: Weak<AssociationState>,
    /// Last events that need no further round of the registry, and of the rows.
    registry_until: u64,
    rows_until: u64,
    wait: Option<Wait>,
}

struct Wait {
    part: Part,
    since: Instant,
    last_event: u64,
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
            registry_until: 0,
            rows_until: 0,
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
        loop {
            if let Some(wait) = &self.wait {
                if !context.rounds.flush_for(files, wait.part, wait.since) {
                    return false;
                }
                // A round of the rows follows that of the registry.
                self.registry_until = wait.last_event;
                if wait.part == Part::Rows {
                    self.rows_until = wait.last_event;
                }
                self.wait = None;
            }
            let part = if moves_directory && sequence > self.rows_until {
                Part::Rows
            } else if sequence > self.registry_until && self.notices_change(context, files.association) {
                Part::Registry
            } else {
                if sequence > self.registry_until {
                    self.registry_until = last_event;
                }
                return true;
            };
            self.wait = Some(Wait {
                part,
                since: clock::monotonic(),
                last_event,
            });
        }
    }

    /// Returns true if the association has changed in the registry since the last call.
    fn notices_change(&mut self, context: &LifecycleContext, association: AssociationId) -> bool {
        let known = std::mem::replace(&mut self.accounts, accounts_of(context, association));
        !known.ptr_eq(&self.accounts)
    }
}
