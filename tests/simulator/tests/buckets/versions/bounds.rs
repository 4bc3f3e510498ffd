//! Requests with a bounded cost. Pages are short, so that a node passes only 1,024 stored versions for each.

use std::ops::Range;

use kv_api::buckets::LifecycleRule;
use kv_api::versions::{VersionEdit, VersionSubset};
use kv_client::{Batch, BucketCalls};
use kv_simulator::{World, simulate};
use kv_tests::s3::encoded;
use serde_json::Value;

use super::*;

fn short_pages(world: &World) -> SimulatedCluster {
    world.nodes(1).setting("limits.page_bytes_max", 16 << 10)
}

async fn put_all(client: &Client, folder: &str, numbers: Range<u32>) {
    let puts =
        numbers.fold(Batch::new(), |batch, number| batch.put(format!("shop/{folder}/{number:04}"), "1"));
    client.commit(puts).await.unwrap();
}

/// Follows the pages of a list, of which some must end early. `links`: each parameter, and the field that has its next value.
async fn s3_pages(s3: &S3Client, first: &str, links: &[(&str, &str)]) -> Vec<HttpAnswer> {
    let mut pages = vec![s3.ask(first).await.ok()];
    while let Some(page) = pages.last().filter(|page| page.fields("IsTruncated") == ["true"]) {
        let link = |(name, field): &(&str, &str)| {
            let value = page.fields(field).concat().replace("&#x9;", "\t");
            format!("&{name}={}", encoded(&value))
        };
        let next = format!("{first}{}", links.iter().map(link).collect::<String>());
        pages.push(s3.ask(&next).await.ok());
        assert!(pages.len() < 40, "{next}");
    }
    assert!(pages.len() > 1, "{first} has read all in one request");
    pages
}

fn all_fields(pages: &[HttpAnswer], field: &str) -> Vec<String> {
    let fields = pages.iter().flat_map(|page| page.fields(field)).map(|text| text.to_string());
    fields.filter(|text| !text.is_empty()).collect()
}

/// [`s3_pages`] for the native API. Returns the names in its lists.
async fn native_names(node: &SimulatedCluster, first: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut next = Some(first.to_owned());
    let mut pages = 0;
    while let Some(path) = next {
        let page: Value =
            serde_json::from_str(node.http(1).ask(&format!("GET {path}")).await.ok().text()).unwrap();
        let entries =
            ["items", "versions", "folders"].into_iter().filter_map(|list| page[list].as_array()).flatten();
        names.extend(entries.map(|entry| entry["key"].as_str().unwrap().to_owned()));
        next = page["next"].as_str().map(str::to_owned);
        pages += 1;
        assert!(pages < 40, "{path}");
    }
    assert!(pages > 1, "{first} has read all in one request");
    names.sort();
    names
}

const FORMS: [(&str, (&str, &str)); 3] = [
    ("list-type=2", ("continuation-token", "NextContinuationToken")),
    ("max-keys=9", ("marker", "NextMarker")),
    ("versions", ("key-marker", "NextKeyMarker")),
];

/// Checks each form of list of a bucket with the objects `a`, `m/z` and `z`.
async fn check_s3_lists(s3: &S3Client, bucket: &str) {
    for (form, link) in FORMS {
        let pages = s3_pages(s3, &format!("GET /{bucket}?{form}"), &[link]).await;
        assert_eq!(all_fields(&pages, "Key"), ["a", "m/z", "z"], "{form}");
        let pages = s3_pages(s3, &format!("GET /{bucket}?{form}&delimiter=%2F"), &[link]).await;
        assert_eq!(
            [all_fields(&pages, "Key"), all_fields(&pages, "Prefix")].concat(),
            ["a", "z", "m/"],
            "{form}"
        );
    }
}

/// Catches: a request that reads all newer keys; a folder that is lost, because a page has ended within it.
#[test]
fn list_of_a_past_moment_ends_its_page_among_newer_keys() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(short_pages(&world)).await;
        let client = node.client();
        client.commit(Batch::new().put("shop/a", "1").put("shop/m/z", "1").put("shop/z", "1")).await.unwrap();
        let past = moment_of(&s3, "a").await;
        node.set_clock_ahead(1, 2);
        put_all(&client, "m", 0..6_000).await;
        check_s3_lists(&s3, &past).await;
    });
}

