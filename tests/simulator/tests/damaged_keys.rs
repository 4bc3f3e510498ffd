//! A running node names the keys that it cannot read.

use std::time::Duration;

use kv_api::admin::{DamagedKeys, DamagedVersion};
use kv_api::blocking::WorkStage;
use kv_api::versions::parse_id;
use kv_client::{Admin, Batch, Client, UserRole};
use kv_simulator::{SimulatedCluster, SlowPool, simulate};
use kv_tests::{next_node, noise, wait};
use tokio::time::sleep;

use crate::s3::node_with_bucket;
use crate::users::user;

const VALUE_BYTES: usize = 20_000;

fn without_caches(nodes: SimulatedCluster) -> SimulatedCluster {
    nodes.setting("engine.value_cache_bytes", 0).setting("engine.block_cache_bytes", 0)
}

fn plain(key: &'static str) -> DamagedVersion {
    DamagedVersion { key: key.into(), version: None, is_current: true }
}

async fn scrubbed(admin: &Admin) -> DamagedKeys {
    admin.scrub(true).await.unwrap();
    admin.damaged_keys().await.unwrap()
}

/// Catches: only the key that a read has met first; a key that stays after its write or delete; the key of another tenant.
#[test]
fn damaged_keys_are_named_to_their_administrators_until_they_are_replaced() {
    simulate(async |world| {
        let mut node = without_caches(world.nodes(1)).start().await;
        let client = node.client();
        let admin = client.admin();
        for (seed, key) in (0..).zip(["a/read", "a/unread", "b/other", "a/intact"]) {
            client.put(key, noise(seed, VALUE_BYTES)).await.unwrap();
        }
        let mut limited = Vec::new();
        for (name, role) in [("tenant", UserRole::Admin), ("writer", UserRole::Write)] {
            let token = admin.add_user(&user(name, role, "a/")).await.unwrap().reveal();
            limited.push(world.client().endpoints(node.addresses()).token(token).build().unwrap().admin());
        }
        admin.flush().await.unwrap();
        for seed in 0..3 {
            node.disk(1).damage_value(&noise(seed, VALUE_BYTES)[..16]);
        }
        client.get("a/read").await.unwrap_err();
        let all = scrubbed(&admin).await;
        assert_eq!(all.values, ["a/read", "a/unread", "b/other"].map(plain));
        assert!(all.is_complete && all.withheld == 0 && all.intervals.is_empty(), "{all:?}");

        let reasons = async |admin: &Admin| format!("{:?}", admin.gc_status(true).await.unwrap());
        assert!(reasons(&admin).await.contains("checksum"), "{}", reasons(&admin).await);
        assert!(!reasons(&limited[0]).await.contains("checksum"), "a tenant gets the errors of GC");

        let own = limited[0].damaged_keys().await.unwrap();
        assert_eq!((&own.values[..], own.withheld), (&all.values[..2], 1));
        assert!(matches!(limited[1].damaged_keys().await, Err(kv_client::Error::Denied(_))));

        client.commit(Batch::new().put("a/read", "again").delete("a/unread")).await.unwrap();
        assert_eq!(admin.damaged_keys().await.unwrap().values, [plain("b/other")]);
        admin.scrub(true).await.unwrap();
        let report = format!("{:?}", limited[0].scrub(false).await.unwrap());
        assert!(!report.contains("b/other"), "{report}");
        client.delete("b/other").await.unwrap();
        assert_eq!(admin.scrub(true).await.unwrap().damages, [""; 0]);
    });
}

/// Catches: the hidden key of a version or of a part; only one of the versions that share a part.
#[test]
fn each_version_with_a_damaged_part_is_named() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(without_caches(world.nodes(1))).await;
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        s3.send("PUT /shop?versioning", &[], enabled).await.ok();
        let value = noise(1, 5 << 20);
        let copy = [("x-amz-copy-source", "/shop/a"), ("x-amz-metadata-directive", "REPLACE")];
        let old = s3.send("PUT /shop/a", &[], value.clone()).await.ok();
        let current = s3.send("PUT /shop/a", &copy, "").await.ok();
        let admin = node.client().admin();
        admin.flush().await.unwrap();
        node.disk(1).damage_value(&value[..16]);
        let versions = [(current, true), (old, false)].map(|(answer, is_current)| DamagedVersion {
            key: "shop/a".into(),
            version: Some(parse_id(answer.header("x-amz-version-id").unwrap()).unwrap()),
            is_current,
        });
        assert_eq!(scrubbed(&admin).await.values, versions);
    });
}

