//! A client whose values are rarely written, so that they move to the value disks. Some are long, and some have versions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::join_all;
use kv_api::buckets::BucketChange;
use kv_api::versions::VersionChoice;
use kv_client::{BucketCalls, Client, Error, VersionCalls};
use kv_lsm::keeping::history_of;
use kv_lsm::{ScanItem, Store};
use kv_tests::noise;

use super::NODES;
use crate::check::Running;
use crate::net::Host;
use crate::rng::Rng;
use crate::trace::note;
use crate::value_disks::objects_with;

/// Number of keys.
pub const KEYS: u64 = 36;
/// Limit for a value in one piece, in bytes.
pub const PART_BYTES: usize = 40 << 10;
/// Lengths of the values in bytes. The last one has parts.
const LENGTHS: [usize; 8] = [2_000, 9_000, 9_000, 14_000, 14_000, 20_000, 30_000, 90_000];
/// Bucket that keeps versions. It has each sixth key.
const BUCKET: &str = "shop";
/// Deadline of a read that no node may be able to answer.
const HOPELESS_DEADLINE: Duration = Duration::from_secs(1);

/// Objects, each with its node.
type NodeObjects = BTreeSet<(Host, u128)>;

/// Objects that a fault has hit.
#[derive(Default)]
pub struct StruckObjects {
    pub all: NodeObjects,
    /// Those whose disk the operator has given up or replaced, so that their node no longer waits for them.
    pub ended: NodeObjects,
}

/// The client, and its acknowledged writes.
pub struct DiskArchive {
    pub client: Client,
    rng: Rng,
    /// Revisions and values of the versions of each key, the newest last.
    written: BTreeMap<String, Vec<(u64, Bytes)>>,
}

/// Numbers of the keys that [`DiskArchive::read`] has read.
#[derive(Clone, Copy, Default)]
pub struct ArchiveReads {
    /// Keys that had to be readable, although a node lacks them.
    pub demanded: u64,
    /// Keys that each node may lack.
    pub excused: u64,
}

impl DiskArchive {
    /// Creates the bucket, and writes all keys.
    pub async fn create(client: Client, rng: Rng) -> Self {
        let versioning = BucketChange::Versioning(true).into();
        kv_tests::wait()
            .until(async || BucketCalls::new(&client).change(BUCKET, &versioning).await, Result::is_ok)
            .await
            .expect("a bucket");
        let mut archive = Self { client, rng, written: BTreeMap::new() };
        for number in 0..KEYS {
            archive.write(number).await;
        }
        archive
    }

    /// Writes so many random keys anew. No write may fail.
    pub async fn overwrite(&mut self, keys: u64) {
        for _ in 0..keys {
            self.write(self.rng.range(0..KEYS)).await;
        }
    }

    async fn write(&mut self, number: u64) {
        let has_versions = number.is_multiple_of(6);
        let key = format!("{}/{number:02}", if has_versions { BUCKET } else { "archive" });
        let value =
            Bytes::from(noise(self.rng.range(0..u64::MAX), self.rng.pick(&LENGTHS).unwrap_or_default()));
        let content = futures::stream::iter([Ok::<_, String>(value.clone())]);
        let revision = self.client.put_stream(key.clone(), content).await;
        note!("the archive writes {} bytes to {key}: {revision:?}", value.len());
        let versions = self.written.entry(key).or_default();
        versions.retain(|_| has_versions);
        versions.push((revision.expect("no fault of a value disk fails a write"), value));
    }

    /// Reads all versions of all keys. A read may fail only if each node lacks a part of its key.
    pub async fn read(&self, running: &Running, struck: &StruckObjects) -> ArchiveReads {
        let read = async |(key, versions): (&String, &Vec<(u64, Bytes)>)| {
            let holders_without = |objects: &NodeObjects| {
                let nodes = running.lock().clone().into_iter();
                let holders = nodes.filter(|(id, node)| has_key(*id, &node.store, key, versions, objects));
                holders.map(|(id, _)| id).collect::<BTreeSet<Host>>()
            };
            let before = holders_without(&struck.all);
            let client = if before.is_empty() {
                self.client.with_deadline(HOPELESS_DEADLINE)
            } else {
                self.client.clone()
            };
            if let Err(error) = read_versions(&client, key, versions).await {
                let are_all_running = running.lock().len() == NODES.len();
                // A move that has ended meanwhile may have taken the value to a struck disk.
                let holders = &before & &holders_without(&struck.all);
                assert!(
                    holders.is_empty(),
                    "{key} cannot be read, although the nodes {holders:?} have it: {error}"
                );
                assert!(
                    !matches!(error, Error::Corrupt(_))
                        || are_all_running && holders_without(&struck.ended).is_empty(),
                    "{key} counts as lost, although it may return: {error}"
                );
            }
            before.len()
        };
        let holders = join_all(self.written.iter().map(read)).await;
        let nodes = running.lock().len();
        ArchiveReads {
            demanded: holders.iter().filter(|count| (1..nodes).contains(count)).count() as u64,
            excused: holders.iter().filter(|count| **count == 0).count() as u64,
        }
    }
}

/// Reads the versions of a key, and checks their values.
async fn read_versions(client: &Client, key: &str, versions: &[(u64, Bytes)]) -> Result<(), Error> {
    let Some(((_, newest), older)) = versions.split_last() else { return Ok(()) };
    let found = client.get(key.to_owned()).await?;
    assert!(found.is_some_and(|found| found.bytes == newest), "{key} has a wrong value");
    for (id, value) in older {
        let opened = VersionCalls::new(client)
            .open(key.to_owned().into(), VersionChoice::Id(*id), 0..u64::MAX)
            .await?;
        let pieces: Vec<Bytes> = opened.expect("a kept version").1.try_collect().await?;
        assert!(pieces.concat() == *value, "the version {id} of {key} has a wrong value");
    }
    Ok(())
}

/// Returns true if a node has all these versions, and no fault has hit one of their objects.
fn has_key(id: Host, store: &Store, key: &str, versions: &[(u64, Bytes)], struck: &NodeObjects) -> bool {
    let newest = store.find(&key.to_owned().into()).expect("intact tables");
    let Some(newest) =
        newest.filter(|item| versions.last().is_some_and(|(revision, _)| *revision == item.revision))
    else {
        return false;
    };
    let kept = store.scan(history_of(key.as_bytes())).expect("intact tables");
    let items: Vec<ScanItem> = kept.chain([Ok(newest)]).collect::<Result<_, _>>().expect("intact tables");
    let state = store.state();
    items.iter().flat_map(|item| objects_with(&state, item)).all(|object| !struck.contains(&(id, object)))
}
