//! File on the ring, whose close always completes.
//!
//! monoio closes a file through the ring, and cancels that operation at once. Linux passes the close of a file with a
//! `flush` to a worker, as on overlayfs, NFS and FUSE. So the cancellation can win, and the file would stay open.
#![allow(unsafe_code, reason = "monoio lends its descriptor only as a number")]

use std::io;
use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::sync::OnceLock;

use rustix::fs::{Mode, OFlags};
use rustix::io::{DupFlags, dup3, retry_on_intr};

/// A file of monoio whose drop closes it by a system call, and leaves monoio a placeholder.
pub(super) struct RingFile {
    file: monoio::fs::File,
    placeholder: &'static OwnedFd,
}

impl RingFile {
    pub(super) fn new(file: std::fs::File) -> io::Result<Self> {
        let placeholder = placeholder()?;
        let file = monoio::fs::File::from_std(file)?;
        Ok(Self { file, placeholder })
    }
}

impl Deref for RingFile {
    type Target = monoio::fs::File;

    fn deref(&self) -> &Self::Target {
        &self.file
    }
}

impl Drop for RingFile {
    fn drop(&mut self) {
        // The number must stay taken: an abandoned operation in the queue would otherwise reach another file.
        // SAFETY: `self.file` keeps the number open during this call, and `ManuallyDrop` prevents a second close.
        let mut number = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(self.file.as_raw_fd()) });
        // After a failure monoio closes the file itself.
        let _ = retry_on_intr(|| dup3(self.placeholder, &mut number, DupFlags::CLOEXEC));
    }
}

/// Returns a descriptor that has no `flush`, and on which each operation fails.
fn placeholder() -> io::Result<&'static OwnedFd> {
    static PLACEHOLDER: OnceLock<OwnedFd> = OnceLock::new();
    if let Some(placeholder) = PLACEHOLDER.get() {
        return Ok(placeholder);
    }
    let opened = rustix::fs::open("/", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    Ok(PLACEHOLDER.get_or_init(|| opened))
}

#[cfg(test)]
mod tests {
    use std::ffi::CString;
    use std::future::ready;
    use std::pin::pin;

    use futures::future::select;

    use super::*;
    use crate::uring::{AlignedBuf, File, run, sleep};

    /// Opens a message queue, which has a `flush` like a file on overlayfs, and needs no mount.
    fn open_queue(name: &str) -> std::fs::File {
        let name = CString::new(name).unwrap();
        let flags = libc::O_RDWR | libc::O_CREAT | libc::O_CLOEXEC;
        // SAFETY: `name` outlives the calls, the attributes may be null, and nobody else owns the new descriptor.
        unsafe {
            let fd = libc::mq_open(name.as_ptr(), flags, 0o600, std::ptr::null::<libc::mq_attr>());
            assert!(fd >= 0, "{}", io::Error::last_os_error());
            libc::mq_unlink(name.as_ptr());
            std::fs::File::from_raw_fd(fd)
        }
    }

    fn count_descriptors(name: &str) -> usize {
        let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let targets = links.filter_map(|link| std::fs::read_link(link.path()).ok());
        targets
            .filter(|target| target.to_string_lossy().starts_with(name))
            .count()
    }

    #[test]
    fn a_file_with_a_flush_is_closed_also_during_an_operation() {
        let name = format!("/filegrid-test-{}", std::process::id());
        let queue = open_queue(&name);
        let test = async || {
            for number in 0..100 {
                let file = File::from_std(queue.try_clone().unwrap()).unwrap();
                if number % 2 == 0 {
                    // Polls the read once, and drops it.
                    select(pin!(file.read_at(AlignedBuf::with_capacity(1), 0)), ready(())).await;
                }
            }
            // On epoll, threads finish the abandoned reads.
            for _ in 0..1000 {
                if count_descriptors(&name) == 1 {
                    break;
                }
                sleep(std::time::Duration::from_millis(10)).await;
            }
            assert_eq!(count_descriptors(&name), 1);
        };
        run(None, test).unwrap();
    }
}
