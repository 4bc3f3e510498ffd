//! Layout of an object that is stored in parts, over several keys.
//!
//! ```text
//! <key>                                              header, 40 bytes, written last
//! <key> 00 "part" 00 <upload: 16 hex> 00 <number: 10 digits>     one part of the content each
//!
//! header, little endian (offset, length, field):
//!  0  8  magic "KVPARTS1"
//!  8  8  upload          random number, also in the keys of the parts, so that two uploads never mix
//! 16  8  total_bytes     length of the object
//! 24  4  part_bytes      length of each part except the last, which has the rest
//! 28  4  parts           number of parts
//! 32  4  content_crc     CRC-32 of the whole content
//! 36  4  header_crc      CRC-32 of the 36 bytes before
//! ```
//!
//! `kvadmin` stores files under their paths. A path cannot contain a NUL byte, so the key of a part is never
//! the key of a file.

/// First bytes of a header; the digit is the version of this layout.
const MAGIC: &[u8; 8] = b"KVPARTS1";

/// First bytes of a header of any version.
const RESERVED: &[u8] = b"KVPARTS";

/// Length of a header.
pub const HEADER_BYTES: usize = 40;

/// Separator between the key of an object and the number of the upload, in the key of a part.
const INFIX: &[u8] = b"\0part\0";

/// Number of bytes by which the key of a part is longer than the key of its object: `\0part\0`, upload, NUL,
/// number.
pub const PART_KEY_EXTRA_BYTES: usize = INFIX.len() + 16 + 1 + 10;

/// Header of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Number of the upload that wrote the parts.
    pub upload: u64,
    /// Layout of the content.
    pub plan: Plan,
    /// CRC-32 of the whole content.
    pub content_crc: u32,
}

/// Division of a content into parts. Invariant: `parts` is `total_bytes / part_bytes`, rounded up, and
/// `part_bytes > 0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Length of the content.
    pub total_bytes: u64,
    /// Length of each part except the last.
    pub part_bytes: u32,
    /// Number of parts.
    pub parts: u32,
}

/// Error for a value that begins like a header, but is not a valid header of this version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadHeader {
    /// Another version of this layout.
    Version(u8),
    /// The value is damaged: no version of this program writes such a header.
    Damaged(&'static str),
}

impl std::fmt::Display for BadHeader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Version(digit) => write!(
                f,
                "stored in parts in version {} of the layout, which this program does not know; use a newer one",
                char::from(*digit).escape_default()
            ),
            Self::Damaged(why) => write!(f, "begins like the header of a file in parts, but {why}"),
        }
    }
}

impl Plan {
    /// Returns the offset and the length of a part. The length is 0 for numbers after the last part.
    pub fn part(&self, number: u32) -> (u64, u32) {
        let part_bytes = u64::from(self.part_bytes);
        let offset = (u64::from(number) * part_bytes).min(self.total_bytes);
        let length = part_bytes.min(self.total_bytes - offset);
        // At most `part_bytes`, which is a u32.
        (offset, u32::try_from(length).unwrap_or(self.part_bytes))
    }
}

impl Header {
    /// Returns the header as the value of the object's key.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&self.upload.to_le_bytes());
        bytes.extend_from_slice(&self.plan.total_bytes.to_le_bytes());
        bytes.extend_from_slice(&self.plan.part_bytes.to_le_bytes());
        bytes.extend_from_slice(&self.plan.parts.to_le_bytes());
        bytes.extend_from_slice(&self.content_crc.to_le_bytes());
        let header_crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&header_crc.to_le_bytes());
        debug_assert_eq!(bytes.len(), HEADER_BYTES);
        bytes
    }

    /// Returns the header if the value is a valid one. Any other value is content.
    pub(crate) fn of(value: &[u8]) -> Option<Self> {
        Self::decode(value).ok().flatten()
    }

    /// Returns true if this revision of the header proves that it was written as an object, even if all parts are lost. Its
    /// batch then had a condition for each part before it, and the lower 16 bits of a revision count within a batch. One
    /// condition proves nothing: any conditional put has one.
    #[doc(hidden)]
    pub fn follows_its_checks(&self, revision: u64) -> bool {
        self.plan.parts > 1 && revision & 0xffff == u64::from(self.plan.parts)
    }

    /// Parses the value of an object's key. Returns `None` if the value is the content of the object itself.
    ///
    /// # Errors
    /// The value has the length and the first bytes of a header, but is not valid.
    pub fn decode(value: &[u8]) -> Result<Option<Self>, BadHeader> {
        if !value.starts_with(RESERVED) {
            return Ok(None);
        }
        // A value of another length is no header: a plain put has stored it, without this layout.
        let Ok(bytes) = <&[u8; HEADER_BYTES]>::try_from(value) else { return Ok(None) };
        let [covered @ .., _, _, _, _] = bytes;
        let header_crc = crc32fast::hash(covered);
        let mut fields = Fields(bytes);
        // The magic: `RESERVED`, then the version.
        match fields.take::<8>() {
            [.., version] if version != b'1' => return Err(BadHeader::Version(version)),
            _ => {}
        }
        let header = Self {
            upload: u64::from_le_bytes(fields.take()),
            plan: Plan {
                total_bytes: u64::from_le_bytes(fields.take()),
                part_bytes: u32::from_le_bytes(fields.take()),
                parts: u32::from_le_bytes(fields.take()),
            },
            content_crc: u32::from_le_bytes(fields.take()),
        };
        if u32::from_le_bytes(fields.take()) != header_crc {
            return Err(BadHeader::Damaged("its checksum is wrong"));
        }
        let plan = header.plan;
        if plan.part_bytes == 0
            || plan.total_bytes.div_ceil(u64::from(plan.part_bytes)) != u64::from(plan.parts)
        {
            return Err(BadHeader::Damaged("its lengths contradict each other"));
        }
        Ok(Some(header))
    }
}

