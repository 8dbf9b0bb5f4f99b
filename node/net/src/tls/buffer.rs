//! Byte queue whose memory grows on demand and returns to a pool when empty.

use filegrid_base::uring::AlignedBuf;

use crate::limits::{TLS_BUFFER_MAX_BYTES, TLS_BUFFER_MIN_BYTES};

/// Sizes of the memory. There are few, so that released memory can be reused.
const SIZES: [usize; 4] = [TLS_BUFFER_MIN_BYTES, 68 << 10, 136 << 10, TLS_BUFFER_MAX_BYTES];

/// Byte queue. Its content is `memory[start..end]`.
#[derive(Default)]
pub(super) struct Buffer {
    memory: Option<AlignedBuf>,
    start: usize,
    end: usize,
}

impl Buffer {
    pub(super) fn bytes(&self) -> &[u8] {
        self.memory
            .as_ref()
            .and_then(|memory| memory.get(self.start..self.end))
            .unwrap_or_default()
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        self.memory
            .as_mut()
            .and_then(|memory| memory.get_mut(self.start..self.end))
            .unwrap_or_default()
    }

    pub(super) fn consume(&mut self, n: usize) {
        self.start = self.start.saturating_add(n).min(self.end);
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
    }

    /// Returns free space after the content.
    ///
    /// It has at least `least` bytes, unless the memory would exceed `most`.
    pub(super) fn room(&mut self, least: usize, most: usize) -> &mut [u8] {
        let length = self.end - self.start;
        let wanted = (length + least).min(most);
        let size = SIZES.into_iter().find(|size| *size >= wanted).unwrap_or(wanted);
        let memory = match self.memory.take() {
            Some(mut memory) if memory.len() >= wanted => {
                if memory.len() - self.end < least && self.start > 0 {
                    memory.copy_within(self.start..self.end, 0);
                    (self.start, self.end) = (0, length);
                }
                memory
            }
            old => {
                let mut memory = AlignedBuf::with_capacity(size);
                memory.append(
                    old.as_ref()
                        .and_then(|old| old.get(self.start..self.end))
                        .unwrap_or_default(),
                );
                memory.resize_to_fill(size);
                (self.start, self.end) = (0, length);
                memory
            }
        };
        self.memory.insert(memory).get_mut(self.end..).unwrap_or_default()
    }

    /// Appends `n` bytes that the caller has written to the free space.
    pub(super) fn fill(&mut self, n: usize) {
        self.end = self
            .end
            .saturating_add(n)
            .min(self.memory.as_ref().map_or(0, AlignedBuf::len));
    }

    /// Returns the memory to the pool if the queue is empty.
    pub(super) fn release(&mut self) {
        if self.start == self.end {
            *self = Self::default();
        }
    }
}
