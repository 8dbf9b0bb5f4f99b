//! Metrics in the OpenMetrics text format, which Prometheus reads.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use filegrid_common::expiry;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::disk_split::DiskSplit;
use super::histogram::Collected;
use super::totals::Totals;
use super::{
    ALL, BackupHealth, ClientProtocol, Counter, Counters, DeliveryOutcome, FlowHealth, GroupHealth, Health,
    LogHealth, LoginOutcome, MirrorHealth, MirrorOutcome, ReplicaFault, UsageHealth, ViaCounters, total,
};

/// Content type of [`text`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Faults with the name and the help text of the gauge that counts them.
const FAULT_GAUGES: [(ReplicaFault, &str, &str); 5] = [
    (
        ReplicaFault::SettingsDiffer,
        "replica_settings_differ",
        "Replicas on this node whose primary has other settings or host keys",
    ),
    (
        ReplicaFault::HasNewerChanges,
        "replicas_newer",
        "Replicas on this node that keep confirmed changes which their primary lacks",
    ),
    (
        ReplicaFault::SickDisk,
        "replica_disks_failing",
        "Replicas on this node whose disk does not work, or has just made them give way",
    ),
    (
        ReplicaFault::MissingFiles,
        "replicas_missing_files",
        "Groups that this node serves although it lacks some of their large files",
    ),
    (
        ReplicaFault::OlderRegistry,
        "registry_rolled_back",
        "1 while removals wait because the registry has gone back in time",
    ),
];

/// Returns all metrics of the node as text.
///
/// # Errors
///
/// Never fails in practice, as writing text to memory cannot fail.
pub fn text(health: &Arc<Health>) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("filegrid");
    registry.register_collector(Box::new(NodeCollector(Arc::clone(health))));
    let mut out = String::new();
    prometheus_client::encoding::text::encode(&mut out, &registry)?;
    Ok(out)
}

/// Metric with its name, help text, unit and a function that returns its value.
struct Described<T>(&'static str, &'static str, Option<Unit>, fn(&T) -> u64);

/// Unit of sizes.
const BYTES: Option<&Unit> = Some(&Unit::Bytes);

/// Reads the metrics of the node when they are requested.
#[derive(Debug)]
struct NodeCollector(Arc<Health>);

impl Collector for NodeCollector {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        by_protocol(&mut to)?;
        by_outcome(&mut to)?;
        totals(&mut to)?;
        log_writes(&mut to)?;
        let sums = self.0.totals();
        logs(&mut to, &sums.logs)?;
        groups(&mut to, &self.0.groups())?;
        usage(&mut to, &sums.usage)?;
        mirrors(&mut to, &sums.mirrors)?;
        flows(&mut to, &sums.flows)?;
        backups(&mut to, &sums.backups)?;
        let help = "Webhooks, flows and other jobs that do nothing although no user has disabled them";
        gauge(&mut to, "jobs_stopped", help, None, sums.jobs.stopped)?;
        let help = "Webhooks, flows and other jobs that have been failing, or waiting for a person, for long";
        gauge(&mut to, "jobs_stuck", help, None, sums.jobs.stuck)?;
        expiry::encode(&mut to)?;
        node(&mut to, &self.0, &sums)
    }
}

