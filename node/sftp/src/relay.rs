//! Relay of SSH sessions whose files are on another node.
//!
//! # Layout
//!
//! The client's bytes go to the home node unchanged. Replies return in frames: length (4, little endian),
//! then as many bytes. A length of 0 ends the session and is followed by its exit status (1). Without the end
//! frame a lost connection would look like a finished session. The status [`TOO_MANY_SESSIONS_STATUS`] means that the
//! session has not begun.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_auth::client_limits::{TOO_MANY_SESSIONS, has_rate};
use filegrid_auth::session_log::SessionLog;
use filegrid_base::error::Error;
use filegrid_base::metrics::{self, ClientProtocol};
use filegrid_cluster::relay::{NodeDialer, NodeLink, RelayedSshSession};
use filegrid_files::limits::RELAY_FRAME_MAX_BYTES;
use filegrid_net::{AccountRef, RelayHeader, RelayPayload};
use futures::StreamExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc as channel;

use super::checksum_command::{ChecksumCommand, send_failure};
use super::flow_control::{Flow, Outlet};
use super::queued_request::RequestReceiver;
use super::raw_session;
use super::reply_timeout::{PacketCounter, ReplyTimer};
use super::scp::command::{Line, Scp};
use super::server::Shared;
use super::service::{Client, SessionProtocol, SessionStart};

/// Exit status of a session that the home node refuses because its user has too many.
///
/// Others have 0 or 1.
pub(super) const TOO_MANY_SESSIONS_STATUS: u8 = 2;

/// Types of the SFTP requests that open and close handles.
const FXP_OPEN: u8 = 3;
const FXP_CLOSE: u8 = 4;
const FXP_OPENDIR: u8 = 11;

/// Relays a session to node `node` until its end.
///
/// `timeout` is the timeout for each reply. It does not apply while the registry limits the bandwidth of the account,
/// because the home node then works slowly.
pub(super) async fn relay_session(
    peers: Arc<NodeDialer>,
    node: u64,
    (timeout, registry): (Duration, Arc<RegistryCache>),
    start: SessionStart,
) {
    let SessionStart {
        speaks,
        client: Client { account, log, .. },
        requests,
        outlet,
        flow,
    } = start;
    let who = AccountRef {
        association: account.association,
        account: account.id,
    };
    let (what, via) = match &speaks {
        SessionProtocol::Sftp => (RelayPayload::Sftp(who), ClientProtocol::Sftp),
        SessionProtocol::Scp(scp) => (RelayPayload::Scp(who, scp.write()), ClientProtocol::Scp),
        SessionProtocol::Checksum(command) => (RelayPayload::Scp(who, command.write()), ClientProtocol::Sftp),
    };
    metrics::mine().via(via).relayed.add(1);
    // A command is one transfer. For SFTP, `send` follows the open files.
    let _busy = (!matches!(speaks, SessionProtocol::Sftp)).then(|| flow.keep_busy());
    let header = RelayHeader {
        peer: SocketAddr::new(log.client, 0),
        request_id: log.id,
        what,
    };
    // Looking up a name may start a thread, which inherits the cores of this one.
    filegrid_base::core_sharing::leave();
    let passed = match header.write() {
        Some(header) => match peers.dial(node, &header).await {
            Ok(link) => {
                // SCP replies only at the end of a file, so a timeout would abort long uploads.
                let timeout = matches!(speaks, SessionProtocol::Sftp).then_some(timeout);
                let is_slow = || has_rate(&registry.user_limits(account.association, Some(account.id)));
                both_ways(link, (timeout, &is_slow), requests, (&outlet, &flow)).await
            }
            Err(reason) => Err(reason),
        },
        None => Err("the command is too long".to_owned()),
    };
    if let Err(reason) = passed {
        let node = format!("{node:016x}");
        tracing::info!(node, error = reason, "relay of an SSH session failed");
        let text = format!("node {node}, which has the files, does not answer: try again");
        match speaks {
            SessionProtocol::Sftp => outlet.refuse(text),
            SessionProtocol::Checksum(_) => send_failure(&outlet, &text),
            SessionProtocol::Scp(_) => {
                let line = Line::Trouble { text, fatal: true };
                outlet.send(line.bytes().unwrap_or_default());
                outlet.fails();
            }
        }
    }
}

