//! The commands that protect versions from a stolen token.

use serde_json::json;

use super::Shop;

/// Returns the warnings of a command that succeeds.
#[track_caller]
fn warnings(shop: &Shop, line: &str) -> String {
    let ended = shop.run(line);
    assert!(ended.is_success(), "{line}: {ended:?}");
    Vec::from_iter(ended.stderr.lines().filter(|line| line.contains("warning: "))).join("\n")
}

/// Catches: an operator who believes that versions are safe while a user can still destroy them.
#[tokio::test]
async fn commands_name_each_gap_until_it_is_closed() {
    let shop = Shop::without_versions();
    let add = "user add app --role write --prefix shop/img/ --objects-only --out {dir}/app.token";
    assert!(warnings(&shop, add).contains("shop keeps no versions"));
    shop.json("user add old --role write");
    assert!(warnings(&shop, "bucket set shop --keep-versions 30d --unpin").contains("is not pinned"));
    assert!(warnings(&shop, "user set old --objects-only").contains("may write all keys"));
    assert_eq!(warnings(&shop, "bucket set shop --keep-versions 30d"), "");
    let check = "user set app --objects-only";
    assert_eq!(warnings(&shop, check), "");
    shop.json("bucket set shop --keep-versions off --yes");
    assert!(warnings(&shop, check).contains("suspended"));

    assert_eq!(warnings(&shop, "bucket set shop --keep-versions 30d --object-lock"), "");
    let rules = [
        ("<Prefix>img/</Prefix>", "<NewerNoncurrentVersions>2</NewerNoncurrentVersions>"),
        ("<Tag><Key>k</Key><Value>v</Value></Tag>", "<NoncurrentDays>1</NoncurrentDays>"),
        ("<Prefix>logs/</Prefix>", "<NewerNoncurrentVersions>7</NewerNoncurrentVersions>"),
    ]
    .map(|(filter, action)| {
        format!(
            "<Rule><Status>Enabled</Status><Filter>{filter}</Filter><NoncurrentVersionExpiration>{action}\
             </NoncurrentVersionExpiration></Rule>"
        )
    });
    let lifecycle = format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.concat());
    for line in ["access set --anonymous write", "bucket set shop --unpin"] {
        shop.json(line);
    }
    kv_tests::s3::S3Client::new(&shop.node.listen).send("PUT /shop?lifecycle", &[], lifecycle).await.ok();
    shop.json("bucket set shop --object-lock --yes");
    let found = warnings(&shop, check);
    assert!(found.contains("newest 2") && found.contains("by tags") && found.lines().count() == 2, "{found}");

    for line in ["put shop/img/a 1", "put shop/img/a 2"] {
        shop.json(line);
    }
    shop.run("bucket prune shop --prefix img/ --yes --token-file {dir}/app.token")
        .fails_with_code(5, &["objects-only"]);
    shop.shows("user list", &["write, objects-only"]);
}

/// Catches: a pin that looks like protection, although a writer has prepared the loss of values.
#[tokio::test(flavor = "multi_thread")]
async fn pin_of_the_versioning_of_a_writer_asks_about_its_gaps() {
    let shop = Shop::without_versions();
    let rule = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>a/</Prefix></Filter>\
                <NoncurrentVersionExpiration><NewerNoncurrentVersions>1</NewerNoncurrentVersions>\
                </NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    shop.json("put shop/a 1 --ttl 1h");
    shop.json("bucket set shop --keep-versions forever --unpin --yes");
    shop.run("bucket set shop --keep-versions forever").fails_with_code(5, &["time to live"]);
    kv_tests::s3::S3Client::new(&shop.node.listen).send("PUT /shop?lifecycle", &[], rule).await.ok();
    shop.run("bucket set shop --object-lock").fails_with_code(5, &["the pin would keep it"]);
}

/// Catches: the value in the key of the bucket, which has no versions; advice that does not end the refusal.
#[test]
fn unpinned_bucket_can_be_pruned_by_its_writer() {
    let shop = Shop::without_versions();
    let set_up = "bucket set shop --keep-versions 30d";
    for line in [
        "user add app --role write --out {dir}/app.token",
        "put shop/ own",
        set_up,
        "put shop/a 1",
        "put shop/a 2",
    ] {
        shop.json(line);
    }
    shop.run("delete shop/ --token-file {dir}/app.token").fails_with_code(5, &["pinned"]);
    shop.shows("bucket show shop", &["pinned     versioning"]);
    let prune = "bucket prune shop --yes --token-file {dir}/app.token";
    shop.run(prune).fails_with_code(5, &["`kvadmin bucket set shop --unpin`"]);
    assert_eq!(shop.json("bucket set shop --unpin")["pins_versioning"], false);
    assert_eq!(shop.json(prune)["versions"], 1);
}