fn logs(to: &mut DescriptorEncoder<'_>, logs: &BTreeMap<u8, LogHealth>) -> fmt::Result {
    let gauges: [Described<LogHealth>; 3] = [
        Described(
            "log_unshipped",
            "Bytes that a log keeps until the metadata cluster has them",
            Some(Unit::Bytes),
            |log| log.unshipped_bytes,
        ),
        Described(
            "log_unshipped_changes",
            "Changes that the metadata cluster lacks",
            None,
            |log| log.unshipped_changes,
        ),
        Described(
            "log_lag_milliseconds",
            "Time since the metadata cluster had all changes",
            None,
            |log| log.lag_ms,
        ),
    ];
    for Described(name, help, unit, of) in gauges {
        let mut metric = to.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
        for (log, health) in logs {
            let labels = [("log", log.to_string())];
            ConstGauge::new(of(health)).encode(metric.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn groups(to: &mut DescriptorEncoder<'_>, groups: &[GroupHealth]) -> fmt::Result {
    let gauges: [Described<GroupHealth>; 6] = [
        Described(
            "group_in_sync_replicas",
            "Running replicas of a group that have every confirmed change",
            None,
            |group| group.in_sync,
        ),
        Described(
            "group_wanted_replicas",
            "Replicas that a group should have",
            None,
            |group| group.wanted,
        ),
        Described(
            "group_reduced",
            "1 if a group keeps fewer replicas than the setting of the cluster",
            None,
            |group| group.is_reduced.into(),
        ),
        Described(
            "group_has_primary",
            "1 while a primary serves a group",
            None,
            |group| group.has_primary.into(),
        ),
        Described(
            "group_served",
            "1 while the primary of a group runs on this node",
            None,
            |group| group.is_served.into(),
        ),
        Described(
            "group_shares_zone",
            "1 if replicas of a group share a zone or a machine, although they could be apart",
            None,
            |group| group.shares_zone.into(),
        ),
    ];
    for Described(name, help, unit, of) in gauges {
        let mut metric = to.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
        for group in groups {
            let labels = [("group", format!("{:016x}", group.id))];
            ConstGauge::new(of(group)).encode(metric.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn node(to: &mut DescriptorEncoder<'_>, health: &Health, sums: &Totals) -> fmt::Result {
    for (name, help, label) in [
        (
            "build_info",
            "Version of the node",
            ("version", env!("CARGO_PKG_VERSION")),
        ),
        (
            "durability_info",
            "Guarantee of a success reply: commit survives a power cut, relaxed only the end of the process",
            ("durability", health.durability()),
        ),
        (
            "runtime_info",
            "Kernel interface of the shards: io_uring, or the slower epoll where io_uring is forbidden",
            ("driver", health.driver()),
        ),
    ] {
        let mut metric = to.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(1_u64).encode(metric.encode_family(&[label])?)?;
    }
    let webhooks = sums.webhooks;
    let help = "Memory of the buffers through which uploads and downloads pass";
    // The sum is negative for a moment if a buffer has moved between threads.
    let buffer_bytes = total(|all| all.buffer_bytes.get()).cast_signed().max(0);
    gauge(to, "transfer_buffers", help, BYTES, buffer_bytes.cast_unsigned())?;
    let help = "Free disk space";
    gauge(to, "disk_free", help, BYTES, health.free_bytes())?;
    let help = "1 while uploads are refused for lack of space";
    gauge(to, "disk_low", help, None, sums.shortage.is_some().into())?;
    let mut metric =
        to.encode_descriptor("disk_used", "Disk space by its owner", BYTES, MetricType::Gauge)?;
    for (owner, bytes) in health.disk_split().iter().flat_map(DiskSplit::by_owner) {
        ConstGauge::new(bytes).encode(metric.encode_family(&[("owner", owner)])?)?;
    }
    let help = "Age of the oldest unfinished write of a log";
    gauge(
        to,
        "log_write_age",
        help,
        Some(&Unit::Seconds),
        sums.write_age_ms / 1000,
    )?;
    let help = "1 while the wall clock is not trusted for removals by age";
    gauge(
        to,
        "clock_doubted",
        help,
        None,
        crate::trusted_clock::doubt().is_some().into(),
    )?;
    let help = "1 while /readyz reports that the node is ready";
    gauge(to, "ready", help, None, health.reasons().is_empty().into())?;
    let help = "1 if the operator has removed this node from its cluster";
    gauge(to, "node_removed", help, None, health.is_removed().into())?;
    let help = "Events that the webhook with the greatest lag has not reached";
    gauge(to, "webhook_lag_events", help, None, webhooks.lag_events)?;
    let help = "Age of the oldest event that the receiver of a webhook has not accepted";
    gauge(to, "webhook_lag_milliseconds", help, None, webhooks.lag_ms)
}

fn usage(to: &mut DescriptorEncoder<'_>, usage: &UsageHealth) -> fmt::Result {
    let help = "Bytes of files that all associations store, without archived and evicted ones";
    gauge(to, "stored", help, BYTES, usage.bytes)?;
    let help = "Files and directories that all associations store";
    gauge(to, "stored_files", help, None, usage.files)?;
    let help = "Bytes of files whose content is at storage targets";
    gauge(to, "archived", help, BYTES, usage.archived_bytes)?;
    let help = "Bytes of files that are only in the buckets of bucket mirrors";
    gauge(to, "evicted", help, BYTES, usage.evicted_bytes)?;
    let help = "Bytes of deleted and replaced files that can be restored";
    gauge(to, "bin", help, BYTES, usage.bin_bytes)?;
    let help = "Bytes of uploads that clients can continue";
    gauge(to, "unfinished_uploads", help, BYTES, usage.upload_bytes)
}

fn backups(to: &mut DescriptorEncoder<'_>, backups: &BackupHealth) -> fmt::Result {
    let help = "Time of the last backup at a storage target, or 0";
    let seconds = backups.last_backup_ms.unwrap_or(0).unsigned_abs() / 1000;
    gauge(to, "backup_timestamp", help, Some(&Unit::Seconds), seconds)?;
    let help = "1 while a backup is overdue";
    gauge(to, "backup_stale", help, None, backups.is_stale.into())?;
    let help = "Associations that a restore would not bring back";
    gauge(to, "unprotected_associations", help, None, backups.unprotected)?;
    let help = "1 while a restored server has claimed the buckets of this installation";
    gauge(to, "superseded", help, None, backups.is_superseded.into())
}

fn flows(to: &mut DescriptorEncoder<'_>, flows: &FlowHealth) -> fmt::Result {
    let help = "Jobs of flows that are failed or uncertain, and wait for a person";
    gauge(to, "flow_jobs_blocked", help, None, flows.blocked_jobs)?;
    let help = "Flows whose last search for files has failed";
    gauge(to, "flow_searches_failing", help, None, flows.failing_searches)?;
    let help = "Time for which the oldest waiting job of a flow has waited";
    gauge(
        to,
        "flow_oldest_waiting",
        help,
        Some(&Unit::Seconds),
        flows.oldest_waiting_s,
    )?;
    let help = "Flows that have made no progress for their alertAfterSeconds";
    gauge(to, "flows_stuck", help, None, flows.stuck)
}

fn mirrors(to: &mut DescriptorEncoder<'_>, mirrors: &MirrorHealth) -> fmt::Result {
    let help = "Age of the oldest change that the target of a mirror lacks";
    gauge(to, "mirror_lag_milliseconds", help, None, mirrors.lag_ms)?;
    let help = "Files whose objects are missing or outdated";
    gauge(to, "mirror_missing_objects", help, None, mirrors.missing)?;
    let help = "Deletes of mirrors that wait until a user confirms them";
    gauge(to, "mirror_held_deletes", help, None, mirrors.held_deletes)?;
    let help = "Objects that mirrors leave as they are until a user decides";
    gauge(to, "mirror_conflicts", help, None, mirrors.conflicts)?;
    let help = "Bytes that bucket mirrors have yet to send";
    gauge(to, "mirror_unsent", help, BYTES, mirrors.unsent_bytes)?;
    let help = "Age of the oldest change of a bucket mirror that has unsent bytes";
    gauge(
        to,
        "mirror_unsent_age_milliseconds",
        help,
        None,
        mirrors.unsent_age_ms,
    )?;
    let help = "Bytes on the disk that the buckets of bucket mirrors have too";
    gauge(to, "mirror_cached", help, BYTES, mirrors.cached_bytes)?;
    let help = "Files whose only content has vanished from a bucket";
    gauge(to, "mirror_lost_files", help, None, mirrors.lost_files)?;
    let help = "Mirrors whose target fails";
    gauge(to, "mirrors_failing", help, None, mirrors.failing)
}

/// Encodes the metrics of each protocol.
fn by_protocol(to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let counters: [Described<ViaCounters>; 5] = [
        Described("connections", "Connections opened", None, |via| via.opened.get()),
        Described(
            "payload_received",
            "File bytes received",
            Some(Unit::Bytes),
            |via| via.received.get(),
        ),
        Described("payload_sent", "File bytes sent", Some(Unit::Bytes), |via| {
            via.sent.get()
        }),
        Described("changes", "Changes acknowledged", None, |via| via.changes.get()),
        Described(
            "relayed_requests",
            "Requests and sessions relayed to the home node",
            None,
            |via| via.relayed.get(),
        ),
    ];
    for Described(name, help, unit, of) in counters {
        let mut metric = to.encode_descriptor(name, help, unit.as_ref(), MetricType::Counter)?;
        for (via, label) in ClientProtocol::ALL {
            let value = total(|counters| of(counters.via(via)));
            ConstCounter::new(value).encode(metric.encode_family(&[("protocol", label)])?)?;
        }
    }
    let help = "Open connections, by the protocol of their listener";
    let mut metric = to.encode_descriptor("connections_open", help, None, MetricType::Gauge)?;
    for (via, label) in ClientProtocol::ALL {
        // A connection may be opened on one thread and closed on another.
        let opened = total(|counters| counters.via(via).opened.get());
        let closed = total(|counters| counters.via(via).closed.get());
        ConstGauge::new(opened.saturating_sub(closed))
            .encode(metric.encode_family(&[("protocol", label)])?)?;
    }
    Ok(())
}

/// Encodes replies by class, and logins and deliveries by outcome.
fn by_outcome(to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "Replies to requests and commands, by the first digit of their code";
    let mut metric = to.encode_descriptor("answers", help, None, MetricType::Counter)?;
    for (via, protocol) in ClientProtocol::ALL {
        for (at, class) in ["0xx", "1xx", "2xx", "3xx", "4xx", "5xx"]
            .into_iter()
            .enumerate()
            .skip(1)
        {
            let value = total(|counters| counters.via(via).answers.get(at).map_or(0, Counter::get));
            let labels = [("protocol", protocol), ("class", class)];
            ConstCounter::new(value).encode(metric.encode_family(&labels)?)?;
        }
    }
    let help = "Logins; blocked ones were refused without a check after too many failures";
    let mut metric = to.encode_descriptor("logins", help, None, MetricType::Counter)?;
    for (via, protocol) in ClientProtocol::ALL {
        for (at, (_, outcome)) in LoginOutcome::ALL.into_iter().enumerate() {
            let value = total(|counters| counters.via(via).logins.get(at).map_or(0, Counter::get));
            let labels = [("protocol", protocol), ("outcome", outcome)];
            ConstCounter::new(value).encode(metric.encode_family(&labels)?)?;
        }
    }
    let help = "Requests to webhooks; after a retried one another follows";
    let mut metric = to.encode_descriptor("webhook_deliveries", help, None, MetricType::Counter)?;
    for (at, (_, outcome)) in DeliveryOutcome::ALL.into_iter().enumerate() {
        let value = total(|counters| counters.deliveries.get(at).map_or(0, Counter::get));
        ConstCounter::new(value).encode(metric.encode_family(&[("outcome", outcome)])?)?;
    }
    let help = "Files that mirrors have worked on; after a failure the mirror tries again";
    let mut metric = to.encode_descriptor("mirror_objects", help, None, MetricType::Counter)?;
    for (at, (_, outcome)) in MirrorOutcome::ALL.into_iter().enumerate() {
        let value = total(|counters| counters.mirrored.get(at).map_or(0, Counter::get));
        ConstCounter::new(value).encode(metric.encode_family(&[("outcome", outcome)])?)?;
    }
    Ok(())
}

fn totals(to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "File bytes copied on their way to the disk";
    counter(to, "payload_copied", help, BYTES, |all| &all.payload_copied)?;
    let help = "Bytes that the scrub has read";
    counter(to, "scrubbed", help, BYTES, |all| &all.scrubbed)?;
    let help = "Stored contents that did not match their checksums";
    counter(to, "blobs_damaged", help, None, |all| &all.blobs_damaged)?;
    let help = "Damaged blobs that were fetched from another replica";
    counter(to, "blobs_repaired", help, None, |all| &all.blobs_repaired)?;
    let help = "Times that a replica of this node has taken the place of a silent primary";
    counter(to, "failovers", help, None, |all| &all.failovers)?;
    let help = "Backups that a primary of this node has lost";
    counter(to, "replicas_removed", help, None, |all| &all.replicas_removed)?;
    let help = "Damaged blobs and differing rows that backups on this node have found";
    counter(to, "replica_conflicts", help, None, |all| &all.replica_conflicts)?;
    for (fault, name, help) in FAULT_GAUGES {
        gauge(to, name, help, None, fault.count())?;
    }
    let help = "Verifications of objects at storage targets that found a wrong size or checksum";
    counter(to, "objects_damaged", help, None, |all| &all.objects_damaged)?;
    let help = "Events that histories have dropped before their time, to stay within historyMaxBytes";
    counter(to, "history_dropped_events", help, None, |all| {
        &all.history_dropped
    })?;
    let help = "FTP uploads that were not published, because their client closed both connections at once";
    counter(to, "uploads_unconfirmed", help, None, |all| {
        &all.uploads_unconfirmed
    })?;
    let help = "Deadlines that expectations have missed";
    counter(to, "expectations_missed", help, None, |all| {
        &all.expectations_missed
    })?;
    let help = "Jobs of flows whose results are stored or delivered";
    counter(to, "flow_jobs_succeeded", help, None, |all| {
        &all.flow_jobs_succeeded
    })?;
    let help = "Jobs of flows that have failed for good";
    counter(to, "flow_jobs_failed", help, None, |all| &all.flow_jobs_failed)?;
    let help = "Jobs of flows whose delivery could not be proved";
    counter(to, "flow_jobs_uncertain", help, None, |all| {
        &all.flow_jobs_uncertain
    })?;
    let help = "Blob files without a row that were moved to quarantine";
    counter(to, "blobs_quarantined", help, None, |all| &all.blobs_quarantined)?;
    let help = "Files and directories that the metadata cluster has and this node has lost";
    counter(to, "entries_lost", help, None, |all| &all.entries_lost)?;
    let help = "Successful TLS handshakes";
    counter(to, "tls_handshakes", help, None, |all| &all.handshakes)?;
    let help = "Failed TLS handshakes";
    counter(to, "tls_handshakes_failed", help, None, |all| {
        &all.handshakes_failed
    })?;
    let help = "Bytes written to the logs";
    counter(to, "log_written", help, BYTES, |all| &all.log_bytes)?;
    let help = "Uploads refused for lack of disk space";
    counter(to, "uploads_refused_for_space", help, None, |all| {
        &all.refused_for_space
    })?;
    let help = "Uploads and other changes refused because they would exceed a quota";
    counter(to, "uploads_refused_for_quota", help, None, |all| {
        &all.refused_for_quota
    })?;
    let help = "Access-log lines dropped because the output was too slow";
    counter(to, "log_lines_dropped", help, None, |all| &all.log_lines_dropped)?;
    let help = "Events of committed changes";
    counter(to, "events", help, None, |all| &all.events)?;
    let help = "File bytes that mirrors have uploaded";
    counter(to, "mirror_uploaded", help, BYTES, |all| &all.mirrored_bytes)
}

fn log_writes(to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut all = Collected::default();
    for counters in ALL.lock().iter() {
        counters.log_writes.collect(&mut all);
    }
    let help = "Duration of log writes, which include the sync unless durability is relaxed";
    let mut metric = to.encode_descriptor("log_write", help, Some(&Unit::Seconds), MetricType::Histogram)?;
    metric.encode_histogram::<NoLabelSet>(all.seconds(), all.count(), &all.buckets(), None)
}

/// Encodes a counter without labels: the sum over all threads.
fn counter(
    to: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    of: fn(&Counters) -> &Counter,
) -> fmt::Result {
    let metric = to.encode_descriptor(name, help, unit, MetricType::Counter)?;
    ConstCounter::new(total(|counters| of(counters).get())).encode(metric)
}

/// Encodes a gauge without labels.
fn gauge(
    to: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    unit: Option<&Unit>,
    value: u64,
) -> fmt::Result {
    ConstGauge::new(value).encode(to.encode_descriptor(name, help, unit, MetricType::Gauge)?)
}
