//! Registry on disk: the whole registry in `DATA/registry.json`, and later changes in two change files.
//!
//! A change is durable before it applies, so a node that is killed restarts with the same registry. When a
//! change file is large, `registry.json` is rewritten. New changes go to the other change file meanwhile, and
//! the large one is removed afterwards.
//!
//! The time without contact to the cluster counts from the modification time of `registry.json`, so a restart does not
//! extend it.
//!
//! # Layout
//!
//! `registry.json` is replaced atomically. Its modification time is when it was last known to be current, to 10
//! seconds.
//!
//! `registry.changes-0` and `registry.changes-1` have one change a line: the CRC32 of the JSON in eight hexadecimal
//! digits, a space, `{"from":[revision,chain],"changes":[…]}`, and a line feed. A reader applies the lines whose `from`
//! is the present position of the registry, and stops at the first damaged line of each file.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use filegrid_common::atomic_file;
use filegrid_common::cluster_version::Level;
use filegrid_common::data_version::mark_cluster_version;
use filegrid_common::registry::{Registry, RegistryPosition, Row, RowChange};
use serde::{Deserialize, Serialize};

use crate::limits::{REGISTRY_CHANGES_MIN_BYTES, REGISTRY_CHANGES_PART};

/// Version of the format of `registry.json`.
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Content {
    format: u32,
    rows: Vec<Row>,
}

/// Line of a change file: the CRC32 of the JSON in eight hexadecimal digits, a space, and this as JSON.
#[derive(Serialize, Deserialize)]
struct Entry {
    /// Revision and chain of the registry that the changes apply to.
    from: (u64, u32),
    changes: Vec<RowChange>,
}

/// Files of the registry in a `DATA`.
pub(super) struct StoredRegistry {
    path: PathBuf,
    changes: [PathBuf; 2],
    /// Index of the change file that changes are appended to.
    at: usize,
    /// That file; `None` until the first change.
    file: Option<File>,
    /// Its length in bytes.
    bytes: u64,
    /// True while the other change file has changes that `registry.json` lacks.
    has_other: bool,
    /// Position of the registry on disk; `None` if changes are missing, so that it must be rewritten.
    position: Option<RegistryPosition>,
    /// Length of `registry.json` in bytes.
    whole_bytes: u64,
    /// True while `registry.json` lacks the cluster version, which earlier builds refuse.
    lacks_version: bool,
}

impl StoredRegistry {
    /// Reads the registry of a `DATA`, or creates it with `first`.
    pub(super) fn open(
        data: &Path,
        first: impl FnOnce() -> Result<Registry, String>,
    ) -> Result<(Self, Registry), String> {
        let mut copy = Self::of(data);
        let registry = match copy.read()? {
            Some(registry) => registry,
            None => {
                let registry = first()?;
                copy.replace(&registry)?;
                registry
            }
        };
        copy.position = Some(registry.position());
        if copy.has_other {
            // The next change would truncate a change file that is still needed.
            copy.replace(&registry)?;
        }
        Ok((copy, registry))
    }

    fn of(data: &Path) -> Self {
        let path = path(data);
        Self {
            changes: ["changes-0", "changes-1"].map(|extension| path.with_extension(extension)),
            path,
            at: 0,
            file: None,
            bytes: 0,
            has_other: false,
            position: None,
            whole_bytes: 0,
            lacks_version: false,
        }
    }

    /// Returns the path of `registry.json`.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the registry with all changes; `None` if there is none.
    fn read(&mut self) -> Result<Option<Registry>, String> {
        let unreadable =
            |error: &dyn std::fmt::Display| format!("cannot read {}: {error}", self.path.display());
        let Some(bytes) = read(&self.path)? else {
            return Ok(None);
        };
        let content: Content = serde_json::from_slice(&bytes).map_err(|error| unreadable(&error))?;
        if content.format != FORMAT {
            let format = content.format;
            return Err(unreadable(&format_args!(
                "it has format {format}; this version of filegrid reads format {FORMAT}"
            )));
        }
        self.whole_bytes = bytes.len() as u64;
        let mut registry: Registry = content.rows.into_iter().collect();
        let [first, second] = [&self.changes[0], &self.changes[1]].map(|path| read(path));
        let files = [first?.unwrap_or_default(), second?.unwrap_or_default()];
        self.has_other = files.iter().any(|bytes| !bytes.is_empty());
        // Either file may be the older one, so the first is tried again after the second.
        for bytes in [&files[0], &files[1], &files[0]] {
            apply_changes(&mut registry, bytes);
        }
        Ok(Some(registry))
    }

