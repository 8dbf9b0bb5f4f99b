//! Kinds of credentials, and the check that one is still valid.
//!
//! The task that enforces timeouts also checks each transfer that waits for its client. An upload then gets the reason
//! as its response, and a download is cut. Bytes in the buffer of the socket still arrive. FTP and SSH have a check of
//! their own for whole connections, because idle and relayed sessions must end too.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use filegrid_auth::client_limits::{LimitedUser, forbidden_network};
use filegrid_auth::{AccountPrincipal, OwnUploads, Principal, Scopes};
use filegrid_base::error::Error;
use filegrid_base::open_sessions::Revocable;
use filegrid_base::uring;
use filegrid_common::registry::AccountView;
use filegrid_store::UploadLink;
use filegrid_tree::{Actor, AssociationId, TreePath};

use super::{Admission, Gate, UserFiles};
use crate::Delegation;
use crate::limits::SESSION_CHECK_INTERVAL_MS;

static TREE_ROOT: LazyLock<TreePath> = LazyLock::new(TreePath::root);

/// Credential with which a request or session enters the gate.
pub enum Grant {
    /// API user or account that authenticates each request: by a token, a cookie or a password.
    Login(Rc<Principal>),
    /// Account that is logged in over FTP, SFTP or SCP.
    Session(Box<AccountPrincipal>),
    /// Client with a secret URL, which acts for the creator of that URL.
    Delegated(Box<Delegation>),
    /// Operator, who has all rights in an association.
    Operator(AssociationId),
}

impl Grant {
    pub(super) fn association(&self) -> AssociationId {
        match self {
            Self::Login(principal) => principal.association,
            Self::Session(account) => account.association,
            Self::Delegated(delegation) => delegation.creator.association,
            Self::Operator(association) => *association,
        }
    }

    pub(super) fn account(&self) -> Option<u64> {
        match self {
            Self::Login(principal) => principal.account,
            Self::Session(account) => Some(account.id),
            Self::Delegated(delegation) => delegation.creator.account,
            Self::Operator(_) => None,
        }
    }

    pub(super) fn root(&self) -> &TreePath {
        match self {
            Self::Login(principal) => &principal.root,
            Self::Session(account) => &account.root,
            Self::Delegated(delegation) => &delegation.creator.root,
            Self::Operator(_) => &TREE_ROOT,
        }
    }

    /// Returns the folders and rights of the account. Those of a link's creator also limit its visitors.
    pub(crate) fn view(&self) -> Option<&Arc<AccountView>> {
        match self {
            Self::Login(principal) => principal.view.as_ref(),
            Self::Session(account) => account.view.as_ref(),
            Self::Delegated(delegation) => delegation.creator.view.as_ref(),
            Self::Operator(_) => None,
        }
    }

    pub(super) fn scopes(&self) -> Scopes {
        match self {
            Self::Login(principal) => principal.scopes,
            Self::Session(account) => account.scopes,
            Self::Delegated(delegation) => delegation.scopes,
            Self::Operator(_) => Scopes::all(),
        }
    }

    pub(super) fn own_uploads(&self) -> Option<Arc<OwnUploads>> {
        match self {
            Self::Login(principal) => OwnUploads::for_view(principal.view.as_deref()),
            Self::Session(account) => account.own_uploads.clone(),
            // The URL decides what happens to an existing name, also if a write-only account has created it.
            Self::Delegated(_) | Self::Operator(_) => None,
        }
    }

    /// Returns the version of the registry in which the grant was verified; 0 if that is unknown.
    pub(super) fn valid_version(&self) -> u64 {
        match self {
            Self::Login(principal) => principal.verified_version(),
            Self::Delegated(delegation) => delegation.version,
            Self::Session(_) | Self::Operator(_) => 0,
        }
    }

    /// Returns true if the grant may have ended without a change of the registry.
    fn is_due(&self) -> bool {
        match self {
            Self::Login(principal) => principal.has_owner_ended(),
            Self::Delegated(delegation) => delegation.is_due(),
            Self::Session(account) => account.has_expired(),
            Self::Operator(_) => false,
        }
    }

    pub(super) fn limited_user(&self, client: IpAddr) -> LimitedUser {
        LimitedUser {
            association: self.association(),
            account: self.account(),
            client,
        }
    }

