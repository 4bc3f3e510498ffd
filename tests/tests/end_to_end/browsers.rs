//! Pages of other web sites in a real browser. Needs `chromium`; without it, the test says that it is skipped.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use kv_tests::s3::{S3Client, begin};
use kv_tests::{Launch, Node};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

/// Runs the function `attempts` of a page, which is given the address of the node. Reports which of them have succeeded.
const FRAME: &str = r#"<body><script type="module">
const ok = async (url, options) => {
    const answer = await fetch(url, options);
    if (!answer.ok) throw 0;
    return answer;
};
const loads = (tag, src) => new Promise((onload, onerror) =>
    document.body.append(Object.assign(document.createElement(tag), { src, onload, onerror })));
SCRIPT
const got = [];
for (const [name, attempt] of Object.entries(attempts("http://NODE"))) await attempt().then(() => got.push(name), () => {});
await fetch("/got/" + got.join());
</script>"#;

/// Tries to read and to write in each way that a page has, also through the name of its own site.
const INTRUDER: &str = r#"
const batch = JSON.stringify({ ops: [{ put: "batch", value: "" }] });
const ways = (site, base) => ({
    [site + "-get"]: () => ok(base + "/secret.gif"),
    [site + "-put"]: () => ok(base + "/put", { method: "PUT", body: "" }),
    [site + "-batch"]: () => ok(base + "/?batch", { method: "POST", body: batch, headers: { "Content-Type": "application/json" } }),
    [site + "-blind"]: () => ok(base + "/?batch", { method: "POST", body: batch, mode: "no-cors" }),
    [site + "-image"]: () => loads("img", base + "/secret.gif"),
    [site + "-script"]: () => loads("script", base + "/secret.js"),
});
const attempts = node => ({ ...ways("other", node), ...ways("rebound", "") });"#;

/// Does what the page of an application does, and then tries all else. `signed` has the URLs and forms that it was given.
const APPLICATION: &str = r#"
const put = (url, body) => ok(url, { method: "PUT", body });
const post = (url, fields, options) => {
    const body = new FormData();
    for (const [name, value] of fields) body.append(name, value);
    body.append("file", new Blob(["by form"]), "form.txt");
    return ok(url, { method: "POST", body, ...options });
};
const attempts = node => ({
    put: () => put(signed.put, new Blob(["by put"], { type: "text/plain" })),
    parts: async () => {
        let parts = "";
        for (const [at, body] of [new Uint8Array(5 << 20), "end"].entries()) {
            const etag = (await put(signed.parts[at], body)).headers.get("ETag");
            parts += `<Part><PartNumber>${at + 1}</PartNumber><ETag>${etag}</ETag></Part>`;
        }
        await ok(signed.complete, { method: "POST", body: `<CompleteMultipartUpload>${parts}</CompleteMultipartUpload>` });
    },
    form: () => post(node + "/site", signed.form),
    image: () => loads("img", node + "/site/img/a.gif"),
    sound: () => new Promise((resolve, onerror) => {
        const sound = Object.assign(new Audio(node + "/site/img/a.wav"), { onerror });
        sound.onloadedmetadata = () => { sound.currentTime = 500; sound.play().catch(onerror); };
        sound.ontimeupdate = () => sound.currentTime > 500.1 ? resolve() : sound.currentTime < 500 && onerror();
    }),
    secretImage: () => loads("img", node + "/site/secret.gif"),
    secret: () => ok(node + "/site/secret.gif"),
    list: () => ok(node + "/site?list-type=2&prefix=img/"),
    nativeList: () => ok(node + "/site/img/?list"),
    nativePut: () => put(node + "/site/img/native", ""),
    anonymousGet: () => ok(signed.anonymousGet),
    anonymousPut: () => put(signed.anonymousPut, ""),
    anonymousForm: () => post(node + "/site", signed.anonymousForm, { mode: "no-cors" }),
    otherBucket: () => put(signed.otherBucket, ""),
    rebound: () => ok("/site/secret.gif"),
});"#;

pub(crate) const GIF: &[u8] = b"GIF89a\x01\0\x01\0\0\0\0,\0\0\0\0\x01\0\x01\0\0\x02\x02D\x01\0;";

/// The web site `app.example`.
struct OtherSite {
    listener: TcpListener,
    origin: String,
}

