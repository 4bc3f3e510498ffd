//! Golden frames of the messages between nodes: the exact bytes that members of commit 9768bfed send and
//! understand. During a rolling upgrade, they work together with members of the current version.
//!
//! Recorded frames are never changed. For a new method or variant, add a sample: the test then fails, and prints
//! the frame to append to `golden.txt`. The fields of a message have different numbers, so that the test
//! notices if two fields change places.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{NodeStatus, Problem, Role};
use kv_lsm::transfer::FillRecord;
use kv_lsm::{
    Evaluation, ExportRecord, ExportValue, ListedVersion, VersionList, VersionMetadata, WriteOutcome,
};
use kv_vlog::{Codec, Expect, Expiry, Op, OpValue, RangeCheck, StoredValue};

use super::{
    Answer, AppendEntries, AppendEntriesReply, Declined, PeerRequest, PeerResponse, RequestVote,
    RequestVoteReply, SnapshotBegun, SnapshotHead, SnapshotPage, StatusReport, TransferLeadership, WireEntry,
    WirePayload, WirePosition, WireVote, pack_op,
};
use crate::golden_frames::{Sample, compare, reply_of, request_of};
use crate::identity::{BootstrapId, ClusterState, Credentials, Directory, Envelope, MessageRefusal};
use crate::raft::peer::wire::{
    ComparisonStep, SentValue, SentValues, StepAnswer, TransferEnd, TransferStep, VersionRange, WantedValues,
};
use crate::raft::peer::{CONTROL, ENTRIES, SNAPSHOTS};

const BOOTSTRAP: BootstrapId = BootstrapId { cluster_id: [7; 16], number: 70_000 };

fn at(term: u64, index: u64) -> WirePosition {
    WirePosition { term, index }
}

fn vote(committed: bool) -> WireVote {
    WireVote { term: 300, node: 2, committed }
}

fn sender(cluster: ClusterState) -> Credentials {
    Credentials { range_id: 1, node: 2, directory: 70_000, cluster, membership: Some((3, 300)) }
}

fn envelope() -> Envelope {
    Envelope { from: sender(ClusterState::Bootstrapped(BOOTSTRAP)), recorded: Some(Directory::Is(80_000)) }
}

fn answer<T>(answer: T) -> Answer<T> {
    Ok((sender(ClusterState::Bootstrapped(BOOTSTRAP)), answer))
}

/// Returns requests with each form of the envelope.
fn envelopes() -> Vec<Sample> {
    let cluster_id = [7; 16];
    let clusters = [
        ("started with a list", ClusterState::Listed(cluster_id)),
        ("of commit 2e300d3, with writes", ClusterState::Unrecorded(cluster_id, true)),
        ("of commit 2e300d3, without writes", ClusterState::Unrecorded(cluster_id, false)),
        ("bootstrapped", ClusterState::Bootstrapped(BOOTSTRAP)),
        ("bootstrap not committed", ClusterState::BootstrapUncommitted(BOOTSTRAP)),
    ];
    let receivers = [
        ("not a member", None),
        ("member without a recorded directory", Some(Directory::Unrecorded)),
        ("member whose directory is awaited", Some(Directory::Awaited)),
        ("member with a recorded directory", Some(Directory::Is(80_000))),
    ];
    let request = |name: &str, from, recorded| {
        request_of(name, &PeerRequest::Status { envelope: Envelope { from, recorded } })
    };
    let senders = clusters.map(|(name, cluster)| request(&format!("sender {name}"), sender(cluster), None));
    let bootstrapped = sender(ClusterState::Bootstrapped(BOOTSTRAP));
    let receivers =
        receivers.map(|(name, recorded)| request(&format!("receiver {name}"), bootstrapped, recorded));
    let without_membership =
        request("sender without a membership", Credentials { membership: None, ..bootstrapped }, None);
    senders.into_iter().chain(receivers).chain([without_membership]).collect()
}

/// Returns a value that is part of the message, and one that is sent after it.
fn values() -> [(&'static str, StoredValue); 2] {
    let value = |codec, expires, head: &'static [u8], body| StoredValue {
        codec,
        crc: 70_000,
        value_bytes: 80_000,
        expires,
        head: Bytes::from_static(head),
        body,
    };
    [
        ("short", value(Codec::Raw, Expiry::NEVER, b"", Bytes::from_static(b"value"))),
        ("long", value(Codec::Zstd, Expiry::at(2_000_000_000), b"head", vec![b'v'; 4_096].into())),
    ]
}

