//! HTTP on the client port, with curl, Python and plain sockets.
//!
//! `KV_LONG_MB` sets the length of the long value.

use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures::{TryStreamExt as _, stream};
use kv_client::object::{Header, Plan, part_key};
use kv_client::recipes::PrefixCache;
use kv_client::{Batch, Bytes, Client, Error, Expect, Scan, Ttl};
use kv_tests::{
    Cluster, IDS, Launch, Node, Process, ProcessResult, files, kvadmin, next_node, number_from_env, programs,
    wait,
};
use serde_json::{Value, json};

use crate::cold;
use crate::tls::Certificates;
use kv_tests::noise;

const MIB: usize = 1 << 20;

/// Does with Python what [`Site::use_values`] does with curl. Arguments: URL, token, CA file, and files to store.
const PYTHON: &str = r#"
import hashlib, json, os, ssl, sys, urllib.error, urllib.request
url, token, ca, *paths = sys.argv[1:]
def call(method, path, data=None, **headers):
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    headers.update({"Authorization": "Bearer " + token} if token else {})
    request = urllib.request.Request(url + path, data, headers, method=method)
    try:
        return urllib.request.urlopen(request, context=ssl.create_default_context(cafile=ca or None))
    except urllib.error.HTTPError as error:
        return error
events = call("GET", "/py/?watch")
for number, path in enumerate(paths):
    key, size = f"/py/{number}", os.path.getsize(path)
    tag = call("PUT", key, open(path, "rb"), Content_Length=size, If_None_Match="*").headers["ETag"]
    assert hashlib.file_digest(call("GET", key), "md5").digest() == hashlib.file_digest(open(path, "rb"), "md5").digest()
    assert call("GET", key, Range="bytes=-5").status == (206 if size else 200)
    assert call("PUT", key, bytes(9_000_000), If_None_Match="*").status == 412
    assert [(item["key"], item["value_bytes"]) for item in json.load(call("GET", "/py/?list"))["items"]] == [(key[1:], size)]
    assert call("DELETE", key, If_Match=tag).status == 200
    data = (json.loads(line[6:]) for line in events if line.startswith(b"data: "))
    assert [next(data).get("value_bytes") for _ in "ab"] == [size, None]
"#;

/// A node as an HTTP client sees it.
#[derive(Clone, Default)]
struct Site {
    url: String,
    token: String,
    ca: String,
}

/// Status, headers and body of an answer.
struct Answer(u16, Value, Vec<u8>);

impl Answer {
    fn json(&self) -> Value {
        serde_json::from_slice(&self.2).unwrap()
    }

    fn header(&self, name: &str) -> &str {
        self.1[name][0].as_str().unwrap()
    }
}

impl Site {
    fn of(address: &str) -> Self {
        Self { url: format!("http://{address}"), ..Self::default() }
    }

