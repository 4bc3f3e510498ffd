//! Several groups: when a call goes to another one.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::{
    KvError, Limits,
    cause::texts::moved,
    once::{OnceReply, SessionGrant},
    ranges::*,
};
use kv_client::{Batch, Cause, Error, Scan};
use kv_testkit::wait;

use crate::fake::{Fake, Node};

async fn group(identity: u8) -> Node {
    let fake = Fake::with(Limits::default(), [identity; 16]);
    *fake.0.grant.lock().unwrap() = Some(SessionGrant { issued: 7, random: [identity; 8] });
    fake.keys().revision = 99;
    Node::start(fake).await
}

/// Gives the groups a map in which the last one has the prefix `b`, and the first one all other keys.
fn share_map(groups: &[&Node], number: u64) {
    let mut map = StoreMap::default();
    map.settings.version = number;
    map.claims.insert(groups.len() as GroupId, GroupClaim { number, keys: KeySpan::prefix(b"b").into() });
    for (id, node) in (1..).zip(groups) {
        let (cluster, addresses) = (*node.fake.0.cluster.lock().unwrap(), vec![node.address.clone()]);
        map.settings.groups.insert(id, MappedGroup { cluster, addresses, is_draining: false });
    }
    for (group, node) in (1..).zip(groups) {
        *node.fake.0.store_map.lock().unwrap() = Some(MapReply { group, map: Some(map.clone()) });
    }
}

async fn two_groups() -> (Node, Node) {
    let (first, second) = (group(1).await, group(2).await);
    share_map(&[&first, &second], 1);
    (first, second)
}

/// Catches: a request for the map in a store without ranges; a write that takes its session to another group.
#[tokio::test]
async fn map_is_fetched_only_after_a_refusal() {
    let (first, second) = two_groups().await;
    let client = first.client();
    client.commit_each(Batch::new().delete("a").delete("c")).await.unwrap();
    assert_eq!(*first.fake.0.log.lock().unwrap(), ["write a"]);
    first.fake.fail_next([moved()]);
    client.put("b", "v").await.unwrap();
    let request = second.fake.0.once_requests.lock().unwrap().pop().unwrap();
    assert!(!request.is_repeated && request.id.session.contains(&2), "{request:?}");
    client.commit_each(Batch::new().delete("a").delete("b").delete("c")).await.unwrap();
    assert_eq!([&first, &second].map(|node| node.fake.count("each")), [1, 1]);
    assert_eq!(second.fake.0.log.lock().unwrap().first().unwrap(), "map");
}

/// Catches: a write that takes effect in both groups, because it left after a node's refusal of its second attempt.
#[tokio::test]
async fn open_write_leaves_only_after_the_refusal_of_the_log() {
    let done = OnceReply::Done { revision: 5, sums: vec![] };
    for (last, expected) in [(done, (5, 0)), (OnceReply::Refused { op: NOT_OWNED, current: None }, (100, 1))]
    {
        let (first, second) = two_groups().await;
        let replies = [Err(KvError::Unknown("lost".into())), Err(moved()), Ok(None), Ok(Some(last))];
        first.fake.0.once_replies.lock().unwrap().extend(replies);
        assert_eq!((first.client().put("b", "v").await.unwrap(), second.fake.count("write")), expected);
        assert_eq!(first.fake.count("write"), 3);
    }
}

/// Catches: a client that waits for a removed group for ever; a write that leaves it with an unknown outcome.
#[tokio::test]
async fn only_calls_without_an_open_attempt_leave_a_dead_group() {
    let (first, second) = two_groups().await;
    let client = first.client();
    client.store_map().await.unwrap().unwrap();
    // The second group gets the key `wait`, too.
    let mut map = first.fake.0.store_map.lock().unwrap().clone().unwrap();
    map.map.as_mut().unwrap().claims.insert(2, GroupClaim { number: 2, keys: KeySpan::default().into() });
    *first.fake.0.store_map.lock().unwrap() = Some(map);
    client.store_map().await.unwrap();
    let (hasty, removing) = (client.with_deadline(Duration::from_secs(2)), async {
        second.fake.0.arrived.notified().await;
        second.kill().await;
        share_map(&[&first], 3);
        tokio::join!(client.get("bb"), client.put("b", "v"))
    });
    let (open, later) = tokio::join!(hasty.put("wait", "v"), removing);
    assert!(open.unwrap_err().may_have_happened());
    assert_eq!((later, first.fake.count("write")), ((Ok(None), Ok(100)), 1));
}

/// Catches: a write that waits for its answer at the former addresses of its group.
#[tokio::test]
async fn open_write_finds_its_group_at_new_addresses() {
    let (first, second) = two_groups().await;
    let (client, relocated) = (first.client(), group(2).await);
    first.fake.fail_next([moved()]);
    second.fake.fail_next(vec![KvError::Unknown("lost".into()); 1_000]);
    let relocating = async {
        wait().until(async || second.fake.count("write"), |calls| *calls > 0).await;
        second.kill().await;
        share_map(&[&first, &relocated], 2);
    };
    assert_eq!(tokio::join!(client.put("b", "v"), relocating).0, Ok(100));
    assert!(relocated.fake.0.once_requests.lock().unwrap().pop().unwrap().is_repeated);
}

/// Catches: a node of another cluster that gets keys; a client that refuses a restored group after it was attached.
#[tokio::test]
async fn only_the_map_gives_a_group_a_new_identity() {
    let (first, second) = two_groups().await;
    let client = first.client();
    second.fake.0.cluster.lock().unwrap().number += 1;
    first.fake.fail_next([moved()]);
    assert_eq!(client.get("b").await.unwrap_err().cause(), Some(Cause::GroupDown));
    share_map(&[&first, &second], 2);
    assert_eq!((client.get("b").await, second.fake.count("get")), (Ok(None), 1));
}

/// Catches: attempts without a pause.
#[tokio::test]
async fn keys_without_an_owner_end_at_the_deadline() {
    let (first, second) = two_groups().await;
    [&first, &second].into_iter().for_each(|node| node.fake.fail_next(vec![moved(); 100]));
    let error = first.client().with_deadline(Duration::from_secs(1)).get("b").await.unwrap_err();
    assert!(matches!(&error, Error::Deadline { .. }), "{error}");
}

/// Catches: a watch that gets a further feed with each move; a change that comes again after two feeds have merged.
#[tokio::test]
async fn feeds_in_one_group_merge() {
    let node = group(1).await;
    let changes = [("a", 4), ("b", 5), ("c", 6), ("bb", 8)];
    node.fake.keys().map.extend(changes.map(|(key, revision)| (key.into(), ("".into(), revision))));
    let position = format!(":3,62:9,63:3@{}", node.fake.0.cluster.lock().unwrap()).parse().unwrap();
    let mut watch = node.client().resume_at(Scan::all(), &position);
    let mut keys: Vec<_> = watch.by_ref().take(2).map_ok(|change| change.key).try_collect().await.unwrap();
    keys.sort();
    assert_eq!(keys, ["a", "c"]);
    node.fake.keys().map.insert("b".into(), ("".into(), 10));
    assert_eq!(watch.try_next().await.unwrap().unwrap().revision, 10);
    let merging = async {
        wait().until(async || node.fake.count("watch all keys"), |calls| *calls >= 2).await;
    };
    tokio::select! {
        change = watch.next() => panic!("{change:?}"),
        merged = tokio::time::timeout(Duration::from_secs(60), merging) => merged.unwrap(),
    }
}
