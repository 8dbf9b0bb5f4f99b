//! SFTP client (version 3) with one file at a time, and many requests in flight for it.

mod connection;
mod packet;
mod transfer;

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use russh::keys::{PrivateKey, decode_secret_key};
use russh::{cipher, client};

use self::connection::{Connection, expect_ok, refusal};
use self::packet::{EOF, Entry, Reply, Request};
use crate::cli::Cipher;
use crate::failure::Failure;
use crate::files::{File, Files};
use crate::limits::{PATH_MAX_BYTES, SFTP_REQUESTS_COUNT};
use crate::payload::Content;
use crate::run_config::SftpAccess;

/// Window of the SSH channel: bytes that the server may send before we extend it.
const WINDOW_BYTES: u32 = 8 << 20;
/// Maximum data in one SSH message, which fits the 35,000 bytes that every server accepts.
const MESSAGE_BYTES: u32 = 32 * 1024;
/// Maximum number of queued messages. A full window has fewer, so that the connection never blocks.
const MESSAGES_COUNT: usize = 1024;

/// Credentials, accepted host keys and SSH configuration.
pub struct Login {
    user: String,
    password: Option<String>,
    key: Option<Arc<PrivateKey>>,
    host_keys: Option<Vec<String>>,
    config: Arc<client::Config>,
    depth: u8,
    fsync: bool,
}

impl Login {
    /// Reads the private key.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn read(access: &SftpAccess) -> Result<Self, String> {
        let key = access.key.as_ref().map(|path| {
            let text = filegrid_common::key_file::ssh_private_key(path)?;
            let key = decode_secret_key(&text, access.password.as_deref());
            key.map(Arc::new)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))
        });
        let mut config = client::Config::default();
        if let Some(one) = access.cipher {
            config.preferred.cipher = vec![name(one)].into();
        }
        config.window_size = WINDOW_BYTES * u32::from(access.depth);
        config.maximum_packet_size = MESSAGE_BYTES;
        config.channel_buffer_size = MESSAGES_COUNT * usize::from(access.depth);
        Ok(Self {
            user: access.user.clone(),
            password: access.password.clone(),
            key: key.transpose()?,
            host_keys: access.host_keys.clone(),
            config: Arc::new(config),
            depth: access.depth,
            fsync: access.fsync,
        })
    }
}

fn name(cipher: Cipher) -> cipher::Name {
    match cipher {
        Cipher::Aes128Gcm => cipher::AES_128_GCM,
        Cipher::Aes256Gcm => cipher::AES_256_GCM,
        Cipher::Chacha20Poly1305 => cipher::CHACHA20_POLY1305,
    }
}

/// Server of SFTP.
pub struct SftpServer {
    /// Name as given in the options.
    pub name: String,
    /// Resolved address.
    pub address: SocketAddr,
    /// Credentials and SSH configuration.
    pub login: Arc<Login>,
}

/// SFTP client of a server.
pub struct SftpSession {
    server: Arc<SftpServer>,
    content: Arc<Content>,
    files: Arc<Files>,
    verify: bool,
    connection: Option<Connection>,
}

impl SftpSession {
    /// Creates a client, which connects on demand.
    #[must_use]
    pub fn new(server: Arc<SftpServer>, content: Arc<Content>, files: Arc<Files>, verify: bool) -> Self {
        Self {
            server,
            content,
            files,
            verify,
            connection: None,
        }
    }

    /// Connects and logs in, unless it is connected already.
    ///
    /// # Errors
    ///
    /// If the connection or the login fails.
    pub async fn connect(&mut self) -> Result<(), Failure> {
        self.with(async |_| Ok(())).await
    }

