//! Backup and restore of a store with several groups.

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::ranges::{GroupId, KeySpan};
use kv_client::{Batch, Cause, Scan};
use kv_tests::{NO_NODE, Node, Signal, kvadmin};

use super::Groups;
use super::operator::{json, run};
use crate::versions::all_versions;
use kv_tests::noise;

/// Starts a store with `u/a/` in group 1, `u/b/` and `u/c/` in group 2, and `u/d/` in group 3. Creates its backup, and
/// returns its location.
async fn store_with_backup() -> (Groups, String) {
    let groups = Groups::start(3, 1).await;
    groups.allow("u/", 1).await;
    let write = async |name: &str, bytes: usize| {
        for (number, folder) in ["other", "u/a", "u/b", "u/c", "u/d"].iter().enumerate() {
            groups.operator.put(format!("{folder}/{name}"), noise(1, bytes + number)).await.unwrap();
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
    let (groups, url) = store_with_backup().await;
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
    assert!(partial.stderr.contains("only one group") && partial.json_with_code(1)["unchanged"] == 3);

    let [first, second, third] = [1, 2, 3].map(|group| restored(&groups, &url, group));
    run(&first, "get u/a/short").fails_with_code(1, &["group attach"]);
    run(&first, "--group 2 flush").fails_with_code(1, &["restored copy"]);
    json(&first, &format!("group attach 2={} 3={}", second.listen, third.listen));
    assert!(contents(&third).await == before);
    json(&first, "range move --prefix u/b/ --to 3");
    assert!(contents(&second).await == before);
    let revision = first.client().put("u/b/late", "new").await.unwrap();
    assert!(before.iter().all(|(key, earlier, _)| !key.starts_with(b"u/b/") || revision > *earlier));
    run(&first, "cluster health").expect_code(0);
    drop(first);
    run(original, &format!("group attach 2={} 3={}", second.listen, third.listen))
        .fails_with_code(1, &["belong to a restored copy"]);
    assert!(values(contents(original).await).eq(values(before)), "a drill must leave the original alone");
    run(original, "cluster health").expect_code(0);
    let of_older_program = groups.client().admin().begin_backup().await;
    assert_eq!(of_older_program.unwrap_err().cause(), Some(Cause::Moved));
}

/// Catches: a log entry for each key, also in a lost range; a batch across units or groups; attributes or a time to live that
/// a batch drops, or gives to a neighbour.
#[tokio::test(flavor = "multi_thread")]
async fn short_values_return_in_batches_of_their_units() {
    let mut groups = Groups::start(2, 1).await;
    groups.allow("u/", 1).await;
    let url = groups.dir.path().join("backups").display().to_string();
    for unit in ["a", "b", "c"] {
        let put = |batch: Batch, number| batch.put(format!("u/{unit}/{number:03}"), noise(number, 100));
        groups.operator.commit((0..200).fold(Batch::new(), put)).await.unwrap();
    }
    json(groups.node(1), "put u/a/100 text --content-type text/plain --ttl 1h");
    groups.move_to(KeySpan::prefix(b"u/b/"), 2).await;
    json(groups.node(1), &format!("backup create {url}"));
    let values =
        |all: Vec<(Bytes, u64, _)>| Vec::from_iter(all.into_iter().map(|(key, _, value)| (key, value)));
    let before = values(contents(groups.node(1)).await);
    // The operations of one log entry share the upper bits of their revisions.
    let assert_restored = async |node: &Node, written: u64| {
        assert_eq!(json(node, &format!("restore {url} --prefix u/"))["written"], written);
        let after = contents(node).await;
        let entries = after.chunk_by(|one, next| one.1 >> 16 == next.1 >> 16).count();
        assert!(entries < 10, "{entries} entries");
        assert!(values(after) == before);
    };

    json(groups.node(1), "delete --prefix u/ --yes");
    assert_restored(groups.node(1), 600).await;
    for (key, is_described) in [("u/a/100", true), ("u/a/101", false)] {
        let info = groups.client().info(key).await.unwrap().unwrap();
        assert_eq!([info.expires_at.is_some(), info.attributes.content_type().is_some()], [is_described; 2]);
    }
    assert_eq!(json(groups.node(1), &format!("restore {url} --prefix u/"))["unchanged"], 600);

    groups.move_to(KeySpan::prefix(b"u/c/"), 2).await;
    groups.cluster(2).kill_all();
    let second = restored(&groups, &url, 2);
    run(groups.node(1), &format!("group attach 2={}", second.listen)).fails_with_code(1, &["--accept-loss"]);
    assert_restored(groups.node(1), 200).await;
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
    run(&second, "get u/c/short").fails_with_code(1, &["group attach"]);
    run(first, &attach)
        .fails_with_code(1, &["kvadmin restore URL --from 'u/a/' --until 'u/a0'", "--accept-loss"]);
    run(&second, "get u/a/short").fails_with_code(1, &["were lost"]);
    run(first, &format!("backup create {url}")).fails_with_code(1, &["were lost"]);
    json(first, "range move --prefix u/c/ --to 2");
    assert_eq!(json(first, &format!("restore {url} --from u/a/ --until u/a/m"))["written"], 2);
    run(first, "get u/a/a").expect_code(4);
    run(first, "get u/a/short").fails_with_code(1, &["were lost"]);
    json(first, "group attach --accept-loss");
    let (restored, others): (Vec<_>, Vec<_>) =
        contents(&second).await.into_iter().partition(|(key, ..)| key.starts_with(b"u/a/"));
    assert!(restored.len() == 2 && others == expected, "the deleted key must not return from the old copy");
    assert_eq!(json(first, &format!("restore {url} --from u/a/ --until u/a0 --from u/d/"))["written"], 1);
    run(first, "cluster health").expect_code(0);
}

/// Catches: a long value that cannot return; a loss that the backup of a stranger ends, or that an empty interval keeps;
/// advice to overwrite newer values.
#[tokio::test(flavor = "multi_thread")]
async fn backup_of_the_store_ends_a_loss_and_keeps_newer_values() {
    let mut groups = Groups::start(2, 1).await;
    groups.allow("u/", 0).await;
    let long = Bytes::from(noise(1, 5 << 20));
    groups.operator.put("u/a/long", long.clone()).await.unwrap();
    json(groups.node(1), "put u/a/short old");
    let url = groups.dir.path().join("backups").display().to_string();
    json(groups.node(1), &format!("backup create {url}"));
    let stranger = Node::start(&groups.dir.path().join("stranger"));
    json(&stranger, "put u/a/other 1");
    json(&stranger, &format!("backup create {url}-of-stranger"));
    groups.move_to(KeySpan::prefix(b"u/"), 2).await;
    groups.cluster(2).kill_all();
    let first = groups.node(1);
    let second = restored(&groups, &url, 2);
    run(first, &format!("group attach 2={}", second.listen)).expect_code(1);

    json(first, "put u/a/short new --content-type text/plain");
    let restore = |url: &str, prefix: &str| {
        let ended = run(first, &format!("restore {url} --prefix {prefix}"));
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stderr
    };
    assert!(restore(&format!("{url}-of-stranger"), "u/").contains("stay lost"));
    run(first, "get u/a/long").fails_with_code(1, &["were lost"]);
    assert!(restore(&url, "u/empty/").contains("still lost"));
    run(first, "get u/empty/a").expect_code(4);
    let last = restore(&url, "u/");
    assert!(last.contains("no lost keys") && !last.contains("--overwrite"), "{last}");
    assert!(first.client().get("u/a/long").await.unwrap().unwrap().bytes == long);
    assert_eq!(run(first, "get u/a/short").expect_code(0).trim(), "new");
}

/// Catches: versions that stay lost, or get other ids; a deleted key that returns; a newer value that is displaced.
#[tokio::test(flavor = "multi_thread")]
async fn lost_range_gets_its_versions_back() {
    let mut groups = Groups::start(2, 1).await;
    groups.allow("u/", 0).await;
    // The ids are far beyond the log of group 2.
    for _ in 0..200 {
        groups.operator.put("u/a", "1").await.unwrap();
    }
    let url = groups.dir.path().join("backups").display().to_string();
    for line in
        ["bucket set u --keep-versions 1d", "put u/a 2", "put u/b 1", "put u/b 2", "put u/c 1", "delete u/c"]
    {
        json(groups.node(1), line);
    }
    json(groups.node(1), &format!("backup create {url}"));
    let before = all_versions(groups.node(1), "u").await;
    groups.move_to(KeySpan::prefix(b"u/"), 2).await;
    groups.cluster(2).kill_all();
    let first = groups.node(1);
    let second = restored(&groups, &url, 2);
    run(first, &format!("group attach 2={}", second.listen)).expect_code(1);
    json(first, "put u/a newer");
    assert_eq!(json(first, &format!("restore {url} --prefix u/"))["versions"]["written"], 6);
    assert_eq!(all_versions(first, "u").await[2..], before[1..]);
    assert_eq!(run(first, "get u/a").expect_code(0), "newer");
    run(first, "get u/c").expect_code(4);
}

/// Catches: acknowledged writes that end in a cluster which is no longer part of the store.
#[tokio::test(flavor = "multi_thread")]
async fn replaced_group_serves_nothing_when_it_returns() {
    for is_killed in [true, false] {
        let (mut groups, url) = store_with_backup().await;
        let with_old_map = groups.client();
        with_old_map.get("u/b/short").await.unwrap();
        let second = restored(&groups, &url, 2);
        let attach = format!("group attach 2={}", second.listen);
        run(groups.node(1), &attach).fails_with_code(1, &["still runs"]);
        if is_killed {
            groups.cluster(2).kill_all()
        } else {
            groups.node(2).process.signal(Signal::STOP)
        }
        json(groups.node(1), &attach);
        let writing = tokio::spawn(async move { with_old_map.put("u/b/short", "new").await });
        if is_killed {
            groups.cluster(2).launch(1)
        } else {
            groups.node(2).process.signal(Signal::CONT)
        }
        writing.await.unwrap().unwrap();
        assert_eq!(run(&second, "get u/b/short").expect_code(0), "new");
        run(groups.node(2), "put u/b/short lost").fails_with_code(1, &["has replaced this cluster"]);
        let problems = groups.node(2).client().admin().store_status().await.unwrap().unwrap().problems;
        assert_eq!(problems[0].kind, "group-replaced");
    }
}

/// Catches: a store that can neither list nor back up its keys for ever; a running group that is given up.
#[tokio::test(flavor = "multi_thread")]
async fn group_without_a_backup_can_be_given_up() {
    let (mut groups, url) = store_with_backup().await;
    json(groups.node(1), "range pin u/d/ --to 3");
    run(groups.node(1), "group attach --lost 3 --accept-loss").fails_with_code(1, &["still runs"]);
    let (lost, kept): (Vec<_>, Vec<_>) =
        contents(groups.node(1)).await.into_iter().partition(|(key, ..)| key.starts_with(b"u/d/"));
    groups.cluster(3).kill_all();
    let first = groups.node(1);
    run(first, "group attach --lost 3").fails_with_code(1, &["u/d/", "--accept-loss"]);
    json(first, "group attach --lost 3 --accept-loss");
    assert!(contents(groups.node(2)).await == kept);
    let revision = groups.operator.put("u/d/late", "new").await.unwrap();
    assert!(lost.iter().all(|(_, earlier, _)| revision > *earlier));
    json(first, &format!("backup create {url}"));
    run(first, "cluster health").expect_code(0);
    groups.cluster(3).launch(1);
    run(groups.node(3), "get u/d/late").fails_with_code(1, &["has replaced this cluster"]);
    run(groups.node(1), &format!("group attach 3={}", groups.node(3).listen))
        .fails_with_code(1, &["given up", "backup create"]);
    json(groups.node(3), &format!("backup create {url}-of-3 --group 3"));
    json(groups.node(1), &format!("restore {url}-of-3 --prefix u/d/short"));
    assert!(groups.operator.exists("u/d/short").await.unwrap());
}

/// Catches: a first group that cannot return from its only backup; its writes deleted without the operator's consent; a
/// removed user who returns; an original that takes the store back.
#[tokio::test(flavor = "multi_thread")]
async fn first_group_is_restored_from_before_the_second_one() {
    for has_rule in [false, true] {
        let mut groups = Groups::apart(2, 1, |_, cluster| cluster);
        let [url, dir] =
            ["backups", "restored"].map(|name| groups.dir.path().join(name).display().to_string());
        for key in ["other", "u/a/1", "u/b/1"] {
            groups.operator.put(key, "old").await.unwrap();
        }
        json(groups.node(1), "user add gone --role read");
        if has_rule {
            groups.allow("u/", 1).await;
        }
        json(groups.node(1), &format!("backup create {url}"));
        groups.allow("u/", 1).await;
        groups.add_all().await;
        groups.move_to(KeySpan::prefix(b"u/a/"), 2).await;
        groups.operator.put("u/a/1", "new").await.unwrap();
        json(groups.node(1), "user remove gone");
        let expected = contents(groups.node(1)).await;
        kvadmin(NO_NODE, ["restore", &url, "--data-dir", &dir]).expect_code(0);
        let (first, attach) =
            (Node::start(dir.as_ref()), format!("group attach 2={}", groups.node(2).listen));
        run(&first, &format!("{attach} --accept-loss")).fails_with_code(1, &["still runs"]);
        groups.cluster(1).kill_all();
        run(&first, &attach).fails_with_code(1, &["--accept-loss"]);
        json(&first, &format!("{attach} --accept-loss"));
        assert!(contents(groups.node(2)).await == expected);
        json(&first, "range move --prefix u/a/ --to 1");
        assert!(contents(&first).await == expected);
        assert_eq!(groups.node(2).client().admin().users().await.unwrap(), []);
        drop(first);
        groups.cluster(1).launch(1);
        run(groups.node(1), "group attach").fails_with_code(1, &["belong to a restored copy"]);
    }
}
