//! Answers over HTTP, on the client port and on the monitoring port: status, headers and body.
//!
//! `http.txt` and `http_buckets.txt` have a line for each fact of an answer, so that further headers and JSON fields are
//! allowed. They leave out what differs between runs, and the texts of errors.

use std::collections::BTreeSet;
use std::time::Duration;

use kv_tests::{Launch, Node};
use reqwest::{Client, Method, Response};
use serde_json::Value;

use super::nothing_is_missing;

/// Requests to the client port, in the order in which they are sent. Parts are separated by ` | `: method and path,
/// headers, and after `=` the body. `{etag}` stands for the last `ETag` that an answer had, `{revision}` for the same
/// without quotes, `{long}` for 5 MiB, `{long_key}` for too long a key, and `{token}` for the token of a user who may
/// read the keys below `a/`. Add new requests at the end.
const REQUESTS: &[&str] = &[
    "PUT /a/1 | =0123456789",
    "PUT /a/cat.jpg?ttl=1h | If-None-Match: * | =meow",
    "PUT /?key=a%2F%FF+b | =binary key",
    "PUT /empty | Content-Length: 0",
    "PUT /long | ={long}",
    "GET /a/cat.jpg",
    "GET /a/%FF%20b",
    "GET /empty",
    "HEAD /long",
    "GET /long | Range: bytes=4194300-4194309",
    "GET /missing",
    "HEAD /missing",
    "HEAD /a/1",
    "GET /a/1",
    "GET /a/1 | If-None-Match: {etag}",
    "GET /a/1 | Range: bytes=2-4",
    "GET /a/1 | Range: bytes=7- | If-Range: {etag}",
    "GET /a/1 | Range: bytes=-2",
    "GET /a/1 | Range: bytes=7- | If-Range: \"1\"",
    "GET /a/1 | Range: bytes=10-",
    "PUT /a/1 | If-None-Match: * | =new",
    "PUT /a/1 | If-Match: {etag} | =new",
    "DELETE /a/1 | If-Match: \"1\"",
    "PUT /missing | If-Match: \"1\" | =new",
    "GET /a/?list",
    "GET /a/?list&limit=1",
    "GET /a/?list&reverse&after=a/cat.jpg",
    "GET /a/?watch&after=0",
    "DELETE /a/1 | If-Match: {etag}",
    "DELETE /missing",
    r#"POST /?batch | Content-Type: application/json | ={"checks":[{"key":"b","revision":null}],"ops":[{"put":"b","value":"text","ttl":"1h"},{"delete":"empty"},{"add":"n","by":-2}]}"#,
    r#"POST /?batch | Content-Type: application/json | ={"ops":[{"put_base64":"Yw==","value_base64":"ZA=="}]}"#,
    r#"POST /?batch | Content-Type: application/json | ={"checks":[{"key":"b","revision":"1"}],"ops":[{"delete":"b"}]}"#,
    "GET /c",
    "GET /n",
    "GET /b",
    "GET /?watch | Last-Event-ID: {revision}",
    "POST /?batch | Content-Type: application/json | ={",
    "POST /?batch | Content-Type: text/plain | ={}",
    "POST /b | =value",
    "GET /",
    "GET /b?unknown",
    "PUT /b?ttl=5 | =value",
    "PUT /{long_key} | =value",
    "GET /b | Host: unknown.example",
    "GET /b | Origin: https://other.example",
    "GET /b | Origin: https://app.example",
    "OPTIONS /b | Origin: https://app.example",
    "GET /a/cat.jpg | Authorization: Bearer {token}",
    "GET /b | Authorization: Bearer {token}",
    "GET /b | Authorization: Bearer wrong",
    "PUT /b?touch&ttl=2h",
    "PUT /b?ttl=keep | If-Match: {etag} | =new",
    r#"POST /?batch | Content-Type: application/json | ={"ops":[{"add":"hits","by":"3","ttl":"1h"}]}"#,
    "GET /hits",
    "GET /?list&delimiter=/&limit=2",
    "PUT /b | Content-MD5: 1B2M2Y8AsgTpgAmY7PhCfg== | =other",
    "PUT /b | x-amz-checksum-crc32: y/Q5Jg== | =123456789",
    "PUT /b | x-amz-checksum-crc32: y/Q5Jg== | =other",
    "GET /a/?list&delimiter=/",
];

/// Commands that prepare the bucket `shop` for [`BUCKET_REQUESTS`].
const BUCKET_COMMANDS: &[&str] = &[
    "put shop/img/cat first",
    "bucket set shop --keep-versions forever --object-lock --public img/ --allow-origin https://app.example",
    "bucket set shop --expire img/ --days 30",
];