fn metadata() -> VersionMetadata {
    VersionMetadata::new(Some(2_100_000_000), "attributes".into())
}

fn entries() -> Vec<Sample> {
    let append =
        |name: &str, request| request_of(name, &PeerRequest::Append { envelope: envelope(), request });
    let heartbeat = AppendEntries {
        vote: vote(true),
        previous: None,
        committed: None,
        first_log: 0,
        quorum_age_ms: None,
        entries: vec![],
    };
    let entry = |name: &str, payload| {
        let entry = WireEntry { at: at(3, 301), time: 2_000_000_000, payload };
        let request = AppendEntries {
            previous: Some(at(2, 300)),
            committed: Some(at(1, 299)),
            first_log: 200,
            quorum_age_ms: Some(400),
            entries: vec![entry],
            ..heartbeat.clone()
        };
        append(name, request)
    };
    let ops = |ops: Vec<Op>| WirePayload::Ops(ops.into_iter().map(|op| pack_op(op).unwrap()).collect());
    let key = || Bytes::from_static(b"key");
    let checks = vec![
        Op::Check { key: key(), expect: Expect::Absent },
        Op::Check { key: key(), expect: Expect::Seq(70_000) },
        Op::Delete { key: key() },
    ];
    let with_session = vec![
        Op::CheckRange(RangeCheck::new(b"a", Some(b"b"), 70_000, 300).unwrap()),
        Op::Add { key: key(), summand: -300 },
        Op::Session { id: vec![7; 14].into(), number: 70_000, is_repeated: true },
    ];
    let with_metadata = vec![
        Op::Attributes { op: 300, attributes: "attributes".into() },
        Op::WriteTime { seconds: 2_100_000_000 },
    ];
    let of_a_move = vec![
        Op::Owned { key: key() },
        Op::Kept { op: 300, revision: 70_000, written_at: Some(2_100_000_000) },
    ];
    let mut samples = vec![
        append("append, nothing known", heartbeat.clone()),
        entry("append, a blank entry", WirePayload::Blank),
        entry("append, a membership", WirePayload::Membership(Bytes::from_static(b"members"))),
        entry("append, an entry without operations", ops(vec![])),
        entry("append, checks and a delete", ops(checks)),
        entry("append, a range, an addition and a session", ops(with_session)),
        entry("append, attributes and a write time", ops(with_metadata)),
        entry("append, an ownership and a kept revision", ops(of_a_move)),
    ];
    samples.extend(values().map(|(length, value)| {
        let put = Op::Put { key: key(), value: OpValue::Full(value) };
        entry(&format!("append, a put of a {length} value"), ops(vec![put]))
    }));
    let replies = [
        ("success", AppendEntriesReply::Success),
        ("a part", AppendEntriesReply::Partial(Some(at(3, 300)))),
        ("nothing", AppendEntriesReply::Partial(None)),
        ("conflict", AppendEntriesReply::Conflict),
        ("higher vote", AppendEntriesReply::HigherVote(vote(false))),
    ];
    samples.extend(
        replies
            .map(|(name, reply)| reply_of(&format!("append, {name}"), &PeerResponse::Append(answer(reply)))),
    );
    samples
}

fn votes() -> Vec<Sample> {
    let envelope = envelope();
    let request = RequestVote { vote: vote(false), last: Some(at(3, 301)), leadership_transfer: true };
    let first = RequestVote { last: None, leadership_transfer: false, ..request };
    let granted = RequestVoteReply { vote: vote(false), granted: true, last: Some(at(3, 301)) };
    let refused = RequestVoteReply { vote: vote(true), granted: false, last: None };
    let transfer = TransferLeadership { from: vote(true), to: 70_000, last: Some(at(3, 301)) };
    vec![
        request_of("vote", &PeerRequest::Vote { envelope, request }),
        request_of("vote, empty log", &PeerRequest::Vote { envelope, request: first }),
        request_of("pre-vote", &PeerRequest::PreVote { envelope, request }),
        request_of("transfer", &PeerRequest::Transfer { envelope, request: transfer }),
        request_of(
            "transfer, empty log",
            &PeerRequest::Transfer { envelope, request: TransferLeadership { last: None, ..transfer } },
        ),
        reply_of("vote, granted", &PeerResponse::Vote(answer(granted))),
        reply_of("vote, refused", &PeerResponse::Vote(answer(refused))),
        reply_of("pre-vote", &PeerResponse::PreVote(answer(granted))),
        reply_of("transfer", &PeerResponse::Transfer(answer(()))),
    ]
}

