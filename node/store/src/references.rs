//! Index of the files whose content is only at a storage target, also in the bin or in a copy.
//!
//! # Layout
//!
//! `r`, kind (1), association (16), target (16), CRC32 of the object's key (4), directory (16), name; without a value.
//! The kind is 0 for a recovered file, 1 for an archived file, and 2 for an evicted file of a bucket mirror.
//!
//! An entry is written in the batch of its file's row, so none is ever missing. It outlives that row: removing it there
//! would cost each upload a lookup. Readers therefore compare it with the row, and a background job removes old ones.

use std::ops::ControlFlow;

use filegrid_tree::{
    AssociationId, DirId, FileRow, Id, ROOTS, RemoteContent, Row, RowKind, RowRef, TreePath, View, keys,
    lookup,
};

use super::StoreError;
use crate::kv::continue_if;

/// First byte of the keys.
const REFERENCE: u8 = RowKind::Reference.byte();
/// Beginning of the keys of archived objects.
pub const ARCHIVE_DIRECTORY: &str = ".filegrid/archive";

const OF_MIRROR: u8 = 0;
const OF_ARCHIVE: u8 = 1;
const OF_BUCKET: u8 = 2;
/// All kinds of entries.
pub(crate) const KINDS: [u8; 3] = [OF_MIRROR, OF_ARCHIVE, OF_BUCKET];
/// Bytes of a key up to the directory.
const OBJECT_BYTES: usize = 2 + 16 + 16 + 4;
/// Entries that one step of a scan reads: about a millisecond.
const STEP_MAX_COUNT: usize = 250;

/// File whose content is only at a storage target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteFile {
    /// UUID of the association.
    pub association: AssociationId,
    /// ID of the directory that contains the file.
    pub directory: DirId,
    /// Name in the directory.
    pub name: String,
    /// Path in the tree; `None` in the bin, and in an unfinished copy.
    pub path: Option<TreePath>,
    /// Row of the file.
    pub row: FileRow,
    /// Location of its content.
    pub remote: RemoteContent,
}

impl RemoteFile {
    /// Returns the file at a path; `None` if there is none, or if the node has its content.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn find(
        view: &dyn View,
        association: AssociationId,
        path: &TreePath,
    ) -> Result<Option<Self>, StoreError> {
        let parent = lookup(view, association, &path.parent().unwrap_or_default())?;
        let (Some(Row::Dir(directory)), Some(name)) = (parent, path.name()) else {
            return Ok(None);
        };
        let Some(Row::File(row)) = lookup(view, association, path)? else {
            return Ok(None);
        };
        Ok(row.remote().map(|remote| Self {
            association,
            directory: directory.id,
            name: name.to_owned(),
            path: Some(path.clone()),
            row,
            remote,
        }))
    }

    /// Returns true if the file is still in its directory with this version, and its content at the target.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn is_unchanged(&self, view: &dyn View) -> Result<bool, StoreError> {
        let mut is_unchanged = false;
        view.get(&keys::row(self.directory, &self.name), &mut |row| {
            is_unchanged =
                RowRef::new(row).is_ok_and(|row| row.is_remote() && row.version() == Some(self.row.version));
        })?;
        Ok(is_unchanged)
    }
}

/// Returns the key of the entry for a row, if that is a file with its content at a target.
pub(super) fn entry_of(association: AssociationId, row_key: &[u8], row: &[u8]) -> Option<Vec<u8>> {
    let remote = RowRef::remote_of(row)?;
    Some(
        [
            &object_prefix(association, &remote, remote.etag.is_some()),
            row_key.get(1..)?,
        ]
        .concat(),
    )
}

