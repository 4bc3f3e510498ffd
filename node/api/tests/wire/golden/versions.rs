//! Calls for versions and locks.

use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::buckets::{
    BucketChange, BucketEdit, BucketSettings, DefaultRetention, ExpirySums, ListedBucket, RetentionPeriod,
};
use kv_api::downloads::OpenRequest;
use kv_api::kv::{Consistency, GetReply, GetRequest, KvRequest, KvResponse};
use kv_api::listing::{ListRequest, ListedKey};
use kv_api::once::{AtomicWrite, KeyChange, OnceRequest, WriteId};
use kv_api::users::{OwnUser, SecretKey, Token, User, UserRole};
use kv_api::versions::*;

use super::{Sample, reply_of, request_of};

const LOCK: ObjectLock = ObjectLock {
    retention: Some(ObjectRetention { mode: LockMode::Compliance, until: 90_000 }),
    has_legal_hold: true,
};
const FACTS: VersionFacts =
    VersionFacts { id: 70_000, is_null: true, is_marker: false, lock: LOCK, replaced_at: Some(80_000) };

pub fn of_kv() -> Vec<Sample> {
    reads().into_iter().chain(changes()).chain(filtered_reads()).collect()
}

fn filtered_reads() -> Vec<Sample> {
    let list = ListRequest { prefix: "p".into(), from: "pf".into(), ..ListRequest::default() };
    let request = VersionsRequest { list: list.clone(), ..VersionsRequest::default() };
    let filtered = |filter| KvRequest::FilteredVersions { request: request.clone(), filter };
    let page = ObjectVersionsPage { entries: Vec::new(), next: Some(("pn".into(), Some(300))) };
    let sums = ExpirySums { read: 3, selected: 2, due: 1, due_bytes: 300 };
    vec![
        request_of("filtered versions, with history", &filtered(VersionSubset::WithHistory)),
        request_of("filtered versions, changed", &filtered(VersionSubset::ChangedAfter(400))),
        reply_of(
            "filtered versions",
            &KvResponse::FilteredVersions(Ok(FilteredVersionsPage { page, read: 5 })),
        ),
        request_of("expiry sums", &KvRequest::ExpirySums { request: list, settings: "s".into(), now: 400 }),
        reply_of("expiry sums", &KvResponse::ExpirySums(Ok((sums, Some("pn".into()))))),
    ]
}

fn reads() -> Vec<Sample> {
    let list = ListRequest { prefix: "p".into(), from: "pf".into(), ..ListRequest::default() };
    let request =
        VersionsRequest { list: list.clone(), below: Some(300), to: Some("pt".into()), at: Some(400) };
    let stored = ListedKey {
        key: "pk".into(),
        is_folder: false,
        revision: 70_001,
        value_bytes: 1,
        expires_at: None,
        written_at: Some(300),
        attributes: "a".into(),
    };
    let page = ObjectVersionsPage {
        entries: vec![ObjectVersion { stored, facts: FACTS, is_latest: true }],
        next: Some(("pn".into(), Some(300))),
    };
    let get =
        GetRequest { key: "pk".into(), consistency: Consistency::Stale, range: None, at_revision: None };
    let open = |choice| KvRequest::OpenVersion {
        request: OpenRequest { get: get.clone(), download: 7, whole_bytes_max: 300 },
        choice,
    };
    let found = GetReply { value: "v".into(), revision: 70_001, value_bytes: 1, expires_at: None };
    let opened = OpenedVersion { opened: found.into(), facts: FACTS, is_current: false };
    let usage = KeptUsagePage {
        rows: vec![KeptUsage { name: "p/".into(), versions: 2, bytes: 300, markers: 1 }],
        next: Some(("pn".into(), "c".into())),
    };
    vec![
        request_of("versions", &KvRequest::Versions { request }),
        reply_of("versions", &KvResponse::Versions(Ok(page))),
        request_of("open version, latest", &open(VersionChoice::Latest)),
        request_of("open version, by id", &open(VersionChoice::Id(70_000))),
        request_of("open version, by time", &open(VersionChoice::At(400))),
        reply_of("open version", &KvResponse::OpenVersion(Ok(Some(opened)))),
        request_of("kept usage", &KvRequest::KeptUsage { request: list, cursor: "c".into() }),
        reply_of("kept usage", &KvResponse::KeptUsage(Ok(usage))),
        request_of("open version, versioning", &open(VersionChoice::Versioning)),
    ]
}

