//! Watchers, mirrors, and the recipes that build on them.
//!
//! `KV_CHANGES` sets the number of changes under faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::recipes::{Lock, PrefixCache, WorkQueue};
use kv_client::{Batch, Bytes, Change, Client, Error, Expect, Mirrored, Revision, Scan, WatchPosition};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::{IDS, next_node, number_from_env, wait};
use tokio::sync::watch;
use tokio::task::JoinSet;

const MIB: u64 = 1 << 20;

/// Key and length of the value of each change.
type Changes = BTreeMap<Revision, (Bytes, Option<u64>)>;

fn summary(change: &Change) -> (Bytes, Option<u64>) {
    (change.key.clone(), change.put.as_ref().map(|put| put.value_bytes))
}

async fn now(client: &Client) -> WatchPosition {
    client.watch(Scan::all(), None).position().await.unwrap()
}

/// Waits until this number of calls wait on a single node.
pub async fn wait_for_waiting(node: &SimulatedCluster, calls: u32) {
    wait()
        .until(async || node.metric(1, "kvnode_watch_waiting"), |waiting| *waiting == f64::from(calls))
        .await;
}

/// Applies events to `keys` until the mirror has reached `revision`.
async fn catch_up(
    events: &mut BoxStream<'static, Result<Mirrored, Error>>,
    keys: &mut BTreeMap<Bytes, Revision>,
    revision: Revision,
) {
    loop {
        match events.next().await.unwrap().unwrap() {
            Mirrored::Put(change) => {
                assert!(keys.insert(change.key, change.revision) < Some(change.revision))
            }
            Mirrored::Gone(key) => drop(keys.remove(&key)),
            Mirrored::Current(position) if position.revision >= revision => return,
            Mirrored::Current(_) => {}
        }
    }
}

/// Catches: a kind of write that is not reported, or wrongly; a report of a refused write, or of the parts of a value.
#[test]
fn each_kind_of_write_is_one_change() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let (begin, hour) = (now(&client).await, Duration::from_secs(3600));
        client.put("a", "old").await.unwrap();
        client.commit(Batch::new().check("a", Expect::Absent).put("refused", "")).await.unwrap_err();
        let batch = client
            .commit(Batch::new().put_with_ttl("a", "new", hour).delete("b").add("c", -10))
            .await
            .unwrap();
        client
            .put_stream("d", stream::iter([Ok::<_, &str>(vec![7; 9 * MIB as usize].into())]))
            .await
            .unwrap();
        client.put("e", vec![1; MIB as usize]).await.unwrap();
        client.put("f", vec![1; MIB as usize + 1]).await.unwrap();
        let changes: Vec<_> =
            client.resume(Scan::all().value_bytes_max(MIB).limit(7), begin).try_collect().await.unwrap();
        let lengths = [("a", 3), ("a", 3), ("b", 0), ("c", 3), ("d", 9 * MIB), ("e", MIB), ("f", MIB + 1)];
        let expected = lengths.map(|(key, bytes)| (Bytes::from(key), Some(bytes).filter(|bytes| *bytes > 0)));
        assert_eq!(changes.iter().map(summary).collect::<Vec<_>>(), expected);
        let value = |change: &Change| Some(change.put.clone()?.value?.len() as u64);
        assert_eq!(
            changes.iter().map(value).collect::<Vec<_>>(),
            [None, Some(3), None, Some(3), None, Some(MIB), None]
        );
        assert_eq!(
            changes[1].put.clone().unwrap().expires_at,
            client.get("a").await.unwrap().unwrap().expires_at
        );
        let rest_of_batch = client.watch(Scan::range("b".."d"), Some(batch + 1)).try_next().await;
        assert_eq!(rest_of_batch.unwrap().unwrap().revision, batch + 2);

        let foreign = WatchPosition { cluster: Some(Default::default()), ..begin };
        assert!(matches!(
            client.resume(Scan::all(), foreign).try_next().await,
            Err(Error::ForeignCluster { .. })
        ));
        assert!(matches!(
            client.watch(Scan::all(), Some(u64::MAX)).try_next().await,
            Err(Error::Compacted { .. })
        ));
        for range in [Scan::all().value_bytes_max(MIB + 1), Scan::all().reverse()] {
            let mut changes = client.watch(range, Some(0));
            assert!(
                matches!(changes.next().await, Some(Err(Error::Invalid(_))))
                    && changes.next().await.is_none()
            );
        }
    });
}

