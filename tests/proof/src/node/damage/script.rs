//! Script with damage. It has an episode for each kind of entry that reads keys:
//!
//! ```text
//! write a key -> maintenance -> entries that read it -> flip a bit -> entries that read it -> maintenance -> heal, or not
//! ```
//! Steps of the node's ordinary script lie between all of these.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::keeping::{KeepRule, NULL_VERSION, kept_key};
use kv_vlog::{Expect, OWNERSHIP_KEY, Op, Payload, RangeCheck, UploadId};

use super::flip::FlipTarget;
use crate::node::model::FIRST_TIME;
use crate::node::script::{
    KEYS, Step, begin_checksum, hand_over, install, numbered_upload, payload, put, step, transfer, upload_to,
    with_metadata, with_session,
};
use crate::node::versions::{changes, object, overwrite, random_rule, set_rule};
use crate::values::key;

/// Time after which complete files are cold, if the store has an object store.
const COLD_AFTER: Duration = Duration::from_secs(2);

/// Kind of entry that reads keys.
#[derive(Clone, Copy, Debug)]
enum ReadingEntry {
    Addition,
    Condition,
    RangeCondition,
    Lock,
    Touch,
    Join,
    Session,
    Ownership,
    /// A condition on a key that was deleted or overwritten, while an older table has its value.
    AfterOverwrite,
    /// Changes under a keep rule. The damage is at the current value, or at a kept one.
    Versions,
    /// Joins that take the parts of versions. The damage is at the current value, or at the kept one with these parts.
    SharedParts,
}

/// Steps around one key.
struct Episode {
    /// Key that the entries read.
    key: Bytes,
    /// Steps that write the key.
    write: Vec<Step>,
    /// Steps that read it, for the time before the damage and after it.
    reads: [Vec<Step>; 2],
}

fn append(ops: Vec<Op>) -> Step {
    Step::Append(vec![Payload::Ops(ops)])
}

/// Returns a put of a value that some settings separate, and others do not.
fn random_put(key: &Bytes, rng: &mut TestRng) -> Op {
    let length = rng.pick(&[20, 100, 700, 1_500, 5_000, 5_000, 9_000]);
    put(key.clone(), rng.bytes(length))
}

