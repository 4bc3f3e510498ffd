//! A store that an access key has closed stays closed in each copy, and names the way in. An open one stays open.

use std::path::{Path, PathBuf};

use kv_tests::{Launch, NO_NODE, Node, files, kvadmin};

const TOKEN_FILE: &str = "node-admin.token";
const WAY_IN: &str = "restart the node with s3.access_key and s3.secret_key";

fn with_key(data: &Path) -> Launch {
    Launch::new(data).setting("s3.access_key", "app").setting("s3.secret_key", "correct horse")
}

/// Runs `kvadmin` with the node's own token. `DIR` in the line stands for the folder above the data directory.
fn administer(node: &Node, line: &str) -> String {
    let line = line.replace("DIR", node.dir.parent().unwrap().to_str().unwrap());
    let token = node.dir.join(TOKEN_FILE);
    node.kvadmin(line.split(' ').chain(["--token-file", token.to_str().unwrap()])).expect_code(0)
}

fn offline(dir: &Path, line: &str, code: i32) -> String {
    kvadmin(NO_NODE, line.replace("DIR", dir.to_str().unwrap()).split(' ')).expect_code(code)
}

/// Starts a node without settings, and checks that it refuses a stranger.
fn assert_closed(data: &Path) {
    let node = Node::start(data);
    node.kvadmin(["get", "payroll"]).fails_with_code(5, &["requires a token", WAY_IN]);
    assert!(node.terminate().stderr.contains(WAY_IN));
}

fn only_table(data: &Path) -> PathBuf {
    let mut paths = files::names(data).into_iter().map(|name| data.join(name));
    paths.find(|path| path.extension().is_some_and(|it| it == "sst")).unwrap()
}

/// Catches: a store that only its token file closes; advice that does not work, or that leaves the node open.
#[test]
fn each_copy_of_a_closed_store_is_closed_and_names_the_way_in() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let node = with_key(&path("data")).start();
    for line in
        ["put payroll private", "checkpoint DIR/checkpoint --copy", "backup create --init DIR/backups"]
    {
        administer(&node, line);
    }
    node.kill();
    files::remove(&path("data").join(TOKEN_FILE));
    for line in [
        "restore DIR/backups --data-dir DIR/restored",
        "repair DIR/data --into DIR/repaired --whole-log",
        "recover apply --data-dir DIR/data --into DIR/recovered",
    ] {
        let output = offline(dir.path(), line, 0);
        assert!(output.contains("this store is closed") && output.contains(WAY_IN), "{output}");
    }
    for name in ["data", "checkpoint", "restored", "repaired", "recovered"] {
        assert_closed(&path(name));
    }
    let node = with_key(&path("restored")).start();
    assert_eq!(administer(&node, "get payroll"), "private");
    node.kvadmin(["get", "payroll"]).fails_with_code(5, &["requires a token"]);

    let open = Launch::new(&path("data")).setting("require_tokens", false).start();
    assert_eq!(open.kvadmin(["get", "payroll"]).expect_code(0), "private");
    open.terminate().expect_code(0);
    assert_closed(&path("data"));
}

/// Catches: a store that opens because the record of its key is lost; a repair whose verdict no later backup has.
#[test]
fn store_whose_users_are_lost_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let node = with_key(&path("data")).start();
    administer(&node, "put payroll private");
    node.terminate().expect_code(0);
    // A repair leaves only tables, so that the next one cannot take the users from the log.
    for name in ["block", "table"] {
        offline(dir.path(), &format!("repair DIR/data --into DIR/{name}"), 0);
    }
    files::flip_bit(&only_table(&path("block")), 100);
    files::remove(&only_table(&path("table")));
    for name in ["block", "table"] {
        let report = offline(dir.path(), &format!("repair DIR/{name} --into DIR/{name}-new"), 6);
        assert!(report.contains("it counts as closed"), "{name}: {report}");
        assert_closed(&path(&format!("{name}-new")));
    }
    offline(dir.path(), "repair DIR/table-new --into DIR/again", 0);
    assert_closed(&path("again"));
    administer(&with_key(&path("again")).start(), "user list");
}

/// Catches: users or configured buckets that close a store.
#[test]
fn store_without_a_key_stays_open() {
    let dir = tempfile::tempdir().unwrap();
    let [data, repaired] = ["data", "repaired"].map(|name| dir.path().join(name));
    let node = Launch::new(&data).setting("s3.buckets", "shop").start();
    node.kvadmin("user add root --role admin".split(' ')).expect_code(0);
    node.terminate().expect_code(0);
    let report = offline(dir.path(), "repair DIR/data --into DIR/repaired", 0);
    assert!(report.contains("is open to everyone unless"), "{report}");
    for data in [data, repaired] {
        Node::start(&data).kvadmin(["get", "shop/"]).expect_code(0);
    }
}
