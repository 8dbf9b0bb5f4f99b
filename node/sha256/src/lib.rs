//! SHA-256 (FIPS 180-4) of up to sixteen contents at once, each in a lane of a vector or of a pipeline.
//!
//! This is a crate of its own so that every profile can optimise it fully.
//!
//! The code is our own, because the library `tape-sha256` takes over a minute to compile. It needs AVX-512, AVX2 or
//! the SHA instructions of x86; other CPUs hash one content at a time.

#![allow(unsafe_code, reason = "calls functions that need features of the CPU")]

#[cfg(target_arch = "x86_64")]
mod pair;
#[cfg(target_arch = "x86_64")]
mod x86;

const BLOCK_BYTES: usize = 64;
/// First 32 bits of the fractions of the square roots of the first primes (section 5.3.3).
const INITIAL_STATE: [u32; 8] = root_fractions(2);
/// First 32 bits of the fractions of the cube roots of the first primes (section 4.2.2).
#[cfg(target_arch = "x86_64")]
const ROUND_CONSTANTS: [u32; 64] = root_fractions(3);

type Block = [u8; BLOCK_BYTES];

/// Hash function for several contents that this CPU can run.
#[derive(Clone, Copy)]
pub struct Kernel {
    lanes: usize,
    /// Time of a group as a percentage of the time in which this CPU hashes its longest content alone.
    cost_percent: usize,
    hash_group: unsafe fn(&[&[u8]], &mut [[u8; 32]]),
}

impl Kernel {
    /// Returns the widest kernel; `None` if this CPU should hash one content after the other.
    #[must_use]
    pub fn detect() -> Option<Self> {
        #[cfg(target_arch = "x86_64")]
        return x86::avx512::kernel().or_else(Self::detect_narrow);
        #[cfg(not(target_arch = "x86_64"))]
        None
    }

    /// Works like [`Kernel::detect`], but without AVX-512, after which some CPUs run all code slower.
    #[must_use]
    pub fn detect_narrow() -> Option<Self> {
        // Eight lanes do not outrun the SHA instructions.
        #[cfg(target_arch = "x86_64")]
        return pair::kernel().or_else(x86::avx2::kernel);
        #[cfg(not(target_arch = "x86_64"))]
        None
    }

    /// Returns the number of contents that are hashed at once, in the time of the longest one.
    #[must_use]
    pub fn lanes(self) -> usize {
        self.lanes
    }

    /// Returns true if a group of contents keeps enough lanes busy to be faster than one after the other.
    #[must_use]
    pub fn is_faster_for(self, group: &[&[u8]]) -> bool {
        let lengths = || group.iter().map(|content| content.len());
        100 * lengths().sum::<usize>() > self.cost_percent * lengths().max().unwrap_or(0)
    }

    /// Returns the SHA-256 of each content.
    #[must_use]
    pub fn hash(self, contents: &[&[u8]]) -> Vec<[u8; 32]> {
        let mut sums = vec![[0; 32]; contents.len()];
        for (group, sums) in contents.chunks(self.lanes).zip(sums.chunks_mut(self.lanes)) {
            // SAFETY: A kernel is created only on a CPU that has the features of its function.
            unsafe { (self.hash_group)(group, sums) };
        }
        sums
    }
}

/// Content with its padding and length (section 5.1.1).
struct Padded<'c> {
    whole: &'c [Block],
    tail: [Block; 2],
    block_count: usize,
}

impl<'c> Padded<'c> {
    fn new(content: &'c [u8]) -> Self {
        let (whole, rest) = content.as_chunks();
        let bits = (content.len() as u64 * 8).to_be_bytes();
        let end = (rest.len() + 1 + bits.len()).next_multiple_of(BLOCK_BYTES);
        let mut tail = [[0; BLOCK_BYTES]; 2];
        let bytes = tail.as_flattened_mut();
        bytes[..rest.len()].copy_from_slice(rest);
        bytes[rest.len()] = 0x80;
        bytes[end - bits.len()..end].copy_from_slice(&bits);
        Self {
            whole,
            tail,
            block_count: whole.len() + end / BLOCK_BYTES,
        }
    }

    /// Returns a block. A lane that has ended still computes, with any block.
    fn block(&self, index: usize) -> &Block {
        self.whole
            .get(index)
            .unwrap_or_else(|| &self.tail[usize::from(index > self.whole.len())])
    }
}

/// Returns the first 32 bits after the point of a root of each of the first primes.
const fn root_fractions<const N: usize>(degree: u32) -> [u32; N] {
    let (mut fractions, mut count, mut number) = ([0; N], 0, 2_u128);
    while count < N {
        let mut divisor = 2;
        while !number.is_multiple_of(divisor) {
            divisor += 1;
        }
        if divisor == number {
            let (mut root, mut bit) = (0_u128, 1 << 36);
            while bit > 0 {
                if (root | bit).pow(degree) <= number << (32 * degree) {
                    root |= bit;
                }
                bit >>= 1;
            }
            fractions[count] = root as u32;
            count += 1;
        }
        number += 1;
    }
    fractions
}
