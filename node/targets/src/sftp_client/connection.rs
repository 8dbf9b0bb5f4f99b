//! SSH connection to an SFTP server: host key, login, and a new connection after a failure.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use filegrid_outbound::Connector;
use filegrid_outbound::limits::OUTBOUND_TIMEOUT;
use parking_lot::Mutex;
use russh::client::{self, AuthResult, Handle, KeyboardInteractiveAuthResponse};
use russh::keys::{Algorithm, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKeyOrCertificate};
use russh::{Preferred, cipher, kex};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use super::keys::{ExpectedHostKey, decrypt_private_key};
use super::read_ahead::ReadAhead;
use super::requests::SftpRequests;
use crate::error::TargetError;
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
/// Questions of a login by dialogue. Each one gets a copy of the password.
const PROMPTS_MAX_COUNT: usize = 8;
/// Time after a failed login in which no other is tried. Servers block clients that fail too often.
const FAILED_PAUSE: Duration = Duration::from_secs(2);

/// Host key that a server has shown, as text for the setting `hostKey`.
pub(crate) type SeenHostKey = Arc<Mutex<Option<String>>>;

/// Connection to an SFTP server, which is made when it is needed.
pub(crate) struct SftpConnection {
    target: SftpTarget,
    credentials: TargetCredentials,
    connector: Connector,
    /// Host key of the last connection.
    pub(crate) seen: SeenHostKey,
    state: tokio::sync::Mutex<ConnectionState>,
}

enum ConnectionState {
    Closed,
    Failed { at: Instant, error: TargetError },
    Open(Arc<OpenSession>),
}

/// Session after the login.
pub(super) struct OpenSession {
    pub(super) requests: SftpRequests,
    /// Closes the connection when it is dropped.
    _handle: Handle<HostKeyCheck>,
}

/// Check of the host key, which also keeps it for people.
struct HostKeyCheck {
    expected: Option<ExpectedHostKey>,
    seen: SeenHostKey,
}

impl client::Handler for HostKeyCheck {
    type Error = russh::Error;

