//! `kvadmin undo`.

use futures::TryStreamExt as _;
use kv_client::{Batch, BrowseVersions, VersionCalls};
use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;
use kv_tests::{ProcessResult, kvadmin_command, noise};
use serde_json::{Value, json};

use super::{LONG_BYTES, Shop, all_versions, finished_second};
use crate::operator::terminal::{open_terminal, read_until};

fn changes(result: &Value) -> Value {
    json!([result["restored"], result["reverted"], result["deleted"]])
}

/// Catches: lost metadata; a second run that copies again; a printed time at which the undo had begun already.
#[tokio::test(flavor = "multi_thread")]
async fn undo_can_be_repeated_and_undone() {
    let shop = Shop::filled().await;
    let headers = [("content-type", "video/mp4"), ("x-amz-tagging", "k=v")];
    S3Client::new(&shop.node.listen).send("PUT /shop/long", &headers, noise(3, LONG_BYTES)).await.ok();
    let state = || {
        let stat = shop.json("stat shop/long");
        let values = ["a", "long", "gone", "new"].map(|name| shop.run(&format!("get shop/{name}")));
        (
            ["etag", "tags", "content_type"].map(|name| stat[name].clone()),
            values.map(|it| (it.code, it.stdout)),
        )
    };
    let before = state();
    let undo = format!("undo shop --to {}", finished_second());
    for line in ["delete shop/a", "put shop/long x", "put shop/gone x", "put shop/new x", "put shop2/new x"] {
        shop.json(line);
    }
    let after = state();
    let versions = all_versions(&shop.node, "shop").await;
    shop.shows(&format!("{undo} --dry-run"), &["restore  shop/a", "revert   shop/long", "delete   shop/new"]);
    shop.run(&undo).expect_code(5);
    assert_eq!(all_versions(&shop.node, "shop").await, versions);

    let done = shop.json(&format!("{undo} --yes"));
    assert_eq!(changes(&done), json!([1, 1, 2]));
    assert!(state() == before);
    assert_eq!(changes(&shop.json(&undo)), json!([0, 0, 0]));
    shop.json(&format!("undo shop/ --to {} --yes", done["undo_to"].as_str().unwrap()));
    let again = state();
    // The ETag of a native value has its write time.
    assert!(again.1 == after.1 && again.0[1..] == after.0[1..]);
}

/// Catches: a write during the question that is overwritten, although the user has not seen it; the delete of keys
/// whose versions of that time were never kept.
#[test]
fn undo_asks_and_keeps_what_clients_write_meanwhile() {
    let shop = Shop::without_versions();
    shop.run("undo shop --to 2020-01-01").fails_with_code(1, &["keeps no versions"]);
    for line in ["bucket set shop --keep-versions 1d", "put shop/a 1", "put shop/b 1"] {
        shop.json(line);
    }
    shop.run("undo shop --to 2999-01-01").fails_with_code(2, &["future"]);
    shop.run("undo shop --to 2020-01-01 --yes").fails_with_code(5, &["versions only since", "--accept-gaps"]);
    for (answer, code, code_of_get) in [("\n", 5, 0), ("y\n", 1, 4)] {
        let (screen, terminal) = open_terminal();
        let end = || terminal.try_clone().unwrap();
        let mut command = kvadmin_command(&shop.node.listen);
        let mut undo = command
            .args(["undo", "shop", "--to", "2d ago", "--accept-gaps"])
            .stdin(end())
            .stdout(end())
            .stderr(end())
            .spawn()
            .unwrap();
        read_until(&screen, "[y/N]");
        shop.json("put shop/b meanwhile");
        rustix::io::write(&screen, answer.as_bytes()).unwrap();
        assert_eq!(undo.wait().unwrap().code(), Some(code));
        shop.run("get shop/a").expect_code(code_of_get);
        shop.shows("get shop/b", &["meanwhile"]);
    }
    shop.json("bucket set shop --keep-versions off --yes");
    shop.run("undo shop --to 2020-01-01").fails_with_code(1, &["suspended"]);
}

/// Catches: a delete beside the folder that other changes hide; a local time that is silently read as UTC; an older value
/// that returns unasked.
#[tokio::test(flavor = "multi_thread")]
async fn preview_shows_what_the_user_may_not_mean() {
    let shop = Shop::without_versions();
    shop.json("bucket set shop --keep-versions forever");
    let client = shop.node.client();
    let keys = || (0..21).map(|number| format!("shop/img/{number:02}"));
    client.commit(keys().fold(Batch::new(), |batch, key| batch.put(key, "1"))).await.unwrap();
    let removed = client.put("shop/img/00", "2").await.unwrap();
    let before = finished_second();
    client.commit(keys().fold(Batch::new(), Batch::delete).put("shop/img2027/a", "new")).await.unwrap();
    S3Client::new(&shop.node.listen).ask(&format!("DELETE /shop/img/00?versionId={removed:016x}")).await.ok();

    let deleted = shop.json("ls shop/ --deleted");
    assert!(deleted.as_array().unwrap().len() == 21 && deleted[0]["deleted_at"].is_u64(), "{deleted}");
    let asked = shop.run(&format!("undo shop/img --to {before}"));
    for warning in ["also changes 1 key, such as shop/img2027/a", "shop/img/00: its version"] {
        assert!(asked.stderr.contains(warning), "{}", asked.stderr);
    }
    assert!(asked.expect_code(5).starts_with("delete   shop/img2027/a\nrestore  shop/img/01\n"));
    let all = shop.run(&format!("undo shop/img --to {before} --dry-run --accept-gaps")).expect_code(0);
    assert!(all.starts_with("delete ") && all.matches("restore  ").count() == 21, "{all}");

    let undo_to = |time| {
        let mut command = kvadmin_command(&shop.node.listen);
        command.env("TZ", "EST5").args(["undo", "shop/", "--dry-run", "--accept-gaps", "--to", time]);
        ProcessResult::from(command.output().unwrap())
    };
    let advised = "2020-01-01T09:30:00-05:00";
    undo_to("2020-01-01 09:30").fails_with_code(2, &[advised]);
    assert!(undo_to(advised).expect_code(0).contains("back to 2020-01-01T14:30:00Z"));
}

