//! Tests each limit of a node. A write at the limit must succeed, and survive a kill, compaction and GC. A
//! write that exceeds the limit by one must be refused with the name of the limit.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_client::{Batch, Client, Error, Limit, Scan, WriteOutcome};
use kv_tests::{Node, noise};

// Default limits: bytes of a key, of a value and of a batch, operations of a batch, and time to live.
const KEY_BYTES_MAX: usize = 64 << 10;
const VALUE_BYTES_MAX: usize = 64 << 20;
const BATCH_BYTES_MAX: usize = 65 << 20;
const OPS_MAX: usize = 65_535;
const TTL_MAX: Duration = Duration::from_secs(50 * 365 * 86_400);

fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, name: Limit, most: u64) {
    let error = result.unwrap_err();
    assert!(
        matches!(error, Error::TooLarge { limit, max, actual } if (limit, max, actual) == (name, most, most + 1)),
        "{error}"
    );
}

/// Key that is checked several times. Its value is [`noise`] of this seed and length.
struct Kept {
    key: Vec<u8>,
    seed: u64,
    length: usize,
}

/// Returns a key and value of maximum length, and two keys that together fill a batch.
fn kept() -> [Kept; 3] {
    let (first, second) = (b"b/first", b"b/second");
    let second_length = VALUE_BYTES_MAX / 2;
    let first_length = BATCH_BYTES_MAX - second_length - first.len() - second.len();
    [
        Kept { key: noise(1, KEY_BYTES_MAX), seed: 2, length: VALUE_BYTES_MAX },
        Kept { key: first.into(), seed: 3, length: first_length },
        Kept { key: second.into(), seed: 4, length: second_length },
    ]
}

async fn check(client: &Client, when: &str) {
    for Kept { key, seed, length } in kept() {
        let found = client.get(key).await.unwrap().unwrap();
        assert!(found.bytes == noise(seed, length), "{when}: {length} bytes");
    }
    let keys = client.scan(Scan::prefix("n/").keys_only()).try_collect::<Vec<_>>().await.unwrap();
    assert_eq!(keys.len(), OPS_MAX, "{when}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_limit_works_at_its_value_and_refuses_one_more() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let client = node.client();
    let [Kept { key, seed, length }, first, second] = kept();
    client.put(key.clone(), noise(seed, length)).await.unwrap();
    assert_refused(client.put(key, noise(seed, length + 1)).await, Limit::Value, VALUE_BYTES_MAX as u64);
    assert_refused(client.put(noise(1, KEY_BYTES_MAX + 1), "value").await, Limit::Key, KEY_BYTES_MAX as u64);

    let pair = |more: usize| {
        let first_value = noise(first.seed, first.length + more);
        let second_value = noise(second.seed, second.length);
        Batch::new().put(first.key.clone(), first_value).put(second.key.clone(), second_value)
    };
    assert_refused(client.write(pair(1)).await, Limit::BatchBytes, BATCH_BYTES_MAX as u64);
    assert!(matches!(client.write(pair(0)).await.unwrap(), WriteOutcome::Done { .. }));

    let many = |count| (0..count).fold(Batch::new(), |batch, n| batch.put(format!("n/{n:05}"), "value"));
    assert_refused(client.write(many(OPS_MAX + 1)).await, Limit::BatchOps, OPS_MAX as u64);
    assert!(matches!(client.write(many(OPS_MAX)).await.unwrap(), WriteOutcome::Done { .. }));

    client.put_with_ttl("for 50 years", "value", TTL_MAX).await.unwrap();
    let longer = client.put_with_ttl("for longer", "value", TTL_MAX + Duration::from_millis(1)).await;
    assert_refused(longer, Limit::Ttl, TTL_MAX.as_millis() as u64);
    client.put("z/garbage", noise(5, VALUE_BYTES_MAX)).await.unwrap();
    check(&client, "written").await;
    node.kill();

    let node = Node::start(&dir.path().join("data"));
    let client = node.client();
    check(&client, "after a kill").await;
    client.delete("z/garbage").await.unwrap();
    node.kvadmin(["compact"]).expect_code(0);
    node.kvadmin(["vlog", "gc", "run"]).expect_code(0);
    check(&client, "collected").await;
    // `scan` prints the length of each value, of which it reads only the beginning.
    let listed = node.kvadmin(["scan", "--prefix", "b/"]).expect_code(0);
    let heading_and_keys = 1 + 2;
    assert!(
        listed.lines().count() == heading_and_keys && listed.contains(&second.length.to_string()),
        "{listed}"
    );
    node.terminate().expect_code(0);
}
