//! Authenticated callers, and the rights that the registry grants them.

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::{ErrorCode, ErrorFacts};
use filegrid_common::registry::{
    ASSOCIATION_OWNER, Account, AccountView, ApiUser, Registry, Right, Rights, Scope, Scopes,
};
use filegrid_tree::{Actor, AssociationId, TreePath};
use uuid::Uuid;

use super::creator::{account_creator, account_of_creator};
use super::logout::has_ended;
use super::provider_accounts::has_left;
use crate::limits::{FRESH_LOGIN_MAX_S, LOGIN_MAX_S};

/// Owner of tokens: an API user or an account.
#[derive(Debug, Clone, Copy)]
pub(super) enum TokenOwner<'r> {
    User(&'r ApiUser),
    Account {
        account: &'r Account,
        /// True unless the association forbids that accounts share files.
        may_share: bool,
    },
}

impl<'r> TokenOwner<'r> {
    /// Returns the account with an ID, also if it is disabled.
    pub(super) fn account_with_id(
        registry: &'r Registry,
        association: AssociationId,
        id: u64,
    ) -> Option<Self> {
        Some(Self::of_account(registry, registry.account(association, id)?))
    }

    pub(super) fn of_account(registry: &Registry, account: &'r Account) -> Self {
        let state = registry.association_state(account.association);
        let may_share = state.is_some_and(|state| !state.association().forbids_sharing);
        Self::Account { account, may_share }
    }

    /// Returns the owner of a token, unless the token was revoked.
    pub(super) fn find(
        registry: &'r Registry,
        association: AssociationId,
        name: (&str, Option<u64>),
        version: u64,
    ) -> Result<Self, Error> {
        Self::find_enabled(registry, association, name)
            // A restored registry may have given the ID of a lost account to another one.
            .filter(|owner| owner.name() == name.0 && owner.version() == version)
            .ok_or(Error::InvalidToken("the token was revoked"))
    }

    /// Returns an API user, or the account with an ID, unless it is disabled or has expired.
    fn find_enabled(
        registry: &'r Registry,
        association: AssociationId,
        (name, account): (&str, Option<u64>),
    ) -> Option<Self> {
        let owner = match account {
            None => registry
                .user(association, name)
                .filter(|user| user.is_active(clock::now_ms()))
                .map(|user| Self::User(user)),
            Some(id) => Self::account_with_id(registry, association, id).filter(|_| {
                let account = registry.account(association, id);
                account
                    .is_some_and(|account| account.is_active(clock::now_ms()) && !has_left(registry, account))
            }),
        };
        owner.filter(|_| is_enabled(registry, association))
    }

    pub(super) fn association(self) -> AssociationId {
        match self {
            Self::User(user) => user.association,
            Self::Account { account, .. } => account.association,
        }
    }

    /// Returns the AccessKey or the `Username`.
    pub(super) fn name(self) -> &'r str {
        match self {
            Self::User(user) => &user.access_key,
            Self::Account { account, .. } => &account.username,
        }
    }

    pub(super) fn account(self) -> Option<u64> {
        match self {
            Self::User(_) => None,
            Self::Account { account, .. } => Some(account.id),
        }
    }

    /// Returns a number that changes when older tokens become invalid.
    pub(super) fn version(self) -> u64 {
        match self {
            Self::User(user) => user.secret_version.into(),
            Self::Account { account, .. } => account.version,
        }
    }

    /// Returns the time at which the owner loses all rights, in Unix seconds.
    pub(super) fn ends_s(self) -> u64 {
        let end_ms = match self {
            Self::User(user) => user.expires_at,
            Self::Account { account, .. } => account.restrictions.expires_at,
        };
        end_ms.map_or(u64::MAX, |end_ms| u64::try_from(end_ms / 1000).unwrap_or(0))
    }

    pub(super) fn scopes(self) -> Scopes {
        match self {
            Self::User(user) => user.scopes,
            Self::Account { account, .. } if account.logins.must_enrol() => Scopes::default(),
            Self::Account { account, may_share } => {
                let scopes = account.token_scopes().or(account.logins.scopes);
                account.restrictions.limit_scopes(if may_share {
                    scopes.with(Scope::ShareManage)
                } else {
                    scopes
                })
            }
        }
    }

    /// Returns the scopes of a login. Programs store app passwords, so these manage nothing.
    pub(super) fn scopes_of_login(self, is_app_password: bool) -> Scopes {
        match self {
            Self::Account { account, .. } if is_app_password => {
                self.scopes().and(account.token_scopes().with(Scope::ShareManage))
            }
            Self::User(_) | Self::Account { .. } => self.scopes(),
        }
    }

    fn sees_all_shares(self) -> bool {
        match self {
            Self::User(_) => true,
            Self::Account { account, .. } => account.logins.scopes.has(Scope::ShareManage),
        }
    }

    /// Returns the scopes of a new token: none while its owner must choose another password.
    pub(super) fn scopes_of_token(self, is_app_password: bool) -> Scopes {
        match self {
            Self::Account { account, .. } if account.logins.must_change_password && !is_app_password => {
                Scopes::default()
            }
            Self::User(_) | Self::Account { .. } => self.scopes_of_login(is_app_password),
        }
    }

    /// Returns the time at which the logins by an app password end, in Unix seconds.
    pub(super) fn login_ends_s(self, app_password: Option<Uuid>) -> u64 {
        let (Self::Account { account, .. }, Some(id)) = (self, app_password) else {
            return self.ends_s();
        };
        let found = account.logins.app_passwords.iter().find(|known| known.id == id);
        let end_ms = found.map_or(Some(0), |known| known.expires_at);
        let end_s = end_ms.map_or(u64::MAX, |end_ms| u64::try_from(end_ms / 1000).unwrap_or(0));
        self.ends_s().min(end_s)
    }

    fn view(self) -> Result<Option<Arc<AccountView>>, Error> {
        match self {
            Self::User(_) => Ok(None),
            Self::Account { account, .. } => partial_view(account),
        }
    }

    fn creates_parents(self) -> bool {
        matches!(self, Self::Account { account, .. } if account.create_parents)
    }

    fn root(self) -> Result<TreePath, Error> {
        let root = match self {
            Self::User(user) => &user.root,
            Self::Account { account, .. } => &account.chroot,
        };
        TreePath::parse_chroot(root)
            .map_err(|error| Error::Internal(format!("the registry has an invalid root: {error}")))
    }
}

