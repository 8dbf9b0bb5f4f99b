//! SSH connection: authentication, and the purpose of each channel.

mod login;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use filegrid_auth::AccountPrincipal;
use filegrid_auth::client_limits::TOO_MANY_SESSIONS;
use filegrid_auth::session_log::SessionLog;
use filegrid_base::access_log::RequestId;
use filegrid_base::clock;
use filegrid_common::registry::Account;
use filegrid_common::tasks;
use filegrid_net::ConnectionPermit;
use russh::keys::{Certificate, PublicKey};
use russh::server::{
    Auth, ChannelOpenHandle, Handler, Msg, PublicKeyOffer, Response, Session, VerifiedPublicKey,
};
use russh::{Channel, ChannelId, ChannelOpenFailure, ChannelWriteHalf, Disconnect, Pty};
use tokio::net::TcpStream;
use tokio::sync::watch;

use self::login::{RefusedKey, UNKNOWN_KEY};
use super::certificate::{admits, is_accepted};
use super::channel_output::{ChannelOutput, STANDARD_ERROR};
use super::checksum_command::ChecksumCommand;
use super::flow_control::Flow;
use super::open_connections::OpenConnection;
use super::scp::command::Scp;
use super::server::Shared;
use super::service::{Client, SessionProtocol};
use super::session_input::SessionInput;
use crate::limits::SFTP_CHANNELS_MAX_COUNT;

/// Text for clients that request a shell or an unsupported command.
const NO_SHELL: &str = "Only sftp and scp are served here.\r\n";

/// Text for clients whose SFTP session has ended on the side of the server.
const SESSION_ENDED: &str = "the server has ended the session: connect again";

/// Handler of one SSH connection.
pub(super) struct Connection {
    shared: Arc<Shared>,
    log: SessionLog,
    /// Refused public key that is not reported yet.
    ///
    /// Clients offer all keys that they have, which counts as one failed login if none is accepted.
    refused_key: Option<RefusedKey>,
    /// Account that needs a key and a password, once the client has proved the key.
    keyed_account: Option<AccountPrincipal>,
    flow: Arc<Flow>,
    live: Arc<OpenConnection>,
    /// Open channels without a session.
    unused: HashMap<ChannelId, ChannelWriteHalf<Msg>>,
    /// Open channels with a session.
    channels: HashMap<ChannelId, Serving>,
    /// Number of sessions that are not over.
    running: Arc<AtomicUsize>,
    failures: u32,
    /// Second descriptor of the socket, until the login: russh does not read while a password waits.
    watched: Option<TcpStream>,
    /// Place that replaces the turn of the connection, from its first password until the login.
    password_place: Option<ConnectionPermit>,
}

/// Session on a channel.
struct Serving {
    intake: SessionInput,
    /// Set when the client closes the channel.
    is_closed: watch::Sender<bool>,
    /// Set when all replies are sent and the channel is closed.
    over: Arc<AtomicBool>,
    /// Held until the client ends an SFTP session. `None` for a command, which the server ends.
    sftp_wanted: Option<Arc<()>>,
    /// False if the input of the session ends only with the channel.
    ends_at_eof: bool,
}

/// Reason for the end of a connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error(transparent)]
    Ssh(#[from] russh::Error),
    #[error("the client sends more than its window or the memory budget allows")]
    Flooded,
    #[error("too many failed logins")]
    Guessing,
    #[error("the client left, or the login timed out, before the password was checked")]
    Abandoned,
}

impl Connection {
    pub(super) fn new(
        shared: Arc<Shared>,
        peer: IpAddr,
        flow: Arc<Flow>,
        live: Arc<OpenConnection>,
        watched: Option<TcpStream>,
    ) -> Self {
        let log = SessionLog {
            id: RequestId::new(),
            client: peer,
        };
        Self {
            shared,
            log,
            refused_key: None,
            keyed_account: None,
            flow,
            live,
            unused: HashMap::new(),
            channels: HashMap::new(),
            running: Arc::default(),
            failures: 0,
            watched,
            password_place: None,
        }
    }

