//! Numbers activities, and appends them to the tail of their stream.

use filegrid_base::history::{Record, split_records};
use filegrid_tree::AssociationId;
use futures::channel::oneshot;

use super::Committer;
use super::consumer_rows::ConsumerRow;
use super::events::EventState;
use super::transaction::Transaction;
use crate::history::chunk::{Chunk, Span};
use crate::history::stream::StreamId;
use crate::{EventStream, StoreError};

/// Number of the last activity of an association, and the latest time of any.
pub(super) type ActivityEnd = (u64, i64);

impl Committer {
    /// Stores activities in one batch with rows of consumers. Returns when they are durable and applied.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced, or the association moves.
    pub(crate) async fn write_activities(
        &self,
        association: AssociationId,
        records: &[u8],
        rows: &[ConsumerRow],
    ) -> Result<(), StoreError> {
        let applied = self.when_ready(|| self.append_activities(association, records, rows));
        applied.await?.await.map_err(|_| StoreError::Fenced)?;
        self.announce_activities(association);
        Ok(())
    }

    /// Wakes those who wait for applied activities.
    pub(super) fn announce_activities(&self, association: AssociationId) {
        self.event_state.borrow_mut().grown.insert(association);
        self.event_signal.notify(association);
    }

    fn append_activities(
        &self,
        association: AssociationId,
        records: &[u8],
        rows: &[ConsumerRow],
    ) -> Result<oneshot::Receiver<()>, StoreError> {
        let mut transaction = self.begin();
        transaction.put(rows.iter().cloned());
        let end = put_activities(&mut transaction, &self.event_state.borrow(), association, records)?;
        let applied = self.append_consumer_rows(transaction.into_rows())?;
        self.note_activities(association, end);
        Ok(applied)
    }

    /// Notes that the rows of activities are appended.
    pub(super) fn note_activities(&self, association: AssociationId, end: ActivityEnd) {
        self.event_state
            .borrow_mut()
            .last_activities
            .insert(association, end);
    }
}

/// Numbers activities, and puts their rows.
pub(super) fn put_activities(
    transaction: &mut Transaction<'_>,
    events: &EventState,
    association: AssociationId,
    records: &[u8],
) -> Result<ActivityEnd, StoreError> {
    let stream = StreamId(association, EventStream::Activities);
    let (last, peak_ms) = match events.last_activities.get(&association) {
        Some(known) => *known,
        // An association with queued activities is always known.
        None => (
            stream.last(transaction.stored())?,
            Span::peak_of(transaction.stored(), stream)?,
        ),
    };
    let mut chunk = Chunk::new(last + 1, peak_ms);
    let mut records = split_records(records).peekable();
    while let Some(bytes) = records.next() {
        let invalid = || StoreError::Bug("cannot store an activity: its record is invalid".to_owned());
        chunk.push(Record::decode(bytes).ok_or_else(invalid)?.time_ms, |out| {
            out.extend_from_slice(bytes)
        });
        if chunk.is_full() || records.peek().is_none() {
            let (key, value) = chunk.tail_row(stream);
            transaction.put([(key, Some(value))]);
            chunk = Chunk::new(chunk.span.last + 1, chunk.span.peak_ms);
        }
    }
    // Each write of this row causes a round of the backup.
    if chunk.span.last != last {
        transaction.put([(stream.last_key(), Some(chunk.span.last.to_le_bytes().to_vec()))]);
    }
    Ok((chunk.span.last, chunk.span.peak_ms))
}
