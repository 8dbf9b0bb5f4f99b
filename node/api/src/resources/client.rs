//! Routes for API users that all kinds of resources have.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_http::exchange::Exchange;

use super::access::ResourceAccess;
use super::json::ResourceJson;
use super::kind::ResourceSettings;
use super::protection::is_unlisted;
use crate::Api;
use crate::jobs::{Job, description_of};
use crate::limits::{RESOURCES_PAGE_BYTES, RESOURCES_PAGE_COUNT};
use crate::request::pages::{PageRequest, pair_cursor};
use crate::request::query;
use crate::response::page_writer::PageWriter;
use crate::router::{GET, Route, RouteRules};

/// Returns the routes of a kind.
pub(super) fn routes<S: ResourceSettings>() -> Vec<Route<Api>> {
    let rules = RouteRules {
        is_job: S::IS_JOB,
        ..RouteRules::managing(S::PATH.trim_start_matches('/'), &[S::SCOPE])
    };
    let list_rules = if has_pages::<S>() { rules.paged() } else { rules };
    let one = &format!("{}/{{id}}", S::PATH);
    let mut routes = vec![
        list_rules.user(GET, S::PATH, list::<S>),
        rules
            .only(S::CHANGE_PARAMETERS)
            .user("POST", S::PATH, create::<S>),
        rules.user(GET, one, get::<S>),
        rules.only(S::CHANGE_PARAMETERS).user("PATCH", one, update::<S>),
        rules.user("DELETE", one, delete::<S>),
    ];
    routes.extend(S::actions(rules));
    routes
}

/// Returns true if the list of a kind can have a second page. Clients of other lists follow no cursor.
pub(super) fn has_pages<S: ResourceSettings>() -> bool {
    S::KIND.max_count() > RESOURCES_PAGE_COUNT
}

impl Api {
    /// Returns the resources that an API user may see and change.
    pub(crate) fn resources<'a>(&'a self, principal: &'a Principal) -> ResourceAccess<'a> {
        let mut resources = ResourceAccess::of_user(&self.registrar, principal);
        resources.steps = Some(&self.engines.lifecycle.context.steps);
        resources.gate = Some(&self.gate);
        resources.mirrors = Some(&self.engines.lifecycle.mirrors);
        resources
    }

    /// Works like [`Self::resources`] for a request that may confirm the effects of its change.
    pub(super) fn resources_to_change<'a>(
        &'a self,
        exchange: &Exchange,
        principal: &'a Principal,
    ) -> Result<ResourceAccess<'a>, Error> {
        let mut resources = self.resources(principal);
        resources.is_confirmed = query::flag(exchange.head(), "confirm")?;
        Ok(resources)
    }

    /// Returns the resource in the path of a request, if the API user may change it.
    pub(super) fn own_resource<S: ResourceSettings>(
        &self,
        exchange: &Exchange,
        principal: &Principal,
    ) -> Result<Arc<Resource>, Error> {
        self.resources(principal).find_own::<S>(exchange.parameter(0))
    }

    /// Works like [`Self::own_resource`] for a request that needs a scope on the paths of the resource.
    pub(super) fn resource_with<S: ResourceSettings>(
        &self,
        exchange: &Exchange,
        principal: &Principal,
        scope: Scope,
    ) -> Result<Arc<Resource>, Error> {
        principal.require_somewhere(scope)?;
        let resource = self.own_resource::<S>(exchange, principal)?;
        principal.require_rights_for(&(&*resource).into(), &[scope])?;
        Ok(resource)
    }
}

async fn list<S: ResourceSettings>(
    api: &Api,
    exchange: &mut Exchange,
    principal: Rc<Principal>,
) -> Result<(), Error> {
    let after = PageRequest::parse(exchange.head())?.after_pair()?;
    let key_of = |resource: &Resource| (resource.created_at, resource.id);
    let resources = api.resources(&principal);
    let all = resources.candidates(S::KIND);
    let skipped = all.partition_point(|resource| Some(key_of(resource)) <= after);
    let (mut page, mut last) = (PageWriter::new(exchange)?, None);
    for resource in all.iter().skip(skipped) {
        exchange.files()?.pace().await?;
        if !resources.sees::<S>(resource)
            || is_unlisted(&api.registrar.current(), principal.association, resource)
        {
            continue;
        }
        if has_pages::<S>() && page.has_reached(RESOURCES_PAGE_COUNT, RESOURCES_PAGE_BYTES) {
            return page.send(api, exchange, last.map(pair_cursor)).await;
        }
        page.push(describe::<S>(api, exchange, &principal, resource))?;
        last = Some(key_of(resource));
    }
    page.send(api, exchange, None).await
}

