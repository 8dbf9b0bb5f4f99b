//! Aligned memory for `O_DIRECT`.
#![allow(
    unsafe_code,
    reason = "aligned memory comes from the raw allocator; the runtime's buffer traits are unsafe"
)]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::Arc;

use super::buffer_pool::{self, PoolPart};
use crate::limits::{BLOCK_BYTES, POOLED_MIN_BYTES, SPARE_BUFFERS_MAX_BYTES, SPARE_BUFFERS_MAX_COUNT};

/// Size from which memory is mapped directly if the pool has no room.
///
/// Untouched pages then cost nothing, and freed memory returns to the system at once instead of staying in
/// the allocator.
const MAPPED_MIN_BYTES: usize = 64 << 10;

/// Byte vector of fixed capacity, aligned to [`BLOCK_BYTES`]. All its memory is always initialised.
///
/// Dropped memory is reused, because fresh memory costs zeroing and a page fault every 4 KiB: more than receiving a
/// small file. Large buffers return to the pool of the process, and small ones stay with their thread.
pub struct AlignedBuf {
    memory: Memory,
    len: usize,
    /// See [`AlignedBuf::attach`].
    attachment: Option<Arc<dyn Send + Sync>>,
}

/// Initialised memory whose capacity is a multiple of [`BLOCK_BYTES`]; none for capacity 0.
struct Memory {
    at: NonNull<u8>,
    capacity: usize,
    owner: Owner,
}

/// Origin of memory, which decides how it is freed.
enum Owner {
    /// The allocator, or a mapping of its own.
    System,
    /// The pool.
    Pool(PoolPart),
    /// Memory that other buffers read too. Nobody changes it.
    Shared(Arc<Memory>),
}

// SAFETY: it owns its memory as a `Vec<u8>` does, or shares it only for reading, as an `Arc<[u8]>` does.
unsafe impl Send for Memory {}
// SAFETY: a shared reference only reads.
unsafe impl Sync for Memory {}

impl Memory {
    const NONE: Self = Self {
        at: NonNull::dangling(),
        capacity: 0,
        owner: Owner::System,
    };

    fn new(capacity: usize) -> Self {
        if capacity >= POOLED_MIN_BYTES
            && let Some(part) = PoolPart::borrow(capacity)
        {
            return Self {
                at: part.at(),
                capacity,
                owner: Owner::Pool(part),
            };
        }
        let spare = SPARE.try_with(|spare| spare.borrow_mut().take(capacity));
        spare.ok().flatten().unwrap_or_else(|| Self::fresh(capacity))
    }

    fn reading(shared: Arc<Self>) -> Self {
        Self {
            at: shared.at,
            capacity: shared.capacity,
            owner: Owner::Shared(shared),
        }
    }

    fn fresh(capacity: usize) -> Self {
        let layout = layout(capacity);
        let at = if capacity >= MAPPED_MIN_BYTES {
            // SAFETY: a new mapping, which replaces none.
            let at = unsafe {
                libc::mmap(
                    std::ptr::null_mut(),
                    capacity,
                    libc::PROT_READ | libc::PROT_WRITE,
                    libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
                    -1,
                    0,
                )
            };
            if at == libc::MAP_FAILED {
                std::ptr::null_mut()
            } else {
                at.cast()
            }
        } else {
            // SAFETY: the size is not zero.
            unsafe { alloc_zeroed(layout) }
        };
        let Some(at) = NonNull::new(at) else {
            handle_alloc_error(layout)
        };
        Self {
            at,
            capacity,
            owner: Owner::System,
        }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if !matches!(self.owner, Owner::System) {
            return;
        }
        let at = self.at.as_ptr();
        if self.capacity >= MAPPED_MIN_BYTES {
            // SAFETY: mapped with this very length.
            unsafe { libc::munmap(at.cast(), self.capacity) };
        } else if self.capacity > 0 {
            // SAFETY: allocated with this very layout.
            unsafe { dealloc(at, layout(self.capacity)) }
        }
    }
}

/// Dropped memory of this thread, kept for reuse.
#[derive(Default)]
struct Spare {
    memory: Vec<Memory>,
    bytes: usize,
}

thread_local! {
    static SPARE: RefCell<Spare> = RefCell::default();
}

impl Spare {
    fn take(&mut self, capacity: usize) -> Option<Memory> {
        // The memory dropped last is most likely still in the CPU cache.
        let found = self
            .memory
            .iter()
            .rposition(|memory| memory.capacity == capacity)?;
        self.bytes -= capacity;
        Some(self.memory.remove(found))
    }

