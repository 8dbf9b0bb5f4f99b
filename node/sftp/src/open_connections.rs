//! List of open connections, from which those of changed accounts are closed.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use filegrid_auth::{AccountPrincipal, RegistryCache};
use filegrid_base::open_sessions::OpenSession;
use filegrid_files::limits::SESSION_CHECK_INTERVAL_MS;
use filegrid_net::limits::SESSION_QUIET;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::flow_control::Flow;
use super::login_turns::LoginTurn;
use super::reply_buffers;
use crate::limits::SSH_KEY_EXCHANGE_TIMEOUT;

/// An open connection as other tasks see it.
pub(super) struct OpenConnection {
    flow: Arc<Flow>,
    account: Mutex<Option<AccountPrincipal>>,
    /// Network of the client; `None` without a limit before login.
    network: Option<IpAddr>,
    /// Turn of a connection before login.
    start: Mutex<Option<LoginTurn>>,
    /// Set after the key exchange, at the first login attempt.
    is_logging_in: AtomicBool,
}

impl OpenConnection {
    pub(super) fn new(flow: Arc<Flow>, network: IpAddr, start: LoginTurn) -> Arc<Self> {
        Arc::new(Self {
            flow,
            account: Mutex::default(),
            network: Some(network),
            start: Mutex::new(Some(start)),
            is_logging_in: AtomicBool::new(false),
        })
    }

    /// Creates the entry of a connection whose account is already authenticated.
    pub(super) fn of(flow: Arc<Flow>, account: AccountPrincipal) -> Arc<Self> {
        Arc::new(Self {
            flow,
            account: Mutex::new(Some(account)),
            network: None,
            start: Mutex::default(),
            is_logging_in: AtomicBool::new(true),
        })
    }

    /// Records a login attempt.
    pub(super) fn note_login(&self) {
        self.is_logging_in.store(true, Ordering::Relaxed);
    }

    fn start(&self) -> MutexGuard<'_, Option<LoginTurn>> {
        self.start.lock()
    }

    /// Returns true after the first login attempt.
    pub(super) fn is_logging_in(&self) -> bool {
        self.is_logging_in.load(Ordering::Relaxed)
    }

    /// Passes the turn on to another connection before login.
    pub(super) fn end_turn(&self) {
        drop(self.start().take());
    }

    /// Records a successful login.
    pub(super) fn logged_in(&self, account: AccountPrincipal) {
        self.end_turn();
        self.flow.touch();
        *self.account.lock() = Some(account);
    }

    /// Returns the account of the connection; `None` before login.
    pub(super) fn account(&self) -> Option<AccountPrincipal> {
        self.account.lock().clone()
    }
}

type List = Vec<Weak<OpenConnection>>;

/// All open connections.
#[derive(Default)]
pub(super) struct Connections {
    all: Mutex<List>,
    /// Connections before login, oldest first.
    starting: Mutex<List>,
    added: Notify,
}

impl Connections {
    pub(super) fn add(&self, live: &Arc<OpenConnection>) {
        if live.network.is_some() {
            lock(&self.starting).push(Arc::downgrade(live));
        }
        lock(&self.all).push(Arc::downgrade(live));
        self.added.notify_one();
    }

    /// Closes a connection before login to make room; returns false if there is none.
    ///
    /// Chooses the oldest connection without a login attempt, from the network that has most of them. One
    /// with a login attempt is closed only if there is no other.
    pub(super) fn cut_start(&self) -> bool {
        let mut starting = lock(&self.starting);
        starting.retain(|live| live.upgrade().is_some_and(|live| live.start().is_some()));
        let all: Vec<_> = starting.iter().filter_map(Weak::upgrade).collect();
        let is_silent = |live: &&Arc<OpenConnection>| !live.is_logging_in();
        let mut silent: HashMap<_, usize> = HashMap::new();
        for live in all.iter().filter(is_silent) {
            *silent.entry(live.network).or_default() += 1;
        }
        let weight = |(age, live): &(usize, &Arc<OpenConnection>)| {
            let of_network = silent.get(&live.network).filter(|_| is_silent(live));
            (of_network.copied().unwrap_or(0), Reverse(*age))
        };
        let chosen = all.iter().enumerate().max_by_key(weight);
        if let Some((_, live)) = chosen {
            live.end_turn();
            live.flow.cut();
        }
        chosen.is_some()
    }

    /// Closes connections whose account has changed, and those that the operator ends. Never returns.
    pub(super) async fn close_changed_accounts(&self, registry: &RegistryCache) {
        let mut seen = None;
        loop {
            reply_buffers::free_spare();
            if lock(&self.all).is_empty() {
                self.added.notified().await;
            }
            tokio::time::sleep(Duration::from_millis(SESSION_CHECK_INTERVAL_MS)).await;
            let version = Some(registry.version());
            let changed = std::mem::replace(&mut seen, version) != version;
            let registry = registry.current();
            lock(&self.all).retain(|live| {
                let Some(live) = live.upgrade() else { return false };
                let account = live.account();
                let has_changed =
                    account.is_some_and(|account| account.must_end(changed.then_some(&registry)));
                if has_changed || live.flow.listed().is_some_and(OpenSession::must_end) {
                    live.flow.cut();
                }
                true
            });
        }
    }

    /// Returns true if a client is logging in, has work, or has sent a request a moment ago.
    pub(super) fn has_busy(&self) -> bool {
        let is_busy = |live: Arc<OpenConnection>| {
            let quiet = live.account().map_or(SSH_KEY_EXCHANGE_TIMEOUT, |_| SESSION_QUIET);
            !live.flow.is_cut() && (live.flow.has_work() || live.flow.idle_time() < quiet)
        };
        lock(&self.all).iter().filter_map(Weak::upgrade).any(is_busy)
    }

    /// Closes all connections.
    pub(super) fn cut_all(&self) {
        for live in lock(&self.all).iter().filter_map(Weak::upgrade) {
            live.flow.cut();
        }
    }
}

fn lock(list: &Mutex<List>) -> MutexGuard<'_, List> {
    list.lock()
}
