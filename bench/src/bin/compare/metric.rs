//! Metrics, and their values over several rounds.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Metric, shown as a column.
///
/// The CPU time of transfers includes the work after the last reply, until the server is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    /// Successful requests per second.
    RequestsPerSecond,
    /// Transferred content, MiB/s.
    MibPerSecond,
    /// Uploads per second, counted until their bytes are on the disk.
    SustainedRequestsPerSecond,
    /// Uploaded content, counted until it is on the disk, MiB/s.
    SustainedMibPerSecond,
    /// Limit of the disk in the same round, MiB/s.
    DiskLimit,
    /// [`Self::SustainedMibPerSecond`] as a fraction of [`Self::DiskLimit`].
    DiskShare,
    /// Total duration, in seconds.
    Seconds,
    /// CPU time of the server and its children, in seconds per GiB.
    CpuPerGib,
    /// The same in microseconds per request.
    CpuPerRequest,
    /// The same in seconds.
    CpuSeconds,
    /// Part of [`Self::CpuPerGib`] that follows the last reply.
    CpuAfterPerGib,
    /// Median latency, in microseconds.
    P50,
    /// 99th percentile of the latency, in microseconds.
    P99,
    /// Peak memory of the server without cached files, in MiB.
    Memory,
    /// Bytes that the server reads from the disk for each uploaded byte.
    ReadPerByte,
    /// Bytes that the disk writes for each uploaded byte.
    WrittenPerByte,
}

impl Metric {
    /// Returns the column heading.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::RequestsPerSecond => "requests/s",
            Self::MibPerSecond => "MiB/s",
            Self::SustainedRequestsPerSecond => "sustained requests/s",
            Self::SustainedMibPerSecond => "sustained MiB/s",
            Self::DiskLimit => "disk's limit in MiB/s",
            Self::DiskShare => "share of the limit",
            Self::Seconds => "seconds",
            Self::CpuPerGib => "CPU s/GiB",
            Self::CpuPerRequest => "CPU µs/request",
            Self::CpuSeconds => "CPU s",
            Self::CpuAfterPerGib => "CPU s/GiB after the reply",
            Self::P50 => "p50 µs",
            Self::P99 => "p99 µs",
            Self::Memory => "MiB of memory",
            Self::ReadPerByte => "bytes read back/byte",
            Self::WrittenPerByte => "bytes written/byte",
        }
    }

    /// Returns the sustained counterpart of a rate until the reply, and `None` for all other metrics.
    pub(crate) fn sustained(self) -> Option<Self> {
        match self {
            Self::RequestsPerSecond => Some(Self::SustainedRequestsPerSecond),
            Self::MibPerSecond => Some(Self::SustainedMibPerSecond),
            _ => None,
        }
    }

    /// Orders two values so that the better one is first.
    pub(crate) fn rank(self, one: f64, other: f64) -> Ordering {
        if matches!(
            self,
            Self::RequestsPerSecond
                | Self::MibPerSecond
                | Self::SustainedRequestsPerSecond
                | Self::SustainedMibPerSecond
                | Self::DiskLimit
                | Self::DiskShare
        ) {
            other.total_cmp(&one)
        } else {
            one.total_cmp(&other)
        }
    }

    /// Formats a value for a table.
    pub(crate) fn show(self, value: f64) -> String {
        let digits = match self {
            Self::DiskShare => return format!("{:.0} %", value * 100.0),
            Self::RequestsPerSecond
            | Self::MibPerSecond
            | Self::SustainedRequestsPerSecond
            | Self::SustainedMibPerSecond
            | Self::DiskLimit
            | Self::P50
            | Self::P99 => 0,
            Self::CpuPerRequest | Self::Memory if value >= 100.0 => 0,
            Self::CpuPerRequest | Self::Memory => 1,
            Self::Seconds if value < 0.1 => 4,
            Self::Seconds
            | Self::CpuPerGib
            | Self::CpuAfterPerGib
            | Self::CpuSeconds
            | Self::ReadPerByte
            | Self::WrittenPerByte => 2,
        };
        grouped(&format!("{value:.digits$}"))
    }
}