    /// Appends changes durably.
    ///
    /// `from` and `to` are the positions before and after them. If the registry on disk is not at `from`, or
    /// writing fails, it must be rewritten: [`Self::is_due`] returns true from then on.
    pub(super) fn append(
        &mut self,
        from: RegistryPosition,
        changes: Vec<RowChange>,
        to: RegistryPosition,
    ) -> Result<(), String> {
        if self.position != Some(from) {
            self.position = None;
            return Ok(());
        }
        self.position = None;
        for change in &changes {
            if let RowChange::Put(Row::ClusterVersion(version)) = change {
                mark_version(&self.path, *version)?;
                self.lacks_version = true;
            }
        }
        let json = serde_json::to_vec(&Entry {
            from: (from.revision, from.chain),
            changes,
        });
        let path = &self.changes[self.at];
        let failed = |error: std::io::Error| format!("cannot write {}: {error}", path.display());
        let json = json.map_err(|error| failed(error.into()))?;
        let mut line = format!("{:08x} ", crc32fast::hash(&json)).into_bytes();
        line.extend_from_slice(&json);
        line.push(b'\n');
        if self.file.is_none() {
            self.file = Some(create(path).map_err(failed)?);
        }
        if let Some(file) = &mut self.file {
            file.write_all(&line)
                .and_then(|()| file.sync_data())
                .map_err(failed)?;
        }
        self.bytes += line.len() as u64;
        self.position = Some(to);
        Ok(())
    }

    /// Returns true if `registry.json` should be rewritten, since changes are missing or take much space.
    pub(super) fn is_due(&self) -> bool {
        let most = (self.whole_bytes / REGISTRY_CHANGES_PART).max(REGISTRY_CHANGES_MIN_BYTES);
        self.position.is_none() || self.has_other || self.lacks_version || self.bytes > most
    }

    /// Returns true if `registry.json` alone has the whole registry.
    pub(super) fn is_whole(&self) -> bool {
        self.position.is_some() && !self.has_other && self.bytes == 0
    }

    /// Begins to rewrite `registry.json`: later changes go to the other change file, if that is free.
    ///
    /// The caller must then call [`write`] and [`Self::written`]. `now` is the position of the registry that
    /// it writes.
    pub(super) fn begin_rewrite(&mut self, now: RegistryPosition) {
        if !self.has_other {
            self.has_other = true;
            self.at = 1 - self.at;
            self.file = None;
            self.bytes = 0;
        }
        // Later changes follow the registry that is being written.
        self.position = Some(now);
        self.lacks_version = false;
    }

    /// Ends a rewrite: removes the old change file. `bytes` is the new length of `registry.json`.
    pub(super) fn finish_rewrite(&mut self, bytes: u64) -> Result<(), String> {
        self.whole_bytes = bytes;
        remove(&self.changes[1 - self.at])?;
        self.has_other = false;
        Ok(())
    }

    /// Rewrites `registry.json` and removes both change files.
    pub(super) fn replace(&mut self, registry: &Registry) -> Result<(), String> {
        self.whole_bytes = write(&self.path, registry)?;
        self.file = None;
        self.changes.iter().try_for_each(|path| remove(path))?;
        self.bytes = 0;
        self.has_other = false;
        self.position = Some(registry.position());
        Ok(())
    }
}

