//! IDs of directories and blobs.
//!
//! IDs begin with a random node ID, so that nodes create them without coordination.

use crate::TreeError;

/// An ID that is unique in the cluster and never reused.
///
/// # Layout
///
/// Big endian, so that IDs of one generator sort by age: node (8 bytes), start number (3), shard or log (1),
/// counter (4). A generator whose counter is used up continues with a further start number.
///
/// The root directory of an association has the association's UUID as its ID instead.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize,
)]
#[rkyv(derive(Debug))]
pub struct Id(pub [u8; 16]);

/// ID of a directory. Renaming the directory does not change it.
pub type DirId = Id;
/// ID of a blob.
pub type BlobId = Id;

/// ID of the directory that contains the root of each association, named by the association's UUID.
pub const ROOTS: DirId = Id([0; 16]);

impl Id {
    /// Returns the node that generated the ID.
    #[must_use]
    pub fn node(self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// Returns the start number, which has 24 bits.
    #[must_use]
    pub fn start_number(self) -> u32 {
        let [.., a, b, c, _, _, _, _, _] = self.0;
        u32::from_be_bytes([0, a, b, c])
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl std::fmt::Debug for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

/// Highest start number: 24 bits.
pub const START_NUMBER_MAX: u32 = (1 << 24) - 1;

/// Remaining IDs at which a generator requests a further start number: three hours at the highest rate.
const LOW: u32 = 1 << 29;

/// First counter of the range for unconfirmed start numbers.
const UNSURE: u32 = 1 << 31;

/// Generates IDs for one shard or log of a node.
///
/// The IDs of one start number last half a day at the highest rate. A generator that runs low is given a
/// further start number, with which it continues when its own is used up.
///
/// A node that starts on an older copy of its disk may reuse a start number without knowing it. Until the
/// cluster has confirmed the number, counters begin at a random place in the upper half, which confirmed
/// numbers do not use.
#[derive(Debug, Clone)]
pub struct IdGenerator {
    node: u64,
    starts: u32,
    shard: u8,
    /// Counter of the last ID; 0 before the first.
    counter: u32,
    /// Start number to continue with.
    further: Option<u32>,
}

impl IdGenerator {
    /// Creates a generator for a confirmed start number.
    ///
    /// `starts` is at most [`STARTS_MAX`] and must be durable before the first ID is used.
    #[must_use]
    pub fn new(node: u64, starts: u32, shard: u8) -> Self {
        Self {
            node,
            starts,
            shard,
            counter: 0,
            further: None,
        }
    }

    /// Creates a generator for an unconfirmed start number. `random` places its counter.
    #[must_use]
    pub fn unconfirmed(node: u64, starts: u32, shard: u8, random: u32) -> Self {
        Self {
            counter: UNSURE + random / 4,
            ..Self::new(node, starts, shard)
        }
    }

    /// Returns the number of IDs that remain for the present start number.
    fn left(&self) -> u32 {
        let last = if self.counter < UNSURE {
            UNSURE - 1
        } else {
            u32::MAX
        };
        last - self.counter
    }

    /// Returns true if the generator needs a further start number.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.left() <= LOW && self.further.is_none()
    }

    /// Sets the start number to continue with. It must be unique and durable.
    pub fn extend(&mut self, starts: u32) {
        self.further = Some(starts);
    }

    /// Skips IDs, at most to the end of the start number. Only for tests.
    pub fn skip(&mut self, ids: u32) {
        self.counter += ids.min(self.left());
    }

    /// Returns a new ID.
    ///
    /// # Errors
    ///
    /// [`TreeError::NoIds`] if all IDs are used and no further start number is set.
    pub fn next_id(&mut self) -> Result<Id, TreeError> {
        if self.left() == 0 {
            self.starts = self.further.take().ok_or(TreeError::NoIds)?;
            self.counter = 0;
        }
        self.counter += 1;
        let starts = u64::from(self.starts & START_NUMBER_MAX);
        let low = starts << 40 | u64::from(self.shard) << 32 | u64::from(self.counter);
        Ok(Id((u128::from(self.node) << 64 | u128::from(low)).to_be_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_layout_is_the_one_on_the_disk() {
        let mut ids = IdGenerator::new(0x0102_0304_0506_0708, 0x0009_0a0b, 0x0c);
        let id = ids.next_id().unwrap();
        assert_eq!(id.0, [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 0, 0, 0, 1]);
        assert_eq!(
            (id.node(), id.start_number()),
            (0x0102_0304_0506_0708, 0x0009_0a0b)
        );
        assert_eq!(id.to_string(), "0102030405060708090a0b0c00000001");
        ids.skip(UNSURE - 3);
        assert_eq!(
            ids.next_id().unwrap().0,
            [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 127, 255, 255, 255]
        );
        let counter = |chance| {
            let mut ids = IdGenerator::unconfirmed(1, 2, 3, chance);
            let id = ids.next_id().unwrap();
            assert!(!ids.is_low());
            id.0[12..].to_vec()
        };
        assert_eq!(counter(0), [128, 0, 0, 1]);
        assert_eq!(counter(u32::MAX), [192, 0, 0, 0]);
    }

    #[test]
    fn ids_that_are_used_up_are_an_error_until_there_is_a_further_start() {
        let mut ids = IdGenerator::new(1, 2, 3);
        let first = ids.next_id().unwrap();
        assert!(!ids.is_low());
        ids.skip(ids.left() - LOW - 1);
        assert!(!ids.is_low());
        assert!(ids.next_id().is_ok() && ids.is_low());
        ids.skip(u32::MAX);
        assert_eq!(
            [ids.next_id(), ids.next_id()],
            [Err(TreeError::NoIds), Err(TreeError::NoIds)]
        );
        ids.extend(5);
        assert!(!ids.is_low());
        let next = ids.next_id().unwrap();
        assert_eq!(
            (next.start_number(), next.0[12..].to_vec()),
            (5, vec![0, 0, 0, 1])
        );
        assert!(next > first && !ids.is_low());
    }

    #[test]
    fn a_further_start_is_used_only_when_its_own_is_used_up() {
        let mut ids = IdGenerator::new(1, 2, 3);
        ids.skip(ids.left() - 100);
        ids.extend(9);
        let made: Vec<_> = (0..200).map(|_| ids.next_id().unwrap()).collect();
        assert_eq!(made.iter().filter(|id| id.start_number() == 2).count(), 100);
        assert_eq!(made.iter().collect::<BTreeSet<_>>().len(), 200);
        assert!(made.is_sorted());
    }

    #[test]
    fn no_two_makers_make_the_same() {
        let mut made = BTreeSet::new();
        for (node, starts, shard) in [
            (1, 1, 0),
            (1, 1, 1),
            (1, 1, 255),
            (1, 2, 0),
            (1, START_NUMBER_MAX, 0),
            (2, 1, 0),
        ] {
            let sure = IdGenerator::new(node, starts, shard);
            for mut ids in [sure, IdGenerator::unconfirmed(node, starts, shard, 7)] {
                for skipped in [0, 1, 1000, ids.left() - 3000] {
                    ids.skip(skipped);
                    assert!((0..300).all(|_| made.insert(ids.next_id().unwrap())));
                }
            }
        }
    }
}
