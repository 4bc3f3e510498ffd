//! Calls for the settings of buckets, and for tags.

use kv_api::buckets::{
    BucketChange, BucketEdit, BucketSettings, BucketSize, CorsRule, Expiration, LifecycleRule, ListedBucket,
    ObjectLabels, Tags,
};
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::users::{OwnUser, User, UserRole};

use super::{Sample, reply_of, request_of};

const POLICY: &str = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:ListBucket","s3:GetBucketLocation"],"Resource":["arn:aws:s3:::b","arn:aws:s3:::b/p*"]}}"#;

pub fn of_kv() -> Vec<Sample> {
    let tags = Tags::from([("k".into(), "v".into())]);
    let cors = CorsRule {
        id: Some("i".into()),
        origins: vec!["o".into()],
        methods: vec!["GET".into()],
        headers: vec!["h".into()],
        exposed_headers: vec!["e".into()],
        max_age_seconds: Some(300),
    };
    let rule = |expiration| LifecycleRule {
        expiration: Some(expiration),
        upload_days: Some(2),
        noncurrent_days: Some(3),
        noncurrent_versions: Some(4),
        ..LifecycleRule::expiring("p", 1)
    };
    let rules = [Expiration::Days(1), Expiration::Date(86_400), Expiration::DeleteMarkers(true)].map(rule);
    let changes = [
        ("change bucket, reset", BucketChange::Reset),
        ("change bucket, policy", BucketChange::Policy(Some(POLICY.into()))),
        ("change bucket, cors", BucketChange::Cors(vec![cors])),
        ("change bucket, lifecycle", BucketChange::Lifecycle(rules.into())),
        ("change bucket, pause", BucketChange::Pause(true)),
        ("change bucket, tags", BucketChange::Tags(tags.clone())),
        ("change bucket, quota", BucketChange::Quota(Some(70_000))),
    ];
    let mut samples = Vec::new();
    let mut settings = BucketSettings::default();
    for (name, change) in changes {
        let edit = match change {
            BucketChange::Quota(_) => BucketEdit::derived_from(&settings, vec![change]),
            change => change.into(),
        };
        samples.push(request_of(name, &KvRequest::ChangeBucket { name: "b".into(), change: edit.encode() }));
        settings = edit.apply("b", &settings, 80_000).unwrap();
    }
    let listed = ListedBucket { name: "b".into(), settings: settings.encode(), used_bytes: Some(300) };
    let user = User { name: "ann".into(), role: UserRole::Write, prefixes: vec!["b/".into()] };
    samples.extend([
        reply_of("change bucket", &KvResponse::ChangeBucket(Ok(()))),
        request_of("buckets", &KvRequest::Buckets { name: Some("b".into()) }),
        reply_of("buckets", &KvResponse::Buckets(Ok(vec![listed]))),
        request_of("prepare buckets", &KvRequest::PrepareBuckets {}),
        reply_of("prepare buckets", &KvResponse::PrepareBuckets(Ok(()))),
        request_of("retag", &KvRequest::Retag { key: "key".into(), tags: ObjectLabels::encode_tags(&tags) }),
        reply_of("retag", &KvResponse::Retag(Ok(true))),
        request_of("own user", &KvRequest::OwnUser {}),
        reply_of("own user", &KvResponse::OwnUser(Ok(Some(OwnUser { user, has_secret_key: true })))),
    ]);
    samples
}

pub fn sizes() -> Vec<Sample> {
    let mut size = BucketSize::default();
    [size.keys, size.value_bytes, size.old_versions, size.old_bytes] = [1, 300, 3, 4];
    vec![
        request_of("bucket sizes", &KvRequest::BucketSizes { prefixes: vec!["a/".into(), "b/".into()] }),
        reply_of("bucket sizes", &KvResponse::BucketSizes(Ok(vec![Some(size), None]))),
    ]
}
