//! Sizes of buckets, which nodes keep current.

use std::cell::Cell;
use std::time::Duration;

use futures::TryStreamExt as _;
use kv_api::buckets::{BucketChange, BucketEdit, BucketSize, LifecycleRule};
use kv_api::ranges::KeySpan;
use kv_api::versions::{ObjectVersion, VersionEdit};
use kv_client::{Batch, BrowseVersions, BucketCalls, Client, Error, UserRole, VersionCalls};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::s3::begin;
use kv_tests::{next_node, noise, wait};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::change;
use crate::ranges::Groups;
use crate::s3::node_with_bucket;
use crate::users::user;

const COUNT_PAGES: &str = "kvnode_bucket_count_pages_total";
const USED: &str = "kvnode_bucket_used_bytes{bucket=\"shop\"}";

async fn versions(client: &Client, prefix: &str) -> Vec<ObjectVersion> {
    VersionCalls::new(client).list(BrowseVersions::prefix(prefix)).try_collect().await.unwrap()
}

async fn full_count(client: &Client) -> BucketSize {
    let mut size = BucketSize::default();
    for version in versions(client, "shop/").await.iter().filter(|version| !version.facts.is_marker) {
        let (count, bytes) = match version.is_latest {
            true => (&mut size.keys, &mut size.value_bytes),
            false => (&mut size.old_versions, &mut size.old_bytes),
        };
        *count += 1;
        *bytes += version.stored.value_bytes;
    }
    size
}

async fn kept_size(client: &Client) -> Option<BucketSize> {
    BucketCalls::new(client).sizes(&["shop"]).await.unwrap()[0]
}

async fn fill(client: &Client, prefix: &str, keys: usize) {
    for first in (0..keys).step_by(3_000) {
        let put = |batch: Batch, number| batch.put(format!("{prefix}{number:05}"), "x");
        client.commit((first..keys.min(first + 3_000)).fold(Batch::new(), put)).await.unwrap();
    }
}

/// Makes one random change. It may fail because of the trouble beside it.
async fn change_something(client: &Client, rng: &mut StdRng) {
    let key = format!("shop/{}/{}", ["far", "near"][rng.random_range(0..2)], rng.random_range(0..4));
    // In a table, in a segment, and in parts.
    let value = noise(rng.random(), [0, 10, 2_000, 6_000][rng.random_range(0..4)]);
    let outcome = match rng.random_range(0..9) {
        0 => client.delete(key).await,
        1 => client.put_with_ttl(key, "expires", Duration::from_secs(rng.random_range(1..6))).await,
        2 => client.add(format!("{key}.sum"), 600).await.map(|_| 0),
        3 => match versions(client, &key).await.pop() {
            Some(oldest) => {
                let edit = VersionEdit::Remove { bypasses_governance: false };
                client.commit(Batch::new().edit_version(oldest.stored.key, oldest.facts.id, edit)).await
            }
            None => Ok(0),
        },
        _ => client.put(key, value).await,
    };
    drop::<Result<u64, Error>>(outcome);
}

/// Writes until `trouble` has ended, and then compares the sums with a full count.
async fn check_after(client: &Client, rng: &mut StdRng, what: &str, trouble: impl Future) {
    let has_ended = Cell::new(false);
    let writing = async {
        let mut changes = 0;
        while !has_ended.get() || changes < 15 {
            change_something(client, rng).await;
            changes += 1;
            sleep(Duration::from_millis(rng.random_range(0..10 * changes))).await;
        }
    };
    tokio::join!(writing, async {
        trouble.await;
        has_ended.set(true);
    });
    // All times to live end, without a further write.
    sleep(Duration::from_secs(7)).await;
    let size = kept_size(client).await;
    let counted = full_count(client).await;
    assert_eq!(size, Some(counted), "after {what}");
    let used = async || BucketCalls::new(client).list(Some("shop")).await.unwrap()[0].used_bytes;
    // The parts of a failed put count until the leader ends its upload.
    wait().until(used, |used| *used == Some(counted.value_bytes + counted.old_bytes)).await;
}

