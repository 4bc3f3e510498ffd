//! Reports on the store for clients: statistics, GC and kept data. `kvadmin` makes those on files that it reads itself.

use std::collections::BTreeMap;

use kv_api::admin::{GcFile, GcHeld, GcPin, GcPlan, GcStatus, GcTotals, KeptData, WITHHELD};
use kv_api::report;
use kv_api::stats::{
    BlockCache, Compactions, Disk, Flushes, Level, Memory, Reads, Segments, Stalls, Stats, ValueCache, Waits,
    Written,
};
use kv_lsm::gc::{Candidate, Eligibility, FileDecision, FileGarbage, IneligibleReason, Plan, Priority};
use kv_lsm::{GcStats, HeldCensus, HeldValue, PinOwner, PinnedFile, Store, StoreError};
use kv_vlog::index_of;

/// Converts the statistics of the store for clients.
#[must_use]
pub fn stats(node_id: u64, stats: &kv_lsm::Stats) -> Stats {
    let kv_lsm::Stats { caches, value_cache, compactions, .. } = stats;
    let kv_lsm::WriteStats { user_bytes, segment_bytes, gc_bytes, table_bytes, other_bytes } = stats.written;
    let kv_lsm::ReadStats { gets, blocks, values } = stats.reads;
    let amplification = stats.written.amplification();
    report!(Stats {
        node_id,
        levels: (0..).zip(&stats.levels).map(level).collect(),
        memory: report!(Memory {
            memtable_bytes: stats.memtable_bytes,
            memtables_waiting: stats.memtables_waiting,
            unflushed_bytes: stats.unflushed_bytes,
            waiting_bytes: stats.waiting_bytes,
            snapshots: stats.snapshots,
        }),
        segments: report!(Segments {
            count: stats.segments,
            bytes: stats.segment_bytes,
            live_bytes: stats.live_bytes,
            garbage_bytes: stats.garbage_bytes(),
            recycled_files: stats.recycled_files,
            recycled_bytes: stats.recycled_bytes,
            held_bytes: stats.held_bytes,
        }),
        disk: report!(Disk {
            bytes: stats.disk_bytes,
            needed_bytes: stats.needed_bytes(),
            amplification: stats.space_amplification(),
        }),
        written: report!(Written {
            user_bytes,
            segment_bytes,
            gc_bytes,
            table_bytes,
            other_bytes,
            amplification
        }),
        reads: report!(Reads { gets, blocks, values, amplification: stats.reads.amplification() }),
        block_cache: report!(BlockCache {
            hits: caches.hits,
            misses: caches.misses,
            bytes: caches.bytes,
            bytes_max: caches.bytes_max,
            blocks_read: caches.data_blocks_read,
            bytes_read: caches.bytes_read,
            open_files: caches.open_files,
            files_opened: caches.files_opened,
        }),
        value_cache: report!(ValueCache {
            hits: value_cache.hits,
            misses: value_cache.misses,
            values: value_cache.values,
            bytes: value_cache.bytes,
            bytes_max: value_cache.bytes_max,
        }),
        stalls: stalls(&stats.stalls),
        flushes: report!(Flushes { done: stats.flushes, running: stats.is_flushing }),
        compactions: report!(Compactions {
            running: stats.compactions_running,
            running_max: compactions.running_max,
            merges: compactions.merges,
            moves: compactions.moves,
            read_bytes: compactions.read_bytes,
            written_bytes: compactions.written_bytes,
        }),
        gc: gc_totals(stats.collected),
    })
}

pub(super) fn level((number, level): (u64, &kv_lsm::LevelStats)) -> Level {
    let kv_lsm::LevelStats { tables, bytes, entries, tombstones, values, value_bytes } = *level;
    report!(Level { level: number, tables, bytes, entries, tombstones, values, value_bytes })
}

fn stalls(stalls: &kv_lsm::StallStats) -> Stalls {
    // Element `bits` of `micros` counts the waits of less than 2^`bits` microseconds.
    let waits = |(bits, count): (u32, &u64)| report!(Waits { below_micros: 1 << bits, count: *count });
    report!(Stalls {
        slowed: stalls.slowed,
        slowed_for_space: stalls.slowed_for_space,
        stopped: stalls.stopped,
        micros_sum: stalls.micros_sum,
        space_micros_sum: stalls.space_micros_sum,
        micros_max: stalls.micros_max,
        waits: (0..).zip(&stalls.micros).filter(|(_, count)| **count > 0).map(waits).collect(),
    })
}

