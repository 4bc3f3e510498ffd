//! Makes the requests for versions and locks, mostly in one bucket.

use bytes::Bytes;
use kv_api::buckets::{
    BucketChange, BucketEdit, DefaultRetention, LabelEdit, LifecycleRule, RetentionLimit, RetentionPeriod,
};
use kv_api::downloads::OpenRequest;
use kv_api::kv::{GetRequest, KvRequest};
use kv_api::listing::ListRequest;
use kv_api::once::{AtomicWrite, KeyChange, OnceRequest, PutTtl};
use kv_api::versions::*;

use super::arguments::ArgumentPools;
use super::calls::{change, get};

pub fn request(p: &mut ArgumentPools) -> KvRequest {
    let key = key(p);
    match p.below(16) {
        0 => {
            let retention = p
                .rarely(4, |p| DefaultRetention { mode: mode(p), period: RetentionPeriod::Days(p.small(2)) });
            let change = match p.below(20) {
                0 => BucketChange::ObjectLock(retention),
                1 => BucketChange::Delete,
                2 => BucketChange::RetentionMax(p.rarely(2, |p| RetentionLimit { seconds: time(p) })),
                _ => BucketChange::Versioning(!p.one_in(3)),
            };
            KvRequest::ChangeBucket { name: "v".into(), edit: BucketEdit::from(change) }
        }
        1 | 2 => {
            let below = p.rarely(2, |p| id(p, &key));
            let filters = [VersionSubset::WithHistory, VersionSubset::ChangedAfter(time(p))];
            let request = VersionsRequest {
                filter: p.rarely(2, |p| p.pick(&filters)),
                list: list(p, key),
                below,
                to: p.rarely(4, self::key),
                at: p.rarely(3, time),
            };
            KvRequest::Versions { request }
        }
        3 if p.one_in(2) => {
            let rules =
                vec![LifecycleRule::expiring("", p.pick(&[0, 1, u32::MAX])); p.pick(&[0, 1, 1, 1, 6_000])];
            KvRequest::ExpirySums { request: list(p, key), rules, now: time(p) }
        }
        3 if p.one_in(2) => {
            let prefixes = (0..p.below(3)).map(|_| if p.one_in(4) { p.key() } else { "v/".into() }).collect();
            KvRequest::BucketSizes { prefixes }
        }
        3 => {
            KvRequest::KeptUsage { request: list(p, key), cursor: p.rarely(2, self::key).unwrap_or_default() }
        }
        4 | 5 => {
            let choices = [
                VersionChoice::Latest,
                VersionChoice::Id(id(p, &key)),
                VersionChoice::At(time(p)),
                VersionChoice::Versioning,
            ];
            let request =
                OpenRequest { get: GetRequest { key, ..get(p) }, download: 0, whole_bytes_max: p.small(3) };
            KvRequest::OpenVersion { request, choice: p.pick(&choices) }
        }
        _ => {
            let changes = (0..p.pick(&[1, 1, 2, 4])).flat_map(|_| changes(p, key.clone())).collect();
            let write = AtomicWrite { conditions: Vec::new(), changes };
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
    }
}

fn key(p: &mut ArgumentPools) -> Bytes {
    if p.one_in(10) { p.key() } else { p.pick(&["v/a", "v/a", "v/a\0", "v/b/c", "v/"]).into() }
}

fn id(p: &mut ArgumentPools, key: &Bytes) -> u64 {
    let ids = [NULL_ID, 1, p.revision(), p.revisions.get(key).copied().unwrap_or(u64::MAX)];
    p.pick(&ids)
}

fn time(p: &mut ArgumentPools) -> u64 {
    p.pick(&[0, 1, u32::MAX.into(), RETAINED_UNTIL_MAX, u64::MAX])
}

fn mode(p: &mut ArgumentPools) -> LockMode {
    p.pick(&[LockMode::Governance, LockMode::Compliance])
}

fn list(p: &mut ArgumentPools, from: Bytes) -> ListRequest {
    let prefix = p.pick(&["", "v/", "v/a", "\0kv/"]).into();
    ListRequest {
        prefix,
        from,
        delimiter: p.pick(&["", "/", "\0"]).into(),
        limit: p.small(4),
        ..ListRequest::default()
    }
}

fn changes(p: &mut ArgumentPools, key: Bytes) -> Vec<KeyChange> {
    let id = id(p, &key);
    let retention = p.rarely(4, |p| ObjectRetention { mode: mode(p), until: time(p) });
    let lock = ObjectLock { retention, has_legal_hold: p.one_in(6) };
    let facts = VersionFacts {
        id,
        is_null: p.one_in(3),
        is_marker: p.one_in(3),
        lock,
        replaced_at: p.rarely(2, |_| 1),
    };
    let edit = |edit| vec![KeyChange::EditVersion { key: key.clone(), id, edit }];
    let first = if p.one_in(2) {
        change(p, Some(&key))
    } else {
        KeyChange::Put { key: key.clone(), value: p.value(), ttl: PutTtl::Never }
    };
    let stamp = |terms| KeyChange::Stamp { key: key.clone(), terms: Box::new(terms) };
    match p.below(15) {
        0 => edit(VersionEdit::Expire),
        1 => edit(VersionEdit::Remove { bypasses_governance: p.one_in(2) }),
        2 => edit(VersionEdit::Retain { retention, bypasses_governance: p.one_in(2) }),
        3 => edit(VersionEdit::Hold(lock.has_legal_hold)),
        4 => {
            let valid = LabelEdit::Tags([("k".into(), "v".into())].into()).encode();
            edit(VersionEdit::Retag(p.rarely(4, ArgumentPools::value).unwrap_or(valid)))
        }
        5 => vec![first, stamp(VersionTerms::Locked(lock))],
        6 | 7 => {
            vec![first, stamp(VersionTerms::Restored { facts, written_at: p.rarely(2, |p| time(p) as u32) })]
        }
        8 => edit(VersionEdit::Discard),
        9 => vec![first, stamp(VersionTerms::Mended { id })],
        10 => vec![first, stamp(VersionTerms::Added)],
        _ => vec![first],
    }
}
