//! Reads the events of an association for one consumer.

use std::ops::ControlFlow;
use std::time::Instant;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_store::{EventLog, EventPage, StoredEvent};
use filegrid_tree::{
    AssociationId, FileRow, Id, ROOTS, Row, RowRef, TreeError, TreePath, View, keys, lookup, walk,
};

use super::client_event::{ClientEvent, EventActor, FileVersion};
use super::cursor::EventCursor;
use super::filter::{EventFilter, EventType, MovedDirectory, VisibleEffect, VisibleEvent};
use crate::limits::{EVENTS_STEP_MAX_COUNT, EVENTS_STEP_MIN_COUNT, EVENTS_STEP_TIMEOUT};

/// Length of all paths after which a batch ends.
///
/// Data of earlier versions can have paths of megabytes, and an event has some copies of them.
const PATHS_MAX_BYTES: usize = 1 << 20;

/// Next events that a consumer sees.
#[derive(Debug)]
pub struct EventBatch {
    /// Events in order; empty if the consumer sees none of those that were read.
    pub events: Vec<ClientEvent>,
    /// Position after them, from which the consumer continues.
    pub cursor: EventCursor,
    /// First and last sequence of the events after the old position that are no longer stored.
    pub expired: Option<(u64, u64)>,
    /// True if there are no events after `cursor` yet.
    pub is_at_end: bool,
}

/// SHA-256 of a version of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChecksumState {
    /// The checksum, in hexadecimal.
    Known(String),
    /// The checksum is not computed yet.
    Pending,
    /// No checksum follows: the file has left its path or is only in a bucket, or there is no content.
    Gone,
}

/// Reads the next events that a consumer sees, at most `max`.
///
/// A call reads a limited number of events, and of files in moved directories, for a limited time. So it may return no
/// event before the end.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn next_events(
    log: &EventLog,
    association: AssociationId,
    filter: &EventFilter,
    cursor: &EventCursor,
    max: usize,
) -> Result<EventBatch, Error> {
    let count = max.clamp(EVENTS_STEP_MIN_COUNT, EVENTS_STEP_MAX_COUNT);
    let page = log.after(association, cursor.sequence, count)?;
    read(log.view().as_ref(), association, filter, cursor, &page, max)
}

/// Returns the position before the oldest stored event of an association.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn oldest(log: &EventLog, association: AssociationId) -> Result<EventCursor, Error> {
    Ok(EventCursor::after(log.after(association, 0, 1)?.expired))
}

/// Returns the SHA-256 of the file of an event.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn checksum_of(
    log: &EventLog,
    association: AssociationId,
    event: &ClientEvent,
) -> Result<ChecksumState, Error> {
    match (&event.data.checksum, &event.file) {
        (Some(known), _) => Ok(ChecksumState::Known(known.clone())),
        (None, Some(file)) => find_checksum(log.view().as_ref(), association, file),
        (None, None) => Ok(ChecksumState::Gone),
    }
}

/// Works like [`next_events`] on events that were read.
///
/// The page begins after the cursor, and the tree is not older than the page.
pub(super) fn read(
    view: &dyn View,
    association: AssociationId,
    filter: &EventFilter,
    cursor: &EventCursor,
    page: &EventPage,
    max: usize,
) -> Result<EventBatch, Error> {
    if cursor.sequence > page.last {
        // `DATA` was replaced by an older copy. The next events will have these numbers once more.
        return Ok(EventBatch {
            events: Vec::new(),
            cursor: EventCursor::after(page.last),
            expired: Some((page.last + 1, cursor.sequence)),
            is_at_end: true,
        });
    }
    let first = cursor.sequence + page.expired;
    let expired = (page.expired > 0).then_some((cursor.sequence + 1, first));
    let earliest_ms = page.events.iter().map(|event| event.time_ms).min();
    let dated = filter.dated(view, association, earliest_ms.unwrap_or(i64::MAX))?;
    let filters: Vec<_> = page.events.iter().map(|event| dated.at(event.time_ms)).collect();
    let mut batch = BatchBuilder {
        view,
        association,
        filter,
        max: max.max(1),
        since_ms: dated.horizon.earliest_ms(),
        files_left: EVENTS_STEP_MAX_COUNT,
        path_bytes: 0,
        end: clock::monotonic() + EVENTS_STEP_TIMEOUT,
        events: Vec::new(),
    };
    let mut position = EventCursor::after(first);
    let mut inside = cursor.inside.clone().filter(|_| expired.is_none());
    for (event, filter) in page.events.iter().zip(&filters) {
        batch.filter = filter.as_ref();
        position = batch.add(event, inside.take())?;
        if position.inside.is_some() || batch.is_full() || batch.is_late() {
            break;
        }
    }
    Ok(EventBatch {
        events: batch.events,
        is_at_end: position.sequence >= page.last,
        cursor: position,
        expired,
    })
}

/// Collects the events of a batch.
pub(super) struct BatchBuilder<'a> {
    pub(super) view: &'a dyn View,
    pub(super) association: AssociationId,
    pub(super) filter: &'a EventFilter,
    max: usize,
    /// Time before which the consumer sees no events.
    since_ms: i64,
    /// Number of entries in moved directories that may still be read.
    pub(super) files_left: usize,
    /// Length of the paths in `events`.
    path_bytes: usize,
    end: Instant,
    events: Vec<ClientEvent>,
}

