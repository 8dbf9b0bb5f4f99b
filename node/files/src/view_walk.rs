//! Directories as an account with folders sees them: stored entries, with the folders among them.

use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_common::registry::{AccountView, Rights};
use filegrid_tree::{
    AssociationId, DirId, DirRow, Fields, Id, Protocol, Row, RowRef, TreeError, TreePath, View, list_dir,
    list_dir_back, lookup, walk,
};

/// Names in one directory whose stored entries an account does not see, in their order.
///
/// A name has a row if a folder appears in the place of the entry.
#[derive(Default)]
pub(crate) struct ReplacedNames(Vec<(String, Option<Vec<u8>>)>);

/// Receives the name and the row of an entry, and true for a folder.
pub(crate) type VisitEntry<'a> = dyn FnMut(&str, RowRef<'_>, bool) -> ControlFlow<()> + 'a;

/// Receives the path of an entry as the account sees it, its path in the tree, and its row.
pub(crate) type VisitPath<'a> = dyn FnMut(&str, &str, RowRef<'_>) -> ControlFlow<()> + 'a;

/// Returns the row of a directory that always appears, which is made up while the tree lacks it.
pub(crate) fn standing_row(
    rows: &dyn View,
    association: AssociationId,
    path: &TreePath,
) -> Result<Row, TreeError> {
    let stored = lookup(rows, association, path)?.filter(|row| matches!(row, Row::Dir(_)));
    Ok(stored.unwrap_or_else(|| {
        let now_ms = clock::now_ms();
        Row::Dir(DirRow {
            id: Id([u8::MAX; 16]),
            created_at: now_ms,
            updated_at: None,
            mtime: now_ms,
            protocol: Protocol::Api,
            fields: Fields::default(),
        })
    }))
}

impl ReplacedNames {
    pub(crate) fn read(
        rows: &dyn View,
        association: AssociationId,
        view: &AccountView,
        directory: &TreePath,
    ) -> Result<Self, TreeError> {
        let names = view.replaced_names(directory).into_iter().map(|(name, path)| {
            let row = path
                .map(|path| standing_row(rows, association, path))
                .transpose()?;
            Ok((name.to_owned(), row.map(|row| row.encode().to_vec())))
        });
        names.collect::<Result<_, _>>().map(Self)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Passes the entries after a name to `visit`, in order, until it breaks. `None` lists only folders.
    pub(crate) fn list(
        &self,
        rows: &dyn View,
        directory: Option<DirId>,
        (after, is_descending): (Option<&str>, bool),
        visit: &mut VisitEntry<'_>,
    ) -> Result<(), TreeError> {
        let precedes = |first: &str, second: &str| {
            if is_descending {
                first > second
            } else {
                first < second
            }
        };
        let left = self
            .0
            .iter()
            .filter(|(name, _)| after.is_none_or(|after| precedes(after, name)));
        let left =
            left.filter_map(|(name, row)| Some(RowRef::new(row.as_ref()?).map(|row| (name.as_str(), row))));
        // The next one is the last.
        let mut folders = left.collect::<Result<Vec<_>, _>>()?;
        if !is_descending {
            folders.reverse();
        }
        let mut flow = ControlFlow::Continue(());
        let each = &mut |name: &str, row: RowRef<'_>| {
            while flow.is_continue()
                && let Some((folder, row)) = folders.pop_if(|(folder, _)| !precedes(name, folder))
            {
                flow = visit(folder, row, true);
            }
            if flow.is_continue() && self.0.iter().all(|(replaced, _)| replaced != name) {
                flow = visit(name, row, false);
            }
            flow
        };
        match directory {
            Some(directory) if is_descending => list_dir_back(rows, directory, None, after, each)?,
            Some(directory) => list_dir(rows, directory, after, each)?,
            None => {}
        }
        while flow.is_continue()
            && let Some((folder, row)) = folders.pop()
        {
            flow = visit(folder, row, true);
        }
        Ok(())
    }
}

/// Walk over everything below a directory, in the order of the paths that an account sees.
pub(crate) struct ViewWalk<'a> {
    pub(crate) rows: &'a dyn View,
    pub(crate) association: AssociationId,
    pub(crate) view: &'a AccountView,
    /// Rights without which the walk passes only the folders of a directory.
    pub(crate) needed: Rights,
}

impl ViewWalk<'_> {
    /// Passes the entries below the account's path `top` and after `after` to `visit`, until it breaks.
    ///
    /// It recurses only into directories with a folder or hidden entry below them, whose paths are limited.
    pub(crate) fn run(
        &self,
        top: &TreePath,
        after: Option<&TreePath>,
        visit: &mut VisitPath<'_>,
    ) -> Result<ControlFlow<()>, TreeError> {
        let Some(path) = self.view.locate(top) else {
            return Ok(ControlFlow::Continue(()));
        };
        let below = after
            .and_then(|after| after.strip_prefix(top))
            .unwrap_or_default();
        if self.view.is_uniform(path.as_str()) {
            return self.run_uniform((top, &path), &below, visit);
        }
        let replaced = ReplacedNames::read(self.rows, self.association, self.view, &path)?;
        let directory = match lookup(self.rows, self.association, &path)? {
            Some(Row::Dir(row)) if self.is_allowed(&path) => Some(row.id),
            _ => None,
        };
        // The last entry was passed already, but perhaps not all that is below it.
        let (mut last, mut after) = (below.names().next().map(str::to_owned), after);
        loop {
            if let Some(name) = &last
                && self
                    .run(&top.join(&TreePath::from_walk(name)), after.take(), visit)?
                    .is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
            let (mut flow, mut entered) = (ControlFlow::Continue(()), None);
            replaced.list(
                self.rows,
                directory,
                (last.as_deref(), false),
                &mut |name, row, _| {
                    let named = top.join(&TreePath::from_walk(name));
                    let Some(path) = self.view.locate(&named) else {
                        return ControlFlow::Continue(());
                    };
                    entered = row.is_dir().then(|| name.to_owned());
                    flow = visit(named.as_str(), path.as_str(), row);
                    if entered.is_some() {
                        ControlFlow::Break(())
                    } else {
                        flow
                    }
                },
            )?;
            if flow.is_break() || entered.is_none() {
                return Ok(flow);
            }
            last = entered;
        }
    }

    fn run_uniform(
        &self,
        (top, path): (&TreePath, &TreePath),
        below: &TreePath,
        visit: &mut VisitPath<'_>,
    ) -> Result<ControlFlow<()>, TreeError> {
        let mut flow = ControlFlow::Continue(());
        if self.is_allowed(path) {
            let [name, prefix] = [top, path].map(|path| path.as_str().trim_end_matches('/'));
            walk(
                self.rows,
                self.association,
                path,
                Some(&path.join(below)),
                &mut |entry, row| {
                    flow = visit(
                        &[name, entry.get(prefix.len()..).unwrap_or_default()].concat(),
                        entry,
                        row,
                    );
                    flow
                },
            )?;
        }
        Ok(flow)
    }

    fn is_allowed(&self, path: &TreePath) -> bool {
        self.view.rights_at(path.as_str()).contains(self.needed)
    }
}
