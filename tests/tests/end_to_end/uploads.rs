//! Bodies of HTTP requests that are slow, refused, abandoned or encoded.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use futures::stream;
use kv_client::{Bytes, Client, Scan, UnfinishedUpload};
use kv_tests::{Cluster, Distance, Launch, Node, Proxy, next_node, programs, wait};
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};

const MIB: usize = 1 << 20;
const WAIT_MAX: Duration = Duration::from_secs(90);
/// "hello" in gzip.
const HELLO_GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\x48\xcd\xc9\xc9\x07\0\x86\xa6\x10\x36\x05\0\0\0";

fn content(seed: u64, bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut content);
    content
}

/// HTTP connection.
struct Caller(BufReader<TcpStream>);

impl Caller {
    fn new(address: &str) -> Self {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
        socket.set_write_timeout(Some(WAIT_MAX)).unwrap();
        Self(BufReader::new(socket))
    }

    fn send(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.get_mut().write_all(bytes).unwrap();
        self
    }

    /// Sends the head of a request. `headers`: lines, each with its end.
    fn head(&mut self, request: &str, headers: &str) -> &mut Self {
        self.send(format!("{request} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n").as_bytes())
    }

    fn begin_put(&mut self, key: &str, headers: &str, length: usize) -> &mut Self {
        self.head(&format!("PUT /{key}"), &format!("{headers}Content-Length: {length}\r\n"))
    }

    fn put(&mut self, key: &str, headers: &str, body: &[u8]) -> u16 {
        self.begin_put(key, headers, body.len()).send(body).status()
    }

    fn put_chunked(&mut self, key: &str, codings: &str, body: &[u8]) -> u16 {
        self.head(&format!("PUT /{key}"), &format!("Transfer-Encoding: {codings}\r\n"));
        self.send(format!("{:x}\r\n", body.len()).as_bytes()).send(body).send(b"\r\n0\r\n\r\n").status()
    }

    /// Reads an answer, and returns its status.
    fn status(&mut self) -> u16 {
        let head: Vec<_> =
            self.0.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        self.0.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
        head[0][9..12].parse().unwrap()
    }
}

async fn value(client: &Client, key: &str) -> Option<Vec<u8>> {
    client.get(key.to_owned()).await.unwrap().map(|value| value.bytes.to_vec())
}

async fn wait_for_uploads(client: &Client, holds: impl Fn(&[UnfinishedUpload]) -> bool) {
    wait()
        .within(WAIT_MAX)
        .until(async || client.uploads(Scan::all()).await.unwrap(), |uploads| holds(uploads))
        .await;
}

/// Catches: slow uploads that keep the memory from others, or are cut for it; bytes that are lost where a part ends early.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_neither_hold_up_others_nor_are_cut() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.in_flight_bytes_max", "8MiB").start();
    let client = node.client().with_deadline(WAIT_MAX);
    let mut slow: Vec<_> =
        (0..10).map(|seed| (Caller::new(&node.listen), content(seed, 2 * MIB + 7))).collect();
    let pause_at = |number: usize| 300_001 + number * 100_000;
    for (number, (caller, content)) in slow.iter_mut().enumerate() {
        caller.begin_put(&number.to_string(), "", content.len()).send(&content[..pause_at(number)]);
    }
    let long = content(99, 9 * MIB);
    assert_eq!(Caller::new(&node.listen).put("short", "", &long[..100_000]), 200);
    assert_eq!(Caller::new(&node.listen).put_chunked("long", "chunked", &long), 200);
    wait_for_uploads(&client, |uploads| uploads.iter().any(|upload| upload.parts > 0)).await;
    for (number, (caller, content)) in slow.iter_mut().enumerate() {
        assert_eq!(caller.send(&content[pause_at(number)..]).status(), 200);
        assert!(value(&client, &number.to_string()).await.as_ref() == Some(content), "{number}");
    }
    assert!(value(&client, "long").await == Some(long));
    assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
}

