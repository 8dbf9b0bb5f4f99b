//! Writes the rows in which consumers of events keep their state.

use super::Committer;
use super::apply::Applier;
use super::queue::Queued;
use crate::StoreError;
use crate::log::{NewRecord, RecordKind, WritePriority};
use futures::channel::oneshot;

/// A row of a consumer of events, with its new value, or `None` to remove it.
pub(super) type ConsumerRow = (Vec<u8>, Option<Vec<u8>>);

impl Committer {
    /// Writes rows of consumers. Returns when they are durable and applied.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced.
    pub async fn write_consumer_rows(&self, rows: Vec<ConsumerRow>) -> Result<(), StoreError> {
        let applied = self.when_ready(|| self.append_consumer_rows(&rows)).await;
        if applied.is_err() {
            // A full log still takes deletes, and `EventLog::wait_for_writes` must not pass those.
            self.wait_applied(self.sequence.get()).await;
        }
        applied?.await.map_err(|_| StoreError::Fenced)
    }

    /// Appends rows of consumers to the current batch, and queues them. The receiver gets the end.
    pub(super) fn append_consumer_rows(
        &self,
        rows: &[ConsumerRow],
    ) -> Result<oneshot::Receiver<()>, StoreError> {
        self.check_writable(WritePriority::Change)?;
        rows.iter().try_for_each(|(key, _)| self.check_open_row(key))?;
        let payloads: Vec<_> = rows.iter().map(encode_row).collect();
        let records = payloads
            .iter()
            .map(|row| NewRecord::new(RecordKind::Consumer, row));
        let records: Vec<_> = records.collect();
        let appended = self.log.append(&records, WritePriority::Change)?;
        for (key, value) in rows {
            self.anchors.borrow_mut().note_row(key, value.as_deref());
        }
        let (done, applied) = oneshot::channel();
        let queued = Queued::ConsumerRows {
            rows: rows.to_vec(),
            done,
        };
        self.queue.borrow_mut().push_back((appended.batch, queued));
        Ok(applied)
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
