//! Flushing: the oldest frozen memtable becomes a table of level 0, in one change-set.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::Edit;
use kv_manifest::history::JobRecord;
use kv_vfs::{Step, Worker, planted_bug};

use super::StoreInner;
use super::progress::WorkProgress;
use super::tree::LsmTree;
use super::view::{ImmutableMemtable, TableAge};
use crate::changes::log::ChangeLog;
use crate::compaction::VersionFilter;
use crate::compaction::hidden::{MERGE_PERIOD_MIN, memtable_hides_garbage};
use crate::cursor::Cursor;
use crate::error::StoreError;
use crate::table::{TableError, TableSummary, TableWriter};
use crate::transfer::staging::Staging;

/// Delay until the next attempt if the memtable has entries that are not yet durable in the log.
const RETRY: Duration = Duration::from_millis(2);

/// Delay until the next attempt if the disk was full.
const NO_ROOM_RETRY: Duration = Duration::from_secs(1);

/// Time between two flushes that look for garbage on a full disk, in seconds: at least, and at most.
const STARVED_SECONDS: (u64, u64) = (1, 60);

/// Bytes of tables for each of these seconds. The compactions after such a flush may rewrite all tables, and free nothing.
const STARVED_BYTES_PER_SECOND: u64 = 1 << 20;

/// Number of versions between two reports of progress.
const PROGRESS_VERSIONS: u64 = 4096;

/// Worker that flushes memtables, and detects an idle store.
pub(crate) struct Flusher {
    shared: Arc<StoreInner>,
}

impl Flusher {
    pub(crate) fn new(shared: Arc<StoreInner>) -> Self {
        Self { shared }
    }

    /// Flushes the oldest frozen memtable; `None` if there is none.
    fn flush_oldest(&self) -> Option<Step> {
        // Lock before the memtable is chosen. Otherwise a received state (Raft snapshot) could replace this
        // memtable and all tables before the flush is recorded.
        let _file_set = self.shared.file_set_lock.lock();
        let oldest = self.shared.tree.view().frozen.first().cloned()?;
        // After the log has failed, its last entries never become durable. Stop the store, so that no caller
        // waits for their flush.
        self.shared.poison_if_log_failed();
        if self.shared.check().is_err() {
            return Some(if self.shared.is_stopping() { Step::Done } else { Step::Idle });
        }
        // An entry can be applied before it is durable in this node's log. Wait for the log: a table must not
        // point to values that a power loss could remove.
        let first_not_durable = self.shared.log.durable_next();
        if first_not_durable <= oldest.last_entry.index && !planted_bug::is("flush ahead of the log") {
            return Some(if self.shared.is_stopping() { Step::Done } else { Step::After(RETRY) });
        }
        let first_unflushed = oldest.last_entry.index + 1;
        let replay_from = Edit::ReplayFrom { segment: self.shared.log.replay_segment(first_unflushed) };
        let (manifest, counters) = (&self.shared.manifest, &self.shared.counters);
        counters.is_flushing.store(true, Ordering::Relaxed);
        let progress = self.shared.begin_work("flush", oldest.memtable.approximate_bytes() as u64);
        let began = self.shared.clock.monotonic();
        let flushed =
            flush(&self.shared.tree, &oldest, manifest.allocate_file_number(), &progress, |mut edits| {
                if planted_bug::is("position of a flush ahead of its table") {
                    manifest.commit("flush", edits.split_off(edits.len() - 1))?;
                }
                edits.push(replay_from);
                manifest.commit_job("flush", edits, began, job_record(&oldest))
            });
        counters.is_flushing.store(false, Ordering::Relaxed);
        counters.flushes.fetch_add(u64::from(flushed.is_ok()), Ordering::Relaxed);
        match flushed {
            Ok(()) => self.shared.on_tables_changed(),
            // Nothing is lost: the memtable still exists, and its entries are in the log. Value GC may free
            // disk space until the next attempt.
            Err(error) if error.is_out_of_space() => {
                tracing::warn!(%error, "the disk is full: the memtable is flushed later");
                self.shared.flushes_out_of_space.add(&error);
                self.shared.wake_waiters();
                return Some(if self.shared.is_stopping() { Step::Done } else { Step::After(NO_ROOM_RETRY) });
            }
            Err(error) => self.shared.poison(&error),
        }
        Some(Step::More)
    }

