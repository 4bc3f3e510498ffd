//! Delivery of events to receivers on loopback, which behave well and badly.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kv_tests::s3::S3Client;
use kv_tests::{Cluster, Launch, Node, Process, files, kvadmin, kvadmin_command, noise, programs, wait};
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::Value;
use tokio::runtime::Handle;

use super::node_with_bucket;
use crate::membership::{joining, wait_for_voters};

/// A request that a receiver got.
#[derive(Clone, Debug)]
struct Arrival {
    head: String,
    event: Value,
}

impl Arrival {
    fn key(&self) -> &str {
        self.event["Key"].as_str().unwrap().strip_prefix("shop/").unwrap()
    }
}

struct EventReceiver {
    url: String,
    arrivals: Arc<Mutex<Vec<Arrival>>>,
}

type Answerer = dyn Fn(&Arrival, &mut dyn Write) -> io::Result<()> + Send + Sync;

impl EventReceiver {
    fn start(answer: impl Fn(&Arrival, &mut dyn Write) -> io::Result<()> + Send + Sync + 'static) -> Self {
        Self::start_with(None, Arc::new(answer))
    }

    fn start_with(tls: Option<Arc<ServerConfig>>, answer: Arc<Answerer>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}/secret-path", listener.local_addr().unwrap());
        let arrivals = Arc::<Mutex<_>>::default();
        let receiver = Self { url, arrivals: arrivals.clone() };
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let answer = answer.clone();
                let arrivals = arrivals.clone();
                let tls = tls.clone().map(|config| ServerConnection::new(config).unwrap());
                thread::spawn(move || match tls {
                    Some(tls) => serve(StreamOwned::new(tls, stream), &arrivals, &*answer),
                    None => serve(stream, &arrivals, &*answer),
                });
            }
        });
        receiver
    }

    /// Waits for at least `count` requests, and returns the keys of all.
    async fn keys(&self, count: usize) -> Vec<String> {
        let keys = async || self.arrivals.lock().iter().map(|arrival| arrival.key().to_owned()).collect();
        wait().until(keys, |keys: &Vec<_>| keys.len() >= count).await
    }
}

fn serve(stream: impl Read + Write, arrivals: &Mutex<Vec<Arrival>>, answer: &Answerer) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body)?;
        let arrival = Arrival { head, event: serde_json::from_slice(&body).unwrap_or_default() };
        arrivals.lock().push(arrival.clone());
        answer(&arrival, stream.get_mut())?;
        stream.get_mut().flush()?;
    }
}

fn accept(_: &Arrival, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
}

/// Lets these webhooks have all events of the bucket.
async fn notify(s3: &S3Client, webhooks: &[&str]) {
    let rule = |name: &&str| {
        format!(
            "<QueueConfiguration><Queue>arn:minio:sqs::{name}:webhook</Queue><Event>s3:ObjectCreated:*</Event>\
             <Event>s3:ObjectRemoved:*</Event></QueueConfiguration>"
        )
    };
    let rules: String = webhooks.iter().map(rule).collect();
    let body = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
    s3.send("PUT /shop?notification", &[], body).await.ok();
}

async fn put(s3: &S3Client, key: &str) {
    s3.send(&format!("PUT /shop/{key}"), &[], "hello").await.ok();
}

/// Waits until the list of feeds has this text, and returns it.
async fn listed(node: &Node, text: &str) -> String {
    wait().until(async || node.kvadmin(["feed", "list"]).expect_code(0), |list| list.contains(text)).await
}

