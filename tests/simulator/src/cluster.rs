//! Five machines, each with a disk and at most one running node. Nodes 1 to 3 form the first cluster. Others
//! may join later, and nodes may be removed.
//!
//! Like kvnode, a node stops if the cluster does not know its data directory: it is dismissed.
//! [`crate::operator`] then does what the node's message says.
//!
//! A machine can end in two ways. If it ends silently, as in a power failure, the other machines notice
//! nothing. Otherwise their connections to it are reset.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use kv_api::admin::Role;
use kv_api::transport::ClusterSecret;
use kv_lsm::Environment;
use kv_lsm::transfer::RoundLimits;
use kv_proof::shelf::DiskShelf;
use kv_replica::FixedLimits;
use kv_vfs::Vfs;
use kv_vfs::mem::Survival;
use kv_vlog::OnFatal;
use kvnode::datadir;
use kvnode::process::Code;
use kvnode::server::{NodeEnvironment, RunningNode};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::check::{Running, Watch};
use crate::clocks::MachineClock;
use crate::disk::{Backup, Disk};
use crate::exec::{StepTime, TaskExecutor};
use crate::net::{Host, Net, NetDialer};
use crate::receiver::SimulatedReceiver;
use crate::rng::Rng;
use crate::settings::{DATA_DIR, MembersFlag, NodeSettings, address, addresses, objects};
use crate::trace::note;

/// Nodes of the first member list (`--initial-cluster`).
pub const NODES: [Host; 3] = [1, 2, 3];
/// All machines on which nodes can run.
pub const MACHINES: [Host; 5] = [1, 2, 3, 4, 5];
/// Minimum and maximum number of nodes. Nodes join below the maximum, and are removed above the minimum.
const SIZES: RangeInclusive<usize> = 3..=4;
/// Number of values in a round of a transfer: so few that most transfers have several rounds.
const ROUND_VALUES_MAX: u64 = 16;

/// Dismissed nodes and their messages.
type Dismissed = Arc<Mutex<BTreeMap<Host, String>>>;

/// Last messages of nodes that have exited because of damage.
type DamageExits = Arc<Mutex<BTreeMap<Host, String>>>;

/// Machines, nodes and their network.
pub struct Cluster {
    pub net: Net,
    rng: Rng,
    machines: BTreeMap<Host, Machine>,
    /// Nodes of the first member list.
    listed: [Host; NODES.len()],
    /// Machines whose nodes are members or about to join.
    nodes: Vec<Host>,
    /// Machines whose nodes came later. They are started with `--join` instead of the first member list.
    joined: BTreeSet<Host>,
    /// Node that started the cluster alone, if one did.
    alone: Option<Host>,
    /// Node that the operator is about to remove.
    pub leaving: Option<Host>,
    /// Number of nodes removed so far.
    pub removed: usize,
    running: Running,
    /// Current address of each node. Nodes get these addresses when they start.
    addresses: BTreeMap<Host, String>,
    dismissed: Dismissed,
    watch: Watch,
    /// Node of the first member list that must not start yet.
    pub absent: Option<Host>,
    /// True if reads rely on the lease of the leader.
    pub lease_reads: bool,
    /// False if the nodes do not use the object store of the scenario.
    pub has_objects: bool,
    /// True if the scenario judges the exits of nodes with working disks: see [`Cluster::take_exit`].
    pub expects_damage: bool,
    exits: DamageExits,
    /// Limits of the nodes that start from now on.
    pub limits: FixedLimits,
    pub settings: NodeSettings,
    /// Cluster versions of the programs that nodes run from their next start on. Others run that of kvnode.
    pub versions: BTreeMap<Host, u32>,
    /// Cluster secrets of nodes from their next start on. Others have that of the tests.
    pub secrets: BTreeMap<Host, Vec<ClusterSecret>>,
    /// Size of each disk after its next repair; `None`: more than a run writes.
    pub disk_bytes: Option<u64>,
    /// Receiver of the webhooks of the nodes that start from now on.
    pub receiver: SimulatedReceiver,
}

