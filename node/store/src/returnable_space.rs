//! Lets an upload wait for the space that the logs can return, where it would be refused otherwise.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use filegrid_base::{clock, uring};
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::limits::{SPACE_DIP_MAX, SPACE_POLL, SPACE_WAIT_MAX};

/// Space in the logs of a node that nobody needs.
#[derive(Debug, Default)]
pub struct ReturnableSpace {
    by_log: Mutex<BTreeMap<u8, u64>>,
    /// Number of uploads that wait for it.
    waiting: AtomicUsize,
}

/// Counts a waiting upload until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ReturnableSpace {
    /// Sets the bytes that a log can return.
    pub fn note(&self, log: u8, bytes: u64) {
        self.by_log.lock().insert(log, bytes);
    }

    /// Returns the bytes that all logs can return.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.by_log.lock().values().sum()
    }

    /// Returns true while an upload waits for these bytes.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Returns the bytes that a large blob can take on the disk of a path.
    ///
    /// Waits for `wanted_bytes` if the logs can return what is missing.
    pub(crate) async fn free_bytes(
        &self,
        disk: &dyn Disk,
        path: &Path,
        wanted_bytes: u64,
    ) -> io::Result<u64> {
        let (mut waiting, mut until) = (None, None);
        loop {
            let space = disk.space(path).await?;
            if space.lacks_inodes {
                return Ok(0);
            }
            if space.free_bytes >= wanted_bytes {
                return Ok(space.free_bytes);
            }
            let now = clock::monotonic();
            if space.free_bytes.saturating_add(self.bytes()) >= wanted_bytes {
                let (deadline, _) = waiting.get_or_insert_with(|| {
                    self.waiting.fetch_add(1, Ordering::Relaxed);
                    (now + SPACE_WAIT_MAX, Waiting(&self.waiting))
                });
                until = Some((now + SPACE_DIP_MAX).min(*deadline));
            }
            if until.is_none_or(|until| now >= until) {
                return Ok(space.free_bytes);
            }
            uring::sleep(SPACE_POLL).await;
        }
    }
}
