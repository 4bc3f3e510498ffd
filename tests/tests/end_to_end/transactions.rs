//! Counters and transactions with `kvadmin`, the examples and the blocking client.

use std::time::Duration;

use futures::future::join_all;
use kv_client::{Batch, Client, Error, Expect, Scan};
use kv_tests::{NO_NODE, Node, kvadmin};

const HOUR: Duration = Duration::from_secs(3_600);

async fn expiry(client: &Client, key: &'static str) -> Option<u64> {
    client.get(key).await.unwrap().unwrap().expires_at
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_are_decimal_numbers_of_64_bits() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let client = node.client();
    assert_eq!(client.add("n", i64::MAX - 1).await, Ok(i64::MAX - 1));
    assert_eq!(client.add("n", 1).await, Ok(i64::MAX));
    assert!(matches!(client.add("n", 1).await, Err(Error::Invalid(_))));
    let longest = format!("{:31}", 7);
    for (value, sum) in
        [("-3", Some(-2)), ("41\n", Some(42)), (&longest, Some(8)), (&format!("{longest} "), None)]
    {
        client.put("n", &value).await.unwrap();
        assert_eq!(client.add("n", 1).await.ok(), sum, "{value:?}");
    }
    let batch = Batch::new().put("a", "10").add("a", 1).add("a", 1).delete("n").add("n", -1);
    assert_eq!(client.commit_with_sums(batch).await.unwrap().1, [11, 12, -1]);
    for text in ["", "1.5", &"7".repeat(5_000)] {
        client.put("text", &text).await.unwrap();
        let error = client.commit(Batch::new().add("a", 1).add("text", 1)).await.unwrap_err();
        assert!(error.to_string().contains("cannot add 1 to b\"text\""), "{error}");
    }
    // One wrong counter among combined calls fails alone.
    let sums = join_all(["a", "a", "text", "a"].map(|key| client.add(key, 1))).await;
    assert_eq!(sums.iter().flatten().sum::<i64>(), 13 + 14 + 15, "{sums:?}");
    assert_eq!(node.kvadmin(["add", "a", "-5"]).expect_code(0).trim(), "10");
    node.kvadmin(["add", "text"]).fails_with_code(1, &["no whole number"]);
    node.kvadmin(["add", "a", "1.5"]).fails_with_code(2, &["whole number"]);
    node.kvadmin(["add", "\\x00kv/x"]).fails_with_code(1, &["reserved"]);
    node.kvadmin(["touch", "a", "--ttl", "1h"]).expect_code(0);
    assert!(expiry(&client, "a").await.is_some());
    node.kvadmin(["touch", "a", "--no-ttl"]).expect_code(0);
    assert_eq!(expiry(&client, "a").await, None);
    node.kvadmin(["touch", "missing", "--ttl", "1h"]).fails_with_code(4, &["no such key"]);
    // The offline commands and the next start compute the same sums from the log.
    client.put("last", "entry").await.unwrap();
    drop(node.kill());
    let found = kvadmin(NO_NODE, ["-o", "json", "find", "a", "--data-dir", dir.path().to_str().unwrap()]);
    assert_eq!(found.json_with_code(0)["value_bytes"], 2);
    let node = Node::start(dir.path());
    assert_eq!(node.client().add("a", 0).await, Ok(10));
}

#[test]
fn examples_print_what_they_have_done() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    for (name, expected) in [
        ("counter", "visit 100 is the last one\ntotal and home page: [101, 1]\n"),
        ("sessions", "ann, 1 book; expires: true\n"),
        ("images", "[2, 2, 2, 2] of 3000000 bytes\nimages/cat.jpg: 3000000 bytes\n"),
        ("transfers", "3 of 5 transfers were covered\n"),
        ("queue", "4 jobs done\n"),
    ] {
        let output = std::process::Command::new(kv_tests::example(name)).arg(&node.listen).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{output:?}");
    }
}

/// Catches: calls that fail because another test has ended the runtime of their connection; a panic when a blocking
/// client is dropped in async code.
#[test]
fn client_outlives_the_runtimes_that_use_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let client = node.client();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..25).for_each(|_| _ = runtime().block_on(client.add("n", 1)).unwrap()));
        }
    });
    let blocking = kv_client::blocking::Client::connect(&node.listen).unwrap();
    assert_eq!(blocking.add("n", 0), Ok(100));
    runtime().block_on(async move { drop(blocking) });
}

/// Catches: a transaction that moves the header of a value in parts; a time to live that is removed at the limit of a
/// batch; an update that ignores its deadline.
#[test]
fn calls_that_cannot_be_done_fail_with_their_reason() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let blocking = kv_client::blocking::Client::connect([node.listen.as_str()]).unwrap();
    let client = blocking.inner();
    blocking.wait(crate::http::put_object(client, "long"));
    for scan in [Scan::prefix("long").limit(1), Scan::prefix("long").keys_only()] {
        let error = blocking.transaction(|t| t.scan(scan.clone())).unwrap_err();
        assert!(error.to_string().contains("\"long\" is stored in parts"), "{error}");
    }

    let revision = blocking.put_with_ttl("kept", "old", HOUR).unwrap();
    let batch = Batch::new().check("kept", Expect::Revision(revision)).put_keep_ttl("kept", "new");
    let batch = (0..65_533).fold(batch, |batch, n| batch.delete(n.to_string()));
    let refused = blocking.wait(client.commit(batch));
    assert!(matches!(refused, Err(Error::TooLarge { max: 65_534, actual: 65_535, .. })), "{refused:?}");

    let mut runs = 0;
    let sum = blocking.transaction(|t| {
        let found = t.get("n")?.map(|found| found.bytes);
        runs += 1;
        if runs == 1 {
            blocking.add("n", 5)?;
        }
        t.put("copy", found.clone().unwrap_or_default());
        Ok(found)
    });
    assert_eq!((sum, runs), (Ok(Some("5".into())), 2));
    assert_eq!(blocking.transaction(|t| t.add("n", -5)), Ok(0));

    let disturb = |_: Option<&kv_client::Value>| {
        std::thread::scope(|scope| scope.spawn(|| blocking.add("n", 1)).join()).unwrap().unwrap();
        "0"
    };
    let late = blocking.wait(client.with_deadline(Duration::from_secs(1)).update("n", disturb));
    assert!(matches!(late, Err(Error::Deadline { .. })), "{late:?}");
}
