//! Commands that set up, show and remove versions.

use kv_tests::http::HttpClient;
use kv_tests::s3::S3Client;
use kv_tests::{Launch, NO_NODE, files, kvadmin, noise, wait};
use serde_json::json;

use super::{LONG_BYTES, Shop, all_versions, finished_second};

/// Catches: a second rule that makes a longer time void; `off` that gives a plain bucket delete markers.
#[tokio::test(flavor = "multi_thread")]
async fn one_option_sets_how_long_versions_stay() {
    let shop = Shop::without_versions();
    assert!(shop.json("bucket set shop --keep-versions off")["versioning"].is_null());
    shop.json("bucket set shop --keep-versions 7d --expire tmp/ --days 3");
    shop.shows("bucket set shop --keep-versions 30d", &["versions   30 days", "objects expire after 3 days"]);
    assert!(shop.run("bucket set shop --keep-versions 1d").stderr.contains("due now: 0 old versions"));
    assert_eq!(
        shop.json("bucket set shop --keep-versions forever")["lifecycle"].as_array().unwrap().len(),
        1
    );
    assert!(
        shop.run("bucket set shop --keep-versions off --yes").stderr.contains("destroys the version null")
    );
    assert_eq!(shop.json("bucket show shop")["versioning"], "suspended");
    shop.json("bucket set shop --keep-versions forever --object-lock");
    shop.shows("bucket list", &["forever, object lock"]);
    shop.run("bucket set shop --keep-versions off").fails_with_code(2, &["cannot be suspended"]);
    let rule = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Prefix>tmp/</Prefix><NoncurrentVersionExpiration>\
                <NoncurrentDays>2</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    S3Client::new(&shop.node.listen).send("PUT /shop?lifecycle", &[], rule).await.ok();
    shop.run("bucket set shop --keep-versions 3d").fails_with_code(5, &["sooner"]);

    shop.json("user add ann --role write --s3 --bypass-governance");
    shop.shows("user list", &["write, bypasses governance"]);
    shop.json("flush");
    shop.shows(r"find \x00kv/user/ann {dir}/data", &["S3 user ann: role write, bypasses governance"]);
}

/// Catches: bytes that count as an old version and as a past revision; a prune that takes a locked or current version.
#[tokio::test(flavor = "multi_thread")]
async fn old_versions_are_shown_counted_once_and_pruned() {
    let shop = Shop::filled().await;
    shop.shows(
        "history shop/a -l",
        &["current, legal hold", "compliance until 2100-01-01", "null", "text/plain"],
    );
    assert_eq!(shop.json("history shop/a --limit 2")["more_versions"], true);
    shop.shows("get shop/a --version null --offset 1", &["irst"]);
    shop.shows("stat shop/a", &[&shop.id_of("shop/a", 0), "legal hold"]);
    shop.shows(&format!("stat shop/a --version {}", shop.id_of("shop/a", 1)), &["by: ann", "compliance"]);
    shop.run("stat shop/gone").fails_with_code(4, &["kvadmin history"]);
    shop.run(&format!("get shop/gone --version {}", shop.id_of("shop/gone", 0)))
        .fails_with_code(4, &["delete marker"]);

    let bytes = LONG_BYTES as u64 + 100_007;
    let usage = shop.json("du shop/ --limit 1");
    assert_eq!(json!([usage["total"]["old_version_bytes"], usage["total"]["past_bytes"]]), json!([bytes, 0]));
    assert_eq!(
        json!([usage["groups"][0]["old_version_bytes"], usage["groups"][0]["keys"]]),
        json!([LONG_BYTES, 1])
    );
    shop.shows("du shop/", &["OLD VERSIONS", "shop/gone"]);
    let has_parts = |expected: [u64; 3]| {
        shop.json("flush");
        let parts = || {
            let stats = shop.json("stats");
            ["live", "versions", "past"].map(|part| stats["disk_use"]["parts"][part].as_u64().unwrap_or(0))
        };
        // Records have headers.
        wait().block_until(parts, |parts| {
            parts.iter().zip(expected).all(|(found, bytes)| found.abs_diff(bytes) < 9_000)
        });
    };
    has_parts([0, bytes, 0]);
    shop.shows("stats", &["old versions", "bucket prune"]);

    shop.run("bucket prune shop").fails_with_code(5, &["4 old versions", "locks keep 1", "--yes"]);
    assert_eq!(shop.json("bucket prune shop --older-than 1h --yes")["versions"], 0);
    assert_eq!(
        shop.json("bucket prune shop --yes"),
        json!({ "versions": 4, "bytes": LONG_BYTES + 7, "markers": 2, "locked": 1, "failed": 0 })
    );
    shop.shows("get shop/a", &["third"]);
    has_parts([0, 100_000, LONG_BYTES as u64]);

    // Only the marker in front of the locked versions stays.
    shop.json("delete shop/a");
    shop.json("bucket prune shop --yes");
    let left = all_versions(&shop.node, "shop").await;
    let markers = Vec::from_iter(left.iter().filter(|(_, text)| text.contains("is_marker: true")));
    assert!(matches!(markers[..], [(_, text)] if text.contains("shop/a")), "{markers:?}");
}