struct Machine {
    disk: Disk,
    /// Value disks, if the scenario has some.
    shelf: Option<DiskShelf>,
    clock: MachineClock,
    step_time: StepTime,
    node: Node,
    /// Task that ends the node. The node holds the lock of its directory until this task has ended, so the
    /// next start waits for it.
    end_task: Option<JoinHandle<()>>,
}

impl Machine {
    /// Returns all files of the machine, for a new process.
    fn files(&self) -> Arc<dyn Vfs> {
        self.shelf.as_ref().map_or_else(|| self.disk.vfs(), |shelf| shelf.start_process(self.disk.vfs()))
    }
}

/// Running node, shared with the task that stops a dismissed node.
type Node = Arc<Mutex<Option<RunningNode>>>;

impl Cluster {
    /// Returns machines with empty disks. No node runs.
    pub fn new(seed: u64, net: Net) -> Self {
        Self::numbered_after(0, seed, net)
    }

    /// Like [`Cluster::new`], for one of several clusters: `base` is added to the numbers of machines and nodes.
    pub fn numbered_after(base: Host, seed: u64, net: Net) -> Self {
        let (seed, listed, hosts) =
            (seed ^ (base << 32), NODES.map(|id| base + id), MACHINES.map(|id| base + id));
        let clocks = Rng::new(seed, "wall clocks");
        let machine = || Machine {
            disk: Disk::new(),
            shelf: None,
            clock: MachineClock::new(&clocks),
            step_time: StepTime::quick(),
            node: Node::default(),
            end_task: None,
        };
        let machines = hosts.map(|id| (id, machine())).into();
        Self {
            net,
            rng: Rng::new(seed, "cluster"),
            machines,
            listed,
            nodes: listed.into(),
            joined: BTreeSet::new(),
            alone: None,
            leaving: None,
            removed: 0,
            running: Running::default(),
            addresses: hosts.map(|id| (id, address(id))).into(),
            dismissed: Dismissed::default(),
            watch: Watch::default(),
            absent: None,
            lease_reads: seed.is_multiple_of(2),
            has_objects: true,
            expects_damage: false,
            exits: DamageExits::default(),
            limits: FixedLimits {
                round: RoundLimits { values_max: ROUND_VALUES_MAX, ..RoundLimits::default() },
                ..FixedLimits::default()
            },
            settings: NodeSettings::default(),
            versions: BTreeMap::new(),
            secrets: BTreeMap::new(),
            disk_bytes: None,
            receiver: SimulatedReceiver::new(seed),
        }
    }

    /// Gives each machine so many value disks. Call it before the first start.
    pub fn give_value_disks(&mut self, count: usize) {
        for (id, machine) in &mut self.machines {
            let shelf = DiskShelf::new(count, self.rng.range(0..u64::MAX));
            let paths = Vec::from_iter(shelf.paths().iter().map(|path| path.display().to_string()));
            self.settings.set(&[*id], "value_dirs", paths.join(","));
            machine.shelf = Some(shelf);
        }
    }

    /// Returns the value disks of a node, to inject faults.
    pub fn shelf(&self, id: Host) -> DiskShelf {
        self.machines.get(&id).and_then(|machine| machine.shelf.clone()).expect("value disks")
    }

    /// Makes one node start the cluster alone. Others join later.
    pub fn begin_alone(&mut self, id: Host) {
        (self.nodes, self.alone) = (vec![id], Some(id));
    }

    /// Returns true if the cluster can go on without the disk of this node.
    pub fn can_lose(&self, id: Host) -> bool {
        // Until the bootstrap, no other disk has the data of a node that started alone.
        let has_only_copy = self.alone == Some(id) && !self.watch.is_bootstrapped();
        !has_only_copy && self.watch.can_lose(id)
    }

    /// Returns true if an older copy of this node's disk may be restored. With a copy from the time when it
    /// was the only member, a node would elect itself and accept writes until the others reach it.
    pub fn may_restore_old_copy(&self, id: Host) -> bool {
        self.alone != Some(id)
    }

    /// Returns the running nodes.
    pub fn running(&self) -> &Running {
        &self.running
    }

    /// Returns the members and the nodes that are about to join.
    pub fn nodes(&self) -> Vec<Host> {
        self.nodes.clone()
    }

