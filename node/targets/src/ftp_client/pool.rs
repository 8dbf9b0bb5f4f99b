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
/// Time after a failed login in which no other is tried. Servers block clients that fail too often.
const FAILED_PAUSE: Duration = Duration::from_secs(2);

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
    /// Held during a login, so that waiting operations share its failure.
    logins: tokio::sync::Mutex<LoginState>,
}

#[derive(Default)]
struct LoginState {
    failure: Option<(Instant, TargetError)>,
    /// True if the server sends too few tickets for TLS 1.3.
    ///
    /// A session of TLS 1.2 can be resumed any number of times.
    prefers_tls12: bool,
    /// True if the server has refused TLS 1.2.
    lacks_tls12: bool,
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
            logins: tokio::sync::Mutex::default(),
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

    async fn log_in(&self) -> Result<FtpSession, TargetError> {
        let mut state = self.logins.lock().await;
        if let Some((at, error)) = &state.failure
            && at.elapsed() < FAILED_PAUSE
            && !self.gate.remembers(error)
        {
            return Err(error.clone());
        }
        let mut opened = None;
        if state.prefers_tls12 && !state.lacks_tls12 {
            match self.open(&[&rustls::version::TLS12]).await {
                Err(error) if error.is_permanent() && error.cause != ErrorCause::Login => {
                    state.lacks_tls12 = true;
                }
                Err(error) => {
                    // A server may refuse the version by closing the connection.
                    state.prefers_tls12 = false;
                    opened = Some(Err(error));
                }
                session => opened = Some(session),
            }
        }
        let opened = match opened {
            Some(opened) => opened,
            None => self.open(rustls::DEFAULT_VERSIONS).await,
        };
        state.failure = opened.as_ref().err().map(|error| (Instant::now(), error.clone()));
        opened
    }

    async fn open(&self, versions: &[&'static SupportedProtocolVersion]) -> Result<FtpSession, TargetError> {
        let opened = FtpSession::open(&self.target, &self.password, &self.connector, versions);
        let opened = Box::pin(opened);
        let opened = async move {
            timeout(LOGIN_TIMEOUT, opened)
                .await
                .unwrap_or_else(|_| Err(too_slow()))
        };
        self.gate.log_in(opened).await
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
            self.pool.logins.lock().await.prefers_tls12 = true;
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
