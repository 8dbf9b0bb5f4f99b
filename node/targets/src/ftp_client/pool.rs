//! Control connections to one FTP server, of which each serves one operation at a time.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use filegrid_common::tasks;
use filegrid_outbound::Connector;
use filegrid_outbound::limits::OUTBOUND_TIMEOUT;
use parking_lot::Mutex;
use rustls::SupportedProtocolVersion;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::session::{FtpSession, too_slow};
use crate::login_gate::LoginGate;
use crate::settings::FtpTarget;
use crate::{ErrorCause, TargetError};

/// Time for which an idle connection is kept. It occupies one of the few places of a small server.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of connection and login. Servers answer a wrong password slowly.
const LOGIN_TIMEOUT: Duration = OUTBOUND_TIMEOUT.saturating_mul(3);

/// Connections to a server, at most `maxConnections`.
pub(super) struct FtpPool {
    pub(super) target: FtpTarget,
    password: String,
    connector: Connector,
    gate: LoginGate,
    slots: Arc<Semaphore>,
    idle: Mutex<Vec<(Instant, FtpSession)>>,
    /// True once a task closes idle connections.
    has_reaper: AtomicBool,
    /// True if the server sends too few tickets for TLS 1.3.
    ///
    /// A session of TLS 1.2 can be resumed any number of times.
    prefers_tls12: AtomicBool,
    /// True if the server has refused TLS 1.2.
    lacks_tls12: AtomicBool,
}

/// Connection that one operation uses. It returns to the pool unless a reply is outstanding.
pub(super) struct Lease {
    session: Option<FtpSession>,
    pool: Arc<FtpPool>,
    _slot: OwnedSemaphorePermit,
}

impl FtpPool {
    pub(super) fn new(
        target: FtpTarget,
        password: String,
        connector: Connector,
        gate: LoginGate,
    ) -> Arc<Self> {
        Arc::new(Self {
            slots: Arc::new(Semaphore::new(target.max_connections.into())),
            target,
            password,
            connector,
            gate,
            idle: Mutex::default(),
            has_reaper: AtomicBool::new(false),
            prefers_tls12: AtomicBool::new(false),
            lacks_tls12: AtomicBool::new(false),
        })
    }

    /// Waits until the limit allows a further operation.
    pub(super) async fn lease(self: &Arc<Self>) -> Result<Lease, TargetError> {
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let mut lease = Lease {
            session: None,
            pool: Arc::clone(self),
            _slot: slot.map_err(|error| TargetError::temporary(error.to_string()))?,
        };
        if !self.has_reaper.swap(true, Ordering::Relaxed) {
            tasks::spawn(close_idle(Arc::downgrade(self)));
        }
        // Only a new login shows if the credentials work again.
        if self.gate.has_fault() {
            self.idle.lock().clear();
        }
        while let Some(session) = self.take_idle() {
            if !session.is_closed().await {
                lease.session = Some(session);
                break;
            }
        }
        Ok(lease)
    }

    fn take_idle(&self) -> Option<FtpSession> {
        self.idle.lock().pop().map(|(_, session)| session)
    }

    async fn log_in(self: &Arc<Self>) -> Result<FtpSession, TargetError> {
        let pool = Arc::clone(self);
        self.gate.log_in(async move { pool.open().await }).await
    }

    /// Connects with the version of TLS that suits the server, and logs in.
    async fn open(&self) -> Result<FtpSession, TargetError> {
        if self.prefers_tls12.load(Ordering::Relaxed) && !self.lacks_tls12.load(Ordering::Relaxed) {
            match self.open_with(&[&rustls::version::TLS12]).await {
                Err(error) if error.is_permanent() && error.cause != ErrorCause::Login => {
                    self.lacks_tls12.store(true, Ordering::Relaxed);
                }
                Err(error) => {
                    // A server may refuse the version by closing the connection.
                    self.prefers_tls12.store(false, Ordering::Relaxed);
                    return Err(error);
                }
                session => return session,
            }
        }
        self.open_with(rustls::DEFAULT_VERSIONS).await
    }

    async fn open_with(
        &self,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<FtpSession, TargetError> {
        let opened = FtpSession::open(&self.target, &self.password, &self.connector, versions);
        timeout(LOGIN_TIMEOUT, Box::pin(opened))
            .await
            .unwrap_or_else(|_| Err(too_slow()))
    }
}

async fn close_idle(pool: Weak<FtpPool>) {
    loop {
        sleep(IDLE_TIMEOUT / 3).await;
        let Some(pool) = pool.upgrade() else { return };
        pool.idle
            .lock()
            .retain(|(since, _)| since.elapsed() < IDLE_TIMEOUT);
    }
}

impl Lease {
    /// Returns the connection, and logs in first if there is none.
    pub(super) async fn session(&mut self) -> Result<&mut FtpSession, TargetError> {
        let session = match self.session.take().filter(|session| session.is_reusable) {
            Some(session) => session,
            None => self.pool.log_in().await?,
        };
        Ok(self.session.insert(session))
    }

    /// Returns a connection whose next data connection can resume its TLS session.
    pub(super) async fn session_for_transfer(&mut self) -> Result<&mut FtpSession, TargetError> {
        if self.session.take_if(|session| session.lacks_tickets()).is_some() {
            self.pool.prefers_tls12.store(true, Ordering::Relaxed);
        }
        self.session().await
    }

    /// Returns the connection on which a transfer has begun.
    pub(super) fn transferring(&mut self) -> Result<&mut FtpSession, TargetError> {
        let closed = || TargetError::temporary("the FTP server closed the connection");
        self.session.as_mut().ok_or_else(closed)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(session) = self.session.take().filter(|session| session.is_reusable) {
            self.pool.idle.lock().push((Instant::now(), session));
        }
    }
}
