//! SFTP client for tests that sends packets unchanged.

use std::sync::Arc;
use std::time::Duration;

use filegrid_sftp::field_reader::{FieldReader, put_string, put_u32, put_u64};
use russh::client::{self, Handle};
use russh::keys::ssh_key::certificate::Builder;
use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::keys::{PrivateKey, PrivateKeyWithHashAlg, PublicKeyOrCertificate};
use russh::{Channel, ChannelMsg};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::{Patience, Server};

/// Name of the account that [`server`] creates.
pub const NAME: &str = "anna";
/// Password of all accounts.
pub const PASSWORD: &str = "correct horse";

/// `SSH_FXF_READ`.
pub const READ: u32 = 1;
/// `SSH_FXF_WRITE`.
pub const WRITE: u32 = 2;
/// `SSH_FXF_APPEND`.
pub const APPEND: u32 = 4;
/// `SSH_FXF_CREAT`.
pub const CREATE: u32 = 8;
/// `SSH_FXF_TRUNC`.
pub const TRUNCATE: u32 = 0x10;
/// `SSH_FXF_EXCL`.
pub const EXCLUSIVE: u32 = 0x20;
/// Flags with which the `put` command opens a file.
pub const PUT: u32 = WRITE | CREATE | TRUNCATE;

/// `SSH_FX_OK`.
pub const OK: u32 = 0;
/// `SSH_FX_EOF`.
pub const EOF: u32 = 1;
/// `SSH_FX_NO_SUCH_FILE`.
pub const NO_SUCH_FILE: u32 = 2;
/// `SSH_FX_PERMISSION_DENIED`.
pub const DENIED: u32 = 3;
/// `SSH_FX_FAILURE`.
pub const FAILURE: u32 = 4;
/// `SSH_FX_BAD_MESSAGE`.
pub const BAD_MESSAGE: u32 = 5;
/// `SSH_FX_OP_UNSUPPORTED`.
pub const UNSUPPORTED: u32 = 8;

/// Starts a server with the account `anna`, which may write to the root directory.
pub fn server() -> Server {
    server_with(&[])
}

/// Starts a server like [`server`], with changes to its configuration.
pub fn server_with(settings: &[(&str, &str)]) -> Server {
    let server = Server::start_with(settings);
    account(&server, NAME, "/", "RW");
    server
}

/// Creates an account, waits until it can log in, and returns its ID.
pub fn account(server: &Server, name: &str, root: &str, rights: &str) -> u64 {
    let id = server.add_account(name, PASSWORD, root, rights);
    // Nodes apply changes of the registry within a second.
    let runtime = runtime();
    until(|| runtime.block_on(login(server, name, PASSWORD)).ok().map(drop));
    id
}

/// Creates a runtime for an SSH client on this thread.
pub fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

/// Repeats a request until it returns a value.
#[track_caller]
pub fn until<T>(mut ask: impl FnMut() -> Option<T>) -> T {
    Patience::USUAL.poll(|| ask().ok_or("the request returns nothing"))
}

/// SSH client handler that accepts every host key.
pub struct Trusting;

impl client::Handler for Trusting {
    type Error = russh::Error;

    async fn check_server_key(&mut self, _: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        Ok(true)
    }
}

/// Connects and logs in with a password.
pub async fn login(server: &Server, name: &str, password: &str) -> Result<Handle<Trusting>, String> {
    login_by(server, name, Secret::Password(password)).await
}

/// Means by which a client proves who it is.
#[derive(Clone, Copy)]
pub enum Secret<'a> {
    /// Password or app password.
    Password(&'a str),
    /// Key that [`own_key`] returns.
    OwnKey,
    /// Certificate for the login name, signed by [`authority`].
    Certificate,
}

fn private_key(seed: u8) -> PrivateKey {
    Ed25519Keypair::from_seed(&[seed; 32]).into()
}

/// Returns the line of `rsaKey` that admits [`Secret::OwnKey`].
pub fn own_key() -> String {
    private_key(1).public_key().to_openssh().unwrap()
}

/// Returns the line of `rsaKey` that admits [`Secret::Certificate`].
pub fn authority() -> String {
    format!(
        "cert-authority {}",
        private_key(2).public_key().to_openssh().unwrap()
    )
}

