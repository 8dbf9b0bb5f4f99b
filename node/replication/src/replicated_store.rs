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
use filegrid_store::blob_named;
use filegrid_store::disk::{Access, DirEntry, Disk, DiskFile, DiskSpace, Fut, OpenHow};
use filegrid_store::kv::{KvBatch, KvError, KvStore, RowChanges};
use filegrid_tree::View;
use futures::future::BoxFuture;

use crate::disk_watch::{Operation, Subject};
use crate::file_uses::{FileUse, ShardFiles, is_journaled};
use crate::frame::{FileOp, Request, is_blob, is_zeros};
use crate::lanes::Lanes;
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
    replicator: Arc<Replicator>,
    subject: Subject,
    /// `None` if the file is open only for reading.
    remote: Option<RemoteFile>,
    is_durable: bool,
}

/// Returns what an operation means for the watch of the own disk.
fn watched(op: &FileOp) -> (Operation, Subject) {
    let operation = match op {
        FileOp::Create(_) => Operation::CreateFile,
        FileOp::CreateDir(_) => Operation::CreateDirectory,
        FileOp::Rename(..) => Operation::Rename,
        FileOp::Remove(_) => Operation::Remove,
        FileOp::Write { is_durable: true, .. } => Operation::WriteLog,
        FileOp::Write { .. } => Operation::Write,
        FileOp::Allocate { .. } | FileOp::Truncate { .. } => Operation::Resize,
        FileOp::SyncDir(_) => Operation::SyncDirectory,
        FileOp::Sync(_) => Operation::Sync,
    };
    let is_blob = op.is_on_blob();
    (operation, Subject { is_blob, file: 0 })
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
        let done = self.replicator.disk.run(watched(&op), local).await;
        if done.is_ok() {
            self.send(&mut sent, &Request::File(op), &[]);
            sent.wait().await?;
        }
        finish();
        done
    }

    /// Runs a sync here and on the other replicas at the same time.
    async fn beside(&self, op: FileOp, local: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        let (mut sent, kind, request) = (self.replicator.begin()?, watched(&op), Request::File(op));
        self.send(&mut sent, &request, &[]);
        self.replicator.disk.run(kind, local).await?;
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

    fn subject(&self, path: &Path) -> Subject {
        Subject {
            is_blob: path.strip_prefix(&self.replicator.root).is_ok_and(is_blob),
            file: crc32fast::hash(path.as_os_str().as_encoded_bytes()),
        }
    }

    /// Opens an existing file. A large blob that is missing may be on a backup.
    async fn open_existing(
        &self,
        path: &Path,
        how: OpenHow,
        subject: Subject,
    ) -> io::Result<Rc<dyn DiskFile>> {
        let opened = self
            .replicator
            .disk
            .run((Operation::Open, subject), self.local.open(path, how));
        opened.await.inspect_err(|error| {
            if subject.is_blob
                && error.kind() == io::ErrorKind::NotFound
                && let Some(blob) = path.file_name().and_then(|name| blob_named(name.to_str()?))
            {
                self.replicator.note_unopened(blob);
            }
        })
    }

    async fn open_to_write(&self, path: &Path, how: OpenHow) -> io::Result<(Rc<dyn DiskFile>, RemoteFile)> {
        let relative = self.relative(path)?;
        let file_use = match is_journaled(&relative) {
            true if how.create_new => Some(self.outlet.files.begin_use(&relative)),
            true => Some(self.outlet.take_over(&relative).await),
            false => None,
        };
        let remote = RemoteFile {
            outlet: Rc::clone(&self.outlet),
            path: relative,
            begun_count: Cell::new(0),
            synced_count: Cell::new(0),
            _use: file_use,
        };
        let local = if how.create_new {
            self.outlet
                .after(FileOp::Create(remote.begin()), self.local.open(path, how))
                .await?
        } else {
            self.open_existing(path, how, self.subject(path)).await?
        };
        Ok((local, remote))
    }
}

