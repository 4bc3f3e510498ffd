//! A Bloom filter over the user keys of a table.
//!
//! The numbers of bits and probes follow from the number of keys and the rate of false positives (Bloom
//! 1970). Enhanced double hashing computes the probes of a key from one 64-bit hash (Dillinger and Manolios
//! 2004). With plain double hashing, small filters would have twice as many false positives.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::format::Input;

/// Length of the header in bytes: number of probes u8, number of bits u64.
const HEADER_BYTES: usize = 9;
/// Highest number of probes that a reader accepts. The writer uses at most 20.
const PROBES_MAX: u8 = 30;
/// Smallest number of bits. Invariant: above [`PROBES_MAX`], as [`probe`] requires.
const BITS_MIN: u64 = 64;

/// Collects the hashes of the keys.
#[derive(Default)]
pub(super) struct FilterBuilder {
    hashes: Vec<u64>,
}

impl FilterBuilder {
    /// Adds a key. Call this once for each different key.
    pub(super) fn add(&mut self, key: &[u8]) {
        self.hashes.push(xxh3_64(key));
    }

    /// Returns the encoded filter for this rate of false positives.
    pub(super) fn build(&self, false_positive: f64) -> Vec<u8> {
        let keys = self.hashes.len().max(1) as f64;
        let rate = false_positive.clamp(1e-6, 0.5);
        let ln2 = std::f64::consts::LN_2;
        let bits = (keys * -rate.ln() / (ln2 * ln2)).ceil() as u64;
        let bits = bits.next_multiple_of(8).max(BITS_MIN);
        let probes = (-rate.log2()).round().clamp(1.0, f64::from(PROBES_MAX)) as u8;
        let mut out = vec![0; HEADER_BYTES];
        if let Some((first, rest)) = out.split_first_mut() {
            *first = probes;
            rest.copy_from_slice(&bits.to_le_bytes());
        }
        out.resize(HEADER_BYTES + (bits / 8) as usize, 0);
        let (_, map) = out.split_at_mut(HEADER_BYTES);
        for hash in &self.hashes {
            for bit in probe(*hash, probes, bits) {
                if let Some(byte) = map.get_mut((bit / 8) as usize) {
                    *byte |= 1 << (bit % 8);
                }
            }
        }
        out
    }
}

/// Returns an encoded filter that contains every key, for a partition with a gap. With a filter of only the
/// readable keys, a read of a lost key would skip the gap, and return an older version or none.
pub(super) fn containing_every_key() -> Vec<u8> {
    let probes = [1u8];
    let bits = BITS_MIN.to_le_bytes();
    let map = [0xff; (BITS_MIN / 8) as usize];
    [&probes[..], &bits, &map].concat()
}

/// A decoded filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter {
    probes: u8,
    bits: u64,
    map: Bytes,
}

impl Filter {
    pub(super) fn parse(content: Bytes) -> Option<Self> {
        let mut input = Input::new(&content);
        let (probes, bits) = (input.byte()?, input.u64_le()?);
        let map = content.slice(HEADER_BYTES..);
        let is_length_valid = bits >= BITS_MIN && bits.is_multiple_of(8) && bits / 8 == map.len() as u64;
        (is_length_valid && (1..=PROBES_MAX).contains(&probes)).then_some(Self { probes, bits, map })
    }

    /// Returns a filter that contains this key, and hardly any other.
    pub(crate) fn of_key(key: &[u8]) -> Option<Self> {
        let mut builder = FilterBuilder::default();
        builder.add(key);
        Self::parse(builder.build(0.0).into())
    }

    /// Encodes the filter.
    pub(super) fn encode(&self) -> Vec<u8> {
        [&[self.probes][..], &self.bits.to_le_bytes(), &self.map].concat()
    }

    /// Returns the memory that the filter uses, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.map.len()
    }

    /// Returns false only if the key is not in the table.
    pub(crate) fn may_contain(&self, key: &[u8]) -> bool {
        probe(xxh3_64(key), self.probes, self.bits)
            .all(|bit| self.map.get((bit / 8) as usize).is_some_and(|byte| byte & (1 << (bit % 8)) != 0))
    }
}

/// Returns the positions of a key's bits in a filter with `bits` bits. Requires `bits > probes`.
fn probe(hash: u64, probes: u8, bits: u64) -> impl Iterator<Item = u64> {
    // Maps a hash to a position below `bits`. A multiplication is faster than a remainder.
    let scale = |hash: u64| ((u128::from(hash) * u128::from(bits)) >> 64) as u64;
    let wrap = move |sum: u64| if sum >= bits { sum - bits } else { sum };
    let (mut position, mut step) = (scale(hash), scale(hash.rotate_left(32)));
    (1..=u64::from(probes)).map(move |n| {
        let bit = position;
        position = wrap(position + step);
        // Enhanced double hashing: the step itself grows with each probe.
        step = wrap(step + n);
        bit
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(keys: u64, rate: f64) -> Filter {
        let mut builder = FilterBuilder::default();
        (0..keys).for_each(|n| builder.add(format!("key{n}").as_bytes()));
        Filter::parse(builder.build(rate).into()).unwrap()
    }

    #[test]
    fn a_filter_passes_every_key_and_few_others() {
        for keys in [1, 10, 100, 5_000, 50_000] {
            for rate in [0.001, 0.01, 0.1] {
                let filter = filter(keys, rate);
                assert!((0..keys).all(|n| filter.may_contain(format!("key{n}").as_bytes())));
                let tried = 200_000;
                let passed = (0..tried).filter(|n| filter.may_contain(format!("no{n}").as_bytes())).count();
                let measured = passed as f64 / f64::from(tried);
                assert!(measured < rate * 1.5, "{keys} keys: {measured} for {rate}");
            }
        }
    }

    #[test]
    fn a_filter_containing_every_key_lets_every_key_through() {
        let filter = Filter::parse(containing_every_key().into()).unwrap();
        assert!((0..10_000).all(|n| filter.may_contain(format!("key{n}").as_bytes())));
    }

    #[test]
    fn a_filter_has_the_calculated_size() {
        let filter = filter(10_000, 0.01);
        assert_eq!((filter.bits.div_ceil(10_000), filter.probes), (10, 7));
    }

    #[test]
    fn damaged_filters_are_refused() {
        let good = FilterBuilder { hashes: vec![1, 2, 3] }.build(0.01);
        assert!(Filter::parse(good.clone().into()).is_some());
        for cut in 0..good.len() {
            assert!(Filter::parse(good[..cut].to_vec().into()).is_none());
        }
        for probes in [0, PROBES_MAX + 1, 255] {
            let mut bad = good.clone();
            bad[0] = probes;
            assert!(Filter::parse(bad.into()).is_none());
        }
        let mut bad = good;
        bad[1..9].copy_from_slice(&u64::MAX.to_le_bytes());
        assert!(Filter::parse(bad.into()).is_none());
    }
}
