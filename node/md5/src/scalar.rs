//! The compression function in ordinary registers.
//!
//! Each step waits for `b`, the result of the step before. So the speed depends on the number of instructions between one `b`
//! and the next. The processor is mostly idle meanwhile, and hashes a second stream in nearly the same time.

use std::array::from_fn;
use std::hint::black_box;

use crate::Block;
use crate::steps::{SINES, for_each_step};

/// Hashes the blocks of `STREAMS` streams, which must have equal numbers.
#[expect(clippy::indexing_slicing, reason = "all streams have equally many blocks")]
pub(crate) fn compress<const STREAMS: usize>(
    mut states: [[u32; 4]; STREAMS],
    blocks: [&[Block]; STREAMS],
) -> [[u32; 4]; STREAMS] {
    for number in 0..blocks[0].len() {
        let mut current = blocks.map(|blocks| &blocks[number]);
        let mut mixed = states;
        for_each_step!(STEP => {
            if STEP.number.is_multiple_of(16) {
                // Each round reads the block again. The compiler would keep its words, for which there are no registers.
                current = black_box(current);
            }
            for ([a, b, c, d], block) in mixed.iter_mut().zip(current) {
                let word = u32::from_le_bytes(block.as_chunks().0[STEP.word]);
                let known = a.wrapping_add(word).wrapping_add(SINES[STEP.number]);
                let sum = match STEP.round {
                    0 => early(known).wrapping_add(*d ^ (*b & early(*c ^ *d))),
                    // The two halves of this round's function share no bit, so each can be added alone.
                    1 => early(known.wrapping_add(*c & !*d)).wrapping_add(*b & *d),
                    2 => early(known).wrapping_add(*b ^ early(*c ^ *d)),
                    _ => early(known).wrapping_add(*c ^ (*b | !*d)),
                };
                (*a, *b, *c, *d) = (*d, b.wrapping_add(sum.rotate_left(STEP.rotation.cast_unsigned())), *b, *c);
            }
        });
        states = from_fn(|stream| from_fn(|word| states[stream][word].wrapping_add(mixed[stream][word])));
    }
    states
}

/// Hides the origin of a word that does not depend on `b`. Otherwise the compiler moves a part of its computation behind `b`.
#[inline(always)]
#[cfg_attr(not(target_arch = "x86_64"), expect(unused_mut))]
fn early(mut word: u32) -> u32 {
    #[cfg(target_arch = "x86_64")]
    #[expect(unsafe_code, reason = "`black_box` would pass the word through memory")]
    // SAFETY: this is no instruction.
    unsafe {
        std::arch::asm!("/* {0:e} */", inout(reg) word, options(pure, nomem, nostack, preserves_flags));
    }
    word
}
