//! Running compactions, their parts, and callers that wait for a manual compaction.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use kv_manifest::TableMeta;
use kv_vfs::{Latch, is_bad_sector};
use kv_vlog::Position;

use super::damage::RequestedRepair;
use super::input::{LEVELS, ManualCompaction, Reservation, value_bytes};
use super::merge::SubcompactionSpec;
use super::outputs::OutputTables;
use super::pick::{CompactionKind, CompactionPlan, CompactionReason};
use super::redirect::PointerRedirection;
use crate::error::StoreError;
use crate::gc::state::PointerRewriter;
use crate::heal::relocated::RelocatedValues;
use crate::store::manifest::SharedManifest;
use crate::store::progress::WorkProgress;
use crate::store::view::{Table, TableAge, TreeView};
use crate::table::TableError;

/// A compaction with its inputs, ready to run.
#[derive(Debug)]
pub(crate) struct CompactionJob {
    pub plan: CompactionPlan,
    pub inputs: Vec<Arc<Table>>,
    /// One spec for each part, in key order. Empty if the tables only move to another level.
    pub parts: Vec<SubcompactionSpec>,
    /// Rewrites pointers to moved values. Until it is dropped, GC does not collect the files that the new
    /// pointers may lead to.
    pub pointer_rewriter: Arc<PointerRewriter>,
    /// Values whose pointers it redirects to other files.
    pub relocated: Option<Arc<RelocatedValues>>,
    /// True if the compaction skips damage in its inputs. It then has only one part.
    pub skips_damage: bool,
    /// Set if the compaction repairs a damaged table.
    pub repair: Option<Arc<RequestedRepair>>,
    pub(super) progress: Arc<WorkProgress>,
    /// Monotonic time of the start.
    pub(super) began: Duration,
    /// True if a part has failed. The other parts then stop.
    pub(super) cancelled: AtomicBool,
}

impl CompactionJob {
    /// Number of work items for the workers: one for each part, or one if the tables only move.
    pub(super) fn work_items(&self) -> usize {
        self.parts.len().max(1)
    }

    /// Makes the other parts stop.
    pub(super) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Acquire)
    }

    /// Returns the tables that caused this error, because they could not be read.
    pub(super) fn unreadable_inputs(&self, error: &StoreError) -> Vec<u64> {
        let is_unreadable = |table: &&Arc<Table>| match error {
            // If a compaction fails on damage although it skips damage, another attempt would fail, too.
            // Returning no input makes the error fatal.
            StoreError::Table(TableError::Corruption { file, .. }) => {
                !self.skips_damage && table.reader.path() == file
            }
            // An I/O error does not name its table, so each input says whether one of its reads failed. This
            // also counts the attempt: after some attempts, the sector counts as damage.
            StoreError::Table(TableError::Io(error)) if is_bad_sector(error) => {
                table.reader.count_failed_attempt()
            }
            _ => false,
        };
        self.inputs.iter().filter(is_unreadable).map(|table| table.meta.id).collect()
    }

    pub(super) fn cause(&self) -> String {
        let CompactionPlan { reservation: Reservation { from, to, .. }, kind, reason, .. } = &self.plan;
        let verb = if *kind == CompactionKind::Move { "move" } else { "compact" };
        format!("{verb} L{from}->L{to} ({})", reason.name())
    }

    /// Returns true if `view` still has all inputs.
    pub(super) fn is_current(&self, view: &TreeView) -> bool {
        let is_in_view = |input: &Arc<Table>| view.tables.iter().any(|table| Arc::ptr_eq(table, input));
        self.inputs.iter().all(is_in_view)
    }

    /// Bytes of the values that the inputs of the upper level point to.
    pub(super) fn upper_bytes(&self) -> u64 {
        let upper =
            self.inputs.iter().filter(|table| usize::from(table.meta.level) == self.plan.reservation.from);
        upper.map(|table| value_bytes(&table.meta)).sum()
    }

    /// Bytes of values that the inputs point to, but the outputs do not.
    pub(super) fn shadowed_bytes(&self, outputs: &[TableMeta]) -> u64 {
        let before: u64 = self.inputs.iter().map(|table| value_bytes(&table.meta)).sum();
        before.saturating_sub(outputs.iter().map(value_bytes).sum())
    }

    /// Returns the age of the outputs, which join the tables of `view` at the monotonic time `now`.
    pub(super) fn age_of_outputs(&self, view: &TreeView, now: Duration) -> TableAge {
        let with_tombstones = self.inputs.iter().filter(|table| table.meta.tombstones > 0);
        // `None` sorts first, so one unknown input makes the result unknown.
        let oldest_tombstone = with_tombstones.map(|table| table.age.tombstones_since).min();
        let Reservation { from, to, .. } = self.plan.reservation;
        let is_deepest = view.tables.iter().all(|table| usize::from(table.meta.level) <= to);
        // Otherwise a table whose garbage cannot be dropped would be due again at once.
        let has_met_deadline = is_deepest || (from == to && self.plan.reason == CompactionReason::Due);
        let oldest_write = self.inputs.iter().map(|table| table.age.unmerged_since).min().flatten();
        TableAge {
            tombstones_since: oldest_tombstone.unwrap_or(Some(Duration::MAX)),
            unmerged_since: if has_met_deadline { Some(now) } else { oldest_write },
        }
    }
}

