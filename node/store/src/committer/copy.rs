//! Copies directories that are too large for one change: in steps that readers do not see.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;

use filegrid_base::uring;
use filegrid_tree::{
    AssociationId, COPY_MAX_ENTRIES, Command, DirId, StagedCopy, TreeError, TreePath, copy_step,
};
use futures::lock::Mutex;

use super::commit::{ChangePins, ReplyReceiver};
use super::{ChangeSource, Committer};
use crate::limits::COPY_STEP_ENTRIES;
use crate::log::WritePriority;
use crate::{StoreError, Usage};

/// Copies that are not published yet.
#[derive(Default)]
pub(super) struct OpenCopies {
    /// Directories that contain them. The purge must not remove these.
    directories: RefCell<HashSet<DirId>>,
    /// Limits the copies to one step at a time, so that many of them do not delay other clients.
    turn: Mutex<()>,
}

impl OpenCopies {
    pub(super) fn contains(&self, directory: DirId) -> bool {
        self.directories.borrow().contains(&directory)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.directories.borrow().is_empty()
    }
}

/// Keeps a directory with unpublished copies from the purge.
///
/// The queued changes hold it too, so that it lasts until they are applied, even if the client has disconnected.
/// Afterwards the purge removes all copies that were not published.
pub(super) struct CopyPin {
    directory: DirId,
    open: Rc<OpenCopies>,
}

impl CopyPin {
    fn new(directory: DirId, open: &Rc<OpenCopies>) -> Rc<Self> {
        open.directories.borrow_mut().insert(directory);
        Rc::new(Self {
            directory,
            open: Rc::clone(open),
        })
    }
}

impl Drop for CopyPin {
    fn drop(&mut self) {
        self.open.directories.borrow_mut().remove(&self.directory);
    }
}

impl Committer {
    /// Copies directories in steps, and appends the change that publishes all copies.
    ///
    /// Dropping the future ends the copy, and leaves its rows to the purge.
    ///
    /// # Errors
    ///
    /// As for [`Committer::commit`].
    pub(super) async fn submit_large_copy(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        copies: &[(TreePath, TreePath)],
        replace: bool,
    ) -> Result<ReplyReceiver, StoreError> {
        let added = self.usage_of_originals(association, copies).await?;
        // Only a single copy can replace an entry.
        let replaced = copies.first().filter(|_| replace).map(|(_, to)| to);
        match self.check_copy_quota(association, source, &added, replaced) {
            // Only the last change purges the bin, because the copy may fail for other reasons until then.
            Err(StoreError::Quota(exceeded)) if self.bin_can_help(association, &exceeded, None)? => {}
            checked => checked?,
        }
        let staged = StagedCopy::new(copies, &mut self.ids().borrow_mut())?;
        let directory = staged.directory();
        let pin = CopyPin::new(directory, &self.open_copies);
        self.copy_all(association, source, staged, &pin).await?;
        let command = Command::Copy {
            copies: copies.to_vec(),
            is_deep: true,
            replace,
            staging: Some(directory),
        };
        let mut pins = ChangePins {
            _copy: Some(pin),
            ..ChangePins::default()
        };
        let submit = || self.submit(association, source, &command, &[], &mut pins);
        self.when_fits(association, submit).await
    }

    /// Returns the usage that the copies will have, and refuses too many entries.
    async fn usage_of_originals(
        &self,
        association: AssociationId,
        copies: &[(TreePath, TreePath)],
    ) -> Result<Usage, StoreError> {
        let mut sum = Usage::default();
        for part in copies.chunks(COPY_STEP_ENTRIES) {
            uring::yield_now().await;
            sum = sum.plus(&self.usage_of_paths(association, part.iter().map(|(from, _)| from))?);
            if sum.entries > COPY_MAX_ENTRIES {
                return Err(TreeError::TooManyCopies.into());
            }
        }
        Ok(sum)
    }

    /// Makes all steps of a copy. Waits for each, so that the log takes up other changes in between.
    async fn copy_all(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        mut staged: StagedCopy,
        pin: &Rc<CopyPin>,
    ) -> Result<(), StoreError> {
        while !staged.is_complete() {
            let _turn = self.open_copies.turn.lock().await;
            let step = || {
                self.check_writable(WritePriority::Upload)?;
                self.check_backlog()?;
                // The step may have to be repeated.
                let mut next = staged.clone();
                let resolved =
                    self.resolve_with(&self.begin(), source, association, |view, stamp, ids| {
                        copy_step(view, association, stamp, ids, &mut next, COPY_STEP_ENTRIES)
                    })?;
                let mut pins = ChangePins {
                    _copy: Some(Rc::clone(pin)),
                    ..ChangePins::default()
                };
                let applied = self.append(resolved, Vec::new(), &[], &mut pins, WritePriority::Upload)?;
                Ok((next, applied))
            };
            let (next, applied) = self.when_ready(step).await?;
            staged = next;
            applied.await.map_err(|_| StoreError::Fenced)??;
        }
        Ok(())
    }
}
