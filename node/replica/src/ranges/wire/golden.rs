//! Golden frames of the calls between groups: the exact bytes that nodes of commit 7dcde7b8 send and understand. The
//! groups of a store are upgraded one after the other.
//!
//! Recorded frames are never changed. For a new method or variant, add a sample: the test then fails, and prints
//! the frame to append to `golden.txt`. The fields of a message have different values, so that the test notices if
//! two fields change places.

use kv_api::admin::Problem;
use kv_api::members::BootstrapId;
use kv_api::ranges::{GroupClaim, MovePhase, MoveStatus, StoreSettings, UnitRule, UnitRules};

use super::{GroupPeerRequest as Request, GroupPeerResponse as Response, *};
use crate::golden_frames::{Sample, compare, reply_of, request_of};
use crate::users::{ConfiguredKey, Provision};

fn span() -> KeySpan {
    KeySpan::prefix(b"a/b/")
}

fn place() -> MappedGroup {
    let cluster = BootstrapId { cluster_id: [7; 16], number: 8 };
    MappedGroup { cluster, addresses: vec!["n:1".into()], is_draining: true }
}

fn map() -> StoreMap {
    let settings = StoreSettings {
        version: 5,
        groups: [(2, place())].into(),
        rules: UnitRules(vec![UnitRule { prefix: "a/".into(), depth: 3, is_enforced: true }]),
        pins: vec![("a/b/".into(), 2)],
        is_paused: false,
        bytes_per_second_max: 70_000,
    };
    StoreMap { store: 300, settings, claims: [(2, GroupClaim { number: 6, keys: span().into() })].into() }
}

fn planned() -> PlannedMove {
    PlannedMove { span: span(), source: 1, target: 2 }
}

fn status() -> GroupStatus {
    let moving =
        MoveStatus { planned: planned(), phase: MovePhase::Frozen, sent_bytes: 16, idle_seconds: 17 };
    GroupStatus {
        is_attached: true,
        problems: vec![Problem { node: Some(3), kind: "down".into(), message: "why".into(), command: None }],
        owned: span().into(),
        live_bytes: Some(10),
        capacity_bytes: 11,
        free_bytes: 12,
        writes_per_second: 13,
        revision: 14,
        last_move: 15,
        moving: Some(moving),
        last_abort: Some("aborted".into()),
        spanning_requests: 18,
        spanning_batches: 19,
    }
}

/// Returns the calls with which groups join a store, and learn about each other.
fn memberships() -> Vec<Sample> {
    let limits = Limits {
        key_bytes_max: 21,
        value_bytes_max: 22,
        batch_bytes_max: 23,
        batch_ops_max: 24,
        page_bytes_max: 25,
        frame_bytes_max: 70_000,
    };
    let terms = GroupTerms { limits, requires_tokens: true, cold_url: Some("s3://cold".into()) };
    let description =
        ClusterDescription { place: place(), terms, member_of: Some((300, 2)), has_keys: false, voters: 3 };
    let report = GroupReport {
        status: status(),
        place: place(),
        cold_url: Some("s3://cold".into()),
        claim_number: 31,
        stamp: map().stamp(),
        map: Some(map()),
        users_hash: 32,
        has_old_count: true,
        slices: vec![KeySlice { span: span(), bytes: 33, write_share: 34 }],
        lasting_writes: 35,
        facts: None,
    };
    let facts = GroupFacts {
        terms: Some(description.terms.clone()),
        usable_bytes: Some(70_000),
        cold_bytes: vec![36],
        empty_range: Some(span()),
        lost: span().into(),
    };
    let survey = (report.clone(), facts);
    let lost = span().into();
    let users = SharedUsers { revision: 70_000, records: vec![("key".into(), "record".into())] };
    let buckets = SharedBuckets { head: "head".into(), records: [("shop".into(), "record".into())].into() };
    let bytes = BucketBytes::from([("shop".into(), 70_000)]);
    let report_with = |detail| Request::Report { known: map().stamp(), detail };
    vec![
        request_of("describe", &Request::Describe {}),
        reply_of("describe", &Response::Describe(Ok(description))),
        request_of("enroll", &Request::Enroll { group: 4, map: map() }),
        reply_of("enroll", &Response::Enroll(Ok(place()))),
        request_of("report, totals", &report_with(ReportDetail::Totals)),
        request_of("report, slices", &report_with(ReportDetail::Slices)),
        reply_of("report", &Response::Report(Ok(report))),
        request_of("share", &Request::Share { map: map(), users: Some(users.clone()) }),
        reply_of("share", &Response::Share(Ok(()))),
        request_of("reset", &Request::Reset { map: map(), before: status(), revision_floor: 70_000 }),
        reply_of("reset", &Response::Reset(Ok(()))),
        request_of("newer map", &Request::NewerMap { version: 300 }),
        reply_of("newer map", &Response::NewerMap(Ok(Some(map())))),
        request_of("users", &Request::Users {}),
        reply_of("users", &Response::Users(Ok(users))),
        request_of("prepare buckets", &Request::PrepareBuckets {}),
        reply_of("prepare buckets", &Response::PrepareBuckets(Ok(()))),
        request_of("prepare versions", &Request::PrepareVersions {}),
        reply_of("prepare versions", &Response::PrepareVersions(Ok(()))),
        request_of("empty parts", &Request::EmptyParts { span: span() }),
        reply_of("empty parts", &Response::EmptyParts(Ok(span().into()))),
        request_of("share buckets", &Request::ShareBuckets { store: 300, buckets: buckets.clone() }),
        reply_of("share buckets", &Response::ShareBuckets(Ok(()))),
        request_of("buckets", &Request::Buckets {}),
        reply_of("buckets", &Response::Buckets(Ok(buckets))),
        request_of("report buckets", &Request::ReportBuckets { others: bytes.clone() }),
        reply_of("report buckets", &Response::ReportBuckets(Ok(BucketReport { head: "head".into(), bytes }))),
        request_of("survey", &Request::Survey { known: map().stamp(), detail: ReportDetail::Slices }),
        reply_of("survey", &Response::Survey(Ok(survey))),
        request_of("weigh", &Request::Weigh { span: span() }),
        reply_of("weigh", &Response::Weigh(Ok(70_000))),
        request_of(
            "reset with loss",
            &Request::ResetWithLoss { map: map(), before: status(), revision_floor: 70_000, lost },
        ),
        reply_of("reset with loss", &Response::ResetWithLoss(Ok(()))),
        request_of("restored", &Request::Restored { keys: span().into() }),
        reply_of("restored", &Response::Restored(Ok(()))),
        request_of("recall", &Request::Recall { group: 4, map: map() }),
        reply_of("recall", &Response::Recall(Ok(()))),
        request_of("directory entry", &Request::DirectoryEntry {}),
        reply_of(
            "directory entry",
            &Response::DirectoryEntry(Ok(super::DirectoryEntry { keys: Some(300), page: Some("p".into()) })),
        ),
    ]
}

