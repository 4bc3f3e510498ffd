//! Watchers and mirrors of real nodes.
//!
//! `KV_CHANGES` sets the number of changes under faults, `KV_WATCHERS` that of waiting watchers.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::{Batch, Bytes, Change, Client, Error, Expect, Mirrored, Revision, Scan, WatchPosition};
use kv_tests::{
    Cluster, IDS, Launch, Node, PassedBytes, Process, files, kvadmin_command, next_node, number_from_env,
    wait,
};
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};

const MIB: u64 = 1 << 20;

/// Key and length of the value of each change.
type Changes = BTreeMap<Revision, (Bytes, Option<u64>)>;

fn summary(change: &Change) -> (Bytes, Option<u64>) {
    (change.key.clone(), change.put.as_ref().map(|put| put.value_bytes))
}

async fn now(client: &Client) -> WatchPosition {
    client.watch(Scan::all(), None).position().await.unwrap()
}

/// Waits until this number of calls wait on the node.
async fn wait_for_waiting(node: &Node, calls: u64) {
    let line = format!("\nkvnode_watch_waiting {calls}\n");
    wait()
        .until(async || block_in_place(|| node.http_get("/metrics")).1, |metrics| metrics.contains(&line))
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
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_write_is_one_change() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let client = node.client();
    let (begin, hour) = (now(&client).await, Duration::from_secs(3600));
    client.put("a", "old").await.unwrap();
    client.commit(Batch::new().check("a", Expect::Absent).put("refused", "")).await.unwrap_err();
    let batch =
        client.commit(Batch::new().put_with_ttl("a", "new", hour).delete("b").add("c", -10)).await.unwrap();
    client.put_stream("d", stream::iter([Ok::<_, &str>(vec![7; 9 * MIB as usize].into())])).await.unwrap();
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
            matches!(changes.next().await, Some(Err(Error::Invalid(_)))) && changes.next().await.is_none()
        );
    }
}

/// Catches: a restart that loses the changes; a stop that waits for watchers; a gap that is not reported.
#[tokio::test(flavor = "multi_thread")]
async fn kvadmin_watches_through_restarts_and_reports_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    // An address that no other process takes between two starts.
    let address = Cluster::new(dir.path(), Path::new("")).addresses[&1].clone();
    let start = || {
        block_in_place(|| {
            Launch::new(dir.path()).listen(&address).setting("engine.change_list_bytes", "1KiB").start()
        })
    };
    let mut node = start();
    let client = node.client();
    let first = client.put("before", "").await.unwrap().to_string();
    let watcher = Process::spawn(kvadmin_command(&address).args(["watch", "k/", "--values=9", "--limit=3"]));
    wait_for_waiting(&node, 1).await;
    let mut lines = vec![format!("{}\tput\tk/a\t3\ta\\x0ab", client.put("k/a", "a\nb").await.unwrap())];
    for is_clean in [true, false] {
        assert_eq!(block_in_place(|| watcher.line()).as_ref(), lines.last());
        wait_for_waiting(&node, 1).await;
        let began = Instant::now();
        drop(if is_clean { node.terminate() } else { node.kill() });
        assert!(began.elapsed() < Duration::from_secs(4));
        node = start();
        lines.push(format!("{}\tdelete\tk/a", client.delete("k/a").await.unwrap()));
        if is_clean {
            let past = node.kvadmin(["watch", "--limit=2", "--after", &first]).expect_code(0);
            assert_eq!(past, lines.join("\n").replace("\ta\\x0ab", "") + "\n");
        }
    }
    watcher.wait().expect_code(0);

    let (mut events, mut keys) = (client.mirror(Scan::prefix("k/")), BTreeMap::new());
    let (kept, before_gap) =
        (client.put("k/kept", "").await.unwrap(), client.put("k/gone", "").await.unwrap());
    catch_up(&mut events, &mut keys, before_gap).await;
    let batch = (0..20).fold(Batch::new().delete("k/gone"), |batch, _| batch.put("other", ""));
    client.commit(batch).await.unwrap();
    let last = client.put_with_ttl("k/short", "", Duration::from_secs(2)).await.unwrap();
    node.kvadmin(["watch", "--after", &before_gap.to_string()])
        .fails_with_code(1, &["changes are missing", "--after"]);
    catch_up(&mut events, &mut keys, last).await;
    assert_eq!(keys, [("k/kept".into(), kept), ("k/short".into(), last)].into());
    let mut events = events.try_filter(|event| std::future::ready(!matches!(event, Mirrored::Current(_))));
    let expired = tokio::time::timeout(Duration::from_secs(8), events.try_next()).await;
    assert_eq!(expired.unwrap(), Ok(Some(Mirrored::Gone("k/short".into()))));
}

/// Catches: a watcher that sees other keys than its user may read, or goes on after the user was removed.
#[tokio::test(flavor = "multi_thread")]
async fn watch_ends_with_the_right_of_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let token = node.kvadmin(["user", "add", "ann", "--role=read", "--prefix=ann/"]).expect_code(0);
    let ann = Client::builder().endpoints(&node.listen).token(token).build().unwrap();
    assert!(matches!(ann.watch(Scan::all(), None).next().await, Some(Err(Error::Denied(_)))));
    assert!(matches!(ann.mirror(Scan::prefix("an")).next().await, Some(Err(Error::Denied(_)))));
    let watching = tokio::spawn(async move { ann.watch(Scan::prefix("ann/"), None).next().await });
    wait_for_waiting(&node, 1).await;
    node.kvadmin(["user", "remove", "ann"]).expect_code(0);
    node.client().put("ann/secret", "").await.unwrap();
    assert!(matches!(watching.await.unwrap(), Some(Err(Error::Denied(_)))));
}