    fn command(&self, path: &str, args: &[&str]) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--no-buffer", "--noproxy", "*", "--max-time", "600"])
            .args(args)
            .arg(format!("{}{path}", self.url));
        curl.args((!self.token.is_empty()).then_some(["--oauth2-bearer", &self.token]).into_iter().flatten());
        curl.args((!self.ca.is_empty()).then_some(["--cacert", &self.ca]).into_iter().flatten());
        curl
    }

    fn curl(&self, path: &str, args: &[&str]) -> Answer {
        let output = self
            .command(path, args)
            .args(["--write-out", "%{stderr}%{http_code}%{header_json}"])
            .output()
            .unwrap();
        let (status, headers) = str::from_utf8(&output.stderr).unwrap().split_at(3);
        Answer(status.parse().unwrap(), serde_json::from_str(headers).unwrap(), output.stdout)
    }

    fn put(&self, path: &str, value: &str, args: &[&str]) -> Answer {
        self.curl(path, &[&["-XPUT", "--data-raw", value], args].concat())
    }

    fn batch(&self, batch: &Value) -> Answer {
        self.curl("/?batch", &["--json", &batch.to_string()])
    }

    /// Stores, reads, lists and deletes each file, and follows the events.
    fn use_values(&self, paths: &[String]) {
        let events = Process::spawn(&mut self.command("/v/?watch", &[]));
        assert!(events.line().unwrap().starts_with("id: "));
        for path in paths {
            let (length, copy) = (Path::new(path).metadata().unwrap().len(), format!("{path}.copy"));
            let stored = self.curl("/v/a", &["-T", path, "-HIf-None-Match: *"]);
            assert_eq!(stored.0, 200, "{}", stored.json());
            let tag = stored.header("etag");
            assert_eq!(self.curl("/v/a", &["-o", &copy]).header("etag"), tag);
            assert!(Command::new("cmp").args([path, &copy]).status().unwrap().success());
            files::remove(Path::new(&copy));
            for first in [0, length / 2, length.saturating_sub(1)].into_iter().filter(|_| length > 0) {
                let part = self.curl("/v/a", &["--range", &format!("{first}-{}", first + 4_999_999)]);
                let mut expected = Command::new("dd");
                expected.args([
                    "iflag=skip_bytes,count_bytes",
                    "bs=1M",
                    "count=5000000",
                    &format!("skip={first}"),
                    &format!("if={path}"),
                ]);
                assert!(part.0 == 206 && part.2 == expected.output().unwrap().stdout);
            }
            assert_eq!(self.curl("/v/a", &["--head"]).header("content-length"), length.to_string());
            assert_eq!(self.curl("/v/a", &[&format!("-HIf-None-Match: {tag}")]).0, 304);
            assert_eq!(self.curl("/v/a", &["-T", path, "-HIf-Match: \"1\""]).header("etag"), tag);
            let item = json!({"key": "v/a", "revision": stored.json()["revision"], "value_bytes": length, "expires_at": null});
            assert_eq!(self.curl("/v/?list", &[]).json(), json!({"items": [item], "next": null}));
            let deleted = self.curl("/v/a", &["-XDELETE", &format!("-HIf-Match: {tag}")]).json();
            assert_eq!(self.curl("/v/a", &[]).0, 404);
            let data = std::iter::from_fn(|| events.line())
                .filter_map(|line| line.strip_prefix("data: ")?.parse::<Value>().ok());
            assert_eq!(
                data.take(2).collect::<Vec<_>>(),
                [item, json!({"key": "v/a", "revision": deleted["revision"]})]
            );
        }
        let python = Command::new("python3")
            .args(["-c", PYTHON, &self.url, &self.token, &self.ca])
            .args(paths)
            .env("no_proxy", "*")
            .output();
        ProcessResult::from(python.unwrap()).expect_code(0);
    }
}

/// Writes an empty file, one of 1 MiB, and a long one.
fn random_files(dir: &Path) -> Vec<String> {
    let write = |bytes: u64| {
        let path = dir.join(format!("{bytes}.bin")).to_str().unwrap().to_owned();
        assert!(
            Command::new("sh")
                .args(["-c", &format!("head -c {bytes} /dev/urandom > {path}")])
                .status()
                .unwrap()
                .success()
        );
        path
    };
    [0, MIB as u64, number_from_env("KV_LONG_MB", 9) * 1_000_000].map(write).into()
}

