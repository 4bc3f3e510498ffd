//! Stored form of the keys of key spaces: [`PREFIX`], the number of the key space (big-endian), and the key.

use std::borrow::Cow;

use kv_manifest::KeySpaces;
use kv_vlog::{KEPT_PREFIX, PART_PREFIX, PART_PREFIX_END};

use crate::key::RESERVED_PREFIX;

/// Beginning of the stored keys of all key spaces.
pub(crate) const PREFIX: &[u8] = b"\0kv/space/";
/// First key after those with [`PREFIX`].
pub(crate) const PREFIX_END: &[u8] = b"\0kv/space0";
/// Bytes before the key in its stored form.
pub const HEAD_BYTES: usize = PREFIX.len() + size_of::<u32>();

/// Returns the stored form of a key of the key space with this number.
pub fn stored_key(number: u32, key: &[u8]) -> Vec<u8> {
    [PREFIX, &number.to_be_bytes(), key].concat()
}

/// Returns the number of the key space in a stored key.
pub fn number_in(stored: &[u8]) -> Option<u32> {
    stored.strip_prefix(PREFIX)?.first_chunk().copied().map(u32::from_be_bytes)
}

/// Returns true for a stored key that a user has written, in a key space or outside of one.
pub fn is_of_user(stored: &[u8]) -> bool {
    !stored.starts_with(RESERVED_PREFIX) || number_in(stored).is_some()
}

/// Returns true if a stored key belongs to a key space that was dropped or cleared.
pub fn is_dropped(spaces: &KeySpaces, stored: &[u8]) -> bool {
    number_in(stored).is_some_and(|number| spaces.is_dropped(number))
}

/// Prefix of hidden keys, and the first key after them.
type HiddenRange = (&'static [u8], &'static [u8]);

const KEPT_KEYS: HiddenRange = (KEPT_PREFIX, b"\0kv/kept0");

/// Keys that a reader or a writer addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeyScope {
    /// All keys, as they are stored.
    #[default]
    All,
    /// All keys but those of uploads and kept versions. The scope of a database that never had a key space: in the oldest directories,
    /// keys of users may have `PREFIX`.
    WithoutUploads,
    /// The keys outside of all key spaces, uploads and kept versions.
    Unnamed,
    /// The keys of the key space with this number.
    Named(u32),
}

impl KeyScope {
    /// Scope of a key space that does not exist. No key has its number.
    pub(crate) const MISSING: Self = Self::Named(0);

    /// Returns true if the scope leaves out this stored key, although it is between two keys of the scope.
    #[inline]
    pub(crate) fn hides(self, stored: &[u8]) -> bool {
        self.hidden_range(stored).is_some()
    }

    /// Returns the range of hidden keys that has this stored key.
    #[inline]
    pub(crate) fn hidden_range(self, stored: &[u8]) -> Option<HiddenRange> {
        // Most keys need only this comparison.
        if stored.first() != RESERVED_PREFIX.first() {
            return None;
        }
        self.hidden_ranges().iter().copied().find(|(prefix, _)| stored.starts_with(prefix))
    }

    /// Returns the ranges that the scope hides, in order.
    pub(crate) fn hidden_ranges(self) -> &'static [HiddenRange] {
        match self {
            Self::All | Self::Named(_) => &[],
            Self::WithoutUploads => &[KEPT_KEYS, (PART_PREFIX, PART_PREFIX_END)],
            Self::Unnamed => &[KEPT_KEYS, (PART_PREFIX, PART_PREFIX_END), (PREFIX, PREFIX_END)],
        }
    }

    /// Returns the stored key that a read of `key` looks for. For a hidden key, this is the empty one, which never
    /// exists.
    #[inline]
    pub(crate) fn key_to_read(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self.hides(key) { Cow::Borrowed(&[]) } else { self.bound(key) }
    }

    /// Returns the position of `key` among the stored keys.
    #[inline]
    pub(crate) fn bound(self, key: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Self::Named(number) => Cow::Owned(stored_key(number, key)),
            Self::All | Self::WithoutUploads | Self::Unnamed => Cow::Borrowed(key),
        }
    }
}
