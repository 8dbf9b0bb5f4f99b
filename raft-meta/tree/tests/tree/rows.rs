//! In-memory rows that check each reference to a blob.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use filegrid_tree::{
    AssociationId, BinPolicy, BlobId, Command, DirId, Fields, Id, IdGenerator, NAME_MAX_BYTES, Origin,
    PathSize, Protocol, ROOTS, RecoveredFile, Row, RowRef, Sink, Stamp, TreeError, TreePath, View, ViewError,
    Visit, apply, keys, resolve,
};

/// Rows, and the references from rows to blobs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    pub(crate) keys: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(crate) links: BTreeSet<(BlobId, DirId, String)>,
}

impl View for Rows {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        Ok(self.keys.get(key).map(|row| with(row)).is_some())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        for (key, value) in self.keys.range(from.to_vec()..to.to_vec()) {
            if visit(key, value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }

    /// Knows a bound only for directories without subdirectories.
    fn path_bound(&self, directory: DirId) -> Result<Option<PathSize>, ViewError> {
        let (from, to) = keys::rows_after(directory, None);
        let mut rows = self.keys.range(from..to);
        let is_flat = rows.all(|(_, row)| !RowRef::new(row).unwrap().is_dir());
        Ok(is_flat.then(|| PathSize::default().with_name(NAME_MAX_BYTES)))
    }
}

impl Sink for Rows {
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.keys.insert(key, value);
    }

    fn delete(&mut self, key: Vec<u8>) {
        self.keys.remove(&key);
    }

    fn blob_linked(&mut self, blob: BlobId, directory: DirId, name: &str) {
        let fresh = self.links.insert((blob, directory, name.to_owned()));
        assert!(fresh, "blob {blob} is linked twice to {name}");
    }

    fn blob_released(&mut self, blob: BlobId, directory: DirId, name: &str) {
        let held = self.links.remove(&(blob, directory, name.to_owned()));
        assert!(held, "blob {blob} is released and was not linked to {name}");
    }
}

impl Rows {
    /// Returns the keys with a prefix byte, without that byte, and their values.
    pub(crate) fn with_prefix(&self, prefix: u8) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let of_prefix = self.keys.iter().filter(|(key, _)| key[0] == prefix);
        of_prefix
            .map(|(key, value)| (key[1..].to_vec(), value.clone()))
            .collect()
    }

    /// Returns all rows with directory and name.
    pub(crate) fn rows(&self) -> Vec<(DirId, String, Row)> {
        let of_tree = self.keys.iter().filter(|(key, _)| key[0] == b't');
        of_tree
            .map(|(key, value)| {
                let (directory, name) = keys::split(key).unwrap();
                (directory, name.to_owned(), Row::decode(value).unwrap())
            })
            .collect()
    }

    /// Checks that secondary keys and references to blobs match the rows exactly.
    pub(crate) fn check(&self) {
        let rows = self.rows();
        let (mut links, mut unsummed, mut places) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        let mut directories = BTreeSet::from([ROOTS]);
        for (directory, name, row) in &rows {
            let key = [&directory.0[..], name.as_bytes()].concat();
            links.extend(
                row.blobs()
                    .into_iter()
                    .map(|blob| (blob, *directory, name.clone())),
            );
            match row {
                Row::Dir(row) => {
                    assert!(
                        directories.insert(row.id),
                        "{} is the id of two directories",
                        row.id
                    );
                    places.insert(row.id, key);
                }
                Row::File(row) if row.sha256.is_none() && !row.is_remote() => {
                    unsummed.insert(key, row.version.to_le_bytes().to_vec());
                }
                Row::File(_) => {}
            }
        }
        assert_eq!(self.links, links, "references to blobs");
        assert_eq!(self.with_prefix(b'x'), unsummed, "files without a SHA-256");
        let detached: BTreeSet<_> = self.with_prefix(b'q').into_keys().map(id).collect();
        for (directory, place) in self.with_prefix(b'd') {
            let directory = id(directory);
            match places.remove(&directory) {
                Some(expected) => assert_eq!(place, expected, "place of {directory}"),
                None => assert!(
                    detached.contains(&directory),
                    "{directory} has a place and no row"
                ),
            }
        }
        assert!(places.is_empty(), "directories without a place: {places:?}");
        for (directory, name, _) in &rows {
            let held = directories.contains(directory) || detached.contains(directory);
            assert!(held, "no path or purge reaches {name} in {directory}");
        }
    }
}

fn id(bytes: Vec<u8>) -> Id {
    Id(bytes.try_into().unwrap())
}

/// Association of tests that use only one.
pub(crate) const ASSOCIATION: AssociationId = AssociationId::from_bytes([1; 16]);

/// Resolves and applies a command for [`ASSOCIATION`].
pub(crate) fn run(rows: &mut Rows, ids: &mut IdGenerator, command: &Command) {
    try_run(rows, ids, command, BinPolicy::default()).unwrap();
}

/// Works like [`run`], but returns a refusal.
pub(crate) fn try_run(
    rows: &mut Rows,
    ids: &mut IdGenerator,
    command: &Command,
    bin: BinPolicy,
) -> Result<(), TreeError> {
    let stamp = Stamp {
        now_ms: 1,
        version: 1,
        protocol: Protocol::Api,
        origin: Origin::system(),
        first_event: 0,
        bin,
    };
    let change = resolve(rows, ASSOCIATION, stamp, ids, command)?;
    apply(&change, rows)
}

/// Stores an empty file at a path of any size, as earlier versions could.
pub(crate) fn store_beyond_limits(rows: &mut Rows, ids: &mut IdGenerator, path: &str) {
    let file = RecoveredFile {
        path: TreePath::from_walk(path),
        version: None,
        size: 0,
        crc32: None,
        sha256: None,
        created_at: 1,
        updated_at: None,
        mtime: 1,
        protocol: Protocol::Api,
        fields: Fields::default(),
        remote: None,
        replaces_below: 0,
    };
    let (files, directories) = (vec![file], Vec::new());
    run(rows, ids, &Command::Recover { files, directories });
}
