//! One round of damage, from the flush before it to the comparison after its repair.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_client::Admin;
use kv_lsm::{ScanRange, Snapshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::calls::Caller;
use super::flips::{FlipSite, FlipTarget};
use super::model::{KeyKind, KeyName};
use super::tally::Tally;
use super::witness::{Witness, node, repairs};
use crate::check::LOOK_MS;
use crate::cluster::{Cluster, NODES};
use crate::net::Host;
use crate::operator;
use crate::rng::Rng;
use crate::settings::address;
use crate::trace::note;

/// Time after which a written group is durable on all nodes, and no longer counts as an unfinished write.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// Maximum time that a step of a slow disk takes.
const SLOW_STEP_MS: u64 = 20;
/// Maximum time for which a kill waits for a repair.
const FIRST_REPAIR_MAX: Duration = Duration::from_millis(1_500);
/// Maximum time from the first scrub until no damage is left.
const HEALING_MAX: Duration = Duration::from_secs(60);

/// For each node: its number, and the operator and the client that ask it first.
pub type NearbyCallers = [(Host, Admin, Caller)];

/// Further trouble in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Complication {
    None,
    /// This node is damaged, too, but only in flushed data that it can always heal: a majority must outlast the replacement of
    /// the victim. It is not killed.
    SecondVictim(Host),
    /// This follower is cut off until the bits have flipped. Then it catches up.
    LaggingFollower(Host),
    /// The victim, a follower, has a full disk for the first part of the round.
    FullDisk,
    SlowDisk,
    /// The other nodes restart with the victim, and forget the outcomes of conditions.
    AllRestart,
}

/// State of a round.
pub struct DamageRound<'a> {
    cluster: &'a mut Cluster,
    witness: &'a mut Witness,
    callers: &'a NearbyCallers,
    tally: &'a Tally,
    rng: &'a Rng,
    /// Node that is damaged and killed.
    victim: Host,
    complication: Complication,
    /// True if the victim may need the outcome of an entry that no node remembers.
    are_outcomes_forgotten: bool,
    /// Damaged nodes with their flips.
    flipped: BTreeMap<Host, Vec<FlipSite>>,
    /// Snapshot of the victim from before the damage, as an open scan has one, and the time of its end.
    scan: Option<(Snapshot, Instant)>,
    /// Calls that the round has begun.
    calls: JoinSet<()>,
}

impl<'a> DamageRound<'a> {
    pub fn new(
        cluster: &'a mut Cluster,
        witness: &'a mut Witness,
        callers: &'a NearbyCallers,
        tally: &'a Tally,
        rng: &'a Rng,
    ) -> Self {
        let victim = rng.pick(&NODES).unwrap_or(1);
        let other = rng.pick(&NODES).unwrap_or(1);
        let complication = match rng.range(0..10) {
            0..3 if other != victim => Complication::SecondVictim(other),
            3..5 if other != cluster.leader() => Complication::LaggingFollower(other),
            5 if victim != cluster.leader() => Complication::FullDisk,
            6 => Complication::SlowDisk,
            7 => Complication::AllRestart,
            _ => Complication::None,
        };
        note!("a round begins: node {victim} is the victim, with {complication:?}");
        Self {
            cluster,
            witness,
            callers,
            tally,
            rng,
            victim,
            complication,
            are_outcomes_forgotten: false,
            flipped: BTreeMap::new(),
            scan: None,
            calls: JoinSet::new(),
        }
    }

    pub async fn run(mut self) {
        let rng = self.rng;
        self.rest().await;
        let names: Vec<_> = KeyName::all().collect();
        let chosen: Vec<_> = (0..rng.range(2..6)).filter_map(|_| rng.pick(&names)).collect();
        let mut sites = self.choose_sites(self.victim, &chosen);
        match self.complication {
            Complication::SecondVictim(id) => {
                let store = node(self.cluster, id).store.clone();
                let can_heal = |site: &FlipSite| !site.is_replayed(&store) && !site.may_hide_parts(&store);
                sites.extend(self.choose_sites(id, &chosen).into_iter().filter(|(_, site)| can_heal(site)));
            }
            Complication::LaggingFollower(id) => {
                NODES
                    .into_iter()
                    .filter(|other| *other != id)
                    .for_each(|other| self.cluster.net.cut(other, id));
                self.change_some(&chosen);
                self.wait(rng.millis(0..600)).await;
            }
            Complication::FullDisk => self.cluster.disk(self.victim).fill(0),
            Complication::SlowDisk => self.cluster.set_step_time(self.victim, 0..=SLOW_STEP_MS),
            Complication::None | Complication::AllRestart => {}
        }
        if rng.one_in(4) {
            let snapshot = node(self.cluster, self.victim).store.snapshot();
            self.scan = Some((snapshot, Instant::now() + rng.millis(300..2_000)));
        }
        self.change_some(&chosen);
        self.wait(SETTLE_TIME).await;
        let repairs_before = repairs(&node(self.cluster, self.victim));
        sites.into_iter().for_each(|(id, site)| self.flip(id, site));
        self.cluster.net.heal();
        if rng.one_in(4) {
            // The caches are empty afterwards, and the replay of the log meets the damage.
            self.restart_victim().await;
        } else {
            self.provoke(&chosen);
            self.kill_after_healing(&repairs_before).await;
        }
        self.cluster.repair_disk(self.victim);
        self.change_some(&chosen);
        self.wait(rng.millis(0..500)).await;
        self.heal_all().await;
        self.witness.compare_all(self.cluster).await;
    }