/// Authenticated API user or account with its effective rights.
#[derive(Debug, Clone)]
pub struct Principal {
    /// Key of the association.
    pub association: AssociationId,
    /// AccessKey of the API user, or `Username` of the account.
    pub access_key: String,
    /// ID of the account; `None` for an API user.
    pub account: Option<u64>,
    /// Scopes that both the token and the registry grant.
    pub scopes: Scopes,
    /// Directory that the API user or account is limited to.
    pub root: TreePath,
    /// Folders and rights of an account; `None` if the scopes alone describe its rights.
    pub view: Option<Arc<AccountView>>,
    /// True for an account whose uploads create their missing directories.
    pub create_parents: bool,
    /// True if the login was by an app password.
    pub(super) is_app_password: bool,
    /// ID of that app password, which tokens of version 0.3 lack.
    pub(super) app_password: Option<Uuid>,
    /// True if the owner was given the scope for share links, which other accounts have only for their own.
    pub(super) has_share_scope: bool,
    /// Version of the secret or the account.
    pub(super) version: u64,
    /// ID of the login, which all its tokens share; `None` without a token.
    pub(super) login: Option<Uuid>,
    /// Time of the login, in Unix seconds.
    pub(super) login_s: u64,
    /// Time at which the API user, account or app password expires, in Unix seconds.
    pub(super) owner_ends_s: u64,
    pub(super) expires_s: u64,
    /// Version of the registry in which it was verified; 0 if that is unknown.
    pub(super) verified_version: u64,
}

impl Principal {
    /// Returns true if no root directory, rights or folders limit the user's view of the tree.
    #[must_use]
    pub fn has_whole_tree(&self) -> bool {
        self.root.is_root() && self.view.is_none()
    }

    /// Checks that the user has a scope. A file scope must hold on everything below the root.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope or the right.
    pub fn require(&self, scope: Scope) -> Result<(), Error> {
        self.require_below(self.root.as_str(), scope)
    }

    /// Works like [`Principal::require`] for a directory of the tree that the user reaches.
    ///
    /// # Errors
    ///
    /// As for [`Principal::require`].
    pub fn require_below(&self, directory: &str, scope: Scope) -> Result<(), Error> {
        self.require_somewhere(scope)?;
        let view = self.view.as_deref();
        refuse_missing(view.and_then(|view| right_missing_below(view, directory, &[scope])))
    }

    /// Checks that the user has a scope, for a caller that checks the rights at each path itself.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope.
    pub fn require_somewhere(&self, scope: Scope) -> Result<(), Error> {
        if self.scopes.has(scope) {
            Ok(())
        } else {
            Err(missing_scope(scope))
        }
    }

