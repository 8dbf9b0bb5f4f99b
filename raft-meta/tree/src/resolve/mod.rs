//! Resolves commands to changes.
//!
//! A command is validated in order, against the tree and its own previous operations. The result is all of its
//! row operations or an error. Its work is counted while it is resolved, and so are the bytes of its change.

mod bin;
mod copy;
mod delete;
mod held;
mod lookup;
mod make_dir;
mod moves;
mod numbered;
mod path_limits;
mod publish;
mod remote;
mod remove;
mod set_attributes;
mod unclaimed;

use std::cell::Cell;
use std::collections::HashMap;

pub use self::copy::{StagedCopy, copy_step};
use self::lookup::Found;
pub use self::numbered::numbered;
pub use self::unclaimed::is_vacant;
use crate::limits::COMMAND_MAX_STEPS;
use crate::{
    AssociationId, BinPolicy, CHANGE_MAX_BYTES, Change, ChangeEvents, Claim, Command, DirId, DirRow,
    EventKind, Fields, IdGenerator, LeavingFile, Op, Origin, PathSize, Protocol, ROOTS, Row, TreeError, View,
    keys,
};

/// Values that the committer sets once for a change.
#[derive(Debug, Clone, Copy)]
pub struct Stamp<'a> {
    /// Time in Unix milliseconds.
    pub now_ms: i64,
    /// Version of the first file that the change publishes, higher than all before in the association.
    ///
    /// Further files get the next versions, so that a checksum of one never matches another after they are
    /// swapped.
    pub version: u64,
    /// Protocol of the client.
    pub protocol: Protocol,
    /// Origin of the change.
    pub origin: &'a Origin,
    /// Sequence of the change's first event in the association; 0 if events are not counted.
    pub first_event: u64,
    /// Entries that go to the bin instead of being removed.
    pub bin: BinPolicy,
}

/// Resolves a command to a change. The change has no `ops` if nothing has to be done.
///
/// # Errors
///
/// Returns an error if the tree rejects the command.
pub fn resolve(
    view: &dyn View,
    association: AssociationId,
    stamp: Stamp<'_>,
    ids: &mut IdGenerator,
    command: &Command,
) -> Result<Change, TreeError> {
    resolve_with_claims(view, association, stamp, ids, command, None)
}

/// Works like [`resolve`], and keeps replaced versions as `claims` demands. It may ask twice for one.
///
/// # Errors
///
/// Returns an error if the tree rejects the command.
pub fn resolve_with_claims(
    view: &dyn View,
    association: AssociationId,
    stamp: Stamp<'_>,
    ids: &mut IdGenerator,
    command: &Command,
    claims: Option<&dyn Fn(LeavingFile<'_>) -> Claim>,
) -> Result<Change, TreeError> {
    let mut attempt = |bin| {
        let mut resolver = Resolver::new(view, association, Stamp { bin, ..stamp }, ids);
        resolver.claims = claims;
        resolver.resolve(command)
    };
    let mut resolved = attempt(stamp.bin);
    if matches!(resolved, Err(TreeError::TooLarge)) && stamp.bin.keeps_replaced {
        // Uploads of thousands of files must work, even if there is no room for their old versions in the change.
        let bin = BinPolicy {
            keeps_replaced: false,
            ..stamp.bin
        };
        resolved = attempt(bin);
    }
    resolved
}

struct Resolver<'a> {
    view: &'a dyn View,
    association: AssociationId,
    stamp: Stamp<'a>,
    ids: &'a mut IdGenerator,
    ops: Vec<Op>,
    /// Number of the [`EventKind`] of each operation, or 0.
    events: Vec<u8>,
    /// Estimated size of `ops` in bytes.
    ops_bytes: usize,
    /// Work that the command may still cause.
    steps_left: Cell<usize>,
    /// Limits of the directories that the command creates above its paths.
    path_limit: PathSize,
    /// Rows that this command has set or removed so far, by key.
    rows: HashMap<Vec<u8>, Option<Row>>,
    /// Entries of the view that were read, by key; `None` during the first path, as most commands have one.
    found: Option<HashMap<Vec<u8>, Found>>,
    /// Upper bound of the paths that this command has moved below each directory, relative to it.
    moved_in: HashMap<DirId, PathSize>,
    /// Directory of the bin, and the position for its next entry; `None` until the command needs it.
    bin: Option<(DirId, u128)>,
    claims: Option<&'a dyn Fn(LeavingFile<'_>) -> Claim>,
}

impl<'a> Resolver<'a> {
    fn new(
        view: &'a dyn View,
        association: AssociationId,
        stamp: Stamp<'a>,
        ids: &'a mut IdGenerator,
    ) -> Self {
        Self {
            view,
            association,
            stamp,
            ids,
            ops: Vec::new(),
            events: Vec::new(),
            ops_bytes: 0,
            steps_left: Cell::new(COMMAND_MAX_STEPS),
            path_limit: PathSize::LIMIT,
            rows: HashMap::new(),
            found: None,
            moved_in: HashMap::new(),
            bin: None,
            claims: None,
        }
    }

