//! Bridge from a shard's connection to another node to an SFTP or SCP session, which runs on tokio.

use std::pin::pin;

use filegrid_base::error::Error;
use filegrid_files::limits::RELAY_FRAME_MAX_BYTES;
use filegrid_net::{Connection, Phase, StreamReader, StreamWriter};
use futures::future::{Either, select};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::oneshot;

use crate::limits::RELAY_PIPE_BYTES;

/// Copies bytes in both directions until the session ends.
pub(super) async fn copy_both_ways(connection: Connection, pipe: DuplexStream, ended: oneshot::Receiver<u8>) {
    // The other node has the client's connection, and with it the idle timeout.
    connection.watch.enter(Phase::Busy);
    let (from_session, to_session) = tokio::io::split(pipe);
    let sending = pin!(send_replies(from_session, connection.outbound, ended));
    let receiving = pin!(receive_requests(connection.inbound, to_session));
    match select(sending, receiving).await {
        Either::Left(_) => {}
        Either::Right((Ok(()), sending)) => sending.await,
        // The other node has disconnected. Dropping the pipe ends the session.
        Either::Right((Err(_), _)) => {}
    }
}

/// Passes the client's bytes to the session, until the client closes its side.
async fn receive_requests(mut reader: StreamReader, mut to: WriteHalf<DuplexStream>) -> Result<(), Error> {
    loop {
        if reader.bytes().is_empty() && reader.receive(0).await? == 0 {
            // Fails only if the session has ended.
            let _ = to.shutdown().await;
            return Ok(());
        }
        let bytes = reader.bytes();
        let n = bytes.len();
        if to.write_all(bytes).await.is_err() {
            // The session has ended, and `send_replies` sends its exit status.
            return Ok(());
        }
        reader.consume(n);
    }
}

/// Sends the session's replies in frames, and its exit status at the end.
///
/// The module `sftp::relay` describes the frames.
async fn send_replies(
    mut from: ReadHalf<DuplexStream>,
    mut writer: StreamWriter,
    ended: oneshot::Receiver<u8>,
) {
    let mut buffer = vec![0; RELAY_PIPE_BYTES.min(RELAY_FRAME_MAX_BYTES)];
    while let Ok(n @ 1..) = from.read(&mut buffer).await {
        let length = u32::try_from(n).unwrap_or_default().to_le_bytes();
        writer.held().extend_from_slice(&length);
        let bytes = buffer.get(..n).unwrap_or_default();
        if writer.send(bytes, b"").await.is_err() {
            return;
        }
    }
    let status = ended.await.unwrap_or(1);
    if writer.send(&[0, 0, 0, 0, status], b"").await.is_ok() {
        writer.end().await;
    }
}
