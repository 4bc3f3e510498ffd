//! The clusters of a store, and their faults.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use kv_api::ranges::GroupId;
use kv_client::{Batch, Client, Expect};
use kv_vfs::ObjectFaults;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Flavour;
use super::owners::OwnerWatch;
use crate::cluster::Cluster;
use crate::faults::{self, Fault};
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::runs::uploads::assert_only_live_values;
use crate::runs::{bit_rot, once};
use crate::settings::OBJECTS;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;
use crate::{check, clocks, operator};

/// Difference between the numbers of the machines of two groups.
const HOSTS_APART: Host = 100;
/// Machine from which single groups are called.
const MECHANIC: Host = 21;
/// Maximum wait for the step of a move at which a fault is aimed.
const AIM_MAX: Duration = Duration::from_secs(2);
/// Time after which no abandoned scan keeps old versions. Few runs wait so long.
const SNAPSHOTS_END: Duration = Duration::from_secs(70);

/// Running groups, the first one first.
pub struct SimulatedGroups {
    clusters: Vec<Cluster>,
    net: Net,
    rng: Rng,
    flavour: Flavour,
    owners: OwnerWatch,
    checking: JoinSet<()>,
}

impl SimulatedGroups {
    /// Starts empty clusters. One of them gets a long log.
    pub async fn start(seed: u64, net: &Net, flavour: Flavour) -> Self {
        let (rng, mut clusters, mut checking) = (Rng::new(seed, "groups"), Vec::new(), JoinSet::new());
        for number in 0..if seed.is_multiple_of(3) { 3 } else { 2 } {
            let mut cluster = Cluster::numbered_after(number * HOSTS_APART, seed, net.clone());
            // No two groups may share an object store.
            cluster.has_objects = number == seed / 10 % 2;
            if number == 2 {
                cluster.begin_alone(cluster.leader());
            }
            let ahead = Duration::from_secs(rng.range(0..3) * 400 * 86_400);
            cluster.nodes().into_iter().for_each(|id| cluster.clock(id).set_ahead(ahead));
            cluster.start_all().await;
            checking.spawn(cluster.watch().clone().run(cluster.running().clone()));
            clusters.push(cluster);
        }
        let owners = OwnerWatch::new(clusters.iter().map(|cluster| cluster.running().clone()));
        checking.spawn(owners.clone().run());
        let client = client_of(any(&mut clusters, &rng), &rng);
        let refused = async |_| {
            let batch = Batch::new().check("none", Expect::Revision(1)).delete("none");
            _ = client.write(batch).await.expect("a refusal");
        };
        stream::iter(0..rng.range(50..500)).for_each_concurrent(100, refused).await;
        Self { clusters, net: net.clone(), rng, flavour, owners, checking }
    }

    /// Returns an address of each group.
    pub fn addresses(&self) -> Vec<String> {
        self.clusters.iter().map(|cluster| cluster.address(cluster.leader())).collect()
    }

    pub fn nodes(&self, group: GroupId) -> Vec<Host> {
        self.cluster(group).nodes()
    }

    pub fn leader(&self, group: GroupId) -> Host {
        self.cluster(group).leader()
    }

    /// Advances the log time of a group by hours, unless the clock of its leader is too far behind.
    pub async fn leap(&self, group: GroupId) {
        once::expire_sessions(self.cluster(group)).await;
    }

    fn cluster(&self, group: GroupId) -> &Cluster {
        self.clusters.get(usize::from(group) - 1).expect("a group")
    }

    pub fn owners(&self) -> &OwnerWatch {
        &self.owners
    }

    /// Injects the faults of a round, waits, and repairs everything.
    pub async fn strike(&mut self) {
        let rng = self.rng.clone();
        self.strike_healthy_groups().await;
        for _ in 0..rng.range(1..4) {
            sleep(rng.millis(0..400)).await;
            // Most steps of a move take only milliseconds.
            _ = timeout(AIM_MAX, self.owners.steps(rng.range(0..6))).await;
            sleep(rng.millis(0..10)).await;
            self.inject().await;
        }
        let time_ms = if rng.one_in(6) { 3_000..7_000 } else { 50..2_000 };
        sleep(rng.millis(time_ms)).await;
        for cluster in &mut self.clusters {
            faults::mend(cluster, &rng).await;
        }
        OBJECTS.get().inspect(|objects| objects.set_faults(0, ObjectFaults::default()));
        // A single node has no recorded directory, and never loses its disk.
        for cluster in self.clusters.iter_mut().filter(|cluster| cluster.nodes().len() > 1) {
            operator::bring_back_nodes(cluster, &rng).await;
        }
    }