    /// Puts the keys into tables.
    async fn rest(&mut self) {
        for id in NODES.into_iter().filter(|id| *id == self.victim || self.rng.one_in(2)) {
            let store = node(self.cluster, id).store.clone();
            store.flush().expect("a flush");
            if self.rng.one_in(4) {
                store.compact_range(&ScanRange::default()).expect("a compaction");
            }
        }
        self.wait(self.rng.millis(0..500)).await;
    }

    fn choose_sites(&self, id: Host, names: &[KeyName]) -> Vec<(Host, FlipSite)> {
        let store = node(self.cluster, id).store.clone();
        let choose = |name: &KeyName| {
            let target = match self.rng.range(0..22) {
                0 => FlipTarget::LogEnd,
                1 | 2 => FlipTarget::AnyTable,
                3..9 if name.kind != KeyKind::Counter => FlipTarget::Value,
                9..13 if name.kind == KeyKind::Joined => FlipTarget::PartKeys,
                20.. => FlipTarget::LogStart,
                _ => FlipTarget::Version,
            };
            Some((id, FlipSite::find(target, *name, &store, self.rng)?))
        };
        names.iter().filter_map(choose).collect()
    }

    fn flip(&mut self, id: Host, site: FlipSite) {
        let store = node(self.cluster, id).store.clone();
        let Some(event) = site.flip(&store, self.cluster.disk(id), self.rng) else { return };
        note!("a bit flips on node {id}: {site:?}");
        self.tally.add(event, 1);
        self.tally.add(if self.cluster.leading() == Some(id) { "leader_flips" } else { "follower_flips" }, 1);
        self.flipped.entry(id).or_default().push(site);
    }

    /// Begins to change about half of these keys.
    fn change_some(&mut self, names: &[KeyName]) {
        for name in names.iter().copied().filter(|_| self.rng.one_in(2)) {
            let (_, caller) = self.near(self.rng.pick(&NODES).unwrap_or(1));
            self.calls.spawn(async move { caller.change(name).await });
        }
    }

    /// Makes writes, reads or a scrub meet the damage of the victim.
    fn provoke(&mut self, names: &[KeyName]) {
        self.change_some(names);
        let (admin, caller) = self.near(self.victim);
        let delay = self.rng.millis(0..200);
        let scrubs = self.rng.one_in(2);
        let names = names.to_vec();
        self.calls.spawn(async move {
            sleep(delay).await;
            if scrubs {
                // The node may be killed meanwhile.
                drop(admin.scrub(true).await);
            } else {
                futures::future::join_all(names.into_iter().map(|name| caller.read(name))).await;
            }
        });
    }

    /// Kills the victim soon after its next repair, if one comes in time.
    async fn kill_after_healing(&mut self, repairs_before: &BTreeMap<String, u64>) {
        let until = Instant::now() + FIRST_REPAIR_MAX;
        let watched = node(self.cluster, self.victim);
        while repairs(&watched) == *repairs_before {
            if Instant::now() >= until {
                return;
            }
            self.wait(Duration::from_millis(LOOK_MS)).await;
        }
        self.wait(self.rng.millis(0..60)).await;
        self.witness.look(&node(self.cluster, self.victim), "after a healing", true);
        self.tally.add("kills_after_healing", 1);
        self.restart_victim().await;
    }

