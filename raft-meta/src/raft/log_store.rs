//! Adapter between openraft and the Raft log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{
    AnyError, Entry, LogId, LogState, OptionalSend, RaftLogReader, StorageError, StorageIOError, Vote,
};

use super::applier::Applier;
use super::type_config::{
    Types, entry_id, entry_of_record, entry_to_record, log_id, vote_of_record, vote_to_record,
};
use crate::blocking::spawn_blocking;
use crate::limits::APPEND_MAX_BYTES;
use crate::log::{Log, LogError, WriteCallback};

type Failure = StorageError<u64>;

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
    pub(crate) async fn align_with(&mut self, applied: LogId<u64>) -> Result<(), Failure> {
        let id = entry_id(&applied);
        let has_entry = self.log.id(id.index) == Some(id) || self.log.state().purged >= Some(id);
        if has_entry && self.log.last() >= Some(id) {
            return Ok(());
        }
        self.truncate(applied).await?;
        self.purge(applied).await
    }

    async fn read(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry<Types>>, Failure> {
        let entries = match self.log.read_cached(start, end, max_bytes) {
            Some(entries) => entries,
            None => {
                let log = self.log.clone();
                spawn_blocking(move || log.read(start, end, max_bytes))
                    .await
                    .map_err(|error| StorageIOError::read_logs(AnyError::new(&error)))?
                    .map_err(|error| StorageIOError::read_logs(AnyError::new(&error)))?
            }
        };
        let readable: Option<Vec<_>> = entries.into_iter().map(entry_of_record).collect();
        let unreadable =
            || StorageIOError::read_logs(AnyError::error("cannot decode the members in an entry"));
        Ok(readable.ok_or_else(unreadable)?)
    }
}

fn write_failed(error: LogError) -> Failure {
    StorageIOError::write_logs(AnyError::new(&error)).into()
}

/// Begins a write and waits until it is durable.
async fn durable(begin: impl FnOnce(WriteCallback) -> Result<(), LogError>) -> Result<(), LogError> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // An error means that the caller has stopped waiting.
    begin(Box::new(move |result| drop(sender.send(result))))?;
    receiver.await.unwrap_or(Err(LogError::Closed))
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry<Types>>, Failure> {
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

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry<Types>>, Failure> {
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

    async fn get_log_state(&mut self) -> Result<LogState<Types>, Failure> {
        Ok(LogState {
            last_purged_log_id: self.log.state().purged.map(log_id),
            last_log_id: self.log.last().map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> Result<(), Failure> {
        let vote = vote_to_record(vote);
        durable(|done| self.log.vote(vote, done))
            .await
            .map_err(|error| StorageIOError::write_vote(AnyError::new(&error)).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<u64>>, Failure> {
        Ok(self.log.state().vote.map(vote_of_record))
    }

    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> Result<(), Failure> {
        self.log.set_committed(committed.as_ref().map(entry_id));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<u64>>, Failure> {
        Ok(self.log.state().committed.map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), Failure>
    where
        I: IntoIterator<Item = Entry<Types>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(entry_to_record).collect();
        let done: WriteCallback =
            Box::new(move |result| callback.log_io_completed(result.map_err(io::Error::other)));
        self.log.append(entries, done).map_err(write_failed)
    }

    async fn truncate(&mut self, since: LogId<u64>) -> Result<(), Failure> {
        self.log.truncate(since.index).map_err(write_failed)
    }

    async fn purge(&mut self, upto: LogId<u64>) -> Result<(), Failure> {
        // openraft purges for a snapshot without waiting for its installation. A crash in between would leave
        // neither the entries nor their result.
        if !self.applier.persist_upto(upto.index).await? {
            // The state machine has failed. openraft stops with that error, which names the cause.
            return Ok(());
        }
        durable(|done| self.log.purge(entry_id(&upto), done))
            .await
            .map_err(write_failed)
    }
}
