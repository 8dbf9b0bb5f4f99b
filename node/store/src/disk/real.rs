//! The disk of a running node.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::uring::{self, AlignedBuf};
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxFlags, Timespec, Timestamps, UTIME_NOW, futimens, openat2,
    statx,
};

use super::ballast::{self, Ballast};
use super::{Access, DirEntry, Disk, DiskFile, DiskSpace, Fut, OpenHow, btrfs};

/// Time after the beginning of a finished write in which the next one goes straight to the ring.
const INODE_WARM_TIME: Duration = Duration::from_millis(5);

thread_local! {
    /// Number of the unfinished changes of this shard, and the time since which none has ended.
    static PENDING: Cell<Option<(usize, Instant)>> = const { Cell::new(None) };
}

/// Counts an unfinished change of the disk until it is dropped.
struct Pending;

impl Pending {
    fn begin() -> Self {
        let (count, since) = PENDING.get().unwrap_or_else(|| (0, clock::monotonic()));
        PENDING.set(Some((count + 1, since)));
        Self
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let others = PENDING.get().filter(|(count, _)| *count > 1);
        PENDING.set(others.map(|(count, _)| (count - 1, clock::monotonic())));
    }
}

/// Returns the time for which this shard has waited for the disk without any progress.
#[must_use]
pub fn stall_time() -> Duration {
    PENDING
        .get()
        .map_or(Duration::ZERO, |(_, since)| clock::monotonic() - since)
}

/// Runs a system call that changes the filesystem.
async fn change<T: Send + 'static>(call: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let _pending = Pending::begin();
    uring::call_blocking(call).await
}

/// Files of the operating system, accessed through the runtime of this shard.
#[derive(Debug, Clone, Default)]
pub struct RealDisk {
    ballast: Option<Arc<Ballast>>,
}

impl RealDisk {
    /// Returns a disk that leaves free space for the ballast.
    #[must_use]
    pub fn with(ballast: Arc<Ballast>) -> Self {
        Self {
            ballast: Some(ballast),
        }
    }
}

impl Disk for RealDisk {
    fn open<'a>(&'a self, path: &'a Path, how: OpenHow) -> Fut<'a, io::Result<Rc<dyn DiskFile>>> {
        Box::pin(async move {
            let file = if how.access == Access::Read {
                open_to_read(path, how).await?
            } else {
                let path = path.to_owned();
                change(move || open(&path, how)).await?
            };
            let warm_until = how.dsync.then(|| Cell::new(clock::monotonic()));
            let file = uring::File::from_std(file)?;
            Ok(Rc::new(RealFile { file, warm_until }) as Rc<dyn DiskFile>)
        })
    }

    fn create_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        let path = path.to_owned();
        Box::pin(change(move || match std::fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            made => made,
        }))
    }

    fn sync_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(async move {
            uring::File::from_std(open_to_read(path, OpenHow::READ).await?)?
                .sync_all()
                .await
        })
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> Fut<'a, io::Result<()>> {
        let (from, to) = (from.to_owned(), to.to_owned());
        Box::pin(change(move || std::fs::rename(from, to)))
    }

    fn remove<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<()>> {
        Box::pin(uring::unlink(path.to_owned()))
    }

    fn remove_empty_dir<'a>(&'a self, path: &'a Path) -> Fut<'a, bool> {
        let path = path.to_owned();
        Box::pin(async { change(move || std::fs::remove_dir(path)).await.is_ok() })
    }

    fn list<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<Vec<DirEntry>>> {
        let path = path.to_owned();
        Box::pin(uring::read_blocking(move || {
            let mut entries = Vec::new();
            for entry in std::fs::read_dir(path)? {
                let entry = entry?;
                let kind = entry.file_type()?;
                // All our names under `DATA` are ASCII. Skip files of others.
                if let Ok(name) = entry.file_name().into_string() {
                    entries.push((name, kind.is_dir()));
                }
            }
            Ok(entries)
        }))
    }

    fn space<'a>(&'a self, path: &'a Path) -> Fut<'a, io::Result<DiskSpace>> {
        Box::pin(async move {
            let missing = self.ballast.as_ref().map_or(0, |ballast| ballast.missing_bytes());
            let mut space = ballast::space(path)?;
            space.free_bytes = space.free_bytes.saturating_sub(missing);
            Ok(space)
        })
    }
}

/// Opens a file at once if the kernel has its whole path in memory, and otherwise on a thread.
async fn open_to_read(path: &Path, how: OpenHow) -> io::Result<std::fs::File> {
    let mut flags = OFlags::RDONLY | OFlags::CLOEXEC;
    flags.set(OFlags::DIRECT, how.direct);
    // No error is final: kernels before 5.12 and some sandboxes refuse this call.
    if let Ok(file) = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED) {
        return Ok(file.into());
    }
    let path = path.to_owned();
    uring::read_blocking(move || open(&path, how)).await
}

fn open(path: &Path, how: OpenHow) -> io::Result<std::fs::File> {
    match options(how).custom_flags(flags(how, how.direct)).open(path) {
        // Filesystems without O_DIRECT return EINVAL, some only after they have created the file.
        Err(error) if how.direct && error.kind() == io::ErrorKind::InvalidInput => options(how)
            .create_new(false)
            .create(how.create_new)
            .custom_flags(flags(how, false))
            .open(path),
        opened => opened,
    }
}

fn options(how: OpenHow) -> std::fs::OpenOptions {
    let mut options = std::fs::OpenOptions::new();
    options
        .read(true)
        .write(how.access == Access::ReadWrite)
        .create_new(how.create_new)
        .mode(0o600);
    options
}