    fn resolve(mut self, command: &Command) -> Result<Change, TreeError> {
        self.execute(command)?;
        let mut change = self.finish()?;
        if *command == Command::StoreEvents {
            change.set_stores_events();
        }
        Ok(change)
    }

    fn execute(&mut self, command: &Command) -> Result<(), TreeError> {
        match command {
            Command::CreateRoot => self.root().map(drop),
            Command::Publish { files, make_parents } => self.publish(files, *make_parents),
            Command::MakeDir {
                path,
                parents,
                existing_ok,
            } => self.make_dir(path, *parents, *existing_ok),
            Command::PrepareDir { path } => self.prepare_dir(path),
            Command::Move { moves, replace } => self.moves(moves, *replace),
            Command::MoveOver { from, to } => self.move_over(from, to),
            Command::MoveVersion { from, to, version } => self.move_version(from, to, *version),
            Command::Copy {
                copies,
                is_deep,
                replace,
                staging,
            } => self.copy(copies, *is_deep, *replace, *staging),
            Command::Delete { paths, root } => self.delete(paths, root),
            Command::Remove { path, what } => self.remove(path, *what),
            Command::KeepUnconfirmed { path, content, base } => self.keep_unconfirmed(path, content, *base),
            Command::Restore { id, to, replace } => self.restore(id, to.as_ref(), *replace),
            Command::PurgeLocal { directory, names } => self.purge_local(*directory, names),
            Command::PurgeBin { ids, are_oldest } => self.purge_bin(ids, *are_oldest),
            Command::EmptyBin => self.empty_bin(),
            Command::Release { name, fate } => self.release(name, fate),
            Command::SetTime { path, mtime } => self.set_time(path, *mtime),
            Command::SetProperties { path, changes, mtime } => self.set_properties(path, changes, *mtime),
            Command::CreatePlaceholder { path, make_parents } => self.create_placeholder(path, *make_parents),
            Command::SettlePlaceholder { path, version } => self.settle_placeholder(path, *version),
            Command::StoreEvents => Ok(()),
            Command::SetSha256 { sums } => sums.iter().try_for_each(|sum| self.set_sha256(sum)),
            Command::Offload { files } => files.iter().try_for_each(|file| self.offload(file)),
            Command::Relocate { from, files } => files.iter().try_for_each(|file| self.relocate(from, file)),
            Command::Adopt {
                files,
                directories,
                has_events,
            } => self.adopt(files, directories, *has_events),
            Command::Recall {
                directory,
                name,
                version,
                content,
            } => self.recall(*directory, name, *version, content),
            Command::Recover { files, directories } => self.recover(files, directories),
            Command::RecoverRoot { row, last_event } => self.recover_root(row, *last_event),
            Command::All(commands) => commands.iter().try_for_each(|command| self.execute(command)),
        }
    }

    /// Returns the change with all operations.
    fn finish(self) -> Result<Change, TreeError> {
        let mut change = Change {
            association: self.association,
            time: self.stamp.now_ms,
            protocol: self.stamp.protocol,
            ops: self.ops,
            fields: Fields::default(),
        };
        let events = ChangeEvents {
            first: self.stamp.first_event,
            kinds: &self.events,
        };
        if events.first > 0 && events.count() > 0 {
            change.set_events(&events);
            let contains = |kind: EventKind| events.kinds.contains(&(kind as u8));
            if contains(EventKind::DirectoryMoved) || contains(EventKind::DirectoryCopied) {
                change.set_version(self.stamp.version);
            }
        }
        if !self.stamp.origin.is_system() {
            change.set_origin(self.stamp.origin);
        }
        if change.weight() > CHANGE_MAX_BYTES {
            return Err(TreeError::TooLarge);
        }
        Ok(change)
    }

    /// Adds an operation, with the event that clients see.
    fn push(&mut self, op: Op, event: Option<EventKind>) {
        match &op {
            Op::Put {
                directory, name, row, ..
            } => {
                self.rows.insert(keys::row(*directory, name), Some(row.clone()));
            }
            Op::Remove { directory, name, .. } | Op::Detach { directory, name, .. } => {
                self.rows.insert(keys::row(*directory, name), None);
            }
            Op::Rename {
                from_directory,
                from_name,
                to_directory,
                to_name,
                row,
            } => {
                self.rows.insert(keys::row(*from_directory, from_name), None);
                self.rows
                    .insert(keys::row(*to_directory, to_name), Some(row.clone()));
            }
            Op::Purge { .. } => {}
        }
        self.ops_bytes += op.weight();
        self.ops.push(op);
        self.events.push(event.map_or(0, |event| event as u8));
    }

    fn new_dir(&mut self, directory: DirId, name: &str, id: DirId) -> DirId {
        let Stamp { now_ms, protocol, .. } = self.stamp;
        let row = Row::Dir(DirRow {
            id,
            created_at: now_ms,
            updated_at: None,
            mtime: now_ms,
            protocol,
            fields: Fields::default(),
        });
        // Clients do not see that the root of an association is created.
        let event = (directory != ROOTS).then_some(EventKind::DirectoryCreated);
        self.push(Op::put(directory, name, row), event);
        id
    }
}
