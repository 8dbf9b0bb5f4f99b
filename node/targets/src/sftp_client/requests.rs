//! Requests over one SFTP channel, from any number of tasks at the same time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use filegrid_base::ssh_packets::field_reader::{FieldReader, put_string, put_u32};
use filegrid_base::ssh_packets::packet_reader::PacketReader;
use filegrid_common::tasks;
use filegrid_outbound::limits::OUTBOUND_IDLE_TIMEOUT;
use futures::channel::oneshot;
use parking_lot::Mutex;
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use super::login::SessionEnd;
use super::reply::{Reply, malformed};
use crate::error::TargetError;
use crate::filesystem::FileError;

/// Version of the protocol.
const VERSION: u32 = 3;
/// Requests without a reply, which limit the memory of their data to some 30 MiB.
const REQUESTS_MAX_COUNT: usize = 128;
/// Data of a read or write that every server accepts.
const DATA_DEFAULT_BYTES: u64 = 32 << 10;
/// Data of a read or write that OpenSSH accepts.
const DATA_MAX_BYTES: u64 = 255 << 10;
/// Type, ID and length of a packet's head.
const HEAD_BYTES: usize = 5;

/// Types of packets (§3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Request {
    Init = 1,
    Open = 3,
    Close = 4,
    Read = 5,
    Write = 6,
    SetHandleAttributes = 10,
    OpenDirectory = 11,
    ReadDirectory = 12,
    Remove = 13,
    MakeDirectory = 14,
    RemoveDirectory = 15,
    RealPath = 16,
    Stat = 17,
    Rename = 18,
    Extended = 200,
}

/// Channel to an SFTP server.
pub(super) struct SftpRequests {
    packets: mpsc::UnboundedSender<Bytes>,
    waiting: Arc<WaitingRequests>,
    /// Where the handler of the connection notes its end.
    end: Arc<Mutex<SessionEnd>>,
    slots: Semaphore,
    next_id: AtomicU32,
    /// Names of the extensions that the server supports.
    extensions: Vec<String>,
    /// Longest data of a read or write.
    pub(super) data_max_bytes: u64,
}

/// Requests that wait for their replies.
#[derive(Default)]
struct WaitingRequests {
    replies: Mutex<HashMap<u32, oneshot::Sender<Bytes>>>,
    is_closed: AtomicBool,
}

impl WaitingRequests {
    fn add(&self, id: u32) -> oneshot::Receiver<Bytes> {
        let (sender, reply) = oneshot::channel();
        let mut replies = self.replies.lock();
        // Without a sender, the request fails at once.
        if !self.is_closed.load(Ordering::Acquire) {
            replies.insert(id, sender);
        }
        reply
    }

    /// Passes a packet to the request that waits for it.
    fn finish(&self, packet: Vec<u8>) {
        let packet = Bytes::from(packet);
        let id = packet.get(1..HEAD_BYTES).and_then(|id| id.first_chunk());
        let id = id.map(|id| u32::from_be_bytes(*id));
        let mut replies = self.replies.lock();
        if let Some(sender) = id.and_then(|id| replies.remove(&id)) {
            // The request may have been cancelled.
            let _ = sender.send(packet);
        }
    }

    /// Ends all requests, and refuses further ones.
    fn close(&self) {
        let mut replies = self.replies.lock();
        self.is_closed.store(true, Ordering::Release);
        replies.clear();
    }
}

impl SftpRequests {
    /// Starts the protocol on a channel.
    pub(super) async fn start(
        channel: Channel<Msg>,
        end: Arc<Mutex<SessionEnd>>,
    ) -> Result<Self, TargetError> {
        let (mut read, write) = channel.split();
        let (packets, queue) = mpsc::unbounded_channel();
        let waiting = Arc::new(WaitingRequests::default());
        tasks::spawn(send_packets(write, queue, Arc::clone(&waiting)));
        // The version has the place of the ID.
        let _ = packets.send(packet(Request::Init, VERSION, |_| {}));
        let (mut reader, mut first) = (PacketReader::default(), None);
        while first.is_none() {
            match read.wait().await {
                Some(ChannelMsg::Data { data }) => {
                    let pushed = reader.push(&data, |packet| first = Some(packet));
                    pushed.map_err(|_| malformed())?;
                }
                Some(ChannelMsg::Failure) => {
                    return Err(TargetError::of_target("the account has no access by SFTP"));
                }
                Some(ChannelMsg::Eof | ChannelMsg::Close) | None => return Err(end.lock().after_login()),
                Some(_) => {}
            }
        }
        let extensions = parse_version(&first.unwrap_or_default())?;
        tasks::spawn(receive_packets(read, reader, Arc::clone(&waiting)));
        let mut requests = Self {
            packets,
            waiting,
            end,
            slots: Semaphore::new(REQUESTS_MAX_COUNT),
            next_id: AtomicU32::new(1),
            extensions,
            data_max_bytes: DATA_DEFAULT_BYTES,
        };
        requests.data_max_bytes = requests.read_limits().await;
        Ok(requests)
    }