/// Catches: watchers that keep other clients out.
#[test]
fn waiting_watchers_give_their_connections_to_new_clients() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.connections_max", 2).start().await;
        let mut watchers = JoinSet::new();
        for client in [node.client(), node.client()] {
            watchers.spawn(async move {
                client.watch(Scan::all(), None).try_next().await.unwrap().unwrap().revision
            });
        }
        wait_for_waiting(&node, 2).await;
        let revision = node.client().with_deadline(Duration::from_secs(8)).put("key", "").await.unwrap();
        assert_eq!(watchers.join_all().await, [revision; 2]);
    });
}

/// Catches: a change that is lost, repeated or out of order when a watcher continues on another node.
#[test]
#[ignore = "a stress test: `.ci/long` runs it"]
fn watchers_get_each_change_once_while_nodes_fail() {
    simulate(async |world| {
        const FAULTS: u64 = 6;
        let total = number_from_env("KV_CHANGES", 2_400);
        let cluster = world.nodes(3).setting("engine.change_log_bytes", 0);
        // Enough for half of the changes.
        let mut cluster = cluster.setting("engine.change_list_bytes", total * 18).start().await;
        let client = || cluster.client().with_deadline(Duration::from_secs(60));
        let (reader, written) = (client(), Arc::new(watch::Sender::new(Changes::new())));
        let (begin, range) = (now(&reader).await.revision, Scan::prefix("k/"));
        let (mut writers, mut watchers) = (JoinSet::new(), JoinSet::new());
        let (mut events, mut mirrored) = (reader.mirror(range.clone()), BTreeMap::new());
        catch_up(&mut events, &mut mirrored, 0).await;
        for number in 0..6 {
            let (client, range) = (if number % 2 == 0 { client() } else { client().stale() }, range.clone());
            let mut progress = written.subscribe();
            watchers.spawn(async move {
                let (mut seen, mut gaps, mut after) = (Changes::new(), Vec::new(), begin);
                let mut changes = client.watch(range.clone(), Some(after));
                while seen.last_key_value().is_none_or(|(_, (key, _))| key != "k/last") {
                    match changes.next().await.unwrap() {
                        Ok(change) => {
                            assert!(std::mem::replace(&mut after, change.revision) < change.revision);
                            seen.insert(after, summary(&change));
                        }
                        Err(Error::Compacted { oldest }) => {
                            gaps.push(std::mem::replace(&mut after, oldest) + 1..=oldest);
                            changes = client.watch(range.clone(), Some(oldest));
                        }
                        Err(error) => unreachable!("{error}"),
                    }
                    // Two watchers are slow, one of them too slow.
                    let needed = [0, 0, 0, 0, total / 8, total * 3 / 4][number];
                    progress.wait_for(|written| written.len() as u64 >= needed).await.unwrap();
                }
                (number, seen, gaps)
            });
        }
        for writer in 0..4 {
            let (client, written) = (client(), written.clone());
            writers.spawn(async move {
                for round in 0..total / 8 {
                    let [put, deleted] = [round * 7 + writer, round * 3]
                        .map(|number| Bytes::from(format!("k/{}", number % 500)));
                    let batch = Batch::new()
                        .put(&put, vec![0; round as usize % 2_000])
                        .delete(&deleted)
                        .put("other", "");
                    let revision = client.commit(batch).await.unwrap();
                    written.send_modify(|written| {
                        written
                            .extend([(revision, (put, Some(round % 2_000))), (revision + 1, (deleted, None))])
                    });
                    if round % 8 == 0 {
                        let refused = client
                            .commit(Batch::new().check("other", Expect::Absent).put("k/refused", ""))
                            .await;
                        assert!(matches!(refused, Err(Error::Refused { .. })));
                    }
                }
            });
        }
        for fault in 1..=FAULTS {
            written
                .subscribe()
                .wait_for(|written| written.len() as u64 >= total * fault / (FAULTS + 1))
                .await
                .unwrap();
            let leader = cluster.leader().await;
            match fault % 3 {
                0 => {
                    for id in IDS {
                        cluster.terminate(id).await;
                        cluster.launch(id).await;
                    }
                }
                1 => {
                    for id in [leader, next_node(leader)] {
                        cluster.kill(id);
                        cluster.launch(id).await;
                    }
                }
                _ => {
                    for follower in IDS.filter(|id| *id != leader) {
                        world.net().cut(leader, follower);
                        world.net().cut(follower, leader);
                    }
                    cluster.leader_after(leader).await;
                    world.net().heal();
                }
            }
        }
        writers.join_all().await;
        let last = reader.put("k/last", "").await.unwrap();
        written.send_modify(|written| drop(written.insert(last, ("k/last".into(), Some(0)))));
        for (number, seen, gaps) in watchers.join_all().await {
            let mut expected = written.borrow().clone();
            expected.retain(|revision, _| gaps.iter().all(|gap| !gap.contains(revision)));
            eprintln!("watcher {number}: {} changes, {} gaps", seen.len(), gaps.len());
            assert!(seen == expected && (number == 5) != gaps.is_empty(), "watcher {number}: {gaps:?}");
        }
        catch_up(&mut events, &mut mirrored, last).await;
        assert_eq!(
            Ok(mirrored),
            reader.scan(range).map_ok(|item| (item.key, item.revision)).try_collect().await
        );
    });
}

