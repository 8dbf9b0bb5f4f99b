//! Logins to accounts, which are used over FTP, FTPS, SFTP and SCP.

use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::client_network::network;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::Party;
use filegrid_common::credentials;
use filegrid_common::registry::{
    Account, AccountView, AppPassword, FoundAccount, Registry, Restrictions, Scopes,
};
use filegrid_tree::{AssociationId, Protocol, TreePath};
use uuid::Uuid;

use super::directory_login::LoginClient;
use super::hash_pool::HashQueue;
use super::login::{Attempt, Login};
use super::own_uploads::OwnUploads;
use super::principal::partial_view;
use super::provider_accounts::{has_left, keys_valid_until};
use crate::limits::PASSWORD_MAX_BYTES;

/// Account that is logged in, as it was when its session began.
#[derive(Debug, Clone)]
pub struct AccountPrincipal {
    /// Key of the association.
    pub association: AssociationId,
    /// `Id` of the account.
    pub id: u64,
    /// `Username` of the account.
    pub username: String,
    /// Directory that the account is limited to. It need not exist.
    pub root: TreePath,
    /// Scopes on files.
    pub scopes: Scopes,
    /// Folders and rights; `None` if the scopes alone describe the rights.
    pub view: Option<Arc<AccountView>>,
    /// True if the account may change something.
    pub may_write: bool,
    /// Uploads of the session, if they give the account rights that it lacks on other files.
    pub own_uploads: Option<Arc<OwnUploads>>,
    /// True if FTP uploads are published even if the client closes both connections at once.
    pub publish_unconfirmed: bool,
    /// True if uploads create their missing directories.
    pub create_parents: bool,
    /// True if SSH logins may sign with SHA-1, on nodes that accept old clients.
    pub allow_sha1: bool,
    /// True if FTP transfers in `TYPE A` convert line ends.
    pub convert_ascii: bool,
    /// True if `close_notify` alone ends an FTPS upload.
    pub trusts_close_notify: bool,
    /// Restrictions of the account, with the end of an app password. A change of them ends the session.
    pub restrictions: Restrictions,
    /// Address of the client, behind trusted proxies and relays too.
    pub client: IpAddr,
    /// ID of the app password, if the login was by one.
    pub(super) app_password: Option<Uuid>,
    /// Account as the login has checked it.
    pub(super) checked: Arc<Account>,
}

impl AccountPrincipal {
    pub(super) fn of(found: &FoundAccount, client: IpAddr) -> Result<Self, Error> {
        let account = &found.account;
        let root = TreePath::parse_chroot(&account.chroot)
            .map_err(|error| Error::Internal(format!("the registry has an invalid Chroot: {error}")))?;
        let (view, scopes) = (partial_view(account)?, account.file_scopes());
        Ok(Self {
            association: account.association,
            id: account.id,
            username: account.username.clone(),
            root,
            scopes,
            may_write: scopes.allow_changes(),
            own_uploads: OwnUploads::for_view(view.as_deref()),
            view,
            publish_unconfirmed: account.publish_unconfirmed,
            create_parents: account.create_parents,
            allow_sha1: account.allow_sha1,
            convert_ascii: account.convert_ascii,
            trusts_close_notify: account.trust_close_notify != Some(false),
            restrictions: account.restrictions.clone(),
            client,
            app_password: None,
            checked: Arc::clone(account),
        })
    }

    /// Returns true if the account has expired, which changes no registry.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        self.restrictions.expires_at.is_some() && self.restrictions.has_expired(clock::now_ms())
    }

    /// Returns true if a periodic check must end the session.
    ///
    /// `changed` is the registry if it has changed since the last check.
    #[must_use]
    pub fn must_end(&self, changed: Option<&Registry>) -> bool {
        self.has_expired() || changed.is_some_and(|registry| !self.is_current(registry))
    }

    /// Returns true if the account may still use its session.
    ///
    /// It is enabled, has not changed since the login, and may connect from the network of the client. If not, the
    /// session must end. Check this whenever
    /// [`RegistryCache::version`](super::RegistryCache::version) has changed, or the account has expired.
    #[must_use]
    pub fn is_current(&self, registry: &Registry) -> bool {
        let association = self.association;
        let (state, account) = (
            registry.association_state(association),
            registry.account(association, self.id),
        );
        let Some((state, account)) = state.zip(account) else {
            return false;
        };
        let association = state.association();
        account.is_active(clock::now_ms())
            && account.version == self.checked.version
            && !has_left(registry, account)
            && association.enabled
            && association.limits.allows(self.client)
            && account.limits.allows(self.client)
    }
}

