//! Lookup of names that are canonically equivalent in Unicode (UAX #15), such as the two forms of `ü`.
//!
//! macOS decomposes the names that it requests, and most other systems compose those that they store.

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_tree::{DirId, Row, RowRef, TreeError, TreePath, View, keys, list_dir, lookup};
use unicode_normalization::UnicodeNormalization as _;

use crate::UserFiles;
use crate::limits::EQUIVALENT_NAMES_SEARCH_MAX_COUNT;

/// Name of an entry, with the ID if it is a directory.
type Found = (String, Option<DirId>);

impl UserFiles {
    /// Works like [`UserFiles::path`], but a name that does not exist finds an equivalent one that does.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::path`] and [`UserFiles::pace`], or the tree cannot be read.
    pub async fn equivalent_path(&self, named: &TreePath) -> Result<TreePath, Error> {
        if named.as_str().is_ascii() {
            return self.path(named);
        }
        let view = self.store().view();
        let id_of = |path: &TreePath| match lookup(view.as_ref(), self.association(), path) {
            Ok(Some(Row::Dir(row))) => Ok(Some(row.id)),
            other => other.map(|_| None),
        };
        let (mut directory, mut stored) = (id_of(self.root())?, String::new());
        for name in named.names() {
            self.pace().await?;
            if let Some((folder, path)) = self.equivalent_folder(&stored, name) {
                stored.extend(["/", folder]);
                directory = id_of(path)?;
                continue;
            }
            let found = directory
                .map(|at| find(view.as_ref(), at, name))
                .transpose()?
                .flatten();
            stored.extend(["/", found.as_ref().map_or(name, |(name, _)| name.as_str())]);
            directory = found.and_then(|(_, id)| id);
        }
        self.path(&TreePath::from_walk(&stored))
    }

    /// Returns name and path of a folder that has an equivalent name in a directory of the client.
    fn equivalent_folder(&self, directory: &str, name: &str) -> Option<(&str, &TreePath)> {
        let view = self.folders()?;
        let directory = self.path(&TreePath::from_walk(directory)).ok()?;
        let folders = view.replaced_names(&directory).into_iter();
        let folders = folders.filter_map(|(folder, path)| Some((folder, path?)));
        let equivalent = folders.filter(|(folder, _)| folder.nfd().eq(name.nfd()));
        equivalent.min_by_key(|(folder, _)| *folder != name)
    }
}

/// Returns the entry with a name, or else one with an equivalent name.
fn find(view: &dyn View, directory: DirId, name: &str) -> Result<Option<Found>, TreeError> {
    let exact = read(view, directory, name)?;
    if exact.is_some() || name.is_ascii() {
        return Ok(exact);
    }
    let (composed, decomposed): (String, String) = (name.nfc().collect(), name.nfd().collect());
    for form in [&composed, &decomposed].into_iter().filter(|form| *form != name) {
        if let Some(found) = read(view, directory, form)? {
            return Ok(Some(found));
        }
    }
    if composed == decomposed {
        return Ok(None);
    }
    // A stored name may mix both forms. It begins with the letters that are the same in all.
    let prefix = composed
        .split(|letter: char| !letter.is_ascii())
        .next()
        .unwrap_or_default();
    let (mut found, mut left) = (None, EQUIVALENT_NAMES_SEARCH_MAX_COUNT);
    list_dir(view, directory, Some(prefix), &mut |stored, row| {
        if !stored.is_ascii() && stored.nfd().eq(decomposed.chars()) {
            found = Some((stored.to_owned(), row.directory()));
        }
        left -= 1;
        if found.is_none() && left > 0 && stored.starts_with(prefix) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(found)
}

fn read(view: &dyn View, directory: DirId, name: &str) -> Result<Option<Found>, TreeError> {
    let mut found = None;
    view.get(&keys::row(directory, name), &mut |bytes| {
        found = Some(RowRef::new(bytes).map(|row| (name.to_owned(), row.directory())));
    })?;
    found.transpose()
}
