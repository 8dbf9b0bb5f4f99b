//! Activities of requests and sessions, for the history.

use std::borrow::Cow;

use filegrid_auth::Scope;
use filegrid_auth::session_log::Operation;
use filegrid_base::history::link_actor_name;
use filegrid_base::history::{Activity, ActivityKind, EventClient, SentFile};
use filegrid_common::cluster_version::Level;
use filegrid_common::safe_text::hide_secrets;
use filegrid_tree::AssociationId;
use filegrid_tree::TreePath;
use serde_json::json;

use super::rights::MISSING_RIGHT;
use super::{Client, Gate, Grant, UserFiles};
use crate::limits::FAILURE_REASON_MAX_BYTES;

/// Operation that has failed.
#[derive(Debug, Clone, Copy)]
pub struct Failure<'a> {
    /// Name, as in the access log.
    pub operation: &'a str,
    /// Path in the tree of the association; empty if the operation has none.
    pub path: &'a str,
    /// Number of bytes of files that were transferred.
    pub bytes: u64,
    /// Reason, as in the access log.
    pub reason: &'a str,
}

impl<'a> Failure<'a> {
    /// Returns the failure of an operation of a session.
    #[must_use]
    pub fn of(operation: &'a Operation, reason: &'a str) -> Self {
        Self {
            operation: operation.name,
            path: &operation.path,
            bytes: operation.bytes,
            reason,
        }
    }
}

impl Gate {
    /// Reports a failure of a kind.
    pub(super) fn note_failure(
        &self,
        grant: &Grant,
        client: &Client,
        kind: ActivityKind,
        failure: &Failure<'_>,
    ) {
        // A text that is no path must not show the event to the users of other directories.
        let path = TreePath::parse(failure.path)
            .ok()
            .filter(|path| match grant.view() {
                Some(view) => view.place_of(path.as_str()).is_some(),
                None => path.starts_with(grant.root()),
            });
        let path = path.as_ref().unwrap_or(grant.root());
        let reason = without_paths(failure.reason, path);
        let path = path.as_str();
        let reason = hide_secrets(&reason);
        let reason = reason.get(..reason.floor_char_boundary(FAILURE_REASON_MAX_BYTES));
        let facts =
            json!({"operation": failure.operation, "bytes": failure.bytes, "reason": reason}).to_string();
        self.note(
            grant,
            client,
            Activity {
                path,
                ..Activity::new(kind, 0, EventClient::SYSTEM, &facts)
            },
        );
    }
}

/// Removes the paths of the tree from a reason, since its readers may have narrower roots.
fn without_paths(reason: &str, path: &TreePath) -> String {
    let mut reason = reason.to_owned();
    for (named, shown) in [(Some(path.clone()), "the path"), (path.parent(), "its directory")] {
        if let Some(named) = named.filter(|named| !named.is_root()) {
            reason = reason.replace(named.as_str(), shown);
        }
    }
    match reason.split_once('/') {
        Some((before, _)) => format!("{before}…"),
        None => reason,
    }
}

impl Gate {
    /// Returns true if events may have the types and fields of 0.4, which earlier versions cannot read.
    fn has_new_events(&self) -> bool {
        self.registry().current().cluster_version() >= Level::V0_4
    }

    /// Returns the kind of a grant's actor, and its name as events store it.
    pub(crate) fn event_actor<'g>(&self, grant: &'g Grant) -> (&'static str, Cow<'g, str>) {
        let (kind, name) = grant.actor_name();
        match grant
            .creator()
            .filter(|_| grant.link().is_some() && self.has_new_events())
        {
            Some(owner) => {
                let owner = owner.actor();
                (kind, link_actor_name(name, (owner.kind(), owner.name())).into())
            }
            None => (kind, name.into()),
        }
    }

    /// Adds an activity, with the grant and the client as its cause.
    fn note(&self, grant: &Grant, client: &Client, activity: Activity<'_>) {
        let (actor, name) = self.event_actor(grant);
        let client = EventClient {
            protocol: client.protocol.name(),
            actor,
            name: &name,
            address: Some(client.address),
            request_id: client.request_id.number(),
        };
        let activity = Activity {
            client,
            account: grant.account(),
            ..activity
        };
        self.0.shared.activities.add(grant.association(), &activity);
    }

    /// Adds an activity to the history of the cluster itself, such as a login to the console.
    pub fn note_in_cluster(&self, activity: &Activity<'_>) {
        self.0.shared.activities.add(AssociationId::NIL, activity);
    }
}

impl UserFiles {
    pub(crate) fn note_download(&self, path: &str, file: SentFile) {
        let activity = Activity::new(ActivityKind::FileDownloaded, 0, EventClient::SYSTEM, "");
        self.gate().note(
            self.grant(),
            self.client(),
            Activity {
                path,
                file: Some(file),
                ..activity
            },
        );
    }

    /// Reports a copy or a purge, whose change has no event that names its source.
    pub(crate) fn note_use(&self, kind: ActivityKind, path: &str, other_path: &str) {
        if self.gate().has_new_events() {
            let activity = Activity {
                path,
                other_path,
                ..Activity::new(kind, 0, EventClient::SYSTEM, "")
            };
            self.gate().note(self.grant(), self.client(), activity);
        }
    }

    /// Reports an operation that was refused for lack of a right.
    pub fn note_denial(&self, failure: &Failure<'_>) {
        self.gate()
            .note_failure(self.grant(), self.client(), ActivityKind::AccessDenied, failure);
    }

    /// Reports a failed operation, if it is a transfer or if the account of a session has no right to it.
    pub fn note_failure(&self, failure: &Failure<'_>) {
        let needed = match failure.operation {
            "download" => Some(Scope::FileRead),
            "upload" | "mkdir" | "attributes" | "move" => Some(Scope::FileCreate),
            "delete" => Some(Scope::FileDelete),
            _ => None,
        };
        let is_denied =
            needed.is_some_and(|scope| !self.has(scope)) || failure.reason.contains(MISSING_RIGHT);
        if matches!(self.grant(), Grant::Session(_)) && is_denied {
            self.note_denial(failure);
        } else if matches!(failure.operation, "upload" | "download") {
            self.gate()
                .note_failure(self.grant(), self.client(), ActivityKind::TransferFailed, failure);
        }
    }
}
