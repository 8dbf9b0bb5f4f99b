//! `/api/uploads`: resumable uploads by tus 1.0.0.
//!
//! | module | contents |
//! |---|---|
//! | `body` | bytes of an upload, until a newer request continues it |
//! | `create` | new uploads |
//! | `headers` | header fields of the protocol |
//! | `list` | unfinished uploads as their owners list and cancel them |
//!
//! The URL of an upload is enough to continue, query or cancel it. It has the association and the ID in encrypted
//! form, so nobody can guess it, and every node finds the home node.
//!
//! The URL needs no token, which would expire during a long upload.
//!
//! Libraries exist for tus, while no client speaks version 8 of the IETF draft "Resumable Uploads for HTTP". The store
//! does not know the protocol, so the draft can be added.

mod body;
mod create;
mod headers;
mod list;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::{clock, metrics, uring};
use filegrid_common::calendar::http_date;
use filegrid_files::limits::TUS_UPLOAD_LIFETIME_MS;
use filegrid_files::{ActiveUpload, FoundUpload, UploadLock, UploadStatus, UserFiles};
use filegrid_http::exchange::{Caller, Exchange, RequestHead, ResponseHead};
use filegrid_http::relay;
use filegrid_http::upload_body::check_space;
use filegrid_tree::{AssociationId, Id};
use futures::future::{Either, select};

use self::body::TusBody;
use self::headers::{check_content_type, check_version, number};
use crate::Api;
use crate::limits::UPLOAD_WAIT_MAX;
use crate::response::empty;
use crate::response::secret_urls::without_token;

pub(crate) use self::headers::{is_tus, with_tus_fields};

/// Context of the encrypted part of a URL.
const CONTEXT: &str = "upload";
/// Interval of the attempts to reach the home node.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

