//! SFTP session over SSH: sends requests, and matches replies to them by their IDs.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use russh::client::{self, Handle};
use russh::keys::{HashAlg, PrivateKeyWithHashAlg, PublicKeyOrCertificate};
use russh::{ChannelMsg, ChannelReadHalf, ChannelWriteHalf, Disconnect};
use tokio::io::BufReader;
use tokio::net::TcpStream;

use super::packet::{EOF, Fields, OK, Reply, Request, RequestWriter, take};
use super::{Login, SftpServer};
use crate::failure::Failure;
use crate::limits::{SFTP_DATA_DEFAULT_BYTES, SFTP_DATA_MAX_BYTES, SSH_READ_BYTES};

/// Extension that announces the maximum length of reads and writes.
const LIMITS: &str = "limits@openssh.com";

/// Verification of the host key, which also keeps its fingerprint for the error message.
struct HostKeyVerifier {
    login: Arc<Login>,
    seen: Arc<Mutex<Option<String>>>,
}

impl client::Handler for HostKeyVerifier {
    type Error = russh::Error;

    async fn check_server_key(&mut self, key: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        let fingerprint = match key {
            PublicKeyOrCertificate::PublicKey { key, .. } => key.fingerprint(HashAlg::Sha256),
            PublicKeyOrCertificate::Certificate(certificate) => {
                certificate.public_key().fingerprint(HashAlg::Sha256)
            }
        };
        let fingerprint = fingerprint.to_string();
        let is_right = self
            .login
            .host_keys
            .as_ref()
            .is_none_or(|keys| keys.contains(&fingerprint));
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = Some(fingerprint);
        Ok(is_right)
    }
}

/// SFTP session.
pub(super) struct Connection {
    handle: Handle<HostKeyVerifier>,
    read: ChannelReadHalf,
    write: ChannelWriteHalf<client::Msg>,
    arrived: BytesMut,
    /// IDs of the requests without a reply, in the order of sending.
    waiting: VecDeque<u32>,
    next_id: u32,
    /// Maximum length of reads and writes.
    pub piece: u32,
    /// Multiple of the requests in flight.
    pub depth: usize,
    /// True if each upload is flushed by a request.
    pub fsync: bool,
}

impl Connection {
    /// Connects, logs in and negotiates the protocol version.
    ///
    /// # Errors
    ///
    /// If the connection, the login or the negotiation fails.
    pub(super) async fn log_in(server: &SftpServer) -> Result<Self, Failure> {
        let stream = TcpStream::connect(server.address).await?;
        stream.set_nodelay(true)?;
        // russh reads the length of each packet separately, which the buffer makes cheap.
        let stream = BufReader::with_capacity(SSH_READ_BYTES, stream);
        let seen = Arc::new(Mutex::new(None));
        let checking = HostKeyVerifier {
            login: Arc::clone(&server.login),
            seen: Arc::clone(&seen),
        };
        let connected = client::connect_stream(Arc::clone(&server.login.config), stream, checking).await;
        let mut handle = match connected {
            Ok(handle) => handle,
            Err(russh::Error::UnknownKey) => {
                let seen = seen
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .take()
                    .unwrap_or_default();
                let text = format!("its host key is {seen}; pass it with --host-key, or use --insecure");
                return Err(Failure::refused("unknown server", text).with_broken_connection());
            }
            Err(error) => return Err(ssh(&error)),
        };
        authenticate(&mut handle, &server.login).await?;
        let channel = handle.channel_open_session().await.map_err(|error| ssh(&error))?;
        channel
            .request_subsystem(true, "sftp")
            .await
            .map_err(|error| ssh(&error))?;
        let (read, write) = channel.split();
        let mut connection = Self {
            handle,
            read,
            write,
            arrived: BytesMut::new(),
            waiting: VecDeque::new(),
            next_id: 0,
            piece: SFTP_DATA_DEFAULT_BYTES,
            depth: server.login.depth.into(),
            fsync: server.login.fsync,
        };
        connection.negotiate_version().await?;
        Ok(connection)
    }

    async fn negotiate_version(&mut self) -> Result<(), Failure> {
        // The first packet has the version in the place of the ID.
        let hello = RequestWriter::new(Request::Init, 3, 0).finish();
        self.write.data_bytes(hello).await.map_err(|error| ssh(&error))?;
        let (version, reply) = self.packet().await?;
        let Reply::Version(extensions) = reply else {
            return Err(Failure::malformed("the first packet has no version"));
        };
        if version < 3 {
            return Err(Failure::malformed(format!(
                "SFTP version {version} is not supported"
            )));
        }
        if extensions.iter().any(|extension| extension == LIMITS) {
            let reply = self
                .request(Request::Extended, |request| request.string(LIMITS.as_bytes()))
                .await?;
            if let Reply::Extended(fields) = reply {
                self.piece = piece(fields);
            }
        }
        Ok(())
    }

    /// Sends a request and returns its ID. The reply must be received separately.
    ///
    /// # Errors
    ///
    /// If the connection is lost.
    pub(super) async fn send(
        &mut self,
        kind: Request,
        room: usize,
        fields: impl FnOnce(RequestWriter) -> RequestWriter,
    ) -> Result<u32, Failure> {
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        let packet = fields(RequestWriter::new(kind, id, room)).finish();
        self.write.data_bytes(packet).await.map_err(|error| ssh(&error))?;
        self.waiting.push_back(id);
        Ok(id)
    }

