//! Cold files for operators: problems, status, metrics, recall and verification.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::admin::{Problem, RecallReport, VerifyReport};
use kv_api::cold::{ColdFileStatus, ColdStatus};
use kv_lsm::cold::{self, ColdStats, ColdVerdict, DiskState};
use kv_lsm::{Store, StoreError};
use kv_vfs::{ObjectErrorKind, Patience};
use parking_lot::Mutex;

use super::maintenance::run_job;
use super::shared::Shared;
use crate::metrics::Metrics;
use crate::raft::{RaftNode, problem_of};
use crate::value_disks::{object_storage_url, set_of, statuses};

/// Duration from which on an outage of the object storage is a problem, in ms.
const UNREACHABLE_AFTER_MS: u64 = 60_000;

/// Replaces an error that may have the path of a value disk.
const DISK_WORK_FAILED: &str =
    "work on a value disk has failed; an administrator without prefixes sees the reason";

/// Returns the state of the cold files.
pub(super) fn status(shared: &Shared, with_files: bool, sees_all: bool) -> Result<ColdStatus, StoreError> {
    let (store, node_id) = (&shared.store, shared.raft.id());
    let stats = store.cold_status();
    let file = |ColdVerdict { file, object, decision }| {
        let why = if set_of(store).is_some() { decision.text_on_disks() } else { decision.to_string() };
        ColdFileStatus { file, object, why }
    };
    let verdicts = if with_files { store.cold_report()? } else { Vec::new() };
    let text = |error: StoreError| if sees_all { error.to_string() } else { error.public_text() };
    let last_error =
        stats.failure.clone().map(|failure| text(failure.error.into())).or(stats.last_error.clone());
    let hides_paths = !sees_all && set_of(store).is_some();
    Ok(ColdStatus {
        node_id,
        url: object_storage_url(store),
        home: cold::home_name(stats.home),
        paused: stats.is_paused,
        files: stats.files,
        bytes: stats.bytes,
        released_objects: stats.released_objects,
        cache_bytes: stats.cache_bytes,
        cache_bytes_max: stats.cache_bytes_max,
        moved_bytes: stats.counters.moved_bytes,
        reads: stats.counters.reads,
        read_bytes: stats.counters.read_bytes,
        failed_reads: stats.counters.failed_reads,
        problems: problems_of_store(node_id, &stats, store),
        last_error: last_error.map(|why| if hides_paths { DISK_WORK_FAILED.into() } else { why }),
        lost_objects: stats.lost_objects,
        segment_files: verdicts.into_iter().map(file).collect(),
        has_value_disks: set_of(store).is_some(),
    })
}

/// Moves these files back to the disk; `None`: all.
pub(super) async fn recall(shared: &Arc<Shared>, files: Option<Vec<u64>>) -> Result<RecallReport, KvError> {
    run_job(shared, "recall of cold files".into(), move |shared| {
        let done = files.map_or_else(|| shared.store.recall_all(), |files| shared.store.recall(&files))?;
        let cold::ColdRecall { files, bytes, kept_objects } = done;
        Ok(kv_api::report!(RecallReport { node_id: shared.raft.id(), files, bytes, kept_objects }))
    })
    .await
}

/// Verifies all segments, also those on value disks. Skips files in object storage unless this thread may wait for them.
///
/// # Errors
/// The object storage fails. A value disk cannot be read, and no other file is damaged.
pub(super) fn verify_segments(store: &Store) -> Result<VerifyReport, StoreError> {
    let has_disks = set_of(store).is_some();
    let is_out_of_reach = |error: &StoreError| {
        let is_any_absent = || statuses(store).iter().any(|disk| disk.state == DiskState::Absent);
        error.object_error().is_some() || error.is_missing_object() && is_any_absent()
    };
    let mut report = VerifyReport::default();
    let mut unread_files = 0;
    // The values of a remapped segment are verified with the segment that owns their file.
    for segment in store.state().segments.values().filter(|segment| !segment.remapped) {
        report.segments += 1;
        let verify = || store.verify_segment(segment);
        // Each file waits anew, so that an absent disk does not hide the damage on the others.
        match if has_disks { cold::waiting(Patience::Background, verify) } else { verify() } {
            Ok(verified) => {
                report.records += verified.records;
                report.bytes += verified.bytes;
            }
            Err(error) if has_disks && is_out_of_reach(&error) => unread_files += 1,
            Err(error) if error.object_error().is_some() => return Err(error),
            Err(error) => report.damages.push(error.to_string()),
        }
    }
    if unread_files > 0 {
        let why = format!(
            "{unread_files} of {} segments were not verified, because their value disk is absent or does not answer: \
             see `kvadmin disk list`",
            report.segments
        );
        if report.damages.is_empty() {
            // Unlike after the error of the disk, the client does not repeat the verification.
            return Err(StoreError::Invalid(why));
        }
        report.damages.push(why);
    }
    Ok(report)
}

/// Last known state of the cold files.
#[derive(Debug, Default)]
pub(super) struct ColdMonitor(Mutex<ColdStats>);

impl ColdMonitor {
    /// Renews the state, and reports its problems.
    pub(super) fn update(&self, raft: &RaftNode, store: &Store) {
        let stats = store.cold_status();
        raft.set_problems("cold", problems_of_store(raft.id(), &stats, store));
        *self.0.lock() = stats;
    }

