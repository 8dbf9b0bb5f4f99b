//! A simulated node between start and stop: two logs, each with its own shard, on one disk.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::uring::AlignedBuf;
use filegrid_tree::AssociationId;
use futures::channel::mpsc;
use futures::executor::LocalPool;
use futures::task::LocalSpawnExt;

use crate::disk::Disk;
use crate::disk::sim::SimDisk;
use crate::kv::{KvStore, MemoryStore};
use crate::log::{Durability, LogOptions, Position};
use crate::{
    AllPins, Committer, CommitterOptions, FileChunk, FileReader, NodeState, Shared, Spawn, StartNumbers,
    Store, StoreError, UploadLocks, log_directory, log_of,
};

/// Number of logs, and of shards.
pub const LOGS: u8 = 2;

/// Small segments, so that they are recycled often.
pub const OPTIONS: LogOptions = LogOptions {
    segment_bytes: 128 << 10,
    first_segment_bytes: 128 << 10,
    batch_bytes: 16 << 10,
    reserve_segments: 2,
    ready_segments: 4,
    in_flight: 2,
    durability: Durability::Commit,
};

/// Length of the first segments of a log that begins with shorter ones. A compaction fits.
pub const SHORT_SEGMENT_BYTES: u32 = 96 << 10;

pub fn data() -> PathBuf {
    PathBuf::from("/data")
}

/// Returns the first association of a log.
pub fn association(log: u8) -> AssociationId {
    let mut all = (1..=u8::MAX).map(|byte| AssociationId::from_bytes([byte; 16]));
    all.find(|association| log_of(*association, LOGS) == log).unwrap()
}

pub struct Life {
    pub pool: LocalPool,
    /// One per shard.
    pub stores: Vec<Store>,
    /// One per log. Log `n` belongs to shard `n`.
    pub committers: Vec<Rc<Committer>>,
    pub shared: Shared,
    pub disk: Rc<dyn Disk>,
}

impl Life {
    pub fn open(disk: &SimDisk, rows: &MemoryStore) -> Result<Self, StoreError> {
        Self::open_with(disk, rows, OPTIONS)
    }

    pub fn open_with(disk: &SimDisk, rows: &MemoryStore, options: LogOptions) -> Result<Self, StoreError> {
        Self::open_after(disk, rows, options, 0)
    }

    /// Starts the node as `node.rs` does: writes to no log before all are recovered.
    ///
    /// New logs begin after `first_sequence`.
    pub fn open_after(
        disk: &SimDisk,
        rows: &MemoryStore,
        options: LogOptions,
        first_sequence: u64,
    ) -> Result<Self, StoreError> {
        let mut pool = LocalPool::new();
        let disk: Rc<dyn Disk> = Rc::new(disk.clone());
        let (mut senders, mut requests) = (Vec::new(), Vec::new());
        for _ in 0..LOGS {
            let (sender, receiver) = mpsc::unbounded();
            senders.push(sender);
            requests.push(receiver);
        }
        let state = pool.run_until(next_state(&disk))?;
        let closed = state.closed.clone();
        let state = NodeState {
            closed: None,
            ..state
        };
        let shared = Shared {
            starts: Arc::new(StartNumbers::new(data(), state.clone())),
            state: state.clone(),
            chance: None,
            data: data(),
            rows: Arc::new(rows.clone()) as Arc<dyn KvStore>,
            pins: AllPins::new(usize::from(LOGS)),
            events: Arc::default(),
            uploads: UploadLocks::default(),
            committers: senders,
            shards: usize::from(LOGS),
            low_water_bytes: 0,
            remote: Arc::default(),
            damaged: Arc::default(),
            early_checksums: Arc::default(),
            crowded_logs: Arc::default(),
            returnable: Arc::default(),
        };
        let (mut stores, mut committers) = (Vec::new(), Vec::new());
        for log in 0..LOGS {
            let options = CommitterOptions {
                number: log,
                logs: LOGS,
                node: state.node,
                starts: state.starts,
                ids: shared.ids(log),
                directory: log_directory(&data(), log),
                options,
                closed: closed.as_ref().map(|closed| closed[usize::from(log)]),
                first_sequence,
                disk: Rc::clone(&disk),
                rows: Arc::clone(&shared.rows),
                pins: shared.pins.of(usize::from(log)),
                all_pins: shared.pins.clone(),
                events: Arc::clone(&shared.events),
            };
            let store = Store::new(shared.clone(), log, Rc::clone(&disk));
            let committer = Rc::new(pool.run_until(Committer::open(options))?);
            store.add_committer(log, Rc::clone(&committer));
            stores.push(store);
            committers.push(committer);
        }
        pool.run_until(state.save(&disk, &data()))?;
        let mut life = Self {
            pool,
            stores,
            committers,
            shared,
            disk,
        };
        life.start(requests)?;
        Ok(life)
    }

