//! Script of operations on a node. The same seed gives the same script.

use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::key::CHECKSUM_KEY;
use kv_vlog::{
    Compression, Expect, Expiry, LogTime, Op, OpValue, Payload, RangeCheck, StoredValue, UploadId,
};

use super::damage::FlipTarget;
use super::model::FIRST_TIME;
use crate::values::{key, random_value};

/// One step of a script.
#[derive(Clone, Debug)]
pub enum Step {
    /// Appends entries of the current term.
    Append(Vec<Payload>),
    /// Appends an entry that makes the parts of the upload with these numbers the value of the key.
    Join(Bytes, UploadId, Vec<u32>),
    /// Appends an entry that gives the parts of the key's joined value to a new version, if the join is applied.
    Touch(Bytes),
    /// Appends an entry that gives the parts of an applied version of this object to a new one. The number selects it, and the
    /// order of the put.
    ShareParts(Bytes, u64),
    /// Appends an entry that makes all keys writable but the one with this number, and raises revisions above a floor.
    Own(u8, u64),
    /// Appends an entry of a move. These operations follow its condition.
    Page(Vec<Op>),
    /// Appends an entry with changes of the versions of this object. The number selects them.
    ChangeVersions(Bytes, u64),
    /// Lists the versions of all objects, in pages. Checks that each of their parts is stored once.
    ListVersions,
    /// Waits until all requests are durable.
    Sync,
    /// Commits and applies at most this number of further entries, even if they are not durable on this disk
    /// yet.
    Commit(u64),
    /// Saves a vote in a new term.
    Vote,
    /// Elects a new leader, which truncates at most this number of uncommitted entries.
    NewLeader(u64),
    /// Flushes the memtables to tables.
    Flush,
    /// Purges the entries that are in tables, except for this number of the last ones.
    Purge(u64),
    /// Replaces everything by a new leader's snapshot, which covers the committed entries and then these.
    Install(Vec<Payload>),
    /// Like [`Step::Install`], but by a transfer in several rounds, of which the first one is interrupted.
    Transfer(Vec<Payload>),
    /// Holds all values, as downloads do.
    Hold,
    /// Reads the held values, and releases them.
    Release,
    /// Advances the clock, and does background work.
    Advance(Duration),
    /// Closes the store cleanly and opens it again.
    Close,
    /// Ends the process without a close, and opens the store again.
    Stop,
    /// Closes the store cleanly, rewrites the manifest as an operator's tool does, and opens the store again.
    Rewrite,
    /// Appends an entry with these operations, after the condition that the key is unchanged; or, with `false`, that it
    /// has another revision.
    IfUnchanged(Bytes, bool, Vec<Op>),
    /// Appends an entry that takes the lock with this key for so many seconds, if it is free.
    Lock(Bytes, LogTime),
    /// Makes all requests durable, and the index of the last committed entry.
    Record,
    /// Completes the open segment.
    EndSegment,
    /// Compacts all tables.
    Compact,
    /// Compacts all tables, and commits and applies all entries after the flush with which that begins.
    CompactBehindEntries,
    /// Collects the files that have garbage.
    Collect,
    /// Runs the steps of `kvadmin reclaim` that concern the engine.
    Reclaim,
    /// Flips a bit on the disk. The number selects it. This step and the following ones need a script with damage.
    Flip(FlipTarget, u64),
    /// Opens a snapshot, which stays open until a healing or a restart.
    Pin,
    /// Reads all keys: the newest versions, those of the oldest past revision, and those of the open snapshot.
    Read,
    /// Heals all damage with the help of the twin, and commits all entries. With `true`, it commits some between the
    /// stages of the healing.
    Heal(bool),
    /// Takes a backup, and opens it like the disk after a crash.
    Backup,
}

/// Number of keys.
pub const KEYS: u64 = 12;

const STEPS: usize = 90;

/// Returns a random payload of an entry.
pub fn payload(rng: &mut TestRng) -> Payload {
    match rng.below(12) {
        0 => Payload::Blank,
        1 => Payload::Membership(rng.bytes(60)),
        2..5 => with_session((0..2 + rng.below(4)).map(|_| op(rng)).collect(), rng),
        _ => with_session(vec![op(rng)], rng),
    }
}

