//! Reads objects with `Content-Encoding: gzip` as they are stored.
//!
//! Google and Cloudflare unpack such an object unless the request accepts gzip. The result has no length, and differs
//! from the size in listings. Requests for other objects must not accept gzip, or a proxy may pack them.

use async_trait::async_trait;
use hyper::StatusCode;
use hyper::header::{ACCEPT_ENCODING, CONTENT_LENGTH, ETAG, HeaderValue};
use object_store::client::{HttpClient, HttpError, HttpRequest, HttpResponse, HttpService};

const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// Client that repeats the read of an unpacked object.
#[derive(Debug)]
pub(super) struct WithoutTranscoding(pub(super) HttpClient);

#[async_trait]
impl HttpService for WithoutTranscoding {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if !request.method().is_safe() {
            return self.0.execute(request).await;
        }
        let response = self.0.execute(request.clone()).await?;
        if !may_be_unpacked(&response) {
            return Ok(response);
        }
        drop(response);
        request.headers_mut().insert(ACCEPT_ENCODING, GZIP);
        let mut response = self.0.execute(request).await?;
        // A large object of Google still arrives in chunks, and `object_store` requires a length.
        if let Some(length) = response.headers().get("x-goog-stored-content-length").cloned() {
            response.headers_mut().entry(CONTENT_LENGTH).or_insert(length);
        }
        Ok(response)
    }
}

/// Returns true if a store may have unpacked an object.
///
/// Unpacked content has another entity tag, or a weak one.
fn may_be_unpacked(response: &HttpResponse) -> bool {
    let headers = response.headers();
    response.status() == StatusCode::PRECONDITION_FAILED
        || headers.get("x-goog-stored-content-encoding") == Some(&GZIP)
        || headers
            .get(ETAG)
            .is_some_and(|etag| etag.as_bytes().starts_with(b"W/") || !headers.contains_key(CONTENT_LENGTH))
}
