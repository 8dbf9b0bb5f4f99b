//! Meaning of a reply.
//!
//! A proxy can send any status, so only what filegrid has written says something about a file.

use std::io::Read as _;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::Body;
use ureq::http::Response;

use crate::error::{ErrorKind, Failure, TransferError};
use crate::limits::{PROBLEM_MAX_BYTES, QUOTE_MAX_CHARS, RESPONSE_MAX_BYTES, RETRY_AFTER_MAX_S};

/// Header that each reply of filegrid has.
pub(crate) const REQUEST_ID: &str = "Request-Id";

/// Error document of filegrid.
#[derive(Default, Deserialize)]
struct Problem {
    rslt: String,
    status: u16,
    detail: String,
    /// Nodes of version 0.3 send none.
    code: Option<String>,
    field: Option<String>,
}

/// Returns a successful reply of filegrid, and classifies any other.
///
/// With `needs_request_id`, a success without that header is a page of a proxy.
pub(crate) fn classify(
    mut response: Response<Body>,
    needs_request_id: bool,
) -> Result<Response<Body>, Failure> {
    let status = response.status();
    if status.is_success() && (!needs_request_id || header(&response, REQUEST_ID).is_some()) {
        return Ok(response);
    }
    let mut body = Vec::new();
    let read = response
        .body_mut()
        .as_reader()
        .take(PROBLEM_MAX_BYTES)
        .read_to_end(&mut body);
    read.map_err(ureq::Error::from)?;
    let pause_s = header(&response, "Retry-After").and_then(|seconds| seconds.parse().ok());
    let pause_s = pause_s.unwrap_or(0).min(RETRY_AFTER_MAX_S);
    Err(match serde_json::from_slice::<Problem>(&body) {
        Ok(problem) if problem.rslt == "ERROR" => problem.failure(pause_s),
        // The reply to `HEAD` of an upload has no document, but a header that no proxy writes.
        _ if body.is_empty() && header(&response, "Tus-Resumable").is_some() => {
            let detail = format!("the server answered the query of an upload with {status}");
            Problem {
                status: status.as_u16(),
                detail,
                ..Problem::default()
            }
            .failure(pause_s)
        }
        _ => {
            let quote = header(&response, "Location").map_or_else(|| quote(&body), |to| format!(" to {to}"));
            let cause = format!("a proxy or another server than filegrid replied {status}{quote}");
            Failure::Foreign {
                cause,
                status: status.as_u16(),
                pause_s,
            }
        }
    })
}

impl Problem {
    /// Decides by the code. An unknown or missing code means the general code of the document's status.
    fn failure(self, pause_s: u64) -> Failure {
        let kind = match (self.code.as_deref(), self.status) {
            // A file returns from cold storage only after hours.
            (Some("restoring"), _) => ErrorKind::Refused,
            (Some("missing-scope"), _) => ErrorKind::NoScope,
            (Some("too-many-idempotency-keys"), _) => ErrorKind::NoKeys,
            (Some("locked"), _) if self.field.as_deref() == Some("maxSessions") => {
                return Failure::Crowded(self.detail);
            }
            (None, 400) => ErrorKind::Outdated,
            (_, 401) => return Failure::Unauthorized(self.detail),
            (_, 429) => return Failure::Crowded(self.detail),
            (_, 408 | 500 | 502 | 503 | 504) => return Failure::Busy(self.detail, pause_s),
            (_, 404 | 410) => ErrorKind::Missing,
            (_, 409) => ErrorKind::Conflict,
            (_, 412 | 460) => ErrorKind::Mismatch,
            (_, 423) => ErrorKind::Locked,
            (_, 507) => ErrorKind::NoSpace,
            (_, 400..500) => ErrorKind::Refused,
            _ => ErrorKind::Fatal,
        };
        TransferError::new(kind, self.detail).into()
    }
}

/// Returns the first words of a page without its tags, to follow a status.
fn quote(body: &[u8]) -> String {
    let page = String::from_utf8_lossy(body);
    let texts = page
        .split('<')
        .map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text));
    let words = Vec::from_iter(texts.flat_map(str::split_whitespace)).join(" ");
    match String::from_iter(words.chars().take(QUOTE_MAX_CHARS)) {
        words if words.is_empty() => words,
        words => format!(": \"{words}\""),
    }
}

pub(crate) fn read_json<T: DeserializeOwned>(mut response: Response<Body>) -> Result<Response<T>, Failure> {
    let body = response
        .body_mut()
        .with_config()
        .limit(RESPONSE_MAX_BYTES)
        .read_to_vec()?;
    let parsed = serde_json::from_slice(&body);
    let parsed = parsed.map_err(|_| unexpected(&format!("it is not the expected JSON{}", quote(&body))))?;
    Ok(response.map(|_| parsed))
}

/// Returns the failure for a successful reply that no filegrid server sends.
pub(crate) fn unexpected(what: &str) -> Failure {
    let cause = format!("the response is not that of a filegrid server: {what}");
    Failure::Foreign {
        cause,
        status: 200,
        pause_s: 0,
    }
}

pub(crate) fn header<'r, T>(response: &'r Response<T>, name: &str) -> Option<&'r str> {
    response.headers().get(name)?.to_str().ok()
}