/// Catches: parts of a refused upload that fill the quota; a refusal that comes only after the body, or closes the
/// connection before the client reads it. Also the refusal of a value that fits after compression.
#[tokio::test(flavor = "multi_thread")]
async fn refused_upload_leaves_nothing_and_its_status_can_be_read() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("quota")).setting("limits.upload_bytes_max", "6MiB").start();
    let (client, long) = (node.client().with_deadline(WAIT_MAX), content(1, 20 * MIB));
    let mut caller = Caller::new(&node.listen);
    assert_eq!(caller.put_chunked("a", "chunked", &long), 507);
    assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    client.put_stream("a", stream::iter([Ok::<_, &str>(Bytes::from(long.clone()))])).await.unwrap_err();
    assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    assert_eq!(caller.put("a", "", &long), 507);
    assert_eq!(caller.put("compressible", "", &vec![0; 20 * MIB]), 200);
    let asks = "Expect: 100-continue\r\n";
    assert_eq!(Caller::new(&node.listen).begin_put("a", asks, 1 << 40).status(), 413);
    assert_eq!(caller.put("a", "", &long[..5 * MIB]), 200);
    // The answer does not wait for the rest of the body, and the connection outlasts it.
    assert_eq!(caller.begin_put("a", "If-None-Match: *\r\n", 5 * MIB).send(&long[..4 * MIB]).status(), 412);
    assert_eq!(caller.send(&long[..MIB]).put("b", "", b"next"), 200);

    let node = Launch::new(&dir.path().join("disk")).setting("engine.compression", false).start();
    assert_eq!(Caller::new(&node.listen).begin_put("a", asks, 8_700_000_000_000).status(), 507);
}

/// Catches: the AWS CLI waits for a minute at the upload that follows an empty file.
#[test]
fn connection_ends_if_its_client_got_no_permission_to_send() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).start();
    for (condition, length, status) in [("", 0, "200"), ("If-None-Match: *\r\n", 1, "412")] {
        let mut caller = Caller::new(&node.listen);
        caller.begin_put("a", &format!("{condition}Expect: 100-continue\r\n"), length);
        let mut answer = String::new();
        caller.0.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
        assert!(answer.contains("\r\nconnection: close\r\n"), "{answer}");
    }
}

/// Catches: parts that stay for days, because the node that received their body has died; a lease that ends the upload of
/// a slow client, or one that a Rust client may continue.
#[tokio::test(flavor = "multi_thread")]
async fn upload_through_a_killed_node_ends_and_a_slow_one_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode);
    let mut cluster = cluster.setting("limits.value_bytes_max", "4KiB").start();
    let (client, leader, content) =
        (cluster.client().with_deadline(WAIT_MAX), cluster.leader().await, content(1, 20_000));
    drop(client.upload("kept", stream::iter([Ok::<_, &str>(Bytes::from(content.clone()))])).await.unwrap());
    let [_lost, mut slow] = [("lost", leader), ("slow", next_node(leader))].map(|(key, node)| {
        let mut caller = Caller::new(&cluster.addresses[&node]);
        caller.begin_put(key, "", content.len()).send(&content[..10_000]);
        caller
    });
    wait_for_uploads(&client, |uploads| uploads.iter().filter(|upload| upload.bytes >= 8_192).count() == 3)
        .await;
    cluster.kill(leader);
    wait_for_uploads(&client, |uploads| uploads.iter().all(|upload| upload.name.key != "lost")).await;
    assert_eq!(slow.send(&content[10_000..]).status(), 200);
    assert!(value(&client, "slow").await == Some(content));
    let uploads = client.uploads(Scan::all()).await.unwrap();
    assert_eq!(uploads.iter().map(|upload| &upload.name.key).collect::<Vec<_>>(), ["kept"]);
}

