//! Directory in which a restore builds `DATA`, and which becomes `DATA` when it is complete.

use std::fs::{DirBuilder, DirEntry};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Component, Path, PathBuf};

use filegrid_common::atomic_file::{create, sync_parent, unfinished};
use filegrid_lifecycle::fence::RESTORED_FILE;
use filegrid_meta::cluster_state::Start;
use filegrid_store::NodeState;

use crate::backups::cluster_backup::Manifest;

/// Directory in an existing `DATA` for an unfinished restore.
const RESTORING: &str = ".filegrid-unfinished";
/// Entries that an empty `DATA` may have. New disks have the second one.
const IGNORED_NAMES: [&str; 2] = [RESTORING, "lost+found"];

/// Refuses a directory with content.
pub(super) fn check_empty(data: &Path) -> Result<(), String> {
    let is_content = |entry: io::Result<DirEntry>| {
        !entry.is_ok_and(|entry| IGNORED_NAMES.iter().any(|name| entry.file_name() == *name))
    };
    match std::fs::read_dir(data).map(|mut entries| entries.any(is_content)) {
        Ok(false) => Ok(()),
        Ok(true) => Err(format!(
            "--data: {} is not empty; move it away first, since its files may still be readable",
            data.display()
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(format!("--data: cannot read {}: {error}", data.display())),
    }
}

/// New `DATA` beside its final path, or in it if that exists: a disk may be mounted there.
pub(super) struct NewData {
    pub(super) directory: PathBuf,
}

impl NewData {
    pub(super) fn create(data: &Path) -> Result<Self, String> {
        let directory = if data.is_dir() {
            data.join(RESTORING)
        } else {
            unfinished(data)
        };
        let fresh = Self { directory };
        fresh.remove()?;
        let mut builder = DirBuilder::new();
        let created = builder.recursive(true).mode(0o700).create(&fresh.directory);
        created.map_err(|error| format!("cannot create {}: {error}", fresh.directory.display()))?;
        Ok(fresh)
    }

    /// Removes the directory, which may contain decrypted accounts.
    pub(super) fn remove(&self) -> Result<(), String> {
        match std::fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("cannot remove {}: {error}", self.directory.display()))
            }
            _ => Ok(()),
        }
    }

    /// Writes keys, certificates and the state of the node.
    pub(super) fn write_files(&self, manifest: &Manifest, secrets_key: &Path) -> io::Result<()> {
        let mut files = manifest.files.clone();
        files.insert(
            "secrets.key".to_owned(),
            filegrid_common::text_file::read(secrets_key)?,
        );
        files.insert(RESTORED_FILE.to_owned(), String::new());
        for (name, text) in files {
            let path = Path::new(&name);
            if !path.components().all(|part| matches!(part, Component::Normal(_))) {
                return Err(io::Error::other(format!(
                    "the backup has a file with the path {name}"
                )));
            }
            let path = self.directory.join(path);
            if let Some(above) = path.parent() {
                DirBuilder::new().recursive(true).mode(0o700).create(above)?;
            }
            create(&path, text.as_bytes())?;
        }
        let fresh = NodeState::fresh(manifest.logs).map_err(io::Error::other)?;
        let state = NodeState {
            node: manifest.node,
            // Starts after the backup have used higher numbers.
            starts: manifest.start_number.saturating_add(Start::NUMBER_GAP),
            ..fresh
        };
        create(
            &self.directory.join("state"),
            &state.encode().map_err(io::Error::other)?,
        )
    }

    /// Moves the directory to its final path.
    pub(super) fn publish(self, data: &Path) -> Result<(), String> {
        let moved = if self.directory.parent() == Some(data) {
            self.move_content(data)
        } else {
            std::fs::rename(&self.directory, data).and_then(|()| sync_parent(data))
        };
        moved.map_err(|error| format!("cannot create {}: {error}", data.display()))
    }

    /// Moves everything in the directory to `DATA`, the state of the node last.
    fn move_content(&self, data: &Path) -> io::Result<()> {
        let entries = std::fs::read_dir(&self.directory)?.map(|entry| entry.map(|entry| entry.file_name()));
        let mut names = entries.collect::<io::Result<Vec<_>>>()?;
        names.sort_by_key(|name| name == "state");
        for name in names {
            std::fs::rename(self.directory.join(&name), data.join(&name))?;
        }
        std::fs::remove_dir(&self.directory)?;
        sync_parent(&self.directory)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn only_an_empty_directory_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        check_empty(&data).unwrap();
        std::fs::create_dir_all(data.join("lost+found")).unwrap();
        check_empty(&data).unwrap();
        std::fs::write(data.join("state"), "").unwrap();
        assert!(check_empty(&data).unwrap_err().contains("is not empty"));
    }

    #[test]
    fn the_state_continues_after_the_starts_of_the_lost_node() {
        let directory = tempfile::tempdir().unwrap();
        let key = directory.path().join("secrets.key");
        std::fs::write(&key, "0".repeat(64)).unwrap();
        let data = directory.path().join("data");
        // Like the root of a mounted disk.
        std::fs::create_dir(&data).unwrap();
        let fresh = NewData::create(&data).unwrap();
        let manifest = |name: &str| Manifest {
            node: 7,
            logs: 2,
            start_number: 5,
            files: BTreeMap::from([(name.to_owned(), "key".to_owned())]),
            follows_rounds: false,
        };
        fresh.write_files(&manifest("ssh/ed25519"), &key).unwrap();
        fresh.publish(&data).unwrap();
        assert_eq!(std::fs::read_to_string(data.join("ssh/ed25519")).unwrap(), "key");
        let state = std::fs::read_to_string(data.join("state")).unwrap();
        assert!(
            state.contains("\"node\":7") && state.contains("\"starts\":4101"),
            "{state}"
        );
        let fresh = NewData::create(&data).unwrap();
        assert!(fresh.write_files(&manifest("../other"), &key).is_err());
    }
}
