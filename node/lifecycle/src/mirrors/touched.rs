//! Paths whose objects a mirror has changed, for which a page of a listing may be outdated. Pure.

use std::collections::HashSet;

/// Changes of the rows of objects.
#[derive(Default)]
pub(super) struct TouchedPaths {
    /// Number of all changes.
    pub count: u64,
    /// Paths since the last page was requested; `None` unless a refresh runs.
    paths: Option<HashSet<String>>,
}

impl TouchedPaths {
    pub(super) fn note(&mut self, path: &str) {
        self.count += 1;
        if let Some(paths) = &mut self.paths {
            paths.insert(path.to_owned());
        }
    }

    /// Remembers the paths that change from now on, and forgets earlier ones.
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
        self.paths.as_ref().is_some_and(|paths| paths.contains(path))
    }
}
