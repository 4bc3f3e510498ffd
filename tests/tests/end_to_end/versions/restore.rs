//! Versions and locks in backups.

use kv_api::versions::{VersionEdit, parse_id};
use kv_client::{Batch, Cause, VersionCalls};
use kv_tests::s3::S3Client;
use kv_tests::{Launch, Node, ProcessResult, files, noise};
use serde_json::json;

use super::{LONG_BYTES, Shop, all_versions, finished_second};

async fn remove(node: &Node, key: &'static str, id: &str) -> Result<(), Option<Cause>> {
    let removal = VersionEdit::Remove { bypasses_governance: true };
    let client = node.client();
    VersionCalls::new(&client)
        .edit(key.into(), parse_id(id).unwrap(), removal)
        .await
        .map(drop)
        .map_err(|error| error.cause())
}

/// Checks a restore that has run to its end, but has not done all.
#[track_caller]
fn assert_incomplete(ended: ProcessResult, texts: &[&str]) {
    assert!(texts.iter().all(|text| ended.stderr.contains(text)), "{ended:?}");
    ended.expect_code(1);
}

/// Catches: locks or keep rules that end with a restore; old versions among exported files.
#[tokio::test(flavor = "multi_thread")]
async fn whole_backup_has_versions_and_locks() {
    let shop = Shop::filled().await;
    shop.json("backup create {dir}/backups");
    shop.json("restore {dir}/backups --data-dir {dir}/copy");
    let copy = Node::start(&shop.dir.path().join("copy"));
    assert_eq!(all_versions(&copy, "shop").await, all_versions(&shop.node, "shop").await);
    for age in [0, 1] {
        assert_eq!(
            remove(&copy, "shop/a", &shop.id_of("shop/a", age)).await,
            Err(Some(Cause::VersionLocked))
        );
    }
    copy.client().put("shop/a", "later").await.unwrap();
    assert_eq!(all_versions(&copy, "shop").await.len(), 10);
    shop.json("export {dir}/files --prefix shop/");
    assert_eq!(files::names(&shop.dir.path().join("files")), ["a", "long"]);
}

/// Catches: a deleted object that becomes current; a later marker that hides the restored value.
#[tokio::test(flavor = "multi_thread")]
async fn restore_of_a_prefix_puts_versions_back_in_their_places() {
    let shop = Shop::filled().await;
    let before = all_versions(&shop.node, "shop").await;
    shop.json("backup create {dir}/backups");
    shop.json("bucket prune shop --yes");
    remove(&shop.node, "shop/long", &shop.id_of("shop/long", 0)).await.unwrap();
    let restore = |options: &str| {
        let done = shop.json(&format!("restore {{dir}}/backups {options}"));
        json!([done["written"], done["replaced"], done["versions"]["written"]])
    };
    assert_eq!(restore("--prefix shop/ --dry-run"), json!([1, 0, 7]));
    assert_eq!(restore("--from shop/g --until shop/h"), json!([0, 0, 4]));
    assert_eq!(restore("--prefix shop/"), json!([1, 0, 3]));
    assert_eq!(restore("--prefix shop/"), json!([0, 0, 0]));
    assert_eq!(all_versions(&shop.node, "shop").await, before);

    for line in ["delete shop/a", "put shop/long newer", "put shop/gone newer"] {
        shop.json(line);
    }
    shop.run("restore {dir}/backups --prefix shop/").expect_code(1);
    shop.shows("get shop/a", &["third"]);
    shop.shows("get shop/long", &["newer"]);
    assert_eq!(restore("--prefix shop/ --overwrite"), json!([0, 1, 0]));
    shop.shows("get shop/gone", &["newer"]);
}

