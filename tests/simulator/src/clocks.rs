//! Clocks of the machines. Wall clocks jump, stand still and run at a wrong speed, and machines are suspended.
//!
//! The check of the answers ([`crate::history`]) uses real time: no value may expire before its time to live has
//! passed, and each must expire soon after that. [`hold_a_lock`] is a scenario with each of these faults.

use std::sync::Arc;
use std::time::Duration;

use kv_client::Client;
use kv_vfs::{Clock, SystemClock};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, NODES};
use crate::machine;
use crate::net::{Host, Net};
use crate::rng::Rng;
use crate::settings::address;
use crate::trace::note;
use crate::workload::CLIENT_HOSTS;

/// Maximum time by which a wall clock is wrong: more than what a node accepts at its start.
const WRONG_MS_MAX: u64 = 40 * 86_400_000;
/// Speeds of wall clocks, in percent of the right one. A machine that loses its power continues with the right one.
const SPEEDS: [i64; 4] = [0, 80, 100, 120];
/// Maximum time in which a node must notice that its wall clock has jumped.
const NOTICED_AFTER: Duration = Duration::from_secs(3);

/// Clocks of a machine. Clones share them.
#[derive(Clone, Debug)]
pub struct MachineClock(Arc<Mutex<State>>);

#[derive(Clone, Copy, Debug)]
struct State {
    wall: Wall,
    boot_id: u128,
    booted: Duration,
    /// Total time for which the machine was suspended before.
    slept: Duration,
    /// Start of the current suspension.
    asleep_since: Option<Duration>,
}

/// Error of a wall clock.
#[derive(Clone, Copy, Debug)]
struct Wall {
    /// Time by which the clock was ahead at `since`.
    ahead_ms: i64,
    since: Duration,
    speed_percent: i64,
}

impl Wall {
    fn ahead_ms(&self) -> i64 {
        let passed_ms = (machine::now() - self.since).as_millis() as i64;
        self.ahead_ms + passed_ms * (self.speed_percent - 100) / 100
    }
}

impl MachineClock {
    /// Returns the clocks of a machine whose wall clock is wrong.
    pub fn new(rng: &Rng) -> Self {
        let now = machine::now();
        let wall = Wall { ahead_ms: wrong_ms(rng), since: now, speed_percent: 100 };
        let state = State { wall, boot_id: 1, booted: now, slept: Duration::ZERO, asleep_since: None };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Notes that the machine has lost its power. The battery of the wall clock keeps that one running.
    pub fn reboot(&self) {
        let mut state = self.0.lock();
        let wall = Wall { ahead_ms: state.wall.ahead_ms(), since: machine::now(), speed_percent: 100 };
        *state = State { wall, boot_id: state.boot_id + 1, booted: machine::now(), ..*state };
    }

    /// Sets the wall clock ahead by this time.
    pub fn set_ahead(&self, time: Duration) {
        self.0.lock().wall.ahead_ms += time.as_millis() as i64;
    }

    /// Gives the wall clock the right time and speed.
    pub fn set_right(&self) {
        self.set_error(0);
    }

    /// Gives the wall clock the right speed, and makes it so much ahead of the right time.
    pub fn set_error(&self, ahead_ms: i64) {
        self.set_wall(Wall { ahead_ms, since: machine::now(), speed_percent: 100 });
    }

    fn set_wall(&self, wall: Wall) -> Wall {
        std::mem::replace(&mut self.0.lock().wall, wall)
    }

    fn suspend(&self) {
        self.0.lock().asleep_since = Some(machine::now());
    }

    fn resume(&self) {
        let mut state = self.0.lock();
        let since = state.asleep_since.take().unwrap_or_else(machine::now);
        state.slept += machine::now() - since;
    }
}

impl Clock for MachineClock {
    fn unix_ms(&self) -> u64 {
        SystemClock::default().unix_ms().saturating_add_signed(self.0.lock().wall.ahead_ms())
    }

    fn monotonic(&self) -> Duration {
        let state = self.0.lock();
        state.asleep_since.unwrap_or_else(machine::now) - state.slept
    }

    fn since_boot(&self) -> Duration {
        machine::now() - self.0.lock().booted
    }

