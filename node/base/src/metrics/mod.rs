//! Counters and health of the node.
//!
//! Each thread has its own counters, so that counting needs no synchronisation; [`total`] adds them up. The
//! counts of a thread remain when it ends.

mod alarms;
mod disk_split;
mod health;
mod histogram;
mod node_report;
mod openmetrics;
mod remedies;
mod replica_fault;
mod samples;
mod totals;

use std::sync::atomic::{AtomicU64, Ordering};

use filegrid_tree::Protocol;
use parking_lot::Mutex;

use crate::clock;

pub use self::alarms::Alarm;
pub use self::disk_split::DiskCensus;
pub use self::health::{
    ClusterHealth, FlowHealth, GroupHealth, Health, LogHealth, MirrorHealth, NO_RELAY, Outage, Shortage,
    UsageHealth, WebhookHealth,
};
pub use self::histogram::Histogram;
pub use self::node_report::NodeReport;
pub use self::openmetrics::{CONTENT_TYPE, text};
pub use self::replica_fault::{RaisedFault, ReplicaFault};
pub use self::totals::{BackupHealth, JobCounts};

/// Monotonic counter with a single writing thread.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the counter.
    pub fn add(&self, more: u64) {
        // No other thread writes, so the addition need not be atomic.
        let now = self.0.load(Ordering::Relaxed);
        self.0.store(now.wrapping_add(more), Ordering::Relaxed);
    }

    /// Returns the current value.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Protocol by which a client has connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientProtocol {
    /// HTTP.
    Http,
    /// HTTP over TLS.
    Https,
    /// FTP without TLS.
    Ftp,
    /// FTP over TLS.
    Ftps,
    /// SFTP.
    Sftp,
    /// SCP.
    Scp,
    /// WebDAV, with or without TLS.
    WebDav,
}

impl ClientProtocol {
    /// All protocols with their labels in metrics.
    pub const ALL: [(Self, &'static str); 7] = [
        (Self::Http, "http"),
        (Self::Https, "https"),
        (Self::Ftp, "ftp"),
        (Self::Ftps, "ftps"),
        (Self::Sftp, "sftp"),
        (Self::Scp, "scp"),
        (Self::WebDav, "webdav"),
    ];

    /// Returns the name of the protocol for people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTP",
            Self::Https => "HTTPS",
            Self::Ftp => "FTP",
            Self::Ftps => "FTPS",
            Self::Sftp => "SFTP",
            Self::Scp => "SCP",
            Self::WebDav => "WEBDAV",
        }
    }
}

impl From<Protocol> for ClientProtocol {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Api | Protocol::Web => Self::Http,
            Protocol::Ftp => Self::Ftp,
            Protocol::Ftps => Self::Ftps,
            Protocol::Sftp => Self::Sftp,
            Protocol::Scp => Self::Scp,
            Protocol::WebDav => Self::WebDav,
        }
    }
}

/// Outcome of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoginOutcome {
    /// The login succeeded.
    Accepted,
    /// The name or secret is wrong.
    Failed,
    /// Refused without a check, after too many failures.
    Blocked,
}

impl LoginOutcome {
    /// All outcomes in the order of their declaration, with their labels in metrics.
    pub(crate) const ALL: [(Self, &'static str); 3] = [
        (Self::Accepted, "accepted"),
        (Self::Failed, "failed"),
        (Self::Blocked, "blocked"),
    ];

    /// Returns the outcome of a login with or without an error, or `None` if it was not decided.
    pub(crate) fn of(error: Option<&crate::error::Error>) -> Option<Self> {
        match error {
            None => Some(Self::Accepted),
            Some(crate::error::Error::Unauthorized(_)) => Some(Self::Failed),
            Some(crate::error::Error::TooManyRequests { .. }) => Some(Self::Blocked),
            Some(_) => None,
        }
    }
}

/// Outcome of an attempt to deliver an event to a webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryOutcome {
    /// The receiver has accepted the event.
    Delivered,
    /// The attempt has failed, and another one follows.
    Retried,
    /// The last attempt has failed.
    Failed,
}

