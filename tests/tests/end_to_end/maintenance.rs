//! Statistics, compaction, verification and checkpoints of a running node, with the real programs.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use kv_tests::files::{device, disk_bytes};
use kv_tests::wait;
use kv_tests::{Launch, NO_NODE, Node, kvadmin};
use serde_json::Value;

const KEYS: usize = 200;

/// Returns the value of a key in a round. It differs from the other values of the key, and of the round.
fn value(number: usize, round: usize) -> Vec<u8> {
    (0..3_000).map(|at| (number * 31 + round * 7 + at * at / 3) as u8).collect()
}

async fn fill(node: &Node, round: usize) {
    let client = node.client();
    for number in 0..KEYS {
        client.put(format!("key{number:03}"), value(number, round)).await.unwrap();
    }
}

fn stats(node: &Node) -> Value {
    node.kvadmin(["-o", "json", "stats"]).json_with_code(0)
}

fn number_at(of: &Value, path: &str) -> u64 {
    let found = of.pointer(path).and_then(Value::as_u64);
    assert!(found.is_some(), "{path} of {of}");
    found.unwrap()
}

fn metrics(node: &Node) -> String {
    let mut stream = TcpStream::connect(&node.http).unwrap();
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n").unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

#[tokio::test(flavor = "multi_thread")]
async fn statistics_match_the_contents_and_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = Launch::new(&data).setting("engine.value_cache_bytes", "16MiB").start();
    fill(&node, 1).await;
    fill(&node, 2).await;
    node.kvadmin(["flush"]).expect_code(0);
    let flushed = stats(&node);
    assert_eq!(number_at(&flushed, "/memory/unflushed_bytes"), 0);
    assert_eq!(
        number_at(&flushed, "/levels/0/entries"),
        KEYS as u64 + 3,
        "a flush keeps only the newest versions, and the keys of the first entry"
    );
    // Two rounds with keys of 6 bytes and values of 3,000 bytes.
    let first_entry = ["\0kv/feature/cluster-version", "1", "\0kv/feature/sessions", "\0kv/feature/checksum"];
    let user_bytes = (2 * KEYS * (6 + 3_000) + first_entry.concat().len()) as u64;
    assert_eq!(number_at(&flushed, "/written/user_bytes"), user_bytes);
    assert!(number_at(&flushed, "/written/segment_bytes") > user_bytes, "{flushed}");
    assert!(flushed["written"]["amplification"].as_f64().unwrap() > 1.0, "{flushed}");
    // The node is idle, so its figures must be those of the file system.
    assert_eq!(number_at(&flushed, "/disk/bytes"), disk_bytes(&data));
    let needed = number_at(&flushed, "/disk/needed_bytes") as f64;
    let amplification = flushed["disk"]["amplification"].as_f64().unwrap();
    assert!((amplification * needed - disk_bytes(&data) as f64).abs() < 1.0, "{flushed}");

    let client = node.client();
    for round in 0..2 {
        let found = client.get("key007").await.unwrap().unwrap();
        assert!(found.bytes == value(7, 2), "round {round}");
    }
    let read = stats(&node);
    // At its start, the node has looked up whether its store is closed.
    let gets = number_at(&read, "/reads/gets") - number_at(&flushed, "/reads/gets");
    // The second read got the value from the cache.
    assert_eq!((gets, number_at(&read, "/reads/values")), (2, 1));
    assert_eq!((number_at(&read, "/value_cache/hits"), number_at(&read, "/value_cache/misses")), (1, 1));

    let report = node.kvadmin(["-o", "json", "compact", "--prefix", "key"]).json_with_code(0);
    assert_eq!(number_at(&report, "/after/entries"), KEYS as u64 + 3);
    // The compaction has moved all keys to the last level.
    assert_eq!(number_at(&stats(&node), "/levels/6/entries"), KEYS as u64 + 3);
    let text = node.kvadmin(["stats"]).expect_code(0);
    assert!(text.contains("space amplification") && text.contains("TOMBSTONES"), "{text}");
    let verified = node.kvadmin(["-o", "json", "verify"]).json_with_code(0);
    assert!(number_at(&verified, "/tables/tables") >= 1 && number_at(&verified, "/segments/records") > 0);

    // The metrics have the same figures, some seconds later.
    let lines = [
        format!("\nkvnode_user_bytes_total {user_bytes}\n"),
        format!("\nkvnode_level_entries{{level=\"6\"}} {}\n", KEYS + 3),
    ];
    let text = wait()
        .within(Duration::from_secs(60))
        .until(async || metrics(&node), |text| lines.iter().all(|line| text.contains(line)))
        .await;
    assert!(text.contains("\nkvnode_space_amplification "), "{text}");
    assert_eq!(node.terminate().code, Some(0));
}

/// Catches: a checkpoint that lacks acknowledged writes, or that is written into an existing directory.
#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_has_the_data_of_one_point_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let (data, copy) = (dir.path().join("data"), dir.path().join("copy"));
    let node = Node::start(&data);
    fill(&node, 1).await;
    let report = node.kvadmin(["-o", "json", "checkpoint", copy.to_str().unwrap()]).json_with_code(0);
    assert!(number_at(&report, "/files") >= 3 && report["dir"] == copy.to_str().unwrap(), "{report}");
    fill(&node, 2).await;

    let inside = data.join("copy");
    let below = dir.path().join("none/copy");
    for (path, why) in [
        (copy.to_str().unwrap(), "is there already"),
        (inside.to_str().unwrap(), "outside the data directory"),
        (below.to_str().unwrap(), "there is no directory"),
        ("copy", "absolute path"),
    ] {
        node.kvadmin(["checkpoint", path]).fails_with_code(1, &[why]);
    }
    assert!(!inside.exists() && !below.exists());
    let elsewhere = Path::new("/dev/shm");
    if elsewhere.exists() && device(elsewhere) != device(&data) {
        let path = elsewhere.join(format!("kv-tests-{}", std::process::id()));
        node.kvadmin(["checkpoint", path.to_str().unwrap()]).fails_with_code(1, &["another file system"]);
        assert!(!path.exists());
    }
    assert_eq!(node.terminate().code, Some(0));

    // The checkpoint is complete: a node that starts on it has the data of that time.
    let args = ["check".as_ref(), "--data-dir".as_ref(), copy.as_os_str()];
    kvadmin(NO_NODE, args).expect_code(0);
    let node = Node::start(&copy);
    let client = node.client();
    for number in 0..KEYS {
        let found = client.get(format!("key{number:03}")).await.unwrap().unwrap();
        assert!(found.bytes == value(number, 1), "key{number:03}");
    }
    assert_eq!(node.terminate().code, Some(0));
}