fn object_prefix(association: AssociationId, remote: &RemoteContent, is_evicted: bool) -> Vec<u8> {
    let below = remote.key.strip_prefix(ARCHIVE_DIRECTORY);
    let is_archived = below.is_some_and(|below| below.starts_with('/'));
    let kind = if is_evicted {
        OF_BUCKET
    } else if is_archived {
        OF_ARCHIVE
    } else {
        OF_MIRROR
    };
    let hash = crc32fast::hash(remote.key.as_bytes()).to_be_bytes();
    [
        &[REFERENCE, kind][..],
        association.as_bytes(),
        &remote.target,
        &hash,
    ]
    .concat()
}

/// Returns the association of an entry.
pub(super) fn association_of(entry: &[u8]) -> Option<AssociationId> {
    AssociationId::split_from(entry.get(2..)?).map(|(association, _)| association)
}

/// Returns the row of an entry; `None` if the entry has outlived it.
pub(super) fn row_of(view: &dyn View, entry: &[u8]) -> Result<Option<FileRow>, StoreError> {
    let (Some(association), Some(place)) = (association_of(entry), entry.get(OBJECT_BYTES..)) else {
        return Ok(None);
    };
    let (key, mut row) = ([RowKind::Entry.prefix(), place].concat(), None);
    view.get(&key, &mut |value| {
        if entry_of(association, &key, value).is_some_and(|present| present == entry) {
            row = Some(Row::decode(value));
        }
    })?;
    Ok(match row.transpose()? {
        Some(Row::File(row)) => Some(row),
        Some(Row::Dir(_)) | None => None,
    })
}

/// Part of the store that contains a directory.
pub enum DirectoryPlace {
    /// The tree of an association, with the names from its root on.
    Tree(AssociationId, Vec<String>),
    /// The bin of an association, or its held versions.
    Bin(AssociationId),
    /// A copy that is not published yet.
    Unpublished,
    /// A deleted directory, which awaits its purge.
    Detached,
}

/// Finds the part of the store that contains a directory.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn place_of(view: &dyn View, mut directory: DirId) -> Result<DirectoryPlace, StoreError> {
    let mut names = Vec::new();
    while directory != ROOTS {
        let mut parent = None;
        view.get(&keys::parent(directory), &mut |value| {
            let split = value.split_first_chunk();
            parent = split.map(|(above, name)| (Id(*above), String::from_utf8_lossy(name).into_owned()));
        })?;
        let Some((above, name)) = parent else {
            return Ok(DirectoryPlace::Unpublished);
        };
        if view.get(&keys::detached(directory), &mut |_| {})? {
            return Ok(DirectoryPlace::Detached);
        }
        names.push(name);
        directory = above;
    }
    let top = names.pop().unwrap_or_default();
    names.reverse();
    let association = top
        .split('.')
        .next()
        .unwrap_or_default()
        .parse()
        .unwrap_or_default();
    Ok(if top.contains('.') {
        DirectoryPlace::Bin(association)
    } else {
        DirectoryPlace::Tree(association, names)
    })
}

/// Returns the present path of a directory; `None` if it was deleted.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn path_of_directory(view: &dyn View, directory: DirId) -> Result<Option<TreePath>, StoreError> {
    Ok(match place_of(view, directory)? {
        DirectoryPlace::Tree(_, names) => Some(TreePath::from_walk(&format!("/{}", names.join("/")))),
        DirectoryPlace::Bin(_) | DirectoryPlace::Unpublished | DirectoryPlace::Detached => None,
    })
}

/// Returns the file of an entry; `None` if nobody can read it any more.
fn file_of(view: &dyn View, entry: &[u8]) -> Result<Option<RemoteFile>, StoreError> {
    let place = entry.get(OBJECT_BYTES - 1..).and_then(keys::split);
    let (Some(row), Some(association), Some((directory, name))) =
        (row_of(view, entry)?, association_of(entry), place)
    else {
        return Ok(None);
    };
    let path = match place_of(view, directory)? {
        DirectoryPlace::Detached => return Ok(None),
        DirectoryPlace::Bin(_) | DirectoryPlace::Unpublished => None,
        DirectoryPlace::Tree(_, mut names) => {
            names.push(name.to_owned());
            Some(TreePath::from_walk(&format!("/{}", names.join("/"))))
        }
    };
    Ok(row.remote().map(|remote| RemoteFile {
        association,
        directory,
        name: name.to_owned(),
        path,
        row,
        remote,
    }))
}

