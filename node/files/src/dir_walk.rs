//! Listings of directories in slices, so that a large one delays no other client.

use std::ops::ControlFlow;
use std::sync::Arc;

use filegrid_auth::OwnUploads;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_tree::{AssociationId, DirId, RowRef, View, list_dir, list_dir_back};

use super::name_pattern::Pattern;

/// A walk over the entries of one directory, in the order of their names.
#[derive(Debug)]
pub struct DirWalk {
    /// `None` at the end.
    directory: Option<DirId>,
    pattern: Option<Pattern>,
    party: Party,
    is_descending: bool,
    /// Name of the last entry that was looked at.
    after: Option<String>,
    /// Set if only these entries are visible.
    own_uploads: Option<Arc<OwnUploads>>,
}

impl DirWalk {
    /// Starts a walk over the entries that match the pattern, or over all.
    ///
    /// `directory` is `None` for a root that has no row yet: the walk ends at once.
    #[must_use]
    pub fn new(association: AssociationId, directory: Option<DirId>, pattern: Option<Pattern>) -> Self {
        Self {
            directory,
            pattern,
            party: Party::Association(association),
            is_descending: false,
            after: None,
            own_uploads: None,
        }
    }

    /// Shows only the uploads of a session.
    #[must_use]
    pub(super) fn limited_to(self, own_uploads: Option<Arc<OwnUploads>>) -> Self {
        Self { own_uploads, ..self }
    }

    /// Reverses the order if `is_descending` is true.
    #[must_use]
    pub fn descending(self, is_descending: bool) -> Self {
        Self {
            is_descending,
            ..self
        }
    }

    /// Begins the walk after a name.
    #[must_use]
    pub fn after(self, name: String) -> Self {
        Self {
            after: Some(name),
            ..self
        }
    }

    /// Returns true after the last entry.
    #[must_use]
    pub fn is_at_end(&self) -> bool {
        self.directory.is_none()
    }

    /// Passes the next matching entries to `visit`, until it breaks or the time slice ends.
    ///
    /// Each slice waits for its turn among the other clients of the shard.
    ///
    /// # Errors
    ///
    /// If rows cannot be read.
    pub async fn step(
        &mut self,
        view: &dyn View,
        visit: &mut dyn FnMut(&str, RowRef<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let Some(directory) = self.directory else {
            return Ok(());
        };
        let slice = Slice::begin(self.party).await;
        let mut last = None;
        let each = &mut |name: &str, row: RowRef<'_>| {
            let is_match = self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name));
            let is_visible = self.own_uploads.as_ref().is_none_or(|own| match row.version() {
                Some(version) => own.has_file(version),
                None => row
                    .directory()
                    .is_some_and(|directory| own.has_directory(directory)),
            });
            let flow = if is_match && is_visible {
                visit(name, row)
            } else {
                ControlFlow::Continue(())
            };
            if flow.is_continue() && !slice.is_over() {
                return ControlFlow::Continue(());
            }
            last = Some(name.to_owned());
            ControlFlow::Break(())
        };
        if self.is_descending {
            list_dir_back(view, directory, None, self.after.as_deref(), each)?;
        } else {
            list_dir(view, directory, self.after.as_deref(), each)?;
        }
        if last.is_none() {
            self.directory = None;
            return Ok(());
        }
        self.after = last;
        Ok(())
    }
}
