//! Keeps answers and conditions from taking a lost key for a missing one. Nothing deletes a key among lost ones, so one that
//! exists there has been written since, and is known.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::kv::{Check, Expect};
use kv_api::once::Condition;
use kv_api::ranges::{KeySpan, STILL_LOST};

use super::call::ClientCall;

pub(super) fn is_among_lost(call: &ClientCall, key: &[u8]) -> bool {
    call.ranges.gate().state().is_some_and(|state| state.lost().contains(key))
}

/// Fails for a missing key that may have been lost.
pub(super) async fn check_key(call: &ClientCall, key: &Bytes) -> Result<(), KvError> {
    if !is_among_lost(call, key) {
        return Ok(());
    }
    let key = key.clone();
    let found = Box::pin(call.read_store(move |store| Ok(store.find(&key)?.is_some()))).await?;
    if found { Ok(()) } else { Err(texts::keys_lost()) }
}

/// Fails for a condition whose truth is not known. Translates [`STILL_LOST`] for the engine.
pub(super) async fn prepare_conditions(
    call: &ClientCall,
    conditions: &mut [Condition],
) -> Result<(), KvError> {
    if call.ranges.gate().state().is_none_or(|state| state.lost().is_empty()) {
        return Ok(());
    }
    for condition in conditions {
        match condition {
            Condition::Key(Check { key, expect }) if *expect == STILL_LOST && is_among_lost(call, key) => {
                *expect = Expect::Absent;
            }
            Condition::Range { from, to, .. } => {
                call.ranges.gate().check_not_lost(&KeySpan { from: from.clone(), to: to.clone() })?;
            }
            other => check_key(call, other.key()).await?,
        }
    }
    Ok(())
}
