//! Reads on the leader that precede the entry of a write: its conditions, counters, and times to live that it keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::{Check, Expect};
use kv_api::once::{AtomicWrite, Condition, KeyChange, PutTtl};
use kv_lsm::changes::AMENDMENT;
use kv_lsm::key::InternalValue;
use kv_lsm::{COUNTER_BYTES_END, Store, StoreError, parse_counter};
use kv_vlog::{Expiry, Op, OpValue, StoredValue};

use super::operations::to_checks;
use super::range_checks::check_cost;
use super::{key_checks, not_started};
use crate::raft::cluster_version::SESSIONS_KEY;
use crate::service::call::ClientCall;

/// Reads all keys that the entry of a write will read: no node could apply an entry that none can evaluate. Returns the
/// expiries of the keys whose time to live is kept.
pub(super) async fn read_ahead(
    call: &ClientCall,
    write: &mut AtomicWrite,
) -> Result<BTreeMap<Bytes, Expiry>, KvError> {
    let mut counters = BTreeSet::new();
    let mut keeping = BTreeSet::new();
    for change in &write.changes {
        match change {
            KeyChange::Add { key, .. } => counters.insert(key.clone()),
            _ if change.ttl() == Some(PutTtl::Keep) => keeping.insert(change.key().clone()),
            _ => false,
        };
    }
    let named: BTreeMap<Bytes, Expect> = key_checks(write)
        .filter(|check| keeping.contains(&check.key))
        .map(|check| (check.key.clone(), check.expect))
        .collect();
    if named.len() < keeping.len() {
        return Err(KvError::Invalid(
            "a put that keeps the time to live needs a condition on its key".into(),
        ));
    }
    // A follower may have shown the client a revision that this node has not applied yet.
    let applied = call
        .store
        .applied()
        .map_or(0, |at| call.ranges.gate().revision_of(kv_vlog::seq_of(at.index, u16::MAX)));
    if named.values().any(|expect| matches!(expect, Expect::Revision(revision) if *revision > applied)) {
        call.raft.read_barrier().await?;
    }
    let checks = to_checks(&write.conditions)?;
    let read = move |store: &Arc<Store>| {
        check_cost(store, &checks)?;
        checks.chunks(1).try_for_each(|check| store.evaluate(check).map(drop))?;
        Ok((kept_expiries(store, &named)?, counters_in_segments(store, &counters)?))
    };
    let (kept, rewrites) = call.read_store(read).await?;
    for mut ops in rewrites {
        ops.push(AMENDMENT);
        call.disk.check_put()?;
        call.raft.write(ops).await.map_err(not_started)?;
    }
    // The revision in such a condition is not the newest one. If it does not exist yet, it must not become true, because
    // its expiry is unknown here.
    for condition in &mut write.conditions {
        if let Condition::Key(Check { key, expect }) = condition
            && keeping.contains(key)
            && !kept.contains_key(key)
        {
            *expect = Expect::Revision(u64::MAX);
        }
    }
    Ok(kept)
}

/// Returns the expiry that each key has if its condition holds. Leaves out keys that lack the expected revision.
fn kept_expiries(
    store: &Arc<Store>,
    named: &BTreeMap<Bytes, Expect>,
) -> Result<BTreeMap<Bytes, Expiry>, StoreError> {
    let mut kept = BTreeMap::new();
    for (key, expect) in named {
        let expires = match expect {
            Expect::Absent => Some(Expiry::NEVER),
            Expect::Revision(revision) => {
                let found = store.snapshot().find(key)?;
                found.filter(|found| found.client_revision() == *revision).map(|found| found.slot.expires())
            }
        };
        kept.extend(expires.map(|expires| (key.clone(), expires)));
    }
    Ok(kept)
}

/// Returns writes that put short values again if a member may have them in a segment, where an addition cannot read
/// them. Such values are joined, or older than the sessions. If one of these writes is refused, a newer value has
/// replaced it.
fn counters_in_segments(store: &Arc<Store>, keys: &BTreeSet<Bytes>) -> Result<Vec<Vec<Op>>, StoreError> {
    let mut writes = Vec::new();
    if keys.is_empty() {
        return Ok(writes);
    }
    let snapshot = store.snapshot();
    let since = snapshot.find(&SESSIONS_KEY.into())?.map_or(u64::MAX, |mark| mark.revision);
    for key in keys {
        let Some(item) = snapshot.find(key)? else { continue };
        if item.slot.value_bytes() >= COUNTER_BYTES_END
            || item.revision >= since && matches!(item.slot, InternalValue::Inline(..))
        {
            continue;
        }
        let found = store.read(&item, None)?;
        // All members refuse an addition to a joined value. If that is the right answer, the key keeps its revision.
        if item.parts().is_none() || parse_counter(&found.value).is_some() {
            let value = StoredValue::expiring(key, found.value, &store.options().compression, found.expires);
            let check = Op::Check { key: key.clone(), expect: kv_vlog::Expect::Seq(item.client_revision()) };
            let mut ops = vec![check, Op::Put { key: key.clone(), value: OpValue::Full(value) }];
            // The addition may be refused, and then the version must look as before.
            let attributes = Some(item.attributes()).filter(|attributes| !attributes.is_empty());
            ops.extend(attributes.map(|attributes| Op::Attributes { op: 1, attributes }));
            ops.extend(item.written_at().map(|seconds| Op::WriteTime { seconds }));
            writes.push(ops);
        }
    }
    Ok(writes)
}
