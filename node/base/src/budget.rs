//! Memory budget for data that clients make the node hold, with a total limit and one per association.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use parking_lot::Mutex;

/// Budget of bytes, shared by all shards.
#[derive(Debug)]
pub struct Budget {
    max_bytes: usize,
    association_max_bytes: usize,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    all: usize,
    by_association: HashMap<AssociationId, usize>,
}

impl Budget {
    /// Creates a budget of `max_bytes`, of which each association gets at most `association_max_bytes`.
    #[must_use]
    pub fn new(max_bytes: usize, association_max_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            max_bytes,
            association_max_bytes,
            taken: Mutex::default(),
        })
    }

    /// Creates an empty share for a request of an association.
    #[must_use]
    pub fn share(self: &Arc<Self>, association: AssociationId) -> Share {
        Share {
            budget: Arc::clone(self),
            association,
            bytes: 0,
        }
    }
}

/// Bytes that one request or download has taken from the budget. Dropping it returns them.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    association: AssociationId,
    bytes: usize,
}

impl Share {
    /// Takes more bytes. Returns false, and takes none, if that exceeds a limit.
    #[must_use]
    pub fn grow(&mut self, bytes: usize) -> bool {
        self.grow_leaving(bytes, 0)
    }

    /// Works like [`Share::grow`], but only if `spare` bytes stay free.
    #[must_use]
    pub fn grow_leaving(&mut self, bytes: usize, spare: usize) -> bool {
        let mut taken = self.budget.taken.lock();
        let own = taken.by_association.get(&self.association).copied().unwrap_or(0);
        let needed = bytes.saturating_add(spare);
        if needed > self.budget.association_max_bytes - own || needed > self.budget.max_bytes - taken.all {
            return false;
        }
        taken.all += bytes;
        taken.by_association.insert(self.association, own + bytes);
        self.bytes += bytes;
        true
    }

    /// Returns all bytes to the budget.
    pub fn clear(&mut self) {
        self.shrink_to(0);
    }

    /// Returns all but `kept` bytes to the budget.
    pub fn shrink_to(&mut self, kept: usize) {
        let bytes = self.bytes.saturating_sub(kept);
        self.bytes -= bytes;
        if bytes == 0 {
            return;
        }
        let mut taken = self.budget.taken.lock();
        taken.all = taken.all.saturating_sub(bytes);
        if let Some(own) = taken.by_association.get_mut(&self.association) {
            *own = own.saturating_sub(bytes);
            if *own == 0 {
                taken.by_association.remove(&self.association);
            }
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn associations_share_a_budget_and_give_their_bytes_back() {
        let budget = Budget::new(100, 40);
        let mut first = budget.share(AssociationId::from_bytes([1; 16]));
        assert!(first.grow(40));
        assert!(!first.grow(1) && !budget.share(AssociationId::from_bytes([1; 16])).grow(1));
        let mut others: Vec<_> = (2..5)
            .map(|number| budget.share(AssociationId::from_bytes([number; 16])))
            .collect();
        let granted: Vec<_> = others.iter_mut().map(|other| other.grow(30)).collect();
        assert_eq!(granted, [true, true, false]);
        first.clear();
        assert!(first.grow(40));
        drop((first, others));
        let taken = budget.taken.lock();
        assert_eq!((taken.all, taken.by_association.len()), (0, 0));
    }
}
