//! Writes one lost file anew: a GC job whose values come from other replicas.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;

use super::names::FileNames;
use super::{FetchOutcome, segments_of};
use crate::error::{StoreError, missing_object};
use crate::gc::heal::is_current;
use crate::gc::job::GcJob;
use crate::gc::references::ReferenceCache;
use crate::gc::repairs::{DamagedValue, PointerLocation};
use crate::keeping::{history_of, object_of};
use crate::read::values::ScanRange;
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
    /// True until the first value is settled, if the file has waited for this one before.
    is_probing: bool,
    /// First value that a key needs, and that no replica has sent.
    lacking: Option<DamagedValue>,
    /// Overwritten or deleted values that no replica has sent.
    overwritten: Vec<DamagedValue>,
    /// Failed write of the new file.
    failure: Option<StoreError>,
}

/// Next step of a [`RefillJob`].
pub(super) enum RefillNeed {
    Values(Vec<DamagedValue>),
    /// The file cannot be written without this value.
    Lacks(DamagedValue),
    Finish,
}

impl RefillJob {
    /// `obstacle`: the value for which the file has waited. It is requested first, so that no other is fetched in vain.
    pub(super) fn begin(
        store: &Store,
        file: u64,
        names: &FileNames,
        references: Arc<Mutex<ReferenceCache>>,
        obstacle: Option<&DamagedValue>,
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
        let mut due = VecDeque::from_iter(named);
        let probe =
            obstacle.and_then(|known| due.iter().position(|(_, value)| value.revision == known.revision));
        if let Some(probe) = probe.and_then(|position| due.remove(position)) {
            due.push_front(probe);
        }
        let is_probing = probe.is_some();
        let requested = BTreeMap::new();
        Ok(Self {
            file,
            job,
            due,
            requested,
            is_probing,
            lacking: None,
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
        self.is_probing = false;
        Ok(())
    }

    /// Settles the last request, and makes the next one, for about `bytes_max` bytes.
    pub(super) fn next(
        &mut self,
        store: &Store,
        last: FetchOutcome,
        bytes_max: u64,
    ) -> Result<RefillNeed, StoreError> {
        self.failure.take().map_or(Ok(()), Err)?;
        if !self.requested.is_empty() && last == FetchOutcome::Repeat {
            return Ok(self.request());
        }
        if let Some(obstacle) = self.settle(store, last)? {
            return Ok(RefillNeed::Lacks(obstacle));
        }
        let repairs = &store.shared.gc_state.repairs;
        let mut bytes = 0;
        while bytes < bytes_max
            && self.requested.len() < if self.is_probing { 1 } else { VALUES_MAX }
            && let Some((number, value)) = self.due.pop_front()
        {
            let (segment, offset) = value.location();
            match self.job.take_copy(number).or_else(|| repairs.copy_at(segment, offset)) {
                // A read has fetched it.
                Some(copy) if copy.seq == value.revision => {
                    self.job.supply(number, copy)?;
                    self.is_probing = false;
                }
                _ => {
                    bytes += value.record_bytes();
                    self.requested.insert(value.location(), (number, value));
                }
            }
        }
        if !self.requested.is_empty() {
            return Ok(self.request());
        }
        let Some(lacking) = self.lacking.take() else { return Ok(RefillNeed::Finish) };
        let is_complete = true;
        repairs.note_search(&[self.file].into(), is_complete);
        Ok(RefillNeed::Lacks(lacking))
    }

    fn request(&self) -> RefillNeed {
        let mut requested = Vec::from_iter(self.requested.values());
        requested.sort_by_key(|(number, _)| *number);
        RefillNeed::Values(requested.into_iter().map(|(_, value)| value.clone()).collect())
    }

    /// Notes the requested values that have not arrived. Returns one of them if the job is to end now. It goes on after
    /// a lost value only to list the others, whose keys the operator needs.
    fn settle(&mut self, store: &Store, last: FetchOutcome) -> Result<Option<DamagedValue>, StoreError> {
        let repairs = &store.shared.gc_state.repairs;
        let was_probe = !self.requested.is_empty() && std::mem::take(&mut self.is_probing);
        let why = format!("{}, and no other node has sent one of its values", missing_object(self.file));
        for (_, value) in std::mem::take(&mut self.requested).into_values() {
            if is_current(store, &value)? {
                let lists_more = last == FetchOutcome::Answered
                    && repairs.search_of(self.file) != Some(true)
                    && repairs.list_lacking(&value, &why);
                if !lists_more {
                    return Ok(Some(self.lacking.take().unwrap_or(value)));
                }
                self.lacking.get_or_insert(value);
            } else if was_probe {
                // It has outlasted a compaction before.
                return Ok(Some(value));
            } else {
                self.overwritten.push(value);
            }
        }
        Ok(None)
    }

    /// Returns the first overwritten value that no replica has sent.
    pub(super) fn first_overwritten(&self) -> Option<&DamagedValue> {
        self.overwritten.first()
    }

    /// Compacts the keys of these values. Unless a snapshot or a past revision needs them, nothing points to them afterwards.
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

    /// Replaces the file. [`StoreError::Cancelled`] if anything still points to a value that has not arrived.
    pub(super) fn finish(self) -> Result<(), StoreError> {
        self.job.finish_supplied().map(drop)
    }
}
