//! A bucket at a past moment, and what strangers see of the past.

use kv_client::{Batch, BucketCalls};
use kv_simulator::simulate;

use super::*;
use crate::buckets::writer;

/// Catches: a marker without the time of its delete; a folder whose objects are all newer, or deleted.
#[test]
fn past_moment_is_a_bucket_that_can_only_be_read() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        client
            .commit(Batch::new().put("shop/a", "1").put("shop/b/c", "1").put("shop/gone/d", "1"))
            .await
            .unwrap();
        client.delete("shop/gone/d").await.unwrap();
        let past = moment_of(&s3, "gone/d").await;
        node.set_clock_ahead(1, 2);
        client.delete("shop/b/c").await.unwrap();
        client.commit(Batch::new().put("shop/a", "22").put("shop/new/e", "2")).await.unwrap();
        let ann = writer(&node, 1, "ann", "shop/").await;
        for name in [past.clone(), past.to_lowercase()] {
            let list = ann.ask(&format!("GET /{name}?list-type=2&delimiter=%2F")).await.ok();
            assert_eq!(
                ["Name", "Key", "Size", "Prefix"].map(|field| list.fields(field).concat()),
                [&name, "a", "1", "b/"]
            );
            assert_eq!(ann.ask(&format!("GET /{name}?marker=a")).await.fields("Key"), ["b/c"]);
            assert_eq!(ann.ask(&format!("GET /{name}/b/c")).await.ok().text(), "1");
            for missing in ["gone/d", "new/e"] {
                ann.ask(&format!("GET /{name}/{missing}")).await.fails(404, "NoSuchKey");
            }
            for write in
                ["PUT /B/a", "DELETE /B/a", "PUT /B", "DELETE /B", "POST /B/a?uploads", "DELETE /B?policy"]
            {
                s3.ask(&write.replace('B', &name)).await.fails(403, "AccessDenied");
            }
        }
        ann.send("PUT /shop/a", &[("x-amz-copy-source", &format!("{past}/a"))], "").await.ok();
        assert_eq!(history(&client, "shop/a").await, ["1", "22", "1"]);
        client.put(format!("{past}/"), "").await.unwrap();
        client.put(format!("{past}/a"), "real").await.unwrap();
        assert_eq!(s3.ask(&format!("GET /{past}/a")).await.text(), "real");
    });
}

/// Catches: an empty list or a 404 for a time whose versions the bucket has not kept, which a `sync --delete` would believe.
#[test]
fn moment_whose_versions_are_not_kept_is_refused() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let change = async |change: BucketChange| {
            BucketCalls::new(&client).change("shop", &change.into()).await.unwrap()
        };
        let assert_refused = async |past: &str, path: &str, why: &str| {
            let answer = s3.ask(&format!("GET /{past}{path}")).await;
            assert!(answer.text().contains(why), "{}", answer.text());
            answer.fails(409, "InvalidBucketState");
        };
        put(&s3, "tmp/a", "1").await;
        let past = moment_of(&s3, "tmp/a").await;
        for path in ["?list-type=2", "/tmp/a"] {
            assert_refused("shop--at-2020-01-01T0000Z", path, "keeps versions only since").await;
        }
        assert_eq!(node.http(1).ask("GET /shop/?versions&at=1").await.status, 400);

        let rule = "<Rule><Status>Enabled</Status><Filter><Prefix>tmp/</Prefix></Filter><NoncurrentVersionExpiration>\
                    <NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule>";
        s3.send(
            "PUT /shop?lifecycle",
            &[],
            format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>"),
        )
        .await
        .ok();
        node.set_clock_ahead(1, 2);
        s3.ask(&format!("GET /{past}/tmp/a")).await.ok();
        change(BucketChange::Versioning(false)).await;
        assert_refused(&past, "/tmp/a", "is suspended").await;
        change(BucketChange::Versioning(true)).await;
        assert_refused(&past, "/tmp/a", "only since").await;

        let since =
            BucketCalls::new(&client).list(Some("shop")).await.unwrap()[0].settings.versioning.unwrap().since;
        node.set_clock_ahead(1, 2 * 86_400);
        for (prefix, is_known) in [("shop/", false), ("shop/tmp/a", false), ("shop/img/", true)] {
            let listed =
                VersionCalls::new(&client).list(BrowseVersions::prefix(prefix).at(since)).try_next().await;
            assert_eq!(listed.is_ok(), is_known, "{prefix}: {listed:?}");
        }
    });
}

/// Catches: a withdrawn version that everyone can still read.
#[test]
fn stranger_gets_only_current_objects_of_a_public_bucket() {
    simulate(async |world| {
        let (mut node, s3) = versioned_shop(world.nodes(1)).await;
        s3.send("PUT /shop?acl", &[("x-amz-acl", "public-read")], "").await.ok();
        s3.send("PUT /shop?policy", &[], crate::buckets::read_policy("")).await.ok();
        let id = put(&s3, "a", "secret").await;
        let past = moment_of(&s3, "a").await;
        node.set_clock_ahead(1, 2);
        put(&s3, "a", "public").await;
        let other = writer(&node, 1, "other", "shop-").await;
        node.terminate(1).await;
        node.set(&[1], "require_tokens", true);
        node.launch(1).await;
        for answer in [other.ask("GET /shop/a").await, node.http(1).ask("GET /shop/a").await] {
            assert_eq!((answer.text(), answer.header("x-amz-version-id")), ("public", None));
        }
        for path in [
            format!("shop/a?versionId={id}"),
            "shop/a?versionId=null".into(),
            "shop?versions".into(),
            format!("{past}/a"),
            past,
        ] {
            let request = format!("GET /{path}");
            other.ask(&request).await.fails(403, "AccessDenied");
            assert!(matches!(node.http(1).ask(&request).await.status, 401 | 403), "{path}");
        }
        assert!(!node.http(1).ask("GET /shop/a?history").await.text().contains(&id));
    });
}
