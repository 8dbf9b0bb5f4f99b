//! Directories of the replicas on the disks of a node.
//!
//! The replica of the node's own group is `DATA`. Each other one is `groups/ID`, in `DATA` or on another disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use crate::ReplicaOptions;
use crate::disk_watch::is_disk_failure;
use crate::file_ops::{create_directories, list};
use crate::replica_file::ReplicaFile;
use crate::system::fs;

const GROUPS: &str = "groups";

/// Directory and file of each replica that exists, by group.
pub(crate) type Stored = BTreeMap<u64, (PathBuf, ReplicaFile)>;

/// Returns the directories with the replicas of other nodes' groups, one for each disk.
pub(crate) fn shelves(options: &ReplicaOptions) -> Vec<PathBuf> {
    let disks = [&options.data].into_iter().chain(&options.more_data);
    disks.map(|disk| disk.join(GROUPS)).collect()
}

/// Returns the group and the directory of each replica of another node's group on some disks. Blocks.
pub(crate) fn directories(data: &Path, more_data: &[PathBuf]) -> Vec<(u64, PathBuf)> {
    let mut found = Vec::new();
    for disk in [data].into_iter().chain(more_data.iter().map(PathBuf::as_path)) {
        let shelf = disk.join(GROUPS);
        let names = list(&shelf).unwrap_or_default().1.into_iter();
        found.extend(names.filter_map(|name| Some((u64::from_str_radix(&name, 16).ok()?, shelf.join(name)))));
    }
    found
}

/// Reads the file of a replica; `None` if it is missing. Blocks.
pub(crate) fn read(directory: &Path) -> Result<Option<ReplicaFile>, String> {
    ReplicaFile::read(directory).map_err(|error| {
        let path = ReplicaFile::path(directory);
        format!(
            "cannot read {}: {error}; remove it, and the replica catches up again",
            path.display()
        )
    })
}

/// Finds the replicas on all disks. Blocks.
pub(crate) fn find_all(options: &ReplicaOptions) -> Result<Stored, String> {
    // An empty replica may have been created while the disk with the one in sync was missing.
    let rank = |file: &ReplicaFile| {
        let group = file.group.as_ref()?;
        Some((group.in_sync.get(&options.node) == Some(&file.id), group.version))
    };
    let mut stored = Stored::new();
    for (group, directory) in directories(&options.data, &options.more_data) {
        // A failed disk costs only its replicas.
        let file = read(&directory).inspect_err(|error| tracing::error!("{error}"));
        // A disk may return after its replica has moved to another one.
        let is_better = |file: &ReplicaFile| {
            stored
                .get(&group)
                .is_none_or(|(_, other)| rank(other) < rank(file))
        };
        if let Some(file) = file.unwrap_or_default().filter(is_better) {
            stored.insert(group, (directory, file));
        }
    }
    stored.remove(&options.node);
    stored.extend(read(&options.data)?.map(|file| (options.node, (options.data.clone(), file))));
    Ok(stored)
}

/// Returns the replicas of other nodes' groups in `DATA` that have completed a catch-up. Blocks.
pub(crate) fn with_files(data: &Path) -> Vec<(u64, PathBuf)> {
    let replicas = directories(data, &[]).into_iter();
    let has_state = |directory: &Path| fs::exists(&directory.join("state")).unwrap_or(true);
    replicas.filter(|(_, directory)| has_state(directory)).collect()
}

/// Checks that the disk of a directory stores a file, unless something is used up. Blocks.
pub(crate) fn check(directory: &Path, group: u64) -> io::Result<()> {
    match probe(directory, group) {
        // Two probes at once take the file from each other, and that is no failure.
        Err(error) if !is_disk_failure(&error) && fs::exists(directory)? => Ok(()),
        probed => probed.map_err(io::Error::other),
    }
}

/// Checks that the disk of a directory stores a file. Blocks.
fn probe(directory: &Path, group: u64) -> io::Result<()> {
    let path = directory.join(format!("probe-{group:016x}"));
    fs::replace(&path, b"")?;
    fs::remove_file(&path)
}

/// Returns the directory for a new replica, on the working disk with the most free space. Blocks.
///
/// The first disk has the files of the node's own group, so it comes last.
pub(crate) fn choose(shelves: &[PathBuf], group: u64) -> io::Result<PathBuf> {
    let free_bytes = |shelf: &Path| {
        // The directory of a missing disk must not appear on the disk above it.
        fs::list(shelf.parent().unwrap_or(shelf))?;
        create_directories(shelf)?;
        probe(shelf, group)?;
        fs::free_bytes(shelf)
    };
    let (mut best, mut failure) = (None, io::ErrorKind::NotFound.into());
    for (index, shelf) in shelves.iter().enumerate() {
        match free_bytes(shelf) {
            Ok(bytes) => best = best.max(Some((index > 0, bytes, shelf))),
            Err(error) => failure = error,
        }
    }
    Ok(best.ok_or(failure)?.2.join(format!("{group:016x}")))
}
