//! Tests of `user`, of tokens and certificates that cannot be used, and of missing rights.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.
//!
//! With `small_limits()`, a value has at most 1,000 bytes. Longer files are stored in parts of this length.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;

use crate::node::{Node, small_limits};
use crate::run::{kvadmin, without_node};

/// Catches: a token that is printed, or that replaces the token of another user.
#[test]
fn a_token_is_written_to_a_new_private_file() {
    let node = Node::start(small_limits());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("root.token");
    let path = file.to_str().unwrap();
    let add = |name: &'static str| {
        kvadmin(&node, ["user", "add", name, "--role", "admin", "-o", "json", "--out", path])
    };
    let added = add("root").json(0);
    let expected = json!({
        "name": "root", "role": "admin", "prefixes": [], "grants": [{ "prefix": null, "role": "admin" }],
        "expires_at": null, "token_file": path,
    });
    assert_eq!(added, expected);
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let token = std::fs::read_to_string(&file).unwrap();
    assert!(token.starts_with("kvnode_") && token.ends_with('\n'), "{}", token.len());
    kvadmin(&node, ["stats", "--token-file", path]).stdout(0);

    let error = add("other").failure(1);
    assert!(error.contains("choose another name"), "{error}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), token);
    assert_eq!(node.state().users.len(), 1);

    // The cluster refuses the name: no file remains.
    let unused = dir.path().join("unused");
    kvadmin(&node, ["user", "add", "a/b", "--role", "read", "--out", unused.to_str().unwrap()]).failure(1);
    assert!(!unused.exists());
}

/// Catches: a right or a limit that is lost on the way to the node, or back.
#[test]
fn list_shows_the_flags_with_which_users_were_added() {
    let node = Node::start(small_limits());
    kvadmin(&node, ["user", "add", "app", "--role", "write", "--objects-only"]).stdout(0);
    kvadmin(&node, ["user", "add", "boss", "--role", "write", "--bypass-governance"]).stdout(0);
    let writer = |name: &str, flag: &str| {
        let grants = json!([{ "prefix": null, "role": "write" }]);
        json!({ "name": name, "role": "write", "prefixes": [], "grants": grants, "expires_at": null, flag: true })
    };
    let expected = json!([writer("app", "objects_only"), writer("boss", "bypass_governance")]);
    assert_eq!(kvadmin(&node, ["user", "list", "-o", "json"]).json(0), expected);
}

#[test]
fn the_last_administrator_is_removed_only_with_yes() {
    let node = Node::start(small_limits());
    kvadmin(&node, ["user", "add", "root", "--role", "admin"]).stdout(0);
    let error = kvadmin(&node, ["user", "remove", "root"]).failure(5);
    assert!(error.contains("last administrator") && error.contains("--yes"), "{error}");
    kvadmin(&node, ["user", "remove", "root", "--yes"]).stdout(0);
    // The in-memory node keeps `root` nevertheless, so there are two administrators now.
    kvadmin(&node, ["user", "add", "root2", "--role", "admin"]).stdout(0);
    kvadmin(&node, ["user", "remove", "root"]).stdout(0);
}

/// Catches: an error that contains the token.
#[test]
fn a_file_that_cannot_be_used_is_an_invalid_argument() {
    let dir = tempfile::tempdir().unwrap();
    let empty = dir.path().join("empty");
    std::fs::write(&empty, "\n").unwrap();
    let half = dir.path().join("half.crt");
    std::fs::write(&half, "-----BEGIN CERTIFICATE-----\nMIIB\n").unwrap();
    let (empty, half) = (empty.to_str().unwrap(), half.to_str().unwrap());
    let token = format!("kvnode_{}", "0a".repeat(32));
    for (option, value, why) in [
        ("--token-file", empty, "the file is empty"),
        ("--token-file", "nowhere", "cannot use the token file nowhere: No such file"),
        ("--token-file", token.as_str(), "this is a token, not a file"),
        ("--tls-ca", "nowhere", "kvadmin: cannot read nowhere"),
        ("--tls-ca", half, "half.crt is incomplete: END CERTIFICATE is missing"),
    ] {
        for command in [&["get", "k"][..], &["flush"], &["cluster", "status"]] {
            let error = without_node([&[option, value][..], command].concat()).failure(2);
            assert!(error.contains(why) && !error.contains("0a0a"), "{error}");
        }
    }
}

/// Catches: a message for each refused call or file, instead of one; a command that does nothing, but prints a
/// report or creates a directory.
#[test]
fn a_missing_right_is_reported_once() {
    let node = Node::start(small_limits());
    let dir = tempfile::tempdir().unwrap();
    let (tree, target) = (dir.path().join("tree"), dir.path().join("target"));
    std::fs::create_dir(&tree).unwrap();
    for number in 0..20 {
        std::fs::write(tree.join(number.to_string()), "content").unwrap();
    }
    let denial = "kvadmin: access denied: no right\n";
    node.state().allowed_writes_max = Some(0);
    let bench = ["bench", "--ops", "100", "--value-size", "100"];
    assert_eq!(kvadmin(&node, bench).failure(5), denial);
    assert_eq!(kvadmin(&node, ["import", tree.to_str().unwrap()]).failure(5), denial);
    node.state().denies_reads = true;
    assert_eq!(kvadmin(&node, ["export", target.to_str().unwrap()]).failure(5), denial);
    assert!(!target.exists());
}

/// Catches: parts of a replaced object that no command deletes.
#[test]
fn parts_without_a_header_can_be_deleted() {
    let node = Node::start(small_limits());
    node.put_object("key", &[7; 2500]);
    node.put("key", "new");
    assert!(kvadmin(&node, ["compact"]).stderr.contains("--unfinished-uploads deletes them"));
    assert!(node.keys().len() > 1);
    kvadmin(&node, ["compact", "--unfinished-uploads"]).stdout(0);
    assert_eq!(node.keys(), ["key"]);
}
