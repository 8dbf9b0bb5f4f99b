//! Versions that a move, copy or delete requires: the header `If-Match`, and `ifMatch` of an entry.

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_files::{Right, UserFiles};
use filegrid_http::conditional::{Validators, file_etag};
use filegrid_http::exchange::RequestHead;
use filegrid_tree::{Condition, Row, TreePath};

use crate::request::path_lists::{PathMemory, check_count};

/// Conditions of the entries of one list. They concern the tree before the whole change.
pub(super) struct ListConditions {
    /// Name of the list as the `field` of an error spells it, with a small first letter.
    list: &'static str,
    /// Value of `If-Match`, which applies to each entry.
    header: Option<String>,
    conditions: Vec<Condition>,
}

impl ListConditions {
    pub(super) fn new(list: &'static str, head: &RequestHead) -> Self {
        Self {
            list,
            header: head.joined_headers("if-match"),
            conditions: Vec::new(),
        }
    }

    /// Evaluates the header and the `ifMatch` of an entry, and notes what must hold at the commit.
    ///
    /// # Errors
    ///
    /// Status 412 if the path has another version, or no entry that the user sees. Those of [`PathMemory::reserve`].
    pub(super) fn check(
        &mut self,
        files: &UserFiles,
        memory: &mut PathMemory,
        index: usize,
        path: &TreePath,
        if_match: Option<&str>,
    ) -> Result<(), Error> {
        if self.header.is_none() && if_match.is_none() {
            return Ok(());
        }
        let row = files.visible_row(path)?;
        let mut required = self.header.as_deref().into_iter().chain(if_match);
        if !required.all(|tags| has_tag(row.as_ref(), tags)) {
            return Err(self.refusal(files, index, path));
        }
        check_count(self.conditions.len() + 1)?;
        memory.reserve(path)?;
        self.conditions
            .push(Condition::unchanged(path.clone(), row.as_ref()));
        Ok(())
    }

    /// Returns what must hold at the commit.
    pub(super) fn into_conditions(self) -> Vec<Condition> {
        self.conditions
    }

    fn refusal(&self, files: &UserFiles, index: usize, path: &TreePath) -> Error {
        // The position of the first failure would tell a user who may only delete which paths exist.
        if !files.has_right(Right::List, path) && !files.has_right(Right::Download, path) {
            return Error::PreconditionFailed;
        }
        let detail = format!("{} is missing or has another ETag", files.shown(path));
        let field = format!("{}[{index}]", self.list);
        Error::ConditionFailed(detail).with(ErrorCode::PreconditionFailed.at(&field))
    }
}

/// Returns true if an entry matches a value of `If-Match` (RFC 9110 §13.1.1).
fn has_tag(row: Option<&Row>, tags: &str) -> bool {
    match row {
        Some(Row::File(file)) => {
            let etag = file_etag(file.version, file.size);
            let validators = Validators {
                etag: &etag,
                modified_s: None,
            };
            validators.matches(tags, true)
        }
        // A directory has no entity tag.
        Some(Row::Dir(_)) => tags.trim() == "*",
        None => false,
    }
}
