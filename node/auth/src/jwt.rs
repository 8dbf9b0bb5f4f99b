//! Access tokens: JWTs signed with EdDSA. Each shard verifies a token once and caches the result.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::credentials::random_text;
use filegrid_common::registry::{Access, Account, ApiUser, Registry, Scope, Scopes};
use filegrid_tree::{Actor, AssociationId, TreePath};
use foldhash::HashMap;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header, encode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::logout::has_ended;
use super::registry_cache::RegistryCache;
use super::secret_box::SecretBox;
use super::signing_keys;
use crate::limits::{LOGIN_MAX_S, TOKEN_MAX_BYTES, TOKENS_MAX_COUNT};

/// `iss` and `aud` of every token.
const ISSUER: &str = "filegrid";

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Claims {
    iss: String,
    aud: String,
    sub: String,
    iat: u64,
    exp: u64,
    jti: String,
    assoc: AssociationId,
    scope: String,
    /// Version of the secret or the account that the token was issued for.
    sv: u64,
    /// ID of the account; `None` for an API user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    account: Option<u64>,
    /// Time of the login, if the token was renewed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    auth_time: Option<u64>,
    /// ID of the login, if the token was renewed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sid: Option<Uuid>,
}

impl Claims {
    /// Returns the ID of the login, which follows from the `jti` of its first token.
    fn login(&self) -> Uuid {
        self.sid.unwrap_or_else(|| {
            let sum = digest(&SHA256, self.jti.as_bytes());
            Uuid::from_bytes(sum.as_ref().first_chunk().copied().unwrap_or_default())
        })
    }
}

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
        let state = registry.association_state(association)?;
        let account: &Account = registry.account(association, id)?;
        let may_share = !state.association().forbids_sharing;
        Some(Self::Account { account, may_share })
    }

    /// Returns the owner of a token, unless the token was revoked.
    fn find(
        registry: &'r Registry,
        association: AssociationId,
        name: (&str, Option<u64>),
        version: u64,
    ) -> Result<Self, Error> {
        Self::find_enabled(registry, association, name)
            .filter(|owner| owner.version() == version)
            .ok_or(Error::InvalidToken("the token was revoked"))
    }

    /// Returns an API user, or the account with an ID, unless it is disabled or has expired.
    fn find_enabled(
        registry: &'r Registry,
        association: AssociationId,
        (name, account): (&str, Option<u64>),
    ) -> Option<Self> {
        let tenant = registry.association_state(association);
        let is_enabled = tenant.is_some_and(|tenant| tenant.association().enabled);
        let owner = match account {
            None => registry
                .user(association, name)
                .filter(|user| user.is_active(clock::now_ms()))
                .map(|user| Self::User(user)),
            Some(id) => Self::account_with_id(registry, association, id)
                .filter(|owner| matches!(owner, Self::Account { account, .. } if account.enabled)),
        };
        owner.filter(|_| is_enabled)
    }

    fn association(self) -> AssociationId {
        match self {
            Self::User(user) => user.association,
            Self::Account { account, .. } => account.association,
        }
    }

    /// Returns the AccessKey or the `Username`.
    fn name(self) -> &'r str {
        match self {
            Self::User(user) => &user.access_key,
            Self::Account { account, .. } => &account.username,
        }
    }

    fn account(self) -> Option<u64> {
        match self {
            Self::User(_) => None,
            Self::Account { account, .. } => Some(account.id),
        }
    }

    /// Returns a number that changes when older tokens become invalid.
    fn version(self) -> u64 {
        match self {
            Self::User(user) => user.secret_version.into(),
            Self::Account { account, .. } => account.version,
        }
    }

    /// Returns the time at which the owner loses all rights, in Unix seconds.
    pub(super) fn ends_s(self) -> u64 {
        let end_ms = match self {
            Self::User(user) => user.expires_at,
            Self::Account { .. } => None,
        };
        end_ms.map_or(u64::MAX, |end_ms| u64::try_from(end_ms / 1000).unwrap_or(0))
    }

    fn scopes(self) -> Scopes {
        match self {
            Self::User(user) => user.scopes,
            Self::Account { account, may_share } => {
                let scopes = account.access.token_scopes();
                if may_share {
                    scopes.with(Scope::ShareManage)
                } else {
                    scopes
                }
            }
        }
    }

    fn is_write_only(self) -> bool {
        matches!(self, Self::Account { account, .. } if account.access == Access::WriteOnly)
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
    /// True if uploads may only create new files.
    pub is_write_only: bool,
    /// Version of the secret or the account.
    version: u64,
    /// ID of the login, which all its tokens share; `None` without a token.
    pub(super) login: Option<Uuid>,
    /// Time of the login, in Unix seconds.
    login_s: u64,
    /// Time at which the API user expires, in Unix seconds.
    owner_ends_s: u64,
    expires_s: u64,
    /// Version of the registry in which it was verified; 0 if that is unknown.
    verified_version: u64,
}