    /// Runs while there is nothing to flush. Freezes the active memtable if it has waited long enough, and
    /// detects an idle store.
    fn watch(&self) -> Step {
        let (shared, options) = (&self.shared, &self.shared.tree.options);
        if shared.is_stopping() {
            return Step::Done;
        }
        if shared.check().is_err() {
            return Step::Idle;
        }
        if let Err(error) = Staging::remove_useless(shared) {
            shared.poison(&error);
            return Step::Idle;
        }
        let now = shared.clock.monotonic();
        let changed = shared.tree.progress().changed;
        // `note_change` runs before `changed` is set, so this is not the time of an earlier entry.
        let last_change = Duration::from_nanos(shared.changed_at_ns.load(Ordering::Acquire));
        let until_quiet = (last_change + options.idle_after).saturating_sub(now);
        let is_quiet = until_quiet.is_zero();
        // Deleted data must leave the tables within `erase_within`. Its tombstones may stay in the memtable
        // for a quarter of that time. A memtable that began before this process (`None`) counts as old.
        let age_max = options.erase_within.map(|within| within / 4);
        let is_old = |since: Option<Duration>| {
            age_max.is_some_and(|age_max| since.is_none_or(|since| now.saturating_sub(since) >= age_max))
        };
        if let Some(since) = shared.tree.unflushed_since() {
            // A memtable that began after the last change has no tombstones.
            let may_hide_garbage = shared.gc_state.usage_tracker.is_starved()
                && since.is_none_or(|since| since <= last_change && since + self.starved_interval() <= now);
            // `freeze` returns false while an entry is being applied. The store is then not idle, and a later
            // step freezes the memtable if it is old.
            let is_due =
                is_quiet || is_old(since) || may_hide_garbage || memtable_hides_garbage(shared, since);
            if is_due && self.freeze(now) {
                return Step::More;
            }
        } else if is_quiet && let Some(index) = changed {
            // Plus one, because 0 means that the store was never idle.
            shared.idle_at.store(index + 1, Ordering::Release);
        }
        // The store may be idle now, or a table may be old enough for its merge.
        shared.wake_compactors();
        // The next write may come at once, and nothing wakes this worker `idle_after` later.
        let next_check = if is_quiet { options.idle_after } else { until_quiet }.min(MERGE_PERIOD_MIN / 4);
        // Checks twice within `age_max`, so that no memtable becomes much older.
        Step::After(age_max.map_or(next_check, |age_max| next_check.min(age_max / 2)))
    }

    fn starved_interval(&self) -> Duration {
        let view = self.shared.tree.view();
        let bytes: u64 =
            view.tables.levels.iter().flat_map(|level| level.iter()).map(|table| table.meta.bytes).sum();
        Duration::from_secs((bytes / STARVED_BYTES_PER_SECOND).clamp(STARVED_SECONDS.0, STARVED_SECONDS.1))
    }

    fn freeze(&self, now: Duration) -> bool {
        let Some(mut applier) = self.shared.applier.try_lock() else { return false };
        self.shared.tree.freeze(&mut applier, Some(now));
        true
    }
}

impl Worker for Flusher {
    fn step(&mut self) -> Step {
        self.shared.tree.disposal.free();
        if let Some(log) = &self.shared.tree.change_log
            && self.shared.check().is_ok()
            && let Err(error) = log.maintain()
        {
            self.shared.poison(&error);
        }
        self.flush_oldest().unwrap_or_else(|| self.watch())
    }
}

