//! `/api/uploads`: resumable uploads by tus 1.0.0.
//!
//! | module | contents |
//! |---|---|
//! | `body` | bytes of an upload, until a newer request continues it |
//! | `create` | new uploads |
//! | `headers` | header fields of the protocol |
//!
//! The URL of an upload is enough to continue, query or cancel it. It has the association and the ID in encrypted
//! form, so nobody can guess it, and every node finds the home node.

mod body;
mod create;
mod headers;

use std::pin::pin;
use std::time::Duration;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::{clock, metrics, uring};
use filegrid_common::calendar::http_date;
use filegrid_files::limits::TUS_UPLOAD_LIFETIME_MS;
use filegrid_files::{ActiveUpload, StoredFile, check_file_length, end_upload};
use filegrid_http::exchange::{Caller, Exchange, RequestHead, ResponseHead};
use filegrid_http::relay;
use filegrid_http::upload_body::check_space;
use filegrid_store::{ChangeId, OpenUpload, UploadLock, UploadResource, UploadState};
use filegrid_tree::{AssociationId, Id};
use futures::future::{Either, select};

use self::body::TusBody;
use self::headers::{check_content_type, check_version, number};
use crate::Api;
use crate::limits::UPLOAD_WAIT_MAX;
use crate::response::empty;
use crate::response::secret_urls::without_token;

pub(crate) use self::headers::{is_tus, method_of, with_tus_fields};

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
        let state = self.store.upload_state(association, id)?;
        let mut state = state.ok_or_else(|| {
            Error::Gone("the upload was cancelled, has expired, or was completed long ago".to_owned())
        })?;
        self.limit_upload(exchange, association, &mut state).await?;
        let method = method_of(exchange.head()).to_owned();
        let head = match (method.as_str(), state) {
            ("DELETE", _) => {
                end_upload(&self.store, association, id).await?;
                self.head(exchange, 204)
            }
            ("PATCH", UploadState::Unfinished(upload)) => {
                self.append_to_upload(exchange, *upload, &mut lock).await?
            }
            ("PATCH", UploadState::Published(upload)) => {
                check_content_type(exchange.head())?;
                check_offset(exchange.head(), upload.length)?;
                TusBody::new(exchange, Some(&mut lock), 0)?.expect_end().await?;
                let head = self.head(exchange, 204);
                head.field("Upload-Offset", &upload.length.to_string())
            }
            (_, UploadState::Unfinished(upload)) => self.query_upload(exchange, *upload).await?,
            (_, UploadState::Published(upload)) => {
                let head = self.head(exchange, 200);
                let head = with_facts(head, Some(upload.length), &upload.metadata);
                head.field("Upload-Offset", &upload.length.to_string())
            }
        };
        // The client may read the response slowly.
        drop(lock);
        self.reply_to_upload(exchange, association, head).await
    }

    /// Applies the limits of an upload's creator to a request.
    async fn limit_upload(
        &self,
        exchange: &mut Exchange,
        association: AssociationId,
        state: &mut UploadState,
    ) -> Result<(), Error> {
        let UploadState::Unfinished(upload) = state else {
            return Ok(());
        };
        let grant = match self.gate.upload_grant(association, &mut upload.resource.info) {
            Err(Error::Gone(_)) if method_of(exchange.head()) == "DELETE" => return Ok(()),
            grant => grant?,
        };
        let entered = exchange.enter(&self.gate, grant, upload.resource.row.protocol);
        entered
            .await
            .map(drop)
            .map_err(|error| without_token(error, unknown_upload))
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
            let relayed = match relay::remote_home(self.registrar.registry(), exchange, association) {
                Ok(None) => return Ok(false),
                Ok(Some(node)) => relay::relay_request(&self.node_pool, node, exchange).await,
                Err(error) => Err(error),
            };
            let may_repeat = match &relayed {
                Err(Error::Unavailable { .. }) => true,
                // The node may have received the request.
                Err(Error::Gateway(_)) => method_of(exchange.head()) == "HEAD",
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
        let locked = self.store.upload_locks().lock(id);
        match select(pin!(locked), pin!(uring::sleep(UPLOAD_WAIT_MAX))).await {
            Either::Left((Some(lock), _)) => Ok(lock),
            _ => Err(Error::Locked(
                "another request works on this upload: try again".to_owned(),
            )),
        }
    }

    /// Returns the response to `HEAD`. An upload that has all its bytes is published first.
    async fn query_upload(&self, exchange: &mut Exchange, upload: OpenUpload) -> Result<ResponseHead, Error> {
        let UploadResource { info, row, .. } = &upload.resource;
        let last_byte_ms = row.mtime;
        log_upload(exchange, &upload.resource);
        let head = with_facts(self.head(exchange, 200), info.length, &info.metadata);
        let source = exchange.files()?.source();
        let mut upload = ActiveUpload::resume(&self.store, source, upload);
        let change = match upload.unpublished() {
            Some(content) => {
                let published = self.publish_upload(exchange, &mut upload, content);
                Some(published.await?)
            }
            None => None,
        };
        Ok(with_progress(head, &upload, change.as_ref(), last_byte_ms))
    }

    /// Appends the body of a `PATCH`, and returns the response.
    async fn append_to_upload(
        &self,
        exchange: &mut Exchange,
        upload: OpenUpload,
        lock: &mut UploadLock,
    ) -> Result<ResponseHead, Error> {
        let resource = &upload.resource;
        let mut last_byte_ms = resource.row.mtime;
        log_upload(exchange, resource);
        check_content_type(exchange.head())?;
        check_offset(exchange.head(), resource.row.size)?;
        check_space(exchange).await?;
        let source = exchange.files()?.source();
        let mut upload = ActiveUpload::resume(&self.store, source, upload);
        let has_new_length = set_length(&mut upload, exchange.head())?;
        let announced = exchange.body_remaining();
        let left = upload.info.max_length().saturating_sub(upload.offset());
        let mut body = TusBody::new(exchange, Some(lock), left)?;
        let has_checksum = body.has_checksum();
        let (content, broken) = upload.receive(&mut body, announced, !has_checksum).await?;
        let has_changed = has_new_length || content.length() > upload.offset();
        if let Some(error) = broken {
            // Without the rest of the request, its checksum cannot be verified.
            if is_interruption(&error) && !has_checksum && has_changed {
                upload.store(content).await?;
            }
            return Err(error);
        }
        body.verify()?;
        let mut change = None;
        if upload.is_complete(&content) {
            let published = self.publish_upload(exchange, &mut upload, content);
            change = Some(published.await?);
        } else if has_changed {
            upload.store(content).await?;
            last_byte_ms = clock::now_ms();
        }
        let head = self.head(exchange, 204);
        Ok(with_progress(head, &upload, change.as_ref(), last_byte_ms))
    }

    /// Publishes an upload that has all its bytes, if its creator still has the right.
    ///
    /// Otherwise the bytes stay stored, and the next request tries it again.
    async fn publish_upload(
        &self,
        exchange: &mut Exchange,
        upload: &mut ActiveUpload,
        content: StoredFile,
    ) -> Result<ChangeId, Error> {
        let checked = exchange.files()?.require(Scope::FileCreate);
        if let Err(error) = checked {
            if upload.id().is_some() && content.length() > upload.offset() {
                upload.store(content).await?;
            }
            return Err(error);
        }
        let change = upload.publish(content).await?;
        metrics::mine().via(exchange.via()).changes.add(1);
        Ok(change)
    }

    async fn reply_to_upload(
        &self,
        exchange: &mut Exchange,
        association: AssociationId,
        head: ResponseHead,
    ) -> Result<(), Error> {
        if let Some(shard) = self.store.shard_of(association) {
            exchange.prefer_shard(shard);
        }
        exchange.reply(empty(head)).await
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
        Error::TooManyRequests { detail, .. } => Error::Locked(detail),
        Error::Unavailable { .. } | Error::Gateway(_) | Error::StorageFull | Error::QuotaExceeded(_)
            if method_of(head) == "HEAD" =>
        {
            Error::Locked(format!("the upload cannot be served at the moment: {error}"))
        }
        error => error,
    }
}

