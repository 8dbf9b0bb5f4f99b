//! Metrics in the OpenMetrics text format, which Prometheus reads.

use std::fmt;

use filegrid_common::expiry;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::histogram::Collected;
use super::{
    ALL, ClientProtocol, Counter, Counters, DeliveryOutcome, Health, LogHealth, LoginOutcome, MirrorHealth,
    MirrorOutcome, UsageHealth, ViaCounters, WebhookHealth, total,
};

/// Content type of [`text`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Returns all metrics of the node as text.
///
/// # Errors
///
/// Never fails in practice, as writing text to memory cannot fail.
pub fn text(health: &Health) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("filegrid");
    registry.register_collector(Box::new(Snapshot::of(health)));
    let mut out = String::new();
    prometheus_client::encoding::text::encode(&mut out, &registry)?;
    Ok(out)
}

/// Metric with its name, help text, unit and a function that returns its value.
struct Described<T>(&'static str, &'static str, Option<Unit>, fn(&T) -> u64);

/// State of the node when the metrics are requested.
#[derive(Debug)]
struct Snapshot {
    durability: String,
    driver: &'static str,
    free_bytes: u64,
    is_ready: bool,
    is_low_on_space: bool,
    logs: Vec<(String, LogHealth)>,
    webhooks: WebhookHealth,
    mirrors: MirrorHealth,
    usage: UsageHealth,
}

impl Snapshot {
    fn of(health: &Health) -> Self {
        Self {
            durability: health.durability().to_owned(),
            driver: health.driver(),
            free_bytes: health.free_bytes(),
            is_ready: health.reasons().is_empty(),
            is_low_on_space: health.is_low_on_space(),
            logs: health
                .logs()
                .into_iter()
                .map(|(log, health)| (log.to_string(), health))
                .collect(),
            webhooks: health.webhooks(),
            mirrors: health.mirrors(),
            usage: health.usage(),
        }
    }

    fn logs(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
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
            for (log, health) in &self.logs {
                let labels = [("log", log.as_str())];
                gauge(of(health), metric.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn node(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        for (name, help, label) in [
            (
                "build_info",
                "Version of the node",
                ("version", env!("CARGO_PKG_VERSION")),
            ),
            (
                "durability_info",
                "Guarantee of a success reply: commit survives a power cut, relaxed only the end of the process",
                ("durability", self.durability.as_str()),
            ),
            (
                "runtime_info",
                "Kernel interface of the shards: io_uring, or the slower epoll where io_uring is forbidden",
                ("driver", self.driver),
            ),
        ] {
            let mut metric = to.encode_descriptor(name, help, None, MetricType::Gauge)?;
            gauge(1, metric.encode_family(&[label])?)?;
        }
        for (name, help, unit, value) in [
            ("disk_free", "Free disk space", Some(Unit::Bytes), self.free_bytes),
            (
                "disk_low",
                "1 while uploads are refused for lack of space",
                None,
                u64::from(self.is_low_on_space),
            ),
            (
                "ready",
                "1 while /readyz reports that the node is ready",
                None,
                u64::from(self.is_ready),
            ),
            (
                "webhook_lag_events",
                "Events that the webhook with the greatest lag has not reached",
                None,
                self.webhooks.lag_events,
            ),
            (
                "webhook_lag_milliseconds",
                "Age of the oldest event that the receiver of a webhook has not accepted",
                None,
                self.webhooks.lag_ms,
            ),
        ] {
            gauge(
                value,
                to.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?,
            )?;
        }
        Ok(())
    }

    fn usage(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges: [Described<UsageHealth>; 5] = [
            Described(
                "stored",
                "Bytes of files that all associations store, without archived ones",
                Some(Unit::Bytes),
                |usage| usage.bytes,
            ),
            Described(
                "stored_files",
                "Files and directories that all associations store",
                None,
                |usage| usage.files,
            ),
            Described(
                "archived",
                "Bytes of files whose content is at storage targets",
                Some(Unit::Bytes),
                |usage| usage.archived_bytes,
            ),
            Described(
                "bin",
                "Bytes of deleted and replaced files that can be restored",
                Some(Unit::Bytes),
                |usage| usage.bin_bytes,
            ),
            Described(
                "unfinished_uploads",
                "Bytes of uploads that clients can continue",
                Some(Unit::Bytes),
                |usage| usage.upload_bytes,
            ),
        ];
        for Described(name, help, unit, of) in gauges {
            let metric = to.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
            gauge(of(&self.usage), metric)?;
        }
        Ok(())
    }

    fn mirrors(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let gauges: [Described<MirrorHealth>; 5] = [
            Described(
                "mirror_lag_milliseconds",
                "Age of the oldest change that the target of a mirror lacks",
                None,
                |mirrors| mirrors.lag_ms,
            ),
            Described(
                "mirror_missing_objects",
                "Files whose objects are missing or outdated",
                None,
                |mirrors| mirrors.missing,
            ),
            Described(
                "mirror_held_deletes",
                "Deletes of mirrors that wait until a user confirms them",
                None,
                |mirrors| mirrors.held_deletes,
            ),
            Described(
                "mirror_conflicts",
                "Objects that mirrors leave as they are until a user decides",
                None,
                |mirrors| mirrors.conflicts,
            ),
            Described("mirrors_failing", "Mirrors whose target fails", None, |mirrors| {
                mirrors.failing
            }),
        ];
        for Described(name, help, unit, of) in gauges {
            let metric = to.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
            gauge(of(&self.mirrors), metric)?;
        }
        Ok(())
    }
}

impl Collector for Snapshot {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        by_protocol(&mut to)?;
        by_outcome(&mut to)?;
        totals(&mut to)?;
        log_writes(&mut to)?;
        self.logs(&mut to)?;
        self.usage(&mut to)?;
        self.mirrors(&mut to)?;
        expiry::encode(&mut to)?;
        self.node(&mut to)
    }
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
            count(value, metric.encode_family(&[("protocol", label)])?)?;
        }
    }
    let help = "Open connections, by the protocol of their listener";
    let mut metric = to.encode_descriptor("connections_open", help, None, MetricType::Gauge)?;
    for (via, label) in ClientProtocol::ALL {
        // A connection may be opened on one thread and closed on another.
        let opened = total(|counters| counters.via(via).opened.get());
        let closed = total(|counters| counters.via(via).closed.get());
        gauge(
            opened.saturating_sub(closed),
            metric.encode_family(&[("protocol", label)])?,
        )?;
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
            count(value, metric.encode_family(&labels)?)?;
        }
    }
    let help = "Logins; blocked ones were refused without a check after too many failures";
    let mut metric = to.encode_descriptor("logins", help, None, MetricType::Counter)?;
    for (via, protocol) in ClientProtocol::ALL {
        for (at, (_, outcome)) in LoginOutcome::ALL.into_iter().enumerate() {
            let value = total(|counters| counters.via(via).logins.get(at).map_or(0, Counter::get));
            let labels = [("protocol", protocol), ("outcome", outcome)];
            count(value, metric.encode_family(&labels)?)?;
        }
    }
    let help = "Requests to webhooks; after a retried one another follows";
    let mut metric = to.encode_descriptor("webhook_deliveries", help, None, MetricType::Counter)?;
    for (at, (_, outcome)) in DeliveryOutcome::ALL.into_iter().enumerate() {
        let value = total(|counters| counters.deliveries.get(at).map_or(0, Counter::get));
        count(value, metric.encode_family(&[("outcome", outcome)])?)?;
    }
    let help = "Files that mirrors have worked on; after a failure the mirror tries again";
    let mut metric = to.encode_descriptor("mirror_objects", help, None, MetricType::Counter)?;
    for (at, (_, outcome)) in MirrorOutcome::ALL.into_iter().enumerate() {
        let value = total(|counters| counters.mirrored.get(at).map_or(0, Counter::get));
        count(value, metric.encode_family(&[("outcome", outcome)])?)?;
    }
    Ok(())
}

