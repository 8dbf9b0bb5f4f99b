//! Hashes of whole files, by which clients verify their transfers.

use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::limits::COLD_READ_BYTES;
use filegrid_common::registry::Right;
use filegrid_tree::{TreeError, TreePath};
use serde::{Deserialize, Serialize};

use crate::{Ahead, UserFiles};

/// Hash function that a client can request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileHash {
    /// MD5, which rclone uses by default.
    Md5,
    /// SHA-1.
    Sha1,
    /// SHA-256, which the tree stores for each file.
    Sha256,
}

impl FileHash {
    /// Returns the hash of an empty file.
    #[must_use]
    pub fn of_nothing(self) -> Vec<u8> {
        RunningHash::new(self).finish()
    }
}

enum RunningHash {
    Md5(md5::Context),
    Sha(Context),
}

impl RunningHash {
    fn new(kind: FileHash) -> Self {
        match kind {
            FileHash::Md5 => Self::Md5(md5::Context::new()),
            FileHash::Sha1 => Self::Sha(Context::new(&SHA1_FOR_LEGACY_USE_ONLY)),
            FileHash::Sha256 => Self::Sha(Context::new(&SHA256)),
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        match self {
            Self::Md5(context) => context.consume(bytes),
            Self::Sha(context) => context.update(bytes),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Self::Md5(context) => context.finalize().0.to_vec(),
            Self::Sha(context) => context.finish().as_ref().to_vec(),
        }
    }
}

impl UserFiles {
    /// Returns a hash of a file.
    ///
    /// Reads the file unless the hash is stored, and calls `on_progress` meanwhile.
    ///
    /// A write-only account gets the hashes of the files that it sees, whose bytes it has sent itself.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::file`]; [`Error::Forbidden`] without the right to read; if the file cannot be read.
    pub async fn hash(
        &self,
        path: &TreePath,
        kind: FileHash,
        on_progress: impl Fn(),
    ) -> Result<Vec<u8>, Error> {
        if self.view().is_none() {
            self.require_any(&[Scope::FileRead, Scope::Edge])?;
        }
        let (seen, _hold) = (self.file(path)?, self.hold_fresh_upload(path));
        self.check_old_name(path)?;
        let needs_own = self.view().is_some() && !self.has_right(Right::Download, path);
        if needs_own && !self.has_uploaded(seen.version) {
            self.require_right(Right::Download, path)?;
        }
        if let (FileHash::Sha256, Some(sha256)) = (kind, seen.sha256) {
            return Ok(sha256.to_vec());
        }
        let file = self.store().open(self.association(), path)?;
        // Another client may have replaced the upload just now.
        if needs_own && file.row.version != seen.version {
            return Err(TreeError::NotFound(path.to_string()).into());
        }
        let (mut buffer_memory, mut ahead_memory) = (self.buffer_memory(), self.buffer_memory());
        let size = usize::try_from(file.row.size).unwrap_or(usize::MAX);
        let mut buffer = vec![0; buffer_memory.fit(size.min(COLD_READ_BYTES))];
        let (mut hash, mut ahead, mut at) = (RunningHash::new(kind), Ahead::default(), 0);
        loop {
            let read = ahead.read(&file.content, at, &mut buffer).await?;
            if read == 0 {
                return Ok(hash.finish());
            }
            hash.add(buffer.get(..read).unwrap_or_default());
            at += read as u64;
            ahead.limit_to(&file.content, &mut ahead_memory);
            on_progress();
            self.pace().await?;
        }
    }
}
