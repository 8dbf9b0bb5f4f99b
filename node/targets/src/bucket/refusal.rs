//! Responses by which object stores refuse requests, in words for people.

use filegrid_base::clock;
use filegrid_common::calendar::parse_http_date;
use hyper::header::{DATE, LOCATION};
use hyper::{HeaderMap, Method};

use crate::{ErrorCause, TargetError};

/// Difference of the clocks from which stores refuse signatures: 5 minutes in Google's, 15 in others.
const CLOCK_OFFSET_MAX_S: i64 = 240;
/// Longest text from a response that an error repeats.
const MESSAGE_MAX_BYTES: usize = 200;

/// Kind of a request, as far as the meaning of its response depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Request for the description of an object. Its response has no error document.
    Head,
    /// Upload to S3, with or without a checksum in a header.
    Upload { has_checksum: bool },
    /// Copy at S3, or the last request of an upload in parts. The status 200 precedes its result.
    Completion,
    /// Any other request.
    Other,
}

impl RequestKind {
    /// Recognizes a request by its head.
    pub(crate) fn of(method: &Method, query: &str, headers: &HeaderMap) -> Self {
        let has = |prefix: &str| headers.keys().any(|name| name.as_str().starts_with(prefix));
        match *method {
            Method::HEAD => Self::Head,
            Method::PUT if has("x-amz-copy-source") => Self::Completion,
            Method::POST if query.starts_with("uploadId=") => Self::Completion,
            Method::PUT | Method::POST if has("x-amz-date") && query != "restore" => Self::Upload {
                has_checksum: has("x-amz-checksum-"),
            },
            _ => Self::Other,
        }
    }
}

/// Response by which a store refuses a request.
#[derive(Debug)]
pub(crate) struct Refusal {
    request: RequestKind,
    status: u16,
    /// Error code of the store; empty if there is none.
    code: String,
    /// First line of the explanation.
    message: String,
    /// Region of the bucket, if the response names it.
    region: Option<String>,
    /// URL to which the response redirects.
    location: Option<String>,
    /// Seconds by which the clock of this node is ahead of that of the store.
    clock_offset_s: i64,
}

impl Refusal {
    /// Reads the head and the body of a response.
    pub(crate) fn new(request: RequestKind, status: u16, headers: &HeaderMap, body: &str) -> Self {
        let header = |name: &str| Some(shorten(headers.get(name)?.to_str().ok()?));
        let server_s = header(DATE.as_str()).and_then(|date| parse_http_date(&date));
        let offset = server_s.map(|server_s| clock::now_s().cast_signed() - server_s);
        Self {
            request,
            status,
            code: element(body, "Code")
                .or_else(|| header("x-ms-error-code"))
                .unwrap_or_default(),
            message: element(body, "Message").unwrap_or_default(),
            region: header("x-amz-bucket-region").or_else(|| element(body, "Region")),
            location: header(LOCATION.as_str()),
            clock_offset_s: offset.unwrap_or(0),
        }
    }

    /// Returns true if the response is about the object. Callers distinguish such by the status.
    pub(crate) fn is_about_object(&self) -> bool {
        match (self.status, self.code.as_str()) {
            (404, "NoSuchBucket" | "ContainerNotFound") => false,
            // MinIO reports an unknown key of its key service in this way.
            (404, code) if code.to_ascii_lowercase().starts_with("kms") => false,
            // The client for Google would hide the status.
            (404, "NoSuchUpload") => self.request != RequestKind::Completion,
            (404, _)
            | (409, "BlobAlreadyExists" | "RestoreAlreadyInProgress")
            | (412, "" | "PreconditionFailed" | "ConditionNotMet") => true,
            _ => false,
        }
    }

    /// Returns true if the store has not executed the request.
    ///
    /// After most statuses from 500 on, nobody knows.
    fn has_no_effect(&self) -> bool {
        let is_busy = matches!(
            self.code.as_str(),
            "SlowDown" | "ServerBusy" | "XMinioServerNotInitialized"
        );
        matches!(self.status, 300..=499 | 501 | 507) || (self.status == 503 && is_busy) || self.is_changed()
    }

    /// Returns true if a condition has failed, and [`Self::is_about_object`] does not pass that on.
    fn is_changed(&self) -> bool {
        matches!(
            (self.status, self.code.as_str()),
            (200, "PreconditionFailed" | "NoSuchKey")
                | (200 | 409, "ConditionalRequestConflict")
                | (
                    412,
                    "SourceConditionNotMet" | "TargetConditionNotMet" | "CannotVerifyCopySource"
                )
        )
    }

