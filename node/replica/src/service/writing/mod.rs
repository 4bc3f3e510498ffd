//! The way of a write on the leader, from its request to its log entry.
//!
//! ```text
//! check_write   limits and keys
//! find_write    with a session: answer at once if an earlier attempt was applied
//! admit_keys    with ranges: the keys are in one unit, which this group serves
//! reservations  wait while another transaction has reserved a key
//! versions      in a bucket that keeps them: check locks and rights, and read what is replaced
//! acl_marks     only a write that asks for it, and may, makes a version public
//! read_ahead    read what the entry will need; copy the times to live that are kept
//! admit         quotas, disk space and throttling
//! to_ops        compress the values; then Raft replicates and applies the entry
//! ```

mod acl_marks;
mod audited;
mod default_retention;
mod labels;
mod lost_versions;
mod operations;
mod range_checks;
mod reservations;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_api::blocking::run_blocking;
use kv_api::buckets::AclMark;
use kv_api::cause::texts;
use kv_api::kv::{Check, Expect, WriteReply};
use kv_api::limits::BATCH_OPS_MAX;
use kv_api::once::{AtomicWrite, Condition, KeyChange, OnceReply, OnceRequest, PutTtl, WriteId};
use kv_api::ranges::{KeySpan, NOT_OWNED};
use kv_api::transport::run_to_end;
use kv_api::{Cause, KvError, Limit, Limits};
use kv_lsm::changes::AMENDMENT;
use kv_lsm::key::{InternalValue, check_not_reserved};
use kv_lsm::{COUNTER_BYTES_END, EntryEffect, Evaluation, Store, StoreError, WriteOutcome, parse_counter};
use kv_vlog::{Expiry, LogTime, Op, OpValue, StoredValue};

use self::audited::AuditedEdits;
use self::labels::note_log_time;
pub(super) use self::labels::retag;
use self::operations::{WriteContext, list_of, origin_op, take_attributes, to_checks, to_ops};
use self::range_checks::check_cost;
pub(super) use self::reservations::KeyReservations;
pub(super) use self::versions::read_versions_ahead;
use super::access::{asks_for_bypass, check_history_rights, explain_refused_bypass};
use super::buckets::has_keep_rules;
use super::call::ClientCall;
use super::errors::to_wire;
use super::hidden_keys::check_keys;
use super::lost_keys;
use super::shared::Shared;
use super::uploads::{self, CountedWrite};
use crate::raft::cluster_version::SESSIONS_KEY;
use crate::ranges::WriteScope;

/// Maximum size of a write that is compressed and checksummed on a thread of the async runtime. Larger writes
/// use a separate thread.
const RUNTIME_THREAD_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of joins and touches in one write. Each may need some MiB of memory while it is applied.
const JOINS_MAX: usize = 16;
/// Number of sessions from which one that was issued in the future is dead: a quarter of their table.
const EARLY_SESSIONS_MAX: usize = 16_384;
/// Maximum number of additions in a write of such a session. With more, it would count twice in the table.
const EARLY_SUMS_MAX: usize = 5;

/// Write time of the new versions of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteTime {
    Now,
    /// Now, although the value stays.
    Touched,
    /// Now, for a touch that makes a new version.
    Copied,
    /// The time of the previous version, whose value stays.
    Kept(Option<u32>),
}

pub(crate) fn check_write(limits: &Limits, write: &AtomicWrite) -> Result<(), KvError> {
    if write.changes.is_empty() {
        return Err(KvError::Invalid("a write must hold at least one put or delete".into()));
    }
    check_conditions(limits, write)?;
    check_keys(write.changes.iter().map(KeyChange::key))?;
    // Deletes may name any reserved key: earlier versions allowed users to write them.
    for change in write.changes.iter().filter(|change| change.stores_value()) {
        check_not_reserved(change.key()).map_err(|error| KvError::invalid(error.to_string()))?;
    }
    Ok(())
}

fn check_conditions(limits: &Limits, write: &AtomicWrite) -> Result<(), KvError> {
    limits.check_atomic_write(write)?;
    check_keys(key_checks(write).map(|check| &check.key))
}