/// Catches: an old version that counts as the current value, because a repair has left no newer one.
#[tokio::test(flavor = "multi_thread")]
async fn value_that_a_repair_has_lost_returns_by_restore_or_undo() {
    let shop = Shop::without_versions();
    // Values must stay where `find` has seen them.
    shop.json("vlog gc pause");
    for line in ["bucket set shop --keep-versions 1d", "put shop/a old", "put shop/b old"] {
        shop.json(line);
    }
    let before = finished_second();
    for request in ["PUT /shop/a", "PUT /shop/b"] {
        S3Client::new(&shop.node.listen).send(request, &[], noise(1, 50_000)).await.ok();
    }
    for line in ["put shop/z z", "flush", "backup create {dir}/backup --init"] {
        shop.json(line);
    }
    let id = shop.id_of("shop/a", 0);
    let places = ["a", "b"].map(|name| shop.json(&format!("find shop/{name} {{dir}}/data")));
    let Shop { node, dir } = shop;
    node.terminate().expect_code(0);
    let [data, repaired] = ["data", "repaired"].map(|name| dir.path().join(name));
    for at in places {
        files::flip_bit(&data.join(at["file"].as_str().unwrap()), at["offset"].as_u64().unwrap() + 1_000);
    }
    let repair = kvadmin(NO_NODE, ["repair", data.to_str().unwrap(), "--into", repaired.to_str().unwrap()]);
    assert!(repair.expect_code(6).contains(&id));

    let shop = Shop { node: Launch::new(&repaired).start(), dir };
    assert_eq!(shop.json("history shop/a")["versions"][0]["current"], false);
    shop.json("restore {dir}/backup --prefix shop/a");
    assert_eq!(shop.id_of("shop/a", 0), id);
    shop.json(&format!("undo shop/b --to {before} --yes"));
    shop.shows("get shop/b", &["old"]);
}

/// Catches: a version that vanishes without a warning; a stray key that hides a past moment.
#[tokio::test(flavor = "multi_thread")]
async fn native_writes_leave_the_past_readable() {
    let shop = Shop::without_versions();
    shop.json("put shop/a first --ttl 1h");
    shop.json("bucket set shop --keep-versions 1d --yes");
    let past = format!("shop--at-{}", finished_second().replace(':', ""));
    shop.json("delete shop/a");
    shop.shows("history shop/a", &["expires 20"]);
    shop.json(&format!("put {past}/stray x"));
    S3Client::new(&shop.node.listen).send(&format!("GET /{past}/a"), &[], "").await.ok();
}

/// Catches: a time to live or metadata that a command ignores without a word; advice that does not end the question.
#[test]
fn times_to_live_and_metadata_are_not_passed_over() {
    let shop = Shop::without_versions();
    shop.json("put shop/a.txt first --ttl 1h --content-type text/plain");
    shop.json("put shop/b.txt second --content-type image/png");
    let both = json!({ "metadata": 1, "times_to_live": 1 });
    assert_eq!(shop.json("export {dir}/out --prefix shop/")["not_kept"], both);

    let keep = "bucket set shop --keep-versions forever";
    shop.run(keep).fails_with_code(5, &["1 value", "shop/a.txt", "touch KEY --no-ttl"]);
    shop.json("touch shop/a.txt --no-ttl");
    shop.json(keep);
    shop.run(&format!("undo shop/* --to {}", finished_second())).fails_with_code(4, &["no wildcard"]);

    let import = "import {dir}/out --prefix shop/";
    assert!(shop.run(import).stderr.contains("replaced the metadata of 1 key, such as shop/b.txt"));
    assert_eq!(shop.json(import)["not_kept"]["metadata"], 0);
}

