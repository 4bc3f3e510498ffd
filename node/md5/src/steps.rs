//! The 64 steps of the compression function of RFC 1321.

/// The constant of each step: `floor(2^32 * abs(sin(step + 1)))`.
pub(crate) const SINES: [u32; 64] = [
    0xd76a_a478,
    0xe8c7_b756,
    0x2420_70db,
    0xc1bd_ceee,
    0xf57c_0faf,
    0x4787_c62a,
    0xa830_4613,
    0xfd46_9501,
    0x6980_98d8,
    0x8b44_f7af,
    0xffff_5bb1,
    0x895c_d7be,
    0x6b90_1122,
    0xfd98_7193,
    0xa679_438e,
    0x49b4_0821,
    0xf61e_2562,
    0xc040_b340,
    0x265e_5a51,
    0xe9b6_c7aa,
    0xd62f_105d,
    0x0244_1453,
    0xd8a1_e681,
    0xe7d3_fbc8,
    0x21e1_cde6,
    0xc337_07d6,
    0xf4d5_0d87,
    0x455a_14ed,
    0xa9e3_e905,
    0xfcef_a3f8,
    0x676f_02d9,
    0x8d2a_4c8a,
    0xfffa_3942,
    0x8771_f681,
    0x6d9d_6122,
    0xfde5_380c,
    0xa4be_ea44,
    0x4bde_cfa9,
    0xf6bb_4b60,
    0xbebf_bc70,
    0x289b_7ec6,
    0xeaa1_27fa,
    0xd4ef_3085,
    0x0488_1d05,
    0xd9d4_d039,
    0xe6db_99e5,
    0x1fa2_7cf8,
    0xc4ac_5665,
    0xf429_2244,
    0x432a_ff97,
    0xab94_23a7,
    0xfc93_a039,
    0x655b_59c3,
    0x8f0c_cc92,
    0xffef_f47d,
    0x8584_5dd1,
    0x6fa8_7e4f,
    0xfe2c_e6e0,
    0xa301_4314,
    0x4e08_11a1,
    0xf753_7e82,
    0xbd3a_f235,
    0x2ad7_d2bb,
    0xeb86_d391,
];

/// Constants of one step.
pub(crate) struct Md5Step {
    pub number: usize,
    /// Selects the function that mixes three words of the state.
    pub round: usize,
    /// Number of the word of the block that the step adds.
    pub word: usize,
    /// Rotation to the left, in bits.
    pub rotation: i32,
}

impl Md5Step {
    pub(crate) const fn new(number: usize) -> Self {
        let round = number / 16;
        let (word, [first, second, third, fourth]) = match round {
            0 => (number, [7, 12, 17, 22]),
            1 => (5 * number + 1, [5, 9, 14, 20]),
            2 => (3 * number + 5, [4, 11, 16, 23]),
            _ => (7 * number, [6, 10, 15, 21]),
        };
        let rotation = match number % 4 {
            0 => first,
            1 => second,
            2 => third,
            _ => fourth,
        };
        Self { number, round, word: word % 16, rotation }
    }
}

/// Repeats a block for each step, with an [`Md5Step`] as a constant of this name. Instructions need constant rotations.
macro_rules! for_each_step {
    ($step:ident => $body:block) => {
        for_each_step!(@fours $step $body [0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15])
    };
    (@fours $step:ident $body:block [$($four:literal)+]) => {
        $(for_each_step!(@steps $step $body $four [0 1 2 3]);)+
    };
    (@steps $step:ident $body:block $four:literal [$($at:literal)+]) => {$({
        const $step: $crate::steps::Md5Step = $crate::steps::Md5Step::new(4 * $four + $at);
        $body
    })+};
}
pub(crate) use for_each_step;