fn key_checks(write: &AtomicWrite) -> impl Iterator<Item = &Check> {
    write.conditions.iter().filter_map(|condition| match condition {
        Condition::Key(check) => Some(check),
        _ => None,
    })
}

/// Replicates a write without a session, whose keys and sizes were checked.
pub(super) async fn write(call: ClientCall, write: impl Into<AtomicWrite>) -> Result<WriteReply, KvError> {
    let mut write = write.into();
    let session = None;
    let admitted = admit_keys(&call, &mut write, WriteScope::Unit).await?;
    write_reply(propose(call, write, session, admitted, WriteTime::Now).await?.outcome())
}

/// Returns once this leader serves the keys of a write. [`propose`] needs the result.
async fn admit_keys(call: &ClientCall, write: &mut AtomicWrite, scope: WriteScope) -> Result<u64, KvError> {
    if call.ranges.gate().state().is_none() {
        return Ok(0);
    }
    Box::pin(async {
        call.raft.log_time().await?;
        let admitted = call.ranges.gate().admit_write(call.has_map, write, scope).await?;
        lost_keys::prepare_conditions(call, &mut write.conditions).await.map(|()| admitted)
    })
    .await
}

/// Makes the log refuse all attempts of a write, unless one has taken effect. Only then may its client go to another group.
async fn refuse_for_good(call: &ClientCall, session: Op) -> Result<OnceReply, KvError> {
    let ops = vec![Op::Owned { key: Bytes::new() }, session];
    call.disk.admit_write(&call.store, kv_vlog::Entry::log_bytes_of(&ops)).await?;
    once_reply(call, call.raft.write(ops).await?)
}

fn write_reply(outcome: WriteOutcome) -> Result<WriteReply, KvError> {
    versions::check_refusal(outcome)?;
    match outcome {
        WriteOutcome::Done { revision } => Ok(WriteReply::Done { revision }),
        WriteOutcome::Refused { check: NOT_OWNED, .. } => Err(texts::moved()),
        WriteOutcome::Refused { check, current } => Ok(WriteReply::Refused { check, current }),
        WriteOutcome::Nothing => Err(applied_before()),
    }
}

/// Replicates a write, unless an earlier attempt of it was applied.
pub(super) async fn write_once(
    call: ClientCall,
    request: OnceRequest,
    scope: WriteScope,
) -> Result<OnceReply, KvError> {
    let OnceRequest { id, is_repeated, mut write, turn, .. } = request;
    check_write(&call.limits, &write)?;
    // The session is an operation of the entry, too.
    if write.ops_count() >= u64::from(BATCH_OPS_MAX) {
        let (max, actual) = (u64::from(BATCH_OPS_MAX) - 1, write.ops_count());
        return Err(KvError::TooLarge { limit: Limit::BatchOps, max, actual });
    }
    // Before the checks of disk space: a write that has happened must not be refused.
    if let Some(effect) = call.raft.find_write(&id).filter(|_| call.raft.is_leader()) {
        return once_reply(&call, effect);
    }
    if takes_space_of_later_sessions(&call, &id, &write).await? {
        return once_reply(&call, EntryEffect::Dead);
    }
    let session = Op::Session { id: Bytes::copy_from_slice(&id.session), number: id.number, is_repeated };
    let admitted = match admit_keys(&call, &mut write, scope).await {
        Err(error) if is_repeated && error.cause() == Some(Cause::Moved) => {
            return Box::pin(refuse_for_good(&call, session)).await;
        }
        admitted => admitted?,
    };
    let keys: Vec<Bytes> = write.conditions.iter().map(|condition| condition.key().clone()).collect();
    let reservation = call.reservations.wait(turn, &keys).await;
    let wants_bypass = asks_for_bypass(&write);
    // With other attributes, a touch is a copy of S3, which counts as a put.
    let effect = if matches!(&*write.changes, [KeyChange::Touch { .. }]) {
        Box::pin(labels::touch(&call, write, session, admitted)).await?
    } else {
        propose(call.clone(), write, Some(session), admitted, WriteTime::Now).await?
    };
    let reply = match once_reply(&call, effect) {
        Err(error) if wants_bypass => return Err(Box::pin(explain_refused_bypass(&call, error)).await),
        reply => reply?,
    };
    if !is_repeated && matches!(reply, OnceReply::Refused { op: NOT_OWNED, .. }) {
        return Err(texts::moved());
    }
    if let (Some(turn), OnceReply::Refused { op, .. }) = (turn, &reply)
        && let Some(key) = keys.get(*op as usize)
    {
        call.reservations.reserve(turn, key, reservation);
    }
    Ok(reply)
}

