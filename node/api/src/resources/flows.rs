//! `/flows`: take each file from one place, apply steps, and put the results in another place.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_files::UserFiles;
use filegrid_flows::{
    FlowCredentials, FlowDecision, FlowJobState, FlowSettings, check_flow, is_stopped_by_loss,
};
use filegrid_http::exchange::Exchange;
use filegrid_http::urlencoded;
use filegrid_steps::StepRunner;
use filegrid_tree::Origin;
use serde_json::{Value, json};
use uuid::Uuid;

use super::json::{Fields, settings_of, write_fields};
use super::kind::{OperatorRole, ResourceSettings, SettingsContext};
use crate::request::pages::PageRequest;
use crate::router::{GET, Route, RouteRules};
use crate::webhooks::{check_secret, generate_secret};
use crate::{Api, Engines, internal};

impl ResourceSettings for FlowSettings {
    type Credentials = FlowCredentials;

    const KIND: ResourceKind = ResourceKind::Flow;
    const PATH: &'static str = "/flows";
    const SCOPE: Scope = Scope::FlowManage;
    const IS_JOB: bool = true;
    const OPERATOR: OperatorRole = OperatorRole::Observer;
    const REFERENCES: &'static [(&'static str, ResourceKind)] = &[
        ("/from/target", ResourceKind::Target),
        ("/to/target", ResourceKind::Target),
        ("/steps/*/keys/*", ResourceKind::Key),
        ("/steps/*/signers/*", ResourceKind::Key),
        ("/steps/*/signer", ResourceKind::Key),
    ];

    const UNSTORED_DEFAULTS: &'static [&'static str] = &["startWith", "alertAfterSeconds", "everyVersion"];

    fn generate_credentials() -> Result<Fields, Error> {
        let secret = Some(generate_secret()?.0);
        write_fields(&FlowCredentials { secret })
    }

    fn actions(rules: RouteRules) -> Vec<Route<Api>> {
        let decides = |method, path, decision| {
            rules.user(method, path, async move |api, exchange, principal| {
                decide(api, exchange, &principal, decision).await
            })
        };
        vec![
            rules.user("POST", "/flows/{id}/preview", preview),
            rules.user("POST", "/flows/{id}/run", run),
            rules
                .only(&["cursor", "state"])
                .user(GET, "/flows/{id}/jobs", list_jobs),
            decides("POST", "/flows/{id}/jobs/{job}/retry", FlowDecision::Retry),
            decides("POST", "/flows/{id}/jobs/{job}/confirm", FlowDecision::Confirm),
            decides("DELETE", "/flows/{id}/jobs/{job}", FlowDecision::GiveUp),
        ]
    }

    fn scopes(&self) -> &'static [Scope] {
        self.needed_scopes()
    }

    fn uses(&self) -> Vec<Uuid> {
        let keys = self.steps.iter().flat_map(|step| step.keys());
        let mut uses: Vec<_> = self.target().into_iter().chain(keys).collect();
        uses.sort_unstable();
        uses.dedup();
        uses
    }

    fn reaches_same(&self, old: &Self, _: bool) -> bool {
        let with_old_timing = Self {
            description: old.description.clone(),
            schedule: old.schedule.clone(),
            time_zone: old.time_zone.clone(),
            settle_seconds: old.settle_seconds,
            ordered: old.ordered,
            alert_after_seconds: old.alert_after_seconds,
            ..self.clone()
        };
        with_old_timing == *old
    }

    fn check(&self, context: &SettingsContext<'_, FlowCredentials>) -> Result<(), Error> {
        context
            .credentials
            .secret
            .as_deref()
            .map_or(Ok(()), check_secret)?;
        let (registry, association) = (context.registry, context.association);
        check_flow(registry, (association, context.id), context.root, self)?;
        let runner = context
            .steps
            .ok_or_else(|| internal("only API users have flows"))?;
        for (index, step) in self.steps.iter().enumerate() {
            let checked = runner
                .check(step)
                .and_then(|()| StepRunner::check_keys(registry, association, step));
            checked.map_err(|cause| Error::BadRequest(format!("steps[{index}].{cause}")))?;
        }
        Ok(())
    }

    fn stays_disabled(old: &Resource, has_changed_uses: bool) -> bool {
        // A corrected target ends the cause of a refused login. No document brings the memory of a flow back.
        is_stopped_by_loss(old) || !has_changed_uses
    }

    async fn check_change(engines: &Engines, old: &Resource, _: Option<&Resource>) -> Result<(), Error> {
        engines.lifecycle.flows.prepare_change(old).await
    }

    fn note_patched(engines: &Engines, old: &Resource, new: &Resource, enables: bool) {
        // A flow that was disabled permits the login itself, before its first job.
        if enables
            && old.enabled
            && let Ok(Some(target)) = settings_of::<Self>(new).map(|flow| flow.target())
        {
            engines.targets.allow_try(new.association, target);
        }
    }

    async fn count_files(
        engines: &Engines,
        files: &UserFiles,
        planned: &Registry,
        new: &Resource,
    ) -> Result<Option<u64>, Error> {
        // The request checks the rights of its user again before it changes anything.
        let pace = async || drop(files.pace().await);
        engines.lifecycle.flows.count_sources(planned, new, &pace).await
    }

    fn computed_fields(_: &Api, _: &Exchange, _: &Principal, flow: &Resource) -> Result<Fields, Error> {
        let settings = settings_of::<Self>(flow)?;
        write_fields(&json!({
            "startWith": settings.start_with, "alertAfterSeconds": settings.alert_after_seconds,
            "everyVersion": settings.every_version,
        }))
    }

    fn status(engines: &Engines, flow: &Resource) -> Result<Option<Value>, Error> {
        let status = engines.lifecycle.flows.status(flow);
        serde_json::to_value(status).map(Some).map_err(internal)
    }
}