impl Episode {
    /// `number`: a number that no other episode of the script has. The ordinary steps do not write its key.
    fn new(kind: ReadingEntry, number: u8, rng: &mut TestRng) -> Self {
        let own = key(KEYS + u64::from(number));
        let other = Bytes::from([&own[..], b"/other"].concat());
        let upload = UploadId([number; _]);
        let mut episode = Self { key: own.clone(), write: Vec::new(), reads: Default::default() };
        let add = |summand| Op::Add { key: own.clone(), summand };
        let plain_write = append(with_metadata(vec![random_put(&own, rng)], rng));
        match kind {
            ReadingEntry::Addition => {
                episode.write = vec![append(vec![add(1_000)])];
                episode.reads = [1, 2].map(|summand| vec![append(with_metadata(vec![add(summand)], rng))]);
            }
            ReadingEntry::Condition => {
                episode.write = vec![plain_write];
                episode.reads = std::array::from_fn(|_| {
                    let mut write = |holds| {
                        let key = rng.pick(&[&own, &other]);
                        let op = if rng.once_in(4) {
                            Op::Delete { key: key.clone() }
                        } else {
                            random_put(key, rng)
                        };
                        Step::IfUnchanged(own.clone(), holds, vec![op])
                    };
                    vec![write(true), write(false)]
                });
            }
            ReadingEntry::RangeCondition => {
                episode.write = vec![plain_write];
                episode.reads = std::array::from_fn(|_| {
                    let range = RangeCheck::new(&own, Some(&other), u64::MAX, rng.below(2) as u32).unwrap();
                    let changed = rng.pick(&[&own, &other]);
                    vec![Step::Append(vec![with_session(
                        vec![Op::CheckRange(range), random_put(changed, rng)],
                        rng,
                    )])]
                });
            }
            ReadingEntry::Lock => {
                episode.write = vec![Step::Lock(own.clone(), 2 + rng.below(12) as u32)];
                episode.reads = std::array::from_fn(|_| {
                    let guarded = Step::IfUnchanged(own.clone(), true, vec![random_put(&other, rng)]);
                    vec![guarded, Step::Lock(own.clone(), 1 + rng.below(9) as u32)]
                });
            }
            ReadingEntry::Touch => {
                episode.write = upload_to(own.clone(), upload, rng, Vec::new());
                episode.reads = std::array::from_fn(|_| vec![Step::Touch(own.clone())]);
            }
            ReadingEntry::Join => {
                let mut steps = upload_to(own.clone(), upload, rng, Vec::new());
                let joins = steps.split_off(2);
                episode.key = Bytes::copy_from_slice(&upload.part_key(rng.below(2) as u32));
                episode.write = steps;
                episode.reads[rng.below(2) as usize] = joins;
            }
            ReadingEntry::Session => {
                let id = Bytes::from([&FIRST_TIME.to_le_bytes()[..], &[!number; 10]].concat());
                let write = if rng.once_in(2) { add(7) } else { random_put(&own, rng) };
                let attempt = |is_repeated| {
                    append(vec![write.clone(), Op::Session { id: id.clone(), number: 1, is_repeated }])
                };
                episode.write = vec![attempt(false)];
                let is_absent = Op::Check { key: own.clone(), expect: Expect::Absent };
                episode.reads = [
                    vec![attempt(true)],
                    vec![attempt(true), append(vec![is_absent, random_put(&other, rng)])],
                ];
            }
            ReadingEntry::AfterOverwrite => {
                let first = rng.pick(&[plain_write, Step::Lock(own.clone(), 8)]);
                let second =
                    if rng.once_in(3) { random_put(&own, rng) } else { Op::Delete { key: own.clone() } };
                episode.write = vec![first, Step::Commit(u64::MAX)];
                episode.write.extend(maintenance(rng));
                episode.write.extend([append(vec![second]), Step::Commit(u64::MAX), Step::Flush]);
                episode.reads = std::array::from_fn(|_| {
                    let time_passes = Step::Append(vec![Payload::Ops(Vec::new()); 3]);
                    vec![Step::IfUnchanged(own.clone(), true, vec![random_put(&other, rng)]), time_passes]
                });
            }
            ReadingEntry::Versions => {
                let own = object(number.into());
                episode.key = rng.pick(&[own.clone(), kept_key(&own, NULL_VERSION)]);
                episode.write = vec![set_rule(KeepRule { is_suspended: true, ..KeepRule::default() })];
                if rng.once_in(2) {
                    episode.write.extend(upload_to(own.clone(), upload, rng, Vec::new()));
                } else {
                    episode.write.push(append(vec![overwrite(&own, rng)]));
                }
                episode.write.push(set_rule(KeepRule::default()));
                episode.write.extend((episode.key != own).then(|| append(vec![overwrite(&own, rng)])));
                episode.write.extend(changes(&own, rng.pick(&[0, 3]), rng));
                episode.reads = [rng.pick(&[0, 0, 3]), 5].map(|count| changes(&own, count, rng));
                episode.reads[0].extend(rng.once_in(4).then(|| random_rule(rng)));
            }
            ReadingEntry::SharedParts => {
                let own = object(number.into());
                episode.key = rng.pick(&[own.clone(), kept_key(&own, NULL_VERSION)]);
                episode.write = vec![set_rule(KeepRule { is_suspended: true, ..KeepRule::default() })];
                episode.write.extend(upload_to(own.clone(), upload, rng, Vec::new()));
                episode.write.push(set_rule(KeepRule::default()));
                episode.write.push(
                    rng.pick(&[Step::Touch(own.clone()), append(vec![Op::Delete { key: own.clone() }])]),
                );
                episode.reads = [rng.pick(&[0, 0, 1]), 2].map(|count| {
                    (0..count).map(|_| Step::ShareParts(own.clone(), rng.below(1 << 31))).collect()
                });
            }
            ReadingEntry::Ownership => {
                let foreign = rng.below(KEYS);
                episode.key = OWNERSHIP_KEY.into();
                episode.write = vec![Step::Own(foreign as u8, 0)];
                episode.reads = std::array::from_fn(|_| {
                    let refused = append(vec![random_put(&key(foreign), rng), random_put(&other, rng)]);
                    vec![refused, Step::Page(vec![random_put(&own, rng)])]
                });
            }
        }
        episode
    }

