//! Coverage of a run: counts the kinds of operations that it has reached. A test shows nothing about the
//! others.

use std::collections::BTreeMap;

use kv_manifest::names::{self, FileName};
use kv_vfs::Op;
use parking_lot::Mutex;

/// Number of events of each kind.
#[derive(Debug, Default)]
pub struct Coverage {
    seen: Mutex<BTreeMap<String, u64>>,
    failures: Mutex<Vec<String>>,
}

impl Coverage {
    /// Counts one event of this kind.
    pub fn note(&self, what: impl Into<String>) {
        self.add(what, 1);
    }

    /// Counts several events of this kind.
    pub fn add(&self, what: impl Into<String>, times: u64) {
        *self.seen.lock().entry(what.into()).or_default() += times;
    }

    /// Records the description of a failure after which the run continues.
    pub fn note_failure(&self, description: String) {
        self.failures.lock().push(description);
    }

    /// Returns the descriptions of the failures.
    #[must_use]
    pub fn failures(&self) -> Vec<String> {
        self.failures.lock().clone()
    }

    /// Counts a crash point: by the stage of the workload, and by operation, kind of file and worker.
    pub fn note_point(&self, stage: &str, worker: Option<String>, op: &Op) {
        self.note(format!("in {stage}"));
        self.note(kind_of_point(worker, op));
    }

    /// Returns the number of crash points with the same operation, kind of file and worker.
    #[must_use]
    pub fn count_points(&self, worker: Option<String>, op: &Op) -> u64 {
        self.count(&kind_of_point(worker, op))
    }

    /// Counts the file operations of a recovery.
    pub fn note_recovery(&self, ops: &[Op]) {
        ops.iter().for_each(|op| self.note(format!("{:?} {} while recovering", op.kind, kind_of_file(op))));
    }

    /// Returns the number of events of this kind.
    #[must_use]
    pub fn count(&self, what: &str) -> u64 {
        self.seen.lock().get(what).copied().unwrap_or(0)
    }

    /// Checks that there was an event of each of these kinds.
    ///
    /// # Panics
    /// If there was none of some kind.
    #[track_caller]
    pub fn require(&self, kinds: &[&str]) {
        let missing: Vec<_> = kinds.iter().filter(|kind| self.count(kind) == 0).collect();
        assert!(missing.is_empty(), "never reached: {missing:?}, only\n{}", self.table());
    }

    /// Returns the number of events of each kind, one line each.
    #[must_use]
    pub fn table(&self) -> String {
        self.seen.lock().iter().map(|(what, times)| format!("{times:>9}  {what}\n")).collect()
    }
}

fn kind_of_point(worker: Option<String>, op: &Op) -> String {
    format!("{:?} {} by {}", op.kind, kind_of_file(op), worker.as_deref().unwrap_or("the caller"))
}

/// Returns the kind of an operation's file, by its name; after a rename, by the new name.
fn kind_of_file(op: &Op) -> &'static str {
    let name = op.to.as_ref().unwrap_or(&op.path).file_name().and_then(|name| name.to_str());
    match name.and_then(names::parse) {
        Some(FileName::Manifest(_)) => "manifest",
        Some(FileName::Segment(_)) => "segment",
        Some(FileName::Recycled(_)) => "recycled file",
        Some(FileName::Obsolete(_)) => "obsolete file",
        Some(FileName::Table(_)) => "table",
        Some(FileName::Current) => "CURRENT",
        Some(FileName::Temporary) => "temporary",
        Some(FileName::Lock) => "LOCK",
        Some(FileName::Place) => "PLACE",
        Some(FileName::Clock) => "CLOCK",
        Some(FileName::Changes) => "CHANGES",
        Some(FileName::Reserve) => "RESERVE",
        Some(FileName::Stub(_)) => "stub",
        Some(FileName::Warm(_)) => "cache",
        None if name == Some(names::DISKS) => "DISKS",
        None if name == Some("requests") => "mark of a request",
        None if name == Some(names::HISTORY_JOBS) => "file of jobs",
        None if name.is_some_and(names::is_history) => "history file",
        None if name.and_then(names::changes_start).is_some() => "file of changes",
        None => "directory",
    }
}
