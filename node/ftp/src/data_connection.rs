//! Data connections: opened to or from the client's own address only, within a timeout.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_auth::client_limits::Direction;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::open_sessions::OpenSession;
use filegrid_base::uring::{self, Listener, Socket};
use filegrid_files::{Sink, Source, UserFiles};
use filegrid_net::relay_frames::FrameKind;
use filegrid_net::{Connection, HandshakeError, Phase, Proxies, accept_tls};
use futures::channel::mpsc;
use futures::future::{Either, select};
use rustls::server::ServerConfig;

use super::abort::Abort;
use super::reply::FtpReply;
use super::service::{FtpService, FtpSettings};
use crate::limits::{FTP_CLIENT_DEATH_MAX, FTP_EMPTY_UPLOAD_WAIT};

/// Way in which the next data connection will be opened.
#[derive(Default)]
pub(super) enum DataMode {
    /// The client has not chosen one yet.
    #[default]
    None,
    /// Passive mode: the client connects to this listener.
    Passive(Listener),
    /// The transfer was refused. Its listener stays open, but serves no transfer.
    Refused { _listener: Listener },
    /// Active mode: the node connects to this address of the client.
    Active(SocketAddr),
}

/// Addresses of both ends of the control connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct ControlAddresses {
    pub(super) peer: IpAddr,
    pub(super) local: IpAddr,
}

/// Opens the data connection.
///
/// # Errors
///
/// The reply to the client, 425 or 426.
pub(super) async fn open(
    plan: DataMode,
    ends: ControlAddresses,
    settings: &FtpSettings,
    abort: &Abort,
) -> Result<Rc<Socket>, FtpReply> {
    let connected = async {
        match plan {
            DataMode::None | DataMode::Refused { .. } => Err(no_data_mode()),
            DataMode::Passive(listener) => accept(&listener, ends.peer, &settings.proxies).await,
            // The reply hides the cause, or clients could use the node as a port scanner.
            DataMode::Active(address) => Socket::connect(ends.local, address)
                .await
                .map_err(|_| FtpReply::new(425, "The data connection cannot be opened")),
        }
    };
    let (connected, too_late, raised) = (
        pin!(connected),
        pin!(uring::sleep(settings.data_timeout)),
        pin!(abort.raised()),
    );
    let socket = match select(connected, select(too_late, raised)).await {
        Either::Left((socket, _)) => Rc::new(socket?),
        Either::Right((Either::Left(_), _)) => {
            return Err(FtpReply::new(425, "Nobody has opened the data connection"));
        }
        Either::Right((Either::Right(_), _)) => return Err(aborted()),
    };
    abort.attach(&socket);
    Ok(socket)
}

/// Accepts the first connection from the client's address. Connections from other addresses are closed.
async fn accept(listener: &Listener, peer: IpAddr, proxies: &Proxies) -> Result<Socket, FtpReply> {
    let failed = |error: std::io::Error| {
        tracing::debug!(%error, "cannot accept a data connection");
        FtpReply::new(425, "The data connection cannot be opened")
    };
    loop {
        let mut connected = listener.try_accept().map_err(failed)?;
        if let Some(socket) = &mut connected
            && !proxies.read_proxy_header(socket).await
        {
            continue;
        }
        match connected {
            Some(socket) if socket.peer().ip().to_canonical() == peer => return Ok(socket),
            Some(stranger) => {
                tracing::info!(from = %stranger.peer(), client = %peer, "foreign data connection rejected");
            }
            None => listener.readable().await.map_err(failed)?,
        }
    }
}

pub(super) fn no_data_mode() -> FtpReply {
    FtpReply::new(425, "Send EPSV, PASV, EPRT or PORT first")
}

/// Returns the reply to a transfer whose data connection ended too early.
pub(super) fn broken(data: &DataConnection, abort: &Abort) -> FtpReply {
    if matches!(data.way, TransferDirection::In { .. }) && abort.was_lost_by(clock::monotonic()) {
        // The client is gone, but the access log shows the text of this reply.
        FtpReply::new(426, "The client closed its control connection during the upload")
    } else if abort.is_raised() {
        aborted()
    } else if data.was_cut_off() {
        tracing::warn!(
            "refused an FTPS upload that ended without close_notify: \
             ftp_close_notify_required = false accepts such clients"
        );
        let text = "The data connection ended without close_notify: it may have been cut off";
        FtpReply::new(426, text)
    } else {
        FtpReply::new(426, "The data connection broke")
    }
}

