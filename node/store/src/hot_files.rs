//! Small files that clients read often, in the memory of a shard.
//!
//! A hit needs neither the tree nor the disk. The bytes were verified when they were read from the log, and blobs are
//! immutable. [`RowChanges`] tells if the file or a directory above it has changed since, whoever changed it.
//!
//! Messages that invalidate entries would have to reach all shards before each change is acknowledged. Writers do not
//! use the cache, because they must pin extents. Pictures leave the cache every 20 seconds, so that their memory
//! returns after a load.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use filegrid_tree::{AssociationId, FileRow, TreePath};
use quick_cache::unsync::Cache;
use quick_cache::{Equivalent, Weighter};

use super::blob_index::BlobLocation;
use super::file_reader::Located;
use super::kv::{Moment, RowChanges, RowSlot};
use super::memory_file::{MemoryFiles, MemoryRange};
use crate::Store;
use crate::limits::INLINE_MAX_BYTES;

/// Part of the process's memory that the files of all shards may take.
const MEMORY_PART: u64 = 64;
/// Maximum memory for the files of all shards.
const ALL_FILES_MAX_BYTES: u64 = 1 << 30;
/// Largest file whose bytes are copied. The buffer of a longer one is kept as it was read.
const COPIED_MAX_BYTES: usize = 16 << 10;
/// Smallest file that gets a [`MemoryRange`]. Copying a shorter one costs less than a system call.
const MEMORY_FILE_MIN_BYTES: usize = 24 << 10;
/// Memory that a file takes besides its bytes, at most.
const FILE_EXTRA_BYTES: u64 = 4 << 10;
/// Number of files that are remembered after their first read.
const SEEN_FILES_COUNT: usize = 1 << 14;

/// Hot files of a shard.
pub(super) struct HotFiles {
    files: RefCell<Cache<FileKey, Rc<HotFile>, FileWeighter>>,
    /// Hashes of files that were opened lately.
    ///
    /// Only the second read of a file puts it into the cache, so files that are read once cost nothing.
    seen: Box<[Cell<u32>]>,
    has_pictures: Cell<bool>,
    memory_files: Rc<MemoryFiles>,
}

/// A file with its content.
pub(super) struct HotFile {
    pub row: FileRow,
    /// The only extent of the file.
    pub located: Located,
    /// Content, until `memory_file` has it.
    bytes: RefCell<Bytes>,
    /// See [`FileReader::set_notes`](super::FileReader::set_notes).
    pub notes: OnceCell<Rc<dyn Any>>,
    /// Content, once a connection without encryption has needed it.
    memory_file: OnceCell<Option<MemoryRange>>,
    memory_files: Rc<MemoryFiles>,
    lookup: Lookup,
}

impl HotFile {
    fn is_picture(&self) -> bool {
        self.row.size > INLINE_MAX_BYTES as u64
    }

    /// Returns the content.
    pub(super) fn bytes(&self) -> io::Result<Bytes> {
        match self.memory_file.get() {
            Some(Some(file)) => file.read(),
            _ => Ok(self.bytes.borrow().clone()),
        }
    }

    /// See [`FileReader::memory_file`](super::FileReader::memory_file).
    pub(super) fn memory_file(&self) -> Option<(BorrowedFd<'_>, u64, u64)> {
        let create = || {
            let mut bytes = self.bytes.borrow_mut();
            let file = (bytes.len() >= MEMORY_FILE_MIN_BYTES).then(|| self.memory_files.store(&bytes))??;
            *bytes = Bytes::new();
            Some(file)
        };
        self.memory_file
            .get_or_init(create)
            .as_ref()
            .map(MemoryRange::descriptor)
    }
}

/// Rows that led to a file, and the time before they were read.
pub(super) struct Lookup {
    pub rows: Vec<RowSlot>,
    pub since: Moment,
}

/// A file whose content will be kept once it is read.
pub(super) struct NewHotFile {
    hot_files: Rc<HotFiles>,
    key: FileKey,
    row: FileRow,
    located: Located,
    lookup: Lookup,
}

#[derive(PartialEq, Eq, Hash)]
struct FileKey {
    association: AssociationId,
    path: TreePath,
}

/// Has the hash of the [`FileKey`] with the same fields.
#[derive(Hash)]
struct FileKeyRef<'k> {
    association: AssociationId,
    path: &'k TreePath,
}

impl Equivalent<FileKey> for FileKeyRef<'_> {
    fn equivalent(&self, key: &FileKey) -> bool {
        *self.path == key.path && self.association == key.association
    }
}

struct FileWeighter;

impl Weighter<FileKey, Rc<HotFile>> for FileWeighter {
    fn weight(&self, _: &FileKey, file: &Rc<HotFile>) -> u64 {
        file.row.size + FILE_EXTRA_BYTES
    }
}

