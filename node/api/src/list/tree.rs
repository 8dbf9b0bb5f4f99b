//! `POST /api/list/tree`: lists everything below a path, from the metadata cluster's copy of the tree.

use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_cluster::limits::LIST_AFTER_TIMEOUT_MS;
use filegrid_cluster::metadata::TreeReader;
use filegrid_files::UserFiles;
use filegrid_files::events::EventCursor;
use filegrid_http::exchange::{BodyLength, Exchange};
use filegrid_meta::node_api::{ChangeId, TreeEntry, TreePage};
use filegrid_tree::{Row, RowRef, TreeError, TreePath};
use serde::{Deserialize, Serialize};

use crate::request::body;
use crate::{Api, unavailable};

/// Interval at which a list waits until the cluster has the changes of the home node.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    #[serde(rename = "Params", default)]
    path: Option<String>,
    #[serde(rename = "Limit", default)]
    limit: Option<serde_json::Value>,
    #[serde(rename = "Cursor", default)]
    cursor: Option<String>,
    /// ID of a change that the listing must include.
    #[serde(rename = "After", default)]
    change: Option<String>,
}

#[derive(Serialize)]
struct Entry<'a> {
    path: &'a str,
    is_dir: bool,
    size: u64,
    checksum: &'a str,
    protocol: &'static str,
    mtime: i64,
    created_at: i64,
    updated_at: Option<i64>,
}

/// Parses a cursor, which is the last path of the previous page.
///
/// It may be longer than the paths of other requests, since data of earlier versions can have longer ones.
fn parse_walked(text: &str) -> Result<TreePath, Error> {
    TreePath::parse_walked(text).map_err(|error| Error::BadRequest(error.to_string()))
}

impl Api {
    pub(crate) async fn list_tree(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let files = exchange.files()?;
        if principal.view.is_some() {
            return self.list_view(exchange, &principal, &files).await;
        }
        let request: Request = body::read(exchange).await?;
        let path = files.parse_path(request.path.as_deref().unwrap_or("/"))?;
        exchange.log().set_paths([&path]);
        let mut left = parse_limit(request.limit)?;
        let mut after = request
            .cursor
            .map(|cursor| parse_walked(&cursor).map(|cursor| principal.root.join(&cursor)))
            .transpose()?;
        let change = request.change.as_deref().map(parse_change).transpose()?;
        let association = principal.association;
        // Only the first page has the position from which the change feed continues the listing.
        let has_position = after.is_none() && principal.scopes.has(Scope::EventRead);
        let own_event = if has_position && self.cluster.is_home(association) {
            // A listing must work even if the log does not accept the change.
            files.store_events().await.ok()
        } else {
            None
        };
        let read_page = async || {
            let log = self.gate.log_of(association);
            let tree = self.cluster.tree(association, log, change).await?;
            Ok::<_, Error>((tree.page(&path, after.as_ref(), left).await?, tree))
        };
        let (mut page, mut tree) = read_page().await?;
        // A client that mirrors the tree would take a `404` for a deletion.
        let mut exists = async || self.exists_at_home(exchange, (&principal, &files), &path).await;
        if !page.found && path != principal.root && exists().await == Some(true) {
            let end = wait_end();
            while !page.found && clock::monotonic() < end {
                uring::sleep(RETRY_INTERVAL).await;
                (page, tree) = read_page().await?;
            }
            if !page.found && exists().await != Some(false) {
                return Err(unavailable(
                    "the metadata cluster does not have this path yet: try again",
                ));
            }
        }
        if has_position && !page.stores_events && own_event.is_none() {
            let begin = self.store_events_at_home(exchange, &principal).await;
            page = wait_for_event(&tree, (&path, left), page, begin).await?;
        }
        if !page.found && path != principal.root {
            return Err(TreeError::NotFound(path.to_string()).into());
        }
        let (is_ndjson, kind) = format_of(exchange);
        let lag_ms = tree.lag_ms(&page);
        let mut head = self
            .head(exchange, 200)
            .field("Content-Type", kind)
            .field("Filegrid-Lag-Ms", &lag_ms.to_string());
        let last_event = match (own_event, page.last_event) {
            // After a restore of this node or the cluster, the cluster may have a number that this node does not have,
            // or no longer. Without a lag the page contains all events that have expired.
            (Some(own), Some(known)) => {
                let expired = if lag_ms == 0 {
                    files.events()?.oldest()?.sequence
                } else {
                    0
                };
                Some(known.min(own).max(expired))
            }
            (_, known) => known,
        };
        if let Some(last_event) = last_event.filter(|_| has_position) {
            head = head.field("Filegrid-Cursor", &EventCursor::after(last_event).to_string());
        }
        exchange.start(head, BodyLength::Chunked).await?;
        let mut piece = if is_ndjson { Vec::new() } else { vec![b'['] };
        let mut is_first = true;
        loop {
            let mut last = None;
            for entry in page.entries() {
                if !std::mem::take(&mut is_first) && !is_ndjson {
                    piece.push(b',');
                }
                write_json(&mut piece, &files.shown_text(entry.path), &entry);
                if is_ndjson {
                    piece.push(b'\n');
                }
                left -= 1;
                last = Some(entry.path);
            }
            after = last.map(TreePath::from_walk);
            if !page.more || left == 0 || after.is_none() {
                break;
            }
            exchange.write(&piece).await?;
            piece.clear();
            // Writes that fit into the socket buffer never wait, so other tasks would not run.
            files.pace().await?;
            page = tree.page(&path, after.as_ref(), left).await?;
        }
        if !is_ndjson {
            piece.push(b']');
        }
        exchange.write(&piece).await?;
        exchange.finish().await
    }

