//! Hashes uploads while their bytes are in memory, if the shard has time for it.
//!
//! The [checksum job](crate::ChecksumJob) takes the result instead of reading the blob, or continues where the hashing
//! has stopped. So a result may be missing or dropped at any time.
//!
//! While a job is far behind, uploads hash all their bytes, and so cannot outrun it.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use aws_lc_rs::digest;
use filegrid_base::{shard_load, uring};
use filegrid_tree::{BlobId, Extent};
use parking_lot::Mutex;

use crate::batch_sha256::Sha256Batch;
use crate::limits::{
    CHECKSUM_SLICE_BYTES, EARLY_CHECKSUMS_GATHER_TIME, EARLY_CHECKSUMS_MAX_COUNT,
    EARLY_CHECKSUMS_WAITING_MAX_BYTES,
};

thread_local! {
    /// Bytes that tasks of this shard still have to hash.
    static WAITING_BYTES: Cell<usize> = const { Cell::new(0) };
}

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

    /// Adds the next bytes in slices, while the shard is free or checksums are demanded.
    ///
    /// Returns false if some are left.
    pub(crate) async fn update_while_free(&mut self, bytes: &[u8], early: &EarlyChecksums) -> bool {
        for slice in bytes.chunks(CHECKSUM_SLICE_BYTES) {
            if !shard_load::is_free() && !early.is_demanded() {
                return false;
            }
            // Replies and writes to the disk go first.
            uring::yield_now().await;
            self.update(slice);
        }
        true
    }

    /// Returns the SHA-256 if the added bytes have this length and CRC32.
    pub(crate) fn finish(&self, length: u64, crc32: u32) -> Option<[u8; 32]> {
        let is_whole = self.length == length && self.crc32.clone().finalize() == crc32;
        is_whole.then(|| self.sha256.clone().finish().as_ref().try_into().ok())?
    }
}

/// Blob, offset, length and CRC32 of an extent.
type ExtentKey = (BlobId, u64, u64, u32);

fn key_of(extent: &Extent) -> ExtentKey {
    (extent.blob, extent.offset, extent.length, extent.crc32)
}

/// Copies of the small blobs that a shard is about to hash.
pub(crate) type SmallUploads = Sha256Batch<ExtentKey, Vec<u8>>;

/// What is known about the bytes of a new extent.
pub(crate) enum EarlySum {
    /// State after its first bytes, or after all.
    Beginning(Box<PartialSum>),
    /// SHA-256 of all its bytes, which cannot be continued.
    Whole([u8; 32]),
}

/// Checksums of the beginnings of new extents. All shards share them.
#[derive(Default)]
pub struct EarlyChecksums {
    /// Newer and older results. Nobody takes those of aborted uploads, so the older ones make room.
    sums: Mutex<[HashMap<ExtentKey, EarlySum>; 2]>,
    /// Each [`ChecksumDemand`] has a reference.
    demands: Arc<()>,
}

/// Makes the uploads of all shards compute their checksums before their replies, until it is dropped.
pub struct ChecksumDemand {
    _reference: Arc<()>,
}

impl EarlyChecksums {
    pub(crate) fn demand(&self) -> ChecksumDemand {
        ChecksumDemand {
            _reference: Arc::clone(&self.demands),
        }
    }

    pub(crate) fn is_demanded(&self) -> bool {
        Arc::strong_count(&self.demands) > 1
    }

    /// Removes and returns the checksums of the beginning of an extent.
    pub(crate) fn take(&self, extent: &Extent) -> Option<EarlySum> {
        let mut sums = self.sums.lock();
        sums.iter_mut().find_map(|sums| sums.remove(&key_of(extent)))
    }

    /// Hashes a small blob soon, together with the others of its shard, if that has time for it.
    pub(crate) fn hash_later(
        self: &Arc<Self>,
        waiting: &Rc<RefCell<SmallUploads>>,
        extent: &Extent,
        bytes: &[u8],
    ) {
        let before = waiting.borrow().bytes();
        if !Self::has_time_for(before + bytes.len()) {
            return;
        }
        waiting.borrow_mut().push(key_of(extent), bytes.to_vec());
        if before > 0 {
            return;
        }
        let (sums, waiting) = (Arc::clone(self), Rc::clone(waiting));
        uring::spawn(async move {
            uring::sleep(EARLY_CHECKSUMS_GATHER_TIME).await;
            let batch = waiting.take();
            let bytes = batch.bytes();
            WAITING_BYTES.set(WAITING_BYTES.get() + bytes);
            for (key, sha256) in batch.hash_while(shard_load::is_free).await {
                sums.keep(key, EarlySum::Whole(sha256));
            }
            WAITING_BYTES.set(WAITING_BYTES.get() - bytes);
        });
    }

    /// Adds the last bytes of an extent to its checksums in a task of its own, and keeps the result.
    pub(crate) fn finish_later<B: AsRef<[u8]> + 'static>(
        self: &Arc<Self>,
        extent: &Extent,
        mut sum: PartialSum,
        rest: Vec<B>,
    ) {
        let key = key_of(extent);
        let bytes: usize = rest.iter().map(|bytes| bytes.as_ref().len()).sum();
        if !Self::has_time_for(bytes) {
            return self.keep_beginning(key, sum);
        }
        WAITING_BYTES.set(WAITING_BYTES.get() + bytes);
        let sums = Arc::clone(self);
        uring::spawn(async move {
            for bytes in rest {
                if !sum.update_while_free(bytes.as_ref(), &sums).await {
                    break;
                }
            }
            WAITING_BYTES.set(WAITING_BYTES.get() - bytes);
            sums.keep_beginning(key, sum);
        });
    }

    fn has_time_for(bytes: usize) -> bool {
        shard_load::is_free() && WAITING_BYTES.get() + bytes <= EARLY_CHECKSUMS_WAITING_MAX_BYTES
    }

    fn keep_beginning(&self, key: ExtentKey, sum: PartialSum) {
        if sum.length > 0 {
            self.keep(key, EarlySum::Beginning(Box::new(sum)));
        }
    }

    fn keep(&self, key: ExtentKey, sum: EarlySum) {
        let mut sums = self.sums.lock();
        let [newer, older] = &mut *sums;
        let is_full = newer.len() >= EARLY_CHECKSUMS_MAX_COUNT / 2;
        let dropped = is_full.then(|| std::mem::replace(older, std::mem::take(newer)));
        newer.insert(key, sum);
        drop(sums);
        drop(dropped);
    }
}
