//! Access log entries of FTP, SFTP and SCP sessions.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use filegrid_base::access_log::{Entry, RequestId, Transfer};
use filegrid_base::clock;
use filegrid_base::metrics::ClientProtocol;
use filegrid_base::open_sessions::{OpenSession, SessionClient, SessionWork};
use filegrid_tree::{Actor, AssociationId, Origin, Protocol, TreePath};

use crate::{AccountPrincipal, LoginAttempt, LoginMethod, LoginName};

/// Operation of a session, which is logged when its outcome is known.
#[derive(Debug, Clone)]
pub struct Operation {
    /// See [`Entry::operation`].
    pub name: &'static str,
    /// See [`Entry::path`].
    pub path: String,
    /// See [`Entry::to`].
    pub to: String,
    /// See [`Entry::bytes`].
    pub bytes: u64,
    /// See [`Entry::started`].
    pub started: Instant,
    /// Verb and argument of an FTP command that transfers data.
    pub command: Option<(&'static str, String)>,
    /// True once that command has begun its transfer.
    pub has_transferred: bool,
}

impl Operation {
    /// Creates an operation that begins now. For a move, the second path is the new one.
    #[must_use]
    pub fn new(name: &'static str, paths: &[TreePath]) -> Self {
        let text = |path: Option<&TreePath>| path.map(TreePath::to_string).unwrap_or_default();
        Self {
            name,
            path: text(paths.first()),
            to: text(paths.get(1)),
            bytes: 0,
            started: clock::monotonic(),
            command: None,
            has_transferred: false,
        }
    }
}

impl From<&Operation> for SessionWork {
    fn from(operation: &Operation) -> Self {
        Self {
            operation: operation.name,
            path: operation.path.clone(),
        }
    }
}

/// Fields that all log entries of a session share.
#[derive(Debug, Clone, Copy)]
pub struct SessionLog {
    /// ID of the session. A relayed session has the same ID on both nodes.
    pub id: RequestId,
    /// Address of the client.
    pub client: IpAddr,
}

impl SessionLog {
    /// Returns the origin of changes that an account makes in the session.
    #[must_use]
    pub fn origin(&self, username: &str) -> Arc<Origin> {
        Arc::new(Origin {
            actor: Actor::Account(username.to_owned()),
            address: Some(self.client),
            request_id: self.id.number(),
            reference: String::new(),
        })
    }

    /// Returns a login of an SSH connection to an account. Events call it SFTP, although SCP may follow.
    #[must_use]
    pub fn ssh_attempt<'a>(&self, name: &'a str, method: LoginMethod<'a>) -> LoginAttempt<'a> {
        LoginAttempt {
            name: LoginName::Account(name),
            method,
            protocol: Protocol::Sftp,
            via: ClientProtocol::Sftp,
            address: self.client,
            request_id: self.id,
        }
    }

    /// Lists the session of an account for the operator, until the returned value is dropped.
    #[must_use]
    pub fn list(&self, protocol: ClientProtocol, account: &AccountPrincipal) -> Arc<OpenSession> {
        OpenSession::list(SessionClient {
            id: self.id,
            protocol,
            association: Some(account.association),
            user: account.username.clone(),
            address: self.client,
        })
    }

    /// Logs an operation of an account that is logged in.
    pub fn write(
        &self,
        protocol: ClientProtocol,
        account: &AccountPrincipal,
        operation: &Operation,
        status: Option<u16>,
        failure: Option<&str>,
    ) {
        let user = (Some(account.association), account.username.as_str());
        let entry = self.entry(protocol, user, operation, status, failure);
        entry.write();
        write_transfer(&entry, operation, &account.root);
    }

    /// Logs a login attempt with the name that the client has sent.
    pub fn write_login(
        &self,
        protocol: ClientProtocol,
        name: &str,
        operation: &Operation,
        status: Option<u16>,
        failure: Option<&str>,
    ) {
        self.entry(protocol, (None, name), operation, status, failure)
            .write();
    }

    fn entry<'a>(
        &self,
        protocol: ClientProtocol,
        (association, user): (Option<AssociationId>, &'a str),
        operation: &'a Operation,
        status: Option<u16>,
        failure: Option<&'a str>,
    ) -> Entry<'a> {
        Entry {
            request_id: self.id,
            protocol,
            operation: operation.name,
            association,
            user,
            client: self.client,
            path: &operation.path,
            to: &operation.to,
            more: 0,
            bytes: operation.bytes,
            started: operation.started,
            status,
            failure,
        }
    }
}

/// Writes an operation to the transfer log, if it is a transfer. `root` is that of the account.
fn write_transfer(entry: &Entry<'_>, operation: &Operation, root: &TreePath) {
    if let Some((verb, path)) = &operation.command {
        if operation.has_transferred {
            let done = &match entry.status {
                Some(226) => "whole".to_owned(),
                Some(code) => code.to_string(),
                None => "unknown".to_owned(),
            };
            Transfer { verb, path, done }.write(entry);
        }
        return;
    }
    let (verb, done) = match operation.name {
        "upload" => ("put", "closed"),
        "download" => ("get", "whole"),
        _ => return,
    };
    let done = if entry.failure.is_some() { "broken" } else { done };
    let path = entry.path.strip_prefix(root.to_string().trim_end_matches('/'));
    let path = path.unwrap_or(entry.path);
    Transfer { verb, path, done }.write(entry);
}
