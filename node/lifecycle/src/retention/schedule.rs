//! Daily times in a time zone.
//!
//! `jiff` computes the daily times, since it has one rule for times that a clock change skips. Its time zones are in
//! the program, because a shard must not read files. If a zone changes its rules, runs are off until the next release.

use filegrid_jobs::cron::parse_zone;
use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;

/// Time of the day at which a rule runs.
#[derive(Debug, Clone)]
pub(super) struct Schedule {
    time: Time,
    zone: TimeZone,
}

impl Schedule {
    /// Parses a time such as `03:00` and the name of a time zone such as `Europe/Berlin`.
    ///
    /// # Errors
    ///
    /// A message for clients, which begins with the name of the field.
    pub(super) fn parse(at: &str, time_zone: &str) -> Result<Self, String> {
        let time = parse_time(at).ok_or_else(|| format!("at: {at:?} is no time; expected 03:00"))?;
        let zone = parse_zone(time_zone)?;
        Ok(Self { time, zone })
    }

    /// Returns the next time of the schedule after a time, both in Unix milliseconds.
    ///
    /// Each date has one. If the clock is set forward over it, it is as much later; if the clock is set back to before
    /// it, the first of both counts.
    pub(super) fn next_after(&self, after_ms: i64) -> Option<i64> {
        let after = Timestamp::from_millisecond(after_ms).ok()?;
        let mut date = self.zone.to_datetime(after).date();
        loop {
            let time = self.zone.to_timestamp(date.to_datetime(self.time)).ok()?;
            if time > after {
                return Some(time.as_millisecond());
            }
            date = date.tomorrow().ok()?;
        }
    }
}

fn parse_time(at: &str) -> Option<Time> {
    let number = |text: &str| {
        let is_number = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i8>().ok().filter(|_| is_number)
    };
    let (hour, minute) = at.split_once(':')?;
    Time::new(number(hour)?, number(minute)?, 0, 0).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn next(at: &str, zone: &str, after: &str) -> String {
        let after: Timestamp = after.parse().unwrap();
        let schedule = Schedule::parse(at, zone).unwrap();
        let next = schedule.next_after(after.as_millisecond()).unwrap();
        Timestamp::from_millisecond(next).unwrap().to_string()
    }

    #[test]
    fn a_rule_runs_once_a_day_in_its_time_zone() {
        for (at, zone, after, expected) in [
            ("03:00", "UTC", "2026-12-17T02:59:59Z", "2026-12-17T03:00:00Z"),
            ("03:00", "UTC", "2026-12-17T03:00:00Z", "2026-12-18T03:00:00Z"),
            (
                "03:00",
                "Europe/Berlin",
                "2026-12-17T00:00:00Z",
                "2026-12-17T02:00:00Z",
            ),
            (
                "03:00",
                "Europe/Berlin",
                "2026-07-17T00:00:00Z",
                "2026-07-17T01:00:00Z",
            ),
            (
                "00:30",
                "Asia/Tokyo",
                "2026-12-31T16:00:00Z",
                "2027-01-01T15:30:00Z",
            ),
            // The clock is set forward from 02:00 to 03:00.
            (
                "02:30",
                "Europe/Berlin",
                "2026-03-28T12:00:00Z",
                "2026-03-29T01:30:00Z",
            ),
            (
                "02:30",
                "Europe/Berlin",
                "2026-03-29T01:30:00Z",
                "2026-03-30T00:30:00Z",
            ),
            // It is set back from 03:00 to 02:00, so 02:30 comes twice.
            (
                "02:30",
                "Europe/Berlin",
                "2026-10-24T12:00:00Z",
                "2026-10-25T00:30:00Z",
            ),
            (
                "02:30",
                "Europe/Berlin",
                "2026-10-25T00:30:00Z",
                "2026-10-26T01:30:00Z",
            ),
        ] {
            assert_eq!(next(at, zone, after), expected, "{at} {zone} after {after}");
        }
    }

    #[test]
    fn invalid_times_and_zones_are_named() {
        for at in ["", "3:00", "24:00", "03:60", "03:00:00", "+3:00", "0300"] {
            let error = Schedule::parse(at, "UTC").unwrap_err();
            assert!(error.starts_with("at: "), "{error}");
        }
        for zone in ["", "Berlin", "../UTC", "UTC+1"] {
            let error = Schedule::parse("03:00", zone).unwrap_err();
            assert!(error.starts_with("timeZone: "), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_day_is_left_out_and_none_counts_twice(
            hour in 0..24, minute in 0..60, begin_ms in 0..4_000_000_000_000_i64,
            zone in prop::sample::select(vec![
                "UTC", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Africa/Cairo", "Asia/Kathmandu",
            ]),
        ) {
            let schedule = Schedule::parse(&format!("{hour:02}:{minute:02}"), zone).unwrap();
            let (mut before, mut date) = (begin_ms, None);
            for _ in 0..400 {
                let next = schedule.next_after(before).unwrap();
                prop_assert!(next > before && next - before <= 26 * HOUR_MS);
                let local = schedule.zone.to_datetime(Timestamp::from_millisecond(next).unwrap()).date();
                prop_assert!(date.is_none_or(|date| local == date));
                (before, date) = (next, Some(local.tomorrow().unwrap()));
            }
        }
    }
}
