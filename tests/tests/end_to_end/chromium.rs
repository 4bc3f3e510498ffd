//! A real browser for the tests of the pages. `KV_PICTURES` names a directory for screenshots.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use base64::Engine as _;
use kv_tests::{files, wait};
use serde_json::{Value, json};

/// A name of this machine. With plain HTTP, its pages are no secure context.
pub(crate) const NAMED_HOST: &str = "store.test";

/// A browser with one tab, controlled by its DevTools protocol.
pub(crate) struct Browser {
    process: Child,
    answers: BufReader<ChildStdout>,
    session: Value,
    calls: u64,
    pub(crate) events: Vec<Value>,
}

impl Browser {
    /// Returns `None` if there is no browser.
    pub(crate) fn start(profile: &Path) -> Option<Self> {
        if Command::new("chromium").arg("--version").output().is_err() {
            kv_tests::report_skipped("chromium is not installed");
            return None;
        }
        // The protocol uses the descriptors 3 and 4.
        let script = "exec chromium --headless --no-sandbox --no-proxy-server --remote-debugging-pipe \"$@\" 3<&0 4>&1 >&2";
        let mut command = Command::new("sh");
        command.args([
            "-c",
            script,
            "sh",
            &format!("--host-resolver-rules=MAP {NAMED_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.*"),
        ]);
        command.arg(format!("--user-data-dir={}", profile.display()));
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        let mut browser = Self { process, answers, session: Value::Null, calls: 0, events: Vec::new() };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        browser.session = browser.call("Target.attachToTarget", json!({ "targetId": tab, "flatten": true }))
            ["sessionId"]
            .take();
        for domain in ["Runtime", "Log", "Network", "Page"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        Some(browser)
    }

    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.try_call(method, params).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, params: Value) -> Result<Value, Value> {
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
                return if message["error"].is_null() { Ok(message["result"].take()) } else { Err(message) };
            }
            self.events.push(message);
        }
    }

    pub(crate) fn value_of(&mut self, expression: &str) -> Value {
        self.call(
            "Runtime.evaluate",
            json!({ "expression": expression, "returnByValue": true, "awaitPromise": true }),
        )["result"]["value"]
            .take()
    }

    pub(crate) fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    /// Slows uploads down, so that a test can see one in progress. `None` lifts the limit.
    pub(crate) fn limit_uploads(&mut self, bytes_per_second: Option<i64>) {
        let limit = bytes_per_second.unwrap_or(-1);
        self.call(
            "Network.emulateNetworkConditions",
            json!({ "offline": false, "latency": 0, "downloadThroughput": -1, "uploadThroughput": limit }),
        );
    }

    /// Delays each answer.
    pub(crate) fn delay_answers(&mut self, milliseconds: u32) {
        self.call(
            "Network.emulateNetworkConditions",
            json!({ "offline": false, "latency": milliseconds, "downloadThroughput": -1, "uploadThroughput": -1 }),
        );
    }

    /// Waits until an expression is true.
    #[track_caller]
    pub(crate) fn wait_until(&mut self, condition: &str) {
        let look = format!(
            "(() => {{ try {{ if ({condition}) return true }} catch {{}} return document.body?.innerText }})()"
        );
        let look = json!({ "expression": look, "returnByValue": true });
        // The call fails if a new page replaces the old one meanwhile.
        wait().block_until(
            || (condition, self.try_call("Runtime.evaluate", look.clone()).unwrap_or_else(|error| error)),
            |(_, answer)| answer["result"]["value"] == true,
        );
    }

    /// Waits until the page has this text.
    #[track_caller]
    pub(crate) fn wait_for(&mut self, text: &str) {
        self.wait_until(&format!("document.body.innerText.includes({})", json!(text)));
    }

    /// Returns the URLs of the requests in [`Browser::events`].
    pub(crate) fn requested(&self) -> impl Iterator<Item = &str> {
        self.events.iter().filter_map(|event| event["params"]["request"]["url"].as_str())
    }

    pub(crate) fn press(&mut self, key: &str, code: u32) {
        let text = match key {
            "Enter" => "\r",
            " " => " ",
            _ => "",
        };
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text }),
            );
        }
    }

    /// Shows the page in each width and colour scheme. Checks that it does not scroll sideways, and shows no missing figure.
    pub(crate) fn check_screens(&mut self, name: &str) {
        let mut backgrounds = Vec::new();
        for (width, scheme) in [(400, "light"), (400, "dark"), (1400, "dark"), (1400, "light")] {
            let screen = json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
            self.call("Emulation.setDeviceMetricsOverride", screen);
            let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
            self.call("Emulation.setEmulatedMedia", features);
            self.wait_until(&format!("innerWidth === {width}"));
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
