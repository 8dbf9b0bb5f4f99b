//! State of all groups that a process serves, added up.

use std::collections::BTreeMap;

use super::{FlowHealth, Health, LogHealth, MirrorHealth, Shortage, UsageHealth, WebhookHealth};

/// Numbers of the webhooks, flows and other jobs that need a person.
#[derive(Debug, Clone, Copy, Default)]
pub struct JobCounts {
    /// Jobs that do nothing, although no user has disabled them.
    pub stopped: u64,
    /// Jobs that have been failing or blocked for long.
    pub stuck: u64,
}

/// State of the backups at storage targets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackupHealth {
    /// Time of the last backup in Unix milliseconds.
    pub last_backup_ms: Option<i64>,
    /// A backup is due, and cannot be written.
    pub is_stale: bool,
    /// A restored installation has claimed the buckets.
    pub is_superseded: bool,
    /// Associations that a restore would not bring back.
    pub unprotected: u64,
}

/// Sums of the amounts of all groups, and the greatest of their lags.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// Logs of different groups that have the same number count as one.
    pub logs: BTreeMap<u8, LogHealth>,
    pub usage: UsageHealth,
    pub webhooks: WebhookHealth,
    pub mirrors: MirrorHealth,
    pub flows: FlowHealth,
    pub jobs: JobCounts,
    pub backups: BackupHealth,
    /// Reason why one of the groups refuses uploads.
    pub shortage: Option<Shortage>,
    /// Age of the oldest unfinished write, in milliseconds.
    pub write_age_ms: u64,
}

impl Health {
    /// Returns the state of the whole process.
    pub(super) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        totals.add(self);
        if self.is_standby() {
            // The store of a front is empty, but its disk is that of `DATA`.
            totals.logs.clear();
        }
        self.served().values().for_each(|group| totals.add(group));
        totals
    }
}

impl Totals {
    fn add(&mut self, group: &Health) {
        for (number, log) in group.logs() {
            let sum = self.logs.entry(number).or_default();
            sum.unshipped_bytes += log.unshipped_bytes;
            sum.unshipped_changes += log.unshipped_changes;
            sum.lag_ms = sum.lag_ms.max(log.lag_ms);
            self.write_age_ms = self.write_age_ms.max(log.write_age_ms);
        }
        self.usage = self.usage.plus(group.usage());
        self.shortage = self.shortage.or(group.shortage());
        let (sum, webhooks) = (self.webhooks, group.webhooks());
        self.webhooks = WebhookHealth {
            lag_events: sum.lag_events.max(webhooks.lag_events),
            lag_ms: sum.lag_ms.max(webhooks.lag_ms),
        };
        let (sum, mirrors) = (self.mirrors, group.mirrors());
        self.mirrors = MirrorHealth {
            lag_ms: sum.lag_ms.max(mirrors.lag_ms),
            missing: sum.missing + mirrors.missing,
            held_deletes: sum.held_deletes + mirrors.held_deletes,
            conflicts: sum.conflicts + mirrors.conflicts,
            failing: sum.failing + mirrors.failing,
            unsent_bytes: sum.unsent_bytes + mirrors.unsent_bytes,
            unsent_age_ms: sum.unsent_age_ms.max(mirrors.unsent_age_ms),
            cached_bytes: sum.cached_bytes + mirrors.cached_bytes,
            lost_files: sum.lost_files + mirrors.lost_files,
        };
        let (sum, backups) = (self.backups, *group.backups.lock());
        self.backups = BackupHealth {
            // An idle group writes nothing, so its older time is no fault.
            last_backup_ms: sum.last_backup_ms.max(backups.last_backup_ms),
            is_stale: sum.is_stale || backups.is_stale,
            is_superseded: sum.is_superseded || backups.is_superseded,
            unprotected: sum.unprotected + backups.unprotected,
        };
        self.jobs.stopped += group.jobs().stopped;
        self.jobs.stuck += group.jobs().stuck;
        let (sum, flows) = (self.flows, group.flows());
        self.flows = FlowHealth {
            blocked_jobs: sum.blocked_jobs + flows.blocked_jobs,
            failing_searches: sum.failing_searches + flows.failing_searches,
            oldest_waiting_s: sum.oldest_waiting_s.max(flows.oldest_waiting_s),
            stuck: sum.stuck + flows.stuck,
        };
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::metrics::text;

    fn health(stop: &Arc<AtomicBool>, bytes: u64, log: LogHealth) -> Arc<Health> {
        let health = Health::new("commit".to_owned(), "epoll", Arc::clone(stop));
        let usage = UsageHealth {
            bytes,
            ..UsageHealth::default()
        };
        health.note_usage(0, usage);
        health.note_log(0, log);
        health
    }

    fn front() -> Arc<Health> {
        let front = health(&Arc::default(), 0, LogHealth::default());
        front.note_standby();
        front
    }

    fn series(front: &Arc<Health>, name: &str) -> Vec<String> {
        let text = text(front).unwrap();
        let lines = text.lines().filter(|line| line.starts_with(name));
        lines.map(str::to_owned).collect()
    }

    #[test]
    fn each_series_covers_all_groups_and_not_the_front() {
        let front = front();
        assert!(series(&front, "filegrid_log_lag").is_empty());
        for (id, bytes, lag_ms) in [(1, 100, 70_000), (2, 20, 5)] {
            let log = LogHealth {
                lag_ms,
                ..LogHealth::default()
            };
            front.add_group(id, &health(&Arc::default(), bytes, log));
        }
        assert_eq!(
            series(&front, "filegrid_stored_bytes"),
            ["filegrid_stored_bytes 120"]
        );
        let lag = series(&front, "filegrid_log_lag");
        assert_eq!(lag, ["filegrid_log_lag_milliseconds{log=\"0\"} 70000"]);
        assert_eq!(front.alarms().len(), 1);
        assert_eq!(front.served()[&2].alarms(), front.alarms());
        front.remove_group(1);
        assert_eq!(
            series(&front, "filegrid_stored_bytes"),
            ["filegrid_stored_bytes 20"]
        );
        assert!(front.alarms().is_empty());
    }

    #[test]
    fn a_group_that_stops_leaves_the_process_ready() {
        let (front, stop) = (front(), Arc::<AtomicBool>::default());
        let log = LogHealth {
            full: true,
            ..LogHealth::default()
        };
        front.add_group(1, &health(&stop, 0, log));
        assert_eq!(front.reasons().len(), 1);
        stop.store(true, Ordering::Release);
        assert!(front.reasons().is_empty());
    }
}
