//! Long values in the form of earlier versions, and calls on many keys.

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use kv_api::{KvError, Limits, once::OnceReply};
use kv_client::object::{Header, Plan, part_key};
use kv_client::{CasOutcome, Client, Error, Expect, Scan, Ttl};

use crate::fake::*;

/// Values have at most 1,000 bytes, so that short contents have several parts.
fn small_values() -> Fake {
    Fake::with(Limits { value_bytes_max: 1000, ..Limits::default() }, CLUSTER_ID)
}

/// Returns a content whose parts all differ.
fn content(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at * 7 % 251) as u8).collect()
}

/// Returns the content in pieces that do not match the parts.
fn pieces(content: &[u8]) -> impl futures::Stream<Item = Result<Bytes, String>> + Send + use<> {
    let pieces: Vec<_> = content.chunks(333).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
    stream::iter(pieces)
}

async fn read(client: &Client, key: &str) -> Vec<u8> {
    let value = client.get_stream(&key).await.unwrap().unwrap();
    let length = value.value_bytes;
    let bytes: Vec<Bytes> = value.try_collect().await.unwrap();
    assert_eq!(bytes.iter().map(|piece| piece.len() as u64).sum::<u64>(), length);
    bytes.concat()
}

/// Stores a content as an object with parts of 1,000 bytes.
fn put_object(node: &Node, key: &'static str, content: &[u8]) {
    let mut keys = node.fake.keys();
    let mut plan = Plan { total_bytes: content.len() as u64, part_bytes: 1000, parts: 0 };
    for part in content.chunks(1000) {
        keys.put(part_key(key.as_bytes(), 7, plan.parts).into(), Bytes::copy_from_slice(part));
        plan.parts += 1;
    }
    keys.put(key.into(), Header { upload: 7, plan, content_crc: crc32fast::hash(content) }.encode().into());
}

/// Catches: parts that outlast their object.
#[tokio::test]
async fn object_is_replaced_and_deleted_with_its_parts() {
    let node = Node::start(small_values()).await;
    let client = node.client();
    for length in [0, 999, 1000, 2001] {
        put_object(&node, "file", &content(3500));
        assert_eq!(read(&client, "file").await, content(3500));
        client.put_stream("file", pieces(&content(length))).await.unwrap();
        assert_eq!(read(&client, "file").await, content(length), "{length} bytes");
        assert_eq!(node.fake.keys().map.len(), 1, "{length} bytes");
    }
    put_object(&node, "file", &content(3500));
    client.delete_object("file").await.unwrap();
    assert!(node.fake.keys().map.is_empty());
}

/// Catches: a header that expires and leaves its parts; a touch that fails because the leader was behind; one that never ends.
#[tokio::test]
async fn touch_refuses_an_object_and_is_repeated_once_if_the_leader_misses_the_version() {
    let node = Node::start(small_values()).await;
    let client = node.client();
    put_object(&node, "object", &content(3500));
    assert!(matches!(client.touch("object", Ttl::Never).await, Err(Error::Invalid(_))));
    let revision = client.put("k", "v").await.unwrap();
    let missed = || Ok(Some(OnceReply::Refused { op: 1, current: None }));
    node.fake.0.once_replies.lock().unwrap().push_back(missed());
    assert_eq!(client.touch("k", Ttl::Never).await, Ok(Some(revision + 1)));
    node.fake.0.once_replies.lock().unwrap().extend([missed(), missed()]);
    assert!(!client.touch("k", Ttl::Never).await.unwrap_err().may_have_happened());
}

/// Catches: a read that returns the header of an object instead of its content.
#[tokio::test]
async fn reads_of_one_key_join_its_parts() {
    let node = Node::start(small_values()).await;
    let client = node.client();
    let long = content(3500);
    put_object(&node, "long", &long);
    for (offset, length) in [(0, 10), (900, 1000), (3400, 1000), (5000, 1), (7, 0)] {
        let found = client.get_range("long", offset, length).await.unwrap().unwrap();
        let from = (offset as usize).min(3500);
        assert_eq!(found.bytes, long[from..(from + length as usize).min(3500)], "{length} bytes at {offset}");
        assert_eq!(found.value_bytes, 3500);
    }
    let refused = client.get("long").await.unwrap_err();
    assert!(matches!(&refused, Error::Invalid(why) if why.contains("get_stream")), "{refused}");
}

/// Catches: a key that cannot be deleted, because a table with the keys after it is damaged.
#[tokio::test]
async fn failed_search_for_parts_does_not_prevent_a_deletion() {
    let node = Node::start(Fake::default()).await;
    node.fake.fail_next([KvError::Corrupt("a table".into())]);
    node.client().delete_object("file").await.unwrap();
    assert_eq!((node.fake.count("scan"), node.fake.count("write")), (1, 1));
}

#[tokio::test]
async fn damaged_and_missing_parts_are_noticed() {
    let node = Node::start(small_values()).await;
    let client = node.client();
    put_object(&node, "file", &content(3500));
    // The keys in order are the header, part 0, part 1, ...
    let part = node.fake.keys().map.keys().nth(2).unwrap().clone();
    let read_error = async || {
        let value = client.get_stream("file").await.unwrap().unwrap();
        value.try_collect::<Vec<_>>().await.unwrap_err()
    };
    client.put(part.clone(), vec![0; 1000]).await.unwrap();
    assert!(matches!(read_error().await, Error::Corrupt(why) if why.contains("checksum")));
    client.delete(part).await.unwrap();
    assert!(matches!(read_error().await, Error::Corrupt(why) if why.contains("part 1 is missing")));
}