/// Takes fields of fixed length from the front of a slice. The slice must contain all fields: a missing one is
/// read as zero.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        match self.0.split_first_chunk::<N>() {
            Some((field, rest)) => {
                self.0 = rest;
                *field
            }
            None => [0; N],
        }
    }
}

/// Returns the common prefix of the keys of all parts.
pub fn part_prefix(object_key: &[u8]) -> Vec<u8> {
    [object_key, INFIX].concat()
}

/// Returns the common prefix of the keys of all parts of an upload.
pub fn upload_prefix(object_key: &[u8], upload: u64) -> Vec<u8> {
    let mut prefix = part_prefix(object_key);
    prefix.extend_from_slice(format!("{upload:016x}\0").as_bytes());
    prefix
}

/// Returns the key of a part.
pub fn part_key(object_key: &[u8], upload: u64, number: u32) -> Vec<u8> {
    let mut key = upload_prefix(object_key, upload);
    key.extend_from_slice(format!("{number:010}").as_bytes());
    key
}

/// Returns the key of the object to which a part belongs; `None` if `key` is not the key of a part.
pub fn object_of_part(key: &[u8]) -> Option<&[u8]> {
    upload_of_part(key)?;
    key.get(..key.len() - PART_KEY_EXTRA_BYTES)
}

/// Returns the number of the upload to which a part belongs; `None` if `key` is not the key of a part.
pub fn upload_of_part(key: &[u8]) -> Option<u64> {
    let start = key.len().checked_sub(PART_KEY_EXTRA_BYTES)?;
    let tail = key.get(start..)?.strip_prefix(INFIX)?;
    let (upload, number) = tail.split_at_checked(16)?;
    let number = number.strip_prefix(b"\0")?;
    let hex = |digit: &u8| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    if !number.iter().all(u8::is_ascii_digit) || !upload.iter().all(hex) {
        return None;
    }
    u64::from_str_radix(std::str::from_utf8(upload).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        let plan = Plan { total_bytes: 70 << 20, part_bytes: 16 << 20, parts: 5 };
        Header { upload: 0x0123_4567_89ab_cdef, plan, content_crc: 0xdead_beef }
    }

    #[test]
    fn a_plan_covers_the_content_without_gap_or_overlap() {
        for total in [1, 9, 10, 11, 100, 1000, (16 << 20) + 1, 999 << 20] {
            for part_bytes in [1000, 64 << 20] {
                let parts = u64::div_ceil(total, part_bytes.into()) as u32;
                let plan = Plan { total_bytes: total, part_bytes, parts };
                let mut end = 0;
                for number in 0..plan.parts {
                    let (offset, length) = plan.part(number);
                    assert_eq!(offset, end);
                    assert!(length > 0 && length <= part_bytes);
                    end += u64::from(length);
                }
                assert_eq!(end, total);
                assert_eq!(plan.part(plan.parts), (total, 0));
            }
        }
    }

    #[test]
    fn a_header_survives_a_round_trip_and_every_changed_byte_is_noticed() {
        let bytes = header().encode();
        assert_eq!(bytes.len(), HEADER_BYTES);
        assert_eq!(Header::decode(&bytes), Ok(Some(header())));
        // The first seven bytes mark the value as a header: without them, it is content.
        for at in 7..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(Header::decode(&damaged).is_err(), "byte {at}");
        }
        assert_eq!(Header::decode(&bytes[..39]), Ok(None), "not 40 bytes, so it is content");
        assert_eq!(Header::decode(b"KVPARTS"), Ok(None));
    }

    #[test]
    fn the_header_on_disk_stays_as_it_is() {
        let bytes = header().encode();
        assert_eq!(&bytes[..8], b"KVPARTS1");
        assert_eq!(&bytes[8..16], &[0xef, 0xcd, 0xab, 0x89, 0x67, 0x45, 0x23, 0x01]);
        assert_eq!(&bytes[16..36], b"\0\0\x60\x04\0\0\0\0\0\0\0\x01\x05\0\0\0\xef\xbe\xad\xde");
    }

    #[test]
    fn other_values_are_content_and_other_versions_are_errors() {
        assert_eq!(Header::decode(b""), Ok(None));
        assert_eq!(Header::decode(b"KVPART"), Ok(None));
        assert_eq!(Header::decode(&[7; HEADER_BYTES]), Ok(None));
        let mut newer = header().encode();
        newer[7] = b'2';
        assert_eq!(Header::decode(&newer), Err(BadHeader::Version(b'2')));
    }

    #[test]
    fn part_keys_are_distinguished_from_others() {
        let key = part_key(b"dir/a", 0xabc, 7);
        assert_eq!(key, b"dir/a\0part\x000000000000000abc\x000000000007".to_vec());
        assert_eq!(key.len(), b"dir/a".len() + PART_KEY_EXTRA_BYTES);
        assert!(key.starts_with(&part_prefix(b"dir/a")));
        assert_eq!(upload_of_part(&key), Some(0xabc));
        assert_eq!(upload_of_part(&part_key(b"", u64::MAX, u32::MAX)), Some(u64::MAX));
        assert_eq!(upload_of_part(b"dir/a"), None);
        assert_eq!(upload_of_part(b"dir/a\0part\x000000000000000ABC\x000000000007"), None);
        assert_eq!(upload_of_part(b"dir/a\0part\x000000000000000abc\x00000000000x"), None);
        assert_eq!(upload_of_part(&key[..key.len() - 1]), None);
    }
}
