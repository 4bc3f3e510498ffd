//! The way of a write on the leader, from its request to its log entry.
//!
//! ```text
//! check_write   limits and keys
//! find_write    with a session: answer at once if an earlier attempt was applied
//! admit_keys    with ranges: the keys are in one unit, which this group serves
//! reservations  wait while another transaction has reserved a key
//! prepare       versions, locks, parts and ACLs: check the rights, and read what is replaced
//! admit         read what the entry will need; quotas, disk space and throttling
//! replicate     compress the values; then Raft replicates and applies the entry
//! ```

mod acl_marks;
mod audited;
mod default_retention;
mod labels;
mod lost_versions;
mod operations;
mod part_lists;
mod proposal;
mod range_checks;
mod read_ahead;
mod reservations;
mod versions;

use std::sync::Arc;

use bytes::Bytes;
use kv_api::cause::texts;
use kv_api::kv::{Check, WriteReply};
use kv_api::limits::BATCH_OPS_MAX;
use kv_api::once::{AtomicWrite, Condition, KeyChange, OnceReply, OnceRequest, WriteId};
use kv_api::ranges::{KeySpan, NOT_OWNED};
use kv_api::{Cause, KvError, Limit, Limits};
use kv_lsm::key::check_not_reserved;
use kv_lsm::{EntryEffect, Evaluation, Store, WriteOutcome};
use kv_vlog::{LogTime, Op};

pub(super) use self::labels::retag;
use self::operations::to_checks;
use self::proposal::propose;
use self::range_checks::check_cost;
pub(super) use self::reservations::KeyReservations;
pub(super) use self::versions::read_versions_ahead;
use super::access::{asks_for_bypass, explain_refused_bypass};
use super::call::ClientCall;
use super::errors::to_wire;
use super::hidden_keys::check_keys;
use super::lost_keys;
use super::shared::Shared;
use crate::ranges::WriteScope;

/// Maximum size of a write that is compressed and checksummed on a thread of the async runtime. Larger writes
/// use a separate thread.
const RUNTIME_THREAD_BYTES_MAX: u64 = 256 << 10;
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

fn not_started(why: impl std::fmt::Display) -> KvError {
    KvError::unavailable(format!("write not started, so it is safe to retry: {why}"))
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
