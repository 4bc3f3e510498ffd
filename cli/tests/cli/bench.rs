//! Tests of `bench`.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.
//! With `small_limits()`, a value has at most 1,000 bytes.

use serde_json::json;

use crate::node::{Node, small_limits};
use crate::run::{kvadmin, without_node};

#[test]
fn a_fill_writes_the_same_keys_again_and_a_read_checks_them() {
    let node = Node::start(small_limits());
    let fill = ["bench", "--workload", "fill", "--value-size", "100", "--ops", "300", "-o", "json"];
    for _ in 0..2 {
        let report = kvadmin(&node, fill).json(0);
        for (name, expected) in
            [("ops", json!(300)), ("errors", json!(0)), ("keys", json!(300)), ("bytes", json!(30_000))]
        {
            assert_eq!(report[name], expected, "{name}");
        }
        assert!(
            report["latency_us"]["p99_9"].as_u64().unwrap() <= report["latency_us"]["max"].as_u64().unwrap()
        );
        let keys = node.keys();
        assert_eq!(
            (keys.len(), &keys[0][..], &keys[299][..]),
            (300, &b"bench/kvadmin-0000000000"[..], &b"bench/kvadmin-0000000299"[..])
        );
    }
    let report =
        kvadmin(&node, ["bench", "--workload", "read", "--ops", "500", "--keys", "300", "-o", "json"])
            .json(0);
    assert_eq!((&report["ops"], &report["bytes"]), (&json!(500), &json!(50_000)));

    node.put("bench/kvadmin-0000000007", vec![7; 100]);
    let read = ["bench", "--workload", "read", "--ops", "500", "--keys", "8", "--clients", "3"];
    let wrong = kvadmin(&node, read);
    assert_eq!(wrong.code, 1, "{}", wrong.stderr);
    assert!(wrong.stderr.contains("key 7 has a wrong value"), "{}", wrong.stderr);
    assert!(String::from_utf8(wrong.stdout).unwrap().contains("p99.9"), "no report");
}

/// Catches: a run that overwrites or deletes the objects of a bucket with the name `bench`.
#[test]
fn keys_of_users_stay() {
    let node = Node::start(small_limits());
    let foreign = ["bench/", "bench/0000000001", "bench/kvadmin-notes", "bench/results.csv"];
    for key in foreign {
        node.put(key, "mine");
    }
    kvadmin(&node, "bench --value-size 100 --ops 5 --clean".split(' ')).stdout(0);
    assert_eq!(node.keys(), foreign);
    assert_eq!(node.value("bench/0000000001").unwrap(), "mine");
}

#[test]
fn a_benchmark_that_cannot_run_is_refused_with_the_reason() {
    let node = Node::start(small_limits());
    let error = kvadmin(&node, ["bench", "--workload", "read", "--ops", "5"]).failure(1);
    assert!(error.contains("--workload fill"), "{error}");
    let error = kvadmin(&node, ["bench", "--value-size", "1001", "--ops", "5"]).failure(1);
    assert!(error.contains("limit of 1000 bytes"), "{error}");
    assert!(kvadmin(&node, ["bench", "--workload", "g"]).failure(2).contains("unknown workload"));
    without_node(["bench", "--timeout", "0.2", "--ops", "5"]).failure(7);
}

#[test]
fn core_workloads_load_missing_keys_and_verify_all_values() {
    let node = Node::start(small_limits());
    node.state().counts_written = true;
    for (workload, kinds) in [
        ("a", "read update"),
        ("b", "read update"),
        ("c", "read"),
        ("d", "read insert"),
        ("e", "scan insert"),
        ("f", "read modify"),
    ] {
        let line = format!(
            "bench --workload {workload} --keys 40 --ops 120 --value-size uniform:20-90 --clients 4 \
             --rate 20000 --warm-up 0.01 -o json"
        );
        let report = kvadmin(&node, line.split_whitespace()).json(0);
        for (name, expected) in [("ops", 120), ("errors", 0), ("keys", 40)] {
            assert_eq!(report[name], expected, "{workload}: {name}");
        }
        let calls = report["calls"].as_object().unwrap();
        assert!(calls.keys().all(|kind| kinds.contains(kind.as_str())), "{workload}: {calls:?}");
        let ops: u64 = calls.values().map(|calls| calls["ops"].as_u64().unwrap()).sum();
        assert_eq!(ops, 120, "{workload}");
        let has_written = ["update", "insert", "modify"].iter().any(|kind| calls.contains_key(*kind));
        // The test node reports two bytes on disk for each byte of a user.
        let amplification = has_written.then_some(2.0);
        assert_eq!(report["write_amplification"], json!(amplification), "{workload}");
    }
    let lengths: Vec<usize> = node.state().keys.map.values().map(|(value, _)| value.len()).collect();
    assert!(lengths.len() >= 40 && lengths.iter().all(|length| (20..=90).contains(length)), "{lengths:?}");
    assert!(lengths.iter().any(|length| *length != lengths[0]), "{lengths:?}");
}

#[test]
fn a_benchmark_ends_when_the_cluster_does_not_answer() {
    let node = Node::start(small_limits());
    node.state().answered_writes_max = Some(10);
    let line = "bench --value-size 100 --ops 1000 --clients 3 --timeout 1";
    let run = kvadmin(&node, line.split_whitespace());
    assert_eq!(run.code, 7, "{}", run.stderr);
    assert!(run.stderr.contains("the cluster has not answered for"), "{}", run.stderr);
    let report = String::from_utf8(run.stdout).unwrap();
    assert!(report.contains("ops        10\n"), "{report}");
    assert_eq!(node.keys().len(), 10);
}
