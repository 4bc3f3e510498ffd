//! Messages between nodes. Large values are sent as attachments, in their stored form.

use bytes::Bytes;
use kv_api::encoding;
use kv_vlog::format::KEY_BYTES_MAX;
use kv_vlog::{
    Codec, Entry, Expect, Expiry, LogTime, Op, OpValue, Payload, Position, RangeCheck, StoredValue,
};
use serde::{Deserialize, Deserializer, Serialize};

use crate::identity::{Credentials, Envelope, MessageRefusal};
use crate::members::facts::Facts;
use crate::raft::types::{RaftEntry, RaftVote, from_vlog_entry, to_vlog_entry};

mod hot;
mod repair;
mod transfer;

pub use repair::{ComparisonStep, SentValue, SentValues, VersionPage, VersionRange, WantedValues};
pub use transfer::{StepAnswer, TransferEnd, TransferStep};

/// New entries for a follower. A heartbeat contains none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendEntries {
    /// The leader's vote.
    pub vote: WireVote,
    /// The entry before the new ones.
    pub previous: Option<WirePosition>,
    /// Last entry that the leader knows to be committed.
    pub committed: Option<WirePosition>,
    /// First entry that the leader keeps in its log.
    pub first_log: u64,
    /// Milliseconds since a majority last acknowledged this leader. `None`: not yet in this term.
    pub quorum_age_ms: Option<u64>,
    /// The entries.
    #[serde(deserialize_with = "entries")]
    pub entries: Vec<WireEntry>,
}

/// Answer to an [`AppendEntries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendEntriesReply {
    /// All entries are durable.
    Success,
    /// Entries up to this position are durable.
    Partial(Option<WirePosition>),
    /// The follower has no entry, or another one, at the position before the new entries.
    Conflict,
    /// A newer leader or candidate exists.
    HigherVote(WireVote),
}

/// Request for a vote, or the question whether the voter would grant it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestVote {
    /// The candidate's vote.
    pub vote: WireVote,
    /// Last entry of the candidate's log.
    pub last: Option<WirePosition>,
    /// True if the leader has requested this election to transfer its leadership.
    pub leadership_transfer: bool,
}

/// Answer to a [`RequestVote`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestVoteReply {
    /// The voter's vote now.
    pub vote: WireVote,
    /// True if the candidate gets the vote.
    pub granted: bool,
    /// The last entry of the voter's log.
    pub last: Option<WirePosition>,
}

/// Message with which a leader hands over its leadership to the member `to`. All voters receive it, so that
/// they vote without waiting for the end of the leader's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferLeadership {
    /// The leader's vote.
    pub from: WireVote,
    /// Next leader.
    pub to: u64,
    /// Last entry that the next leader must have.
    pub last: Option<WirePosition>,
}

/// State of a member, as the member itself reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReport {
    /// Role and log positions.
    pub status: kv_api::admin::NodeStatus,
    /// Address according to its own settings.
    pub address: String,
    /// Index after the last entry that is durable in its log.
    pub durable_next: u64,
    /// True while the member receives a transfer. Its log makes no progress during this time.
    pub receives_snapshot: bool,
    /// Problems that the member knows, at most [`StatusReport::PROBLEMS_MAX`].
    pub problems: Vec<kv_api::admin::Problem>,
}

impl StatusReport {
    /// Maximum number of problems in one report.
    pub const PROBLEMS_MAX: usize = 64;
}

/// Reason why a request was not processed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Declined {
    /// The receiver does not accept the sender. Contains the credentials of the receiver.
    Refused(Credentials, MessageRefusal),
    /// The request failed, for this reason.
    Failed(String),
}

