//! Recovery: brings the tree up to the end of the log.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_tree::{AssociationId, BlobId, Change, Id, IdGenerator, Op, Row, View};
use foldhash::HashMap;

use super::Committer;
use super::apply::{AppliedState, Applier, Live, live_key, position_key};
use super::change_tail::ShippingState;
use super::consumer_rows::{ConsumerRow, decode_row};
use super::events::{EventRows, EventState, read_last_events};
use super::moved_rows::MovedRow;
use super::queue::Queue;
use super::references::index_existing;
use super::residence::{Residence, Residences};
use super::rules::anchors::AnchorIndex;
use super::rules::offload::OffloadedBlobs;
use super::space::SpaceState;
use crate::disk::Disk;
use crate::event_log::EventSignal;
use crate::kv::{KvStore, read_decoded};
use crate::log::{
    Durability, LogError, LogOptions, Position, RecordKind, RecordLocation, Recovered, Replayed,
};
use crate::pins::{AllPins, Pins};
use crate::resumable::{ResumableChange, ResumableIndex};
use crate::usage::{ReplayedUsage, UsageTable, count_existing};
use crate::{StoreError, record_payload};

/// Parts and options of a committer.
pub struct CommitterOptions {
    /// Number of the log.
    pub number: u8,
    /// Number of logs of the node.
    pub logs: u8,
    /// ID of the node.
    pub node: u64,
    /// Start number of the node.
    pub starts: u32,
    /// Creates the IDs of its directories.
    pub ids: IdGenerator,
    /// `DATA/shard-NN`.
    pub directory: PathBuf,
    /// Options of the log.
    pub options: LogOptions,
    /// End of the log after a clean stop; `None` otherwise.
    pub closed: Option<Position>,
    /// Sequence after which a new log begins. Above 0 if the cluster knows changes of a lost log.
    pub first_sequence: u64,
    /// The disk.
    pub disk: Rc<dyn Disk>,
    /// The tree.
    pub rows: Arc<dyn KvStore>,
    /// Pins of the committer's shard.
    pub pins: Pins,
    /// Pins of all shards.
    pub all_pins: AllPins,
    /// Wakes consumers of events.
    pub events: Arc<EventSignal>,
}

/// Number of changes applied in one step of the replay.
const REPLAY_STEP: usize = 1000;

