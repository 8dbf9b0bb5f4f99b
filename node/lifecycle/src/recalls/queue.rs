//! Decides which file comes back next. Associations take turns.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use filegrid_store::RemoteFile;
use filegrid_tree::AssociationId;

/// Size from which a file counts as large.
const LARGE_FILE_BYTES: u64 = 8 << 20;
/// Files of an association that wait. Further ones come back after their next access.
const WAITING_MAX_COUNT: usize = 10_000;

/// A file whose content has to come back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecalledFile {
    pub(super) file: RemoteFile,
    /// True unless a client has read the file.
    pub(super) is_background: bool,
    /// Number of failed attempts.
    pub(super) failures: u32,
}

/// Association and version of a file.
type FileKey = (AssociationId, u64);

impl RecalledFile {
    fn key(&self) -> FileKey {
        (self.file.association, self.file.row.version)
    }

    fn is_large(&self) -> bool {
        self.file.row.size >= LARGE_FILE_BYTES
    }
}

/// Limits of transfers at a time.
struct Slots {
    all: usize,
    /// Part of them for one association, so that a dead target leaves room for the others.
    association: usize,
}

/// Small files mostly wait for the target.
const SMALL_SLOTS: Slots = Slots {
    all: 32,
    association: 16,
};
/// Large files use the whole connection, and memory for their chunks.
const LARGE_SLOTS: Slots = Slots {
    all: 4,
    association: 2,
};

/// Files of one size class.
struct Lane {
    slots: Slots,
    /// Files by association. Those that clients have read come first, then the oldest.
    waiting: HashMap<AssociationId, BTreeMap<(bool, u64), RecalledFile>>,
    /// Associations with waiting files, the next one first.
    order: VecDeque<AssociationId>,
    /// Number of running transfers by association.
    active: HashMap<AssociationId, usize>,
}

impl Lane {
    fn new(slots: Slots) -> Self {
        Self {
            slots,
            waiting: HashMap::new(),
            order: VecDeque::new(),
            active: HashMap::new(),
        }
    }

    fn count(&self, association: AssociationId) -> usize {
        self.waiting.get(&association).map_or(0, BTreeMap::len)
    }

    fn push(&mut self, number: u64, file: RecalledFile) {
        let association = file.file.association;
        let waiting = self.waiting.entry(association).or_default();
        if waiting.is_empty() {
            self.order.push_back(association);
        }
        waiting.insert((file.is_background, number), file);
    }

    fn pop(&mut self) -> Option<RecalledFile> {
        if self.active.values().sum::<usize>() >= self.slots.all {
            return None;
        }
        let has_slot = |association: &AssociationId| {
            self.active.get(association).copied().unwrap_or(0) < self.slots.association
        };
        let next = self.order.iter().position(has_slot)?;
        let association = self.order.remove(next)?;
        let waiting = self.waiting.get_mut(&association)?;
        let (_, file) = waiting.pop_first()?;
        if waiting.is_empty() {
            self.waiting.remove(&association);
        } else {
            self.order.push_back(association);
        }
        *self.active.entry(association).or_default() += 1;
        Some(file)
    }

    fn end(&mut self, association: AssociationId) {
        if let Some(count) = self.active.get_mut(&association) {
            *count -= 1;
            if *count == 0 {
                self.active.remove(&association);
            }
        }
    }
}

/// Files that wait, and those that are coming back.
pub(super) struct RecallQueue {
    small: Lane,
    large: Lane,
    /// Files in the queue or coming back.
    known: HashSet<FileKey>,
    /// Size of the files that are coming back.
    active_bytes: u64,
    next_number: u64,
}

impl RecallQueue {
    pub(super) fn new() -> Self {
        Self {
            small: Lane::new(SMALL_SLOTS),
            large: Lane::new(LARGE_SLOTS),
            known: HashSet::new(),
            active_bytes: 0,
            next_number: 0,
        }
    }

