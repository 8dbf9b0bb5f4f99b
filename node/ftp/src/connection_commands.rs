//! Commands that set up a session and its connections: PASS, AUTH, PASV, EPSV, PORT, EPRT and STAT.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use filegrid_auth::{AccountPrincipal, LoginAttempt, LoginMethod, LoginName};
use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_files::limits::{LOGIN_FAILURE_DELAY_MS, LOGIN_FAILURES_MAX_COUNT};
use filegrid_net::Connection;
use futures::future::{Either, select};

use super::command::Epsv;
use super::control_connection::ControlConnection;
use super::data_address::six_numbers;
use super::data_connection::DataMode;
use super::reply::FtpReply;
use super::session::{CommandResult, Session, secure};
use crate::limits::FTP_LOGIN_GRACE;

impl Session {
    /// Executes PASS.
    pub(super) async fn pass(&mut self, password: String) -> CommandResult {
        let name = self.state.pending_username().unwrap_or_default().to_owned();
        self.attempted_user = Some(name.clone());
        let answer = {
            let check = self
                .ftp
                .login
                .account(&name, password, self.ends.peer, self.protocol());
            let given_up = async {
                uring::sleep(FTP_LOGIN_GRACE).await;
                let waited = clock::monotonic().duration_since(self.since);
                let timeout = uring::sleep(self.ftp.settings.login_timeout.saturating_sub(waited));
                match select(pin!(timeout), pin!(self.control.wait_until_abandoned())).await {
                    Either::Left(_) => FtpReply::new(421, "Too many logins at once; try again later")
                        .and_close()
                        .into(),
                    Either::Right(_) => CommandResult::Disconnect,
                }
            };
            match select(pin!(check), pin!(given_up)).await {
                Either::Left((answer, _)) => answer,
                Either::Right((result, _)) => return result,
            }
        };
        let attempt = LoginAttempt {
            name: LoginName::Account(&name),
            method: LoginMethod::Password,
            protocol: self.protocol(),
            via: self.protocol().into(),
            address: self.log.client,
            request_id: self.log.id,
        };
        self.ftp.login.note_password(&attempt, &answer, None).await;
        match answer {
            Ok(account) => {
                self.passes = 0;
                self.accept_login(account).await
            }
            Err(error @ Error::Unavailable { .. }) => {
                self.state.login_failed();
                CommandResult::from(error)
            }
            Err(error) => {
                self.state.login_failed();
                self.failures += 1;
                uring::sleep(Duration::from_millis(LOGIN_FAILURE_DELAY_MS)).await;
                let reply = match error {
                    Error::Unauthorized(text) => FtpReply::new(530, text),
                    Error::TooManyRequests { detail, .. } => FtpReply::new(421, detail).and_close(),
                    other => return CommandResult::from(other),
                };
                if self.failures >= LOGIN_FAILURES_MAX_COUNT {
                    return FtpReply::new(421, "Too many failed logins").and_close().into();
                }
                reply.into()
            }
        }
    }

    /// Begins the session of an account whose password was right, and returns the reply to PASS.
    pub(super) async fn accept_login(&mut self, account: AccountPrincipal) -> CommandResult {
        if let Some(permit) = &mut self.connection_permit {
            permit.settle();
        }
        if let Err(refusal) = self.begin_session(&account).await {
            self.state.login_failed();
            return refusal;
        }
        if self.departure.is_some() {
            return CommandResult::Replied;
        }
        self.state.set_logged_in(account.may_write);
        self.state.account_needs_tls = !account.restrictions.allows(filegrid_tree::Protocol::Ftp);
        self.handle.belongs_to(Some(account.clone()));
        if self.relay.is_none() {
            self.handle.list(&self.log, self.protocol().into());
        }
        self.account = Some(account);
        FtpReply::new(230, "Logged in").into()
    }

    /// Executes AUTH, which switches the control connection to TLS.
    pub(super) async fn auth(&mut self, mechanism: &str) -> CommandResult {
        if self
            .control
            .reply(&FtpReply::new(234, "Shake hands"))
            .await
            .is_err()
        {
            return CommandResult::Disconnect;
        }
        let (socket, watch, unread) = self.control.parts();
        match secure(&self.ftp, &socket, &watch, &unread).await {
            Some((tls, handshakes)) => {
                let connection = Connection::new(socket, Some(tls), watch, Vec::new());
                self.control = ControlConnection::new(connection, true);
                self.handshakes = Some(handshakes);
                self.state.set_secure(mechanism);
                self.account = None;
                self.relay = None;
                self.handle.belongs_to(None);
                // The handshake follows the reply 234; there is no second reply.
                CommandResult::Replied
            }
            None => CommandResult::Disconnect,
        }
    }

    /// Executes PASV, or EPSV with its argument.
    pub(super) async fn passive(&mut self, epsv: Option<Epsv>) -> CommandResult {
        let local = self.ends.local;
        match epsv {
            Some(Epsv::V4) if !local.is_ipv4() => return FtpReply::new(522, "Use (2)").into(),
            Some(Epsv::V6) if !local.is_ipv6() => return FtpReply::new(522, "Use (1)").into(),
            None if !local.is_ipv4() => return FtpReply::new(425, "Use EPSV: PASV knows IPv4 only").into(),
            _ => {}
        }
        // Closes the previous listener, which frees its port.
        self.data_mode = DataMode::None;
        let listener = match self.ftp.listen(local).await {
            Ok(listener) => listener,
            Err(error) => {
                tracing::warn!(%error, "cannot open a port for a data connection");
                return FtpReply::new(425, "No port is free for a data connection").into();
            }
        };
        let port = listener.local().port();
        self.data_mode = DataMode::Passive(listener);
        if epsv.is_some() {
            return FtpReply::new(229, format!("Entering Extended Passive Mode (|||{port}|)")).into();
        }
        let address = match (self.ftp.public.address_for(self.ends.peer), local) {
            (Some(public), _) => public,
            (None, IpAddr::V4(own)) => own,
            (None, IpAddr::V6(_)) => return FtpReply::new(425, "Use EPSV: PASV knows IPv4 only").into(),
        };
        FtpReply::new(
            227,
            format!("Entering Passive Mode ({})", six_numbers(address, port)),
        )
        .into()
    }

    /// Executes PORT or EPRT.
    pub(super) fn active(&mut self, address: SocketAddr) -> CommandResult {
        self.data_mode = DataMode::None;
        // Any other address would let clients attack third parties through this node (RFC 2577, "bounce
        // attack").
        if address.ip().to_canonical() != self.ends.peer || address.port() < 1024 {
            return FtpReply::new(
                501,
                "Data connections go to your own address, to a port above 1023",
            )
            .into();
        }
        self.data_mode = DataMode::Active(SocketAddr::new(self.ends.peer, address.port()));
        FtpReply::new(200, "OK").into()
    }

    /// Executes STAT without a path.
    pub(super) fn status(&self) -> FtpReply {
        let name = self
            .account
            .as_ref()
            .map_or("nobody", |account| account.username.as_str());
        let security = |is_tls: bool| if is_tls { "TLS" } else { "plain" };
        FtpReply::lines(
            211,
            vec![
                "filegrid".to_owned(),
                format!("Connected from {}", self.ends.peer),
                format!("Logged in as {name}"),
                format!("Control connection: {}", security(self.state.is_secure())),
                format!("Data connections: {}", security(self.state.is_protected())),
                "End".to_owned(),
            ],
        )
    }
}
