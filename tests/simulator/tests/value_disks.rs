//! Nodes whose value disks vanish, hang, retire and are lost.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kv_api::disks::{NodeDisks, states};
use kv_client::{Client, Error};
use kv_lsm::cold;
use kv_lsm::gc::GcOptions;
use kv_lsm::heal::are_most_missing;
use kv_proof::shelf::DiskCondition;
use kv_replica::FixedLimits;
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::{IDS, next_node, noise, wait};
use tokio::time::{Instant, sleep};

const KEYS: u64 = 240;
const VALUE_BYTES: u64 = 20_000;
const FILE_BYTES: u64 = 128 << 10;
const DISKS: usize = 4;
/// Rate of a refill that takes some seconds.
const SLOW_RATE: u64 = 200_000;

fn key(number: u64) -> String {
    format!("key{number:03}")
}

fn value(number: u64) -> Bytes {
    noise(number, VALUE_BYTES as usize).into()
}

/// Nodes whose files move at once. They have no cache that could hide a lost value.
fn nodes_with_disks(world: &World) -> SimulatedCluster {
    let limits = FixedLimits { spare_log_bytes: 0, ..FixedLimits::default() };
    let nodes = world.nodes(3).value_disks(DISKS).limits(limits).setting("cold.disk_percent", 0);
    ["segment_bytes_min", "segment_bytes_max", "log_flush_bytes"]
        .into_iter()
        .fold(nodes, |nodes, name| nodes.setting(&format!("engine.{name}"), FILE_BYTES))
        .setting("engine.value_cache_bytes", 0)
        .setting("engine.tail_cache_bytes", 0)
}

/// Starts the nodes, writes all keys, and waits until nine of ten are on value disks.
async fn filled(nodes: SimulatedCluster) -> SimulatedCluster {
    let cluster = nodes.start().await;
    let client = cluster.client();
    for number in 0..KEYS {
        client.put(key(number), value(number)).await.unwrap();
    }
    for id in IDS {
        let moved = async || (0..DISKS).map(|bay| keys_on(&cluster, id, bay).len() as u64).sum::<u64>();
        wait().until(moved, |moved| *moved >= KEYS * 9 / 10).await;
    }
    // Time for the last moves.
    sleep(Duration::from_secs(3)).await;
    cluster
}

/// Returns the numbers of the keys that a node has on one disk.
fn keys_on(cluster: &SimulatedCluster, id: u64, bay: usize) -> BTreeSet<u64> {
    let keys = cluster.keys_on_disk(id, bay);
    (0..KEYS).filter(|number| keys.contains(key(*number).as_bytes())).collect()
}

fn fullest_disk(cluster: &SimulatedCluster, id: u64) -> usize {
    cluster.shelf(id).by_objects()[0]
}

fn terms(cluster: &SimulatedCluster) -> Vec<u64> {
    IDS.map(|id| cluster.status_of(id).term).collect()
}

fn missing_files(cluster: &SimulatedCluster, id: u64) -> u64 {
    cold::missing(&cluster.store(id)).files
}

async fn read(client: &Client, numbers: impl IntoIterator<Item = u64>) {
    let read = async |number| assert!(client.get(key(number)).await.unwrap().unwrap().bytes == value(number));
    join_all(numbers.into_iter().map(read)).await;
}

/// Mounts an empty disk in a bay, and adds it.
async fn replace(cluster: &SimulatedCluster, id: u64, bay: usize) {
    cluster.shelf(id).replace(bay);
    cluster.disks_of(id).add(bay).await.unwrap();
    wait().until(async || missing_files(cluster, id), |files| *files > 0).await;
}

async fn refilled(cluster: &SimulatedCluster, id: u64) -> NodeDisks {
    let has_ended =
        |listed: &NodeDisks| listed.refill.ended_unix_ms.is_some() && listed.refill.missing_files == 0;
    wait().until(async || cluster.disks_of(id).list().await, has_ended).await
}

async fn problems(cluster: &SimulatedCluster) -> BTreeSet<String> {
    let health = cluster.client().admin().cluster_health().await.unwrap();
    health.problems.into_iter().map(|problem| problem.kind).collect()
}

