//! Makes the requests of both services, and learns further arguments from their answers.

use std::fmt::Debug;

use bytes::Bytes;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::attributes::Attributes;
use kv_api::backups::{BackupEvent, BackupOutcome, CreatedBackup};
use kv_api::buckets::{BucketChange, BucketEdit, LabelEdit, LifecycleRule, ObjectOwnership};
use kv_api::disks::DiskChange;
use kv_api::downloads::{OpenRequest, PIECE_BYTES_MAX};
use kv_api::feeds::{FeedProgress, FeedQuery, FeedState, NotificationRule, WebhookRules};
use kv_api::kv::{
    ByteRange, Check, Consistency, Cursor, Expect, GetRequest, KvRequest, KvResponse, MultiGetRequest,
    ScanRequest, WriteOp, WriteRequest,
};
use kv_api::listing::ListRequest;
use kv_api::members::MemberChange;
use kv_api::multipart::{PieceRun, is_multipart};
use kv_api::once::{AtomicWrite, Condition, KeyChange, OnceReply, OnceRequest, PutTtl};
use kv_api::ranges::{KeySpan, MapStamp, RangeCommand, UnitRule};
use kv_api::uploads::UploadsRequest;
use kv_api::users::{SecretKey, Token, User, UserChange, UserRole};
use kv_api::watch::{WAIT_MS_MAX, WatchRequest};
use tarpc::RequestName;

use super::arguments::ArgumentPools;
use super::tally::kind_of;

/// Number of the learner, the only other member that runs. No call changes its role.
pub const LEARNER: u64 = 2;

/// Prefix of the first rule of ranges. It has a few of the keys.
pub const RULE: &str = "k1";

/// Number of the first piece of the first part of a multipart upload.
const FIRST_PIECE: u32 = 1 << 18;

/// Returns the token that added users get.
pub fn token() -> Token {
    Token::new([7; 32])
}

/// Request of a service.
pub trait AnyCall: RequestName + Debug + Send + Sized + 'static {
    type Response: Debug + Send + 'static;

    /// Returns a request. `may_wait`: its caller gives up soon.
    fn generate(pools: &mut ArgumentPools, may_wait: bool) -> Self;

    /// Returns the kinds for which the call counts.
    fn kinds(&self) -> Vec<String>;

    /// Returns the changes of a write with a session.
    fn changes(&self) -> Vec<KeyChange> {
        Vec::new()
    }

    /// Adds to the pools. Returns false if the response reports damage.
    fn learn(pools: &mut ArgumentPools, changes: &[KeyChange], response: &Self::Response) -> bool;
}

impl AnyCall for KvRequest {
    type Response = KvResponse;

