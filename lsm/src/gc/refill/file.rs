//! Writes one lost file anew: a GC job whose values come from other replicas.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

use super::names::FileNames;
use super::{FetchOutcome, RescuedValues, segments_of};
use crate::error::StoreError;
use crate::gc::heal::is_current;
use crate::gc::job::GcJob;
use crate::gc::references::ReferenceCache;
use crate::gc::repairs::{DamagedValue, PointerLocation};
use crate::keeping::{history_of, object_of};
use crate::range::ScanRange;
use crate::store::{ExportRecord, Store};

/// Maximum number of values in one request.
const VALUES_MAX: usize = 4_096;

/// A lost file, and the job that replaces it. A drop deletes the new file.
pub(super) struct RefillJob {
    pub file: u64,
    job: GcJob,
    /// Values that were not requested yet, each with its number in the job.
    due: VecDeque<(usize, DamagedValue)>,
    /// Values of the last request that have not arrived.
    requested: BTreeMap<PointerLocation, (usize, DamagedValue)>,
    /// First value that a key needs, and that no replica has sent.
    lacking: Option<DamagedValue>,
    /// False once such a value was not listed as damage, because a replica has not answered, or the list is full.
    lists_all: bool,
    /// Overwritten or deleted values that no replica has sent.
    overwritten: Vec<DamagedValue>,
    /// Failed write of the new file.
    failure: Option<StoreError>,
}

impl RefillJob {
    pub(super) fn begin(
        store: &Store,
        file: u64,
        names: &FileNames,
        references: Arc<Mutex<ReferenceCache>>,
    ) -> Result<Self, StoreError> {
        let job = GcJob::begin_with(&store.shared, &[file], references)?;
        let mut named = BTreeMap::new();
        for value in names.values() {
            let (segment, offset) = value.location();
            if let Some(number) = job.number_of(segment, offset)?
                && (value.owner != value.key || !named.contains_key(&number))
            {
                named.insert(number, value);
            }
        }
        if named.len() < job.values() {
            let why = "only a damaged table or an unfinished transfer points to some of its values";
            return Err(StoreError::Invalid(why.into()));
        }
        let revisions = BTreeSet::from_iter(named.values().map(|value| value.revision));
        let segments = segments_of(store, [file]);
        store.shared.gc_state.repairs.retain_damaged(&segments, |revision| revisions.contains(&revision));
        Ok(Self {
            file,
            job,
            due: VecDeque::from_iter(named),
            requested: BTreeMap::new(),
            lacking: None,
            lists_all: true,
            overwritten: Vec::new(),
            failure: None,
        })
    }

    /// Verifies and writes a requested value. A failed write ends the job at its next step.
    pub(super) fn add(
        &mut self,
        store: &Store,
        value: &DamagedValue,
        sent: ExportRecord,
    ) -> Result<(), StoreError> {
        let Some((number, requested)) = self.requested.get(&value.location()) else { return Ok(()) };
        let copy = requested.verified(sent, store.options().compression)?;
        if self.failure.is_none() {
            self.failure = self.job.supply(*number, copy).err();
        }
        self.requested.remove(&value.location());
        store.shared.gc_state.repairs.unlist_lacking(value);
        Ok(())
    }

    /// Settles the last request, and makes the next one, for about `bytes_max` bytes. It is empty at the end.
    pub(super) fn next(
        &mut self,
        store: &Store,
        last: FetchOutcome,
        bytes_max: u64,
    ) -> Result<Vec<DamagedValue>, StoreError> {
        self.failure.take().map_or(Ok(()), Err)?;
        if !self.requested.is_empty() && last == FetchOutcome::Repeat {
            return Ok(self.request());
        }
        self.settle(store, last)?;
        let repairs = &store.shared.gc_state.repairs;
        let mut bytes = 0;
        while bytes < bytes_max
            && self.requested.len() < VALUES_MAX
            && let Some((number, value)) = self.due.pop_front()
        {
            let (segment, offset) = value.location();
            match self.job.take_copy(number).or_else(|| repairs.copy_at(segment, offset)) {
                // A read has fetched it.
                Some(copy) if copy.seq == value.revision => self.job.supply(number, copy)?,
                _ => {
                    bytes += value.record_bytes();
                    self.requested.insert(value.location(), (number, value));
                }
            }
        }
        Ok(self.request())
    }

    fn request(&self) -> Vec<DamagedValue> {
        let mut requested = Vec::from_iter(self.requested.values());
        requested.sort_by_key(|(number, _)| *number);
        requested.into_iter().map(|(_, value)| value.clone()).collect()
    }

    /// Notes the requested values that have not arrived. Lists those that no replica has: the operator needs their keys.
    fn settle(&mut self, store: &Store, last: FetchOutcome) -> Result<(), StoreError> {
        let repairs = &store.shared.gc_state.repairs;
        let missing = StoreError::missing_object(self.file).without_advice();
        let why = format!("{missing}, and no other node has sent one of its values");
        for (_, value) in std::mem::take(&mut self.requested).into_values() {
            if !self.lists_all {
                break;
            } else if is_current(store, &value)? {
                self.lists_all = last == FetchOutcome::Answered && repairs.list_lacking(&value, &why);
                self.lacking.get_or_insert(value);
            } else {
                self.overwritten.push(value);
            }
        }
        Ok(())
    }

    /// Returns true if no replica has sent some value that a key needs.
    pub(super) fn lacks_current_value(&self) -> bool {
        self.lacking.is_some()
    }

    /// Compacts the keys of the overwritten values. Unless a snapshot or a past revision needs them, nothing points to them afterwards.
    pub(super) fn drop_overwritten(&self, store: &Store) -> Result<(), StoreError> {
        let objects = self
            .overwritten
            .iter()
            .map(|value| object_of(&value.owner).unwrap_or_else(|| value.owner.clone()));
        let objects = BTreeSet::from_iter(objects);
        let Some((first, last)) = objects.first().zip(objects.last()) else { return Ok(()) };
        store.compact_range(&ScanRange::through(first, last))?;
        store.compact_range(&ScanRange { from: history_of(first).from, to: history_of(last).to })
    }

    /// Replaces the file. If anything still points to a value that has not arrived, returns that one instead, and adds the
    /// others to `rescued`.
    pub(super) fn finish(
        mut self,
        store: &Store,
        rescued: &mut RescuedValues,
    ) -> Result<Option<DamagedValue>, StoreError> {
        let is_whole = self.job.end_supply()?;
        if !is_whole && self.lacking.is_some() && self.lists_all {
            let is_complete = true;
            store.shared.gc_state.repairs.note_search(&[self.file].into(), is_complete);
        }
        match self.lacking.or(self.overwritten.into_iter().next()).filter(|_| !is_whole) {
            Some(obstacle) => self.job.rescue(rescued).map(|()| Some(obstacle)),
            None => self.job.finish().map(|_| None),
        }
    }
}