    /// Number of nodes that were started to join the cluster.
    pub fn joined(&self) -> usize {
        self.joined.len()
    }

    /// Makes a node with an empty disk join, if a machine is free and the cluster is below its maximum size.
    ///
    /// Does nothing while a node of the first member list is absent, because the bootstrap waits for it.
    pub async fn grow(&mut self) {
        if self.absent.is_some() || self.nodes.len() >= *SIZES.end() {
            return;
        }
        let Some(id) = self.machines.keys().copied().find(|id| !self.nodes.contains(id)) else { return };
        note!("node {id} is to join");
        self.nodes.push(id);
        self.joined.insert(id);
        self.start(id).await;
    }

    /// Makes a node start with `--join` from now on.
    pub fn start_by_joining(&mut self, id: Host) {
        self.joined.insert(id);
    }

    /// Makes the operator remove a node, if the cluster is above its minimum size.
    pub fn shrink(&mut self, id: Host) {
        if self.nodes.len() > *SIZES.start() && self.absent.is_none() && self.leaving.is_none() {
            self.leaving = Some(id);
        }
    }

    /// Frees the machine of a node that was removed and has stopped.
    pub fn retire(&mut self, id: Host) {
        note!("node {id} has left");
        self.empty_disk(id);
        self.watch.retire(id);
        self.nodes.retain(|other| *other != id);
        self.dismissed.lock().remove(&id);
        self.leaving = None;
        self.removed += 1;
    }

    /// Current address of a node.
    pub fn address(&self, id: Host) -> String {
        self.addresses.get(&id).cloned().unwrap_or_default()
    }

    fn addresses_of(&self, nodes: &[Host]) -> BTreeMap<Host, String> {
        nodes.iter().map(|id| (*id, self.address(*id))).collect()
    }

    /// Gives a node the other one of its two addresses, from its next start on.
    pub fn change_address(&mut self, id: Host) {
        let other = addresses(id).find(|other| *other != self.address(id));
        self.addresses.insert(id, other.unwrap_or_default());
    }

    /// Observations of the nodes so far.
    pub fn watch(&self) -> &Watch {
        &self.watch
    }

    /// Returns the nodes that were dismissed and not started since, with their messages.
    pub fn dismissed(&self) -> BTreeMap<Host, String> {
        self.dismissed.lock().clone()
    }

    /// Returns the last message of a node that has exited since the last call, although its disk works.
    pub fn take_exit(&self, id: Host) -> Option<String> {
        self.exits.lock().remove(&id)
    }

    /// Returns true if a node runs.
    pub fn runs(&self, id: Host) -> bool {
        self.running.lock().contains_key(&id)
    }

    /// Returns true if a node does not run and can be started as it is.
    pub fn may_start(&self, id: Host) -> bool {
        self.absent != Some(id) && !self.dismissed.lock().contains_key(&id) && !self.runs(id)
    }

    /// Repairs the disks of all nodes and starts each node that may start.
    pub async fn start_all(&mut self) {
        for id in self.nodes() {
            self.repair_disk(id);
            if self.may_start(id) {
                self.start(id).await;
            }
        }
    }

    /// Repairs the disk of a node that does not run, and starts the node, dismissed or not.
    pub async fn start_again(&mut self, id: Host) {
        self.repair_disk(id);
        self.start(id).await;
    }

    /// Starts a node and cuts its power before the `n`-th change of its disk.
    pub async fn start_and_fail(&mut self, id: Host, n: u64) {
        self.end_if_disk_failed(id);
        self.machine(id).disk.lose_power_before_change(n);
        self.start(id).await;
    }

