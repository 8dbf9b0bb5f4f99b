//! Settings of an expectation, and its deadlines.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::events::WantedFiles;
use filegrid_files::limits::TALLY_FILES_MAX_COUNT;
use filegrid_jobs::cron::{CronSchedule, default_zone};
use filegrid_tree::TreePath;
use serde::{Deserialize, Serialize};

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
    /// True if the period of each deadline begins at the previous one, whatever `within_minutes` is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub since_previous: bool,
    /// Days without deadlines, each as `2027-03-26`, or as `12-25` for every year.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holidays: Vec<String>,
    /// True if a download by whoever has uploaded the file does not count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ignore_uploader: bool,
}

fn one_day() -> u32 {
    DAY_MINUTES
}

fn one() -> u64 {
    1
}

impl ExpectationSettings {
    /// Scopes that the creator needs: the counts reveal which files exist.
    pub const SCOPES: &'static [Scope] = &[Scope::ExpectationManage, Scope::FileList];

    /// Returns the schedule of the deadlines.
    ///
    /// # Errors
    ///
    /// If the schedule or its time zone is invalid.
    pub fn deadlines(&self) -> Result<CronSchedule, Error> {
        CronSchedule::parse(&self.schedule, &self.time_zone)?.without(&self.holidays)
    }

    /// Returns the sentence about a missed deadline, with its local time.
    pub(super) fn describe_miss(&self, deadline: i64, files: u64) -> String {
        let time = self
            .deadlines()
            .map(|deadlines| deadlines.local_text(deadline))
            .unwrap_or_default();
        let verb = if self.on == Awaited::Download {
            "were downloaded"
        } else {
            "have arrived"
        };
        format!("{files} of {} files {verb} by {time}", self.min_files)
    }

    /// Returns hints about settings that are valid, but probably not meant.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let is_directory = |pattern: &&String| {
            let name = pattern.rsplit('/').next().unwrap_or_default();
            pattern.starts_with('/') && !name.contains(['.', '*', '?', '[', '{'])
        };
        let warning = |path: &String| {
            let below = path.trim_end_matches('/');
            format!(
                "paths: {path} matches only a file of that name; write {below}/** for the files in a directory"
            )
        };
        self.paths.iter().filter(is_directory).map(warning).collect()
    }

    pub(super) fn wanted<'a>(&'a self, root: &'a TreePath) -> WantedFiles<'a> {
        WantedFiles {
            root,
            paths: &self.paths,
            exclude: self.exclude.as_deref(),
            min_bytes: self.min_bytes,
            are_fetched: self.on == Awaited::Download,
            ignores_uploader: self.ignore_uploader,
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
        self.deadlines()?.check_future()?;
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