/// Catches: a receiver that calls itself for ever; an event without a write; a proxy that gets the token.
#[tokio::test(flavor = "multi_thread")]
async fn each_write_has_one_event_and_tags_have_none() {
    let dir = tempfile::tempdir().unwrap();
    let client = Arc::new(std::sync::OnceLock::<S3Client>::new());
    let tagger = client.clone();
    let runtime = Handle::current();
    let receiver = EventReceiver::start(move |arrival, out| {
        let tags = "<Tagging><TagSet><Tag><Key>seen</Key><Value>yes</Value></Tag></TagSet></Tagging>";
        let request = format!("PUT /shop/{}?tagging", arrival.key());
        if arrival.event["EventName"] == "s3:ObjectCreated:Put" {
            runtime.block_on(tagger.wait().send(&request, &[], tags)).ok();
        }
        accept(arrival, out)
    });
    let proxy = EventReceiver::start(accept);
    let tokens = dir.path().join("tokens");
    files::write(&tokens, b"thumbs=secret-token\n");
    let launch = Launch::new(&dir.path().join("data"))
        .setting("s3.webhooks", format!("thumbs={}", receiver.url.replace("127.0.0.1", "localhost")))
        .setting("s3.webhook_tokens_file", tokens.display())
        .env("HTTP_PROXY", &proxy.url)
        .env("NO_PROXY", "");
    let (node, s3) = node_with_bucket(launch).await;
    client.get_or_init(|| s3.clone());
    notify(&s3, &["thumbs"]).await;

    put(&s3, "a").await;
    let tags = async || s3.ask("GET /shop/a?tagging").await.ok().text().to_owned();
    wait().until(tags, |tags| tags.contains("seen")).await;
    s3.send("PUT /shop/a", &[("if-none-match", "*")], "other").await.fails(412, "PreconditionFailed");
    s3.ask("DELETE /shop/a").await.ok();

    // The events of a key are in order, so a wrong one would come before that of the delete.
    receiver.keys(2).await;
    let arrivals = receiver.arrivals.lock().clone();
    let names: Vec<_> = arrivals.iter().map(|arrival| &arrival.event["EventName"]).collect();
    assert_eq!(names, ["s3:ObjectCreated:Put", "s3:ObjectRemoved:Delete"]);
    let Arrival { head, event } = &arrivals[0];
    assert_eq!(event["Records"][0]["s3"]["object"]["eTag"], "5d41402abc4b2a76b9719d911017c592");
    for line in
        ["POST /secret-path ", "authorization: Bearer secret-token\r", "content-type: application/json\r"]
    {
        assert!(head.contains(line), "{head}");
    }
    assert!(proxy.arrivals.lock().is_empty());
    let sample = r#"kvnode_webhook_events_total{webhook="thumbs"} 2"#;
    wait().until(async || node.http_get("/metrics").1, |page| page.contains(sample)).await;
}

/// Catches: a request to an address that no setting names; a bad receiver that holds up another one, or the stop of the node.
#[tokio::test(flavor = "multi_thread")]
async fn bad_receivers_delay_only_their_own_events() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = EventReceiver::start(accept);
    let location = elsewhere.url.clone();
    let redirecting = EventReceiver::start(move |_, out| {
        write!(out, "HTTP/1.1 307 Temporary Redirect\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n")
    });
    let silent = EventReceiver::start(|_, _| Ok(()));
    let closing = EventReceiver::start(|_, _| Err(io::ErrorKind::Other.into()));
    let endless = EventReceiver::start(|_, out| {
        out.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        io::copy(&mut io::repeat(b'x'), out).map(drop)
    });
    let receivers =
        [("redirecting", &redirecting), ("silent", &silent), ("closing", &closing), ("endless", &endless)];
    let webhooks = receivers.map(|(name, receiver)| format!("{name}={}", receiver.url)).join(",");
    let launch = Launch::new(dir.path()).setting("s3.webhooks", webhooks).setting("log_level", "debug");
    let (node, s3) = node_with_bucket(launch.setting("s3.webhook_tokens", "closing=secret-token")).await;
    notify(&s3, &receivers.map(|(name, _)| name)).await;
    for _ in 0..3 {
        put(&s3, "a").await;
    }

    endless.keys(3).await;
    redirecting.keys(2).await;
    let events = |receiver: &EventReceiver| -> Vec<Value> {
        // A repeated event may lack the ETag, because the key has changed since.
        let sequencer = |arrival: &Arrival| arrival.event["Records"][0]["s3"]["object"]["sequencer"].clone();
        receiver.arrivals.lock().iter().map(sequencer).collect()
    };
    assert!(events(&endless).windows(2).all(|pair| pair[0] != pair[1]), "status 200 is success");
    assert_eq!(events(&redirecting)[..2], [events(&endless)[0].clone(), events(&endless)[0].clone()]);
    assert!(events(&elsewhere).is_empty());
    assert_eq!(silent.keys(1).await, ["a"]);
    listed(&node, "the receiver answers with status 307").await;
    node.kvadmin(["feed", "skip", "s3:shop:redirecting"]).expect_code(0);
    wait().until(async || events(&redirecting).pop(), |last| last.as_ref() == events(&endless).get(1)).await;
    let list = listed(&node, "no answer: ").await;
    let shown = [list, node.http_get("/metrics").1, node.terminate().stderr].concat();
    let address = closing.url.split('/').nth(2).unwrap();
    assert!(!shown.contains("secret-") && !shown.contains(address), "{shown}");
}