fn snapshots() -> Vec<Sample> {
    let envelope = envelope();
    let head = |membership_at| SnapshotHead {
        vote: vote(true),
        at: at(3, 301),
        time: 2_000_000_000,
        membership: (membership_at, Bytes::from_static(b"members")),
    };
    let record = |value| ExportRecord { key: Bytes::from_static(b"key"), seq: 70_000, value };
    let inline = |bytes| record(ExportValue::Inline(bytes, Expiry::at(2_000_000_000)));
    let mut records = vec![inline(Bytes::from_static(b"value")), inline(vec![b'i'; 4_096].into())];
    records.extend(values().map(|(_, value)| record(ExportValue::Stored(value))));
    let page =
        SnapshotPage { transfer: 300, number: 4, records: records.into_iter().map(Into::into).collect() };
    let parts = values().map(|(_, value)| record(ExportValue::Part(300, value)).into());
    let with_part = SnapshotPage { transfer: 300, number: 5, records: parts.into_iter().take(1).collect() };
    let [(_, short), _] = values();
    let with_metadata =
        [ExportValue::Inline("value".into(), Expiry::at(2_000_000_000)), ExportValue::Stored(short)];
    let records = with_metadata.map(|value| record(value.with_metadata(metadata())).into()).into();
    let with_metadata = SnapshotPage { transfer: 300, number: 6, records };
    vec![
        request_of(
            "begin a snapshot",
            &PeerRequest::BeginSnapshot { envelope, head: head(Some(at(2, 200))) },
        ),
        request_of(
            "begin a snapshot, first membership",
            &PeerRequest::BeginSnapshot { envelope, head: head(None) },
        ),
        request_of("page of a snapshot", &PeerRequest::SnapshotPage { envelope, page }),
        request_of("page with a part", &PeerRequest::SnapshotPage { envelope, page: with_part }),
        request_of("page with metadata", &PeerRequest::SnapshotPage { envelope, page: with_metadata }),
        request_of("end a snapshot", &PeerRequest::EndSnapshot { envelope, transfer: 300, pages: 5 }),
        request_of("space for a snapshot", &PeerRequest::SpaceForSnapshot { envelope, bytes: 70_000 }),
        request_of("pages of a snapshot", &PeerRequest::SnapshotPages { envelope, transfer: 300 }),
        request_of(
            "checksum of a snapshot",
            &PeerRequest::SnapshotChecksum { envelope, transfer: 300, checksum: 70_000 },
        ),
        reply_of("begin a snapshot", &PeerResponse::BeginSnapshot(answer(SnapshotBegun::Transfer(300)))),
        reply_of(
            "begin a snapshot, higher vote",
            &PeerResponse::BeginSnapshot(answer(SnapshotBegun::HigherVote(vote(true)))),
        ),
        reply_of("page of a snapshot", &PeerResponse::SnapshotPage(answer(()))),
        reply_of("end a snapshot", &PeerResponse::EndSnapshot(answer(vote(true)))),
        reply_of("space for a snapshot", &PeerResponse::SpaceForSnapshot(answer(()))),
        reply_of("pages of a snapshot", &PeerResponse::SnapshotPages(answer(Some(300)))),
        request_of(
            "sessions of a snapshot",
            &PeerRequest::SnapshotSessions { envelope, transfer: 300, sessions: vec![1, 0, 0, 0, 0].into() },
        ),
        reply_of("sessions of a snapshot", &PeerResponse::SnapshotSessions(answer(()))),
        reply_of("checksum of a snapshot", &PeerResponse::SnapshotChecksum(answer(()))),
        reply_of("pages of a snapshot, cancelled", &PeerResponse::SnapshotPages(answer(None))),
    ]
}

