//! Kernels for AVX-512 and AVX2.

use std::array::from_fn;

use crate::{Block, INITIAL_STATE, Padded};

const LANES_MAX_COUNT: usize = 16;

/// One block of each lane.
type Blocks<'b> = [&'b Block; LANES_MAX_COUNT];
/// Eight words of each lane.
type State = [[u32; LANES_MAX_COUNT]; 8];

/// Hashes contents by a function that adds one block to the state of each lane.
fn hash_lanes(contents: &[&[u8]], sums: &mut [[u8; 32]], compress: impl Fn(&mut State, &Blocks<'_>)) {
    let lanes: [_; LANES_MAX_COUNT] =
        from_fn(|lane| Padded::new(contents.get(lane).copied().unwrap_or_default()));
    let block_counts = || lanes.iter().map(|lane| lane.block_count);
    let mut state = INITIAL_STATE.map(|word| [word; LANES_MAX_COUNT]);
    let mut done = 0;
    while let Some(end) = block_counts().filter(|count| *count > done).min() {
        for index in done..end {
            let blocks = from_fn(|lane| lanes[lane].block(index));
            compress(&mut state, &blocks);
        }
        for (lane, sum) in sums.iter_mut().enumerate() {
            if lanes[lane].block_count == end {
                sum.copy_from_slice(state.map(|words| words[lane].to_be_bytes()).as_flattened());
            }
        }
        done = end;
    }
}

/// Rotates each word to the right. For AVX-512 the compiler turns this into one instruction.
macro_rules! rotate {
    ($words:expr, $bits:literal) => {
        or(shift_right::<$bits>($words), shift_left::<{ 32 - $bits }>($words))
    };
}

/// Defines `kernel` in a module that has a `Vector` and its operations.
///
/// Traits cannot carry features of the CPU.
macro_rules! kernel {
    ($feature:tt) => {
        use std::mem::transmute;

        use super::{Blocks, State, hash_lanes};
        use crate::{Kernel, ROUND_CONSTANTS};

        const LANES: usize = size_of::<Vector>() / 4;

        /// Returns the kernel if this CPU can run it.
        pub(crate) fn kernel() -> Option<Kernel> {
            is_x86_feature_detected!($feature).then_some(Kernel {
                lanes: LANES,
                cost_percent: if is_x86_feature_detected!("sha") {
                    900
                } else {
                    400
                },
                hash_group,
            })
        }

        #[target_feature(enable = $feature)]
        fn hash_group(contents: &[&[u8]], sums: &mut [[u8; 32]]) {
            hash_lanes(contents, sums, |state, blocks| compress(state, blocks));
        }

        /// Adds one block to the state of each lane (section 6.2.2).
        #[target_feature(enable = $feature)]
        fn compress(state: &mut State, blocks: &Blocks<'_>) {
            let xor3 = |x, y, z| xor(xor(x, y), z);
            let mut schedule = transpose(blocks);
            let mut working = [splat(0); 8];
            for (vector, words) in working.iter_mut().zip(&*state) {
                *vector = from_words(words.as_chunks().0[0]);
            }
            for (round, constant) in ROUND_CONSTANTS.iter().enumerate() {
                // The schedule is a ring with the last sixteen words.
                if round >= 16 {
                    let (x, y) = (schedule[(round - 15) % 16], schedule[(round - 2) % 16]);
                    let sigma0 = xor3(rotate!(x, 7), rotate!(x, 18), shift_right::<3>(x));
                    let sigma1 = xor3(rotate!(y, 17), rotate!(y, 19), shift_right::<10>(y));
                    let older = add(schedule[round % 16], schedule[(round - 7) % 16]);
                    schedule[round % 16] = add(add(older, sigma0), sigma1);
                }
                let [a, b, c, d, e, f, g, h] = working;
                let (choice, majority) = (xor(g, and(e, xor(f, g))), or(and(a, b), and(c, or(a, b))));
                let sum0 = xor3(rotate!(a, 2), rotate!(a, 13), rotate!(a, 22));
                let sum1 = xor3(rotate!(e, 6), rotate!(e, 11), rotate!(e, 25));
                let word = add(schedule[round % 16], splat(constant.cast_signed()));
                let first = add(add(h, word), add(sum1, choice));
                working = [
                    add(first, add(sum0, majority)),
                    a,
                    b,
                    c,
                    add(d, first),
                    e,
                    f,
                    g,
                ];
            }
            for (vector, words) in working.iter().zip(state) {
                let words = &mut words.as_chunks_mut().0[0];
                *words = to_words(add(from_words(*words), *vector));
            }
        }

        /// Returns the first word of each lane's block, then the second word of each, and so on.
        ///
        /// Interleaving the halves of all words rotates the bits of their indices, until lane and word have swapped.
        #[target_feature(enable = $feature)]
        fn transpose(blocks: &Blocks<'_>) -> [Vector; 16] {
            let big_endian = from_bytes(std::array::from_fn(|index| (index ^ 3) as u8));
            let mut vectors = [splat(0); 16];
            for (index, vector) in vectors.iter_mut().enumerate() {
                let first_word = index * LANES;
                let bytes = blocks[first_word / 16].as_chunks().0[first_word % 16 / LANES];
                *vector = shuffle_bytes(from_bytes(bytes), big_endian);
            }
            for _ in 0..LANES.ilog2() {
                let old = vectors;
                for (index, pair) in vectors.as_chunks_mut().0.iter_mut().enumerate() {
                    *pair = interleave(old[index], old[index + 8]);
                }
            }
            vectors
        }

        fn from_bytes(bytes: [u8; 4 * LANES]) -> Vector {
            // SAFETY: Both types have the same size, and any bits are valid in them.
            unsafe { transmute(bytes) }
        }

        fn from_words(words: [u32; LANES]) -> Vector {
            // SAFETY: As in `from_bytes`.
            unsafe { transmute(words) }
        }

        fn to_words(vector: Vector) -> [u32; LANES] {
            // SAFETY: As in `from_bytes`.
            unsafe { transmute(vector) }
        }
    };
}

pub(crate) mod avx512 {
    use std::arch::x86_64::{
        __m512i as Vector, _mm512_add_epi32 as add, _mm512_and_si512 as and, _mm512_or_si512 as or,
        _mm512_permutex2var_epi32 as select_words, _mm512_set1_epi32 as splat,
        _mm512_shuffle_epi8 as shuffle_bytes, _mm512_slli_epi32 as shift_left,
        _mm512_srli_epi32 as shift_right, _mm512_xor_si512 as xor,
    };

    kernel!("avx512bw");

    /// Returns the words of two vectors in turn.
    #[target_feature(enable = "avx512bw")]
    fn interleave(x: Vector, y: Vector) -> [Vector; 2] {
        let low = from_words([0, 16, 1, 17, 2, 18, 3, 19, 4, 20, 5, 21, 6, 22, 7, 23]);
        [select_words(x, low, y), select_words(x, add(low, splat(8)), y)]
    }
}

pub(crate) mod avx2 {
    use std::arch::x86_64::{
        __m256i as Vector, _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_or_si256 as or,
        _mm256_permute2x128_si256 as select_halves, _mm256_set1_epi32 as splat,
        _mm256_shuffle_epi8 as shuffle_bytes, _mm256_slli_epi32 as shift_left,
        _mm256_srli_epi32 as shift_right, _mm256_unpackhi_epi32 as unpack_high,
        _mm256_unpacklo_epi32 as unpack_low, _mm256_xor_si256 as xor,
    };

    kernel!("avx2");

    /// Returns the words of two vectors in turn.
    #[target_feature(enable = "avx2")]
    fn interleave(x: Vector, y: Vector) -> [Vector; 2] {
        let (low, high) = (unpack_low(x, y), unpack_high(x, y));
        [select_halves::<0x20>(low, high), select_halves::<0x31>(low, high)]
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::{SHA256, digest};

    use super::*;

    #[test]
    fn each_kernel_of_this_cpu_agrees_with_aws_lc() {
        let bytes: Vec<u8> = (0..4000_u32)
            .flat_map(|number| digest(&SHA256, &number.to_le_bytes()).as_ref().to_vec())
            .collect();
        // Each length of up to five blocks gets into each lane, beside shorter and longer contents.
        let lengths = (0..321)
            .map(|number| number * 37 % 321)
            .chain([4096, 65_537, 100_000]);
        let contents: Vec<_> = lengths
            .enumerate()
            .map(|(start, length)| &bytes[start..][..length])
            .collect();
        for kernel in [avx512::kernel(), avx2::kernel(), crate::pair::kernel()]
            .into_iter()
            .flatten()
        {
            for contents in (0..kernel.lanes()).map(|skipped| &contents[skipped..]) {
                let sums = kernel.hash(contents);
                assert_eq!(sums.len(), contents.len());
                for (sum, content) in sums.iter().zip(contents) {
                    assert_eq!(sum, digest(&SHA256, content).as_ref(), "{} bytes", content.len());
                }
            }
        }
    }
}
