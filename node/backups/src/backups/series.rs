//! Writes the rounds of a stream: a full one, then the changes, until these outgrow it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use filegrid_base::{clock, trusted_clock, uring};
use filegrid_targets::{OpenTarget, TargetError};
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::backup_upload::BackupUpload;
use super::old_rounds::remove_old;
use super::progress::Part;
use super::round::{DIRECTORY, Edit, FORMAT, Header, RoundName, RoundWriter, Stream};
use super::{Backup, Failure, RETRY_BACKOFF};

/// Shortest time between a change and its round. A mirror has usually sent the file by then.
const GATHER_TIME: Duration = Duration::from_secs(2);
/// Interval at which the target is asked if it still has the series.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The same while nothing changes, except for the registry, whose job must notice an emptied bucket.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// Bytes that a round counts for at least, because a restore needs a request for each.
const ROUND_MIN_BYTES: u64 = 16 << 10;
/// Bytes of changes that even the smallest series takes.
const SERIES_MIN_BYTES: u64 = 1 << 20;
/// Bytes of a round that are encoded at a time.
const STEP_BYTES: usize = 1 << 20;

/// Edits of a round, in pages. Reading them blocks.
pub(super) type Edits = Box<dyn Iterator<Item = Result<Vec<Edit>, Failure>> + Send>;

/// Rows of a stream.
pub(super) trait RowSource {
    /// Part of the backup that they are.
    const PART: Part;
    /// Shortest usual interval between two rounds.
    const INTERVAL: Duration;

    fn stream(&self) -> Stream;

    /// Waits for a change since the last snapshot.
    async fn wait_for_change(&self);

    /// Takes a snapshot, and returns all its rows or those that have changed.
    async fn take(&mut self, is_full: bool, header: &mut Header) -> Result<Edits, Failure>;
}

/// Series that takes the next round.
struct OpenSeries {
    next: RoundName,
    /// Bytes of changes that it still takes.
    room_bytes: u64,
    /// ID of its secrets key. After a replacement, the operator may discard that key.
    key_id: String,
    checked_at: Instant,
    /// Time of its last round. A restore of the past relies on times that rise within a series.
    taken_ms: i64,
    /// True if earlier series may still have to be removed.
    has_old: bool,
}

/// What a run of a job remembers from one series to the next.
#[derive(Default)]
struct Writer {
    /// Last round that was written. Listings begin at its series, and so skip the kept past.
    last: Option<RoundName>,
    /// See [`BackupUpload::begin`].
    is_refused: bool,
}

/// Returns the Unix milliseconds for a round, without the leaps that the node has noticed.
pub(super) fn round_time_ms() -> i64 {
    trusted_clock::corrected_ms().unwrap_or_else(trusted_clock::stamp_ms)
}