#[tokio::test]
async fn many_keys_are_read_counted_and_deleted() {
    let node = Node::start(Fake::default()).await;
    let client = Client::connect(&node.address).await.unwrap();
    for key in ["a/1", "a/2", "a/3", "a/4", "b/1"] {
        client.put(&key, key.as_bytes().to_vec()).await.unwrap();
    }
    let found = client.multi_get(["b/1", "c", "a/1"]).await.unwrap();
    let found: Vec<_> = found.iter().map(|value| value.as_ref().map(|value| &value.bytes[..])).collect();
    assert_eq!(found, [Some(&b"b/1"[..]), None, Some(b"a/1")]);
    assert!(client.exists("a/1").await.unwrap() && !client.exists("a").await.unwrap());
    assert_eq!(client.count(Scan::prefix("a/")).await, Ok(4));
    assert!(matches!(client.delete_prefix("").await, Err(Error::Invalid(_))));
    assert_eq!(client.delete_prefix("a/").await, Ok(4));
    assert!(matches!(client.delete_range(Scan::all().at_revision(1)).await, Err(Error::Invalid(_))));
    assert_eq!(client.delete_range(Scan::all()).await, Ok(1));
}

#[tokio::test]
async fn changes_can_depend_on_revision_or_value() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let revision = client.put("k", "old").await.unwrap();
    let conflict = |current| Ok(CasOutcome::Conflict { current });
    assert_eq!(client.compare_value_and_set("k", "other", "new").await, conflict(Some(revision)));
    assert_eq!(client.compare_value_and_set("none", "", "new").await, conflict(None));
    let set = client.compare_value_and_set("k", "old", "new").await.unwrap();
    let CasOutcome::Done { revision: newer } = set else { panic!("{set:?}") };
    assert_eq!(client.compare_and_delete("k", Expect::Revision(revision)).await, conflict(Some(newer)));
    let done = client.compare_and_delete("k", Expect::Revision(newer)).await.unwrap();
    assert!(matches!(done, CasOutcome::Done { .. }) && !client.exists("k").await.unwrap());
}

/// Catches: a listing that ends early because parts count towards its limit.
#[tokio::test]
async fn an_object_is_listed_as_one_item() {
    let node = Node::start(small_values()).await;
    let client = node.client();
    put_object(&node, "b", &content(3500));
    for key in ["a", "c", "d"] {
        client.put(&key, "x").await.unwrap();
    }
    let list = async |scan: Scan| {
        let items: Vec<_> = client.list(scan.omit_long_values()).try_collect().await.unwrap();
        items.iter().map(|item| (item.key.to_vec(), item.value_bytes)).collect::<Vec<_>>()
    };
    let mut expected = [("a", 1), ("b", 3500), ("c", 1), ("d", 1)].map(|(key, bytes)| (key.into(), bytes));
    assert_eq!(list(Scan::all()).await, expected);
    assert_eq!(list(Scan::all().keys_only()).await, expected);
    assert_eq!(list(Scan::all().limit(3)).await, expected[..3]);
    assert_eq!(list(Scan::all().limit(2)).await, expected[..2]);
    expected.reverse();
    assert_eq!(list(Scan::all().reverse().limit(3)).await, expected[..3]);
}

/// Catches: a listing that returns the header of an object as its value, if the content is as long as the header.
#[tokio::test]
async fn object_as_long_as_its_header_is_listed_without_it() {
    let node = Node::start(small_values()).await;
    let client = node.client();
    let plan = Plan { total_bytes: 40, part_bytes: 1000, parts: 1 };
    client.put(part_key(b"key", 7, 0), content(40)).await.unwrap();
    client.put("key", Header { upload: 7, plan, content_crc: 0 }.encode()).await.unwrap();
    assert!(matches!(client.list(Scan::all()).try_collect::<Vec<_>>().await, Err(Error::Invalid(_))));
    let items: Vec<_> = client.list(Scan::all().omit_long_values()).try_collect().await.unwrap();
    assert_eq!((items.len(), items[0].value_bytes, &items[0].value), (1, 40, &None));
}

/// Catches: a listing that makes a request for each value with the length of a header.
#[tokio::test]
async fn ordinary_values_are_listed_without_further_requests() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let header_bytes = 40;
    for key in ["a", "b", "c"] {
        client.put(&key, vec![b'x'; header_bytes]).await.unwrap();
    }
    for scan in [Scan::all(), Scan::all().keys_only(), Scan::all().keys_only().reverse()] {
        assert_eq!(client.list(scan).try_collect::<Vec<_>>().await.unwrap().len(), 3);
    }
    assert_eq!(node.fake.count("get"), 0);
}

#[tokio::test]
async fn update_calls_the_change_again_after_a_concurrent_write() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    let append = |now: Option<&kv_client::Value>| {
        let mut next = now.map_or_else(Vec::new, |now| now.bytes.to_vec());
        next.push(b'x');
        next
    };
    let appending = (0..8).map(|_| client.update("log", append));
    futures::future::try_join_all(appending).await.unwrap();
    assert_eq!(client.get("log").await.unwrap().unwrap().bytes, "x".repeat(8));
}

#[cfg(feature = "blocking")]
#[test]
fn the_blocking_client_works_without_a_runtime() {
    use kv_client::blocking::Client;
    let servers = tokio::runtime::Runtime::new().unwrap();
    let node = servers.block_on(Node::start(Fake::default()));
    let client = Client::connect([&node.address]).unwrap();
    for key in ["a", "b", "c", "d"] {
        client.put(key, "1").unwrap();
    }
    client.delete("a").unwrap();
    assert_eq!(client.get("a").unwrap(), None);
    let keys: Vec<Bytes> = client.scan(Scan::all()).map(|item| item.unwrap().key).collect();
    assert_eq!(keys, ["b", "c", "d"]);
    assert!(client.wait(client.inner().exists("b")).unwrap());
}
