//! Versions and locks in backups.

use kv_api::versions::{VersionEdit, parse_id};
use kv_client::{Cause, VersionCalls};
use kv_tests::{Node, files};
use serde_json::json;

use super::{Shop, all_versions, finished_second};

async fn remove(node: &Node, key: &'static str, id: &str) -> Result<(), Option<Cause>> {
    let removal = VersionEdit::Remove { bypasses_governance: true };
    let client = node.client();
    VersionCalls::new(&client)
        .edit(key.into(), parse_id(id).unwrap(), removal)
        .await
        .map(drop)
        .map_err(|error| error.cause())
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
