//! Writes the rows in which consumers of events keep their state.

use std::ops::ControlFlow;

use filegrid_base::trusted_clock::TrustedTime;
use filegrid_base::uring;
use filegrid_tree::AssociationId;
use futures::channel::oneshot;

use super::apply::Applier;
use super::queue::Queued;
use super::rules::{idempotency, shares};
use super::transaction::Transaction;
use super::{Committer, KeyUse};
use crate::log::{NewRecord, RecordKind, WritePriority};
use crate::{Consumer, DownloadCount, StoreError, log_of};

/// A row of a consumer of events, with its new value, or `None` to remove it.
pub(super) type ConsumerRow = (Vec<u8>, Option<Vec<u8>>);

impl Committer {
    /// Writes rows of consumers. Returns when they are durable and applied.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced.
    pub async fn write_consumer_rows(&self, rows: Vec<ConsumerRow>) -> Result<(), StoreError> {
        let applied = self.when_ready(|| self.append_consumer_rows(rows.clone())).await;
        if applied.is_err() {
            // A full log still takes deletes, and `EventLog::wait_for_writes` must not pass those.
            self.wait_applied(self.sequence.get()).await;
        }
        applied?.await.map_err(|_| StoreError::Fenced)
    }

    /// Appends rows of consumers to the current batch, and queues them. The receiver gets the end.
    pub(super) fn append_consumer_rows(
        &self,
        rows: Vec<ConsumerRow>,
    ) -> Result<oneshot::Receiver<()>, StoreError> {
        self.check_writable(WritePriority::Change)?;
        rows.iter().try_for_each(|(key, _)| self.check_open_row(key))?;
        let payloads: Vec<_> = rows.iter().map(encode_row).collect();
        let records = payloads
            .iter()
            .map(|row| NewRecord::new(RecordKind::Consumer, row));
        let records: Vec<_> = records.collect();
        let appended = self.log.append(&records, WritePriority::Change)?;
        for (key, value) in &rows {
            self.anchors.borrow_mut().note_row(key, value.as_deref());
        }
        let (done, applied) = oneshot::channel();
        self.queue
            .push(appended.batch, Queued::ConsumerRows { rows, done });
        Ok(applied)
    }

    /// Runs rules in a transaction, and waits until its rows are durable and applied.
    ///
    /// Returns false without rows.
    async fn transact(
        &self,
        rules: impl Fn(&mut Transaction<'_>) -> Result<(), StoreError>,
    ) -> Result<bool, StoreError> {
        let append = || {
            let mut transaction = self.begin();
            rules(&mut transaction)?;
            let rows = transaction.into_rows();
            (!rows.is_empty())
                .then(|| self.append_consumer_rows(rows))
                .transpose()
        };
        match self.when_ready(append).await? {
            Some(applied) => applied.await.map(|()| true).map_err(|_| StoreError::Fenced),
            None => Ok(false),
        }
    }

    /// Counts a download by a share link, or takes one back. Returns when that is durable.
    ///
    /// # Errors
    ///
    /// See [`Store::count_download`](crate::Store::count_download).
    pub async fn count_download(
        &self,
        association: AssociationId,
        id: String,
        count: DownloadCount,
    ) -> Result<(), StoreError> {
        let counted =
            self.transact(|transaction| shares::count_download(transaction, association, &id, count));
        counted.await.map(drop)
    }

    /// Uses up a key without an upload. Returns when that is durable and applied.
    pub(crate) async fn close_key(&self, used: &KeyUse) -> Result<(), StoreError> {
        let closed = self.transact(|transaction| {
            idempotency::check_unused(transaction, Some(used))?;
            idempotency::use_up(transaction, used, None, None)
        });
        closed.await.map(drop)
    }

    /// Removes the idempotency keys that have expired at `now`, of one association or of all in this log.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read, or the log is full or fenced.
    pub async fn expire_keys(&self, only: Option<AssociationId>, now: TrustedTime) -> Result<(), StoreError> {
        let kind = Consumer::KeyOwner;
        let (mut from, to) = only.map_or_else(|| kind.range(), |one| kind.range_of(one));
        loop {
            let mut next = None;
            self.rows.snapshot().scan(&from, &to, &mut |key, _| {
                next = Some(key.to_vec());
                ControlFlow::Break(())
            })?;
            let Some(row) = next else { return Ok(()) };
            let owner = row.get(kind.prefix_bytes()..).unwrap_or_default();
            let is_own = || AssociationId::split_from(owner).is_some_and(|(one, _)| self.owns(one));
            let step = |transaction: &mut Transaction<'_>| {
                if is_own() {
                    idempotency::expire(transaction, owner, now)
                } else {
                    Ok(())
                }
            };
            while self.transact(step).await? {}
            from = [row.as_slice(), &[0]].concat();
            uring::yield_now().await;
        }
    }

    /// Removes the rows of links that nobody could use any more.
    ///
    /// Reads a limited number after `cursor`, and sets that to the last one, or clears it at the end.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub fn forget_links(&self, cursor: &mut Vec<u8>, now_ms: i64) -> Result<(), StoreError> {
        let is_over = |value: &[u8]| value.try_into().map_or(0, i64::from_le_bytes) <= now_ms;
        self.forget_consumer_rows(Consumer::EndedLink, cursor, &is_over)
    }

    /// Removes rows of consumers if `is_over` returns true for their value.
    ///
    /// The association must follow the letter of `consumer` in their keys. Reads a limited number after `cursor`, and
    /// sets that to the last one, or clears it at the end.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub fn forget_consumer_rows(
        &self,
        consumer: Consumer,
        cursor: &mut Vec<u8>,
        is_over: &dyn Fn(&[u8]) -> bool,
    ) -> Result<(), StoreError> {
        let is_own = |key: &[u8]| {
            let association = key.get(2..).and_then(AssociationId::split_from);
            association.is_some_and(|(association, _)| log_of(association, self.logs) == self.number)
        };
        self.remove_rows(consumer.range(), cursor, &|key, value| {
            is_own(key) && is_over(value)
        })
    }
}

/// Encodes the record of a row.
///
/// # Layout
///
/// Length of the key (2, little endian), key, 1 if there is a value or 0 (1), value.
pub(super) fn encode_row((key, value): &ConsumerRow) -> Vec<u8> {
    let mut out = u16::try_from(key.len())
        .unwrap_or(u16::MAX)
        .to_le_bytes()
        .to_vec();
    out.extend_from_slice(key);
    out.push(u8::from(value.is_some()));
    out.extend_from_slice(value.as_deref().unwrap_or_default());
    out
}

/// Decodes such a record; `None` if it is invalid.
pub(super) fn decode_row(payload: &[u8]) -> Option<ConsumerRow> {
    let (length, rest) = payload.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
    let (has_value, value) = rest.split_first()?;
    Some((key.to_vec(), (*has_value == 1).then(|| value.to_vec())))
}

impl Applier<'_> {
    /// Applies rows of a consumer.
    pub(super) fn consumer_row(&mut self, (key, value): &ConsumerRow) {
        self.out.entries.push((key.clone(), value.clone()));
    }
}
