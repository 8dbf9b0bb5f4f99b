//! Requests and sessions that use the files of an association on this node.
//!
//! Planned changes wait for them.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::open_sessions::{self, OpenSession};
use filegrid_base::{clock, uring};
use filegrid_common::registry::{Home, MovePhase, Registry};
use filegrid_store::Store;
use filegrid_tree::AssociationId;
use parking_lot::Mutex;

use super::{Gate, Grant, SharedGate, UserFiles};
use crate::limits::{LONG_USE_MS, SESSION_IDLE_MS};

/// Request or session on the home node of its association, in a cluster with groups.
pub(super) struct Presence {
    association: AssociationId,
    home: Option<Home>,
    is_session: bool,
    /// True for a request that waits for events, and ends by itself for a move.
    is_stream: AtomicBool,
    entered_ms: i64,
    active_ms: AtomicI64,
}

/// Presences of a shard. Some of them have ended.
pub(super) type PresenceList = Arc<Mutex<Vec<Weak<Presence>>>>;

/// Use of an association by clients, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientUse {
    /// There are at most idle sessions.
    Idle,
    /// Requests or sessions are running that will probably end soon.
    Brief,
    /// One has been running for seconds.
    Lasting,
}

/// Request or busy session that a change of primary would break.
#[derive(Debug, Clone, Copy)]
pub struct RunningUse {
    /// Time since it has begun.
    pub age: Duration,
    /// Time since its present transfer has begun.
    pub transfer_age: Duration,
}

impl RunningUse {
    fn since(begun_ms: i64, transfer_ms: i64, now_ms: i64) -> Self {
        let age = |since_ms: i64| Duration::from_millis(u64::try_from(now_ms - since_ms).unwrap_or(0));
        Self {
            age: age(begun_ms),
            transfer_age: age(transfer_ms),
        }
    }

    /// Returns true if it has been running for seconds, so that it will probably not end soon.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        use_for(i64::try_from(self.age.as_millis()).unwrap_or(i64::MAX)) == ClientUse::Lasting
    }
}

impl Presence {
    pub(super) fn note_activity(&self) {
        if self.is_session {
            self.active_ms.store(clock::now_ms(), Ordering::Relaxed);
        }
    }

    /// Checks that no other node can have newer files.
    pub(super) fn check(&self, registry: &Registry) -> Result<(), Error> {
        let has_moved = registry.home_of(self.association) != self.home;
        if has_moved || registry.has_reached(self.association, MovePhase::Frozen) {
            return Err(Error::moving());
        }
        Ok(())
    }

    fn client_use(&self, now_ms: i64) -> ClientUse {
        if self.is_session && now_ms - self.active_ms.load(Ordering::Relaxed) > SESSION_IDLE_MS {
            ClientUse::Idle
        } else if self.is_stream.load(Ordering::Relaxed) {
            ClientUse::Brief
        } else {
            use_for(now_ms - self.entered_ms)
        }
    }
}

fn use_for(duration_ms: i64) -> ClientUse {
    if duration_ms > LONG_USE_MS {
        ClientUse::Lasting
    } else {
        ClientUse::Brief
    }
}

impl Gate {
    /// Notes a request or session; `None` if its association cannot move, or has another home node.
    pub(super) async fn note_presence(&self, grant: &Grant) -> Result<Option<Arc<Presence>>, Error> {
        let (cache, association) = (self.registry(), grant.association());
        if !cache.has_groups() {
            return Ok(None);
        }
        let has_waited = cache
            .wait_for_move(association, MovePhase::Frozen, uring::sleep)
            .await?;
        let registry = cache.current();
        if !matches!(cache.remote_home(association), Ok(None)) {
            // Only some routes work on any node. Others have chosen this one before the move.
            let may_be_anywhere = matches!(grant, Grant::Login(_) | Grant::Operator(_)) && !has_waited;
            return may_be_anywhere.then_some(None).ok_or_else(Error::moving);
        }
        let now_ms = clock::now_ms();
        let presence = Arc::new(Presence {
            association,
            home: registry.home_of(association),
            is_session: matches!(grant, Grant::Session(_)),
            is_stream: false.into(),
            entered_ms: now_ms,
            active_ms: now_ms.into(),
        });
        open_sessions::add(&mut self.0.presences.lock(), &presence);
        Ok(Some(presence))
    }
}

impl UserFiles {
    /// Notes that the request waits for events.
    pub(crate) fn note_stream(&self) {
        if let Some(presence) = &self.0.presence {
            presence.is_stream.store(true, Ordering::Relaxed);
        }
    }
}

/// Returns the sessions of FTP, SFTP and SCP of some associations.
fn sessions_of(is_wanted: impl Fn(AssociationId) -> bool) -> impl Iterator<Item = Arc<OpenSession>> {
    use ClientProtocol::{Ftp, Ftps, Scp, Sftp};
    open_sessions::all().into_iter().filter(move |session| {
        matches!(session.client.protocol, Ftp | Ftps | Sftp | Scp)
            && session.client.association.is_some_and(&is_wanted)
    })
}

impl SharedGate {
    /// Returns the most that any client does with an association.
    #[must_use]
    pub fn client_use(&self, association: AssociationId) -> ClientUse {
        let now_ms = clock::now_ms();
        // A transfer may stall for longer than a session needs to count as idle.
        let transfers = sessions_of(|key| key == association).filter(|session| session.activity().is_some());
        let mut most = transfers
            .map(|session| use_for(now_ms - session.started_ms))
            .max();
        for list in self.presences.lock().iter() {
            let list = list.lock();
            let own = list
                .iter()
                .filter_map(Weak::upgrade)
                .filter(|presence| presence.association == association);
            most = most.max(own.map(|presence| presence.client_use(now_ms)).max());
        }
        most.unwrap_or(ClientUse::Idle)
    }

    /// Returns all requests and busy sessions of this node.
    ///
    /// Streams of events are left out: they end by themselves.
    #[must_use]
    pub fn running_uses(&self) -> Vec<RunningUse> {
        let now_ms = clock::now_ms();
        let sessions = sessions_of(|key| matches!(self.registry.remote_home(key), Ok(None)));
        let transfer = |session: Arc<OpenSession>| {
            Some(RunningUse::since(
                session.started_ms,
                session.activity_ms()?,
                now_ms,
            ))
        };
        let mut uses: Vec<_> = sessions.filter_map(transfer).collect();
        let is_running = |presence: &Arc<Presence>| {
            !presence.is_stream.load(Ordering::Relaxed) && presence.client_use(now_ms) != ClientUse::Idle
        };
        for list in self.presences.lock().iter() {
            let list = list.lock();
            let begun = list
                .iter()
                .filter_map(Weak::upgrade)
                .filter(is_running)
                .map(|one| one.entered_ms);
            uses.extend(begun.map(|begun_ms| RunningUse::since(begun_ms, begun_ms, now_ms)));
        }
        uses
    }

    /// Ends the sessions of an association that leaves, so that their clients connect again.
    pub fn end_sessions(&self, association: AssociationId) {
        sessions_of(|key| key == association).for_each(|session| session.end());
    }

    /// Reads the locks and the downloads by share links of an association that has arrived.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn load_arrived(&self, store: &Store, association: AssociationId) -> Result<(), Error> {
        self.downloads.forget(association);
        self.locks.reload(store, association)?;
        Ok(self.load_visits(store.view().as_ref(), Some(association), clock::now_ms())?)
    }
}