/// Connects and logs in.
pub async fn login_by(server: &Server, name: &str, secret: Secret<'_>) -> Result<Handle<Trusting>, String> {
    let config = Arc::new(client::Config::default());
    let address = ("127.0.0.1", server.port_of("sftp"));
    let connected = client::connect(config, address, Trusting).await;
    let (mut session, key) = (
        connected.map_err(|error| error.to_string())?,
        Arc::new(private_key(1)),
    );
    let answer = match secret {
        Secret::Password(password) => session.authenticate_password(name, password).await,
        Secret::OwnKey => {
            session
                .authenticate_publickey(name, PrivateKeyWithHashAlg::new(key, None))
                .await
        }
        Secret::Certificate => {
            let mut builder = Builder::new([0; 16], key.public_key().clone(), 0, u32::MAX.into()).unwrap();
            builder.valid_principal(name).unwrap();
            let certificate = builder.sign(&private_key(2)).unwrap();
            let key = PrivateKeyWithHashAlg::new(key, None);
            session.authenticate_openssh_cert(name, key, certificate).await
        }
    };
    match answer {
        Ok(answer) if answer.success() => Ok(session),
        other => Err(format!("{other:?}")),
    }
}

/// SFTP session.
pub struct Sftp {
    runtime: Runtime,
    session: Handle<Trusting>,
    channel: Channel<client::Msg>,
    arrived: Vec<u8>,
    id: u32,
}

/// File or directory handle of the server.
pub type Open = Vec<u8>;

impl Sftp {
    /// Logs in as `anna` and exchanges versions.
    pub fn start(server: &Server) -> Self {
        Self::start_as(server, NAME)
    }

    /// Logs in to an account and exchanges versions.
    #[track_caller]
    pub fn start_as(server: &Server, name: &str) -> Self {
        Self::start_by(server, name, Secret::Password(PASSWORD))
    }

    /// Logs in with a secret and exchanges versions.
    #[track_caller]
    pub fn start_by(server: &Server, name: &str, secret: Secret<'_>) -> Self {
        let mut sftp = Self::connect_by(server, name, secret);
        sftp.send(&[1, 0, 0, 0, 3]);
        let hello = sftp.packet().unwrap();
        assert_eq!(hello[..5], [2, 0, 0, 0, 3]);
        sftp
    }

    /// Logs in and requests the SFTP subsystem.
    #[track_caller]
    pub fn connect(server: &Server, name: &str) -> Self {
        Self::connect_by(server, name, Secret::Password(PASSWORD))
    }

    #[track_caller]
    fn connect_by(server: &Server, name: &str, secret: Secret<'_>) -> Self {
        let runtime = runtime();
        let (session, channel) = runtime.block_on(async {
            let session = login_by(server, name, secret).await.unwrap();
            let channel = session.channel_open_session().await.unwrap();
            channel.request_subsystem(true, "sftp").await.unwrap();
            (session, channel)
        });
        Self {
            runtime,
            session,
            channel,
            arrived: Vec::new(),
            id: 0,
        }
    }

    /// Sends a packet with its length.
    pub fn send(&mut self, packet: &[u8]) {
        let mut bytes = Vec::new();
        put_string(&mut bytes, packet);
        self.send_raw(bytes);
    }

    /// Sends bytes without a length before them.
    pub fn send_raw(&mut self, bytes: Vec<u8>) {
        // An error is expected if the server has closed the connection.
        let _ = self.runtime.block_on(self.channel.data(bytes.as_slice()));
    }

    /// Sends bytes again and again, and returns true if the server stops that before `max_bytes`.
    ///
    /// A server stops it by closing the connection, or by opening a closed window for only a few bytes.
    pub fn is_flood_stopped(&mut self, bytes: &[u8], max_bytes: usize) -> bool {
        const FEW_BYTES: usize = 100;
        let (channel, session) = (&self.channel, &self.session);
        let flood = async {
            let (mut sent, mut was_closed) = (0, false);
            while sent < max_bytes {
                let window = channel.writable_packet_size().await;
                if session.is_closed() || (was_closed && (1..FEW_BYTES).contains(&window)) {
                    return true;
                }
                was_closed = window == 0;
                let rest = &bytes[sent % bytes.len()..];
                let part = &rest[..window.min(rest.len())];
                if part.is_empty() {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                } else if channel.data(part).await.is_err() {
                    return true;
                }
                sent += part.len();
            }
            false
        };
        self.runtime
            .block_on(async { tokio::time::timeout(Duration::from_secs(60), flood).await })
            .unwrap_or_else(|_| panic!("the server must open the window or close the connection"))
    }