/// Requests about a bucket with settings and versions, in the form of [`REQUESTS`]. `{token}` is that of an S3 user who may
/// write the bucket.
const BUCKET_REQUESTS: &[&str] = &[
    "PUT /shop/img/cat?type=image/png | =second",
    "PUT /shop/img/old/dog | =woof",
    "GET /shop/img/cat?stat",
    "GET /shop/missing?stat",
    "GET /shop/img/?usage",
    "GET /?buckets",
    "GET /shop/?buckets",
    "DELETE /shop/img/cat",
    "GET /shop/img/cat?history",
    "GET /shop/img/cat?history&limit=1",
    "GET /shop/img/?versions&delimiter=/",
    "GET /shop/img/cat?versionId=null",
    "HEAD /shop/img/cat?versionId=null",
    "GET /shop/img/cat?versionId=00000000ffffffff",
    "PUT /shop/img/cat?restore&versionId=null | Content-Length: 0",
    "PUT /shop/img/cat?restore&versionId=null | Content-Length: 0 | If-None-Match: *",
    "GET /shop/img/cat",
    "GET /?user",
    "GET /?user | Authorization: Bearer {token}",
    "GET /shop/img/cat?share&ttl=1h | Authorization: Bearer {token}",
];

/// Requests to the monitoring port.
const MONITORING: &[&str] = &["GET /livez", "GET /readyz", "GET /metrics", "GET /", "GET /status.json"];

/// Headers and JSON fields whose values differ between runs or versions.
const CHANGING: [&str; 10] = [
    "fingerprint",
    "date",
    "last-modified",
    "written_at",
    "kvnode-expires-at",
    "expires_at",
    "error",
    "content-security-policy",
    "etag",
    "path",
];

/// Facts of the answers so far.
#[derive(Default)]
struct Transcript {
    facts: BTreeSet<String>,
    /// Revisions in the order in which they first occurred. The facts name each by its place here.
    revisions: Vec<String>,
    etag: String,
}

impl Transcript {
    /// Sends a request, and adds the facts of its answer under this name.
    async fn add(&mut self, name: &str, address: &str, line: &str) {
        let line = line.replace("{etag}", &self.etag).replace("{revision}", self.etag.trim_matches('"'));
        let mut parts = line.split(" | ");
        let (method, path) = parts.next().unwrap().split_once(' ').unwrap();
        let client = Client::builder().no_proxy().tls_certs_only([]).timeout(Duration::from_secs(60));
        let client = client.build().unwrap();
        let request = client.request(method.parse::<Method>().unwrap(), format!("http://{address}{path}"));
        let request =
            parts.fold(request, |request, part| match (part.strip_prefix('='), part.split_once(": ")) {
                (Some(body), _) => request.body(body.to_owned()),
                (None, header) => request.header(header.unwrap().0, header.unwrap().1),
            });
        let facts = self.facts_of(request.send().await.unwrap()).await;
        self.facts.extend(facts.into_iter().map(|fact| format!("{name} -> {fact}")));
    }

    async fn facts_of(&mut self, mut answer: Response) -> Vec<String> {
        let mut facts = vec![format!("status {}", answer.status().as_u16())];
        let headers = answer.headers().clone();
        let kind = headers.get("content-type").map_or("", |kind| kind.to_str().unwrap());
        let is_value = headers.contains_key("accept-ranges");
        for (name, value) in &headers {
            let value = value.to_str().unwrap();
            let value = match name.as_str() {
                "content-length" | "transfer-encoding" if !is_value => continue,
                "etag" => {
                    self.etag = value.to_owned();
                    value.replace(value.trim_matches('"'), &self.revision(value.trim_matches('"')))
                }
                name if CHANGING.contains(&name) => "...".into(),
                _ => value.to_owned(),
            };
            facts.push(format!("{name}: {value}"));
        }
        if kind.starts_with("text/event-stream") {
            let mut text = String::new();
            while !text.split_once("data: ").is_some_and(|(_, rest)| rest.contains('\n')) {
                text.push_str(str::from_utf8(&answer.chunk().await.unwrap().unwrap()).unwrap());
            }
            let event = text.split("\n\n").find(|event| event.contains("data: ")).unwrap();
            for (name, value) in event.lines().map(|line| line.split_once(": ").unwrap()) {
                match name {
                    "id" => {
                        facts.push(format!("id: {}@...", self.revision(value.split_once('@').unwrap().0)))
                    }
                    "data" => self.add_json(&serde_json::from_str(value).unwrap(), "data", &mut facts),
                    _ => facts.push(format!("{name}: {value}")),
                }
            }
            return facts;
        }
        let (path, body) = (answer.url().path().to_owned(), answer.text().await.unwrap());
        // The fields of the status are those of `kvadmin top`, in `json.txt`.
        if path == "/status.json" {
            self.add_json(
                &serde_json::from_str::<Value>(&body).unwrap()["node_id"],
                "body.node_id",
                &mut facts,
            );
        } else if kind == "application/json" && !body.is_empty() {
            self.add_json(&serde_json::from_str(&body).unwrap(), "body", &mut facts);
        } else if body.len() < 100 {
            facts.push(format!("body {body:?}"));
        }
        facts
    }

