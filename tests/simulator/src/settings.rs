//! Settings and addresses of simulated nodes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use kv_objects::{EncryptedObjects, KeyRing};
use kv_tests::variable_of;
use kv_vfs::{MemObjects, Objects};
use kvnode::config::{Args, Settings, load};

use crate::net::Host;
use crate::rng::Rng;
use crate::trace::note;

/// Data directory of a node on its disk.
pub const DATA_DIR: &str = "/data";

/// Flag that tells a node about the others. It stays the same when the node restarts with data.
pub enum MembersFlag {
    /// No flag: the node starts a cluster alone.
    Alone,
    /// `--initial-cluster`
    Listed(BTreeMap<Host, String>),
    /// `--join`
    Joining(BTreeMap<Host, String>),
}

/// Further settings of the scenario, as environment variables.
pub static OF_SCENARIO: OnceLock<&[(&str, &str)]> = OnceLock::new();

/// Object store of all nodes, if the scenario has one.
pub static OBJECTS: OnceLock<MemObjects> = OnceLock::new();

/// Keys of all nodes, if the scenario encrypts cold files. The salts come from the seeded `getrandom`.
pub static COLD_KEYS: OnceLock<Option<KeyRing>> = OnceLock::new();

/// Returns the object store of the scenario, for one start of a node.
pub fn objects() -> Option<Arc<dyn Objects>> {
    let stored = Arc::new(OBJECTS.get()?.clone());
    Some(match COLD_KEYS.get() {
        Some(keys) => Arc::new(EncryptedObjects::new(stored, keys.clone())),
        None => stored,
    })
}

/// Seed of the settings in which nodes differ, if they do.
static OWN_SETTINGS_SEED: OnceLock<u64> = OnceLock::new();

/// Settings in which nodes may differ, each with its choices.
const CHOICES: [(&str, &[&str]); 17] = [
    ("KVNODE_ENGINE_SEPARATE_VALUES_FROM_BYTES", &["1", "200", "1KiB", "3000", "64KiB"]),
    ("KVNODE_ENGINE_KEEP_VERSIONS", &["0", "0", "0", "10", "60"]),
    ("KVNODE_ENGINE_KEEP_AGE_MS", &["0", "0", "0", "3000"]),
    ("KVNODE_ENGINE_COMPRESSION", &["true", "false"]),
    ("KVNODE_ENGINE_MEMTABLE_FLUSH_BYTES", &["8KiB", "32KiB", "1MiB"]),
    ("KVNODE_ENGINE_LOG_FLUSH_BYTES", &["128KiB", "512KiB", "4MiB"]),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MIN", &["64KiB", "128KiB"]),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MAX", &["128KiB", "256KiB"]),
    ("KVNODE_ENGINE_RECYCLED_BYTES_MAX", &["0", "1MiB"]),
    ("KVNODE_ENGINE_TAIL_CACHE_BYTES", &["0", "64KiB", "1MiB"]),
    ("KVNODE_ENGINE_BLOCK_CACHE_BYTES", &["0", "0", "1MiB"]),
    ("KVNODE_ENGINE_VALUE_CACHE_BYTES", &["0", "0", "1MiB"]),
    ("KVNODE_ENGINE_BASE_BYTES", &["32KiB", "256MiB"]),
    ("KVNODE_ENGINE_GC_AGE_MS", &["0", "10000"]),
    ("KVNODE_RAFT_RETAINED_LOG_BYTES", &["64KiB", "256KiB", "1MiB"]),
    // With 100, no file moves.
    ("KVNODE_COLD_DISK_PERCENT", &["0", "100"]),
    ("KVNODE_COLD_CACHE_BYTES", &["64KiB", "512KiB"]),
];

/// Gives each node settings of its own, which stay the same over its restarts. Some nodes then move files to the object store.
pub fn vary_by_node(seed: u64) {
    OWN_SETTINGS_SEED.get_or_init(|| seed);
    OBJECTS.get_or_init(MemObjects::new);
}