impl Backup<'_> {
    /// Writes rounds while rows change.
    pub(super) async fn write_rounds<S: RowSource>(&self, mut source: S) -> Infallible {
        let (mut open, mut backoff, mut hurry) = (None, RETRY_BACKOFF, self.job.status().hurry.subscribe());
        let mut writer = Writer::default();
        loop {
            let begun = Instant::now();
            // The failed request may still arrive, so its series takes no further round.
            let mut series = match self.write_round(&mut source, open.take(), &mut writer).await {
                Ok(series) => series,
                Err(error) => {
                    self.note_failure(S::PART, &error);
                    sleep(backoff.next_delay()).await;
                    continue;
                }
            };
            backoff.reset();
            // Whoever needs more than this round asks again. Otherwise the next change would get a round of its own.
            hurry.mark_unchanged();
            if self.wait_for_change(&source, &mut series).await {
                self.note_waiting(S::PART);
                tokio::select! {
                    biased;
                    _ = hurry.changed() => {}
                    () = sleep_until((begun + S::INTERVAL).max(Instant::now() + GATHER_TIME)) => {}
                }
                open = Some(series).filter(|series| series.room_bytes > 0);
            }
        }
    }

    /// Returns true after a change, and false if the series must be replaced.
    async fn wait_for_change(&self, source: &impl RowSource, series: &mut OpenSeries) -> bool {
        loop {
            let has_changed = timeout_at(Instant::now() + super::TICK, source.wait_for_change())
                .await
                .is_ok();
            let is_idle = !has_changed && !matches!(series.next.stream, Stream::Registry(_));
            if series.checked_at.elapsed()
                >= if is_idle {
                    IDLE_CHECK_INTERVAL
                } else {
                    CHECK_INTERVAL
                }
            {
                series.checked_at = Instant::now();
                if !self.is_newest_and_whole(series).await.unwrap_or(false) {
                    return false;
                }
            }
            let has_same_key = series.key_id == self.context.registrar.secrets().key_id();
            if has_changed || !has_same_key {
                return has_same_key;
            }
        }
    }

    async fn is_newest_and_whole(&self, series: &mut OpenSeries) -> Result<bool, Failure> {
        let target = self.open_target()?;
        let next = series.next;
        let names = list_from(&target, next).await?;
        // A later series of another writer may have removed this one, which is no loss.
        if names.iter().all(|name| name.number > 0) {
            let id = self.target.id;
            tracing::warn!(target = %id, "objects of the backup have vanished from their bucket; writing them again");
            self.kind
                .emptied
                .send_modify(|counts| *counts.entry(id).or_default() += 1);
        }
        let own = (0..next.number).map(|number| RoundName { number, ..next });
        let is_whole = names.into_iter().eq(own);
        if is_whole && series.has_old && self.may_remove() {
            series.has_old = remove_old(&target, next).await;
        }
        Ok(is_whole)
    }

    /// Returns false while restored settings, which may keep fewer days, wait for the operator.
    fn may_remove(&self) -> bool {
        let registry = self.context.registrar.registry();
        registry.removal_hold(self.job.key.association).is_none()
    }

    /// Writes the next round of a series, or the full round of a new one.
    async fn write_round<S: RowSource>(
        &self,
        source: &mut S,
        open: Option<OpenSeries>,
        writer: &mut Writer,
    ) -> Result<OpenSeries, Failure> {
        self.note_waiting(S::PART);
        let context = self.context;
        let target = self.open_target()?;
        let _turn = self.kind.take_turn(S::PART, self.target.id).await;
        let mut series = if let Some(series) = open.filter(|series| series.taken_ms <= round_time_ms()) {
            series
        } else {
            let earlier = match writer.last {
                Some(last) => list_from(&target, last).await?,
                None => list_rounds(&target, Some(source.stream())).await?,
            };
            self.update(S::PART, |progress| progress.has_earlier = !earlier.is_empty());
            // A restore takes the highest series, also after the clock was set back.
            let after = earlier.last().map_or(0, |last| last.series.saturating_add(1));
            OpenSeries {
                next: RoundName {
                    stream: source.stream(),
                    series: after.max(round_time_ms().unsigned_abs()),
                    number: 0,
                },
                room_bytes: 0,
                key_id: context.registrar.secrets().key_id(),
                checked_at: Instant::now(),
                taken_ms: 0,
                has_old: !earlier.is_empty(),
            }
        };
        let name = series.next;
        let mut upload = BackupUpload::begin(&target, name.location(), &mut writer.is_refused).await?;
        let taken = clock::monotonic();
        let mut header = Header {
            format: FORMAT,
            taken_ms: round_time_ms(),
            target: self.target.id,
            node: context.node,
            logs: context.logs,
            start_number: self.kind.start_number,
            ..Header::default()
        };
        let sent = async {
            let edits = source.take(name.number == 0, &mut header).await?;
            if matches!(name.stream, Stream::Association(_)) {
                self.wait_for_registry().await;
            }
            let writer = RoundWriter::begin(context.registrar.secrets(), &name, &header)?;
            send(&mut upload, writer, edits).await
        };
        let bytes = match sent.await {
            Ok(bytes) => upload.finish().await.map(|()| bytes)?,
            Err(error) => {
                upload.abort().await;
                return Err(error);
            }
        };
        self.note_saved(S::PART, taken);
        (writer.last, series.taken_ms) = (Some(name), header.taken_ms);
        series.next.number += 1;
        series.room_bytes = match name.number {
            0 => bytes.max(SERIES_MIN_BYTES),
            _ => series.room_bytes.saturating_sub(bytes.max(ROUND_MIN_BYTES)),
        };
        if name.number == 0 && series.has_old && self.may_remove() {
            series.has_old = remove_old(&target, name).await;
        }
        Ok(series)
    }
}

/// Encodes a round on a blocking thread, and passes it to an upload. Returns its length.
async fn send(upload: &mut BackupUpload<'_>, writer: RoundWriter, edits: Edits) -> Result<u64, Failure> {
    let (mut rest, mut sent_bytes) = (Some((writer, edits)), 0);
    while let Some((mut writer, mut edits)) = rest {
        let step = move || -> Result<_, Failure> {
            while writer.output().len() < STEP_BYTES {
                let Some(page) = edits.next() else {
                    return Ok((writer.finish()?, None));
                };
                page?.into_iter().try_for_each(|edit| writer.add(edit))?;
            }
            Ok((std::mem::take(writer.output()), Some((writer, edits))))
        };
        let bytes;
        (bytes, rest) = uring::spawn_blocking(step).await??;
        sent_bytes += bytes.len() as u64;
        upload.add(bytes.into()).await?;
    }
    Ok(sent_bytes)
}

/// Returns the bytes of a round; `None` if it is missing.
pub(crate) async fn fetch_round(target: &OpenTarget, name: RoundName) -> Result<Option<Bytes>, TargetError> {
    fetch_object(target, &name.location()).await
}

/// Returns the bytes of an object; `None` if it is missing.
pub(super) async fn fetch_object(target: &OpenTarget, location: &Path) -> Result<Option<Bytes>, TargetError> {
    match target.store.get(location).await {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        found => Ok(Some(found?.bytes().await?)),
    }
}

/// Lists the rounds of one stream, or of all.
pub(crate) async fn list_rounds(
    target: &OpenTarget,
    stream: Option<Stream>,
) -> Result<BTreeSet<RoundName>, TargetError> {
    let directory = stream.map_or_else(|| DIRECTORY.into(), Stream::directory);
    let objects = target.store.list(Some(&directory));
    let names = objects.try_filter_map(async |object| Ok(RoundName::parse(&object.location)));
    Ok(names.try_collect().await?)
}

/// Lists the series of a round, and the later ones of its stream.
async fn list_from(target: &OpenTarget, round: RoundName) -> Result<BTreeSet<RoundName>, Failure> {
    let directory = round.stream.directory();
    let offset = Path::from(format!("{directory}/{:015}", round.series));
    let objects = target.store.list_with_offset(Some(&directory), &offset);
    let names = objects.try_filter_map(async |object| {
        Ok(RoundName::parse(&object.location).filter(|name| name.series >= round.series))
    });
    Ok(names.try_collect().await.map_err(TargetError::from)?)
}
