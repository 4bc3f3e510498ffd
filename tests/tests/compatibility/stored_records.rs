//! Frozen bytes of the records whose types also travel on the wire, with each field and each variant. A new field of such
//! a type changes these bytes: give the stored record a type of its own first. Never change the bytes in this file.
//!
//! `docs/dev/format/objects.md` describes them. Neighbouring fields have different values, so that no two can change places.

use std::fmt::Debug;

use kv_api::backups::{BackupOutcome, BackupRecord, CreatedBackup};
use kv_api::buckets::{
    BucketExtras, BucketSettings, CorsRule, DefaultRetention, Expiration, LifecycleRule, ObjectFilter,
    ObjectOwnership, PublicAccessBlock, PublicPolicy, RetentionPeriod, Versioning,
};
use kv_api::feeds::{FailingChange, FeedRecord, FeedState, NotificationRule, WebhookRules};
use kv_api::members::{BootstrapId, BootstrapPhase, Directory, Membership};
use kv_api::versions::LockMode;

/// Panics unless a value has these bytes, and the bytes give this value.
#[track_caller]
fn assert_frozen<T: Debug + PartialEq>(
    value: &T,
    pieces: &[&[u8]],
    encode: fn(&T) -> Vec<u8>,
    decode: fn(&[u8]) -> Option<T>,
) {
    let bytes = pieces.concat();
    assert_eq!(decode(&bytes).as_ref(), Some(value));
    assert_eq!(encode(value).escape_ascii().to_string(), bytes.escape_ascii().to_string());
}

#[track_caller]
fn assert_bucket(settings: &BucketSettings, pieces: &[&[u8]]) {
    assert_frozen(settings, pieces, |it| it.encode().into(), |bytes| BucketSettings::decode(bytes).ok());
}

#[test]
fn policy_and_cors_of_a_bucket_keep_their_bytes() {
    let text = r#"{"Statement":[
        {"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::b/one"},
        {"Effect":"Allow","Principal":"*","Action":["s3:ListBucket","s3:GetBucketLocation"],"Resource":"arn:aws:s3:::b"}]}"#;
    let cors = CorsRule {
        id: Some("i".into()),
        origins: vec!["o".into()],
        methods: vec!["m".into()],
        headers: vec!["h".into()],
        exposed_headers: vec!["e".into()],
        max_age_seconds: Some(300),
    };
    let settings = BucketSettings {
        policy: Some(PublicPolicy::parse("b", text.into()).unwrap()),
        cors: vec![cors],
        is_paused: true,
        tags: [("k".into(), "v".into())].into(),
        quota_bytes: Some(5),
        ..BucketSettings::default()
    };
    assert_bucket(
        &settings,
        &[
            b"\x00\x01\xed\x01",
            text.as_bytes(),
            b"\x03\x00\x03one\x00\x01\x00\x01\x02",
            b"\x01\x01\x01i\x01\x01o\x01\x01m\x01\x01h\x01\x01e\x01\xac\x02",
            b"\x00\x01\x01\x01k\x01v\x01\x05",
        ],
    );
}

#[test]
fn lifecycle_rules_keep_their_bytes() {
    let expirations: [(_, &[u8]); 3] = [
        (Expiration::Days(3), b"\x00\x03"),
        (Expiration::Date(300), b"\x01\xac\x02"),
        (Expiration::DeleteMarkers(true), b"\x02\x01"),
    ];
    for (expiration, bytes) in expirations {
        let rule = LifecycleRule {
            id: "r".into(),
            is_enabled: true,
            filter: ObjectFilter {
                prefix: "p".into(),
                tags: [("k".into(), "v".into())].into(),
                bytes_above: Some(4),
                bytes_below: Some(5),
            },
            has_filter_element: false,
            expiration: Some(expiration),
            upload_days: Some(6),
            noncurrent_days: Some(7),
            noncurrent_versions: Some(8),
            created_at: 9,
        };
        let settings = BucketSettings { lifecycle: vec![rule], ..BucketSettings::default() };
        let before = b"\x00\x00\x00\x01\x01r\x01\x01p\x01\x01k\x01v\x01\x04\x01\x05\x00\x01";
        assert_bucket(&settings, &[before, bytes, b"\x01\x06\x01\x07\x01\x08\x09\x00\x00\x00"]);
    }
}

