//! Stamps and stores the events of changes.

use std::collections::hash_map::Entry;
use std::ops::ControlFlow;

use filegrid_base::metrics;
use filegrid_tree::{AssociationId, Change, DirId, EventKind, Id, Op, Origin, ROOTS, Row, View, keys};
use foldhash::{HashMap, HashSet};

use super::{ChangeId, Committer};
use crate::StoreError;
use crate::event_log::{
    EventHeader, StoredEvent, checksum_key, event_key, last_event, oldest_event, oldest_event_key,
};
use crate::kv::KvBatch;

/// Directories whose paths stay known after a batch: 4 MiB with the longest ones.
const KNOWN_PATHS_MAX_COUNT: usize = 1024;

/// Key and value of a stored event.
type EventRow = (Vec<u8>, Vec<u8>);

/// Associations whose events are stored.
#[derive(Debug, Default)]
pub(super) struct StoredAssociations(pub(super) HashMap<AssociationId, StoredEvents>, KnownPaths);

/// Directories of recent events. Each change of a directory passes [`EventRows::set_parent`].
#[derive(Debug, Default)]
struct KnownPaths {
    /// Parents of the directories that were looked up, or that a batch has created or moved.
    parents: HashMap<DirId, Vec<u8>>,
    /// Paths of directories that were looked up.
    paths: HashMap<DirId, String>,
}

/// Extent of the stored events of an association.
#[derive(Debug, Default)]
pub(super) struct StoredEvents {
    /// Bytes of all events so far, also of removed ones.
    pub(super) end_bytes: u64,
    /// Oldest event that is still stored.
    pub(super) oldest: Option<EventHeader>,
    /// Version below which no late checksums are stored. Scans begin here, after the removed rows.
    pub(super) first_checksum: u64,
}

impl StoredAssociations {
    /// Reads the associations that `is_own` accepts.
    pub(super) fn read(view: &dyn View, is_own: &dyn Fn(AssociationId) -> bool) -> Result<Self, StoreError> {
        let mut stored: HashMap<AssociationId, StoredEvents> = HashMap::default();
        let (from, to) = keys::all(b'f');
        view.scan(&from, &to, &mut |key, _| {
            let association = key.get(1..).and_then(AssociationId::from_slice);
            if let Some(association) = association.filter(|association| is_own(*association)) {
                stored.insert(association, StoredEvents::default());
            }
            ControlFlow::Continue(())
        })?;
        for (association, events) in &mut stored {
            let oldest = event_key(*association, oldest_event(view, *association)?);
            view.get(&oldest, &mut |value| {
                events.oldest = Some(EventHeader::read(&oldest, value));
            })?;
            let last = event_key(*association, last_event(view, *association)?);
            view.get(&last, &mut |value| {
                events.end_bytes = EventHeader::read(&last, value).end_bytes;
            })?;
        }
        Ok(Self(stored, KnownPaths::default()))
    }

    /// Reads an association again, whose rows a move has replaced.
    pub(super) fn reload(&mut self, view: &dyn View, association: AssociationId) -> Result<(), StoreError> {
        self.0.remove(&association);
        self.0.extend(Self::read(view, &|other| other == association)?.0);
        self.1 = KnownPaths::default();
        Ok(())
    }
}

/// Reads the sequence of the last event of each association that `is_own` accepts.
pub(super) fn read_last_events(
    view: &dyn View,
    is_own: &dyn Fn(AssociationId) -> bool,
) -> Result<HashMap<AssociationId, u64>, StoreError> {
    let mut last = HashMap::default();
    let (from, to) = keys::all(b'e');
    view.scan(&from, &to, &mut |key, value| {
        let association = key.get(1..).and_then(AssociationId::from_slice);
        if let (Some(association), Ok(sequence)) = (association, value.try_into())
            && is_own(association)
        {
            last.insert(association, u64::from_le_bytes(sequence));
        }
        ControlFlow::Continue(())
    })?;
    Ok(last)
}

/// Change whose events are being stored.
pub(super) struct EventSource {
    change: String,
    version: u64,
    time_ms: i64,
    protocol: &'static str,
    origin: Origin,
    /// Sequence of the next event.
    next: u64,
    index: u32,
    count: u32,
}

/// Events that an applier collects.
pub(super) struct EventRows<'a> {
    node: u64,
    stored: &'a mut StoredAssociations,
    /// True if the events of the present change's association are stored. For others nothing is collected.
    is_stored: bool,
    source: Option<EventSource>,
    /// Sequence of the last event of each association.
    pub(super) last: HashMap<AssociationId, u64>,
    /// Associations with new stored events.
    pub(super) changed: HashSet<AssociationId>,
}