impl Login {
    /// Logs in with a name, which [`Registry::lookup`] resolves to an account, and a password.
    ///
    /// An account with a second factor needs an app password here.
    ///
    /// # Errors
    ///
    /// - [`Error::Unauthorized`] for a disabled or expired account.
    /// - [`Error::Unauthorized`] for a wrong name, password, network or protocol (equally slow).
    /// - [`Error::TooManyRequests`] after too many failed logins.
    /// - [`Error::Unavailable`] if too many HTTP logins are waiting or the node is cut off from the cluster.
    pub async fn account(
        &self,
        login: &str,
        password: String,
        peer: IpAddr,
        protocol: Protocol,
    ) -> Result<AccountPrincipal, Error> {
        let (found, principal) = self.first_factor(login, password, peer, protocol).await?;
        if found.account.logins.totp.is_some() && principal.app_password.is_none() {
            let detail = "the account has a second factor: use an app password or a key";
            return Err(Error::Unauthorized(detail.to_owned()));
        }
        check_enrolled(&found.account).map(|()| principal)
    }

    /// Checks the password or an app password of an account.
    pub(super) async fn first_factor(
        &self,
        login: &str,
        password: String,
        peer: IpAddr,
        protocol: Protocol,
    ) -> Result<(FoundAccount, AccountPrincipal), Error> {
        let (found, principal) = self
            .check_password(login, password.clone(), peer, protocol)
            .await?;
        if principal.is_current(&self.registry.current()) {
            return Ok((found, principal));
        }
        // The account has changed during the hash, perhaps with its role. The password is in the cache by now.
        self.check_password(login, password, peer, protocol).await
    }

    async fn check_password(
        &self,
        login: &str,
        password: String,
        peer: IpAddr,
        protocol: Protocol,
    ) -> Result<(FoundAccount, AccountPrincipal), Error> {
        self.registry.check_contact()?;
        let registry = self.registry.current();
        // Unknown names are normalised too, or the throttle would reveal which accounts exist.
        let (association, username) = registry.parse_login(login);
        let mut name = match association {
            Some(association) => format!("account/{username}@{association}"),
            None => format!("account/{login}"),
        };
        let found = registry.lookup(login);
        // Local accounts and app passwords win, so an outage of the directory does not concern them.
        let is_local = found.as_ref().is_some_and(|FoundAccount { account, .. }| {
            account.logins.identity.is_none() || find_app_password(account, &password).is_some()
        });
        let directory = association
            .filter(|_| !is_local)
            .and_then(|key| registry.directory_of(key));
        if let Some(directory) = directory.filter(|directory| directory.enabled) {
            let client = LoginClient {
                address: peer,
                protocol,
            };
            let found = self.ask_directory(Arc::clone(directory), username, password, client);
            let found = Box::pin(found).await?.ok_or_else(wrong_password)?;
            return AccountPrincipal::of(&found, peer).map(|principal| (found, principal));
        }
        // A client from another network or with another protocol must learn nothing, so its account is unknown there.
        // Its attempts count under another name, or they would delay it after the operator has allowed them.
        let (found, forbidden) = match found {
            Some(found) if !is_allowed(&found, peer) || !found.account.restrictions.allows(protocol) => {
                (None, Some(found))
            }
            found => (found, None),
        };
        if forbidden.is_some() {
            name.push_str("/forbidden");
        }
        // Logins with unknown names must not fill the queue of the association that they name.
        let known = association.filter(|_| found.is_some());
        let party = known.map_or_else(|| Party::Network(network(peer)), Party::Association);
        let attempt = Attempt {
            peer,
            name: &name,
            queue: match protocol {
                Protocol::Ftp | Protocol::Ftps | Protocol::Sftp | Protocol::Scp => HashQueue::Sessions(party),
                Protocol::Api | Protocol::Web | Protocol::WebDav => HashQueue::Requests(party),
            },
        };
        let hash = found
            .as_ref()
            .and_then(|found| found.account.password_hash.clone());
        let hash = hash.unwrap_or_else(|| self.decoy.clone());
        let is_possible = password.len() <= PASSWORD_MAX_BYTES;
        let account = found
            .as_ref()
            .filter(|_| is_possible)
            .map(|found| &*found.account);
        let app_password = account
            .and_then(|account| find_app_password(account, &password))
            .cloned();
        let is_app_password = app_password.is_some();
        let imported = (credentials::is_imported(&hash) && !is_app_password).then(|| password.clone());
        let is_right = is_app_password || (is_possible && self.check(attempt, password, hash).await?);
        if let Some(forbidden) = &forbidden {
            log_refusal(&forbidden.account, peer, protocol);
        }
        let found = found.filter(|_| is_right).ok_or_else(wrong_password)?;
        if found.account.restrictions.has_expired(clock::now_ms()) {
            return Err(Error::Unauthorized("the account has expired".to_owned()));
        }
        if !found.is_active(clock::now_ms()) {
            let detail = "the account or its association is disabled";
            return Err(Error::Unauthorized(detail.to_owned()));
        }
        if let Some(password) = imported {
            self.hash_again(&found.account, password).await;
        }
        check_confirmed(&registry, &found.account)?;
        let mut principal = AccountPrincipal::of(&found, peer)?;
        if let Some(used) = app_password {
            self.recent_logins.note(&found.account, Some(&used));
            let ends = [principal.restrictions.expires_at, used.expires_at];
            principal.restrictions.expires_at = ends.into_iter().flatten().min();
            principal.app_password = Some(used.id);
        }
        Ok((found, principal))
    }

