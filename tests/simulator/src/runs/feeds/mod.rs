//! Scenario: feeds and a webhook follow a bucket, while its folders move between two groups, and their nodes fail.
//!
//! One consumer stays away until the end. Another one works all the time, and is often replaced. The receiver of the webhook
//! fails, is silent and is away. All three must get each acknowledged change, and no other one. With an odd seed, the bucket
//! has versions.
//!
//! [`writes`] has the load and the comparison with it, [`consumer`] the consumers, and [`groups`] the faults and the moves.

mod consumer;
mod groups;
mod writes;

use std::time::Duration;

use bytes::Bytes;
use kv_api::buckets::BucketChange;
use kv_api::feeds::{FeedState, NotificationRule, WebhookRules};
use kv_client::{BucketCalls, ChangeKind, Client, FeedCalls};
use kv_tests::wait;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::consumer::SimulatedConsumer;
use self::groups::FailingGroups;
use self::writes::{AcknowledgedWrites, ArrivedChange};
use crate::net::{Host, Net};
use crate::receiver::{ReceiverMood, SimulatedReceiver};
use crate::rng::Rng;
use crate::runs::once;

const BUCKET: &str = "shop";
const PREFIX: &str = "shop/";
/// Units that move.
const FOLDERS: [&str; 3] = ["shop/a/", "shop/b/", "shop/c/"];
const WEBHOOK: &str = "thumbs";

const WRITERS: [Host; 2] = [11, 12];
const CONSUMER: Host = 13;
const OPERATOR: Host = 20;

/// Runs the scenario.
pub async fn follow_under_faults(seed: u64) {
    let net = Net::new(Rng::new(seed, "net"));
    let receiver = SimulatedReceiver::new(seed);
    let client = once::client(seed, &net, OPERATOR);
    let mut groups = FailingGroups::start(seed, &net, &client, &receiver).await;
    let has_versions = seed % 2 == 1;
    if has_versions {
        BucketCalls::new(&client)
            .change(BUCKET, &BucketChange::Versioning(true).into())
            .await
            .expect("versions");
    }
    let reader = once::client(seed, &net, CONSUMER);
    let absent = SimulatedConsumer::add(&reader, "absent").await;
    let present = SimulatedConsumer::add(&reader, "present").await;
    let events = vec!["s3:ObjectCreated:*".into(), "s3:ObjectRemoved:*".into()];
    let rules = vec![NotificationRule { events, ..NotificationRule::default() }];
    let webhooks = vec![WebhookRules { webhook: WEBHOOK.into(), rules }];
    FeedCalls::new(&client).set_notifications(BUCKET, webhooks).await.expect("a webhook");

    let writes = AcknowledgedWrites::new(has_versions);
    let end = CancellationToken::new();
    let mut working = JoinSet::new();
    for host in WRITERS {
        let rng = Rng::new(seed, &format!("writer{host}"));
        working.spawn(writes.clone().write(once::client(seed, &net, host), rng, end.clone()));
    }
    working.spawn(disturb(receiver.clone(), Rng::new(seed, "moods"), end.clone()));
    let consuming = tokio::spawn(present.consume(Rng::new(seed, "present")));
    let moves = groups.strike_and_move().await;
    end.cancel();
    working.join_all().await;
    writes.finish(&client).await;

    writes.check("the absent consumer", &absent.consume(Rng::new(seed, "absent")).await);
    let repeated = writes.check("the present consumer", &consuming.await.expect("no panic"));
    let events = || Vec::from_iter(receiver.accepted().iter().map(arrival_of));
    wait()
        .until(
            async || (writes.first_missing(&events()), states(&client).await),
            |(missing, _)| missing.is_none(),
        )
        .await;
    let repeated_events = writes.check("the receiver", &events());
    let is_running = |(_, state): &(String, FeedState)| *state == FeedState::Running;
    wait()
        .until(async || states(&client).await, |states| states.len() == 3 && states.iter().all(is_running))
        .await;

    let transfers = groups.check_and_stop().await;
    println!(
        "changes={} moves={moves} transfers={transfers} repeated_changes={repeated} repeated_events={repeated_events} \
         failed_events={}",
        writes.count(),
        receiver.failures()
    );
}

/// Changes the mood of the receiver until `end` is cancelled. From then on, it works.
async fn disturb(receiver: SimulatedReceiver, rng: Rng, end: CancellationToken) {
    let moods = [ReceiverMood::Fails, ReceiverMood::Forgetful, ReceiverMood::Silent, ReceiverMood::Away];
    while !end.is_cancelled() {
        sleep(rng.millis(500..4_000)).await;
        receiver.set_mood(rng.pick(&moods).expect("a mood"));
        let time = if rng.one_in(6) { Duration::from_secs(12) } else { rng.millis(100..2_500) };
        end.run_until_cancelled(sleep(time)).await;
        receiver.set_mood(ReceiverMood::Works);
    }
}

async fn states(client: &Client) -> Vec<(String, FeedState)> {
    let feeds = FeedCalls::new(client).list().await.expect("the feeds");
    feeds.into_iter().map(|feed| (feed.name, feed.state)).collect()
}

fn arrival_of(event: &Value) -> ArrivedChange {
    let text = |path| event.pointer(path).and_then(Value::as_str).expect("a field of each event");
    let creation = (0..).zip(kv_api::feeds::CREATION_EVENTS).find(|(_, name)| *name == text("/EventName"));
    let origin = creation.and_then(|(number, _)| kv_api::watch::PutOrigin::from_number(number));
    let kind = match text("/EventName") {
        _ if creation.is_some() => ChangeKind::Put,
        "s3:ObjectRemoved:Delete" => ChangeKind::Delete,
        "s3:ObjectRemoved:DeleteMarkerCreated" => ChangeKind::DeleteMarker,
        other => unreachable!("the rules do not ask for {other}"),
    };
    let revision = u64::from_str_radix(text("/Records/0/s3/object/sequencer"), 16).expect("a revision");
    ArrivedChange { key: Bytes::from(text("/Key").to_owned()), revision, kind, origin }
}
