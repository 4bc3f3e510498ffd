//! Moves between two groups of three real nodes, while leaders are killed and links are cut.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use kv_api::ranges::{GroupId, KeySpan, MovePhase, RangeCommand, SpanSet, StoreStatus};
use kv_client::recipes::Lock;
use kv_client::{
    Attributes, Batch, Bytes, Client, Error, Multipart, PartReader, PartWindow, Revision, Scan, ValuePart,
};
use kv_tests::{Cluster, PassedBytes, number_from_env, seed};
use kvnode::server::NodeEnvironment;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;

use super::{Groups, is_idle, new_cluster, owns};
use crate::linearizable::clients::{Protocol, Shared, Worker};
use crate::linearizable::model;

/// Rule with all keys that move. Each register of a [`Worker`] is a unit.
const RULE: &str = "keys/";
/// Unit with the counter.
const COUNTED: &str = "keys/counted/";
const COUNTER: &str = "keys/counted/sum";
/// Last key that watchers see.
const LAST: &str = "keys/counted/last";
const LONG: &str = "keys/long/value";
/// More than a download reads ahead.
const LONG_BYTES: usize = 12 << 20;
const JOINED: &str = "keys/long/joined";
const PART_BYTES: usize = 100_000;
/// Pause between two calls of a client.
const THINK: Duration = Duration::from_millis(30);

type Stop = watch::Receiver<bool>;

/// Catches: a write, a change or a part that a move loses or repeats; a revision that changes with its group; a key that
/// expires early or returns; a move that stays half done after a new leader or a partition.
///
/// `KV_MOVES` sets the number of completed moves. `KV_PROGRAMS` may have a `faulty_node`, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn programs_notice_no_move_under_faults() {
    let (moves, mut rng) = (number_from_env("KV_MOVES", 2), StdRng::seed_from_u64(seed()));
    let mut groups = start_linked().await;
    let (client, shared, (stop, stopped)) = (groups.client(), Shared::new(), watch::channel(false));
    let mut long = vec![0; LONG_BYTES];
    long.chunks_mut(1 << 16).for_each(|chunk| rng.fill_bytes(&mut chunk[..1_000]));
    client.put_reader(LONG, &long[..], Default::default()).await.unwrap();
    let lock = Lock::acquire(&client, "keys/locked/lock", Duration::from_secs(60)).await.unwrap();
    let (first, _) = client.commit_with_sums(Batch::new().add(COUNTER, 0)).await.unwrap();

    let worker = |number: u32, rng: &mut StdRng| {
        let addresses = &groups.clusters[&(number as GroupId % 2 + 1)].addresses;
        Worker::new(number, addresses, StdRng::from_rng(rng), shared.clone())
    };
    let protocols = (0..).zip([Protocol::Native, Protocol::Http, Protocol::Native]);
    let workers: JoinSet<_> = protocols
        .map(|(number, protocol)| worker(number, &mut rng).over(protocol).run(stopped.clone()))
        .collect();
    let reader = worker(3, &mut rng);
    let adders: JoinSet<_> = (0..2).map(|_| add(groups.client(), stopped.clone())).collect();
    let watchers =
        JoinSet::from_iter([groups.client(), groups.client().stale()].map(|client| follow(client, first)));
    let expiring = tokio::spawn(let_keys_expire(groups.client(), stopped.clone()));

    let mut tokens = Vec::new();
    for number in 0..moves {
        let mut download = client.get_stream(LONG).await.unwrap().unwrap();
        let mut received = download.next().await.unwrap().unwrap().to_vec();
        let upload = Multipart::begin(&client, JOINED.into(), Bytes::new()).await.unwrap();
        let content = &long[number as usize..][..2 * PART_BYTES];
        store_part(&upload, 1, &content[..PART_BYTES]).await;

        move_under_a_fault(&mut groups, number, &mut rng).await;

        received.extend(download.try_collect::<Vec<_>>().await.unwrap().concat());
        assert!(received == long, "the download during move {number} has other bytes");
        store_part(&upload, 2, &content[PART_BYTES..]).await;
        let parts = upload.receipts(1..=2).await.unwrap().parts;
        let pieces = parts.into_iter().map(|part| part.receipt.unwrap().pieces).collect();
        client.commit(upload.join(Batch::new(), pieces)).await.unwrap();
        upload.end().await.unwrap();
        assert!(client.get(JOINED).await.unwrap().unwrap().bytes == content, "the upload has other bytes");
        tokens.push(lock.commit(Batch::new().put("keys/locked/guarded", "")).await.unwrap());
    }
    assert!(lock.lost().now_or_never().is_none() && tokens.is_sorted(), "{tokens:?}");
    lock.release().await.unwrap();

    stop.send_replace(true);
    let sums: BTreeMap<Revision, i64> = adders.join_all().await.into_iter().flatten().collect();
    assert!(sums.values().copied().eq(1..=sums.len() as i64), "an addition is lost or repeated: {sums:?}");
    assert_eq!(client.get(COUNTER).await.unwrap().unwrap().bytes, sums.len().to_string());
    client.put(LAST, "").await.unwrap();
    for seen in watchers.join_all().await {
        assert_eq!(seen, Vec::from_iter(sums.keys().copied()), "revisions that a watcher has seen");
    }
    let mut history = workers.join_all().await.concat();
    history.extend(reader.read_all().await);
    assert_eq!(model::check(&history), Ok(()));
    let expired = expiring.await.unwrap();
    assert!(expired > 0 && !sums.is_empty() && history.iter().any(|record| record.written().is_some()));
    eprintln!(
        "{moves} moves, {} calls on registers, {} additions, {expired} expired keys",
        history.len(),
        sums.len()
    );
    assert_one_copy(groups).await;
}

