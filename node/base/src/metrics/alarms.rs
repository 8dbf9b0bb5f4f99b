//! Alarms of the node, for the console.
//!
//! They are the rules of `packaging/monitoring/alerts.yml` that a node can evaluate itself. A state raises its alarm
//! without the rule's delay. A rate must last, since each failover causes a burst of errors and slow writes.
//!
//! Nodes evaluate the rules so that the console needs no Prometheus. A process cannot count its own restarts, and only
//! members count rejected changes, so these two alarms are missing. `FilegridNoStatus` and `FilegridNoRelay` are added,
//! so that a silent or unreachable node does not look healthy.

use std::collections::VecDeque;

use filegrid_common::expiry;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use super::samples::{DAY_MS, HOUR_MS, MINUTE_MS, Sample, TREND_MS};
use super::{BackupHealth, GroupHealth, Health, ReplicaFault};
use crate::{clock, trusted_clock};

/// Requests from which their share of errors counts.
const ANSWERS_MIN_COUNT: u64 = 20;
/// Unconfirmed uploads in a day from which a device is a likelier cause than a killed client.
const UNCONFIRMED_MIN_COUNT: u64 = 3;
/// Beginnings of the names of alarms that only count what the list of jobs names.
const JOB_ALARMS: [&str; 5] = [
    "FilegridJobs",
    "FilegridFlow",
    "FilegridMirrorDeletes",
    "FilegridMirrorConflicts",
    "FilegridBucketFilesLost",
];

/// Problem that a person should look at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Alarm {
    #[serde(flatten)]
    kind: AlarmKind,
    severity: String,
    text: String,
    /// Time of its beginning in Unix milliseconds; `None` if another node has raised it.
    #[serde(default)]
    since: Option<i64>,
    /// What a person should do.
    #[serde(default)]
    remedy: String,
    /// Names of some of the associations that it concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub associations: Vec<String>,
}

/// Name of an alarm. It is serialised with what follows from it, which older nodes do not send.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct AlarmKind {
    name: String,
}

impl Serialize for AlarmKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let counts_jobs = JOB_ALARMS.iter().any(|start| self.name.starts_with(start));
        let mut fields = serializer.serialize_struct("AlarmKind", 2)?;
        fields.serialize_field("name", &self.name)?;
        fields.serialize_field("countsJobs", &counts_jobs)?;
        fields.end()
    }
}

impl Alarm {
    /// Returns its name, such as `FilegridDown`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.kind.name
    }

    /// Returns true if it reports the same problem as another one.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        (&self.kind, &self.text) == (&other.kind, &other.text)
    }

    /// Returns true if its text is about the group with an ID.
    #[must_use]
    pub fn names_group(&self, id: u64) -> bool {
        let named = self
            .text
            .strip_prefix("the group ")
            .and_then(|rest| rest.get(..16));
        named.is_some_and(|named| u64::from_str_radix(named, 16) == Ok(id))
    }

    /// Creates an alarm for which a person must act.
    pub fn critical(name: &str, text: impl Into<String>) -> Self {
        Self {
            severity: "critical".to_owned(),
            ..Self::warning(name, text)
        }
    }

    /// Creates an alarm that can wait until the next working day.
    pub fn warning(name: &str, text: impl Into<String>) -> Self {
        Self {
            kind: AlarmKind {
                name: name.to_owned(),
            },
            severity: "warning".to_owned(),
            text: text.into(),
            since: None,
            remedy: super::remedies::remedy_for(name).to_owned(),
            associations: Vec::new(),
        }
    }
}