    /// Works like [`Self::describe`], and adds what the response tells about a change and its condition.
    pub(crate) fn to_error(&self) -> TargetError {
        let error = self.describe().with_no_effect(self.has_no_effect());
        let is_unsupported = self.status == 501 || self.code == "NotImplemented";
        let cause = match error.cause {
            _ if self.is_changed() => ErrorCause::Changed,
            ErrorCause::Temporary if is_unsupported => ErrorCause::Unsupported,
            ErrorCause::Permanent if is_unsupported => ErrorCause::UnsupportedSetting,
            cause => cause,
        };
        TargetError { cause, ..error }
    }

    /// Describes the response.
    pub(crate) fn describe(&self) -> TargetError {
        if let Some(error) = self.of_one_request() {
            return error;
        }
        if let 400 | 401 | 403 = self.status
            && self.clock_offset_s.abs() > CLOCK_OFFSET_MAX_S
        {
            let (minutes, direction) = (self.clock_offset_s.abs() / 60, self.clock_offset_s.signum());
            let direction = if direction > 0 { "ahead of" } else { "behind" };
            return TargetError::of_target(format!(
                "the clock of this node is {minutes} minutes {direction} that of the store, which therefore refuses \
                 the signature; correct it"
            ));
        }
        let known = self.of_credentials().or_else(|| self.of_whole_target());
        known.unwrap_or_else(|| self.by_status())
    }

    /// Describes the error codes that pass or concern one object, of all kinds of stores.
    fn of_one_request(&self) -> Option<TargetError> {
        let details = self.details();
        Some(match self.code.as_str() {
            "BadDigest" | "XAmzContentSHA256Mismatch" | "XAmzContentChecksumMismatch" | "Md5Mismatch" => {
                TargetError::of_request(format!(
                    "the bytes were damaged on their way to the store{details}"
                ))
            }
            "RequestTimeout" | "IncompleteBody" => {
                TargetError::of_request(format!("the store has not received the whole request{details}"))
            }
            "OperationAborted" | "ConditionalRequestConflict" | "PendingCopyOperation" => {
                TargetError::of_request(format!("another request is changing the object{details}"))
            }
            "SlowDown"
            | "ServiceUnavailable"
            | "ServerBusy"
            | "TooManyRequests"
            | "RequestLimitExceeded"
            | "Throttling"
            | "ThrottlingException"
            | "KMS.ThrottlingException" => self.overloaded(),
            "InternalError" | "KMS.KMSInternalException" | "OperationTimedOut" => {
                TargetError::temporary(format!("the store reports an internal error{details}"))
            }
            "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => TargetError::cold(),
            "KeyTooLongError"
            | "XMinioInvalidObjectName"
            | "InvalidObjectName"
            | "InvalidURI"
            | "InvalidUri" => TargetError::of_object(format!("the target cannot store this name{details}")),
            "NoSuchUpload" => TargetError::refusal("the target has removed the unfinished upload"),
            _ => return None,
        })
    }

    /// Describes the error codes of wrong credentials.
    fn of_credentials(&self) -> Option<TargetError> {
        let text = match self.code.as_str() {
            "InvalidAccessKeyId" => "the store does not know the access key ID",
            "SignatureDoesNotMatch" => "the secret access key is wrong",
            "AuthenticationFailed" | "InvalidAuthenticationInfo" => {
                "the account key or the shared access signature is wrong or has expired"
            }
            "ExpiredToken" | "InvalidToken" | "InvalidSecurity" | "AuthenticationRequired" => {
                "the credentials are wrong or have expired"
            }
            // Garage has one code for wrong credentials and missing rights.
            "AccessDenied" if self.message.contains("No such key:") => {
                "the store does not know the access key ID"
            }
            "AccessDenied" if self.message.contains("Invalid signature") => "the secret access key is wrong",
            _ => return None,
        };
        // The message may repeat a part of the credentials.
        Some(TargetError::of_login(format!("{text} ({})", self.code)))
    }

