//! HTTP client of object stores. The requests are made by the crate `object_store`.
//!
//! Requests go through the connector of webhooks, so targets reach only addresses that the operator allows.
//!
//! This client writes the messages for error responses, because the text of `object_store` contains URLs with secrets.
//! A missing bucket is never reported as a missing object: a mirror could take it for an empty bucket.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use filegrid_base::rate_limit::RateLimit;
use filegrid_common::backoff::Backoff;
use filegrid_outbound::{
    ConnectionPool, Connector, OutboundClient, OutboundError, RequestStage, describe_status, is_forwarded,
    read_body,
};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::HeaderValue;
use hyper::http::response::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, RetryConfig};
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, PercentEncode, percent_encode, utf8_percent_encode,
};
use tokio::time::{Sleep, sleep, sleep_until};

use super::refusal::{Refusal, RequestKind};
use super::role_service::RoleService;
use super::transcoding::WithoutTranscoding;
use super::upload_checksum::check_upload;
use crate::error::TargetError;
use crate::upload_rate::{CHUNK_MAX_BYTES, reserve};

const POOL: ConnectionPool = ConnectionPool {
    // Amazon closes an idle connection after some 20 seconds.
    idle_timeout: Duration::from_secs(15),
    idle_max_count: 64,
    buffer_max_bytes: None,
};
/// Longest part that is read of an error response, or of the result of a copy or an upload in parts.
const RESULT_MAX_BYTES: usize = 64 << 10;
/// Longest response that `object_store` reads into memory: a list of 5000 objects with long names.
const RESPONSE_MAX_BYTES: usize = 16 << 20;
/// Longest text in such a response. Percent-encoded, it must fit the URL of a request: 64 KiB.
const RESPONSE_TEXT_MAX_BYTES: usize = 12 << 10;
/// Attempts for a request. Longer failures concern the callers, which can do something else meanwhile.
pub(super) const RETRIES_MAX_COUNT: usize = 3;
/// Pause before the first repetition. Each further one is longer.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Factor by which the pauses grow.
const RETRY_FACTOR: u32 = 4;
const RETRY_PAUSE_MAX: Duration = RETRY_PAUSE.saturating_mul(RETRY_FACTOR.pow(2));
/// Characters that need no encoding in the path of a URL (RFC 3986, section 2.3), and the slash.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');
/// The same for a value in the query.
const QUERY: &AsciiSet = &PATH.add(b'/');

tokio::task_local! {
    /// Header field for the last request of an upload in parts, for which `object_store` has no option.
    pub(super) static COMPLETION_CONDITION: (&'static str, HeaderValue);
}

/// Client for the requests to one target.
#[derive(Debug, Clone)]
pub(crate) struct ObjectClient {
    http: HttpClient,
    /// Repetitions of a failed request.
    max_retries: usize,
    /// Opens its connections.
    connector: Connector,
}

impl ObjectClient {
    /// Creates a client. Its requests must be sent inside a tokio runtime.
    pub(crate) fn new(connector: Connector, limit: Option<Arc<RateLimit>>) -> Self {
        let client = OutboundClient::new(connector.clone(), POOL);
        let service = ObjectService { client, limit };
        Self {
            http: HttpClient::new(service),
            max_retries: RETRIES_MAX_COUNT,
            connector,
        }
    }

    /// Returns a client with the same connections that sends each request once.
    pub(crate) fn without_retries(&self) -> Self {
        Self {
            max_retries: 0,
            ..self.clone()
        }
    }

    /// Returns the clients for a store, whose builder must not allow HTTP. It may lack credentials.
    ///
    /// `variables` are those that would provide them.
    pub(crate) fn for_store(&self, lacks_credentials: bool, variables: &'static str) -> StoreClients {
        let role = lacks_credentials.then(|| {
            let direct = Self::new(self.connector.for_nearby(), None).http;
            HttpClient::new(RoleService { direct, variables })
        });
        StoreClients {
            store: HttpClient::new(WithoutTranscoding(self.http.clone())),
            role,
        }
    }

    /// Returns the settings by which `object_store` repeats requests.
    pub(crate) fn retries(&self) -> RetryConfig {
        RetryConfig {
            backoff: BackoffConfig {
                init_backoff: RETRY_PAUSE,
                max_backoff: RETRY_PAUSE_MAX,
                base: f64::from(RETRY_FACTOR),
            },
            max_retries: self.max_retries,
            retry_timeout: Duration::from_secs(60),
        }
    }

    /// Sends an idempotent request that `object_store` cannot make, and repeats it in the same way.
    pub(crate) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut backoff = retry_backoff();
        for _ in 0..self.max_retries {
            match self.http.execute(request.clone()).await {
                Err(error) if !matches!(error.kind(), HttpErrorKind::Unknown) => {
                    sleep(backoff.next_delay()).await
                }
                result => return result,
            }
        }
        self.http.execute(request).await
    }
}

