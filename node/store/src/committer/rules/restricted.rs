//! Refuses moves, restores and changes of folders that would lift a restriction of an account.
//!
//! The registry knows a restriction by its path. A directory that a move takes away from that path gets a mark, and
//! each directory above it gets a signpost. A later move follows the signposts below the moved directory, so it reads
//! nothing about other accounts. A delete needs no mark, because the entry of the bin stores its old path.
//!
//! # Layout
//!
//! Rows of a consumer, from cluster version 0.5:
//!
//! - Mark: `w`, `c`, association (16), directory (16); IDs of accounts by restricted path, as JSON.
//! - Signpost: the same key, followed by the name of a subdirectory that may lead to a mark; empty.
//!
//! In a mark, `file:` precedes the path of a file in the directory.
//!
//! # Crash
//!
//! A change and its rows are in one batch of the log.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Account, AccountView, AssociationState, Registry, Rights};
use filegrid_tree::{
    AssociationId, CHANGE_MAX_BYTES, Change, Command, DirId, Id, Op, PurgedEntry, ROOTS, Row, RowRef,
    TreeError, TreePath, View, keys, root_name,
};

use crate::committer::transaction::Transaction;
use crate::limits::RESTRICTION_STEPS_MAX_COUNT;
use crate::moves::owned_rows::with_prefix;
use crate::{ChangeSource, Consumer, DirectoryPlace, StoreError, place_of};

/// Upper estimate of the bytes that a row needs in the log besides its key and value.
const ROW_OVERHEAD_BYTES: usize = 48;
/// Precedes the restricted path of a file. A file has no ID, so it is in the mark of its directory.
const FILE_PREFIX: &str = "file:";

/// New values of marks and signposts by key; `None` removes the row.
type Rows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;
/// IDs of accounts by restricted path.
type Mark = BTreeMap<String, BTreeSet<u64>>;

/// Client that moves or restores entries. Committers call it, so it must not wait.
pub trait Mover: std::fmt::Debug + Send + Sync {
    /// Returns the current registry.
    fn registry(&self) -> Arc<Registry>;

    /// Returns true if a refusal may tell the client the name of an account.
    fn may_know(&self, account: &Account) -> bool;
}

/// Checks that a resolved change lifts no restriction, and puts its marks and signposts.
pub(super) fn keep_restrictions(
    transaction: &mut Transaction<'_>,
    source: &ChangeSource,
    command: &Command,
    change: &Change,
) -> Result<(), StoreError> {
    if change.ops.iter().all(|op| vacated_place(op).is_none()) {
        return Ok(());
    }
    // A signpost that is only queued stays. It does no harm, because a signpost need not lead to a mark.
    let mut rows = obsolete_rows(transaction.stored(), change)?;
    if let Some(mover) = source.mover.as_deref() {
        rows.extend(check_restrictions(
            transaction,
            transaction,
            &Rows::new(),
            mover,
            command,
            change,
        )?);
    }
    transaction.put(rows);
    Ok(())
}

/// Returns the parent and the name of the directory that an operation moves or deletes.
fn vacated_place(op: &Op) -> Option<(DirId, &str)> {
    match op {
        Op::Rename {
            from_directory,
            from_name,
            row: Row::Dir(_),
            ..
        } => Some((*from_directory, from_name.as_str())),
        Op::Detach { directory, name, .. } => Some((*directory, name.as_str())),
        Op::Rename { .. } | Op::Put { .. } | Op::Remove { .. } | Op::Purge { .. } => None,
    }
}

/// Returns the key of a signpost, or of the mark for an empty name.
fn key_of(association: AssociationId, directory: DirId, name: &str) -> Vec<u8> {
    Consumer::Restricted.key(&[association.as_bytes(), &directory.0, name.as_bytes()])
}

/// Returns the removals of the signposts and marks whose directories a change takes away.
pub(crate) fn obsolete_rows(view: &dyn View, change: &Change) -> Result<Rows, StoreError> {
    let mut places = Vec::new();
    for op in &change.ops {
        places.extend(vacated_place(op));
        if let Op::Purge {
            directory,
            entries,
            done,
        } = op
        {
            places.extend(done.then_some((*directory, "")));
            places.extend(entries.iter().filter_map(|entry| match entry {
                PurgedEntry::Dir { name, .. } => Some((*directory, name.as_str())),
                PurgedEntry::File { .. } => None,
            }));
        }
    }
    let mut rows = Rows::new();
    for (directory, name) in places {
        let key = key_of(change.association, directory, name);
        if view.get(&key, &mut |_| {})? {
            rows.insert(key, None);
        }
    }
    Ok(rows)
}

