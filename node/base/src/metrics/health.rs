//! Health of the node, for the readiness check and metrics.
//!
//! Each group that a process serves has a `Health`. The `Health` of the front answers for all of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use parking_lot::Mutex;

use super::samples::Sample;
use super::{BackupHealth, JobCounts};
use crate::limits::WRITE_AGE_MAX_MS;

/// State of a log, updated several times a second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogHealth {
    /// The metadata cluster has never admitted this node, so changes are refused.
    pub closed: bool,
    /// Too many changes are unshipped, so new ones are refused.
    pub full: bool,
    /// The cluster was unreachable for too long, so changes and logins are refused.
    pub cut_off: bool,
    /// Number of bytes that the log keeps for the cluster.
    pub unshipped_bytes: u64,
    /// Number of changes that the cluster lacks.
    pub unshipped_changes: u64,
    /// Time since the cluster had all changes, in milliseconds.
    pub lag_ms: u64,
    /// Age of the oldest unfinished write, in milliseconds.
    pub write_age_ms: u64,
    /// Bytes of its segments that rows refer to.
    pub live_bytes: u64,
    /// Bytes of its segments that wait for records.
    pub spare_bytes: u64,
}

/// Reason why uploads are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// The disk of this node is below its low-water mark.
    Bytes,
    /// It has too few free inodes. Small files need none, and are accepted.
    Inodes,
    /// The disk of this other node is below the mark, and has a backup replica.
    Backup(u64),
}

impl std::fmt::Display for Shortage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bytes => f.write_str("the disk is nearly full"),
            Self::Inodes => f.write_str("the disk has nearly no free inodes"),
            Self::Backup(node) => write!(
                f,
                "the disk of node {node:016x}, which has a backup replica, is nearly full"
            ),
        }
    }
}

/// Reason why a node can serve no group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// The members reply, and no group has a primary that runs.
    NoPrimary,
    /// Neither the members nor a group that can work without them reply.
    CutOff,
}

impl std::fmt::Display for Outage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::NoPrimary => "no group has a running primary",
            Self::CutOff => "the node reaches neither a majority of the members nor a primary that can serve",
        })
    }
}

/// State of the cluster that the registry does not contain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterHealth {
    /// Time of the last reply of the members.
    pub heard: Option<Instant>,
    /// Nodes that are known not to run.
    pub stopped: BTreeSet<u64>,
    /// Groups whose replicas share a zone or a machine, although they could be apart.
    pub sharing: BTreeSet<u64>,
}

/// Replicas of a group, as this node sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupHealth {
    /// ID of the group.
    pub id: u64,
    /// Number of replicas on running nodes that have every confirmed change.
    pub in_sync: u64,
    /// Number of replicas that it should have.
    pub wanted: u64,
    /// True if the operator has made that number lower than the setting of the cluster.
    pub is_reduced: bool,
    /// True if it refuses changes, because fewer replicas are in sync than `min_in_sync`.
    pub is_below_minimum: bool,
    /// True if a primary serves it.
    pub has_primary: bool,
    /// True if that primary runs in this process.
    pub is_served: bool,
    /// True if its replicas share a zone or a machine, although they could be apart.
    pub shares_zone: bool,
}

/// State of all flows that the node runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FlowHealth {
    /// Number of jobs that wait for a person.
    pub blocked_jobs: u64,
    /// Number of flows whose last search for files has failed.
    pub failing_searches: u64,
    /// Seconds for which the oldest waiting job has waited.
    pub oldest_waiting_s: u64,
    /// Number of flows that have made no progress for their `alertAfterSeconds`.
    pub stuck: u64,
}

/// Greatest lag of a webhook, updated every few seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WebhookHealth {
    /// Number of events that the webhook has not reached.
    pub lag_events: u64,
    /// Age of the oldest event that a receiver has not accepted, in milliseconds.
    pub lag_ms: u64,
}

/// State of all mirrors together, updated every few seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MirrorHealth {
    /// Age of the oldest change that a target lacks, in milliseconds.
    pub lag_ms: u64,
    /// Number of files whose objects are missing or outdated.
    pub missing: u64,
    /// Number of deletes that wait for a confirmation.
    pub held_deletes: u64,
    /// Number of objects that stay as they are until a user decides.
    pub conflicts: u64,
    /// Number of mirrors whose target fails.
    pub failing: u64,
    /// Bytes that bucket mirrors have yet to send.
    pub unsent_bytes: u64,
    /// Age of the oldest of them, in milliseconds.
    pub unsent_age_ms: u64,
    /// Bytes on the disk that the buckets have too.
    pub cached_bytes: u64,
    /// Number of files whose only content has vanished from a bucket.
    pub lost_files: u64,
}

