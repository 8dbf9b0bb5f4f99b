//! Finds the directories above the entries of a share link, and reads each of them once.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use filegrid_base::error::Error;
use filegrid_tree::{AssociationId, DirId, Id, ROOTS, RowRef, TreePath, View, keys, root_name};

use crate::limits::SHARE_DIRECTORIES_MAX_COUNT;

/// Directories of an association that were read from one view.
pub(super) struct Directories<'a> {
    view: &'a dyn View,
    association: AssociationId,
    /// Parent and name of a directory; `None` if it was deleted.
    parents: HashMap<DirId, Option<(DirId, String)>>,
    /// Directory that has a name in a parent.
    children: HashMap<(DirId, String), Option<DirId>>,
}

impl<'a> Directories<'a> {
    pub(super) fn new(view: &'a dyn View, association: AssociationId) -> Self {
        Self {
            view,
            association,
            parents: HashMap::new(),
            children: HashMap::new(),
        }
    }

    /// Returns true if more directories were read than a link may have.
    pub(super) fn is_exhausted(&self) -> bool {
        self.parents.len() + self.children.len() > SHARE_DIRECTORIES_MAX_COUNT
    }

    /// Returns the path of a directory; `None` if it was deleted, or one above it.
    pub(super) fn path_of(&mut self, directory: DirId) -> Result<Option<TreePath>, Error> {
        let (mut chain, mut at) = (Vec::new(), directory);
        while at != ROOTS {
            let parent = match self.parents.entry(at) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(read_parent(self.view, at)?),
            };
            let Some((above, _)) = parent else {
                return Ok(None);
            };
            chain.push(at);
            at = *above;
        }
        let parents = chain.iter().rev().filter_map(|id| self.parents.get(id)?.as_ref());
        let mut names = parents.map(|(_, name)| name.as_str());
        // The bin has another name.
        let is_in_tree = names.next() == Some(root_name(self.association).as_str());
        Ok(is_in_tree.then(|| TreePath::from_walk(&names.collect::<Vec<_>>().join("/"))))
    }

    /// Returns the directory at a path.
    pub(super) fn find(&mut self, path: &TreePath) -> Result<Option<DirId>, Error> {
        let (root, mut at) = (root_name(self.association), ROOTS);
        for name in std::iter::once(root.as_str()).chain(path.names()) {
            let child = match self.children.entry((at, name.to_owned())) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => *unknown.insert(read_child(self.view, at, name)?),
            };
            let Some(child) = child else {
                return Ok(None);
            };
            at = child;
        }
        Ok(Some(at))
    }
}

fn read_parent(view: &dyn View, directory: DirId) -> Result<Option<(DirId, String)>, Error> {
    let mut parent = None;
    view.get(&keys::parent(directory), &mut |value| {
        let split = value.split_first_chunk();
        parent = split.map(|(above, name)| (Id(*above), String::from_utf8_lossy(name).into_owned()));
    })?;
    let Some((above, name)) = parent else {
        return Ok(None);
    };
    // A detached directory keeps its parent until it is purged.
    Ok((read_child(view, above, &name)? == Some(directory)).then_some((above, name)))
}

fn read_child(view: &dyn View, parent: DirId, name: &str) -> Result<Option<DirId>, Error> {
    let mut found = Ok(None);
    view.get(&keys::row(parent, name), &mut |row| {
        found = RowRef::new(row).map(|row| row.directory());
    })?;
    Ok(found?)
}
