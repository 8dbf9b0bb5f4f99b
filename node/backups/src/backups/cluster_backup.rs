//! Backups of accounts, tree and keys of a single node, at the targets of its mirrors and archives.
//!
//! They are written only below the cluster version 0.6, because 0.5.0 reads rounds only from buckets.
//!
//! # Layout
//!
//! `.filegrid/backups/NODE/TIME.backup` is a [sealed file](super::sealed_file) with the length of some JSON (4, little
//! endian), a [`Manifest`] as JSON, and a cluster backup ([`filegrid_meta::backup`]).

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_auth::SecretBox;
use filegrid_base::{clock, uring};
use filegrid_common::backoff::Backoff;
use filegrid_common::calendar;
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_meta::backup::{applied_entries, write_store};
use filegrid_meta::cluster_state::MetadataStore;
use filegrid_targets::{OpenTarget, TargetError};
use futures::TryStreamExt as _;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStoreExt as _};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::backup_upload::BackupUpload;
use super::progress::Part;
use super::sealed_file::SealingWriter;
use super::server_keys::read_keys;
use super::{Backup, Failure};
use crate::recovery::{UNSEARCHED_FILE, lost_trees, unsearched_since};

/// Directory of all backups at a target.
pub(crate) const DIRECTORY: &str = ".filegrid/backups";
/// Kind of the sealed file.
pub(crate) const PURPOSE: &str = "cluster backup";
/// Last part of the name of a backup.
pub(crate) const EXTENSION: &str = ".backup";

/// Interval at which changes are noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Longest wait for the rounds before a backup.
const ROUNDS_TIMEOUT: Duration = Duration::from_secs(5);
/// Pauses after failures.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
/// Pause before the backup of a changed registry, as a multiple of the time that the last backup took.
const PAUSE_FACTOR: u32 = 10;
/// Longest such pause.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// Size up to which a backup follows each change of the registry, although rounds save that change too.
///
/// Even a login changes the registry, and must not send a large tree again.
const SMALL_MAX_BYTES: u64 = 1 << 20;
/// Shortest and longest interval of backups while only files change.
const INTERVAL_MIN_S: u64 = 3600;
const INTERVAL_MAX_S: u64 = 86_400;
/// Average bandwidth of backups: those of large trees are less frequent.
const BYTES_PER_S: u64 = 64 << 10;
/// Newest backups that are kept at a target.
const KEPT_COUNT: usize = 3;
/// Hours of which the last backup is kept too. Many changes in a row must not push out all older ones.
const KEPT_HOURS_COUNT: usize = 10;

/// Start of a backup: identity of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    /// ID of the node.
    pub(crate) node: u64,
    /// Number of its logs.
    pub(crate) logs: u8,
    /// Start number at the time of the backup.
    pub(crate) start_number: u32,
    /// Files of `DATA` with host keys, certificates and an unsearched period, by their relative path.
    pub(crate) files: BTreeMap<String, String>,
    /// True if the target was receiving the rounds of all associations.
    #[serde(default)]
    pub(crate) follows_rounds: bool,
}

/// Last backup at a target since the start of its job.
struct Written {
    /// Number of entries that the member had applied.
    entries: u64,
    /// Time of the next backup if only files have changed.
    next: Instant,
}

