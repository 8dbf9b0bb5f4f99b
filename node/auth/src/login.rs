//! Logins of API users (`POST /apiaccess/auth`), and the check of secrets for all protocols.

use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::client_network::network;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::Party;
use filegrid_base::history::ActivityBuffer;
use filegrid_base::local_groups::LocalGroups;
use filegrid_common::credentials;
use filegrid_common::registry::Registry;
use filegrid_tree::AssociationId;
use serde::Serialize;
use uuid::Uuid;

use super::AccountPrincipal;
use super::account::log_forbidden;
use super::directory_login::{ConfirmedAccount, DirectoryQueue};
use super::hash_pool::{HashPool, HashQueue};
use super::imported_passwords::NewHashes;
use super::jwt;
use super::login_history::RepeatedLogins;
use super::login_throttle::LoginThrottle;
use super::password_cache::Confirmed;
use super::principal::{Principal, TokenOwner};
use super::recent_logins::RecentLogins;
use super::registry_cache::RegistryCache;
use super::secret_box::SecretBox;
use crate::limits::{FRESH_LOGIN_MAX_S, PASSWORD_MAX_BYTES};

/// Keys with which an API user logs in.
pub struct Credentials {
    /// AssociationKey, as the client has sent it.
    pub association: String,
    /// AccessKey of the API user.
    pub access_key: String,
    /// SecretKey.
    pub secret_key: String,
}

impl Credentials {
    /// Returns the AssociationKey; `None` if it is malformed.
    #[must_use]
    pub fn association(&self) -> Option<AssociationId> {
        self.association.parse().ok()
    }
}

/// Client and login name of an attempt to log in.
pub(super) struct Attempt<'a> {
    /// Address of the client.
    pub(super) peer: IpAddr,
    /// Normalised login name, known or not. Failures are counted by it.
    pub(super) name: &'a str,
    /// Queue in which the hash waits.
    pub(super) queue: HashQueue,
}

/// New token, as clients receive it.
#[derive(Debug, Serialize)]
pub struct AccessToken {
    /// The token.
    pub token: String,
    /// Its lifetime in seconds.
    pub expires_in: u64,
}

/// Logs API users and accounts in. Shared by all shards.
pub struct Login {
    pub(super) registry: Arc<RegistryCache>,
    pub(super) secrets: Arc<SecretBox>,
    pub(super) pool: Arc<HashPool>,
    confirmed: Arc<Confirmed>,
    pub(super) directory_passwords: Arc<Confirmed<ConfirmedAccount>>,
    pub(super) directory_queue: DirectoryQueue,
    pub(super) new_hashes: Arc<NewHashes>,
    pub(super) throttle: Arc<LoginThrottle>,
    /// Activities of the node that wait for the history.
    pub activities: Arc<ActivityBuffer>,
    /// Activities of the groups of the process, which take the logins to their associations.
    pub(super) histories: Arc<LocalGroups<ActivityBuffer>>,
    pub(super) repeated: Arc<RepeatedLogins>,
    /// Logins whose time the registry does not have yet.
    pub recent_logins: Arc<RecentLogins>,
    lifetime_s: u64,
    /// Hash of a random password, checked for unknown names so that they take as long as wrong passwords.
    pub(super) decoy: String,
}

impl Login {
    /// Starts the threads that check passwords. `secrets` unseals the keys that sign tokens.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started or the system provides no random bytes.
    pub fn start(
        registry: Arc<RegistryCache>,
        secrets: Arc<SecretBox>,
        threads: usize,
        queue: usize,
        lifetime_s: u64,
    ) -> Result<Arc<Self>, String> {
        let pool = HashPool::start("login", threads, queue).map_err(|error| error.to_string())?;
        let decoy = credentials::hash(&credentials::random_text(16)?)?;
        Ok(Arc::new(Self {
            registry,
            secrets,
            pool: Arc::new(pool),
            confirmed: Arc::new(Confirmed::new()?),
            directory_passwords: Arc::new(Confirmed::new()?),
            directory_queue: DirectoryQueue::default(),
            new_hashes: Arc::default(),
            throttle: Arc::default(),
            activities: Arc::default(),
            histories: Arc::default(),
            repeated: Arc::default(),
            recent_logins: Arc::default(),
            lifetime_s,
            decoy,
        }))
    }