/// Returns true if the session was issued in the future, and its write could help to fill the table of sessions. A table
/// that is full of such sessions would declare all others dead until log time has reached them, for up to an hour.
async fn takes_space_of_later_sessions(
    shared: &Shared,
    id: &WriteId,
    write: &AtomicWrite,
) -> Result<bool, KvError> {
    let sums = write.changes.iter().filter(|change| matches!(change, KeyChange::Add { .. })).count();
    if sums <= EARLY_SUMS_MAX && shared.store.session_count() < EARLY_SESSIONS_MAX {
        return Ok(false);
    }
    let [a, b, c, d, ..] = id.session;
    Ok(LogTime::from_le_bytes([a, b, c, d]) > shared.raft.log_time().await?)
}

/// Returns the answer to an earlier attempt of a write, once all entries in the log are applied.
pub(super) async fn find_write(
    shared: &Shared,
    id: &WriteId,
) -> Result<Option<Result<OnceReply, KvError>>, KvError> {
    shared.raft.apply_log().await?;
    Ok(shared.raft.find_write(id).map(|effect| once_reply(shared, effect)))
}

/// Compares the conditions of a write with the newest state.
pub(super) async fn verify(call: &ClientCall, mut write: AtomicWrite) -> Result<WriteReply, KvError> {
    if !write.changes.is_empty() {
        return Err(KvError::Invalid("a verification must hold only conditions".into()));
    }
    check_conditions(&call.limits, &write)?;
    call.raft.read_barrier().await?;
    let gate = call.ranges.gate();
    Box::pin(gate.admit_write(call.has_map, &write, WriteScope::Unit)).await?;
    Box::pin(lost_keys::prepare_conditions(call, &mut write.conditions)).await?;
    let checks = to_checks(&write.conditions)?;
    let position = call.store.newest_revision();
    let evaluate =
        move |store: &Arc<Store>| check_cost(store, &checks).and_then(|()| store.evaluate(&checks));
    let (seq, outcome) = call.read_store(evaluate).await?;
    // The evaluation has checked the ownership of each key.
    if let Some(first) = write.conditions.first() {
        gate.confirm(position, &KeySpan::of_key(first.key())).map_err(|error| to_wire(&error))?;
    }
    match outcome {
        WriteOutcome::Refused { .. } => write_reply(outcome),
        _ => Ok(WriteReply::Done { revision: gate.revision_of(seq) }),
    }
}

fn once_reply(shared: &Shared, effect: EntryEffect) -> Result<OnceReply, KvError> {
    let Evaluation { outcome, sums } = match effect {
        EntryEffect::New(evaluation) | EntryEffect::Repeated(evaluation) => evaluation,
        EntryEffect::Overtaken => return Ok(OnceReply::Overtaken),
        EntryEffect::Dead => return Ok(OnceReply::Dead(shared.raft.grant_sessions())),
    };
    versions::check_refusal(outcome)?;
    match outcome {
        WriteOutcome::Done { revision } => {
            Ok(OnceReply::Done { revision, sums: sums.iter().map(|sum| sum.value).collect() })
        }
        WriteOutcome::Refused { check, current } => Ok(OnceReply::Refused { op: check, current }),
        WriteOutcome::Nothing => Err(applied_before()),
    }
}

/// Returns the error for an entry that the store had applied before. It returns the outcome of each entry only once.
fn applied_before() -> KvError {
    KvError::Unknown("the write was applied before its answer".into())
}

