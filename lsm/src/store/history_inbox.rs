//! Takes new files and records of jobs from the manifest to the worker that keeps its history.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use kv_manifest::history::{JOB_RECORDS_MAX, JobRecord};
use kv_vfs::WorkerHandle;
use parking_lot::Mutex;

/// Notes for the [`HistoryWorker`].
#[derive(Debug, Default)]
pub(crate) struct HistoryInbox {
    notes: Mutex<HistoryNotes>,
    worker: OnceLock<Arc<dyn WorkerHandle>>,
}

#[derive(Debug, Default)]
pub(super) struct HistoryNotes {
    pub files: BTreeSet<String>,
    /// Records, each with the number of its change-set.
    pub jobs: Vec<(u64, JobRecord)>,
    pub is_stopping: bool,
}

impl HistoryInbox {
    pub(crate) fn attach(&self, worker: Arc<dyn WorkerHandle>) {
        self.worker.get_or_init(|| worker).wake();
    }

    /// Hands over new history files, and the record of a job. Call it under the lock of the manifest: otherwise the worker
    /// could pack the change-set before it has the record.
    pub(crate) fn post(&self, mut files: BTreeSet<String>, job: Option<(u64, JobRecord)>) {
        if files.is_empty() && job.is_none() {
            return;
        }
        let mut notes = self.notes.lock();
        notes.files.append(&mut files);
        if notes.jobs.len() < JOB_RECORDS_MAX {
            notes.jobs.extend(job);
        }
        drop(notes);
        if let Some(worker) = self.worker.get() {
            worker.wake();
        }
    }

    /// Returns all that was posted since the last call.
    pub(super) fn take(&self) -> HistoryNotes {
        let mut notes = self.notes.lock();
        let empty = HistoryNotes { is_stopping: notes.is_stopping, ..HistoryNotes::default() };
        std::mem::replace(&mut *notes, empty)
    }

    /// Waits until the worker has stored all records. The next process packs the remaining manifests.
    pub(crate) fn stop(&self) {
        self.notes.lock().is_stopping = true;
        if let Some(worker) = self.worker.get() {
            worker.wake();
            worker.join();
        }
    }
}
