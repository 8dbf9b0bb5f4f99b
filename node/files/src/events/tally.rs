//! Counts the files that have arrived, or were fetched, in a period.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, SentFile};
use filegrid_store::{EventLog, FoundEvent, HistoryKey, HistorySearch, Probe, StoredEvent};
use filegrid_tree::{AssociationId, EventKind, TreePath};

use super::cursor::EventCursor;
use super::feed::next_events;
use super::filter::{EventFilter, VisibleEffect};
use super::history::hint_of;
use crate::limits::{EVENTS_STEP_MAX_COUNT, TALLY_FILES_MAX_COUNT};

/// Files that count.
#[derive(Debug, Clone, Copy)]
pub struct WantedFiles<'a> {
    /// Directory at which the patterns begin.
    pub root: &'a TreePath,
    /// Patterns of their paths; empty for all.
    pub paths: &'a [String],
    /// Patterns of other paths; `None` for temporary names.
    pub exclude: Option<&'a [String]>,
    /// Minimum size of each.
    pub min_bytes: u64,
    /// True for files that clients have fetched, false for those that have arrived.
    pub are_fetched: bool,
}

/// Search that counts files, step by step.
pub struct Tally {
    association: AssociationId,
    search: HistorySearch,
    counter: Counter,
}

struct Counter {
    filter: EventFilter,
    min_bytes: u64,
    count: u64,
    /// Fetched bytes of each version, perhaps in parts. Versions are unique within an association.
    fetched: HashMap<u64, SentFile>,
    /// Positions in moved or copied directories, whose files arrive with them.
    directories: Vec<EventCursor>,
}

impl WantedFiles<'_> {
    /// Returns the filter of the events.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names an invalid pattern.
    pub fn filter(&self) -> Result<EventFilter, Error> {
        let types = ["file.created", "file.replaced"].map(str::to_owned);
        EventFilter::new(self.root, &types, self.paths, self.exclude)
    }
}

impl Tally {
    /// Begins to count. The user knows all events from `created_ms` on, as in its change feed.
    ///
    /// # Errors
    ///
    /// If a pattern is invalid, or the tree cannot be read.
    pub fn new(
        log: &EventLog,
        (association, created_ms): (AssociationId, Option<i64>),
        wanted: &WantedFiles<'_>,
        times_ms: RangeInclusive<i64>,
    ) -> Result<Self, Error> {
        let filter = wanted.filter()?.created_at(created_ms);
        let since_ms = filter.visible_since(log.view().as_ref(), association, *times_ms.start())?;
        let kinds = match wanted.are_fetched {
            true => vec![ActivityKind::FileDownloaded as u8],
            false => EventKind::ALL.map(|kind| kind as u8).to_vec(),
        };
        let mut probe = Probe::new(since_ms.max(*times_ms.start())..=*times_ms.end(), kinds);
        // A directory that arrives may have the wanted names, though its event does not.
        for mut hint in wanted.paths.iter().map(|pattern| hint_of(&filter.root, pattern)) {
            hint.name = hint.name.filter(|_| wanted.are_fetched);
            probe.allow_paths(&hint);
        }
        Ok(Self {
            association,
            search: HistorySearch::new(&[association], probe, HistoryKey::END, 1),
            counter: Counter {
                filter,
                min_bytes: wanted.min_bytes,
                count: 0,
                fetched: HashMap::new(),
                directories: Vec::new(),
            },
        })
    }

    /// Returns the number of files so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counter.count
    }

    /// Reads for about a millisecond. Returns false if all files are counted.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn step(&mut self, log: &EventLog) -> Result<bool, Error> {
        let counter = &mut self.counter;
        let Some(cursor) = counter.directories.pop() else {
            let add = |found: &FoundEvent<'_>| {
                counter.add(found);
                Ok::<_, Error>(None)
            };
            return self.search.step(log.view().as_ref(), add);
        };
        let batch = next_events(
            log,
            self.association,
            &counter.filter,
            &cursor,
            EVENTS_STEP_MAX_COUNT,
        )?;
        let own = batch
            .events
            .iter()
            .filter(|event| event.sequence == cursor.sequence + 1);
        counter.count += own
            .filter(|event| event.data.size >= Some(counter.min_bytes))
            .count() as u64;
        if batch.cursor.sequence == cursor.sequence && !batch.is_at_end {
            counter.directories.push(batch.cursor);
        }
        Ok(true)
    }
}

impl Counter {
    fn add(&mut self, found: &FoundEvent<'_>) {
        if let Some((activity, file)) =
            Activity::of(&found.record).and_then(|activity| Some((activity, activity.file?)))
        {
            let has_room = self.fetched.len() < TALLY_FILES_MAX_COUNT || file.is_complete();
            let is_wanted = file.size >= self.min_bytes && self.filter.shows_file(activity.path, false);
            if is_wanted && (has_room || self.fetched.contains_key(&file.version)) {
                let before = self.fetched.get(&file.version).copied();
                let after = before.map_or(file, |before| SentFile {
                    bytes: before.bytes.saturating_add(file.bytes),
                    has_end: before.has_end || file.has_end,
                    ..file
                });
                self.fetched.insert(file.version, after);
                self.count +=
                    u64::from(after.is_complete() && !before.is_some_and(|sent| sent.is_complete()));
            }
        } else if let Some(event) = StoredEvent::of(found.number, &found.record) {
            match self.filter.effect(&event) {
                VisibleEffect::One(_) => self.count += u64::from(event.size >= self.min_bytes),
                VisibleEffect::Files(moved) if moved.directory.is_some() => {
                    self.directories.push(EventCursor::after(event.sequence - 1));
                }
                VisibleEffect::Files(_) | VisibleEffect::Nothing => {}
            }
        }
    }
}
