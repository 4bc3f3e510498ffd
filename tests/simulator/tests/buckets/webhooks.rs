//! The limits and pauses of the delivery to webhooks.

use std::time::Duration;

use kv_simulator::{ReceiverMood, SimulatedCluster, SimulatedReceiver, World, simulate};
use kv_tests::s3::S3Client;
use kv_tests::wait;
use tokio::time::{Instant, sleep};

use crate::s3::node_with_bucket;

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::thumbs:webhook</Queue>\
                     <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";

async fn node_with_webhook(world: &World, mood: ReceiverMood) -> (SimulatedCluster, S3Client) {
    let node = world.nodes(1).setting("s3.webhooks", format!("thumbs={}", SimulatedReceiver::URL));
    let (node, s3) = node_with_bucket(node).await;
    s3.send("PUT /shop?notification", &[], RULES).await.ok();
    node.receiver().set_mood(mood);
    (node, s3)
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
