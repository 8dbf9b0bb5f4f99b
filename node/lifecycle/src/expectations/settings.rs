//! Settings of an expectation, and its deadlines.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::events::WantedFiles;
use filegrid_files::limits::TALLY_FILES_MAX_COUNT;
use filegrid_tree::TreePath;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::retention::parse_zone;

/// Longest text of a schedule.
const SCHEDULE_MAX_BYTES: usize = 256;
/// Longest description, as for other objects.
const DESCRIPTION_MAX_BYTES: usize = 1024;
const DAY_MINUTES: u32 = 24 * 60;

/// Event for which an expectation waits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Awaited {
    /// A file appears, or is replaced.
    #[default]
    Arrival,
    /// A client fetches all bytes of a file.
    Download,
}

/// Files that must arrive, or be fetched, before each time of a schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExpectationSettings {
    /// Text for the people who get its events.
    #[serde(default)]
    pub description: String,
    /// Patterns of the files; empty for all.
    #[serde(default)]
    pub paths: Vec<String>,
    /// Patterns of files that do not count; `None` for temporary names.
    #[serde(default)]
    pub exclude: Option<Vec<String>>,
    /// Deadlines, as the five fields of cron.
    pub schedule: String,
    /// Name of their time zone.
    #[serde(default = "default_zone")]
    pub time_zone: String,
    /// Length of the period before each deadline in which files count.
    #[serde(default = "one_day")]
    pub within_minutes: u32,
    /// Number of files that are needed.
    #[serde(default = "one")]
    pub min_files: u64,
    /// Size that each of them needs.
    #[serde(default = "one")]
    pub min_bytes: u64,
    /// Event that counts.
    #[serde(default)]
    pub on: Awaited,
}

fn default_zone() -> String {
    "UTC".to_owned()
}

fn one_day() -> u32 {
    DAY_MINUTES
}

fn one() -> u64 {
    1
}

/// Times of a schedule in its time zone.
#[derive(Debug, Clone)]
pub(super) struct Deadlines {
    cron: Cron,
    zone: TimeZone,
}

impl Deadlines {
    /// Returns the next deadline after a time, both in Unix milliseconds.
    pub(super) fn next_after(&self, after_ms: i64) -> Option<i64> {
        let after = Timestamp::from_second(after_ms.div_euclid(1000))
            .ok()?
            .to_zoned_datetime(self.zone.clone());
        let next = self.cron.find_next_occurrence(&after, false).ok()?;
        Some(next.timestamp().as_millisecond())
    }
}

impl ExpectationSettings {
    /// Scopes that the creator needs: the counts reveal which files exist.
    pub const SCOPES: &'static [Scope] = &[Scope::ExpectationManage, Scope::FileList];

    pub(super) fn deadlines(&self) -> Result<Deadlines, Error> {
        let invalid = |cause: &dyn std::fmt::Display| {
            let example = "expected five fields as for cron, such as \"0 6 * * MON-FRI\"";
            Error::BadRequest(format!("schedule: {cause}; {example}"))
        };
        if self.schedule.len() > SCHEDULE_MAX_BYTES {
            return Err(invalid(&format_args!("longer than {SCHEDULE_MAX_BYTES} bytes")));
        }
        // As in Vixie cron, a list of times is not skipped or repeated when the clocks change.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let parser = parser.seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        Ok(Deadlines {
            cron: parser.parse(&self.schedule).map_err(|error| invalid(&error))?,
            zone: parse_zone(&self.time_zone).map_err(Error::BadRequest)?,
        })
    }

    pub(super) fn wanted<'a>(&'a self, root: &'a TreePath) -> WantedFiles<'a> {
        WantedFiles {
            root,
            paths: &self.paths,
            exclude: self.exclude.as_deref(),
            min_bytes: self.min_bytes,
            are_fetched: self.on == Awaited::Download,
        }
    }

    pub(super) fn within_ms(&self) -> i64 {
        i64::from(self.within_minutes) * 60_000
    }

    /// Refuses settings that cannot work with a history of `history_days`.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_fields(&self, root: &TreePath, history_days: u32) -> Result<(), Error> {
        let refuse = |text: String| Err(Error::BadRequest(text));
        self.wanted(root).filter()?;
        if self
            .deadlines()?
            .next_after(filegrid_base::clock::now_ms())
            .is_none()
        {
            return refuse("schedule: no such day will come; check the day and the month".to_owned());
        }
        if self.description.len() > DESCRIPTION_MAX_BYTES {
            return refuse(format!("description: longer than {DESCRIPTION_MAX_BYTES} bytes"));
        }
        if !(1..=TALLY_FILES_MAX_COUNT as u64).contains(&self.min_files) {
            return refuse(format!("minFiles: must be from 1 to {TALLY_FILES_MAX_COUNT}"));
        }
        let max_minutes = history_days * DAY_MINUTES;
        if !(1..=max_minutes).contains(&self.within_minutes) {
            return refuse(format!(
                "withinMinutes: must be from 1 to {max_minutes}, since the history keeps {history_days} days"
            ));
        }
        Ok(())
    }
}