    fn generate(p: &mut ArgumentPools, may_wait: bool) -> Self {
        let upload = |p: &mut ArgumentPools| {
            let key = p.key();
            p.upload_of(key)
        };
        match p.below(68) {
            0..4 => Self::Get { request: get(p) },
            4 => Self::MultiGet { request: MultiGetRequest { gets: p.list(get) } },
            5 => Self::GetMany { request: MultiGetRequest { gets: p.list(get) } },
            6..9 => Self::Scan { request: scan(p) },
            9 => Self::Release { snapshot: p.mostly(p.cursor.snapshot) },
            10 => Self::Nodes {},
            11 => Self::FindWrite { id: p.write_id() },
            12 => {
                let changes = p.rarely(20, |p| p.list(|p| change(p, None))).unwrap_or_default();
                Self::Verify { write: AtomicWrite { conditions: p.list(condition), changes } }
            }
            13 => {
                let (from, to) = p.range();
                Self::Uploads { request: UploadsRequest { from, to, after: p.rarely(3, upload) } }
            }
            14 => Self::Parts { name: upload(p), first: p.small(3) },
            15 => Self::EndUpload { name: upload(p) },
            16 => Self::Watch { request: watch(p, may_wait) },
            17 => Self::WatchedKeys { request: watch(p, may_wait) },
            18..21 => {
                let checks = p.rarely(3, |p| p.list(|p| check(p, None))).unwrap_or_default();
                Self::Write { request: WriteRequest { checks, ops: p.list(write_op) } }
            }
            22 => {
                let GetRequest { key, range, .. } = get(p);
                let range = range.unwrap_or(ByteRange { offset: 0, length: PIECE_BYTES_MAX.into() });
                Self::Piece { key, download: p.small(2).into(), range }
            }
            23 => Self::Close { key: p.key(), download: p.small(4).into() },
            21 | 24 => {
                let (get, download) = (get(p), p.small(2).into());
                Self::Read { request: OpenRequest { get, download, whole_bytes_max: p.small(3) } }
            }
            25 => {
                let (prefix, from) = (p.range().0, p.range().0);
                let delimiter =
                    if p.one_in(3) { p.key() } else { Bytes::from_static(p.pick(&[b"/", b"\xff", b"k"])) };
                Self::List {
                    request: ListRequest {
                        prefix,
                        from,
                        delimiter,
                        limit: p.small(12),
                        consistency: consistency(p),
                    },
                }
            }
            26 => Self::Receipts { name: upload(p), first: p.small(3) as u16, last: p.small(5) as u16 },
            27 => {
                let (from, to) = p.range();
                Self::Multiparts { request: UploadsRequest { from, to, after: p.rarely(3, upload) } }
            }
            28 => Self::Map { known: MapStamp::default() },
            29 => Self::Locate { span: span(p), after: p.revision() },
            30 | 31 => Self::WriteOnce { request: OnceRequest { is_independent: true, ..once(p) } },
            32 => Self::Buckets { name: p.rarely(2, |p| p.pick(&["k", "v"]).into()) },
            33 => {
                let changes = [
                    BucketChange::Lifecycle(vec![LifecycleRule::expiring("", p.small(3))]),
                    BucketChange::Quota(Some(u64::MAX)),
                    BucketChange::Ownership(Some(ObjectOwnership::ObjectWriter)),
                    BucketChange::Reset,
                ];
                let change = p.pick(&changes.each_ref()).clone();
                let edit = BucketEdit::from(vec![change; p.pick(&[0, 1, 1, 1, 1, 17])]);
                Self::ChangeBucket { name: "k".into(), edit }
            }
            34 => Self::PrepareBuckets {},
            35 => {
                let tags = LabelEdit::Tags([("k".into(), p.small(3).to_string())].into());
                let valid = p.pick(&[&tags, &tags, &LabelEdit::PublicRead, &LabelEdit::Private]).encode();
                Self::Retag { key: p.key(), edit: p.rarely(4, ArgumentPools::value).unwrap_or(valid) }
            }
            36 => Self::OwnUser {},
            37..45 => super::versions::request(p),
            63..68 => feed_request(p),
            _ => Self::WriteOnce { request: once(p) },
        }
    }

    fn kinds(&self) -> Vec<String> {
        let mut kinds = vec![kind_of(self)];
        if let Self::WriteOnce { request: OnceRequest { write, .. } } = self {
            kinds.extend(write.conditions.iter().map(kind_of).chain(write.changes.iter().map(kind_of)));
            kinds.sort();
            kinds.dedup();
        }
        kinds
    }

    fn changes(&self) -> Vec<KeyChange> {
        if let Self::WriteOnce { request } = self { request.write.changes.clone() } else { Vec::new() }
    }

    fn learn(p: &mut ArgumentPools, changes: &[KeyChange], response: &KvResponse) -> bool {
        match response {
            KvResponse::WriteOnce(Ok(OnceReply::Done { revision, .. })) => {
                p.newest = p.newest.max(*revision);
                let numbered = changes.iter().filter(|change| !change.is_annotation());
                for (revision, change) in (*revision..).zip(numbered) {
                    let key = change.key().clone();
                    match change {
                        KeyChange::BeginUpload { .. } => _ = p.uploads.insert(key, (revision, 0)),
                        KeyChange::PutPart { number, .. } | KeyChange::ClaimPiece { number, .. } => {
                            p.uploads.entry(key).and_modify(|(_, parts)| {
                                *parts += u64::from(*parts == u64::from(number % FIRST_PIECE))
                            });
                        }
                        KeyChange::Join { .. } | KeyChange::JoinPieces { .. } => {
                            p.uploads.remove(&key);
                            p.revisions.insert(key.clone(), revision);
                            p.joined = key;
                        }
                        KeyChange::EditVersion { .. } => {}
                        _ => _ = p.revisions.insert(key, revision),
                    }
                }
            }
            // The upload may have ended.
            KvResponse::WriteOnce(Ok(OnceReply::Refused { op: 1, .. })) if changes.len() == 1 => {
                p.uploads.remove(changes[0].key());
            }
            KvResponse::Feeds(Ok(feeds)) => {
                p.revisions.extend(feeds.iter().map(|feed| (feed.name.clone().into(), feed.revision)));
            }
            KvResponse::WriteOnce(Ok(OnceReply::Dead(grant))) => p.grant = *grant,
            KvResponse::Scan(Ok(page)) => {
                page.next.iter().for_each(|cursor| p.cursor = cursor.clone());
            }
            _ => {}
        }
        true
    }
}

