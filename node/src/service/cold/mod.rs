//! Cold files for operators: [`problems`], status, metrics, recall and verification.

pub(super) mod problems;

use std::sync::Arc;

use kv_api::KvError;
use kv_api::admin::{RecallReport, VerifyReport};
use kv_api::cold::{ColdFileStatus, ColdStatus};
use kv_lsm::cold::{self, ColdStats, ColdVerdict};
use kv_lsm::{Store, StoreError};
use kv_vfs::Patience;

use super::call::ClientCall;
use super::maintenance::run_job;
use super::shared::Shared;
use crate::metrics::Metrics;

/// Returns a [`ColdStatus`] as JSON.
pub(super) async fn status(call: &ClientCall, with_files: bool) -> Result<String, KvError> {
    let is_admin = call.is_admin();
    call.blocking(move |shared| status_json(shared, with_files, is_admin)).await
}

fn status_json(shared: &Shared, with_files: bool, is_admin: bool) -> Result<String, StoreError> {
    let (store, node_id) = (&shared.store, shared.raft.id());
    let stats = store.cold_status();
    let file =
        |ColdVerdict { file, object, decision }| ColdFileStatus { file, object, why: decision.to_string() };
    let verdicts = if with_files { store.cold_report()? } else { Vec::new() };
    let text = |error: StoreError| if is_admin { error.to_string() } else { error.public_text() };
    let status = ColdStatus {
        node_id,
        url: store.options().cold.objects.as_ref().map(|objects| objects.url()),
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
        problems: problems::problems(node_id, &stats, store.unix_ms()),
        last_error: stats.failure.map(|failure| text(failure.error.into())).or(stats.last_error),
        lost_objects: stats.lost_objects,
        segment_files: verdicts.into_iter().map(file).collect(),
    };
    // Texts and whole numbers can always be encoded.
    Ok(serde_json::to_string(&status).unwrap_or_default())
}

/// Moves these files back to the disk; `None`: all.
pub(super) async fn recall(shared: &Arc<Shared>, files: Option<Vec<u64>>) -> Result<RecallReport, KvError> {
    run_job(shared, "recall of cold files".into(), move |shared| {
        let done = files.map_or_else(|| shared.store.recall_all(), |files| shared.store.recall(&files))?;
        let cold::ColdRecall { files, bytes, kept_objects } = done;
        Ok(RecallReport { node_id: shared.raft.id(), files, bytes, kept_objects })
    })
    .await
}

/// Verifies all segments, also those in object storage.
pub(super) async fn verify(shared: &Arc<Shared>) -> Result<VerifyReport, KvError> {
    let verify = |shared: &Shared| cold::waiting(Patience::Background, || verify_segments(&shared.store));
    run_job(shared, "verification of cold files".into(), verify).await
}

/// Verifies all segments. Skips cold files unless this thread may wait for them.
///
/// # Errors
/// The object storage fails. That is no damage.
pub(super) fn verify_segments(store: &Store) -> Result<VerifyReport, StoreError> {
    let mut report = VerifyReport::default();
    // The values of a remapped segment are verified with the segment that owns their file.
    for segment in store.state().segments.values().filter(|segment| !segment.remapped) {
        report.segments += 1;
        match store.verify_segment(segment) {
            Ok(verified) => {
                report.records += verified.records;
                report.bytes += verified.bytes;
            }
            Err(error) if error.object_error().is_some() => return Err(error),
            Err(error) => report.damages.push(error.to_string()),
        }
    }
    Ok(report)
}

impl Shared {
    /// Adds the metrics of cold files. They are some seconds old, so that no caller waits for a hanging disk.
    pub fn cold_metrics(&self, metrics: &mut Metrics<'_>) {
        let ColdStats { files, bytes, released_objects, cache_bytes, counters, .. } =
            self.cached_cold.lock().clone();
        for (name, help, value) in [
            ("files", "Segment files in object storage.", files),
            ("bytes", "Length of the segment files in object storage, in bytes.", bytes),
            ("released_objects", "Unused objects that wait for their deletion.", released_objects),
            ("cache_bytes", "Disk usage of cold values that were read, in bytes.", cache_bytes),
            ("reads_waiting", "Reads of clients that wait for object storage.", self.cold_reads.waiting()),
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