fn changes() -> Vec<Sample> {
    let edit = |edit| KeyChange::EditVersion { key: "k".into(), id: 300, edit };
    let stamp = |terms| KeyChange::Stamp { key: "k".into(), terms: Box::new(terms) };
    let changes = vec![
        edit(VersionEdit::Remove { bypasses_governance: true }),
        edit(VersionEdit::Retain { retention: LOCK.retention, bypasses_governance: false }),
        edit(VersionEdit::Hold(true)),
        edit(VersionEdit::Retag("t".into())),
        stamp(VersionTerms::Locked(LOCK)),
        stamp(VersionTerms::Restored { facts: FACTS, written_at: Some(300) }),
    ];
    let request = OnceRequest {
        id: WriteId { session: [1; 14], number: 2 },
        is_repeated: false,
        write: AtomicWrite { conditions: Vec::new(), changes },
        turn: None,
    };
    let expiry = OnceRequest {
        write: AtomicWrite { conditions: Vec::new(), changes: vec![edit(VersionEdit::Expire)] },
        ..request.clone()
    };
    let changes =
        vec![edit(VersionEdit::Discard), stamp(VersionTerms::Mended { id: 300 }), stamp(VersionTerms::Added)];
    let mending = OnceRequest { write: AtomicWrite { conditions: Vec::new(), changes }, ..request.clone() };
    let changes = vec![KeyChange::PutPartsOf { key: "k".into(), id: 300 }];
    let sharing = OnceRequest { write: AtomicWrite { conditions: Vec::new(), changes }, ..request.clone() };
    let lock =
        |period| BucketChange::ObjectLock(Some(DefaultRetention { mode: LockMode::Governance, period }));
    let locking = BucketEdit::from(vec![
        BucketChange::Versioning(true),
        lock(RetentionPeriod::Days(3)),
        lock(RetentionPeriod::Years(2)),
    ]);
    let settings = locking.clone().apply("b", &BucketSettings::default(), 80_000).unwrap().encode();
    let change = |edit: BucketEdit| KvRequest::ChangeBucket { name: "b".into(), change: edit.encode() };
    vec![
        request_of("write once, versions", &KvRequest::WriteOnce { request }),
        request_of("write once, expiry of a version", &KvRequest::WriteOnce { request: expiry }),
        request_of("write once, mending", &KvRequest::WriteOnce { request: mending }),
        request_of("write once, parts of a version", &KvRequest::WriteOnce { request: sharing }),
        request_of("change bucket, versioning and locks", &change(locking)),
        request_of("change bucket, delete", &change(BucketChange::Delete.into())),
        reply_of(
            "buckets, with versioning",
            &KvResponse::Buckets(Ok(vec![ListedBucket { name: "b".into(), settings, used_bytes: None }])),
        ),
    ]
}

pub fn of_admin() -> Vec<Sample> {
    let user = User { name: "ann".into(), role: UserRole::Write, prefixes: vec!["b/".into()] };
    let token = Token::new([7; 32]);
    let add = AdminRequest::AddBypassingUser {
        user: user.clone(),
        token: token.hash(),
        secret: Some(SecretKey::new(&token)),
    };
    vec![
        request_of("add a bypassing user", &add),
        reply_of("add a bypassing user", &AdminResponse::AddBypassingUser(Ok(()))),
        request_of("bypassing users", &AdminRequest::BypassingUsers {}),
        reply_of("bypassing users", &AdminResponse::BypassingUsers(Ok(vec!["ann".into()]))),
        request_of(
            "rotate a token",
            &AdminRequest::RotateUser { name: "ann".into(), token: SecretKey::new(&token) },
        ),
        reply_of(
            "rotate a token",
            &AdminResponse::RotateUser(Ok(Some(OwnUser { user, has_secret_key: true }))),
        ),
    ]
}