    /// Starts a node with the data on its disk. If the disk fails meanwhile, the node does not run.
    async fn start(&mut self, id: Host) {
        let (net, rng) = (self.net.clone(), self.rng.clone());
        let machine = self.machine(id);
        if let Some(end_task) = machine.end_task.take() {
            drop(end_task.await);
        }
        self.dismissed.lock().remove(&id);
        let own = self.address(id);
        note!("node {id} starts at {own}");
        let members_flag = if self.joined.contains(&id) {
            MembersFlag::Joining(self.addresses_of(&self.nodes))
        } else if self.alone == Some(id) {
            MembersFlag::Alone
        } else {
            MembersFlag::Listed(self.addresses_of(&self.listed))
        };
        let mut settings = self.settings.load(id, &own, members_flag);
        settings.raft.lease_reads = self.lease_reads;
        let cluster_version = self.versions.get(&id).copied().unwrap_or(kv_api::transport::CLUSTER_VERSION);
        let limits = self.limits.clone();
        let secrets = self.secrets.get(&id).cloned().unwrap_or_else(|| vec![kv_tests::cluster_secret()]);
        let objects = objects().filter(|_| self.has_objects);
        let exits = self.expects_damage.then(|| self.exits.clone());
        let receiver = self.receiver.clone();
        let machine = self.machine(id);
        let vfs = machine.files();
        let executor = Arc::new(TaskExecutor::new(rng.clone(), machine.step_time.clone()));
        let dialer = net.start_machine(id);
        let webhooks = receiver.transport(dialer.clone());
        let world = NodeEnvironment {
            environment: Environment { vfs: vfs.clone(), clock: Arc::new(machine.clock.clone()), executor },
            on_fatal: on_fatal(id, dialer.clone(), machine.disk.clone(), rng.clone(), exits),
            dialer: Arc::new(dialer),
            webhooks,
            cluster_version,
            limits,
            objects,
            secrets: Some(secrets),
        };
        let started = match datadir::open(&vfs, &settings.data_dir, &settings.listen) {
            Ok(dir) => {
                let acceptor = net.listen(id, &own);
                RunningNode::start(world, dir, &settings, &own, acceptor).await
            }
            Err(error) => Err(error.into()),
        };
        match started {
            Ok(node) => {
                let shared = node.shared().clone();
                let directory = shared.raft.observed().own;
                note!("node {id} runs with directory {directory:016x}, applied {:?}", shared.store.applied());
                self.running.lock().insert(id, shared);
                let node = Arc::new(Mutex::new(Some(node)));
                let end_task = self.stop_when_dismissed(id, node.clone());
                let machine = self.machine(id);
                (machine.node, machine.end_task) = (node, Some(tokio::spawn(end_task)));
                self.end_if_disk_failed(id);
            }
            Err(failure) if self.machine(id).disk.is_bad() => {
                note!("node {id} dies while it starts: {failure}");
                self.end_if_disk_failed(id);
            }
            // A copied directory needs the object store for its first start.
            Err(failure) if failure.to_string().contains("object store: ") => {
                note!("node {id} exits: {failure}")
            }
            Err(failure) if self.expects_damage && failure.code == Code::Damaged => {
                note!("node {id} exits: {failure}");
                self.exits.lock().insert(id, failure.message);
            }
            Err(failure)
                if self.versions.contains_key(&id) && failure.message.contains("cluster version") =>
            {
                note!("node {id} exits: {failure}");
                self.dismissed.lock().insert(id, failure.message);
            }
            Err(failure) => panic!("node {id} does not start: {failure}"),
        }
    }

    /// Waits until a node is dismissed, and stops it, as kvnode does.
    fn stop_when_dismissed(&self, id: Host, node: Node) -> impl Future<Output = ()> + Send + use<> {
        let (running, dismissed, watch) = (self.running.clone(), self.dismissed.clone(), self.watch.clone());
        async move {
            let Some(shared) = running.lock().get(&id).cloned() else { return };
            let why = shared.raft.dismissed().await;
            let Some(node) = node.lock().take() else { return };
            note!("node {id} is dismissed: {why}");
            dismissed.lock().insert(id, why);
            if let Err(failure) = node.stop().await {
                note!("node {id} was dismissed and does not stop cleanly: {failure}");
            }
            // The machine may have lost its power meanwhile, and run a new node.
            let mut running = running.lock();
            if running.get(&id).is_some_and(|now| Arc::ptr_eq(now, &shared)) {
                watch.look(id, &shared);
                running.remove(&id);
            }
        }
    }

