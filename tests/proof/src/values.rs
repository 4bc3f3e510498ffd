//! Keys and values of the scripts.

use bytes::Bytes;
use kv_fixture::rng::TestRng;

/// Lengths of values in bytes. They lead to all ways of storage: in a table, in a segment together with other
/// values or alone, and in several chunks.
const LENGTHS: [usize; 16] =
    [0, 100, 100, 100, 100, 700, 1_500, 1_500, 1_500, 5_000, 5_000, 5_000, 5_000, 5_000, 70_000, 280_000];

/// Returns a value. Half of the values are compressible.
pub fn random_value(rng: &mut TestRng) -> Bytes {
    let length = rng.pick(&LENGTHS);
    let run = if rng.once_in(2) { 1 } else { 64 };
    rng.runs(length, run)
}

/// Returns the key with this number.
#[must_use]
pub fn key(number: u64) -> Bytes {
    // The keys have different lengths, and some are prefixes of others.
    format!("key{number}").into()
}
