//! Two groups, their faults, and the moves between them.

use std::time::Duration;

use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, RangeCommand};
use kv_client::Client;
use kv_tests::ranges::StoreOperator;
use kv_tests::{noise, wait};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{FOLDERS, PREFIX, WEBHOOK};
use crate::cluster::Cluster;
use crate::faults::{self, Fault};
use crate::net::{Host, Net};
use crate::receiver::SimulatedReceiver;
use crate::rng::Rng;
use crate::trace::note;
use crate::{check, operator};

const SECOND_GROUP: GroupId = FIRST_GROUP + 1;
/// Number that is added to the machines of the second group.
const SECOND_HOSTS: Host = 100;
/// Start of a key of each group, which ends with its number. Its values fill the log.
const FILLER: &str = "filler/";
const MOVES_PER_ROUND: usize = 4;

/// Fault of a round.
#[derive(Clone, Copy, Debug)]
enum Blow {
    /// All nodes of both groups are killed, or lose their power.
    AllNodes,
    /// A node loses its disk, and gets the data by a transfer. So it lacks all changes until then.
    Transfer,
    /// A fault after which each node still has its changes.
    Random,
}

/// Running groups, the first one first.
pub struct FailingGroups {
    clusters: [Cluster; 2],
    operator: StoreOperator,
    /// Group of each of the folders.
    owners: [GroupId; FOLDERS.len()],
    rng: Rng,
    checking: JoinSet<()>,
}

impl FailingGroups {
    /// Starts a store with an empty bucket. With half of the seeds, the nodes keep few changes in memory.
    pub async fn start(seed: u64, net: &Net, client: &Client, receiver: &SimulatedReceiver) -> Self {
        let mut clusters = [0, SECOND_HOSTS].map(|base| Cluster::numbered_after(base, seed, net.clone()));
        let mut checking = JoinSet::new();
        for cluster in &mut clusters {
            let nodes = cluster.nodes();
            cluster.receiver = receiver.clone();
            cluster.settings.set(&nodes, "s3.webhooks", format!("{WEBHOOK}={}", SimulatedReceiver::URL));
            if seed % 4 >= 2 {
                cluster.settings.set(&nodes, "engine.change_list_bytes", "1KiB");
            }
            cluster.start_all().await;
            checking.spawn(cluster.watch().clone().run(cluster.running().clone()));
        }
        client.put(PREFIX, "").await.expect("a bucket");
        let operator = StoreOperator::from(client.clone());
        let [_, second] = &clusters;
        let add = RangeCommand::AddGroup(SECOND_GROUP, second.address(second.leader()));
        wait()
            .until(async || client.admin().change_ranges(add.clone()).await, Result::is_ok)
            .await
            .expect("a group");
        operator.change(RangeCommand::Pause(true)).await;
        operator.allow(PREFIX, 1).await;
        operator.allow(FILLER, 0).await;
        operator.move_to(KeySpan::prefix(format!("{FILLER}{SECOND_GROUP}").as_bytes()), SECOND_GROUP).await;
        let owners = [FIRST_GROUP; FOLDERS.len()];
        Self { clusters, operator, owners, rng: Rng::new(seed, "faults"), checking }
    }

    /// Runs all rounds, each with a fault during its first move. Returns the number of moves.
    pub async fn strike_and_move(&mut self) -> usize {
        let mut blows = vec![Blow::AllNodes, Blow::AllNodes, Blow::Transfer, Blow::Random, Blow::Random];
        let mut moves = 0;
        while !blows.is_empty() {
            let blow = blows.swap_remove(self.rng.range(0..blows.len() as u64) as usize);
            let group = if self.rng.one_in(2) { FIRST_GROUP } else { SECOND_GROUP };
            if matches!(blow, Blow::Transfer) {
                self.purge_log(group).await;
            }
            for number in 0..MOVES_PER_ROUND {
                let (span, target) = self.next_move();
                if number == 0 {
                    let begun =
                        self.operator.admin().change_ranges(RangeCommand::Move(span.clone(), target)).await;
                    note!("{blow:?} during the move of {span} to group {target}: {begun:?}");
                    sleep(self.rng.millis(0..100)).await;
                    self.strike(blow, group).await;
                }
                self.operator.move_to(span, target).await;
                moves += 1;
                sleep(self.rng.millis(0..300)).await;
            }
        }
        moves
    }

    /// Writes until no node of a group has its present entries in the log.
    async fn purge_log(&self, group: GroupId) {
        let cluster = self.clusters.get(usize::from(group - FIRST_GROUP)).expect("a group");
        let statuses =
            || Vec::from_iter(cluster.running().lock().values().map(|node| node.raft.own_status()));
        let applied = statuses().iter().map(|status| status.applied).max();
        let fill = async || {
            self.operator.put(format!("{FILLER}{group}"), noise(1, 60_000)).await.expect("a put");
            sleep(Duration::from_millis(50)).await;
            statuses().iter().map(|status| status.first_log).min()
        };
        wait().until(fill, |first_log| *first_log > applied).await;
    }

    /// Chooses a folder, and the group that lacks it.
    fn next_move(&mut self) -> (KeySpan, GroupId) {
        let position = self.rng.range(0..FOLDERS.len() as u64) as usize;
        let (folder, owner) = FOLDERS.iter().zip(&mut self.owners).nth(position).expect("a folder");
        *owner = if *owner == FIRST_GROUP { SECOND_GROUP } else { FIRST_GROUP };
        (KeySpan::prefix(folder.as_bytes()), *owner)
    }

    /// Injects a fault, waits, and repairs everything.
    async fn strike(&mut self, blow: Blow, group: GroupId) {
        let rng = &self.rng;
        let victim = self.clusters.get_mut(usize::from(group - FIRST_GROUP)).expect("a group");
        match blow {
            Blow::AllNodes => {
                for cluster in &mut self.clusters {
                    if rng.one_in(2) {
                        faults::inject(cluster, rng, Fault::Blackout).await;
                    } else {
                        cluster.nodes().into_iter().for_each(|id| cluster.kill(id));
                    }
                }
            }
            Blow::Transfer => _ = faults::inject(victim, rng, Fault::Empty { leader: rng.one_in(2) }).await,
            Blow::Random => {
                // New nodes would lack the settings, and new addresses would need further commands.
                let suits = |fault: &Fault| {
                    !fault.loses_changes() && !matches!(fault, Fault::Join | Fault::Move { .. })
                };
                let fault =
                    std::iter::repeat_with(|| faults::random_fault(rng)).find(suits).expect("a fault");
                faults::inject(victim, rng, fault).await;
            }
        }
        sleep(rng.millis(50..3_000)).await;
        for cluster in &mut self.clusters {
            faults::mend(cluster, rng).await;
        }
        for cluster in &mut self.clusters {
            operator::bring_back_nodes(cluster, rng).await;
        }
    }

    /// Stops the nodes, and checks their contents. Returns the number of transfers.
    pub async fn check_and_stop(mut self) -> usize {
        self.checking.abort_all();
        let mut transfers = 0;
        for cluster in self.clusters {
            check::converge(cluster.running()).await;
            // Otherwise the last two nodes could store a position of the webhook after the first has stopped.
            let nodes = cluster.nodes();
            nodes.iter().for_each(|from| nodes.iter().for_each(|to| cluster.net.cut(*from, *to)));
            let disks = cluster.stop().await;
            transfers += disks.values().map(check::installs).sum::<usize>();
            check::assert_same_contents(disks);
        }
        assert!(transfers > 0, "the emptied node has needed no transfer");
        transfers
    }
}