impl Disk for ReplicatedDisk {
    fn open<'a>(&'a self, path: &'a Path, how: OpenHow) -> Fut<'a, io::Result<Rc<dyn DiskFile>>> {
        Box::pin(async move {
            let subject = self.subject(path);
            let (local, remote) = match how.access {
                Access::Read => (self.open_existing(path, how, subject).await?, None),
                Access::ReadWrite => self
                    .open_to_write(path, how)
                    .await
                    .map(|(local, remote)| (local, Some(remote)))?,
            };
            Ok(Rc::new(ReplicatedFile {
                local,
                replicator: Arc::clone(&self.replicator),
                subject,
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
        Box::pin(
            self.replicator
                .disk
                .run((Operation::List, self.subject(path)), self.local.list(path)),
        )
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
    fn remove_empty_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, bool> {
        Box::pin(async move { !self.has_replicas() && self.local.remove_empty_dir(path).await })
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

impl ReplicatedFile {
    fn remote(&self) -> io::Result<&RemoteFile> {
        self.remote
            .as_ref()
            .ok_or_else(|| io::Error::other("the file is open only for reading"))
    }

    fn resize<'a>(
        &'a self,
        op: impl FnOnce(PathBuf) -> FileOp,
        local: Fut<'a, io::Result<()>>,
    ) -> Fut<'a, io::Result<()>> {
        match self.remote() {
            Ok(remote) => Box::pin(remote.outlet.after(op(remote.begin()), local)),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }
}

impl DiskFile for ReplicatedFile {
    fn is_removed(&self) -> bool {
        self.local.is_removed()
    }

    fn read_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<usize>, AlignedBuf)> {
        Box::pin(async move {
            let watched = self.replicator.disk.begin(Operation::Read, self.subject);
            let (read, buffer) = self.local.read_at(buffer, offset).await;
            watched.end(read.as_ref().err());
            (read, buffer)
        })
    }

    fn write_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<()>, AlignedBuf)> {
        Box::pin(async move {
            let (remote, mut sent) = match (self.remote(), self.replicator.begin()) {
                (Ok(remote), Ok(sent)) => (remote, sent),
                (Err(error), _) | (_, Err(error)) => return (Err(error), buffer),
            };
            let outlet = &remote.outlet;
            // Until the first batch of a segment is written, its header hides that later ones are.
            let _use = (self.is_durable && offset == 0).then(|| outlet.files.begin_use(&remote.path));
            let op = FileOp::Write {
                path: remote.begin(),
                offset,
                length: buffer.len(),
                is_durable: self.is_durable,
            };
            let (operation, subject) = watched(&op);
            let (finish, request) = (outlet.replicator.track(&op), Request::File(op));
            let payload_bytes = if is_zeros(&buffer) { 0 } else { buffer.len() };
            outlet.send(&mut sent, &request, buffer.split_at(payload_bytes).0);
            let watched = self.replicator.disk.begin(operation, subject);
            let (written, buffer) = self.local.write_at(buffer, offset).await;
            watched.end(written.as_ref().err());
            if written.is_err() {
                return (written, buffer);
            }
            outlet.send(&mut sent, &request, buffer.split_at(payload_bytes).0);
            (sent.wait().await.map(|()| finish()), buffer)
        })
    }

    fn sync_data(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let remote = self.remote()?;
            let (op, count) = (FileOp::Sync(remote.begin()), remote.begun_count.get());
            remote.outlet.beside(op, self.local.sync_data()).await?;
            remote.synced_count.set(count);
            Ok(())
        })
    }

    fn allocate(&self, offset: u64, length: u64) -> Fut<'_, io::Result<()>> {
        self.resize(
            |path| FileOp::Allocate { path, offset, length },
            self.local.allocate(offset, length),
        )
    }

    fn truncate(&self, length: u64) -> Fut<'_, io::Result<()>> {
        self.resize(
            |path| FileOp::Truncate { path, length },
            self.local.truncate(length),
        )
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
