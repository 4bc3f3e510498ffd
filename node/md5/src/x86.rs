//! The compression function of RFC 1321 for eight states, in registers of 256 bits.
#![expect(unsafe_code, reason = "uses instructions that not all processors have")]

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_loadu_si256, _mm256_or_si256 as or,
    _mm256_permute2x128_si256, _mm256_set1_epi32 as in_all_lanes, _mm256_slli_epi32, _mm256_srli_epi32,
    _mm256_unpackhi_epi32, _mm256_unpackhi_epi64, _mm256_unpacklo_epi32, _mm256_unpacklo_epi64,
    _mm256_xor_si256 as xor,
};
use std::mem::transmute;

use crate::Block;

pub(crate) const LANES: usize = 8;

/// The four words of the states, each for all lanes.
pub(crate) type LaneStates = [[u32; LANES]; 4];

/// The constant of each step: `floor(2^32 * abs(sin(step + 1)))`.
const SINES: [[u32; 4]; 16] = [
    [0xd76a_a478, 0xe8c7_b756, 0x2420_70db, 0xc1bd_ceee],
    [0xf57c_0faf, 0x4787_c62a, 0xa830_4613, 0xfd46_9501],
    [0x6980_98d8, 0x8b44_f7af, 0xffff_5bb1, 0x895c_d7be],
    [0x6b90_1122, 0xfd98_7193, 0xa679_438e, 0x49b4_0821],
    [0xf61e_2562, 0xc040_b340, 0x265e_5a51, 0xe9b6_c7aa],
    [0xd62f_105d, 0x0244_1453, 0xd8a1_e681, 0xe7d3_fbc8],
    [0x21e1_cde6, 0xc337_07d6, 0xf4d5_0d87, 0x455a_14ed],
    [0xa9e3_e905, 0xfcef_a3f8, 0x676f_02d9, 0x8d2a_4c8a],
    [0xfffa_3942, 0x8771_f681, 0x6d9d_6122, 0xfde5_380c],
    [0xa4be_ea44, 0x4bde_cfa9, 0xf6bb_4b60, 0xbebf_bc70],
    [0x289b_7ec6, 0xeaa1_27fa, 0xd4ef_3085, 0x0488_1d05],
    [0xd9d4_d039, 0xe6db_99e5, 0x1fa2_7cf8, 0xc4ac_5665],
    [0xf429_2244, 0x432a_ff97, 0xab94_23a7, 0xfc93_a039],
    [0x655b_59c3, 0x8f0c_cc92, 0xffef_f47d, 0x8584_5dd1],
    [0x6fa8_7e4f, 0xfe2c_e6e0, 0xa301_4314, 0x4e08_11a1],
    [0xf753_7e82, 0xbd3a_f235, 0x2ad7_d2bb, 0xeb86_d391],
];

pub(crate) fn has_lanes() -> bool {
    is_x86_feature_detected!("avx2")
}

/// Hashes the blocks of each lane, which must have equal numbers.
///
/// # Panics
/// Unless [`has_lanes`].
pub(crate) fn compress_lanes(states: LaneStates, blocks: [&[Block]; LANES]) -> LaneStates {
    assert!(has_lanes());
    if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512vl") {
        // SAFETY: the processor has these instructions.
        unsafe { with_avx512(states, blocks) }
    } else {
        // SAFETY: as above.
        unsafe { with_avx2(states, blocks) }
    }
}

/// Defines the function for an instruction set. The steps are spelt out, because each rotation must be a constant.
macro_rules! compression {
    ($name:ident, $features:literal) => {
        #[target_feature(enable = $features)]
        fn $name(states: LaneStates, blocks: [&[Block]; LANES]) -> LaneStates {
            // SAFETY: any 32 bytes are a register, and eight words.
            let mut states = unsafe { transmute::<LaneStates, [__m256i; 4]>(states) };
            // The compiler would add a visible constant last, where the next step waits for it.
            let sines = std::hint::black_box(&SINES);
            let ones = in_all_lanes(-1);
            for number in 0..blocks[0].len() {
                let halves = [words_of(&blocks, number, 0), words_of(&blocks, number, 1)];
                let words = halves.as_flattened();
                let [mut a, mut b, mut c, mut d] = states;
                compression!(@round words sines (a b c d) [0 1 2 3] [7 12 17 22] (1 0) xor(d, and(b, xor(c, d))));
                compression!(@round words sines (a b c d) [4 5 6 7] [5 9 14 20] (5 1) xor(c, and(d, xor(b, c))));
                compression!(@round words sines (a b c d) [8 9 10 11] [4 11 16 23] (3 5) xor(b, xor(c, d)));
                compression!(@round words sines (a b c d) [12 13 14 15] [6 10 15 21] (7 0) xor(c, or(b, xor(d, ones))));
                states = [add(states[0], a), add(states[1], b), add(states[2], c), add(states[3], d)];
            }
            // SAFETY: as above.
            unsafe { transmute::<[__m256i; 4], LaneStates>(states) }
        }
    };
    (@round $words:ident $sines:ident $state:tt [$($group:literal)+] $rotations:tt $order:tt $mix:expr) => {
        $(compression!(@steps $words $sines $state $group [0 1 2 3] $rotations $order $mix);)+
    };
    (
        @steps $words:ident $sines:ident ($a:ident $b:ident $c:ident $d:ident) $group:literal [$($at:literal)+]
        [$($rotation:literal)+] ($stride:literal $first:literal) $mix:expr
    ) => {$(
        let word = $words[const { ($stride * (4 * $group + $at) + $first) % 16 }];
        let known = add($a, add(word, in_all_lanes($sines[$group][$at].cast_signed())));
        let sum = add(known, $mix);
        let rotated = or(_mm256_slli_epi32::<$rotation>(sum), _mm256_srli_epi32::<{ 32 - $rotation }>(sum));
        ($a, $b, $c, $d) = ($d, add($b, rotated), $b, $c);
    )+};
}

compression!(with_avx2, "avx2");
// The compiler then uses one instruction for each rotation, and one for each mix.
compression!(with_avx512, "avx2,avx512f,avx512vl");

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

    /// On a processor with AVX-512, no other test runs the function for AVX2.
    #[test]
    fn both_instruction_sets_give_the_same_states() {
        if !has_lanes() {
            return eprintln!("skipped: MD5 in lanes, because the processor has no AVX2");
        }
        let blocks: [[Block; 2]; LANES] =
            std::array::from_fn(|lane| [std::array::from_fn(|at| (at * (lane + 1)) as u8); 2]);
        let blocks = blocks.each_ref().map(|blocks| &blocks[..]);
        // SAFETY: the processor has AVX2.
        assert_eq!(unsafe { with_avx2([[7; LANES]; 4], blocks) }, compress_lanes([[7; LANES]; 4], blocks));
    }
}
