//! Faults and their schedule.

use std::ops::Range;
use std::time::Duration;

use kv_vfs::OpKind;
use tokio::time::{Instant, sleep};

use crate::check::LOOK_MS;
use crate::cluster::Cluster;
use crate::disk::Backup;
use crate::net::Host;
use crate::operator;
use crate::rng::Rng;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;

/// Maximum time that a step of a slow disk may take.
const SLOW_STEP_MS: u64 = 400;
/// Bandwidth of a slow link in bytes per second: an entry of 300 KB takes up to ten seconds.
const SLOW_RATE: Range<u64> = 30_000..400_000;
/// Maximum free space of a disk that is almost full, in bytes.
const LITTLE_SPACE: u64 = 1 << 20;
/// Maximum time to wait for an election.
const ELECTION: Duration = Duration::from_secs(6);

/// Kind of fault. `leader` selects the leader, otherwise a random follower.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the variants explain their fields")]
pub enum Fault {
    /// A machine loses its power.
    Power { leader: bool },
    /// A machine loses its power in the middle of writing.
    PowerAtWrite { leader: bool },
    /// A disk fails from some write or sync on; the node ends.
    DiskError { leader: bool },
    /// The process is killed.
    Kill { leader: bool },
    /// All machines lose their power at once.
    Blackout,
    /// The leader loses its power, and the others lose theirs as soon as they have elected one of them.
    Election,
    /// A machine can neither send to the other nodes nor receive from them.
    Isolate { leader: bool },
    /// A machine can receive from the other nodes, but not send to them.
    Mute { leader: bool },
    /// A machine can send to the other nodes, but not receive from them.
    Deaf { leader: bool },
    /// The leader and a follower do not reach each other; both reach the other nodes.
    Bridge,
    /// Some connections of a machine are reset, several times.
    Resets { leader: bool },
    /// Another program fills a disk. The node must keep running, and must be able to start.
    FullDisk { leader: bool },
    /// A disk is slow.
    SlowDisk { leader: bool },
    /// All packets have a high latency.
    SlowNet,
    /// Bandwidth is low from a machine to the other nodes (`out`), or from them to the machine.
    SlowLink { leader: bool, out: bool },
    /// A disk is emptied.
    Empty { leader: bool },
    /// An older copy of a data directory is restored.
    OldCopy { leader: bool },
    /// One node or all nodes change their address. Then all nodes are restarted one after the other, with the
    /// list of the new addresses.
    Move { all: bool },
    /// A new node joins.
    Join,
    /// A node is removed.
    Leave { leader: bool },
}

impl Fault {
    /// Returns true if a node may lose the changes that it has applied: with its disk, or for lack of space.
    pub(crate) fn loses_changes(self) -> bool {
        matches!(self, Self::Empty { .. } | Self::OldCopy { .. } | Self::Leave { .. } | Self::FullDisk { .. })
    }
}

/// Faults of one round: one or two.
pub type Round = Vec<Fault>;

/// Chooses the faults of a run: first the most important ones, then random ones. If one node starts the
/// cluster alone, others join first.
pub fn plan(rng: &Rng, rounds: u64, alone: bool) -> Vec<Round> {
    let leader = true;
    let power = if rng.one_in(2) { Fault::Power { leader } } else { Fault::PowerAtWrite { leader } };
    let directory_fault = match rng.range(0..3) {
        0 => Fault::Empty { leader: rng.one_in(2) },
        1 => Fault::OldCopy { leader: rng.one_in(2) },
        _ => Fault::Move { all: rng.one_in(2) },
    };
    let one_joins_and_one_leaves = rng.one_in(2);
    let first = [
        if alone { vec![Fault::Join, power] } else { vec![power] },
        if one_joins_and_one_leaves || alone {
            vec![Fault::Join, random_fault(rng)]
        } else {
            vec![Fault::Isolate { leader }]
        },
        if one_joins_and_one_leaves {
            vec![Fault::Leave { leader: rng.one_in(2) }, random_fault(rng)]
        } else {
            vec![Fault::Election]
        },
        vec![directory_fault],
    ];
    let random = || (0..rng.range(1..3)).map(|_| random_fault(rng)).collect();
    (0..rounds).map(|round| first.get(round as usize).cloned().unwrap_or_else(random)).collect()
}

/// Returns a fault of any kind.
pub fn random_fault(rng: &Rng) -> Fault {
    let leader = rng.one_in(2);
    match rng.range(0..28) {
        0 => Fault::Power { leader },
        1 | 2 => Fault::PowerAtWrite { leader },
        3 => Fault::Kill { leader },
        4 => Fault::Blackout,
        5 => Fault::Isolate { leader },
        6 => Fault::Mute { leader },
        7 => Fault::Deaf { leader },
        8 => Fault::Bridge,
        9 => Fault::Resets { leader },
        10 => Fault::DiskError { leader },
        11 => Fault::Election,
        12 => Fault::SlowDisk { leader },
        13..=15 => Fault::Empty { leader },
        16 | 17 => Fault::OldCopy { leader },
        18 => Fault::Move { all: rng.one_in(2) },
        19 | 20 => Fault::FullDisk { leader },
        21 | 22 => Fault::Join,
        23 | 24 => Fault::Leave { leader },
        25 | 26 => Fault::SlowLink { leader, out: rng.one_in(2) },
        _ => Fault::SlowNet,
    }
}

