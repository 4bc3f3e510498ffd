//! The routes of the page give no user more than it has elsewhere, and a signature no more than S3.

use kv_client::Client;
use kv_tests::http::{HttpAnswer, HttpClient};
use kv_tests::s3::S3Client;
use kv_tests::{Launch, Node, files};
use serde_json::Value;
use tempfile::TempDir;

const PASSWORD: &str = "correct horse";

/// A closed node, with the key `app`, and the versioned buckets `shop` and `other`.
struct ClosedNode {
    node: Node,
    dir: TempDir,
}

impl ClosedNode {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let closed = Self { node: Self::launch(&dir).start(), dir };
        for bucket in ["shop", "other"] {
            closed.kvadmin(&format!("bucket set {bucket} --keep-versions 30d"));
        }
        closed
    }

    fn launch(dir: &TempDir) -> Launch {
        let launch = Launch::new(&dir.path().join("data")).setting("s3.buckets", "shop,other");
        launch.setting("s3.access_key", "app").setting("s3.secret_key", PASSWORD)
    }

    fn kvadmin(&self, line: &str) -> String {
        let token = self.node.dir.join("node-admin.token");
        let args = ["--token-file", token.to_str().unwrap()].into_iter().chain(line.split(' '));
        self.node.kvadmin(args).expect_code(0).trim().into()
    }

    fn admin(&self) -> Client {
        let token = String::from_utf8(files::read(&self.node.dir.join("node-admin.token"))).unwrap();
        Client::builder().endpoints([&self.node.listen]).token(token.trim()).build().unwrap()
    }

    fn signer(&self, access_key: &str, secret_key: &str) -> S3Client {
        S3Client::new(&self.node.listen).as_user(access_key, secret_key).for_native_api()
    }
}

/// Returns the names in a field of a list.
fn names(answer: HttpAnswer, field: &str) -> Vec<Value> {
    answer.ok().json()[field].as_array().unwrap().iter().map(|entry| entry["key"].clone()).collect()
}

