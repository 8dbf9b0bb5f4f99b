//! Disk and tree of a primary: each operation returns when all required replicas have executed it too.
//!
//! So the store needs to know nothing of replication, and a backup always has what a crash of the primary could have
//! left. It may execute concurrent operations in any order, as the primary's own disk may.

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

use crate::frame::{FileOp, Request, payload_of};
use crate::replicator::Replicator;

pub(crate) struct ReplicatedDisk {
    pub local: Rc<dyn Disk>,
    pub replicator: Arc<Replicator>,
}

struct ReplicatedFile {
    local: Rc<dyn DiskFile>,
    /// Path below the directory of the replica. The store writes no file that it has renamed.
    path: PathBuf,
    is_durable: bool,
    replicator: Arc<Replicator>,
}

impl Replicator {
    /// Runs an operation here, and on the other replicas if it has succeeded.
    async fn after<T>(&self, op: FileOp, local: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let (mut sent, finish) = (self.begin()?, self.track(&op));
        let done = local.await;
        if done.is_ok() {
            self.send(&mut sent, &Request::File(op), Bytes::new);
            sent.wait().await?;
        }
        finish();
        done
    }

    /// Runs a sync here and on the other replicas at the same time.
    async fn beside(&self, op: FileOp, local: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let (mut sent, request) = (self.begin()?, Request::File(op));
        self.send(&mut sent, &request, Bytes::new);
        local.await?;
        self.send(&mut sent, &request, Bytes::new);
        sent.wait().await
    }
}

impl ReplicatedDisk {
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
            let local = if how.create_new {
                self.replicator.after(FileOp::Create(path.clone()), open).await?
            } else {
                open.await?
            };
            Ok(Rc::new(ReplicatedFile {
                local,
                path,
                is_durable: how.dsync,
                replicator: Arc::clone(&self.replicator),
            }) as Rc<dyn DiskFile>)
        })
    }

    fn create_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let op = FileOp::CreateDir(self.relative(path)?);
            self.replicator.after(op, self.local.create_dir(path)).await
        })
    }

    fn sync_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let op = FileOp::SyncDir(self.relative(path)?);
            self.replicator.beside(op, self.local.sync_dir(path)).await
        })
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let op = FileOp::Rename(self.relative(from)?, self.relative(to)?);
            self.replicator.after(op, self.local.rename(from, to)).await
        })
    }

    fn remove<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            let op = FileOp::Remove(self.relative(path)?);
            self.replicator.after(op, self.local.remove(path)).await
        })
    }

    fn list<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<Vec<DirEntry>>> {
        self.local.list(path)
    }

    /// Returns the space of the fullest replica. Without that one, new files would be on one disk.
    fn space<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<DiskSpace>> {
        Box::pin(async move {
            let mut space = self.local.space(path).await?;
            if let Some((bytes, node)) = self
                .replicator
                .lowest_space()
                .filter(|(bytes, _)| *bytes < space.free_bytes)
            {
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
            let mut sent = match self.replicator.begin() {
                Ok(sent) => sent,
                Err(error) => return (Err(error), buffer),
            };
            let op = FileOp::Write {
                path: self.path.clone(),
                offset,
                length: buffer.len(),
                is_durable: self.is_durable,
            };
            let (finish, request) = (self.replicator.track(&op), Request::File(op));
            self.replicator.send(&mut sent, &request, || payload_of(&buffer));
            let (written, buffer) = self.local.write_at(buffer, offset).await;
            if written.is_err() {
                return (written, buffer);
            }
            self.replicator.send(&mut sent, &request, || payload_of(&buffer));
            (sent.wait().await.map(|()| finish()), buffer)
        })
    }

    fn sync_data(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(
            self.replicator
                .beside(FileOp::Sync(self.path.clone()), self.local.sync_data()),
        )
    }

    fn allocate(&self, offset: u64, length: u64) -> Fut<'_, io::Result<()>> {
        let op = FileOp::Allocate {
            path: self.path.clone(),
            offset,
            length,
        };
        Box::pin(self.replicator.after(op, self.local.allocate(offset, length)))
    }

    fn truncate(&self, length: u64) -> Fut<'_, io::Result<()>> {
        let op = FileOp::Truncate {
            path: self.path.clone(),
            length,
        };
        Box::pin(self.replicator.after(op, self.local.truncate(length)))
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