/// Injects the faults of a round, waits, and repairs everything. Returns those that [`inject`] has left out.
pub async fn strike(cluster: &mut Cluster, rng: &Rng, round: &[Fault]) -> Vec<Fault> {
    let mut left_out = Vec::new();
    for fault in round {
        sleep(rng.millis(0..800)).await;
        if !inject(cluster, rng, *fault).await {
            left_out.push(*fault);
        }
    }
    sleep(rng.millis(50..6_000)).await;
    mend(cluster, rng).await;
    left_out
}

/// Injects one fault. Returns false if the cluster cannot have it now: a disk is needed, or its size is at a limit.
pub async fn inject(cluster: &mut Cluster, rng: &Rng, fault: Fault) -> bool {
    let target = |cluster: &Cluster, leader| if leader { cluster.leader() } else { follower(cluster, rng) };
    note!("fault {fault:?}, node {} leads", cluster.leader());
    match fault {
        Fault::Power { leader } => {
            let (id, silent) = (target(cluster, leader), rng.one_in(2));
            cluster.lose_power(id, silent);
        }
        Fault::PowerAtWrite { leader } => {
            let id = target(cluster, leader);
            cluster.disk(id).lose_power_before_change(rng.range(1..60));
        }
        Fault::DiskError { leader } => {
            let (id, op) =
                (target(cluster, leader), if rng.one_in(2) { OpKind::Sync } else { OpKind::Write });
            cluster.disk(id).fail(op, rng.range(1..30));
        }
        Fault::Kill { leader } => cluster.kill(target(cluster, leader)),
        Fault::Blackout => {
            let nodes = cluster.nodes();
            black_out(cluster, &nodes);
        }
        Fault::Election => elect_and_forget(cluster, rng).await,
        Fault::Isolate { leader } => isolate(cluster, rng, target(cluster, leader), Cut::Both),
        Fault::Mute { leader } => isolate(cluster, rng, target(cluster, leader), Cut::Outgoing),
        Fault::Deaf { leader } => isolate(cluster, rng, target(cluster, leader), Cut::Incoming),
        Fault::Bridge => {
            let (a, b) = (cluster.leader(), follower(cluster, rng));
            cluster.net.cut(a, b);
            cluster.net.cut(b, a);
        }
        Fault::Resets { leader } => {
            let id = target(cluster, leader);
            for _ in 0..rng.range(1..6) {
                cluster.net.reset_some(id);
                sleep(rng.millis(1..300)).await;
            }
        }
        Fault::FullDisk { leader } => {
            let free = if rng.one_in(2) { 0 } else { rng.range(0..LITTLE_SPACE) };
            cluster.disk(target(cluster, leader)).fill(free);
        }
        Fault::SlowDisk { leader } => {
            cluster.set_step_time(target(cluster, leader), 0..=SLOW_STEP_MS);
        }
        Fault::SlowNet => cluster.net.set_latency(rng.millis(5..120)),
        Fault::SlowLink { leader, out } => {
            let (id, rate) = (target(cluster, leader), rng.range(SLOW_RATE));
            for other in cluster.nodes().into_iter().filter(|other| *other != id) {
                let (from, to) = if out { (id, other) } else { (other, id) };
                cluster.net.slow_down(from, to, rate);
            }
        }
        Fault::Empty { leader } => {
            let no_files = Backup::new();
            return replace_disk(cluster, rng, target(cluster, leader), &no_files).await;
        }
        Fault::OldCopy { leader } => {
            let id = target(cluster, leader);
            if !cluster.runs(id) || !cluster.may_restore_old_copy(id) {
                return false;
            }
            cluster.kill(id);
            let backup = cluster.disk(id).backup();
            cluster.start_again(id).await;
            sleep(rng.millis(0..4_000)).await;
            return replace_disk(cluster, rng, id, &backup).await;
        }
        Fault::Join => {
            let before = cluster.nodes();
            cluster.grow().await;
            return cluster.nodes() != before;
        }
        Fault::Leave { leader } => {
            let id = target(cluster, leader);
            cluster.shrink(id);
            operator::remove(cluster, id).await;
            return cluster.leaving == Some(id);
        }
        Fault::Move { all } => {
            let moving = if all { cluster.nodes() } else { vec![follower(cluster, rng)] };
            moving.into_iter().for_each(|id| cluster.change_address(id));
            for id in cluster.nodes() {
                cluster.kill(id);
                sleep(rng.millis(0..1_000)).await;
                if cluster.may_start(id) {
                    cluster.start_again(id).await;
                }
            }
        }
    }
    true
}

