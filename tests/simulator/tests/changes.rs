//! Detailed watches, and changes that come from files.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_client::{
    Batch, BucketCalls, Bytes, ChangeKind, Client, DetailedWatch, Error, FeedChange, Scan, StorePosition,
    UserRole,
};
use kv_simulator::{SimulatedCluster, simulate};
use tokio::time::sleep;

use crate::ranges::Groups;
use crate::users::user;

/// Returns a watch that has begun, and its position.
pub async fn watch_from_now(client: &Client, prefix: &'static str) -> (DetailedWatch, StorePosition) {
    let mut watch = DetailedWatch::new(client, Scan::prefix(prefix), None);
    let position = watch.store_position().await.unwrap();
    (watch, position)
}

pub async fn next_change(watch: &mut DetailedWatch) -> FeedChange {
    let next = tokio::time::timeout(Duration::from_secs(5), watch.next()).await;
    next.unwrap().unwrap().unwrap()
}

/// Puts more keys than a list of 1 KiB has space for, and flushes them on all nodes.
async fn overflow_lists(cluster: &SimulatedCluster, writes: u32) {
    let client = cluster.client();
    for _ in 0..writes {
        client.commit((0..500).fold(Batch::new(), |batch, _| batch.put("other", ""))).await.unwrap();
    }
    for id in cluster.ids() {
        cluster.client_of(id).get("other").await.unwrap();
        cluster.client_of(id).admin().flush().await.unwrap();
    }
}

/// Catches: new tags that look like a put; a copy of an object onto itself that does not; an amendment whose revision is not
/// that of its key, above all after a move.
#[test]
fn each_kind_is_reported_with_the_revision_of_its_key() {
    simulate(async |world| {
        let store = Groups::start([1, 1].map(|count| world.nodes(count))).await;
        let client = store.client();
        store.change(RangeCommand::Pause(true)).await;
        store.change(RangeCommand::AllowAll).await;
        store.s3(1).ask("PUT /shop").await.ok();
        BucketCalls::new(&client).prepare().await.unwrap();
        let (mut watch, _) = watch_from_now(&client, "shop/").await;
        for is_moved in [false, true] {
            if is_moved {
                store.move_to(KeySpan::prefix(b"shop/"), 2).await;
            }
            for (key, bytes) in [("shop/short", 10), ("shop/in-parts", 9 << 20)] {
                let value = stream::iter([Ok::<_, Error>(Bytes::from(vec![7; bytes]))]);
                let revision = client.put_stream(key, value).await.unwrap();
                let written_at = client.info(key).await.unwrap().unwrap().written_at.unwrap();
                let put = next_change(&mut watch).await;
                assert_eq!(
                    (put.kind, put.change.revision, put.version_id),
                    (ChangeKind::Put, revision, None)
                );
                assert!(put.changed_at.abs_diff(written_at) <= 2, "{put:?} {written_at}");

                sleep(Duration::from_secs(3)).await;
                let tags = [("seen".into(), "yes".into())].into();
                assert_eq!(BucketCalls::new(&client).retag(&key.into(), &tags).await, Ok(true));
                let info = client.info(key).await.unwrap().unwrap();
                let tagged = next_change(&mut watch).await;
                assert_eq!((tagged.kind, tagged.change.revision), (ChangeKind::Amendment, info.revision));
                assert_eq!(info.written_at, Some(written_at));

                let revision = client.touch(key, Duration::from_secs(3600)).await.unwrap();
                let touched = next_change(&mut watch).await;
                assert_eq!((touched.kind, Some(touched.change.revision)), (ChangeKind::Amendment, revision));
                assert_eq!(client.info(key).await.unwrap().unwrap().attributes, info.attributes);

                let path = format!("/{key}");
                let copy = [("x-amz-copy-source", &*path), ("x-amz-metadata-directive", "REPLACE")];
                store.s3(1).send(&format!("PUT {path}"), &copy, "").await.ok();
                assert_eq!(next_change(&mut watch).await.kind, ChangeKind::Put);

                client.delete(key).await.unwrap();
                assert_eq!(next_change(&mut watch).await.kind, ChangeKind::Delete);
            }
        }
    });
}

