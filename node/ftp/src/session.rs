//! FTP session: runs commands from the greeting to the end of the control connection.

use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

use filegrid_auth::AccountPrincipal;
use filegrid_auth::session_log::{Operation, SessionLog};
use filegrid_base::access_log::{RequestId, report_error};
use filegrid_base::client_network::network;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{self, Party};
use filegrid_base::uring::{self, Socket};
use filegrid_files::{Client, Failure, Grant, PathMask, UserFiles};
use filegrid_net::tls::{self, FtpTlsConfigs};
use filegrid_net::{Connection, ConnectionPermit, ConnectionTimer, HandshakeError, Phase, accept_tls};
use filegrid_tree::{Protocol, TreePath};
use futures::future::{Either, select};

use super::abort::Abort;
use super::command::FtpCommand;
use super::control_connection::ControlConnection;
use super::data_connection::{ControlAddresses, DataMode, DataSocketSender};
use super::last_download::LastDownload;
use super::line_reader::LineEvent;
use super::list_commands::{Form, without_options};
use super::passage::Departure;
use super::relay_client::{FtpRelay, is_local_command};
use super::reply::FtpReply;
use super::service::{FtpService, SessionHandle};
use super::session_state::{CommandOutcome, Context, SessionState};
use crate::limits::FTP_CLIENT_DEATH_MAX;

/// Reply to a client that exceeds the limit of connections.
pub(super) const TOO_MANY: &[u8] = b"421 Too many connections\r\n";
/// Reply to a client that sends plain text instead of a TLS handshake.
const TLS_EXPECTED: &[u8] = b"421 TLS is expected here\r\n";

/// FTP session of one client.
pub(super) struct Session {
    pub(super) ftp: Rc<FtpService>,
    pub(super) control: ControlConnection,
    pub(super) state: SessionState,
    pub(super) data_mode: DataMode,
    /// Data connection of the last transfer, if it must stay open beyond the last reply.
    pub(super) lingering_data: Option<Rc<Socket>>,
    pub(super) last_download: LastDownload,
    pub(super) ends: ControlAddresses,
    pub(super) account: Option<AccountPrincipal>,
    pub(super) handle: Rc<SessionHandle>,
    pub(super) handshakes: Option<FtpTlsConfigs>,
    /// Permit of the control connection, unless another node relays the session.
    pub(super) connection_permit: Option<ConnectionPermit>,
    /// Relay to the node that has the files, if that is another one.
    pub(super) relay: Option<FtpRelay>,
    /// Opens data connections if the client is connected to another node.
    pub(super) data_sockets: Option<DataSocketSender>,
    pub(super) failures: u32,
    pub(super) since: Instant,
    pub(super) log: SessionLog,
    /// Running command, for its line in the access log.
    pub(super) operation: Option<Operation>,
    /// User name of the last login attempt.
    pub(super) attempted_user: Option<String>,
    /// Set by a login whose files belong to another group of the process.
    pub(super) departure: Option<Departure>,
    /// Number of times that the present login has moved between the front and the groups.
    pub(super) passes: u8,
}

/// Result of a command.
pub(super) enum CommandResult {
    /// The reply, still to be sent.
    Reply(FtpReply),
    /// An error. [`Session::refusal`] turns it into a reply that hides the path above the account's root.
    Failed(Error),
    /// The reply was sent already.
    Replied,
    /// No reply: the outcome is unknown, and the connection is closed.
    Disconnect,
}

impl From<FtpReply> for CommandResult {
    fn from(reply: FtpReply) -> Self {
        Self::Reply(reply)
    }
}

