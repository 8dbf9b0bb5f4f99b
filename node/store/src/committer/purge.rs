//! Removes the contents of deleted directories, in steps of limited size.

use std::rc::Rc;

use filegrid_base::clock;
use filegrid_tree::{AssociationId, Change, DirId, Fields, Op, Protocol};

use super::Committer;
use super::commit::{ChangePins, ReplyReceiver, ResolvedChange};
use super::rules::restricted::obsolete_rows;
use crate::StoreError;
use crate::limits::PURGE_STEP_ENTRIES;
use crate::log::WritePriority;
use crate::usage::FileSizes;

/// Entries as which a step counts at least, because each one waits for a write of the log.
const STEP_MIN_ENTRIES: usize = 32;

impl Committer {
    /// Runs one full step, or several small ones. Returns false if there is nothing to purge.
    ///
    /// Each step is a change in the log, so after a crash the purge continues where it stopped.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or the change cannot be written.
    pub async fn purge(self: &Rc<Self>) -> Result<bool, StoreError> {
        let mut purged = 0;
        while self.detached.get() && purged < PURGE_STEP_ENTRIES {
            let Some((applied, entries)) = self.when_ready(|| self.append_purge_step()).await? else {
                // Copies that are not published have to be purged later.
                self.detached.set(!self.open_copies.is_empty());
                break;
            };
            applied.await.map_err(|_| StoreError::Fenced)??;
            purged += entries.max(STEP_MIN_ENTRIES);
        }
        Ok(purged > 0)
    }

    /// Appends the next step, and counts its entries; `None` if there is nothing to purge.
    ///
    /// Queued changes may archive a file of a deleted directory or bring it back, so the step follows them.
    fn append_purge_step(&self) -> Result<Option<(ReplyReceiver, usize)>, StoreError> {
        let is_due = |directory: DirId, association: AssociationId| {
            self.owns(association) && !self.open_copies.contains(directory)
        };
        let mut transaction = self.begin();
        // The cursor must not pass a step that the log refuses.
        let mut cursor = self.purge_cursor.borrow().clone();
        let step = cursor.step(&transaction, PURGE_STEP_ENTRIES, &is_due)?;
        let Some((association, ops)) = step else {
            self.purge_cursor.take();
            return Ok(None);
        };
        let change = Change {
            association,
            time: clock::now_ms(),
            protocol: Protocol::Api,
            ops,
            fields: Fields::default(),
        };
        let files = FileSizes::of_resolved(&transaction);
        let usage = self.usage.borrow().after(&change, &files, transaction.stored())?;
        self.check_writable(WritePriority::Reclaim)?;
        let entries = change.ops.iter().map(|op| match op {
            Op::Purge { entries, .. } => entries.len().max(1),
            _ => 0,
        });
        let entries = entries.sum();
        transaction.put(obsolete_rows(transaction.stored(), &change)?);
        let resolved = ResolvedChange { change, usage };
        let pins = &mut ChangePins::default();
        let applied = self.append(
            resolved,
            transaction.into_rows(),
            &[],
            pins,
            WritePriority::Reclaim,
        )?;
        self.purge_cursor.replace(cursor);
        Ok(Some((applied, entries)))
    }
}
