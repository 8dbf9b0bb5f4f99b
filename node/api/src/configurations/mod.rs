//! `/configurations`: documents that describe many accounts, webhooks and resources.
//!
//! 1. `document` splits the body into sections and objects.
//! 2. `plan` lets each [section](section::Section) turn its objects into commands, with the code of their own routes.
//!    It applies these to a copy of the registry, and checks each object against the result.
//! 3. `commit` sends them as one command, unless the request is a dry run.
//!
//! Members resolve the contained commands again, so no rule exists twice.

mod commit;
mod digests;
mod document;
mod faults;
mod plan;
pub(crate) mod section;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::limits::CONFIGURATION_NAME_MAX_BYTES;
use filegrid_common::registry::{Configuration, ObjectId, Registry};
use filegrid_common::unique_names::UniqueNames;
use filegrid_http::exchange::{Exchange, RequestHead, Response};
use filegrid_tree::TreePath;
use serde_json::Value;

use self::document::{Document, replace_references};
use self::faults::Faults;
use self::plan::{Plan, PlanOptions};
use self::section::{SectionContext, root_of, sections};
use crate::limits::CONFIGURATION_MAX_BYTES;
use crate::request::{body, json, query};
use crate::response::to_json;
use crate::router::{GET, Route, RouteRules};
use crate::{Api, internal, root_prefix};

/// Scopes of which a caller needs one. Each object needs those of its own routes.
const SCOPES: &[Scope] = &[
    Scope::AccountCreate,
    Scope::AccountGet,
    Scope::AccountUpdate,
    Scope::AccountDelete,
    Scope::WebhookManage,
    Scope::TargetManage,
    Scope::MirrorManage,
    Scope::RetentionManage,
    Scope::ExpectationManage,
    Scope::FlowManage,
    Scope::KeyManage,
    Scope::BrandManage,
];

/// Returns the routes for API users.
pub(crate) fn routes() -> Vec<Route<Api>> {
    let rules = RouteRules {
        is_job: true,
        ..RouteRules::managing("configurations", SCOPES)
    };
    let path = "/configurations/{name}";
    vec![
        rules.user(GET, path, get),
        rules
            .only(&["dryRun", "prune", "adopt", "confirm"])
            .user("PUT", path, put),
        rules.only(&["dryRun"]).user("DELETE", path, delete),
    ]
}

async fn get(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let (registry, sections) = (api.registrar.current(), sections());
    let configuration = find(&registry, &principal, exchange.parameter(0))?;
    let prefix = root_prefix(&acting_in(&principal, Some(&configuration))?);
    let names = configuration.objects.iter().filter_map(|object| match object.id {
        ObjectId::Resource(id) => Some((id.to_string(), &object.name)),
        ObjectId::Account(_) | ObjectId::Webhook(_) => None,
    });
    let names: BTreeMap<_, _> = names.collect();
    let mut document: BTreeMap<&str, BTreeMap<&str, Value>> = BTreeMap::new();
    for object in &configuration.objects {
        exchange.files()?.pace().await?;
        let section = sections.iter().find(|section| section.name() == object.section);
        let row = registry.object(principal.association, object.id);
        let (Some(section), Some(row)) = (section, row.filter(|row| principal.oversees(root_of(row)))) else {
            continue;
        };
        principal.require(section.read_scope())?;
        let mut fields = Value::Object(section.describe(&row, &prefix)?);
        replace_references(&mut fields, section.references(), &mut |_, _, text| {
            if let Some(name) = names.get(text) {
                text.clone_from(name);
            }
        });
        document
            .entry(section.name())
            .or_default()
            .insert(&object.name, fields);
    }
    api.send_list(exchange, &document).await
}

