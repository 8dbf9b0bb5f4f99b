//! Kinds of credentials, and the check that one is still valid.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use filegrid_auth::client_limits::{LimitedUser, forbidden_network};
use filegrid_auth::{AccountPrincipal, OwnUploads, Principal, Scopes, rights_of_creator};
use filegrid_base::error::Error;
use filegrid_base::open_sessions::Revocable;
use filegrid_base::uring;
use filegrid_common::registry::Registry;
use filegrid_store::{UploadLink, check_link};
use filegrid_tree::{Actor, AssociationId, TreePath};
use uuid::Uuid;

use super::{Admission, UserFiles};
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

/// Rights that a secret URL passes on. They end when its creator loses them.
pub struct Delegation {
    /// Creator of the URL. The root is the directory that the client sees.
    pub creator: Principal,
    /// Scopes of the client. The creator must keep all of them.
    pub scopes: Scopes,
    /// Entries that the client may use, with everything below them.
    pub paths: Vec<TreePath>,
    /// Link that the URL belongs to; `None` for the URL of a resumable upload by a user.
    pub link: Option<Link>,
}

/// Signed link or share link.
pub struct Link {
    /// ID, and the limits of uploads. A change counts as a use of the link.
    pub upload: UploadLink,
    /// Encrypted password of a share link, as it was when the visitor was checked.
    pub sealed: Option<String>,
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

    pub(super) fn scopes(&self) -> Scopes {
        match self {
            Self::Login(principal) => principal.scopes,
            Self::Session(account) => Scopes::of(account.access.file_scopes()),
            Self::Delegated(delegation) => delegation.scopes,
            Self::Operator(_) => Scopes::all(),
        }
    }

    pub(super) fn own_uploads(&self) -> Option<Arc<OwnUploads>> {
        match self {
            Self::Login(principal) => principal.is_write_only.then(Arc::default),
            Self::Session(account) => account.own_uploads.clone(),
            // The URL decides what happens to an existing name, also if a write-only account has created it.
            Self::Delegated(_) | Self::Operator(_) => None,
        }
    }

    /// Returns the version of the registry in which the grant was verified; 0 if that is unknown.
    pub(super) fn valid_version(&self) -> u64 {
        match self {
            Self::Login(principal) => principal.verified_version(),
            Self::Session(_) | Self::Delegated(_) | Self::Operator(_) => 0,
        }
    }

    fn has_owner_ended(&self) -> bool {
        match self {
            Self::Login(principal) => principal.has_owner_ended(),
            Self::Delegated(delegation) => delegation.creator.has_owner_ended(),
            Self::Session(_) | Self::Operator(_) => false,
        }
    }

    pub(super) fn limited_user(&self, client: IpAddr) -> LimitedUser {
        LimitedUser {
            association: self.association(),
            account: self.account(),
            client,
        }
    }

    /// Returns the link by which the client has come, if any.
    pub(crate) fn link(&self) -> Option<&UploadLink> {
        match self {
            Self::Delegated(delegation) => delegation.link.as_ref().map(|link| &link.upload),
            Self::Login(_) | Self::Session(_) | Self::Operator(_) => None,
        }
    }

    /// Returns the cause of changes, as events name it.
    #[must_use]
    pub fn actor(&self) -> Actor {
        match self {
            Self::Login(principal) => principal.actor(),
            Self::Session(account) => Actor::Account(account.username.clone()),
            Self::Delegated(delegation) => match &delegation.link {
                Some(link) => Actor::Link(link.upload.id.clone()),
                None => delegation.creator.actor(),
            },
            Self::Operator(_) => Actor::Operator,
        }
    }

    /// Returns the scopes that the grant has in a registry, unless it was revoked there.
    ///
    /// A token or link that has only expired is not revoked: a transfer that has begun in time may end.
    fn check(&self, registry: &Registry) -> Result<Scopes, Error> {
        match self {
            Self::Login(principal) => return principal.check_current(registry),
            // The protocol ends such a session with its own last words.
            Self::Session(account) if !account.is_current(registry) => return Err(Error::Disconnected),
            Self::Delegated(delegation) => delegation.check(registry)?,
            Self::Session(_) | Self::Operator(_) => {}
        }
        Ok(self.scopes())
    }
}

impl Delegation {
    fn check(&self, registry: &Registry) -> Result<(), Error> {
        let creator = &self.creator;
        let name = (creator.access_key.as_str(), creator.account);
        rights_of_creator(registry, creator.association, name, self.scopes, &self.paths)?;
        let Some(link) = self.link.as_ref().filter(|link| link.upload.share.is_some()) else {
            return Ok(());
        };
        let share = Uuid::try_parse(&link.upload.id)
            .ok()
            .and_then(|id| registry.share(id));
        let is_open = share.is_some_and(|share| {
            share.enabled && link.sealed.as_ref().is_none_or(|sealed| *sealed == share.sealed)
        });
        if is_open {
            return Ok(());
        }
        Err(Error::Gone(
            "the link has ended: it was deleted or disabled".to_owned(),
        ))
    }
}

impl Admission {
    fn check_current(&self) -> Result<(), Error> {
        let (gate, grant) = (&self.gate.0, &self.grant);
        if let Some(link) = grant.link().filter(|link| link.share.is_none()) {
            // The end of a signed link is a row of the store, and no change of the registry.
            check_link(gate.store.view().as_ref(), grant.association(), &link.id)?;
        }
        let version = gate.shared.registry.version();
        if self.valid_version.get() == version && !grant.has_owner_ended() {
            return Ok(());
        }
        let (scopes, used) = (
            grant.check(&gate.shared.registry.current())?,
            self.used_scopes.get(),
        );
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
