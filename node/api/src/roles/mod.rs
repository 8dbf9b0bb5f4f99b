//! `/roles`: the rights, limits and options that accounts share.
//!
//! The registry stores a role as a resource. Its routes differ from those of other resources: they address it by name,
//! list the built-in roles that are not stored, and show roles to managers of any root.

mod edit;
mod section;

use std::collections::HashMap;
use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::page::Page;
use filegrid_common::registry::{FileRights, ObjectId, Registry, Role};
use filegrid_dav::limits::REQUEST_BODY_MAX_BYTES;
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde_json::json;

use self::edit::{deletion, opened_folders, parse_role};
use crate::accounts::FileRightsJson;
use crate::admin::{Admin, association_key, find_association};
use crate::dependents::is_preview;
use crate::grants::{Grants, stopped_by_grant};
use crate::request::body;
use crate::resources::{Fields, write_fields};
use crate::router::{GET, Route, RouteRules};
use crate::{Api, shown_root};

pub(crate) use self::section::RoleSection;

/// Scopes of which a reader needs one: whoever sees an account's role may learn what it means.
const READ_SCOPES: &[Scope] = &[
    Scope::AccountList,
    Scope::AccountGet,
    Scope::AccountCreate,
    Scope::AccountUpdate,
];

/// Returns the routes. Only the home node knows which directories an edit would open.
pub(crate) fn routes() -> Vec<Route<Api>> {
    let reads = RouteRules::managing("roles", READ_SCOPES).local();
    let changes = RouteRules::managing("roles", &[Scope::AccountUpdate]);
    vec![
        reads.user(GET, "/roles", list),
        changes.user("POST", "/roles", create),
        reads.user(GET, "/roles/{name}", get),
        changes.user("PATCH", "/roles/{name}", update),
        changes.user("DELETE", "/roles/{name}", delete),
        changes.user("POST", "/roles/{name}/dependents", update),
    ]
}

/// Returns the role in the path of a request.
fn find(registry: &Registry, association: AssociationId, exchange: &Exchange) -> Result<Role, Error> {
    let name = exchange.parameter(0);
    let missing = || Error::NotFound(format!("the role {name} does not exist"));
    registry.role(association, name).ok_or_else(missing)
}

/// Returns roles as a caller sees them. `None` is the operator.
async fn describe(
    registry: &Registry,
    association: AssociationId,
    caller: Option<&Principal>,
    roles: &[Role],
) -> Result<Vec<Fields>, Error> {
    let show = |path: &str| caller.map_or_else(|| Some(path.to_owned()), |caller| shown_root(caller, path));
    let grants = Grants::of(registry, association)?;
    let mut counts = HashMap::<&str, usize>::new();
    let mut slice = Slice::first();
    for account in registry.accounts_of(association) {
        slice.renew(Party::Association(association)).await;
        if let Some(role) = grants
            .role_of(account)
            .filter(|_| show(&account.chroot).is_some())
        {
            *counts.entry(role).or_default() += 1;
        }
    }
    let describe = |role: &Role| {
        let id = Role::id_of(association, &role.name);
        let mut fields = write_fields(role)?;
        let rights = FileRights {
            rights: role.grant.rights,
            folders: role.grant.folders.clone(),
        };
        fields.extend(write_fields(&FileRightsJson::new(&rights, show))?);
        fields.extend(write_fields(&json!({
            "id": id,
            "accessRights": edit::shown_access(&role.grant),
            "builtIn": Role::built_in(&role.name).is_some(),
            "accounts": counts.get(role.name.as_str()).unwrap_or(&0),
        }))?);
        let manager = registry.manager_of(association, ObjectId::Resource(id));
        fields.extend(manager.map(|name| ("managedBy".to_owned(), name.into())));
        Ok(fields)
    };
    roles.iter().map(describe).collect()
}

/// Returns the present state of one role.
async fn describe_one(api: &Api, caller: &Principal, name: &str) -> Result<Option<Fields>, Error> {
    let registry = api.registrar.current();
    let role = Vec::from_iter(registry.role(caller.association, name));
    Ok(describe(&registry, caller.association, Some(caller), &role)
        .await?
        .pop())
}

async fn list(api: &Api, exchange: &mut Exchange, caller: Rc<Principal>) -> Result<(), Error> {
    let registry = api.registrar.current();
    let roles = registry.roles(caller.association);
    let described = describe(&registry, caller.association, Some(&caller), &roles).await?;
    api.json_of(exchange, &Page::whole(described)).await
}

async fn get(api: &Api, exchange: &mut Exchange, caller: Rc<Principal>) -> Result<(), Error> {
    let role = find(&api.registrar.current(), caller.association, exchange)?;
    let described = describe_one(api, &caller, &role.name).await?;
    api.json_of(exchange, &described).await
}

async fn create(api: &Api, exchange: &mut Exchange, caller: Rc<Principal>) -> Result<(), Error> {
    let role = parse_role(None, body::read_object(exchange, REQUEST_BODY_MAX_BYTES).await?)?;
    let registry = api.registrar.current();
    if registry.role(caller.association, &role.name).is_some() {
        return Err(Error::Conflict(format!("the role {} exists already", role.name)));
    }
    let edit = api.plan_role(&caller, &registry, &role).await?;
    api.registrar.submit_by(exchange.author(), edit.command).await?;
    let described = describe_one(api, &caller, &role.name).await?;
    api.created(exchange, &described).await
}

/// Changes a role and its accounts, or previews that.
async fn update(api: &Api, exchange: &mut Exchange, caller: Rc<Principal>) -> Result<(), Error> {
    let request = body::read_object(exchange, REQUEST_BODY_MAX_BYTES).await?;
    let registry = api.registrar.current();
    let old = find(&registry, caller.association, exchange)?;
    let role = parse_role(Some(&old), request)?;
    let edit = api.plan_role(&caller, &registry, &role).await?;
    if is_preview(exchange) {
        let mut preview = write_fields(&stopped_by_grant(&api.registrar, &caller, edit.command)?)?;
        preview.insert("accounts".to_owned(), edit.changed_accounts.into());
        preview.insert("openedFolders".to_owned(), opened_folders(&old, &role)?.into());
        return api.json_of(exchange, &preview).await;
    }
    // Storing an unchanged built-in role would raise the cluster version for nothing.
    if role != old {
        api.registrar.submit_by(exchange.author(), edit.command).await?;
    }
    api.apply_grants(exchange.author(), caller.association).await?;
    get(api, exchange, caller).await
}

async fn delete(api: &Api, exchange: &mut Exchange, caller: Rc<Principal>) -> Result<(), Error> {
    let role = find(&api.registrar.current(), caller.association, exchange)?;
    let command = deletion(&caller, &role)?;
    api.registrar.submit_by(exchange.author(), command).await?;
    api.no_content(exchange).await
}

impl Admin {
    pub(crate) async fn list_roles(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        let registry = self.registrar.current();
        find_association(&registry, association)?;
        let described = describe(&registry, association, None, &registry.roles(association)).await?;
        self.json_of(exchange, &Page::whole(described)).await
    }
}