/// Catches: a new version for each import; a time to live, a tag or a deletion that survives an import; a file that a lifecycle
/// rule deletes, or whose lock ends, earlier than its last import has promised.
#[tokio::test(flavor = "multi_thread")]
async fn import_leaves_a_key_only_if_a_write_would_change_nothing() {
    let shop = Shop::without_versions();
    for (name, bytes) in [("a", 10), ("b", 10), ("tmp/c", 10), ("long", LONG_BYTES)] {
        files::write(&shop.dir.path().join("tree").join(name), &noise(1, bytes));
    }
    let unchanged = || shop.json("import {dir}/tree --prefix shop/")["unchanged"].take();
    assert_eq!([unchanged(), unchanged()], [0, 4]);
    shop.json("touch shop/a --ttl 1h");
    shop.json("touch shop/long --ttl 1h");
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    S3Client::new(&shop.node.listen).send("PUT /shop/b?tagging", &[], tags).await.ok();
    assert_eq!([unchanged(), unchanged()], [1, 4]);

    shop.json("bucket set shop --keep-versions forever");
    let before = all_versions(&shop.node, "shop").await;
    assert_eq!(unchanged(), 4);
    assert_eq!(all_versions(&shop.node, "shop").await, before);
    shop.json("delete shop/a");
    assert_eq!([unchanged(), unchanged()], [3, 4]);

    shop.json("bucket set shop --expire tmp/ --days 3 --yes");
    assert_eq!(unchanged(), 3);
    shop.json("bucket set shop --object-lock --yes");
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                <Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    S3Client::new(&shop.node.listen).send("PUT /shop?object-lock", &[], lock).await.ok();
    assert_eq!(unchanged(), 0);

    // This user cannot read the rule.
    let added = shop.json("user add ann --role write --prefix shop/tmp/");
    files::write(&shop.dir.path().join("token"), added["token"].as_str().unwrap().as_bytes());
    let imported = shop.json("import {dir}/tree/tmp --prefix shop/tmp/ --token-file {dir}/token");
    assert_eq!([&imported["files"], &imported["unchanged"]], [1, 0]);
}

/// Catches: a record that is sought under its hidden key; a report that only has the bytes of that key.
#[tokio::test(flavor = "multi_thread")]
async fn offline_tools_follow_an_old_version_to_its_bytes() {
    let shop = Shop::filled().await;
    // Values must stay where `find` has seen them.
    shop.json("vlog gc pause");
    let [locked, long] = ["shop/a", "shop/long"].map(|key| shop.id_of(key, 1));
    shop.shows("vlog inspect --key shop/long {dir}/data", &["part 1 of shop/long"]);
    for _ in ["in the log", "in a table"] {
        for (key, id, content) in [
            ("a", "null", b"first".to_vec()),
            ("a", &locked, noise(1, 100_000)),
            ("long", &long, noise(2, LONG_BYTES)),
        ] {
            let find = format!("find shop/{key} --version {id} {{dir}}/data");
            assert!(shop.run(&format!("{find} --dump-value")).stdout == content, "{find}");
            let at = shop.json(&find);
            assert_eq!(at["etag"], shop.json(&format!("stat shop/{key} --version {id}"))["etag"]);
            let dump = format!("vlog inspect {} {{dir}}/data --dump-value {}", at["segment"], at["offset"]);
            assert!(id == "null" || shop.run(&dump).stdout == content, "{dump}");
        }
        shop.shows("manifest inspect {dir}/data", &["keeps versions of 'shop/'"]);
        shop.json("flush");
    }
    shop.run("find shop/gone {dir}/data").fails_with_code(4, &[&shop.id_of("shop/gone", 1)]);
    let at = shop.json(&format!("find shop/a --version {locked} {{dir}}/data"));
    let name = format!("shop/a (version {locked})");
    shop.shows(
        &format!("sst inspect {} {{dir}}/data --keys", at["table"]),
        &[&name, "lock compliance", "delete marker"],
    );

    shop.node.terminate().expect_code(0);
    let data = shop.dir.path().join("data");
    files::flip_bit(&data.join(at["file"].as_str().unwrap()), at["offset"].as_u64().unwrap() + 50_000);
    for line in ["check DATA", "repair DATA --into DATA2"] {
        let ended = kvadmin(NO_NODE, line.replace("DATA", data.to_str().unwrap()).split(' '));
        let report = ended.expect_code(6);
        assert!(report.contains(&name), "{report}");
    }
}

/// Catches: a restore that takes the place of the current value, which is the null version.
#[tokio::test(flavor = "multi_thread")]
async fn http_restores_a_version_only_while_the_current_one_is_kept() {
    let shop = Shop::without_versions();
    for line in [
        "bucket set shop --keep-versions 1d",
        "put shop/a old",
        "bucket set shop --keep-versions off --yes",
        "put shop/a new",
    ] {
        shop.json(line);
    }
    let http = HttpClient::new(&shop.node.listen);
    let restore = format!("PUT /shop/a?restore&versionId={}", shop.id_of("shop/a", 1));
    assert_eq!(http.ask(&restore).await.status, 409);
    shop.json("bucket set shop --keep-versions 1d");
    http.ask(&restore).await.ok();
    shop.shows("get shop/a", &["old"]);
    shop.shows("get shop/a --version null", &["new"]);
}
