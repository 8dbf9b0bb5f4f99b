//! Formats and parses times in UTC: for FTP (RFC 3659 §2.3), listings, HTTP, ZIP archives and logs.
//!
//! Clients choose the times of files, so any number is a valid time here.

use std::fmt::{Display, Write as _};
use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::strtime;
use jiff::tz::Offset;

/// Length of a day in Unix time, which has no leap seconds.
pub const DAY_MS: i64 = 86_400_000;
/// Period of the Gregorian calendar: 400 years.
const CYCLE_MS: i64 = 146_097 * DAY_MS;
/// Age from which listings show the year instead of the time of day, as `ls` does.
const RECENT_MS: i64 = 180 * DAY_MS;
const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];

/// Returns the year of a time, and its date and time in the matching year from 1970 to 2369.
///
/// The year is separate because those of `jiff` end with 9999.
#[inline]
fn civil(time_ms: i64) -> (i64, DateTime) {
    let in_cycle = Timestamp::from_millisecond(time_ms.rem_euclid(CYCLE_MS)).unwrap_or_default();
    let at = Offset::UTC.to_datetime(in_cycle);
    (time_ms.div_euclid(CYCLE_MS) * 400 + i64::from(at.year()), at)
}

/// Formats a time as `YYYYMMDDHHMMSS`, with `.sss` if it has milliseconds. Years are cut to 0 to 9999.
#[must_use]
#[inline]
pub fn format(time_ms: i64) -> String {
    let mut text = in_seconds(time_ms);
    let ms = time_ms.rem_euclid(1000);
    if ms > 0 {
        let _ = write!(text, ".{ms:03}");
    }
    text
}

/// Formats a time like [`format()`], without milliseconds, which many clients of MDTM cannot parse.
#[must_use]
#[inline]
pub fn in_seconds(time_ms: i64) -> String {
    let (year, at) = civil(time_ms);
    let (year, month, day) = (year.clamp(0, 9999), at.month(), at.day());
    let (hour, minute, second) = (at.hour(), at.minute(), at.second());
    let mut text = String::with_capacity("YYYYMMDDHHMMSS.sss".len());
    let _ = write!(text, "{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}");
    text
}

/// Formats a time as in RFC 3339, with milliseconds: `2026-12-17T14:00:00.123Z`.
///
/// Years are cut to 0 to 9999.
#[must_use]
#[inline]
pub fn rfc3339(time_ms: i64) -> String {
    let (year, at) = civil(time_ms);
    let (year, month, day) = (year.clamp(0, 9999), at.month(), at.day());
    let (hour, minute, second, ms) = (at.hour(), at.minute(), at.second(), at.millisecond());
    let mut text = String::with_capacity("YYYY-MM-DDTHH:MM:SS.sssZ".len());
    let _ = write!(
        text,
        "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z"
    );
    text
}

/// Parses a time as in RFC 3339, with any offset, into Unix milliseconds.
#[must_use]
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    text.parse().ok().map(Timestamp::as_millisecond)
}

/// Formats Unix microseconds as in RFC 3339, without an allocation: `2026-12-17T14:00:00.123456Z`.
#[must_use]
#[inline]
pub fn rfc3339_us(time_us: u64) -> impl Display {
    let time = Timestamp::from_microsecond(i64::try_from(time_us).unwrap_or(i64::MAX));
    let time = time.unwrap_or(Timestamp::MAX);
    std::fmt::from_fn(move |f| write!(f, "{time:.6}"))
}

/// Formats a time like `ls -l`: `Jan  1 12:00` within the last half year, else `Jan  1  2020`.
#[must_use]
#[inline]
pub fn listed(time_ms: i64, now_ms: i64) -> String {
    let (year, at) = civil(time_ms);
    let month = MONTHS.get(usize::from(at.month().unsigned_abs()) - 1);
    let (month, day) = (month.unwrap_or(&"Jan"), at.day());
    let mut text = String::with_capacity("Jan  1 12:00".len());
    let _ = if (now_ms - RECENT_MS..=now_ms + DAY_MS).contains(&time_ms) {
        write!(text, "{month} {day:2} {:02}:{:02}", at.hour(), at.minute())
    } else {
        write!(text, "{month} {day:2} {:5}", year.clamp(0, 9999))
    };
    text
}

/// Formats a time by a pattern of `strftime`, in which only `%Y` may name the year.
///
/// Too slow for listings.
#[must_use]
pub fn strftime(time_ms: i64, pattern: &str) -> String {
    let (year, at) = civil(time_ms);
    strtime::format(pattern.replace("%Y", &format!("{year:04}")), at).unwrap_or_default()
}

/// Returns time and date in the DOS format of ZIP archives, limited to the years 1980 to 2107.
#[must_use]
#[inline]
pub fn dos_time(time_ms: i64) -> (u16, u16) {
    let (_, at) = civil(time_ms.clamp(315_532_800_000, 4_354_819_198_000));
    let bits = |field: i8| u16::from(field.unsigned_abs());
    let time = bits(at.hour()) << 11 | bits(at.minute()) << 5 | (bits(at.second()) / 2);
    let date = (at.year().unsigned_abs() - 1980) << 9 | bits(at.month()) << 5 | bits(at.day());
    (time, date)
}