/// Bytes of a key that log messages show.
const KEY_SHOWN: usize = 64;

/// Running and requested compactions of a store.
#[derive(Debug, Default)]
pub(crate) struct JobTable {
    /// Invariant: no two reservations conflict.
    running: Vec<RunningJob>,
    /// Number of jobs so far.
    begun: u64,
    /// For each level, the last key that was compacted into a deeper level. The next compaction continues
    /// after it.
    pub cursors: [Vec<u8>; LEVELS],
    /// Callers that wait for a manual compaction.
    pub manual_waiters: Vec<ManualCompactionWaiter>,
    /// Repairs that no compaction has begun yet.
    pub repairs: Vec<Arc<RequestedRepair>>,
    pub redirection: Option<PointerRedirection>,
    pub stats: CompactionStats,
    /// Tables in which a compaction has found damage, each with the error.
    pub damaged: BTreeMap<u64, String>,
    /// Monotonic time before which no compaction starts, after one was cancelled.
    pub delayed_until: Duration,
    /// Last applied entry at the start of a [`CompactionPause`](super::pause::CompactionPause), while that exists.
    paused_at: Weak<Option<Position>>,
}

/// A compaction that has begun.
#[derive(Debug)]
struct RunningJob {
    /// Number of the job since the store was opened, from 1 on.
    number: u64,
    job: Arc<CompactionJob>,
    /// Number of the next part that a worker can take.
    next: usize,
    /// Outputs of each part; `None` until the part has ended.
    outputs: Vec<Option<OutputTables>>,
}

/// A compaction that has ended. Dropping it deletes outputs that were not recorded.
pub(super) struct FinishedJob {
    _running: RunningJob,
}

/// A caller that waits until a range is compacted.
#[derive(Debug)]
pub(crate) struct ManualCompactionWaiter {
    pub wanted: ManualCompaction,
    pub latch: Arc<Latch>,
}

/// Compaction statistics since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionStats {
    /// Merges that were recorded.
    pub merges: u64,
    /// Merges of level 0 tables into one table of level 0; included in `merges`.
    pub within_level_0: u64,
    /// Number of parts of all merges.
    pub parts: u64,
    /// Compactions that moved tables as they are.
    pub moves: u64,
    /// Bytes of tables read.
    pub read_bytes: u64,
    /// Bytes of tables written.
    pub written_bytes: u64,
    /// Maximum number of compactions that ran at the same time.
    pub running_max: u64,
    /// Maximum number of parts, of all compactions, that were merged at the same time.
    pub parts_max: u64,
}

impl JobTable {
    /// Returns true if a compaction is running.
    pub(crate) fn is_busy(&self) -> bool {
        !self.running.is_empty()
    }

    /// Begins a pause that lasts as long as `applied`, and cancels all compactions but repairs.
    pub(super) fn pause(&mut self, applied: &Arc<Option<Position>>) {
        self.paused_at = Arc::downgrade(applied);
        self.running
            .iter()
            .filter(|running| running.job.repair.is_none())
            .for_each(|running| running.job.cancel());
    }

    /// Returns true if there is a pause, and no entry was applied since its start.
    pub(super) fn is_paused(&self, applied: Option<Position>) -> bool {
        self.paused_at.upgrade().is_some_and(|paused_at| *paused_at == applied)
    }

    /// Ends the redirection once no table of `view` needs it.
    pub(super) fn advance_redirection(&mut self, view: &TreeView, manifest: &SharedManifest) {
        self.redirection.take_if(|redirection| {
            let redirects = |running: &RunningJob| {
                running.job.relocated.as_ref().is_some_and(|values| Arc::ptr_eq(values, redirection.values()))
            };
            self.running.iter().all(redirects) && redirection.is_complete(view, manifest)
        });
    }

    /// Returns the number of compactions so far.
    pub(super) fn begun(&self) -> u64 {
        self.begun
    }

