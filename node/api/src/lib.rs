//! REST API and the operator's API: routes, requests and JSON.
//!
//! It must not know FTP, SFTP or the configuration file.
//!
//! `routes` has the table of routes for clients, and `admin/routes` that for the operator. The handlers are in the
//! module of their subject, such as `upload` or `webhooks`; `request` parses, and `response` replies.
//! Paths in requests and responses begin at the root of the API user.

mod accounts;
mod admin;
mod changes;
mod configurations;
mod connection;
mod control;
mod dependents;
mod download;
mod events;
mod folder_creator;
mod grants;
mod health;
mod home_node;
mod jobs;
pub mod limits;
mod list;
mod listeners;
mod login;
mod me;
mod openapi;
mod pattern_warnings;
mod request;
mod resources;
mod response;
mod roles;
mod router;
mod routes;
mod shares;
mod signed_links;
mod upload;
mod users;
mod webhooks;

use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_auth::{Authenticator, Login, Principal, RegistryWriter, Scope, SecretBox};
use filegrid_backups::Backups;
use filegrid_base::client_network::network;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{self, Party};
use filegrid_base::{metrics, uring};
use filegrid_cluster::limits::RELAY_RETRY_S;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_common::registry::{MovePhase, Rights};
use filegrid_dav::{DavService, is_dav_request};
use filegrid_files::{Gate, Grant, PathMask};
use filegrid_http::exchange::{Caller, Exchange, Service};
use filegrid_http::problem;
use filegrid_http::relay::relay_request;
use filegrid_lifecycle::Lifecycle;
use filegrid_net::Drain;
use filegrid_providers::{DirectoryClient, ProviderClient};
use filegrid_targets::Targets;
use filegrid_tree::{Protocol, TreePath};
use filegrid_webhooks::WebhookService;

use self::login::session;
use self::router::{Handler, Relay};
use self::routes::ROUTES;
use self::upload::tus;

pub use self::admin::Admin;
pub use self::connection::{PublicHostKey, ServicePorts};
pub use self::events::send_activities;
pub use self::folder_creator::FolderCreator;
pub use self::grants::{RunningEdits, apply_grants};
pub use self::health::HealthService;
pub use self::jobs::JobOverview;
pub use self::list::tree::write_entry;
pub use self::listeners::HttpServer;
pub use self::login::directory::Directories;
pub use self::login::setup_url;
pub use self::openapi::{client_document, operator_document};

/// Settings of the REST API. `node/filegrid.toml` documents them.
#[derive(Debug, Clone)]
pub struct ApiSettings {
    /// URL under which clients reach the node.
    pub external_url: Option<String>,
    /// Origins of pages that may call the API.
    pub cors_origins: Vec<String>,
    /// True if clients are redirected to the home node, and not relayed.
    pub redirects: bool,
    /// True if the node runs no jobs.
    pub is_passive: bool,
    /// Ports of the process, once it listens.
    pub ports: Arc<OnceLock<ServicePorts>>,
}

/// Engines that run the webhooks and resources of this node.
#[derive(Clone)]
pub struct Engines {
    /// Delivers events to webhooks.
    pub webhooks: Arc<WebhookService>,
    /// Storage targets of mirrors and archives.
    pub targets: Arc<Targets>,
    /// Mirrors, retention rules, expectations and flows.
    pub lifecycle: Arc<Lifecycle>,
    /// Backups, and the recovery of lost files.
    pub backups: Backups,
    /// Client of the providers of single sign-on.
    pub providers: Arc<ProviderClient>,
    /// Client of LDAP directories.
    pub directories: Arc<DirectoryClient>,
    /// Requests that apply a role or a provider's rules.
    pub running_edits: Arc<RunningEdits>,
}