/// Returns true if the client can continue after an error.
fn is_interruption(error: &Error) -> bool {
    matches!(
        error,
        Error::Disconnected | Error::Timeout(_) | Error::Conflict(_)
    )
}

fn log_upload(exchange: &mut Exchange, upload: &UploadResource) {
    exchange.log().path.clone_from(&upload.info.path);
    exchange.log().caller = Caller::Named {
        association: Some(upload.association),
        name: upload.info.creator.clone(),
    };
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

/// Sets the length of an upload that was created without one.
///
/// Returns true if the request has changed it.
fn set_length(upload: &mut ActiveUpload, head: &RequestHead) -> Result<bool, Error> {
    let Some(length) = number(head, "Upload-Length")? else {
        return Ok(false);
    };
    let refused = |why: &str| Err(Error::BadRequest(format!("Upload-Length is refused: {why}")));
    match upload.info.length {
        Some(known) if known == length => Ok(false),
        Some(known) => refused(&format!("the upload has {known} bytes")),
        None if length < upload.offset() => refused("more bytes are stored already"),
        None => {
            check_file_length(length, upload.info.max_length())?;
            upload.info.length = Some(length);
            Ok(true)
        }
    }
}

/// Adds the length and the metadata of an upload.
fn with_facts(head: ResponseHead, length: Option<u64>, metadata: &str) -> ResponseHead {
    let head = match length {
        Some(length) => head.field("Upload-Length", &length.to_string()),
        None => head.field("Upload-Defer-Length", "1"),
    };
    match metadata {
        "" => head,
        metadata => head.field("Upload-Metadata", metadata),
    }
}

/// Adds the number of stored bytes.
///
/// Adds also the ID of the change that has published them, or the time at which the upload expires.
fn with_progress(
    head: ResponseHead,
    upload: &ActiveUpload,
    change: Option<&ChangeId>,
    last_byte_ms: i64,
) -> ResponseHead {
    let head = head.field("Upload-Offset", &upload.offset().to_string());
    if let Some(change) = change {
        return head.field("Filegrid-Event", &change.to_string());
    }
    let expires_s = (last_byte_ms + TUS_UPLOAD_LIFETIME_MS) / 1000;
    head.field(
        "Upload-Expires",
        &http_date(u64::try_from(expires_s).unwrap_or(0)),
    )
}