#[test]
fn lists_end_their_pages_among_deleted_keys() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(short_pages(&world)).await;
        let client = node.client();
        client.commit(Batch::new().put("shop/a", "1").put("shop/m/z", "1").put("shop/z", "1")).await.unwrap();
        put_all(&client, "m", 0..6_000).await;
        let deletes =
            (0..6_000).fold(Batch::new(), |batch, number| batch.delete(format!("shop/m/{number:04}")));
        client.commit(deletes).await.unwrap();
        check_s3_lists(&s3, "shop").await;
        for query in ["list", "list&reverse", "versions"] {
            let names = native_names(&node, &format!("/shop/?{query}")).await;
            assert_eq!(names, ["shop/", "shop/a", "shop/m/z", "shop/z"], "{query}");
        }
        for query in ["list&delimiter=/", "versions&delimiter=/"] {
            let names = native_names(&node, &format!("/shop/?{query}")).await;
            assert_eq!(names, ["shop/", "shop/a", "shop/m/", "shop/z"], "{query}");
        }
    });
}

/// Catches: a page that passes all removed versions of a key; a version that is lost or repeated there, or is wrongly the latest.
#[test]
fn list_of_versions_ends_its_page_among_the_removed_ones_of_a_key() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(short_pages(&world)).await;
        let client = node.client();
        client.put("shop/k", "null").await.unwrap();
        set_versioning(&s3, "Enabled").await.ok();
        client.commit((0..6_000).fold(Batch::new(), |batch, _| batch.put("shop/k", "1"))).await.unwrap();
        client.delete("shop/k").await.unwrap();
        client.commit((0..6_000).fold(Batch::new(), |batch, _| batch.put("shop/k", "1"))).await.unwrap();
        let all = listed(&client, BrowseVersions::key("shop/k")).await;
        let remove = async |versions: &[ObjectVersion]| {
            // The oldest first, so that no removal uncovers another version.
            for chunk in versions.rchunks(1_000) {
                let edit = VersionEdit::Remove { bypasses_governance: false };
                let add = |batch: Batch, it: &ObjectVersion| {
                    batch.edit_version("shop/k".into(), it.facts.id, edit.clone())
                };
                client.commit(chunk.iter().rev().fold(Batch::new(), add)).await.unwrap();
            }
        };
        let check = async |places: &[usize]| {
            let links = [("key-marker", "NextKeyMarker"), ("version-id-marker", "NextVersionIdMarker")];
            let pages = s3_pages(&s3, "GET /shop?versions", &links).await;
            let ids = Vec::from_iter(places.iter().map(|place| all[*place].facts.shown_id()));
            assert_eq!(all_fields(&pages, "VersionId"), ids);
            let is_latest = Vec::from_iter((0..places.len()).map(|place| (place == 0).to_string()));
            assert_eq!(all_fields(&pages, "IsLatest"), is_latest);
            assert_eq!(native_names(&node, "/shop/k?history").await.len(), places.len());
        };
        remove(&all[6_001..12_000]).await;
        remove(&all[1..6_000]).await;
        check(&[0, 6_000, 12_000, 12_001]).await;
        // Now nothing comes before the removed versions.
        remove(&all[..1]).await;
        check(&[6_000, 12_000, 12_001]).await;
    });
}

/// Catches: a node that sends all keys to `bucket prune`, `undo` or a preview, or leaves out a version that they need.
#[test]
fn node_sends_only_what_a_command_needs() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(short_pages(&world)).await;
        let client = node.client();
        put_all(&client, "m", 0..3_000).await;
        put_all(&client, "m", 10..12).await;
        client.delete("shop/m/0020").await.unwrap();
        let time = listed(&client, BrowseVersions::key("shop/m/0020")).await[0].stored.written_at.unwrap();
        node.set_clock_ahead(1, 2);
        put_all(&client, "m", 11..12).await;
        client.delete("shop/m/2000").await.unwrap();
        put(&s3, "m/new", "1").await;
        let filtered = async |filter| {
            let pages = VersionCalls::new(&client).pages(BrowseVersions::prefix("shop/m/").filter(filter));
            let pages: Vec<_> = pages.try_collect().await.unwrap();
            let versions = pages.iter().flat_map(|found| &found.entries);
            let names =
                versions.map(|version| String::from_utf8_lossy(&version.stored.key[7..]).into_owned());
            (Vec::from_iter(names).join(" "), pages.iter().map(|found| found.read).sum::<u64>())
        };
        let with_history = filtered(VersionSubset::WithHistory).await;
        assert_eq!(with_history, ("0010 0010 0011 0011 0011 0020 0020 2000 2000".into(), 9));
        assert_eq!(filtered(VersionSubset::ChangedAfter(time)).await.0, "0011 0011 2000 2000 new");

        let rules = [LifecycleRule::expiring("m/001", 1)];
        let sums = BucketCalls::new(&client).expiry_sums("shop/m/00".into(), Bytes::new(), &rules, u64::MAX);
        let (sums, next) = sums.await.unwrap();
        assert_eq!((sums.read, sums.selected, sums.due, sums.due_bytes, next), (99, 10, 10, 10, None));
    });
}