    /// Returns true if the user has the rights that a link with these scopes passes on for a tree path.
    ///
    /// A link to a directory with folders gives what the user may do in each of them.
    #[must_use]
    pub fn may_delegate(&self, path: &TreePath, scopes: Scopes) -> bool {
        let Some(view) = &self.view else {
            return path.starts_with(&self.root);
        };
        let passed = Rights::of(&[Right::List, Right::Download, Right::Upload]);
        view.place_of(path.as_str()).is_some()
            && view
                .rights_within(path)
                .contains(Rights::of_scopes(scopes).and(passed))
    }

    /// Returns the tree path for one that the user names; `None` if a folder shows that entry elsewhere.
    #[must_use]
    pub fn locate(&self, named: &TreePath) -> Option<TreePath> {
        match &self.view {
            Some(view) => view.locate(named),
            None => Some(self.root.join(named)),
        }
    }

    /// Returns a path of the tree as the user sees it; `None` if the user does not reach it.
    #[must_use]
    pub fn name_of(&self, path: &TreePath) -> Option<TreePath> {
        match &self.view {
            Some(view) => view.name_of(path),
            None => path.strip_prefix(&self.root),
        }
    }

    /// Checks that the user may give these scopes to others.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the first one that it lacks.
    pub fn require_grantable(&self, scopes: Scopes) -> Result<(), Error> {
        if scopes.has(Scope::ShareManage) && !self.sees_all_shares() {
            return Err(missing_scope(Scope::ShareManage));
        }
        scopes.iter().try_for_each(|scope| self.require(scope))
    }

    /// Returns the time at which the API user or account expires, in Unix milliseconds, if ever.
    #[must_use]
    pub fn owner_ends_ms(&self, registry: &Registry) -> Option<i64> {
        match self.account {
            None => registry.user(self.association, &self.access_key)?.expires_at,
            Some(id) => registry.account(self.association, id)?.restrictions.expires_at,
        }
    }

    /// Checks that the person has just logged in, so that an unattended browser cannot change the account.
    ///
    /// # Errors
    ///
    /// [`Error::LoginRequired`].
    pub fn require_fresh_login(&self) -> Result<(), Error> {
        if self.is_app_password || clock::now_s() > self.login_s + FRESH_LOGIN_MAX_S {
            return Err(Error::LoginRequired);
        }
        Ok(())
    }

    /// Returns true if the user sees the share links of others below its root.
    #[must_use]
    pub fn sees_all_shares(&self) -> bool {
        self.has_share_scope && !self.is_app_password
    }

    /// Returns the text that names the user in the objects that act for it.
    #[must_use]
    pub fn creator_name(&self) -> String {
        match self.account {
            None => self.access_key.clone(),
            Some(id) => account_creator(&self.access_key, id),
        }
    }

    /// Returns true if a [`Self::creator_name`] is that of this user, which may have had another name then.
    #[must_use]
    pub fn is_creator(&self, name: &str) -> bool {
        match self.account {
            None => self.access_key == name,
            account => account_of_creator(name) == account,
        }
    }

    /// Returns the ID that a page sends to name the user that it shows.
    #[must_use]
    pub fn page_id(&self) -> String {
        match self.account {
            None => format!("{}/{}", self.association, self.access_key),
            Some(id) => format!("{}/{id}", self.association),
        }
    }

    /// Returns the version of the account that the login belongs to.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the scopes that are left of those with which a request began.
    ///
    /// Its token may have expired since.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidToken`] after a revocation or logout, [`Error::Forbidden`] if the root has changed.
    pub fn check_current(&self, registry: &Registry) -> Result<Scopes, Error> {
        let name = (self.access_key.as_str(), self.account);
        let owner = TokenOwner::find(registry, self.association, name, self.version)?;
        check_login(registry, self.login)?;
        if owner.root()? != self.root {
            return Err(Self::changed_rights());
        }
        Ok(self.scopes.and(owner.scopes()))
    }

    /// Returns the error for a request whose user has lost a right meanwhile.
    #[must_use]
    pub fn changed_rights() -> Error {
        Error::Forbidden("the rights of the API user have changed meanwhile".to_owned())
    }

    /// Returns the version of the registry in which the token was verified; 0 if that is unknown.
    #[must_use]
    pub fn verified_version(&self) -> u64 {
        self.verified_version
    }

    /// Returns true if the API user or account has expired, which changes no registry.
    #[must_use]
    pub fn has_owner_ended(&self) -> bool {
        self.owner_ends_s != u64::MAX && self.owner_ends_s <= clock::now_s()
    }

