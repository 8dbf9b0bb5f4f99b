//! Counts the files that have arrived, or were fetched, in a period.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher as _;
use std::ops::RangeInclusive;

use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, SentFile};
use filegrid_store::PathHint;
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
    /// True if a download by the actor that has stored the file does not count.
    pub ignores_uploader: bool,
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
    /// Files that count: a hash of each that has arrived, or the version of each that was fetched.
    files: HashSet<u64>,
    /// Ends of the fetched parts of other files, by version and start. A version names one file.
    parts: BTreeMap<(u64, u64), u64>,
    /// Positions in moved or copied directories, whose files arrive with them.
    directories: Vec<EventCursor>,
    /// Downloads that count unless their actor has stored the file; `None` if all count.
    doubtful: Option<Vec<Download>>,
}

/// Download, and the search for an upload of its file by the same actor.
struct Download {
    file: SentFile,
    actor: String,
    search: HistorySearch,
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
                files: HashSet::new(),
                parts: BTreeMap::new(),
                directories: Vec::new(),
                doubtful: wanted.ignores_uploader.then(Vec::new),
            },
        })
    }

    /// Returns the number of files so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counter.files.len() as u64
    }

    /// Reads for about a millisecond. Returns false if all files are counted.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn step(&mut self, log: &EventLog) -> Result<bool, Error> {
        let counter = &mut self.counter;
        if let Some(download) = counter.doubtful.as_mut().and_then(Vec::pop) {
            return counter.check(download, log).map(|()| true);
        }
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
        for event in own {
            if let Some(file) = &event.file {
                counter.add_arrived(&event.data.path, file.size, file.crc32);
            }
        }
        if batch.cursor.sequence == cursor.sequence && !batch.is_at_end {
            counter.directories.push(batch.cursor);
        }
        Ok(true)
    }
}

impl Counter {
    /// Counts a file, but not a repeated upload of the same content to the same path.
    fn add_arrived(&mut self, path: &str, size: u64, crc32: Option<u32>) {
        if size >= self.min_bytes {
            let hash = self.files.hasher().hash_one((path, size, crc32));
            self.files.insert(hash);
        }
    }

    /// Joins a part of a file with those that it touches, and counts the file once they cover it.
    fn add_fetched(&mut self, file: SentFile) {
        let (version, mut part) = (file.version, file.range());
        if self.files.contains(&version) || (part.is_empty() && !file.is_complete()) {
            return;
        }
        while let Some((&key, &end)) = self.parts.range((version, 0)..=(version, part.end)).next_back()
            && end >= part.start
        {
            self.parts.remove(&key);
            part = part.start.min(key.1)..part.end.max(end);
        }
        if part == (0..file.size) {
            self.files.insert(version);
        } else if self.parts.len() < TALLY_FILES_MAX_COUNT {
            self.parts.insert((version, part.start), part.end);
        }
    }

    fn add_download(&mut self, association: AssociationId, activity: &Activity<'_>, file: SentFile) {
        let Some(doubtful) = &mut self.doubtful else {
            return self.add_fetched(file);
        };
        let (actor, (directory, _)) = (
            activity.client.search_name(),
            activity.path.rsplit_once('/').unwrap_or_default(),
        );
        let mut probe = Probe::new(
            i64::MIN..=activity.time_ms,
            [EventKind::FileCreated as u8, EventKind::FileReplaced as u8],
        );
        probe.require(Some(actor), None, None);
        probe.allow_paths(&PathHint {
            directory: directory.to_owned(),
            // The upload may have had a temporary name.
            name: None,
        });
        let search = HistorySearch::new(&[association], probe, HistoryKey::END, 1);
        doubtful.push(Download {
            file,
            actor: actor.to_owned(),
            search,
        });
    }

    /// Searches a step further for the upload, and counts the download if there is none.
    fn check(&mut self, mut download: Download, log: &EventLog) -> Result<(), Error> {
        let mut is_own = false;
        let continues = download.search.step(log.view().as_ref(), |found| {
            let change = StoredEvent::of(found.number, &found.record);
            is_own |= found.record.client.search_name() == download.actor
                && change.is_some_and(|change| change.version == download.file.version);
            Ok::<_, Error>(None)
        })?;
        match &mut self.doubtful {
            _ if is_own => {}
            Some(doubtful) if continues => doubtful.push(download),
            _ => self.add_fetched(download.file),
        }
        Ok(())
    }

    fn add(&mut self, found: &FoundEvent<'_>) {
        if let Some((activity, file)) =
            Activity::of(&found.record).and_then(|activity| Some((activity, activity.file?)))
        {
            if file.size >= self.min_bytes && self.filter.shows_file(activity.path, false) {
                self.add_download(found.association, &activity, file);
            }
        } else if let Some(event) = StoredEvent::of(found.number, &found.record) {
            match self.filter.effect(&event) {
                VisibleEffect::One(seen) => self.add_arrived(&seen.path, event.size, event.crc32),
                VisibleEffect::Files(moved) if moved.directory.is_some() => {
                    self.directories.push(EventCursor::after(event.sequence - 1));
                }
                VisibleEffect::Files(_) | VisibleEffect::Nothing => {}
            }
        }
    }
}
