//! Tree of a memtable, and the order of its keys.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::{Entry, Range};
use std::ops::{Bound, Deref};

use bytes::Bytes;

use super::extras::ExtrasBySeq;
use super::history::{KeyWrites, Write};
use crate::key::{InternalValue, Seq};

/// Longest key that is stored directly in the tree, in bytes.
pub(super) const SHORT_KEY_BYTES: usize = 23;

/// Each key is one entry, so overwrites make neither a search nor a scan longer.
pub(super) type Tree = BTreeMap<Key, KeyWrites>;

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

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Key::Short(a), Key::Short(b)) => compare_short(a, b),
            _ => (**self).cmp(other),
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

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Versions of a memtable.
#[derive(Debug, Default)]
pub(super) struct Versions {
    pub tree: Tree,
    /// Extras are added before their versions.
    pub extras: ExtrasBySeq,
    /// Versions that are not in the tree yet, in the order of their arrival; `None`: new versions go into the tree.
    pub unsorted: Option<Vec<(Key, Write)>>,
}

impl Versions {
    /// Adds a version. Returns the value that it replaces in the tree.
    #[inline]
    pub(super) fn insert(&mut self, key: Key, seq: Seq, value: InternalValue) -> Option<InternalValue> {
        if let Some(unsorted) = &mut self.unsorted {
            unsorted.push((key, (seq, value)));
            return None;
        }
        match self.tree.entry(key) {
            Entry::Occupied(mut history) => history.get_mut().insert(seq, value),
            Entry::Vacant(place) => {
                place.insert(KeyWrites::One((seq, value)));
                None
            }
        }
    }

    /// Moves the unsorted versions into the tree, which is empty while there are any.
    pub(super) fn sort(&mut self) {
        let Some(mut versions) = self.unsorted.take() else { return };
        // `collect` sorts, too, but stably: that is slower, and needs more memory.
        versions.sort_unstable_by(|(a, (a_seq, _)), (b, (b_seq, _))| a.cmp(b).then_with(|| a_seq.cmp(b_seq)));
        // Both steps reuse the memory of the list.
        let mut keys: Vec<_> =
            versions.into_iter().map(|(key, write)| (key, KeyWrites::One(write))).collect();
        keys.dedup_by(|(key, newer), (previous_key, history)| {
            let is_same_key = key == previous_key;
            if is_same_key && let Some((seq, value)) = newer.get(0) {
                history.insert(*seq, value.clone());
            }
            is_same_key
        });
        self.tree = keys.into_iter().collect();
    }

    /// Returns the newest version of `key` that is not newer than `seq`.
    #[inline]
    pub(super) fn find(&self, key: &[u8], seq: Seq) -> Option<&Write> {
        let history = match Key::short(key) {
            Some(key) => self.tree.get(&key)?,
            None => self.tree.get(key)?,
        };
        history.get(history.count_newer(seq))
    }

    /// Returns the keys that are not before `first`.
    pub(super) fn keys_from(&self, first: &[u8]) -> Range<'_, Key, KeyWrites> {
        match Key::short(first) {
            Some(first) => self.tree.range(first..),
            None => self.tree.range::<[u8], _>((Bound::Included(first), Bound::Unbounded)),
        }
    }

    /// Returns the keys that are not after `last`.
    pub(super) fn keys_until(&self, last: &[u8]) -> Range<'_, Key, KeyWrites> {
        match Key::short(last) {
            Some(last) => self.tree.range(..=last),
            None => self.tree.range::<[u8], _>((Bound::Unbounded, Bound::Included(last))),
        }
    }
}
