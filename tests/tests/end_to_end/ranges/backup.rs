//! Backup and restore of a store with several groups.

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::ranges::{GroupId, KeySpan};
use kv_client::Scan;
use kv_tests::{Cluster, NO_NODE, Node, kvadmin};

use super::Groups;
use super::operator::{json, noise, run};

/// Starts a store with `u/a/` in group 1, `u/b/` and `u/c/` in group 2, and `u/d/` in group 3. Creates its backup, and
/// returns its location.
async fn store_with_backup() -> (Groups, String) {
    let groups = Groups::start(3, 1).await;
    groups.allow("u/", 1).await;
    let write = async |name: &str, bytes: usize| {
        for (number, folder) in ["other", "u/a", "u/b", "u/c", "u/d"].iter().enumerate() {
            groups.operator.put(format!("{folder}/{name}"), noise(bytes + number)).await.unwrap();
        }
    };
    write("short", 10).await;
    write("large", 100_000).await;
    groups.move_to(KeySpan { from: "u/b/".into(), to: Some("u/d/".into()) }, 2).await;
    groups.move_to(KeySpan::prefix(b"u/d/"), 3).await;
    write("late", 2_000).await;
    let url = groups.dir.path().join("backups").display().to_string();
    assert_eq!(json(groups.node(2), &format!("backup create {url}"))["groups"].as_array().unwrap().len(), 3);
    (groups, url)
}

/// Returns key, revision and value of all keys.
async fn contents(node: &Node) -> Vec<(Bytes, u64, Option<Bytes>)> {
    let items = node.client().scan(Scan::prefix(""));
    items.map_ok(|item| (item.key, item.revision, item.value)).try_collect().await.unwrap()
}

fn restored(groups: &Groups, url: &str, group: GroupId) -> Node {
    let dir = groups.dir.path().join(format!("restored{group}"));
    let line = ["restore", url, "--group", &group.to_string(), "--data-dir", dir.to_str().unwrap()];
    assert!(kvadmin(NO_NODE, line).expect_code(0).contains("group attach"));
    Node::start(&dir)
}

/// Catches: a group or a kept revision that the backup lacks; a restored store that serves before it is attached, or that
/// sends commands to the original.
#[tokio::test(flavor = "multi_thread")]
async fn restored_store_has_each_value_and_revision() {
    let (mut groups, url) = store_with_backup().await;
    let (original, before) = (groups.node(1), contents(groups.node(1)).await);
    assert_eq!(before.len(), 15);
    json(original, &format!("backup create {url}"));
    assert_eq!(
        json(original, &format!("backup prune {url} --keep 1"))["deleted_backups"].as_array().unwrap().len(),
        1
    );
    json(original, &format!("backup verify {url}"));
    json(original, "delete --prefix u/ --yes");
    assert_eq!(json(original, &format!("restore {url} --prefix u/ --group 3"))["written"], 3);
    assert_eq!(json(original, &format!("restore {url} --prefix u/"))["written"], 9);
    let values = |all: Vec<(Bytes, u64, _)>| all.into_iter().map(|(key, _, value)| (key, value));
    assert!(values(contents(original).await).eq(values(before.clone())));
    json(original, &format!("backup create {url}-of-3 --group 3"));
    let partial = run(original, &format!("restore {url}-of-3 --prefix u/ -o json"));
    assert!(partial.stderr.contains("only one group") && partial.json_with_code(0)["unchanged"] == 3);

    let [first, second, third] = [1, 2, 3].map(|group| restored(&groups, &url, group));
    run(&first, "get u/a/short").fails_with_code(1, &["group attach"]);
    run(&first, "--group 2 flush").fails_with_code(1, &["restored copy"]);
    groups.clusters.values_mut().for_each(Cluster::kill_all);
    json(&first, &format!("group attach 2={} 3={}", second.listen, third.listen));
    assert!(contents(&third).await == before);
    json(&first, "range move --prefix u/b/ --to 3");
    assert!(contents(&second).await == before);
    let revision = first.client().put("u/b/late", "new").await.unwrap();
    assert!(before.iter().all(|(key, earlier, _)| !key.starts_with(b"u/b/") || revision > *earlier));
    run(&first, "cluster health").expect_code(0);
}

/// Catches: an old copy that displaces keys which have moved away; keys that are lost without the operator's consent.
#[tokio::test(flavor = "multi_thread")]
async fn group_is_restored_from_a_backup_older_than_its_moves() {
    let (mut groups, url) = store_with_backup().await;
    groups.move_to(KeySpan::prefix(b"u/c/"), 3).await;
    groups.move_to(KeySpan::prefix(b"u/a/"), 2).await;
    json(groups.node(1), "put u/c/short newer");
    json(groups.node(1), "delete u/c/large");
    let mut expected = contents(groups.node(1)).await;
    expected.retain(|(key, ..)| !key.starts_with(b"u/a/"));
    groups.cluster(2).kill_all();

    let (first, second) = (groups.node(1), restored(&groups, &url, 2));
    let attach = format!("group attach 2={}", second.listen);
    run(first, &attach).fails_with_code(1, &["u/a/", "--accept-loss"]);
    run(&second, "get u/c/short").fails_with_code(1, &["group attach"]);
    json(first, &format!("{attach} --accept-loss"));
    assert!(contents(&second).await == expected);
    json(first, "range move --prefix u/c/ --to 2");
    assert!(contents(first).await == expected, "the deleted key must not return from the old copy");
    assert_eq!(json(first, &format!("restore {url} --prefix u/a/"))["written"], 3);
    run(first, "cluster health").expect_code(0);
}
