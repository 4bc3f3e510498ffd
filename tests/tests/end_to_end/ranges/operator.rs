//! `kvadmin` on a store with several groups.

use kv_api::feeds::{FeedProgress, FeedState};
use kv_api::overview::{Overview, running_moves};
use kv_api::ranges::{KeySpan, StoreStatus};
use kv_client::{Batch, Cause};
use kv_tests::{Disk, Node, Process, ProcessResult, files, kvadmin_command, noise, wait};
use serde_json::Value;

use super::{Groups, is_idle, owns};

pub(super) fn run(node: &Node, line: &str) -> ProcessResult {
    node.kvadmin(line.split_whitespace())
}

#[track_caller]
pub(super) fn json(node: &Node, line: &str) -> Value {
    run(node, &format!("{line} -o json")).json_with_code(0)
}

/// Catches: a command of the manual that fails or lacks a step; a command that sees only the group of its endpoint; a drain
/// that returns before the group can be removed.
#[tokio::test(flavor = "multi_thread")]
async fn store_grows_as_the_manual_says_and_shrinks_again() {
    let mut groups = Groups::apart(3, 1, |_, cluster| cluster);
    let (first, dir) = (groups.node(1), groups.dir.path().display().to_string());
    let tree = groups.dir.path().join("tree");
    for (name, bytes) in [("ann/1", 10), ("ann/2", 200_000), ("archive/1", 3_000), ("bob/1", 40)] {
        files::write(&tree.join(name), &noise(1, bytes));
    }
    json(first, &format!("import {dir}/tree --prefix photos/"));
    let revision = json(first, "get photos/ann/1")["revision"].take();
    let blocks = include_str!("../../../../docs/ranges.md")
        .split("```")
        .filter_map(|block| block.strip_prefix("sh\n"));
    let [add, rules, place]: [&str; 3] = Vec::from_iter(blocks.take(3)).try_into().unwrap();
    let add = |group| add.replace("2 10.0.2.1:7400", &format!("{group} {}", groups.node(group).listen));
    let script = [rules, &add(2), &add(3), place].concat();
    assert!(script.lines().count() == 11 && !script.contains("10.0."), "{script}");
    for line in script.lines() {
        run(first, line.split('#').next().unwrap().strip_prefix("kvadmin ").unwrap()).expect_code(0);
    }
    json(first, &format!("backup create {dir}/backups"));
    let status =
        groups.wait_until(|now| is_idle(now) && owns(now, 3, &KeySpan::prefix(b"photos/archive/"))).await;
    assert!(owns(&status, 2, &KeySpan::prefix(b"photos/ann/")));

    let third = groups.node(3);
    assert_eq!(json(third, "history photos/ann/1")["revisions"][0]["revision"], revision);
    assert_eq!(json(third, "--group 2 cluster status")["nodes"][0]["addr"], *groups.node(2).listen);
    json(third, &format!("--group 2 checkpoint {dir}/copy"));
    assert_eq!(json(third, &format!("find photos/ann/1 --data-dir {dir}/copy"))["revision"], revision);
    json(third, &format!("check --data-dir {dir}/copy"));
    use_keys_of_all_groups(third, &dir);
    assert_eq!(files::tree(&groups.dir.path().join("exported")), files::tree(&tree));

    json(third, "feed add search --prefix photos/");
    json(third, "group drain 2");
    run(third, "group remove 2 --timeout 1").fails_with_code(1, &["changes of group 2: search"]);
    // Only group 1 knows of a gap.
    let calls = kv_client::FeedCalls::new(&third.client());
    let feed = calls.get("search").await.unwrap().unwrap();
    let gap = FeedProgress {
        position: feed.position,
        age: std::time::Duration::ZERO,
        state: FeedState::Gap,
        is_idle: false,
    };
    calls.advance("search", feed.revision, gap).await.unwrap();
    assert_eq!(run(third, "cluster health").expect_code(0).matches("the feed search has stopped").count(), 1);
    json(third, "feed skip search --all --yes");
    json(third, "group remove 2");
    groups.cluster(2).kill_all();
    assert_eq!(json(groups.node(1), "ls photos/ --count")["keys"], 4);
    run(groups.node(1), "cluster health").expect_code(0);
    groups.cluster(3).kill_all();
    assert!(run(groups.node(1), "cluster health").expect_code(3).contains("group 3"));
    json(groups.node(1), "compact --timeout 3");
}

