//! The processes and data directories of one store.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use kv_tests::{Launch, Node, ProcessResult, files};
use tempfile::TempDir;

pub const SEGMENT_BYTES: u64 = 64 << 10;

const SETTINGS: [(&str, &str); 10] = [
    ("s3.lifecycle_day_ms", "1000"),
    // The log is purged soon, so that a new node needs a transfer, and a repair cannot replay lost tables.
    ("raft.retained_log_bytes", "64KiB"),
    // A busy machine must not cause elections all the time.
    ("raft.election_timeout_ms_min", "1000"),
    ("raft.election_timeout_ms_max", "2000"),
    // A step can find bytes in the files, they stay where they are, and each read sees their damage.
    ("engine.compression", "false"),
    ("engine.gc", "false"),
    ("engine.value_cache_bytes", "0"),
    ("engine.tail_cache_bytes", "0"),
    // No time goes into files without data.
    ("engine.recycled_bytes_max", "0"),
    ("engine.full_disk_reserve_bytes", "0"),
];

/// Settings with which each complete file moves to a value disk or to the object storage at once.
const COLD_SETTINGS: [(&str, &str); 2] = [("cold.disk_percent", "0"), ("cold.value_bytes_min", "0")];

/// Returns true if the nodes of a seed have value disks. Such seeds have each shape in turn.
pub fn has_disks(seed: u64) -> bool {
    seed % 4 == 1
}

/// Groups and nodes with which a store begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One node.
    Single,
    /// One group of three nodes.
    Replicated,
    /// Two groups of one node each.
    Sharded,
}

impl Shape {
    pub fn of_seed(seed: u64) -> Self {
        [Self::Single, Self::Replicated, Self::Sharded][(seed % 3) as usize]
    }
}

/// A member of a group, running or not.
pub struct Machine {
    pub id: u64,
    pub address: String,
    pub dir: PathBuf,
    /// The setting `value_dirs` of its next start.
    pub disks: Vec<PathBuf>,
    /// The setting `cold.url` of its next start.
    pub cold_url: Option<PathBuf>,
    /// The flag by which it finds its group.
    flag: Option<String>,
    node: Option<Node>,
}

impl Machine {
    /// Returns the only member of a new cluster. Does not start it.
    pub fn alone(id: u64, dir: PathBuf, disks: Vec<PathBuf>) -> Self {
        Self { id, address: new_address(), dir, disks, cold_url: None, flag: None, node: None }
    }

    /// Returns a new member for a running group. Does not start it.
    pub fn joining(group: &[Self], dir: PathBuf, disks: Vec<PathBuf>) -> Self {
        let id = group.iter().map(|member| member.id).max().unwrap() + 1;
        let flag = Some(format!("--join={}", addresses(group).join(",")));
        Self { flag, cold_url: group[0].cold_url.clone(), ..Self::alone(id, dir, disks) }
    }

    /// Returns true if its complete files leave the data directory.
    pub fn moves_files(&self) -> bool {
        !self.disks.is_empty() || self.cold_url.is_some()
    }

    /// Starts the node. The error is that of a node which exits before it is ready.
    pub fn start(&mut self) -> Result<(), ProcessResult> {
        let mut launch = Launch::new(&self.dir)
            .listen(&self.address)
            .arg(format!("--node-id={}", self.id))
            .setting("engine.segment_bytes_min", SEGMENT_BYTES)
            .setting("engine.segment_bytes_max", SEGMENT_BYTES);
        for (name, value) in SETTINGS {
            launch = launch.setting(name, value);
        }
        if !self.disks.is_empty() {
            let paths = Vec::from_iter(self.disks.iter().map(|disk| disk.to_str().unwrap()));
            launch = launch.setting("value_dirs", paths.join(","));
        }
        if let Some(url) = &self.cold_url {
            launch = launch.setting("cold.url", url.display()).setting("cold.age_ms", 0);
        }
        if self.moves_files() {
            for (name, value) in COLD_SETTINGS {
                launch = launch.setting(name, value);
            }
        }
        if let Some(flag) = &self.flag {
            launch = launch.arg(flag);
        }
        self.node = Some(launch.try_start()?);
        Ok(())
    }