impl Backup<'_> {
    /// Writes backups while something changes.
    pub(super) async fn write_member_backups(&self, has_rounds: bool) -> Infallible {
        self.note_waiting(Part::Member);
        let (mut written, mut backoff, mut pause) = (None, RETRY_BACKOFF, Duration::ZERO);
        let mut is_refused = false;
        loop {
            sleep(pause.max(CHECK_INTERVAL)).await;
            pause = match self.write_if_due(&mut written, has_rounds, &mut is_refused).await {
                Ok(pause) => {
                    backoff.reset();
                    pause
                }
                Err(error) => {
                    tracing::warn!(
                        target = %self.target.id,
                        %error,
                        "cannot write a cluster backup to a storage target"
                    );
                    self.note_failure(Part::Member, &error);
                    backoff.next_delay()
                }
            };
        }
    }

    /// Writes a backup soon after a change of the registry, which tells a recovery where the files are.
    ///
    /// Changes of files wait longer, since their objects tell them too. Returns the pause that must follow.
    async fn write_if_due(
        &self,
        written: &mut Option<Written>,
        has_rounds: bool,
        is_refused: &mut bool,
    ) -> Result<Duration, Failure> {
        let context = self.context;
        let Some(store) = context.cluster.member_store() else {
            return Ok(Duration::ZERO);
        };
        let (registry, entries) = (context.registrar.current(), applied_entries(store)?);
        let is_due = |last: &Written| {
            !self.job.status().is_current(Part::Member, &registry)
                || (last.entries != entries && last.next <= Instant::now())
        };
        // A backup claims to know everything up to its time. A second recovery would not search the lost period.
        if !written.as_ref().is_none_or(is_due) || !lost_trees(context.client.view().as_ref())?.is_empty() {
            return Ok(Duration::ZERO);
        }
        self.note_waiting(Part::Member);
        let mut jobs = self.supervisor.jobs();
        jobs.retain(|job| job.key.id == self.target.id);
        self.kind
            .wait_for_rounds(&jobs, &[Part::Registry, Part::Rows], ROUNDS_TIMEOUT)
            .await;
        let follows_rounds = has_rounds && !jobs.iter().any(|job| job.status().is_failing(Part::Rows));
        let (target, begun) = (self.open_target()?, clock::monotonic());
        write_backup(context, store, &target, follows_rounds, is_refused).await?;
        let bytes = remove_old(&target, context.node)
            .await?
            .map_or(0, |written| written.size);
        tracing::info!(target = %target.id, bytes, "wrote an encrypted cluster backup to a storage target");
        self.job.status().member_registry =
            (!has_rounds || bytes <= SMALL_MAX_BYTES).then_some(registry.position());
        self.note_saved(Part::Member, begun);
        *written = Some(Written {
            entries,
            next: Instant::now() + interval(bytes),
        });
        Ok(pause_after(bytes, clock::monotonic() - begun))
    }
}

/// Returns the pause after a backup of a size and a duration.
///
/// A small one may have waited for a fence or a busy store, which the next one does not.
fn pause_after(bytes: u64, duration: Duration) -> Duration {
    (duration * PAUSE_FACTOR)
        .min(Duration::from_secs(bytes / BYTES_PER_S))
        .min(PAUSE_MAX)
}

/// Returns the interval after a backup of this size.
fn interval(bytes: u64) -> Duration {
    Duration::from_secs((bytes / BYTES_PER_S).clamp(INTERVAL_MIN_S, INTERVAL_MAX_S))
}

/// Returns the time that the name of a backup contains, in Unix milliseconds.
pub(crate) fn taken_ms(location: &ObjectPath) -> Option<i64> {
    calendar::parse(location.filename()?.strip_suffix(EXTENSION)?)
}

/// Lists the backups of a node, the newest last.
pub(crate) async fn list_backups(target: &OpenTarget, node: u64) -> Result<Vec<ObjectMeta>, TargetError> {
    let directory =
        ObjectPath::parse(format!("{DIRECTORY}/{node:016x}")).map_err(object_store::Error::from)?;
    let mut written: Vec<_> = target.store.list(Some(&directory)).try_collect().await?;
    written.retain(|object| taken_ms(&object.location).is_some());
    written.sort_unstable_by(|one, other| one.location.cmp(&other.location));
    Ok(written)
}

/// Returns the backups that are not kept, by their positions in a list of times with the newest last.
fn surplus(times_ms: &[i64]) -> Vec<usize> {
    let mut hours = BTreeSet::new();
    let newest_first = times_ms.iter().enumerate().rev().enumerate();
    let mut is_kept = |rank, time_ms: i64| {
        let is_last_of_hour = hours.insert(time_ms / 3_600_000) && hours.len() <= KEPT_HOURS_COUNT;
        is_last_of_hour || rank < KEPT_COUNT
    };
    let surplus = newest_first.filter(|(rank, (_, time_ms))| !is_kept(*rank, **time_ms));
    surplus.map(|(_, (position, _))| position).collect()
}

/// Removes the backups of a node that are not kept, and returns the last one.
async fn remove_old(target: &OpenTarget, node: u64) -> Result<Option<ObjectMeta>, TargetError> {
    let mut written = list_backups(target, node).await?;
    let times_ms: Vec<_> = written
        .iter()
        .filter_map(|backup| taken_ms(&backup.location))
        .collect();
    for old in surplus(&times_ms)
        .into_iter()
        .filter_map(|position| written.get(position))
    {
        if let Err(error) = target.store.delete(&old.location).await {
            // Some buckets refuse deletes. As a failure of the backup, this would soon cause another one.
            let error = TargetError::from(error);
            tracing::warn!(target = %target.id, %error, "cannot remove an old cluster backup");
            break;
        }
    }
    Ok(written.pop())
}