impl Committer {
    /// Recovers a log, and applies the changes that the tree lacks.
    ///
    /// # Errors
    ///
    /// [`StoreError::Damaged`] if acknowledged changes cannot be read. The log is unchanged then.
    pub async fn open(options: CommitterOptions) -> Result<Committer, StoreError> {
        let CommitterOptions {
            number,
            logs,
            node,
            starts,
            ids,
            directory,
            options,
            closed,
            first_sequence,
            disk,
            rows,
            pins,
            all_pins,
            events,
        } = options;
        let start = Start::read(number, rows.snapshot().as_ref())?;
        let live = start.live.keys().copied().collect();
        let is_own = |association: AssociationId| crate::log_of(association, logs) == number;
        let uploads = ResumableIndex::read(rows.snapshot().as_ref(), &is_own)?;
        let mut replay = Replay::new((node, number), Arc::clone(&rows), start, uploads);
        // After a power cut the tree may have changes that a relaxed log has lost.
        let may_lack_changes = closed.is_none() && options.durability == Durability::Relaxed;
        let mut recovered = Recovered::read(
            Rc::clone(&disk),
            directory.join("log"),
            options,
            closed,
            replay.position,
            &live,
            &mut |replayed| replay.add(&replayed),
        )
        .await?;
        // The copy of a new tree has no such position, so the log alone could not rebuild the tree.
        let needs_copy = recovered.begin_after(first_sequence) || may_lack_changes;
        let end = recovered.end();
        replay.flush(&end)?;
        replay.count_usage(&end, &is_own)?;
        replay.index_references(&end, &is_own)?;
        let last_events = read_last_events(rows.snapshot().as_ref(), &is_own)?;
        let anchors = AnchorIndex::read(rows.snapshot().as_ref(), &is_own)?;
        let residences = Residences::read(rows.snapshot().as_ref(), &is_own)?;
        if needs_copy {
            rows.request_copy();
        }
        recovered.report_missing(replay.needed_segments());
        // Persisting the tree frees segments, so that a start has room on a full disk too.
        rows.persist().await?;
        let recovered = recovered.keep(
            replay.shipped.unwrap_or(u64::MAX),
            rows.first_needed_generation(number),
        );
        let empty = |segment| replay.live.get(&segment).is_none_or(|bytes| *bytes == 0);
        let log = recovered.open(starts, &empty, &|| rows.delete_copy()).await;
        let log = log.map_err(no_room)?;
        Ok(Committer {
            number,
            logs,
            node,
            log,
            rows,
            disk,
            directory,
            pins,
            all_pins,
            ids: RefCell::new(ids),
            queue: Queue::default(),
            live: RefCell::new(replay.live),
            usage: RefCell::new(UsageTable::default()),
            resumable_uploads: RefCell::new(replay.uploads),
            anchors: RefCell::new(anchors),
            open_copies: Rc::default(),
            offloaded: OffloadedBlobs::default(),
            event_state: RefCell::new(replay.events),
            last_events: RefCell::new(last_events),
            event_signal: events,
            sequence: Cell::new(end.sequence),
            version: Cell::new(replay.version),
            applied: Cell::new(end),
            noted: Cell::new(end),
            dead: RefCell::new(replay.dead),
            cannot_remove: Cell::new(false),
            recheck_segments: Cell::new(true),
            compacted: RefCell::default(),
            repairs: RefCell::default(),
            pinned: RefCell::default(),
            fenced: Cell::new(false),
            closing: Cell::new(false),
            space: SpaceState::default(),
            shipping: ShippingState::new(replay.shipped, end.sequence),
            unhashed: Cell::new(0),
            detached: Cell::new(true),
            has_placeholders: Cell::new(true),
            purge_cursor: RefCell::default(),
            bins_drained_until: RefCell::default(),
            bins_searched_until: RefCell::default(),
            lost: RefCell::default(),
            residences,
        })
    }
}

/// State of the log that the tree has stored.
struct Start {
    noted: Option<AppliedState>,
    live: Live,
}

impl Start {
    fn read(log: u8, view: &dyn View) -> Result<Self, StoreError> {
        Ok(Self {
            noted: applied_state(view, log)?,
            live: live_segments(view, log)?,
        })
    }
}

fn applied_state(view: &dyn View, log: u8) -> Result<Option<AppliedState>, StoreError> {
    let what = format_args!("the applied position of log {log}");
    read_decoded(view, &position_key(log), what, |bytes| {
        serde_json::from_slice(bytes).ok()
    })
}

/// Reads the position up to which the tree has applied a log; `None` before its first start.
pub(crate) fn applied_position(view: &dyn View, log: u8) -> Result<Option<Position>, StoreError> {
    Ok(applied_state(view, log)?.map(|state| state.position))
}

/// Reads the live bytes of a log's segments.
pub(crate) fn live_segments(view: &dyn View, log: u8) -> Result<Live, StoreError> {
    let mut live = Live::default();
    let (from, to) = (live_key(log, 0), live_key(log, u32::MAX));
    view.scan(&from, &to, &mut |key, value| {
        if let (Some((_, segment)), Ok(bytes)) = (key.split_last_chunk::<4>(), value.try_into()) {
            live.insert(u32::from_be_bytes(*segment), u64::from_be_bytes(bytes));
        }
        std::ops::ControlFlow::Continue(())
    })?;
    Ok(live)
}

