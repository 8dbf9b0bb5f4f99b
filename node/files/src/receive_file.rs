//! Receives a single file from a byte stream, such as an FTP upload, and stores it as a blob.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::limits::{BLOCK_BYTES, TRANSFER_BUFFER_MAX_BYTES};
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_base::uring::{self, AlignedBuf};
use filegrid_store::limits::INLINE_MAX_BYTES;
use filegrid_store::{BlobWriter, InlineBlob, PinSet, Store};
use filegrid_tree::{Extent, FileContent};
use futures::future::{Either, select};

use crate::gate::MIDDLE_BYTES;
use crate::limits::BUFFER_MIN_BYTES;
use crate::{BufferMemory, LimitedSource, UploadRoom, UserFiles};

/// Time after which a client counts as slow if it has not filled a buffer.
pub(super) const SLOW_AFTER: Duration = Duration::from_millis(500);

/// Source of the bytes of a file.
pub trait Source {
    /// Returns the protocol for metrics, or `None` if the bytes do not come from a client.
    fn via(&self) -> Option<ClientProtocol> {
        None
    }

    /// Reads some bytes. Returns 0 at the end, and may return `None` if the client has paused.
    ///
    /// The caller should then release the memory of `out` until more arrives.
    fn read_unless_paused(&mut self, out: &mut [u8]) -> impl Future<Output = Result<Option<usize>, Error>>;

    /// Works like [`Source::read_unless_paused`], but waits during a pause.
    fn read_into(&mut self, out: &mut [u8]) -> impl Future<Output = Result<usize, Error>> {
        async move {
            loop {
                if let Some(read) = self.read_unless_paused(out).await? {
                    return Ok(read);
                }
            }
        }
    }
}

/// File that is stored but not published.
pub struct StoredFile {
    /// Content of the file.
    pub content: FileContent,
    /// Small blob that will be written to the log together with the change.
    pub inline_blobs: Vec<InlineBlob>,
    /// Pin that keeps a large blob.
    pub(super) pin: PinSet,
}

impl StoredFile {
    /// Returns the length in bytes.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.content.size
    }

    /// Creates a file with content that a pin keeps.
    pub(super) fn pinned(content: FileContent, pin: PinSet) -> Self {
        Self {
            content,
            inline_blobs: Vec::new(),
            pin,
        }
    }

    /// Creates a file with bytes that go to the log.
    pub(super) async fn small(store: &Store, bytes: Bytes) -> Result<Self, Error> {
        let (content, blob) = store.hashed_content(bytes).await?;
        Ok(Self {
            content,
            inline_blobs: blob.into_iter().collect(),
            pin: PinSet::default(),
        })
    }
}

/// Result of a transfer, which may be incomplete.
pub struct ReceivedFile {
    /// Bytes that were received.
    pub stored: StoredFile,
    /// Error that ended the transfer early; `None` if the file is complete.
    pub broken: Option<Error>,
}

impl UserFiles {
    /// Starts the blob of an upload, or continues it behind its `last` extent.
    pub(crate) async fn blob_writer(&self, last: Option<&Extent>) -> Result<BlobWriter, Error> {
        let writer = match last {
            Some(last) => self.store().continue_blob(self.association(), last).await?,
            None => self.store().blob_writer(self.association()).await?,
        };
        Ok(writer.for_upload(self.buffer_memory()))
    }

    /// Receives a file until it ends, its source fails, or the user has no room for more.
    ///
    /// The file has `length` bytes already.
    ///
    /// # Errors
    ///
    /// Fails if the user may not upload, or the disk fails. Later refusals and errors of the source are in the result.
    pub async fn receive(
        &self,
        source: &mut impl Source,
        room: &mut UploadRoom,
        length: u64,
    ) -> Result<ReceivedFile, Error> {
        self.require(Scope::FileCreate)?;
        receive(&mut LimitedSource::new(source, room, length), self, length == 0).await
    }
}

