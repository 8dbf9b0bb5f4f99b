//! Accounts in configurations.

use filegrid_auth::{Scope, is_inside};
use filegrid_base::error::Error;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{
    Account, AccountChange, AccountLogins, Edit, FOLDER_FIELD, Grant, LoginChange, Membership,
    MembershipChange, NewAccount, ObjectId, Registry, RegistryCommand, Row,
};
use filegrid_tree::AssociationId;
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};

use super::checks::{check_change, check_new};
use super::folders::{refuse_opening, refuse_redirection};
use super::membership::TakenPaths;
use super::request::{AccountRequest, PENDING_HASH};
use super::{CallerGuards, Creator, FileRightsJson, RestrictionsJson};
use crate::configurations::section::{Draft, Section, SectionContext, WantedObject, foreign_row};
use crate::request::field_names::field_names;
use crate::request::json;
use crate::resources::{Fields, write_fields};
use crate::response::to_json;
use crate::strip_root;

const PASSWORD: &str = "password";

/// Section `accounts`. The name of an account is its default `username`.
pub(crate) struct AccountSection;

impl Section for AccountSection {
    fn name(&self) -> &'static str {
        "accounts"
    }

    fn read_scope(&self) -> Scope {
        Scope::AccountGet
    }

    fn secret_fields(&self) -> &'static [&'static str] {
        &[PASSWORD]
    }

    fn new_id(&self, _: AssociationId, _: &str) -> ObjectId {
        ObjectId::NEW_ACCOUNT
    }

    fn find_namesake(
        &self,
        context: &SectionContext<'_>,
        registry: &Registry,
        name: &str,
        fields: &Fields,
    ) -> Option<ObjectId> {
        let username = fields
            .iter()
            .find(|(field, _)| field.eq_ignore_ascii_case("username"));
        let username = username.and_then(|(_, value)| value.as_str()).unwrap_or(name);
        let association = registry.association_state(context.principal.association)?;
        Some(ObjectId::Account(association.account_named(username)?.id))
    }

    fn describe(&self, row: &Row, prefix: &str) -> Result<Fields, Error> {
        let Row::Account(account) = row else {
            return Err(foreign_row());
        };
        let mut fields = write_fields(&json!({
            "username": account.username,
            "accessRights": account.access,
            "chroot": strip_root(prefix, &account.chroot),
            "rsaKey": account.rsa_key,
            "description": account.description,
            "enabled": account.enabled,
            "publishUnconfirmed": account.publish_unconfirmed,
        }))?;
        let show = |path: &str| is_inside(path, prefix).then(|| strip_root(prefix, path).to_owned());
        fields.extend(write_fields(&FileRightsJson::new(&account.file_rights, show))?);
        fields.extend(write_fields(&account.limits)?);
        fields.extend(write_fields(&RestrictionsJson::from(&account.restrictions))?);
        // Without defaults, which a tool that compares the response with its file would take for changes.
        let settings = AccountLogins {
            totp: None,
            identity: None,
            must_change_password: false,
            ..account.logins.clone()
        };
        fields.extend(write_fields(&super::LoginsJson::from(&settings))?);
        // A tool that compares an old account with its document must find no new field.
        fields.extend(write_fields(&super::ClientOptionsJson::of(account, Level::BASE))?);
        if let Some(membership) = &account.logins.membership {
            keep_overrides(&mut fields, membership);
        }
        Ok(fields)
    }

    fn draft<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        object: WantedObject<'a>,
    ) -> LocalBoxFuture<'a, Result<Draft, Error>> {
        Box::pin(async move { draft(context, object) })
    }

    fn deletion(&self, context: &SectionContext<'_>, old: &Row) -> Result<RegistryCommand, Error> {
        let Row::Account(account) = old else {
            return Err(foreign_row());
        };
        context.principal.require(Scope::AccountDelete)?;
        let (association, id) = (account.association, account.id);
        Ok(RegistryCommand::DeleteAccount { association, id })
    }

    fn check_change<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        _: &'a Registry,
        old: &'a Row,
        new: Option<&'a Row>,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (Row::Account(old), Some(Row::Account(new))) = (old, new) else {
                return Ok(());
            };
            refuse_opening(context.api, context.caller, old, &new.view()?)
        })
    }

    fn complete<'a>(
        &'a self,
        context: &'a SectionContext<'a>,
        draft: &'a mut Draft,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(Value::String(password)) = draft.credentials.remove(PASSWORD) else {
                return Ok(());
            };
            let hash = context
                .api
                .registrar
                .hash(context.principal.association, password)
                .await?;
            match &mut draft.command {
                RegistryCommand::CreateAccount { account, .. } => account.password_hash = Some(hash),
                RegistryCommand::UpdateAccount { change, .. } => change.password_hash = Edit::Set(hash),
                _ => return Err(foreign_row()),
            }
            Ok(())
        })
    }
}

