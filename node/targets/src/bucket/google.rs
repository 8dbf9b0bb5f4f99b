//! Requests to Google Cloud Storage that the crate `object_store` does not make.

use hyper::header::AUTHORIZATION;
use hyper::{Method, Request};
use object_store::client::{HttpRequestBody, HttpResponse};
use object_store::gcp::GcpCredentialProvider;
use object_store::path::Path;
use object_store::{Result, UpdateVersion};

use super::http_client::{ObjectClient, encode_path, expect_success};
use super::own_requests::{header, read_result};
use super::refusal::element;
use crate::error::into_error;

/// Name of the store in errors.
const STORE: &str = "Google";

/// Client for a bucket.
pub(crate) struct GoogleRequests {
    pub(crate) client: ObjectClient,
    pub(crate) credentials: GcpCredentialProvider,
    pub(crate) bucket: String,
    /// URL of the bucket, without a slash at its end.
    pub(crate) bucket_url: String,
}

impl GoogleRequests {
    /// Requests a page of a list.
    pub(crate) async fn list(&self, query: &str) -> Result<HttpResponse> {
        self.send_to(Method::GET, &format!("?{query}"), &[]).await
    }

    /// Deletes an object.
    pub(super) async fn delete(&self, path: &Path, headers: &[(&str, &str)]) -> Result<()> {
        let target = format!("/{}", encode_path(path));
        expect_success(
            STORE,
            path,
            &self.send_to(Method::DELETE, &target, headers).await?,
        )
    }

    /// Copies an object. The copy has only the metadata in `headers`.
    pub(super) async fn copy(
        &self,
        from: &Path,
        to: &Path,
        headers: &[(&str, &str)],
    ) -> Result<UpdateVersion> {
        let source = format!("{}/{}", self.bucket, encode_path(from));
        let own = [
            ("x-goog-copy-source", source.as_str()),
            ("x-goog-metadata-directive", "REPLACE"),
            ("content-length", "0"),
        ];
        let (target, headers) = (format!("/{}", encode_path(to)), [headers, &own].concat());
        let response = self.send_to(Method::PUT, &target, &headers).await?;
        let [e_tag, version] =
            ["etag", "x-goog-generation"].map(|name| header(&response, name).map(str::to_owned));
        let e_tag = element(&read_result(from, response).await?, "ETag").or(e_tag);
        Ok(UpdateVersion { e_tag, version })
    }

    /// Sends a request without a body. `target` follows the URL of the bucket.
    pub(super) async fn send_to(
        &self,
        method: Method,
        target: &str,
        headers: &[(&str, &str)],
    ) -> Result<HttpResponse> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{target}", self.bucket_url));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let credential = self.credentials.get_credential().await?;
        let request = request
            .header(AUTHORIZATION, format!("Bearer {}", credential.bearer))
            .body(HttpRequestBody::empty());
        let request = request.map_err(|error| into_error(STORE, error))?;
        let response = self.client.send(request).await;
        response.map_err(|error| into_error(STORE, error))
    }
}
