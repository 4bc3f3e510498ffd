//! Backups to a directory, and nodes on restored data.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_client::Client;
use kv_tests::{Launch, NO_NODE, Node, Process, files, kvadmin, kvadmin_command, seed, wait};
use serde_json::Value;

use crate::bit_rot::damage_value;
use kv_tests::noise;

/// Writes `count` keys with incompressible values.
async fn fill(client: &Client, prefix: &str, count: usize, value_bytes: usize) {
    let first_seed = seed();
    for number in 0..count {
        let value = noise(first_seed.wrapping_add(number as u64), value_bytes);
        client.put(format!("{prefix}{number:03}"), value).await.unwrap();
    }
}

/// Returns the complete objects of the backups. Each object contains a part of a data file.
fn objects(backups: &Path) -> Vec<PathBuf> {
    let files = backups.join("files");
    if !files.exists() {
        return Vec::new();
    }
    let folders = files::names(&files).into_iter().map(|name| files.join(name));
    // Objects that are being written have a `#` in their names.
    let in_folder = |folder: PathBuf| files::names(&folder).into_iter().map(move |name| folder.join(name));
    folders.flat_map(in_folder).filter(|path| !path.to_str().unwrap().contains('#')).collect()
}

fn create(node: &Node, backups: &Path) -> Value {
    node.kvadmin(["-o", "json", "backup", "create", backups.to_str().unwrap()]).json_with_code(0)
}

/// Restores the last backup. Checks that a second restore into the same directory is refused.
fn restore(backups: &Path, dir: &Path) -> Value {
    let (backups, dir) = (backups.to_str().unwrap(), dir.to_str().unwrap());
    let restored = kvadmin(NO_NODE, ["-o", "json", "restore", backups, "--data-dir", dir]).json_with_code(0);
    kvadmin(NO_NODE, ["restore", backups, "--data-dir", dir]).fails_with_code(1, &["not empty"]);
    restored
}

fn cluster_id(node: &Node) -> Value {
    node.kvadmin(["-o", "json", "cluster", "status"]).json_with_code(0)["cluster_id"].clone()
}

/// Catches: a backup that starts anew after an interruption; one that mixes two states, or has another
/// revision than it says; a restored node that still belongs to the old cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_writes_continues_after_a_kill_and_has_one_revision() {
    let dir = tempfile::tempdir().unwrap();
    let [data, backups, restored] = ["data", "backups", "restored"].map(|name| dir.path().join(name));
    files::make_dir(&backups, 0o755);
    let launch = Launch::new(&data).setting("engine.segment_bytes_min", 1 << 20);
    // Keeps all versions, so that the keys at the revision of the backup can be read later.
    let node = launch.setting("engine.keep_versions", 1_000_000).start();
    fill(&node.client(), "key", 96, 256 << 10).await;
    let stop = Arc::new(AtomicBool::new(false));
    let (client, stopped) = (node.client(), stop.clone());
    let writing = tokio::spawn(async move {
        while !stopped.load(Ordering::Relaxed) {
            fill(&client, "hot", 20, 3_000).await;
        }
    });

    let mut command = kvadmin_command(&node.listen);
    command.args(["backup", "create", backups.to_str().unwrap(), "--rate", "4MiB"]);
    let slow = Process::spawn(&mut command);
    wait()
        .until(async || objects(&backups), |paths| paths.iter().any(|path| files::read(path).len() > 500_000))
        .await;
    assert_eq!(slow.kill().code, None, "the backup was complete before the kill");
    let created = create(&node, &backups);
    // The objects that the killed command has completed are not copied again.
    assert!(created["copied_bytes"].as_u64() < created["bytes"].as_u64(), "{created}");
    stop.store(true, Ordering::Relaxed);
    writing.await.unwrap();

    let restore_report = restore(&backups, &restored);
    assert_eq!(
        (&restore_report["applied"], &restore_report["revision"]),
        (&created["applied"], &created["revision"])
    );
    let restored_dir = restored.to_str().unwrap();
    let report = kvadmin(NO_NODE, ["-o", "json", "check", "--data-dir", restored_dir]).json_with_code(0);
    assert_eq!(report["applied"], created["applied"], "{report}");
    let new = Node::start(&restored);
    let revision = created["revision"].to_string();
    let expected = node.kvadmin(["-o", "json", "scan", "--revision", &revision]).json_with_code(0);
    assert!(new.kvadmin(["-o", "json", "scan"]).json_with_code(0) == expected, "the keys differ");
    assert_ne!(cluster_id(&new), cluster_id(&node));
    new.kvadmin(["put", "after", "restore"]).expect_code(0);
    assert_eq!(new.terminate().code, Some(0));
}