/// Checks that a move or restore lifts no restriction, and returns its marks and signposts.
///
/// `change` is `command`, resolved against `tree`. Earlier marks and signposts are in `stored` and `queued`.
///
/// # Errors
///
/// [`StoreError::Restricted`], the command concerns too many restrictions, or the tree cannot be read.
pub fn check_restrictions(
    tree: &dyn View,
    stored: &dyn View,
    queued: &Rows,
    mover: &dyn Mover,
    command: &Command,
    change: &Change,
) -> Result<Rows, StoreError> {
    let (registry, association) = (mover.registry(), change.association);
    let accounts = registry.association_state(association);
    let Some(accounts) = accounts.filter(|accounts| accounts.has_restricted_paths()) else {
        return Ok(Rows::new());
    };
    let mut replay = Replay {
        tree,
        stored,
        queued,
        association,
        accounts,
        directories: HashMap::new(),
        carried: BTreeMap::new(),
        rows: Rows::new(),
        steps: 0,
    };
    match command {
        Command::Move { moves, .. } => moves
            .iter()
            .try_for_each(|(from, to)| replay.move_entry(from, to))?,
        Command::MoveOver { from, to } => replay.move_entry(from, to)?,
        Command::Restore { to, .. } => replay.restore(change, to.as_ref())?,
        _ => {
            return Err(StoreError::Bug(
                "a command that moves nothing has a mover".to_owned(),
            ));
        }
    }
    for carried in replay.carried.values() {
        carried.check(&registry, association, mover)?;
    }
    if registry.cluster_version() < Level::V0_5 {
        return Ok(Rows::new());
    }
    let rows = replay.rows.iter();
    let bytes = rows.map(|(key, value)| ROW_OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, Vec::len));
    if !replay.rows.is_empty() && change.weight() + bytes.sum::<usize>() > CHANGE_MAX_BYTES {
        return Err(TreeError::TooLarge.into());
    }
    Ok(replay.rows)
}

/// Returns a restricted path whose directory has moved to where a new view gives further rights.
///
/// Returns the present path and such a right too. A view that drops the restriction itself opens nothing.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn find_opened(
    tree: &dyn View,
    account: &Account,
    new: &AccountView,
) -> Result<Option<(TreePath, TreePath, &'static str)>, StoreError> {
    let old = account
        .view()
        .map_err(|error| StoreError::Bug(error.to_string()))?;
    let (first, end) = with_prefix(Consumer::Restricted.key(&[account.association.as_bytes()]));
    let mut marked = Vec::new();
    tree.scan(&first, &end, &mut |key, value| {
        let directory = key.get(first.len()..).and_then(|id| id.try_into().ok());
        if let Some((directory, mark)) = directory.zip(serde_json::from_slice::<Mark>(value).ok()) {
            let own = mark.into_iter().filter(|(_, ids)| ids.contains(&account.id));
            marked.extend(own.map(|(key, _)| (Id(directory), key)));
        }
        ControlFlow::Continue(())
    })?;
    for (directory, key) in marked {
        let (restricted, file) = split_mark_key(&key);
        let (Some(restricted), DirectoryPlace::Tree(_, names)) =
            (present_path(new, restricted), place_of(tree, directory)?)
        else {
            continue;
        };
        let path = TreePath::from_walk(&names.join("/")).join(&TreePath::from_walk(file));
        if let Some(right) = gained_right(new, restricted, old.rights_at(path.as_str()), &path) {
            return Ok(Some((restricted.clone(), path, right)));
        }
    }
    Ok(None)
}

/// Splits a key of a mark into the restricted path and the name of the file; empty for a directory.
fn split_mark_key(key: &str) -> (&str, &str) {
    match key.strip_prefix(FILE_PREFIX) {
        Some(path) => (path, path.rsplit('/').next().unwrap_or_default()),
        None => (key, ""),
    }
}

/// Returns the path of a marked restriction; `None` if the account is rid of it.
///
/// Another root changes the paths of all folders, and lifts no restriction.
fn present_path<'v>(view: &'v AccountView, marked: &str) -> Option<&'v TreePath> {
    let has_its_name = |path: &&TreePath| {
        let name = path.strip_prefix(view.root());
        view.place_of(marked).is_none() && name.is_some_and(|name| marked.ends_with(name.as_str()))
    };
    let unchanged = view.restricted_paths().find(|path| path.as_str() == marked);
    unchanged.or_else(|| view.restricted_paths().find(has_its_name))
}