impl From<String> for Declined {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// An answer, with the credentials of the node that gives it.
pub type Answer<T> = Result<(Credentials, T), Declined>;

/// Calls between nodes. Each request names its sender.
#[tarpc::service]
pub trait Peer {
    /// Stores entries. Answers once they are durable.
    async fn append(envelope: Envelope, request: AppendEntries) -> Answer<AppendEntriesReply>;
    /// Grants or refuses a vote. A granted vote is durable before the answer.
    async fn vote(envelope: Envelope, request: RequestVote) -> Answer<RequestVoteReply>;
    /// Returns whether this node would grant a vote, without granting it.
    async fn pre_vote(envelope: Envelope, request: RequestVote) -> Answer<RequestVoteReply>;
    /// Starts an election at once if the request names this node as the next leader.
    async fn transfer(envelope: Envelope, request: TransferLeadership) -> Answer<()>;
    /// Returns the leader's read index: the entry that must be applied before a linearizable read. `vote` is that of the
    /// sender after its reads began; it may save the leader a round of heartbeats.
    async fn read_index(
        envelope: Envelope,
        vote: Option<WireVote>,
    ) -> Answer<Result<Option<WirePosition>, kv_api::KvError>>;
    /// Returns the state of the node.
    async fn status(envelope: Envelope) -> Answer<StatusReport>;
    /// Checks whether the disk has space for a rebuild that sends `bytes` bytes.
    async fn space_for_snapshot(envelope: Envelope, bytes: u64) -> Answer<()>;
    /// Records a new address of the sender in the membership.
    async fn moved(envelope: Envelope, address: String) -> Answer<()>;
    /// Returns facts about the node.
    async fn facts(envelope: Envelope) -> Answer<Facts>;
    /// Returns the newest version of each key in a range. The sender has lost some of them.
    async fn versions(envelope: Envelope, range: VersionRange) -> Answer<VersionPage>;
    /// Returns how this node has evaluated a recent log entry ([`kv_lsm::keeping::EntryResult`]). `None`: not known any more.
    async fn outcome(envelope: Envelope, index: u64) -> Answer<Option<Bytes>>;
    /// Returns this entry, if the log of this node has it. The sender cannot read its own copy.
    async fn entry(envelope: Envelope, at: WirePosition) -> Answer<Option<WireEntry>>;
    /// Does a step of a comparison of contents.
    async fn compare(envelope: Envelope, step: ComparisonStep) -> Answer<u64>;
    /// Returns the end of the range to compare that begins with `from`, in the pinned state whose last entry is `index`.
    async fn range_end(envelope: Envelope, index: u64, from: Bytes) -> Answer<Option<Bytes>>;
    /// Starts a round of a transfer, and ends an earlier one.
    async fn begin_transfer(envelope: Envelope, head: SnapshotHead) -> Answer<SnapshotBegun>;
    /// Does the step with this number, from 0 on. The last step may be repeated, and then gets the same answer.
    async fn transfer_step(
        envelope: Envelope,
        round: u64,
        number: u64,
        step: TransferStep,
    ) -> Answer<StepAnswer>;
    /// Installs the state of the last round durably; returns the vote of this node.
    async fn end_transfer(envelope: Envelope, round: u64, end: TransferEnd) -> Answer<WireVote>;
    /// Records durably that transfers must reuse no value of this node until it has the entry `index`.
    async fn distrust(envelope: Envelope, index: u64) -> Answer<()>;
    /// Returns true if this node has the version of an object with this id, and can read these bytes of its value.
    async fn can_read(envelope: Envelope, key: Bytes, id: u64, start: u64, end: u64) -> Answer<bool>;
    /// Answers for the first ones of these values, which the sender cannot read: about 4 MiB, and at least one.
    async fn values(envelope: Envelope, wanted: WantedValues) -> Answer<SentValues>;
}

/// Reason why a message of a peer is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedMessage(String);

/// Maximum number of parts in one message: log entries and their operations, or values of a transfer. The
/// sender limits a message to 4 MiB of stored data, and each part takes at least 32 bytes of it. Only the
/// last entry can exceed the 4 MiB, with at most 65,535 operations: `4 MiB / 32 + 65,535 < 2^18`.
const PARTS_MAX: usize = 1 << 18;

/// Position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WirePosition {
    term: u64,
    index: u64,
}

/// A vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireVote {
    /// Term voted in.
    pub term: u64,
    /// Node voted for.
    pub node: u64,
    /// True if a quorum granted it.
    pub committed: bool,
}

impl From<Position> for WirePosition {
    fn from(at: Position) -> Self {
        Self { term: at.term, index: at.index }
    }
}

impl From<WirePosition> for Position {
    fn from(at: WirePosition) -> Self {
        Self { term: at.term, index: at.index }
    }
}

