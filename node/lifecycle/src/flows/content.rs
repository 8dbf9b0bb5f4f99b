//! Bytes of sources and results, as steps, partners and the store take them.

use std::io;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_steps::StepContent;
use filegrid_store::{FileStream, StoreClient};
use filegrid_targets::{ByteStream, PartnerError, TargetError};
use filegrid_tree::{AssociationId, TreePath};
use futures::executor::block_on;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;

use super::failure::Interruption;

/// Bytes of one read. The store takes no larger chunks.
const CHUNK_BYTES: u64 = 1 << 20;

/// A version of a local file.
pub(super) struct LocalContent {
    client: StoreClient,
    association: AssociationId,
    path: TreePath,
    version: u64,
    size: u64,
    reader: Mutex<Option<Reader>>,
}

/// Stream of a file with its last chunk.
struct Reader {
    rest: FileStream,
    chunk: Bytes,
    /// Position of the chunk in the file.
    offset: u64,
}

impl LocalContent {
    pub(super) fn new(
        client: &StoreClient,
        association: AssociationId,
        path: &TreePath,
        version: u64,
        size: u64,
    ) -> Self {
        Self {
            client: client.clone(),
            association,
            path: path.clone(),
            version,
            size,
            reader: Mutex::new(None),
        }
    }

    /// Returns a reader whose chunk has the byte at an offset, if possible by continuing the last one.
    async fn reader_at(&self, last: Option<Reader>, offset: u64) -> io::Result<Reader> {
        let unreadable = |error| io::Error::other(Error::from(Interruption::from(error)).to_string());
        let is_near = |reader: &Reader| (reader.offset..reader.offset + 2 * CHUNK_BYTES).contains(&offset);
        let mut reader = match last.filter(is_near) {
            Some(reader) => reader,
            None => {
                let rest = self
                    .client
                    .read(self.association, &self.path, self.version, offset..self.size);
                let rest = rest.await.map_err(unreadable)?;
                Reader {
                    rest: rest.ok_or_else(|| io::Error::other("the source was changed or moved"))?,
                    chunk: Bytes::new(),
                    offset,
                }
            }
        };
        while reader.offset + reader.chunk.len() as u64 <= offset {
            reader.offset += reader.chunk.len() as u64;
            let chunk = reader.rest.next().await.ok_or(io::ErrorKind::UnexpectedEof)?;
            reader.chunk = chunk.map_err(unreadable)?;
        }
        Ok(reader)
    }
}

impl StepContent for LocalContent {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset >= self.size {
            return Ok(0);
        }
        let mut last = self.reader.lock();
        let reader = block_on(self.reader_at(last.take(), offset))?;
        let skipped = usize::try_from(offset - reader.offset).unwrap_or(usize::MAX);
        let length = io::Read::read(&mut reader.chunk.get(skipped..).unwrap_or_default(), buffer);
        *last = Some(reader);
        length
    }
}

/// Returns all bytes of some content.
pub(super) fn stream_of(content: Arc<dyn StepContent>) -> ByteStream {
    let read = move |offset: u64| {
        let content = Arc::clone(&content);
        async move {
            let wanted = content.size().saturating_sub(offset).min(CHUNK_BYTES);
            if wanted == 0 {
                return Ok(None);
            }
            let chunk = uring::spawn_blocking(move || {
                let mut chunk = vec![0; usize::try_from(wanted).unwrap_or(0)];
                let length = content.read_at(&mut chunk, offset)?;
                chunk.truncate(length);
                (length > 0)
                    .then_some(chunk)
                    .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))
            });
            let chunk = chunk.await.map_err(io::Error::other).flatten();
            let chunk = chunk.map_err(|error| failed(format!("cannot read the file: {error}")))?;
            let end = offset + chunk.len() as u64;
            Ok(Some((Bytes::from(chunk), end)))
        }
    };
    stream::try_unfold(0, read).boxed()
}

/// Returns a stream that fails unless it has exactly `size` bytes.
///
/// Its last chunk follows the end of the transfer, which may still report an error.
pub(super) fn exactly(bytes: ByteStream, size: u64) -> ByteStream {
    let read = async |(mut bytes, mut rest, left): (ByteStream, Bytes, u64)| {
        if left == 0 {
            return Ok(None);
        }
        let changed = || failed("the file has changed its size during the download".to_owned());
        while rest.is_empty() {
            rest = bytes.next().await.ok_or_else(changed)??;
        }
        let chunk = rest.copy_to_bytes(rest.len().min(CHUNK_BYTES as usize));
        let left = left.checked_sub(chunk.len() as u64).ok_or_else(changed)?;
        while left == 0
            && rest.is_empty()
            && let Some(surplus) = bytes.next().await
        {
            rest = surplus?;
        }
        if left == 0 && !rest.is_empty() {
            return Err(changed());
        }
        Ok(Some((chunk, (bytes, rest, left))))
    };
    stream::try_unfold((bytes, Bytes::new(), size), read).boxed()
}

fn failed(text: String) -> PartnerError {
    PartnerError::NotDone(TargetError::of_request(text))
}
