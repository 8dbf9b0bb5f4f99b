//! Paths whose objects a mirror has changed, for which a running listing may be outdated. Pure.
//!
//! That holds for all its pages, because MinIO prepares them when the first one is requested.

use std::collections::HashSet;
use std::hash::BuildHasher as _;

/// Changes of the rows of objects.
#[derive(Default)]
pub(super) struct TouchedPaths {
    /// Number of all changes.
    pub count: u64,
    /// Hashes of the paths since the refresh began; `None` unless one runs. A collision costs a request.
    paths: Option<HashSet<u64>>,
}

impl TouchedPaths {
    pub(super) fn note(&mut self, path: &str) {
        self.count += 1;
        if let Some(paths) = &mut self.paths {
            paths.insert(paths.hasher().hash_one(path));
        }
    }

    /// Remembers the paths that change from now on.
    pub(super) fn watch(&mut self) {
        self.paths = Some(HashSet::new());
    }

    pub(super) fn end_watch(&mut self) {
        self.paths = None;
    }

    pub(super) fn is_watched(&self) -> bool {
        self.paths.is_some()
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.paths
            .as_ref()
            .is_some_and(|paths| paths.contains(&paths.hasher().hash_one(path)))
    }
}
