//! Uploads, previews, links and deletes.

use bytes::Bytes;
use kv_client::{Batch, Scan};
use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;
use kv_tests::{Launch, files, noise};

use super::Visit;
use crate::browsers::{GIF, sound};

#[tokio::test(flavor = "multi_thread")]
async fn person_uploads_previews_shares_and_deletes() {
    let bucket = "bucket set shop --public img/ --expire tmp/ --days 30 --quota 100GiB";
    let Some(mut visit) = Visit::begin(&["put shop/tmp/old 1", "put private/a 1", bucket]) else { return };
    visit.sign_in(&format!("kvnode_{}", "0".repeat(64)));
    visit.browser.wait_for("This node does not know the token.");
    visit.browser.check_screens("sign-in");
    visit.sign_in(&visit.ann.clone());
    visit.browser.wait_for("Anyone can read files in img/ · Quota of 100 GiB");
    visit.browser.wait_for("logs/2026-…");
    assert_eq!(visit.browser.value_of("document.body.innerText.includes('private')"), false);
    visit.choose("shop/");
    visit.wait_for_heading("shop/");

    let content = Bytes::from(noise(1, 1_000_000).repeat(200));
    let film = visit.file("film.bin", &content);
    visit.file("trip/day 1/a.gif", GIF);
    visit.file("trip/day 1/song.wav", &sound());
    let notes = visit.file("trip/notes.txt", "Grüße <b>aus</b> Köln".as_bytes());
    visit.browser.limit_uploads(Some(2_000_000));
    visit.drop_on_page(&[&film, notes.parent().unwrap()]);
    visit
        .browser
        .wait_until("(({ value, max }) => value > 0 && value < max)(document.querySelector('progress'))");
    visit.browser.limit_uploads(None);
    visit.browser.wait_for("Stored 4 files");
    assert!(visit.client().get("shop/film.bin").await.unwrap().unwrap().bytes == content);
    visit.drop_on_page(&[&visit.file("again/film.bin", b"short")]);
    visit.browser.wait_for("shop/film.bin exists already");
    visit.browser.check_screens("folder");
    visit.choose("Replace 1 key");
    visit.browser.wait_for("Stored 5 files");
    assert_eq!(visit.client().get("shop/film.bin").await.unwrap().unwrap().bytes, "short");
    visit.choose("Close");

    visit.go_to("key=shop/trip/day%201/a.gif");
    visit.browser.wait_until("document.querySelector('img').naturalWidth === 1");
    visit.go_to("key=shop/trip/day%201/song.wav");
    visit.browser.wait_until("document.querySelector('audio').duration === 600");
    visit.go_to("key=shop/tmp/old");
    visit.browser.wait_for("by the rule rule-1");
    visit.go_to("key=shop/trip/notes.txt");
    visit.browser.wait_for("Grüße <b>aus</b> Köln");
    visit.browser.wait_for("text/plain");
    visit.browser.check_screens("key");
    visit.choose("Download");
    assert_eq!(visit.saved("notes.txt"), files::read(&notes));

    visit.choose("Share");
    visit.browser.wait_for("Anyone with this link");
    visit.browser.check_screens("share");
    let link = visit
        .browser
        .value_of("document.querySelector('dialog input').value.replace(location.origin, 'GET ')");
    let stranger = HttpClient::new(&visit.node.listen);
    assert_eq!(stranger.ask(link.as_str().unwrap()).await.ok().text(), "Grüße <b>aus</b> Köln");
    visit.browser.press("Escape", 27);

    visit.choose("Delete");
    visit.choose("Cancel");
    assert_eq!(visit.client().exists("shop/trip/notes.txt").await, Ok(true));
    visit.choose("Delete");
    visit.browser.wait_for("This cannot be undone.");
    visit.choose("Delete");
    visit.wait_for_heading("trip/");
    visit.choose("Delete folder");
    visit.browser.wait_for("This deletes 2 keys");
    visit.browser.check_screens("delete");
    visit.choose("Delete all");
    visit.wait_for_heading("shop/");
    assert_eq!(visit.client().count(Scan::all()).await, Ok(3));

    visit.go_to("list=private/");
    visit.browser.wait_for("You may not use the keys here.");
    visit.choose("Sign out");
    visit.browser.wait_for("Sign in with the token");
    assert_eq!(visit.browser.value_of("sessionStorage.length"), 0);
    visit.end();
}