/// Catches: a call that fails, or an election, because of a value disk; a refill of a disk that soon returns.
#[test]
fn leader_serves_all_calls_while_a_disk_is_away_or_hangs() {
    simulate(async |world| {
        let cluster = filled(nodes_with_disks(&world)).await;
        let id = cluster.leader().await;
        let shelf = cluster.shelf(id);
        let bay = fullest_disk(&cluster, id);
        let client = cluster.client_of(id).with_deadline(Duration::from_secs(2));
        let before = terms(&cluster);
        for hangs in [false, true] {
            if hangs {
                shelf.set_condition(bay, DiskCondition::Hangs)
            } else {
                shelf.unmount(bay)
            }
            for number in 0..KEYS / 4 {
                read(&client, (0..4).map(|quarter| 4 * number + quarter)).await;
                client.put(format!("new{}", number % 8), value(number)).await.unwrap();
                sleep(Duration::from_millis(100)).await;
            }
            assert_eq!(cluster.disks_of(id).state(bay).await, states::ABSENT);
            wait().until(async || problems(&cluster).await, |kinds| kinds.contains("disk-absent")).await;
            shelf.mend();
            wait().until(async || problems(&cluster).await, BTreeSet::is_empty).await;
            assert_eq!(missing_files(&cluster, id), 0);
        }
        assert_eq!((terms(&cluster), cluster.leader().await), (before, id));
        assert_eq!(cluster.disks_of(id).list().await.refill.fetched_bytes, 0);
        cluster.stop().await;
    });
}

/// Catches: a start that waits for a disk, or takes its mount point for a new one. The shelf checks that nothing is written there.
#[test]
fn node_starts_with_an_empty_mount_point_as_fast_as_without() {
    simulate(async |world| {
        let mut cluster = filled(nodes_with_disks(&world)).await;
        let id = next_node(cluster.leader().await);
        let bay = fullest_disk(&cluster, id);
        let lacking = keys_on(&cluster, id, bay);
        let mut times = Vec::new();
        for is_mounted in [true, false] {
            cluster.terminate(id).await;
            if !is_mounted {
                cluster.shelf(id).unmount(bay);
            }
            let began = Instant::now();
            cluster.launch(id).await;
            times.push(began.elapsed());
        }
        assert!(times[1] <= times[0] + Duration::from_millis(100), "{times:?}");
        let absent = cluster.disks_of(id).list().await.disks.remove(bay);
        assert!(
            absent.state == states::ABSENT && absent.note.as_ref().unwrap().contains("mounted?"),
            "{absent:?}"
        );
        read(&cluster.client_of(id).stale(), lacking).await;
        let moved = cluster.store(id).cold_status().counters.moved_files;
        for number in KEYS..KEYS + 100 {
            cluster.client().put(key(number), value(number)).await.unwrap();
        }
        wait()
            .until(async || cluster.store(id).cold_status().counters.moved_files, |now| *now >= moved + 10)
            .await;
        cluster.shelf(id).mount(bay);
        wait().until(async || missing_files(&cluster, id), |files| *files == 0).await;
        cluster.stop().await;
    });
}

/// Catches: a refill that fetches more than the lost values; a node that confirms no writes meanwhile.
#[test]
fn lost_disk_costs_its_live_bytes_and_its_node_confirms_writes() {
    simulate(async |world| {
        let nodes = nodes_with_disks(&world).setting("raft.snapshot_bytes_per_second_max", SLOW_RATE);
        let mut cluster = filled(nodes.setting("engine.gc", false)).await;
        let leader = cluster.leader().await;
        let id = next_node(leader);
        let client = cluster.client_of(leader).with_deadline(Duration::from_millis(500));
        let bay = fullest_disk(&cluster, id);
        // The files keep these values as garbage.
        for number in keys_on(&cluster, id, bay).into_iter().step_by(3) {
            client.delete(key(number)).await.unwrap();
        }
        // Each write now needs the node that refills.
        let other = next_node(id);
        cluster.kill(other);
        client.put("last", "").await.unwrap();
        let live_bytes = keys_on(&cluster, id, bay).len() as u64 * VALUE_BYTES;
        replace(&cluster, id, bay).await;
        let has_ended = Cell::new(false);
        let writing = async {
            let mut writes = 0;
            while !has_ended.get() {
                writes += 1;
                client.put("meanwhile", writes.to_string()).await.unwrap();
                sleep(Duration::from_millis(100)).await;
            }
            writes
        };
        let refilling = async {
            let listed = refilled(&cluster, id).await;
            has_ended.set(true);
            listed.refill.fetched_bytes
        };
        let (writes, fetched_bytes) = tokio::join!(writing, refilling);
        assert!(writes >= 20, "the refill has ended after {writes} writes");
        assert!(
            (live_bytes..=live_bytes * 105 / 100).contains(&fetched_bytes),
            "{fetched_bytes} for {live_bytes}"
        );
        cluster.launch(other).await;
        let compared =
            cluster.client().with_deadline(Duration::from_secs(60)).admin().compare_contents().await.unwrap();
        assert!(compared.keys > KEYS / 2 && compared.differing.is_empty(), "{compared:?}");
        cluster.stop().await;
    });
}

