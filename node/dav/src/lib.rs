//! WebDAV (RFC 4918, class 1 and 2) at `/dav/`, for mounted directories and for raw uploads.
//!
//! It must not know the REST API.
//!
//! | module | contents |
//! |---|---|
//! | `user` | authentication by token or password, and rights |
//! | `url`, `headers`, `if_header`, `times`, `xml`, `long_response` | parts of requests and responses |
//! | `conditions` | conditions of changes |
//! | `propfind`, `proppatch`, `properties` | listings and properties |
//! | `get`, `put` | downloads and uploads |
//! | `copy_move` | copies and moves |
//! | `lock` | locks |
//!
//! The methods without a file of their own are here. `files/` and the tree decide what a request may change.
//!
//! The methods are our own. `dav-server` 0.11 needs tokio and `Send` futures, closes a file before it checks its
//! length, copies directories file by file, and ignores `X-OC-Mtime`.
//!
//! Requests are always relayed, because Windows shows an empty directory after a redirect.

mod conditions;
mod copy_move;
mod get;
mod headers;
mod if_header;
pub mod limits;
mod lock;
mod long_response;
mod properties;
mod propfind;
mod proppatch;
mod put;
mod times;
mod url;
mod user;
mod xml;

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Login, Principal, Scope};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{self, Party};
use filegrid_base::metrics::ClientProtocol;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_files::{ChangeId, Gate, Grant, LockedUse, PathMask, Right, UserFiles, lock_id};
use filegrid_http::exchange::{Exchange, RequestHead, Response, ResponseHead};
use filegrid_http::{problem, relay};
use filegrid_tree::{Command, Condition, Protocol, Row, TreeError, TreePath};
use uuid::Uuid;

use self::headers::Depth;
use self::if_header::IfHeader;
use self::user::DavUser;

pub use self::url::is_dav_path;
pub use self::user::basic_credentials;

/// Methods of the service, for the `Allow` field.
pub const DAV_METHODS: &str =
    "OPTIONS, GET, HEAD, PUT, DELETE, PROPFIND, PROPPATCH, MKCOL, COPY, MOVE, LOCK, UNLOCK";
/// Methods that apply to an existing file.
const FILE_METHODS: &str = "OPTIONS, GET, HEAD, PUT, DELETE, PROPFIND, PROPPATCH, COPY, MOVE, LOCK, UNLOCK";
/// Methods that apply to an existing directory.
const DIRECTORY_METHODS: &str = "OPTIONS, GET, HEAD, DELETE, PROPFIND, PROPPATCH, COPY, MOVE, LOCK, UNLOCK";

/// Function that adds the fields of CORS to the head of a response.
pub type AddCors<'a> = &'a dyn Fn(&Exchange, ResponseHead) -> ResponseHead;

/// WebDAV service of a shard.
pub struct DavService {
    /// The only way to files.
    pub gate: Gate,
    /// Checks the passwords of accounts.
    pub login: Arc<Login>,
    /// Connections to other nodes.
    pub links: Rc<NodeConnectionPool>,
}

/// Request of an authenticated user for a path.
struct DavRequest<'s> {
    cors: AddCors<'s>,
    files: UserFiles,
    /// True if the user has sent a password instead of a token, as mounted directories do.
    has_password: bool,
    /// Path as the client spells it, from its root on.
    named: TreePath,
    /// Path in the tree of the association.
    path: TreePath,
    /// Time of the request in Unix milliseconds.
    begin_ms: i64,
    conditions: IfHeader,
    /// IDs of the locks whose tokens the client has sent, sorted.
    known_locks: Vec<Uuid>,
}

impl DavService {
    /// Handles a request that [`is_dav_request`] accepts. `principal` is the result for its bearer token.
    ///
    /// # Errors
    ///
    /// Those of the connection. Other errors are sent to the client.
    pub async fn call(
        &self,
        exchange: &mut Exchange,
        principal: Result<Rc<Principal>, Error>,
        cors: AddCors<'_>,
    ) -> Result<(), Error> {
        exchange.set_protocol(ClientProtocol::WebDav);
        exchange.log().operation = operation(exchange.head().method());
        if exchange.head().method() == "OPTIONS" {
            return reply(exchange, cors(exchange, capabilities())).await;
        }
        if exchange.head().path() == "/" {
            let depth = Depth::of(exchange.head()).unwrap_or(Depth::Zero);
            let head = cors(exchange, ResponseHead::new(207));
            return propfind::list_host(head, depth).finish(exchange).await;
        }
        let mut mask = PathMask::default();
        match self.handle(exchange, principal, cors, &mut mask).await {
            Ok(()) => Ok(()),
            Err(error) => send_error(exchange, mask.hide(error), cors).await,
        }
    }