/// Catches: an upload that hangs, is called stored, or leaves a part of its file.
#[tokio::test(flavor = "multi_thread")]
async fn upload_can_be_repeated_after_its_node_has_died() {
    let Some(mut visit) = Visit::begin(&[]) else { return };
    visit.sign_in(&visit.admin.clone());
    visit.choose("New bucket");
    visit.enter("films");
    visit.wait_for_heading("films/");
    visit.browser.limit_uploads(Some(2_000_000));
    let content = Bytes::from(noise(2, 1_000_000).repeat(40));
    visit.drop_on_page(&[&visit.file("film", &content)]);
    visit.browser.wait_until("document.querySelector('progress').value > 5e6");
    let address = visit.node.listen.clone();
    visit.node.kill();
    visit.browser.limit_uploads(None);
    visit.browser.wait_for("films/film: the connection has ended");
    visit.browser.check_screens("failed-upload");
    visit.node =
        Launch::new(&visit.dir.path().join("data")).listen(&address).setting("require_tokens", true).start();
    assert_eq!(visit.client().exists("films/film").await, Ok(false));
    visit.choose("Try again");
    visit.browser.wait_for("Stored 1 file");
    assert!(visit.client().get("films/film").await.unwrap().unwrap().bytes == content);
    visit.end();
}

/// Catches: a name or a content that runs, or that leads to another key; a folder that ends with its first page.
#[tokio::test(flavor = "multi_thread")]
async fn names_and_contents_stay_text() {
    const SCRIPT: &str =
        "<script>sessionStorage.ran = 1</script><img src=x onerror='sessionStorage.ran = 1'>";
    let Some(mut visit) = Visit::begin(&[]) else { return };
    let names: [(&[u8], &str); 7] = [
        (b"<img src=x onerror='sessionStorage.ran = 1'>", "<img src=x onerror='sessionStorage.ran = 1'>"),
        (b"..", ".."),
        (b"100% a+b #1?&key=x%2F", "100% a+b #1?&key=x%2F"),
        (b"two\nlines", r"two\x0alines"),
        (b"\xff\xc3(\xc3\xa4", r"\xff\xc3(ä"),
        ("\u{202e}fdp.exe".as_bytes(), r"\xe2\x80\xaefdp.exe"),
        (b"page.html", "page.html"),
    ];
    let mut batch = Batch::new();
    for (number, (name, _)) in names.iter().enumerate() {
        batch = batch.put([b"odd/../", *name].concat(), format!("{SCRIPT} {number}"));
    }
    let svg = "<svg xmlns='http://www.w3.org/2000/svg' width='7' height='7'><script>sessionStorage.ran = 1</script></svg>";
    batch = batch.put("odd/a.svg", svg).put("odd/bytes", &b"\0\x01AB"[..]);
    visit
        .client()
        .commit((0..250).fold(batch, |batch, at| batch.put(format!("many/{at:03}"), "1")))
        .await
        .unwrap();
    visit.sign_in(&visit.admin.clone());
    visit.browser.wait_for("250 objects");
    visit.browser.check_screens("buckets");
    visit.choose("odd/");
    visit.choose("../");
    visit.wait_for_heading("../");
    visit.browser.check_screens("odd-names");
    for (number, (_, shown)) in names.iter().enumerate() {
        visit.choose(shown);
        visit.wait_for_heading(shown);
        visit.browser.wait_for(&format!("{SCRIPT} {number}"));
        visit.choose("..");
        visit.wait_for_heading("../");
    }
    visit.choose("Delete folder");
    visit.choose("Delete all");
    visit.choose("a.svg");
    visit.browser.wait_until("document.querySelector('img').naturalWidth === 7");
    visit.go_to("key=odd/bytes");
    visit.browser.wait_for("00 01 41 42");
    assert_eq!(visit.client().count(Scan::prefix("odd/")).await, Ok(2));

    visit.go_to("list=many/");
    visit.choose("Show more");
    visit.browser.wait_until("document.querySelectorAll('tbody tr').length === 250");
    visit.browser.value_of("document.querySelector('input[type=search]').focus()");
    visit.enter("24");
    visit.browser.wait_until("document.querySelectorAll('tbody tr').length === 10");

    // A stored page has the origin of the browser, and opens in the tab that has the token.
    let ann = S3Client::new(&visit.node.listen).as_user("ann", &visit.ann);
    visit.client().put("shop/", "").await.unwrap();
    let page = "<p>harmless<script>document.body.textContent = sessionStorage['kvnode-credential']</script>";
    ann.send("PUT /shop/page.html", &[("content-type", "text/html")], page).await.ok();
    assert_eq!(visit.browser.value_of("Object.keys(sessionStorage).join()"), "kvnode-credential");
    let link = ann.presigned("GET /shop/page.html");
    visit.browser.open(&link);
    visit.browser.wait_for("harmless");
    assert_eq!(visit.browser.value_of("document.body.innerText.trim()"), "harmless");
}

