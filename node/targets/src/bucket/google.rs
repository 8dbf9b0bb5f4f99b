//! Requests to Google Cloud Storage that the crate `object_store` does not make.

use async_trait::async_trait;
use hyper::Request;
use hyper::header::{ACCEPT_ENCODING, AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use object_store::gcp::GcpCredentialProvider;
use object_store::{ClientOptions, Result};

use super::http_client::ObjectClient;
use crate::error::into_error;

/// Name of the store in errors.
const STORE: &str = "Google";

/// Client for a bucket.
pub(crate) struct GoogleRequests {
    pub(crate) client: ObjectClient,
    pub(crate) credentials: GcpCredentialProvider,
    /// URL of the bucket, without a slash at its end.
    pub(crate) bucket_url: String,
}

impl GoogleRequests {
    /// Requests a page of a list.
    pub(crate) async fn list(&self, query: &str) -> Result<HttpResponse> {
        let credential = self.credentials.get_credential().await?;
        let request = Request::get(format!("{}?{query}", self.bucket_url))
            .header(AUTHORIZATION, format!("Bearer {}", credential.bearer))
            .body(HttpRequestBody::empty());
        let request = request.map_err(|error| into_error(STORE, error))?;
        let response = self.client.send(request).await;
        response.map_err(|error| into_error(STORE, error))
    }
}

/// Client, or source of clients, that reads each object as it is stored.
///
/// Google unpacks an object with `Content-Encoding: gzip` unless the request accepts gzip. The result has no length,
/// and differs from the size in listings. Requests for other objects must not accept gzip, or a proxy may pack them.
#[derive(Debug)]
pub(crate) struct WithoutTranscoding<C>(pub(crate) C);

impl<C: HttpConnector> HttpConnector for WithoutTranscoding<C> {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        Ok(HttpClient::new(WithoutTranscoding(self.0.connect(options)?)))
    }
}

#[async_trait]
impl HttpService for WithoutTranscoding<HttpClient> {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !request.method().is_safe() {
            return self.0.execute(request).await;
        }
        let gzip = HeaderValue::from_static("gzip");
        let response = self.0.execute(request.clone()).await?;
        if response.headers().get("x-goog-stored-content-encoding") != Some(&gzip) {
            return Ok(response);
        }
        drop(response);
        request.headers_mut().insert(ACCEPT_ENCODING, gzip);
        let mut response = self.0.execute(request).await?;
        // A large object still arrives in chunks, and `object_store` requires a length.
        if let Some(length) = response.headers().get("x-goog-stored-content-length").cloned() {
            response.headers_mut().entry(CONTENT_LENGTH).or_insert(length);
        }
        Ok(response)
    }
}
