//! Start of a node on a repaired directory.

use std::time::Duration;

use kv_tests::{Launch, NO_NODE, Node, files, kvadmin};

/// Catches: a repaired directory that no node can start on, that lacks data, or that still belongs to the
/// old cluster.
#[test]
fn a_node_starts_on_a_repaired_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (data, new) = (dir.path().join("data"), dir.path().join("new"));
    let node = Node::start(&data);
    for n in 0..10 {
        node.kvadmin(["put", &format!("key{n}"), &format!("value{n}").repeat(800)]).expect_code(0);
    }
    node.kvadmin(["delete", "key7"]).expect_code(0);
    let cluster_of = |node: &Node| {
        node.kvadmin(["-o", "json", "cluster", "status"]).json_with_code(0)["cluster_id"].clone()
    };
    let old = cluster_of(&node);
    node.terminate().expect_code(0);
    files::remove(&data.join("CURRENT"));
    let (from, into) = (data.to_str().unwrap(), new.to_str().unwrap());
    let report = kvadmin(NO_NODE, ["-o", "json", "repair", from, "--into", into]).json_with_code(0);
    assert_eq!((&report["complete"], &report["keys"]), (&true.into(), &9.into()), "{report}");
    // The first start records the node as the only member of a new cluster. The second start must accept this
    // record.
    for start in 0..2 {
        let node = Node::start(&new);
        assert_eq!(node.kvadmin(["get", "key3"]).expect_code(0), "value3".repeat(800));
        node.kvadmin(["get", "key7"]).expect_code(4);
        if start == 1 {
            assert_eq!(node.kvadmin(["get", "after"]).expect_code(0), "repair");
        }
        node.kvadmin(["put", "after", "repair"]).expect_code(0);
        assert_ne!(cluster_of(&node), old);
        node.terminate().expect_code(0);
    }
    let report = kvadmin(NO_NODE, ["-o", "json", "check", "--data-dir", into]).json_with_code(0);
    assert_eq!((&report["keys"], &report["problems"]), (&10.into(), &serde_json::Value::Array(Vec::new())));
}

/// Catches: "nothing is lost" for a checkpoint whose log is cut short, as by an interrupted copy.
#[test]
fn a_checkpoint_that_is_cut_short_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let [data, saved, new] = ["data", "saved", "new"].map(|name| dir.path().join(name));
    let node = Node::start(&data);
    node.kvadmin(["put", "key", "the last value"]).expect_code(0);
    node.kvadmin(["checkpoint", saved.to_str().unwrap()]).expect_code(0);
    let segment = files::segments(&saved).pop().unwrap();
    let value_at = files::read(&segment).windows(14).position(|bytes| bytes == b"the last value").unwrap();
    files::truncate(&segment, value_at as u64 / 4096 * 4096);
    kvadmin(NO_NODE, ["repair", saved.to_str().unwrap(), "--into", new.to_str().unwrap(), "--whole-log"])
        .expect_code(6);
}

/// Catches: times to live that begin anew after a repair without the manifest and `CLOCK`.
/// Modification times count if they lag a little, but not if a copy has reset them.
#[test]
fn log_time_continues_without_manifest_and_clock() {
    let dir = tempfile::tempdir().unwrap();
    let [data, new] = ["data", "new"].map(|name| dir.path().join(name));
    let node = Node::start(&data);
    node.kvadmin(["put", "key", "value", "--ttl=1h"]).expect_code(0);
    node.kill();
    let lost = files::names(&data).into_iter().filter(|name| name.starts_with("MANIFEST") || name == "CLOCK");
    lost.for_each(|name| files::remove(&data.join(name)));
    let (from, into) = (data.to_str().unwrap(), new.to_str().unwrap());
    let repaired_offset_ms = || {
        kvadmin(NO_NODE, ["repair", from, "--into", into, "--whole-log", "--node-id=1"]).expect_code(0);
        let offsets = kv_lsm::ClockOffsets::read(&kv_vfs::RealVfs, &new).unwrap();
        files::remove_dir(&new);
        offsets.map(|offsets| u64::try_from(offsets.wall_offset_ms).unwrap())
    };
    let offset_ms = repaired_offset_ms().unwrap();
    assert!(offset_ms < 60_000, "{offset_ms}");

    let offset_with_file_time = |time| {
        files::segments(&data).iter().for_each(|segment| files::set_modified(segment, time));
        repaired_offset_ms()
    };
    let later = data.metadata().unwrap().modified().unwrap() + Duration::from_secs(60);
    let last_entry = later - Duration::from_millis(offset_with_file_time(later).unwrap());
    let offsets =
        [5, 2_000, 2_001].map(|lag_ms| offset_with_file_time(last_entry - Duration::from_millis(lag_ms)));
    assert_eq!(offsets, [Some(0), Some(0), None]);
}

/// Catches: a report that shows lost settings only as a range of reserved keys; a `cluster health` without a word on them.
#[test]
fn buckets_whose_settings_are_lost_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let [data, new] = ["data", "new"].map(|name| dir.path().join(name));
    let node = Node::start(&data);
    for line in ["bucket create vault", "bucket set vault --keep-versions 9d", "put vault/a 1", "flush"] {
        node.kvadmin(line.split(' ')).expect_code(0);
    }
    node.terminate().expect_code(0);
    // The repair leaves only tables, so that the second one cannot take the settings from the log.
    let copy = dir.path().join("copy");
    kvadmin(NO_NODE, ["repair", data.to_str().unwrap(), "--into", copy.to_str().unwrap()]).expect_code(0);
    for name in files::names(&copy).into_iter().filter(|name| name.ends_with(".sst")) {
        files::remove(&copy.join(name));
    }
    let report =
        kvadmin(NO_NODE, ["repair", copy.to_str().unwrap(), "--into", new.to_str().unwrap()]).expect_code(6);
    assert!(report.contains("lost: the settings of the bucket vault"), "{report}");
    // The lost tables may have had users.
    let node = Launch::new(&new).setting("require_tokens", false).start();
    let health = || node.kvadmin(["cluster", "health"]).expect_code(0);
    assert!(health().contains("the bucket vault has a keep rule, but has lost its settings"));
    node.kvadmin("bucket set vault --keep-versions forever".split(' ')).expect_code(0);
    assert!(!health().contains("vault"));
}
