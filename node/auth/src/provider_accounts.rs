//! Logins of people whom a provider has confirmed.
//!
//! An account belongs to issuer and `sub`, and keeps its name. Providers reassign names, and a new name would change
//! the person's logins and `/home/{name}`.
//!
//! With single sign-on, the account has no second factor, because the provider checks that.
//!
//! An account stores the groups of its last login, so that a change of the rules applies without a login. It also
//! stores its text for `{name}`, so that a rename neither moves its directory nor frees it for a namesake.

use std::net::IpAddr;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Account, Registry, Resource};
use filegrid_tree::{AssociationId, Protocol};
use serde::Deserialize;

use super::account::{check_protocol, is_allowed};
use super::{AccountPrincipal, Login};

const HOUR_MS: i64 = 3_600_000;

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

impl Login {
    /// Logs in to the account of a person whom its provider has just confirmed.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] with a reason for the person.
    pub fn confirmed_person(
        &self,
        association: AssociationId,
        id: u64,
        client: IpAddr,
    ) -> Result<AccountPrincipal, Error> {
        let found = self.registry.current().lookup_id(association, id);
        let found = found.filter(|found| found.is_active(clock::now_ms()) && is_allowed(found, client));
        let detail = "your account is disabled, or may not be used from this network";
        let found = found.ok_or_else(|| Error::Unauthorized(detail.to_owned()))?;
        check_protocol(&found.account.restrictions, Protocol::Web)?;
        AccountPrincipal::of(&found, client)
    }
}