fn use_keys_of_all_groups(node: &Node, dir: &str) {
    let usage = json(node, "du");
    assert_eq!((&usage["groups"][0]["keys"], &usage["total"]["live_bytes"]), (&4.into(), &203_050.into()));
    assert_eq!(json(node, "du photos/ --limit 1")["other_groups"], 2);
    assert_eq!(json(node, "du --group 2")["total"]["keys"], 2);
    let listed = |line| run(node, line).expect_code(0).replace("photos/", "").replace('\n', " ");
    assert_eq!(listed("ls --plain --reverse"), "bob/1 archive/1 ann/2 ann/1 ");
    assert_eq!(listed("ls photos/ --plain --folders"), "ann/ archive/ bob/ ");
    assert_eq!(json(node, "delete --all --yes")["deleted"], 4);
    // The second import looks for earlier values.
    for _ in 0..2 {
        json(node, &format!("import {dir}/tree --prefix photos/ --times"));
    }
    json(node, &format!("export {dir}/exported --prefix photos/"));
    json(node, "compact --unfinished-uploads --yes");
    json(node, "range allow bench/ --enforce");
    assert_eq!(json(node, "bench --workload e --keys 50 --ops 50 --value-size 100 --clean")["errors"], 0);
}

/// Catches: bad input that changes the map, or is refused without a reason.
#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_and_changes_nothing() {
    let groups = Groups::apart(3, 1, |_, cluster| cluster);
    let (first, [own, second, third]) = (groups.node(1), [1, 2, 3].map(|group| &groups.node(group).listen));
    json(groups.node(3), "put mine 1");
    run(first, &format!("group add 3 {third}")).fails_with_code(1, &["empty"]);
    assert_eq!(groups.operator.admin().store_status().await, Ok(None));
    json(first, &format!("group add 2 {second}"));
    json(first, "range allow photos/ --depth 1 --enforce");
    json(first, "range move --prefix photos/ann/ --to 2");
    let before = groups.status().await.map;
    for (line, why) in [
        (&*format!("group add 3 {third}"), "empty"),
        (&format!("group add 3 {second}"), "group 2"),
        (&format!("group add 2 {second}"), "already"),
        (&format!("group add 3 {own}"), "group 1"),
        (&format!("group add 2 {third}"), "group 2"),
        ("range allow photos/ann/", "overlap"),
        ("range allow photos", "overlap"),
        ("range forbid photos/", "photos/"),
        ("range move --prefix photos/bob/2024/ --to 2", "unit"),
        ("range move --prefix videos/ --to 2", "rule"),
        ("group remove 2", "group drain 2"),
        ("group remove 1", "first group"),
    ] {
        run(first, line).fails_with_code(1, &[why]);
        assert_eq!(groups.status().await.map, before, "{line}");
    }
    let refused =
        groups.client().commit(Batch::new().put("photos/bob/1", "1").put("photos/eve/1", "1")).await;
    assert_eq!(refused.unwrap_err().cause(), Some(Cause::SpansUnits));
    assert_eq!(json(first, "ls --count")["keys"], 0);
    assert_eq!(run(groups.node(3), "get mine").expect_code(0), "1");
}

