//! Ranges of keys.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

use crate::input::{AsKey, KeyBounds};

/// Keys from `from` on (inclusive), up to `to` (exclusive; `None`: to the last).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScanRange {
    /// First key.
    pub from: Bytes,
    /// End, exclusive.
    pub to: Option<Bytes>,
}

impl ScanRange {
    /// Returns the range from `first` to `last`, both inclusive.
    pub(crate) fn through(first: &[u8], last: &[u8]) -> Self {
        Self { from: Bytes::copy_from_slice(first), to: Some([last, b"\0"].concat().into()) }
    }

    /// The keys of a Rust range, such as `"a".."c"`, `"a"..="c"` or `..`.
    #[must_use]
    pub fn between<K: AsRef<[u8]>>(range: impl KeyBounds<K>) -> Self {
        let at = |key: &K| Bytes::copy_from_slice(key.as_ref());
        // The first key after a key is this key plus a zero byte.
        let after = |key: &K| Bytes::from([key.as_ref(), b"\0"].concat());
        let from = match range.start_bound() {
            Bound::Unbounded => Bytes::new(),
            Bound::Included(key) => at(key),
            Bound::Excluded(key) => after(key),
        };
        let to = match range.end_bound() {
            Bound::Unbounded => None,
            Bound::Included(key) => Some(after(key)),
            Bound::Excluded(key) => Some(at(key)),
        };
        Self { from, to }
    }

    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn prefix<K>(prefix: impl AsKey<K>) -> Self {
        let prefix = prefix.as_key();
        // The range ends before the next prefix, which is `prefix` with its last byte plus one. If the last
        // byte is 0xff, it cannot grow: drop it, and increase the byte before it.
        let mut to = prefix.to_vec();
        while to.last() == Some(&0xff) {
            to.pop();
        }
        let to = to.split_last().map(|(last, rest)| Bytes::from([rest, &[last + 1]].concat()));
        Self { from: Bytes::copy_from_slice(prefix), to }
    }

    /// Returns the one of these ascending ranges that has a key.
    #[inline]
    pub(crate) fn with_key<'a>(ranges: &'a [Self], key: &[u8]) -> Option<&'a Self> {
        let range = ranges.get(ranges.partition_point(|range| *range.from <= *key).checked_sub(1)?)?;
        range.to.as_ref().is_none_or(|to| *key < **to).then_some(range)
    }
}

impl RangeBounds<Bytes> for ScanRange {
    fn start_bound(&self) -> Bound<&Bytes> {
        Bound::Included(&self.from)
    }

    fn end_bound(&self) -> Bound<&Bytes> {
        self.to.as_ref().map_or(Bound::Unbounded, Bound::Excluded)
    }
}