#[test]
fn versioning_keeps_its_bytes() {
    let cases: [(_, _, _, &[u8]); 3] = [
        (
            [true, false, false],
            LockMode::Governance,
            RetentionPeriod::Days(3),
            b"\x01\x09\x00\x01\x00\x00\x03\x00",
        ),
        (
            [false, true, false],
            LockMode::Compliance,
            RetentionPeriod::Days(3),
            b"\x00\x09\x01\x01\x01\x00\x03\x00",
        ),
        (
            [false, false, true],
            LockMode::Governance,
            RetentionPeriod::Years(4),
            b"\x00\x09\x00\x01\x00\x01\x04\x01",
        ),
    ];
    for ([is_suspended, has_locks, is_closed], mode, period, bytes) in cases {
        let default_retention = Some(DefaultRetention { mode, period });
        let versioning = Some(Versioning { is_suspended, since: 9, has_locks, default_retention, is_closed });
        assert_bucket(&BucketSettings { versioning, ..BucketSettings::default() }, &[&[1], &[0; 6], bytes]);
    }
}

#[test]
fn ownership_and_block_keep_their_bytes() {
    let ownerships = [
        ObjectOwnership::BucketOwnerEnforced,
        ObjectOwnership::BucketOwnerPreferred,
        ObjectOwnership::ObjectWriter,
    ];
    for (number, ownership) in (0..).zip(ownerships) {
        let flags = [0, 1, 2, 3].map(|flag| flag == number);
        let [block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets] = flags;
        let block = PublicAccessBlock {
            block_public_acls,
            ignore_public_acls,
            block_public_policy,
            restrict_public_buckets,
        };
        let extras = BucketExtras {
            ownership: Some(ownership),
            block: Some(block),
            seal: Some(7),
            lifecycle_spelling: "s".into(),
            ..BucketExtras::default()
        };
        let fields = [&[1, number, 1][..], &flags.map(u8::from), b"\x01\x07\x01s"].concat();
        // The first format has no marks, so all is pinned.
        assert_eq!(BucketExtras::decode(&[&[0x41], &fields[..]].concat()).as_ref(), Some(&extras));
        let [is_listable, versioning, block] = [0, 1, 2].map(|flag| flag == number);
        let unpinned = kv_api::buckets::Unpinned { versioning, block };
        let extras = BucketExtras { is_listable, unpinned, ..extras };
        let pieces: [&[u8]; 3] = [&[0x42], &fields, &[is_listable, versioning, block].map(u8::from)];
        assert_frozen(&extras, &pieces, |it| it.encode().unwrap().into(), BucketExtras::decode);
    }
}

#[test]
fn states_of_a_feed_keep_their_bytes() {
    let change = FailingChange { revision: 7, key: "k".into(), why: "why".into() };
    let states: [(_, &[u8]); 6] = [
        (FeedState::Running, b"\x00"),
        (FeedState::Failing("why".into()), b"\x01\x03why"),
        (FeedState::Gap, b"\x02"),
        (FeedState::Waiting(kv_api::Reason::new(kv_api::Cause::GroupNeeded, "why")), b"\x03\x01\x17\x03why"),
        (FeedState::FailingAt(change), b"\x04\x07\x01k\x03why"),
        (FeedState::Skipped, b"\x05"),
    ];
    for (state, bytes) in states {
        let record = FeedRecord { state, ..FeedRecord::default() };
        assert_frozen(
            &record,
            &[&[1, 0, 0, 0, 0], bytes, &[0; 2]],
            |it| it.encode().into(),
            FeedRecord::decode,
        );
    }
}

