//! SSH connection to an SFTP server: host key, and a new connection after a failure.

use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use filegrid_outbound::limits::OUTBOUND_TIMEOUT;
use filegrid_outbound::{Connector, OutboundError};
use parking_lot::Mutex;
use russh::client::{self, DisconnectReason, Handle};
use russh::keys::{Algorithm, HashAlg, PublicKeyOrCertificate, ssh_encoding};
use tokio::time::timeout;

use super::algorithms::{no_common_algorithm, set_algorithms};
use super::keys::ExpectedHostKey;
use super::login::{LoginFailure, SessionEnd, log_in};
use super::preamble::WithoutPreamble;
use super::read_ahead::ReadAhead;
use super::reply::shorten;
use super::requests::{SftpRequests, lost};
use crate::error::TargetError;
use crate::login_gate::LoginGate;
use crate::settings::{SftpTarget, TargetCredentials};

/// Window of the SSH channel: bytes that the server may send before we extend it.
const WINDOW_BYTES: u32 = 8 << 20;
/// Longest SSH message, which fits the 35,000 bytes that every server accepts.
const MESSAGE_BYTES: u32 = 32 << 10;
/// Queued messages. A full window has fewer, so that the connection never blocks.
const MESSAGES_MAX_COUNT: usize = 1024;
/// Bytes that are read while a write waits: a window, and the heads of its messages.
const READ_AHEAD_MAX_BYTES: usize = 2 * WINDOW_BYTES as usize;
/// Interval of messages on a silent connection. After three without a reply it is closed.
const KEEPALIVE: Duration = Duration::from_secs(20);

/// Host key that a server has shown, as text for the setting `hostKey`.
pub(crate) type SeenHostKey = Arc<Mutex<Option<String>>>;

/// Connection to an SFTP server, which is made when it is needed.
pub(crate) struct SftpConnection {
    target: SftpTarget,
    credentials: TargetCredentials,
    connector: Connector,
    gate: LoginGate,
    expected: Vec<ExpectedHostKey>,
    /// Host key of the last connection.
    pub(crate) seen: SeenHostKey,
    session: Arc<tokio::sync::Mutex<Option<Arc<OpenSession>>>>,
}

/// Session after the login.
pub(super) struct OpenSession {
    pub(super) requests: SftpRequests,
    /// Closes the connection when it is dropped.
    _handle: Handle<ServerEvents>,
}

/// Checks the host key and keeps it for people, and notes why the server ends the connection.
pub(super) struct ServerEvents {
    expected: Vec<ExpectedHostKey>,
    seen: SeenHostKey,
    end: Arc<Mutex<SessionEnd>>,
}

impl client::Handler for ServerEvents {
    type Error = russh::Error;

    async fn check_server_key(&mut self, key: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = key else {
            return Ok(false);
        };
        *self.seen.lock() = key.to_openssh().ok();
        let fingerprint = key.fingerprint(HashAlg::Sha256).to_string();
        Ok(self.expected.iter().any(|key| key.fingerprint == fingerprint))
    }

    async fn disconnected(&mut self, reason: DisconnectReason<russh::Error>) -> Result<(), russh::Error> {
        *self.end.lock() = SessionEnd::new(&reason);
        Ok(())
    }
}

impl fmt::Debug for SftpConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "SftpConnection({}:{})",
            self.target.host, self.target.port
        )
    }
}

impl SftpConnection {
    pub(crate) fn new(
        target: SftpTarget,
        credentials: TargetCredentials,
        connector: Connector,
        gate: LoginGate,
    ) -> Self {
        let expected = target.host_key.as_deref().and_then(ExpectedHostKey::parse_all);
        Self {
            target,
            credentials,
            connector,
            gate,
            expected: expected.unwrap_or_default(),
            seen: SeenHostKey::default(),
            session: Arc::default(),
        }
    }

    /// Returns the session, and connects first if there is none.
    pub(super) async fn session(self: &Arc<Self>) -> Result<Arc<OpenSession>, TargetError> {
        // All tasks wait for the same connection.
        let mut shared = Arc::clone(&self.session).lock_owned().await;
        // After a refusal, only a new login shows if the credentials work again.
        shared.take_if(|session| session.requests.is_closed() || self.gate.has_fault());
        if let Some(session) = &*shared {
            return Ok(Arc::clone(session));
        }
        let connection = Arc::clone(self);
        let login = Box::pin(async move {
            let session = Arc::new(connection.connect().await?);
            *shared = Some(Arc::clone(&session));
            // The others must wait until the gate has ended the fault, or they would log in again.
            Ok((session, shared))
        });
        Ok(self.gate.log_in(login).await?.0)
    }

