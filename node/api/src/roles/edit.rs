//! Edit of a role: parses it, and checks that its editor could make each resulting change directly.

use filegrid_auth::{Principal, Scope};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_common::limits::DESCRIPTION_MAX_BYTES;
use filegrid_common::registry::{
    Access, Account, Grant, Registry, RegistryCommand, Resource, ResourceKind, Role,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::accounts::membership::TakenPaths;
use crate::accounts::{CallerGuards, opens_files};
use crate::control::require_whole_tree;
use crate::grants::Grants;
use crate::jobs::description_of;
use crate::limits::ROLE_NAME_MAX_BYTES;
use crate::request::field_names::{field_names, normalize};
use crate::request::json::parse_exactly;
use crate::resources::{
    Fields, acting_settings, check_rules, merge, read_fields, update_command, write_fields,
};
use crate::{Api, internal};

/// Stands for the name of any account in the checks of a role itself.
const SAMPLE_NAME: &str = "name";

/// Fields of a request besides those of the grant.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
struct Header {
    name: String,
    #[serde(default)]
    description: String,
    id: Option<IgnoredAny>,
    built_in: Option<IgnoredAny>,
    accounts: Option<IgnoredAny>,
    managed_by: Option<IgnoredAny>,
}

/// Checked edit.
pub(super) struct RoleEdit {
    /// Stores the role, unless it has changed meanwhile.
    pub(super) command: RegistryCommand,
    /// Number of the role's accounts whose values change.
    pub(super) changed_accounts: usize,
}

/// Returns the access right that responses show, also for a grant of single rights.
pub(super) fn shown_access(grant: &Grant) -> Option<Access> {
    grant.access_rights.or(grant.rights.map(Access::from))
}

/// Returns a role after a request, in which a missing field keeps its `old` value and null removes it.
pub(super) fn parse_role(old: Option<&Role>, mut request: Vec<u8>) -> Result<Role, Error> {
    normalize::<Header>(&mut request);
    normalize::<Grant>(&mut request);
    let request: Fields = parse_exactly("the body", &request)?;
    let mut fields = old.map(write_fields).transpose()?.unwrap_or_default();
    // As in an account, a new access right replaces single rights, which would otherwise hide it.
    let access = old.and_then(|old| shown_access(&old.grant));
    let is_new = |value: &Value| Access::deserialize(value).ok() != access;
    if request.get("accessRights").is_some_and(is_new) && !request.contains_key("rights") {
        fields.remove("rights");
    }
    merge(&mut fields, request);
    let names = field_names::<Header>().iter();
    let Header {
        name, description, ..
    } = read_fields(names.filter_map(|name| fields.remove_entry(*name)).collect())?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !(1..=ROLE_NAME_MAX_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(Error::BadRequest(format!(
            "name: expected 1 to {ROLE_NAME_MAX_BYTES} of a-z, A-Z, 0-9, - and _"
        )));
    }
    if old.is_some_and(|old| old.name != name) {
        return Err(Error::BadRequest(
            "name: a role keeps its name; create another role".to_owned(),
        ));
    }
    if description.len() > DESCRIPTION_MAX_BYTES || description.contains(char::is_control) {
        return Err(Error::BadRequest(format!(
            "description: expected at most {DESCRIPTION_MAX_BYTES} bytes on one line"
        )));
    }
    let grant: Grant = read_fields(fields)?;
    if !grant.has_root_rights() {
        return Err(Error::BadRequest(
            "the body: missing field `accessRights`".to_owned(),
        ));
    }
    grant.check("/{name}").map_err(Error::BadRequest)?;
    Ok(Role {
        name,
        description,
        grant,
        revision: old.map_or(0, |old| old.revision),
    })
}

/// Returns the removed folders in which the rights on the root allow more than the folder did.
pub(super) fn opened_folders(old: &Role, new: &Role) -> Result<Vec<String>, Error> {
    let after = new.values_for(SAMPLE_NAME)?;
    let on_root = after.file_rights.on_root(after.access);
    let is_removed = |name: &str| after.file_rights.folders.iter().all(|folder| folder.name != name);
    let folders = old.values_for(SAMPLE_NAME)?.file_rights.folders.into_iter();
    let opened = folders.filter(|folder| {
        folder.path.is_none() && is_removed(&folder.name) && !folder.rights.contains(on_root)
    });
    Ok(opened.map(|folder| folder.name).collect())
}

/// Checks that a caller may change roles, and has all that this one gives.
fn require_editor(caller: &Principal, role: &Role) -> Result<(), Error> {
    caller.require(Scope::AccountUpdate)?;
    require_whole_tree(caller, "a role applies in the whole association")?;
    caller.require_grantable(role.grant.all_scopes())
}

/// Returns the command that deletes a role. A built-in one then has its first values again.
pub(super) fn deletion(caller: &Principal, role: &Role) -> Result<RegistryCommand, Error> {
    require_editor(caller, role)?;
    if role.revision == 0 {
        return Err(Error::Conflict(format!(
            "cannot delete the role {}: it is built in",
            role.name
        )));
    }
    if let Some(first) = Role::built_in(&role.name) {
        require_editor(caller, &first)?;
    }
    Ok(RegistryCommand::DeleteResource {
        association: caller.association,
        id: Role::id_of(caller.association, &role.name),
    })
}

/// Returns the command that stores a role.
fn storing(caller: &Principal, registry: &Registry, role: &Role) -> Result<RegistryCommand, Error> {
    let id = Role::id_of(caller.association, &role.name);
    let settings = serde_json::to_string(role).map_err(internal)?;
    if let Some(old) = registry.resource(caller.association, id) {
        return Ok(update_command(
            old,
            Resource {
                settings,
                ..Resource::clone(old)
            },
        ));
    }
    let resource = Resource {
        association: caller.association,
        id,
        kind: ResourceKind::Role,
        settings,
        sealed: String::new(),
        uses: Vec::new(),
        enabled: true,
        disabled_reason: String::new(),
        root: "/".to_owned(),
        created_by: caller.creator_name(),
        account: None,
        created_at: clock::now_ms(),
        revision: 1,
    };
    Ok(RegistryCommand::CreateResource { resource })
}

/// Adds the account or provider for which an edit is refused to the error.
fn concerning(object: &str, error: Error) -> Error {
    let facts = error.facts();
    let extended = match error.plain() {
        Error::BadRequest(detail) => Error::BadRequest(format!("{detail} (for {object})")),
        Error::Forbidden(detail) => Error::Forbidden(format!("{detail} (for {object})")),
        Error::Conflict(detail) => Error::Conflict(format!("{detail} (for {object})")),
        _ => return error,
    };
    match facts {
        Some(facts) => extended.with(facts),
        None => extended,
    }
}

impl Api {
    /// Checks a new or changed role, with each account and rule that follows it.
    pub(super) async fn plan_role(
        &self,
        caller: &Principal,
        registry: &Registry,
        role: &Role,
    ) -> Result<RoleEdit, Error> {
        require_editor(caller, role)?;
        let association = caller.association;
        let old = registry.role(association, &role.name);
        let old = old.map(|old| old.values_for(SAMPLE_NAME)).transpose()?;
        CallerGuards::of(registry, caller)?.check_role(old.as_ref(), &role.values_for(SAMPLE_NAME)?)?;
        let command = storing(caller, registry, role)?;
        let mut planned = registry.clone();
        planned.apply(&command)?;
        for provider in registry.resources_of(association, ResourceKind::Provider) {
            let object = format!("the provider {}", description_of(provider));
            check_provider(caller, registry, &planned, provider)
                .map_err(|error| concerning(&object, error))?;
        }
        let stored = planned.role(association, &role.name);
        let stored = stored.ok_or_else(|| Error::Internal("a stored role cannot be read".to_owned()))?;
        let mut taken = TakenPaths::new(&planned, association);
        let grants = Grants::of(&planned, association)?;
        let mut changed_accounts = 0;
        let mut slice = Slice::first();
        for account in planned.accounts_of(association) {
            slice.renew(Party::Association(association)).await;
            if account.role() == Some(&role.name) {
                let checked = self.check_member(caller, &mut taken, &stored, account);
                let object = |error| concerning(&format!("the account {}", account.username), error);
                changed_accounts += usize::from(checked.map_err(object)?);
            } else if grants.role_of(account) == Some(&role.name) {
                changed_accounts += usize::from(grants.correction(account).is_some());
            }
        }
        Ok(RoleEdit {
            command,
            changed_accounts,
        })
    }

    /// Checks the change of one account as a request of the editor. Returns true if the account changes.
    fn check_member(
        &self,
        caller: &Principal,
        taken: &mut TakenPaths<'_>,
        role: &Role,
        account: &Account,
    ) -> Result<bool, Error> {
        let Some(membership) = &account.logins.membership else {
            return Ok(false);
        };
        let Some(mut change) = role.correction(account)? else {
            return Ok(false);
        };
        taken.claim(role, membership, None, Some(account))?;
        let is_opening = opens_files(&change, &account.logins);
        self.check_update(caller, account, &mut change, is_opening)?;
        taken.registry.resolve(&RegistryCommand::UpdateAccount {
            association: account.association,
            id: account.id,
            change,
        })?;
        Ok(true)
    }
}

/// Checks the rules that a role changes as an edit of their provider.
fn check_provider(
    caller: &Principal,
    registry: &Registry,
    planned: &Registry,
    provider: &Resource,
) -> Result<(), Error> {
    let old = acting_settings(registry, provider)?;
    let new = acting_settings(planned, provider)?;
    if old == new {
        return Ok(());
    }
    new.check_fields(false)?;
    caller.require_grantable(new.needed_scopes())?;
    check_rules(registry, caller, Some(&old), &new)
}