fn transfers() -> Vec<Sample> {
    let envelope = envelope();
    let membership = (Some(at(2, 200)), Bytes::from_static(b"members"));
    let head = SnapshotHead { vote: vote(true), at: at(3, 301), time: 2_000_000_000, membership };
    let version = ListedVersion {
        key: "key".into(),
        seq: 70_000,
        value_bytes: 300,
        expires: Expiry::at(2_000_000_000),
        value: None,
        parts: None,
        metadata: metadata(),
    };
    let page = || VersionList { versions: vec![version.clone()], ..VersionList::default() }.into();
    let [(_, value), _] = values();
    let (written_at, owner) = (Some(2_100_000_000), Some("owner".into()));
    let record = FillRecord { key: "key".into(), seq: 70_000, value, written_at, owner };
    let steps = [
        ("survey", TransferStep::Survey(page())),
        (
            "end of the survey",
            TransferStep::EndSurvey { reused_bytes: 300, lacking_bytes: 200, round_bytes: 100 },
        ),
        ("values", TransferStep::Values(vec![record.into()])),
        ("save", TransferStep::Save),
        ("begin the adoption", TransferStep::BeginAdoption),
        ("versions", TransferStep::Versions(page())),
    ];
    let answers = [
        ("done", StepAnswer::Done),
        ("lacking values", StepAnswer::of_flags(&[true, false, true])),
        ("wait", StepAnswer::Wait("why".into())),
    ];
    let end = TransferEnd { steps: 5, log_checksum: Some(70_000), sessions: vec![1, 0, 0, 0, 0].into() };
    let mut samples = vec![
        request_of("begin a round", &PeerRequest::BeginTransfer { envelope, head }),
        request_of("end a transfer", &PeerRequest::EndTransfer { envelope, round: 300, end }),
        request_of("distrust", &PeerRequest::Distrust { envelope, index: 300 }),
        reply_of("begin a round", &PeerResponse::BeginTransfer(answer(SnapshotBegun::Transfer(300)))),
        reply_of("end a transfer", &PeerResponse::EndTransfer(answer(vote(true)))),
        reply_of("distrust", &PeerResponse::Distrust(answer(()))),
    ];
    samples.extend(steps.map(|(name, step)| {
        request_of(
            &format!("step, {name}"),
            &PeerRequest::TransferStep { envelope, round: 300, number: 4, step },
        )
    }));
    samples.extend(
        answers.map(|(name, step)| {
            reply_of(&format!("step, {name}"), &PeerResponse::TransferStep(answer(step)))
        }),
    );
    samples
}