/// REST API of a shard.
pub struct Api {
    /// The only way to files.
    pub gate: Gate,
    /// Verifies tokens.
    pub authenticator: Authenticator,
    /// Issues tokens.
    pub login: Arc<Login>,
    /// Submits changes of accounts, and knows the home nodes.
    pub registrar: Arc<RegistryWriter>,
    /// Client of the metadata cluster.
    pub cluster: Arc<MetadataClient>,
    /// Connections to other nodes.
    pub node_pool: Rc<NodeConnectionPool>,
    /// Settings from the configuration of the node.
    pub settings: ApiSettings,
    /// State of the node's shutdown.
    pub drain: Rc<Drain>,
    /// Engines of webhooks and resources.
    pub engines: Engines,
    /// Encrypts the secrets of webhooks.
    pub secrets: Arc<SecretBox>,
    /// Serves WebDAV at the same addresses.
    pub dav: DavService,
    /// Serves the operator's API, here only to other nodes.
    pub admin: Rc<Admin>,
}

impl Service for Api {
    const IS_MOVABLE: bool = true;

    async fn call(&self, exchange: &mut Exchange) -> Result<(), Error> {
        if exchange.is_relayed() && exchange.head().path().starts_with("/admin/") {
            return Box::pin(self.admin.call(exchange)).await;
        }
        if exchange.is_relayed() && exchange.head().path().starts_with(events::ACTIVITIES_PATH) {
            return Box::pin(self.receive_activities(exchange)).await;
        }
        if FolderCreator::is_requested(exchange) {
            return Box::pin(self.admin.folder_creator().serve(exchange)).await;
        }
        let principal = self.authenticate(exchange);
        let party = match &principal {
            Ok(principal) => Party::Association(principal.association),
            Err(_) => Party::Network(network(exchange.client().ip())),
        };
        fair_queue::turn(party).await;
        let handled = if is_dav_request(exchange.head()) {
            let cors = |exchange: &Exchange, head| self.with_cors(exchange, head);
            // Each request allocates and copies this future, so rarer branches have their own.
            Box::pin(self.dav.call(exchange, principal, &cors)).await
        } else {
            match self.route(exchange, principal).await {
                Ok(()) => Ok(()),
                Err(error) => Box::pin(self.send_error(exchange, error)).await,
            }
        };
        if let Some(status) = exchange.status() {
            metrics::answered(exchange.via(), status);
        }
        handled
    }

    async fn refuse(&self, exchange: &mut Exchange, error: Error) -> Result<(), Error> {
        self.send_error(exchange, error).await
    }
}

impl Api {
    async fn route(
        &self,
        exchange: &mut Exchange,
        principal: Result<Rc<Principal>, Error>,
    ) -> Result<(), Error> {
        if exchange.head().method() == "OPTIONS" {
            exchange.log().operation = "preflight";
            return Box::pin(self.preflight(exchange)).await;
        }
        let route = router::find(&ROUTES, exchange)?;
        let rules = &route.rules;
        exchange.log().operation = rules.operation;
        if rules.logs_url {
            exchange.log().path = exchange.head().path().to_owned();
            exchange.log().has_url_path = true;
        }
        route.check(exchange.head())?;
        let handler = match &route.handler {
            Handler::Open(handler) => return handler.handle(self, exchange).await,
            Handler::User(handler) => handler,
        };
        let principal = principal?;
        exchange.log().caller = Caller::User(Rc::clone(&principal));
        if rules.relay == Relay::Never {
            let (registry, association) = (self.registrar.registry(), principal.association);
            registry
                .wait_for_move(association, MovePhase::Draining, uring::sleep)
                .await?;
            // These use the store too, if this process has it.
            if let Ok(Some(home)) = registry.remote_home(association)
                && Box::pin(exchange.pass_to(home)).await
            {
                return Ok(());
            }
            if accounts::needs_tree(exchange, &registry.current(), &principal)
                && let Ok(Some(node)) = self.remote_home(exchange, &principal).await
            {
                let relayed = Box::pin(relay_request(&self.node_pool, node, exchange)).await;
                // If the home node has not received the request, this one answers, and keeps covered names closed.
                if !matches!(relayed, Err(Error::Unavailable { .. })) {
                    return relayed;
                }
            }
        } else if let Some(node) = self.remote_home(exchange, &principal).await? {
            if rules.relay == Relay::Stream {
                return Box::pin(self.relay_events(exchange, node)).await;
            }
            return Box::pin(self.relay(exchange, node)).await;
        }
        let protocol = if session::has_session(exchange.head()) {
            Protocol::Web
        } else {
            Protocol::Api
        };
        let files = exchange
            .enter(&self.gate, Grant::Login(Rc::clone(&principal)), protocol)
            .await?;
        files.require_any(rules.scopes)?;
        if rules.is_job && exchange.head().method() != "GET" {
            self.check_runs_jobs()?;
        }
        handler.handle(self, exchange, principal).await
    }

