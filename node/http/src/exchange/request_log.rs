//! Access-log entry of an HTTP request.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Instant;

use filegrid_auth::Principal;
use filegrid_base::access_log::{Entry, RequestId};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::open_sessions::SessionClient;
use filegrid_files::Failure;
use filegrid_tree::{AssociationId, TreePath};

/// Sender of a request.
#[derive(Debug, Default)]
pub enum Caller {
    /// Unauthenticated client.
    #[default]
    Unknown,
    /// API user with a valid token.
    User(Rc<Principal>),
    /// Operator, or the name that a login has tried.
    Named {
        /// Association that the request concerns.
        association: Option<AssociationId>,
        /// Name as it was sent.
        name: String,
    },
}

/// Facts about a request for the access log. Handlers add what they know.
#[derive(Debug)]
pub struct RequestLog {
    /// ID of the request, which its reply contains too.
    pub request_id: RequestId,
    /// See [`Entry::operation`].
    pub operation: &'static str,
    /// Sender of the request.
    pub caller: Caller,
    /// See [`Entry::path`]. Requests for accounts, API users and associations have the path of their URL.
    pub path: String,
    /// True if `path` is that of the URL.
    pub has_url_path: bool,
    /// See [`Entry::to`].
    pub to: String,
    /// See [`Entry::more`].
    pub more: usize,
    /// Number of file bytes that were transferred.
    pub bytes: u64,
    /// True if another node logs the request.
    pub is_relayed: bool,
    failure: Option<String>,
    started: Instant,
}

impl RequestLog {
    pub(super) fn new(request_id: RequestId) -> Self {
        Self {
            request_id,
            operation: "request",
            caller: Caller::Unknown,
            path: String::new(),
            has_url_path: false,
            to: String::new(),
            more: 0,
            bytes: 0,
            is_relayed: false,
            failure: None,
            started: clock::monotonic(),
        }
    }

    /// Records the first path that a request names, and the number of the others.
    pub fn set_paths<'p>(&mut self, paths: impl IntoIterator<Item = &'p TreePath>) {
        let mut paths = paths.into_iter();
        self.path = paths.next().map(TreePath::to_string).unwrap_or_default();
        self.more = paths.count();
    }

    /// Records the reason of a failure. Only the first counts, as later ones follow from it.
    pub fn fail(&mut self, error: &Error) {
        self.failure.get_or_insert_with(|| error.to_string());
    }

    /// Returns the failure of the request, for the history.
    pub(super) fn failure(&self) -> Option<Failure<'_>> {
        Some(Failure {
            operation: self.operation,
            path: if self.has_url_path { "" } else { &self.path },
            bytes: self.bytes,
            reason: self.failure.as_deref()?,
        })
    }

    /// Records that the operator has ended the request, which is the reason of all other failures.
    pub(super) fn end(&mut self) {
        self.failure = Some("the operator has ended the request".to_owned());
    }

    /// Returns the association and the name of the sender, as far as they are known.
    fn user(&self) -> (Option<AssociationId>, &str) {
        match &self.caller {
            Caller::Unknown => (None, ""),
            Caller::User(principal) => (Some(principal.association), principal.access_key.as_str()),
            Caller::Named { association, name } => (*association, name.as_str()),
        }
    }

    /// Returns the sender for the operator's list of sessions.
    pub(super) fn client(&self, protocol: ClientProtocol, address: IpAddr) -> SessionClient {
        let (association, user) = self.user();
        SessionClient {
            id: self.request_id,
            protocol,
            association,
            user: user.to_owned(),
            address: address.to_canonical(),
        }
    }

    /// Writes the entry. To be called when the outcome is known.
    pub(super) fn write(&self, protocol: ClientProtocol, client: IpAddr, status: Option<u16>) {
        if self.is_relayed {
            return;
        }
        let (association, user) = self.user();
        let entry = Entry {
            request_id: self.request_id,
            protocol,
            operation: self.operation,
            association,
            user,
            client: client.to_canonical(),
            path: &self.path,
            to: &self.to,
            more: self.more,
            bytes: self.bytes,
            started: self.started,
            status,
            failure: self.failure.as_deref(),
        };
        entry.write();
    }
}