async fn write_backup(
    context: &LifecycleContext,
    store: &Arc<MetadataStore>,
    target: &OpenTarget,
    follows_rounds: bool,
    is_refused: &mut bool,
) -> Result<(), String> {
    let node = context.node;
    let start = store.producer(node, 0).map(|producer| producer.start.number);
    let mut files = read_keys(&context.data);
    let unsearched = unsearched_since(context.client.view().as_ref(), None);
    if let Some(since_ms) = unsearched.map_err(|error| error.to_string())? {
        files.insert(UNSEARCHED_FILE.to_owned(), format!("{since_ms}\n"));
    }
    let manifest = Manifest {
        node,
        logs: context.logs,
        start_number: start.unwrap_or(0),
        files,
        follows_rounds,
    };
    // Restores take the last name, also after the clock was set back. `remove_old` reports a listing that fails.
    let earlier = list_backups(target, node).await.unwrap_or_default();
    let last_ms = earlier.last().and_then(|last| taken_ms(&last.location));
    let name = calendar::in_seconds(clock::now_ms().max(last_ms.map_or(0, |last_ms| last_ms + 1000)));
    let location = ObjectPath::parse(format!("{DIRECTORY}/{node:016x}/{name}{EXTENSION}"));
    let location = location.map_err(|error| error.to_string())?;
    let failed = |error: TargetError| error.to_string();
    let mut upload = BackupUpload::begin(target, location, is_refused)
        .await
        .map_err(failed)?;
    let (sender, mut sealed) = mpsc::channel(2);
    let (store, registrar) = (Arc::clone(store), Arc::clone(&context.registrar));
    let writer = uring::spawn_blocking(move || {
        write_sealed(&store, registrar.secrets(), &manifest, ChannelWriter(sender))
    });
    while let Some(bytes) = sealed.recv().await {
        if let Err(error) = upload.add(bytes).await {
            upload.abort().await;
            return Err(failed(error));
        }
    }
    // The channel also ends if the writer fails, and half a backup must not replace a whole one.
    match writer.await {
        Ok(Ok(())) => upload.finish().await.map_err(failed),
        Ok(Err(error)) => {
            upload.abort().await;
            Err(error.to_string())
        }
        Err(error) => {
            upload.abort().await;
            Err(error.to_string())
        }
    }
}

/// Writes a backup to a channel. Blocks.
fn write_sealed(
    store: &MetadataStore,
    secrets: &SecretBox,
    manifest: &Manifest,
    to: ChannelWriter,
) -> io::Result<()> {
    let json = serde_json::to_vec(manifest)?;
    let mut writer = SealingWriter::begin(to, secrets, PURPOSE)?;
    writer.write_all(&u32::try_from(json.len()).unwrap_or(u32::MAX).to_le_bytes())?;
    writer.write_all(&json)?;
    let (_, writer) = write_store(store, "filegrid", writer).map_err(io::Error::other)?;
    writer.finish().map(drop)
}

/// Sends everything that is written to a task.
struct ChannelWriter(mpsc::Sender<Bytes>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Bytes::copy_from_slice(bytes));
        sent.map_err(|_| io::Error::other("the upload has failed"))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_backups_are_less_frequent() {
        assert_eq!(interval(1000), Duration::from_secs(INTERVAL_MIN_S));
        assert_eq!(interval(BYTES_PER_S * 7200), Duration::from_secs(7200));
        assert_eq!(interval(u64::MAX), Duration::from_secs(INTERVAL_MAX_S));
    }

    #[test]
    fn only_a_large_and_slow_backup_delays_the_next_one() {
        let pause_s = |bytes, seconds| pause_after(bytes, Duration::from_secs(seconds)).as_secs();
        assert_eq!(
            [pause_s(20_000, 60), pause_s(1 << 30, 3), pause_s(1 << 30, 90)],
            [0, 30, 600]
        );
    }

    #[test]
    fn many_backups_in_a_row_leave_the_older_ones() {
        let hourly = (0..12).map(|hour| hour * 3_600_000);
        let times: Vec<i64> = hourly
            .chain((0..5).map(|second| 12 * 3_600_000 + second * 1000))
            .collect();
        assert_eq!(surplus(&times), [13, 12, 2, 1, 0]);
    }

    #[test]
    fn the_name_of_a_backup_has_its_time() {
        let location = ObjectPath::parse(".filegrid/backups/1/20261224100000.backup").unwrap();
        assert_eq!(taken_ms(&location), calendar::parse("20261224100000"));
        let other = ObjectPath::parse(".filegrid/backups/1/notes.txt").unwrap();
        assert_eq!(taken_ms(&other), None);
    }
}
