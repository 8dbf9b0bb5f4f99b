//! Changed rows of a job, which are written to the log together.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_store::{EventLog, StoreError};
use filegrid_tree::AssociationId;
use futures::future::{BoxFuture, pending};
use tokio::time::{sleep, timeout};

/// Bytes of changed rows at which a job must wait until they are written.
const UNWRITTEN_MAX_BYTES: usize = 1 << 20;
/// Pause after a failed write, for example because the disk is full.
const WRITE_RETRY: Duration = Duration::from_secs(1);
/// Time that a stop waits for the log.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keys with their new values, or `None` to remove the row.
type ChangedRows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Buffers changed rows of an association. Reads see them at once.
pub struct RowBuffer {
    events: EventLog,
    association: AssociationId,
    changed: ChangedRows,
    changed_bytes: usize,
    /// Rows that are being written.
    writing: ChangedRows,
    writing_bytes: usize,
    write: Option<BoxFuture<'static, Result<(), StoreError>>>,
}

impl RowBuffer {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new(events: &EventLog, association: AssociationId) -> Self {
        Self {
            events: events.clone(),
            association,
            write: None,
            changed: ChangedRows::new(),
            changed_bytes: 0,
            writing: ChangedRows::new(),
            writing_bytes: 0,
        }
    }

    /// Returns a row.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        if let Some(value) = self.changed.get(key).or_else(|| self.writing.get(key)) {
            return Ok(value.clone());
        }
        let mut value = None;
        self.events
            .view()
            .get(key, &mut |bytes| value = Some(bytes.to_vec()))?;
        Ok(value)
    }

    /// Sets a row.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.insert(key, Some(value));
    }

    /// Removes a row. One that was never written leaves no trace in the log.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn remove(&mut self, key: Vec<u8>) -> Result<(), Error> {
        if let Some(value) = self.changed.remove(&key) {
            self.changed_bytes -= row_bytes(&key, value.as_deref());
        }
        if self.get(&key)?.is_some() {
            self.insert(key, None);
        }
        Ok(())
    }

    fn insert(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.changed_bytes += row_bytes(&key, value.as_deref());
        let bytes = key.len();
        if let Some(old) = self.changed.insert(key, value) {
            self.changed_bytes -= bytes + old.map_or(0, |old| old.len());
        }
    }

    /// Returns the bytes of the rows that are not being written yet.
    #[must_use]
    pub fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Returns the bytes of all rows in memory.
    #[must_use]
    pub fn unwritten_bytes(&self) -> usize {
        self.changed_bytes + self.writing_bytes
    }

    /// Returns true if so many rows wait that the job must change no further ones.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.changed_bytes >= UNWRITTEN_MAX_BYTES
    }

    /// Returns true if the present value of a row is written.
    #[must_use]
    pub fn is_row_written(&self, key: &[u8]) -> bool {
        !self.changed.contains_key(key) && !self.writing.contains_key(key)
    }

    /// Returns the unwritten rows from `from` up to but excluding `to`; `None` for removed ones.
    #[must_use]
    pub fn unwritten(&self, from: &[u8], to: &[u8]) -> BTreeMap<&[u8], Option<&[u8]>> {
        let range = (Bound::Included(from), Bound::Excluded(to));
        let mut unwritten = BTreeMap::new();
        for rows in [&self.writing, &self.changed] {
            let rows = rows.range::<[u8], _>(range);
            unwritten.extend(rows.map(|(key, value)| (key.as_slice(), value.as_deref())));
        }
        unwritten
    }

    /// Returns true if all rows are written.
    #[must_use]
    pub fn is_written(&self) -> bool {
        self.changed.is_empty() && self.writing.is_empty()
    }

    /// Returns true until [`RowBuffer::written`] has returned the result of the last write.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.write.is_some()
    }

    /// Begins to write the next rows in the order of their keys, until they have `max_bytes`.
    ///
    /// Returns false during another write, and if no row has changed.
    pub fn begin_write(&mut self, max_bytes: usize) -> bool {
        let rows = self.take(max_bytes);
        if rows.is_empty() {
            return false;
        }
        let (events, association) = (self.events.clone(), self.association);
        self.write = Some(Box::pin(async move {
            let result = events.write(association, rows).await;
            if result.is_err() {
                sleep(WRITE_RETRY).await;
            }
            result
        }));
        true
    }

    /// Drives the write to its end, and never returns without one. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// If the log is full or fenced. The next write repeats the rows.
    pub async fn written(&mut self) -> Result<(), Error> {
        let Some(write) = &mut self.write else {
            return pending().await;
        };
        let result = write.await;
        self.write = None;
        self.finish(result.is_ok());
        Ok(result?)
    }

    /// Writes all rows before a stop, as far as the log accepts them.
    ///
    /// The next start repeats the work of the others.
    pub async fn flush(&mut self, max_bytes: usize) {
        let writes = async {
            while (self.is_writing() || self.begin_write(max_bytes)) && self.written().await.is_ok() {}
        };
        let _ = timeout(LAST_WRITE_TIMEOUT, writes).await;
    }

    fn take(&mut self, max_bytes: usize) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        if !self.writing.is_empty() {
            return Vec::new();
        }
        let mut bytes = 0;
        while bytes < max_bytes
            && let Some((key, value)) = self.changed.pop_first()
        {
            bytes += row_bytes(&key, value.as_deref());
            self.writing.insert(key, value);
        }
        self.changed_bytes -= bytes;
        self.writing_bytes = bytes;
        self.writing.clone().into_iter().collect()
    }

    fn finish(&mut self, is_written: bool) {
        self.writing_bytes = 0;
        for (key, value) in std::mem::take(&mut self.writing) {
            if !is_written && !self.changed.contains_key(&key) {
                self.insert(key, value);
            }
        }
    }
}

