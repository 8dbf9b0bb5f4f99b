//! Requests to providers. They run on a thread that starts with the first one.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::Resource;
use filegrid_common::tasks;
use filegrid_outbound::{
    AllowedNetworks, ConnectionPool, Connector, OutboundClient, describe_status, read_body, shorten,
};
use hyper::Request;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::limits::{
    DISCOVERY_KEPT_MS, PROVIDER_TIMEOUT, REQUESTS_MAX_COUNT, RESPONSE_MAX_BYTES, TEXT_MAX_BYTES,
};
use crate::settings::parse_url;

/// Client of all providers. Shared by all shards.
pub struct ProviderClient {
    connector: Connector,
    thread: OnceLock<Result<RuntimeThread, String>>,
    /// Recently used providers, by ID and revision.
    sessions: Mutex<HashMap<(Uuid, u64), Arc<ProviderSession>>>,
}

/// State of the requests to one provider.
pub(crate) struct ProviderSession {
    client: OutboundClient,
    created_ms: i64,
    turns: Semaphore,
    discovery: Mutex<Option<Arc<Discovery>>>,
}

/// Description of a provider (OpenID Connect Discovery 1.0 §3).
#[derive(Deserialize)]
pub(crate) struct Discovery {
    issuer: String,
    pub(crate) authorization_endpoint: String,
    pub(crate) token_endpoint: String,
    pub(crate) jwks_uri: String,
    pub(crate) userinfo_endpoint: Option<String>,
    pub(crate) end_session_endpoint: Option<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl ProviderClient {
    /// Creates a client. `connector` limits the networks that providers of associations may use.
    #[must_use]
    pub fn new(connector: Connector) -> Arc<Self> {
        Arc::new(Self {
            connector,
            thread: OnceLock::new(),
            sessions: Mutex::default(),
        })
    }

    /// Runs requests to a provider, when it is their turn.
    pub(crate) async fn run<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        provider: &Resource,
        work: impl FnOnce(Arc<ProviderSession>) -> F,
    ) -> Result<T, Error> {
        let wait = async |mut signal: StopSignal| signal.stopped().await;
        let thread = self
            .thread
            .get_or_init(|| RuntimeThread::start("providers", wait));
        let thread = thread.as_ref().map_err(|error| Error::Internal(error.clone()))?;
        let session = self.session_of(provider);
        let work = work(Arc::clone(&session));
        let task = thread.runtime().spawn(tasks::boxed(async move {
            let in_turn = async {
                let _turn = session.turns.acquire().await;
                work.await
            };
            let finished = tokio::time::timeout(PROVIDER_TIMEOUT, in_turn).await;
            finished.map_err(|_| {
                unavailable(&format!(
                    "no response within {} seconds",
                    PROVIDER_TIMEOUT.as_secs()
                ))
            })?
        }));
        task.await.map_err(|_| unavailable("the node is stopping"))?
    }

    fn session_of(&self, provider: &Resource) -> Arc<ProviderSession> {
        let (mut sessions, now_ms) = (self.sessions.lock(), clock::now_ms());
        sessions.retain(|_, session| (0..DISCOVERY_KEPT_MS).contains(&(now_ms - session.created_ms)));
        let session = sessions
            .entry((provider.id, provider.revision))
            .or_insert_with(|| {
                let mut connector = self.connector.for_customer();
                if provider.association.is_nil() {
                    connector = connector.with_networks(AllowedNetworks::all());
                }
                Arc::new(ProviderSession {
                    // A code works once, so it must not be sent on an old connection that the provider is closing.
                    client: OutboundClient::new(connector, ConnectionPool::NONE),
                    created_ms: now_ms,
                    turns: Semaphore::new(REQUESTS_MAX_COUNT),
                    discovery: Mutex::default(),
                })
            });
        Arc::clone(session)
    }
}

impl ProviderSession {
    /// Returns the description of the provider, as it was recently.
    pub(crate) async fn discovery(&self, issuer: &str) -> Result<Arc<Discovery>, Error> {
        let known = self.discovery.lock().clone();
        match known {
            Some(known) => Ok(known),
            None => self.discover(issuer).await,
        }
    }

    /// Reads the description of the provider.
    pub(crate) async fn discover(&self, issuer: &str) -> Result<Arc<Discovery>, Error> {
        let url = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let found: Arc<Discovery> = Arc::new(self.send(&url, None, None).await?);
        if found.issuer != issuer {
            let named = shorten(&found.issuer, TEXT_MAX_BYTES);
            return Err(unavailable(&format!(
                "it calls itself {named:?}; set issuer to exactly that"
            )));
        }
        // Browsers are sent there.
        parse_url(&found.authorization_endpoint)
            .map_err(|reason| unavailable(&format!("authorization_endpoint: {reason}")))?;
        *self.discovery.lock() = Some(Arc::clone(&found));
        Ok(found)
    }

    /// Sends a `GET`, or a `POST` with a form, and parses the JSON of a successful response.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] with the code of RFC 6749 §5.2 in front, and [`Error::Unavailable`] for all else.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        url: &str,
        authorization: Option<&str>,
        form: Option<String>,
    ) -> Result<T, Error> {
        let failed = |cause: &str| unavailable(&format!("{}: {cause}", shorten(url, TEXT_MAX_BYTES)));
        let parsed = parse_url(url).map_err(|reason| failed(&reason))?;
        let mut request = Request::builder().uri(&parsed).header(ACCEPT, "application/json");
        if let Some(value) = authorization {
            request = request.header(AUTHORIZATION, value);
        }
        if form.is_some() {
            request = request
                .method("POST")
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        let request = request
            .body(form.unwrap_or_default())
            .map_err(|error| failed(&error.to_string()))?;
        let response = self
            .client
            .send(request)
            .await
            .map_err(|error| failed(&error.text))?;
        let ((head, body), mut bytes) = (response.into_parts(), Vec::new());
        let read = read_body(body, &mut bytes, RESPONSE_MAX_BYTES + 1).await;
        read.map_err(|error| failed(&error.text))?;
        if bytes.len() > RESPONSE_MAX_BYTES {
            return Err(failed(&format!(
                "the response is longer than {RESPONSE_MAX_BYTES} bytes"
            )));
        }
        if head.status.is_success() {
            // The error would quote the response, which may be that of another service.
            return serde_json::from_slice(&bytes)
                .map_err(|_| failed("the response is not that of OpenID Connect"));
        }
        let refusal: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let text = |name| {
            refusal
                .get(name)
                .and_then(Value::as_str)
                .map(|text| shorten(text, TEXT_MAX_BYTES))
        };
        match (head.status.as_u16(), text("error")) {
            (400 | 401, Some(code)) => Err(Error::Unauthorized(format!(
                "{code}: {}",
                text("error_description").unwrap_or_default()
            ))),
            (status @ (401 | 403), _) if authorization.is_some_and(|value| value.starts_with("Bearer ")) => {
                Err(Error::Unauthorized(format!(
                    "the provider refuses its access token with the status {status}"
                )))
            }
            _ => Err(failed(&format!(
                "the response has the {}",
                describe_status(&head)
            ))),
        }
    }
}

fn unavailable(cause: &str) -> Error {
    Error::Unavailable {
        detail: format!("cannot use the provider: {cause}"),
        retry_after: Duration::from_secs(5),
    }
}