pub(super) fn aborted() -> FtpReply {
    FtpReply::new(426, "The transfer was aborted")
}

/// Opens data connections of a session whose client is connected to another node.
///
/// Each is a socket pair. The other end goes to the relay, which passes its bytes to that node.
pub(super) struct DataSocketSender(pub(super) mpsc::UnboundedSender<RelayedDataSocket>);

/// Relay's end of a data connection, with the abort flag of the transfer.
pub(super) struct RelayedDataSocket {
    pub(super) socket: Socket,
    pub(super) abort: Rc<Abort>,
}

impl DataSocketSender {
    /// Opens a data connection.
    pub(super) fn open(&self, ends: ControlAddresses, abort: &Rc<Abort>) -> Result<Rc<Socket>, FtpReply> {
        let failed = |_| FtpReply::new(425, "The data connection cannot be opened");
        let (ours, socket) = Socket::pair(SocketAddr::new(ends.peer, 0)).map_err(failed)?;
        let opened = RelayedDataSocket {
            socket,
            abort: Rc::clone(abort),
        };
        // If the relay is gone, the other end is dropped, and the transfer fails.
        let _ = self.0.unbounded_send(opened);
        let ours = Rc::new(ours);
        abort.attach(&ours);
        Ok(ours)
    }
}

/// Direction of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TransferDirection {
    /// From the client to the node.
    In {
        /// Accepts an end of TLS without `close_notify` as the end of the file.
        lenient: bool,
    },
    /// From the node to the client.
    Out,
}

/// Way in which an upload has ended, which decides if it is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UploadEnd {
    /// The client has sent all that it wanted to send.
    Confirmed,
    /// The data has ended together with the control connection, as if the client had been killed.
    Unconfirmed,
    /// TLS has ended without data and without `close_notify`, while the control connection lives.
    ///
    /// Node.js sends empty files in this way. It could also be a cut, so the upload must replace no content.
    EmptyWithoutNotify,
    /// The upload was aborted, or its connection has failed.
    Broken,
}

impl UploadEnd {
    /// Returns the frame that tells the home node of this end.
    ///
    /// A node of version 0.3 ignores the payload, and so aborts the upload.
    pub(super) fn frame(self) -> (FrameKind, &'static [u8]) {
        match self {
            Self::Confirmed => (FrameKind::End, &[]),
            Self::Broken => (FrameKind::Abort, &[]),
            Self::Unconfirmed => (FrameKind::Abort, &[1]),
            Self::EmptyWithoutNotify => (FrameKind::Abort, &[2]),
        }
    }

    /// Returns the end that the payload of an abort frame specifies; `None` for a plain abort.
    pub(super) fn of_abort(payload: &[u8]) -> Option<Self> {
        let mut ends = [Self::Unconfirmed, Self::EmptyWithoutNotify].into_iter();
        ends.find(|end| end.frame().1 == payload)
    }
}

/// Open data connection.
pub(super) struct DataConnection {
    connection: Connection,
    /// Protocol that metrics count the transfer under; `None` if the home node counts it.
    pub(super) via: Option<ClientProtocol>,
    /// Entry of the session in the operator's list, which counts the transferred bytes too.
    pub(super) listed: Option<Arc<OpenSession>>,
    /// Files of the account; `None` if the home node limits the transfer.
    pub(super) files: Option<UserFiles>,
    /// Number of bytes transferred so far.
    pub(super) moved: u64,
    way: TransferDirection,
    started: Instant,
    /// Time at which the node had read everything.
    ended: Option<Instant>,
    /// Time for which the end had waited in the kernel by then, at least.
    end_delay: Duration,
    /// True once the node has sent everything.
    is_shut: Cell<bool>,
    /// True if the client has closed an upload during the handshake, as Node.js does with an empty file.
    is_abandoned: bool,
}