/// Catches: locks that are dropped silently; versions that get new ids in the wrong order, or with each run.
#[tokio::test(flavor = "multi_thread")]
async fn another_store_gets_the_versions_in_their_order() {
    let shop = Shop::filled().await;
    // These ids are beyond the revisions of the other store.
    let client = shop.node.client();
    for _ in 0..200 {
        client.put("other", "").await.unwrap();
    }
    for line in
        ["put shop/x 1", "put shop/x 2", "put shop/y 1", "delete shop/y", "backup create {dir}/backups"]
    {
        shop.json(line);
    }
    finished_second();
    let other = Shop::without_versions();
    let restore = format!("restore {}/backups --prefix shop/", shop.dir.path().display());
    other.run(&restore).fails_with_code(1, &["--keep-versions forever --object-lock", "--current-only"]);
    assert_eq!(other.json(&format!("{restore} --current-only --dry-run"))["written"], 3);
    other.json("bucket set shop --keep-versions forever --object-lock");
    assert!(other.json(&restore)["versions"]["renumbered"].as_u64() >= Some(4));
    assert_eq!(other.json(&restore)["versions"]["unchanged"], 13);
    let without_ids =
        async |node| Vec::from_iter(all_versions(node, "shop").await.into_iter().map(|(_, rest)| rest));
    assert_eq!(without_ids(&other.node).await, without_ids(&shop.node).await);
}

/// Catches: a second backup that deletes or replaces keys of another store without `--overwrite`; a replacement that `undo`
/// does not see.
#[tokio::test(flavor = "multi_thread")]
async fn later_backup_replaces_values_of_another_store_only_if_told() {
    let [shop, other] = [(); 2].map(|()| Shop::without_versions());
    let client = shop.node.client();
    for _ in 0..100 {
        client.put("ahead", "").await.unwrap();
    }
    other.json("bucket set shop --keep-versions 30d");
    for line in ["bucket set shop --keep-versions 30d", "put shop/a monday", "put shop/b monday"] {
        shop.json(line);
    }
    let restore = format!("restore {}/backups --prefix shop/", shop.dir.path().display());
    shop.json("backup create {dir}/backups");
    other.json(&restore);
    for line in ["delete shop/a", "put shop/b tuesday", "put shop/b wednesday", "backup create {dir}/backups"]
    {
        shop.json(line);
    }
    let before = finished_second();
    let done = other.run(&format!("{restore} --json")).json_with_code(1);
    assert_eq!(
        json!([done["different"], done["versions"]["left_out"], done["versions"]["written"]]),
        json!([1, 3, 0])
    );
    other.shows("get shop/b", &["monday"]);

    assert_incomplete(other.run(&format!("{restore} --overwrite")), &["shop/a: left out 1"]);
    other.shows("get shop/a", &["monday"]);
    other.shows("get shop/b", &["wednesday"]);
    other.json(&format!("undo shop/ --to {before} --yes"));
    other.shows("get shop/b", &["monday"]);
}

/// Catches: a key that comes back by a put, which destroys the null version of a suspended bucket.
#[tokio::test(flavor = "multi_thread")]
async fn restore_destroys_no_null_version() {
    let shop = Shop::without_versions();
    for line in [
        "put shop/a saved",
        "backup create {dir}/backups",
        "put shop/a only-copy",
        "bucket set shop --keep-versions 30d",
        "delete shop/a",
        "bucket set shop --keep-versions off --yes",
        "restore {dir}/backups --prefix shop/",
    ] {
        shop.json(line);
    }
    shop.shows("get shop/a", &["saved"]);
    shop.shows("get shop/a --version null", &["only-copy"]);
}

/// Catches: a lock that only the backup has, and that the restore takes for "there already".
#[tokio::test(flavor = "multi_thread")]
async fn restore_gives_a_version_its_lock_again() {
    let shop = Shop::filled().await;
    let before = all_versions(&shop.node, "shop").await;
    shop.json("backup create {dir}/backups");
    let s3 = S3Client::new(&shop.node.listen);
    s3.send("PUT /shop/a?legal-hold", &[], "<LegalHold><Status>OFF</Status></LegalHold>").await.ok();
    assert_eq!(shop.json("restore {dir}/backups --prefix shop/")["versions"]["locked"], 1);
    assert_eq!(all_versions(&shop.node, "shop").await, before);
}