    /// Describes the other error codes that every request would get.
    fn of_whole_target(&self) -> Option<TargetError> {
        let text = match self.code.as_str() {
            "AuthorizationFailure" | "AuthorizationSourceIPMismatch" => {
                "the store refuses the credentials, or all requests from the address of this node"
            }
            "KeyBasedAuthenticationNotPermitted" => {
                "the storage account does not permit its account key; use a sasToken"
            }
            "NoSuchBucket" => "the bucket does not exist",
            "ContainerNotFound" | "ContainerBeingDeleted" => "the container does not exist",
            "InvalidBucketName" | "InvalidResourceName" => {
                "the store refuses the name of the bucket or container"
            }
            "PermanentRedirect"
            | "TemporaryRedirect"
            | "AuthorizationHeaderMalformed"
            | "IllegalLocationConstraintException" => return Some(self.wrong_region()),
            "RequestTimeTooSkewed" => "the clocks of this node and of the store differ too much",
            "InvalidStorageClass" | "InvalidBlobTier" => {
                "the store does not know the storageClass of this target"
            }
            "AccountIsDisabled" | "AccountProblem" | "AllAccessDisabled" | "UserProjectAccountProblem" => {
                "the account at the store is disabled, for example because of a missing payment"
            }
            "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" => {
                "the store is full, or its quota is used up"
            }
            _ => self.checksum_advice()?,
        };
        let (cause, advice) = text.split_at(text.find(';').unwrap_or(text.len()));
        Some(TargetError::of_target(format!(
            "{cause}{}{advice}",
            self.details()
        )))
    }

    /// Names the setting that helps if the store misses a checksum, or does not know the one that was sent.
    fn checksum_advice(&self) -> Option<&'static str> {
        let RequestKind::Upload { has_checksum } = self.request else {
            return None;
        };
        let message = self.message.to_ascii_lowercase();
        let (names_checksum, names_md5) = (message.contains("checksum"), message.contains("content-md5"));
        // An upload in parts that has begun with another setting only has to begin again.
        if message.contains("mismatch") {
            None
        } else if has_checksum {
            (names_checksum && !names_md5).then_some(
                "the store does not support the checksum of uploads; set checksum to \"signature\"",
            )
        } else {
            (names_checksum || names_md5).then_some(
                "the bucket requires a checksum with each upload, as object lock does; set checksum to \"sha256\"",
            )
        }
    }

    fn overloaded(&self) -> TargetError {
        TargetError::temporary(format!(
            "the store is overloaded or unavailable{}",
            self.details()
        ))
    }

    fn wrong_region(&self) -> TargetError {
        TargetError::of_target(match &self.region {
            Some(region) => format!("the bucket is in the region {region}; set region to that"),
            None => "the bucket is in another region; set region to that".to_owned(),
        })
    }

    /// Returns code and message in parentheses, for the end of a sentence.
    fn details(&self) -> String {
        match (self.code.as_str(), self.message.as_str()) {
            ("", "") => String::new(),
            (code, "") => format!(" ({code})"),
            ("", message) => format!(" ({message})"),
            (code, message) => format!(" ({code}: {message})"),
        }
    }

    fn by_status(&self) -> TargetError {
        let details = self.details();
        match self.status {
            301 | 302 | 307 | 308 => match &self.location {
                Some(url) if self.region.is_none() => {
                    let origin = url.split(['?', '#']).next().unwrap_or_default();
                    TargetError::of_target(format!("the store redirects to {origin}: check the endpoint"))
                }
                _ => self.wrong_region(),
            },
            401 => TargetError::of_login(format!("the credentials are wrong{details}")),
            403 => TargetError::refusal(format!(
                "the store says that the credentials have no right to do this{details}"
            )),
            408 | 429 | 503 => self.overloaded(),
            // Stores respond in this way to a name that no object can have.
            400 | 414 if self.request == RequestKind::Head => {
                TargetError::of_object(format!("the target cannot store this name{details}"))
            }
            416 => TargetError::of_object("the object is shorter than expected"),
            200 => TargetError::refusal(format!("the store has not completed the request{details}")),
            507 => TargetError::of_target(format!("the store is full, or its quota is used up{details}")),
            status @ 500.. => {
                TargetError::temporary(format!("the store fails with status {status}{details}"))
            }
            status => TargetError::refusal(format!(
                "the store refuses the request with status {status}{details}"
            )),
        }
    }
}

/// Returns the beginning of a text from a response.
///
/// Errors repeat it, and mirrors store an error for each file.
fn shorten(text: &str) -> String {
    let mut line = text.lines().next().unwrap_or_default().to_owned();
    line.truncate(line.floor_char_boundary(MESSAGE_MAX_BYTES));
    line.replace(char::is_control, " ")
}