/// Starts two groups whose nodes reach all others through proxies.
async fn start_linked() -> Groups {
    let given = std::env::var_os("KV_PROGRAMS").map(|dir| Path::new(&dir).join("faulty_node"));
    let program =
        given.filter(|path| path.exists()).unwrap_or(PathBuf::from(env!("CARGO_BIN_EXE_faulty_node")));
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = [1, 2].map(|group| new_cluster(dir.path(), &program, group, 3));
    let addresses = |cluster: &Cluster| Vec::from_iter(cluster.addresses.values().cloned());
    let (of_first, of_second) = (addresses(&first), addresses(&second));
    let a_year_ahead = |cluster: Cluster, id| cluster.env(id, "KV_TESTS_CLOCK", "31536000");
    let second = second.ids().into_iter().fold(second, a_year_ahead);
    let groups = Groups::launch(vec![first.with_links(&of_second), second.with_links(&of_first)], dir);
    groups.add_all().await;
    groups.change(RangeCommand::Pause(true)).await;
    groups.allow(RULE, 1).await;
    groups
}

/// Moves all keys of the rule to the other group. A fault hits one group at a random step of the first attempt.
async fn move_under_a_fault(groups: &mut Groups, number: u64, rng: &mut StdRng) {
    let (span, target) = (KeySpan::prefix(RULE.as_bytes()), 2 - (number % 2) as GroupId);
    let (victim, steps) = (rng.random_range(1..=2), rng.random_range(0..4));
    let leader = groups.cluster(victim).leader().await;
    let mut status = groups.wait_until(is_idle).await;
    assert!(!owns(&status, target, &span));
    groups.change(RangeCommand::Move(span.clone(), target)).await;
    for _ in 0..steps {
        let before = phases(&status);
        status = groups.wait_until(|status| is_idle(status) || phases(status) != before).await;
    }
    let kind = number % 3;
    eprintln!("move {number} to group {target}: fault {kind} in group {victim}, after {:?}", phases(&status));
    let cluster = groups.cluster(victim);
    match kind {
        0 => cluster.kill(leader),
        1 => cluster.limit(leader, PassedBytes::Nothing, PassedBytes::Nothing),
        _ => cluster.limit_outer(if rng.random() { PassedBytes::Requests } else { PassedBytes::Nothing }),
    }
    if kind == 2 {
        // The length of the partition. The longest ones exceed the limit of a freeze.
        sleep(Duration::from_millis(rng.random_range(0..7_000))).await;
    } else {
        cluster.leader_after(leader).await;
    }
    cluster.heal();
    if kind == 0 {
        block_in_place(|| cluster.launch(leader));
    }
    groups.move_to(span, target).await;
}