    /// Checks the password of an account that is logged in. Wrong ones count as failed logins.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] for another one, since the session goes on; [`Error::TooManyRequests`].
    pub async fn check_own_password(
        &self,
        account: &Account,
        password: String,
        peer: IpAddr,
    ) -> Result<(), Error> {
        let Some(hash) = account.password_hash.clone() else {
            let detail =
                "password: the account has none here; change it at your provider, or create an app password";
            return Err(Error::BadRequest(detail.to_owned()));
        };
        let attempt = Attempt {
            peer,
            name: &format!("account/{}@{}", account.username, account.association),
            queue: HashQueue::Requests(Party::Association(account.association)),
        };
        if password.len() <= PASSWORD_MAX_BYTES && self.check(attempt, password, hash).await? {
            return Ok(());
        }
        Err(Error::BadRequest("currentPassword: it is not right".to_owned()))
    }

    /// Logs in with a name and a public key in wire format (RFC 4253 §6.6).
    ///
    /// The caller must verify that the client has the private key; that may happen later. The error does not
    /// reveal if the name or the key is unknown.
    ///
    /// # Errors
    ///
    /// - [`Error::Unauthorized`] unless the account is enabled, has this key, and may connect from this network.
    /// - [`Error::Unavailable`] if the node is cut off from the cluster.
    pub fn account_with_key(
        &self,
        login: &str,
        blob: &[u8],
        peer: IpAddr,
    ) -> Result<AccountPrincipal, Error> {
        let find = |registry: &Registry| {
            registry
                .lookup(login)
                .filter(|found| found.account.accepts_key(blob))
        };
        self.admit_to_ssh(find, peer, "the name or the public key is not valid")
    }

    /// Logs in with a name and a certificate. `accepts` checks that for the account of the name.
    ///
    /// # Errors
    ///
    /// See [`Login::account_with_key`].
    pub fn account_with_certificate(
        &self,
        login: &str,
        accepts: impl FnOnce(&Account) -> bool,
        peer: IpAddr,
    ) -> Result<AccountPrincipal, Error> {
        let find = |registry: &Registry| registry.lookup(login).filter(|found| accepts(&found.account));
        self.admit_to_ssh(find, peer, "the name or the certificate is not valid")
    }

    /// Logs in by name alone, for clients that were authenticated by other means.
    ///
    /// # Errors
    ///
    /// - [`Error::Unauthorized`] unless the account exists, is enabled, and may connect from this network.
    /// - [`Error::Unavailable`] if the node is cut off from the cluster.
    pub fn account_by_name(&self, login: &str, peer: IpAddr) -> Result<AccountPrincipal, Error> {
        let refusal = format!("there is no account {login}, or it is disabled");
        self.admit_to_ssh(|registry| registry.lookup(login), peer, &refusal)
    }

    /// Logs in by account ID, for sessions that another node has authenticated and relays to this one.
    ///
    /// # Errors
    ///
    /// - [`Error::Unauthorized`] unless the account exists, is enabled, and may connect from this network.
    /// - [`Error::Unavailable`] if the node is cut off from the cluster.
    pub fn account_by_id(
        &self,
        association: AssociationId,
        id: u64,
        peer: IpAddr,
    ) -> Result<AccountPrincipal, Error> {
        let find = |registry: &Registry| registry.lookup_id(association, id);
        self.admit(find, peer, "there is no such account here, or it is disabled")
    }