impl Health {
    /// Returns the alarms of the whole process, the critical ones first.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        if let Some(front) = self.front() {
            return front.alarms();
        }
        let mut alarms = alarms_of_groups(&self.groups());
        alarms.extend(self.alarms_of_state());
        alarms.extend(alarm_of_backups(self.totals().backups));
        alarms.extend(alarms_of_replicas());
        let now = Sample::take(self.usable_bytes());
        alarms.extend(alarms_of_counters(&self.samples.lock(), &now));
        alarms.sort_by(|first, second| first.severity.cmp(&second.severity));
        let mut times = self.alarm_times.lock();
        times.retain(|name, _| alarms.iter().any(|alarm| alarm.name() == name));
        for alarm in &mut alarms {
            alarm.since = Some(*times.entry(alarm.name().to_owned()).or_insert(now.at_ms));
        }
        alarms
    }

    fn alarms_of_state(&self) -> Vec<Alarm> {
        let (reasons, sums) = (self.reasons(), self.totals());
        let (mirrors, flows) = (sums.mirrors, sums.flows);
        let is_unshipped = sums
            .logs
            .values()
            .any(|log| log.lag_ms > MINUTE_MS.unsigned_abs());
        let is_late = |lag_ms: u64| lag_ms > HOUR_MS.unsigned_abs();
        let shortage = sums
            .shortage
            .map(|cause| format!("{cause}, so uploads are refused"));
        let critical = [
            (!reasons.is_empty(), "NotReady", &*reasons.join("; ")),
            (
                shortage.is_some(),
                "DiskLow",
                shortage.as_deref().unwrap_or_default(),
            ),
            (
                is_unshipped,
                "ChangesUnshipped",
                "changes have not reached the metadata cluster for a minute",
            ),
            (
                mirrors.lost_files > 0,
                "BucketFilesLost",
                "the only content of some files has vanished from a bucket",
            ),
        ]
        .map(|(holds, name, text)| holds.then(|| Alarm::critical(&format!("Filegrid{name}"), text)));
        let warnings = [
            (
                ReplicaFault::SettingsDiffer.count() > 0,
                "SettingsDiffer",
                "the primary of a group has other settings or host keys",
            ),
            (
                is_late(sums.webhooks.lag_ms),
                "WebhookBacklog",
                "a webhook is more than an hour behind",
            ),
            (
                is_late(mirrors.lag_ms),
                "MirrorBacklog",
                "a mirror is more than an hour behind",
            ),
            (
                mirrors.unsent_age_ms > super::MirrorHealth::UNSENT_MAX_MS,
                "BucketBacklog",
                "uploads have not reached their bucket for 15 minutes",
            ),
            (
                mirrors.held_deletes > 0,
                "MirrorDeletesHeld",
                "deletes of a mirror wait for a confirmation",
            ),
            (
                mirrors.conflicts > 0,
                "MirrorConflicts",
                "conflicts of a mirror wait for a decision",
            ),
            (
                flows.blocked_jobs > 0,
                "FlowJobsBlocked",
                "jobs of a flow are failed or uncertain",
            ),
            (
                flows.stuck > 0,
                "FlowStuck",
                "a flow cannot find or finish its files",
            ),
            (
                sums.jobs.stopped > 0,
                "JobsStopped",
                "jobs have stopped, for example because their owner has lost a right",
            ),
            (
                sums.jobs.stuck > 0,
                "JobsStuck",
                "jobs have been failing for long",
            ),
            (!self.warnings().is_empty(), "NoRelay", super::NO_RELAY),
        ]
        .map(|(holds, name, text)| holds.then(|| Alarm::warning(&format!("Filegrid{name}"), text)));
        let clock =
            trusted_clock::doubt().map(|doubt| Alarm::warning("FilegridClockDoubted", doubt.to_string()));
        critical
            .into_iter()
            .chain(warnings)
            .chain([clock])
            .flatten()
            .chain(alarms_of_certificates())
            .collect()
    }
}

fn alarm_of_backups(backups: BackupHealth) -> Option<Alarm> {
    if backups.is_superseded {
        let text = "a restored server has claimed the buckets, so mirrors, flows, retention and backups have stopped";
        return Some(Alarm::critical("FilegridSuperseded", text));
    }
    let text = "a backup is overdue, so a restore would lose recent changes";
    backups
        .is_stale
        .then(|| Alarm::warning("FilegridBackupStale", text))
}

fn alarms_of_replicas() -> impl Iterator<Item = Alarm> {
    let alarms = [
        (
            ReplicaFault::HasNewerChanges,
            "FilegridReplicaNewer",
            "a replica keeps confirmed changes that its primary lacks",
        ),
        (
            ReplicaFault::SickDisk,
            "FilegridDiskFailing",
            "the disk of a replica has stalled, or its operations keep failing",
        ),
        (
            ReplicaFault::MissingFiles,
            "FilegridFilesMissing",
            "large files are missing on the disk, and no backup replica has supplied them",
        ),
        (
            ReplicaFault::OlderRegistry,
            "FilegridRegistryRolledBack",
            "accounts and settings have gone back in time, so flows and removals wait",
        ),
    ];
    let raised = alarms.into_iter().filter(|(fault, ..)| fault.count() > 0);
    raised.map(|(_, name, text)| Alarm::critical(name, text))
}

