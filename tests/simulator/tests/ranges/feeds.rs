//! Feeds and webhooks whose changes are lost, or only out of reach.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::TryStreamExt as _;
use kv_api::feeds::FeedState;
use kv_api::members::MemberChange;
use kv_api::ranges::{GroupId, KeySpan, RangeCommand};
use kv_client::{Client, Error, FeedBacklog, FeedCalls, Scan};
use kv_simulator::{ReceiverMood, SimulatedCluster, SimulatedReceiver, World, simulate};
use kv_tests::{IDS, noise, wait};

use super::Groups;

const RULES: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minio:sqs::thumbs:webhook</Queue>\
    <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";

fn with_webhook(cluster: SimulatedCluster) -> SimulatedCluster {
    cluster.setting("s3.webhooks", format!("thumbs={}", SimulatedReceiver::URL))
}

/// Gives the bucket `shop` the feed `search`, and a webhook.
async fn add_feeds(cluster: &SimulatedCluster) {
    let client = cluster.client();
    let position = client.watch(Scan::prefix("shop/"), None).store_position().await.unwrap();
    FeedCalls::new(&client).add("search", b"shop/", None, &position).await.unwrap();
    cluster.s3(1).send("PUT /shop?notification", &[], RULES).await.ok();
}

async fn states(client: &Client) -> Vec<FeedState> {
    FeedCalls::new(client).list().await.unwrap().into_iter().map(|feed| feed.state).collect()
}

/// Restores a group from a backup that lacks its last change, and checks that both feeds stop until a skip.
async fn restore_under_feeds(world: &World, group: GroupId) {
    let mut store = Groups::start([1, 1].map(|nodes| with_webhook(world.nodes(nodes)))).await;
    store.put("shop/", "").await.unwrap();
    store.change(RangeCommand::Pause(true)).await;
    store.allow("shop/", 1).await;
    store.move_to(KeySpan::prefix(b"shop/2/"), 2).await;
    add_feeds(store.group(1)).await;

    let node = store.group(group).ids()[0];
    let cluster = store.cluster(group);
    cluster.terminate(node).await;
    let copy = cluster.disk(node).backup();
    cluster.launch(node).await;
    store.put(format!("shop/{group}/lost"), "").await.unwrap();
    wait().until(async || store.group(1).receiver().accepted(), |events| !events.is_empty()).await;
    store.cluster(group).restore_as_new(&copy).await;
    store.reconnect();
    let addresses = [(2, store.group(2).addresses().remove(0))].into();
    let attach = RangeCommand::Attach { addresses, lost: BTreeSet::new(), accepts_loss: false };
    store.admin().change_ranges(attach).await.unwrap();
    store.put(format!("shop/{group}/new"), "").await.unwrap();

    let client = store.client();
    let mut feed = client.feed("search");
    let next = feed.try_next().await;
    assert!(matches!(next, Err(Error::Compacted { .. } | Error::ForeignCluster { .. })), "{next:?}");
    wait().until(async || states(&client).await, |states| *states == [FeedState::Gap, FeedState::Gap]).await;
    let calls = FeedCalls::new(&client);
    for _ in 0..2 {
        calls.set_notifications("shop", calls.notifications("shop").await.unwrap()).await.unwrap();
        assert_eq!(states(&client).await, [FeedState::Gap, FeedState::Gap]);
    }
    let receiver = store.group(1).receiver();
    let events = receiver.accepted();
    assert!(events.iter().all(|event| event["Key"] == format!("shop/{group}/lost")), "{events:?}");

    FeedBacklog::new(&client, calls.get("s3:shop:thumbs").await.unwrap().unwrap()).skip_all().await.unwrap();
    client.put("shop/later", "").await.unwrap();
    let all = wait().until(async || receiver.accepted(), |all| all.len() > events.len()).await;
    assert_eq!(all[events.len()]["Key"], "shop/later");
}

/// Catches: a feed that goes on in another history, although its consumer has a key that the store has lost.
#[test]
fn restored_first_group_gives_a_gap() {
    simulate(async |world| restore_under_feeds(&world, 1).await);
}

/// Catches: the same if the group with the record of the feed stays as it is.
#[test]
fn restored_second_group_gives_a_gap() {
    simulate(async |world| restore_under_feeds(&world, 2).await);
}

/// Returns a cluster whose feeds wait for node 3, and the revision of the change that only this node has.
async fn lose_node_with_changes(world: &World) -> (SimulatedCluster, Client, u64) {
    let mut cluster = with_webhook(world.nodes(3))
        .setting("raft.retained_log_bytes", "64KiB")
        .setting("engine.log_flush_bytes", "128KiB")
        .setting("engine.segment_bytes_min", "64KiB")
        .setting("engine.segment_bytes_max", "64KiB")
        .start()
        .await;
    let client = cluster.client().with_deadline(Duration::from_secs(60));
    client.put("shop/", "").await.unwrap();
    add_feeds(&cluster).await;
    cluster.receiver().set_mood(ReceiverMood::Away);
    let revision = client.put("shop/a", "").await.unwrap();
    let index = cluster.status_of(cluster.leader().await).applied;
    let fill = async || {
        client.put("filler", noise(1, 60_000)).await.unwrap();
        IDS.map(|id| cluster.status_of(id).first_log).min().unwrap()
    };
    wait().until(fill, |first_log| *first_log > index).await;
    cluster.replace_disk(1).await;
    cluster.replace_disk(2).await;
    // The sender of another leader would have the change in its memory.
    client.admin().transfer_leader(3).await.unwrap();
    cluster.kill(3);
    cluster.receiver().set_mood(ReceiverMood::Works);

    let early = client.feed("search").try_next().await;
    let missing = [cluster.address(3)];
    assert!(
        matches!(&early, Err(Error::Unreachable { endpoints, .. }) if *endpoints == missing),
        "{early:?}"
    );
    let names_node =
        |state: &FeedState| matches!(state, FeedState::Waiting(why) if why.contains(&missing[0]));
    wait().until(async || states(&client).await, |states| states.iter().all(names_node)).await;
    (cluster, client, revision)
}

/// Catches: a feed that waits for ever, although its operator has done what its state says.
#[test]
fn removal_of_the_only_node_with_the_changes_gives_a_gap() {
    simulate(async |world| {
        let (_cluster, client, _) = lose_node_with_changes(&world).await;
        client.admin().change_members(&MemberChange::Remove { id: 3 }, false).await.unwrap();
        let next = client.feed("search").try_next().await;
        assert!(matches!(next, Err(Error::Compacted { .. })), "{next:?}");
        wait()
            .until(async || states(&client).await, |states| *states == [FeedState::Gap, FeedState::Gap])
            .await;
    });
}

/// Catches: a gap because the only node with the changes is down. An operator would skip changes that are not lost.
#[test]
fn feeds_wait_for_the_only_node_with_their_changes() {
    simulate(async |world| {
        let (mut cluster, client, revision) = lose_node_with_changes(&world).await;
        cluster.launch(3).await;
        // The node answers only when it knows the new leader.
        let is_answered = |next: &Result<_, _>| !matches!(next, Err(Error::Unreachable { .. }));
        let next = wait().until(async || client.feed("search").try_next().await, is_answered).await;
        assert_eq!(next.unwrap().unwrap().change.revision, revision);
        let events = wait().until(async || cluster.receiver().accepted(), |events| !events.is_empty()).await;
        assert_eq!(events[0]["Key"], "shop/a");
    });
}