    /// Lists the tree of an account with a view. Only the gate of the home node can walk a view.
    async fn list_view(
        &self,
        exchange: &mut Exchange,
        principal: &Principal,
        files: &UserFiles,
    ) -> Result<(), Error> {
        if let Some(node) = self.remote_home(exchange, principal).await? {
            return Box::pin(self.relay(exchange, node)).await;
        }
        let request: Request = body::read(exchange).await?;
        let path = files.parse_path(request.path.as_deref().unwrap_or("/"))?;
        exchange.log().set_paths([&path]);
        let mut left = parse_limit(request.limit)?;
        let after = request.cursor.as_deref().map(parse_walked).transpose()?;
        // The home node has every change that a client can know.
        request.change.as_deref().map(parse_change).transpose()?;
        let (is_ndjson, kind) = format_of(exchange);
        let mut head = self
            .head(exchange, 200)
            .field("Content-Type", kind)
            .field("Filegrid-Lag-Ms", "0");
        if after.is_none()
            && principal.scopes.has(Scope::EventRead)
            && let Ok(last) = files.store_events().await
        {
            head = head.field("Filegrid-Cursor", &EventCursor::after(last).to_string());
        }
        let snapshot = files.snapshot();
        let own = snapshot.row(&path)?.filter(|_| after.is_none());
        if let Some(Row::File(_)) = own {
            files.file_with_checksums(&path)?;
        }
        let mut walk = snapshot
            .walk_below(&path)?
            .after(after.unwrap_or_else(|| files.shown(&path)));
        exchange.start(head, BodyLength::Chunked).await?;
        let (mut piece, mut is_first) = (if is_ndjson { Vec::new() } else { vec![b'['] }, true);
        let mut add = |piece: &mut Vec<u8>, path: &str, row: &RowRef<'_>| {
            piece.extend((!std::mem::take(&mut is_first) && !is_ndjson).then_some(b','));
            write_entry(piece, path, row);
            piece.extend(is_ndjson.then_some(b'\n'));
        };
        if let Some(row) = own {
            add(
                &mut piece,
                &files.shown_text(path.as_str()),
                &RowRef::new(&row.encode())?,
            );
            left -= 1;
        }
        while left > 0 && !walk.is_at_end() {
            walk.step(&mut |path, row| {
                add(&mut piece, path, &row);
                left -= 1;
                if left == 0 {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
            .await?;
            exchange.write(&std::mem::take(&mut piece)).await?;
        }
        piece.extend((!is_ndjson).then_some(b']'));
        exchange.write(&piece).await?;
        exchange.finish().await
    }
}

/// Returns true if the client wants one line for each entry, and the type of the response.
fn format_of(exchange: &Exchange) -> (bool, &'static str) {
    const NDJSON: &str = "application/x-ndjson";
    let accept = exchange.head().header("accept").unwrap_or_default();
    let is_ndjson = accept.windows(NDJSON.len()).any(|kind| kind == NDJSON.as_bytes());
    (is_ndjson, if is_ndjson { NDJSON } else { "application/json" })
}

/// Returns the first page of a list once it contains the change of an event.
///
/// The feed could not continue an earlier page, because the home node stores only later events.
async fn wait_for_event(
    tree: &TreeReader,
    (path, limit): (&TreePath, u64),
    mut page: TreePage,
    event: Option<u64>,
) -> Result<TreePage, Error> {
    let end = wait_end();
    while page.last_event < event && clock::monotonic() < end {
        uring::sleep(RETRY_INTERVAL).await;
        page = tree.page(path, None, limit).await?;
    }
    Ok(page)
}

/// Returns the time until which a list that begins to wait for the cluster may do so.
fn wait_end() -> Instant {
    clock::monotonic() + Duration::from_millis(LIST_AFTER_TIMEOUT_MS)
}

/// Parses the ID in `After`.
fn parse_change(text: &str) -> Result<ChangeId, Error> {
    let parsed = text.parse::<ChangeId>();
    parsed.map_err(|error| Error::BadRequest(format!("After: {error}")))
}

/// Parses `Limit`, the maximum number of entries. Forms send numbers as text.
fn parse_limit(limit: Option<serde_json::Value>) -> Result<u64, Error> {
    let number = match limit {
        None => Some(u64::MAX),
        Some(serde_json::Value::String(text)) => text.parse().ok(),
        Some(other) => other.as_u64(),
    };
    number
        .filter(|number| *number > 0)
        .ok_or_else(|| Error::BadRequest("Limit must be a number from 1".to_owned()))
}

/// Appends the JSON of a row with its path.
pub fn write_entry(piece: &mut Vec<u8>, path: &str, row: &RowRef<'_>) {
    write_json(piece, path, &TreeEntry::new(path, row));
}

fn write_json(piece: &mut Vec<u8>, path: &str, listed: &TreeEntry<'_>) {
    let mut digits = [0; 64];
    let checksum = listed.sha256.map_or("", |sum| hex(sum, &mut digits));
    let entry = Entry {
        path,
        is_dir: listed.is_dir,
        size: listed.size,
        checksum,
        protocol: listed.protocol.name(),
        mtime: listed.mtime,
        created_at: listed.created_at,
        updated_at: listed.updated_at,
    };
    // Writing to a vector does not fail.
    let _ = serde_json::to_writer(piece, &entry);
}

/// Writes a checksum in hexadecimal.
pub(crate) fn hex<'d>(sum: &[u8; 32], digits: &'d mut [u8; 64]) -> &'d str {
    const DIGITS: [u8; 16] = *b"0123456789abcdef";
    for (pair, byte) in digits.as_chunks_mut::<2>().0.iter_mut().zip(sum) {
        let digit = |nibble: u8| DIGITS.get(usize::from(nibble)).copied().unwrap_or(b'0');
        *pair = [digit(byte >> 4), digit(byte & 15)];
    }
    std::str::from_utf8(digits).unwrap_or_default()
}
