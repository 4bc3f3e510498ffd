//! The first visit, with the access key and the password from Compose.

use bytes::Bytes;
use kv_tests::http::HttpClient;
use kv_tests::{Launch, files, noise};
use serde_json::json;

use super::Visit;
use crate::browsers::GIF;
use crate::chromium::{Browser, NAMED_HOST};

const COMPOSE: &str = include_str!("../../../../deploy/compose.yaml");
/// It is longer than a block of SHA-256, so HMAC hashes it first.
const PASSWORD: &str = "correct-horse-battery-staple-correct-horse-battery-staple-0123456789";

/// Starts a node with the variables of `compose.yaml`, where only the secret key is set.
fn begin_with_compose() -> Option<Visit> {
    let dir = tempfile::tempdir().unwrap();
    let browser = Browser::start(&dir.path().join("profile"))?;
    let mut launch = Launch::new(&dir.path().join("data"));
    let variables = COMPOSE.lines().filter_map(|line| line.trim().split_once(": "));
    for (name, value) in variables.filter(|(name, _)| name.starts_with("KVNODE_") && *name != "KVNODE_LISTEN")
    {
        let default = value.split_once(":-").map_or(value, |(_, default)| default).trim_matches(['"', '}']);
        launch = launch.env(name, if name == "KVNODE_S3_SECRET_KEY" { PASSWORD } else { default });
    }
    let node = launch.start();
    let admin = String::from_utf8(files::read(&node.dir.join("node-admin.token"))).unwrap().trim().into();
    Some(Visit { browser, node, admin, ann: String::new(), dir })
}

/// Returns the request for the link in the input with this label.
pub(super) fn link_in(visit: &mut Visit, label: &str) -> String {
    visit.focus(label);
    let link = visit.browser.value_of("document.activeElement.value.replace(location.origin, 'GET ')");
    link.as_str().unwrap().into()
}

/// Catches: a signature that needs `crypto.subtle`, a right clock or a plain name; a secret key in a request; a long value
/// that is read into memory first.
#[tokio::test(flavor = "multi_thread")]
async fn key_from_compose_leads_to_a_public_photo_and_a_shared_link() {
    const PHOTO: &str = "cät (1)+~*.gif";
    let Some(mut visit) = begin_with_compose() else { return };
    let wrong_clock = "{ const now = Date.now; Date.now = () => now() - 30 * 3600e3 }";
    visit.browser.call("Page.addScriptToEvaluateOnNewDocument", json!({ "source": wrong_clock }));
    visit.arrive_at(NAMED_HOST);
    assert_eq!(visit.browser.value_of("isSecureContext"), false);
    visit.sign_in(PASSWORD);
    visit.browser.wait_for("This is no token");
    visit.sign_in_with_key("app", "wrong password");
    visit.browser.wait_for("check the secret key");
    assert_eq!(visit.browser.value_of("sessionStorage.length"), 0);
    visit.sign_in_with_key("app", PASSWORD);
    visit.choose("shop/");
    visit.wait_for_heading("shop/");
    // The first request after a reload has the wrong time.
    visit.browser.value_of("document.querySelector('h1').remove()");
    visit.browser.call("Page.reload", json!({}));
    visit.wait_for_heading("shop/");
    visit.drop_on_page(&[&visit.file(PHOTO, GIF)]);
    visit.browser.wait_for("Stored 1 file");
    visit.choose("Close");
    visit.choose(PHOTO);
    visit.browser.wait_until("document.querySelector('img').naturalWidth === 1");
    assert_eq!(visit.browser.value_of("document.body.innerText.includes('public')"), false);

    let stranger = HttpClient::new(&visit.node.listen);
    let host = visit.browser.value_of("location.host");
    let host = [("host", host.as_str().unwrap())];
    visit.choose("Share");
    let shared = link_in(&mut visit, "Link");
    assert_eq!(stranger.send(&shared, &host, "").await.ok().body, GIF);
    visit.choose("Copy");
    visit.browser.wait_for("Copied");
    visit.browser.press("Escape", 27);
    let unsigned = shared.split_once('?').unwrap().0;
    assert_eq!(stranger.ask(unsigned).await.status, 401);

    for text in ["shop", "Settings", "Make files public"] {
        visit.choose(text);
    }
    visit.pick("Files", "The whole bucket");
    visit.choose("Make public");
    visit.see("Anyone can read");
    visit.choose("shop");
    visit.choose(&format!("{PHOTO} public"));
    let public = link_in(&mut visit, "Public link");
    assert_eq!(stranger.send(&public, &host, "").await.ok().body, GIF);
    visit.browser.check_screens("public");

    let film = Bytes::from(noise(3, 1_000_000).repeat(34));
    visit.client().put("shop/film.bin", film.clone()).await.unwrap();
    visit.go_to("key=shop/film.bin");
    visit.wait_for_heading("film.bin");
    visit.choose("Download");
    assert!(visit.saved("film.bin") == film);
    visit.choose("Sign out");
    visit.browser.wait_for("Sign in with the key");
    let events = Vec::from_iter(visit.browser.events.iter().map(ToString::to_string));
    let has = |texts: &[&str]| events.iter().any(|event| texts.iter().all(|text| event.contains(text)));
    assert!(has(&["downloadWillBegin", "film.bin?X-Amz-Algorithm"]));
    assert!(has(&["Network.", "Credential=app/"]) && !has(&[PASSWORD]));
    visit.end();
}
