//! Copies one file of a primary to a learner.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use filegrid_store::Fingerprints;
use filegrid_tree::View;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::catch_up::FirstRound;
use crate::chunk_sums::{self, Difference};
use crate::connection::LinkRef;
use crate::file_ops::{Files, is_segment, read_past_bad_blocks};
use crate::frame::{FileOp, Request, is_zeros};
use crate::limits::{CATCH_UP_PARALLEL_COUNT, CHUNK_BYTES};
use crate::link::WHOLE;
use crate::system::blocking;
use crate::system::fs::File;

/// Gives a path on the learner the state that it has here. Only `range` differs.
#[cfg_attr(
    test,
    allow(clippy::arc_with_non_send_sync, reason = "the simulation has one thread")
)]
pub(crate) async fn copy_file(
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
    let call = async |request| link.call(&request, Bytes::new()).await.map(drop);
    let (size, file, is_complete) = match opened.await {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
            return call(Request::File(FileOp::CreateDir(path.to_owned()))).await;
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return call(Request::Discard(path.to_owned())).await;
        }
        Err(error) => return Err(error),
    };
    let difference = match round {
        Some(round) if round.is_surveyed => chunk_sums::compare(link, path, &file, size).await?,
        Some(_) | None if range == WHOLE => Difference::All,
        Some(_) | None => Difference::In(std::iter::once(range.start..range.end.min(size)).collect()),
    };
    let (is_whole, ranges) = match difference {
        Difference::None => {
            round.inspect(|round| round.progress.note_equal(size));
            return Ok(());
        }
        Difference::In(ranges) => (false, ranges),
        Difference::All => (true, std::iter::once(0..size).collect()),
    };
    if let Some(round) = round {
        let differing_bytes: u64 = ranges.iter().map(|range| range.end - range.start).sum();
        round.progress.note_equal(size - differing_bytes);
    }
    let staged = path.to_owned();
    call(Request::Stage {
        path: staged,
        size,
        is_whole,
    })
    .await?;
    // In these files checksums mark what is lost, and the learner puts back what it has.
    let is_rescued = is_complete || (is_segment(path) && !link.replicator.is_relaxed);
    let chunks_of = |range: Range<u64>| {
        let starts = range.clone().step_by(CHUNK_BYTES);
        starts.map(move |start| start..range.end.min(start + CHUNK_BYTES as u64))
    };
    stream::iter(ranges.into_iter().flat_map(chunks_of))
        .map(|chunk| copy_chunk(link, (path, &file), chunk, round, is_rescued))
        .buffer_unordered(CATCH_UP_PARALLEL_COUNT)
        .try_collect::<()>()
        .await?;
    call(Request::File(FileOp::Sync(path.to_owned()))).await?;
    // Clients wait for the switch, which would take long with all blobs.
    if is_complete {
        call(Request::Settle(path.to_owned())).await?;
    }
    Ok(())
}

/// Copies a range of a file. Bytes behind its end are zeros: the next round copies the truncation.
async fn copy_chunk(
    link: &LinkRef,
    (path, file): (&Path, &Arc<File>),
    range: Range<u64>,
    round: Option<FirstRound<'_>>,
    is_rescued: bool,
) -> io::Result<()> {
    let (file, offset) = (Arc::clone(file), range.start);
    let length = usize::try_from(range.end - offset).map_err(io::Error::other)?;
    let (bytes, is_read) = blocking(move || read_past_bad_blocks(&file, offset, length)).await?;
    if !is_read {
        tracing::error!(path = %path.display(), offset, "cannot read some blocks of a file; replace this disk");
        // The learner may need the latest records to start.
        if !is_rescued || round.is_none() {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
    }
    let payload = if is_zeros(&bytes) {
        Bytes::new()
    } else {
        bytes.into()
    };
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
    round.inspect(|round| round.progress.note_copied(length as u64));
    Ok(())
}

/// Returns true if a path is that of a blob, and a file of the tree refers to it. Blocks.
pub(crate) fn is_published(view: &dyn View, path: &Path) -> bool {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name().and_then(OsStr::to_str)) else {
        return false;
    };
    !is_segment(path) && Fingerprints::new(view, &Files, directory).is_ok_and(|all| all.of(name).is_some())
}
