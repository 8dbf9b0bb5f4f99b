//! Store of a simulated member, on a disk that loses everything that was not synced.

use std::path::Path;
use std::sync::Arc;

use filegrid_common::chunk::Chunk;
use filegrid_common::rpc::Service;
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::cluster_state::MetadataStore;
use crate::node_api::NodeService;
use crate::raft::Member;
use crate::raft::tests::hosts::SimMachine;
use crate::state_machine::{MachineError, MachineInstall, MachineSnapshot, StateMachine};

/// All rows, with the applied position that belongs to them.
#[derive(Clone, Default)]
struct Rows {
    rows: Chunk,
    mark: Option<Vec<u8>>,
}

impl Rows {
    fn of(store: &MetadataStore) -> Result<Self, MachineError> {
        let mut snapshot = store.snapshot()?;
        let mark = snapshot.mark().map(<[u8]>::to_vec);
        let mut rows = Chunk::new();
        while let Some(more) = snapshot.next(usize::MAX)? {
            rows.extend(more);
        }
        Ok(Self { rows, mark })
    }
}

/// Store of a simulated member. Clones share it.
#[derive(Clone)]
pub(super) struct SimStore {
    store: Arc<MetadataStore>,
    durable: Arc<Mutex<Rows>>,
    _home: Arc<TempDir>,
}

impl SimStore {
    pub(super) fn new() -> Self {
        Self::with(Rows::default())
    }

    fn with(rows: Rows) -> Self {
        // The simulation decides which rows survive, so a directory in memory is enough.
        let memory = Path::new("/dev/shm");
        let home = if memory.is_dir() {
            tempfile::tempdir_in(memory)
        } else {
            tempfile::tempdir()
        };
        let home = home.unwrap();
        let store = MetadataStore::open(home.path()).unwrap();
        if let Some(mark) = &rows.mark {
            let mut install = store.install().unwrap();
            install.put(rows.rows.clone()).unwrap();
            install.finish(mark).unwrap();
        }
        Self {
            store: Arc::new(store),
            durable: Arc::new(Mutex::new(rows)),
            _home: Arc::new(home),
        }
    }

    pub(super) fn store(&self) -> &Arc<MetadataStore> {
        &self.store
    }

    fn keep(&self) -> Result<(), MachineError> {
        let rows = Rows::of(&self.store)?;
        *self.durable.lock() = rows;
        Ok(())
    }
}

impl SimMachine for SimStore {
    fn machine(&self) -> Arc<dyn StateMachine> {
        Arc::new(self.clone())
    }

    fn application(&self, member: &Member) -> Arc<dyn Service> {
        Arc::new(NodeService::new(member.clone(), Arc::clone(&self.store)))
    }

    fn after_power_cut(&self, more: bool) -> Self {
        Self::with(if more {
            Rows::of(&self.store).unwrap()
        } else {
            self.durable.lock().clone()
        })
    }
}

impl StateMachine for SimStore {
    fn applied(&self) -> Result<Option<Vec<u8>>, MachineError> {
        self.store.applied()
    }

    fn apply(&self, entries: Vec<Option<Vec<u8>>>, mark: &[u8]) -> Result<Vec<Vec<u8>>, MachineError> {
        self.store.apply(entries, mark)
    }

    fn persist(&self) -> Result<(), MachineError> {
        self.keep()
    }

    fn snapshot(&self) -> Result<Box<dyn MachineSnapshot>, MachineError> {
        self.store.snapshot()
    }

    fn install(&self) -> Result<Box<dyn MachineInstall>, MachineError> {
        Ok(Box::new(Install {
            taken: self.store.install()?,
            store: self.clone(),
        }))
    }
}

struct Install {
    taken: Box<dyn MachineInstall>,
    store: SimStore,
}

impl MachineInstall for Install {
    fn put(&mut self, chunk: Chunk) -> Result<(), MachineError> {
        self.taken.put(chunk)
    }

    fn finish(self: Box<Self>, mark: &[u8]) -> Result<(), MachineError> {
        self.taken.finish(mark)?;
        self.store.keep()
    }
}