    /// Returns the number of running compactions.
    pub(crate) fn running(&self) -> u64 {
        self.running.len() as u64
    }

    /// Returns the reservations of running compactions.
    pub(super) fn reservations(&self) -> Vec<Reservation> {
        self.running.iter().map(|running| running.job.plan.reservation.clone()).collect()
    }

    /// Takes the next part of a running compaction. `None` if no part is left.
    pub(super) fn next_part(&mut self) -> Option<(Arc<CompactionJob>, usize)> {
        let running = self.running.iter_mut().find(|running| running.next < running.outputs.len())?;
        running.next += 1;
        let job_and_part = (running.job.clone(), running.next - 1);
        let merging = self.running.iter().map(RunningJob::merging).sum();
        self.stats.parts_max = self.stats.parts_max.max(merging);
        Some(job_and_part)
    }

    /// Begins a compaction.
    ///
    /// # Panics
    /// If the compaction conflicts with a running one: that is a bug in the plan.
    pub(super) fn begin(&mut self, job: CompactionJob) {
        let reservation = &job.plan.reservation;
        for other in &self.running {
            let other = &other.job.plan.reservation;
            assert!(
                !reservation.conflicts_with(other),
                "two compactions conflict: {reservation:?}, {other:?}"
            );
        }
        if let Some(cursor) = self.cursors.get_mut(reservation.from) {
            cursor.clone_from(&job.plan.cursor);
        }
        self.begun += 1;
        let number = self.begun;
        let [smallest, largest] =
            [&reservation.range.smallest, &reservation.range.largest].map(|key| key_text(key));
        tracing::debug!(
            job = number,
            from = reservation.from,
            to = reservation.to,
            tables = ?reservation.tables,
            smallest,
            largest,
            "compaction begins"
        );
        let outputs = (0..job.work_items()).map(|_| None).collect();
        self.running.push(RunningJob { number, job: Arc::new(job), next: 0, outputs });
        self.stats.running_max = self.stats.running_max.max(self.running.len() as u64);
    }

    /// Stores the outputs of a part. If this was the last part, returns the outputs of all parts, in key
    /// order.
    ///
    /// # Errors
    /// The outputs, if the compaction has already been cancelled. The caller drops them after it has released
    /// the lock of the job table, because that deletes files.
    pub(super) fn end_part(
        &mut self,
        job: &Arc<CompactionJob>,
        part: usize,
        outputs: OutputTables,
    ) -> Result<Option<Vec<OutputTables>>, OutputTables> {
        let running = self.running.iter_mut().find(|running| Arc::ptr_eq(&running.job, job));
        let Some(running) = running else { return Err(outputs) };
        let Some(outputs_of_part) = running.outputs.get_mut(part) else { return Err(outputs) };
        *outputs_of_part = Some(outputs);
        let is_last = running.outputs.iter().all(Option::is_some);
        Ok(is_last.then(|| running.outputs.iter_mut().flat_map(Option::take).collect()))
    }

    /// Removes a compaction that was recorded or cancelled. The caller drops the result after it has released
    /// the lock of the job table, because that may delete files.
    #[must_use]
    pub(super) fn end(&mut self, job: &Arc<CompactionJob>) -> Option<FinishedJob> {
        let at = self.running.iter().position(|running| Arc::ptr_eq(&running.job, job))?;
        let ended = self.running.swap_remove(at);
        tracing::debug!(job = ended.number, "compaction ends");
        Some(FinishedJob { _running: ended })
    }

    /// Removes all jobs, after the workers have ended.
    pub(crate) fn clear(&mut self) {
        self.running.clear();
        self.cancel_manual();
    }

    /// Cancels all requested manual compactions, repairs and redirections, and wakes their callers.
    pub(crate) fn cancel_manual(&mut self) {
        self.redirection = None;
        self.repairs.clear();
        // A job that has failed stays in the table, so its repair is not dropped.
        let running = self.running.iter().filter_map(|running| running.job.repair.as_ref());
        running.for_each(|repair| repair.latch.open());
        self.manual_waiters.drain(..).for_each(|waiter| waiter.latch.open());
    }
}

/// Returns a key as text, cut after `KEY_SHOWN` bytes.
fn key_text(key: &[u8]) -> String {
    key.get(..KEY_SHOWN).unwrap_or(key).escape_ascii().to_string()
}

impl RunningJob {
    /// Returns the number of parts that workers are merging.
    fn merging(&self) -> u64 {
        self.next as u64 - self.outputs.iter().filter(|outputs| outputs.is_some()).count() as u64
    }
}