/// Catches: refills that wait for each other; a value that one node has, but that counts as lost. Also an old or wrong
/// value in place of one that all nodes have lost; an error for it that no restore takes for a loss; a loss while a disk that
/// has the value is only absent.
#[test]
fn each_node_loses_a_disk_and_each_value_that_one_has_is_read_and_refilled() {
    simulate(async |world| {
        let cluster = filled(nodes_with_disks(&world)).await;
        // All nodes lose one key.
        let with_that_key =
            |id| (0..DISKS).find(|bay| keys_on(&cluster, id, *bay).contains(&(KEYS / 2))).unwrap();
        let disks: Vec<(u64, usize)> = IDS.map(|id| (id, with_that_key(id))).collect();
        let lost: Vec<_> = disks.iter().map(|(id, bay)| keys_on(&cluster, *id, *bay)).collect();
        let copies = |number: &u64| lost.iter().filter(|lost| !lost.contains(number)).count();
        assert!((0..KEYS).any(|number| copies(&number) == 1), "no value has a single copy: {lost:?}");
        let leader = cluster.leader().await;
        let (away, away_bay) = *disks.iter().find(|(id, _)| *id != leader).unwrap();
        cluster.shelf(away).unmount(away_bay);
        let others = disks.into_iter().filter(|(id, _)| *id != away);
        join_all(others.map(|(id, bay)| replace(&cluster, id, bay))).await;
        let client = cluster.client();
        let failure =
            async |number| client.with_deadline(Duration::from_secs(3)).get(key(number)).await.unwrap_err();
        let is_lost = |error: &Error| matches!(error, Error::Corrupt(_));
        for _ in 0..3 {
            let error = failure(KEYS / 2).await;
            assert!(!is_lost(&error), "{error}");
        }
        replace(&cluster, away, away_bay).await;
        read(&client, (0..KEYS).filter(|number| copies(number) > 0)).await;
        for number in (0..KEYS).filter(|number| copies(number) == 0) {
            wait().until(async || failure(number).await, is_lost).await;
            // The file of a lost value is written anew only once its key is.
            client.put(key(number), value(number)).await.unwrap();
        }
        for id in IDS {
            refilled(&cluster, id).await;
        }
        cluster.stop().await;
    });
}

/// Catches: a refill that begins anew after a kill, or that waits for the disk again although the operator has replaced it.
#[test]
fn each_kill_during_a_refill_repeats_at_most_one_file() {
    simulate(async |world| {
        let nodes = nodes_with_disks(&world).setting("raft.snapshot_bytes_per_second_max", SLOW_RATE / 2);
        let mut cluster = filled(nodes.setting("cold.refill_after_ms", 1_000)).await;
        let id = next_node(cluster.leader().await);
        let bay = fullest_disk(&cluster, id);
        let live_bytes = keys_on(&cluster, id, bay).len() as u64 * VALUE_BYTES;
        replace(&cluster, id, bay).await;
        let mut fetched_bytes = 0;
        for _ in 0..3 {
            // This is in the second file, or later.
            let is_far = |listed: &NodeDisks| listed.refill.fetched_bytes > FILE_BYTES + 2 * VALUE_BYTES;
            let listed = wait().until(async || cluster.disks_of(id).list().await, is_far).await;
            assert!(listed.refill.missing_files > 0);
            fetched_bytes += listed.refill.fetched_bytes;
            cluster.kill(id);
            cluster.launch(id).await;
        }
        fetched_bytes += refilled(&cluster, id).await.refill.fetched_bytes;
        assert!(fetched_bytes <= live_bytes * 105 / 100 + 3 * FILE_BYTES, "{fetched_bytes} for {live_bytes}");
        cluster.stop().await;
    });
}

