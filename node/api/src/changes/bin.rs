//! `/bin`: deleted files and directories, which can be restored.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_files::{Accident, BinItem, ChangeId, Undone, UserFiles};
use filegrid_http::exchange::{Exchange, Response};
use filegrid_tree::{DeletionKind, Spare, TreePath};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Api;
use crate::request::body;
use crate::request::pages::{PageRequest, invalid_cursor};
use crate::response::to_json;

/// Entries on one page, some 50 KiB.
const PAGE_COUNT: usize = 250;
/// Steps of reading for one page: 10,000 entries, or tens of milliseconds.
///
/// A user with a root directory may see few of them.
const STEPS_MAX_COUNT: usize = 40;
/// Paths that the result of an undo names.
const EXAMPLES_MAX_COUNT: usize = 10;
/// Earliest beginning of an accident, in 1973.
const SINCE_MIN_MS: i64 = 100_000_000_000;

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
    /// True for an upload that was never published, and may be incomplete.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
    /// True for a version that was replaced before a flow had finished with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    superseded: bool,
    /// True for a file that was deleted before a flow had finished with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    withdrawn: bool,
}

/// Request to restore an entry.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RestoreRequest {
    /// New path, by default the old one.
    to: Option<String>,
}

/// Request to restore everything that one user has deleted or replaced.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct UndoRequest {
    deleted_by: String,
    /// Unix milliseconds.
    #[serde(deserialize_with = "body::number")]
    since: u64,
    #[serde(default, deserialize_with = "body::flag")]
    dry_run: Option<bool>,
    #[serde(default)]
    cursor: Option<String>,
}

/// Result of a page of such a request.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UndoneJson {
    restored: u64,
    /// Those of them that have displaced a file.
    replaced: u64,
    bytes: u64,
    /// First of their paths.
    examples: Vec<String>,
    failed: Vec<serde_json::Value>,
    cursor: Option<String>,
}

impl From<BinItem> for BinEntryJson {
    fn from(item: BinItem) -> Self {
        Self {
            deleted_by: item.deleted_by().to_owned(),
            id: item.id,
            path: item.path.to_string(),
            r#type: if item.is_directory { "directory" } else { "file" },
            size: item.bytes,
            unconfirmed: item.deletion.kind == DeletionKind::Spare(Spare::Unconfirmed),
            superseded: matches!(
                item.deletion.kind,
                DeletionKind::Spare(Spare::Superseded | Spare::Surplus)
            ),
            withdrawn: item.deletion.kind == DeletionKind::Withdrawn,
            deleted_at: item.deletion.time_ms,
        }
    }
}

/// Returns a page of a bin, the newest entries first.
///
/// Its cursor is the ID of the last entry that was read.
pub(crate) async fn read_page(exchange: &Exchange, files: &UserFiles) -> Result<Page<BinEntryJson>, Error> {
    let cursor = PageRequest::parse(exchange.head())?.after::<String>()?;
    let mut cursor = cursor.filter(|cursor| !cursor.is_empty());
    let is_id = |text: &String| text.len() == 20 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !cursor.as_ref().is_none_or(is_id) {
        return Err(invalid_cursor());
    }
    let (bin, mut items) = (files.bin()?, Vec::new());
    for _ in 0..STEPS_MAX_COUNT {
        match bin.next(&mut cursor, PAGE_COUNT - items.len()).await? {
            Some(next) => items.extend(next.into_iter().map(BinEntryJson::from)),
            None => return Ok(Page { items, cursor: None }),
        }
        if items.len() == PAGE_COUNT {
            break;
        }
    }
    Ok(Page { items, cursor })
}

/// Restores the entry with an ID. Returns the change, and the body of the response.
pub(crate) async fn restore(
    exchange: &mut Exchange,
    files: &UserFiles,
    id: String,
) -> Result<(ChangeId, serde_json::Value), Error> {
    let request: RestoreRequest = body::read(exchange).await?;
    let to = request.to.filter(|to| !to.is_empty());
    let to = to.map(|to| files.parse_path(&to)).transpose()?;
    let bin = files.bin()?;
    let path = to.clone().unwrap_or(bin.old_path(&id)?);
    exchange.log().set_paths([&path]);
    let change = bin.restore(id, to).await?;
    Ok((change, json!({ "path": files.shown(&path).to_string() })))
}

/// Undoes an accident for one page of paths. Its cursor is the last path.
pub(crate) async fn undo(exchange: &mut Exchange, files: &UserFiles) -> Result<UndoneJson, Error> {
    let request: UndoRequest = body::read(exchange).await?;
    // A time in seconds would silently select everything.
    let since_ms = i64::try_from(request.since).ok().filter(|ms| *ms >= SINCE_MIN_MS);
    let accident = Accident {
        deleted_by: &request.deleted_by,
        since_ms: since_ms
            .ok_or_else(|| Error::BadRequest("since: expected Unix milliseconds".to_owned()))?,
    };
    let after = request.cursor.filter(|cursor| !cursor.is_empty());
    let after = after.map(|path| TreePath::from_walk(&path));
    let page = files
        .bin()?
        .undo(&accident, after, request.dry_run == Some(true))
        .await?;
    let mut json = UndoneJson {
        cursor: page.last.map(|path| path.to_string()),
        ..UndoneJson::default()
    };
    for (item, undone) in page.entries {
        let path = item.path.to_string();
        if let Undone::Failed(error) = undone {
            let reason = match error.plain() {
                Error::Internal(_) | Error::Damaged(_) => return Err(error),
                _ => error.to_string(),
            };
            json.failed
                .push(json!({"id": item.id, "path": path, "reason": reason}));
            continue;
        }
        json.restored += 1;
        json.replaced += u64::from(matches!(undone, Undone::Replaced));
        json.bytes += item.bytes;
        json.examples
            .extend((json.examples.len() < EXAMPLES_MAX_COUNT).then_some(path));
    }
    Ok(json)
}

impl Api {
    pub(crate) async fn undo_from_bin(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        files.require(Scope::FileCreate)?;
        let undone = undo(exchange, &files).await?;
        self.json_of(exchange, &undone).await
    }

    pub(crate) async fn list_bin(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let page = read_page(exchange, &files).await?;
        self.send_list(exchange, &page).await
    }

    pub(crate) async fn restore_from_bin(
        &self,
        exchange: &mut Exchange,
        files: UserFiles,
    ) -> Result<(), Error> {
        files.require(Scope::FileCreate)?;
        let id = exchange.parameter(0).to_owned();
        let (change, restored) = restore(exchange, &files, id).await?;
        let (head, body) = (self.count_change(exchange, &change), to_json(&restored)?.into());
        exchange.reply(Response { head, body }).await
    }

    pub(crate) async fn delete_from_bin(
        &self,
        exchange: &mut Exchange,
        files: UserFiles,
    ) -> Result<(), Error> {
        let (bin, id) = (files.bin()?, exchange.parameter(0).to_owned());
        exchange.log().set_paths([&bin.old_path(&id)?]);
        bin.purge(id).await?;
        self.no_content(exchange).await
    }

    pub(crate) async fn empty_bin(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        files.bin()?.empty().await?;
        self.no_content(exchange).await
    }
}
