//! Gives new versions their default retention while log time lags behind the leader's clock, as after the restore of an old
//! backup. The engine would count from log time, and the retention would end as soon as that catches up.

use std::collections::BTreeMap;

use kv_api::KvError;
use kv_api::Limit;
use kv_api::limits::BATCH_OPS_MAX;
use kv_lsm::keeping::{KeepOrder, KeepRules, RetainUntil, VersionLock};
use kv_vlog::Op;

use crate::service::call::ClientCall;

/// Lag in seconds up to which the engine decides. It follows the write time for a lag of up to an hour.
const LAG_MAX: u32 = 600;

/// Adds the locks to the operations of a write with this write time, if log time lags.
pub(super) async fn add_if_lagging(
    call: &ClientCall,
    ops: &mut Vec<Op>,
    written_at: u32,
) -> Result<(), KvError> {
    if written_at.saturating_sub(call.raft.log_clock()) <= LAG_MAX {
        return Ok(());
    }
    // Waits for the entries of earlier leaders, which may have changed the rules.
    call.raft.log_time().await?;
    let locks = locks_for(ops, &KeepRules::of(&call.store), written_at);
    ops.retain(|order| !matches!(order, Op::Keeping { op, .. } if locks.contains_key(op)));
    let session = ops.pop_if(|op| matches!(op, Op::Session { .. }));
    ops.extend(locks.into_iter().map(|(op, lock)| KeepOrder::Lock(lock).for_op(op)).chain(session));
    let (max, actual) = (u64::from(BATCH_OPS_MAX), ops.len() as u64);
    if actual > max { Err(KvError::TooLarge { limit: Limit::BatchOps, max, actual }) } else { Ok(()) }
}

/// Returns the lock of each new version that gets a default retention, by the number of its operation.
fn locks_for(ops: &[Op], rules: &KeepRules, written_at: u32) -> BTreeMap<u16, VersionLock> {
    let orders = BTreeMap::from_iter(ops.iter().filter_map(|op| match op {
        Op::Keeping { op, order } => Some((*op, KeepOrder::decode(order)?)),
        _ => None,
    }));
    let lock_of = |(number, op): (u16, &Op)| {
        let (Op::Put { key, .. } | Op::Add { key, .. }) = op else { return None };
        let (mode, seconds) = rules.rule_of(key)?.default_retention?;
        let has_legal_hold = match orders.get(&number) {
            None => false,
            Some(KeepOrder::Lock(VersionLock { retention: None, has_legal_hold })) => *has_legal_hold,
            Some(_) => return None,
        };
        let until = u64::from(written_at).saturating_add(seconds);
        Some((number, VersionLock { retention: Some(RetainUntil { mode, until }), has_legal_hold }))
    };
    (0..=u16::MAX).zip(ops).filter_map(lock_of).collect()
}