/// Catches: a sum that misses a kind of change, an expiry, a move, a transfer, or a restore.
#[test]
fn sums_equal_a_full_count_after_each_event() {
    simulate(async |world| {
        let nodes = [1, 3].map(|nodes| world.nodes(nodes).setting("limits.value_bytes_max", "4KiB"));
        let mut store = Groups::start(nodes).await;
        let (client, rng) = (&store.client(), &mut StdRng::seed_from_u64(world.seed()));
        client.put("shop/", "").await.unwrap();
        store.allow("shop/", 1).await;
        change(client, BucketChange::Quota(Some(1 << 30))).await;
        let far = || KeySpan::prefix(b"shop/far/");
        check_after(client, rng, "a move", store.move_to(far(), 2)).await;
        check_after(client, rng, "versioning", change(client, BucketChange::Versioning(true))).await;

        let cluster = store.cluster(2);
        let admin = cluster.client().admin();
        let leader = cluster.leader().await;
        let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
        let transfer = async {
            admin.rebuild_node(follower).await.unwrap();
            wait().until(async || admin.transfer_leader(follower).await, Result::is_ok).await.unwrap();
        };
        check_after(client, rng, "a transfer", transfer).await;
        let election = async {
            change(client, BucketChange::Versioning(false)).await;
            cluster.kill(follower);
            cluster.leader_after(follower).await;
            cluster.launch(follower).await;
        };
        check_after(client, rng, "an election", election).await;
        check_after(client, rng, "the move back", store.move_to(far(), 1)).await;
    });
}

/// Catches: a sum that outlasts the data that it has counted.
#[test]
fn restored_cluster_has_the_sums_of_its_backup() {
    simulate(async |world| {
        let (mut node, _) = node_with_bucket(world.nodes(1)).await;
        change(&node.client(), BucketChange::Quota(Some(100))).await;
        node.client().put("shop/a", noise(1, 60)).await.unwrap();
        node.terminate(1).await;
        let copy = node.disk(1).backup();
        node.launch(1).await;
        node.client().delete("shop/a").await.unwrap();
        assert_eq!(kept_size(&node.client()).await.unwrap().value_bytes, 0);
        node.restore(&[copy]).await;
        node.s3(1).send("PUT /shop/b", &[], noise(2, 60)).await.fails(507, "InsufficientStorage");
        assert_eq!(kept_size(&node.client()).await, Some(full_count(&node.client()).await));
    });
}

fn count_pages(cluster: &SimulatedCluster) -> Vec<f64> {
    cluster.ids().into_iter().map(|id| cluster.metric(id, COUNT_PAGES)).collect()
}

/// Catches: a count after a write, a delete or an election; writes that a running count misses.
#[test]
fn large_bucket_is_counted_once() {
    simulate(async |world| {
        let (cluster, _) = node_with_bucket(world.nodes(3)).await;
        let client = &cluster.client();
        fill(client, "shop/", 18_000).await;
        change(client, BucketChange::Quota(Some(18_100))).await;
        for number in (0..18_000).step_by(600) {
            client.put(format!("shop/{number:05}"), "xx").await.unwrap();
        }
        wait().until(async || count_pages(&cluster), |pages| pages.iter().all(|it| *it >= 2.0)).await;
        let leader = cluster.leader().await;
        wait().until(async || cluster.metric(leader, USED), |used| *used == 18_030.0).await;
        let pages = count_pages(&cluster);

        client.put("other/a", "1").await.unwrap();
        client.put("shop/last", noise(1, 70)).await.unwrap();
        client.admin().transfer_leader(next_node(leader)).await.unwrap();
        let s3 = cluster.s3(leader);
        s3.send("PUT /shop/more", &[], "1").await.fails(507, "InsufficientStorage");
        client.delete("shop/00001").await.unwrap();
        s3.send("PUT /shop/more", &[], "1").await.ok();
        // More changes than one step looks up.
        let deletes =
            (2..3_000).fold(Batch::new(), |batch, number| batch.delete(format!("shop/{number:05}")));
        client.commit(deletes).await.unwrap();
        assert_eq!(kept_size(client).await, Some(full_count(client).await));
        assert_eq!(count_pages(&cluster), pages);
    });
}