/// Returns the pauses between the attempts for a request.
pub(super) fn retry_backoff() -> Backoff {
    Backoff::new(RETRY_PAUSE, RETRY_PAUSE_MAX).with_factor(RETRY_FACTOR)
}

/// Encodes the name of an object for the path of a URL.
pub(crate) fn encode_path(path: &Path) -> PercentEncode<'_> {
    utf8_percent_encode(path.as_ref(), PATH)
}

/// Encodes the parameters of a URL.
pub(crate) fn encode_query(parameters: &[(&str, &str)]) -> String {
    let encode = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, QUERY));
    parameters.iter().map(encode).collect::<Vec<_>>().join("&")
}

/// Converts a response about an object to an error, as `object_store` does.
pub(crate) fn expect_success(
    store: &'static str,
    path: &Path,
    response: &HttpResponse,
) -> object_store::Result<()> {
    let status = response.status();
    if status.is_success() {
        return Ok(());
    }
    let (path, source) = (path.to_string(), format!("status {status}").into());
    Err(match status {
        StatusCode::NOT_FOUND => object_store::Error::NotFound { path, source },
        StatusCode::CONFLICT => object_store::Error::AlreadyExists { path, source },
        StatusCode::PRECONDITION_FAILED => object_store::Error::Precondition { path, source },
        _ => object_store::Error::Generic { store, source },
    })
}

/// Clients that `object_store` gets for one store.
#[derive(Debug)]
pub(crate) struct StoreClients {
    store: HttpClient,
    /// `None` for a target with credentials.
    role: Option<HttpClient>,
}

impl HttpConnector for StoreClients {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // The crate allows HTTP by itself only for the services of machines and containers.
        let is_for_role = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        Ok(self
            .role
            .as_ref()
            .filter(|_| is_for_role)
            .unwrap_or(&self.store)
            .clone())
    }
}

#[derive(Debug)]
struct ObjectService {
    client: OutboundClient,
    limit: Option<Arc<RateLimit>>,
}

#[async_trait]
impl HttpService for ObjectService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let method = head.method.clone();
        let kind = RequestKind::of(&method, head.uri.query().unwrap_or_default(), &head.headers);
        if kind == RequestKind::Completion
            && let Ok((name, value)) = COMPLETION_CONDITION.try_with(Clone::clone)
        {
            // The signature need not cover this header.
            head.headers.insert(name, value);
        }
        let check = (!returns_object(&method, &head.uri)).then(ResponseCheck::default);
        let sent = UploadBody::new(body.clone(), self.limit.clone());
        let response = self.client.send(Request::from_parts(head, sent)).await;
        let (mut head, incoming) = response.map_err(transport_error)?.into_parts();
        if !head.status.is_success() && head.status != StatusCode::NOT_MODIFIED {
            let mut body = Vec::new();
            // The status alone describes the error if the rest is lost.
            let _ = read_body(incoming, &mut body, RESULT_MAX_BYTES).await;
            return refused(kind, head, body);
        }
        if kind == RequestKind::Completion {
            return completed(head, incoming).await;
        }
        if method == Method::PUT {
            check_upload(&head.headers, body)?;
        }
        encode_other_bytes(&mut head.headers);
        let body = HttpResponseBody::new(DownloadBody { incoming, check });
        Ok(HttpResponse::from_parts(head, body))
    }
}

