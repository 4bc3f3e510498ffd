//! The moment at which a watch begins.

use futures::TryStreamExt as _;
use kv_api::KvError;
use kv_client::{Error, Scan};
use kv_testkit::wait;

use crate::fake::*;

async fn wait_for_watch(node: &Node) {
    wait().until(async || node.fake.count("watch"), |calls| *calls > 0).await;
}

/// Catches: a watch "from now on" that begins at its first poll, and misses the writes until then.
#[tokio::test]
async fn watch_begins_when_it_is_made() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    client.put("before", "").await.unwrap();
    let mut unpolled = client.watch(Scan::all(), None);
    wait_for_watch(&node).await;
    let mut awaited = client.watch(Scan::all(), None).await.unwrap();
    node.fake.keys().put("after".into(), "".into());
    for changes in [&mut unpolled, &mut awaited] {
        assert_eq!(changes.try_next().await.unwrap().unwrap().key, "after");
    }
}

/// Catches: a watch that has failed to begin, and silently begins later.
#[tokio::test]
async fn watch_that_cannot_begin_keeps_its_error() {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    node.fake.fail_next(vec![KvError::Failed("broken".into()); 2]);
    let failed = Error::Failed("broken".into());
    assert_eq!(client.watch(Scan::all(), None).await.unwrap_err(), failed);
    let mut changes = client.watch(Scan::all(), None);
    assert_eq!(changes.try_next().await.unwrap_err(), failed);
    assert_eq!(changes.position().await.unwrap_err(), failed);
}

/// Catches: a watch that is made outside of a runtime, and begins only when its iterator is read.
#[cfg(feature = "blocking")]
#[test]
fn blocking_watch_begins_before_it_is_read() {
    // With one thread, the fake has answered a call before it runs the next one.
    let servers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let node = servers.block_on(Node::start(Fake::default()));
    let client = kv_client::blocking::Client::connect([&node.address]).unwrap();
    let mut of_stream = client.iter(client.inner().watch(Scan::all(), None));
    servers.block_on(wait_for_watch(&node));
    let mut begun = client.watch(Scan::all(), None).unwrap();
    client.put("after", "").unwrap();
    assert_eq!(of_stream.next().unwrap().unwrap().key, "after");
    assert_eq!(begun.next().unwrap().unwrap().key, "after");
}
