//! Opens a log: finds its end, replays what the tree lacks, and continues in a new generation.

use std::cell::{Cell, OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;

use super::notify::Notify;
use super::segment_scan::{KnownState, Replay, SegmentScan};
use super::segments::{self, Blocks, Segment, failed, segment_name};
use super::{Log, LogError, LogOptions, Position, State};
use crate::disk::Disk;

/// A log whose end is known. Nothing in it has been changed.
pub struct Recovered {
    disk: Rc<dyn Disk>,
    directory: PathBuf,
    options: LogOptions,
    found: SegmentScan,
    end: Position,
    /// Changes after this sequence are kept for shipping.
    keep_after: u64,
    /// Segments from this generation on are kept to rebuild the tree.
    keep_from: u64,
}

impl Recovered {
    /// Reads the log in a directory, and passes each record after `from` to `replay`.
    ///
    /// Without `from` it passes all records. Creates the directory if it is missing.
    ///
    /// `closed` is the end of the log after a clean stop. `live` are the segments with live bytes according to
    /// a tree that is at `from`: those cannot have been recycled since.
    ///
    /// # Errors
    ///
    /// [`LogError::Damaged`] if acknowledged records cannot be read: a later batch knows that they are durable,
    /// or the log was closed after them. Returns an error of `replay` as it is.
    ///
    /// # Crash
    ///
    /// A second recovery finds the same.
    pub async fn read<E: From<LogError>>(
        disk: Rc<dyn Disk>,
        directory: PathBuf,
        options: LogOptions,
        closed: Option<Position>,
        from: Option<Position>,
        live: &HashSet<u32>,
        replay: &mut Replay<'_, E>,
    ) -> Result<Self, E> {
        disk.create_dir(&directory)
            .await
            .map_err(failed("create", &directory))?;
        if let Some(parent) = directory.parent() {
            disk.sync_dir(parent).await.map_err(failed("sync", parent))?;
        }
        // A killed process may have created a segment without syncing its name, and the log is about to use it.
        disk.sync_dir(&directory)
            .await
            .map_err(failed("sync", &directory))?;
        let known = KnownState {
            applied: from,
            live,
            is_closed: closed.is_some(),
        };
        let mut found = SegmentScan::read(&disk, &directory, &options, &known).await?;
        found.resume(from.as_ref());
        let end = found.follow(from, closed.as_ref(), replay).await?;
        let checked = found.check(&end, closed.as_ref(), live).await;
        checked.map_err(|error| match error {
            LogError::Damaged(place) => LogError::Damaged(format!("{}: {place}", directory.display())),
            other => other,
        })?;
        found.sync().await?;
        Ok(Self {
            disk,
            directory,
            options,
            found,
            end,
            keep_after: u64::MAX,
            keep_from: u64::MAX,
        })
    }

    /// Keeps the segments that shipping or a rebuild of the tree needs.
    ///
    /// These are the segments with changes after `sequence`, and those from `generation` on.
    #[must_use]
    pub fn keep(self, sequence: u64, generation: u64) -> Self {
        Self {
            keep_after: sequence,
            keep_from: generation,
            ..self
        }
    }

    /// Reports the segments with live bytes that are missing or truncated, and reserves their numbers.
    ///
    /// So they can be put back. The loss of a whole log is reported elsewhere.
    pub(crate) fn report_missing(&mut self, live: impl Iterator<Item = u32>) {
        let found = self.found.used.values().chain(&self.found.blank);
        let found: HashSet<_> = found.map(|segment| segment.number).collect();
        for number in live.filter(|number| !found.contains(number)) {
            self.found.highest = self.found.highest.max(number);
            if !found.is_empty() {
                tracing::error!(
                    path = %self.directory.join(segment_name(number)).display(),
                    "a segment of the log is missing or truncated: its files cannot be read; \
                     put it back while the node is stopped"
                );
            }
        }
    }

    /// Makes a log begin after a sequence. Returns false if the log was written before.
    pub(crate) fn begin_after(&mut self, sequence: u64) -> bool {
        let is_new = self.found.used.is_empty() && self.end.sequence < sequence;
        if is_new {
            self.end.sequence = sequence;
        }
        is_new
    }

    /// Returns the end of the log.
    #[must_use]
    pub fn end(&self) -> Position {
        self.end
    }

    /// Removes the files of segments whose creation or removal a crash has interrupted.
    async fn remove_leftovers(&self, empty: &dyn Fn(u32) -> bool) {
        // A removal reaches all replicas, which may still have the files of a truncated segment.
        let unused = self.found.truncated.iter().filter(|number| empty(**number));
        let unused = unused.map(|number| self.directory.join(segment_name(*number)));
        for path in self.found.stale.iter().cloned().chain(unused) {
            // The file only takes space, so the next start may retry.
            if let Err(error) = self.disk.remove(&path).await {
                tracing::debug!(path = %path.display(), %error, "cannot remove an unfinished segment");
            }
        }
    }

    /// Opens the log for writing, in a new generation.
    ///
    /// `starts` must be higher than in every earlier start, durably. Segments that `empty` accepts are recycled
    /// at once: the tree is persisted up to the end of the log, and refers to nothing in them. On a full disk
    /// one that is kept to rebuild the tree is recycled too, if `give_up_copy` allows that.
    ///
    /// # Errors
    ///
    /// If no segment is free and none can be made.
    pub async fn open(
        self,
        starts: u32,
        empty: &dyn Fn(u32) -> bool,
        give_up_copy: &dyn Fn() -> bool,
    ) -> Result<Log, LogError> {
        self.remove_leftovers(empty).await;
        let Self {
            disk,
            directory,
            options,
            found,
            end,
            keep_after,
            keep_from,
        } = self;
        let lasts = found.lasts(&end);
        let SegmentScan {
            used, blank, highest, ..
        } = found;
        // A segment with only batches after the end holds nothing.
        let is_followed = |generation| lasts.get(&generation).is_some_and(|last| *last > keep_after);
        let kept = |generation| generation >= keep_from || is_followed(generation);
        let holds = |generation: u64, segment: &Segment| {
            generation <= end.generation && (kept(generation) || !empty(segment.number))
        };
        let (mut sealed, rest): (BTreeMap<_, _>, BTreeMap<_, _>) = used
            .into_iter()
            .partition(|(generation, segment)| holds(*generation, segment));
        let (mut ready, damaged): (Vec<_>, Vec<_>) = blank
            .into_iter()
            .chain(rest.into_values())
            .partition(|segment| empty(segment.number));
        for segment in damaged {
            tracing::error!(
                segment = segment.number,
                directory = %directory.display(),
                "a segment of the log is damaged at byte 0; it is kept, since it holds files"
            );
        }
        // The longest segments stay in the reserve.
        ready.sort_by_key(|segment| Reverse(segment.bytes));
        let used_bytes = sealed.values().map(|segment| u64::from(segment.bytes)).sum();
        let zeros = (options.next_segment_bytes(used_bytes), Blocks::Written);
        let mut highest = highest;
        let active = match ready.pop() {
            Some(segment) => segment,
            None => match segments::make(&disk, &directory, highest + 1, zeros, &options, || false).await {
                Ok(segment) => {
                    highest += 1;
                    segment
                }
                Err(LogError::Full) => {
                    let is_spare = |(generation, segment): &(&u64, &Segment)| {
                        !is_followed(**generation) && empty(segment.number)
                    };
                    let spare = sealed.iter().find(is_spare).map(|(generation, _)| *generation);
                    let spare = spare.filter(|_| give_up_copy());
                    spare
                        .and_then(|generation| sealed.remove(&generation))
                        .ok_or(LogError::Full)?
                }
                Err(error) => return Err(error),
            },
        };
        let is_sealed = |(generation, _): &(u64, _)| sealed.contains_key(generation);
        let state = State {
            active,
            generation: u64::from(starts) << 32,
            end: 0,
            building: None,
            closed: VecDeque::new(),
            sequence: end.sequence,
            crc: end.crc,
            next_batch: 1,
            front: 0,
            reported: 0,
            positions: BTreeMap::from([(0, end)]),
            early: Vec::new(),
            ready,
            lasts: lasts.into_iter().filter(is_sealed).collect(),
            sealed,
            unsynced: BTreeMap::new(),
            highest_segment: highest,
            mean_batch_bytes: 0,
        };
        Ok(Log {
            syncing: futures::lock::Mutex::new(()),
            disk,
            directory,
            options,
            state: RefCell::new(state),
            failure: OnceCell::new(),
            work: Notify::default(),
            lacking: Notify::default(),
            making: Cell::new(false),
            maintaining: futures::lock::Mutex::new(()),
            is_closing: Cell::new(false),
            is_space_short: Cell::new(false),
            writing_since: Cell::new(None),
            made: Notify::default(),
            moved: Notify::default(),
        })
    }
}
