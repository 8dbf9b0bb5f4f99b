//! `/mirrors`: directories that are copied to a storage target.

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_flows::find_flow_at;
use filegrid_http::exchange::Exchange;
use filegrid_lifecycle::mirrors::preview::preview_bucket;
use filegrid_lifecycle::mirrors::{MirrorMode, MirrorRequest, MirrorSettings, MirroredFiles, find_overlap};
use filegrid_targets::ObjectPlace;
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::json::{Fields, settings_of, write_fields};
use super::kind::{NoCredentials, OperatorRole, ResourceSettings, SettingsContext};
use super::targets::check_stores_objects;
use crate::limits::MISSING_OBJECTS_PAGE_COUNT;
use crate::request::body;
use crate::request::pages::PageRequest;
use crate::router::{GET, Route, RouteRules};
use crate::{Api, Engines, internal, require_all, strip_roots};

/// Missing objects that the operator sees.
const DETAILS_MAX_COUNT: usize = 100;
const REFRESH_FIELD: &str = "refreshSeconds";

impl ResourceSettings for MirrorSettings {
    type Credentials = NoCredentials;

    const KIND: ResourceKind = ResourceKind::Mirror;
    const PATH: &'static str = "/mirrors";
    const SCOPE: Scope = Scope::MirrorManage;
    const IS_JOB: bool = true;
    const REFERENCES: &'static [(&'static str, ResourceKind)] = &[("/target", ResourceKind::Target)];
    const OPERATOR: OperatorRole = OperatorRole::Observer;
    const UNSTORED_DEFAULTS: &'static [&'static str] = &[REFRESH_FIELD];
    const NULLABLE_NUMBERS: &'static [(&'static str, u32)] = &[(REFRESH_FIELD, Self::USUAL_REFRESH_SECONDS)];
    const CHANGE_PARAMETERS: &'static [&'static str] = &["confirm"];

    fn actions(rules: RouteRules) -> Vec<Route<Api>> {
        let passes = |path, request: MirrorRequest| {
            rules.user("POST", path, async move |api, exchange, principal| {
                pass_request(api, exchange, &principal, request.clone()).await
            })
        };
        vec![
            rules.user("POST", "/mirrors/bucket/preview", preview),
            rules.paged().user(GET, "/mirrors/{id}/missing", list_missing),
            rules.paged().user(GET, "/mirrors/{id}/conflicts", list_conflicts),
            rules.user("POST", "/mirrors/{id}/refresh", refresh),
            passes("/mirrors/{id}/verify", MirrorRequest::Verify),
            passes("/mirrors/{id}/confirm", MirrorRequest::ConfirmDeletes),
            passes("/mirrors/{id}/recover", MirrorRequest::Recover),
            passes("/mirrors/{id}/overwrite", MirrorRequest::Overwrite),
        ]
    }

    fn scopes(&self) -> &'static [Scope] {
        self.needed_scopes()
    }

    fn shown_fields(&self) -> Result<Fields, Error> {
        let mut fields = write_fields(self)?;
        if self.mode == MirrorMode::Bucket {
            fields.insert(REFRESH_FIELD.to_owned(), json!(self.refresh_seconds));
        }
        Ok(fields)
    }

    fn check_caller(&self, _: &Registry, caller: &Principal, _: &Resource) -> Result<(), Error> {
        match self.mode {
            // The target may have copies of files in folders that are closed to the caller.
            MirrorMode::Bucket => require_all(caller, self.scopes()),
            MirrorMode::Mirror | MirrorMode::Copy => Ok(()),
        }
    }

    fn uses(&self) -> Vec<Uuid> {
        vec![self.target]
    }

    fn reaches_same(&self, old: &Self, _: bool) -> bool {
        (&self.path, &self.r#match, &self.exclude) == (&old.path, &old.r#match, &old.exclude)
            && (self.target, &self.prefix) == (old.target, &old.prefix)
            && (self.mode != MirrorMode::Bucket || old.mode == MirrorMode::Bucket)
    }

    fn check(&self, context: &SettingsContext<'_, NoCredentials>) -> Result<(), Error> {
        check_stores_objects(context, self.target)?;
        MirroredFiles::with_settings(context.association, context.id, context.root, self)?;
        if let Some(flow) = find_flow_at(context.registry, context.association, self.target, &self.prefix) {
            return Err(Error::Conflict(format!(
                "prefix: the flow {flow} takes or delivers files there; choose another prefix"
            )));
        }
        match find_overlap(context.registry, context.association, context.id, self) {
            None => Ok(()),
            Some(other) if uses_whole_target(context, other, self.target) == Some(true) => {
                Err(Error::BadRequest(format!(
                    "prefix: the mirror {other} uses the whole target, so no prefix is free; choose a target in \
                     another bucket or directory, or first give that mirror a prefix of its own"
                )))
            }
            Some(other) => Err(Error::BadRequest(format!(
                "prefix: the mirror {other} writes the same objects, perhaps by another target; choose a prefix that \
                 is neither inside nor above the prefix of that mirror"
            ))),
        }
    }

    async fn check_change(engines: &Engines, old: &Resource, new: Option<&Resource>) -> Result<(), Error> {
        engines.lifecycle.mirrors.check_change(old, new).await
    }

    fn note_patched(engines: &Engines, _: &Resource, new: &Resource, enables: bool) {
        if enables && let Some(target) = new.uses.first() {
            engines.targets.allow_try(new.association, *target);
        }
    }

    fn status(engines: &Engines, mirror: &Resource) -> Result<Option<Value>, Error> {
        let status = engines.lifecycle.mirrors.status(mirror.association, mirror.id)?;
        serde_json::to_value(status).map(Some).map_err(internal)
    }

    fn details(engines: &Engines, mirror: &Resource, is_home_node: bool) -> Result<Fields, Error> {
        let missing =
            is_home_node.then(|| engines.lifecycle.mirrors.missing(mirror, None, DETAILS_MAX_COUNT));
        let missing = missing.transpose()?.map_or_else(Vec::new, |page| page.items);
        write_fields(&json!({ "missingObjects": missing }))
    }
}

