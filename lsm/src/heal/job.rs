//! Writes one file anew: a GC job that gets the values which it cannot read from other replicas.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use kv_vfs::{Patience, Yielder};
use parking_lot::Mutex;

use super::files::{FileFault, is_current, segments_of};
use super::lost_values::{DamagedValue, PointerLocation, ValueCopy};
use super::names::FileNames;
use super::relocated::RelocatedValues;
use crate::cold::access::waiting;
use crate::compaction::KeyRange;
use crate::error::StoreError;
use crate::gc::job::GcJob;
use crate::gc::references::ReferenceCache;
use crate::keeping::{history_of, object_of};
use crate::range::ScanRange;
use crate::store::{ExportRecord, Store};

/// Maximum number of values in one request.
const VALUES_MAX: usize = 4_096;

/// Meaning of the values of a [`HealStep::Fetch`](super::HealStep::Fetch) that have not arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchOutcome {
    /// Each other replica lacks them.
    Answered,
    /// A replica that has not answered may have them. The healer goes on without it.
    Unanswered,
    /// They are to be requested again.
    Repeat,
}

/// Reason why a file was not replaced: something points to a value that it cannot get.
pub(super) enum Obstacle {
    /// A key or a kept version has the value.
    Current {
        value: DamagedValue,
        /// True if all such values of the file are listed.
        lists_all: bool,
    },
    /// Only a snapshot or a past revision has the value.
    Overwritten,
    /// No readable version has the value, so its name is unknown.
    Unnamed,
}

/// A file with a fault, and the job that replaces it. A drop deletes the new file.
pub(super) struct HealJob {
    file: u64,
    fault: FileFault,
    job: GcJob,
    /// Numbers of the values that cannot be read, and have not arrived.
    unreadable: BTreeSet<usize>,
    /// Those of them whose names are unknown, each with the error of its read.
    unnamed: BTreeMap<usize, String>,
    /// Values that were not requested yet, each with its number.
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

impl HealJob {
    /// Begins the job, and finds the values that it must fetch. For that, it reads all values of a damaged file.
    pub(super) fn begin(
        store: &Store,
        file: u64,
        fault: FileFault,
        references: Arc<Mutex<ReferenceCache>>,
    ) -> Result<Self, StoreError> {
        let job = GcJob::begin_healing(&store.shared, file, references)?;
        let mut job = Self {
            file,
            fault,
            unreadable: (0..job.values()).collect(),
            job,
            unnamed: BTreeMap::new(),
            due: VecDeque::new(),
            requested: BTreeMap::new(),
            lacking: None,
            lists_all: true,
            overwritten: Vec::new(),
            failure: None,
        };
        job.use_results_of_reads(store)?;
        match fault {
            FileFault::Damaged => waiting(Patience::Client, || job.verify_values())?,
            FileFault::Missing => job.unnamed.extend(job.unreadable.iter().map(|it| (*it, String::new()))),
        }
        Ok(job)
    }

    /// Writes the copies that reads have fetched, and notes the values that they have listed. Only a read knows the key and
    /// the revision that a record must have.
    fn use_results_of_reads(&mut self, store: &Store) -> Result<(), StoreError> {
        let lost_values = &store.shared.gc_state.lost_values;
        let pointers = self.job.pointers();
        for (location, number) in &pointers {
            if let Some(copy) = lost_values.copy_at(*location) {
                self.supply(*number, copy)?;
            } else if let Some(why) = lost_values.error_at(*location) {
                self.unnamed.insert(*number, why);
            }
        }
        self.unnamed.retain(|number, _| self.unreadable.contains(number));
        let is_live = |location| pointers.binary_search_by_key(&location, |(at, _)| *at).is_ok();
        lost_values.prune(&segments_of(store, [self.file]), &is_live);
        Ok(())
    }

    fn verify_values(&mut self) -> Result<(), StoreError> {
        let mut yielder = Yielder::default();
        for number in self.unreadable.iter().copied() {
            if !self.unnamed.contains_key(&number) {
                match self.job.verify_value(number) {
                    Ok(bytes) => yielder.count(bytes),
                    Err(error) if error.is_lost() => _ = self.unnamed.insert(number, error.without_advice()),
                    Err(error) => return Err(error),
                }
            }
        }
        self.unreadable = self.unnamed.keys().copied().collect();
        Ok(())
    }

    pub(super) fn file(&self) -> u64 {
        self.file
    }

    /// Returns true if the job needs a value whose name is unknown.
    pub(super) fn lacks_names(&self) -> bool {
        !self.unnamed.is_empty()
    }