    /// Returns the logins of a group behind this front.
    ///
    /// They share threads, throttle and known passwords with it.
    #[must_use]
    pub fn for_group(&self, registry: Arc<RegistryCache>) -> Arc<Self> {
        Arc::new(Self {
            registry,
            secrets: Arc::clone(&self.secrets),
            pool: Arc::clone(&self.pool),
            confirmed: Arc::clone(&self.confirmed),
            directory_passwords: Arc::clone(&self.directory_passwords),
            directory_queue: DirectoryQueue::default(),
            new_hashes: Arc::clone(&self.new_hashes),
            throttle: Arc::clone(&self.throttle),
            activities: Arc::default(),
            histories: Arc::clone(&self.histories),
            repeated: Arc::clone(&self.repeated),
            recent_logins: Arc::clone(&self.recent_logins),
            lifetime_s: self.lifetime_s,
            decoy: self.decoy.clone(),
        })
    }

    /// Returns the table in which the groups of the process list their activities.
    #[must_use]
    pub fn histories(&self) -> &LocalGroups<ActivityBuffer> {
        &self.histories
    }

    /// Logs an API user in and returns a new token.
    ///
    /// # Errors
    ///
    /// If the credentials are wrong, too many logins have failed, or the node is cut off from the cluster.
    pub async fn login(&self, credentials: Credentials, peer: IpAddr) -> Result<AccessToken, Error> {
        self.registry.check_contact()?;
        let registry = self.registry.current();
        let association = credentials.association().unwrap_or_default();
        let user = registry.user(association, &credentials.access_key);
        let limits = self.registry.user_limits(association, None);
        // As for accounts, a client from another network learns nothing, and is not delayed later.
        let is_forbidden = user.is_some() && !limits.allows(peer);
        let user = user.filter(|_| !is_forbidden);
        let suffix = if is_forbidden { "/forbidden" } else { "" };
        let attempt = Attempt {
            peer,
            name: &format!("{association}/{}{suffix}", credentials.access_key),
            queue: HashQueue::Requests(Party::Association(association)),
        };
        let hash = user
            .map_or(credentials::NO_KEY_HASH, |user| &user.secret_hash)
            .to_owned();
        let is_right = self.check(attempt, credentials.secret_key, hash).await?;
        if is_forbidden {
            log_forbidden(association, &credentials.access_key, peer);
        }
        let user = user.filter(|_| is_right);
        let user = user.ok_or_else(|| Error::Unauthorized("the keys are not valid".to_owned()))?;
        let tenant = registry.association_state(association);
        if !user.is_active(clock::now_ms()) || !tenant.is_some_and(|tenant| tenant.association().enabled) {
            let detail = "the API user has expired, or it or its association is disabled";
            return Err(Error::Unauthorized(detail.to_owned()));
        }
        self.new_token(&registry, TokenOwner::User(user), None)
    }

    /// Returns a token for an account that has logged in.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if no key can sign it.
    pub fn account_token(&self, account: &AccountPrincipal) -> Result<AccessToken, Error> {
        let registry = self.registry.current();
        self.new_token(&registry, owner_of(&registry, account), account.app_password)
    }

    /// Returns a token for a person who has authenticated at a provider at a time, or else an unknown one.
    ///
    /// The provider may have relied on an old session of its own. Such a login is dated back until it is not fresh.
    ///
    /// # Errors
    ///
    /// Those of [`Login::account_rights`] and [`Login::renew`].
    pub fn provider_token(
        &self,
        account: &AccountPrincipal,
        authenticated_s: Option<u64>,
    ) -> Result<AccessToken, Error> {
        let mut principal = self.account_rights(account)?;
        // Twice the period, since the clock of another node may be behind.
        let stale_s = principal.login_s.saturating_sub(2 * FRESH_LOGIN_MAX_S);
        principal.login_s = authenticated_s.unwrap_or(0).clamp(stale_s, principal.login_s);
        self.renew(&principal)
    }

    /// Returns the rights of an account that sends its password with each request, instead of a token.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the registry has an invalid root or folder for it.
    pub fn account_rights(&self, account: &AccountPrincipal) -> Result<Principal, Error> {
        let registry = self.registry.current();
        let owner = owner_of(&registry, account);
        Ok(Principal {
            scopes: owner.scopes_of_login(account.app_password.is_some()),
            is_app_password: account.app_password.is_some(),
            app_password: account.app_password,
            owner_ends_s: owner.login_ends_s(account.app_password),
            ..Principal::of(owner, clock::now_s())?
        })
    }

