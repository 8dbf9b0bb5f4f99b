//! Pins keep blobs from being removed while readers, uploads and queued changes need them.
//!
//! A pin on a large blob keeps its file. A pin on an inline blob keeps its record: compaction copies a pinned
//! record as if a file still referred to it, and notes the location of the copy here. So a reader keeps its own
//! bytes, not a whole segment.
//!
//! Each shard has its own table, so the data path never waits for another shard. Lookup and pinning happen
//! under the lock of the table ([`Pins::pin_found`]). Whoever removes a blob first deletes its row and then checks
//! every table ([`AllPins::is_pinned`]): a lookup that saw the row has pinned the blob by then, and a later one
//! cannot see it.
//!
//! Large blobs need no explicit removal. When the writer's pin ends, the committer of the log removes the file
//! unless a row refers to it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use filegrid_tree::BlobId;
use parking_lot::{Mutex, MutexGuard};

use super::blob_directories::BlobDirectories;
use super::log::RecordLocation;

/// A blob to pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pinned {
    /// A large blob in a file.
    Large(BlobId),
    /// An inline blob.
    Inline {
        /// ID of the blob.
        blob: BlobId,
        /// Log with its record.
        log: u8,
        /// Location of the record.
        place: RecordLocation,
    },
}

#[derive(Debug, Default)]
struct Pin {
    holders: u32,
    /// Log and location of the record; `None` for a large blob.
    record: Option<(u8, RecordLocation)>,
}

#[derive(Debug, Default)]
struct Table {
    pins: HashMap<BlobId, Pin>,
    /// Large blobs whose writers have ended, with their logs. Those without a row are garbage.
    written: Vec<(u8, BlobId)>,
    /// Large blobs with a write that is running, has failed or was abandoned.
    unsure: HashSet<BlobId>,
    /// See [`AllPins::lock_removals`].
    removals: Arc<futures::lock::Mutex<()>>,
    directories: Arc<BlobDirectories>,
}

/// The pins of one shard.
#[derive(Debug, Clone, Default)]
pub struct Pins(Arc<Mutex<Table>>);

impl Pins {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }

    /// Runs a lookup and pins the blobs that it reports. Nothing is removed in between.
    pub(crate) fn pin_found<T>(&self, look_up: impl FnOnce(&mut dyn FnMut(Pinned)) -> T) -> (T, PinSet) {
        let mut table = self.table();
        let mut held = Vec::new();
        let found = look_up(&mut |what| {
            let (blob, record) = match what {
                Pinned::Large(blob) => (blob, None),
                Pinned::Inline { blob, log, place } => (blob, Some((log, place))),
            };
            let pin = table.pins.entry(blob).or_default();
            pin.holders += 1;
            // Keep a location that is known: compaction updates it here before the tree.
            pin.record = pin.record.or(record);
            held.push(blob);
        });
        drop(table);
        (
            found,
            PinSet {
                pins: self.clone(),
                held,
                written: None,
            },
        )
    }

    /// Pins a new large blob, which is about to be written for a log.
    #[must_use]
    pub(crate) fn pin_new(&self, log: u8, blob: BlobId) -> PinSet {
        let mut pin = self.pin(Pinned::Large(blob));
        pin.written = Some((log, blob));
        pin
    }

    /// Pins one blob.
    #[must_use]
    pub fn pin(&self, what: Pinned) -> PinSet {
        self.pin_found(|pin| pin(what)).1
    }
}

/// A set of pins, released when it is dropped.
#[derive(Debug, Default)]
pub struct PinSet {
    pins: Pins,
    held: Vec<BlobId>,
    written: Option<(u8, BlobId)>,
}

impl PinSet {
    /// Returns the location of a pinned inline blob's record.
    #[must_use]
    pub fn place(&self, blob: BlobId) -> Option<RecordLocation> {
        let table = self.pins.table();
        Some(table.pins.get(&blob)?.record?.1)
    }

    /// Marks a large blob while it is written or synced.
    ///
    /// The mark stays after a failure, and if nobody waits for the end: such a write may still reach the disk.
    pub(super) fn begin_write(&self, blob: BlobId) {
        self.pins.table().unsure.insert(blob);
    }

    /// Removes the mark of [`PinSet::begin_write`] after a success.
    pub(super) fn end_write(&self, blob: BlobId) {
        self.pins.table().unsure.remove(&blob);
    }
}

impl Drop for PinSet {
    fn drop(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let mut table = self.pins.table();
        for blob in &self.held {
            if let Some(pin) = table.pins.get_mut(blob) {
                pin.holders -= 1;
                if pin.holders == 0 {
                    table.pins.remove(blob);
                }
            }
        }
        table.written.extend(self.written);
    }
}

/// The pin tables of all shards.
#[derive(Debug, Clone)]
pub struct AllPins(Arc<[Pins]>);

impl AllPins {
    /// Creates one table per shard.
    #[must_use]
    pub fn new(shards: usize) -> Self {
        Self((0..shards.max(1)).map(|_| Pins::default()).collect())
    }

    /// Returns the table of a shard. Numbers beyond the last wrap around.
    #[must_use]
    pub fn of(&self, shard: usize) -> Pins {
        self.0.get(shard % self.0.len()).cloned().unwrap_or_default()
    }

