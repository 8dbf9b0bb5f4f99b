//! `/admin/associations/KEY/accounts`: accounts for FTP, FTPS, SFTP and SCP.
//!
//! Associations manage their accounts through `/ftpaccounts`, with the same rules.

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::page::Page;
use filegrid_common::imported_hash;
use filegrid_common::registry::{
    Access, Account, Edit, IssuerId, ObjectId, Registry, RegistryCommand, RegistryError,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::Serialize;

use super::usage::{LimitsJson, UsageJson};
use super::{Admin, association_key, find_association};
use crate::accounts::invitations::{OpenInvitationJson, invite, withdraw};
use crate::accounts::membership::{MembershipJson, RoleChange, TakenPaths};
use crate::accounts::request::{AccountRequest, create};
use crate::accounts::{ClientOptionsJson, Creator, FileRightsJson, LoginsJson, RestrictionsJson};
use crate::connection::ConnectionJson;
use crate::dependents::{is_preview, stopped_by};
use crate::limits::ACCOUNTS_PAGE_COUNT;
use crate::request::pages::PageRequest;
use crate::request::{body, query};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AccountJson<'a> {
    id: u64,
    username: &'a str,
    /// Shortest name that works for the login.
    login: String,
    access_rights: Access,
    chroot: &'a str,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    membership: Option<MembershipJson<'a>>,
    #[serde(flatten)]
    file_rights: FileRightsJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_login_at: Option<i64>,
    has_password: bool,
    has_key: bool,
    description: &'a str,
    enabled: bool,
    #[serde(flatten)]
    limits: LimitsJson<'a>,
    /// `None` if another node has the files, until that node has replied.
    usage: Option<UsageJson>,
    /// Time in Unix milliseconds; `None` if it was not stored yet.
    created_at: Option<i64>,
    /// AccessKey of an API user, or name of an operator; `None` if it was not stored yet.
    created_by: Option<&'a str>,
    /// Name of its configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    managed_by: Option<String>,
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
    /// Fields that lists omit.
    #[serde(flatten)]
    details: Option<Details<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Details<'a> {
    rsa_key: Option<&'a str>,
    publish_unconfirmed: bool,
}

impl Admin {
    /// Lists the accounts of an association, or the one with the `username` of the query.
    pub(super) async fn list_accounts(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let wanted = query::values(exchange.head(), "username")?.into_iter().next();
        let registry = self.registrar.current();
        let association = find_association(&registry, key)?;
        let request = match wanted {
            None => PageRequest::parse(exchange.head())?,
            Some(_) => PageRequest::default(),
        };
        let after = request.after::<u64>()?;
        let accounts = association.accounts();
        let accounts = accounts.filter(|account| after.is_none_or(|after| account.id > after));
        let accounts = accounts.filter(|account| {
            wanted
                .as_ref()
                .is_none_or(|username| account.username == *username)
        });
        let accounts = accounts.map(|account| describe(&registry, account));
        let mut page = request.page(accounts, |account| account.id.to_string());
        let party = Party::Association(key);
        let mut slice = Slice::begin(party).await;
        for account in &mut page.items {
            slice.renew(party).await;
            account.usage = self.usage(key, Some((account.id, account.chroot)));
        }
        self.reply_with_home_fields(exchange, &page, [key], &["usage"])
            .await
    }

    /// Lists the first accounts of all associations whose name contains the text of the query, in any case.
    pub(super) async fn find_accounts(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let text = query::last(exchange.head(), "match")?
            .unwrap_or_default()
            .to_lowercase();
        // People paste whole logins.
        let (registry, mut found) = (self.registrar.current(), Vec::new());
        let (_, wanted) = registry.parse_login(text.trim());
        let party = Party::Association(AssociationId::NIL);
        let mut slice = Slice::begin(party).await;
        for account in registry.associations().flat_map(|state| state.accounts()) {
            slice.renew(party).await;
            if account.username.to_lowercase().contains(wanted) {
                found.push(serde_json::json!({
                    "associationKey": account.association,
                    "id": account.id,
                    "username": account.username,
                    "login": registry.login_of(account.association, &account.username),
                    "enabled": account.enabled,
                    "description": account.description,
                }));
            }
            if found.len() == ACCOUNTS_PAGE_COUNT {
                break;
            }
        }
        self.json_of(exchange, &Page::whole(found)).await
    }

    pub(super) async fn describe_connection(&self, exchange: &mut Exchange) -> Result<(), Error> {
        find_association(&self.registrar.current(), association_key(exchange)?)?;
        let connection = ConnectionJson::for_operator(exchange, &self.settings);
        self.json_of(exchange, &connection).await
    }

