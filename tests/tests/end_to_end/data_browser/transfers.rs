//! Uploads and downloads that outlast a view, and must not outlast their user.

use std::time::Duration;

use kv_client::{Batch, Client, Scan, Tls};
use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;
use kv_tests::{Cluster, IDS, Signal, files, node_token, noise, programs};
use serde_json::json;

use super::Visit;
use crate::chromium::Browser;
use crate::tls::Certificates;

/// Catches: a Replace that overwrites files of an earlier drop; a list without a count of its rest; a page that fails with TLS.
#[tokio::test(flavor = "multi_thread")]
async fn replace_reaches_only_its_own_files_in_a_cluster_with_tls() {
    let dir = tempfile::tempdir().unwrap();
    let Some(browser) = Browser::start(&dir.path().join("profile")) else { return };
    let cluster = Cluster::new(dir.path(), &programs().kvnode).setting("require_tokens", true);
    let name = |id| format!("{id}={}", cluster.addresses[&id].split_once(':').unwrap().0);
    let certificates = Certificates::create(dir.path().join("certs"), &Vec::from_iter(IDS.map(name)));
    let launches = IDS.map(|id| certificates.configure(cluster.prepare(id), &format!("node{id}")));
    let mut nodes = std::thread::scope(|scope| {
        let starting = Vec::from_iter(launches.map(|launch| scope.spawn(|| launch.start())));
        Vec::from_iter(starting.into_iter().map(|node| node.join().unwrap()))
    });
    let client = Client::builder().endpoints(cluster.addresses.values()).token(node_token());
    let client = client
        .tls(Tls::ca_file(certificates.path("ca.crt")))
        .deadline(Duration::from_secs(60))
        .build()
        .unwrap();
    let names = Vec::from_iter((0..10).map(|at| format!("{at}.txt")));
    let batch = names.iter().fold(Batch::new(), |batch, name| batch.put(format!("shop/r1/{name}"), "old"));
    client.commit(batch.put("shop/r2/0.txt", "older")).await.unwrap();
    let node = nodes.pop().unwrap();
    let mut visit = Visit { browser, node, admin: node_token(), ann: String::new(), dir };
    visit.browser.call("Security.setIgnoreCertificateErrors", json!({ "ignore": true }));
    visit.allow_downloads();
    visit.browser.open(&format!("https://{}/?browse#list=shop/r1/", visit.node.listen));
    visit.sign_in(&node_token());
    visit.wait_for_heading("r1/");
    let paths = Vec::from_iter(names.iter().map(|name| visit.file(name, b"new")));
    visit.drop_on_page(&Vec::from_iter(paths.iter().map(AsRef::as_ref)));
    visit.browser.wait_for("10 files skipped");
    visit.browser.wait_for("and 2 more");
    visit.go_to("list=shop/r2/");
    visit.wait_for_heading("r2/");
    visit.drop_on_page(&[&paths[0]]);
    visit.browser.wait_for("shop/r2/0.txt exists already");
    visit.browser.check_screens("skipped");
    visit.choose("Replace 1 key");
    visit.browser.wait_for("Stored 1 file, 3 B · 10 files skipped");
    assert_eq!(client.get("shop/r1/0.txt").await.unwrap().unwrap().bytes, "old");
    visit.choose("Keep them");
    visit.browser.wait_until("!document.body.innerText.includes('Replace')");
    // The redraw would drop the selection of the replaced value.
    visit.browser.wait_until("document.querySelector('tbody tr').cells[1].textContent === '3 B'");
    visit.select("shop/r2/0.txt");
    visit.choose("Download");
    assert_eq!(visit.saved("0.txt"), b"new");
    visit.end();
}

