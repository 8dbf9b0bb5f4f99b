//! Parts of HTTP responses that all clients of other servers use.

use bytes::Bytes;
use filegrid_common::calendar::parse_http_date;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::ext::ReasonPhrase;
use hyper::header::RETRY_AFTER;
use hyper::http::response::Parts;
use hyper::{HeaderMap, StatusCode};

use crate::OutboundError;
use crate::limits::OUTBOUND_QUOTE_MAX_BYTES;
use crate::proxy::advice_for;
use crate::stream::ConnectionFacts;

/// Returns the next piece of a body; `None` at its end.
///
/// # Errors
///
/// The reason why the body is incomplete.
pub async fn next_bytes(body: &mut Incoming) -> Result<Option<Bytes>, OutboundError> {
    let frame = body
        .frame()
        .await
        .transpose()
        .map_err(|error| OutboundError::of(&error))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Reads a body until it ends, or until `bytes` has the length `max_bytes`.
///
/// # Errors
///
/// The reason why the body is incomplete. `bytes` keeps what has arrived.
pub async fn read_body(
    mut body: Incoming,
    bytes: &mut Vec<u8>,
    max_bytes: usize,
) -> Result<(), OutboundError> {
    while bytes.len() < max_bytes
        && let Some(mut piece) = next_bytes(&mut body).await?
    {
        piece.truncate(max_bytes - bytes.len());
        bytes.extend_from_slice(&piece);
    }
    Ok(())
}

/// Returns true if the outbound proxy has read the request, and so may have written the response.
#[must_use]
pub fn is_forwarded(head: &Parts) -> bool {
    head.extensions
        .get::<ConnectionFacts>()
        .is_some_and(|facts| facts.is_proxied)
}

/// Returns a text such as `status 403`, which names the outbound proxy if that may have sent it.
#[must_use]
pub fn describe_status(head: &Parts) -> String {
    let status = head.status.as_u16();
    if !is_forwarded(head) {
        return format!("status {status}");
    }
    let usual = head.status.canonical_reason().unwrap_or_default().as_bytes();
    let reason = quote(head.extensions.get().map_or(usual, ReasonPhrase::as_bytes));
    let sender = match head.status {
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => "the outbound proxy",
        _ => "the outbound proxy or the server behind it",
    };
    format!(
        "status {status} {reason} from {sender}{}",
        advice_for(head.status.as_str())
    )
}

/// Returns the beginning of a reply on one line, in quotation marks.
pub(super) fn quote(reply: &[u8]) -> String {
    let text = shorten(&String::from_utf8_lossy(reply), OUTBOUND_QUOTE_MAX_BYTES);
    format!("\"{}\"", text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Returns the time until `Retry-After` (RFC 9110, section 10.2.3): a number of seconds, or a date.
#[must_use]
pub fn retry_after_ms(headers: &HeaderMap, now_ms: i64) -> Option<i64> {
    parse_retry_after(headers.get(RETRY_AFTER)?.to_str().ok()?, now_ms)
}

fn parse_retry_after(text: &str, now_ms: i64) -> Option<i64> {
    if let Ok(seconds) = text.trim().parse::<u32>() {
        return Some(i64::from(seconds) * 1000);
    }
    Some((parse_http_date(text)? * 1000).saturating_sub(now_ms).max(0))
}

/// Shortens a text of a receiver, and replaces its control characters.
///
/// These could change what a terminal shows, and would take six bytes each in the stored JSON.
#[must_use]
pub fn shorten(text: &str, max_bytes: usize) -> String {
    let replace = |character: char| match character {
        '\t' | '\n' | '\r' => character,
        _ if character.is_control() => char::REPLACEMENT_CHARACTER,
        _ => character,
    };
    let mut text: String = text.chars().map(replace).collect();
    text.truncate(text.floor_char_boundary(max_bytes));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_a_number_or_a_date() {
        assert_eq!(parse_retry_after("120", 0), Some(120_000));
        assert_eq!(
            parse_retry_after("Thu, 01 Jan 1970 00:02:00 GMT", 20_000),
            Some(100_000)
        );
        assert_eq!(
            parse_retry_after("Thu, 01 Jan 1970 00:00:00 GMT", 20_000),
            Some(0)
        );
        for wrong in ["", "soon", "-1", "99999999999"] {
            assert_eq!(parse_retry_after(wrong, 0), None, "{wrong}");
        }
    }
}
