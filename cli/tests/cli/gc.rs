//! Tests of the commands for value GC, with a node, and with a data directory in which GC has run.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_api::Limits;
use kv_lsm::{Db, Environment, Options};
use kv_vfs::{ManualClock, RealVfs, SteppedExecutor};
use serde_json::{Value, json};

use crate::node::Node;
use crate::run::{Run, kvadmin, without_node};

/// Runs a command on a data directory.
fn run_at(dir: &Path, line: &str) -> Run {
    let dir = dir.to_str().unwrap();
    without_node(line.split_whitespace().chain(["--data-dir", dir]))
}

fn json_at(dir: &Path, line: &str) -> Value {
    run_at(dir, &format!("-o json {line}")).json(0)
}

fn overwrite(db: &Db, round: u32) {
    for n in 0..60u32 {
        let value: Vec<u8> = (0..4000u32).map(|m| (m * m / 8 + n * round) as u8).collect();
        db.put(format!("key{n:02}").as_bytes(), value).unwrap();
    }
    db.store().flush().unwrap();
}

/// Creates a directory: writes all keys four times, runs GC, and writes all keys once more.
fn collected() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::default());
    let executor = SteppedExecutor::new(clock.clone());
    let environment = Environment { vfs: Arc::new(RealVfs), clock, executor: Arc::new(executor.clone()) };
    let options = Options { segment_bytes: 64 << 10..=64 << 10, ..Options::default() };
    let db = Db::open_in(&environment, dir.path(), options).unwrap();
    db.store().gc_pause();
    // Four tables in level 0 start a compaction, which finds the garbage.
    (1..=4).for_each(|round| overwrite(&db, round));
    executor.advance(Duration::from_millis(100));
    let store = db.store();
    // GC collects only segments whose log entries are purged.
    let keep_bytes = 0;
    store.purge(store.purge_candidate(keep_bytes).unwrap()).unwrap();
    assert!(!store.gc_run().unwrap().is_empty());
    overwrite(&db, 5);
    db.close().unwrap();
    dir
}

/// Catches: the name of a file that is refused, or whose number is taken for that of a segment.
#[test]
fn segment_can_be_named_by_its_file() {
    let dir = collected();
    let dir = dir.path();
    let list = json_at(dir, "vlog list");
    let segments = list["segments"].as_array().unwrap();
    let moved = segments.iter().find(|segment| segment["moved"] == true).unwrap();
    let owner = segments.iter().find(|s| s["file"] == moved["file"] && s["moved"] == false).unwrap();
    assert_ne!(owner["file"], owner["segment"]);
    let name = format!("{:08}.seg", owner["file"].as_u64().unwrap());
    for command in ["vlog inspect", "vlog gc explain"] {
        let by_number = run_at(dir, &format!("{command} {}", owner["segment"])).stdout(0);
        assert_eq!(run_at(dir, &format!("{command} {name}")).stdout(0), by_number);
        let path = dir.join(&name);
        assert_eq!(without_node(command.split(' ').chain(path.to_str())).stdout(0), by_number);
    }
    let mut inside = std::process::Command::new(env!("CARGO_BIN_EXE_kvadmin"));
    inside.current_dir(dir).args(["-o", "json", "vlog", "inspect", &name]);
    assert_eq!(crate::run::finish(&mut inside, b"").json(0)["header"]["segment"], owner["segment"]);
}

