//! Adapter between openraft and the Raft log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};

use super::applier::Applier;
use super::type_config::{
    Entry, Id, Types, Vote, entry_id, entry_of_record, entry_to_record, log_id, vote_of_record,
    vote_to_record,
};
use crate::blocking::spawn_blocking;
use crate::limits::APPEND_MAX_BYTES;
use crate::log::{Log, LogError, WriteCallback};

/// The log, and the state machine that must be synced before a purge.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: Log,
    applier: Arc<Applier>,
}

impl LogStore {
    pub(crate) fn new(log: Log, applier: Arc<Applier>) -> Self {
        Self { log, applier }
    }

    /// Empties the log if it does not continue the applied state. Call it before openraft reads the log.
    ///
    /// A crash after the installation of a snapshot leaves the entries that the snapshot has replaced. openraft
    /// would keep those beyond the snapshot, although they conflict with it.
    pub(crate) async fn align_with(&mut self, applied: Id) -> io::Result<()> {
        let id = entry_id(&applied);
        let has_entry = self.log.id(id.index) == Some(id) || self.log.state().purged >= Some(id);
        if has_entry && self.log.last() >= Some(id) {
            return Ok(());
        }
        self.log.truncate(applied.index).map_err(io::Error::other)?;
        self.purge(applied).await
    }

    async fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<Entry>> {
        let entries = match self.log.read_cached(start, end, max_bytes) {
            Some(entries) => entries,
            None => {
                let log = self.log.clone();
                spawn_blocking(move || log.read(start, end, max_bytes))
                    .await
                    .map_err(io::Error::other)?
                    .map_err(io::Error::other)?
            }
        };
        let readable: Option<Vec<_>> = entries.into_iter().map(entry_of_record).collect();
        readable.ok_or_else(|| io::Error::other("cannot decode the members in an entry"))
    }

    /// Appends entries and waits until they are durable.
    pub(crate) async fn write(&self, entries: impl IntoIterator<Item = Entry>) -> io::Result<()> {
        let entries = entries.into_iter().map(entry_to_record).collect();
        durable(|done| self.log.append(entries, done)).await
    }
}

/// Begins a write and waits until it is durable.
async fn durable(begin: impl FnOnce(WriteCallback) -> Result<(), LogError>) -> io::Result<()> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // An error means that the caller has stopped waiting.
    begin(Box::new(move |result| drop(sender.send(result)))).map_err(io::Error::other)?;
    receiver
        .await
        .unwrap_or(Err(LogError::Closed))
        .map_err(io::Error::other)
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.state().vote.map(vote_of_record))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.read(start, end, APPEND_MAX_BYTES).await?;
        // Some entries were purged meanwhile. Return none rather than a gap; the leader tries again.
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            entries.clear();
        }
        Ok(entries)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState {
            last_purged_log_id: self.log.state().purged.map(log_id),
            last_log_id: self.log.last().map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = vote_to_record(vote);
        durable(|done| self.log.vote(vote, done)).await
    }

    async fn save_committed(&mut self, committed: Option<Id>) -> io::Result<()> {
        self.log.set_committed(committed.as_ref().map(entry_id));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<Id>> {
        Ok(self.log.state().committed.map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // openraft replicates and applies entries as soon as this returns, so they must be durable by then. After a
        // rollback to openraft 0.9, a leader continues in its term and would reuse the ID of an entry that it has lost.
        // Waiting also stops the heartbeats of a leader whose disk hangs, so that the others replace it.
        self.write(entries).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<Id>) -> io::Result<()> {
        self.log.truncate(last.next_index()).map_err(io::Error::other)
    }

    async fn purge(&mut self, upto: Id) -> io::Result<()> {
        // openraft takes the rows that it finds at its start for a durable snapshot, although they may not be synced.
        // A crash after the purge would leave neither the entries nor their result.
        if !self.applier.persist_upto(upto.index).await? {
            // The state machine has failed. openraft stops with that error, which names the cause.
            return Ok(());
        }
        durable(|done| self.log.purge(entry_id(&upto), done)).await
    }
}