/// Catches: a new field of a notification rule, after which no feed of a webhook can be read.
#[test]
fn feed_of_a_webhook_keeps_its_bytes() {
    let rule = NotificationRule {
        id: "i".into(),
        arn: "a".into(),
        is_topic: true,
        events: vec!["e".into()],
        prefix: "p".into(),
        suffix: "s".into(),
    };
    let record = FeedRecord {
        prefix: "b".into(),
        user: Some("u".into()),
        position: "q".into(),
        complete_at: 300,
        state: FeedState::Gap,
        consumer: Some([7; 16]),
        rules: Some(WebhookRules { webhook: "w".into(), rules: vec![rule, NotificationRule::default()] }),
    };
    let pieces: [&[u8]; 4] = [
        b"\x01\x01b\x01\x01u\x01q\xac\x02\x02\x01",
        &[7; 16],
        b"\x01\x01w\x02\x01i\x01a\x01\x01\x01e\x01p\x01s",
        &[0; 6],
    ];
    assert_frozen(&record, &pieces, |it| it.encode().into(), FeedRecord::decode);
}

/// Catches: a stored rule that stops getting copies, forms or multipart uploads; a new one that gets them.
#[test]
fn rule_for_puts_of_the_first_format_keeps_all_creations() {
    let with_events = |events: &[&str]| {
        let events = Vec::from_iter(events.iter().map(|event| (*event).to_owned()));
        let rules = vec![NotificationRule { events, ..NotificationRule::default() }];
        FeedRecord { rules: Some(WebhookRules { webhook: "w".into(), rules }), ..FeedRecord::default() }
    };
    let all = kv_api::feeds::CREATION_EVENTS;
    let removal = ["s3:ObjectRemoved:*"];
    for (stored, read) in [(&all[..1], &all[..]), (&all[..2], &all), (&removal, &removal)] {
        let bytes = with_events(stored).encode();
        assert_eq!(FeedRecord::decode(&bytes), Some(with_events(stored)));
        assert_eq!(FeedRecord::decode(&[&[0], &bytes[1..]].concat()), Some(with_events(read)));
    }
}

/// Catches: a field that the wire omits at its default, so that the following stored fields move.
#[test]
fn empty_fields_of_rules_keep_their_bytes() {
    let cors = CorsRule {
        id: None,
        origins: vec![],
        methods: vec![],
        headers: vec![],
        exposed_headers: vec![],
        max_age_seconds: None,
    };
    let rule = LifecycleRule {
        id: String::new(),
        is_enabled: false,
        filter: ObjectFilter::default(),
        has_filter_element: false,
        expiration: None,
        upload_days: None,
        noncurrent_days: None,
        noncurrent_versions: None,
        created_at: 0,
    };
    let settings = BucketSettings { cors: vec![cors], lifecycle: vec![rule], ..BucketSettings::default() };
    assert_bucket(&settings, &[&[0, 0, 1], &[0; 6], &[1], &[0; 12], &[0; 3]]);
}

#[test]
fn record_of_backups_keeps_its_bytes() {
    for (number, outcome) in
        (0..).zip([BackupOutcome::Copied, BackupOutcome::Verified, BackupOutcome::Damaged])
    {
        let record = BackupRecord {
            since: 300,
            has_succeeded: true,
            every_seconds: Some(60),
            newest: Some(CreatedBackup { name: "n".into(), revision: 7, outcome }),
            verified: Some("v".into()),
        };
        let pieces: [&[u8]; 3] = [b"\x00\xac\x02\x01\x01\x3c\x01\x01n\x07", &[number], b"\x01\x01v"];
        assert_frozen(&record, &pieces, BackupRecord::encode, BackupRecord::decode);
    }
}

#[test]
fn membership_keeps_its_bytes() {
    for (number, progress) in (0..).zip([BootstrapPhase::Begun, BootstrapPhase::Held, BootstrapPhase::Open]) {
        let membership = Membership {
            voters: vec![[1, 2].into()],
            addresses: [(1, "a".into())].into(),
            founding: Some(BootstrapId { cluster_id: [7; 16], number: 8 }),
            progress,
            directories: [(1, Directory::Unrecorded), (2, Directory::Awaited), (3, Directory::Is(9))].into(),
            learners: [3].into(),
        };
        let pieces: [&[u8]; 4] = [
            b"\x01\x02\x01\x02\x01\x01\x01a\x01",
            &[7; 16],
            &[8, number],
            b"\x03\x01\x00\x02\x01\x03\x02\x09\x01\x03",
        ];
        assert_frozen(
            &membership,
            &pieces,
            |it| it.clone().encode().unwrap(),
            |bytes| Membership::decode(bytes).ok(),
        );
    }
}
