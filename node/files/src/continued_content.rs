//! Resumes uploads: keeps the existing bytes of a file in place and appends the received ones.

use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::uring;
use filegrid_store::{FileReader, OpenFile, PinSet};
use filegrid_tree::{Extent, FileContent, Precondition, TreeError};

use crate::limits::APPEND_TRIES_MAX_COUNT;
use crate::receive_file::receive;
use crate::send_file::send;
use crate::{
    Ahead, CommitError, NewContent, ReceivedFile, Sink, Source, StoredFile, UploadRoom, UploadTarget,
    UserFiles, content_of_extents,
};

/// Extents that are joined at least, which leaves room for about as many appends.
const JOINED_MIN_COUNT: usize = 64;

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
        let mut prefix = None;
        if !opened.must_be_copied() {
            prefix = Some(prefix_of(opened, offset).await?);
        }
        if let Some(cut) = prefix.as_ref().filter(|_| offset < opened.row.size)
            && self.store().is_wasteful(self.association(), &cut.extents).await?
        {
            prefix = None;
        }
        let Some(prefix) = prefix else {
            let mut chained = Chained::new(&opened.content, 0..offset, source);
            return self.receive(&mut chained, room, 0).await;
        };
        let mut received = self.receive(source, room, offset).await?;
        received.stored.content = concat(prefix, &received.stored.content);
        Ok(received)
    }

    /// Returns the content of a file followed by `added`. Keep the result until it is published.
    ///
    /// If the file has too many extents, its short ones at the end are joined. Content at a storage target is copied.
    async fn append_to(&self, opened: &OpenFile, added: &NewContent) -> Result<StoredFile, Error> {
        let mut stored = if opened.must_be_copied() {
            self.join_tail(opened).await?
        } else {
            StoredFile {
                content: whole(opened),
                inline_blobs: Vec::new(),
                pin: PinSet::default(),
            }
        };
        stored.content = concat(stored.content, &added.content);
        stored.inline_blobs.extend_from_slice(&added.inline_blobs);
        Ok(stored)
    }

    /// Returns the content of a file with its last extents copied into one.
    ///
    /// Beyond the minimum, an extent joins only a tail that is at least as long. So long extents are rarely copied.
    async fn join_tail(&self, opened: &OpenFile) -> Result<StoredFile, Error> {
        let mut head = opened.row.extents.clone();
        let mut tail_bytes = if opened.row.is_remote() {
            opened.row.size
        } else {
            0
        };
        let head_max_count = head.len().saturating_sub(JOINED_MIN_COUNT);
        while let Some(last) = head.last()
            && (head.len() > head_max_count || last.length <= tail_bytes)
        {
            tail_bytes += last.length;
            head.pop();
        }
        let (size, mut nothing) = (opened.row.size, NoData);
        let mut tail = Chained::new(&opened.content, size - tail_bytes..size, &mut nothing);
        let ReceivedFile { mut stored, broken } = receive(&mut tail, self, false).await?;
        broken.map_or(Ok(()), Err)?;
        stored.content = concat(content_of_extents(head), &stored.content);
        Ok(stored)
    }
}

impl UploadTarget {
    /// Appends to the current version of the file, again if another client changes it at the same time.
    ///
    /// With `seen`, the file must still begin with the bytes of that version.
    ///
    /// # Errors
    ///
    /// If it does not, if `is_revoked` returns true, and as for [`UploadTarget::publish`].
    pub async fn append(
        &self,
        added: &NewContent,
        seen: Option<&OpenFile>,
        mtime: Option<i64>,
        is_revoked: impl Fn() -> bool,
    ) -> Result<(), Error> {
        for turn in 0..APPEND_TRIES_MAX_COUNT {
            if is_revoked() {
                return Err(Error::Disconnected);
            }
            // The open file pins its blobs until the new version refers to them.
            let opened = match self.files.open(&self.path) {
                Ok(opened) => Some(opened),
                Err(Error::NotFound(_)) => None,
                Err(error) => return Err(error),
            };
            if let Some(seen) = seen
                && !begins_with(opened.as_ref(), seen).await?
            {
                return Err(TreeError::Stale(self.path.to_string()).into());
            }
            // This pins the blob of joined extents.
            let appended;
            let (new, base) = match &opened {
                Some(opened) => {
                    appended = self.files.append_to(opened, added).await?;
                    let new = NewContent {
                        content: appended.content.clone(),
                        inline_blobs: appended.inline_blobs.clone(),
                    };
                    (new, Precondition::Version(opened.row.version))
                }
                None => (added.clone(), Precondition::Absent),
            };
            match self.publish(new, base, mtime).await {
                // The other change is decided, but cannot be read before it is durable.
                Err(CommitError::Tree(TreeError::Stale(_) | TreeError::Exists(_))) => {
                    uring::sleep(Duration::from_millis(1 + turn / 8)).await;
                }
                published => return published.map_err(Error::from),
            }
        }
        Err(Error::Conflict("the file changes all the time".to_owned()))
    }
}

/// Returns true if a file exists, and begins with the bytes of an earlier version.
async fn begins_with(opened: Option<&OpenFile>, earlier: &OpenFile) -> Result<bool, Error> {
    let size = earlier.row.size;
    match opened.filter(|opened| opened.row.size >= size) {
        Some(opened) if opened.row.version == earlier.row.version => Ok(true),
        Some(opened) => Ok(prefix_crc32(opened, size).await? == prefix_crc32(earlier, size).await?),
        None => Ok(false),
    }
}

/// Returns the CRC32 of the first `size` bytes of a file that has at least as many.
async fn prefix_crc32(opened: &OpenFile, size: u64) -> Result<u32, Error> {
    if opened.row.is_remote() && (size < opened.row.size || !opened.row.has_crc32()) {
        return read_crc32(&opened.content, 0..size).await;
    }
    Ok(prefix_of(opened, size).await?.crc32)
}

/// Computes the CRC32 of a range, and verifies the stored bytes of which it is a part.
async fn read_crc32(content: &FileReader, range: Range<u64>) -> Result<u32, Error> {
    let mut summing = Summing(crc32fast::Hasher::new());
    send(None, &mut summing, content, range, drop).await?;
    content.verify_rest().await?;
    Ok(summing.0.finalize())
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
            read_crc32(&opened.content, start..start + length).await?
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

/// Source without bytes.
struct NoData;

impl Source for NoData {
    async fn read_unless_paused(&mut self, _: &mut [u8]) -> Result<Option<usize>, Error> {
        Ok(Some(0))
    }
}

/// Source that returns a range of a file, then the bytes that the client sends.
struct Chained<'a, S> {
    content: &'a FileReader,
    ahead: Ahead,
    at: u64,
    size: u64,
    data: &'a mut S,
}

impl<'a, S> Chained<'a, S> {
    fn new(content: &'a FileReader, range: Range<u64>, data: &'a mut S) -> Self {
        Self {
            content,
            ahead: Ahead::default(),
            at: range.start,
            size: range.end,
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