fn own_settings(id: Host) -> Vec<(&'static str, &'static str)> {
    let Some(seed) = OWN_SETTINGS_SEED.get() else { return Vec::new() };
    let rng = Rng::new(*seed, &format!("settings{id}"));
    let chosen = CHOICES.into_iter().filter_map(|(name, choices)| Some((name, rng.pick(choices)?)));
    let own = chosen.chain([("KVNODE_COLD_AGE_MS", "0"), ("KVNODE_COLD_VALUE_BYTES_MIN", "0")]).collect();
    note!("node {id} has the settings {own:?}");
    own
}

/// First address of a node.
pub fn address(id: Host) -> String {
    format!("127.0.0.1:{id}")
}

/// All addresses that a node can have.
pub fn addresses(id: Host) -> impl Iterator<Item = String> {
    [address(id), format!("127.0.0.2:{id}")].into_iter()
}

/// Small files, a short log and few open files, so that a short run rolls segments, flushes, compacts, sends snapshots and
/// reopens files.
const SMALL_FILES: [(&str, &str); 9] = [
    ("KVNODE_ENGINE_MEMTABLE_FLUSH_BYTES", "16KiB"),
    ("KVNODE_ENGINE_LOG_FLUSH_BYTES", "256KiB"),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MIN", "128KiB"),
    ("KVNODE_ENGINE_SEGMENT_BYTES_MAX", "256KiB"),
    ("KVNODE_ENGINE_TAIL_CACHE_BYTES", "64KiB"),
    // More than the clients can send before the leader notices that the disk of a follower is full.
    ("KVNODE_ENGINE_FULL_DISK_RESERVE_BYTES", "8MiB"),
    ("KVNODE_ENGINE_OPEN_TABLES_MAX", "1"),
    ("KVNODE_ENGINE_OPEN_SEGMENTS_MAX", "1"),
    ("KVNODE_RAFT_RETAINED_LOG_BYTES", "128KiB"),
];

/// Settings of the nodes of one cluster, from their next start on.
#[derive(Default)]
pub struct NodeSettings {
    /// True if the nodes begin with the defaults of kvnode instead of [`SMALL_FILES`].
    has_defaults: bool,
    /// Values by node and environment variable. They precede those of the scenario.
    chosen: BTreeMap<Host, BTreeMap<String, String>>,
}

impl NodeSettings {
    pub fn of_kvnode() -> Self {
        Self { has_defaults: true, ..Self::default() }
    }

    /// Sets a setting of some nodes, by its name in the configuration file.
    pub fn set(&mut self, nodes: &[Host], key: &str, value: impl Display) {
        for id in nodes {
            self.chosen.entry(*id).or_default().insert(variable_of(key), value.to_string());
        }
    }

    /// Removes a setting from all nodes.
    pub fn unset(&mut self, key: &str) {
        for chosen in self.chosen.values_mut() {
            chosen.remove(&variable_of(key));
        }
    }

    /// Returns the settings of a node.
    pub fn load(&self, id: Host, address: &str, members_flag: MembersFlag) -> Settings {
        let members_flag = match members_flag {
            MembersFlag::Alone => None,
            MembersFlag::Listed(members) => {
                let members: Vec<_> = members.iter().map(|(id, address)| format!("{id}={address}")).collect();
                Some(format!("--initial-cluster={}", members.join(",")))
            }
            MembersFlag::Joining(mut members) => {
                members.remove(&id);
                Some(format!("--join={}", members.into_values().collect::<Vec<_>>().join(",")))
            }
        };
        let flags = [
            "kvnode".to_owned(),
            format!("--data-dir={DATA_DIR}"),
            format!("--node-id={id}"),
            format!("--listen={address}"),
        ];
        let flags = flags.into_iter().chain(members_flag);
        let args = Args::parse(flags.map(std::ffi::OsString::from)).expect("flags of kvnode");
        let mut environment = if self.has_defaults { BTreeMap::new() } else { BTreeMap::from(SMALL_FILES) };
        environment.extend(own_settings(id));
        environment.extend(OF_SCENARIO.get().copied().unwrap_or_default().iter().copied());
        environment
            .extend(self.chosen.get(&id).into_iter().flatten().map(|(name, value)| (&**name, &**value)));
        let loaded = load(&args, environment.into_iter().map(|(name, value)| (name.into(), value.into())))
            .expect("settings");
        loaded.validate().expect("settings that go together");
        assert_eq!(loaded.settings.data_dir, PathBuf::from(DATA_DIR));
        loaded.settings
    }
}
