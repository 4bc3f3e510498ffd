//! Invalid requests, flags, settings and endpoints: exit codes and messages. `docs/kvadmin.md` lists the
//! exit codes.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use futures::TryStreamExt as _;
use kv_client::{Batch, Error, Expect, Limit, Scan, WriteOutcome};
use kv_tests::{Launch, Node, files, kvadmin};

fn start_with_small_limits(dir: &tempfile::TempDir) -> Node {
    Launch::new(&dir.path().join("data"))
        .setting("limits.key_bytes_max", 100)
        .setting("limits.value_bytes_max", 1_000)
        .setting("limits.batch_bytes_max", 1_500)
        .setting("limits.batch_ops_max", 10)
        .start()
}

/// Catches: a limit that is not enforced; a message that does not name the limit, its value and the actual
/// size.
#[tokio::test(flavor = "multi_thread")]
async fn request_over_a_limit_is_refused_with_the_name_of_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_small_limits(&dir);
    let (value, key) = ("v".repeat(1_001), "k".repeat(101));
    let file = dir.path().join("file");
    files::write(&file, value.as_bytes());
    let too_long = node.client().put("k", value.clone()).await.unwrap_err().to_string();
    assert!(too_long.contains("value too large: 1001") && too_long.contains("limit of 1000"), "{too_long}");
    node.kvadmin(["put", "k", "--file", file.to_str().unwrap()]).expect_code(0);
    assert_eq!(
        node.kvadmin(["get", "k"]).expect_code(0),
        value,
        "a file has no limit: it is stored in parts"
    );
    node.kvadmin(["put", &key, "v"]).fails_with_code(1, &["key too large: 101", "limit of 100"]);
    // Reading such a key is allowed, because it may have been written before the limit was lowered.
    node.kvadmin(["get", &key]).fails_with_code(4, &["no such key"]);
    node.kvadmin(["get", &"k".repeat(65_537)])
        .fails_with_code(1, &["key too large: 65537", "limit of 65536"]);
    node.kvadmin(["put", "", "v"]).fails_with_code(1, &["key must not be empty"]);

    let client = node.client();
    let too_many_bytes = Batch::new().put("a", vec![0; 800]).put("b", vec![0; 800]);
    let error = client.write(too_many_bytes).await.unwrap_err();
    let actual = 2 * (1 + 800);
    assert_eq!(error, Error::TooLarge { limit: Limit::BatchBytes, max: 1_500, actual });
    let too_many_ops = (0..11).fold(Batch::new(), |batch, n| batch.delete(format!("{n}")));
    let error = client.write(too_many_ops).await.unwrap_err();
    assert_eq!(error, Error::TooLarge { limit: Limit::BatchOps, max: 10, actual: 11 });

    // Sizes equal to the limit are accepted. Nothing of the refused batches was written.
    node.kvadmin(["put", &key[..100], &value[..1_000]]).expect_code(0);
    assert_eq!(node.kvadmin(["get", &key[..100]]).expect_code(0), value[..1_000]);
    let scan = node.kvadmin(["scan", "--keys-only", "-o", "json"]).expect_code(0);
    let a_in_base64 = "\"YQ==\"";
    assert!(!scan.contains(a_in_base64), "half of a refused batch is there: {scan}");
}

/// Catches: a limit that also applies to reads and deletions of existing data.
#[tokio::test(flavor = "multi_thread")]
async fn data_stored_under_higher_limits_can_be_read_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let (key, value) = ("k".repeat(65_536), "v".repeat(3 << 20));
    let client = node.client();
    let revision = client.put(key.clone(), value.clone()).await.unwrap();
    client.put("l/value", value.clone()).await.unwrap();
    node.terminate().expect_code(0);

    let node = start_with_small_limits(&dir);
    let client = node.client();
    assert_eq!(client.get(key.clone()).await.unwrap().unwrap().bytes, value);
    let items: Vec<_> = client.scan(Scan::all()).try_collect().await.unwrap();
    assert_eq!(
        items.iter().map(|item| item.value.as_ref().unwrap().len()).collect::<Vec<_>>(),
        [3 << 20, 3 << 20]
    );
    let out = dir.path().join("out");
    node.kvadmin(["export", "--prefix", "l/", out.to_str().unwrap()]).expect_code(0);
    assert_eq!(files::read(&out.join("value")), value.as_bytes());
    let deleted =
        client.write(Batch::new().check(key.clone(), Expect::Revision(revision)).delete(key.clone())).await;
    assert!(matches!(deleted.unwrap(), WriteOutcome::Done { .. }));
    assert_eq!(client.get(key).await.unwrap(), None);
}