    fn steps(self, rng: &mut TestRng) -> Vec<Step> {
        let Self { key, write, reads: [before, after] } = self;
        let commit = Step::Commit(u64::MAX);
        let mut steps = write;
        steps.push(commit.clone());
        let target = match rng.below(10) {
            0..4 => FlipTarget::Version(key.clone()),
            4..7 => FlipTarget::Entry(key.clone()),
            7..9 => FlipTarget::Value(key.clone()),
            _ => any_target(rng),
        };
        if !matches!(target, FlipTarget::Entry(_)) {
            steps.extend(if rng.once_in(4) { vec![Step::Flush] } else { maintenance(rng) });
            steps.extend(ordinary(rng));
        }
        steps.extend(rng.once_in(3).then_some(Step::Pin));
        steps.extend(before);
        steps.extend((!rng.once_in(4)).then_some(commit.clone()));
        steps.extend(rng.once_in(8).then_some(Step::Stop));
        // Fills the caches.
        steps.extend(rng.once_in(4).then_some(Step::Read));
        steps.push(Step::Flip(target, rng.below(1 << 31)));
        while rng.once_in(2) {
            let targets = [
                any_target(rng),
                any_target(rng),
                FlipTarget::OldestVersion(key.clone()),
                FlipTarget::Value(key.clone()),
            ];
            steps.push(Step::Flip(rng.pick(&targets), rng.below(1 << 31)));
        }
        steps.extend(rng.once_in(3).then_some(Step::Read));
        let (early, late) = if rng.once_in(3) { (Vec::new(), after) } else { (after, Vec::new()) };
        steps.extend(early);
        steps.extend([commit, Step::Record]);
        steps.extend(rng.once_in(2).then_some(Step::Backup));
        if rng.once_in(3) {
            steps.extend(ordinary(rng));
            steps.extend(maintenance(rng));
        }
        steps.extend(rng.once_in(6).then_some(Step::Stop));
        steps.extend(late);
        if !rng.once_in(4) {
            steps.extend([Step::Heal(rng.once_in(2)), Step::Record]);
        }
        steps.push(rng.pick(&[Step::Stop, Step::Stop, Step::Backup, Step::Read, Step::Close, Step::Collect]));
        steps
    }
}

fn any_target(rng: &mut TestRng) -> FlipTarget {
    let key = key(rng.below(KEYS + 8));
    match rng.below(7) {
        0..2 => FlipTarget::AnyTable,
        2 => FlipTarget::AnySegment,
        3 => FlipTarget::Version(key),
        _ => FlipTarget::Value(key),
    }
}

/// Returns a few steps of the ordinary script.
fn ordinary(rng: &mut TestRng) -> Vec<Step> {
    (0..rng.below(5)).map(|_| step(rng)).collect()
}

/// Flushes. May also compact, purge the log, collect garbage, and leave time for files to become cold.
fn maintenance(rng: &mut TestRng) -> Vec<Step> {
    let mut steps = vec![Step::Flush];
    steps.extend(rng.once_in(3).then_some(Step::Compact));
    if !rng.once_in(3) {
        steps.extend(complete_segments());
        steps.extend(rng.once_in(2).then_some(Step::Collect));
        steps.extend((!rng.once_in(3)).then_some(Step::Advance(COLD_AFTER)));
    }
    steps
}