fn flags(how: OpenHow, direct: bool) -> i32 {
    let direct = if direct { libc::O_DIRECT } else { 0 };
    let dsync = if how.dsync { libc::O_DSYNC } else { 0 };
    direct | dsync
}

/// Allocates a range of a file. Where that is impossible or harmful, writes allocate the space.
///
/// # Errors
///
/// If the disk fails or is full.
pub fn allocate(file: BorrowedFd<'_>, offset: u64, length: u64) -> io::Result<()> {
    // btrfs keeps a whole allocation while any part of it is used, also after a truncation.
    if length == 0 || btrfs::contains(file) {
        return Ok(());
    }
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, length) {
        Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
        done => Ok(done?),
    }
}

struct RealFile {
    file: uring::File,
    /// For a segment of the log, the time until which a write finds its inode ready.
    warm_until: Option<Cell<Instant>>,
}

impl RealFile {
    /// Updates the time of a segment on a thread, unless a recent write was quick.
    ///
    /// The kernel would do that while the shard submits the write, and may have to read the inode or wait for the
    /// journal of the filesystem first.
    async fn warm_inode(&self) {
        if self
            .warm_until
            .as_ref()
            .is_some_and(|until| until.get() < clock::monotonic())
        {
            let file = Arc::clone(self.file.plain());
            let now = Timespec {
                tv_sec: 0,
                tv_nsec: UTIME_NOW,
            };
            let times = Timestamps {
                last_access: now,
                last_modification: now,
            };
            // The write reports a failing disk.
            let _ = uring::call_for_log(move || Ok(futimens(file, &times)?)).await;
        }
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, mut buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<usize>, AlignedBuf)> {
        Box::pin(async move {
            let wanted = buffer.len();
            let (read, back) = self.file.read_at(buffer, offset).await;
            buffer = back;
            let mut done = match read {
                Ok(read) => read,
                Err(error) => return (Err(error), buffer),
            };
            // A read may return fewer bytes in the middle of a file. The rest is rare and small, so it is
            // copied.
            while done > 0 && done < wanted {
                let mut rest = AlignedBuf::with_capacity(wanted - done);
                rest.resize_zeroed(wanted - done);
                let (read, rest) = self.file.read_at(rest, offset + done as u64).await;
                match read {
                    Ok(0) => break,
                    Ok(read) => {
                        buffer.resize_zeroed(wanted);
                        if let (Some(to), Some(from)) = (buffer.get_mut(done..done + read), rest.get(..read))
                        {
                            to.copy_from_slice(from);
                        }
                        done += read;
                    }
                    Err(error) => return (Err(error), buffer),
                }
            }
            (Ok(done), buffer)
        })
    }

    fn write_at(&self, mut buffer: AlignedBuf, offset: u64) -> Fut<'_, (io::Result<()>, AlignedBuf)> {
        Box::pin(async move {
            let wanted = buffer.len();
            self.warm_inode().await;
            let begun = clock::monotonic();
            let (written, back) = self.file.write_at(buffer, offset).await;
            if let Some(until) = &self.warm_until {
                until.set(begun + INODE_WARM_TIME);
            }
            buffer = back;
            match written {
                Ok(written) if written == wanted => (Ok(()), buffer),
                // A short write to a file means that space or a quota ran out during the write.
                Ok(_) => (Err(io::Error::from(io::ErrorKind::StorageFull)), buffer),
                Err(error) => (Err(error), buffer),
            }
        })
    }

    fn sync_data(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            let _pending = Pending::begin();
            self.file.sync_data().await
        })
    }

    fn allocate(&self, offset: u64, length: u64) -> Fut<'_, io::Result<()>> {
        let file = Arc::clone(self.file.plain());
        Box::pin(change(move || allocate(file.as_fd(), offset, length)))
    }

    fn is_removed(&self) -> bool {
        // After a query of the times, as by `fstat`, Linux 6.13 and later journal a new time for the next write.
        statx(&self.file, "", AtFlags::EMPTY_PATH, StatxFlags::NLINK)
            .is_ok_and(|status| status.stx_nlink == 0)
    }

    fn truncate(&self, length: u64) -> Fut<'_, io::Result<()>> {
        let file = Arc::clone(self.file.plain());
        Box::pin(change(move || file.set_len(length)))
    }

    fn try_read_cached(&self, buffer: &mut [u8], offset: u64) -> Option<usize> {
        let mut parts = [io::IoSliceMut::new(buffer)];
        rustix::io::preadv2(&self.file, &mut parts, offset, rustix::io::ReadWriteFlags::NOWAIT).ok()
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.file.plain().metadata()?.len())
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_a_segment_without_a_recent_write_updates_its_time_first() {
        let now = clock::monotonic();
        let (cold, warm) = (now.checked_sub(INODE_WARM_TIME), now + Duration::from_secs(3600));
        for (warm_until, is_updated) in [(cold, true), (Some(warm), false), (None, false)] {
            let plain = tempfile::tempfile().unwrap();
            plain.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            let warmed = uring::run(None, async || {
                let file = uring::File::from_std(plain.try_clone().unwrap()).unwrap();
                let warm_until = warm_until.map(Cell::new);
                RealFile { file, warm_until }.warm_inode().await;
            });
            warmed.unwrap();
            let modified = plain.metadata().unwrap().modified().unwrap();
            assert_eq!(modified != SystemTime::UNIX_EPOCH, is_updated, "{warm_until:?}");
        }
    }
}
