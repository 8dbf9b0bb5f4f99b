//! Accounts of people whom a provider of single sign-on has confirmed.

use std::net::IpAddr;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{
    Access, Account, AccountChange, AccountLogins, Author, FoundAccount, Limits, LoginChange, NewAccount,
    ProviderIdentity, Registry, RegistryCommand, Resource, Restrictions, Scopes,
};
use filegrid_tree::Protocol;
use serde::Deserialize;

use super::account::{check_protocol, is_allowed};
use super::{AccountPrincipal, RegistryWriter, is_inside};

const HOUR_MS: i64 = 3_600_000;

/// Rights that the rules of a provider give a person.
#[derive(Debug, Clone)]
pub struct PersonRights {
    /// Permission on files.
    pub access: Access,
    /// Root directory in the tree of the association.
    pub chroot: String,
    /// True if the root is meant for this person alone.
    pub is_personal: bool,
    /// Management scopes.
    pub scopes: Scopes,
}

/// Person whose ID token is valid.
#[derive(Debug, Clone, Copy)]
pub struct SignedOnPerson<'a> {
    /// Provider that has confirmed the person.
    pub provider: &'a Resource,
    /// `iss` of the token.
    pub issuer: &'a str,
    /// `sub` of the token.
    pub subject: &'a str,
    /// `Username` of a new account. An account keeps its name when the claim changes.
    pub name: &'a str,
    /// Address of the client.
    pub address: IpAddr,
    /// Reason to show if no rule matches.
    pub refusal: &'a str,
}

/// Returns true for an account that its provider has refused, or whose provider is disabled or deleted.
pub(super) fn has_left(registry: &Registry, account: &Account) -> bool {
    account.logins.identity.as_ref().is_some_and(|identity| {
        let provider = registry.resource(account.association, identity.provider);
        identity.confirmed_at.is_none() || !provider.is_some_and(|provider| provider.enabled)
    })
}

/// Returns the time from which keys and app passwords are refused; `None` for a local account.
#[must_use]
pub fn keys_valid_until(registry: &Registry, account: &Account) -> Option<i64> {
    let identity = account.logins.identity.as_ref()?;
    let provider = registry.resource(account.association, identity.provider);
    let days = provider
        .filter(|provider| provider.enabled)
        .map(|provider| recheck_days(provider));
    let confirmed = identity.confirmed_at.zip(days.filter(|days| *days > 0));
    Some(confirmed.map_or(0, |(at_ms, days)| at_ms + days * 24 * HOUR_MS))
}

fn recheck_days(provider: &Resource) -> i64 {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Settings {
        recheck_days: u16,
    }
    serde_json::from_str(&provider.settings).map_or(0, |settings: Settings| settings.recheck_days.into())
}

impl SignedOnPerson<'_> {
    fn account(&self, registry: &Registry) -> Option<Arc<Account>> {
        let mut accounts = registry.association_state(self.provider.association)?.accounts();
        let is_same = |known: &ProviderIdentity| known.subject == self.subject && known.issuer == self.issuer;
        let found = accounts.find(|account| account.logins.identity.as_deref().is_some_and(is_same));
        found.cloned()
    }

    /// Returns true if a directory is the root of an account with another name.
    fn is_root_taken(&self, registry: &Registry, name: &str, chroot: &str) -> bool {
        let state = registry.association_state(self.provider.association);
        let mut accounts = state.into_iter().flat_map(|state| state.accounts());
        accounts.any(|account| account.chroot == chroot && account.username != name)
    }

    fn new_account(&self, rights: PersonRights, now_ms: i64) -> RegistryCommand {
        let identity = ProviderIdentity {
            provider: self.provider.id,
            issuer: self.issuer.to_owned(),
            subject: self.subject.to_owned(),
            confirmed_at: Some(now_ms),
        };
        let account = NewAccount {
            username: self.name.to_owned(),
            access: rights.access,
            chroot: rights.chroot,
            password_hash: None,
            rsa_key: None,
            description: String::new(),
            enabled: true,
            publish_unconfirmed: false,
            create_parents: false,
            allow_sha1: false,
            convert_ascii: false,
            restrictions: Restrictions::default(),
            created_at: Some(now_ms),
            created_by: Some(self.provider.created_by.clone()),
            limits: Limits::default(),
            logins: AccountLogins {
                scopes: rights.scopes,
                identity: Some(Box::new(identity)),
                ..AccountLogins::default()
            },
        };
        let association = self.provider.association;
        RegistryCommand::CreateAccount { association, account }
    }

    /// Returns the change that a login causes; `None` if the account is up to date.
    fn change(&self, account: &Account, rights: PersonRights, now_ms: i64) -> Option<AccountChange> {
        // Noting each login would be a write of the cluster. This loses at most 1/24 of the period.
        let since_ms = now_ms - recheck_days(self.provider).max(1) * HOUR_MS;
        let is_noted = self.is_of_provider(account) && confirmed_at(account) >= Some(since_ms);
        let known = (account.access, &account.chroot, account.logins.scopes);
        let is_same = known == (rights.access, &rights.chroot, rights.scopes);
        (!is_noted || !is_same).then(|| AccountChange {
            access: Some(rights.access),
            chroot: Some(rights.chroot),
            logins: vec![
                LoginChange::Scopes(rights.scopes),
                LoginChange::Confirm(self.provider.id, Some(now_ms)),
            ],
            ..AccountChange::default()
        })
    }

    fn is_of_provider(&self, account: &Account) -> bool {
        account.logins.identity.as_ref().map(|identity| identity.provider) == Some(self.provider.id)
    }
}

