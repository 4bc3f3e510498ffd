//! What an operator looks at, with real nodes: `/status.json`, `top`, `stats`, `du`, `history` and `report`.

mod page;
pub(crate) mod terminal;

use std::time::Duration;

use kv_api::overview::Overview;
use kv_client::Bytes;
use kv_tests::{Cluster, IDS, Launch, Node, files, kvadmin, kvadmin_command, next_node, programs, wait};
use serde_json::json;

fn noise(length: usize) -> Bytes {
    kv_tests::noise(length as u64, length).into()
}

/// Returns the first `/status.json` of which `holds` is true.
#[track_caller]
fn status_when(node: &Node, holds: impl FnMut(&Overview) -> bool) -> Overview {
    let overview = || {
        let (code, json) = node.http_get("/status.json");
        assert!(code == 200 && !json.contains("secret"), "{json}");
        serde_json::from_str(&json).unwrap()
    };
    wait().within(Duration::from_secs(60)).block_until(overview, holds)
}

/// Catches: load or figures of other members that are missing; requests counted instead of operations; a lost node that
/// the page does not show; keys on a port without tokens.
#[tokio::test(flavor = "multi_thread")]
async fn status_of_any_node_shows_the_whole_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let (client, leader) = (cluster.client(), cluster.leader().await);
    let (viewed, all) =
        (next_node(leader), cluster.addresses.values().cloned().collect::<Vec<_>>().join(","));
    let is_complete =
        |now: &Overview| now.members.iter().filter(|member| member.disk_bytes.is_some()).count() == 3;
    let first = status_when(&cluster.nodes[&viewed], |now| is_complete(now) && now.problems.is_empty());
    for member in &first.members {
        assert_eq!(member.page, Some(format!("http://{}/", cluster.nodes[&member.id].http)));
        assert!(member.votes && member.version.is_some() && member.free_bytes.is_some(), "{member:?}");
    }
    let batch = (0..500).fold(kv_client::Batch::new(), |batch, n| batch.put(format!("secret/{n}"), "secret"));
    let has_load = |now: &Overview| now.load.writes_per_s.iter().any(|rate| *rate > 40.0);
    let loaded = status_when(&cluster.nodes[&viewed], |now| {
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(client.commit(batch.clone()))
        })
        .unwrap();
        has_load(now)
    });
    assert!(loaded.load.write_p99_us.iter().any(Option::is_some), "{:?}", loaded.load);

    let flushed = kvadmin(&all, ["-o", "json", "flush", "--all-nodes"]).json_with_code(0);
    assert_eq!(
        flushed,
        IDS.map(|id| json!({ "node_id": id, "flushed": true })).collect::<serde_json::Value>()
    );
    let verified = cluster.nodes[&viewed].kvadmin(["verify"]).expect_code(0);
    assert!(verified.starts_with(&format!("node {viewed}: ")), "{verified}");
    cluster.nodes[&viewed].kvadmin(["vlog", "gc", "pause"]).expect_code(0);
    cluster.kill(leader);
    let kinds = |now: &Overview| {
        now.problems.iter().map(|problem| (problem.node, problem.kind.clone())).collect::<Vec<_>>()
    };
    let expected = [(Some(leader), "down".to_owned()), (Some(viewed), "gc-paused".to_owned())];
    let after =
        status_when(&cluster.nodes[&viewed], |now| kinds(now) == expected && !now.load.marks.is_empty());
    let lost = after.members.iter().find(|member| member.id == leader).unwrap();
    assert_eq!((&*lost.role, lost.votes, lost.lag_entries, lost.disk_bytes), ("down", true, None, None));
    let partly = kvadmin(&all, ["-o", "json", "verify", "--all-nodes"]).json_with_code(7);
    assert_eq!(partly.as_array().unwrap().iter().filter(|node| node["error"].is_string()).count(), 1);
    // Another cluster answers at the address of the lost member.
    let launch = || Launch::new(&dir.path().join("stranger")).setting("node_id", leader);
    let stranger = launch().start();
    stranger.client().put("key", "value").await.unwrap();
    stranger.terminate().expect_code(0);
    let stranger = launch().listen(&lost.addr).start();
    cluster.nodes[&viewed].kvadmin(["vlog", "gc", "pause", "--all-nodes"]).expect_code(7);
    assert!(!stranger.client().admin().gc_status(false).await.unwrap().paused);
    stranger.terminate().expect_code(0);
    cluster.launch(leader);
    status_when(&cluster.nodes[&viewed], |now| {
        now.load.marks.iter().any(|mark| mark.text.ends_with("has restarted"))
    });
    cluster.terminate();
}