/// Catches: a backup that copies everything again; a prune that deletes a file which the last backup needs, or that
/// leaves files behind.
#[tokio::test(flavor = "multi_thread")]
async fn backups_share_files_and_a_prune_keeps_the_needed_ones() {
    let dir = tempfile::tempdir().unwrap();
    let [data, backups, restored] = ["data", "backups", "restored"].map(|name| dir.path().join(name));
    files::make_dir(&backups, 0o755);
    let target = backups.to_str().unwrap();
    let node = Launch::new(&data).setting("engine.segment_bytes_min", 1 << 20).start();
    fill(&node.client(), "key", 128, 64 << 10).await;
    let first = create(&node, &backups);
    node.kvadmin(["put", "another", "value"]).expect_code(0);
    let second = create(&node, &backups);
    let copied = |created: &Value| created["copied_bytes"].as_u64().unwrap();
    assert!(copied(&first) > 8 << 20 && copied(&second) < copied(&first) / 2, "{first} {second}");

    // All old files become obsolete.
    fill(&node.client(), "key", 128, 60 << 10).await;
    node.kvadmin(["compact"]).expect_code(0);
    node.kvadmin(["vlog", "gc", "run"]).expect_code(0);
    let last = create(&node, &backups);
    let before = objects(&backups).len();
    let pruned = node.kvadmin(["-o", "json", "backup", "prune", target, "--keep", "1"]).json_with_code(0);
    assert_eq!(pruned["deleted_backups"], serde_json::json!([first["backup"], second["backup"]]));
    assert_eq!(pruned["deleted_objects"], before - objects(&backups).len());
    assert!(objects(&backups).len() < before);
    let listed = kvadmin(NO_NODE, ["-o", "json", "backup", "list", target]).json_with_code(0);
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]["backup"]), (1, &last["backup"]));
    kvadmin(NO_NODE, ["backup", "verify", target]).expect_code(0);
    restore(&backups, &restored);
    assert_eq!(node.terminate().code, Some(0));
}

/// Catches: a prefix that is restored without its long values or times to live; a second run that writes everything again.
#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_returns_to_the_running_cluster_with_its_long_values() {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    files::make_dir(&backups, 0o755);
    let node = Node::start(&dir.path().join("data"));
    let client = node.client();
    let long = noise(seed(), 20 << 20);
    let content = futures::stream::iter([Ok::<_, std::io::Error>(long.clone().into())]);
    client.put_stream("a/long", content).await.unwrap();
    client.put("a/short", "value").await.unwrap();
    client.put_with_ttl("a/hour", "value", Duration::from_secs(3600)).await.unwrap();
    client.put("b", "value").await.unwrap();
    create(&node, &backups);
    client.delete_range(kv_client::Scan::all()).await.unwrap();

    let restore = || {
        let args = ["-o", "json", "restore", backups.to_str().unwrap(), "--prefix", "a/"];
        let summary = node.kvadmin(args).json_with_code(0);
        ["written", "unchanged", "different"].map(|field| summary[field].as_u64().unwrap())
    };
    assert_eq!(restore(), [3, 0, 0]);
    let listed = node.kvadmin(["ls", "--keys-only"]).expect_code(0);
    let keys: Vec<&str> = listed.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(keys, ["a/hour", "a/long", "a/short"]);
    let stream = client.get_stream("a/long").await.unwrap().unwrap();
    let stored: Vec<kv_client::Bytes> = futures::TryStreamExt::try_collect(stream).await.unwrap();
    assert!(stored.concat() == long, "the long value differs");
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    let expires_at = client.get("a/hour").await.unwrap().unwrap().expires_at.unwrap();
    assert!((now + 3000..now + 3620).contains(&expires_at), "{expires_at} at {now}");
    assert_eq!(restore(), [0, 3, 0]);
}