fn moves() -> Vec<Sample> {
    let ticket = || MoveTicket { number: 300, planned: planned(), nonce: 70_000 };
    let version = |content| MovedVersion {
        key: "key".into(),
        content,
        revision: 80_000,
        written_at: Some(2_100_000_000),
        attributes: "attributes".into(),
        expires: Some(2_000_000_000),
    };
    let whole = |value: Bytes| MovedContent::Whole(value.clone(), hash_of(b"key", &value));
    let contents = [
        MovedContent::Deleted,
        whole("value".into()),
        whole(vec![b'v'; 4_096].into()),
        MovedContent::Joined([9; 24], vec![1, 300]),
    ];
    let versions = contents.map(version).into();
    let reception = Reception::new([3; 14], 2_000_000_300, 2_000_000_000);
    let release = RangeRelease { revision: 80_000, time: Some(2_000_000_000) };
    vec![
        request_of("start", &Request::Start { planned: planned(), map: map() }),
        reply_of("start", &Response::Start(Ok(()))),
        request_of("abort", &Request::Abort { planned: planned() }),
        reply_of("abort", &Response::Abort(Ok(()))),
        request_of("begin", &Request::Begin { ticket: ticket(), map: map(), time: 2_000_000_000 }),
        reply_of("begin", &Response::Begin(Ok((reception, map())))),
        request_of("page", &Request::Page { ticket: ticket(), number: 4, versions }),
        reply_of("page", &Response::Page(Ok(Some(2_000_000_000)))),
        reply_of("page, send it again", &Response::Page(Ok(None))),
        request_of("prepare shared parts", &Request::PrepareSharedParts {}),
        reply_of("prepare shared parts", &Response::PrepareSharedParts(Ok(true))),
        request_of("accept", &Request::Accept { ticket: ticket(), release, map: map() }),
        reply_of("accept", &Response::Accept(Ok(()))),
        request_of("cancel", &Request::Cancel { ticket: ticket() }),
        reply_of("cancel", &Response::Cancel(Ok(()))),
    ]
}

fn settings() -> Vec<Sample> {
    let admin_token = kv_api::users::Token::new([7; 32]).hash();
    let key = ConfiguredKey {
        access_key: "app".into(),
        password: "password".parse().unwrap(),
        admin_token,
        is_objects_only: false,
    };
    let provision = Provision { key: Some(key), buckets: vec!["shop".into()] };
    vec![
        request_of("provision", &Request::Provision { group: 2, node: 3, provision: provision.clone() }),
        request_of(
            "provision, objects-only",
            &Request::ProvisionObjectsOnly { group: 2, node: 3, provision },
        ),
        reply_of("provision, objects-only", &Response::ProvisionObjectsOnly(Ok(None))),
        request_of("prepare rights", &Request::PrepareRights {}),
        reply_of("prepare rights", &Response::PrepareRights(Ok(()))),
        reply_of("provision", &Response::Provision(Ok(Some("conflict".into())))),
        request_of("create a bucket", &Request::CreateBucket { name: "shop".into() }),
        reply_of("create a bucket", &Response::CreateBucket(Ok(()))),
        request_of("prepare bucket extras", &Request::PrepareBucketExtras {}),
        reply_of("prepare bucket extras", &Response::PrepareBucketExtras(Ok(()))),
    ]
}

/// Catches: a field, variant or method of the service that is added anywhere but at the end, removed, or of another
/// type; another hash of a moved value; another number of the service.
#[test]
fn groups_understand_groups_of_earlier_versions() {
    let samples: Vec<Sample> = memberships().into_iter().chain(moves()).chain(settings()).collect();
    compare("ranges/wire/golden.txt", include_str!("golden.txt"), &samples);
    assert_eq!(GROUPS.0, 8);
}