/// Appends the entry of a write, and waits until it is applied.
async fn propose(
    call: ClientCall,
    mut write: AtomicWrite,
    session: Option<Op>,
    admitted: u64,
    write_time: WriteTime,
) -> Result<EntryEffect, KvError> {
    check_history_rights(&call, &write).await?;
    let mut orders = Vec::new();
    let mut relabeling = None;
    if write.changes.iter().any(KeyChange::concerns_versions) {
        relabeling = Box::pin(acl_marks::turn_for(&call, &write)).await;
        orders = Box::pin(versions::orders_of(&call, &mut write)).await?;
    }
    if has_keep_rules(&call) {
        let keys = versions::keys_under_rules(&call.store, &write);
        if !keys.is_empty() && call.raft.is_leader() {
            read_versions_ahead(&call, keys).await?;
        }
    }
    orders.extend(origin_op(&write));
    let described = take_attributes(&mut write);
    if matches!(write_time, WriteTime::Touched | WriteTime::Kept(_)) {
        // By this mark, feeds tell a put of the same value from a new one.
        orders.push(AMENDMENT);
    }
    let buckets = call.buckets.for_write(&call).await;
    let has_sums = write.changes.iter().any(|change| matches!(change, KeyChange::Add { .. }));
    let keeps_ttl = write.changes.iter().any(|change| change.ttl() == Some(PutTtl::Keep));
    let has_parts = write.changes.iter().any(KeyChange::has_parts);
    let (mut context, mut counted) = (WriteContext::default(), None);
    if has_parts {
        (context, counted) = Box::pin(prepare_parts(&call, &write)).await?;
    }
    // They replace those that a touch would keep.
    context.attributes.extend(described);
    // Otherwise this node has made the attributes from the stored ones.
    if write_time == WriteTime::Now && context.attributes.values().any(|it| AclMark::of(it).is_some()) {
        Box::pin(acl_marks::grant_or_remove(&call, &write, &mut context.attributes)).await?;
    }
    context.orders = orders;
    if has_sums || keeps_ttl {
        // Fails on other nodes than the leader. Waits for the entries of earlier leaders, which `read_ahead` must see.
        call.raft.log_time().await?;
    }
    let mut within_quotas = Vec::new();
    // Otherwise the write fails below, and names the leader.
    if has_sums || keeps_ttl || call.raft.is_leader() {
        if has_sums || keeps_ttl || !write.conditions.is_empty() {
            context.kept = Box::pin(read_ahead(&call, &mut write)).await?;
        }
        admit(&call, &write).await.map_err(|error| call.ranges.gate().with_advice_to_grow(error))?;
        within_quotas = call.buckets.quotas.admit(&call, &buckets, &write, &context.attributes).await?;
    }
    if has_parts || write.changes.iter().any(|change| matches!(change.ttl(), Some(PutTtl::Ms(_)))) {
        context.now = call.raft.log_time().await?;
    }
    // The write begins here: up to now, it ends with its caller. Run to the end even if the caller stops waiting: a write
    // must not be abandoned halfway.
    run_to_end(async move {
        // The write counts for uploads and quotas until it is applied, or has failed.
        let _admitted = (counted, within_quotas, relabeling);
        let compression = call.store.options().compression;
        if let WriteTime::Kept(written_at) = write_time {
            context.written_at = written_at;
        } else {
            // Any delete may make a marker: a rule can come before its entry.
            context.written_at = u32::try_from(call.store.unix_ms() / 1000).ok();
            note_log_time(&call, &buckets, &write, &mut context);
        }
        if has_parts || keeps_ttl || has_sums {
            call.ranges.gate().check_unmoved(admitted)?;
            context.has_ranges = call.ranges.gate().state().is_some();
        }
        let changes = write.changes.len();
        let written_at = context.written_at;
        let is_long = write.payload_bytes() > RUNTIME_THREAD_BYTES_MAX;
        let edits = AuditedEdits::begin(&call, &write);
        let convert = move || to_ops(write, session, &context, &compression);
        let appending = async {
            let ops = match (is_long, has_parts) {
                (false, _) => convert(),
                (true, false) => run_blocking(convert).await.map_err(not_started)?,
                (true, true) => {
                    Box::pin(call.part_compression.run(|| Ok(convert()))).await.map_err(not_started)?
                }
            };
            let mut ops = ops?;
            if let Some(written_at) = written_at {
                default_retention::add_if_lagging(&call, &mut ops, written_at).await?;
            }
            call.raft.write(ops).await
        };
        let result = appending.await;
        edits.end(&result);
        result.inspect(|_| call.requests.count_writes(changes))
    })
    .await
}