/// Restricted directory whose path a command changes.
struct Carried {
    mark: Mark,
    /// Path before the command.
    from: TreePath,
    /// Path after the command.
    to: TreePath,
}

/// Returns the name of a right at a path that was granted neither `before` nor by the restriction.
///
/// A directory may always return to the rights that its restriction grants.
fn gained_right(
    view: &AccountView,
    restricted: &TreePath,
    before: Rights,
    path: &TreePath,
) -> Option<&'static str> {
    let allowed = view.rights_at(restricted.as_str()).or(before);
    let mut rights = view.rights_at(path.as_str()).iter();
    rights
        .find(|right| !allowed.has(*right))
        .map(|right| right.name())
}

impl Carried {
    fn check(
        &self,
        registry: &Registry,
        association: AssociationId,
        mover: &dyn Mover,
    ) -> Result<(), StoreError> {
        for (key, ids) in &self.mark {
            let (restricted, file) = split_mark_key(key);
            let file = TreePath::from_walk(file);
            let (from, to) = (self.from.join(&file), self.to.join(&file));
            for account in ids.iter().filter_map(|id| registry.account(association, *id)) {
                let view = account
                    .view()
                    .map_err(|error| StoreError::Bug(error.to_string()))?;
                let Some(restricted) = present_path(&view, restricted) else {
                    continue;
                };
                if let Some(right) = gained_right(&view, restricted, view.rights_at(from.as_str()), &to) {
                    let account = if mover.may_know(account) {
                        format!("the account {}", account.username)
                    } else {
                        "an account".to_owned()
                    };
                    return Err(StoreError::Restricted { account, right });
                }
            }
        }
        Ok(())
    }
}

/// Follows the restricted directories through the moves of one command.
struct Replay<'a> {
    tree: &'a dyn View,
    stored: &'a dyn View,
    queued: &'a Rows,
    association: AssociationId,
    accounts: &'a AssociationState,
    /// Directories by the key of their entry, after the moves so far.
    directories: HashMap<Vec<u8>, Option<DirId>>,
    carried: BTreeMap<DirId, Carried>,
    rows: Rows,
    steps: usize,
}

