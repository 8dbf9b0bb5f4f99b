//! `/bin`: deleted files and directories, which can be restored.

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::page::Page;
use filegrid_http::exchange::{Exchange, Response};
use filegrid_store::{DeletedEntry, Store};
use filegrid_tree::{AssociationId, BinEntry, Command, Deletion, Row, TreePath, lookup};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::request::body;
use crate::request::pages::{PageRequest, invalid_cursor};
use crate::response::to_json;
use crate::{Api, path_of};

/// Entries on one page, some 50 KiB. As many are removed by one change.
const PAGE_COUNT: usize = 250;
/// Entries that are read for one page: tens of milliseconds.
///
/// A user with a root directory may see few of them.
const READ_MAX_COUNT: usize = 10_000;

/// Entry of a bin in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BinEntryJson {
    id: String,
    /// Path that it had.
    path: String,
    r#type: &'static str,
    /// Bytes of a file, or of all files in a directory.
    size: u64,
    /// Time in Unix milliseconds.
    deleted_at: i64,
    /// Name of the user that has deleted or replaced it.
    deleted_by: String,
}

/// Request to restore an entry.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RestoreRequest {
    /// New path, by default the old one.
    to: Option<String>,
}

impl RestoreRequest {
    /// Returns the new path, if the request has one. `parse` returns the path in the tree.
    pub(crate) fn path(
        &self,
        parse: impl FnOnce(&str) -> Result<TreePath, Error>,
    ) -> Result<Option<TreePath>, Error> {
        let to = self.to.as_deref().filter(|to| !to.is_empty());
        to.map(parse).transpose()
    }
}

/// Bin as a user sees it: what was deleted below the root of the user.
pub(crate) struct VisibleBin<'a> {
    pub(crate) store: &'a Store,
    pub(crate) association: AssociationId,
    pub(crate) root: &'a TreePath,
    /// Time from which on the user sees deletions, in Unix milliseconds.
    pub(crate) since_ms: i64,
}

impl VisibleBin<'_> {
    /// Returns the old path of an entry from the root on; `None` if the user does not see the entry.
    fn path_of(&self, deletion: &Deletion) -> Option<TreePath> {
        if deletion.time_ms < self.since_ms {
            return None;
        }
        let path = TreePath::from_walk(&deletion.path).strip_prefix(self.root)?;
        // The user has emptied its root, but someone else has deleted the directory itself.
        Some(path).filter(|path| !path.is_root() || deletion.is_emptied)
    }

    /// Returns an entry with its path from the root on.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], also if the user does not see it.
    pub(crate) fn find(&self, id: &str) -> Result<(BinEntry, TreePath), Error> {
        let entry = self.store.find_in_bin(self.association, id)?;
        let visible = entry.and_then(|entry| {
            let path = self.path_of(&entry.deletion)?;
            Some((entry, path))
        });
        visible.ok_or_else(|| Error::NotFound(format!("the bin has no entry {id}")))
    }

    /// Returns a page, the newest entries first. Its cursor is the ID of the last entry that was read.
    ///
    /// # Errors
    ///
    /// If the cursor is invalid or the tree cannot be read.
    pub(crate) async fn page(&self, request: &PageRequest) -> Result<Page<BinEntryJson>, Error> {
        let mut last = request.after::<String>()?.filter(|cursor| !cursor.is_empty());
        let is_id = |text: &String| text.len() == 20 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !last.as_ref().is_none_or(is_id) {
            return Err(invalid_cursor());
        }
        let (mut items, mut read) = (Vec::new(), 0);
        while items.len() < PAGE_COUNT && read < READ_MAX_COUNT {
            let entries = self.read(&mut last, PAGE_COUNT - items.len()).await?;
            if entries.is_empty() {
                last = None;
                break;
            }
            read += entries.len();
            items.extend(entries.into_iter().filter_map(|entry| self.describe(entry)));
        }
        let cursor = last;
        Ok(Page { items, cursor })
    }

    /// Returns the IDs of some entries that the user sees; `None` after the last one.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub(crate) async fn next_ids(&self, last: &mut Option<String>) -> Result<Option<Vec<String>>, Error> {
        let entries = self.read(last, PAGE_COUNT).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        let visible = entries.into_iter().map(|deleted| deleted.entry);
        let visible = visible.filter(|entry| self.path_of(&entry.deletion).is_some());
        Ok(Some(visible.map(|entry| entry.id).rev().collect()))
    }

    /// Returns the entries after the last one, and moves that position.
    ///
    /// Other associations have their turns before.
    async fn read(&self, last: &mut Option<String>, max: usize) -> Result<Vec<DeletedEntry>, Error> {
        Slice::begin(Party::Association(self.association)).await;
        let entries = self.store.list_bin(self.association, last.as_deref(), max)?;
        if let Some(deleted) = entries.last() {
            *last = Some(deleted.entry.id.clone());
        }
        Ok(entries)
    }

    fn describe(&self, deleted: DeletedEntry) -> Option<BinEntryJson> {
        let DeletedEntry { entry, bytes } = deleted;
        let path = self.path_of(&entry.deletion)?;
        let actor = &entry.deletion.actor;
        let name = Some(actor.name()).filter(|name| !name.is_empty());
        Some(BinEntryJson {
            id: entry.id,
            path: path.to_string(),
            r#type: match entry.row {
                Row::File(_) => "file",
                Row::Dir(_) => "directory",
            },
            size: bytes,
            deleted_at: entry.deletion.time_ms,
            deleted_by: name.unwrap_or(actor.kind()).to_owned(),
        })
    }
}

