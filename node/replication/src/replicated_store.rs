//! Disk and tree of a primary: each operation returns when all required replicas have executed it too.
//!
//! So the store needs to know nothing of replication, and a backup always has what a crash of the primary could have
//! left. It may execute concurrent operations in any order, as the primary's own disk may. A [lane](crate::lanes) may
//! also execute those on a blob later, but before its sync.

use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use filegrid_base::uring::AlignedBuf;
use filegrid_store::disk::{Access, DirEntry, Disk, DiskFile, DiskSpace, Fut, OpenHow};
use filegrid_store::kv::{KvBatch, KvError, KvStore, RowChanges};
use filegrid_tree::View;
use futures::future::BoxFuture;

use crate::file_uses::{FileUse, ShardFiles, is_journaled};
use crate::frame::{FileOp, Request, is_blob, is_zeros};
use crate::lanes::Lanes;
use crate::placement::is_disk_failure;
use crate::replicator::{Acknowledgements, Replicator};

pub(crate) struct ReplicatedDisk {
    local: Rc<dyn Disk>,
    replicator: Arc<Replicator>,
    outlet: Rc<Outlet>,
}

/// Way from one thread to the other replicas.
struct Outlet {
    replicator: Arc<Replicator>,
    /// `None` on a thread that is no shard.
    lanes: Option<Rc<Lanes>>,
    files: Arc<ShardFiles>,
}

struct ReplicatedFile {
    local: Rc<dyn DiskFile>,
    remote: RemoteFile,
    is_durable: bool,
}

/// An open file as the other replicas have it.
struct RemoteFile {
    outlet: Rc<Outlet>,
    /// Path below the directory of the replica. The store writes no file that it has renamed.
    path: PathBuf,
    /// Numbers of its operations so far, and of those that a sync has covered.
    begun_count: Cell<u64>,
    synced_count: Cell<u64>,
    /// `None` for a segment, which stays open and counts as changing only during its first write.
    _use: Option<FileUse>,
}

impl Outlet {
    fn send(&self, sent: &mut Acknowledgements, request: &Request, payload: &[u8]) {
        match &self.lanes {
            Some(lanes) => lanes.send(sent, request, payload),
            None => self
                .replicator
                .send(sent, request, || Bytes::copy_from_slice(payload)),
        }
    }

    /// Runs an operation here, and on the other replicas if it has succeeded.
    async fn after<T>(&self, op: FileOp, local: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let (mut sent, finish) = (self.replicator.begin()?, self.replicator.track(&op));
        let done = local.await;
        if done.is_ok() {
            self.send(&mut sent, &Request::File(op), &[]);
            sent.wait().await?;
        }
        finish();
        done
    }

    /// Runs a sync here and on the other replicas at the same time.
    async fn beside(&self, op: FileOp, local: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let (mut sent, request) = (self.replicator.begin()?, Request::File(op));
        self.send(&mut sent, &request, &[]);
        local.await?;
        self.send(&mut sent, &request, &[]);
        sent.wait().await
    }

    /// Begins to use a path, once the backups have ended its earlier uses.
    async fn take_over(&self, path: &Path) -> FileUse {
        self.replicator.files.wait_until_closed(path).await;
        self.files.begin_use(path)
    }
}

impl RemoteFile {
    /// Counts an operation, and returns its path.
    fn begin(&self) -> PathBuf {
        self.begun_count.update(|count| count + 1);
        self.path.clone()
    }
}

impl Drop for RemoteFile {
    fn drop(&mut self) {
        let Some(lanes) = self.outlet.lanes.as_ref().filter(|_| self.begun_count.get() > 0) else {
            return;
        };
        let replies = lanes.close(&self.path);
        if is_blob(&self.path) && self.synced_count < self.begun_count && !replies.is_empty() {
            self.outlet
                .replicator
                .files
                .note_closing(self.path.clone(), replies);
        }
    }
}