/// Returns the beginning of the text in the first XML element with this name.
pub(super) fn element(xml: &str, name: &str) -> Option<String> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    Some(quick_xml::escape::unescape(text).map_or_else(|_| shorten(text), |text| shorten(&text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(status: u16, headers: &[(&'static str, &str)], body: &str) -> TargetError {
        let headers = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        Refusal::new(RequestKind::Other, status, &headers.collect(), body).describe()
    }

    fn coded(status: u16, code: &str) -> TargetError {
        refusal(
            status,
            &[],
            &format!("<Error><Code>{code}</Code><Message>x</Message></Error>"),
        )
    }

    #[test]
    fn error_codes_become_words() {
        for (status, code, expected) in [
            (403, "InvalidAccessKeyId", "access key ID"),
            (403, "SignatureDoesNotMatch", "secret access key"),
            (403, "AccessDenied", "no right"),
            (403, "AuthenticationFailed", "account key"),
            (404, "NoSuchBucket", "bucket does not exist"),
            (404, "ContainerNotFound", "container does not exist"),
            (400, "Strange", "status 400 (Strange: x)"),
            (503, "SlowDown", "overloaded"),
        ] {
            let error = coded(status, code);
            assert!(error.text.contains(expected), "{code}: {error}");
        }
        assert_eq!(coded(403, "InvalidObjectState").cause, ErrorCause::Cold);
        assert_eq!(coded(409, "BlobArchived").cause, ErrorCause::Cold);
    }

    #[test]
    fn errors_have_the_reach_of_their_cause() {
        let reach = |error: TargetError| (error.is_target_wide(), error.is_transient(), error.is_refusal());
        for (status, code) in [
            (403, "InvalidAccessKeyId"),
            (400, "ExpiredToken"),
            (404, "NoSuchBucket"),
        ] {
            assert_eq!(reach(coded(status, code)), (true, false, false), "{code}");
        }
        for (status, code) in [
            (403, "AccessDenied"),
            (403, ""),
            (409, "Strange"),
            (200, "Strange"),
        ] {
            assert_eq!(reach(coded(status, code)), (false, false, true), "{code}");
            assert!(!coded(status, code).is_permanent(), "{code}");
        }
        for (status, code) in [
            (400, "RequestTimeout"),
            (400, "IncompleteBody"),
            (409, "OperationAborted"),
        ] {
            assert_eq!(reach(coded(status, code)), (false, true, false), "{code}");
        }
        for (status, code) in [
            (400, "KMS.ThrottlingException"),
            (200, "InternalError"),
            (503, ""),
        ] {
            assert_eq!(reach(coded(status, code)), (true, true, false), "{code}");
        }
    }

    #[test]
    fn a_missing_encryption_key_is_no_missing_object() {
        let body = "<Error><Code>kms:KeyNotFound</Code></Error>";
        let refusal = Refusal::new(RequestKind::Other, 404, &HeaderMap::new(), body);
        assert!(!refusal.is_about_object() && refusal.describe().text.contains("kms:KeyNotFound"));
    }

    #[test]
    fn the_region_of_a_bucket_is_named() {
        let body = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>";
        assert!(refusal(400, &[], body).text.contains("region eu-west-1"));
        let headers = [("x-amz-bucket-region", "eu-central-1")];
        assert!(refusal(301, &headers, "").text.contains("region eu-central-1"));
        let headers = [("location", "https://s3.example.com/a?secret=1")];
        let error = refusal(307, &headers, "");
        assert!(error.text.contains("https://s3.example.com/a") && !error.text.contains("secret"));
    }

    #[test]
    fn a_wrong_clock_is_recognized_by_the_response() {
        let headers = [("date", "Thu, 01 Jan 2015 00:02:00 GMT")];
        let error = refusal(403, &headers, "<Code>SignatureDoesNotMatch</Code>");
        assert!(error.text.contains("ahead of"), "{error}");
        let error = refusal(404, &headers, "<Code>NoSuchBucket</Code>");
        assert!(error.text.contains("bucket"), "{error}");
    }

    #[test]
    fn callers_learn_only_about_objects() {
        let is_about_object = |status, code: &str| {
            let body = format!("<Code>{code}</Code>");
            Refusal::new(RequestKind::Other, status, &HeaderMap::new(), &body).is_about_object()
        };
        assert!(is_about_object(404, "NoSuchKey") && is_about_object(412, "PreconditionFailed"));
        assert!(!is_about_object(404, "NoSuchBucket") && !is_about_object(409, "BlobArchived"));
        assert!(!is_about_object(403, "AccessDenied") && !is_about_object(409, "OperationAborted"));
    }
}