/// A replayed record that is not applied yet.
enum Step {
    /// A change with its sequence.
    Change(Change, u64),
    ConsumerRow(ConsumerRow),
    Moved(BlobId, RecordLocation),
    MovedRow(MovedRow),
    Resumable(ResumableChange),
}

struct Replay {
    node: u64,
    log: u8,
    rows: Arc<dyn KvStore>,
    position: Option<Position>,
    live: Live,
    uploads: ResumableIndex,
    events: EventState,
    version: u64,
    shipped: Option<u64>,
    /// `None` until the directories of the log are counted.
    usage: Option<ReplayedUsage>,
    /// False until the files at storage targets are in their index.
    has_references: bool,
    dead: Vec<BlobId>,
    /// Locations of the blobs that `steps` add.
    places: HashMap<BlobId, RecordLocation>,
    steps: Vec<Step>,
    /// Associations whose residence `steps` change. Later changes need their rows in the tree.
    moved: Vec<AssociationId>,
    /// Position after the last record in `steps`.
    reached: Option<Position>,
}

impl Replay {
    fn new((node, log): (u64, u8), rows: Arc<dyn KvStore>, start: Start, uploads: ResumableIndex) -> Self {
        Self {
            node,
            log,
            rows,
            position: start.noted.map(|noted| noted.position),
            live: start.live,
            uploads,
            events: EventState::default(),
            version: start.noted.map_or(0, |noted| noted.version),
            shipped: start.noted.and_then(|noted| noted.shipped),
            usage: start
                .noted
                .filter(|noted| noted.has_usage && noted.has_path_bounds)
                .map(|_| ReplayedUsage::default()),
            has_references: start.noted.is_none_or(|noted| noted.has_references),
            dead: Vec::new(),
            places: HashMap::default(),
            steps: Vec::new(),
            moved: Vec::new(),
            reached: None,
        }
    }

    /// Returns the numbers of the segments with live bytes.
    fn needed_segments(&self) -> impl Iterator<Item = u32> {
        let needed = self.live.iter().filter(|(_, bytes)| **bytes > 0);
        needed.map(|(segment, _)| *segment)
    }

    /// Adds a record, and applies the earlier ones if they are many.
    fn add(&mut self, replayed: &Replayed<'_>) -> Result<(), StoreError> {
        let damaged = |why: &str| {
            let (segment, offset) = (replayed.place.segment, replayed.place.offset);
            StoreError::Damaged(format!("cannot replay segment {segment} at byte {offset}: {why}"))
        };
        // Positions are those after whole batches, so write rows only between two batches.
        if (self.steps.len() >= REPLAY_STEP || !self.moved.is_empty())
            && let Some(reached) = self.reached
            && replayed.first_of_batch
        {
            self.flush(&reached)?;
        }
        match replayed.kind {
            RecordKind::Blob | RecordKind::MovedBlob => {
                let blob = replayed.payload.first_chunk().map(|id| Id(*id));
                let blob = blob.ok_or_else(|| damaged("the record of a blob has no ID"))?;
                if replayed.kind == RecordKind::Blob {
                    self.places.insert(blob, replayed.place);
                } else {
                    self.steps.push(Step::Moved(blob, replayed.place));
                }
            }
            RecordKind::Resumable => {
                let change = ResumableChange::decode(replayed.payload)
                    .ok_or_else(|| damaged("the record of a resumable upload is invalid"))?;
                self.steps.push(Step::Resumable(change));
            }
            RecordKind::Change => {
                let record = record_payload::decode(replayed.payload)
                    .ok_or_else(|| damaged("the record of a change is invalid"))?;
                self.places.extend(record.staged);
                self.version = self.version.max(latest_version(&record.change));
                self.steps.push(Step::Change(record.change, replayed.sequence));
            }
            RecordKind::MovedRow => {
                let moved = MovedRow::decode(replayed.payload)
                    .ok_or_else(|| damaged("the record of a move is invalid"))?;
                if let Some((association, residence)) =
                    Residence::of_row(&moved.row.0, moved.row.1.as_deref())
                {
                    self.version = self
                        .version
                        .max(residence.map_or(0, |residence| residence.latest_version));
                    self.moved.push(association);
                }
                self.steps.push(Step::MovedRow(moved));
            }
            RecordKind::Consumer => {
                let row = decode_row(replayed.payload)
                    .ok_or_else(|| damaged("the record of a consumer is invalid"))?;
                self.steps.push(Step::ConsumerRow(row));
            }
        }
        self.reached = Some(replayed.after);
        Ok(())
    }

