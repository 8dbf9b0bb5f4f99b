//! `/metrics` and the health checks, on a listener of their own.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use filegrid_base::error::Error;
use filegrid_base::metrics::{self, Health, Outage};
use filegrid_cluster::metadata::MetadataClient;
use filegrid_http::exchange::{Exchange, RequestHead, Response, ResponseHead, Service};
use filegrid_http::problem;
use filegrid_meta::node_api::{Machine, StopAnswer, StopVerdict};

use crate::internal;
use crate::request::query;
use crate::router::{GET, Route, RouteRules, find};

/// Media type of the health checks.
const PLAIN: &str = "text/plain; charset=utf-8";

static ROUTES: LazyLock<Vec<Route<HealthService>>> = LazyLock::new(|| {
    let rules = RouteRules::new("request");
    vec![
        rules.open(GET, "/metrics", HealthService::metrics),
        rules.open(GET, "/livez", HealthService::live),
        rules.open(GET, "/readyz", HealthService::ready),
        rules.open(GET, "/may-stop", HealthService::may_stop),
        rules.open(GET, "/in-sync", HealthService::in_sync),
    ]
});

/// Metrics and health checks for monitoring systems and load balancers.
pub struct HealthService {
    /// State of the node.
    pub health: Arc<Health>,
    /// Client of the metadata cluster.
    pub cluster: Arc<MetadataClient>,
}

impl Service for HealthService {
    /// Monitoring systems send requests every few seconds.
    const IS_LOGGED: bool = false;

    /// Anybody can send requests here, and the listener shares its limit with that of the operator.
    fn settles(&self, _: &RequestHead) -> bool {
        false
    }

    async fn call(&self, exchange: &mut Exchange) -> Result<(), Error> {
        match self.route(exchange).await {
            Ok(()) => Ok(()),
            Err(error) => problem::send_error(exchange, error).await,
        }
    }
}

impl HealthService {
    async fn route(&self, exchange: &mut Exchange) -> Result<(), Error> {
        // Scrapers may add parameters, so the query is not checked.
        find(&ROUTES, exchange)?.call_open(self, exchange).await
    }

    async fn metrics(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let text = metrics::text(&self.health).map_err(internal)?;
        reply(exchange, 200, metrics::CONTENT_TYPE, text).await
    }

    async fn live(&self, exchange: &mut Exchange) -> Result<(), Error> {
        // The response itself shows that a shard is running.
        reply(exchange, 200, PLAIN, "ok\n".to_owned()).await
    }

    async fn ready(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let excluded = query::values(exchange.head(), "exclude").unwrap_or_default();
        let ignored = excluded.iter().any(|name| name == "no-primary");
        let reasons = self.health.reasons_except(ignored.then_some(Outage::NoPrimary));
        if !reasons.is_empty() {
            return reply(exchange, 503, PLAIN, reasons.join("\n") + "\n").await;
        }
        let lines = ["ok"].into_iter().chain(self.health.warnings());
        let text = lines.map(|line| format!("{line}\n")).collect();
        reply(exchange, 200, PLAIN, text).await
    }

    async fn may_stop(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let machine = Machine {
            node: Some(self.cluster.host()),
            member: None,
            is_whole: !query::flag(exchange.head(), "nodeOnly")?,
        };
        let verdict = self.cluster.survey().await.may_stop(machine);
        let verdict = verdict.unwrap_or_else(StopVerdict::unknown);
        let status = match verdict.answer() {
            StopAnswer::Yes => 200,
            StopAnswer::NotNow => 503,
            StopAnswer::AtACost => 409,
        };
        if exchange.head().header("accept") == Some(b"application/json") {
            let json = serde_json::to_string(&verdict).map_err(internal)?;
            return reply(exchange, status, "application/json", json).await;
        }
        reply(exchange, status, PLAIN, verdict.lines()).await
    }

    async fn in_sync(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let awaited = self.cluster.survey().await.awaited_catch_ups(self.cluster.host());
        if awaited.is_empty() {
            return reply(exchange, 200, PLAIN, "ok\n".to_owned()).await;
        }
        reply(exchange, 503, PLAIN, awaited.join("\n") + "\n").await
    }
}

async fn reply(exchange: &mut Exchange, status: u16, kind: &str, text: String) -> Result<(), Error> {
    let head = ResponseHead::new(status)
        .field("Content-Type", kind)
        .field("Cache-Control", "no-store");
    let body = Cow::Owned(text.into_bytes());
    exchange.reply(Response { head, body }).await
}
