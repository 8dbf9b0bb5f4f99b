//! The gate: the only way from a protocol to the store.
//!
//! A request or session [enters](Gate::enter) with its [`Grant`], and gets the [`UserFiles`] through which all its work
//! goes. No adapter depends on the crate of the store, so none can go around it.
//!
//! | module | contents |
//! |---|---|
//! | `grant` | kinds of credentials, and the check that one is still valid |
//! | `paths` | translation between the paths of a client and those of the tree |
//! | `rights` | scopes, reach, and the rights at a path |
//! | `partial_rights` | changes of accounts whose rights depend on the path |
//! | `restrictions` | protocols of an account, and the names that it may give files |
//! | `mover` | user of a move, which must lift no restriction of an account |
//! | `own_uploads` | uploads that an account may see and finish without further rights |
//! | `resources`, `buffers` | memory, time of the shard and bandwidth |
//! | `presence` | requests and sessions for which a move waits |
//! | `activities` | downloads, failures and refusals for the history |
//! | `operator` | work on whole associations |

mod activities;
mod buffers;
mod grant;
mod mover;
mod operator;
mod own_uploads;
mod partial_rights;
mod paths;
mod presence;
mod resources;
mod restrictions;
mod rights;

use std::cell::{Cell, OnceCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::client_limits::{
    ClientLimits, ClientUsage, Direction, LimitedUser, SessionPermit, Throttle,
};
use filegrid_auth::session_log::{Operation, SessionLog};
use filegrid_auth::{OwnUploads, RegistryCache, Scopes};
use filegrid_base::access_log::RequestId;
use filegrid_base::budget::Budget;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::Slice;
use filegrid_base::history::{ActivityBuffer, ActivityKind};
use filegrid_store::Store;
use filegrid_tree::{AssociationId, Protocol, TreePath};
use parking_lot::Mutex;

pub use self::activities::Failure;
pub use self::buffers::BufferMemory;
pub(crate) use self::buffers::MIDDLE_BYTES;
pub use self::grant::Grant;
pub use self::operator::StoredUsage;
pub(crate) use self::own_uploads::OwnChange;
use self::own_uploads::session_uploads;
pub(crate) use self::paths::parent_in;
pub use self::presence::{ClientUse, RunningUse};
use self::presence::{Presence, PresenceList};
pub use self::resources::Memory;
use crate::events::EventStreams;
use crate::keyed_request::RunningKeys;
use crate::limits::{
    BUFFERS_ASSOCIATION_MAX_BYTES, BUFFERS_MAX_BYTES, REQUESTS_ASSOCIATION_MAX_BYTES, REQUESTS_MAX_BYTES,
};
use crate::links::ShareVisits;
use crate::locks::LockTable;
use crate::prepared::KeptDownloads;
use crate::reservations::Reservations;
use crate::senders::Senders;
use crate::upload_start::NewestUploads;

/// State that the gates of all shards share.
#[derive(Clone)]
pub struct SharedGate {
    pub(crate) registry: Arc<RegistryCache>,
    activities: Arc<ActivityBuffer>,
    memory: Arc<Budget>,
    buffers: Arc<Budget>,
    usage: Arc<ClientUsage>,
    reservations: Arc<Reservations>,
    locks: Arc<LockTable>,
    presences: Arc<Mutex<Vec<PresenceList>>>,
    senders: Arc<Senders>,
    pub(crate) downloads: Arc<KeptDownloads>,
    pub(crate) visits: Arc<ShareVisits>,
    pub(crate) running_keys: Arc<RunningKeys>,
    pub(crate) newest_uploads: Arc<NewestUploads>,
}

impl SharedGate {
    /// Creates the state of a node. Its flows must ask the same `senders`.
    #[must_use]
    pub fn new(registry: Arc<RegistryCache>, activities: Arc<ActivityBuffer>, senders: Arc<Senders>) -> Self {
        Self {
            registry,
            activities,
            memory: Budget::new(REQUESTS_MAX_BYTES, REQUESTS_ASSOCIATION_MAX_BYTES),
            buffers: Budget::new(BUFFERS_MAX_BYTES, BUFFERS_ASSOCIATION_MAX_BYTES),
            usage: Arc::default(),
            reservations: Arc::default(),
            locks: Arc::default(),
            presences: Arc::default(),
            senders,
            downloads: Arc::default(),
            visits: Arc::default(),
            running_keys: Arc::default(),
            newest_uploads: Arc::default(),
        }
    }

    pub(crate) fn senders(&self) -> &Arc<Senders> {
        &self.senders
    }

    pub(crate) fn locks(&self) -> &LockTable {
        &self.locks
    }
}

/// The gate of a shard. Cheap to clone.
#[derive(Clone)]
pub struct Gate(Rc<ShardGate>);

struct ShardGate {
    store: Store,
    limits: Rc<ClientLimits>,
    shared: SharedGate,
    streams: Rc<EventStreams>,
    presences: PresenceList,
}

/// Client of a request or session, as events and the access log name it.
#[derive(Debug, Clone, Copy)]
pub struct Client {
    /// Its address, behind trusted proxies and relays too.
    pub address: IpAddr,
    /// Protocol that its changes are recorded with.
    pub protocol: Protocol,
    /// ID of the request or session.
    pub request_id: RequestId,
}

/// Files of an association as one request or session may use them. Cheap to clone.
///
/// Paths are those of the association's tree; [`UserFiles::path`] makes one of a path that the client sends.
#[derive(Clone)]
pub struct UserFiles(Rc<Admission>);

/// State of a request or session that has entered.
struct Admission {
    gate: Gate,
    grant: Grant,
    client: Client,
    presence: Option<Arc<Presence>>,
    /// Uploads of this session, if they give the account further rights.
    own_uploads: Option<Arc<OwnUploads>>,
    /// Scopes that it has at this moment.
    scopes: Cell<Scopes>,
    /// Scopes that it has used. It is revoked if it loses one of them.
    used_scopes: Cell<Scopes>,
    /// Version of the registry in which the grant is known to be valid.
    valid_version: Cell<u64>,
    /// Counts it for `maxSessions`.
    permit: Cell<Option<SessionPermit>>,
    uploads: OnceCell<Throttle>,
    downloads: OnceCell<Throttle>,
    /// Present slice of its long work; `None` before it has any.
    slice: Cell<Option<Slice>>,
}

impl Gate {
    /// Creates the gate to the store of a shard.
    #[must_use]
    pub fn new(shared: SharedGate, store: Store) -> Self {
        let limits = ClientLimits::new(Arc::clone(&shared.registry), Arc::clone(&shared.usage));
        let presences = PresenceList::default();
        shared.presences.lock().push(Arc::clone(&presences));
        Self(Rc::new(ShardGate {
            presences,
            store,
            limits,
            shared,
            streams: Rc::default(),
        }))
    }

    /// Admits a session, or a request that transfers files in `direction`, or none.
    ///
    /// Sessions and transfers count for `maxSessions` until the last clone of the result is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user may not use the address or the protocol of the client,
    /// [`Error::TooManyRequests`] if it has too many sessions, [`Error::Unavailable`] if another replica may have
    /// newer files.
    pub async fn enter(
        &self,
        grant: Grant,
        client: Client,
        direction: Option<Direction>,
    ) -> Result<UserFiles, Error> {
        self.enter_as(grant, client, direction, true).await
    }

    /// Works like [`Gate::enter`].
    ///
    /// Without `is_counted`, a session is part of another one that counts already.
    ///
    /// # Errors
    ///
    /// As for [`Gate::enter`].
    pub async fn enter_as(
        &self,
        grant: Grant,
        client: Client,
        direction: Option<Direction>,
        is_counted: bool,
    ) -> Result<UserFiles, Error> {
        self.check_protocol(&grant, client.protocol)?;
        let presence = self.note_presence(&grant).await?;
        // The commit of an upload reaches all backups anyway.
        if direction != Some(Direction::Upload) {
            self.registry().confirm_primary().await?;
        }
        let (limits, user) = (&self.0.limits, grant.limited_user(client.address));
        let begun = match &grant {
            Grant::Operator(_) => Ok((None, None)),
            Grant::Session(_) if !is_counted => Ok((None, None)),
            Grant::Session(_) => limits
                .begin_session(&user)
                .await
                .map(|permit| (Some(permit), None)),
            Grant::Login(_) | Grant::Delegated(_) => limits.begin_request(user, direction).await,
        };
        if let Err(Error::Forbidden(reason)) = &begun {
            let failure = Failure {
                operation: "request",
                path: "",
                bytes: 0,
                reason,
            };
            self.note_failure(&grant, &client, ActivityKind::AccessDenied, &failure);
        }
        let (permit, throttle) = begun?;
        let (uploads, downloads) = match throttle {
            Some(throttle) if direction == Some(Direction::Upload) => (throttle.into(), OnceCell::new()),
            Some(throttle) => (OnceCell::new(), throttle.into()),
            None => Default::default(),
        };
        let (senders, owner) = (&self.0.shared.senders, (grant.association(), grant.account()));
        let own_uploads = grant
            .own_uploads()
            .map(|own| session_uploads(senders, owner, &client, own, false));
        Ok(UserFiles(Rc::new(Admission {
            gate: self.clone(),
            own_uploads,
            scopes: Cell::new(grant.scopes()),
            used_scopes: Cell::default(),
            valid_version: Cell::new(grant.valid_version()),
            grant,
            client,
            presence,
            permit: Cell::new(permit),
            uploads,
            downloads,
            slice: Cell::default(),
        })))
    }

    /// Returns the registry of the node.
    #[must_use]
    pub fn registry(&self) -> &Arc<RegistryCache> {
        &self.0.shared.registry
    }

    pub(crate) fn store(&self) -> &Store {
        &self.0.store
    }

    pub(crate) fn streams(&self) -> &Rc<EventStreams> {
        &self.0.streams
    }

    pub(crate) fn shared(&self) -> &SharedGate {
        &self.0.shared
    }

    pub(crate) fn reservations(&self) -> &Arc<Reservations> {
        &self.0.shared.reservations
    }
}

impl UserFiles {
    /// Returns the key of the association.
    #[must_use]
    pub fn association(&self) -> AssociationId {
        self.0.grant.association()
    }

    /// Returns the ID of the account; `None` for an API user.
    #[must_use]
    pub fn account(&self) -> Option<u64> {
        self.0.grant.account()
    }

    /// Returns the directory that the user sees as `/`. It has no row before its first upload.
    #[must_use]
    pub fn root(&self) -> &TreePath {
        self.0.grant.root()
    }

    /// Returns the credential with which the request or session has entered.
    #[must_use]
    pub fn grant(&self) -> &Grant {
        &self.0.grant
    }

    /// Returns the client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    /// Writes an operation of a session to the access log, and a failure also to the history.
    ///
    /// A request has one line, which its connection writes.
    pub fn log(&self, operation: &Operation, status: Option<u16>, failure: Option<&str>) {
        if let Grant::Session(account) = self.grant() {
            let Client {
                address,
                protocol,
                request_id,
            } = self.0.client;
            let log = SessionLog {
                id: request_id,
                client: address,
            };
            log.write(protocol.into(), account, operation, status, failure);
            if let Some(reason) = failure {
                self.note_failure(&Failure::of(operation, reason));
            }
        }
    }

    /// Returns the shard that commits the changes.
    #[must_use]
    pub fn committer_shard(&self) -> usize {
        self.store().shard_of(self.association())
    }

    /// Stops counting for `maxSessions`, so that the client can connect again while the last work ends.
    pub fn end_session(&self) {
        self.0.permit.take();
    }

    pub(crate) fn store(&self) -> &Store {
        self.0.gate.store()
    }

    pub(crate) fn gate(&self) -> &Gate {
        &self.0.gate
    }

    fn limited_user(&self) -> LimitedUser {
        self.0.grant.limited_user(self.0.client.address)
    }
}