/// Percent-encodes what is not ASCII. `object_store` refuses to read an object with such metadata.
fn encode_other_bytes(headers: &mut HeaderMap) {
    for value in headers.values_mut().filter(|value| !value.as_bytes().is_ascii()) {
        let encoded = percent_encode(value.as_bytes(), CONTROLS).to_string();
        *value = HeaderValue::try_from(encoded).unwrap_or(HeaderValue::from_static(""));
    }
}

/// Accepts a response only if it reports the new object.
///
/// S3 sends the status 200 before it begins the work, and then either the result or an error document.
async fn completed(head: Parts, incoming: Incoming) -> Result<HttpResponse, HttpError> {
    let mut body = Vec::new();
    read_body(incoming, &mut body, RESULT_MAX_BYTES)
        .await
        .map_err(interrupted)?;
    let text = String::from_utf8_lossy(&body);
    if text.contains("<Error") {
        return refused(RequestKind::Completion, head, body);
    }
    if !text.contains("</ETag>") {
        return Err(HttpError::new(
            HttpErrorKind::Interrupted,
            TargetError::no_result(),
        ));
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

/// Converts an error response. Only one that tells about an object stays a response.
fn refused(kind: RequestKind, head: Parts, body: Vec<u8>) -> Result<HttpResponse, HttpError> {
    let text = String::from_utf8_lossy(&body);
    let refusal = Refusal::new(kind, head.status.as_u16(), &head.headers, &text);
    if refusal.is_about_object() {
        return Ok(HttpResponse::from_parts(head, body.into()));
    }
    let mut error = refusal.to_error();
    if is_forwarded(&head) && !is_from_store(&head, &text) {
        error.text = format!("the response has the {}", describe_status(&head));
    }
    // `object_store` repeats a request that has failed with the first of these kinds.
    let kind = if error.is_transient() {
        HttpErrorKind::Request
    } else {
        HttpErrorKind::Unknown
    };
    Err(HttpError::new(kind, error))
}

/// Returns true if an error response has the error document or a header field of an object store.
fn is_from_store(head: &Parts, body: &str) -> bool {
    let has_field = |prefix| head.headers.keys().any(|name| name.as_str().starts_with(prefix));
    body.contains("<Code>")
        || ["x-amz-", "x-ms-", "x-goog-", "x-guploader-"]
            .into_iter()
            .any(has_field)
}

fn interrupted(error: OutboundError) -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, TargetError::from(error))
}

fn transport_error(error: OutboundError) -> HttpError {
    let kind = match error.stage {
        _ if error.is_permanent => HttpErrorKind::Unknown,
        Some(RequestStage::Connecting) => HttpErrorKind::Connect,
        Some(RequestStage::OnKeptConnection) => HttpErrorKind::Request,
        Some(RequestStage::OnNewConnection) | None => HttpErrorKind::Interrupted,
    };
    HttpError::new(kind, TargetError::from(error))
}

impl From<OutboundError> for TargetError {
    fn from(error: OutboundError) -> Self {
        let converted = if error.is_permanent {
            Self::of_target(error.text)
        } else {
            Self::temporary(error.text)
        };
        converted.with_no_effect(error.stage == Some(RequestStage::Connecting))
    }
}

/// Body of a request, which waits for the limit of the bandwidth.
struct UploadBody {
    body: HttpRequestBody,
    limit: Option<Arc<RateLimit>>,
    /// Rest of a chunk that is sent in pieces.
    chunk: Bytes,
    /// Timer until the next piece may be sent.
    timer: Option<Pin<Box<Sleep>>>,
}

impl UploadBody {
    fn new(body: HttpRequestBody, limit: Option<Arc<RateLimit>>) -> Self {
        Self {
            body,
            limit,
            chunk: Bytes::new(),
            timer: None,
        }
    }
}

