//! Events of a directory that contains an account's root, a folder, or an entry that a folder hides.
//!
//! Such a directory has parts at several paths of the account, and parts that the account must not see. So the account
//! gets its move as deletions and new files.

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_common::registry::{AccountView, Right, Rights};
use filegrid_store::StoredEvent;
use filegrid_tree::{EventKind, Row, TreePath};

use super::EventCursor;
use super::feed::{BatchBuilder, is_hidden_file, within};
use super::filter::{EventFilter, EventType, VisibleEvent};
use crate::view_walk::ViewWalk;

/// Returns the directory that an event removes, and the one that it adds.
fn removed_and_added(event: &StoredEvent) -> (Option<&str>, Option<&str>) {
    if event.kind == EventKind::DirectoryDeleted {
        return (Some(&event.path), None);
    }
    (event.from.as_deref(), Some(&event.path))
}

/// Returns a directory of the tree, and the root and folders below it.
fn parts_of(view: &AccountView, directory: &str) -> Vec<TreePath> {
    let directory = TreePath::from_walk(directory);
    let below = view
        .places()
        .map(|place| &place.path)
        .filter(|path| path.starts_with(&directory) && **path != directory);
    std::iter::once(&directory).chain(below).cloned().collect()
}

impl EventFilter {
    /// Returns the view of the consumer if an event concerns a directory with several parts.
    pub(super) fn view_for_parts(&self, event: &StoredEvent) -> Option<&AccountView> {
        let view = self.view.as_deref().filter(|_| event.kind.has_contents())?;
        let (removed, added) = removed_and_added(event);
        removed
            .into_iter()
            .chain(added)
            .any(|path| !view.is_uniform(path))
            .then_some(view)
    }

    /// Returns the events of the parts that disappear.
    fn removed_parts(&self, view: &AccountView, event: &StoredEvent) -> Vec<VisibleEvent> {
        let parts = removed_and_added(event)
            .0
            .into_iter()
            .flat_map(|path| parts_of(view, path));
        parts
            .filter_map(|part| self.deleted_directory(part.as_str()))
            .collect()
    }

    /// Returns the one event that the history shows for such a directory.
    pub(super) fn first_part(&self, view: &AccountView, event: &StoredEvent) -> Option<VisibleEvent> {
        let mut added = removed_and_added(event)
            .1
            .into_iter()
            .flat_map(|path| parts_of(view, path));
        let created =
            added.find_map(|part| self.report(EventType::DirectoryCreated, &self.below_root(part.as_str())?));
        created.or_else(|| self.removed_parts(view, event).into_iter().next())
    }
}

impl BatchBuilder<'_> {
    /// Adds the events of such a directory after the account's path `inside`. Returns the next position.
    pub(super) fn add_parts(
        &mut self,
        view: &AccountView,
        event: &StoredEvent,
        inside: Option<String>,
    ) -> Result<EventCursor, Error> {
        let mut inside = inside.unwrap_or_default();
        // After the new files, the position is the number of removed parts that were reported. No path looks like it.
        let reported = inside.parse::<usize>().ok();
        if let Some(added) = removed_and_added(event).1
            && reported.is_none()
            && self.filter.wants(EventType::FileCreated)
            && !self.add_new_files(view, event, &TreePath::from_walk(added), &mut inside)?
        {
            return Ok(within(event, inside));
        }
        let (removed, after) = (
            self.filter.removed_parts(view, event),
            EventCursor::after(event.sequence),
        );
        let count = removed.len();
        for (index, visible) in removed.into_iter().enumerate().skip(reported.unwrap_or(0)) {
            if self.is_full() {
                return Ok(within(event, index.to_string()));
            }
            let number = index + 1;
            let id = format!("{}-{}-0-{number}", event.change, event.index);
            let cursor = if number == count {
                after.clone()
            } else {
                within(event, number.to_string())
            };
            self.push_stored(event, id, visible, cursor)?;
        }
        Ok(after)
    }

    /// Adds the files that the account sees in a directory of the tree. Returns false if more may follow.
    ///
    /// It walks all that the account may list, so that the position names no other entry.
    fn add_new_files(
        &mut self,
        view: &AccountView,
        event: &StoredEvent,
        added: &TreePath,
        inside: &mut String,
    ) -> Result<bool, Error> {
        let walk = ViewWalk {
            rows: self.view,
            association: self.association,
            view,
            needed: Rights::of(&[Right::List]),
        };
        let (filter, after, mut failed) = (self.filter, TreePath::from_walk(inside), None);
        let flow = walk.run(&TreePath::root(), Some(&after), &mut |shown, path, row| {
            if self.is_full() {
                return ControlFlow::Break(());
            }
            self.files_left -= 1;
            shown.clone_into(inside);
            let is_new = !row.is_dir()
                && !is_hidden_file(filter, event, &row)
                && TreePath::from_walk(path).starts_with(added);
            let visible = is_new.then(|| filter.visible_file(path)).flatten();
            if let Some(visible) = visible.and_then(|shown| filter.report(EventType::FileCreated, &shown)) {
                match row.to_row() {
                    Ok(Row::File(row)) => self.push_file(event, visible, path, &row, shown),
                    Ok(Row::Dir(_)) => {}
                    Err(error) => {
                        failed = Some(error);
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        })?;
        failed.map_or(Ok(flow.is_continue()), |error| Err(error.into()))
    }
}