/// The node has no webhooks, so it calls no address.
pub fn feed_request(p: &mut ArgumentPools) -> KvRequest {
    let text = |p: &mut ArgumentPools, usual: &str| {
        p.rarely(10, |p| String::from_utf8_lossy(&p.key()).into()).unwrap_or_else(|| usual.to_owned())
    };
    let name = text(p, "feed");
    let position = format!("{}{}", p.revision(), text(p, ""));
    match p.below(12) {
        0..4 => {
            let query = p.pick(&[
                FeedQuery::All,
                FeedQuery::Renewing,
                FeedQuery::Named(name),
                FeedQuery::OfBucket("k".into()),
            ]);
            KvRequest::Feeds { query }
        }
        4..6 => {
            KvRequest::AddFeed { name, prefix: p.range().0, user: p.rarely(8, |p| text(p, "app")), position }
        }
        6 => KvRequest::RemoveFeed { name: if p.one_in(4) { name } else { "s3:k:hook".into() } },
        7 => {
            let webhook = |p: &mut ArgumentPools| WebhookRules {
                webhook: text(p, "hook"),
                rules: p.list(|p| NotificationRule { suffix: text(p, ""), ..NotificationRule::default() }),
            };
            KvRequest::SetNotifications { bucket: text(p, "k"), webhooks: p.list(webhook), position }
        }
        _ => {
            let state = [FeedState::Running, FeedState::Failing(text(p, "why")), FeedState::Gap];
            let age = std::time::Duration::from_secs(p.mostly(1));
            let progress = FeedProgress { position, age, state: p.pick(&state), is_idle: p.one_in(4) };
            let revision = p.revisions.get(name.as_bytes()).copied().unwrap_or_default();
            KvRequest::AdvanceFeed { name, revision, consumer: [u8::from(p.one_in(8)); 16], progress }
        }
    }
}

fn consistency(p: &mut ArgumentPools) -> Consistency {
    p.pick(&[Consistency::Linearizable, Consistency::Stale])
}

pub fn get(p: &mut ArgumentPools) -> GetRequest {
    let bytes = |p: &mut ArgumentPools| {
        let usual = p.pick(&[0, 1, 2, 30, 1_000, 256 << 10, u64::MAX]);
        p.mostly(usual)
    };
    let range = p.rarely(2, |p| ByteRange { offset: bytes(p), length: bytes(p) });
    GetRequest {
        key: p.key(),
        consistency: consistency(p),
        range,
        at_revision: p.rarely(4, ArgumentPools::revision),
    }
}

fn scan(p: &mut ArgumentPools) -> ScanRequest {
    let (from, to) = p.range();
    let cursor = p.rarely(3, |p| Cursor {
        snapshot: p.mostly(p.cursor.snapshot),
        from: if p.one_in(3) { p.key() } else { p.cursor.from.clone() },
    });
    let at_revision = p.rarely(4, ArgumentPools::revision);
    ScanRequest {
        from,
        to,
        limit: p.small(12),
        keys_only: p.one_in(3),
        value_bytes_max: p.rarely(2, |p| p.small(40).into()),
        is_reverse: p.one_in(3),
        consistency: consistency(p),
        cursor,
        at_revision,
    }
}

fn watch(p: &mut ArgumentPools, may_wait: bool) -> WatchRequest {
    let (from, to) = p.range();
    let wait_ms =
        if may_wait { WAIT_MS_MAX } else { p.pick(&[0, 0, 0, 1, 1, 20, WAIT_MS_MAX + 1, u32::MAX]) };
    let (after, value_bytes_max) = (p.rarely(2, ArgumentPools::revision), p.rarely(2, |p| p.small(100)));
    WatchRequest {
        from,
        to,
        after,
        wait_ms,
        value_bytes_max,
        consistency: consistency(p),
        has_old_versions: p.one_in(2),
        changes_max: p.pick(&[0, 0, 1, u32::MAX]),
    }
}