    /// Works like [`Login::admit`] for an account that may use SFTP.
    fn admit_to_ssh(
        &self,
        find: impl FnOnce(&Registry) -> Option<FoundAccount>,
        peer: IpAddr,
        refusal: &str,
    ) -> Result<AccountPrincipal, Error> {
        let account = self.admit(find, peer, refusal)?;
        check_protocol(&account.restrictions, Protocol::Sftp).map(|()| account)
    }

    /// Logs in to the account that `find` returns, if it is enabled and may connect from this network.
    fn admit(
        &self,
        find: impl FnOnce(&Registry) -> Option<FoundAccount>,
        peer: IpAddr,
        refusal: &str,
    ) -> Result<AccountPrincipal, Error> {
        self.registry.check_contact()?;
        let registry = self.registry.current();
        match find(&registry).filter(|found| found.is_active(clock::now_ms())) {
            Some(found) if is_allowed(&found, peer) => {
                check_enrolled(&found.account)?;
                check_confirmed(&registry, &found.account)?;
                return AccountPrincipal::of(&found, peer);
            }
            Some(found) => log_forbidden(found.account.association, &found.account.username, peer),
            None => {}
        }
        Err(Error::Unauthorized(refusal.to_owned()))
    }

    /// Returns the registry, with which sessions check if their account is still valid.
    #[must_use]
    pub fn registry(&self) -> &Arc<super::RegistryCache> {
        &self.registry
    }
}

fn wrong_password() -> Error {
    Error::Unauthorized("the name or the password is not valid".to_owned())
}

fn find_app_password<'a>(account: &'a Account, password: &str) -> Option<&'a AppPassword> {
    let now_ms = clock::now_ms();
    account.logins.app_passwords.iter().find(|known| {
        known.expires_at.is_none_or(|at_ms| now_ms < at_ms) && credentials::verify(password, &known.hash)
    })
}

/// Checks that an account with these restrictions may use a protocol.
///
/// # Errors
///
/// [`Error::Unauthorized`], which names the protocol.
pub fn check_protocol(restrictions: &Restrictions, protocol: Protocol) -> Result<(), Error> {
    if restrictions.allows(protocol) {
        return Ok(());
    }
    let name = match protocol {
        Protocol::Ftp => "FTP without TLS",
        Protocol::Api | Protocol::Web => "the web client or the REST API",
        Protocol::Ftps | Protocol::Sftp | Protocol::Scp | Protocol::WebDav => protocol.name(),
    };
    Err(Error::Unauthorized(format!("the account may not use {name}")))
}

fn check_enrolled(account: &Account) -> Result<(), Error> {
    if account.logins.must_enrol() {
        let detail = "the account needs a second factor: log in with a browser, and set one up";
        return Err(Error::Unauthorized(detail.to_owned()));
    }
    Ok(())
}

/// Refuses the keys and app passwords of a person whom the provider has not confirmed for too long.
fn check_confirmed(registry: &Registry, account: &Account) -> Result<(), Error> {
    if keys_valid_until(registry, account).is_some_and(|until_ms| until_ms <= clock::now_ms()) {
        let detail = "keys and app passwords of this account have lapsed: log in with a browser";
        return Err(Error::Unauthorized(detail.to_owned()));
    }
    Ok(())
}

pub(super) fn is_allowed(found: &FoundAccount, client: IpAddr) -> bool {
    found.association.limits.allows(client) && found.account.limits.allows(client)
}

/// Logs that an account may not use the protocol or else the network of a client.
fn log_refusal(account: &Account, client: IpAddr, protocol: Protocol) {
    if account.restrictions.allows(protocol) {
        return log_forbidden(account.association, &account.username, client);
    }
    tracing::info!(
        user = account.username,
        association = %account.association,
        %client,
        protocol = protocol.name(),
        "login refused: the protocols of the account do not contain that of the client"
    );
}

/// Logs the reason of a refused login. The client gets the same error as for a wrong password or key.
pub(super) fn log_forbidden(association: AssociationId, name: &str, client: IpAddr) {
    tracing::info!(
        user = name,
        %association,
        %client,
        "login refused: allowedNetworks does not contain the address of the client"
    );
}
