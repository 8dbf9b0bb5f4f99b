//! Brings a learner up to date while the store continues.
//!
//! 1. The learner gets the rows that may differ, and from then on each batch of the store. With a common mark the
//!    [journals](crate::journal) name these rows; without one it gets all.
//! 2. It gets the differing chunks of the files whose fingerprints differ, and keeps its blobs that are intact. The
//!    journals also name these files, except for the segments.
//! 3. It gets the bytes that have changed meanwhile, in rounds that become shorter.
//! 4. During the last round the operations of the store wait. The learner then switches to the new state, and executes
//!    them.
//!
//! Until the switch the learner keeps its old state whole, in case the primary is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use filegrid_store::{Fingerprints, StoredFiles as _};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;

use crate::connection::LinkRef;
use crate::file_copy::copy_file;
use crate::file_ops::{Files, list};
use crate::frame::{Feature, Listed, Request, Survey, is_blob};
use crate::journal::Since;
use crate::limits::{
    CATCH_UP_PARALLEL_COUNT, LAST_ROUND_MAX, MEASURE_DELAY, ROUNDS_MAX_COUNT, STAGED_LATE_MAX_BYTES,
};
use crate::link::{Changed, Phase, WHOLE};
use crate::progress::CatchUpProgress;
use crate::rules::Rule;
use crate::staging::Way;
use crate::system::{blocking, is_broken};
use crate::{position, row_copy, since, system};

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
pub(crate) struct FirstRound<'a> {
    pub pace: &'a Pace,
    pub progress: &'a CatchUpProgress,
    /// True if the learner has told its marks. It then also compares files by their chunks.
    pub is_surveyed: bool,
    way: Way<Since>,
    /// Files that were being changed when the catch-up began. Their fingerprints may lag behind.
    unsettled: &'a BTreeSet<PathBuf>,
}

/// Files that the first round compares.
#[derive(Default)]
struct Scope {
    /// Directories with all that is below them.
    directories: Vec<PathBuf>,
    /// Names of single files by their directory.
    files: BTreeMap<PathBuf, Vec<String>>,
}

/// Makes the replica at the end of a link current. From then on the store waits for it.
///
/// Returns the way that it has taken, for the log.
pub(crate) async fn catch_up(
    link: &LinkRef,
    pace: &Pace,
    progress: &CatchUpProgress,
) -> io::Result<&'static str> {
    let is_surveyed = link.with(|link| link.offers(Feature::Journal))?;
    let way = if is_surveyed {
        choose_way(link).await?
    } else {
        Way::Full
    };
    let (replicator, root) = (Arc::clone(&link.replicator), link.replicator.root.clone());
    let lineage = blocking(move || position::lineage_payload(&root)).await?;
    let request = match way {
        Way::Full => Request::Begin,
        Way::Resumed(since) => Request::Continue { mark: since.mark.id },
        Way::Journal(since) => Request::Update { mark: since.mark.id },
    };
    let cursor = link.call(&request, lineage.into()).await?;
    link.with(|link| link.enter(Phase::Copying(Changed::new())))?;
    // The link gets each change from here on, and the journal has all earlier ones.
    let (way, unsettled) = blocking(move || replicator.look_back(way)).await?;
    let named = match way {
        Way::Resumed(_) if is_broken(Rule::NamesOfResumed) => None,
        Way::Resumed(since) | Way::Journal(since) => row_copy::send_named(link, pace, since).await?,
        Way::Full => None,
    };
    let named = if let Way::Journal(_) = way {
        named
    } else {
        // The rows that the new tree has are now those of the primary, and remain so.
        link.replicator.send_marks_to(link.key)?;
        row_copy::send_all(link, pace, cursor.into(), is_surveyed).await?;
        None
    };
    let scope = Scope::of(&link.replicator.root, named, &unsettled).await?;
    let round = FirstRound {
        pace,
        progress,
        is_surveyed,
        way,
        unsettled: &unsettled,
    };
    tokio::select! {
        biased;
        compared = compare_all(link, &scope, round) => compared?,
        never = measure(&link.replicator.root, &scope, progress) => match never {},
    }
    finish(link).await?;
    Ok(match way {
        Way::Full => "full",
        Way::Resumed(_) => "resumed",
        Way::Journal(_) => "journal",
    })
}

