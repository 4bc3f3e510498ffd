//! `kvadmin bucket prune`.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::TryStreamExt as _;
use kv_api::versions::{VersionFacts, VersionTerms};
use kv_client::{Batch, BrowseVersions, Bytes, VersionCalls};
use serde_json::json;

use super::{Shop, all_versions, finished_second};

/// Catches: versions that stay because their key is busy; markers that stay, or are not counted.
#[tokio::test(flavor = "multi_thread")]
async fn prune_removes_and_counts_all_while_a_client_writes() {
    let shop = Shop::without_versions();
    shop.json("bucket set shop --keep-versions forever");
    let client = shop.node.client();
    let batch = (0..600).fold(Batch::new(), |batch, _| batch.put("shop/busy", "secret"));
    let batch = (0..600).fold(batch, |batch, _| batch.put("shop/gone", "1").delete("shop/gone"));
    client.commit(batch.put("shop/busy", "")).await.unwrap();
    let is_done = AtomicBool::new(false);
    let runtime = tokio::runtime::Handle::current();
    let pruned = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                runtime.block_on(client.put("shop/busy", "")).unwrap();
            }
        });
        let pruned = shop.run("bucket prune shop --yes --json");
        is_done.store(true, Ordering::Relaxed);
        pruned
    });
    let pruned = pruned.json_with_code(0);
    assert_eq!(json!([pruned["bytes"], pruned["markers"], pruned["failed"]]), json!([600 * 7, 600, 0]));
    let left: Vec<_> =
        VersionCalls::new(&client).list(BrowseVersions::prefix("shop/")).try_collect().await.unwrap();
    assert!(left.iter().all(|it| it.stored.value_bytes == 0 && !it.facts.is_marker));
}

/// Catches: an age that counts from the old write time of a restored version, or from a version that came later.
#[tokio::test(flavor = "multi_thread")]
async fn age_counts_from_the_replacement() {
    let shop = Shop::without_versions();
    for line in [
        "bucket set shop --keep-versions forever",
        "put shop/busy old",
        "bucket set shop --keep-versions off --yes",
        "put shop/busy 1",
    ] {
        shop.json(line);
    }
    let client = shop.node.client();
    for id in [1_000, 2_000] {
        let terms = VersionTerms::Restored {
            facts: VersionFacts { id, ..VersionFacts::default() },
            written_at: Some(86_400),
        };
        client.commit(Batch::new().put("shop/restored", Bytes::new()).stamped(terms)).await.unwrap();
    }
    assert_eq!(shop.json("bucket prune shop --older-than 1h --yes")["versions"], 0);
    finished_second();
    finished_second();
    shop.json("put shop/busy 2");
    assert_eq!(shop.json("bucket prune shop --older-than 2s --prefix busy* --yes")["bytes"], 3);
    assert_eq!(all_versions(&shop.node, "shop").await.len(), 3);
}

/// Catches: a prefix in the form of other commands, which selects nothing; a folder that takes its neighbours along.
#[test]
fn doubtful_prefix_is_refused() {
    let shop = Shop::without_versions();
    for (line, code, advice) in [
        ("bucket set shop --public shop/logs/", 5, "write 'logs/'"),
        ("bucket set shop --expire /logs/ --days 9", 5, "write 'logs/'"),
        ("bucket prune shop --prefix logs --yes", 2, "write 'logs/'"),
        ("bucket set shop --public img", 2, "write 'img/'"),
    ] {
        shop.run(line).fails_with_code(code, &[advice]);
    }
    assert_eq!(shop.run("bucket set shop --public shopping/").stderr, "");
    let shown = shop.json("bucket set shop --public shop/logs/ --public img* --yes");
    assert_eq!(shown["public_reads"], serde_json::json!(["img*", "shop/logs/*", "shopping/*"]));
    assert_eq!(shop.json("bucket set shop --private img --private shop*")["public"], false);
}
