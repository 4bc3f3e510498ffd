//! Values of any length: the keys of their parts, and the list that joins the parts into one value.
//!
//! ```text
//! upload   each part is an ordinary put of a reserved key, which expires
//! join     a put of the key itself, with the codec `Parts`. Its stored bytes name the parts, in order
//! ```
//! A list has names, never pointers, because pointers differ between replicas. `docs/dev/format/objects.md` has the bytes.

use kv_vfs::varint;

use crate::entry::index_of;

/// Beginning of the keys of all uploads.
pub const PART_PREFIX: &[u8] = b"\0kv/part/";
/// First key after those with [`PART_PREFIX`].
pub const PART_PREFIX_END: &[u8] = b"\0kv/part0";
/// Maximum number of parts of a value.
pub const PARTS_MAX: u32 = 1 << 17;

const ID_BYTES: usize = 24;
/// Added to the source byte of a list that stores the number of each part.
const NUMBERED: u8 = 2;

/// Key of a part: [`PART_PREFIX`], the upload, and the number of the part (big-endian).
pub type PartKey = [u8; PART_PREFIX.len() + ID_BYTES + size_of::<u32>()];

/// Identity of an upload: the parts of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UploadId(pub [u8; ID_BYTES]);

impl UploadId {
    /// Returns the key of a part. The numbers begin at 0.
    #[must_use]
    pub fn part_key(&self, number: u32) -> PartKey {
        let mut key = [0; size_of::<PartKey>()];
        let bytes = PART_PREFIX.iter().copied().chain(self.0).chain(number.to_be_bytes());
        key.iter_mut().zip(bytes).for_each(|(place, byte)| *place = byte);
        key
    }

    /// Returns the upload and the number in the key of a part; `None` for other keys.
    #[inline]
    #[must_use]
    pub fn of_key(key: &[u8]) -> Option<(Self, u32)> {
        let (id, number) = <&PartKey>::try_from(key).ok()?.strip_prefix(PART_PREFIX)?.split_first_chunk()?;
        Some((Self(*id), u32::from_be_bytes(number.try_into().ok()?)))
    }
}

/// Source of the parts of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartSource {
    /// Each part is the newest version of its key. The join deletes these keys.
    Upload,
    /// The newest version of the joined key has this sequence number, and the same parts. If the entry names a version of
    /// the object for the join, the put of that version has this sequence number.
    Version(u64),
}

/// Name of one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartName {
    /// Number in the key of the part.
    #[doc(hidden)]
    pub number: u32,
    /// Sequence number of the put that stored the part.
    pub seq: u64,
    /// Uncompressed length in bytes.
    pub bytes: u32,
}

/// Names of the parts of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartList {
    /// Source of the parts.
    pub source: PartSource,
    /// Upload whose keys the parts have.
    pub upload: UploadId,
    /// The parts in order: 1 to [`PARTS_MAX`]. Their numbers ascend strictly, and are below `u32::MAX`.
    pub parts: Vec<PartName>,
}

