//! File that is open for reading.

use std::time::Instant;

use filegrid_auth::session_log::Operation;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_files::list_format::Attrs;
use filegrid_files::{Ahead, BufferMemory, Download, UserFiles};
use filegrid_tree::TreePath;

/// An open file, with the content that it had when it was opened.
pub(super) struct ReadHandle {
    pub(super) path: TreePath,
    opened: Download,
    ahead: Ahead,
    /// Memory of `ahead`.
    memory: BufferMemory,
    via: ClientProtocol,
    /// Bytes that the client has read.
    read: u64,
    started: Instant,
}

impl ReadHandle {
    pub(super) fn new(path: TreePath, opened: Download, files: &UserFiles) -> Self {
        opened.note_if_empty();
        Self {
            path,
            opened,
            ahead: Ahead::default(),
            memory: files.buffer_memory(),
            via: files.client().protocol.into(),
            read: 0,
            started: clock::monotonic(),
        }
    }

    /// Returns the download for the access log.
    pub(super) fn operation(&self) -> Operation {
        Operation {
            bytes: self.read,
            started: self.started,
            ..Operation::new("download", std::slice::from_ref(&self.path))
        }
    }

    pub(super) fn attrs(&self) -> Attrs {
        Attrs::of_file(&self.opened.row)
    }

    /// Returns the number of bytes from `at` to the end, at most `limit`.
    pub(super) fn rest(&self, at: u64, limit: usize) -> usize {
        let rest = self.opened.row.size.saturating_sub(at);
        usize::try_from(rest).unwrap_or(usize::MAX).min(limit)
    }

    /// Fills `out` from offset `at` and returns the number of bytes, which is lower only at the end.
    pub(super) async fn fill(&mut self, at: u64, out: &mut [u8]) -> Result<usize, Error> {
        let filled = self.opened.fill(&mut self.ahead, at, out).await?;
        self.ahead.limit_to(&self.opened.content, &mut self.memory);
        self.read += filled as u64;
        metrics::mine().via(self.via).sent.add(filled as u64);
        Ok(filled)
    }
}
