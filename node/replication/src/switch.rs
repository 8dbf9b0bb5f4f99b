//! The step in which a learner replaces its old state by the one in `next/`. Everything here blocks.
//!
//! # Layout
//!
//! `next/files` has the files that differ, named by their paths with `+` for each slash. `next/tree` is the new tree of
//! a full catch-up, whose switch begins with the file `next/switch`. A catch-up from the journal has
//! [staged](crate::replica_tree) its rows, and its switch begins with `next/update`. Both files list the files to
//! remove, as JSON. The second one is renamed to `next/merge` when only the rows are left.
//!
//! # Crash
//!
//! Without one of these three files the old state is whole. With one, the switch is completed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use filegrid_store::kv::damage_mark;

use crate::file_ops::{create_directories, ignore_missing, list, sync_parent};
use crate::frame::check_path;
use crate::replica_tree::ReplicaTree;
use crate::system::fs;

pub(crate) const NEXT: &str = "next";
pub(crate) const FILES: &str = "next/files";
pub(crate) const NEXT_TREE: &str = "next/tree";
/// Place of a tree that is about to be removed.
pub(crate) const OLD_TREE: &str = "next/old-tree";
const SWITCH: &str = "next/switch";
const UPDATE: &str = "next/update";
const MERGE: &str = "next/merge";

/// Replaces the files, and the tree unless the rows `are_staged`.
///
/// The new rows must be durable, and a new tree closed.
pub(crate) fn switch(root: &Path, removed: &[PathBuf], are_staged: bool) -> io::Result<()> {
    fs::sync_dir(&root.join(FILES))?;
    let mark = if are_staged { UPDATE } else { SWITCH };
    fs::replace(&root.join(mark), &serde_json::to_vec(removed)?)?;
    replace_files(root, removed, are_staged)
}

fn replace_files(root: &Path, removed: &[PathBuf], are_staged: bool) -> io::Result<()> {
    let mut changed = BTreeSet::from([root.to_owned()]);
    for path in removed {
        let path = root.join(check_path(path)?);
        ignore_missing(fs::remove_file(&path))?;
        changed.extend(path.parent().map(Path::to_owned));
    }
    for name in list(&root.join(FILES))?.0 {
        let path = root.join(check_path(&path_of_staged(&name))?);
        path.parent().map_or(Ok(()), create_directories)?;
        fs::rename(root.join(FILES).join(name), &path)?;
        changed.extend(path.parent().map(Path::to_owned));
    }
    // The segments that the copy of a former primary needs are about to be recycled.
    ignore_missing(fs::remove_file(root.join("tree.copy")))?;
    crate::room::clear_mark(root)?;
    if !are_staged && fs::exists(&root.join(NEXT_TREE))? {
        ignore_missing(fs::remove_file(damage_mark(&root.join("tree"))))?;
        ignore_missing(fs::rename(root.join("tree"), root.join(OLD_TREE)))?;
        fs::rename(root.join(NEXT_TREE), root.join("tree"))?;
    }
    for directory in changed {
        fs::sync_dir(&directory)?;
    }
    if are_staged {
        fs::rename(root.join(UPDATE), root.join(MERGE))?;
    } else {
        fs::remove_file(root.join(SWITCH))?;
    }
    fs::sync_dir(&root.join(NEXT))
}

/// Returns true if a switch has begun whose files may not be in place.
pub(crate) fn has_begun(root: &Path) -> io::Result<bool> {
    Ok(fs::exists(&root.join(SWITCH))? || fs::exists(&root.join(UPDATE))?)
}

/// Returns the path for which the file with a name in `next/files` is staged.
pub(crate) fn path_of_staged(name: &str) -> PathBuf {
    name.replace('+', "/").into()
}

/// Merges some staged rows of the replica in `root`. Returns false once the switch is complete.
pub(crate) fn merge_some(root: &Path, tree: &ReplicaTree) -> io::Result<bool> {
    tree.merge_some(|| end_merge(root))
}

fn end_merge(root: &Path) -> io::Result<()> {
    fs::remove_file(root.join(MERGE))?;
    sync_parent(&root.join(MERGE))?;
    remove_next(root)
}

/// Completes a switch that has begun. The tree must be closed.
pub(crate) fn complete(root: &Path) -> io::Result<()> {
    for (mark, are_staged) in [(SWITCH, false), (UPDATE, true)] {
        match fs::read(root.join(mark)) {
            Ok(removed) => replace_files(
                root,
                &serde_json::from_slice::<Vec<PathBuf>>(&removed)?,
                are_staged,
            )?,
            Err(error) => ignore_missing(Err(error))?,
        }
    }
    if !fs::exists(&root.join(MERGE))? {
        return Ok(());
    }
    let Some(tree) = open_tree(root)? else {
        return end_merge(root);
    };
    tree.begin_merge();
    while merge_some(root, &tree)? {}
    Ok(())
}

/// Completes a switch that has begun, and removes what an unfinished catch-up has left.
pub(crate) fn recover(root: &Path) -> io::Result<()> {
    complete(root)?;
    remove_next(root)
}

/// Removes the new state of a catch-up whose switch has not begun, or has ended.
pub(crate) fn remove_next(root: &Path) -> io::Result<()> {
    remove_next_tree(root)?;
    ignore_missing(fs::remove_dir_all(root.join(NEXT)))
}

/// Removes everything in `next/` but the staged files.
pub(crate) fn remove_next_tree(root: &Path) -> io::Result<()> {
    let next = root.join(NEXT);
    let remove_all_but = |kept: &[&str]| {
        let entries = fs::list(&next)?.into_iter();
        entries
            .filter(|(name, _)| !kept.contains(&name.as_str()))
            .try_for_each(|(name, is_directory)| match is_directory {
                true => fs::remove_dir_all(next.join(name)),
                false => fs::remove_file(next.join(name)),
            })
    };
    ignore_missing(remove_all_but(&["files", "tree"]))?;
    if fs::exists(&root.join(NEXT_TREE))? {
        // The next catch-up must not continue with half a tree.
        fs::rename(root.join(NEXT_TREE), next.join("unwanted"))?;
        fs::sync_dir(&next)?;
        remove_all_but(&["files"])?;
    }
    Ok(())
}

/// Opens the tree in a directory; `None` if it is missing or must be rebuilt.
pub(crate) fn open_tree(directory: &Path) -> io::Result<Option<ReplicaTree>> {
    let path = directory.join("tree");
    let mark = damage_mark(&path);
    if !fs::exists(&path)? || fs::exists(&mark)? {
        return Ok(None);
    }
    match fs::open_tree(&path).and_then(|rows| ReplicaTree::new(rows, &path)) {
        Err(_) if fs::exists(&mark)? => Ok(None),
        opened => opened.map(Some),
    }
}

/// Opens the tree that a switch or a hand-over has left.
pub(crate) fn open_current_tree(root: &Path) -> io::Result<ReplicaTree> {
    let path = root.join("tree");
    ReplicaTree::new(fs::open_tree(&path)?, &path)
}