/// Returns the state and the plan of value GC. `any_garbage`: plans as if disk space were low. Without `sees_all`, it quotes no
/// error, which may name a key or a path.
pub fn gc_status(store: &Store, any_garbage: bool, sees_all: bool) -> Result<GcStatus, StoreError> {
    let priority_min = if any_garbage { Priority::Emergency } else { Priority::Normal };
    let mut report = store.gc_report(priority_min)?;
    let mut last_error = store.gc_last_error();
    if !sees_all {
        last_error = last_error.map(|_| WITHHELD.into());
        for (_, verdict) in &mut report.decision.verdicts {
            if let FileDecision::Obstacle(IneligibleReason::Damaged(why)) = verdict {
                *why = WITHHELD.into();
            }
        }
    }
    let downloads = HeldValue::census(store);
    let mut files_in_log = Vec::new();
    let mut garbage_billionths = BTreeMap::new();
    for (file, verdict) in &report.decision.verdicts {
        match FileGarbage::of(verdict) {
            FileGarbage::Unknown => files_in_log.push(*file),
            FileGarbage::Percent(percent) => {
                _ = garbage_billionths.insert(*file, (percent * 1e7).round() as u32)
            }
            FileGarbage::Unreferenced => {}
        }
    }
    let files = report.candidates.into_iter().zip(report.decision.verdicts);
    Ok(report!(GcStatus {
        paused: store.gc_is_paused(),
        emergency: report.decision.priority == Priority::Emergency,
        plan: report.decision.plan.map(gc_plan),
        files: files.map(|(candidate, (_, verdict))| gc_file(candidate, &verdict)).collect(),
        held: report.held.into_iter().map(|file| gc_held(file, &downloads)).collect(),
        pins: report.pins.into_iter().map(gc_pin).collect(),
        snapshots: report.snapshots,
        totals: gc_totals(store.gc_stats()),
        last_error,
        files_in_log,
        garbage_billionths,
    }))
}

/// Returns what the store keeps besides its current data, and for whom.
pub fn kept_data(store: &Store) -> Result<Vec<KeptData>, StoreError> {
    let report = store.gc_report(Priority::Normal)?;
    let (first, flushed) = (store.log().state().purged, store.flushed());
    // Tables do not point to the values of unflushed entries yet, so these would count as garbage.
    let is_flushed = |index| flushed.is_some_and(|flushed| index <= flushed.index);
    let log = report.candidates.iter().filter(|candidate| {
        matches!(candidate.usage.standing, Eligibility::AboveFloor { last_index } if is_flushed(last_index))
    });
    let log_bytes =
        log.map(|candidate| candidate.usage.file_bytes.saturating_sub(candidate.usage.live_bytes));
    let entries = flushed.map_or(0, |at| at.index).saturating_sub(first.map_or(0, |at| at.index));
    let log = report!(KeptData {
        kept_for: "log for other nodes".into(),
        count: entries,
        bytes: Some(log_bytes.sum())
    });
    let newest = store.applied().map_or(0, |at| at.index);
    let past = store.oldest_revision().map(|oldest| {
        report!(KeptData {
            kept_for: "past revisions".into(),
            count: newest.saturating_sub(index_of(oldest)),
            bytes: None,
        })
    });
    let HeldCensus { values, by_file, .. } = HeldValue::census(store);
    let downloads = (values > 0).then(|| {
        let held = report.held.iter().filter(|file| by_file.contains_key(&file.file));
        let bytes = Some(held.map(|file| file.bytes).sum());
        report!(KeptData { kept_for: DOWNLOADS.into(), count: values as u64, bytes })
    });
    let readers = report.pins.into_iter().map(|(owner, count)| {
        let held = report.held.iter().filter(|file| file.by.iter().any(|(by, _)| *by == owner));
        let bytes = Some(held.map(|file| file.bytes).sum());
        report!(KeptData { kept_for: owner.name().into(), count: count as u64, bytes })
    });
    Ok([log].into_iter().chain(past).chain(readers).chain(downloads).collect())
}