fn alarms_of_groups(groups: &[GroupHealth]) -> Vec<Alarm> {
    // Names the first group with a fault, and counts the others.
    let describe = |has_fault: fn(&GroupHealth) -> bool, fault: &str| {
        let mut faulty = groups.iter().filter(|group| has_fault(group));
        let first = faulty.next()?.id;
        Some(match faulty.count() {
            0 => format!("the group {first:016x} {fault}"),
            more => format!("the group {first:016x} {fault}; further such groups: {more}"),
        })
    };
    let alarms = [
        describe(|group| !group.has_primary, "has no primary that serves its files")
            .map(|text| Alarm::critical("FilegridNoPrimary", text)),
        describe(
            |group| group.is_below_minimum,
            "has fewer copies than min_in_sync, and refuses changes",
        )
        .map(|text| Alarm::critical("FilegridCopiesMissing", text))
        .or_else(|| {
            describe(
                |group| group.in_sync < group.wanted,
                "has fewer copies than it should",
            )
            .map(|text| Alarm::warning("FilegridCopiesMissing", text))
        }),
        describe(
            |group| group.is_reduced,
            "keeps fewer copies than the setting of the cluster",
        )
        .map(|text| Alarm::warning("FilegridCopiesReduced", text)),
        describe(
            |group| group.shares_zone,
            "has several copies in one zone or on one machine",
        )
        .map(|text| Alarm::warning("FilegridCopiesShareZone", text)),
    ];
    alarms.into_iter().flatten().collect()
}

/// Returns true if `holds` for the growth of the counters in each third of the last ten minutes or so.
fn lasts(samples: &VecDeque<Sample>, now: &Sample, holds: impl Fn(&Sample, &Sample) -> bool) -> bool {
    let before = |minutes: i64| {
        samples
            .iter()
            .rfind(|sample| sample.at_ms <= now.at_ms - minutes * MINUTE_MS)
    };
    let [Some(first), Some(second), Some(third)] = [9, 6, 3].map(before) else {
        return false;
    };
    holds(first, second) && holds(second, third) && holds(third, now)
}

fn alarms_of_certificates() -> impl Iterator<Item = Alarm> {
    let files = expiry::all().into_iter();
    let ending = files.filter(|(_, expiry)| expiry.warning_s <= clock::now_ms() / 1000);
    ending.map(|(file, _)| {
        let text = format!("the certificate {} expires soon, or has expired", file.display());
        Alarm::warning("FilegridCertificateExpires", text)
    })
}

