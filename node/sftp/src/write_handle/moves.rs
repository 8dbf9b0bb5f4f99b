//! Renaming and removing a file that is open for writing.

use filegrid_base::error::Error;
use filegrid_files::{ContinuedUpload, UploadTarget};
use filegrid_tree::{Command, TreeError, TreePath};

use super::{Upload, WriteMode};

impl Upload {
    /// Renames the file while it is open.
    ///
    /// An existing file moves at once. The written content is published at the new path when the file is closed.
    pub(crate) async fn rename(&mut self, target: UploadTarget, replace: bool) -> Result<(), Error> {
        let version = self.target.version()?;
        if version.is_none() && !replace && target.version()?.is_some() {
            return Err(TreeError::Exists(target.path.to_string()).into());
        }
        self.writer(self.resume_offset()?)?;
        if !self.mode.truncates && self.base().is_some() && version != self.base() {
            return Err(TreeError::Stale(self.target.path.to_string()).into());
        }
        // No file need move in the tree, but the bytes of an interrupted upload do.
        if self.continued.is_some() {
            self.check_not_refused()?;
            target
                .files
                .check_arrival(&self.target.path, &target.path, true)?;
        }
        match version {
            Some(_) => self.rename_existing(target, replace).await,
            None => self.rename_new(target, replace).await,
        }
    }

    async fn rename_existing(&mut self, target: UploadTarget, replace: bool) -> Result<(), Error> {
        let was_kept = self.continued.is_some();
        // The move would send the synced bytes to the bin, and report them as unpublished.
        self.detach().await?;
        let moves = vec![(self.target.path.clone(), target.path.clone())];
        let moved = self.target.files.change(Command::Move { moves, replace }).await;
        if moved.is_ok() {
            self.mode.version = target.version()?;
            self.mode.is_exclusive = false;
            self.set_path(target.path);
        }
        if was_kept {
            self.keep_synced().await?;
        }
        moved.map(drop)
    }

    async fn rename_new(&mut self, target: UploadTarget, replace: bool) -> Result<(), Error> {
        let version = target.version()?;
        let left = self.target.clone();
        let own = if left.path == target.path {
            None
        } else {
            self.take_continued().await?
        };
        self.mode = WriteMode {
            version,
            truncates: true,
            is_exclusive: !replace,
            ..self.mode
        };
        self.set_path(target.path);
        if own.is_some() {
            let kept = self.keep_synced().await;
            left.end_interrupted(own).await?;
            // The quota may have room for only one of the two.
            if kept.is_err() {
                self.keep_synced().await?;
            }
        }
        Ok(())
    }

    /// Follows the file, or a directory above it, to a new path.
    pub(crate) fn set_path(&mut self, path: TreePath) {
        if let Some(room) = &mut self.room {
            room.follow(&path);
        }
        self.target.path = path;
    }

    /// Makes the content independent of the path, from which the file is about to be removed.
    pub(crate) async fn detach(&mut self) -> Result<(), Error> {
        self.writer(None)?;
        if let Some(own) = self.take_continued().await? {
            self.target.end_interrupted(Some(own)).await?;
        }
        Ok(())
    }

    /// Makes the content independent of the continued upload, whose small blobs the log drops with it.
    async fn take_continued(&mut self) -> Result<Option<ContinuedUpload>, Error> {
        if self.continued.is_some() {
            self.writer(None)?.consolidate().await?;
        }
        Ok(self.continued.take())
    }

    /// Notes that the file was removed. It can still be read and written until it is closed.
    pub(crate) fn set_removed(&mut self) {
        self.is_removed = true;
    }
}