/// Flushes and purges all entries, so that GC and the object store may take their segments.
fn complete_segments() -> [Step; 6] {
    [
        Step::EndSegment,
        Step::Append(vec![Payload::Blank]),
        Step::Sync,
        Step::Commit(u64::MAX),
        Step::Flush,
        Step::Purge(0),
    ]
}

/// Damages only the pointers of a joined value that no read has brought into a cache. Then touches it, and heals it.
fn lost_pointers_to_cold_parts(rng: &mut TestRng) -> Vec<Step> {
    let joined = Bytes::from("cold");
    let mut steps = upload_to(joined.clone(), UploadId([u8::MAX; _]), rng, Vec::new());
    steps.extend(complete_segments());
    steps.extend([
        Step::Advance(COLD_AFTER),
        Step::Flip(FlipTarget::Version(joined.clone()), rng.below(1 << 31)),
    ]);
    steps.extend([Step::Touch(joined), Step::Commit(u64::MAX), Step::Heal(false)]);
    steps
}

/// Returns the script.
pub fn script(rng: &mut TestRng) -> Vec<Step> {
    use ReadingEntry::{
        Addition, AfterOverwrite, Condition, Join, Lock, Ownership, RangeCondition, Session, Touch,
    };
    let mut kinds =
        vec![Addition, Condition, RangeCondition, Lock, Touch, Join, Session, Ownership, AfterOverwrite];
    // As in a cluster, the first entry has a term, and no operations.
    let mut steps =
        vec![Step::NewLeader(0), Step::Append(vec![Payload::Blank]), Step::Commit(1), Step::Record];
    steps.extend([begin_checksum(), Step::Append((0..8).map(|_| payload(rng)).collect())]);
    steps.extend(lost_pointers_to_cold_parts(&mut TestRng(!rng.0)));
    let [installs_at, hands_over_at, uploads_at] = std::array::from_fn(|_| rng.below(12) as u8);
    for number in 0..kinds.len() as u8 {
        if number == installs_at {
            steps.extend(install(rng));
        }
        if number == (installs_at + hands_over_at) % 12 {
            steps.extend(transfer(rng));
        }
        if number == hands_over_at {
            steps.extend(hand_over(rng));
        }
        if number == uploads_at {
            steps.extend(numbered_upload(rng));
        }
        let kind = kinds.swap_remove(rng.below(kinds.len() as u64) as usize);
        steps.extend(Episode::new(kind, number, rng).steps(rng));
        steps.extend(ordinary(rng));
    }
    // Last, because a repair proves less about the entries before a change of the keep rules.
    for (number, kind) in
        (100..).zip([ReadingEntry::Versions, ReadingEntry::Versions, ReadingEntry::SharedParts])
    {
        steps.extend(Episode::new(kind, number, rng).steps(rng));
        let missed = vec![Payload::Ops(vec![overwrite(&object(number.into()), rng)])];
        steps.extend(rng.pick(&[
            None,
            None,
            Some(Step::Install(missed.clone())),
            Some(Step::Transfer(missed)),
        ]));
    }
    steps.extend([Step::Heal(false), Step::Stop]);
    mark_repeated_writes(&mut steps);
    steps
}

/// Marks each write that its session may refuse as a repeated one, as clients do.
fn mark_repeated_writes(steps: &mut [Step]) {
    let mut next_numbers = BTreeMap::new();
    for step in steps {
        let (Step::Append(payloads) | Step::Install(payloads) | Step::Transfer(payloads)) = step else {
            continue;
        };
        for payload in payloads {
            if let Payload::Ops(ops) = payload
                && let Some(Op::Session { id, number, is_repeated }) = ops.last_mut()
            {
                let next = next_numbers.entry(id.clone()).or_insert(0);
                *is_repeated = *number < *next;
                *next = (*number + 1).max(*next);
            }
        }
    }
}