impl Principal {
    /// Checks that the user has a scope.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the scope.
    pub fn require(&self, scope: Scope) -> Result<(), Error> {
        if self.scopes.has(scope) {
            Ok(())
        } else {
            Err(missing_scope(scope))
        }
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

    /// Returns true if the API user has expired, which changes no registry.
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
            is_write_only: owner.is_write_only(),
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

/// Returns the error for a user without a scope.
#[must_use]
pub fn missing_scope(scope: Scope) -> Error {
    Error::Forbidden(format!("this needs the scope {}", scope.name()))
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
    let owner = TokenOwner::find_enabled(registry, association, name);
    if let Some(owner) = owner.filter(|owner| owner.scopes().and(scopes) == scopes) {
        let rights = Principal::of(owner, clock::now_s())?;
        if paths.iter().all(|path| path.starts_with(&rights.root)) {
            return Ok(rights);
        }
    }
    Err(Error::Forbidden(
        "the API user or account that began this no longer has the right to it".to_owned(),
    ))
}

/// Creates a signed token for an API user or an account.
pub(super) fn sign(
    registry: &Registry,
    secrets: &SecretBox,
    owner: TokenOwner<'_>,
    now_s: u64,
    lifetime_s: u64,
) -> Result<String, String> {
    let claims = Claims {
        iss: ISSUER.to_owned(),
        aud: ISSUER.to_owned(),
        sub: owner.name().to_owned(),
        iat: now_s,
        exp: now_s + lifetime_s,
        jti: random_text(12)?,
        assoc: owner.association(),
        scope: owner.scopes().to_string(),
        sv: owner.version(),
        account: owner.account(),
        auth_time: None,
        sid: None,
    };
    sign_claims(registry, secrets, &claims)
}

/// Creates a signed token with the rights of an earlier one, which must still be valid.
///
/// Returns its lifetime with it, which ends with that of the login at the latest.
pub(super) fn renew(
    registry: &Registry,
    secrets: &SecretBox,
    principal: &Principal,
    now_s: u64,
    lifetime_s: u64,
) -> Result<(String, u64), String> {
    let lifetime_s = lifetime_s.min(principal.login_ends_s().saturating_sub(now_s));
    let claims = Claims {
        iss: ISSUER.to_owned(),
        aud: ISSUER.to_owned(),
        sub: principal.access_key.clone(),
        iat: now_s,
        exp: now_s + lifetime_s,
        jti: random_text(12)?,
        assoc: principal.association,
        scope: principal.scopes.to_string(),
        sv: principal.version,
        account: principal.account,
        auth_time: Some(principal.login_s),
        sid: principal.login,
    };
    sign_claims(registry, secrets, &claims).map(|token| (token, lifetime_s))
}

fn sign_claims(registry: &Registry, secrets: &SecretBox, claims: &Claims) -> Result<String, String> {
    let (kid, pair) = signing_keys::current(registry, secrets, claims.iat)?;
    let mut header = Header::new(Algorithm::EdDSA);
    header.kid = Some(kid.to_owned());
    encode(&header, claims, &EncodingKey::from_ed_der(&pair)).map_err(|error| error.to_string())
}

/// Verifies tokens and caches the results, for one shard.
pub struct Authenticator {
    registry: Arc<RegistryCache>,
    /// Version of the registry that the cached results are valid for.
    version: Cell<u64>,
    known: RefCell<HashMap<Vec<u8>, Rc<Principal>>>,
}

impl Authenticator {
    /// Creates an authenticator with an empty cache.
    #[must_use]
    pub fn new(registry: Arc<RegistryCache>) -> Self {
        Self {
            registry,
            version: Cell::new(0),
            known: RefCell::default(),
        }
    }

    /// Returns the principal of a request, from its `Authorization` field.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] if there is no token, [`Error::InvalidToken`] if it is not valid.
    pub fn authenticate(&self, authorization: Option<&[u8]>) -> Result<Rc<Principal>, Error> {
        self.authenticate_token(bearer(authorization)?)
    }

    /// Returns the principal of a token.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidToken`] if it is not valid.
    pub fn authenticate_token(&self, token: &[u8]) -> Result<Rc<Principal>, Error> {
        let version = self.registry.version();
        let now_s = clock::now_s();
        let mut known = self.known.borrow_mut();
        if self.version.replace(version) != version {
            known.clear();
        }
        if let Some(principal) = known.get(token) {
            if principal.expires_s > now_s {
                return Ok(Rc::clone(principal));
            }
            known.remove(token);
            return Err(expired());
        }
        let principal = Rc::new(Principal {
            verified_version: version,
            ..self.verify(token, now_s)?
        });
        if known.len() >= TOKENS_MAX_COUNT {
            known.retain(|_, principal| principal.expires_s > now_s);
            if known.len() >= TOKENS_MAX_COUNT {
                known.clear();
            }
        }
        known.insert(token.to_vec(), Rc::clone(&principal));
        Ok(principal)
    }

    fn verify(&self, token: &[u8], now_s: u64) -> Result<Principal, Error> {
        let claims = verify(&self.registry.current(), token)?;
        if claims.exp <= now_s {
            return Err(expired());
        }
        let registry = self.registry.current();
        let name = (claims.sub.as_str(), claims.account);
        let owner = TokenOwner::find(&registry, claims.assoc, name, claims.sv)?;
        let login = Some(claims.login());
        check_login(&registry, login)?;
        let granted = Scopes::parse(&claims.scope).map_err(|_| bad_token())?;
        Ok(Principal {
            scopes: granted.and(owner.scopes()),
            login,
            login_s: claims.auth_time.unwrap_or(claims.iat),
            // Cached results do not see that the user has expired.
            expires_s: claims.exp.min(owner.ends_s()),
            ..Principal::of(owner, now_s)?
        })
    }
}

/// Verifies the signature, algorithm, issuer and audience of a token. The caller checks the expiry.
pub(super) fn verify(registry: &Registry, token: &[u8]) -> Result<Claims, Error> {
    let header = decode_header(token).map_err(|_| bad_token())?;
    // A token must not choose its algorithm, or attackers could choose `none`.
    if header.alg != Algorithm::EdDSA {
        return Err(bad_token());
    }
    let key = registry
        .keys()
        .iter()
        .find(|key| Some(&key.kid) == header.kid.as_ref())
        .ok_or_else(bad_token)?;
    let key =
        DecodingKey::from_ed_components(&key.public).map_err(|error| Error::Internal(error.to_string()))?;
    let mut rules = Validation::new(Algorithm::EdDSA);
    rules.set_issuer(&[ISSUER]);
    rules.set_audience(&[ISSUER]);
    rules.set_required_spec_claims(&["iss", "aud", "exp", "sub"]);
    // Expiry is checked against the clock of this program, so that tests can set it.
    rules.validate_exp = false;
    decode::<Claims>(token, &key, &rules)
        .map(|token| token.claims)
        .map_err(|_| bad_token())
}

/// Returns the public keys as a JSON Web Key Set (RFC 7517, RFC 8037).
pub(super) fn jwks(registry: &Registry) -> Result<Vec<u8>, String> {
    let keys = registry.keys().iter().map(|key| {
        serde_json::json!({
            "kty": "OKP", "crv": "Ed25519", "use": "sig", "alg": "EdDSA", "kid": key.kid, "x": key.public,
        })
    });
    let keys: Vec<_> = keys.collect();
    serde_json::to_vec(&serde_json::json!({ "keys": keys })).map_err(|error| error.to_string())
}

/// Returns the token in an `Authorization` field.
pub(super) fn bearer(authorization: Option<&[u8]>) -> Result<&[u8], Error> {
    let value =
        authorization.ok_or_else(|| Error::Unauthorized("send Authorization: Bearer <token>".to_owned()))?;
    match value.split_at_checked(7) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"bearer ") => {
            let token = token.trim_ascii();
            let is_possible = token.len() <= TOKEN_MAX_BYTES;
            is_possible.then_some(token).ok_or_else(bad_token)
        }
        _ => Err(Error::Unauthorized(
            "send Authorization: Bearer <token>".to_owned(),
        )),
    }
}

/// Refuses a login that a logout has ended.
fn check_login(registry: &Registry, login: Option<Uuid>) -> Result<(), Error> {
    if login.is_some_and(|login| has_ended(registry, login)) {
        return Err(Error::InvalidToken("the login has ended: log in again"));
    }
    Ok(())
}

fn bad_token() -> Error {
    Error::InvalidToken("the token is not valid")
}

fn expired() -> Error {
    Error::InvalidToken("the token has expired: log in again")
}