    /// Returns the longest data that the server accepts in both directions.
    async fn read_limits(&self) -> u64 {
        const LIMITS: &str = "limits@openssh.com";
        if !self.supports(LIMITS) {
            return DATA_DEFAULT_BYTES;
        }
        let reply = self.request(Request::Extended, |packet| put_string(packet, LIMITS.as_bytes()));
        let Ok(Reply::Extended(fields)) = reply.await else {
            return DATA_DEFAULT_BYTES;
        };
        let mut fields = FieldReader::new(&fields);
        let (_packet, read, write) = (fields.u64(), fields.u64().unwrap_or(0), fields.u64().unwrap_or(0));
        match read.min(write) {
            0 => DATA_DEFAULT_BYTES,
            limit => limit.min(DATA_MAX_BYTES),
        }
    }

    /// Returns true if the server supports an extension.
    pub(super) fn supports(&self, extension: &str) -> bool {
        self.extensions.iter().any(|known| known == extension)
    }

    /// Returns true if the connection is lost.
    pub(super) fn is_closed(&self) -> bool {
        self.waiting.is_closed.load(Ordering::Acquire)
    }

    /// Sends a request and waits for its reply. `fill` appends the fields.
    pub(super) async fn request(
        &self,
        kind: Request,
        fill: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Reply, FileError> {
        let _slot = self.slots.acquire().await;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let reply = self.waiting.add(id);
        if self.packets.send(packet(kind, id, fill)).is_err() {
            return Err(self.end.lock().after_login().into());
        }
        match timeout(OUTBOUND_IDLE_TIMEOUT, reply).await {
            Ok(Ok(packet)) => Reply::parse(packet.first().copied().unwrap_or(0), &packet, HEAD_BYTES),
            Ok(Err(_)) => Err(self.end.lock().after_login().into()),
            Err(_) => {
                self.waiting.close();
                Err(TargetError::temporary("the SFTP server does not respond in time").into())
            }
        }
    }

    /// Sends a request whose reply does not matter.
    pub(super) fn notify(&self, kind: Request, fill: impl FnOnce(&mut Vec<u8>)) {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        // Without a connection there is nobody to notify.
        let _ = self.packets.send(packet(kind, id, fill));
    }
}

pub(super) fn lost() -> TargetError {
    TargetError::temporary("the SFTP server closed the connection")
}

/// Builds a packet behind its length.
fn packet(kind: Request, id: u32, fill: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut packet = vec![0, 0, 0, 0, kind as u8];
    put_u32(&mut packet, id);
    fill(&mut packet);
    let length = u32::try_from(packet.len() - 4).unwrap_or(u32::MAX);
    if let Some(field) = packet.first_chunk_mut() {
        *field = length.to_be_bytes();
    }
    packet.into()
}

/// Returns the names of the extensions in the first packet of a server.
fn parse_version(packet: &[u8]) -> Result<Vec<String>, TargetError> {
    let mut fields = FieldReader::new(packet);
    let (kind, version) = (fields.u8(), fields.u32());
    if kind != Ok(2) {
        return Err(malformed());
    }
    if version.is_ok_and(|version| version < VERSION) || version.is_err() {
        return Err(TargetError::of_target(
            "the SFTP server is too old: it does not speak version 3",
        ));
    }
    let mut extensions = Vec::new();
    while let (Ok(name), Ok(_)) = (fields.string(), fields.string()) {
        extensions.push(String::from_utf8_lossy(name).into_owned());
    }
    Ok(extensions)
}

/// Sends the packets of all tasks. A packet is never cut, even if the task that made it is cancelled.
async fn send_packets(
    write: ChannelWriteHalf<Msg>,
    mut queue: mpsc::UnboundedReceiver<Bytes>,
    waiting: Arc<WaitingRequests>,
) {
    while let Some(packet) = queue.recv().await {
        if write.data_bytes(packet).await.is_err() {
            break;
        }
    }
    waiting.close();
    // The connection may be lost already.
    let _ = write.close().await;
}

async fn receive_packets(mut read: ChannelReadHalf, mut reader: PacketReader, waiting: Arc<WaitingRequests>) {
    while let Some(message) = read.wait().await {
        match message {
            ChannelMsg::Data { data } if reader.push(&data, |packet| waiting.finish(packet)).is_err() => {
                break;
            }
            ChannelMsg::Eof | ChannelMsg::Close => break,
            _ => {}
        }
    }
    waiting.close();
}
