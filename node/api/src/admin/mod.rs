//! `/admin`: REST API of the operator, on a listener of its own. Requests need an operator's token.
//!
//! The listener also serves the console, a page that uses this API.
//!
//! The API has its own connections and thread, so it works while clients flood the node. One port serves TLS and plain
//! text, so that `curl` on loopback needs no certificate.
//!
//! The console has no routes of its own, so scripts can do all that it does. It keeps the token in the storage of its
//! tab, because browsers would send a cookie to the clients' port too.

mod accounts;
mod associations;
mod backups;
mod bin;
mod clock;
mod cluster_version;
mod failures;
mod history;
mod lost;
mod nodes;
mod operators;
mod other_nodes;
pub(crate) mod overview;
mod registry;
mod routes;
mod secrets_keys;
mod sessions;
mod shares;
mod status;
mod transport;
mod usage;
mod users;

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{ConsoleUser, RegistryWriter};
use filegrid_base::error::Error;
use filegrid_base::metrics::Health;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_common::registry::{AssociationState, ConsoleRole, NO_NODE, Registry};
use filegrid_files::Gate;
use filegrid_http::exchange::{Caller, Exchange, RequestHead, Response, ResponseHead, Service};
use filegrid_http::problem;
use filegrid_tree::AssociationId;
use serde::Serialize;

use crate::response::{empty, to_json};
use crate::router::{Relay, find};
use crate::{ApiSettings, Engines, unavailable};

pub(crate) use self::routes::OPERATOR_ROUTES;

/// REST API of the operator, for a shard.
pub struct Admin {
    /// The only way to files.
    pub gate: Gate,
    /// Submits changes of the registry.
    pub registrar: Arc<RegistryWriter>,
    /// Client of the metadata cluster.
    pub cluster: Arc<MetadataClient>,
    /// Engines of webhooks and resources.
    pub engines: Engines,
    /// Connections to other nodes.
    pub node_pool: Rc<NodeConnectionPool>,
    /// Settings from the configuration of the node.
    pub settings: ApiSettings,
    /// State of the node.
    pub health: Arc<Health>,
}

/// Object in the response to `PATCH`, with the field that programs for version 0.1.0 check.
#[derive(Serialize)]
struct ChangedJson<T> {
    #[serde(flatten)]
    object: T,
    rslt: &'static str,
}

impl<T> From<T> for ChangedJson<T> {
    fn from(object: T) -> Self {
        Self { object, rslt: "OK" }
    }
}

impl Service for Admin {
    const IS_MOVABLE: bool = true;
    const IS_FOR_OPERATORS: bool = true;

    fn settles(&self, head: &RequestHead) -> bool {
        let authorization = head.header("authorization");
        self.registrar.authenticate_operator(authorization).is_ok()
    }

    async fn call(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let Err(error) = self.route(exchange).await else {
            return Ok(());
        };
        problem::send_adapted_error(exchange, error, |_, error| error, |_, head| uncached(head)).await
    }
}

impl Admin {
    async fn route(&self, exchange: &mut Exchange) -> Result<(), Error> {
        exchange.log().operation = "admin";
        exchange.log().path = exchange.head().path().to_owned();
        exchange.log().has_url_path = true;
        transport::check(exchange)?;
        if !routes::is_public(exchange.head().path()) {
            let authorization = exchange.head().header("authorization");
            let ConsoleUser { name, role } = self.registrar.authenticate_operator(authorization)?;
            let association = None;
            exchange.log().caller = Caller::Named { association, name };
            if role == ConsoleRole::Viewer && !matches!(exchange.head().method(), "GET" | "HEAD") {
                return Err(Error::Forbidden(
                    "a viewer can only read; this needs the role operator".to_owned(),
                ));
            }
        }
        let route = find(&OPERATOR_ROUTES, exchange)?;
        route.check(exchange.head())?;
        // Another node asks for the files of a group, and an empty answer would pass for a true one.
        if exchange.is_relayed() && self.cluster.node() == NO_NODE && !route.rules.is_for_process {
            return Err(unavailable(
                "this node does not serve its files at the moment: try again",
            ));
        }
        if route.rules.relay != Relay::Never {
            let key = association_key(exchange)?;
            find_association(&self.registrar.current(), key)?;
            if self.relay_to_home_node(exchange, key).await? {
                return Ok(());
            }
        }
        route.call_open(self, exchange).await
    }

    /// Leaves a request to the group of a home node if that runs in this process.
    ///
    /// Returns false if it stays here.
    async fn pass_to_home(&self, exchange: &mut Exchange, home: Option<u64>) -> bool {
        match home.filter(|home| *home != self.cluster.node()) {
            Some(home) => exchange.pass_to(home).await,
            None => false,
        }
    }

    pub(crate) async fn json_of(&self, exchange: &mut Exchange, value: &impl Serialize) -> Result<(), Error> {
        self.object(exchange, 200, value).await
    }

    /// Replies with an object and this status, which is 201 for a new one.
    pub(crate) async fn object(
        &self,
        exchange: &mut Exchange,
        status: u16,
        value: &impl Serialize,
    ) -> Result<(), Error> {
        let head = ResponseHead::new(status).field("Content-Type", "application/json");
        let body = to_json(value)?.into();
        reply(exchange, Response { head, body }).await
    }

    /// Replies that the request is done and returns nothing.
    pub(crate) async fn no_content(&self, exchange: &mut Exchange) -> Result<(), Error> {
        exchange.reply(empty(ResponseHead::new(204))).await
    }
}

/// Forbids caches to store a response, which may contain tokens and keys.
fn uncached(head: ResponseHead) -> ResponseHead {
    head.field("Cache-Control", "no-store")
}

/// Sends a response that no cache may store.
async fn reply(exchange: &mut Exchange, Response { head, body }: Response) -> Result<(), Error> {
    let head = uncached(head);
    exchange.reply(Response { head, body }).await
}

/// Returns the name of the operator who has sent a request.
pub(crate) fn operator_of(exchange: &Exchange) -> String {
    match exchange.caller() {
        Caller::Named { name, .. } => name.clone(),
        // Only public paths have no operator, and they create nothing.
        Caller::Unknown | Caller::User(_) => String::new(),
    }
}

/// Returns the key of the association in the path of a request.
pub(crate) fn association_key(exchange: &Exchange) -> Result<AssociationId, Error> {
    let text = exchange.parameter(0);
    text.parse::<AssociationId>()
        .map_err(|_| Error::BadRequest(format!("{text} is no AssociationKey: it is a UUID")))
}

pub(crate) fn find_association(registry: &Registry, key: AssociationId) -> Result<&AssociationState, Error> {
    let found = registry.association_state(key);
    found.ok_or_else(|| Error::NotFound(format!("the association {key} does not exist")))
}
