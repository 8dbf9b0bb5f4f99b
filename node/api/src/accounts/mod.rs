//! `/ftpaccounts`: accounts, which log in over FTP, FTPS, SFTP and SCP.
//!
//! An API user with a root sees and creates only accounts below it. No account so has more files than its creator.

mod guards;
pub(crate) mod request;
mod restrictions;
mod section;
mod usage;

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::registry::{
    Access, Account, AccountChange, AccountLogins, Edit, Limits, LoginChange, ObjectId, Registry,
    RegistryCommand, RestrictionsChange, Scopes,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::{AssociationId, PathError, TreePath};
use serde::Serialize;
use uuid::Uuid;

use self::guards::{Guards, sets_credentials};
use self::request::{AccountRequest, create, missing_field};
use crate::request::body;
use crate::response::OK;
use crate::response::json_array::JsonArray;
use crate::{Api, require_all, root_prefix, sees_root, strip_root};

pub(crate) use self::restrictions::RestrictionsJson;
pub(crate) use self::section::AccountSection;

/// Account in a response, without its password.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AccountJson<'a> {
    id: u64,
    username: &'a str,
    access_rights: Access,
    chroot: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<&'a str>,
    enabled: bool,
    /// Shortest name that works for the login.
    login: String,
    /// Name of its configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_by: Option<String>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    details: Option<Details<'a>>,
    /// Only those that are set.
    #[serde(flatten)]
    limits: &'a Limits,
    #[serde(flatten)]
    restrictions: RestrictionsJson<'a>,
    #[serde(flatten)]
    logins: LoginsJson,
    #[serde(flatten)]
    client_options: ClientOptionsJson,
}

/// Options that adapt the server to the clients of an account, as far as they are on.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClientOptionsJson {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    create_parents: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    allow_sha1: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    convert_ascii: bool,
}

impl ClientOptionsJson {
    pub(crate) fn of(account: &Account) -> Self {
        Self {
            create_parents: account.create_parents,
            allow_sha1: account.allow_sha1,
            convert_ascii: account.convert_ascii,
        }
    }
}

/// Scopes and logins of an account in a response, as far as it has any.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoginsJson {
    #[serde(skip_serializing_if = "Option::is_none")]
    scopes: Option<Scopes>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    self_service: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    require_totp: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_totp: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<Uuid>,
}

impl From<&AccountLogins> for LoginsJson {
    fn from(logins: &AccountLogins) -> Self {
        Self {
            scopes: Some(logins.scopes).filter(|scopes| *scopes != Scopes::default()),
            self_service: logins.self_service,
            require_totp: logins.require_totp,
            has_totp: logins.totp.is_some(),
            provider: logins.identity.as_ref().map(|person| person.provider),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Details<'a> {
    association_key: AssociationId,
    rsa_key: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    publish_unconfirmed: bool,
}

impl Api {
    pub(super) async fn create_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let association = principal.association;
        let mut request: AccountRequest = body::read(exchange).await?;
        if let Some(access) = request.access_rights {
            check_rights(&principal, access, request.scopes)?;
        }
        request.chroot = parse_chroot(&principal, request.chroot)?;
        let password_hash = request.hash_password(&self.registrar, association).await?;
        let mut account = request.into_new(password_hash, &exchange.author())?;
        Guards::of_caller(&self.registrar.current(), &principal)?.pass_on(&mut account)?;
        let id = create(&self.registrar, association, account, exchange.author()).await?;
        let (account, prefix) = (self.visible_account(&principal, id)?, root_prefix(&principal));
        let created = AccountJson {
            description: None,
            ..describe(&self.registrar.current(), &prefix, &account)
        };
        self.json_of(exchange, &created).await
    }

    pub(super) async fn list_accounts(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let registry = self.registrar.current();
        let association = registry.association_state(principal.association);
        let accounts = association.into_iter().flat_map(|state| state.accounts());
        let prefix = root_prefix(&principal);
        let mut array = JsonArray::start(self, exchange).await?;
        let party = Party::Association(principal.association);
        let mut slice = Slice::begin(party).await;
        for account in accounts {
            if sees_root(&principal, &account.chroot) {
                array.push(&describe(&registry, &prefix, account));
            }
            if slice.is_over() {
                array.send_full_piece(exchange).await?;
                slice = Slice::begin(party).await;
            }
        }
        array.finish(exchange).await
    }

    pub(super) async fn get_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let id = account_id(exchange.parameter(0))?;
        let account = self.visible_account(&principal, id)?;
        let prefix = root_prefix(&principal);
        let found = AccountJson {
            details: Some(Details {
                association_key: account.association,
                rsa_key: account.rsa_key.as_deref(),
                publish_unconfirmed: account.publish_unconfirmed,
            }),
            ..describe(&self.registrar.current(), &prefix, &account)
        };
        self.json_of(exchange, &found).await
    }

