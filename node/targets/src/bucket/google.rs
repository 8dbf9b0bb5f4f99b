//! Requests to Google Cloud Storage that the crate `object_store` does not make.

use hyper::Request;
use hyper::header::AUTHORIZATION;
use object_store::Result;
use object_store::client::{HttpRequestBody, HttpResponse};
use object_store::gcp::GcpCredentialProvider;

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
