//! Facts and recent traffic of the node, for the console.

use filegrid_common::expiry;
use serde::{Deserialize, Serialize};

use super::Health;
use super::disk_split::DiskSplit;
use super::samples::{HOUR_MS, Sample, TREND_MS};

/// Facts about a node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeReport {
    version: String,
    host_name: String,
    started_at: i64,
    free_bytes: u64,
    total_bytes: u64,
    low_water_bytes: u64,
    /// Days until uploads are refused, at the rate of the last day; `None` if the disk does not fill up.
    #[serde(default)]
    full_in_days: Option<u64>,
    /// `None` before the first census, and from a node of version 0.3.
    used_bytes: Option<DiskSplit>,
    certificates: Vec<CertificateReport>,
    /// Those of the group that lacks most; `None` without groups.
    copies: Option<CopiesReport>,
    traffic: Vec<TrafficReport>,
    /// Time of the newest backup by a group of this node, in Unix milliseconds.
    #[serde(default)]
    pub last_backup_at: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CertificateReport {
    name: String,
    expires_at: i64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CopiesReport {
    wanted: u64,
    in_sync: u64,
}

/// Bytes of files in the minute up to a time.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct TrafficReport {
    at: i64,
    received_bytes: u64,
    sent_bytes: u64,
}

impl Health {
    /// Returns facts about the whole process.
    #[must_use]
    pub fn report(&self) -> NodeReport {
        if let Some(front) = self.front() {
            return front.report();
        }
        let mut samples = self.samples.lock().clone();
        let now = Sample::take(0);
        let room = self.usable_bytes().saturating_sub(self.disk_sizes().1);
        // A shorter time says too little about a day.
        let full_in_days = samples
            .front()
            .filter(|old| now.at_ms - old.at_ms >= HOUR_MS)
            .and_then(|old| {
                let hours = ((now.at_ms - old.at_ms) / HOUR_MS).unsigned_abs();
                room.checked_div(
                    old.free_bytes
                        .saturating_sub(self.usable_bytes())
                        .saturating_mul(24)
                        / hours,
                )
            });
        samples.retain(|sample| sample.at_ms >= now.at_ms - TREND_MS);
        // The minute that has begun is shown too.
        samples.push_back(now);
        let traffic = samples
            .iter()
            .zip(samples.iter().skip(1))
            .map(|(before, after)| TrafficReport {
                at: after.at_ms,
                received_bytes: after.received.saturating_sub(before.received),
                sent_bytes: after.sent.saturating_sub(before.sent),
            });
        let groups = self.groups().into_iter();
        let worst = groups.max_by_key(|group| group.wanted.saturating_sub(group.in_sync));
        let (total_bytes, low_water_bytes) = self.disk_sizes();
        NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            host_name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            started_at: self.started_ms,
            free_bytes: self.free_bytes(),
            total_bytes,
            low_water_bytes,
            full_in_days,
            used_bytes: self.disk_split(),
            certificates: certificates().collect(),
            copies: worst.map(|group| CopiesReport {
                wanted: group.wanted,
                in_sync: group.in_sync,
            }),
            traffic: traffic.collect(),
            last_backup_at: self.totals().backups.last_backup_ms,
        }
    }
}

fn certificates() -> impl Iterator<Item = CertificateReport> {
    expiry::all().into_iter().map(|(file, expiry)| CertificateReport {
        name: file.display().to_string(),
        expires_at: expiry.expires_s.saturating_mul(1000),
    })
}
