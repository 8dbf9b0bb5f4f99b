//! Finds damage on a backup before a failover needs its bytes. A catch-up then repairs it.
//!
//! The backup verifies its blobs against its own rows, and the primary lets it compare those with the primary's.
//!
//! The rows are compared at the same point of the stream, and a difference ends the connection. A file is copied again
//! only once, since the primary may have no better bytes. For rows the primary counts: the tree has checksums of its
//! own, so only a bug or bad memory changes one.
//!
//! The comparison of the rows of a backup begins anew with each connection. The search for damaged blobs continues.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::metrics;
use filegrid_store::limits::SCRUB_SMALL_FILE_BYTES;
use filegrid_store::{InlineRecord, StoredBlob, blobs_after, extents_of, large_blob_path};
use filegrid_tree::{BlobId, Extent, Id, View};
use tokio::time::sleep;

use crate::backup::Session;
use crate::catch_up::Pace;
use crate::connection::LinkRef;
use crate::file_ops::Files;
use crate::frame::{Request, RowRange, invalid, scan_rows};
use crate::inventory::log_directories;
use crate::limits::{
    CHECKED_ROWS_BYTES, CHECKED_ROWS_TIMEOUT, CHUNK_BYTES, SCRUB_DELAY, SCRUB_PAUSE, SCRUB_STEP_COUNT,
};
use crate::private_rows::Kind;
use crate::replica_tree::ReplicaTree;
use crate::row_copy::send_in_order;
use crate::system::fs::File;
use crate::system::{self, blocking};

/// Position before all blobs.
const FIRST: BlobId = Id([0; 16]);

/// Lets a backup compare all rows with those of the primary, round after round.
pub(crate) async fn check_rows(link: &LinkRef, pace: &Pace) -> io::Result<Infallible> {
    sleep(SCRUB_DELAY).await;
    let mut from = Vec::new();
    loop {
        let link = link.clone();
        let (compared, bytes, rest) = blocking(move || {
            // The scan may have to pass millions of removed rows.
            let (view, begun) = (link.replicator.open_rows()?.snapshot(), system::now());
            let (rows, rest) = scan_rows(view.as_ref(), &from, CHECKED_ROWS_BYTES)?;
            if crate::since(begun) > CHECKED_ROWS_TIMEOUT {
                return Ok((None, rows.len(), rest));
            }
            let (compared, (bytes, rest)) = send_in_order(&link, &Request::CheckRows, |view| {
                let (rows, rest) = scan_rows(view, &from, CHECKED_ROWS_BYTES)?;
                let range = RowRange::of(from, &rows, rest.clone());
                Ok((serde_json::to_vec(&range)?, (rows.len(), rest)))
            })?;
            Ok((Some(compared), bytes, rest))
        })
        .await?;
        if let Some(compared) = compared {
            compared.await.map_err(io::Error::other)?;
        }
        pace.spend(bytes).await;
        if rest.is_none() {
            sleep(SCRUB_PAUSE).await;
        }
        from = rest.unwrap_or_default();
    }
}

/// Executes [`Request::CheckRows`]. Blocks.
pub(crate) fn compare_rows(tree: &ReplicaTree, payload: &[u8]) -> io::Result<()> {
    let theirs: RowRange = serde_json::from_slice(payload)?;
    let (rows, rest) = scan_rows(tree.snapshot().as_ref(), &theirs.from, CHECKED_ROWS_BYTES)?;
    if RowRange::of(theirs.from.clone(), &rows, rest) == theirs {
        return Ok(());
    }
    metrics::mine().replica_conflicts.add(1);
    // No journal names a row that has changed by itself.
    tree.journal.clear(&tree.rows)?;
    tree.persist()?;
    Err(invalid("its rows differ from those of the primary"))
}

/// Verifies the blobs of a backup, round after round. Returns the first damage.
pub(crate) async fn check_blobs(
    session: &Arc<Session>,
    pace: &Pace,
    pause: Duration,
) -> io::Result<Infallible> {
    sleep(SCRUB_DELAY).await;
    let root = session.root.clone();
    let mut logs = blocking(move || log_directories(&root)).await?;
    let stored = read_tree(session, |view| Kind::ScrubCursor.get(view, &[])).await??;
    let mut first = stored.and_then(|id| id.try_into().ok()).map_or(FIRST, Id);
    loop {
        let mut next = Some(first);
        while let Some(after) = next {
            let step = read_tree(session, move |view| blobs_after(view, after, SCRUB_STEP_COUNT));
            let blobs;
            (blobs, next) = step.await?.map_err(io::Error::other)?;
            for blob in blobs {
                match blob {
                    StoredBlob::Large(blob) => check_blob(session, &logs, blob, pace).await?,
                    StoredBlob::Inline(record) => check_record(session, &mut logs, record, pace).await?,
                }
            }
            let cursor = next.unwrap_or(FIRST).0.to_vec();
            session
                .with_tree(|_, tree| tree.put(Kind::ScrubCursor.key(&[]), cursor))
                .await?;
            pace.spend(CHECKED_ROWS_BYTES).await;
        }
        // The rest of an earlier connection's round earns no pause.
        if std::mem::replace(&mut first, FIRST) == FIRST {
            sleep(pause).await;
        }
    }
}