    /// Kills the victim, and starts it again.
    async fn restart_victim(&mut self) {
        let id = self.victim;
        self.end_scan();
        self.witness.count_work(self.cluster, id);
        let store = node(self.cluster, id).store.clone();
        let has_damaged_log =
            self.flipped.get(&id).into_iter().flatten().any(|site| site.is_replayed(&store));
        if self.rng.one_in(3) {
            let silent = false;
            self.cluster.lose_power(id, silent);
        } else {
            self.cluster.kill(id);
        }
        if self.complication == Complication::AllRestart {
            self.are_outcomes_forgotten = true;
            for other in NODES.into_iter().filter(|other| *other != id) {
                self.witness.count_work(self.cluster, other);
                self.cluster.kill(other);
                self.cluster.start_again(other).await;
            }
        }
        sleep(self.rng.millis(0..200)).await;
        self.cluster.start_again(id).await;
        if let Some(why) = self.cluster.take_exit(id) {
            // A table is lost as a whole if neither its footer or index nor any data block is intact.
            let sites = self.flipped.get(&id).into_iter().flatten();
            let flips_in_table =
                sites.filter_map(FlipSite::table_name).filter(|table| why.contains(table)).count();
            assert!(has_damaged_log || flips_in_table > 1, "node {id} does not start, but could heal: {why}");
            self.tally
                .add(if flips_in_table > 1 { "starts_with_lost_table" } else { "starts_with_lost_log" }, 1);
            self.replace(id, &why).await;
        } else if self.rng.range(0..4) > 0 {
            // Otherwise the damage stays unknown to the node.
            self.witness.look(&node(self.cluster, id), "after its start", true);
        }
    }

    /// Replaces the directory of a node that has exited, as its message says.
    async fn replace(&mut self, id: Host, why: &str) {
        assert!(why.contains("kvadmin cluster replace-node"), "node {id} does not say what to do: {why}");
        self.tally.add("replacements", 1);
        self.flipped.remove(&id);
        self.are_outcomes_forgotten = false;
        self.cluster.empty_disk(id);
        self.cluster.start_again(id).await;
        let until = Instant::now() + HEALING_MAX;
        while !(self.cluster.runs(id)
            && self.cluster.watch().is_whole(&NODES)
            && node(self.cluster, id).raft.is_recorded())
        {
            assert!(Instant::now() < until, "node {id} is not replaced");
            operator::bring_back_nodes(self.cluster, self.rng).await;
            sleep(Duration::from_millis(LOOK_MS)).await;
        }
    }

    /// Scrubs the damaged nodes until they find nothing, and waits for the calls of the round.
    async fn heal_all(&mut self) {
        let until = Instant::now() + HEALING_MAX;
        for id in self.flipped.keys().copied() {
            let (admin, _) = self.near(id);
            self.calls.spawn(scrub_until_intact(id, admin, until));
        }
        while !self.calls.is_empty() {
            self.wait(Duration::from_millis(LOOK_MS)).await;
            while self.calls.try_join_next().is_some() {}
        }
        self.end_scan();
    }

    /// Lets time pass. Replaces a node that exits for a documented reason.
    async fn wait(&mut self, time: Duration) {
        sleep(time).await;
        if self.scan.as_ref().is_some_and(|(_, end)| Instant::now() >= *end) {
            self.end_scan();
        }
        for id in NODES {
            if let Some(why) = self.cluster.take_exit(id) {
                self.check_exit(id, &why);
                self.replace(id, &why).await;
            }
        }
    }

    /// Panics unless the damage of a running node is beyond the documented limits of healing.
    fn check_exit(&self, id: Host, why: &str) {
        let store = node(self.cluster, id).store.clone();
        let may_have_lost_parts =
            self.flipped.get(&id).into_iter().flatten().any(|site| site.may_hide_parts(&store));
        if why.contains("no node remembers the result") && id == self.victim && self.are_outcomes_forgotten {
            self.tally.add("exits_without_outcome", 1);
        } else if why.contains("joins parts whose locations are lost") && may_have_lost_parts {
            self.tally.add("exits_without_parts", 1);
        } else {
            panic!("node {id} exits, although another node has all that it needs: {why}");
        }
    }

    /// Checks that the open snapshot of the victim shows its old state or fails, and releases it.
    fn end_scan(&mut self) {
        let Some((snapshot, _)) = self.scan.take() else { return };
        let store = node(self.cluster, self.victim).store.clone();
        self.witness.look_at(format!("an open scan of node {}", self.victim), &store, &snapshot, true);
        self.tally.add("open_scans", 1);
    }

    /// Returns the operator of a node, and the client that reads from it.
    fn near(&self, id: Host) -> (Admin, Caller) {
        let (_, admin, caller) = self.callers.iter().find(|(near, ..)| *near == id).expect("a caller");
        (admin.clone().on(address(id)), caller.clone())
    }
}

/// Verifies the files and objects of a node until none is damaged. Panics if damage is left at `until`.
async fn scrub_until_intact(id: Host, admin: Admin, until: Instant) {
    loop {
        // The calls fail while the node is replaced.
        let objects = admin.verify_cold().await.map(|verified| verified.damages);
        let files = admin.scrub(true).await;
        note!("node {id} is scrubbed: {files:?}, objects: {objects:?}");
        if objects.as_ref().is_ok_and(Vec::is_empty)
            && files.as_ref().is_ok_and(|files| files.damaged == 0 && files.damages.is_empty())
        {
            return;
        }
        assert!(Instant::now() < until, "damage remains on node {id}: {files:?}, objects: {objects:?}");
        sleep(Duration::from_millis(100)).await;
    }
}
