//! `…/dependents`: what depends on an account, API user or provider, and its transfer to another owner.
//!
//! A job acts with the present rights of its owner: an account, an API user, or the association itself.

use std::rc::Rc;

use filegrid_auth::{Principal, RegistryWriter, Scope, account_of_creator};
use filegrid_base::error::Error;
use filegrid_common::registry::{
    ASSOCIATION_OWNER, Account, ApiUser, IssuerId, Registry, RegistryCommand, Resource, ResourceChange,
    ResourceKind, WebhookChange,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::accounts::account_id;
use crate::admin::{Admin, association_key};
use crate::jobs::{Job, description_of};
use crate::request::body;
use crate::router::{GET, Route, RouteRules};
use crate::users::json::find_user;
use crate::{Api, shown_root};

/// User on whom something depends.
struct Owner {
    association: AssociationId,
    name: String,
    account: Option<u64>,
}

/// Object that depends on a user, or that the user has created.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DependentJson {
    kind: &'static str,
    /// Null for an object that the caller may not see.
    id: Option<String>,
    description: Option<String>,
    /// What happens to it without the user: it `stops`, `ends` for good, or `continues`.
    effect: &'static str,
    can_take_over: bool,
}

#[derive(Serialize)]
pub(crate) struct DependentsJson {
    items: Vec<DependentJson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TakeOverRequest {
    #[serde(default)]
    owner: Option<NewOwner>,
    /// IDs of the jobs; all that the caller can take over if absent.
    #[serde(default)]
    ids: Option<Vec<Uuid>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum NewOwner {
    Association,
    Me,
}

impl Job<'_> {
    /// Checks that the caller could have created the job.
    fn require_rights(self, caller: Option<&Principal>) -> Result<(), Error> {
        let Some(caller) = caller else {
            return Ok(());
        };
        let ((id, kind, ..), object) = (self.facts(), self.object());
        if !caller.sees(&object) {
            return Err(Error::NotFound(format!("the {kind} {id} does not exist")));
        }
        caller.require_for(&object, &self.needed_scopes()?)
    }

    fn to_dependent(self, caller: Option<&Principal>) -> DependentJson {
        let (id, kind, ..) = self.facts();
        let is_seen =
            caller.is_none_or(|caller| caller.scopes.has(self.scope()) && caller.sees(&self.object()));
        DependentJson {
            kind,
            id: is_seen.then(|| id.to_string()),
            description: is_seen.then(|| self.description()),
            effect: "stops",
            can_take_over: self.require_rights(caller).is_ok(),
        }
    }

    fn transfer(self, association: AssociationId, owner: String) -> RegistryCommand {
        let (id, created_by) = (self.facts().0, Some(owner));
        match self {
            Self::Webhook(_) => {
                let change = WebhookChange {
                    created_by,
                    ..WebhookChange::default()
                };
                RegistryCommand::UpdateWebhook {
                    association,
                    id,
                    change,
                }
            }
            Self::Resource(resource) => {
                let expected_revision = Some(resource.revision);
                let change = ResourceChange {
                    created_by,
                    expected_revision,
                    ..ResourceChange::default()
                };
                RegistryCommand::UpdateResource {
                    association,
                    id,
                    change,
                }
            }
        }
    }
}

impl Owner {
    fn of_account(account: &Account) -> Self {
        Self {
            association: account.association,
            name: account.username.clone(),
            account: Some(account.id),
        }
    }

    fn of_user(user: &ApiUser) -> Self {
        Self {
            association: user.association,
            name: user.access_key.clone(),
            account: None,
        }
    }

