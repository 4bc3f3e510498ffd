//! HTTP: pages and events, wrong batches, times to live, and watches of browsers while the cluster is away.

use std::time::Duration;

use futures::future::join_all;
use kv_simulator::simulate;
use kv_tests::http::{HttpAnswer, HttpClient};
use kv_tests::wait;
use serde_json::{Value, json};

const JSON: (&str, &str) = ("content-type", "application/json");
const EVENTS: (&str, &str) = ("accept", "text/event-stream");

async fn batch(http: &HttpClient, batch: Value) -> HttpAnswer {
    http.send("POST /?batch", &[JSON], batch.to_string()).await
}

/// Catches: an error that leaves the caller to search thousands of operations; 414 for a key that is not in the URI.
#[test]
fn error_of_a_batch_names_its_operation() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.key_bytes_max", 16).start().await;
        let http = node.http(1);
        let assert_named = async |text: Value, status: u16, place: &str| {
            let answer = batch(&http, text.clone()).await;
            assert!(
                answer.status == status && answer.json()["error"].as_str().unwrap().contains(place),
                "{text}: {answer:?}"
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
            assert_named(json!({"ops": [{"delete": "a"}, op, {"delete": "b"}]}), status, "ops[1]: ").await;
        }
        for (status, key, revision) in [(400, "a", "x"), (400, "", "1"), (412, "a", "1")] {
            let checks = json!([{"key": "a", "revision": null}, {"key": key, "revision": revision}]);
            assert_named(json!({"checks": checks, "ops": [{"delete": "a"}]}), status, "checks[1]: ").await;
        }
        for (coding, body, status) in
            [("br", &b"\x0b\x01"[..], 415), ("gzip", b"\x1f\x8b", 400), ("utf-8", br#"{"ops": []}"#, 200)]
        {
            assert_eq!(
                http.send("POST /?batch", &[JSON, ("content-encoding", coding)], body).await.status,
                status
            );
        }
    });
}

/// Catches: a request with an ambiguous host, or a range of another version, that is answered.
#[test]
fn hosts_ranges_and_weak_tags_follow_the_standard() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let http = node.http(1);
        http.send("PUT /a", &[], "0123").await.ok();
        http.ask("PUT /empty").await.ok();
        for (head, status) in [
            ("GET /a HTTP/1.1\r\n\r\n", 400),
            ("GET /a HTTP/1.1\r\nhost: localhost\r\nhost: other.example\r\n\r\n", 400),
            ("GET /a HTTP/1.0\r\n\r\n", 200),
        ] {
            assert_eq!(
                http.connect().await.send(head.as_bytes()).await.status().await,
                Some(status),
                "{head}"
            );
        }
        let whole = http.send("GET /a", &[("range", "bytes=2-"), ("if-range", "*")], "").await;
        assert_eq!((whole.status, whole.text()), (200, "0123"));
        for (range, status) in [("bytes=-5", 200), ("bytes=-0", 416), ("bytes=0-", 416)] {
            assert_eq!(http.send("GET /empty", &[("range", range)], "").await.status, status, "{range}");
        }
        let weak = http.send("PUT /a", &[("if-match", "W/\"1\"")], "").await;
        assert!(weak.status == 400 && weak.text().contains("W/"), "{weak:?}");
    });
}