    /// Returns the rights that the owner has without a token, at this moment.
    pub(super) fn of(owner: TokenOwner<'_>, now_s: u64) -> Result<Self, Error> {
        Ok(Self {
            association: owner.association(),
            access_key: owner.name().to_owned(),
            account: owner.account(),
            scopes: owner.scopes(),
            root: owner.root()?,
            view: owner.view()?,
            create_parents: owner.creates_parents(),
            is_app_password: false,
            app_password: None,
            has_share_scope: owner.sees_all_shares(),
            version: owner.version(),
            login: None,
            login_s: now_s,
            owner_ends_s: owner.ends_s(),
            expires_s: now_s,
            verified_version: 0,
        })
    }

    /// Returns the API user or account as the cause of a change.
    #[must_use]
    pub fn actor(&self) -> Actor {
        match self.account {
            None => Actor::User(self.access_key.clone()),
            Some(_) => Actor::Account(self.access_key.clone()),
        }
    }

    /// Returns the time until which the token can be renewed, in Unix seconds.
    #[must_use]
    pub(crate) fn login_ends_s(&self) -> u64 {
        (self.login_s + LOGIN_MAX_S).min(self.owner_ends_s)
    }

    /// Returns the time at which the token expires, in Unix seconds.
    #[must_use]
    pub fn expires_s(&self) -> u64 {
        self.expires_s
    }
}

/// Returns the view of an account, unless its scopes alone describe its rights.
pub(super) fn partial_view(account: &Account) -> Result<Option<Arc<AccountView>>, Error> {
    let view = account.has_partial_rights().then(|| account.view()).transpose();
    let view =
        view.map_err(|error| Error::Internal(format!("the registry has an invalid account: {error}")))?;
    Ok(view.map(Arc::new))
}

/// Returns a right of some scopes that an account lacks somewhere below a directory of the tree.
pub(super) fn right_missing_below(view: &AccountView, directory: &str, scopes: &[Scope]) -> Option<Right> {
    let granted = view.rights_below(directory);
    let mut needed = Rights::of_scopes(Scopes::of(scopes)).iter();
    needed.find(|right| !granted.has(*right))
}

/// Refuses a user who lacks a right in a part of a directory.
pub(super) fn refuse_missing(right: Option<Right>) -> Result<(), Error> {
    right.map_or(Ok(()), |right| {
        Err(Error::Forbidden(format!(
            "this needs the right {} on a whole directory, and your rights or folders limit a part of it",
            right.name()
        )))
    })
}

/// Returns the error for a user without a scope.
#[must_use]
pub fn missing_scope(scope: Scope) -> Error {
    let facts = ErrorFacts {
        scope: Some(scope.name()),
        ..ErrorCode::MissingScope.into()
    };
    Error::Forbidden(format!("this needs the scope {}", scope.name())).with(facts)
}

/// Returns the present rights of an API user or account that has begun something long ago.
///
/// Its token may have expired, and its secret may have changed since.
///
/// # Errors
///
/// [`Error::Forbidden`] if it has lost one of the scopes or paths, or cannot log in any more.
pub fn rights_of_creator(
    registry: &Registry,
    association: AssociationId,
    name: (&str, Option<u64>),
    scopes: Scopes,
    paths: &[TreePath],
) -> Result<Principal, Error> {
    let of_association = (name == (ASSOCIATION_OWNER, None)).then(|| association_user(association));
    let owner = match &of_association {
        Some(user) => is_enabled(registry, association).then_some(TokenOwner::User(user)),
        None => TokenOwner::find_enabled(registry, association, name),
    };
    if let Some(owner) = owner.filter(|owner| owner.scopes().and(scopes) == scopes) {
        let rights = Principal::of(owner, clock::now_s())?;
        if paths.iter().all(|path| rights.may_delegate(path, scopes)) {
            return Ok(rights);
        }
    }
    Err(Error::Forbidden(
        "the API user or account that began this no longer has the right to it".to_owned(),
    ))
}

fn is_enabled(registry: &Registry, association: AssociationId) -> bool {
    let tenant = registry.association_state(association);
    tenant.is_some_and(|tenant| tenant.association().enabled)
}

/// Returns the user for which the links of an association's own webhooks act. Nobody can log in as it.
fn association_user(association: AssociationId) -> ApiUser {
    ApiUser {
        association,
        access_key: ASSOCIATION_OWNER.to_owned(),
        secret_hash: String::new(),
        secret_version: 0,
        scopes: Scopes::of(&[Scope::FileRead]),
        root: "/".to_owned(),
        description: String::new(),
        enabled: true,
        expires_at: None,
        created_at: None,
        created_by: None,
        guards: None,
        creator_account: None,
    }
}

/// Refuses a login that a logout has ended.
pub(super) fn check_login(registry: &Registry, login: Option<Uuid>) -> Result<(), Error> {
    if login.is_some_and(|login| has_ended(registry, login)) {
        return Err(Error::InvalidToken("the login has ended: log in again"));
    }
    Ok(())
}