impl DeliveryOutcome {
    /// All outcomes in the order of their declaration, with their labels in metrics.
    pub const ALL: [(Self, &'static str); 3] = [
        (Self::Delivered, "delivered"),
        (Self::Retried, "retried"),
        (Self::Failed, "failed"),
    ];
}

/// Outcome of the requests of a mirror for one file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorOutcome {
    /// The file was uploaded.
    Uploaded,
    /// The target has copied or moved the object of a moved file.
    Copied,
    /// The object was deleted.
    Deleted,
    /// The requests have failed, and are repeated later.
    Failed,
}

impl MirrorOutcome {
    /// All outcomes in the order of their declaration, with their labels in metrics.
    pub const ALL: [(Self, &'static str); 4] = [
        (Self::Uploaded, "uploaded"),
        (Self::Copied, "copied"),
        (Self::Deleted, "deleted"),
        (Self::Failed, "failed"),
    ];
}

/// Counters of one protocol.
#[derive(Debug, Default)]
pub struct ViaCounters {
    /// Number of connections and sessions that were opened.
    pub opened: Counter,
    /// Number of connections and sessions that were closed.
    pub closed: Counter,
    /// Number of file bytes received.
    pub received: Counter,
    /// Number of file bytes sent.
    pub sent: Counter,
    /// Number of acknowledged changes.
    pub changes: Counter,
    /// Number of requests and sessions that were relayed to the home node.
    pub relayed: Counter,
    /// Number of replies, by the first digit of their code.
    pub answers: [Counter; 6],
    /// Number of logins, in the order of [`LoginOutcome::ALL`].
    pub logins: [Counter; 3],
}

/// Time without refused uploads after which the next one is logged again, in seconds.
const REFUSALS_PAUSE_S: u64 = 600;

/// Counts an upload that is refused for lack of disk space. Logs a warning when such refusals begin.
pub(crate) fn note_refusal_for_space() {
    static LAST_S: AtomicU64 = AtomicU64::new(0);
    mine().refused_for_space.add(1);
    let now_s = clock::now_s();
    if LAST_S.swap(now_s, Ordering::Relaxed) + REFUSALS_PAUSE_S < now_s {
        tracing::warn!("refusing uploads that would leave less than low_water_mib of free disk space");
    }
}

/// Counters of one thread.
#[derive(Debug, Default)]
pub struct Counters {
    /// Counters of each protocol, in the order of [`ClientProtocol::ALL`].
    pub via: [ViaCounters; 7],
    /// Number of file bytes that were copied on their way to the disk.
    pub payload_copied: Counter,
    /// Bytes of the buffers of transfers.
    ///
    /// A buffer is subtracted by a wrapping addition, perhaps on another thread.
    pub buffer_bytes: Counter,
    /// Number of bytes that the scrub has read.
    pub scrubbed: Counter,
    /// Number of large blobs that did not match their checksums.
    pub blobs_damaged: Counter,
    /// Number of damaged blobs that were fetched from another replica.
    pub blobs_repaired: Counter,
    /// Number of times that a replica of this node has taken the place of a silent primary.
    pub failovers: Counter,
    /// Number of backups that a primary of this node has lost.
    pub replicas_removed: Counter,
    /// Blobs and rows of backups that were damaged.
    pub replica_conflicts: Counter,
    /// Number of times that an object at a storage target had a wrong size or checksum.
    pub objects_damaged: Counter,
    /// Number of events that histories have dropped before their time, to stay within their size.
    pub history_dropped: Counter,
    /// Number of FTP uploads not published because their client closed both connections at once.
    pub uploads_unconfirmed: Counter,
    /// Number of deadlines that expectations have missed.
    pub expectations_missed: Counter,
    /// Number of jobs of flows whose results are stored or delivered.
    pub flow_jobs_succeeded: Counter,
    /// Number of such jobs that have failed for good.
    pub flow_jobs_failed: Counter,
    /// Number of such jobs that have become uncertain.
    pub flow_jobs_uncertain: Counter,
    /// Number of large blobs without a row that were moved to quarantine.
    pub blobs_quarantined: Counter,
    /// Number of files and directories that this node has lost.
    pub entries_lost: Counter,
    /// Number of successful TLS handshakes.
    pub handshakes: Counter,
    /// Number of failed TLS handshakes.
    pub handshakes_failed: Counter,
    /// Number of uploads that were refused for lack of disk space.
    pub refused_for_space: Counter,
    /// Number of changes that were refused because they would exceed a quota.
    pub refused_for_quota: Counter,
    /// Number of access-log lines that were dropped because the output was too slow.
    pub log_lines_dropped: Counter,
    /// Durations of log writes.
    pub log_writes: Histogram,
    /// Number of bytes written to the logs.
    pub log_bytes: Counter,
    /// Number of events of committed changes.
    pub events: Counter,
    /// Number of requests to webhooks, in the order of [`DeliveryOutcome::ALL`].
    pub deliveries: [Counter; 3],
    /// Number of files that mirrors have worked on, in the order of [`MirrorOutcome::ALL`].
    pub mirrored: [Counter; 4],
    /// Number of bytes that mirrors have uploaded.
    pub mirrored_bytes: Counter,
}

impl Counters {
    /// Returns the counters of a protocol.
    #[must_use]
    pub fn via(&self, via: ClientProtocol) -> &ViaCounters {
        let [http, https, ftp, ftps, sftp, scp, webdav] = &self.via;
        match via {
            ClientProtocol::Http => http,
            ClientProtocol::Https => https,
            ClientProtocol::Ftp => ftp,
            ClientProtocol::Ftps => ftps,
            ClientProtocol::Sftp => sftp,
            ClientProtocol::Scp => scp,
            ClientProtocol::WebDav => webdav,
        }
    }
}

static ALL: Mutex<Vec<&'static Counters>> = Mutex::new(Vec::new());

thread_local! {
    static MINE: &'static Counters = {
        // There are few threads, and their counts must outlive them.
        let mine: &'static Counters = Box::leak(Box::default());
        ALL.lock().push(mine);
        mine
    };
}

