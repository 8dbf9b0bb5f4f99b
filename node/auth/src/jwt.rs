//! Access tokens: JWTs signed with EdDSA. Each shard verifies a token once and caches the result.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::credentials::random_text;
use filegrid_common::registry::{Registry, Scopes};
use filegrid_tree::AssociationId;
use foldhash::HashMap;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, decode_header, encode};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::principal::{Principal, TokenOwner, check_login};
use super::registry_cache::RegistryCache;
use super::secret_box::SecretBox;
use super::signing_keys;
use crate::limits::{TOKEN_MAX_BYTES, TOKENS_MAX_COUNT};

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
    /// True if the login was by an app password.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    app: bool,
    /// ID of that app password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    app_id: Option<Uuid>,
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

/// Creates a signed token for an API user or an account.
pub(super) fn sign(
    registry: &Registry,
    secrets: &SecretBox,
    (owner, app_password): (TokenOwner<'_>, Option<Uuid>),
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
        scope: owner.scopes_of_token(app_password.is_some()).to_string(),
        sv: owner.version(),
        account: owner.account(),
        auth_time: None,
        sid: None,
        app: app_password.is_some(),
        app_id: app_password,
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
        app: principal.is_app_password,
        app_id: principal.app_password,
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
        let owner_ends_s = owner.login_ends_s(claims.app_id);
        if owner_ends_s <= now_s {
            return Err(expired());
        }
        let granted = Scopes::parse(&claims.scope).map_err(|_| bad_token())?;
        Ok(Principal {
            scopes: granted.and(owner.scopes()),
            is_app_password: claims.app,
            app_password: claims.app_id,
            owner_ends_s,
            login,
            login_s: claims.auth_time.unwrap_or(claims.iat),
            // Cached results do not see that the user has expired.
            expires_s: claims.exp.min(owner_ends_s),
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

fn bad_token() -> Error {
    Error::InvalidToken("the token is not valid")
}

fn expired() -> Error {
    Error::InvalidToken("the token has expired: log in again")
}