    /// Receives a packet without its length. Returns `None` after the end of the session.
    pub fn packet(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Some(length) = self.arrived.first_chunk() {
                let length = u32::from_be_bytes(*length) as usize;
                if self.arrived.len() >= 4 + length {
                    let packet = self.arrived[4..4 + length].to_vec();
                    self.arrived.drain(..4 + length);
                    return Some(packet);
                }
            }
            let message = self.runtime.block_on(async {
                let waiting = self.channel.wait();
                tokio::time::timeout(Duration::from_secs(60), waiting)
                    .await
                    .unwrap()
            });
            match message {
                Some(ChannelMsg::Data { data }) => self.arrived.extend_from_slice(&data),
                Some(ChannelMsg::Eof | ChannelMsg::Close) | None => return None,
                Some(_) => {}
            }
        }
    }

    /// Sends a request and returns its ID.
    pub fn request(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> u32 {
        self.id += 1;
        let mut packet = vec![kind];
        put_u32(&mut packet, self.id);
        write(&mut packet);
        self.send(&packet);
        self.id
    }

    /// Sends a request. Returns the type of the reply and the bytes after its ID.
    #[track_caller]
    pub fn ask(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> (u8, Vec<u8>) {
        let id = self.request(kind, write);
        let packet = self.packet().unwrap();
        assert_eq!(packet[1..5], id.to_be_bytes());
        (packet[0], packet[5..].to_vec())
    }

    /// Sends a request and returns the status code of the reply.
    #[track_caller]
    pub fn status(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> u32 {
        let (kind, reply) = self.ask(kind, write);
        assert_eq!(kind, 101, "{reply:?}");
        FieldReader::new(&reply).u32().unwrap()
    }

    /// Sends a request with a path and returns the status code of the reply.
    #[track_caller]
    pub fn path(&mut self, kind: u8, path: &str) -> u32 {
        self.status(kind, |out| {
            put_string(out, path.as_bytes());
            if kind == 14 {
                put_u32(out, 0);
            }
        })
    }

    /// Opens a file. Returns the status code if the server refuses.
    #[track_caller]
    pub fn try_open(&mut self, path: &str, flags: u32) -> Result<Open, u32> {
        let (kind, reply) = self.ask(3, |out| {
            put_string(out, path.as_bytes());
            put_u32(out, flags);
            put_u32(out, 0);
        });
        let mut fields = FieldReader::new(&reply);
        match kind {
            102 => Ok(fields.string().unwrap().to_vec()),
            _ => Err(fields.u32().unwrap()),
        }
    }

    /// Opens a file, and asserts that this succeeds.
    #[track_caller]
    pub fn open(&mut self, path: &str, flags: u32) -> Open {
        self.try_open(path, flags).unwrap()
    }

    /// Writes to a file and returns the status code.
    #[track_caller]
    pub fn write(&mut self, open: &Open, at: u64, bytes: &[u8]) -> u32 {
        self.status(6, |out| write_fields(out, open, at, bytes))
    }

    /// Reads from a file. Returns the status code if the reply has no data.
    #[track_caller]
    pub fn read(&mut self, open: &Open, at: u64, length: u32) -> Result<Vec<u8>, u32> {
        let (kind, reply) = self.ask(5, |out| read_fields(out, open, at, length));
        let mut fields = FieldReader::new(&reply);
        match kind {
            103 => Ok(fields.string().unwrap().to_vec()),
            _ => Err(fields.u32().unwrap()),
        }
    }

    /// Closes a handle and returns the status code.
    #[track_caller]
    pub fn close(&mut self, open: &Open) -> u32 {
        self.status(4, |out| put_string(out, open))
    }

    /// Uploads a file.
    #[track_caller]
    pub fn put(&mut self, path: &str, bytes: &[u8]) {
        let open = self.open(path, PUT);
        for (at, piece) in (0..).step_by(30_000).zip(bytes.chunks(30_000)) {
            assert_eq!(self.write(&open, at, piece), OK);
        }
        assert_eq!(self.close(&open), OK);
    }

    /// Downloads a file.
    #[track_caller]
    pub fn get(&mut self, path: &str) -> Vec<u8> {
        let open = self.open(path, READ);
        let mut bytes = Vec::new();
        while let Ok(piece) = self.read(&open, bytes.len() as u64, 200_000) {
            bytes.extend_from_slice(&piece);
        }
        assert_eq!(self.close(&open), OK);
        bytes
    }

    /// Returns size and modification time of a path, requested with STAT (17).
    #[track_caller]
    pub fn stat(&mut self, path: &str) -> Result<(u64, u32), u32> {
        let (kind, reply) = self.ask(17, |out| put_string(out, path.as_bytes()));
        told(kind, &reply)
    }

    /// Returns size and modification time of an open file, requested with FSTAT (8).
    #[track_caller]
    pub fn fstat(&mut self, open: &Open) -> Result<(u64, u32), u32> {
        let (kind, reply) = self.ask(8, |out| put_string(out, open));
        told(kind, &reply)
    }

    /// Lists a directory. Returns the names and the number of replies.
    #[track_caller]
    pub fn list(&mut self, path: &str) -> (Vec<String>, usize) {
        let (kind, reply) = self.ask(11, |out| put_string(out, path.as_bytes()));
        assert_eq!(kind, 102, "{reply:?}");
        let open = FieldReader::new(&reply).string().unwrap().to_vec();
        let (mut names, mut pages) = (Vec::new(), 0);
        loop {
            let (kind, reply) = self.ask(12, |out| put_string(out, &open));
            let mut fields = FieldReader::new(&reply);
            let count = fields.u32().unwrap();
            if kind == 101 {
                assert_eq!(count, EOF);
                break;
            }
            pages += 1;
            for _ in 0..count {
                names.push(String::from_utf8(fields.string().unwrap().to_vec()).unwrap());
                fields.string().unwrap();
                filegrid_sftp::attributes::AttrChanges::read(&mut fields).unwrap();
            }
            assert!(fields.is_empty());
        }
        assert_eq!(self.close(&open), OK);
        (names, pages)
    }

    /// Makes the written bytes durable, and returns the status.
    pub fn fsync(&mut self, open: &Open) -> u32 {
        self.status(200, |out| {
            put_string(out, b"fsync@openssh.com");
            put_string(out, open);
        })
    }

    /// Answers keepalives for some time, and sends no request.
    pub fn stay_quiet(&self, time: Duration) {
        self.runtime.block_on(async { tokio::time::sleep(time).await });
    }

    /// Closes the connection without ending the session.
    pub fn drop_connection(self) {
        let Self { runtime, session, .. } = self;
        drop(session);
        drop(runtime);
    }

    /// Waits until the server has ended the session.
    pub fn has_ended(&mut self) -> bool {
        while self.packet().is_some() {}
        true
    }
}

/// Appends the fields of a WRITE request.
pub fn write_fields(out: &mut Vec<u8>, open: &Open, at: u64, bytes: &[u8]) {
    put_string(out, open);
    put_u64(out, at);
    put_string(out, bytes);
}

/// Appends the fields of a READ request.
pub fn read_fields(out: &mut Vec<u8>, open: &Open, at: u64, length: u32) {
    put_string(out, open);
    put_u64(out, at);
    put_u32(out, length);
}

fn told(kind: u8, reply: &[u8]) -> Result<(u64, u32), u32> {
    let mut fields = FieldReader::new(reply);
    if kind == 101 {
        return Err(fields.u32().unwrap());
    }
    assert_eq!(kind, 105);
    let wanted = filegrid_sftp::attributes::AttrChanges::read(&mut fields).unwrap();
    Ok((wanted.size.unwrap(), wanted.mtime.unwrap()))
}

impl Server {
    /// Waits until bin and history have the synced bytes of a path. Restores and returns them.
    #[track_caller]
    pub fn restore_synced(&self, path: &str) -> Vec<u8> {
        let find = |route: &str, is_meant: &dyn Fn(&Value) -> bool| {
            until(|| {
                let page = self.ask(&self.token, "GET", route, &Value::Null).json();
                page["items"]
                    .as_array()?
                    .iter()
                    .find(|item| is_meant(item))
                    .cloned()
            })
        };
        let entry = find("/bin", &|entry| {
            entry["path"] == path && entry["unconfirmed"] == true
        });
        let event = find("/history?types=transfer.failed", &|event| {
            event["data"]["path"] == path && event["data"]["code"] == "unpublished"
        });
        assert_eq!(event["data"]["bytes"], entry["size"]);
        assert_eq!(entry["deletedBy"], NAME);
        let route = format!("/bin/{}/restore", entry["id"].as_str().unwrap());
        let to = format!("{path}.synced");
        let restored = self.json(&self.token, &route, &json!({ "to": to }));
        assert_eq!(restored.status, 200, "{}", restored.text());
        self.get(&to).body
    }
}
