//! SFTP or SCP session over a plain byte stream without SSH.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf};

use super::flow_control::{Flow, Replies};
use super::open_connections::OpenConnection;
use super::relay::TOO_MANY_SESSIONS_STATUS;
use super::server::{Shared, idle};
use super::service::{Client, SessionProtocol};
use super::session_input::SessionInput;
use super::throttled_stream::ThrottledStream;
use crate::limits::{SFTP_CHANNEL_PACKET_BYTES, SFTP_REPLIES_JOINED_BYTES};

/// Serves a session until its end and returns its exit status.
pub(super) async fn serve<S>(shared: &Shared, client: Client, speaks: SessionProtocol, stream: S) -> u8
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let flow = Arc::new(Flow::default());
    let live = OpenConnection::of(Arc::clone(&flow), client.account.clone());
    shared.connections.add(&live);
    let Some((intake, replies)) = SessionInput::begin(shared, speaks, client, &flow) else {
        return 1;
    };
    let (from, to) = tokio::io::split(ThrottledStream::new(stream, Arc::clone(&flow)));
    let receiving = tokio::spawn(receive(from, intake));
    let mut sent = std::pin::pin!(send(to, replies, &flow));
    let status = tokio::select! {
        status = &mut sent => status,
        () = idle(&flow, shared.idle_timeout) => {
            flow.cut();
            sent.await
        }
    };
    receiving.abort();
    status
}

/// Passes received bytes to the session until the client closes its side.
async fn receive<S>(mut from: ReadHalf<ThrottledStream<S>>, mut intake: SessionInput)
where
    ThrottledStream<S>: AsyncRead,
{
    let mut bytes = vec![0; SFTP_CHANNEL_PACKET_BYTES as usize];
    while intake.is_open()
        && let Ok(received @ 1..) = from.read(&mut bytes).await
    {
        intake.take(bytes.get(..received).unwrap_or_default());
    }
}

/// Sends all replies, joins small ones, and returns the exit status.
async fn send<S>(mut to: WriteHalf<ThrottledStream<S>>, mut replies: Replies, flow: &Flow) -> u8
where
    ThrottledStream<S>: AsyncWrite,
{
    while let Some((reply, bytes)) = replies.next(SFTP_REPLIES_JOINED_BYTES).await {
        if to.write_all(&reply).await.is_err() {
            return 1;
        }
        replies.taken(bytes);
        flow.touch();
    }
    // The client may be gone.
    let _ = to.shutdown().await;
    if replies.refusal().is_some() {
        return TOO_MANY_SESSIONS_STATUS;
    }
    u8::from(replies.exit_status() != 0 || flow.is_cut())
}
