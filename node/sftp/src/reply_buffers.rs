//! Buffers of large replies, which return from the SSH threads to the shards and so need no zeroing.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use parking_lot::Mutex;

/// Sizes that are worth keeping.
const KEPT_BYTES: RangeInclusive<usize> = 16 << 10..=256 << 10;
/// Maximum number of spare buffers of the process, at most 8 MiB in total.
const SPARE_MAX_COUNT: usize = 32;

/// Spare buffers, oldest first. Transfers never wait for the lock, since zeroing is faster.
static SPARE: Mutex<VecDeque<Vec<u8>>> = Mutex::new(VecDeque::new());

/// Returns a buffer that may contain data of another client. The caller must overwrite every byte.
pub(super) fn take(length: usize) -> Vec<u8> {
    let reuse = || {
        let mut spare = SPARE.try_lock()?;
        // Flow control counts the length, so a larger buffer would exceed the memory budget.
        let found = spare.iter().rposition(|buffer| buffer.len() == length)?;
        spare.remove(found)
    };
    let reused = KEPT_BYTES.contains(&length).then(reuse).flatten();
    reused.unwrap_or_else(|| vec![0; length])
}

/// Returns the bytes of a reply, whose buffer becomes a spare one once they are sent.
pub(super) fn lend(reply: Vec<u8>) -> Bytes {
    if KEPT_BYTES.contains(&reply.len()) && reply.len() == reply.capacity() {
        Bytes::from_owner(LentBuffer(reply))
    } else {
        reply.into()
    }
}

/// Frees all spare buffers. After a crowd, each can pin a large page of the allocator.
pub(super) fn free_spare() {
    SPARE.lock().clear();
}

struct LentBuffer(Vec<u8>);

impl AsRef<[u8]> for LentBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for LentBuffer {
    fn drop(&mut self) {
        let Some(mut spare) = SPARE.try_lock() else { return };
        if spare.len() == SPARE_MAX_COUNT {
            spare.pop_front();
        }
        spare.push_back(std::mem::take(&mut self.0));
    }
}
