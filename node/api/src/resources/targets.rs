//! `/targets` and `/admin/targets`: storage for mirrors and archives.

use std::rc::Rc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_auth::{Principal, Scope};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_http::error_wording::FieldFault;
use filegrid_http::exchange::Exchange;
use filegrid_http::relay::{NodeQuery, NodeResponse};
use filegrid_lifecycle::target_change::{check_planned_target_change, check_target_change};
use filegrid_targets::{ObjectPlace, TargetCredentials, TargetKind, TargetSettings};
use filegrid_tree::AssociationId;
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use super::json::{settings_of, write_fields};
use super::kind::{OperatorRole, ResourceSettings, SettingsContext};
use crate::admin::Admin;
use crate::request::body;
use crate::request::field_names::field_names;
use crate::response::to_json;
use crate::router::{Route, RouteRules};
use crate::{Api, Engines, unavailable};

/// Time for which a request waits for the check of a change, which then goes on by itself.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Header field with the changed target in a request of another node: Base64url of its JSON.
const CHANGED_TARGET: &str = "filegrid-changed-target";
/// Time for which the request of another node waits for the check. That node waits five seconds.
const RELAYED_CHECK_TIMEOUT: Duration = Duration::from_secs(4);

impl ResourceSettings for TargetSettings {
    type Credentials = TargetCredentials;

