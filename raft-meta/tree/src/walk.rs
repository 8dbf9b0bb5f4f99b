//! Lookup of paths, and listing of directories.

use std::ops::ControlFlow;

use crate::path::names_of;
use crate::{AssociationId, DirId, ROOTS, Row, RowRef, TreeError, TreePath, View, ViewError, Visit, keys};

/// Returns the name of an association's root in [`ROOTS`]: its UUID in lower case.
#[must_use]
pub fn root_name(association: AssociationId) -> String {
    association.encode(&mut [0; 36]).to_owned()
}

/// Returns the row of a path; `None` if it does not exist.
///
/// # Errors
///
/// Returns an error if rows cannot be read.
pub fn lookup(
    view: &dyn View,
    association: AssociationId,
    path: &TreePath,
) -> Result<Option<Row>, TreeError> {
    let Some((above, name)) = path.split_last() else {
        return read_row(view, ROOTS, &root_name(association));
    };
    let Some(mut at) = directory(view, ROOTS, &root_name(association))? else {
        return Ok(None);
    };
    for name in names_of(above) {
        let Some(next) = directory(view, at, name)? else {
            return Ok(None);
        };
        at = next;
    }
    read_row(view, at, name)
}

/// Returns the row of a name in a directory.
pub(crate) fn read_row(view: &dyn View, directory: DirId, name: &str) -> Result<Option<Row>, TreeError> {
    let mut row = Ok(None);
    view.get(&keys::row(directory, name), &mut |bytes| {
        row = Row::decode(bytes).map(Some)
    })?;
    row
}

fn directory(view: &dyn View, above: DirId, name: &str) -> Result<Option<DirId>, TreeError> {
    let mut id = Ok(None);
    view.get(&keys::row(above, name), &mut |bytes| {
        id = RowRef::new(bytes).map(|row| row.directory())
    })?;
    id
}

/// Passes the entries of a directory after the name `after` to `visit`, in order, until it breaks.
///
/// # Errors
///
/// Returns an error if rows cannot be read.
pub fn list_dir(
    view: &dyn View,
    directory: DirId,
    after: Option<&str>,
    visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
) -> Result<(), TreeError> {
    let (from, to) = keys::rows_after(directory, after);
    visit_rows(|each| view.scan(&from, &to, each), visit)
}

/// Passes the entries of a directory between two names to `visit`, the last one first, until it breaks.
///
/// # Errors
///
/// Returns an error if rows cannot be read.
pub fn list_dir_back(
    view: &dyn View,
    directory: DirId,
    after: Option<&str>,
    before: Option<&str>,
    visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
) -> Result<(), TreeError> {
    let (from, end) = keys::rows_after(directory, after);
    let to = before.map_or(end, |name| keys::row(directory, name));
    if from >= to {
        return Ok(());
    }
    visit_rows(|each| view.scan_back(&from, &to, each), visit)
}

/// Passes the rows of a scan to `visit` as entries.
fn visit_rows(
    scan: impl FnOnce(&mut Visit<'_>) -> Result<(), ViewError>,
    visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
) -> Result<(), TreeError> {
    let mut failed = None;
    scan(&mut |key, value| match (keys::split(key), RowRef::new(value)) {
        (Some((_, name)), Ok(row)) => visit(name, row),
        (None, _) => {
            failed = Some(TreeError::Damaged("cannot parse the key of a row".to_owned()));
            ControlFlow::Break(())
        }
        (_, Err(error)) => {
            failed = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failed.map_or(Ok(()), Err)
}

/// Walks a file, or a directory with everything below it, depth first and sorted by name.
///
/// `visit` receives each entry with its full path, `path` itself first. With `after`, the walk continues after
/// that path of an earlier walk. Memory grows only with the depth. Returns false if `path` does not exist.
///
/// # Errors
///
/// Returns an error if rows cannot be read.
pub fn walk(
    view: &dyn View,
    association: AssociationId,
    path: &TreePath,
    after: Option<&TreePath>,
    visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
) -> Result<bool, TreeError> {
    let Some(row) = lookup(view, association, path)? else {
        return Ok(false);
    };
    let mut shown = path.to_string();
    if after.is_none() && visit(&shown, RowRef::new(&row.encode())?).is_break() {
        return Ok(true);
    }
    let Row::Dir(row) = row else { return Ok(true) };
    if path.is_root() {
        shown.clear();
    }
    let resume = match after {
        None => TreePath::root(),
        Some(after) => match after.strip_prefix(path) {
            Some(rest) => rest,
            // The cursor is outside the walked path, so nothing follows it.
            None => return Ok(true),
        },
    };
    let mut walk = Walk {
        view,
        path: shown,
        levels: Vec::new(),
        visit,
    };
    walk.enter(None, row.id);
    walk.resume(&resume)?;
    walk.run()
}

/// Last result of `visit`, and the directory at which the visit of siblings stopped.
type Run = (ControlFlow<()>, Option<(String, DirId)>);

/// A directory on the path of the walk.
struct Level {
    id: DirId,
    /// Length of its parent's path in bytes.
    above: usize,
    /// Name of the last walked entry.
    after: Option<String>,
}

struct Walk<'a> {
    view: &'a dyn View,
    path: String,
    /// Directories from the start of the walk down to the present one.
    ///
    /// A recursion could overflow the stack: data of earlier versions can have any depth.
    levels: Vec<Level>,
    visit: &'a mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
}

impl Walk<'_> {
    fn enter(&mut self, name: Option<&str>, id: DirId) {
        let above = self.path.len();
        if let Some(name) = name {
            self.path.push('/');
            self.path.push_str(name);
        }
        self.levels.push(Level {
            id,
            above,
            after: None,
        });
    }

    /// Descends to the last entry of an earlier walk. That entry was visited, but not what is below it.
    fn resume(&mut self, after: &TreePath) -> Result<(), TreeError> {
        for name in after.names() {
            let Some(level) = self.levels.last_mut() else {
                break;
            };
            level.after = Some(name.to_owned());
            let Some(id) = directory(self.view, level.id, name)? else {
                break;
            };
            self.enter(Some(name), id);
        }
        Ok(())
    }

    fn run(&mut self) -> Result<bool, TreeError> {
        while let Some(level) = self.levels.last_mut() {
            let (id, after) = (level.id, level.after.take());
            let (flow, next) = self.files(id, after.as_deref())?;
            if flow.is_break() {
                break;
            }
            if let Some((name, below)) = next {
                self.enter(Some(&name), below);
                if let [.., level, _] = self.levels.as_mut_slice() {
                    level.after = Some(name);
                }
            } else if let Some(level) = self.levels.pop() {
                self.path.truncate(level.above);
            }
        }
        Ok(true)
    }

    /// Visits entries up to and including the next directory, whose contents precede its later siblings.
    fn files(&mut self, directory: DirId, after: Option<&str>) -> Result<Run, TreeError> {
        let mut flow = ControlFlow::Continue(());
        let mut next = None;
        let Self {
            view, path, visit, ..
        } = self;
        let above = path.len();
        list_dir(*view, directory, after, &mut |name, row| {
            path.push('/');
            path.push_str(name);
            let id = row.directory();
            flow = visit(path, row);
            path.truncate(above);
            if flow.is_break() {
                return flow;
            }
            match id {
                Some(id) => {
                    next = Some((name.to_owned(), id));
                    ControlFlow::Break(())
                }
                None => ControlFlow::Continue(()),
            }
        })?;
        Ok((flow, next))
    }
}