/// Catches: one damaged value that keeps the keys after it from being restored, or that a verification misses; a dry
/// run that restores a directory.
#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_returns_without_its_damaged_values() {
    let dir = tempfile::tempdir().unwrap();
    let (backups, new) = (dir.path().join("backups"), dir.path().join("new"));
    files::make_dir(&backups, 0o755);
    let node = Launch::new(&dir.path().join("data"))
        .setting("engine.segment_bytes_min", "256KiB")
        .setting("engine.segment_bytes_max", "256KiB")
        .start();
    let client = node.client();
    for number in 0..100 {
        client.put(format!("a/{number}"), noise(number, 20_000)).await.unwrap();
    }
    client.admin().flush().await.unwrap();
    damage_value(&node.dir, &noise(1, 20_000));
    create(&node, &backups);
    client.delete_prefix("a/").await.unwrap();
    let backups = backups.to_str().unwrap();
    let verified = kvadmin(NO_NODE, ["-o", "json", "backup", "verify", backups]).json_with_code(6);
    assert!(verified["damages"][0].as_str().unwrap().contains("copied from the node"), "{verified}");
    let restored = node.kvadmin(["-o", "json", "restore", backups, "--prefix", "a/"]);
    assert!(restored.stderr.contains("a/1: the value is damaged"), "{}", restored.stderr);
    assert_eq!(restored.json_with_code(6)["damaged"], 1);
    assert_eq!(client.count(kv_client::Scan::all()).await, Ok(99));
    kvadmin(NO_NODE, ["restore", backups, "--dry-run", "--data-dir", new.to_str().unwrap()]).expect_code(2);
    assert!(!new.exists());
}

/// Catches: a damaged long value that leaves an upload or a file behind, or that a dry run does not notice; a long
/// value that changes on its way to a cluster with shorter parts, or to a file; a key that is left out because it looks
/// like a part.
#[tokio::test(flavor = "multi_thread")]
async fn long_values_are_restored_and_exported_whole_or_not_at_all() {
    const PART: usize = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let start = |name: &str, part_bytes: usize| {
        let launch = Launch::new(&dir.path().join(name)).setting("limits.value_bytes_max", part_bytes);
        launch.setting("engine.segment_bytes_min", PART).setting("engine.segment_bytes_max", PART).start()
    };
    let values =
        [("damaged", noise(1, 4 * PART + 5000)), ("exact", noise(2, PART)), ("odd", noise(3, 4 * PART + 1))];
    let source = start("source", PART);
    let client = source.client();
    for (name, value) in &values {
        let content = futures::stream::iter([Ok::<_, std::io::Error>(value.clone().into())]);
        client.put_stream(format!("a/{name}"), content).await.unwrap();
    }
    client.touch("a/odd", Duration::from_secs(3600)).await.unwrap();
    let like_part = kv_client::object::part_key(b"b/none", 1, 0);
    client.put(like_part.clone(), "value").await.unwrap();
    client.admin().flush().await.unwrap();
    source.terminate().expect_code(0);
    damage_value(&dir.path().join("source"), &values[0].1[4 * PART..]);
    let source = start("source", PART);
    source.kvadmin(["backup", "create", "--init", &path("backups")]).expect_code(0);

    let target = start("target", PART / 4);
    for more in [&["--dry-run"][..], &[]] {
        let restored =
            target.kvadmin([&["-o", "json", "restore", &path("backups"), "--prefix="], more].concat());
        let summary = restored.json_with_code(6);
        assert_eq!([&summary["written"], &summary["damaged"]], [3, 1], "{more:?}");
    }
    let client = target.client();
    assert_eq!(client.uploads(kv_client::Scan::all()).await.unwrap(), []);
    assert_eq!(client.get(like_part).await.unwrap().unwrap().bytes, "value");
    assert!(client.get_stream("a/odd").await.unwrap().unwrap().expires_at.is_some());
    let intact = values[1..].iter().map(|(name, value)| (PathBuf::from(name), Some(value.clone())));
    for (node, name, code) in [(&source, "of_source", 6), (&target, "of_target", 0)] {
        node.kvadmin(["export", &path(name), "--prefix", "a/"]).expect_code(code);
        assert!(files::tree(&dir.path().join(name)).into_iter().eq(intact.clone()), "{name}");
    }
}

