//! Maintenance commands, and their messages.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.
//! The expected figures are those with which the node in `node/admin.rs` answers.

use kv_api::Limits;
use serde_json::{Value, json};

use crate::node::Node;
use crate::run::{Run, kvadmin};

fn ask(node: &Node, line: &str) -> Run {
    kvadmin(node, line.split_whitespace())
}

#[test]
fn statistics_are_shown_in_both_forms() {
    let node = Node::start(Limits::default());
    assert!(ask(&node, "stats").stdout(0).lines().count() < 30, "the main figures fit on a screen");
    let text = ask(&node, "stats --all").stdout(0);
    let row = |name: &str| text.lines().find(|line| line.starts_with(name)).unwrap().to_owned();
    assert!(row("space amplification").ends_with("1.50"), "{text}");
    assert!(row("write amplification").ends_with('-'), "{text}");
    assert!(text.contains("TOMBSTONES") && text.contains("77"), "{text}");
    let waits: Vec<_> = text.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(waits, ["1024", "3"], "{text}");
    let stats = ask(&node, "-o json stats").json(0);
    assert_eq!(
        (&stats["disk"]["amplification"], &stats["written"]["amplification"]),
        (&json!(1.5), &Value::Null)
    );
    assert_eq!(stats["stalls"]["waits"], json!([{ "below_micros": 1024, "count": 3 }]));
    assert_eq!(stats["levels"][0]["entries"], 77);
}

#[test]
fn a_range_is_compacted() {
    let node = Node::start(Limits::default());
    let text = ask(&node, "compact").stdout(0);
    assert_eq!(text, "node 1: before 3 tables, 300 B, 30 versions; after 1 table, 100 B, 10 versions\n");
    ask(&node, "compact --prefix ab").stdout(0);
    ask(&node, "compact --from b --to c").stdout(0);
    let report = ask(&node, r"-o json compact --prefix a\xff --from a").json(0);
    assert_eq!((&report["before"]["tables"], &report["after"]["tables"]), (&json!(3), &json!(1)));
    let range = |from: &'static str, to: &'static str| (from.into(), (!to.is_empty()).then(|| to.into()));
    let mut asked = node.state().compacted.clone();
    assert_eq!(asked.pop(), Some((b"a\xff"[..].into(), Some("b".into()))));
    assert_eq!(asked, [range("", ""), range("ab", "ac"), range("b", "c")]);
    assert!(ask(&node, "compact --from c --to b").failure(2).contains("this range is empty"));
    assert_eq!(node.state().compacted.len(), 4, "no request was sent");
}

#[test]
fn a_checkpoint_reports_its_files_or_the_failure() {
    let node = Node::start(Limits::default());
    assert_eq!(ask(&node, "checkpoint /copy").stdout(0), "node 1: 5 files, 600 B in /copy\n");
    // The node appends ` by copy` to the directory if the files are copied, not linked.
    assert!(ask(&node, "checkpoint --copy /copy").stdout(0).ends_with(" in /copy by copy\n"));
    let report = ask(&node, "-o json checkpoint /copy").json(0);
    assert_eq!(report, json!({ "node_id": 1, "dir": "/copy", "files": 5, "bytes": 600 }));
    // For these directories, the node answers with an error.
    assert!(ask(&node, "checkpoint /late").failure(1).contains("may still be writing"));
    let full = ask(&node, "checkpoint /full").failure(1);
    assert!(full.contains("no room on the disk") && !full.contains("still be writing"), "{full}");
}

#[test]
fn flush_and_verify_report_their_results() {
    let node = Node::start(Limits::default());
    assert_eq!(ask(&node, "flush").stdout(0), "node 1 has flushed: all earlier writes are in tables\n");
    assert_eq!(ask(&node, "-o json flush").json(0), json!({ "node_id": 1, "flushed": true }));
    let text = ask(&node, "verify").stdout(0);
    assert_eq!(
        text,
        "node 1: 4 tables, 500 B: 0 damaged; 2 segments, 3.9 KiB: 30 records intact, 0 damaged\n"
    );
    node.state().table_damages.push("00000007.sst: at 512: checksum".into());
    let text = ask(&node, "verify").stdout(6);
    assert!(text.starts_with("damaged: 00000007.sst: at 512: checksum\n"), "{text}");
    let report = ask(&node, "-o json verify").json(6);
    assert_eq!(report["tables"]["damages"], json!(["00000007.sst: at 512: checksum"]));
    assert_eq!(report["segments"]["records"], 30);
}