fn confirmed_at(account: &Account) -> Option<i64> {
    account.logins.identity.as_ref()?.confirmed_at
}

impl RegistryWriter {
    /// Creates or updates the account of a person, and logs it in.
    ///
    /// `rights_of` applies the rules to a `Username`. If none matches, the person loses keys, app passwords and
    /// sessions at once.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] with a reason for the person, and those of [`RegistryWriter::submit`].
    pub async fn sign_on(
        &self,
        person: &SignedOnPerson<'_>,
        rights_of: impl FnOnce(&str) -> Result<Option<PersonRights>, Error>,
    ) -> Result<AccountPrincipal, Error> {
        self.registry().check_contact()?;
        let (association, now_ms) = (person.provider.association, clock::now_ms());
        let refused = |detail: &str| Error::Unauthorized(detail.to_owned());
        let author = Author {
            address: Some(person.address.to_canonical()),
            ..Author::of_kind("system", now_ms)
        };
        let update = |id, change| RegistryCommand::UpdateAccount {
            association,
            id,
            change,
        };
        let old = person.account(&self.current());
        let is_foreign =
            |old: &Account| !person.is_of_provider(old) && !is_inside(&old.chroot, &person.provider.root);
        if old.as_deref().is_some_and(is_foreign) {
            return Err(refused(
                "your account belongs to another provider; log in with that one",
            ));
        }
        let name = old.as_ref().map_or(person.name, |old| &old.username);
        let Some(rights) = rights_of(name)? else {
            if let Some(old) = old.filter(|old| person.is_of_provider(old) && confirmed_at(old).is_some()) {
                let change = LoginChange::Confirm(person.provider.id, None).into();
                self.submit_by(author, update(old.id, change)).await?;
            }
            return Err(refused(person.refusal));
        };
        // A renamed account frees its name, but its files are still in the directory of that name.
        let is_new_root = old.as_ref().is_none_or(|old| old.chroot != rights.chroot);
        if rights.is_personal && is_new_root && person.is_root_taken(&self.current(), name, &rights.chroot) {
            return Err(refused(
                "your directory belongs to another person; ask your administrator to move it, and to change \
                 the Chroot of that person's account",
            ));
        }
        let command = match &old {
            None => Some(person.new_account(rights, now_ms)),
            Some(old) => person
                .change(old, rights, now_ms)
                .map(|change| update(old.id, change)),
        };
        if let Some(command) = command {
            match self.submit_by(author, command).await {
                // Another login of the same person may have created the account.
                Err(Error::Conflict(_)) if person.account(&self.current()).is_some() => {}
                Err(Error::Conflict(detail) | Error::BadRequest(detail)) => {
                    return Err(refused(&format!(
                        "cannot create your account: {detail}; ask your administrator"
                    )));
                }
                other => other.map(drop)?,
            }
        }
        let registry = self.current();
        let found = registry
            .association_state(association)
            .zip(person.account(&registry));
        let found = found.map(|(state, account)| FoundAccount {
            association: Arc::clone(state.association()),
            account,
        });
        let found = found.filter(|found| found.is_active(now_ms) && is_allowed(found, person.address));
        let found =
            found.ok_or_else(|| refused("your account is disabled, or may not be used from this network"))?;
        check_protocol(&found.account.restrictions, Protocol::Web)?;
        AccountPrincipal::of(&found, person.address)
    }
}
