//! The limits and pauses of the delivery to webhooks.

use std::time::Duration;

use kv_api::feeds::FeedState;
use kv_client::{Batch, FeedCalls, UserRole};
use kv_simulator::{ReceiverMood, SimulatedCluster, SimulatedReceiver, World, simulate};
use kv_tests::s3::{S3Client, begin, complete};
use kv_tests::{noise, wait};
use tokio::time::{Instant, sleep};

use super::writer;
use crate::s3::node_with_bucket;

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::thumbs:webhook</Queue>\
                     <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";

async fn node_with_webhook(world: &World, mood: ReceiverMood) -> (SimulatedCluster, S3Client) {
    start_with_rules(world.nodes(1), RULES, mood).await
}

async fn start_with_rules(
    node: SimulatedCluster,
    rules: &str,
    mood: ReceiverMood,
) -> (SimulatedCluster, S3Client) {
    let (node, s3) =
        node_with_bucket(node.setting("s3.webhooks", format!("thumbs={}", SimulatedReceiver::URL))).await;
    s3.send("PUT /shop?notification", &[], rules.to_owned()).await.ok();
    node.receiver().set_mood(mood);
    (node, s3)
}

async fn put_all(node: &SimulatedCluster, prefix: &str, count: usize) {
    let batch = (0..count).fold(Batch::new(), |batch, number| batch.put(format!("{prefix}{number}"), ""));
    node.client().commit(batch).await.unwrap();
}

/// Returns true once the receiver has accepted all events up to this revision.
async fn has_passed(node: &SimulatedCluster, revision: u64) -> bool {
    let feeds = FeedCalls::new(&node.client()).list().await.unwrap();
    feeds[0].position.parse::<kv_client::WatchPosition>().unwrap().revision >= revision
}

/// Waits until the webhook has passed a put of `shop/last`. Returns key and name of all other events, sorted.
async fn events_before_last(node: &SimulatedCluster) -> Vec<String> {
    let revision = node.client().put("shop/last", "").await.unwrap();
    wait().until(async || has_passed(node, revision).await, |has_passed| *has_passed).await;
    let text = |event: &serde_json::Value, field| event[field].as_str().unwrap().to_owned();
    let events = node.receiver().accepted().into_iter().filter(|event| event["Key"] != "shop/last");
    let lines = events.map(|event| format!("{} {}", text(&event, "Key"), text(&event, "EventName")));
    Vec::from_iter(std::collections::BTreeSet::from_iter(lines))
}

/// Returns the time of the next failed request.
async fn next_failure(receiver: &SimulatedReceiver) -> Instant {
    let before = receiver.failures();
    let began = Instant::now();
    while receiver.failures() == before {
        assert!(began.elapsed() < Duration::from_secs(99), "the sender has given up");
        sleep(Duration::from_millis(50)).await;
    }
    Instant::now()
}

/// Catches: a silent receiver that takes a connection for each event, or for each bucket.
#[test]
fn bucket_has_8_requests_at_a_time_and_webhook_16() {
    simulate(async |world| {
        let (node, s3) = node_with_webhook(&world, ReceiverMood::Silent).await;
        for (bucket, requests) in [("shop", 8), ("two", 16), ("three", 16)] {
            s3.ask(&format!("PUT /{bucket}")).await;
            s3.send(&format!("PUT /{bucket}?notification"), &[], RULES).await.ok();
            for number in 0..30 {
                s3.ask(&format!("PUT /{bucket}/{number}")).await.ok();
            }
            sleep(Duration::from_millis(500)).await;
            assert_eq!(node.receiver().failures(), requests, "with {bucket}");
        }
        node.receiver().set_mood(ReceiverMood::Works);
        wait().until(async || node.receiver().accepted().len(), |events| *events == 90).await;
    });
}

