//! Applies changes to rows. All decisions are taken before, in [`resolve`](crate::resolve()).

use crate::{AssociationId, BlobId, Change, DirId, EventKind, Op, PurgedEntry, Row, TreeError, keys};

/// Receiver of the effects of a change.
pub trait Sink {
    /// Sets a row.
    fn put(&mut self, key: Vec<u8>, value: Vec<u8>);
    /// Removes a row if it exists.
    fn delete(&mut self, key: Vec<u8>);
    /// Records that a row now refers to a blob.
    fn blob_linked(&mut self, blob: BlobId, directory: DirId, name: &str);
    /// Records that a row no longer refers to a blob.
    fn blob_released(&mut self, blob: BlobId, directory: DirId, name: &str);
    /// Receives an event before the operation that causes it is applied.
    fn event(&mut self, _kind: EventKind, _op: &Op) {}
    /// Receives the sequence of the association's last event, after the operations of a change with events.
    fn events_end(&mut self, association: AssociationId, sequence: u64) {
        self.put(keys::last_event(association), sequence.to_le_bytes().to_vec());
    }
}

/// Passes the effects of a change to a sink, in order.
///
/// # Errors
///
/// None today. A later format may contain changes that this version cannot apply.
pub fn apply(change: &Change, sink: &mut dyn Sink) -> Result<(), TreeError> {
    if change.stores_events() {
        sink.put(keys::stores_events(change.association), Vec::new());
    }
    let events = change.events();
    for (index, op) in change.ops.iter().enumerate() {
        let kind = events.and_then(|events| events.kinds.get(index).copied());
        if let Some(kind) = kind.and_then(EventKind::from_number) {
            sink.event(kind, op);
        }
        one(change.association, op, sink);
    }
    if let Some(events) = events {
        sink.events_end(change.association, events.last());
    }
    Ok(())
}

fn one(association: AssociationId, op: &Op, sink: &mut dyn Sink) {
    match op {
        Op::Put {
            directory,
            name,
            row,
            released,
            linked,
            was_unsummed,
        } => {
            // Link first: a blob that both the old and the new row contain must never be without a reference.
            linked
                .iter()
                .for_each(|blob| sink.blob_linked(*blob, *directory, name));
            released
                .iter()
                .for_each(|blob| sink.blob_released(*blob, *directory, name));
            if *was_unsummed && unsummed(row).is_none() {
                sink.delete(keys::missing_sha256(*directory, name));
            }
            put_row(*directory, name, row, sink);
        }
        Op::Remove {
            directory,
            name,
            released,
        } => {
            released
                .iter()
                .for_each(|blob| sink.blob_released(*blob, *directory, name));
            sink.delete(keys::missing_sha256(*directory, name));
            sink.delete(keys::row(*directory, name));
        }
        Op::Rename {
            from_directory,
            from_name,
            to_directory,
            to_name,
            row,
        } => {
            for blob in row.blobs() {
                sink.blob_linked(blob, *to_directory, to_name);
                sink.blob_released(blob, *from_directory, from_name);
            }
            if unsummed(row).is_some() {
                sink.delete(keys::missing_sha256(*from_directory, from_name));
            }
            sink.delete(keys::row(*from_directory, from_name));
            put_row(*to_directory, to_name, row, sink);
        }
        Op::Detach { directory, name, id } => {
            sink.delete(keys::row(*directory, name));
            sink.put(keys::detached(*id), association.as_bytes().to_vec());
        }
        Op::Purge {
            directory,
            entries,
            done,
        } => purge(association, *directory, entries, *done, sink),
    }
}

fn put_row(directory: DirId, name: &str, row: &Row, sink: &mut dyn Sink) {
    if let Some(version) = unsummed(row) {
        sink.put(
            keys::missing_sha256(directory, name),
            version.to_le_bytes().to_vec(),
        );
    }
    if let Row::Dir(made) = row {
        let mut place = directory.0.to_vec();
        place.extend_from_slice(name.as_bytes());
        sink.put(keys::parent(made.id), place);
    }
    sink.put(keys::row(directory, name), row.encode());
}

fn purge(
    association: AssociationId,
    directory: DirId,
    entries: &[PurgedEntry],
    done: bool,
    sink: &mut dyn Sink,
) {
    for entry in entries {
        match entry {
            PurgedEntry::File { name, released } => {
                released
                    .iter()
                    .for_each(|blob| sink.blob_released(*blob, directory, name));
                sink.delete(keys::missing_sha256(directory, name));
                sink.delete(keys::row(directory, name));
            }
            PurgedEntry::Dir { name, id } => {
                sink.delete(keys::row(directory, name));
                sink.put(keys::detached(*id), association.as_bytes().to_vec());
            }
        }
    }
    if done {
        sink.delete(keys::detached(directory));
        sink.delete(keys::parent(directory));
    }
}

/// Returns the version of a file whose SHA-256 has to be computed.
///
/// Content at a storage target is not read for that.
fn unsummed(row: &Row) -> Option<u64> {
    match row {
        Row::File(file) if file.sha256.is_none() && !file.is_remote() => Some(file.version),
        _ => None,
    }
}
