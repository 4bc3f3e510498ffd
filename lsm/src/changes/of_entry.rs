//! Finds the changes that an entry has made. They depend only on replicated state, so all replicas find the same.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_vlog::{Entry, Expiry, KEPT_PREFIX, LogTime, Op, OpValue, seq_of, with_seqs};

use super::packed::PackedChange;
use super::{AMENDMENT, StoredKind, label_of};
use crate::extras::StoredVersion;
use crate::keeping::plan::PlannedRows;
use crate::keeping::{KEPT_KEY_BYTES_MAX, KeepOrder, KeepRules, NULL_VERSION, VersionStamp, kept_key};
use crate::key::{InternalValue, RESERVED_PREFIX, Seq};
use crate::store::apply::entry::{KeysBefore, Sum};
use crate::store::ownership::Ownership;

/// An entry that has taken effect.
pub(crate) struct DoneEntry<'a> {
    pub entry: &'a Entry,
    pub sums: &'a [Sum],
    pub time: LogTime,
    /// `None` unless a keep rule concerns the entry.
    pub plan: Option<DonePlan<'a>>,
}

/// Result of the plan of an entry.
pub(crate) struct DonePlan<'a> {
    /// The rules before the entry.
    pub rules: &'a KeepRules,
    pub rows: &'a PlannedRows,
    /// Difference between the revisions for clients and the sequence numbers.
    pub shift: u64,
    /// Result of [`edited_nulls`].
    pub nulls: BTreeSet<Seq>,
}

/// Returns the changes of an entry that name a null version by its number. The rows of a removal do not show that. The plan
/// has just read the same keys; if one is damaged, the number stays, and names the version, too.
pub(crate) fn edited_nulls(before: &dyn KeysBefore, entry: &Entry, rows: &PlannedRows) -> BTreeSet<Seq> {
    let has_null = |key: &Bytes, id: u64| {
        let row = rows.get(key).and_then(|_| before.newest_row(key).ok()?);
        let row = row.filter(|row| row.value != InternalValue::Tombstone);
        row.map(|row| VersionStamp::of_row(row.seq, &row.extras.metadata))
            .is_some_and(|it| it.is_null && it.id == id)
    };
    let names_null = |op: &Op| matches!(op, Op::EditVersion { key, id } if has_null(key, *id) || has_null(&kept_key(key, NULL_VERSION), *id));
    with_seqs(entry.at.index, entry.payload.ops())
        .filter(|(_, op)| names_null(op))
        .map(|(seq, _)| seq)
        .collect()
}

impl DoneEntry<'_> {
    /// Calls `each` with all changes in order, except those of moves and of reserved keys. The changes of hidden keys come
    /// before that of their object.
    pub(super) fn visit(&self, mut each: impl FnMut(PackedChange<'_>)) {
        let ops = self.entry.payload.ops();
        if Ownership::is_move(ops) {
            return;
        }
        let is_amendment = ops.iter().any(|op| matches!(op, Op::Kept { .. }) && *op == AMENDMENT);
        let label = ops.iter().find_map(label_of).unwrap_or(0);
        let versions = self.plan.as_ref().map(|plan| VersionChanges::new(self.entry, plan));
        let mut sums = self.sums.iter();
        for (seq, op) in with_seqs(self.entry.at.index, ops).filter(|(_, op)| op.is_change()) {
            let put = match op {
                Op::Put { value: OpValue::Full(value), .. } => Some((value.value_bytes, value.expires)),
                Op::Put { value: OpValue::At { value_bytes, expires, .. }, .. } => {
                    Some((*value_bytes, *expires))
                }
                Op::Put { value: OpValue::Parts { list, expires, .. }, .. } => {
                    Some((list.value_bytes(), *expires))
                }
                Op::Add { .. } => sums.next().map(|sum| (sum.value.to_string().len() as u64, sum.expires)),
                _ => None,
            };
            if op.key().starts_with(RESERVED_PREFIX) {
                continue;
            }
            let mut change = PackedChange::plain(op.key(), seq, put, self.time);
            if put.is_some() && is_amendment {
                change.facts.kind = StoredKind::Amendment;
            }
            change.facts.label = put.map_or(0, |_| label);
            match &versions {
                None => each(change),
                Some(versions) => versions.visit(op, change, &mut each),
            }
        }
    }
}

