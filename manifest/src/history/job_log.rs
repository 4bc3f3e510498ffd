//! Writes the file of jobs. It has the records whose change-sets are in no packed file yet, and is never synced.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_vfs::{File, IoMode, Vfs};

use super::jobs::{JOB_RECORDS_MAX, JobRecord, RECORD_BYTES, read_jobs};
use super::remove;
use crate::names::HISTORY_JOBS;

/// The records of the file of jobs, and those that it still lacks.
#[derive(Debug, Default)]
pub(super) struct JobLog {
    /// By the number of the change-set.
    records: BTreeMap<u64, JobRecord>,
    /// Number of the first change-set whose record is not written yet.
    unwritten_from: u64,
    /// Length of the file in bytes; `None` if there is no file.
    bytes: Option<u64>,
    file: Option<Arc<dyn File>>,
    /// True if the file has records that it must lose.
    is_outdated: bool,
}

impl JobLog {
    /// Takes over the file of an earlier process. `last` is the last change-set of that process.
    pub(super) fn load(&mut self, vfs: &dyn Vfs, dir: &Path, last: u64) {
        let (mut found, bytes) = read_jobs(vfs, dir);
        // A new file is written if a crash has left a part of a record, or if later change-sets were undone by a copy.
        found.retain(|number, _| *number <= last);
        self.is_outdated = bytes == 0 || bytes != (found.len() * RECORD_BYTES) as u64;
        self.records.append(&mut found);
        self.unwritten_from = last.saturating_add(1);
        self.bytes = Some(bytes);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.unwrap_or(0)
    }

    pub(super) fn get(&self, number: u64) -> Option<JobRecord> {
        self.records.get(&number).copied()
    }

    pub(super) fn add(&mut self, number: u64, record: JobRecord) {
        if self.records.len() < JOB_RECORDS_MAX {
            self.records.insert(number, record);
        }
    }

    /// Drops the records up to change-set `last`.
    pub(super) fn forget(&mut self, last: u64) {
        let before = self.records.len();
        self.records.retain(|number, _| *number > last);
        self.is_outdated |= self.records.len() < before;
    }

    /// Brings the file up to date. After an error, the next call writes it anew.
    pub(super) fn write(&mut self, vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
        if self.is_outdated {
            remove(vfs, dir, HISTORY_JOBS)?;
            *self = Self { records: std::mem::take(&mut self.records), ..Self::default() };
        }
        self.append(vfs, &dir.join(HISTORY_JOBS)).inspect_err(|_| self.is_outdated = true)
    }

    fn append(&mut self, vfs: &dyn Vfs, path: &Path) -> io::Result<()> {
        let unwritten = self.records.range(self.unwritten_from..);
        let Some((&last, _)) = unwritten.clone().next_back() else { return Ok(()) };
        let mut encoded = Vec::new();
        unwritten.for_each(|(number, record)| record.encode(*number, &mut encoded));
        let file = match (self.file.take(), self.bytes) {
            (Some(file), _) => file,
            (None, Some(_)) => vfs.open(path, IoMode::Buffered)?,
            (None, None) => vfs.create(path, IoMode::Buffered)?,
        };
        file.mark_deferrable();
        file.write_at(&encoded, self.bytes())?;
        self.bytes = Some(self.bytes() + encoded.len() as u64);
        self.unwritten_from = last.saturating_add(1);
        self.file = Some(file);
        Ok(())
    }
}