    /// Refuses a request that needs a running job, which would never reply on a passive node.
    fn check_runs_jobs(&self) -> Result<(), Error> {
        if self.settings.is_passive {
            let detail =
                "this node was started with --passive, and runs no flows, webhooks, mirrors or other jobs";
            return Err(Error::Conflict(detail.to_owned()));
        }
        Ok(())
    }

    /// Sends an error as the response, if none has begun.
    async fn send_error(&self, exchange: &mut Exchange, error: Error) -> Result<(), Error> {
        let show = |exchange: &Exchange, error| {
            let error = match exchange.caller() {
                Caller::User(principal) => PathMask::from(&**principal).hide(error),
                _ => error,
            };
            tus::shown_error(exchange.head(), error)
        };
        let complete = |exchange: &Exchange, head| {
            self.with_common_fields(exchange, shares::with_password_challenge(exchange.head(), head))
        };
        problem::send_adapted_error(exchange, error, show, complete).await
    }
}

/// Returns the root of an API user as a prefix of paths: empty for the root of the association.
fn root_prefix(principal: &Principal) -> String {
    if principal.root.is_root() {
        String::new()
    } else {
        principal.root.to_string()
    }
}

/// Returns a path of the tree as an API user sees it, without the prefix of [`root_prefix`].
fn strip_root<'p>(prefix: &str, path: &'p str) -> &'p str {
    match path.strip_prefix(prefix) {
        Some("") => "/",
        Some(rest) => rest,
        None => path,
    }
}

/// Parses a path in a request.
fn parse_path(text: &str) -> Result<TreePath, Error> {
    TreePath::parse(text).map_err(|error| Error::BadRequest(error.to_string()))
}

/// Returns the root of an account or API user as the caller sees it; `None` if it is out of sight.
fn shown_root(principal: &Principal, root: &str) -> Option<String> {
    let place = principal.view.as_ref().and_then(|view| view.place_of(root));
    let folder = place.filter(|place| !place.name.is_root());
    // A closed folder shows no name but its own.
    if folder.is_some_and(|folder| folder.rights == Rights::NONE && folder.path.as_str() != root) {
        return None;
    }
    principal
        .name_of(&TreePath::from_walk(root))
        .map(|name| name.to_string())
}

/// Checks that an API user has all these scopes.
fn require_all(principal: &Principal, scopes: &[Scope]) -> Result<(), Error> {
    scopes.iter().try_for_each(|scope| principal.require(*scope))
}

/// Returns the error for a failure that only a bug can cause.
fn internal(cause: impl std::fmt::Display) -> Error {
    Error::Internal(cause.to_string())
}

/// Returns the error for a request that the client may repeat after a moment.
fn unavailable(detail: impl Into<String>) -> Error {
    Error::Unavailable {
        detail: detail.into(),
        retry_after: Duration::from_secs(RELAY_RETRY_S),
    }
}

/// Rewrites paths of the tree as an API user sees them.
fn strip_roots<'p>(principal: &Principal, paths: impl Iterator<Item = &'p mut String>) {
    let prefix = root_prefix(principal);
    for path in paths {
        *path = strip_root(&prefix, path).to_owned();
    }
}