    /// Cuts the power of a machine. All, some or none of the unsynced changes are lost.
    pub fn lose_power(&mut self, id: Host, silent: bool) {
        let survival = self.survival();
        note!("node {id} has no power, silent {silent}, {survival:?}");
        self.machine(id).clock.reboot();
        if let Some(shelf) = &self.machine(id).shelf {
            shelf.lose_power();
        }
        let disk = self.machine(id).disk.after_power_loss(&survival);
        self.end(id, disk, silent);
    }

    /// Kills the process of a node. The operating system keeps the unsynced changes.
    pub fn kill(&mut self, id: Host) {
        note!("node {id} is killed");
        let disk = self.machine(id).disk.after_kill();
        let silent = false;
        self.end(id, disk, silent);
    }

    /// Empties all disks of a node. A running node ends.
    pub fn empty_disk(&mut self, id: Host) {
        self.restore(id, &Backup::new());
        if let Some(shelf) = &self.machine(id).shelf {
            shelf.bays().for_each(|bay| shelf.replace(bay));
        }
    }

    /// Replaces all files on a node's disk by those of a backup, which may be empty. A running node ends.
    pub fn restore(&mut self, id: Host, backup: &Backup) {
        note!("the disk of node {id} is replaced; the new one holds {} files", backup.len());
        let disk = self.machine(id).disk.after_restore(backup);
        let silent = false;
        self.end(id, disk, silent);
        if self.alone == Some(id) && self.watch.is_bootstrapped() {
            // If this node started alone again, on an empty disk, it would bootstrap another cluster. So it must
            // join.
            self.joined.insert(id);
            self.alone = None;
        }
        self.watch.note_replaced_disk(id);
    }

    /// Makes a node a new cluster of its own, as `kvadmin restore` does. Without files, it is an emptied node.
    pub fn restore_alone(&mut self, id: Host, backup: &Backup) {
        self.restore(id, backup);
        self.joined.remove(&id);
        self.begin_alone(id);
        self.watch.begin_again();
        if !backup.is_empty() {
            let rng = self.rng.clone();
            let machine = self.machine(id);
            let executor = Arc::new(TaskExecutor::new(rng, machine.step_time.clone()));
            let environment =
                Environment { vfs: machine.disk.vfs(), clock: Arc::new(machine.clock.clone()), executor };
            kv_tools::repair::make_independent(&environment, Path::new(DATA_DIR), id)
                .expect("an intact backup");
            self.declare_moved(id);
        }
    }

    /// Does what `kvnode --moved` does before the start.
    pub fn declare_moved(&mut self, id: Host) {
        datadir::accept_move(&*self.disk(id).vfs(), Path::new(DATA_DIR)).expect("a disk that works");
    }

    /// Resets the disk of a node to an earlier snapshot of the whole volume. The node must not run.
    pub fn reset_volume(&mut self, id: Host, snapshot: Disk) {
        note!("the disk of node {id} is reset to a snapshot");
        let silent = false;
        self.end(id, snapshot, silent);
        self.watch.note_replaced_disk(id);
    }

    /// Ends a node. Its machine has `disk` from now on.
    fn end(&mut self, id: Host, disk: Disk, silent: bool) {
        self.net.kill(id, silent);
        if let Some(shared) = self.running.lock().remove(&id) {
            // The checks must include what the node has acknowledged since the last look.
            self.watch.look(id, &shared);
        }
        let machine = self.machine(id);
        machine.disk = disk;
        if let Some(shelf) = &machine.shelf {
            shelf.end_process();
        }
        let node = machine.node.lock().take();
        if let Some(node) = node {
            // Its remaining tasks can reach neither the network nor the disk.
            let abandoned = tokio::spawn(node.abandon());
            if let Some(end_task) = machine.end_task.replace(abandoned) {
                end_task.abort();
            }
        }
    }

    /// Stops a node cleanly. The checks see it until the end, because it may vote once more while it hands
    /// over the leadership.
    pub async fn stop_one(&mut self, id: Host) {
        let machine = self.machine(id);
        let node = machine.node.lock().take();
        let Some(node) = node else { return };
        if let Some(end_task) = machine.end_task.take() {
            end_task.abort();
        }
        note!("node {id} stops");
        if let Err(failure) = node.stop().await {
            let is_bad = self.machine(id).disk.is_bad();
            assert!(is_bad, "node {id} does not stop: {failure}");
        }
        if let Some(shared) = self.running.lock().remove(&id) {
            self.watch.look(id, &shared);
        }
        let silent = false;
        self.net.kill(id, silent);
    }

