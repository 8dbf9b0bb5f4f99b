//! Serves FTP sessions whose client is connected to another node, which relays them here.
//!
//! The session is an ordinary one, but its control and data connections are socket pairs. A [`Pump`] moves
//! their bytes to and from the other node in frames.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;

use filegrid_auth::AccountPrincipal;
use filegrid_auth::session_log::SessionLog;
use filegrid_base::error::Error;
use filegrid_base::uring::Socket;
use filegrid_cluster::relay::{RelayedFtpHandler, RelayedFtpSession};
use filegrid_net::relay_frames::{
    FRAME_MAX_BYTES, FrameKind, consume_frame, next_frame, payload, send_frames,
};
use filegrid_net::{Connection, Phase, StreamReader, StreamWriter};
use futures::channel::mpsc;
use futures::future::{join, select};

use super::data_connection::{ControlAddresses, DataSocketSender, RelayedDataSocket, UploadEnd};
use super::reply::FtpReply;
use super::service::FtpService;
use super::session::Session;
use super::session_state::{Policy, SessionState, TlsPolicy};

/// Returns the handler of the FTP sessions that other nodes relay.
pub fn relayed_sessions(ftp: Rc<FtpService>) -> RelayedFtpHandler {
    Box::new(move |session, connection| Box::pin(serve_relayed(Rc::clone(&ftp), session, connection)))
}

/// Serves a relayed session to its end.
async fn serve_relayed(ftp: Rc<FtpService>, arrived: RelayedFtpSession, mut connection: Connection) {
    // The other node has the client's connection, and with it the idle timeout.
    connection.watch.enter(Phase::Busy);
    let (session, pump) = match begin(&ftp, arrived).await {
        Ok(begun) => begun,
        Err(error) => {
            tracing::info!(%error, client = %arrived.log.client, "relayed FTP session refused");
            let mut refusal = Vec::new();
            // The other node shows the text of this code to the client.
            let code = if matches!(error, Error::TooManyRequests { .. }) {
                530
            } else {
                421
            };
            FtpReply::new(code, error.to_string()).write(&mut refusal);
            // Fails only if the other node is gone.
            let _ = send_frames(&mut connection.outbound, FrameKind::Reply, &refusal).await;
            return;
        }
    };
    // The session must be dropped when it ends: that closes its sockets, and releases its permit.
    let running = session.run(FtpReply::new(230, "Logged in").into());
    join(running, pump.run(connection.inbound, connection.outbound)).await;
}

async fn begin(ftp: &Rc<FtpService>, arrived: RelayedFtpSession) -> Result<(Session, Pump), Error> {
    let RelayedFtpSession {
        account,
        log,
        is_secure,
    } = arrived;
    let account = ftp
        .login
        .account_by_id(account.association, account.account, log.client)?;
    // A relayed session must not be relayed again, or two nodes could send it back and forth.
    ftp.login.registry().check_home(account.association)?;
    let failed = |error: std::io::Error| Error::Internal(error.to_string());
    let (theirs, control) = Socket::pair(SocketAddr::new(log.client, 0)).map_err(failed)?;
    let (sender, opened) = mpsc::unbounded();
    let mut session = session(ftp, account.clone(), theirs, log, is_secure);
    session.data_sockets = Some(DataSocketSender(sender));
    session.enter_gate(&account).await?;
    let pump = Pump {
        control,
        data: RefCell::default(),
        opened: RefCell::new(opened),
    };
    Ok((session, pump))
}

fn session(
    ftp: &Rc<FtpService>,
    account: AccountPrincipal,
    control: Socket,
    log: SessionLog,
    secure: bool,
) -> Session {
    // The other node enforces TLS. The socket pairs of this session never use it.
    let policy = match ftp.settings.policy.tls {
        TlsPolicy::Required => Policy {
            tls: TlsPolicy::Optional,
            ..ftp.settings.policy
        },
        _ => ftp.settings.policy,
    };
    let mut state = SessionState::new(policy, secure);
    state.set_logged_in(account.may_write);
    let (control, peer) = (Rc::new(control), log.client);
    let watch = ftp.sweeper.watch(Rc::clone(&control));
    let connection = Connection::new(control, None, watch, Vec::new());
    let ends = ControlAddresses { peer, local: peer };
    let mut session = Session::new(Rc::clone(ftp), connection, state, ends, log);
    session.handle.belongs_to(Some(account.clone()));
    session.handle.list(&log, session.protocol().into());
    session.account = Some(account);
    session
}