fn phases(status: &StoreStatus) -> Vec<Option<MovePhase>> {
    status.groups.values().map(|group| Some(group.as_ref().ok()?.moving.as_ref()?.phase)).collect()
}

/// Returns revision and sum of each addition.
async fn add(client: Client, stop: Stop) -> Vec<(Revision, i64)> {
    let mut added = Vec::new();
    while !*stop.borrow() {
        let (revision, sums) = client.commit_with_sums(Batch::new().add(COUNTER, 1)).await.unwrap();
        added.push((revision, sums[0]));
        sleep(THINK).await;
    }
    added
}

/// Returns the revisions of all changes of the counter.
async fn follow(client: Client, after: Revision) -> Vec<Revision> {
    let changes = client.watch(Scan::prefix(COUNTED), Some(after)).map(Result::unwrap);
    changes
        .take_while(|change| std::future::ready(change.key != LAST))
        .map(|change| change.revision)
        .collect()
        .await
}

/// Writes one key after the other, and reads it until it has expired. Returns their number.
async fn let_keys_expire(client: Client, stop: Stop) -> u64 {
    const TTL: Duration = Duration::from_secs(2);
    let (key, mut expired) = (|number| format!("keys/expiring/{number}"), 0);
    while !*stop.borrow() {
        let began = Instant::now();
        client.put_with_ttl(key(expired + 1), "", TTL).await.unwrap();
        while client.exists(key(expired + 1)).await.unwrap() {
            assert!(!client.exists(key(expired)).await.unwrap(), "an expired key is back");
            assert!(began.elapsed() < super::PATIENCE, "a key does not expire");
            sleep(THINK).await;
        }
        assert!(began.elapsed() >= TTL, "a key has expired after {:?}", began.elapsed());
        expired += 1;
    }
    expired
}

/// Content of a numbered part.
struct PartContent(Bytes);

impl PartReader for PartContent {
    async fn read_part(&mut self, bytes: RangeInclusive<usize>) -> Result<ValuePart, Error> {
        let bytes = self.0.split_to(self.0.len().min(*bytes.end()));
        Ok(ValuePart { bytes, is_last: self.0.is_empty(), reservation: Box::new(()) })
    }
}

async fn store_part(upload: &Multipart, part: u16, content: &[u8]) {
    let ((attempt, _), window) = (upload.claim(part).await.unwrap(), PartWindow::new(16 << 20));
    attempt.store(PartContent(Bytes::copy_from_slice(content)), content.len() as u64, &window).await.unwrap();
    attempt.complete(Attributes::new().with_metadata("part", part.to_string()).encode()).await.unwrap();
}

/// Checks that each key has one owner, and that the directories of the other group have no key of the rule.
async fn assert_one_copy(mut groups: Groups) {
    let status = groups.wait_until(is_idle).await;
    let owned = |group| -> &SpanSet { &status.groups[&group].as_ref().unwrap().owned };
    assert_eq!(*owned(1), owned(2).complement());
    let count = groups.client().count(Scan::all()).await.unwrap();
    for group in [1, 2] {
        let admin = groups.operator.of_group(group).await.unwrap().admin();
        assert_eq!(admin.compare_contents().await.unwrap().differing, [0; 0], "group {group}");
    }
    for (group, cluster) in &mut groups.clusters {
        block_in_place(|| cluster.terminate());
        let expected = if owned(*group).contains(COUNTER.as_bytes()) { count } else { 0 };
        for id in cluster.ids() {
            assert_eq!(stored_keys(&cluster.data_dir(id)), expected, "keys in node {id} of group {group}");
        }
    }
}

/// Counts the keys of the rule and the parts of uploads in the directory of a stopped node.
fn stored_keys(dir: &Path) -> u64 {
    let environment = NodeEnvironment::real(Arc::new(kv_vfs::RealVfs)).environment;
    let store = kv_lsm::Store::open(&environment, dir, kv_lsm::Options::default(), None).unwrap();
    let keys = store.scan(kv_lsm::ScanRange::default()).unwrap().map(|item| item.unwrap().key);
    let count =
        keys.filter(|key| key.starts_with(RULE.as_bytes()) || key.starts_with(kv_vlog::PART_PREFIX)).count();
    store.stop();
    count as u64
}
