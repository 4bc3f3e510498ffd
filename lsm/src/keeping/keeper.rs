//! The keep rules of one tree, and the entries that it has applied under them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kv_vlog::{Entry, KEPT_PREFIX, LogTime, Op, OpValue};
use parking_lot::{Mutex, RwLock};

use super::keys::{NULL_VERSION, kept_key};
use super::plan::{AdmittedEntry, PlannedRows, plan};
use super::recent_results::{RESULTS_BYTES_MAX, RecentResults};
use super::removed_runs::{KeysPastRuns, RemovedRuns};
use super::result_format::encode_result;
use super::rules::{KeepRules, has_orders};
use super::stamp::VersionStamp;
use crate::error::StoreError;
use crate::key::{InternalValue, Seq};
use crate::options::Options;
use crate::store::apply::entry::{Evaluation, ViewAt, WriteOutcome, evaluate};
use crate::store::apply::join::{find_joined, joined_keys};
use crate::store::ownership::Ownership;
use crate::store::tree::LsmTree;
use crate::store::view::TreeView;

/// Maximum number of operations whose keys are looked up on a thread that must not wait.
const QUICK_OPS_MAX: usize = 256;

/// Applies entries under keep rules. Only the applier changes the rules.
#[derive(Debug, Default)]
pub struct Keeper {
    /// False if there never was a rule. Writes then take no lock here.
    is_used: AtomicBool,
    rules: RwLock<Arc<KeepRules>>,
    pub removed_runs: RemovedRuns,
    results: Mutex<RecentResults>,
}

impl Keeper {
    pub fn rules(&self) -> Arc<KeepRules> {
        self.rules.read().clone()
    }

    pub(crate) fn set_rules(&self, rules: KeepRules) {
        self.is_used.store(rules.seq().is_some(), Ordering::Release);
        *self.rules.write() = Arc::new(rules);
    }

    /// Returns true if the next entry needs [`Keeper::decide`].
    #[inline]
    pub(crate) fn is_concerned(&self, ops: &[Op]) -> bool {
        if self.is_used.load(Ordering::Acquire) { self.rules.read().concern(ops) } else { has_orders(ops) }
    }

    /// Returns true if memtables and caches have all that the plan of these operations reads.
    pub(crate) fn can_plan_in_memory(&self, view: &TreeView, ops: &[Op]) -> bool {
        let rules = self.rules();
        let read = |op: &Op| read_for_change(view, &rules, op.key()).is_ok();
        ops.len() <= QUICK_OPS_MAX
            && !has_orders(ops)
            && kv_vfs::without_waiting(|| ops.iter().filter(|op| op.is_change()).all(read))
    }

    /// Evaluates the next entry, and plans its rows. Changes nothing.
    pub(crate) fn decide(
        &self,
        tree: &LsmTree,
        view: &TreeView,
        ownership: Option<&Ownership>,
        entry: &Entry,
        time: LogTime,
    ) -> Result<(Evaluation, PlannedRows), StoreError> {
        let keys = ViewAt(view, Seq::MAX);
        let evaluation = evaluate(&keys, ownership, entry.at.index, entry.payload.ops(), time)?;
        if !matches!(evaluation.outcome, WriteOutcome::Done { .. }) {
            return Ok((evaluation, PlannedRows::new()));
        }
        let parts = &find_joined(view, entry)?;
        let shift = Ownership::shift_of(ownership, entry.at.index);
        let admitted = AdmittedEntry { entry, sums: &evaluation.sums, parts, shift, time };
        Ok(match plan(&KeysPastRuns { tree, keys: &keys }, &self.rules(), admitted)? {
            Ok(rows) => (evaluation, rows),
            Err(refused) => (refused.into(), PlannedRows::new()),
        })
    }

    /// Adds the rows of an entry to the active memtable. Returns true if the entry has changed the rules.
    pub(crate) fn insert(&self, view: &TreeView, entry: &Entry, rows: &PlannedRows) -> bool {
        for (key, seq) in joined_keys(entry) {
            view.active.insert(&key, seq, InternalValue::Tombstone);
        }
        for (key, row) in rows {
            view.active.insert_row(key, row.clone());
            if key.starts_with(KEPT_PREFIX) && row.value != InternalValue::Tombstone {
                self.removed_runs.written(key);
            }
        }
        KeepRules::set_by(entry).map(|rules| self.set_rules(rules)).is_some()
    }

    /// Notes the operations of a move that has needed no plan. Only such an entry can put a hidden key without one.
    #[inline(never)]
    pub(crate) fn note_move(&self, ops: &[Op]) {
        let writes = ops.iter().filter(|op| op.is_change() && !matches!(op, Op::Delete { .. }));
        for key in writes.map(Op::key).filter(|key| key.starts_with(KEPT_PREFIX)) {
            self.removed_runs.written(key);
        }
    }

    /// Remembers the result of an entry, for a replica whose table is damaged at one of its keys.
    pub(crate) fn remember(&self, entry: &Entry, evaluation: &Evaluation, rows: &PlannedRows) {
        // The plan of a move reads no key.
        if Ownership::is_move(entry.payload.ops()) {
            return;
        }
        let Some(encoded) = encode_result(entry.at.index, evaluation, rows, RESULTS_BYTES_MAX) else {
            return;
        };
        self.results.lock().add(entry.at.index, value_record_bytes(entry.payload.ops()), encoded);
    }

    /// Forgets the results that no replica replays any more, because each has received the entry `purged`.
    pub(crate) fn forget_flushed_results(&self, purged: u64, options: &Options) {
        let memtables = options.memtables_waiting_max as u64 + 1;
        self.results.lock().forget_before(purged, options.log_flush_bytes_max.saturating_mul(memtables));
    }

    pub(super) fn result_of(&self, index: u64) -> Option<Bytes> {
        self.results.lock().get(index)
    }
}

/// Returns a lower bound of the log bytes of these operations.
fn value_record_bytes(ops: &[Op]) -> u64 {
    let bytes = |op: &Op| match op {
        Op::Put { value: OpValue::At { pointer, .. }, .. } => u64::from(pointer.length),
        _ => 0,
    };
    ops.iter().map(bytes).sum()
}

/// Reads what the plan of a put or a delete reads.
pub(super) fn read_for_change(view: &TreeView, rules: &KeepRules, key: &[u8]) -> Result<(), StoreError> {
    let Some(rule) = rules.rule_of(key) else { return Ok(()) };
    let current = view.find(key, Seq::MAX)?;
    if rule.is_suspended
        || current.is_some_and(|row| VersionStamp::of_row(row.seq, &row.extras.metadata).is_null)
    {
        view.find(&kept_key(key, NULL_VERSION), Seq::MAX)?;
    }
    Ok(())
}
