//! Scenario: all complete files move to an object store that fails in every way, beside the faults of machines and
//! network. No value may be lost, and no unused object may stay.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kv_client::{Client, Error};
use kv_lsm::{Store, cold};
use kv_objects::KeyRing;
use kv_vfs::{MemObjects, ObjectFaults, ObjectService};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, MACHINES, NODES};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::settings::{COLD_KEYS, OBJECTS, OF_SCENARIO, addresses};
use crate::trace::note;
use crate::value_disks::used_objects;
use crate::values::{self, ValueId};
use crate::workload::{ALL_EXPIRED_AFTER, CLIENT_HOSTS, SharedHistory, User};
use crate::{check, faults, operator};

pub const SETTINGS: [(&str, &str); 4] = [
    ("KVNODE_COLD_DISK_PERCENT", "0"),
    ("KVNODE_COLD_AGE_MS", "0"),
    ("KVNODE_COLD_VALUE_BYTES_MIN", "0"),
    ("KVNODE_COLD_CACHE_BYTES", "512KiB"),
];
const ROUNDS: u64 = 4;
const ARCHIVIST: Host = 20;
/// Number of keys that are rarely written, so that their files stay cold.
const KEYS: u64 = 60;
/// Maximum time in which a healed cluster must answer a call.
const RECOVERY: Duration = Duration::from_secs(300);
/// Longer than the delay of a deletion.
const LATER: Duration = Duration::from_secs(8 * 86_400);

/// Client with the keys that are rarely written.
struct Archive {
    client: Client,
    written: BTreeMap<String, ValueId>,
    next: ValueId,
}

impl Archive {
    async fn write(&mut self, number: u64) {
        let key = format!("archive{number:02}");
        self.next += 1;
        self.client.put(key.clone(), values::bytes(self.next)).await.expect("a put");
        self.written.insert(key, self.next);
    }

    /// Reads all keys with `client`. A read may fail only if `may_fail`, and never returns another value.
    async fn read(&self, client: &Client, may_fail: bool) {
        let reads = self.written.iter().map(|(key, id)| async move {
            match client.get(key.clone()).await {
                Ok(found) => {
                    assert_eq!(found.and_then(|found| values::id(&found.bytes)), Some(*id), "{key} is lost")
                }
                Err(error) => {
                    assert!(may_fail && !matches!(error, Error::Corrupt(_)), "{key} cannot be read: {error}")
                }
            }
        });
        futures::future::join_all(reads).await;
    }
}

/// Runs the scenario.
pub async fn use_object_store(seed: u64) {
    OF_SCENARIO.get_or_init(|| &SETTINGS);
    COLD_KEYS.get_or_init(|| KeyRing::parse(&[b'1'; 64]).ok().filter(|_| seed % 2 == 1));
    let (objects, net) = (OBJECTS.get_or_init(MemObjects::new), Net::new(Rng::new(seed, "net")));
    let (mut cluster, rng) = (Cluster::new(seed, net.clone()), Rng::new(seed, "cold"));
    cluster.start_all().await;
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let client = Client::builder().seed(seed).endpoints(MACHINES.into_iter().flat_map(addresses));
    let client = client.dialer(net.start_machine(ARCHIVIST)).deadline(RECOVERY).build().expect("a client");
    let mut archive = Archive { client, written: BTreeMap::new(), next: seed << 20 };
    for number in 0..KEYS {
        archive.write(number).await;
    }
    let history = SharedHistory::default();
    let users: Vec<_> =
        CLIENT_HOSTS.take(2).map(|host| Arc::new(User::new(seed, &net, host, history.clone()))).collect();
    let mut rounds = faults::plan(&rng, 2 * ROUNDS, false);
    for _ in 0..ROUNDS {
        let stop = CancellationToken::new();
        let working: Vec<_> =
            users.iter().map(|user| tokio::spawn(user.clone().work(stop.clone()))).collect();
        let mut round = rounds.swap_remove(rng.range(0..rounds.len() as u64) as usize);
        if !disturb(objects, &rng) {
            round.clear();
        }
        let impatient = archive.client.with_deadline(Duration::from_secs(2));
        let reading = async {
            sleep(rng.millis(0..2_000)).await;
            archive.read(&impatient, true).await;
        };
        tokio::join!(faults::strike(&mut cluster, &rng, &round), reading);
        stores(&cluster).iter().for_each(|store| note!("tidied: {:?}", store.tidy_cold()));
        objects.set_service(ObjectService::Up);
        objects.set_faults(0, ObjectFaults::default());
        stop.cancel();
        futures::future::join_all(working).await;
        cluster.start_all().await;
        operator::bring_back_nodes(&mut cluster, &rng).await;
        for _ in 0..KEYS / 4 {
            archive.write(rng.range(0..KEYS)).await;
        }
        archive.read(&archive.client, false).await;
    }
    sleep(ALL_EXPIRED_AFTER).await;
    check::converge(cluster.running()).await;
    let healed = lose_an_object(&cluster, objects, &rng, &archive).await;
    for user in &users {
        user.read_all().await;
    }
    objects.deliver_late_uploads();
    let (cold_files, deleted) = clean_up(&mut cluster, objects).await;
    archive.read(&archive.client, false).await;
    check::converge(cluster.running()).await;
    watching.abort();
    let disks = cluster.stop().await;
    let snapshots: usize = disks.values().map(check::installs).sum();
    check::assert_same_contents(disks);
    println!("cold_files={cold_files} deleted={deleted} healed={healed} snapshots={snapshots}");
}

