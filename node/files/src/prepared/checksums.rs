//! Gets the CRC32 of files that other programs have put into a bucket.
//!
//! A ZIP archive has it before the content.

use std::time::{Duration, Instant};

use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_tree::{FileRow, Row, lookup};

use super::kept::{DownloadBuilder, UnsummedFile};
use crate::UserFiles;
use crate::limits::{CHECKSUM_POLL_MS, FETCHED_CHECKSUM_TIMEOUT_MS};

/// Files that are requested before their turn.
///
/// Their fetches continue after a timeout, for the client's next attempt.
const REQUESTED_MAX_COUNT: usize = 4096;

impl UserFiles {
    /// Gives all entries their CRC32.
    ///
    /// The download keeps referring to the objects, so that the cache can evict the fetched content again.
    pub(super) async fn add_checksums(&self, builder: &mut DownloadBuilder) -> Result<(), Error> {
        if builder.unsummed.is_empty() {
            return Ok(());
        }
        let deadline = clock::monotonic() + Duration::from_millis(FETCHED_CHECKSUM_TIMEOUT_MS);
        let (mut unrequested, mut wanted_count) = (builder.unsummed.values(), REQUESTED_MAX_COUNT);
        // The entity tag of the layout covers the checksums.
        let entries = std::mem::take(&mut builder.layout).into_entries();
        for (index, mut entry) in entries.into_iter().enumerate() {
            if let Some(file) = builder.unsummed.get(&index) {
                for next in unrequested.by_ref().take(wanted_count) {
                    self.store()
                        .request_content(self.association(), &self.present_row(next)?);
                    self.pace().await?;
                }
                wanted_count = 1;
                entry.crc32 = self.wait_for_crc32(file, deadline).await?;
            }
            builder.layout.push(entry);
            self.pace().await?;
        }
        Ok(())
    }

    async fn wait_for_crc32(&self, file: &UnsummedFile, deadline: Instant) -> Result<u32, Error> {
        loop {
            let row = self
                .store()
                .measure_if_passive(self.association(), self.present_row(file)?)
                .await?;
            if row.has_crc32() {
                return Ok(row.crc32);
            }
            if clock::monotonic() >= deadline {
                return Err(not_ready("some files have not arrived from their bucket yet"));
            }
            uring::sleep(Duration::from_millis(CHECKSUM_POLL_MS)).await;
            self.pace().await?;
        }
    }

    fn present_row(&self, file: &UnsummedFile) -> Result<FileRow, Error> {
        match lookup(self.store().view().as_ref(), self.association(), &file.path)? {
            Some(Row::File(row)) if row.version == file.version => Ok(row),
            _ => Err(not_ready("a file has changed while it was read from its bucket")),
        }
    }
}

fn not_ready(cause: &str) -> Error {
    Error::Unavailable {
        detail: format!("cannot build the ZIP archive: {cause}; try again"),
        retry_after: Duration::from_secs(1),
    }
}