    /// Starts a session on a channel. Returns false if the account or the home node refuses it.
    fn begin(&mut self, channel: ChannelId, session: &Session, speaks: SessionProtocol) -> bool {
        let Some(account) = self.live.account() else {
            return false;
        };
        if !account.is_current(&self.shared.login.registry().current()) {
            self.flow.cut();
            return false;
        }
        let client = Client {
            account,
            log: self.log,
            is_relayed: false,
        };
        let sftp_wanted = matches!(speaks, SessionProtocol::Sftp).then(Arc::default);
        let is_wanted = sftp_wanted.as_ref().map(Arc::downgrade).unwrap_or_default();
        let (has_two_streams, ends_at_eof) = match &speaks {
            SessionProtocol::Checksum(command) => (true, command.reads_input()),
            SessionProtocol::Sftp | SessionProtocol::Scp(_) => (false, true),
        };
        let begun = SessionInput::begin(&self.shared, speaks, client, &self.flow);
        let Some((intake, replies)) = begun else {
            return false;
        };
        let Some((mut output, is_closed)) = self.unused.remove(&channel).map(ChannelOutput::new) else {
            return false;
        };
        output.has_two_streams = has_two_streams;
        let running = Arc::clone(&self.running);
        running.fetch_add(1, Ordering::AcqRel);
        let over = Arc::new(AtomicBool::new(false));
        let serving = Serving {
            intake,
            is_closed,
            over: Arc::clone(&over),
            sftp_wanted,
            ends_at_eof,
        };
        self.channels.insert(channel, serving);
        let (handle, flow) = (session.handle(), Arc::clone(&self.flow));
        tasks::spawn(async move {
            let refusal = output.send_replies(replies, &flow).await;
            let is_last = running.fetch_sub(1, Ordering::AcqRel) == 1;
            // libssh2 does not notice a closed channel, and would wait for replies.
            let is_awaited = is_last && is_wanted.strong_count() > 0;
            match refusal.or_else(|| is_awaited.then(|| SESSION_ENDED.to_owned())) {
                // Clients show this text, and often not that of a channel. The client may be gone.
                Some(reason) if is_last => {
                    let _ = handle.disconnect(code_of(&reason), reason, String::new()).await;
                }
                Some(reason) => output.refuse(&reason).await,
                None => {}
            }
            over.store(true, Ordering::Release);
        });
        true
    }

    /// Returns the session that a command line requests; `None` if the server does not offer the command.
    fn command(&self, line: &[u8]) -> Option<SessionProtocol> {
        if let Some(scp) = Scp::parse(line) {
            return Some(SessionProtocol::Scp(scp));
        }
        let mut command = ChecksumCommand::parse(line).filter(|_| self.shared.offers_checksums())?;
        let is_sftp =
            |serving: &Serving| serving.sftp_wanted.is_some() && !serving.over.load(Ordering::Acquire);
        command.is_beside_session = self.channels.values().any(is_sftp);
        Some(SessionProtocol::Checksum(command))
    }

    /// Sends the supported protocols to the client and closes the channel.
    async fn turn_away(&mut self, channel: ChannelId, session: &mut Session) -> Result<(), ConnectionError> {
        session.channel_success(channel)?;
        // Bytes beyond the window would stop all channels.
        if let Some(writer) = self.unused.remove(&channel)
            && writer.writable_packet_size().await >= NO_SHELL.len()
        {
            session.extended_data(channel, STANDARD_ERROR, NO_SHELL.as_bytes())?;
        }
        session.exit_status_request(channel, 1)?;
        session.eof(channel)?;
        session.close(channel)?;
        Ok(())
    }

    fn is_unused(&self, channel: ChannelId) -> bool {
        self.unused.contains_key(&channel)
    }
}

/// Returns the code of a message that ends the connection for this reason.
fn code_of(reason: &str) -> Disconnect {
    match reason {
        TOO_MANY_SESSIONS => Disconnect::TooManyConnections,
        _ => Disconnect::ByApplication,
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.report_refused_key();
    }
}

impl Handler for Connection {
    type Error = ConnectionError;

    async fn auth_none(&mut self, _: &str) -> Result<Auth, ConnectionError> {
        self.live.note_login();
        Ok(self.reject())
    }

    async fn auth_password(&mut self, user: &str, password: &str) -> Result<Auth, ConnectionError> {
        self.password(user, password).await
    }

    async fn auth_keyboard_interactive(
        &mut self,
        user: &str,
        _: &str,
        response: Option<Response<'_>>,
    ) -> Result<Auth, ConnectionError> {
        self.live.note_login();
        let Some(response) = response else {
            return Ok(Auth::Partial {
                name: "".into(),
                instructions: "".into(),
                prompts: vec![("Password: ".into(), false)].into(),
            });
        };
        let answers: Vec<_> = response.take(2).collect();
        let password = match answers.as_slice() {
            [only] => std::str::from_utf8(only).ok(),
            _ => None,
        };
        match password {
            Some(password) => self.password(user, password).await,
            None => Ok(self.reject()),
        }
    }

    async fn auth_publickey_offered(
        &mut self,
        user: &str,
        offer: PublicKeyOffer<'_>,
    ) -> Result<Auth, ConnectionError> {
        let (login, client) = (&self.shared.login, self.log.client);
        // russh does not show the certificate of an offer, so any key may belong to one.
        let has_authority = |account: &Account| account.authorities().next().is_some();
        let account = self.key(user, offer.public_key, offer.algorithm);
        let may_work = account.is_ok()
            || (is_accepted(offer.algorithm)
                && login
                    .account_with_certificate(user, has_authority, client)
                    .is_ok());
        if may_work {
            return Ok(Auth::Accept);
        }
        Ok(self.finish_key_login(user, offer.public_key, account, None).await)
    }

