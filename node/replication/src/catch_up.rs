//! Brings a learner up to date while the store continues.
//!
//! 1. The learner gets all rows, and from then on each batch of the store.
//! 2. It gets the files whose fingerprints differ from its own, and keeps its blobs that are intact.
//! 3. It gets the bytes that have changed meanwhile, in rounds that become shorter.
//! 4. During the last round the operations of the store wait. The learner then switches to the new state, and executes
//!    them.
//!
//! Until the switch the learner keeps its old state whole, in case the primary is lost.

use std::convert::Infallible;
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_store::{Fingerprints, StoredFiles as _};
use filegrid_tree::View;
use futures::channel::oneshot;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

use crate::connection::LinkRef;
use crate::file_ops::{Files, list};
use crate::frame::{FileOp, Listed, Request, RowRange, payload_of, scan_rows};
use crate::limits::{
    CATCH_UP_PARALLEL_COUNT, CHECKED_ROWS_TIMEOUT, CHUNK_BYTES, LAST_ROUND_MAX, MEASURE_DELAY,
    ROUNDS_MAX_COUNT,
};
use crate::link::{Changed, Payload, Phase, WHOLE};
use crate::progress::CatchUpProgress;
use crate::system::blocking;
use crate::system::fs::File;
use crate::{position, since, system};

/// Limits the rate at which all catch-ups or all scrubs of a node read existing data.
pub(crate) struct Pace {
    bytes_per_s: u64,
    /// Time until which the bytes so far have used the rate.
    used_until: Mutex<Instant>,
}

impl Pace {
    pub(crate) fn new(bytes_per_s: u64) -> Self {
        Self {
            bytes_per_s: bytes_per_s.max(1),
            used_until: Mutex::new(system::now()),
        }
    }

    pub(crate) async fn spend(&self, bytes: usize) {
        let now = system::now();
        let start = {
            let mut used_until = self.used_until.lock();
            let start = now.max(*used_until);
            *used_until = start + Duration::from_nanos(bytes as u64 * 1_000_000_000 / self.bytes_per_s);
            start
        };
        if start > now {
            tokio::time::sleep(start - now).await;
        }
    }
}

/// The round that copies existing files. Only that one is paced, and counts as progress.
#[derive(Clone, Copy)]
struct FirstRound<'a> {
    pace: &'a Pace,
    progress: &'a CatchUpProgress,
}

/// Makes the replica at the end of a link current. From then on the store waits for it.
pub(crate) async fn catch_up(link: &LinkRef, pace: &Pace, progress: &CatchUpProgress) -> io::Result<()> {
    tokio::select! {
        biased;
        copied = copy_all(link, FirstRound { pace, progress }) => copied,
        never = measure(&link.replicator.root, progress) => match never {},
    }
}

/// Finds the size of all files that the first round passes, unless the catch-up is short.
async fn measure(root: &Path, progress: &CatchUpProgress) -> Infallible {
    tokio::time::sleep(MEASURE_DELAY).await;
    let (mut directories, mut total_bytes) = (logs_in(root).await.unwrap_or_default(), 0);
    while let Some(directory) = directories.pop() {
        let path = root.join(&directory);
        let measured = blocking(move || {
            let (files, below) = list(&path)?;
            let sizes = files.iter().filter_map(|name| Files.size(&path.join(name)).ok());
            Ok((sizes.sum::<u64>(), below))
        });
        // The catch-up itself fails at a directory that cannot be read.
        let (bytes, below) = measured.await.unwrap_or_default();
        total_bytes += bytes;
        directories.extend(below.iter().map(|name| directory.join(name)));
    }
    progress.set_total(total_bytes);
    std::future::pending().await
}

async fn copy_all(link: &LinkRef, round: FirstRound<'_>) -> io::Result<()> {
    let root = link.replicator.root.clone();
    let lineage = blocking(move || position::lineage_payload(&root)).await?;
    link.call(&Request::Begin, lineage.into()).await?;
    link.with(|link| link.enter(Phase::Copying(Changed::new())))?;
    send_rows(link, round.pace, Request::Rows, CHUNK_BYTES).await?;
    compare_all(link, round).await?;
    // With relaxed durability all segments were copied, and the learner would read each small file.
    if !link.replicator.is_relaxed {
        link.call(&Request::Rescue, Bytes::new()).await?;
    }
    copy_file(link, Path::new("state"), WHOLE, None).await?;
    for _ in 0..ROUNDS_MAX_COUNT {
        let begun = system::now();
        copy_changed(link, Phase::Copying(Changed::new())).await?;
        if since(begun) < LAST_ROUND_MAX {
            break;
        }
    }
    link.call(&Request::Persist, Bytes::new()).await?;
    copy_changed(link, Phase::Copying(Changed::new())).await?;
    copy_changed(link, Phase::Switching(Vec::new())).await?;
    link.call(&Request::Switch, Bytes::new()).await?;
    link.with(|link| link.enter(Phase::Live)).map(drop)
}