impl BatchBuilder<'_> {
    pub(super) fn is_full(&self) -> bool {
        // Each call must read at least one file, or the position would stay the same.
        let has_read_files = self.files_left < EVENTS_STEP_MAX_COUNT;
        self.events.len() >= self.max
            || self.files_left == 0
            || self.path_bytes >= PATHS_MAX_BYTES
            || (has_read_files && self.is_late())
    }

    fn is_late(&self) -> bool {
        clock::monotonic() >= self.end
    }

    /// Adds what the consumer sees of an event, and returns the position after it.
    ///
    /// `inside` is the position in a moved directory whose first files the consumer has already.
    fn add(&mut self, event: &StoredEvent, inside: Option<String>) -> Result<EventCursor, Error> {
        let after = EventCursor::after(event.sequence);
        if event.time_ms < self.since_ms {
            return Ok(after);
        }
        if let Some(view) = self.filter.view_for_parts(event) {
            return self.add_parts(view, event, inside);
        }
        match self.filter.effect(event) {
            VisibleEffect::Nothing => {}
            VisibleEffect::One(visible) => {
                let id = format!("{}-{}", event.change, event.index);
                self.push_stored(event, id, visible, after.clone())?;
            }
            VisibleEffect::Files(moved) => {
                if let Some(inside) = self.add_files(event, moved, inside)? {
                    return Ok(within(event, inside));
                }
            }
        }
        Ok(after)
    }

    /// Adds the events of a moved directory. Returns the last path in it if more of them follow.
    fn add_files(
        &mut self,
        event: &StoredEvent,
        mut moved: MovedDirectory<'_>,
        inside: Option<String>,
    ) -> Result<Option<String>, Error> {
        let id = format!("{}-{}", event.change, event.index);
        if let (None, Some(first)) = (&inside, moved.first.take()) {
            self.push_stored(event, id.clone(), first, within(event, String::new()))?;
        }
        let mut inside = inside.unwrap_or_default();
        if let Some(directory) = moved.directory
            && !self.walk_files(event, &moved, directory, &mut inside)?
        {
            return Ok(Some(inside));
        }
        if let Some(last) = moved.last.take() {
            if self.is_full() {
                return Ok(Some(inside));
            }
            // The ID has no version of a file, so it differs from all others of the move.
            self.push_stored(event, format!("{id}-0"), last, EventCursor::after(event.sequence))?;
        }
        Ok(None)
    }

    /// Adds the events of files below a moved directory, after the path `inside`, which it moves.
    ///
    /// Returns false if more may follow.
    fn walk_files(
        &mut self,
        event: &StoredEvent,
        moved: &MovedDirectory<'_>,
        directory: &str,
        inside: &mut String,
    ) -> Result<bool, Error> {
        if self.is_full() {
            return Ok(false);
        }
        let Some(directory) = self.present_path(event, directory)? else {
            return Ok(true);
        };
        let after = TreePath::from_walk(&format!("{directory}{inside}"));
        let (view, mut is_complete, mut failed) = (self.view, true, None);
        let top = TreePath::from_walk(&directory);
        walk(view, self.association, &top, Some(&after), &mut |path, row| {
            if self.is_full() {
                is_complete = false;
                return ControlFlow::Break(());
            }
            self.files_left -= 1;
            path.get(directory.len()..).unwrap_or_default().clone_into(inside);
            let visible = row
                .version()
                .filter(|_| !is_hidden_file(self.filter, event, &row));
            let visible = visible.and_then(|_| self.filter.file_of(moved, inside));
            let Some(visible) = visible else {
                return ControlFlow::Continue(());
            };
            match row.to_row() {
                Ok(Row::File(row)) => self.push_file(event, visible, path, &row, inside),
                Ok(Row::Dir(_)) => {}
                Err(error) => {
                    failed = Some(error);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })?;
        failed.map_or(Ok(is_complete), |error| Err(error.into()))
    }

    /// Returns the present path of a directory that an event has moved, or of one below it.
    ///
    /// `None` if it is deleted or outside the consumer's root. The consumer gets a later event about that.
    fn present_path(&self, event: &StoredEvent, directory: &str) -> Result<Option<String>, Error> {
        let Some(id) = event.directory else {
            return Ok(Some(directory.to_owned()));
        };
        let Some(present) = directory_path(self.view, self.association, id)? else {
            return Ok(None);
        };
        // Only the path of the root has a slash at its end. It has such an event if its deleted contents are restored.
        let [moved, directory] = [event.path.as_str(), directory].map(|path| path.trim_end_matches('/'));
        let present = present + directory.get(moved.len()..).unwrap_or_default();
        let is_uniform = |path: &str| self.filter.view.as_ref().is_none_or(|view| view.is_uniform(path));
        Ok(Some(present).filter(|path| self.filter.below_root(path).is_some() && is_uniform(path)))
    }

    pub(super) fn push_file(
        &mut self,
        event: &StoredEvent,
        visible: VisibleEvent,
        path: &str,
        row: &FileRow,
        inside: &str,
    ) {
        let id = format!("{}-{}-{}", event.change, event.index, row.version);
        let file = has_content(visible.kind).then(|| FileVersion {
            path: path.to_owned(),
            version: row.version,
            size: row.size,
            crc32: row.has_crc32().then_some(row.crc32),
        });
        let checksum = row.sha256.filter(|_| file.is_some());
        let cursor = within(event, inside.to_owned());
        let mut shown = ClientEvent::new(self.association, event, id, visible, file, cursor);
        shown.data.checksum = checksum.as_ref().map(StoredEvent::checksum_text);
        self.push(event, shown);
    }

    /// Adds an event that is stored itself.
    pub(super) fn push_stored(
        &mut self,
        event: &StoredEvent,
        id: String,
        visible: VisibleEvent,
        cursor: EventCursor,
    ) -> Result<(), Error> {
        let shown = client_event(self.view, self.association, event, id, visible, cursor)?;
        self.push(event, shown);
        Ok(())
    }

    fn push(&mut self, stored: &StoredEvent, mut event: ClientEvent) {
        if self.filter.hides_actor(&stored.actor, &stored.name) {
            event.data.actor = EventActor::new(&stored.actor, "");
            event.data.client_address = None;
            event.data.reference = None;
        }
        let from = event.data.from.as_ref().map_or(0, String::len);
        self.path_bytes += event.data.path.len() + from;
        self.events.push(event);
    }
}

/// Returns a stored event as a client sees it, with the checksum of its file if that is known.
pub(super) fn client_event(
    view: &dyn View,
    association: AssociationId,
    event: &StoredEvent,
    id: String,
    visible: VisibleEvent,
    cursor: EventCursor,
) -> Result<ClientEvent, Error> {
    let file = has_content(visible.kind).then(|| FileVersion {
        path: event.path.clone(),
        version: event.version,
        size: event.size,
        crc32: event.crc32,
    });
    let checksum = match (&file, &event.sha256) {
        (None, _) => ChecksumState::Gone,
        (Some(_), Some(known)) => ChecksumState::Known(known.clone()),
        (Some(file), None) => find_checksum(view, association, file)?,
    };
    let mut event = ClientEvent::new(association, event, id, visible, file, cursor);
    if let ChecksumState::Known(checksum) = checksum {
        event.set_checksum(checksum);
    }
    Ok(event)
}

/// Returns the present path of a directory by its ID; `None` if it was deleted.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn directory_path(
    view: &dyn View,
    association: AssociationId,
    directory: [u8; 16],
) -> Result<Option<String>, Error> {
    let (mut names, mut at) = (Vec::new(), Id(directory));
    while at != ROOTS {
        let mut parent = None;
        let found = view.get(&keys::parent(at), &mut |place| {
            let place = place.split_first_chunk();
            parent = place.map(|(above, name)| (Id(*above), String::from_utf8_lossy(name).into_owned()));
        });
        found.map_err(TreeError::from)?;
        let Some((above, name)) = parent else {
            return Ok(None);
        };
        names.push(name);
        at = above;
    }
    // The last name is that of the association's root.
    names.pop();
    let path = names
        .iter()
        .rev()
        .fold(String::new(), |path, name| path + "/" + name);
    let row = lookup(view, association, &TreePath::from_walk(&path))?;
    let is_there = matches!(row, Some(Row::Dir(row)) if row.id.0 == directory);
    Ok(is_there.then_some(path))
}