/// Catches: a lock that is not kept alive; a job that is lost with its worker, or done twice; a cache that keeps a key.
#[test]
fn job_of_a_dead_worker_goes_to_another_one() {
    simulate(async |world| {
        const TTL: Duration = Duration::from_secs(1);
        let mut node = world.nodes(1).start().await;
        let client = node.client();
        let (queue, cache) =
            (WorkQueue::new(&client, "queue/"), PrefixCache::open(&client, "queue/").await.unwrap());
        let held = Lock::acquire(&client, "held", TTL * 3).await.unwrap();
        queue.push("0").await.unwrap();
        drop(queue.take(TTL * 4).await.unwrap());
        let mut workers = JoinSet::new();
        for queue in [queue.clone(), queue.clone(), queue.clone()] {
            workers.spawn(async move {
                for _ in 0..10 {
                    let job = queue.take(TTL * 10).await.unwrap();
                    let results = Batch::new().add([b"done/", &job.content[..]].concat(), 1);
                    job.finish(results).await.unwrap();
                }
            });
        }
        for number in 1..30 {
            queue.push(number.to_string()).await.unwrap();
        }
        workers.join_all().await;
        let done: Vec<_> = client
            .scan(Scan::prefix("done/"))
            .map_ok(|item| item.value.unwrap())
            .try_collect()
            .await
            .unwrap();
        assert_eq!(done, ["1"; 30]);
        assert!(Lock::try_acquire(&client, "held", TTL).await.unwrap().is_none());
        held.release().await.unwrap();

        let long = vec![7; (1 << 20) + 1];
        cache.wait_for(client.put("queue/long", long.clone()).await.unwrap()).await.unwrap();
        assert_eq!(cache.get("queue/long").await, Ok(Some(long.into())));
        node.kill(1);
        assert_eq!(cache.get("queue/next").await, Ok(Some("30".into())));
        assert_eq!(cache.get(format!("queue/job/{:019}", 1)).await, Ok(None));
    });
}
