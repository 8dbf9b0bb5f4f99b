//! WebDAV (RFC 4918, class 1 and 2) at `/dav/`, for mounted directories and for raw uploads.
//!
//! It must not know the REST API.
//!
//! | module | contents |
//! |---|---|
//! | `user` | authentication by token or password, and rights |
//! | `url`, `headers`, `if_header`, `xml` | parts of requests and responses |
//! | `propfind`, `proppatch`, `properties` | listings and properties |
//! | `put` | uploads |
//! | `copy_move` | copies and moves |
//! | `lock`, `lock_table`, `path_locks` | locks |
//!
//! The methods without a file of their own are here. `files/` and the tree decide what a request may change.

mod copy_move;
mod headers;
mod if_header;
pub mod limits;
mod lock;
mod lock_table;
mod path_locks;
mod properties;
mod propfind;
mod proppatch;
mod put;
mod url;
mod user;
mod xml;

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Login, Principal, Scope};
use filegrid_base::access_log::report_error;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{self, Party, Slice};
use filegrid_base::metrics::ClientProtocol;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_files::{ChangeId, Gate, Grant, UserFiles, hide_root};
use filegrid_http::conditional::file_etag;
use filegrid_http::download::{PRIVATE_CACHE, reply_with_file};
use filegrid_http::exchange::{Exchange, Framing, RequestHead, Response, ResponseHead};
use filegrid_http::{problem, relay};
use filegrid_tree::{Command, Precondition, Protocol, RemoveKind, Row, TreeError, TreePath, lookup};
use uuid::Uuid;

use self::headers::Depth;
use self::if_header::{EntryState, IfHeader};
use self::lock_table::AssociationLocks;
use self::path_locks::{Lock, LockHolder, LockedChange, lock_id};
use self::user::DavUser;

pub use self::lock_table::{LockTable, forget_locks};
pub use self::user::basic_credentials;

/// Methods of the service, for the `Allow` field.
const METHODS: &str = "OPTIONS, GET, HEAD, PUT, DELETE, PROPFIND, PROPPATCH, MKCOL, COPY, MOVE, LOCK, UNLOCK";

/// WebDAV service of a shard.
pub struct DavService {
    /// The only way to files.
    pub gate: Gate,
    /// Checks the passwords of accounts.
    pub login: Arc<Login>,
    /// Connections to other nodes.
    pub links: Rc<NodeConnectionPool>,
    /// Locks of all shards.
    pub locks: Arc<LockTable>,
}