/// Catches: watchers that keep other clients out.
#[tokio::test(flavor = "multi_thread")]
async fn waiting_watchers_give_their_connections_to_new_clients() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.connections_max", 2).start();
    let mut watchers = JoinSet::new();
    for client in [node.client(), node.client()] {
        watchers.spawn(
            async move { client.watch(Scan::all(), None).try_next().await.unwrap().unwrap().revision },
        );
    }
    wait_for_waiting(&node, 2).await;
    let revision = node.client().with_deadline(Duration::from_secs(8)).put("key", "").await.unwrap();
    assert_eq!(watchers.join_all().await, [revision; 2]);
}

/// Catches: a limit of calls on a connection that makes watchers wait for each other. Also measures what they cost.
#[tokio::test(flavor = "multi_thread")]
async fn many_watchers_wait_beside_writes() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = ["a", "b"].map(|name| Node::start(&dir.path().join(name)));
    let count = number_from_env("KV_WATCHERS", 600);
    let (rounds, seconds) = if count > 600 { (4, "50") } else { (1, "1") };
    let measure = |address: &str, process| {
        let before = files::processor_time(process);
        let bench =
            ["-o=json", "bench", "--workload=fill", "--value-size=256", "--clients=64", "--seconds", seconds];
        let report = kv_tests::kvadmin(address, bench).json_with_code(0);
        let (time, rate) =
            (files::processor_time(process) - before, report["ops_per_second"].as_f64().unwrap());
        format!("{rate:.0} puts/s, {:.2} us each", time.as_secs_f64() * 1e6 / report["ops"].as_f64().unwrap())
    };
    for round in 0..rounds {
        // Both nodes work at the same time, so that the noise of the machine is the same for both.
        let (node, other) = (&nodes[round % 2], &nodes[1 - round % 2]);
        let (client, mut watchers) = (node.client(), JoinSet::new());
        for number in 0..count {
            let mut changes = client.watch(Scan::prefix(format!("user/{number}/")), None);
            watchers.spawn(async move { changes.try_next().await.unwrap().unwrap().key });
        }
        wait_for_waiting(node, count).await;
        let [alone, watched] = block_in_place(|| {
            let addresses = [other, node].map(|node| (node.listen.clone(), node.process.id()));
            std::thread::scope(|scope| {
                addresses
                    .map(|(address, process)| scope.spawn(move || measure(&address, process)))
                    .map(|thread| thread.join().unwrap())
            })
        });
        eprintln!("alone: {alone}; beside {count} watchers: {watched}");
        let mut keys: Vec<_> = (0..count).map(|number| Bytes::from(format!("user/{number}/name"))).collect();
        client.commit(keys.iter().fold(Batch::new(), |batch, key| batch.put(key, ""))).await.unwrap();
        let mut woken = watchers.join_all().await;
        [&mut keys, &mut woken].into_iter().for_each(|keys| keys.sort());
        assert_eq!(woken, keys);
    }
}

/// Catches: a change that is lost, repeated or out of order when a watcher continues on another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn watchers_get_each_change_once_while_nodes_fail() {
    const FAULTS: u64 = 6;
    let (dir, total) = (tempfile::tempdir().unwrap(), number_from_env("KV_CHANGES", 6_000));
    let cluster = Cluster::linked(dir.path(), Path::new(env!("CARGO_BIN_EXE_faulty_node")));
    // Enough for half of the changes.
    let mut cluster = cluster.setting("engine.change_list_bytes", total * 40).start();
    let client = || {
        Client::builder()
            .endpoints(cluster.addresses.values())
            .deadline(Duration::from_secs(60))
            .build()
            .unwrap()
    };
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
                let [put, deleted] =
                    [round * 7 + writer, round * 3].map(|number| Bytes::from(format!("k/{}", number % 500)));
                let batch =
                    Batch::new().put(&put, vec![0; round as usize % 2_000]).delete(&deleted).put("other", "");
                let revision = client.commit(batch).await.unwrap();
                written.send_modify(|written| {
                    written.extend([(revision, (put, Some(round % 2_000))), (revision + 1, (deleted, None))])
                });
                if round % 8 == 0 {
                    let refused =
                        client.commit(Batch::new().check("other", Expect::Absent).put("k/refused", "")).await;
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
            0 => block_in_place(|| IDS.for_each(|id| _ = (cluster.terminate_one(id), cluster.launch(id)))),
            1 => block_in_place(|| {
                [leader, next_node(leader)]
                    .into_iter()
                    .for_each(|id| _ = (cluster.kill(id), cluster.launch(id)))
            }),
            _ => {
                cluster.limit(leader, PassedBytes::Nothing, PassedBytes::Nothing);
                cluster.leader_after(leader).await;
                cluster.heal();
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
    assert_eq!(Ok(mirrored), reader.scan(range).map_ok(|item| (item.key, item.revision)).try_collect().await);
}