impl PartList {
    /// Returns the length of the whole value in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> u64 {
        self.parts.iter().map(|part| u64::from(part.bytes)).sum()
    }

    /// Returns the key and the name of each part.
    pub fn keys(&self) -> impl Iterator<Item = (PartKey, PartName)> {
        self.parts.iter().map(|part| (self.upload.part_key(part.number), *part))
    }

    /// Returns true unless the parts have the numbers 0, 1, 2 and so on. Only such a list stores the numbers.
    #[doc(hidden)]
    #[must_use]
    pub fn is_numbered(&self) -> bool {
        (0..).zip(&self.parts).any(|(position, part)| part.number != position)
    }

    /// Encodes the list.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(40 + 3 * self.parts.len());
        let numbered = if self.is_numbered() { NUMBERED } else { 0 };
        match self.source {
            PartSource::Upload => out.push(numbered),
            PartSource::Version(seq) => {
                out.push(1 + numbered);
                varint::put(&mut out, seq);
            }
        }
        out.extend_from_slice(&self.upload.0);
        varint::put(&mut out, self.parts.len() as u64);
        let (mut before, mut next_number) = (PartName { number: 0, seq: 0, bytes: 0 }, 0);
        for part in &self.parts {
            if numbered != 0 {
                // Numbers out of order wrap around, and make a list that cannot be decoded.
                varint::put(&mut out, u64::from(part.number).wrapping_sub(next_number));
                next_number = u64::from(part.number) + 1;
            }
            varint::put_difference(&mut out, index_of(before.seq), index_of(part.seq));
            varint::put(&mut out, part.seq & 0xffff);
            varint::put_difference(&mut out, before.bytes.into(), part.bytes.into());
            before = *part;
        }
        out
    }

    /// Decodes the result of [`PartList::encode`].
    ///
    /// # Errors
    /// These are other bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        Self::take(bytes).ok_or_else(|| "the list of parts cannot be decoded".into())
    }

    fn take(bytes: &[u8]) -> Option<Self> {
        let (first, rest) = bytes.split_first()?;
        let is_numbered = first & NUMBERED != 0;
        let (source, rest) = match first & !NUMBERED {
            0 => (PartSource::Upload, rest),
            1 => varint::get(rest).map(|(seq, rest)| (PartSource::Version(seq), rest))?,
            _ => return None,
        };
        let (upload, rest) = rest.split_first_chunk()?;
        let (count, mut rest) = varint::get(rest)?;
        // A part has at least three varints.
        if !(1..=u64::from(PARTS_MAX).min(rest.len() as u64 / 3)).contains(&count) {
            return None;
        }
        let mut parts = Vec::with_capacity(count as usize);
        let (mut before, mut next_number) = (PartName { number: 0, seq: 0, bytes: 0 }, 0u32);
        for _ in 0..count {
            let (skipped, index, op, bytes);
            (skipped, rest) = if is_numbered { varint::get(rest)? } else { (0, rest) };
            let number = next_number.checked_add(skipped.try_into().ok()?)?;
            next_number = number.checked_add(1)?;
            (index, rest) =
                varint::get_difference(rest, index_of(before.seq)).filter(|(index, _)| index >> 48 == 0)?;
            (op, rest) = varint::get(rest)?;
            (bytes, rest) = varint::get_difference(rest, before.bytes.into())?;
            before = PartName {
                number,
                seq: index << 16 | u64::from(u16::try_from(op).ok()?),
                bytes: bytes.try_into().ok()?,
            };
            parts.push(before);
        }
        let list = Self { source, upload: UploadId(*upload), parts };
        // Each list has one encoding, because replicas compare these bytes.
        (rest.is_empty() && list.is_numbered() == is_numbered).then_some(list)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Expiry, StoredValue, seq_of};

    fn lists() -> impl Strategy<Value = PartList> {
        let parts = prop::collection::btree_map(0..u32::MAX, any::<(u64, u32)>(), 1..20);
        (any::<(Option<u64>, [u8; ID_BYTES], bool)>(), parts).prop_map(|((source, id, has_gaps), parts)| {
            let name = |(position, (number, (seq, bytes)))| PartName {
                number: if has_gaps { number } else { position },
                seq,
                bytes,
            };
            PartList {
                source: source.map_or(PartSource::Upload, PartSource::Version),
                upload: UploadId(id),
                parts: (0..).zip(parts).map(name).collect(),
            }
        })
    }

    fn numbered(numbers: impl IntoIterator<Item = u32>) -> PartList {
        let parts = numbers.into_iter().map(|number| PartName { number, seq: 1, bytes: 1 }).collect();
        PartList { source: PartSource::Upload, upload: UploadId([0; ID_BYTES]), parts }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_list_is_decoded_and_each_changed_byte_is_an_error(list in lists(), at: prop::sample::Index, bit in 0..8u8) {
            let stored = list.to_stored(b"key", Expiry::at(7));
            prop_assert_eq!(stored.verify(b"key"), Ok(()));
            prop_assert_eq!(PartList::decode(&stored.body), Ok(list));
            prop_assert!(stored.decode().is_err(), "a list is no value");
            let (mut body, at) = (stored.body.to_vec(), at.index(stored.body.len()));
            prop_assert!(PartList::decode(&body[..at]).is_err());
            body[at] ^= 1u8 << bit;
            // Must not panic.
            _ = PartList::decode(&body);
            let changed = StoredValue { body: body.into(), ..stored };
            prop_assert!(changed.verify(b"key").is_err());
        }
    }

    /// The example of `docs/dev/format/objects.md`.
    #[test]
    fn the_encoding_is_fixed() {
        let parts = [(0, 100, 8 << 20), (1, 101, 1 << 20)].map(|(number, index, bytes)| PartName {
            number,
            seq: seq_of(index, 1),
            bytes,
        });
        let mut list =
            PartList { source: PartSource::Upload, upload: UploadId([7; ID_BYTES]), parts: parts.into() };
        let names = [2, 0xc8, 1, 1, 0x80, 0x80, 0x80, 8, 2, 1, 0xff, 0xff, 0xff, 6];
        assert_eq!(list.encode(), [&[0][..], &[7; ID_BYTES], &names].concat());
        assert_eq!(list.upload.part_key(258)[..], [PART_PREFIX, &[7; ID_BYTES], &[0, 0, 1, 2]].concat());
        assert_eq!(UploadId::of_key(&list.upload.part_key(258)), Some((list.upload, 258)));
        list.parts[1].number = 6;
        let names = [2, 0, 0xc8, 1, 1, 0x80, 0x80, 0x80, 8, 5, 2, 1, 0xff, 0xff, 0xff, 6];
        assert_eq!(list.encode(), [&[2][..], &[7; ID_BYTES], &names].concat());
        list.source = PartSource::Version(9);
        assert_eq!(list.encode(), [&[3, 9][..], &[7; ID_BYTES], &names].concat());
    }

    /// Catches: a join that names a key twice, or the record of its upload.
    #[test]
    fn numbers_ascend_strictly_below_the_maximum() {
        let is_valid =
            |numbers: &[u32]| PartList::decode(&numbered(numbers.iter().copied()).encode()).is_ok();
        assert!(is_valid(&[1]) && is_valid(&[0, u32::MAX - 1]));
        assert!(!is_valid(&[0, u32::MAX]) && !is_valid(&[3, 3]) && !is_valid(&[3, 2]) && !is_valid(&[0, 0]));
        let needless_numbers = [&[NUMBERED][..], &[0; ID_BYTES], &[1, 0, 0, 1, 2]].concat();
        assert!(PartList::decode(&needless_numbers).is_err());
    }

    #[test]
    fn a_list_has_one_to_the_maximum_of_parts() {
        for (count, is_valid) in [(0, false), (1, true), (PARTS_MAX, true), (PARTS_MAX + 1, false)] {
            let list = numbered(0..count);
            assert_eq!(list.to_stored(b"key", Expiry::NEVER).verify(b"key").is_ok(), is_valid, "{count}");
        }
    }
}
