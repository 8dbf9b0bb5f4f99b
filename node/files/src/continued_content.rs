//! Resumes uploads: keeps the existing bytes of a file in place and appends the received ones.

use std::os::fd::BorrowedFd;

use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_store::{FileReader, OpenFile};
use filegrid_tree::{Extent, FileContent};

use crate::send_file::send;
use crate::{Ahead, ReceivedFile, Sink, Source, UploadRoom, UserFiles, content_of_extents};

impl UserFiles {
    /// Works like [`UserFiles::receive`] for a file that begins with `offset` bytes of another one.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::receive`].
    pub async fn receive_after(
        &self,
        (opened, offset): (&OpenFile, u64),
        source: &mut impl Source,
        room: &mut UploadRoom,
    ) -> Result<ReceivedFile, Error> {
        if opened.must_be_copied() {
            return self
                .receive(&mut Chained::new(&opened.content, offset, source), room, 0)
                .await;
        }
        let prefix = prefix_of(opened, offset).await?;
        let mut received = self.receive(source, room, offset).await?;
        received.stored.content = concat(prefix, &received.stored.content);
        Ok(received)
    }
}

/// Returns the content of a file followed by `added`. The file must not be one that has to be copied.
#[must_use]
pub fn append_to(opened: &OpenFile, added: &FileContent) -> FileContent {
    concat(whole(opened), added)
}

fn whole(opened: &OpenFile) -> FileContent {
    FileContent {
        extents: opened.row.extents.clone(),
        size: opened.row.size,
        crc32: opened.row.crc32,
        sha256: None,
    }
}

/// Returns the content of the first `size` bytes of a file that has at least as many.
///
/// If that cuts an extent, the extent is verified, and its first bytes get a CRC32 of their own.
async fn prefix_of(opened: &OpenFile, size: u64) -> Result<FileContent, Error> {
    if size == opened.row.size {
        return Ok(whole(opened));
    }
    let (mut extents, mut start) = (Vec::new(), 0);
    for extent in &opened.row.extents {
        let length = extent.length.min(size - start);
        if length == 0 {
            break;
        }
        let crc32 = if length == extent.length {
            extent.crc32
        } else {
            let mut summing = Summing(crc32fast::Hasher::new());
            send(None, &mut summing, &opened.content, start..start + length, drop).await?;
            opened.content.verify_rest().await?;
            summing.0.finalize()
        };
        extents.push(Extent {
            length,
            crc32,
            ..*extent
        });
        start += length;
    }
    Ok(content_of_extents(extents))
}

/// Returns a prefix followed by `added`.
fn concat(mut prefix: FileContent, added: &FileContent) -> FileContent {
    if prefix.size == 0 {
        return added.clone();
    }
    let mut sum = crc32fast::Hasher::new_with_initial_len(prefix.crc32, prefix.size);
    sum.combine(&crc32fast::Hasher::new_with_initial_len(added.crc32, added.size));
    prefix.extents.extend_from_slice(&added.extents);
    FileContent {
        extents: prefix.extents,
        size: prefix.size + added.size,
        crc32: sum.finalize(),
        sha256: None,
    }
}

/// Sink that computes the CRC32 of its bytes.
struct Summing(crc32fast::Hasher);

impl Sink for Summing {
    fn takes_files(&self) -> bool {
        false
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.0.update(bytes);
        Ok(())
    }

    async fn send_file(&mut self, _: BorrowedFd<'_>, _: u64, _: u64) -> Result<(), Error> {
        Err(Error::Internal("bytes are summed from memory".to_owned()))
    }
}

/// Source that returns the first bytes of a file, then those that the client sends.
struct Chained<'a, S> {
    content: &'a FileReader,
    ahead: Ahead,
    at: u64,
    size: u64,
    data: &'a mut S,
}

impl<'a, S> Chained<'a, S> {
    fn new(content: &'a FileReader, size: u64, data: &'a mut S) -> Self {
        Self {
            content,
            ahead: Ahead::default(),
            at: 0,
            size,
            data,
        }
    }
}

impl<S: Source> Source for Chained<'_, S> {
    fn via(&self) -> Option<ClientProtocol> {
        // Metrics count only bytes that the client has sent, not those that are copied.
        (self.at == self.size).then(|| Source::via(self.data)).flatten()
    }

    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        if self.at == self.size {
            return self.data.read_unless_paused(out).await;
        }
        let left = usize::try_from(self.size - self.at).unwrap_or(usize::MAX);
        let most = out.len().min(left);
        let out = out.get_mut(..most).unwrap_or_default();
        let read = self.ahead.read(self.content, self.at, out).await?;
        if read == 0 {
            return Err(Error::Damaged("a file is shorter than its row says".to_owned()));
        }
        self.at += read as u64;
        if self.at == self.size {
            self.content.verify_rest().await?;
        }
        Ok(Some(read))
    }
}