impl DataConnection {
    /// Prepares a new connection for the transfer, with a TLS handshake if `tls` is given.
    ///
    /// `started` is the result of [`transfer_start`].
    ///
    /// # Errors
    ///
    /// The reply to the client: 425, or 522 if it has not resumed the TLS session of the control connection.
    pub(super) async fn start(
        socket: Rc<Socket>,
        ftp: &FtpService,
        tls: Option<Arc<ServerConfig>>,
        way: TransferDirection,
        started: Instant,
    ) -> Result<Self, FtpReply> {
        let watch = ftp.sweeper.watch(Rc::clone(&socket));
        let shaken = match tls {
            None => None,
            Some(config) => Some(accept_tls(&ftp.handshakes, config, &socket, &watch, &[]).await),
        };
        let may_be_empty = matches!(way, TransferDirection::In { .. }) && !ftp.settings.resumption_required;
        let (session, is_abandoned) = match shaken {
            None => (None, false),
            Some(Ok(shaken)) if ftp.settings.resumption_required && !shaken.resumed => {
                return Err(FtpReply::new(
                    522,
                    "The data connection has to resume the control connection's session",
                ));
            }
            Some(Ok(shaken)) => (Some(shaken.session), false),
            Some(Err(HandshakeError::Abandoned)) if may_be_empty => (None, true),
            Some(Err(error)) => return Err(handshake_failed(&error)),
        };
        watch.enter(match way {
            TransferDirection::In { .. } => Phase::Body,
            TransferDirection::Out => Phase::Reply,
        });
        // A handshake is no part of the transfer.
        let started = if session.is_some() {
            clock::monotonic()
        } else {
            started
        };
        Ok(Self {
            connection: Connection::new(socket, session, watch, Vec::new()),
            via: None,
            listed: None,
            files: None,
            moved: 0,
            way,
            started,
            ended: None,
            end_delay: Duration::ZERO,
            is_shut: Cell::new(false),
            is_abandoned,
        })
    }

    /// Returns true if the socket must stay open beyond the last reply.
    ///
    /// Node.js reports an error if a connection ends during its handshake, unless that reply has arrived before.
    pub(super) fn must_linger(&self) -> bool {
        self.is_abandoned
    }

    /// Leaves the timeout of a download to the node to which the client is connected.
    pub(super) fn trust_relay(&self) {
        self.connection.watch.trust_relay();
    }

    fn count(&mut self, bytes: u64) {
        self.moved += bytes;
        if let Some(listed) = &self.listed {
            listed.add_bytes(bytes);
        }
    }

    /// Notes the end of an upload, before the node closes its side and so causes a later packet.
    fn note_end(&mut self) {
        if self.ended.is_some() {
            return;
        }
        if let Some(last) = self
            .connection
            .stream
            .socket()
            .last_packet()
            .filter(|last| last.is_end)
        {
            self.end_delay = last.age.min(last.data_age).saturating_sub(uring::tick());
        }
        self.ended = Some(clock::monotonic());
    }

    /// Returns true if the connection used TLS and ended without `close_notify`.
    pub(super) fn was_cut_off(&self) -> bool {
        self.is_abandoned || self.connection.inbound.was_cut_off()
    }

    /// Returns how an upload has ended. `failure` is the error of the last read.
    ///
    /// FTP marks the end of a file by closing the data connection. If a client is killed or gives up, both
    /// connections end, in any order and some milliseconds apart. So this may wait for `FTP_CLIENT_DEATH_MAX`
    /// to see if the control connection ends too. Uploads that took less time than that are trusted. With
    /// `PublishUnconfirmed`, only an abort counts against the upload; `TrustCloseNotify` limits that to TLS.
    pub(super) async fn upload_end(&self, failure: Option<&Error>, abort: &Abort) -> UploadEnd {
        let ended = self.ended.unwrap_or_else(clock::monotonic);
        let arrived = ended.checked_sub(self.end_delay).unwrap_or(ended);
        if abort.is_revoked() || abort.was_raised_by(ended) {
            return UploadEnd::Broken;
        }
        if let Some(failure) = failure {
            let is_empty = matches!(failure, Error::Disconnected) && self.was_cut_off() && self.moved == 0;
            if is_empty && is_meant_empty(abort).await {
                return UploadEnd::EmptyWithoutNotify;
            }
            return UploadEnd::Broken;
        }
        if let Some(end) = abort.relayed_end.get() {
            return end;
        }
        if abort.was_given_up_by(arrived) {
            return UploadEnd::Unconfirmed;
        }
        let has_notified = self.connection.stream.is_tls() && !self.was_cut_off();
        let is_short = arrived.duration_since(self.started) <= FTP_CLIENT_DEATH_MAX;
        if abort.survives_loss() || (has_notified && abort.trusts_close_notify) || is_short {
            return UploadEnd::Confirmed;
        }
        match control_outlives(abort, arrived, ended).await {
            _ if abort.is_revoked() => UploadEnd::Broken,
            true => UploadEnd::Confirmed,
            false => UploadEnd::Unconfirmed,
        }
    }

