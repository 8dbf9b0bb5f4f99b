//! Runs openraft's test suite for storage implementations.

use std::path::PathBuf;
use std::sync::Arc;

use filegrid_journal::sim::Faults;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::machine::MemoryMachine;
use crate::log::disk::sim::SimDisk;
use crate::log::{Log, LogOptions};
use crate::raft::applier::{Applier, OpenraftAdapter};
use crate::raft::log_store::LogStore;
use crate::raft::type_config::Types;

struct Builder;

impl StoreBuilder<Types, LogStore, OpenraftAdapter> for Builder {
    async fn build(&self) -> Result<((), LogStore, OpenraftAdapter), StorageError<Types>> {
        let options = LogOptions {
            member: 0,
            segment_bytes: 64 << 10,
            batch_max_bytes: 16 << 10,
            cache_max_bytes: 64 << 10,
        };
        let disk = Arc::new(SimDisk::new(0, Faults::default()));
        let (log, writer) = Log::open(disk, PathBuf::from("/log"), options).unwrap();
        std::thread::spawn(move || writer.run());
        let applier = Applier::new(Arc::new(MemoryMachine::default()));
        // The suite purges entries that it never applies, which a running member does not.
        applier.set_persisted(u64::MAX);
        let store = LogStore::new(log, Arc::clone(&applier));
        Ok(((), store, OpenraftAdapter::new(applier).unwrap()))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_store_is_what_openraft_expects() {
    Suite::test_all(Builder).await.unwrap();
}