/// Returns the counters of the current thread.
#[must_use]
pub fn mine() -> &'static Counters {
    MINE.with(|mine| *mine)
}

/// Returns the sum of a counter over all threads.
pub(crate) fn total(of: impl Fn(&Counters) -> u64) -> u64 {
    let all = ALL.lock();
    all.iter().fold(0, |sum, counters| sum.wrapping_add(of(counters)))
}

/// Returns the sum of a counter over all protocols and threads.
pub fn total_via(of: impl Fn(&ViaCounters) -> u64) -> u64 {
    total(|counters| counters.via.iter().map(&of).fold(0, u64::wrapping_add))
}

/// Counts a reply by its three-digit code.
pub fn answered(via: ClientProtocol, code: u16) {
    count_at(&mine().via(via).answers, usize::from(code / 100));
}

/// Counts one in the counter with an index, if there is one.
fn count_at(counters: &[Counter], index: usize) {
    if let Some(counter) = counters.get(index) {
        counter.add(1);
    }
}

/// Counts a login by its result.
pub fn logged_in(via: ClientProtocol, error: Option<&crate::error::Error>) {
    if let Some(outcome) = LoginOutcome::of(error) {
        count_at(&mine().via(via).logins, outcome as usize);
    }
}

/// Counts an attempt to deliver an event to a webhook.
pub fn note_delivery(outcome: DeliveryOutcome) {
    count_at(&mine().deliveries, outcome as usize);
}

/// Counts the requests of a mirror for one file, which has uploaded some bytes.
pub fn note_mirrored(outcome: MirrorOutcome, bytes: u64) {
    count_at(&mine().mirrored, outcome as usize);
    mine().mirrored_bytes.add(bytes);
}

/// Entry for an open connection, which may be dropped on another thread.
pub struct Open(ClientProtocol);

impl Open {
    /// Counts a new connection.
    #[must_use]
    pub fn new(via: ClientProtocol) -> Self {
        mine().via(via).opened.add(1);
        Self(via)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        mine().via(self.0).closed.add(1);
    }
}
