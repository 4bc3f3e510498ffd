//! HTTP requests with long mistakes.

use kv_tests::http::HttpClient;
use kv_tests::{Node, files};

/// Catches: an error that repeats its input, which takes 6 times the memory of the request, without a permit.
#[tokio::test(flavor = "multi_thread")]
async fn errors_stay_short_whatever_the_input() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let http = HttpClient::new(&node.listen);
    let refused = async |status: u16, request: &str, header: (&str, &str), body: String| {
        let answer = http.send(request, &[header], body).await;
        assert!(
            answer.status == status && answer.body.len() < 2_000,
            "{request:.40}: {:.2000}",
            answer.text()
        );
    };
    let json = ("content-type", "application/json");
    // The parser itself must not escape the whole text.
    let before = files::peak_memory(node.process.id());
    refused(400, "POST /?batch", json, format!("{{\"ops\": [\"{}\"]}}", "\x7f".repeat(15 << 20))).await;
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
        refused(status, "POST /?batch", json, text.replace("LONG", &long)).await;
    }
    let long = "x".repeat(60_000);
    let other = ("accept", "*/*");
    for (status, request, header) in [
        (400, "PUT /a?ttl=LONG", other),
        (400, "GET /a?LONG", other),
        (400, "GET /?watch&after=LONG", other),
        (400, "GET /?watch", ("last-event-id", &*long)),
        (412, "DELETE /LONG", ("if-match", "\"1\"")),
        (421, "GET /a", ("host", &*long)),
    ] {
        refused(status, &request.replace("LONG", &long), header, String::new()).await;
    }
    let error = node.client().get(format!("\0kv/user/{long}")).await.unwrap_err();
    assert!(error.to_string().len() < 2_000);
}