impl From<Error> for CommandResult {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Serves a connection to its end. If `implicit`, a TLS handshake comes before the greeting.
pub(super) async fn serve(ftp: Rc<FtpService>, socket: Socket, permit: ConnectionPermit, implicit: bool) {
    let Ok(local) = socket.local() else { return };
    socket.keep_for_long();
    fair_queue::turn(Party::Network(network(socket.peer().ip()))).await;
    let ends = ControlAddresses {
        peer: socket.peer().ip().to_canonical(),
        local: local.ip().to_canonical(),
    };
    let socket = Rc::new(socket);
    let watch = ftp.sweeper.watch(Rc::clone(&socket));
    let (tls, handshakes) = if implicit {
        match secure(&ftp, &socket, &watch, &[]).await {
            Some((tls, handshakes)) => (Some(tls), Some(handshakes)),
            None => return,
        }
    } else {
        (None, None)
    };
    let log = SessionLog {
        id: RequestId::new(),
        client: ends.peer,
    };
    let state = SessionState::new(ftp.settings.policy, implicit);
    let connection = Connection::new(socket, tls, watch, Vec::new());
    let mut session = Session::new(ftp, connection, state, ends, log);
    session.handshakes = handshakes;
    session.connection_permit = Some(permit);
    session.run(FtpReply::new(220, "filegrid").into()).await;
}

/// Switches the control connection to TLS. `early` is the received beginning of the handshake.
pub(super) async fn secure(
    ftp: &FtpService,
    socket: &Socket,
    watch: &ConnectionTimer,
    early: &[u8],
) -> Option<(Box<tls::Session>, FtpTlsConfigs)> {
    let handshakes = ftp.tls.as_ref()?.ftp().ok()?;
    match accept_tls(&ftp.handshakes, handshakes.control.clone(), socket, watch, early).await {
        Ok(shaken) => Some((shaken.session, handshakes)),
        Err(error) => {
            tracing::debug!(%error, peer = %socket.peer(), "TLS handshake of a control connection failed");
            if matches!(error, HandshakeError::Plain(_)) {
                // Best effort: the reply is lost if the socket's buffer is full.
                drop(socket.try_send(TLS_EXPECTED, false));
            }
            None
        }
    }
}

impl Session {
    /// Creates a session without an account.
    pub(super) fn new(
        ftp: Rc<FtpService>,
        connection: Connection,
        state: SessionState,
        ends: ControlAddresses,
        log: SessionLog,
    ) -> Self {
        Self {
            handle: ftp.sessions.open(Rc::clone(&connection.watch)),
            ftp,
            control: ControlConnection::new(connection, state.is_secure()),
            state,
            data_mode: DataMode::None,
            lingering_data: None,
            last_download: LastDownload::default(),
            ends,
            account: None,
            handshakes: None,
            connection_permit: None,
            relay: None,
            data_sockets: None,
            failures: 0,
            since: clock::monotonic(),
            log,
            operation: None,
            attempted_user: None,
            departure: None,
            passes: 0,
        }
    }

    /// Sends the first reply, executes commands, and closes the connection or passes it on.
    pub(super) async fn run(mut self, mut result: CommandResult) {
        loop {
            if let Some(departure) = self.departure.take() {
                return self.depart(departure);
            }
            if !self.conclude(result).await {
                return self.control.end().await;
            }
            result = self.execute_next().await;
        }
    }

    /// Logs the result of a command, and sends its reply. Returns false if the session ends.
    async fn conclude(&mut self, result: CommandResult) -> bool {
        let (reply, failure) = match result {
            CommandResult::Reply(reply) => {
                let failure = reply.failure();
                (Some(reply), failure)
            }
            CommandResult::Failed(error) => {
                let failure = error.to_string();
                (self.refusal(error), Some(failure))
            }
            CommandResult::Replied => {
                self.log_operation(None, None);
                return true;
            }
            CommandResult::Disconnect => (
                None,
                Some("the client disconnected, or the outcome is unknown".to_owned()),
            ),
        };
        self.log_operation(reply.as_ref().map(FtpReply::code), failure.as_deref());
        let Some(reply) = reply else { return false };
        self.control.reply(&reply).await.is_ok() && !reply.closes()
    }

    /// Writes the running command to the access log, unless it neither transfers nor changes anything.
    fn log_operation(&mut self, status: Option<u16>, failure: Option<&str>) {
        let (protocol, operation) = (self.protocol().into(), self.operation.take());
        // After RNFR the move has only begun.
        let Some(operation) = operation.filter(|_| status != Some(350)) else {
            return;
        };
        if let (Some(reason), Ok(files)) = (failure, self.files()) {
            files.note_failure(&Failure::of(&operation, reason));
        }
        match &self.account {
            Some(account) => self.log.write(protocol, account, &operation, status, failure),
            None => {
                let name = self.attempted_user.take().unwrap_or_default();
                self.log.write_login(protocol, &name, &operation, status, failure);
            }
        }
    }

    /// Returns a command as an operation of the access log; `None` if it transfers and changes nothing.
    fn operation_of(&self, command: &FtpCommand) -> Option<Operation> {
        let (name, text) = match command {
            FtpCommand::Pass(_) => return Some(Operation::new("login", &[])),
            _ if self.account.is_none() => return None,
            FtpCommand::Retr(path) => ("download", path.as_str()),
            FtpCommand::Stor(path) | FtpCommand::Appe(path) => ("upload", path.as_str()),
            FtpCommand::Stou(path) => ("upload", path.as_deref().unwrap_or_default()),
            FtpCommand::List(path) | FtpCommand::Nlst(path) | FtpCommand::Mlsd(path) => {
                ("list", without_options(path.as_deref().unwrap_or_default()))
            }
            FtpCommand::Mkd(path) => ("mkdir", path.as_str()),
            FtpCommand::Rmd(path) | FtpCommand::Dele(path) => ("delete", path.as_str()),
            FtpCommand::Rnfr(path) | FtpCommand::Rnto(path) => ("move", path.as_str()),
            FtpCommand::Mfmt(_, path) => ("attributes", path.as_str()),
            _ => return None,
        };
        let mut operation = Operation::new(name, &[]);
        operation.command = command.transfer_verb().map(|verb| (verb, text.to_owned()));
        let path = self
            .path(text)
            .map_or_else(|_| text.to_owned(), |path| path.to_string());
        match self.state.rename_source() {
            Some(from) if matches!(command, FtpCommand::Rnto(_)) => {
                (operation.path, operation.to) = (from.to_string(), path)
            }
            _ => operation.path = path,
        }
        Some(operation)
    }

