//! Writes the rounds of a stream: a full one, then the changes, until these outgrow it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use filegrid_base::{clock, uring};
use filegrid_targets::OpenTarget;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::backup_upload::BackupUpload;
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
/// Deletes of old rounds in flight.
const DELETES_MAX_COUNT: usize = 16;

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
}

impl Backup<'_> {
    /// Writes rounds while rows change.
    pub(super) async fn write_rounds<S: RowSource>(&self, mut source: S) -> Infallible {
        let (mut open, mut backoff, mut hurry) = (None, RETRY_BACKOFF, self.job.status().hurry.subscribe());
        let mut is_refused = false;
        loop {
            let begun = Instant::now();
            // The failed request may still arrive, so its series takes no further round.
            let mut series = match self.write_round(&mut source, open.take(), &mut is_refused).await {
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
                if !self.is_newest_and_whole(series.next).await.unwrap_or(false) {
                    return false;
                }
            }
            let has_same_key = series.key_id == self.context.registrar.secrets().key_id();
            if has_changed || !has_same_key {
                return has_same_key;
            }
        }
    }

    async fn is_newest_and_whole(&self, next: RoundName) -> Result<bool, Failure> {
        let target = self.open_target()?;
        let mut earlier = list_rounds(&target, Some(next.stream)).await?;
        let names = earlier.split_off(&RoundName { number: 0, ..next });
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
        if is_whole {
            // Deletes may have failed when the series began.
            remove_old(&target, &earlier).await;
        }
        Ok(is_whole)
    }

    /// Writes the next round of a series, or the full round of a new one.
    async fn write_round<S: RowSource>(
        &self,
        source: &mut S,
        open: Option<OpenSeries>,
        is_refused: &mut bool,
    ) -> Result<OpenSeries, Failure> {
        self.note_waiting(S::PART);
        let (context, target, mut earlier) = (self.context, self.open_target()?, BTreeSet::new());
        let _turn = self.kind.take_turn(S::PART, self.target.id).await;
        let mut series = if let Some(series) = open {
            series
        } else {
            earlier = list_rounds(&target, Some(source.stream())).await?;
            self.update(S::PART, |progress| progress.has_earlier = !earlier.is_empty());
            // A restore takes the highest series, also after the clock was set back.
            let after = earlier.last().map_or(0, |last| last.series.saturating_add(1));
            OpenSeries {
                next: RoundName {
                    stream: source.stream(),
                    series: after.max(clock::now_ms().unsigned_abs()),
                    number: 0,
                },
                room_bytes: 0,
                key_id: context.registrar.secrets().key_id(),
                checked_at: Instant::now(),
            }
        };
        let name = series.next;
        let mut upload = BackupUpload::begin(&target, name.location(), is_refused).await?;
        let taken = clock::monotonic();
        let mut header = Header {
            format: FORMAT,
            taken_ms: clock::now_ms(),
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
        series.next.number += 1;
        series.room_bytes = match name.number {
            0 => bytes.max(SERIES_MIN_BYTES),
            _ => series.room_bytes.saturating_sub(bytes.max(ROUND_MIN_BYTES)),
        };
        remove_old(&target, &earlier).await;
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

/// Lists the rounds of one stream, or of all.
pub(crate) async fn list_rounds(
    target: &OpenTarget,
    stream: Option<Stream>,
) -> Result<BTreeSet<RoundName>, filegrid_targets::TargetError> {
    let directory = stream.map_or_else(|| DIRECTORY.to_owned(), |stream| format!("{DIRECTORY}/{stream}"));
    let objects = target.store.list(Some(&Path::from(directory)));
    let names = objects.try_filter_map(async |object| Ok(RoundName::parse(&object.location)));
    Ok(names.try_collect().await?)
}

/// Removes the earlier series of a stream, except for the last one that has its full round.
async fn remove_old(target: &OpenTarget, earlier: &BTreeSet<RoundName>) {
    let kept = earlier
        .iter()
        .rfind(|name| name.number == 0)
        .map(|name| name.series);
    let old = earlier.iter().filter(|name| Some(name.series) < kept);
    let delete = async |name: &RoundName| target.store.delete(&name.location()).await;
    let deletes = stream::iter(old).map(delete).buffer_unordered(DELETES_MAX_COUNT);
    // Some buckets refuse deletes, which is no failure of the backup.
    if let Err(error) = deletes.try_collect::<()>().await {
        tracing::info!(target = %target.id, %error, "cannot remove an old round of the backup");
    }
}
