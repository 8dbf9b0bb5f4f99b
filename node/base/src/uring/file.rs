//! Positioned reads and writes of a file.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use super::aligned_buf::AlignedBuf;
use super::ring_file::RingFile;
use super::{epoll, runtime};

/// An open file of this thread.
pub struct File {
    /// The file on the ring; `None` on epoll.
    ring: Option<RingFile>,
    /// The file for plain system calls; on the ring a duplicate of its descriptor.
    plain: Arc<std::fs::File>,
}

impl File {
    /// Takes ownership of an open file.
    ///
    /// A plain system call must open it: that is cheap, and cancelling an `open` on the ring would leak the descriptor.
    ///
    /// # Errors
    /// Descriptors ran out.
    pub fn from_std(file: std::fs::File) -> io::Result<Self> {
        if runtime::is_on_epoll() {
            let plain = Arc::new(file);
            return Ok(Self { ring: None, plain });
        }
        let plain = Arc::new(file.try_clone()?);
        let ring = Some(RingFile::new(file)?);
        Ok(Self { ring, plain })
    }

    /// Reads up to `buf.len()` bytes. It can be fewer at any time, not only at the end of the file.
    pub async fn read_at(&self, buf: AlignedBuf, offset: u64) -> (io::Result<usize>, AlignedBuf) {
        if let Some(ring) = &self.ring {
            return ring.read_at(buf, offset).await;
        }
        self.transfer(buf, move |file, buf| file.read_at(buf, offset))
            .await
    }

    /// Writes `buf` and returns the number of written bytes, which can be lower than its length.
    pub async fn write_at(&self, buf: AlignedBuf, offset: u64) -> (io::Result<usize>, AlignedBuf) {
        if let Some(ring) = &self.ring {
            return ring.write_at(buf, offset).await;
        }
        self.transfer(buf, move |file, buf| file.write_at(buf, offset))
            .await
    }

    /// Makes the contents durable (`fdatasync`).
    ///
    /// # Errors
    /// The disk failed. No later sync can prove that the written bytes are durable.
    pub async fn sync_data(&self) -> io::Result<()> {
        if let Some(ring) = &self.ring {
            return ring.sync_data().await;
        }
        let file = Arc::clone(&self.plain);
        epoll::in_thread(move || file.sync_data()).await?
    }

    /// Makes the contents and the metadata durable (`fsync`).
    ///
    /// # Errors
    /// As for [`File::sync_data`].
    pub async fn sync_all(&self) -> io::Result<()> {
        if let Some(ring) = &self.ring {
            return ring.sync_all().await;
        }
        let file = Arc::clone(&self.plain);
        epoll::in_thread(move || file.sync_all()).await?
    }

    /// Returns the file for plain system calls such as `fstat`.
    #[must_use]
    pub fn plain(&self) -> &Arc<std::fs::File> {
        &self.plain
    }

    /// Reads or writes in a thread, which owns the buffer meanwhile.
    async fn transfer(
        &self,
        mut buf: AlignedBuf,
        operation: impl FnOnce(&std::fs::File, &mut AlignedBuf) -> io::Result<usize> + Send + 'static,
    ) -> (io::Result<usize>, AlignedBuf) {
        let file = Arc::clone(&self.plain);
        let done = epoll::in_thread(move || (operation(&file, &mut buf), buf)).await;
        // Fails only if the runtime ends, which drops this task too.
        done.unwrap_or_else(|error| (Err(error), AlignedBuf::with_capacity(0)))
    }
}

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.plain.as_fd()
    }
}