    async fn connect(&self) -> Result<OpenSession, TargetError> {
        // Some servers close the connection in place of refusing a password. A network fault rarely hits the same
        // moment twice.
        let connected = match self.connect_once().await {
            Err(LoginFailure::ClosedAtPassword(_)) => self.connect_once().await,
            connected => connected,
        };
        connected.map_err(|failure| match failure {
            LoginFailure::ClosedAtPassword(end) => TargetError::of_login(format!(
                "the login ends when the server receives the password ({end}); check username and password"
            )),
            LoginFailure::Other(error) => error,
        })
    }

    async fn connect_once(&self) -> Result<OpenSession, LoginFailure> {
        let end = Arc::new(Mutex::new(SessionEnd::Other(lost())));
        let opened = timeout(OUTBOUND_TIMEOUT * 2, self.open(Arc::clone(&end))).await;
        let mut handle = opened.unwrap_or_else(|_| Err(too_slow()))?;
        // Some servers answer a login slowly, as a protection.
        let started = timeout(OUTBOUND_TIMEOUT * 3, self.start(&mut handle, &end)).await;
        Ok(OpenSession {
            requests: started.unwrap_or_else(|_| Err(too_slow().into()))?,
            _handle: handle,
        })
    }

    /// Connects and checks the host key. A server presents one key at a time, but may have several.
    async fn open(&self, end: Arc<Mutex<SessionEnd>>) -> Result<Handle<ServerEvents>, TargetError> {
        let mut opened = self.exchange_keys(&[], &end).await?;
        let (first, mut presented) = (self.seen.lock().clone(), Vec::new());
        while matches!(opened, Err(russh::Error::UnknownKey)) && self.may_have_other_key(&mut presented) {
            opened = match self.exchange_keys(&presented, &end).await? {
                Err(russh::Error::WrongServerSig) => break,
                outcome => outcome,
            };
        }
        if opened.is_err() {
            *self.seen.lock() = first;
        }
        opened.map_err(|error| match error {
            russh::Error::UnknownKey => self.unknown_key(&presented),
            russh::Error::KexInit if !self.target.allows_old_algorithms() => TargetError::of_target(
                "the key exchange with the SFTP server fails; if its groups have only 2048 bits, set oldAlgorithms",
            ),
            error => error.into(),
        })
    }

    fn seen_key(&self) -> Option<ExpectedHostKey> {
        self.seen.lock().as_deref().and_then(ExpectedHostKey::parse)
    }

    /// Adds the key that was just rejected. Returns true if a key of another type could match.
    fn may_have_other_key(&self, presented: &mut Vec<ExpectedHostKey>) -> bool {
        // The types that were tried are offered last, so a server that repeats one has no other.
        let Some(key) = self.seen_key().filter(|key| !has_type_of(presented, key)) else {
            return false;
        };
        presented.push(key);
        self.expected.iter().any(|key| !has_type_of(presented, key))
    }

    /// Connects, and asks for another type of host key than the `tried` keys have.
    async fn exchange_keys(
        &self,
        tried: &[ExpectedHostKey],
        end: &Arc<Mutex<SessionEnd>>,
    ) -> Result<KeyExchange, TargetError> {
        let opened = self.shake_hands(None, tried, end).await?;
        if matches!(opened, Err(russh::Error::WrongServerSig))
            && let Some(outcome) = self.try_other_rsa_hashes(end).await?
        {
            return Ok(outcome);
        }
        Ok(opened)
    }

    /// Returns the known types of the expected keys. The last connection may show that of a fingerprint.
    fn pinned_types(&self) -> Vec<Algorithm> {
        match self.seen_key() {
            Some(seen)
                if self
                    .expected
                    .iter()
                    .any(|key| key.fingerprint == seen.fingerprint) =>
            {
                types_of(&[seen])
            }
            _ => types_of(&self.expected),
        }
    }

    /// Returns the first key exchange with a weaker RSA hash that tells more than a wrong signature did.
    ///
    /// Some servers always sign with one hash, which russh accepts only if it was negotiated.
    async fn try_other_rsa_hashes(
        &self,
        end: &Arc<Mutex<SessionEnd>>,
    ) -> Result<Option<KeyExchange>, TargetError> {
        for hash in [Some(HashAlg::Sha256), None] {
            match self.shake_hands(Some(Algorithm::Rsa { hash }), &[], end).await? {
                Err(russh::Error::WrongServerSig | russh::Error::NoCommonAlgo { .. }) => {}
                // The pinned key may be of another type. A report of a changed key would disable flows.
                Err(russh::Error::UnknownKey) if self.target.host_key.is_some() => return Ok(None),
                outcome => return Ok(Some(outcome)),
            }
        }
        Ok(None)
    }

