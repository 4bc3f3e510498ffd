//! Versions of one object that share their parts: the list that makes another one, and the count of each part with only one.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_vlog::{PartList, PartSource};

use super::keys::object_of;
use super::plan::possible_keys;
use super::stamp::VersionStamp;
use crate::error::StoreError;
use crate::key::Seq;
use crate::parts::PartPointers;
use crate::read::item::ScanItem;
use crate::read::versions::KeptVersion;
use crate::store::Store;
use crate::store::apply::entry::{KeysBefore as _, ViewAt};

/// Number of different long values of one object that a pass remembers. After more, it begins anew.
const VALUES_MAX: usize = 1 << 16;

/// Returns the list for a join that takes the parts of this version; `None` if it has none. An
/// [`Op::PartsOf`](kv_vlog::Op::PartsOf) must name the version.
///
/// Reads all keys that the entry will read: no node could apply an entry that none can evaluate.
///
/// # Errors
/// Damage or a failed read.
pub fn list_to_share(store: &Store, version: &ScanItem) -> Result<Option<PartList>, StoreError> {
    let Some(parts) = version.parts() else { return Ok(None) };
    let (object, put) = version.record_name();
    let keys = Vec::from_iter(possible_keys(&Bytes::copy_from_slice(&object), VersionStamp::of(version).id));
    store.can_read(keys.iter().map(|key| &**key))?;
    Ok(Some(PartList { source: PartSource::Version(put), ..parts.list().clone() }))
}

/// Decides which version counts shared parts, in a pass in key order: the current value, or else the first version that has them.
/// Costs one lookup for each object that has a hidden version with parts.
#[derive(Clone, Debug, Default)]
pub struct PartRepeats {
    object: Bytes,
    /// True while the pass is among the hidden keys of `object`.
    is_hidden: bool,
    counted: BTreeSet<PartsLocation>,
}

/// Segment and offset of the first part of a value, and the number of its parts.
type PartsLocation = (Option<(u64, u32)>, usize);

fn location(parts: &PartPointers) -> PartsLocation {
    (parts.iter().next().map(|part| (part.pointer.segment, part.pointer.offset)), parts.list().parts.len())
}

impl PartRepeats {
    /// Returns true if another version counts the parts of this one. Call it only for the versions that the pass counts.
    pub fn is_repeat(&mut self, store: &Store, version: &KeptVersion<'_>) -> bool {
        version.parts.is_some_and(|parts| {
            self.is_repeat_in(&ViewAt(&store.shared.tree.view(), Seq::MAX), version.key, parts)
        })
    }

    /// [`PartRepeats::is_repeat`] for a pass over these keys.
    pub(crate) fn is_repeat_in(&mut self, keys: &ViewAt<'_>, key: &[u8], parts: &PartPointers) -> bool {
        let of_hidden_key = object_of(key);
        let is_hidden = of_hidden_key.is_some();
        let object = of_hidden_key.as_deref().unwrap_or(key);
        if (is_hidden, object) != (self.is_hidden, &*self.object) || self.counted.len() >= VALUES_MAX {
            // If the current value cannot be read, the pass meets that error itself.
            let current = is_hidden.then(|| keys.newest_row(object).ok().flatten()).flatten();
            let counted = current.and_then(|row| row.extras.parts).iter().map(location).collect();
            *self = Self { object: Bytes::copy_from_slice(object), is_hidden, counted };
        }
        !self.counted.insert(location(parts))
    }
}