/// Catches: a follower that cannot pass writes on; a node that lends its certificate to a caller without a token.
#[tokio::test(flavor = "multi_thread")]
async fn leader_and_follower_serve_values_with_tls_and_tokens() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, paths) =
        (Cluster::new(dir.path(), &programs().kvnode).start(), random_files(dir.path()));
    let leader = cluster.leader().await;
    Site::of(&cluster.addresses[&leader]).use_values(&paths);
    let add = |args: &[&str]| {
        kvadmin(&cluster.addresses[&leader], [&["user", "add"], args].concat())
            .expect_code(0)
            .trim()
            .to_owned()
    };
    let (writer, reader) = (add(&["writer", "--role=write"]), add(&["reader", "--role=read", "--prefix=v/"]));
    cluster.terminate();

    let nodes: Vec<_> = cluster
        .addresses
        .iter()
        .map(|(id, address)| format!("{id}={}", address.split_once(':').unwrap().0))
        .collect();
    let certificates = Certificates::create(dir.path().join("certs"), &nodes);
    let (ca, follower) = (certificates.path("ca.crt"), next_node(leader));
    let launch = |id| {
        certificates
            .configure(cluster.prepare(id), &format!("node{id}"))
            .setting("require_tokens", id != follower)
    };
    let nodes: Vec<_> = IDS.map(|id| launch(id).start()).collect();
    let site = |id, token: &str| Site {
        url: format!("https://{}", cluster.addresses[&id]),
        token: token.into(),
        ca: ca.clone(),
    };
    let own = [certificates.path("node1.crt"), certificates.path("node1.key")];
    let status = |id, token| site(id, token).put("/b", "", &["--cert", &own[0], "--key", &own[1]]).0;
    let lead = |id: u64| {
        // Before the first write, the nodes still name the leader of their last run.
        wait().block_until(|| status(id, &writer), |status| *status == 200);
        let tls = ["--tls-ca", &ca, "--tls-cert", &own[0], "--tls-key", &own[1]];
        let transfer = ["cluster", "transfer-leader", &id.to_string()];
        wait().block_until(
            || kvadmin(&nodes[0].listen, tls.iter().chain(&transfer)),
            ProcessResult::is_success,
        );
    };
    lead(leader);
    // The follower itself requires no token, but the leader does.
    assert_eq!(status(follower, ""), 401);
    site(follower, &writer).use_values(&paths);
    lead(follower);
    let unknown = format!("kvnode_{}", "0".repeat(64));
    assert_eq!(status(leader, ""), 401);
    for id in [leader, follower] {
        assert_eq!(
            ["short", &unknown, &reader, &writer].map(|token| status(id, token)),
            [401, 401, 403, 200]
        );
        assert_eq!(
            ["/v/b", "/b", "/?list", "/?watch"].map(|path| site(id, &reader).curl(path, &[]).0),
            [404, 403, 403, 403]
        );
    }
    assert_eq!(Site::of(&nodes[0].listen).curl("/v/b", &[]).2, b"this port needs TLS: use https://\n");
}

