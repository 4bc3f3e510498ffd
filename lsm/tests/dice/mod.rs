//! Deterministic random numbers, and keys and values made from them.
#![expect(clippy::indexing_slicing, reason = "tests may panic")]

use bytes::Bytes;

/// Returns bytes that cannot be compressed.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut dice = Dice(seed);
    (0..length).map(|_| dice.byte()).collect()
}

/// Linear congruential generator, with its state. Its high bits are the most random ones.
pub struct Dice(pub u64);

impl Dice {
    pub fn new(seed: u64) -> Self {
        // Mixes the seed and skips four numbers, because the first numbers of similar seeds are similar.
        let mut dice = Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x1234_5678);
        for _ in 0..4 {
            dice.below(2);
        }
        dice
    }

    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        (self.roll() >> 33) % bound
    }

    pub fn byte(&mut self) -> u8 {
        (self.roll() >> 56) as u8
    }

    pub fn bytes(&mut self, length: usize) -> Bytes {
        (0..length).map(|_| self.below(256) as u8).collect()
    }

    /// Returns random bytes, with one of these lengths.
    pub fn value_of(&mut self, lengths: &[usize]) -> Bytes {
        let length = lengths[self.below(lengths.len() as u64) as usize];
        self.bytes(length)
    }

    /// Returns true once in `times` calls on average.
    pub fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns one of 60 keys. Some are a prefix of others.
    pub fn key(&mut self) -> Bytes {
        match self.below(60) {
            0 => Bytes::from_static(b"\0"),
            1 => Bytes::from_static(b"\xff\xff"),
            number => format!("key{number}").into(),
        }
    }

    /// Returns a value of random length, which decides whether it is stored inline, separately or in chunks.
    /// Half of the values can be compressed.
    pub fn value(&mut self) -> Bytes {
        let lengths = [0, 10, 10, 100, 100, 700, 700, 1_500, 1_500, 5_000, 30_000, 280_000];
        // The two longest lengths are rare.
        let choices = if self.once_in(8) { 12 } else { 10 };
        let length = lengths[self.below(choices) as usize];
        let repeats = if self.once_in(2) { 1 } else { 64 };
        let mut bytes = Vec::with_capacity(length + repeats);
        while bytes.len() < length {
            let byte = self.below(256) as u8;
            bytes.extend(std::iter::repeat_n(byte, repeats));
        }
        bytes.truncate(length);
        bytes.into()
    }
}