/// Catches: a group that learns of a delete in another one only after a count.
#[test]
fn delete_frees_its_share_in_another_group_within_five_seconds() {
    simulate(async |world| {
        let store = super::groups::divided_shop(&world, 1, "86400000").await;
        change(&store.client(), BucketChange::Quota(Some(10_000))).await;
        // It has the first group count the bucket now.
        BucketCalls::new(&store.client()).list(None).await.unwrap();
        for (full, waiting, group) in [("shop/far/a", "shop/near", 1), ("shop/near", "shop/far/a", 2)] {
            store.client().put(full, noise(1, 6_000)).await.unwrap();
            let cluster = store.group(group);
            wait().until(async || cluster.metric(cluster.ids()[0], USED), |used| *used >= 6_000.0).await;
            assert!(store.client().put(waiting, noise(2, 6_000)).await.is_err());
            store.client().delete(full).await.unwrap();
            let deleted = Instant::now();
            wait()
                .until(async || store.client().put(waiting, noise(2, 6_000)).await, Result::is_ok)
                .await
                .unwrap();
            assert!(deleted.elapsed() < Duration::from_secs(5), "{:?}", deleted.elapsed());
            store.client().delete(waiting).await.unwrap();
            for cluster in [1, 2].map(|group| store.group(group)) {
                wait().until(async || cluster.metric(cluster.ids()[0], USED), |used| *used == 0.0).await;
            }
        }
    });
}

/// Catches: sizes of a bucket that the user may not read, or of a folder; a bucket without settings that has none.
#[test]
fn sizes_are_shown_over_http_to_those_who_may_read_the_bucket() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.send("PUT /shop/a", &[], "123").await.ok();
        node.client()
            .commit(Batch::new().put("loose", "1").put("bad\n/a", "1").put("site/b", "12"))
            .await
            .unwrap();
        let sizes = async |path: &str| node.http(1).send(&format!("GET {path}?sizes"), &[], "").await;
        let shop =
            r#"{"name":"shop","objects":1,"size":{"keys":2,"old_bytes":0,"old_versions":0,"value_bytes":3}}"#;
        let parsed = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        let all = parsed(sizes("/").await.ok().text());
        assert_eq!(
            (&all["buckets"][0], &all["buckets"][1]["size"]["value_bytes"]),
            (&parsed(shop), &2.into())
        );
        assert_eq!(parsed(sizes("/shop/").await.ok().text())["buckets"][0], parsed(shop));
        assert_eq!(sizes("/shop/a/").await.status, 400);

        for (prefix, is_allowed) in [("shop/", true), ("shop/a", false), ("site/", false)] {
            let reader = user(&prefix.replace('/', "-"), UserRole::Read, prefix);
            let token = node.client().admin().add_user(&reader).await.unwrap().reveal();
            let client = world.client().endpoints(node.addresses()).token(token).build().unwrap();
            let answer = BucketCalls::new(&client).sizes(&["shop"]).await;
            assert_eq!(!matches!(answer, Err(Error::Denied(_))), is_allowed, "{answer:?}");
        }
    });
}