pub(crate) fn to_wire_vote(vote: &RaftVote) -> WireVote {
    WireVote { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
}

pub(crate) fn from_wire_vote(vote: WireVote) -> RaftVote {
    let WireVote { term, node, committed } = vote;
    if committed { RaftVote::new_committed(term, node) } else { RaftVote::new(term, node) }
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireEntry {
    at: WirePosition,
    time: LogTime,
    payload: WirePayload,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum WirePayload {
    Blank,
    Membership(Bytes),
    Ops(#[serde(deserialize_with = "encoding::limited_list")] Vec<WireOp>),
}

/// Operation or condition of a write. Conditions are `Absent` (the key does not exist) and `Version` (the
/// newest version of the key is `seq`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum WireOp {
    Put { key: Bytes, value: WireValue },
    Delete { key: Bytes },
    Absent { key: Bytes },
    Version { key: Bytes, seq: u64 },
    Session { id: Bytes, number: u64, is_repeated: bool },
    Range { start: Bytes, end: Option<Bytes>, newest: u64, keys: u32 },
    Add { key: Bytes, summand: i64 },
    Attributes { op: u16, attributes: Bytes },
    WriteTime { seconds: u32 },
    Owned { key: Bytes },
    Kept { op: u16, revision: u64, written_at: Option<u32> },
    EditVersion { key: Bytes, id: u64 },
    Keeping { op: u16, order: Bytes },
    PartsOf { op: u16, id: u64 },
}

impl WireEntry {
    /// Returns the position of the entry in the log.
    pub fn at(&self) -> WirePosition {
        self.at
    }

    /// Converts an entry for sending. It must contain its values: a pointer is valid on this node only.
    pub(crate) fn from_raft(entry: RaftEntry) -> Result<Self, MalformedMessage> {
        let Entry { at, time, payload } =
            to_vlog_entry(entry).map_err(|e| MalformedMessage(e.to_string()))?;
        let payload = match payload {
            Payload::Blank => WirePayload::Blank,
            Payload::Membership(blob) => WirePayload::Membership(blob),
            Payload::Ops(ops) => WirePayload::Ops(ops.into_iter().map(pack_op).collect::<Result<_, _>>()?),
        };
        Ok(Self { at: at.into(), time, payload })
    }

    /// Converts a received entry, and verifies its values. So a value that was damaged on the way is never
    /// stored.
    ///
    /// # Errors
    /// A value or the membership is damaged.
    pub fn into_raft(self) -> Result<RaftEntry, MalformedMessage> {
        let payload = match self.payload {
            WirePayload::Blank => Payload::Blank,
            WirePayload::Membership(blob) => Payload::Membership(blob),
            WirePayload::Ops(ops) => Payload::Ops(ops.into_iter().map(unpack_op).collect::<Result<_, _>>()?),
        };
        let entry = Entry { at: self.at.into(), time: self.time, payload };
        from_vlog_entry(entry).map_err(|e| MalformedMessage(e.to_string()))
    }
}

/// Deserialises the entries of a message: at most [`PARTS_MAX`] entries and operations.
fn entries<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<WireEntry>, D::Error> {
    encoding::bounded(deserializer, PARTS_MAX, |entry: &WireEntry| match &entry.payload {
        WirePayload::Ops(ops) => 1 + ops.len(),
        WirePayload::Blank | WirePayload::Membership(_) => 1,
    })
}

fn pack_op(op: Op) -> Result<WireOp, MalformedMessage> {
    Ok(match op {
        Op::Put { key, value: OpValue::Full(value) } => WireOp::Put { key, value: value.into() },
        Op::Put { .. } => {
            return Err(MalformedMessage("an entry to be sent holds a pointer".into()));
        }
        Op::Delete { key } => WireOp::Delete { key },
        Op::Check { key, expect: Expect::Absent } => WireOp::Absent { key },
        Op::Check { key, expect: Expect::Seq(seq) } => WireOp::Version { key, seq },
        Op::Session { id, number, is_repeated } => WireOp::Session { id, number, is_repeated },
        Op::CheckRange(range) => {
            WireOp::Range { start: range.start(), end: range.end(), newest: range.newest, keys: range.keys }
        }
        Op::Add { key, summand } => WireOp::Add { key, summand },
        Op::Attributes { op, attributes } => WireOp::Attributes { op, attributes },
        Op::WriteTime { seconds } => WireOp::WriteTime { seconds },
        Op::Owned { key } => WireOp::Owned { key },
        Op::Kept { op, revision, written_at } => WireOp::Kept { op, revision, written_at },
        Op::EditVersion { key, id } => WireOp::EditVersion { key, id },
        Op::Keeping { op, order } => WireOp::Keeping { op, order },
        Op::PartsOf { op, id } => WireOp::PartsOf { op, id },
    })
}

fn unpack_op(op: WireOp) -> Result<Op, MalformedMessage> {
    Ok(match op {
        WireOp::Put { key, value } => {
            let value = StoredValue::try_from(value)?;
            value.verify(&key).map_err(MalformedMessage)?;
            Op::Put { key, value: OpValue::Full(value) }
        }
        WireOp::Delete { key } => Op::Delete { key },
        WireOp::Absent { key } => Op::Check { key, expect: Expect::Absent },
        WireOp::Version { key, seq } => Op::Check { key, expect: Expect::Seq(seq) },
        WireOp::Session { id, number, is_repeated } => Op::Session { id, number, is_repeated },
        WireOp::Range { start, end, newest, keys } => Op::CheckRange(
            RangeCheck::new(&start, end.as_deref(), newest, keys)
                .ok_or_else(|| MalformedMessage("the bounds of a range are too long".into()))?,
        ),
        WireOp::Add { key, summand } => Op::Add { key, summand },
        // The log stores them in place of a key, and could not read a longer one.
        WireOp::Attributes { attributes, .. } if attributes.len() > KEY_BYTES_MAX => {
            return Err(MalformedMessage("the attributes of a put are too long".into()));
        }
        WireOp::Attributes { op, attributes } => Op::Attributes { op, attributes },
        WireOp::WriteTime { seconds } => Op::WriteTime { seconds },
        WireOp::Owned { key } => Op::Owned { key },
        WireOp::Kept { op, revision, written_at } => Op::Kept { op, revision, written_at },
        WireOp::EditVersion { key, id } => Op::EditVersion { key, id },
        WireOp::Keeping { order, .. } if order.len() > KEY_BYTES_MAX => {
            return Err(MalformedMessage("the order for a version is too long".into()));
        }
        WireOp::Keeping { op, order } => Op::Keeping { op, order },
        WireOp::PartsOf { op, id } => Op::PartsOf { op, id },
    })
}

/// Head of the snapshot that a round of a transfer sends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHead {
    /// The leader's vote.
    pub vote: WireVote,
    /// Last entry that the snapshot includes.
    pub at: WirePosition,
    /// Log time of the snapshot.
    pub time: LogTime,
    /// Membership at that entry: position of the log entry that set it, and the membership in the encoding of
    /// the log.
    pub membership: (Option<WirePosition>, Bytes),
}

/// Answer to the beginning of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotBegun {
    /// Number of the round, which each step must name.
    Round(u64),
    /// A newer leader or candidate exists.
    HigherVote(WireVote),
}

/// Value in its stored form, with the fields of [`StoredValue`]. After it is received, its checksum must be
/// verified before it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct WireValue {
    codec: u8,
    crc: u32,
    value_bytes: u64,
    expires: u32,
    #[serde(with = "encoding")]
    head: Bytes,
    #[serde(with = "encoding")]
    body: Bytes,
}

