//! Tests of `put`, `get`, `delete`, `scan`, `cluster` and `vlog`.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.
//!
//! With `small_limits()`, a value has at most 1,000 bytes. Longer files are stored in parts of this length.

use std::io::Read as _;
use std::process::Stdio;

use kv_api::Limits;
use kv_api::members::MemberChange;
use serde_json::json;

use crate::node::{Node, small_limits};
use crate::run::{at_terminal, command, kvadmin, with_stdin, without_node};

/// Catches: success although a `*` or a folder has selected nothing; a refusal although keys match.
#[test]
fn pattern_that_selects_nothing_is_not_found() {
    let (node, dir) = (Node::start(small_limits()), tempfile::tempdir().unwrap());
    let run = |line: &str| kvadmin(&node, line.split(' '));
    node.put("shop/a.jpg", "v");
    let export = format!("export {} --prefix shop/*", dir.path().display());
    for (line, advice) in [
        ("ls shop/*", "as in 'shop/'"),
        ("ls shop/* --long", "as in 'shop/'"),
        ("ls shop/* --count", "as in 'shop/'"),
        ("du shop/* --histogram", "as in 'shop/'"),
        ("watch shop/* --limit 1", "as in 'shop/'"),
        ("feed add search --prefix shop/*", "as in 'shop/'"),
        ("uploads --prefix shop/* --abort", "as in 'shop/'"),
        ("range pin shop/* --to 2", "as in 'shop/'"),
        (&export, "as in 'shop/'"),
        ("delete --prefix shop/* --yes", "as in 'shop/'"),
        ("delete --prefix shop/*.jpg --yes", "only the start"),
        ("delete shop/*.jpg", "no wildcard"),
        ("delete shop/*", "--prefix 'shop/'"),
        ("delete shop/", "--prefix 'shop/'"),
    ] {
        let said = run(line).failure(4);
        assert!(said.contains(advice), "{line}: {said}");
    }
    node.put("shop/*", "v");
    assert_eq!(run("ls shop/*").stderr, "");
    assert_eq!(run("delete --prefix shop/ --yes").stdout(0), "deleted 2 keys\n");
    run("delete shop/").stdout(0);
}

/// Catches: success although only the first of several ranges moves.
#[test]
fn move_without_waiting_takes_keys_of_only_one_range() {
    let node = Node::start(Limits::default());
    node.state().stores = [crate::ranges::store(&node.address)].into();
    let move_to = |group| kvadmin(&node, ["range", "move", "--prefix=photos/", "--no-wait", "--to", group]);
    assert!(move_to("2").failure(1).contains("2 ranges"));
    assert_eq!(node.state().range_commands, []);
    move_to("1").stdout(0);
}

/// Catches: the name of a file as its value, although a person could have been asked; a question that stops a script.
#[test]
fn terminal_is_asked_before_a_loss() {
    let (node, file) = (Node::start(small_limits()), tempfile::NamedTempFile::new().unwrap());
    let put = ["put", "photo", file.path().to_str().unwrap()];
    assert_eq!((at_terminal(&node, &put, "n"), node.keys().len()), (5, 0));
    assert_eq!((at_terminal(&node, &put, "y"), node.keys().len()), (0, 1));
    assert_eq!((at_terminal(&node, &["delete", "--all"], ""), node.keys().len()), (5, 1));
    assert_eq!((at_terminal(&node, &["delete", "--all"], "y"), node.keys().len()), (0, 0));
    kvadmin(&node, put).stdout(0);
}

/// Catches: a command that drops data or changes without a question.
#[test]
fn script_needs_a_yes_for_a_loss() {
    let node = Node::start(small_limits());
    node.put("photos/cat", "v");
    kvadmin(&node, ["bucket", "set", "photos", "--keep-versions", "forever"]).stdout(0);
    for line in [
        "cluster trust-clock",
        "feed skip search --all",
        "feed remove search",
        "bucket set photos --keep-versions off",
    ] {
        assert!(kvadmin(&node, line.split(' ')).failure(5).contains("add --yes"), "{line}");
        kvadmin(&node, line.split(' ').chain(["--yes"])).stdout(0);
    }
    assert_eq!(node.state().trusted, 1);
}