/// Catches: a move that fills the disk of its target, or waits there for ever.
#[tokio::test(flavor = "multi_thread")]
async fn target_without_space_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = Disk::mount(&dir.path().join("small")) else { return };
    let [first, small] = ["first", "small/data"].map(|name| Node::start(&dir.path().join(name)));
    json(&first, &format!("group add 2 {}", small.listen));
    json(&first, "range pause");
    json(&first, "range allow photos/ --enforce");
    first.client().put("photos/1", noise(1, 3 << 20)).await.unwrap();
    disk.fill_except(1 << 20);
    // The node measures its disk at intervals.
    let admin = first.client().admin();
    let noticing = async {
        wait()
            .until(
                async || admin.store_status().await.unwrap().unwrap(),
                |status| status.groups[&2].as_ref().is_ok_and(|group| group.free_bytes == 0),
            )
            .await;
    };
    tokio::time::timeout(super::PATIENCE, noticing).await.unwrap();
    run(&first, "range move --prefix photos/ --to 2").fails_with_code(1, &["space"]);
    assert_eq!(json(&first, "du --group 1")["total"]["live_bytes"], 3 << 20);
    assert_eq!(json(&first, "range list")["ranges"].as_array().unwrap().len(), 1);
}

/// Catches: keys on the status page; a command that repeats an aborted move, or ends after the first of several owners.
#[tokio::test(flavor = "multi_thread")]
async fn running_move_is_shown_and_can_be_aborted() {
    let groups = Groups::start(2, 1).await;
    let first = groups.node(1);
    groups.allow("secret/", 0).await;
    for key in ["secret/a", "secret/b", "secret/c", "secret/d"] {
        groups.operator.put(key, noise(1, 3 << 20)).await.unwrap();
    }
    json(first, "range limit 1MiB");
    let line = "range move --prefix secret/ --to 2";
    let moving = Process::spawn(kvadmin_command(&first.listen).args(line.split(' ')));
    groups.wait_until(|now| now.groups.values().flatten().all(|group| group.moving.is_some())).await;
    let page = groups.node(2).http_get("/status.json").1;
    let overview: Overview = serde_json::from_str(&page).unwrap();
    assert_eq!((overview.group, overview.groups.len(), overview.moves.len()), (Some(2), 2, 1));
    assert!(!page.contains("secret"), "{page}");
    json(first, "range abort");
    moving.wait().fails_with_code(1, &["aborted, and group 1 keeps"]);
    json(first, "range limit 1GiB");
    json(first, "range move --prefix secret/b --to 2");
    json(first, line);
    assert_eq!(json(first, "du --group 2")["total"]["keys"], 4);
}

/// Catches: a dead target that keeps its source from all other moves; a copy that stays when it returns.
#[tokio::test(flavor = "multi_thread")]
async fn source_goes_on_while_the_target_of_an_aborted_move_is_down() {
    let mut groups = Groups::start(3, 1).await;
    groups.allow("u/", 1).await;
    groups.operator.put("u/a/1", noise(1, 200_000)).await.unwrap();
    json(groups.node(1), "range limit 1KiB");
    json(groups.node(1), "range move --prefix u/a/ --to 3 --no-wait");
    groups.wait_until(|now| now.groups[&3].as_ref().is_ok_and(|target| target.moving.is_some())).await;
    groups.cluster(3).kill_all();
    json(groups.node(1), "range abort");
    json(groups.node(1), "range move --prefix u/b/ --to 2");
    groups.cluster(3).launch(1);
    assert!(owns(&groups.wait_until(is_idle).await, 1, &KeySpan::prefix(b"u/a/")));
}

/// Catches: a `du` that waits for days; an error that blames `--endpoints` for the address of another group.
#[tokio::test(flavor = "multi_thread")]
async fn commands_name_the_group_that_is_down() {
    let mut groups = Groups::start(2, 1).await;
    groups.allow("u/", 0).await;
    groups.operator.put("u/a", "v").await.unwrap();
    groups.move_to(KeySpan::prefix(b"u/b"), 2).await;
    groups.cluster(2).kill_all();
    let start = |line: &str| Process::spawn(kvadmin_command(&groups.node(1).listen).args(line.split(' ')));
    let partial = start("-o json du");
    for command in ["du u/b", "get u/b", "put u/b v", "ls u/b", "rm u/b", "history u/b"].map(start) {
        command.wait().fails_with_code(7, &["group 2 is down"]);
    }
    let partial = partial.wait();
    assert!(partial.code == Some(7) && partial.stderr.contains("lack the keys of group 2"), "{partial:?}");
    let sums: serde_json::Value = serde_json::from_slice(&partial.stdout).unwrap();
    assert!(sums["total"]["keys"] == 1 && sums["silent_groups"][0] == 2, "{sums}");
    assert_eq!(json(groups.node(1), "du u/a")["total"]["keys"], 1);
}