    const KIND: ResourceKind = ResourceKind::Target;
    const PATH: &'static str = "/targets";
    const SCOPE: Scope = Scope::TargetManage;
    const OPERATOR: OperatorRole = OperatorRole::Owner;
    const SHARED_FIELDS: &'static [&'static str] = &["name", "kind", "storageClass"];
    const UNSTORED_DEFAULTS: &'static [&'static str] = &["association", "protects", "keepDays", "keptSince"];
    const NAME_FIELD: Option<&'static str> = Some("name");

    fn actions(rules: RouteRules) -> Vec<Route<Api>> {
        vec![
            rules.user("POST", "/targets/host/check", check_host),
            rules.user("POST", "/targets/{id}/test", test),
        ]
    }

    fn operator_actions(rules: RouteRules) -> Vec<Route<Admin>> {
        vec![
            rules.open("POST", "/admin/targets/{id}/test", test_for_operator),
            rules
                .only(&["target"])
                .open("POST", "/admin/backups/protect", super::protection::protect),
        ]
    }

    fn complete(&mut self, _: i64) {
        self.omit_defaults();
    }

    fn continue_from(&mut self, old: &Resource, registry: &Registry) {
        // The default must neither end the rollback, nor fail in a cluster with older nodes.
        let has_default = registry.cluster_version() >= Level::V0_6;
        self.continue_past(settings_of(old).ok().as_ref(), has_default, clock::now_ms());
    }

    fn may_keep_credentials(&self, old: &Self) -> bool {
        self.has_same_address(old)
    }

    fn reaches_same(&self, old: &Self, _: bool) -> bool {
        self.has_same_address(old)
    }

    fn check(&self, context: &SettingsContext<'_, TargetCredentials>) -> Result<(), Error> {
        let is_operators = context.association.is_nil();
        self.check_fields(context.credentials, is_operators)
            .map_err(|text| refusal(text, context.credentials))?;
        check_reservation(self, context)?;
        if let TargetKind::Sftp(target) = &self.kind
            && target.has_host_key_list()
            && context.registry.cluster_version() < Level::V0_5
        {
            return Err(Error::BadRequest(
                "hostKey: several keys need the cluster version 0.5; ask the operator to raise it".to_owned(),
            ));
        }
        if !matches!(self.kind, TargetKind::Ftp(_)) {
            return Ok(());
        }
        let stores_objects = |kind| matches!(kind, ResourceKind::Mirror | ResourceKind::Retention);
        let mut resources = context.registry.resources();
        if resources.any(|user| stores_objects(user.kind) && user.uses.contains(&context.id)) {
            return Err(Error::BadRequest(
                "kind: only flows can use an FTP server, but a mirror or retention rule uses this target"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    fn note_patched(engines: &Engines, old: &Resource, new: &Resource, _: bool) {
        // A change permits a login by its new revision.
        if old == new {
            engines.targets.allow_try(new.association, new.id);
        }
    }

    /// Refuses a deletion, or a new address, by which archived files would be lost.
    async fn check_change(engines: &Engines, old: &Resource, new: Option<&Resource>) -> Result<(), Error> {
        check_target_change(&engines.lifecycle.context, old, new, CHECK_TIMEOUT).await
    }

    async fn check_planned_change(
        engines: &Engines,
        planned: &Registry,
        old: &Resource,
        new: Option<&Resource>,
    ) -> Result<(), Error> {
        check_planned_target_change(&engines.lifecycle.context, planned, old, new, CHECK_TIMEOUT).await
    }

    /// Lets each node check the change for the files that it stores.
    ///
    /// The request of another node is a `DELETE` that may name a change instead. Nodes of version 0.2.0 take both for
    /// the deletion, and so agree only if they have no files there.
    async fn check_operator_change(
        admin: &Admin,
        exchange: &mut Exchange,
        old: &Resource,
        new: Option<&Resource>,
    ) -> Result<(), Error> {
        if exchange.is_relayed() && new.is_none() {
            let changed = exchange.head().header(CHANGED_TARGET).map(decode_target);
            let (context, changed) = (&admin.engines.lifecycle.context, changed.transpose()?);
            return check_target_change(context, old, changed.as_ref(), RELAYED_CHECK_TIMEOUT).await;
        }
        let place = |target: &Resource| {
            (
                ObjectPlace::of_target(target, AssociationId::NIL),
                target.reserved_for(),
            )
        };
        if new.is_some_and(|new| place(old) == place(new)) {
            return Ok(());
        }
        Self::check_change(&admin.engines, old, new).await?;
        let mut query = NodeQuery::new(exchange, "DELETE", &format!("/admin/targets/{}", old.id));
        if let Some(new) = new {
            query = query.with_header(CHANGED_TARGET, &BASE64_URL_SAFE_NO_PAD.encode(to_json(new)?));
        }
        let registry = admin.registrar.current();
        let nodes = registry.nodes().map(|node| node.id);
        let mut responses = admin.send_to_nodes(&query, nodes).await.into_iter();
        responses.try_for_each(|(node, response)| agreement_of(node, response))
    }
}

/// Refuses a reservation that takes a target from its users, or exposes other associations' objects.
fn check_reservation<C>(settings: &TargetSettings, context: &SettingsContext<'_, C>) -> Result<(), Error> {
    let (registry, reserved) = (context.registry, settings.association);
    let invalid = |reason: &str| Err(Error::BadRequest(format!("association: {reason}")));
    if !context.association.is_nil() {
        return reserved.map_or(Ok(()), |_| invalid("only the operator can reserve a target"));
    }
    let old = registry
        .resource(AssociationId::NIL, context.id)
        .and_then(|old| old.reserved_for());
    if let Some(only) = reserved.filter(|_| reserved != old) {
        if registry.association_state(only).is_none() {
            return invalid("no association has this key");
        }
        if let Some(user) = registry
            .resources()
            .find(|user| user.association != only && user.uses.contains(&context.id))
        {
            let (kind, id, association) = (user.kind.name(), user.id, user.association);
            return Err(Error::Conflict(format!(
                "cannot reserve the target: the {kind} {id} of the association {association} uses it"
            )));
        }
    }
    let place = ObjectPlace::new(settings);
    let overlapping = registry
        .resources_of(AssociationId::NIL, ResourceKind::Target)
        .find(|other| {
            other.id != context.id
                && other.reserved_for() != reserved
                && ObjectPlace::of_target(other, AssociationId::NIL)
                    .is_some_and(|other| other.overlaps(&place))
        });
    overlapping.map_or(Ok(()), |other| {
        Err(Error::Conflict(format!(
            "the target overlaps the target {}, which serves other associations: choose another prefix",
            other.id
        )))
    })
}

/// Refuses a target that cannot keep the objects of a mirror or an archive.
pub(super) fn check_stores_objects<C>(context: &SettingsContext<'_, C>, target: Uuid) -> Result<(), Error> {
    // The registry refuses a target that does not exist.
    let target = context.registry.usable_resource(context.association, target);
    if let Some(other) = target.filter(|target| target.kind != ResourceKind::Target) {
        return Err(Error::BadRequest(format!(
            "target: the target {} does not exist",
            other.id
        )));
    }
    match target.and_then(|target| settings_of::<TargetSettings>(target).ok()) {
        Some(settings) if matches!(settings.kind, TargetKind::Ftp(_)) => Err(Error::BadRequest(
            "target: only flows can use an FTP server; choose a target of another kind".to_owned(),
        )),
        _ => Ok(()),
    }
}

/// Body of a test.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TestRequest {
    #[serde(default, deserialize_with = "body::flag")]
    write: Option<bool>,
}

/// Returns true unless the request forbids the test to write.
async fn may_write(exchange: &mut Exchange) -> Result<bool, Error> {
    let request: TestRequest = body::read(exchange).await?;
    Ok(request.write.unwrap_or(true))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HostRequest {
    host: String,
}

/// Tells whether the node may connect to a host, without connecting.
async fn check_host(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let HostRequest { host } = body::read(exchange).await?;
    let is_forbidden = api.engines.targets.forbids(principal.association, host).await?;
    api.json_of(exchange, &serde_json::json!({"isAllowed": !is_forbidden}))
        .await
}

/// Tests a target, which may be one of the operator.
async fn test(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let resources = api.resources(&principal);
    let target = resources.find::<TargetSettings>(exchange.parameter(0))?;
    let is_shared = target.association.is_nil();
    let association = principal.association;
    let may_write = may_write(exchange).await?;
    let mut result = api.engines.targets.test(association, target, may_write).await?;
    if is_shared {
        // It would identify the operator's server.
        result.host_key = None;
    }
    api.json_of(exchange, &result).await
}

/// Tests a target as the operator sees it, without the directory of an association.
async fn test_for_operator(admin: &Admin, exchange: &mut Exchange) -> Result<(), Error> {
    let target = admin.resources().find::<TargetSettings>(exchange.parameter(0))?;
    let may_write = may_write(exchange).await?;
    let result = admin
        .engines
        .targets
        .test(AssociationId::NIL, target, may_write)
        .await?;
    admin.json_of(exchange, &result).await
}

fn decode_target(header: &[u8]) -> Result<Resource, Error> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(header).ok();
    let target = json.and_then(|json| serde_json::from_slice(&json).ok());
    target.ok_or_else(|| Error::BadRequest(format!("{CHANGED_TARGET}: expected a target")))
}

/// Returns the error for invalid settings.
///
/// If it names a credential that the target lacks, that one is missing.
fn refusal(text: String, credentials: &TargetCredentials) -> Error {
    let path = FieldFault::parse(&text).path;
    let present = write_fields(credentials).unwrap_or_default();
    let mut names = field_names::<TargetCredentials>().iter();
    match names.find(|name| **name == path && present.get(path).is_none_or(Value::is_null)) {
        Some(name) => Error::BadRequest(text).with(ErrorCode::MissingField.at(name)),
        None => Error::BadRequest(text),
    }
}

/// Fails unless another node has agreed to the change of a target.
fn agreement_of(node: u64, response: Option<NodeResponse>) -> Result<(), Error> {
    let problem = response
        .as_ref()
        .and_then(|response| serde_json::from_slice::<Value>(&response.body).ok());
    let detail = problem
        .as_ref()
        .and_then(|problem| problem.get("detail")?.as_str());
    let detail = detail.unwrap_or("it does not reply, and may have archived files there: try again");
    let detail = format!("node {node:016x}: {detail}");
    match response.map(|response| response.status) {
        Some(204 | 404) => Ok(()),
        Some(409) => Err(Error::Conflict(detail)),
        _ => Err(unavailable(detail)),
    }
}
