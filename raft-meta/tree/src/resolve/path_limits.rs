//! Keeps the paths in moved, copied and restored directories within the limits.

use std::ops::ControlFlow;

use super::Resolver;
use super::lookup::{LIST_STEPS, READ_STEPS};
use crate::{DirId, PathSize, Row, TreeError, TreePath, list_dir};

/// Returns the limits for a moved entry and its contents.
///
/// Stored paths may exceed a limit, so it applies only if the move makes them deeper or longer.
pub(super) fn limit_of_move(from: &TreePath, to: &TreePath) -> PathSize {
    let (growth, mut limit) = (to.size().minus(from.size()), PathSize::UNLIMITED);
    if growth.depth > 0 {
        limit.depth = PathSize::LIMIT.depth;
    }
    if growth.bytes > 0 {
        limit.bytes = PathSize::LIMIT.bytes;
    }
    limit
}

impl Resolver<'_> {
    /// Checks that an entry and its contents fit at a path. Returns an upper bound of their new paths.
    pub(super) fn check_fits(
        &self,
        row: &Row,
        to: &TreePath,
        limit: PathSize,
    ) -> Result<PathSize, TreeError> {
        let mut bound = to.size();
        bound.check(limit)?;
        let Row::Dir(row) = row else { return Ok(bound) };
        let mut open = vec![(row.id, bound)];
        while let Some((directory, size)) = open.pop() {
            self.spend(READ_STEPS)?;
            let known = self.view.path_bound(directory)?.map(|below| size.plus(below));
            // The entry that has raised a bound may be gone, so only the rows can refuse.
            let below = match known.filter(|known| known.check(limit).is_ok()) {
                Some(known) => known,
                None => self.measure_entries(directory, size, &mut open)?,
            };
            let moved_in = self.moved_in.get(&directory).copied().unwrap_or_default();
            bound = bound.max(below).max(size.plus(moved_in));
            bound.check(limit).map_err(TreeError::PathOfContents)?;
        }
        Ok(bound)
    }

    /// Returns the longest path of the entries in a directory, and adds its subdirectories to `open`.
    fn measure_entries(
        &self,
        directory: DirId,
        size: PathSize,
        open: &mut Vec<(DirId, PathSize)>,
    ) -> Result<PathSize, TreeError> {
        self.spend(LIST_STEPS)?;
        let (mut longest, mut spent) = (size, Ok(()));
        list_dir(self.view, directory, None, &mut |name, row| {
            let entry = size.with_name(name.len());
            longest = longest.max(entry);
            open.extend(row.directory().map(|id| (id, entry)));
            spent = self.spend(READ_STEPS);
            if spent.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        spent.map(|()| longest)
    }
}
