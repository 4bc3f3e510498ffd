//! The status page in a real browser. Needs `chromium`; without it, the test says that it is skipped.
//!
//! `KV_PICTURES` names a directory for screenshots.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use base64::Engine as _;
use kv_tests::{Cluster, NO_NODE, files, kvadmin, next_node, programs};
use serde_json::{Value, json};

use super::{noise, status_when};

/// A browser with one tab, controlled by its DevTools protocol.
struct Browser {
    process: Child,
    answers: BufReader<ChildStdout>,
    session: Value,
    calls: u64,
    events: Vec<Value>,
}

impl Browser {
    fn start(profile: &Path) -> Self {
        // The protocol uses the descriptors 3 and 4.
        let script = "exec chromium --headless --no-sandbox --no-proxy-server --remote-debugging-pipe \"$@\" 3<&0 4>&1 >&2";
        let mut command = Command::new("sh");
        command.args(["-c", script, "sh", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"]);
        command.arg(format!("--user-data-dir={}", profile.display()));
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        let mut browser = Self { process, answers, session: Value::Null, calls: 0, events: Vec::new() };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        browser.session = browser.call("Target.attachToTarget", json!({ "targetId": tab, "flatten": true }))
            ["sessionId"]
            .take();
        for domain in ["Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method });
        call["params"] = params;
        if !self.session.is_null() {
            call["sessionId"] = self.session.clone();
        }
        write!(self.process.stdin.as_ref().unwrap(), "{call}\0").unwrap();
        loop {
            let mut message = Vec::new();
            self.answers.read_until(0, &mut message).unwrap();
            let mut message: Value = serde_json::from_slice(message.strip_suffix(b"\0").unwrap()).unwrap();
            if message["id"] == self.calls {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
            self.events.push(message);
        }
    }

    fn value_of(&mut self, expression: &str) -> Value {
        self.call("Runtime.evaluate", json!({ "expression": expression, "returnByValue": true }))["result"]["value"].take()
    }

    /// Waits until the page has this text.
    fn wait_for(&mut self, text: &str) {
        for _ in 0..600 {
            if self.value_of("document.body?.innerText").as_str().is_some_and(|page| page.contains(text)) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        unreachable!("no {text:?} in {}, after {:?}", self.value_of("document.body.innerText"), self.events);
    }

    fn press(&mut self, key: &str, code: u32) {
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code }),
            );
        }
    }

    /// Shows the page in each width and colour scheme. Checks that a slider is reached and moved by keyboard, that there
    /// is no error, and that all requests go to `url`.
    fn inspect(&mut self, name: &str, url: &str, text: &str, slider: &str) {
        let mut backgrounds = Vec::new();
        for (width, scheme) in [(400, "light"), (400, "dark"), (1400, "light"), (1400, "dark")] {
            let screen = json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
            self.call("Emulation.setDeviceMetricsOverride", screen);
            self.call(
                "Emulation.setEmulatedMedia",
                json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }),
            );
            self.value_of("document.body.textContent = ''");
            self.events.clear();
            self.call("Page.navigate", json!({ "url": url }));
            self.wait_for(text);
            assert!(
                self.value_of("document.documentElement.scrollWidth").as_u64().unwrap() <= width,
                "{name}"
            );
            let page = self.value_of("document.body.innerText").to_string();
            assert!(
                ["undefined", "NaN", "null", "Infinity"].iter().all(|slip| !page.contains(slip)),
                "{page}"
            );
            backgrounds.push(self.value_of("getComputedStyle(document.body).backgroundColor"));
            if let Some(pictures) = std::env::var_os("KV_PICTURES") {
                let picture = self.call("Page.captureScreenshot", json!({ "captureBeyondViewport": true }));
                let picture =
                    base64::engine::general_purpose::STANDARD.decode(picture["data"].as_str().unwrap());
                files::write(
                    &Path::new(&pictures).join(format!("{name}-{width}-{scheme}.png")),
                    &picture.unwrap(),
                );
            }
            assert!((0..12).any(|_| {
                self.press("Tab", 9);
                self.value_of("document.activeElement.id") == slider
            }));
            let before = self.value_of("document.activeElement.ariaValueText");
            self.press("ArrowLeft", 37);
            assert_ne!(self.value_of("document.activeElement.ariaValueText"), before);
            for event in &self.events {
                let method = event["method"].as_str().unwrap_or_default();
                assert!(
                    !["Runtime.exceptionThrown", "Runtime.consoleAPICalled", "Log.entryAdded"]
                        .contains(&method),
                    "{event}"
                );
                let asked = event["params"]["request"]["url"].as_str().unwrap_or(url);
                assert!(asked.starts_with(url) || asked.starts_with("data:"), "{asked}");
            }
        }
        assert_ne!(backgrounds[0], backgrounds[1]);
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // This closes the pipe, and the browser ends.
        drop(self.process.wait());
    }
}

/// Catches: a page that scrolls sideways, needs a pointer, loads from elsewhere, fails on a missing figure, or looks
/// healthy while its node is dead; a legend without colours; a lost node without a next step.
#[tokio::test(flavor = "multi_thread")]
async fn page_and_report_can_be_read_on_any_screen() {
    if Command::new("chromium").arg("--version").output().is_err() {
        return kv_tests::report_skipped("chromium is not installed");
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode).setting("engine.keep_versions", 20);
    let mut cluster = cluster
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "4MiB")
        .start();
    let (client, leader) = (cluster.client(), cluster.leader().await);
    let (viewed, mut browser) = (next_node(leader), Browser::start(&dir.path().join("profile")));
    for number in 0..120 {
        client.put(format!("secret/{}", number % 50), noise(400_000 + number)).await.unwrap();
        client.get("secret/0").await.unwrap();
    }
    cluster.nodes[&viewed].kvadmin(["flush"]).expect_code(0);
    status_when(&cluster.nodes[&viewed], |now| now.load.reads_per_s.len() > 2);
    let url = format!("http://{}/", cluster.nodes[&viewed].http);
    browser.inspect("healthy", &url, "Nothing is wrong.", "time");
    browser.wait_for("3 of 3 voters answer. The cluster keeps working if one fails.");
    let lines = "['#segments', '#marks'].map(id => getComputedStyle(document.querySelector(`${id} .open`)).borderBottom)";
    let lines = browser.value_of(lines);
    assert!(lines[0].is_string() && lines[0] == lines[1], "the legend lacks the colour: {lines}");
    cluster.kill(leader);
    browser.wait_for("Dashed lines: node");
    browser.inspect("lost", &url, "If one more fails, writes stop.", "time");
    browser.wait_for("start it, or check");
    let (data, report) = (cluster.data_dir(viewed), dir.path().join("report.html"));
    let write_report = || {
        kvadmin(
            NO_NODE,
            [
                "report".as_ref(),
                "--data-dir".as_ref(),
                data.as_os_str(),
                "--out".as_ref(),
                report.as_os_str(),
            ],
        )
    };
    write_report().fails_with_code(1, &["is in use"]);
    cluster.terminate();
    browser.wait_for("The node does not answer");
    write_report().expect_code(0);
    assert!(!String::from_utf8(files::read(&report)).unwrap().contains("secret"));
    browser.inspect("report", &format!("file://{}", report.display()), "19 live", "state");
}