impl MirrorHealth {
    /// Age of unsent bytes from which a person should look at their bucket mirror.
    pub const UNSENT_MAX_MS: u64 = 15 * 60_000;
}

/// Usage of all associations of a node, updated every few seconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UsageHealth {
    /// Bytes of files, without archived and evicted ones.
    pub bytes: u64,
    /// Bytes of files that are only in the buckets of bucket mirrors.
    pub evicted_bytes: u64,
    /// Bytes of archived files.
    pub archived_bytes: u64,
    /// Number of files and directories.
    pub files: u64,
    /// Bytes that the bins have on the disk.
    pub bin_bytes: u64,
    /// Bytes of unfinished uploads.
    pub upload_bytes: u64,
}

impl UsageHealth {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            archived_bytes: self.archived_bytes + other.archived_bytes,
            evicted_bytes: self.evicted_bytes.saturating_add(other.evicted_bytes),
            files: self.files + other.files,
            bin_bytes: self.bin_bytes + other.bin_bytes,
            upload_bytes: self.upload_bytes + other.upload_bytes,
        }
    }
}

/// Warning for a node of a cluster without the setting `relay`.
pub const NO_RELAY: &str = "relay is off: clients of other nodes get 503 for files on this node; \
    set relay to an address that other nodes reach";

/// State of the node.
#[derive(Debug)]
pub struct Health {
    durability: String,
    driver: &'static str,
    stopping: Arc<AtomicBool>,
    pub(super) started_ms: i64,
    /// Counters of the last day, one a minute.
    pub(super) samples: Mutex<VecDeque<Sample>>,
    total_bytes: AtomicU64,
    free_bytes: AtomicU64,
    /// Free bytes of the fullest replica.
    writable_bytes: AtomicU64,
    shortage: Mutex<Option<Shortage>>,
    /// The logs are those of the empty store of a front.
    is_standby: AtomicBool,
    low_water_bytes: AtomicU64,
    /// ID by which operators know the process, which is also the ID of the group in `DATA`.
    node: AtomicU64,
    drained: AtomicBool,
    is_removed: AtomicBool,
    /// The backups of the group confirm this primary, or it has none.
    has_lease: AtomicBool,
    /// Groups behind this front, by ID.
    served: Mutex<BTreeMap<u64, Arc<Health>>>,
    /// Front of this group.
    front: OnceLock<Weak<Health>>,
    cluster: Mutex<ClusterHealth>,
    outage: Mutex<Option<Outage>>,
    /// The node belongs to a cluster, and other nodes cannot reach it.
    has_no_relay: AtomicBool,
    logs: Mutex<BTreeMap<u8, LogHealth>>,
    groups: Mutex<Vec<GroupHealth>>,
    webhooks: Mutex<WebhookHealth>,
    mirrors: Mutex<MirrorHealth>,
    flows: Mutex<FlowHealth>,
    jobs: Mutex<JobCounts>,
    pub(super) backups: Mutex<BackupHealth>,
    /// Time at which each present alarm was first seen, in Unix milliseconds.
    pub(super) alarm_times: Mutex<BTreeMap<String, i64>>,
    /// Usage by shard.
    usage: Mutex<BTreeMap<u8, UsageHealth>>,
}

impl Health {
    /// Creates the state of a node that stops when `stopping` is set.
    ///
    /// `durability` is the option of that name, and `driver` names the kernel interface of the shards.
    #[must_use]
    pub fn new(durability: String, driver: &'static str, stopping: Arc<AtomicBool>) -> Arc<Self> {
        Arc::new(Self {
            durability,
            driver,
            stopping,
            started_ms: crate::clock::now_ms(),
            samples: Mutex::default(),
            total_bytes: AtomicU64::new(0),
            free_bytes: AtomicU64::new(0),
            writable_bytes: AtomicU64::new(0),
            shortage: Mutex::default(),
            is_standby: AtomicBool::new(false),
            low_water_bytes: AtomicU64::new(0),
            node: AtomicU64::new(0),
            drained: AtomicBool::new(false),
            is_removed: AtomicBool::new(false),
            has_lease: AtomicBool::new(true),
            served: Mutex::default(),
            front: OnceLock::new(),
            cluster: Mutex::default(),
            outage: Mutex::default(),
            has_no_relay: AtomicBool::new(false),
            logs: Mutex::default(),
            groups: Mutex::default(),
            webhooks: Mutex::default(),
            mirrors: Mutex::default(),
            flows: Mutex::default(),
            jobs: Mutex::default(),
            backups: Mutex::default(),
            alarm_times: Mutex::default(),
            usage: Mutex::default(),
        })
    }

