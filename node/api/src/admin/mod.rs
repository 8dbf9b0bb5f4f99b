//! `/admin`: REST API of the operator, on a listener of its own. Requests need an operator's token.
//!
//! The listener also serves the console, a page that uses this API.

mod accounts;
mod associations;
mod bin;
mod failures;
mod lost;
mod mirrors;
mod nodes;
mod operators;
mod other_nodes;
mod sessions;
mod targets;
mod transport;
mod usage;
mod users;

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::RegistryWriter;
use filegrid_base::access_log::report_error;
use filegrid_base::error::Error;
use filegrid_cluster::metadata::MetadataClient;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_http::exchange::{Caller, Exchange, Response, ResponseHead, Service};
use filegrid_http::problem;
use filegrid_lifecycle::StorageService;
use filegrid_store::Store;
use filegrid_targets::{TargetSettings, Targets};
use filegrid_webhooks::WebhookService;
use serde::Serialize;
use uuid::Uuid;

use crate::request::pages::PageRequest;
use crate::router::{Handling, Parameters, Query, Route, find};
use crate::webhooks::DeliveryQuery;

pub(super) const ROUTES: &[Route<Admin>] = &[
    Route::open("GET, HEAD", "/", |_, exchange, _| {
        Box::pin(filegrid_web::send_start_page(exchange, "console.html"))
    }),
    Route::open("GET, HEAD", "/web/{file}", |_, exchange, parameters| {
        Box::pin(async move { filegrid_web::send_file(exchange, parameters.get(0)).await })
    }),
    Route::open("GET, HEAD", DOCUMENT, |admin, exchange, _| {
        Box::pin(admin.openapi(exchange))
    }),
    Route::open("GET, HEAD", DOCUMENT_PAGE, |admin, exchange, _| {
        Box::pin(admin.docs(exchange))
    }),
    compatible(
        "GET, HEAD",
        "/admin/associations",
        PageRequest::NAMES,
        |admin, exchange, _| Box::pin(admin.list_associations(exchange)),
    ),
    compatible("POST", "/admin/associations", &[], |admin, exchange, _| {
        Box::pin(admin.create_association(exchange))
    }),
    compatible(
        "GET, HEAD",
        ASSOCIATION,
        &["wait"],
        |admin, exchange, parameters| Box::pin(admin.get_association(exchange, parameters)),
    ),
    compatible("PATCH", ASSOCIATION, &[], |admin, exchange, parameters| {
        Box::pin(admin.update_association(exchange, parameters))
    }),
    compatible(
        "DELETE",
        ASSOCIATION,
        &["force"],
        |admin, exchange, parameters| Box::pin(admin.delete_association(exchange, parameters)),
    ),
    compatible(
        "GET, HEAD",
        USERS,
        PageRequest::NAMES,
        |admin, exchange, parameters| Box::pin(admin.list_users(exchange, parameters)),
    ),
    compatible("POST", USERS, &[], |admin, exchange, parameters| {
        Box::pin(admin.create_user(exchange, parameters))
    }),
    compatible("GET, HEAD", USER, &[], |admin, exchange, parameters| {
        Box::pin(admin.get_user(exchange, parameters))
    }),
    compatible("PATCH", USER, &[], |admin, exchange, parameters| {
        Box::pin(admin.update_user(exchange, parameters))
    }),
    compatible("DELETE", USER, &[], |admin, exchange, parameters| {
        Box::pin(admin.delete_user(exchange, parameters))
    }),
    compatible("POST", ROTATE, &[], |admin, exchange, parameters| {
        Box::pin(admin.rotate_secret(exchange, parameters))
    }),
    Route {
        query: Query::Only(&["cursor"]),
        ..Route::open("GET, HEAD", BIN, |admin, exchange, parameters| {
            Box::pin(admin.list_bin(exchange, parameters))
        })
    },
    Route::open("DELETE", BIN, |admin, exchange, parameters| {
        Box::pin(admin.empty_bin(exchange, parameters))
    }),
    Route::open("DELETE", BIN_ENTRY, |admin, exchange, parameters| {
        Box::pin(admin.delete_from_bin(exchange, parameters))
    }),
    Route::open("POST", BIN_RESTORE, |admin, exchange, parameters| {
        Box::pin(admin.restore_from_bin(exchange, parameters))
    }),
    Route {
        query: Query::Only(&["cursor", "limit", "username"]),
        ..Route::open("GET, HEAD", ACCOUNTS, |admin, exchange, parameters| {
            Box::pin(admin.list_accounts(exchange, parameters))
        })
    },
    Route::open("POST", ACCOUNTS, |admin, exchange, parameters| {
        Box::pin(admin.create_account(exchange, parameters))
    }),
    Route::open("GET, HEAD", ACCOUNT, |admin, exchange, parameters| {
        Box::pin(admin.get_account(exchange, parameters))
    }),
    Route::open("PATCH", ACCOUNT, |admin, exchange, parameters| {
        Box::pin(admin.update_account(exchange, parameters))
    }),
    Route::open("DELETE", ACCOUNT, |admin, exchange, parameters| {
        Box::pin(admin.delete_account(exchange, parameters))
    }),
    Route::open("GET, HEAD", "/admin/nodes", |admin, exchange, _| {
        Box::pin(admin.list_nodes(exchange))
    }),
    Route::open("GET, HEAD", NODE, |admin, exchange, parameters| {
        Box::pin(admin.get_node(exchange, parameters))
    }),
    Route::open("PATCH", NODE, |admin, exchange, parameters| {
        Box::pin(admin.update_node(exchange, parameters))
    }),
    Route {
        query: Query::Only(&["cursor", "Cursor"]),
        ..Route::open("GET, HEAD", "/admin/lost", |admin, exchange, _| {
            Box::pin(admin.list_lost(exchange))
        })
    },
    Route {
        query: Query::Only(&["cursor"]),
        ..Route::open("GET, HEAD", "/admin/webhooks", |admin, exchange, _| {
            Box::pin(admin.list_webhooks(exchange))
        })
    },
    Route::open("GET, HEAD", WEBHOOK, |admin, exchange, parameters| {
        Box::pin(admin.get_webhook(exchange, parameters))
    }),
    Route {
        query: Query::Only(DeliveryQuery::NAMES),
        ..Route::open("GET, HEAD", DELIVERIES, |admin, exchange, parameters| {
            Box::pin(admin.list_deliveries(exchange, parameters))
        })
    },
    Route::open("POST", RETRY, |admin, exchange, parameters| {
        Box::pin(admin.retry_delivery(exchange, parameters))
    }),
    Route::open("GET, HEAD", "/admin/targets", |admin, exchange, _| {
        Box::pin(admin.list_resources::<TargetSettings>(exchange))
    }),
    Route::open("POST", "/admin/targets", |admin, exchange, _| {
        Box::pin(admin.create_resource::<TargetSettings>(exchange))
    }),
    Route::open("GET, HEAD", TARGET, |admin, exchange, parameters| {
        Box::pin(admin.get_resource::<TargetSettings>(exchange, parameters))
    }),
    Route::open("PATCH", TARGET, |admin, exchange, parameters| {
        Box::pin(admin.update_target(exchange, parameters))
    }),
    Route::open("DELETE", TARGET, |admin, exchange, parameters| {
        Box::pin(admin.delete_target(exchange, parameters))
    }),
    Route::open("POST", TARGET_TEST, |admin, exchange, parameters| {
        Box::pin(admin.test_target(exchange, parameters))
    }),
    Route {
        query: Query::Only(&["cursor"]),
        ..Route::open("GET, HEAD", "/admin/mirrors", |admin, exchange, _| {
            Box::pin(admin.list_mirrors(exchange))
        })
    },
    Route::open("GET, HEAD", MIRROR, |admin, exchange, parameters| {
        Box::pin(admin.get_mirror(exchange, parameters))
    }),
    Route {
        query: Query::Only(PageRequest::NAMES),
        ..Route::open("GET, HEAD", "/admin/sessions", |admin, exchange, _| {
            Box::pin(admin.list_sessions(exchange))
        })
    },
    Route::open("DELETE", SESSION, |admin, exchange, parameters| {
        Box::pin(admin.end_session(exchange, parameters))
    }),
    Route::open("GET, HEAD", "/admin/failures", |admin, exchange, _| {
        Box::pin(admin.list_failures(exchange))
    }),
    Route::open("GET, HEAD", "/admin/operators", |admin, exchange, _| {
        Box::pin(admin.list_operators(exchange))
    }),
    Route::open("POST", "/admin/operators", |admin, exchange, _| {
        Box::pin(admin.create_operator(exchange))
    }),
    Route::open("GET, HEAD", OPERATOR, |admin, exchange, parameters| {
        Box::pin(admin.get_operator(exchange, parameters))
    }),
    Route::open("DELETE", OPERATOR, |admin, exchange, parameters| {
        Box::pin(admin.delete_operator(exchange, parameters))
    }),
];

