//! Relays FTP sessions whose files are on another node.
//!
//! This node keeps the client's control and data connections. The other node executes the commands, see
//! [`super::relay_server`].

use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use filegrid_auth::AccountPrincipal;
use filegrid_auth::session_log::SessionLog;
use filegrid_base::error::Error;
use filegrid_base::{metrics, uring};
use filegrid_cluster::limits::RELAY_RETRY_S;
use filegrid_cluster::relay::{NodeConnection, NodeConnectionPool};
use filegrid_common::registry::MovePhase;
use filegrid_files::{Sink as _, Source as _};
use filegrid_net::relay_frames::{FrameKind, consume_frame, next_frame, payload, send_frames};
use filegrid_net::{AccountRef, Phase, RelayHeader, RelayPayload, StreamReader};
use futures::future::{Either, select};

use super::abort::Abort;
use super::command::FtpCommand;
use super::control_connection::ControlConnection;
use super::data_connection::{self, DataConnection, DataMode, TransferDirection, UploadEnd, transfer_start};
use super::reply::FtpReply;
use super::session::{CommandResult, Session};
use crate::limits::{FTP_RELAY_BUFFER_BYTES, FTP_RELAY_REPLY_MAX_BYTES};

/// Connection to the session on the node that has the files.
pub(super) struct FtpRelay {
    link: NodeConnection,
    /// Received bytes of replies that were not parsed yet.
    received: Vec<u8>,
    /// True if this node has executed a command since the last relayed one.
    ///
    /// The other node must then forget REST and RNFR, which do not survive such a command.
    stale: bool,
}

/// Error: the other node is gone or has violated the protocol.
pub(super) struct RelayLost;

impl From<Error> for RelayLost {
    fn from(_: Error) -> Self {
        Self
    }
}

impl From<RelayLost> for CommandResult {
    fn from(_: RelayLost) -> Self {
        let text = "The node that has the files is gone: whether the last command was done is unknown";
        FtpReply::new(421, text).and_close().into()
    }
}

/// Returns true if the node that the client is connected to executes a command.
pub(super) fn is_local_command(command: &FtpCommand) -> bool {
    matches!(
        command,
        FtpCommand::User(_)
            | FtpCommand::Pass(_)
            | FtpCommand::Acct
            | FtpCommand::Rein
            | FtpCommand::Quit
            | FtpCommand::Auth(_)
            | FtpCommand::Pbsz
            | FtpCommand::Prot(_)
            | FtpCommand::Ccc
            | FtpCommand::Host
            | FtpCommand::Abor
            | FtpCommand::Stat(None)
    ) || sets_up_data(command)
}

/// Returns true if a command sets up the next data connection, which keeps the offset of REST.
fn sets_up_data(command: &FtpCommand) -> bool {
    matches!(
        command,
        FtpCommand::Pasv | FtpCommand::Epsv(_) | FtpCommand::Active(_)
    )
}

impl FtpRelay {
    /// Opens a session on another node for an account that has logged in on this one.
    pub(super) async fn begin(
        links: &NodeConnectionPool,
        node: u64,
        account: &AccountPrincipal,
        log: SessionLog,
        secure: bool,
    ) -> Result<Self, Error> {
        let mut link = links.connect(node).await?;
        let who = AccountRef {
            association: account.association,
            account: account.id,
        };
        let preamble = RelayHeader {
            peer: SocketAddr::new(log.client, 0),
            request_id: log.id,
            what: RelayPayload::Ftp { who, secure },
        };
        let preamble = preamble.write().unwrap_or_default();
        let sent = link.outbound.send(&preamble, b"");
        let gone = || Error::Unavailable {
            detail: "the node that has the files does not answer: try again".to_owned(),
            retry_after: Duration::from_secs(RELAY_RETRY_S),
        };
        sent.await.map_err(|_| gone())?;
        let mut relay = Self {
            link,
            received: Vec::new(),
            stale: false,
        };
        match relay.reply().await {
            Ok(reply) if reply.code() == 230 => Ok(relay),
            // The home node counts the sessions.
            Ok(reply) if reply.code() == 530 => Err(Error::TooManyRequests {
                detail: reply.failure().unwrap_or_default(),
                retry_after: Duration::from_secs(RELAY_RETRY_S),
            }),
            _ => Err(gone()),
        }
    }

