//! The log and the state machine agree after a crash at any step of installing a snapshot.

use std::future::ready;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::Transport;
use filegrid_journal::sim::Faults;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use tokio::time::{sleep, timeout};

use super::machine::MemoryMachine;
use super::net::{SharedNet, SimConnections};
use super::play::play;
use crate::log::disk::sim::SimDisk;
use crate::log::record::{Entry, EntryId, EntryKind, Vote};
use crate::log::{Log, LogOptions};
use crate::raft::applier::{Applier, OpenraftAdapter};
use crate::raft::log_store::LogStore;
use crate::raft::snapshot::SnapshotData;
use crate::raft::type_config::{SnapshotMeta, log_id};
use crate::raft::{Member, MemberOptions};

const SECOND: Duration = Duration::from_secs(1);

fn id(term: u64, index: u64) -> EntryId {
    EntryId {
        term,
        leader: 2,
        index,
    }
}

fn open(disk: &SimDisk) -> Log {
    let options = LogOptions {
        member: 1,
        segment_bytes: 64 << 10,
        batch_max_bytes: 16 << 10,
        cache_max_bytes: 64 << 10,
    };
    let (log, writer) = Log::open(Arc::new(disk.clone()), PathBuf::from("/log"), options).unwrap();
    tokio::spawn(writer.run_in_task(|| ready(())));
    log
}

/// Returns a disk with the entries 0 to `last`, and the log on it.
async fn filled(last: EntryId) -> (SimDisk, Log) {
    let disk = SimDisk::new(1, Faults::default());
    let log = open(&disk);
    let vote = Vote {
        term: 9,
        member: 2,
        granted: true,
    };
    log.vote(vote, Box::new(Result::unwrap)).unwrap();
    let blank = |index| Entry {
        id: EntryId { index, ..last },
        kind: EntryKind::Blank,
        payload: Bytes::new(),
    };
    let entries = (0..=last.index).map(blank).collect();
    log.append(entries, Box::new(Result::unwrap)).unwrap();
    sleep(SECOND).await;
    (disk, log)
}

fn adapters(log: &Log, machine: &MemoryMachine) -> (LogStore, OpenraftAdapter) {
    let applier = Applier::new(Arc::new(machine.clone()));
    let store = LogStore::new(log.clone(), Arc::clone(&applier));
    (store, OpenraftAdapter::new(applier).unwrap())
}

async fn install(state: &mut OpenraftAdapter, last: EntryId) {
    let meta = SnapshotMeta {
        last_log_id: Some(log_id(last)),
        ..SnapshotMeta::default()
    };
    let rows = SnapshotData::Incoming(state.begin_receiving_snapshot().await.unwrap());
    state.install_snapshot(&meta, rows).await.unwrap();
}

#[test]
fn a_purge_waits_for_its_snapshot() {
    play(0, async {
        let (_, log) = filled(id(1, 10)).await;
        let (mut store, mut state) = adapters(&log, &MemoryMachine::default());
        let mut purge = pin!(store.purge(log_id(id(2, 20))));
        assert!(timeout(SECOND, &mut purge).await.is_err());
        assert_eq!(log.state().purged, None);
        install(&mut state, id(2, 20)).await;
        timeout(SECOND, purge).await.unwrap().unwrap();
        assert_eq!(log.state().purged, Some(id(2, 20)));
    });
}

#[test]
fn a_purge_removes_nothing_if_the_state_machine_stops() {
    play(0, async {
        let (_, log) = filled(id(1, 10)).await;
        let (mut store, state) = adapters(&log, &MemoryMachine::default());
        let mut purge = pin!(store.purge(log_id(id(2, 20))));
        assert!(timeout(SECOND, &mut purge).await.is_err());
        drop(state);
        timeout(SECOND, purge).await.unwrap().unwrap();
        assert_eq!(log.state().purged, None);
    });
}

#[test]
fn a_start_removes_the_entries_that_a_snapshot_has_replaced() {
    let snapshot = id(2, 20);
    for (last, expected) in [
        (id(1, 10), snapshot),
        (id(1, 30), snapshot),
        (id(3, 10), snapshot),
        (id(3, 30), snapshot),
        (id(2, 30), id(2, 30)),
    ] {
        play(0, async {
            let (disk, log) = filled(last).await;
            let machine = MemoryMachine::default();
            install(&mut adapters(&log, &machine).1, snapshot).await;
            let disk = disk.power_cycle(Faults::default());
            let log = open(&disk);
            let options = MemberOptions {
                id: 1,
                ..MemberOptions::default()
            };
            let new_transport =
                || -> Arc<dyn Transport> { Arc::new(SimConnections::new(1, &SharedNet::new(0))) };
            let member = Member::start(options, log.clone(), Arc::new(machine), new_transport).await;
            member.unwrap().stop().await;
            assert_eq!(log.last(), Some(expected), "the log ended with {last:?}");
            let log = open(&disk.power_cycle(Faults::default()));
            assert_eq!(log.last(), Some(expected), "the log ended with {last:?}");
        });
    }
}
