//! Remembers which versions in the target of a move have which parts, so that further versions can share them.

use std::collections::BTreeMap;

use kv_lsm::PartsName;
use kv_lsm::keeping::version_in;
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of versions, with about 200 bytes each. After more, all are forgotten, and their parts may be sent once more.
const HOLDERS_MAX: usize = 1 << 18;

/// Hash of the key under which a version is stored.
type KeyHash = [u8; 16];

/// A version in the target that has some parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartsHolder {
    /// Number of pages that were sent when it was noted. It is in one of them, or in the next one.
    pub pages_sent: u64,
    /// Id in its hidden key; `None` for the current value.
    pub hidden_id: Option<u64>,
}

/// The joined values that a move has sent, and not replaced since.
#[derive(Default)]
pub(super) struct MovedParts {
    /// Id in the hidden key of each holder, by its parts and its age.
    by_parts: BTreeMap<(PartsName, u64, KeyHash), Option<u64>>,
    by_key: BTreeMap<KeyHash, (PartsName, u64)>,
}

fn hash_of_key(key: &[u8]) -> KeyHash {
    xxh3_128(key).to_le_bytes()
}

impl MovedParts {
    /// Returns the version with these parts that was sent first.
    pub(super) fn holder_of(&self, parts: PartsName) -> Option<PartsHolder> {
        let (&(found, pages_sent, _), &hidden_id) = self.by_parts.range((parts, 0, [0; _])..).next()?;
        (found == parts).then_some(PartsHolder { pages_sent, hidden_id })
    }

    /// Notes that a stored key gets these parts.
    pub(super) fn note(&mut self, key: &[u8], parts: PartsName, pages_sent: u64) {
        self.forget(key);
        if self.by_key.len() == HOLDERS_MAX {
            *self = Self::default();
        }
        let hash = hash_of_key(key);
        self.by_key.insert(hash, (parts, pages_sent));
        self.by_parts.insert((parts, pages_sent, hash), version_in(key));
    }

    /// Notes that a stored key loses its value.
    pub(super) fn forget(&mut self, key: &[u8]) {
        let hash = hash_of_key(key);
        if let Some((parts, pages_sent)) = self.by_key.remove(&hash) {
            self.by_parts.remove(&(parts, pages_sent, hash));
        }
    }
}