    /// Notes a command that this node executes.
    pub(super) fn note(&mut self, command: &FtpCommand) {
        self.stale |= !sets_up_data(command);
    }

    /// Waits for a reply without a command: the other node ends the session.
    pub(super) async fn wait_for_end(&mut self) -> FtpReply {
        // The client's connection has the idle timeout.
        self.link.receiving.enter(Phase::Busy);
        match next_reply(&mut self.link.inbound, &mut self.received).await {
            Ok(reply) => reply.and_close(),
            Err(RelayLost) => {
                FtpReply::new(421, "The node that has the files is gone: log in again").and_close()
            }
        }
    }

    /// Sends a command to the other node.
    async fn send_command(&mut self, line: &[u8]) -> Result<(), RelayLost> {
        if std::mem::take(&mut self.stale) {
            // SYST has no effect but to make the other node forget REST and RNFR.
            self.send(FrameKind::Line, b"SYST\r\n").await?;
            self.reply().await?;
        }
        let line = [line, b"\r\n"].concat();
        self.send(FrameKind::Line, &line).await
    }

    async fn send(&mut self, kind: FrameKind, bytes: &[u8]) -> Result<(), RelayLost> {
        Ok(send_frames(&mut self.link.outbound, kind, bytes).await?)
    }

    /// Returns the reply to the last command.
    async fn reply(&mut self) -> Result<FtpReply, RelayLost> {
        self.link.receiving.enter(Phase::Head);
        next_reply(&mut self.link.inbound, &mut self.received).await
    }

    /// Relays the reply to STAT line by line, since a directory may be large.
    async fn pass_listing(&mut self, control: &mut ControlConnection) -> Result<(), RelayLost> {
        self.link.receiving.enter(Phase::Body);
        while !self.pass_lines(control).await? {
            receive_reply_frame(&mut self.link.inbound, &mut self.received).await?;
        }
        Ok(())
    }

    /// Relays complete lines. Returns true if the reply has ended.
    async fn pass_lines(&mut self, control: &mut ControlConnection) -> Result<bool, RelayLost> {
        let (mut at, mut has_ended) = (0, false);
        while !has_ended
            && let Some(rest) = self.received.get(at..)
            && let Some(length) = memchr::memchr(b'\n', rest)
        {
            has_ended = matches!(rest, [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b' ', ..]);
            at += length + 1;
        }
        if self.received.len() - at > FTP_RELAY_REPLY_MAX_BYTES {
            return Err(RelayLost);
        }
        control.write(self.received.get(..at).unwrap_or_default()).await?;
        self.received.drain(..at);
        Ok(has_ended)
    }

    /// Relays an upload and returns the final reply; `None` if the client has aborted it.
    ///
    /// In `last_phase`, the other node reads the last bytes and replies.
    async fn upload(
        &mut self,
        data: &mut DataConnection,
        abort: &Abort,
        last_phase: Phase,
    ) -> Result<Option<FtpReply>, RelayLost> {
        let NodeConnection {
            inbound,
            outbound,
            receiving,
            ..
        } = &mut self.link;
        // The other node replies after the upload, so it must not time out before.
        receiving.enter(Phase::Busy);
        let mut pending_reply = pin!(next_reply(inbound, &mut self.received));
        let mut buffer = vec![0; FTP_RELAY_BUFFER_BYTES];
        loop {
            let read = {
                let reading = pin!(data.read_into(&mut buffer));
                match select(reading, pending_reply.as_mut()).await {
                    Either::Left((read, _)) => read,
                    // The other node has ended the transfer early.
                    Either::Right((reply, _)) => return reply.map(Some),
                }
            };
            if let Ok(n @ 1..) = read {
                let bytes = buffer.get(..n).unwrap_or_default();
                send_frames(outbound, FrameKind::Data, bytes).await?;
                continue;
            }
            // Only this node sees the client's connections, and so if the client was killed.
            let end = data.upload_end(read.as_ref().err(), abort).await;
            let (kind, details) = end.frame();
            send_frames(outbound, kind, details).await?;
            receiving.enter(last_phase);
            let reply = pending_reply.await?;
            return Ok(match end {
                UploadEnd::Confirmed => Some(reply),
                // Only this node knows that `close_notify` was missing.
                UploadEnd::EmptyWithoutNotify => (reply.code() != 426).then_some(reply),
                UploadEnd::Unconfirmed | UploadEnd::Broken => None,
            });
        }
    }