/// Catches: parts that share a slow link, and all miss their deadline, so that an upload never makes progress.
#[tokio::test(flavor = "multi_thread")]
async fn parts_outlast_their_deadline_while_bytes_move() {
    let dir = tempfile::tempdir().unwrap();
    let (node, proxy) = (Node::start(dir.path()), Proxy::default());
    let link = proxy.link(&node.listen);
    // Three parts at a time need 15 s. The buffers of the sockets hide the last 5 s of them.
    link.set_distance(Distance { delay: Duration::ZERO, bytes_per_second: 840_000 });
    let client =
        Client::builder().endpoints([&link.address]).deadline(Duration::from_secs(12)).build().unwrap();
    let long = content(1, 12 * MIB);
    client.put_stream("a", stream::iter([Ok::<_, &str>(Bytes::from(long.clone()))])).await.unwrap();
    assert!(value(&node.client().with_deadline(WAIT_MAX), "a").await == Some(long));
}

/// Catches: status 500, which blames the node, for an upload that an operator has ended.
#[tokio::test(flavor = "multi_thread")]
async fn upload_that_an_operator_ends_is_a_conflict() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.value_bytes_max", "4KiB").start();
    let (client, mut caller) = (node.client().with_deadline(WAIT_MAX), Caller::new(&node.listen));
    caller.begin_put("a", "", 20_000).send(&[7; 10_000]);
    wait_for_uploads(&client, |uploads| uploads.iter().any(|upload| upload.parts > 0)).await;
    client.end_upload(client.uploads(Scan::all()).await.unwrap().remove(0).name).await.unwrap();
    assert_eq!(caller.send(&[7; 10_000]).status(), 409);
    assert_eq!(value(&client, "a").await, None);
}

/// Catches: a body that is stored although a header gives it another meaning, or says that it is damaged.
#[tokio::test(flavor = "multi_thread")]
async fn headers_of_a_body_are_honoured_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(dir.path()).setting("limits.value_bytes_max", "4KiB").start();
    let (client, mut caller) = (node.client().with_deadline(WAIT_MAX), Caller::new(&node.listen));
    for header in [
        "Content-MD5: XUFAKrxLKna5cZ2REBfFkg==",
        "Content-Digest: unknown=:AA==:, sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:",
        "Repr-Digest: sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:",
        "Digest: SHA=qvTGHdzF6KLavt4PO0gs2a6pQ00=",
        "x-amz-checksum-crc32: NhCmhg==",
        "x-amz-checksum-crc32c: mnG7TA==",
        "x-amz-content-sha256: 2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824",
    ] {
        let bodies: [&[u8]; 4] = [b"hello", b"", b"hullo", &[7; 8_192]];
        assert_eq!(
            bodies.map(|body| caller.put("a", &format!("{header}\r\n"), body)),
            [200, 400, 400, 400],
            "{header}"
        );
    }
    for (status, header, body) in [
        (400, "Content-Digest: unknown=:AA==:", &b"other"[..]),
        (400, "Content-Encoding: gzip", b"this text is not in gzip"),
        (400, "Content-Encoding: gzip", b""),
        (400, "Content-Encoding: gzip", &HELLO_GZIP[..HELLO_GZIP.len() - 1]),
        (415, "Content-Encoding: br", b"other"),
        (415, "Content-Encoding: gzip, gzip", HELLO_GZIP),
        (501, "x-amz-copy-source: /b", b""),
        (501, "x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER", b"other"),
    ] {
        assert_eq!(caller.put("a", &format!("{header}\r\n"), body), status, "{header}");
    }
    assert_eq!(caller.put_chunked("a", "deflate, chunked", b"other"), 501);
    let batch =
        "Content-Type: application/json\r\nContent-MD5: XUFAKrxLKna5cZ2REBfFkg==\r\nContent-Length: 24\r\n";
    assert_eq!(caller.head("POST /?batch", batch).send(br#"{"ops":[{"delete":"a"}]}"#).status(), 400);
    assert_eq!(value(&client, "a").await.unwrap(), b"hello");

    assert_eq!(caller.put_chunked("transfer", "gzip, chunked", HELLO_GZIP), 200);
    assert_eq!(value(&client, "transfer").await.unwrap(), b"hello");
    assert_eq!(caller.put("content", "Content-Encoding: gzip\r\n", &HELLO_GZIP.repeat(2_000)), 200);
    assert!(value(&client, "content").await.unwrap() == b"hello".repeat(2_000));
    assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
}