    /// Handles a request. Sets the mask for the paths that must not appear in errors.
    async fn handle(
        &self,
        exchange: &mut Exchange,
        principal: Result<Rc<Principal>, Error>,
        cors: AddCors<'_>,
        mask: &mut PathMask,
    ) -> Result<(), Error> {
        let user = DavUser::authenticate(exchange, &self.login, principal).await?;
        let principal = &user.principal;
        let association = principal.association;
        *mask = PathMask::from(&**principal);
        if let Some(node) = relay::remote_home(self.login.registry(), exchange, association).await? {
            return relay::relay_request(&self.links, node, exchange).await;
        }
        let grant = Grant::Login(Rc::clone(principal));
        let files = exchange.enter(&self.gate, grant, Protocol::WebDav).await?;
        if user.has_password {
            // Until now the request belonged to an unknown client.
            fair_queue::turn(Party::Association(association)).await;
        }
        let named = url::parse_path(exchange.head().path())?;
        let conditions = match headers::checked_text(exchange.head(), "If")? {
            Some(text) => IfHeader::parse(text)?,
            None => IfHeader::default(),
        };
        let mut known_locks: Vec<_> = conditions.tokens().filter_map(lock_id).collect();
        known_locks.sort_unstable();
        let request = DavRequest {
            cors,
            path: files.equivalent_path(&named).await?,
            named,
            files,
            has_password: user.has_password,
            begin_ms: clock::now_ms(),
            conditions,
            known_locks,
        };
        exchange.log().set_paths([&request.path]);
        request.dispatch(exchange).await
    }
}

impl DavRequest<'_> {
    async fn dispatch(&self, exchange: &mut Exchange) -> Result<(), Error> {
        match exchange.head().method() {
            "GET" | "HEAD" => self.get(exchange).await,
            "PROPFIND" => self.propfind(exchange).await,
            "PUT" => self.put(exchange).await,
            "MKCOL" => self.make_collection(exchange).await,
            "DELETE" => self.delete(exchange).await,
            "PROPPATCH" => self.proppatch(exchange).await,
            "COPY" => self.copy(exchange).await,
            "MOVE" => self.move_entry(exchange).await,
            "LOCK" => self.lock(exchange).await,
            "UNLOCK" => self.unlock(exchange).await,
            _ => Err(Error::MethodNotAllowed {
                allow: DAV_METHODS.to_owned(),
            }),
        }
    }

    async fn make_collection(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.files.require(Scope::FileCreate)?;
        let has_body = match exchange.body_remaining() {
            Some(bytes) => bytes > 0,
            None => !exchange.fill().await?.is_empty(),
        };
        if has_body {
            return Err(Error::UnsupportedMedia("MKCOL accepts no body".to_owned()));
        }
        if !self.files.is_free(&self.path)? && !self.files.is_unclaimed(&self.path)? {
            let is_dir = self.files.always_exists(&self.path)
                || matches!(self.files.visible_row(&self.path)?, Some(Row::Dir(_)));
            let detail = if is_dir {
                "this directory exists already"
            } else {
                "a file has this name"
            };
            return Err(wrong_entry(detail, is_dir));
        }
        let conditions = self.check_conditions(exchange.head(), None).await?;
        self.check_locks(&self.path, LockedUse::Write).await?;
        let command = self.files.mkdir_command(&self.path, false);
        let change = self
            .files
            .change_if(conditions, command)
            .await
            .map_err(missing_parent)?;
        self.changed(exchange, self.head(exchange, 201), &change).await
    }

    async fn delete(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.files.require_upfront(Scope::FileDelete)?;
        if self.files.visible_row(&self.path)?.is_none() {
            self.files.require_right(Right::Delete, &self.path)?;
        }
        self.files.check_not_root(&self.path)?;
        let row = self.files.visible_row(&self.path)?;
        let row = row.ok_or_else(|| TreeError::NotFound(self.path.to_string()))?;
        let mut conditions = self.check_conditions(exchange.head(), Some(&row)).await?;
        if !matches!(Depth::of(exchange.head()), Ok(Depth::Infinity)) {
            if matches!(row, Row::Dir(_)) {
                let detail = "a directory can be deleted with its contents only: Depth must be infinity";
                return Err(Error::BadRequest(detail.to_owned()));
            }
            conditions.push(Condition::unchanged(self.path.clone(), Some(&row)));
        }
        self.check_locks(&self.path, LockedUse::Remove).await?;
        let command = Command::Delete {
            paths: vec![self.path.clone()],
            root: self.files.root().clone(),
        };
        let change = self
            .files
            .change_locked((Some(&self.path), None), conditions, command)
            .await?;
        self.changed(exchange, self.head(exchange, 204), &change).await
    }

    /// Returns the head of a response.
    fn head(&self, exchange: &Exchange, status: u16) -> ResponseHead {
        (self.cors)(exchange, ResponseHead::new(status))
    }

    /// Replies that a change is durable.
    async fn changed(
        &self,
        exchange: &mut Exchange,
        head: ResponseHead,
        change: &ChangeId,
    ) -> Result<(), Error> {
        exchange.note_committer(self.files.committer_shard());
        reply(exchange, head.field("Filegrid-Event", &change.to_string())).await
    }
}

