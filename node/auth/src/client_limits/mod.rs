//! Limits on the sessions, networks and bandwidth of clients, for all protocols.
//!
//! | module | contents |
//! |---|---|
//! | `session_count` | number of open sessions of associations and accounts |
//! | `bandwidth` | bandwidth, which the transfers of an association and of an account share |
//!
//! The home node applies the limits to relayed sessions and requests too, so no client gets them twice. Logins check
//! the network of a client in `auth`, and [`AccountPrincipal::is_current`] checks it again during a session.

mod bandwidth;
mod session_count;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::uring;
use filegrid_tree::AssociationId;

use self::bandwidth::SharedRates;
use self::session_count::SessionCounts;
use crate::{AccountPrincipal, RegistryCache, UserLimits};

pub use self::bandwidth::{Direction, Throttle};
pub use self::session_count::SessionPermit;

/// Text for a client whose home node refuses a session, if the protocol between the nodes carries none.
pub const TOO_MANY_SESSIONS: &str = "too many sessions: maxSessions of the account or its association is reached; end \
                                     one, or try again later";
/// Pause between two attempts to begin a session.
const ADMISSION_RETRY: Duration = Duration::from_millis(10);
/// Attempts to begin a session.
///
/// An earlier one may end some milliseconds after its client has disconnected.
const ADMISSION_TRIES_COUNT: usize = 10;

/// Association, and the ID of one of its accounts; `None` for all users of the association together.
type LimitOwner = (AssociationId, Option<u64>);

/// User whose limits apply to a session or request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitedUser {
    /// Key of the association.
    pub association: AssociationId,
    /// ID of the account; `None` for an API user.
    pub account: Option<u64>,
    /// Address of the client, behind trusted proxies and relays too.
    pub client: IpAddr,
}

impl From<&AccountPrincipal> for LimitedUser {
    fn from(account: &AccountPrincipal) -> Self {
        Self {
            association: account.association,
            account: Some(account.id),
            client: account.client,
        }
    }
}

impl LimitedUser {
    fn association_owner(&self) -> LimitOwner {
        (self.association, None)
    }

    fn account_owner(&self) -> Option<LimitOwner> {
        self.account.map(|account| (self.association, Some(account)))
    }

    fn owners(&self) -> impl Iterator<Item = LimitOwner> {
        std::iter::once(self.association_owner()).chain(self.account_owner())
    }
}

/// Sessions and bandwidth that clients use. Shared by all shards.
#[derive(Debug, Default)]
pub struct ClientUsage {
    sessions: Arc<SessionCounts>,
    rates: SharedRates,
}

/// Applies the limits of clients on a shard.
///
/// The registry is read at each use, so changed limits apply at once.
pub struct ClientLimits {
    registry: Arc<RegistryCache>,
    usage: Arc<ClientUsage>,
}

impl ClientLimits {
    /// Creates the limits of a shard. All shards of the node have the same `usage`.
    #[must_use]
    pub fn new(registry: Arc<RegistryCache>, usage: Arc<ClientUsage>) -> Rc<Self> {
        Rc::new(Self { registry, usage })
    }

    /// Returns true if a user may connect from the address of the client.
    #[must_use]
    pub fn allow(&self, user: &LimitedUser) -> bool {
        self.limits_of(user).allows(user.client)
    }

    /// Counts a session until the permit is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyRequests`], which names the limit.
    pub async fn begin_session(&self, user: &LimitedUser) -> Result<SessionPermit, Error> {
        for _ in 1..ADMISSION_TRIES_COUNT {
            if let Ok(permit) = self.usage.sessions.admit(user, &self.limits_of(user)) {
                return Ok(permit);
            }
            uring::sleep(ADMISSION_RETRY).await;
        }
        self.usage.sessions.admit(user, &self.limits_of(user))
    }

    /// Begins a request, which transfers files in a direction, or none.
    ///
    /// One that transfers files counts as a session until its permit is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the user may not connect from the address of the client. Those of
    /// [`ClientLimits::begin_session`].
    pub async fn begin_request(
        self: &Rc<Self>,
        user: LimitedUser,
        direction: Option<Direction>,
    ) -> Result<(Option<SessionPermit>, Option<Throttle>), Error> {
        // If the registry changes meanwhile, the first transfer reads the limits again.
        let version = self.registry.version();
        let limits = self.limits_of(&user);
        if !limits.allows(user.client) {
            return Err(forbidden_network());
        }
        let Some(direction) = direction else {
            return Ok((None, None));
        };
        let of_account = limits.account.as_ref().and_then(|limits| limits.max_sessions);
        // Small requests are too many to be counted without need.
        let session = match of_account.or(limits.association.max_sessions) {
            Some(_) => Some(self.begin_session(&user).await?),
            None => None,
        };
        let throttle = Throttle::new(Rc::clone(self), user, direction, (version, &limits));
        Ok((session, Some(throttle)))
    }

    /// Begins transfers of a session in one direction.
    #[must_use]
    pub fn throttle(self: &Rc<Self>, user: LimitedUser, direction: Direction) -> Throttle {
        let version = self.registry.version();
        Throttle::new(
            Rc::clone(self),
            user,
            direction,
            (version, &self.limits_of(&user)),
        )
    }

    fn limits_of(&self, user: &LimitedUser) -> Arc<UserLimits> {
        self.registry.user_limits(user.association, user.account)
    }
}

/// Returns true if the bandwidth of a user is limited.
///
/// The home node then reads the last bytes of an upload slowly, and other nodes must not wait with a timeout.
#[must_use]
pub fn has_rate(limits: &UserLimits) -> bool {
    let mut all = std::iter::once(&limits.association).chain(&limits.account);
    all.any(|limits| limits.upload_bytes_per_second.is_some() || limits.download_bytes_per_second.is_some())
}

/// Returns the error for a client that may not connect from its address.
#[must_use]
pub fn forbidden_network() -> Error {
    Error::Forbidden("allowedNetworks does not contain the address of the client".to_owned())
}
