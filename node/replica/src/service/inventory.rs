//! Sizes of the keys below a prefix, and revisions of one key. Both read keys only.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::overview::{KeyGroup, KeyHistory, KeyRevision, PrefixUsage, ROWS_MAX};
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

/// Number of the largest keys in an answer.
const LARGEST_KEYS: usize = 3;
/// Length of the prefixes after which an answer has no further groups.
const PREFIX_BYTES_MAX: usize = 1 << 20;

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
    let mut groups = Groups { limit: limit.min(ROWS_MAX) as usize, ..Groups::default() };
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
            let is_value = version.usage != VersionUse::Dead && version.value != InternalValue::Tombstone;
            // Its bytes count among the old versions.
            let is_kept = version.usage == VersionUse::Past && rules.rule_of(version.key).is_some();
            if is_value && !is_kept && hidden(version.key).is_none() {
                groups.add(prefix_bytes, version);
            }
            versions += 1;
            !versions.is_multiple_of(1024) || !given_up.is_cancelled()
        })?;
    }
    groups.end_group();
    let rest = (!is_valid()).then(|| KeySpan { from: next.into(), to: None });
    let usage = PrefixUsage { groups: groups.largest.into_values().collect(), ..groups.usage };
    Ok((usage, keys.without(&rest.into_iter().collect())))
}

/// Sums up versions that come in the order of their keys.
#[derive(Default)]
struct Groups {
    limit: usize,
    current: Option<KeyGroup>,
    /// The largest groups, in the order of the answer.
    largest: BTreeMap<(Reverse<u64>, Bytes), KeyGroup>,
    prefix_bytes: usize,
    /// Revision of the first part of the last value. After a `touch`, two versions have the same parts.
    last_parts: Option<u64>,
    usage: PrefixUsage,
}

impl Groups {
    fn add(&mut self, prefix_bytes: usize, version: &KeptVersion<'_>) {
        let (key, bytes) = (version.key, version.value.value_bytes());
        let slash = key.iter().skip(prefix_bytes).position(|byte| *byte == b'/');
        let name = slash.and_then(|at| key.get(..=prefix_bytes + at)).unwrap_or(key);
        if self.current.as_ref().is_some_and(|group| group.prefix != name) {
            self.end_group();
        }
        let new = || KeyGroup { prefix: Bytes::copy_from_slice(name), ..KeyGroup::default() };
        let group = self.current.get_or_insert_with(new);
        let parts = version.parts.and_then(|parts| parts.iter().next()).map(|part| part.seq);
        let is_counted = std::mem::replace(&mut self.last_parts, parts) == parts && parts.is_some();
        if version.usage == VersionUse::Past {
            group.past_bytes += if is_counted { 0 } else { bytes };
            return;
        }
        group.keys += 1;
        group.live_bytes += bytes;
        let largest = &mut self.usage.largest;
        let rank = largest.partition_point(|(_, longer)| *longer >= bytes);
        if rank < LARGEST_KEYS {
            largest.insert(rank, (Bytes::copy_from_slice(key), bytes));
            largest.truncate(LARGEST_KEYS);
        }
    }

    fn end_group(&mut self) {
        let Some(group) = self.current.take() else { return };
        self.usage.total.add(&group);
        self.prefix_bytes += group.prefix.len();
        self.largest.insert((Reverse(group.live_bytes + group.past_bytes), group.prefix.clone()), group);
        while (self.largest.len() > self.limit || self.prefix_bytes > PREFIX_BYTES_MAX)
            && let Some((_, smallest)) = self.largest.pop_last()
        {
            self.prefix_bytes -= smallest.prefix.len();
            self.usage.other_groups += 1;
        }
    }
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
        let mut history = KeyHistory { keep: keep_settings(store), ..KeyHistory::default() };
        store.visit_versions(range.clone(), |KeptVersion { revision, value, metadata, usage, .. }| {
            if *usage != VersionUse::Dead && (*revision > arrival || *value != InternalValue::Tombstone) {
                history.count += 1;
                history.value_bytes += value.value_bytes();
                history.revisions.extend((history.count <= limit.min(ROWS_MAX).into()).then(|| {
                    // Versions without a write time have that of their log entry, while it is known.
                    let logged_at =
                        || store.time_of(*revision).map(|time| node.raft.core().time().to_wall_clock(time));
                    KeyRevision {
                        revision: match value {
                            InternalValue::Tombstone => gate.revision_of(*revision),
                            _ => metadata.revision().unwrap_or(*revision),
                        },
                        written_at: metadata.written_at().map(u64::from).or_else(logged_at),
                        value_bytes: (*value != InternalValue::Tombstone).then(|| value.value_bytes()),
                        current: *usage == VersionUse::Live,
                    }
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
