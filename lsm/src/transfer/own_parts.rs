//! Finds the parts of another replica's version among all versions that this store has of the same object.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_vlog::PartList;

use crate::error::StoreError;
use crate::keeping::{history_of, kept_key, version_in};
use crate::key::{ReadPoint, Seq};
use crate::parts::{PartPointers, PartsName};
use crate::read::scan::{ScanOrder, scan};
use crate::store::view::TreeView;
use crate::table::CacheUse;

/// Number of different long values among the hidden versions of one object in which parts are found, from the newest one on.
const VALUES_MAX: usize = 1 << 16;

/// Index of the hidden versions of the last object, so that its history is read once, and not for each version.
#[derive(Default)]
pub(super) struct OwnParts {
    object: Bytes,
    /// Id in the hidden key of a version with these parts.
    ids: BTreeMap<PartsName, u64>,
}

impl OwnParts {
    /// Returns the parts of the list, if a hidden version of the object has them.
    pub(super) fn in_history(
        &mut self,
        view: &TreeView,
        object: &Bytes,
        list: &PartList,
    ) -> Result<Option<PartPointers>, StoreError> {
        if self.object != object {
            // After damage, the index keeps the versions before it.
            *self = Self { object: Bytes::copy_from_slice(object), ids: BTreeMap::new() };
            self.read_history(view)?;
        }
        let Some(id) = self.ids.get(&PartsName::of(list)) else { return Ok(None) };
        let version = view.find(&kept_key(object, *id), Seq::MAX)?;
        Ok(version.and_then(|version| version.extras.parts).filter(|parts| parts.are_those_of(list)))
    }

    fn read_history(&mut self, view: &TreeView) -> Result<(), StoreError> {
        let newest = ReadPoint { seq: Seq::MAX, time: 0 };
        for item in scan(view, history_of(&self.object), ScanOrder::Ascending, newest, CacheUse::Peek)? {
            let item = item?;
            if let Some((parts, id)) = item.parts().zip(version_in(&item.key)) {
                self.ids.entry(PartsName::of(parts.list())).or_insert(id);
            }
            if self.ids.len() == VALUES_MAX {
                break;
            }
        }
        Ok(())
    }
}
