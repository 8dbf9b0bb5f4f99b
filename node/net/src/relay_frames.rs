//! Frames of an FTP session between two nodes: commands, replies and file data on one connection.
//!
//! A separate connection for each transfer would need a token, and lose the order.
//!
//! # Layout
//!
//! Kind (1 byte), length (2 bytes, little endian), payload.

use filegrid_base::error::Error;

use super::{StreamReader, StreamWriter};

/// Maximum payload of a frame in bytes. With its head it fits a connection buffer that has grown once.
pub const FRAME_MAX_BYTES: usize = 60 << 10;
const HEAD_BYTES: usize = 3;

/// Content of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Command line with its line end.
    Line = 1,
    /// Part of the replies.
    Reply = 2,
    /// Part of a file or listing.
    Data = 3,
    /// End of a file or listing.
    End = 4,
    /// Abort of a file or listing before its end.
    Abort = 5,
}

impl FrameKind {
    const ALL: [Self; 5] = [Self::Line, Self::Reply, Self::Data, Self::End, Self::Abort];

    fn of(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Receives the next frame and returns its kind and length.
///
/// Returns `None` if the other node has closed the connection.
///
/// The frame stays in the buffer, see [`payload`], so the future may be dropped without losing data.
///
/// # Errors
///
/// Fails if the connection is lost or the frame is malformed.
pub async fn next_frame(inbound: &mut StreamReader) -> Result<Option<(FrameKind, usize)>, Error> {
    loop {
        if let [kind, low, high, rest @ ..] = inbound.bytes() {
            let kind = FrameKind::of(*kind).ok_or(Error::Disconnected)?;
            let length = usize::from(u16::from_le_bytes([*low, *high]));
            if length > FRAME_MAX_BYTES {
                return Err(Error::Disconnected);
            }
            if rest.len() >= length {
                return Ok(Some((kind, length)));
            }
        }
        let began = !inbound.bytes().is_empty();
        if inbound.receive(0).await? == 0 {
            return if began { Err(Error::Disconnected) } else { Ok(None) };
        }
    }
}

/// Returns the payload of the frame at the front of the buffer.
#[must_use]
pub fn payload(inbound: &StreamReader, length: usize) -> &[u8] {
    inbound
        .bytes()
        .get(HEAD_BYTES..HEAD_BYTES + length)
        .unwrap_or_default()
}

/// Removes the frame at the front of the buffer.
pub fn consume_frame(inbound: &mut StreamReader, length: usize) {
    inbound.consume(HEAD_BYTES + length);
}

/// Sends bytes as frames of one kind. Sends one empty frame if there are none.
///
/// # Errors
///
/// Fails if the connection is lost.
pub async fn send_frames(outbound: &mut StreamWriter, kind: FrameKind, bytes: &[u8]) -> Result<(), Error> {
    let mut rest = bytes;
    loop {
        let (now, later) = rest.split_at(rest.len().min(FRAME_MAX_BYTES));
        let length = u16::try_from(now.len()).unwrap_or(u16::MAX).to_le_bytes();
        outbound.held().push(kind as u8);
        outbound.held().extend_from_slice(&length);
        outbound.send(now, b"").await?;
        rest = later;
        if rest.is_empty() {
            return Ok(());
        }
    }
}
