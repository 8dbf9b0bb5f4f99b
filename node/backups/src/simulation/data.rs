//! `DATA` of the simulated node: everything that outlives a process, with its copies and its losses.

use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filegrid_cluster::metadata::SimulatedMember;
use filegrid_common::chunk::Chunk;
use filegrid_meta::cluster_state::MetadataStore;
use filegrid_meta::state_machine::StateMachine as _;
use filegrid_store::disk::sim::{Faults, Random, SimDisk};
use filegrid_store::kv::{FjallStore, KvBatch, KvStore as _, MemoryStore};
use filegrid_targets::OpenTarget;
use tempfile::TempDir;

use super::node::open_targets;
use crate::restore::{RestoreOptions, RestoredData, restore};

/// Filesystem in memory, where the syncs of small files cost nothing.
const MEMORY_DIRECTORY: &str = "/dev/shm";

/// State of a node between two starts.
pub(crate) struct Data {
    /// Disk with the logs and `state`.
    pub(super) disk: SimDisk,
    /// The local tree.
    pub(super) rows: MemoryStore,
    /// The embedded member, or the external cluster.
    pub(super) member: SimulatedMember,
    pub(super) is_embedded: bool,
    /// True until the first start after the loss of the logs.
    pub(super) is_without_logs: bool,
    /// Real directory for the member, and for the small files that the node writes past its simulated disk.
    directory: TempDir,
}

/// Copy of `DATA`, as a snapshot of its volume.
pub(super) struct DataCopy {
    disk: SimDisk,
    rows: MemoryStore,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Rows and mark of an embedded member.
    member: Option<(Chunk, Vec<u8>)>,
}

impl Data {
    pub(crate) fn new(seed: u64, is_embedded: bool) -> Self {
        let directory = TempDir::new_in(MEMORY_DIRECTORY)
            .or_else(|_| TempDir::new())
            .unwrap();
        fs::create_dir(directory.path().join("data")).unwrap();
        Self {
            disk: SimDisk::new(seed, Faults::default()),
            rows: MemoryStore::with_copies(),
            member: open_member(&directory.path().join("cluster")),
            is_embedded,
            is_without_logs: false,
            directory,
        }
    }

    /// Returns the path of `DATA`, on the real and on the simulated disk.
    pub(super) fn path(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    /// Returns the file with the secrets key, which the operator keeps elsewhere.
    pub(super) fn secrets_key(&self) -> PathBuf {
        self.directory.path().join("secrets.key")
    }

    /// Leaves what a kill or a power cut leaves.
    pub(crate) fn crash(&mut self, random: &mut Random) {
        self.disk = if random.one_in(2) {
            self.disk.kill(Faults::default())
        } else {
            self.disk.power_cycle(Faults::default())
        };
        let keep = |count| usize::try_from(random.below(count as u64 + 1)).unwrap();
        self.rows = self.rows.power_cut(keep);
    }

    /// Removes everything but the member.
    pub(super) fn lose_logs(&mut self, random: &mut Random) {
        self.disk = SimDisk::new(random.next_u64(), Faults::default());
        self.rows = MemoryStore::with_copies();
        self.is_without_logs = true;
        self.remove_files();
    }

    /// Replaces everything by the named or the newest backup at a target, as `filegrid restore` does.
    pub(super) async fn restore(&mut self, target: OpenTarget, backup: Option<&str>, random: &mut Random) {
        self.lose_logs(random);
        let restored = self
            .directory
            .path()
            .join(format!("restored-{:x}", random.next_u64()));
        let report = self.restore_into(&restored, target, backup, None).await;
        if report.unwrap().associations.is_some() {
            let (tree, mut batch) = (
                FjallStore::open(&restored.join("tree")).unwrap(),
                KvBatch::default(),
            );
            let mut copy = |key: &[u8], value: &[u8]| {
                batch.put(key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            };
            tree.snapshot().scan(&[0], &[u8::MAX], &mut copy).unwrap();
            self.rows.write(batch).unwrap();
            self.rows.persist().await.unwrap();
        }
        self.member = open_member(&restored.join("meta/rows"));
        self.write_files(&read_files(&restored));
    }

    /// Runs `filegrid restore` for a new directory, and changes nothing of this `DATA`.
    pub(super) async fn restore_into(
        &self,
        data: &Path,
        target: OpenTarget,
        backup: Option<&str>,
        at_ms: Option<i64>,
    ) -> Result<RestoredData, String> {
        let options = RestoreOptions {
            target: &Arc::new(target),
            credentials: &Default::default(),
            secrets_key: &self.secrets_key(),
            data,
            node: None,
            backup,
            at_ms,
            open_targets: &|registry, secrets| Ok(open_targets(registry, secrets, true)),
            progress: &|_| {},
        };
        restore(&options).await
    }

    pub(super) fn copy(&self) -> DataCopy {
        let member = self.is_embedded.then(|| {
            let mut snapshot = self.member.0.snapshot().unwrap();
            let rows = snapshot.next(usize::MAX).unwrap().unwrap();
            (rows, snapshot.mark().unwrap().to_vec())
        });
        DataCopy {
            disk: self.disk.snapshot(),
            rows: self.rows.power_cut(|count| count),
            files: read_files(&self.path()),
            member,
        }
    }

    /// Replaces everything by an older copy. An external cluster stays as it is.
    pub(super) fn return_to(&mut self, copy: &DataCopy) {
        self.disk = copy.disk.snapshot().power_cycle(Faults::default());
        self.rows = copy.rows.power_cut(|count| count);
        self.remove_files();
        self.write_files(&copy.files);
        if let Some((rows, mark)) = &copy.member {
            let mut install = self.member.0.install().unwrap();
            install.put(rows.clone()).unwrap();
            install.finish(mark).unwrap();
        }
    }

    fn remove_files(&self) {
        fs::remove_dir_all(self.path()).unwrap();
        fs::create_dir(self.path()).unwrap();
    }

    fn write_files(&self, files: &BTreeMap<PathBuf, Vec<u8>>) {
        for (name, bytes) in files {
            fs::write(self.path().join(name), bytes).unwrap();
        }
    }
}

fn open_member(directory: &Path) -> SimulatedMember {
    SimulatedMember(Arc::new(MetadataStore::open(directory).unwrap()))
}

/// Reads the files of a directory, without those below it.
fn read_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
    files
        .map(|file| (file.file_name().into(), fs::read(file.path()).unwrap()))
        .collect()
}
