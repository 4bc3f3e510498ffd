//! Buckets that keep versions.

mod bounds;
mod expiry;
mod faults;
mod groups;
mod kinds;
mod locks;
mod native;
mod past;
mod repaired;
mod restores;
mod rights;
mod s3;
mod shared_parts;

use futures::TryStreamExt as _;
use kv_api::buckets::BucketChange;
use kv_api::versions::{ObjectVersion, VersionChoice};
use kv_client::{BrowseVersions, Bytes, Client, VersionCalls};
use kv_simulator::SimulatedCluster;
use kv_tests::http::HttpAnswer;
use kv_tests::s3::S3Client;

use super::change;
use crate::s3::node_with_bucket;

async fn versioned_shop(nodes: SimulatedCluster) -> (SimulatedCluster, S3Client) {
    let (cluster, s3) = node_with_bucket(nodes).await;
    set_versioning(&s3, "Enabled").await.ok();
    (cluster, s3)
}

async fn locked_shop(nodes: SimulatedCluster) -> (SimulatedCluster, S3Client) {
    let (cluster, s3) = versioned_shop(nodes).await;
    change(&cluster.client(), BucketChange::ObjectLock(None)).await;
    (cluster, s3)
}

async fn set_versioning(s3: &S3Client, status: &str) -> HttpAnswer {
    let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    s3.send("PUT /shop?versioning", &[], document).await
}

#[track_caller]
fn id_in(answer: HttpAnswer) -> String {
    answer.ok().header("x-amz-version-id").unwrap().into()
}

async fn put(s3: &S3Client, name: &str, value: impl Into<Bytes>) -> String {
    id_in(s3.send(&format!("PUT /shop/{name}"), &[], value).await)
}

/// Makes a version with other metadata. If the value is in parts, both versions share them.
async fn set_metadata(s3: &S3Client, name: &str) -> String {
    let path = format!("/shop/{name}");
    let headers =
        [("x-amz-copy-source", &*path), ("x-amz-metadata-directive", "REPLACE"), ("x-amz-meta-mode", "644")];
    id_in(s3.send(&format!("PUT {path}"), &headers, "").await)
}

async fn listed(client: &Client, list: BrowseVersions) -> Vec<ObjectVersion> {
    VersionCalls::new(client).list(list).try_collect().await.unwrap()
}

/// Returns the values of all versions of a key, the newest first. A delete marker is `-`.
async fn history(client: &Client, key: &str) -> Vec<Bytes> {
    let mut values = Vec::new();
    for ObjectVersion { stored, facts, .. } in listed(client, BrowseVersions::key(key)).await {
        let opening = VersionCalls::new(client).open(stored.key, VersionChoice::Id(facts.id), 0..u64::MAX);
        let pieces: Vec<_> = opening.await.unwrap().unwrap().1.try_collect().await.unwrap();
        values.push(if facts.is_marker { "-".into() } else { pieces.concat().into() });
    }
    values
}

/// Returns the name of `shop` at the time of the last write of an object.
async fn moment_of(s3: &S3Client, name: &str) -> String {
    let list = s3.ask(&format!("GET /shop?versions&prefix={}", kv_tests::s3::encoded(name))).await.ok();
    format!("shop--at-{}Z", list.fields("LastModified")[0][..19].replace(':', ""))
}
