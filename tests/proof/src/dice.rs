//! Reproducible random numbers, and values made from them.

use bytes::Bytes;

/// Argument `step` of [`Dice::bytes`] for incompressible bytes.
pub const INCOMPRESSIBLE: usize = 1;

/// Random number generator, with its state.
#[derive(Clone, Debug)]
pub struct Dice(pub u64);

/// Lengths of values in bytes. They lead to all ways of storage: in a table, in a segment together with other
/// values or alone, and in several chunks.
const LENGTHS: [usize; 16] =
    [0, 100, 100, 100, 100, 700, 1_500, 1_500, 1_500, 5_000, 5_000, 5_000, 5_000, 5_000, 70_000, 280_000];

impl Dice {
    /// Returns the next number.
    fn roll(&mut self) -> u64 {
        // Linear congruential generator. Its high bits are the most random ones.
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 33
    }

    /// Returns a number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound
    }

    /// Returns true with probability 1/`times`.
    pub fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns one of the items, of which there must be at least one.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    /// Returns a value. Half of the values are compressible.
    pub fn value(&mut self) -> Bytes {
        let length = LENGTHS[self.below(LENGTHS.len() as u64) as usize];
        let step = if self.once_in(2) { INCOMPRESSIBLE } else { 64 };
        self.bytes(length, step)
    }

    /// Returns `length` bytes. Each random byte is repeated `step` times, so a large step makes them
    /// compressible.
    pub fn bytes(&mut self, length: usize, step: usize) -> Bytes {
        let mut bytes = vec![0; length];
        // Without iterators, which are many times slower in a build without optimisation.
        let out = bytes.as_mut_slice();
        let mut at = 0;
        while at < length {
            let byte = self.roll() as u8;
            if step == INCOMPRESSIBLE {
                out[at] = byte;
            } else {
                out[at..length.min(at + step)].fill(byte);
            }
            at += step;
        }
        bytes.into()
    }
}

/// Returns the key with this number.
#[must_use]
pub fn key(number: u64) -> Bytes {
    // The keys have different lengths, and some are prefixes of others.
    format!("key{number}").into()
}
