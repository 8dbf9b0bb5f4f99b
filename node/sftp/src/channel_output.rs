//! Output of an SSH channel, which never exceeds the client's window.
//!
//! russh keeps data beyond a window, and sends nothing on any channel until that window opens. So all data must pass
//! [`ChannelOutput`]: `Handle::data` and `Session::data` ignore the window.

use bytes::Bytes;
use russh::ChannelWriteHalf;
use russh::server::Msg;
use tokio::sync::watch;

use super::checksum_command::STREAM_SWITCH;
use super::flow_control::{Flow, Replies};
use super::reply_buffers;
use crate::limits::{SFTP_REPLIES_DISCARDED_MAX_BYTES, SSH_OUTPUT_MESSAGE_BYTES};

/// Type of extended data that clients show as standard error (RFC 4254 §5.2).
pub(super) const STANDARD_ERROR: u32 = 1;

/// Sending side of a channel that runs a session.
pub(super) struct ChannelOutput {
    writer: ChannelWriteHalf<Msg>,
    /// True after the client has closed the channel. The sender is dropped when the connection ends.
    is_closed: watch::Receiver<bool>,
    /// True if each [`STREAM_SWITCH`] in the replies changes between standard output and standard error.
    pub(super) has_two_streams: bool,
    /// True while the replies are for standard error.
    is_error: bool,
}

/// Reason why the client does not receive bytes.
enum Undelivered {
    ChannelClosed,
    ConnectionLost,
}

impl ChannelOutput {
    /// Returns the output, and the flag that the connection must set when the client closes the channel.
    pub(super) fn new(writer: ChannelWriteHalf<Msg>) -> (Self, watch::Sender<bool>) {
        let (flag, is_closed) = watch::channel(false);
        let output = Self {
            writer,
            is_closed,
            has_two_streams: false,
            is_error: false,
        };
        (output, flag)
    }

    /// Sends the replies of a session, and then closes the channel.
    ///
    /// Returns the reason if the session was refused, and leaves the channel open in that case.
    pub(super) async fn send_replies(&mut self, mut replies: Replies, flow: &Flow) -> Option<String> {
        let mut discarded = 0;
        while let Some(reply) = replies.next().await {
            let bytes = reply.len();
            match self.send_reply(reply_buffers::lend(reply)).await {
                Ok(()) => flow.touch(),
                // libssh2 closes the channel behind the last byte of an upload, which must still be stored.
                Err(Undelivered::ChannelClosed) if discarded + bytes <= SFTP_REPLIES_DISCARDED_MAX_BYTES => {
                    discarded += bytes;
                }
                Err(_) => return None,
            }
            replies.taken(bytes);
        }
        if flow.is_cut() {
            return None;
        }
        let refusal = replies.refusal().map(str::to_owned);
        if refusal.is_none() {
            self.close(replies.exit_status()).await;
        }
        refusal
    }

    /// Sends the reason of a refusal, and closes the channel.
    pub(super) async fn refuse(&mut self, reason: &str) {
        // The client may be gone.
        let _ = self
            .send(Some(STANDARD_ERROR), format!("{reason}\r\n").into())
            .await;
        self.close(1).await;
    }

    /// Sends each part of a reply to its stream.
    async fn send_reply(&mut self, mut reply: Bytes) -> Result<(), Undelivered> {
        loop {
            let stream = self.is_error.then_some(STANDARD_ERROR);
            if !self.has_two_streams {
                return self.send(stream, reply).await;
            }
            let switch = reply.iter().position(|byte| *byte == STREAM_SWITCH);
            let Some(at) = switch else {
                return self.send(stream, reply).await;
            };
            self.send(stream, reply.slice(..at)).await?;
            reply = reply.slice(at + 1..);
            self.is_error = !self.is_error;
        }
    }

    /// Sends data, or extended data of a type. Waits while the client has no window.
    async fn send(&mut self, extended: Option<u32>, mut bytes: Bytes) -> Result<(), Undelivered> {
        let Self {
            writer, is_closed, ..
        } = self;
        let sending = async {
            while !bytes.is_empty() {
                let part = bytes.split_to(bytes.len().min(SSH_OUTPUT_MESSAGE_BYTES));
                match extended {
                    None => writer.data_bytes(part).await?,
                    Some(kind) => writer.extended_data_bytes(kind, part).await?,
                }
            }
            Ok::<(), russh::Error>(())
        };
        // russh never wakes a writer that waits for the window of a closed channel.
        let ended = async {
            match is_closed.wait_for(|is_closed| *is_closed).await {
                Ok(_) => Undelivered::ChannelClosed,
                Err(_) => Undelivered::ConnectionLost,
            }
        };
        tokio::select! {
            biased;
            reason = ended => Err(reason),
            sent = sending => sent.map_err(|_| Undelivered::ConnectionLost),
        }
    }

    /// Closes the channel. The client may be gone.
    async fn close(&self, exit_status: u32) {
        let _ = self.writer.exit_status(exit_status).await;
        let _ = self.writer.eof().await;
        let _ = self.writer.close().await;
    }
}