/// Returns true if a `DATA` has a registry.
///
/// # Errors
///
/// If the directory cannot be read.
pub fn has_registry(data: &Path) -> Result<bool, String> {
    let path = path(data);
    let known = path.try_exists();
    known.map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Reads the registry of a `DATA`, as its node has saved it last.
///
/// # Errors
///
/// If there is no registry or it cannot be read.
pub fn read_data(data: &Path) -> Result<Registry, String> {
    let mut copy = StoredRegistry::of(data);
    let registry = copy.read()?;
    registry.ok_or_else(|| {
        format!(
            "cannot read {}: it does not exist; start filegrid once to create it",
            copy.path.display()
        )
    })
}

/// Marks the `DATA` of a registry file before that gets a cluster version.
///
/// An earlier release would skip the changes from there on, and start with outdated accounts.
fn mark_version(path: &Path, version: Level) -> Result<(), String> {
    path.parent()
        .map_or(Ok(()), |data| mark_cluster_version(data, version))
}

fn path(data: &Path) -> PathBuf {
    data.join("registry.json")
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, String> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Removes a file if it exists.
fn remove(path: &Path) -> Result<(), String> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("cannot remove {}: {error}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Applies the lines of a change file that follow the registry, up to the first damaged line.
fn apply_changes(registry: &mut Registry, bytes: &[u8]) {
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        let Some(entry) = entry(line) else { return };
        let RegistryPosition { revision, chain } = registry.position();
        if entry.from == (revision, chain) {
            entry.changes.into_iter().for_each(|change| registry.put(change));
        }
    }
}

/// Parses a line of a change file; `None` if it is damaged or incomplete.
fn entry(line: &[u8]) -> Option<Entry> {
    let (sum, json) = line.strip_suffix(b"\n")?.split_at_checked(8)?;
    let json = json.strip_prefix(b" ")?;
    let sum = u32::from_str_radix(std::str::from_utf8(sum).ok()?, 16).ok()?;
    (sum == crc32fast::hash(json)).then(|| serde_json::from_slice(json).ok())?
}

/// Creates an empty change file and syncs its directory entry.
fn create(path: &Path) -> std::io::Result<File> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(path)?;
    if let Some(directory) = path.parent() {
        File::open(directory)?.sync_all()?;
    }
    Ok(file)
}

/// Writes a whole registry atomically and returns its length in bytes.
pub(super) fn write(path: &Path, registry: &Registry) -> Result<u64, String> {
    mark_version(path, registry.cluster_version())?;
    let content = Content {
        format: FORMAT,
        rows: registry.rows().collect(),
    };
    let written = serde_json::to_vec_pretty(&content)
        .map_err(std::io::Error::from)
        .and_then(|bytes| atomic_file::replace(path, &bytes).map(|()| bytes.len() as u64));
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Returns the time of the last contact with the cluster, which is the modification time of the file.
pub(super) fn confirmed_ms(path: &Path) -> Result<i64, String> {
    let changed = std::fs::metadata(path).and_then(|about| about.modified());
    let changed = changed.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let since = changed.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Ok(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Saves the time of the last contact with the cluster.
pub(super) fn confirm(path: &Path, confirmed_ms: i64) -> Result<(), String> {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(u64::try_from(confirmed_ms).unwrap_or(0));
    let noted = File::options().write(true).open(path);
    let noted = noted.and_then(|file| file.set_modified(time));
    noted.map_err(|error| format!("cannot write {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use filegrid_common::registry::RegistryCommand;
    use filegrid_tree::AssociationId;
    use proptest::prelude::*;

    use super::*;

    /// Returns the registry after one more change, and the changed rows.
    fn next(registry: &Registry) -> (Registry, Vec<RowChange>) {
        let mut next = registry.clone();
        let create = RegistryCommand::CreateAssociation {
            key: AssociationId::from_u128(u128::from(registry.revision()) + 1),
            name: "one".to_owned(),
            node: Some(1),
            created_at: None,
            created_by: None,
        };
        let rows = next.apply(&create).unwrap().rows;
        (next, rows)
    }

    fn empty() -> Result<Registry, String> {
        Ok(Registry::default())
    }

    /// Event between two changes.
    #[derive(Debug, Clone, Copy)]
    enum Between {
        Nothing,
        /// A rewrite, which stops after this step of it.
        Written(u8),
        Replaced,
        Killed,
    }

    fn between() -> impl Strategy<Value = Between> {
        prop_oneof![
            4 => Just(Between::Nothing),
            3 => (0..3_u8).prop_map(Between::Written),
            1 => Just(Between::Replaced),
            2 => Just(Between::Killed),
        ]
    }

    proptest! {
        #[test]
        #[ignore = "slow"]
        fn whatever_was_noted_is_read_again(all in prop::collection::vec(between(), 0..40)) {
            let directory = tempfile::tempdir().unwrap();
            let data = directory.path();
            let (mut copy, mut registry) = StoredRegistry::open(data, empty).unwrap();
            for between in all {
                match between {
                    Between::Nothing => {}
                    Between::Written(steps) => {
                        let (then, rows) = next(&registry);
                        copy.begin_rewrite(registry.position());
                        // One change arrives during the rewrite.
                        copy.append(registry.position(), rows, then.position()).unwrap();
                        if steps > 0 {
                            let bytes = write(copy.path(), &registry).unwrap();
                            if steps > 1 {
                                copy.finish_rewrite(bytes).unwrap();
                            }
                        }
                        registry = then;
                    }
                    Between::Replaced => copy.replace(&registry).unwrap(),
                    Between::Killed => {
                        drop(copy);
                        let read;
                        (copy, read) = StoredRegistry::open(data, || Err("no registry".to_owned())).unwrap();
                        prop_assert!(read == registry);
                        prop_assert!(copy.is_whole());
                    }
                }
                let (then, rows) = next(&registry);
                copy.append(registry.position(), rows, then.position()).unwrap();
                registry = then;
                prop_assert!(read_data(data).unwrap() == registry, "after {:?}", between);
            }
        }

        #[test]
        #[ignore = "slow"]
        fn a_change_that_power_cut_short_is_none(count in 1..6_usize, cut in 1..40_usize, flip in any::<bool>()) {
            let directory = tempfile::tempdir().unwrap();
            let data = directory.path();
            let (mut copy, mut registry) = StoredRegistry::open(data, empty).unwrap();
            let mut states = vec![registry.clone()];
            for _ in 0..count {
                let (then, rows) = next(&registry);
                copy.append(registry.position(), rows, then.position()).unwrap();
                registry = then;
                states.push(registry.clone());
            }
            let path = path(data).with_extension("changes-0");
            let mut bytes = std::fs::read(&path).unwrap();
            let at = bytes.len().saturating_sub(cut);
            if flip {
                bytes[at] ^= 1;
            } else {
                bytes.truncate(at);
            }
            std::fs::write(&path, bytes).unwrap();
            let (mut copy, read) = StoredRegistry::open(data, empty).unwrap();
            prop_assert!(states.contains(&read));
            // Only the last line is damaged, since each is longer than what was cut.
            prop_assert!(read == states[count - 1]);
            let (then, rows) = next(&read);
            copy.append(read.position(), rows, then.position()).unwrap();
            prop_assert!(read_data(data).unwrap() == then);
        }
    }

    #[test]
    fn changes_that_lead_from_elsewhere_are_not_taken() {
        let directory = tempfile::tempdir().unwrap();
        let (mut copy, registry) = StoredRegistry::open(directory.path(), empty).unwrap();
        let (second, _) = next(&registry);
        let (third, rows) = next(&second);
        copy.append(second.position(), rows, third.position()).unwrap();
        assert!(copy.is_due() && !copy.is_whole());
        assert_eq!(read_data(directory.path()).unwrap(), registry);
        copy.replace(&third).unwrap();
        assert!(copy.is_whole() && !copy.is_due());
        assert_eq!(read_data(directory.path()).unwrap(), third);
    }

    #[test]
    fn all_is_written_anew_when_much_has_changed() {
        let directory = tempfile::tempdir().unwrap();
        let (mut copy, mut registry) = StoredRegistry::open(directory.path(), empty).unwrap();
        let mut bytes = 0;
        while !copy.is_due() {
            let (then, rows) = next(&registry);
            copy.append(registry.position(), rows, then.position()).unwrap();
            registry = then;
            bytes = std::fs::metadata(path(directory.path()).with_extension("changes-0"))
                .unwrap()
                .len();
        }
        assert!(bytes > REGISTRY_CHANGES_MIN_BYTES, "{bytes}");
        copy.begin_rewrite(registry.position());
        let bytes = write(copy.path(), &registry).unwrap();
        copy.finish_rewrite(bytes).unwrap();
        assert!(copy.is_whole() && !copy.is_due());
        let left = std::fs::read_dir(directory.path()).unwrap().count();
        assert_eq!(left, 1, "the change files must be removed");
    }
}