/// Returns the record of the flush of this memtable.
pub(crate) fn job_record(frozen: &ImmutableMemtable) -> JobRecord {
    JobRecord {
        input_versions: frozen.memtable.entries() as u64,
        input_bytes: frozen.memtable.approximate_bytes() as u64,
        ..JobRecord::default()
    }
}

/// Writes a frozen memtable as the table `number`, calls `commit` to record the table, and makes it visible
/// to reads.
pub(crate) fn flush(
    tree: &LsmTree,
    frozen: &Arc<ImmutableMemtable>,
    number: u64,
    progress: &WorkProgress,
    commit: impl FnOnce(Vec<Edit>) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let summary = write_table(tree, frozen, number, progress)?;
    // Sync order: table (synced already), changes, their names, change-set. A crash in between leaves an orphan, and
    // recovery replays the log from the previous position.
    let write_changes = || tree.change_log.as_ref().map_or(Ok(()), ChangeLog::write);
    planted_bug::unless("flush ahead of its changes", write_changes)?;
    planted_bug::unless("name of a flushed table not synced", || tree.vfs.sync_dir(&tree.dir))
        .map_err(TableError::SyncFailed)?;
    let level = 0;
    let age = TableAge { tombstones_since: frozen.since, unmerged_since: frozen.since };
    let open = |summary: &TableSummary| tree.open_table_of_age(summary.to_meta(level), age);
    let table = summary.as_ref().map(open).transpose()?;
    commit(tree.flush_edits(frozen, summary.as_ref()))?;
    tree.set_flushed(frozen.last_entry);
    // Before a merge can see the table: in the deepest level, its tombstones would wait for the history floor.
    tree.read_points.lock().departed.flushed(frozen.ownership.clone(), frozen.last_entry.index);
    tree.update_view(|view| {
        view.frozen.retain(|other| !Arc::ptr_eq(other, frozen));
        if let Some(table) = table {
            let mut tables = (*view.tables).clone();
            tables.add(table);
            view.tables = Arc::new(tables);
        }
    });
    Ok(())
}

/// Writes a frozen memtable as a table. Returns `None` if the memtable is empty because its entries held no
/// operations.
fn write_table(
    tree: &LsmTree,
    frozen: &ImmutableMemtable,
    number: u64,
    progress: &WorkProgress,
) -> Result<Option<TableSummary>, StoreError> {
    if frozen.memtable.entries() == 0 {
        return Ok(None);
    }
    let identity = tree.table_identity(number);
    let writer = TableWriter::create(&tree.vfs, &tree.dir, &identity, &tree.table_options())?;
    let path = writer.path().to_path_buf();
    let written = write_versions(tree, frozen, writer, progress);
    if written.is_err()
        && let Err(error) = tree.vfs.remove(&path)
    {
        tracing::warn!(%error, "could not remove a table that was not written to its end");
    }
    written.map(Some)
}

fn write_versions(
    tree: &LsmTree,
    frozen: &ImmutableMemtable,
    mut writer: TableWriter,
    progress: &WorkProgress,
) -> Result<TableSummary, StoreError> {
    let mut cursor = frozen.memtable.cursor();
    cursor.seek_first()?;
    let horizon = tree.horizon_at(frozen.last_entry.index);
    // All tombstones stay, because older tables may hold versions that they hide.
    let may_drop_tombstone = |_: &[u8]| false;
    let mut filter = VersionFilter::new(horizon, may_drop_tombstone);
    let mut versions = 0;
    while cursor.valid() {
        versions += 1;
        if versions % PROGRESS_VERSIONS == 0 {
            progress.advance_by_share(PROGRESS_VERSIONS, frozen.memtable.entries() as u64);
        }
        if let Some(value) = filter.keep(cursor.key(), cursor.seq(), &cursor.slot()) {
            writer.add_with_extras(cursor.key(), cursor.seq(), value, cursor.extras())?;
        }
        cursor.next()?;
    }
    Ok(writer.finish()?)
}

#[cfg(test)]
#[path = "flush_tests.rs"]
mod tests;