    fn start(
        &mut self,
        requests: Vec<mpsc::UnboundedReceiver<crate::CommitterRequest>>,
    ) -> Result<(), StoreError> {
        let spawner = self.pool.spawner();
        for ((committer, store), requests) in self.committers.iter().zip(&self.stores).zip(requests) {
            let on = spawner.clone();
            let spawn: Spawn = Rc::new(move |task| on.spawn_local(task).unwrap());
            committer.start(&spawn);
            store.clone().serve(Rc::clone(committer), requests, &spawn);
        }
        for log in 0..LOGS {
            let committer = Rc::clone(&self.committers[usize::from(log)]);
            if committer.owns(association(log)) {
                self.pool.run_until(committer.ensure_root(association(log)))?;
            }
        }
        Ok(())
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.pool.spawner().spawn_local(task).unwrap();
    }

    /// Returns the store of the shard that runs an association's committer.
    pub fn store_of(&self, association: AssociationId) -> &Store {
        &self.stores[usize::from(log_of(association, LOGS))]
    }

    pub fn is_fenced(&self) -> bool {
        self.committers.iter().any(|committer| committer.is_fenced())
    }

    /// Stops the node cleanly.
    pub fn close(&mut self) -> Result<Vec<Position>, StoreError> {
        let mut closed = Vec::new();
        for committer in &self.committers {
            closed.push(self.pool.run_until(committer.close())?);
        }
        let noted = self.shared.starts.close(&self.disk, closed.clone());
        self.pool.run_until(noted)?;
        Ok(closed)
    }
}

async fn next_state(disk: &Rc<dyn Disk>) -> Result<NodeState, StoreError> {
    make(disk, &data(), "/".into()).await?;
    let state = NodeState::next(disk, &data(), LOGS, None).await?;
    for log in 0..LOGS {
        let directory = log_directory(&data(), log);
        make(disk, &directory, data()).await?;
        make(disk, &directory.join("blobs"), directory).await?;
    }
    Ok(state)
}

async fn make(disk: &Rc<dyn Disk>, path: &Path, above: PathBuf) -> Result<(), StoreError> {
    let failed = |error: std::io::Error| StoreError::disk("create", path, &error);
    disk.create_dir(path).await.map_err(failed)?;
    disk.sync_dir(&above).await.map_err(failed)
}

pub async fn read(content: &FileReader) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let (next, _) = piece(content, bytes.len() as u64, u64::MAX).await.unwrap()
        && !next.is_empty()
    {
        bytes.extend(next);
    }
    bytes
}

/// Reads at most `most` bytes of a file; returns them, and true if they were verified.
pub async fn piece(content: &FileReader, at: u64, most: u64) -> Result<(Vec<u8>, bool), StoreError> {
    let Some(piece) = content.read_chunk(at, most).await? else {
        return Ok((Vec::new(), true));
    };
    match &piece {
        FileChunk::Bytes(bytes) => Ok((bytes.to_vec(), true)),
        FileChunk::File(range) => {
            let mut buffer = AlignedBuf::with_capacity(range.length());
            buffer.resize_zeroed(range.length());
            Ok((range.read_exact(buffer, 0).await?.to_vec(), false))
        }
    }
}
