//! Finds the large blobs that rows refer to and a replica lacks, as after a check of its filesystem.
//!
//! No journal names such a file. So each process searches a replica once, beside its work and after any catch-up. The
//! search reads no content: the [scrub](crate::scrub) does that.

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filegrid_base::metrics;
use filegrid_store::{StoredBlob, StoredFiles as _, blobs_after, extents_of, large_blob_path};
use filegrid_tree::{BlobId, Id, View};
use tokio::time::sleep;

use crate::backup::Session;
use crate::file_ops::{Files, list};
use crate::frame::invalid;
use crate::limits::{
    DISTRUSTED_MAX_COUNT, HEARTBEAT_INTERVAL, MISSING_RETRY_PAUSE, SCRUB_DELAY, SCRUB_STEP_COUNT, TICK,
};
use crate::rules::Rule;
use crate::{since, system};

/// Returns the directories of the logs of a replica. Blocks.
pub(crate) fn log_directories(root: &Path) -> io::Result<Vec<PathBuf>> {
    let names = list(root)?
        .1
        .into_iter()
        .filter(|name| name.starts_with("shard-"));
    Ok(names.map(|name| root.join(name)).collect())
}

/// Returns true if a file refers to bytes of a blob that are in none of the logs. Blocks.
pub(crate) fn is_missing(view: &dyn View, logs: &[PathBuf], blob: BlobId) -> bool {
    let extents = extents_of(view, blob).unwrap_or_default();
    let end = extents.iter().map(|extent| extent.offset + extent.length).max();
    // Any other error is the business of the scrub.
    let lacks = |log: &PathBuf, end| match Files.size(&large_blob_path(log, blob)) {
        Ok(size) => size < end,
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    end.is_some_and(|end| logs.iter().all(|log| lacks(log, end)))
}

/// Work on the rows and the logs of a replica, for a thread that may block.
pub(crate) type Search = Box<dyn FnOnce(&dyn View, &[PathBuf]) -> io::Result<Found> + Send>;
/// Missing blobs, and the last blob that a step has passed.
pub(crate) type Found = (Vec<BlobId>, Option<BlobId>);

/// Returns all missing blobs. `run` executes each step on the present rows.
pub(crate) async fn find_missing(run: &impl AsyncFn(Search) -> io::Result<Found>) -> io::Result<Vec<BlobId>> {
    let (mut missing, mut next) = (Vec::new(), Some(Id([0; 16])));
    while let Some(after) = next.filter(|_| !system::is_broken(Rule::CountMissingFiles)) {
        let found;
        (found, next) = run(Box::new(move |view, logs| {
            let (blobs, last) = blobs_after(view, after, SCRUB_STEP_COUNT).map_err(io::Error::other)?;
            let is_last = blobs.len() < SCRUB_STEP_COUNT / 2;
            let lacking = blobs.into_iter().filter_map(|blob| match blob {
                StoredBlob::Large(blob) => is_missing(view, logs, blob).then_some(blob),
                StoredBlob::Inline(_) => None,
            });
            Ok((lacking.collect(), last.filter(|_| !is_last)))
        }))
        .await?;
        missing.extend(found);
    }
    Ok(missing)
}

/// Returns those of some blobs that are still missing.
pub(crate) async fn still_missing(
    run: &impl AsyncFn(Search) -> io::Result<Found>,
    blobs: &[BlobId],
) -> io::Result<Vec<BlobId>> {
    let mut missing = Vec::new();
    for mut step in blobs.chunks(SCRUB_STEP_COUNT).map(<[BlobId]>::to_vec) {
        let search: Search = Box::new(move |view, logs| {
            step.retain(|blob| is_missing(view, logs, *blob));
            Ok((step, None))
        });
        missing.extend(run(search).await?.0);
    }
    Ok(missing)
}

/// Searches a backup, and fails if a catch-up could copy a blob that it lacks.
///
/// Calls `on_result` after each search.
pub(crate) async fn check_backup(
    session: &Arc<Session>,
    on_result: impl AsyncFn(),
) -> io::Result<Infallible> {
    let run = async |search: Search| {
        let step = session
            .with_tree(|session, tree| search(tree.snapshot().as_ref(), &log_directories(&session.root)?));
        step.await
    };
    let condition = &session.condition;
    let mut missing = match condition.lacks_nothing() && condition.restored_count() == 0 {
        true => Vec::new(),
        false => find_missing(&run).await?,
    };
    loop {
        let (begun, restored_count) = (system::now(), condition.restored_count());
        // The removal of a deleted file may have overtaken its rows.
        while !missing.is_empty() && since(begun) < SCRUB_DELAY {
            sleep(TICK.max(since(begun))).await;
            missing = still_missing(&run, &missing).await?;
        }
        // A catch-up then compares all files, so it needs only some of the names.
        let names = || {
            missing
                .iter()
                .take(DISTRUSTED_MAX_COUNT)
                .map(|blob| (blob.to_string(), 0))
        };
        let is_final = names()
            .filter(|name| session.staging.distrust(name.clone()))
            .count()
            == 0;
        condition.set_missing(missing.len(), is_final);
        if !is_final {
            metrics::mine().replica_conflicts.add(1);
            return Err(invalid(&format!("it lacks {} large files", missing.len())));
        }
        on_result().await;
        let is_due = || !missing.is_empty() && since(begun) >= MISSING_RETRY_PAUSE;
        while condition.restored_count() <= restored_count && !is_due() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
        // The primary has got blobs that it could not give to this replica before.
        if condition.restored_count() > restored_count {
            names().for_each(|name| session.staging.trust(&name));
            missing = find_missing(&run).await?;
        }
    }
}