fn check(p: &mut ArgumentPools, key: Option<Bytes>) -> Check {
    let key = key.unwrap_or_else(|| p.key());
    let expect = match p.revisions.get(&key).copied().filter(|_| !p.one_in(4)) {
        Some(revision) => Expect::Revision(p.mostly(revision)),
        None => Expect::Absent,
    };
    Check { key, expect }
}

fn condition(p: &mut ArgumentPools) -> Condition {
    if p.one_in(2) {
        return Condition::Key(check(p, None));
    }
    // A random range almost never has the random number of keys, and this one has none.
    if p.one_in(2) {
        let KeySpan { from, to } = KeySpan::of_key(&[&p.key()[..], b"/unused"].concat());
        return Condition::Range { from, to, newest: 0, keys: 0 };
    }
    let ((from, to), keys) = (p.range(), p.pick(&[0, 0, 0, 1, 1, 2, 1_000, 1_001]));
    Condition::Range { from, to, newest: p.revision(), keys }
}

fn write_op(p: &mut ArgumentPools) -> WriteOp {
    match p.one_in(4) {
        true => WriteOp::Delete { key: p.key() },
        false => WriteOp::Put { key: p.key(), value: p.value(), ttl_ms: p.rarely(4, ArgumentPools::ttl_ms) },
    }
}

/// Returns a change, mostly of this key.
pub fn change(p: &mut ArgumentPools, key: Option<&Bytes>) -> KeyChange {
    let key = key.filter(|_| !p.one_in(4)).cloned().unwrap_or_else(|| p.key());
    let ttl = match p.below(10) {
        0 => PutTtl::Keep,
        1..4 => PutTtl::Ms(p.ttl_ms()),
        _ => PutTtl::Never,
    };
    let joined = if p.one_in(3) { key.clone() } else { p.joined.clone() };
    match p.below(20) {
        0..2 => KeyChange::Put { key, value: p.value(), ttl },
        2 => KeyChange::Delete { key },
        3 | 4 => KeyChange::Add { key, summand: p.mostly(1).cast_signed() },
        5 | 6 => KeyChange::Add { key: joined, summand: p.mostly(1).cast_signed() },
        7 | 8 => KeyChange::Touch { key: joined, ttl },
        9 => KeyChange::PutPartsOf {
            id: p.mostly(p.revisions.get(&joined).copied().unwrap_or(0)),
            key: joined,
        },
        _ => upload_step(p, key, ttl),
    }
}

/// Returns a step of an upload, mostly one that can be the next.
fn upload_step(p: &mut ArgumentPools, key: Bytes, ttl: PutTtl) -> KeyChange {
    let known = p.uploads.get(&key).map(|(_, parts)| *parts);
    let has_pieces = is_multipart(p.upload_of(key.clone()).number);
    match p.rarely(10, |p| p.pick(&[None, Some(0), Some(1), Some(2)])).unwrap_or(known) {
        None => KeyChange::BeginUpload { name: p.upload_of(key) },
        Some(parts) if has_pieces => {
            let (ticket, number) = (p.ticket_of(key), p.mostly(u64::from(FIRST_PIECE) + parts) as u32);
            let run = |p: &mut ArgumentPools| PieceRun {
                first: p.mostly(FIRST_PIECE.into()) as u32,
                count: p.mostly(parts) as u16,
            };
            match p.below(if parts == 0 { 2 } else { 4 }) {
                0 => KeyChange::ClaimPiece { ticket, number },
                1 => KeyChange::PutPart { ticket, number, value: p.value() },
                _ => KeyChange::JoinPieces {
                    ticket,
                    runs: if p.one_in(8) { p.list(run) } else { vec![run(p)] },
                },
            }
        }
        Some(parts) if parts == 0 || p.one_in(2) => {
            KeyChange::PutPart { ticket: p.ticket_of(key), number: p.mostly(parts) as u32, value: p.value() }
        }
        Some(parts) => KeyChange::Join { ticket: p.ticket_of(key), parts: p.mostly(parts) as u32, ttl },
    }
}