    pub(crate) fn delegation(&self) -> Option<&Delegation> {
        match self {
            Self::Delegated(delegation) => Some(delegation),
            Self::Login(_) | Self::Session(_) | Self::Operator(_) => None,
        }
    }

    /// Returns the link by which the client has come, if any.
    pub(crate) fn link(&self) -> Option<&UploadLink> {
        self.delegation()?.link.as_ref()
    }

    /// Returns the creator of the secret URL by which the client has come, if any.
    #[must_use]
    pub fn creator(&self) -> Option<&Principal> {
        Some(&self.delegation()?.creator)
    }

    /// Returns the cause of changes, as events name it.
    #[must_use]
    pub fn actor(&self) -> Actor {
        match self {
            Self::Login(principal) => principal.actor(),
            Self::Session(account) => Actor::Account(account.username.clone()),
            Self::Delegated(delegation) => match &delegation.link {
                Some(link) => Actor::Link(link.id.clone()),
                None => delegation.creator.actor(),
            },
            Self::Operator(_) => Actor::Operator,
        }
    }

    /// Returns kind and name of [`Grant::actor`], without a copy.
    pub(super) fn actor_name(&self) -> (&'static str, &str) {
        let principal = match self {
            Self::Login(principal) => principal,
            Self::Session(account) => return ("account", &account.username),
            Self::Delegated(delegation) => match &delegation.link {
                Some(link) => return ("link", &link.id),
                None => &delegation.creator,
            },
            Self::Operator(_) => return ("operator", ""),
        };
        (
            if principal.account.is_some() {
                "account"
            } else {
                "user"
            },
            &principal.access_key,
        )
    }

    /// Returns the scopes that the grant has at this moment, unless it was revoked.
    ///
    /// A token or link that has only expired is not revoked: a transfer that has begun in time may end.
    fn check(&self, gate: &Gate, used: Scopes) -> Result<Scopes, Error> {
        match self {
            Self::Login(principal) => principal.check_current(&gate.registry().current()),
            // The protocol ends such a session with its own last words.
            Self::Session(account) if !account.is_current(&gate.registry().current()) => {
                Err(Error::Disconnected)
            }
            Self::Delegated(delegation) => delegation.check(gate, used),
            Self::Session(_) | Self::Operator(_) => Ok(self.scopes()),
        }
    }
}

impl Admission {
    fn check_current(&self) -> Result<(), Error> {
        let (gate, grant) = (&self.gate.0, &self.grant);
        gate.shared.registry.check_lease()?;
        let version = gate.shared.registry.version();
        if self.valid_version.get() == version && !grant.is_due() {
            return Ok(());
        }
        let used = self.used_scopes.get();
        let scopes = grant.check(&self.gate, used)?;
        if let Some(presence) = &self.presence {
            presence.check(&gate.shared.registry.current())?;
        }
        if scopes.and(used) != used {
            return Err(Principal::changed_rights());
        }
        let user = grant.limited_user(self.client.address);
        if !matches!(grant, Grant::Operator(_)) && !gate.limits.allow(&user) {
            return Err(forbidden_network());
        }
        self.scopes.set(scopes);
        self.valid_version.set(version);
        Ok(())
    }
}

impl Revocable for Admission {
    fn is_revoked(&self) -> bool {
        self.check_current().is_err()
    }
}

impl UserFiles {
    /// Checks that the grant was not revoked, and still has the scopes that were used.
    ///
    /// Each read, change and step of a transfer does this. It costs one comparison while the registry is unchanged.
    ///
    /// # Errors
    ///
    /// The reason for the client; [`Error::Disconnected`] for a session, which must end.
    pub fn check_current(&self) -> Result<(), Error> {
        if let Some(presence) = &self.0.presence {
            presence.note_activity();
        }
        self.0.check_current()
    }

    /// Returns the grant for the timer of a connection, which interrupts it after a revocation.
    #[must_use]
    pub fn revocable(&self) -> Rc<dyn Revocable> {
        self.0.clone()
    }

    /// Waits until the grant is revoked, and returns the reason.
    pub async fn revoked(&self) -> Error {
        loop {
            uring::sleep(Duration::from_millis(SESSION_CHECK_INTERVAL_MS)).await;
            if let Err(error) = self.check_current() {
                return error;
            }
        }
    }
}
