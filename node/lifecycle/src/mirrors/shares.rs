//! Limits of all mirrors together, which associations share.
//!
//! An association may have at most as much as is left for the others. So slow targets of one customer never hold
//! everything, and a single busy association gets half.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// Requests of all mirrors in flight.
const REQUESTS_MAX_COUNT: usize = 512;
/// Bytes of files in memory for them.
const BYTES_MAX: usize = 256 << 20;

/// Requests and bytes in use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Amount {
    requests: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Used {
    all: Amount,
    by_association: HashMap<AssociationId, Amount>,
}

/// Limits of all mirrors of this node.
#[derive(Debug)]
pub(super) struct Shares {
    used: Mutex<Used>,
    freed: watch::Sender<()>,
}

impl Shares {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            used: Mutex::default(),
            freed: watch::Sender::new(()),
        })
    }

    /// Returns a receiver that changes whenever a request has ended.
    pub(super) fn freed(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }

    /// Takes the share of a request; `None` if the association has to wait for others.
    ///
    /// Each association may always have one request.
    pub(super) fn take(self: &Arc<Self>, association: AssociationId, bytes: usize) -> Option<Share> {
        let mut used = self.used();
        let own = used.by_association.get(&association).copied().unwrap_or_default();
        let free_requests = REQUESTS_MAX_COUNT.saturating_sub(used.all.requests + 1);
        let free_bytes = BYTES_MAX.saturating_sub(used.all.bytes + bytes);
        let is_fair = own.requests < free_requests && own.bytes + bytes <= free_bytes;
        if own.requests > 0 && !is_fair {
            return None;
        }
        used.all.requests += 1;
        used.all.bytes += bytes;
        let own = used.by_association.entry(association).or_default();
        own.requests += 1;
        own.bytes += bytes;
        Some(Share {
            shares: Arc::clone(self),
            association,
            bytes,
        })
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.used.lock()
    }
}

/// Share of a request, which ends when it is dropped.
#[derive(Debug)]
pub(super) struct Share {
    shares: Arc<Shares>,
    association: AssociationId,
    bytes: usize,
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut used = self.shares.used();
        used.all.requests -= 1;
        used.all.bytes -= self.bytes;
        if let Some(own) = used.by_association.get_mut(&self.association) {
            own.requests -= 1;
            own.bytes -= self.bytes;
            if own.requests == 0 {
                used.by_association.remove(&self.association);
            }
        }
        drop(used);
        self.shares.freed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes shares until there is no further one.
    fn take_all(shares: &Arc<Shares>, association: u128, bytes: usize) -> Vec<Share> {
        std::iter::from_fn(|| shares.take(AssociationId::from_u128(association), bytes)).collect()
    }

    #[test]
    fn a_busy_association_leaves_room_for_others() {
        let shares = Shares::new();
        let first = take_all(&shares, 1, 0);
        assert_eq!(first.len(), REQUESTS_MAX_COUNT / 2);
        let second = take_all(&shares, 2, 0);
        assert_eq!(second.len(), REQUESTS_MAX_COUNT / 4);
        let others: Vec<_> = (3..100)
            .map(|association| take_all(&shares, association, 0))
            .collect();
        assert!(others.iter().all(|other| !other.is_empty()));
        drop((first, second, others));
        let used = shares.used();
        assert_eq!((used.all, used.by_association.len()), (Amount::default(), 0));
    }

    #[test]
    fn memory_is_limited_except_for_the_first_request() {
        let shares = Shares::new();
        let part = 8 << 20;
        let first = take_all(&shares, 1, part);
        assert_eq!(first.len(), BYTES_MAX / part / 2);
        assert_eq!(take_all(&shares, 2, 4 * BYTES_MAX).len(), 1);
    }

    #[tokio::test]
    async fn the_end_of_a_request_is_noticed_even_before_the_wait() {
        let shares = Shares::new();
        let mut freed = shares.freed();
        drop(shares.take(AssociationId::NIL, 1));
        freed.changed().await.unwrap();
        assert!(!freed.has_changed().unwrap());
    }
}