/// Catches: a move that falls behind for hours, while the store counts as healthy.
#[tokio::test(flavor = "multi_thread")]
async fn move_that_falls_behind_is_a_problem() {
    let groups = Groups::start(2, 1).await;
    let (first, value) = (groups.node(1), kv_client::Bytes::from(noise(1, 1 << 20)));
    groups.allow("u/", 0).await;
    groups.operator.put("u/0", value.clone()).await.unwrap();
    json(first, "range limit 1KiB");
    json(first, "range move --prefix u/ --to 2 --no-wait");
    let write_all = async || {
        for number in 0..6 {
            groups.operator.put(format!("u/{number}"), value.clone()).await.unwrap();
        }
    };
    let sent = |now: &StoreStatus| running_moves(now).iter().map(|running| running.sent_bytes).sum::<u64>();
    groups.wait_until(|now| sent(now) > 0).await;
    write_all().await;
    json(first, "range limit 1MiB");
    let writing = async {
        loop {
            write_all().await;
        }
    };
    tokio::select! {
        _ = groups.wait_until(|now| now.problems.iter().any(|problem| problem.kind == "move-behind")) => {}
        never = writing => never,
    }
    json(first, "range limit 1GiB");
    let end = groups.wait_until(is_idle).await;
    assert!(owns(&end, 2, &KeySpan::prefix(b"u/")) && end.problems.is_empty(), "{end:?}");
}

/// Catches: a dead group whose keys the page no longer knows; groups without links.
#[tokio::test(flavor = "multi_thread")]
async fn page_tells_how_many_keys_a_dead_group_has() {
    let mut groups = Groups::start(2, 1).await;
    let Some(mut browser) = crate::chromium::Browser::start(&groups.dir.path().join("profile")) else {
        return;
    };
    groups.allow("u/", 0).await;
    for key in ["a", "u/1", "u/2"] {
        groups.client().put(key, "").await.unwrap();
    }
    groups.move_to(KeySpan::prefix(b"u/"), 2).await;
    browser.open(&format!("http://{}/", groups.node(1).http));
    browser.wait_for("3 keys · Browse the data");
    let link = browser.value_of("document.querySelector('#groups a').href");
    assert_eq!(link, format!("http://{}/", groups.node(2).http));
    groups.cluster(2).kill_all();
    browser.wait_for("Group 2 is down: clients cannot reach its 2 keys. Start its nodes.");
    browser.check_screens("group-down");
}

/// Catches: a removal that waits for the feeds of another group; one that takes changes along because the records of the feeds
/// cannot be read; a lost machine that must stay for that reason.
#[tokio::test(flavor = "multi_thread")]
async fn node_leaves_beside_a_stopped_group_only_if_no_feed_can_need_it() {
    let mut groups = Groups::start(2, 3).await;
    for line in ["range allow --all", "range pin two/ --to 2", "feed add all"] {
        json(groups.node(1), line);
    }
    groups.wait_until(|now| is_idle(now) && owns(now, 2, &KeySpan::prefix(b"two/"))).await;
    groups.cluster(2).kill_all();
    json(groups.node(1), "cluster remove-node 3");

    for id in 1..=3 {
        groups.cluster(2).launch(id);
    }
    groups.cluster(2).leader().await;
    groups.cluster(1).kill_all();
    let remove = "cluster remove-node 3 --timeout 5";
    run(groups.node(2), remove).fails_with_code(7, &["cannot tell whether a feed needs", "stop node 3"]);
    groups.cluster(2).kill(3);
    wait().until(async || run(groups.node(2), remove).code, |code| *code == Some(0)).await;
}
