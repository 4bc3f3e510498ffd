//! Locations of the parts that an import has stored for hidden versions. Later versions of the same objects may share them.

use std::collections::BTreeMap;

use kv_vlog::{KEPT_PREFIX, PartList, Pointer};

use crate::parts::PartsName;

/// Memory for the locations, in bytes. After more, the import forgets all, and may store one further copy of these parts.
const BYTES_MAX: usize = 128 << 20;
/// Memory of a value besides its pointers.
const VALUE_BYTES: usize = 80;

/// Hidden keys come before the keys of their objects, so the locations are needed until the import ends.
#[derive(Default)]
pub(in crate::store) struct ImportedParts {
    by_name: BTreeMap<PartsName, Box<[Pointer]>>,
    bytes: usize,
}

impl ImportedParts {
    /// Returns the locations of these parts; none unless they are stored.
    pub(in crate::store) fn find(&self, list: &PartList) -> Vec<Pointer> {
        self.by_name.get(&PartsName::of(list)).map(|pointers| pointers.to_vec()).unwrap_or_default()
    }

    /// Notes the parts of the version with this key.
    pub(in crate::store) fn note(&mut self, key: &[u8], list: &PartList, pointers: &[Pointer]) {
        if !key.starts_with(KEPT_PREFIX) {
            return;
        }
        if self.bytes >= BYTES_MAX {
            *self = Self::default();
        }
        if self.by_name.insert(PartsName::of(list), pointers.into()).is_none() {
            self.bytes += VALUE_BYTES + size_of_val(pointers);
        }
    }
}