async fn read_tree<T: Send + 'static>(
    session: &Arc<Session>,
    read: impl FnOnce(&dyn View) -> T + Send + 'static,
) -> io::Result<T> {
    session
        .with_tree(|_, tree| Ok(read(tree.snapshot().as_ref())))
        .await
}

/// Verifies a blob, which is in the directory of one of the logs.
async fn check_blob(session: &Arc<Session>, logs: &[PathBuf], blob: BlobId, pace: &Pace) -> io::Result<()> {
    let extents = || read_tree(session, move |view| extents_of(view, blob).unwrap_or_default());
    for extent in extents().await? {
        if find_damage(logs, blob, &extent, pace).await.is_none() {
            continue;
        }
        // The removal of a deleted file may have overtaken its rows. And an association that has moved away may return
        // with the same blob meanwhile, so only a second reading proves the damage.
        sleep(SCRUB_DELAY).await;
        if extents().await?.contains(&extent)
            && let Some(cause) = find_damage(logs, blob, &extent, pace).await
            && extents().await?.contains(&extent)
        {
            report(session, blob, (blob.to_string(), 0), &cause)?;
        }
    }
    Ok(())
}

/// Reads an extent of a blob, and returns what is wrong with it.
async fn find_damage(logs: &[PathBuf], blob: BlobId, extent: &Extent, pace: &Pace) -> Option<String> {
    let mut checked = Err(io::ErrorKind::NotFound.into());
    for log in logs {
        checked = is_intact(&large_blob_path(log, blob), extent, pace).await;
        if !checked
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            break;
        }
    }
    match checked {
        Ok(true) => None,
        Ok(false) => Some("it does not match its checksum".to_owned()),
        Err(error) => Some(error.to_string()),
    }
}

/// Verifies an inline blob, which is in one of the logs. The next search begins with that one.
async fn check_record(
    session: &Arc<Session>,
    logs: &mut [PathBuf],
    record: InlineRecord,
    pace: &Pace,
) -> io::Result<()> {
    for index in 0..logs.len() {
        logs.swap(0, index);
        let segment = logs.first().map(|log| log.join("log").join(record.segment()));
        let read = blocking(move || record.read(&Files, &segment.unwrap_or_default())).await;
        pace.spend(record.length().max(SCRUB_SMALL_FILE_BYTES)).await;
        if read.is_ok() {
            return Ok(());
        }
    }
    // The next use of its segment may have overtaken the rows.
    let is_current = || read_tree(session, move |view| record.is_current(view));
    if is_current().await? {
        sleep(SCRUB_DELAY).await;
        if is_current().await? {
            report(
                session,
                record.blob,
                (record.segment(), record.generation()),
                "its record does not match its checksum",
            )?;
        }
    }
    Ok(())
}

/// Ends the connection, so that a catch-up copies the file of a blob, unless one has done so.
fn report(session: &Session, blob: BlobId, file: (String, u64), cause: &str) -> io::Result<()> {
    if !session.staging.distrust(file) {
        return Ok(());
    }
    metrics::mine().replica_conflicts.add(1);
    Err(invalid(&format!("the blob {blob} is damaged: {cause}")))
}

async fn is_intact(path: &Path, extent: &Extent, pace: &Pace) -> io::Result<bool> {
    let (mut sum, end) = (crc32fast::Hasher::new(), extent.offset + extent.length);
    for offset in (extent.offset..end).step_by(CHUNK_BYTES) {
        let length = usize::try_from(end - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
        let path = path.to_owned();
        let read = blocking(move || {
            let mut bytes = vec![0; length];
            let read = File::open(&path)?.read_at(&mut bytes, offset)?;
            sum.update(bytes.get(..read).unwrap_or_default());
            Ok(sum)
        });
        sum = read.await?;
        pace.spend(length).await;
    }
    Ok(sum.finalize() == extent.crc32)
}
