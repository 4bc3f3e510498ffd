//! Values that contain their own number. Each value is different, and its number can be read from it.

use bytes::Bytes;

/// Number of a value.
pub type ValueId = u64;

/// Lengths of values in bytes. Values below 1 KiB are stored in tables, the others in segments; those above
/// 256 KiB in several chunks.
const LENGTHS: [usize; 8] = [16, 100, 1_023, 1_024, 3_000, 9_000, 40_000, 300_000];
/// Length of the longest values, which a node reads in parts while it sends them.
const LONGEST: usize = 1_300_000;

fn mix(id: ValueId) -> u64 {
    id.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Returns the length of the value with this number.
pub fn length(id: ValueId) -> usize {
    let mix = mix(id);
    // Only one value in 40 has the last of the lengths, and one in 300 the longest of all, because copying
    // long values takes most of a simulation's real time.
    let class = (mix >> 32) % 40;
    let last = LENGTHS.len() - 1;
    let at = if class == 39 { last } else { class as usize % last };
    let length = LENGTHS.get(at).copied().unwrap_or(16);
    if (mix >> 48).is_multiple_of(300) { LONGEST } else { length }
}

/// Returns the value with this number.
pub fn bytes(id: ValueId) -> Bytes {
    let length = length(id);
    let mut bytes = id.to_le_bytes().to_vec();
    // Not 0, because the shifts below would leave it at 0.
    let mut state = mix(id) | 1;
    while bytes.len() < length {
        // Every second value does not compress.
        if id.is_multiple_of(2) {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
        }
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes.into()
}

/// Returns the number of a value; `None` if the bytes are damaged.
pub fn id(value: &[u8]) -> Option<ValueId> {
    let id = ValueId::from_le_bytes(value.first_chunk::<8>().copied()?);
    (bytes(id) == value).then_some(id)
}