/// Returns true if the objects of a mirror can lie anywhere in a target; `None` if either is unknown.
fn uses_whole_target<C>(context: &SettingsContext<'_, C>, mirror: Uuid, target: Uuid) -> Option<bool> {
    let place_of = |id: Uuid| {
        let resource = context.registry.usable_resource(context.association, id)?;
        ObjectPlace::of_target(resource, context.association)
    };
    let mirror = context.registry.resource(context.association, mirror)?;
    let settings = settings_of::<MirrorSettings>(mirror).ok()?;
    let used = place_of(settings.target)?.join(&settings.prefix);
    Some(used.key_of(&place_of(target)?).is_some())
}

/// Counts the objects that a new bucket mirror would adopt, for a caller who may create that mirror.
async fn preview(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let mut resources = api.resources(&principal);
    // A preview has no effects to confirm.
    resources.is_confirmed = true;
    let mut request = resources.read_request::<MirrorSettings>(exchange).await?;
    // The other modes need fewer rights, and show no objects to their creators.
    request
        .settings
        .insert("mode".to_owned(), json!(MirrorMode::Bucket));
    let mut mirror = resources.empty::<MirrorSettings>(Uuid::new_v4());
    resources.apply::<MirrorSettings>(&mut mirror, request)?;
    let counted = preview_bucket(&api.engines.lifecycle.context.targets, &mirror).await?;
    api.json_of(exchange, &counted).await
}

/// Lists the files whose objects are missing or outdated, with the reasons.
async fn list_missing(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let mirror = api.resource_with::<MirrorSettings>(exchange, &principal, Scope::FileList)?;
    let (mirrors, request) = (
        &api.engines.lifecycle.mirrors,
        PageRequest::parse(exchange.head())?,
    );
    let mut page = mirrors.missing(&mirror, request.cursor(), MISSING_OBJECTS_PAGE_COUNT)?;
    strip_roots(&principal, page.items.iter_mut().map(|item| &mut item.path));
    api.send_list(exchange, &page).await
}

/// Lists the objects that stay as they are until a user decides.
async fn list_conflicts(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let mirror = api.resource_with::<MirrorSettings>(exchange, &principal, Scope::FileList)?;
    let (mirrors, request) = (
        &api.engines.lifecycle.mirrors,
        PageRequest::parse(exchange.head())?,
    );
    let mut page = mirrors.conflicts(&mirror, request.cursor(), MISSING_OBJECTS_PAGE_COUNT)?;
    strip_roots(&principal, page.items.iter_mut().map(|item| &mut item.path));
    api.send_list(exchange, &page).await
}

/// Body of a refresh.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RefreshRequest {
    #[serde(default)]
    path: Option<String>,
}

/// Lets a bucket mirror look for outside changes. The response does not wait for the work.
async fn refresh(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let request: RefreshRequest = body::read(exchange).await?;
    let mirror = api.own_resource::<MirrorSettings>(exchange, &principal)?;
    if !api.engines.lifecycle.mirrors.uses_bucket(&mirror)? {
        let text =
            "cannot refresh the mirror: only the mode bucket follows outside changes; verify it instead";
        return Err(Error::Conflict(text.to_owned()));
    }
    let (files, directory) = (exchange.files()?, MirroredFiles::new(&mirror)?.directory);
    let path = request.path.map(|path| {
        let path = files
            .parse_path(&path)
            .ok()
            .filter(|path| path.starts_with(&directory));
        path.ok_or_else(|| Error::BadRequest("path: expected a path in the mirrored directory".to_owned()))
    });
    pass_request(
        api,
        exchange,
        &principal,
        MirrorRequest::Refresh(path.transpose()?),
    )
    .await
}

/// Passes a request to a mirror. The response does not wait for the work.
async fn pass_request(
    api: &Api,
    exchange: &mut Exchange,
    principal: &Principal,
    request: MirrorRequest,
) -> Result<(), Error> {
    let mirrors = &api.engines.lifecycle.mirrors;
    let uses_bucket = || mirrors.uses_bucket(&*api.own_resource::<MirrorSettings>(exchange, principal)?);
    let scope = match request {
        // It also removes the files whose objects are gone.
        MirrorRequest::ConfirmDeletes if uses_bucket()? => Scope::FileDelete,
        MirrorRequest::Verify
        | MirrorRequest::ConfirmDeletes
        | MirrorRequest::Refresh(_)
        | MirrorRequest::Inspect(_) => Scope::MirrorManage,
        MirrorRequest::Recover => Scope::FileCreate,
        // The objects may be the only copies of files.
        MirrorRequest::Overwrite => Scope::FileDelete,
    };
    let mirror = api.resource_with::<MirrorSettings>(exchange, principal, scope)?;
    mirrors.request(mirror.association, mirror.id, request)?;
    api.no_content(exchange).await
}
