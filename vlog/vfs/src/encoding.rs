//! Encodings of all file formats, and a random generator for hashes and simulations.
//!
//! - Frames with a checksum: `[payload length u32][crc32 u32 of the length's bytes and the payload][payload]`.
//! - Varints (LEB128): integers with seven bits a byte, least significant first.

/// Length of the frame header, in bytes. The payload follows it.
pub const HEADER: usize = 8;

/// Reason why a frame is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The bytes end before the frame does.
    #[error("frame is cut short")]
    CutShort,
    /// The length is over the caller's limit.
    #[error("frame of {len} bytes is over the limit")]
    TooLong {
        /// Length that the frame claims.
        len: u32,
    },
    /// The checksum does not match.
    #[error("checksum of the frame does not match")]
    BadCrc,
}

/// Appends a frame around `payload`.
///
/// # Panics
/// If the payload is 4 GiB or longer: its length would not fit.
pub fn encode(payload: &[u8], out: &mut Vec<u8>) {
    assert!(payload.len() <= u32::MAX as usize, "a frame holds less than 4 GiB");
    let len = (payload.len() as u32).to_le_bytes();
    out.extend_from_slice(&len);
    out.extend_from_slice(&crc(len, payload).to_le_bytes());
    out.extend_from_slice(payload);
}

/// Decodes a frame with a payload of at most `max_len` bytes. Returns the payload and the bytes after the
/// frame.
///
/// # Errors
/// See [`FrameError`]. The length is checked first (`TooLong`), so that a damaged length does not look like a
/// torn end (`CutShort`).
pub fn decode(bytes: &[u8], max_len: u32) -> Result<(&[u8], &[u8]), FrameError> {
    let (len, rest) = bytes.split_first_chunk::<4>().ok_or(FrameError::CutShort)?;
    let (expected, rest) = rest.split_first_chunk::<4>().ok_or(FrameError::CutShort)?;
    let payload_len = u32::from_le_bytes(*len);
    if payload_len > max_len {
        return Err(FrameError::TooLong { len: payload_len });
    }
    let (payload, rest) = rest.split_at_checked(payload_len as usize).ok_or(FrameError::CutShort)?;
    if crc(*len, payload) != u32::from_le_bytes(*expected) {
        return Err(FrameError::BadCrc);
    }
    Ok((payload, rest))
}

/// Returns the checksum of length and payload. It covers the length, so that zeroes are no valid frame: the
/// checksum of a zero length is not zero.
fn crc(len: [u8; 4], payload: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&len);
    crc.update(payload);
    crc.finalize()
}

/// Maximum length of a varint, in bytes.
pub const MAX_BYTES: usize = 10;

/// Appends the varint encoding of `v`.
pub fn put(buf: &mut Vec<u8>, mut v: u64) {
    while v >= 0x80 {
        buf.push(v as u8 | 0x80);
        v >>= 7;
    }
    buf.push(v as u8);
}

/// Decodes the varint at the start of `bytes`. Returns it and the bytes after it. `None` if the encoding is
/// cut short, is longer than necessary, or does not fit into 64 bits.
#[must_use]
#[inline]
pub fn get(bytes: &[u8]) -> Option<(u64, &[u8])> {
    // Fast path: most integers have one or two bytes.
    match bytes {
        [byte, rest @ ..] if *byte < 0x80 => Some((u64::from(*byte), rest)),
        [low, high @ 1..0x80, rest @ ..] => Some((u64::from(*low & 0x7f) | u64::from(*high) << 7, rest)),
        _ => get_long(bytes),
    }
}

fn get_long(bytes: &[u8]) -> Option<(u64, &[u8])> {
    match bytes.first_chunk().map(|word| u64::from_le_bytes(*word)) {
        // The last byte of the integer is the first one without the high bit.
        Some(word) if !word & HIGH_BITS != 0 => {
            let without_high_bit = !word & HIGH_BITS;
            let len = without_high_bit.trailing_zeros() as usize / 8 + 1;
            let last = word >> (8 * (len - 1)) & 0xff;
            let overlong = len > 1 && last == 0;
            let (_, rest) = bytes.split_at_checked(len)?;
            (!overlong).then(|| {
                let without_rest = word & (u64::MAX >> (64 - 8 * len));
                (joined(without_rest), rest)
            })
        }
        _ => get_bytewise(bytes),
    }
}

/// The high bits of eight bytes.
const HIGH_BITS: u64 = 0x8080_8080_8080_8080;

/// Joins the low seven bits of each of eight bytes to one number. First joins pairs of bytes, then pairs of
/// the results, then the two halves.
fn joined(word: u64) -> u64 {
    let pairs = word & 0x007f_007f_007f_007f | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let fours = pairs & 0x0000_3fff_0000_3fff | (pairs & 0x3fff_0000_3fff_0000) >> 2;
    fours & 0x0fff_ffff | (fours & 0x0fff_ffff_0000_0000) >> 4
}