/// Request of an authenticated user for a path.
struct DavRequest<'s> {
    service: &'s DavService,
    user: DavUser,
    /// Text that identifies the user among those of the association.
    identity: String,
    files: UserFiles,
    /// Path in the tree of the association.
    path: TreePath,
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
    ) -> Result<(), Error> {
        exchange.set_protocol(ClientProtocol::WebDav);
        exchange.log().operation = operation(exchange.head().method());
        if exchange.head().method() == "OPTIONS" {
            return reply(exchange, capabilities()).await;
        }
        if exchange.head().path() == "/" {
            let depth = Depth::of(exchange.head()).unwrap_or(Depth::Zero);
            return propfind::list_host(depth).finish(exchange).await;
        }
        let mut root = TreePath::root();
        match self.handle(exchange, principal, &mut root).await {
            Ok(()) => Ok(()),
            Err(error) => send_error(exchange, hide_root(error, &root)).await,
        }
    }

    /// Handles a request. Sets the root of the user, which must not appear in errors.
    async fn handle(
        &self,
        exchange: &mut Exchange,
        principal: Result<Rc<Principal>, Error>,
        root: &mut TreePath,
    ) -> Result<(), Error> {
        let user = DavUser::authenticate(exchange, &self.login, principal).await?;
        let principal = &user.principal;
        let association = principal.association;
        root.clone_from(&principal.root);
        if let Some(node) = relay::remote_home(self.login.registry(), exchange, association)? {
            return relay::relay_request(&self.links, node, exchange).await;
        }
        let grant = Grant::Login(Rc::clone(principal));
        let files = exchange.enter(&self.gate, grant, Protocol::WebDav).await?;
        if user.has_password {
            // Until now the request belonged to an unknown client.
            fair_queue::turn(Party::Association(association)).await;
        }
        let below = url::parse_path(exchange.head().path())?;
        let conditions = match headers::text(exchange.head(), "if") {
            Some(text) => IfHeader::parse(text)?,
            None => IfHeader::default(),
        };
        let mut known_locks: Vec<_> = conditions.tokens().filter_map(lock_id).collect();
        known_locks.sort_unstable();
        let actor = principal.actor();
        let request = DavRequest {
            service: self,
            identity: format!("{}/{}", actor.kind(), actor.name()),
            path: files.path(&below)?,
            files,
            conditions,
            known_locks,
            user,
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
            _ => Err(not_allowed()),
        }
    }

    async fn get(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileRead)?;
        if !matches!(self.files.row(&self.path)?, Some(Row::File(_))) {
            return Err(not_allowed());
        }
        let name = self.path.name().unwrap_or_default();
        let file = self.files.open_to_read(&self.path)?;
        reply_with_file(exchange, file, name, |_, status| {
            ResponseHead::new(status).field("Cache-Control", PRIVATE_CACHE)
        })
        .await
    }

    async fn make_collection(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileCreate)?;
        if !matches!(exchange.head().framing(), Framing::None | Framing::Length(0)) {
            return Err(Error::UnsupportedMedia("MKCOL accepts no body".to_owned()));
        }
        self.check_conditions().await?;
        if !self.files.is_free(&self.path)? {
            return Err(not_allowed());
        }
        self.check_locks(&self.path, true, false)?;
        let command = self.files.mkdir_command(&self.path, false);
        let change = self.files.change(command).await.map_err(missing_parent)?;
        self.changed(exchange, ResponseHead::new(201), &change).await
    }

    async fn delete(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileDelete)?;
        // A version that appears while the conditions are checked must not be deleted.
        let row = self.existing(&self.path)?;
        self.check_conditions().await?;
        self.files.check_not_root(&self.path)?;
        let row = row.ok_or_else(|| TreeError::NotFound(self.path.to_string()))?;
        if matches!(row, Row::Dir(_)) && Depth::of(exchange.head())? != Depth::Infinity {
            let detail = "a directory can be deleted with its contents only: Depth must be infinity";
            return Err(Error::BadRequest(detail.to_owned()));
        }
        let base = self.required_state(exchange.head(), Some(&row))?;
        self.check_locks(&self.path, true, true)?;
        let path = self.path.clone();
        let command = match base {
            Precondition::Version(version) => Command::Remove {
                path,
                what: RemoveKind::FileVersion(version),
            },
            Precondition::Any | Precondition::Absent | Precondition::Numbered { .. } => Command::Delete {
                paths: vec![path],
                root: self.files.root().clone(),
            },
        };
        let change = self.files.change(command).await?;
        self.end_locks(&self.path, true).await;
        self.changed(exchange, ResponseHead::new(204), &change).await
    }

    fn require(&self, scope: Scope) -> Result<(), Error> {
        self.files.require(scope)
    }

    /// Returns the row of a path; `None` if it does not exist.
    fn existing(&self, path: &TreePath) -> Result<Option<Row>, Error> {
        let view = self.files.store().view();
        Ok(lookup(view.as_ref(), self.files.association(), path)?)
    }

    /// Returns the locks of the association.
    fn locks(&self) -> Result<Arc<AssociationLocks>, Error> {
        self.service.locks.of(self.files.association())
    }

    /// Checks the `If` field.
    ///
    /// # Errors
    ///
    /// [`Error::PreconditionFailed`].
    async fn check_conditions(&self) -> Result<(), Error> {
        let entries = self.conditions.entries();
        for (number, entry) in entries.iter().enumerate() {
            if number > 0 {
                // A field can name thousands of entries, and each lookup costs as much as a request.
                Slice::begin(Party::Association(self.files.association())).await;
            }
            if entry.hold(&self.state_of(entry.url.as_deref())?) {
                return Ok(());
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        Err(Error::PreconditionFailed)
    }

    /// Returns the state of the entry with a URL, or of that of the request.
    fn state_of(&self, url: Option<&str>) -> Result<EntryState, Error> {
        let path = match url.map(url::parse_url) {
            None => self.path.clone(),
            Some(Ok(below)) => self.files.path(&below)?,
            // An entry of another server has no state that is known here.
            Some(Err(_)) => return Ok(EntryState::default()),
        };
        let etag = match self.existing(&path)? {
            Some(Row::File(row)) => Some(file_etag(row.version, row.size)),
            _ => None,
        };
        let locks = self.locks()?;
        let locks = locks.present();
        let of_entry = locks.of_entry(&path.to_string(), clock::now_ms());
        let tokens = of_entry.into_iter().map(Lock::token).collect();
        Ok(EntryState { tokens, etag })
    }

    fn holder(&self) -> LockHolder<'_> {
        LockHolder {
            user: &self.identity,
            locks: &self.known_locks,
        }
    }

    /// Checks that no lock of others forbids a change of an entry.
    ///
    /// # Errors
    ///
    /// [`Error::Locked`].
    fn check_locks(&self, path: &TreePath, changes_directory: bool, is_deep: bool) -> Result<(), Error> {
        let change = LockedChange {
            path: &path.to_string(),
            changes_directory,
            is_deep,
        };
        let locks = self.locks()?;
        if locks.present().forbid(change, self.holder(), clock::now_ms()) {
            return Err(Error::Locked("another client has locked this".to_owned()));
        }
        Ok(())
    }

    /// Removes the locks below a path that no longer exists.
    ///
    /// Removes those of the path itself too if `with_own` is true.
    async fn end_locks(&self, path: &TreePath, with_own: bool) {
        let (association, path) = (self.files.association(), path.to_string());
        let ended = self.service.locks.remove_below(association, &path, with_own);
        if let Err(error) = ended.await {
            // The change is durable, so the request must not fail. The locks are back after a restart, and expire.
            tracing::debug!(error = error.to_string(), "cannot store that locks have ended");
        }
    }

    /// Replies that a change is durable.
    async fn changed(
        &self,
        exchange: &mut Exchange,
        head: ResponseHead,
        change: &ChangeId,
    ) -> Result<(), Error> {
        if let Some(shard) = self.files.preferred_shard() {
            exchange.prefer_shard(shard);
        }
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
        ("/", "OPTIONS") => head.header("access-control-request-method").is_none(),
        (path, _) => url::is_dav_path(path),
    }
}

/// Returns a head with the fields by which clients recognise the service.
fn capabilities() -> ResponseHead {
    ResponseHead::new(200)
        .field("Allow", METHODS)
        .field("DAV", "1, 2")
        .field("MS-Author-Via", "DAV")
}

fn not_allowed() -> Error {
    Error::MethodNotAllowed {
        allow: METHODS.to_owned(),
    }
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
async fn send_error(exchange: &mut Exchange, error: Error) -> Result<(), Error> {
    report_error(&error, exchange.log().request_id);
    exchange.log().fail(&error);
    let response = problem::error_response(&error, exchange.log().request_id);
    let Some(Response { head, body }) = response.filter(|_| !exchange.is_started()) else {
        return Err(error);
    };
    // A client must not be asked for a password that others could read.
    let asks_password = exchange.accepts_passwords() || exchange.is_relayed();
    let head = match &error {
        // Some clients read only the first challenge.
        Error::Unauthorized(_) if asks_password => ResponseHead::new(head.status())
            .field("WWW-Authenticate", "Basic realm=\"filegrid\", charset=\"UTF-8\"")
            .field("Content-Type", "application/problem+json"),
        _ => head,
    };
    exchange.reply(Response { head, body }).await
}
