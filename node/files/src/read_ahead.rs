//! Reads bytes of files into memory, for any protocol.

use filegrid_base::error::Error;
use filegrid_base::limits::COLD_READ_BYTES;
use filegrid_base::uring::AlignedBuf;
use filegrid_store::{FileChunk, FileReader};

use crate::BufferMemory;

/// Buffer with the last bytes that were read from a file. Each [`FileReader`] needs its own.
///
/// Reads from the disk are larger than requested, so that the next requests find their bytes here.
#[derive(Default)]
pub struct Ahead(Option<(u64, AlignedBuf)>);

impl Ahead {
    /// Reads bytes at offset `at` into `out`. Returns their number, which is 0 only at the end.
    ///
    /// # Errors
    ///
    /// Fails if the disk fails or the file is damaged.
    pub async fn read(&mut self, content: &FileReader, at: u64, out: &mut [u8]) -> Result<usize, Error> {
        if out.is_empty() {
            return Ok(0);
        }
        if let Some((start, buffer)) = &self.0
            && let Some(bytes) = at
                .checked_sub(*start)
                .and_then(|skip| buffer.get(usize::try_from(skip).ok()?..))
            && !bytes.is_empty()
        {
            return Ok(copy(bytes, out));
        }
        let max_bytes = (out.len() as u64).max(COLD_READ_BYTES as u64);
        let range = match content.read_chunk(at, max_bytes).await? {
            None => return Ok(0),
            Some(FileChunk::Bytes(bytes)) => return Ok(copy(&bytes, out)),
            Some(FileChunk::File(range)) => range,
        };
        let length = range.length();
        if let Some(cached) = out.get_mut(..length.min(out.len()))
            && range.try_read_cached(cached, 0)?
        {
            return Ok(cached.len());
        }
        let mut buffer = AlignedBuf::with_capacity(COLD_READ_BYTES);
        buffer.resize_to_fill(length.min(COLD_READ_BYTES));
        let buffer = range.read_exact(buffer, 0).await?;
        let copied = copy(&buffer, out);
        self.0 = Some((at, buffer));
        Ok(copied)
    }

    /// Drops the buffers of a file that stays open between requests, unless they fit into the budget.
    pub fn limit_to(&mut self, content: &FileReader, memory: &mut BufferMemory) {
        let bytes = self.0.as_ref().map_or(0, |(_, buffer)| buffer.capacity()) + content.held_bytes();
        if memory.fit_download(bytes) < bytes {
            self.0 = None;
            content.release_held_bytes();
            memory.fit(0);
        }
    }

    /// Reads bytes at offset `at` until `out` is full or the file ends. Returns their number.
    ///
    /// # Errors
    ///
    /// Fails like [`Ahead::read`].
    pub async fn fill(&mut self, content: &FileReader, at: u64, out: &mut [u8]) -> Result<usize, Error> {
        let mut filled = 0;
        while let Some(rest) = out.get_mut(filled..)
            && !rest.is_empty()
        {
            let read = self.read(content, at + filled as u64, rest).await?;
            if read == 0 {
                break;
            }
            filled += read;
        }
        Ok(filled)
    }
}

/// Passes the first bytes of a file to `inspect`, at most `max_bytes`.
///
/// # Errors
///
/// Fails like [`Ahead::read`].
pub async fn first_bytes<T>(
    content: &FileReader,
    max_bytes: u64,
    inspect: impl FnOnce(&[u8]) -> T,
) -> Result<T, Error> {
    Ok(match content.read_chunk(0, max_bytes).await? {
        Some(FileChunk::Bytes(bytes)) => inspect(&bytes),
        Some(FileChunk::File(range)) => {
            let mut buffer = AlignedBuf::with_capacity(range.length());
            buffer.resize_to_fill(range.length());
            inspect(&range.read_exact(buffer, 0).await?)
        }
        None => inspect(&[]),
    })
}

/// Copies as many bytes as fit, and returns their number.
#[must_use]
pub fn copy(from: &[u8], to: &mut [u8]) -> usize {
    let n = from.len().min(to.len());
    if let (Some(to), Some(from)) = (to.get_mut(..n), from.get(..n)) {
        to.copy_from_slice(from);
    }
    n
}
