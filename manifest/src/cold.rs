//! Objects of cold files: segment files whose contents are in an object store. See `docs/dev/format/cold.md`.

use std::collections::{BTreeMap, BTreeSet};

use crate::edit::{ColdClaim, ColdObjectState, Edit};

/// Objects that a data directory has in an object store, and its claim.
///
/// ```text
/// (none) -> reserved -> in use -> released -> gone
/// ```
/// A reserved object may also become released or gone, and an unknown one released. The catalog forgets objects that
/// are gone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColdCatalog {
    objects: BTreeMap<u128, ColdObjectState>,
    /// Objects that are in use, by file number.
    files: BTreeMap<u64, u128>,
    /// Objects in the other two states, so that no caller needs a pass over all.
    reserved: BTreeSet<u128>,
    released: BTreeSet<u128>,
    pub(crate) claim: ColdClaim,
}

impl ColdCatalog {
    /// Returns the object that has the contents of a file; `None` if the file is local.
    #[must_use]
    pub fn object_of(&self, file: u64) -> Option<u128> {
        self.files.get(&file).copied()
    }

    /// Returns the number and the object of each cold file, ascending by number.
    pub fn files(&self) -> impl Iterator<Item = (u64, u128)> {
        self.files.iter().map(|(file, object)| (*file, *object))
    }

    /// Returns all objects with their states, in ascending order.
    pub fn objects(&self) -> impl Iterator<Item = (u128, ColdObjectState)> {
        self.objects.iter().map(|(object, state)| (*object, *state))
    }

    /// Returns the reserved objects, in ascending order.
    #[doc(hidden)]
    pub fn reserved(&self) -> impl ExactSizeIterator<Item = u128> {
        self.reserved.iter().copied()
    }

    /// Returns the released objects, in ascending order.
    #[doc(hidden)]
    pub fn released(&self) -> impl ExactSizeIterator<Item = u128> {
        self.released.iter().copied()
    }

    /// Returns the state of an object. An unknown object counts as gone.
    #[must_use]
    pub fn state_of(&self, object: u128) -> ColdObjectState {
        self.objects.get(&object).copied().unwrap_or(ColdObjectState::Gone)
    }

    /// Returns the claim.
    #[must_use]
    pub fn claim(&self) -> ColdClaim {
        self.claim
    }

    /// Returns true if there is no object and no claim. Programs without cold files can then read a rewritten manifest.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.claim == ColdClaim::default()
    }

    /// Checks that the object may get this state. `is_first`: the change-set has the whole state.
    pub(crate) fn check(
        &self,
        object: u128,
        to: ColdObjectState,
        is_first: bool,
    ) -> Result<(), &'static str> {
        use ColdObjectState::{Gone, InUse, Released, Reserved};
        match (self.state_of(object), to) {
            (_, InUse { file }) if self.files.contains_key(&file) => Err("its file has an object already"),
            (Gone, InUse { .. }) if is_first => Ok(()),
            (Gone, Reserved | Released { .. })
            | (Reserved, InUse { .. } | Released { .. } | Gone)
            | (InUse { .. }, Released { .. })
            | (Released { .. }, Gone) => Ok(()),
            _ => Err("its new state cannot follow its old one"),
        }
    }

    /// Sets the state of an object, and returns the previous one.
    pub(crate) fn set(&mut self, object: u128, to: ColdObjectState) -> ColdObjectState {
        let before = match to {
            ColdObjectState::Gone => self.objects.remove(&object),
            _ => self.objects.insert(object, to),
        };
        match before {
            Some(ColdObjectState::InUse { file }) => _ = self.files.remove(&file),
            Some(ColdObjectState::Reserved) => _ = self.reserved.remove(&object),
            Some(ColdObjectState::Released { .. }) => _ = self.released.remove(&object),
            Some(ColdObjectState::Gone) | None => {}
        }
        match to {
            ColdObjectState::InUse { file } => _ = self.files.insert(file, object),
            ColdObjectState::Reserved => _ = self.reserved.insert(object),
            ColdObjectState::Released { .. } => _ = self.released.insert(object),
            ColdObjectState::Gone => {}
        }
        before.unwrap_or(ColdObjectState::Gone)
    }

    /// Returns the edits that create this catalog in an empty state.
    pub(crate) fn edits(&self) -> impl Iterator<Item = Edit> {
        let claim = (self.claim != ColdClaim::default()).then_some(Edit::ColdClaim(self.claim));
        self.objects().map(|(object, state)| Edit::ColdObject { object, state }).chain(claim)
    }
}