/// Asks a learner for its marks, and returns the cheapest way that the own journal allows.
async fn choose_way(link: &LinkRef) -> io::Result<Way<Since>> {
    let survey: Survey = serde_json::from_slice(&link.call(&Request::Survey, Bytes::new()).await?)?;
    let replicator = Arc::clone(&link.replicator);
    blocking(move || {
        let (view, journal) = (replicator.open_rows()?.snapshot(), replicator.journal()?);
        if let Some(since) = journal.since(view.as_ref(), &survey.current)? {
            return Ok(Way::Journal(since));
        }
        let since = journal.since(view.as_ref(), &survey.unfinished)?;
        Ok(since.map_or(Way::Full, Way::Resumed))
    })
    .await
}

/// Copies what has changed since the catch-up began, and switches.
async fn finish(link: &LinkRef) -> io::Result<()> {
    // With relaxed durability any segment may lack records that rows refer to.
    while !link.replicator.is_relaxed && !link.call(&Request::Rescue, Bytes::new()).await?.is_empty() {}
    copy_file(link, Path::new("state"), WHOLE, None).await?;
    // The learner stages a file by copying its own. Clients must not wait for that if the file is large.
    let (mut staged, mut is_persisted, mut count) = (BTreeSet::new(), false, 0);
    let mut is_short = false;
    let last = loop {
        count += 1;
        let (changed, is_last) = link.with(|link| {
            let Phase::Copying(changed) = &link.phase else {
                return (Changed::new(), true);
            };
            let large = changed
                .iter()
                .filter(|(_, range)| range.start >= STAGED_LATE_MAX_BYTES);
            let new_count = large
                .filter(|(path, _)| is_blob(path) && staged.insert((*path).clone()))
                .count();
            let is_last = is_short && (new_count == 0 || count > 2 * ROUNDS_MAX_COUNT);
            let next = if is_last {
                Phase::Switching(Vec::new())
            } else {
                Phase::Copying(Changed::new())
            };
            (link.enter(next), is_last)
        })?;
        if is_last {
            break changed;
        }
        let begun = system::now();
        copy_changed(link, changed).await?;
        let is_settled = since(begun) < LAST_ROUND_MAX || count >= ROUNDS_MAX_COUNT;
        // Another round copies what has changed during the sync of the rows.
        is_short = is_settled && is_persisted;
        if is_settled && !std::mem::replace(&mut is_persisted, true) {
            link.call(&Request::Persist, Bytes::new()).await?;
        }
    };
    let expected = system::expected_rows(&link.replicator);
    copy_changed(link, last).await?;
    link.call(&Request::Switch, expected).await?;
    link.with(|link| link.enter(Phase::Live))?;
    link.replicator.send_marks_to(link.key)
}

async fn copy_changed(link: &LinkRef, changed: Changed) -> io::Result<()> {
    let copies = stream::iter(&changed).map(|(path, range)| copy_file(link, path, range.clone(), None));
    copies
        .buffer_unordered(2 * CATCH_UP_PARALLEL_COUNT)
        .try_collect()
        .await
}

impl Scope {
    /// Returns the segments with the `named` and the unsettled files, or all files without names.
    async fn of(
        root: &Path,
        named: Option<BTreeSet<PathBuf>>,
        unsettled: &BTreeSet<PathBuf>,
    ) -> io::Result<Self> {
        let mut scope = Self {
            directories: logs_in(root).await?,
            ..Self::default()
        };
        let Some(mut named) = named else {
            return Ok(scope);
        };
        scope.directories.iter_mut().for_each(|log| log.push("log"));
        let unsettled = unsettled
            .iter()
            .filter(|path| crate::file_uses::is_journaled(path));
        named.extend(unsettled.filter(|_| !is_broken(Rule::NameOpenFiles)).cloned());
        for path in named {
            if let Some((directory, name)) = path.parent().zip(path.file_name()) {
                let names = scope.files.entry(directory.to_owned()).or_default();
                names.push(name.to_string_lossy().into_owned());
            }
        }
        Ok(scope)
    }
}

/// Finds the size of all files that the first round passes, unless that round is short.
async fn measure(root: &Path, scope: &Scope, progress: &CatchUpProgress) -> Infallible {
    tokio::time::sleep(MEASURE_DELAY).await;
    let listed = scope
        .directories
        .iter()
        .map(|directory| (directory.clone(), None));
    let named = scope
        .files
        .iter()
        .map(|(directory, names)| (directory.clone(), Some(names.clone())));
    let (mut directories, mut total_bytes): (Vec<_>, u64) = (listed.chain(named).collect(), 0);
    while let Some((directory, names)) = directories.pop() {
        let path = root.join(&directory);
        let measured = blocking(move || {
            let (files, below) = names.map_or_else(|| list(&path), |names| Ok((names, Vec::new())))?;
            let sizes = files.iter().filter_map(|name| Files.size(&path.join(name)).ok());
            Ok((sizes.sum::<u64>(), below))
        });
        // The catch-up itself fails at a directory that cannot be read.
        let (bytes, below) = measured.await.unwrap_or_default();
        total_bytes += bytes;
        directories.extend(below.iter().map(|name| (directory.join(name), None)));
    }
    progress.set_total(total_bytes);
    std::future::pending().await
}

