//! `Idempotency-Key`: an upload that a client repeats gets its first result, and stores nothing.

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_common::cluster_version::Level;
use filegrid_files::{KeyedRequest, StoredResult, UserFiles};
use filegrid_http::exchange::{Exchange, RequestHead, ResponseHead};
use filegrid_http::problem::status;
use filegrid_http::relay::NodeQuery;
use serde_json::{Value, json};

use crate::Api;

/// Begins a request with the key in its head; `None` if the key is missing or empty.
///
/// No key is refused, since earlier versions accepted any. Only its digest is stored.
pub(super) fn keyed_request(head: &RequestHead, files: &UserFiles) -> Option<Rc<KeyedRequest>> {
    let key = unquote(head.header("idempotency-key")?.trim_ascii());
    (!key.is_empty()).then(|| files.begin_keyed_request(&key))
}

/// Returns the text of a quoted string (RFC 8941 §3.3.3), or any other value as it is.
fn unquote(value: &[u8]) -> Vec<u8> {
    let [b'"', quoted @ .., b'"'] = value else {
        return value.to_vec();
    };
    let mut bytes = quoted.iter().copied();
    let next = || match bytes.next()? {
        b'\\' => bytes.next(),
        byte => Some(byte),
    };
    std::iter::from_fn(next).collect()
}

/// Runs a request unless its key is used up. Returns the first result if the caller has to replay it.
///
/// `execute` stores the upload and replies. `discard` only reads the request, and checks nothing that may have changed
/// since the first one. Both [describe](KeyedRequest::describe) the request.
pub(super) async fn run_once(
    exchange: &mut Exchange,
    request: &KeyedRequest,
    execute: impl AsyncFnOnce(&mut Exchange) -> Result<(), Error>,
    discard: impl AsyncFnOnce(&mut Exchange) -> Result<(), Error>,
) -> Result<Option<StoredResult>, Error> {
    let first = match request.first_result()? {
        Some(first) if !first.is_upload() => first,
        Some(first) => match discard(exchange).await {
            // The first request was well-formed, so this one differs.
            Err(error) if matches!(status(&error), Some(400 | 411 | 412 | 413 | 415 | 460)) => {
                return Err(Error::IdempotencyKeyReused);
            }
            read => read.map(|()| first)?,
        },
        None => match execute(exchange).await {
            Ok(()) => return Ok(None),
            Err(error) if exchange.is_started() || matches!(status(&error), None | Some(408 | 500)) => {
                return Err(error);
            }
            Err(refusal) => request.result_despite(refusal).await?,
        },
    };
    if !first.is_upload() {
        return Err(Error::Gone(
            "this Idempotency-Key was settled as not stored: use a new key".to_owned(),
        ));
    }
    request.check_repeats(&first)?;
    Ok(Some(first))
}

/// Marks a response as replayed, and adds the change of the first request.
pub(super) fn with_replay(head: ResponseHead, first: &StoredResult) -> ResponseHead {
    let head = head.field("Idempotent-Replayed", "true");
    match first.change {
        Some(change) => head.field("Filegrid-Event", &change.to_string()),
        None => head,
    }
}

impl Api {
    /// `POST /api/upload/settle`: tells for good whether an upload with a key was stored.
    pub(crate) async fn settle_upload(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let request = keyed_request(exchange.head(), &files);
        let request = request.ok_or_else(|| Error::BadRequest("Idempotency-Key is missing".to_owned()))?;
        self.json_of(exchange, &json!({ "stored": request.settle().await? }))
            .await
    }

    /// Returns true if a user's home node is known to honour keys. It may have an earlier version.
    pub(crate) async fn honours_keys(&self, exchange: &mut Exchange, principal: &Principal) -> bool {
        if self.registrar.current().cluster_version() >= Level::V0_5 {
            return true;
        }
        let node = match self.remote_home(exchange, principal).await {
            Ok(Some(node)) => node,
            home => return home.is_ok(),
        };
        let response = NodeQuery::new(exchange, "GET", "/me")
            .send(&self.node_pool, node)
            .await;
        let me = response.and_then(|response| serde_json::from_slice::<Value>(&response.body).ok());
        me.is_some_and(|me| me.get("idempotencyKeys") == Some(&Value::Bool(true)))
    }
}