/// Catches: tags that a restore with `--overwrite` takes for "there already".
#[tokio::test(flavor = "multi_thread")]
async fn overwrite_sets_tags_back() {
    let shop = Shop::without_versions();
    let s3 = S3Client::new(&shop.node.listen);
    s3.send("PUT /shop/a", &[("x-amz-tagging", "keep=yes")], "1").await.ok();
    shop.json("backup create {dir}/backups");
    s3.ask("DELETE /shop/a?tagging").await.ok();
    assert_eq!(shop.json("restore {dir}/backups --prefix shop/ --overwrite")["replaced"], 1);
    assert_eq!(s3.ask("GET /shop/a?tagging").await.ok().fields("Value"), ["yes"]);
}

/// Catches: a restore that ends at the first key that fails.
#[tokio::test(flavor = "multi_thread")]
async fn key_that_fails_stops_no_other() {
    let shop = Shop::without_versions();
    let client = shop.node.client();
    for number in 0..40 {
        client.put(format!("shop/{number}"), vec![1; 2_000]).await.unwrap();
    }
    for line in [
        "put z last",
        "backup create {dir}/backups",
        "delete --all --yes",
        "bucket create shop",
        "bucket set shop --quota 1KiB",
    ] {
        shop.json(line);
    }
    let ended = shop.run("restore {dir}/backups --prefix= --json");
    assert_eq!(ended.json_with_code(1)["failed"], 40);
    shop.shows("get z", &["last"]);
}

/// Catches: damage that nothing removes from a bucket with locks, so that no node can join; a restore that ends at the
/// damaged value that it should replace.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_values_are_mended_replaced_or_given_up() {
    let shop = Shop::filled().await;
    shop.json("vlog gc pause");
    let hold = [("x-amz-object-lock-legal-hold", "ON")];
    let client = shop.node.client();
    client.put("plain", noise(3, 50_000)).await.unwrap();
    shop.json("backup create {dir}/backups");
    let before = all_versions(&shop.node, "shop").await;
    S3Client::new(&shop.node.listen).send("PUT /shop/unsaved", &hold, noise(4, 50_000)).await.ok();
    // A node does not start with damage in its last segment.
    for seed in [5, 6] {
        client.put("filler", noise(seed, 1 << 20)).await.unwrap();
        shop.json("flush");
    }
    let unsaved = shop.id_of("shop/unsaved", 0);
    let discard = format!("delete shop/unsaved --version {unsaved} --accept-loss");
    shop.run(&discard).fails_with_code(1, &["is not lost"]);
    let places =
        ["plain".into(), format!("shop/a --version {}", shop.id_of("shop/a", 1)), "shop/unsaved".into()]
            .map(|name| shop.json(&format!("find {name} {{dir}}/data")));
    let Shop { node, dir } = shop;
    node.terminate().expect_code(0);
    let data = dir.path().join("data");
    for at in places {
        files::flip_bit(&data.join(at["file"].as_str().unwrap()), at["offset"].as_u64().unwrap() + 1_000);
    }
    let shop = Shop { node: Launch::new(&data).start(), dir };
    let scrub = shop.run("scrub run").expect_code(6);
    let old = shop.id_of("shop/a", 1);
    for named in [
        "plain".into(),
        format!("shop/a (version {old})"),
        format!("shop/unsaved (version {unsaved}, current)"),
    ] {
        assert!(scrub.contains(&format!("damaged key: {named}\n")), "{scrub}");
    }

    assert_eq!(shop.json("restore {dir}/backups --prefix plain --mend")["mended"], 1);
    let mended = shop.run("-o json restore {dir}/backups --prefix shop/ --mend");
    assert!(mended.stderr.contains(&discard.replace("shop/unsaved", "KEY")), "{mended:?}");
    assert_eq!(mended.json_with_code(6)["versions"]["mended"], 1);
    shop.run(&format!("delete shop/unsaved --version {unsaved}")).expect_code(5);
    shop.json(&discard);
    assert_eq!(all_versions(&shop.node, "shop").await, before);
    shop.json("scrub run");
}

