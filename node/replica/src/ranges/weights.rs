//! Bytes that keys and their kept versions take on the disk.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use kv_api::ranges::KeySpan;
use kv_lsm::keeping::{PartRepeats, kept_range, object_of};
use kv_lsm::key::InternalValue;
use kv_lsm::{KeptVersion, PartPointers, ScanRange, Store, StoreError, VersionUse};

use super::state::scan_range;
use crate::value_disks::set_of;

/// Number of kept versions that are weighed at a time.
const PAGE_VERSIONS: usize = 1024;

/// Weighs versions that come in key order. Parts that several versions share count with only one of them.
pub(super) struct VersionScale<'a> {
    store: &'a Store,
    cold: &'a BTreeSet<u64>,
    repeats: PartRepeats,
}

impl<'a> VersionScale<'a> {
    pub(super) fn new(store: &'a Store, cold: &'a BTreeSet<u64>) -> Self {
        Self { store, cold, repeats: PartRepeats::default() }
    }

    /// Returns the stored bytes of a version, and those of them that are in cold segments.
    pub(super) fn weigh(&mut self, version: &KeptVersion<'_>) -> (u64, u64) {
        let is_repeat = self.repeats.is_repeat(self.store, version);
        let parts = version.parts.filter(|_| !is_repeat).into_iter().flat_map(PartPointers::iter);
        let (whole, in_table) = match &version.value {
            InternalValue::Pointer(at, _) => (Some(*at), 0),
            other => (None, other.value_bytes()),
        };
        let pointers = parts.map(|part| part.pointer).chain(whole);
        pointers.fold((version.key.len() as u64 + in_table, 0), |(all, in_cold), at| {
            let bytes = u64::from(at.length);
            (all + bytes, in_cold + if self.cold.contains(&at.segment) { bytes } else { 0 })
        })
    }
}

/// Returns the segments that are in object storage. Those on value disks take space of the node, like local ones.
pub(super) fn cold_segments(store: &Store) -> BTreeSet<u64> {
    if store.options().cold.objects.is_none() || set_of(store).is_some() {
        return BTreeSet::new();
    }
    let state = store.state();
    state
        .segments
        .values()
        .filter(|meta| state.cold.object_of(meta.file).is_some())
        .map(|meta| meta.segment)
        .collect()
}

/// Weighs the kept versions of an interval in the order of their objects, beside a pass over the current values.
pub(super) struct KeptWeights<'a> {
    store: &'a Store,
    scale: VersionScale<'a>,
    /// Object and [weight](VersionScale::weigh) of the next versions.
    page: VecDeque<(Bytes, (u64, u64))>,
    /// Hidden keys after the page.
    rest: Option<ScanRange>,
}

impl<'a> KeptWeights<'a> {
    pub(super) fn new(store: &'a Store, span: &KeySpan, cold: &'a BTreeSet<u64>) -> Self {
        let scale = VersionScale::new(store, cold);
        Self { store, scale, page: VecDeque::new(), rest: Some(kept_range(&scan_range(span))) }
    }

    /// Calls `each` for the remaining versions of the objects up to `last`, or of all objects.
    pub(super) fn take_through(
        &mut self,
        last: Option<&[u8]>,
        mut each: impl FnMut(&[u8], (u64, u64)),
    ) -> Result<(), StoreError> {
        loop {
            if let Some(range) = self.rest.take_if(|_| self.page.is_empty()) {
                self.read_page(range)?;
            }
            match self.page.pop_front_if(|(object, _)| last.is_none_or(|last| **object <= *last)) {
                Some((object, bytes)) => each(&object, bytes),
                None => return Ok(()),
            }
        }
    }

    fn read_page(&mut self, range: ScanRange) -> Result<(), StoreError> {
        let to = range.to.clone();
        self.store.visit_versions(range, |version| {
            if version.usage != VersionUse::Live {
                return true;
            }
            if self.page.len() == PAGE_VERSIONS {
                self.rest = Some(ScanRange { from: Bytes::copy_from_slice(version.key), to: to.clone() });
                return false;
            }
            self.page.extend(object_of(version.key).map(|object| (object, self.scale.weigh(version))));
            true
        })
    }
}
