//! Messages of the `Kv` service: each method and variant, with each option set and not set.

use bytes::Bytes;
use kv_api::watch::{
    Change, ChangeKind, ChangedValue, FeedChange, FeedPage, KeysPage, WatchPage, WatchRequest,
};
use kv_api::{KvError, kv::*, once::*, uploads::*};

use super::{Sample, errors, reply_of, request_of};

pub fn samples() -> Vec<Sample> {
    gets()
        .into_iter()
        .chain(writes())
        .chain(scans())
        .chain(writes_with_sessions())
        .chain(uploads())
        .chain(watching())
        .chain(super::ranges::of_kv())
        .chain(super::buckets::of_kv())
        .chain(super::versions::of_kv())
        .chain(super::rights::of_kv())
        .chain(super::buckets::sizes())
        .chain(super::feeds::of_kv())
        .chain(super::rights::of_public_access())
        .collect()
}

/// Returns a value that is part of the message, and one that is just long enough to be sent as an attachment
/// after the message.
fn values() -> [(&'static str, Bytes); 2] {
    [("short", Bytes::from_static(b"value")), ("long", Bytes::from(vec![b'v'; 4_096]))]
}

fn gets() -> Vec<Sample> {
    let request = |name, request| request_of(name, &KvRequest::Get { request });
    let reply = |name: &str, reply| reply_of(name, &KvResponse::Get(reply));
    let plain = GetRequest {
        key: "key".into(),
        consistency: Consistency::Linearizable,
        range: None,
        at_revision: None,
    };
    let part = ByteRange { offset: 300, length: 70_000 };
    let mut samples = vec![
        request("get", plain.clone()),
        request("get, stale", GetRequest { consistency: Consistency::Stale, ..plain.clone() }),
        request("get, a part", GetRequest { range: Some(part), ..plain.clone() }),
        request("get, as of a revision", GetRequest { at_revision: Some(70_000), ..plain }),
        reply("get, no such key", Ok(None)),
    ];
    for (length, value) in values() {
        let found = GetReply { value_bytes: value.len() as u64, value, revision: 70_000, expires_at: None };
        samples.push(reply(&format!("get, a {length} value"), Ok(Some(found.clone()))));
        let found = GetReply { expires_at: Some(2_000_000_000), ..found };
        samples.push(reply(&format!("get, a {length} value that expires"), Ok(Some(found))));
    }
    samples.extend(errors().into_iter().map(|(name, error)| reply(&format!("get, {name}"), Err(error))));
    samples
}

fn writes() -> Vec<Sample> {
    let request = |name: &str, checks, ops| {
        request_of(name, &KvRequest::Write { request: WriteRequest { checks, ops } })
    };
    let reply = |name, reply| reply_of(name, &KvResponse::Write(reply));
    let put = |value, ttl_ms| WriteOp::Put { key: "key".into(), value, ttl_ms };
    let delete = || WriteOp::Delete { key: "other".into() };
    let check = |expect| Check { key: "key".into(), expect };
    let checks = vec![check(Expect::Absent), check(Expect::Revision(70_000))];
    let mut samples = vec![
        request("write, delete", vec![], vec![delete()]),
        request("write, with checks", checks, vec![put("value".into(), None), delete()]),
        reply("write, done", Ok(WriteReply::Done { revision: 70_000 })),
        reply(
            "write, refused, the key is there",
            Ok(WriteReply::Refused { check: 1, current: Some(70_000) }),
        ),
        reply("write, refused, there is no such key", Ok(WriteReply::Refused { check: 0, current: None })),
        reply("write, error", Err(KvError::Invalid("why".into()))),
    ];
    for (length, value) in values() {
        samples.push(request(&format!("write, a {length} value"), vec![], vec![put(value.clone(), None)]));
        let name = format!("write, a {length} value that expires");
        samples.push(request(&name, vec![], vec![put(value, Some(60_000))]));
    }
    samples
}

fn scans() -> Vec<Sample> {
    let request = |name, request| request_of(name, &KvRequest::Scan { request });
    let reply = |name, reply| reply_of(name, &KvResponse::Scan(reply));
    let cursor = || Cursor { snapshot: 300, from: "next".into() };
    let all_fields_set = ScanRequest {
        from: "from".into(),
        to: Some("to".into()),
        limit: 300,
        keys_only: true,
        consistency: Consistency::Stale,
        cursor: Some(cursor()),
        at_revision: Some(70_000),
    };
    // An item without its value still has the length of the value: 5 in this sample.
    let item = |value: Option<Bytes>, expires_at| Item {
        key: "key".into(),
        revision: 70_000,
        value_bytes: value.as_ref().map_or(5, Bytes::len) as u64,
        value,
        expires_at,
    };
    let [(_, short), (_, long)] = values();
    let items = vec![item(None, None), item(Some(short), Some(2_000_000_000)), item(Some(long), None)];
    let preview = PreviewRequest { scan: all_fields_set.clone(), value_bytes_max: 300 };
    let get =
        GetRequest { key: "key".into(), consistency: Consistency::Stale, range: None, at_revision: None };
    let found = GetReply { value: "value".into(), revision: 70_000, value_bytes: 5, expires_at: None };
    let answers = vec![ShortRead::Found(found), ShortRead::Missing, ShortRead::NotRead];
    vec![
        request("scan, of all keys", ScanRequest::default()),
        request("scan, with everything set", all_fields_set),
        reply("scan, the last page", Ok(ScanPage::default())),
        reply("scan, a page", Ok(ScanPage { items, next: Some(cursor()) })),
        reply("scan, error", Err(KvError::SnapshotExpired)),
        request_of("preview", &KvRequest::Preview { request: preview.clone() }),
        reply_of(
            "preview",
            &KvResponse::Preview(Ok(ScanPage { items: vec![item(Some("val".into()), None)], next: None })),
        ),
        request_of("release", &KvRequest::Release { snapshot: 300 }),
        reply_of("release", &KvResponse::Release(Ok(()))),
        request_of("nodes", &KvRequest::Nodes {}),
        reply_of("nodes", &KvResponse::Nodes(Ok(vec!["a:1".into(), "b:2".into()]))),
        request_of("reverse", &KvRequest::Reverse { request: preview }),
        reply_of("reverse", &KvResponse::Reverse(Ok(ScanPage::default()))),
        request_of(
            "multi_get",
            &KvRequest::MultiGet { request: MultiGetRequest { gets: vec![get.clone(), get] } },
        ),
        reply_of("multi_get", &KvResponse::MultiGet(Ok(answers))),
    ]
}

fn writes_with_sessions() -> Vec<Sample> {
    let grant = SessionGrant { issued: 2_000_000_000, random: [7; 8] };
    let id = WriteId { session: grant.session(300), number: 70_000 };
    let range = |to| Condition::Range { from: "a".into(), to, newest: 70_000, keys: 300 };
    let conditions =
        vec![Condition::unchanged("key".into(), Some(70_000)), range(Some("b".into())), range(None)];
    let put = |value, ttl| KeyChange::Put { key: "key".into(), value, ttl };
    let [(_, short), (_, long)] = values();
    let changes = vec![
        put(short.clone(), PutTtl::Never),
        put(short, PutTtl::Ms(60_000)),
        put(long, PutTtl::Keep),
        KeyChange::Delete { key: "other".into() },
        KeyChange::Add { key: "count".into(), summand: -300 },
    ];
    let request = |name, is_repeated, write, turn| {
        request_of(name, &KvRequest::WriteOnce { request: OnceRequest { id, is_repeated, write, turn } })
    };
    let reply = |name, reply| reply_of(name, &KvResponse::WriteOnce(Ok(reply)));
    let only_conditions = AtomicWrite { conditions: conditions.clone(), changes: vec![] };
    vec![
        request("write once, nothing set", false, AtomicWrite::default(), None),
        request("write once, with everything set", true, AtomicWrite { conditions, changes }, Some(300)),
        reply("write once, done", OnceReply::Done { revision: 70_000, sums: vec![-300, 300] }),
        reply("write once, refused", OnceReply::Refused { op: 1, current: Some(70_000) }),
        reply("write once, dead", OnceReply::Dead(grant)),
        reply("write once, overtaken", OnceReply::Overtaken),
        reply("write once, off", OnceReply::Off("why".into())),
        request_of("find a write", &KvRequest::FindWrite { id }),
        reply_of("find a write", &KvResponse::FindWrite(Ok(None))),
        reply_of("find a write, found", &KvResponse::FindWrite(Ok(Some(OnceReply::Overtaken)))),
        request_of("verify", &KvRequest::Verify { write: only_conditions }),
        reply_of("verify", &KvResponse::Verify(Ok(WriteReply::Done { revision: 70_000 }))),
        request_of("get_many", &KvRequest::GetMany { request: MultiGetRequest::default() }),
        reply_of("get_many", &KvResponse::GetMany(Ok(vec![ShortRead::Missing, ShortRead::NotRead]))),
    ]
}

fn uploads() -> Vec<Sample> {
    let name = UploadName { key: "key".into(), number: 70_000 };
    let (ticket, [_, (_, value)]) = (UploadTicket { name: name.clone(), token: 300 }, values());
    let changes = vec![
        KeyChange::BeginUpload { name: name.clone() },
        KeyChange::PutPart { ticket: ticket.clone(), number: 300, value },
        KeyChange::Join { ticket, parts: 301, ttl: PutTtl::Ms(60_000) },
        KeyChange::Touch { key: "key".into(), ttl: PutTtl::Never },
    ];
    let id = WriteId { session: SessionGrant { issued: 1, random: [7; 8] }.session(1), number: 1 };
    let request = OnceRequest {
        id,
        is_repeated: false,
        write: AtomicWrite { conditions: vec![], changes },
        turn: None,
    };
    let list = UploadsRequest { from: "a".into(), to: Some("z".into()), after: Some(name.clone()) };
    let all = UploadsRequest { from: "".into(), to: None, after: None };
    let upload = UnfinishedUpload {
        name: name.clone(),
        user: "ann".into(),
        parts: 2,
        bytes: 300,
        revision: 70_000,
        idle_seconds: 9,
    };
    vec![
        request_of("write once, with parts", &KvRequest::WriteOnce { request }),
        request_of("uploads", &KvRequest::Uploads { request: list }),
        request_of("uploads, nothing set", &KvRequest::Uploads { request: all }),
        reply_of("uploads", &KvResponse::Uploads(Ok(UploadsReply::Listed(vec![upload])))),
        reply_of("uploads, off", &KvResponse::Uploads(Ok(UploadsReply::Off("why".into())))),
        request_of("parts", &KvRequest::Parts { name: name.clone(), first: 300 }),
        reply_of(
            "parts",
            &KvResponse::Parts(Ok(vec![PartSummary { number: 300, bytes: 70_000, hash: u128::MAX }])),
        ),
        request_of("end an upload", &KvRequest::EndUpload { name }),
        reply_of("end an upload", &KvResponse::EndUpload(Ok(()))),
    ]
}

/// Messages of watchers.
fn watching() -> Vec<Sample> {
    let request = WatchRequest {
        from: "a".into(),
        to: Some("z".into()),
        after: Some(70_000),
        wait_ms: 300,
        value_bytes_max: Some(301),
        consistency: Consistency::Stale,
    };
    let put = ChangedValue {
        value_bytes: 5,
        expires_at: Some(300),
        log_expiry: Some(301),
        value: Some("value".into()),
    };
    let changes = vec![
        Change { key: "b".into(), revision: 70_001, put: Some(put) },
        Change { key: "c".into(), revision: 70_002, put: None },
    ];
    let keys = KeysPage { puts: changes[..1].to_vec(), next: Some("d".into()), revision: 70_003 };
    let page = WatchPage { changes, through: 70_003, newest: 70_004, log_time: 200, log_clock: 201 };
    let page_with = |value| {
        let put = ChangedValue { value_bytes: 4096, expires_at: None, log_expiry: None, value };
        let changes = vec![Change { key: "b".into(), revision: 70_001, put: Some(put) }];
        WatchPage { changes, ..WatchPage::default() }
    };
    let detailed = |kind| {
        let mut change = FeedChange::from(Change { key: "c".into(), revision: 7, put: None });
        change.kind = kind;
        change.version_id = Some(5);
        change.is_old_version = true;
        change.changed_at = 301;
        change.log_time = 300;
        change
    };
    let kinds = [
        ChangeKind::Put,
        ChangeKind::Delete,
        ChangeKind::DeleteMarker,
        ChangeKind::VersionRemoved,
        ChangeKind::Amendment,
    ];
    let feed_page =
        FeedPage { changes: kinds.map(detailed).into(), through_time: Some(9), ..page.clone().into() };
    vec![
        request_of("changes", &KvRequest::Changes { request: WatchRequest::default() }),
        reply_of("changes", &KvResponse::Changes(Ok(feed_page))),
        request_of("watch", &KvRequest::Watch { request: request.clone() }),
        reply_of("watch", &KvResponse::Watch(Ok(page))),
        request_of("watched keys", &KvRequest::WatchedKeys { request }),
        reply_of("watched keys", &KvResponse::WatchedKeys(Ok(keys))),
        request_of("watch, nothing set", &KvRequest::Watch { request: WatchRequest::default() }),
        reply_of("watch, without a value", &KvResponse::Watch(Ok(page_with(None)))),
        reply_of(
            "watch, with a long value",
            &KvResponse::Watch(Ok(page_with(Some(vec![b'v'; 4096].into())))),
        ),
        reply_of("watched keys, last page", &KvResponse::WatchedKeys(Ok(KeysPage::default()))),
    ]
    .into_iter()
    .chain(downloads())
    .collect()
}

fn downloads() -> Vec<Sample> {
    let (key, download, range) = (bytes::Bytes::from("a"), 0x0102, ByteRange { offset: 3, length: 4 });
    let get = GetRequest {
        key: key.clone(),
        consistency: Consistency::Linearizable,
        range: Some(range),
        at_revision: None,
    };
    let found = |value: &'static str| GetReply {
        value: value.into(),
        revision: 70_001,
        value_bytes: 9,
        expires_at: None,
    };
    let request = kv_api::downloads::OpenRequest { get, download, whole_bytes_max: 2 };
    let opened =
        kv_api::downloads::OpenReply { found: found(""), written_at: Some(300), attributes: "at".into() };
    vec![
        request_of("open", &KvRequest::Open { request: request.clone() }),
        reply_of("open", &KvResponse::Open(Ok(Some(found(""))))),
        request_of("read", &KvRequest::Read { request }),
        reply_of("read", &KvResponse::Read(Ok(Some(opened)))),
        request_of("piece", &KvRequest::Piece { key: key.clone(), download, range }),
        reply_of("piece", &KvResponse::Piece(Ok(Some(found("defg"))))),
        reply_of("piece, not kept", &KvResponse::Piece(Ok(None))),
        request_of("close", &KvRequest::Close { key, download }),
        reply_of("close", &KvResponse::Close(Ok(()))),
    ]
    .into_iter()
    .chain(of_s3())
    .collect()
}

