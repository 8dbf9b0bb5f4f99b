//! Schedules in the five fields of cron.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use filegrid_base::clock;
use filegrid_base::error::Error;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::retention::parse_zone;

/// Longest text of a schedule.
const SCHEDULE_MAX_BYTES: usize = 256;

/// Times of a schedule in its time zone.
#[derive(Debug, Clone)]
pub(crate) struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
}

/// Returns the time zone of a schedule that names none.
pub(crate) fn default_zone() -> String {
    "UTC".to_owned()
}

impl CronSchedule {
    /// Parses the fields `schedule` and `timeZone`.
    pub(crate) fn parse(text: &str, zone: &str) -> Result<Self, Error> {
        let invalid = |cause: &dyn std::fmt::Display| {
            let example = "expected five fields as for cron, such as \"0 6 * * MON-FRI\"";
            Error::BadRequest(format!("schedule: {cause}; {example}"))
        };
        if text.len() > SCHEDULE_MAX_BYTES {
            return Err(invalid(&format_args!("longer than {SCHEDULE_MAX_BYTES} bytes")));
        }
        // As in Vixie cron, a list of times is not skipped or repeated when the clocks change.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let parser = parser.seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        Ok(Self {
            cron: parser.parse(text).map_err(|error| invalid(&error))?,
            zone: parse_zone(zone).map_err(Error::BadRequest)?,
        })
    }

    /// Refuses a schedule that has no further time.
    pub(crate) fn check_future(&self) -> Result<(), Error> {
        let text = "schedule: no such day will come; check the day and the month";
        let next = self.next_after(clock::now_ms());
        next.map(drop).ok_or_else(|| Error::BadRequest(text.to_owned()))
    }

    /// Returns the next time after another one, both in Unix milliseconds.
    pub(crate) fn next_after(&self, after_ms: i64) -> Option<i64> {
        let after = Timestamp::from_second(after_ms.div_euclid(1000))
            .ok()?
            .to_zoned_datetime(self.zone.clone());
        let next = self.cron.find_next_occurrence(&after, false).ok()?;
        Some(next.timestamp().as_millisecond())
    }
}
