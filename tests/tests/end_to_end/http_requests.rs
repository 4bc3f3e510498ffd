//! Unusual HTTP requests: long mistakes, strangers, times to live, and watches of browsers while the cluster is away.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use kv_tests::{Cluster, Launch, Node, files, programs};
use serde_json::{Value, json};

const MIB: usize = 1 << 20;
const BATCH: &str = "POST /?batch HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json";

/// Sends the head of a request. `lines`: request line and headers.
fn open(address: &str, lines: &str) -> BufReader<TcpStream> {
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
    socket.write_all(format!("{lines}\r\nconnection: close\r\n\r\n").as_bytes()).unwrap();
    BufReader::new(socket)
}

/// Returns the next status; `None` if the connection ends without one.
fn status(socket: &mut BufReader<TcpStream>) -> Option<u16> {
    let mut line = String::new();
    socket.read_line(&mut line).unwrap();
    Some(line.split(' ').nth(1)?.parse().unwrap())
}

/// Returns status and body of the answer.
fn exchange(address: &str, lines: &str, body: impl AsRef<[u8]>) -> (u16, String) {
    let mut socket = open(address, &format!("{lines}\r\ncontent-length: {}", body.as_ref().len()));
    socket.get_mut().write_all(body.as_ref()).unwrap();
    let (status, rest) = (status(&mut socket).unwrap(), std::io::read_to_string(socket).unwrap());
    (status, rest.split_once("\r\n\r\n").unwrap().1.to_owned())
}

/// Returns the lines of a request such as `GET /a`, with further headers.
fn head(request: &str, headers: &[&str]) -> String {
    [&[&*format!("{request} HTTP/1.1"), "host: localhost"], headers].concat().join("\r\n")
}

fn batch(node: &Node, batch: &Value) -> (u16, Value) {
    let (status, body) = exchange(&node.listen, BATCH, batch.to_string());
    (status, body.parse().unwrap())
}