#[test]
fn a_collected_directory_is_shown_and_explained() {
    let dir = collected();
    let dir = dir.path();
    let report = json_at(dir, "check");
    assert_eq!((&report["keys"], &report["problems"]), (&json!(60), &json!([])));
    let verified = json_at(dir, "vlog verify");
    assert_eq!((&verified["damages"], &verified["records"]), (&json!([]), &report["records"]));

    let list = json_at(dir, "vlog list");
    let segments = list["segments"].as_array().unwrap();
    let moved = segments.iter().find(|segment| segment["moved"] == true).unwrap();
    let owner = segments.iter().find(|s| s["file"] == moved["file"] && s["moved"] == false).unwrap();
    assert!(run_at(dir, "vlog list").stdout(0).contains("moved"));
    // The row with the size of a file has its live bytes, and the same size as the plan.
    let planned = json_at(dir, "vlog gc plan")["files"].take();
    for file in planned.as_array().unwrap() {
        let row = segments.iter().find(|row| row["segment"] == file["owner"]).unwrap();
        assert_eq!((&row["bytes"], &row["live_bytes"]), (&file["bytes"], &file["live_bytes"]), "{row}");
    }
    assert!(segments.iter().all(|segment| segment["pins"].is_null()), "readers are unknown without a node");
    // For a moved segment, the file that has its values now is shown.
    let inspected = json_at(dir, &format!("vlog inspect {}", moved["segment"]));
    assert_eq!(inspected, json_at(dir, &format!("vlog inspect {}", owner["segment"])));

    let remap = json_at(dir, &format!("vlog inspect {} --remap", moved["segment"]));
    assert_eq!(remap["segment"], owner["segment"]);
    let moves = remap["moves"].as_array().unwrap();
    let of_moved = moves.iter().find(|place| place["segment"] == moved["segment"]).unwrap();
    let value =
        run_at(dir, &format!("vlog inspect {} --dump-value {}", owner["segment"], of_moved["to"])).bytes(0);
    assert_eq!(value.len(), 4000);
    assert!(
        run_at(dir, &format!("vlog inspect {} --remap --limit 1", owner["segment"]))
            .stdout(0)
            .contains("OFFSET")
    );

    let plan = json_at(dir, "vlog gc plan");
    let files = plan["files"].as_array().unwrap();
    let file = files.iter().find(|file| file["file"] == moved["file"]).unwrap();
    assert!(file["segments"].as_array().unwrap().contains(&moved["segment"]));
    let explained = json_at(dir, &format!("vlog gc explain {}", moved["segment"]));
    assert_eq!(&explained["file"], file);
    // The recycled files are listed after the segments.
    let last =
        segments.iter().rfind(|segment| segment["free"] == false).unwrap()["segment"].as_u64().unwrap();
    let text = run_at(dir, &format!("vlog gc explain {last}")).stdout(0);
    assert!(text.contains(&format!("segment {last}, in ")), "{text}");
    assert!(run_at(dir, "vlog gc plan --any-garbage").stdout(0).contains("WHY"));
    assert!(run_at(dir, "vlog gc explain 9999").failure(4).contains("9999"));

    let history = json_at(dir, "manifest history --cause gc");
    let change = &history["changes"][0];
    assert_eq!(change["cause"], "gc");
    let number = change["number"].as_u64().unwrap();
    let then = json_at(dir, &format!("manifest at {number}"));
    let before = json_at(dir, &format!("manifest at {}", number - 1));
    assert_eq!(then["number"], number);
    let is_moved = |manifest: &Value| {
        let segments = manifest["segments"].as_array().unwrap().clone();
        segments.iter().find(|s| s["segment"] == moved["segment"]).unwrap()["remapped"] == true
    };
    assert!(is_moved(&then) && !is_moved(&before));
    let one = json_at(dir, &format!("manifest history --from {number} --to {number}"));
    assert_eq!(one["changes"].as_array().unwrap().len(), 1);
    let of_segment = json_at(dir, &format!("manifest history --segment {} --last 1", moved["segment"]));
    assert_eq!(of_segment["changes"][0]["number"], number);
    assert!(run_at(dir, "manifest at 99999").failure(4).contains("99999"));

    let rewritten = run_at(dir, "manifest rewrite").stdout(0);
    assert!(rewritten.contains("MANIFEST-"), "{rewritten}");
    assert_eq!(json_at(dir, "check")["content_hash"], report["content_hash"]);
    assert_eq!(json_at(dir, "manifest history")["changes"].as_array().unwrap().len(), 1);
    assert_eq!(json_at(dir, "vlog gc plan"), plan);
}

#[test]
fn a_rewrite_is_refused_while_the_directory_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    assert!(run_at(dir.path(), "manifest rewrite").failure(1).contains("in use"));
    db.close().unwrap();
}

#[test]
fn gc_commands_show_the_answers_of_a_node() {
    let node = Node::start(Limits::default());
    let run = |line: &str| kvadmin(&node, line.split_whitespace());
    // The node of `node/admin.rs` has fixed figures. File 93 has the values of the segments 17 and 18; 250 of
    // its 1000 bytes are live. File 90 had the values of 16 and 18 before. It is obsolete, and still read.
    assert_eq!(run("-o json vlog gc plan").json(0)["plan"], Value::Null);
    let text = run("vlog gc plan").stdout(0);
    assert!(
        text.starts_with("nothing to collect\n") && text.contains("old file of segment 16, 18 "),
        "{text}"
    );
    let text = run("vlog gc plan --any-garbage").stdout(0);
    assert!(text.starts_with("collect 1 file:") && text.contains("free 750 B"), "{text}");
    let text = run("vlog gc run").stdout(0);
    assert_eq!(text, "node 1: collected 1 file: copied 0 values (251 B), and freed 749 B\n");
    let done = run("-o json vlog gc run").json(0)["runs"][0]["done"].clone();
    assert_eq!((&done["written_bytes"], &done["reclaimed_bytes"]), (&json!(251), &json!(749)));
    assert_eq!(run("-o json vlog gc pause").json(0), json!({ "node_id": 1, "paused": true }));
    let text = run("vlog gc explain 18").stdout(0);
    assert!(text.contains("below ratio") && text.contains("paused"), "{text}");
    assert!(text.contains("file of segment 17"), "18 was moved: {text}");
    assert!(text.contains("16, 18 (400 B) is obsolete; still in use by exports or transfers (1)"), "{text}");
    assert!(text.contains("2 open snapshots"), "{text}");
    let text = run("vlog gc explain 16").stdout(0);
    assert!(text.contains("segment 16 is obsolete") && text.contains("still in use by exports"), "{text}");
    let json = run("-o json vlog gc explain 16").json(0);
    let pin = json!({ "by": "exports or transfers", "count": 1 });
    assert_eq!((&json["file"], &json["held"][0]["pins"]), (&Value::Null, &json!([pin])));
    let segments = run("-o json vlog list").json(0)["segments"].clone();
    assert_eq!((&segments[0]["file"], &segments[0]["pins"]), (&json!(93), &json!([pin])));
    // JSON keeps "given up", an old name of "obsolete", for scripts.
    assert_eq!((&segments[1]["file"], &segments[1]["state"]), (&json!(90), &json!("given up")));
    assert!(run("vlog list").stdout(0).contains("exports or transfers (1)"));
    run("vlog gc resume").stdout(0);
    assert!(!run("vlog gc explain 18").stdout(0).contains("paused"));
    assert!(run("vlog gc explain 19").failure(4).contains("no segment 19"));
}