#[test]
fn a_value_comes_back_as_it_was() {
    let node = Node::start(small_limits());
    assert_eq!(kvadmin(&node, ["put", r"a\x00b", "v"]).stdout(0), "1\n");
    assert_eq!(node.keys(), [&b"a\0b"[..]]);
    assert_eq!(kvadmin(&node, ["get", r"a\x00b"]).stdout(0), "v");
    assert_eq!(kvadmin(&node, ["put", "-o", "json", "k", r"C:\x"]).json(0), json!({ "revision": 2 }));
    assert_eq!(kvadmin(&node, ["get", "k"]).stdout(0), r"C:\x");

    with_stdin(&node, &["put", "k", "-"], b"\xff\0from stdin").stdout(0);
    assert_eq!(kvadmin(&node, ["get", "k"]).stdout, b"\xff\0from stdin");
    assert_eq!(kvadmin(&node, ["get", "k", "--offset", "7", "--length", "2"]).stdout(0), "st");
    assert_eq!(kvadmin(&node, ["get", "k", "--offset", "7"]).stdout(0), "stdin");
    assert_eq!(kvadmin(&node, ["get", "k", "--offset", "99"]).stdout(0), "");
    let part = kvadmin(&node, ["get", "-o", "json", "k", "--length", "2"]).json(0);
    assert_eq!(part, json!({ "key": "aw==", "revision": 3, "value_bytes": 12, "value": "/wA=" }));
}

#[test]
fn files_are_values_too() {
    let node = Node::start(small_limits());
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    std::fs::write(&from, [7; 1000]).unwrap();
    kvadmin(&node, ["put", "k", "--file", from.to_str().unwrap()]).stdout(0);
    assert_eq!(kvadmin(&node, ["get", "k", "--out", to.to_str().unwrap()]).stdout(0), "");
    assert_eq!(std::fs::read(&to).unwrap(), [7; 1000]);
    let json = kvadmin(&node, ["-o", "json", "get", "k", "--out", to.to_str().unwrap()]).json(0);
    assert_eq!(json, json!({ "key": "aw==", "revision": 1, "value_bytes": 1000 }));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "no temporary file is left");

    with_stdin(&node, &["put", "long", "-"], &[8; 3500]).stdout(0);
    assert_eq!(kvadmin(&node, ["get", "long"]).bytes(0), [8; 3500]);
    assert_eq!(kvadmin(&node, ["get", "long", "--offset", "990", "--length", "1020"]).bytes(0), [8; 1020]);
    with_stdin(&node, &["put", "joined", "-", "--if-absent", "--ttl", "30"], &[8; 1001]).stdout(0);
    assert_ne!(with_stdin(&node, &["put", "joined", "-", "--if-absent"], &[9; 1001]).code, 0);
    assert_eq!(node.value("joined").unwrap(), [8; 1001][..]);
    assert_eq!(node.state().keys.uploads.count(), 0);

    kvadmin(&node, ["get", "absent", "--out", to.to_str().unwrap()]).failure(4);
    assert_eq!(std::fs::read(&to).unwrap(), [7; 1000]);
}

/// Catches: a `get` that returns the header of a file in parts; parts that remain after their key is
/// deleted; JSON that lacks a value, with exit code 0.
#[test]
fn a_file_that_is_stored_as_an_object_is_one_value() {
    let node = Node::start(small_limits());
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("to");
    let content: Vec<u8> = (0..2500_u32).map(|n| (n % 251) as u8).collect();
    let revision = node.put_object("k", &content);
    assert_eq!(node.keys().len(), 4, "a header and three parts");
    let listed = kvadmin(&node, ["scan", "-o", "json"]);
    assert!(listed.stderr.contains("k: the output lacks this value"), "{}", listed.stderr);
    assert_eq!(listed.json(1), kvadmin(&node, ["scan", "-o", "json", "--keys-only"]).json(0));
    assert_eq!(kvadmin(&node, ["get", "k"]).bytes(0), content);
    assert_eq!(
        kvadmin(&node, ["get", "k", "--offset", "990", "--length", "1020"]).bytes(0),
        content[990..2010]
    );
    assert_eq!(kvadmin(&node, ["get", "k", "--offset", "2500"]).bytes(0), b"");
    let json = kvadmin(&node, ["-o", "json", "get", "k", "--out", to.to_str().unwrap()]).json(0);
    assert_eq!(json, json!({ "key": "aw==", "revision": revision, "value_bytes": 2500 }));
    assert_eq!(std::fs::read(&to).unwrap(), content);

    kvadmin(&node, ["put", "k", "short"]).stdout(0);
    assert_eq!(node.keys(), [&b"k"[..]], "the old parts are deleted");
    node.put_object("k", &content);
    kvadmin(&node, ["delete", "k"]).stdout(0);
    assert!(node.keys().is_empty());
}