/// Attributes, lists with folders, and multipart uploads.
fn of_s3() -> Vec<Sample> {
    use kv_api::listing::{ListRequest, ListedKey, ListedPage};
    use kv_api::multipart::{OpenMultipart, PartAttempts, PartReceipt, PieceRun, ReceiptsPage};
    use kv_api::once::{AtomicWrite, KeyChange};
    use kv_api::uploads::{UnfinishedUpload, UploadName, UploadTicket, UploadsRequest};

    let (name, attributes) = (UploadName { key: "key".into(), number: 300 }, Bytes::from("at"));
    let (ticket, pieces) =
        (UploadTicket { name: name.clone(), token: 7 }, PieceRun { first: 1 << 18, count: 2 });
    let changes = vec![
        KeyChange::ClaimPiece { ticket: ticket.clone(), number: 301 },
        KeyChange::JoinPieces { ticket, runs: vec![pieces] },
        KeyChange::Describe { key: "key".into(), attributes: attributes.clone() },
    ];
    let (prefix, from, delimiter) = ("a/".into(), "a/b".into(), "/".into());
    let request = ListRequest { prefix, from, delimiter, limit: 5, consistency: Consistency::Stale };
    let entry = ListedKey {
        key: "a/c".into(),
        is_folder: false,
        revision: 70_001,
        value_bytes: 9,
        expires_at: Some(400),
        written_at: Some(300),
        attributes: attributes.clone(),
    };
    let receipt = Some(PartReceipt { pieces, bytes: 9, written_at: 300, attributes: attributes.clone() });
    let parts = vec![PartAttempts { part: 1, claimed: 2, receipt }];
    let upload = UnfinishedUpload {
        name: name.clone(),
        user: "u".into(),
        parts: 2,
        bytes: 9,
        revision: 8,
        idle_seconds: 3,
    };
    vec![
        request_of(
            "changes of S3",
            &KvRequest::Verify { write: AtomicWrite { conditions: vec![], changes } },
        ),
        request_of("list", &KvRequest::List { request }),
        reply_of(
            "list",
            &KvResponse::List(Ok(ListedPage { entries: vec![entry], next: Some("a/d".into()) })),
        ),
        request_of("receipts", &KvRequest::Receipts { name, first: 1, last: 300 }),
        reply_of(
            "receipts",
            &KvResponse::Receipts(Ok(Some(ReceiptsPage { token: 7, attributes, parts, next: Some(2) }))),
        ),
        request_of("multiparts", &KvRequest::Multiparts { request: UploadsRequest::default() }),
        reply_of(
            "multiparts",
            &KvResponse::Multiparts(Ok(vec![OpenMultipart { upload, token: 7, begun_at: 300 }])),
        ),
    ]
}
