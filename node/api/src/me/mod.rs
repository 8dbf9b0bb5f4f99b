//! `/me`: the caller's own account, and the changes that its owner may make.

pub(crate) mod app_passwords;
mod totp;

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, Scope, Scopes, keys_valid_until};
use filegrid_base::error::Error;
use filegrid_common::registry::{
    Access, Account, AccountChange, Edit, LoginChange, Registry, RegistryCommand, Row, RowChange, SshKey,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Api;
use crate::accounts::invitations::own_password_length;
use crate::accounts::request::{check_length, check_password, edit_of_keys};
use crate::accounts::{CallerGuards, FileRightsJson};
use crate::connection::ConnectionJson;
use crate::login::{require_tls, session};
use crate::request::body;
use crate::resources::BrandSettings;
use crate::router::{GET, Route, RouteRules};

/// Caller, with all that a page needs before it shows anything.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MeJson<'a> {
    /// Value for `Filegrid-Account`.
    id: String,
    kind: &'static str,
    name: &'a str,
    login: Option<String>,
    association_key: AssociationId,
    scopes: Scopes,
    access_rights: Option<Access>,
    /// Rights on the root, and the folders without their paths; only for an account that has them.
    #[serde(flatten)]
    file_rights: Option<FileRightsJson>,
    /// Changes whenever the caller's paths lead to other files, or its rights on them change.
    view_id: String,
    must_change_password: bool,
    min_password_length: usize,
    /// 0 if a deletion is final.
    bin_days: u32,
    brand: BrandSettings,
    connection: ConnectionJson,
    cluster_version: String,
    has_mail_server: bool,
    /// True if the association or the account has `maxBytes`.
    has_quota: bool,
    installation: Option<InstallationJson>,
    idempotency_keys: bool,
    allow_sharing: bool,
    allow_purging: bool,
    self_service: bool,
    has_password: bool,
    /// Without the lines of authorities, which only an administrator changes.
    rsa_key: Option<String>,
    has_totp: bool,
    require_totp: bool,
    must_enrol: bool,
    provider: Option<Uuid>,
    /// True if the person logs in on the pages of the provider, and not with a password.
    single_sign_on: bool,
    keys_valid_until: Option<i64>,
}

/// Facts for the administrator of the only association, who most likely operates the server too.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InstallationJson {
    console_url: Option<String>,
    has_backup: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct UpdateRequest {
    #[serde(default, deserialize_with = "body::nullable")]
    rsa_key: Option<Option<String>>,
    #[serde(default)]
    password: Option<String>,
    #[serde(default)]
    current_password: Option<String>,
}

/// Part of an account that its owner changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Password,
    /// Keys and app passwords.
    Credentials,
    SecondFactor,
}

/// Returns the routes. Every node has the registry.
pub(crate) fn routes() -> Vec<Route<Api>> {
    let rules = RouteRules::managing("me", &[]).local();
    vec![
        rules.user(GET, "/me", async |api: &Api, exchange, principal| {
            api.describe_me(exchange, &principal).await
        }),
        rules.user("PATCH", "/me", Api::update_me),
        rules.user(GET, "/me/passwords", Api::list_app_passwords),
        rules.user("POST", "/me/passwords", Api::create_app_password),
        rules.user("DELETE", "/me/passwords/{id}", Api::delete_app_password),
        rules.user("POST", "/me/totp", Api::begin_enrolment),
        rules.user("POST", "/me/totp/confirm", Api::confirm_enrolment),
        rules.user("DELETE", "/me/totp", Api::delete_second_factor),
    ]
}

impl Api {
    async fn describe_me(&self, exchange: &mut Exchange, principal: &Principal) -> Result<(), Error> {
        let (registry, association) = (self.registrar.current(), principal.association);
        let account = principal.account.and_then(|id| registry.account(association, id));
        let limits = self
            .registrar
            .registry()
            .user_limits(association, principal.account);
        let logins = account.map(|account| account.logins.clone()).unwrap_or_default();
        let own_keys: Vec<_> = account
            .iter()
            .flat_map(|account| key_lines(account, false))
            .collect();
        let rights = account.map(|account| (account.access, &account.file_rights));
        let view = serde_json::json!([principal.page_id(), principal.root.as_str(), rights]);
        let guards = CallerGuards::of(&registry, principal)?;
        let me = MeJson {
            id: principal.page_id(),
            kind: principal.actor().kind(),
            name: &principal.access_key,
            login: account.map(|account| registry.login_of(association, &account.username)),
            association_key: association,
            scopes: principal.scopes,
            access_rights: account.map(|account| account.access),
            file_rights: account.map(|account| FileRightsJson::for_owner(&account.file_rights)),
            view_id: self.registrar.secrets().keyed_digest("view", &view.to_string())?,
            must_change_password: logins.must_change_password,
            min_password_length: own_password_length(&registry, association),
            bin_days: limits.bin.days,
            brand: BrandSettings::of(&registry, association),
            connection: ConnectionJson::at(self.base_url(exchange)?, &self.settings),
            cluster_version: registry.cluster_version().to_string(),
            has_mail_server: self.engines.webhooks.has_mail_server(),
            has_quota: (limits.account.iter().chain([&limits.association]))
                .any(|one| one.max_bytes.is_some()),
            installation: self.describe_installation(&registry, principal),
            idempotency_keys: self.honours_keys(exchange, principal).await,
            allow_sharing: !guards.restrictions().forbids_sharing,
            allow_purging: !guards.restrictions().forbids_purging,
            self_service: logins.self_service || logins.identity.is_some(),
            has_password: account.is_some_and(|account| account.password_hash.is_some()),
            rsa_key: (!own_keys.is_empty()).then(|| own_keys.join("\n")),
            has_totp: logins.totp.is_some(),
            require_totp: logins.require_totp,
            must_enrol: logins.must_enrol(),
            provider: logins.identity.as_ref().map(|person| person.provider),
            single_sign_on: logins.has_single_sign_on(),
            keys_valid_until: account.and_then(|account| keys_valid_until(&registry, account)),
        };
        self.json_of(exchange, &me).await
    }