    /// Returns the clocks of a node's machine.
    pub fn clock(&self, id: Host) -> &MachineClock {
        &self.machines.get(&id).expect("a machine of the cluster").clock
    }

    /// Returns the disk of a node, to inject faults.
    pub fn disk(&mut self, id: Host) -> &Disk {
        &self.machine(id).disk
    }

    /// Ends a node whose disk has lost its power or failed. Does nothing if the disk works.
    pub fn end_if_disk_failed(&mut self, id: Host) {
        if self.machine(id).disk.is_off() {
            let silent = false;
            self.lose_power(id, silent);
        } else if self.machine(id).disk.is_bad() {
            self.kill(id);
        }
    }

    /// Sets the range of the time that a step of the engine's workers takes, in ms.
    pub fn set_step_time(&mut self, id: Host, range_ms: RangeInclusive<u64>) {
        self.machine(id).step_time.set(*range_ms.start(), *range_ms.end());
    }

    /// Repairs the disk of a node, and cancels faults that have not happened yet. If the disk has failed, the
    /// node ends.
    pub fn repair_disk(&mut self, id: Host) {
        self.end_if_disk_failed(id);
        let disk_bytes = self.disk_bytes;
        let machine = self.machine(id);
        machine.disk.mend();
        if let Some(bytes) = disk_bytes {
            machine.disk.fill(bytes.saturating_sub(machine.disk.used_bytes()));
        }
        machine.step_time.set_quick();
    }

    /// Returns the running node that considers itself the leader; of several, the one with the newest term.
    pub fn leading(&self) -> Option<Host> {
        let running = self.running.lock();
        let status = running.iter().map(|(id, shared)| (shared.raft.own_status(), *id));
        let leaders = status.filter(|(status, _)| status.role == Role::Leader);
        leaders.max_by_key(|(status, _)| status.term).map(|(_, id)| id)
    }

    /// Returns the leader, or the first node if there is no leader.
    pub fn leader(&self) -> Host {
        self.leading().or(self.nodes.first().copied()).unwrap_or(1)
    }

    /// Stops all nodes cleanly and returns their disks.
    pub async fn stop(mut self) -> BTreeMap<Host, Arc<dyn Vfs>> {
        let nodes = self.nodes();
        for id in &nodes {
            self.stop_one(*id).await;
        }
        self.machines
            .into_iter()
            .filter(|(id, _)| nodes.contains(id))
            .map(|(id, machine)| (id, machine.files()))
            .collect()
    }

    /// Chooses which unsynced changes survive a power loss.
    fn survival(&self) -> Survival {
        let seed = self.rng.range(0..u64::MAX);
        match self.rng.range(0..6) {
            0 => Survival::Everything,
            1 => Survival::Torn { sector: 512, seed },
            2 => Survival::Torn { sector: 4096, seed },
            3 => Survival::Subset { seed },
            4 => Survival::NamesLost { seed },
            _ => Survival::Synced,
        }
    }

    fn machine(&mut self, id: Host) -> &mut Machine {
        self.machines.get_mut(&id).expect("a machine of the cluster")
    }
}

/// Returns the handler of fatal errors. kvnode would exit; here, the machine is killed.
///
/// The node keeps its network for up to 20 ms before that. So if it has acknowledged a write that is not
/// durable, the client still receives the acknowledgement, and the check of the answers finds the mistake.
fn on_fatal(id: Host, dialer: NetDialer, disk: Disk, rng: Rng, exits: Option<DamageExits>) -> OnFatal {
    Arc::new(move |why: &str| {
        note!("node {id} cannot write: {why}");
        if !disk.is_bad() {
            let Some(exits) = &exits else { panic!("node {id} gave up on a disk that works: {why}") };
            exits.lock().entry(id).or_insert_with(|| why.to_owned());
        }
        let (dialer, delay) = (dialer.clone(), rng.millis(0..20));
        tokio::spawn(async move {
            sleep(delay).await;
            dialer.kill();
        });
    })
}