/// Inserts commas between the thousands of a number.
fn grouped(number: &str) -> String {
    let (whole, part) = number
        .split_once('.')
        .map_or((number, None), |(whole, part)| (whole, Some(part)));
    let mut text = String::new();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    if let Some(part) = part {
        text.push('.');
        text.push_str(part);
    }
    text
}

/// Values of one round.
pub(crate) type Sample = BTreeMap<Metric, f64>;

/// Adds the sustained rates of uploads whose bytes were on the disk `flush` after the last reply.
pub(crate) fn add_sustained_rates(sample: &mut Sample, flush: Duration) {
    let Some(&seconds) = sample.get(&Metric::Seconds) else {
        return;
    };
    let factor = seconds / (seconds + flush.as_secs_f64());
    let rates: Sample = sample
        .iter()
        .filter_map(|(metric, rate)| Some((metric.sustained()?, rate * factor)))
        .collect();
    sample.extend(rates);
}

/// Adds the limit of the disk, and the share of it that the sustained rate reaches.
pub(crate) fn add_disk_share(sample: &mut Sample, limit_mib_s: f64) {
    if let Some(&rate) = sample.get(&Metric::SustainedMibPerSecond) {
        sample.insert(Metric::DiskLimit, limit_mib_s);
        sample.insert(Metric::DiskShare, rate / limit_mib_s);
    }
}

/// Values of all rounds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rounds(Vec<Sample>);

impl Rounds {
    /// Adds a round.
    pub(crate) fn add(&mut self, sample: Sample) {
        self.0.push(sample);
    }

    /// Returns true if there are no rounds.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns median, minimum and maximum.
    pub(crate) fn spread(&self, metric: Metric) -> Option<(f64, f64, f64)> {
        let mut values: Vec<f64> = self
            .0
            .iter()
            .filter_map(|sample| sample.get(&metric).copied())
            .collect();
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        Some((*values.get(values.len() / 2)?, least, most))
    }

    /// Returns the median.
    pub(crate) fn median(&self, metric: Metric) -> Option<f64> {
        self.spread(metric).map(|(median, _, _)| median)
    }

    /// Formats median and range for a table, or returns an empty string if the metric was not measured.
    pub(crate) fn show(&self, metric: Metric) -> String {
        let Some((median, least, most)) = self.spread(metric) else {
            return String::new();
        };
        let [median, least, most] = [median, least, most].map(|value| metric.show(value));
        // Only a single round has no range, so that a reader can recognise it.
        if self.0.len() == 1 {
            median
        } else {
            format!("{median} ({least}–{most})")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_are_shown_by_their_median_and_spread() {
        let mut rounds = Rounds::default();
        assert_eq!(rounds.show(Metric::RequestsPerSecond), "");
        for value in [33_000.4, 1_200.0, 45_678.6] {
            rounds.add(Sample::from([(Metric::RequestsPerSecond, value)]));
        }
        assert_eq!(rounds.show(Metric::RequestsPerSecond), "33,000 (1,200–45,679)");
        assert_eq!(rounds.median(Metric::P50), None);
    }

    #[test]
    fn sustained_rates_and_the_share_of_the_disk_include_the_flush() {
        let mut sample = Sample::from([
            (Metric::Seconds, 1.0),
            (Metric::RequestsPerSecond, 40.0),
            (Metric::MibPerSecond, 800.0),
        ]);
        let mut expected = sample.clone();
        expected.extend([
            (Metric::SustainedRequestsPerSecond, 10.0),
            (Metric::SustainedMibPerSecond, 200.0),
            (Metric::DiskLimit, 400.0),
            (Metric::DiskShare, 0.5),
        ]);
        add_sustained_rates(&mut sample, Duration::from_secs(3));
        add_disk_share(&mut sample, 400.0);
        assert_eq!(sample, expected);
    }

    #[test]
    fn better_is_more_or_less() {
        assert!(Metric::RequestsPerSecond.rank(3.0, 2.0).is_lt());
        assert!(Metric::CpuPerGib.rank(2.0, 3.0).is_lt());
    }
}
