//! Entry of an exchange into the gate, which limits its body and its response from then on.

use std::pin::pin;
use std::time::Duration;

use filegrid_auth::client_limits::Direction;
use filegrid_auth::{LoginAttempt, LoginMethod, LoginName};
use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_common::registry::Author;
use filegrid_files::{Client, Gate, Grant, UserFiles};
use filegrid_tree::Protocol;
use futures::future::{Either, select};

use super::{Caller, Exchange};

/// Time after which work counts as long.
const LONG_WORK: Duration = Duration::from_secs(1);

impl Exchange {
    /// Enters the gate, and returns the files of the request.
    ///
    /// The operation in the log must be set: a transfer counts as a session until it ends. Only the home node
    /// calls this for requests that concern files.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidToken`] if the user may not connect from this network: a stranger must not learn that the token
    /// is valid, so only the log has the reason. [`Error::TooManyRequests`] if there are too many sessions.
    pub async fn enter(&mut self, gate: &Gate, grant: Grant, protocol: Protocol) -> Result<UserFiles, Error> {
        let client = Client {
            address: self.client.ip(),
            protocol,
            request_id: self.log.request_id,
        };
        let direction = Direction::of_request(self.log.operation, self.head.method());
        let files = match gate.enter(grant, client, direction).await {
            Err(error) if matches!(error.plain(), Error::Forbidden(_)) => {
                self.log.fail(&error);
                return Err(Error::InvalidToken("the token is not valid"));
            }
            entered => entered?,
        };
        self.connection.watch.interrupt_with(Some(files.revocable()));
        self.memory = Some(files.memory());
        self.files = Some(files.clone());
        Ok(files)
    }

    /// Leaves the request to the group with an ID if that runs in this process, or else to the front.
    ///
    /// Returns false if this shard must handle or relay it. After true the caller must return without touching the
    /// body or the response: the connection then moves, and the request begins again.
    pub async fn pass_to(&mut self, group: u64) -> bool {
        if let Some((passage, passes)) = &self.passage {
            self.departure = passage.to_group(group, *passes).await.map(|to| (to, *passes));
        }
        self.departure.is_some()
    }

    /// Returns the files of the request.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if it has not entered the gate.
    pub fn files(&self) -> Result<UserFiles, Error> {
        let missing = || Error::Internal("cannot use files: the request has not entered the gate".to_owned());
        self.files.clone().ok_or_else(missing)
    }

    /// Runs long work, and drops it if the client disconnects.
    ///
    /// The first second does not count: some clients close their sending direction behind each request.
    ///
    /// # Errors
    ///
    /// Those of `work`, or [`Error::Disconnected`].
    pub async fn unless_gone<T>(&mut self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let mut work = pin!(work);
        if let Either::Left((done, _)) = select(work.as_mut(), pin!(uring::sleep(LONG_WORK))).await {
            return done;
        }
        self.wait_for(work).await.unwrap_or(Err(Error::Disconnected))
    }

    /// Returns a login with this request.
    #[must_use]
    pub fn login_attempt<'a>(
        &self,
        name: LoginName<'a>,
        method: LoginMethod<'a>,
        protocol: Protocol,
    ) -> LoginAttempt<'a> {
        LoginAttempt {
            name,
            method,
            protocol,
            via: self.via(),
            address: self.client.ip(),
            request_id: self.log.request_id,
        }
    }

    /// Returns the sender of the request as the author of a change of the registry.
    #[must_use]
    pub fn author(&self) -> Author {
        let (actor, name) = match &self.log.caller {
            Caller::User(principal) => (principal.actor().kind(), principal.access_key.as_str()),
            Caller::Named { name, .. } => ("operator", name.as_str()),
            Caller::Unknown => ("system", ""),
        };
        let protocol = self
            .files
            .as_ref()
            .map_or(Protocol::Api, |files| files.client().protocol);
        Author {
            protocol: protocol.name().to_owned(),
            name: name.to_owned(),
            address: Some(self.client.ip().to_canonical()),
            request_id: self.log.request_id.number(),
            ..Author::of_kind(actor, clock::now_ms())
        }
    }

    /// Reports the failure of a request that has ended, and returns its memory and its session.
    pub(super) fn leave(&mut self) {
        if let (Some(files), Some(failure)) = (&self.files, self.log.failure()) {
            if self.status == Some(403) {
                files.note_denial(&failure);
            } else if self.head.method() != "HEAD" {
                files.note_failure(&failure);
            }
        }
        self.connection.watch.interrupt_with(None);
        (self.files, self.memory) = (None, None);
    }

    /// Returns the reason for an interrupted body: a revocation looks like a client that has disconnected.
    pub(super) fn reason_of(&self, error: Error) -> Error {
        let revoked = self.files.as_ref().and_then(|files| files.check_current().err());
        revoked.unwrap_or(error)
    }
}