/// Catches: a restore that panics or stops at an addition whose counter is in a damaged block; a prefix that overwrites a key
/// with a doubtful value; a verification that calls such a backup good; a recovery that counts from 0; a `find` that
/// calls an acknowledged write uncommitted.
#[tokio::test(flavor = "multi_thread")]
async fn writes_after_one_that_read_a_damaged_block_are_restored() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let node = Node::start(&dir.path().join("first"));
    node.client().put("a/counter", "1000").await.unwrap();
    node.terminate().expect_code(0);
    // A repaired directory has the counter only in its one table, and not in its log.
    kvadmin(NO_NODE, ["repair", &path("first"), "--into", &path("data")]).expect_code(0);
    let data = dir.path().join("data");
    let table = files::names(&data).into_iter().find(|name| name.ends_with(".sst")).unwrap();
    let node = Node::start(&data);
    let client = node.client();
    // An idle node would flush.
    let busy = client.clone();
    let busy = tokio::spawn(async move { while busy.put("busy", "").await.is_ok() {} });
    assert_eq!(client.add("a/counter", 1).await, Ok(1001));
    client.put("a/later", "new").await.unwrap();
    files::flip_bit(&data.join(&table), 5);
    node.kvadmin(["backup", "create", "--init", &path("backups")]).expect_code(0);
    client.put("a/later", "newer").await.unwrap();
    node.kill();
    busy.abort();

    let verified = kvadmin(NO_NODE, ["-o", "json", "backup", "verify", &path("backups")]).json_with_code(6);
    assert!(verified["damages"][0].as_str().unwrap().starts_with(&table), "{verified}");
    kvadmin(NO_NODE, ["find", "a/later", "--data-dir", &path("data")])
        .fails_with_code(6, &["committed entry"]);
    let restore = ["-o", "json", "restore", &path("backups"), "--data-dir", &path("restored")];
    let restored = kvadmin(NO_NODE, restore).json_with_code(6);
    assert!(!dir.path().join("restored/repaired").exists());
    let recover =
        ["-o", "json", "recover", "apply", "--data-dir", &path("data"), "--into", &path("recovered")];
    let recovered = kvadmin(NO_NODE, recover).json_with_code(6);
    for (report, name, later) in
        [(&restored["repair"], "restored", "new"), (&recovered, "recovered", "newer")]
    {
        assert_eq!(report["doubtful_keys"]["count"], 1, "{report}");
        let node = Node::start(&dir.path().join(name));
        let client = node.client();
        assert!(client.get("a/counter").await.unwrap().is_none(), "{name}");
        assert_eq!(client.get("a/later").await.unwrap().unwrap().bytes, later);
        client.put("a/later", "changed").await.unwrap();
        let keys = node.kvadmin(["-o", "json", "restore", &path("backups"), "--prefix", "a/", "--overwrite"]);
        assert!(keys.stderr.contains("a/counter: the value is lost"), "{}", keys.stderr);
        let summary = keys.json_with_code(6);
        assert_eq!([&summary["written"], &summary["replaced"], &summary["damaged"]], [0, 1, 1]);
    }
}

/// Catches: a restore of one key that downloads the whole backup, or that takes a missing object for an empty value.
#[test]
fn some_keys_are_restored_without_the_segments_of_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let launch = Launch::new(&dir.path().join("data"));
    let node = launch
        .setting("engine.segment_bytes_min", "64KiB")
        .setting("engine.segment_bytes_max", "64KiB")
        .start();
    let [tree, backups] = ["tree", "backups"].map(|name| dir.path().join(name).display().to_string());
    let value = |number: u64| noise(number, 100_000);
    for number in 0..6 {
        files::write(tree.as_ref(), &value(number));
        node.kvadmin(["put", &format!("k{number}"), "--file", &tree]).expect_code(0);
    }
    // Until the next flush, the segment of the last entry is the end of the log.
    for _ in 0..2 {
        node.kvadmin(["put", "last", "--file", &tree]).expect_code(0);
        node.kvadmin(["flush"]).expect_code(0);
    }
    node.kvadmin(["backup", "create", &backups]).expect_code(0);
    node.kvadmin(["delete", "--prefix", "k", "--yes"]).expect_code(0);
    let needle = value(1)[..32].to_vec();
    let objects = files::tree(backups.as_ref());
    let (second, _) = objects
        .iter()
        .find(|(_, bytes)| bytes.iter().any(|bytes| bytes.windows(32).any(|it| it == needle)))
        .unwrap();
    files::write(&Path::new(&backups).join(second), b"damaged");

    node.kvadmin(["restore", &backups, "--until", "k1"]).expect_code(0);
    node.kvadmin(["restore", &backups, "--from", "k3", "--until", "k4", "--from", "k5"]).expect_code(0);
    assert_eq!(node.kvadmin(["ls", "k", "--plain"]).expect_code(0), "k0\nk3\nk5\n");
    let all = node.kvadmin(["restore", &backups, "--prefix", "k"]);
    assert!(all.code == Some(6) && all.stderr.contains("checksum does not match"), "{all:?}");
    assert!(node.kvadmin(["ls", "k", "--plain"]).expect_code(0).ends_with("k3\nk4\nk5\n"));
    node.kvadmin(["restore", &backups, "--from", "k1", "--from", "k2"]).fails_with_code(2, &["--until"]);
}