/// Catches: a sender that waits for ever, floods a receiver that fails, or reads its whole backlog into memory.
#[test]
fn failed_event_is_repeated_with_pauses_and_only_63_changes_pass_it() {
    simulate(async |world| {
        let (node, s3) = node_with_webhook(&world, ReceiverMood::Silent).await;
        let receiver = node.receiver();
        let (mut last, _) = tokio::join!(next_failure(receiver), s3.ask("PUT /shop/a"));
        receiver.set_mood(ReceiverMood::Fails);
        for seconds in [10 + 1, 2, 4, 8, 16, 32, 60] {
            let now = next_failure(receiver).await;
            assert_eq!((now - last + Duration::from_millis(500)).as_secs(), seconds);
            last = now;
        }
        receiver.set_mood(ReceiverMood::Works);
        // This key has another lane.
        for _ in 0..64 {
            s3.ask("PUT /shop/b").await.ok();
        }
        sleep(Duration::from_secs(10)).await;
        assert_eq!(receiver.accepted().len(), 63);
        sleep(Duration::from_secs(51)).await;
        assert_eq!(receiver.accepted()[63]["Key"], "shop/a");
        assert_eq!(receiver.accepted().len(), 65);
    });
}

/// Catches: a webhook of an open store that stops when the first user closes it.
#[test]
fn rules_without_a_user_go_on_in_a_closed_store() {
    simulate(async |world| {
        let (node, _) = node_with_webhook(&world, ReceiverMood::Works).await;
        node.client().admin().set_anonymous(None).await.unwrap();
        node.client().put("shop/a", "1").await.unwrap();
        wait().until(async || node.receiver().accepted().len(), |events| *events == 1).await;
    });
}

/// Catches: a receiver with one worker whose requests all time out; one that gets each event several times.
#[test]
fn slow_receiver_works_at_nearly_its_own_rate() {
    simulate(async |world| {
        let (node, _) = node_with_webhook(&world, ReceiverMood::Busy(3)).await;
        put_all(&node, "shop/", 199).await;
        let last = node.client().put("shop/last", "").await.unwrap();
        let end = Instant::now() + Duration::from_secs(720);
        while !has_passed(&node, last).await {
            assert!(
                Instant::now() < end,
                "the receiver has got {} requests",
                node.receiver().accepted().len()
            );
            sleep(Duration::from_secs(5)).await;
        }
    });
}

#[test]
fn setting_gives_a_receiver_more_time() {
    simulate(async |world| {
        let node = world.nodes(1).setting("s3.webhook_timeout_ms", 30_000);
        let (node, _) = start_with_rules(node, RULES, ReceiverMood::Busy(20)).await;
        assert!(events_before_last(&node).await.is_empty());
        assert_eq!(node.receiver().accepted().len(), 1);
    });
}

/// Catches: a pause only for the event that was refused; a receiver that stops its events for ever.
#[test]
fn retry_after_stops_all_requests_for_up_to_10_minutes() {
    simulate(async |world| {
        let (node, _) = node_with_webhook(&world, ReceiverMood::Throttles(u64::MAX)).await;
        tokio::join!(next_failure(node.receiver()), put_all(&node, "shop/first", 1));
        node.receiver().set_mood(ReceiverMood::Works);
        sleep(Duration::from_secs(1)).await;
        put_all(&node, "shop/", 9).await;
        for (seconds, events) in [(590, 0), (20, 10)] {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(node.receiver().accepted().len(), events);
        }
    });
}

/// Catches: events that the sender has read, and drops at the gap behind them; a gap that is never reported.
#[test]
fn events_before_a_gap_are_delivered() {
    simulate(async |world| {
        let node =
            world.nodes(1).setting("engine.change_list_bytes", "8KiB").setting("engine.change_log_bytes", 0);
        let (node, _) = start_with_rules(node, RULES, ReceiverMood::Fails).await;
        tokio::join!(next_failure(node.receiver()), put_all(&node, "shop/early", 90));
        put_all(&node, "shop/late", 1_000).await;
        node.receiver().set_mood(ReceiverMood::Works);
        let feeds = async || FeedCalls::new(&node.client()).list().await.unwrap();
        wait().until(feeds, |feeds| feeds[0].state == FeedState::Gap).await;
        assert_eq!(node.receiver().accepted().len(), 90);
    });
}