/// Admits a write that concerns uploads or joined values, and reads the names of the parts that it joins.
async fn prepare_parts(
    call: &ClientCall,
    write: &AtomicWrite,
) -> Result<(WriteContext, Option<CountedWrite>), KvError> {
    if write.changes.iter().any(|change| matches!(change, KeyChange::PutPartsOf { .. })) {
        // It would let a user fill a bucket with versions that no quota has admitted.
        versions::require_admin(call, "put the parts of a version")?;
    }
    // Waits for the entries of earlier leaders, which may have stored parts.
    call.raft.log_time().await?;
    let counted = call.uploads.admit(call, write).await?;
    let (user, upload_ttl) = (call.owner_name().to_owned(), call.uploads.ttl());
    let mut context = WriteContext { user, upload_ttl, ..WriteContext::default() };
    for (number, change) in write.changes.iter().enumerate() {
        match change {
            KeyChange::Join { .. }
            | KeyChange::JoinPieces { .. }
            | KeyChange::Touch { .. }
            | KeyChange::PutPartsOf { .. } => {
                if context.lists.len() == JOINS_MAX {
                    return Err(KvError::invalid(format!(
                        "a write may have at most {JOINS_MAX} values in parts"
                    )));
                }
                let change = change.clone();
                let list = call.read_store(move |store| list_of(store, &change)).await?;
                if let Some((list, attributes)) = list {
                    context.lists.insert(number, list);
                    context.attributes.insert(number, attributes);
                }
            }
            // As for a condition: no node could apply an entry that none can evaluate.
            KeyChange::PutPart { ticket, .. } => {
                let record = uploads::record_key(&ticket.name);
                call.read_store(move |store| store.can_read([&*record])).await?;
            }
            KeyChange::ClaimPiece { ticket, number } => {
                let keys = [uploads::record_key(&ticket.name), uploads::part_key(&ticket.name, *number)];
                let read = move |store: &Arc<Store>| store.can_read(keys.iter().map(|key| &**key));
                call.read_store(read).await?;
            }
            _ => {}
        }
    }
    Ok((context, counted))
}

fn not_started(why: impl std::fmt::Display) -> KvError {
    KvError::unavailable(format!("write not started, so it is safe to retry: {why}"))
}

async fn admit(shared: &Shared, write: &AtomicWrite) -> Result<(), KvError> {
    let admitting = async {
        if write.changes.iter().any(KeyChange::stores_value) {
            let check_voters = || shared.raft.check_space_of_voters();
            shared.disk.pace_put(&shared.store, write.payload_bytes()).await;
            shared.disk.wait_for_put(&shared.store, check_voters).await?;
        }
        shared.disk.admit_write(&shared.store, write.payload_bytes()).await
    };
    let Err(refused) = admitting.await else { return Ok(()) };
    Err(Box::pin(shared.raft.leave_to_another_leader(refused)).await)
}

/// Reads all keys that the entry of a write will read: no node could apply an entry that none can evaluate. Returns the
/// expiries of the keys whose time to live is kept.
async fn read_ahead(call: &ClientCall, write: &mut AtomicWrite) -> Result<BTreeMap<Bytes, Expiry>, KvError> {
    let (mut counters, mut keeping) = (BTreeSet::new(), BTreeSet::new());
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a write that is answered with revision 0, which no version of a key has.
    #[test]
    fn write_without_an_outcome_is_not_answered_as_done() {
        assert_eq!(write_reply(WriteOutcome::Done { revision: 7 }), Ok(WriteReply::Done { revision: 7 }));
        assert!(matches!(write_reply(WriteOutcome::Nothing), Err(KvError::Unknown(_))));
    }
}