const DOCUMENT: &str = "/openapi.json";
const DOCUMENT_PAGE: &str = "/docs";
const ASSOCIATION: &str = "/admin/associations/{key}";
const USERS: &str = "/admin/associations/{key}/users";
const USER: &str = "/admin/associations/{key}/users/{access_key}";
const ROTATE: &str = "/admin/associations/{key}/users/{access_key}/rotate";
const BIN: &str = "/admin/associations/{key}/bin";
const BIN_ENTRY: &str = "/admin/associations/{key}/bin/{id}";
const BIN_RESTORE: &str = "/admin/associations/{key}/bin/{id}/restore";
const ACCOUNTS: &str = "/admin/associations/{key}/accounts";
const ACCOUNT: &str = "/admin/associations/{key}/accounts/{id}";
const NODE: &str = "/admin/nodes/{id}";
const WEBHOOK: &str = "/admin/webhooks/{id}";
const DELIVERIES: &str = "/admin/webhooks/{id}/deliveries";
const RETRY: &str = "/admin/webhooks/{id}/deliveries/{delivery}/retry";
const TARGET: &str = "/admin/targets/{id}";
const TARGET_TEST: &str = "/admin/targets/{id}/test";
const MIRROR: &str = "/admin/mirrors/{id}";
const SESSION: &str = "/admin/sessions/{id}";
const OPERATOR: &str = "/admin/operators/{name}";

