//! What may change while a request waits or runs: the rights of its user, its connection, the clock; and its memory.

use std::io::Write as _;
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::kv::{Consistency, GetRequest, KvRequest, KvResponse};
use kv_api::transport::Service;
use kv_client::{Token, User, UserRole};
use kv_tests::{Cluster, Launch, Node, PassedBytes, next_node, wait};
use reqwest::Method;

use crate::any_calls::connection::{PATIENCE, ask, open};
use crate::s3::client::S3Client;

/// Sends a request of the native API on a new connection. `request`: method, a space, path and query.
pub async fn send_http(
    node: &str,
    request: &str,
    headers: &[(&str, &str)],
    body: impl Into<reqwest::Body>,
    patience: Duration,
) -> reqwest::Result<reqwest::Response> {
    let (method, target) = request.split_once(' ').unwrap();
    let method = Method::from_bytes(method.as_bytes()).unwrap();
    let request = S3Client::new(node).http().request(method, format!("http://{node}{target}"));
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(body).timeout(patience).send().await
}

fn faulty_node() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_faulty_node"))
}

/// Returns the number of calls of the service `Kv` that the node has begun, and not answered.
fn calls_in_progress(node: &Node) -> usize {
    let metrics = node.http_get("/metrics").1;
    let line =
        metrics.lines().find_map(|line| line.strip_prefix("kvnode_requests_in_progress{service=\"kv\"} "));
    line.unwrap().parse().unwrap()
}

/// Catches: a follower that checks a right before its read barrier, and so shows a removed user what was written later.
#[tokio::test(flavor = "multi_thread")]
async fn lagging_follower_shows_nothing_that_was_written_after_a_right_was_lost() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::linked(dir.path(), faulty_node()).start();
    let leader = cluster.leader().await;
    let follower = &cluster.nodes[&next_node(leader)];
    let client = cluster.nodes[&leader].client().with_deadline(PATIENCE);
    let user = |name: &str, prefix: &'static str| User {
        name: name.into(),
        role: UserRole::Write,
        prefixes: vec![prefix.into()],
    };
    let removed = client.admin().add_s3_user(&user("removed", "shop/")).await.unwrap();
    let narrowed = client.admin().add_user(&user("narrowed", "shop/")).await.unwrap();
    let s3 = S3Client::new(&follower.listen).as_user("removed", &removed.reveal());
    s3.ask("PUT /shop").await.ok();
    let channel = open(&follower.listen, Service::KV, Some(removed.clone())).await;

    // The follower still reaches the leader, but gets no entries.
    let entries = cluster.link(leader, next_node(leader));
    entries.set_passing(PassedBytes::Nothing);
    for name in ["removed", "narrowed"] {
        assert!(client.admin().remove_user(name).await.unwrap());
    }
    let admin = open(&cluster.nodes[&leader].listen, Service::ADMIN, None).await;
    let again = AdminRequest::AddUser { user: user("narrowed", "shop/other/"), token: narrowed.hash() };
    assert!(matches!(ask(&admin, again).await, AdminResponse::AddUser(Ok(()))));
    // So long that it follows its reply.
    client.put("shop/secret", vec![7; 2 << 20]).await.unwrap();

    let s3_requests = ["GET /shop/secret", "HEAD /shop/secret", "GET /shop?list-type=2", "GET /shop?uploads"];
    let http_requests =
        ["GET /shop/secret", "GET /shop/?list", "GET /shop/?list&delimiter=/", "GET /shop/?watch"];
    let statuses = async |token: &Token| {
        let bearer = format!("Bearer {}", token.reveal());
        let headers = [("authorization", &*bearer)];
        let answers =
            http_requests.map(|request| send_http(&follower.listen, request, &headers, "", PATIENCE));
        join_all(answers)
            .await
            .into_iter()
            .map(|answer| answer.unwrap().status().as_u16())
            .collect::<Vec<_>>()
    };
    let get = GetRequest {
        key: "shop/secret".into(),
        consistency: Consistency::Linearizable,
        range: None,
        at_revision: None,
    };
    let catch_up = async {
        wait()
            .until(
                async || calls_in_progress(follower),
                |calls| *calls > s3_requests.len() + 2 * http_requests.len(),
            )
            .await;
    };
    let (of_s3, of_removed, of_narrowed, native, ()) = tokio::join!(
        join_all(s3_requests.map(|request| s3.ask(request))),
        statuses(&removed),
        statuses(&narrowed),
        ask(&channel, KvRequest::Get { request: get }),
        async {
            // On a slow machine, the first calls give up before the last ones arrive.
            let _ = tokio::time::timeout(Duration::from_secs(3), catch_up).await;
            cluster.heal();
        },
    );
    let of_s3: Vec<_> = of_s3.iter().map(|answer| answer.status).collect();
    assert_eq!([of_s3, of_removed, of_narrowed], [[403; 4], [401; 4], [403; 4]]);
    assert!(matches!(native, KvResponse::Get(Err(_))), "the removed user has read the value");
}