/// Replaces the fields that follow an account's role by the role's name.
fn keep_overrides(fields: &mut Fields, Membership { role, overrides, .. }: &Membership) {
    for name in field_names::<Grant>() {
        let is_override = overrides.contains(if *name == "rights" { "accessRights" } else { *name });
        match *name {
            "chroot" => {}
            "folders" => {
                let is_own = |folder: &Value| {
                    let name = folder.get("name").and_then(Value::as_str).unwrap_or_default();
                    overrides.contains(&format!("{FOLDER_FIELD}{name}"))
                };
                if let Some(Value::Array(mut folders)) = fields.remove(*name) {
                    folders.retain(is_own);
                    fields.extend((!folders.is_empty()).then(|| ((*name).to_owned(), folders.into())));
                }
            }
            _ if !is_override => drop(fields.remove(*name)),
            "rights" => {}
            // Responses omit default values, but here a missing field would follow the role.
            _ => drop(fields.entry(*name).or_insert_with(|| default_of(name))),
        }
    }
    fields.insert("role".to_owned(), role.as_str().into());
}

/// Returns the value of a field in an account that has not set it.
fn default_of(field: &str) -> Value {
    match field {
        "allowSharing" | "allowPurging" => true.into(),
        "scopes" => "".into(),
        "protocols" | "allowedNames" | "deniedNames" | "allowedNetworks" => json!([]),
        _ if field.starts_with("max") || field.ends_with("PerSecond") => Value::Null,
        _ => false.into(),
    }
}

fn draft(context: &SectionContext<'_>, mut object: WantedObject<'_>) -> Result<Draft, Error> {
    let (principal, association) = (context.principal, context.principal.association);
    // Also without a change: otherwise a dry run would let a reader try passwords.
    principal.require(object.old.map_or(Scope::AccountCreate, |_| Scope::AccountUpdate))?;
    if object.has_new_secrets {
        object.fields.append(&mut object.secrets);
    }
    let mut request: AccountRequest = json::parse("the body", &mut to_json(&object.fields)?)?;
    request.username.get_or_insert_with(|| object.name.to_owned());
    check_new(principal, &mut request)?;
    if object.old.is_none() {
        request.await_invitation()?;
    }
    let mut credentials = Fields::new();
    let password_hash = match request.take_password(&context.api.registrar.current(), association)? {
        Edit::Set(password) => {
            credentials.insert(PASSWORD.to_owned(), password.into());
            Edit::Set(PENDING_HASH.to_owned())
        }
        other => other,
    };
    let trust_close_notify = request.trust_close_notify;
    let old = match object.old {
        None => None,
        Some(Row::Account(old)) => Some(old),
        Some(_) => return Err(foreign_row()),
    };
    let mut creator = Creator {
        caller: Some(principal),
        author: context.exchange.author(),
        taken: TakenPaths::new(object.planned, association),
    };
    let account = creator.plan(request, password_hash.clone(), old)?;
    let command = match old {
        None => RegistryCommand::CreateAccount { association, account },
        Some(old) => {
            let guards = CallerGuards::of(object.planned, principal)?;
            let change = AccountChange {
                // An old account keeps its trust unless the document has the field.
                trust_close_notify: trust_close_notify
                    .or(old.trust_close_notify.and(Some(account.trust_close_notify))),
                ..replacement(old, account, password_hash)
            };
            check_change((principal, &guards), old, &change)?;
            refuse_redirection(context.caller, (old, &change), &|_| false)?;
            RegistryCommand::UpdateAccount {
                association,
                id: old.id,
                change,
            }
        }
    };
    Ok(Draft {
        sets_secrets: object.has_new_secrets,
        credentials,
        ..command.into()
    })
}

/// Returns the change that gives an account all values of a new one.
fn replacement(old: &Account, account: NewAccount, password_hash: Edit) -> AccountChange {
    let email = Some(account.logins.email).filter(|new| *new != old.logins.email);
    // Otherwise each apply would repeat a duty that the owner has fulfilled.
    let must_change = account.logins.must_change_password && matches!(password_hash, Edit::Set(_));
    let membership = MembershipChange {
        old: old.logins.membership.as_deref().cloned(),
        new: account.logins.membership.map(|new| *new),
        role_revision: account.role_revision,
    };
    let has_role = membership.old.is_some() || membership.new.is_some();
    let rare = [
        has_role.then(|| LoginChange::Membership(Box::new(membership))),
        email.map(LoginChange::Email),
        must_change.then_some(LoginChange::MustChangePassword(true)),
    ];
    AccountChange {
        username: Some(account.username),
        access: Some(account.access),
        chroot: Some(account.chroot),
        password_hash,
        logins: [
            LoginChange::Scopes(account.logins.scopes),
            LoginChange::SelfService(account.logins.self_service),
            LoginChange::RequireTotp(account.logins.require_totp),
        ]
        .into_iter()
        .chain(rare.into_iter().flatten())
        .collect(),
        file_rights: account.file_rights.into(),
        restrictions: account.restrictions.into(),
        rsa_key: account.rsa_key.map_or(Edit::Clear, Edit::Set),
        description: Some(account.description),
        enabled: Some(account.enabled),
        publish_unconfirmed: Some(account.publish_unconfirmed),
        create_parents: Some(account.create_parents),
        allow_sha1: Some(account.allow_sha1),
        convert_ascii: Some(account.convert_ascii),
        trust_close_notify: None,
        limits: account.limits.into(),
    }
}