    /// Sets the free bytes of this disk and of the fullest replica, and those that uploads must leave.
    ///
    /// With a `shortage`, uploads are refused.
    pub fn note_space(
        &self,
        (free_bytes, writable_bytes): (u64, u64),
        low_water_bytes: u64,
        shortage: Option<Shortage>,
    ) {
        self.free_bytes.store(free_bytes, Ordering::Relaxed);
        self.writable_bytes.store(writable_bytes, Ordering::Relaxed);
        self.low_water_bytes.store(low_water_bytes, Ordering::Relaxed);
        *self.shortage.lock() = shortage;
    }

    /// Records that this is the front of a process: it has no files, and the groups run behind it.
    pub fn note_standby(&self) {
        self.is_standby.store(true, Ordering::Relaxed);
    }

    /// Returns true for the front of a process.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.is_standby.load(Ordering::Relaxed)
    }

    /// Makes this front answer for a group that has begun to serve.
    pub fn add_group(self: &Arc<Self>, id: u64, group: &Arc<Self>) {
        group.front.get_or_init(|| Arc::downgrade(self));
        self.served.lock().insert(id, Arc::clone(group));
    }

    /// Forgets a group that has stopped.
    pub fn remove_group(&self, id: u64) {
        self.served.lock().remove(&id);
    }

    /// Returns the groups behind this front.
    pub(super) fn served(&self) -> BTreeMap<u64, Arc<Self>> {
        self.served.lock().clone()
    }

    /// Returns the front that answers for this group.
    pub(super) fn front(&self) -> Option<Arc<Self>> {
        self.front.get()?.upgrade()
    }

    /// Returns the group in `DATA`, if it runs behind this front.
    pub(super) fn own_group(&self) -> Option<Arc<Self>> {
        self.served
            .lock()
            .get(&self.node.load(Ordering::Relaxed))
            .cloned()
    }

    /// Sets if the backups of this group confirm its primary. Otherwise it cannot serve.
    pub fn note_lease(&self, has_lease: bool) {
        self.has_lease.store(has_lease, Ordering::Relaxed);
    }

    /// Returns the groups behind this front, each with true if it has its lease.
    #[must_use]
    pub fn leases(&self) -> BTreeMap<u64, bool> {
        let lease = |(id, group): (u64, Arc<Self>)| (id, group.has_lease.load(Ordering::Relaxed));
        self.served().into_iter().map(lease).collect()
    }

    /// Changes what this front knows of the other nodes.
    pub fn update_cluster(&self, change: impl FnOnce(&mut ClusterHealth)) {
        change(&mut self.cluster.lock());
    }

    /// Returns what the process knows of the other nodes.
    #[must_use]
    pub fn cluster(&self) -> ClusterHealth {
        self.front().as_deref().unwrap_or(self).cluster.lock().clone()
    }

    /// Sets the reason why the process can serve no group, if there is one.
    pub fn note_outage(&self, outage: Option<Outage>) {
        *self.outage.lock() = outage;
    }

    /// Sets the size of the disk.
    pub fn note_disk_size(&self, total_bytes: u64) {
        self.total_bytes.store(total_bytes, Ordering::Relaxed);
    }

    /// Returns the size of the disk, and the bytes that uploads must leave.
    pub(super) fn disk_sizes(&self) -> (u64, u64) {
        (
            self.total_bytes.load(Ordering::Relaxed),
            self.low_water_bytes.load(Ordering::Relaxed),
        )
    }

    /// Sets the ID of the node, and if the operator has drained or removed it.
    pub fn note_node(&self, id: u64, drained: bool, is_removed: bool) {
        self.node.store(id, Ordering::Relaxed);
        self.drained.store(drained, Ordering::Relaxed);
        self.is_removed.store(is_removed, Ordering::Relaxed);
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Records that other nodes of the cluster cannot reach this one.
    pub fn note_no_relay(&self) {
        self.has_no_relay.store(true, Ordering::Relaxed);
    }

    /// Returns problems that an operator should correct although the node is ready.
    #[must_use]
    pub fn warnings(&self) -> Vec<&'static str> {
        let has_no_relay = self.has_no_relay.load(Ordering::Relaxed);
        has_no_relay.then_some(NO_RELAY).into_iter().collect()
    }

    /// Sets the state of a log.
    pub fn note_log(&self, log: u8, health: LogHealth) {
        self.logs.lock().insert(log, health);
    }

    /// Sets the state of all groups of the cluster.
    pub fn note_groups(&self, groups: Vec<GroupHealth>) {
        *self.groups.lock() = groups;
    }

    pub(super) fn groups(&self) -> Vec<GroupHealth> {
        self.groups.lock().clone()
    }

    /// Sets the greatest lag of a webhook.
    pub fn note_webhooks(&self, health: WebhookHealth) {
        *self.webhooks.lock() = health;
    }

    /// Returns the greatest lag of a webhook.
    #[must_use]
    pub fn webhooks(&self) -> WebhookHealth {
        *self.webhooks.lock()
    }

    /// Notes the numbers of the jobs that need a person.
    pub fn note_jobs(&self, counts: JobCounts) {
        *self.jobs.lock() = counts;
    }

    /// Returns these numbers.
    pub fn jobs(&self) -> JobCounts {
        *self.jobs.lock()
    }

    /// Sets the state of the backups of this group.
    pub fn note_backups(&self, backups: BackupHealth) {
        *self.backups.lock() = backups;
    }

    /// Sets the state of the flows.
    pub fn note_flows(&self, flows: FlowHealth) {
        *self.flows.lock() = flows;
    }

    /// Returns the state of the flows.
    #[must_use]
    pub fn flows(&self) -> FlowHealth {
        *self.flows.lock()
    }

    /// Sets the state of all mirrors together.
    pub fn note_mirrors(&self, health: MirrorHealth) {
        *self.mirrors.lock() = health;
    }

    /// Returns the state of all mirrors together.
    #[must_use]
    pub fn mirrors(&self) -> MirrorHealth {
        *self.mirrors.lock()
    }

    /// Sets what the associations of a shard store.
    pub fn note_usage(&self, shard: u8, usage: UsageHealth) {
        let mut shards = self.usage.lock();
        shards.insert(shard, usage);
    }

    /// Returns what the associations of this group store. Those of a front store nothing.
    #[must_use]
    pub fn usage(&self) -> UsageHealth {
        let shards = self.usage.lock();
        shards
            .values()
            .copied()
            .fold(UsageHealth::default(), UsageHealth::plus)
    }

    /// Returns the free bytes of the disk.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Returns the free bytes of the fullest replica, and the low-water mark.
    #[must_use]
    pub fn writable_space(&self) -> (u64, u64) {
        (
            self.writable_bytes.load(Ordering::Relaxed),
            self.low_water_bytes.load(Ordering::Relaxed),
        )
    }

    /// Returns the reason why uploads are refused for lack of space, if they are.
    pub(super) fn shortage(&self) -> Option<Shortage> {
        *self.shortage.lock()
    }

    /// Returns the state of all logs.
    #[must_use]
    pub fn logs(&self) -> BTreeMap<u8, LogHealth> {
        self.logs.lock().clone()
    }

    /// Returns the durability that a success reply guarantees: `commit` or `relaxed`.
    #[must_use]
    pub fn durability(&self) -> &str {
        &self.durability
    }

    /// Returns the kernel interface of the shards: `io_uring` or `epoll`.
    #[must_use]
    pub fn driver(&self) -> &'static str {
        self.driver
    }

    /// Returns the reasons why clients should use another node; none if the node is ready.
    ///
    /// A full disk is no reason, because downloads and deletes still work.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        self.reasons_except(None)
    }

    /// Works like [`Self::reasons`], but ignores one kind of outage.
    #[must_use]
    pub fn reasons_except(&self, ignored: Option<Outage>) -> Vec<String> {
        let mut reasons = Vec::new();
        if self.stopping.load(Ordering::Acquire) {
            reasons.push("the node is stopping".to_owned());
        }
        if self.drained.load(Ordering::Relaxed) {
            reasons.push("the node is drained".to_owned());
        }
        if super::ReplicaFault::Stranded.count() > 0 {
            reasons.push("the disk completes no write, and another node has taken over".to_owned());
        }
        let outage = self.outage.lock().filter(|outage| Some(*outage) != ignored);
        reasons.extend(outage.map(|outage| outage.to_string()));
        let mut logs: Vec<_> = self.logs().into_iter().collect();
        // The last report of a group that stops is out of date, and another primary is about to continue.
        let groups = self.served().into_values();
        for group in groups.filter(|group| !group.stopping.load(Ordering::Acquire)) {
            logs.extend(group.logs());
        }
        for (log, health) in &logs {
            if health.closed {
                reasons.push(format!(
                    "log {log}: the metadata cluster has not admitted this node yet"
                ));
            }
            if health.full {
                reasons.push(format!(
                    "log {log}: {} changes are not shipped to the metadata cluster, so new ones are refused",
                    health.unshipped_changes
                ));
            }
        }
        let write_age_ms = logs.iter().map(|(_, health)| health.write_age_ms).max();
        if let Some(age_ms) = write_age_ms.filter(|age_ms| *age_ms >= WRITE_AGE_MAX_MS) {
            let seconds = age_ms / 1000;
            reasons.push(format!(
                "a write to the disk or to a backup replica has hung for {seconds} s"
            ));
        }
        if logs.iter().any(|(_, health)| health.cut_off) {
            reasons.push("the metadata cluster was unreachable for too long".to_owned());
        }
        reasons
    }
}