/// Catches: an exit code that differs from the documented one. Scripts rely on these codes.
#[test]
fn exit_code_of_kvadmin_tells_the_kind_of_error() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_small_limits(&dir);
    for key in ["p/1", "p/2"] {
        node.kvadmin(["put", key, "v"]).expect_code(0);
    }
    node.kvadmin(["shout"]).fails_with_code(2, &["unrecognized subcommand", "shout"]);
    node.kvadmin(["get", "k", "--lenght", "5"]).fails_with_code(2, &["--lenght", "--length"]);
    node.kvadmin(["--timeout", "0", "get", "k"]).fails_with_code(2, &["--timeout", "above 0"]);
    node.kvadmin(["get", r"bad\escape"]).fails_with_code(2, &[r"\xNN"]);
    node.kvadmin(["get", "absent"]).fails_with_code(4, &["no such key: absent"]);
    node.kvadmin(["delete", "--prefix", "p/"]).fails_with_code(5, &["2 keys with the prefix 'p/'", "--yes"]);
    assert_eq!(node.kvadmin(["get", "p/1"]).expect_code(0), "v", "the refused command deleted a key");
    node.kvadmin(["delete", "--prefix", "p/", "--yes"]).expect_code(0);
    node.kvadmin(["get", "p/1"]).fails_with_code(4, &["no such key"]);
    kvadmin("no-port", ["get", "k"]).fails_with_code(2, &["HOST:PORT"]);
}

/// Catches: a client that waits for ever, or takes another server for a node.
#[test]
fn an_endpoint_that_is_no_node_is_unreachable() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_small_limits(&dir);
    kvadmin(&node.http, ["get", "k"])
        .fails_with_code(7, &[&node.http, "is not a kvnode server", "the HTTP port of a node"]);
    kvadmin(&node.http, ["import", "."]).fails_with_code(7, &[&node.http, "is not a kvnode server"]);
    // The kernel accepts connections to this listener, but no process answers them.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = silent.local_addr().unwrap().to_string();
    kvadmin(&silent, ["--timeout", "1", "get", "k"]).fails_with_code(7, &[&silent]);
    // No process binds to this address, so the port is closed.
    let closed = "127.99.99.99:9";
    for args in [vec!["get", "k"], vec!["put", "k", "v"], vec!["cluster", "status"], vec!["bench", "--ops=1"]]
    {
        let args = ["--timeout", "1"].into_iter().chain(args);
        kvadmin(closed, args).fails_with_code(7, &["cannot reach", closed]);
    }
    // One endpoint that works is enough.
    let both = format!("{closed},{}", node.listen);
    kvadmin(&both, ["put", "k", "v"]).expect_code(0);
}

/// Catches: a node that exits when it receives bytes of another protocol, or that keeps such a connection
/// open.
#[test]
fn bytes_of_another_protocol_do_not_stop_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_small_limits(&dir);
    for words in [&b"GET / HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n"[..], &[0xff; 4_096], &[0; 4_096]]
    {
        let mut stranger = TcpStream::connect(&node.listen).unwrap();
        // The node may close the connection before all bytes are written.
        let _ = stranger.write_all(words);
        let _ = stranger.read_to_end(&mut Vec::new());
    }
    node.kvadmin(["put", "k", "v"]).expect_code(0);
    node.terminate().expect_code(0);
}

/// Catches: a node that ignores a wrong flag or setting, and starts.
#[test]
fn kvnode_refuses_wrong_flags_and_settings() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let launch = || Launch::new(&data);
    launch().arg("--lissen=127.0.0.1:0").run().fails_with_code(2, &["--lissen"]);
    launch().arg("--node-id=0").run().fails_with_code(2, &["node_id", "--node-id", "out of range"]);
    launch()
        .setting("engine.colour", "red")
        .run()
        .fails_with_code(2, &["KVNODE_ENGINE_COLOUR", "unknown setting"]);
    let malformed = dir.path().join("malformed.toml");
    files::write(&malformed, b"node_id = 1\nlog_level = \"info\n");
    launch().arg("--config").arg(&malformed).run().fails_with_code(2, &["malformed.toml:2"]);
    let unknown = dir.path().join("unknown.toml");
    files::write(&unknown, b"node_id = 1\n[limits]\nvalue_bytes = 5\n");
    launch()
        .arg("--config")
        .arg(&unknown)
        .run()
        .fails_with_code(2, &["unknown.toml:3", "limits.value_bytes"]);
    launch().arg("--config=none.toml").run().fails_with_code(2, &["none.toml", "No such file"]);
    launch()
        .listen("0.0.0.0:0")
        .run()
        .fails_with_code(2, &["0.0.0.0:0", "plaintext", "--insecure-plaintext"]);
    launch()
        .arg("--initial-cluster=1=127.0.0.1:1,2=127.0.0.1:2")
        .run()
        .fails_with_code(2, &["initial_cluster"]);
    launch().arg("--join=127.0.0.1").run().fails_with_code(2, &["join"]);
    launch().arg("--learner").run().fails_with_code(2, &["learner"]);
    assert!(!files::names(dir.path()).contains(&"data".into()), "a refused node created its directory");
}