/// Receives a file until it ends or its source fails.
///
/// Fills one buffer while the disk writes others. A slow disk so slows down the client instead of filling the
/// memory.
///
/// Only bytes that begin a file (`is_first`) may go to the log as a picture: one change can have many later parts.
///
/// # Errors
///
/// Fails if the disk fails. An error of the source is in the result.
pub(crate) async fn receive(
    source: &mut impl Source,
    files: &UserFiles,
    is_first: bool,
) -> Result<ReceivedFile, Error> {
    let (store, mut memory) = (files.store(), files.buffer_memory());
    let mut buffer = AlignedBuf::with_capacity(BUFFER_MIN_BYTES);
    let mut filled = fill(source, &mut buffer).await;
    let logged_max_bytes = match filled {
        Filled::Full if is_first => store.logged_max_bytes(files.association()),
        Filled::Full | Filled::Ended | Filled::Broken(_) => INLINE_MAX_BYTES,
    };
    // One more block shows if the file ends at the limit.
    let whole_bytes = logged_max_bytes + BLOCK_BYTES;
    // Taking the largest buffer at once saves a copy.
    let is_at_once = matches!(filled, Filled::Full) && memory.fit_if_plenty(whole_bytes);
    for capacity in [if is_at_once { whole_bytes } else { MIDDLE_BYTES }, whole_bytes] {
        if matches!(filled, Filled::Full) && capacity > buffer.capacity() && memory.fit(capacity) == capacity
        {
            let mut larger = AlignedBuf::with_capacity(capacity);
            larger.append(&buffer);
            buffer = larger;
            filled = fill(source, &mut buffer).await;
        }
    }
    let is_logged = match filled {
        Filled::Full => false,
        Filled::Ended => buffer.len() <= logged_max_bytes,
        Filled::Broken(_) => buffer.len() <= INLINE_MAX_BYTES,
    };
    if is_logged {
        let bytes = if buffer.len() > BUFFER_MIN_BYTES {
            memory.share_filled(buffer)
        } else {
            let copy = Bytes::copy_from_slice(&buffer);
            drop(buffer);
            copy
        };
        return Ok(ReceivedFile {
            stored: StoredFile::small(store, bytes).await?,
            broken: filled.broken(),
        });
    }
    let mut writer = files.blob_writer(None).await?;
    if !is_first {
        writer.forgo_checksum();
    }
    let broken = large(source, &mut writer, (buffer, memory), filled).await?;
    let (content, pin) = writer.finish_content().await?;
    let stored = StoredFile::pinned(content, pin);
    Ok(ReceivedFile { stored, broken })
}

/// Returns the content that consists of some extents.
#[must_use]
pub fn content_of_extents(extents: Vec<Extent>) -> FileContent {
    let mut sum = crc32fast::Hasher::new();
    for extent in &extents {
        sum.combine(&crc32fast::Hasher::new_with_initial_len(
            extent.crc32,
            extent.length,
        ));
    }
    FileContent {
        size: extents.iter().map(|extent| extent.length).sum(),
        crc32: sum.finalize(),
        sha256: None,
        extents,
    }
}

/// Writes `buffer` and all following bytes. Returns the error if the source failed.
async fn large(
    source: &mut impl Source,
    writer: &mut BlobWriter,
    (mut buffer, mut memory): (AlignedBuf, BufferMemory),
    mut filled: Filled,
) -> Result<Option<Error>, Error> {
    while matches!(filled, Filled::Full) {
        writer.write(buffer).await?;
        let is_large = writer.length() >= TRANSFER_BUFFER_MAX_BYTES as u64;
        let wanted = if is_large {
            TRANSFER_BUFFER_MAX_BYTES
        } else {
            MIDDLE_BYTES
        };
        buffer = AlignedBuf::with_capacity(memory.fit(wanted));
        let mut filling = pin!(fill(source, &mut buffer));
        filled = match select(filling.as_mut(), pin!(uring::sleep(SLOW_AFTER))).await {
            Either::Left((filled, _)) => filled,
            Either::Right(_) => {
                writer.settle().await?;
                filling.await
            }
        };
    }
    if !buffer.is_empty() {
        writer.write(buffer).await?;
    }
    Ok(filled.broken())
}

/// Reason why [`fill`] has stopped.
enum Filled {
    /// The buffer is full.
    Full,
    /// The source has ended.
    Ended,
    /// The source has failed.
    Broken(Error),
}

impl Filled {
    fn broken(self) -> Option<Error> {
        match self {
            Self::Broken(error) => Some(error),
            Self::Full | Self::Ended => None,
        }
    }
}

async fn fill(source: &mut impl Source, buffer: &mut AlignedBuf) -> Filled {
    while buffer.len() < buffer.capacity() {
        match source.read_into(buffer.spare_mut()).await {
            Ok(0) => return Filled::Ended,
            Ok(n) => {
                buffer.advance(n);
                if let Some(via) = source.via() {
                    metrics::mine().via(via).received.add(n as u64);
                }
            }
            Err(error) => return Filled::Broken(error),
        }
    }
    Filled::Full
}