    /// Relays a download and returns the final reply; `None` if the client has aborted it.
    async fn download(
        &mut self,
        data: &mut DataConnection,
        abort: &Abort,
    ) -> Result<Option<FtpReply>, RelayLost> {
        let (mut is_broken, mut is_whole) = (false, false);
        let mut raised = pin!(abort.raised());
        self.link.receiving.enter(Phase::Body);
        loop {
            if let Some((reply, length)) = FtpReply::read(&self.received) {
                self.received.drain(..length);
                // A success reply without the end of the data means that bytes are missing.
                let lacks = !is_whole && reply.code() < 400;
                return Ok((!is_broken && !lacks).then_some(reply));
            }
            let frame = {
                let next = pin!(next_frame(&mut self.link.inbound));
                if is_broken {
                    Some(next.await?.ok_or(RelayLost)?)
                } else {
                    match select(next, raised.as_mut()).await {
                        Either::Left((frame, _)) => Some(frame?.ok_or(RelayLost)?),
                        Either::Right(_) => None,
                    }
                }
            };
            let Some((kind, length)) = frame else {
                is_broken = true;
                self.send(FrameKind::Abort, b"").await?;
                continue;
            };
            match kind {
                FrameKind::Data if !is_broken => {
                    is_broken = data.write(payload(&self.link.inbound, length)).await.is_err();
                    if is_broken {
                        send_frames(&mut self.link.outbound, FrameKind::Abort, b"").await?;
                    }
                }
                FrameKind::End => is_whole = true,
                FrameKind::Reply => {
                    self.received
                        .extend_from_slice(payload(&self.link.inbound, length));
                    bounded(&self.received)?;
                }
                _ => {}
            }
            consume_frame(&mut self.link.inbound, length);
        }
    }

    /// Aborts a transfer that the other node has begun.
    async fn give_up(&mut self) -> Result<(), RelayLost> {
        self.send(FrameKind::Abort, b"").await?;
        self.reply().await.map(drop)
    }
}

/// Limits the length of a reply that is not relayed line by line.
fn bounded(received: &[u8]) -> Result<(), RelayLost> {
    if received.len() > FTP_RELAY_REPLY_MAX_BYTES {
        return Err(RelayLost);
    }
    Ok(())
}

/// Returns the next reply. Cancellation-safe: received bytes stay in `received`.
async fn next_reply(inbound: &mut StreamReader, received: &mut Vec<u8>) -> Result<FtpReply, RelayLost> {
    loop {
        if let Some((reply, length)) = FtpReply::read(received) {
            received.drain(..length);
            return Ok(reply);
        }
        bounded(received)?;
        receive_reply_frame(inbound, received).await?;
    }
}

/// Receives a frame, and appends its payload to `received` if it is part of a reply.
async fn receive_reply_frame(inbound: &mut StreamReader, received: &mut Vec<u8>) -> Result<(), RelayLost> {
    let (kind, length) = next_frame(inbound).await?.ok_or(RelayLost)?;
    if kind == FrameKind::Reply {
        received.extend_from_slice(payload(inbound, length));
    }
    consume_frame(inbound, length);
    Ok(())
}

impl Session {
    /// Begins the session of an account on the node that has its files, or sets the departure to a group.
    ///
    /// # Errors
    ///
    /// The reply to the client. It is 421 if the account has too many sessions: clients try again after it.
    pub(super) async fn begin_session(&mut self, account: &AccountPrincipal) -> Result<(), CommandResult> {
        self.relay = None;
        let registry = self.ftp.login.registry();
        registry
            .wait_for_move(account.association, MovePhase::Draining, uring::sleep)
            .await?;
        let begun = match registry.remote_home(account.association)? {
            Some(home) => match self.ftp.passage.to_group(home, self.passes).await {
                Some(shard) => {
                    self.departure = Some((shard, account.clone()));
                    Ok(())
                }
                None => self.open_relay(home, account).await,
            },
            None => self.enter_gate(account).await,
        };
        begun.map_err(|error| match error {
            Error::TooManyRequests { detail, .. } => FtpReply::new(421, detail).and_close().into(),
            other => other.into(),
        })
    }