    fn describe_installation(&self, registry: &Registry, principal: &Principal) -> Option<InstallationJson> {
        let is_administrator = principal.require(Scope::AccountCreate).is_ok() && principal.has_whole_tree();
        let ports = self.settings.ports.get();
        (is_administrator && registry.associations().len() == 1).then(|| InstallationJson {
            console_url: ports.and_then(|ports| ports.console_url.clone()),
            has_backup: registry.protecting_targets().next().is_some(),
        })
    }

    async fn update_me(&self, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
        let request: UpdateRequest = body::read(exchange).await?;
        let subject = if request.rsa_key.is_some() {
            Subject::Credentials
        } else {
            Subject::Password
        };
        let account = self.changeable_account(exchange, &principal, subject)?;
        let mut change = AccountChange {
            rsa_key: with_authorities(&account, edit_of_keys(request.rsa_key)?)?,
            ..AccountChange::default()
        };
        if let Some(password) = request.password {
            check_password(&password)?;
            check_length(
                "password",
                &password,
                own_password_length(&self.registrar.current(), account.association),
            )?;
            if account.logins.must_change_password && request.current_password.as_ref() == Some(&password) {
                return Err(Error::BadRequest(
                    "password: choose another one than the present one".to_owned(),
                ));
            }
            let (current, client) = (
                request.current_password.unwrap_or_default(),
                exchange.client().ip(),
            );
            self.login.check_own_password(&account, current, client).await?;
            change.password_hash = Edit::Set(self.registrar.hash(account.association, password).await?);
        }
        self.change_own_account(exchange, &principal, change).await?;
        self.describe_me(exchange, &principal).await
    }

    /// Returns the account of the caller, if its owner manages this part of it.
    fn own_account(&self, principal: &Principal, subject: Subject) -> Result<Arc<Account>, Error> {
        let registry = self.registrar.current();
        let account = principal
            .account
            .and_then(|id| registry.account(principal.association, id));
        let refused = |detail: &str| Error::Forbidden(detail.to_owned());
        let account =
            account.ok_or_else(|| refused("this needs the login of an account, not of an API user"))?;
        let logins = &account.logins;
        match subject {
            Subject::Password | Subject::Credentials if logins.must_enrol() => {
                Err(refused("set up a second factor first"))
            }
            Subject::Password if logins.must_change_password => Ok(Arc::clone(account)),
            Subject::Credentials if logins.must_change_password => {
                Err(refused("choose a new password first"))
            }
            Subject::SecondFactor if logins.has_single_sign_on() => {
                Err(refused("the provider of the account checks its second factor"))
            }
            Subject::SecondFactor if logins.require_totp => Ok(Arc::clone(account)),
            _ if logins.self_service || logins.identity.is_some() => Ok(Arc::clone(account)),
            _ => Err(refused("the account has no selfService; ask your administrator")),
        }
    }

    /// Works like [`Self::own_account`] for a change, which needs TLS and a recent login.
    fn changeable_account(
        &self,
        exchange: &Exchange,
        principal: &Principal,
        subject: Subject,
    ) -> Result<Arc<Account>, Error> {
        require_tls(exchange)?;
        let account = self.own_account(principal, subject)?;
        principal.require_fresh_login().map(|()| account)
    }

    /// Submits a change. If that ends the logins of the account, the session that has sent it continues.
    async fn change_own_account(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
        mut change: AccountChange,
    ) -> Result<(), Error> {
        change
            .logins
            .insert(0, LoginChange::ExpectVersion(principal.version()));
        let (association, id) = (principal.association, principal.account.unwrap_or_default());
        let command = RegistryCommand::UpdateAccount {
            association,
            id,
            change,
        };
        // Otherwise the next version may be that of an administrator's change, which must end this session too.
        let rows = self.registrar.current().resolve(&command)?.rows;
        let ends_logins = rows
            .iter()
            .any(|row| matches!(row, RowChange::Put(Row::Account(new)) if new.version > principal.version()));
        self.registrar.submit_by(exchange.author(), command).await?;
        if ends_logins
            && session::has_session(exchange.head())
            && let Ok(token) = self.login.continue_login(principal)
        {
            session::set_session(exchange, &token);
        }
        Ok(())
    }
}

/// Returns the lines of an account with authorities, or those with keys.
fn key_lines(account: &Account, are_authorities: bool) -> impl Iterator<Item = &str> {
    let lines = account.rsa_key.iter().flat_map(|keys| keys.lines());
    lines.filter(move |line| SshKey::authority_in(line).is_some() == are_authorities)
}

/// Returns the change that replaces the keys of an account, and keeps its authorities.
fn with_authorities(account: &Account, keys: Edit) -> Result<Edit, Error> {
    let keys = match &keys {
        Edit::Keep => return Ok(Edit::Keep),
        Edit::Clear => "",
        Edit::Set(keys) => keys,
    };
    if keys.lines().any(|line| SshKey::authority_in(line).is_some()) {
        return Err(Error::BadRequest(
            "rsaKey: only an administrator can add a cert-authority".to_owned(),
        ));
    }
    let lines: Vec<_> = key_lines(account, true).chain(keys.lines()).collect();
    Ok(if lines.is_empty() {
        Edit::Clear
    } else {
        Edit::Set(lines.join("\n"))
    })
}
