//! State that all FTP sessions of a shard share, and the list of these sessions.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::os::fd::OwnedFd;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::session_log::{Operation, SessionLog};
use filegrid_auth::{AccountPrincipal, Login};
use filegrid_base::clock;
use filegrid_base::local_groups::Passage;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::open_sessions::{OpenSession, SessionWork};
use filegrid_base::uring::{self, Listener};
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_files::limits::SESSION_CHECK_INTERVAL_MS;
use filegrid_files::{Gate, UserFiles};
use filegrid_net::tls::Tls;
use filegrid_net::{Acceptor, ConnectionTimer, Drain, HandshakeLimiter, Proxies, TimeoutSweeper};

use super::abort::Abort;
use super::passage::FtpHandoff;
use super::public_address::PublicAddresses;
use super::session::{TOO_MANY, serve};
use super::session_state::Policy;
use crate::limits::{FTP_PORT_RETRY_MS, FTP_PORT_TRIES_MAX_COUNT, FTP_PORTS_SOUGHT_MAX_COUNT};

/// Settings of FTP.
#[derive(Debug, Clone)]
pub struct FtpSettings {
    /// Policy for TLS and active mode.
    pub policy: Policy,
    /// Refuses data connections that do not resume the TLS session of the control connection.
    pub resumption_required: bool,
    /// Accepts uploads over TLS that end without `close_notify`.
    pub accepts_missing_close_notify: bool,
    /// Ports of passive data connections.
    pub ports: RangeInclusive<u16>,
    /// Maximum time until a data connection is open.
    pub data_timeout: Duration,
    /// Maximum time from connecting to the login.
    pub login_timeout: Duration,
    /// Keeps interrupted uploads, so that clients can resume them.
    pub keeps_interrupted: bool,
    /// Proxies whose PROXY header is trusted on data connections.
    pub proxies: Arc<Proxies>,
}

/// State that all FTP sessions of a shard share.
pub struct FtpService {
    /// Store of files.
    pub gate: Gate,
    /// Logins to accounts.
    pub login: Arc<Login>,
    /// Connections to other nodes.
    pub links: Rc<NodeConnectionPool>,
    /// Moves sessions between the front and the groups of the process.
    pub passage: Passage<FtpHandoff>,
    /// Certificates; `None` if the node has no TLS.
    pub tls: Option<Arc<Tls>>,
    /// Settings of the operator.
    pub settings: FtpSettings,
    /// Addresses that PASV replies contain.
    pub public: Arc<PublicAddresses>,
    /// Enforces timeouts of connections.
    pub sweeper: Rc<TimeoutSweeper>,
    /// Limits concurrent TLS handshakes.
    pub handshakes: Rc<HandshakeLimiter>,
    /// State of the node's shutdown.
    pub drain: Rc<Drain>,
    /// Open sessions.
    pub sessions: Sessions,
}

/// Handle by which a session is ended from outside.
pub(super) struct SessionHandle {
    account: RefCell<Option<AccountPrincipal>>,
    /// Timer of the control connection, which wakes the session when it is ended.
    watch: Rc<ConnectionTimer>,
    abort: RefCell<Option<Rc<Abort>>>,
    /// Entry in the operator's list of sessions, while an account is logged in.
    listed: RefCell<Option<Arc<OpenSession>>>,
    /// Files of the account that is logged in, unless another node has them.
    pub(super) files: RefCell<Option<UserFiles>>,
    ended: Cell<bool>,
}

impl SessionHandle {
    /// Sets the account that is logged in; `None` after a logout.
    pub(super) fn belongs_to(&self, account: Option<AccountPrincipal>) {
        if account.is_none() {
            self.files.replace(None);
        }
        self.account.replace(account);
        self.listed.replace(None);
    }

    /// Lists the session for the operator, after a login. The home node lists relayed ones.
    pub(super) fn list(&self, log: &SessionLog, protocol: ClientProtocol) {
        let account = self.account.borrow();
        let listed = account.as_ref().map(|account| log.list(protocol, account));
        self.listed.replace(listed);
    }

    /// Returns the entry in the operator's list of sessions.
    pub(super) fn listed(&self) -> Option<Arc<OpenSession>> {
        self.listed.borrow().clone()
    }

    /// Shows the operator the running transfer; `None` after it.
    pub(super) fn show(&self, operation: Option<&Operation>) {
        if let Some(listed) = self.listed.borrow().as_ref() {
            listed.show(operation.map(SessionWork::from));
        }
    }