impl HotFiles {
    /// Creates the cache of one of `shards` shards.
    pub(super) fn new(shards: usize) -> Rc<Self> {
        let memory = rustix::system::sysinfo();
        let machine_bytes = memory.totalram.saturating_mul(u64::from(memory.mem_unit));
        let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let limit_bytes = group_limit_bytes(Path::new("/sys/fs/cgroup"), &groups);
        let memory_bytes = machine_bytes.min(limit_bytes.unwrap_or(u64::MAX));
        let all_bytes = (memory_bytes / MEMORY_PART).min(ALL_FILES_MAX_BYTES);
        let bytes = all_bytes / shards.max(1) as u64;
        Rc::new(Self {
            files: RefCell::new(Cache::with_weighter(bytes, FileWeighter)),
            seen: (0..SEEN_FILES_COUNT).map(|_| Cell::new(0)).collect(),
            has_pictures: Cell::new(false),
            memory_files: Rc::new(MemoryFiles::new(bytes / 2)),
        })
    }

    /// Returns the file at a path, if it is known and has not changed.
    pub(super) fn find(
        &self,
        association: AssociationId,
        path: &TreePath,
        changes: &RowChanges,
    ) -> Option<Rc<HotFile>> {
        let files = self.files.borrow();
        let file = files.get(&FileKeyRef { association, path })?;
        let Lookup { rows, since } = &file.lookup;
        changes.are_unchanged(rows, *since).then(|| Rc::clone(file))
    }

    /// Notes that a file is opened. Returns true if that has happened before, and not long ago.
    pub(super) fn note_open(&self, association: AssociationId, path: &TreePath) -> bool {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(association.as_bytes());
        hasher.update(path.as_str().as_bytes());
        let hash = hasher.finalize();
        let seen = self.seen.get(hash as usize % SEEN_FILES_COUNT);
        seen.is_some_and(|seen| seen.replace(hash) == hash)
    }

    /// Prepares to keep a file. Returns `None` for content in a file of its own, or in several blobs.
    pub(super) fn prepare(
        self: &Rc<Self>,
        (association, path): (AssociationId, &TreePath),
        (row, located): (&FileRow, &[Located]),
        lookup: Lookup,
    ) -> Option<NewHotFile> {
        let [located] = located else { return None };
        let is_inline = matches!(located.place, BlobLocation::Inline(_));
        let is_whole = located.extent.offset == 0 && located.extent.length == row.size;
        (is_inline && is_whole).then(|| NewHotFile {
            hot_files: Rc::clone(self),
            key: FileKey {
                association,
                path: path.clone(),
            },
            row: row.clone(),
            located: *located,
            lookup,
        })
    }
}

impl Store {
    /// Frees the pictures in the cache of this shard. Each one returns with its next read.
    pub fn forget_hot_pictures(&self) {
        if self.0.hot_files.has_pictures.take() {
            self.0
                .hot_files
                .files
                .borrow_mut()
                .retain(|_, file| !file.is_picture());
        }
    }
}

impl NewHotFile {
    /// Keeps the file with the bytes of its blob.
    pub(super) fn keep(self, blob: &Bytes) {
        // A truncated file would take more memory than it counts for.
        if blob.len() as u64 != self.row.size {
            return;
        }
        // The buffer of the read is up to two blocks longer, and can be reused.
        let bytes = if blob.len() <= COPIED_MAX_BYTES {
            Bytes::copy_from_slice(blob)
        } else {
            blob.clone()
        };
        let file = HotFile {
            row: self.row,
            located: self.located,
            bytes: RefCell::new(bytes),
            notes: OnceCell::new(),
            memory_file: OnceCell::new(),
            memory_files: Rc::clone(&self.hot_files.memory_files),
            lookup: self.lookup,
        };
        if file.is_picture() {
            self.hot_files.has_pictures.set(true);
        }
        self.hot_files.files.borrow_mut().insert(self.key, Rc::new(file));
    }
}

/// Returns the memory limit of a container or a service.
///
/// That is the lowest of the process's control group and those above it. `groups` is the text of `/proc/self/cgroup`.
fn group_limit_bytes(root: &Path, groups: &str) -> Option<u64> {
    let group = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let limit_of = |group| {
        let text = std::fs::read_to_string(root.join(group).join("memory.max")).ok()?;
        text.trim().parse().ok()
    };
    Path::new(group).ancestors().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_memory_counts() {
        let root = tempfile::tempdir().unwrap();
        let set = |group: &str, limit: &str| {
            std::fs::create_dir_all(root.path().join(group)).unwrap();
            std::fs::write(root.path().join(group).join("memory.max"), limit).unwrap();
        };
        let limit = |groups| group_limit_bytes(root.path(), groups);
        set("a/b", "max\n");
        assert_eq!(limit("0::/a/b\n"), None);
        set("a", "500\n");
        set("", "900\n");
        assert_eq!(limit("1:cpu:/\n0::/a/b\n"), Some(500));
        assert_eq!(limit("0::/\n"), Some(900));
    }
}