/// Gives some entries a session, and some of these an addition or a condition on a range.
pub fn with_session(mut ops: Vec<Op>, rng: &TestRng) -> Payload {
    let rng = &mut TestRng(!rng.0);
    match rng.below(8) {
        0..4 => return Payload::Ops(with_metadata(ops, rng)),
        4 => ops.push(Op::Add { key: key(rng.below(KEYS)), summand: rng.below(9) as i64 - 4 }),
        5 => {
            let first = rng.below(KEYS - 1);
            let range = RangeCheck::new(&key(first), Some(&key(first + 1)), u64::MAX, rng.below(2) as u32);
            ops.splice(..0, range.map(Op::CheckRange));
        }
        _ => {}
    }
    let mut ops = with_metadata(ops, rng);
    // Few sessions and numbers, so that some writes are repeated or overtaken.
    let id = [&FIRST_TIME.to_le_bytes()[..], &[rng.below(12) as u8; 10]].concat();
    ops.push(Op::Session { id: id.into(), number: rng.below(4), is_repeated: false });
    Payload::Ops(ops)
}

/// Gives most entries a write time, and attributes to some of their operations, whether these are puts or not.
pub fn with_metadata(mut ops: Vec<Op>, rng: &TestRng) -> Vec<Op> {
    let rng = &mut TestRng(rng.0.rotate_left(32));
    for op in 0..ops.len() as u16 {
        if rng.once_in(2) {
            let length = if rng.once_in(16) { 600 } else { 1 + rng.below(40) as usize };
            ops.push(Op::Attributes { op, attributes: rng.bytes(length) });
        }
    }
    // Few times, so that neighbouring entries often have the same one.
    ops.extend((!rng.once_in(4)).then(|| Op::WriteTime { seconds: FIRST_TIME + rng.below(3) as u32 }));
    ops
}

fn op(rng: &mut TestRng) -> Op {
    let key = key(rng.below(KEYS));
    match rng.below(10) {
        0..2 => Op::Delete { key },
        2 => Op::Check { key, expect: Expect::Absent },
        3 => {
            // Some values expire at once, others only after the end of the script.
            let expires = Expiry::at(FIRST_TIME + rng.below(300) as LogTime);
            let value = OpValue::Full(stored(&key, random_value(rng), expires));
            Op::Put { key, value }
        }
        _ => put(key, random_value(rng)),
    }
}

/// Returns a put of a value that never expires.
#[must_use]
pub fn put(key: Bytes, value: Bytes) -> Op {
    let value = OpValue::Full(stored(&key, value, Expiry::NEVER));
    Op::Put { key, value }
}

/// Returns a value as the engine stores it.
pub fn stored(key: &[u8], value: Bytes, expires: Expiry) -> StoredValue {
    StoredValue::expiring(key, value, &Compression::default(), expires)
}

/// Appends entries of many groups without waiting for them, and then flushes. So the flusher starts while
/// the log has written only the first group, and must wait for the others.
fn burst(rng: &mut TestRng) -> [Step; 3] {
    let entry = |number| Payload::Ops(vec![put(key(number), rng.bytes(5_000))]);
    [Step::Append((0..8).map(entry).collect()), Step::Commit(8), Step::Flush]
}

/// Truncates entries, so that the log gets a record of the truncation. Then a flush moves the start of the
/// replay to a segment after the one with this record.
fn truncation_below_the_replay_position(rng: &mut TestRng) -> [Step; 7] {
    let append = Step::Append((0..4).map(|_| payload(rng)).collect());
    [append, Step::Sync, Step::Commit(1), Step::NewLeader(4), Step::Stop, Step::Flush, Step::Stop]
}