    /// Sets the abort flag of the running transfer; `None` after it.
    pub(super) fn transfers(&self, abort: Option<Rc<Abort>>) {
        self.abort.replace(abort);
    }

    /// Returns the reason if the session must end.
    pub(super) fn end_reason(&self) -> Option<&'static str> {
        if self.is_ended_by_operator() {
            return Some("The operator has ended the session");
        }
        let is_revoked = self
            .files
            .borrow()
            .as_ref()
            .is_some_and(|files| files.check_current().is_err());
        (self.ended.get() || is_revoked).then_some("The account has changed: log in again")
    }

    fn is_ended_by_operator(&self) -> bool {
        let listed = self.listed.borrow();
        listed.as_ref().is_some_and(|listed| listed.must_end())
    }

    fn end(&self) {
        self.ended.set(true);
        if let Some(abort) = self.abort.borrow().as_ref() {
            abort.revoke();
        }
        self.watch.wake();
    }
}

/// Open sessions of a shard.
#[derive(Default)]
pub struct Sessions(RefCell<Vec<Weak<SessionHandle>>>);

impl Sessions {
    pub(super) fn open(&self, watch: Rc<ConnectionTimer>) -> Rc<SessionHandle> {
        let handle = Rc::new(SessionHandle {
            account: RefCell::default(),
            watch,
            abort: RefCell::default(),
            listed: RefCell::default(),
            files: RefCell::default(),
            ended: Cell::new(false),
        });
        self.0.borrow_mut().push(Rc::downgrade(&handle));
        handle
    }
}

impl FtpService {
    /// Starts to accept clients at a socket, if there is one. With `is_implicit` they begin with TLS.
    ///
    /// # Errors
    ///
    /// See [`Acceptor::spawn`].
    pub fn accept_clients(
        self: Rc<Self>,
        clients: &Rc<Acceptor>,
        fd: Option<OwnedFd>,
        is_implicit: bool,
    ) -> Result<(), String> {
        let (protocol, too_many) = if is_implicit {
            (ClientProtocol::Ftps, &b""[..])
        } else {
            (ClientProtocol::Ftp, TOO_MANY)
        };
        clients.spawn(fd, too_many, move |socket, permit| {
            serve(Rc::clone(&self), socket, permit.counted(protocol), is_implicit)
        })
    }

    /// Ends sessions whose account has changed, and those that the operator ends.
    ///
    /// Runs until the service is dropped.
    pub async fn end_changed_sessions(ftp: Weak<Self>) {
        let mut seen = None;
        loop {
            uring::sleep(clock::align(Duration::from_millis(SESSION_CHECK_INTERVAL_MS))).await;
            let Some(ftp) = ftp.upgrade() else { return };
            let registry = ftp.login.registry();
            let version = Some(registry.version());
            let changed = std::mem::replace(&mut seen, version) != version;
            let registry = registry.current();
            ftp.sessions.0.borrow_mut().retain(|handle| {
                let Some(handle) = handle.upgrade() else {
                    return false;
                };
                let account = handle.account.borrow();
                let has_changed = account
                    .as_ref()
                    .is_some_and(|account| account.must_end(changed.then_some(&registry)));
                if has_changed || handle.is_ended_by_operator() {
                    handle.end();
                }
                true
            });
        }
    }

    /// Listens for a passive data connection.
    ///
    /// If all ports are in use it retries after a moment, because io_uring may still be closing an abandoned
    /// listener.
    ///
    /// The port is never left to the kernel, which skips ports in `TIME_WAIT`: with some ten thousand of
    /// those, each search takes milliseconds.
    pub(super) async fn listen(&self, address: IpAddr) -> std::io::Result<Listener> {
        for _ in 0..FTP_PORT_TRIES_MAX_COUNT {
            if let Ok(listener) = self.listen_now(address) {
                return Ok(listener);
            }
            uring::sleep(Duration::from_millis(FTP_PORT_RETRY_MS)).await;
        }
        self.listen_now(address)
    }

    fn listen_now(&self, address: IpAddr) -> std::io::Result<Listener> {
        let ports = self.settings.ports.clone();
        // A predictable port would let others connect to it first.
        let mut random = [0; 2];
        let _ = aws_lc_rs::rand::fill(&mut random);
        let first = usize::from(u16::from_ne_bytes(random)) % ports.len().max(1);
        let from_there = ports.clone().skip(first).chain(ports.take(first));
        Listener::bind_alone(address, from_there.take(FTP_PORTS_SOUGHT_MAX_COUNT))
    }
}