    /// Runs an operation over the connection, and logs in first if there is none.
    ///
    /// The connection is taken out meanwhile, so that it is not used again after a cancelled operation.
    async fn with<T>(
        &mut self,
        act: impl AsyncFnOnce(&mut Connection) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::log_in(&self.server).await?,
        };
        let done = act(&mut connection).await;
        // A reply that is still missing could be mistaken for one to the next operation.
        let is_quiet = connection.waiting() == 0;
        if is_quiet
            && done
                .as_ref()
                .map_or_else(|failure| !failure.is_connection_broken, |_| true)
        {
            self.connection = Some(connection);
        }
        done
    }

    /// Uploads a file and returns its size.
    ///
    /// # Errors
    ///
    /// If the upload fails.
    pub async fn upload(&mut self, file: &File) -> Result<u64, Failure> {
        let content = Arc::clone(&self.content);
        self.with(async |connection| transfer::put(connection, &content, file).await)
            .await
    }

    /// Downloads a file, compares it if `verify` is true, and returns its size.
    ///
    /// # Errors
    ///
    /// If the download fails, or the content is wrong.
    pub async fn download(&mut self, file: &File, verify: bool) -> Result<u64, Failure> {
        let content = Arc::clone(&self.content);
        self.with(async |connection| transfer::get(connection, &content, file, verify).await)
            .await
    }

    /// Lists the directory of the prepared files and returns the length of all names.
    ///
    /// # Errors
    ///
    /// If a request fails, or the listing is wrong.
    pub async fn list(&mut self) -> Result<u64, Failure> {
        let (files, verify) = (Arc::clone(&self.files), self.verify);
        self.with(async |connection| {
            let entries = entries(connection, &files.prepared_directory()).await?;
            let bytes = entries.iter().map(|entry| entry.name.len() as u64).sum();
            if verify {
                let entries = entries
                    .into_iter()
                    .map(|entry| (entry.name, entry.size))
                    .collect();
                files.compare(entries).map_err(Failure::wrong_content)?;
            }
            Ok(bytes)
        })
        .await
    }

    /// Creates a directory in an existing one.
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub async fn make_directory(&mut self, path: &str) -> Result<(), Failure> {
        // The flags 0 stand for no attributes.
        let reply = self
            .with(async |connection| {
                connection
                    .request(Request::MakeDirectory, |of| of.string(path.as_bytes()).u32(0))
                    .await
            })
            .await?;
        expect_ok(reply)
    }

    /// Deletes a file.
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub async fn delete_file(&mut self, path: &str) -> Result<(), Failure> {
        let reply = self
            .with(async |connection| {
                connection
                    .request(Request::Remove, |of| of.string(path.as_bytes()))
                    .await
            })
            .await?;
        expect_ok(reply)
    }

    /// Deletes a directory with its contents.
    ///
    /// # Errors
    ///
    /// If a request fails.
    pub async fn delete(&mut self, path: &str) -> Result<(), Failure> {
        self.with(async |connection| delete(connection, path).await).await
    }

    /// Closes the connection in good order.
    pub async fn end(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.end().await;
        }
    }
}

/// Opens a file or directory and returns its handle.
async fn open(
    connection: &mut Connection,
    kind: Request,
    path: &str,
    flags: Option<u32>,
) -> Result<Bytes, Failure> {
    let reply = connection.request(kind, |request| {
        let request = request.string(path.as_bytes());
        match flags {
            Some(flags) => request.u32(flags).u32(0),
            None => request,
        }
    });
    match reply.await? {
        Reply::Handle(handle) => Ok(handle),
        other => Err(refusal(other)),
    }
}

async fn close(connection: &mut Connection, handle: &[u8]) -> Result<(), Failure> {
    expect_ok(connection.request(Request::Close, |of| of.string(handle)).await?)
}

/// Lists a directory without itself and its parent.
async fn entries(connection: &mut Connection, path: &str) -> Result<Vec<Entry>, Failure> {
    let handle = open(connection, Request::OpenDirectory, path, None).await?;
    let mut entries = Vec::new();
    loop {
        match connection
            .request(Request::ReadDirectory, |of| of.string(&handle))
            .await?
        {
            Reply::Names(more) if !more.is_empty() => {
                entries.extend(
                    more.into_iter()
                        .filter(|entry| entry.name != "." && entry.name != ".."),
                );
            }
            Reply::Status { code: EOF, .. } => break,
            other => {
                close(connection, &handle).await?;
                return Err(refusal(other));
            }
        }
    }
    close(connection, &handle).await?;
    Ok(entries)
}

/// Deletes a directory with its contents, from the leaves up.
async fn delete(connection: &mut Connection, path: &str) -> Result<(), Failure> {
    let mut waiting = vec![(path.to_owned(), false)];
    while let Some((path, is_listed)) = waiting.pop() {
        if is_listed {
            expect_ok(
                connection
                    .request(Request::RemoveDirectory, |of| of.string(path.as_bytes()))
                    .await?,
            )?;
            continue;
        }
        if path.len() > PATH_MAX_BYTES {
            return Err(Failure::malformed("directories are nested too deeply"));
        }
        waiting.push((path.clone(), true));
        for entry in entries(connection, &path).await? {
            if entry.name.contains('/') {
                continue;
            }
            let below = format!("{path}/{}", entry.name);
            if entry.is_directory {
                waiting.push((below, false));
                continue;
            }
            connection
                .send(Request::Remove, 256, |of| of.string(below.as_bytes()))
                .await?;
            if connection.waiting() >= SFTP_REQUESTS_COUNT {
                removed(connection).await?;
            }
        }
        while connection.waiting() > 0 {
            removed(connection).await?;
        }
    }
    Ok(())
}

async fn removed(connection: &mut Connection) -> Result<(), Failure> {
    let (_, reply) = connection.receive().await?;
    expect_ok(reply)
}
