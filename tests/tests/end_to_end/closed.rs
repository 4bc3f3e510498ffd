//! A closed store stays closed in each copy, and its operator always has a way in. The nodes make their own secrets here.

use std::path::{Path, PathBuf};

use kv_tests::{Launch, NO_NODE, Node, ProcessResult, files, kvadmin, kvadmin_command, secret_file, wait};

const TOKEN_FILE: &str = "node-admin.token";

fn launch(data: &Path) -> Launch {
    Launch::new(data).with_own_secret()
}

/// Runs `kvadmin` without a token, in the folder above the data directory.
fn beside(node: &Node, line: &str) -> ProcessResult {
    let mut command = kvadmin_command(&node.listen);
    command.env_remove("KVADMIN_TOKEN_FILE").current_dir(node.dir.parent().unwrap());
    command.args(line.split(' ')).output().unwrap().into()
}

/// The same with the node's own token.
fn administer(node: &Node, line: &str) -> ProcessResult {
    beside(node, &format!("{line} --token-file {}", node.dir.join(TOKEN_FILE).display()))
}

fn offline(dir: &Path, line: &str, code: i32) -> String {
    kvadmin(NO_NODE, line.replace("DIR", dir.to_str().unwrap()).split(' ')).expect_code(code)
}

/// Repairs a directory after the loss of all its keys. Returns the new directory, and the report.
pub(crate) fn repair_without_table(data: &Path) -> (PathBuf, String) {
    // A repair leaves only tables, so that the next one cannot take the keys from the log.
    offline(data, "repair DIR --into DIR.tables", 0);
    let tables = data.with_extension("tables");
    let names = files::names(&tables).into_iter().filter(|name| name.ends_with(".sst"));
    names.for_each(|name| files::remove(&tables.join(name)));
    (data.with_extension("repaired"), offline(data, "repair DIR.tables --into DIR.repaired", 6))
}

/// Catches: a copy that is open, also with `require_tokens = false`; one whose operator cannot get in; a token in a copy.
#[test]
fn each_copy_of_a_closed_store_is_closed_and_has_a_way_in() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let node = launch(&path("data")).start();
    assert!(beside(&node, "user add ann --role read").stderr.contains("has closed the store"));
    let checkpoint = format!("checkpoint {} --copy", path("checkpoint").display());
    for line in ["put payroll private", "user remove ann", &checkpoint, "backup create --init backups"] {
        administer(&node, line).expect_code(0);
    }
    node.kill();
    for line in [
        "restore DIR/backups --data-dir DIR/restored",
        "repair DIR/data --into DIR/repaired --whole-log",
        "recover apply --data-dir DIR/data --into DIR/recovered",
    ] {
        let output = offline(dir.path(), line, 0);
        assert!(output.contains("this store is closed") && output.contains(TOKEN_FILE), "{output}");
    }
    let original = files::read(&path("data").join(TOKEN_FILE));
    for name in ["data", "checkpoint", "restored", "repaired", "recovered"] {
        let node = launch(&path(name)).setting("require_tokens", false).start();
        beside(&node, "get payroll").fails_with_code(5, &["requires a token", TOKEN_FILE]);
        assert_eq!(administer(&node, "get payroll").expect_code(0), "private");
        assert_eq!(files::read(&path(name).join(TOKEN_FILE)) == original, name == "data");
    }
}

/// Catches: a store that opens because its users are lost; a hold that a further repair or a backup ends.
#[test]
fn store_whose_users_are_lost_is_on_hold_until_it_is_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(&dir.path().join("data")).start();
    beside(&node, "user add ann --role read").expect_code(0);
    node.terminate().expect_code(0);
    let (_, report) = repair_without_table(&dir.path().join("data"));
    assert!(report.contains("access confirm"), "{report}");
    assert!(offline(dir.path(), "repair DIR/data.repaired --into DIR/again", 0).contains("on hold"));

    let node = launch(&dir.path().join("again")).start();
    administer(&node, "user add ben --role write --out ben.token").expect_code(0);
    assert!(administer(&node, "cluster health").prints("on hold"));
    for line in ["put a 1", "put a 1 --token-file ben.token", "access confirm --yes --token-file ben.token"] {
        beside(&node, line).fails_with_code(5, &["on hold"]);
    }
    administer(&node, "access confirm").fails_with_code(5, &["user ben: write, for all keys", "--yes"]);
    administer(&node, "access confirm --yes").expect_code(0);
    beside(&node, "put a 1 --token-file ben.token").expect_code(0);
    beside(&node, "put a 1").fails_with_code(5, &["requires a token"]);
}

/// Catches: configured buckets that close a store; one that other machines reach, and that begins open.
#[test]
fn store_begins_open_only_on_loopback() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(&dir.path().join("local")).setting("s3.buckets", "shop").start();
    beside(&node, "get shop/").expect_code(0);
    for (name, setting, code) in [("default", None, 5), ("opened", Some(false), 4)] {
        let launch = launch(&dir.path().join(name)).listen("0.0.0.0:0").arg("--insecure-plaintext");
        let mut node =
            setting.into_iter().fold(launch, |it, value| it.setting("require_tokens", value)).start();
        node.listen = node.listen.replace("0.0.0.0", "127.0.0.1");
        assert_eq!(beside(&node, "get a").code, Some(code), "{name}");
    }
}

