//! The disk of a machine, as its sickness lets it work.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::uring::AlignedBuf;
use filegrid_store::blob_named;
use filegrid_store::disk::sim::SimDisk;
use filegrid_store::disk::{Access, DirEntry, Disk, DiskFile, DiskSpace, Fut, OpenHow};
use filegrid_tree::BlobId;
use tokio::time::sleep;

use crate::disk_watch::Operation;
use crate::simulation::world::world;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sickness {
    /// No change completes, as on a frozen filesystem.
    Frozen,
    /// No operation completes.
    Hung,
    /// Each operation takes this many milliseconds.
    Slow(u64),
    /// One kind of operation fails on large blobs.
    FailsOnBlobs(Operation),
    /// One kind of operation fails on all files.
    Fails(Operation),
    /// The next flush of a large blob fails. Later ones succeed, since Linux reports the error once.
    FailsOneFlush,
}

/// Sickness of a machine, which its open files share.
#[derive(Clone, Default)]
pub(crate) struct Health {
    sickness: Rc<Cell<Option<Sickness>>>,
    /// Large blobs of which a flush has failed, so that any of their bytes may be lost.
    unflushed_blobs: Rc<RefCell<BTreeSet<BlobId>>>,
}

impl Health {
    pub(crate) fn set(&self, sickness: Option<Sickness>) {
        self.sickness.set(sickness);
    }

    pub(crate) fn is_sick(&self) -> bool {
        self.sickness.get().is_some()
    }

    pub(crate) fn has_failed_to_flush(&self, blob: BlobId) -> bool {
        self.unflushed_blobs.borrow().contains(&blob)
    }

    /// Waits for as long as an operation takes.
    pub(crate) async fn wait(&self, is_change: bool) {
        const STEP_MS: u64 = 100;
        for waited_ms in (0..).step_by(usize::try_from(STEP_MS).unwrap()) {
            match self.sickness.get() {
                Some(Sickness::Frozen) if is_change => {}
                Some(Sickness::Hung) => {}
                Some(Sickness::Slow(time_ms)) if waited_ms < time_ms => {}
                _ => return,
            }
            sleep(Duration::from_millis(STEP_MS)).await;
        }
    }
}

/// A disk or one of its files.
pub(crate) struct Sick<T> {
    inner: T,
    gate: Gate,
}

#[derive(Clone)]
struct Gate {
    health: Health,
    /// False for work on a thread, which has waited before it began.
    waits: bool,
    is_blob: bool,
    /// Blob that the file contains; `None` for a directory of blobs, too.
    blob: Option<BlobId>,
}

impl Gate {
    fn at(&self, path: &Path) -> Self {
        let is_blob = path.iter().any(|name| name == "blobs");
        Self {
            is_blob,
            blob: path.file_name().and_then(|name| blob_named(name.to_str()?)),
            ..self.clone()
        }
    }

    async fn pass(&self, operation: Operation) -> io::Result<()> {
        if self.waits {
            let is_read = matches!(operation, Operation::Open | Operation::Read | Operation::List);
            self.health.wait(!is_read).await;
        }
        let failing = match self.health.sickness.get() {
            Some(Sickness::FailsOnBlobs(failing)) => self.is_blob.then_some(failing),
            Some(Sickness::Fails(failing)) => Some(failing),
            Some(Sickness::FailsOneFlush) if operation == Operation::Sync && self.blob.is_some() => {
                self.health.set(None);
                Some(operation)
            }
            _ => None,
        };
        match failing == Some(operation) {
            true => Err(io::Error::from_raw_os_error(libc::EIO)),
            false => Ok(()),
        }
    }

    fn run<'a, T: 'a>(
        self,
        operation: Operation,
        work: impl FnOnce() -> Fut<'a, io::Result<T>> + 'a,
    ) -> Fut<'a, io::Result<T>> {
        Box::pin(async move {
            self.pass(operation).await?;
            work().await
        })
    }
}

/// Returns the disk of the running process; `None` while a killed one is dropped.
pub(super) fn disk_here(waits: bool) -> Option<Sick<SimDisk>> {
    world().here().map(|machine| Sick {
        inner: machine.storage.borrow().disk.clone(),
        gate: Gate {
            health: machine.health.clone(),
            waits,
            is_blob: false,
            blob: None,
        },
    })
}

/// Returns the disk of the running process, for its tasks.
pub(crate) fn local_disk() -> Rc<dyn Disk> {
    Rc::new(disk_here(true).unwrap())
}

impl Disk for Sick<SimDisk> {
    fn open<'a>(&'a self, path: &'a Path, how: OpenHow) -> Fut<'a, io::Result<Rc<dyn DiskFile>>> {
        Box::pin(async move {
            let (gate, creates) = (self.gate.at(path), how.create_new && how.access != Access::Read);
            gate.pass(if creates {
                Operation::CreateFile
            } else {
                Operation::Open
            })
            .await?;
            let inner = self.inner.open(path, how).await?;
            // An ID can repeat after a rollback.
            if let Some(blob) = gate.blob.filter(|_| creates) {
                gate.health.unflushed_blobs.borrow_mut().remove(&blob);
            }
            Ok(Rc::new(Sick { inner, gate }) as Rc<dyn DiskFile>)
        })
    }

    fn create_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        self.gate
            .at(path)
            .run(Operation::CreateDirectory, || self.inner.create_dir(path))
    }

    fn sync_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        self.gate
            .at(path)
            .run(Operation::SyncDirectory, || self.inner.sync_dir(path))
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> Fut<'a, io::Result<()>> {
        self.gate
            .at(to)
            .run(Operation::Rename, || self.inner.rename(from, to))
    }

    fn remove<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        self.gate
            .at(path)
            .run(Operation::Remove, || self.inner.remove(path))
    }

    fn list<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<Vec<DirEntry>>> {
        self.gate.at(path).run(Operation::List, || self.inner.list(path))
    }

    fn space<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<DiskSpace>> {
        self.inner.space(path)
    }

    fn remove_empty_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, bool> {
        self.inner.remove_empty_dir(path)
    }
}

impl DiskFile for Sick<Rc<dyn DiskFile>> {
    fn read_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<usize>, AlignedBuf)> {
        Box::pin(async move {
            match self.gate.pass(Operation::Read).await {
                Ok(()) => self.inner.read_at(buffer, offset).await,
                Err(error) => (Err(error), buffer),
            }
        })
    }

    fn write_at(&self, buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<()>, AlignedBuf)> {
        Box::pin(async move {
            match self.gate.pass(Operation::Write).await {
                Ok(()) => self.inner.write_at(buffer, offset).await,
                Err(error) => (Err(error), buffer),
            }
        })
    }

    fn sync_data(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async {
            let synced = self
                .gate
                .clone()
                .run(Operation::Sync, || self.inner.sync_data())
                .await;
            if synced.is_err() {
                self.gate
                    .health
                    .unflushed_blobs
                    .borrow_mut()
                    .extend(self.gate.blob);
            }
            synced
        })
    }

    fn allocate(&self, offset: u64, length: u64) -> Fut<'_, io::Result<()>> {
        self.gate
            .clone()
            .run(Operation::Resize, move || self.inner.allocate(offset, length))
    }

    fn truncate(&self, length: u64) -> Fut<'_, io::Result<()>> {
        self.gate
            .clone()
            .run(Operation::Resize, move || self.inner.truncate(length))
    }

    fn try_read_cached(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        self.inner.try_read_cached(buffer, offset)
    }

    fn is_removed(&self) -> bool {
        self.inner.is_removed()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }

    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }
}
