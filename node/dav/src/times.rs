//! Modification times in the forms that clients send and read.

use filegrid_common::calendar::{http_date, parse_http_date};
use jiff::Timestamp;
use jiff::fmt::rfc2822::{DateTimeParser, DateTimePrinter};

/// Parses Unix seconds, an HTTP date or a time of RFC 3339. Returns Unix milliseconds of whole seconds.
pub(super) fn parse_time(text: &str) -> Option<i64> {
    let text = text.trim();
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_number = fraction.bytes().all(|byte| byte.is_ascii_digit());
    let seconds = whole.parse::<i64>().ok().filter(|_| is_number);
    let seconds = seconds.or_else(|| parse_http_date(text)).or_else(|| {
        // HTTP dates have days of two digits, and begin with 1970.
        let date = DateTimeParser::new().relaxed_weekday(true).parse_timestamp(text);
        Some(date.or_else(|_| text.parse::<Timestamp>()).ok()?.as_second())
    });
    seconds?.checked_mul(1000)
}

/// Formats Unix milliseconds as an HTTP date, also those before 1970.
pub(super) fn format_time(time_ms: i64) -> String {
    let seconds = time_ms.div_euclid(1000);
    if let Ok(seconds) = u64::try_from(seconds) {
        return http_date(seconds);
    }
    let time = Timestamp::from_second(seconds).ok();
    let text = time.and_then(|time| DateTimePrinter::new().timestamp_to_rfc9110_string(&time).ok());
    text.unwrap_or_else(|| http_date(0))
}
