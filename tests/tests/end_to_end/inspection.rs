//! Compares the segment reports of a running node with those that kvadmin makes from its data directory.

use std::path::Path;
use std::time::Duration;

use kv_tests::{Launch, NO_NODE, Node, files, kvadmin, noise, wait};
use serde_json::Value;

const KEYS: u64 = 300;
const VALUE_BYTES: usize = 80 << 10;
/// Maximum time that a node may take to compact and to purge, on a busy machine.
const DEADLINE: Duration = Duration::from_secs(120);
/// Maximum number of attempts to get both reports without a change of the data in between.
const ATTEMPTS: u32 = 100;

/// Reports about one state of the data, either from the node or from its directory.
struct Reports {
    /// `vlog list`.
    list: Vec<Value>,
    /// `vlog gc plan`.
    plan: Value,
    /// `vlog gc explain` for each segment.
    explained: Vec<Value>,
}

/// Catches: figures of a running node that differ from its manifest; a GC plan made from the directory that
/// differs from the node's own plan.
#[tokio::test(flavor = "multi_thread")]
async fn reports_of_a_node_and_of_its_directory_are_equal() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // The directory does not show the age of files, so GC in this test must not depend on the age.
    let node = Launch::new(&data).setting("engine.gc_age_ms", 0).start();
    node.kvadmin(["vlog", "gc", "pause"]).expect_code(0);
    overwrite(&node).await;
    let before = compare_reports(&node, &data);
    assert!(before.plan["plan"].is_object() && !states(&before).contains(&"moved"), "{}", before.plan);
    collect(&node);
    // Before the reports, so that the later history has each compaction that follows them.
    let history = change_sets(&data);
    let live = compare_reports(&node, &data);
    assert!(live.plan["totals"]["runs"].as_u64() > Some(0));
    for state in ["active", "sealed", "moved"] {
        assert!(states(&live).contains(&state), "{:?}", states(&live));
    }
    node.terminate().expect_code(0);
    check_after_stop(&live, &history, &data);
}

/// Catches: "nothing to collect" beside the garbage that `stats` shows; advice that frees nothing; "freed" for space that
/// recycled files keep.
#[tokio::test(flavor = "multi_thread")]
async fn advice_of_gc_frees_deleted_values() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).start();
    let run = |line: &str| node.kvadmin(line.split(' ')).expect_code(0);
    for key in ["deleted", "live"] {
        node.client().put(key, noise(1, 3 << 20)).await.unwrap();
    }
    run("flush");
    run("delete deleted");
    // The node may need longer for its count than the command waits.
    let said = wait().block_until(|| run("vlog gc run"), |said| said.contains("`kvadmin "));
    run(said.split('`').nth(1).unwrap().strip_prefix("kvadmin ").unwrap());
    let parts = online(&node, "stats")["disk_use"]["parts"].take();
    let used = files::disk_bytes(dir.path()) - parts["reserved"].as_u64().unwrap();
    assert!(used < 4 << 20, "{parts}");
    assert!(!run("vlog gc plan").contains("reclaim"));
}

/// Returns the change-sets of a directory without the figures of their jobs, which a node records a moment later.
fn change_sets(dir: &Path) -> Vec<Value> {
    let mut changes = offline(dir, "manifest history")["changes"].as_array().unwrap().clone();
    changes.iter_mut().for_each(|change| change["job"] = Value::Null);
    changes
}

fn states(reports: &Reports) -> Vec<&str> {
    reports.list.iter().map(|line| line["state"].as_str().unwrap()).collect()
}

/// Checks that the reports of a node and of its directory are equal, and returns those of the node.
fn compare_reports(node: &Node, data: &Path) -> Reports {
    let (live, from_dir) = reports_of_same_state(node, data);
    assert_same_list(&live.list, &from_dir.list);
    assert_same_plan(&live.plan, &from_dir.plan);
    for (live, from_dir) in live.explained.iter().zip(&from_dir.explained) {
        assert_eq!(live["moved"], from_dir["moved"]);
        assert_same_file(&live["file"], &from_dir["file"]);
    }
    live
}

/// Writes all keys once, and two fifths of them again and again. Then waits until GC plans to copy values,
/// because there would be nothing to compare before.
async fn overwrite(node: &Node) {
    let client = node.client();
    for turn in 0..5 {
        for number in (0..KEYS).filter(|number| turn == 0 || number % 5 == turn % 2) {
            let value = noise(turn * KEYS + number, VALUE_BYTES);
            client.put(format!("key{number}"), value).await.unwrap();
        }
        client.admin().flush().await.unwrap();
    }
    let low_space = false;
    wait()
        .within(DEADLINE)
        .until(
            async || client.admin().gc_status(low_space).await.unwrap().plan,
            |plan| plan.as_ref().is_some_and(|plan| plan.values >= 10),
        )
        .await;
}

/// Runs GC. Checks that the planned and the actual bytes of each run differ by at most 2 %.
fn collect(node: &Node) {
    let ran = online(node, "vlog gc run");
    let runs = ran["runs"].as_array().unwrap();
    let mut values = 0;
    for run in runs {
        for what in ["read_bytes", "written_bytes", "reclaimed_bytes"] {
            let [planned, done] = ["plan", "done"].map(|side| run[side][what].as_i64().unwrap());
            assert!((planned - done).abs() * 50 <= done.abs(), "{what}: {run}");
        }
        values += run["done"]["values"].as_u64().unwrap();
    }
    assert!(values > 0, "{ran}");
}

/// Runs a kvadmin command that asks the node.
fn online(node: &Node, line: &str) -> Value {
    node.kvadmin(["-o", "json"].into_iter().chain(line.split(' '))).json_with_code(0)
}