/// Decodes numbers of more than eight bytes, or close to the end of the input.
fn get_bytewise(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut v = 0u64;
    for (n, byte) in bytes.iter().take(MAX_BYTES).enumerate() {
        let bits = u64::from(byte & 0x7f);
        // Nine bytes have 63 bits, so the tenth one can have only one more.
        if n == MAX_BYTES - 1 && bits > 1 {
            return None;
        }
        v |= bits << (7 * n);
        if byte & 0x80 == 0 {
            let overlong = n > 0 && *byte == 0;
            return (!overlong).then(|| (v, bytes.get(n + 1..).unwrap_or_default()));
        }
    }
    None
}

/// Returns the number of bytes that [`put`] appends for `v`.
#[must_use]
pub fn len(v: u64) -> usize {
    (64 - (v | 1).leading_zeros()).div_ceil(7) as usize
}

/// Appends `now - before` with its sign in the lowest bit (zigzag), so that similar numbers need few bytes.
pub fn put_difference(buf: &mut Vec<u8>, before: u64, now: u64) {
    let difference = now.wrapping_sub(before).cast_signed();
    put(buf, ((difference << 1) ^ (difference >> 63)).cast_unsigned());
}

/// Reads what [`put_difference`] has appended. Returns `now`, and the remaining bytes.
#[must_use]
pub fn get_difference(bytes: &[u8], before: u64) -> Option<(u64, &[u8])> {
    let (zigzag, rest) = get(bytes)?;
    Some((before.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg()), rest))
}

/// Appends the length of `bytes`, then the bytes.
pub fn put_bytes(buf: &mut Vec<u8>, bytes: &[u8]) {
    put(buf, bytes.len() as u64);
    buf.extend_from_slice(bytes);
}

/// Decodes what [`put_bytes`] wrote. Returns it and the bytes after it.
#[must_use]
pub fn get_bytes(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = get(bytes)?;
    rest.split_at_checked(usize::try_from(len).ok()?)
}

/// Advances the state of a random generator, and returns its next number. The numbers depend only on the first state
/// (`SplitMix64`: Steele, Lea and Flood, "Fast splittable pseudorandom number generators", 2014).
pub(crate) fn split_mix64(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let z = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_frame_round_trips_and_any_damage_is_noticed() {
        for payload in [&b""[..], b"x", b"hello world"] {
            let mut bytes = Vec::new();
            encode(payload, &mut bytes);
            bytes.extend_from_slice(b"rest");
            assert_eq!(decode(&bytes, 100), Ok((payload, &b"rest"[..])));
            let frame = HEADER + payload.len();
            for bit in 0..frame * 8 {
                let mut flipped = bytes.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(decode(&flipped, 100).is_err());
            }
            for cut in 0..frame {
                assert_eq!(decode(&bytes[..cut], 100), Err(FrameError::CutShort));
            }
        }
        assert_eq!(decode(&[0; 64], 100), Err(FrameError::BadCrc));
        assert_eq!(decode(&[0xff; 64], 100), Err(FrameError::TooLong { len: u32::MAX }));
    }

    proptest! {
        #[test]
        fn integers_round_trip(v: u64, rest: Vec<u8>) {
            let mut buf = Vec::new();
            put(&mut buf, v);
            prop_assert_eq!(buf.len(), len(v));
            buf.extend_from_slice(&rest);
            prop_assert_eq!(get(&buf), Some((v, &rest[..])));
        }

        #[test]
        fn integers_of_every_length_round_trip(bits in 0u32..=64, v: u64, rest: Vec<u8>) {
            let v = v.checked_shr(64 - bits).unwrap_or(0);
            let mut buf = Vec::new();
            put(&mut buf, v);
            let len = buf.len();
            buf.extend_from_slice(&rest);
            prop_assert_eq!(get(&buf), Some((v, &rest[..])));
            prop_assert_eq!(get(&buf), get_bytewise(&buf));
            prop_assert_eq!(get(&buf[..len - 1]), None);
        }

        #[test]
        fn random_bytes_are_decoded_only_if_put_could_have_written_them(bytes: Vec<u8>) {
            if let Some((v, rest)) = get(&bytes) {
                let mut again = Vec::new();
                put(&mut again, v);
                prop_assert_eq!(&bytes[..bytes.len() - rest.len()], &again[..]);
            }
            prop_assert_eq!(get(&bytes), get_bytewise(&bytes));
            let _ = get_bytes(&bytes);
        }
    }

    #[test]
    fn refuses_what_is_cut_short_overlong_or_too_large() {
        assert_eq!(get(&[]), None);
        assert_eq!(get(&[0x80]), None, "cut short");
        assert_eq!(get(&[0x80, 0]), None, "0, encoded with two bytes");
        assert_eq!(get(&[0xff; 11]), None, "longer than any 64-bit number");
        assert_eq!(get(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2]), None);
        assert_eq!(get_bytes(&[5, 1, 2]), None);
    }

    #[test]
    fn random_numbers_are_those_of_splitmix64() {
        let mut state = 0;
        let numbers = [split_mix64(&mut state), split_mix64(&mut state)];
        assert_eq!(numbers, [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
    }
}