/// Moves bytes between the session's socket pairs and the other node.
struct Pump {
    /// Other end of the session's control connection.
    control: Socket,
    /// Other end of its data connection, during a transfer.
    data: RefCell<Option<Rc<RelayedDataSocket>>>,
    opened: RefCell<mpsc::UnboundedReceiver<RelayedDataSocket>>,
}

impl Pump {
    async fn run(self, inbound: StreamReader, outbound: StreamWriter) {
        let (up, down) = (pin!(self.up(inbound)), pin!(self.down(outbound)));
        // If one direction has ended, the other one has no use any more.
        select(up, down).await;
        if let Some(opened) = self.data.borrow().as_ref() {
            opened.abort.raise();
        }
        self.control.shutdown(std::net::Shutdown::Both);
    }

    /// Passes frames of the other node to the session, until the connection ends.
    async fn up(&self, mut inbound: StreamReader) {
        while let Ok(Some((kind, length))) = next_frame(&mut inbound).await {
            let data = self.data.borrow().clone();
            let bytes = payload(&inbound, length);
            match (kind, data) {
                (FrameKind::Line, _) => match self.control.send_all(bytes).await {
                    Ok(()) => {}
                    Err(_) => return,
                },
                // Writing fails if the transfer has ended early, which its reply reports.
                (FrameKind::Data, Some(data)) => drop(data.socket.send_all(bytes).await),
                (FrameKind::End, Some(data)) => data.socket.shutdown(std::net::Shutdown::Write),
                (FrameKind::Abort, Some(data)) => match UploadEnd::of_abort(bytes) {
                    Some(end) => {
                        data.abort.relayed_end.set(Some(end));
                        data.socket.shutdown(std::net::Shutdown::Write);
                    }
                    None => data.abort.raise(),
                },
                _ => {}
            }
            consume_frame(&mut inbound, length);
        }
    }

    /// Sends the session's replies and data to the other node, until the session ends.
    ///
    /// The first reply to a transfer must precede its data, and the last one must follow the end of the data.
    async fn down(&self, mut outbound: StreamWriter) -> Result<(), Error> {
        let mut buffer = vec![0; FRAME_MAX_BYTES];
        let mut is_announced = false;
        // Replies since the first one to the running transfer. They must wait for the end of its data.
        let mut held = Vec::new();
        let gone = |_| Error::Disconnected;
        loop {
            if let Ok(opened) = self.opened.borrow_mut().try_recv() {
                self.data.replace(Some(Rc::new(opened)));
                is_announced = false;
            }
            let data = self.data.borrow().clone();
            if let Some(data) = data.as_ref().filter(|_| is_announced) {
                match data.socket.try_recv(&mut buffer) {
                    Ok(Some(n @ 1..)) => {
                        let bytes = buffer.get(..n).unwrap_or_default();
                        send_frames(&mut outbound, FrameKind::Data, bytes).await?;
                        continue;
                    }
                    Ok(None) => {}
                    Ok(Some(_)) | Err(_) => {
                        self.data.replace(None);
                        send_frames(&mut outbound, FrameKind::End, b"").await?;
                        continue;
                    }
                }
            }
            if data.is_none() && !held.is_empty() {
                let said = std::mem::take(&mut held);
                send_frames(&mut outbound, FrameKind::Reply, &said).await?;
                continue;
            }
            match self.control.try_recv(&mut buffer).map_err(gone)? {
                Some(0) => {
                    outbound.end().await;
                    return Ok(());
                }
                Some(n) => {
                    let said = buffer.get(..n).unwrap_or_default();
                    let announces = data.is_some() && !is_announced;
                    // After a short transfer the last reply may be in the same buffer as the first one.
                    let first = FtpReply::read(said).filter(|_| announces);
                    let (now, later) = said.split_at(first.map_or(n, |(_, length)| length));
                    is_announced |= announces;
                    held.extend_from_slice(later);
                    send_frames(&mut outbound, FrameKind::Reply, now).await?;
                }
                None => self.wait(data.filter(|_| is_announced).as_deref()).await,
            }
        }
    }

    /// Waits until the session has sent a reply or data.
    async fn wait(&self, data: Option<&RelayedDataSocket>) {
        let more = async {
            match data {
                Some(data) => drop(data.socket.readable().await),
                None => std::future::pending().await,
            }
        };
        // A new data connection needs no watching: a reply follows it.
        select(pin!(self.control.readable()), pin!(more)).await;
    }
}