    /// Returns a new token for the owner of a valid one.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidToken`] if the login is too old, [`Error::Unavailable`] if the node is cut off from the cluster.
    pub fn renew(&self, principal: &Principal) -> Result<AccessToken, Error> {
        self.registry.check_contact()?;
        let (registry, now_s) = (self.registry.current(), clock::now_s());
        if principal.login_ends_s() <= now_s {
            return Err(Error::InvalidToken("the login is too old: log in again"));
        }
        let renewed = jwt::renew(&registry, &self.secrets, principal, now_s, self.lifetime_s);
        let (token, expires_in) = renewed.map_err(Error::Internal)?;
        Ok(AccessToken { token, expires_in })
    }

    /// Returns a new token for a login whose own change of its account has ended all tokens.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidToken`] if somebody else has changed the account too, and those of [`Login::renew`].
    pub fn continue_login(&self, principal: &Principal) -> Result<AccessToken, Error> {
        let registry = self.registry.current();
        let name = (principal.access_key.as_str(), principal.account);
        let owner = TokenOwner::find(&registry, principal.association, name, principal.version + 1)?;
        self.renew(&Principal {
            scopes: owner.scopes_of_token(principal.is_app_password),
            version: owner.version(),
            ..principal.clone()
        })
    }

    /// Returns the lifetime of a token in seconds.
    #[must_use]
    pub fn token_lifetime_s(&self) -> u64 {
        self.lifetime_s
    }

    fn new_token(
        &self,
        registry: &Registry,
        owner: TokenOwner<'_>,
        app_password: Option<Uuid>,
    ) -> Result<AccessToken, Error> {
        let now_s = clock::now_s();
        let lifetime_s = self
            .lifetime_s
            .min(owner.login_ends_s(app_password).saturating_sub(now_s));
        let token = jwt::sign(registry, &self.secrets, (owner, app_password), now_s, lifetime_s);
        Ok(AccessToken {
            token: token.map_err(Error::Internal)?,
            expires_in: lifetime_s,
        })
    }

    /// Checks the password of a share link. `hash` is that of the right one.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] for another password, [`Error::TooManyRequests`] after too many of them.
    pub async fn share_password(
        &self,
        share: Uuid,
        password: String,
        hash: String,
        peer: IpAddr,
    ) -> Result<(), Error> {
        let attempt = Attempt {
            peer,
            name: &format!("share/{share}"),
            // Strangers with the link must not delay the logins of its association.
            queue: HashQueue::Requests(Party::Network(network(peer))),
        };
        if password.len() <= PASSWORD_MAX_BYTES && self.check(attempt, password, hash).await? {
            return Ok(());
        }
        Err(Error::Unauthorized("the password is not right".to_owned()))
    }

    /// Returns true if a secret matches a hash.
    ///
    /// A correct secret that needs no slow hash bypasses the login throttle: a SecretKey, which cannot be
    /// guessed, or a password that was verified recently for the same network.
    pub(super) async fn check(
        &self,
        attempt: Attempt<'_>,
        secret: String,
        hash: String,
    ) -> Result<bool, Error> {
        let is_fast = credentials::is_fast(&hash);
        if (is_fast && credentials::verify(&secret, &hash))
            || self.confirmed.contains(attempt.peer, &secret, &hash)
        {
            return Ok(true);
        }
        let guess = self.throttle.admit(attempt.peer, attempt.name).await?;
        if is_fast {
            guess.failed();
            return Ok(false);
        }
        let (confirmed, peer) = (Arc::clone(&self.confirmed), attempt.peer);
        // The job counts the result, or a client could guess for free by leaving during the hash.
        let verify = move || {
            // A login further ahead in the queue may have had the same password.
            let is_right = confirmed.contains(peer, &secret, &hash) || credentials::verify(&secret, &hash);
            if is_right {
                confirmed.insert(peer, &secret, &hash, ());
                guess.succeeded();
            } else {
                guess.failed();
            }
            is_right
        };
        self.pool.run(attempt.queue, verify).await
    }

    /// Returns the throttle for failed logins.
    #[must_use]
    pub fn throttle(&self) -> &Arc<LoginThrottle> {
        &self.throttle
    }

    /// Returns the public keys as JSON.
    ///
    /// # Errors
    ///
    /// If the keys cannot be serialised.
    pub fn jwks(&self) -> Result<Vec<u8>, Error> {
        jwt::jwks(&self.registry.current()).map_err(Error::Internal)
    }
}

/// Returns an account as the owner of a token, in the version that its login has checked.
///
/// The token of a newer version would outlive a change of the password that was meant to end it.
fn owner_of<'a>(registry: &Registry, account: &'a AccountPrincipal) -> TokenOwner<'a> {
    TokenOwner::of_account(registry, &account.checked)
}