/// The rows and orders of an entry, by the sequence numbers of its changes.
struct VersionChanges<'a> {
    plan: &'a DonePlan<'a>,
    rows: BTreeMap<Seq, Vec<(&'a Bytes, &'a StoredVersion)>>,
    orders: BTreeMap<Seq, KeepOrder>,
}

impl<'a> VersionChanges<'a> {
    fn new(entry: &Entry, plan: &'a DonePlan<'a>) -> Self {
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for (key, row) in plan.rows {
            rows.entry(row.seq).or_default().push((key, row));
        }
        let order = |op: &Op| match op {
            Op::Keeping { op, order } => Some((seq_of(entry.at.index, *op), KeepOrder::decode(order)?)),
            _ => None,
        };
        Self { plan, rows, orders: entry.payload.ops().iter().filter_map(order).collect() }
    }

    /// Calls `each` with the changes of one operation. `change`: its change without a keep rule.
    fn visit(&self, op: &Op, mut change: PackedChange<'_>, each: &mut dyn FnMut(PackedChange<'_>)) {
        let seq = change.revision;
        let rows = self.rows.get(&seq).map_or(&[][..], Vec::as_slice);
        for (key, row) in rows.iter().filter(|(key, _)| key.starts_with(KEPT_PREFIX)) {
            each(PackedChange::plain(key, seq, put_of(row), change.facts.time));
        }
        let revision = seq + self.plan.shift;
        let Some(order) = self.orders.get(&seq).filter(|order| !matches!(order, KeepOrder::Lock(_))) else {
            let rule = self.plan.rules.rule_of(op.key()).filter(|_| op.key().len() <= KEPT_KEY_BYTES_MAX);
            change.facts.version_id =
                rule.map(|rule| if rule.is_suspended { NULL_VERSION } else { revision });
            if rule.is_some() && change.put.is_none() {
                change.facts.kind = StoredKind::DeleteMarker;
            }
            return each(change);
        };
        // An order without rows had no effect, or a later change of the entry has replaced them. In doubt, it is reported.
        let own_row = self.plan.rows.get(op.key());
        if rows.is_empty() && (*order == KeepOrder::Expire || own_row.is_none_or(|row| row.seq < seq)) {
            return;
        }
        let named_id = if let Op::EditVersion { id, .. } = op { *id } else { NULL_VERSION };
        let (kind, id) = match order {
            KeepOrder::Restore(stamp) | KeepOrder::Insert { stamp, .. } => {
                let kind = if stamp.is_marker { StoredKind::DeleteMarker } else { StoredKind::Put };
                (kind, stamp.id.min(revision))
            }
            KeepOrder::Mend(id) => (StoredKind::Amendment, *id),
            _ if order.is_removal() => (StoredKind::VersionRemoved, named_id),
            _ => (StoredKind::Amendment, named_id),
        };
        let stamp = |row: &StoredVersion| row.extras.metadata.stamp().copied();
        let is_named = |stamp: VersionStamp| stamp.id == id || stamp.is_null && id == NULL_VERSION;
        let version = rows.iter().map(|(_, row)| *row).find(|row| stamp(row).is_some_and(is_named));
        let is_null =
            self.plan.nulls.contains(&seq) || version.and_then(stamp).is_some_and(|stamp| stamp.is_null);
        let own_row = own_row.filter(|row| row.seq == seq);
        change.put = match own_row {
            Some(row) => put_of(row),
            None if matches!(kind, StoredKind::DeleteMarker | StoredKind::VersionRemoved) => None,
            None => version.and_then(put_of).or(change.put),
        };
        change.facts.kind = kind;
        change.facts.version_id = Some(if is_null { NULL_VERSION } else { id });
        change.facts.is_old_version = own_row.is_none();
        each(change);
    }
}

fn put_of(row: &StoredVersion) -> Option<(u64, Expiry)> {
    (row.value != InternalValue::Tombstone).then(|| (row.value.value_bytes(), row.value.expires()))
}
