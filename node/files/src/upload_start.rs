//! Start of an upload by FTP or SFTP, which keeps a later resume from mixing two versions of a file.
//!
//! An upload that replaces a file leaves no part, so a client that resumes it is told the size of the old file, and
//! would send its rest behind the old bytes. Therefore such an upload begins by storing a *note*: an empty resumable
//! upload, which outlasts a kill and a failover. The note ends with the next version of the file, and until then the
//! account cannot continue the file or set its time.
//!
//! A node may notice the end of a session minutes after its client has sent the file again. If that session then left
//! a part to resume, it would displace the newer part, or become the beginning of the next file with that name.
//! Therefore each upload takes a *turn*, and only the newest one leaves a part.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_tree::{AssociationId, FileContent, TreePath};
use parking_lot::Mutex;

use crate::{NewContent, UploadTarget, log_unless_kept};

/// What an upload does with the bytes at its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadStart {
    /// It replaces the file and the interrupted upload.
    Replace,
    /// It builds on the file or on the interrupted upload.
    Continue,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct UploadKey {
    association: AssociationId,
    account: u64,
    path: TreePath,
}

/// Newest upload of each account to each path, while it runs. All shards share it.
#[derive(Default)]
pub(crate) struct NewestUploads(Mutex<Table>);

#[derive(Default)]
struct Table {
    numbers: HashMap<UploadKey, u64>,
    last_number: u64,
}

/// Place of a running upload among those of its account to its path.
pub struct UploadTurn {
    uploads: Arc<NewestUploads>,
    key: UploadKey,
    number: u64,
}

impl UploadTarget {
    /// Begins an upload, before the client is asked for its bytes.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the upload would continue a file that the account has not finished replacing. Otherwise
    /// those of [`UploadTarget::end_interrupted`].
    pub async fn begin(&self, start: UploadStart) -> Result<UploadTurn, Error> {
        if start == UploadStart::Continue {
            self.check_not_replacing()?;
        }
        // From here on, an earlier upload cannot leave a part behind the one that ends below.
        let turn = self.take_turn();
        if start == UploadStart::Replace && !self.note_replacement().await? {
            self.end_interrupted(None).await?;
        }
        Ok(turn)
    }

    /// Stores the note in place of the interrupted upload, and returns true if so.
    ///
    /// The upload goes on without a note if there is no room for it, or if the file has changed meanwhile.
    async fn note_replacement(&self) -> Result<bool, Error> {
        let Some(version) = self.version_with_bytes()?.filter(|_| self.keeps_interrupted) else {
            return Ok(false);
        };
        let empty = NewContent {
            content: FileContent::default(),
            inline_blobs: Vec::new(),
        };
        // The rare case must not enlarge the future of each upload.
        let kept = Box::pin(self.keep(empty, Some(version), None, None)).await;
        let is_kept = matches!(kept, Ok(true));
        log_unless_kept(&self.path, kept);
        Ok(is_kept)
    }

    /// Checks that the account may change the file, other than by replacing it.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if the account has not finished replacing the file.
    pub fn check_not_replacing(&self) -> Result<(), Error> {
        let base = self.interrupted()?.and_then(|upload| upload.base);
        if base.is_some() && base == self.version_with_bytes()? {
            return Err(Error::Conflict(
                "cannot change the file: an upload that replaces it has not finished, so it still has its old \
                 content; upload the whole file again"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Returns the version of the file, unless it is empty: a client resumes that at its first byte.
    fn version_with_bytes(&self) -> Result<Option<u64>, Error> {
        Ok(self.file()?.filter(|row| row.size > 0).map(|row| row.version))
    }

    /// Makes the caller's upload the newest one of the account to the path.
    fn take_turn(&self) -> UploadTurn {
        let uploads = Arc::clone(&self.files.gate().shared().newest_uploads);
        let key = UploadKey {
            association: self.files.association(),
            account: self.account,
            path: self.path.clone(),
        };
        let number = {
            let mut table = uploads.0.lock();
            let number = table.last_number + 1;
            table.last_number = number;
            table.numbers.insert(key.clone(), number);
            number
        };
        UploadTurn { uploads, key, number }
    }
}

impl UploadTurn {
    /// Returns true if no further upload has begun. Only then may this one leave a part to resume.
    #[must_use]
    pub fn is_newest(&self) -> bool {
        self.uploads.0.lock().numbers.get(&self.key) == Some(&self.number)
    }
}

impl Drop for UploadTurn {
    fn drop(&mut self) {
        let mut table = self.uploads.0.lock();
        if table.numbers.get(&self.key) == Some(&self.number) {
            table.numbers.remove(&self.key);
        }
    }
}