    /// Takes the names of the values that must be fetched.
    pub(super) fn name_values(&mut self, names: &FileNames) {
        let mut named = BTreeMap::new();
        for value in names.values() {
            if let Some(number) = self.job.number_of(value.location())
                && let Some(why) = self.unnamed.get(&number)
                && (value.owner != value.key || !named.contains_key(&number))
            {
                named.insert(
                    number,
                    if self.fault == FileFault::Damaged { value.damaged_by(why) } else { value },
                );
            }
        }
        self.unnamed.retain(|number, _| !named.contains_key(number));
        self.due = named.into_iter().collect();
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
            self.failure = self.supply(*number, copy).err();
        }
        self.requested.remove(&value.location());
        store.shared.gc_state.lost_values.unlist(value);
        Ok(())
    }

    fn supply(&mut self, number: usize, copy: ValueCopy) -> Result<(), StoreError> {
        if self.unreadable.contains(&number) {
            self.job.supply(number, copy)?;
            self.unreadable.remove(&number);
        }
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
        let mut bytes = 0;
        while bytes < bytes_max
            && self.requested.len() < VALUES_MAX
            && let Some((number, value)) = self.due.pop_front()
        {
            if let Some(copy) = store.shared.gc_state.lost_values.copy_at(value.location()) {
                self.supply(number, copy)?;
            } else {
                bytes += value.record_bytes();
                self.requested.insert(value.location(), (number, value));
            }
        }
        Ok(self.request())
    }

    fn request(&self) -> Vec<DamagedValue> {
        let mut requested = Vec::from_iter(self.requested.values());
        requested.sort_by_key(|(number, _)| *number);
        requested.into_iter().map(|(_, value)| value.clone()).collect()
    }

    /// Notes the requested values that have not arrived. Lists those that are lost: the operator needs their keys.
    fn settle(&mut self, store: &Store, last: FetchOutcome) -> Result<(), StoreError> {
        let lost_values = &store.shared.gc_state.lost_values;
        let missing = StoreError::missing_object(self.file).without_advice();
        let unsent = format!("{missing}, and no other node has sent one of its values");
        for (_, value) in std::mem::take(&mut self.requested).into_values() {
            if !self.lists_all {
                break;
            } else if is_current(store, &value)? {
                self.lists_all = match self.fault {
                    FileFault::Damaged => lost_values.list_lacking(value.clone()),
                    FileFault::Missing => {
                        last == FetchOutcome::Answered && lost_values.list_lacking(value.with_error(&unsent))
                    }
                };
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

    /// Compacts the keys of the values that have not arrived. Unless a snapshot or a past revision needs them, nothing points
    /// to them afterwards.
    pub(super) fn drop_overwritten(&self, store: &Store) -> Result<(), StoreError> {
        if self.lacks_names() {
            return compact_pointers_to(store, &segments_of(store, [self.file]));
        }
        let objects = self
            .overwritten
            .iter()
            .map(|value| object_of(&value.owner).unwrap_or_else(|| value.owner.clone()));
        let objects = BTreeSet::from_iter(objects);
        let Some((first, last)) = objects.first().zip(objects.last()) else { return Ok(()) };
        store.compact_range(&ScanRange::through(first, last))?;
        store.compact_range(&ScanRange { from: history_of(first).from, to: history_of(last).to })
    }

    /// Replaces the file. If anything still points to a value that has not arrived, the file stays, and the values that have
    /// arrived are added to `relocated`.
    pub(super) fn finish(mut self, relocated: &mut RelocatedValues) -> Result<Option<Obstacle>, StoreError> {
        let lists_all = self.lists_all && self.unnamed.is_empty();
        if self.job.leave_out(&self.unreadable)? {
            return waiting(Patience::Client, || self.job.finish_healing()).map(|()| None);
        }
        self.job.relocate(relocated)?;
        Ok(Some(match self.lacking {
            Some(value) => Obstacle::Current { value, lists_all },
            None if self.unnamed.is_empty() => Obstacle::Overwritten,
            None => Obstacle::Unnamed,
        }))
    }
}

/// Compacts the keys of all tables that point to these segments, which drops their overwritten values.
pub(super) fn compact_pointers_to(store: &Store, segments: &BTreeSet<u64>) -> Result<(), StoreError> {
    let tables = store.shared.tree.view().tables.clone();
    let metas = tables.iter().map(|table| &table.meta);
    let range = KeyRange::hull(metas.filter(|meta| store.shared.manifest.may_point_to(meta.id, segments)));
    drop(tables);
    range.map_or(Ok(()), |range| store.compact_range(&ScanRange::through(&range.smallest, &range.largest)))
}