/// Catches: a write that loses a time to live which it must keep, or a touch that loses the value.
#[test]
fn time_to_live_can_be_kept_changed_and_removed() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let http = node.http(1);
        let state = async || client.get_range("a", 0, 1).await.unwrap().unwrap();
        assert_eq!(http.ask("PUT /a?touch&ttl=1h").await.status, 404);
        http.send("PUT /a", &[], "v").await.ok();
        http.ask("PUT /a?touch&ttl=1h").await.ok();
        let expiry = state().await.expires_at;
        assert!(expiry.is_some() && state().await.bytes == "v");

        let checks = json!([{"key": "a", "revision": state().await.revision.to_string()}]);
        let ops = json!([{"put": "a", "value": "w", "ttl": "keep"}]);
        assert_eq!(batch(&http, json!({"ops": ops})).await.status, 400);
        batch(&http, json!({"checks": checks, "ops": ops})).await.ok();
        for bytes in [1, 5 << 20] {
            let unchanged = format!("\"{}\"", state().await.revision);
            http.send("PUT /a?ttl=keep", &[("if-match", &unchanged)], "x".repeat(bytes)).await.ok();
            // The clock of the node, by which the expiry is shown, may have moved against log time.
            assert!(state().await.expires_at.unwrap().abs_diff(expiry.unwrap()) < 60);
        }
        assert_eq!(http.send("PUT /a?ttl=keep", &[], "y").await.status, 400);
        assert_eq!(http.send("PUT /a?touch&ttl=1h", &[], "y").await.status, 400);
        assert_eq!(http.send("PUT /a?touch&ttl=1h", &[("if-match", "\"1\"")], "").await.status, 400);
        http.ask("PUT /a?touch&ttl=never").await.ok();
        assert_eq!((state().await.expires_at, state().await.value_bytes), (None, 5 << 20));
    });
}

/// Catches: two clients that both create a counter; an addition that prolongs its counter; sums in a wrong order.
#[test]
fn addition_gives_a_time_to_live_only_to_a_new_counter() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let expiry = async |key: &str| client.get(key).await.unwrap().unwrap().expires_at;
        let http = node.http(1);
        let add = |_| batch(&http, json!({"ops": [{"add": "hits", "by": 1, "ttl": "1h"}]}));
        let sum = |answer: HttpAnswer| answer.json()["sums"][0].as_str().unwrap().parse().unwrap();
        let mut sums: Vec<u32> = join_all((0..16).map(add)).await.into_iter().map(sum).collect();
        sums.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=16));
        let first = expiry("hits").await.unwrap();

        let ops = json!([
            {"add": "plain", "by": "9007199254740993"},
            {"add": "new", "by": -5, "ttl": "1h"},
            {"add": "hits", "by": "4", "ttl": "7d"},
            {"add": "new", "by": 1},
        ]);
        assert_eq!(
            batch(&http, json!({"ops": ops})).await.json()["sums"],
            json!(["9007199254740993", "-5", "20", "-4"])
        );
        assert!(expiry("hits").await.unwrap().abs_diff(first) < 60);
        assert_eq!((expiry("plain").await, expiry("new").await.is_some()), (None, true));
        assert_eq!(
            batch(&http, json!({"checks": [{"key": "hits", "revision": null}], "ops": ops})).await.status,
            412
        );
    });
}

/// Catches: status 503 without a leader, after which a browser never asks again; a watch that then misses a change.
#[test]
fn watch_of_a_browser_outlasts_the_loss_of_the_majority() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let http = cluster.http(1);
        let watch = async |headers: &[(&str, &str)]| http.begin("GET /chat/?watch", headers).await;
        let first = watch(&[]).await.field("id: ").await.unwrap();
        cluster.kill(2);
        cluster.kill(3);
        let mut resumed = watch(&[EVENTS, ("last-event-id", &first)]).await;
        let mut new = watch(&[EVENTS]).await;
        let mut other = watch(&[("last-event-id", &first)]).await;
        assert_eq!(
            [resumed.status().await, new.status().await, other.status().await],
            [200, 200, 503].map(Some)
        );
        let positions = [resumed.field("id: ").await.unwrap(), new.field("id: ").await.unwrap()];
        assert_eq!(positions[0], first);

        cluster.launch(2).await;
        cluster.client().with_deadline(Duration::from_secs(60)).put("chat/1", "hello").await.unwrap();
        for position in positions {
            let next_data =
                async || watch(&[EVENTS, ("last-event-id", &position)]).await.field("data: ").await;
            assert!(wait().until(next_data, Option::is_some).await.unwrap().contains("chat/1"));
        }
    });
}

