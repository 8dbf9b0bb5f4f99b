//! Bytes of uploads in progress, which count against byte limits before the committer knows them.
//!
//! Each association, account and share link with a limit has one counter for all shards.
//!
//! The counters are in memory. A restart ends all uploads in progress, and stored parts count as usage.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_tree::AssociationId;
use parking_lot::Mutex;

/// Owner of a limit of bytes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum LimitOwner {
    Association(AssociationId),
    Account(AssociationId, u64),
    /// Share link or signed link, by its ID.
    Link(String),
}

/// Limit of bytes as an upload has found it when it began.
#[derive(Debug, Clone)]
pub(crate) struct ByteLimit {
    pub(crate) owner: LimitOwner,
    pub(crate) max_bytes: u64,
    /// Stored bytes that count against it.
    pub(crate) used_bytes: u64,
    /// Part of these bytes that belongs to unfinished uploads.
    pub(crate) unfinished_bytes: u64,
}

/// Counters of the limits for which uploads are in progress.
#[derive(Debug, Default)]
pub(crate) struct Reservations(Mutex<HashMap<LimitOwner, Counter>>);

#[derive(Debug, Default)]
struct Counter {
    uploads: usize,
    /// Limit and stored bytes that the newest upload has found.
    max_bytes: u64,
    used_bytes: u64,
    reserved_bytes: u128,
    /// Stored bytes that the uploads will replace.
    replaced_bytes: u128,
}

impl Counter {
    /// Returns the bytes that all uploads together may hold: at most the limit, or the stored bytes.
    fn room(&self) -> u128 {
        // Several uploads may replace the same file.
        let replaced = self.replaced_bytes.min(self.used_bytes.into());
        u128::from(self.max_bytes.saturating_sub(self.used_bytes)) + replaced
    }
}

/// Bytes that one upload holds in the counters of its limits, until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    all: Arc<Reservations>,
    owners: Vec<LimitOwner>,
    bytes: u64,
    replaced_bytes: u64,
}

/// Refusal of bytes for which other uploads hold the room.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Crowded {
    pub(crate) owner: LimitOwner,
    pub(crate) max_bytes: u64,
    /// Bytes of the other uploads.
    pub(crate) other_bytes: u128,
}

impl Reservations {
    /// Adds an upload without bytes, which will replace `replaced_bytes`.
    pub(crate) fn begin(self: &Arc<Self>, limits: &[ByteLimit], replaced_bytes: u64) -> Reservation {
        let mut counters = self.0.lock();
        for limit in limits {
            let counter = counters.entry(limit.owner.clone()).or_default();
            (counter.max_bytes, counter.used_bytes) = (limit.max_bytes, limit.used_bytes);
            counter.uploads += 1;
            counter.replaced_bytes += replaced_for(&limit.owner, replaced_bytes);
        }
        Reservation {
            all: Arc::clone(self),
            owners: limits.iter().map(|limit| limit.owner.clone()).collect(),
            bytes: 0,
            replaced_bytes,
        }
    }
}

/// Returns the part of replaced bytes that frees room in a limit.
///
/// A link counts all that it has ever received.
fn replaced_for(owner: &LimitOwner, replaced_bytes: u64) -> u128 {
    match owner {
        LimitOwner::Association(_) | LimitOwner::Account(..) => replaced_bytes.into(),
        LimitOwner::Link(_) => 0,
    }
}

impl Reservation {
    /// Grows to `bytes`, unless the sum of several uploads would exceed a limit.
    ///
    /// The caller limits a single one.
    pub(crate) fn grow_to(&mut self, bytes: u64) -> Result<(), Crowded> {
        let more = u128::from(bytes.saturating_sub(self.bytes));
        if more == 0 {
            return Ok(());
        }
        let mut counters = self.all.0.lock();
        for owner in &self.owners {
            let Some(counter) = counters.get(owner) else {
                continue;
            };
            let other_bytes = counter.reserved_bytes - u128::from(self.bytes);
            if other_bytes > 0 && counter.reserved_bytes + more > counter.room() {
                return Err(Crowded {
                    owner: owner.clone(),
                    max_bytes: counter.max_bytes,
                    other_bytes,
                });
            }
        }
        for owner in &self.owners {
            if let Some(counter) = counters.get_mut(owner) {
                counter.reserved_bytes += more;
            }
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut counters = self.all.0.lock();
        for owner in &self.owners {
            let Some(counter) = counters.get_mut(owner) else {
                continue;
            };
            counter.uploads -= 1;
            counter.reserved_bytes -= u128::from(self.bytes);
            counter.replaced_bytes -= replaced_for(owner, self.replaced_bytes);
            if counter.uploads == 0 {
                counters.remove(owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn quota(max_bytes: u64, used_bytes: u64) -> [ByteLimit; 1] {
        let owner = LimitOwner::Association(AssociationId::from_u128(1));
        [ByteLimit {
            owner,
            max_bytes,
            used_bytes,
            unfinished_bytes: 0,
        }]
    }

    #[test]
    fn files_of_a_full_quota_are_replaced_in_parallel() {
        let all = Arc::<Reservations>::default();
        let (mut first, mut second) = (all.begin(&quota(10, 10), 5), all.begin(&quota(10, 10), 5));
        assert_eq!((first.grow_to(5), second.grow_to(5)), (Ok(()), Ok(())));
        let mut third = all.begin(&quota(10, 10), 5);
        assert_eq!(third.grow_to(1).unwrap_err().other_bytes, 10);
        drop(first);
        assert_eq!(third.grow_to(5), Ok(()));
    }

    proptest! {
        #[test]
        fn uploads_together_never_hold_more_than_the_limit(
            used in 0..=100u64,
            steps in prop::collection::vec((0..6usize, 0..=100u64, 0..=100u64, any::<bool>()), 0..60),
        ) {
            let all = Arc::<Reservations>::default();
            let mut uploads: [Option<Reservation>; 6] = Default::default();
            for (index, bytes, replaced, ends) in steps {
                let upload = uploads[index].get_or_insert_with(|| all.begin(&quota(100, used), replaced));
                let _ = upload.grow_to(bytes);
                if ends {
                    uploads[index] = None;
                }
                prop_assert!(uploads.iter().flatten().map(|upload| upload.bytes).sum::<u64>() <= 100);
            }
            drop(uploads);
            prop_assert!(all.0.lock().is_empty());
        }
    }
}
