//! The compression function for eight streams in each register of 256 bits.
#![expect(unsafe_code, reason = "uses instructions that not all processors have")]

use std::arch::asm;
use std::arch::x86_64::{
    __cpuid, __m256i, _MM_HINT_T0, _mm_prefetch, _mm256_add_epi32 as add, _mm256_and_si256 as and,
    _mm256_loadu_si256, _mm256_or_si256 as or, _mm256_permute2x128_si256, _mm256_set1_epi32 as in_all_lanes,
    _mm256_slli_epi32, _mm256_srli_epi32, _mm256_unpackhi_epi32, _mm256_unpackhi_epi64,
    _mm256_unpacklo_epi32, _mm256_unpacklo_epi64, _mm256_xor_si256 as xor,
};
use std::array::from_fn;
use std::mem::transmute;
use std::sync::LazyLock;

use crate::Block;
use crate::steps::{SINES, for_each_step};

/// Number of streams in one register.
pub(crate) const LANES: usize = 8;

/// Distance at which blocks are prefetched. The processor would stop at the end of each page, in all lanes at once.
const BLOCKS_AHEAD: usize = 6;

pub(crate) fn has_lanes() -> bool {
    is_x86_feature_detected!("avx2")
}

/// Returns true if even a single stream is faster in a vector register. With AVX-512, a step waits for four instructions
/// instead of five. But recent processors of AMD take two cycles for each of them.
pub(crate) fn beats_scalar() -> bool {
    // A virtual machine takes microseconds for `cpuid`.
    static IS_INTEL: LazyLock<bool> = LazyLock::new(|| __cpuid(0).ebx.to_le_bytes() == *b"Genu");
    has_avx512() && *IS_INTEL
}

fn has_avx512() -> bool {
    is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl")
}

/// Hashes the blocks of `STREAMS` streams, which must have equal numbers. They fill `SETS` sets of registers, whose steps
/// alternate: while one set waits for its last result, the processor works on the other.
///
/// # Panics
/// Unless [`has_lanes`].
pub(crate) fn compress<const SETS: usize, const STREAMS: usize>(
    states: [[u32; 4]; STREAMS],
    blocks: [&[Block]; STREAMS],
) -> [[u32; 4]; STREAMS] {
    const { assert!(STREAMS == SETS * LANES) };
    assert!(has_lanes());
    if has_avx512() {
        // SAFETY: the processor has these instructions.
        unsafe { compress_with::<true, SETS, STREAMS>(states, blocks) }
    } else {
        // SAFETY: as above.
        unsafe { compress_with::<false, SETS, STREAMS>(states, blocks) }
    }
}

/// Does [`compress`], with or without the instructions of AVX-512.
///
/// The compiler must not know of these. It would copy arrays through registers of 512 bits, after which a Xeon of 2017 runs
/// all other code of the core a quarter slower.
///
/// # Safety
/// With `AVX512`, [`has_avx512`] must be true.
#[target_feature(enable = "avx2")]
#[expect(clippy::indexing_slicing, reason = "the streams fill the sets")]
unsafe fn compress_with<const AVX512: bool, const SETS: usize, const STREAMS: usize>(
    states: [[u32; 4]; STREAMS],
    blocks: [&[Block]; STREAMS],
) -> [[u32; 4]; STREAMS] {
    let mut sets: [[__m256i; 4]; SETS] = from_fn(|set| {
        let words: [[u32; LANES]; 4] = from_fn(|word| from_fn(|lane| states[set * LANES + lane][word]));
        // SAFETY: any 32 bytes are a register, and eight words.
        unsafe { transmute(words) }
    });
    // The compiler would add a visible constant last, where the next step waits for it.
    let sines = std::hint::black_box(&SINES);
    let ones = in_all_lanes(-1);
    let mut words = [[[ones; 8]; 2]; SETS];
    for number in 0..blocks[0].len() {
        for (words, blocks) in words.iter_mut().zip(blocks.as_chunks().0) {
            *words = [words_of(blocks, number, 0), words_of(blocks, number, 1)];
        }
        for blocks in blocks {
            _mm_prefetch::<_MM_HINT_T0>(blocks.as_ptr().wrapping_add(number + BLOCKS_AHEAD).cast());
        }
        let mut mixed = sets;
        for_each_step!(STEP => {
            let sine = in_all_lanes(sines[STEP.number].cast_signed());
            for (state, words) in mixed.iter_mut().zip(&words) {
                let [a, b, c, d] = *state;
                let addend = add(a, add(words.as_flattened()[STEP.word], sine));
                let rotated = if AVX512 {
                    // SAFETY: the caller has checked the processor.
                    unsafe { mix_add_rotate::<{ TRUTH_TABLES[STEP.round] }, { STEP.rotation }>(addend, b, c, d) }
                } else {
                    let mix = match STEP.round {
                        0 => xor(d, and(b, xor(c, d))),
                        1 => xor(c, and(d, xor(b, c))),
                        2 => xor(b, xor(c, d)),
                        _ => xor(c, or(b, xor(d, ones))),
                    };
                    let sum = add(addend, mix);
                    or(_mm256_slli_epi32::<{ STEP.rotation }>(sum), _mm256_srli_epi32::<{ 32 - STEP.rotation }>(sum))
                };
                *state = [d, add(b, rotated), b, c];
            }
        });
        for (word, mixed) in sets.as_flattened_mut().iter_mut().zip(mixed.as_flattened()) {
            *word = add(*word, *mixed);
        }
    }
    // SAFETY: as above.
    let sets = sets.map(|set| unsafe { transmute::<[__m256i; 4], [[u32; LANES]; 4]>(set) });
    from_fn(|stream| sets[stream / LANES].map(|word| word[stream % LANES]))
}

