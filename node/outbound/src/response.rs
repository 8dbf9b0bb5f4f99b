//! Parts of HTTP responses and errors that all clients of other servers use.

use std::error::Error as StdError;

use filegrid_common::calendar::parse_http_date;
use hyper::HeaderMap;
use hyper::header::RETRY_AFTER;

/// Returns the text of the first cause of an error. Those above it name only layers of the client.
#[must_use]
pub fn root_cause(error: &dyn StdError) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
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