    pub(super) async fn update_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let mut request: AccountRequest = body::read(exchange).await?;
        let id = request.id.ok_or_else(|| missing_field("Id"))?;
        let account = self.visible_account(&principal, id)?;
        // Null changes nothing here.
        request.password = request.password.filter(Option::is_some);
        request.rsa_key = request.rsa_key.filter(Option::is_some);
        if opens_files(&request, &account.logins) {
            let scopes = request.scopes.unwrap_or(account.logins.scopes);
            check_rights(
                &principal,
                request.access_rights.unwrap_or(account.access),
                Some(scopes),
            )?;
        }
        request.chroot = parse_chroot(&principal, request.chroot)?;
        let association = account.association;
        let password_hash = request.hash_password(&self.registrar, association).await?;
        let mut change = request.into_change(password_hash, &account.logins)?;
        let guards = Guards::of_caller(&self.registrar.current(), &principal)?;
        check_change((&principal, &guards), &account, &change)?;
        guards.pin(&account, &mut change);
        let command = RegistryCommand::UpdateAccount {
            association,
            id,
            change,
        };
        self.registrar.submit_by(exchange.author(), command).await?;
        self.json(exchange, 200, OK.to_vec()).await
    }

    pub(super) async fn delete_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let id = account_id(exchange.parameter(0))?;
        let association = self.visible_account(&principal, id)?.association;
        let command = RegistryCommand::DeleteAccount { association, id };
        self.registrar.submit_by(exchange.author(), command).await?;
        self.json(exchange, 200, OK.to_vec()).await
    }

    /// Returns an account, if the API user may see it.
    fn visible_account(&self, principal: &Principal, id: u64) -> Result<Arc<Account>, Error> {
        let registry = self.registrar.current();
        let account = registry.account(principal.association, id);
        account
            .filter(|account| sees_root(principal, &account.chroot))
            .cloned()
            .ok_or_else(|| Error::NotFound(format!("the FTP account {id} does not exist")))
    }
}

fn account_id(text: &str) -> Result<u64, Error> {
    text.parse()
        .map_err(|_| Error::BadRequest(format!("{text} is no Id: it is a number")))
}

/// Returns the path in the tree for the `Chroot` of a request, if it has one.
fn parse_chroot(principal: &Principal, text: Option<String>) -> Result<Option<String>, Error> {
    text.map(|text| parse_root(principal, "Chroot", &text))
        .transpose()
}

/// Returns the path in the tree for a root directory below that of the caller.
pub(crate) fn parse_root(principal: &Principal, field: &str, text: &str) -> Result<String, Error> {
    let refused = |error: PathError| Error::BadRequest(format!("{field}: {error}"));
    let path = TreePath::parse_chroot(text).map_err(refused)?;
    let joined = principal.root.join(&path).to_string();
    if joined.len() > PATH_MAX_BYTES {
        return Err(refused(PathError::TooLong));
    }
    Ok(joined)
}

/// Checks that the API user has the file scopes and management scopes that an account grants.
fn check_rights(principal: &Principal, access: Access, scopes: Option<Scopes>) -> Result<(), Error> {
    require_all(principal, access.file_scopes())?;
    principal.require_grantable(scopes.unwrap_or_default())
}

/// Checks that a change gives the caller neither the rights of the account, nor looser guards.
fn check_change(
    (caller, guards): (&Principal, &Guards),
    account: &Account,
    change: &AccountChange,
) -> Result<(), Error> {
    if sets_credentials(account, change) {
        // Also those that the same change removes: its owner may get them back, and the password would stay.
        check_rights(caller, account.access, Some(account.logins.scopes))?;
        if caller.account == Some(account.id) {
            caller.require_fresh_login()?;
        }
    }
    guards.check_change(account, change)
}

/// Returns true if a change may give somebody access to files.
///
/// That is any change but a new description or limit, disabling the account, or removing a password, a key or a
/// right. Other networks, restrictions and SHA-1 count: they may let somebody in who has the password or a key.
fn opens_files(request: &AccountRequest, old: &AccountLogins) -> bool {
    let opens = |change: &LoginChange| match change {
        LoginChange::Scopes(scopes) => scopes.and(old.scopes) != *scopes,
        other => *other != LoginChange::SelfService(false),
    };
    let sets = |text: &Option<Option<String>>| matches!(text, Some(Some(text)) if !text.is_empty());
    request.username.is_some()
        || request.access_rights.is_some()
        || request.chroot.is_some()
        || sets(&request.password)
        || sets(&request.rsa_key)
        || request.enabled == Some(true)
        || request.allow_sha1 == Some(true)
        || request.allowed_networks != Edit::Keep
        || request.restrictions() != RestrictionsChange::default()
        || request.login_changes(old).iter().any(opens)
}

fn describe<'a>(registry: &Registry, prefix: &str, account: &'a Account) -> AccountJson<'a> {
    AccountJson {
        id: account.id,
        username: &account.username,
        access_rights: account.access,
        chroot: strip_root(prefix, &account.chroot),
        description: Some(&account.description),
        enabled: account.enabled,
        login: registry.login_of(account.association, &account.username),
        managed_by: registry
            .manager_of(account.association, ObjectId::Account(account.id))
            .map(str::to_owned),
        details: None,
        limits: &account.limits,
        restrictions: (&account.restrictions).into(),
        logins: (&account.logins).into(),
        client_options: ClientOptionsJson::of(account),
    }
}