/// The mix of each round, as the operand of `vpternlogd d, b, c`.
const TRUTH_TABLES: [u8; 4] = {
    let [d, b, c] = [0b1111_0000, 0b1100_1100, 0b1010_1010];
    [d ^ (b & (c ^ d)), c ^ (d & (b ^ c)), b ^ c ^ d, c ^ (b | !d)]
};

/// Mixes three words, adds `addend`, and rotates the sum to the left.
///
/// # Safety
/// [`has_avx512`] must be true.
#[inline]
#[target_feature(enable = "avx2")]
unsafe fn mix_add_rotate<const TRUTH_TABLE: u8, const ROTATION: i32>(
    addend: __m256i,
    b: __m256i,
    c: __m256i,
    d: __m256i,
) -> __m256i {
    let rotated;
    // SAFETY: the processor has these instructions, which use only registers.
    unsafe {
        asm!(
            "vpternlogd {word}, {b}, {c}, {truth_table}",
            "vpaddd {word}, {word}, {addend}",
            "vprold {word}, {word}, {rotation}",
            word = inout(ymm_reg) d => rotated,
            b = in(ymm_reg) b,
            c = in(ymm_reg) c,
            addend = in(ymm_reg) addend,
            truth_table = const TRUTH_TABLE,
            rotation = const ROTATION,
            options(pure, nomem, nostack, preserves_flags),
        );
    }
    rotated
}

/// Returns the eight words of one half of a block, each for all lanes.
#[inline]
#[target_feature(enable = "avx2")]
#[expect(clippy::indexing_slicing, reason = "all lanes have equally many blocks")]
fn words_of(blocks: &[&[Block]; LANES], number: usize, half: usize) -> [__m256i; 8] {
    let row = |lane: usize| {
        let bytes: &[u8; 32] = &blocks[lane][number].as_chunks().0[half];
        // SAFETY: reads these 32 bytes, which need no alignment.
        unsafe { _mm256_loadu_si256(bytes.as_ptr().cast()) }
    };
    // Item `n` has word `n` of four lanes in its lower half, and word `n + 4` in its upper half.
    let of_four_lanes = |[first, second, third, fourth]: [__m256i; 4]| {
        let low = [_mm256_unpacklo_epi32(first, second), _mm256_unpacklo_epi32(third, fourth)];
        let high = [_mm256_unpackhi_epi32(first, second), _mm256_unpackhi_epi32(third, fourth)];
        [
            _mm256_unpacklo_epi64(low[0], low[1]),
            _mm256_unpackhi_epi64(low[0], low[1]),
            _mm256_unpacklo_epi64(high[0], high[1]),
            _mm256_unpackhi_epi64(high[0], high[1]),
        ]
    };
    let front = of_four_lanes([row(0), row(1), row(2), row(3)]);
    let back = of_four_lanes([row(4), row(5), row(6), row(7)]);
    let lower = |word: usize| _mm256_permute2x128_si256::<0x20>(front[word], back[word]);
    let upper = |word: usize| _mm256_permute2x128_si256::<0x31>(front[word], back[word]);
    [lower(0), lower(1), lower(2), lower(3), upper(0), upper(1), upper(2), upper(3)]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a processor with AVX-512, no other test runs the function for AVX2, or that for two streams.
    #[test]
    fn all_functions_give_the_same_states() {
        if !has_lanes() {
            return eprintln!("skipped: MD5 in lanes, because the processor has no AVX2");
        }
        let blocks: [[Block; 2]; 2 * LANES] = from_fn(|stream| [from_fn(|at| (at * (stream + 1)) as u8); 2]);
        let (states, blocks) = ([[7; 4]; 2 * LANES], blocks.each_ref().map(|blocks| &blocks[..]));
        let alone = |stream: usize| crate::scalar::compress([states[stream]], [blocks[stream]])[0];
        assert_eq!(crate::scalar::compress([states[0]; 2], [blocks[0], blocks[1]]), from_fn(alone));
        // SAFETY: the processor has AVX2.
        assert_eq!(unsafe { compress_with::<false, 2, _>(states, blocks) }, from_fn(alone));
    }
}
