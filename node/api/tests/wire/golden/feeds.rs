//! Calls for the records of feeds.

use std::time::Duration;

use kv_api::feeds::{
    AdvanceReply, FeedProgress, FeedQuery, FeedRecord, FeedState, ListedFeed, NotificationRule, WebhookRules,
};
use kv_api::kv::{KvRequest, KvResponse};

use super::{Sample, reply_of, request_of};

fn webhook() -> WebhookRules {
    let rule = NotificationRule {
        id: "i".into(),
        arn: "a".into(),
        is_topic: true,
        events: vec!["e".into()],
        prefix: "p".into(),
        suffix: "s".into(),
    };
    WebhookRules { webhook: "w".into(), rules: vec![rule] }
}

pub fn of_kv() -> Vec<Sample> {
    let listed = ListedFeed {
        name: "f".into(),
        prefix: "b/".into(),
        user: Some("u".into()),
        position: "7".into(),
        revision: 300,
        behind: Duration::from_secs(2),
        state: FeedState::Gap,
        rules: None,
    };
    let add = KvRequest::AddFeed {
        name: "f".into(),
        prefix: "b/".into(),
        user: Some("u".into()),
        position: "7".into(),
    };
    let progress = FeedProgress {
        position: "7".into(),
        age: Duration::from_secs(2),
        state: FeedState::Failing("x".into()),
    };
    let advance = KvRequest::AdvanceFeed { name: "f".into(), revision: 300, consumer: [9; 16], progress };
    let set =
        KvRequest::SetNotifications { bucket: "b".into(), webhooks: vec![webhook()], position: "7".into() };
    vec![
        request_of("feeds", &KvRequest::Feeds { query: FeedQuery::OfBucket("b".into()) }),
        reply_of("feeds", &KvResponse::Feeds(Ok(vec![listed]))),
        request_of("add a feed", &add),
        request_of("remove a feed", &KvRequest::RemoveFeed { name: "f".into() }),
        request_of("advance a feed", &advance),
        reply_of("advance a feed", &KvResponse::AdvanceFeed(Ok(AdvanceReply::Refused(Some(300))))),
        request_of("set notifications", &set),
    ]
}

/// Catches: another layout, after which each feed is lost.
#[test]
fn record_of_a_feed_has_the_documented_bytes() {
    let record = FeedRecord {
        prefix: "b/".into(),
        user: Some("u".into()),
        position: "7".into(),
        complete_at: 300,
        state: FeedState::Gap,
        consumer: Some([9; 16]),
        rules: Some(webhook()),
    };
    let start = b"\0\x02b/\x01\x01u\x017\xac\x02\x02\x01";
    let bytes = [&start[..], &[9; 16], b"\x01\x01w\x01\x01i\x01a\x01\x01\x01e\x01p\x01s"].concat();
    assert_eq!((record.encode(), FeedRecord::decode(&bytes)), (bytes.into(), Some(record)));
}
