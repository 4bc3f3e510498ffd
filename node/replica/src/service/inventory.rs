//! Sizes of the keys below a prefix, and revisions of one key. Both read keys only.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::overview::{KeyHistory, KeyRevision, PrefixUsage, ROWS_MAX, UsageSums};
use kv_api::ranges::{KeySpan, SpanSet};
use kv_lsm::keeping::KeepRules;
use kv_lsm::key::InternalValue;
use kv_lsm::{KeptVersion, ScanRange, Store, StoreError, VersionUse};
use tokio_util::sync::CancellationToken;

use super::call::{Attempt, ClientCall, Threads};
use super::hidden_keys::{check_keys, hidden};
use super::lost_keys;
use super::reports::keep_settings;
use super::shared::Shared;

/// Right to pass over the keys of a prefix. One request has it at a time.
#[derive(Debug, Default)]
pub(super) struct InventoryTurn(tokio::sync::Mutex<()>);

/// Returns the sizes of the own keys with a prefix, and the keys that this covers. With `wanted`, it counts only among these,
/// and ends when a range comes or leaves. Such requests take turns, and end when their caller gives up.
pub(super) async fn usage(
    call: &ClientCall,
    prefix: Bytes,
    wanted: Option<SpanSet>,
    limit: u32,
) -> Result<(PrefixUsage, SpanSet), KvError> {
    call.raft.read_barrier().await?;
    let (_turn, given_up) = (call.inventory.0.lock().await, CancellationToken::new());
    let _gives_up = given_up.clone().drop_guard();
    let group = call.ranges.gate().state();
    if let Some(first) = wanted.as_ref().and_then(|keys| keys.spans().first()) {
        call.ranges.gate().admit(true, &[KeySpan::of_key(&first.from)]).await?;
    }
    let mut keys = SpanSet::from(KeySpan::prefix(&prefix));
    for bound in wanted.iter().chain(group.as_ref().map(|group| group.owned())) {
        keys = keys.without(&bound.complement());
    }
    let claim = wanted.and(group).map(|group| group.claim_number());
    let read = move |node: &Shared, _: &Attempt| {
        let is_valid = || claim.is_none_or(|claim| node.ranges.gate().check_unmoved(claim).is_ok());
        count(&node.store, prefix.len(), &keys, limit, is_valid, &given_up)
    };
    call.read(Threads::Blocking, read).await
}

/// `is_valid` confirms all that was read before its call, also that no key was missing.
fn count(
    store: &Store,
    prefix_bytes: usize,
    keys: &SpanSet,
    limit: u32,
    is_valid: impl Fn() -> bool,
    given_up: &CancellationToken,
) -> Result<(PrefixUsage, SpanSet), StoreError> {
    let mut sums = UsageSums::new(prefix_bytes, limit);
    let rules = KeepRules::of(store);
    // `next` is the key just after the last one that is counted.
    let (mut versions, mut next) = (0u64, Vec::new());
    for KeySpan { from, to } in keys.spans().iter().take_while(|_| !given_up.is_cancelled()).cloned() {
        store.visit_versions(ScanRange { from, to }, |version| {
            if *version.key >= *next {
                if !is_valid() {
                    return false;
                }
                version.key.clone_into(&mut next);
                next.push(0);
            }
            if version.counts_for_key(&rules) && hidden(version.key).is_none() {
                let is_past = version.usage == VersionUse::Past;
                sums.add(version.key, version.value.value_bytes(), is_past, version.first_part());
            }
            versions += 1;
            !versions.is_multiple_of(1024) || !given_up.is_cancelled()
        })?;
    }
    let rest = (!is_valid()).then(|| KeySpan { from: next.into(), to: None });
    Ok((sums.finish(), keys.without(&rest.into_iter().collect())))
}

/// Returns the revisions of a key that this node can read.
pub(super) async fn key_history(call: &ClientCall, key: Bytes, limit: u32) -> Result<KeyHistory, KvError> {
    check_keys([&key])?;
    call.raft.read_barrier().await?;
    lost_keys::check_key(call, &key).await?;
    let span = KeySpan::of_key(&key);
    let range = ScanRange { from: span.from.clone(), to: span.to.clone() };
    let read = move |node: &Shared, _: &Attempt| {
        let (store, gate) = (&node.store, node.ranges.gate());
        // Of the time before the key came to this group, only the version that has arrived counts.
        let arrival = gate.state().map_or(0, |group| group.arrival_of(&key));
        let mut history = kv_api::report!(KeyHistory { keep: keep_settings(store) });
        store.visit_versions(range.clone(), |KeptVersion { revision, value, metadata, usage, .. }| {
            if *usage != VersionUse::Dead && (*revision > arrival || *value != InternalValue::Tombstone) {
                history.count += 1;
                history.value_bytes += value.value_bytes();
                history.revisions.extend((history.count <= limit.min(ROWS_MAX).into()).then(|| {
                    // Versions without a write time have that of their log entry, while it is known.
                    let logged_at =
                        || store.time_of(*revision).map(|time| node.raft.core().time().to_wall_clock(time));
                    kv_api::report!(KeyRevision {
                        revision: match value {
                            InternalValue::Tombstone => gate.revision_of(*revision),
                            _ => metadata.revision().unwrap_or(*revision),
                        },
                        written_at: metadata.written_at().map(u64::from).or_else(logged_at),
                        value_bytes: (*value != InternalValue::Tombstone).then(|| value.value_bytes()),
                        current: *usage == VersionUse::Live,
                    })
                }));
            }
            *revision > arrival
        })?;
        Ok(history)
    };
    let mut call = call.clone();
    // Connections of operators never ask for the map.
    call.has_map = true;
    call.while_served(span, call.read(Threads::Blocking, read)).await
}

#[cfg(test)]
#[path = "inventory_tests.rs"]
mod tests;