    fn add_json(&mut self, value: &Value, path: &str, facts: &mut Vec<String>) {
        let name = path.rsplit('.').next().unwrap();
        match value {
            Value::Object(fields) => {
                fields
                    .iter()
                    .for_each(|(name, field)| self.add_json(field, &format!("{path}.{name}"), facts));
            }
            Value::Array(items) => {
                facts.push(format!("{path} has {} items", items.len()));
                items
                    .iter()
                    .zip(0..)
                    .for_each(|(item, at)| self.add_json(item, &format!("{path}[{at}]"), facts));
            }
            Value::String(revision) if name == "revision" => {
                facts.push(format!("{path} = \"{}\"", self.revision(revision)));
            }
            // The id of a version is its revision in hexadecimal digits.
            Value::String(id)
                if name == "id"
                    && let Ok(revision) = u64::from_str_radix(id, 16) =>
            {
                facts.push(format!(
                    "{path} has {} digits for {}",
                    id.len(),
                    self.revision(&revision.to_string())
                ));
            }
            Value::String(_) if CHANGING.contains(&name) => facts.push(format!("{path} is a string")),
            Value::Number(_) if CHANGING.contains(&name) => facts.push(format!("{path} is a number")),
            // The suffix keeps a recorded null from matching any value.
            _ => facts.push(format!("{path} = {value};")),
        }
    }

    /// Returns the name of a revision, such as `R2`.
    fn revision(&mut self, revision: &str) -> String {
        assert!(revision.parse::<u64>().is_ok(), "{revision:?} is no revision");
        if !self.revisions.iter().any(|known| known == revision) {
            self.revisions.push(revision.to_owned());
        }
        format!("R{}", self.revisions.iter().position(|known| known == revision).unwrap() + 1)
    }

    /// Replaces the facts that all answers of the client port share by one line each.
    fn with_common_facts_once(self, requests: usize) -> BTreeSet<String> {
        let split =
            |fact: &String| fact.split_once(" -> ").map(|(name, fact)| (name.to_owned(), fact.to_owned()));
        let facts: Vec<(String, String)> = self.facts.iter().filter_map(split).collect();
        let is_keys = |name: &str| !name.starts_with("monitoring");
        let line = |(name, fact): &(String, String)| {
            let answers = facts.iter().filter(|other| is_keys(&other.0) && other.1 == *fact).count();
            let is_common = is_keys(name) && answers == requests;
            format!("{} -> {fact}", if is_common { "each request to the client port" } else { name })
        };
        facts.iter().map(line).collect()
    }
}

async fn transcript(node: &Node, requests: &[&str], token: &str) -> Transcript {
    // reqwest needs it, also without TLS. Another test of this program may have installed it.
    #[expect(deprecated, reason = "the same provider as for nodes")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let (long, long_key) = ("0123456789".repeat(512 << 10), "k".repeat(2_000));
    let mut transcript = Transcript::default();
    for (number, line) in requests.iter().enumerate() {
        let filled =
            line.replace("{token}", token.trim()).replace("{long}", &long).replace("{long_key}", &long_key);
        let name = format!("{number:02} {}", line.split(" | =").next().unwrap());
        transcript.add(&name, &node.listen, &filled).await;
    }
    transcript
}

/// Catches: another status, a header or a JSON field that is removed, renamed, or has another value.
#[tokio::test(flavor = "multi_thread")]
async fn http_answers_stay() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("data"))
        .setting("web.origins", "https://app.example")
        .setting("limits.key_bytes_max", "1KiB")
        .start();
    node.kvadmin(["access", "set", "--anonymous=write"]).expect_code(0);
    let token = node.kvadmin(["user", "add", "ann", "--role=read", "--prefix=a/"]).expect_code(0);
    let mut transcript = transcript(&node, REQUESTS, &token).await;
    for line in MONITORING {
        transcript.add(&format!("monitoring {line}"), &node.http, line).await;
    }
    nothing_is_missing(
        "http.txt",
        include_str!("http.txt"),
        &transcript.with_common_facts_once(REQUESTS.len()),
    );
    node.terminate().expect_code(0);
}

/// Catches: a changed answer about versions, bucket settings, usage, users or links.
#[tokio::test(flavor = "multi_thread")]
async fn http_answers_about_buckets_and_versions_stay() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    for line in BUCKET_COMMANDS {
        node.kvadmin(line.split(' ')).expect_code(0);
    }
    node.kvadmin(["access", "set", "--anonymous=write"]).expect_code(0);
    let token = node.kvadmin(["user", "add", "ann", "--s3", "--role=write", "--prefix=shop/"]).expect_code(0);
    let mut found =
        transcript(&node, BUCKET_REQUESTS, &token).await.with_common_facts_once(BUCKET_REQUESTS.len());
    // Not promised: the wording of a rule, the position in the link to the next page, and the revision of an old version.
    let left_out = [".lifecycle[0] = ", "&below=", "?versionId=null -> etag"];
    found.retain(|fact| !left_out.iter().any(|text| fact.contains(text)));
    nothing_is_missing("http_buckets.txt", include_str!("http_buckets.txt"), &found);
    node.terminate().expect_code(0);
}