/// Sends all rows, or their checksums for [`Request::CheckRows`].
///
/// Each chunk is from a snapshot of the moment at which it joins the batches of the store.
pub(crate) async fn send_rows(
    link: &LinkRef,
    pace: &Pace,
    request: Request,
    chunk_bytes: usize,
) -> io::Result<()> {
    let mut next = Some(Vec::new());
    while let Some(from) = next.take() {
        let (link, request) = (link.clone(), request.clone());
        let (applied, bytes, rest) = blocking(move || {
            // The scan may have to pass millions of removed rows.
            if request == Request::CheckRows {
                let (view, begun) = (
                    link.replicator.rows().ok_or_else(closed)?.snapshot(),
                    system::now(),
                );
                let (rows, rest) = scan_rows(view.as_ref(), &from, chunk_bytes)?;
                if since(begun) > CHECKED_ROWS_TIMEOUT {
                    return Ok((None, rows.len(), rest));
                }
            }
            let (fill, later) = oneshot::channel();
            let queue = || link.with(|link| link.call(&request, Payload::Later(later)));
            let (view, applied) = link.replicator.snapshot_in_order(queue).ok_or_else(closed)?;
            let (mut payload, rest) = scan_rows(view.as_ref(), &from, chunk_bytes)?;
            let bytes = payload.len();
            if request == Request::CheckRows {
                payload = serde_json::to_vec(&RowRange::of(from, &payload, rest.clone()))?;
            }
            // Without a receiver the connection has ended.
            let _ = fill.send(payload.into());
            Ok((Some(applied?), bytes, rest))
        })
        .await?;
        if let Some(applied) = applied {
            applied.await.map_err(io::Error::other)?;
        }
        pace.spend(bytes).await;
        next = rest;
    }
    Ok(())
}

fn closed() -> io::Error {
    io::Error::other("the tree is closed")
}

/// Returns the directories of the logs, relative to the root of their replica.
async fn logs_in(root: &Path) -> io::Result<Vec<PathBuf>> {
    let root = root.to_owned();
    let names = blocking(move || list(&root)).await?.1.into_iter();
    Ok(names
        .filter(|name| name.starts_with("shard-"))
        .map(PathBuf::from)
        .collect())
}

/// Compares all directories of the logs, level by level.
async fn compare_all(link: &LinkRef, round: FirstRound<'_>) -> io::Result<()> {
    let mut level = logs_in(&link.replicator.root).await?;
    while !level.is_empty() {
        let compared = stream::iter(&level).map(|directory| compare(link, directory, round));
        level = compared
            .buffer_unordered(CATCH_UP_PARALLEL_COUNT)
            .try_concat()
            .await?;
    }
    Ok(())
}

/// Copies the files of a directory that the learner lacks. Returns the directories in it.
async fn compare(link: &LinkRef, directory: &Path, round: FirstRound<'_>) -> io::Result<Vec<PathBuf>> {
    let (replicator, path) = (Arc::clone(&link.replicator), link.replicator.root.join(directory));
    let (files, sizes, directories) = blocking(move || {
        let view = replicator.rows().ok_or_else(closed)?.snapshot();
        let fingerprints = Fingerprints::new(view.as_ref(), &Files, &path).map_err(io::Error::other)?;
        let (files, directories) = list(&path)?;
        let size_of = |name: &String| Files.size(&path.join(name)).unwrap_or(0);
        let sizes: Vec<u64> = files.iter().map(size_of).collect();
        let is_trusted = !(replicator.is_relaxed && path.ends_with("log"));
        let files = files
            .into_iter()
            .map(|name| (is_trusted.then(|| fingerprints.of(&name)).flatten(), name));
        let files: Vec<Listed> = files.map(|(fingerprint, name)| (name, fingerprint)).collect();
        Ok((files, sizes, directories))
    })
    .await?;
    let request = Request::Compare(directory.to_owned());
    let wanted = link.call(&request, serde_json::to_vec(&files)?.into()).await?;
    let wanted: Vec<usize> = serde_json::from_slice(&wanted)?;
    let wanted_bytes: u64 = wanted.iter().filter_map(|index| sizes.get(*index)).sum();
    round
        .progress
        .note_equal(sizes.iter().sum::<u64>().saturating_sub(wanted_bytes));
    for (name, _) in wanted.iter().filter_map(|index| files.get(*index)) {
        copy_file(link, &directory.join(name), WHOLE, Some(round)).await?;
    }
    Ok(directories.iter().map(|name| directory.join(name)).collect())
}