    /// Returns the log of the running node.
    pub fn log(&self) -> String {
        self.node.as_ref().map(|node| node.process.stderr()).unwrap_or_default()
    }

    /// Kills the node if it runs.
    pub fn kill(&mut self) {
        if let Some(node) = self.node.take() {
            let log = node.kill().stderr;
            assert!(!log.contains("panicked"), "node {} has panicked: {log}", self.id);
        }
    }

    /// Stops the node cleanly.
    pub fn stop(&mut self) {
        self.node.take().unwrap().terminate().expect_code(0);
    }
}

pub struct Machines {
    /// The members of the groups 1, 2, and so on.
    pub groups: Vec<Vec<Machine>>,
    /// True if each node gets value disks.
    pub have_disks: bool,
    /// The object storage of new groups.
    pub cold_url: Option<PathBuf>,
    dir: TempDir,
    paths: u32,
}

impl Machines {
    pub fn new() -> Self {
        Self {
            groups: Vec::new(),
            have_disks: false,
            cold_url: None,
            dir: tempfile::tempdir().unwrap(),
            paths: 0,
        }
    }

    /// Adds the members of an empty cluster. Does not start them.
    pub fn add_group(&mut self, nodes: u64) {
        let mut group =
            Vec::from_iter((1..=nodes).map(|id| Machine::alone(id, self.new_path("node"), self.new_disks())));
        let list = Vec::from_iter(group.iter().map(|member| format!("{}={}", member.id, member.address)));
        for member in group.iter_mut().filter(|_| nodes > 1) {
            member.flag = Some(format!("--initial-cluster={}", list.join(",")));
        }
        group.iter_mut().for_each(|member| member.cold_url.clone_from(&self.cold_url));
        self.groups.push(group);
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a path that nothing has yet.
    pub fn new_path(&mut self, name: &str) -> PathBuf {
        self.paths += 1;
        self.dir().join(format!("{name}{}", self.paths))
    }

    /// Creates an empty value disk.
    pub fn new_disk(&mut self) -> PathBuf {
        let disk = self.new_path("disk");
        files::make_dir(&disk, 0o700);
        disk
    }

    /// Creates the value disks of a new node, if nodes have some.
    pub fn new_disks(&mut self) -> Vec<PathBuf> {
        (0..if self.have_disks { 3 } else { 0 }).map(|_| self.new_disk()).collect()
    }

    pub fn is_sharded(&self) -> bool {
        self.groups.len() > 1
    }

    pub fn all(&self) -> impl Iterator<Item = &Machine> {
        self.groups.iter().flatten()
    }

    /// Starts the nodes that do not run, at the same time.
    pub fn start_all(&mut self) {
        std::thread::scope(|scope| {
            for machine in self.groups.iter_mut().flatten().filter(|machine| machine.node.is_none()) {
                scope.spawn(|| machine.start().unwrap());
            }
        });
    }

    pub fn kill_all(&mut self) {
        self.groups.iter_mut().flatten().for_each(Machine::kill);
    }

    /// Returns the last warnings and errors of each running node.
    pub fn last_warnings(&self) -> String {
        let mut text = String::new();
        for machine in self.all() {
            let log = machine.log();
            let lines =
                Vec::from_iter(log.lines().filter(|line| line.contains("WARN") || line.contains("ERROR")));
            for line in &lines[lines.len().saturating_sub(5)..] {
                text += &format!("node {} at {}: {line:.400}\n", machine.id, machine.address);
            }
        }
        text
    }
}

/// Returns the options that give a new data directory these disks.
pub fn value_dir_options(disks: &[PathBuf]) -> String {
    Vec::from_iter(disks.iter().map(|disk| format!("--value-dir {}", disk.display()))).join(" ")
}

pub fn addresses<'a>(machines: impl IntoIterator<Item = &'a Machine>) -> Vec<String> {
    machines.into_iter().map(|machine| machine.address.clone()).collect()
}

/// Returns an address that stays free while its node restarts: the host is that of this process, and the kernel assigns only
/// higher ports.
fn new_address() -> String {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    format!("127.75.{high}.{low}:{}", 10_000 + TAKEN.fetch_add(1, Ordering::Relaxed) % 20_000)
}
