//! A replica that its group has dropped.
//!
//! It keeps its files for some days unless the disk needs the space, and for good if the primary lacks changes.
//!
//! No primary connects to such a replica, so it requests the lineage of each new primary itself.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bytes::Bytes;
use filegrid_base::trusted_clock;
use filegrid_common::registry::Group;
use filegrid_common::rpc::Writer;
use filegrid_store::Lineage;
use filegrid_tree::View;
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio::time::timeout;

use crate::file_ops::{create_directories, ignore_missing};
use crate::frame::{Frame, Request};
use crate::limits::{COMPARISON_PAUSE, CONNECT_TIMEOUT, REMOVED_KEEP, removed_yield_bytes};
use crate::position::{NewerChanges, lineage_payload};
use crate::replica::Replica;
use crate::replica_file::ReplicaFile;
use crate::system::{blocking, fs};
use crate::{switch, system};

/// Progress of the comparison of a dropped replica with the primary.
#[derive(Default)]
pub(crate) struct Comparison {
    /// Start of the primary with which the replica was compared last.
    start: Cell<Option<u64>>,
    /// Time before which a comparison that has failed is not repeated.
    paused_until: Cell<Option<Instant>>,
}

impl Comparison {
    /// Discards the result, since the replica or the primary may have changed.
    pub(crate) fn forget(&self) {
        self.start.set(None);
    }

    /// Compares a replica with the primary of `group`, unless that is done.
    ///
    /// Returns false while the result is unknown.
    ///
    /// A replica with newer changes raises its alarm. No connection may use its directory.
    pub(crate) async fn complete(&self, replica: &Replica, group: &Group) -> bool {
        let is_paused = self.paused_until.get().is_some_and(|end| system::now() < end);
        if self.start.get() != Some(group.start) && !is_paused {
            match compare(replica, group).await {
                Ok(()) => self.start.set(Some(group.start)),
                Err(error) if NewerChanges::is_cause_of(&error) => {
                    replica.report(&error.to_string());
                    self.start.set(Some(group.start));
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot compare a former replica with its primary");
                    self.paused_until.set(Some(system::now() + COMPARISON_PAUSE));
                }
            }
        }
        self.start.get() == Some(group.start)
    }
}

/// Fails with [`NewerChanges`] if the replica has confirmed changes that the primary lacks.
async fn compare(replica: &Replica, group: &Group) -> io::Result<()> {
    let payload = timeout(CONNECT_TIMEOUT, request_lineage(replica, group)).await??;
    // Until the primary serves, its lineage does not tell how much of the previous start it has.
    if !serde_json::from_slice::<Lineage>(&payload)?.ends_with(group.start) {
        return Err(io::Error::other("the primary does not serve yet"));
    }
    let (directory, newer) = (replica.directory(), replica.newer.clone());
    blocking(move || {
        switch::recover(&directory)?;
        let rows = switch::open_tree(&directory)?.map(|tree| (tree.snapshot(), tree));
        let view = rows.as_ref().map(|(view, _)| view.as_ref() as &dyn View);
        newer.check_catch_up(&directory, view, &payload)
    })
    .await
}

async fn request_lineage(replica: &Replica, group: &Group) -> io::Result<Bytes> {
    let cluster = &replica.shared.cluster;
    let overview = cluster.overview().unwrap_or_default();
    let address = overview.nodes.get(&group.primary).map_or("", |node| &node.relay);
    let (mut reader, writer) = cluster.network.connect(group.primary, address, group.id).await?;
    let (mut writer, request) = (BufWriter::new(writer), Request::Lineage { group: group.id });
    Frame::write(&mut writer, 1, &request.encode(), &[]).await?;
    writer.flush().await?;
    Ok(Bytes::copy_from_slice(&Frame::read(&mut reader).await?.payload))
}

/// Replies to [`Request::Lineage`] for the replica in a directory.
pub(crate) async fn send_lineage(directory: PathBuf, writer: &mut BufWriter<Writer>) -> io::Result<()> {
    let payload = blocking(move || lineage_payload(&directory)).await?;
    Frame::write(writer, 1, &[], &payload).await?;
    writer.flush().await
}

/// Returns true if a dropped replica's disk needs the space, and the group has all its copies.
pub(crate) async fn must_yield(replica: &Replica, group: &Group) -> bool {
    let (cluster, options) = (&replica.shared.cluster, &replica.shared.options);
    let overview = cluster.overview().filter(|_| cluster.is_reachable());
    let is_spare = overview.is_some_and(|overview| {
        let running = (group.in_sync.keys()).filter(|node| overview.running.contains(node));
        running.count() >= usize::from(group.wanted(overview.replication))
    });
    let (directory, newer) = (replica.directory(), replica.newer.clone());
    let yield_bytes = removed_yield_bytes(options.low_water_bytes);
    let is_short = move || Ok(fs::free_bytes(&directory)? < yield_bytes && !newer.is_marked(&directory)?);
    is_spare && blocking(is_short).await.unwrap_or(false)
}

/// Removes the directory of a compared replica that was dropped long ago, or that `yields`.
///
/// Returns true if it has done so.
pub(crate) async fn remove_when_due(replica: &Replica, yields: bool) -> bool {
    let (directory, newer) = (replica.directory(), replica.newer.clone());
    let removed = blocking(move || {
        let is_old = || fs::age(&ReplicaFile::path(&directory)).map(|age| age >= REMOVED_KEEP);
        let is_due =
            !newer.is_marked(&directory)? && (yields || (trusted_clock::doubt().is_none() && is_old()?));
        is_due.then(|| remove(&directory)).transpose()
    });
    matches!(removed.await, Ok(Some(())))
}

/// Removes the directory of a replica.
///
/// # Crash
///
/// The rows and the state go first, so that a catch-up does not trust the remaining files. The replica's own file goes
/// last, so that the next start finds the rest.
fn remove(directory: &Path) -> io::Result<()> {
    create_directories(&directory.join(switch::NEXT))?;
    ignore_missing(fs::rename(
        directory.join("tree"),
        directory.join(switch::OLD_TREE),
    ))?;
    ignore_missing(fs::remove_file(directory.join("state")))?;
    fs::sync_dir(directory)?;
    for (name, is_directory) in fs::list(directory)? {
        let path = directory.join(name);
        if is_directory {
            fs::remove_dir_all(path)?;
        } else if path != ReplicaFile::path(directory) {
            fs::remove_file(path)?;
        }
    }
    fs::remove_dir_all(directory)
}
