//! Hashes a large blob from its write buffers, so that no upload is read back from the disk.
//!
//! The state of the hash is kept after the last buffer. The next request of a resumable upload continues from it, and
//! so does the [checksum job](crate::ChecksumJob). If the state is missing, as after a restart, the job reads the blob.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::Context;

use aws_lc_rs::digest;
use filegrid_base::uring::{self, AlignedBuf};
use filegrid_tree::{BlobId, Extent};
use futures::FutureExt as _;
use futures::channel::oneshot;
use parking_lot::Mutex;

use crate::batch_sha256::Sha256Queue;
use crate::limits::{EARLY_CHECKSUMS_MAX_COUNT, HASH_TURN_MAX_COUNT};

/// Checksums of the beginning of some content.
#[derive(Clone)]
pub(crate) struct PartialSum {
    /// Number of bytes that were added.
    pub length: u64,
    sha256: digest::Context,
    crc32: crc32fast::Hasher,
}

impl Default for PartialSum {
    fn default() -> Self {
        Self {
            length: 0,
            sha256: digest::Context::new(&digest::SHA256),
            crc32: crc32fast::Hasher::new(),
        }
    }
}

impl PartialSum {
    /// Adds the next bytes.
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.sha256.update(bytes);
        self.crc32.update(bytes);
    }

    /// Returns the SHA-256 if the added bytes have this length and CRC32.
    pub(crate) fn finish(&self, length: u64, crc32: u32) -> Option<[u8; 32]> {
        let sha256 = || self.sha256.clone().finish().as_ref().try_into().ok();
        self.covers(length, crc32).then(sha256)?
    }

    fn covers(&self, length: u64, crc32: u32) -> bool {
        self.length == length && self.crc32.clone().finalize() == crc32
    }
}

/// Checksums of uploads. All shards share them.
#[derive(Default)]
pub struct EarlyChecksums {
    /// States at the ends of newer and of older blobs. Most are never taken, so the older ones make room.
    ends: Mutex<[HashMap<BlobId, Box<PartialSum>>; 2]>,
    pub(crate) small: Sha256Queue,
}

impl EarlyChecksums {
    /// Forgets the state of a blob, and returns it if it covers exactly this extent.
    pub(crate) fn take(&self, extent: &Extent) -> Option<PartialSum> {
        let sum = self
            .ends
            .lock()
            .iter_mut()
            .find_map(|ends| ends.remove(&extent.blob))?;
        (extent.offset == 0 && sum.covers(extent.length, extent.crc32)).then_some(*sum)
    }

    fn keep(&self, blob: BlobId, sum: Box<PartialSum>) {
        let [newer, older] = &mut *self.ends.lock();
        if newer.len() >= EARLY_CHECKSUMS_MAX_COUNT / 2 {
            *older = std::mem::take(newer);
        }
        newer.insert(blob, sum);
    }
}

/// Hashes the buffers of one blob in their order, on the computing threads.
pub(crate) struct BlobHasher {
    line: Arc<HashLine>,
    /// Each receiver ends when its buffer is hashed and dropped.
    lent: VecDeque<oneshot::Receiver<()>>,
}

struct HashLine {
    all: Arc<EarlyChecksums>,
    state: Mutex<LineState>,
}

struct LineState {
    /// `None` while a thread works with it.
    sum: Option<Box<PartialSum>>,
    waiting: VecDeque<(AlignedBuf, oneshot::Sender<()>)>,
}

impl BlobHasher {
    /// Continues after the bytes that `sum` covers.
    pub(crate) fn new(all: &Arc<EarlyChecksums>, sum: PartialSum) -> Self {
        let state = Mutex::new(LineState {
            sum: Some(Box::new(sum)),
            waiting: VecDeque::new(),
        });
        let all = Arc::clone(all);
        Self {
            line: Arc::new(HashLine { all, state }),
            lent: VecDeque::new(),
        }
    }

    pub(crate) fn add(&mut self, buffer: AlignedBuf) {
        let (done, lent) = oneshot::channel();
        self.lent.push_back(lent);
        self.line.state.lock().waiting.push_back((buffer, done));
        Arc::clone(&self.line).advance();
    }

    /// Returns the number of buffers that are not hashed yet, and wakes the task when it falls.
    pub(crate) fn poll_count(&mut self, context: &mut Context<'_>) -> usize {
        while self
            .lent
            .pop_front_if(|oldest| oldest.poll_unpin(context).is_ready())
            .is_some()
        {}
        self.lent.len()
    }

    pub(crate) async fn wait_until_idle(&mut self) {
        while let Some(oldest) = self.lent.front_mut() {
            let _ = oldest.await;
            self.lent.pop_front();
        }
    }

    /// Keeps the state after the extent of all added buffers. Returns the SHA-256 if that begins its blob.
    pub(crate) async fn finish(mut self, added: &Extent) -> Option<[u8; 32]> {
        self.wait_until_idle().await;
        let mut sum = self.line.state.lock().sum.take()?;
        // The writer has computed the CRC32 already.
        sum.crc32.combine(&crc32fast::Hasher::new_with_initial_len(
            added.crc32,
            added.length,
        ));
        let sha256 = sum.finish(added.length, added.crc32);
        self.line.all.keep(added.blob, sum);
        sha256
    }
}

impl HashLine {
    /// Passes the waiting buffers to a thread, unless one is at work. Blobs take turns of some buffers.
    fn advance(self: Arc<Self>) {
        let idle = {
            let LineState { sum, waiting } = &mut *self.state.lock();
            sum.take_if(|_| !waiting.is_empty())
        };
        let Some(mut sum) = idle else { return };
        uring::spawn_computation(move || {
            // The sum must be back before the end of its last buffer is reported, which may finish the blob.
            let mut unreported = None;
            for _ in 0..HASH_TURN_MAX_COUNT {
                let Some((buffer, done)) = self.state.lock().waiting.pop_front() else {
                    break;
                };
                drop(unreported.replace(done));
                // A small upload must not wait for the turns of hundreds of large ones.
                self.all.small.hash_next();
                sum.length += buffer.len() as u64;
                sum.sha256.update(&buffer);
            }
            self.state.lock().sum = Some(sum);
            drop(unreported);
            self.advance();
        });
    }
}
