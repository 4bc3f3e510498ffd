//! Watchers and mirrors of real nodes.
//!
//! `KV_WATCHERS` sets the number of waiting watchers.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::{Batch, Bytes, Error, Mirrored, Revision, Scan};
use kv_tests::{Cluster, Launch, Node, Process, files, kvadmin_command, number_from_env, wait};
use tokio::task::{JoinSet, block_in_place};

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

/// Catches: a restart that loses the changes; a stop that waits for watchers; a gap that is not reported.
#[tokio::test(flavor = "multi_thread")]
async fn kvadmin_watches_through_restarts_and_reports_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    // An address that no other process takes between two starts.
    let address = Cluster::new(dir.path(), Path::new("")).addresses[&1].clone();
    let start = || {
        block_in_place(|| {
            Launch::new(dir.path())
                .listen(&address)
                .setting("engine.change_list_bytes", "1KiB")
                .setting("engine.change_log_bytes", "0")
                .start()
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
    let batch = (0..40).fold(Batch::new().delete("k/gone"), |batch, _| batch.put("other", ""));
    client.commit(batch).await.unwrap();
    node.kvadmin(["watch", "--after", &before_gap.to_string()])
        .fails_with_code(1, &["changes are missing", "--after"]);
    // The key must outlive the listing after the gap, also on a busy machine.
    let last = client.put_with_ttl("k/short", "", Duration::from_secs(4)).await.unwrap();
    catch_up(&mut events, &mut keys, last).await;
    assert_eq!(keys, [("k/kept".into(), kept), ("k/short".into(), last)].into());
    let mut events = events.try_filter(|event| std::future::ready(!matches!(event, Mirrored::Current(_))));
    let expired = tokio::time::timeout(Duration::from_secs(9), events.try_next()).await;
    assert_eq!(expired.unwrap(), Ok(Some(Mirrored::Gone("k/short".into()))));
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