fn states() -> Vec<Sample> {
    let envelope = envelope();
    let status = NodeStatus {
        id: 2,
        addr: "a:1".into(),
        role: Role::Follower,
        term: 10,
        first_log: 11,
        last_log: 12,
        committed: 13,
        applied: 14,
        flushed: 15,
        log_time: 2_000_000_000,
    };
    let problem = |node, command| Problem { node, kind: "down".into(), message: "why".into(), command };
    let report = StatusReport {
        status,
        address: "b:2".into(),
        durable_next: 300,
        receives_snapshot: true,
        problems: vec![problem(Some(2), Some("restart".into())), problem(None, None)],
    };
    let not_leader = KvError::NotLeader { leader: Some((3, "c:3".into())) };
    let range = VersionRange { first: "a".into(), last: "k".into(), applied: 300 };
    let version = |key: &'static str, value| ListedVersion {
        key: key.into(),
        seq: 70_000,
        value_bytes: 300,
        expires: Expiry::at(2_000_000_000),
        value,
        parts: None,
        metadata: metadata(),
    };
    let listed = vec![version("b", Some("short".into())), version("c", None)];
    let versions = VersionList { at: 300, versions: listed, is_complete: true };
    let record =
        ExportRecord { key: "k".into(), seq: 300, value: ExportValue::Inline("v".into(), Expiry::at(9)) };
    let sent = vec![SentValue::Lacking, SentValue::Unreadable, SentValue::Record(record.into())];
    let compare_step =
        |name: &str, step| request_of(&format!("compare, {name}"), &PeerRequest::Compare { envelope, step });
    vec![
        request_of("read index", &PeerRequest::ReadIndex { envelope }),
        request_of("status", &PeerRequest::Status { envelope }),
        request_of("moved", &PeerRequest::Moved { envelope, address: "a:1".into() }),
        request_of("facts", &PeerRequest::Facts { envelope }),
        request_of("value", &PeerRequest::Value { envelope, key: "k".into(), revision: 300 }),
        request_of("versions", &PeerRequest::Versions { envelope, range: range.clone() }),
        request_of("versions with metadata", &PeerRequest::VersionsWithMetadata { envelope, range }),
        request_of("outcome", &PeerRequest::Outcome { envelope, index: 300 }),
        request_of("entry", &PeerRequest::Entry { envelope, at: at(3, 300) }),
        compare_step("pin", ComparisonStep::Pin { index: 300 }),
        compare_step("hash", ComparisonStep::Hash { index: 300, from: "a".into(), to: Some("k".into()) }),
        compare_step("end", ComparisonStep::End { differs: true, has_majority: false }),
        request_of("range end", &PeerRequest::RangeEnd { envelope, index: 300, from: "a".into() }),
        request_of(
            "can read",
            &PeerRequest::CanRead { envelope, key: "k".into(), id: 300, start: 1, end: 2 },
        ),
        reply_of("can read", &PeerResponse::CanRead(answer(true))),
        request_of(
            "paired read index",
            &PeerRequest::PairedReadIndex {
                envelope,
                vote: WireVote { term: 300, node: 2, committed: true },
            },
        ),
        reply_of("paired read index", &PeerResponse::PairedReadIndex(answer(Ok(Some(at(2, 200)))))),
        request_of(
            "values",
            &PeerRequest::Values { envelope, wanted: WantedValues(vec![("k".into(), 300)]) },
        ),
        reply_of("values", &PeerResponse::Values(answer(SentValues(sent)))),
        reply_of("range end", &PeerResponse::RangeEnd(answer(Some("k".into())))),
        reply_of("entry", &PeerResponse::Entry(answer(None))),
        reply_of("compare", &PeerResponse::Compare(answer(70_000))),
        reply_of("read index", &PeerResponse::ReadIndex(answer(Ok(Some(at(3, 300)))))),
        reply_of("read index, empty log", &PeerResponse::ReadIndex(answer(Ok(None)))),
        reply_of("read index, not the leader", &PeerResponse::ReadIndex(answer(Err(not_leader)))),
        reply_of("status", &PeerResponse::Status(answer(report))),
        reply_of("moved", &PeerResponse::Moved(answer(()))),
        reply_of("facts", &PeerResponse::Facts(answer(Bytes::from_static(b"{}")))),
        reply_of("value", &PeerResponse::Value(answer(None))),
        reply_of("versions", &PeerResponse::Versions(answer(versions.clone().into()))),
        reply_of("versions with metadata", &PeerResponse::VersionsWithMetadata(answer(versions.into()))),
        reply_of(
            "outcome",
            &PeerResponse::Outcome(answer(Some(
                Evaluation::from(WriteOutcome::Refused { check: 300, current: None }).encode().into(),
            ))),
        ),
    ]
}

/// Returns an answer with each reason why a request was not processed.
fn refusals() -> Vec<Sample> {
    let refusals = [
        ("replaced", MessageRefusal::Replaced),
        ("other bootstrap", MessageRefusal::OtherBootstrap),
        ("not a member", MessageRefusal::NotAMember),
        ("other list", MessageRefusal::OtherList),
        ("other range", MessageRefusal::OtherRange),
        ("not bootstrapped", MessageRefusal::NotBootstrapped),
        ("contradicts", MessageRefusal::Contradicts),
    ];
    let reply = |name: &str, why| reply_of(&format!("refused, {name}"), &PeerResponse::Moved(Err(why)));
    let receiver = sender(ClusterState::Bootstrapped(BOOTSTRAP));
    let refused = refusals.map(|(name, refusal)| reply(name, Declined::Refused(receiver, refusal)));
    refused.into_iter().chain([reply("failed", Declined::Failed("why".into()))]).collect()
}

/// Catches: a field, variant or method of the `Peer` service that is added anywhere but at the end, removed, or
/// of another type. Members of two versions could then not work together.
#[test]
fn nodes_understand_members_of_earlier_versions() {
    let samples = [envelopes(), entries(), votes(), snapshots(), transfers(), states(), refusals()];
    compare("golden.txt", include_str!("golden.txt"), &samples.into_iter().flatten().collect::<Vec<_>>());
}

/// Catches: a service with another number, so that members of two versions cannot connect to each other.
#[test]
fn services_between_nodes_keep_their_numbers() {
    assert_eq!([CONTROL.0, ENTRIES.0, SNAPSHOTS.0], [5, 6, 7]);
}