impl OtherSite {
    /// Returns `None` if there is no browser.
    async fn new() -> Option<Self> {
        if Command::new("chromium").arg("--version").output().is_err() {
            kv_tests::report_skipped("chromium is not installed");
            return None;
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Some(Self {
            origin: format!("http://app.example:{}", listener.local_addr().unwrap().port()),
            listener,
        })
    }

    /// Opens a page with this script. Returns the names of the attempts that have succeeded.
    async fn visit(self, script: &str, node: &Node, dir: &Path) -> String {
        let (report, mut reports) = mpsc::unbounded_channel();
        let page = FRAME.replace("NODE", &node.listen).replace("SCRIPT", script);
        tokio::spawn(serve_site(self.listener, page, node.listen.clone(), report));
        let mut browser = Command::new("chromium");
        browser.args([
            "--headless",
            "--no-proxy-server",
            "--disable-background-networking",
            "--disable-component-update",
        ]);
        browser.args([
            "--disable-quic",
            "--no-first-run",
            "--mute-audio",
            "--autoplay-policy=no-user-gesture-required",
        ]);
        browser.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        browser.arg("--host-resolver-rules=MAP app.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
        browser
            .arg(format!("--user-data-dir={}", dir.join("profile").display()))
            .arg(format!("{}/page", self.origin));
        let mut browser = browser.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let got = tokio::time::timeout(Duration::from_secs(180), reports.recv()).await;
        browser.kill().unwrap();
        browser.wait().unwrap();
        assert!(got.is_ok(), "the page has sent no report");
        got.unwrap().unwrap()
    }
}

/// Serves the page, and takes its report. All other requests go to the node, as they would once the name of the site points to it.
async fn serve_site(
    listener: TcpListener,
    page: String,
    node: String,
    report: mpsc::UnboundedSender<String>,
) {
    while let Ok((mut browser, _)) = listener.accept().await {
        let answer = format!("HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n{page}");
        let node = node.clone();
        let report = report.clone();
        tokio::spawn(async move {
            let mut first = vec![0; 4096];
            let read = browser.read(&mut first).await?;
            let request = String::from_utf8_lossy(&first[..read]);
            if let Some(rest) = request.strip_prefix("GET /got/") {
                _ = report.send(rest.split(' ').next().unwrap().into());
                return Ok(());
            }
            if request.starts_with("GET /page ") {
                return browser.write_all(answer.as_bytes()).await;
            }
            // Otherwise the report could follow on this connection.
            let request = request
                .replacen("\r\n", "\r\nConnection: close\r\n", 1)
                .replace("Connection: keep-alive\r\n", "");
            let mut node = TcpStream::connect(node).await?;
            node.write_all(request.as_bytes()).await?;
            tokio::io::copy_bidirectional(&mut browser, &mut node).await.map(drop)
        });
    }
}

/// Catches: a page that reads or changes keys. With the settings that allow it, the same page must succeed.
#[tokio::test(flavor = "multi_thread")]
async fn page_of_another_site_reaches_nothing_unless_it_is_listed() {
    for (setting, expected, keys) in [
        ("", "", 2),
        ("web.origins", "other-get,other-put,other-batch", 4),
        ("web.hosts", "rebound-get,rebound-put,rebound-batch,rebound-image", 4),
    ] {
        let Some(site) = OtherSite::new().await else { return };
        let dir = tempfile::tempdir().unwrap();
        let launch = Launch::new(&dir.path().join("data"));
        let node = match setting {
            "web.origins" => launch.setting(setting, &site.origin).start(),
            "web.hosts" => launch.setting(setting, "app.example").start(),
            _ => launch.start(),
        };
        node.client()
            .commit(kv_client::Batch::new().put("secret.gif", GIF).put("secret.js", "1"))
            .await
            .unwrap();
        assert_eq!(site.visit(INTRUDER, &node, dir.path()).await, expected);
        assert_eq!(node.client().count(kv_client::Scan::all()).await, Ok(keys));
    }
}

/// Returns ten minutes of silence.
pub(crate) fn sound() -> Vec<u8> {
    let bytes = 600 * 8_000_u32;
    let format = b"WAVEfmt \x10\0\0\0\x01\0\x01\0\x40\x1f\0\0\x40\x1f\0\0\x01\0\x08\0data";
    [&b"RIFF"[..], &(bytes + 36).to_le_bytes(), format, &bytes.to_le_bytes(), &vec![128; bytes as usize]]
        .concat()
}

/// Catches: a header for which a browser refuses an upload, an image or a seek; a CORS rule or a policy that opens more.
#[tokio::test(flavor = "multi_thread")]
async fn page_uploads_and_shows_what_its_bucket_allows_and_nothing_else() {
    for requires_tokens in [false, true] {
        let Some(site) = OtherSite::new().await else { return };
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let node = Node::start(&data);
        let files = kv_client::Batch::new().put("site/img/a.gif", GIF).put("site/img/a.wav", sound());
        node.client().commit(files.put("site/secret.gif", GIF).put("other/", "")).await.unwrap();
        let secret = node.kvadmin(["user", "add", "app", "--s3", "--role", "write"]).expect_code(0);
        node.kvadmin(["bucket", "set", "site", "--public", "img/", "--allow-origin", &site.origin])
            .expect_code(0);
        node.terminate().expect_code(0);
        let node = Launch::new(&data).setting("require_tokens", requires_tokens).start();
        let anonymous = S3Client::new(&node.listen);
        let app = anonymous.as_user("app", secret.trim());
        let upload = begin(&app, "/site/up/parts").await;
        let form = |s3: &S3Client, key: &str| {
            s3.form_fields(&format!(r#"{{"bucket": "site", "key": "{key}"}}"#), &[("key", key)])
        };
        let signed = json!({
            "put": app.presigned("PUT /site/up/put"),
            "parts": ([1, 2].map(|part| app.presigned(&format!("PUT {upload}&partNumber={part}")))),
            "complete": app.presigned(&format!("POST {upload}")),
            "form": form(&app, "up/form"),
            "anonymousGet": anonymous.presigned("GET /site/secret.gif"),
            "anonymousPut": anonymous.presigned("PUT /site/up/anonymous"),
            "anonymousForm": form(&anonymous, "up/anonymous"),
            "otherBucket": app.presigned("PUT /other/a"),
        });
        let got = site.visit(&format!("const signed = {signed};{APPLICATION}"), &node, dir.path()).await;
        assert_eq!(got, "put,parts,form,image,sound", "requires_tokens: {requires_tokens}");
        let listed = app.ask("GET /site").await.ok();
        assert_eq!(
            listed.fields("Key"),
            ["img/a.gif", "img/a.wav", "secret.gif", "up/form", "up/parts", "up/put"]
        );
        assert_eq!(listed.fields("Size")[3..], ["7", "5242883", "6"]);
        assert!(app.ask("GET /other").await.ok().fields("Key").is_empty());
    }
}