impl<'a> EventRows<'a> {
    pub(super) fn new(node: u64, stored: &'a mut StoredAssociations) -> Self {
        Self {
            node,
            stored,
            is_stored: false,
            source: None,
            last: HashMap::default(),
            changed: HashSet::default(),
        }
    }

    /// Starts with the events of a change, if those of its association are stored.
    ///
    /// `rows` are those of the changes before it in this batch.
    pub(super) fn begin(
        &mut self,
        (log, sequence): (u8, u64),
        change: &Change,
        view: &dyn View,
        rows: &mut KvBatch,
    ) -> Result<(), StoreError> {
        self.is_stored = self.stored.0.contains_key(&change.association);
        if change.stores_events() && !self.is_stored {
            self.enable(change.association, view, rows)?;
        }
        let events = change.events().filter(|_| self.is_stored);
        if self.is_stored && events.is_none() {
            self.keep_checksums(change, view, rows)?;
        }
        self.source = events.map(|events| EventSource {
            change: ChangeId {
                sequence,
                log,
                node: self.node,
            }
            .to_string(),
            version: change.version(),
            time_ms: change.time,
            protocol: change.protocol.name(),
            origin: change.origin(),
            next: events.first,
            index: 0,
            count: u32::try_from(events.count()).unwrap_or(u32::MAX),
        });
        Ok(())
    }

    /// Ends the batch, and limits the known directories. Before that the tree lacks some of them.
    pub(super) fn end(&mut self) {
        if self.stored.1.parents.len() > KNOWN_PATHS_MAX_COUNT {
            self.stored.1 = KnownPaths::default();
        }
    }

    /// Stores the checksums that a change adds to files, so that their events have them after a move.
    fn keep_checksums(
        &mut self,
        change: &Change,
        view: &dyn View,
        rows: &mut KvBatch,
    ) -> Result<(), StoreError> {
        let association = change.association;
        let stored = self.stored.0.get_mut(&association);
        let Some(stored) = stored.filter(|stored| stored.oldest.is_some()) else {
            return Ok(());
        };
        let mut last = self.last.get(&association).copied();
        for op in &change.ops {
            if let Op::Put {
                row: Row::File(file),
                was_unsummed: true,
                ..
            } = op
                && let Some(sha256) = &file.sha256
            {
                let sequence = last.map_or_else(|| last_event(view, association), Ok)?;
                last = Some(sequence);
                let value = [sequence.to_le_bytes().as_slice(), sha256].concat();
                rows.put(checksum_key(association, file.version), value);
                stored.first_checksum = stored.first_checksum.min(file.version);
            }
        }
        Ok(())
    }

    /// Stores the events of an association from now on.
    fn enable(
        &mut self,
        association: AssociationId,
        view: &dyn View,
        rows: &mut KvBatch,
    ) -> Result<(), StoreError> {
        self.is_stored = true;
        // Nothing was collected about the directories that this batch has created or moved.
        for (key, value) in &rows.entries {
            if let (Some(b'd'), Some(value)) = (key.first(), value) {
                self.set_parent(key, value);
            }
        }
        let last = match self.last.get(&association) {
            Some(last) => *last,
            None => last_event(view, association)?,
        };
        rows.put(oldest_event_key(association), (last + 1).to_le_bytes().to_vec());
        self.stored.0.insert(association, StoredEvents::default());
        Ok(())
    }

    /// Notes the parent of a directory that this batch creates or moves.
    pub(super) fn set_parent(&mut self, key: &[u8], value: &[u8]) {
        if let Some((directory, _)) = keys::split(key)
            && (self.is_stored || self.stored.1.parents.contains_key(&directory))
            && self.stored.1.parents.insert(directory, value.to_vec()).is_some()
        {
            // A known path leads only through directories whose parents are known.
            self.stored.1.paths.clear();
        }
    }

    fn parent(&mut self, view: &dyn View, directory: DirId) -> Result<(DirId, String), StoreError> {
        if let Entry::Vacant(unknown) = self.stored.1.parents.entry(directory) {
            let mut stored = None;
            view.get(&keys::parent(directory), &mut |value| {
                stored = Some(value.to_vec())
            })?;
            if let Some(stored) = stored {
                unknown.insert(stored);
            }
        }
        let parent = self.stored.1.parents.get(&directory).map(Vec::as_slice);
        let split = |value: &[u8]| {
            let (above, name) = value.split_first_chunk()?;
            Some((Id(*above), std::str::from_utf8(name).ok()?.to_owned()))
        };
        parent.and_then(split).ok_or_else(|| {
            StoreError::Damaged(format!(
                "cannot find the path of directory {directory}: it has no parent"
            ))
        })
    }

