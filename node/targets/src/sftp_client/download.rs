//! Download of a whole file from an SFTP server, up to the status "end of file".
//!
//! Mailboxes report wrong sizes, return less than was requested, accept only the next offset, or dislike requests
//! beyond the end. So the download begins with one request at a time, reads further ahead with each full reply, and
//! falls back to one request after a short reply or an error.

use std::sync::Arc;

use bytes::Bytes;
use filegrid_base::ssh_packets::field_reader::{put_u32, put_u64};
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, try_unfold};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};

use super::remote_files::{OpenHandle, TRANSFERS_MAX_COUNT};
use super::reply::{Reply, malformed};
use super::requests::Request;
use crate::filesystem::FileError;
use crate::{ByteStream, ErrorEffect, PartnerError, TargetError};

/// Shortest request after short replies. One tiny reply must not slow down the rest of the file.
const STEP_MIN_BYTES: u64 = 4 << 10;
/// Bytes beyond the reported size that each allow one further waiting request.
const UNREPORTED_STEP_BYTES: u64 = 1 << 20;
/// Waiting requests beyond the reported size. All but one may turn out to be beyond the end.
const UNREPORTED_MAX_COUNT: u64 = 4;

struct Download {
    file: Arc<OpenHandle>,
    /// Size that the server has reported; 0 if it has reported none.
    size: u64,
    /// Bytes that have arrived in order.
    received: u64,
    /// Offset of the next request.
    requested: u64,
    /// Length of a request.
    step: u64,
    /// Requests that may wait at a time.
    window: usize,
    /// True after the server has rejected a read. The window then stays at one request.
    is_sequential: bool,
    /// Requested lengths with their replies.
    waiting: FuturesOrdered<BoxFuture<'static, (u64, Result<Reply, FileError>)>>,
}

/// Reads an open file. `size` limits only the read-ahead, and may be wrong.
pub(super) fn read_to_end(file: OpenHandle, size: u64) -> ByteStream {
    let download = Download {
        step: file.data_max_bytes() as u64,
        file: Arc::new(file),
        size,
        received: 0,
        requested: 0,
        window: 1,
        is_sequential: false,
        waiting: FuturesOrdered::new(),
    };
    try_unfold(download, Download::advance)
        .map_err(PartnerError::not_done)
        .boxed()
}

/// Returns true if the server has sent a status, as opposed to a failure of the connection.
fn is_answer(error: &FileError) -> bool {
    !matches!(error, FileError::Failed(error) if error.effect == ErrorEffect::Unknown)
}

impl Download {
    /// Returns the next bytes; `None` at the end of the file.
    async fn advance(mut self) -> Result<Option<(Bytes, Self)>, TargetError> {
        loop {
            while self.may_request() {
                self.request();
            }
            let (length, reply) = self.waiting.next().await.ok_or_else(malformed)?;
            match reply {
                Ok(Reply::Data(bytes)) if (1..=length).contains(&(bytes.len() as u64)) => {
                    let arrived = bytes.len() as u64;
                    self.received += arrived;
                    if arrived < length {
                        // Many servers have a limit that they do not announce.
                        self.step = self.step.min(arrived.max(STEP_MIN_BYTES));
                        self.fall_back().await;
                    } else if !self.is_sequential {
                        self.window = TRANSFERS_MAX_COUNT.min(self.window + 1);
                    }
                    return Ok(Some((bytes, self)));
                }
                Ok(Reply::End) => {
                    self.close().await;
                    return Ok(None);
                }
                Ok(_) => return Err(malformed()),
                Err(_) if self.window > 1 => {
                    self.is_sequential = true;
                    self.fall_back().await;
                }
                // Some servers answer a read at the end with a failure, or have removed the file after its last byte.
                Err(error) if self.size > 0 && self.received == self.size && is_answer(&error) => {
                    self.close().await;
                    return Ok(None);
                }
                Err(FileError::Failed(error)) => return Err(error),
                Err(FileError::Missing | FileError::Exists) => {
                    return Err(TargetError::of_request(
                        "the SFTP server has removed the file before its end",
                    ));
                }
            }
        }
    }

    fn may_request(&self) -> bool {
        let count = self.waiting.len();
        let unreported = 1 + self.received.saturating_sub(self.size) / UNREPORTED_STEP_BYTES;
        let is_expected = self.requested < self.size || (count as u64) < unreported.min(UNREPORTED_MAX_COUNT);
        count < self.window && is_expected
    }

    fn request(&mut self) {
        let (file, offset) = (Arc::clone(&self.file), self.requested);
        let length = match self.size.saturating_sub(offset) {
            0 => self.step,
            rest => self.step.min(rest),
        };
        self.requested += length;
        let read = async move {
            let reply = file.request(Request::Read, |packet| {
                put_u64(packet, offset);
                put_u32(packet, u32::try_from(length).unwrap_or(u32::MAX));
            });
            (length, reply.await)
        };
        self.waiting.push_back(read.boxed());
    }

    /// Drops the replies behind a gap, and continues at the gap with one request.
    async fn fall_back(&mut self) {
        while self.waiting.next().await.is_some() {}
        (self.requested, self.window) = (self.received, 1);
    }

    async fn close(self) {
        drop(self.waiting);
        if let Some(file) = Arc::into_inner(self.file) {
            // All bytes have arrived. A mailbox that has removed the file may refuse to close it.
            let _ = file.close().await;
        }
    }
}