    /// Sends what is buffered and shuts the connection down for writing.
    pub(super) async fn end(&self) {
        if !self.is_shut.replace(true) && !self.is_abandoned {
            self.connection.outbound.end().await;
        }
    }
}

/// Returns the time from which the duration of a transfer counts. Call it before the reply 150.
///
/// The shard may lose its core when it sends that reply, and a long upload would look short afterwards.
pub(super) fn transfer_start(control: &Socket, data: &Socket) -> Instant {
    let now = clock::monotonic();
    // A client that does not wait for the reply has been sending since its command arrived.
    let has_begun = rustix::io::ioctl_fionread(data).is_ok_and(|bytes| bytes > 0);
    let command = has_begun.then(|| control.last_packet()).flatten();
    command
        .and_then(|packet| now.checked_sub(packet.data_age.saturating_sub(uring::tick())))
        .unwrap_or(now)
}

/// Returns true if the control connection outlives the data, unlike that of a killed client.
async fn control_outlives(abort: &Abort, end_arrived: Instant, end_read: Instant) -> bool {
    let decided = end_read + FTP_CLIENT_DEATH_MAX;
    if let Some(rest) = decided.checked_duration_since(clock::monotonic()) {
        uring::sleep(rest).await;
    }
    let_control_be_read().await;
    abort.survives_loss() || !abort.was_lost_by(end_arrived + FTP_CLIENT_DEATH_MAX)
}

/// Returns true if the client of an upload without data keeps waiting for the reply, or may leave.
///
/// curl closes a data connection whose handshake takes too long, and then tries again or leaves. Its file is not empty.
async fn is_meant_empty(abort: &Abort) -> bool {
    uring::sleep(FTP_EMPTY_UPLOAD_WAIT).await;
    let_control_be_read().await;
    !abort.is_abandoned()
}

/// Yields, because a busy shard may not have read the control connection yet.
async fn let_control_be_read() {
    for _ in 0..2 {
        uring::yield_now().await;
    }
}

fn handshake_failed(error: &HandshakeError) -> FtpReply {
    tracing::debug!(%error, "TLS handshake of a data connection failed");
    match error {
        HandshakeError::TooMany => FtpReply::new(425, "Too many handshakes at once"),
        _ => FtpReply::new(425, "The data connection's TLS handshake failed"),
    }
}

impl Source for DataConnection {
    fn via(&self) -> Option<ClientProtocol> {
        self.via
    }

    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        if self.is_abandoned {
            return Err(Error::Disconnected);
        }
        let out = match &self.files {
            Some(files) => files.admit_into(out).await?,
            None => out,
        };
        loop {
            match self.connection.inbound.receive_into(out, u64::MAX).await {
                Ok(Some(n)) => {
                    self.count(n as u64);
                    if let Some(files) = &self.files {
                        files.count(Direction::Upload, n as u64);
                    }
                    if n == 0 {
                        self.note_end();
                    }
                    return Ok(Some(n));
                }
                // The client pauses. `out` stays allocated meanwhile, which is little memory.
                Ok(None) => {}
                Err(Error::Disconnected)
                    if self.connection.inbound.was_cut_off()
                        && self.way == (TransferDirection::In { lenient: true }) =>
                {
                    self.note_end();
                    return Ok(Some(0));
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl Sink for DataConnection {
    fn via(&self) -> Option<ClientProtocol> {
        self.via
    }

    fn takes_files(&self) -> bool {
        self.connection.outbound.takes_files()
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.count(bytes.len() as u64);
        self.connection.outbound.send(bytes, b"").await
    }

    async fn send_file(&mut self, file: BorrowedFd<'_>, offset: u64, length: u64) -> Result<(), Error> {
        self.count(length);
        self.connection.outbound.send_file(file, offset, length).await
    }
}
