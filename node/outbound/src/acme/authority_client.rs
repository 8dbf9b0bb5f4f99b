//! HTTP client for the requests to an authority.
//!
//! It uses the proxy and the trusted certificates of other outbound requests.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use filegrid_base::clock;
use hyper::header::CONTENT_TYPE;
use hyper::{HeaderMap, Method, Request};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use tokio::time::timeout;

use crate::limits::OUTBOUND_QUOTE_MAX_BYTES;
use crate::response::quote;
use crate::{ConnectionPool, Connector, OutboundClient, describe_status, read_body, retry_after_ms};

/// Some ten requests of an order follow each other.
const POOL: ConnectionPool = ConnectionPool {
    // It is short, since a request fails on a connection that the authority is closing.
    idle_timeout: Duration::from_secs(5),
    idle_max_count: 1,
    buffer_max_bytes: None,
};
/// Time until the response begins. An authority may sign a certificate meanwhile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests to an authority. Cheap to clone.
#[derive(Clone)]
pub(super) struct AuthorityClient {
    client: OutboundClient,
    /// Time in seconds that the last refusal has asked for by `Retry-After`.
    retry_after_s: Arc<AtomicU64>,
}

impl AuthorityClient {
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            client: OutboundClient::new(connector, POOL),
            retry_after_s: Arc::default(),
        }
    }

    /// Returns the time in seconds that the last refusal has asked for, and forgets it.
    pub(super) fn take_retry_after_s(&self) -> u64 {
        self.retry_after_s.swap(0, Ordering::Relaxed)
    }
}

impl HttpClient for AuthorityClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let (url, is_post) = (request.uri().clone(), request.method() == Method::POST);
        let (response, retry_after_s) = (self.client.send(request), Arc::clone(&self.retry_after_s));
        Box::pin(async move {
            let response = match timeout(RESPONSE_TIMEOUT, response).await {
                Ok(response) => response.map_err(|error| error.text),
                Err(_) => Err(format!(
                    "no response within {} seconds",
                    RESPONSE_TIMEOUT.as_secs()
                )),
            };
            let response =
                response.map_err(|cause| Error::Other(format!("cannot reach {url}: {cause}").into()))?;
            if !response.status().is_success() {
                let wait_ms = retry_after_ms(response.headers(), clock::now_ms()).unwrap_or(0);
                retry_after_s.store(u64::try_from(wait_ms / 1000).unwrap_or(0), Ordering::Relaxed);
                // A refused POST has a document with the reason (RFC 8555, section 6.7).
                if !is_post || !is_json(response.headers()) {
                    let ((head, body), mut reply) = (response.into_parts(), Vec::new());
                    // The status alone describes the refusal if the rest is lost.
                    let _ = timeout(
                        RESPONSE_TIMEOUT,
                        read_body(body, &mut reply, OUTBOUND_QUOTE_MAX_BYTES),
                    )
                    .await;
                    let text = format!("{url} returned the {}: {}", describe_status(&head), quote(&reply));
                    return Err(Error::Other(text.into()));
                }
            }
            Ok(BytesResponse::from(response))
        })
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.contains("json"))
}