    /// Returns the lock that is held from the check of a pin until the file of its blob is removed.
    ///
    /// A move can bring back a blob that was garbage. It pins the blob, and then waits for this lock.
    pub(crate) fn lock_removals(&self, log: u8) -> futures::lock::OwnedMutexLockFuture<()> {
        let pins = self.of(usize::from(log));
        let removals = Arc::clone(&pins.table().removals);
        removals.lock_owned()
    }

    /// Returns the state of the directories with the large blobs of a log.
    pub(crate) fn directories(&self, log: u8) -> Arc<BlobDirectories> {
        Arc::clone(&self.of(usize::from(log)).table().directories)
    }

    /// Returns true if anybody has pinned the blob.
    #[must_use]
    pub(crate) fn is_pinned(&self, blob: BlobId) -> bool {
        self.0.iter().any(|pins| pins.table().pins.contains_key(&blob))
    }

    /// Returns true if all writes to a large blob have succeeded, so that more bytes may follow them.
    #[must_use]
    pub(crate) fn may_continue(&self, blob: BlobId) -> bool {
        !self.0.iter().any(|pins| pins.table().unsure.contains(&blob))
    }

    /// Forgets the writes to a large blob that was removed.
    pub(crate) fn forget_writes(&self, blob: BlobId) {
        for pins in self.0.iter() {
            pins.table().unsure.remove(&blob);
        }
    }

    /// Returns true if an inline blob is pinned and its record is at this location.
    #[must_use]
    pub(crate) fn is_pinned_at(&self, blob: BlobId, place: &RecordLocation) -> bool {
        self.0.iter().any(|pins| {
            let table = pins.table();
            let record = table.pins.get(&blob).and_then(|pin| pin.record);
            record.is_some_and(|(_, known)| known == *place)
        })
    }

    /// Returns the generations of a log's segments that have pinned records.
    #[must_use]
    pub fn generations(&self, log: u8) -> HashSet<u64> {
        let mut found = HashSet::new();
        for pins in self.0.iter() {
            let table = pins.table();
            let records = table.pins.values().filter_map(|pin| pin.record);
            let of_log = records.filter(|(of, _)| *of == log);
            found.extend(of_log.map(|(_, place)| place.generation));
        }
        found
    }

    /// Records the new location of an inline blob that compaction has copied.
    pub(crate) fn note_copy(&self, blob: BlobId, copy: RecordLocation) {
        for pins in self.0.iter() {
            if let Some(pin) = pins.table().pins.get_mut(&blob)
                && let Some((_, place)) = &mut pin.record
            {
                *place = copy;
            }
        }
    }

    /// Returns the large blobs of a log whose writers have ended since the last call.
    #[must_use]
    pub(crate) fn take_written(&self, log: u8) -> Vec<BlobId> {
        let mut taken = Vec::new();
        for pins in self.0.iter() {
            let of_log = |(of, _): &mut (u8, BlobId)| *of == log;
            taken.extend(pins.table().written.extract_if(.., of_log).map(|(_, blob)| blob));
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::Id;

    use super::*;

    #[test]
    fn a_pin_lasts_as_long_as_its_last_holder() {
        let (all, blob) = (AllPins::new(2), Id([7; 16]));
        let first = all.of(0).pin(Pinned::Large(blob));
        let second = all.of(1).pin(Pinned::Large(blob));
        drop(first);
        assert!(all.is_pinned(blob));
        drop(second);
        assert!(!all.is_pinned(blob));
    }

    #[test]
    fn pins_follow_a_record_to_its_copy() {
        let (all, blob) = (AllPins::new(2), Id([7; 16]));
        let place = |generation| RecordLocation {
            segment: 1,
            generation,
            offset: 0,
            length: 9,
        };
        let pin = |shard, generation| {
            all.of(shard).pin(Pinned::Inline {
                blob,
                log: 3,
                place: place(generation),
            })
        };
        let first = pin(0, 5);
        all.note_copy(blob, place(8));
        // The tree does not know the copy yet.
        let second = pin(0, 5);
        assert_eq!(
            (first.place(blob), second.place(blob)),
            (Some(place(8)), Some(place(8)))
        );
        assert!(all.is_pinned_at(blob, &place(8)) && !all.is_pinned_at(blob, &place(5)));
        assert_eq!(all.generations(3), HashSet::from([8]));
        assert!(all.generations(2).is_empty());
        drop((first, second));
        assert!(all.generations(3).is_empty());
    }

    #[test]
    fn a_blob_is_not_continued_after_a_write_without_a_known_end() {
        let (all, blob) = (AllPins::new(2), Id([7; 16]));
        let pin = all.of(1).pin_new(3, blob);
        pin.begin_write(blob);
        assert!(!all.may_continue(blob));
        pin.end_write(blob);
        assert!(all.may_continue(blob));
        pin.begin_write(blob);
        drop(pin);
        assert!(!all.may_continue(blob));
        all.forget_writes(blob);
        assert!(all.may_continue(blob));
    }

    #[test]
    fn blobs_are_reported_once_to_their_log_when_their_writers_end() {
        let (all, blob) = (AllPins::new(2), Id([7; 16]));
        let pin = all.of(1).pin_new(3, blob);
        assert!(all.is_pinned(blob) && all.take_written(3).is_empty());
        drop(pin);
        assert!(all.take_written(2).is_empty());
        assert_eq!(all.take_written(3), [blob]);
        assert!(all.take_written(3).is_empty());
    }
}
