//! Simulated readers: check that open files never change, and that listings are complete.

use std::rc::Rc;

use filegrid_tree::{AssociationId, TreeError, TreePath};

use super::group::{Body, SharedGroup};
use crate::disk::sim::{Random, SimDisk, turns};
use crate::kv::{KvStore as _, MemoryStore};
use crate::simulation::life::piece;
use crate::{FileReader, PinnedFile, Store, StoreError};

pub(super) struct Reader {
    pub(super) store: Store,
    pub(super) disk: SimDisk,
    pub(super) rows: MemoryStore,
    pub(super) groups: Vec<SharedGroup>,
    pub(super) random: Random,
}

impl Reader {
    /// Lists and reads files `left` times, or until the power fails.
    pub(super) async fn run(mut self, left: u32) {
        for _ in 0..left {
            turns(self.random.below(60)).await;
            if self.disk.is_down() || self.rows.is_damaged() {
                return;
            }
            for group in &self.groups {
                if self.random.one_in(3) {
                    group.borrow().check(self.store.view().as_ref());
                }
            }
            self.read_one().await;
        }
    }

    async fn read_one(&mut self) {
        let at = usize::try_from(self.random.below(self.groups.len() as u64)).unwrap();
        let group = Rc::clone(&self.groups[at]);
        let (association, paths) = {
            let group = group.borrow();
            let paths = group
                .candidates()
                .flat_map(|contents| contents.files.keys().cloned());
            (group.association, paths.collect::<Vec<_>>())
        };
        if paths.is_empty() {
            return;
        }
        let path = &paths[usize::try_from(self.random.below(paths.len() as u64)).unwrap()];
        let tree_path = TreePath::parse(path).unwrap();
        // Files that are read often come from memory, which must show the same state.
        let opened = self.store.open_to_read(association, &tree_path);
        let held = match self.store.pin_file(association, &tree_path) {
            Ok(held) => held,
            Err(StoreError::Tree(TreeError::NotFound(_))) => {
                assert!(opened.is_err(), "{path} is in memory, but not in the tree");
                let group = group.borrow();
                let mut may = group.candidates();
                assert!(
                    may.any(|contents| !contents.files.contains_key(path)),
                    "{path} is missing"
                );
                return;
            }
            Err(_) if self.rows.is_damaged() => return,
            Err(error) => panic!("{path}: {error}"),
        };
        let body = {
            let group = group.borrow();
            let mut may = group.candidates().filter_map(|contents| contents.files.get(path));
            let is =
                |body: &&Rc<Body>| body.bytes.len() as u64 == held.row.size && body.crc32 == held.row.crc32;
            let body = may.find(is).cloned();
            body.unwrap_or_else(|| panic!("{path} has content that no client has written"))
        };
        match opened {
            Ok(opened) => {
                assert_eq!(opened.row, held.row, "{path} is outdated in memory");
                // A read by a client would bring archived content back.
                if !opened.row.is_remote() {
                    self.read_opened(path, &opened.content, &body).await;
                }
            }
            Err(_) if self.rows.is_damaged() => return,
            Err(error) => panic!("{path}: {error}"),
        }
        self.read_held(association, path, &held, &body).await;
    }

    /// Reads the first chunk of an open file, which may put it into the memory for later reads.
    async fn read_opened(&self, path: &str, content: &FileReader, body: &Body) {
        match piece(content, 0, u64::MAX).await {
            Ok((bytes, verified)) => {
                let is_right = body.bytes.starts_with(&bytes);
                assert!(is_right || !verified, "{path} has wrong bytes at its beginning");
            }
            Err(_) if self.disk.is_down() => {}
            Err(StoreError::Damaged(_)) if body.damaged.get() => {}
            Err(error) => panic!("{path}: {error}"),
        }
    }

    /// Reads a pinned file in chunks, while other tasks run in between.
    async fn read_held(&mut self, association: AssociationId, path: &str, held: &PinnedFile, body: &Body) {
        let max_turns = [3, 30, 300][usize::try_from(self.random.below(3)).unwrap()];
        let mut at = 0;
        while at < body.bytes.len() {
            turns(self.random.below(max_turns)).await;
            let most = 1 + self.random.below(body.bytes.len() as u64);
            // Open the file anew for each chunk: the pin alone must keep it.
            let content = self.store.read_pinned(association, held);
            match piece(&content, at as u64, most).await {
                Ok((bytes, verified)) => {
                    let end = at + bytes.len();
                    assert!(!bytes.is_empty(), "{path} ends at byte {at}");
                    let may_be_damaged = body.damaged.get() && !verified;
                    assert!(
                        bytes == body.bytes[at..end] || may_be_damaged,
                        "{path} has wrong bytes after byte {at}"
                    );
                    at = end;
                }
                Err(_) if self.disk.is_down() => return,
                Err(StoreError::Damaged(_)) if body.damaged.get() => return,
                Err(error) => panic!("{path} at byte {at}: {error}"),
            }
        }
    }
}

/// Reads a file through the store; returns `None` if it does not exist.
pub(super) async fn read(
    store: &Store,
    association: AssociationId,
    path: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    let opened = match store.open(association, &TreePath::parse(path).unwrap()) {
        Err(StoreError::Tree(TreeError::NotFound(_))) => return Ok(None),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    loop {
        let (next, _) = piece(&opened.content, bytes.len() as u64, u64::MAX).await?;
        if next.is_empty() {
            return Ok(Some(bytes));
        }
        bytes.extend(next);
    }
}
