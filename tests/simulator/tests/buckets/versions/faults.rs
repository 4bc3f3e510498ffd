//! Versions and locks during moves, transfers, elections and damage.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use kv_api::ranges::{GroupId, KeySpan};
use kv_simulator::{World, simulate};
use kv_tests::{next_node, noise, wait};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::ranges::Groups;

const NAMES: [&str; 3] = ["far/a", "far/ab", "far/b"];
const FOR_GOOD: [(&str, &str); 2] = [
    ("x-amz-object-lock-mode", "COMPLIANCE"),
    ("x-amz-object-lock-retain-until-date", "2200-01-01T00:00:00Z"),
];

struct ExpectedVersion {
    id: String,
    /// `-` for a delete marker.
    value: Bytes,
    is_retained: bool,
    is_held: bool,
}

/// A client that makes random changes, and the versions that it expects of each name, oldest first.
struct VersionWriter {
    s3: S3Client,
    rng: StdRng,
    expected: BTreeMap<&'static str, Vec<ExpectedVersion>>,
}

impl VersionWriter {
    async fn change(&mut self) {
        let Self { s3, rng, expected } = self;
        let name = *NAMES.choose(rng).unwrap();
        let versions = expected.entry(name).or_default();
        let last = versions.len().saturating_sub(1);
        let at = if rng.random() { last } else { rng.random_range(0..=last) };
        let current = versions.last().map(|it| it.value.clone()).filter(|value| *value != "-");
        match (rng.random_range(0..14), versions.get_mut(at)) {
            (0..4, Some(version)) => {
                let answer = s3.ask(&format!("DELETE /shop/{name}?versionId={}", version.id)).await;
                if version.is_retained || version.is_held {
                    answer.fails(403, "AccessDenied");
                } else {
                    answer.ok();
                    versions.remove(at);
                }
            }
            (4, Some(version)) if version.value != "-" => {
                version.is_held ^= true;
                let hold = format!(
                    "<LegalHold><Status>{}</Status></LegalHold>",
                    if version.is_held { "ON" } else { "OFF" }
                );
                s3.send(&format!("PUT /shop/{name}?legal-hold&versionId={}", version.id), &[], hold)
                    .await
                    .ok();
            }
            (5, _) => {
                let id = id_in(s3.ask(&format!("DELETE /shop/{name}")).await);
                versions.push(ExpectedVersion { id, value: "-".into(), is_retained: false, is_held: false });
            }
            (10.., _) if let Some(value) = current => {
                let id = set_metadata(s3, name).await;
                versions.push(ExpectedVersion { id, value, is_retained: false, is_held: false });
            }
            _ => {
                // In a table, in a segment, and in parts.
                let value = noise(rng.random(), *[10, 2_000, 6_000, 6_000].choose(rng).unwrap());
                let is_retained = rng.random_ratio(1, 6);
                let headers = if is_retained { &FOR_GOOD[..] } else { &[] };
                let id = id_in(s3.send(&format!("PUT /shop/{name}"), headers, value.clone()).await);
                versions.push(ExpectedVersion { id, value: value.into(), is_retained, is_held: false });
            }
        }
    }

    /// Makes changes until `trouble` has ended. The pauses grow, because most troubles end with a wait.
    async fn write_during(&mut self, trouble: impl Future) {
        let has_ended = Cell::new(false);
        let writing = async {
            let mut pause_ms_max = 10;
            while !has_ended.get() {
                self.change().await;
                tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..pause_ms_max))).await;
                pause_ms_max += pause_ms_max / 3;
            }
        };
        tokio::join!(writing, async {
            trouble.await;
            has_ended.set(true);
        });
    }

    async fn check(&self, client: &Client) {
        for (name, versions) in &self.expected {
            let key = format!("shop/{name}");
            let found = listed(client, BrowseVersions::key(key.as_str()))
                .await
                .into_iter()
                .map(|version| version.facts);
            let found = found.map(|it| (it.shown_id(), it.lock.retention.is_some(), it.lock.has_legal_hold));
            let expected = versions.iter().rev().map(|it| (it.id.clone(), it.is_retained, it.is_held));
            assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{name}");
            assert!(
                history(client, &key).await.iter().eq(versions.iter().rev().map(|it| &it.value)),
                "{name}"
            );
            let current = versions.last().map(|it| it.value.clone()).filter(|value| *value != "-");
            let answer = self.s3.ask(&format!("GET /{key}")).await;
            assert!((answer.status != 404).then_some(answer.body) == current, "{name}");
        }
    }
}

pub async fn locked_groups(world: &World, nodes: [usize; 2]) -> Groups {
    let store =
        Groups::start(nodes.map(|nodes| world.nodes(nodes).setting("limits.value_bytes_max", "4KiB"))).await;
    store.client().put("shop/", "").await.unwrap();
    store.allow("shop/", 1).await;
    set_versioning(&store.s3(1), "Enabled").await.ok();
    change(&store.client(), BucketChange::ObjectLock(None)).await;
    store
}

