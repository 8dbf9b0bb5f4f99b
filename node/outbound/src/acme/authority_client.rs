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
use hyper::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{HeaderMap, Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use tokio::time::timeout;

use crate::{Connector, retry_after_ms, root_cause};

/// Time for which an idle connection is kept. Some ten requests of an order follow each other.
///
/// It is short, since a request fails on a connection that the authority is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time until the response begins. An authority may sign a certificate meanwhile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests to an authority. Cheap to clone.
#[derive(Clone)]
pub(super) struct AuthorityClient {
    client: Client<Connector, BodyWrapper<Bytes>>,
    /// Time in seconds that the last refusal has asked for by `Retry-After`.
    retry_after_s: Arc<AtomicU64>,
}

impl AuthorityClient {
    pub(super) fn new(connector: Connector) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(connector);
        Self {
            client,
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
        mut request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let agent = HeaderValue::from_static(concat!("filegrid/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        let (url, is_post) = (request.uri().clone(), request.method() == Method::POST);
        let (response, retry_after_s) = (self.client.request(request), Arc::clone(&self.retry_after_s));
        Box::pin(async move {
            let response = match timeout(RESPONSE_TIMEOUT, response).await {
                Ok(response) => response.map_err(|error| root_cause(&error)),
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
                    let status = response.status().as_u16();
                    return Err(Error::Other(format!("{url} returned the status {status}").into()));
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