/// Catches: other bytes that stay, because they carry the checksum of the original; a public file that comes back private, or
/// a private one public; success although tags or an ACL were changed in place.
#[tokio::test(flavor = "multi_thread")]
async fn undo_compares_bytes_restores_acls_and_names_changed_labels() {
    let shop = Shop::without_versions();
    shop.json("bucket set shop --keep-versions forever --allow-acls");
    let s3 = S3Client::new(&shop.node.listen);
    let public = [("x-amz-acl", "public-read")];
    for (name, headers) in
        [("forged", &[][..]), ("logo", &public), ("icon", &public), ("secret", &[]), ("tagged", &[])]
    {
        s3.send(&format!("PUT /shop/{name}"), headers, "good").await.ok();
    }
    let undo = format!("undo shop/ --to {} --yes", finished_second());
    let client = shop.node.client();
    let calls = VersionCalls::new(&client);
    let original = calls.list(BrowseVersions::key("shop/forged")).try_next().await.unwrap().unwrap();
    client
        .commit(Batch::new().put("shop/forged", "evil").described(original.stored.attributes))
        .await
        .unwrap();
    shop.json("delete shop/logo");
    s3.send("PUT /shop/icon", &[], "good").await.ok();
    let is_public =
        async |name: &str| s3.ask(&format!("GET /shop/{name}?acl")).await.ok().text().contains("AllUsers");

    shop.shows(&undo, &["revert   shop/forged\n", "restore  shop/logo (public)"]);
    shop.shows("get shop/forged", &["good"]);
    assert!(is_public("logo").await && is_public("icon").await);
    assert_eq!(changes(&shop.json(&undo)), json!([0, 0, 0]));

    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    s3.send("PUT /shop/tagged?tagging", &[], tags).await.ok();
    s3.send("PUT /shop/secret?acl", &public, "").await.ok();
    shop.json("delete shop/secret");
    let ended = shop.run(&format!("{undo} --json"));
    for name in ["secret", "tagged"] {
        assert!(ended.stderr.contains(&format!("shop/{name}: its tags or ACL")), "{}", ended.stderr);
    }
    assert_eq!(ended.json_with_code(1)["incomplete"], 2);
    assert!(!is_public("secret").await);
    shop.json(&format!("{undo} --accept-gaps"));

    // The restore of one version publishes only what has no private value.
    let restore = format!("PUT /shop/logo?restore&versionId={}", shop.id_of("shop/logo", 0));
    for (line, is_published) in [("delete shop/logo", true), ("put shop/logo private", false)] {
        shop.json(line);
        HttpClient::new(&shop.node.listen).ask(&restore).await.ok();
        assert_eq!(is_public("logo").await, is_published, "{line}");
    }
}

/// Catches: a key over the quota that stops the keys after it.
#[tokio::test(flavor = "multi_thread")]
async fn key_that_fails_stops_no_other() {
    let shop = Shop::without_versions();
    shop.json("bucket set shop --keep-versions forever");
    let client = shop.node.client();
    client.put("shop/a", noise(1, 10_000)).await.unwrap();
    let before = finished_second();
    let new_keys = (0..100).fold(Batch::new(), |batch, number| batch.put(format!("shop/new/{number}"), ""));
    client.commit(new_keys.delete("shop/a")).await.unwrap();
    shop.json("bucket set shop --quota 5000");
    let ended = shop.run(&format!("undo shop/ --to {before} --yes --json"));
    assert!(ended.stderr.contains("shop/a: "), "{}", ended.stderr);
    let done = ended.json_with_code(1);
    assert_eq!(json!([done["deleted"], done["failed"]]), json!([100, 1]));
}

/// Catches: a delete in place of the announced revert; success although an announced key has not returned.
#[test]
fn undo_makes_only_the_changes_that_it_has_shown() {
    let shop = Shop::without_versions();
    for line in ["bucket set shop --keep-versions forever", "put shop/a 1", "put shop/b 1"] {
        shop.json(line);
    }
    let before = finished_second();
    shop.json("put shop/a 2");
    shop.json("delete shop/b");
    let (screen, terminal) = open_terminal();
    let end = || terminal.try_clone().unwrap();
    let mut command = kvadmin_command(&shop.node.listen);
    let mut undo = command
        .args(["undo", "shop", "--to", &before])
        .stdin(end())
        .stdout(end())
        .stderr(end())
        .spawn()
        .unwrap();
    read_until(&screen, "[y/N]");
    shop.json("bucket prune shop --yes");
    rustix::io::write(&screen, b"y\n").unwrap();
    assert_eq!(undo.wait().unwrap().code(), Some(1));
    assert!(read_until(&screen, "not undone").contains("2 keys not undone"));
    shop.shows("get shop/a", &["2"]);
}
