//! Moves a session, at its login, to the group of this process that has the files of its account.

use std::rc::Rc;

use filegrid_auth::AccountPrincipal;
use filegrid_auth::session_log::{Operation, SessionLog};
use filegrid_base::mailbox::{Mailbox, Sender};
use filegrid_base::uring;
use filegrid_net::tls::FtpTlsConfigs;
use filegrid_net::{Acceptor, Connection, Handoff};

use super::control_connection::{ControlConnection, ReceivedLines};
use super::data_connection::ControlAddresses;
use super::service::FtpService;
use super::session::Session;
use super::session_state::SessionState;

/// Session whose password was right, on its way to other shards. Its client waits for the reply.
pub struct FtpHandoff {
    control: Handoff,
    received: ReceivedLines,
    state: SessionState,
    ends: ControlAddresses,
    handshakes: Option<FtpTlsConfigs>,
    log: SessionLog,
    failures: u32,
    attempted_user: Option<String>,
    account: AccountPrincipal,
}

/// Destination of a session, with the account that has logged in.
pub(super) type Departure = (Sender<FtpHandoff>, AccountPrincipal);

impl FtpService {
    /// Continues the sessions that the front or another group passes to this shard.
    pub fn take_over(self: Rc<Self>, clients: Rc<Acceptor>, sessions: Mailbox<FtpHandoff>) {
        let serve = move |handoff| resume(Rc::clone(&self), handoff);
        uring::spawn(async move { clients.take_over(sessions, serve).await });
    }
}

async fn resume(ftp: Rc<FtpService>, handoff: FtpHandoff) {
    let passes = handoff.control.passes;
    let Some((connection, permit)) = Connection::resume(handoff.control, &ftp.sweeper) else {
        return;
    };
    let mut session = Session::new(ftp, connection, handoff.state, handoff.ends, handoff.log);
    session.control.continue_with(handoff.received);
    session.connection_permit = Some(permit);
    session.handshakes = handoff.handshakes;
    session.attempted_user = handoff.attempted_user;
    session.operation = Some(Operation::new("login", &[]));
    (session.failures, session.passes) = (handoff.failures, passes);
    let login = session.accept_login(handoff.account).await;
    session.run(login).await;
}

impl Session {
    /// Sends the session to other shards. The connection closes if those have stopped.
    pub(super) fn depart(self, (destination, account): Departure) {
        // The handle refers to the socket, which must have one owner.
        drop(self.handle);
        let (connection, received) = ControlConnection::into_parts(self.control);
        let passes = self.passes.saturating_add(1);
        let handoff = |permit| connection.into_handoff(permit, &[], passes);
        if let Some(control) = self.connection_permit.and_then(handoff) {
            drop(destination.send(FtpHandoff {
                control,
                received,
                state: self.state,
                ends: self.ends,
                handshakes: self.handshakes,
                log: self.log,
                failures: self.failures,
                attempted_user: self.attempted_user,
                account,
            }));
        }
    }
}
