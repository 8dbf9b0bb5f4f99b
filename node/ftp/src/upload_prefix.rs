//! Resumes uploads: keeps the existing bytes of a file in place and appends the received ones.

use std::os::fd::BorrowedFd;

use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_files::{Ahead, Sink, Source, content_of_extents, send};
use filegrid_files::{FileReader, OpenFile};
use filegrid_tree::{Extent, FileContent};

use super::data_connection::DataConnection;

/// Returns the content of the first `size` bytes of a file that has at least as many.
///
/// If that cuts an extent, the extent is verified, and its first bytes get a CRC32 of their own.
pub(super) async fn prefix_of(opened: &OpenFile, size: u64) -> Result<FileContent, Error> {
    if size == opened.row.size {
        return Ok(FileContent {
            extents: opened.row.extents.clone(),
            size,
            crc32: opened.row.crc32,
            sha256: None,
        });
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
            send(None, &mut summing, &opened.content, start..start + length).await?;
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
pub(super) fn concat(mut prefix: FileContent, added: &FileContent) -> FileContent {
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
pub(super) struct Chained<'a> {
    content: &'a FileReader,
    ahead: Ahead,
    at: u64,
    size: u64,
    data: &'a mut DataConnection,
}

impl<'a> Chained<'a> {
    pub(super) fn new(content: &'a FileReader, size: u64, data: &'a mut DataConnection) -> Self {
        Self {
            content,
            ahead: Ahead::default(),
            at: 0,
            size,
            data,
        }
    }
}

impl Source for Chained<'_> {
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
