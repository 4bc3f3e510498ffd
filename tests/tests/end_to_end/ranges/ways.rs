//! curl and `kvadmin watch` on a store with several groups.

use std::process::Command;

use futures::future::try_join_all;
use kv_api::ranges::{GroupId, KeySpan, RangeCommand};
use kv_client::{Bytes, Client};
use kv_tests::Process;
use serde_json::{Value, json};

use super::Groups;

/// Keys before, in and after the units of [`store`], in order.
const KEYS: [&str; 8] = ["a", "shop/a/1", "shop/b/1", "shop/b/2", "shop/c/1", "shop/d/1", "shop/e/1", "z"];

/// Starts groups of one node. Each folder of `shop/` is a unit.
async fn store(groups: GroupId) -> Groups {
    let store = Groups::start(groups, 1).await;
    store.change(RangeCommand::Pause(true)).await;
    store.allow("shop/", 1).await;
    store
}

fn unit(name: &str) -> KeySpan {
    KeySpan::prefix(format!("shop/{name}/").as_bytes())
}

/// Writes all keys at the same time, so that the client combines them. Returns each with its revision.
async fn put_all(client: &Client) -> Vec<(Bytes, u64)> {
    KEYS.map(Bytes::from)
        .into_iter()
        .zip(try_join_all(KEYS.map(|key| client.put(key, key))).await.unwrap())
        .collect()
}

fn curl(store: &Groups, group: GroupId, path: &str, args: &[&str]) -> Process {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--no-buffer", "--noproxy", "*", "--write-out", "%{stderr}%{http_code}"])
        .args(args);
    Process::spawn(curl.arg(format!("http://{}{path}", store.node(group).listen)))
}

/// Returns the next field with this name in a stream of events.
fn field(events: &Process, name: &str) -> String {
    std::iter::from_fn(|| events.line()).find_map(|line| Some(line.strip_prefix(name)?.to_owned())).unwrap()
}

/// Catches: a gateway that answers only for its own group; an event id that another node or `kvadmin` cannot continue.
#[tokio::test(flavor = "multi_thread")]
async fn http_and_kvadmin_watch_work_on_any_node() {
    let store = store(2).await;
    let events = curl(&store, 2, "/shop/?watch", &[]);
    let start = field(&events, "id: ");
    let status =
        |group, path: &str, args: &[&str]| curl(&store, group, path, args).wait().stderr.trim().to_owned();
    assert_eq!(status(2, "/shop/b/1", &["-XPUT", "-d", "one\n"]), "200");
    store.move_to(unit("b"), 2).await;
    assert_eq!(status(1, "/shop/b/2", &["-XPUT", "-d", "two\n"]), "200");
    let resumed = curl(&store, 1, &format!("/shop/?watch&after={start}"), &[]);
    for key in ["shop/b/1", "shop/b/2"] {
        assert!(field(&events, "data: ").contains(key) && field(&resumed, "data: ").contains(key));
    }
    let watch = |group, after: &str| {
        store.node(group).kvadmin(["--json", "watch", "shop/", "--limit=1", "--after", after])
    };
    let first = watch(2, &start).json_with_code(0);
    let second = watch(1, first["position"].as_str().unwrap()).json_with_code(0);
    assert_eq!(second["revision"], store.client().get("shop/b/2").await.unwrap().unwrap().revision);
    assert_eq!(curl(&store, 1, "/shop/b/1", &[]).line().unwrap(), "one");
    put_all(&store.client()).await;
    for group in [1, 2] {
        let list: Value = serde_json::from_str(&curl(&store, group, "/?list", &[]).line().unwrap()).unwrap();
        assert!(list["items"].as_array().unwrap().iter().map(|item| &item["key"]).eq(&KEYS), "{list}");
        let batch = json!({"ops": [{"delete": "shop/a/1"}, {"delete": "shop/b/1"}]}).to_string();
        assert_eq!(status(group, "/?batch", &["--json", &batch]), "400");
        assert_eq!(status(group, "/shop/?watch&after=65536", &[]), "400");
    }
}