/// Returns the name of a method in the access log. Other protocols use the same names.
fn operation(method: &str) -> &'static str {
    match method {
        "GET" | "HEAD" => "download",
        "PUT" => "upload",
        "PROPFIND" => "list",
        "PROPPATCH" => "attributes",
        "MKCOL" => "mkdir",
        "DELETE" => "delete",
        "COPY" => "copy",
        "MOVE" => "move",
        "LOCK" => "lock",
        "UNLOCK" => "unlock",
        _ => "request",
    }
}

/// Returns true if the service handles a request.
///
/// Windows looks for it at `/` of the host first.
#[must_use]
pub fn is_dav_request(head: &RequestHead) -> bool {
    match (head.path(), head.method()) {
        ("/", "PROPFIND") => true,
        // Browsers ask if a page of another origin may use the API.
        (_, "OPTIONS") if head.header("access-control-request-method").is_some() => false,
        ("/", "OPTIONS") => true,
        (path, _) => is_dav_path(path),
    }
}

/// Returns a head with the fields by which clients recognise the service.
fn capabilities() -> ResponseHead {
    ResponseHead::new(200)
        .field("Allow", DAV_METHODS)
        .field("DAV", "1, 2")
        .field("MS-Author-Via", "DAV")
}

/// Returns the error for a method that does not apply to an existing entry.
fn wrong_entry(detail: &'static str, is_dir: bool) -> Error {
    let allow = if is_dir { DIRECTORY_METHODS } else { FILE_METHODS };
    Error::WrongEntry { detail, allow }
}

/// Returns the error for a new entry whose directory is missing: clients of WebDAV expect a conflict.
fn missing_parent(error: Error) -> Error {
    match error {
        Error::NotFound(text) => Error::Conflict(text),
        other => other,
    }
}

/// Replies without a body.
async fn reply(exchange: &mut Exchange, head: ResponseHead) -> Result<(), Error> {
    let body = Cow::Borrowed(&[][..]);
    exchange.reply(Response { head, body }).await
}

/// Sends an error as the response, if none has begun.
async fn send_error(exchange: &mut Exchange, error: Error, cors: AddCors<'_>) -> Result<(), Error> {
    // A client must not be asked for a password that others could read.
    let asks_password =
        matches!(error, Error::Unauthorized(_)) && (exchange.accepts_passwords() || exchange.is_relayed());
    let complete = |exchange: &Exchange, mut head: ResponseHead| {
        if asks_password {
            // Some clients read only the first challenge.
            head = ResponseHead::new(head.status())
                .field("WWW-Authenticate", "Basic realm=\"filegrid\", charset=\"UTF-8\"")
                .field("Content-Type", "application/problem+json");
        }
        cors(exchange, head)
    };
    problem::send_adapted_error(exchange, error, |_, error| error, complete).await
}
