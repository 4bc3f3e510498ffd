//! Pages of other web sites in a real browser. Needs `chromium`; without it, the test says that it is skipped.

use std::process::Command;

use kv_tests::{Launch, Node};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Tries to read and to write in each way that a page has. Shows which reads have succeeded.
const PAGE: &str = r#"<body><script type="module">
const got = [], loads = (tag, src) => new Promise((onload, onerror) =>
    document.body.append(Object.assign(document.createElement(tag), { src, onload, onerror })));
const batch = JSON.stringify({ ops: [{ put: "batch", value: "" }] });
for (const [site, base] of [["other", "http://NODE"], ["rebound", ""]]) {
    const ok = async (path, options) => { if (!(await fetch(base + path, options)).ok) throw 0; };
    const attempts = {
        get: () => ok("/secret.gif"),
        put: () => ok("/put", { method: "PUT", body: "" }),
        batch: () => ok("/?batch", { method: "POST", body: batch, headers: { "Content-Type": "application/json" } }),
        blind: () => ok("/?batch", { method: "POST", body: batch, mode: "no-cors" }),
        image: () => loads("img", base + "/secret.gif"),
        script: () => loads("script", base + "/secret.js"),
    };
    for (const [name, attempt] of Object.entries(attempts)) await attempt().then(() => got.push(site + " " + name), () => {});
}
document.body.textContent = "got: " + got.join() + ".";
</script>"#;

const GIF: &[u8] = b"GIF89a\x01\0\x01\0\0\0\0,\0\0\0\0\x01\0\x01\0\0\x02\x02D\x01\0;";

/// Serves the page. All other requests go to the node, as they would once the name of the site points to it.
async fn serve_site(listener: TcpListener, node: String) {
    while let Ok((mut browser, _)) = listener.accept().await {
        let node = node.clone();
        tokio::spawn(async move {
            let mut first = vec![0; 4096];
            let read = browser.read(&mut first).await?;
            if first.starts_with(b"GET /page ") {
                let page = PAGE.replace("NODE", &node);
                return browser
                    .write_all(format!("HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n{page}").as_bytes())
                    .await;
            }
            let mut node = TcpStream::connect(node).await?;
            node.write_all(&first[..read]).await?;
            tokio::io::copy_bidirectional(&mut browser, &mut node).await.map(drop)
        });
    }
}

/// Opens the page on the site `app.example`. Returns what it has got, and the number of keys afterwards.
async fn visit(start: impl FnOnce(Launch, &str) -> Node) -> (String, u64) {
    let (dir, listener) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let site = format!("http://app.example:{}", listener.local_addr().unwrap().port());
    let node = start(Launch::new(&dir.path().join("data")), &site);
    node.client().commit(kv_client::Batch::new().put("secret.gif", GIF).put("secret.js", "1")).await.unwrap();
    tokio::spawn(serve_site(listener, node.listen.clone()));
    let mut browser = Command::new("chromium");
    browser.args([
        "--headless",
        "--no-sandbox",
        "--no-proxy-server",
        "--virtual-time-budget=30000",
        "--dump-dom",
    ]);
    browser.arg("--host-resolver-rules=MAP app.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
    browser
        .arg(format!("--user-data-dir={}", dir.path().join("profile").display()))
        .arg(format!("{site}/page"));
    let page = String::from_utf8(tokio::task::block_in_place(|| browser.output()).unwrap().stdout).unwrap();
    let got = page.split_once("<body>got: ").unwrap().1.split_once('.').unwrap().0;
    (got.into(), node.client().count(kv_client::Scan::all()).await.unwrap())
}

/// Catches: a page that reads or changes keys. With the settings that allow it, the same page must succeed.
#[tokio::test(flavor = "multi_thread")]
async fn page_of_another_site_reaches_nothing_unless_it_is_listed() {
    if Command::new("chromium").arg("--version").output().is_err() {
        return kv_tests::report_skipped("chromium is not installed");
    }
    assert_eq!(visit(|launch, _| launch.start()).await, (String::new(), 2));
    let listed = visit(|launch, site| launch.setting("web.origins", site).start()).await;
    assert_eq!(listed, ("other get,other put,other batch".into(), 4));
    let named = visit(|launch, _| launch.setting("web.hosts", "app.example").start()).await;
    assert_eq!(named, ("rebound get,rebound put,rebound batch,rebound image".into(), 4));
}
