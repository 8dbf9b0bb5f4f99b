//! Kernel for two contents, with the SHA instructions of x86.
//!
//! Each instruction waits for the result of the one before it, so a single content leaves the unit idle for much of
//! the time. The instructions for the second content fill these gaps.

use std::arch::x86_64::{
    __m128i as Vector, _mm_add_epi32 as add, _mm_alignr_epi8 as join_shifted, _mm_sha256msg1_epu32,
    _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32 as two_rounds, _mm_shuffle_epi8 as shuffle_bytes,
    _mm_unpackhi_epi64 as upper_halves,
};
use std::array::from_fn;
use std::mem::transmute;

use crate::{Block, INITIAL_STATE, Kernel, Padded, ROUND_CONSTANTS};

/// Positions of the words `a` to `h` in the two vectors that the instructions work on.
const POSITIONS: [usize; 8] = [3, 2, 7, 6, 1, 0, 5, 4];

/// Returns the kernel if this CPU can run it.
pub(crate) fn kernel() -> Option<Kernel> {
    (is_x86_feature_detected!("sha") && is_x86_feature_detected!("ssse3")).then_some(Kernel {
        lanes: 2,
        cost_percent: 140,
        hash_group,
    })
}

#[target_feature(enable = "sha,ssse3")]
fn hash_group(contents: &[&[u8]], sums: &mut [[u8; 32]]) {
    let lanes: [_; 2] = from_fn(|lane| Padded::new(contents.get(lane).copied().unwrap_or_default()));
    let mut initial = [0; 8];
    for (position, word) in POSITIONS.into_iter().zip(INITIAL_STATE) {
        initial[position] = word;
    }
    // SAFETY: Both types have the same size, and any bits are valid in them.
    let mut states: [[Vector; 2]; 2] = unsafe { transmute([initial; 2]) };
    let shared_count = lanes[0].block_count.min(lanes[1].block_count);
    for index in 0..shared_count {
        compress(&mut states, [lanes[0].block(index), lanes[1].block(index)]);
    }
    for ((lane, state), sum) in lanes.iter().zip(states).zip(sums) {
        let mut alone = [state];
        for index in shared_count..lane.block_count {
            compress(&mut alone, [lane.block(index)]);
        }
        // SAFETY: As above.
        let words: [u32; 8] = unsafe { transmute(alone) };
        sum.copy_from_slice(
            POSITIONS
                .map(|position| words[position].to_be_bytes())
                .as_flattened(),
        );
    }
}

/// Adds one block to the state of each lane (section 6.2.2).
#[inline]
#[target_feature(enable = "sha,ssse3")]
fn compress<const LANES: usize>(states: &mut [[Vector; 2]; LANES], blocks: [&Block; LANES]) {
    // SAFETY: In each call both types have the same size, and any bits are valid in them.
    let constants: [Vector; 16] = unsafe { transmute(ROUND_CONSTANTS) };
    // SAFETY: As above.
    let big_endian: Vector = unsafe { transmute(from_fn::<u8, 16, _>(|index| (index ^ 3) as u8)) };
    // Each schedule has the next sixteen words.
    let mut schedules = [[big_endian; 4]; LANES];
    for (schedule, block) in schedules.iter_mut().zip(blocks) {
        // SAFETY: As above.
        let vectors: [Vector; 4] = unsafe { transmute(*block) };
        for (words, vector) in schedule.iter_mut().zip(vectors) {
            *words = shuffle_bytes(vector, big_endian);
        }
    }
    let mut working = *states;
    for (step, constant) in constants.into_iter().enumerate() {
        for ([abef, cdgh], schedule) in working.iter_mut().zip(&mut schedules) {
            let [first, second, third, fourth] = *schedule;
            let words = add(first, constant);
            *cdgh = two_rounds(*cdgh, *abef, words);
            *abef = two_rounds(*abef, *cdgh, upper_halves(words, words));
            // The last four steps use words that exist already.
            let next = if step < 12 {
                let partial = add(
                    _mm_sha256msg1_epu32(first, second),
                    join_shifted::<4>(fourth, third),
                );
                _mm_sha256msg2_epu32(partial, fourth)
            } else {
                first
            };
            *schedule = [second, third, fourth, next];
        }
    }
    for (state, added) in states.as_flattened_mut().iter_mut().zip(working.as_flattened()) {
        *state = add(*state, *added);
    }
}