/// Parses `YYYYMMDDHHMMSS`, with or without a fraction, into Unix milliseconds.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.len() != 14 || !digits(whole) || !digits(fraction) {
        return None;
    }
    let year = whole.get(..4)?.parse().ok()?;
    let number = |from: usize| whole.get(from..from + 2)?.parse::<i8>().ok();
    // A leap second becomes the second before it.
    let second = number(12).map(|second| if second == 60 { 59 } else { second })?;
    let at = DateTime::new(year, number(4)?, number(6)?, number(8)?, number(10)?, second, 0).ok()?;
    let ms: i64 = format!("{fraction:0<3.3}").parse().ok()?;
    Some(at.duration_since(datetime(1970, 1, 1, 0, 0, 0, 0)).as_secs() * 1000 + ms)
}

/// Formats Unix seconds as an HTTP date, for example for `Last-Modified`.
#[must_use]
#[inline]
pub fn http_date(time_s: u64) -> String {
    // An HTTP date has four digits for the year.
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(time_s.min(253_402_300_799)))
}

/// Parses an HTTP date in any of its three forms (RFC 9110 §5.6.7) into Unix seconds from 0.
#[must_use]
pub fn parse_http_date(text: &str) -> Option<i64> {
    let time = httpdate::parse_http_date(text).ok()?;
    i64::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_secs()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn known_times() {
        assert_eq!(format(0), "19700101000000");
        assert_eq!(format(951_782_400_000), "20000229000000");
        assert_eq!(format(1_700_000_000_123), "20231114221320.123");
        assert_eq!(rfc3339(1_700_000_000_023), "2023-11-14T22:13:20.023Z");
        assert_eq!(parse("20000229000000"), Some(951_782_400_000));
        assert_eq!(parse("20231114221320.1239"), Some(1_700_000_000_123));
        assert_eq!(parse("19691231235959"), Some(-1000));
        for bad in [
            "",
            "2000",
            "20010229000000",
            "20001301000000",
            "20000001000000",
            "20000101240000",
            "20000101000000.",
            "2000010100000+",
        ] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        let now = 1_700_000_000_000;
        assert_eq!(listed(now, now), "Nov 14 22:13");
        assert_eq!(listed(0, now), "Jan  1  1970");
    }

    #[test]
    fn days_are_dates() {
        for (days, date) in [
            (0, "1970-01-01"),
            (-1, "1969-12-31"),
            (11_016, "2000-02-29"),
            (11_017, "2000-03-01"),
            (20_787, "2026-11-30"),
            (47_540, "2100-02-28"),
            (47_541, "2100-03-01"),
            (146_097, "2370-01-01"),
        ] {
            assert_eq!(strftime(days * DAY_MS, "%Y-%m-%d"), date);
        }
    }

    #[test]
    fn years_beyond_four_digits_are_cut_and_keep_their_day() {
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(format(-1), "19691231235959.999");
        assert_eq!(rfc3339(253_402_300_799_999), "9999-12-31T23:59:59.999Z");
        assert_eq!(rfc3339(253_402_300_800_000), "9999-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(i64::MAX), "9999-08-17T07:12:55.807Z");
        assert_eq!(rfc3339(i64::MIN), "0000-05-16T16:47:04.192Z");
        assert_eq!(in_seconds(i64::MIN), "00000516164704");
        assert_eq!(listed(i64::MAX, 0), "Aug 17  9999");
        assert_eq!(strftime(i64::MAX, "%Y-%m-%d"), "292278994-08-17");
    }

    #[test]
    fn the_parser_accepts_all_years_leap_seconds_and_short_fractions() {
        assert_eq!(parse("00000101000000"), Some(-62_167_219_200_000));
        assert_eq!(parse("99991231235959.999"), Some(253_402_300_799_999));
        assert_eq!(parse("19700101000060"), Some(59_000));
        assert_eq!(parse("19700101000061"), None);
        assert_eq!(parse("19700101006000"), None);
        assert_eq!(parse("19691231235959.5"), Some(-500));
        assert_eq!(parse("19700101000000.05"), Some(50));
    }

    #[test]
    fn formats_of_logs_zip_and_http() {
        assert_eq!(
            rfc3339_us(1_700_000_000_000_120).to_string(),
            "2023-11-14T22:13:20.000120Z"
        );
        assert_eq!(dos_time(1_700_000_001_000), (0xb1aa, 0x576e));
        assert_eq!(dos_time(i64::MIN), (0, 0x0021));
        assert_eq!(dos_time(i64::MAX), (0xbf7d, 0xff9f));
        assert_eq!(http_date(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
        assert_eq!(parse_http_date(&http_date(1_700_000_000)), Some(1_700_000_000));
        assert_eq!(parse_http_date("Thu Jan  1 00:02:00 1970"), Some(120));
        assert_eq!(parse_http_date("yesterday"), None);
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(time in 0..253_402_300_799_999_i64) {
            prop_assert_eq!(parse(&format(time)), Some(time));
        }

        #[test]
        fn no_text_upsets_the_parser(text in "\\PC{0,20}") {
            let _ = parse(&text);
        }
    }
}