/// Catches: an error that repeats its input, which takes 6 times the memory of the request, without a permit.
#[tokio::test(flavor = "multi_thread")]
async fn errors_stay_short_whatever_the_input() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let refused = |status: u16, lines: &str, body: &str| {
        let (found, text) = exchange(&node.listen, lines, body);
        assert!(
            found == status && text.len() < 2_000,
            "{lines:.40} {body:.40}: {found}, {} bytes",
            text.len()
        );
    };
    // The parser itself must not escape the whole text.
    let before = files::peak_memory(node.process.id());
    refused(400, BATCH, &format!("{{\"ops\": [\"{}\"]}}", "\x7f".repeat(15 * MIB)));
    let more_mib = (files::peak_memory(node.process.id()) - before) >> 20;
    assert!(more_mib < 85, "{more_mib} MiB");

    let long = "\x7f".repeat(60_000);
    for (status, text) in [
        (400, r#""LONG""#),
        (400, r#"{"LONG": 1}"#),
        (400, r#"{"ops": "LONG"}"#),
        (400, r#"{"ops": [{"LONG": 1}]}"#),
        (400, r#"{"ops": [{"add": "a", "by": "LONG"}]}"#),
        (400, r#"{"ops": [{"put": "a", "value": "", "ttl": "LONG"}]}"#),
        (400, r#"{"ops": [{"put": "\u0000kv/user/LONG", "value": ""}]}"#),
        (400, r#"{"ops": [], "checks": [{"key": "a", "revision": "LONG"}]}"#),
        (412, r#"{"ops": [], "checks": [{"key": "LONG", "revision": "1"}]}"#),
    ] {
        refused(status, BATCH, &text.replace("LONG", &long));
    }
    let long = "x".repeat(60_000);
    for (status, lines) in [
        (400, head("PUT /a?ttl=LONG", &[])),
        (400, head("GET /a?LONG", &[])),
        (400, head("GET /?watch&after=LONG", &[])),
        (400, head("GET /?watch", &["last-event-id: LONG"])),
        (412, head("DELETE /LONG", &["if-match: \"1\""])),
        (421, "GET /a HTTP/1.1\r\nhost: LONG".into()),
    ] {
        refused(status, &lines.replace("LONG", &long), "");
    }
    let error = node.client().get(format!("\0kv/user/{long}")).await.unwrap_err();
    assert!(error.to_string().len() < 2_000);
}

/// Catches: a body that takes memory before its token is checked. A node that wants the body answers with 100 first.
#[test]
fn token_is_checked_before_a_body_is_read() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let token = node.kvadmin(["user", "add", "ann", "--role=write"]).expect_code(0);
    node.terminate().expect_code(0);
    let node = Launch::new(dir.path()).setting("require_tokens", true).start();
    let [known, unknown] = [token.trim().into(), format!("kvnode_{}", "0".repeat(64))]
        .map(|token: String| format!("authorization: Bearer {token}"));
    for (token, expected) in [("x: y", 401), (&unknown, 401), (&known, 100)] {
        let lines = format!("{BATCH}\r\n{token}\r\nexpect: 100-continue\r\ncontent-length: {MIB}");
        assert_eq!(status(&mut open(&node.listen, &lines)), Some(expected), "{token}");
    }
    // A node that reads these bodies finds that they end early.
    for length in [&*format!("content-length: {MIB}"), "transfer-encoding: chunked"] {
        let mut socket = open(&node.listen, &head("PUT /a", &[&unknown, length]));
        socket.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(status(&mut socket), Some(401), "{length}");
    }
}

/// Catches: an error that leaves the caller to search thousands of operations; 414 for a key that is not in the URI.
#[test]
fn error_of_a_batch_names_its_operation() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.key_bytes_max", 16).start();
    let assert_named = |text: Value, status: u16, place: &str| {
        let (found, answer) = batch(&node, &text);
        assert!(
            found == status && answer["error"].as_str().unwrap().contains(place),
            "{text}: {found} {answer}"
        );
    };
    for (status, op) in [
        (400, json!({"put": "a"})),
        (400, json!({"putt": "a"})),
        (400, json!({"put": 7, "value": ""})),
        (400, json!({"delete": ""})),
        (400, json!({"put": "\0kv/a", "value": ""})),
        (400, json!({"put": "a", "value": "", "ttl": "1ms"})),
        (413, json!({"put": "k".repeat(17), "value": ""})),
    ] {
        assert_named(json!({"ops": [{"delete": "a"}, op, {"delete": "b"}]}), status, "ops[1]: ");
    }
    for (status, key, revision) in [(400, "a", "x"), (400, "", "1"), (412, "a", "1")] {
        let checks = json!([{"key": "a", "revision": null}, {"key": key, "revision": revision}]);
        assert_named(json!({"checks": checks, "ops": [{"delete": "a"}]}), status, "checks[1]: ");
    }
    let encoded = |coding: &str, body: &[u8]| {
        exchange(&node.listen, &format!("{BATCH}\r\ncontent-encoding: {coding}"), body).0
    };
    assert_eq!(
        [encoded("br", b"\x0b\x01"), encoded("gzip", b"\x1f\x8b"), encoded("utf-8", br#"{"ops": []}"#)],
        [415, 400, 200]
    );
}

/// Catches: a request with an ambiguous host, or a range of another version, that is answered.
#[test]
fn hosts_ranges_and_weak_tags_follow_the_standard() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let send = |lines: &str, body: &str| exchange(&node.listen, lines, body);
    assert_eq!([send(&head("PUT /a", &[]), "0123").0, send(&head("PUT /empty", &[]), "").0], [200, 200]);
    let hosts =
        ["GET /a HTTP/1.1".into(), head("GET /a", &["host: other.example"]), "GET /a HTTP/1.0".into()];
    assert_eq!(hosts.map(|lines| send(&lines, "").0), [400, 400, 200]);
    assert_eq!(send(&head("GET /a", &["range: bytes=2-", "if-range: *"]), ""), (200, "0123".into()));
    let ranges = ["range: bytes=-5", "range: bytes=-0", "range: bytes=0-"];
    assert_eq!(ranges.map(|range| send(&head("GET /empty", &[range]), "").0), [200, 416, 416]);
    let (status, text) = send(&head("PUT /a", &["if-match: W/\"1\""]), "");
    assert!(status == 400 && text.contains("W/"), "{text}");
}

/// Catches: a write that loses a time to live which it must keep, or a touch that loses the value.
#[tokio::test(flavor = "multi_thread")]
async fn time_to_live_can_be_kept_changed_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let client = node.client();
    let put = |path: &str, headers: &[&str], body: &str| {
        exchange(&node.listen, &head(&format!("PUT {path}"), headers), body).0
    };
    let state = async || client.get_range("a", 0, 1).await.unwrap().unwrap();
    assert_eq!(
        [put("/a?touch&ttl=1h", &[], ""), put("/a", &[], "v"), put("/a?touch&ttl=1h", &[], "")],
        [404, 200, 200]
    );
    let expiry = state().await.expires_at;
    assert!(expiry.is_some() && state().await.bytes == "v");

    let checks = json!([{"key": "a", "revision": state().await.revision.to_string()}]);
    let ops = json!([{"put": "a", "value": "w", "ttl": "keep"}]);
    assert_eq!(
        [json!({"ops": ops}), json!({"checks": checks, "ops": ops})].map(|text| batch(&node, &text).0),
        [400, 200]
    );
    for bytes in [1, 5 * MIB] {
        let unchanged = format!("if-match: \"{}\"", state().await.revision);
        assert_eq!(put("/a?ttl=keep", &[&unchanged], &"x".repeat(bytes)), 200);
        // The clock of the node, by which the expiry is shown, may have moved against log time.
        assert!(state().await.expires_at.unwrap().abs_diff(expiry.unwrap()) < 60);
    }
    assert_eq!(put("/a?ttl=keep", &[], "y"), 400);
    assert_eq!(
        [put("/a?touch&ttl=1h", &[], "y"), put("/a?touch&ttl=1h", &["if-match: \"1\""], "")],
        [400, 400]
    );
    assert_eq!(put("/a?touch&ttl=never", &[], ""), 200);
    assert_eq!((state().await.expires_at, state().await.value_bytes), (None, 5 * MIB as u64));
}

/// Catches: two clients that both create a counter; an addition that prolongs its counter; sums in a wrong order.
#[tokio::test(flavor = "multi_thread")]
async fn addition_gives_a_time_to_live_only_to_a_new_counter() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let client = node.client();
    let expiry = async |key: &str| client.get(key).await.unwrap().unwrap().expires_at;
    let add = json!({"ops": [{"add": "hits", "by": 1, "ttl": "1h"}]}).to_string();
    let address = &node.listen;
    let mut sums: Vec<u32> = std::thread::scope(|scope| {
        let adding: Vec<_> = (0..16).map(|_| scope.spawn(|| exchange(address, BATCH, &add).1)).collect();
        let answers = adding.into_iter().map(|thread| thread.join().unwrap().parse::<Value>().unwrap());
        answers.map(|answer| answer["sums"][0].as_str().unwrap().parse().unwrap()).collect()
    });
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=16));
    let first = expiry("hits").await.unwrap();

    let ops = json!([
        {"add": "plain", "by": "9007199254740993"},
        {"add": "new", "by": -5, "ttl": "1h"},
        {"add": "hits", "by": "4", "ttl": "7d"},
        {"add": "new", "by": 1},
    ]);
    assert_eq!(batch(&node, &json!({"ops": ops})).1["sums"], json!(["9007199254740993", "-5", "20", "-4"]));
    assert!(expiry("hits").await.unwrap().abs_diff(first) < 60);
    assert_eq!((expiry("plain").await, expiry("new").await.is_some()), (None, true));
    assert_eq!(batch(&node, &json!({"checks": [{"key": "hits", "revision": null}], "ops": ops})).0, 412);
}

/// Catches: status 503 without a leader, after which a browser never asks again; a watch that then misses a change.
#[tokio::test(flavor = "multi_thread")]
async fn watch_of_a_browser_outlasts_the_loss_of_the_majority() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let address = cluster.addresses[&1].clone();
    let watch = |headers: &[&str]| open(&address, &head("GET /chat/?watch", headers));
    let field = |socket: BufReader<TcpStream>, name: &str| {
        socket.lines().find_map(|line| Some(line.unwrap().strip_prefix(name)?.to_owned()))
    };
    let (accept, resume) = ("accept: text/event-stream", |id: &str| format!("last-event-id: {id}"));
    let first = resume(&std::iter::repeat_with(|| field(watch(&[]), "id: ")).flatten().next().unwrap());
    cluster.kill(2);
    cluster.kill(3);
    let [mut resumed, mut new, mut other] = [watch(&[accept, &first]), watch(&[accept]), watch(&[&first])];
    assert_eq!([&mut resumed, &mut new, &mut other].map(status), [200, 200, 503].map(Some));
    let positions = [resumed, new].map(|socket| resume(&field(socket, "id: ").unwrap()));
    assert_eq!(positions[0], first);

    cluster.launch(2);
    cluster.client().with_deadline(Duration::from_secs(60)).put("chat/1", "hello").await.unwrap();
    for position in positions {
        let data = (0..5).find_map(|_| field(watch(&[accept, &position]), "data: "));
        assert!(data.unwrap().contains("chat/1"));
    }
}

/// Catches: status 503 from a node that has too many connections, or stops, after which a browser never asks again.
#[test]
fn full_node_closes_the_watch_of_a_browser_without_a_status() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.connections_max", 1).start();
    let upload = head("PUT /a", &["expect: 100-continue", "content-length: 1"]);
    let mut uploads = std::iter::repeat_with(|| open(&node.listen, &upload));
    let _busy = uploads.find_map(|mut socket| (status(&mut socket) == Some(100)).then_some(socket));
    let watch = |accept| status(&mut open(&node.listen, &head("GET /?watch", &[accept])));
    assert_eq!(["accept: */*", "Accept: text/event-stream"].map(watch), [Some(503), None]);
}