    /// Applies the added records, and writes the rows with the position after those records.
    fn flush(&mut self, position: &Position) -> Result<(), StoreError> {
        let view = self.rows.snapshot();
        let known = &self.places;
        let places = |blob| known.get(&blob).copied();
        let mut applier = Applier::new(
            self.log,
            view.as_ref(),
            &mut self.live,
            &mut self.uploads,
            &places,
            EventRows::new(self.node, &mut self.events),
        );
        for step in self.steps.drain(..) {
            match step {
                Step::Change(change, sequence) => {
                    applier.change(&change, sequence)?;
                    if let Some(usage) = &mut self.usage {
                        applier.usage(&usage.replay(&change, sequence, view.as_ref())?);
                    }
                }
                Step::ConsumerRow(row) => applier.consumer_row(&row),
                Step::MovedRow(moved) => applier.moved_row(&moved)?,
                Step::Moved(blob, to) => applier.moved(blob, to)?,
                Step::Resumable(change) => applier.resumable(&change)?,
            }
        }
        let applied = applier.finish(&AppliedState {
            position: *position,
            version: self.version,
            shipped: self.shipped,
            has_usage: self.usage.is_some(),
            has_references: self.has_references,
            has_path_bounds: self.usage.is_some(),
        })?;
        self.rows.write(applied.rows)?;
        if let Some(usage) = &mut self.usage {
            usage.end_step(position.sequence);
        }
        for association in self.moved.drain(..) {
            self.events.forget(association);
            self.usage = self.usage.take().map(|_| ReplayedUsage::default());
        }
        self.dead.extend(applied.dead);
        // The tree has these locations now, and compaction may change them. A change that is still to come
        // names its staged blobs itself.
        self.places.clear();
        Ok(())
    }

    /// Counts the directories of the log, unless an earlier start has done so. `end` is the end of the log.
    fn count_usage(
        &mut self,
        end: &Position,
        is_own: &dyn Fn(AssociationId) -> bool,
    ) -> Result<(), StoreError> {
        if self.usage.is_none() {
            count_existing(self.rows.as_ref(), &self.uploads.totals, is_own)?;
            self.usage = Some(ReplayedUsage::default());
            // The tree stores with the position that it has the usage.
            self.flush(end)?;
        }
        Ok(())
    }

    /// Builds the index of the files at storage targets, unless an earlier start has done so.
    fn index_references(
        &mut self,
        end: &Position,
        is_own: &dyn Fn(AssociationId) -> bool,
    ) -> Result<(), StoreError> {
        if !self.has_references {
            index_existing(self.rows.as_ref(), is_own)?;
            self.has_references = true;
            self.flush(end)?;
        }
        Ok(())
    }
}

fn no_room(error: LogError) -> StoreError {
    match error {
        LogError::Full => StoreError::Refused(
            "cannot open the log: no segment is free, and the disk has no room for another; free some space"
                .to_owned(),
        ),
        other => other.into(),
    }
}

/// Returns the highest file version in a change.
pub(super) fn latest_version(change: &Change) -> u64 {
    let version = |row: &Row| {
        if let Row::File(file) = row {
            file.version
        } else {
            0
        }
    };
    change
        .ops
        .iter()
        .map(|op| match op {
            Op::Put { row, .. } | Op::Rename { row, .. } => version(row),
            _ => 0,
        })
        .max()
        .unwrap_or(0)
}