async fn create<S: ResourceSettings>(
    api: &Api,
    exchange: &mut Exchange,
    principal: Rc<Principal>,
) -> Result<(), Error> {
    let resources = api.resources_to_change(exchange, &principal)?;
    let mut request = resources.read_request::<S>(exchange).await?;
    let generated = request.add_generated::<S>()?;
    let fields: Vec<_> = request.settings.keys().cloned().collect();
    let resource = resources.create::<S>(exchange.author(), request).await?;
    S::note_saved(&exchange.files()?, &resource, &fields).await?;
    // The engine has no status yet.
    let mut created = resources.describe::<S>(&resource)?;
    created.set_computed(S::computed_fields(api, exchange, &principal, &resource)?);
    created.computed.extend(generated);
    api.created(exchange, &created).await
}

async fn get<S: ResourceSettings>(
    api: &Api,
    exchange: &mut Exchange,
    principal: Rc<Principal>,
) -> Result<(), Error> {
    let resource = api.resources(&principal).find::<S>(exchange.parameter(0))?;
    let found = describe::<S>(api, exchange, &principal, &resource)?;
    api.json_of(exchange, &found).await
}

async fn update<S: ResourceSettings>(
    api: &Api,
    exchange: &mut Exchange,
    principal: Rc<Principal>,
) -> Result<(), Error> {
    let resources = api.resources_to_change(exchange, &principal)?;
    let mut request = resources.read_request::<S>(exchange).await?;
    let (files, present) = (exchange.files()?, resources.find::<S>(exchange.parameter(0))?);
    S::drop_unchanged(&files, &present, &mut request)?;
    let fields: Vec<_> = request.settings.keys().cloned().collect();
    let enables = request.enabled == Some(true);
    let (old, new) = resources.prepare_update::<S>(exchange.parameter(0), request)?;
    S::check_change(&api.engines, &old, Some(&new)).await?;
    resources
        .submit_update(exchange.author(), &old, new.clone())
        .await?;
    S::note_patched(&api.engines, &old, &new, enables);
    S::note_saved(&files, &new, &fields).await?;
    S::note_changed(api, exchange, &new).await?;
    get::<S>(api, exchange, principal).await
}

async fn delete<S: ResourceSettings>(
    api: &Api,
    exchange: &mut Exchange,
    principal: Rc<Principal>,
) -> Result<(), Error> {
    let resource = api
        .resources(&principal)
        .find_changeable::<S>(exchange.parameter(0))?;
    S::check_change(&api.engines, &resource, None).await?;
    require_unused(api, &principal, &resource)?;
    api.resources(&principal)
        .delete::<S>(exchange.author(), exchange.parameter(0))
        .await?;
    S::forget(&exchange.files()?, &resource).await;
    api.no_content(exchange).await
}

/// Names a visible job that uses a resource. The registry refuses the removal in any case.
fn require_unused(api: &Api, principal: &Principal, resource: &Resource) -> Result<(), Error> {
    let registry = api.registrar.current();
    let is_user = |job: &Job<'_>| {
        matches!(job, Job::Resource(user) if user.uses.contains(&resource.id))
            && principal.sees(&job.object())
            && principal.scopes.has(job.scope())
    };
    let Some(job) = Job::all(&registry, principal.association).find(is_user) else {
        return Ok(());
    };
    let (name, (id, kind, ..)) = (resource.kind.name(), job.facts());
    Err(Error::Conflict(format!(
        "cannot delete the {name} \"{}\": the {kind} \"{}\" ({id}) uses it; delete that first, or choose another \
         {name} for it",
        description_of(resource),
        job.label(),
    )))
}

/// Returns a resource with its status, as an API user sees it.
fn describe<S: ResourceSettings>(
    api: &Api,
    exchange: &Exchange,
    principal: &Principal,
    resource: &Resource,
) -> Result<ResourceJson, Error> {
    let mut described = api.resources(principal).describe::<S>(resource)?;
    described.set_computed(S::computed_fields(api, exchange, principal, resource)?);
    // The status of the operator's resources could reveal facts about other associations.
    if !resource.association.is_nil() {
        described.status =
            crate::jobs::with_health(&api.engines, resource, S::status(&api.engines, resource)?)?;
    }
    Ok(described)
}