/// Catches: status 503 from a node that has too many connections, or stops, after which a browser never asks again.
#[test]
fn full_node_closes_the_watch_of_a_browser_without_a_status() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.connections_max", 1).start().await;
        let http = node.http(1);
        let mut busy = http.begin("PUT /a", &[("expect", "100-continue"), ("content-length", "1")]).await;
        assert_eq!(busy.status().await, Some(100));
        for (accept, status) in [(("accept", "*/*"), Some(503)), (("Accept", "text/event-stream"), None)] {
            assert_eq!(http.begin("GET /?watch", &[accept]).await.status().await, status);
        }
    });
}

/// Catches: a client such as `nc` that counts as gone; a byte that tests the connection, and damages an answer.
#[test]
fn client_that_has_closed_only_its_sending_side_gets_all_answers() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let mut socket = node.http(1).connect().await;
        let put = "PUT /a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 5\r\n\r\nvalue";
        let get = "GET /a HTTP/1.1\r\nhost: localhost\r\n\r\n";
        socket.send([put, get, get, put].concat().as_bytes()).await.end_sending().await;
        let text = String::from_utf8(socket.rest().await).unwrap();
        let answers = text.strip_prefix("HTTP/1.1 200 OK\r\n").unwrap().split("HTTP/1.1 200 OK\r\n");
        let bodies: Vec<_> = answers.map(|answer| answer.split_once("\r\n\r\n").unwrap().1).collect();
        assert!(
            matches!(bodies[..], [first, "value", "value", last] if [first, last].iter().all(|body| body.ends_with("\"}\n"))),
            "{text}"
        );
    });
}

#[test]
fn lists_batches_and_events_continue_where_they_ended() {
    simulate(async |world| {
        let node = world
            .nodes(1)
            .setting("engine.change_list_bytes", "1KiB")
            .setting("engine.change_log_bytes", 0)
            .start()
            .await;
        let http = node.http(1);
        let first = http.send("PUT /q", &[], "").await.json();
        let ops = json!([
            {"put": "p/a b", "value": "1", "ttl": "1h"},
            {"put_base64": "cC//", "value_base64": "AA=="},
            {"add": "p/..", "by": 2},
        ]);
        let only_once = json!({"checks": [{"key": "p/a b", "revision": null}], "ops": ops});
        assert_eq!(batch(&http, only_once.clone()).await.json()["sums"], json!(["2"]));
        assert_eq!(batch(&http, only_once).await.status, 412);
        for (request, value) in [("GET /p/a%20b", "1"), ("GET /p/%ff", "\0"), ("GET /?key=p/..", "2")] {
            assert_eq!(http.ask(request).await.body, value);
        }
        assert!(http.ask("GET /p/a%20b").await.header("kvnode-expires-at").unwrap().parse::<u64>().is_ok());
        let listed = async |mut next: Value| {
            let mut keys = Vec::new();
            while let Some(path) = next.as_str() {
                let page = http.ask(&format!("GET {path}")).await.json();
                keys.push(page["items"][0]["key"].clone());
                next = page["next"].clone();
            }
            Value::from(keys)
        };
        assert_eq!(listed(json!("/p/?list&limit=1")).await, json!(["p/..", "p/a b", null]));
        assert_eq!(listed(json!("/p/?list&limit=1&reverse&after=z")).await, json!([null, "p/a b", "p/.."]));

        let watch = format!("GET /p/?watch&after={}", first["revision"].as_str().unwrap());
        let mut events = http.begin(&watch, &[]).await;
        let _start = events.field("id: ").await.unwrap();
        let first_change = events.field("id: ").await.unwrap();
        let resume = [("last-event-id", &*first_change)];
        let second_change = http.begin(&watch, &resume).await.field("data: ").await.unwrap();
        assert!(second_change.contains(r#""key_base64":"cC//""#), "{second_change}");
        batch(&http, json!({"ops": vec![json!({"delete": "q"}); 40]})).await.ok();
        assert_eq!(http.send("GET /p/?watch", &resume, "").await.status, 410);
    });
}