    async fn auth_publickey(
        &mut self,
        user: &str,
        key: VerifiedPublicKey<'_>,
    ) -> Result<Auth, ConnectionError> {
        let account = self.key(user, key.public_key, key.algorithm);
        Ok(self.finish_key_login(user, key.public_key, account, None).await)
    }

    async fn auth_openssh_certificate(
        &mut self,
        user: &str,
        certificate: &Certificate,
    ) -> Result<Auth, ConnectionError> {
        let client = self.log.client;
        let accepts = |account: &Account| admits(certificate, (account, user), client, clock::now_s());
        let account = self
            .shared
            .login
            .account_with_certificate(user, accepts, client)
            .map_err(|_| UNKNOWN_KEY);
        let key = PublicKey::from(certificate.public_key().clone());
        Ok(self
            .finish_key_login(user, &key, account, Some(certificate))
            .await)
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut Session,
    ) -> Result<(), ConnectionError> {
        self.channels
            .retain(|_, serving| !serving.over.load(Ordering::Acquire));
        if self.unused.len() + self.channels.len() >= SFTP_CHANNELS_MAX_COUNT {
            reply.reject(ChannelOpenFailure::ResourceShortage).await;
            return Ok(());
        }
        // russh would wait for somebody to read the other half.
        let (_, writer) = channel.split();
        self.unused.insert(writer.id(), writer);
        reply.accept().await;
        Ok(())
    }

    async fn channel_close(&mut self, channel: ChannelId, _: &mut Session) -> Result<(), ConnectionError> {
        self.unused.remove(&channel);
        if let Some(serving) = self.channels.remove(&channel) {
            serving.is_closed.send_replace(true);
        }
        Ok(())
    }

    async fn channel_eof(&mut self, channel: ChannelId, _: &mut Session) -> Result<(), ConnectionError> {
        if let Some(serving) = self.channels.get_mut(&channel)
            && serving.ends_at_eof
        {
            serving.sftp_wanted = None;
            serving.intake.end();
        }
        Ok(())
    }

    async fn data(
        &mut self,
        channel: ChannelId,
        data: &[u8],
        _: &mut Session,
    ) -> Result<(), ConnectionError> {
        if let Some(serving) = self.channels.get_mut(&channel) {
            serving.intake.take(data);
        }
        self.flow.note_answered();
        if !self.flow.admit_queue() {
            return Err(ConnectionError::Flooded);
        }
        Ok(())
    }

    async fn window_adjusted(
        &mut self,
        _: ChannelId,
        _: u32,
        _: &mut Session,
    ) -> Result<(), ConnectionError> {
        self.flow.note_answered();
        Ok(())
    }

    /// Returns the size of the next window.
    ///
    /// russh calls this after it has extended a window, and uses the result for the next one, of any channel.
    fn adjust_window(&mut self, channel: ChannelId, current: u32) -> u32 {
        let window = |serving: &Serving| self.flow.window(serving.intake.backlog());
        self.channels.get(&channel).map_or(current, window)
    }

    async fn subsystem_request(
        &mut self,
        channel: ChannelId,
        name: &str,
        session: &mut Session,
    ) -> Result<(), ConnectionError> {
        if name == "sftp" && self.is_unused(channel) && self.begin(channel, session, SessionProtocol::Sftp) {
            session.channel_success(channel)?;
        } else {
            session.channel_failure(channel)?;
        }
        Ok(())
    }

    async fn shell_request(
        &mut self,
        channel: ChannelId,
        session: &mut Session,
    ) -> Result<(), ConnectionError> {
        if self.is_unused(channel) {
            return self.turn_away(channel, session).await;
        }
        Ok(session.channel_failure(channel)?)
    }

    async fn exec_request(
        &mut self,
        channel: ChannelId,
        line: &[u8],
        session: &mut Session,
    ) -> Result<(), ConnectionError> {
        if self.is_unused(channel) {
            let Some(speaks) = self.command(line) else {
                return self.turn_away(channel, session).await;
            };
            if self.begin(channel, session, speaks) {
                return Ok(session.channel_success(channel)?);
            }
        }
        Ok(session.channel_failure(channel)?)
    }

    async fn pty_request(
        &mut self,
        channel: ChannelId,
        _: &str,
        _: u32,
        _: u32,
        _: u32,
        _: u32,
        _: &[(Pty, u32)],
        session: &mut Session,
    ) -> Result<(), ConnectionError> {
        Ok(session.channel_failure(channel)?)
    }

    async fn x11_request(
        &mut self,
        channel: ChannelId,
        _: bool,
        _: &str,
        _: &str,
        _: u32,
        session: &mut Session,
    ) -> Result<(), ConnectionError> {
        Ok(session.channel_failure(channel)?)
    }

    async fn env_request(
        &mut self,
        channel: ChannelId,
        _: &str,
        _: &str,
        session: &mut Session,
    ) -> Result<(), ConnectionError> {
        Ok(session.channel_failure(channel)?)
    }
}