/// Catches: a redraw or another view that ends downloads, or clears the selection; a failed download without a message.
#[tokio::test(flavor = "multi_thread")]
async fn downloads_go_on_while_an_upload_ends_and_a_file_is_opened() {
    let Some(mut visit) = Visit::begin(&[]) else { return };
    let batch = (0..6).fold(Batch::new(), |batch, at| batch.put(format!("shop/{at}"), at.to_string()));
    visit.client().commit(batch).await.unwrap();
    visit.sign_in(&visit.ann.clone());
    visit.choose("shop/");
    visit.select("all");
    visit.hold_requests("/?key=shop/1");
    visit.choose("Download");
    visit.browser.wait_for("Downloading 5 files · Saved 1 file");
    visit.drop_on_page(&[&visit.file("later", b"1")]);
    visit.browser.wait_until("document.querySelectorAll('tbody tr').length === 7");
    visit.browser.wait_for("6 selected");
    visit.browser.check_screens("downloads");
    visit.choose("later");
    visit.wait_for_heading("later");
    visit.choose("Sign out");
    visit.browser.wait_for("This cancels 5 downloads.");
    visit.choose("Cancel");
    visit.client().delete("shop/3").await.unwrap();
    visit.browser.value_of("release()");
    visit.browser.wait_for("Saved 5 files · 1 file not saved");
    visit.browser.wait_for("shop/3: no such key");
    visit.client().put("shop/3", "3").await.unwrap();
    visit.choose("Try again");
    for name in (0..6).map(|at| at.to_string()) {
        assert_eq!(visit.saved(&name), name.as_bytes());
    }
    visit.end();
}

/// Catches: a long file that is saved decompressed, or fails without a message; a text that a link shows in a legacy encoding.
#[tokio::test(flavor = "multi_thread")]
async fn links_keep_the_stored_bytes_and_name_their_charset() {
    let Some(mut visit) = Visit::begin(&["bucket create shop"]) else { return };
    let plain = visit.file("logs.tar", &noise(4, 1_000_000).repeat(34));
    assert!(std::process::Command::new("gzip").arg("-1").arg(&plain).status().unwrap().success());
    let packed = files::read(&plain.with_extension("tar.gz"));
    let ann = S3Client::new(&visit.node.listen).as_user("ann", &visit.ann);
    ann.send("PUT /shop/logs.tar.gz", &[("content-encoding", "gzip")], packed.clone()).await.ok();
    ann.send("PUT /shop/other.txt", &[("content-type", "text/plain")], "Köln").await.ok();
    visit.sign_in(&visit.ann.clone());
    visit.choose("shop/");
    visit.wait_for_heading("shop/");
    visit.drop_on_page(&[&visit.file("own.txt", "Köln".as_bytes())]);
    visit.choose("own.txt");
    visit.browser.wait_for("text/plain; charset=utf-8");
    visit.go_to("key=shop/other.txt");
    visit.wait_for_heading("other.txt");
    visit.choose("Share");
    let link = super::access_keys::link_in(&mut visit, "Link");
    let answer = HttpClient::new(&visit.node.listen).ask(&link).await.ok();
    assert_eq!(answer.header("content-type"), Some("text/plain; charset=utf-8"));
    visit.choose("Close");

    visit.go_to("key=shop/logs.tar.gz");
    visit.wait_for_heading("logs.tar.gz");
    visit.choose("Download");
    assert!(visit.saved("logs.tar.gz") == packed);
    visit.client().delete("shop/logs.tar.gz").await.unwrap();
    visit.choose("Download");
    visit.browser.wait_for("shop/logs.tar.gz: no such key");
    visit.end();
}

/// Catches: an upload without figures; a hung node or a Cancel without a word; a file of a former user that the next one stores.
#[tokio::test(flavor = "multi_thread")]
async fn unfinished_uploads_are_named_and_end_with_their_user() {
    let Some(mut visit) = Visit::begin(&["bucket create shop"]) else { return };
    visit.sign_in(&visit.ann.clone());
    visit.choose("shop/");
    visit.wait_for_heading("shop/");
    visit.drop_on_page(&[&visit.file("first", b"1")]);
    visit.see("Stored 1 file");
    visit.node.process.signal(Signal::STOP);
    visit.drop_on_page(&[&visit.file("private", &noise(5, 1 << 20))]);
    visit.browser.wait_for("1 B of 1 MiB · 0 %");
    visit.browser.wait_for("No progress: waiting for the node");
    visit.browser.check_screens("stalled");
    visit.choose("Cancel");
    visit.browser.wait_for("Stored 1 file, 1 B · 1 file not finished");
    visit.browser.wait_for("shop/private: cancelled");
    visit.node.process.signal(Signal::CONT);
    visit.see("first");

    visit.client().admin().remove_user("ann").await.unwrap();
    visit.go_to("list=");
    visit.browser.wait_for("an administrator creates a new token under Users");
    visit.sign_in(&visit.admin.clone());
    visit.wait_for_heading("Buckets");
    assert_eq!(visit.browser.value_of("/Try again|private/.test(document.body.innerText)"), false);
    assert_eq!(visit.client().count(Scan::prefix("shop/private")).await, Ok(0));
    visit.end();
}