    pub(super) async fn get_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, id) = account_key(exchange)?;
        self.reply_account(exchange, 200, association, id).await
    }

    pub(super) async fn create_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        let mut request: AccountRequest = body::read(exchange).await?;
        request.await_invitation()?;
        let imported = request.password_hash.take().filter(|hash| !hash.is_empty());
        let hashed = request.hash_password(&self.registrar, association).await?;
        let password_hash = match (hashed, imported) {
            (hashed, None) => hashed,
            (Edit::Keep | Edit::Clear, Some(hash)) => {
                let checked = imported_hash::check(&hash);
                checked.map_err(|reason| Error::BadRequest(format!("passwordHash: {reason}")))?;
                Edit::Set(hash)
            }
            (Edit::Set(_), Some(_)) => {
                let detail = "password and passwordHash exclude each other";
                return Err(Error::BadRequest(detail.to_owned()));
            }
        };
        let before = self.registrar.current();
        let mut creator = Creator {
            caller: None,
            author: exchange.author(),
            taken: TakenPaths::new(&before, association),
        };
        let account = creator.plan(request, password_hash, None)?;
        let id = create(&self.registrar, association, account, exchange.author()).await?;
        self.folder_creator()
            .create_since(&before, (association, id), None)
            .await;
        self.reply_account(exchange, 201, association, id).await
    }

    pub(super) async fn update_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, id) = account_key(exchange)?;
        let mut request: AccountRequest = body::read(exchange).await?;
        let password_hash = request.hash_password(&self.registrar, association).await?;
        let registry = self.registrar.current();
        find_association(&registry, association)?;
        let missing = || RegistryError::NotFound(format!("the FTP account {id}"));
        let account = registry.account(association, id).ok_or_else(missing)?;
        let role = RoleChange::of(&registry, account, &mut request)?;
        let mut change = request.into_change(password_hash, &account.logins)?;
        role.expand(account, &mut change);
        role.settle(account, &mut change);
        let update = RegistryCommand::UpdateAccount {
            association,
            id,
            change,
        };
        if is_preview(exchange) {
            let stopped = stopped_by(&self.registrar, None, association, &[update])?;
            return self.json_of(exchange, &stopped).await;
        }
        let before = self.registrar.current();
        self.registrar.submit_by(exchange.author(), update).await?;
        self.folder_creator()
            .create_since(&before, (association, id), None)
            .await;
        self.reply_account(exchange, 200, association, id).await
    }

    pub(super) async fn invite_to_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let ((association, id), request) = (account_key(exchange)?, body::read(exchange).await?);
        let account = self.registrar.current().account(association, id).cloned();
        let account = account.ok_or_else(|| Error::NotFound(format!("the account {id} does not exist")))?;
        let author = exchange.author();
        let issuer = IssuerId::Operator(author.name.clone());
        let connection = ConnectionJson::for_operator(exchange, &self.settings);
        let caller = (author, issuer, &connection);
        let invitation = invite(
            (&self.registrar, &self.engines.webhooks),
            caller,
            account,
            request,
        )
        .await?;
        self.object(exchange, 201, &invitation).await
    }

    pub(super) async fn withdraw_invitation(&self, exchange: &mut Exchange) -> Result<(), Error> {
        withdraw(&self.registrar, exchange.author(), account_key(exchange)?).await?;
        self.no_content(exchange).await
    }

    pub(super) async fn delete_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, id) = account_key(exchange)?;
        self.registrar
            .submit_by(
                exchange.author(),
                RegistryCommand::DeleteAccount { association, id },
            )
            .await?;
        self.no_content(exchange).await
    }

    async fn reply_account(
        &self,
        exchange: &mut Exchange,
        status: u16,
        association: AssociationId,
        id: u64,
    ) -> Result<(), Error> {
        let registry = self.registrar.current();
        let account = registry.account(association, id);
        let account = account.ok_or_else(|| Error::NotFound(format!("the account {id} does not exist")))?;
        let details = Details {
            rsa_key: account.rsa_key.as_deref(),
            publish_unconfirmed: account.publish_unconfirmed,
        };
        let described = AccountJson {
            usage: self.usage(association, Some((id, &account.chroot))),
            details: Some(details),
            ..describe(&registry, account)
        };
        if status == 201 {
            return self.object(exchange, status, &described).await;
        }
        self.reply_with_home_fields(exchange, &described, [association], &["usage"])
            .await
    }
}

/// Returns the key of the association and the ID of the account in the path of a request.
fn account_key(exchange: &Exchange) -> Result<(AssociationId, u64), Error> {
    let id = exchange.parameter(1);
    let number = id.parse();
    let number =
        number.map_err(|_| Error::BadRequest(format!("{id} is no ID of an account: it is a number")))?;
    Ok((association_key(exchange)?, number))
}

fn describe<'a>(registry: &Registry, account: &'a Account) -> AccountJson<'a> {
    AccountJson {
        id: account.id,
        username: &account.username,
        login: registry.login_of(account.association, &account.username),
        access_rights: account.access,
        chroot: &account.chroot,
        membership: MembershipJson::of(account),
        file_rights: FileRightsJson::new(&account.file_rights, |path| Some(path.to_owned())),
        last_login_at: account.last_login_at,
        invitation: OpenInvitationJson::of(account, None),
        has_password: account.password_hash.is_some(),
        has_key: account.rsa_key.is_some(),
        description: &account.description,
        enabled: account.enabled,
        limits: (&account.limits).into(),
        restrictions: (&account.restrictions).into(),
        logins: (&account.logins).into(),
        client_options: ClientOptionsJson::of(account, registry.cluster_version()),
        warnings: crate::pattern_warnings::of_account(account),
        usage: None,
        created_at: account.created_at,
        created_by: account.created_by.as_deref(),
        managed_by: registry
            .manager_of(account.association, ObjectId::Account(account.id))
            .map(str::to_owned),
        details: None,
    }
}
