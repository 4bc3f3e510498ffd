//! The data browser in Chromium, and the commands of `kvadmin` that do the same.

mod access_keys;
mod management;
mod objects;
mod past;
mod present_state;
mod rights;
mod transfers;

use std::path::{Path, PathBuf};

use kv_client::Client;
use kv_tests::{Launch, Node, files, wait};
use serde_json::json;
use tempfile::TempDir;

use crate::chromium::Browser;

/// A person in front of the page of a node that requires tokens.
struct Visit {
    browser: Browser,
    node: Node,
    /// Tokens of an administrator, and of the S3 user `ann`, who may write `shop/` and `logs/2026-`.
    admin: String,
    ann: String,
    dir: TempDir,
}

impl Visit {
    /// `prepare`: commands of `kvadmin` that run before tokens are required.
    fn begin(prepare: &[&str]) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let browser = Browser::start(&dir.path().join("profile"))?;
        let node = Node::start(&dir.path().join("data"));
        let run = |line: &str| node.kvadmin(line.split(' ')).expect_code(0).trim().to_owned();
        let admin = run("user add root --role admin");
        let ann = run("user add ann --s3 --role write --prefix shop/ --prefix logs/2026-*");
        prepare.iter().for_each(|line| drop(run(line)));
        node.terminate().expect_code(0);
        let node = Launch::new(&dir.path().join("data")).setting("require_tokens", true).start();
        let mut visit = Self { browser, node, admin, ann, dir };
        visit.arrive_at("127.0.0.1");
        Some(visit)
    }

    /// Opens the page of an open store.
    fn begin_open() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mut browser = Browser::start(&dir.path().join("profile"))?;
        let node = Node::start(&dir.path().join("data"));
        browser.open(&format!("http://{}/", node.listen));
        browser.wait_for("There are no keys yet.");
        Some(Self { browser, node, admin: String::new(), ann: String::new(), dir })
    }

    fn allow_downloads(&mut self) {
        let saving = json!({ "behavior": "allow", "downloadPath": self.dir.path().join("saved") });
        self.browser.call("Browser.setDownloadBehavior", saving);
    }

    /// Holds each request whose path begins with this text, until the page calls `release()`.
    fn hold_requests(&mut self, start: &str) {
        self.browser.value_of(&format!(
            "{{ const send = fetch, {{ promise, resolve }} = Promise.withResolvers(); window.release = resolve; \
             window.fetch = async (path, options) => (path.startsWith({}) && await promise, send(path, options)) }}",
            json!(start)
        ));
    }

    /// Lets each change reach the node, and then fail as after a broken connection.
    fn lose_answers_to_changes(&mut self) {
        self.browser.value_of(
            "{ const send = fetch; window.fetch = (path, options) => \
             send(path, options).then(answer => options.method ? Promise.reject(new TypeError()) : answer) }",
        );
    }

    /// Enters the bare address of the node, with this name for its host.
    fn arrive_at(&mut self, host: &str) {
        self.allow_downloads();
        self.browser.open(&format!("http://{host}:{}/", self.node.listen.rsplit_once(':').unwrap().1));
        self.browser.wait_for("Sign in with the token");
    }

    fn sign_in(&mut self, token: &str) {
        self.type_into("Token", token);
        self.browser.press("Enter", 13);
    }

    fn sign_in_with_key(&mut self, access_key: &str, secret_key: &str) {
        self.type_into("Access key", access_key);
        self.type_into("Secret key", secret_key);
        self.browser.press("Enter", 13);
    }

    /// Moves the focus to the last visible input whose label begins with this text.
    #[track_caller]
    fn focus(&mut self, label: &str) {
        let has_label =
            format!("(it.ariaLabel ?? it.labels[0]?.textContent)?.trim().startsWith({})", json!(label));
        let found = format!(
            "[...document.querySelectorAll('input, select, textarea')].findLast(it => it.checkVisibility() && {has_label})"
        );
        self.browser.wait_until(&format!("({found}.focus(), document.activeElement === {found})"));
    }

    /// Replaces the text of an input.
    #[track_caller]
    fn type_into(&mut self, label: &str, text: &str) {
        self.focus(label);
        self.browser.value_of("document.activeElement.select()");
        self.browser.call("Input.insertText", json!({ "text": text }));
    }

    /// Selects the row of a key or folder, by keyboard.
    #[track_caller]
    fn select(&mut self, key: &str) {
        self.focus(&format!("Select {key}"));
        self.browser.press(" ", 32);
    }

    /// Returns the content of a downloaded file.
    #[track_caller]
    fn saved(&self, name: &str) -> Vec<u8> {
        let path = self.dir.path().join("saved").join(name);
        wait().block_until(|| path.exists(), |is_there| *is_there);
        files::read(&path)
    }

    fn client(&self) -> Client {
        Client::builder().endpoints([&self.node.listen]).token(&self.admin).build().unwrap()
    }

    /// Types into the field that has the focus, and presses Enter.
    fn enter(&mut self, text: &str) {
        self.browser.wait_until("document.activeElement.tagName === 'INPUT'");
        self.browser.call("Input.insertText", json!({ "text": text }));
        self.browser.press("Enter", 13);
    }

    /// Uses the last visible link or button with this text, by keyboard.
    #[track_caller]
    fn choose(&mut self, text: &str) {
        let all = "[...document.querySelectorAll('a, button')]";
        let found = format!(
            "{all}.findLast(it => it.checkVisibility({{ visibilityProperty: true }}) && it.textContent === {})",
            json!(text)
        );
        self.browser.wait_until(&format!("({found}.focus(), document.activeElement === {found})"));
        self.browser.press("Enter", 13);
    }

    #[track_caller]
    fn wait_for_heading(&mut self, text: &str) {
        self.browser.wait_until(&format!("document.querySelector('h1').textContent === {}", json!(text)));
    }

    fn go_to(&mut self, fragment: &str) {
        self.browser.value_of(&format!("location.hash = {}", json!(fragment)));
    }

    fn drop_on_page(&mut self, paths: &[&Path]) {
        let data = json!({ "items": [], "files": paths, "dragOperationsMask": 1 });
        for kind in ["dragEnter", "dragOver", "drop"] {
            self.browser
                .call("Input.dispatchDragEvent", json!({ "type": kind, "x": 300, "y": 400, "data": data }));
        }
    }

    fn file(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.dir.path().join(name);
        files::make_dir(path.parent().unwrap(), 0o755);
        files::write(&path, content);
        path
    }

    /// Checks that no script has failed, and that neither a token nor a request has gone astray.
    fn end(mut self) {
        assert_eq!(self.browser.value_of("document.cookie + localStorage.length"), "0");
        let own = self.browser.value_of("location.origin + '/'").as_str().unwrap().to_owned();
        for url in self.browser.requested() {
            assert!(url.trim_start_matches("blob:").starts_with(&own) || url.starts_with("data:"), "{url}");
            assert!(!url.contains("kvnode_"), "{url}");
        }
        for event in &self.browser.events {
            let is_refused = event["params"]["entry"]["source"] == "security";
            assert!(event["method"] != "Runtime.exceptionThrown" && !is_refused, "{event}");
        }
    }
}