    /// Returns the number of requests without a reply.
    #[must_use]
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Receives the next reply with the ID of its request. Servers may reply in any order.
    ///
    /// # Errors
    ///
    /// If the connection fails, or the reply matches no request.
    pub(super) async fn receive(&mut self) -> Result<(u32, Reply), Failure> {
        let (id, reply) = self.packet().await?;
        let at = self.waiting.iter().position(|waiting| *waiting == id);
        let at = at.ok_or_else(|| Failure::malformed("the reply matches no request"))?;
        self.waiting.remove(at);
        Ok((id, reply))
    }

    /// Sends a request and waits for its reply.
    ///
    /// # Errors
    ///
    /// If the connection fails, or the reply belongs to another request.
    pub(super) async fn request(
        &mut self,
        kind: Request,
        fields: impl FnOnce(RequestWriter) -> RequestWriter,
    ) -> Result<Reply, Failure> {
        let id = self.send(kind, 256, fields).await?;
        let (reply_id, reply) = self.receive().await?;
        if reply_id == id {
            Ok(reply)
        } else {
            Err(Failure::malformed("the reply belongs to another request"))
        }
    }

    async fn packet(&mut self) -> Result<(u32, Reply), Failure> {
        loop {
            if let Some(packet) = take(&mut self.arrived).map_err(Failure::malformed)? {
                return Ok(packet);
            }
            match self.read.wait().await {
                Some(ChannelMsg::Data { data }) => self.arrived.extend_from_slice(&data),
                Some(ChannelMsg::Eof | ChannelMsg::Close) | None => return Err(Failure::closed()),
                Some(ChannelMsg::Failure) => {
                    return Err(
                        Failure::refused("SSH", "the server does not support SFTP").with_broken_connection()
                    );
                }
                Some(_) => {}
            }
        }
    }

    /// Closes the connection.
    pub(super) async fn end(self) {
        // The connection is closed even if this fails.
        let _ = self.handle.disconnect(Disconnect::ByApplication, "", "").await;
    }
}

async fn authenticate(handle: &mut Handle<HostKeyVerifier>, login: &Login) -> Result<(), Failure> {
    let user = login.user.as_str();
    let result = if let Some(key) = &login.key {
        let hash = handle
            .best_supported_rsa_hash()
            .await
            .map_err(|error| ssh(&error))?
            .flatten();
        handle
            .authenticate_publickey(user, PrivateKeyWithHashAlg::new(Arc::clone(key), hash))
            .await
    } else {
        handle
            .authenticate_password(user, login.password.clone().unwrap_or_default())
            .await
    };
    match result {
        Ok(login) if login.success() => Ok(()),
        Ok(_) => Err(Failure::refused(
            "login refused",
            format!("the server rejects the credentials of {user}"),
        )
        .with_broken_connection()),
        Err(error) => Err(ssh(&error)),
    }
}

/// Parses the maximum length of both reads and writes from the reply to [`LIMITS`].
///
/// The fields are the maximum lengths of packets, reads and writes, and the number of open handles.
fn piece(fields: Bytes) -> u32 {
    let mut fields = Fields(fields);
    let _packet = fields.u64();
    let lengths = (fields.u64().unwrap_or(0), fields.u64().unwrap_or(0));
    // 0 means that the server announces no limit.
    let least = lengths.0.min(lengths.1);
    let announced = u32::try_from(least).unwrap_or(u32::MAX);
    if announced == 0 {
        SFTP_DATA_DEFAULT_BYTES
    } else {
        announced.min(SFTP_DATA_MAX_BYTES)
    }
}

fn ssh(error: &russh::Error) -> Failure {
    match error {
        russh::Error::IO(error) => Failure::from(std::io::Error::new(error.kind(), error.to_string())),
        russh::Error::HUP | russh::Error::Disconnect | russh::Error::SendError => Failure::closed(),
        other => Failure::refused("SSH", other.to_string()).with_broken_connection(),
    }
}

/// Checks that a request succeeded.
///
/// # Errors
///
/// If the status is not OK.
pub(super) fn expect_ok(reply: Reply) -> Result<(), Failure> {
    match reply {
        Reply::Status { code: OK, .. } => Ok(()),
        other => Err(refusal(other)),
    }
}

/// Converts an unexpected reply to a failure.
#[must_use]
pub(super) fn refusal(reply: Reply) -> Failure {
    match reply {
        Reply::Status { code: EOF, text } => Failure::refused("SFTP end of file", text),
        Reply::Status { code, text } => {
            let name = match code {
                2 => "no such file",
                3 => "permission denied",
                4 => "failure",
                5 => "bad message",
                8 => "unsupported",
                _ => "other status",
            };
            Failure::refused(format!("SFTP {code} {name}"), text)
        }
        _ => Failure::malformed("unexpected type of reply"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_what_both_sides_take() {
        let length = |values: [u64; 4]| {
            let bytes: Vec<u8> = values.iter().flat_map(|value| value.to_be_bytes()).collect();
            piece(bytes.into())
        };
        assert_eq!(length([1 << 20, 100_000, 90_000, 0]), 90_000);
        assert_eq!(length([0, 0, 0, 0]), SFTP_DATA_DEFAULT_BYTES);
        assert_eq!(length([0, u64::MAX, 1 << 40, 0]), SFTP_DATA_MAX_BYTES);
        assert_eq!(piece(Bytes::new()), SFTP_DATA_DEFAULT_BYTES);
    }
}