/// Catches: a refill that waits for a further command after a restart, although no disk is absent.
#[test]
fn refill_of_most_files_continues_after_a_kill() {
    simulate(async |world| {
        let nodes = nodes_with_disks(&world).setting("raft.snapshot_bytes_per_second_max", SLOW_RATE);
        let mut cluster = filled(nodes).await;
        let id = next_node(cluster.leader().await);
        for bay in 0..DISKS {
            replace(&cluster, id, bay).await;
        }
        cluster.kill(id);
        cluster.launch(id).await;
        wait().until(async || are_most_missing(&cluster.store(id)), |are_missing| *are_missing).await;
        refilled(&cluster, id).await;
        cluster.stop().await;
    });
}

/// Catches: a retirement that a kill ends, or begins anew; one that leaves an object twice, or needs other nodes.
#[test]
fn each_kill_during_a_retirement_repeats_at_most_one_file() {
    simulate(async |world| {
        let mut cluster = filled(nodes_with_disks(&world)).await;
        let id = next_node(cluster.leader().await);
        let shelf = cluster.shelf(id);
        let bay = fullest_disk(&cluster, id);
        let names = shelf.all_names();
        let files = shelf.objects(bay).len();
        let created = shelf.created_files();
        cluster.disks_of(id).retire(bay).await.unwrap();
        for _ in 0..3 {
            // An object has left, and the next one is being copied.
            let left = shelf.objects(bay).len();
            while shelf.objects(bay).len() == left
                || !shelf.all_names().iter().any(|name| name.ends_with(".tmp"))
            {
                assert!(!shelf.objects(bay).is_empty(), "the retirement has ended before its kills");
                sleep(Duration::from_millis(1)).await;
            }
            cluster.kill(id);
            cluster.launch(id).await;
        }
        wait().until(async || cluster.disks_of(id).state(bay).await, |state| state == states::RETIRED).await;
        // One further file is the mark.
        assert!(
            shelf.created_files() - created <= files + 3 + 1,
            "{} for {files}",
            shelf.created_files() - created
        );
        let mut after = shelf.all_names();
        after.retain(|name| !name.ends_with("RETIRED"));
        assert_eq!((after, shelf.objects(bay)), (names, vec![]));
        assert_eq!(cluster.disks_of(id).list().await.refill.fetched_bytes, 0);
        shelf.unmount(bay);
        cluster.stop().await;
    });
}

/// Catches: a transfer that is refused, or that fills the data directory, because its files do not move while they arrive.
#[test]
fn node_is_replaced_whose_data_directory_is_much_smaller_than_its_data() {
    simulate(async |world| {
        const DATA_DISK_BYTES: u64 = 6 << 20;
        const LONG_BYTES: usize = 60_000;
        let real = FixedLimits::default();
        let gc = GcOptions {
            emergency_bytes: 1 << 20,
            reserve_bytes: 256 << 10,
            space_floor_bytes: 1 << 20,
            idle_bytes: 1 << 20,
            ..real.gc
        };
        let limits = FixedLimits { gc, spare_log_bytes: 0, written_bytes_min: 64 << 10, ..real };
        let nodes = nodes_with_disks(&world).limits(limits).data_disk_bytes(DATA_DISK_BYTES);
        let nodes =
            nodes.setting("cold.disk_percent", 70).setting("engine.full_disk_reserve_bytes", "512KiB");
        let nodes =
            nodes.setting("engine.segment_bytes_max", "256KiB").setting("engine.recycled_bytes_max", 0);
        let mut cluster = nodes.setting("raft.retained_log_bytes", "256KiB").start().await;
        let client = cluster.client();
        for number in 0..5 * DATA_DISK_BYTES / LONG_BYTES as u64 {
            client.put(key(number), noise(number, LONG_BYTES)).await.unwrap();
        }
        let id = next_node(cluster.leader().await);
        cluster.replace_disk(id).await;
        let on_disks = cluster.store(id).cold_status().bytes;
        assert!(on_disks > 4 * DATA_DISK_BYTES, "{on_disks}");
        cluster.stop().await;
    });
}
