//! Epochs that this node has read at its buckets, which show if a restored server has superseded it.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_tree::AssociationId;

use crate::RegistryCache;

/// Results of the looks at the claims. An entry for the nil association applies to all associations.
#[derive(Debug, Default)]
pub(crate) struct SeenEpochs {
    /// Claimed epochs that were above the epoch of the registry.
    higher: BTreeMap<AssociationId, u64>,
    /// Associations that wait for the first look after the start.
    awaited: BTreeSet<AssociationId>,
    /// All keys that `higher` has had since the start.
    ever_higher: BTreeSet<AssociationId>,
}

fn applies(association: AssociationId, has: impl Fn(&AssociationId) -> bool) -> bool {
    has(&association) || has(&AssociationId::NIL)
}

impl RegistryCache {
    /// Replaces the higher epochs that are claimed, and the associations that await their first look.
    pub fn note_epochs(&self, higher: BTreeMap<AssociationId, u64>, awaited: BTreeSet<AssociationId>) {
        let mut seen = self.seen_epochs.lock();
        if seen.higher != higher || seen.awaited != awaited {
            seen.ever_higher.extend(higher.keys());
            (seen.higher, seen.awaited) = (higher, awaited);
            drop(seen);
            self.announce_change();
        }
    }

    /// Returns true if another installation has claimed a bucket of an association.
    ///
    /// The nil association asks for the whole installation.
    #[must_use]
    pub fn is_superseded(&self, association: AssociationId) -> bool {
        let seen = self.seen_epochs.lock();
        applies(association, |key| {
            seen.higher
                .get(key)
                .is_some_and(|epoch| *epoch > self.current().epoch())
        })
    }

    /// Returns true if an association was superseded at any time since the start.
    #[must_use]
    pub fn was_superseded(&self, association: AssociationId) -> bool {
        let seen = self.seen_epochs.lock();
        applies(association, |key| seen.ever_higher.contains(key))
    }

    /// Returns true in the seconds after a start in which [`Self::is_superseded`] is not known yet.
    #[must_use]
    pub fn awaits_epochs(&self, association: AssociationId) -> bool {
        let seen = self.seen_epochs.lock();
        applies(association, |key| seen.awaited.contains(key))
    }
}