/// Catches: a list without a bound; deleted keys that fill it, so that the others are never named.
#[test]
fn many_damaged_keys_are_named_a_thousand_at_a_time() {
    const KEYS: u64 = 1_050;
    simulate(async |world| {
        let mut node = without_caches(world.nodes(1)).start().await;
        let client = node.client();
        let admin = client.admin();
        let value = |number| noise(number, 1_500);
        for first in (0..KEYS).step_by(50) {
            let add = |batch: Batch, number| batch.put(format!("{number:04}"), value(number));
            client.commit((first..first + 50).fold(Batch::new(), add)).await.unwrap();
        }
        admin.flush().await.unwrap();
        node.disk(1).damage_between(&value(0)[..8], &value(KEYS - 1)[1_000..][..8]);
        for expected in [(1_000, false), (50, true)] {
            let named = scrubbed(&admin).await;
            assert_eq!((named.values.len(), named.is_complete), expected);
            for values in named.values.chunks(50) {
                let delete = |batch: Batch, value: &DamagedVersion| batch.delete(value.key.clone());
                client.commit(values.iter().fold(Batch::new(), delete)).await.unwrap();
            }
        }
        assert_eq!(admin.scrub(true).await.unwrap().damages, [""; 0]);
    });
}

/// Catches: a lost block without its keys; a key or an interval that stays after its repair.
#[test]
fn lost_block_is_named_by_its_interval_until_it_is_healed() {
    simulate(async |world| {
        let mut cluster = without_caches(world.nodes(3)).start().await;
        let client = cluster.client();
        let damaged = cluster.leader().await;
        let admin = client.admin().on(cluster.address(damaged));
        client.put("a", noise(1, VALUE_BYTES)).await.unwrap();
        admin.flush().await.unwrap();
        client.commit(Batch::new().put("k1", "1").put("k2", "2")).await.unwrap();
        admin.flush().await.unwrap();
        cluster.disk(damaged).damage_newest_table();
        cluster.isolate(next_node(damaged));
        cluster.isolate(next_node(next_node(damaged)));
        admin.verify_tables().await.unwrap();
        let named = admin.damaged_keys().await.unwrap();
        assert!(matches!(&named.intervals[..], [it] if it.first <= "k1" && it.last == "k2"), "{named:?}");

        cluster.disk(damaged).damage_value(&noise(1, VALUE_BYTES)[..16]);
        admin.verify().await.unwrap();
        assert!(!admin.damaged_keys().await.unwrap().is_complete, "no search has ended");
        world.net().heal();
        let none = DamagedKeys { is_complete: true, ..DamagedKeys::default() };
        wait().until(async || admin.damaged_keys().await.unwrap(), |named| *named == none).await;
    });
}

/// Catches: a follower that gives up, because it asks for a result that the others have applied, but not yet noted.
#[test]
fn follower_with_a_damaged_counter_waits_for_the_result_of_the_others() {
    simulate(async |world| {
        let mut cluster = without_caches(world.nodes(3)).start().await;
        let leader = cluster.leader().await;
        let damaged = next_node(leader);
        let client = cluster.client_of(leader);
        let counter_on =
            async |client: Client| client.stale().get("counter").await.ok().flatten().map(|it| it.bytes);
        client.add("counter", 1).await.unwrap();
        for id in cluster.ids() {
            wait().until(async || counter_on(cluster.client_of(id)).await, Option::is_some).await;
            client.admin().on(cluster.address(id)).flush().await.unwrap();
        }
        cluster.disk(damaged).damage_newest_table();

        cluster.isolate(damaged);
        let others = [(); 2].map(|()| SlowPool::hold("apply_slowly", WorkStage::Finished));
        let asking = async {
            for held in &others {
                held.reached().await;
            }
            world.net().heal();
            sleep(Duration::from_secs(3)).await;
            drop(others);
        };
        let (added, ()) = tokio::join!(client.add("counter", 1), asking);
        added.unwrap();
        let on_damaged = async || counter_on(cluster.client_of(damaged)).await;
        wait().until(on_damaged, |found| found.as_deref() == Some(b"2")).await;
    });
}