/// Gives the object store a fault. Returns false if the nodes must reach each other meanwhile, to replace wrong bytes.
fn disturb(objects: &MemObjects, rng: &Rng) -> bool {
    let rate = || rng.range(0..200) as u32;
    let unreliable = ObjectFaults {
        errors: rate(),
        lost_answers: rate(),
        late_uploads: rate(),
        wrong_uploads: rate(),
        lost_uploads: rate(),
        ..ObjectFaults::default()
    };
    let (service, faults) = match rng.range(0..8) {
        0 | 1 => (ObjectService::Down, ObjectFaults::default()),
        2 => (ObjectService::Denied, ObjectFaults::default()),
        3 => (ObjectService::Slow, unreliable),
        4 => (ObjectService::Up, ObjectFaults { wrong_reads: 30, ..ObjectFaults::default() }),
        _ => (ObjectService::Up, unreliable),
    };
    note!("the object store is {service:?}, with {faults:?}");
    if rng.one_in(2) {
        objects.deliver_late_uploads();
    }
    objects.set_service(service);
    objects.set_faults(rng.range(0..u64::MAX), faults);
    faults.wrong_reads == 0
}

fn stores(cluster: &Cluster) -> Vec<Arc<Store>> {
    cluster.running().lock().values().map(|node| node.store.clone()).collect()
}

/// Loses or damages an object of one node. Clients notice nothing, and the node replaces the file with the values of
/// the others. Returns the number of these objects.
async fn lose_an_object(cluster: &Cluster, objects: &MemObjects, rng: &Rng, archive: &Archive) -> usize {
    let id = rng.pick(&cluster.nodes()).unwrap_or(NODES[0]);
    let store = cluster.running().lock().get(&id).expect("a node").store.clone();
    let used = used_objects(&store);
    let Some(name) = used.get(rng.range(0..used.len().max(1) as u64) as usize) else { return 0 };
    let is_lost = rng.one_in(2) && objects.lose(name);
    note!("object {name} of node {id} is lost: {is_lost}, or damaged: {}", objects.damage(name, 5_000));
    store.tidy_cold().expect("a listing");
    assert_eq!(store.cold_status().lost_objects.len(), usize::from(is_lost), "the listing misses {name}");
    let (node, until) = (archive.client.admin().on(cluster.address(id)), Instant::now() + RECOVERY);
    while !node.verify_cold().await.expect("a verification").damages.is_empty() {
        assert!(Instant::now() < until, "{name} is not replaced: {:?}", store.damages());
        archive.read(&archive.client.stale(), false).await;
        node.scrub(true).await.expect("a scrub");
        sleep(Duration::from_secs(10)).await;
    }
    usize::from(!used_objects(&store).contains(name))
}

/// Lets the nodes delete their unused objects, and prunes the folders of replaced disks. Checks that only used objects
/// stay. Returns their number, and that of the objects which the nodes have deleted.
async fn clean_up(cluster: &mut Cluster, objects: &MemObjects) -> (usize, u64) {
    let (stores, until) = (stores(cluster), Instant::now() + RECOVERY);
    let homes: BTreeSet<u64> = stores.iter().map(|store| store.cold_status().home).collect();
    for home in
        cold::homes(objects).expect("a listing").into_iter().filter(|found| !homes.contains(&found.home))
    {
        // A disk that was replaced while it copied its objects has left its hold.
        for hold in cold::holds(objects, home.home).expect("a listing") {
            cold::release_hold(objects, home.home, &hold.name).expect("a release");
        }
        cold::delete_home(objects, home.home).expect("a prune");
    }
    loop {
        cluster.nodes().into_iter().for_each(|id| cluster.clock(id).set_ahead(LATER));
        stores.iter().for_each(|store| store.tidy_cold().expect("a round of deletions"));
        let used: BTreeSet<String> = stores.iter().flat_map(|store| used_objects(store)).collect();
        let (claims, stored): (BTreeSet<_>, _) = objects
            .names()
            .into_iter()
            .filter(|name| !name.starts_with("keys/"))
            .partition(|name| name.contains("/claims/"));
        assert!(used.is_subset(&stored), "objects are missing: {:?}", used.difference(&stored));
        if used == stored && claims.len() <= stores.len() {
            return (
                used.len(),
                stores.iter().map(|store| store.cold_status().counters.deleted_objects).sum(),
            );
        }
        let status: Vec<_> = stores.iter().map(|store| store.cold_status()).collect();
        assert!(
            Instant::now() < until,
            "unused objects stay: {:?}, {claims:?}, {status:?}",
            stored.difference(&used)
        );
        // A claim that arrives after the next process has deleted it looks like that of a clone. The operator releases it.
        for stats in &status {
            let release = |claim: &u64| cold::release_claim(objects, stats.home, *claim).expect("a release");
            stats.foreign_claims.iter().for_each(release);
        }
        // A move may be running, or a scan may still read a released file.
        sleep(Duration::from_secs(10)).await;
    }
}