    /// Keeps memory for reuse. Frees the oldest if there is too much, since rare sizes would stay for ever.
    fn give(&mut self, memory: Memory) {
        if memory.capacity > SPARE_BUFFERS_MAX_BYTES || !matches!(memory.owner, Owner::System) {
            return;
        }
        self.bytes += memory.capacity;
        self.memory.push(memory);
        while self.memory.len() > SPARE_BUFFERS_MAX_COUNT || self.bytes > SPARE_BUFFERS_MAX_BYTES {
            self.bytes -= self.memory.remove(0).capacity;
        }
    }
}

impl AlignedBuf {
    /// Creates an empty buffer for `capacity` bytes, rounded up to at least one whole block.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self {
            memory: Memory::new(capacity.max(1).next_multiple_of(BLOCK_BYTES)),
            len: 0,
            attachment: None,
        }
    }

    /// Keeps a value, such as a charge on a budget, for as long as this buffer uses its memory.
    ///
    /// So does each buffer that is shared from it later. The buffer of a cancelled write lives until the disk is done.
    pub fn attach(&mut self, value: Arc<dyn Send + Sync>) {
        self.attachment = Some(value);
    }

    /// Frees the memory that this thread and the pool keep for reuse.
    pub fn free_spare() {
        SPARE.take();
        buffer_pool::release_unused();
    }

    /// Returns a second buffer that reads the same memory.
    ///
    /// A change of either buffer copies its bytes first.
    #[must_use]
    pub fn share(&mut self) -> Self {
        let shared = match &self.memory.owner {
            Owner::Shared(shared) => Arc::clone(shared),
            Owner::System | Owner::Pool(_) => Arc::new(std::mem::replace(&mut self.memory, Memory::NONE)),
        };
        self.memory = Memory::reading(Arc::clone(&shared));
        Self {
            memory: Memory::reading(shared),
            len: self.len,
            attachment: self.attachment.clone(),
        }
    }

    /// Returns the blocks behind the bytes in use to the pool.
    ///
    /// A buffer outside of the pool keeps its capacity.
    pub fn shrink_to_fit(&mut self) {
        if let Owner::Pool(part) = &mut self.memory.owner {
            self.memory.capacity = self.len.max(1).next_multiple_of(BLOCK_BYTES);
            part.shrink(self.memory.capacity);
        }
    }

    /// Returns the address of the memory for a change.
    fn own_address(&mut self) -> *mut u8 {
        if let Owner::Shared(_) = self.memory.owner {
            let mut copy = Self::with_capacity(self.memory.capacity);
            copy.append(self);
            *self = copy;
        }
        self.memory.at.as_ptr()
    }

    /// Returns the number of bytes in use.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if no byte is in use.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the maximum length, a multiple of [`BLOCK_BYTES`].
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.memory.capacity
    }

    /// Sets the length, at most to the capacity. New bytes are zero.
    pub fn resize_zeroed(&mut self, len: usize) {
        let len = len.min(self.memory.capacity);
        let old = self.len;
        if let Some(new) = self.full_mut().get_mut(old..len) {
            new.fill(0);
        }
        self.len = len;
    }

    /// Sets the length, at most to the capacity. The caller must overwrite new bytes, which have any value.
    pub fn resize_to_fill(&mut self, len: usize) {
        self.len = len.min(self.memory.capacity);
    }

    /// Shortens the buffer to `len` bytes.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    /// Removes and returns the first `len` bytes, with all memory.
    ///
    /// The rest moves to a buffer in which it just fits.
    #[must_use]
    pub fn split_front(&mut self, len: usize) -> Self {
        let rest = self.get(len..).unwrap_or_default();
        let mut other = Self::with_capacity(rest.len());
        other.append(rest);
        self.truncate(len);
        std::mem::replace(self, other)
    }

    /// Sets the length to 0.
    pub fn clear(&mut self) {
        self.len = 0;
    }

    /// Returns all memory. Bytes that are not in use have any value.
    pub(crate) fn full_mut(&mut self) -> &mut [u8] {
        // SAFETY: the memory is ours, `capacity` bytes long and initialised since it was allocated.
        unsafe { std::slice::from_raw_parts_mut(self.own_address(), self.memory.capacity) }
    }

    /// Returns the memory behind the bytes in use, for the caller to fill and [`AlignedBuf::advance`].
    pub fn spare_mut(&mut self) -> &mut [u8] {
        let len = self.len;
        self.full_mut().get_mut(len..).unwrap_or_default()
    }

    /// Adds `n` filled bytes to the length, at most to the capacity.
    pub fn advance(&mut self, n: usize) {
        self.len = self.len.saturating_add(n).min(self.memory.capacity);
    }

    /// Appends as much of `bytes` as fits and returns the number of bytes.
    pub fn append(&mut self, bytes: &[u8]) -> usize {
        let n = bytes.len().min(self.memory.capacity - self.len);
        let (spare, bytes) = (self.spare_mut().get_mut(..n), bytes.get(..n));
        if let (Some(spare), Some(bytes)) = (spare, bytes) {
            spare.copy_from_slice(bytes);
        }
        self.len += n;
        n
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: `len` never exceeds `capacity`, and all of it is initialised.
        unsafe { std::slice::from_raw_parts(self.memory.at.as_ptr(), self.len) }
    }
}