    /// Waits for the next command and executes it.
    async fn execute_next(&mut self) -> CommandResult {
        if let Some(last) = self.final_reply() {
            return last.into();
        }
        let phase = if self.state.is_logged_in() {
            Phase::Command
        } else {
            Phase::Login
        };
        let (control, download) = (&mut self.control, &mut self.last_download);
        let line = async move {
            match select(pin!(control.next(phase)), pin!(download.close_after_client())).await {
                Either::Left((next, _)) => next,
                Either::Right(((), next)) => next.await,
            }
        };
        let next = match &mut self.relay {
            None => line.await,
            Some(relay) => {
                let (next, unasked) = (pin!(line), pin!(relay.wait_for_end()));
                match select(next, unasked).await {
                    Either::Left((next, _)) => next,
                    Either::Right((last, _)) => return last.into(),
                }
            }
        };
        let party = match &self.account {
            Some(account) => Party::Association(account.association),
            None => Party::Network(network(self.log.client)),
        };
        fair_queue::turn(party).await;
        let event = match next {
            Ok(Some(event)) => event,
            Err(Error::Timeout(_)) => {
                return FtpReply::new(421, "You were idle for too long")
                    .and_close()
                    .into();
            }
            // The session may have been woken to end it, and then the client gets the reason.
            Ok(None) | Err(_) => {
                return self
                    .final_reply()
                    .map_or(CommandResult::Disconnect, CommandResult::from);
            }
        };
        if let Some(reason) = self.handle.end_reason() {
            return FtpReply::new(421, reason).and_close().into();
        }
        let line = match event {
            LineEvent::Line(line) => line,
            LineEvent::TooLong => return FtpReply::new(500, "The line is too long").into(),
            LineEvent::Endless => return FtpReply::new(421, "The line has no end").and_close().into(),
        };
        let step = match FtpCommand::parse(&line) {
            Ok(command) if self.relay.is_some() && !is_local_command(&command) => {
                return self.relay_command(&command, &line).await;
            }
            Ok(command) => {
                if let Some(relay) = &mut self.relay {
                    relay.note(&command);
                }
                self.operation = self.operation_of(&command);
                self.state.handle_command(command)
            }
            Err(reply) => CommandOutcome::Reply(reply),
        };
        match step {
            CommandOutcome::Reply(reply) => {
                if !self.state.is_logged_in() && self.account.take().is_some() {
                    self.handle.belongs_to(None);
                    self.relay = None;
                }
                reply.into()
            }
            CommandOutcome::Execute(command, context) => self.work(command, context).await,
        }
    }

    /// Returns the last reply if the session has to end now.
    fn final_reply(&self) -> Option<FtpReply> {
        let waited = clock::monotonic().duration_since(self.since);
        let text = if let Some(reason) = self.handle.end_reason() {
            reason
        } else if self.ftp.drain.is_draining() {
            "The server is stopping"
        } else if !self.state.is_logged_in() && waited > self.ftp.settings.login_timeout {
            "The login took too long"
        } else {
            return None;
        };
        Some(FtpReply::new(421, text).and_close())
    }

    async fn work(&mut self, command: FtpCommand, context: Context) -> CommandResult {
        match command {
            FtpCommand::Quit => FtpReply::new(221, "Goodbye").and_close().into(),
            FtpCommand::Pass(password) => self.pass(password).await,
            FtpCommand::Auth(mechanism) => self.auth(&mechanism).await,
            FtpCommand::Pasv => self.passive(None).await,
            FtpCommand::Epsv(which) => self.passive(Some(which)).await,
            FtpCommand::Active(address) => self.active(address),
            FtpCommand::Stat(None) => self.status().into(),
            FtpCommand::Retr(path) => self.retrieve(&path, context.offset).await,
            FtpCommand::Stor(path) => self.store(&path, &context).await,
            FtpCommand::Appe(path) => self.append(&path).await,
            FtpCommand::Stou(name) => self.store_unique(name.as_deref(), context.announced).await,
            FtpCommand::List(argument) => self.list(argument.as_deref(), Form::Long).await,
            FtpCommand::Nlst(argument) => self.list(argument.as_deref(), Form::Names).await,
            FtpCommand::Mlsd(path) => self.list_facts(path.as_deref()).await,
            FtpCommand::Stat(Some(path)) => self.stat(&path).await,
            other => self
                .execute_file_command(other, context)
                .await
                .unwrap_or_else(CommandResult::from),
        }
    }