#[test]
fn wrong_requests_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("data")).setting("limits.key_bytes_max", 8).start();
    let site = Site::of(&node.listen);
    for (status, path, header) in [
        (400, "/a?ttl=1ms", "X: y"),
        (400, "/a", "If-Match: *"),
        (400, "/a", "Content-Range: bytes 0-0/9"),
        (400, "/%00kv/a", "X: y"),
        (401, "/a", "Authorization: Basic YTpi"),
        (403, "/a", "Origin: http://evil.example"),
        (412, "/a", "If-Match: \"7\""),
        (414, "/123456789", "X: y"),
        (421, "/a", "Host: evil.example"),
    ] {
        let answer = site.put(path, "value", &["-H", header]);
        assert_eq!(
            (answer.0, &answer.json()["may_have_happened"]),
            (status, &json!(false)),
            "{path} {header}"
        );
    }
    assert_eq!(site.curl("/a", &["-XPUT"]).0, 411);
    assert_eq!(
        site.curl(
            "/a",
            &["-XPUT", "-HExpect: 100-continue", &format!("-HContent-Length: {}", (1_u64 << 43) + 1)]
        )
        .0,
        413
    );
    assert_eq!(["/a", "/?batch"].map(|path| site.curl(path, &["-d{}"]).0), [405, 415]);
    let file = dir.path().join("batch");
    for (bytes, status) in [(16 * MIB, 200), (16 * MIB + 1, 413)] {
        files::write(&file, &[br#"{"ops": []}"#.as_slice(), &vec![b' '; bytes - 11]].concat());
        for header in ["X: y", "Transfer-Encoding: chunked"] {
            assert_eq!(
                site.curl("/?batch", &["--json", &format!("@{}", file.display()), "-H", header]).0,
                status
            );
        }
    }
    // A body that ends early, before and after its first part.
    for sent in [10, 9 * MIB] {
        let mut socket = request(&node, &format!("PUT /a HTTP/1.1\r\ncontent-length: {}", 10 * MIB));
        socket.write_all(&vec![1; sent]).unwrap();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(std::io::read_to_string(socket).unwrap().starts_with("HTTP/1.1 400"));
    }
    assert_eq!(site.curl("/?list", &[]).json()["items"], json!([]));
    assert_eq!(node.kvadmin(["-o=json", "uploads"]).json_with_code(0), json!([]));
    node.terminate().expect_code(0);
    let node = Launch::new(&dir.path().join("data")).setting("web.enabled", false).start();
    assert_eq!(Site::of(&node.listen).curl("/?list", &[]).0, 0);
}

/// Catches: content that is taken for the header of an object, so that it cannot be stored, read, listed or exported.
#[tokio::test(flavor = "multi_thread")]
async fn values_that_look_like_a_header_are_ordinary_values() {
    use base64::Engine as _;
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let (site, client, file) = (Site::of(&node.listen), node.client(), dir.path().join("value"));
    let header = |parts: u32| {
        let plan = Plan { total_bytes: parts.into(), part_bytes: 1, parts };
        Header { upload: 7, plan, content_crc: 0 }.encode()
    };
    let texts = ["KVPARTS are forty bytes of ordinary text", "KVPARTS1 is how a header of 40 bytes is."];
    let mut expected = std::collections::BTreeMap::new();
    for (number, value) in texts.map(Vec::from).into_iter().chain([0, 1, 5].map(header)).enumerate() {
        let keys = ["batch", "http", "kvadmin", "put"].map(|way| format!("{number}{way}"));
        let ([batch, http, kvadmin, put], path) = (&keys, file.to_str().unwrap());
        files::write(&file, &value);
        let base64 = base64::prelude::BASE64_STANDARD.encode(&value);
        assert_eq!(site.batch(&json!({"ops": [{"put": batch, "value_base64": base64}]})).0, 200);
        assert_eq!(site.curl(&format!("/{http}?ttl=1h"), &["-T", path, "-HIf-None-Match: *"]).0, 200);
        node.kvadmin(["put", kvadmin, "--file", path, "--ttl=1h"]).expect_code(0);
        client.put(put, &value).await.unwrap();
        client.touch(put, Duration::from_secs(3_600)).await.unwrap();
        assert_eq!(site.curl(&format!("/{batch}"), &[]).2, value);
        assert_eq!(site.curl(&format!("/{http}"), &["--range", "3-9"]).2, value[3..=9]);
        expected.extend(keys.map(|key| (key, value.clone())));
    }
    // The client would combine these puts, and one would have the position of a real header.
    let together: Vec<_> = (0..20).map(|number| (format!("together{number}"), header(2))).collect();
    futures::future::try_join_all(together.iter().map(|(key, value)| client.put(key, value))).await.unwrap();
    expected.extend(together);
    let scanned = client.transaction(async |t| t.scan(Scan::all()).await).await.unwrap();
    assert_eq!(client.list(Scan::all()).try_collect::<Vec<_>>().await.unwrap(), scanned);
    assert!(scanned.iter().map(|item| item.value.as_deref().unwrap()).eq(expected.values()));
    assert_eq!(site.curl("/?list", &[]).json()["items"].as_array().unwrap().len(), expected.len());
    let out = dir.path().join("out");
    node.kvadmin(["export", out.to_str().unwrap()]).expect_code(0);
    assert!(expected.iter().all(|(key, value)| files::read(&out.join(key)) == *value));
}

/// Stores two parts of one byte, as earlier versions do.
pub(crate) async fn put_object(client: &Client, key: &'static str) {
    let mut batch = Batch::new();
    for number in 0..2 {
        let part = Bytes::from(part_key(key.as_bytes(), 7, number));
        let revision = client.put(&part, "x").await.unwrap();
        batch = batch.check(part, Expect::Revision(revision));
    }
    let plan = Plan { total_bytes: 2, part_bytes: 1, parts: 2 };
    let header = Header { upload: 7, plan, content_crc: crc32fast::hash(b"xx") };
    client.commit(batch.put(key, header.encode())).await.unwrap();
}

/// Catches: a key that is hidden, deleted with another key, or not restored, because it looks like that of a part; the
/// header of an object that is returned as its content after all parts are lost.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_own_parts_of_an_object_are_hidden_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let (site, client) = (Site::of(&node.listen), node.client());
    put_object(&client, "k/object").await;
    put_object(&client, "k/replaced").await;
    client.put("k/plain", "x").await.unwrap();
    let alike =
        ["", "k/absent", "k/object", "k/plain", "k/replaced"].map(|key| part_key(key.as_bytes(), 8, 0));
    for key in &alike {
        client.put(key, "mine").await.unwrap();
    }
    let listed = |query: &str| {
        let items = site.curl(query, &[]).json()["items"].take();
        items.as_array().unwrap().iter().map(|item| item["value_bytes"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(listed("/?list"), [4, 4, 2, 4, 1, 4, 2, 4]);
    assert_eq!(listed("/?list&reverse"), [4, 2, 4, 1, 4, 2, 4, 4]);
    assert_eq!(listed("/?list&reverse&limit=1&after=k/object%00"), [2]);
    assert_eq!(client.transaction(async |t| t.scan(Scan::prefix("k/plain")).await).await.unwrap().len(), 2);
    assert_eq!(PrefixCache::open(&client, "k/").await.unwrap().get(&alike[1]).await, Ok(Some("mine".into())));
    let backups = dir.path().join("backups").to_str().unwrap().to_owned();
    node.kvadmin(["backup", "create", &backups, "--init"]).expect_code(0);

    for path in ["/k/absent", "/k/object", "/k/plain"] {
        assert_eq!(site.curl(path, &["-XDELETE"]).0, 200);
    }
    node.kvadmin(["put", "k/replaced", "new"]).expect_code(0);
    let stored: Vec<_> = client.scan(Scan::all()).map_ok(|item| item.key).try_collect().await.unwrap();
    assert_eq!(stored, [&alike[..4], &[b"k/replaced".to_vec()], &alike[4..]].concat());
    client.delete_prefix("k/").await.unwrap();
    node.kvadmin(["restore", &backups, "--prefix=k/"]).expect_code(0);
    assert_eq!(listed("/k/?list"), [4, 2, 4, 1, 4, 2, 4]);

    put_object(&client, "lost").await;
    client.delete_prefix("lost\0").await.unwrap();
    assert!(matches!(client.get("lost").await, Err(Error::Corrupt(_))));
    assert_eq!(listed("/lost?list"), [2]);
}

/// Catches: a request that needs no byte of a cold value, and fails while the object storage is away.
#[tokio::test(flavor = "multi_thread")]
async fn requests_that_need_no_cold_byte_work_without_the_storage() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    files::make_dir(&store, 0o700);
    let launch = || {
        let launch = Launch::new(&dir.path().join("data")).setting("limits.value_bytes_max", "128KiB");
        let launch = launch.setting("cold.url", store.display());
        cold::SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value))
    };
    let long = |seed| stream::iter([Ok::<_, Error>(Bytes::from(noise(seed, 300 << 10)))]);
    let node = launch().start();
    let client = node.client();
    client.put_stream("long", long(100)).await.unwrap();
    drop(client.upload("long", long(101)).await.unwrap());
    for number in 0..24 {
        client.put(number.to_string(), noise(number, 100 << 10)).await.unwrap();
    }
    cold::wait_until_cold(&node, 2 << 20);
    node.kill();
    files::remove_dir(&store);
    let node = launch().start();
    let (site, client) = (Site::of(&node.listen), node.client());
    assert!(
        client.with_deadline(Duration::from_millis(300)).get("0").await.is_err(),
        "the value is not cold"
    );

    let head = site.curl("/0", &["--head"]);
    assert_eq!((head.0, head.header("content-length")), (200, "102400"));
    let [matches, differs] =
        ["Match", "None-Match"].map(|name| format!("-HIf-{name}: {}", head.header("etag")));
    assert_eq!(site.curl("/0", &[&differs]).0, 304);
    assert_eq!(site.curl("/0", &[&differs, "--range", "5-9"]).0, 304);
    assert_eq!(site.curl("/0", &["-HIf-Match: \"1\""]).0, 412);
    assert_eq!(site.curl("/0", &["--range", "102400-"]).0, 416);
    assert_eq!(site.curl("/?list", &[]).0, 200);
    assert_eq!(site.put("/0", "new", &["-HExpect: 100-continue", "-HIf-None-Match: *"]).0, 412);
    assert_eq!(site.put("/0", "new", &["-HExpect: 100-continue", &matches]).0, 200);
    assert_eq!(site.curl("/0", &[&differs]).2, b"new");
    assert_eq!(site.curl("/1", &["-XDELETE"]).0, 200);
    for command in
        [&["history", "2"][..], &["du"], &["scan", "--keys-only"], &["delete", "2"], &["put", "3", "new"]]
    {
        node.kvadmin(command).expect_code(0);
    }
    assert_eq!(client.exists("4").await, Ok(true));
    client.scan(Scan::all().value_bytes_max(0)).try_collect::<Vec<_>>().await.unwrap();
    assert!(matches!(client.add("4", 1).await, Err(Error::Invalid(_))));
    let keep_ttl = async |t: kv_client::Transaction| {
        t.put_with_ttl("4", "new", Ttl::Keep);
        Ok(())
    };
    client.transaction(keep_ttl).await.unwrap();
    let revision = client.touch("long", Duration::from_secs(3_600)).await.unwrap().unwrap();
    let options = kv_client::PutOptions::new().expect(kv_client::Expect::Revision(revision));
    client.put_stream_with("long", long(102), options).await.unwrap();
}