/// Catches: events for a user who has lost the right to read; events that are dropped meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn events_of_a_removed_user_wait_for_new_rules() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = EventReceiver::start(accept);
    let launch = Launch::new(dir.path()).setting("s3.webhooks", format!("thumbs={}", receiver.url));
    let (node, s3) = node_with_bucket(launch).await;
    node.kvadmin(["access", "set", "--anonymous=write"]).expect_code(0);
    let secret =
        node.kvadmin(["user", "add", "ann", "--s3", "--role=write", "--prefix=shop/"]).expect_code(0);
    notify(&s3.as_user("ann", secret.trim()), &["thumbs"]).await;
    put(&s3, "before").await;
    receiver.keys(1).await;

    node.kvadmin(["user", "remove", "ann"]).expect_code(0);
    put(&s3, "after").await;
    listed(&node, "failing").await;
    assert!(!receiver.keys(1).await.contains(&"after".into()));
    notify(&s3, &["thumbs"]).await;
    wait().until(async || receiver.keys(2).await, |keys| keys.contains(&"after".into())).await;
}

/// Catches: a leader that skips the events of a webhook that it does not know; a position that passes an open event.
#[tokio::test(flavor = "multi_thread")]
async fn events_wait_for_a_leader_that_knows_their_webhook() {
    let dir = tempfile::tempdir().unwrap();
    let is_back = Arc::new(AtomicBool::new(false));
    let accepts_all = is_back.clone();
    let receiver = EventReceiver::start(move |arrival, out| {
        if arrival.key() == "refused" && !accepts_all.load(Ordering::Relaxed) {
            return out.write_all(b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n");
        }
        accept(arrival, out)
    });
    let webhooks = format!("thumbs={}", receiver.url);
    let cluster =
        Cluster::new(dir.path(), &programs().kvnode).env(1, "KVNODE_S3_WEBHOOKS", &webhooks).start();
    let node = &cluster.nodes[&1];
    let s3 = S3Client::new(&node.listen);
    cluster.make_leader(1).await;
    s3.ask("PUT /shop").await.ok();
    notify(&s3, &["thumbs"]).await;
    for key in ["refused", "b", "c", "d"] {
        put(&s3, key).await;
    }
    listed(node, "status 500").await;

    cluster.make_leader(2).await;
    put(&s3, "late").await;
    listed(node, "node 2 has no webhook thumbs").await;
    receiver.arrivals.lock().clear();
    is_back.store(true, Ordering::Relaxed);
    cluster.make_leader(1).await;
    let has_both = |keys: &Vec<String>| ["refused", "late"].iter().all(|key| keys.contains(&(*key).into()));
    wait().until(async || receiver.keys(2).await, has_both).await;
    listed(node, "running").await;
}

/// Catches: a token that is sent to a server that has not proved its name.
#[tokio::test(flavor = "multi_thread")]
async fn https_needs_a_trusted_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let ca_file = dir.path().join("ca.crt");
    let [trusted, unknown] = [true, false].map(|is_trusted| {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
        if is_trusted {
            files::write(&ca_file, made.cert.pem().as_bytes());
        }
        let key = made.signing_key.serialize_der().try_into().unwrap();
        #[expect(deprecated, reason = "the same provider as for nodes")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config =
            builder.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
        EventReceiver::start_with(Some(Arc::new(config)), Arc::new(accept))
    });
    let launch = Launch::new(&dir.path().join("data"))
        .setting("s3.webhooks", format!("trusted={},unknown={}", trusted.url, unknown.url))
        .env("SSL_CERT_FILE", ca_file);
    let (node, s3) = node_with_bucket(launch).await;
    notify(&s3, &["trusted", "unknown"]).await;
    put(&s3, "a").await;
    assert_eq!(trusted.keys(1).await, ["a"]);
    listed(&node, "SSL_CERT_FILE").await;
    assert!(unknown.arrivals.lock().is_empty());
}

