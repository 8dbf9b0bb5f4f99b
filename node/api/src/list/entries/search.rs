//! Search by name: the entries at any depth below a directory, in the order of the tree.

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_files::limits::NAME_MAX_BYTES;
use filegrid_tree::TreePath;
use serde::Serialize;

use super::order::SortField;
use super::{EntriesRequest, EntryJson};
use crate::limits::{SEARCH_PATHS_MAX_BYTES, SEARCH_READ_MAX_COUNT};

/// Beginning of a cursor. The last path that was read follows, from the searched directory on.
const CURSOR_MARK: &str = "r.";

#[derive(Serialize)]
struct FoundEntry {
    path: String,
    #[serde(flatten)]
    entry: EntryJson,
}

/// Page of a search in a response.
#[derive(Serialize)]
pub(super) struct FoundPage {
    items: Vec<FoundEntry>,
    /// Null on the last page.
    cursor: Option<String>,
    /// Always null: a count would read the whole tree.
    total: (),
}

/// Returns the next entries below `top` whose names match.
pub(super) async fn read_page(
    files: &UserFiles,
    top: &TreePath,
    request: &EntriesRequest,
) -> Result<FoundPage, Error> {
    if request.sort != SortField::Name || request.descending == Some(true) {
        let text = "recursive: a search has the order of the tree; leave out sort and descending";
        return Err(Error::BadRequest(text.to_owned()));
    }
    let (limit, pattern, snapshot) = (request.limit()?, request.pattern()?, files.snapshot());
    snapshot.row(top)?;
    let mut walk = snapshot.walk_below(top)?;
    let shown_top = files.shown(top);
    let prefix = shown_top.as_str().trim_end_matches('/');
    if let Some(cursor) = request.cursor() {
        let below = cursor.strip_prefix(CURSOR_MARK).filter(|below| is_path(below));
        let invalid =
            || Error::BadRequest("cursor: send that of the previous page of this search".to_owned());
        walk = walk.after(TreePath::from_walk(
            &[prefix, below.ok_or_else(invalid)?].concat(),
        ));
    }
    let (mut items, mut cursor, mut read_count, mut path_bytes) = (Vec::new(), None, 0, 0);
    while !walk.is_at_end() && cursor.is_none() {
        walk.step(&mut |path, row| {
            let (_, name) = path.rsplit_once('/').unwrap_or_default();
            if pattern.as_ref().is_none_or(|pattern| pattern.matches(name)) {
                path_bytes += path.len();
                items.push(FoundEntry {
                    path: path.to_owned(),
                    entry: EntryJson::new(name, &row),
                });
            }
            read_count += 1;
            if items.len() < limit
                && read_count < SEARCH_READ_MAX_COUNT
                && path_bytes < SEARCH_PATHS_MAX_BYTES
            {
                return ControlFlow::Continue(());
            }
            cursor = Some([CURSOR_MARK, path.get(prefix.len()..).unwrap_or_default()].concat());
            ControlFlow::Break(())
        })
        .await?;
    }
    Ok(FoundPage {
        items,
        cursor,
        total: (),
    })
}

/// Returns true if a walk could have returned a text. Stored paths may have any length.
fn is_path(text: &str) -> bool {
    text.starts_with('/') && text.split('/').all(|name| name.len() <= NAME_MAX_BYTES)
}