/// Returns a write with one change, mostly of a key whose upload has begun.
pub fn single_change(p: &mut ArgumentPools) -> KvRequest {
    let uploading: Vec<_> = p.uploads.keys().cloned().collect();
    let key = (!uploading.is_empty()).then(|| p.pick(&uploading));
    let write = AtomicWrite { conditions: Vec::new(), changes: vec![change(p, key.as_ref())] };
    KvRequest::WriteOnce {
        request: OnceRequest {
            id: p.write_id(),
            is_repeated: false,
            write,
            turn: None,
            is_independent: false,
        },
    }
}

fn once(p: &mut ArgumentPools) -> OnceRequest {
    let key = p.key();
    let mut changes =
        if p.one_in(2) { vec![change(p, Some(&key))] } else { p.list(|p| change(p, Some(&key))) };
    if changes.len() < 100 && p.one_in(4) {
        let at = p.below(changes.len() as u32 + 1) as usize;
        let key = at.checked_sub(1).map_or(key, |before| changes[before].key().clone());
        let valid = Attributes::new().with_metadata("a", "x".repeat(p.pick(&[0, 1, 8_184, 8_185]))).encode();
        changes.insert(
            at,
            KeyChange::Describe { key, attributes: p.rarely(8, ArgumentPools::value).unwrap_or(valid) },
        );
    }
    if let Some(key) =
        changes.last().map(|last| last.key().clone()).filter(|_| changes.len() < 100 && p.one_in(8))
    {
        changes.push(KeyChange::Origin { key, origin: kv_api::watch::PutOrigin::Form });
    }
    let mut conditions = p.rarely(6, |p| p.list(condition)).unwrap_or_default();
    if let Some(keeping) = changes.iter().find(|change| change.ttl() == Some(PutTtl::Keep))
        && conditions.len() < 100
        && !p.one_in(10)
    {
        conditions.push(Condition::Key(check(p, Some(keeping.key().clone()))));
    }
    let (write, turn) = (AtomicWrite { conditions, changes }, p.rarely(100, |p| p.small(2).into()));
    OnceRequest { id: p.write_id(), is_repeated: p.one_in(10), write, turn, is_independent: false }
}

impl AnyCall for AdminRequest {
    type Response = AdminResponse;

