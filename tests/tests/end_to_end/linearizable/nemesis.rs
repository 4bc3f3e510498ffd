//! Faults that are injected while clients make calls.

use std::ops::Range;
use std::time::Duration;

use kv_tests::{Cluster, IDS, Link, PassedBytes, Signal, next_node};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tokio::task::block_in_place;

use super::clients::Shared;

/// Number of calls that must be answered between two faults.
const CALLS_BETWEEN: u64 = 150;
/// Maximum time for these answers.
const PROGRESS_DEADLINE: Duration = Duration::from_secs(60);

/// Kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// SIGKILL to the leader; it is started again.
    KillLeader,
    /// SIGKILL to a follower; it is started again.
    KillFollower,
    /// SIGKILL to a follower, which is started again. While it catches up, SIGKILL to the leader.
    KillLeaderOfNewcomer,
    /// SIGKILL to the leader and a follower: there is no quorum until they are started again.
    KillTwo,
    /// SIGKILL to all nodes at once; they are started again.
    KillAll,
    /// SIGTERM to the leader; it is started again.
    StopLeader,
    /// SIGSTOP to the leader, SIGCONT later. The leader does not notice the pause.
    PauseLeader,
    /// Nothing passes between the leader and the others, both ways; clients still reach it.
    IsolateLeader,
    /// Requests of the leader arrive, but it receives no answers, and the others cannot connect to it.
    DeafenLeader,
    /// Nothing passes on connections that the leader has dialled. The others still reach it.
    MuteLeader,
    /// Nothing passes between the leader and one follower; the third node reaches both.
    Bridge,
    /// All connections between nodes are reset.
    ResetAll,
    /// The leader's syncs take long.
    SlowLeader,
    /// A follower's syncs take long.
    SlowFollower,
    /// The leader's syncs hang, so that the others commit entries that it has not synced. Then it is killed.
    KillLeaderBehind,
    /// A follower's syncs hang; then it is killed together with the leader.
    KillTwoBehind,
    /// A sync of the leader fails, so the leader exits.
    FailLeader,
}

const FAULTS: [Fault; 17] = [
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::KillLeaderOfNewcomer,
    Fault::KillTwo,
    Fault::KillAll,
    Fault::StopLeader,
    Fault::PauseLeader,
    Fault::IsolateLeader,
    Fault::DeafenLeader,
    Fault::MuteLeader,
    Fault::Bridge,
    Fault::ResetAll,
    Fault::SlowLeader,
    Fault::SlowFollower,
    Fault::KillLeaderBehind,
    Fault::KillTwoBehind,
    Fault::FailLeader,
];

/// Injects every fault once, in random order. After each fault, the clients must get answers again.
pub async fn round(cluster: &mut Cluster, clients: &Shared, rng: &mut StdRng) {
    let mut faults = FAULTS;
    faults.shuffle(rng);
    for fault in faults {
        let leader = cluster.leader().await;
        eprintln!("{:.3} s: {fault:?}, leader {leader}", clients.now() as f64 / 1e9);
        let next = next_node(leader);
        let follower = if rng.random_range(0..2u64) == 0 { next } else { next_node(next) };
        Nemesis { cluster, leader, follower, rng }.inflict(fault).await;
        let progress = clients.wait_answered(clients.answered() + CALLS_BETWEEN);
        let progress = tokio::time::timeout(PROGRESS_DEADLINE, progress).await;
        cluster.assert_no_panic();
        assert!(progress.is_ok(), "no progress after {fault:?}");
    }
}

/// Inflicts one fault.
struct Nemesis<'a> {
    cluster: &'a mut Cluster,
    leader: u64,
    follower: u64,
    rng: &'a mut StdRng,
}