/// Truncates entries of sealed segments. The record of the truncation is in a later segment, and no entry
/// follows it there.
///
/// Then a flush moves the start of the replay to a segment after all of these. Only the header of the first
/// replayed segment shows that the entries were truncated.
fn truncation_that_only_a_header_records(rng: &mut TestRng) -> [Step; 10] {
    let mut entry = |length| Payload::Ops(vec![put(key(0), rng.bytes(length))]);
    // The last one does not fit into the segment of the others.
    let append = Step::Append(vec![entry(100), entry(100), entry(70_000)]);
    [
        // Commits all earlier entries and the first new one, so that the new leader truncates the other two.
        Step::Sync,
        Step::Commit(u64::MAX),
        append,
        Step::Sync,
        Step::Commit(1),
        Step::NewLeader(2),
        Step::Sync,
        Step::Stop,
        Step::Flush,
        Step::Stop,
    ]
}

/// Installs a snapshot while entries of the old leader are not committed, and appends entries after it.
pub fn install(rng: &mut TestRng) -> [Step; 5] {
    let mut append = |count| Step::Append((0..count).map(|_| payload(rng)).collect());
    let (before, after) = (append(2), append(2));
    let installed = (0..5).map(|_| payload(rng)).collect();
    [before, Step::Install(installed), after, Step::Commit(1), Step::Flush]
}

/// Receives a transfer with the values of several files, and appends entries after it.
pub fn transfer(rng: &TestRng) -> [Step; 4] {
    let rng = &mut TestRng(rng.0.rotate_left(8));
    let mut long_put = |number| Payload::Ops(vec![put(key(number), rng.bytes(24_000))]);
    let missed = (0..5).map(|number| long_put(2 * number)).collect();
    [Step::Transfer(missed), Step::Append(vec![payload(rng)]), Step::Sync, Step::Commit(1)]
}

/// [`upload_to`] for a random upload and key.
fn upload(rng: &mut TestRng, between: Vec<Step>) -> Vec<Step> {
    let (id, joined) = (UploadId([rng.below(256) as u8; _]), key(rng.below(KEYS)));
    upload_to(joined, id, rng, between)
}

/// Stores three parts, with the steps `between` before the last one. Tries to join one part too many, and then joins them.
pub fn upload_to(joined: Bytes, id: UploadId, rng: &mut TestRng, between: Vec<Step>) -> Vec<Step> {
    let mut part = |number, length| {
        let key = Bytes::copy_from_slice(&id.part_key(number));
        let value = stored(&key, rng.bytes(length), Expiry::at(FIRST_TIME + 3_000));
        Payload::Ops(with_metadata(vec![Op::Put { key, value: OpValue::Full(value) }], rng))
    };
    let mut steps = vec![Step::Append(vec![part(0, 5_000), part(1, 5_000)]), Step::Commit(u64::MAX)];
    steps.extend(between);
    steps.extend([
        Step::Append(vec![part(2, 10)]),
        Step::Join(joined.clone(), id, vec![0, 1, 2, 3]),
        Step::Join(joined, id, vec![0, 1, 2]),
    ]);
    steps.extend([Step::Sync, Step::Commit(u64::MAX)]);
    steps
}

/// Stores parts with gaps between their numbers, and joins some of them, among them an empty one. Then touches the value.
pub fn numbered_upload(rng: &TestRng) -> [Step; 10] {
    let rng = &mut TestRng(!rng.0);
    let (id, joined) = (UploadId([rng.below(256) as u8; _]), key(rng.below(KEYS)));
    let numbers: Vec<u32> = (0..4).map(|n| (n << 18) + 1 + rng.below(2_000) as u32).collect();
    let part = |(number, length): (&u32, usize)| {
        let put = put(Bytes::copy_from_slice(&id.part_key(*number)), rng.bytes(length));
        Payload::Ops(with_metadata(vec![put], rng))
    };
    [
        Step::Append(numbers.iter().zip([3_000, 10, 0, 2_000]).map(part).collect()),
        Step::Commit(u64::MAX),
        Step::Join(joined.clone(), id, vec![numbers[0], numbers[1] + 1, numbers[3]]),
        Step::Join(joined.clone(), id, vec![numbers[0], numbers[2], numbers[3]]),
        Step::Sync,
        Step::Commit(u64::MAX),
        Step::Touch(joined),
        Step::Sync,
        Step::Commit(u64::MAX),
        Step::Flush,
    ]
}