fn alarms_of_counters(samples: &VecDeque<Sample>, now: &Sample) -> Vec<Alarm> {
    let before = |span_ms: i64| samples.iter().rfind(|sample| sample.at_ms <= now.at_ms - span_ms);
    // A process that is younger than the span has begun with zero.
    let growth = |span_ms, of: fn(&Sample) -> u64| of(now).saturating_sub(before(span_ms).map_or(0, of));
    // A catch-up takes much space at once, so the last hour must show the rate too.
    let fills_up = [TREND_MS, HOUR_MS].into_iter().all(|span_ms| {
        let share = (DAY_MS / span_ms).unsigned_abs();
        before(span_ms)
            .is_some_and(|old| old.free_bytes.saturating_sub(now.free_bytes) > now.free_bytes / share)
    });
    let has_errors = lasts(samples, now, |old, new| {
        let answers = new.answers.saturating_sub(old.answers);
        answers >= ANSWERS_MIN_COUNT && new.errors.saturating_sub(old.errors) > answers / 20
    });
    let is_slow = lasts(samples, now, |old, new| {
        new.slow_writes.saturating_sub(old.slow_writes) > new.writes.saturating_sub(old.writes).div_ceil(100)
    });
    let critical = [
        (
            growth(HOUR_MS, |sample| sample.entries_lost) > 0,
            "EntriesLost",
            "the node has lost files",
        ),
        (
            growth(DAY_MS, |sample| sample.blobs_damaged) > 0,
            "FilesDamaged",
            "files on the disk are damaged",
        ),
        (
            growth(DAY_MS, |sample| sample.objects_damaged) > 0,
            "ObjectsDamaged",
            "objects at a target are damaged",
        ),
    ]
    .map(|(holds, name, text)| holds.then(|| Alarm::critical(&format!("Filegrid{name}"), text)));
    let warnings = [
        (
            growth(HOUR_MS, |sample| sample.repairs) > 0,
            "ReplicaDamaged",
            "a copy was damaged or differed",
        ),
        (
            fills_up,
            "DiskFillsUp",
            "at the present rate the disk is full within a day",
        ),
        (
            growth(DAY_MS, |sample| sample.history_dropped) > 0,
            "HistoryDropped",
            "a history has dropped events early",
        ),
        (
            growth(DAY_MS, |sample| sample.uploads_unconfirmed) >= UNCONFIRMED_MIN_COUNT,
            "UploadsUnconfirmed",
            "FTP uploads were not published: look in the bin, and set PublishUnconfirmed for their account",
        ),
        (
            is_slow,
            "SlowDisk",
            "more than 1% of the writes take half a second",
        ),
        (
            has_errors,
            "ServerErrors",
            "more than 5% of the requests fail with a server error",
        ),
        (
            growth(10 * MINUTE_MS, |sample| sample.blocked_logins) > 100,
            "LoginsBlocked",
            "many logins are blocked",
        ),
    ]
    .map(|(holds, name, text)| holds.then(|| Alarm::warning(&format!("Filegrid{name}"), text)));
    critical.into_iter().chain(warnings).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(samples: &[Sample], now: Sample) -> Vec<String> {
        let alarms = alarms_of_counters(&samples.iter().copied().collect(), &now);
        alarms.into_iter().map(|alarm| alarm.kind.name).collect()
    }

    #[test]
    fn an_alarm_of_an_older_node_is_known_to_count_jobs() {
        for (name, counts_jobs) in [("FilegridJobsStuck", true), ("FilegridDiskLow", false)] {
            let sent = serde_json::json!({"name": name, "severity": "warning", "text": ""});
            let passed_on = serde_json::to_value(Alarm::deserialize(sent).unwrap()).unwrap();
            assert_eq!(passed_on["name"], name);
            assert_eq!(passed_on["countsJobs"], counts_jobs);
        }
    }

    #[test]
    fn an_alarm_lasts_for_its_span() {
        let lost = |at_ms| Sample {
            at_ms,
            entries_lost: 1,
            ..Sample::default()
        };
        assert_eq!(names(&[lost(0)], lost(HOUR_MS - 1)), ["FilegridEntriesLost"]);
        assert!(names(&[lost(0)], lost(HOUR_MS)).is_empty());
    }

    #[test]
    fn a_disk_fills_up_if_it_lasts_less_than_a_day() {
        let disk = |at_ms, free_bytes| Sample {
            at_ms,
            free_bytes,
            ..Sample::default()
        };
        assert_eq!(
            names(&[disk(0, 1000)], disk(TREND_MS, 790)),
            ["FilegridDiskFillsUp"]
        );
        assert!(names(&[disk(0, 1000)], disk(TREND_MS, 810)).is_empty());
        let after_catch_up = [disk(0, 1000), disk(TREND_MS - HOUR_MS, 500)];
        assert!(names(&after_catch_up, disk(TREND_MS, 499)).is_empty());
    }

    #[test]
    fn errors_and_slow_writes_must_last() {
        let failing_during = |failing: std::ops::Range<u64>| {
            let sample = |minute: u64| {
                let bad = 100 * (minute.clamp(failing.start, failing.end) - failing.start);
                Sample {
                    at_ms: minute.cast_signed() * MINUTE_MS,
                    answers: 100 * minute,
                    errors: bad,
                    writes: 100 * minute,
                    slow_writes: bad,
                    ..Sample::default()
                }
            };
            names(&(0..20).map(sample).collect::<Vec<_>>(), sample(20))
        };
        assert!(failing_during(19..20).is_empty());
        assert!(failing_during(5..17).is_empty());
        assert_eq!(
            failing_during(10..20),
            ["FilegridSlowDisk", "FilegridServerErrors"]
        );
    }
}