impl Api {
    /// Returns the bin as a user sees it.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    fn bin<'a>(&'a self, principal: &'a Principal) -> Result<VisibleBin<'a>, Error> {
        let (association, root) = (principal.association, &principal.root);
        let since_ms = if root.is_root() {
            i64::MIN
        } else {
            // Another customer may have had an earlier directory with this path.
            match lookup(self.store.view().as_ref(), association, root)? {
                Some(Row::Dir(row)) => row.created_at,
                Some(Row::File(row)) => row.created_at,
                None => i64::MAX,
            }
        };
        Ok(VisibleBin {
            store: &self.store,
            association,
            root,
            since_ms,
        })
    }

    pub(crate) async fn list_bin(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request = PageRequest::parse(exchange.head())?;
        let page = self.bin(&principal)?.page(&request).await?;
        self.send_list(exchange, &page).await
    }

    pub(crate) async fn restore_from_bin(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        principal.require(Scope::FileCreate)?;
        let request: RestoreRequest = body::read(exchange).await?;
        let to = request.path(|to| path_of(&principal, to))?;
        let (entry, old_path) = self.bin(&principal)?.find(exchange.parameter(0))?;
        let files = exchange.files()?;
        if let Some(to) = &to {
            files.check_not_root(to)?;
        }
        let path = to.clone().unwrap_or_else(|| principal.root.join(&old_path));
        exchange.log().set_paths([&path]);
        let change = files.change(Command::Restore { id: entry.id, to }).await?;
        let head = self.count_change(exchange, &change);
        let path = path.strip_prefix(&principal.root).unwrap_or_default();
        let body = to_json(&json!({ "path": path.to_string() }))?.into();
        exchange.reply(Response { head, body }).await
    }

    pub(crate) async fn delete_from_bin(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let (entry, path) = self.bin(&principal)?.find(exchange.parameter(0))?;
        exchange.log().set_paths([&principal.root.join(&path)]);
        let purge = Command::PurgeBin {
            ids: vec![entry.id],
            are_oldest: false,
        };
        exchange.files()?.change(purge).await?;
        self.no_content(exchange).await
    }

    pub(crate) async fn empty_bin(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let files = exchange.files()?;
        if principal.root.is_root() {
            files.change(Command::EmptyBin).await?;
            return self.no_content(exchange).await;
        }
        let (bin, mut last) = (self.bin(&principal)?, None);
        while let Some(ids) = bin.next_ids(&mut last).await? {
            if !ids.is_empty() {
                let are_oldest = false;
                files.change(Command::PurgeBin { ids, are_oldest }).await?;
            }
        }
        self.no_content(exchange).await
    }
}