fn request(node: &Node, head: &str) -> TcpStream {
    let mut socket = TcpStream::connect(&node.listen).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(50))).unwrap();
    write!(socket, "{head}\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
    socket
}

/// Catches: stalled clients that take unlimited memory, or keep it from others.
#[test]
fn stalled_clients_hold_up_nobody() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("data")).setting("limits.in_flight_bytes_max", "32MiB").start();
    let (site, file) = (Site::of(&node.listen), dir.path().join("value"));
    let store = |byte| {
        files::write(&file, &vec![byte; 24 * MIB]);
        assert_eq!(site.curl("/a", &["-T", file.to_str().unwrap()]).0, 200);
    };
    store(1);
    let before = files::peak_memory(node.process.id());
    let readers: Vec<_> = (0..50).map(|_| request(&node, "GET /a HTTP/1.1")).collect();
    let writers: Vec<_> = (0..20)
        .map(|_| request(&node, &format!("PUT /b HTTP/1.1\r\ncontent-length: {}", 10 * MIB)))
        .collect();
    assert_eq!((site.put("/short", "x", &[]).0, site.curl("/short", &[]).0), (200, 200));
    store(3);
    assert!(site.curl("/a", &[]).2 == vec![3; 24 * MIB]);
    let more_mib = (files::peak_memory(node.process.id()) - before) >> 20;
    // About 90 MiB are usual. Without their common budget, the readers alone would take 100 MiB more.
    assert!(more_mib < 128, "{more_mib} MiB");
    drop((readers, writers));
}