    fn owns(&self, created_by: &str) -> bool {
        match self.account {
            None => created_by == self.name,
            account => account_of_creator(created_by) == account,
        }
    }
}

/// Returns true if an object of the association stays its own when the caller changes it.
///
/// A caller with an end date becomes the owner instead, or the change would outlast that date.
pub(crate) fn stays_with_association(registry: &Registry, caller: &Principal, created_by: &str) -> bool {
    created_by == ASSOCIATION_OWNER && caller.owner_ends_ms(registry).is_none()
}

/// Returns what depends on a user, as far as the caller may know it. `None` is the operator.
fn dependents_of(registry: &Registry, caller: Option<&Principal>, owner: &Owner) -> DependentsJson {
    let association = owner.association;
    let item = |(kind, effect), is_seen: bool, id: &dyn ToString, description| DependentJson {
        kind,
        id: is_seen.then(|| id.to_string()),
        description: is_seen.then_some(description),
        effect,
        can_take_over: false,
    };
    let may_see = |resource: &Resource, scope: Scope| {
        caller.is_none_or(|caller| caller.sees(&resource.into()) && caller.scopes.has(scope))
    };
    let jobs = Job::all(registry, association)
        .filter(|job| owner.owns(job.facts().2))
        .map(|job| job.to_dependent(caller));
    let of_kind = |kind| registry.resources_of(association, kind);
    let is_own_share = |share: &Resource| {
        share.account == owner.account && (owner.account.is_some() || share.created_by == owner.name)
    };
    let shares = of_kind(ResourceKind::Share)
        .filter(|share| is_own_share(share))
        .map(|share| {
            let is_seen = caller.is_none_or(Principal::sees_all_shares) && may_see(share, Scope::ShareManage);
            item(("share link", "ends"), is_seen, &share.id, description_of(share))
        });
    let providers = of_kind(ResourceKind::Provider)
        .filter(|provider| owner.owns(&provider.created_by))
        .map(|provider| {
            let is_seen = may_see(provider, Scope::AccountCreate);
            item(
                ("provider", "continues"),
                is_seen,
                &provider.id,
                description_of(provider),
            )
        });
    let users = registry
        .association_state(association)
        .into_iter()
        .flat_map(|state| state.users());
    let users = users
        .filter(|user| match user.creator_account {
            Some(id) => owner.account == Some(id),
            None => user.created_by.as_ref() == Some(&owner.name),
        })
        .map(|user| {
            let is_seen = caller.is_none_or(|caller| {
                caller.scopes.has(Scope::UserManage) && shown_root(caller, &user.root).is_some()
            });
            item(
                ("API user", "continues"),
                is_seen,
                &user.access_key,
                user.description.clone(),
            )
        });
    DependentsJson {
        items: jobs
            .chain(shares)
            .chain(invitations_of(registry, caller, owner))
            .chain(providers)
            .chain(users)
            .collect(),
    }
}

/// Returns true for `POST …/dependents`, which shares the handler of a `PATCH` but changes nothing.
pub(crate) fn is_preview(exchange: &Exchange) -> bool {
    exchange.head().method() == "POST"
}

/// Returns the jobs that some commands would stop. A `caller` of `None` is the operator.
///
/// # Errors
///
/// If the registry would refuse a command.
pub(crate) fn stopped_by(
    registrar: &RegistryWriter,
    caller: Option<&Principal>,
    association: AssociationId,
    commands: &[RegistryCommand],
) -> Result<DependentsJson, Error> {
    let registry = registrar.current();
    let mut planned = Registry::clone(&registry);
    for command in commands {
        planned.apply(command)?;
    }
    let items = Job::all(&registry, association)
        .filter(|job| job.lost_right(&planned).is_some() && job.lost_right(&registry).is_none())
        .map(|job| job.to_dependent(caller))
        .collect();
    Ok(DependentsJson { items })
}

/// Returns the open invitations that a user has issued, each with the ID and name of its account.
fn invitations_of(registry: &Registry, caller: Option<&Principal>, owner: &Owner) -> Vec<DependentJson> {
    let issuer = IssuerId::of_user(owner.account, &owner.name);
    let now_ms = filegrid_base::clock::now_ms();
    let invited = registry.accounts_of(owner.association).filter(|account| {
        let open = account.logins.open_invitation(now_ms);
        open.is_some_and(|open| open.is_from(&issuer))
    });
    let items = invited.map(|account| {
        let is_seen = caller.is_none_or(|caller| {
            caller.scopes.has(Scope::AccountGet) && shown_root(caller, &account.chroot).is_some()
        });
        DependentJson {
            kind: "invitation",
            id: is_seen.then(|| account.id.to_string()),
            description: is_seen.then(|| account.username.clone()),
            effect: "ends",
            can_take_over: false,
        }
    });
    items.collect()
}

/// Returns the routes. Every node has the registry.
pub(crate) fn routes() -> Vec<Route<Api>> {
    let accounts = |scopes| RouteRules::managing("accounts", scopes).local();
    let users = RouteRules::managing("users", &[Scope::UserManage]).local();
    let (reads, changes) = (
        accounts(&[Scope::AccountGet, Scope::AccountUpdate, Scope::AccountDelete]),
        accounts(&[Scope::AccountUpdate, Scope::AccountDelete]),
    );
    vec![
        reads.user(
            GET,
            "/ftpaccounts/id/{id}/dependents",
            Api::serve_dependents_of_account,
        ),
        accounts(&[Scope::AccountUpdate]).user(
            "POST",
            "/ftpaccounts/id/{id}/dependents",
            Api::update_account,
        ),
        changes.user(
            "POST",
            "/ftpaccounts/id/{id}/dependents/take-over",
            Api::serve_dependents_of_account,
        ),
        users.user(
            GET,
            "/users/{access_key}/dependents",
            Api::serve_dependents_of_user,
        ),
        users.user(
            "POST",
            "/users/{access_key}/dependents/take-over",
            Api::serve_dependents_of_user,
        ),
    ]
}

/// Gives the jobs of the users for whom `owns` is true another owner, one after the other.
async fn take_over(
    registrar: &RegistryWriter,
    exchange: &mut Exchange,
    caller: Option<&Principal>,
    (association, owns): (AssociationId, &dyn Fn(&str) -> bool),
) -> Result<(), Error> {
    let request: TakeOverRequest = body::read(exchange).await?;
    let registry = registrar.current();
    let has_end = caller.is_some_and(|caller| !stays_with_association(&registry, caller, ASSOCIATION_OWNER));
    let new_owner = match (request.owner, caller) {
        (None | Some(NewOwner::Association), _) if !has_end => ASSOCIATION_OWNER.to_owned(),
        (None | Some(NewOwner::Me), Some(caller)) => caller.creator_name(),
        (_, None) => {
            return Err(Error::BadRequest(
                "owner: an operator can own no job of an association".to_owned(),
            ));
        }
        (Some(NewOwner::Association), Some(_)) => {
            let detail = "owner: a job of the association would outlast your end date; take it over yourself";
            return Err(Error::Forbidden(detail.to_owned()));
        }
    };
    let mut jobs: Vec<_> = Job::all(&registry, association)
        .filter(|job| owns(job.facts().2))
        .collect();
    if let Some(ids) = &request.ids {
        jobs.retain(|job| ids.contains(&job.facts().0));
        if let Some(id) = ids.iter().find(|id| jobs.iter().all(|job| job.facts().0 != **id)) {
            return Err(Error::NotFound(format!("ids: this user has no job {id}")));
        }
        jobs.iter().try_for_each(|job| job.require_rights(caller))?;
    }
    for job in jobs.into_iter().filter(|job| job.require_rights(caller).is_ok()) {
        let command = job.transfer(association, new_owner.clone());
        registrar.submit_by(exchange.author(), command).await?;
    }
    Ok(())
}

/// Lists the dependents of a user, after a `POST` has transferred some.
async fn serve(
    registrar: &RegistryWriter,
    exchange: &mut Exchange,
    caller: Option<&Principal>,
    owner: &Owner,
) -> Result<DependentsJson, Error> {
    if exchange.head().method() == "POST" {
        let owns = |created_by: &str| owner.owns(created_by);
        take_over(registrar, exchange, caller, (owner.association, &owns)).await?;
    }
    Ok(dependents_of(&registrar.current(), caller, owner))
}

/// Lists the jobs of a provider's accounts, after a `POST` has transferred some.
pub(crate) async fn serve_for_provider(
    registrar: &RegistryWriter,
    exchange: &mut Exchange,
    caller: &Principal,
    provider: &Resource,
) -> Result<DependentsJson, Error> {
    let (registry, association) = (registrar.current(), provider.association);
    let owns = |created_by: &str| {
        let account = account_of_creator(created_by).and_then(|id| registry.account(association, id));
        let person = account.and_then(|account| account.logins.identity.as_ref());
        person.is_some_and(|person| person.provider == provider.id)
    };
    if exchange.head().method() == "POST" {
        take_over(registrar, exchange, Some(caller), (association, &owns)).await?;
    }
    let registry = registrar.current();
    let jobs = Job::all(&registry, association).filter(|job| owns(job.facts().2));
    Ok(DependentsJson {
        items: jobs.map(|job| job.to_dependent(Some(caller))).collect(),
    })
}

impl Api {
    async fn serve_dependents_of_account(
        &self,
        exchange: &mut Exchange,
        caller: Rc<Principal>,
    ) -> Result<(), Error> {
        let owner = Owner::of_account(&*self.visible_account(&caller, account_id(exchange.parameter(0))?)?);
        let dependents = serve(&self.registrar, exchange, Some(&caller), &owner).await?;
        self.json_of(exchange, &dependents).await
    }

    async fn serve_dependents_of_user(
        &self,
        exchange: &mut Exchange,
        caller: Rc<Principal>,
    ) -> Result<(), Error> {
        let owner = Owner::of_user(&*self.visible_user(&caller, exchange.parameter(0))?);
        let dependents = serve(&self.registrar, exchange, Some(&caller), &owner).await?;
        self.json_of(exchange, &dependents).await
    }
}

impl Admin {
    pub(crate) async fn serve_dependents_of_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, id) = (association_key(exchange)?, account_id(exchange.parameter(1))?);
        let owner = self
            .registrar
            .current()
            .account(association, id)
            .map(|account| Owner::of_account(account));
        let owner = owner.ok_or_else(|| Error::NotFound(format!("the account {id} does not exist")))?;
        let dependents = serve(&self.registrar, exchange, None, &owner).await?;
        self.json_of(exchange, &dependents).await
    }

    pub(crate) async fn serve_dependents_of_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let owner = Owner::of_user(find_user(
            &self.registrar.current(),
            association_key(exchange)?,
            exchange.parameter(1),
        )?);
        let dependents = serve(&self.registrar, exchange, None, &owner).await?;
        self.json_of(exchange, &dependents).await
    }
}
