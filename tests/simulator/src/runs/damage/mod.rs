//! Scenario: bits flip in the data that additions, conditions, touches and joins read, on nodes with settings of their own.
//!
//! ```text
//! rest    flushes put the keys into tables; values may move to the object store
//! flip    writes read some keys; bits flip in their tables, their values or the log; further writes read them
//! heal    a write, a read or a scrub meets the damage, and the node repairs it
//! kill    the node ends soon after a repair, and replays its log
//! check   all damage is repaired in bounded time, and each node equals the model
//! ```
//! Clients write all the time. In each round, one node stays intact, so each datum has a good copy. The damaged node is
//! compared with the model before and after each kill, so that no snapshot hides a difference.

mod calls;
mod flips;
mod model;
mod round;
mod sighting;
mod tally;
mod witness;

use std::time::Duration;

use kv_client::Client;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::calls::Caller;
use self::model::{KeyModel, KeyName};
use self::round::DamageRound;
use self::tally::Tally;
use self::witness::Witness;
use crate::cluster::{Cluster, NODES};
use crate::net::{Host, Net};
use crate::pool::SlowPool;
use crate::rng::Rng;
use crate::settings::{OF_SCENARIO, address, vary_by_node};
use crate::workload::CLIENT_HOSTS;
use crate::{check, trace};

const ROUNDS: u64 = 3;
/// Parts are as long as a value may be. Fewer heartbeats save real time.
const SETTINGS: &[(&str, &str)] =
    &[("KVNODE_LIMITS_VALUE_BYTES_MAX", "4KiB"), ("KVNODE_RAFT_HEARTBEAT_MS", "200")];
/// Maximum time until a write is acknowledged.
const DEADLINE: Duration = Duration::from_secs(120);
/// Warning of a node that applies an entry which reads a damaged key.
const ENTRY_MEETS_DAMAGE: &str = "another node must say whether a condition holds";

/// Runs the scenario. Returns the numbers of its events.
pub async fn flip_bits_under_entries(seed: u64) -> Tally {
    OF_SCENARIO.get_or_init(|| SETTINGS);
    vary_by_node(seed);
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.expects_damage = true;
    cluster.start_all().await;
    let watching = tokio::spawn(cluster.watch().clone().run(cluster.running().clone()));
    let model = KeyModel::default();
    let tally = Tally::default();
    let mut callers = Vec::new();
    for (id, host) in NODES.into_iter().zip(CLIENT_HOSTS) {
        let client = client_near(id, seed, &net, host);
        client.add("first", 1).await.expect("an addition");
        let rng = Rng::new(seed, &format!("caller{id}"));
        callers.push((id, client.admin(), Caller::new(client, model.clone(), tally.clone(), rng)));
    }
    let creators = KeyName::all().zip(callers.iter().cycle());
    futures::future::join_all(creators.map(|(name, (.., caller))| caller.create(name))).await;

    let end = CancellationToken::new();
    let working: JoinSet<()> = callers.iter().map(|(.., caller)| caller.clone().work(end.clone())).collect();
    let mut witness = Witness::new(model.clone(), tally.clone(), Rng::new(seed, "witness"));
    let rng = Rng::new(seed, "damage");
    for _ in 0..ROUNDS {
        // Entries, flushes and compactions then overtake the steps of a repair.
        SlowPool::delay_at_random(rng.one_in(3).then(|| Rng::new(rng.range(0..u64::MAX), "pool")));
        DamageRound::new(&mut cluster, &mut witness, &callers, &tally, &rng).run().await;
    }
    end.cancel();
    working.join_all().await;

    // Otherwise a value could expire between the stops of two nodes.
    for (name, (.., caller)) in KeyName::all().zip(callers.iter().cycle()) {
        while model.lock(name).await.key(name.kind).expires_soon() {
            caller.change(name).await;
        }
    }
    witness.compare_all(&cluster).await;
    NODES.into_iter().for_each(|id| witness.count_work(&cluster, id));
    watching.abort();
    let disks = cluster.stop().await;
    tally.add("snapshots", disks.values().map(check::installs).sum::<usize>() as u64);
    check::assert_same_contents(disks);
    tally.add("entries_that_met_damage", trace::count_in_log(ENTRY_MEETS_DAMAGE));
    tally
}

/// Returns a patient client whose first endpoint is this node.
fn client_near(id: Host, seed: u64, net: &Net, host: Host) -> Client {
    let mut nodes = NODES;
    nodes.sort_by_key(|node| *node != id);
    let builder = Client::builder().seed(seed ^ host).deadline(DEADLINE).endpoints(nodes.map(address));
    builder.dialer(net.start_machine(host)).build().expect("a client")
}