    /// Gives a move the time to complete.
    pub async fn rest(&self) {
        _ = timeout(AIM_MAX, self.owners.steps(6)).await;
    }

    /// Injects the faults that need all nodes of their group.
    async fn strike_healthy_groups(&mut self) {
        let rng = &self.rng;
        let cluster = any(&mut self.clusters, rng);
        match self.flavour {
            Flavour::ExpiringSessions => {
                _ = timeout(AIM_MAX, self.owners.steps(rng.range(1..6))).await;
                once::expire_sessions(cluster).await;
            }
            Flavour::BitRot if cluster.nodes().len() >= 3 => {
                let id = rng.pick(&cluster.nodes()).expect("a node");
                note!(
                    "bits are flipped in {} files of node {id}",
                    cluster.disk(id).flip_bits(rng, &[".sst", ".seg"])
                );
                sleep(rng.millis(0..2_000)).await;
                bit_rot::scrub(&client_of(cluster, rng).admin().on(cluster.address(id))).await;
            }
            Flavour::Cold => {
                let faults =
                    ObjectFaults { wrong_uploads: 100, lost_uploads: 100, ..ObjectFaults::default() };
                OBJECTS.get().expect("an object store").set_faults(rng.range(0..u64::MAX), faults);
            }
            Flavour::Plain if rng.one_in(6) => clocks::disturb(cluster, rng).await,
            _ => {}
        }
    }

    async fn inject(&mut self) {
        let (net, rng) = (&self.net, &self.rng);
        let mut others: Vec<Host> = self.clusters.iter().flat_map(Cluster::nodes).collect();
        let cluster = any(&mut self.clusters, rng);
        let (nodes, leader) = (cluster.nodes(), cluster.leader());
        others.retain(|id| !nodes.contains(id));
        let cut = |from: &[Host], to: &[Host]| {
            note!("fault: nothing passes from {from:?} to {to:?}");
            from.iter().for_each(|from| to.iter().for_each(|to| net.cut(*from, *to)));
        };
        match rng.range(0..if self.flavour == Flavour::HealthyNodes { 4 } else { 14 }) {
            0 => cut(&nodes, &others),
            1 => cut(&others, &nodes),
            // Answers are lost, or requests arrive late, while their keys move.
            2 => cut(&nodes, &Vec::from_iter(CLIENT_HOSTS)),
            3 => cut(&Vec::from_iter(CLIENT_HOSTS), &[leader]),
            // The mover of a deposed leader still reaches the other groups.
            4 => _ = faults::inject(cluster, rng, Fault::Isolate { leader: true }).await,
            5 => _ = faults::inject(cluster, rng, Fault::Power { leader: true }).await,
            _ => _ = faults::inject(cluster, rng, faults::random_fault(rng)).await,
        }
    }

    /// Checks the contents of all nodes, and stops them. Returns the number of installed snapshots.
    pub async fn check_and_stop(mut self) -> usize {
        self.owners.settled().await;
        for cluster in &self.clusters {
            check::converge(cluster.running()).await;
        }
        self.owners.assert_one_copy();
        if self.flavour == Flavour::Plain && self.rng.one_in(10) {
            sleep(SNAPSHOTS_END).await;
            for cluster in &self.clusters {
                let nodes = cluster.running().lock().clone();
                nodes
                    .values()
                    .for_each(|node| assert_only_live_values(&node.store).expect("an intact store"));
            }
        }
        self.checking.abort_all();
        let mut snapshots = 0;
        for cluster in self.clusters {
            check::converge(cluster.running()).await;
            let disks = cluster.stop().await;
            snapshots += disks.values().map(check::installs).sum::<usize>();
            check::assert_same_contents(disks);
        }
        snapshots
    }
}

fn any<'a>(clusters: &'a mut [Cluster], rng: &Rng) -> &'a mut Cluster {
    clusters.get_mut(rng.range(0..clusters.len() as u64) as usize).expect("a group")
}

fn client_of(cluster: &Cluster, rng: &Rng) -> Client {
    let builder = Client::builder().seed(rng.range(0..u64::MAX)).deadline(Duration::from_secs(600));
    let builder = builder.endpoints(cluster.nodes().into_iter().map(|id| cluster.address(id)));
    builder.dialer(cluster.net.start_machine(MECHANIC)).build().expect("a client")
}