    /// Runs a transfer and watches the control connection meanwhile.
    ///
    /// ABOR or the loss of the control connection aborts the transfer; STAT gets a reply at once.
    pub(super) async fn watch_control<T>(&mut self, work: impl Future<Output = T>, abort: &Abort) -> T {
        let mut work = pin!(work);
        while !abort.is_raised() {
            let moves_on = |event: &LineEvent| is(event, "PASV") || is(event, "EPSV");
            abort.has_moved_on.set(self.control.has(moves_on));
            abort.has_quit.set(self.control.has(|event| is(event, "QUIT")));
            let lost = {
                let ahead = pin!(self.control.look_ahead());
                match select(work.as_mut(), ahead).await {
                    Either::Left((done, _)) => return done,
                    Either::Right((looked, _)) => looked.is_err(),
                }
            };
            if lost || (self.control.has_ended() && !self.control.has(|event| is(event, "QUIT"))) {
                if abort.note_loss(self.control.socket()) {
                    return work.await;
                }
                let is_aborted = self.control.has(|event| is(event, "ABOR"));
                let grace = async {
                    // A small file may have arrived whole: the transfer gets a moment to finish.
                    uring::sleep(FTP_CLIENT_DEATH_MAX).await;
                    abort.give_up();
                    // The bin must get the bytes that are still on their way.
                    if !is_aborted {
                        abort.wait_for_silence().await;
                    }
                };
                match select(work.as_mut(), pin!(grace)).await {
                    Either::Left((done, _)) => return done,
                    Either::Right(_) => abort.raise(),
                }
            } else if self.control.has(|event| is(event, "ABOR")) {
                // ABOR stays in the queue and gets its reply after that of the transfer.
                abort.raise();
            } else if self.control.take(|event| is(event, "STAT")).is_some() {
                let reply = FtpReply::new(213, "A transfer is under way");
                if self.control.reply(&reply).await.is_err() {
                    abort.raise();
                }
            }
        }
        work.await
    }

    /// Returns the protocol that changes are recorded with.
    pub(super) fn protocol(&self) -> Protocol {
        if self.state.is_secure() {
            Protocol::Ftps
        } else {
            Protocol::Ftp
        }
    }

    /// Returns the account that is logged in.
    pub(super) fn user(&self) -> Result<&AccountPrincipal, Error> {
        self.account
            .as_ref()
            .ok_or_else(|| Error::Unauthorized("log in with USER and PASS".to_owned()))
    }

    /// Returns the files of the account that is logged in.
    pub(super) fn files(&self) -> Result<UserFiles, Error> {
        let files = self.handle.files.borrow().clone();
        files.ok_or_else(|| Error::Unauthorized("log in with USER and PASS".to_owned()))
    }

    /// Enters the gate with an account whose files this node has.
    pub(super) async fn enter_gate(&self, account: &AccountPrincipal) -> Result<(), Error> {
        let client = Client {
            address: self.log.client,
            protocol: self.protocol(),
            request_id: self.log.id,
        };
        let files = self
            .ftp
            .gate
            .enter(Grant::Session(Box::new(account.clone())), client, None)
            .await?;
        self.handle.files.replace(Some(files));
        Ok(())
    }

    /// Resolves a path of the client to a path in the association's tree.
    pub(super) fn path(&self, text: &str) -> Result<TreePath, Error> {
        self.tree_path(&self.state.current.resolve(text)?)
    }

    /// Resolves a path like [`Session::path`], for commands that need a file.
    pub(super) fn file_path(&self, text: &str) -> Result<TreePath, Error> {
        self.tree_path(&self.state.current.resolve_file(text)?)
    }

    fn tree_path(&self, below_root: &TreePath) -> Result<TreePath, Error> {
        self.ftp.login.registry().check_home(self.user()?.association)?;
        self.files()?.path(below_root)
    }

    /// Returns the reply to a failed command; `None` if the connection has to end without one.
    pub(super) fn refusal(&self, error: Error) -> Option<FtpReply> {
        report_error(&error, self.log.id);
        FtpReply::of(&match &self.account {
            Some(account) => PathMask::from(account).hide(error),
            None => error,
        })
    }

    /// Returns a path of the tree as the client sees it, relative to its root.
    pub(super) fn shown(&self, path: &TreePath) -> String {
        self.files()
            .map(|files| files.shown(path))
            .unwrap_or_default()
            .to_string()
    }
}

fn is(event: &LineEvent, verb: &str) -> bool {
    matches!(event, LineEvent::Line(line) if line.eq_ignore_ascii_case(verb.as_bytes()))
}