/// Catches: the user of the quick start who is locked out; a token that goes to another node, or that blocks an open one.
#[test]
fn kvadmin_finds_the_token_only_for_the_node_of_the_default_directory() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(&dir.path().join("kvnode-data")).start();
    let other = launch(&dir.path().join("other")).start();
    for line in ["user add shop --s3 --write shop/", "bucket create shop", "put shop/a 1"] {
        beside(&node, line).expect_code(0);
    }
    beside(&other, "put a 1").expect_code(0);
    let address = node.listen.clone();
    node.terminate().expect_code(0);
    beside(&launch(&dir.path().join("third")).listen(&address).start(), "put a 1").expect_code(0);
}

/// Catches: a node or a group whose token the others refuse; a closed store that gets no further node without a step.
#[test]
fn nodes_on_one_machine_take_the_secret_of_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let first = launch(&dir.path().join("first")).start();
    beside(&first, "user add ann --role read").expect_code(0);
    let token = files::read(&first.dir.join(TOKEN_FILE));
    let second =
        launch(&dir.path().join("second")).arg("--node-id=2").arg(format!("--join={}", first.listen)).start();
    let group = launch(&dir.path().join("group")).start();
    administer(&first, &format!("group add 2 {} --yes", group.listen)).expect_code(0);
    for node in [&first, &second, &group] {
        wait().block_until(|| files::read(&node.dir.join(TOKEN_FILE)) == token, |is_same| *is_same);
        administer(node, "flush").expect_code(0);
        beside(node, "flush").fails_with_code(5, &["requires a token"]);
    }

    // This node can read the file of the first one, but names none of its own.
    let launch = launch(&dir.path().join("third")).setting("secret_file", secret_file().display());
    let third = launch.arg("--node-id=3").arg(format!("--join={}", first.listen)).spawn();
    third.wait_for_log("the same secret_file");
    third.kill();
}

/// Catches: a plain cluster of several machines that runs without a secret.
#[test]
fn nodes_beyond_loopback_need_a_secret_file() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(&dir.path().join("data")).start();
    // Both are refused before any connection.
    for line in ["cluster add-node 2 192.0.2.1:7400", "group add 2 192.0.2.1:7400"] {
        beside(&node, line).fails_with_code(1, &["kvadmin key new"]);
    }
    launch(&dir.path().join("new")).arg("--join=192.0.2.1:7400").run().fails_with_code(2, &["--secret-file"]);
}

/// Catches: a fail-over that waits for a confirmation, although it has the rights of a moment; a repair that does not.
#[test]
fn lost_end_of_the_log_holds_a_repair_but_no_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(&dir.path().join("data")).start();
    beside(&node, "user add ann --role read").expect_code(0);
    node.terminate().expect_code(0);
    let node = launch(&dir.path().join("data")).start();
    administer(&node, "put a 1").expect_code(0);
    let segments = files::names(&node.dir).into_iter().filter(|name| name.ends_with(".seg"));
    let paths = Vec::from_iter(segments.map(|name| node.dir.join(name)));
    node.kill();
    let has_put = |path: &&PathBuf| files::read(path).iter().any(|byte| *byte != 0);
    files::remove(paths.iter().rfind(has_put).unwrap());
    assert!(offline(dir.path(), "repair DIR/data --into DIR/repaired", 6).contains("on hold"));
    let recovered = offline(dir.path(), "recover apply --data-dir DIR/data --into DIR/recovered", 6);
    assert!(recovered.contains("removed since: ann") && !recovered.contains("on hold"), "{recovered}");
}

/// Catches: a revoked right that returns silently, because damage in the last entry looks like a torn write.
#[test]
fn damage_in_the_last_change_of_rights_is_reported() {
    for (change, text) in [("user remove ann", "ann"), ("bucket set shop --block-public", "shop")] {
        let dir = tempfile::tempdir().unwrap();
        let node = launch(&dir.path().join("data")).start();
        beside(&node, "user add ann --role read").expect_code(0);
        for line in ["bucket create shop", "bucket set shop --public *", change] {
            administer(&node, line).expect_code(0);
        }
        let segments = files::segments(&node.dir);
        node.kill();
        let last_mention = |path: &PathBuf| {
            let at = files::read(path).windows(text.len()).rposition(|bytes| bytes == text.as_bytes())?;
            Some((path.clone(), at as u64))
        };
        let (segment, offset) = segments.iter().rev().find_map(last_mention).unwrap();
        files::flip_bit(&segment, offset);
        assert!(
            offline(dir.path(), "repair DIR/data --into DIR/repaired", 6).contains("on hold"),
            "{change}"
        );
    }
}