fn row_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    key.len() + value.map_or(0, <[u8]>::len)
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};

    use super::*;

    fn buffer(store: &MemoryStore) -> RowBuffer {
        RowBuffer::new(&EventLog::without_log(store.clone()), AssociationId::NIL)
    }

    #[test]
    fn rows_are_written_in_order_and_read_at_once() {
        let store = MemoryStore::default();
        let mut rows = buffer(&store);
        for number in 0_u16..1000 {
            rows.put(number.to_be_bytes().to_vec(), vec![7; 1000]);
        }
        let (mut written, last) = (Vec::new(), 999_u16.to_be_bytes());
        loop {
            let entries = rows.take(256 << 10);
            if entries.is_empty() {
                break;
            }
            assert!(entries.len() < 300);
            assert!(rows.take(1).is_empty(), "one write at a time");
            assert_eq!(rows.get(&last).unwrap(), Some(vec![7; 1000]));
            assert!(!rows.is_row_written(&entries[0].0));
            written.extend(entries.iter().map(|(key, _)| key.clone()));
            store.write(KvBatch { entries }).unwrap();
            rows.finish(true);
        }
        assert!(rows.is_written() && rows.is_row_written(&last) && rows.changed_bytes() == 0);
        assert!(written.is_sorted() && written.len() == 1000);
        assert_eq!(rows.get(&last).unwrap(), Some(vec![7; 1000]));
    }

    #[test]
    fn a_failed_write_is_repeated_without_older_values() {
        let mut rows = buffer(&MemoryStore::default());
        rows.put(vec![1], vec![1]);
        rows.put(vec![2], vec![1]);
        rows.take(usize::MAX);
        rows.put(vec![2], vec![2]);
        rows.finish(false);
        let again = rows.take(usize::MAX);
        assert_eq!(again, [(vec![1], Some(vec![1])), (vec![2], Some(vec![2]))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_the_log_refuses_keeps_its_rows() {
        let mut rows = buffer(&MemoryStore::default());
        rows.put(vec![1], vec![1]);
        assert!(rows.begin_write(1) && !rows.begin_write(1) && rows.is_writing());
        assert!(rows.written().await.is_err());
        rows.flush(1).await;
        assert!(!rows.is_writing() && !rows.is_row_written(&[1]));
    }

    #[test]
    fn too_many_unwritten_rows_are_noticed() {
        let mut rows = buffer(&MemoryStore::default());
        for _ in 0..100 {
            rows.put(vec![1], vec![0; UNWRITTEN_MAX_BYTES / 16]);
        }
        assert!(!rows.is_full());
        for number in 0..17 {
            rows.put(vec![number], vec![0; UNWRITTEN_MAX_BYTES / 16]);
        }
        assert!(rows.is_full());
    }

    #[test]
    fn unwritten_rows_have_their_last_values() {
        let mut rows = buffer(&MemoryStore::default());
        rows.put(vec![1], vec![1]);
        rows.put(vec![2], vec![1]);
        rows.take(usize::MAX);
        rows.put(vec![2], vec![2]);
        rows.put(vec![4], vec![1]);
        let unwritten: Vec<_> = rows.unwritten(&[1], &[4]).into_iter().collect();
        let expected: [(&[u8], Option<&[u8]>); 2] = [(&[1], Some(&[1])), (&[2], Some(&[2]))];
        assert_eq!(unwritten, expected);
    }

    #[test]
    fn a_row_that_was_never_written_is_not_removed() {
        let store = MemoryStore::default();
        let mut rows = buffer(&store);
        rows.put(vec![1], vec![1]);
        rows.remove(vec![1]).unwrap();
        assert!(rows.is_written());
        rows.put(vec![1], vec![1]);
        let entries = rows.take(usize::MAX);
        store.write(KvBatch { entries }).unwrap();
        rows.remove(vec![1]).unwrap();
        rows.finish(true);
        assert_eq!(rows.get(&[1]).unwrap(), None);
        assert_eq!(rows.take(usize::MAX), [(vec![1], None)]);
    }
}
