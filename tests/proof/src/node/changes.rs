//! Compares the changes on a node's disk with the model. `tests/changes` shows that none is missing.

use std::collections::BTreeMap;

use kv_lsm::changes::{ChangeFacts, StoredChange, StoredKind, visit_logged};
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Seq, Store, StoreError};
use kv_vlog::{Entry, OWNERSHIP_KEY, Op, seq_of, with_seqs};

use super::model::Log;
use super::replica::Replica;
use crate::coverage::Coverage;

type ChangesBySeq = BTreeMap<Seq, (StoredChange, ChangeFacts)>;

/// Checks each entry below `applied` that lies in no hole.
pub(super) fn compare_changes(
    store: &Store,
    log: &Log,
    applied: u64,
    coverage: &Coverage,
) -> Result<(), StoreError> {
    let mut found = ChangesBySeq::new();
    let mut covered = Vec::new();
    let mut after = 0;
    while after < store.newest_revision() {
        let mut add = |change: &StoredChange, facts| {
            assert!(
                found.last_key_value().is_none_or(|(last, _)| *last < change.revision),
                "{change:?} is late"
            );
            found.insert(change.revision, (change.clone(), facts)).is_none()
        };
        let next = match visit_logged(store, after, &mut add) {
            Err(StoreError::Compacted { oldest, .. }) => oldest,
            visited => visited.inspect(|through| covered.push(after..*through))?,
        };
        assert!(next > after, "no progress after {after}");
        after = next;
    }
    for (entry, replica) in log.entries.iter().zip(log.replicas(applied)) {
        if covered.iter().any(|range| range.contains(&(seq_of(entry.at.index, u16::MAX) - 1))) {
            take_changes_of(entry, &replica, &mut found);
            if store.flushed().is_some_and(|flushed| entry.at.index <= flushed.index) {
                coverage.note("changes from a file");
            }
        }
    }
    assert!(found.is_empty(), "changes that no entry has made: {found:?}");
    Ok(())
}

/// Removes the changes of an entry from `found`. `replica`: the state after the entry.
fn take_changes_of(entry: &Entry, replica: &Replica, found: &mut ChangesBySeq) {
    let ops = entry.payload.ops();
    if replica.refused_by.is_some()
        || matches!(ops.first(), Some(Op::Check { key, .. }) if key == OWNERSHIP_KEY)
    {
        return;
    }
    let is_of_client = |op: &Op| op.is_change() && !op.key().starts_with(RESERVED_PREFIX);
    // No reader can ask for the revision 0.
    for (seq, op) in with_seqs(entry.at.index, ops).filter(|(seq, op)| *seq > 0 && is_of_client(op)) {
        let has_order = ops.iter().any(|order| matches!(order, Op::Keeping { op, .. } if *op == seq as u16));
        let current = replica.contents.get(op.key()).filter(|(written, ..)| *written == seq);
        let Some((change, facts)) = found.remove(&seq) else {
            assert!(has_order && current.is_none(), "the change {seq} is missing: {op:?}");
            continue;
        };
        assert_eq!(change.key, op.key());
        if let Some((_, value, expires, _)) = current {
            assert_eq!((change.put, facts.is_old_version), (Some((value.len() as u64, *expires)), false));
        }
        let is_delete = matches!(facts.kind, StoredKind::Delete | StoredKind::DeleteMarker);
        assert!(has_order || is_delete == matches!(op, Op::Delete { .. }), "{facts:?} for {op:?}");
    }
}
