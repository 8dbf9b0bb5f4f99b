//! Reads past moments as people type them on a command line.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

use crate::clock::now_ms;

/// Forms that a person is told after a mistake.
const EXAMPLES: &str =
    r#""2027-01-31 14:30", 2027-01-31T14:30:00Z, 14:30, "yesterday 18:00" or "2 hours ago""#;

/// Returns the Unix milliseconds of a time. One without a zone is in that of this machine.
///
/// # Errors
///
/// A message with the accepted forms.
pub fn parse(text: &str) -> Result<i64, String> {
    let moment = parse_at(text.trim(), &local(now_ms()));
    moment
        .map(Timestamp::as_millisecond)
        .ok_or_else(|| format!("cannot read the time {text:?}; write it like {EXAMPLES}"))
}

/// Formats a time in the zone of this machine, in a form that [`parse`] reads.
#[must_use]
pub fn show(time_ms: i64) -> String {
    local(time_ms).strftime("%Y-%m-%d %H:%M:%S %:z").to_string()
}

fn local(time_ms: i64) -> ZonedDateTime {
    let zone = TimeZone::try_system().unwrap_or(TimeZone::UTC);
    Timestamp::from_millisecond(time_ms)
        .unwrap_or_default()
        .to_zoned_datetime(zone)
}

fn parse_at(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    if let Ok(moment) = text.replace(" +", "+").replace(" -", "-").parse() {
        return Some(moment);
    }
    let lower = text.to_lowercase();
    if lower.ends_with(" ago") {
        return Some(now.checked_add(lower.parse::<Span>().ok()?).ok()?.timestamp());
    }
    let mut words: Vec<_> = text.split([' ', ',']).filter(|word| !word.is_empty()).collect();
    let named = words.last().and_then(|name| TimeZone::get(name).ok());
    if named.is_some() {
        words.pop();
    }
    let now = now.with_time_zone(named.unwrap_or_else(|| now.time_zone().clone()));
    let typed = match words[..] {
        [word] if word.eq_ignore_ascii_case("now") => return Some(now.timestamp()),
        [word] if word.eq_ignore_ascii_case("yesterday") => now.yesterday().ok()?.datetime(),
        [word] => one_word(word, &now)?,
        [day, time] => day_of(day, &now)?.to_datetime(time_of(time)?),
        _ => return None,
    };
    Some(typed.to_zoned_datetime(now.time_zone().clone()).ok()?.timestamp())
}

/// Reads a day, a time of day, which is the last such one, or both.
fn one_word(word: &str, now: &ZonedDateTime) -> Option<DateTime> {
    if let Some((day, time)) = word.split_once('T').filter(|(day, _)| !day.is_empty()) {
        return Some(day_of(day, now)?.to_datetime(time_of(time)?));
    }
    let Some(time) = time_of(word) else {
        return day_of(word, now).map(DateTime::from);
    };
    let day = if time <= now.time() {
        now.date()
    } else {
        now.date().yesterday().ok()?
    };
    Some(day.to_datetime(time))
}

/// Refuses `01/02/2027`, which is another day in each country.
fn day_of(word: &str, now: &ZonedDateTime) -> Option<Date> {
    match word.to_lowercase().as_str() {
        "today" => Some(now.date()),
        "yesterday" => now.date().yesterday().ok(),
        _ => ["%Y-%m-%d", "%d.%m.%Y"]
            .into_iter()
            .find_map(|form| Date::strptime(form, word).ok())
            .filter(|day| day.year() >= 1970),
    }
}

fn time_of(word: &str) -> Option<Time> {
    let mut forms = ["%H:%M:%S%.f", "%H:%M"].into_iter();
    forms.find_map(|form| Time::strptime(form, word).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_forms_are_read_in_the_local_zone() {
        let now: ZonedDateTime = "2027-01-31T15:00[Europe/Berlin]".parse().unwrap();
        for (text, expected) in [
            ("2027-01-30T06:00:00Z", "30T06:00"),
            ("2027-01-30 06:00:00 +02:00", "30T04:00"),
            ("2027-01-30 06:00 UTC", "30T06:00"),
            ("2027-01-30 06:00 America/New_York", "30T11:00"),
            ("2027-01-30 06:00", "30T05:00"),
            ("2027-01-30T06:00", "30T05:00"),
            ("30.1.2027, 6:00", "30T05:00"),
            ("2027-01-30", "29T23:00"),
            ("14:30", "31T13:30"),
            ("18:00", "30T17:00"),
            ("Yesterday 9:15", "30T08:15"),
            ("yesterday", "30T14:00"),
            ("2 hours ago", "31T12:00"),
            ("3d ago", "28T14:00"),
        ] {
            let expected = format!("2027-01-{expected}Z").parse().ok();
            assert_eq!(parse_at(text, &now), expected, "{text}");
        }
        for text in [
            "",
            "01/02/2027",
            "30.1.27",
            "25:00",
            "2 hours",
            "soon ago",
            "6:00 pm",
        ] {
            assert_eq!(parse_at(text, &now), None, "{text}");
        }
        assert_eq!(parse(&show(1_800_000_000_000)), Ok(1_800_000_000_000));
    }
}