/// Catches: a crash that costs a watcher its changes; a quiet range that needs a call for each 1,024 changes of other keys; an
/// age that hides a backlog.
#[test]
fn changes_come_from_files_after_a_crash() {
    simulate(async |world| {
        const ABSENCE: Duration = Duration::from_secs(120);
        let mut node = world.nodes(1).setting("engine.change_list_bytes", "1KiB").start().await;
        // The oldest file has no change.
        node.client().admin().add_user(&user("reader", UserRole::Read, "k/")).await.unwrap();
        node.terminate(1).await;
        node.launch(1).await;
        let client = node.client();
        let (_, position) = watch_from_now(&client, "k/").await;
        let first = client.put("k/a", "1").await.unwrap();
        sleep(ABSENCE).await;
        overflow_lists(&node, 30).await;
        let second = client.delete("k/a").await.unwrap();
        node.kill(1);
        node.launch(1).await;
        assert!(node.metric(1, "kvnode_change_log_bytes") > 15_000.0 * 28.0);
        assert!(node.metric(1, "kvnode_change_list_seconds") >= ABSENCE.as_secs_f64() - 1.0);

        let plain = client.resume_at(Scan::prefix("k/").limit(2), &position);
        assert_eq!(plain.map_ok(|change| change.revision).try_collect().await, Ok(vec![first, second]));
        let mut watch = DetailedWatch::new(&client, Scan::prefix("k/"), Some(&position));
        assert!(watch.age() > ABSENCE * 1000);
        watch.store_position().await.unwrap();
        assert!((ABSENCE - Duration::from_secs(1)..ABSENCE * 2).contains(&watch.age()), "{:?}", watch.age());
        assert_eq!(next_change(&mut watch).await.change.revision, first);
        assert_eq!(next_change(&mut watch).await.change.revision, second);
        assert!(watch.age() < Duration::from_secs(2), "{:?}", watch.age());
        let is_call = |series: &str| {
            series.starts_with("kvnode_request_seconds_count") && series.contains("\"changes\"")
        };
        assert!((1.0..8.0).contains(&node.metric_sum(1, is_call)), "{}", node.metric_sum(1, is_call));
    });
}

/// Catches: a gap although a member has the changes: because the client is new, or because this member is down for a while.
#[test]
fn gap_is_reported_only_if_all_members_lack_the_changes() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).setting("engine.change_list_bytes", "1KiB");
        cluster.set(&[1, 2], "engine.change_log_bytes", 0);
        let mut cluster = cluster.start().await;
        if cluster.leader().await == 3 {
            cluster.terminate(3).await;
            cluster.leader_after(3).await;
            cluster.launch(3).await;
        }
        let (_, position) = watch_from_now(&cluster.client(), "k/").await;
        let revision = cluster.client().put("k/a", "").await.unwrap();
        overflow_lists(&cluster, 1).await;
        let first = async |client: Client| {
            let mut watch = DetailedWatch::new(&client, Scan::prefix("k/"), Some(&position));
            watch.next().await.unwrap().map(|first| first.change.revision)
        };
        assert_eq!(first(cluster.client_of(cluster.leader().await)).await, Ok(revision));

        cluster.kill(3);
        let failure = first(cluster.client()).await.unwrap_err();
        assert!(
            matches!(&failure, Error::Unreachable { endpoints, .. } if *endpoints == [cluster.address(3)]),
            "{failure}"
        );
        cluster.set(&[3], "engine.change_log_bytes", 0);
        cluster.launch(3).await;
        overflow_lists(&cluster, 1).await;
        let mapped = world.mapped_client(&cluster.ids(), true).build().unwrap();
        for client in [cluster.client(), mapped] {
            let failure = first(client).await;
            assert!(matches!(failure, Err(Error::Compacted { .. })), "{failure:?}");
        }
    });
}

/// Catches: names of keys that reach a user who may not read them, or no longer.
#[test]
fn user_gets_only_the_changes_of_its_prefixes() {
    simulate(async |world| {
        let node = world.nodes(1).setting("engine.change_list_bytes", "1KiB").start().await;
        let admin = node.client();
        let token = admin.admin().add_user(&user("reader", UserRole::Read, "k/")).await.unwrap();
        let reader = world.client().endpoints(node.addresses()).token(token.reveal()).build().unwrap();
        let (mut watch, position) = watch_from_now(&reader, "k/").await;
        admin.commit(Batch::new().put("k", "").put("k0", "").put("k/a", "")).await.unwrap();
        overflow_lists(&node, 1).await;
        assert_eq!(next_change(&mut watch).await.change.key, "k/a");
        for range in [Scan::all(), Scan::prefix("k")] {
            let refused = DetailedWatch::new(&reader, range, Some(&position)).try_next().await;
            assert!(matches!(refused, Err(Error::Denied(_))), "{refused:?}");
        }
        let waiting = tokio::spawn(async move { watch.try_next().await });
        crate::watch::wait_for_waiting(&node, 1).await;
        admin.admin().remove_user("reader").await.unwrap();
        admin.put("k/b", "").await.unwrap();
        assert!(matches!(waiting.await.unwrap(), Err(Error::Denied(_))));
    });
}
