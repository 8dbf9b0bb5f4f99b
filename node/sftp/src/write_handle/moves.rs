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
        if version.is_some() {
            return self.rename_existing(target, replace).await;
        }
        let mode = WriteMode {
            version: target.version()?,
            truncates: true,
            is_exclusive: !replace,
            ..self.mode
        };
        self.carry(target.path, mode).await
    }

    async fn rename_existing(&mut self, target: UploadTarget, replace: bool) -> Result<(), Error> {
        let from = self.target.path.clone();
        let mode = self.mode;
        let moved = async {
            // The move would send synced bytes at either path to the bin, and report them as unpublished.
            if let Some(own) = self.continued {
                let name = TreePath::from_walk(&format!("renaming-{}", own.id));
                let aside = from.parent().unwrap_or_default().join(&name);
                self.carry(
                    aside,
                    WriteMode {
                        version: None,
                        ..mode
                    },
                )
                .await?;
            }
            let moves = vec![(from.clone(), target.path.clone())];
            target.files.change(Command::Move { moves, replace }).await?;
            target.version()
        };
        match moved.await {
            Ok(version) => {
                let mode = WriteMode {
                    version,
                    is_exclusive: false,
                    ..mode
                };
                self.carry(target.path, mode).await
            }
            Err(error) => self.carry(from, mode).await.and(Err(error)),
        }
    }

    /// Takes the content to another path. Kept bytes are kept there before they end at the old path.
    async fn carry(&mut self, path: TreePath, mode: WriteMode) -> Result<(), Error> {
        let left = self.target.clone();
        let own = if left.path == path {
            None
        } else {
            self.take_continued().await?
        };
        self.mode = mode;
        self.set_path(path);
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
