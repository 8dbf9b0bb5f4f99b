//! SSH client that runs several transfers on one connection, each with all that its window allows.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use filegrid_sftp::field_reader::{FieldReader, put_string, put_u32};
use russh::client::{self, Handle, Msg, Session};
use russh::keys::PublicKeyOrCertificate;
use russh::{Channel, ChannelStream, Names};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use crate::sftp::{NAME, OK, PASSWORD, PUT, READ, read_fields, runtime, write_fields};

/// Data of one read or write request.
const DATA_BYTES: usize = 200_000;

/// Runs the clients of a test. Panics after two minutes.
pub fn run_clients<T>(clients: impl Future<Output = T>) -> T {
    let done = runtime().block_on(async { tokio::time::timeout(Duration::from_secs(120), clients).await });
    done.unwrap_or_else(|_| panic!("the clients did not finish in time"))
}

/// Handler that accepts every host key and counts the key exchanges.
pub struct ExchangeCounter(Arc<AtomicUsize>);

impl client::Handler for ExchangeCounter {
    type Error = russh::Error;

    async fn check_server_key(&mut self, _: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        Ok(true)
    }

    async fn kex_done(&mut self, _: Option<&[u8]>, _: &Names, _: &mut Session) -> Result<(), russh::Error> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

/// Connection of the account `anna`.
pub struct SshChannels {
    /// The connection, for other requests.
    pub handle: Handle<ExchangeCounter>,
    exchanges: Arc<AtomicUsize>,
}

impl SshChannels {
    /// Connects to a port of the loopback address and logs in.
    pub async fn connect(port: u16, mut config: client::Config) -> Self {
        config.nodelay = true;
        config.preferred.cipher = vec![russh::cipher::AES_128_GCM].into();
        let exchanges = Arc::new(AtomicUsize::new(0));
        let counter = ExchangeCounter(Arc::clone(&exchanges));
        let connected = client::connect(Arc::new(config), ("127.0.0.1", port), counter);
        let mut handle = connected.await.unwrap();
        assert!(
            handle
                .authenticate_password(NAME, PASSWORD)
                .await
                .unwrap()
                .success()
        );
        Self { handle, exchanges }
    }

    /// Connects like a client that reads no replies.
    ///
    /// Each channel has a window of one byte, which never grows.
    pub async fn connect_without_window(port: u16) -> Self {
        let mut config = client::Config::default();
        config.window_size = 1;
        Self::connect(port, config).await
    }

    /// Returns the number of key exchanges after the first one.
    pub fn rekey_count(&self) -> usize {
        self.exchanges.load(Ordering::Relaxed) - 1
    }

    /// Opens a channel and starts a command.
    pub async fn exec(&self, command: &str) -> Channel<Msg> {
        let channel = self.handle.channel_open_session().await.unwrap();
        channel.exec(true, command).await.unwrap();
        channel
    }

    /// Opens a channel, starts SFTP and sends the version.
    pub async fn start_sftp(&self) -> Channel<Msg> {
        let channel = self.handle.channel_open_session().await.unwrap();
        channel.request_subsystem(true, "sftp").await.unwrap();
        channel.data_bytes(sftp_request(1, 3, |_| {})).await.unwrap();
        channel
    }

    /// Opens a file on a new channel, and returns the channel and the handle.
    async fn open(&self, path: &str, flags: u32) -> (ChannelStream<Msg>, Vec<u8>) {
        let mut stream = self.start_sftp().await.into_stream();
        let open = sftp_request(3, 0, |out| {
            put_string(out, path.as_bytes());
            put_u32(out, flags);
            put_u32(out, 0);
        });
        stream.write_all(&open).await.unwrap();
        receive(&mut stream, 2).await;
        let reply = receive(&mut stream, 102).await;
        (stream, FieldReader::new(&reply).string().unwrap().to_vec())
    }

    /// Uploads a file by SFTP on a new channel.
    pub async fn put_by_sftp(&self, path: &str, bytes: &[u8]) {
        let (stream, open) = self.open(path, PUT).await;
        let (mut from, mut to) = tokio::io::split(stream);
        let requests = async {
            for (id, piece) in (0..).zip(bytes.chunks(DATA_BYTES)) {
                let at = u64::from(id) * DATA_BYTES as u64;
                let write = sftp_request(6, id, |out| write_fields(out, &open, at, piece));
                to.write_all(&write).await.unwrap();
            }
            let close = sftp_request(4, u32::MAX, |out| put_string(out, &open));
            to.write_all(&close).await.unwrap();
        };
        let replies = async {
            for _ in 0..=bytes.len().div_ceil(DATA_BYTES) {
                assert_eq!(receive(&mut from, 101).await[..4], OK.to_be_bytes());
            }
        };
        tokio::join!(requests, replies);
    }

    /// Downloads the first `length` bytes of a file by SFTP on a new channel.
    pub async fn get_by_sftp(&self, path: &str, length: usize) -> Vec<u8> {
        let (mut stream, open) = self.open(path, READ).await;
        let data_bytes = u32::try_from(DATA_BYTES).unwrap();
        let reads = (0..).zip((0..length as u64).step_by(DATA_BYTES));
        let reads =
            reads.flat_map(|(id, at)| sftp_request(5, id, |out| read_fields(out, &open, at, data_bytes)));
        stream.write_all(&reads.collect::<Vec<_>>()).await.unwrap();
        let mut bytes = Vec::new();
        while bytes.len() < length {
            bytes.extend_from_slice(&receive(&mut stream, 103).await[4..]);
        }
        bytes
    }

    /// Uploads a file by SCP on a new channel.
    pub async fn put_by_scp(&self, path: &str, bytes: &[u8]) {
        let mut stream = self.exec(&format!("scp -t {path}")).await.into_stream();
        assert_eq!(stream.read_u8().await.unwrap(), 0);
        let head = format!("C0644 {} f\n", bytes.len());
        stream.write_all(head.as_bytes()).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 0);
        // A writer that waits for the window would not notice the end of the connection.
        let (mut from, mut to) = tokio::io::split(stream);
        let content = async {
            to.write_all(bytes).await.unwrap();
            to.write_u8(0).await.unwrap();
        };
        tokio::join!(content, async { assert_eq!(from.read_u8().await.unwrap(), 0) });
    }

    /// Downloads a file by SCP on a new channel.
    pub async fn get_by_scp(&self, path: &str) -> Vec<u8> {
        let mut stream = BufReader::new(self.exec(&format!("scp -f {path}")).await.into_stream());
        stream.write_all(&[0, 0]).await.unwrap();
        let mut head = String::new();
        stream.read_line(&mut head).await.unwrap();
        let mut bytes = vec![0; head.split(' ').nth(1).unwrap().parse().unwrap()];
        stream.read_exact(&mut bytes).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 0);
        stream.write_u8(0).await.unwrap();
        bytes
    }
}

/// Returns an SFTP request behind its length. `fill` appends the fields.
pub fn sftp_request(kind: u8, id: u32, fill: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let (mut packet, mut request) = (vec![kind], Vec::new());
    put_u32(&mut packet, id);
    fill(&mut packet);
    put_string(&mut request, &packet);
    request
}

/// Receives an SFTP reply of a type, and returns the bytes after its ID.
async fn receive(from: &mut (impl AsyncRead + Unpin), kind: u8) -> Vec<u8> {
    let mut packet = vec![0; from.read_u32().await.unwrap() as usize];
    from.read_exact(&mut packet).await.unwrap();
    assert_eq!(packet[0], kind, "{}", String::from_utf8_lossy(&packet));
    packet.split_off(5)
}
