//! A bucket through the Rust client.

use futures::TryStreamExt as _;
use kv_client::{Attributes, Batch, Bucket, Cause, Error, Version, VersionId};
use kv_simulator::simulate;
use kv_tests::{noise, wait};
use tokio::io::AsyncReadExt as _;

async fn versions(bucket: &Bucket, name: &str) -> Vec<Version> {
    bucket.versions(name).try_collect().await.unwrap()
}

/// Catches: a setting for a misspelt bucket; a name that reaches into another bucket; a suspension that turns versioning on.
#[test]
fn settings_need_an_existing_bucket() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let shop = client.bucket("shop");
        assert_eq!(shop.status().await, Ok(None));
        assert!(matches!(shop.set_versioning(true).await, Err(Error::Invalid(_))));
        assert!(matches!(shop.set_quota(Some(1)).await, Err(Error::Invalid(_))));
        assert!(matches!(client.bucket("Shop").create().await, Err(Error::Invalid(_))));
        assert!(matches!(client.bucket("shop/a").versions("b").try_next().await, Err(Error::Invalid(_))));
        assert_eq!([shop.create().await, shop.create().await], [Ok(true), Ok(false)]);

        shop.set_versioning(false).await.unwrap();
        client.put("shop/a", "v").await.unwrap();
        client.delete("shop/a").await.unwrap();
        assert_eq!(shop.versions_with_prefix("").try_collect::<Vec<_>>().await, Ok(vec![]));

        shop.set_quota(Some(10_000)).await.unwrap();
        let status = async || shop.status().await.unwrap().unwrap();
        wait()
            .until(status, |status| status.quota_bytes == Some(10_000) && status.used_bytes.is_some())
            .await;
        let refused = client.put("shop/a", vec![0; 20_000]).await.unwrap_err();
        assert_eq!((refused.cause(), refused.is_retryable()), (Some(Cause::QuotaReached), false));
        shop.set_quota(None).await.unwrap();
        client.put("shop/a", vec![0; 20_000]).await.unwrap();
    });
}

/// Catches: a restore that loses attributes, empties its key for a delete marker, or destroys the version null.
#[test]
fn old_version_is_listed_read_restored_and_removed() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        let shop = client.bucket("shop");
        let first = noise(1, 5 << 20);
        let attributes = Attributes::new().with_metadata("draft", "1");
        client.commit(Batch::new().put("shop/a", first.clone()).attributes(&attributes)).await.unwrap();
        shop.set_versioning(true).await.unwrap();
        assert!(shop.status().await.unwrap().unwrap().keeps_versions);
        client.commit(Batch::new().put("shop/a", "second").put("shop/ab", "other")).await.unwrap();
        client.delete("shop/a").await.unwrap();

        let listed = versions(&shop, "a").await;
        let facts =
            listed.iter().map(|it| (&it.name[..], it.is_latest, it.is_delete_marker, it.info.value_bytes));
        assert_eq!(
            Vec::from_iter(facts),
            [(&b"a"[..], true, true, 0), (b"a", false, false, 6), (b"a", false, false, 5 << 20)]
        );
        assert_eq!(shop.versions_with_prefix("a").try_collect::<Vec<_>>().await.unwrap().len(), 4);
        let [marker, second, null] = [0, 1, 2].map(|at| listed[at].id);
        assert_eq!("null".parse::<VersionId>(), Ok(null));
        assert_eq!(second.to_string().parse(), Ok(second));

        let mut read = Vec::new();
        shop.get_version("a", null).await.unwrap().unwrap().read_to_end(&mut read).await.unwrap();
        assert!(read == first);
        assert!(shop.get_version("a", marker).await.unwrap().is_none());
        assert!(matches!(shop.restore_version("a", marker).await, Err(Error::Invalid(_))));

        let revision = shop.restore_version("a", null).await.unwrap();
        let current = client.info("shop/a").await.unwrap().unwrap();
        assert_eq!((current.revision, current.attributes), (revision, attributes));
        assert!(client.get("shop/a").await.unwrap().unwrap().bytes == first);

        shop.set_versioning(false).await.unwrap();
        assert!(
            matches!(shop.restore_version("a", second).await, Err(Error::Invalid(why)) if why.contains("suspended"))
        );
        shop.remove_version("a", second).await.unwrap();
        assert_eq!(versions(&shop, "a").await.len(), 3);
        assert!(shop.get_version("a", second).await.unwrap().is_none());
    });
}
