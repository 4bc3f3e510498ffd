//! Scope of a reader of an embedded database.

use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::DirLock;

use crate::key_space::{KeyScope, stored_key};
use crate::range::ScanRange;

/// Ties a snapshot or an iterator to its [`Db`](crate::Db). Readers of a [`Store`](crate::Store) have the default.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct ReadScope {
    pub keys: KeyScope,
    /// Keeps the directory locked. The next open would delete files that the reader still needs.
    pub _lock: Option<Arc<dyn DirLock>>,
}

impl KeyScope {
    /// Returns the range of stored keys that contains those of `range`, and perhaps [hidden](KeyScope::hides) ones.
    pub(crate) fn stored_range(self, range: ScanRange) -> ScanRange {
        let Self::Named(number) = self else { return range };
        let stored = |key: &[u8]| Bytes::from(stored_key(number, key));
        let to = range.to.as_deref().map(stored).or_else(|| ScanRange::prefix(stored(b"")).to);
        ScanRange { from: stored(&range.from), to }
    }

    /// Returns ranges that contain exactly the stored keys of `range`.
    pub(crate) fn stored_ranges(self, range: ScanRange) -> Vec<ScanRange> {
        let (mut rest, mut ranges) = (self.stored_range(range), Vec::new());
        for (start, end) in self.hidden_ranges() {
            let (start, end) = (Bytes::from_static(start), Bytes::from_static(end));
            let to = Some(rest.to.clone().map_or(start.clone(), |to| to.min(start)));
            ranges.push(ScanRange { from: rest.from.clone(), to });
            rest.from = rest.from.max(end);
        }
        ranges.push(rest);
        ranges.retain(|part| part.to.as_ref().is_none_or(|to| part.from < *to));
        ranges
    }
}