/// Runs a kvadmin command that reads the data directory.
fn offline(dir: &Path, line: &str) -> Value {
    let dir = ["--data-dir", dir.to_str().unwrap()];
    kvadmin(NO_NODE, ["-o", "json"].into_iter().chain(line.split(' ')).chain(dir)).json_with_code(0)
}

fn reports(ask: impl Fn(&str) -> Value) -> Reports {
    let list = ask("vlog list")["segments"].as_array().unwrap().clone();
    let segments = list.iter().filter(|line| line["free"] == false);
    let explain = |line: &Value| ask(&format!("vlog gc explain {}", line["segment"]));
    Reports { plan: ask("vlog gc plan"), explained: segments.map(explain).collect(), list }
}

/// Returns the reports of the node and of its directory, between which the data has not changed.
fn reports_of_same_state(node: &Node, dir: &Path) -> (Reports, Reports) {
    let state_of_data = || {
        let (number, list) = (offline(dir, "manifest inspect")["number"].clone(), online(node, "vlog list"));
        let sizes = list["segments"].as_array().unwrap().iter().map(|line| line["bytes"].clone());
        (number, sizes.collect::<Vec<_>>())
    };
    let reports_if_unchanged = || {
        let before = state_of_data();
        let both = (reports(|line| online(node, line)), reports(|line| offline(dir, line)));
        (before == state_of_data()).then_some(both)
    };
    (0..ATTEMPTS).find_map(|_| reports_if_unchanged()).unwrap()
}

/// Compares two lists of segments. The lists may differ in two points:
/// - For the active segment, the directory shows the length of the file instead of the bytes written.
/// - Only the node knows the ages and the readers of files.
fn assert_same_list(live: &[Value], from_dir: &[Value]) {
    assert_eq!(live.len(), from_dir.len());
    for (live, from_dir) in live.iter().zip(from_dir) {
        let is_active = live["state"] == "active";
        let mut fields = vec!["segment", "file", "live_bytes", "free", "sealed", "moved"];
        fields.extend(["first_index", "last_index", "state", "gc"]);
        if !is_active {
            fields.extend(["bytes", "garbage_bytes"]);
        }
        for field in fields {
            assert_eq!(live[field], from_dir[field], "{field}: {live} {from_dir}");
        }
        assert!(!is_active || live["bytes"].as_u64() <= from_dir["bytes"].as_u64(), "{live} {from_dir}");
        assert!(from_dir["age_ms"].is_null() && from_dir["pins"].is_null());
        // A moved segment has no file of its own.
        let may_have_pins = live["free"] == false && live["moved"] == false;
        assert_eq!(live["pins"].is_array(), may_have_pins, "{live}");
    }
}

/// Compares two GC plans, except for ages and for figures that only the running process has.
fn assert_same_plan(live: &Value, from_dir: &Value) {
    assert_eq!((&live["plan"], &live["emergency"]), (&from_dir["plan"], &from_dir["emergency"]));
    // The test has paused GC, which only the running process knows.
    assert_eq!((&live["paused"], &from_dir["paused"]), (&true.into(), &false.into()));
    let [live_files, files_from_dir] = [live, from_dir].map(|report| report["files"].as_array().unwrap());
    assert_eq!(live_files.len(), files_from_dir.len());
    live_files.iter().zip(files_from_dir).for_each(|(live, from_dir)| assert_same_file(live, from_dir));
    assert_eq!(from_dir["totals"]["runs"], 0);
}

fn assert_same_file(live: &Value, from_dir: &Value) {
    for field in ["file", "owner", "segments", "bytes", "live_bytes", "live_values", "chosen", "why"] {
        assert_eq!(live[field], from_dir[field], "{field}: {live} {from_dir}");
    }
    assert!(from_dir["age_ms"].is_null());
}

/// Checks the directory after a clean stop: all segments are sealed, and the manifest continues its earlier
/// history.
fn check_after_stop(live: &Reports, history: &[Value], dir: &Path) {
    let ended = reports(|line| offline(dir, line));
    let changes = change_sets(dir);
    assert!(changes.len() > history.len() && changes.starts_with(history), "the history was changed");
    // If the node has compacted since the last report, the live bytes of segments may differ.
    let causes = changes[history.len()..].iter().map(|change| change["cause"].as_str().unwrap());
    if !causes.into_iter().any(|cause| cause.starts_with("compact")) {
        assert_sealed_and_unchanged(&live.list, &ended.list);
    }
    let state = offline(dir, "manifest inspect");
    assert_eq!(state["number"], changes.last().unwrap()["number"]);
    let segments: Vec<&Value> = state["segments"].as_array().unwrap().iter().map(|s| &s["segment"]).collect();
    let listed: Vec<&Value> =
        ended.list.iter().filter(|line| line["free"] == false).map(|line| &line["segment"]).collect();
    assert_eq!(segments, listed);
    assert_eq!(offline(dir, "check")["problems"], Value::Array(Vec::new()));
}

/// Checks that the clean stop has sealed all segments, and has not changed those that were sealed before.
fn assert_sealed_and_unchanged(live: &[Value], ended: &[Value]) {
    let mut compared = 0;
    for line in live.iter().filter(|line| line["free"] == false) {
        let after = ended.iter().find(|after| after["segment"] == line["segment"]).unwrap();
        assert_eq!(after["sealed"], true, "{after}");
        for field in ["file", "live_bytes", "moved"] {
            assert_eq!(line[field], after[field], "{field}: {line} {after}");
        }
        if line["sealed"] == true {
            for field in ["bytes", "first_index", "last_index", "state"] {
                assert_eq!(line[field], after[field], "{field}: {line} {after}");
            }
            compared += 1;
        }
    }
    assert!(compared > 2, "only {compared} segments were sealed before the stop");
}