impl AsRef<[u8]> for AlignedBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `deref`, and the borrow is exclusive.
        unsafe { std::slice::from_raw_parts_mut(self.own_address(), self.len) }
    }
}

impl Drop for AlignedBuf {
    fn drop(&mut self) {
        let memory = std::mem::replace(&mut self.memory, Memory::NONE);
        // Fails while the thread ends; the memory is then freed.
        let _ = SPARE.try_with(|spare| spare.borrow_mut().give(memory));
    }
}

impl std::fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AlignedBuf({} of {})", self.len, self.memory.capacity)
    }
}

// SAFETY: the memory is on the heap and does not move with the value; `len` bytes are initialised.
unsafe impl monoio::buf::IoBuf for AlignedBuf {
    fn read_ptr(&self) -> *const u8 {
        self.memory.at.as_ptr()
    }

    fn bytes_init(&self) -> usize {
        self.len
    }
}

// SAFETY: as above; the ring writes only into the bytes in use, and does not change their number.
unsafe impl monoio::buf::IoBufMut for AlignedBuf {
    fn write_ptr(&mut self) -> *mut u8 {
        self.own_address()
    }

    fn bytes_total(&mut self) -> usize {
        self.len
    }

    unsafe fn set_init(&mut self, _: usize) {}
}

fn layout(capacity: usize) -> Layout {
    // Only a capacity near `isize::MAX` fails, and all callers have limits far below.
    Layout::from_size_align(capacity, BLOCK_BYTES).unwrap_or(Layout::new::<[u8; BLOCK_BYTES]>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(byte: u8, capacity: usize) -> AlignedBuf {
        let mut buffer = AlignedBuf::with_capacity(capacity);
        buffer.append(&vec![byte; capacity]);
        buffer
    }

    #[test]
    fn buffers_do_not_overlap_whichever_thread_drops_or_shrinks_them() {
        let mut buffers: Vec<(u8, AlignedBuf)> = Vec::new();
        for number in 0..60_u8 {
            let mut buffer = filled(number, (usize::from(number) * 37 % 130 + 1) * BLOCK_BYTES);
            if number % 3 == 0 {
                buffer.truncate(buffer.len() / 3);
                buffer.shrink_to_fit();
            }
            assert!(buffer.as_ptr().addr().is_multiple_of(BLOCK_BYTES));
            buffers.push((number, buffer));
            if number % 4 == 3 {
                let other = buffers.swap_remove(usize::from(number) * 7 % buffers.len());
                std::thread::spawn(|| drop(other)).join().unwrap();
            }
        }
        for (number, buffer) in buffers {
            assert!(*buffer == *vec![number; buffer.len()]);
        }
    }

    #[test]
    fn a_shared_buffer_outlasts_changes_and_the_drop_of_the_other_one() {
        for capacity in [BLOCK_BYTES, POOLED_MIN_BYTES] {
            let mut first = filled(1, capacity);
            let mut second = first.share();
            let third = second.share();
            assert_eq!(first.as_ptr(), third.as_ptr());
            first[0] = 2;
            assert_eq!(first[..2], [2, 1]);
            second.clear();
            second.shrink_to_fit();
            second.append(b"other");
            drop((first, second));
            let _reusing = [3, 4, 5].map(|byte| filled(byte, capacity));
            assert!(*third == *vec![1; capacity]);
        }
    }

    #[test]
    fn an_attached_value_lives_until_the_last_shared_buffer_is_dropped() {
        let value = Arc::new(());
        let mut first = filled(1, BLOCK_BYTES);
        first.attach(Arc::clone(&value) as _);
        let second = first.share();
        drop(first);
        assert_eq!(Arc::strong_count(&value), 2);
        drop(second);
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