/// Catches: exit code 0 of a mend that could not ask for the lost values that its backup lacks.
#[test]
fn mend_fails_if_it_cannot_tell_what_stays_lost() {
    let shop = Shop::without_versions();
    shop.json("backup create {dir}/backups");
    shop.json("user add app --role write --out {dir}/app.token");
    shop.json("user add root --role admin --out {dir}/root.token");
    let mend = "restore {dir}/backups --prefix shop/ --mend --token-file {dir}";
    let ended = shop.run(&format!("{mend}/app.token --json"));
    assert!(ended.stderr.contains("other values may be lost"), "{ended:?}");
    assert_eq!(ended.json_with_code(1)["mended"], 0);
    shop.json(&format!("{mend}/root.token"));
}

/// Catches: a mend that publishes a private object, or resets tags; that a full quota refuses; that brings back or replaces the
/// neighbours of a key, or puts an older value in the place of a lost one unasked. A restore that publishes without a word.
#[tokio::test(flavor = "multi_thread")]
async fn mend_changes_only_lost_values_and_a_restore_names_what_it_publishes() {
    let shop = Shop::without_versions();
    for line in
        ["vlog gc pause", "put files/ ", "bucket set files --allow-acls", "bucket set shop --allow-acls"]
    {
        shop.node.kvadmin(line.split(' ')).expect_code(0);
    }
    shop.json("bucket set shop --keep-versions 30d");
    let values = [("a", 50_000), ("long", LONG_BYTES), ("newer", 50_000), ("gone", 9), ("other", 9)];
    let s3 = S3Client::new(&shop.node.listen);
    for bucket in ["files", "shop"] {
        for (name, bytes) in values {
            s3.send(&format!("PUT /{bucket}/{name}"), &[("x-amz-acl", "public-read")], noise(1, bytes))
                .await
                .ok();
        }
    }
    shop.json("backup create {dir}/backups");
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    let mut lost = Vec::new();
    for bucket in ["files", "shop"] {
        for name in ["a", "long", "gone"] {
            s3.send(&format!("PUT /{bucket}/{name}?acl"), &[("x-amz-acl", "private")], "").await.ok();
        }
        s3.send(&format!("PUT /{bucket}/a?tagging"), &[], tags).await.ok();
        s3.send(&format!("PUT /{bucket}/newer"), &[], noise(2, 50_000)).await.ok();
        s3.send(&format!("PUT /{bucket}/other"), &[], "later").await.ok();
        s3.send(&format!("PUT /{bucket}/unsaved"), &[], noise(2, 50_000)).await.ok();
        shop.json(&format!("delete {bucket}/gone"));
        shop.json(&format!("bucket set {bucket} --quota 1000"));
        lost.extend(["a", "long", "newer", "unsaved"].map(|name| format!("{bucket}/{name}")));
    }
    // A node does not start with damage in its last segment.
    for seed in [5, 6] {
        shop.node.client().put("filler", noise(seed, 1 << 20)).await.unwrap();
        shop.json("flush");
    }
    let Shop { node, dir } = shop;
    node.terminate().expect_code(0);
    let data = dir.path().join("data");
    let starts = [noise(1, 50_000), noise(2, 50_000), noise(1, LONG_BYTES).split_off(LONG_BYTES - 100)];
    for name in files::names(&data).into_iter().filter(|name| name.ends_with(".seg")) {
        let content = files::read(&data.join(&name));
        for (offset, window) in content.windows(16).enumerate() {
            if starts.iter().any(|start| start[0] == window[0] && start.starts_with(window)) {
                files::flip_bit(&data.join(&name), offset as u64 + 8);
            }
        }
    }
    let shop = Shop { node: Launch::new(&data).start(), dir };
    for key in &lost {
        shop.run(&format!("get {key}")).expect_code(6);
    }
    let s3 = S3Client::new(&shop.node.listen);
    let is_public =
        async |key: &str| s3.ask(&format!("GET /{key}?acl")).await.ok().text().contains("AllUsers");

    for bucket in ["files", "shop"] {
        let restore = format!("restore {{dir}}/backups --prefix {bucket}/");
        assert_incomplete(
            shop.run(&format!("{restore} --mend")),
            &["newer: the value is lost", "--overwrite"],
        );
        for (name, bytes) in &values[..2] {
            let key = format!("{bucket}/{name}");
            assert!(
                shop.run(&format!("get {key}")).stdout == noise(1, *bytes) && !is_public(&key).await,
                "{key}"
            );
        }
        assert_eq!(shop.json(&format!("stat {bucket}/a"))["tags"], json!({ "k": "v" }));

        shop.json(&format!("bucket set {bucket} --quota 1GiB"));
        let ended = shop.run(&format!("-o json {restore} --mend --overwrite"));
        assert!(ended.stderr.contains(&format!("{bucket}/unsaved: still lost")), "{ended:?}");
        assert_eq!(ended.json_with_code(6)["replaced"], 1);
        assert!(!is_public(&format!("{bucket}/newer")).await);
        shop.run(&format!("get {bucket}/gone")).expect_code(4);
        shop.shows(&format!("get {bucket}/other"), &["later"]);

        // Only a bucket with versions remembers that the deleted object was made private.
        let restored = shop.run(&format!("{restore}gone"));
        let is_named = restored.stderr.contains(&format!("{bucket}/gone: is public"));
        restored.expect_code(0);
        assert_eq!([is_named, is_public(&format!("{bucket}/gone")).await], [bucket == "files"; 2]);
    }
}