    async fn open_relay(&mut self, node: u64, account: &AccountPrincipal) -> Result<(), Error> {
        let secure = self.state.is_secure();
        let relay = FtpRelay::begin(&self.ftp.links, node, account, self.log, secure).await?;
        metrics::mine().via(self.protocol().into()).relayed.add(1);
        self.relay = Some(relay);
        Ok(())
    }

    /// Relays a command to the node that has the files.
    pub(super) async fn relay_command(&mut self, command: &FtpCommand, line: &[u8]) -> CommandResult {
        let Some(mut relay) = self.relay.take() else {
            return CommandResult::Disconnect;
        };
        let done = async {
            if command.transfer_verb().is_some() {
                return self.relay_transfer(&mut relay, command, line).await;
            }
            relay.send_command(line).await?;
            if matches!(command, FtpCommand::Stat(Some(_))) {
                relay.pass_listing(&mut self.control).await?;
                return Ok(CommandResult::Replied);
            }
            relay.reply().await.map(CommandResult::from)
        };
        let done = done.await;
        match done {
            Ok(done) => {
                self.relay = Some(relay);
                done
            }
            Err(gone) => gone.into(),
        }
    }

    async fn relay_transfer(
        &mut self,
        relay: &mut FtpRelay,
        command: &FtpCommand,
        line: &[u8],
    ) -> Result<CommandResult, RelayLost> {
        if let Some(reply) = self.state.check_data_protection(command) {
            return Ok(self.refuse_transfer(reply.into()));
        }
        if matches!(self.data_mode, DataMode::None | DataMode::Refused { .. }) {
            return Ok(data_connection::no_data_mode().into());
        }
        relay.send_command(line).await?;
        let first = relay.reply().await?;
        if first.code() >= 200 {
            return Ok(self.refuse_transfer(first.into()));
        }
        let way = match command {
            FtpCommand::Stor(_) | FtpCommand::Stou(_) | FtpCommand::Appe(_) => self.upload_direction(),
            _ => TransferDirection::Out,
        };
        let abort = Rc::new(Abort::new(way, self.account.as_ref()));
        self.handle.transfers(Some(Rc::clone(&abort)));
        let done = self.run_relayed_transfer(relay, &first, way, &abort).await;
        self.handle.transfers(None);
        done
    }

    /// Opens the data connection to the client, sends the first reply, and relays the transfer.
    async fn run_relayed_transfer(
        &mut self,
        relay: &mut FtpRelay,
        first: &FtpReply,
        way: TransferDirection,
        abort: &Rc<Abort>,
    ) -> Result<CommandResult, RelayLost> {
        let (socket, tls) = match self.open_data(way, abort).await {
            Ok(opened) => opened,
            Err(reply) => return relay.give_up().await.map(|()| reply.into()),
        };
        let ftp = Rc::clone(&self.ftp);
        let started = transfer_start(self.control.socket(), &socket);
        if self.control.reply(first).await.is_err() {
            return Ok(CommandResult::Disconnect);
        }
        let last_phase = self.account.as_ref().map_or(Phase::Head, |account| {
            ftp.links
                .phase_after_upload(account.association, Some(account.id))
        });
        let mut must_linger = false;
        let working = async {
            let mut data = match DataConnection::start(Rc::clone(&socket), &ftp, tls, way, started).await {
                Ok(data) => data,
                Err(reply) => return relay.give_up().await.map(|()| reply.into()),
            };
            must_linger = data.must_linger();
            let last = match way {
                TransferDirection::In { .. } => relay.upload(&mut data, abort, last_phase).await?,
                TransferDirection::Out => relay.download(&mut data, abort).await?,
            };
            data.end().await;
            Ok(match last {
                Some(reply) => reply.into(),
                None => data_connection::broken(&data, abort).into(),
            })
        };
        let result = self.watch_control(working, abort).await;
        self.lingering_data = must_linger.then_some(socket);
        result
    }
}