/// Returns true if a file in a moved directory gets no event from that move.
pub(super) fn is_hidden_file(filter: &EventFilter, event: &StoredEvent, row: &RowRef<'_>) -> bool {
    // A file that was uploaded after the move has an event of its own.
    let is_later = event.version > 0
        && row.version().is_some_and(|version| version > event.version)
        && row.created_at() > event.time_ms;
    is_later || (row.is_placeholder() && !filter.shows_placeholders())
}

/// Returns a position within an event that moves a directory.
pub(super) fn within(event: &StoredEvent, inside: String) -> EventCursor {
    EventCursor {
        sequence: event.sequence.saturating_sub(1),
        inside: Some(inside),
    }
}

/// Returns true if events of a type show the content of a file.
fn has_content(kind: EventType) -> bool {
    matches!(
        kind,
        EventType::FileCreated | EventType::FileReplaced | EventType::FileMoved
    )
}

fn find_checksum(
    view: &dyn View,
    association: AssociationId,
    file: &FileVersion,
) -> Result<ChecksumState, Error> {
    let row = lookup(view, association, &TreePath::from_walk(&file.path))?;
    Ok(match row {
        Some(Row::File(row)) if row.version == file.version => match &row.sha256 {
            Some(sha256) => ChecksumState::Known(StoredEvent::checksum_text(sha256)),
            None if row.is_evicted() => ChecksumState::Gone,
            None => ChecksumState::Pending,
        },
        _ => StoredEvent::late_checksum(view, association, file.version)?
            .map_or(ChecksumState::Gone, ChecksumState::Known),
    })
}
