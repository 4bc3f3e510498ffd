//! Extras of the versions in a memtable. They are kept beside the tree, so that versions without any take no more memory.

use std::collections::BTreeMap;

use kv_vlog::{KEPT_PREFIX, index_of};

use super::history::Write;
use crate::extras::{VersionExtras, VersionMetadata};
use crate::key::{InternalValue, Seq};

type KeyAndExtras = (Box<[u8]>, VersionExtras);

/// Extras by sequence number.
#[derive(Debug, Default)]
pub(super) struct ExtrasBySeq {
    /// Write times of whole log entries, ascending. Under load, there is about one run for each second.
    runs: Vec<TimeRun>,
    /// First log entry with each shift of revisions, and this shift.
    shifts: Vec<(u64, u64)>,
    /// All extras of single versions. They take precedence over `runs`.
    of_versions: BTreeMap<Seq, VersionExtras>,
    /// Extras of the hidden keys of kept versions. An object, its old version and its delete marker share a sequence number.
    of_hidden: BTreeMap<Seq, Vec<KeyAndExtras>>,
}

/// Consecutive log entries with the same write time.
#[derive(Debug)]
struct TimeRun {
    first_index: u64,
    last_index: u64,
    seconds: u32,
}

impl ExtrasBySeq {
    /// Sets the write time of all versions of a log entry. Entries must come in order. Returns the added memory in bytes.
    #[inline]
    pub(super) fn set_write_time(&mut self, index: u64, seconds: u32) -> usize {
        match self.runs.last_mut() {
            Some(run) if run.seconds == seconds && run.last_index + 1 == index => {
                run.last_index = index;
                0
            }
            _ => {
                self.runs.push(TimeRun { first_index: index, last_index: index, seconds });
                size_of::<TimeRun>()
            }
        }
    }

    /// Sets the shift of the revisions from this log entry on. Entries must come in order.
    pub(super) fn set_shift(&mut self, index: u64, shift: u64) {
        if self.shifts.last().is_none_or(|(_, last)| *last != shift) {
            self.shifts.push((index, shift));
        }
    }

    /// Sets the extras of one version. Returns the added memory in bytes.
    pub(super) fn set(&mut self, seq: Seq, extras: VersionExtras) -> usize {
        let bytes = extras.memory_bytes();
        self.of_versions.insert(seq, extras);
        bytes
    }

    /// [`ExtrasBySeq::set`] for a hidden key.
    pub(super) fn set_hidden(&mut self, key: &[u8], seq: Seq, extras: VersionExtras) -> usize {
        let bytes = extras.memory_bytes() + key.len();
        self.of_hidden.entry(seq).or_insert_with(|| Vec::with_capacity(1)).push((key.into(), extras));
        bytes
    }

    fn of_hidden(&self, key: &[u8], seq: Seq) -> Option<&VersionExtras> {
        self.of_hidden.get(&seq)?.iter().rfind(|(hidden, _)| **hidden == *key).map(|(_, extras)| extras)
    }

    /// Returns the extras of a version.
    #[inline]
    pub(super) fn of(&self, key: &[u8], (seq, value): &Write) -> VersionExtras {
        // The tombstones of joined parts have the sequence number of their join.
        if matches!(value, InternalValue::Tombstone) {
            return VersionExtras::default();
        }
        if !self.of_hidden.is_empty()
            && key.starts_with(KEPT_PREFIX)
            && let Some(extras) = self.of_hidden(key, *seq)
        {
            return extras.clone();
        }
        if let Some(extras) = self.of_versions.get(seq) {
            return extras.clone();
        }
        let index = index_of(*seq);
        let run = self.runs.get(self.runs.partition_point(|run| run.last_index < index));
        let revision =
            self.shifts.iter().rfind(|(first, _)| *first <= index).map_or(0, |(_, shift)| seq + shift);
        let written_at = run.filter(|run| run.first_index <= index).map(|run| run.seconds);
        VersionMetadata::of_time(written_at).with_revision(revision).into()
    }
}