/// Returns the directories of the logs, relative to the root of their replica.
pub(crate) async fn logs_in(root: &Path) -> io::Result<Vec<PathBuf>> {
    let root = root.to_owned();
    let names = blocking(move || list(&root)).await?.1.into_iter();
    Ok(names
        .filter(|name| name.starts_with("shard-"))
        .map(PathBuf::from)
        .collect())
}

/// Compares the single files, and the directories level by level.
async fn compare_all(link: &LinkRef, scope: &Scope, round: FirstRound<'_>) -> io::Result<()> {
    let named = stream::iter(&scope.files);
    let compared = named.map(|(directory, names)| compare(link, directory, Some(names.clone()), round));
    compared
        .buffer_unordered(2 * CATCH_UP_PARALLEL_COUNT)
        .try_concat()
        .await?;
    let mut level = scope.directories.clone();
    while !level.is_empty() {
        let compared = stream::iter(&level).map(|directory| compare(link, directory, None, round));
        level = compared
            .buffer_unordered(CATCH_UP_PARALLEL_COUNT)
            .try_concat()
            .await?;
    }
    Ok(())
}

/// Copies the files of a directory that the learner lacks: all, or those with some names.
///
/// Returns the directories in it, unless there are names.
async fn compare(
    link: &LinkRef,
    directory: &Path,
    names: Option<Vec<String>>,
    round: FirstRound<'_>,
) -> io::Result<Vec<PathBuf>> {
    let (replicator, path) = (Arc::clone(&link.replicator), link.replicator.root.join(directory));
    let request = match names {
        Some(_) => Request::CompareSome(directory.to_owned()),
        None => Request::Compare(directory.to_owned()),
    };
    let (is_surveyed, common_start) = match round.way {
        Way::Journal(since) => (true, Some(since.mark.start)),
        Way::Full | Way::Resumed(_) => (round.is_surveyed, None),
    };
    let (mut files, sizes, directories) = blocking(move || {
        let view = replicator.open_rows()?.snapshot();
        let fingerprints = Fingerprints::new(view.as_ref(), &Files, &path).map_err(io::Error::other)?;
        let (files, directories) = names.map_or_else(|| list(&path), |names| Ok((names, Vec::new())))?;
        let size_of = |name: &String| Files.size(&path.join(name)).unwrap_or(0);
        let sizes: Vec<u64> = files.iter().map(size_of).collect();
        let fingerprint = |name: &str| match is_surveyed {
            _ if replicator.is_relaxed && path.ends_with("log") => None,
            true => fingerprints.quickly_of(name, common_start),
            false => fingerprints.of(name),
        };
        let files: Vec<Listed> = files
            .into_iter()
            .map(|name| (name.clone(), fingerprint(&name)))
            .collect();
        Ok((files, sizes, directories))
    })
    .await?;
    for (name, fingerprint) in files.iter_mut().filter(|_| directory.ends_with("log")) {
        fingerprint.take_if(|_| round.unsettled.contains(&directory.join(&name)));
    }
    let wanted = link.call(&request, serde_json::to_vec(&files)?.into()).await?;
    let wanted: Vec<usize> = serde_json::from_slice(&wanted)?;
    let wanted_bytes: u64 = wanted.iter().filter_map(|index| sizes.get(*index)).sum();
    round
        .progress
        .note_equal(sizes.iter().sum::<u64>().saturating_sub(wanted_bytes));
    for (name, fingerprint) in wanted.iter().filter_map(|index| files.get(*index)) {
        let path = directory.join(name);
        copy_file(link, &path, WHOLE, Some(round)).await?;
        if let Some(fingerprint) = fingerprint.filter(|_| is_surveyed && common_start.is_none()) {
            link.with(|link| link.notify(&Request::Copied(path), fingerprint.to_vec().into()))?;
        }
    }
    Ok(directories.iter().map(|name| directory.join(name)).collect())
}