/// Catches: a copy that counts as a put, so that a receiver calls itself; a kind that a crash or a flush loses; an event for a
/// delete that changes nothing, which two mirrors pass back and forth.
#[test]
fn each_request_has_its_own_event_also_after_a_crash() {
    simulate(async |world| {
        let rules = RULES.replace("</Event>", "</Event><Event>s3:ObjectRemoved:*</Event>");
        let (mut node, s3) = start_with_rules(world.nodes(1), &rules, ReceiverMood::Away).await;
        let copy = async |to: &str, from| {
            let headers = [("x-amz-copy-source", from), ("x-amz-metadata-directive", "REPLACE")];
            s3.send(&format!("PUT /shop/{to}"), &headers, "").await.ok();
        };
        s3.send("PUT /shop/put", &[], "1").await.ok();
        copy("copy", "shop/put").await;
        node.client().admin().flush().await.unwrap();
        let upload = begin(&s3, "/shop/parts").await;
        let part = s3.send(&format!("PUT {upload}&partNumber=1"), &[], noise(1, 99)).await.ok();
        complete(&s3, &upload, &[(1, part.header("etag").unwrap())]).await.ok();
        copy("parts", "shop/parts").await;
        let app = writer(&node, 1, "app", "shop/").await;
        let form = app.form(r#"{"bucket": "shop"}, {"key": "form"}"#, &[("key", "form")], b"1");
        node.http(1)
            .send("POST /shop", &[("content-type", "multipart/form-data; boundary=BOUNDARY")], form)
            .await
            .ok();
        s3.ask("DELETE /shop/missing").await.ok();
        let deletes = "<Delete><Object><Key>copy</Key></Object><Object><Key>missing</Key></Object></Delete>";
        assert_eq!(s3.send("POST /shop?delete", &[], deletes).await.ok().fields("Key"), ["copy", "missing"]);
        node.kill(1);
        node.launch(1).await;
        node.receiver().set_mood(ReceiverMood::Works);
        let expected = [
            "shop/copy s3:ObjectCreated:Copy",
            "shop/copy s3:ObjectRemoved:Delete",
            "shop/form s3:ObjectCreated:Post",
            "shop/parts s3:ObjectCreated:CompleteMultipartUpload",
            "shop/parts s3:ObjectCreated:Copy",
            "shop/put s3:ObjectCreated:Put",
        ];
        assert_eq!(events_before_last(&node).await, expected);

        node.client().admin().set_anonymous(Some(UserRole::Read)).await.unwrap();
        node.s3(1).ask("DELETE /shop/missing").await.fails(403, "AccessDenied");
    });
}

/// Catches: two mirrors of buckets with versions that add delete markers to each other for ever.
#[test]
fn delete_by_a_mirror_makes_no_marker_for_a_missing_object() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        super::change(&node.client(), kv_api::buckets::BucketChange::Versioning(true)).await;
        s3.ask("PUT /shop/a").await.ok();
        for (agent, has_marker) in
            [("MinIO mc-mirror:b/1", true), ("MinIO mc-mirror:b/1", false), ("MinIO mc/1", true)]
        {
            let answer = s3.send("DELETE /shop/a", &[("user-agent", agent)], "").await.ok();
            assert_eq!(answer.header("x-amz-delete-marker").is_some(), has_marker, "{agent}");
        }
    });
}

/// Catches: a filter that is written as AWS asks, and matches nothing; a rule for puts that gets copies.
#[test]
fn rule_matches_its_event_and_both_spellings_of_its_filter() {
    simulate(async |world| {
        let filter = "<Filter><S3Key><FilterRule><Name>prefix</Name><Value>day%3D1/a+b</Value></FilterRule></S3Key></Filter>";
        let rules = RULES.replace("*</Event>", &format!("Put</Event>{filter}"));
        let (node, s3) = start_with_rules(world.nodes(1), &rules, ReceiverMood::Works).await;
        for key in ["shop/day=1/a b", "shop/day%3D1/a+b", "shop/day=2/a b"] {
            node.client().put(key, "").await.unwrap();
        }
        s3.send("PUT /shop/day%3D1/a%20b2", &[("x-amz-copy-source", "shop/day%3D2/a%20b")], "").await.ok();
        let expected = ["shop/day%3D1/a+b s3:ObjectCreated:Put", "shop/day=1/a b s3:ObjectCreated:Put"];
        assert_eq!(events_before_last(&node).await, expected);
    });
}
