//! Steps of scripts for objects whose versions are kept.

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::keeping::{
    KeepOrder, KeepRule, KeepRules, NULL_VERSION, RetainUntil, RetentionMode, VersionLock, VersionStamp,
    history_of, list_to_share,
};
use kv_lsm::{Store, StoreError};
use kv_vlog::{LogTime, Op, Payload, UploadId};

use super::script::{Step, put, upload_to, with_metadata};
use crate::leader::join;

/// Returns the key of an object under the rule.
pub fn object(number: u64) -> Bytes {
    // Hidden keys escape this byte.
    format!("v/{number}\0").into()
}

/// Appends an entry that sets the rule.
pub fn set_rule(rule: KeepRule) -> Step {
    Step::Append(vec![Payload::Ops(vec![KeepRules::put(&[("v/".into(), rule)].into())])])
}

fn mode(rng: &mut TestRng) -> RetentionMode {
    rng.pick(&[RetentionMode::Governance, RetentionMode::Compliance])
}

pub fn random_rule(rng: &mut TestRng) -> Step {
    let default_retention = rng.once_in(4).then(|| (mode(rng), rng.below(9)));
    set_rule(KeepRule { is_suspended: rng.once_in(3), is_closed: rng.once_in(10), default_retention })
}

pub fn overwrite(object: &Bytes, rng: &mut TestRng) -> Op {
    let length = rng.pick(&[20, 700, 1_500, 5_000, 5_000]);
    put(object.clone(), rng.bytes(length))
}

/// Returns so many entries with random changes.
pub fn changes(object: &Bytes, count: usize, rng: &mut TestRng) -> Vec<Step> {
    (0..count).map(|_| Step::ChangeVersions(object.clone(), rng.below(1 << 31))).collect()
}

/// Returns the operations of an entry that changes an object with these `ids`, oldest first, at the log time `time`.
pub fn random_entry(object: &Bytes, ids: &[u64], time: LogTime, rng: &mut TestRng) -> Vec<Op> {
    let mut ops = Vec::new();
    let mut orders = Vec::new();
    for number in 0..rng.pick(&[1, 1, 1, 2, 4]) {
        let (op, order) = random_change(object, ids, time, rng);
        if matches!(op, Op::Put { .. }) && rng.once_in(2) {
            orders.push(Op::Attributes { op: number, attributes: rng.bytes(9) });
        }
        ops.push(op);
        orders.extend(order.map(|order| order.for_op(number)));
    }
    ops.extend(orders);
    let clock = rng.pick(&[None, Some(time), Some(time), Some(time - 50), Some(time + 100_000)]);
    ops.extend(clock.map(|seconds| Op::WriteTime { seconds }));
    ops
}

fn random_change(object: &Bytes, ids: &[u64], time: LogTime, rng: &mut TestRng) -> (Op, Option<KeepOrder>) {
    let any = rng.pick(&[ids, &[NULL_VERSION]].concat());
    let id = rng.pick(&[any, ids.last().copied().unwrap_or(1)]);
    let edit = |order| (Op::EditVersion { key: object.clone(), id }, Some(order));
    let until = u64::from(time) + rng.pick(&[0, 1, 3, 9, 9, 5_000]);
    let retention = (!rng.once_in(4)).then(|| RetainUntil { mode: mode(rng), until });
    let bypasses_governance = rng.once_in(2);
    match rng.below(20) {
        0..3 => (overwrite(object, rng), None),
        3 => (
            overwrite(object, rng),
            Some(KeepOrder::Lock(VersionLock { retention, has_legal_hold: rng.once_in(4) })),
        ),
        4..6 => (Op::Delete { key: object.clone() }, None),
        6..8 => edit(KeepOrder::Remove { bypasses_governance }),
        8..10 => edit(KeepOrder::Withdraw { bypasses_governance }),
        10..12 => edit(KeepOrder::Expire),
        12 => edit(KeepOrder::SetRetention { retention, bypasses_governance }),
        13 => edit(KeepOrder::SetLegalHold(rng.once_in(3))),
        14 => edit(KeepOrder::SetAttributes(rng.bytes(12))),
        15 => edit(KeepOrder::Discard),
        16 => (overwrite(object, rng), Some(KeepOrder::Mend(id))),
        _ => {
            let id = rng.pick(&[id.max(2), id + 9, 1 << 60]);
            let stamp = VersionStamp {
                id,
                is_null: rng.once_in(3),
                is_marker: rng.once_in(3),
                ..VersionStamp::default()
            };
            let op = if stamp.is_marker { put(object.clone(), Bytes::new()) } else { overwrite(object, rng) };
            let insert = KeepOrder::Insert {
                stamp: VersionStamp { replaced_at: (!rng.once_in(3)).then_some(time - 7), ..stamp },
                written_at: rng.pick(&[None, Some(time - 9), Some(time)]),
            };
            (op, Some(if rng.once_in(3) { KeepOrder::Restore(stamp) } else { insert }))
        }
    }
}