/// Moves a key into the store, and another one out of it. Clients write the first key before and after its arrival.
pub fn hand_over(rng: &TestRng) -> [Step; 10] {
    const KEPT: u64 = 5_000 << 16;
    let rng = &mut TestRng(rng.0.rotate_left(16));
    let number = 1 + rng.below(KEYS - 3);
    let (arriving, leaving) = (key(number), key(number + 1));
    let page = vec![
        put(arriving.clone(), rng.bytes(2_500)),
        Op::Attributes { op: 1, attributes: "moved".into() },
        Op::Kept { op: 1, revision: KEPT, written_at: rng.once_in(2).then_some(FIRST_TIME - 1) },
    ];
    let mut writes = || {
        let unchanged = Op::Check { key: arriving.clone(), expect: Expect::Seq(KEPT) };
        let conditions = [Op::Owned { key: arriving.clone() }, unchanged];
        let write = |condition| with_session(vec![condition, put(key(0), rng.bytes(20))], rng);
        Step::Append(conditions.map(write).into())
    };
    [
        Step::Own(number as u8, 0),
        Step::Page(page),
        writes(),
        Step::Commit(u64::MAX),
        Step::Flush,
        Step::Own(number as u8 + 1, KEPT),
        writes(),
        Step::Page(vec![Op::Delete { key: leaving }]),
        Step::Sync,
        Step::Commit(u64::MAX),
    ]
}

/// Appends an entry with which the running checksum of the log begins.
pub fn begin_checksum() -> Step {
    Step::Append(vec![Payload::Ops(vec![put(CHECKSUM_KEY.into(), Bytes::new())])])
}

pub fn step(rng: &mut TestRng) -> Step {
    match rng.below(17) {
        0..6 => Step::Append((0..1 + rng.below(3)).map(|_| payload(rng)).collect()),
        6..9 => Step::Sync,
        9..12 => Step::Commit(1 + rng.below(9)),
        12 => Step::Vote,
        13 => Step::NewLeader(rng.below(5)),
        14 => Step::Flush,
        15 => Step::Purge(rng.below(6)),
        _ => Step::Advance(Duration::from_millis(rng.below(100))),
    }
}

/// Returns the script.
pub fn script(rng: &mut TestRng) -> Vec<Step> {
    let mut steps: Vec<_> = (0..STEPS).map(|_| step(rng)).collect();
    let mut insert = |at: usize, more: Vec<Step>| drop(steps.splice(at..at, more));
    // From the end to the start, because each insertion moves the steps after it.
    insert(
        STEPS,
        vec![Step::Sync, Step::Commit(u64::MAX), Step::Flush, Step::Purge(2), Step::Reclaim, Step::Close],
    );
    insert(
        STEPS,
        super::versions::taken_during_compaction(UploadId([0xfd; _]), &mut TestRng(rng.0.rotate_left(40))),
    );
    insert(STEPS, super::versions::kept_through_maintenance(&mut TestRng(rng.0.rotate_left(24))));
    insert(STEPS * 9 / 10, transfer(rng).into());
    insert(STEPS * 5 / 6, truncation_below_the_replay_position(rng).into());
    insert(STEPS * 4 / 5, truncation_that_only_a_header_records(rng).into());
    // The installation makes all files of the held values obsolete.
    insert(STEPS * 3 / 4, [Step::Hold].into_iter().chain(install(rng)).chain([Step::Release]).collect());
    insert(STEPS * 2 / 3, vec![Step::Rewrite]);
    insert(STEPS * 2 / 3, upload(rng, vec![Step::Install(vec![Payload::Blank])]));
    insert(STEPS * 2 / 3, hand_over(rng).into());
    // The checksum of the log begins early (see below), and begins again here.
    insert(STEPS * 3 / 5, vec![begin_checksum()]);
    insert(STEPS / 2, burst(rng).into());
    insert(STEPS * 2 / 5, numbered_upload(rng).into());
    insert(STEPS / 3, vec![Step::Stop]);
    insert(STEPS / 3, upload(rng, vec![Step::Flush]));
    insert(STEPS / 5, install(rng).into());
    insert(STEPS / 8, vec![begin_checksum()]);
    steps
}