/// Scan over files whose content is at a target, in bounded steps.
///
/// With one view for all steps it finds each file. With newer ones it may miss a file that moves meanwhile.
#[derive(Debug, Clone)]
pub struct RemoteFileScan {
    /// Prefixes of the keys that are still to be read, the next one last.
    prefixes: Vec<Vec<u8>>,
    /// Last key that was read of the next prefix.
    after: Option<Vec<u8>>,
}

impl RemoteFileScan {
    /// Scans the files that may refer to an object, with any entity tag. Few of them have another key.
    #[must_use]
    pub fn of_object(association: AssociationId, object: &RemoteContent) -> Self {
        Self::new(
            [false, true]
                .map(|is_evicted| object_prefix(association, object, is_evicted))
                .into(),
        )
    }

    /// Scans the files with their content at a target.
    #[must_use]
    pub fn of_target(association: AssociationId, target: &[u8; 16]) -> Self {
        let prefix = |kind| [&[REFERENCE, kind][..], association.as_bytes(), target].concat();
        Self::new(KINDS.map(prefix).into())
    }

    /// Scans the evicted files of the bucket mirrors at a target.
    #[must_use]
    pub fn of_buckets(association: AssociationId, target: &[u8; 16]) -> Self {
        Self::new(vec![
            [&[REFERENCE, OF_BUCKET][..], association.as_bytes(), target].concat(),
        ])
    }

    /// Scans the recovered files, whose content is in objects of mirrors.
    #[must_use]
    pub fn of_mirrors(association: AssociationId) -> Self {
        Self::new(vec![
            [&[REFERENCE, OF_MIRROR][..], association.as_bytes()].concat(),
        ])
    }

    fn new(prefixes: Vec<Vec<u8>>) -> Self {
        Self {
            prefixes,
            after: None,
        }
    }

    /// Returns the next files, perhaps none; `None` after the last step.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn step(&mut self, view: &dyn View) -> Result<Option<Vec<RemoteFile>>, StoreError> {
        let Some(prefix) = self.prefixes.last() else {
            return Ok(None);
        };
        let after = self.after.take();
        let from = after.map_or_else(|| prefix.clone(), |after| [after, vec![0]].concat());
        let mut entries = Vec::new();
        view.scan(&from, &end_of(prefix), &mut |entry, _| {
            entries.push(entry.to_vec());
            continue_if(entries.len() < STEP_MAX_COUNT)
        })?;
        if entries.len() < STEP_MAX_COUNT {
            self.prefixes.pop();
        } else {
            self.after = entries.last().cloned();
        }
        let files = entries.iter().map(|entry| file_of(view, entry));
        let files: Result<Vec<_>, _> = files.filter_map(Result::transpose).collect();
        files.map(Some)
    }
}

/// Returns a key after all entries with a prefix. No name has the byte 0xff.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    end.resize(OBJECT_BYTES + 16 + 1, 0xff);
    end
}

/// Returns the associations that may have recovered files whose content is not back yet.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn recovering_associations(view: &dyn View) -> Result<Vec<AssociationId>, StoreError> {
    let (mut from, mut associations) = (vec![REFERENCE, OF_MIRROR], Vec::new());
    loop {
        let mut found = None;
        view.scan(&from, &[REFERENCE, OF_ARCHIVE], &mut |entry, _| {
            found = association_of(entry);
            ControlFlow::Break(())
        })?;
        let Some(association) = found else {
            return Ok(associations);
        };
        associations.push(association);
        from = end_of(&[&[REFERENCE, OF_MIRROR][..], association.as_bytes()].concat());
    }
}
