//! Streams of file bytes between threads.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use aws_lc_rs::digest;
use bytes::Bytes;
use filegrid_tree::FileContent;
use futures::channel::mpsc;
use futures::{Stream, TryStreamExt as _};

use super::StoreError;

/// Chunks that may wait for the reader. One more may be on its way.
const CHUNKS_WAITING_MAX_COUNT: usize = 1;

/// Sends the chunks of a [`FileStream`], at most 1 MiB each. After an error nothing may follow.
pub type FileSender = mpsc::Sender<Result<Bytes, StoreError>>;

/// Stream of a file's bytes, which another thread sends.
///
/// It never ends early without an error: if the other thread stops, the last item is one.
#[derive(Debug)]
pub struct FileStream {
    chunks: mpsc::Receiver<Result<Bytes, StoreError>>,
    /// Number of bytes that are still to come.
    left: u64,
}

impl FileStream {
    /// Creates a stream of `length` bytes, and the sender of its chunks.
    #[must_use]
    pub fn channel(length: u64) -> (FileSender, Self) {
        let (sender, chunks) = mpsc::channel(CHUNKS_WAITING_MAX_COUNT);
        (sender, Self { chunks, left: length })
    }

    /// Creates a stream that only has an error.
    #[must_use]
    pub fn failed(error: StoreError) -> Self {
        let (mut sender, stream) = Self::channel(1);
        // The first item always fits.
        let _ = sender.try_send(Err(error));
        stream
    }

    /// Returns the number of bytes that are still to come.
    #[must_use]
    pub fn remaining(&self) -> u64 {
        self.left
    }

    /// Reads the bytes, and returns their size and checksums as a content without extents.
    ///
    /// # Errors
    ///
    /// That of the stream.
    pub async fn measure(mut self) -> Result<FileContent, StoreError> {
        let (size, mut crc32) = (self.left, crc32fast::Hasher::new());
        let mut sha256 = digest::Context::new(&digest::SHA256);
        while let Some(chunk) = self.try_next().await? {
            crc32.update(&chunk);
            sha256.update(&chunk);
        }
        Ok(FileContent {
            extents: Vec::new(),
            size,
            crc32: crc32.finalize(),
            sha256: sha256.finish().as_ref().try_into().ok(),
        })
    }
}

impl Stream for FileStream {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.left == 0 {
            return Poll::Ready(None);
        }
        let error = match ready!(Pin::new(&mut this.chunks).poll_next(context)) {
            Some(Ok(chunk)) if chunk.len() as u64 <= this.left => {
                this.left -= chunk.len() as u64;
                return Poll::Ready(Some(Ok(chunk)));
            }
            Some(Ok(_)) => StoreError::Damaged("a file is longer than expected".to_owned()),
            Some(Err(error)) => error,
            None => StoreError::Unavailable("the file cannot be read to its end: try again later".to_owned()),
        };
        this.left = 0;
        Poll::Ready(Some(Err(error)))
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt as _;
    use futures::executor::block_on;

    use super::*;

    /// Returns the bytes of a stream, and its error if it has one.
    fn read(mut stream: FileStream) -> (Vec<u8>, Option<StoreError>) {
        let (mut bytes, mut last) = (Vec::new(), None);
        while let Some(chunk) = block_on(stream.next()) {
            assert!(last.is_none(), "a chunk follows an error");
            match chunk {
                Ok(chunk) => bytes.extend_from_slice(&chunk),
                Err(error) => last = Some(error),
            }
        }
        (bytes, last)
    }

    #[test]
    fn a_stream_ends_with_its_last_byte() {
        let (mut sender, stream) = FileStream::channel(3);
        sender.try_send(Ok(Bytes::from_static(b"abc"))).unwrap();
        // The sender may live longer.
        let (bytes, error) = read(stream);
        assert_eq!(bytes, b"abc");
        assert!(error.is_none() && sender.is_closed());
    }

    #[test]
    fn missing_and_surplus_bytes_are_errors() {
        for (length, expected) in [(4, &b"abc"[..]), (2, &b""[..])] {
            let (mut sender, stream) = FileStream::channel(length);
            sender.try_send(Ok(Bytes::from_static(b"abc"))).unwrap();
            drop(sender);
            let (bytes, error) = read(stream);
            assert_eq!(bytes, expected);
            assert!(error.is_some());
        }
        let (_, error) = read(FileStream::failed(StoreError::Full));
        assert!(matches!(error, Some(StoreError::Full)));
    }
}
