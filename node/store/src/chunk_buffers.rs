//! Memory of the chunks that a shard sends to other threads.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::uring::AlignedBuf;
use parking_lot::{Mutex, MutexGuard};

use crate::limits::SEND_SLICE_BYTES;

/// Capacity of the buffers: a whole chunk, which may begin inside a block.
const CAPACITY: usize = SEND_SLICE_BYTES as usize + BLOCK_BYTES;
/// Buffers that wait to be filled again. Each part of an upload to a target returns 8 at once.
const FREE_MAX_COUNT: usize = 32;

/// Buffers of whole chunks, which return here when another thread has dropped the chunk.
///
/// Fresh memory costs zeroing and a page fault every 4 KiB: as much CPU as encrypting its content. All streams of a
/// shard share the buffers. The last stream or chunk frees them, so an idle shard keeps none.
#[derive(Debug, Default)]
pub(super) struct ChunkBuffers(Mutex<Vec<AlignedBuf>>);

impl ChunkBuffers {
    /// Returns the buffers in `shared`, or new ones after the last use.
    pub(super) fn open(shared: &RefCell<Weak<Self>>) -> Arc<Self> {
        let mut shared = shared.borrow_mut();
        let buffers = shared.upgrade().unwrap_or_default();
        *shared = Arc::downgrade(&buffers);
        buffers
    }

    /// Returns a buffer for `capacity` bytes.
    pub(super) fn take(&self, capacity: usize) -> AlignedBuf {
        let free = if capacity == CAPACITY {
            self.free().pop()
        } else {
            None
        };
        free.unwrap_or_else(|| AlignedBuf::with_capacity(capacity))
    }

    /// Converts a filled buffer to bytes for another thread.
    pub(super) fn share(self: &Arc<Self>, buffer: AlignedBuf) -> Bytes {
        if buffer.capacity() != CAPACITY {
            return Bytes::from_owner(buffer);
        }
        Bytes::from_owner(SharedChunk {
            buffer: Some(buffer),
            buffers: Arc::clone(self),
        })
    }

    fn free(&self) -> MutexGuard<'_, Vec<AlignedBuf>> {
        self.0.lock()
    }
}

/// Whole chunk, which returns its buffer.
struct SharedChunk {
    /// `None` only while it is dropped.
    buffer: Option<AlignedBuf>,
    buffers: Arc<ChunkBuffers>,
}

impl AsRef<[u8]> for SharedChunk {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_deref().unwrap_or_default()
    }
}

impl Drop for SharedChunk {
    fn drop(&mut self) {
        let mut free = self.buffers.free();
        // A buffer that stays here is freed after the lock.
        if free.len() < FREE_MAX_COUNT {
            free.extend(self.buffer.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Fills a buffer, and returns its address.
    fn fill(buffers: &Arc<ChunkBuffers>) -> (Bytes, usize) {
        let mut buffer = buffers.take(CAPACITY);
        buffer.resize_to_fill(CAPACITY);
        let chunk = buffers.share(buffer);
        let address = chunk.as_ptr().addr();
        (chunk, address)
    }

    #[test]
    fn memory_that_another_thread_has_dropped_is_used_again() {
        let shared = RefCell::default();
        let buffers = ChunkBuffers::open(&shared);
        let (chunk, address) = fill(&buffers);
        thread::spawn(move || drop(chunk)).join().unwrap();
        let (chunk, again) = fill(&ChunkBuffers::open(&shared));
        assert_eq!(again, address);
        drop(buffers);
        assert!(shared.borrow().upgrade().is_some());
        drop(chunk);
        assert!(shared.borrow().upgrade().is_none(), "an idle shard keeps memory");
    }

    #[test]
    fn only_some_free_buffers_are_kept() {
        let buffers = ChunkBuffers::open(&RefCell::default());
        let chunks: Vec<_> = (0..=FREE_MAX_COUNT).map(|_| fill(&buffers)).collect();
        drop(chunks);
        assert_eq!(buffers.free().len(), FREE_MAX_COUNT);
    }
}