async fn put(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let name = exchange.parameter(0).to_owned();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if !(1..=CONFIGURATION_NAME_MAX_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(Error::BadRequest(format!(
            "the name of a configuration has 1 to {CONFIGURATION_NAME_MAX_BYTES} of a-z, A-Z, 0-9, -, _ and ."
        )));
    }
    let options = PlanOptions {
        prunes: flag(exchange.head(), "prune")?,
        adopts: flag(exchange.head(), "adopt")?,
    };
    let body = body::read_document(exchange, CONFIGURATION_MAX_BYTES).await?;
    let document = json::parse_exactly("the body", &body)?;
    json::parse_exactly::<UniqueNames>("the body", &body)?;
    let registry = api.registrar.current();
    let old = registry.configuration(principal.association, &name);
    if old.is_some_and(|old| !principal.oversees(&old.root)) {
        return Err(Error::Conflict(format!(
            "the configuration {name} belongs to another root directory; choose another name"
        )));
    }
    apply(api, exchange, &principal, &registry, Some(document), options).await
}

async fn delete(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let registry = api.registrar.current();
    find(&registry, &principal, exchange.parameter(0))?;
    let options = PlanOptions {
        prunes: true,
        adopts: false,
    };
    apply(api, exchange, &principal, &registry, None, options).await
}

/// Makes the objects of a configuration equal to a document. Without one, deletes all.
async fn apply(
    api: &Api,
    exchange: &mut Exchange,
    caller: &Principal,
    registry: &Registry,
    document: Option<Value>,
    options: PlanOptions,
) -> Result<(), Error> {
    let (name, is_dry_run) = (exchange.parameter(0), flag(exchange.head(), "dryRun")?);
    let old = registry.configuration(caller.association, name).cloned();
    let context = SectionContext {
        api,
        exchange,
        principal: &acting_in(caller, old.as_deref())?,
        caller,
    };
    let (sections, mut faults) = (sections(), Faults::default());
    let document = document.map(|document| Document::parse(document, &sections, &mut faults));
    let plan = Plan::new(&context, &sections, registry, document, options, &mut faults).await?;
    if let Some(refusal) = faults.into_refusal() {
        return refusal.send(api, exchange).await;
    }
    if old.is_none() && plan.steps.is_empty() {
        // It would need no right to change anything, and still count towards the limit.
        return Err(Error::BadRequest(
            "a new configuration needs at least one object".to_owned(),
        ));
    }
    let condition = exchange.head().header("if-match").map(String::from_utf8_lossy);
    if condition
        .as_ref()
        .is_some_and(|tags| !plan.matches(&api.secrets, tags))
    {
        return Err(outdated_plan());
    }
    let mut head = api.head(exchange, 200);
    let changes = if is_dry_run {
        head = head.field("ETag", &plan.entity_tag(&api.secrets)?);
        plan.preview(&context).await?
    } else {
        match plan.commit(&context).await {
            Err(Error::Conflict(_)) if condition.is_some() => return Err(outdated_plan()),
            committed => committed?,
        }
    };
    let head = head
        .field("Content-Type", "application/json")
        .field("Cache-Control", "no-store");
    let body = Cow::Owned(to_json(&changes)?);
    exchange.reply(Response { head, body }).await
}

fn outdated_plan() -> Error {
    let reason = "If-Match names another plan: the document or its objects have changed; repeat the dry run";
    Error::ConditionFailed(reason.into())
}

/// Returns a configuration that the API user may see.
fn find(registry: &Registry, principal: &Principal, name: &str) -> Result<Arc<Configuration>, Error> {
    let found = registry.configuration(principal.association, name);
    found
        .filter(|found| principal.oversees(&found.root))
        .cloned()
        .ok_or_else(|| Error::NotFound(format!("the configuration {name} does not exist")))
}

/// Returns the caller with the root of the configuration: a document means the same for all users.
fn acting_in(caller: &Principal, configuration: Option<&Configuration>) -> Result<Principal, Error> {
    if caller.view.is_some() {
        let detail =
            "an account with Folders or Rights cannot use configurations; create an API user for them";
        return Err(Error::Forbidden(detail.to_owned()));
    }
    let mut principal = caller.clone();
    if let Some(configuration) = configuration {
        principal.root = TreePath::parse(&configuration.root).map_err(internal)?;
    }
    Ok(principal)
}

fn flag(head: &RequestHead, name: &str) -> Result<bool, Error> {
    match query::last(head, name)?.as_deref() {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(Error::BadRequest(format!("{name}: expected true or false"))),
    }
}