/// Catches: an answer that is many times as long as its request, and as the memory that is reserved for it.
#[tokio::test(flavor = "multi_thread")]
async fn delete_with_too_long_an_answer_is_refused_before_it_begins() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let s3 = S3Client::new(&node.listen);
    s3.ask("PUT /shop").await.ok();
    s3.send("PUT /shop/k", &[], "v").await.ok();
    let document = |key_bytes| {
        let entry = format!("<Object><Key><![CDATA[{}]]></Key></Object>", "&".repeat(key_bytes));
        format!("<Delete><Object><Key>k</Key></Object>{}</Delete>", entry.repeat(999))
    };
    let refused = s3.send("POST /shop?delete", &[], document(3_000)).await;
    assert_eq!(refused.status, 400);
    refused.fails(400, "KeyTooLongError");
    s3.ask("HEAD /shop/k").await.ok();
    // The longest keys that S3 can create.
    assert_eq!(s3.send("POST /shop?delete", &[], document(1_024)).await.ok().fields("Deleted").len(), 1_000);
    assert_eq!(s3.ask("HEAD /shop/k").await.status, 404);
}

/// Catches: a header `Date` from another clock than the one that checks signatures, or one that never goes back.
#[tokio::test(flavor = "multi_thread")]
async fn date_follows_the_clock_of_the_node_in_both_directions() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Launch::program(faulty_node(), dir.path()).start();
    let s3 = S3Client::new(&node.listen);
    let mut hours = Vec::new();
    for ahead in [0, 6 * 3_600, 0] {
        assert_eq!(node.process.ask(&format!("clock {ahead}")), "set");
        let answer = s3.ask("GET /").await;
        // Such as `Sun, 06 Nov 1994 08:49:37 GMT`.
        hours.push(answer.header("date").unwrap()[17..19].parse::<u32>().unwrap());
    }
    let since_first = |hour: u32| (hour + 24 - hours[0]) % 24;
    assert!(matches!((since_first(hours[1]), since_first(hours[2])), (6 | 7, 0 | 1)), "{hours:?}");
}

/// Catches: a client such as `nc` that counts as gone; a byte that tests the connection, and damages an answer.
#[test]
fn client_that_has_closed_only_its_sending_side_gets_all_answers() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let mut socket = TcpStream::connect(&node.listen).unwrap();
    let put = "PUT /a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\n\r\nvalue";
    let get = "GET /a HTTP/1.1\r\nhost: localhost\r\n\r\n";
    socket.write_all([put, get, get, put].concat().as_bytes()).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    let text = std::io::read_to_string(socket).unwrap();
    let answers = text.strip_prefix("HTTP/1.1 200 OK\r\n").unwrap().split("HTTP/1.1 200 OK\r\n");
    let bodies: Vec<_> = answers.map(|answer| answer.split_once("\r\n\r\n").unwrap().1).collect();
    assert!(
        matches!(bodies[..], [first, "value", "value", last] if [first, last].iter().all(|body| body.ends_with("\"}\n"))),
        "{text}"
    );
}
