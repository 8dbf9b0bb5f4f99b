//! Sessions and long requests of clients, which the operator can list and end.
//!
//! Each thread has a list of its own, and locks it only to add a session. Small requests are not listed: they end
//! before anybody could read the list. A session ends some time after [`OpenSession::end`], because the periodic
//! checks of timeouts and accounts look for it.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use filegrid_tree::AssociationId;
use parking_lot::{Mutex, MutexGuard};

use crate::access_log::RequestId;
use crate::clock;
use crate::metrics::ClientProtocol;

/// Sessions of a thread. Some of them may have ended.
type SessionList = Vec<Weak<OpenSession>>;

/// Lists of all threads.
static LISTS: Mutex<Vec<Arc<Mutex<SessionList>>>> = Mutex::new(Vec::new());

/// Right of a client that can end while the node waits for that client.
pub trait Revocable {
    /// Returns true if the right has ended.
    fn is_revoked(&self) -> bool;
}

/// Client of a session or request.
#[derive(Debug, Clone)]
pub struct SessionClient {
    /// ID of the session or request in the access log.
    pub id: RequestId,
    /// Protocol that the client speaks.
    pub protocol: ClientProtocol,
    /// Key of the association, if it is known.
    pub association: Option<AssociationId>,
    /// AccessKey of an API user, or name of an account; empty if it is unknown.
    pub user: String,
    /// Address of the client, behind trusted proxies too.
    pub address: IpAddr,
}

/// Operation of a session on a file or directory.
#[derive(Debug, Clone)]
pub struct SessionWork {
    /// Name as in the access log.
    pub operation: &'static str,
    /// Path in the tree of the association; empty if the operation has none.
    pub path: String,
}

/// Session or request that is listed until its last reference is dropped.
#[derive(Debug)]
pub struct OpenSession {
    /// Client of the session.
    pub client: SessionClient,
    /// Start of the session in Unix milliseconds.
    pub started_ms: i64,
    activity: Mutex<Option<SessionWork>>,
    /// Start of the running operation in Unix milliseconds.
    activity_ms: AtomicI64,
    bytes: AtomicU64,
    must_end: AtomicBool,
}

impl OpenSession {
    /// Creates a session that starts now, and lists it.
    #[must_use]
    pub fn list(client: SessionClient) -> Arc<Self> {
        thread_local!(static MINE: Arc<Mutex<SessionList>> = register());
        let session = Arc::new(Self {
            client,
            started_ms: clock::now_ms(),
            activity: Mutex::default(),
            activity_ms: AtomicI64::new(0),
            bytes: AtomicU64::new(0),
            must_end: AtomicBool::new(false),
        });
        MINE.with(|mine| add(&mut lock(mine), &session));
        session
    }

    /// Sets the running operation; `None` after it.
    pub fn show(&self, activity: Option<SessionWork>) {
        self.activity_ms.store(clock::now_ms(), Ordering::Relaxed);
        *lock(&self.activity) = activity;
    }

    /// Returns the start of the running operation in Unix milliseconds; `None` without one.
    #[must_use]
    pub fn activity_ms(&self) -> Option<i64> {
        let is_active = lock(&self.activity).is_some();
        is_active.then(|| self.activity_ms.load(Ordering::Relaxed))
    }

    /// Returns the running operation.
    #[must_use]
    pub fn activity(&self) -> Option<SessionWork> {
        lock(&self.activity).clone()
    }

    /// Counts transferred bytes of files.
    pub fn add_bytes(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the number of transferred bytes of files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Ends the session soon. A running upload is not published, unless it is complete.
    pub fn end(&self) {
        self.must_end.store(true, Ordering::Relaxed);
    }

    /// Returns true if the operator ends the session.
    #[must_use]
    pub fn must_end(&self) -> bool {
        self.must_end.load(Ordering::Relaxed)
    }
}

/// Returns all open sessions of the node.
#[must_use]
pub fn all() -> Vec<Arc<OpenSession>> {
    let lists = lock(&LISTS).clone();
    let mut sessions = Vec::new();
    for list in lists {
        sessions.extend(lock(&list).iter().filter_map(Weak::upgrade));
    }
    sessions
}

fn register() -> Arc<Mutex<SessionList>> {
    let mine = Arc::default();
    lock(&LISTS).push(Arc::clone(&mine));
    mine
}

/// Adds a session to a list. Removes ended ones whenever the list is full.
pub fn add<T>(list: &mut Vec<Weak<T>>, session: &Arc<T>) {
    if list.len() == list.capacity() {
        list.retain(|session| session.strong_count() > 0);
        // The next search comes after as many new sessions as are open now, so it costs little for each.
        list.reserve(list.len().max(16));
    }
    list.push(Arc::downgrade(session));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(user: &str) -> Arc<OpenSession> {
        OpenSession::list(SessionClient {
            id: RequestId::new(),
            protocol: ClientProtocol::Ftp,
            association: None,
            user: user.to_owned(),
            address: IpAddr::from([127, 0, 0, 1]),
        })
    }

    #[test]
    fn sessions_are_listed_until_they_are_dropped() {
        let listed = |user: &str| all().iter().filter(|open| open.client.user == user).count();
        let (one, two) = (session("listed"), session("listed"));
        let from_another_thread = std::thread::spawn(|| session("listed")).join().unwrap();
        assert_eq!(listed("listed"), 3);
        drop((one, from_another_thread));
        assert_eq!(listed("listed"), 1);
        two.end();
        assert!(two.must_end());
    }

    #[test]
    fn ended_sessions_take_no_more_room_than_open_ones() {
        let mut list = SessionList::new();
        let open: Vec<_> = (0..100).map(|_| session("open")).collect();
        open.iter().for_each(|open| add(&mut list, open));
        for _ in 0..10_000 {
            add(&mut list, &session("short"));
        }
        assert!(list.capacity() <= 400, "{}", list.capacity());
        let is_open = |open: &&Weak<OpenSession>| open.strong_count() > 0;
        assert_eq!(list.iter().filter(is_open).count(), 100);
    }
}
