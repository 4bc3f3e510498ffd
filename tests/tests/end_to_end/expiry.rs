//! Keys that expire, and reads of past revisions.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use kv_client::{CasOutcome, Client, Error, Expect, Scan};
use kv_tests::{Launch, Node, wait};

/// Longer than anything takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// Time to live of keys that expire during a test.
const SHORT: Duration = Duration::from_secs(2);
/// Time to live of keys that do not expire during a test.
const LONG: Duration = Duration::from_secs(3_600);

/// Key with a time to live of [`SHORT`].
struct ShortLived {
    key: &'static str,
    /// Time just before the key was written.
    since: Instant,
    revision: u64,
}

impl ShortLived {
    async fn put(client: &Client, key: &'static str, value: impl Into<bytes::Bytes>) -> Self {
        let since = Instant::now();
        let revision = client.put_with_ttl(key, value, SHORT).await.unwrap();
        Self { key, since, revision }
    }

    /// Reads the key until it has expired. Panics if this happens too early or never.
    async fn wait_until_expired(&self, client: &Client) {
        let expiry = async || client.get(self.key).await.unwrap().map(|value| value.expires_at.unwrap());
        wait().within(PATIENCE).until(expiry, Option::is_none).await;
        assert!(self.since.elapsed() >= SHORT, "{} expired after {:?}", self.key, self.since.elapsed());
    }
}

fn patient_client(addresses: impl IntoIterator<Item = String>) -> Client {
    // Repeating a write is safe, because no other client writes the same keys.
    let builder = Client::builder().endpoints(addresses).deadline(PATIENCE);
    builder.retry_unknown_writes(true).build().unwrap()
}

async fn keys(client: &Client, scan: Scan) -> Vec<String> {
    let items: Vec<_> = client.scan(scan.keys_only()).try_collect().await.unwrap();
    items.into_iter().map(|item| String::from_utf8(item.key.to_vec()).unwrap()).collect()
}

/// Catches: a read that uses an old log time while there are no writes; a condition that counts an expired
/// key as present; a restart that restores an expired key.
#[tokio::test(flavor = "multi_thread")]
async fn key_expires_on_time_also_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = Node::start(&data);
    let client = patient_client([node.listen.clone()]);
    client.put("stays", "v").await.unwrap();
    client.put_with_ttl("long", "v", LONG).await.unwrap();
    // Short values are stored in tables, long ones in segments.
    let inline = ShortLived::put(&client, "inline", "v").await;
    let separate = ShortLived::put(&client, "separate", vec![7; 70_000]).await;
    inline.wait_until_expired(&client).await;
    separate.wait_until_expired(&client).await;
    assert_eq!(keys(&client, Scan::all()).await, ["long", "stays"]);
    let swapped = client.compare_and_set("inline", Expect::Absent, "anew").await.unwrap();
    assert!(matches!(swapped, CasOutcome::Done { .. }), "{swapped:?}");

    let killed = ShortLived::put(&client, "killed", vec![8; 5_000]).await;
    node.kill();
    let node = Node::start(&data);
    killed.wait_until_expired(&patient_client([node.listen.clone()])).await;
    let client = patient_client([node.listen.clone()]);
    let stopped = ShortLived::put(&client, "stopped", "v").await;
    let long = client.get("long").await.unwrap().unwrap();
    node.terminate().expect_code(0);

    let node = Node::start(&data);
    let client = patient_client([node.listen.clone()]);
    stopped.wait_until_expired(&client).await;
    assert_eq!(client.get("long").await.unwrap(), Some(long.clone()));
    assert_eq!(client.get("inline").await.unwrap().unwrap().bytes, "anew");

    let found = node.kvadmin(["get", "-o", "json", "long"]).json_with_code(0);
    assert_eq!(found["expires_at"], long.expires_at.unwrap());
    // The year begins with 20.
    assert!(node.kvadmin(["get", "long"]).stderr.contains("expires at 20"));
    node.kvadmin(["put", "long", "v", "--ttl", "2h"]).expect_code(0);
    let listed = node.kvadmin(["scan", "-o", "json", "--prefix", "long"]).json_with_code(0);
    // The key was written again, and lives for two hours instead of one.
    let later_by = listed[0]["expires_at"].as_u64().unwrap() - long.expires_at.unwrap();
    assert!((3_600..7_200).contains(&later_by), "{later_by}");
    node.kvadmin(["put", "k", "v", "--ttl", "200ms"]).fails_with_code(1, &["200 ms", "1000 ms"]);
    node.kvadmin(["put", "k", "v", "--ttl", "99years"]).fails_with_code(1, &["time to live", "limit"]);
    node.terminate().expect_code(0);
}