/// Catches: a temporary file that two gets share, or that replaces a file of the user.
#[test]
fn a_get_into_a_file_changes_no_other_file() {
    let node = Node::start(small_limits());
    let dir = tempfile::tempdir().unwrap();
    let (out, mine) = (dir.path().join("f"), dir.path().join("f.tmp"));
    std::fs::write(&mine, "mine").unwrap();
    kvadmin(&node, ["put", "k", "v"]).stdout(0);
    kvadmin(&node, ["get", "k", "--out", out.to_str().unwrap()]).stdout(0);
    assert_eq!(
        (std::fs::read(&out).unwrap(), std::fs::read(&mine).unwrap()),
        (b"v".to_vec(), b"mine".to_vec())
    );
}

/// Catches: a private file that other users can read after a `get`; a link that is replaced by a file.
#[test]
fn a_file_that_is_replaced_keeps_its_mode_and_its_links() {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    let node = Node::start(small_limits());
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    kvadmin(&node, ["put", "k", "v"]).stdout(0);
    std::fs::write(path("private"), "").unwrap();
    std::fs::set_permissions(path("private"), std::fs::Permissions::from_mode(0o600)).unwrap();
    symlink("new", path("link")).unwrap();
    for name in ["private", "link"] {
        kvadmin(&node, ["get", "k", "--out", path(name).to_str().unwrap()]).stdout(0);
    }
    assert_eq!(std::fs::metadata(path("private")).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(std::fs::read_link(path("link")).unwrap(), std::path::Path::new("new"));
    assert_eq!(std::fs::read(path("new")).unwrap(), b"v");
    assert_eq!(kvadmin(&node, ["get", "k", "--out", "-"]).stdout(0), "v");
}

/// Catches: trust in the reported length of files in /proc, which is 0.
#[test]
fn files_of_the_system_are_imported_with_their_content() {
    let node = Node::start(Limits::default());
    kvadmin(&node, ["import", "/proc/sys/kernel/random", "--prefix", "r/"]).stdout(0);
    // A UUID of 36 characters, and a line break.
    assert_eq!(kvadmin(&node, ["get", "r/boot_id"]).stdout(0).len(), 37);
}

/// Catches: an empty shell variable as prefix, which deletes all keys; a misspelt option that is stored as
/// a value.
#[test]
fn a_slip_of_the_hand_neither_deletes_nor_stores() {
    let node = Node::start(small_limits());
    kvadmin(&node, ["put", "k", "v"]).stdout(0);
    let error = kvadmin(&node, ["delete", "--prefix", "", "--yes"]).failure(2);
    assert!(error.contains("--all"), "{error}");
    for value in ["--fil=/etc/hostname", "--yes", "-h"] {
        let run = kvadmin(&node, ["put", "k", value]);
        // A `put` that stores a value prints its revision, here 2.
        assert_ne!(run.stdout, b"2\n", "{value}");
        assert_eq!(run.code, 2, "{value}");
    }
    assert_eq!(kvadmin(&node, ["get", "k"]).stdout(0), "v");
    for value in ["-5", "-----BEGIN CERTIFICATE-----", "-- a list"] {
        kvadmin(&node, ["put", "k", value]).stdout(0);
        assert_eq!(kvadmin(&node, ["get", "k"]).stdout(0), value);
    }
    kvadmin(&node, ["put", "--", "k", "--fil"]).stdout(0);
    assert_eq!(kvadmin(&node, ["get", "k"]).stdout(0), "--fil");
    assert_eq!(
        kvadmin(&node, ["delete", "--all"]).failure(5),
        "kvadmin: nothing was changed: add --yes to delete 1 key, the whole store\n"
    );
    kvadmin(&node, ["rm", "--all", "--yes"]).stdout(0);
    assert!(node.keys().is_empty());
}

#[test]
fn exit_codes_say_what_happened() {
    let node = Node::start(small_limits());
    let error = kvadmin(&node, ["get", r"no\xff"]).failure(4);
    assert!(error.contains(r"no such key: no\xff"), "{error}");
    let error = kvadmin(&node, ["get", "-o", "json", "no"]).json(4);
    assert_eq!(error, json!({ "error": "no such key: no", "exit_code": 4 }));
    kvadmin(&node, ["put", "once", "1", "--if-absent"]).stdout(0);
    let error = kvadmin(&node, ["put", "once", "2", "--if-absent"]).failure(1);
    assert!(error.contains("the key exists") && error.contains("nothing was changed"), "{error}");
    assert_eq!(kvadmin(&node, ["scan", "--count"]).stdout(0), "1\n");
    kvadmin(&node, ["put", "k"]).failure(2);
    without_node(["--timeout", "0.3", "get", "k"]).failure(7);
    without_node(["--timeout", "0.3", "cluster", "status"]).failure(7);
    node.state().unknown_writes = 1;
    node.state().expires_sessions = true;
    let error = kvadmin(&node, ["put", "k", "v"]).failure(1);
    assert!(error.contains("read the key"), "{error}");
}

#[test]
fn deleting_many_keys_needs_a_yes() {
    let node = Node::start(small_limits());
    for n in 0..50 {
        node.put(format!("a/{n}"), "v");
    }
    node.put("b", "v");
    let error = kvadmin(&node, ["delete", "--prefix", "a/"]).failure(5);
    assert!(error.contains("50 keys") && error.contains("--yes"), "{error}");
    assert_eq!(node.keys().len(), 51);
    // The outcome of the first write is unknown, so the command repeats it.
    node.state().unknown_writes = 1;
    let json = kvadmin(&node, ["-o", "json", "delete", "--prefix", "a/", "--yes"]).json(0);
    assert_eq!(json, json!({ "deleted": 50 }));
    assert_eq!(node.keys(), ["b"]);
    kvadmin(&node, ["delete", "b"]).stdout(0);
    assert!(node.keys().is_empty());
    kvadmin(&node, ["delete", "b"]).stdout(0);
    assert_eq!(kvadmin(&node, ["delete", "--all", "--yes"]).stdout(0), "deleted 0 keys\n");
}

#[test]
fn a_scan_is_a_table_or_one_array() {
    let node = Node::start(small_limits());
    node.put("a/1", "one");
    node.put("a/2", vec![0; 300]);
    node.put("a/3", vec![b'x'; 300]);
    node.put("b\n", "");
    let table = kvadmin(&node, ["scan"]).stdout(0);
    let lines: Vec<_> = table.lines().collect();
    assert_eq!(lines[0], "KEY    REVISION  BYTES  VALUE");
    assert_eq!(lines[1], "a/1           1      3  one");
    assert_eq!(lines[2], "a/2           2    300  (binary)");
    assert_eq!(lines[4], r"b\x0a         4      0");
    assert_eq!(kvadmin(&node, ["scan", "--keys-only", "--prefix", "b"]).stdout(0).lines().count(), 2);

    let json =
        kvadmin(&node, ["scan", "-o", "json", "--prefix", "a/", "--from", "a/2", "--keys-only"]).json(0);
    let expected = json!([
        { "key": "YS8y", "revision": 2, "value_bytes": 300 },
        { "key": "YS8z", "revision": 3, "value_bytes": 300 },
    ]);
    assert_eq!(json, expected);
    let json = kvadmin(&node, ["scan", "-o", "json", "--to", "a/3"]).json(0);
    assert_eq!((json.as_array().unwrap().len(), &json[0]["value"]), (2, &json!("b25l")));
    let json = kvadmin(&node, ["scan", "-o", "json", "--limit", "3"]).json(0);
    assert_eq!(json.as_array().unwrap().len(), 3);
    assert_eq!(kvadmin(&node, ["scan", "-o", "json", "--prefix", "z"]).json(0), json!([]));
    assert_eq!(kvadmin(&node, ["scan", "-o", "json", "--from", "b", "--to", "a"]).json(0), json!([]));
}

#[test]
fn a_scan_into_a_closed_pipe_ends_without_error() {
    let node = Node::start(small_limits());
    // More output than a pipe can hold, so that the command notices the closed pipe.
    for n in 0..20_000 {
        node.put(format!("{n:0100}"), "v");
    }
    for form in ["table", "json"] {
        let mut scan = command(&node)
            .args(["scan", "-o", form])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        scan.stdout.take().unwrap().read_exact(&mut [0; 10]).unwrap();
        let output = scan.wait_with_output().unwrap();
        assert_eq!((output.status.code(), output.stderr), (Some(0), Vec::new()));
    }
    // Unlike a closed pipe, a full disk is an error.
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let scan =
        command(&node).args(["scan", "--limit", "1"]).stdout(full).stderr(Stdio::piped()).output().unwrap();
    assert_eq!(scan.status.code(), Some(1));
}

#[test]
fn the_state_of_the_cluster_decides_the_exit_code() {
    let node = Node::start(small_limits());
    let json = kvadmin(&node, ["cluster", "status", "-o", "json"]).json(0);
    assert_eq!((&json["leader_id"], &json["nodes"][0]["role"]), (&json!(1), &json!("leader")));
    let table = kvadmin(&node, ["cluster", "status"]).stdout(0);
    assert!(table.starts_with("cluster ") && table.contains("ROLE    TERM  FIRST"), "{table}");
    node.state().leaderless = true;
    let json = kvadmin(&node, ["cluster", "status", "-o", "json"]).json(3);
    assert_eq!(json["leader_id"], json!(null));
    assert!(kvadmin(&node, ["cluster", "status"]).stdout(3).contains("leader none"));
    let health = kvadmin(&node, ["cluster", "health", "-o", "json"]).json(3);
    assert_eq!((&health["healthy"], &health["problems"][0]["kind"]), (&json!(false), &json!("no-quorum")));

    // The node has fixed figures for segments: see `node/admin.rs`.
    let json = kvadmin(&node, ["vlog", "list", "-o", "json"]).json(0);
    assert_eq!(json["segments"][0]["segment"], json!(17));
    let text = kvadmin(&node, ["vlog", "list"]).stdout(0);
    assert!(text.contains("2  sealed") && text.contains("750 B") && text.contains("below ratio"), "{text}");
    assert_eq!(kvadmin(&node, ["vlog", "verify", "-o", "json"]).json(0)["records"], json!(30));
    node.state().damages = vec!["000017.seg offset 4096: checksum".into()];
    assert!(kvadmin(&node, ["vlog", "verify"]).stdout(6).contains("damaged: 000017.seg offset 4096"));
    assert_eq!(
        kvadmin(&node, ["vlog", "verify", "-o", "json"]).json(6)["damages"].as_array().unwrap().len(),
        1
    );
}

/// Catches: a `--dry-run` that changes the members; a `--wait` that does not wait.
#[test]
fn the_members_are_shown_before_and_after_a_change() {
    let node = Node::start(small_limits());
    let planned = kvadmin(&node, ["cluster", "add-node", "4", "h:4", "--dry-run"]).stdout(0);
    assert!(planned.starts_with("nothing was changed") && planned.contains("voter"), "{planned}");
    let add = MemberChange::Add { id: 4, addr: "h:4".into(), learner: false };
    let dry_run = true;
    assert_eq!(node.state().changes, [(add.clone(), dry_run)]);
    let json = kvadmin(&node, ["cluster", "add-node", "4", "h:4", "--wait", "-o", "json"]).json(0);
    assert_eq!((&json["changed"], &json["after"][1]["role"]), (&json!(true), &json!("voter")));
    assert!(node.state().members_requests > 1, "the first answer shows no vote yet");
    kvadmin(&node, ["cluster", "remove-node", "1", "--dry-run", "--wait"]).stdout(2);
    let json = kvadmin(&node, ["cluster", "replace-node", "2", "3", "h:7400", "-o", "json"]).json(0);
    assert_eq!(
        (&json["replaced"], &json["node"], &json["address"]),
        (&json!(2), &json!(3), &json!("h:7400"))
    );
}

/// Catches: a put that fails although the value is stored.
#[test]
fn a_stored_value_is_a_success_even_if_old_parts_cannot_be_deleted() {
    let node = Node::start(small_limits());
    // After the first write, the user loses all rights, and so cannot delete old parts.
    node.state().allowed_writes_max = Some(1);
    node.state().denies_reads = true;
    assert_eq!(kvadmin(&node, ["put", "k", "v"]).stdout(0), "1\n");
    assert_eq!(node.value("k").unwrap(), "v");

    let node = Node::start(small_limits());
    node.put_object("k", &[1; 4000]);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), [7; 2500]).unwrap();
    // The user may join the new parts, but then not delete the old ones.
    node.state().allowed_writes_max = Some(1);
    kvadmin(&node, ["put", "k", "--file", file.path().to_str().unwrap()]).stdout(0);
    assert!(node.keys().len() > 4, "old parts remain");
    assert_eq!(kvadmin(&node, ["get", "k"]).bytes(0), [7; 2500]);
}
