//! Hidden keys of kept versions: [`KEPT_PREFIX`], the key with each `00` as `00 ff`, `00 00`, and the inverted id.
//!
//! So an interval of objects is one interval here, and the newest version of an object comes first. The null version has a
//! fixed key before all others, so that a write finds it without a scan.

use std::borrow::Cow;

use bytes::Bytes;
use kv_vlog::KEPT_PREFIX;

use crate::extras::VersionMetadata;
use crate::key::Seq;
use crate::range::ScanRange;

/// Id that names the null version of an object.
pub const NULL_VERSION: u64 = 0;
/// Longest key whose versions can be kept, in bytes. Its hidden keys may be twice as long.
pub const KEPT_KEY_BYTES_MAX: usize = 32_000;

const END_OF_KEY: [u8; 2] = [0, 0];

/// Returns the first hidden key of all objects from `key` on.
pub(super) fn kept_bound(key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(KEPT_PREFIX.len() + key.len() + END_OF_KEY.len() + size_of::<u64>());
    out.extend_from_slice(KEPT_PREFIX);
    for byte in key {
        out.push(*byte);
        if *byte == 0 {
            out.push(0xff);
        }
    }
    out
}

/// Returns the hidden key of a version.
#[must_use]
pub fn kept_key(key: &[u8], id: u64) -> Bytes {
    let mut out = kept_bound(key);
    out.extend_from_slice(&END_OF_KEY);
    out.extend_from_slice(&inverted(id).to_be_bytes());
    out.into()
}

fn inverted(id: u64) -> u64 {
    if id == NULL_VERSION { id } else { !id }
}

/// Returns the hidden keys of the objects in a range.
#[must_use]
pub fn kept_range(objects: &ScanRange) -> ScanRange {
    let to = objects.to.as_ref().map(|to| kept_bound(to).into());
    ScanRange { from: kept_bound(&objects.from).into(), to: to.or_else(|| ScanRange::prefix(KEPT_PREFIX).to) }
}

/// Returns the hidden keys of one object. The start of the range stands for all of them in reports.
#[must_use]
pub fn history_of(key: &[u8]) -> ScanRange {
    let mut prefix = kept_bound(key);
    prefix.extend_from_slice(&END_OF_KEY);
    ScanRange::prefix(prefix)
}

/// Returns the prefix that a hidden key shares with all others of its object. Empty for any other key.
pub(super) fn history_with(hidden: &Bytes) -> Bytes {
    split(hidden).map_or_else(Bytes::new, |(_, id)| hidden.slice(..hidden.len() - id.len()))
}

/// Returns the key of the object to which a hidden key belongs; `None` for any other key.
#[must_use]
pub fn object_of(hidden: &[u8]) -> Option<Bytes> {
    split(hidden).map(|(key, _)| key.into())
}

/// Returns the id in a hidden key, which may be [`NULL_VERSION`].
#[must_use]
pub fn version_in(hidden: &[u8]) -> Option<u64> {
    Some(inverted(u64::from_be_bytes(split(hidden)?.1.try_into().ok()?)))
}

/// Returns the words that follow the key of an object in a report on this hidden key.
#[must_use]
pub fn version_in_words(hidden: &[u8]) -> String {
    match version_in(hidden) {
        Some(NULL_VERSION) => "(version null)".into(),
        Some(id) => format!("(version {id:016x})"),
        None => "(all older versions)".into(),
    }
}

fn split(hidden: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut rest = hidden.strip_prefix(KEPT_PREFIX)?;
    let mut key = Vec::with_capacity(rest.len());
    loop {
        match rest {
            [0, 0, id @ ..] => return Some((key, id)),
            [byte @ 0, 0xff, after @ ..] | [byte @ 1..=0xff, after @ ..] => {
                key.push(*byte);
                rest = after;
            }
            _ => return None,
        }
    }
}

/// Returns the key and the sequence number in the value record of a version.
#[inline]
#[must_use]
pub fn record_name<'a>(key: &'a [u8], seq: Seq, metadata: &VersionMetadata) -> (Cow<'a, [u8]>, Seq) {
    match metadata.origin() {
        None => (Cow::Borrowed(key), seq),
        Some(origin) => (split(key).map_or(Cow::Borrowed(key), |(object, _)| Cow::Owned(object)), origin),
    }
}

/// Key and sequence number in a value record.
pub(crate) type RecordName = (Bytes, Seq);

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::ops::RangeBounds as _;

    use super::*;
    use crate::key::MAX_KEY;

    /// Catches: versions of `a` between those of `a\0`; a range that leaves versions behind when it moves.
    #[test]
    fn hidden_keys_have_the_order_of_their_objects() {
        let keys: [&[u8]; 7] = [b"a", b"a\0", b"a\0\0", b"a\0\xff", b"a\x01", b"a\xff", b"b"];
        let versions =
            || keys.into_iter().flat_map(|key| [NULL_VERSION, 1, 255, 1 << 62].map(|id| (key, id)));
        for (key, id) in versions() {
            let hidden = kept_key(key, id);
            assert_eq!((object_of(&hidden).as_deref(), version_in(&hidden)), (Some(key), Some(id)));
            for (other, other_id) in versions() {
                let rank = |key, id| (key, id != NULL_VERSION, Reverse(id));
                assert_eq!(hidden.cmp(&kept_key(other, other_id)), rank(key, id).cmp(&rank(other, other_id)));
                assert_eq!(history_of(other).contains(&hidden), key == other);
                assert_eq!(kept_range(&ScanRange::between(other..)).contains(&hidden), key >= other);
                assert_eq!(kept_range(&ScanRange::between(..other)).contains(&hidden), key < other);
            }
        }
    }

    #[test]
    fn longest_key_has_a_valid_hidden_key() {
        assert!(kept_key(&[0; KEPT_KEY_BYTES_MAX], 1).len() <= MAX_KEY);
    }
}