/// Returns the flow of a request that shows or moves its files.
///
/// The caller needs the scopes of its creator.
fn usable_flow(api: &Api, exchange: &Exchange, principal: &Principal) -> Result<Arc<Resource>, Error> {
    let flow = api.own_resource::<FlowSettings>(exchange, principal)?;
    principal.require_for(
        &(&*flow).into(),
        settings_of::<FlowSettings>(&flow)?.needed_scopes(),
    )?;
    Ok(flow)
}

async fn preview(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let flow = usable_flow(api, exchange, &principal)?;
    let preview = api.engines.lifecycle.flows.preview(&flow).await?;
    api.json_of(exchange, &preview).await
}

async fn run(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let flow = usable_flow(api, exchange, &principal)?;
    api.engines.lifecycle.flows.run_now(&flow).await?;
    api.no_content(exchange).await
}

async fn list_jobs(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let flow = usable_flow(api, exchange, &principal)?;
    api.check_runs_jobs()?;
    let parse = |name: String| serde_json::from_value::<FlowJobState>(name.into());
    let state = urlencoded::parameter(exchange.head(), "state")
        .ok()
        .map(parse)
        .transpose();
    let unknown = "state: expected waiting, running, failed or uncertain";
    let state = state.map_err(|_| Error::BadRequest(unknown.to_owned()))?;
    let after = PageRequest::parse(exchange.head())?.after()?;
    let page = api
        .engines
        .lifecycle
        .flows
        .jobs(&flow, state, after.unwrap_or(0))
        .await?;
    api.send_list(exchange, &page).await
}

async fn decide(
    api: &Api,
    exchange: &mut Exchange,
    principal: &Principal,
    decision: FlowDecision,
) -> Result<(), Error> {
    let flow = usable_flow(api, exchange, principal)?;
    let person = Origin {
        actor: principal.actor(),
        address: Some(exchange.client().ip().to_canonical()),
        ..Origin::default()
    };
    api.engines
        .lifecycle
        .flows
        .decide(&flow, exchange.parameter(1), decision, person)
        .await?;
    api.no_content(exchange).await
}