/// Catches: a password that works like a token; a list that shows keys which S3 hides, or ends early at them.
#[tokio::test(flavor = "multi_thread")]
async fn signature_gives_only_what_s3_gives() {
    let closed = ClosedNode::start();
    let keys: [&[u8]; 7] =
        [b"a-lock", b"b-lock", b"/rooted", b"shop/a", b"shop/a\xff", b"shop/b\xff/1", b"Old_Name/a"];
    for key in keys {
        closed.admin().put(key, "1").await.unwrap();
    }
    let app = closed.signer("app", PASSWORD);
    let too_long = format!("PUT /shop/{}", "a".repeat(1025));
    for request in [
        "GET /a-lock",
        "GET /a-lock?stat",
        "GET /a-lock?history",
        "GET /a-lock?versionId=null",
        "PUT /a-lock",
        "PUT /a-lock?restore&versionId=null",
        "DELETE /a-lock",
        "GET //rooted",
        "GET /shop/a%FF",
        "GET /?list",
        "GET /?list&delimiter=",
        "GET /?list&delimiter=k",
        "GET /shop/?list",
        "GET /?versions",
        "GET /?usage",
        "GET /shop/?watch",
        "GET /shop/a?share",
        "PUT /shop/a?ttl=1h",
        "PUT /shop/a?touch&ttl=1h",
        "POST /?batch",
        "GET /shop/",
        "PUT /shop/",
        "DELETE /shop/",
        "PUT /New_Name/a",
        "PUT /shop--at-2027-01-05t0930z/a",
        &too_long,
    ] {
        assert_eq!(app.ask(request).await.status, 403, "{request}");
    }
    closed.node.process.wait_for_log(r#"user="app""#);
    let if_absent = [("if-none-match", "*")];
    assert_eq!(app.send("PUT /fresh/", &if_absent, "value").await.status, 403);
    app.send("PUT /fresh/", &if_absent, "").await.ok();
    app.ask("PUT /Old_Name/b").await.ok();
    let longest = too_long.strip_suffix('a').unwrap();
    app.ask(longest).await.ok();
    app.ask(&longest.replace("PUT", "DELETE")).await.ok();

    let top = app.ask("GET /?list&delimiter=%2F&limit=2").await;
    assert!(!top.text().contains("lock") && top.json()["next"].is_string(), "{}", top.text());
    assert_eq!(names(top, "folders"), ["Old_Name/", "fresh/"]);
    assert_eq!(names(app.ask("GET /shop/?list&delimiter=").await, "items"), ["shop/a"]);
    assert_eq!(names(app.ask("GET /shop/?versions&at=4000000000").await, "versions"), ["shop/a"]);
    assert!(names(app.ask("GET /shop/?usage").await, "folders").is_empty());
    assert!(!app.ask("GET /?user").await.ok().text().contains("kvnode_"));
}

/// Catches: a signature that serves both APIs, or outlives its key; a rule of S3 that the native API forgets.
#[tokio::test(flavor = "multi_thread")]
async fn signature_is_checked_as_in_s3() {
    let closed = ClosedNode::start();
    let http = HttpClient::new(&closed.node.listen);
    let app = closed.signer("app", PASSWORD);
    app.send("PUT /shop/a", &[], "1").await.ok();
    let send_changed = async |request: &str, from: &str, to: &str| {
        let headers = app.signed_headers("GET /shop/a", &[]);
        let headers =
            Vec::from_iter(headers.iter().map(|(name, value)| (name.as_str(), value.replace(from, to))));
        let headers = Vec::from_iter(headers.iter().map(|(name, value)| (*name, value.as_str())));
        http.send(request, &headers, "").await
    };
    send_changed("GET /shop/a", "", "").await.ok();
    send_changed("GET /shop/a", "/kvnode/", "/s3/").await.fails(403, "SignatureDoesNotMatch");
    assert_eq!(send_changed("DELETE /shop/a", "", "").await.status, 401);
    assert_eq!(send_changed("GET /shop/a?stat", "", "").await.status, 401);
    let link = app.presigned("GET /shop/a").replace(&format!("http://{}", http.address()), "GET ");
    http.ask(&link).await.fails(501, "NotImplemented");
    assert_eq!(app.send("GET /shop/a", &[("origin", "https://other.example")], "").await.status, 403);
    for (access_key, secret_key) in [("app", "wrong"), ("none", PASSWORD), ("anonymous", "anonymous")] {
        assert_eq!(closed.signer(access_key, secret_key).ask("GET /?user").await.status, 401);
    }
    let secret = closed.kvadmin("user rotate app");
    assert_eq!(app.ask("GET /shop/a").await.status, 401);
    closed.signer("app", &secret).ask("GET /shop/a").await.ok();

    let ClosedNode { node, dir } = closed;
    node.terminate().expect_code(0);
    let node = Launch::new(&dir.path().join("data")).setting("s3.enabled", false).start();
    let refusal =
        S3Client::new(&node.listen).as_user("app", &secret).for_native_api().ask("GET /?user").await;
    assert!(refusal.status == 501 && refusal.text().contains("s3.enabled"), "{}", refusal.text());
}

/// Catches: a route of the page that makes its calls with other rights than those of its sender.
#[tokio::test(flavor = "multi_thread")]
async fn limited_users_keep_their_limits() {
    let closed = ClosedNode::start();
    let http = HttpClient::new(&closed.node.listen);
    let writes = |key: &str| {
        [format!("PUT /{key}"), format!("DELETE /{key}"), format!("PUT /{key}?restore&versionId=ID")]
    };
    let reads =
        |key: &str| ["", "?stat", "?history", "?versionId=ID"].map(|query| format!("GET /{key}{query}"));
    let lists = |prefix: &str| {
        ["list&delimiter=%2F", "versions", "versions&at=4000000000", "usage"]
            .map(|query| format!("GET /{prefix}?{query}"))
    };
    let all = |key: &str, prefix: &str| [&reads(key)[..], &lists(prefix), &writes(key)].concat();
    let settings = ["GET /other/?buckets", "GET /other/?sizes", "GET /?list&delimiter=%2F"].map(String::from);
    let users = [
        ("reader --role read", [&reads("shop/a")[..], &lists("shop/")].concat(), writes("shop/a").to_vec()),
        ("objects --role write --objects-only", all("shop/a", "shop/"), Vec::new()),
        (
            "tenant --role write --prefix shop/own/",
            all("shop/own/a", "shop/own/"),
            [&all("shop/a", "shop/")[..], &all("other/a", "other/"), &settings].concat(),
        ),
    ];
    let app = closed.signer("app", PASSWORD);
    for (user, allowed, denied) in users {
        let secret = closed.kvadmin(&format!("user add {user} --s3"));
        let signer = closed.signer(user.split(' ').next().unwrap(), &secret);
        let bearer = format!("Bearer {secret}");
        let removal = ["DELETE /shop/own/a?versionId=ID".to_owned()];
        for (requests, status) in [(&allowed[..], 200), (&denied[..], 403), (&removal[..], 400)] {
            for request in requests {
                let mut request = request.clone();
                let path = request.split([' ', '?']).nth(1).unwrap().to_owned();
                if !path.ends_with('/') {
                    app.send(&format!("PUT {path}"), &[], "1").await.ok();
                    let history = app.ask(&format!("GET {path}?history&limit=1")).await.ok().json();
                    request = request.replace("ID", history["versions"][0]["id"].as_str().unwrap());
                }
                let with_token = http.send(&request, &[("authorization", &bearer)], "").await;
                assert_eq!(
                    [signer.ask(&request).await.status, with_token.status],
                    [status; 2],
                    "{user}: {request}"
                );
            }
        }
    }
}

/// Catches: a program that gets a page instead of its error; a way to a page that is turned off.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_browser_is_led_to_the_page() {
    let html = ("accept", "text/html,*/*;q=0.8");
    for is_enabled in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let node = Launch::new(dir.path()).setting("web.browser", is_enabled).start();
        let http = HttpClient::new(&node.listen);
        assert_eq!(
            http.send("GET /", &[html], "").await.header("location"),
            is_enabled.then_some("/?browse")
        );
        http.send("GET /?list", &[html], "").await.ok();
        for headers in [&[][..], &[("accept", "*/*")], &[html, ("user-agent", "Java/17")]] {
            assert_eq!(http.send("GET /", headers, "").await.status, 400);
        }
    }
}