impl Replay<'_> {
    fn move_entry(&mut self, from: &TreePath, to: &TreePath) -> Result<(), StoreError> {
        let (Some(old_key), Some(new_key)) = (self.entry_key(from)?, self.entry_key(to)?) else {
            return Err(StoreError::Bug(
                "a resolved move has no parent directory".to_owned(),
            ));
        };
        let Some(moved) = self.directory(&old_key)? else {
            return Ok(());
        };
        self.directories.insert(old_key, None);
        self.directories.insert(new_key, Some(moved));
        self.carry(moved, from, to)
    }

    fn restore(&mut self, change: &Change, to: Option<&TreePath>) -> Result<(), StoreError> {
        for op in &change.ops {
            if let Op::Put {
                directory,
                name,
                row: Row::Dir(created),
                ..
            } = op
            {
                self.directories
                    .insert(keys::row(*directory, name), Some(created.id));
            }
            if let Op::Rename {
                from_directory,
                from_name,
                to_directory,
                to_name,
                row: Row::Dir(restored),
            } = op
            {
                let mut deletion = Ok(None);
                self.tree
                    .get(&keys::row(*from_directory, from_name), &mut |bytes| {
                        deletion = Row::decode(bytes).map(|row| row.deletion());
                    })?;
                let from = TreePath::from_walk(&deletion?.unwrap_or_default().path);
                self.directories
                    .insert(keys::row(*to_directory, to_name), Some(restored.id));
                self.carry(restored.id, &from, to.unwrap_or(&from))?;
            }
        }
        Ok(())
    }

    /// Notes the restricted directories at or below one that has just arrived at `to`.
    fn carry(&mut self, moved: DirId, from: &TreePath, to: &TreePath) -> Result<(), StoreError> {
        let (mut marks, accounts) = (self.marks_below(moved)?, self.accounts);
        for (path, account) in accounts.restrictions_below(from) {
            self.spend(1)?;
            let mark = marks
                .entry(path.strip_prefix(from).unwrap_or_default())
                .or_default();
            mark.entry(path.to_string()).or_default().insert(account);
        }
        // Children come first, because a file adds to the mark of its directory.
        while let Some((below, mark)) = marks.pop_last() {
            let path = to.join(&below);
            self.spend(path.depth())?;
            let Some((parents, directory)) = self.descend(&path)? else {
                if let (Some(parent), Some(key)) = (below.parent(), self.entry_key(&path)?)
                    && self.tree.get(&key, &mut |_| {})?
                {
                    let above = marks.entry(parent).or_default();
                    for (restricted, ids) in mark {
                        above
                            .entry(format!("{FILE_PREFIX}{restricted}"))
                            .or_default()
                            .extend(ids);
                    }
                }
                continue;
            };
            let mark = self.without_missing_files(directory, mark)?;
            for (parent, name) in parents.into_iter().zip(path.names()) {
                self.rows
                    .insert(key_of(self.association, parent, name), Some(Vec::new()));
            }
            let value = serde_json::to_vec(&mark).map_err(|error| StoreError::Bug(error.to_string()))?;
            self.rows
                .insert(key_of(self.association, directory, ""), Some(value));
            let earlier = self.carried.remove(&directory);
            let from = earlier.map_or_else(|| from.join(&below), |earlier| earlier.from);
            self.carried.insert(directory, Carried { mark, from, to: path });
        }
        Ok(())
    }

    /// Returns the mark of a directory without the files that have left it.
    fn without_missing_files(&self, directory: DirId, mark: Mark) -> Result<Mark, StoreError> {
        let mut kept = Mark::new();
        for (key, ids) in mark {
            let (_, file) = split_mark_key(&key);
            if file.is_empty() || self.tree.get(&keys::row(directory, file), &mut |_| {})? {
                kept.insert(key, ids);
            }
        }
        Ok(kept)
    }

    /// Returns the marks of a directory and of those below it, by their paths from it on.
    fn marks_below(&mut self, top: DirId) -> Result<BTreeMap<TreePath, Mark>, StoreError> {
        let (mut marks, mut pending) = (BTreeMap::new(), vec![(top, TreePath::root())]);
        while let Some((directory, path)) = pending.pop() {
            let (first, end) = with_prefix(key_of(self.association, directory, ""));
            let mut rows = Rows::new();
            self.stored.scan(&first, &end, &mut |key, value| {
                rows.insert(key.to_vec(), Some(value.to_vec()));
                ControlFlow::Continue(())
            })?;
            for newer in [self.queued, &self.rows] {
                let own = newer.range(first.clone()..end.clone());
                rows.extend(own.map(|(key, value)| (key.clone(), value.clone())));
            }
            self.spend(rows.len())?;
            for (key, value) in rows {
                let Some(value) = value else { continue };
                let name = String::from_utf8_lossy(key.get(first.len()..).unwrap_or_default());
                if name.is_empty() {
                    let mark: Mark = serde_json::from_slice(&value).map_err(|error| {
                        StoreError::Damaged(format!("cannot read the restrictions of a directory: {error}"))
                    })?;
                    self.spend(mark.values().map(BTreeSet::len).sum())?;
                    marks.insert(path.clone(), mark);
                } else if let Some(child) = self.directory(&keys::row(directory, &name))? {
                    pending.push((child, path.join(&TreePath::from_walk(&name))));
                }
            }
        }
        Ok(marks)
    }

    /// Returns the key of the entry at a path below the root; `None` if its parent is missing.
    fn entry_key(&mut self, path: &TreePath) -> Result<Option<Vec<u8>>, StoreError> {
        let parent = self.descend(&path.parent().unwrap_or_default())?;
        Ok(parent
            .zip(path.name())
            .map(|((_, parent), name)| keys::row(parent, name)))
    }

    /// Returns the directories above a path, from the root down, and the directory at the path.
    fn descend(&mut self, path: &TreePath) -> Result<Option<(Vec<DirId>, DirId)>, StoreError> {
        let mut parents = Vec::new();
        let mut at = self.directory(&keys::row(ROOTS, &root_name(self.association)))?;
        for name in path.names() {
            let Some(parent) = at else { break };
            parents.push(parent);
            at = self.directory(&keys::row(parent, name))?;
        }
        Ok(at.map(|directory| (parents, directory)))
    }

    /// Returns the ID in an entry; `None` if the entry is missing or a file.
    fn directory(&mut self, key: &[u8]) -> Result<Option<DirId>, StoreError> {
        if let Some(known) = self.directories.get(key) {
            return Ok(*known);
        }
        let mut found = Ok(None);
        self.tree.get(key, &mut |bytes| {
            found = RowRef::new(bytes).map(|row| row.directory());
        })?;
        let found = found?;
        self.directories.insert(key.to_vec(), found);
        Ok(found)
    }

    fn spend(&mut self, steps: usize) -> Result<(), StoreError> {
        self.steps += steps;
        if self.steps > RESTRICTION_STEPS_MAX_COUNT {
            return Err(TreeError::TooMuchWork.into());
        }
        Ok(())
    }
}