/// Catches: live values that are called garbage; past revisions that nothing names; a listed revision that cannot be read.
#[tokio::test(flavor = "multi_thread")]
async fn stats_du_and_history_say_where_the_space_went() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("engine.keep_versions", 6).start();
    let (client, mib) = (node.client(), 1 << 20);
    client.put_stream("movie", futures::stream::iter([Ok::<_, &str>(noise(9 * mib))])).await.unwrap();
    for length in 1..=9 {
        client.put("photos/2026/a", noise(mib + length)).await.unwrap();
    }
    client.put("photos/b", noise(3_000)).await.unwrap();
    client.delete("photos/b").await.unwrap();
    let parts = || node.kvadmin(["-o", "json", "stats"]).json_with_code(0)["disk_use"]["parts"].take();
    let in_mib = |part: &str| parts()[part].as_u64().unwrap_or(0) >> 20;
    files::write(&dir.path().join("dump.tar"), &noise(mib));
    node.kvadmin(["flush"]).expect_code(0);
    // A node answers with its earlier figures if the new ones take more than 750 ms.
    wait().block_until(parts, |parts| ["foreign", "live"].iter().all(|part| parts[*part].as_u64() > Some(0)));
    assert_eq!(in_mib("foreign"), 1);
    assert_eq!([in_mib("live"), in_mib("past"), in_mib("new"), in_mib("used")], [10, 4, 0, 0], "{}", parts());
    let covers_disk = |parts: &serde_json::Value| {
        parts.as_object().unwrap().values().map(|bytes| bytes.as_u64().unwrap()).sum::<u64>()
            == files::disk_bytes(dir.path())
    };
    wait().within(Duration::from_secs(30)).block_until(parts, covers_disk);
    let stats = node.kvadmin(["stats"]).expect_code(0);
    assert!(stats.lines().next().unwrap().contains(" MiB on disk: 10 live, "), "{stats}");
    assert!(node.http_get("/metrics").1.contains("kvnode_disk_part_bytes{part=\"past\"} 4"));

    let rows = |args: &[&str]| {
        node.kvadmin(args)
            .expect_code(0)
            .lines()
            .skip(1)
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    let largest = "Largest keys: movie (9.0 MiB), photos/2026/a (1.0 MiB)";
    assert_eq!(
        rows(&["du"]),
        [
            "9.0 MiB 1 0 B movie",
            "1.0 MiB 1 4.0 MiB photos/",
            "10 MiB 2 4.0 MiB (in all, before compression)",
            largest
        ]
    );
    assert_eq!(
        rows(&["du", "photos/", "--limit", "1"])[..2],
        ["1.0 MiB 1 4.0 MiB photos/2026/", "0 B 0 2.9 KiB (1 more)"]
    );
    assert_eq!(rows(&["du", "none"]), ["0 B 0 0 B (in all, before compression)"]);
    for (key, count) in [("movie", 1), ("photos/2026/a", 5), ("photos/b", 2)] {
        let history = client.admin().key_history(key.as_bytes(), 1_000).await.unwrap();
        assert_eq!((history.count, history.revisions.len() as u64), (count, count), "{history:?}");
        for listed in history.revisions {
            let found = client.get_at(key, listed.revision).await.unwrap();
            assert_eq!(
                found.map(|found| (found.revision, found.value_bytes)),
                listed.value_bytes.map(|bytes| (listed.revision, bytes))
            );
        }
    }
    node.kvadmin(["get", "photos/2026/a", "--revision", "65536"])
        .fails_with_code(1, &["engine.keep_versions"]);
    node.kvadmin(["get", "movie", "--revision", "99999999999"])
        .fails_with_code(1, &["no revision 99999999999 yet"]);
    // Both versions have the same parts.
    node.kvadmin(["touch", "movie", "--ttl", "1h"]).expect_code(0);
    assert_eq!(rows(&["du", "movie"])[0], "9.0 MiB 1 0 B movie");
    node.kvadmin(["history", "none"]).fails_with_code(4, &["no such key: none; no past revision"]);
    assert!(node.kvadmin(["du", "photos/*"]).stderr.contains("'*' is no wildcard"));
    node.terminate().expect_code(0);
}

/// Catches: keys that a pipe of two commands leaves behind; answers of `du` without a bound.
#[tokio::test(flavor = "multi_thread")]
async fn plain_keys_pass_through_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let client = node.client();
    for key in [&b" blank "[..], b"back\\slash", b"-h", b"line\nbreak", b"'\xff\""] {
        client.put(key, "value").await.unwrap();
    }
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", r#""$0" ls --plain | xargs -d '\n' -n1 "$0" delete"#]).arg(&programs().kvadmin);
    assert!(shell.env("KVADMIN_ENDPOINTS", &node.listen).output().unwrap().status.success());
    assert_eq!(client.count(kv_client::Scan::all()).await, Ok(0));
    client
        .commit((0..1_001).fold(kv_client::Batch::new(), |batch, n| batch.put(n.to_string(), "value")))
        .await
        .unwrap();
    let usage = client.admin().prefix_usage(b"", u32::MAX).await.unwrap();
    assert_eq!((usage.groups.len(), usage.other_groups, usage.total.keys), (1_000, 1, 1_001));
    node.terminate().expect_code(0);
}

/// Catches: a measurement that is lost with Ctrl-C.
#[test]
fn interrupted_benchmark_prints_what_it_has_measured() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let bench = kv_tests::Process::spawn(kvadmin_command(&node.listen).args([
        "bench",
        "--seconds",
        "600",
        "--rate",
        "2",
        "--clients=2000",
    ]));
    wait().block_until(
        || node.kvadmin(["scan", "--count"]).expect_code(0).trim().parse::<u64>().unwrap(),
        |keys| *keys >= 2,
    );
    assert!(bench.terminate().expect_code(143).contains("ops/s"));
    node.terminate().expect_code(0);
}

/// Catches: a failed first start that leaves a directory; a refusal that is logged as done.
#[test]
fn node_says_what_it_does_not_do() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("first"));
    Launch::new(&dir.path().join("second")).listen(&node.listen).run().fails_with_code(1, &["cannot listen"]);
    assert_eq!(files::names(dir.path()), ["first"]);
    node.kvadmin(["user", "add", "ann", "--role", "read"]).expect_code(0);
    let client = node.client();
    assert_eq!(
        tokio::runtime::Runtime::new().unwrap().block_on(client.admin().remove_user("nobody")),
        Ok(false)
    );
    assert!(node.terminate().stderr.contains("no such user"));
}
