//! Requests to S3 that the crate `object_store` does not make.

use std::ops::Range;

use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Method, Request, StatusCode};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpRequestBody, HttpResponse};
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{Result, UpdateVersion};
use quick_xml::escape::escape;

use super::http_client::{ObjectClient, encode_path, encode_query, expect_success};
use super::own_requests::read_result;
use super::refusal::element;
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
    pub(crate) bucket: String,
    /// Header fields that ask for the encryption of a new object.
    pub(crate) encryption: Vec<(&'static str, String)>,
    /// URL of the bucket, without a slash at its end.
    pub(crate) bucket_url: String,
    /// True if requests accept the costs of a bucket whose owner does not pay them.
    pub(crate) is_payer: bool,
}

impl S3Requests {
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

    /// Copies an object in one request. The copy has only the metadata in `headers`.
    pub(super) async fn copy(
        &self,
        from: &Path,
        to: &Path,
        headers: &[(&str, &str)],
    ) -> Result<UpdateVersion> {
        let mut headers = [headers, &[("x-amz-metadata-directive", "REPLACE")]].concat();
        headers.extend(
            self.encryption
                .iter()
                .map(|(name, value)| (*name, value.as_str())),
        );
        let result = self.request_copy(from, to, "", &headers).await?;
        Ok(UpdateVersion {
            e_tag: element(&result, "ETag"),
            version: None,
        })
    }

    /// Copies a range of an object to a part of an upload. `index` counts from 0.
    pub(super) async fn copy_part(
        &self,
        (from, range): (&Path, Range<u64>),
        (to, id): (&Path, &String),
        index: u64,
        headers: &[(&str, &str)],
    ) -> Result<PartId> {
        let query = format!(
            "?partNumber={}&{}",
            index + 1,
            encode_query(&[("uploadId", id.as_str())])
        );
        let range = format!("bytes={}-{}", range.start, range.end - 1);
        let headers = [headers, &[("x-amz-copy-source-range", range.as_str())]].concat();
        let result = self.request_copy(from, to, &query, &headers).await?;
        // `object_store` describes a part with its checksums in this form.
        let names = [
            ("ETag", "e_tag"),
            ("ChecksumSHA256", "checksum_sha256"),
            ("ChecksumCRC64NVME", "checksum_crc64nvme"),
        ];
        let fields =
            names.map(|(found, name)| Some(format!("<{name}>{}</{name}>", escape(element(&result, found)?))));
        let fields: String = fields.into_iter().flatten().collect();
        Ok(PartId {
            content_id: format!("<PartMetadata>{fields}</PartMetadata>"),
        })
    }

    async fn request_copy(
        &self,
        from: &Path,
        to: &Path,
        query: &str,
        headers: &[(&str, &str)],
    ) -> Result<String> {
        let source = format!("{}/{}", self.bucket, encode_path(from));
        let headers = [
            headers,
            &[("x-amz-copy-source", source.as_str()), ("content-length", "0")],
        ]
        .concat();
        let target = format!("/{}{query}", encode_path(to));
        let response = self.send_to(Method::PUT, &target, &headers).await?;
        read_result(from, response).await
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
            Err(error) if TargetError::find(&error).is_some_and(|error| error.is_refusal()) => {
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
        self.send(request, String::new()).await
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