    /// Returns the path of an entry in the association's tree.
    fn path(&mut self, view: &dyn View, directory: DirId, name: &str) -> Result<String, StoreError> {
        if directory == ROOTS {
            return Ok("/".to_owned());
        }
        if !self.stored.1.paths.contains_key(&directory) {
            let (mut names, mut at) = (Vec::new(), directory);
            while at != ROOTS && !self.stored.1.paths.contains_key(&at) {
                let (above, name) = self.parent(view, at)?;
                names.push(name);
                at = above;
            }
            if at == ROOTS {
                // The last name is that of the association's root.
                names.pop();
            }
            let top = self.stored.1.paths.get(&at).cloned().unwrap_or_default();
            let path = names.iter().rev().fold(top, |path, name| path + "/" + name);
            self.stored.1.paths.insert(directory, path);
        }
        let above = self.stored.1.paths.get(&directory).map_or("", String::as_str);
        Ok([above, name].join("/"))
    }

    /// Returns the row of an event, before its operation is applied. Nothing if the events are not stored.
    pub(super) fn row(
        &mut self,
        view: &dyn View,
        association: AssociationId,
        kind: EventKind,
        op: &Op,
    ) -> Result<Option<EventRow>, StoreError> {
        if self.source.is_none() {
            return Ok(None);
        }
        let (path, from, row) = match op {
            Op::Put {
                directory, name, row, ..
            } => (self.path(view, *directory, name)?, None, Some(row)),
            // No path leads to the old directory: it had unfinished copies, or is the bin.
            Op::Rename {
                to_directory,
                to_name,
                row,
                ..
            } if matches!(kind, EventKind::DirectoryCopied | EventKind::FileCreated) => {
                (self.path(view, *to_directory, to_name)?, None, Some(row))
            }
            // The new directory is the bin.
            Op::Rename {
                from_directory,
                from_name,
                ..
            } if matches!(kind, EventKind::DirectoryDeleted | EventKind::FileDeleted) => {
                (self.path(view, *from_directory, from_name)?, None, None)
            }
            Op::Rename {
                from_directory,
                from_name,
                to_directory,
                to_name,
                row,
            } => {
                let from = self.path(view, *from_directory, from_name)?;
                (self.path(view, *to_directory, to_name)?, Some(from), Some(row))
            }
            Op::Remove { directory, name, .. } | Op::Detach { directory, name, .. } => {
                (self.path(view, *directory, name)?, None, None)
            }
            Op::Purge { .. } => return Ok(None),
        };
        let (Some(source), Some(stored)) = (&mut self.source, self.stored.0.get_mut(&association)) else {
            return Ok(None);
        };
        let is_with_contents = matches!(kind, EventKind::DirectoryMoved | EventKind::DirectoryCopied);
        let (version, size, crc32, directory) = match row {
            Some(Row::File(row)) => {
                let crc32 = row.has_crc32().then_some(row.crc32);
                (row.version, row.size, crc32, None)
            }
            Some(Row::Dir(row)) if is_with_contents => (source.version, 0, None, Some(row.id.0)),
            _ => (0, 0, None, None),
        };
        let mut event = StoredEvent {
            sequence: source.next,
            kind,
            path,
            from,
            directory,
            version,
            size,
            crc32,
            sha256: match row {
                Some(Row::File(row)) => row.sha256.as_ref().map(StoredEvent::checksum_text),
                _ => None,
            },
            time_ms: source.time_ms,
            change: source.change.clone(),
            index: source.index,
            count: source.count,
            protocol: source.protocol.to_owned(),
            actor: source.origin.actor.kind().to_owned(),
            name: source.origin.actor.name().to_owned(),
            address: source.origin.address,
            request_id: source.origin.request_id,
            reference: source.origin.reference.clone(),
            end_bytes: stored.end_bytes,
        };
        let row = event.encode(association)?;
        source.next += 1;
        source.index += 1;
        stored.end_bytes = event.end_bytes;
        stored.oldest.get_or_insert(EventHeader {
            sequence: event.sequence,
            end_bytes: event.end_bytes,
            time_ms: event.time_ms,
        });
        self.changed.insert(association);
        Ok(Some(row))
    }
}

impl Committer {
    /// Returns the sequence of the next event of an association, after those of all queued changes.
    pub fn next_event(&self, association: AssociationId) -> u64 {
        let last_events = self.last_events.borrow();
        last_events.get(&association).map_or(1, |last| last + 1)
    }

    /// Notes the events of an appended change.
    pub(super) fn note_events(&self, change: &Change) {
        if let Some(events) = change.events() {
            metrics::mine().events.add(events.count());
            self.last_events
                .borrow_mut()
                .insert(change.association, events.last());
        }
    }
}