/// Enters a phase, and copies what has changed in the one before.
async fn copy_changed(link: &LinkRef, phase: Phase) -> io::Result<()> {
    let changed = link.with(|link| link.enter(phase))?;
    let copies = stream::iter(&changed).map(|(path, range)| copy_file(link, path, range.clone(), None));
    let copies = copies.buffer_unordered(2 * CATCH_UP_PARALLEL_COUNT);
    copies.try_for_each(async |_| Ok(())).await
}

/// Gives a path on the learner the state that it has here. Only `range` differs.
#[cfg_attr(
    test,
    allow(clippy::arc_with_non_send_sync, reason = "the simulation has one thread")
)]
async fn copy_file(
    link: &LinkRef,
    path: &Path,
    range: Range<u64>,
    round: Option<FirstRound<'_>>,
) -> io::Result<()> {
    let (replicator, local) = (Arc::clone(&link.replicator), link.replicator.root.join(path));
    let opened = blocking(move || {
        let is_complete = replicator
            .rows()
            .is_some_and(|rows| is_published(rows.snapshot().as_ref(), &local));
        let file = File::open(&local)?;
        Ok((file.size()?, Arc::new(file), is_complete))
    });
    let opened = opened.await;
    let call = async |request| link.call(&request, Bytes::new()).await.map(drop);
    let (size, file, is_complete) = match opened {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
            return call(Request::File(FileOp::CreateDir(path.to_owned()))).await;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return call(Request::Discard(path.to_owned())).await;
        }
        Err(error) => return Err(error),
    };
    let (is_whole, end) = (range == WHOLE, range.end.min(size));
    call(Request::Stage {
        path: path.to_owned(),
        size,
        is_whole,
    })
    .await?;
    // In these files checksums mark what is lost, and the learner puts back what it has.
    let is_segment = path.parent().is_some_and(|parent| parent.ends_with("log"));
    let is_rescued = is_complete || (is_segment && !link.replicator.is_relaxed);
    let copy_chunk = async |offset: u64| {
        let (file, length) = (
            Arc::clone(&file),
            usize::try_from(end - offset)
                .unwrap_or(usize::MAX)
                .min(CHUNK_BYTES),
        );
        let (payload, is_read) = blocking(move || read_chunk(&file, offset, length)).await?;
        if !is_read {
            tracing::error!(path = %path.display(), offset, "cannot read some blocks of a file; replace this disk");
            // The learner may need the latest records to start.
            if !is_rescued || round.is_none() {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
        }
        if let Some(round) = round {
            round.pace.spend(payload.len()).await;
        }
        let op = FileOp::Write {
            path: path.to_owned(),
            offset,
            length,
            is_durable: false,
        };
        link.call(&Request::File(op), payload).await?;
        if let Some(round) = round {
            round.progress.note_copied(length as u64);
        }
        Ok(())
    };
    let chunks = stream::iter((range.start..end).step_by(CHUNK_BYTES)).map(copy_chunk);
    chunks
        .buffer_unordered(CATCH_UP_PARALLEL_COUNT)
        .try_for_each(async |()| Ok(()))
        .await?;
    call(Request::File(FileOp::Sync(path.to_owned()))).await?;
    // Clients wait for the switch, which would take long with all blobs.
    if is_complete {
        call(Request::Settle(path.to_owned())).await?;
    }
    Ok(())
}

/// Returns true if a path is that of a blob, and a file of the tree refers to it. Blocks.
pub(crate) fn is_published(view: &dyn View, path: &Path) -> bool {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name().and_then(OsStr::to_str)) else {
        return false;
    };
    !directory.ends_with("log")
        && Fingerprints::new(view, &Files, directory).is_ok_and(|all| all.of(name).is_some())
}

/// Reads the payload for a range. Bytes behind the end are zeros: the next round copies the truncation.
///
/// Bad blocks are zeros too, and make the second result false. If all are bad, the whole disk may have failed.
fn read_chunk(file: &File, offset: u64, length: usize) -> io::Result<(Bytes, bool)> {
    let mut bytes = vec![0; length];
    let error = match file.read_at(&mut bytes, offset) {
        Err(error) if error.raw_os_error() == Some(libc::EIO) => error,
        read => return read.map(|_| (payload_of(&bytes), true)),
    };
    let blocks = bytes.chunks_mut(BLOCK_BYTES).zip((offset..).step_by(BLOCK_BYTES));
    let good_count = blocks
        .filter_map(|(block, offset)| file.read_at(block, offset).ok())
        .count();
    if good_count == 0 {
        return Err(error);
    }
    Ok((payload_of(&bytes), good_count == length.div_ceil(BLOCK_BYTES)))
}