impl ReplicatedDisk {
    /// Creates the disk of one thread. A shard `has_lanes`.
    pub(crate) fn new(local: Rc<dyn Disk>, replicator: &Arc<Replicator>, has_lanes: bool) -> Self {
        let outlet = Outlet {
            replicator: Arc::clone(replicator),
            lanes: has_lanes.then(|| Lanes::new(Arc::clone(replicator))),
            files: replicator.files.add_shard(),
        };
        Self {
            local,
            replicator: Arc::clone(replicator),
            outlet: Rc::new(outlet),
        }
    }

    fn relative(&self, path: &Path) -> io::Result<PathBuf> {
        let relative = path.strip_prefix(&self.replicator.root);
        Ok(relative.map_err(io::Error::other)?.to_owned())
    }
}

impl Disk for ReplicatedDisk {
    fn open<'a>(&'a self, path: &'a Path, how: OpenHow) -> Fut<'a, io::Result<Rc<dyn DiskFile>>> {
        if how.access == Access::Read {
            return self.local.open(path, how);
        }
        Box::pin(async move {
            let (open, path) = (self.local.open(path, how), self.relative(path)?);
            let file_use = match is_journaled(&path) {
                true if how.create_new => Some(self.outlet.files.begin_use(&path)),
                true => Some(self.outlet.take_over(&path).await),
                false => None,
            };
            let remote = RemoteFile {
                outlet: Rc::clone(&self.outlet),
                path,
                begun_count: Cell::new(0),
                synced_count: Cell::new(0),
                _use: file_use,
            };
            let local = if how.create_new {
                self.outlet.after(FileOp::Create(remote.begin()), open).await?
            } else {
                open.await?
            };
            Ok(Rc::new(ReplicatedFile {
                local,
                remote,
                is_durable: how.dsync,
            }) as Rc<dyn DiskFile>)
        })
    }

    fn create_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let relative = self.relative(path)?;
            let _use = self.outlet.files.begin_use(&relative);
            self.outlet
                .after(FileOp::CreateDir(relative), self.local.create_dir(path))
                .await
        })
    }

    fn sync_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let op = FileOp::SyncDir(self.relative(path)?);
            self.outlet.beside(op, self.local.sync_dir(path)).await
        })
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let (old, new) = (self.relative(from)?, self.relative(to)?);
            let _uses = (
                self.outlet.take_over(&old).await,
                self.outlet.take_over(&new).await,
            );
            self.outlet
                .after(FileOp::Rename(old, new), self.local.rename(from, to))
                .await
        })
    }

    fn remove<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let relative = self.relative(path)?;
            let _use = self.outlet.take_over(&relative).await;
            self.outlet
                .after(FileOp::Remove(relative), self.local.remove(path))
                .await
        })
    }

    fn list<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<Vec<DirEntry>>> {
        self.local.list(path)
    }

    /// Returns the space of the fullest replica. Without that one, new files would be on one disk.
    fn space<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<DiskSpace>> {
        Box::pin(async move {
            let mut space = self.local.space(path).await?;
            let (bytes, node) = self.replicator.lowest_space();
            if bytes < space.free_bytes {
                space.fuller_backup = Some((node, std::mem::replace(&mut space.free_bytes, bytes)));
            }
            Ok(space)
        })
    }

    /// Keeps the directory while other replicas have it.
    ///
    /// A catch-up may be listing it, and no request of the protocol removes one.
    fn remove_empty_dir(&self, path: &Path) -> bool {
        !self.has_replicas() && self.local.remove_empty_dir(path)
    }

    fn has_replicas(&self) -> bool {
        self.replicator.has_others.load(Ordering::Acquire)
    }

    fn lacks_copies(&self) -> bool {
        self.replicator.lacks_copies()
    }

    fn read_replica<'a>(&'a self, index: usize, path: &'a Path, range: Range<u64>) -> Fut<'a, Option<Bytes>> {
        Box::pin(async move {
            let length = usize::try_from(range.end - range.start).ok()?;
            let request = Request::Read {
                path: self.relative(path).ok()?,
                offset: range.start,
                length,
            };
            let bytes = self.replicator.call_one(index, &request)?.await.ok()?;
            (bytes.len() == length).then_some(bytes)
        })
    }
}

impl DiskFile for ReplicatedFile {
    fn is_removed(&self) -> bool {
        self.local.is_removed()
    }

