//! Options that all transfers share.

use std::time::Duration;

use clap::Args;
use jiff::{Span, SpanRelativeTo};

use crate::limits::{CLOCK_SKEW_MAX_MS, CONNECTIONS_COUNT, CONNECTIONS_MAX_COUNT};
use crate::markers::Marker;
use crate::workers::now_ms;

#[allow(
    missing_docs,
    reason = "a doc comment would replace the help texts of the commands"
)]
#[derive(Debug, Args)]
pub struct TransferOptions {
    /// URL of the server. Repeat it with other nodes of a cluster, which are used if one fails.
    #[arg(long = "server", value_name = "URL", default_value = "http://127.0.0.1:8080")]
    pub servers: Vec<String>,
    /// HTTP proxy that tunnels connections to https:// servers [default: FILEGRIDCTL_PROXY].
    /// Without one, HTTPS_PROXY is used if the direct connection fails.
    #[arg(long, value_name = "URL")]
    pub proxy: Option<String>,
    /// Most connections at a time [default: 16, and 7 more for the parts of large files].
    #[arg(long, alias = "transfers", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=CONNECTIONS_MAX_COUNT))]
    pub(crate) connections: Option<u16>,
    /// Skip paths that match, such as '*.tmp' or '/logs/**'; can be repeated.
    #[arg(long = "exclude", value_name = "PATTERN")]
    pub(crate) excludes: Vec<String>,
    /// Leave files that have changed within this time for a later run, such as 30s, 5m, 2h or 1d.
    #[arg(long, value_name = "AGE", value_parser = parse_age)]
    min_age: Option<Duration>,
    /// Transfer a marker only after the files that it announces. With '.done', a.csv.done announces a.csv.
    /// With '{stem}.done', a.done announces a.csv and a.pdf. Can be repeated.
    #[arg(long = "marker", value_name = "ENDING", value_parser = Marker::parse)]
    pub(crate) markers: Vec<Marker>,
    /// Compare also the content of files with equal size and time, and replace those that differ.
    #[arg(long = "verify")]
    pub(crate) verifies: bool,
    /// Once all files have arrived, delete the files and directories that only the receiving side has.
    #[arg(long = "delete")]
    pub deletes: bool,
    /// Delete nothing, and fail, if --delete would delete more files.
    #[arg(long, value_name = "COUNT", requires = "deletes")]
    pub(crate) max_delete: Option<u64>,
    /// Let --delete empty the receiving side if the sending side has no files.
    #[arg(long = "allow-empty-source", requires = "deletes")]
    pub(crate) allows_empty_source: bool,
    /// Show the result, and change nothing.
    #[arg(long = "dry-run")]
    pub is_dry_run: bool,
    /// Print a line for each file that is transferred, postponed, removed, deleted or kept.
    #[arg(short = 'v', long = "verbose")]
    pub is_verbose: bool,
}

impl TransferOptions {
    /// Returns the number of threads that take files from the scan.
    pub(crate) fn thread_count(&self) -> usize {
        self.connections.map_or(CONNECTIONS_COUNT, usize::from)
    }

    /// Returns true if `--min-age` leaves a file for a later run.
    pub(crate) fn is_young(&self, changed_ms: i64) -> bool {
        self.min_age.is_some_and(|min| {
            let age_ms = now_ms().saturating_sub(changed_ms);
            age_ms > -CLOCK_SKEW_MAX_MS && Duration::from_millis(age_ms.try_into().unwrap_or(0)) < min
        })
    }

    pub(crate) fn is_marker(&self, path: &str) -> bool {
        self.markers.iter().any(|marker| marker.base_of(path).is_some())
    }
}

/// Parses a duration. As in rclone, a bare number is in seconds.
fn parse_age(text: &str) -> Result<Duration, String> {
    let with_units = || {
        let span: Span = text.parse().ok()?;
        span.to_duration(SpanRelativeTo::days_are_24_hours())
            .ok()?
            .try_into()
            .ok()
    };
    let age = text.parse().ok().map(Duration::from_secs).or_else(with_units);
    age.ok_or_else(|| "expected a number with the unit ms, s, m, h, d or w, such as 30s or 1h30m".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_have_units() {
        for (text, ms) in [
            ("7", 7000),
            ("250ms", 250),
            ("1.5s", 1500),
            ("1h30m", 5_400_000),
            ("1w", 604_800_000),
        ] {
            assert_eq!(parse_age(text), Ok(Duration::from_millis(ms)));
        }
        for text in ["", "-5s", "soon", "1M", "1y"] {
            assert!(parse_age(text).is_err(), "{text}");
        }
    }
}
