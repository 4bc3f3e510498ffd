//! Tree of a memtable, and the order of its keys.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::ops::{Bound, Deref};

use bytes::Bytes;

use super::extras::ExtrasBySeq;
use crate::key::{AsVersion, InternalValue, Seq, compare};

/// Longest key that is stored directly in the tree, in bytes.
pub(super) const SHORT_KEY_BYTES: usize = 23;

pub(super) type Tree = BTreeMap<Version, InternalValue>;

/// User key of a version. Its length decides the variant, so equal keys have the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Key {
    /// Key stored directly in the tree, so that a search follows no pointer to it. Format: the bytes of the
    /// key, then zeros, then the length in the last byte. The order of these 24 bytes is the order of the
    /// keys.
    Short([u8; SHORT_KEY_BYTES + 1]),
    /// Longer key, stored elsewhere.
    Long(Bytes),
}

/// Key of the tree: user key and sequence number. Ordered by user key, then newest first.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub key: Key,
    pub seq: Seq,
}

impl Key {
    /// Returns the key as [`Key::Short`]; `None` if it is too long.
    pub(super) fn short(key: &[u8]) -> Option<Self> {
        if key.len() > SHORT_KEY_BYTES {
            return None;
        }
        let mut bytes = [0; SHORT_KEY_BYTES + 1];
        bytes.get_mut(..key.len())?.copy_from_slice(key);
        if let Some(len) = bytes.last_mut() {
            *len = key.len() as u8;
        }
        Some(Self::Short(bytes))
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Key::Short(bytes) => {
                let len = bytes.last().copied().unwrap_or_default();
                bytes.get(..usize::from(len)).unwrap_or_default()
            }
            Key::Long(key) => key,
        }
    }
}

impl AsVersion for Version {
    fn version(&self) -> (&[u8], Seq) {
        (&self.key, self.seq)
    }
}

impl<'a> Borrow<dyn AsVersion + 'a> for Version {
    fn borrow(&self) -> &(dyn AsVersion + 'a) {
        self
    }
}

impl Ord for Version {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.key, &other.key) {
            (Key::Short(a), Key::Short(b)) => compare_short(a, b).then_with(|| other.seq.cmp(&self.seq)),
            _ => compare(self.version(), other.version()),
        }
    }
}

/// Compares short keys as three big-endian numbers, which have the same order. That is faster than a call of `memcmp`.
#[inline]
fn compare_short(a: &[u8; SHORT_KEY_BYTES + 1], b: &[u8; SHORT_KEY_BYTES + 1]) -> Ordering {
    for (a, b) in a.as_chunks().0.iter().zip(b.as_chunks().0) {
        let (a, b) = (u64::from_be_bytes(*a), u64::from_be_bytes(*b));
        if a != b {
            return if a < b { Ordering::Less } else { Ordering::Greater };
        }
    }
    Ordering::Equal
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Version {}

/// Returns the newest version of `key` that is not newer than `seq`.
#[inline]
pub(super) fn find_version<'a>(
    tree: &'a Tree,
    key: &[u8],
    seq: Seq,
) -> Option<(&'a Version, &'a InternalValue)> {
    match Key::short(key) {
        Some(key) => {
            let first = Version { key, seq };
            tree.range::<Version, _>(&first..).next().filter(|(found, _)| found.key == first.key)
        }
        None => versions_from(tree, key, seq).next().filter(|(found, _)| *found.key == *key),
    }
}

/// Returns the versions from `(key, seq)` on.
pub(super) fn versions_from<'a>(tree: &'a Tree, key: &[u8], seq: Seq) -> Range<'a, Version, InternalValue> {
    match Key::short(key) {
        Some(key) => tree.range(Version { key, seq }..),
        None => {
            let first: &dyn AsVersion = &(key, seq);
            tree.range::<dyn AsVersion, _>((Bound::Included(first), Bound::Unbounded))
        }
    }
}

/// Returns the versions before `(key, seq)`.
pub(super) fn versions_before<'a>(tree: &'a Tree, key: &[u8], seq: Seq) -> Range<'a, Version, InternalValue> {
    match Key::short(key) {
        Some(key) => tree.range(..Version { key, seq }),
        None => {
            let end: &dyn AsVersion = &(key, seq);
            tree.range::<dyn AsVersion, _>((Bound::Unbounded, Bound::Excluded(end)))
        }
    }
}

/// Versions of a memtable.
#[derive(Debug, Default)]
pub(super) struct Versions {
    pub tree: Tree,
    /// Extras are added before their versions.
    pub extras: ExtrasBySeq,
    /// Versions that are not in the tree yet, in the order of their arrival; `None`: new versions go into the tree.
    pub unsorted: Option<Vec<(Version, InternalValue)>>,
}

impl Versions {
    /// Adds a version. Returns the value that it replaces in the tree.
    #[inline]
    pub(super) fn insert(&mut self, version: Version, value: InternalValue) -> Option<InternalValue> {
        let Some(unsorted) = &mut self.unsorted else { return self.tree.insert(version, value) };
        unsorted.push((version, value));
        None
    }

    /// Moves the unsorted versions into the tree, which is empty while there are any.
    pub(super) fn sort(&mut self) {
        if let Some(mut versions) = self.unsorted.take() {
            // `collect` sorts, too, but stably: that is slower, and needs more memory.
            versions.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            self.tree = versions.into_iter().collect();
        }
    }
}