    fn generate(p: &mut ArgumentPools, _: bool) -> Self {
        let backup = p.mostly(p.backup);
        let file = |p: &mut ArgumentPools| match p.one_in(6) {
            true => p.pick(&["", "none", "nul\0"]).into(),
            false => p.pick(&p.backup_files.clone()),
        };
        let name =
            |p: &mut ArgumentPools| p.pick(&["app", "app", "other", "", "a/b", &"n".repeat(65)]).into();
        match p.below(70) {
            0 => Self::ClusterStatus {},
            1 => Self::Segments {},
            2 | 34 => Self::Verify { with_cold: p.one_in(2) },
            3 => Self::TransferLeader { to: p.pick(&[1, 1, 0, LEARNER, 3, u64::MAX]) },
            4 => Self::Flush {},
            5 => Self::GcStatus { any_garbage: p.one_in(2) },
            6 => Self::GcRun {},
            7 => Self::GcPause { paused: p.one_in(3) },
            8 => Self::Stats {},
            9 => {
                let (from, to) = p.range();
                Self::Compact { from, to }
            }
            10 | 14 => Self::Checkpoint { dir: p.directory(), copy: p.one_in(2) },
            11 => Self::VerifyTables {},
            12 => Self::ClusterHealth {},
            13 | 35 => {
                let change = MemberChange::Replace { old: member(p), new: member(p), addr: p.address() };
                Self::ChangeMembers { change, dry_run: false }
            }
            15 => Self::TrustClock {},
            16 => Self::Members {},
            17 => {
                let role = p.pick(&[UserRole::Read, UserRole::Write, UserRole::Admin]);
                let prefixes = p.rarely(2, |p| p.list(ArgumentPools::key)).unwrap_or_default();
                Self::AddUser {
                    user: (&User { name: name(p), role, prefixes }).into(),
                    token: token().hash(),
                    secret: None,
                    bypass_governance: false,
                    objects_only: false,
                }
            }
            37 | 38 => {
                let (role, prefixes) = (p.pick(&[UserRole::Write, UserRole::Admin]), vec![p.key()]);
                // A name succeeds only once, and that call may get no answer.
                let user = User {
                    name: p.pick(&["s3", "s3b", "s3c", "s3d", "anonymous", "a/b"]).into(),
                    role,
                    prefixes,
                };
                let token = Token::new([8; 32]);
                Self::AddUser {
                    user: (&user).into(),
                    token: token.hash(),
                    secret: Some(SecretKey::new(&token)),
                    bypass_governance: false,
                    objects_only: false,
                }
            }
            18 | 57 | 62 => Self::Users {},
            19 => Self::RemoveUser { name: name(p) },
            20 => Self::BeginBackup { accepts_group: p.one_in(2) },
            21 => Self::BackupFiles { backup, after: file(p) },
            22 | 36 => {
                Self::ReadBackup { backup, file: file(p), offset: p.small(8).into(), length: p.small(20) }
            }
            23 if p.one_in(2) => Self::ReleaseBackup { backup, before: file(p) },
            23 => Self::EndBackup { backup: if p.one_in(2) { backup } else { p.extreme() } },
            24 => Self::Notices {},
            47..50 => {
                let created =
                    CreatedBackup { name: name(p), revision: p.extreme(), outcome: BackupOutcome::Verified };
                let expected = BackupEvent::Expected { every_seconds: p.small(5) };
                let event = p.pick(&[expected, BackupEvent::Created(created), BackupEvent::Forgotten]);
                Self::RecordBackup { target: name(p), event }
            }
            25 => Self::KeptData {},
            26 => Self::Scrub { run: p.one_in(2) },
            27 => Self::CompareContents {},
            28 => Self::RebuildNode { id: p.pick(&[LEARNER, LEARNER, 0, 1, 3, u64::MAX]) },
            29 => Self::Overview { recount: p.one_in(2) },
            46 => {
                let (from, to) = p.range();
                Self::PrefixUsage {
                    prefix: p.range().0,
                    keys: Some(KeySpan { from, to }.into()),
                    limit: p.small(5),
                }
            }
            30 => Self::PrefixUsage { prefix: p.range().0, keys: None, limit: p.small(5) },
            31 => Self::KeyHistory { key: p.key(), limit: p.small(5) },
            32 => Self::ColdStatus { with_files: p.one_in(2) },
            33 => Self::Recall { files: (!p.one_in(4)).then(|| p.list(|p| p.small(40).into())) },
            55 | 56 => {
                let user = User {
                    name: p.pick(&["bypass", "bypass", "anonymous"]).into(),
                    role: UserRole::Write,
                    prefixes: Vec::new(),
                };
                let token = Token::new([9; 32]);
                Self::AddUser {
                    user: (&user).into(),
                    token: token.hash(),
                    secret: p.rarely(2, |_| SecretKey::new(&token)),
                    bypass_governance: true,
                    objects_only: p.one_in(8),
                }
            }
            58 => Self::RotateUser {
                name: p.pick(&["bypass", "", "none"]).into(),
                token: SecretKey::new(&Token::new([9; 32])),
            },
            59 => Self::DamagedKeys {},
            60 => Self::CollectSegment { segment: p.small(5).into() },
            61 => {
                let role = p.pick(&[UserRole::Write, UserRole::Write, UserRole::Admin]);
                let user =
                    User { name: p.pick(&["limited", "limited2", ""]).into(), role, prefixes: Vec::new() };
                let token = Token::new([10; 32]);
                Self::AddUser {
                    user: (&user).into(),
                    token: token.hash(),
                    secret: p.rarely(2, |_| SecretKey::new(&token)),
                    bypass_governance: false,
                    objects_only: true,
                }
            }
            63 => {
                let change = UserChange {
                    role: p.rarely(2, |p| p.pick(&[UserRole::Read, UserRole::Write, UserRole::Admin])),
                    replaces_prefixes: p.one_in(2),
                    prefixes: p.list(ArgumentPools::key),
                    bypasses_governance: p.rarely(3, |p| p.one_in(2)),
                    is_objects_only: p.rarely(3, |p| p.one_in(2)),
                    grants: p
                        .rarely(3, |p| {
                            kv_client::Grant::for_each(UserRole::Read, &p.list(ArgumentPools::key))
                        })
                        .unwrap_or_default(),
                    replaces_expiry: p.one_in(3),
                    expires_at: p.rarely(2, |p| p.pick(&[0, u64::MAX])),
                };
                Self::ChangeUser { name: p.pick(&["app", "limited", "bypass", ""]).into(), change }
            }
            64 => Self::Disks {},
            65 => Self::DiskHolds {},
            66 => Self::ChangeDisks { change: DiskChange::Add { path: name(p) } },
            67 => Self::Access {},
            68 => Self::SetAnonymous {
                role: p.pick(&[None, Some(UserRole::Read), Some(UserRole::Write), Some(UserRole::Admin)]),
            },
            69 => Self::ConfirmAccess {},
            39 => Self::StoreStatus {},
            // Only one in forty random commands would succeed.
            40 if p.has_ranges && p.one_in(2) => {
                let command =
                    RangeCommand::Attach { addresses: [].into(), lost: [].into(), accepts_loss: false };
                Self::ChangeRanges { command }
            }
            40..46 if p.has_ranges => Self::ChangeRanges { command: range_command(p) },
            _ => Self::ChangeMembers { change: member_change(p), dry_run: p.one_in(3) },
        }
    }