    fn read_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<usize>, AlignedBuf)> {
        self.local.read_at(buffer, offset)
    }

    fn write_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<()>, AlignedBuf)> {
        Box::pin(async move {
            let outlet = &self.remote.outlet;
            let mut sent = match outlet.replicator.begin() {
                Ok(sent) => sent,
                Err(error) => return (Err(error), buffer),
            };
            // Until the first batch of a segment is written, its header hides that later ones are.
            let _use = (self.is_durable && offset == 0).then(|| outlet.files.begin_use(&self.remote.path));
            let op = FileOp::Write {
                path: self.remote.begin(),
                offset,
                length: buffer.len(),
                is_durable: self.is_durable,
            };
            let (finish, request) = (outlet.replicator.track(&op), Request::File(op));
            let payload_bytes = if is_zeros(&buffer) { 0 } else { buffer.len() };
            outlet.send(&mut sent, &request, buffer.split_at(payload_bytes).0);
            let (written, buffer) = self.local.write_at(buffer, offset).await;
            if let Err(error) = &written {
                if self.is_durable && is_disk_failure(error) {
                    outlet.replicator.has_failed_write.store(true, Ordering::Release);
                }
                return (written, buffer);
            }
            outlet.send(&mut sent, &request, buffer.split_at(payload_bytes).0);
            (sent.wait().await.map(|()| finish()), buffer)
        })
    }

    fn sync_data(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let (op, count) = (FileOp::Sync(self.remote.begin()), self.remote.begun_count.get());
            self.remote.outlet.beside(op, self.local.sync_data()).await?;
            self.remote.synced_count.set(count);
            Ok(())
        })
    }

    fn allocate(&self, offset: u64, length: u64) -> Fut<'_, io::Result<()>> {
        let path = self.remote.begin();
        let op = FileOp::Allocate { path, offset, length };
        Box::pin(self.remote.outlet.after(op, self.local.allocate(offset, length)))
    }

    fn truncate(&self, length: u64) -> Fut<'_, io::Result<()>> {
        let path = self.remote.begin();
        let op = FileOp::Truncate { path, length };
        Box::pin(self.remote.outlet.after(op, self.local.truncate(length)))
    }

    fn try_read_cached(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        self.local.try_read_cached(buffer, offset)
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.local.descriptor()
    }

    fn size(&self) -> io::Result<u64> {
        self.local.size()
    }
}

/// The tree of a primary. Its copy stays local.
pub(crate) struct ReplicatedRows {
    pub local: Arc<dyn KvStore>,
    pub replicator: Arc<Replicator>,
}

impl KvStore for ReplicatedRows {
    fn snapshot(&self) -> Box<dyn View + Send> {
        self.local.snapshot()
    }

    fn write(&self, batch: KvBatch) -> Result<(), KvError> {
        self.replicator.write_rows(self.local.as_ref(), batch)
    }

    fn changes(&self) -> &RowChanges {
        self.local.changes()
    }

    fn is_behind(&self) -> bool {
        self.local.is_behind()
    }

    fn first_needed_generation(&self, log: u8) -> u64 {
        self.local.first_needed_generation(log)
    }

    fn report_held_bytes(&self, log: u8, bytes: u64) {
        self.local.report_held_bytes(log, bytes);
    }

    fn delete_copy(&self) -> bool {
        self.local.delete_copy()
    }

    fn request_copy(&self) {
        self.local.request_copy();
    }

    fn is_damaged(&self) -> bool {
        self.local.is_damaged()
    }

    fn persist(&self) -> BoxFuture<'static, Result<(), KvError>> {
        let (local, replicator) = (self.local.persist(), Arc::clone(&self.replicator));
        Box::pin(async move {
            let failed = |error: io::Error| KvError(error.to_string());
            let mut sent = replicator.begin().map_err(failed)?;
            replicator.send(&mut sent, &Request::Persist, Bytes::new);
            local.await?;
            replicator.send(&mut sent, &Request::Persist, Bytes::new);
            sent.wait().await.map_err(failed)
        })
    }
}