/// Catches: a long value that is sent and stored again for each change of its metadata.
#[tokio::test(flavor = "multi_thread")]
async fn versions_share_their_parts_again() {
    let shop = Shop::without_versions();
    shop.json("bucket set shop --keep-versions 30d");
    let s3 = S3Client::new(&shop.node.listen);
    s3.send("PUT /shop/long", &[], noise(1, LONG_BYTES)).await.ok();
    for time in ["1", "2", "3"] {
        let headers = [
            ("x-amz-copy-source", "shop/long"),
            ("x-amz-metadata-directive", "REPLACE"),
            ("x-amz-meta-mtime", time),
        ];
        s3.send("PUT /shop/long", &headers, "").await.ok();
    }
    shop.json("delete shop/long");
    let before = all_versions(&shop.node, "shop").await;
    shop.json("backup create {dir}/backups");
    shop.json("bucket prune shop --yes");
    let done = shop.json("restore {dir}/backups --prefix shop/");
    assert_eq!(json!([done["versions"]["written"], done["versions"]["bytes"]]), json!([5, LONG_BYTES]));
    assert_eq!(all_versions(&shop.node, "shop").await, before);
}

/// Catches: intact old versions that are left out, or become current, because the newest one is damaged in the backup; a marker
/// that then keeps the intact backup from bringing the key back with its id.
#[tokio::test(flavor = "multi_thread")]
async fn old_versions_return_without_their_damaged_successor() {
    let shop = Shop::without_versions();
    shop.json("bucket set shop --keep-versions 30d");
    let client = shop.node.client();
    let newest = noise(1, 50_000);
    client.commit(Batch::new().put("shop/a", "old").put("shop/a", newest.clone())).await.unwrap();
    for seed in [2, 3] {
        client.put("filler", noise(seed, 1 << 20)).await.unwrap();
        shop.json("flush");
    }
    let before = all_versions(&shop.node, "shop").await;
    for name in ["intact", "damaged"] {
        shop.json(&format!("backup create {{dir}}/{name}"));
    }
    let damaged = shop.dir.path().join("damaged");
    let needle = &newest[100..132];
    for (path, bytes) in files::tree(&damaged) {
        if let Some(at) = bytes.and_then(|bytes| bytes.windows(needle.len()).position(|it| it == needle)) {
            files::flip_bit(&damaged.join(path), at as u64);
        }
    }
    for age in [1, 0] {
        remove(&shop.node, "shop/a", &shop.id_of("shop/a", age)).await.unwrap();
    }
    assert_eq!(
        shop.run("restore {dir}/damaged --prefix shop/ --json").json_with_code(6)["versions"]["written"],
        1
    );
    assert_eq!(client.get("shop/a").await, Ok(None));
    shop.json("restore {dir}/intact --prefix shop/");
    assert_eq!(all_versions(&shop.node, "shop").await, before);
}