    fn lane(&mut self, file: &RecalledFile) -> &mut Lane {
        if file.is_large() {
            &mut self.large
        } else {
            &mut self.small
        }
    }

    /// Adds a file, unless it is there already, or too many files of its association wait.
    pub(super) fn add(&mut self, file: RecalledFile) {
        let count = self.lane(&file).count(file.file.association);
        if count >= WAITING_MAX_COUNT || !self.known.insert(file.key()) {
            return;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.lane(&file).push(number, file);
    }

    /// Returns the next file. It counts as coming back until [`RecallQueue::end`].
    pub(super) fn next(&mut self) -> Option<RecalledFile> {
        let file = self.small.pop().or_else(|| self.large.pop())?;
        self.active_bytes += file.file.row.size;
        Some(file)
    }

    /// Returns the size of the files that are coming back, for which the disk needs space.
    pub(super) fn active_bytes(&self) -> u64 {
        self.active_bytes
    }

    /// Notes that a transfer has ended.
    pub(super) fn end(&mut self, file: &RecalledFile) {
        self.known.remove(&file.key());
        self.active_bytes -= file.file.row.size;
        self.lane(file).end(file.file.association);
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::{Fields, FileRow, Protocol, ROOTS, RemoteContent};

    use super::*;

    fn file(association: u8, version: u64, size: u64) -> RecalledFile {
        let row = FileRow {
            version,
            size,
            crc32: 0,
            sha256: None,
            created_at: 0,
            updated_at: None,
            mtime: 0,
            protocol: Protocol::Api,
            extents: Vec::new(),
            fields: Fields::default(),
        };
        RecalledFile {
            file: RemoteFile {
                association: AssociationId::from_bytes([association; 16]),
                directory: ROOTS,
                name: String::new(),
                path: None,
                row,
                remote: RemoteContent {
                    target: [0; 16],
                    key: String::new(),
                },
            },
            is_background: false,
            failures: 0,
        }
    }

    fn versions(queue: &mut RecallQueue, count: usize) -> Vec<(u8, u64)> {
        let next = std::iter::from_fn(|| queue.next()).take(count);
        next.map(|file| (file.file.association.as_bytes()[0], file.file.row.version))
            .collect()
    }

    #[test]
    fn associations_take_turns() {
        let mut queue = RecallQueue::new();
        for version in 0..100 {
            queue.add(file(1, version, 1));
            queue.add(file(1, version, 1));
        }
        queue.add(file(2, 0, 1));
        queue.add(file(3, 0, 1));
        assert_eq!(versions(&mut queue, 5), [(1, 0), (2, 0), (3, 0), (1, 1), (1, 2)]);
        let rest = versions(&mut queue, 1000);
        assert_eq!(
            rest.len() + 3,
            SMALL_SLOTS.association,
            "an association has used all slots"
        );
        queue.end(&file(1, 0, 1));
        assert_eq!(versions(&mut queue, 1000), [(1, 16)]);
    }

    #[test]
    fn large_files_leave_slots_for_small_ones_and_clients_come_first() {
        let mut queue = RecallQueue::new();
        for version in 0..10 {
            queue.add(file(1, version, LARGE_FILE_BYTES));
        }
        assert_eq!(versions(&mut queue, 10), [(1, 0), (1, 1)]);
        assert_eq!(queue.active_bytes(), 2 * LARGE_FILE_BYTES);
        queue.add(RecalledFile {
            is_background: true,
            ..file(1, 20, 1)
        });
        queue.add(file(1, 21, 1));
        assert_eq!(versions(&mut queue, 10), [(1, 21), (1, 20)]);
        queue.end(&file(1, 1, LARGE_FILE_BYTES));
        assert_eq!(versions(&mut queue, 10), [(1, 2)]);
    }

    #[test]
    fn the_queue_is_limited() {
        let mut queue = RecallQueue::new();
        for version in 0..WAITING_MAX_COUNT as u64 + 5 {
            queue.add(file(1, version, 1));
        }
        assert_eq!(queue.known.len(), WAITING_MAX_COUNT);
    }
}