/// Catches: a note whose advice does not end it; options that are ignored beside each other.
#[test]
fn user_gets_several_roles_and_an_expiry() {
    let shop = Shop::without_versions();
    shop.json("user add train --s3 --read shop/ --write out/ --expires 3d --out {dir}/train.token");
    shop.shows("user list", &["read and write, until 20", "read shop/, write out/"]);
    shop.json("put out/a 1 --token-file {dir}/train.token");
    shop.run("put shop/a 1 --token-file {dir}/train.token")
        .fails_with_code(5, &["may write only keys below out/"]);
    shop.shows("cluster health", &["train expires within 72 h"]);
    let link = shop.json("share out/a --ttl 7d --token-file {dir}/train.token");
    assert_eq!(link["expires_at"], shop.json("user list")[0]["expires_at"]);
    shop.run("user set train --expires 99999d").fails_with_code(1, &["100 years"]);
    shop.json("user set train --expires 0s");
    shop.shows("user list", &["expired 20"]);
    shop.json("user set train --expires 90d");
    assert!(!shop.run("cluster health").expect_code(0).contains("expires"));
    let changed = shop.json("user set train --read * --write out/ --never-expires");
    assert_eq!(
        json!([changed["role"], changed["prefixes"], changed["expires_at"]]),
        json!(["read", [], null])
    );
    for options in [
        "--role read --write a/",
        "--prefix a/ --read b/",
        "--prefix a/",
        "--read a",
        "--role read --expires 9",
    ] {
        shop.run(&format!("user add other {options}")).expect_code(2);
    }
    shop.run("user add other --role admin --expires 1d").fails_with_code(1, &["cannot expire"]);
}

#[test]
fn user_set_changes_only_what_it_names() {
    let shop = Shop::without_versions();
    shop.json("user add app --s3 --role write --prefix a/ --bypass-governance");
    shop.run("user set app --objects-only").fails_with_code(1, &["--no-bypass-governance"]);
    shop.run("user set app --role admin").fails_with_code(1, &["S3 user cannot"]);
    shop.run("user set nobody --role read").fails_with_code(4, &["no user nobody"]);
    shop.json("user set app --objects-only --no-bypass-governance");
    let changed = shop.json("user set app --role read --all-keys");
    let expected = json!({"name": "app", "role": "read", "prefixes": [], "access_key": "app", "objects_only": true,
            "grants": [{"role": "read", "prefix": null}], "expires_at": null});
    assert_eq!(changed, expected);
    shop.json("user add root --role admin --out {dir}/root.token");
    for demotion in ["--role write", "--prefix a/"] {
        shop.run(&format!("user set root {demotion} --token-file {{dir}}/root.token"))
            .fails_with_code(5, &["last administrator", "--yes"]);
    }
    assert_eq!(shop.json("user set root --role write --yes --token-file {dir}/root.token")["role"], "write");
}

/// Catches: object lock that a default retention turns on for ever; an option that drops the other setting.
#[test]
fn bucket_set_keeps_the_default_retention_within_the_limit() {
    let shop = Shop::without_versions();
    let retentions = |options: &str| {
        let shown = shop.json(&format!("bucket set shop {options}"));
        json!([shown["default_retention"], shown["retention_max_seconds"]])
    };
    assert_eq!(retentions("--retention-max 12h --keep-versions 30d"), json!([null, 43_200]));
    shop.run("bucket set shop --default-retention compliance:1y").fails_with_code(2, &["--object-lock"]);
    shop.run("bucket set shop --object-lock --default-retention compliance:1y")
        .fails_with_code(5, &["12 hours"]);
    let both = json!(["compliance for 366 days", 366 * 86_400]);
    assert_eq!(retentions("--object-lock --default-retention compliance:1y --retention-max 1y"), both);
    assert_eq!(retentions("--object-lock --quota 1GiB"), both);
    shop.shows("bucket show shop", &["at most 366 days"]);
    assert_eq!(retentions("--no-default-retention --no-retention-max"), json!([null, null]));
}