#[tokio::test(flavor = "multi_thread")]
async fn kvadmin_shows_the_facts_of_an_object_and_shares_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = Launch::new(&dir.path().join("data")).setting("web.browser", false).start();
    let http = HttpClient::new(&node.listen);
    assert!(http.ask("GET /?browse").await.text().contains("web.browser"));
    let secret = node.kvadmin(["user", "add", "ann", "--s3", "--role", "write"]).expect_code(0);
    let s3 = S3Client::new(&node.listen).as_user("ann", secret.trim());
    s3.ask("PUT /shop").await.ok();
    let headers = [("content-type", "text/csv"), ("x-amz-meta-by", "ann"), ("x-amz-tagging", "kind=bill")];
    let etag = s3.send("PUT /shop/a%20b", &headers, "1,2").await.ok().etag();
    let shown = node.kvadmin(["stat", "shop/a b"]).expect_code(0);
    for line in [
        "type      text/csv",
        etag.trim_matches('"'),
        "by: ann",
        "kind: bill",
        "expires   never",
        "group     1",
    ] {
        assert!(shown.contains(line), "{line} is not in {shown}");
    }
    node.kvadmin(["stat", "shop/none"]).fails_with_code(4, &["no such key"]);

    node.kvadmin(["share", "shop/a b"]).fails_with_code(5, &["S3 user"]);
    let token = dir.path().join("token");
    files::write(&token, secret.as_bytes());
    let share =
        |more: &[&str]| node.kvadmin([&["--token-file", token.to_str().unwrap(), "share"], more].concat());
    let link = share(&["shop/a b"]).expect_code(0);
    let request = link.trim().replace(&format!("http://{}", node.listen), "GET ");
    assert_eq!(http.ask(&request).await.ok().text(), "1,2");
    assert_eq!(http.ask(&request.replace("Expires=3600", "Expires=7200")).await.status, 403);
    share(&["shop/none"]).fails_with_code(4, &["no such key"]);
    share(&["shop/../a"]).fails_with_code(2, &["BUCKET/NAME"]);
    share(&["shop/a b", "--ttl", "8d"]).fails_with_code(2, &["7 days"]);
}

/// Catches: a command that reaches an unselected row; a delete of an unseen value; a slow answer without a sign.
#[tokio::test(flavor = "multi_thread")]
async fn person_downloads_and_deletes_selected_files() {
    let puts =
        ["put shop/a.txt A", "put shop/b.txt B", "put shop/c.txt C", "put shop/d/1 1", "put shop/d/2 2"];
    let Some(mut visit) = Visit::begin(&puts) else { return };
    visit.sign_in_with_key("ann", &visit.ann.clone());
    visit.browser.wait_for("shop/");
    visit.browser.delay_answers(700);
    visit.choose("shop/");
    visit.browser.wait_for("Waiting for the node");
    visit.browser.delay_answers(0);
    visit.select("shop/c.txt");
    visit.browser.wait_until("!document.body.innerText.includes('Waiting')");
    visit.choose("Clear");
    visit.select("shop/a.txt");
    visit.select("shop/b.txt");
    visit.choose("Download");
    assert_eq!([visit.saved("a.txt"), visit.saved("b.txt")], [b"A", b"B"]);
    visit.select("shop/d/");
    visit.browser.wait_for("folders cannot be downloaded");
    visit.browser.check_screens("selection");
    visit.choose("Delete");
    visit.browser.wait_for("This deletes 4 keys with 4 B");
    visit.browser.check_screens("delete-selected");
    visit.client().put("shop/b.txt", "new").await.unwrap();
    visit.choose("Delete all");
    visit.browser.wait_for("1 key failed: shop/b.txt: it has changed meanwhile");
    visit.choose("Cancel");
    visit.browser.wait_until("document.querySelectorAll('tbody tr').length === 2");
    assert_eq!(visit.client().count(Scan::all()).await, Ok(2));
    assert_eq!(visit.client().get("shop/b.txt").await.unwrap().unwrap().bytes, "new");
    visit.end();
}

/// Catches: a switch that opens another file, or says `private` of one that strangers still read.
#[tokio::test(flavor = "multi_thread")]
async fn person_makes_one_file_public_and_private_again() {
    let prepare = ["put shop/a.txt A", "put shop/b.txt B", "bucket set shop --allow-acls"];
    let Some(mut visit) = Visit::begin(&prepare) else { return };
    let stranger = HttpClient::new(&visit.node.listen);
    let is_open = async |name: &str| stranger.ask(&format!("GET /shop/{name}")).await.status == 200;
    visit.sign_in(&visit.ann.clone());
    for text in ["shop/", "a.txt", "Make public"] {
        visit.choose(text);
    }
    visit.browser.wait_for("Anyone can then read it");
    assert!(!is_open("a.txt").await);
    visit.choose("Make public");
    visit.browser.wait_for("Anyone can read this file");
    assert!(is_open("a.txt").await && !is_open("b.txt").await);
    visit.choose("shop");
    visit.browser.wait_for("b.txt");
    visit.browser.check_screens("public-row");
    for text in ["a.txt public", "Make private", "Make private"] {
        visit.choose(text);
    }
    visit.browser.wait_for("Make public");
    assert!(!is_open("a.txt").await);
    visit.end();
}