pub async fn move_far_to(store: &Groups, group: GroupId) {
    store.move_to(KeySpan::prefix(b"shop/far/"), group).await;
}

/// Catches: a version that a move or a transfer leaves behind, revives, or brings without its id or lock.
#[test]
fn no_version_is_lost_or_revived() {
    simulate(async |world| {
        let mut store = locked_groups(&world, [1, 3]).await;
        let rng = StdRng::seed_from_u64(world.seed());
        let mut writer = VersionWriter { s3: store.s3(1), rng, expected: BTreeMap::new() };
        for _ in 0..8 {
            writer.change().await;
        }
        writer.write_during(move_far_to(&store, 2)).await;
        let cluster = store.cluster(2);
        let admin = cluster.client().admin();
        let leader = cluster.leader().await;
        let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
        let is_killed: bool = writer.rng.random();
        let trouble = async {
            admin.rebuild_node(follower).await.unwrap();
            if is_killed {
                cluster.kill(leader);
                cluster.launch(leader).await;
            }
            // So the versions move back from the node that has received them.
            wait().until(async || admin.transfer_leader(follower).await, Result::is_ok).await.unwrap();
        };
        writer.write_during(trouble).await;
        writer.write_during(move_far_to(&store, 1)).await;
        writer.check(&store.client()).await;
    });
}

/// Catches: a planner that takes a range for empty, or for light, because its bytes are in old versions.
#[test]
fn old_versions_count_for_the_group_of_their_object() {
    simulate(async |world| {
        let store = locked_groups(&world, [1, 1]).await;
        let client = store.client();
        let overwrites =
            (0..1_100).fold(kv_client::Batch::new(), |batch, seed| batch.put("shop/far/a", noise(seed, 100)));
        client.commit(overwrites.delete("shop/far/a")).await.unwrap();
        move_far_to(&store, 2).await;
        // Each version has a key of 29 bytes.
        store
            .wait_until(|status| {
                status.groups[&2].as_ref().is_ok_and(|group| group.live_bytes == Some(1_100 * 129 + 29))
            })
            .await;
    });
}

/// Catches: a follower that stops, or keeps no old version, because the value that a write replaces is in a damaged block.
#[test]
fn follower_keeps_versions_whose_table_is_damaged() {
    simulate(async |world| {
        let (mut cluster, s3) =
            versioned_shop(world.nodes(3).setting("limits.value_bytes_max", "4KiB")).await;
        let follower = next_node(cluster.leader().await);
        let values = [10, 1_500, 3_000, 9_000].map(|length| (format!("shop/{length}"), noise(1, length)));
        cluster.terminate(follower).await;
        // So the second value is in the table only on this node.
        cluster.set(&[follower], "engine.separate_values_from_bytes", 2_000);
        cluster.launch(follower).await;
        for (key, value) in &values {
            s3.send(&format!("PUT /{key}"), &[], value.clone()).await.ok();
        }
        cluster.client_of(follower).get("shop/").await.unwrap();
        cluster.terminate(follower).await;
        cluster.disk(follower).damage_newest_table();
        for (key, _) in &values {
            cluster.client().put(key.clone(), "new").await.unwrap();
        }
        cluster.launch(follower).await;
        wait().until(async || world.log(), |log| log.contains("a damaged table was written anew")).await;
        assert!(world.log().contains("another node must say"));
        for (key, value) in values {
            assert!(history(&cluster.client_of(follower), &key).await == ["new".into(), value]);
        }
        cluster.stop().await;
    });
}

/// Catches: a member that gets no writes any more, because its rebuild waits for an old version that no node has.
#[test]
fn rebuild_is_refused_while_an_old_version_is_lost() {
    simulate(async |world| {
        let nodes =
            world.nodes(3).setting("engine.tail_cache_bytes", 0).setting("engine.value_cache_bytes", 0);
        let (mut cluster, s3) = versioned_shop(nodes).await;
        let value = noise(1, 3_000);
        let old = id_in(s3.send("PUT /shop/a", &[], value.clone()).await);
        s3.send("PUT /shop/a", &[], "new").await.ok();
        for id in cluster.ids() {
            cluster.client_of(id).get("shop/a").await.unwrap();
            cluster.client().admin().on(cluster.address(id)).flush().await.unwrap();
            cluster.disk(id).damage_value(&value);
        }
        let leader = cluster.leader().await;
        assert_eq!(cluster.s3(leader).ask(&format!("GET /shop/a?versionId={old}")).await.status, 500);
        let admin = cluster.client().with_deadline(Duration::from_secs(120)).admin();
        let refused = admin.rebuild_node(next_node(leader)).await.unwrap_err().to_string();
        assert!(refused.contains("has lost a value") && refused.contains("nothing was changed"), "{refused}");
        assert!(refused.contains(&format!("version {old} of the key \"shop/a\"")), "{refused}");
        s3.ask(&format!("DELETE /shop/a?versionId={old}")).await.ok();
        admin.rebuild_node(next_node(leader)).await.unwrap();
    });
}