impl From<StoredValue> for WireValue {
    fn from(value: StoredValue) -> Self {
        let StoredValue { codec, crc, value_bytes, expires, head, body } = value;
        Self { codec: codec as u8, crc, value_bytes, expires: expires.stored(), head, body }
    }
}

impl TryFrom<WireValue> for StoredValue {
    type Error = MalformedMessage;

    /// Does not verify the checksums: the caller must do that before it stores the value.
    fn try_from(value: WireValue) -> Result<Self, MalformedMessage> {
        let WireValue { codec, crc, value_bytes, expires, head, body } = value;
        let codec = Codec::try_from(codec).map_err(|e| MalformedMessage(e.to_string()))?;
        Ok(Self { codec, crc, value_bytes, expires: Expiry::from_stored(expires), head, body })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kv_vlog::Compression;

    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::{Command, first_membership, log_id};

    fn entry_of(ops: Vec<Op>) -> RaftEntry {
        let command = Command { time: 1_700_000_000, ops };
        RaftEntry { log_id: log_id(Position { term: 2, index: 5 }), payload: EntryPayload::Normal(command) }
    }

    fn entry() -> RaftEntry {
        let key = Bytes::from_static(b"k");
        // Longer than a chunk (256 KiB), so that the stored value also has a chunk table.
        let value = vec![7; 300_000].into();
        let value = StoredValue::expiring(&key, value, &Compression::default(), Expiry::at(1_800_000_000));
        entry_of(vec![
            Op::Check { key: key.clone(), expect: Expect::Seq(9) },
            Op::Put { key: key.clone(), value: OpValue::Full(value) },
            Op::Delete { key },
            Op::Attributes { op: 1, attributes: "attributes".into() },
            Op::WriteTime { seconds: 1_900_000_000 },
            Op::Owned { key: "key".into() },
            Op::Kept { op: 1, revision: 70_000, written_at: Some(7) },
            Op::EditVersion { key: "k".into(), id: 70_000 },
            Op::Keeping { op: 2, order: "order".into() },
        ])
    }

    #[test]
    fn entries_come_back_as_sent() {
        let members = first_membership(&BTreeMap::from([(1, "a:1".into()), (2, "b:2".into())])).unwrap();
        let others = [EntryPayload::Blank, EntryPayload::Membership(members)];
        let others = others.map(|payload| RaftEntry { payload, ..entry() });
        for entry in others.into_iter().chain([entry()]) {
            assert_eq!(WireEntry::from_raft(entry.clone()).unwrap().into_raft().unwrap(), entry);
        }
    }

    #[test]
    fn a_value_damaged_on_the_way_is_refused() {
        let mut packed = WireEntry::from_raft(entry()).unwrap();
        let WirePayload::Ops(ops) = &mut packed.payload else { panic!() };
        let WireOp::Put { value, .. } = &mut ops[1] else { panic!() };
        let mut damaged = value.body.to_vec();
        damaged[3] ^= 1;
        value.body = damaged.into();
        assert!(packed.into_raft().is_err());
    }

    /// Catches: a frame of operations with 2 bytes each, which takes 60 times its size in memory.
    #[test]
    fn a_message_with_too_many_operations_is_not_decoded() {
        let entry = |ops: usize| {
            let payload = WirePayload::Ops(vec![WireOp::Delete { key: Bytes::new() }; ops]);
            WireEntry { at: WirePosition { term: 1, index: 1 }, time: 0, payload }
        };
        let is_decoded = |entries: Vec<WireEntry>| {
            let vote = WireVote { term: 1, node: 1, committed: true };
            let (previous, committed, quorum_age_ms) = (None, None, None);
            let request = AppendEntries { vote, previous, committed, first_log: 0, quorum_age_ms, entries };
            let bytes = postcard::to_vec(&request).unwrap();
            postcard::from_bytes(&bytes).is_ok_and(|decoded: AppendEntries| decoded == request)
        };
        assert!(is_decoded(vec![entry(65_535)]));
        assert!(!is_decoded(vec![entry(65_536)]), "more than a batch can have");
        // Four entries with 65,535 operations each make exactly `PARTS_MAX` entries and operations.
        assert!(is_decoded(vec![entry(65_535); 4]));
        assert!(!is_decoded(vec![entry(65_535); 5]), "more than a message can have");
        assert!(!is_decoded(vec![entry(0); PARTS_MAX + 1]));
    }

    /// Catches: a follower that stores an entry which its log cannot read again.
    #[test]
    fn attributes_that_no_log_can_store_are_refused() {
        for (bytes, is_accepted) in [(KEY_BYTES_MAX, true), (KEY_BYTES_MAX + 1, false)] {
            let op = WireOp::Attributes { op: 0, attributes: vec![0; bytes].into() };
            assert_eq!(unpack_op(op).is_ok(), is_accepted);
        }
    }

    #[test]
    fn a_pointer_is_never_sent() {
        let pointer = kv_vlog::Pointer { segment: 1, offset: 4096, length: 99 };
        let value = OpValue::At { pointer, value_bytes: 50, expires: Expiry::NEVER };
        let ops = vec![Op::Put { key: Bytes::from_static(b"k"), value }];
        assert!(WireEntry::from_raft(entry_of(ops)).is_err());
    }
}