/// Returns the operations of an entry that puts the parts of a random version of an object; `None` if no version has parts.
pub fn entry_with_shared_parts(
    leader: &Store,
    object: &Bytes,
    rng: &mut TestRng,
) -> Result<Option<Vec<Op>>, StoreError> {
    let mut versions = leader.scan(history_of(object))?.collect::<Result<Vec<_>, _>>()?;
    versions.extend(leader.find(object)?);
    versions.retain(|version| version.parts().is_some());
    if versions.is_empty() {
        return Ok(None);
    }
    let source = rng.pick(&versions);
    let list = list_to_share(leader, &source)?.expect("it has parts");
    let id = VersionStamp::of(&source).id;
    let mut ops = vec![join(object.clone(), &list), Op::PartsOf { op: 0, id }];
    let older = VersionStamp { id: id.max(3) - 1, ..VersionStamp::default() };
    ops.extend(rng.once_in(2).then(|| KeepOrder::Restore(older).for_op(0)));
    Ok(Some(with_metadata(ops, rng)))
}

/// Returns steps that give the parts of versions of an object to new ones. Other changes may come between the choice of a version
/// and the entry.
pub fn share_parts(object: &Bytes, rng: &mut TestRng) -> Vec<Step> {
    let mut steps = vec![Step::Commit(u64::MAX), Step::Touch(object.clone())];
    steps.extend(changes(object, rng.pick(&[0, 0, 2]), rng));
    steps.extend([Step::ShareParts(object.clone(), rng.below(1 << 31)), Step::Sync, Step::Commit(u64::MAX)]);
    steps
}

/// Keeps a joined value from before the rule, versions with its parts and later values, through GC, a restart and a transfer.
pub fn kept_through_maintenance(rng: &mut TestRng) -> Vec<Step> {
    let key = &object(0);
    let write = |rng: &mut TestRng| vec![Payload::Ops(vec![overwrite(key, rng)])];
    let hold =
        vec![Op::EditVersion { key: key.clone(), id: NULL_VERSION }, KeepOrder::SetLegalHold(true).for_op(0)];
    let mut steps = upload_to(key.clone(), UploadId([0xfe; _]), rng, Vec::new());
    steps.extend([set_rule(KeepRule::default()), Step::Commit(u64::MAX), Step::Flush, Step::Purge(0)]);
    steps.extend([Step::Append(write(rng)), Step::Append(vec![Payload::Ops(hold)])]);
    steps.extend(share_parts(key, &mut TestRng(!rng.0)));
    steps.extend(changes(key, 5, rng));
    steps.extend([Step::Sync, Step::Commit(u64::MAX), Step::Collect, Step::Stop, Step::Transfer(write(rng))]);
    steps.push(random_rule(rng));
    steps.extend(changes(key, 5, rng));
    steps
}

/// Lets GC move a value and two parts. A compaction rewrites their pointers while entries take these over, and GC runs again.
pub fn taken_during_compaction(upload: UploadId, rng: &mut TestRng) -> Vec<Step> {
    let (kept, joined) = (object(1), object(2));
    let append = |ops| Step::Append(vec![Payload::Ops(ops)]);
    let mut filler = |key: &'static str, length| put(key.into(), rng.bytes(length));
    let moving = vec![
        append(vec![put(kept.clone(), vec![7; 1_500].into()), filler("z", 9_000)]),
        Step::Sync,
        Step::EndSegment,
        append(vec![filler("z", 1)]),
        Step::Commit(u64::MAX),
        Step::Compact,
        Step::Purge(0),
        Step::Collect,
        // With the first and the last key, the compaction writes each table anew.
        append(vec![filler("\0", 1), filler("z", 1)]),
        Step::Commit(u64::MAX),
        Step::Flush,
        append(vec![Op::Delete { key: kept }]),
    ];
    let mut steps = vec![set_rule(KeepRule::default())];
    steps.extend(upload_to(joined, upload, rng, moving));
    // In place of the last commit.
    steps.pop();
    steps.extend([Step::CompactBehindEntries, Step::Collect, Step::Commit(0), Step::Flush]);
    steps
}

/// Returns a script with many changes of few objects, between which the workers run.
pub fn script(rng: &mut TestRng) -> Vec<Step> {
    let first = (0..2).map(|number| overwrite(&object(number), rng)).collect();
    let mut steps =
        vec![Step::Append(vec![Payload::Blank, Payload::Ops(first)]), set_rule(KeepRule::default())];
    for round in 0..120 {
        let key = &object(rng.below(3));
        steps.extend(changes(key, 2, rng));
        steps.extend([Step::Commit(u64::MAX), Step::ListVersions]);
        match rng.below(30) {
            0..3 => steps.push(random_rule(rng)),
            3..6 => steps.extend([Step::EndSegment, Step::Flush, Step::Purge(0)]),
            6..9 => steps.push(Step::Collect),
            9..11 => steps.push(Step::Advance(std::time::Duration::from_secs(20))),
            11 => steps.push(Step::Compact),
            12 => steps.extend([Step::Sync, Step::Stop]),
            13 | 19 => {
                steps.extend(upload_to(key.clone(), UploadId([round; _]), rng, Vec::new()));
                steps.extend(share_parts(key, rng));
            }
            14 | 20..23 => steps.extend(share_parts(key, rng)),
            15 => steps.push(Step::Transfer(vec![Payload::Ops(vec![overwrite(key, rng)])])),
            16 => steps.extend([Step::Hold, Step::Install(vec![Payload::Blank]), Step::Release]),
            17 => steps.push(Step::Own(0, (u64::from(round) * 1_000) << 16)),
            18 => {
                steps.push(Step::Append(vec![Payload::Ops(vec![Op::Add { key: key.clone(), summand: 1 }])]))
            }
            23 | 24 => steps.extend(taken_during_compaction(UploadId([round; _]), rng)),
            _ => {}
        }
    }
    steps
}
