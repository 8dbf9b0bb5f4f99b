//! HTTP responses for errors: `application/problem+json` (RFC 9457), with `rslt` for older clients.
//!
//! The status follows from the code of the error.

use std::borrow::Cow;
use std::time::Duration;

use filegrid_base::access_log::{RequestId, report_error};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorFacts;
use serde::Serialize;

use super::exchange::{Exchange, Response, ResponseHead};
use crate::error_wording::facts_in_text;

#[derive(Serialize)]
struct Problem<'a> {
    r#type: &'a str,
    title: &'a str,
    status: u16,
    detail: &'a str,
    #[serde(flatten)]
    facts: ErrorFacts,
    rslt: &'a str,
    #[serde(rename = "requestId")]
    request_id: RequestId,
}

/// Sends an error as the response, if none has begun.
///
/// # Errors
///
/// Returns the error itself if it cannot be sent, or an error of the connection.
pub async fn send_error(exchange: &mut Exchange, error: Error) -> Result<(), Error> {
    send_adapted_error(exchange, error, |_, error| error, |_, head| head).await
}

/// Like [`send_error`], but `show` changes the error for the client, and `complete` the head.
///
/// # Errors
///
/// As for [`send_error`].
pub async fn send_adapted_error(
    exchange: &mut Exchange,
    error: Error,
    show: impl FnOnce(&Exchange, Error) -> Error,
    complete: impl FnOnce(&Exchange, ResponseHead) -> ResponseHead,
) -> Result<(), Error> {
    report_error(&error, exchange.log().request_id);
    exchange.log().fail(&error);
    if !exchange.withdraw_response() {
        return Err(error);
    }
    let error = show(exchange, error);
    let Some(Response { head, body }) = error_response(&error, exchange.log().request_id) else {
        return Err(error);
    };
    let head = complete(exchange, head);
    exchange.reply(Response { head, body }).await
}

/// Returns the status for an error, or `None` if the connection is to be closed without a response.
#[must_use]
pub fn status(error: &Error) -> Option<u16> {
    error.facts().map(|facts| facts.code.status())
}

/// Returns the response for an error, or `None` if the connection is to be closed without one.
#[must_use]
pub fn error_response(error: &Error, request_id: RequestId) -> Option<Response> {
    let facts = facts_in_text(error).or_else(|| error.facts())?;
    let (status, error) = (facts.code.status(), error.plain());
    let shown = error.to_string();
    // The log has the details of internal errors; clients must not see them.
    let detail = if status == 500 {
        "the server could not process the request; its log has the reason"
    } else {
        &shown
    };
    let problem = Problem {
        r#type: match error {
            // Clients must tell these errors from others: they have to read the tree again, to wait for hours, or to
            // delete files.
            Error::CursorExpired => "cursor-expired",
            Error::Restoring { .. } => "restoring",
            Error::QuotaExceeded(_) => "quota-exceeded",
            Error::CodeRequired => "code-required",
            Error::LoginRequired => "login-required",
            Error::OtherAccount => "other-account",
            _ => "about:blank",
        },
        title: reason(status),
        status,
        detail,
        facts,
        rslt: "ERROR",
        request_id,
    };
    let body = serde_json::to_vec(&problem).unwrap_or_default();
    let head = ResponseHead::new(status).field("Content-Type", "application/problem+json");
    Some(Response {
        head: with_fields(head, error),
        body: Cow::Owned(body),
    })
}

fn with_fields(head: ResponseHead, error: &Error) -> ResponseHead {
    let seconds = |after: &Duration| after.as_secs().max(1).to_string();
    match error {
        // Clients renew a token if they see the error code. A request without a token gets none (RFC 6750 §3.1).
        Error::Unauthorized(_) | Error::CodeRequired => head.field("WWW-Authenticate", "Bearer"),
        Error::InvalidToken(detail) => {
            let challenge = format!("Bearer error=\"invalid_token\", error_description=\"{detail}\"");
            head.field("WWW-Authenticate", &challenge)
        }
        Error::Forbidden(_) => head.field("WWW-Authenticate", "Bearer error=\"insufficient_scope\""),
        Error::UnsupportedEncoding(_) => head.field("Accept-Encoding", "identity"),
        Error::MethodNotAllowed { allow } => head.field("Allow", allow),
        Error::WrongEntry { allow, .. } => head.field("Allow", allow),
        Error::RangeNotSatisfiable { len } => head.field("Content-Range", &format!("bytes */{len}")),
        Error::TooManyRequests { retry_after, .. }
        | Error::Unavailable { retry_after, .. }
        | Error::Restoring { retry_after } => head.field("Retry-After", &seconds(retry_after)),
        _ => head,
    }
}

/// Returns the reason phrase of a status that the node sends (RFC 9110 §15); empty for any other.
#[must_use]
pub fn reason(status: u16) -> &'static str {
    match status {
        100 => "Continue",
        200 => "OK",
        201 => "Created",
        202 => "Accepted",
        204 => "No Content",
        206 => "Partial Content",
        207 => "Multi-Status",
        303 => "See Other",
        304 => "Not Modified",
        307 => "Temporary Redirect",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        410 => "Gone",
        411 => "Length Required",
        412 => "Precondition Failed",
        413 => "Content Too Large",
        414 => "URI Too Long",
        415 => "Unsupported Media Type",
        416 => "Range Not Satisfiable",
        422 => "Unprocessable Content",
        423 => "Locked",
        424 => "Failed Dependency",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        460 => "Checksum Mismatch",
        500 => "Internal Server Error",
        502 => "Bad Gateway",
        503 => "Service Unavailable",
        507 => "Insufficient Storage",
        _ => "",
    }
}
