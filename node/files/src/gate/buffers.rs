//! Memory of the buffers through which files pass.
//!
//! A transfer never fails for lack of it: it gets a smaller buffer, and a file that could have stayed in memory goes to
//! the disk. So thousands of stalled transfers cost little, and the few fast ones have large buffers.
//!
//! A download above 16 KiB over TLS counts twice, for the bytes that it has read and for their encrypted copy. It
//! encrypts at most a third of the socket's send buffer at a time, so the copy is small for a slow client.

use bytes::Bytes;
use filegrid_base::budget::Share;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::metrics;
use filegrid_base::uring::AlignedBuf;
use filegrid_store::QueueMemory;
use filegrid_store::limits::INLINE_MAX_BYTES;
use filegrid_tree::AssociationId;

use super::{SharedGate, UserFiles};
use crate::limits::{
    BUFFER_MIN_BYTES, BUFFERS_ASSOCIATION_MAX_BYTES, BUFFERS_RESERVED_BYTES, SLOW_DOWNLOADS_BYTES,
};

/// Size of a buffer for a small file, and one block to detect that more follows.
pub(crate) const MIDDLE_BYTES: usize = INLINE_MAX_BYTES + BLOCK_BYTES;

/// Memory of one buffer, from the budget of its association. Dropping it returns the bytes.
#[derive(Debug)]
pub struct BufferMemory {
    share: Share,
    bytes: usize,
}

impl UserFiles {
    /// Returns the account of a buffer.
    #[must_use]
    pub fn buffer_memory(&self) -> BufferMemory {
        self.0.gate.0.shared.buffer_memory(self.association())
    }
}

impl SharedGate {
    /// Returns the account of a buffer, also for an association whose files are on another node.
    #[must_use]
    pub fn buffer_memory(&self, association: AssociationId) -> BufferMemory {
        BufferMemory {
            share: self.buffers.share(association),
            bytes: 0,
        }
    }
}

impl BufferMemory {
    /// Returns the size of a buffer that replaces the last one: `wanted`, or less if memory is short.
    ///
    /// A smaller size is a multiple of [`BLOCK_BYTES`].
    pub fn fit(&mut self, wanted: usize) -> usize {
        self.fit_leaving(wanted, 0)
    }

    /// Charges memory that only saves time.
    ///
    /// Returns false, and keeps the charge, unless most of the budget is free.
    ///
    /// So clients that stall with such memory never take the buffers that others need.
    pub fn fit_if_plenty(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes {
            self.shrink_to(bytes);
        } else if self
            .share
            .grow_leaving(bytes - self.bytes, BUFFERS_RESERVED_BYTES)
        {
            self.set_bytes(bytes);
        }
        self.bytes == bytes
    }

    /// Works like [`BufferMemory::fit`], and leaves room for the smallest buffers of further downloads.
    pub(crate) fn fit_download(&mut self, wanted: usize) -> usize {
        self.fit_leaving(wanted, SLOW_DOWNLOADS_BYTES)
    }

    fn fit_leaving(&mut self, wanted: usize, left: usize) -> usize {
        if wanted == self.bytes {
            return wanted;
        }
        self.share.clear();
        // Large buffers only add speed, so they leave half of the budget to the others.
        let spare = if wanted > MIDDLE_BYTES {
            BUFFERS_ASSOCIATION_MAX_BYTES / 2
        } else {
            left
        };
        let bytes = if wanted <= BUFFER_MIN_BYTES || self.share.grow_leaving(wanted, spare) {
            wanted
        } else if wanted > MIDDLE_BYTES && self.share.grow_leaving(MIDDLE_BYTES, left) {
            MIDDLE_BYTES
        } else {
            BUFFER_MIN_BYTES
        };
        self.set_bytes(bytes);
        bytes
    }

    /// Shares a buffer, which stays charged until its last user drops it.
    pub(crate) fn share(self, buffer: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(ChargedBuffer {
            buffer,
            _memory: self,
        })
    }

    /// Shares the bytes of a receive buffer without a copy, and returns the rest of its memory.
    #[must_use]
    pub fn share_filled(mut self, mut buffer: AlignedBuf) -> Bytes {
        buffer.shrink_to_fit();
        self.shrink_to(buffer.capacity());
        self.share(buffer)
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.share.shrink_to(bytes);
        self.set_bytes(bytes.min(self.bytes));
    }

    /// Sets the size of the buffer, also in the metrics.
    fn set_bytes(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        metrics::mine()
            .buffer_bytes
            .add((bytes as u64).wrapping_sub(before as u64));
    }
}

impl QueueMemory for BufferMemory {
    fn resize(&mut self, bytes: usize) -> bool {
        self.fit_if_plenty(bytes)
    }
}

impl Drop for BufferMemory {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

struct ChargedBuffer<B> {
    buffer: B,
    _memory: BufferMemory,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for ChargedBuffer<B> {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use filegrid_base::budget::Budget;

    use super::*;

    #[test]
    fn the_queues_of_fast_uploads_leave_the_large_buffers_of_others() {
        let budget = Budget::new(BUFFERS_ASSOCIATION_MAX_BYTES, BUFFERS_ASSOCIATION_MAX_BYTES);
        let new = || BufferMemory {
            share: budget.share(AssociationId::NIL),
            bytes: 0,
        };
        let usable_bytes = BUFFERS_ASSOCIATION_MAX_BYTES - BUFFERS_RESERVED_BYTES;
        let mut queue = new();
        assert!(queue.resize(usable_bytes) && !queue.resize(usable_bytes + 1));
        assert!(!new().resize(1));
        assert_eq!(new().fit(4 * MIDDLE_BYTES), 4 * MIDDLE_BYTES);
        assert!(queue.resize(1) && new().resize(usable_bytes - 1) && !new().resize(usable_bytes));
    }

    #[test]
    fn downloads_leave_a_part_of_the_budget() {
        let budget = Budget::new(BUFFERS_ASSOCIATION_MAX_BYTES, BUFFERS_ASSOCIATION_MAX_BYTES);
        let buffers_until_short = |fit: fn(&mut BufferMemory, usize) -> usize| {
            let next = || {
                let share = budget.share(AssociationId::NIL);
                let mut memory = BufferMemory { share, bytes: 0 };
                (fit(&mut memory, MIDDLE_BYTES) == MIDDLE_BYTES).then_some(memory)
            };
            Vec::from_iter(std::iter::from_fn(next))
        };
        let downloads = buffers_until_short(BufferMemory::fit_download);
        let usable_bytes = BUFFERS_ASSOCIATION_MAX_BYTES - SLOW_DOWNLOADS_BYTES;
        assert_eq!(downloads.len(), usable_bytes / MIDDLE_BYTES);
        assert!(buffers_until_short(BufferMemory::fit).len() >= SLOW_DOWNLOADS_BYTES / MIDDLE_BYTES);
    }
}