impl Api {
    /// Serves a request to the URL of an upload.
    pub(crate) async fn serve_upload(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, id) = self.unseal_url(exchange.parameter(0))?;
        exchange.log().caller = Caller::Named {
            association: Some(association),
            name: String::new(),
        };
        if self.relay_upload(exchange, association).await? {
            return Ok(());
        }
        check_version(exchange.head())?;
        let mut lock = self.lock_upload(id).await?;
        let found = self.gate.find_upload(association, id).await?;
        if let Some((creator, path)) = found.creator_and_path() {
            path.clone_into(&mut exchange.log().path);
            exchange.log().caller = Caller::Named {
                association: Some(association),
                name: creator.to_owned(),
            };
        }
        if let Err(error) = found.check_network(exchange.client().ip()) {
            // A stranger must not learn that the URL is valid.
            exchange.log().fail(&error);
            return Err(unknown_upload());
        }
        let shard = found.committer_shard();
        let head = match exchange.head().method() {
            "DELETE" => {
                found.cancel().await?;
                self.head(exchange, 204)
            }
            "PATCH" => {
                let status = self.append_to_upload(exchange, found, &mut lock).await?;
                with_progress(exchange, self.head(exchange, 204), &status)
            }
            _ => {
                let status = self.query_upload(exchange, found).await?;
                with_progress(exchange, with_facts(self.head(exchange, 200), &status), &status)
            }
        };
        // The client may read the response slowly.
        drop(lock);
        exchange.note_committer(shard);
        exchange.reply(empty(head)).await
    }

    /// Returns the association and the ID in the URL of an upload.
    fn unseal_url(&self, sealed: &str) -> Result<(AssociationId, Id), Error> {
        let bytes = self
            .secrets
            .unseal(CONTEXT, sealed)
            .map_err(|_| unknown_upload())?;
        let (association, id) = AssociationId::split_from(&bytes).ok_or_else(unknown_upload)?;
        Ok((association, Id(id.try_into().map_err(|_| unknown_upload())?)))
    }

    /// Relays a request to the home node. Returns false if that is this node.
    ///
    /// Repeats it for some seconds if the node cannot be reached, because it may restart.
    async fn relay_upload(&self, exchange: &mut Exchange, association: AssociationId) -> Result<bool, Error> {
        let started = clock::monotonic();
        loop {
            let relayed = match relay::remote_home(self.registrar.registry(), exchange, association).await {
                Ok(None) => return Ok(false),
                Ok(Some(node)) => relay::relay_request(&self.node_pool, node, exchange).await,
                Err(error) => Err(error),
            };
            let may_repeat = match &relayed {
                Err(Error::Unavailable { .. }) => true,
                // The node may have received the request.
                Err(Error::Gateway(_)) => exchange.head().method() == "HEAD",
                _ => false,
            };
            let has_time = clock::monotonic().duration_since(started) < UPLOAD_WAIT_MAX;
            if !may_repeat || !has_time || exchange.is_started() {
                return relayed.map(|()| true);
            }
            uring::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Locks an upload for a request, after ending an older one that works on it.
    async fn lock_upload(&self, id: Id) -> Result<UploadLock, Error> {
        let locked = self.gate.lock_upload(id);
        match select(pin!(locked), pin!(uring::sleep(UPLOAD_WAIT_MAX))).await {
            Either::Left((Some(lock), _)) => Ok(lock),
            _ => Err(Error::Locked(
                "another request works on this upload: try again".to_owned(),
            )),
        }
    }

    /// Enters the gate for the creator of an upload, and continues it.
    async fn resume_upload(
        &self,
        exchange: &mut Exchange,
        mut found: FoundUpload,
    ) -> Result<ActiveUpload, Error> {
        let (grant, protocol) = found.grant()?;
        let entered = exchange.enter(&self.gate, grant, protocol).await;
        let files = entered.map_err(|error| without_token(error, unknown_upload))?;
        log_creator(exchange, &files);
        found.resume(&files)
    }

    /// Returns the state for `HEAD`. An upload that has all its bytes is published first.
    async fn query_upload(&self, exchange: &mut Exchange, found: FoundUpload) -> Result<UploadStatus, Error> {
        if !found.awaits_publication() {
            return found.status();
        }
        let mut upload = self.resume_upload(exchange, found).await?;
        upload.publish_stored().await?;
        upload.status()
    }

    /// Appends the body of a `PATCH`, and returns the new state.
    async fn append_to_upload(
        &self,
        exchange: &mut Exchange,
        found: FoundUpload,
        lock: &mut UploadLock,
    ) -> Result<UploadStatus, Error> {
        let status = found.status()?;
        if !status.joined.is_empty() {
            return Err(Error::Forbidden(
                "a final upload takes no bytes: its parts had them".to_owned(),
            ));
        }
        check_content_type(exchange.head())?;
        check_offset(exchange.head(), status.offset)?;
        if status.last_byte_ms.is_none() {
            // The response to the last bytes was lost.
            TusBody::new(exchange, Some(lock), 0)?.expect_end().await?;
            return Ok(status);
        }
        let mut upload = self.resume_upload(exchange, found).await?;
        check_space(exchange).await?;
        if let Some(length) = number(exchange.head(), "Upload-Length")? {
            upload.set_length(length)?;
        }
        let announced = exchange.body_remaining();
        let body = TusBody::new(exchange, Some(lock), upload.bytes_left())?;
        upload.append(body, announced).await?;
        upload.status()
    }
}

/// Returns the error for the URL of an upload that does not exist.
///
/// The URL is a secret, so it is not repeated.
fn unknown_upload() -> Error {
    Error::NotFound("there is no such upload".to_owned())
}

/// Returns the error that a client gets for an upload.
///
/// Clients start from zero if they cannot get the offset, but wait after `423`. After `408` or `429` they would give
/// up.
pub(crate) fn shown_error(head: &RequestHead, error: Error) -> Error {
    if !is_tus(head) {
        return error;
    }
    match error {
        Error::Timeout(_) => Error::Disconnected,
        Error::TooManyRequests { detail, .. } => {
            Error::Locked(detail).with(ErrorCode::Locked.at("maxSessions"))
        }
        Error::Unavailable { .. } | Error::Gateway(_) | Error::StorageFull | Error::QuotaExceeded(_)
            if head.method() == "HEAD" =>
        {
            Error::Locked(format!("the upload cannot be served at the moment: {error}"))
        }
        error => error,
    }
}

/// Names the creator for whom a request acts as its caller, whose root the errors then hide.
fn log_creator(exchange: &mut Exchange, files: &UserFiles) {
    if let Some(creator) = files.grant().creator() {
        exchange.log().caller = Caller::User(Rc::new(creator.clone()));
    }
}

/// Refuses a request that does not continue at the end of the stored bytes.
fn check_offset(head: &RequestHead, stored: u64) -> Result<(), Error> {
    match number(head, "Upload-Offset")? {
        Some(offset) if offset == stored => Ok(()),
        Some(_) => Err(Error::Conflict(format!(
            "the upload has {stored} bytes: continue there"
        ))),
        None => Err(Error::BadRequest("Upload-Offset is missing".to_owned())),
    }
}

/// Adds the length, the metadata and the parts of an upload.
fn with_facts(head: ResponseHead, status: &UploadStatus) -> ResponseHead {
    let head = match status.length {
        Some(length) => head.field("Upload-Length", &length.to_string()),
        None => head.field("Upload-Defer-Length", "1"),
    };
    let head = match status.joined.as_str() {
        "" if status.is_part => head.field("Upload-Concat", "partial"),
        "" => head,
        urls => head.field("Upload-Concat", &format!("final;{urls}")),
    };
    match status.metadata.as_str() {
        "" => head,
        metadata => head.field("Upload-Metadata", metadata),
    }
}

/// Adds the number of stored bytes, and the time at which an unfinished upload expires.
///
/// Adds and counts the change if the request has published the file.
fn with_progress(exchange: &Exchange, head: ResponseHead, status: &UploadStatus) -> ResponseHead {
    let head = head.field("Upload-Offset", &status.offset.to_string());
    if let Some(change) = status.change {
        metrics::mine().via(exchange.via()).changes.add(1);
        return head.field("Filegrid-Event", &change.to_string());
    }
    with_expiry(head, status.last_byte_ms)
}

/// Adds the time at which an upload expires, if it is unfinished.
fn with_expiry(head: ResponseHead, last_byte_ms: Option<i64>) -> ResponseHead {
    let Some(last_byte_ms) = last_byte_ms else {
        return head;
    };
    let expires_s = (last_byte_ms + TUS_UPLOAD_LIFETIME_MS) / 1000;
    head.field(
        "Upload-Expires",
        &http_date(u64::try_from(expires_s).unwrap_or(0)),
    )
}