/// Copies in both directions.
///
/// `timeout` is the timeout for a reply to a packet; `None` for commands. It does not apply if `is_slow` returns true.
async fn both_ways(
    link: NodeLink,
    (timeout, is_slow): (Option<Duration>, &(impl Fn() -> bool + Sync)),
    requests: RequestReceiver,
    (outlet, flow): (&Outlet, &Flow),
) -> Result<(), String> {
    let asked = ReplyTimer::new();
    let sending = async {
        if send(link.writer, (timeout.is_some(), &asked), requests, flow).await {
            // The client has closed its side, but replies may still arrive.
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        received = receive(link.reader, outlet, &asked) => received.map_err(|error| error.to_string()),
        () = sending => Err("the connection to the node or the client is closed".to_owned()),
        () = link.watch.lost() => Err("the machine of the node is gone".to_owned()),
        () = silence(&asked, timeout, is_slow) => Err("the node did not reply in time".to_owned()),
    }
}

/// Waits until a reply is overdue.
async fn silence(asked: &ReplyTimer, timeout: Option<Duration>, is_slow: &(impl Fn() -> bool + Sync)) {
    let Some(timeout) = timeout else {
        return std::future::pending().await;
    };
    loop {
        let rest = asked.rest(timeout);
        if rest.is_zero() && !is_slow() {
            return;
        }
        tokio::time::sleep(if rest.is_zero() { timeout } else { rest }).await;
    }
}

/// Sends the client's bytes until the client closes its side.
///
/// Returns false if the client or the node is gone.
async fn send(
    mut to: impl AsyncWrite + Unpin,
    (is_framed, asked): (bool, &ReplyTimer),
    mut requests: RequestReceiver,
    flow: &Flow,
) -> bool {
    // An open that fails counts too, which only delays a stop: the home node ends an idle session.
    let (mut open_count, mut busy) = (0_usize, None);
    while let Some(bytes) = requests.next().await.filter(|_| !flow.is_cut()) {
        let bytes = bytes.bytes();
        open_count = match bytes.first().filter(|_| is_framed) {
            Some(&(FXP_OPEN | FXP_OPENDIR)) => open_count + 1,
            Some(&FXP_CLOSE) => open_count.saturating_sub(1),
            _ => open_count,
        };
        busy = (open_count > 0).then(|| busy.unwrap_or_else(|| flow.keep_busy()));
        // Queued packets have no length field.
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes();
        let head = if is_framed { &length[..] } else { &[] };
        let sent = async {
            to.write_all(head).await?;
            to.write_all(bytes).await?;
            to.flush().await
        };
        asked.sends(bytes);
        if sent.await.is_err() {
            return false;
        }
    }
    !flow.is_cut() && to.shutdown().await.is_ok()
}

async fn receive(
    mut from: impl AsyncRead + Unpin,
    outlet: &Outlet,
    asked: &ReplyTimer,
) -> std::io::Result<()> {
    let mut packets = PacketCounter::default();
    loop {
        asked.client_is_slow(true);
        outlet.room().await;
        asked.client_is_slow(false);
        if outlet.is_gone() {
            return Ok(());
        }
        match usize::try_from(from.read_u32_le().await?).unwrap_or(usize::MAX) {
            0 => break,
            length @ 1..=RELAY_FRAME_MAX_BYTES => {
                let mut bytes = vec![0; length];
                from.read_exact(&mut bytes).await?;
                asked.comes(packets.end_in(&bytes));
                outlet.send(bytes);
            }
            _ => return Err(std::io::ErrorKind::InvalidData.into()),
        }
    }
    match from.read_u8().await? {
        0 => outlet.finish(),
        TOO_MANY_SESSIONS_STATUS => outlet.refuse(TOO_MANY_SESSIONS.to_owned()),
        _ => outlet.fails(),
    }
    Ok(())
}

/// Serves sessions relayed by other nodes. Never returns.
pub(super) async fn accept(shared: Arc<Shared>, mut arriving: channel::UnboundedReceiver<RelayedSshSession>) {
    while let Some(arrived) = arriving.recv().await {
        shared.spawn(serve(Arc::clone(&shared), arrived));
    }
    std::future::pending().await
}

async fn serve(shared: Arc<Shared>, arrived: RelayedSshSession) {
    let log = arrived.log;
    let status = match begin(&shared, arrived.account, log, arrived.scp.as_deref()) {
        Ok((account, speaks)) => match shared.admission.admit(log.client) {
            Some(permit) => {
                let _permit = permit.counted(ClientProtocol::Sftp);
                raw_session::serve(&shared, account, speaks, arrived.stream).await
            }
            None => 1,
        },
        Err(error) => {
            tracing::info!(%error, peer = %log.client, "relayed SSH session refused");
            1
        }
    };
    // The receiver may be gone.
    let _ = arrived.ended.send(status);
}

/// Returns the client by this node's own registry, and the protocol of its session.
fn begin(
    shared: &Shared,
    who: AccountRef,
    log: SessionLog,
    scp: Option<&str>,
) -> Result<(Client, SessionProtocol), Error> {
    let account = shared
        .login
        .account_by_id(who.association, who.account, log.client)?;
    let speaks = match scp {
        None => SessionProtocol::Sftp,
        Some(text) => {
            let unread = || Error::BadRequest("the relayed command cannot be parsed".to_owned());
            let checksum = || ChecksumCommand::read(text).map(SessionProtocol::Checksum);
            Scp::read(text)
                .map(SessionProtocol::Scp)
                .or_else(checksum)
                .ok_or_else(unread)?
        }
    };
    let client = Client {
        account,
        log,
        is_relayed: true,
    };
    Ok((client, speaks))
}