/// Catches: an example of `docs/http.md` that fails, or prints something else than the page shows.
#[test]
fn examples_of_the_manual_work() {
    let page = String::from_utf8(files::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/http.md")))
        .unwrap();
    let block = |text: &str, kind: &str| {
        let (code, rest) = text.split_once(&format!("\n```{kind}\n")).unwrap().1.split_once("\n```").unwrap();
        (code.to_owned(), rest.to_owned())
    };
    let without_digits = |text: &str| text.trim().replace(|letter: char| letter.is_ascii_digit(), "");
    for (language, program) in [
        ("sh", &["bash", "-ec"][..]),
        ("python", &["python3", "-c"]),
        ("js", &["node", "--input-type=module", "-e"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (node, (code, rest)) = (Node::start(&dir.path().join("data")), block(&page, language));
        files::write(&dir.path().join("cat.jpg"), &[7; 5_000_000]);
        let mut command = Command::new(program[0]);
        command
            .args(&program[1..])
            .arg(code.replace("127.0.0.1:7400", &node.listen))
            .current_dir(dir.path())
            .env("no_proxy", "*");
        let printed = ProcessResult::from(command.output().unwrap()).expect_code(0);
        assert_eq!(without_digits(&printed), without_digits(&block(&rest, "text").0), "{language}");
    }
}