fn totals(to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let counters: [Described<Counters>; 14] = [
        Described(
            "payload_copied",
            "File bytes copied on their way to the disk",
            Some(Unit::Bytes),
            |all| all.payload_copied.get(),
        ),
        Described(
            "scrubbed",
            "Bytes that the scrub has read",
            Some(Unit::Bytes),
            |all| all.scrubbed.get(),
        ),
        Described(
            "blobs_damaged",
            "Large blobs that did not match their checksums",
            None,
            |all| all.blobs_damaged.get(),
        ),
        Described(
            "objects_damaged",
            "Verifications of objects at storage targets that found a wrong size or checksum",
            None,
            |all| all.objects_damaged.get(),
        ),
        Described(
            "blobs_quarantined",
            "Blob files without a row that were moved to quarantine",
            None,
            |all| all.blobs_quarantined.get(),
        ),
        Described(
            "entries_lost",
            "Files and directories that the metadata cluster has and this node has lost",
            None,
            |all| all.entries_lost.get(),
        ),
        Described("tls_handshakes", "Successful TLS handshakes", None, |all| {
            all.handshakes.get()
        }),
        Described("tls_handshakes_failed", "Failed TLS handshakes", None, |all| {
            all.handshakes_failed.get()
        }),
        Described(
            "log_written",
            "Bytes written to the logs",
            Some(Unit::Bytes),
            |all| all.log_bytes.get(),
        ),
        Described(
            "uploads_refused_for_space",
            "Uploads refused for lack of disk space",
            None,
            |all| all.refused_for_space.get(),
        ),
        Described(
            "uploads_refused_for_quota",
            "Uploads and other changes refused because they would exceed a quota",
            None,
            |all| all.refused_for_quota.get(),
        ),
        Described(
            "log_lines_dropped",
            "Access-log lines dropped because the output was too slow",
            None,
            |all| all.log_lines_dropped.get(),
        ),
        Described("events", "Events of committed changes", None, |all| {
            all.events.get()
        }),
        Described(
            "mirror_uploaded",
            "File bytes that mirrors have uploaded",
            Some(Unit::Bytes),
            |all| all.mirrored_bytes.get(),
        ),
    ];
    for Described(name, help, unit, of) in counters {
        count(
            total(of),
            to.encode_descriptor(name, help, unit.as_ref(), MetricType::Counter)?,
        )?;
    }
    Ok(())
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

fn count(value: u64, to: MetricEncoder<'_>) -> fmt::Result {
    ConstCounter::new(value).encode(to)
}

fn gauge(value: u64, to: MetricEncoder<'_>) -> fmt::Result {
    ConstGauge::new(value).encode(to)
}