    /// Connects, and returns the outcome of the key exchange. `only` is the sole host key algorithm.
    async fn shake_hands(
        &self,
        only: Option<Algorithm>,
        tried: &[ExpectedHostKey],
        end: &Arc<Mutex<SessionEnd>>,
    ) -> Result<KeyExchange, TargetError> {
        let stream = self
            .connector
            .connect(&self.target.host, self.target.port)
            .await?;
        let (mut config, allows_old) = (config(), self.target.allows_old_algorithms());
        set_algorithms(&mut config, &self.pinned_types(), &types_of(tried), allows_old);
        if let Some(only) = only {
            config.preferred.key = vec![only].into();
        }
        let events = ServerEvents {
            expected: self.expected.clone(),
            seen: Arc::clone(&self.seen),
            end: Arc::clone(end),
        };
        let (reader, writer) = tokio::io::split(ReadAhead::new(stream, READ_AHEAD_MAX_BYTES));
        let stream = tokio::io::join(WithoutPreamble::new(reader), writer);
        Ok(client::connect_stream(Arc::new(config), stream, events).await)
    }

    fn unknown_key(&self, presented: &[ExpectedHostKey]) -> TargetError {
        let seen = self.seen.lock();
        let seen = seen.as_deref().unwrap_or("a certificate");
        TargetError::of_login(match self.target.host_key {
            None => format!(
                "hostKey is not set; the server has {seen}: compare it with its operator, then set it"
            ),
            Some(_) if presented.is_empty() => {
                format!("the server has another host key than hostKey: {seen}")
            }
            Some(_) => format!(
                "the server has another host key than hostKey: expected {}, but it presents {}; ask its operator \
                 before you trust that key",
                fingerprints(&self.expected).join(" or "),
                fingerprints(presented).join(" and ")
            ),
        })
    }

    /// Logs in, and starts SFTP.
    async fn start(
        &self,
        handle: &mut Handle<ServerEvents>,
        end: &Arc<Mutex<SessionEnd>>,
    ) -> Result<SftpRequests, LoginFailure> {
        log_in(handle, end, &self.target.username, &self.credentials).await?;
        let channel = handle.channel_open_session().await.map_err(TargetError::from)?;
        channel
            .request_subsystem(true, "sftp")
            .await
            .map_err(TargetError::from)?;
        Ok(SftpRequests::start(channel, Arc::clone(end)).await?)
    }
}

/// Outcome of the key exchange with a server that has accepted the connection.
type KeyExchange = Result<Handle<ServerEvents>, russh::Error>;

fn has_type_of(keys: &[ExpectedHostKey], other: &ExpectedHostKey) -> bool {
    keys.iter().any(|key| key.algorithm == other.algorithm)
}

fn types_of(keys: &[ExpectedHostKey]) -> Vec<Algorithm> {
    keys.iter().filter_map(|key| key.algorithm.clone()).collect()
}

fn fingerprints(keys: &[ExpectedHostKey]) -> Vec<&str> {
    keys.iter().map(|key| key.fingerprint.as_str()).collect()
}

/// Returns the SSH settings, without the algorithms.
fn config() -> client::Config {
    let mut config = client::Config::default();
    config.window_size = WINDOW_BYTES;
    config.maximum_packet_size = MESSAGE_BYTES;
    config.channel_buffer_size = MESSAGES_MAX_COUNT;
    config.keepalive_interval = Some(KEEPALIVE);
    config
}

fn too_slow() -> TargetError {
    TargetError::temporary("the SFTP server does not respond in time")
}

impl From<russh::Error> for TargetError {
    fn from(error: russh::Error) -> Self {
        describe(&error)
    }
}

/// Describes an error of russh. Some of its own texts contain Rust values.
pub(super) fn describe(error: &russh::Error) -> TargetError {
    TargetError::of_target(match error {
        russh::Error::IO(error) if error.kind() == ErrorKind::UnexpectedEof => return lost(),
        russh::Error::IO(error) => return OutboundError::of(error).into(),
        russh::Error::HUP | russh::Error::Disconnect | russh::Error::SendError | russh::Error::RecvError => {
            return lost();
        }
        russh::Error::NoCommonAlgo { theirs, .. } => return no_common_algorithm(theirs),
        russh::Error::Version => "the server does not announce SSH 2; check host and port".to_owned(),
        russh::Error::SshEncoding(ssh_encoding::Error::CharacterEncoding) => {
            "the node cannot read the SFTP server's login banner or another message, because it is not \
             in UTF-8; ask the server's operator to convert the text"
                .to_owned()
        }
        russh::Error::SshEncoding(cause) => format!("the SFTP server sends a malformed message: {cause}"),
        russh::Error::ChannelOpenFailure(reason) => {
            format!(
                "the SFTP server accepts the login, but refuses a session: {}",
                shorten(reason.description())
            )
        }
        other => format!("cannot use the SFTP server: {other}"),
    })
}