/// Returns the settings that keep past revisions.
pub(super) fn keep_settings(store: &Store) -> Option<String> {
    let kv_lsm::Options { keep_versions, keep_age, .. } = store.options();
    let versions = (*keep_versions > 0).then(|| format!("engine.keep_versions = {keep_versions}"));
    let age = keep_age.map(|age| format!("engine.keep_age_ms = \"{}\"", humantime::format_duration(age)));
    versions.into_iter().chain(age).reduce(|versions, age| format!("{versions} and {age}"))
}

fn gc_file(candidate: Candidate, verdict: &FileDecision) -> GcFile {
    let Candidate { usage, age, .. } = candidate;
    report!(GcFile {
        file: usage.file,
        owner: usage.owner,
        segments: usage.segments,
        bytes: usage.file_bytes,
        live_bytes: usage.live_bytes,
        live_values: usage.live_values,
        age_ms: age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        chosen: *verdict == FileDecision::Chosen,
        why: verdict.to_string(),
    })
}

/// Name of held values in reports.
const DOWNLOADS: &str = "downloads";

fn gc_held(held: PinnedFile, downloads: &HeldCensus) -> GcHeld {
    let PinnedFile { file, segments, bytes, by } = held;
    let downloads = downloads
        .by_file
        .get(&file)
        .map(|count| report!(GcPin { by: DOWNLOADS.into(), count: *count as u64 }));
    report!(GcHeld { file, segments, bytes, pins: by.into_iter().map(gc_pin).chain(downloads).collect() })
}

fn gc_pin((holder, count): (PinOwner, usize)) -> GcPin {
    report!(GcPin { by: holder.name().into(), count: count as u64 })
}

pub fn gc_plan(plan: Plan) -> GcPlan {
    let (reclaimed_bytes, peak_bytes) = (plan.reclaimed_bytes(), plan.peak_bytes());
    let Plan { files, values, read_bytes, written_bytes, freed_bytes } = plan;
    report!(GcPlan { files, values, read_bytes, written_bytes, freed_bytes, reclaimed_bytes, peak_bytes })
}

pub fn gc_totals(done: GcStats) -> GcTotals {
    let GcStats { runs, files, values, read_bytes, written_bytes, freed_bytes } = done;
    report!(GcTotals { runs, files, values, read_bytes, written_bytes, freed_bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: disk space that downloads keep, and that `stats` and `vlog gc explain` attribute to "a read".
    #[test]
    fn reports_name_the_downloads_that_keep_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
        db.gc_pause();
        db.put("key", vec![1; 5_000]).unwrap();
        let store = db.store();
        let _held = [(); 2].map(|()| HeldValue::new(store, store.find(&"key".into()).unwrap().unwrap()));
        for _ in 0..2 {
            store.log().end_segment().unwrap();
            db.delete("key").unwrap();
        }
        db.compact_range(&kv_lsm::ScanRange::default()).unwrap();
        store.purge(store.flushed().unwrap()).unwrap();
        let pins = [report!(GcPin { by: "downloads".into(), count: 2 })];
        let file =
            gc_status(store, false, true).unwrap().held.into_iter().find(|file| file.pins.ends_with(&pins));
        let kept =
            report!(KeptData { kept_for: "downloads".into(), count: 2, bytes: Some(file.unwrap().bytes) });
        assert_eq!(kept_data(store).unwrap().last(), Some(&kept));
    }

    #[test]
    fn waits_that_did_not_occur_are_left_out() {
        let mut found = kv_lsm::StallStats::default();
        (found.micros[0], found.micros[3], found.slowed) = (2, 5, 7);
        let shown = stalls(&found);
        let waits =
            [report!(Waits { below_micros: 1, count: 2 }), report!(Waits { below_micros: 8, count: 5 })];
        assert_eq!((shown.waits.as_slice(), shown.slowed), (&waits[..], 7));
    }

    #[test]
    fn levels_are_numbered_from_the_newest_on() {
        let levels = vec![kv_lsm::LevelStats { tables: 3, ..Default::default() }, Default::default()];
        let shown = stats(5, &kv_lsm::Stats { levels, ..Default::default() });
        assert_eq!(shown.node_id, 5);
        let levels: Vec<_> = shown.levels.iter().map(|level| (level.level, level.tables)).collect();
        assert_eq!(levels, [(0, 3), (1, 0)]);
    }
}