/// Creates a route that reads some query parameters, and ignores others.
const fn compatible(
    methods: &'static str,
    path: &'static str,
    names: &'static [&'static str],
    handler: for<'a> fn(&'a Admin, &'a mut Exchange, Parameters) -> Handling<'a>,
) -> Route<Admin> {
    Route {
        query: Query::Compatible(names),
        ..Route::open(methods, path, handler)
    }
}

/// REST API of the operator, for a shard.
pub struct Admin {
    /// The store.
    pub store: Store,
    /// Submits changes of the registry.
    pub registrar: Arc<RegistryWriter>,
    /// Client of the metadata cluster.
    pub cluster: Arc<MetadataClient>,
    /// Delivers events to webhooks.
    pub webhooks: Arc<WebhookService>,
    /// Storage targets of mirrors and archives.
    pub targets: Arc<Targets>,
    /// Mirrors, retention rules and recovery.
    pub storage: Arc<StorageService>,
    /// Connections to other nodes.
    pub node_pool: Rc<NodeConnectionPool>,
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
    async fn call(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let Err(error) = self.route(exchange).await else {
            return Ok(());
        };
        report_error(&error, exchange.log().request_id);
        problem::send_error(exchange, error).await
    }
}

impl Admin {
    async fn route(&self, exchange: &mut Exchange) -> Result<(), Error> {
        exchange.log().operation = "admin";
        exchange.log().path = exchange.head().path().to_owned();
        transport::check(exchange)?;
        if !is_public(exchange.head().path()) {
            let authorization = exchange.head().header("authorization");
            let name = self.registrar.authenticate_operator(authorization)?;
            let association = None;
            exchange.log().caller = Caller::Named { association, name };
        }
        let (route, parameters) = find(ROUTES, exchange.head())?;
        route.check(exchange.head())?;
        route.call_open(self, exchange, parameters).await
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
        let body = serde_json::to_vec(value).map_err(|error| Error::Internal(error.to_string()))?;
        self.json_with_status(exchange, status, body.into()).await
    }

    /// Replies that the request is done and returns nothing.
    pub(crate) async fn no_content(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.empty(exchange, 204).await
    }

    async fn empty(&self, exchange: &mut Exchange, status: u16) -> Result<(), Error> {
        let (head, body) = (ResponseHead::new(status), Cow::Borrowed(&[][..]));
        exchange.reply(Response { head, body }).await
    }

    async fn json_with_status(
        &self,
        exchange: &mut Exchange,
        status: u16,
        body: Cow<'static, [u8]>,
    ) -> Result<(), Error> {
        let head = ResponseHead::new(status).field("Content-Type", "application/json");
        exchange.reply(Response { head, body }).await
    }
}

/// Returns true for the paths of pages and documents, which need no token.
fn is_public(path: &str) -> bool {
    matches!(path, "/" | DOCUMENT | DOCUMENT_PAGE) || path.starts_with("/web/")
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
fn association_key(parameters: &Parameters) -> Result<Uuid, Error> {
    let text = parameters.get(0);
    Uuid::try_parse(text).map_err(|_| Error::BadRequest(format!("{text} is no AssociationKey: it is a UUID")))
}
