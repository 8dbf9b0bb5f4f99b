//! Index of all entries: their locations on the disk, and the newest payloads in memory.

use std::collections::VecDeque;

use bytes::Bytes;
use filegrid_journal::codec::RecordLocation;

use super::record::{Entry, EntryId, EntryKind, State};

/// An entry in memory, on the disk, or both.
struct Slot {
    id: EntryId,
    holds: EntryKind,
    /// Length of the payload.
    length: u32,
    payload: Option<Bytes>,
    /// Location on the disk; `None` until the entry is written.
    place: Option<RecordLocation>,
}

/// An entry, or the location to read it from.
pub(super) enum Found {
    Cached(Entry),
    OnDisk(RecordLocation),
}

/// Index of all entries, which are contiguous, and the last known [`State`].
pub(super) struct Index {
    pub(super) state: State,
    slots: VecDeque<Slot>,
    /// Total bytes of the payloads in memory.
    cached_bytes: usize,
    cache_max_bytes: usize,
    /// Number of slots at the front whose payloads were evicted.
    evicted: usize,
}

impl Index {
    pub(super) fn new(state: State, cache_max_bytes: usize) -> Self {
        Self {
            state,
            slots: VecDeque::new(),
            cached_bytes: 0,
            cache_max_bytes,
            evicted: 0,
        }
    }

    /// Returns the ID of the last entry, even if it was purged.
    pub(super) fn last(&self) -> Option<EntryId> {
        self.slots.back().map(|slot| slot.id).or(self.state.purged)
    }

    /// Returns the index that the next entry must have.
    pub(super) fn next(&self) -> u64 {
        self.last().map_or(0, |id| id.index + 1)
    }

    /// Returns the index of the first entry.
    pub(super) fn first(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.id.index)
    }

    /// Returns the ID of an entry.
    pub(super) fn id(&self, index: u64) -> Option<EntryId> {
        self.slots.get(self.position(index)?).map(|slot| slot.id)
    }

    /// Returns the total payload in bytes of the entries from an index on.
    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        let from = self.position(index).unwrap_or(0);
        self.slots.range(from..).map(|slot| u64::from(slot.length)).sum()
    }

    /// Returns the index of the first entry to keep: see [`Log::keep_from`](super::Log::keep_from).
    pub(super) fn keep_from(&self, entries: u64, bytes: u64) -> Option<u64> {
        let count = usize::try_from(entries).unwrap_or(usize::MAX);
        let mut left = bytes;
        let fitting = self.slots.iter().rev().take(count).map_while(|slot| {
            left = left.checked_sub(u64::from(slot.length))?;
            Some(slot.id.index)
        });
        fitting.last()
    }

    /// Appends an entry that is not written yet. Returns false if it does not follow the last one.
    ///
    /// The first entry of an empty log may have any index.
    #[must_use]
    pub(super) fn push(&mut self, entry: &Entry) -> bool {
        let first = self.slots.is_empty() && self.state.purged.is_none();
        (first || entry.id.index == self.next()) && self.put(entry, None)
    }

    /// Appends an entry that recovery has found. Returns false if it does not follow the last one.
    ///
    /// The first entry may leave a gap: the entries before it may have been purged by a state that recovery
    /// reads later. See [`Self::missing_range`].
    #[must_use]
    pub(super) fn push_found(&mut self, entry: &Entry, place: RecordLocation) -> bool {
        let next = self.next();
        let follows = entry.id.index == next || (self.slots.is_empty() && entry.id.index > next);
        follows && self.put(entry, Some(place))
    }

    /// Returns the range of missing entries before the first one: first missing index, first present index.
    pub(super) fn missing_range(&self) -> Option<(u64, u64)> {
        let expected = self.state.purged.map_or(0, |id| id.index + 1);
        let first = self.first()?;
        (first > expected).then_some((expected, first))
    }

    /// Removes all entries and the state.
    pub(super) fn forget(&mut self) {
        *self = Self::new(State::default(), self.cache_max_bytes);
    }

    /// Replaces the state, and removes the entries that it declares purged.
    pub(super) fn set_state(&mut self, state: State) {
        self.state = state;
        if let Some(upto) = state.purged {
            self.purge(upto);
        }
    }

    fn put(&mut self, entry: &Entry, place: Option<RecordLocation>) -> bool {
        self.cached_bytes += entry.payload.len();
        self.slots.push_back(Slot {
            id: entry.id,
            holds: entry.kind,
            length: u32::try_from(entry.payload.len()).unwrap_or(u32::MAX),
            payload: Some(entry.payload.clone()),
            place,
        });
        self.evict();
        true
    }

    /// Records the location of an entry, unless another entry has taken its index.
    pub(super) fn written(&mut self, id: EntryId, place: RecordLocation) {
        if let Some(slot) = self
            .position(id.index)
            .and_then(|position| self.slots.get_mut(position))
            .filter(|slot| slot.id == id)
        {
            slot.place = Some(place);
        }
    }

    /// Removes the entries from an index on.
    pub(super) fn truncate(&mut self, from: u64) {
        while let Some(slot) = self.slots.pop_back_if(|slot| slot.id.index >= from) {
            self.cached_bytes -= slot.payload.map_or(0, |payload| payload.len());
        }
        self.evicted = self.evicted.min(self.slots.len());
    }

    /// Removes the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: EntryId) {
        while let Some(slot) = self.slots.pop_front_if(|slot| slot.id.index <= upto.index) {
            self.cached_bytes -= slot.payload.map_or(0, |payload| payload.len());
            self.evicted = self.evicted.saturating_sub(1);
        }
        self.state.purged = self.state.purged.max(Some(upto));
    }

    /// Returns entries from `start` up to `end`, exclusive.
    ///
    /// Returns at least one, and at most `max_bytes` of payload.
    pub(super) fn get(&mut self, start: u64, end: u64, max_bytes: usize) -> Vec<Found> {
        let first = self.first().unwrap_or(u64::MAX);
        let start = start.max(first);
        let (Some(from), true) = (self.position(start), start < end) else {
            return Vec::new();
        };
        let count = usize::try_from(end - start).unwrap_or(usize::MAX);
        let mut left = max_bytes;
        let mut found = Vec::with_capacity(count.min(self.slots.len() - from));
        for slot in self.slots.range(from..).take(count) {
            let length = slot.length as usize;
            if length > left && !found.is_empty() {
                break;
            }
            left = left.saturating_sub(length);
            match (&slot.payload, slot.place) {
                (Some(payload), _) => found.push(Found::Cached(Entry {
                    id: slot.id,
                    kind: slot.holds,
                    payload: payload.clone(),
                })),
                (None, Some(place)) => found.push(Found::OnDisk(place)),
                // An entry is only evicted once it is written, so this does not happen.
                (None, None) => break,
            }
        }
        found
    }

    fn position(&self, index: u64) -> Option<usize> {
        let position = usize::try_from(index.checked_sub(self.first()?)?).ok()?;
        (position < self.slots.len()).then_some(position)
    }

    /// Evicts the oldest payloads while the cache exceeds its limit.
    fn evict(&mut self) {
        while self.cached_bytes > self.cache_max_bytes {
            let Some(slot) = self
                .slots
                .get_mut(self.evicted)
                .filter(|slot| slot.place.is_some())
            else {
                break;
            };
            self.cached_bytes -= slot.payload.take().map_or(0, |payload| payload.len());
            self.evicted += 1;
        }
    }
}