    fn kinds(&self) -> Vec<String> {
        let change = if let Self::ChangeMembers { change, .. } = self { Some(kind_of(change)) } else { None };
        change.into_iter().chain([kind_of(self)]).collect()
    }

    fn learn(p: &mut ArgumentPools, _: &[KeyChange], response: &AdminResponse) -> bool {
        match response {
            AdminResponse::BeginBackup(Ok(pinned)) => p.backup = pinned.backup,
            AdminResponse::BackupFiles(Ok(files)) if !files.is_empty() => {
                p.backup_files = files.iter().map(|file| file.name.clone()).collect();
            }
            AdminResponse::Verify(Ok(report)) => {
                return report.damages.is_empty();
            }
            AdminResponse::VerifyTables(Ok(report)) => return report.damages.is_empty(),
            AdminResponse::Scrub(Ok(report)) => return report.damaged == 0,
            AdminResponse::CompareContents(Ok(report)) => return report.differing.is_empty(),
            _ => {}
        }
        true
    }
}

fn span(p: &mut ArgumentPools) -> KeySpan {
    let (from, to) = p.range();
    KeySpan { from, to }
}

/// Returns a command for a store whose only group is the first one.
fn range_command(p: &mut ArgumentPools) -> RangeCommand {
    let (group, yes) = (p.pick(&[0, 1, 1, 1, 2, 64, 65, u8::MAX]), p.one_in(2));
    let prefix = if p.one_in(2) { Bytes::from_static(RULE.as_bytes()) } else { p.range().0 };
    match p.below(14) {
        0 => RangeCommand::AddGroup(group, p.address()),
        1 => RangeCommand::Drain(group, yes),
        2 => RangeCommand::RemoveGroup(group),
        3 => {
            let addresses = p.rarely(2, |p| (group, p.address())).into_iter().collect();
            RangeCommand::Attach {
                addresses,
                lost: p.rarely(3, |_| group).into_iter().collect(),
                accepts_loss: yes,
            }
        }
        4 => RangeCommand::Forbid(prefix),
        5 => RangeCommand::Pin(prefix, yes.then_some(group)),
        6 => RangeCommand::Move(if yes { KeySpan::prefix(&prefix) } else { span(p) }, group),
        7 if yes => RangeCommand::Restored(span(p).into()),
        7 => RangeCommand::Abort,
        8 => RangeCommand::Pause(yes),
        9 => RangeCommand::Hold(p.small(62)),
        10 => RangeCommand::Limit(p.extreme()),
        _ => RangeCommand::Allow(UnitRule { prefix, depth: p.pick(&[0, 1, 2, u8::MAX]), is_enforced: yes }),
    }
}

/// Returns the number of a member that does not run, or that of the only voter, which can be neither removed nor replaced.
fn member(p: &mut ArgumentPools) -> u64 {
    p.pick(&[0, 1, 1, 3, 3, 3, 3, 3, 3, 3, u64::MAX])
}

fn member_change(p: &mut ArgumentPools) -> MemberChange {
    let id = member(p);
    match p.below(9) {
        0 | 1 | 7 => MemberChange::Add { id, addr: p.address(), learner: p.one_in(2) },
        2 => MemberChange::Promote { id },
        3 => MemberChange::Demote { id },
        4 | 6 => MemberChange::Replace { old: id, new: member(p), addr: p.address() },
        5 => MemberChange::TransferLeader { id },
        _ => MemberChange::Remove { id },
    }
}