/// Replaces the files on a node's disk. Returns false if the other nodes cannot continue without the old files.
///
/// Half of the time, it sets up the worst case. Another node, `outdated`, misses the last writes. Only that
/// node is up when the node with the replaced disk comes back: all nodes that have the last writes are down.
async fn replace_disk(cluster: &mut Cluster, rng: &Rng, id: Host, files: &Backup) -> bool {
    let others: Vec<Host> = cluster.nodes().into_iter().filter(|other| *other != id).collect();
    let outdated = rng.pick(&others).filter(|_| rng.one_in(2));
    if let Some(outdated) = outdated {
        isolate(cluster, rng, outdated, Cut::Both);
        sleep(rng.millis(100..2_000)).await;
    }
    cluster.watch().look_at_all(cluster.running());
    if !cluster.can_lose(id) {
        note!("the disk of node {id} is needed");
        return false;
    }
    let silent = rng.one_in(2);
    cluster.lose_power(id, silent);
    cluster.restore(id, files);
    if outdated.is_some() {
        let up_to_date: Vec<Host> = others.into_iter().filter(|other| Some(*other) != outdated).collect();
        black_out(cluster, &up_to_date);
        cluster.net.heal();
    }
    if (outdated.is_some() || rng.one_in(2)) && cluster.may_start(id) {
        cluster.start_again(id).await;
    }
    true
}

/// Starts the nodes for the first time, one after the other with pauses, while clients already write.
/// Sometimes empties a disk afterwards.
pub async fn start_one_by_one(cluster: &mut Cluster, rng: &Rng) {
    let first = rng.range(0..3) as usize;
    let nodes = cluster.nodes();
    for id in nodes.iter().copied().cycle().skip(first).take(nodes.len()) {
        if cluster.may_start(id) {
            cluster.start_again(id).await;
        }
        sleep(rng.millis(0..1_500)).await;
    }
    let emptied = rng.pick(&nodes).filter(|_| cluster.absent.is_none() && rng.one_in(3));
    if let Some(id) = emptied {
        let no_files = Backup::new();
        replace_disk(cluster, rng, id, &no_files).await;
        sleep(rng.millis(0..3_000)).await;
        mend(cluster, rng).await;
    }
}

/// Cuts the power of the leader, and that of all voters as soon as they have elected another one.
///
/// A vote must be durable before it is sent. A vote that was sent too early is lost here: the disks are so
/// slow that the power is cut before they have stored it.
async fn elect_and_forget(cluster: &mut Cluster, rng: &Rng) {
    let old = cluster.leader();
    let voters: Vec<Host> = cluster.nodes().into_iter().filter(|id| *id != old).collect();
    // Each step takes longer than the time from the election to the power cut.
    voters.iter().for_each(|id| cluster.set_step_time(*id, 4 * LOOK_MS..=SLOW_STEP_MS));
    let silent = rng.one_in(2);
    cluster.lose_power(old, silent);
    let until = Instant::now() + ELECTION;
    while cluster.leading().is_none() && Instant::now() < until {
        sleep(Duration::from_millis(1)).await;
    }
    // `Watch` must have seen the new leader, too.
    sleep(Duration::from_millis(LOOK_MS)).await;
    black_out(cluster, &voters);
}

/// Cuts the power of these nodes at once. Their connections are reset.
fn black_out(cluster: &mut Cluster, nodes: &[Host]) {
    let silent = false;
    nodes.iter().for_each(|id| cluster.lose_power(*id, silent));
}

fn follower(cluster: &Cluster, rng: &Rng) -> Host {
    let leader = cluster.leader();
    let others: Vec<Host> = cluster.nodes().into_iter().filter(|id| *id != leader).collect();
    rng.pick(&others).unwrap_or(leader)
}

/// Direction in which nothing passes, as the isolated machine sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cut {
    Outgoing,
    Incoming,
    Both,
}

/// Cuts a node off from the other nodes, and from each client with probability 1/2.
fn isolate(cluster: &Cluster, rng: &Rng, id: Host, cut: Cut) {
    let nodes = cluster.nodes().into_iter().filter(|other| *other != id);
    for other in nodes.chain(CLIENT_HOSTS.filter(|_| rng.one_in(2))) {
        if cut != Cut::Incoming {
            cluster.net.cut(id, other);
        }
        if cut != Cut::Outgoing {
            cluster.net.cut(other, id);
        }
    }
}

/// Repairs the network and the disks, and starts all nodes. Sometimes interrupts a node's recovery first.
pub async fn mend(cluster: &mut Cluster, rng: &Rng) {
    note!("mended");
    cluster.net.heal();
    cluster.net.set_latency(Duration::from_millis(1));
    for id in cluster.nodes() {
        cluster.repair_disk(id);
        if cluster.may_start(id) && rng.one_in(3) {
            cluster.start_and_fail(id, rng.range(1..40)).await;
            sleep(rng.millis(0..300)).await;
        }
    }
    cluster.start_all().await;
}
