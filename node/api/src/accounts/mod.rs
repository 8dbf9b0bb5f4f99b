//! `/ftpaccounts`: accounts, which log in over FTP, FTPS, SFTP and SCP.
//!
//! An API user with a root sees and creates only accounts below it. No account so has more files than its creator.

mod app_passwords;
mod binding;
mod checks;
mod folders;
mod guards;
pub(crate) mod import;
pub(crate) mod invitations;
pub(crate) mod membership;
pub(crate) mod request;
mod restrictions;
mod search;
mod section;
mod usage;

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{
    Access, Account, AccountLogins, Limits, ObjectId, Registry, RegistryCommand, Scopes,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::{AssociationId, PathError, TreePath};
use serde::Serialize;
use uuid::Uuid;

use self::checks::{check_change, check_new};
use self::invitations::OpenInvitationJson;
use self::membership::{MembershipJson, RoleChange, TakenPaths};
use self::request::{AccountRequest, create, missing_field};
use crate::control::require_control;
use crate::dependents::{is_preview, stopped_by};
use crate::request::body;
use crate::response::OK;
use crate::response::json_array::JsonArray;
use crate::{Api, shown_root};

pub(crate) use self::checks::{Creator, opens_files};
pub(crate) use self::folders::FileRightsJson;
pub(crate) use self::guards::CallerGuards;
pub(crate) use self::restrictions::RestrictionsJson;
pub(crate) use self::search::SEARCH_QUERY;
pub(crate) use self::section::AccountSection;

/// Account in a response, without its password.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AccountJson<'a> {
    id: u64,
    username: &'a str,
    access_rights: Access,
    chroot: String,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    membership: Option<MembershipJson<'a>>,
    #[serde(flatten)]
    file_rights: FileRightsJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_login_at: Option<i64>,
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
    #[serde(skip_serializing_if = "Option::is_none")]
    invitation: Option<OpenInvitationJson>,
    #[serde(flatten)]
    client_options: ClientOptionsJson,
    /// Hints about patterns that are probably not meant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Response to the change of an account.
#[derive(Serialize)]
struct AccountChangedJson {
    rslt: &'static str,
    /// Hints about patterns that are probably not meant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    trust_close_notify: bool,
}

impl ClientOptionsJson {
    /// Returns the options as the nodes of a cluster version know them.
    pub(crate) fn of(account: &Account, version: Level) -> Self {
        Self {
            create_parents: account.create_parents,
            allow_sha1: account.allow_sha1,
            convert_ascii: account.convert_ascii,
            trust_close_notify: account.trust_close_notify.unwrap_or(version >= Level::V0_6),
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    closed_by_provider: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    email: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    must_change_password: bool,
}

impl From<&AccountLogins> for LoginsJson {
    fn from(logins: &AccountLogins) -> Self {
        Self {
            scopes: Some(logins.scopes).filter(|scopes| *scopes != Scopes::default()),
            self_service: logins.self_service,
            require_totp: logins.require_totp,
            has_totp: logins.totp.is_some(),
            email: logins.email.clone(),
            must_change_password: logins.must_change_password,
            provider: logins.identity.as_ref().map(|person| person.provider),
            closed_by_provider: (logins.identity.as_ref())
                .is_some_and(|person| person.confirmed_at.is_none() && person.granted.is_some()),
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
        check_new(&principal, &mut request)?;
        request.await_invitation()?;
        let password_hash = request.hash_password(&self.registrar, association).await?;
        let before = self.registrar.current();
        let mut creator = Creator {
            caller: Some(&principal),
            author: exchange.author(),
            taken: TakenPaths::new(&before, association),
        };
        let account = creator.plan(request, password_hash, None)?;
        let id = create(&self.registrar, association, account, exchange.author()).await?;
        let (folders, files) = (self.admin.folder_creator(), exchange.files()?);
        folders
            .create_since(&before, (association, id), Some(&files))
            .await;
        let account = self.visible_account(&principal, id)?;
        let created = AccountJson {
            description: None,
            ..describe(&self.registrar.current(), &principal, &account)
        };
        self.json_of(exchange, &created).await
    }

    pub(super) async fn list_accounts(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let registry = self.registrar.current();
        let accounts = registry.accounts_of(principal.association);
        let mut array = JsonArray::start(self, exchange).await?;
        let party = Party::Association(principal.association);
        let mut slice = Slice::begin(party).await;
        for account in accounts {
            if shown_root(&principal, &account.chroot).is_some() {
                array.push(&describe(&registry, &principal, account));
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
        let found = AccountJson {
            details: Some(Details {
                association_key: account.association,
                rsa_key: account.rsa_key.as_deref(),
                publish_unconfirmed: account.publish_unconfirmed,
            }),
            ..describe(&self.registrar.current(), &principal, &account)
        };
        self.json_of(exchange, &found).await
    }

    pub(super) async fn update_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let mut request: AccountRequest = body::read(exchange).await?;
        let id = if is_preview(exchange) {
            account_id(exchange.parameter(0))?
        } else {
            request.id.ok_or_else(|| missing_field("Id"))?
        };
        let account = self.controlled_account(&principal, id)?;
        // Null changes nothing here.
        request.password = request.password.filter(Option::is_some);
        request.rsa_key = request.rsa_key.filter(Option::is_some);
        request.resolve_paths(&principal)?;
        let association = account.association;
        let binding = self.binding(&principal, &account, &mut request)?;
        let password_hash = request.hash_password(&self.registrar, association).await?;
        // An edit of its role may have changed the account during the hash.
        let account = self.controlled_account(&principal, id)?;
        let role = RoleChange::of(&self.registrar.current(), &account, &mut request)?;
        let mut change = request.into_change(password_hash, &account.logins)?;
        // With a role, its next editor gives the account further rights.
        let is_opening = opens_files(&change, &account.logins) || matches!(role, RoleChange::Joins(_));
        role.expand(&account, &mut change);
        if let Some(binding) = binding {
            binding.add_to(&mut change);
        }
        self.check_update(&principal, &account, &mut change, is_opening)?;
        role.settle(&account, &mut change);
        let command = RegistryCommand::UpdateAccount {
            association,
            id,
            change,
        };
        if is_preview(exchange) {
            let stopped = stopped_by(&self.registrar, Some(&principal), association, &[command])?;
            return self.json_of(exchange, &stopped).await;
        }
        let before = self.registrar.current();
        self.registrar.submit_by(exchange.author(), command).await?;
        let (folders, files) = (self.admin.folder_creator(), exchange.files()?);
        folders
            .create_since(&before, (association, id), Some(&files))
            .await;
        let changed = self.registrar.current().account(association, id).cloned();
        let warnings = changed
            .as_deref()
            .map(crate::pattern_warnings::of_account)
            .unwrap_or_default();
        self.json_of(exchange, &AccountChangedJson { rslt: "OK", warnings })
            .await
    }

    pub(super) async fn delete_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let id = account_id(exchange.parameter(0))?;
        let account = self.controlled_account(&principal, id)?;
        CallerGuards::of(&self.registrar.current(), &principal)?.check_release(&account)?;
        let association = account.association;
        let command = RegistryCommand::DeleteAccount { association, id };
        self.registrar.submit_by(exchange.author(), command).await?;
        self.json(exchange, 200, OK.to_vec()).await
    }

    /// Returns an account, if the caller may see it and has its rights in the caller's folders.
    pub(crate) fn controlled_account(&self, principal: &Principal, id: u64) -> Result<Arc<Account>, Error> {
        let account = self.visible_account(principal, id)?;
        require_control(principal, &account.view()?, account.logins.scopes)?;
        Ok(account)
    }

    /// Returns an account, if the API user may see it.
    pub(crate) fn visible_account(&self, principal: &Principal, id: u64) -> Result<Arc<Account>, Error> {
        let registry = self.registrar.current();
        let account = registry.account(principal.association, id);
        account
            .filter(|account| shown_root(principal, &account.chroot).is_some())
            .cloned()
            .ok_or_else(|| Error::NotFound(format!("the FTP account {id} does not exist")))
    }
}

/// Returns true if a request may remove a folder of the caller, or open a restricted directory.
///
/// Only the home node knows what that folder covers, and where that directory is.
pub(crate) fn needs_tree(exchange: &mut Exchange, registry: &Registry, caller: &Principal) -> bool {
    let state = registry.association_state(caller.association);
    let has_restrictions = state.is_some_and(|state| state.has_restricted_paths());
    let covers = caller
        .view
        .as_ref()
        .is_some_and(|view| view.covered_paths().next().is_some());
    let is_change = exchange.head().method() == "PATCH"
        || (is_preview(exchange) && exchange.head().path().ends_with("/dependents"));
    (covers || has_restrictions) && is_change && exchange.log().operation == "accounts"
}

pub(crate) fn account_id(text: &str) -> Result<u64, Error> {
    text.parse()
        .map_err(|_| Error::BadRequest(format!("{text} is no Id: it is a number")))
}

/// Returns the path in the tree for a root directory below that of the caller.
pub(crate) fn parse_root(principal: &Principal, field: &str, text: &str) -> Result<String, Error> {
    let refused = |error: PathError| Error::BadRequest(format!("{field}: {error}"));
    let path = TreePath::parse_chroot(text).map_err(refused)?;
    let hidden = || {
        Error::BadRequest(format!(
            "{field}: a folder of yours shows this directory; use the name of the folder"
        ))
    };
    let joined = principal.locate(&path).ok_or_else(hidden)?.to_string();
    if joined.len() > PATH_MAX_BYTES {
        return Err(refused(PathError::TooLong));
    }
    Ok(joined)
}

fn describe<'a>(registry: &Registry, caller: &Principal, account: &'a Account) -> AccountJson<'a> {
    AccountJson {
        id: account.id,
        username: &account.username,
        access_rights: account.access,
        chroot: shown_root(caller, &account.chroot).unwrap_or_default(),
        file_rights: FileRightsJson::new(&account.file_rights, |path| shown_root(caller, path)),
        membership: MembershipJson::of(account),
        last_login_at: account.last_login_at,
        invitation: OpenInvitationJson::of(account, Some(caller)),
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
        client_options: ClientOptionsJson::of(account, registry.cluster_version()),
        warnings: crate::pattern_warnings::of_account(account),
    }
}
