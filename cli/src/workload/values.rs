//! Keys and values of `bench`. The values are incompressible, different for each key, verifiable, and cheap to create.

use bytes::Bytes;

use super::mix;

/// Number of offsets at which a value can start in the pool of [`Values`].
const OFFSETS: usize = 1 << 20;

/// Length of the stamp at the start of each value: the number of the key and the length of the value.
const STAMP_BYTES: usize = 16;

/// Prefix of all keys of `bench`. A user may have a bucket `bench`, also with numbers as names.
pub const KEY_PREFIX: &[u8] = b"bench/kvadmin-";

/// End of all keys with [`KEY_PREFIX`], exclusive: in ASCII, `.` follows `-`.
pub const KEYS_END: &[u8] = b"bench/kvadmin.";

/// Maximum number of keys, because a key contains its number as ten digits.
pub const KEYS_MAX: u64 = 10_000_000_000;

/// Returns the key with this number.
pub fn key(number: u64) -> Bytes {
    Bytes::from(format!("bench/kvadmin-{number:010}"))
}

/// Returns the number of a key that [`key`] created; `None` for other keys.
pub fn number(key: &[u8]) -> Option<u64> {
    let digits = key.strip_prefix(KEY_PREFIX).filter(|digits| digits.len() == 10)?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Creates values: slices of one random pool. The start of a slice depends on the key; the stamp replaces its
/// first bytes.
pub struct Values {
    pool: Vec<u8>,
    size: ValueSize,
}

impl Values {
    /// Prepares values of these lengths.
    pub fn new(size: ValueSize) -> Self {
        let words = (OFFSETS + size.max() as usize).div_ceil(8) as u64;
        Self { pool: (0..words).flat_map(|word| mix(word).to_le_bytes()).collect(), size }
    }

    /// Returns the value that an operation writes for a key. The operation determines only the length.
    pub fn of(&self, number: u64, operation: u64) -> Bytes {
        // Mixed twice: `mix(operation)` may already have chosen the key, and the length must not depend on
        // the key.
        let value_bytes = self.size.choose(mix(mix(operation))) as usize;
        let start = (mix(!number) % OFFSETS as u64) as usize;
        // The slice is always within the pool: the pool is as long as the largest start plus the length.
        let slice = self.pool.get(start..start + value_bytes).unwrap_or_default();
        let mut value = slice.to_vec();
        for (byte, stamp) in value.iter_mut().zip(stamp(number, value_bytes)) {
            *byte = stamp;
        }
        value.into()
    }
}

/// Returns true if `bench` wrote this value under this key. The stamp contains the number and the length.
pub fn is_of(value: &[u8], number: u64) -> bool {
    value.iter().zip(stamp(number, value.len())).all(|(byte, stamp)| *byte == stamp)
}

fn stamp(number: u64, value_bytes: usize) -> [u8; STAMP_BYTES] {
    let stamp = u128::from(number) | u128::from(value_bytes as u64) << 64;
    stamp.to_le_bytes()
}

/// Length of the written values in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueSize {
    /// All values have this length.
    Fixed(u32),
    /// Each length from `min` to `max` is equally frequent. Invariant: `min <= max`.
    Uniform {
        /// Minimum length.
        min: u32,
        /// Maximum length.
        max: u32,
    },
}

impl ValueSize {
    /// Returns the minimum length.
    pub fn min(self) -> u32 {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::Uniform { min, .. } => min,
        }
    }

    /// Returns the maximum length.
    pub fn max(self) -> u32 {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::Uniform { max, .. } => max,
        }
    }

    /// Chooses a length by a random number.
    pub fn choose(self, draw: u64) -> u32 {
        let lengths = u64::from(self.max().saturating_sub(self.min())) + 1;
        self.min() + (draw % lengths) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::mix;
    use super::*;

    #[test]
    fn a_value_belongs_to_its_key_and_has_its_length() {
        for value_bytes in [0, 1, 7, 8, 15, 16, 17, 4096] {
            let size = ValueSize::Fixed(value_bytes);
            let value = Values::new(size).of(258, 0);
            assert_eq!(value.len(), value_bytes as usize);
            assert!(is_of(&value, 258));
            if value_bytes >= 1 {
                assert!(!is_of(&value, 259));
            }
            // A shorter value does not contain the whole stamp.
            if value.len() > STAMP_BYTES {
                assert!(!is_of(&value[1..], 258));
                assert!(!is_of(&value[..value.len() - 1], 258));
            }
            assert_eq!(value, Values::new(size).of(258, 1), "the same at each run");
        }
    }

    #[test]
    fn values_differ_and_do_not_compress() {
        let values = Values::new(ValueSize::Fixed(4096));
        let (one, other) = (values.of(1, 0), values.of(2, 0));
        let same = one.iter().zip(&other[..]).skip(STAMP_BYTES).filter(|(a, b)| a == b).count();
        // Of 4,096 random bytes, about 16 have the same value.
        assert!(same < 40, "{same} bytes alike");
        let mut counts = [0_u32; 256];
        one.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        assert!(counts.iter().all(|count| *count < 48), "bytes are spread evenly");
    }

    #[test]
    fn values_of_any_length_can_be_verified() {
        let values = Values::new(ValueSize::Uniform { min: 20, max: 300 });
        let written: Vec<Bytes> = (0..100).map(|operation| values.of(5, operation)).collect();
        assert!(written.iter().all(|value| (20..=300).contains(&value.len()) && is_of(value, 5)));
        assert!(written.iter().any(|value| value.len() < 100));
        assert!(written.iter().any(|value| value.len() > 200));
    }

    #[test]
    fn keys_have_ten_digits() {
        assert!(&key(KEYS_MAX - 1)[..] < KEYS_END);
        assert_eq!(key(0), "bench/kvadmin-0000000000");
        assert_eq!(key(KEYS_MAX - 1), "bench/kvadmin-9999999999");
        assert_eq!(number(&key(1234)), Some(1234));
        for other in
            ["bench/0000000012", "bench/kvadmin-12", "bench/kvadmin-+000000012", "bench/kvadmin-00000000120"]
        {
            assert_eq!(number(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn all_lengths_of_a_range_are_equally_frequent() {
        let size = ValueSize::Uniform { min: 10, max: 19 };
        let mut counts = [0_u32; 10];
        (0..10_000).for_each(|draw| counts[size.choose(mix(draw)) as usize - 10] += 1);
        assert!(counts.iter().all(|count| (800..1200).contains(count)), "{counts:?}");
        assert_eq!(ValueSize::Fixed(7).choose(mix(1)), 7);
        assert!(ValueSize::Uniform { min: 0, max: u32::MAX }.choose(u64::MAX) == u32::MAX);
    }
}
