//! Requests to S3 that the crate `object_store` does not make.

use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use object_store::Result;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpRequestBody, HttpResponse};
use object_store::path::Path;

use super::http_client::{ObjectClient, encode_path, encode_query, expect_success};
use crate::error::{TargetError, into_error, is_cold};

/// Name of the store in errors.
const STORE: &str = "S3";
/// Restores a copy for three days, at the usual price and speed.
const RESTORE_COPY: &str = "<Days>3</Days><GlacierJobParameters><Tier>Standard</Tier></GlacierJobParameters>";

/// Client for a bucket.
pub(crate) struct S3Requests {
    pub(crate) client: ObjectClient,
    pub(crate) credentials: AwsCredentialProvider,
    pub(crate) region: String,
    /// URL of the bucket, without a slash at its end.
    pub(crate) bucket_url: String,
    /// True if requests accept the costs of a bucket whose owner does not pay them.
    pub(crate) is_payer: bool,
}

impl S3Requests {
    /// Requests a page of a list.
    pub(crate) async fn list(&self, query: &str) -> Result<HttpResponse> {
        let request = Request::get(format!("{}?{query}", self.bucket_url));
        self.send(request, String::new()).await
    }

    /// Removes an unfinished upload.
    ///
    /// `object_store` would add encryption headers, which S3 does not define here.
    pub(crate) async fn abort_upload(&self, path: &Path, id: &str) -> Result<()> {
        let query = encode_query(&[("uploadId", id)]);
        let request = Request::delete(format!("{}/{}?{query}", self.bucket_url, encode_path(path)));
        expect_success(STORE, path, &self.send(request, String::new()).await?)
    }

    /// Makes an object of a cold storage class readable, which takes hours.
    pub(crate) async fn restore(&self, path: &Path) -> Result<()> {
        match self.request_restore(path, RESTORE_COPY).await {
            // `INTELLIGENT_TIERING` moves the object itself, and refuses a number of days. A lifecycle rule may have
            // chosen that class, so the settings of the target do not decide.
            Err(error) if TargetError::find(&error).is_some_and(|error| error.is_refusal) => {
                self.request_restore(path, "").await.map_err(|_| error)
            }
            result => result,
        }
    }

    async fn request_restore(&self, path: &Path, parameters: &str) -> Result<()> {
        let body = format!(
            "<RestoreRequest xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{parameters}</RestoreRequest>"
        );
        let request = Request::post(format!("{}/{}?restore", self.bucket_url, encode_path(path)))
            .header(CONTENT_TYPE, "application/xml")
            .header(CONTENT_LENGTH, body.len());
        match self.send(request, body).await {
            // It is being restored already.
            Ok(response) if response.status() == StatusCode::CONFLICT => Ok(()),
            Ok(response) => expect_success(STORE, path, &response),
            // It is in no cold storage class any more.
            Err(error) if is_cold(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn send(&self, request: Builder, body: String) -> Result<HttpResponse> {
        let request = request.body(HttpRequestBody::from(body));
        let mut request = request.map_err(|error| into_error(STORE, error))?;
        let credential = self.credentials.get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_request_payer(self.is_payer)
            .try_authorize(&mut request, None)?;
        let response = self.client.send(request).await;
        response.map_err(|error| into_error(STORE, error))
    }
}