/// Catches: an idle feed whose stored position is older than each new node; a removal that takes the changes of a feed along.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for the reports of idle feeds: `.ci/long` runs it"]
async fn feeds_have_no_gap_after_each_node_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let receiver = EventReceiver::start(accept);
    // A new node then gets a snapshot, and none of the changes before it.
    let prepare = |launch: Launch| {
        let sizes = ["engine.segment_bytes_min", "engine.segment_bytes_max", "raft.retained_log_bytes"];
        let launch = sizes.into_iter().fold(launch, |launch, key| launch.setting(key, "1MiB"));
        launch.setting("s3.webhooks", format!("idle={}", receiver.url))
    };
    let (mut old, s3) = node_with_bucket(prepare(Launch::new(&dir.path().join("1")))).await;
    notify(&s3, &["idle"]).await;
    for line in ["feed add busy --prefix busy/", "feed add stopped --prefix shop/"] {
        old.kvadmin(line.split(' ')).expect_code(0);
    }
    for id in [2, 3] {
        let client = old.client();
        let written = client.put(format!("shop/{id}"), "").await.unwrap();
        receiver.keys(id as usize - 1).await;
        let fill = async || {
            client.put("other", noise(id, 1 << 20)).await.unwrap();
            client.admin().flush().await.unwrap();
            client.admin().cluster_status().await.unwrap().nodes[0].first_log
        };
        wait().until(fill, |first_log| *first_log > (written >> 16) + 9).await;
        let new = prepare(joining(dir.path(), id, &old)).start();
        wait_for_voters(&client, &[id - 1, id]).await;
        let both = format!("{},{}", old.listen, new.listen);
        let busy = Process::spawn(kvadmin_command(&both).args("feed run busy --keys -- cat".split(' ')));
        client.put(format!("busy/{id}"), "").await.unwrap();
        while busy.line().unwrap() != id.to_string() {}

        let remove = format!("cluster remove-node {} --wait", id - 1);
        if id == 2 {
            let refused = kvadmin(&both, remove.split(' ').chain(["--timeout", "3s"]));
            refused.fails_with_code(1, &["may still need the changes of node 1", "stopped"]);
            kvadmin(&both, "feed remove stopped --yes".split(' ')).expect_code(0);
        }
        kvadmin(&both, remove.split(' ')).expect_code(0);
        std::mem::replace(&mut old, new).process.wait().expect_code(1);
    }
    old.client().put("shop/last", "").await.unwrap();
    wait().until(async || receiver.keys(1).await, |keys| keys.iter().any(|key| key == "last")).await;
    assert!(!old.kvadmin(["feed", "list"]).expect_code(0).contains("gap"));
}