    fn boot_id(&self) -> Option<u128> {
        Some(self.0.lock().boot_id)
    }
}

fn wrong_ms(rng: &Rng) -> i64 {
    // Small errors are as frequent as large ones.
    let max = [10_000, 3_600_000, WRONG_MS_MAX];
    rng.range(0..rng.pick(&max).unwrap_or(WRONG_MS_MAX)) as i64 * if rng.one_in(2) { 1 } else { -1 }
}

/// Sets some wall clocks wrong, and sometimes suspends machines. All nodes run before and afterwards.
pub async fn disturb(cluster: &mut Cluster, rng: &Rng) {
    for id in cluster.nodes() {
        match rng.range(0..6) {
            0 | 1 => set_wrong(cluster, rng, id).await,
            2 if cluster.runs(id) => {
                // The wall clock is wrong only after the restart.
                cluster.kill(id);
                let wall = wrong_wall(rng);
                note!("node {id} restarts with another wall clock: {wall:?}");
                cluster.clock(id).set_wall(wall);
                cluster.start_again(id).await;
            }
            _ => {}
        }
    }
    if rng.one_in(3) {
        suspend(cluster, rng).await;
    }
}

fn wrong_wall(rng: &Rng) -> Wall {
    let speed_percent = rng.pick(&SPEEDS).unwrap_or(100);
    Wall { ahead_ms: wrong_ms(rng), since: machine::now(), speed_percent }
}

/// Makes the wall clock of a running machine jump. If the node cannot record this, the clock jumps back: after a
/// power loss, the node could not know the time for which it was off.
async fn set_wrong(cluster: &mut Cluster, rng: &Rng, id: Host) {
    let Some(shared) = cluster.running().lock().get(&id).cloned() else { return };
    let wall = wrong_wall(rng);
    note!("the wall clock of node {id} jumps: {wall:?}");
    let clock = cluster.clock(id).clone();
    let old = clock.set_wall(wall);
    let until = Instant::now() + NOTICED_AFTER;
    let is_recorded = || {
        let ahead_ms = shared.store.clock_offsets().unwrap_or_default().wall_offset_ms;
        let log_ms = i64::from(shared.store.log_time()) * 1000;
        (clock.unix_ms() as i64 - log_ms).abs_diff(ahead_ms) < NOTICED_AFTER.as_millis() as u64
    };
    while !is_recorded() {
        if Instant::now() >= until {
            note!("node {id} has not recorded that, and its wall clock jumps back");
            clock.set_wall(old);
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Suspends one machine or all of them for some time.
async fn suspend(cluster: &mut Cluster, rng: &Rng) {
    let nodes = cluster.nodes();
    let suspended = if rng.one_in(2) { nodes } else { rng.pick(&nodes).into_iter().collect() };
    suspend_for(cluster, &suspended, rng.millis(500..15_000)).await;
}

/// Suspends machines. Nothing reaches them meanwhile.
async fn suspend_for(cluster: &mut Cluster, suspended: &[Host], time: Duration) {
    let nodes = cluster.nodes();
    note!("machines {suspended:?} are suspended");
    for id in suspended {
        cluster.clock(*id).suspend();
        for other in nodes.iter().copied().chain(CLIENT_HOSTS).filter(|other| other != id) {
            cluster.net.cut(*id, other);
            cluster.net.cut(other, *id);
        }
    }
    sleep(time).await;
    suspended.iter().for_each(|id| cluster.clock(*id).resume());
    cluster.net.heal();
    note!("machines {suspended:?} continue");
}

/// A client takes a lock with a time to live of a minute. Then clocks jump, leaders change, and machines restart and
/// are suspended. The lock must last for a minute, and not much longer.
pub async fn hold_a_lock(seed: u64) {
    const TIME: Duration = Duration::from_secs(60);
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.start_all().await;
    let client = Client::builder().endpoints(NODES.map(address)).seed(seed).deadline(Duration::from_secs(30));
    let client = client.dialer(net.start_machine(CLIENT_HOSTS.start)).build().expect("a client");
    client.put("key", "value").await.expect("a write");
    let taken = machine::now();
    client.put_with_ttl("lock", "client 1", TIME).await.expect("a write");
    let check = async |after: &str| {
        let found = client.get("lock").await.expect("a read");
        let held = machine::now() - taken;
        assert!(
            found.is_some() || held >= TIME,
            "after {after}, the lock of {TIME:?} is free after {held:?}"
        );
    };

    let ahead = |ms: i64| Wall { ahead_ms: ms, since: machine::now(), speed_percent: 100 };
    for id in NODES {
        cluster.clock(id).set_wall(ahead(3_600_000));
    }
    sleep(NOTICED_AFTER).await;
    check("a jump of all wall clocks").await;
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.clock(leader).set_wall(ahead(7_200_000));
    check("a change of the leader").await;
    cluster.start_again(leader).await;
    for id in NODES.into_iter().filter(|id| *id != leader) {
        cluster.kill(id);
        cluster.clock(id).set_wall(ahead(7_200_000));
        cluster.start_again(id).await;
    }
    check("a restart of all nodes").await;
    sleep(NOTICED_AFTER).await;
    let silent = false;
    NODES.into_iter().for_each(|id| cluster.lose_power(id, silent));
    sleep(Duration::from_secs(5)).await;
    cluster.start_all().await;
    check("a power failure").await;
    suspend_for(&mut cluster, &NODES, Duration::from_secs(10)).await;
    check("a suspension").await;

    let late = Duration::from_secs(20);
    sleep((taken + TIME + late).saturating_sub(machine::now())).await;
    let found = client.get("lock").await.expect("a read");
    assert!(found.is_none(), "the lock of {TIME:?} is still held after {:?}", machine::now() - taken);
    cluster.stop().await;
}