impl Body for UploadBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let this = self.get_mut();
        let Some(limit) = &this.limit else {
            return Pin::new(&mut this.body).poll_frame(context);
        };
        while this.chunk.is_empty() {
            match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => this.chunk = frame.into_data().unwrap_or_default(),
                end => return Poll::Ready(end),
            }
        }
        let length = this.chunk.len().min(CHUNK_MAX_BYTES);
        let timer = this
            .timer
            .get_or_insert_with(|| Box::pin(sleep_until(reserve(limit, length))));
        ready!(timer.as_mut().poll(context));
        this.timer = None;
        Poll::Ready(Some(Ok(Frame::data(this.chunk.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.chunk.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.body.size_hint().exact().unwrap_or(0);
        SizeHint::with_exact(rest + self.chunk.len() as u64)
    }
}

/// Returns true if the response to a request is the content of an object.
fn returns_object(method: &Method, url: &Uri) -> bool {
    let query = url.query().unwrap_or_default();
    *method == Method::GET && !query.contains("list-type=") && !query.contains("comp=list")
}

/// Check of a response that `object_store` reads into memory: XML or JSON.
///
/// Customers choose the server. Without a limit, its response could use up the memory. And a long text, such as the ID
/// of an upload, comes back in the URL of the next request, where the crate would panic.
#[derive(Default)]
struct ResponseCheck {
    bytes: usize,
    /// Bytes since the last `<`.
    text_bytes: usize,
    last: u8,
    /// True after the first tag.
    has_tag: bool,
}

impl ResponseCheck {
    /// Returns false if the response with these next bytes is not one of an object store.
    fn accepts(&mut self, bytes: &[u8]) -> bool {
        self.bytes += bytes.len();
        self.bytes <= RESPONSE_MAX_BYTES && bytes.iter().all(|byte| self.accepts_byte(*byte))
    }

    fn accepts_byte(&mut self, byte: u8) -> bool {
        let last = std::mem::replace(&mut self.last, byte);
        if byte == b'<' {
            self.text_bytes = 0;
            return true;
        }
        self.text_bytes += 1;
        // Comments and the like could divide a long text. No store sends them.
        let divides_text = last == b'<' && (byte == b'!' || (byte == b'?' && self.has_tag));
        self.has_tag |= last == b'<' && byte != b'?';
        !divides_text && self.text_bytes <= RESPONSE_TEXT_MAX_BYTES
    }
}

/// Body of a response.
struct DownloadBody {
    incoming: Incoming,
    /// `None` for the content of an object.
    check: Option<ResponseCheck>,
}

impl Body for DownloadBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.incoming).poll_frame(context));
        if let (Some(Ok(frame)), Some(check)) = (&frame, &mut this.check)
            && frame.data_ref().is_some_and(|bytes| !check.accepts(bytes))
        {
            let error = HttpError::new(HttpErrorKind::Unknown, TargetError::no_object_store());
            return Poll::Ready(Some(Err(error)));
        }
        Poll::Ready(frame.map(|frame| frame.map_err(|error| interrupted(OutboundError::of(&error)))))
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_of_hostile_servers_are_refused() {
        let accepts = |text: &str| ResponseCheck::default().accepts(text.as_bytes());
        assert!(accepts("<?xml version=\"1.0\"?>\n<A><B>1</B><C/></A>"));
        assert!(accepts("{\"access_token\": \"a\"}"));
        let long = "a".repeat(RESPONSE_TEXT_MAX_BYTES);
        assert!(!accepts(&format!("<A>{long}</A>")));
        for wrong in ["<A>1<!-- -->2</A>", "<A>1<?a?>2</A>", "<!DOCTYPE a><A/>"] {
            assert!(!accepts(wrong), "{wrong}");
        }
        let (mut check, page) = (ResponseCheck::default(), "<A>1</A>".repeat(1 << 17));
        assert!((0..16).all(|_| check.accepts(page.as_bytes())));
        assert!(!check.accepts(b"<"));
    }

    #[test]
    fn only_the_content_of_objects_may_be_endless() {
        let returns = |method: Method, url: &'static str| returns_object(&method, &Uri::from_static(url));
        assert!(returns(Method::GET, "http://a/files/list?sv=1"));
        assert!(!returns(Method::GET, "http://a/files?list-type=2&prefix=a"));
        assert!(!returns(Method::GET, "http://a/files?comp=list"));
        assert!(!returns(Method::POST, "http://a/files/a?uploads"));
    }
}