impl Nemesis<'_> {
    async fn inflict(&mut self, fault: Fault) {
        let (leader, follower) = (self.leader, self.follower);
        // The ranges are durations in milliseconds.
        match fault {
            Fault::KillLeader => self.kill(&[leader], 0..2_000).await,
            Fault::KillFollower => self.kill(&[follower], 0..1_000).await,
            Fault::KillLeaderOfNewcomer => {
                self.kill(&[follower], 1_000..3_000).await;
                self.hold(0..500).await;
                self.kill(&[leader], 0..1_000).await;
            }
            Fault::KillTwo => self.kill(&[leader, follower], 0..500).await,
            Fault::KillAll => {
                block_in_place(|| self.cluster.kill_all());
                block_in_place(|| self.cluster.launch_all(IDS));
            }
            Fault::StopLeader => {
                block_in_place(|| self.cluster.terminate_one(leader));
                self.hold(0..1_000).await;
                block_in_place(|| self.cluster.launch(leader));
            }
            Fault::PauseLeader => {
                self.cluster.nodes[&leader].process.signal(Signal::STOP);
                self.hold(3_000..6_000).await;
                self.cluster.nodes[&leader].process.signal(Signal::CONT);
            }
            Fault::IsolateLeader => self.limit(PassedBytes::Nothing, PassedBytes::Nothing).await,
            Fault::DeafenLeader => self.limit(PassedBytes::Requests, PassedBytes::Nothing).await,
            Fault::MuteLeader => self.limit(PassedBytes::Nothing, PassedBytes::All).await,
            Fault::Bridge => {
                for (from, to) in [(leader, follower), (follower, leader)] {
                    self.cluster.link(from, to).set_passing(PassedBytes::Nothing);
                }
                self.heal_later().await;
            }
            Fault::ResetAll => self.cluster.links().for_each(Link::reset),
            Fault::SlowLeader => self.slow(leader).await,
            Fault::SlowFollower => self.slow(follower).await,
            Fault::KillLeaderBehind => {
                self.order(leader, "block .seg", "blocking");
                self.hold(0..600).await;
                self.kill(&[leader], 0..1_000).await;
            }
            Fault::KillTwoBehind => {
                self.order(follower, "block .seg", "blocking");
                self.hold(0..600).await;
                self.kill(&[leader, follower], 0..500).await;
            }
            Fault::FailLeader => self.fail_sync().await,
        }
    }

    /// Kills these nodes and starts them again later. Sometimes kills them during recovery first.
    async fn kill(&mut self, ids: &[u64], ms: Range<u64>) {
        block_in_place(|| ids.iter().for_each(|id| self.cluster.kill(*id)));
        self.hold(ms).await;
        while self.rng.random_ratio(1, 3) {
            let recovering: Vec<_> = ids.iter().map(|id| self.cluster.spawn(*id)).collect();
            self.hold(0..100).await;
            recovering.into_iter().for_each(|process| drop(process.kill()));
        }
        block_in_place(|| self.cluster.launch_all(ids.iter().copied()));
    }

    async fn limit(&mut self, outgoing: PassedBytes, incoming: PassedBytes) {
        self.cluster.limit(self.leader, outgoing, incoming);
        self.heal_later().await;
    }

    async fn heal_later(&mut self) {
        self.hold(2_000..4_000).await;
        if self.rng.random() {
            // The bytes that the links hold back are lost, instead of arriving late.
            self.cluster.links().for_each(Link::reset);
        }
        self.cluster.heal();
    }

    async fn slow(&mut self, id: u64) {
        let ms = self.rng.random_range(20..400);
        self.order(id, &format!("slow {ms} .seg"), "slow");
        self.hold(1_000..3_000).await;
        self.order(id, "slow 0 .seg", "slow");
    }

    async fn fail_sync(&mut self) {
        self.order(self.leader, "fail sync 1 .seg", "failing");
        let node = self.cluster.nodes.remove(&self.leader).unwrap();
        block_in_place(|| node.process.wait()).fails_with_code(1, &["cannot write"]);
        self.hold(0..1_000).await;
        block_in_place(|| self.cluster.launch(self.leader));
    }

    /// Sends a command to `faulty_node`, and checks the answer.
    fn order(&mut self, id: u64, command: &str, answer: &str) {
        let node = self.cluster.nodes.get_mut(&id).unwrap();
        assert_eq!(block_in_place(|| node.process.ask(command)), answer);
    }

    /// Sleeps for a random time, during which the fault lasts.
    async fn hold(&mut self, ms: Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.rng.random_range(ms))).await;
    }
}