/// Catches: a list of uploads that reads those of other buckets, or misses a change; a part that counts in the wrong bucket.
#[test]
fn uploads_belong_to_their_bucket() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.ask("PUT /site").await.ok();
        change(&node.client(), BucketChange::Quota(Some(100))).await;
        let listed =
            async |bucket: &str| s3.ask(&format!("GET /{bucket}?uploads")).await.ok().fields("Key").join(" ");
        let long = "k".repeat(900);
        let mut uploads = Vec::new();
        for path in ["/shop/a".into(), format!("/shop/{long}"), "/site/b".into()] {
            uploads.push(begin(&s3, &path).await);
            s3.send(&format!("PUT {}&partNumber=1", uploads.last().unwrap()), &[], noise(1, 40)).await.ok();
        }
        assert_eq!([listed("shop").await, listed("site").await], [format!("a {long}"), "b".into()]);
        let within = s3.ask(&format!("GET /shop?uploads&prefix={}", &long[..800])).await.ok();
        assert_eq!(within.fields("Key"), [long.as_str()]);
        wait().until(async || node.metric(1, USED), |used| *used == 80.0).await;
        s3.ask(&format!("DELETE {}", uploads[0])).await.ok();
        assert_eq!(listed("shop").await, long);
        s3.send("PUT /shop/c", &[], noise(1, 60)).await.ok();
    });
}

/// Catches: a page that reads all uploads of its bucket; an upload that is lost or repeated between pages, also among long keys
/// and behind a large folder.
#[test]
fn uploads_are_listed_page_by_page() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let long = "k".repeat(600);
        let mut names = vec!["a".to_owned(); 110];
        for (start, count) in [("b/", 210), ("c", 5), (&long, 120)] {
            names.extend((0..count).map(|number| format!("{start}{number:03}")));
        }
        for name in &names {
            begin(&s3, &format!("/shop/{name}")).await;
        }
        let mut listed = Vec::new();
        let mut markers = String::new();
        loop {
            let page = s3.ask(&format!("GET /shop?uploads&max-uploads=70{markers}")).await.ok();
            let keys = page.fields("Key").into_iter().map(String::from);
            listed.extend(keys.zip(page.fields("UploadId").into_iter().map(String::from)));
            if page.fields("IsTruncated") == ["false"] {
                break;
            }
            let [key, id] =
                ["NextKeyMarker", "NextUploadIdMarker"].map(|name| page.fields(name)[0].replace('/', "%2F"));
            markers = format!("&key-marker={key}&upload-id-marker={id}");
        }
        assert!(listed.is_sorted_by(|one, next| one < next));
        assert!(listed.iter().map(|(key, _)| key).eq(&names));

        let page = s3.ask("GET /shop?uploads&delimiter=%2F&key-marker=a&max-uploads=3").await.ok();
        assert_eq!(page.fields("Key"), ["c000", "c001"]);
        assert!(page.fields("Prefix").contains(&"b/") && page.fields("IsTruncated") == ["true"]);

        let calls = || {
            node.metric_sum(1, |it| {
                it.starts_with("kvnode_request_seconds_count") && it.contains("multiparts")
            })
        };
        let before = calls();
        let page = s3.ask("GET /shop?uploads&key-marker=b&max-uploads=2").await.ok();
        assert_eq!((page.fields("Key"), calls() - before), (vec!["b/000", "b/001"], 1.0));
    });
}

/// Catches: work for all buckets after a write to one of them.
#[test]
fn write_to_one_of_many_buckets_reads_no_other() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(1)).await;
        let client = &node.client();
        for name in (0..40).map(|number| format!("bucket{number}")) {
            fill(client, &format!("{name}/"), 100).await;
            let rules = vec![LifecycleRule::expiring("", 30)];
            for change in [BucketChange::Quota(Some(1 << 20)), BucketChange::Lifecycle(rules)] {
                BucketCalls::new(client).change(&name, &BucketEdit::from(change)).await.unwrap();
            }
        }
        let steps = || node.metric(1, "kvnode_bucket_sum_steps_total");
        BucketCalls::new(client).list(None).await.unwrap();
        let before = steps();
        for _ in 0..20 {
            client.put("bucket7/a", "1").await.unwrap();
            client.put("outside", "1").await.unwrap();
            sleep(Duration::from_millis(500)).await;
        }
        assert!((5.0..=13.0).contains(&(steps() - before)), "{} steps in 10 s", steps() - before);
    });
}
