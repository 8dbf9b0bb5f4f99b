//! Changed rows of the webhooks, by the log to which they are written.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_files::events::{RowBuffer, RowSnapshot};
use filegrid_store::log_of;
use filegrid_tree::AssociationId;

use super::rows::WebhookKey;

/// Rows written together: one batch of the log, so that uploads do not wait for long.
pub(super) const WRITE_MAX_BYTES: usize = 256 << 10;
/// Changed rows of a log that wait to be written. Beyond, its webhooks wait.
const UNWRITTEN_MAX_BYTES: usize = 16 << 20;

/// Rows to write to a log.
#[derive(Debug)]
pub(super) struct RowWrite {
    /// Number of the log.
    pub log: u8,
    /// One of the associations of the log.
    pub association: AssociationId,
    pub rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// Buffers changed rows of all logs. Reads see them at once.
pub(super) struct RowBuffers(Vec<LogRows>);

/// Changed rows of a log.
struct LogRows {
    association: AssociationId,
    rows: RowBuffer,
}

impl RowBuffers {
    /// Creates the buffers of a node with so many logs.
    pub(super) fn new(snapshot: &RowSnapshot, logs: u8) -> Self {
        let log = |_| LogRows {
            association: AssociationId::NIL,
            rows: RowBuffer::new(Arc::clone(snapshot)),
        };
        Self((0..logs.max(1)).map(log).collect())
    }

    fn log(&self, webhook: WebhookKey) -> usize {
        let logs = u8::try_from(self.0.len()).unwrap_or(u8::MAX);
        usize::from(log_of(webhook.association, logs))
    }

    fn rows_mut(&mut self, webhook: WebhookKey) -> Option<&mut RowBuffer> {
        let log = self.log(webhook);
        let log = self.0.get_mut(log)?;
        log.association = webhook.association;
        Some(&mut log.rows)
    }

    /// Returns a row of a webhook.
    pub(super) fn get(&self, webhook: WebhookKey, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let log = self.0.get(self.log(webhook));
        log.map_or(Ok(None), |log| log.rows.get(key))
    }

    /// Sets a row of a webhook.
    pub(super) fn put(&mut self, webhook: WebhookKey, key: Vec<u8>, value: Vec<u8>) {
        if let Some(rows) = self.rows_mut(webhook) {
            rows.put(key, value);
        }
    }

    /// Removes a row of a webhook. One that was never written leaves no trace in the log.
    pub(super) fn remove(&mut self, webhook: WebhookKey, key: Vec<u8>) -> Result<(), Error> {
        self.rows_mut(webhook).map_or(Ok(()), |rows| rows.remove(key))
    }

    /// Returns true if too many rows of the webhook's log are not written, so that its webhooks must wait.
    pub(super) fn is_full(&self, webhook: WebhookKey) -> bool {
        let log = self.0.get(self.log(webhook));
        log.is_some_and(|log| log.rows.changed_bytes() > UNWRITTEN_MAX_BYTES)
    }

    /// Returns true if all rows are written.
    pub(super) fn is_written(&self) -> bool {
        self.0.iter().all(|log| log.rows.is_written())
    }

    /// Takes the next rows of each log, in the order of their keys.
    ///
    /// Skips logs with less than `min_bytes`, and those with a running write.
    pub(super) fn take(&mut self, min_bytes: usize) -> Vec<RowWrite> {
        let mut writes = Vec::new();
        for (log, LogRows { association, rows }) in (0..).zip(&mut self.0) {
            if rows.changed_bytes() < min_bytes {
                continue;
            }
            let rows = rows.take(WRITE_MAX_BYTES);
            if !rows.is_empty() {
                writes.push(RowWrite {
                    log,
                    association: *association,
                    rows,
                });
            }
        }
        writes
    }

    /// Ends the write of a log. If it has failed, its rows are written again.
    pub(super) fn finish(&mut self, log: u8, is_written: bool) {
        if let Some(log) = self.0.get_mut(usize::from(log)) {
            log.rows.finish(is_written);
        }
    }
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
    use uuid::Uuid;

    use super::*;

    const WEBHOOK: WebhookKey = WebhookKey {
        association: AssociationId::from_u128(1),
        id: Uuid::from_u128(2),
    };

    fn buffers(store: &MemoryStore) -> RowBuffers {
        let store = store.clone();
        let snapshot: RowSnapshot = Arc::new(move || store.snapshot());
        RowBuffers::new(&snapshot, 1)
    }

    #[test]
    fn the_progress_is_written_last() {
        let store = MemoryStore::default();
        let mut rows = buffers(&store);
        for number in 0..1000 {
            rows.put(WEBHOOK, WEBHOOK.delivery(number), vec![7; 1000]);
        }
        rows.put(WEBHOOK, WEBHOOK.progress(), vec![1]);
        let mut last = Vec::new();
        while let Some(write) = rows.take(0).pop() {
            assert!(rows.take(0).is_empty(), "one write at a time");
            assert_eq!(rows.get(WEBHOOK, &WEBHOOK.progress()).unwrap(), Some(vec![1]));
            last.clone_from(&write.rows.last().unwrap().0);
            store.write(KvBatch { entries: write.rows }).unwrap();
            rows.finish(write.log, true);
        }
        assert!(rows.is_written());
        assert_eq!(last, WEBHOOK.progress());
    }

    #[test]
    fn too_many_unwritten_rows_are_noticed() {
        let mut rows = buffers(&MemoryStore::default());
        for _ in 0..100 {
            rows.put(WEBHOOK, vec![1], vec![0; 1 << 20]);
        }
        assert!(!rows.is_full(WEBHOOK));
        for number in 0..17 {
            rows.put(WEBHOOK, vec![number], vec![0; 1 << 20]);
        }
        assert!(rows.is_full(WEBHOOK));
    }
}