/// Catches: a lock that ends early because a clock is set right, or that lives on after the machine was off.
#[tokio::test(flavor = "multi_thread")]
async fn wall_clock_only_measures_the_time_for_which_a_machine_was_off() {
    const HOUR_S: u64 = 3_600;
    let dir = tempfile::tempdir().unwrap();
    let start = |boot: u32, clock_s: u64| {
        let launch = Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &dir.path().join("data"));
        launch.env("KV_TESTS_BOOT", boot.to_string()).env("KV_TESTS_CLOCK", clock_s.to_string()).start()
    };
    let expires_at = async |node: &Node| {
        let found = patient_client([node.listen.clone()]).get("long").await.unwrap();
        found.and_then(|found| found.expires_at)
    };
    let mut node = start(1, 0);
    let client = patient_client([node.listen.clone()]);
    client.put_with_ttl("long", "v", LONG).await.unwrap();
    let by_right_clock = expires_at(&node).await.unwrap();

    // The clock jumps ahead by more than the time to live.
    node.process.ask("clock 7200");
    ShortLived::put(&client, "short", "v").await.wait_until_expired(&client).await;
    // The node shows the expiry by its own clock, as soon as it has noticed the jump.
    wait()
        .within(PATIENCE)
        .until(async || expires_at(&node).await.unwrap(), |shown| *shown >= by_right_clock + 2 * HOUR_S - 5)
        .await;
    node.kill();
    // It jumps again while the process does not run.
    let node = start(1, 5 * HOUR_S);
    assert!(expires_at(&node).await.is_some(), "only the process has restarted");
    node.terminate().expect_code(0);
    let node = start(2, 5 * HOUR_S);
    assert!(expires_at(&node).await.is_some(), "the machine has restarted, and was hardly off");
    node.terminate().expect_code(0);
    let node = start(3, 6 * HOUR_S + 20);
    assert_eq!(expires_at(&node).await, None, "the machine was off for an hour");

    // A clock that is 40 days ahead may be wrong, so an operator has to confirm it.
    let client = patient_client([node.listen.clone()]);
    client.put_with_ttl("long", "v", LONG).await.unwrap();
    node.terminate().expect_code(0);
    let node = start(4, 40 * 24 * HOUR_S);
    assert!(expires_at(&node).await.is_some());
    wait()
        .within(PATIENCE)
        .until(async || node.kvadmin(["cluster", "health"]), |health| health.prints("trust-clock"))
        .await;
    node.kvadmin(["cluster", "trust-clock", "--yes"]).expect_code(0);
    assert_eq!(expires_at(&node).await, None);
    node.terminate().expect_code(0);
}

/// Catches: a read of a past revision that sees later writes, or that lacks a key which expired later; a
/// past revision that can still be read although some of its versions may be deleted.
#[tokio::test(flavor = "multi_thread")]
async fn past_revisions_can_be_read_while_they_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    let launch = Launch::new(&dir.path().join("data")).setting("engine.keep_versions", 20);
    let node = launch.start();
    let client = patient_client([node.listen.clone()]);
    client.put("a", "old").await.unwrap();
    let short_lived = ShortLived::put(&client, "b", vec![3; 5_000]).await;
    let before = short_lived.revision;
    client.put("a", "new").await.unwrap();
    client.put("c", "v").await.unwrap();
    short_lived.wait_until_expired(&client).await;
    client.admin().on(&node.listen).flush().await.unwrap();

    assert_eq!(client.get_at("a", before).await.unwrap().unwrap().bytes, "old");
    assert_eq!(client.get_at("b", before).await.unwrap().unwrap().bytes, vec![3; 5_000]);
    assert_eq!(client.get_range_at("b", before, 4_999, 9).await.unwrap().unwrap().bytes, vec![3]);
    assert_eq!(client.get_at("c", before).await.unwrap(), None);
    assert_eq!(keys(&client, Scan::all().page_items(1).at_revision(before)).await, ["a", "b"]);
    assert_eq!(keys(&client, Scan::all()).await, ["a", "c"]);
    let text = before.to_string();
    assert_eq!(node.kvadmin(["get", "a", "--revision", &text]).expect_code(0), "old");
    let listed = node.kvadmin(["scan", "-o", "json", "--keys-only", "--revision", &text]).json_with_code(0);
    assert_eq!(listed.as_array().unwrap().len(), 2);

    for number in 0..30 {
        client.put("a", number.to_string()).await.unwrap();
    }
    let gone = client.get_at("a", before).await.unwrap_err();
    let Error::Compacted { oldest } = gone else { panic!("{gone:?}") };
    assert!(oldest > before);
    // The last 20 of the 30 writes are kept, so the oldest readable state is that after write 9.
    assert_eq!(client.get_at("a", oldest).await.unwrap().unwrap().bytes, "9");
    let listed: Result<Vec<_>, _> = client.scan(Scan::all().at_revision(before)).try_collect().await;
    assert_eq!(listed, Err(Error::Compacted { oldest }));
    let refused = node.kvadmin(["get", "a", "--revision", &text]);
    refused.fails_with_code(1, &[&oldest.to_string(), "engine.keep_versions"]);
    let future = client.get_at("a", u64::MAX).await.unwrap_err();
    assert!(matches!(future, Error::Invalid(_)), "{future:?}");
    node.terminate().expect_code(0);
}