    async fn check_server_key(&mut self, key: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = key else {
            return Ok(false);
        };
        *self.seen.lock() = key.to_openssh().ok();
        let fingerprint = key.fingerprint(HashAlg::Sha256).to_string();
        let expected = self.expected.as_ref();
        Ok(expected.is_some_and(|expected| expected.fingerprint == fingerprint))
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
    pub(crate) fn new(target: SftpTarget, credentials: TargetCredentials, connector: Connector) -> Self {
        Self {
            target,
            credentials,
            connector,
            seen: SeenHostKey::default(),
            state: tokio::sync::Mutex::new(ConnectionState::Closed),
        }
    }

    /// Returns the session, and connects first if there is none.
    pub(super) async fn session(&self) -> Result<Arc<OpenSession>, TargetError> {
        // All tasks wait for the same connection.
        let mut state = self.state.lock().await;
        match &*state {
            ConnectionState::Open(session) if !session.requests.is_closed() => {
                return Ok(Arc::clone(session));
            }
            ConnectionState::Failed { at, error } if at.elapsed() < FAILED_PAUSE => return Err(error.clone()),
            _ => {}
        }
        match self.connect().await {
            Ok(session) => {
                let session = Arc::new(session);
                *state = ConnectionState::Open(Arc::clone(&session));
                Ok(session)
            }
            Err(error) => {
                *state = ConnectionState::Failed {
                    at: Instant::now(),
                    error: error.clone(),
                };
                Err(error)
            }
        }
    }

    async fn connect(&self) -> Result<OpenSession, TargetError> {
        let opened = timeout(OUTBOUND_TIMEOUT * 2, self.open()).await;
        let mut handle = opened.unwrap_or_else(|_| Err(too_slow()))?;
        // Some servers answer a login slowly, as a protection.
        let logged_in = timeout(OUTBOUND_TIMEOUT * 3, self.log_in(&mut handle)).await;
        Ok(OpenSession {
            requests: logged_in.unwrap_or_else(|_| Err(too_slow()))?,
            _handle: handle,
        })
    }

    /// Connects and checks the host key.
    async fn open(&self) -> Result<Handle<HostKeyCheck>, TargetError> {
        let host = if self.target.host.contains(':') {
            format!("[{}]", self.target.host)
        } else {
            self.target.host.clone()
        };
        let stream = self.connector.connect(&host, self.target.port).await;
        let stream = stream.map_err(|error| TargetError::from_connection(&error))?;
        let expected = self.target.host_key.as_deref().and_then(ExpectedHostKey::parse);
        let config = config(expected.as_ref().and_then(|key| key.algorithm.as_ref()));
        let check = HostKeyCheck {
            expected,
            seen: Arc::clone(&self.seen),
        };
        let stream = ReadAhead::new(stream, READ_AHEAD_MAX_BYTES);
        match client::connect_stream(Arc::new(config), stream, check).await {
            Ok(handle) => Ok(handle),
            Err(russh::Error::UnknownKey) => Err(self.unknown_key()),
            Err(error) => Err(error.into()),
        }
    }

    fn unknown_key(&self) -> TargetError {
        let seen = self.seen.lock();
        let seen = seen.as_deref().unwrap_or("a certificate");
        TargetError::of_login(match self.target.host_key {
            None => format!(
                "hostKey is not set; the server has {seen}: compare it with its operator, then set it"
            ),
            Some(_) => format!("the server has another host key than hostKey: {seen}"),
        })
    }

    async fn log_in(&self, handle: &mut Handle<HostKeyCheck>) -> Result<SftpRequests, TargetError> {
        let mut is_in = false;
        if let Some(key) = &self.credentials.private_key {
            let (key, passphrase) = (key.clone(), self.credentials.passphrase.clone());
            let key = spawn_blocking(move || decrypt_private_key(&key, passphrase.as_deref())).await;
            let wrong = || TargetError::of_login("the private key cannot be read: check its passphrase");
            let key = key.ok().flatten().ok_or_else(wrong)?;
            is_in = log_in_with_key(handle, &self.target.username, key).await?;
        }
        // Some servers require both.
        if let Some(password) = &self.credentials.password
            && !is_in
        {
            is_in = log_in_with_password(handle, &self.target.username, password).await?;
        }
        if !is_in {
            return Err(TargetError::of_login(
                "the SFTP server refuses the user name or the credentials",
            ));
        }
        let channel = handle.channel_open_session().await?;
        channel.request_subsystem(true, "sftp").await?;
        SftpRequests::start(channel).await
    }
}

/// Key exchanges in the order of preference. The default of russh lacks the groups 15 to 18.
const KEX: [kex::Name; 11] = [
    kex::MLKEM768X25519_SHA256,
    kex::CURVE25519,
    kex::CURVE25519_PRE_RFC_8731,
    kex::DH_GEX_SHA256,
    kex::DH_G18_SHA512,
    kex::DH_G17_SHA512,
    kex::DH_G16_SHA512,
    kex::DH_G15_SHA512,
    kex::DH_G14_SHA256,
    kex::EXTENSION_SUPPORT_AS_CLIENT,
    kex::EXTENSION_OPENSSH_STRICT_KEX_AS_CLIENT,
];

/// Returns the SSH settings. A known host key limits the algorithms: the server may have others.
fn config(host_key: Option<&Algorithm>) -> client::Config {
    let mut preferred = Preferred {
        kex: Cow::Borrowed(&KEX),
        // The fastest one on current processors.
        cipher: Cow::Borrowed(&[
            cipher::AES_128_GCM,
            cipher::AES_256_GCM,
            cipher::CHACHA20_POLY1305,
            cipher::AES_256_CTR,
            cipher::AES_128_CTR,
        ]),
        ..Preferred::default()
    };
    match host_key {
        None => {}
        Some(Algorithm::Rsa { .. }) => {
            let hashes = [HashAlg::Sha512, HashAlg::Sha256];
            preferred.key = hashes
                .map(|hash| Algorithm::Rsa { hash: Some(hash) })
                .to_vec()
                .into();
        }
        Some(algorithm) => preferred.key = vec![algorithm.clone()].into(),
    }
    let mut config = client::Config::default();
    config.preferred = preferred;
    config.window_size = WINDOW_BYTES;
    config.maximum_packet_size = MESSAGE_BYTES;
    config.channel_buffer_size = MESSAGES_MAX_COUNT;
    config.keepalive_interval = Some(KEEPALIVE);
    config
}

async fn log_in_with_key(
    handle: &mut Handle<HostKeyCheck>,
    username: &str,
    key: PrivateKey,
) -> Result<bool, TargetError> {
    let hash = match key.algorithm() {
        Algorithm::Rsa { .. } => handle.best_supported_rsa_hash().await?.flatten(),
        _ => None,
    };
    let key = PrivateKeyWithHashAlg::new(Arc::new(key), hash);
    Ok(handle.authenticate_publickey(username, key).await?.success())
}

/// Logs in by a password, or by a dialogue that asks for it.
async fn log_in_with_password(
    handle: &mut Handle<HostKeyCheck>,
    username: &str,
    password: &str,
) -> Result<bool, TargetError> {
    if let AuthResult::Success = handle.authenticate_password(username, password).await? {
        return Ok(true);
    }
    let started = handle.authenticate_keyboard_interactive_start(username, None::<String>);
    let mut response = started.await?;
    loop {
        match response {
            KeyboardInteractiveAuthResponse::Success => return Ok(true),
            KeyboardInteractiveAuthResponse::Failure { .. } => return Ok(false),
            KeyboardInteractiveAuthResponse::InfoRequest { prompts, .. } => {
                if prompts.len() > PROMPTS_MAX_COUNT {
                    return Ok(false);
                }
                let answers = prompts.iter().map(|_| password.to_owned()).collect();
                response = handle.authenticate_keyboard_interactive_respond(answers).await?;
            }
        }
    }
}

fn too_slow() -> TargetError {
    TargetError::temporary("the SFTP server does not respond in time")
}

impl From<russh::Error> for TargetError {
    fn from(error: russh::Error) -> Self {
        match error {
            russh::Error::IO(error) => Self::from_connection(&error),
            russh::Error::HUP | russh::Error::Disconnect | russh::Error::SendError => {
                Self::temporary("the SFTP server closed the connection")
            }
            other => Self::of_target(format!("cannot use the SFTP server: {other}")),
        }
    }
}