    /// Adds the metrics. `reads_waiting`: reads of clients that wait for object storage now.
    pub(super) fn metrics(&self, reads_waiting: u64, metrics: &mut Metrics<'_>) {
        let ColdStats { files, bytes, released_objects, cache_bytes, counters, .. } = self.0.lock().clone();
        for (name, help, value) in [
            ("files", "Segment files in object storage.", files),
            ("bytes", "Length of the segment files in object storage, in bytes.", bytes),
            ("released_objects", "Unused objects that wait for their deletion.", released_objects),
            ("cache_bytes", "Disk usage of cold values that were read, in bytes.", cache_bytes),
            ("reads_waiting", "Reads of clients that wait for object storage.", reads_waiting),
        ] {
            metrics.gauge(&format!("kvnode_cold_{name}"), help, value);
        }
        for (name, help, value) in [
            ("moved_bytes", "Bytes moved to object storage since start.", counters.moved_bytes),
            ("recalled_files", "Files moved back to the disk since start.", counters.recalled_files),
            (
                "collected_files",
                "Cold files rewritten by garbage collection since start.",
                counters.collected_files,
            ),
            ("deleted_objects", "Objects deleted since start.", counters.deleted_objects),
            ("reads", "Requests to object storage for cold values since start.", counters.reads),
            ("read_bytes", "Bytes of cold values read from object storage since start.", counters.read_bytes),
            ("cache_hits", "Reads of cold values from the cache since start.", counters.cache_hits),
            ("failed_reads", "Failed requests for cold values since start.", counters.failed_reads),
            ("wrong_reads", "Answers of object storage with wrong bytes since start.", counters.wrong_reads),
        ] {
            metrics.counter(&format!("kvnode_cold_{name}_total"), help, value);
        }
    }
}

/// Returns the problems with the cold files. Value disks report their own states, and their missing files.
fn problems_of_store(id: u64, stats: &ColdStats, store: &Store) -> Vec<Problem> {
    if set_of(store).is_some() { Vec::new() } else { problems(id, stats, store.unix_ms()) }
}

/// Returns the problems of node `id` with its object storage. They have neither its address nor its answer: all users,
/// and the status page, can read them.
fn problems(id: u64, stats: &ColdStats, now_ms: u64) -> Vec<Problem> {
    let problem = |kind: &str, what: String| problem_of(id, kind, format!("node {id} {what}"));
    let failure = stats.failure.as_ref().and_then(|failure| {
        let ms = now_ms.saturating_sub(failure.since_unix_ms);
        let effect = "so it cannot read or move cold values";
        let details = "`kvadmin cold status --all-nodes` shows administrators the last error";
        if failure.error.kind == ObjectErrorKind::Denied {
            let what =
                format!("has no access to its object storage, {effect}; check cold.url, cold.key_file and the credentials");
            return Some(problem("cold-denied", format!("{what}; {details}")).vouched());
        }
        let what = format!("has not reached its object storage for {} s, {effect}; {details}", ms / 1000);
        (ms >= UNREACHABLE_AFTER_MS).then(|| problem("cold-unreachable", what).vouched())
    });
    let lost = stats.lost_objects.first().map(|first| {
        let what = format!("misses {} of its objects, such as {first}", stats.lost_objects.len());
        let advice = match stats.lost_objects.len() as u64 >= stats.files {
            true => "these are all, so it moves no file; check cold.url",
            false => "remove any lifecycle rule",
        };
        problem("cold-lost", format!("{what}: {advice}, then see docs/runbook.md")).vouched()
    });
    let clone = stats.foreign_claims.first().map(|claim| {
        let home = cold::home_name(stats.home);
        let what = format!(
            "deletes no objects, because a clone of its machine uses the folder {home}, too: stop the clone for \
             good, and release its claim"
        );
        let command = Some(format!("kvadmin cold release {home}/claims/{claim:016x}"));
        problem("cold-home", what).with_command(command).vouched()
    });
    failure.into_iter().chain(lost).chain(clone).collect()
}

#[cfg(test)]
mod tests {
    use kv_lsm::cold::ColdFailure;
    use kv_vfs::ObjectError;

    use super::*;

    /// Catches: an alert for each short outage; wrong credentials that are reported only after a minute.
    #[test]
    fn an_outage_is_a_problem_after_a_minute() {
        let kinds = |stats: &ColdStats, now_ms| -> Vec<_> {
            problems(2, stats, now_ms).into_iter().map(|problem| problem.kind).collect()
        };
        let failing = |kind| {
            let error = ObjectError { kind, request: "get".into(), cause: "why".into() };
            ColdStats { failure: Some(ColdFailure { error, since_unix_ms: 5 }), ..ColdStats::default() }
        };
        assert!(kinds(&failing(ObjectErrorKind::Unreachable), 60_004).is_empty());
        assert_eq!(kinds(&failing(ObjectErrorKind::Unreachable), 60_005), ["cold-unreachable"]);
        assert_eq!(kinds(&failing(ObjectErrorKind::Denied), 5), ["cold-denied"]);
        let both =
            ColdStats { lost_objects: vec!["a/b".into()], foreign_claims: vec![7], ..ColdStats::default() };
        assert_eq!(kinds(&both, 0), ["cold-lost", "cold-home"]);
    }
}
