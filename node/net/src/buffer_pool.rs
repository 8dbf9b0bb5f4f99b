//! Buffer pool of a thread, so that requests need no allocation.

use std::cell::RefCell;

use filegrid_base::uring::AlignedBuf;

use crate::limits::CONNECTION_BUFFER_BYTES;

/// Maximum number of spare buffers, 1 MiB in total: enough for a burst of requests.
const SPARE_MAX_COUNT: usize = 64;

thread_local! {
    static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Returns a buffer of `CONNECTION_BUFFER_BYTES` with arbitrary content.
pub(super) fn take() -> Vec<u8> {
    SPARE
        .with(|spare| spare.borrow_mut().pop())
        .unwrap_or_else(|| vec![0; CONNECTION_BUFFER_BYTES])
}

/// Returns a buffer to the pool. Buffers that have grown are freed instead.
pub(super) fn give(buffer: Vec<u8>) {
    if buffer.len() != CONNECTION_BUFFER_BYTES {
        return;
    }
    SPARE.with(|spare| {
        let mut spare = spare.borrow_mut();
        if spare.len() < SPARE_MAX_COUNT {
            spare.push(buffer);
        }
    });
}

/// Frees all spare buffers of this thread. After a crowd, each can pin a large page of the allocator.
pub(super) fn free_spare() {
    SPARE.take();
    AlignedBuf::free_spare();
}
